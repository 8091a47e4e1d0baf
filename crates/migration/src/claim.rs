//! The znodes that Ottla adds to Kafka's tree. All of them are persistent, and hold JSON.
//!
//! ```text
//! /controller         the fence: no Kafka broker can become the controller while it exists
//! /ottla/cluster      the claim: the one node that imports Kafka's metadata, or forms a new cluster
//! /ottla/nodes/ID     the addresses of each node that has joined
//! ```

use std::fmt;
use std::str::FromStr;

use ottla_config::problem::Problem;
use ottla_protocol::types::{BrokerId, DirectoryId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::tree::Tree;

/// Parent of all of Ottla's znodes.
pub const ROOT_PATH: &str = "/ottla";
/// Path of the [`Claim`].
pub const CLAIM_PATH: &str = "/ottla/cluster";
/// Parent of the [`NodeRegistration`]s.
pub const NODES_PATH: &str = "/ottla/nodes";
/// The `brokerid` in the persistent `/controller`. A Kafka broker with this id would consider itself elected.
pub const FENCE_BROKER_ID: i32 = i32::MAX;

/// The way in which a cluster came to run Ottla.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// It was taken over from Kafka.
    Takeover,
    /// Empty nodes formed it.
    New,
}

/// The end of a metadata log. Of two logs, the one with the greater end has all committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// Epoch of the last record.
    pub epoch: i32,
    /// The log end offset, exclusive.
    pub offset: i64,
}

/// The state of a claimed cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimState {
    /// Nodes may join.
    Running,
    /// `ottla migrate rollback` has run on at least one node. No node may join.
    RollingBack,
}

/// The content of [`CLAIM_PATH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The claimant, which is the first voter of the quorum.
    pub node_id: i32,
    /// Id of the claimant's metadata directory. Only the disk that has recorded this id may import.
    #[serde(with = "directory_id")]
    pub directory_id: DirectoryId,
    /// The claimant's controller listener, as `host:port`.
    pub controller: String,
    /// The way in which the cluster came to run Ottla.
    pub origin: Origin,
    /// The state of the cluster.
    pub state: ClaimState,
    /// `true` once the claimant has durably written the first snapshot of the metadata log. From then on,
    /// that snapshot is never written again. Until then, no other node changes its directories.
    pub has_metadata_log: bool,
    /// The brokers with passwords that the claimant could not decrypt. Each of them sets its own.
    pub brokers_without_passwords: Vec<i32>,
}

/// The content of a child of [`NODES_PATH`]. A node registers before it changes Kafka's directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    /// Id of the node's metadata directory. Another id shows that the disk was replaced or restored.
    #[serde(with = "directory_id")]
    pub directory_id: DirectoryId,
    /// The node's controller listener, as `host:port`.
    pub controller: String,
    /// The node's inter-broker listener, as `host:port`.
    pub inter_broker: String,
}

impl Claim {
    /// Returns the claim, or `None` if the cluster is unclaimed.
    ///
    /// Errors: the znode is malformed.
    pub fn read(tree: &Tree) -> Result<Option<Self>, Problem> {
        tree.get(CLAIM_PATH).map(|znode| decode(CLAIM_PATH, &znode.data)).transpose()
    }

    /// Returns the content of the znode.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a claim has only string keys")
    }
}

impl NodeRegistration {
    /// Returns the path of a node's registration.
    #[must_use]
    pub fn path(node_id: BrokerId) -> String {
        format!("{NODES_PATH}/{node_id}")
    }

    /// Returns all registrations, in the order of their creation.
    ///
    /// Errors: a znode is malformed.
    pub fn read_all(tree: &Tree) -> Result<Vec<(BrokerId, Self)>, Problem> {
        let mut children: Vec<_> = tree.children(NODES_PATH).collect();
        children.sort_by_key(|(_, znode)| znode.created_zxid);
        let read = children.into_iter().map(|(name, znode)| {
            let path = format!("{NODES_PATH}/{name}");
            let id = name.parse().map_err(|_| Problem::blocker(&path, "the name is not a node id"))?;
            Ok((BrokerId(id), decode(&path, &znode.data)?))
        });
        read.collect()
    }

    /// Returns the content of the znode.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a registration has only string keys")
    }
}

fn decode<T: DeserializeOwned>(path: &str, data: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(data).map_err(|error| {
        Problem::blocker(path, format!("the znode is malformed, or from a newer version of Ottla: {error}"))
    })
}

/// A directory id in Kafka's text form.
pub(crate) mod directory_id {
    use super::{Deserialize, Deserializer, DirectoryId, FromStr, Serializer, fmt};

    pub(crate) fn serialize<S: Serializer>(id: &impl fmt::Display, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<DirectoryId, D::Error> {
        FromStr::from_str(&String::deserialize(from)?).map(DirectoryId).map_err(serde::de::Error::custom)
    }
}
