//! The replicas of the trash at startup (docs/design/storage.md#trash).
//!
//! | directory | topic | action |
//! |---|---|---|
//! | the replica's own name | in the trash | the broker has missed the deletion: rename it |
//! | its name in the trash | in the trash | keep it |
//! | its name in the trash | restored | the broker has missed the restore: its shard renames it |
//! | its name in the trash | unknown | the broker has missed the purge: it is stray |

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, PartitionId, TopicId, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::journal::JournalContents;
use ottla_storage::layout::{PARTITION_METADATA, ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::mark_stray;
use ottla_storage::log_dir::Checkpoints;
use ottla_storage::partition_metadata::{self, PartitionMetadata};
use ottla_storage::trash::{self, LogCheckpoints};

use crate::message::TrashedDir;

/// The scan of one log directory for the replicas of the trash.
pub(crate) struct TrashScan<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) log_dir: &'a Path,
    pub(crate) directory_id: DirectoryId,
    pub(crate) image: &'a MetadataImage,
    pub(crate) node_id: BrokerId,
}

/// A replica of the trash, which may still have the name from before the deletion.
pub(crate) struct Found {
    pub(crate) dir: TrashedDir,
    /// The partition and the path under that name, if the broker has missed the deletion.
    pub(crate) former: Option<(TopicPartition, PathBuf)>,
}

