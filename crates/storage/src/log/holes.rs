//! Holes: the offsets that a log has lost, because a segment file was removed or cut short
//! (docs/design/recovery.md#holes).
//!
//! The evidence is the segment's [seal](super::seals), or its size in memory. The file is then made to end
//! with an incomplete batch, if need be of a single byte. So a hole is an ordinary
//! [corrupt range](super::corruption), which no reader, copy, upload or compaction can pass.
//!
//! ```text
//! sealed   ├─────── offsets 10..30 ───────┤├─ 30.. ─►
//! found    ├─ 10..14 ─┤                    ├─ 30.. ─►
//! kept     ├─ 10..14 ─┤x                   ├─ 30.. ─►     x is the corrupt range 14..30
//! ```

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::nonblocking::DeferredWork;
use super::seals::{Seals, UNKNOWN_SIZE};
use super::{KeptRange, Log, OpenContext};
use crate::error::StorageError;
use crate::io::{DiskFile, Entry, EntryKind, OpenMode};
use crate::layout::{COMPACTION_MARKER, FileKind, FileName, FileState, Seal, SealState};
use crate::recovery::{self, Corruption, OnCorruption, OpenError, RecoveryReport};
use crate::repair::Copy;
use crate::segment::is_in_range;

/// The reason that is reported for a hole.
pub(super) const REASON: &str = "the segment file was removed or cut short";
/// Number of closed segments whose files one periodic check looks for.
const CHECKED_SEGMENTS_MAX: usize = 8;

impl Log {
    /// Makes the check of a segment the deferred work, if `error` shows that bytes of its file are missing.
    /// Returns `false` for any other error.
    pub fn suspect_hole(&mut self, error: &StorageError) -> bool {
        let Some(segment) = shortened_segment(error) else { return false };
        self.deferral.request_if_nonblocking(DeferredWork::FindCorruptRanges(segment));
        true
    }

    /// Checks that the active segment and the next few closed ones still have their files, with all bytes.
    /// Call it periodically; successive calls cycle through the log.
    ///
    /// Errors: the disk fails, or a file is incomplete; see [`Self::suspect_hole`].
    pub fn check_segment_files(&mut self) -> Result<(), StorageError> {
        let active = self.segments.len() - 1;
        let first = self.segment_of(self.file_check_from);
        let end = active.min(first + CHECKED_SEGMENTS_MAX);

        for index in (first..end).chain([active]) {
            let segment = &self.segments[index];
            let path = segment.path(&self.dir, FileKind::Log);
            let size = u64::from(segment.size);
            if size > 0 && self.disk.stat(&path)?.is_none_or(|stat| stat.size < size) {
                return Err(StorageError::missing_bytes(&path));
            }
        }

        self.file_check_from = if end < active { self.segments[end].base_offset } else { Offset::ZERO };
        Ok(())
    }

    /// Returns `true` if `range` is a hole whose former size is unknown. It may span any number of segments.
    pub(super) fn has_unknown_size(&self, range: &KeptRange) -> bool {
        range.is_hole && self.seals.size_from(range.segment, 0).is_none()
    }

    /// Returns the hole at the end of the segment at `index`, if it has one.
    pub(super) fn hole_of(&self, index: usize) -> Option<&KeptRange> {
        self.corrupt.of(self.segments[index].base_offset).find(|range| range.is_hole)
    }

