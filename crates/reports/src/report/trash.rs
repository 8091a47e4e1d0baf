//! The trash, and the result of a restore from it (docs/design/storage.md#trash).

use serde::{Deserialize, Serialize};

/// A query for the deleted topics that can be restored, and whose names the requester may describe.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrashQuery {
    /// The names of the topics, or none for all.
    pub topics: Vec<String>,
}

/// The trash, as one node knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TrashReport {
    /// The entries, with the latest deletion first.
    pub entries: Vec<TrashedTopic>,
    /// The node's `ottla.trash.retention.ms`. The value of the active controller applies.
    pub retention_ms: i64,
    /// The reason why deletions are final whatever the retention is, as a lowercase clause.
    pub why_unavailable: Option<String>,
}

impl TrashReport {
    /// Returns `true` if a topic that is deleted now goes to the trash.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        self.retention_ms > 0 && self.why_unavailable.is_none()
    }
}

/// A deleted topic that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashedTopic {
    /// The topic's name.
    pub topic: String,
    /// Its id.
    pub topic_id: String,
    /// The number of its partitions.
    pub partitions: usize,
    /// The principal that has deleted it, such as `User:alice`.
    pub deleted_by: String,
    /// The time of the deletion.
    pub deleted_at: i64,
    /// The time at which it is erased, unless the trash needs its space earlier.
    pub expires_at: i64,
    /// `true` if a live topic has its name.
    pub is_name_taken: bool,
}

/// A query for the records that a node has found missing in a restored topic. It needs `DESCRIBE` on the
/// topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RestoreLossesQuery {
    /// The topic's name.
    pub topic: String,
    /// The [`RestoreLosses::mark`] that the node has returned before the restore, or `None` to get a mark.
    pub since: Option<LogMark>,
}

/// A point in the log of one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogMark {
    /// The time at which the run has started, which identifies it.
    pub started_at: i64,
    /// The time by the node's own clock.
    pub at: i64,
}

/// The result of a [`RestoreLossesQuery`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RestoreLosses {
    /// The current end of the node's log.
    pub mark: LogMark,
    /// The id of the topic that has the name in the node's metadata.
    pub topic_id: Option<String>,
    /// The losses since the mark of the query. `None` if they are unknown: the query has no mark, the node
    /// has restarted, or it has evicted some of its log lines.
    pub losses: Option<Vec<PartitionLoss>>,
}

/// Records that a restored partition lacks, or may lack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLoss {
    /// The partition's index.
    pub partition: i32,
    /// The first offset that is affected, if it is known.
    pub offset: Option<i64>,
    /// The cause, as a lowercase clause.
    pub cause: String,
}
