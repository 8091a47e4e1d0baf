//! The identity of the topics in ZooKeeper during a rollback.
//!
//! Each node must know whether a directory belongs to the topic that has its name now. Below
//! `inter.broker.protocol.version` 2.8 Kafka's znodes have no ids, and neither have the directories of a node
//! that never ran Ottla. So the export keeps a [`TopicIds`] for each name whose topic it replaces.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, TopicId};
use serde::{Deserialize, Serialize};

use super::Draft;
use super::kafka_version::has_protocol_3_3;
use crate::import::derived_topic_id;
use crate::tree::Tree;
use crate::znodes::{self, ClusterIdZnode, Content, TopicZnode, paths};

/// The parent of one znode per topic name that was deleted or created since the takeover.
pub const TOPIC_IDS_PATH: &str = "/ottla/rollback/topics";

/// The ids of one topic name, in Kafka's text form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TopicIds {
    /// The id at the takeover, or `None` if there was no such topic.
    original: Option<String>,
    /// The id in the exported metadata, or `None` if there is no such topic.
    exported: Option<String>,
}

impl Content for TopicIds {
    const VERSION_MAX: i64 = 1;
}

/// One topic in ZooKeeper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The id that the topic had in Ottla.
    pub id: TopicId,
    /// The id of the topic that had this name at the takeover, if there was one.
    pub original_id: Option<TopicId>,
    /// `true` if Kafka knows the id.
    pub is_id_stored: bool,
    /// The replicas by partition index.
    pub replicas: BTreeMap<i32, Vec<i32>>,
}

impl Topic {
    /// Returns `true` if `broker` is a replica of the partition.
    #[must_use]
    pub fn is_assigned(&self, partition: i32, broker: BrokerId) -> bool {
        self.replicas.get(&partition).is_some_and(|replicas| replicas.contains(&broker.0))
    }
}

/// The topics in ZooKeeper, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics(BTreeMap<String, Topic>);

impl Topics {
    /// Reads the topics of a tree in which no export is incomplete. Undecodable znodes are left out.
    #[must_use]
    pub fn read(tree: &Tree) -> Self {
        let cluster_id = cluster_id(tree);
        let topics = tree.children(paths::TOPICS).filter_map(|(name, znode)| {
            let TopicZnode { topic_id, partitions, .. } = TopicZnode::decode(&znode.data).ok()?;
            let ids = topic_ids(tree, &cluster_id, name);
            let parse = |id: Option<String>| id?.parse().ok().map(TopicId);
            let id = parse(ids.exported)?;
            let original_id = parse(ids.original);
            let topic = Topic { id, original_id, is_id_stored: topic_id.is_some(), replicas: partitions };
            Some((name.to_owned(), topic))
        });
        Self(topics.collect_map())
    }

    /// Returns the topic with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Topic> {
        self.0.get(name)
    }

    /// Returns the topics with their names, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Topic)> {
        self.0.iter()
    }
}

/// Returns `true` if the cluster gives its topics ids.
#[must_use]
pub fn has_topic_ids(tree: &Tree) -> bool {
    let mut topics =
        tree.children(paths::TOPICS).filter_map(|(_, znode)| TopicZnode::decode(&znode.data).ok());
    topics.any(|topic| topic.topic_id.is_some()) || has_protocol_3_3(tree)
}

/// Records that the topic `name` is about to be replaced by the one with `id`, or deleted.
pub(super) fn record(draft: &mut Draft, cluster_id: &str, name: &str, id: Option<TopicId>) {
    let ids = topic_ids(&draft.tree, cluster_id, name);
    let exported = id.map(|id| id.to_string());
    if ids.exported != exported {
        draft.put(&format!("{TOPIC_IDS_PATH}/{name}"), &TopicIds { exported, ..ids });
    }
}

pub(super) fn cluster_id(tree: &Tree) -> String {
    znodes::read::<ClusterIdZnode>(tree, paths::CLUSTER_ID)
        .ok()
        .flatten()
        .map(|znode| znode.id)
        .unwrap_or_default()
}

/// Returns the recorded ids of a name. Without a record, no export has replaced the topic, so both are the id
/// that the import has given it.
fn topic_ids(tree: &Tree, cluster_id: &str, name: &str) -> TopicIds {
    if let Ok(Some(recorded)) = znodes::read(tree, &format!("{TOPIC_IDS_PATH}/{name}")) {
        return recorded;
    }

    let imported = tree.get(&paths::topic(name)).map(|znode| {
        let stored = TopicZnode::decode(&znode.data).ok().and_then(|topic| topic.topic_id);
        stored.unwrap_or_else(|| derived_topic_id(cluster_id, name, znode.created_zxid)).to_string()
    });
    TopicIds { original: imported.clone(), exported: imported }
}
