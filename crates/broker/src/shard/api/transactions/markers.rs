//! WriteTxnMarkers: appends the commit or abort markers of transactions to partitions.
//!
//! A marker for `__consumer_offsets` is written by the group coordinator, which then commits or discards the
//! pending offsets. The response is sent when all markers are as durable as their topics require.
//! Source: Kafka `KafkaApis.handleWriteTxnMarkersRequest`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_coordinator::group::{GroupRequest, GroupResponse, TxnMarker};
use ottla_metadata::audit::{Action, Change, Value};
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::collect::CollectTree;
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

use crate::config::internal_topics::INTERNAL_LISTENER;
use crate::peer::is_node_client_id;
use crate::recovery_gaps::outdated_producer_ids_end;
use crate::request::RequestOrigin;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::api::{Apis, coordinators, groups};
use crate::shard::context::ShardContext;
use crate::shard::coordinator::CoordinatorRuntime;
use crate::shard::purgatory::DelayedOperationId;

/// Maximum number of markers that a shard appends for one request; each is a separate write. The others get
/// `REQUEST_TIMED_OUT`, on which transaction coordinators send them again.
const APPENDS_MAX: usize = 10_000;

/// The end of the client id of Kafka's transaction coordinator. Source: Kafka
/// `TransactionMarkerChannelManager`.
const KAFKA_CLIENT_ID_SUFFIX: &str = "-txn-marker-sender";

/// A WriteTxnMarkers that waits for some of its markers.
pub(crate) struct DelayedWriteTxnMarkers {
    pub origin: RequestOrigin,
    slots: Vec<Slot>,
    /// The number of `slots` that are not done.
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
    /// Durable, or failed with this error.
    Done(ErrorCode),
    /// Appended up to this offset, but not yet durable.
    Durability(Offset),
    /// Being written by the group coordinator.
    Group(TxnMarker),
}

/// Appends the markers of a request. Responds at once if all have a result, and otherwise parks the request.
pub(super) fn write(apis: &mut Apis<'_>, origin: RequestOrigin, request: &WriteTxnMarkersRequest, now: Now) {
    let mut slots = Vec::new();
    let mut append_count = 0;
    let is_from_coordinator = is_from_node(&origin);
    let is_from_operator = is_from_operator(apis.cx, &origin);
    for marker in &request.markers {
        let contents = contents(marker);
        for topic in &marker.topics {
            let first_slot = slots.len();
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
                } else if is_from_coordinator {
                    append_for_coordinator(apis, id, contents, now)
                } else {
                    append(apis, id, contents, now)
                };

                let producer_id = marker.producer_id;
                let topic = Arc::clone(&name);
                let index = *index;
                slots.push(Slot { producer_id, topic, index, id, state });
            }

            if is_from_operator {
                record_markers(apis.cx, &origin, contents, &slots[first_slot..], now);
            }
        }
    }

    let waiting = slots.iter().filter(|slot| !matches!(slot.state, State::Done(_))).count();
    if waiting == 0 {
        return respond(apis.cx, &origin, slots);
    }
    park(apis, DelayedWriteTxnMarkers { origin, slots, waiting, unsynced: BTreeMap::new() }, now);
}

