//! Startup recovery of replica moves between log directories. The *copy* is Kafka's future replica.
//!
//! | found | meaning | action |
//! |---|---|---|
//! | replica and copy | the move was in progress | the shards resume it, whichever log is newer |
//! | replica and several copies | a move was canceled before | the shards keep the newest copy |
//! | only the replica; assigned to an offline directory | a newer copy may be there | the shards wait |
//! | only the copy | the copy had replaced the replica | rename the copy |
//! | only the copy; source not in `log.dirs` | it may be incomplete | delete it if there are other replicas |
//! | only the copy; a directory is offline | the replica may be there | wait, unless it is assigned here |
//!
//! Source: Kafka `LogManager.recoverAbandonedFutureLogs`.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, DirectoryId, Offset};
use ottla_storage::StorageError;
use ottla_storage::io::Disk;
use ottla_storage::layout::{FileKind, FileName, FileState};

use crate::message::{BootedLogDir, ReplicaDir};

/// A copy, and the facts that decide what becomes of it.
struct FoundCopy {
    /// Index of its log directory in the node's list.
    dir_index: usize,
    copy: ReplicaDir,
    /// The log directory that the metadata names for the replica, if it has directory ids.
    assigned: Option<DirectoryId>,
    has_other_replicas: bool,
    last_segment: Option<Offset>,
}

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
    let mut to_remove = Vec::new();

    // A directory is gone if the metadata names a real id that no directory of `log.dirs` has.
    let known: Vec<_> = dirs.iter().map(|dir| dir.directory_id).collect();
    let is_gone = |id| {
        ![DirectoryId::MIGRATING, DirectoryId::UNASSIGNED, DirectoryId::LOST].contains(&id)
            && !known.contains(&id)
    };

    let mut found = Vec::new();
    for (dir_index, dir) in dirs.iter_mut().enumerate() {
        for copy in std::mem::take(&mut dir.copies) {
            let topic = image.topics.by_name(&copy.topic);
            let registration = topic.and_then(|topic| topic.partition(copy.partition));
            found.push(FoundCopy {
                dir_index,
                assigned: registration.and_then(|registration| registration.directory(node_id)),
                has_other_replicas: registration.is_some_and(|registration| registration.replicas.len() > 1),
                last_segment: last_segment(disk, &dir.path.join(&copy.name)),
                copy,
            });
        }
    }

    // A canceled move may have left a second copy. The one that has replaced the replica must come first. It
    // is in the assigned directory, and it began a new segment when it took over.
    let is_assigned = |found: &FoundCopy| found.assigned == Some(known[found.dir_index]);
    found.sort_by_key(|found| Reverse((is_assigned(found), found.last_segment)));

    for found in found {
        let is_here = is_assigned(&found);
        let FoundCopy { dir_index, mut copy, assigned, has_other_replicas, .. } = found;
        let dir = &mut dirs[dir_index];
        let path = dir.path.join(&copy.name);

        // The table at the top of the file lists these cases. A copy that matches none stays on the disk,
        // unused, because its replica may be in the offline directory.
        if present.contains(&key(&copy)) {
            dir.copies.push(copy);
        } else if !has_offline && has_other_replicas && assigned.is_some_and(is_gone) {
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
    Ok(to_remove)
}

/// Returns the base offset of the last segment in `dir`, or `None` if it has none or cannot be listed. The
/// shard that opens the copy reports that error, so that it does not stop the whole node.
fn last_segment(disk: &dyn Disk, dir: &Path) -> Option<Offset> {
    let names = disk.list(dir).ok()?.into_iter().filter_map(|entry| FileName::parse(&entry.name));
    let segments = names.filter(|name| name.kind == FileKind::Log && name.state == FileState::Live);
    segments.map(|name| name.offset).max()
}

#[cfg(test)]
mod tests {
    use ottla_metadata::delta::MetadataDelta;
    use ottla_metadata::image::Provenance;
    use ottla_protocol::messages::partition_record::PartitionRecord;
    use ottla_protocol::messages::topic_record::TopicRecord;
    use ottla_protocol::types::Uuid;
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
