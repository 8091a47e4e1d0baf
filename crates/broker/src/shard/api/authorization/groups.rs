//! The guards of the APIs that find, list, describe and delete groups.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_describe_response::{self, ConsumerGroupDescribeResponse};
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::describe_groups_response::{DescribeGroupsResponse, DescribedGroup};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::list_groups_response::ListGroupsResponse;
use ottla_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_describe_response::{self, ShareGroupDescribeResponse};
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe_response::{self, StreamsGroupDescribeResponse};

use super::resources::{Decision, check_enabled, message, remove_denied, sort_like};
use crate::security::access::Access;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation::{Delete, Describe};
use crate::security::operations::NOT_REQUESTED;
use crate::shard::api::find_coordinator::{BATCHED_FROM, GROUP, TRANSACTION};
use crate::shard::api::groups::{consumer, distinct, streams};
use crate::shard::context::ShardContext;

const HIDDEN_ASSIGNMENT: &str =
    "The group has described topic(s) that the client is not authorized to describe.";
const HIDDEN_TOPOLOGY: &str =
    "The described group uses topics that the client is not authorized to describe.";

/// Guards FindCoordinator, which needs `DESCRIBE` on each group or transactional id.
pub(super) fn find_coordinator(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut FindCoordinatorRequest,
) -> Decision<FindCoordinatorResponse> {
    let resource_type = match request.key_type {
        GROUP => ResourceType::Group,
        TRANSACTION => ResourceType::TransactionalId,
        // The route has checked the keys of share partitions, and the handler rejects any other type.
        _ => return Decision::Allow,
    };

    // The older versions have a single key, so they are allowed or denied as a whole.
    if access.context.api_version < BATCHED_FROM {
        return Decision::whole(access.check(Describe, resource_type, &request.key), |error| {
            let failed = FindCoordinatorResponse::from_error(error);
            FindCoordinatorResponse { error_message: message(error), node_id: -1, port: -1, ..failed }
        });
    }

    let order = request.coordinator_keys.clone();
    let denied = remove_denied(
        &mut request.coordinator_keys,
        |key| access.check(Describe, resource_type, key),
        |key, error| Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: error.into(),
            ..Default::default()
        },
    );

    Decision::with_denied(denied, move |response: &mut FindCoordinatorResponse, denied| {
        response.coordinators.extend(denied);
        sort_like(&mut response.coordinators, &order, |coordinator| &coordinator.key);
    })
}

/// Guards ListGroups. Without `DESCRIBE` on the cluster, the response has only the groups that the client may
/// describe.
pub(super) fn list(
    _: &ShardContext,
    access: Access<'_>,
    _: &mut ListGroupsRequest,
) -> Decision<ListGroupsResponse> {
    if access.allows_on_cluster(Describe) {
        return Decision::Allow;
    }

    Decision::restrict(|_, access, response: &mut ListGroupsResponse| {
        response.groups.retain(|group| access.allows(Describe, ResourceType::Group, &group.group_id));
    })
}

/// Guards DeleteGroups, which needs `DELETE` on each group.
pub(super) fn delete(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut DeleteGroupsRequest,
) -> Decision<DeleteGroupsResponse> {
    request.groups_names = distinct(std::mem::take(&mut request.groups_names));
    let denied = remove_denied(
        &mut request.groups_names,
        |id| access.check_group(Delete, id),
        |group_id, error| DeletableGroupResult { group_id, error_code: error.into(), ..Default::default() },
    );

    Decision::with_denied(denied, |response: &mut DeleteGroupsResponse, denied| {
        response.results.extend(denied);
    })
}

