//! DescribeShareGroupOffsets: the start offsets and the lag of share groups.
//!
//! The request has three steps, each for all groups at once: group coordinators list the partitions, share
//! coordinators return the start offsets, and partition leaders return the log end offsets.
//! Source: Kafka `GroupCoordinatorService.describeShareGroupOffsets`, `describeShareGroupAllOffsets`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_coordinator::share_state::{
    Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse, StateSummary,
};
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, LeaderEpoch, TopicId, Uuid};

use crate::peer::{PeerBody, PeerChannel};
use crate::request::RequestOrigin;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::api::groups::MergeState;
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// `ListOffsetsRequest.LATEST_TIMESTAMP`.
const LATEST: i64 = -1;

/// A DescribeShareGroupOffsets whose steps are in progress.
pub(crate) struct DelayedShareOffsets {
    origin: RequestOrigin,
    groups: Vec<Group>,
    /// Number of ListOffsets requests in flight.
    missing: usize,
}

/// One group of the request, with the results of the steps so far.
#[derive(Default)]
struct Group {
    id: String,
    error: ErrorCode,
    topics: Vec<Topic>,
}

struct Topic {
    name: String,
    /// Zero if there is no such topic.
    id: Uuid,
    partitions: Vec<Partition>,
}

#[derive(Default)]
struct Partition {
    index: i32,
    /// `None` if the share coordinator returned no state.
    summary: Option<StateSummary>,
    /// The log end offset, if it was requested.
    end: Option<Result<i64, ErrorCode>>,
}

impl Topic {
    fn new(name: String, id: Uuid, partitions: impl IntoIterator<Item = i32>) -> Self {
        let partitions = partitions.into_iter().map(|index| Partition { index, ..Partition::default() });
        Self { name, id, partitions: partitions.collect() }
    }
}

impl Partition {
    /// Returns `true` if the summary has the values from which the lag is computed.
    fn has_lag(&self) -> bool {
        self.summary
            .is_some_and(|summary| summary.start_offset.0 != -1 && summary.delivery_complete_count != -1)
    }

    fn response(&self) -> DescribeShareGroupOffsetsResponsePartition {
        let response = DescribeShareGroupOffsetsResponsePartition {
            partition_index: self.index,
            start_offset: -1,
            lag: -1,
            ..DescribeShareGroupOffsetsResponsePartition::default()
        };
        let Some(summary) = self.summary else { return response };

        let start_offset = summary.start_offset.0;
        let leader_epoch = summary.leader_epoch.0;

        match self.end {
            Some(Err(error)) => DescribeShareGroupOffsetsResponsePartition {
                start_offset: 0,
                error_code: error.into(),
                error_message: Some(error.message().to_owned()),
                ..response
            },
            Some(Ok(end)) => {
                let lag = end.saturating_sub(start_offset);
                // The start offset is beyond the end after a reset to a later offset, or a truncation.
                let lag = lag.saturating_sub(summary.delivery_complete_count.into()).max(0);
                DescribeShareGroupOffsetsResponsePartition { start_offset, leader_epoch, lag, ..response }
            }
            None => DescribeShareGroupOffsetsResponsePartition { start_offset, leader_epoch, ..response },
        }
    }
}

/// Starts a DescribeShareGroupOffsets. The first step is needed only for the groups that name no topics.
pub(super) fn describe(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: DescribeShareGroupOffsetsRequest,
    now: Now,
) {
    let is_served = apis.cx.has_share_groups();
    let mut groups = Vec::new();
    // The indexes in `groups` of those for which all partitions are requested, in the order of `requests`.
    let mut slots = Vec::new();
    let mut requests = Vec::new();

    // A group that is named more than once is described once.
    let mut seen = BTreeSet::new();
    for wanted in request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        let mut group = Group { id: wanted.group_id, ..Group::default() };
        match wanted.topics {
            _ if !is_served => group.error = ErrorCode::UNSUPPORTED_VERSION,
            Some(topics) => {
                group.topics = topics.into_iter().map(|topic| named(apis.cx, topic)).collect();

                // The reads of one share partition run one after the other, so a request that repeats it many
                // times would take minutes.
                let mut seen = BTreeSet::new();
                for topic in group.topics.iter_mut().filter(|topic| topic.id != Uuid::ZERO) {
                    topic.partitions.retain(|partition| seen.insert((topic.id, partition.index)));
                }
            }
            None => {
                slots.push(groups.len());
                let sub_request = GroupRequest::SharePartitions { group: group.id.clone() };
                requests.push((apis.cx.group_partition(&group.id), sub_request));
            }
        }
        groups.push(group);
    }

    let connection = Some(origin.request.connection);
    let delayed = DelayedOperation::ShareOffsets(Box::new(DelayedShareOffsets {
        origin: origin.clone(),
        groups,
        missing: 0,
    }));
    let waiter =
        apis.state.purgatory.park(delayed, now.mono + apis.cx.config.inter_node.request_timeout, connection);

    if requests.is_empty() {
        return read_summaries(apis, waiter);
    }
    coordinators::send_to_groups(apis, origin, MergeState::ShareOffsets { waiter, slots }, requests, now);
}

