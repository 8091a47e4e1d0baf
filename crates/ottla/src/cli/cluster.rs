//! The command-line definition of `ottla cluster`.

use clap::{Args, Subcommand};
use ottla_broker::node::format::MetadataVersion;

use super::{ByteCount, ClusterOptions, Mode, OutputOptions};

/// Arguments of `ottla cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla cluster                    show brokers, leaders and problems
  ottla cluster rebalance --dry-run   show which replicas would move
  ottla cluster rebalance          move them
  ottla cluster rebalance --bandwidth 50MB    limit each broker to 50 MB per second
  ottla cluster rebalance --replicas 3        also give every partition three replicas
  ottla cluster drain 3      move everything off broker 3, and keep it empty
  ottla cluster uncordon 3         allow new replicas on it again
  ottla cluster remove 3           or, once it is stopped, remove it from the cluster
  ottla cluster features           show the feature levels
  ottla cluster upgrade --release-version 4.4       enable the features of Kafka 4.4")]
pub struct ClusterArgs {
    /// The subcommand. The default is `status`.
    #[command(subcommand)]
    pub command: Option<ClusterCommand>,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the brokers and their load, unavailable voters, and offline or under-replicated partitions.
    Status,
    /// Spread replicas and leaderships evenly over the brokers.
    Rebalance {
        /// Raise the replication factor of all partitions to at least this number
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        /// Reassignment options.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Move all replicas off a broker, and cordon it so that it gets no new ones.
    Drain {
        /// ID of the broker
        #[arg(value_name = "NODE")]
        node: i32,
        /// Reassignment options.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Allow new replicas on a drained broker again.
    Uncordon {
        /// ID of the broker
        #[arg(value_name = "NODE")]
        node: i32,
    },
    /// Remove a node from the quorum and unregister it. Drain and stop the node first.
    Remove {
        /// ID of the node
        #[arg(value_name = "NODE")]
        node: i32,
    },
    /// Show the feature levels, such as metadata.version.
    Features,
    /// Raise the feature levels to those of a Kafka release. Nodes of older releases can then no longer join,
    /// and most upgrades cannot be undone.
    Upgrade {
        /// The release, such as 4.4 or 4.4-IV0
        #[arg(long, short, value_name = "VERSION")]
        release_version: MetadataVersion,
    },
}

/// Options for executing a reassignment plan.
#[derive(Clone, Copy, Debug, Args)]
pub struct MoveOptions {
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
    /// Maximum number of concurrent partition reassignments
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub at_a_time: u16,
    /// Replication throttle per broker in bytes per second, such as 50MB
    #[arg(long, value_name = "BYTES")]
    pub bandwidth: Option<ByteCount>,
}
