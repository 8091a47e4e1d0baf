//! When snapshots of the metadata log are written, and when old ones go, with what of the log they join.

use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::snapshot::Snapshot;
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::Offset;
use ottla_replication::quorum::{Input, KRaftVersion, VoterSet};
use ottla_storage::layout::SnapshotName;

use super::batch::MetadataReadError;
use super::{QuorumHost, QuorumJob};

impl QuorumHost {
    /// Begins to write a snapshot of a committed image, unless there is one of its offset already, or one is being
    /// written. Returns whether it did.
    pub(crate) fn maybe_snapshot(&mut self, image: &MetadataImage, now: Timestamp) -> bool {
        let provenance = image.provenance;
        let name = SnapshotName {
            offset: provenance.last_contained_offset.next(),
            epoch: provenance.last_contained_epoch.0,
        };
        let is_behind = self.snapshots.newest().is_some_and(|newest| name.offset <= newest.offset);
        if self.is_snapshotting || is_behind {
            return false;
        }
        assert!(name.offset <= self.high_watermark(), "a snapshot holds committed records only");
        let (kraft_version, voters) = self.quorum.membership().at(provenance.last_contained_offset);
        let is_dynamic = kraft_version >= KRaftVersion::Reconfigurable;
        let head = Snapshot {
            last_contained_log_timestamp: provenance.last_contained_log_timestamp,
            kraft_version: is_dynamic.then(|| kraft_version.level()),
            voters: voters.filter(|_| is_dynamic).map(VoterSet::to_record),
            records: Vec::new(),
        };
        self.is_snapshotting = true;
        let task = self.snapshots.task(name, head, image.clone(), now);
        self.snapshot_due = Some(Box::new(task));
        true
    }

    /// Drops the oldest snapshots, and what of the log they join, while `metadata.max.retention.bytes` or
    /// `metadata.max.retention.ms` is passed; one snapshot stays. Source: Kafka `KafkaRaftLog.maybeClean`.
    pub(crate) fn clean(&mut self, now: Now) -> Result<(), MetadataReadError> {
        while let Some(keep_from) = self.first_to_keep_after_next(now.wall) {
            // The log may start there already: a snapshot of our own was still being written when the leader's newer one came.
            self.log.advance_log_start_offset(keep_from);
            let retained = self.log.delete_old_segments(self.high_watermark(), now.wall)?;
            if !retained.unlink.is_empty() {
                let disk = Arc::clone(&self.disk);
                self.jobs.push_back(QuorumJob::Unlink { disk, unlink: retained.unlink });
            }
            self.snapshots.drop_before(keep_from)?;
            self.quorum.handle(Input::LogStartAdvanced(keep_from), now);
        }
        Ok(())
    }

    /// When [`Self::clean`] may have something to do because of age alone: `None` if never.
    pub(crate) fn clean_at(&mut self) -> Option<Timestamp> {
        let (oldest, _) = self.snapshots.oldest_and_next()?;
        if self.config.retention_ms < 0 {
            return None;
        }
        let written = self.snapshots.timestamp(oldest);
        Some(Timestamp(written.0.saturating_add(self.config.retention_ms).saturating_add(1)))
    }

    /// If the oldest snapshot is to go: the end offset of the one after it.
    fn first_to_keep_after_next(&mut self, now: Timestamp) -> Option<Offset> {
        let (oldest, next) = self.snapshots.oldest_and_next()?;
        let size = self.log.size() + self.snapshots.size();
        let is_too_large = u64::try_from(self.config.retention_bytes).is_ok_and(|max| size > max);
        let is_too_old = self.config.retention_ms >= 0
            && now.0.saturating_sub(self.snapshots.timestamp(oldest).0) > self.config.retention_ms;
        (is_too_large || is_too_old).then_some(next.offset)
    }
}
