//! The rules of recovery for the last batch of a log, which no later batch confirms
//! (docs/design/recovery.md#corrupt-ranges).

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::overlap::SegmentEnd;
use super::recover::{BadBatch, epoch_of};
use super::{Log, OpenContext};
use crate::batch_scanner::{BatchFault, CHUNK_SIZE, HeaderReader, check_crc};
use crate::error::StorageError;
use crate::recovery::{Damage, OnCorruption, Search};
use crate::segment::is_in_range;

impl Log {
    /// Returns the offset up to which the log that is being scanned is known to have been synced.
    pub(super) fn synced_end(&self, context: &OpenContext) -> Offset {
        match self.before_scan.newest_snapshot() {
            Some(closed_at) if context.had_clean_shutdown => closed_at.max(context.recovery_point),
            _ => context.recovery_point,
        }
    }

    /// Returns the end of the segment at `index`, as far as it is known during a scan.
    pub(super) fn end_of_scanned_segment(&self, index: usize, context: &OpenContext) -> SegmentEnd<'_> {
        match self.segments.get(index + 1) {
            Some(next) => SegmentEnd::Known(next.base_offset),
            None if context.had_clean_shutdown => SegmentEnd::Known(self.synced_end(context)),
            None => SegmentEnd::Unknown { base_offset: self.segments[index].base_offset, gaps: &self.gaps },
        }
    }

    /// Returns `true` if the log may end anywhere after `bad`, the last batch of the segment at `index`: its
    /// base offset is corrupt, and a gap of unknown length may precede it.
    pub(super) fn may_end_later(&self, index: usize, bad: &BadBatch, context: &OpenContext) -> bool {
        let SegmentEnd::Unknown { gaps, .. } = self.end_of_scanned_segment(index, context) else {
            return false;
        };
        has_wrong_offset(bad) && gaps.may_have_fetched(bad.expected.next())
    }

    /// Returns `true` if the end offset and the last epoch of a closed log can be taken from `header`, that
    /// of its last batch at `position`. Otherwise the segment must be scanned.
    pub(super) fn is_last_header_confirmed(
        &self,
        reader: &mut HeaderReader<'_>,
        position: u32,
        header: &AnyHeader,
    ) -> Result<bool, StorageError> {
        let epoch = epoch_of(header);
        let listed = self.epochs.epoch_at(header.last_offset());
        if epoch != LeaderEpoch::UNKNOWN && listed.is_some_and(|listed| listed != epoch) {
            return Ok(false);
        }

        // A close leaves a producer snapshot at the log end offset.
        if self.snapshots.newest() == Some(header.next_offset()) {
            return Ok(true);
        }

        Ok(check_crc(reader, position, header, &mut vec![0; CHUNK_SIZE])?.is_ok())
    }

    /// Returns `true` if the last batch of the segment at `index` follows a gap only because its base offset
    /// is corrupt and too high. The batch claims the offsets `base_offset..end`.
    pub(super) fn is_base_offset_raised(
        &self,
        index: usize,
        base_offset: Offset,
        end: Offset,
        context: &OpenContext,
    ) -> bool {
        let count = end.0 - base_offset.0;
        let end_without_gap = self.log_end_offset.plus(count);
        if has_bug(Bug::TakeGapForCorruption) && end_without_gap == context.recovery_point {
            return true;
        }

        // In any other segment, the base offset of the next one limits the offsets.
        if index + 1 < self.segments.len() {
            return false;
        }

        // The log is known to have reached the batch's end, which confirms its offsets.
        let snapshot = self.before_scan.newest_snapshot().unwrap_or(Offset::ZERO);
        if end <= snapshot.max(context.recovery_point) {
            return false;
        }

        // A clean close leaves a snapshot at the log end offset. The batch's true base offset is that offset
        // less `count`, even after a real gap.
        let is_one_bit_from = |other: Offset| (base_offset.0 ^ other.0).cast_unsigned().is_power_of_two();
        if context.had_clean_shutdown && snapshot >= end_without_gap {
            return snapshot == end_without_gap || is_one_bit_from(snapshot.plus(-count));
        }

        if self.gaps.may_have_fetched(base_offset) {
            return false;
        }

        // Compaction spares the last segment, so a real gap in it has a marker, unless that was lost.
        if !context.may_have_lost_writes && is_one_bit_from(self.log_end_offset) {
            return true;
        }

        // The checkpoint may be older than a compaction, and lie in one of its gaps. For example, a log with
        // the offsets 0 and 2 is intact, even if its recovery point is still 2.
        end_without_gap == context.recovery_point && !self.may_have_gaps(context)
    }

    /// Returns `true` if the last batch of the segment at `index` must be fetched again, because nothing
    /// explains the gap before its `base_offset`.
    ///
    /// After a power loss, a raised base offset looks like a real gap whose marker was lost. So the batch is
    /// not called corrupt, but dropped like any unsynced one. A sole replica could not fetch it again.
    pub(super) fn is_gap_unconfirmed(
        &self,
        index: usize,
        base_offset: Offset,
        context: &OpenContext,
    ) -> bool {
        let is_replicated = matches!(context.on_corruption, OnCorruption::Keep { .. });
        let is_unsynced = context.may_have_lost_writes
            && !context.had_clean_shutdown
            && self.log_end_offset >= context.recovery_point;
        let is_explained = self.gaps.may_have_fetched(base_offset)
            || self.before_scan.newest_snapshot().is_some_and(|snapshot| snapshot > base_offset);

        index + 1 == self.segments.len() && is_replicated && is_unsynced && !is_explained
    }

    /// Returns the end position and the end offset of `bad`, which no valid batch follows, or `None` if it is
    /// a torn tail. `damage` is the result of `search`, in the segment at `index`.
    pub(super) fn end_of_corrupt_last_batch(
        &self,
        index: usize,
        bad: &BadBatch,
        search: &Search<'_>,
        damage: &Damage,
        context: &OpenContext,
    ) -> Result<Option<(u32, Offset)>, StorageError> {
        let synced_end = self.synced_end(context);
        if let BatchFault::OverlapAtEnd { end, position } = bad.fault {
            return Ok(Some((position, Offset(end).max(synced_end))));
        }

        let Some(batch) = &damage.batch else { return Ok(None) };
        let was_written_whole = if bad.expected < synced_end {
            true
        } else if context.may_have_lost_writes {
            // On some file systems, a lost write leaves other bytes than zeros.
            !search.is_lost_write(damage, batch.end(), true)? && batch.is_within_one_bit()
        } else {
            // If invalid bytes follow the batch, they may have begun inside it, and it is then a torn write.
            let ends_file = batch.end() == search.size;
            (ends_file && !search.has_hole_before(batch.end())?) || batch.is_within_one_bit()
        };
        if !was_written_whole {
            return Ok(None);
        }

        let is_misplaced = has_wrong_offset(bad) || !is_in_range(bad.expected, batch.header.base_offset);
        let base_offset = if is_misplaced { bad.expected } else { batch.header.base_offset };
        let mut end = batch.offset_count().map_or(bad.expected, |count| base_offset.plus(count));
        if batch.end() == search.size {
            end = end.max(synced_end);
        }
        if let Some(next) = self.segments.get(index + 1) {
            end = end.min(next.base_offset);
        }

        if end > bad.expected { Ok(Some((batch.end(), end))) } else { Ok(None) }
    }
}

/// Returns `true` if the base offset of `bad` is its fault.
const fn has_wrong_offset(bad: &BadBatch) -> bool {
    matches!(bad.fault, BatchFault::Order { .. } | BatchFault::Range(_))
}
