//! The ids of the topics whose deletion a node has read in the committed metadata log.
//!
//! A snapshot of the metadata does not record deletions: it merely lacks the topic. But metadata that was
//! restored from a backup also lacks every topic that is newer than the backup. So a missing topic proves
//! nothing, and this file is the evidence on which the remote segments of a topic are deleted
//! (docs/design/recovery.md#evidence).

use std::path::Path;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use crate::error::StorageError;
use crate::io::{Disk, read_file, replace_file};
use crate::layout::DELETED_TOPICS;

/// Maximum number of ids in the file. The oldest ones are dropped.
const COUNT_MAX: usize = 10_000;
const FILE_SIZE_MAX: u64 = 1 << 20;

/// Returns the ids in the file of the metadata directory `dir`, oldest first. Blocks on disk I/O.
pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Vec<TopicId>, StorageError> {
    let bytes = read_file(disk, &dir.join(DELETED_TOPICS), FILE_SIZE_MAX)?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(|line| line.parse().ok().map(TopicId)).collect())
}

/// Adds ids to the file durably. Blocks on disk I/O.
pub fn add(disk: &dyn Disk, dir: &Path, added: &[TopicId]) -> Result<(), StorageError> {
    let mut ids = read(disk, dir)?;
    let known: std::collections::BTreeSet<_> = ids.iter().copied().collect_set();
    let count = ids.len();
    ids.extend(added.iter().filter(|id| !known.contains(id)));
    if ids.len() == count {
        return Ok(());
    }

    let lines: Vec<_> =
        ids[ids.len().saturating_sub(COUNT_MAX)..].iter().map(|id| format!("{id}\n")).collect();
    replace_file(disk, &dir.join(DELETED_TOPICS), lines.concat().as_bytes())
}
