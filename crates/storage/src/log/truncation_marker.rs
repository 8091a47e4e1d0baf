//! Truncation markers, which override the recovery point checkpoint until the rewritten offsets are durable.
//!
//! The recovery point checkpoint is written only periodically. After a truncation below it, new records reuse
//! offsets that the checkpoint still reports as durable, so recovery would mistake a torn write there for
//! corruption. An empty file named after the truncation offset is therefore synced before truncating, and
//! recovery scans from that offset. The first flush that passes that offset, and reaches the highest possible
//! checkpoint, removes the marker.
//!
//! The journal may still have the truncated batches. So a marker also stays until the log is synced up to its
//! former end, from which on no replay can bring one of them back.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{parse_truncation_marker, truncation_marker_name};

/// The truncation markers of one log. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(super) struct TruncationMarkers(Option<Arc<Mutex<Markers>>>);

#[derive(Debug, Default)]
struct Markers {
    offsets: BTreeSet<Offset>,
    /// Upper bound of the truncated offsets that the recovery point checkpoint or the journal may cover.
    former_end: Offset,
    /// Number of truncations. A flush that started before the last one does not cover the records written
    /// after it.
    generation: u32,
}

/// The step of a flush that removes the markers after everything else is synced.
#[derive(Debug)]
pub(super) struct MarkerRemoval {
    markers: TruncationMarkers,
    generation: u32,
}

impl TruncationMarkers {
    /// Loads the markers among the `entries` of a replica's directory. `recovery_point` is the checkpointed
    /// value.
    pub(super) fn load(entries: &[Entry], recovery_point: Offset) -> Self {
        let offsets: BTreeSet<Offset> =
            entries.iter().filter_map(|entry| parse_truncation_marker(&entry.name)).collect_set();
        if offsets.is_empty() {
            return Self(None);
        }

        let markers = Markers { offsets, former_end: recovery_point, generation: 0 };
        Self(Some(Arc::new(Mutex::new(markers))))
    }

    /// Returns the lowest truncation offset.
    pub(super) fn first(&self) -> Option<Offset> {
        lock(self.0.as_ref()?).offsets.first().copied()
    }

    /// Durably creates the marker for a truncation to `offset`. `former_end` is the offset up to which
    /// the checkpoint or the journal may cover the truncated batches. Blocks on disk I/O.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
        former_end: Offset,
    ) -> Result<(), StorageError> {
        let mut markers = lock(self.0.get_or_insert_default());
        markers.generation += 1;
        markers.former_end = markers.former_end.max(former_end);

        // The file may exist even if a call fails, and a flush removes only the markers that are listed.
        markers.offsets.insert(offset);
        disk.open(&dir.join(truncation_marker_name(offset)), OpenMode::Create)?;
        disk.sync_dir(dir)
    }

    /// Removes the markers at or below `offset`. Blocks on disk I/O.
    pub(super) fn remove_up_to(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let Some(markers) = &self.0 else { return Ok(()) };
        for marked in lock(markers).offsets.extract_if(..=offset, |_| true) {
            disk.remove_file(&dir.join(truncation_marker_name(marked)))?;
        }
        disk.sync_dir(dir)
    }

    /// Returns the removal step for a flush of everything written so far.
    pub(super) fn removal(&self) -> MarkerRemoval {
        let generation = self.0.as_ref().map_or(0, |markers| lock(markers).generation);
        MarkerRemoval { markers: self.clone(), generation }
    }
}

impl MarkerRemoval {
    /// Removes the markers that are obsolete, given that everything below `synced_to` is durable.
    pub(super) fn run(&self, disk: &dyn Disk, dir: &Path, synced_to: Offset) -> Result<(), StorageError> {
        let Some(markers) = &self.markers.0 else { return Ok(()) };
        let mut markers = lock(markers);
        if synced_to < markers.former_end || self.generation != markers.generation {
            return Ok(());
        }

        // A marker stays while the log may have had no record at its offset since the truncation.
        while let Some(offset) = markers.offsets.first().copied().filter(|offset| *offset < synced_to) {
            disk.remove_file(&dir.join(truncation_marker_name(offset)))?;
            markers.offsets.remove(&offset);
        }
        Ok(())
    }
}

fn lock(markers: &Arc<Mutex<Markers>>) -> MutexGuard<'_, Markers> {
    markers.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::SimulatedDisk;

    #[test]
    fn flush_removes_each_marker_that_it_has_passed() {
        let disk = SimulatedDisk::new(0);
        let dir = Path::new("/orders-0");
        disk.create_dir_all(dir).unwrap();
        let mut markers = TruncationMarkers::default();
        for offset in [2, 8] {
            markers.add(&disk, dir, Offset(offset), Offset(4)).unwrap();
        }

        markers.removal().run(&disk, dir, Offset(8)).unwrap();

        assert_eq!(markers.first(), Some(Offset(8)));
    }
}
