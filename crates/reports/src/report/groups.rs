//! Groups, their lag and their rebalances.

use serde::{Deserialize, Serialize};

/// A query for the first groups of this coordinator, by id or by lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupsQuery {
    /// Text that the id must contain, in any case.
    pub filter: String,
    /// A topic that the group must read. The lag then counts only this topic.
    pub topic: Option<String>,
    /// `true` for the largest lag first, and otherwise by id.
    pub is_sorted_by_lag: bool,
    /// Maximum number of groups.
    pub limit: usize,
}

/// One group, with its total lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// The group id.
    #[serde(rename = "group")]
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The state, as ListGroups names it.
    pub state: String,
    /// Number of members.
    pub member_count: usize,
    /// The first topics that it reads.
    pub topics: Vec<String>,
    /// Number of unread records, or `None` if it is unknown.
    pub lag: Option<u64>,
    /// Age of the oldest unread record, or `None` if it is unknown.
    #[serde(rename = "behind_seconds")]
    pub lag_seconds: Option<f64>,
    /// Change of the lag in the recent samples. It is negative while the group catches up.
    pub lag_rate: Option<f64>,
    /// Records per second that the group has committed in the recent samples.
    #[serde(default)]
    pub consume_rate: Option<f64>,
    /// Records per second that were appended to its partitions in the recent samples.
    #[serde(default)]
    pub produce_rate: Option<f64>,
}

/// A query for one group. The result is `None` on all nodes but its coordinator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupQuery {
    /// The group id.
    pub id: String,
}

/// The lag and the history of one group. Kafka's APIs describe its members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GroupReport {
    /// The totals.
    pub summary: GroupSummary,
    /// The partitions with an offset or an assignment, by topic and index. If there are more than 10,000,
    /// only those with the largest lag are listed.
    pub partitions: Vec<PartitionLag>,
    /// Number of partitions, including those that `partitions` omits.
    #[serde(default)]
    pub partition_count: usize,
    /// The total lag in the last hour, oldest first. It is empty if a topic of the group is hidden.
    pub history: Vec<LagSample>,
    /// The recent rebalances, newest first.
    pub rebalances: Vec<Rebalance>,
    /// Number of rebalances since this node became the group's coordinator.
    #[serde(default)]
    pub rebalance_count: u64,
}

/// The progress of a group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionLag {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset, or the start offset of a share partition.
    #[serde(rename = "committed_offset")]
    pub offset: Option<i64>,
    /// The partition's first offset, or `None` if its leader did not respond.
    #[serde(rename = "earliest_offset")]
    pub log_start_offset: Option<i64>,
    /// The partition's high watermark, or `None` if its leader did not respond.
    pub end_offset: Option<i64>,
    /// Number of unread records.
    pub lag: Option<u64>,
    /// Age of the first unread record.
    #[serde(rename = "behind_seconds")]
    pub lag_seconds: Option<f64>,
}

/// The total lag of a group at one time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LagSample {
    /// The time of the sample, as a Unix time in milliseconds.
    pub at: i64,
    /// Number of unread records.
    pub lag: u64,
    /// Age of the oldest unread record, or `None` if it was unknown.
    #[serde(rename = "behind_seconds")]
    pub lag_seconds: Option<f64>,
}

/// One event that started or prolonged a rebalance. The events of one rebalance have the same epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rebalance {
    /// The start time.
    pub at: i64,
    /// The new generation or group epoch.
    pub epoch: i32,
    /// The event that started it, such as `session timed out`.
    pub cause: String,
    /// The member that caused it.
    pub member_id: Option<String>,
    /// That member's client id.
    pub client_id: Option<String>,
    /// That member's address.
    pub host: Option<String>,
    /// The client's own reason (KIP-800). It may name topics, so it needs the right to see all of them.
    #[serde(default)]
    pub reason: Option<String>,
}

/// A query of a group coordinator to the leader of some partitions. It needs `CLUSTER_ACTION` on the cluster.
///
/// The result has one item for each partition, which is `None` unless the node leads the partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRangesQuery {
    /// The topics, with at most 5,000 partitions in total.
    pub topics: Vec<LogRangesTopic>,
}

/// The partitions of one topic in a [`LogRangesQuery`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRangesTopic {
    /// The topic id.
    pub id: String,
    /// The indexes, each with the offset for [`LogRange::next_record`] if that is needed.
    pub partitions: Vec<(i32, Option<i64>)>,
}

/// The offsets of a partition that consumers can read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogRange {
    /// The log start offset.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The last stable offset, or `None` if the leader runs Apache Kafka.
    pub stable_end: Option<i64>,
    /// `retention.ms`, if records are deleted by age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<i64>,
    /// The size of the log and `retention.bytes`, if records are deleted by size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_and_retention_bytes: Option<(u64, u64)>,
    /// The first record at or after the requested offset, or `None` if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_record: Option<NextRecord>,
}

/// The first record that a consumer at some offset will receive.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NextRecord {
    /// A record below the high watermark.
    At {
        /// Its offset.
        offset: i64,
        /// Its timestamp, which is negative if it has none.
        timestamp: i64,
    },
    /// Only transaction markers and aborted records follow.
    None,
}
