//! The paths of Kafka's znodes, below the chroot.

use ottla_metadata::authorizer::ResourceType;
use ottla_protocol::types::BrokerId;

use super::{DEFAULT_ENTITY, PREFIXED};

/// The [`ClusterIdZnode`](super::ClusterIdZnode).
pub const CLUSTER_ID: &str = "/cluster/id";
/// The [`ControllerZnode`](super::ControllerZnode).
pub const CONTROLLER: &str = "/controller";
/// The [`ControllerEpochZnode`](super::ControllerEpochZnode).
pub const CONTROLLER_EPOCH: &str = "/controller_epoch";
/// The parent of one ephemeral [`BrokerZnode`](super::BrokerZnode) per running broker.
pub const BROKER_IDS: &str = "/brokers/ids";
/// A znode without content, whose version is the counter for generated broker ids.
pub const BROKER_SEQUENCE_ID: &str = "/brokers/seqid";
/// The parent of one [`TopicZnode`](super::TopicZnode) per topic.
pub const TOPICS: &str = "/brokers/topics";
/// The parent of one [`ConfigZnode`](super::ConfigZnode) per topic.
pub const TOPIC_CONFIGS: &str = "/config/topics";
/// The parent of the dynamic broker configs, by broker id or [`DEFAULT_ENTITY`].
pub const BROKER_CONFIGS: &str = "/config/brokers";
/// The parent of the quotas and SCRAM credentials of users, by sanitized name.
pub const USER_CONFIGS: &str = "/config/users";
/// The parent of the quotas of client ids, by sanitized name.
pub const CLIENT_CONFIGS: &str = "/config/clients";
/// The parent of the quotas of IP addresses, by sanitized address.
pub const IP_CONFIGS: &str = "/config/ips";
/// The root of the ACLs of literal resource names.
pub const LITERAL_ACLS: &str = "/kafka-acl";
/// The root of the ACLs of all other pattern types.
pub const EXTENDED_ACLS: &str = "/kafka-acl-extended";
/// The root of the ACLs of resource name prefixes.
pub const PREFIXED_ACLS: &str = "/kafka-acl-extended/prefixed";
/// The [`ProducerIdBlockZnode`](super::ProducerIdBlockZnode).
pub const PRODUCER_ID_BLOCK: &str = "/latest_producer_id_block";
/// The parent of one znode without content per topic whose deletion is pending.
pub const DELETE_TOPICS: &str = "/admin/delete_topics";
/// The [`PartitionRequestsZnode`](super::PartitionRequestsZnode) of a reassignment that an old tool started.
pub const REASSIGN_PARTITIONS: &str = "/admin/reassign_partitions";
/// The [`PartitionRequestsZnode`](super::PartitionRequestsZnode) of an election that an old tool started.
pub const PREFERRED_REPLICA_ELECTION: &str = "/admin/preferred_replica_election";
/// The parent of one [`TokenZnode`](super::TokenZnode) per delegation token.
pub const TOKENS: &str = "/delegation_token/tokens";
/// The [`FeatureZnode`](super::FeatureZnode).
pub const FEATURE: &str = "/feature";
/// The [`MigrationZnode`](super::MigrationZnode).
pub const MIGRATION: &str = "/migration";
/// The parent of the groups of consumers from before Kafka 0.9.
pub const CONSUMERS: &str = "/consumers";

/// Returns the path of a broker's registration.
#[must_use]
pub fn broker(id: BrokerId) -> String {
    format!("{BROKER_IDS}/{id}")
}

/// Returns the path of a topic's assignment.
#[must_use]
pub fn topic(name: &str) -> String {
    format!("{TOPICS}/{name}")
}

/// Returns the path of a [`PartitionStateZnode`](super::PartitionStateZnode).
#[must_use]
pub fn partition_state(topic: &str, partition: i32) -> String {
    format!("{TOPICS}/{topic}/partitions/{partition}/state")
}

/// Returns the path of a topic's configs.
#[must_use]
pub fn topic_config(name: &str) -> String {
    format!("{TOPIC_CONFIGS}/{name}")
}

/// Returns the path of a broker's dynamic configs or, for `None`, of the cluster-wide ones.
#[must_use]
pub fn broker_config(id: Option<BrokerId>) -> String {
    id.map_or_else(|| format!("{BROKER_CONFIGS}/{DEFAULT_ENTITY}"), |id| format!("{BROKER_CONFIGS}/{id}"))
}

/// Returns the path of the marker of a pending topic deletion.
#[must_use]
pub fn delete_topic(name: &str) -> String {
    format!("{DELETE_TOPICS}/{name}")
}

/// Returns the path of an [`AclsZnode`](super::AclsZnode). The name is not encoded, so a slash in it makes
/// the znode a descendant of other znodes.
#[must_use]
pub fn acls(resource_type: ResourceType, pattern_type: i8, name: &str) -> String {
    let root = if pattern_type == PREFIXED { PREFIXED_ACLS } else { LITERAL_ACLS };
    format!("{root}/{}/{name}", resource_type.name())
}

/// Returns the path of a delegation token.
#[must_use]
pub fn token(id: &str) -> String {
    format!("{TOKENS}/{id}")
}