/// Records the audit event of an operator's markers in one topic, for the `slots` that were not rejected.
fn record_markers(cx: &ShardContext, origin: &RequestOrigin, marker: TxnMarker, slots: &[Slot], now: Now) {
    let is_rejected = |slot: &&Slot| matches!(slot.state, State::Done(error) if error != ErrorCode::NONE);
    let indexes = slots.iter().filter(|slot| !is_rejected(slot)).map(|slot| slot.index).collect_set();
    let Some(Slot { topic, .. }) = slots.first() else { return };
    if indexes.is_empty() {
        return;
    }

    let producer_id = marker.producer_id;
    let change = |index| Change::of_partition(topic, index, Value::of(producer_id), Value::Absent);
    let changes = indexes.into_iter().map(change).collect();
    let mut event = cx.topic_event(&origin.context, Action::TransactionAbort, topic, changes, now);

    let result = if marker.result == TransactionResult::Commit { "commit" } else { "abort" };
    event.detail = Some(format!("{result} marker for producer {producer_id}"));
    cx.record_change(&origin.context, event, now);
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

/// Returns `true` if a node has sent the request, and not a command such as `ottla restore`.
fn is_from_node(origin: &RequestOrigin) -> bool {
    // The connection does not show the sender: when another shard passes on a part of a client's request,
    // that part also arrives on the internal connection. But its context still has the client's listener.
    let is_from_this_node = *origin.context.listener == *INTERNAL_LISTENER;
    is_from_this_node || origin.context.client_id.as_deref().is_some_and(is_node_client_id)
}

/// Returns `true` unless a transaction coordinator has sent the request. Its client id alone proves nothing:
/// a principal with only `ALTER` on the cluster is always an operator.
fn is_from_operator(cx: &ShardContext, origin: &RequestOrigin) -> bool {
    let is_from_kafka =
        origin.context.client_id.as_deref().is_some_and(|id| id.ends_with(KAFKA_CLIENT_ID_SUFFIX));
    let has_id_of_broker = is_from_node(origin) || is_from_kafka;
    !(has_id_of_broker && cx.access(&origin.context).allows_on_cluster(AclOperation::ClusterAction))
}

/// Like [`append`], for a coordinator that may have been restored from a backup
/// (docs/design/storage.md#restores).
fn append_for_coordinator(apis: &mut Apis<'_>, id: PartitionId, marker: TxnMarker, now: Now) -> State {
    if is_held(apis, id) {
        return State::Done(ErrorCode::REQUEST_TIMED_OUT);
    }

    // Segments that were adopted from the bucket can have later epochs of a producer than its restored
    // coordinator. The transaction has then ended in this partition, and `INVALID_PRODUCER_EPOCH` would keep
    // the coordinator from ever completing it.
    let state = append(apis, id, marker, now);
    let is_outdated = marker.producer_id < outdated_producer_ids_end(&apis.cx.image);

    // The same holds after a restore from the trash, whose abort markers have bumped the epoch.
    let is_restored = apis.replicas.partition(id).is_some_and(|partition| partition.is_restored());
    if (is_outdated || is_restored) && state == State::Done(ErrorCode::INVALID_PRODUCER_EPOCH) {
        return State::Done(ErrorCode::NONE);
    }
    state
}

/// Returns `true` if a marker must wait for the end of a restore, because it could take the offset of a
/// record that only the bucket has.
fn is_held(apis: &mut Apis<'_>, id: PartitionId) -> bool {
    let Some(partition) = apis.replicas.partition_mut(id) else { return false };
    if apis.cx.budgets.service_hold.check_append(&partition.topic_config().topic).is_ok() {
        return false;
    }

    // Once a client has written to this leader, as in a clone for a test, no segment can be adopted any more.
    // That client's transactions must be able to end.
    let leader_epoch = partition.leader_epoch();
    let Some(log) = partition.log_if_open() else { return true };
    let end = log.log_end_offset();
    !log.leader_epochs().last().is_some_and(|last| last.epoch == leader_epoch && last.start_offset < end)
}

/// Appends a marker to the log of a partition, and returns the state of its slot.
fn append(apis: &mut Apis<'_>, id: PartitionId, marker: TxnMarker, now: Now) -> State {
    if has_bug(Bug::LoseMarker) && id.partition == 1 {
        return State::Done(ErrorCode::NONE);
    }
    let base_offset = match CoordinatorRuntime::append_marker(apis.cx, apis.replicas, id, marker, now) {
        Ok(base_offset) => base_offset,
        Err(error) => return State::Done(error),
    };

    apis.replicas.mark_changed(id);
    let end = base_offset.next();
    let is_durable = apis.replicas.partition(id).is_some_and(|partition| partition.acknowledgeable() >= end);
    if is_durable { State::Done(ErrorCode::NONE) } else { State::Durability(end) }
}

/// Puts a request into the purgatory, makes it wait for its appended markers to be durable, and sends its
/// markers for `__consumer_offsets` to the group coordinators.
fn park(apis: &mut Apis<'_>, mut delayed: DelayedWriteTxnMarkers, now: Now) {
    let mut ends = Vec::new();
    let mut group_slots = Vec::new();
    let mut group_requests = Vec::new();
    for (slot_index, slot) in delayed.slots.iter().enumerate() {
        match slot.state {
            State::Done(_) => {}
            State::Durability(end) => {
                ends.push((slot.id, end));
                delayed.unsynced.entry(slot.id).or_default().push_back(slot_index);
            }
            State::Group(marker) => {
                group_slots.push(slot_index);
                group_requests.push((Ok(slot.index), GroupRequest::WriteTxnMarker(marker)));
            }
        }
    }

    let origin = delayed.origin.clone();
    let deadline = now.mono + apis.cx.config.inter_node.request_timeout;
    let connection = Some(origin.request.connection);
    let waiter =
        apis.state.purgatory.park(DelayedOperation::Markers(Box::new(delayed)), deadline, connection);

    for (id, end) in ends {
        match apis.replicas.partition_mut(id) {
            Some(partition) if partition.is_online() => partition.await_ack(end, waiter),
            _ => fail(apis, waiter, id, ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    if !group_requests.is_empty() {
        let kind = groups::MergeState::Markers { waiter, slots: group_slots };
        coordinators::send_to_groups(apis, origin, kind, group_requests, now);
    }
}

/// Handles the results of the markers that group coordinators have written.
pub(crate) fn written_by_groups(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    slots: &[usize],
    parts: Vec<GroupResponse>,
) {
    let Some(DelayedOperation::Markers(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    for (slot_index, part) in slots.iter().zip(parts) {
        if let GroupResponse::WriteTxnMarker(error) = part {
            debug_assert!(matches!(delayed.slots[*slot_index].state, State::Group(_)));
            delayed.slots[*slot_index].state = State::Done(error);
            delayed.waiting -= 1;
        }
    }
    respond_if_done(apis, waiter);
}

/// Completes a marker that is durable, and responds if it was the last.
pub(crate) fn advance(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId) {
    complete_marker(apis, waiter, id, ErrorCode::NONE);
}

/// Fails a marker whose partition was deleted or has another leader.
pub(crate) fn fail(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId, error: ErrorCode) {
    complete_marker(apis, waiter, id, error);
}

/// Stores the result of the request's oldest pending marker in a partition.
fn complete_marker(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId, error: ErrorCode) {
    let Some(DelayedOperation::Markers(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(slot_index) = delayed.unsynced.get_mut(&id).and_then(VecDeque::pop_front) else { return };
    debug_assert!(matches!(delayed.slots[slot_index].state, State::Durability(_)));
    delayed.slots[slot_index].state = State::Done(error);
    delayed.waiting -= 1;
    respond_if_done(apis, waiter);
}

/// Fails the pending markers with `REQUEST_TIMED_OUT`, and responds.
pub(crate) fn expire(cx: &mut ShardContext, mut delayed: DelayedWriteTxnMarkers) {
    for slot in delayed.slots.iter_mut().filter(|slot| !matches!(slot.state, State::Done(_))) {
        slot.state = State::Done(ErrorCode::REQUEST_TIMED_OUT);
    }
    respond(cx, &delayed.origin, delayed.slots);
}

fn respond_if_done(apis: &mut Apis<'_>, waiter: DelayedOperationId) {
    if let Some(DelayedOperation::Markers(delayed)) = apis.state.purgatory.get_mut(waiter)
        && delayed.waiting == 0
        && let Some(DelayedOperation::Markers(delayed)) = apis.state.purgatory.take(waiter)
    {
        respond(apis.cx, &delayed.origin, delayed.slots);
    }
}

/// Sends the response, sorted by producer, topic and partition.
fn respond(cx: &mut ShardContext, origin: &RequestOrigin, slots: Vec<Slot>) {
    let mut producers = BTreeMap::<i64, BTreeMap<Arc<str>, Vec<WritableTxnMarkerPartitionResult>>>::new();
    for slot in slots {
        let error = match slot.state {
            State::Done(error) => error,
            State::Durability(_) | State::Group(_) => ErrorCode::REQUEST_TIMED_OUT,
        };
        let partitions = producers.entry(slot.producer_id).or_default().entry(slot.topic).or_default();
        let partition_index = slot.index;
        let error_code = error.into();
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
