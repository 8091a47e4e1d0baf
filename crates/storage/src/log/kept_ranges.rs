//! The list of the [corrupt ranges](super::corruption) of a log, and their marker files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::types::Offset;

use super::doubtful_batches::Doubts;
use super::inspect::CorruptRange;
use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{CorruptionMarker, Suspicion};
use crate::leader_epochs::EpochEntry;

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
    /// The bytes in the place of the first batch's header, which may be corrupt themselves.
    pub(super) stored_header: [u8; RECORD_BATCH_OVERHEAD],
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

    /// Returns `true` if the producer state lacks the range, and had an open transaction before it.
    pub(super) fn may_hide_outcome(&self) -> bool {
        self.undecided_from.is_some_and(|from| from < self.offsets.start)
    }

    /// Returns the error of a read that needs this range of the log in `dir`.
    fn error(&self, dir: &Path) -> StorageError {
        let Range { start, end } = self.offsets;
        StorageError::invalid_data(dir, format!("offsets {start}..{end} are corrupt: {}", self.bytes.reason))
    }

    /// Returns the key by which the ranges of a log are ordered.
    const fn order(&self) -> (Offset, u64) {
        (self.segment, self.bytes.from)
    }

    const fn marker(&self) -> CorruptionMarker {
        CorruptionMarker { segment: self.segment, is_unreplayed: self.undecided_from.is_some() }
    }
}

/// The corrupt ranges of one log.
///
/// Invariants:
/// * The ranges are in log order: by segment, and then by position.
/// * A marker may outlive its ranges. Once the log is open, only the deletion of its segment removes it, so
///   the next open verifies the segment again.
#[derive(Debug, Default)]
pub(super) struct KeptRanges {
    ranges: Vec<KeptRange>,
    /// The markers in the directory.
    markers: BTreeSet<CorruptionMarker>,
    /// Number of consecutive verifications that have found nothing new. See [`FUTILE_CHECKS_MAX`].
    futile_checks: u8,
    /// The leader epoch and the first offset of each range that the scan of recovery has found, if its epoch
    /// is still evident.
    range_epochs: Vec<EpochEntry>,
    /// Base offset of the last segment that may be compacted and that follows a hole of unknown size.
    last_sparse_segment: Option<Offset>,
    pub(super) doubts: Doubts,
}

impl KeptRanges {
    /// Loads the markers among the `entries` of a log's directory. The caller must find their ranges.
    pub(super) fn load(entries: &[Entry], doubts: Doubts) -> Self {
        let markers = entries.iter().filter_map(|entry| CorruptionMarker::parse(&entry.name)).collect_set();
        Self { markers, doubts, ..Self::default() }
    }

    /// Returns the ranges, in log order.
    pub(super) fn ranges(&self) -> &[KeptRange] {
        &self.ranges
    }

    /// Returns the ranges of the segment with this base offset, in order of position.
    #[inline]
    pub(super) fn of(&self, segment: Offset) -> impl DoubleEndedIterator<Item = &KeptRange> {
        self.ranges.iter().filter(move |range| range.segment == segment)
    }

    /// Returns the end position and the end offset of the range that starts at `position` of a segment.
    pub(super) fn end_of(&self, segment: Offset, position: u32) -> Option<(u32, Offset)> {
        self.of(segment).find(|range| range.start() == position).map(|range| (range.end(), range.offsets.end))
    }

    /// Fails if `offset` is in a corrupt range. The error names `dir`, the log's directory.
    #[inline]
    pub(super) fn check_readable(&self, dir: &Path, offset: Offset) -> Result<(), StorageError> {
        match self.ranges.iter().find(|range| range.offsets.contains(&offset)) {
            Some(range) => Err(range.error(dir)),
            None => Ok(()),
        }
    }

    /// Fails if a transaction of one of `offsets` may have been aborted by a marker that was not replayed.
    pub(super) fn check_decided(&self, dir: &Path, offsets: Range<Offset>) -> Result<(), StorageError> {
        let overlaps = |range: &&KeptRange| {
            range
                .undecided_from
                .is_some_and(|from| from.max(offsets.start) < range.offsets.start.min(offsets.end))
        };

        match self.ranges.iter().find(overlaps) {
            Some(range) => Err(range.error(dir)),
            None => Ok(()),
        }
    }

    /// Returns the ranges without whose batches state was derived.
    pub(super) fn unreplayed(&self) -> impl Iterator<Item = &KeptRange> {
        self.ranges.iter().filter(|range| range.undecided_from.is_some())
    }

    /// Adds a range. The caller must [write its marker](Self::write_markers).
    pub(super) fn insert(&mut self, range: KeptRange) {
        debug_assert!(self.ranges.is_sorted_by_key(KeptRange::order), "the ranges are in log order");

        let index = self.ranges.partition_point(|other| other.order() < range.order());
        self.ranges.insert(index, range);
    }

