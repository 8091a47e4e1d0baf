//! The command-line definition of `ottla topic`.

use clap::{Args, Subcommand, ValueEnum};

use super::group::{Instant, Span};
use super::{
    ClusterOptions, Confirmation, KeyValue, ListOptions, Mode, MoveOptions, OutputOptions, ReplicaAssignment,
    TopicPartitions,
};

/// Arguments of `ottla topic`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla topic create orders --partitions 6 --config retention.ms=7d
  ottla topic list --sort size
  ottla topic describe orders")]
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
  ottla topic create clicks --config retention.ms=7d --config segment.bytes=100MiB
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
        /// A topic config, such as retention.ms=7d; repeatable
        #[arg(long, short, alias = "set", value_name = "KEY=VALUE", value_parser = super::values::config)]
        config: Vec<KeyValue>,
        /// Succeed without changes if the topic already exists
        #[arg(long)]
        if_not_exists: bool,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// List the topics with their sizes.
    ///
    /// SIZE is the size of one replica of each partition, the leader's, without remote storage. It is `?` if
    /// a leader does not report it, or if you may not describe the cluster.
    #[command(after_help = "\
Examples:
  ottla topic list
  ottla topic list --sort size
  ottla topic list --idle 30d
  ottla topic list '^shop\\.' --names-only")]
    List {
        /// The filter and the format.
        #[command(flatten)]
        options: ListOptions,
        /// Order of the topics
        #[arg(long, value_enum, default_value = "name", value_name = "COLUMN")]
        sort: TopicOrder,
        /// Include internal topics
        #[arg(long)]
        internal: bool,
        /// Only topics that no client has written or read for this long, such as 30d. If the history of that
        /// period has a gap, no topic is listed, and a note names the gap
        #[arg(long, value_name = "DURATION", conflicts_with = "internal")]
        idle: Option<Span>,
    },
    /// Show who writes and reads a topic, and whose requests fail.
    #[command(after_help = "\
A `*` in CLIENT stands for a generated part of the client ID. Bytes are counted by whole days in UTC.
It needs DESCRIBE on the cluster and on the topic.

Examples:
  ottla topic usage orders
  ottla topic usage orders --since 7d --json")]
    Usage {
        /// Name of the topic
        topic: String,
        /// Length of the period, which ends now
        #[arg(long, default_value = "30d", value_name = "DURATION")]
        since: Span,
    },
    /// Show the partitions, offsets and configs of topics.
    #[command(after_help = "\
A tiered topic also shows the local size, the remote size and the upload lag of each partition.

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
        /// The partitions to show.
        #[command(flatten)]
        filter: PartitionFilter,
    },
    /// Change configs or the replication factor, or add partitions.
    #[command(after_help = "\
A new replication factor spreads the replicas over the racks, and waits until they are in sync.

Examples:
  ottla topic alter orders --set retention.ms=1h --delete max.message.bytes
  ottla topic alter orders --partitions 12
  ottla topic alter orders --replication-factor 3 --bandwidth 50MiB")]
    Alter(TopicAlterOptions),
    /// Delete the oldest records of partitions, up to an offset, a time or the end.
    #[command(after_help = "\
The records cannot be restored, so the command requests a confirmation on a terminal. With a time, it keeps
the first record of that time or later, and all records after it. Disk space is freed only in whole segments,
and that of a partition's newest segment only if the disk is full.

Examples:
  ottla topic delete-records orders --older-than 7d --dry-run
  ottla topic delete-records orders --before-time 2026-11-24T08:00:00Z
  ottla topic delete-records orders:0,2 --before-offset 1742
  ottla topic delete-records orders returns --all")]
    DeleteRecords(DeleteRecordsOptions),
    /// Find the most frequent keys among the latest records of a partition.
    ///
    /// It explains a partition that receives far more records than the others. The command reads the
    /// records, so it needs the right to read the topic. It joins no group.
    #[command(after_help = "\
Examples:
  ottla topic keys orders --partition 0
  ottla topic keys orders --partition 0 --last 100000 --top 3")]
    Keys {
        /// Name of the topic
        topic: String,
        /// Index of the partition
        #[arg(long, short, value_name = "N")]
        partition: i32,
        /// Number of offsets to read before the end of the partition
        #[arg(long, value_name = "N", default_value_t = 10_000)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        last: u32,
        /// Number of keys to show
        #[arg(long, value_name = "N", default_value_t = 10)]
        top: usize,
    },
    /// Give up the corrupt records of partitions, so that consumers get past them.
    #[command(after_help = "\
