//! Dumps and verifies the files of a log (`ottla log dump`).
//!
//! The text format is that of Kafka's `DumpLogSegments`, so the outputs can be compared. Every item also has
//! a JSON form.

mod items;
mod log_file;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::path::Path;

use ottla_protocol::types::Offset;

use crate::checkpoint::{CheckpointError, read_epochs};
use crate::error::StorageError;
use crate::index::transaction::TransactionIndexError;
use crate::index::{offset, time, transaction};
use crate::io::{Disk, read_file};
use crate::layout::{CHECKPOINT_SUFFIX, FileKind, FileName, LEADER_EPOCH_CHECKPOINT, SnapshotName};
use crate::producer_state::snapshot::{self, SnapshotError};
pub use items::{BatchItem, ControlItem, DumpItem, RecordItem};

/// Maximum size in bytes of an index, snapshot or checkpoint file. Log files are read batch by batch and have
/// no such limit.
const FILE_SIZE_MAX: u64 = 256 << 20;

/// Options that control the detail of a dump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DumpOptions {
    /// Dump every record, not only the batches (`--deep-iteration`).
    pub records: bool,
    /// Maximum number of bytes to read from a log file (`--max-bytes`).
    pub max_bytes: Option<u32>,
    /// Report only problems (`--verify-index-only`).
    pub verify_only: bool,
}

/// Failure to dump a file.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The file name is not that of any file of a log.
    #[error("{0} is not a log file")]
    UnknownFile(String),
    /// A malformed producer snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A malformed transaction index.
    #[error(transparent)]
    TransactionIndex(#[from] TransactionIndexError),
    /// A malformed checkpoint.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Passes each item of a file to `visit`, which may stop the dump, and verifies the items. Returns the
/// problems found.
pub fn dump(
    disk: &dyn Disk,
    path: &Path,
    options: &DumpOptions,
    visit: &mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
) -> Result<Vec<String>, DumpError> {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if name == LEADER_EPOCH_CHECKPOINT {
        let epochs = read_epochs(disk, path)?.unwrap_or_default();
        return Ok(visit_all(epochs.into_iter().map(DumpItem::Epoch), visit));
    }

    // A snapshot of the metadata log consists of batches, as a segment does.
    if name.ends_with(CHECKPOINT_SUFFIX) {
        let start = SnapshotName::parse(name).map_or(DumpItem::Bootstrap, DumpItem::Snapshot);
        return log_file::dump(disk, path, &start, options, visit);
    }

    let Some(file) = FileName::parse(name) else { return Err(DumpError::UnknownFile(name.to_owned())) };
    match file.kind {
        FileKind::Log => log_file::dump(disk, path, &DumpItem::LogStart(file.offset), options, visit),
        FileKind::OffsetIndex => dump_offset_index(disk, path, file, options, visit),
        FileKind::TimeIndex => dump_time_index(disk, path, file, options, visit),
        FileKind::TransactionIndex => {
            let entries = transaction::entries(&content(disk, path)?, file.offset)?;
            Ok(visit_all(entries.into_iter().map(DumpItem::AbortedTransaction), visit))
        }
        FileKind::ProducerSnapshot => {
            let producers = snapshot::decode(&content(disk, path)?)?;
            Ok(visit_all(producers.into_iter().map(DumpItem::Producer), visit))
        }
    }
}

fn content(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, StorageError> {
    match read_file(disk, path, FILE_SIZE_MAX)? {
        Some(bytes) => Ok(bytes),
        None => Err(StorageError::new(crate::io::Operation::Open, path, std::io::ErrorKind::NotFound)),
    }
}

fn visit_all(
    items: impl Iterator<Item = DumpItem>,
    visit: &mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
) -> Vec<String> {
    for item in items {
        if visit(&item).is_break() {
            break;
        }
    }
    Vec::new()
}

/// Dumps an offset index. Every entry must point to the batch that ends with the entry's offset.
fn dump_offset_index(
    disk: &dyn Disk,
    path: &Path,
    file: FileName,
    options: &DumpOptions,
    visit: &mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
) -> Result<Vec<String>, DumpError> {
    let bytes = content(disk, path)?;
    let mut problems = uneven(bytes.len(), 8);
    let batches = log_file::Headers::open(disk, &log_path(path, file))?;

    let mut last = None;
    for entry in offset::entries(&bytes) {
        if last.is_some_and(|last| last >= entry.relative_offset) {
            // An index that is being written, or was when the process died, ends with zeros.
            if entry.relative_offset != 0 {
                problems.push("offsets do not ascend".to_owned());
            }
            break;
        }
        last = Some(entry.relative_offset);

        let offset = file.offset.plus(i64::from(entry.relative_offset));
        match batches.at(entry.position)? {
            Some(header) if header.last_offset() == offset => {}
            Some(header) => {
                problems.push(format!("index offset {offset}, log offset {}", header.last_offset()))
            }
            None => {
                problems.push(format!("no batch at position {} of index offset {offset}", entry.position))
            }
        }

        if !options.verify_only
            && visit(&DumpItem::OffsetEntry { offset, position: entry.position }).is_break()
        {
            break;
        }
    }
    Ok(problems)
}

/// Dumps a time index. Every entry must hold the largest timestamp up to and including the batch that ends
/// with the entry's offset.
fn dump_time_index(
    disk: &dyn Disk,
    path: &Path,
    file: FileName,
    options: &DumpOptions,
    visit: &mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
) -> Result<Vec<String>, DumpError> {
    let bytes = content(disk, path)?;
    let mut problems = uneven(bytes.len(), 12);
    let mut batches = log_file::Headers::open(disk, &log_path(path, file))?.cursor();
    let mut last_timestamp = None;
    let mut largest_timestamp = None;

    for entry in time::entries(&bytes) {
        if last_timestamp.is_some_and(|last| last >= entry.timestamp) {
            // An index that is being written, or was when the process died, ends with zeros.
            let is_padding = entry.relative_offset == 0 && entry.timestamp.0 == 0;
            if !is_padding {
                problems.push(format!("timestamp {} does not ascend", entry.timestamp));
            }
            break;
        }
        last_timestamp = Some(entry.timestamp);

        // The entries ascend, so one pass over the batches serves all of them.
        let offset = file.offset.plus(i64::from(entry.relative_offset));
        let mut found = None;
        while let Some(header) = batches.next()? {
            largest_timestamp = largest_timestamp.max(Some(header.max_timestamp()));
            if header.last_offset() >= offset {
                found = Some(header.last_offset());
                break;
            }
        }

        if found != Some(offset) {
            problems.push(format!(
                "indexed offset {offset}, found log offset {}",
                found.unwrap_or(Offset::UNKNOWN)
            ));
        } else if largest_timestamp != Some(entry.timestamp) {
            let in_log = largest_timestamp.unwrap_or_default();
            problems.push(format!("index timestamp {}, log timestamp {in_log}", entry.timestamp));
        }

        let item = DumpItem::TimeEntry { timestamp: entry.timestamp, offset };
        if !options.verify_only && visit(&item).is_break() {
            break;
        }
    }
    Ok(problems)
}

/// Returns a problem if an index file of `size` bytes ends with a partial entry.
fn uneven(size: usize, entry_size: usize) -> Vec<String> {
    let rest = size % entry_size;
    if rest == 0 { Vec::new() } else { vec![format!("{size} bytes are not a multiple of {entry_size}")] }
}

fn log_path(path: &Path, file: FileName) -> std::path::PathBuf {
    FileName::live(file.offset, FileKind::Log).in_dir(path.parent().unwrap_or(Path::new(".")))
}
