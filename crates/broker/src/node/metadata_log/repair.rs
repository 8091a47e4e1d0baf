//! The repair of the metadata log of a running node (docs/design/recovery.md#metadata-repair).
//!
//! A running node has all its metadata in memory, so it needs no other node, and keeps its role. It starts a
//! new segment, writes a snapshot of its image, and deletes everything before that snapshot. It repeats the
//! last two steps until a snapshot covers all earlier segments.

use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::CLUSTER_METADATA;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::Offset;
use ottla_storage::StorageError;
use ottla_storage::io::OpenMode;
use ottla_storage::layout::{FORMER_METADATA_LOG, SnapshotName};
use ottla_storage::log::ReadRequest;

use super::batch::MetadataReadError;
use super::runs::segment_path;
use super::{MetadataLog, QuorumJob, WRITE_RETRY_BACKOFF, former_log};
use crate::log_event::{FailedRead, LogEvent};

/// A repair in progress.
#[derive(Debug)]
pub(super) struct Repair {
    /// The error that has revealed the corruption, for the log message at the end.
    cause: String,
    step: Step,
    /// The base offset of the new segment. `None` until it is started, and after a truncation.
    end: Option<Offset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A job copies the corrupt file aside.
    Copying,
    /// The next snapshot is due once the committed records end above this offset, which is the end of the
    /// previous one.
    Waiting(Offset),
    /// A job writes the snapshot.
    Writing,
    /// The disk was full. The next attempt is due at this time.
    BackingOff(Monotonic),
}

impl Repair {
    /// Returns the time at which [`Self::tick`] is due.
    pub(super) fn deadline(&self) -> Monotonic {
        if let Step::BackingOff(until) = self.step { until } else { Monotonic::NEVER }
    }

    pub(super) fn tick(&mut self, now: Monotonic) {
        if self.deadline() <= now {
            self.step = Step::Waiting(Offset::ZERO);
        }
    }

    pub(super) fn on_copied(&mut self) {
        self.step = Step::Waiting(Offset::ZERO);
    }

    /// Handles a truncation, after which the corrupt segment may be the active one again.
    pub(super) fn on_truncated(&mut self) {
        self.end = None;
    }

    pub(super) fn on_snapshot_failed(&mut self, now: Monotonic) {
        if self.step == Step::Writing {
            self.step = Step::BackingOff(now + WRITE_RETRY_BACKOFF);
        }
    }
}

impl MetadataLog {
    /// Starts a repair because of `error`, unless one is in progress.
    ///
    /// Errors: `error`, if it is no corruption.
    pub(super) fn begin_repair(&mut self, error: MetadataReadError) -> Result<(), MetadataReadError> {
        let Some(path) = error.corrupt_path() else { return Err(error) };
        if self.repair.is_some() {
            return Ok(());
        }

        tracing::warn!(%error, "the metadata log is corrupt; replacing it with a snapshot");
        let disk = Arc::clone(&self.disk);
        self.jobs.push_back(QuorumJob::KeepCopy { disk, dir: self.dir.clone(), path: path.to_path_buf() });
        self.repair = Some(Repair { cause: error.to_string(), step: Step::Copying, end: None });
        Ok(())
    }

    /// Starts the next snapshot of a repair, if one is due. `image` must have all committed records, and no
    /// open transaction.
    pub(crate) fn continue_repair(&mut self, image: &MetadataImage, now: Now) -> Result<(), StorageError> {
        let is_busy = self.is_snapshotting || self.is_paused();
        let Some(repair) = &mut self.repair else { return Ok(()) };
        let Step::Waiting(covered) = repair.step else { return Ok(()) };

        // The snapshot must end at a committed offset. The image's own offset does not always fit: that of a
        // leader does not count the leader's control records, and that of the only voter begins with records
        // that are not committed yet. So the last committed batch of the tail takes precedence.
        let provenance = self.tail.last_committed.unwrap_or(image.provenance);
        let end = provenance.last_contained_offset.next();
        let is_committed = image.provenance.last_contained_offset < end
            && end <= self.tail.start_offset().unwrap_or(self.log.log_end_offset());
        if is_busy || !is_committed || end <= covered {
            return Ok(());
        }

        // Start a new segment, once. When a snapshot reaches it, all earlier segments can be deleted.
        if repair.end.is_none() {
            // The next sync opens the segment that the roll closes, and its file may have been removed.
            let active = segment_path(&self.dir, self.log.active_segment_base_offset());
            match self.disk.open(&active, OpenMode::Create).and_then(|_| self.log.roll(now.wall)) {
                Err(error) if error.is_transient() => {
                    repair.step = Step::BackingOff(now.mono + WRITE_RETRY_BACKOFF);
                    return Ok(());
                }
                rolled => rolled?,
            }
            repair.end = Some(self.log.log_end_offset());
        }

        repair.step = Step::Writing;
        let mut image = image.clone();
        image.provenance = provenance;
        self.begin_snapshot(image, now.wall);
        Ok(())
    }

