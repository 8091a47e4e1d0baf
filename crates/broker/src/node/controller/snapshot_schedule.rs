//! Scheduling of metadata snapshots and of their retention.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::MetadataLogConfig;
use ottla_protocol::time::Monotonic;

use super::QuorumController;
use crate::node::{Node, NodeFailure};

/// State that determines when the next snapshot and the next retention check are due.
#[derive(Debug)]
pub(in crate::node) struct SnapshotSchedule {
    pub(in crate::node) config: MetadataLogConfig,
    /// Size in bytes of the records that were committed since the last snapshot.
    pub(in crate::node) bytes_since: u64,
    /// The time from which the interval of the next snapshot counts.
    pub(in crate::node) last: Monotonic,
    /// The time at which the oldest snapshot may exceed `metadata.max.retention.ms`.
    pub(in crate::node) clean_at: Monotonic,
}

impl Node {
    pub(in crate::node) fn snapshot_deadline(&self) -> Monotonic {
        let interval = u64::try_from(self.snapshots.config.snapshot_interval_ms).unwrap_or(0);

        // An open transaction rules out a snapshot. The commit that ends it takes the one that is due.
        let is_in_transaction = self.control.as_ref().is_some_and(QuorumController::in_transaction);
        let by_time = if interval == 0 || self.snapshots.bytes_since == 0 || is_in_transaction {
            Monotonic::NEVER
        } else {
            self.snapshots.last + Duration::from_millis(interval)
        };
        by_time.min(self.snapshots.clean_at)
    }

    /// Takes a snapshot if enough bytes were committed since the last one, or if the interval has passed and
    /// there are new records.
    pub(in crate::node) fn maybe_snapshot(&mut self) {
        let bytes_max = u64::try_from(self.snapshots.config.snapshot_bytes_between).unwrap_or(u64::MAX);
        let interval =
            Duration::from_millis(u64::try_from(self.snapshots.config.snapshot_interval_ms).unwrap_or(0));
        let now = self.now;
        let since_last = now.mono.since(self.snapshots.last);
        let is_due = self.snapshots.bytes_since >= bytes_max
            || (!interval.is_zero() && self.snapshots.bytes_since > 0 && since_last >= interval);
        if !is_due || self.control().in_transaction() {
            return;
        }

        let image = Arc::clone(&self.published);
        if image.provenance.last_contained_offset.next() > self.control().metadata_log.high_watermark() {
            // After startup the image may contain records that are not known to be committed until a leader
            // is elected.
            self.snapshots.last = now.mono;
            return;
        }

        // Reset the counters even if no snapshot is started, because one is in progress or already covers
        // this offset.
        self.control().metadata_log.maybe_snapshot(&image, now.wall);
        self.snapshots.bytes_since = 0;
        self.snapshots.last = now.mono;
    }

    /// Deletes the snapshots and segments that exceed the retention, and schedules the next check.
    pub(in crate::node) fn clean(&mut self) -> Result<(), NodeFailure> {
        let now = self.now;
        self.control().metadata_log.clean(now)?;
        self.schedule_cleaning();
        Ok(())
    }

    pub(in crate::node) fn schedule_cleaning(&mut self) {
        let now = self.now;
        let at = self.control().metadata_log.clean_at();
        self.snapshots.clean_at = at.map_or(Monotonic::NEVER, |at| {
            let wait = u64::try_from(at.0.saturating_sub(now.wall.0)).unwrap_or(0);
            now.mono + Duration::from_millis(wait)
        });
    }
}
