//! The command-line definition of `ottla topic`.

use clap::{Args, Subcommand};

use super::{ClusterOptions, KeyValue, Mode, OutputOptions, ReplicaAssignment};

/// Arguments of `ottla topic`.
#[derive(Debug, Args)]
pub struct TopicArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: TopicCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create topics.
    #[command(after_help = "\
Examples:
  ottla topic create orders
  ottla topic create orders returns --partitions 6 --replication-factor 3
  ottla topic create accounts --config cleanup.policy=compact --if-not-exists")]
    Create {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Number of partitions [default: the broker's num.partitions]
        #[arg(long, short, value_name = "N", conflicts_with = "replica_assignment")]
        partitions: Option<i32>,
        /// Number of replicas per partition [default: the broker's default.replication.factor]
        #[arg(long, short, value_name = "N", conflicts_with = "replica_assignment")]
        replication_factor: Option<i16>,
        /// Broker IDs for each partition: `1:2,2:3` assigns partition 0 to brokers 1 and 2, and partition 1
        /// to 2 and 3
        #[arg(long, value_name = "LIST")]
        replica_assignment: Option<ReplicaAssignment>,
        /// A topic config, such as retention.ms=86400000; repeatable
        #[arg(long, short, value_name = "KEY=VALUE")]
        config: Vec<KeyValue>,
        /// Succeed without changes if the topic already exists
        #[arg(long)]
        if_not_exists: bool,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// List the topics.
    List {
        /// Include internal topics
        #[arg(long)]
        internal: bool,
    },
    /// Show the partitions, offsets and configs of topics.
    #[command(after_help = "\
Examples:
  ottla topic describe orders
  ottla topic describe --json orders returns")]
    Describe {
        /// Names of the topics [default: all]
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Show all configs, not only the topic's overrides
        #[arg(long)]
        all_configs: bool,
    },
    /// Change configs, or add partitions.
    #[command(after_help = "\
Examples:
  ottla topic alter orders --set retention.ms=3600000 --delete max.message.bytes
  ottla topic alter orders --partitions 12")]
    Alter {
        /// Name of the topic
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// New number of partitions; must be greater than the current number
        #[arg(long, short, value_name = "N")]
        partitions: Option<i32>,
        /// Set a config; repeatable
        #[arg(long, short, value_name = "KEY=VALUE")]
        set: Vec<KeyValue>,
        /// Reset a config to its default; repeatable
        #[arg(long, short, value_name = "KEY")]
        delete: Vec<String>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Delete topics with all their records.
    Delete {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Succeed without changes if a topic does not exist
        #[arg(long)]
        if_exists: bool,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
}
