//! Seals: the evidence of the closed segments that a log has (docs/design/recovery.md#holes).
//!
//! A gap in the offsets shows no loss, because compaction leaves gaps too. So an empty file records each
//! closed segment and its size. The log removes that seal before it deletes, replaces or truncates the
//! segment. A segment that is missing or shorter despite its seal has a [hole](super::holes).
//!
//! ```text
//!   roll ──► Closed ── flush ──► Synced
//!              └───► Broken ◄──────┘      bytes are missing; a repair removes the seal
//! ```
//!
//! Seals need no sync, because directory entries reach the disk in the order in which they change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{CLUSTER_METADATA_DIR, SEAL_GUARD, Seal, SealState, Suspicion};

/// The size in a broken seal if the former size is unknown. No segment is that large.
pub(super) const UNKNOWN_SIZE: u32 = u32::MAX;

/// The seals in the directory of one log.
///
/// Invariants:
/// * A segment has at most one seal. Its entry changes only after its file has, so a failed disk operation
///   can be repeated.
/// * There is no seal without the guard, because [`Self::load`] would discard it.
#[derive(Debug, Default)]
pub(super) struct Seals {
    /// The seals, by the base offset of their segments.
    by_segment: BTreeMap<Offset, Seal>,
    /// `true` if the directory has the [`SEAL_GUARD`].
    has_guard: bool,
}

impl Seals {
    /// Loads the seals among the `entries` of `dir`, and removes those that are void.
    pub(super) fn load(disk: &dyn Disk, dir: &Path, entries: &[Entry]) -> Result<Self, StorageError> {
        let has_guard = entries.iter().any(|entry| entry.name == SEAL_GUARD) && !has_bug(Bug::Hole);
        let mut seals = Self { by_segment: BTreeMap::new(), has_guard };

        for seal in entries.iter().filter_map(|entry| Seal::parse(&entry.name)) {
            // Seals overlap only if one copy of the directory was written over another.
            let overlaps = seals.last().is_some_and(|previous| seal.base_offset < previous.end_offset);
            if has_guard && !overlaps {
                seals.by_segment.insert(seal.base_offset, seal);
            } else {
                disk.remove_file(&seal.in_dir(dir))?;
            }
        }
        Ok(seals)
    }

    /// Returns the seal of the segment with this base offset.
    pub(super) fn of(&self, segment: Offset) -> Option<Seal> {
        self.by_segment.get(&segment).copied()
    }

    /// Returns `true` if no program that ignores seals has opened the log since it was sealed.
    pub(super) const fn has_guard(&self) -> bool {
        self.has_guard
    }

    pub(super) fn is_synced(&self, segment: Offset) -> bool {
        self.of(segment).is_some_and(|seal| seal.state == SealState::Synced)
    }

    pub(super) fn is_broken(&self, segment: Offset) -> bool {
        self.of(segment).is_some_and(|seal| seal.state.is_broken())
    }

    pub(super) fn suspicion(&self, segment: Offset) -> Option<Suspicion> {
        match self.of(segment)?.state {
            SealState::Suspected(suspicion) => Some(suspicion),
            _ => None,
        }
    }

    pub(super) fn last(&self) -> Option<Seal> {
        self.by_segment.last_key_value().map(|(_, seal)| *seal)
    }

    /// Returns the number of bytes that the segment with this base offset had from `position` on, or `None`
    /// unless its seal records its size.
    pub(super) fn size_from(&self, segment: Offset, position: u64) -> Option<u64> {
        let seal = self.of(segment).filter(|seal| seal.size != UNKNOWN_SIZE)?;
        u64::from(seal.size).checked_sub(position)
    }

    /// Returns the base offsets within `offsets` that have a seal, in log order.
    pub(super) fn segments_in(&self, offsets: Range<Offset>) -> Vec<Offset> {
        self.by_segment.range(offsets).map(|(segment, _)| *segment).collect()
    }

    /// Returns all seals in log order.
    pub(super) fn to_vec(&self) -> Vec<Seal> {
        self.by_segment.values().copied().collect()
    }

    /// Creates `seal`, in place of any other seal of its segment.
    pub(super) fn store(&mut self, disk: &dyn Disk, dir: &Path, seal: Seal) -> Result<(), StorageError> {
        debug_assert!(self.has_guard || self.by_segment.is_empty(), "a log with seals has the guard");

        let previous = self.of(seal.base_offset);
        if previous == Some(seal) {
            return Ok(());
        }

        if !self.has_guard {
            disk.open(&dir.join(SEAL_GUARD), OpenMode::Create)?;
            self.has_guard = true;
        }

        let previous_path = previous.map(|previous| previous.in_dir(dir));
        replace_marker(disk, previous_path.as_deref(), &seal.in_dir(dir))?;
        self.by_segment.insert(seal.base_offset, seal);
        Ok(())
    }

