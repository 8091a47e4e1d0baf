//! The command-line definition of `ottla trash`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, Confirmation, Mode, OutputOptions};

/// Arguments of `ottla trash`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla trash list
  ottla trash restore orders")]
pub struct TrashArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TrashCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla trash`.
#[derive(Debug, Subcommand)]
pub enum TrashCommand {
    /// List the deleted topics that can be restored, with the latest deletion first.
    #[command(after_help = "\
Examples:
  ottla trash list
  ottla trash list --json")]
    List,
    /// Bring a deleted topic back, with its records, its configs and the offsets of its groups.
    #[command(after_help = "\
It needs ALTER on the cluster. It waits for every partition, and exits with 1 if records are missing, or if that \
could not be checked. The topic is restored in both cases.

Examples:
  ottla trash restore orders
  ottla trash restore orders --replace --dry-run")]
    Restore(TrashRestoreOptions),
    /// Erase deleted topics with all their records, before they expire.
    #[command(after_help = "\
Examples:
  ottla trash empty orders
  ottla trash empty --all --dry-run")]
    #[command(alias = "purge")]
    Empty {
        /// The name of the deleted topics
        #[arg(value_name = "TOPIC", required_unless_present = "all")]
        topic: Option<String>,
        /// Erase every topic in the trash
        #[arg(long, conflicts_with = "topic")]
        all: bool,
        /// Only the one with this id, as shown by `list`
        #[arg(long, value_name = "ID", requires = "topic", allow_hyphen_values = true)]
        id: Option<String>,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Options of `ottla trash restore`.
#[derive(Debug, Args)]
pub struct TrashRestoreOptions {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// Its id, as shown by `list` [default: that of the latest deletion]
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub id: Option<String>,
    /// Move a topic that has the name now to the trash
    #[arg(long)]
    pub replace: bool,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}
