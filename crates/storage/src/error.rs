//! The I/O error type of this crate: the operation, the path, and the operating system's error.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// A file system operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Open or create a file.
    Open,
    /// Read bytes.
    Read,
    /// Write bytes.
    Write,
    /// Make a file's bytes durable (`fdatasync`).
    Sync,
    /// Make a directory's entries durable.
    SyncDir,
    /// Change a file's length, or reserve space for it.
    SetLen,
    /// Query the size or times of a file or file system.
    Stat,
    /// Set a file's modification time.
    SetTime,
    /// List a directory.
    List,
    /// Create a directory.
    CreateDir,
    /// Rename a file or directory.
    Rename,
    /// Remove a file or directory.
    Remove,
    /// Acquire a file lock.
    Lock,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::SyncDir => "sync directory",
            Self::SetLen => "set length of",
            Self::Stat => "stat",
            Self::SetTime => "set time of",
            Self::List => "list",
            Self::CreateDir => "create directory",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::Lock => "lock",
        })
    }
}

/// A failed file system operation. After a failed write or sync, nothing that depends on it may be
/// acknowledged.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {path}: {source}", path = path.display())]
pub struct StorageError {
    /// The operation that failed.
    pub operation: Operation,
    /// The path that it was applied to.
    pub path: PathBuf,
    /// The underlying error.
    pub source: io::Error,
}

/// The source of [`StorageError::would_block`], which distinguishes it from an `EAGAIN` of the system.
#[derive(Debug, thiserror::Error)]
#[error("the log must be synced or scanned first")]
struct WouldBlock;

/// The source of [`StorageError::missing_bytes`].
#[derive(Debug, thiserror::Error)]
#[error("the segment file was removed or cut short")]
struct MissingBytes;

impl StorageError {
    /// Creates the error for a failure of `operation` on `path`.
    #[must_use]
    pub fn new(operation: Operation, path: &Path, source: impl Into<io::Error>) -> Self {
        Self { operation, path: path.to_path_buf(), source: source.into() }
    }

    /// Creates a read error for a corrupt file, the equivalent of Kafka's `CorruptRecordException`.
    #[must_use]
    pub fn invalid_data(path: &Path, reason: impl fmt::Display) -> Self {
        Self::new(Operation::Read, path, io::Error::new(io::ErrorKind::InvalidData, reason.to_string()))
    }

    /// Creates the error of a nonblocking log in `dir` for an operation that needs a sync or a scan.
    pub(crate) fn would_block(dir: &Path) -> Self {
        Self::new(Operation::Open, dir, io::Error::new(io::ErrorKind::WouldBlock, WouldBlock))
    }

    /// Returns `true` if a nonblocking log has refused the operation; see
    /// [`crate::log::Log::set_nonblocking`].
    #[must_use]
    pub fn is_would_block(&self) -> bool {
        self.source.get_ref().is_some_and(|source| source.is::<WouldBlock>())
    }

    /// Creates the corruption error for a segment whose file at `path` is absent or shorter than its batches.
    pub(crate) fn missing_bytes(path: &Path) -> Self {
        Self::new(Operation::Read, path, io::Error::new(io::ErrorKind::InvalidData, MissingBytes))
    }

    /// Returns `true` if a segment file was removed or cut short. The disk itself works.
    #[must_use]
    pub fn is_missing_bytes(&self) -> bool {
        self.source.get_ref().is_some_and(|source| source.is::<MissingBytes>())
    }

    /// Returns `true` if the path does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// Returns `true` if the disk is full or the user's quota is exhausted.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Returns `true` if the process or the system has run out of file descriptors. The disk is healthy, and
    /// the operation can be retried.
    #[must_use]
    pub fn is_out_of_files(&self) -> bool {
        let reasons = [Errno::MFILE, Errno::NFILE].map(Errno::raw_os_error);
        self.source.raw_os_error().is_some_and(|errno| reasons.contains(&errno))
    }

    /// Returns `true` if the operation can be retried: it would have blocked, the disk was full or file
    /// descriptors ran out, and no earlier write was lost. A sync that fails on a full disk is not transient,
    /// because the kernel may have dropped the dirty pages.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        // A directory sync that gets no descriptor has not started, so it has lost nothing.
        self.is_out_of_files()
            || self.is_would_block()
            || (self.is_full() && !matches!(self.operation, Operation::Sync | Operation::SyncDir))
    }

    /// Returns `true` if the file system rejects the path as too long. The disk itself works.
    #[must_use]
    pub fn is_name_too_long(&self) -> bool {
        self.source.kind() == io::ErrorKind::InvalidFilename
    }

    /// Returns `true` if a file is corrupt. The disk itself works, and only the corrupt data is lost.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        self.source.kind() == io::ErrorKind::InvalidData
    }
}
