//! The command-line definition of `ottla storage`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};
use ottla_config::InitialController;

use super::{Confirmation, KeyValue, OutputOptions};

/// Arguments of `ottla storage`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla storage info --data-dir /var/lib/ottla
  ottla storage random-uuid")]
pub struct StorageArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: StorageCommand,
}

/// Subcommands of `ottla storage`.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Format the data directories of a new node.
    ///
    /// Reads the same environment variables as `ottla serve`.
    #[command(after_help = "\
Examples:
  ottla storage format --cluster-id $(ottla storage random-uuid) --standalone --data-dir /var/lib/ottla
  ottla storage format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties --standalone")]
    Format(FormatOptions),
    /// Show the metadata of the data directories.
    #[command(after_help = "\
Examples:
  ottla storage info --data-dir /var/lib/ottla
  ottla storage info --config server.properties --json")]
    Info(StorageInfoOptions),
    /// Print a random UUID for use as --cluster-id.
    #[command(after_help = "\
Examples:
  ottla storage random-uuid")]
    RandomUuid,
    /// Make this stopped node the only voter, after a majority of the voters is lost for good. Metadata
    /// changes that had not reached this node are lost.
    #[command(after_help = "\
Stop all nodes first. Compare them with --dry-run, and run the command on one only: the one whose metadata log
ends at the highest epoch and, within that epoch, at the highest offset. See docs/guide/backups.md#recover-a-lost-quorum.

Examples:
  ottla storage recover-quorum --config /etc/ottla/server.properties --dry-run
  ottla storage recover-quorum --data-dir ottla-data")]
    RecoverQuorum(RecoverQuorumOptions),
}

/// Options of `ottla storage recover-quorum`.
#[derive(Clone, Debug, Args)]
pub struct RecoverQuorumOptions {
    /// The node's server.properties file
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// The node's data directory; overrides log.dirs
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// The choice of a dry run, and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options of `ottla storage format`, which match those of `kafka-storage format`.
#[derive(Clone, Debug, Args)]
pub struct FormatOptions {
    /// Cluster ID, the same on all nodes [default: CLUSTER_ID or KAFKA_CLUSTER_ID]
    #[arg(long, short = 't', value_name = "ID")]
    pub cluster_id: Option<String>,
    /// A server.properties file with Kafka's config keys
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Directory to format; overrides log.dirs
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// ID of this node; overrides node.id
    #[arg(long, value_name = "N")]
    pub node_id: Option<i32>,
    /// Release that determines the initial feature levels, such as 4.4 or 4.4-IV0 [default: 4.3]
    #[arg(long, short = 'r', value_name = "VERSION")]
    pub release_version: Option<String>,
    /// Level of one feature, such as transaction.version=2; repeatable
    #[arg(long, short = 'f', value_name = "NAME=LEVEL")]
    pub feature: Vec<KeyValue>,
    /// An initial SCRAM credential, such as 'SCRAM-SHA-256=[name=alice]'; repeatable. Without `password=`,
    /// the password is read from the terminal or from standard input
    #[arg(long, short = 'S', value_name = "CREDENTIAL")]
    pub add_scram: Vec<String>,
    /// Make this node the only voter of a new dynamic quorum
    #[arg(long, short = 's', conflicts_with_all = ["no_initial_controllers", "initial_controllers"])]
    pub standalone: bool,
    /// Make this node a controller or broker that joins an existing quorum
    #[arg(long, short = 'N', conflicts_with = "initial_controllers")]
    pub no_initial_controllers: bool,
    /// Comma-separated list of the initial controllers as ID@HOST:PORT:DIRECTORY-ID, the same on all of them
    #[arg(long, short = 'I', value_name = "LIST", value_delimiter = ',')]
    pub initial_controllers: Vec<InitialController>,
    /// Skip directories that are already formatted
    #[arg(long, short = 'g')]
    pub ignore_formatted: bool,
    /// Set a config; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = super::values::node_config)]
    pub set: Vec<String>,
}

/// Options of `ottla storage info`.
#[derive(Clone, Debug, Args)]
pub struct StorageInfoOptions {
    /// A server.properties file with Kafka's config keys
    #[arg(long, short = 'c', value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub config: Option<PathBuf>,
    /// Directory to inspect; overrides log.dirs
    #[arg(long, short = 'd', value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<PathBuf>,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
