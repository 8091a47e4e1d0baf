//! The real file system without syncs, for data that need not survive the process.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_storage::StorageError;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::io::{
    Disk, DiskFile, DiskLock, DiskSpace, Entry, FileOrigin, FileStat, OpenFiles, OpenMode,
};

/// A [`PosixDisk`] whose syncs succeed without a system call.
#[derive(Debug)]
pub(crate) struct UnsyncedDisk(pub PosixDisk);

#[derive(Debug)]
struct UnsyncedFile(Arc<dyn DiskFile>);

impl Disk for UnsyncedDisk {
    fn sync_dir(&self, _dir: &Path) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync_all(&self, _dir: &Path) -> Result<(), StorageError> {
        Ok(())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        Ok(Arc::new(UnsyncedFile(self.0.open(path, mode)?)))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.0.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.0.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        self.0.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        self.0.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        self.0.list(dir)
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        self.0.stat(path)
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        self.0.set_modified(path, modified)
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        self.0.lock(path)
    }

    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError> {
        self.0.space(dir)
    }

    fn lifetime(&self, dir: &Path) -> Option<String> {
        self.0.lifetime(dir)
    }

    fn origin(&self, path: &Path) -> Option<FileOrigin> {
        self.0.origin(path)
    }

    fn files(&self) -> &OpenFiles {
        self.0.files()
    }
}

impl DiskFile for UnsyncedFile {
    fn sync_data(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.0.read_at(buffer, position)
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.0.read_cached_at(buffer, position)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        self.0.write_at(slices, position)
    }

    fn set_len(&self, size: u64) -> Result<(), StorageError> {
        self.0.set_len(size)
    }

    fn len(&self) -> Result<u64, StorageError> {
        self.0.len()
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.as_fd()
    }
}
