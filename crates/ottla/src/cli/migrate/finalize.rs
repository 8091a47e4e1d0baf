//! The options of `ottla migrate finalize`.

use clap::Args;
use ottla_metadata::features::MetadataVersion;

use crate::cli::{ClusterOptions, Confirmation, OutputOptions};

/// Options of `ottla migrate finalize`.
#[derive(Debug, Args)]
#[command(after_help = "\
All nodes must be running. Afterwards the cluster cannot return to ZooKeeper, or to a Kafka release before \
the selected one. If the command is interrupted, run it again.

Examples:
  ottla migrate finalize --dry-run
  ottla migrate finalize --bootstrap-server node-1:9092
  ottla migrate finalize --release-version 4.0")]
pub struct FinalizeOptions {
    /// Raise the features to their levels in this Kafka release [default: that of a new cluster]
    #[arg(long, short, value_name = "VERSION")]
    pub release_version: Option<MetadataVersion>,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
}