    /// Stores `seal` as a broken one. A suspected hole stays suspected.
    pub(super) fn store_broken(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        seal: Seal,
    ) -> Result<(), StorageError> {
        let state = if seal.state.is_broken() { seal.state } else { SealState::Broken };
        self.store(disk, dir, Seal { state, ..seal })
    }

    /// Removes the seal of the segment with this base offset, if it has one.
    pub(super) fn remove(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segment: Offset,
    ) -> Result<(), StorageError> {
        if let Some(seal) = self.of(segment) {
            disk.remove_file(&seal.in_dir(dir))?;
            self.by_segment.remove(&segment);
        }
        Ok(())
    }

    /// Removes the seals of the segments from this base offset on, the newest first.
    pub(super) fn remove_from(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        segment: Offset,
    ) -> Result<(), StorageError> {
        while let Some(last) = self.last().filter(|last| last.base_offset >= segment) {
            self.remove(disk, dir, last.base_offset)?;
        }
        Ok(())
    }
}

impl Log {
    /// Brings the seal of the closed segment at `index` up to date, unless it is broken. A failure is only
    /// logged: the segment's flush and the next open try again.
    pub(super) fn seal(&mut self, index: usize) {
        // The metadata log has no gaps, so it needs no other evidence of a loss.
        if self.dir.ends_with(CLUSTER_METADATA_DIR) {
            return;
        }

        let seal = self.seal_of(index);
        if !self.seals.is_broken(seal.base_offset)
            && let Err(error) = self.seals.store(&*self.disk, &self.dir, seal)
        {
            tracing::warn!(%error, "failed to seal a segment; its removal would not be noticed");
        }
    }

    /// Seals the closed segments of a log that has been opened. Those of another program have no seals yet.
    pub(super) fn seal_closed_segments(&mut self) {
        for index in 0..self.segments.len() - 1 {
            self.seal(index);
        }
    }

    /// Returns the seal that describes the closed segment at `index`.
    pub(super) fn seal_of(&self, index: usize) -> Seal {
        let segment = &self.segments[index];

        // A segment that recovery has scanned counts as unsynced, because its indexes were rebuilt. Its
        // batches are still durable, so a synced seal stays synced.
        let was_synced = self.seals.is_synced(segment.base_offset);

        Seal {
            base_offset: segment.base_offset,
            end_offset: self.segment_end(index),
            size: segment.size,
            state: if segment.is_synced || was_synced { SealState::Synced } else { SealState::Closed },
        }
    }

    /// Prepares the replacement of the empty active segment by one at `base_offset`: the last seal is
    /// extended up to that offset. If it still ended at the empty segment, the next open would take the
    /// removal of that segment for a loss.
    pub(super) fn extend_last_seal(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        match self.seals.last() {
            Some(last) if last.end_offset == self.active().base_offset => {
                self.seals.store(&*self.disk, &self.dir, Seal { end_offset: base_offset, ..last })
            }
            _ => Ok(()),
        }
    }

    /// Prepares the deletion of the last segment, which has this base offset. The segment before it loses its
    /// seal, because it becomes the active one.
    pub(super) fn unseal_before_truncation(&mut self, last: Offset) -> Result<(), StorageError> {
        let kept_count = self.segments.partition_point(|segment| segment.base_offset < last);
        let previous = kept_count.checked_sub(1).map(|index| self.segments[index].base_offset);
        self.seals.remove_from(&*self.disk, &self.dir, previous.unwrap_or(last))
    }
}

/// Removes the seal of a segment whose log is not open, before the segment is rewritten. A broken seal stays,
/// because the hole does.
pub(crate) fn unseal_closed_log(disk: &dyn Disk, dir: &Path, segment: Offset) -> Result<(), StorageError> {
    for seal in disk.list(dir)?.iter().filter_map(|entry| Seal::parse(&entry.name)) {
        if seal.base_offset == segment && !seal.state.is_broken() {
            disk.remove_file(&seal.in_dir(dir))?;
        }
    }
    Ok(())
}

/// Renames the empty file at `previous` to `path`, or creates it if there is none.
pub(super) fn replace_marker(
    disk: &dyn Disk,
    previous: Option<&Path>,
    path: &Path,
) -> Result<(), StorageError> {
    if let Some(previous) = previous {
        match disk.rename(previous, path) {
            // The marker may have been removed together with a segment.
            Err(error) if error.is_not_found() => {}
            renamed => return renamed,
        }
    }
    disk.open(path, OpenMode::Create).map(drop)
}
