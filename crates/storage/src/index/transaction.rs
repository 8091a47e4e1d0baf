//! The transaction index: the aborted transactions whose markers are in the segment, so that `read_committed`
//! consumers can skip their records. A segment without any has no file.
//!
//! ```text
//! i16 version (0) | i64 producer id | i64 first offset | i64 marker offset | i64 last stable offset
//! ```
//!
//! Source: KIP-98; Kafka `TransactionIndex`, `AbortedTxn`.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::types::{Offset, ProducerId};

use crate::error::StorageError;
use crate::io::{Disk, OpenMode, read_file};

const VERSION: i16 = 0;
const ENTRY_SIZE: usize = 2 + 4 * 8;
/// Maximum size of the file in bytes, enough for 7 million entries.
const FILE_SIZE_MAX: u64 = 256 << 20;

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransactionEntry {
    /// The producer.
    pub producer_id: ProducerId,
    /// First offset of the transaction in this partition.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
    /// Last stable offset after the marker was written. No later entry covers offsets below it.
    pub last_stable_offset: Offset,
}

impl AbortedTransactionEntry {
    pub(crate) fn encode(self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        for field in [self.producer_id.0, self.first_offset.0, self.last_offset.0, self.last_stable_offset.0]
        {
            bytes.extend_from_slice(&field.to_be_bytes());
        }
    }
}

/// A malformed transaction index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionIndexError {
    /// An entry has an unsupported version.
    #[error("unknown version {version} of entry {index} of the transaction index")]
    Version {
        /// Index of the entry.
        index: usize,
        /// Its version.
        version: i16,
    },
    /// An entry's offsets are inconsistent with each other, with the previous entry, or with the segment.
    #[error("entry {index} of the transaction index is out of order")]
    Order {
        /// Index of the entry.
        index: usize,
    },
}

