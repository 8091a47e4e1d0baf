//! ConsumerGroupHeartbeat and ConsumerGroupDescribe. Source: Kafka `KafkaApis.handleConsumerGroupHeartbeat`,
//! `handleConsumerGroupDescribe`.

use ottla_coordinator::group::GroupRequest;
use ottla_metadata::features::GROUP_VERSION;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_describe_response::{
    ConsumerGroupDescribeResponse, DescribedGroup,
};
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use ottla_protocol::time::Now;

use super::{MergeState, describe, distinct, send_to_group};
use crate::request::RequestOrigin;
use crate::shard::api::Apis;
use crate::shard::api::authorization::groups::consumer_topics;
use crate::shard::api::authorization::usage::count_described_topics;
use crate::shard::context::ShardContext;

/// Returns `true` if the broker's config and the cluster's feature level enable the consumer group protocol.
pub(crate) fn is_enabled(cx: &ShardContext) -> bool {
    cx.config.consumer_groups.enable && cx.image.features.level(GROUP_VERSION) >= 1
}

pub(super) fn heartbeat(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: ConsumerGroupHeartbeatRequest,
    now: Now,
) {
    if !is_enabled(apis.cx) {
        let response = ConsumerGroupHeartbeatResponse::from_error(ErrorCode::UNSUPPORTED_VERSION);
        return apis.cx.respond_with(&origin, &response);
    }

    let group = request.group_id.clone();
    send_to_group(apis, origin, &group, GroupRequest::ConsumerGroupHeartbeat(Box::new(request)), now);
}

pub(super) fn handle_describe(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: ConsumerGroupDescribeRequest,
    now: Now,
) {
    let order = distinct(request.group_ids);
    if !is_enabled(apis.cx) {
        return respond(apis.cx, &origin, describe::unsupported(order));
    }

    let include_operations = request.include_authorized_operations;
    let sub_request = |groups| GroupRequest::ConsumerGroupDescribe { groups };
    let kind = MergeState::ConsumerDescribe { order: order.clone(), include_operations };
    describe::send(apis, origin, &order, sub_request, kind, now);
}

/// Sends the description of these groups.
pub(super) fn respond(cx: &mut ShardContext, origin: &RequestOrigin, groups: Vec<DescribedGroup>) {
    let response = ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() };
    count_described_topics(cx.access(&origin.context), response.groups.iter().flat_map(consumer_topics));
    cx.respond_with(origin, &response);
}
