//! Marks that a truncation leaves until what follows it is on the disk.
//!
//! The recovery point checkpoint is written now and then. After a cut below it the offsets up to it are written anew, while it goes
//! on saying that they are on the disk: what a power cut tears there would be taken for damage. So before anything is cut, an empty
//! file that is named for the offset is on the disk, and recovery reads from there. It goes with the first flush that reaches as far
//! as the checkpoint may say.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{mark_of_truncation, truncation_of_mark};

/// The marks of one log. Clones are the same set.
#[derive(Clone, Debug, Default)]
pub(super) struct TruncationMarks(Option<Arc<Mutex<Marks>>>);

#[derive(Debug, Default)]
struct Marks {
    offsets: BTreeSet<Offset>,
    /// The recovery point checkpoint says at most that everything below this is on the disk.
    checkpoint_max: Offset,
    /// Counts truncations: a flush that began before the last one knows nothing of what follows it.
    generation: u32,
}

/// What a flush does to the marks once it has synced everything else.
#[derive(Debug)]
pub(super) struct MarksRemoval {
    marks: TruncationMarks,
    generation: u32,
}

impl TruncationMarks {
    /// The marks in a replica's directory, whose recovery point checkpoint says this.
    pub(super) fn found(entries: &[Entry], recovery_point: Offset) -> Self {
        let offsets: BTreeSet<Offset> =
            entries.iter().filter_map(|entry| truncation_of_mark(&entry.name)).collect();
        let marks = Marks { offsets, checkpoint_max: recovery_point, generation: 0 };
        Self((!marks.offsets.is_empty()).then(|| Arc::new(Mutex::new(marks))))
    }

    /// The lowest offset at which the log was cut.
    pub(super) fn first(&self) -> Option<Offset> {
        lock(self.0.as_ref()?).offsets.first().copied()
    }

    /// Marks a cut at `offset` of a log whose recovery point is this. Waits for the disk.
    pub(super) fn add(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
        recovery_point: Offset,
    ) -> Result<(), StorageError> {
        let mut marks = lock(self.0.get_or_insert_default());
        marks.generation += 1;
        marks.checkpoint_max = marks.checkpoint_max.max(recovery_point);
        disk.open(&dir.join(mark_of_truncation(offset)), OpenMode::Create)?;
        disk.sync_dir(dir)?;
        marks.offsets.insert(offset);
        Ok(())
    }

    /// Removes the marks at or below `offset`. Waits for the disk.
    pub(super) fn remove_up_to(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let Some(marks) = &self.0 else { return Ok(()) };
        for marked in lock(marks).offsets.extract_if(..=offset, |_| true) {
            disk.remove_file(&dir.join(mark_of_truncation(marked)))?;
        }
        disk.sync_dir(dir)
    }

    /// For a flush of everything that is written.
    pub(super) fn removal(&self) -> MarksRemoval {
        let generation = self.0.as_ref().map_or(0, |marks| lock(marks).generation);
        MarksRemoval { marks: self.clone(), generation }
    }
}

impl MarksRemoval {
    /// Removes the marks if they are not needed: everything below `synced_to` is on the disk.
    pub(super) fn run(&self, disk: &dyn Disk, dir: &Path, synced_to: Offset) -> Result<(), StorageError> {
        let Some(marks) = &self.marks.0 else { return Ok(()) };
        let mut marks = lock(marks);
        if synced_to < marks.checkpoint_max || self.generation != marks.generation {
            return Ok(());
        }
        while let Some(offset) = marks.offsets.first().copied() {
            disk.remove_file(&dir.join(mark_of_truncation(offset)))?;
            marks.offsets.remove(&offset);
        }
        Ok(())
    }
}

fn lock(marks: &Arc<Mutex<Marks>>) -> MutexGuard<'_, Marks> {
    marks.lock().unwrap_or_else(PoisonError::into_inner)
}
