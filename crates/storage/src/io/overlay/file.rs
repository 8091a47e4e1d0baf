//! An overlay file: a prefix of an underlying file, with in-memory changes on top.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::time::Timestamp;

use crate::error::StorageError;
use crate::io::{DiskFile, FileStat};

/// The content of a file, shared by its open handles.
#[derive(Debug, Default)]
pub(super) struct Content(Mutex<Bytes>);

#[derive(Debug, Default)]
struct Bytes {
    below: Option<Arc<dyn DiskFile>>,
    /// Length in bytes of the prefix of the underlying file that is still visible.
    shown: u64,
    len: u64,
    /// The written extents by position. They do not overlap.
    written: BTreeMap<u64, Vec<u8>>,
    modified: Timestamp,
}

impl Content {
    pub(super) fn of(below: Arc<dyn DiskFile>) -> Result<Self, StorageError> {
        let len = below.len()?;
        Ok(Self(Mutex::new(Bytes { below: Some(below), shown: len, len, ..Bytes::default() })))
    }

    fn bytes(&self) -> MutexGuard<'_, Bytes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn stat(&self) -> FileStat {
        let bytes = self.bytes();
        FileStat { size: bytes.len, modified: bytes.modified, device: 0 }
    }

    pub(super) fn set_modified(&self, modified: Timestamp) {
        self.bytes().modified = modified;
    }

    pub(super) fn set_len(&self, len: u64) {
        let mut bytes = self.bytes();
        bytes.forget(len..u64::MAX);
        bytes.len = len;
        bytes.shown = bytes.shown.min(len);
    }
}

impl Bytes {
    /// Discards the written bytes in `range`, splitting the extents that reach beyond it.
    fn forget(&mut self, range: std::ops::Range<u64>) {
        // Of the extents that start before the range, only the last one can reach into it.
        let before = self.written.range(..range.start).next_back().map(|(at, _)| *at);
        let inside = self.written.range(range.clone()).map(|(at, _)| *at);
        let touched: Vec<u64> = before.into_iter().chain(inside).collect();

        for at in touched {
            let Some(mut piece) = self.written.remove(&at) else { continue };
            let end = at + piece.len() as u64;
            if end > range.end {
                let rest = piece[(range.end - at) as usize..].to_vec();
                self.written.insert(range.end, rest);
            }
            if at < range.start {
                piece.truncate((range.start - at) as usize);
                self.written.insert(at, piece);
            }
        }
    }

    fn write(&mut self, position: u64, bytes: Vec<u8>) {
        let end = position + bytes.len() as u64;
        self.forget(position..end);
        self.written.insert(position, bytes);
        self.len = self.len.max(end);
    }

    fn read(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let size = buffer.len().min(usize::try_from(self.len.saturating_sub(position)).unwrap_or(usize::MAX));
        let buffer = &mut buffer[..size];
        buffer.fill(0);

        // Bytes that neither the underlying file nor an extent provides stay zero.
        let shown = self.shown.saturating_sub(position).min(size as u64) as usize;
        if shown > 0
            && let Some(below) = &self.below
        {
            below.read_at(&mut buffer[..shown], position)?;
        }

        // The extents do not overlap. So, going backward, the first one that misses the range ends the
        // search.
        let end = position + size as u64;
        for (at, piece) in self.written.range(..end).rev() {
            let from = (*at).max(position);
            let to = (at + piece.len() as u64).min(end);
            if from >= to {
                break;
            }
            buffer[(from - position) as usize..(to - position) as usize]
                .copy_from_slice(&piece[(from - at) as usize..(to - at) as usize]);
        }
        Ok(size)
    }
}

/// An open file.
#[derive(Debug)]
pub(super) struct OverlayFile {
    path: Box<Path>,
    content: Arc<Content>,
}

impl OverlayFile {
    pub(super) fn new(path: &Path, content: Arc<Content>) -> Self {
        Self { path: path.into(), content }
    }
}

impl DiskFile for OverlayFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.content.bytes().read(buffer, position)
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.read_at(buffer, position).map(Some)
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let bytes = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        self.content.bytes().write(position, bytes);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn set_len(&self, size: u64) -> Result<(), StorageError> {
        self.content.set_len(size);
        Ok(())
    }

    fn len(&self) -> Result<u64, StorageError> {
        Ok(self.content.stat().size)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
