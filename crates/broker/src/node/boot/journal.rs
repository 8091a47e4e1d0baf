//! The journal of a log directory at startup. The shards replay it, as they open each log.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::Path;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::types::TopicId;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::journal::{self, JournalContents, JournaledBatches};
use ottla_storage::layout::{PARTITION_METADATA, ReplicaDirName};
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::trash;

/// Reads the journal of the log directory `dir`, with the batches of existing topics only. After a clean
/// shutdown it removes the files instead: Ottla leaves none, so Apache Kafka has used the directory since.
///
/// Errors: the disk fails, or the journal is corrupt.
pub(crate) fn read_journal(
    disk: &dyn Disk,
    dir: &Path,
    image: &MetadataImage,
    had_clean_shutdown: bool,
) -> Result<JournalContents, StorageError> {
    if had_clean_shutdown {
        journal::remove_files(disk, dir)?;
    }

    let mut contents = JournalContents::read(disk, dir)?;
    if let Some(corrupt) = contents.corruption.first() {
        return Err(corrupt.into());
    }

    select_live_topics(disk, dir, image, &mut contents)?;
    keep_existing_logs(disk, dir, image, &mut contents.logs)?;
    Ok(contents)
}

/// Leaves in `contents.logs` only the batches of the topics whose directories have those names. The batches
/// of a topic whose directory is in the trash stay among those of the other topics.
fn select_live_topics(
    disk: &dyn Disk,
    dir: &Path,
    image: &MetadataImage,
    contents: &mut JournalContents,
) -> Result<(), StorageError> {
    for name in Vec::from_iter(contents.logs.keys().cloned()) {
        let Some(partition) = ReplicaDirName::parse(&name).map(|name| name.topic_partition) else { continue };
        let mut id = image.topics.by_name(&partition.topic).map_or(TopicId::ZERO, |topic| topic.id);

        // The broker may have missed a restore. The directory with this name is then another topic's.
        if image.trash.restored_epoch(id).is_some() && disk.exists(&trash::path_of(dir, partition, id))? {
            id = TopicId::ZERO;
        }
        contents.switch_topic(&name, id);
    }
    Ok(())
}

/// Drops the batches of deleted topics and replicas, and restores the topic id of each remaining log. The id
/// can be missing after a power loss: a journal commit makes a new log's directory durable, but not the files
/// in it.
pub(crate) fn keep_existing_logs(
    disk: &dyn Disk,
    dir: &Path,
    image: &MetadataImage,
    logs: &mut BTreeMap<String, JournaledBatches>,
) -> Result<(), StorageError> {
    for (name, batches) in std::mem::take(logs) {
        let topic =
            ReplicaDirName::parse(&name).and_then(|name| image.topics.by_name(&name.topic_partition.topic));
        let path = dir.join(&name);
        if topic.is_none_or(|topic| topic.id != batches.topic_id()) || !disk.exists(&path)? {
            continue;
        }

        if !matches!(partition_metadata::read(disk, &path)?, PartitionMetadata::Known(_)) {
            // The file needs no sync of its own. The journal, which has the id too, is kept until the next
            // sync of the file system.
            let text = partition_metadata::format(batches.topic_id());
            let file = disk.open(&path.join(PARTITION_METADATA), OpenMode::Truncate)?;
            file.write_at(&[IoSlice::new(text.as_bytes())], 0)?;
        }

        logs.insert(name, batches);
    }
    Ok(())
}
