//! The progress of a broker's scrubber.

use serde::{Deserialize, Serialize};

use crate::format::{self, bytes, duration, plural};

/// A query for the state of the broker's scrubber. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubberQuery {}

/// The state of a broker's scrubber.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubberReport {
    /// `ottla.scrubber.enable`.
    pub is_enabled: bool,
    /// `ottla.scrubber.interval.ms`.
    pub interval_ms: u64,
    /// `ottla.scrubber.io.max.bytes.per.second`.
    pub bytes_per_second_max: u64,
    /// Size of the broker's open logs.
    pub log_bytes: u64,
    /// The pass in progress. It includes the shards that have completed their part.
    pub current_pass: Option<ScrubPassReport>,
    /// The last pass, once every shard is known to have completed one.
    pub last_pass: Option<ScrubPassReport>,
}

/// One pass over the logs of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ScrubPassReport {
    /// The time of its start.
    pub started_at: i64,
    /// The time that it has taken, without that in which the broker or the scrubber was off.
    pub duration_ms: u64,
    /// Size of the batches that were found intact.
    pub verified_bytes: u64,
    /// Number of logs that were left out, because they were offline or their disk was stalled.
    pub skipped_log_count: u64,
    /// Number of segments that the disk failed to read.
    pub failed_segment_count: u64,
}

impl ScrubberReport {
    /// Returns `true` if the pass in progress has taken longer than the interval.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.current_pass.is_some_and(|pass| pass.duration_ms > self.interval_ms)
    }

    /// Returns the number of segments that the disks failed to read, in the worse of the two passes.
    #[must_use]
    pub fn failed_segment_count(&self) -> u64 {
        let passes = self.current_pass.iter().chain(&self.last_pass);
        passes.map(|pass| pass.failed_segment_count).max().unwrap_or(0)
    }

    /// Describes the scrubber's activity, such as `running: 1 GiB of 4 GiB`.
    #[must_use]
    pub fn describe_state(&self) -> String {
        let Some(pass) = &self.current_pass else {
            return if self.is_enabled { "waiting" } else { "off" }.to_owned();
        };
        let state = if self.is_overdue() { "overdue" } else { "running" };

        // Retention may have deleted segments that the pass has read.
        let total = self.log_bytes.max(pass.verified_bytes);
        format!("{state}: {} of {}", bytes(pass.verified_bytes), bytes(total))
    }

    /// Describes the last pass, including what it could not check.
    #[must_use]
    pub fn describe_last_pass(&self) -> String {
        let Some(pass) = &self.last_pass else { return "unknown".to_owned() };
        let age = duration(format::now().saturating_sub(pass.started_at).max(0) as f64 / 1000.0);
        let taken = duration(pass.duration_ms as f64 / 1000.0);

        let mut parts = vec![format!("began {age} ago, {} in {taken}", bytes(pass.verified_bytes))];
        if pass.skipped_log_count > 0 {
            parts.push(format!("{} not checked", plural(pass.skipped_log_count, "log")));
        }
        if pass.failed_segment_count > 0 {
            parts.push(format!("{} unreadable", plural(pass.failed_segment_count, "segment")));
        }
        parts.join(", ")
    }
}
