//! The command-line definition of `ottla table`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, OutputOptions, Span};

/// Arguments of `ottla table`.
#[derive(Debug, Args)]
#[command(after_help = "\
The brokers write each record of the topic to its table exactly once. The tables are in their
ottla.iceberg.warehouse.url, which on a single node is by default a directory beside the data.

Examples:
  ottla table start orders
  ottla table status orders")]
pub struct TableArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TableCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla table`.
#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// Start the table of a topic, or change the settings of a running one.
    ///
    /// It waits up to 15 seconds for the first commit, and prints queries that read the table. Settings that
    /// are not given stay as they are. It needs READ and ALTER_CONFIGS on the topic. Exits with 1 if the
    /// table is failing or stopped, or its state is unknown.
    #[command(after_help = "\
Examples:
  ottla table start orders
  ottla table start clicks --mode json --commit-interval 10s")]
    Start(TableStartOptions),
    /// Show the tables with their lag, or the details of one with queries that read it.
    ///
    /// Exits with 1 if a table is failing or stopped, or its state is unknown.
    #[command(alias = "list")]
    #[command(after_help = "\
Examples:
  ottla table status
  ottla table status orders --json")]
    Status {
        /// The topic [default: all]
        #[arg(value_name = "TOPIC")]
        topic: Option<String>,
    },
    /// Stop writing a table. The table and its rows stay, and `start` continues it.
    #[command(after_help = "\
Examples:
  ottla table stop orders")]
    Stop {
        /// The topic
        #[arg(value_name = "TOPIC")]
        topic: String,
    },
    /// Continue a table that has stopped, because it would miss or repeat rows.
    ///
    /// Without an option it prints the reason and the effect of each choice, and exits with 1.
    #[command(after_help = "\
Examples:
  ottla table resume orders
  ottla table resume orders --reread")]
    Resume {
        /// The topic
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// Read every record that the table may lack, even if an offset then has two rows
        #[arg(long, conflicts_with = "skip")]
        reread: bool,
        /// Continue at the table's offsets, or as near to them as possible, even if records are missed
        #[arg(long)]
        skip: bool,
    },
}

/// Options of `ottla table start`.
#[derive(Debug, Args)]
pub struct TableStartOptions {
    /// The topic, whose name is also the table's
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// The columns: those of each value's registered schema, JSON as text, or only bytes [default: schema]
    #[arg(long, value_name = "MODE", value_parser = ["schema", "json", "bytes"])]
    pub mode: Option<String>,
    /// Time between two commits, from 100ms to 1d; a shorter one gives newer rows, in smaller files [default:
    /// 5m]
    #[arg(long, value_name = "DURATION")]
    pub commit_interval: Option<Span>,
    /// Return without waiting for the first commit
    #[arg(long)]
    pub no_wait: bool,
}
