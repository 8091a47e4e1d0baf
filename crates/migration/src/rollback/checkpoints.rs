//! The checkpoint files of a log directory that returns to Kafka.
//!
//! Their entries name no topic id, so Kafka would apply those of a deleted topic to its successor. They must
//! also take over what Ottla's marker files state, because Kafka ignores those.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_protocol::types::{Offset, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::checkpoint::{CheckpointError, read_epochs, read_offsets, write_offsets};
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LEADER_EPOCH_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT,
    RECOVERY_POINT_CHECKPOINT, ReplicaDirKind, log_start_marker_name, parse_log_start_marker,
    parse_truncation_marker,
};

use super::replicas::Placement;

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Copies the log start offsets of the directories that will be set aside into marker files, so that deleted
/// records stay deleted if a directory returns.
pub(super) fn mark_log_starts(
    disk: &dyn Disk,
    log_dir: &Path,
    placement: &Placement,
) -> Result<(), StorageError> {
    let starts = valid(read_offsets(disk, &log_dir.join(LOG_START_OFFSET_CHECKPOINT)))?.unwrap_or_default();
    for replica in &placement.set_aside {
        if replica.log_dir == log_dir
            && replica.name.kind == ReplicaDirKind::Current
            && let Some(start) = starts.get(&replica.name.topic_partition)
        {
            disk.open(&replica.path.join(log_start_marker_name(*start)), OpenMode::Create)?;
            disk.sync_dir(&replica.path)?;
        }
    }
    Ok(())
}

/// Limits the checkpoints to the kept directories, which must have their final names, and replaces the
/// markers by entries.
pub(super) fn rewrite(disk: &dyn Disk, log_dir: &Path, placement: &Placement) -> Result<(), StorageError> {
    let markers = Markers::read(disk, log_dir, placement)?;
    let names = [
        RECOVERY_POINT_CHECKPOINT,
        LOG_START_OFFSET_CHECKPOINT,
        HIGH_WATERMARK_CHECKPOINT,
        CLEANER_CHECKPOINT,
    ];
    for name in names {
        let path = log_dir.join(name);
        // Ottla treats a malformed checkpoint as empty, but Kafka takes the log directory offline.
        let stored = valid(read_offsets(disk, &path))?;
        let mut offsets = stored.clone().unwrap_or_default();
        offsets.retain(|partition, _| {
            placement.kept.get(partition).is_some_and(|replica| replica.log_dir == log_dir)
        });

        // A truncation marker lowers the recovery point, and a log start marker raises the log start offset.
        if name == RECOVERY_POINT_CHECKPOINT {
            for (partition, truncated) in &markers.truncations {
                offsets.entry(partition.clone()).and_modify(|offset| *offset = (*offset).min(*truncated));
            }
        } else if name == LOG_START_OFFSET_CHECKPOINT {
            for (partition, start) in &markers.log_starts {
                let offset = offsets.entry(partition.clone()).or_insert(*start);
                *offset = (*offset).max(*start);
            }
        }

        if stored.as_ref() != Some(&offsets) {
            write_offsets(disk, &path, offsets.iter().map(|(partition, offset)| (partition, *offset)))?;
        }
    }

    // The markers are removed only after the checkpoints have their offsets.
    markers.files.iter().try_for_each(|path| disk.remove_file(path).map(drop))
}

/// The marker files in the kept directories of one log directory.
#[derive(Default)]
struct Markers {
    truncations: Offsets,
    log_starts: Offsets,
    files: Vec<PathBuf>,
}

impl Markers {
    fn read(disk: &dyn Disk, log_dir: &Path, placement: &Placement) -> Result<Self, StorageError> {
        let mut markers = Self::default();
        for replica in placement.kept_in(log_dir) {
            let dir = replica.served_path();
            let partition = &replica.name.topic_partition;
            let entries = disk.list(&dir)?;
            let names = || entries.iter().map(|entry| entry.name.as_str());
            if let Some(offset) = names().filter_map(parse_truncation_marker).min() {
                markers.truncations.insert(partition.clone(), offset);
            }

            // As at Ottla's startup, the leader epochs must confirm the marker
            // (docs/design/recovery.md#checkpoints).
            if let Some(offset) = names().filter_map(parse_log_start_marker).max()
                && let Some(Some(epochs)) = valid(read_epochs(disk, &dir.join(LEADER_EPOCH_CHECKPOINT)))?
                && let Some(first) = epochs.first()
            {
                markers.log_starts.insert(partition.clone(), offset.min(first.start_offset));
            }

            let is_marker =
                |name: &&str| parse_truncation_marker(name).or(parse_log_start_marker(name)).is_some();
            markers.files.extend(names().filter(is_marker).map(|name| dir.join(name)));
        }
        Ok(markers)
    }
}

/// Returns the content of a checkpoint, or `None` if it is malformed.
fn valid<T>(result: Result<T, CheckpointError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(CheckpointError::Storage(error)) if !error.is_corruption() => Err(error),
        result => Ok(result.ok()),
    }
}
