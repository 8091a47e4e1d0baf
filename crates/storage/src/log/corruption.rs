//! Corrupt ranges that a log keeps, while it serves and appends the batches around them
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! ```text
//! segment  ├── readable ──┤ corrupt range ├── readable ──►
//!                         from            to
//! ```
//!
//! Recovery finds a range in the segments that it scans. Otherwise a failed read makes a nonblocking log
//! verify the segment as deferred work. A [marker](crate::layout::CorruptionMarker) makes the next open
//! verify that segment again.
//!
//! A range is *unreplayed* if state was derived from the log without its batches. Every open then derives
//! that state again, until the range has been [patched](super::patch).

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::types::Offset;

use super::inspect::{CorruptRange, find_corrupt_ranges_in_segment};
use super::nonblocking::DeferredWork;
use super::overlap::SegmentEnd;
use super::{KeptRange, Log};
use crate::error::StorageError;
use crate::layout::{FileKind, FileName};

/// Size in bytes of a batch with a transaction marker.
const MARKER_SIZE: u64 = 78;

impl Log {
    /// Returns the known corrupt ranges, in log order.
    #[must_use]
    pub fn corrupt_ranges(&self) -> &[KeptRange] {
        self.corrupt.ranges()
    }

    /// Returns the offset up to which this log can bring a follower, given its `high_watermark`.
    ///
    /// No follower can fetch past a corrupt range. A committed one is repaired from another replica, but any
    /// other may have no intact copy.
    #[must_use]
    pub fn replicable_end(&self, high_watermark: Offset) -> Offset {
        let uncommitted = self.corrupt_ranges().iter().find(|range| range.offsets.end > high_watermark);
        uncommitted.map_or(self.log_end_offset, |range| range.offsets.start.min(self.log_end_offset))
    }

    /// Returns `true` if a follower whose log ends at `offset` cannot be compared with this log. That is so
    /// if a leader epoch seems to begin at `end`, directly after an unreplayed range whose epoch is unknown,
    /// and the follower's log reaches into or past that range: the epoch may really begin in the range.
    #[must_use]
    pub fn may_hide_divergence(&self, end: Offset, offset: Offset) -> bool {
        let mut unreplayed = self.corrupt.unreplayed();
        let has_epoch = |range: &KeptRange| {
            self.corrupt.range_epochs().iter().any(|entry| entry.start_offset == range.offsets.start)
        };
        unreplayed.any(|range| range.offsets.end == end && offset > range.offsets.start && !has_epoch(range))
            && self.epoch_at(end) != self.epoch_at(end.plus(-1))
    }

    /// Returns `true` if the producer state at `offset` was derived without a range that still matters.
    pub(super) fn has_unreplayed_range_before(&self, offset: Offset) -> bool {
        let mut unreplayed = self.corrupt.unreplayed();
        unreplayed.any(|range| {
            range.offsets.start < offset
                && (range.offsets.end > self.log_start_offset || range.may_hide_outcome())
        })
    }

    /// Returns `true` if `error` is about one of [`Self::corrupt_ranges`], or about a segment whose ranges
    /// the deferred work will find.
    #[must_use]
    pub fn tracks_corruption(&self, error: &StorageError) -> bool {
        *error.path == *self.dir || matches!(self.deferral.work(), Some(DeferredWork::FindCorruptRanges(_)))
    }

    /// Makes the verification of the segment at `path` the deferred work of a nonblocking log. Any other path
    /// is ignored.
    pub fn suspect_segment(&mut self, path: &Path) {
        let name = path.file_name().and_then(|name| FileName::parse(name.to_str()?));
        if self.corrupt.may_check()
            && let Some(name) = name
            && name.kind == FileKind::Log
        {
            self.deferral.request_if_nonblocking(DeferredWork::FindCorruptRanges(name.offset));
        }
    }

    /// Verifies the segment with this base offset, and keeps its corrupt ranges. Blocks on disk I/O.
    pub(super) fn find_corrupt_ranges(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let Some(index) = self.segments.index_of(base_offset) else { return Ok(()) };
        let end = self.segment_end(index);
        let size = self.segments[index].size;
        let file = self.segments[index].file(&*Arc::clone(&self.disk), &Arc::clone(&self.dir))?;
        let check = self.epoch_check(index, &file);

        // This also forgets that a verification has failed.
        self.segments[index].verified = None;

        let found = find_corrupt_ranges_in_segment(
            &file,
            (base_offset, size),
            Some(end),
            SegmentEnd::Known(end),
            (&mut None, &check),
        )?;

        // The known ranges are replaced only after the last step that can fail. A later verification would
        // find them again, but not that they are unreplayed.
        let mut ranges = Vec::new();
        for bytes in found {
            // A range that overlaps an unreplayed one is unreplayed too.
            let overlaps = |known: &&KeptRange| known.bytes.from < bytes.to && bytes.from < known.bytes.to;
            let undecided_from =
                self.corrupt.of(base_offset).filter(overlaps).filter_map(|known| known.undecided_from).min();
            ranges.push(self.describe_range(index, bytes, undecided_from)?);
        }

        let is_futile = self.corrupt.of(base_offset).eq(&ranges);
        self.corrupt.truncate(base_offset, 0);
        for range in ranges {
            self.keep_range(range);
        }

        if is_futile {
            self.corrupt.count_futile_check();
        } else {
            self.corrupt.lower_futile_checks(0);
        }
        self.corrupt.write_markers(&*self.disk, &self.dir)
    }

