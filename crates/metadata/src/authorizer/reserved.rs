//! The *reserved resources*: the topics, groups and transactional ids on which all users depend.
//!
//! ACLs on `*` are common, so there is one rule: no wildcard, prefix or default lets a tenant change a
//! reserved resource. A feature that keeps state in a topic, a group or a transactional id must list it here.

use super::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Describe, DescribeConfigs, Read, Write,
};
use super::ResourceType::{self, Group, Topic, TransactionalId};
use crate::config::mirrors::MIRROR_ID_PREFIX;
use crate::config::queues::{DELAY_ID_PREFIX, REDRIVE_GROUP_SUFFIX};
use crate::config::{AuthorizerConfig, is_service_id};
use crate::node_topics::NODE_TOPICS;
use crate::topic_name::{
    CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE, is_node_owned,
};

/// The operations on the cluster that distinguish an operator or a node from a tenant. Each of them can be
/// used to gain every other right.
pub const TRUSTED_OPERATIONS: [AclOperation; 2] = [Alter, ClusterAction];

const TOPICS: [&str; 5] =
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, REMOTE_LOG_METADATA, SCHEMAS];

/// The requirement for an operation on a reserved resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement<'a> {
    /// This operation on the cluster, whatever the resource's ACLs are. Only the nodes use the resource.
    OnCluster(AclOperation),
    /// An ACL with the exact name, unless the user is trusted. Other programs use the resource too.
    ExactName,
    /// An ACL with the name or a prefix, unless the user is trusted or may configure this share group. The
    /// resource belongs to that group's tenant, and not to all users.
    OwnerOf(&'a str),
    /// `READ` on this topic besides the resource's ACLs, or else `CLUSTER_ACTION`.
    ReaderOf(&'a str),
}

/// Returns `true` for a reserved topic, and for a name that collides with one. For example, a topic
/// `.schemas` would prevent the creation of `_schemas`.
#[must_use]
pub fn is_reserved_topic(name: &str) -> bool {
    let unify = |byte: u8| if byte == b'.' { b'_' } else { byte };
    let collides =
        |topic: &str| topic.len() == name.len() && topic.bytes().map(unify).eq(name.bytes().map(unify));

    is_node_owned(name)
        || TOPICS.into_iter().any(collides)
        || NODE_TOPICS.iter().any(|topic| collides(topic.name))
}

/// Returns `true` if a wildcard does not allow a tenant this operation on `topic`.
#[must_use]
pub fn is_reserved_operation(config: &AuthorizerConfig, operation: AclOperation, topic: &str) -> bool {
    requirement(config, operation, Topic, topic).is_some()
}

/// Returns the requirement for an operation, or `None` if the ACLs apply as in Kafka.
pub(super) fn requirement<'a>(
    config: &AuthorizerConfig,
    operation: AclOperation,
    resource_type: ResourceType,
    name: &'a str,
) -> Option<Requirement<'a>> {
    match (resource_type, operation) {
        // The configs of a mirror's group are its settings.
        (Group, AlterConfigs) if name.starts_with(MIRROR_ID_PREFIX) => Some(Requirement::OnCluster(Alter)),
        (Group, DescribeConfigs) if name.starts_with(MIRROR_ID_PREFIX) => {
            Some(Requirement::OnCluster(Describe))
        }
        // A mirror copies the progress of a delay topic with its records.
        (Group, Describe) if name.starts_with(DELAY_ID_PREFIX) => {
            name.strip_prefix(DELAY_ID_PREFIX).map(Requirement::ReaderOf)
        }
        // These ids hold the progress of delay topics and mirrors, and their names reveal those of topics.
        (Group | TransactionalId, _) if is_service_id(name) => Some(Requirement::OnCluster(ClusterAction)),

        // The records of a node-owned topic are about all tenants.
        (Topic, Create | Write) if is_node_owned(name) => Some(Requirement::OnCluster(ClusterAction)),
        (Topic, Read) if is_node_owned(name) => Some(Requirement::ExactName),

        (_, Describe | DescribeConfigs) | (Topic, Read) => None,
        // While the built-in registry is off, another one keeps working with the ACLs that it had on Kafka.
        (Topic, Create | Write) if name == SCHEMAS && config.registry_group_id.is_none() => None,
        (Topic, _) if is_reserved_topic(name) => Some(Requirement::ExactName),
        // A member of this group makes the built-in registry read-only.
        (Group, _) if config.registry_group_id.as_deref() == Some(name) => Some(Requirement::ExactName),
        // A member of this group stops all redrives, and a commit makes them skip or repeat dead letters.
        (Group, _) => name.strip_suffix(REDRIVE_GROUP_SUFFIX).map(Requirement::OwnerOf),
        _ => None,
    }
}
