//! The recognition of the batches that a corrupt range had, among those of the journal or another replica.
//!
//! Such a source may also have batches that compaction has removed from this log. One of those in the place
//! of the range could bring back a deleted key.

use std::ops::Range;
use std::path::Path;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::{ATTRIBUTES_OFFSET, LENGTH_OFFSET, LOG_OVERHEAD};

use super::CorruptRange;
use super::patch::CRC;
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::layout::{COMPACTION_MARKER, FileKind, FileName};

impl CorruptRange {
    /// Returns those of the `journaled` batches that this range certainly had. They must be in order, and
    /// have offsets of the range. Blocks on disk I/O.
    ///
    /// Errors: the disk fails.
    pub fn select_lost_batches(
        &self,
        disk: &dyn Disk,
        journaled: Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, StorageError> {
        if journaled.is_empty() || !may_be_cleaned(disk, &self.path)? {
            return Ok(journaled);
        }

        // If the batches begin with the range and fill it, compaction has removed nothing.
        let begins_range =
            BatchHeader::parse(&journaled[0]).is_ok_and(|first| first.base_offset == self.offset);
        let size: u64 = journaled.iter().map(|batch| batch.len() as u64).sum();
        if begins_range && size == self.to - self.from {
            return Ok(journaled);
        }

        // Otherwise follow the stored headers, for as long as each resembles one of the batches.
        let file = disk.open(&self.path, OpenMode::ReadOnly)?;
        let mut position = self.from;
        let mut candidates = &journaled[..];
        let mut lost = Vec::new();
        while let Some(index) = find_lost_batch(&*file, position..self.to, candidates)? {
            position += candidates[index].len() as u64;
            lost.push(candidates[index].clone());
            candidates = &candidates[index + 1..];
        }
        Ok(lost)
    }
}

/// Returns the index of the one of `batches` with which the corrupt `bytes` of `file` began. It has the
/// stored CRC or base offset, and either the stored length or the size of all the bytes.
///
/// Errors: the disk fails.
pub(super) fn find_lost_batch(
    file: &dyn DiskFile,
    bytes: Range<u64>,
    batches: &[Vec<u8>],
) -> Result<Option<usize>, StorageError> {
    let mut head = [0; ATTRIBUTES_OFFSET];
    file.read_at(&mut head, bytes.start)?;

    let size = (bytes.end - bytes.start) as usize;
    let has_stored_length =
        |batch: &[u8]| batch[LENGTH_OFFSET..LOG_OVERHEAD] == head[LENGTH_OFFSET..LOG_OVERHEAD];
    let fits = |batch: &[u8]| batch.len() == size || (batch.len() < size && has_stored_length(batch));

    // The CRC counts more, because a flipped bit may have turned the offset into a neighbor's.
    let likeness = |batch: &[u8]| (batch[CRC] == head[CRC], batch[..LENGTH_OFFSET] == head[..LENGTH_OFFSET]);
    let alike =
        batches.iter().enumerate().filter(|(_, batch)| fits(batch) && likeness(batch) != (false, false));
    Ok(alike.max_by_key(|(_, batch)| likeness(batch)).map(|(index, _)| index))
}

/// Returns `true` if the cleaner may have rewritten the `segment` file. It spares the last one of a log.
fn may_be_cleaned(disk: &dyn Disk, segment: &Path) -> Result<bool, StorageError> {
    let dir = segment.parent().unwrap_or(Path::new("."));
    let entries = disk.list(dir)?;

    let names = entries.iter().filter_map(|entry| FileName::parse(&entry.name));
    let last = names.filter(|name| *name == FileName::live(name.offset, FileKind::Log)).max();
    let is_last = last.is_some_and(|last| last.in_dir(dir) == segment);

    Ok(!is_last && entries.iter().any(|entry| entry.name == COMPACTION_MARKER))
}