`ottla diagnose` reports corrupt records. A broker copies them from an intact replica by itself, so this \
command is needed only if there is none. The running broker rewrites the segment with a gap in the offsets. \
All other records stay, and the corrupt bytes are kept in a file beside the segment.

Examples:
  ottla topic skip-corrupt orders --dry-run
  ottla topic skip-corrupt orders:0")]
    SkipCorrupt {
        /// Topics, or some of their partitions
        #[arg(required = true, value_name = "TOPIC[:N,..]")]
        topics: Vec<TopicPartitions>,
        /// Also if a replica is down, which may have the records
        #[arg(long)]
        force: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete topics with all their records. If one of them does not exist, none is deleted.
    #[command(after_help = "\
If the cluster's trash is on, `ottla trash restore` brings a topic back until it expires there.

Examples:
  ottla topic delete orders --dry-run
  ottla topic delete orders returns --if-exists
  ottla topic delete orders --purge")]
    Delete(TopicDeleteOptions),
}

/// Options of `ottla topic delete`.
#[derive(Debug, Args)]
pub struct TopicDeleteOptions {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Succeed without changes if a topic does not exist
    #[arg(long)]
    pub if_exists: bool,
    /// Bypass the trash; copies can remain in journals, on stopped brokers, and in backups, mirrors and
    /// tables
    #[arg(long)]
    pub purge: bool,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// The order of `ottla topic list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TopicOrder {
    /// By name.
    Name,
    /// The largest first.
    Size,
    /// The most partitions first.
    Partitions,
    /// The fewest replicas first.
    Replicas,
}

/// Options that select partitions by their health. A partition is shown if any of them applies.
#[derive(Clone, Copy, Debug, Args)]
pub struct PartitionFilter {
    /// Only partitions with a replica that is not in sync
    #[arg(long)]
    pub under_replicated_partitions: bool,
    /// Only partitions with fewer in-sync replicas than min.insync.replicas
    #[arg(long)]
    pub under_min_isr_partitions: bool,
    /// Only partitions without a leader
    #[arg(long)]
    pub unavailable_partitions: bool,
}

/// Options of `ottla topic alter`.
#[derive(Debug, Args)]
pub struct TopicAlterOptions {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    pub topic: String,
    /// New number of partitions; must be greater than the current number
    #[arg(long, short, value_name = "N")]
    pub partitions: Option<i32>,
    /// Add partitions even if the topic has conditions, delays or per-key order, which moved keys break
    #[arg(long = "move-keys", requires = "partitions")]
    pub may_move_keys: bool,
    /// New number of replicas per partition; must be at least min.insync.replicas
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub replication_factor: Option<u16>,
    /// Set a config, such as retention.bytes=10GiB; repeatable
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = super::values::config)]
    pub set: Vec<KeyValue>,
    /// Reset a config to its default; repeatable
    #[arg(long, short, value_name = "KEY")]
    pub delete: Vec<String>,
    /// Reassignment options, and the mode.
    #[command(flatten)]
    pub moves: MoveOptions,
    /// Skip the confirmation of a change that cannot be undone, which is only requested on a terminal
    #[arg(long = "yes", short = 'y')]
    pub is_confirmed: bool,
}

/// Options of `ottla topic delete-records`.
#[derive(Debug, Args)]
pub struct DeleteRecordsOptions {
    /// Topics, or some of their partitions
    #[arg(required = true, value_name = "TOPIC[:N,..]")]
    pub topics: Vec<TopicPartitions>,
    /// The first record to keep.
    #[command(flatten)]
    pub bound: RecordBound,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options that select the first record that a deletion keeps.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct RecordBound {
    /// Delete the records below this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    pub before_offset: Option<i64>,
    /// Delete the records before this time (RFC 3339, or milliseconds since the epoch)
    #[arg(long, value_name = "TIME")]
    pub before_time: Option<Instant>,
    /// Delete the records that are older than this, such as 90s, 15m, 36h or 7d
    #[arg(long, value_name = "DURATION")]
    pub older_than: Option<Span>,
    /// Delete all records up to the current end
    #[arg(long)]
    pub all: bool,
}
