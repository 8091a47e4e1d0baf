//! The partition directories of a node that returns to Kafka.
//!
//! A broker in ZooKeeper mode adopts any directory with the right name, and does not start beside a directory
//! that it cannot parse. So each partition keeps the one directory that belongs to ZooKeeper's topic, and all
//! others are set aside. A later run reverses that if ZooKeeper has received a longer metadata log since.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use ottla_protocol::types::{TopicId, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, Entry, EntryKind, read_file, replace_file};
use ottla_storage::layout::{
    CLUSTER_METADATA_DIR, META_PROPERTIES, PARTITION_METADATA, ReplicaDirKind, ReplicaDirName,
};
use ottla_storage::log_dir::MetaProperties;
use ottla_storage::partition_metadata::{self, PartitionMetadata};

use super::node::LocalNode;
use super::progress::Partitions;
use super::set_aside;
use crate::export::Topics;

/// The topic ids of the directories whose `partition.metadata` was removed, by directory name.
const TOPIC_IDS_FILE: &str = "topic-ids.json";
const TOPIC_IDS_SIZE_MAX: u64 = 256 << 20;

/// One partition directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    /// The log directory that contains it, directly or set aside.
    pub(super) log_dir: PathBuf,
    pub(super) path: PathBuf,
    pub(super) name: ReplicaDirName,
    /// The content of its `partition.metadata`.
    stored: PartitionMetadata,
    /// The topic to which it belongs: the stored id, the one that an earlier run has saved, or a presumed
    /// one.
    topic_id: Option<TopicId>,
}

/// The destination of each partition directory.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The directories that Kafka will serve.
    pub(super) kept: BTreeMap<TopicPartition, Replica>,
    /// The directories that must leave their log directory.
    pub(super) set_aside: Vec<Replica>,
}

impl Replica {
    /// Returns the path under which Kafka finds the partition.
    pub(super) fn served_path(&self) -> PathBuf {
        self.log_dir.join(self.name.topic_partition.to_string())
    }

    fn is_set_aside(&self) -> bool {
        self.path.parent() != Some(&self.log_dir)
    }
}

impl Placement {
    /// Decides on the directories of `node`, and changes nothing.
    ///
    /// Errors: the disk fails, or an interrupted move has left two directories that may each be the replica.
    pub(super) fn plan(node: &LocalNode, topics: &Topics) -> anyhow::Result<Self> {
        let mut replicas = Vec::new();
        for log_dir in &node.log_dirs {
            replicas.extend(list(node, log_dir, topics)?);
        }

        // The first suitable directory of a partition is kept. A future replica therefore counts only without
        // a current one: its move then stopped between its two renames.
        replicas.sort_by_key(|replica| (replica.name.kind, replica.is_set_aside()));

        let mut placement = Self::default();
        for replica in replicas {
            let partition = &replica.name.topic_partition;
            let is_assigned = topics.get(&partition.topic).is_some_and(|topic| {
                replica.topic_id == Some(topic.id) && topic.is_assigned(partition.partition, node.id)
            });

            // With an absent log directory, the current replica may be there, and a future one may be a
            // partial copy.
            let is_complete = match replica.name.kind {
                ReplicaDirKind::Future => node.absent_dirs.is_empty(),
                kind => kind == ReplicaDirKind::Current,
            };

            if is_assigned
                && replica.name.kind == ReplicaDirKind::Future
                && let Some(kept) = placement.kept.get(partition)
            {
                ensure!(
                    supersedes_copies(node, kept)?,
                    "a move between log directories was interrupted, and either {} or {} may lack \
                     acknowledged records\n  Start node {} and the other nodes, and stop them when the move \
                     has ended. If that is impossible, move the directory with the older records out of its \
                     log directory.",
                    kept.path.display(),
                    replica.path.display(),
                    node.id
                );
            }

            if is_assigned && is_complete && !placement.kept.contains_key(partition) {
                placement.kept.insert(partition.clone(), replica);
            } else if !replica.is_set_aside() {
                placement.set_aside.push(replica);
            }
        }
        Ok(placement)
    }

    /// Returns the replicated partitions that are assigned to `node`, but have no directory there.
    pub(super) fn missing(&self, node: &LocalNode, topics: &Topics) -> Partitions {
        let mut missing = Partitions::new();
        for (name, topic) in topics.iter() {
            for (&index, _) in topic.replicas.iter().filter(|(_, replicas)| replicas.len() > 1) {
                if topic.is_assigned(index, node.id)
                    && !self.kept.contains_key(&TopicPartition::new(name.as_str(), index))
                {
                    missing.entry(name.clone()).or_default().insert(index);
                }
            }
        }
        missing
    }

    /// Moves the directories of one log directory, durably.
    pub(super) fn rename(&self, node: &LocalNode, log_dir: &Path) -> Result<(), StorageError> {
        let disk = &*node.disk;
        let leaving = self.set_aside.iter().filter(|replica| replica.log_dir == log_dir);
        node.set_aside.add(
            disk,
            log_dir,
            &leaving.map(|replica| replica.name.as_str()).collect::<Vec<_>>(),
        )?;

        for replica in self.kept_in(log_dir).filter(|replica| replica.path != replica.served_path()) {
            disk.rename(&replica.path, &replica.served_path())?;
            disk.sync_dir(log_dir)?;
            disk.sync_dir(replica.path.parent().unwrap_or(log_dir))?;
        }
        Ok(())
    }