    /// Loads the seals, and creates an empty file for each sealed segment that was removed. Adds these files
    /// to `entries`, so that any remaining indexes and snapshots of the segments are kept.
    pub(super) fn recreate_removed_segments(
        &mut self,
        entries: &mut Vec<Entry>,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), StorageError> {
        *self.seals = Seals::load(&*self.disk, &self.dir, entries)?;
        let existing = segments_among(entries);
        self.recreate_removed_seals(entries)?;
        self.unseal_merged_segments(&existing)?;

        let Some(last_seal) = self.seals.last() else { return Ok(()) };
        let mut removed = Vec::new();

        // A sealed segment is never the last one, so the segments after it were removed. One of several
        // replicas fetches those records again. A sole replica cannot, and must not assign their offsets a
        // second time, so it continues at the end of the last seal.
        let newest = existing.last().copied().unwrap_or(Offset::ZERO);
        report.lacks_newest_segments = newest <= last_seal.base_offset;
        if report.lacks_newest_segments {
            reach("recovery misses the newest segment");
            if context.on_corruption == OnCorruption::KeepAll {
                removed.push(last_seal.end_offset);
            } else {
                self.seals.remove_from(&*self.disk, &self.dir, newest)?;
            }
        }

        for seal in self.seals.to_vec() {
            if !existing.contains(&seal.base_offset) {
                self.seals.store_broken(&*self.disk, &self.dir, seal)?;
                removed.push(seal.base_offset);
            }
        }

        for base_offset in removed {
            let name = FileName::live(base_offset, FileKind::Log);
            self.disk.open(&name.in_dir(&self.dir), OpenMode::Create)?;
            self.sync.mark_dir_changed();
            entries.push(Entry { name: name.to_string(), kind: EntryKind::File });
        }
        Ok(())
    }

    /// Seals the closed segments that were removed together with their seals. The evidence is the previous
    /// seal, which ends at the base offset of a segment, whatever gaps the batches have.
    fn recreate_removed_seals(&mut self, entries: &[Entry]) -> Result<(), StorageError> {
        let seals = self.seals.to_vec();

        // During a swap, a segment has neither its seal nor its live file.
        let names = entries.iter().filter_map(|entry| FileName::parse(&entry.name));
        let files = names.filter(|name| {
            name.kind == FileKind::Log && matches!(name.state, FileState::Live | FileState::Swap)
        });
        let mut known: BTreeSet<Offset> = files.map(|name| name.offset).collect_set();
        known.extend(seals.iter().map(|seal| seal.base_offset));

        for previous in seals {
            if let Some(&next) = known.range(previous.base_offset.next()..).next()
                && next > previous.end_offset
            {
                // The rest of a suspected hole stays suspected, if a crash has interrupted its split.
                self.seals.store_broken(
                    &*self.disk,
                    &self.dir,
                    Seal {
                        base_offset: previous.end_offset,
                        end_offset: next,
                        size: UNKNOWN_SIZE,
                        state: previous.state,
                    },
                )?;
            }
        }
        Ok(())
    }

    /// Removes the seals of the segments that compaction has merged into one of the `existing` ones. A copy
    /// of a running broker may have the seals from before a swap, and the segment from after it.
    fn unseal_merged_segments(&mut self, existing: &BTreeSet<Offset>) -> Result<(), StorageError> {
        for (&base_offset, &next) in existing.iter().zip(existing.iter().skip(1)) {
            let missing = self.seals.segments_in(base_offset.next()..next);
            let Some(&first_missing) = missing.first() else { continue };

            let path = FileName::live(base_offset, FileKind::Log).in_dir(&self.dir);
            let end = recovery::end_offset(&*self.disk, &path, base_offset)?;
            if end <= first_missing || end > next {
                continue;
            }

            // The segment reaches into the offsets of the missing ones. That shows a merge only if the log is
            // compacted. Otherwise a flipped bit has raised its end, and the seals stay.
            if self.disk.exists(&self.dir.join(COMPACTION_MARKER))? || self.config.cleanup_policy.compact {
                for merged in self.seals.segments_in(base_offset..end) {
                    self.seals.remove(&*self.disk, &self.dir, merged)?;
                }
            }
        }
        Ok(())
    }

