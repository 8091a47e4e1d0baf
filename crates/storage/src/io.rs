//! The file system abstraction. All file access in this crate goes through [`Disk`] and [`DiskFile`].
//!
//! [`posix::PosixDisk`] is the real file system. `simulated::SimulatedDisk` (feature `testing`) is an
//! in-memory one that tears writes, loses unsynced data, fails on demand and can crash at any operation.

use std::fmt;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::time::Timestamp;

pub use crate::error::{Operation, StorageError};
pub(crate) use copied_range::CopiedRange;
pub(crate) use open_files::CachedFile;
pub use open_files::OpenFiles;

mod copied_range;
mod open_files;
pub mod overlay;
pub mod posix;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;

/// Mode for opening a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// The file must exist. It is opened for reading only.
    ReadOnly,
    /// Like `ReadOnly`, but the pages that a read loads do not stay in the page cache.
    ReadOnce,
    /// Like `ReadOnce`, but reads bypass the page cache if the file system allows that (`O_DIRECT`). A write
    /// to the file may have to wait for a read in progress.
    ReadDirect,
    /// The file must exist.
    Existing,
    /// The file is created if it does not exist; its content is kept.
    Create,
    /// The file is created, or emptied if it exists.
    Truncate,
}

impl OpenMode {
    /// Returns `true` if the mode allows no writing.
    const fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnce | Self::ReadDirect)
    }

    /// Returns `true` if the mode creates a file that does not exist.
    const fn creates(self) -> bool {
        matches!(self, Self::Create | Self::Truncate)
    }
}

/// Type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// Any other type, such as a socket or a device. Ottla creates none of these.
    Other,
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name within the directory. Listings omit names that are not UTF-8, which Ottla never creates.
    pub name: String,
    /// The type of the entry.
    pub kind: EntryKind,
}

/// Size and modification time of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStat {
    /// Length in bytes.
    pub size: u64,
    /// Modification time.
    pub modified: Timestamp,
    /// Number of the device that holds the file's file system.
    pub device: u64,
}

/// The attributes of a file that a copy of the file does not inherit. A snapshot of the whole device does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOrigin {
    /// The inode number. Some file systems keep it only while they are mounted.
    pub inode: u64,
    /// The time of its creation in nanoseconds since the Unix epoch, if the file system records it.
    pub created_ns: Option<i64>,
    /// The time of the last change of its content or attributes, in the same unit.
    pub changed_ns: i64,
    /// `true` if it was modified before it was created, as is a copy that preserves times.
    pub is_copy: bool,
}

/// Capacity and free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The used and the usable space together. Blocks that are reserved for root do not count, so that the
    /// used part is the one that `df` shows.
    pub total: u64,
    /// Free space available to this user.
    pub usable: u64,
}

/// The file system operations that logs need. Paths are used as given; nothing here tracks the current
/// directory.
///
/// A failed operation must not be retried, except for [`Self::list`], [`Self::stat`] and opening for reading.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError>;
    /// Creates a directory and its missing parents. Succeeds if it exists.
    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError>;
    /// Removes the permissions of other users from a file or directory. A failure is logged: a mounted volume
    /// may belong to another user. Only a real file system has permissions.
    fn make_private(&self, _path: &Path) {}
    /// Reads the start of small files into the page cache, many at a time, and ignores errors. Only a real
    /// file system does anything. Blocks on disk I/O.
    fn prefetch(&self, _paths: &[PathBuf]) {}
    /// Renames a file or directory; an existing file at `to` is replaced atomically.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError>;
    /// Removes a file. Returns `false` if it does not exist.
    fn remove_file(&self, path: &Path) -> Result<bool, StorageError>;
    /// Removes a directory recursively. Returns `false` if it does not exist.
    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError>;
    /// Removes the file at `path` if it is large, or the large files directly in the directory at `path`, and
    /// frees their blocks a few at a time. It ignores errors, so the caller must remove `path` afterwards.
    /// Only a real file system does anything. Blocks on disk I/O, for up to twice as long as a plain removal.
    fn remove_large_files(&self, _path: &Path) {}
    /// Lists the entries of a directory, sorted by name.
    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError>;
    /// Returns the size and modification time of a file, or `None` if it does not exist.
    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError>;
    /// Sets the modification time of a file.
    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError>;
    /// Makes the entries of a directory durable: files created, renamed and removed in it.
    fn sync_dir(&self, dir: &Path) -> Result<(), StorageError>;
    /// Syncs the whole file system that holds `dir` (`syncfs`). This replaces thousands of calls when many
    /// files are dirty. It fails if a write was lost that no such call, by any process, has reported yet.
    fn sync_all(&self, dir: &Path) -> Result<(), StorageError>;
    /// Opens the file system that holds `dir`, for a caller whose syncs must report every write that is lost
    /// from now on. Returns `None` if this is not a real file system, or `dir` cannot be opened.
    fn open_file_system(&self, _dir: &Path) -> Option<posix::FileSystem> {
        None
    }
    /// Acquires an exclusive lock on a file, creating the file if necessary. Returns `None` if the lock is
    /// held by this or another process, including Apache Kafka. Dropping the value releases the lock.
    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError>;
    /// Returns the capacity and free space of the file system that holds `dir`.
    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError>;

    /// Returns an identifier of the current boot and mount of the file system that holds `dir`, or `None` if
    /// it is unavailable. While the identifier is unchanged, no successful write below `dir` has been lost,
    /// synced or not.
    fn lifetime(&self, dir: &Path) -> Option<String>;

    /// Returns the origin of a file, or `None` if the file does not exist or cannot be examined.
    fn origin(&self, path: &Path) -> Option<FileOrigin>;

    /// Returns the count and the cache of open files.
    fn files(&self) -> &OpenFiles;

    /// Returns `true` if [`Self::stat`] finds anything at `path`.
    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        Ok(self.stat(path)?.is_some())
    }
}

