//! A byte range of a file in memory, for readers that may not keep the file open.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;

use super::{DiskFile, Operation, StorageError, read_exact_at};

/// A read-only copy of one byte range, addressed by the positions of the original file.
pub(crate) struct CopiedRange {
    path: Box<Path>,
    start: u64,
    bytes: Box<[u8]>,
}

impl CopiedRange {
    /// Copies `size` bytes of `file`, beginning at `start`.
    pub(crate) fn read(file: &dyn DiskFile, start: u64, size: usize) -> Result<Self, StorageError> {
        let mut bytes = vec![0; size].into_boxed_slice();
        read_exact_at(file, &mut bytes, start)?;
        Ok(Self::new(file.path(), start, bytes))
    }

    /// Wraps the `bytes` that the file at `path` has from `start` on.
    pub(crate) fn new(path: &Path, start: u64, bytes: Box<[u8]>) -> Self {
        Self { path: path.into(), start, bytes }
    }

    fn unsupported(&self, operation: Operation) -> StorageError {
        StorageError::new(operation, &self.path, io::ErrorKind::Unsupported)
    }
}

impl std::fmt::Debug for CopiedRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes at {} of {}", self.bytes.len(), self.start, self.path.display())
    }
}

impl DiskFile for CopiedRange {
    fn path(&self) -> &Path {
        &self.path
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let rest = self.memory_at(position).ok_or_else(|| self.unsupported(Operation::Read))?;
        let size = rest.len().min(buffer.len());
        buffer[..size].copy_from_slice(&rest[..size]);
        Ok(size)
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.read_at(buffer, position).map(Some)
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> Result<(), StorageError> {
        Err(self.unsupported(Operation::Write))
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        Err(self.unsupported(Operation::Sync))
    }

    fn set_len(&self, _: u64) -> Result<(), StorageError> {
        Err(self.unsupported(Operation::SetLen))
    }

    fn len(&self) -> Result<u64, StorageError> {
        Ok(self.start + self.bytes.len() as u64)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn memory_at(&self, position: u64) -> Option<&[u8]> {
        let from = position.checked_sub(self.start)?;
        Some(usize::try_from(from).ok().and_then(|from| self.bytes.get(from..)).unwrap_or_default())
    }

    fn memory_size(&self) -> usize {
        self.bytes.len()
    }
}
