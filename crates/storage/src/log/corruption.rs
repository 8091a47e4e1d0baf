//! Corrupt ranges that a log keeps, while it serves and appends the batches around them
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! ```text
//! segment  ├── readable ──┤ corrupt range ├── readable ──►
//!                         from            to
//! ```
//!
//! Recovery finds a range in the segments that it scans. Otherwise a failed read makes a nonblocking log
//! verify the segment as deferred work. A [`CorruptionMarker`] makes the next open verify that segment again.
//!
//! A range is *unreplayed* if state was derived from the log without its batches. Every open then derives
//! that state again, until the range has been [patched](super::patch).

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::types::Offset;

use super::Log;
use super::inspect::{CorruptRange, find_corrupt_ranges_in_segment};
use super::nonblocking::DeferredWork;
use super::patch::CRC;
use crate::error::StorageError;
use crate::io::{Entry, OpenMode};
use crate::layout::{CorruptionMarker, FileKind, FileName, Suspicion};
use crate::leader_epochs::EpochEntry;

/// Size in bytes of a batch with a transaction marker.
const MARKER_SIZE: u64 = 78;
/// Number of verifications without a result after which a log starts no more.
const FUTILE_CHECKS_MAX: u8 = 3;

/// A corrupt range of an open log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptRange {
    /// The offsets that cannot be read.
    pub offsets: Range<Offset>,
    /// The position and the cause.
    pub bytes: CorruptRange,
    /// `true` unless the range is known to hold no transaction marker.
    pub may_hold_marker: bool,
    /// `true` if the batches are missing, because the segment file was removed or cut short. They may be much
    /// larger than `bytes`.
    pub is_hole: bool,
    /// Set for a hole that is only a gap unless another copy has its records.
    pub suspicion: Option<Suspicion>,
    /// Size in bytes of the batches that cannot be read, as far as it is known.
    pub lost_size: u64,
    /// Base offset of the segment.
    pub(super) segment: Offset,
    /// Set if the range is unreplayed: the first offset whose transaction may have ended in the range.
    pub(super) undecided_from: Option<Offset>,
    /// The bytes in the place of the first batch's CRC, which may be corrupt themselves.
    pub(super) stored_crc: Vec<u8>,
}

impl KeptRange {
    /// Returns the byte position in the segment at which the range starts.
    pub(super) const fn start(&self) -> u32 {
        self.bytes.from as u32
    }

    /// Returns the byte position in the segment at which the range ends (exclusive).
    pub(super) const fn end(&self) -> u32 {
        self.bytes.to as u32
    }

    const fn marker(&self) -> CorruptionMarker {
        CorruptionMarker { segment: self.segment, is_unreplayed: self.undecided_from.is_some() }
    }
}

/// The corrupt ranges of one log.
#[derive(Debug, Default)]
pub(super) struct KeptRanges {
    /// Base offset of the last segment that may be compacted and that follows a hole of unknown size.
    pub(super) last_sparse_segment: Option<Offset>,
    /// The ranges, in log order.
    pub(super) ranges: Vec<KeptRange>,
    /// The markers in the directory.
    markers: BTreeSet<CorruptionMarker>,
    /// Number of consecutive verifications that have found nothing new. See [`FUTILE_CHECKS_MAX`].
    pub(super) futile_checks: u8,
    /// The leader epoch and the first offset of each range that the scan of recovery has found, if its epoch
    /// is still evident.
    pub(super) range_epochs: Vec<EpochEntry>,
}

impl KeptRanges {
    pub(super) fn load(entries: &[Entry]) -> Self {
        let markers = entries.iter().filter_map(|entry| CorruptionMarker::parse(&entry.name)).collect_set();
        Self { markers, ..Self::default() }
    }

    /// Returns the base offset of the first segment that had an unreplayed range.
    pub(super) fn first_unreplayed(&self) -> Option<Offset> {
        self.markers.iter().find(|marker| marker.is_unreplayed).map(|marker| marker.segment)
    }

    /// Returns the ranges of the segment with this base offset.
    #[inline]
    pub(super) fn of(&self, segment: Offset) -> impl DoubleEndedIterator<Item = &KeptRange> {
        self.ranges.iter().filter(move |range| range.segment == segment)
    }

    /// Returns the end position and the end offset of the range that starts at `position` of a segment.
    pub(super) fn end_of(&self, segment: Offset, position: u32) -> Option<(u32, Offset)> {
        self.of(segment).find(|range| range.start() == position).map(|range| (range.end(), range.offsets.end))
    }

    /// Forgets the ranges of a segment from `position` on.
    pub(super) fn truncate(&mut self, segment: Offset, position: u32) {
        self.ranges.retain(|range| range.segment != segment || range.start() < position);
    }
}

