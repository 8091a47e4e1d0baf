//! The local and remote parts of tiered topics.

use serde::{Deserialize, Serialize};

/// A query for the node's share of all tiered topics, by name. The sum over all nodes is the whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TieredTopicsQuery {}

/// The tiers of one partition as its leader reports them, or the sum of several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TieringReport {
    /// Size of the leader's log on its disk. Its copied segments also count in `remote_bytes`.
    pub local_bytes: u64,
    /// Size of the segments in remote storage.
    pub remote_bytes: u64,
    /// Number of those segments.
    pub remote_segment_count: u64,
    /// Size of the closed segments that are not in remote storage yet.
    pub upload_lag_bytes: u64,
    /// Number of those segments.
    pub upload_lag_segment_count: u64,
    /// The longest time for which a partition's next upload has been due or impossible, or 0.
    pub upload_wait_seconds: f64,
    /// Number of partitions whose uploads fail.
    pub failing_count: u64,
}

impl TieringReport {
    /// Adds other partitions.
    pub fn add(&mut self, other: &Self) {
        for (sum, part) in [
            (&mut self.local_bytes, other.local_bytes),
            (&mut self.remote_bytes, other.remote_bytes),
            (&mut self.remote_segment_count, other.remote_segment_count),
            (&mut self.upload_lag_bytes, other.upload_lag_bytes),
            (&mut self.upload_lag_segment_count, other.upload_lag_segment_count),
            (&mut self.failing_count, other.failing_count),
        ] {
            *sum = sum.saturating_add(part);
        }
        self.upload_wait_seconds = self.upload_wait_seconds.max(other.upload_wait_seconds);
    }

    /// Returns `failing for 5 s` or `waiting for 5 s`, or `None` if no upload is due.
    #[must_use]
    pub fn upload_state(&self) -> Option<String> {
        if self.failing_count > 0 {
            Some(format!("failing for {}", crate::format::duration(self.upload_wait_seconds)))
        } else if self.upload_wait_seconds > 0.0 {
            Some(format!("waiting for {}", crate::format::duration(self.upload_wait_seconds)))
        } else {
            None
        }
    }
}
