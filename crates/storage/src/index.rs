//! The indexes of a segment: sorted arrays of fixed-size entries, mostly on disk.
//!
//! Entries are added as the segment grows. The newest stay in memory and are written in one call when enough
//! have accumulated, when the segment is rolled, and when the log is closed. A crash may lose them, which is
//! safe because recovery rebuilds the indexes of every segment that may have grown since the last flush. The
//! file is read in blocks and never mapped, because a page fault would stall the shard's thread.

pub(crate) mod lookup;
pub mod offset;
pub mod time;
pub mod transaction;

use std::io::IoSlice;
use std::path::Path;

use crate::error::StorageError;
use crate::io::{Disk, OpenMode};

/// Number of in-memory entries that triggers a write.
const TAIL_MAX: usize = 256;

/// One entry of a sparse index.
pub(crate) trait IndexEntry: Copy + std::fmt::Debug + PartialEq {
    /// Size of an encoded entry in bytes.
    const SIZE: usize;

    /// Appends the entry's bytes.
    fn encode(self, bytes: &mut Vec<u8>);

    /// Decodes an entry from the first [`Self::SIZE`] bytes.
    fn decode(bytes: &[u8]) -> Self;
}

/// A sparse index: the entries in the file, followed by the entries in memory.
#[derive(Debug)]
pub(crate) struct SparseIndex<E> {
    /// Number of entries in the file.
    written: u32,
    /// The last entry in the file.
    last_written: Option<E>,
    /// Entries that are not written yet.
    tail: Vec<E>,
}

impl<E> Default for SparseIndex<E> {
    fn default() -> Self {
        Self { written: 0, last_written: None, tail: Vec::new() }
    }
}

impl<E: IndexEntry> SparseIndex<E> {
    /// Creates an index whose file holds `written` entries, ending with `last`.
    pub(crate) const fn with_file(written: u32, last: Option<E>) -> Self {
        Self { written, last_written: last, tail: Vec::new() }
    }

    /// Returns the total number of entries.
    pub(crate) fn len(&self) -> u32 {
        self.written + self.tail.len() as u32
    }

    /// Returns the number of entries in the file.
    pub(crate) const fn written(&self) -> u32 {
        self.written
    }

    /// Returns the entries that are not written yet.
    pub(crate) fn tail(&self) -> &[E] {
        &self.tail
    }

    pub(crate) fn last(&self) -> Option<E> {
        self.tail.last().copied().or(self.last_written)
    }

    pub(crate) fn push(&mut self, entry: E) {
        self.tail.push(entry);
    }

    /// Returns `true` if enough entries have accumulated in memory to be written.
    pub(crate) fn is_spill_due(&self) -> bool {
        self.tail.len() >= TAIL_MAX
    }

    /// Writes the in-memory entries to the file. The first write creates or truncates the file. Does not
    /// sync.
    pub(crate) fn spill(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
        let file =
            disk.open(path, if self.written == 0 { OpenMode::Truncate } else { OpenMode::Existing })?;

        let mut bytes = Vec::with_capacity(self.tail.len() * E::SIZE);
        self.tail.iter().for_each(|entry| entry.encode(&mut bytes));
        let position = u64::from(self.written) * E::SIZE as u64;
        if !bytes.is_empty() {
            file.write_at(&[IoSlice::new(&bytes)], position)?;
        }

        self.last_written = self.last();
        self.written += self.tail.len() as u32;
        self.tail.clear();
        Ok(())
    }
}
