//! The command-line definition of `ottla cluster`.

use clap::{Args, Subcommand};
use ottla_client::Address;
use ottla_metadata::features::MetadataVersion;

use super::{ByteRate, ClusterOptions, Confirmation, KeyValue, Mode, OutputOptions, TopicPartitions};

/// Arguments of `ottla cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla cluster                                  show brokers, leaders and problems
  ottla cluster rebalance --dry-run              show which replicas and leaderships would move
  ottla cluster rebalance --bandwidth 50MiB      move them, with at most 50 MiB per second and broker
  ottla cluster move orders:0 --leader 2         move one leadership, or with --to its replicas
  ottla cluster maintenance 3                    move the leaders off broker 3, before you stop it
  ottla cluster quorum                           show the controllers and their lag
  ottla cluster upgrade --release-version 4.4    enable the features of Kafka 4.4

Replace node 3, after starting a new node 4 with `ottla serve --join`:
  ottla cluster drain 3                          move everything off broker 3, and keep it empty
  ottla cluster quorum add-voter 4
  ottla cluster remove 3                         once it is stopped")]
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
    /// Show the brokers and their load, and the findings with their remedies. Exits with 1 on a warning.
    #[command(after_help = "\
Examples:
  ottla cluster status
  ottla cluster status --json")]
    Status,
    /// Spread replicas and leaderships evenly over the brokers and their racks.
    #[command(after_help = "\
Ctrl-C stops after the reassignments in progress, and a second Ctrl-C cancels those. To resume, run the
command again.

