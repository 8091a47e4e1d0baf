//! A shard's producer for `__remote_log_metadata`. Source: Kafka `ProducerManager`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::Uuid;
use ottla_storage::remote::record::{SegmentEvent, SegmentState, metadata_partition};

use super::{RETRY_BACKOFF, send};
use crate::log_throttle::LogThrottle;
use crate::peer::PeerResponseBody;
use crate::shard::context::ShardContext;
use crate::shard::rpc::outbound::{RemoteRequest, decode_response};

/// Maximum number of events in a batch.
const BATCH_EVENTS_MAX: usize = 100;
const PRODUCE_TIMEOUT_MS: i32 = 10_000;
/// Time after which an acknowledged event that was never read back is forgotten, so that its task can repeat
/// it.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(30);

/// A segment's id, and the state in its event. The queues may have ids whose events are not pending any more,
/// and [`pending_event`] skips those.
type EventId = (Uuid, SegmentState);

/// The events that are not read back yet. Each is sent until it is acknowledged, or until its segment is seen
/// in that state or a later one. The cost of a run does not grow with the number of events that wait.
#[derive(Default)]
pub(super) struct MetadataWriter {
    /// At most one event for each segment, so that their order does not matter.
    pending: BTreeMap<Uuid, SegmentEvent>,
    /// The events that are in no outbox yet.
    written: Vec<EventId>,
    /// By partition of the topic.
    outboxes: BTreeMap<i32, Outbox>,
    /// The acknowledged events, with the ascending times at which they are forgotten.
    acknowledged: VecDeque<(EventId, Monotonic)>,
    next_run: Option<Monotonic>,
    failure_log: LogThrottle,
}

/// The unacknowledged events of one partition of the topic.
#[derive(Default)]
struct Outbox {
    queued: VecDeque<EventId>,
    in_flight: Vec<EventId>,
    /// The end of the backoff after a failed request.
    not_before: Monotonic,
}

impl MetadataWriter {
    pub fn deadline(&self) -> Monotonic {
        self.next_run.unwrap_or(Monotonic::NEVER)
    }

    /// Makes the writer run at `time`, if it has any event.
    pub fn wake(&mut self, time: Monotonic) {
        if !self.pending.is_empty() {
            self.next_run = Some(self.deadline().min(time));
        }
    }

    /// Writes an event, unless its segment has a pending one with the same or a later state.
    pub fn write(&mut self, event: SegmentEvent) {
        let (_, id, state) = event.target();
        if self.pending_state(id).is_none_or(|pending| pending < state) {
            self.pending.insert(id, event);
            self.written.push((id, state));
            self.wake(Monotonic(0));
        }
    }

    pub fn pending_state(&self, segment: Uuid) -> Option<SegmentState> {
        self.pending.get(&segment).map(|event| event.target().2)
    }

    /// Returns `true` if the segment's `DELETE_SEGMENT_STARTED` is pending.
    pub fn is_deleting(&self, segment: Uuid) -> bool {
        self.pending_state(segment) == Some(SegmentState::DeleteStarted)
    }

    /// Stops sending the segment's `DELETE_SEGMENT_STARTED`. A request in flight may still commit it.
    pub fn cancel_deletion(&mut self, segment: Uuid) {
        if self.is_deleting(segment) {
            reach("the deletion of a remote segment is canceled");
            self.pending.remove(&segment);
        }
    }

    /// Forgets a pending event once its segment is read back in that state or a later one.
    pub fn on_consumed(&mut self, event: &SegmentEvent) {
        let (_, id, state) = event.target();
        if self.pending_state(id).is_some_and(|pending| pending <= state) {
            self.pending.remove(&id);
        }
    }

