//! The recent log lines of one node.

use serde::{Deserialize, Serialize};

/// A query for the node's latest events, newest first. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EventsQuery {
    /// Text that the message or a field must contain.
    pub filter: String,
    /// Maximum number of events.
    pub limit: usize,
}

/// One log line of level INFO or above.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The time of the line, as a Unix time in milliseconds.
    pub at: i64,
    /// `INFO`, `WARN` or `ERROR`.
    pub level: String,
    /// The text of the line, without its fields.
    pub message: String,
    /// The names and values of the fields.
    pub fields: Vec<(String, String)>,
    /// `true` for a metadata change, which every node logs in the same words.
    pub is_cluster_wide: bool,
    /// Number of earlier lines with the same message and fields. `at` is the time of the latest one.
    #[serde(default)]
    pub repeat_count: u64,
}
