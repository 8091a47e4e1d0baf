//! The marker file that makes a DeleteRecords durable.
//!
//! The log start offset checkpoint covers a whole log directory and is written once a minute. An empty file in the
//! partition directory, named for the offset, stands in for it, and costs nothing that grows with the number of
//! partitions. Like the checkpoint, it counts only as far as the leader epochs agree (docs/decisions/0018), so a
//! marker that a truncation has made stale does no harm. Apache Kafka ignores the file.

use std::path::Path;

use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{log_start_of_mark, mark_of_log_start};

/// The highest marked offset among the entries of a partition directory.
pub(super) fn marked(entries: &[Entry]) -> Option<Offset> {
    entries.iter().filter_map(|entry| log_start_of_mark(&entry.name)).max()
}

/// Creates the marker for `offset`. The caller syncs the directory.
pub(super) fn mark(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), StorageError> {
    disk.open(&dir.join(mark_of_log_start(offset)), OpenMode::Create).map(drop)
}

/// Removes the markers below `offset`, whose own marker must be on the disk.
pub(super) fn remove_older_marks(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), StorageError> {
    for entry in disk.list(dir)? {
        if log_start_of_mark(&entry.name).is_some_and(|marked| marked < offset) {
            disk.remove_file(&dir.join(&entry.name))?;
        }
    }
    Ok(())
}
