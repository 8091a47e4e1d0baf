//! The progress of a rollback, which the nodes share through the znode `/ottla/rollback`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::types::BrokerId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::claim::LogEnd;
use crate::export::{KafkaVersion, Topics};
use crate::znodes::Content;

pub(super) const PROGRESS_PATH: &str = "/ottla/rollback";

/// Partition indexes by topic name.
pub(super) type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// The content of [`PROGRESS_PATH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The Kafka that will run. Like `has_topic_ids`, it is inferred before the first export changes the
    /// tree.
    pub(super) kafka_version: KafkaVersion,
    pub(super) has_topic_ids: bool,
    /// The last export that was started.
    pub(super) export: Option<Export>,
    /// The nodes that may have directories of the cluster.
    pub(super) nodes: BTreeSet<i32>,
    /// The nodes whose directories were restored, each with the [`fingerprint`] that it acted on.
    pub(super) restored: BTreeMap<i32, String>,
    /// The replicated partitions for which a restored node has no directory, by node. A later export rewrites
    /// the ISRs, so the node leaves them only at the end.
    pub(super) missing: BTreeMap<i32, Partitions>,
    /// The nodes that the operator has declared lost.
    pub(super) skipped: BTreeSet<i32>,
    /// `true` once no node remains. Ottla's znodes may then be partly deleted, so no node may act on them.
    pub(super) is_finishing: bool,
}

/// The export of one node's metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Export {
    pub(super) node_id: i32,
    pub(super) end: LogEnd,
    /// `false` while Kafka's znodes are a mix of this log and the state before.
    pub(super) is_complete: bool,
}

impl Content for Progress {
    const VERSION_MAX: i64 = 1;
}

impl Progress {
    /// Returns `true` if the directories of node `id` were restored for the replicas that it has in `topics`.
    pub(super) fn is_current(&self, id: i32, topics: &Topics) -> bool {
        self.restored.get(&id).is_some_and(|stored| *stored == fingerprint(topics, BrokerId(id)))
    }

    /// Returns the nodes on which the rollback must run, for the first time or again.
    pub(super) fn remaining(&self, topics: &Topics) -> Vec<i32> {
        self.nodes.difference(&self.skipped).copied().filter(|id| !self.is_current(*id, topics)).collect()
    }
}

/// Returns a digest of everything in `topics` that determines the directories of `node`.
pub(super) fn fingerprint(topics: &Topics, node: BrokerId) -> String {
    let mut hasher = Sha256::new();
    for (name, topic) in topics.iter() {
        for index in topic.replicas.keys().filter(|index| topic.is_assigned(**index, node)) {
            hasher.update(format!("{name} {index} {} {}\n", topic.id, topic.is_id_stored));
        }
    }

    let digest = hasher.finalize();
    format!("{:032x}", u128::from_be_bytes(digest[..16].try_into().expect("SHA-256 has 32 bytes")))
}