Examples:
  ottla cluster rebalance --dry-run           show which replicas and leaderships would move
  ottla cluster rebalance --bandwidth 50MiB   move them, with at most 50 MiB per second and broker
  ottla cluster rebalance --replicas 3        also give every partition at least three replicas")]
    Rebalance {
        /// Raise the replication factor of all partitions to at least this number
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        /// Reassignment options.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Move the replicas or the leadership of one partition.
    #[command(after_help = "\
The balancer then leaves the partition alone, until `ottla cluster release`.

Examples:
  ottla cluster move orders:0 --leader 2
  ottla cluster move orders:0 --to 4,2,3 --bandwidth 50MiB")]
    Move(MoveTarget),
    /// Let the balancer move partitions again that were placed by hand.
    #[command(after_help = "\
Examples:
  ottla cluster release orders:0
  ottla cluster release orders returns")]
    Release {
        /// Topics, or some of their partitions
        #[arg(required = true, value_name = "TOPIC[:N,..]")]
        topics: Vec<TopicPartitions>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Move a broker's leaderships away, and keep its replicas from being rebuilt while it is down.
    #[command(after_help = "\
The broker keeps its replicas, and goes on copying while it runs. The cluster is not balanced meanwhile.

Examples:
  ottla cluster maintenance 3
  ottla cluster maintenance 3 --slow
  ottla cluster maintenance 3 --end")]
    Maintenance {
        /// The node.
        #[command(flatten)]
        options: NodeOptions,
        /// Also take the broker out of each ISR that keeps enough replicas, so that writes do not wait for it
        #[arg(long, conflicts_with = "end")]
        slow: bool,
        /// End the maintenance, and give the broker its leaderships back
        #[arg(long)]
        end: bool,
    },
    /// Confirm the time after a jump of a node's clock, so that retention by time resumes.
    #[command(after_help = "\
A node accepts its clock if it is within five minutes of this machine's, unless most other nodes disagree.

Examples:
  ottla cluster accept-clock --dry-run
  ottla cluster accept-clock")]
    AcceptClock(Confirmation),
    /// Move all replicas off a broker, and cordon it so that it gets no new ones.
    #[command(after_help = "\
Each replica needs a broker that does not have its partition yet. So a cluster of three brokers with three
replicas per partition needs a fourth broker first, or --replicas 2.

The command waits for all moves, regardless of --timeout. If one makes no progress, run `ottla diagnose`:
corrupt records stop a move until they are repaired or skipped.

Examples:
  ottla cluster drain 3 --dry-run
  ottla cluster drain 3 --bandwidth 50MiB
  ottla cluster drain 3 --replicas 2")]
    Drain {
        /// ID of the broker
        #[arg(value_name = "NODE")]
        node: i32,
        /// Delete a replica that no other broker can take, if its partition keeps at least this many
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        replicas: Option<u16>,
        /// Reassignment options.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Allow new replicas on a drained broker again.
    #[command(after_help = "\
Examples:
  ottla cluster uncordon 3")]
    Uncordon(NodeOptions),
    /// Remove a node from the quorum and unregister it. Drain and stop the node first.
    #[command(after_help = "\
Examples:
  ottla cluster remove 3 --dry-run
  ottla cluster remove 3")]
    Remove(NodeOptions),
    /// List the partition reassignments in progress, or cancel them.
    #[command(after_help = "\
Examples:
  ottla cluster reassignments
  ottla cluster reassignments cancel --topic orders:0,2")]
    Reassignments {
        /// The subcommand. The default is `list`.
        #[command(subcommand)]
        command: Option<ReassignmentsCommand>,
    },
    /// Make the preferred replicas the leaders, or bring offline partitions back with --unclean.
    #[command(after_help = "\
Examples:
  ottla cluster elect-leaders
  ottla cluster elect-leaders --topic orders:0,2
  ottla cluster elect-leaders --unclean --dry-run         list the offline partitions
  ottla cluster elect-leaders --unclean --topic orders")]
    ElectLeaders(ElectionOptions),
    /// Show the controller quorum, or add or remove a voter. Exits with 1 if a voter is away or lagging.
    #[command(after_help = "\
Examples:
  ottla cluster quorum
  ottla cluster quorum add-voter 4
  ottla cluster quorum remove-voter 3")]
    Quorum {
        /// The subcommand. The default is `status`.
        #[command(subcommand)]
        command: Option<QuorumCommand>,
    },
    /// Show the feature levels, such as metadata.version.
    #[command(after_help = "\
Examples:
  ottla cluster features")]
    Features,
    /// Raise feature levels. Nodes of older releases can then no longer join, and most upgrades of
    /// metadata.version cannot be undone.
    #[command(after_help = "\
Examples:
  ottla cluster upgrade --release-version 4.4 --dry-run
  ottla cluster upgrade --release-version 4.4
  ottla cluster upgrade --feature kraft.version=1")]
    Upgrade(FeatureOptions),
    /// Lower feature levels. metadata.version cannot be lowered across a change of the metadata's format.
    #[command(after_help = "\
Examples:
  ottla cluster downgrade --feature share.version=1
  ottla cluster downgrade --release-version 4.3 --dry-run")]
    Downgrade {
        /// The new levels.
        #[command(flatten)]
        options: FeatureOptions,
        /// Lower share.version even if groups have dead-letter topics; they then drop their failed records
        #[arg(long = "unsafe")]
        is_unsafe: bool,
    },
}

/// Subcommands of `ottla cluster reassignments`.
#[derive(Debug, Subcommand)]
pub enum ReassignmentsCommand {
    /// List the reassignments in progress.
    #[command(after_help = "\
Examples:
  ottla cluster reassignments list")]
    List,
    /// Cancel reassignments, so that their partitions keep the previous replicas. Stop a running `rebalance`
    /// or `drain` first, or it starts further ones.
    #[command(after_help = "\
Examples:
  ottla cluster reassignments cancel
  ottla cluster reassignments cancel --topic orders:0,2 --dry-run")]
    Cancel {
        /// Only this topic, or some of its partitions; repeatable [default: all]
        #[arg(long, short, value_name = "TOPIC[:N,..]")]
        topic: Vec<TopicPartitions>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
}

/// Subcommands of `ottla cluster quorum`.
#[derive(Debug, Subcommand)]
pub enum QuorumCommand {
    /// Show the leader, the voters and the observers, with their lag.
    #[command(after_help = "\
Examples:
  ottla cluster quorum status")]
    Status,
    /// Make a running controller that observes the quorum a voter.
    #[command(after_help = "\
Examples:
  ottla cluster quorum add-voter 4
  ottla cluster quorum add-voter 4 --address node-4:9093")]
    AddVoter {
        /// The node.
        #[command(flatten)]
        options: NodeOptions,
        /// Address of its controller listener [default: the one that it has registered]
        #[arg(long, value_name = "HOST:PORT")]
        address: Option<Address>,
    },
    /// Make a voter an observer. Its broker is not affected.
    #[command(after_help = "\
Examples:
  ottla cluster quorum remove-voter 3")]
    RemoveVoter(NodeOptions),
}

/// Options of `ottla cluster move`.
#[derive(Debug, Args)]
pub struct MoveTarget {
    /// The partition
    #[arg(value_name = "TOPIC:N")]
    pub partition: TopicPartitions,
    /// The brokers of all its replicas, with the leader first
    #[arg(long, value_name = "NODE,..", value_delimiter = ',', required_unless_present = "leader")]
    pub to: Vec<i32>,
    /// The broker that leads it
    #[arg(long, value_name = "NODE")]
    pub leader: Option<i32>,
    /// Reassignment options.
    #[command(flatten)]
    pub options: MoveOptions,
}

/// Options of a command that changes one node.
#[derive(Clone, Copy, Debug, Args)]
pub struct NodeOptions {
    /// ID of the node
    #[arg(value_name = "NODE")]
    pub node: i32,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}

/// Options of `ottla cluster elect-leaders`.
#[derive(Debug, Args)]
pub struct ElectionOptions {
    /// Only this topic, or some of its partitions; repeatable [default: all]
    #[arg(long, short, value_name = "TOPIC[:N,..]")]
    pub topic: Vec<TopicPartitions>,
    /// Elect a replica that is out of sync for each offline partition of --topic. The records that it lacks
    /// are lost forever, even if they were acknowledged
    #[arg(long)]
    pub unclean: bool,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options of `ottla cluster upgrade` and `ottla cluster downgrade`.
#[derive(Debug, Args)]
pub struct FeatureOptions {
    /// Change all features to their levels in this Kafka release, such as 4.4 or 4.4-IV0
    #[arg(long, short, value_name = "VERSION", required_unless_present = "feature")]
    pub release_version: Option<MetadataVersion>,
    /// Change one feature, such as share.version=2 or metadata.version=4.4; repeatable
    #[arg(long, short, value_name = "NAME=LEVEL", conflicts_with = "release_version")]
    pub feature: Vec<KeyValue>,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options for executing a reassignment plan.
#[derive(Clone, Copy, Debug, Args)]
pub struct MoveOptions {
    /// Maximum number of partitions that are copied concurrently
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub at_a_time: u16,
    /// Replication throttle per broker in bytes per second, such as 50MiB
    #[arg(long, alias = "throttle", value_name = "RATE")]
    pub bandwidth: Option<ByteRate>,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}
