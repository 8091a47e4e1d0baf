//! The command-line definition of `ottla remote`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

use super::{ClusterOptions, Confirmation, OutputOptions};

/// Arguments of `ottla remote`.
#[derive(Debug, Args)]
#[command(after_help = "\
The commands use both the cluster and its remote storage. Run them as a super user, with the store's
credentials in the environment. After a restore from a backup, run list, adopt and claim, in this order.

Examples:
  ottla remote list
  ottla remote adopt
  ottla remote claim")]
pub struct RemoteArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: RemoteCommand,
    /// The remote storage [default: the brokers' ottla.remote.storage.url]
    #[arg(long, global = true, value_name = "URL", conflicts_with = "config")]
    pub url: Option<String>,
    /// A node's server.properties file, from which the remote storage is taken instead
    #[arg(long, short = 'c', global = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla remote`.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// List the segments that no partition serves, and whether they can be adopted.
    #[command(after_help = "\
Examples:
  ottla remote list
  ottla remote list orders --json | jq -r '.[].segments[].key'")]
    List {
        /// Names of the topics [default: all]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// Take unknown segments into their partitions.
    ///
    /// Stop the producers first: a partition continues after its segments only if it has no other records at
    /// their offsets. A topic that the cluster lacks is created, which needs
    /// ottla.remote.storage.restore.enable=true on all nodes. No object is changed.
    #[command(after_help = "\
Examples:
  ottla remote adopt --dry-run
  ottla remote adopt orders returns")]
    Adopt {
        /// Names of the topics [default: all that the cluster has]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Adopt even if delay topics cannot be kept from repeating the releases in these segments
        #[arg(long)]
        accept_repeats: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete the unknown segments of topics forever. The segments that partitions serve are kept.
    #[command(after_help = "\
Examples:
  ottla remote delete orders --dry-run
  ottla remote delete orders")]
    Delete {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Make this cluster the only one that writes to the remote storage.
    ///
    /// A cluster that runs on a backup or a copy only reads the remote storage until this command confirms
    /// it. Every other cluster or copy then only reads it. Unknown segments are kept.
    #[command(after_help = "\
Examples:
  ottla remote claim --dry-run
  ottla remote claim")]
    Claim {
        /// Claim although newer segments are not adopted, whose offsets new records then take
        #[arg(long)]
        force: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}
