//! The progress of compaction in one log, and the markers that invalidate its checkpoint.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{dirty_marker_name, parse_dirty_marker};

/// The boundary between the clean and the dirty section of a log.
///
/// Invariant: a dirty marker stays until a round of compaction has reached its offset. While there is one,
/// [`Self::restore`] makes the whole log dirty, whatever the cleaner checkpoint says.
#[derive(Debug, Default)]
pub(super) struct CleanerProgress {
    /// First dirty offset, or `None` if the log was never compacted. Truncation lowers it.
    cleaned_up_to: Option<Offset>,
    /// The offsets of the dirty markers in the directory.
    dirty_markers: BTreeSet<Offset>,
}

impl CleanerProgress {
    /// Loads the dirty markers among the `entries` of a log's directory.
    pub(super) fn load(entries: &[Entry]) -> Self {
        let dirty_markers = entries.iter().filter_map(|entry| parse_dirty_marker(&entry.name)).collect_set();
        Self { cleaned_up_to: None, dirty_markers }
    }

    /// Returns the first dirty offset, or `None` if the log was never compacted.
    pub(super) const fn cleaned_up_to(&self) -> Option<Offset> {
        self.cleaned_up_to
    }

    /// Sets the first dirty offset of a log that has been opened, and whose first segment begins at `start`.
    /// `checkpoint` is the offset in the cleaner checkpoint, or `None` if that is invalid.
    pub(super) fn restore(&mut self, checkpoint: Option<Offset>, start: Offset) {
        self.cleaned_up_to = match checkpoint {
            Some(offset) if self.dirty_markers.is_empty() => Some(offset),
            _ => Some(start),
        };
    }

    /// Takes over the first dirty offset of the log that this one is a copy of.
    pub(super) const fn inherit_from(&mut self, original: &Self) {
        self.cleaned_up_to = original.cleaned_up_to;
    }

    /// Records that the records from `offset` on are removed. Those that replace them are dirty.
    pub(super) fn on_truncation(&mut self, offset: Offset) {
        self.cleaned_up_to = self.cleaned_up_to.map(|cleaned| cleaned.min(offset));
    }

    /// Records that a round has compacted the log up to `end`, and removes the markers that it has reached.
    pub(super) fn on_round_completed(&mut self, disk: &dyn Disk, dir: &Path, end: Offset) {
        self.cleaned_up_to = Some(end);

        // A marker that cannot be removed only makes the next start compact the whole log.
        self.dirty_markers.retain(|marked| {
            *marked > end || disk.remove_file(&dir.join(dirty_marker_name(*marked))).is_err()
        });
    }

    /// Invalidates the cleaner checkpoint, before a repair adds batches below `end` that may not be
    /// compacted. Otherwise a tombstone in the clean section would expire without being applied to them.
    /// Blocks on disk I/O.
    pub(super) fn mark_dirty_until(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        end: Offset,
    ) -> Result<(), StorageError> {
        disk.open(&dir.join(dirty_marker_name(end)), OpenMode::Create)?;
        self.dirty_markers.insert(end);
        disk.sync_dir(dir)
    }
}
