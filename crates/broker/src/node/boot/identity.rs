//! Whose a folder and a checkpoint entry are, where a crash or a damaged file leaves it open.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::types::{BrokerId, TopicId};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, replace_file};
use ottla_storage::layout::{PARTITION_METADATA, ReplicaDirKind, ReplicaDirName, TopicPartition};
use ottla_storage::log_dir::{CheckpointKind, Checkpoints, LogDir};
use ottla_storage::partition_metadata::{self, PartitionMetadata};

/// Two random ids differ in 61 bits; a damaged character of the text changes 6 at most.
const DAMAGED_BITS_MAX: u32 = 6;
/// A folder's name of this length may have been cut.
const NAME_SIZE_MAX: usize = 255;

/// Forgets what the checkpoint files say of partitions whose deleted folders are still there: after a crash it may be true of the
/// deleted log, and would be taken for that of a new one of its name. Durable before the folders go.
pub(super) fn forget_deleted(
    dir: &LogDir,
    folders: &[(ReplicaDirName, std::path::PathBuf)],
    checkpoints: &mut Checkpoints,
) -> Result<(), StorageError> {
    let deleted: Vec<&ReplicaDirName> =
        folders.iter().map(|(name, _)| name).filter(|name| name.kind == ReplicaDirKind::Delete).collect();
    if deleted.is_empty() {
        return Ok(());
    }
    let is_deleted = |partition: &TopicPartition| {
        deleted.iter().any(|name| {
            let TopicPartition { topic, partition: index } = &name.topic_partition;
            let is_cut = name.as_str().len() >= NAME_SIZE_MAX && partition.topic.starts_with(&**topic);
            *index == partition.partition && (partition.topic == *topic || is_cut)
        })
    };
    forget(dir, checkpoints, is_deleted)
}

/// Forgets what the checkpoint files say of partitions without a folder, such as a damaged one that the operator has removed. After a
/// power cut the log that is fetched anew would be taken for synced as far as the old one was, and a hole in it for no loss.
pub(super) fn forget_absent(
    dir: &LogDir,
    folders: &[(ReplicaDirName, std::path::PathBuf)],
    checkpoints: &mut Checkpoints,
) -> Result<(), StorageError> {
    let is_live =
        |name: &&ReplicaDirName| matches!(name.kind, ReplicaDirKind::Current | ReplicaDirKind::Future);
    let present: BTreeSet<_> =
        folders.iter().map(|(name, _)| name).filter(is_live).map(|name| &name.topic_partition).collect();
    unless_passing(forget(dir, checkpoints, |partition| !present.contains(partition)))
}

/// Forgets what the checkpoint files say of some partitions. Durable.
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

/// Lowers the recovery points that are beyond where readers were, in their file, too.
///
/// The files have no checksum. A recovery point too high would leave torn batches unread: it is at most where readers were, which a log
/// without other replicas has synced, and the others have what a log with some lacks. The file must not go on saying more than this start
/// believes: after the next crash, a log that was scanned and cut meanwhile could look as it had been closed.
pub(super) fn lower_recovery_points(dir: &LogDir, checkpoints: &mut Checkpoints) -> Result<(), StorageError> {
    let Checkpoints { recovery_points, high_watermarks, .. } = checkpoints;
    let mut is_changed = false;
    for (partition, recovery_point) in recovery_points.iter_mut() {
        if let Some(readable) = high_watermarks.get(partition).filter(|readable| **readable < *recovery_point)
        {
            *recovery_point = *readable;
            is_changed = true;
        }
    }
    if is_changed {
        let entries = recovery_points.iter().map(|(partition, offset)| (partition, *offset));
        unless_passing(dir.write_checkpoint(CheckpointKind::RecoveryPoint, entries))?;
    }
    Ok(())
}

/// A broker starts on a full disk, too.
fn unless_passing(written: Result<(), StorageError>) -> Result<(), StorageError> {
    match written {
        Err(error) if error.is_passing() => {
            tracing::warn!(%error, "checkpoint files stay as they are");
            Ok(())
        }
        written => written,
    }
}

/// Writes the topic's id into a replica's folder anew if the file there is damaged; whether it did. `was_synced` says that the file had
/// been on the disk: it is not that the crash came first.
///
/// It is damaged if it has nearly the id of the topic of its name, or none. A folder whose id is another topic's stays as it is.
///
/// Without an id, the folder may be that of a topic that was deleted while this broker was down, and the one of its name a new one. Of a
/// new topic no broker is in sync, or eligible to lead, that was down: so the folder is taken for this topic's only if this broker is. Else
/// the others have the records. Kafka sets every folder without an id aside (`LogManager.isStrayKraftReplica`), and with it what may be the only copy.
pub(crate) fn mend_topic_id(
    disk: &dyn Disk,
    image: &MetadataImage,
    node_id: BrokerId,
    name: &ReplicaDirName,
    path: &Path,
    was_synced: bool,
) -> Result<bool, StorageError> {
    let Some(topic) = image.topics.by_name(&name.topic_partition.topic) else { return Ok(false) };
    let differing_bits = |id: TopicId| (id.0.as_u128() ^ topic.id.0.as_u128()).count_ones();
    let is_damaged = match partition_metadata::read(disk, path)? {
        PartitionMetadata::Known(id) => (1..=DAMAGED_BITS_MAX).contains(&differing_bits(id)),
        PartitionMetadata::Missing | PartitionMetadata::Unreadable => {
            let partition = topic.partition(name.topic_partition.partition);
            // The start of this broker may have taken it out of them.
            let eligible = |partition: &PartitionRegistration| {
                let sets = [&partition.isr, &partition.elr, &partition.last_known_elr];
                sets.iter().any(|set| set.contains(&node_id))
            };
            was_synced && partition.is_some_and(|partition| eligible(partition))
        }
    };
    if is_damaged {
        let file = path.join(PARTITION_METADATA);
        tracing::warn!(path = %file.display(), topic_id = %topic.id, "the file was damaged: written anew");
        replace_file(disk, &file, partition_metadata::format(topic.id).as_bytes())?;
    }
    Ok(is_damaged)
}
