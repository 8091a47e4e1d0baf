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
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`.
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
    pub lag_seconds: Option<f64>,
    /// Change of the lag in the recent samples. It is negative while the group catches up.
    pub lag_rate: Option<f64>,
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
    /// The partitions with an offset or an assignment, by topic and index.
    pub partitions: Vec<PartitionLag>,
    /// The total lag over time, oldest first.
    pub history: Vec<LagSample>,
    /// The recent rebalances, newest first.
    pub rebalances: Vec<Rebalance>,
}

/// The progress of a group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PartitionLag {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset, or the start offset of a share partition.
    pub offset: Option<i64>,
    /// The partition's first offset, or `None` if its leader did not respond.
    pub log_start_offset: Option<i64>,
    /// The partition's high watermark, or `None` if its leader did not respond.
    pub end_offset: Option<i64>,
    /// Number of unread records.
    pub lag: Option<u64>,
    /// Age of the first unread record.
    pub lag_seconds: Option<f64>,
}

/// The total lag of a group at one time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LagSample {
    /// The time.
    pub at: i64,
    /// Number of unread records.
    pub lag: u64,
    /// Age of the oldest unread record.
    pub lag_seconds: f64,
}

/// One rebalance.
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
}