impl Log {
    /// Returns the known corrupt ranges, in log order.
    #[must_use]
    pub fn corrupt_ranges(&self) -> &[KeptRange] {
        &self.corrupt.ranges
    }

    /// Returns `true` if a follower whose log ends at `offset` cannot be compared with this log. That is so
    /// if a leader epoch seems to begin at `end`, directly after an unreplayed range whose epoch is unknown,
    /// and the follower's log reaches into or past that range: the epoch may really begin in the range.
    #[must_use]
    pub fn may_hide_divergence(&self, end: Offset, offset: Offset) -> bool {
        let mut unreplayed = self.corrupt.ranges.iter().filter(|range| range.undecided_from.is_some());
        let has_epoch = |range: &KeptRange| {
            self.corrupt.range_epochs.iter().any(|entry| entry.start_offset == range.offsets.start)
        };
        unreplayed.any(|range| range.offsets.end == end && offset > range.offsets.start && !has_epoch(range))
            && self.epoch_at(end) != self.epoch_at(end.plus(-1))
    }

    /// Returns `true` if the producer state at `offset` was derived without a range that still matters.
    pub(super) fn has_unreplayed_range_before(&self, offset: Offset) -> bool {
        let mut unreplayed = self.corrupt.ranges.iter().filter(|range| range.undecided_from.is_some());
        unreplayed.any(|range| {
            range.offsets.start < offset
                && (range.offsets.end > self.log_start_offset || range.may_hide_outcome())
        })
    }

    /// Returns `true` if `error` is about one of [`Self::corrupt_ranges`], or about a segment whose ranges
    /// the deferred work will find.
    #[must_use]
    pub fn tracks_corruption(&self, error: &StorageError) -> bool {
        *error.path == *self.dir || matches!(self.deferred, Some(DeferredWork::FindCorruptRanges(_)))
    }

