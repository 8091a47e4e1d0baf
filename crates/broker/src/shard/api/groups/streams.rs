//! StreamsGroupHeartbeat, StreamsGroupDescribe and StreamsGroupTopologyDescriptionUpdate.
//!
//! Source: Kafka `KafkaApis`, `DefaultAutoTopicCreationManager.createStreamsInternalTopics`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_coordinator::group::{GroupRequest, StreamsHeartbeat, check_description_update};
use ottla_metadata::features::STREAMS_VERSION;
use ottla_metadata::topic_name;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe_response::{
    DescribedGroup, StreamsGroupDescribeResponse,
};
use ottla_protocol::messages::streams_group_heartbeat_request::{StreamsGroupHeartbeatRequest, Topology};
use ottla_protocol::messages::streams_group_heartbeat_response::{Status, StreamsGroupHeartbeatResponse};
use ottla_protocol::messages::{
    streams_group_topology_description_update_request::StreamsGroupTopologyDescriptionUpdateRequest,
    streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_protocol::time::Now;

use super::{MergeState, describe, distinct, send_to_group};
use crate::request::RequestOrigin;
use crate::shard::api::Apis;
use crate::shard::api::authorization::groups::streams_topics;
use crate::shard::api::authorization::usage::count_described_topics;
use crate::shard::context::ShardContext;

/// The status code for missing internal topics.
const MISSING_INTERNAL_TOPICS: i8 = 3;
/// Maximum number of topic creation failures in a status message.
const FAILURES_SHOWN: usize = 3;

/// Returns `true` if the broker's config and the cluster's feature level enable streams groups.
pub(crate) fn is_enabled(cx: &ShardContext) -> bool {
    cx.config.streams_groups.enable && cx.image.features.level(STREAMS_VERSION) >= 1
}

pub(super) fn heartbeat(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: StreamsGroupHeartbeatRequest,
    now: Now,
) {
    if !is_enabled(apis.cx) {
        let response = StreamsGroupHeartbeatResponse::from_error(ErrorCode::UNSUPPORTED_VERSION);
        return apis.cx.respond_with(&origin, &response);
    }
    if let Some(message) = request.topology.as_ref().and_then(forbidden_topics) {
        let response = StreamsGroupHeartbeatResponse {
            error_message: Some(message),
            ..StreamsGroupHeartbeatResponse::from_error(ErrorCode::STREAMS_INVALID_TOPOLOGY)
        };
        return apis.cx.respond_with(&origin, &response);
    }

    let group = request.group_id.clone();
    send_to_group(apis, origin, &group, GroupRequest::StreamsGroupHeartbeat(Box::new(request)), now);
}

/// Returns the source, sink, repartition and changelog topics of a topology.
pub(crate) fn topics_of(topology: &Topology) -> impl Iterator<Item = &str> {
    topology.subtopologies.iter().flat_map(|subtopology| {
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        named.chain(internal.map(|topic| &topic.name)).map(String::as_str)
    })
}

/// Returns an error message if a topology uses internal or invalid topic names.
pub(crate) fn forbidden_topics(topology: &Topology) -> Option<String> {
    let names: BTreeSet<&str> = topics_of(topology).collect_set();
    let names_where = |predicate: fn(&str) -> bool| -> Vec<&str> {
        names.iter().copied().filter(|name| predicate(name)).collect()
    };

    let internal = names_where(topic_name::is_listed_as_internal);
    if !internal.is_empty() {
        let internal = internal.join(",");
        return Some(format!(
            "Use of Kafka internal topics {internal} in a Kafka Streams topology is prohibited."
        ));
    }

    let invalid = names_where(|name| topic_name::validate(name).is_err());
    (!invalid.is_empty()).then(|| format!("Topic names {} are not valid topic names.", invalid.join(",")))
}

/// Sends the response, and creates missing internal topics. Members keep sending heartbeats until those
/// exist. No topic is created unless the client may create all of them.
pub(crate) fn finish_heartbeat(cx: &mut ShardContext, origin: &RequestOrigin, heartbeat: StreamsHeartbeat) {
    let StreamsHeartbeat { mut response, missing_topics } = heartbeat;
    let access = cx.access(&origin.context);
    let names = missing_topics.iter().map(|topic| topic.name.as_str());
    let denied: Vec<&str> = names.filter(|name| access.check_topic_creation(name).is_err()).collect();

    if !denied.is_empty() {
        let detail = format!("Unauthorized to CREATE on topics {}.", denied.join(", "));
        let statuses = response.status.get_or_insert_default();
        match statuses.iter_mut().find(|status| status.status_code == MISSING_INTERNAL_TOPICS) {
            Some(status) => status.status_detail += &format!("; {detail}"),
            None => statuses.push(Status { status_code: MISSING_INTERNAL_TOPICS, status_detail: detail }),
        }
    } else if !missing_topics.is_empty() {
        // A failed creation is remembered for two heartbeat intervals. Until then it is reported to the
        // members, and not tried again.
        let failure_retention =
            Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0)) * 2;
        let mut failures = Vec::new();
        for topic in missing_topics {
            match cx.topic_creation.failure(&topic.name) {
                Some(failure) => failures.push(format!("{} ({failure})", topic.name)),
                None => cx.create_topic(Some(&origin.context), topic, Some(failure_retention)),
            }
        }

        let mut statuses = response.status.iter_mut().flatten();
        if !failures.is_empty()
            && let Some(status) = statuses.find(|status| status.status_code == MISSING_INTERNAL_TOPICS)
        {
            let shown = failures[..failures.len().min(FAILURES_SHOWN)].join(", ");
            let more = match failures.len().saturating_sub(FAILURES_SHOWN) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            status.status_detail += &format!("; Creation failed: {shown}{more}.");
        }
    }

    cx.respond_with(origin, &response);
}

pub(super) fn update_description(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
    now: Now,
) {
    // These errors do not depend on the group, so a broker returns them even if it is not the coordinator.
    let checked = if is_enabled(apis.cx) {
        check_description_update(&request, &apis.cx.config.streams_groups)
    } else {
        Err(ErrorCode::UNSUPPORTED_VERSION.into())
    };
    if let Err(error) = checked {
        let response = StreamsGroupTopologyDescriptionUpdateResponse {
            error_message: Some(error.text().to_owned()),
            ..StreamsGroupTopologyDescriptionUpdateResponse::from_error(error.code)
        };
        return apis.cx.respond_with(&origin, &response);
    }

    let group = request.group_id.clone();
    let request = GroupRequest::StreamsGroupTopologyDescriptionUpdate(Box::new(request));
    send_to_group(apis, origin, &group, request, now);
}

pub(super) fn handle_describe(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: StreamsGroupDescribeRequest,
    now: Now,
) {
    let order = distinct(request.group_ids);
    if !is_enabled(apis.cx) {
        return respond(apis.cx, &origin, describe::unsupported(order));
    }

    let include_description = request.include_topology_description;
    let sub_request = |groups| GroupRequest::StreamsGroupDescribe { groups, include_description };
    let kind = MergeState::StreamsDescribe {
        order: order.clone(),
        include_operations: request.include_authorized_operations,
    };
    describe::send(apis, origin, &order, sub_request, kind, now);
}

/// Sends the description of these groups.
pub(super) fn respond(cx: &mut ShardContext, origin: &RequestOrigin, groups: Vec<DescribedGroup>) {
    let response = StreamsGroupDescribeResponse { groups, ..StreamsGroupDescribeResponse::default() };
    count_described_topics(cx.access(&origin.context), response.groups.iter().flat_map(streams_topics));
    cx.respond_with(origin, &response);
}