/// Decodes all entries of the index of the segment at `base_offset`. Like Kafka, ignores an incomplete entry
/// at the end.
pub fn entries(
    bytes: &[u8],
    base_offset: Offset,
) -> Result<Vec<AbortedTransactionEntry>, TransactionIndexError> {
    let mut entries: Vec<AbortedTransactionEntry> = Vec::new();
    for (index, bytes) in bytes.as_chunks::<ENTRY_SIZE>().0.iter().enumerate() {
        let version = i16::from_be_bytes([bytes[0], bytes[1]]);
        if version != VERSION {
            return Err(TransactionIndexError::Version { index, version });
        }

        let field = |at: usize| i64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let entry = AbortedTransactionEntry {
            producer_id: ProducerId(field(2)),
            first_offset: Offset(field(10)),
            last_offset: Offset(field(18)),
            last_stable_offset: Offset(field(26)),
        };

        let ascends = entries.last().is_none_or(|last| entry.last_offset > last.last_offset);
        if !ascends || entry.last_offset < base_offset || entry.first_offset >= entry.last_offset {
            return Err(TransactionIndexError::Order { index });
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// The transaction index of one segment.
#[derive(Debug, Default)]
pub(crate) struct TransactionIndex {
    /// All entries, once they have been loaded or the segment is being written.
    entries: Option<Vec<AbortedTransactionEntry>>,
    /// Number of entries in the file.
    written: usize,
    /// The file exists.
    has_file: bool,
}

impl TransactionIndex {
    /// Creates the index of an existing segment. The file, if any, is read on demand.
    pub(crate) const fn on_disk(has_file: bool) -> Self {
        Self { entries: None, written: 0, has_file }
    }

    pub(crate) const fn has_file(&self) -> bool {
        self.has_file
    }

    /// Returns `true` if the index is known to be empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.as_ref().map_or(!self.has_file, Vec::is_empty)
    }

    /// Returns the entries, reading them if necessary. Returns `Ok(Err)` if the file is malformed.
    pub(crate) fn load(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        base_offset: Offset,
    ) -> Result<Result<&[AbortedTransactionEntry], TransactionIndexError>, StorageError> {
        if self.entries.is_none() {
            let bytes = if self.has_file { read_file(disk, path, FILE_SIZE_MAX)? } else { None };
            match entries(&bytes.unwrap_or_default(), base_offset) {
                Ok(entries) => {
                    self.written = entries.len();
                    self.entries = Some(entries);
                }
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(self.loaded()))
    }

    /// Returns the entries if they are known without reading the file.
    pub(crate) fn known(&self) -> Option<&[AbortedTransactionEntry]> {
        match &self.entries {
            Some(entries) => Some(entries),
            None if self.has_file => None,
            None => Some(&[]),
        }
    }

    /// Returns the entries that are in memory.
    pub(crate) fn loaded(&self) -> &[AbortedTransactionEntry] {
        self.entries.as_deref().unwrap_or_default()
    }

    /// Replaces all entries. The next spill rewrites the file.
    pub(crate) fn replace(&mut self, entries: Vec<AbortedTransactionEntry>) {
        self.entries = Some(entries);
        self.written = 0;
    }

    /// Drops the in-memory entries if all of them are in the file.
    pub(crate) fn release(&mut self) {
        if self.entries.as_ref().is_some_and(|entries| self.written == entries.len()) {
            self.entries = None;
        }
    }

    /// Appends an entry. Panics if the existing entries are not known.
    pub(crate) fn push(&mut self, entry: AbortedTransactionEntry) {
        assert!(self.known().is_some(), "existing entries must be loaded before a push");
        self.entries.get_or_insert_default().push(entry);
    }

    /// Writes any entries that are not yet in the file. Does not sync.
    pub(crate) fn spill(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
        let Some(entries) = &self.entries else { return Ok(()) };
        if self.written == entries.len() {
            return Ok(());
        }

        let mode = if self.written == 0 { OpenMode::Truncate } else { OpenMode::Existing };
        let file = disk.open(path, mode)?;
        let mut bytes = Vec::with_capacity((entries.len() - self.written) * ENTRY_SIZE);
        entries[self.written..].iter().for_each(|entry| entry.encode(&mut bytes));
        file.write_at(&[IoSlice::new(&bytes)], (self.written * ENTRY_SIZE) as u64)?;

        self.written = entries.len();
        self.has_file = true;
        Ok(())
    }

    /// Removes the entries whose markers are at or after `offset`. The entries must be loaded.
    pub(crate) fn truncate(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let Some(entries) = &mut self.entries else { return Ok(()) };
        let count = entries.partition_point(|entry| entry.last_offset < offset);
        entries.truncate(count);
        if count < self.written {
            self.written = count;
            disk.open(path, OpenMode::Existing)?.set_len((count * ENTRY_SIZE) as u64)?;
        }
        Ok(())
    }

    /// Removes all entries and the file, before a scan from the start of the segment.
    pub(crate) fn reset(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
        if self.has_file {
            disk.remove_file(path)?;
        }
        *self = Self { entries: Some(Vec::new()), written: 0, has_file: false };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::SimulatedDisk;

    fn entry(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedTransactionEntry {
        AbortedTransactionEntry {
            producer_id: ProducerId(producer_id),
            first_offset: Offset(first_offset),
            last_offset: Offset(last_offset),
            last_stable_offset: Offset(last_offset + 1),
        }
    }

    fn load(index: &mut TransactionIndex, disk: &SimulatedDisk, path: &Path) -> Vec<AbortedTransactionEntry> {
        index.load(disk, path, Offset(10)).unwrap().unwrap().to_vec()
    }

    #[test]
    fn entries_are_appended_read_and_truncated() {
        let disk = SimulatedDisk::new(0);
        let path = Path::new("/a.txnindex");
        let mut index = TransactionIndex::default();
        index.spill(&disk, path).unwrap();
        assert_eq!(disk.contents(path), None, "no entry, no file");
        index.push(entry(1, 10, 12));
        index.spill(&disk, path).unwrap();
        index.push(entry(2, 11, 15));
        index.push(entry(3, 16, 19));
        index.spill(&disk, path).unwrap();
        assert_eq!(disk.contents(path).unwrap().len(), 3 * 34);
        index.release();
        assert_eq!(load(&mut index, &disk, path), [entry(1, 10, 12), entry(2, 11, 15), entry(3, 16, 19)]);
        index.truncate(&disk, path, Offset(15)).unwrap();
        let mut again = TransactionIndex::on_disk(true);
        assert_eq!(load(&mut again, &disk, path), [entry(1, 10, 12)]);
        again.reset(&disk, path).unwrap();
        assert!(again.is_empty() && disk.contents(path).is_none());
    }

    #[test]
    fn corrupt_file_is_rejected() {
        let mut bytes = Vec::new();
        entry(1, 10, 12).encode(&mut bytes);
        entry(2, 11, 15).encode(&mut bytes);
        assert_eq!(entries(&bytes, Offset(10)).map(|entries| entries.len()), Ok(2));
        assert_eq!(entries(&bytes[..60], Offset(10)).map(|entries| entries.len()), Ok(1), "a torn entry");
        assert_eq!(
            entries(&[0; ENTRY_SIZE], Offset(0)),
            Err(TransactionIndexError::Order { index: 0 }),
            "zeros left by a power loss"
        );
        assert_eq!(entries(&bytes, Offset(13)), Err(TransactionIndexError::Order { index: 0 }));
        let mut wrong = bytes.clone();
        wrong[34 + 25] = 1;
        assert_eq!(entries(&wrong, Offset(10)), Err(TransactionIndexError::Order { index: 1 }));
        bytes[1] = 7;
        assert_eq!(entries(&bytes, Offset(10)), Err(TransactionIndexError::Version { index: 0, version: 7 }));
    }
}