    /// Keeps the holes of a log that is being opened, before recovery scans it.
    ///
    /// Errors: the disk fails, or there is a hole and `context` allows no corruption.
    pub(super) fn load_holes(&mut self, context: &OpenContext) -> Result<(), OpenError> {
        for seal in self.seals.to_vec() {
            let index = self.segments.index_of(seal.base_offset);
            let Some(index) = index.filter(|index| index + 1 < self.segments.len()) else {
                self.seals.remove(&*self.disk, &self.dir, seal.base_offset)?;
                continue;
            };

            // A power loss may drop the end of an unsynced segment. Recovery truncates the log there.
            let excludes_lost_write = seal.state == SealState::Synced
                || seal.end_offset <= context.recovery_point
                || context.had_clean_shutdown
                || !context.may_have_lost_writes;
            let is_cut_short = excludes_lost_write && self.segments[index].size < seal.size;
            if is_cut_short || seal.state.is_broken() {
                self.keep_hole(index, seal)?;
            }
        }

        let last_sparse_segment = self.find_sparse_segment_after_hole()?;
        self.corrupt.set_last_sparse_segment(last_sparse_segment);

        match self.corrupt.ranges().first() {
            Some(range) if context.on_corruption == OnCorruption::Fail => {
                Err(OpenError::Corrupt(Box::new(Corruption {
                    path: range.bytes.path.clone(),
                    position: range.bytes.from,
                    offset: range.offsets.start,
                    resumes_at: range.offsets.end,
                    reason: range.bytes.reason.clone(),
                })))
            }
            _ => Ok(()),
        }
    }

    /// Keeps the unexplained gap after the segment at `index`, which recovery has just scanned, as a hole
    /// unless it is a torn tail. One of several replicas fetches the later records again instead.
    pub(super) fn maybe_keep_gap_as_hole(
        &mut self,
        index: usize,
        context: &OpenContext,
    ) -> Result<(), StorageError> {
        let base_offset = self.segments[index].base_offset;
        let end_offset = self.segment_end(index);

        // A flush covers all earlier segments, so if the next segment is synced, this one was too.
        let excludes_lost_write = !context.may_have_lost_writes || self.seals.is_synced(end_offset);

        // No power loss explains an end below the recovery point either. But if no batch follows, the log is
        // truncated, so that the journal can restore its batches after the lost end.
        let has_later_batches = self.segments.range(index + 1..).any(|segment| segment.size > 0);
        let lacks_synced_records = self.log_end_offset < context.recovery_point && has_later_batches;

        let is_hole = excludes_lost_write || lacks_synced_records;
        let fits_segment = is_in_range(base_offset, end_offset.plus(-1));
        if context.on_corruption != OnCorruption::KeepAll || !is_hole || !fits_segment {
            return Ok(());
        }

        let position = self.segments[index].size;
        self.keep_hole(
            index,
            Seal { base_offset, end_offset, size: UNKNOWN_SIZE, state: SealState::Broken },
        )?;
        if let Some((_, end)) = self.pass_corrupt_range(base_offset, position)? {
            self.log_end_offset = end;
        }
        Ok(())
    }

    /// Verifies a segment of an open log, whose file may have been removed or cut short, and keeps its
    /// corrupt ranges. Blocks on disk I/O.
    pub(super) fn check_segment(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let Some(index) = self.segments.index_of(base_offset) else { return Ok(()) };
        let size = self.restore_file(index)?.len()?;
        if size >= u64::from(self.segments[index].size) {
            return self.find_corrupt_ranges(base_offset);
        }

        // A hole is always the end of a closed segment, so an active segment is rolled first.
        if index + 1 == self.segments.len() {
            self.roll(now)?;
        }

        let seal = self.seals.of(base_offset).unwrap_or_else(|| self.seal_of(index));
        let former_size = self.segments[index].size;
        self.resize_segment(index, size as u32);

        if let Err(error) = self.keep_hole(index, seal) {
            // With the former size, the next read fails too, instead of skipping the missing offsets.
            self.resize_segment(index, former_size);
            return Err(error);
        }
        self.rebuild_indexes(index).map(drop)
    }

    /// Restores the removed files that are still open, before their descriptors are closed. A failure is only
    /// logged, because the next open finds the loss. Blocks on disk I/O.
    pub(super) fn restore_open_files(&mut self) {
        for index in 0..self.segments.len() {
            if self.segments[index].open_file().is_some()
                && let Err(error) = self.restore_file(index)
            {
                tracing::warn!(%error, "failed to restore a removed segment file");
            }
        }
    }

