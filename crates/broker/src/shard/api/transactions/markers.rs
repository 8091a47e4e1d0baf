//! WriteTxnMarkers: partitions are told how a transaction has ended.
//!
//! The marker of a partition of `__consumer_offsets` is written by its group coordinator, which then knows which offsets
//! count. The answer leaves when all markers are as durable as their topics promise.
//! Source: Kafka `KafkaApis.handleWriteTxnMarkersRequest`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_coordinator::group::{GroupRequest, GroupResponse, TxnMarker};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WriteTxnMarkersRequest};
use ottla_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId};

use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::request::RequestOrigin;
use crate::shard::api::delayed::Waiting;
use crate::shard::api::{Apis, coordinators, groups};
use crate::shard::context::ShardContext;
use crate::shard::coordinator::CoordinatorRuntime;
use crate::shard::purgatory::ParkedId;

/// Maximum number of markers that a shard appends for one request; each is a write of its own. The others get
/// REQUEST_TIMED_OUT, on which transaction coordinators send them again.
const APPENDS_MAX: usize = 10_000;

/// A request whose markers are not all written.
pub(crate) struct Parked {
    pub origin: RequestOrigin,
    slots: Vec<Slot>,
    waiting: usize,
    /// Indexes of the slots that wait for durability, for each partition in order of offset.
    unsynced: BTreeMap<PartitionId, VecDeque<usize>>,
}

/// The marker of one partition.
struct Slot {
    producer_id: i64,
    topic: Arc<str>,
    index: i32,
    id: PartitionId,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It is written, or refused.
    Done(ErrorCode),
    /// It is written up to here, and not as durable as it must be.
    Durability(Offset),
    /// The group coordinator writes it.
    Group(TxnMarker),
}