    /// Makes `partition.metadata` agree with ZooKeeper, after [`Self::rename`]. Where ZooKeeper has no id the
    /// file must go, because it would contradict the id that a later upgrade of Kafka assigns.
    pub(super) fn write_topic_ids(
        &self,
        node: &LocalNode,
        log_dir: &Path,
        topics: &Topics,
    ) -> Result<(), StorageError> {
        let disk = &*node.disk;
        let mut removed = Vec::new();
        for replica in self.kept_in(log_dir) {
            let Some(topic) = topics.get(&replica.name.topic_partition.topic) else { continue };
            if topic.is_id_stored && replica.stored != PartitionMetadata::Known(topic.id) {
                let path = replica.served_path().join(PARTITION_METADATA);
                replace_file(disk, &path, partition_metadata::format(topic.id).as_bytes())?;
            } else if !topic.is_id_stored && replica.stored != PartitionMetadata::Missing {
                removed.push((replica, topic.id));
            }
        }

        if removed.is_empty() {
            return Ok(());
        }

        // The ids are saved before their files are removed, because a later run needs them.
        let aside = node.set_aside.create(disk, log_dir)?;
        let mut ids = read_topic_ids(disk, &aside)?;
        ids.extend(
            removed.iter().map(|(replica, id)| (replica.name.topic_partition.to_string(), id.to_string())),
        );
        let bytes = serde_json::to_vec_pretty(&ids).expect("the map has string keys");
        replace_file(disk, &aside.join(TOPIC_IDS_FILE), &bytes)?;
        for (replica, _) in removed {
            disk.remove_file(&replica.served_path().join(PARTITION_METADATA))?;
        }
        disk.sync_all(log_dir)
    }

    pub(super) fn kept_in(&self, log_dir: &Path) -> impl Iterator<Item = &Replica> {
        self.kept.values().filter(move |replica| replica.log_dir == log_dir)
    }
}

/// Returns `true` if no future replica of the partition can have taken over from `kept`. Otherwise only the
/// records tell which log is the newest, and a start of the broker compares them
/// (docs/design/recovery.md#directory-moves).
fn supersedes_copies(node: &LocalNode, kept: &Replica) -> anyhow::Result<bool> {
    if kept.name.kind == ReplicaDirKind::Future {
        return Ok(false);
    }

    // Kafka's file shows that Ottla has never run here, or that an earlier run has passed this check.
    let properties = MetaProperties::read(&*node.disk, &kept.log_dir.join(META_PROPERTIES))?;
    let Some(properties) = properties else { return Ok(false) };
    if properties.version == 0 {
        return Ok(true);
    }

    // A copy takes over only after the metadata has named its log directory.
    let partition = &kept.name.topic_partition;
    let topic = node.served_image().and_then(|image| image.topics.by_name(&partition.topic));
    let assigned = topic.and_then(|topic| topic.partition(partition.partition)?.directory(node.id));
    Ok(assigned.is_some() && assigned == properties.directory_id)
}

/// Lists the partition directories of a log directory, with those that this rollback has set aside. Kafka
/// removes the `-delete` directories itself.
fn list(node: &LocalNode, log_dir: &Path, topics: &Topics) -> Result<Vec<Replica>, StorageError> {
    let disk = &*node.disk;
    let aside = node.set_aside.dir(log_dir);
    let ids = read_topic_ids(disk, &aside)?;
    let mut replicas = Vec::new();
    for parent in [log_dir, &aside] {
        for entry in list_if_present(disk, parent)? {
            let is_partition = entry.kind == EntryKind::Directory
                && entry.name != CLUSTER_METADATA_DIR
                && set_aside::index_of(&entry.name).is_none();
            let name = ReplicaDirName::parse(&entry.name);
            let Some(name) = name.filter(|name| is_partition && name.kind != ReplicaDirKind::Delete) else {
                continue;
            };

            let path = parent.join(&entry.name);
            let stored = partition_metadata::read(disk, &path)?;
            let topic_id = match (&stored, ids.get(&entry.name)) {
                (PartitionMetadata::Known(id), _) => Some(*id),
                (_, Some(id)) => id.parse().ok().map(TopicId),
                (_, None) => presumed_id(node, &name.topic_partition, topics),
            };
            replicas.push(Replica { log_dir: log_dir.to_owned(), path, name, stored, topic_id });
        }
    }
    Ok(replicas)
}

/// Returns the topic of a directory without an id. If Ottla has run on the node, a power loss has interrupted
/// the directory's creation. Otherwise the directory predates the takeover.
fn presumed_id(node: &LocalNode, partition: &TopicPartition, topics: &Topics) -> Option<TopicId> {
    let Some(image) = node.served_image() else { return topics.get(&partition.topic)?.original_id };
    let topic = image.topics.by_name(&partition.topic)?;
    topic.partition(partition.partition)?.replicas.contains(&node.id).then_some(topic.id)
}

fn read_topic_ids(disk: &dyn Disk, aside: &Path) -> Result<BTreeMap<String, String>, StorageError> {
    let path = aside.join(TOPIC_IDS_FILE);
    let Some(bytes) = read_file(disk, &path, TOPIC_IDS_SIZE_MAX)? else { return Ok(BTreeMap::new()) };
    serde_json::from_slice(&bytes).map_err(|error| StorageError::invalid_data(&path, error.to_string()))
}

/// Lists a directory, which counts as empty if it does not exist.
fn list_if_present(disk: &dyn Disk, dir: &Path) -> Result<Vec<Entry>, StorageError> {
    match disk.list(dir) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        result => result,
    }
}
