//! Creation of metadata snapshots, and retention of old snapshots and log segments.

use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::snapshot::Snapshot;
use ottla_protocol::clock::CheckedTime;
use ottla_protocol::time::{Now, Timestamp};
use ottla_replication::quorum::{Input, KRaftVersion, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::layout::SnapshotName;
use ottla_storage::proof::DeletedPrefix;

use super::batch::MetadataReadError;
use super::{MetadataLog, QuorumJob};

impl MetadataLog {
    /// Starts writing a snapshot of a committed image, unless one already covers its offset or is being
    /// written. Returns `true` if it started one.
    pub(crate) fn maybe_snapshot(&mut self, image: &MetadataImage, now: Timestamp) -> bool {
        let end = image.provenance.last_contained_offset.next();
        let is_covered = self.snapshots.newest().is_some_and(|newest| end <= newest.offset);
        if self.is_snapshotting || is_covered {
            return false;
        }

        // Remote segments are deleted only on evidence that their topic was deleted. A snapshot merely lacks
        // the topic, so it must not replace the records of a deletion until that is recorded.
        self.record_deleted_topics(image, &[]);
        if !self.unrecorded_deletions.is_empty() {
            return false;
        }

        assert!(end <= self.high_watermark(), "a snapshot holds committed records only");
        self.begin_snapshot(image.clone(), now);
        true
    }

    /// Starts writing a snapshot of a committed image. It replaces a file with the same name.
    pub(super) fn begin_snapshot(&mut self, image: MetadataImage, now: Timestamp) {
        debug_assert!(!self.is_snapshotting, "only one snapshot is written at a time");

        let provenance = image.provenance;
        let name = SnapshotName {
            offset: provenance.last_contained_offset.next(),
            epoch: provenance.last_contained_epoch.0,
        };

        // Only a dynamic quorum stores its version and its voters in snapshots.
        let (kraft_version, voters) = self.quorum.membership().at(provenance.last_contained_offset);
        let is_dynamic = kraft_version >= KRaftVersion::Reconfigurable;
        let head = Snapshot {
            last_contained_log_timestamp: provenance.last_contained_log_timestamp,
            kraft_version: if is_dynamic { Some(kraft_version.level()) } else { None },
            voters: if is_dynamic { voters.map(VoterSet::to_record) } else { None },
            records: Vec::new(),
        };

        self.is_snapshotting = true;
        let task = self.snapshots.task(name, head, image, now);
        self.snapshot_due = Some(Box::new(task));
    }

    /// Deletes the oldest snapshots, and the segments before the next one, while
    /// `metadata.max.retention.bytes` or `metadata.max.retention.ms` is exceeded. One snapshot always
    /// remains. Source: Kafka `KafkaRaftLog.maybeClean`.
    pub(crate) fn clean(&mut self, now: Now) -> Result<(), MetadataReadError> {
        while let Some(kept) = self.next_oldest_snapshot(now.wall) {
            self.delete_before(kept, now)?;
        }
        Ok(())
    }

    /// Deletes the segments and snapshots before the snapshot `kept`.
    pub(super) fn delete_before(&mut self, kept: SnapshotName, now: Now) -> Result<(), StorageError> {
        let keep_from = kept.offset;

        // The log may already start there, if a newer snapshot from the leader arrived while a local one
        // was being written.
        self.log.delete_prefix_lazily(DeletedPrefix::by_snapshot(kept));
        let committed = self.high_watermark().max(keep_from);
        let retained = self.log.delete_old_segments(committed, CheckedTime::untrusted(now.wall))?;
        if !retained.unlink.is_empty() {
            let disk = Arc::clone(&self.disk);
            self.jobs.push_back(QuorumJob::Unlink { disk, unlink: retained.unlink });
        }

        self.snapshots.drop_before(keep_from)?;
        self.quorum.handle(Input::LogStartAdvanced(keep_from), now);
        Ok(())
    }

    /// Returns the time at which the oldest snapshot expires and [`Self::clean`] is due, if there is one.
    pub(crate) fn clean_at(&mut self) -> Option<Timestamp> {
        let (oldest, _) = self.snapshots.oldest_and_next()?;
        if self.config.retention_ms < 0 {
            return None;
        }
        let written = self.snapshots.timestamp(oldest);
        Some(Timestamp(written.0.saturating_add(self.config.retention_ms).saturating_add(1)))
    }

    /// Returns the second-oldest snapshot if the oldest must be deleted.
    fn next_oldest_snapshot(&mut self, now: Timestamp) -> Option<SnapshotName> {
        let (oldest, next) = self.snapshots.oldest_and_next()?;
        let size = self.log.size() + self.snapshots.size();
        let is_too_large = u64::try_from(self.config.retention_bytes).is_ok_and(|max| size > max);
        let is_too_old = self.config.retention_ms >= 0
            && now.0.saturating_sub(self.snapshots.timestamp(oldest).0) > self.config.retention_ms;
        (is_too_large || is_too_old).then_some(next)
    }
}
