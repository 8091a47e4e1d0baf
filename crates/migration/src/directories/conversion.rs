//! The writes that turn Kafka's directories, or empty ones, into those of a KRaft node.

use std::io::IoSlice;

use ottla_broker::node::format::write_standalone_bootstrap;
use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_protocol::random::Random;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, DirectoryId, TopicId};
use ottla_replication::quorum::{ReplicaKey, VoterEndpoint};
use ottla_storage::io::{Disk, OpenMode, read_file, replace_file};
use ottla_storage::layout::{CLUSTER_METADATA_DIR, META_PROPERTIES, PARTITION_METADATA};
use ottla_storage::log_dir::MetaProperties;
use ottla_storage::{StorageError, partition_metadata};

use super::{Directories, Directory, MetadataLogContent, Replica};
use crate::node_state::{META_PROPERTIES_COPY, NodeState};

const META_PROPERTIES_SIZE_MAX: u64 = 1 << 20;

/// The start of a cluster's metadata log, with the claimant as the only voter.
#[derive(Clone, Debug)]
pub struct FirstSnapshot {
    /// The claimant's controller listener.
    pub endpoint: VoterEndpoint,
    /// The records that the first active controller appends.
    pub bootstrap: BootstrapMetadata,
    /// The timestamp of the snapshot.
    pub timestamp: Timestamp,
}

/// The conversion of one node's directories, which the caller has locked.
#[derive(Clone, Copy, Debug)]
pub struct Conversion<'a> {
    /// The directories as they are.
    pub directories: &'a Directories,
    /// The ids that they get.
    pub state: &'a NodeState,
}

impl Conversion<'_> {
    /// Durably writes the first snapshot of the metadata log, replacing that of an interrupted attempt.
    ///
    /// Errors: the disk failed.
    pub fn write_first_snapshot(&self, disk: &dyn Disk, first: FirstSnapshot) -> Result<(), StorageError> {
        assert_ne!(self.directories.metadata_log, MetadataLogContent::Records);
        let key =
            ReplicaKey { id: BrokerId(self.state.node_id), directory_id: Some(self.state.directory_id) };
        let FirstSnapshot { endpoint, bootstrap, timestamp } = first;
        write_standalone_bootstrap(
            disk,
            &self.directories.metadata().path,
            key,
            endpoint,
            bootstrap,
            timestamp,
        )
    }

    /// Durably removes a first snapshot that this node wrote under a claim that it no longer has. The node
    /// would otherwise lead a quorum of its own.
    ///
    /// Errors: the disk failed.
    pub fn remove_first_snapshot(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        if self.directories.metadata_log == MetadataLogContent::FirstSnapshot {
            let dir = &self.directories.metadata().path;
            disk.remove_dir_all(&dir.join(CLUSTER_METADATA_DIR))?;
            disk.sync_dir(dir)?;
        }
        Ok(())
    }

    /// Durably writes `partition.metadata` into each of Kafka's replica directories for which `new_id`
    /// returns an id. Every other directory becomes stray when the node starts, unless it has the right id.
    /// Returns the number of files written.
    ///
    /// Errors: the disk failed.
    pub fn write_topic_ids(
        &self,
        disk: &dyn Disk,
        new_id: impl Fn(&Replica) -> Option<TopicId>,
    ) -> Result<usize, StorageError> {
        let mut count = 0;
        for dir in self.directories.all.iter().filter(|dir| is_of_kafka(dir)) {
            for replica in &dir.replicas {
                let Some(id) = new_id(replica) else { continue };
                let path = dir.path.join(replica.name.as_str()).join(PARTITION_METADATA);
                let content = partition_metadata::format(id);
                disk.open(&path, OpenMode::Truncate)?.write_at(&[IoSlice::new(content.as_bytes())], 0)?;
                count += 1;
            }

            // One sync of the file system replaces the syncs of a file and of its directory for each of
            // thousands of replicas. It also covers the files of an earlier attempt whose process was killed
            // before this point. A torn file is unreadable, and is written again.
            disk.sync_all(&dir.path)?;
        }
        Ok(count)
    }

    /// Durably gives every directory a `meta.properties` of version 1, the metadata directory first, after
    /// copying Kafka's file. Returns the ids of the directories, in their order.
    ///
    /// A `directory.id` of Kafka 3.7 or later is not kept, so that a copy of the disk from before the
    /// takeover never passes for the disk itself.
    ///
    /// Errors: the disk failed.
    pub fn write_meta_properties(
        &self,
        disk: &dyn Disk,
        random: &mut Random,
    ) -> Result<Vec<DirectoryId>, StorageError> {
        let NodeState { node_id, cluster_id, directory_id, .. } = self.state;
        let mut ids = Vec::new();
        for dir in &self.directories.all {
            let path = dir.path.join(META_PROPERTIES);
            if is_of_kafka(dir)
                && let Some(original) = read_file(disk, &path, META_PROPERTIES_SIZE_MAX)?
            {
                replace_file(disk, &dir.path.join(META_PROPERTIES_COPY), &original)?;
            }

            // The first directory is the metadata directory, whose id is in the node's state. Any other keeps
            // the id from an interrupted attempt, or gets a new one.
            let stored = match &dir.properties {
                Some(properties) if !is_of_kafka(dir) => properties.directory_id,
                _ => None,
            };
            let id = if ids.is_empty() {
                *directory_id
            } else {
                stored.unwrap_or_else(|| DirectoryId(random.uuid()))
            };

            // A file of version 1 is written again, because its rename may not be durable yet.
            MetaProperties::new(cluster_id.clone(), BrokerId(*node_id), id).write(disk, &path)?;
            ids.push(id);
        }
        Ok(ids)
    }
}

fn is_of_kafka(dir: &Directory) -> bool {
    dir.properties.as_ref().is_some_and(|properties| properties.version == 0)
}
