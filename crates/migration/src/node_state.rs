//! The node state file, `.ottla_zookeeper` in the metadata directory: the progress of a node's first start
//! through ZooKeeper, and what its later starts need instead of ZooKeeper. Apache Kafka ignores the file.

use std::path::{Path, PathBuf};

use ottla_protocol::types::DirectoryId;
use ottla_storage::StorageError;
use ottla_storage::io::{Disk, read_file, replace_file};
use serde::{Deserialize, Serialize};

use crate::claim::Origin;
use crate::listener_configs::ListenerConfigs;

/// Name of the node state file.
pub const NODE_STATE_FILE: &str = ".ottla_zookeeper";
/// Name of the copy of Kafka's `meta.properties` in each log directory. A directory that was empty at the
/// takeover has none.
pub const META_PROPERTIES_COPY: &str = "meta.properties.zookeeper";

const FILE_SIZE_MAX: u64 = 1 << 20;

/// The content of the node state file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// The node's id.
    pub node_id: i32,
    /// The cluster's id.
    pub cluster_id: String,
    /// Id of the metadata directory. It is chosen before the claim, so that a node recognizes its own.
    #[serde(with = "crate::claim::directory_id")]
    pub directory_id: DirectoryId,
    /// The way in which the cluster came to run Ottla.
    pub origin: Origin,
    /// The bound port of the controller listener. The other nodes know it, so it must not change.
    pub controller_port: u16,
    /// The node's place in the quorum; `None` until the node no longer needs ZooKeeper to start.
    pub membership: Option<Membership>,
    /// The broker's dynamic configs that it needs before it has metadata. They are set with `membership`.
    #[serde(default)]
    pub listener_configs: ListenerConfigs,
}

/// The settings with which a node finds the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The controller listeners of the nodes that were known at the first start, as `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// `true` if the node adds itself to the voters.
    pub auto_join: bool,
}

/// Failure to read the node state file.
#[derive(Debug, thiserror::Error)]
pub enum NodeStateError {
    /// The content is invalid.
    #[error("{path} is malformed, or from a newer version of Ottla: {reason}", path = path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: serde_json::Error,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl NodeState {
    /// Reads the file in `metadata_dir`. Returns `None` if it does not exist.
    ///
    /// Errors: the file is unreadable or malformed.
    pub fn read(disk: &dyn Disk, metadata_dir: &Path) -> Result<Option<Self>, NodeStateError> {
        let path = metadata_dir.join(NODE_STATE_FILE);
        let Some(bytes) = read_file(disk, &path, FILE_SIZE_MAX)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|reason| NodeStateError::Malformed { path, reason })
    }

    /// Replaces the file in `metadata_dir` atomically and durably.
    ///
    /// Errors: the disk failed.
    pub fn write(&self, disk: &dyn Disk, metadata_dir: &Path) -> Result<(), StorageError> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("the state has only string keys");
        bytes.push(b'\n');
        replace_file(disk, &metadata_dir.join(NODE_STATE_FILE), &bytes)
    }
}
