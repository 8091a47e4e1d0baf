//! Log truncation, which removes the records that diverge from the leader.

use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::lookup::BatchLocation;
use super::nonblocking::DeferredWork;
use super::{Log, Unlink, log_start};
use crate::batch_scanner::{Access, ReadFault};
use crate::error::StorageError;
use crate::io::OpenMode;
use crate::layout::FileKind;
use crate::segment::Segment;

impl Log {
    /// Removes all records from `offset` on. A batch that spans `offset` is removed entirely, and the log
    /// then ends at its base offset. If `offset` is at or beyond the log end offset, only epochs without
    /// records are removed. The caller must lower the high watermark to the new end.
    ///
    /// Blocks on disk I/O if whole segments or synced bytes are removed. Source: Kafka
    /// `UnifiedLog.truncateTo`. Kafka's log ends at `offset` even inside a batch, and permanently lacks that
    /// batch's earlier records; Ottla fetches them again.
    pub(crate) fn truncate_to(&mut self, offset: Offset, now: Timestamp) -> Result<Unlink, StorageError> {
        self.check_usable()?;
        self.complete_truncation()?;

        if offset >= self.log_end_offset {
            if let Some(first) = self.epochs.entries().first() {
                self.former_first_epoch = Some(*first);
            }
            self.epochs.truncate_from_end(self.log_end_offset);
            return Ok(Unlink::default());
        }

        self.deferral.check_blocking(&self.dir)?;
        self.corrupt.doubts.derived_at = now;

        if offset < self.segments[0].base_offset {
            // Restarting a tiered log at `offset` would raise its log start offset, which deletes remote
            // records.
            let start = if self.is_tiered() { Offset::ZERO } else { offset };
            let truncated = self.truncate_fully_and_start_at(start, None, now);
            // The call may have failed after it emptied the log, so the flag is set whatever its result.
            self.is_start_lowered = self.log_end_offset == start;
            return truncated.and_then(|unlink| self.complete_truncation().map(|()| unlink));
        }

        let offset = self.batch_boundary_at(offset)?;
        let first_removed = self.find_batch_or_range(self.segment_of(offset), offset)?;
        debug_assert!(offset < self.log_end_offset, "a batch boundary is within the log");
        let epoch_at_start = self.epoch_of_emptied_log(offset)?;

        if offset < self.active().base_offset
            && self.may_be_compacted()
            && !self.gaps.may_have_fetched(offset)
        {
            // A compacted segment becomes the last one, where recovery expects each gap to have a marker.
            self.mark_fetched_gaps(offset, &[])?;
        }

        self.begin_truncation(offset)?;
        let mut unlink = Unlink::default();
        while self.active().base_offset > offset {
            reach("a truncation drops a segment");
            let last = self.segments.len() - 1;
            self.drop_segment(last, &mut unlink)?;
        }
        if !unlink.is_empty() {
            // A crash must not restore later segments after a truncated one.
            self.disk.sync_dir(&self.dir)?;
        }

        let end = self.truncate_active(offset, first_removed, now)?;
        self.hole_from = if end < offset { Some(end) } else { None };

        // `drop_snapshot` removes each offset from the set, so it is put back first.
        for snapshot in self.snapshots.forget_above(offset) {
            self.snapshots.remember(snapshot);
            self.drop_snapshot(snapshot, &mut unlink)?;
        }

        self.log_end_offset = offset;
        self.is_start_lowered = offset < self.log_start_offset;
        self.log_start_offset = self.log_start_offset.min(offset);
        self.epochs.truncate_from_end(offset);
        if let Some(epoch) = epoch_at_start {
            self.epochs.assign(epoch, offset);
        }

        self.lacks_producers = true;
        self.complete_truncation().map(|()| unlink)
    }

    /// Returns the epoch of the last record, if a truncation to `offset` leaves only deleted records.
    ///
    /// Recovery needs an epoch at the log start offset to confirm that offset. With this one, the log is in
    /// the same state as after a DeleteRecords up to its end.
    fn epoch_of_emptied_log(&mut self, offset: Offset) -> Result<Option<LeaderEpoch>, StorageError> {
        if offset > self.log_start_offset || offset <= self.segments[0].base_offset {
            return Ok(None);
        }

        Ok(self.epoch_of_batch(offset.plus(-1))?.map(|entry| entry.epoch))
    }

