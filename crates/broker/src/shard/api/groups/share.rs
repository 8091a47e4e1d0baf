//! The share group APIs: heartbeats, descriptions, and altering and deleting offsets.
//! Source: Kafka `KafkaApis.handleShareGroupHeartbeat`, `handleShareGroupDescribe`,
//! `handleAlterShareGroupOffsetsRequest`, `handleDeleteShareGroupOffsetsRequest`.

use ottla_coordinator::group::GroupRequest;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::alter_share_group_offsets_response::AlterShareGroupOffsetsResponse;
use ottla_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use ottla_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse;
use ottla_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_describe_response::{DescribedGroup, ShareGroupDescribeResponse};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use ottla_protocol::time::Now;

use super::{MergeState, describe, distinct, send_to_group, share_changes};
use crate::request::RequestOrigin;
use crate::shard::api::Apis;
use crate::shard::api::authorization::groups::share_topics;
use crate::shard::api::authorization::usage::count_described_topics;
use crate::shard::api::share::is_member_id;
use crate::shard::context::ShardContext;

pub(super) fn heartbeat(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: ShareGroupHeartbeatRequest,
    now: Now,
) {
    if !apis.cx.has_share_groups() {
        let response = ShareGroupHeartbeatResponse::from_error(ErrorCode::UNSUPPORTED_VERSION);
        return apis.cx.respond_with(&origin, &response);
    }
    if !is_member_id(&request.member_id) {
        let response = ShareGroupHeartbeatResponse {
            error_message: Some("Invalid member id in the request.".to_owned()),
            ..ShareGroupHeartbeatResponse::from_error(ErrorCode::INVALID_REQUEST)
        };
        return apis.cx.respond_with(&origin, &response);
    }

    let group = request.group_id.clone();
    send_to_group(apis, origin, &group, GroupRequest::ShareGroupHeartbeat(Box::new(request)), now);
}

pub(super) fn alter_offsets(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: AlterShareGroupOffsetsRequest,
    now: Now,
) {
    if !apis.cx.has_share_groups() {
        let error = ErrorCode::UNSUPPORTED_VERSION;
        let response = AlterShareGroupOffsetsResponse {
            error_message: Some(error.message().to_owned()),
            ..AlterShareGroupOffsetsResponse::from_error(error)
        };
        return apis.cx.respond_with(&origin, &response);
    }

    share_changes::alter(apis, origin, request, now);
}

pub(super) fn delete_offsets(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: DeleteShareGroupOffsetsRequest,
    now: Now,
) {
    if !apis.cx.has_share_groups() {
        let error = ErrorCode::UNSUPPORTED_VERSION;
        let response = DeleteShareGroupOffsetsResponse {
            error_message: Some(error.message().to_owned()),
            ..DeleteShareGroupOffsetsResponse::from_error(error)
        };
        return apis.cx.respond_with(&origin, &response);
    }

    share_changes::delete(apis, origin, request, now);
}

pub(super) fn handle_describe(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: ShareGroupDescribeRequest,
    now: Now,
) {
    let order = distinct(request.group_ids);
    if !apis.cx.has_share_groups() {
        return respond(apis.cx, &origin, describe::unsupported(order));
    }

    let include_operations = request.include_authorized_operations;
    let sub_request = |groups| GroupRequest::ShareGroupDescribe { groups };
    let kind = MergeState::ShareDescribe { order: order.clone(), include_operations };
    describe::send(apis, origin, &order, sub_request, kind, now);
}

/// Sends the description of these groups.
pub(super) fn respond(cx: &mut ShardContext, origin: &RequestOrigin, groups: Vec<DescribedGroup>) {
    let response = ShareGroupDescribeResponse { groups, ..ShareGroupDescribeResponse::default() };
    count_described_topics(cx.access(&origin.context), response.groups.iter().flat_map(share_topics));
    cx.respond_with(origin, &response);
}
