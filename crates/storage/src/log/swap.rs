//! The final step of compaction: replacing a group of segments with the cleaned segment.
//!
//! ```text
//!  .cleaned ─► .swap     a crash before this changes nothing; after it, recovery completes the swap
//!  live ─► .deleted      the segments of the group
//!  .swap ─► live
//! ```
//!
//! Directory entries reach the disk in the order in which they change, so no step waits for a sync of the
//! previous one. The log file is renamed before its indexes: recovery deletes indexes without a log file, and
//! rebuilds missing ones.
//!
//! Source: Kafka `LocalLog.replaceSegments`.

use ottla_protocol::marks::reach;
use std::sync::Arc;

use super::{Log, Unlink};
use crate::compaction::{Cleaning, ReadyGroup, cleaned};
use crate::error::StorageError;
use crate::layout::{FileName, FileState};

/// Failure to swap in a cleaned segment.
#[derive(Debug, thiserror::Error)]
pub enum SwapError {
    /// The log was truncated or renamed, or segments were deleted, since the round was planned; or the
    /// compaction marker cannot be created. The round must be abandoned.
    #[error("the log has changed since the round was planned")]
    Stale,
    /// A timestamp lookup is opening the segments by name. Retry later.
    #[error("the segments are being read")]
    Busy,
    /// The disk failed during the swap. The log rejects further writes, and reopening it completes the swap.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl Log {
    /// Replaces the ready group's source segments with the cleaned segment, and returns the job that unlinks
    /// their files. Does nothing if no group is ready.
    ///
    /// Only creates and renames files, and does not block. The round's next step syncs the directory.
    ///
    /// Errors: [`SwapError::Busy`] while a lookup uses the segments. A failed replacement marks the log as
    /// failed.
    pub fn swap_in(&mut self, cleaning: &mut Cleaning) -> Result<Unlink, SwapError> {
        reach("compacted segments are swapped in");
        let Some(first) = self.ready_group_index(cleaning)? else { return Ok(Unlink::default()) };
        if Arc::strong_count(&self.lookups) > 1 {
            return Err(SwapError::Busy);
        }

        // Nothing has changed yet, so a lack of space or of descriptors must not fail the log.
        if let Err(error) = self.gaps.mark_compacted(&*self.disk, &self.dir) {
            tracing::warn!(%error, "failed to mark a log as compacted; its compaction will be repeated");
            return Err(SwapError::Stale);
        }

        let ready = cleaning.take_ready().expect("a group is ready");
        self.replace(first, ready).map_err(|error| {
            self.has_failed = true;
            error.into()
        })
    }

    /// Returns `true` if compaction may have removed offsets from the log, regardless of its current policy.
    pub(super) fn may_be_compacted(&self) -> bool {
        self.config.cleanup_policy.compact
            || self.cleaned_up_to().is_some()
            || self.gaps.has_compaction_marker()
    }

    /// Returns the index of the ready group's first segment, after checking that its sources are unchanged.
    fn ready_group_index(&self, cleaning: &Cleaning) -> Result<Option<usize>, SwapError> {
        let plan = cleaning.plan();
        let Some(ready) = cleaning.ready() else { return Ok(None) };

        let sources = &plan.sources[ready.sources.clone()];
        let first = self.segment_of(ready.segments[0].base_offset);

        // A source must not be the active segment, so at least one segment follows the group.
        let is_same = plan.generation == self.sync.generation()
            && !self.has_failed
            && first + sources.len() < self.segments.len()
            && sources.iter().enumerate().all(|(at, source)| {
                let segment = &self.segments[first + at];
                (segment.base_offset, segment.size) == (source.base_offset, source.size)
            });
        if is_same { Ok(Some(first)) } else { Err(SwapError::Stale) }
    }

    /// Performs the renames of a swap for the group that begins with the segment at index `first`.
    fn replace(&mut self, first: usize, ready: ReadyGroup) -> Result<Unlink, StorageError> {
        let ReadyGroup { sources, segments } = ready;
        self.mark_swap(self.segments[first + sources.len()].base_offset)?;

        // From the first rename on, recovery may replace the sources.
        for index in first..first + sources.len() {
            self.seals.remove(&*self.disk, &self.dir, self.segments[index].base_offset)?;
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let swap = |base_offset, kind| FileName { state: FileState::Swap, ..cleaned(base_offset, kind) };

        // Recovery discards the `.swap` files that follow a `.cleaned` one, so the first segment commits all.
        for segment in segments.iter().rev() {
            for kind in segment.file_kinds() {
                let from = cleaned(segment.base_offset, kind);
                disk.rename(&from.in_dir(&dir), &swap(segment.base_offset, kind).in_dir(&dir))?;
            }
        }

        let mut unlink = Unlink::default();
        // Keep the producer snapshot at the group's base offset, which now belongs to the new segment.
        let base_offset = segments[0].base_offset;
        let has_snapshot = self.snapshots.forget(base_offset);
        for _ in sources {
            self.drop_segment(first, &mut unlink)?;
        }
        if has_snapshot {
            self.snapshots.remember(base_offset);
        }

        let indexes = first..first + segments.len();
        for (index, mut segment) in indexes.clone().zip(segments) {
            for kind in segment.file_kinds() {
                disk.rename(&swap(segment.base_offset, kind).in_dir(&dir), &segment.path(&dir, kind))?;
            }
            segment.roll_jitter_ms = self.draw_jitter_ms();
            self.segments.insert(index, segment);
        }
        for index in indexes {
            self.seal(index);
        }
        self.sync.mark_dir_changed();
        Ok(unlink)
    }
}