pub(super) fn write(apis: &mut Apis<'_>, origin: RequestOrigin, request: &WriteTxnMarkersRequest, now: Now) {
    let (mut slots, mut append_count) = (Vec::new(), 0);
    for marker in &request.markers {
        let contents = contents(marker);
        for topic in &marker.topics {
            let topic_id = apis.cx.image.topics.by_name(&topic.name).map(|topic| topic.id);
            let name: Arc<str> = topic.name.as_str().into();
            for index in &topic.partition_indexes {
                let id = PartitionId { topic_id: topic_id.unwrap_or_default(), partition: *index };
                let is_online = apis.replicas.partition(id).is_some_and(|partition| partition.is_online());
                append_count += usize::from(is_online);
                let state = if !is_online {
                    State::Done(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                } else if append_count > APPENDS_MAX {
                    State::Done(ErrorCode::REQUEST_TIMED_OUT)
                } else if topic.name == CONSUMER_OFFSETS {
                    State::Group(contents)
                } else {
                    append(apis, id, contents, now)
                };
                let (producer_id, topic, index) = (marker.producer_id, Arc::clone(&name), *index);
                slots.push(Slot { producer_id, topic, index, id, state });
            }
        }
    }
    let waiting = slots.iter().filter(|slot| !matches!(slot.state, State::Done(_))).count();
    if waiting == 0 {
        return respond(apis.cx, &origin, slots);
    }
    park(apis, Parked { origin, slots, waiting, unsynced: BTreeMap::new() }, now);
}

fn contents(marker: &WritableTxnMarker) -> TxnMarker {
    TxnMarker {
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: ProducerEpoch(marker.producer_epoch),
        coordinator_epoch: LeaderEpoch(marker.coordinator_epoch),
        result: if marker.transaction_result { TransactionResult::Commit } else { TransactionResult::Abort },
        transaction_version: marker.transaction_version,
    }
}

fn append(apis: &mut Apis<'_>, id: PartitionId, marker: TxnMarker, now: Now) -> State {
    if has_bug(Bug::LoseMarker) && id.partition == 1 {
        return State::Done(ErrorCode::NONE);
    }
    let base_offset = match CoordinatorRuntime::append_marker(apis.cx, apis.replicas, id, marker, now) {
        Ok(base_offset) => base_offset,
        Err(error) => return State::Done(error),
    };
    apis.replicas.touch(id);
    let end = base_offset.next();
    let is_durable = apis.replicas.partition(id).is_some_and(|partition| partition.acknowledgeable() >= end);
    if is_durable { State::Done(ErrorCode::NONE) } else { State::Durability(end) }
}

fn park(apis: &mut Apis<'_>, mut parked: Parked, now: Now) {
    let mut ends = Vec::new();
    let mut by_group = (Vec::new(), Vec::new());
    for (at, slot) in parked.slots.iter().enumerate() {
        match slot.state {
            State::Done(_) => {}
            State::Durability(end) => {
                ends.push((slot.id, end));
                parked.unsynced.entry(slot.id).or_default().push_back(at);
            }
            State::Group(marker) => {
                by_group.0.push(at);
                by_group.1.push((Ok(slot.index), GroupRequest::WriteTxnMarker(marker)));
            }
        }
    }
    let origin = parked.origin.clone();
    let (deadline, connection) =
        (now.mono + apis.cx.config.inter_node.request_timeout, Some(origin.request.connection));
    let waiter = apis.state.purgatory.park(Waiting::Markers(Box::new(parked)), deadline, connection);
    for (id, end) in ends {
        match apis.replicas.partition_mut(id) {
            Some(partition) if partition.is_online() => partition.await_ack(end, waiter),
            _ => fail(apis, waiter, id, ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
    let (slots, requests) = by_group;
    if !requests.is_empty() {
        let kind = groups::Gathered::Markers { waiter, slots };
        coordinators::send_to_groups(apis, origin, kind, requests, now);
    }
}

/// The group coordinators have written their markers, or not.
pub(crate) fn written_by_groups(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    slots: &[usize],
    parts: Vec<GroupResponse>,
) {
    let Some(Waiting::Markers(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    for (at, part) in slots.iter().zip(parts) {
        if let GroupResponse::WriteTxnMarker(error) = part {
            parked.slots[*at].state = State::Done(error);
            parked.waiting -= 1;
        }
    }
    respond_if_done(apis, waiter);
}

/// A marker that a request waits for is durable: answers if it was the last.
pub(crate) fn advance(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId) {
    settle(apis, waiter, id, ErrorCode::NONE);
}

/// The partition of a marker that a request waits for is gone, or led elsewhere.
pub(crate) fn fail(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId, error: ErrorCode) {
    settle(apis, waiter, id, error);
}

fn settle(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId, error: ErrorCode) {
    let Some(Waiting::Markers(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(at) = parked.unsynced.get_mut(&id).and_then(VecDeque::pop_front) else { return };
    parked.slots[at].state = State::Done(error);
    parked.waiting -= 1;
    respond_if_done(apis, waiter);
}

/// The time of a waiting request is up.
pub(crate) fn expire(cx: &mut ShardContext, mut parked: Parked) {
    for slot in parked.slots.iter_mut().filter(|slot| !matches!(slot.state, State::Done(_))) {
        slot.state = State::Done(ErrorCode::REQUEST_TIMED_OUT);
    }
    respond(cx, &parked.origin, parked.slots);
}

fn respond_if_done(apis: &mut Apis<'_>, waiter: ParkedId) {
    if let Some(Waiting::Markers(parked)) = apis.state.purgatory.get_mut(waiter)
        && parked.waiting == 0
        && let Some(Waiting::Markers(parked)) = apis.state.purgatory.take(waiter)
    {
        respond(apis.cx, &parked.origin, parked.slots);
    }
}

fn respond(cx: &mut ShardContext, origin: &RequestOrigin, slots: Vec<Slot>) {
    let mut producers = BTreeMap::<i64, BTreeMap<Arc<str>, Vec<WritableTxnMarkerPartitionResult>>>::new();
    for slot in slots {
        let error = match slot.state {
            State::Done(error) => error,
            State::Durability(_) | State::Group(_) => ErrorCode::REQUEST_TIMED_OUT,
        };
        let partitions = producers.entry(slot.producer_id).or_default().entry(slot.topic).or_default();
        let (partition_index, error_code) = (slot.index, error.into());
        partitions.push(WritableTxnMarkerPartitionResult { partition_index, error_code });
    }
    let markers = producers.into_iter().map(|(producer_id, topics)| {
        let topics = topics.into_iter().map(|(name, mut partitions)| {
            partitions.sort_by_key(|partition| partition.partition_index);
            WritableTxnMarkerTopicResult { name: name.to_string(), partitions }
        });
        WritableTxnMarkerResult { producer_id, topics: topics.collect() }
    });
    cx.respond_with(origin, &WriteTxnMarkersResponse { markers: markers.collect() });
}
