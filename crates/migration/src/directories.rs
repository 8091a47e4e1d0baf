//! A node's log directories around the takeover: their inspection, which changes nothing, and their
//! conversion from ZooKeeper mode.
//!
//! The conversion can be repeated from any point. `meta.properties` of version 1 fences Kafka's ZooKeeper
//! mode, so a directory gets it only after everything else in that directory is durable.

mod conversion;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_config::problem::Problem;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, DirectoryId, TopicId, TopicPartition};
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, DiskLock, EntryKind};
use ottla_storage::layout::{
    CLUSTER_METADATA_DIR, LOCK, META_PROPERTIES, REMOTE_LOG_INDEX_CACHE, ReplicaDirKind, ReplicaDirName,
    SnapshotName,
};
use ottla_storage::log_dir::MetaProperties;
use ottla_storage::partition_metadata::{self, PartitionMetadata};

pub use self::conversion::{Conversion, FirstSnapshot};
use crate::node_state::NodeState;

/// The configured directories of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryPaths {
    /// The metadata directory first, and no path twice.
    paths: Vec<PathBuf>,
}

/// The content of a metadata directory's `__cluster_metadata-0`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetadataLogContent {
    /// Neither a snapshot nor a record.
    #[default]
    Nothing,
    /// The first snapshot only: the node has not led the quorum yet.
    FirstSnapshot,
    /// Records, in a segment or in a later snapshot.
    Records,
}

/// The directory of a current or future replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The directory's name.
    pub name: ReplicaDirName,
    /// The id in `partition.metadata`, which Kafka writes from `inter.broker.protocol.version` 2.8 on.
    pub topic_id: Option<TopicId>,
}

/// One log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// Its path.
    pub path: PathBuf,
    /// Its `meta.properties`; `None` if the directory is empty or does not exist.
    pub properties: Option<MetaProperties>,
    /// Its replicas, without those that are stray or being deleted.
    pub replicas: Vec<Replica>,
}

/// The directories of a node before its first start through ZooKeeper is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directories {
    /// The directories, starting with the metadata directory.
    pub all: Vec<Directory>,
    /// The node state file.
    pub state: Option<NodeState>,
    /// The content of the metadata log.
    pub metadata_log: MetadataLogContent,
}

/// The locks of a node's directories, which are released on drop.
#[derive(Debug)]
pub struct Locks {
    held: Vec<Box<dyn DiskLock>>,
    /// The lock files that did not exist before.
    created: Vec<PathBuf>,
}