    /// Makes the verification of the segment at `path` the deferred work of a nonblocking log. Any other path
    /// is ignored.
    pub fn suspect_segment(&mut self, path: &Path) {
        let name = path.file_name().and_then(|name| FileName::parse(name.to_str()?));
        let may_check = self.is_nonblocking && self.corrupt.futile_checks < FUTILE_CHECKS_MAX;
        if may_check
            && let Some(name) = name
            && name.kind == FileKind::Log
        {
            self.deferred = Some(DeferredWork::FindCorruptRanges(name.offset));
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

        // Replace the segment's known ranges with those that the verification finds.
        let before = self.corrupt.ranges.clone();
        self.corrupt.truncate(base_offset, 0);
        let found = match find_corrupt_ranges_in_segment(
            &file,
            (base_offset, size),
            Some(end),
            (&mut None, &check),
        ) {
            Ok(found) => found,
            Err(error) => {
                self.corrupt.ranges = before;
                return Err(error);
            }
        };

        for range in found {
            // A range that overlaps an unreplayed one is unreplayed too.
            let overlaps = |known: &&KeptRange| {
                known.segment == base_offset && known.bytes.from < range.to && range.from < known.bytes.to
            };
            let undecided_from =
                before.iter().filter(overlaps).filter_map(|known| known.undecided_from).min();
            self.keep_range(index, range, undecided_from)?;
        }

        let is_futile = self.corrupt.ranges == before;
        self.corrupt.futile_checks = if is_futile { self.corrupt.futile_checks.saturating_add(1) } else { 0 };
        self.write_corruption_markers()
    }

    /// Adds a range of the segment at `index`. The caller must write its marker.
    pub(super) fn keep_range(
        &mut self,
        index: usize,
        mut bytes: CorruptRange,
        undecided_from: Option<Offset>,
    ) -> Result<(), StorageError> {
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
        let stored_crc = header[CRC].to_vec();

        let ranges = &mut self.corrupt.ranges;
        let at = ranges.partition_point(|other| (other.segment, other.bytes.from) < (segment, bytes.from));
        ranges.insert(
            at,
            KeptRange {
                offsets,
                bytes,
                may_hold_marker,
                is_hole,
                suspicion,
                lost_size,
                segment,
                undecided_from,
                stored_crc,
            },
        );
        self.bound = None;
        Ok(())
    }

    /// Records that a scan derives state without the range that starts at `position` of a segment, which
    /// makes the range unreplayed. Returns its end position and end offset, or `None` if no range starts
    /// there. Blocks on disk I/O.
    pub(super) fn pass_corrupt_range(
        &mut self,
        segment: Offset,
        position: u32,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        let mut ranges = self.corrupt.ranges.iter_mut();
        let Some(range) = ranges.find(|range| range.segment == segment && range.start() == position) else {
            return Ok(None);
        };

        // If the range may hold a marker, the outcome of every transaction that is open here is unknown.
        let mut undecided_from = range.offsets.start;
        let oldest_open =
            self.producers.oldest_open_transaction().and_then(|producer| producer.transaction_first_offset);
        if range.may_hold_marker
            && let Some(first_offset) = oldest_open
        {
            undecided_from = undecided_from.min(first_offset);
        }
        if let Some(earlier) = range.undecided_from {
            undecided_from = undecided_from.min(earlier);
        }
        range.undecided_from = Some(undecided_from);

        let end = (range.end(), range.offsets.end);
        self.write_corruption_markers()?;
        Ok(Some(end))
    }

    /// Fails if `offset` is in a corrupt range.
    #[inline]
    pub(super) fn check_readable(&self, offset: Offset) -> Result<(), StorageError> {
        match self.corrupt.ranges.iter().find(|range| range.offsets.contains(&offset)) {
            Some(range) => Err(self.error_of(range)),
            None => Ok(()),
        }
    }

    /// Fails if a transaction of one of `offsets` may have been aborted by a marker that was not replayed.
    pub(super) fn check_decided(&self, offsets: Range<Offset>) -> Result<(), StorageError> {
        let overlaps = |range: &&KeptRange| {
            range
                .undecided_from
                .is_some_and(|from| from.max(offsets.start) < range.offsets.start.min(offsets.end))
        };

        match self.corrupt.ranges.iter().find(overlaps) {
            Some(range) => Err(self.error_of(range)),
            None => Ok(()),
        }
    }

    fn error_of(&self, range: &KeptRange) -> StorageError {
        let Range { start, end } = range.offsets;
        StorageError::invalid_data(
            &self.dir,
            format!("offsets {start}..{end} are corrupt: {}", range.bytes.reason),
        )
    }

    /// Finds the ranges of the marked segments that recovery has not scanned.
    pub(super) fn load_corrupt_ranges(&mut self) -> Result<(), StorageError> {
        for marker in self.corrupt.markers.clone() {
            if self.segments.index_of(marker.segment).is_some_and(|index| self.segments[index].is_synced) {
                self.find_corrupt_ranges(marker.segment)?;
            }
        }
        self.corrupt.futile_checks = 0;
        Ok(())
    }

    /// Removes the markers that no range needs, at the end of an open.
    pub(super) fn remove_obsolete_markers(&mut self) -> Result<(), StorageError> {
        let needed = self.corrupt.ranges.iter().map(KeptRange::marker).collect_set();
        let obsolete: Vec<_> = self.corrupt.markers.difference(&needed).copied().collect();

        if obsolete.iter().any(|marker| marker.is_unreplayed) {
            // Without the marker, no later recovery would derive the state again. So the state that this one
            // has derived must be durable first.
            let flushed = self.ticket(true)?.run()?;
            self.mark_flushed(&flushed);
        }

        for marker in obsolete {
            self.remove_corruption_marker(marker)?;
        }
        Ok(())
    }

    /// Forgets the ranges of a segment that is deleted.
    pub(super) fn drop_corrupt_ranges(&mut self, segment: Offset) -> Result<(), StorageError> {
        self.corrupt.truncate(segment, 0);
        for is_unreplayed in [false, true] {
            self.remove_corruption_marker(CorruptionMarker { segment, is_unreplayed })?;
        }
        Ok(())
    }

    /// Makes the next open derive all state from this segment on again. Blocks on disk I/O.
    pub(super) fn mark_unreplayed(&mut self, segment: Offset) -> Result<(), StorageError> {
        let marker = CorruptionMarker { segment, is_unreplayed: true };
        self.disk.open(&marker.in_dir(&self.dir), OpenMode::Create)?;
        self.corrupt.markers.insert(marker);
        self.disk.sync_dir(&self.dir)
    }

    fn remove_corruption_marker(&mut self, marker: CorruptionMarker) -> Result<(), StorageError> {
        if self.corrupt.markers.remove(&marker) {
            self.disk.remove_file(&marker.in_dir(&self.dir))?;
        }
        Ok(())
    }

    /// Durably creates the marker of each range that has none yet. Blocks on disk I/O.
    fn write_corruption_markers(&mut self) -> Result<(), StorageError> {
        for marker in self.corrupt.ranges.iter().map(KeptRange::marker) {
            if !self.corrupt.markers.contains(&marker) {
                self.disk.open(&marker.in_dir(&self.dir), OpenMode::Create)?;
                self.disk.sync_dir(&self.dir)?;
                self.corrupt.markers.insert(marker);
            }
        }
        Ok(())
    }
}
