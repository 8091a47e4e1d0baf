//! The options of `ottla migrate roll`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use ottla_operations::migrate::roll;

use crate::cli::{ClusterOptions, Mode, OutputOptions, Seconds};

/// Options of `ottla migrate roll`.
#[derive(Debug, Args)]
#[command(after_help = "\
For each node, the command waits until it is safe to stop, runs --stop and --start, waits until the node is \
in sync again, and restores the preferred leaders. Without --stop and --start it prompts instead. It can be \
interrupted, and continues where the cluster is when it is run again.

Both commands run in `sh -c`, without a terminal, and must be safe to repeat. {id} and {host} in them stand \
for the node, as do the variables ROLL_NODE_ID, ROLL_NODE_HOST and ROLL_NODE_ROLES.

Examples:
  ottla migrate roll --to ottla --dry-run
  ottla migrate roll --to ottla --node 3
  ottla migrate roll --to ottla --stop 'ssh {host} sudo systemctl disable --now kafka' \\
                                --start 'ssh {host} sudo systemctl enable --now ottla'")]
pub struct RollOptions {
    /// The program that the nodes will run
    #[arg(long, value_name = "PROGRAM")]
    pub to: Target,
    /// Shell command that stops a node
    #[arg(long, value_name = "COMMAND", requires = "start", value_parser = NonEmptyStringValueParser::new())]
    pub stop: Option<String>,
    /// Shell command that starts the new program on a node, in the background
    #[arg(long, value_name = "COMMAND", requires = "stop", value_parser = NonEmptyStringValueParser::new())]
    pub start: Option<String>,
    /// Roll only these nodes; repeatable [default: all]
    #[arg(long, value_name = "ID,..", value_delimiter = ',')]
    pub node: Vec<i32>,
    /// Continue although some partitions, or the quorum, cannot do without one of their nodes
    #[arg(long)]
    pub accept_downtime: bool,
    /// Return to Kafka despite the warnings of `ottla migrate status`, such as topics in the trash, which
    /// Kafka never erases
    #[arg(long)]
    pub accept_warnings: bool,
    /// Maximum time for each command and each wait, such as 90s or 30m
    #[arg(long, default_value = "10m", value_name = "DURATION")]
    pub step_timeout: Seconds,
    /// Time for which the cluster is watched between two nodes
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    pub pause: Seconds,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
}

/// The program to which a cluster is rolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// Ottla.
    Ottla,
    /// Apache Kafka.
    Kafka,
}

impl From<Target> for roll::Target {
    fn from(target: Target) -> Self {
        match target {
            Target::Ottla => Self::Ottla,
            Target::Kafka => Self::Kafka,
        }
    }
}
