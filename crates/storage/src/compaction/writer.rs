//! Writer of a cleaned segment, which keeps its `.cleaned` names until it is complete and synced.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::index::transaction::AbortedTransactionEntry;
use crate::io::{Disk, DiskFile, OpenMode, StorageError};
use crate::layout::{FileKind, FileName, FileState};
use crate::segment::Segment;

/// Size of the write buffer in bytes.
const BUFFER_SIZE: usize = 256 << 10;
/// Number of bytes written between syncs. One large sync at the end would delay the syncs of other logs.
const SYNC_SIZE: u64 = 8 << 20;

/// A `.cleaned` segment being written.
#[derive(Debug)]
pub(super) struct CleanedSegment {
    /// Indexes and sizes, including the batches that are still buffered.
    segment: Segment,
    /// The offset after the last batch.
    end_offset: Offset,
    file: Arc<dyn DiskFile>,
    /// Batches that are not written yet.
    buffer: Vec<u8>,
    /// Number of bytes that have been written to `file`.
    written: u64,
    /// Number of those bytes that have been synced.
    synced: u64,
    index_interval_bytes: u32,
}

impl CleanedSegment {
    /// Creates an empty segment, removing any files left by an earlier attempt.
    pub(super) fn create(
        disk: &dyn Disk,
        dir: &Path,
        base_offset: Offset,
        index_interval_bytes: u32,
    ) -> Result<Self, StorageError> {
        for kind in FileKind::OF_SEGMENT {
            disk.remove_file(&cleaned(base_offset, kind).in_dir(dir))?;
        }

        Ok(Self {
            segment: Segment::new(base_offset, Timestamp::NONE, 0),
            end_offset: base_offset,
            file: disk.open(&cleaned(base_offset, FileKind::Log).in_dir(dir), OpenMode::Truncate)?,
            buffer: Vec::new(),
            written: 0,
            synced: 0,
            index_interval_bytes,
        })
    }

    /// Returns the offset after the last batch, at which a further segment begins.
    pub(super) const fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Returns `true` if `size` more bytes fit into `size_max`. An empty segment takes any batch.
    pub(super) fn has_room(&self, size: usize, size_max: u32) -> bool {
        self.segment.size == 0 || u64::from(self.segment.size) + size as u64 <= u64::from(size_max)
    }

    /// Appends a batch, which must come after the last one, and for which the segment [has
    /// room](Self::has_room).
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let header = AnyHeader::parse(bytes).expect("the batch is complete");
        self.end_offset = header.next_offset();
        self.segment.on_batch_written(&header, self.index_interval_bytes);
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_SIZE {
            self.write()?;
        }
        Ok(())
    }

    /// Adds an aborted transaction to the index.
    pub(super) fn push_aborted(&mut self, entry: AbortedTransactionEntry) {
        self.segment.transactions.push(entry);
    }

    /// Writes the remaining batches and the indexes, and syncs everything under the `.cleaned` names. Sets
    /// the log file's modification time to `modified`.
    pub(super) fn finish(
        mut self,
        disk: &dyn Disk,
        dir: &Path,
        modified: Timestamp,
    ) -> Result<Segment, StorageError> {
        self.write()?;
        let base_offset = self.segment.base_offset;
        self.segment.index_max_timestamp();
        self.segment.spill_as(disk, |kind| cleaned(base_offset, kind).in_dir(dir))?;
        disk.set_modified(&cleaned(base_offset, FileKind::Log).in_dir(dir), modified)?;

        // Recovery trusts a file with a `.swap` name, so every file must be durable before the first rename.
        self.file.sync_data()?;
        for kind in self.segment.file_kinds().filter(|kind| *kind != FileKind::Log) {
            disk.open(&cleaned(base_offset, kind).in_dir(dir), OpenMode::Existing)?.sync_data()?;
        }
        disk.sync_dir(dir)?;

        self.segment.release();
        self.segment.is_synced = true;
        Ok(self.segment)
    }

    fn write(&mut self) -> Result<(), StorageError> {
        if !self.buffer.is_empty() {
            self.file.write_at(&[IoSlice::new(&self.buffer)], self.written)?;
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }

        if self.written - self.synced >= SYNC_SIZE {
            self.file.sync_data()?;
            self.synced = self.written;
        }
        Ok(())
    }
}

/// Returns the `.cleaned` name of a segment file.
pub(crate) const fn cleaned(offset: Offset, kind: FileKind) -> FileName {
    FileName { offset, kind, state: FileState::Cleaned }
}
