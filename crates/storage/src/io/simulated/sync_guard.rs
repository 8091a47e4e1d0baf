//! The check that a thread which must not wait for the disk never syncs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::SimulatedDisk;
use crate::io::Operation;

/// Makes every sync of a [`SimulatedDisk`] panic until it is dropped.
#[derive(Debug)]
#[must_use = "syncs are allowed again when the guard is dropped"]
pub struct SyncGuard(Arc<AtomicUsize>);

impl Drop for SyncGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl SimulatedDisk {
    /// Forbids syncs of files, directories and the file system. The hosts of a shard hold the guard during
    /// each of its steps (docs/design/durability.md#log-jobs).
    pub fn forbid_syncs(&self) -> SyncGuard {
        self.sync_guard_count.fetch_add(1, Ordering::Relaxed);
        SyncGuard(Arc::clone(&self.sync_guard_count))
    }

    pub(super) fn assert_allowed(&self, operation: Operation, path: &Path) {
        let is_sync = matches!(operation, Operation::Sync | Operation::SyncDir);
        assert!(
            !is_sync || self.sync_guard_count.load(Ordering::Relaxed) == 0,
            "{} was synced on a thread that must not wait for the disk",
            path.display()
        );
    }
}
