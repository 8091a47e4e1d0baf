//! Tells the gaps that compaction leaves between segments from those of a power cut.
//!
//! A closed segment is synced some time after the next one has begun. A power cut may take its last batches and leave the next one, and
//! in a compacted log that looks like the cleaner's work: the replica would go on with a hole, and lead with it one day. So for as long
//! as a closed segment is not synced, an empty file says from which segment on there are no gaps. Nobody waits for it: directory entries
//! reach the disk in the order in which they change.

use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;
use crate::io::OpenMode;
use crate::layout::mark_of_gapless;

impl Log {
    /// Whether the segment at `base_offset` is known to have ended where the next one begins.
    pub(super) fn is_marked_gapless(&self, base_offset: Offset) -> bool {
        self.gapless_from.is_some_and(|from| from <= base_offset)
    }

    /// A segment is about to begin at `next_base`.
    pub(super) fn mark_roll(&mut self, next_base: Offset) -> Result<(), StorageError> {
        if next_base != self.hole_from.unwrap_or(self.log_end_offset) {
            return self.set_gapless_from(None);
        }
        let closing = self.active().base_offset;
        let may_have_gaps = self.config.cleanup_policy.compact || self.cleaned_up_to.is_some();
        if may_have_gaps && self.recovery_point() < next_base && !self.is_marked_gapless(closing) {
            self.set_gapless_from(Some(closing))?;
        }
        Ok(())
    }

    /// Segments below `end` are about to be replaced by what the cleaner has made of them.
    pub(super) fn mark_swap(&mut self, end: Offset) -> Result<(), StorageError> {
        let from = self.gapless_from.map(|from| from.max(end));
        self.set_gapless_from(from.filter(|from| *from < self.active().base_offset))
    }

    /// Removes the mark once all closed segments are synced.
    pub(super) fn maybe_unmark_gapless(&mut self) {
        if self.recovery_point() >= self.active().base_offset {
            // If it stays it is still true, and goes with the next flush.
            let _ = self.set_gapless_from(None);
        }
    }

    fn set_gapless_from(&mut self, from: Option<Offset>) -> Result<(), StorageError> {
        let path = |offset| self.dir.join(mark_of_gapless(offset));
        match (self.gapless_from, from) {
            (None, Some(new)) => _ = self.disk.open(&path(new), OpenMode::Create)?,
            (Some(old), Some(new)) if old != new => self.disk.rename(&path(old), &path(new))?,
            (Some(old), None) => _ = self.disk.remove_file(&path(old))?,
            _ => {}
        }
        self.gapless_from = from;
        Ok(())
    }
}