/// A held file lock, which is released on drop.
pub trait DiskLock: Send + Sync + fmt::Debug {}

/// An open file with positional I/O and no cursor. It can be shared between threads, and stays readable after
/// it is renamed or removed.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Returns the path that the file was opened with, for messages. The file may have been renamed since.
    fn path(&self) -> &Path;
    /// Reads into `buffer` at `position`, and returns the number of bytes read. A short read occurs only at
    /// the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError>;
    /// Like [`Self::read_at`], but returns `None` instead of blocking on disk I/O. Also disables readahead
    /// for this file.
    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError>;
    /// Writes all `slices` consecutively at `position`, extending the file if necessary. After an error, any
    /// part may have been written.
    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError>;
    /// Makes the bytes and the length durable (`fdatasync`). After an error, the unsynced bytes are
    /// permanently lost.
    fn sync_data(&self) -> Result<(), StorageError>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, size: u64) -> Result<(), StorageError>;
    /// Returns the length in bytes.
    fn len(&self) -> Result<u64, StorageError>;
    /// Returns the file descriptor for `sendfile`, or `None` if this is not a real file.
    fn as_fd(&self) -> Option<BorrowedFd<'_>>;

    /// Evicts the pages from `position` on that are not waiting to be written, so that reads return what is
    /// or will be on the disk. Linux keeps the pages of a failed sync readable, but never writes them.
    fn evict_clean_pages(&self, _position: u64) {}

    /// Returns the content from `position` on, if the heap holds it.
    fn memory_at(&self, _position: u64) -> Option<&[u8]> {
        None
    }

    /// Returns the number of heap bytes that hold the file's content, which is 0 for a real file.
    fn memory_size(&self) -> usize {
        0
    }

    /// Returns `true` if the length is 0.
    fn is_empty(&self) -> Result<bool, StorageError> {
        Ok(self.len()? == 0)
    }
}

/// Fills `buffer`, or fails with `UnexpectedEof`; for a segment, with [`StorageError::is_missing_bytes`].
pub fn read_exact_at(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> Result<(), StorageError> {
    let wanted = buffer.len();
    let got = file.read_at(buffer, position)?;
    if got == wanted {
        return Ok(());
    }
    if file.path().extension().is_some_and(|extension| extension == "log") {
        return Err(StorageError::missing_bytes(file.path()));
    }

    let reason = format!("{got} of {wanted} bytes at position {position}");
    Err(StorageError::new(
        Operation::Read,
        file.path(),
        std::io::Error::new(std::io::ErrorKind::UnexpectedEof, reason),
    ))
}

/// Reads a whole file. Returns `None` if it does not exist, and a corruption error if it is larger than
/// `size_max` bytes.
pub fn read_file(disk: &dyn Disk, path: &Path, size_max: u64) -> Result<Option<Vec<u8>>, StorageError> {
    let file = match disk.open(path, OpenMode::ReadOnly) {
        Ok(file) => file,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };

    let size = file.len()?;
    if size > size_max {
        return Err(StorageError::invalid_data(
            path,
            format!("file size {size} exceeds the limit of {size_max} bytes"),
        ));
    }

    let mut bytes = vec![0; usize::try_from(size).unwrap_or(usize::MAX)];
    let got = file.read_at(&mut bytes, 0)?;
    bytes.truncate(got);
    Ok(Some(bytes))
}

/// Replaces a small file atomically and durably: writes `<path>.tmp`, syncs it, renames it, and syncs the
/// directory.
pub fn replace_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
    let mut temporary = path.as_os_str().to_os_string();
    temporary.push(crate::layout::TEMPORARY_SUFFIX);
    let temporary = Path::new(&temporary);

    let file = disk.open(temporary, OpenMode::Truncate)?;
    file.write_at(&[IoSlice::new(bytes)], 0)?;
    file.sync_data()?;
    drop(file);

    disk.rename(temporary, path)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
}