    /// Runs the last steps of a truncation. Every write retries them if they have failed, for example for
    /// lack of disk space or file descriptors.
    pub(super) fn complete_truncation(&mut self) -> Result<(), StorageError> {
        if self.is_start_lowered {
            self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::CompleteTruncation)?;
            self.store_lowered_start()?;
            self.is_start_lowered = false;
        }
        if self.lacks_producers {
            self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::CompleteTruncation)?;
            self.rebuild_producers()?;
            self.lacks_producers = false;
        }
        Ok(())
    }

    /// Replaces the stored epochs. They would confirm the old log start offset, which would hide new records.
    #[cold]
    fn store_lowered_start(&mut self) -> Result<(), StorageError> {
        reach("a truncation lowers the log start");
        if self.is_tiered() && self.log_start_offset > Offset::ZERO {
            // The deletion of the remote records must be durable before their epochs are dropped.
            log_start::create_marker(&*self.disk, &self.dir, self.log_start_offset)?;
            self.disk.sync_dir(&self.dir)?;
        }
        let entries = self.epochs.entries().to_vec();
        self.epoch_checkpoint.write(&*self.disk, &self.dir, &entries)
    }

    /// Returns the base offset of the batch that contains `offset`, or `offset` if there is none. A gap
    /// before the batch is included: the CRC does not cover the base offset, and a corrupt one must not make
    /// the log claim offsets that it has truncated.
    fn batch_boundary_at(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        let holder = self.segment_of(offset);
        let found = self.find_batch_or_range(holder, offset)?;
        Ok(found.map_or(offset, |location| location.base_offset.min(location.expected).min(offset)))
    }

    /// Like [`Self::find_batch`], but damage that nothing has found yet becomes a corrupt range instead of an
    /// error. Blocks on disk I/O.
    fn find_batch_or_range(
        &mut self,
        index: usize,
        offset: Offset,
    ) -> Result<Option<BatchLocation>, StorageError> {
        match self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage) {
            Err(error) if error.is_corruption() => {
                reach("a truncation finds a corrupt range");
                self.find_corrupt_ranges(self.segments[index].base_offset)?;
                self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage)
            }
            found => found,
        }
    }

    /// Truncates the active segment before `first_removed`, its first batch that ends at or after `offset`.
    /// Returns the end offset of the last remaining batch.
    fn truncate_active(
        &mut self,
        offset: Offset,
        first_removed: Option<BatchLocation>,
        now: Timestamp,
    ) -> Result<Offset, StorageError> {
        reach("a segment is truncated");
        let last = self.segments.len() - 1;
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);

        let position = first_removed.map_or(self.segments[last].size, |location| location.position);

        self.ensure_indexes(last)?;
        if self.segments[last].transactions.known().is_none() {
            // This rebuilds the index if its file is corrupt or missing.
            self.transaction_entries(last)?;
        }

        let segment = &mut self.segments[last];
        let path = segment.path(&dir, FileKind::TransactionIndex);
        segment.transactions.truncate(&*disk, &path, offset)?;
        segment.file(&*disk, &dir)?.set_len(u64::from(position))?;

        self.sync.set_unsynced_truncation(true);
        self.corrupt.truncate(segment.base_offset, position);
        segment.size = position;
        segment.written_from = segment.written_from.min(position);
        segment.verified = None;
        segment.cached_max_timestamp = None;
        segment.is_synced = false;
        if position == 0 {
            segment.created = now;
        }

        // Rebuilding the indexes from the remaining batches is simpler than truncating them, and truncation
        // is rare.
        self.rebuild_indexes(last)
    }

    /// Removes all records and restarts the log at `offset`. The log start offset becomes `log_start_offset`
    /// if given, and otherwise `offset`.
    ///
    /// Blocks on disk I/O. Source: Kafka `UnifiedLog.truncateFullyAndStartAt`.
    pub(crate) fn truncate_fully_and_start_at(
        &mut self,
        offset: Offset,
        log_start_offset: Option<Offset>,
        now: Timestamp,
    ) -> Result<Unlink, StorageError> {
        reach("a log is emptied and restarted");
        self.check_usable()?;
        self.deferral.check_blocking(&self.dir)?;

        self.begin_truncation(offset)?;
        self.hole_from = None;
        let jitter_ms = self.draw_jitter_ms();
        let mut unlink = Unlink::default();
        if let Err(error) = self.drop_segments_and_snapshots(&mut unlink) {
            self.has_failed = true;
            self.segments.push_back(Segment::new(offset, now, jitter_ms));
            return Err(error);
        }

        // Beside the old epochs, a segment that begins later would look like a log that has lost its start.
        // A full disk has no room for new epochs, but the marker is an empty file.
        let mut cleared = Ok(());
        if offset > self.log_start_offset && !self.is_tiered() {
            cleared = self.epoch_checkpoint.write(&*self.disk, &self.dir, &[]);
            if cleared.as_ref().is_err_and(StorageError::is_transient) {
                let marked = log_start::create_marker(&*self.disk, &self.dir, offset);
                cleared = marked.or_else(|error| if error.is_transient() { Ok(()) } else { Err(error) });
            }
        }

        // A log must always have a segment, so the state is updated even if the file cannot be created.
        let mut segment = Segment::new(offset, now, jitter_ms);
        let created = self.disk.open(&segment.path(&self.dir, FileKind::Log), OpenMode::Truncate);
        let error = cleared.and(created).map(|file| segment.set_file(&*self.disk, file)).err();
        self.segments.push_back(segment);
        self.sync.mark_dir_changed();

        self.epochs.clear();
        self.producers.clear();
        self.lacks_producers = false;
        self.log_end_offset = offset;
        self.log_start_offset = log_start_offset.unwrap_or(offset).min(offset);
        if self.is_tiered() {
            self.sync.on_deletion(self.log_start_offset);
        }

        if let Some(error) = error {
            self.has_failed = true;
            return Err(error);
        }

        self.disk.sync_dir(&self.dir).map(|()| unlink)
    }

    /// Leaves the log without a segment, possibly also after an error. The caller must add one.
    fn drop_segments_and_snapshots(&mut self, unlink: &mut Unlink) -> Result<(), StorageError> {
        // Delete from the end, so that a crash in between leaves no gap.
        while let Some(last) = self.segments.len().checked_sub(1) {
            self.drop_segment(last, unlink)?;
        }

        while let Some(snapshot) = self.snapshots.oldest() {
            self.drop_snapshot(snapshot, unlink)?;
        }
        Ok(())
    }

    /// Returns `true` if a power loss may restore a truncated tail of the active segment, so that the next
    /// roll must sync it first. A flush clears this.
    #[must_use]
    pub const fn has_unsynced_truncation(&self) -> bool {
        self.sync.has_unsynced_truncation()
    }

    /// Returns `true` if a crash may bring truncated batches back in the place of unsynced ones, because the
    /// journal may still have them. That ends once the log is synced up to its former end.
    #[must_use]
    pub fn may_undo_truncation(&self) -> bool {
        self.truncation_markers.first().is_some()
    }

    /// Syncs the active segment if it [has an unsynced truncation](Self::has_unsynced_truncation). Blocks on
    /// disk I/O. Errors: the file cannot be opened; or the sync fails, which is fatal for the log.
    pub fn sync_truncation(&mut self) -> Result<(), StorageError> {
        if !self.has_unsynced_truncation() {
            return Ok(());
        }

        self.check_usable()?;
        self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::SyncTruncation)?;
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);

        let synced = self.active_mut().file(&*disk, &dir)?.sync_data();
        // Never retry a failed sync: the retry would succeed even though the data was lost.
        self.has_failed |= synced.is_err();
        synced?;

        self.sync.set_unsynced_truncation(false);
        Ok(())
    }

    /// Prepares a truncation to `offset`: writes a marker for recovery if needed, and invalidates the cached
    /// state.
    fn begin_truncation(&mut self, offset: Offset) -> Result<(), StorageError> {
        if offset < self.log_end_offset {
            match self.truncation_markers.add(&*self.disk, &self.dir, offset, self.log_end_offset) {
                // Recovery needs the file only below the recovery point, so a full disk need not prevent
                // the truncation.
                Err(error) if error.is_transient() && offset >= self.sync.recovery_point() => {}
                result => result?,
            }
        }

        self.sync.on_truncation(offset);
        self.former_first_epoch = None;
        self.cleaner.on_truncation(offset);
        self.clear_position_caches();
        Ok(())
    }

    /// Clears the cached batch positions.
    fn clear_position_caches(&mut self) {
        self.recent.clear();
        self.index_block = None;
        self.bound = None;
    }
}