impl DirectoryPaths {
    /// Combines `metadata.log.dir` and `log.dirs`.
    pub fn new(metadata_dir: &str, log_dirs: &[String]) -> Self {
        let mut paths = vec![PathBuf::from(metadata_dir)];
        for path in log_dirs.iter().map(PathBuf::from) {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        Self { paths }
    }

    /// Returns the metadata directory.
    #[must_use]
    pub fn metadata_dir(&self) -> &Path {
        &self.paths[0]
    }

    /// Returns the first directory that Kafka's ZooKeeper mode has formatted, with its `meta.properties`.
    /// Unreadable directories are skipped.
    pub fn first_of_kafka(&self, disk: &dyn Disk) -> Option<(&Path, MetaProperties)> {
        self.paths.iter().find_map(|path| {
            let properties = MetaProperties::read(disk, &path.join(META_PROPERTIES)).ok()??;
            (properties.version == 0).then_some((&**path, properties))
        })
    }

    /// Returns the state of a node that can start without ZooKeeper, or `None` if it needs ZooKeeper: its
    /// first start is incomplete, or it has neither a metadata log nor the address of another controller.
    /// Data directories that cannot be read are left to the node, which takes them offline.
    ///
    /// Errors: the state file is unreadable, or a directory was absent at the takeover and is back.
    pub fn completed_state(&self, disk: &dyn Disk) -> Result<Option<NodeState>, Problem> {
        let dir = self.metadata_dir();
        let Some(state) = NodeState::read(disk, dir).map_err(|error| unreadable(dir, &error))? else {
            return Ok(None);
        };
        let Some(membership) = &state.membership else { return Ok(None) };

        if let Some((path, _)) = self.first_of_kafka(disk) {
            return Err(Problem::blocker(
                path.display(),
                "the directory is in ZooKeeper mode, but this node has been taken over. If `ottla migrate \
                 rollback` was interrupted, run it again. Otherwise the directory was absent at the takeover \
                 and its replicas are outdated: move its content away, or remove it from log.dirs",
            ));
        }

        let has_log = self.metadata_log(disk)? != MetadataLogContent::Nothing;
        let can_start = has_log || !membership.bootstrap_servers.is_empty();
        Ok(can_start.then_some(state))
    }

    /// Returns the content of the metadata log.
    ///
    /// Errors: the directory is unreadable.
    pub fn metadata_log(&self, disk: &dyn Disk) -> Result<MetadataLogContent, Problem> {
        let dir = self.metadata_dir().join(CLUSTER_METADATA_DIR);
        metadata_log(disk, &dir).map_err(|error| unreadable(&dir, &error))
    }

    /// Returns a directory that another process has locked. No lock file is created.
    ///
    /// Errors: a lock file cannot be opened for writing.
    pub fn find_locked(&self, disk: &dyn Disk) -> Result<Option<&Path>, Problem> {
        for path in &self.paths {
            let lock = path.join(LOCK);
            let is_locked = || Ok::<_, StorageError>(disk.exists(&lock)? && disk.lock(&lock)?.is_none());
            if is_locked().map_err(|error| unreadable(path, &error))? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Creates the missing directories, and locks all.
    ///
    /// Errors: a directory is locked by another process, or is not writable.
    pub fn lock(&self, disk: &dyn Disk) -> Result<Locks, Problem> {
        let mut locks = Locks { held: Vec::new(), created: Vec::new() };
        for path in &self.paths {
            if let Err(problem) = locks.add(disk, path) {
                locks.revert(disk);
                return Err(problem);
            }
        }
        Ok(locks)
    }
}

impl Locks {
    fn add(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), Problem> {
        let path = dir.join(LOCK);
        let failed = |error| unreadable(dir, &error);
        ottla_broker::node::format::create_durably(disk, dir).map_err(failed)?;
        if !disk.exists(&dir.join(META_PROPERTIES)).map_err(failed)? {
            // A process that was killed may have created the directory without syncing its parents.
            disk.sync_all(dir).map_err(failed)?;
        }

        let is_new = !disk.exists(&path).map_err(failed)?;
        let lock = disk.lock(&path).map_err(failed)?;
        let in_use =
            || Problem::blocker(dir.display(), "another broker is using the directory: stop it first");
        self.held.push(lock.ok_or_else(in_use)?);
        if is_new {
            self.created.push(path);
        }
        Ok(())
    }

    /// Releases the locks, and removes the lock files that did not exist before.
    pub fn revert(self, disk: &dyn Disk) {
        for path in &self.created {
            // A lock file that remains is harmless, and the caller has a more important error to report.
            let _ = disk.remove_file(path);
        }
    }
}

impl Directories {
    /// Reads the directories, without locking or changing them.
    ///
    /// Errors: a directory is unreadable, has an unknown version, or contradicts another.
    pub fn read(disk: &dyn Disk, paths: &DirectoryPaths) -> Result<Self, Problem> {
        let metadata_dir = paths.metadata_dir();
        let read = |path: &PathBuf| Directory::read(disk, path, metadata_dir);
        let directories = Self {
            all: paths.paths.iter().map(read).collect::<Result<_, _>>()?,
            state: NodeState::read(disk, metadata_dir).map_err(|error| unreadable(metadata_dir, &error))?,
            metadata_log: paths.metadata_log(disk)?,
        };
        directories.check()?;
        Ok(directories)
    }

    /// Returns the metadata directory.
    #[must_use]
    pub fn metadata(&self) -> &Directory {
        &self.all[0]
    }

    /// Returns the stored node id.
    #[must_use]
    pub fn node_id(&self) -> Option<BrokerId> {
        self.properties().find_map(|(_, properties)| properties.node_id)
    }

    /// Returns the stored cluster id, which Kafka writes from 2.4 on, and a directory that has it.
    #[must_use]
    pub fn cluster_id(&self) -> Option<(&Path, &str)> {
        self.properties().find_map(|(path, properties)| Some((path, properties.cluster_id.as_deref()?)))
    }

    /// Returns the first directory whose `meta.properties` has this version.
    #[must_use]
    pub fn first_of_version(&self, version: i32) -> Option<&Path> {
        self.properties().find(|(_, properties)| properties.version == version).map(|(path, _)| path)
    }

    /// Returns the id of the metadata directory, once that is converted or formatted.
    #[must_use]
    pub fn metadata_directory_id(&self) -> Option<DirectoryId> {
        self.metadata().properties.as_ref().filter(|properties| properties.version == 1)?.directory_id
    }

    /// Returns the current replicas, each with its stored topic id.
    #[must_use]
    pub fn current_replicas(&self) -> BTreeMap<&TopicPartition, Option<TopicId>> {
        let replicas = self.all.iter().flat_map(|dir| &dir.replicas);
        let current = replicas.filter(|replica| replica.name.kind == ReplicaDirKind::Current);
        current.map(|replica| (&replica.name.topic_partition, replica.topic_id)).collect_map()
    }

    fn properties(&self) -> impl Iterator<Item = (&Path, &MetaProperties)> {
        self.all.iter().filter_map(|dir| Some((&*dir.path, dir.properties.as_ref()?)))
    }

    /// Checks that the directories belong to one node, and that a conversion can have left them in this
    /// state.
    fn check(&self) -> Result<(), Problem> {
        let node_id = self.node_id();
        let cluster_id = self.cluster_id().map(|(_, id)| id);
        for (path, properties) in self.properties() {
            let is_other_node = properties.node_id.is_some_and(|id| Some(id) != node_id);
            if is_other_node || properties.cluster_id.as_deref().is_some_and(|id| Some(id) != cluster_id) {
                let reason = "the directory belongs to another broker or cluster than the others in log.dirs";
                return Err(Problem::blocker(path.display(), reason));
            }
        }

        let mut locations = BTreeMap::new();
        for dir in &self.all {
            for Replica { name, .. } in &dir.replicas {
                if let Some(first) = locations.insert(name.as_str(), dir.path.display()) {
                    let reason = format!("{name} is also in {first}: remove the outdated one");
                    return Err(Problem::blocker(dir.path.display(), reason));
                }
            }
        }

        // The conversion formats the metadata directory first. If only another directory is formatted, the
        // metadata directory was therefore lost, or is not mounted.
        let metadata_dir = self.metadata().path.display();
        let has_id = self.metadata_directory_id().is_some();
        if !has_id && let Some(other) = self.first_of_version(1) {
            let reason = format!(
                "the metadata directory is not formatted for KRaft, but {} is: is its disk mounted? If the \
                 disk is lost, empty all of log.dirs, and the node fetches its replicas again",
                other.display()
            );
            return Err(Problem::blocker(metadata_dir, reason));
        }

        // A node writes metadata records only after all of its directories are converted.
        if self.metadata_log == MetadataLogContent::Records && (!has_id || self.first_of_version(0).is_some())
        {
            let reason = format!(
                "the directory has a KRaft metadata log, but not every meta.properties has version 1. To \
                 return to Kafka, run `ottla migrate rollback`. If {CLUSTER_METADATA_DIR} is left from an \
                 abandoned migration, move it away"
            );
            return Err(Problem::blocker(metadata_dir, reason));
        }
        Ok(())
    }
}

impl Directory {
    fn read(disk: &dyn Disk, path: &Path, metadata_dir: &Path) -> Result<Self, Problem> {
        let entries = match disk.list(path) {
            Err(error) if error.is_not_found() => Vec::new(),
            entries => entries.map_err(|error| unreadable(path, &error))?,
        };

        let properties = MetaProperties::read(disk, &path.join(META_PROPERTIES));
        let properties = properties.map_err(|error| unreadable(path, &error))?;

        let mut replicas = Vec::new();
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Directory) {
            if entry.name == CLUSTER_METADATA_DIR && path != metadata_dir {
                let reason = "the metadata log is in this directory: list it first in log.dirs, as before, \
                              or set metadata.log.dir to it";
                return Err(Problem::blocker(path.display(), reason));
            }

            // These two directories are not replicas, although `__cluster_metadata-0` is named like one.
            if [CLUSTER_METADATA_DIR, REMOTE_LOG_INDEX_CACHE].contains(&&*entry.name) {
                continue;
            }
            let Some(name) = ReplicaDirName::parse(&entry.name) else { continue };
            if matches!(name.kind, ReplicaDirKind::Current | ReplicaDirKind::Future) {
                let stored = partition_metadata::read(disk, &path.join(&entry.name));
                let topic_id = match stored.map_err(|error| unreadable(path, &error))? {
                    PartitionMetadata::Known(id) => Some(id),
                    PartitionMetadata::Missing | PartitionMetadata::Unreadable => None,
                };
                replicas.push(Replica { name, topic_id });
            }
        }

        if properties.is_none() && !replicas.is_empty() {
            let reason = "the directory holds logs but no meta.properties, so its broker is unknown: \
                          start Kafka once, which writes the file, or remove the directory from log.dirs";
            return Err(Problem::blocker(path.display(), reason));
        }
        Ok(Self { path: path.to_owned(), properties, replicas })
    }
}

fn metadata_log(disk: &dyn Disk, dir: &Path) -> Result<MetadataLogContent, StorageError> {
    let entries = match disk.list(dir) {
        Err(error) if error.is_not_found() => Vec::new(),
        entries => entries?,
    };

    let mut content = MetadataLogContent::Nothing;
    for entry in entries {
        let has_records = match SnapshotName::parse(&entry.name) {
            Some(snapshot) => {
                content = MetadataLogContent::FirstSnapshot;
                snapshot.offset.0 > 0
            }
            None if entry.name.ends_with(".log") => {
                disk.stat(&dir.join(&entry.name))?.is_some_and(|stat| stat.size > 0)
            }
            None => false,
        };
        if has_records {
            return Ok(MetadataLogContent::Records);
        }
    }
    Ok(content)
}

fn unreadable(dir: &Path, error: &dyn std::error::Error) -> Problem {
    let reason = format!("the directory cannot be used ({error}): repair it, or remove it from log.dirs");
    Problem::blocker(dir.display(), reason)
}