    /// Opens the file of the segment at `index`, and creates it if it was removed. A descriptor that is still
    /// open then provides its content. Blocks on disk I/O.
    fn restore_file(&mut self, index: usize) -> Result<Arc<dyn DiskFile>, StorageError> {
        let path = self.segments[index].path(&self.dir, FileKind::Log);
        let found = self.disk.stat(&path)?;
        let is_complete = found.is_some_and(|stat| stat.size >= u64::from(self.segments[index].size));
        if is_complete {
            return self.segments[index].file(&*self.disk, &self.dir);
        }

        if let Some(unlinked) = self.segments[index].open_file()
            && unlinked.len()? > found.map_or(0, |stat| stat.size)
        {
            reach("a removed open file is restored");
            tracing::warn!(path = %path.display(), "a segment file was removed while it was open; restoring it");
            self.copy_file(&unlinked, &path)?;
        }

        let file = self.disk.open(&path, OpenMode::Create)?;
        self.segments[index].set_file(&*self.disk, Arc::clone(&file));
        self.disk.sync_dir(&self.dir)?;
        Ok(file)
    }

    /// Atomically replaces the file at `path` with a copy of `source`.
    fn copy_file(&self, source: &Arc<dyn DiskFile>, path: &Path) -> Result<(), StorageError> {
        let temporary = path.with_added_extension("tmp");
        let mut copy = Copy::begin(&*self.disk, &temporary)?;

        let copied = copy.copy_from(source, 0, source.len()?).and_then(|()| copy.sync());
        if let Err(error) = copied {
            let _ = self.disk.remove_file(&temporary);
            return Err(error);
        }
        self.disk.rename(&temporary, path)
    }

    /// Breaks the `seal` of the closed segment at `index`, and keeps the offsets after its last batch as a
    /// corrupt range. Removes the seal instead if the segment is complete. Blocks on disk I/O.
    fn keep_hole(&mut self, index: usize, seal: Seal) -> Result<(), StorageError> {
        reach("a hole is kept");
        let base_offset = seal.base_offset;
        self.seals.store_broken(&*self.disk, &self.dir, seal)?;
        self.find_corrupt_ranges(base_offset)?;
        if self.hole_of(index).is_some() {
            return Ok(());
        }

        // The file ends with a valid batch. If it has its former size, an operator has put it back.
        let size = self.segments[index].size;
        if size == seal.size {
            return self.seals.remove(&*self.disk, &self.dir, base_offset);
        }

        // Extend the file by one byte, which becomes the corrupt range. Unlike a write, an extension needs no
        // block, so it succeeds on a full disk.
        self.set_file_size(index, size + 1)?;
        self.find_corrupt_ranges(base_offset)?;
        if self.hole_of(index).is_some_and(|hole| !hole.offsets.is_empty()) {
            return Ok(());
        }

        // The last batch reaches the next segment, so the file is another replica's, or was repaired.
        self.corrupt.truncate(base_offset, size);
        self.set_file_size(index, size)?;
        self.seals.remove(&*self.disk, &self.dir, base_offset)
    }

    /// Durably sets the size in bytes of the closed segment at `index`. Blocks on disk I/O.
    pub(super) fn set_file_size(&mut self, index: usize, size: u32) -> Result<(), StorageError> {
        let file = self.segments[index].file(&*self.disk, &self.dir)?;
        file.set_len(size.into())?;
        self.resize_segment(index, size);
        file.sync_data()
    }

    /// Sets the size of the closed segment at `index`, and forgets what was known about its bytes.
    fn resize_segment(&mut self, index: usize, size: u32) {
        let mut segment = self.segments.remove(index);
        segment.size = size;
        segment.written_from = size;
        segment.verified = None;
        segment.cached_max_timestamp = None;
        self.segments.insert(index, segment);
        self.index_block = None;
        self.bound = None;
    }
}

/// Returns the base offset of the segment whose file `error` shows to be incomplete.
pub(super) fn shortened_segment(error: &StorageError) -> Option<Offset> {
    if !error.is_missing_bytes() {
        return None;
    }
    FileName::parse(error.path.file_name()?.to_str()?).map(|name| name.offset)
}

/// Returns the base offsets of the segments among the `entries` of a log's directory.
fn segments_among(entries: &[Entry]) -> BTreeSet<Offset> {
    let names = entries.iter().filter_map(|entry| FileName::parse(&entry.name));
    let segments = names.filter(|name| name.kind == FileKind::Log && name.state == FileState::Live);
    segments.map(|name| name.offset).collect_set()
}
