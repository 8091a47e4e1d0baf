//! The command-line definition of `ottla group`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum, ValueHint};

use super::{ClusterOptions, Confirmation, KeyValue, ListOptions, Mode, OutputOptions};

/// The states of all types of groups. Source: Kafka `GroupState`.
const STATES: [&str; 8] = [
    "Empty",
    "Stable",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];
const TYPES: [&str; 4] = ["classic", "consumer", "share", "streams"];

/// Arguments of `ottla group`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla group list --sort lag
  ottla group describe billing
  ottla group reset billing --all-topics --to-earliest --dry-run")]
pub struct GroupArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: GroupCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List the groups with their lag.
    ///
    /// LAG is the number of offsets from the group's committed offsets to the ends of their partitions. It is
    /// `-` if the group has committed none, and `?` if an offset is unavailable.
    #[command(after_help = "\
Examples:
  ottla group list
  ottla group list --state Empty --type classic
  ottla group list --sort lag
  ottla group list billing --json")]
    List {
        /// The filter and the format.
        #[command(flatten)]
        options: ListOptions,
        /// Order of the groups
        #[arg(long, value_enum, default_value = "name", value_name = "COLUMN")]
        sort: GroupOrder,
        /// Only groups in this state; repeatable
        #[arg(long, value_name = "STATE", value_parser = STATES, ignore_case = true)]
        state: Vec<String>,
        /// Only groups of this type; repeatable
        #[arg(long = "type", value_name = "TYPE", value_parser = TYPES, ignore_case = true)]
        group_type: Vec<String>,
    },
    /// Show the members, assignments, lag and config overrides of groups.
    ///
    /// LAG is the number of offsets up to the end of the partition. BEHIND is the time lag: the age of the
    /// next record that the group will read.
    #[command(after_help = "\
Examples:
  ottla group describe billing
  ottla group describe                       all groups
  ottla group describe billing --json")]
    Describe {
        /// IDs of the groups [default: all]
        #[arg(value_name = "GROUP")]
        groups: Vec<String>,
        /// Skip the time lag, which requires reading records
        #[arg(long)]
        no_time: bool,
    },
    /// Change the configs of a group, which need not exist yet.
    #[command(after_help = "\
Examples:
  ottla group alter workers --set share.delivery.count.limit=3 --set share.record.lock.duration.ms=1m
  ottla group alter workers --delete share.delivery.count.limit

Send rejected records, with their keys and values, to a topic whose name starts with `dlq.`:
  ottla topic create dlq.jobs --config errors.deadletterqueue.group.enable=true
  ottla group alter workers --set errors.deadletterqueue.topic.name=dlq.jobs \\
    --set errors.deadletterqueue.copy.record.enable=true")]
    Alter {
        /// ID of the group
        #[arg(value_name = "GROUP")]
        group: String,
        /// Set a config, such as consumer.session.timeout.ms=1m; repeatable
        #[arg(long, short, value_name = "KEY=VALUE", value_parser = super::values::config)]
        set: Vec<KeyValue>,
        /// Reset a config to its default; repeatable
        #[arg(long, short, value_name = "KEY")]
        delete: Vec<String>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Reset the offsets of a group.
    ///
    /// The group must have no members. An offset before the log's start is moved there, and one beyond its
    /// end is refused. Unlike kafka-consumer-groups.sh, the command acts without --execute; on a terminal, it
    /// shows the offsets and requests a confirmation first. The output includes the old offsets.
    #[command(after_help = "\
Examples:
  ottla group reset billing --all-topics --to-earliest --dry-run
  ottla group reset billing --topic orders --to-datetime 2026-11-24T08:00:00Z
  ottla group reset billing --topic orders:0,2 --shift-by -100 --yes
  ottla group reset billing --topic orders:0 --to-offset 8 --wait 2m       skip the record at offset 7
  ottla group reset billing --all-topics --to-current --export > offsets.csv
  ottla group reset billing --from-file offsets.csv")]
    Reset(Box<ResetOptions>),
    /// Delete groups and their offsets. The groups must have no members.
    #[command(after_help = "\
Examples:
  ottla group delete billing reports")]
    Delete {
        /// IDs of the groups
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        /// Also delete the share group of a queue, whose next worker then runs the finished jobs again
        #[arg(long)]
        repeat_jobs: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a group's committed offsets for topics that it is not subscribed to.
    #[command(after_help = "\
Examples:
  ottla group delete-offsets billing --topic orders
  ottla group delete-offsets billing --topic orders:3 --topic returns")]
    DeleteOffsets {
        /// ID of the group
        #[arg(value_name = "GROUP")]
        group: String,
        /// A topic, or some of its partitions; repeatable
        #[arg(long, short, required = true, value_name = "TOPIC[:N,..]")]
        topic: Vec<TopicPartitions>,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// The order of `ottla group list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum GroupOrder {
    /// By name.
    Name,
    /// The largest lag first.
    Lag,
    /// By state.
    State,
    /// By type.
    Type,
}

/// Options of `ottla group reset`.
#[derive(Debug, Args)]
pub struct ResetOptions {
    /// ID of the group
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// The partitions to reset.
    #[command(flatten)]
    pub scope: ResetScope,
    /// The target position.
    #[command(flatten)]
    pub target: ResetTarget,
    /// The mode and the confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Change nothing, and print the offsets in the format of --from-file: topic,partition,offset
    #[arg(long, conflicts_with = "is_confirmed")]
    pub export: bool,
    /// Wait this long for the group's members to leave, such as 2m. A consumer that was killed remains a
    /// member until its session times out
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<Span>,
}

/// Options that select the partitions to reset.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct ResetScope {
    /// A topic, or some of its partitions; repeatable
    #[arg(long, short, value_name = "TOPIC[:N,..]", conflicts_with_all = ["all_topics", "from_file"])]
    pub topic: Vec<TopicPartitions>,
    /// All topics for which the group has committed offsets
    #[arg(long, conflicts_with = "from_file")]
    pub all_topics: bool,
    /// Read partitions and offsets from a file with lines of topic,partition,offset
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = TARGETS)]
    pub from_file: Option<PathBuf>,
}