/// Expands to the body of a guard for a describe API. Denied groups come first, as in Kafka. A group for
/// which `$hides` is true is replaced by an error, with `$text` as its message.
macro_rules! describe_groups {
    ($access:ident, $ids:expr, $is_enabled:expr, $response:ty, $group:path, $hides:expr, $text:expr) => {{
        use $group as Group;
        $ids = distinct(std::mem::take(&mut $ids));
        let denied = remove_denied(
            &mut $ids,
            |id| check_enabled($is_enabled).and_then(|()| $access.check_group(Describe, id)),
            |group_id, error| Group { group_id, error_code: error.into(), ..Default::default() },
        );

        Decision::restrict(move |_, access, response: &mut $response| {
            let hides: fn(Access<'_>, &Group) -> bool = $hides;
            for group in &mut response.groups {
                if hides(access, group) {
                    *group = Group {
                        group_id: std::mem::take(&mut group.group_id),
                        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.into(),
                        error_message: Some($text.to_owned()),
                        ..Default::default()
                    };
                } else if group.authorized_operations != NOT_REQUESTED {
                    group.authorized_operations = access.operations(ResourceType::Group, &group.group_id);
                }
            }

            response.groups.splice(0..0, denied);
        })
    }};
}

pub(super) fn describe(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut DescribeGroupsRequest,
) -> Decision<DescribeGroupsResponse> {
    // The subscriptions and assignments of a classic group are opaque to the broker.
    describe_groups!(access, request.groups, true, DescribeGroupsResponse, DescribedGroup, |_, _| false, "")
}

pub(super) fn describe_consumer_groups(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut ConsumerGroupDescribeRequest,
) -> Decision<ConsumerGroupDescribeResponse> {
    describe_groups!(
        access,
        request.group_ids,
        consumer::is_enabled(cx),
        ConsumerGroupDescribeResponse,
        consumer_group_describe_response::DescribedGroup,
        |access, group| consumer_topics(group).any(|topic| !access.sees_topic(topic)),
        HIDDEN_ASSIGNMENT
    )
}

pub(super) fn describe_share_groups(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut ShareGroupDescribeRequest,
) -> Decision<ShareGroupDescribeResponse> {
    describe_groups!(
        access,
        request.group_ids,
        cx.has_share_groups(),
        ShareGroupDescribeResponse,
        share_group_describe_response::DescribedGroup,
        |access, group| share_topics(group).any(|topic| !access.sees_topic(topic)),
        HIDDEN_ASSIGNMENT
    )
}

pub(super) fn describe_streams_groups(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut StreamsGroupDescribeRequest,
) -> Decision<StreamsGroupDescribeResponse> {
    describe_groups!(
        access,
        request.group_ids,
        streams::is_enabled(cx),
        StreamsGroupDescribeResponse,
        streams_group_describe_response::DescribedGroup,
        |access, group| streams_topics(group).any(|topic| !access.sees_topic(topic)),
        HIDDEN_TOPOLOGY
    )
}

/// Returns the topics of a consumer group's current and target assignments.
pub(in crate::shard::api) fn consumer_topics(
    group: &consumer_group_describe_response::DescribedGroup,
) -> impl Iterator<Item = &String> {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name)
}

/// Returns the topics of a share group's assignments.
pub(in crate::shard::api) fn share_topics(
    group: &share_group_describe_response::DescribedGroup,
) -> impl Iterator<Item = &String> {
    group.members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name)
}

/// Returns the topics of a streams group's topology, and of the topology's description. Only the description
/// has the output topics and those of global stores.
pub(in crate::shard::api) fn streams_topics(
    group: &streams_group_describe_response::DescribedGroup,
) -> impl Iterator<Item = &String> {
    let subtopologies = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    let used = subtopologies.flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics)
            .chain(internal.map(|topic| &topic.name))
    });

    let nodes = group.topology_description.iter().flat_map(|description| {
        let global = description.global_stores.iter().flat_map(|store| [&store.source, &store.processor]);
        description.subtopologies.iter().flat_map(|subtopology| &subtopology.nodes).chain(global)
    });

    used.chain(nodes.flat_map(|node| node.source_topics.iter().chain(&node.sink_topic)))
}
