//! The aborted transactions of a log, read from its transaction indexes for a compaction pass on another
//! thread.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::types::Offset;

use super::CleanError;
use crate::index::transaction::{self, AbortedTransactionEntry};
use crate::io::{Disk, read_file};
use crate::layout::{FileKind, FileName};

/// Maximum size of a transaction index in bytes, enough for 7 million entries.
const FILE_SIZE_MAX: u64 = 256 << 20;

/// The entries of a segment's transaction index, loaded lazily.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IndexedAborts {
    /// The loaded entries. Empty if the segment has no index.
    Known(Vec<AbortedTransactionEntry>),
    /// The entries must be read from the file.
    InFile,
}

/// The transaction indexes of all segments of a log, by base offset.
#[derive(Debug)]
pub(crate) struct AbortedTransactions(BTreeMap<Offset, IndexedAborts>);

impl AbortedTransactions {
    pub(crate) const fn new(indexes: BTreeMap<Offset, IndexedAborts>) -> Self {
        Self(indexes)
    }

    /// Returns the aborted transactions that overlap the offsets `from..to`.
    ///
    /// Source: Kafka `LocalLog.collectAbortedTransactions`.
    pub(super) fn between(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransactionEntry>, CleanError> {
        let mut found = Vec::new();

        // A transaction is indexed in the segment of its abort marker. So the search starts at the segment
        // that contains `from`, and may have to continue beyond the one that contains `to`.
        let first = self.0.range(..=from).next_back().map_or(from, |(base_offset, _)| *base_offset);
        for (base_offset, index) in self.0.range_mut(first..) {
            for entry in entries(disk, dir, *base_offset, index)? {
                if entry.last_offset >= from && entry.first_offset < to {
                    found.push(*entry);
                }

                // Later entries are of transactions that start at or after this entry's last stable offset.
                if entry.last_stable_offset >= to {
                    return Ok(found);
                }
            }
        }

        Ok(found)
    }
}

/// Returns the entries of one segment's `index`, which is loaded from its file on first use.
fn entries<'a>(
    disk: &dyn Disk,
    dir: &Path,
    base_offset: Offset,
    index: &'a mut IndexedAborts,
) -> Result<&'a [AbortedTransactionEntry], CleanError> {
    if *index == IndexedAborts::InFile {
        let path = FileName::live(base_offset, FileKind::TransactionIndex).in_dir(dir);
        let bytes = read_file(disk, &path, FILE_SIZE_MAX)?.unwrap_or_default();
        let entries = transaction::entries(&bytes, base_offset);

        // The file exists only if it had an entry, so an empty one is corrupt.
        let entries = entries.ok().filter(|entries| !entries.is_empty());
        *index = IndexedAborts::Known(entries.ok_or(CleanError::TransactionIndex { base_offset })?);
    }

    let IndexedAborts::Known(entries) = index else { unreachable!("loaded above") };
    Ok(entries)
}
