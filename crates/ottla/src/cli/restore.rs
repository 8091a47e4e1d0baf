//! The options of `ottla restore`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{ClusterOptions, Confirmation, OutputOptions};

/// Options of `ottla restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop the old cluster for good. Start a new, empty one whose nodes have the same ottla.remote.storage.url, and
ottla.remote.storage.restore.enable=true. Then run this command as a super user, with the store's credentials
in the environment, and keep clients away until it has finished.

It restores topics, configs, ACLs and group offsets, and each tiered partition up to its recovery point: the
end of its last remote segment. No records are copied. Its last step gives the remote storage to the new
cluster. If it is interrupted, run it again.

Examples:
  ottla restore s3://history/production --dry-run
  ottla restore s3://history/production --bootstrap-server node-1:9092
  ottla restore --config server.properties --command-config admin.properties
  ottla restore s3://kafka-tiers --include-unlisted
  ottla restore s3://history/production --dry-run --json | jq '.topics[].partitions[].recovery_point'")]
pub struct RestoreOptions {
    /// The old cluster's ottla.remote.storage.url
    #[arg(value_name = "URL", required_unless_present = "config", conflicts_with = "config")]
    pub url: Option<String>,
    /// A node's server.properties file, from which the remote storage is taken instead
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Also restore the topics that have segments but are in no backup: those created shortly before the
    /// loss, those of Apache Kafka, and deleted ones whose segments were not yet removed
    #[arg(long)]
    pub include_unlisted: bool,
    /// Disable the retention of all tiered topics, so that the new cluster deletes no old records
    #[arg(long)]
    pub keep_expired: bool,
    /// Restore a partition with missing or corrupt objects as far as possible; its segments before the last
    /// gap stay in the remote storage, and `ottla remote list` shows them
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Restore no ACLs; a later restore from this storage then lacks them too
    #[arg(long)]
    pub skip_acls: bool,
    /// The mode. A dry run needs no cluster.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
}
