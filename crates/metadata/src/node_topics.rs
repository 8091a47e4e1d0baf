//! The *node-owned topics*, in which the nodes keep their own state
//! (docs/design/operations.md#usage-history).
//!
//! Only their exact names are reserved. Each has the partitions and the configs of the table below.
//! The controller accepts no other definition, so even without an authorizer no client can make one lose
//! records by a config.

use ottla_protocol::messages::create_topics_request::CreatableTopic;

use crate::topic_name::{AUDIT, USAGE};

/// The definition of a node-owned topic.
#[derive(Clone, Copy, Debug)]
pub struct NodeTopic {
    /// The topic's name.
    pub name: &'static str,
    /// The client id of the service that writes the topic. It prevents accidents; ACLs prevent attacks.
    pub client_id: &'static str,
    /// Number of partitions.
    pub partition_count: i32,
    /// The keys and values of the topic's configs, for which the brokers' defaults may not fit.
    pub configs: &'static [(&'static str, &'static str)],
}

/// The history of who has used which resource.
pub const USAGE_TOPIC: NodeTopic = NodeTopic {
    name: USAGE,
    client_id: "ottla-usage",
    partition_count: 1,
    configs: &[
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("max.message.bytes", "16777216"),
        ("message.timestamp.type", "LogAppendTime"),
        ("min.compaction.lag.ms", "0"),
        ("min.insync.replicas", "1"),
        ("segment.bytes", "16777216"),
        ("segment.ms", "21600000"),
        ("unclean.leader.election.enable", "false"),
    ],
};

/// The audit log. The brokers replace its `retention.ms` with `ottla.audit.retention.ms`, sync every append,
/// and check conditions. Those settings are not stored, so Apache Kafka deletes no event, and knows every
/// key.
pub const AUDIT_TOPIC: NodeTopic = NodeTopic {
    name: AUDIT,
    client_id: "ottla-audit",
    partition_count: 2,
    configs: &[
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("max.message.bytes", "16777216"),
        ("message.timestamp.type", "LogAppendTime"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        ("segment.bytes", "67108864"),
        ("segment.ms", "86400000"),
        ("unclean.leader.election.enable", "false"),
    ],
};

/// All node-owned topics.
pub const NODE_TOPICS: [NodeTopic; 2] = [USAGE_TOPIC, AUDIT_TOPIC];

/// Number of replicas of a node-owned topic in a cluster with at least as many brokers.
pub const REPLICATION_FACTOR_MAX: usize = 3;

/// The configs that a reassignment sets on any topic.
const PLACEMENT_KEYS: [&str; 3] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
    crate::image::PINNED_PARTITIONS,
];

/// Returns `true` if `topic` is node-owned, and `client_id` is not that of its service.
#[must_use]
pub fn rejects_writer(topic: &str, client_id: Option<&str>) -> bool {
    find(topic).is_some_and(|definition| client_id != Some(definition.client_id))
}

/// Checks a request to create `topic`, which may be any topic.
///
/// Errors: the name is reserved, and the request differs from the one that a node sends.
pub(crate) fn check_creation(topic: &CreatableTopic) -> Result<(), String> {
    let Some(definition) = find(&topic.name) else { return Ok(()) };

    // `check_configs` compares the values, but is not called for a topic without configs.
    let has_configs = !topic.configs.is_empty();
    if has_configs && topic.num_partitions == definition.partition_count {
        return Ok(());
    }
    Err(format!("The topic name '{}' is reserved for the nodes.", topic.name))
}

/// Checks `configs`, which are all overrides of `topic`. The [`PLACEMENT_KEYS`] are ignored.
///
/// Errors: `topic` is node-owned, and `configs` differ from its definition.
pub(crate) fn check_configs(
    topic: &str,
    configs: &std::collections::BTreeMap<String, String>,
) -> Result<(), String> {
    let Some(definition) = find(topic) else { return Ok(()) };

    let has_config = |(key, value): &(&str, &str)| configs.get(*key).is_some_and(|actual| actual == value);
    let count = configs.keys().filter(|key| !PLACEMENT_KEYS.contains(&key.as_str())).count();
    if count == definition.configs.len() && definition.configs.iter().all(has_config) {
        return Ok(());
    }
    Err(format!("The nodes own the topic {topic}, so its configs cannot be changed."))
}

pub(crate) fn find(name: &str) -> Option<NodeTopic> {
    NODE_TOPICS.into_iter().find(|topic| topic.name == name)
}