    /// Deletes everything before the new snapshot `name`, if a repair has written it.
    pub(super) fn on_snapshot_written(&mut self, name: SnapshotName, now: Now) -> Result<(), StorageError> {
        let Some(repair) = self.repair.take_if(|repair| repair.step == Step::Writing) else { return Ok(()) };
        self.delete_before(name, now)?;

        // The repair is finished if the snapshot reaches the new segment. Otherwise it waits for more
        // commits, or starts another segment if a truncation has removed that one.
        let covered = name.offset;
        match repair.end {
            Some(end) if end <= covered => self.report_repair(&repair.cause),
            Some(_) => self.repair = Some(Repair { step: Step::Waiting(covered), ..repair }),
            None => self.repair = Some(Repair { step: Step::Waiting(Offset::ZERO), ..repair }),
        }
        Ok(())
    }

    /// Reads at least one batch, and verifies its offsets, its epoch and its checksum. The log itself does
    /// not check batches again that it has written or verified before. Sending a corrupt one would be
    /// harmful, because a follower halts if the leader's committed batch differs from its own.
    pub(super) fn read_verified(&mut self, request: &ReadRequest) -> Result<Vec<u8>, MetadataReadError> {
        let mut bytes = Vec::new();
        let path = self.read_into(request, &mut bytes)?;

        let mut offset = request.offset;
        let mut size = 0;
        for batch in batches(&bytes).map_while(Result::ok) {
            let header = batch.header();
            // The first batch may start before the requested offset.
            let has_offset = match size {
                0 => (header.base_offset..header.next_offset()).contains(&offset),
                _ => header.base_offset == offset,
            };

            let has_epoch = self.log.epoch_at(offset).is_none_or(|epoch| epoch == header.leader_epoch);
            if !has_offset || !has_epoch || batch.verify_crc().is_err() {
                return Err(MetadataReadError::Corrupt { path, offset, reason: "invalid batch".into() });
            }
            offset = header.next_offset();
            size += header.size_bytes;
        }

        if size == 0 {
            return Err(MetadataReadError::Corrupt { path, offset, reason: "incomplete batch".into() });
        }
        if !self.is_batch_boundary(offset)? {
            return Err(MetadataReadError::Corrupt { path, offset, reason: "invalid base offset".into() });
        }
        bytes.truncate(size);
        Ok(bytes)
    }

    /// Returns `true` if the log ends at `offset`, or a batch starts there. Only that confirms the base
    /// offset of a batch that was read alone.
    fn is_batch_boundary(&mut self, offset: Offset) -> Result<bool, MetadataReadError> {
        let upper_bound = self.log.log_end_offset();
        if offset >= upper_bound {
            return Ok(offset == upper_bound);
        }
        let mut bytes = Vec::new();
        self.read_into(&ReadRequest { offset, upper_bound, max_bytes: 1, min_one_batch: true }, &mut bytes)?;
        Ok(BatchHeader::parse(&bytes).is_ok_and(|header| header.base_offset == offset))
    }

    /// Updates the files of [`former_log`], unless the log still lacks records.
    pub(super) fn update_former_log(&mut self) -> Result<(), StorageError> {
        // During a pause, the quorum's view of the log has fetched records that are not written yet.
        if self.quorum.has_lost_records() || self.is_paused() {
            return Ok(());
        }

        let membership = self.quorum.membership();
        if let Some(offset) = membership.voters_offset()
            && self.recorded_voters != *membership.voters()
        {
            self.recorded_voters = membership.voters().clone();
            if let Err(error) =
                former_log::write_voters(&*self.disk, &self.dir, offset, &self.recorded_voters)
            {
                tracing::debug!(%error, "failed to record the voters");
            }
        }

        // The former end may be forgotten only when the records that replace the lost ones are synced.
        if self.log.recovery_point() >= self.log.log_end_offset()
            && self.repair.is_none()
            && let Some(cause) = self.shortened_by.take()
        {
            self.disk.remove_file(&self.dir.join(FORMER_METADATA_LOG))?;
            self.report_repair(&cause);
        }
        Ok(())
    }

    fn report_repair(&mut self, cause: &str) {
        self.repair_count += 1;
        let read =
            FailedRead { topic: CLUSTER_METADATA.into(), partition: 0, offset: None, cause: cause.into() };
        tracing::warn!(event = LogEvent::RepairedLog(read).as_field(), cause, "repaired the metadata log");
    }

    /// Returns the number of repairs that this process has finished.
    pub(crate) fn repair_count(&self) -> u64 {
        self.repair_count
    }
}
