//! The responses to ShareFetch and ShareAcknowledge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch as AcknowledgeLeader, NodeEndpoint as AcknowledgeEndpoint,
    PartitionData as AcknowledgeData, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use ottla_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use ottla_protocol::share_fetch_response;
use ottla_protocol::types::PartitionId;
use ottla_storage::log::Region;

use crate::metrics::TopicCounters;
use crate::request::RequestOrigin;
use crate::request::response::{FrameWriter, ResponseSink};
use crate::shard::api::failures;
use crate::shard::api::metadata::{self, LeaderEndpoint};
use crate::shard::context::ShardContext;
use crate::shard::rpc::share::{AcquiredPartition, ShareError};

/// The results of a member's acknowledgements, by partition.
pub(super) type Outcomes = BTreeMap<PartitionId, Option<ShareError>>;

/// Returns `true` if a response with this error includes the current leader.
fn names_leader(error: i16) -> bool {
    [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::FENCED_LEADER_EPOCH].contains(&ErrorCode::from(error))
}

/// Returns the leader and its epoch, if a response with this error includes them.
fn leader(cx: &ShardContext, id: PartitionId, error: i16) -> Option<(i32, i32)> {
    if !names_leader(error) {
        return None;
    }

    let registration = cx.image.topics.partition(id)?;
    Some((registration.leader.0, registration.leader_epoch.0))
}

fn endpoints(cx: &ShardContext, origin: &RequestOrigin, leaders: &BTreeSet<i32>) -> Vec<LeaderEndpoint> {
    metadata::leader_endpoints(&cx.image, &origin.context.listener, leaders).collect()
}

/// Sends the response to a ShareFetch: records from log files, and the results of its acknowledgements.
/// The partitions in `listed` have an entry even if they have neither.
pub(super) fn send_fetched(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    group: &str,
    listed: &[PartitionId],
    results: Vec<AcquiredPartition>,
    outcomes: Outcomes,
) {
    // A partition has one entry for both the result of its acknowledgements and its acquired records.
    let mut partitions = BTreeMap::<PartitionId, (PartitionData, Option<Region>)>::new();
    for id in listed {
        partitions.entry(*id).or_default();
    }
    for (id, outcome) in outcomes {
        let (data, _) = partitions.entry(id).or_default();
        if let Some((error, text)) = outcome {
            data.acknowledge_error_code = error.into();
            data.acknowledge_error_message = Some(text);
        }
    }
    for AcquiredPartition { partition: id, error, acquired, region, .. } in results {
        let (data, records) = partitions.entry(id).or_default();
        if let Some((error, text)) = error {
            data.error_code = error.into();
            data.error_message = Some(text);
        }
        let acquired = acquired.iter().map(|acquired| AcquiredRecords {
            first_offset: acquired.first.0,
            last_offset: acquired.last.0,
            delivery_count: acquired.delivery_count,
        });
        data.acquired_records = acquired.collect();
        *records = region;
    }

    // The entries are sorted by topic, so the partitions of one topic are adjacent.
    let mut responses = Vec::<ShareFetchableTopicResponse>::new();
    let mut regions = Vec::new();
    let mut leaders = BTreeSet::new();
    for (id, (mut data, region)) in partitions {
        data.partition_index = id.partition;
        if let Some((leader_id, leader_epoch)) = leader(cx, id, data.error_code) {
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            leaders.insert(leader_id);
        }

        if let Some(region) = &region {
            cx.count_reader(&origin.context, id.topic_id, region.size.into());
            cx.count_traffic(
                id.topic_id,
                &TopicCounters { bytes_out: region.size.into(), ..Default::default() },
            );
        }

        regions.push(region);
        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id.0 => topic.partitions.push(data),
            _ => responses
                .push(ShareFetchableTopicResponse { topic_id: id.topic_id.0, partitions: vec![data] }),
        }
    }

    let node_endpoints = endpoints(cx, origin, &leaders).into_iter();
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: lock_timeout_ms(cx, group),
        responses,
        node_endpoints: node_endpoints
            .map(|LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack })
            .collect(),
        ..ShareFetchResponse::default()
    };

    // The encoder leaves out the records. They are sent from their files, at the positions that it returns.
    let sizes: Vec<usize> =
        regions.iter().map(|region| region.as_ref().map_or(0, |region| region.size as usize)).collect();
    let mut sink = ResponseSink::default();
    let mut frame = FrameWriter::begin(&mut sink, &origin.context);
    let version = origin.context.api_version;
    for splice in share_fetch_response::encode(&mut frame.writer, version, &response, &sizes) {
        if let Some(region) = &regions[splice.partition] {
            frame.splice(splice.at, Arc::clone(&region.file), region.position, splice.size);
        }
    }
    frame.end();

    // The errors of a response are usually counted by decoding it. That is impossible if it has records,
    // which are in files, so they are counted here.
    if sink.splices.iter().any(|splice| splice.size > 0) {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let codes = [response.error_code].into_iter().chain(partitions.map(|partition| partition.error_code));
        cx.metrics.requests.count_errors(ApiKey::ShareFetch, codes);
        failures::record_share_fetch(cx, &origin.context, &response);
    }

    cx.respond(origin.request, sink);
}

/// Sends the response to a ShareAcknowledge.
pub(super) fn send_acknowledged(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    group: &str,
    outcomes: Outcomes,
) {
    let mut responses = Vec::<ShareAcknowledgeTopicResponse>::new();
    let mut leaders = BTreeSet::new();
    for (id, outcome) in outcomes {
        let mut data = AcknowledgeData { partition_index: id.partition, ..AcknowledgeData::default() };
        if let Some((error, text)) = outcome {
            data.error_code = error.into();
            data.error_message = Some(text);
        }
        if let Some((leader_id, leader_epoch)) = leader(cx, id, data.error_code) {
            data.current_leader = AcknowledgeLeader { leader_id, leader_epoch };
            leaders.insert(leader_id);
        }

        match responses.last_mut() {
            Some(topic) if topic.topic_id == id.topic_id.0 => topic.partitions.push(data),
            _ => responses
                .push(ShareAcknowledgeTopicResponse { topic_id: id.topic_id.0, partitions: vec![data] }),
        }
    }

    let node_endpoints =
        endpoints(cx, origin, &leaders).into_iter().map(|LeaderEndpoint { node_id, host, port, rack }| {
            AcknowledgeEndpoint { node_id, host, port, rack }
        });
    let response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_timeout_ms(cx, group),
        responses,
        node_endpoints: node_endpoints.collect(),
        ..ShareAcknowledgeResponse::default()
    };
    cx.respond_with(origin, &response);
}

fn lock_timeout_ms(cx: &ShardContext, group: &str) -> i32 {
    i32::try_from(cx.share_limits(group).lock_duration.as_millis()).unwrap_or(i32::MAX)
}

/// Sends the response to a ShareFetch that failed as a whole.
pub(super) fn reject_fetch(cx: &mut ShardContext, origin: &RequestOrigin, (error, text): ShareError) {
    let response = ShareFetchResponse { error_message: Some(text), ..ShareFetchResponse::from_error(error) };
    cx.respond_with(origin, &response);
}

/// Sends the response to a ShareAcknowledge that failed as a whole.
pub(super) fn reject_acknowledge(cx: &mut ShardContext, origin: &RequestOrigin, (error, text): ShareError) {
    let response =
        ShareAcknowledgeResponse { error_message: Some(text), ..ShareAcknowledgeResponse::from_error(error) };
    cx.respond_with(origin, &response);
}
