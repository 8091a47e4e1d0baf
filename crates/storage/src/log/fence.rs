//! Keeps the background jobs of a deleted log out of the directory that reuses its name.
//!
//! Flushes, timestamp lookups and compaction open files by path on other threads. A topic can be deleted and
//! created again while such a job is queued, and the same paths then belong to the new topic.

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use ottla_protocol::time::Timestamp;

use super::Log;
use crate::error::{Operation, StorageError};
use crate::io::{Disk, DiskFile, DiskLock, DiskSpace, Entry, FileOrigin, FileStat, OpenFiles, OpenMode};

/// A handle with which the owner of a log fences it while another thread has the log, or is opening it.
/// Handles are equal if they fence the same log.
#[derive(Clone, Debug)]
pub struct LogFence(Arc<FencedDisk>);

impl LogFence {
    /// Creates the fence of a log that is yet to be opened on [`Self::disk`].
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self(Arc::new(FencedDisk::new(disk)))
    }

    /// Returns the disk behind the fence.
    #[must_use]
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.0) as Arc<dyn Disk>
    }

    /// Makes every later path operation of the log fail with `NotFound`. Waits for one in progress, but never
    /// for a sync.
    pub fn close(&self) {
        *self.0.is_fenced.write().unwrap_or_else(PoisonError::into_inner) = true;
    }

    /// Returns `true` after [`Self::close`].
    #[must_use]
    pub fn is_closed(&self) -> bool {
        *self.0.is_fenced.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartialEq for LogFence {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Log {
    /// Returns the log's fence.
    #[must_use]
    pub fn fence(&self) -> LogFence {
        LogFence(Arc::clone(&self.fence))
    }
}

/// The disk as seen by one log and its jobs. After [`Self::fence`], every path operation fails with
/// `NotFound`. Files that are already open stay usable.
#[derive(Debug)]
pub(super) struct FencedDisk {
    disk: Arc<dyn Disk>,
    /// Read-locked while a path is resolved, so that no operation passes the check and then runs late.
    is_fenced: RwLock<bool>,
}

impl FencedDisk {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, is_fenced: RwLock::new(false) }
    }

    /// Runs `vacate`, which frees the directory's name, and fences the disk if it succeeds.
    pub(super) fn fence<T>(
        &self,
        vacate: impl FnOnce(&dyn Disk) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut is_fenced = self.is_fenced.write().unwrap_or_else(PoisonError::into_inner);
        let result = vacate(&*self.disk)?;
        *is_fenced = true;
        Ok(result)
    }

    /// Runs `run` unless the disk is fenced. `operation` and `path` describe it in the error.
    fn guarded<T>(
        &self,
        operation: Operation,
        path: &Path,
        run: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let is_fenced = self.is_fenced.read().unwrap_or_else(PoisonError::into_inner);
        if *is_fenced {
            let reason = io::Error::new(io::ErrorKind::NotFound, "the log was deleted");
            return Err(StorageError::new(operation, path, reason));
        }
        run()
    }
}

impl Disk for FencedDisk {
    fn files(&self) -> &OpenFiles {
        self.disk.files()
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.guarded(Operation::Open, path, || self.disk.open(path, mode))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.guarded(Operation::CreateDir, path, || self.disk.create_dir_all(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.guarded(Operation::Rename, from, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        self.guarded(Operation::Remove, path, || self.disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        self.guarded(Operation::Remove, path, || self.disk.remove_dir_all(path))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        self.guarded(Operation::List, dir, || self.disk.list(dir))
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        self.guarded(Operation::Stat, path, || self.disk.stat(path))
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        self.guarded(Operation::SetTime, path, || self.disk.set_modified(path, modified))
    }

    // Syncs are not guarded: syncing another log's directory is harmless, and a deletion must not wait for
    // the disk.
    fn sync_dir(&self, dir: &Path) -> Result<(), StorageError> {
        self.disk.sync_dir(dir)
    }

    fn sync_all(&self, dir: &Path) -> Result<(), StorageError> {
        self.disk.sync_all(dir)
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        self.guarded(Operation::Lock, path, || self.disk.lock(path))
    }

    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError> {
        self.disk.space(dir)
    }

    fn lifetime(&self, dir: &Path) -> Option<String> {
        self.disk.lifetime(dir)
    }

    fn origin(&self, path: &Path) -> Option<FileOrigin> {
        self.disk.origin(path)
    }
}
