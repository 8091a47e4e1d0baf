//! The marker files from which recovery learns whether a gap in the offsets is a loss.
//!
//! | marker | meaning |
//! |---|---|
//! | compaction marker | compaction may have left gaps anywhere |
//! | [gap marker](super::gap_marker) | the gaps up to its offset may have been fetched |
//! | [roll marker](super::roll_marker) | despite these, no segment from its offset on ends with a gap |

use std::path::Path;

use ottla_protocol::types::Offset;

use super::seals::replace_marker;
use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{
    COMPACTION_MARKER, gap_marker_name, parse_gap_marker, parse_roll_marker, roll_marker_name,
};

/// The compaction marker, the gap marker and the roll marker in the directory of one log.
///
/// Invariants:
/// * A field changes only after its file has, so a failed disk operation can be repeated.
/// * The compaction marker and the gap marker are never removed.
#[derive(Debug, Default)]
pub(super) struct GapEvidence {
    /// `true` if the directory has the [`COMPACTION_MARKER`].
    has_compaction_marker: bool,
    /// The offset of the gap marker, if there is one.
    fetched_gaps_end: Option<Offset>,
    /// The offset of the roll marker, if there is one.
    gapless_from: Option<Offset>,
}

impl GapEvidence {
    /// Loads the markers among the `entries` of a log's directory.
    pub(super) fn load(entries: &[Entry]) -> Self {
        Self {
            has_compaction_marker: entries.iter().any(|entry| entry.name == COMPACTION_MARKER),
            fetched_gaps_end: entries.iter().filter_map(|entry| parse_gap_marker(&entry.name)).max(),
            gapless_from: entries.iter().find_map(|entry| parse_roll_marker(&entry.name)),
        }
    }

    pub(super) const fn has_compaction_marker(&self) -> bool {
        self.has_compaction_marker
    }

    /// Creates the compaction marker, which must precede the first gap.
    ///
    /// Without compaction, a gap between two segments means that a crash has lost the end of the first, so
    /// recovery deletes the second. No other sign of a compaction is reliable: the policy may change back to
    /// `delete`, and the cleaner's checkpoint is written only some time after the whole round.
    pub(super) fn mark_compacted(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        if !self.has_compaction_marker {
            disk.open(&dir.join(COMPACTION_MARKER), OpenMode::Create)?;
            self.has_compaction_marker = true;
        }
        Ok(())
    }

    pub(super) const fn has_gap_marker(&self) -> bool {
        self.fetched_gaps_end.is_some()
    }

    /// Returns `true` if the log may have fetched a gap that ends at `gap_end`.
    pub(super) fn may_have_fetched(&self, gap_end: Offset) -> bool {
        self.fetched_gaps_end.is_some_and(|marked| gap_end <= marked)
    }

    /// Creates or renames the gap marker, so that it covers the gaps that end at or below `gap_end`. It must
    /// not cover `gap_end` yet: a lower offset would make recovery take the later gaps for damage.
    pub(super) fn mark_fetched(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        gap_end: Offset,
    ) -> Result<(), StorageError> {
        debug_assert!(!self.may_have_fetched(gap_end), "the offset of the gap marker only rises");

        let path = |offset| dir.join(gap_marker_name(offset));
        replace_marker(disk, self.fetched_gaps_end.map(path).as_deref(), &path(gap_end))?;
        self.fetched_gaps_end = Some(gap_end);
        Ok(())
    }

    /// Returns the offset of the roll marker, if there is one.
    pub(super) const fn gapless_from(&self) -> Option<Offset> {
        self.gapless_from
    }

    /// Returns `true` if the segment at `base_offset` is known to have ended at the next segment's base
    /// offset.
    pub(super) fn is_marked_gapless(&self, base_offset: Offset) -> bool {
        self.gapless_from.is_some_and(|from| from <= base_offset)
    }

    /// Creates, renames or removes the roll marker, so that it names the offset `from`.
    pub(super) fn set_gapless_from(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        from: Option<Offset>,
    ) -> Result<(), StorageError> {
        let path = |offset| dir.join(roll_marker_name(offset));
        match (self.gapless_from, from) {
            (None, Some(new)) => _ = disk.open(&path(new), OpenMode::Create)?,
            (Some(old), Some(new)) if old != new => replace_marker(disk, Some(&path(old)), &path(new))?,
            (Some(old), None) => _ = disk.remove_file(&path(old))?,
            _ => {}
        }

        self.gapless_from = from;
        Ok(())
    }
}
