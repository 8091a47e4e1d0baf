//! Truncation: what a replica has that its leader has not goes.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::{Log, Unlink};
use crate::error::StorageError;
use crate::io::OpenMode;
use crate::layout::FileKind;
use crate::segment::Segment;
use crate::walk::{Access, ReadFault};

impl Log {
    /// Drops everything from `offset` on. A batch that reaches beyond it goes whole, and the log ends where it began. Does nothing if
    /// the log ends before, but for epochs that begin at its end or later. Whoever calls lowers the high watermark to the new end.
    ///
    /// Waits for the disk if whole segments go, or bytes that had been synced. Source: Kafka `UnifiedLog.truncateTo`, whose log ends at
    /// `offset` even so: the records of such a batch that lie before are missing there for good. Here they are fetched again.
    pub fn truncate_to(&mut self, offset: Offset, now: Timestamp) -> Result<Unlink, StorageError> {
        self.check_usable()?;
        self.complete_producers(now)?;
        if offset >= self.log_end_offset {
            self.epochs.truncate_from_end(self.log_end_offset);
            return Ok(Unlink::default());
        }
        if offset < self.segments[0].base_offset {
            return self.truncate_fully_and_start_at(offset, None, now);
        }
        let offset = self.border_at(offset)?;
        self.note_truncation(offset)?;
        let mut unlink = Unlink::default();
        while self.active().base_offset > offset {
            let last = self.segments.len() - 1;
            self.drop_segment(last, &mut unlink)?;
        }
        if !unlink.is_empty() {
            // Later segments must not come back behind one that was cut.
            self.disk.sync_dir(&self.dir)?;
        }
        let end = self.cut_active(offset, now)?;
        self.hole_from = (end < offset).then_some(end);
        for snapshot in self.snapshots.split_off(&offset.next()) {
            self.snapshots.insert(snapshot);
            self.drop_snapshot(snapshot, &mut unlink)?;
        }
        self.log_end_offset = offset;
        self.log_start_offset = self.log_start_offset.min(offset);
        self.epochs.truncate_from_end(offset);
        self.lacks_producers = true;
        self.complete_producers(now)?;
        Ok(unlink)
    }

    /// Where the batch begins that holds `offset`; `offset` if there is none. A gap before the batch goes with it: no CRC covers
    /// a base offset, and one that is damaged must not make the log claim what it has cut off.
    fn border_at(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        let holder = self.segment_of(offset);
        let found = self.find_batch(holder, offset, Access::Wait).map_err(ReadFault::into_storage)?;
        Ok(found.map_or(offset, |place| place.base_offset.min(place.expected).min(offset)))
    }

    /// Cuts the active segment before the batch that holds `offset` or what follows it. Answers the end of the last batch.
    fn cut_active(&mut self, offset: Offset, now: Timestamp) -> Result<Offset, StorageError> {
        let last = self.segments.len() - 1;
        let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
        let position = match self.find_batch(last, offset, Access::Wait).map_err(ReadFault::into_storage)? {
            Some(place) => place.position,
            None => self.segments[last].size,
        };
        self.ensure_indexes(last)?;
        if self.segments[last].transactions.known().is_none() {
            // Made anew if the file is damaged, or gone.
            self.transaction_entries(last)?;
        }
        let segment = &mut self.segments[last];
        let path = segment.path(&dir, FileKind::TransactionIndex);
        segment.transactions.truncate(&*disk, &path, offset)?;
        segment.file(&*disk, &dir)?.set_len(u64::from(position))?;
        self.sync.set_cut(true);
        segment.size = position;
        segment.written_from = segment.written_from.min(position);
        segment.checked = None;
        (segment.reserved_to, segment.allocated_to) = (0, 0);
        segment.searched = None;
        segment.is_synced = false;
        if position == 0 {
            segment.created = now;
        }
        // The indexes are made anew from the batches that are left: simpler than to cut them, and as rare as truncation.
        self.rebuild_indexes(last)
    }

    /// Drops everything and goes on at `offset`; readable from `log_start_offset` on, if given, else from `offset`.
    ///
    /// Waits for the disk. Source: Kafka `UnifiedLog.truncateFullyAndStartAt`.
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: Offset,
        log_start_offset: Option<Offset>,
        now: Timestamp,
    ) -> Result<Unlink, StorageError> {
        self.check_usable()?;
        self.note_truncation(offset)?;
        self.hole_from = None;
        let jitter_ms = self.draw_jitter_ms();
        let mut unlink = Unlink::default();
        // From the end, so that a crash in between leaves a log without a hole.
        while let Some(last) = self.segments.len().checked_sub(1) {
            if let Err(error) = self.drop_segment(last, &mut unlink) {
                self.has_failed = true;
                self.segments.push_back(Segment::new(offset, now, jitter_ms));
                return Err(error);
            }
        }
        for snapshot in std::mem::take(&mut self.snapshots) {
            self.snapshots.insert(snapshot);
            self.drop_snapshot(snapshot, &mut unlink)?;
        }
        let mut segment = Segment::new(offset, now, jitter_ms);
        let made = self.disk.open(&segment.path(&self.dir, FileKind::Log), OpenMode::Truncate);
        let error = made.map(|file| segment.set_file(&*self.disk, file)).err();
        self.segments.push_back(segment);
        self.sync.note_dir_change();
        self.epochs.clear();
        self.producers.clear();
        self.lacks_producers = false;
        self.log_end_offset = offset;
        self.log_start_offset = log_start_offset.unwrap_or(offset).min(offset);
        match error {
            None => self.disk.sync_dir(&self.dir).map(|()| unlink),
            Some(error) => {
                self.has_failed = true;
                Err(error)
            }
        }
    }

    /// Everything from `offset` on is about to go: recovery is told, and what is known of it is forgotten.
    fn note_truncation(&mut self, offset: Offset) -> Result<(), StorageError> {
        let recovery_point = self.sync.recovery_point();
        if offset < recovery_point {
            self.truncation_marks.add(&*self.disk, &self.dir, offset, recovery_point)?;
        }
        self.sync.note_truncation(offset);
        self.cleaned_up_to = self.cleaned_up_to.map(|cleaned| cleaned.min(offset));
        self.forget_places();
        Ok(())
    }

    /// Forgets where batches lie.
    fn forget_places(&mut self) {
        self.recent.clear();
        self.index_block = None;
        self.bound = None;
    }
}
