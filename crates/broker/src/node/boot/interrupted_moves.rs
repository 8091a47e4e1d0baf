//! Startup recovery of replica moves between log directories. The *copy* is Kafka's future replica.
//!
//! | found | meaning | action |
//! |---|---|---|
//! | replica and copy | the move was in progress | the shards resume it, whichever log is newer |
//! | only the copy | the copy had replaced the replica | rename the copy |
//! | only the copy; source not in `log.dirs` | it may be incomplete | delete it if there are other replicas |
//! | only the copy; a directory is offline | the replica may be there | wait, unless it is assigned here |
//!
//! Source: Kafka `LogManager.recoverAbandonedFutureLogs`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, DirectoryId};
use ottla_storage::StorageError;
use ottla_storage::io::Disk;

use crate::message::{BootedLogDir, ReplicaDir};

/// Promotes copies that have no original, and leaves the others to the shards. Returns the replica
/// directories to delete.
///
/// Errors: a directory cannot be renamed.
pub fn recover_interrupted_moves(
    disk: &dyn Disk,
    image: &MetadataImage,
    node_id: BrokerId,
    dirs: &mut [BootedLogDir],
) -> Result<Vec<PathBuf>, StorageError> {
    let has_offline = dirs.iter().any(|dir| dir.is_offline);
    let key = |replica: &ReplicaDir| (replica.topic.clone(), replica.partition);
    let mut present = dirs.iter().flat_map(|dir| dir.replicas.iter().map(key)).collect_set();
    let mut copied = BTreeSet::new();
    let mut to_remove = Vec::new();
    let known: Vec<_> = dirs.iter().map(|dir| dir.directory_id).collect();
    let is_gone = |id| {
        ![DirectoryId::MIGRATING, DirectoryId::UNASSIGNED, DirectoryId::LOST].contains(&id)
            && !known.contains(&id)
    };
    for dir in dirs {
        for mut copy in std::mem::take(&mut dir.copies) {
            let topic = image.topics.by_name(&copy.topic);
            let registration = topic.and_then(|topic| topic.partition(copy.partition));
            let assigned = registration.and_then(|registration| registration.directory(node_id));
            let has_others = registration.is_some_and(|registration| registration.replicas.len() > 1);
            let is_here = assigned == Some(dir.directory_id);
            let path = dir.path.join(&copy.name);
            if present.contains(&key(&copy)) {
                if copied.insert(key(&copy)) {
                    dir.copies.push(copy);
                } else {
                    // A move that was canceled in favor of another.
                    to_remove.push(path);
                }
            } else if !has_offline && has_others && assigned.is_some_and(is_gone) {
                // If promoted, the copy might become leader with only part of the acknowledged records.
                tracing::warn!(path = %path.display(), "source directory of an interrupted replica move is gone; deleting the future replica");
                to_remove.push(path);
            } else if is_here || !has_offline {
                copy.name = format!("{}-{}", copy.topic, copy.partition);
                let named = dir.path.join(&copy.name);
                disk.rename(&path, &named)?;
                disk.sync_dir(&dir.path)?;
                tracing::info!(from = %path.display(), to = %named.display(), "completed an interrupted replica move");
                present.insert(key(&copy));
                dir.replicas.push(copy);
            }
        }
    }
    Ok(to_remove)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_metadata::delta::MetadataDelta;
    use ottla_metadata::image::Provenance;
    use ottla_protocol::messages::partition_record::PartitionRecord;
    use ottla_protocol::messages::topic_record::TopicRecord;
    use ottla_protocol::types::{Offset, Uuid};
    use ottla_storage::io::simulated::SimulatedDisk;

    use super::*;

    /// Returns an image with partition 0 of `orders` on these brokers. The first has it in directory 100.
    fn image(replicas: &[i32]) -> MetadataImage {
        let topic_id = Uuid::from_u128(7);
        let directories = replicas.iter().map(|id| Uuid::from_u128(99 + u128::from(id.unsigned_abs())));
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            leader: replicas[0],
            directories: directories.collect(),
            ..Default::default()
        };
        let mut delta = MetadataDelta::default();
        for record in [TopicRecord { name: "orders".into(), topic_id }.into(), partition.into()] {
            delta.replay(Provenance::default(), &record).unwrap();
        }
        delta.apply()
    }

    /// The copy is incomplete, and the directory of its original is no longer configured. If promoted, it
    /// would be trusted, and the other replicas would be truncated to its length.
    #[test]
    fn copy_without_source_directory_is_promoted_only_without_other_replicas() {
        for (replicas, stays) in [(&[1, 2][..], false), (&[1], true)] {
            let disk = SimulatedDisk::new(0);
            let name = "orders-0.00000000000000000000000000000009-future".to_owned();
            disk.create_dir_all(&Path::new("/new").join(&name)).unwrap();
            let copy = ReplicaDir {
                name,
                topic: "orders".into(),
                partition: 0,
                recovery_point: Offset(0),
                log_start_offset: Offset(0),
                high_watermark: Offset(0),
                cleaned_up_to: None,
            };
            let directory_id = DirectoryId(Uuid::from_u128(200));
            let new = BootedLogDir {
                directory_id,
                is_offline: false,
                copies: vec![copy],
                ..BootedLogDir::offline(0, "/new".into())
            };
            let mut dirs = [new];
            let gone = recover_interrupted_moves(&disk, &image(replicas), BrokerId(1), &mut dirs).unwrap();
            assert_eq!((dirs[0].replicas.len(), gone.len()), if stays { (1, 0) } else { (0, 1) });
        }
    }
}
