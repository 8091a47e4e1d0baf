//! A file system that measures the latency of each log directory, because the core has no clock.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_monitor::disk_timers::DiskTimers;
use ottla_protocol::time::Timestamp;
use ottla_storage::StorageError;
use ottla_storage::io::posix::FileSystem;
use ottla_storage::io::{
    Disk, DiskFile, DiskLock, DiskSpace, Entry, FileOrigin, FileStat, OpenFiles, OpenMode,
};

/// Maximum number of bytes of a timed operation. A larger one, such as the sync of a whole segment, takes
/// long on a healthy disk too.
const TIMED_SIZE_MAX: usize = 4 << 20;

/// A disk that times the reads, writes and syncs of the files in the log directories.
#[derive(Debug)]
pub(crate) struct TimedDisk {
    disk: Arc<dyn Disk>,
    /// The timers of each log directory.
    pub timers: Vec<Arc<DiskTimers>>,
}

#[derive(Debug)]
struct TimedFile {
    file: Arc<dyn DiskFile>,
    timers: Arc<DiskTimers>,
    /// Number of bytes written through this handle since its last sync.
    unsynced_size: AtomicUsize,
}

impl TimedDisk {
    /// Wraps `disk`. Errors: a path cannot be made absolute.
    pub fn new(disk: Arc<dyn Disk>, log_dirs: &[String]) -> io::Result<Self> {
        let mut timers = Vec::new();
        for dir in log_dirs {
            let path = std::path::absolute(dir)?;
            timers.push(Arc::new(DiskTimers { path, ..DiskTimers::default() }));
        }
        Ok(Self { disk, timers })
    }

    /// Returns the timers of the innermost log directory that contains `path`. One log directory may be
    /// mounted inside another.
    fn timers_of(&self, path: &Path) -> Option<&Arc<DiskTimers>> {
        let absolute = std::path::absolute(path).ok()?;
        let containing = self.timers.iter().filter(|timers| absolute.starts_with(&timers.path));
        containing.max_by_key(|timers| timers.path.as_os_str().len())
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default method would hide that of the wrapped disk")]
impl Disk for TimedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let file = self.disk.open(path, mode)?;
        let Some(timers) = self.timers_of(path) else { return Ok(file) };
        Ok(Arc::new(TimedFile { file, timers: Arc::clone(timers), unsynced_size: AtomicUsize::new(0) }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.disk.create_dir_all(path)
    }

    fn make_private(&self, path: &Path) {
        self.disk.make_private(path);
    }

    fn prefetch(&self, paths: &[PathBuf]) {
        self.disk.prefetch(paths);
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        self.disk.remove_dir_all(path)
    }

    fn remove_large_files(&self, path: &Path) {
        self.disk.remove_large_files(path);
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        self.disk.list(dir)
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        self.disk.stat(path)
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        self.disk.set_modified(path, modified)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), StorageError> {
        self.disk.sync_dir(dir)
    }

    fn sync_all(&self, dir: &Path) -> Result<(), StorageError> {
        self.disk.sync_all(dir)
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        self.disk.open_file_system(dir)
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        self.disk.lock(path)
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

    fn files(&self) -> &OpenFiles {
        self.disk.files()
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        self.disk.exists(path)
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default method would hide that of the wrapped file")]
impl DiskFile for TimedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        if buffer.len() > TIMED_SIZE_MAX {
            return self.file.read_at(buffer, position);
        }
        self.timers.read.time(|| self.file.read_at(buffer, position))
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let size: usize = slices.iter().map(|slice| slice.len()).sum();
        self.unsynced_size.fetch_add(size, Ordering::Relaxed);

        if size > TIMED_SIZE_MAX {
            return self.file.write_at(slices, position);
        }
        self.timers.write.time(|| self.file.write_at(slices, position))
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        // Without a write through this handle, the amount of unsynced data is unknown.
        let size = self.unsynced_size.swap(0, Ordering::Relaxed);
        if size == 0 || size > TIMED_SIZE_MAX {
            return self.file.sync_data();
        }
        self.timers.sync.time(|| self.file.sync_data())
    }

    fn path(&self) -> &Path {
        self.file.path()
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.file.read_cached_at(buffer, position)
    }

    fn set_len(&self, size: u64) -> Result<(), StorageError> {
        self.file.set_len(size)
    }

    fn len(&self) -> Result<u64, StorageError> {
        self.file.len()
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }

    fn evict_clean_pages(&self, position: u64) {
        self.file.evict_clean_pages(position);
    }

    fn memory_at(&self, position: u64) -> Option<&[u8]> {
        self.file.memory_at(position)
    }

    fn memory_size(&self) -> usize {
        self.file.memory_size()
    }

    fn is_empty(&self) -> Result<bool, StorageError> {
        self.file.is_empty()
    }
}
