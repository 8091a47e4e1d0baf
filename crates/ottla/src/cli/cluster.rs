//! `ottla cluster`.

use clap::{Args, Subcommand};

use super::{ByteCount, ClusterOptions, OutputOptions};

/// `ottla cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla cluster                    brokers, leaders, and what is not as it should be
  ottla cluster rebalance          show which replicas would move
  ottla cluster rebalance --run    move them
  ottla cluster rebalance --run --bandwidth 50MB    the same, and no broker receives more than that a second
  ottla cluster rebalance --run --replicas 3        give every partition three replicas, too
  ottla cluster drain 3 --run      move everything off broker 3, and keep it empty
  ottla cluster uncordon 3         let it have replicas again
  ottla cluster remove 3           or, once it is stopped, take it out of the cluster")]
pub struct ClusterArgs {
    /// Which of them; without one the state is shown.
    #[command(subcommand)]
    pub command: Option<ClusterCommand>,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// How results are printed.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// What can be done to a cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the brokers, their load, voters that are missing, and partitions that are offline or have too few replicas in sync.
    Status,
    /// Spread replicas and leaderships evenly over the brokers.
    Rebalance {
        /// Give partitions that have fewer replicas so many
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        /// How to go about it.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Move all replicas off a broker, and cordon it: it gets no new ones.
    Drain {
        /// Id of the broker
        #[arg(value_name = "NODE")]
        node: i32,
        /// How to go about it.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Let a broker that was drained have replicas again.
    Uncordon {
        /// Id of the broker
        #[arg(value_name = "NODE")]
        node: i32,
    },
    /// Take a node out of the quorum and unregister it. Drain it and stop it first.
    Remove {
        /// Id of the node
        #[arg(value_name = "NODE")]
        node: i32,
    },
}

/// How replicas are moved.
#[derive(Clone, Copy, Debug, Args)]
pub struct MoveOptions {
    /// Move the replicas, instead of only showing the plan. Ctrl-C stops it after the moves that are under way, a second one
    /// takes those back; run it again to go on
    #[arg(long)]
    pub run: bool,
    /// Partitions on the move at a time
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub at_a_time: u16,
    /// Bytes that each broker may receive a second for it, such as 50MB
    #[arg(long, value_name = "BYTES")]
    pub bandwidth: Option<ByteCount>,
}
