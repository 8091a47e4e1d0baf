//! Rolling: closing the active segment and starting a new one.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::Log;
use super::snapshots::Snapshots;
use crate::error::StorageError;
use crate::io::OpenMode;
use crate::layout::FileKind;
use crate::segment::{Segment, is_in_range};

impl Log {
    /// Starts a new segment at the log end offset, unless the active one is empty.
    pub fn roll(&mut self, now: Timestamp) -> Result<(), StorageError> {
        self.check_usable()?;
        self.complete_truncation()?;

        if self.active().size == 0 {
            return Ok(());
        }

        self.roll_at(self.next_base(self.log_end_offset, self.log_end_offset), now)
    }

    /// Returns the base offset for a segment whose first batch has the offsets `first..=last`. This is the
    /// end of the last batch, because recovery relies on contiguous segments to detect lost data. It is
    /// `first` only if the offsets would not fit otherwise.
    pub(super) fn next_base(&self, first: Offset, last: Offset) -> Offset {
        let end = self.hole_from.unwrap_or(self.log_end_offset).min(first);
        if is_in_range(end, last) { end } else { first }
    }

    /// Starts a new segment at `base_offset`, which is at or after the end of the last batch. Replaces the
    /// active segment if that is empty.
    ///
    /// Blocks on disk I/O if the active segment has an unsynced truncation. Errors: that sync fails, which
    /// is fatal for the log; or the new file cannot be created, which changes nothing.
    pub(super) fn roll_at(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        // A crash must not restore the truncated tail in front of the new segment.
        self.sync_truncation()?;
        self.mark_roll(base_offset)?;

        let jitter_ms = self.draw_jitter_ms();
        let mut segment = Segment::new(base_offset, now, jitter_ms);
        let path = segment.path(&self.dir, FileKind::Log);
        let mode =
            if self.active().base_offset == base_offset { OpenMode::Existing } else { OpenMode::Truncate };
        segment.set_file(&*self.disk, self.disk.open(&path, mode)?);

        if self.active().size == 0
            && self.active().base_offset < base_offset
            && let Err(error) = self.extend_last_seal(base_offset)
        {
            let _ = self.disk.remove_file(&path);
            return Err(error);
        }

        self.sync.mark_dir_changed();
        self.write_snapshot(base_offset);
        self.recent.clear();

        if self.active().size == 0 {
            let empty = self.segments.pop_back().expect("a log has a segment");
            if empty.base_offset != base_offset {
                // The segment is empty, so leftover files are harmless.
                for kind in FileKind::OF_SEGMENT {
                    let _ = self.disk.remove_file(&empty.path(&self.dir, kind));
                }
            }
        } else {
            let disk = Arc::clone(&self.disk);
            let dir = Arc::clone(&self.dir);
            let closing = self.active_mut();
            closing.index_max_timestamp();
            if let Err(error) = closing.spill(&*disk, &dir) {
                // The entries stay in memory. The flush that marks the segment as synced retries the write.
                tracing::warn!(%error, "failed to write the indexes of a closed segment; retrying at the next flush");
            }
        }

        self.segments.push_back(segment);
        if let Some(closed) = self.segments.len().checked_sub(2) {
            self.seal(closed);
        }
        Ok(())
    }

    /// Writes a producer snapshot at `offset`, which is a segment's base offset or the log end offset. Does
    /// not sync.
    ///
    /// A failure is harmless, because recovery then scans more of the log.
    pub(super) fn write_snapshot(&mut self, offset: Offset) {
        let newest = self.snapshots.newest().unwrap_or(Offset::ZERO);
        if offset <= newest {
            return;
        }

        let bytes = self.encode_snapshot(&self.producers);
        match self.snapshots.write(&*self.disk, &self.dir, offset, &bytes) {
            Ok(()) => self.remove_stray_snapshots(offset),
            Err(error) => {
                tracing::warn!(%error, "failed to write producer snapshot");
                let _ = self.disk.remove_file(&Snapshots::path(&self.dir, offset));
            }
        }
    }

    /// Removes the snapshots of earlier closes: those that are neither at a segment's base offset nor at
    /// `newest`.
    fn remove_stray_snapshots(&mut self, newest: Offset) {
        // Stray snapshots in older segments were removed when those were rolled, or when the log was opened.
        let from = self.segments[self.segments.len().saturating_sub(2)].base_offset.min(newest);
        let is_base = |offset: &Offset| self.segments.index_of(*offset).is_some();
        let strays: Vec<_> = self.snapshots.within(from..newest).filter(|offset| !is_base(offset)).collect();

        for offset in strays {
            // On failure, the next open removes the file.
            let _ = self.disk.remove_file(&Snapshots::path(&self.dir, offset));
            self.snapshots.forget(offset);
        }
    }

    /// Draws the jitter to subtract from `segment.ms`, so that the logs of a topic do not all roll at once.
    pub(super) fn draw_jitter_ms(&mut self) -> i64 {
        let random = self.random.next_u64();
        let range = self.config.segment_jitter_ms.min(self.config.segment_ms);
        if range > 0 { (random % range as u64) as i64 } else { 0 }
    }
}
