//! The marker file that makes a DeleteRecords durable.
//!
//! The log start offset checkpoint covers a whole log directory and is written once a minute. Until then, an
//! empty file in the partition directory, named after the offset, stands in for it at a cost that is
//! independent of the number of partitions. Like the checkpoint, the marker is validated against the leader
//! epochs (docs/design/recovery.md#checkpoints), so one that a truncation has made stale is harmless. Apache
//! Kafka ignores the file.

use std::path::Path;

use ottla_protocol::types::Offset;

use crate::error::StorageError;
use crate::io::{Disk, Entry, OpenMode};
use crate::layout::{log_start_marker_name, parse_log_start_marker};

/// Returns the highest marked offset among the entries of a partition directory.
pub(super) fn marked(entries: &[Entry]) -> Option<Offset> {
    entries.iter().filter_map(|entry| parse_log_start_marker(&entry.name)).max()
}

/// Creates the marker for `offset`. The caller syncs the directory.
pub(super) fn create_marker(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), StorageError> {
    disk.open(&dir.join(log_start_marker_name(offset)), OpenMode::Create).map(drop)
}

/// Removes the markers below `offset`. The marker for `offset` must be durable.
pub(super) fn remove_older_markers(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), StorageError> {
    for entry in disk.list(dir)? {
        if parse_log_start_marker(&entry.name).is_some_and(|marked| marked < offset) {
            disk.remove_file(&dir.join(&entry.name))?;
        }
    }
    Ok(())
}