    /// Adds a range. The caller must write its marker.
    pub(super) fn keep_range(&mut self, range: KeptRange) {
        reach("a corrupt range is kept");
        self.corrupt.insert(range);
        self.bound = None;
    }

    /// Returns the range to keep for the corrupt `bytes` of the segment at `index`. Blocks on disk I/O.
    pub(super) fn describe_range(
        &mut self,
        index: usize,
        mut bytes: CorruptRange,
        undecided_from: Option<Offset>,
    ) -> Result<KeptRange, StorageError> {
        let offsets = bytes.offset..bytes.resumes_at.unwrap_or(bytes.offset);
        let size = bytes.to - bytes.from;

        let mut header = [0; RECORD_BATCH_OVERHEAD];
        let file = self.segments[index].file(&*Arc::clone(&self.disk), &Arc::clone(&self.dir))?;
        file.read_at(&mut header, bytes.from)?;

        let is_one_batch = offsets.end.0 - offsets.start.0 <= 1
            || BatchHeader::parse(&header).is_ok_and(|header| header.size_bytes as u64 == size);
        bytes.is_epoch_only &= is_one_batch;

        let segment = self.segments[index].base_offset;
        let is_hole = self.seals.is_broken(segment) && bytes.to == u64::from(self.segments[index].size);
        let suspicion = if is_hole { self.seals.suspicion(segment) } else { None };
        let mut lost_size = size;
        if is_hole {
            lost_size = self.seals.size_from(segment, bytes.from).unwrap_or(size);
            let reason =
                if suspicion.is_some() { super::suspected_holes::REASON } else { super::holes::REASON };
            reason.clone_into(&mut bytes.reason);
        }

        // A batch with a transaction marker has a fixed size, so a smaller range has none, and neither has a
        // single larger batch.
        let may_hold_marker = is_hole || size == MARKER_SIZE || (size > MARKER_SIZE && !is_one_batch);

        Ok(KeptRange {
            offsets,
            bytes,
            may_hold_marker,
            is_hole,
            suspicion,
            lost_size,
            segment,
            undecided_from,
            stored_header: header,
        })
    }

    /// Records that a scan derives state without the range that starts at `position` of a segment, which
    /// makes the range unreplayed. Returns its end position and end offset, or `None` if no range starts
    /// there. Blocks on disk I/O.
    pub(super) fn pass_corrupt_range(
        &mut self,
        segment: Offset,
        position: u32,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        let oldest_open = || self.producers.oldest_open_transaction()?.transaction_first_offset;
        let Some(range) = self.corrupt.set_unreplayed(segment, position, oldest_open) else {
            return Ok(None);
        };

        let end = (range.end(), range.offsets.end);
        self.corrupt.write_markers(&*self.disk, &self.dir)?;
        Ok(Some(end))
    }

    /// Finds the ranges of the marked segments that recovery has not scanned.
    pub(super) fn load_corrupt_ranges(&mut self) -> Result<(), StorageError> {
        for marker in self.corrupt.markers() {
            if self.segments.index_of(marker.segment).is_some_and(|index| self.segments[index].is_synced) {
                self.find_corrupt_ranges(marker.segment)?;
            }
        }
        self.corrupt.lower_futile_checks(0);
        Ok(())
    }

    /// Removes the markers that no range needs, at the end of an open.
    pub(super) fn remove_obsolete_markers(&mut self) -> Result<(), StorageError> {
        let obsolete = self.corrupt.obsolete_markers();

        if obsolete.iter().any(|marker| marker.is_unreplayed) {
            // Without the marker, no later recovery would derive the state again. So the state that this one
            // has derived must be durable first.
            let flushed = self.ticket(true)?.run()?;
            self.mark_flushed(&flushed);
        }

        for marker in obsolete {
            self.corrupt.remove_marker(&*self.disk, &self.dir, marker)?;
        }
        Ok(())
    }
}