    /// Forgets the ranges of a segment from `position` on.
    pub(super) fn truncate(&mut self, segment: Offset, position: u32) {
        self.ranges.retain(|range| range.segment != segment || range.start() < position);
    }

    /// Makes the range that starts at `position` of a segment unreplayed, if there is one, and returns it.
    /// `oldest_open` is the first offset of the oldest transaction that is open before the range. The caller
    /// must [write its marker](Self::write_markers).
    pub(super) fn set_unreplayed(
        &mut self,
        segment: Offset,
        position: u32,
        oldest_open: impl FnOnce() -> Option<Offset>,
    ) -> Option<&KeptRange> {
        let range =
            self.ranges.iter_mut().find(|range| range.segment == segment && range.start() == position)?;
        reach("state is derived without a corrupt range");

        // If the range may hold a marker, the outcome of every transaction that is open here is unknown.
        let mut undecided_from = range.offsets.start;
        if range.may_hold_marker
            && let Some(first_offset) = oldest_open()
        {
            undecided_from = undecided_from.min(first_offset);
        }
        if let Some(earlier) = range.undecided_from {
            undecided_from = undecided_from.min(earlier);
        }

        range.undecided_from = Some(undecided_from);
        Some(range)
    }

    /// Returns the markers in the directory, in log order.
    pub(super) fn markers(&self) -> Vec<CorruptionMarker> {
        self.markers.iter().copied().collect()
    }

    /// Returns the markers that no range needs.
    pub(super) fn obsolete_markers(&self) -> Vec<CorruptionMarker> {
        let needed = self.ranges.iter().map(KeptRange::marker).collect_set();
        self.markers.difference(&needed).copied().collect()
    }

    /// Returns the base offset of the first segment that had an unreplayed range.
    pub(super) fn first_unreplayed(&self) -> Option<Offset> {
        self.markers.iter().find(|marker| marker.is_unreplayed).map(|marker| marker.segment)
    }

    /// Durably creates the marker of each range that has none yet. Blocks on disk I/O.
    pub(super) fn write_markers(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        for marker in self.ranges.iter().map(KeptRange::marker) {
            if !self.markers.contains(&marker) {
                disk.open(&marker.in_dir(dir), OpenMode::Create)?;
                disk.sync_dir(dir)?;
                self.markers.insert(marker);
            }
        }
        Ok(())
    }

    /// Makes the next open derive all state from this segment on again. Blocks on disk I/O.
    pub(super) fn mark_unreplayed(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segment: Offset,
    ) -> Result<(), StorageError> {
        let marker = CorruptionMarker { segment, is_unreplayed: true };
        disk.open(&marker.in_dir(dir), OpenMode::Create)?;
        self.markers.insert(marker);
        disk.sync_dir(dir)
    }

    /// Removes `marker`, if the directory has it. No range may need it.
    pub(super) fn remove_marker(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        marker: CorruptionMarker,
    ) -> Result<(), StorageError> {
        debug_assert!(self.ranges.iter().all(|range| range.marker() != marker), "a range keeps its marker");

        if self.markers.remove(&marker) {
            disk.remove_file(&marker.in_dir(dir))?;
        }
        Ok(())
    }

    /// Forgets the ranges of a segment that is deleted, and removes its markers.
    pub(super) fn remove_segment(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segment: Offset,
    ) -> Result<(), StorageError> {
        self.truncate(segment, 0);
        for is_unreplayed in [false, true] {
            self.remove_marker(disk, dir, CorruptionMarker { segment, is_unreplayed })?;
        }
        Ok(())
    }

    /// Returns `true` if a failed read may start the verification of its segment.
    pub(super) const fn may_check(&self) -> bool {
        self.futile_checks < FUTILE_CHECKS_MAX
    }

    /// Returns the number of consecutive verifications that have found nothing new.
    pub(super) const fn futile_checks(&self) -> u8 {
        self.futile_checks
    }

    /// Counts a verification that has found nothing new.
    pub(super) const fn count_futile_check(&mut self) {
        self.futile_checks = self.futile_checks.saturating_add(1);
    }

    /// Lowers the number of futile verifications to at most `count`.
    pub(super) fn lower_futile_checks(&mut self, count: u8) {
        self.futile_checks = self.futile_checks.min(count);
    }

    /// Returns the leader epoch and the first offset of the ranges whose epoch recovery could determine.
    pub(super) fn range_epochs(&self) -> &[EpochEntry] {
        &self.range_epochs
    }

    pub(super) fn add_range_epoch(&mut self, entry: EpochEntry) {
        self.range_epochs.push(entry);
    }

    /// Returns `true` if a segment after this one may be compacted, and follows a hole of unknown size.
    pub(super) fn has_sparse_segment_after(&self, segment: Offset) -> bool {
        self.last_sparse_segment > Some(segment)
    }

    pub(super) const fn set_last_sparse_segment(&mut self, segment: Option<Offset>) {
        self.last_sparse_segment = segment;
    }
}
