//! The command-line definition of `ottla txn`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};

use super::{ClusterOptions, Confirmation, OutputOptions, Seconds};

/// The states of a transactional ID. Source: Kafka `TransactionState`.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

/// Returns a parser that restores the case of a state, because brokers match it exactly.
fn state_parser() -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(STATES).map(|given| {
        STATES.into_iter().find(|state| state.eq_ignore_ascii_case(&given)).map_or(given, str::to_owned)
    })
}

/// Arguments of `ottla txn`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla txn list --state Ongoing
  ottla txn find-hanging")]
pub struct TxnArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TxnCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla txn`.
#[derive(Debug, Subcommand)]
pub enum TxnCommand {
    /// List the transactional IDs.
    #[command(after_help = "\
Examples:
  ottla txn list
  ottla txn list --state Ongoing --longer-than 1m
  ottla txn list --pattern 'billing-.*' --json")]
    List {
        /// Only IDs in this state; repeatable
        #[arg(long, value_name = "STATE", value_parser = state_parser(), ignore_case = true)]
        state: Vec<String>,
        /// Only the transactional ID with this producer ID; repeatable
        #[arg(long, value_name = "ID")]
        producer_id: Vec<i64>,
        /// Only IDs whose transaction started longer ago than this
        #[arg(long, value_name = "DURATION")]
        longer_than: Option<Seconds>,
        /// Only IDs that fully match this regular expression
        #[arg(long, value_name = "REGEX")]
        pattern: Option<String>,
    },
    /// Show transactional IDs with their latest transaction.
    #[command(after_help = "\
Examples:
  ottla txn describe billing-1")]
    Describe {
        /// The transactional IDs
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Find hanging transactions: open on a partition, but unknown to the coordinator.
    ///
    /// A hanging transaction never completes by itself, and blocks read_committed consumers.
    #[command(after_help = "\
Examples:
  ottla txn find-hanging
  ottla txn find-hanging orders --partition 3")]
    FindHanging {
        /// Topics to search [default: all]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Only this partition
        #[arg(long, short, value_name = "N", requires = "topics")]
        partition: Option<i32>,
        /// Minimum time since the transaction's last record; use at least the cluster's
        /// transaction.max.timeout.ms
        #[arg(long, default_value = "15m", value_name = "DURATION")]
        older_than: Seconds,
    },
    /// End the transaction of a transactional ID in all of its partitions, and fence its producer.
    ///
    /// The transaction is aborted, unless its commit has begun. The application must create a new producer.
    #[command(
        alias = "force-terminate",
        after_help = "\
Examples:
  ottla txn terminate billing-1"
    )]
    Terminate {
        /// The transactional ID
        #[arg(value_name = "ID")]
        id: String,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Abort a hanging transaction on a partition.
    ///
    /// A transaction that its coordinator knows is rejected, because its other partitions could still commit.
    /// Use `terminate` for that.
    #[command(after_help = "\
Examples:
  ottla txn abort orders --partition 3 --start-offset 1742")]
    Abort {
        /// Name of the topic
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// The partition
        #[arg(long, short, value_name = "N")]
        partition: i32,
        /// First offset of the transaction, as shown by `find-hanging`
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}
