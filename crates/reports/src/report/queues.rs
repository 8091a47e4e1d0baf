//! The share partitions and the partitions of delay topics that a broker leads.

use serde::{Deserialize, Serialize};

/// A query for the queues of one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueuesQuery {
    /// The share groups to report.
    pub groups: Vec<String>,
}

/// The queues of one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueuesReport {
    /// The sums over the share partitions with in-flight or dropped records, by group and topic.
    pub in_flight: Vec<InFlightReport>,
    /// The partitions of delay topics.
    pub delays: Vec<DelayReport>,
}

/// The in-flight records of one share group in one topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InFlightReport {
    /// The group id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// Number of records that members hold.
    pub acquired_count: u64,
    /// Number of records that wait for a retry.
    pub backing_off_count: u64,
    /// Number of records whose dead letters are not written yet.
    pub archiving_count: u64,
    /// The reason why those cannot be written.
    pub dead_letter_error: Option<String>,
    /// Number of records that were given up without a dead letter, since this broker has started.
    #[serde(default)]
    pub dropped_count: u64,
}

/// One partition of a delay topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DelayReport {
    /// The delay topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The topic that receives the records.
    pub target: String,
    /// Number of records that are not released yet, or `None` if it is unknown.
    pub pending_count: Option<u64>,
    /// The first due time of those.
    pub next_due_at: Option<i64>,
    /// Number of records that were released since this broker has become the leader.
    pub released_count: u64,
    /// `true` if the target would reject some records that are due.
    pub has_refused_records: bool,
    /// The pending records that are too large to be released.
    pub stranded: Option<StrandedRecords>,
    /// `true` if records that are due wait for the produce quota of the user who has linked the topics.
    #[serde(default)]
    pub is_throttled: bool,
    /// `true` if nothing is released, because the offset of the topic's group is not a checkpoint.
    #[serde(default)]
    pub has_unreadable_checkpoint: bool,
    /// The reason why no records are released, with the remedy if there is one.
    pub error: Option<String>,
}

/// The records of a delay topic's partition that are too large to be released.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct StrandedRecords {
    /// The offset of the first.
    pub first_offset: i64,
    /// The offset after the last.
    pub end_offset: i64,
    /// Their number. Other records may lie between them.
    pub count: u64,
}