fn named(cx: &ShardContext, topic: DescribeShareGroupOffsetsRequestTopic) -> Topic {
    let id = cx.image.topics.by_name(&topic.topic_name).map_or(Uuid::ZERO, |topic| topic.id.0);
    Topic::new(topic.topic_name, id, topic.partitions)
}

/// Handles the groups' partition lists, and requests their state summaries.
pub(crate) fn listed(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    slots: &[usize],
    parts: Vec<GroupResponse>,
) {
    let Some(DelayedOperation::ShareOffsets(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    for (slot, part) in slots.iter().zip(parts) {
        let GroupResponse::SharePartitions(partitions) = part else { continue };
        let group = &mut delayed.groups[*slot];
        match partitions {
            Err(error) => group.error = error,
            Ok(topics) => {
                let topics = topics.into_iter().filter_map(|(id, partitions)| {
                    let topic = apis.cx.image.topics.by_id(id)?;
                    Some(Topic::new(topic.name.to_string(), id.0, partitions))
                });
                group.topics = topics.collect();
            }
        }
    }
    read_summaries(apis, waiter);
}

/// Requests the state summary of every partition of an existing topic. [`on_summaries`] gets them in the same
/// order.
fn read_summaries(apis: &mut Apis<'_>, waiter: DelayedOperationId) {
    let Some(DelayedOperation::ShareOffsets(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };

    // As in Kafka, clients see the stored start offset, which may be below records that were completed
    // recently. A mirror needs the actual progress, or the group on its copy would process those records
    // again.
    let is_mirror = delayed.origin.context.client_id.as_deref().is_some_and(is_mirror_client);
    let operation = if is_mirror { Operation::ReadProgress } else { Operation::ReadSummary };

    let mut requests = Vec::new();
    for group in &delayed.groups {
        let id: std::sync::Arc<str> = group.id.as_str().into();
        for topic in group.topics.iter().filter(|topic| topic.id != Uuid::ZERO) {
            requests.extend(topic.partitions.iter().map(|partition| ShareStateRequest {
                key: SharePartitionKey {
                    group: id.clone(),
                    topic_id: TopicId(topic.id),
                    partition: partition.index,
                },
                operation: operation.clone(),
            }));
        }
    }

    if requests.is_empty() {
        return respond(apis, waiter);
    }
    apis.share.read_summaries(apis.cx, waiter, requests);
}

/// Handles the state summaries, and requests the log end offsets.
pub(crate) fn on_summaries(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    responses: Vec<(ShareStateRequest, ShareStateResponse)>,
) {
    let Some(DelayedOperation::ShareOffsets(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };

    // The responses are in the order in which `read_summaries` has visited the partitions. The partitions
    // that need an end offset are grouped by leader, with `None` for this broker or no leader.
    let mut responses = responses.into_iter().map(|(_, response)| response);
    let mut ends = BTreeMap::<Option<BrokerId>, BTreeMap<&str, BTreeSet<i32>>>::new();
    for topic in delayed.groups.iter_mut().flat_map(|group| &mut group.topics) {
        if topic.id == Uuid::ZERO {
            continue;
        }
        for partition in &mut topic.partitions {
            if let Some(ShareStateResponse::Summary(summary)) = responses.next() {
                partition.summary = Some(summary);
            }
            if partition.has_lag() {
                let registration = apis.cx.image.topics.by_id(TopicId(topic.id));
                let registration = registration.and_then(|topic| topic.partition(partition.index));
                let leader = registration.map(|registration| registration.leader);
                let leader = leader.filter(|leader| leader.0 >= 0 && *leader != apis.cx.identity.node_id);
                ends.entry(leader).or_default().entry(&topic.name).or_default().insert(partition.index);
            }
        }
    }

    let requests = ends.into_iter().map(|(leader, topics)| (leader, ends_of(topics)));
    let requests: Vec<_> = requests.collect();
    delayed.missing = requests.len();
    if requests.is_empty() {
        return respond(apis, waiter);
    }

    for (leader, request) in requests {
        match leader {
            Some(leader) => {
                let channel = PeerChannel::ShareState;
                let purpose = OutboundRequestKind::ShareEnds(waiter);
                apis.cx.send_to_broker(leader, channel, PeerBody::new(request), purpose);
            }
            // This broker also handles partitions without a leader, and returns their error.
            None => apis.cx.rpc.send_internal(&request, OutboundRequestKind::ShareEnds(waiter)),
        }
    }
}

/// Returns the request for the latest offsets of these partitions, as a consumer sees them.
fn ends_of(topics: BTreeMap<&str, BTreeSet<i32>>) -> ListOffsetsRequest {
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
        name: name.to_owned(),
        partitions: partitions.into_iter().map(end_of).collect(),
    });
    ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..ListOffsetsRequest::default() }
}

fn end_of(partition_index: i32) -> ListOffsetsPartition {
    ListOffsetsPartition { partition_index, current_leader_epoch: LeaderEpoch::UNKNOWN.0, timestamp: LATEST }
}

/// Handles one broker's log end offsets; `response` is `None` if the request failed.
pub(crate) fn on_end_offsets(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    response: Option<&ListOffsetsResponse>,
) {
    let mut ends = BTreeMap::new();
    for topic in response.iter().flat_map(|response| &response.topics) {
        for partition in &topic.partitions {
            let end = match ErrorCode::from(partition.error_code) {
                ErrorCode::NONE => Ok(partition.offset),
                error => Err(error),
            };
            ends.insert((topic.name.as_str(), partition.partition_index), end);
        }
    }

    let Some(DelayedOperation::ShareOffsets(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    debug_assert!(delayed.missing > 0, "each ListOffsets request has one response");
    delayed.missing -= 1;
    let is_last = delayed.missing == 0;

    // A partition that still lacks its end offset after the last response was in a request that has failed.
    // Its leader may be restarting, so the error is one that clients retry.
    for topic in delayed.groups.iter_mut().flat_map(|group| &mut group.topics) {
        for partition in topic.partitions.iter_mut().filter(|partition| partition.has_lag()) {
            let end = ends.get(&(topic.name.as_str(), partition.index)).copied();
            partition.end = end.or(partition.end);
            if is_last {
                partition.end.get_or_insert(Err(ErrorCode::LEADER_NOT_AVAILABLE));
            }
        }
    }

    if is_last {
        respond(apis, waiter);
    }
}

fn respond(apis: &mut Apis<'_>, waiter: DelayedOperationId) {
    if let Some(DelayedOperation::ShareOffsets(delayed)) = apis.state.purgatory.take(waiter) {
        send(apis.cx, *delayed);
    }
}

/// Fails the remaining groups of a request that has timed out.
pub(crate) fn expire(cx: &mut ShardContext, mut delayed: DelayedShareOffsets) {
    for group in delayed.groups.iter_mut().filter(|group| group.error == ErrorCode::NONE) {
        group.error = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        group.topics.clear();
    }
    send(cx, delayed);
}

fn send(cx: &mut ShardContext, delayed: DelayedShareOffsets) {
    let groups = delayed.groups.into_iter().map(|group| {
        let has_failed = group.error != ErrorCode::NONE;

        // Topics that do not exist come last.
        let (known, unknown): (Vec<_>, Vec<_>) =
            group.topics.into_iter().partition(|topic| topic.id != Uuid::ZERO);
        let topics = known.into_iter().chain(unknown).map(|topic| DescribeShareGroupOffsetsResponseTopic {
            topic_name: topic.name,
            topic_id: topic.id,
            partitions: topic.partitions.iter().map(Partition::response).collect(),
        });

        DescribeShareGroupOffsetsResponseGroup {
            group_id: group.id,
            topics: topics.collect(),
            error_code: group.error.into(),
            error_message: has_failed.then(|| group.error.message().to_owned()),
        }
    });

    let response = DescribeShareGroupOffsetsResponse {
        groups: groups.collect(),
        ..DescribeShareGroupOffsetsResponse::default()
    };
    cx.respond_with(&delayed.origin, &response);
}