/// The options of [`ResetTarget`].
const TARGETS: [&str; 7] =
    ["to_earliest", "to_latest", "to_current", "to_offset", "shift_by", "to_datetime", "by_duration"];

/// Options that select the new offsets.
#[derive(Clone, Debug, Default, Args)]
#[group(multiple = false)]
pub struct ResetTarget {
    /// Reset to the earliest offset
    #[arg(long)]
    pub to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long)]
    pub to_latest: bool,
    /// Reset to the committed offset, or to the latest offset if there is none
    #[arg(long)]
    pub to_current: bool,
    /// Reset to this offset
    #[arg(long, value_name = "OFFSET")]
    pub to_offset: Option<i64>,
    /// Shift the committed offset by N, which may be negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub shift_by: Option<i64>,
    /// Reset to the first record at or after this time (RFC 3339, or milliseconds since the epoch)
    #[arg(long, value_name = "TIME")]
    pub to_datetime: Option<Instant>,
    /// Reset to the first record that is no older than this, such as 90s, 15m, 36h, 7d or PT1H30M
    #[arg(long, value_name = "DURATION")]
    pub by_duration: Option<Span>,
}

/// A topic and a selection of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPartitions {
    /// Name of the topic.
    pub topic: String,
    /// Partition indexes. An empty list selects all partitions.
    pub partitions: Vec<i32>,
}

impl FromStr for TopicPartitions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((topic, indexes)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partitions: Vec::new() });
        };

        let indexes: Result<Vec<i32>, _> = indexes.split(',').map(|index| index.trim().parse()).collect();
        let partitions = indexes.ok().filter(|indexes| indexes.iter().all(|&index| index >= 0));
        let partitions = partitions.ok_or_else(|| format!("`{text}` is not a topic such as orders:0,2"))?;
        Ok(Self { topic: topic.to_owned(), partitions })
    }
}

/// A point in time, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instant(pub i64);

impl FromStr for Instant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // `ottla consume` needs the `@`, because a number is an offset there.
        let time = text.strip_prefix('@').unwrap_or(text);
        let millis = time.parse().ok().or_else(|| crate::commands::time::parse_rfc3339(time));
        millis.filter(|&millis| millis >= 0).map(Self).ok_or_else(|| {
            format!("`{text}` is neither a time such as 2026-11-24T08:00:00Z nor milliseconds since 1970")
        })
    }
}

/// A duration in milliseconds, parsed from numbers with units or from ISO 8601.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub i64);

impl Span {
    /// Returns the span as a `Duration`.
    pub const fn duration(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.0.unsigned_abs())
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        ottla_reports::format::parse_duration(text).map(|duration| Self(duration.as_millis() as i64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_argument_accepts_partition_list() {
        let all = TopicPartitions { topic: "orders".to_owned(), partitions: Vec::new() };
        let some = TopicPartitions { topic: "orders".to_owned(), partitions: vec![0, 2] };
        assert_eq!("orders".parse(), Ok(all));
        assert_eq!("orders:0,2".parse(), Ok(some));
        for text in ["orders:", "orders:x", "orders:-1"] {
            assert!(text.parse::<TopicPartitions>().is_err(), "{text}");
        }
    }
}
