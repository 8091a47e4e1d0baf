//! Producer snapshots found after a crash at offsets above the last trusted snapshot. They may be partly
//! written, or describe records that were since truncated, so they are never loaded.
//!
//! The next flush deletes them, before the recovery point passes their offsets. Deleting them while opening
//! the log would add disk waits for each of thousands of logs. The few logs with aborted transactions do
//! delete them at once.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::Disk;
use crate::layout::{FileKind, FileName};

/// The end offsets of the untrusted snapshots. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(super) struct UntrustedSnapshots(Option<Arc<Mutex<BTreeSet<Offset>>>>);

impl UntrustedSnapshots {
    pub(super) fn add(&mut self, mut offsets: BTreeSet<Offset>) {
        if !offsets.is_empty() {
            lock(self.0.get_or_insert_default()).append(&mut offsets);
        }
    }

    /// Removes `offset` from the set, because a valid snapshot is about to overwrite the file.
    pub(super) fn forget(&self, offset: Offset) {
        if let Some(offsets) = &self.0 {
            lock(offsets).remove(&offset);
        }
    }

    pub(super) fn contains(&self, offset: Offset) -> bool {
        self.0.as_ref().is_some_and(|offsets| lock(offsets).contains(&offset))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|offsets| lock(offsets).is_empty())
    }

    /// Deletes the files. Blocks on disk I/O.
    pub(super) fn remove(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        let Some(offsets) = &self.0 else { return Ok(()) };
        let mut offsets = lock(offsets);
        while let Some(offset) = offsets.first().copied() {
            disk.remove_file(&FileName::live(offset, FileKind::ProducerSnapshot).in_dir(dir))?;
            offsets.remove(&offset);
        }
        Ok(())
    }
}

fn lock(offsets: &Arc<Mutex<BTreeSet<Offset>>>) -> MutexGuard<'_, BTreeSet<Offset>> {
    offsets.lock().unwrap_or_else(PoisonError::into_inner)
}
