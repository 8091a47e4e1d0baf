//! The roll marker, which distinguishes offset gaps left by compaction from gaps caused by a power loss.
//!
//! A closed segment is synced some time after the roll. A power loss may drop its last batches but keep the
//! next segment. In a compacted log that looks like a compaction gap, so the replica would continue with
//! missing records and might later become leader. While any closed segment is unsynced, an empty file
//! therefore names the segment from which on there are no gaps. The marker needs no sync, because directory
//! entries reach the disk in the order in which they change.

use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;

impl Log {
    /// Updates the marker before a roll to `next_base`.
    pub(super) fn mark_roll(&mut self, next_base: Offset) -> Result<(), StorageError> {
        // The roll itself leaves a gap, so the log has no gapless part to mark.
        if next_base != self.hole_from.unwrap_or(self.log_end_offset) {
            return self.gaps.set_gapless_from(&*self.disk, &self.dir, None);
        }

        let closing = self.active().base_offset;
        let may_have_gaps = self.marks_rolls();
        if may_have_gaps
            && self.sync.segments_synced_to() < next_base
            && !self.gaps.is_marked_gapless(closing)
        {
            self.gaps.set_gapless_from(&*self.disk, &self.dir, Some(closing))?;
        }
        Ok(())
    }

    /// Updates the marker before the log fetches a gap. So far, recovery would have taken any gap between
    /// segments for a lost tail, so the earlier rolls may have no marker. They need one from now on.
    pub(super) fn mark_earlier_rolls(&mut self) -> Result<(), StorageError> {
        let synced_to = self.sync.segments_synced_to();
        if !self.marks_rolls() && synced_to < self.active().base_offset {
            let first_unsynced = self.segments[self.segment_of(synced_to)].base_offset;
            self.gaps.set_gapless_from(&*self.disk, &self.dir, Some(first_unsynced))?;
        }
        Ok(())
    }

    /// Returns `true` if recovery may accept a gap between two segments.
    fn marks_rolls(&self) -> bool {
        self.may_be_compacted() || self.gaps.has_gap_marker()
    }

    /// Updates the marker before compaction replaces the segments below `end`.
    pub(super) fn mark_swap(&mut self, end: Offset) -> Result<(), StorageError> {
        let from = self.gaps.gapless_from().map(|from| from.max(end));
        self.gaps.set_gapless_from(
            &*self.disk,
            &self.dir,
            from.filter(|from| *from < self.active().base_offset),
        )
    }

    /// Removes the marker once all closed segments are synced.
    pub(super) fn maybe_unmark_gapless(&mut self) {
        if self.sync.segments_synced_to() >= self.active().base_offset {
            // If the removal fails, the marker is still correct, and the next flush retries.
            let _ = self.gaps.set_gapless_from(&*self.disk, &self.dir, None);
        }
    }
}
