//! The counting of the operations that this shard does not check.
//!
//! [`Access::check`] counts each operation that it allows. But no guard runs for a client that may do
//! everything, and the active controller checks the requests that change metadata. `ottla acl suggest` needs
//! their operations too, so they are derived here, without any effect on the request.

use ottla_metadata::controller::token_owner;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::messages::alter_configs_request::AlterConfigsRequest;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::DecodeError;

use super::{Authorization, resources};
use crate::request::RequestContext;
use crate::request::route::{Handler, route};
use crate::security::access::{Access, config_permission};
use crate::security::authorizer::{CLUSTER_NAME, Permission, ResourceType};
use crate::security::operations::AclOperation;
use crate::shard::api::pipeline::AuthorizedRequest;
use crate::shard::api::{Apis, decode};
use crate::shard::context::ShardContext;

/// Counts the operations of a client's request for a shard's handler, once it has the memory to be decoded.
pub(in crate::shard::api) fn count_for_shard(apis: &mut Apis<'_>, request: &AuthorizedRequest, body: &[u8]) {
    let context = &request.origin.context;
    let Handler::Shard(api) = request.handler else { return };
    if context.usage.is_none() || request.is_from_node || request.authorization != Authorization::Allowed {
        return;
    }

    let access = apis.cx.access(context);
    match *route(context.api_key).permissions(Listener::Broker) {
        [Permission { operation, resource_type: ResourceType::Cluster }] => {
            access.count(operation, ResourceType::Cluster, CLUSTER_NAME);
        }
        [first, ..] if access.allows_all(first.operation, first.resource_type) => {
            resources::count_operations(apis, api, &request.origin, body);
        }
        // The request needs no right, or its guard has run already.
        _ => {}
    }
}

/// Counts the operations of a request for the control plane, as far as this broker's ACLs allow them.
pub(in crate::shard::api) fn count_for_node(cx: &ShardContext, context: &RequestContext, body: &[u8]) {
    if context.usage.is_none() {
        return;
    }

    let access = cx.access(context);
    match *route(context.api_key).permissions(Listener::Broker) {
        [Permission { operation, resource_type: ResourceType::Cluster }] => {
            count_if_allowed(access, operation, ResourceType::Cluster, CLUSTER_NAME);
        }
        _ => {
            // The control plane rejects a malformed request.
            let _ = count_named_resources(cx, access, body);
        }
    }
}

/// Counts the topics in the description of a group. A client that may not describe one of them gets an error
/// for the whole group, so this is more than the filtering of a list.
pub(in crate::shard::api) fn count_described_topics<'a>(
    access: Access<'_>,
    topics: impl Iterator<Item = &'a String>,
) {
    for topic in topics {
        count_if_allowed(access, AclOperation::Describe, ResourceType::Topic, topic);
    }
}

/// Counts the operations on the topics, configs or token owner that a request for the control plane names.
///
/// Errors: the body is malformed.
fn count_named_resources(cx: &ShardContext, access: Access<'_>, body: &[u8]) -> Result<(), DecodeError> {
    let RequestContext { api_key, api_version: version, ref principal, .. } = *access.context;
    match api_key {
        ApiKey::CreateTopics => {
            for topic in decode::<CreateTopicsRequest>(body, version)?.topics {
                count_creation_or_deletion(access, AclOperation::Create, &topic.name);
            }
        }
        ApiKey::DeleteTopics => {
            let request: DeleteTopicsRequest = decode(body, version)?;
            for name in &request.topic_names {
                count_creation_or_deletion(access, AclOperation::Delete, name);
            }

            for topic in &request.topics {
                let name_of_id = cx.image.topics.by_id(TopicId(topic.topic_id)).map(|found| &*found.name);
                if let Some(name) = topic.name.as_deref().or(name_of_id) {
                    count_creation_or_deletion(access, AclOperation::Delete, name);
                }
            }
        }
        ApiKey::CreatePartitions => {
            for topic in decode::<CreatePartitionsRequest>(body, version)?.topics {
                count_if_allowed(access, AclOperation::Alter, ResourceType::Topic, &topic.name);
            }
        }
        ApiKey::AlterConfigs => {
            for resource in decode::<AlterConfigsRequest>(body, version)?.resources {
                count_config_change(access, resource.resource_type, &resource.resource_name);
            }
        }
        ApiKey::IncrementalAlterConfigs => {
            for resource in decode::<IncrementalAlterConfigsRequest>(body, version)?.resources {
                count_config_change(access, resource.resource_type, &resource.resource_name);
            }
        }
        ApiKey::CreateDelegationToken => {
            let request: CreateDelegationTokenRequest = decode(body, version)?;
            let (owner_type, owner_name) = token_owner(&request, principal.name());
            let owner = format!("{owner_type}:{owner_name}");

            // A user needs no permission to create a token of its own.
            if owner != principal.to_string() {
                count_if_allowed(access, AclOperation::CreateTokens, ResourceType::User, &owner);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Counts the creation or deletion of a topic. If a permission on the cluster allows it, it still counts as
/// an operation on the topic, because that is the narrower permission.
fn count_creation_or_deletion(access: Access<'_>, operation: AclOperation, topic: &str) {
    if access.allows_on_cluster(operation) && access.cluster_rights_cover(operation, topic) {
        access.count(operation, ResourceType::Topic, topic);
    } else {
        count_if_allowed(access, operation, ResourceType::Topic, topic);
    }
}

fn count_config_change(access: Access<'_>, kind: i8, name: &str) {
    if let Some((operation, resource_type, name)) = config_permission(Listener::Broker, kind, name) {
        count_if_allowed(access, operation, resource_type, name);
    }
}

fn count_if_allowed(access: Access<'_>, operation: AclOperation, resource_type: ResourceType, name: &str) {
    if access.allows(operation, resource_type, name) {
        access.count(operation, resource_type, name);
    }
}
