//! Repair of checkpoint entries and topic ids that a crash or a corrupt file has left ambiguous.

use std::path::Path;

use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, TopicId, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, replace_file};
use ottla_storage::layout::{PARTITION_METADATA, ReplicaDirKind, ReplicaDirName};
use ottla_storage::log_dir::{CheckpointKind, Checkpoints, LogDir};
use ottla_storage::partition_metadata::{self, PartitionMetadata};

/// Maximum number of bits that one corrupt base64 character changes in a topic id. Two random ids differ in
/// about 61.
const CORRUPT_BITS_MAX: u32 = 6;
/// Maximum length of a directory name. A name of this length may have been truncated.
const NAME_SIZE_MAX: usize = 255;

/// Removes the checkpoint entries of partitions that have a `-delete` directory. After a crash such an entry
/// may describe the deleted log, and would be applied to a new log of the same name. The change is durable
/// before the directories are removed.
pub(super) fn forget_deleted(
    dir: &LogDir,
    replica_dirs: &[(ReplicaDirName, std::path::PathBuf)],
    checkpoints: &mut Checkpoints,
) -> Result<(), StorageError> {
    let deleted: Vec<&ReplicaDirName> = replica_dirs
        .iter()
        .map(|(name, _)| name)
        .filter(|name| name.kind == ReplicaDirKind::Delete)
        .collect();
    if deleted.is_empty() {
        return Ok(());
    }

    // The name of a `-delete` directory may hold only the beginning of a long topic name.
    let is_deleted = |partition: &TopicPartition| {
        deleted.iter().any(|name| {
            let TopicPartition { topic, partition: index } = &name.topic_partition;
            let is_truncated = name.as_str().len() >= NAME_SIZE_MAX && partition.topic.starts_with(&**topic);
            *index == partition.partition && (partition.topic == *topic || is_truncated)
        })
    };
    forget(dir, checkpoints, is_deleted)
}

/// Removes the checkpoint entries of partitions without a directory, such as a corrupt replica that the
/// operator has removed. Otherwise, after a power loss, the refetched log would count as synced up to the old
/// recovery point, and a hole in it would go unnoticed.
pub(super) fn forget_absent(
    dir: &LogDir,
    replica_dirs: &[(ReplicaDirName, std::path::PathBuf)],
    checkpoints: &mut Checkpoints,
) -> Result<(), StorageError> {
    let is_live =
        |name: &&ReplicaDirName| matches!(name.kind, ReplicaDirKind::Current | ReplicaDirKind::Future);
    let present = replica_dirs
        .iter()
        .map(|(name, _)| name)
        .filter(is_live)
        .map(|name| &name.topic_partition)
        .collect_set();
    ignore_transient(forget(dir, checkpoints, |partition| !present.contains(partition)))
}

/// Durably removes the checkpoint entries for which `is_gone` returns `true`.
pub(super) fn forget(
    dir: &LogDir,
    checkpoints: &mut Checkpoints,
    is_gone: impl Fn(&TopicPartition) -> bool,
) -> Result<(), StorageError> {
    for (kind, entries) in [
        (CheckpointKind::RecoveryPoint, &mut checkpoints.recovery_points),
        (CheckpointKind::LogStartOffset, &mut checkpoints.log_start_offsets),
        (CheckpointKind::HighWatermark, &mut checkpoints.high_watermarks),
        (CheckpointKind::Cleaner, &mut checkpoints.cleaned),
    ] {
        let before = entries.len();
        entries.retain(|partition, _| !is_gone(partition));
        if entries.len() < before {
            dir.write_checkpoint(kind, entries.iter().map(|(partition, offset)| (partition, *offset)))?;
        }
    }
    Ok(())
}

/// Lowers each recovery point to its partition's high watermark, in memory and in the file.
///
/// Checkpoint files have no checksum, and a recovery point that is too high would hide torn batches. The high
/// watermark is a safe bound: a sole replica has synced up to it, and a replicated log can fetch missing
/// records again. The file must be lowered too, or after the next crash a log that was scanned and truncated
/// in between could look as if it had been closed cleanly.
pub(super) fn lower_recovery_points(dir: &LogDir, checkpoints: &mut Checkpoints) -> Result<(), StorageError> {
    let Checkpoints { recovery_points, high_watermarks, .. } = checkpoints;
    let mut is_changed = false;
    for (partition, recovery_point) in recovery_points.iter_mut() {
        if let Some(high_watermark) = high_watermarks.get(partition)
            && *high_watermark < *recovery_point
        {
            *recovery_point = *high_watermark;
            is_changed = true;
        }
    }

    if is_changed {
        let entries = recovery_points.iter().map(|(partition, offset)| (partition, *offset));
        ignore_transient(dir.write_checkpoint(CheckpointKind::RecoveryPoint, entries))?;
    }
    Ok(())
}

/// Logs and ignores a transient write error, so that a broker can start on a full disk.
fn ignore_transient(written: Result<(), StorageError>) -> Result<(), StorageError> {
    match written {
        Err(error) if error.is_transient() => {
            tracing::warn!(%error, "failed to update checkpoint files; starting anyway");
            Ok(())
        }
        written => written,
    }
}

/// Rewrites a replica's `partition.metadata` if it is corrupt, and returns `true` if it did. `was_synced`
/// means that the file had reached the disk, so that a crash cannot explain its absence.
///
/// The file is corrupt if it has no id, or an id within a few bits of that of the topic with the directory's
/// name. A directory with any other id is left unchanged.
///
/// Without an id, the directory may belong to a topic that was deleted and recreated while this broker was
/// down. Such a broker is neither in the ISR nor in the ELR of the new topic, so the directory is adopted
/// only if this broker is in one of them; otherwise other replicas have the records. Kafka treats every
/// directory without an id as stray (`LogManager.isStrayKraftReplica`), even if it holds the only copy.
pub(crate) fn repair_topic_id(
    disk: &dyn Disk,
    image: &MetadataImage,
    node_id: BrokerId,
    name: &ReplicaDirName,
    path: &Path,
    was_synced: bool,
) -> Result<bool, StorageError> {
    let Some(topic) = image.topics.by_name(&name.topic_partition.topic) else { return Ok(false) };

    let differing_bits = |id: TopicId| (id.0.as_u128() ^ topic.id.0.as_u128()).count_ones();
    let is_corrupt = match partition_metadata::read(disk, path)? {
        PartitionMetadata::Known(id) => (1..=CORRUPT_BITS_MAX).contains(&differing_bits(id)),
        PartitionMetadata::Missing | PartitionMetadata::Unreadable => {
            let partition = topic.partition(name.topic_partition.partition);
            // The registration at startup may have moved this broker out of the ISR.
            let eligible = |partition: &PartitionRegistration| {
                let sets = [&partition.isr, &partition.elr, &partition.last_known_elr];
                sets.iter().any(|set| set.contains(&node_id)) || partition.candidates.get(node_id).is_some()
            };
            was_synced && partition.is_some_and(|partition| eligible(partition))
        }
    };

    if is_corrupt {
        let file = path.join(PARTITION_METADATA);
        tracing::warn!(path = %file.display(), topic_id = %topic.id, "rewriting corrupt partition.metadata");
        replace_file(disk, &file, partition_metadata::format(topic.id).as_bytes())?;
    }
    Ok(is_corrupt)
}