impl TrashScan<'_> {
    /// Takes the directories of the trash out of `replica_dirs`. The `journal` then has their batches under
    /// their names in the trash. Changes nothing on the disk.
    pub(crate) fn find(
        &self,
        replica_dirs: &mut Vec<(ReplicaDirName, PathBuf)>,
        checkpoints: &Checkpoints,
        journal: &mut JournalContents,
    ) -> Result<Vec<Found>, StorageError> {
        let mut found = Vec::new();
        for (name, path) in std::mem::take(replica_dirs) {
            let replica = match name.kind {
                ReplicaDirKind::Stray => self.in_trash(&name, &path)?,
                ReplicaDirKind::Current | ReplicaDirKind::Future => {
                    self.missed_deletion(&name, &path, checkpoints, journal)?
                }
                ReplicaDirKind::Delete => None,
            };
            match replica {
                Some(replica) => found.push(replica),
                None => replica_dirs.push((name, path)),
            }
        }

        // The journal knows these logs by their names from before the deletion. A directory with a trash
        // marker is synced, and needs no batches.
        for Found { dir, .. } in &found {
            let Some(topic) = self.topic(dir.id.topic_id) else { continue };
            let key = (format!("{}-{}", topic.name, dir.id.partition), topic.id);
            let batches = journal.of_other_topics.remove(&key);
            if let Some(batches) = batches
                && !dir.is_marked
            {
                journal.logs.insert(dir.name(), batches);
            }
        }
        Ok(found)
    }

    /// Completes the renames that the broker has missed. The caller must first have removed the checkpoints
    /// of the former names, which must not apply to new topics.
    pub(crate) fn move_in(
        &self,
        found: Vec<Found>,
        random: &mut Random,
    ) -> Result<Vec<TrashedDir>, StorageError> {
        // The directories that are already in the trash come first, so that a missed deletion can displace
        // one with the same name.
        let mut dirs: Vec<TrashedDir> = Vec::new();
        let (in_trash, missed): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|found| found.former.is_none());
        for Found { dir, former } in in_trash.into_iter().chain(missed) {
            if let Some((_, from)) = former {
                // A directory that has the name in the trash is left from an earlier deletion.
                if self.disk.exists(&dir.path)? {
                    mark_stray(self.disk, &dir.path, random.uuid())?;
                    dirs.retain(|earlier| earlier.path != dir.path);
                }
                self.disk.rename(&from, &dir.path)?;
            }

            if !dir.is_marked {
                self.restore_topic_id(&dir)?;
            }
            dirs.push(dir);
        }
        Ok(dirs)
    }

    /// Returns the topic with this id if it is in the trash, or has come back from it.
    fn topic(&self, id: TopicId) -> Option<&TopicImage> {
        match self.image.trash.get(id) {
            Some(entry) => Some(&entry.topic),
            None if has_bug(Bug::ForgetMissedMove) => None,
            None => {
                self.image.trash.restored_epoch(id).and(self.image.topics.by_id(id)).map(|topic| &**topic)
            }
        }
    }

    /// Returns the replica for a directory that has a name in the trash, or `None` if the directory is stray.
    fn in_trash(&self, name: &ReplicaDirName, path: &Path) -> Result<Option<Found>, StorageError> {
        let Some(topic) = trash::topic_id_of(name).and_then(|id| self.topic(id)) else { return Ok(None) };
        let partition = name.topic_partition.partition;
        if topic
            .partition(partition)
            .is_none_or(|registration| !registration.replicas.contains(&self.node_id))
        {
            return Ok(None);
        }

        let marker = trash::read_marker(self.disk, path)?;
        let dir = TrashedDir {
            id: PartitionId { topic_id: topic.id, partition },
            path: path.to_path_buf(),
            checkpoints: marker.unwrap_or_default(),
            is_marked: marker.is_some(),
        };
        Ok(Some(Found { dir, former: None }))
    }

    /// Returns the replica for a directory that still has its own name although its topic is in the trash,
    /// because the broker was down during the deletion. Returns `None` for any other directory.
    fn missed_deletion(
        &self,
        name: &ReplicaDirName,
        path: &Path,
        checkpoints: &Checkpoints,
        journal: &JournalContents,
    ) -> Result<Option<Found>, StorageError> {
        if self.image.trash.is_empty() || has_bug(Bug::ForgetMissedMove) {
            return Ok(None);
        }

        let Some(entry) = self.topic_id_in(name, path, journal)?.and_then(|id| self.image.trash.get(id))
        else {
            return Ok(None);
        };

        let partition = &name.topic_partition;
        let registration = entry.topic.partition(partition.partition);
        let Some(assigned) = registration.and_then(|registration| registration.directory(self.node_id))
        else {
            return Ok(None);
        };

        // The copy of a move is complete only once the metadata names its log directory.
        if name.kind == ReplicaDirKind::Future && assigned != self.directory_id {
            return Ok(None);
        }

        let offset = |offsets: &std::collections::BTreeMap<TopicPartition, Offset>| {
            offsets.get(partition).copied().unwrap_or(Offset::ZERO)
        };
        let dir = TrashedDir {
            id: PartitionId { topic_id: entry.topic.id, partition: partition.partition },
            path: trash::path_of(self.log_dir, partition.clone(), entry.topic.id),
            checkpoints: LogCheckpoints {
                recovery_point: offset(&checkpoints.recovery_points),
                log_start_offset: offset(&checkpoints.log_start_offsets),
                high_watermark: offset(&checkpoints.high_watermarks),
                cleaned_up_to: checkpoints.cleaned.get(partition).copied(),
            },
            is_marked: false,
        };
        Ok(Some(Found { dir, former: Some((partition.clone(), path.to_path_buf())) }))
    }

    /// Returns the id of the topic of a directory that has a replica's own name.
    fn topic_id_in(
        &self,
        name: &ReplicaDirName,
        path: &Path,
        journal: &JournalContents,
    ) -> Result<Option<TopicId>, StorageError> {
        if let PartitionMetadata::Known(id) = partition_metadata::read(self.disk, path)? {
            return Ok(Some(id));
        }

        // A commit to the journal makes a new log's directory durable, but not its `partition.metadata`. The
        // directory is that of the last topic with a commit, unless that one has its directory in the trash.
        let Some(id) = journal.last_topic_ids.get(name.as_str()).copied() else { return Ok(None) };
        let is_moved = self.disk.exists(&trash::path_of(self.log_dir, name.topic_partition.clone(), id))?;
        Ok((!is_moved).then_some(id))
    }

    /// Writes a `partition.metadata` that a power loss has dropped. The directory is synced afterwards.
    fn restore_topic_id(&self, dir: &TrashedDir) -> Result<(), StorageError> {
        if matches!(partition_metadata::read(self.disk, &dir.path)?, PartitionMetadata::Known(_)) {
            return Ok(());
        }
        let text = partition_metadata::format(dir.id.topic_id);
        let file = self.disk.open(&dir.path.join(PARTITION_METADATA), OpenMode::Truncate)?;
        file.write_at(&[IoSlice::new(text.as_bytes())], 0)
    }
}
