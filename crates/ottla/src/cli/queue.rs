//! The command-line definition of `ottla queue`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, Confirmation, Mode, OutputOptions, Span};

/// Arguments of `ottla queue`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla queue create jobs
  ottla queue list
  ottla queue dead-letters workers
  ottla queue redrive workers")]
pub struct QueueArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: QueueCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla queue`.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Set up a queue: a topic, a share group that starts at its beginning, and a dead-letter topic.
    ///
    /// The group reads only committed records, and retries a failed one with a backoff. Its dead letters have
    /// copies of their records, and do not expire. Whatever exists is kept, except for the settings that an
    /// option names, and for a retention that a topic has only from the brokers' defaults. Dead letters need
    /// share.version 2, which is raised only after a confirmation or with --yes.
    #[command(after_help = "\
Examples:
  ottla queue create jobs
  ottla queue create jobs --group workers --retries 9 --backoff 5s
  ottla queue create jobs --ordered --expired dead-letter --delay")]
    Create(QueueCreateOptions),
    /// Count the records that are ready, in flight, backing off, delayed, dead and dropped.
    ///
    /// A queue is a share group. DROPPED counts from the start of each broker. READY can include transaction
    /// markers, until a worker fetches. `ottla group alter` sets its backoff, order, expiry and dead-letter
    /// topic.
    #[command(after_help = "\
Examples:
  ottla queue list
  ottla queue list workers --json")]
    List {
        /// The share groups [default: all]
        #[arg(value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Set up a delay topic, whose records appear in TOPIC when they are due.
    ///
    /// Both topics are created if necessary. A record's header ottla-delay-ms or ottla-deliver-at (Unix time
    /// in milliseconds) sets its due time.
    #[command(after_help = "\
Examples:
  ottla queue delay jobs
  echo reminder | ottla produce jobs.later --header ottla-delay-ms=60000
  ottla queue delay jobs --delay-topic jobs.retry --default 30s")]
    Delay(DelayOptions),
    /// Print the dead letters of a share group that were not sent back, oldest first.
    #[command(after_help = "\
Examples:
  ottla queue dead-letters workers
  ottla queue dead-letters workers --count 1000 --json")]
    DeadLetters {
        /// The share group
        group: String,
        /// Maximum number of dead letters
        #[arg(long, short = 'n', default_value_t = 20)]
        count: usize,
    },
    /// Send the records of dead letters back to their topic.
    ///
    /// They are appended again with their headers, but without their expiry. The dead letters stay in their
    /// topic, and the group GROUP.redrive remembers which were sent back.
    #[command(after_help = "\
Examples:
  ottla queue redrive workers --dry-run
  ottla queue redrive workers --count 1")]
    Redrive {
        /// The share group
        group: String,
        /// Maximum number of dead letters [default: all]
        #[arg(long, short = 'n')]
        count: Option<u64>,
        /// Give up the dead letters that cannot be sent back, instead of stopping at the first
        #[arg(long)]
        skip: bool,
        /// Send records to a topic that other groups read too, although those get them a second time
        #[arg(long)]
        to_all_groups: bool,
        /// Send a record to the partition that Java's producer now selects for its key, as is needed after
        /// partitions were added [default: its former partition]
        #[arg(long)]
        by_key: bool,
        /// With ACLs: send the copy of a record that its topic does not have, although any producer to the
        /// dead-letter topic could have forged it
        #[arg(long)]
        trust_copies: bool,
        /// Send the record at a dead letter's offset even if nothing shows that it is the one that died
        #[arg(long)]
        trust_offsets: bool,
        /// The confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Options of `ottla queue create`.
#[derive(Debug, Args)]
pub struct QueueCreateOptions {
    /// The topic that receives the jobs
    pub name: String,
    /// The share group of the workers; an existing queue needs it, unless its group is NAME [default: NAME]
    #[arg(long, value_name = "ID")]
    pub group: Option<String>,
    /// Number of partitions [default: the broker's]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Number of replicas per partition [default: the broker's]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// The topic for the jobs that have failed [default: dlq.NAME]
    #[arg(long, value_name = "TOPIC")]
    pub dead_letter_topic: Option<String>,
    /// Delete the jobs after this time, whether or not they are done [default: the topic's own, or never]
    #[arg(long, value_name = "DURATION")]
    pub retention: Option<Span>,
    /// Also set up the delay topic NAME.later; DURATION delays its records that have no header
    #[arg(long, value_name = "DURATION")]
    pub delay: Option<Option<Span>>,
    /// Number of retries of a failed job; brokers usually allow 1 to 9 [default: the broker's, usually 4]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub retries: Option<u16>,
    /// The wait before the first retry; it doubles, usually up to 1m; 0s retries at once [default: 2s]
    #[arg(long, value_name = "DURATION")]
    pub backoff: Option<Span>,
    /// Deliver the records of a key one after the other
    #[arg(long = "ordered")]
    pub is_ordered: bool,
    /// The handling of a record whose header ottla-expires-at has passed [default: deliver]
    #[arg(long, value_name = "ACTION", value_parser = ["deliver", "drop", "dead-letter"])]
    pub expired: Option<String>,
    /// The confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options of `ottla queue delay`.
#[derive(Debug, Args)]
pub struct DelayOptions {
    /// The topic that receives the records
    pub topic: String,
    /// The name of the delay topic [default: TOPIC.later]
    #[arg(long, value_name = "NAME")]
    pub delay_topic: Option<String>,
    /// The delay of records without a header, such as 30s [default: 0s]
    #[arg(long, value_name = "DURATION")]
    pub default: Option<Span>,
    /// The longest delay that a record may have [default: 7d]
    #[arg(long, value_name = "DURATION")]
    pub max: Option<Span>,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}