    /// Sends one batch to each partition that has due events and no request in flight.
    pub fn run(&mut self, cx: &mut ShardContext, now: Now) {
        if self.deadline() > now.mono {
            return;
        }

        // Forget the acknowledged events that were not read back in time, so that their tasks can repeat
        // them.
        while let Some(&(id, due)) = self.acknowledged.front() {
            match pending_event(&self.pending, id) {
                Some(_) if due > now.mono => break,
                Some(_) => drop(self.pending.remove(&id.0)),
                None => {}
            }
            self.acknowledged.pop_front();
        }

        let mut next_run = self.acknowledged.front().map_or(Monotonic::NEVER, |(_, due)| *due);
        self.next_run = Some(next_run);

        // Sort the new events into the outboxes of their metadata partitions. While the topic or a
        // partition's leader is missing, the events wait without a timer, because `RemoteLogManager` calls
        // `wake` when the metadata changes.
        let image = Arc::clone(&cx.image);
        let Some(topic) = image.topics.by_name(REMOTE_LOG_METADATA) else { return };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
        for id in std::mem::take(&mut self.written) {
            let Some(event) = pending_event(&self.pending, id) else { continue };
            let index = metadata_partition(event.target().0.id, count);
            self.outboxes.entry(index).or_default().queued.push_back(id);
        }

        for (&index, outbox) in self.outboxes.iter_mut().filter(|(_, outbox)| outbox.in_flight.is_empty()) {
            let Some(leader) = topic
                .partition(index)
                .filter(|partition| partition.has_leader())
                .map(|partition| partition.leader)
            else {
                continue;
            };
            if outbox.not_before > now.mono {
                next_run = next_run.min(outbox.not_before);
                continue;
            }

            let queued = std::iter::from_fn(|| outbox.queued.pop_front());
            let events: Vec<_> =
                queued.filter_map(|id| pending_event(&self.pending, id)).take(BATCH_EVENTS_MAX).collect();
            if events.is_empty() {
                continue;
            }

            let mut batch = BatchBuilder::new(BatchOptions::default());
            for event in &events {
                let value = event.encode(cx.identity.node_id, now.wall);
                batch.append(now.wall, None, Some(&value), &[]).expect("a batch has few and small events");
            }
            outbox.in_flight = events.iter().map(|event| (event.target().1, event.target().2)).collect();

            let partition_data = vec![PartitionProduceData { index, records: Some(batch.build().into()) }];
            let data =
                TopicProduceData { name: topic.name.to_string(), topic_id: topic.id.0, partition_data };
            let acks = -1;
            let timeout_ms = PRODUCE_TIMEOUT_MS;
            let request = ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data: vec![data] };
            send(cx, leader, request, RemoteRequest::Produce(index));
        }

        self.next_run = Some(next_run);
    }

    /// Handles the response of the partition at `index`; `None` if the request failed.
    pub fn on_response(&mut self, index: i32, response: Option<&PeerResponseBody>, now: Now) {
        let response = decode_response::<ProduceRequest>(response);
        let code = response
            .and_then(|response| Some(response.responses.first()?.partition_responses.first()?.error_code));
        let error = code.map_or(ErrorCode::NETWORK_EXCEPTION, ErrorCode::from);
        let is_acknowledged = error == ErrorCode::NONE;
        let is_transient = matches!(error, ErrorCode::NETWORK_EXCEPTION | ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if !is_acknowledged
            && !is_transient
            && let Some(suppressed) = self.failure_log.allow(now.mono)
        {
            tracing::warn!(partition = index, %error, suppressed, "cannot write to __remote_log_metadata; retrying");
        }

        // A failed batch is sent again after a backoff.
        let Some(outbox) = self.outboxes.get_mut(&index) else { return };
        let sent = std::mem::take(&mut outbox.in_flight);
        if is_acknowledged {
            self.acknowledged.extend(sent.into_iter().map(|id| (id, now.mono + READ_BACK_TIMEOUT)));
        } else {
            outbox.queued.extend(sent);
            outbox.not_before = now.mono + RETRY_BACKOFF;
        }
        self.wake(now.mono);
    }
}

/// Returns the segment's pending event, if it still has this state.
fn pending_event(pending: &BTreeMap<Uuid, SegmentEvent>, (id, state): EventId) -> Option<&SegmentEvent> {
    pending.get(&id).filter(|event| event.target().2 == state)
}
