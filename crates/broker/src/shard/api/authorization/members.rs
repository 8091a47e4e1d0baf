//! The guards of the APIs that the members of a group send. Each is allowed or denied as a whole.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::heartbeat_response::HeartbeatResponse;
use ottla_protocol::messages::join_group_request::JoinGroupRequest;
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::leave_group_request::LeaveGroupRequest;
use ottla_protocol::messages::leave_group_response::LeaveGroupResponse;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use ottla_protocol::messages::sync_group_response::SyncGroupResponse;
use ottla_protocol::messages::{
    streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest,
    streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse,
};

use super::resources::{Decision, check_enabled, message};
use crate::security::access::Access;
use crate::security::operations::AclOperation::{Describe, Read};
use crate::shard::api::groups::{consumer, streams};
use crate::shard::api::share::is_member_id;
use crate::shard::context::ShardContext;

/// First version of SyncGroup that must name the protocol.
const PROTOCOL_FIELDS_FROM: i16 = 5;

pub(super) fn join(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut JoinGroupRequest,
) -> Decision<JoinGroupResponse> {
    Decision::whole(access.check_group(Read, &request.group_id), |error| JoinGroupResponse {
        protocol_name: None,
        ..JoinGroupResponse::from_error(error)
    })
}

/// Guards SyncGroup. A missing protocol is reported before a missing permission.
pub(super) fn sync(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut SyncGroupRequest,
) -> Decision<SyncGroupResponse> {
    let lacks_protocol = access.context.api_version >= PROTOCOL_FIELDS_FROM
        && (request.protocol_type.is_none() || request.protocol_name.is_none());
    if lacks_protocol {
        return Decision::Reject(SyncGroupResponse::from_error(ErrorCode::INCONSISTENT_GROUP_PROTOCOL));
    }

    Decision::whole(access.check_group(Read, &request.group_id), SyncGroupResponse::from_error)
}

pub(super) fn heartbeat(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut HeartbeatRequest,
) -> Decision<HeartbeatResponse> {
    Decision::whole(access.check_group(Read, &request.group_id), HeartbeatResponse::from_error)
}

pub(super) fn leave(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut LeaveGroupRequest,
) -> Decision<LeaveGroupResponse> {
    Decision::whole(access.check_group(Read, &request.group_id), LeaveGroupResponse::from_error)
}

/// Guards ConsumerGroupHeartbeat. The topics of a regular expression are checked when it is resolved, by
/// [`RegexResolution`](crate::shard::job::regexes::RegexResolution).
pub(super) fn consumer_heartbeat(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut ConsumerGroupHeartbeatRequest,
) -> Decision<ConsumerGroupHeartbeatResponse> {
    let topics = request.subscribed_topic_names.iter().flatten().map(String::as_str);
    let result = check_enabled(consumer::is_enabled(cx))
        .and_then(|()| check_member(access, &request.group_id, topics));
    Decision::whole(result, |error| ConsumerGroupHeartbeatResponse {
        error_message: heartbeat_message(error),
        ..ConsumerGroupHeartbeatResponse::from_error(error)
    })
}

pub(super) fn share_heartbeat(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut ShareGroupHeartbeatRequest,
) -> Decision<ShareGroupHeartbeatResponse> {
    // Kafka reports an invalid member id before a denied topic. So the topics of such a request are not
    // checked, and the handler rejects it.
    let topics =
        if is_member_id(&request.member_id) { request.subscribed_topic_names.as_ref() } else { None };
    let topics = topics.into_iter().flatten().map(String::as_str);

    let result =
        check_enabled(cx.has_share_groups()).and_then(|()| check_member(access, &request.group_id, topics));
    Decision::whole(result, |error| ShareGroupHeartbeatResponse {
        error_message: heartbeat_message(error),
        ..ShareGroupHeartbeatResponse::from_error(error)
    })
}

/// Guards StreamsGroupHeartbeat. The creation of missing internal topics is checked with the coordinator's
/// response, by [`streams::finish_heartbeat`].
pub(super) fn streams_heartbeat(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut StreamsGroupHeartbeatRequest,
) -> Decision<StreamsGroupHeartbeatResponse> {
    // Kafka reports a topology with forbidden names before a denied topic. So the topics of such a topology
    // are not checked, and the handler rejects it.
    let topology = request.topology.iter().filter(|topology| streams::forbidden_topics(topology).is_none());
    let topics = topology.flat_map(streams::topics_of);

    let result =
        check_enabled(streams::is_enabled(cx)).and_then(|()| check_member(access, &request.group_id, topics));
    Decision::whole(result, |error| StreamsGroupHeartbeatResponse {
        error_message: heartbeat_message(error),
        ..StreamsGroupHeartbeatResponse::from_error(error)
    })
}

pub(super) fn update_topology_description(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut StreamsGroupTopologyDescriptionUpdateRequest,
) -> Decision<StreamsGroupTopologyDescriptionUpdateResponse> {
    let result =
        check_enabled(streams::is_enabled(cx)).and_then(|()| access.check_group(Read, &request.group_id));
    Decision::whole(result, |error| StreamsGroupTopologyDescriptionUpdateResponse {
        error_message: message(error),
        ..StreamsGroupTopologyDescriptionUpdateResponse::from_error(error)
    })
}

/// Checks the permissions of a group member: `READ` on the group, and `DESCRIBE` on each of its `topics`.
fn check_member<'a>(
    access: Access<'_>,
    group_id: &str,
    mut topics: impl Iterator<Item = &'a str>,
) -> Result<(), ErrorCode> {
    access.check_group(Read, group_id)?;
    topics.try_for_each(|topic| access.check_topic(Describe, topic))
}

/// Returns the error message of a denied heartbeat. Kafka has none for a denied topic.
fn heartbeat_message(error: ErrorCode) -> Option<String> {
    if error == ErrorCode::TOPIC_AUTHORIZATION_FAILED { None } else { message(error) }
}
