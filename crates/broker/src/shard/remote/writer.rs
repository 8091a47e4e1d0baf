//! A shard's producer for `__remote_log_metadata`. Source: Kafka `ProducerManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::error::ErrorCode;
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

/// The events that are not read back yet. Each is sent until it is acknowledged, or until its segment is seen
/// in that state or a later one.
#[derive(Default)]
pub(super) struct MetadataWriter {
    /// At most one event for each segment, so that their order does not matter.
    pending: BTreeMap<Uuid, Pending>,
    /// The events in flight, by partition of the topic.
    in_flight: BTreeMap<i32, Vec<(Uuid, SegmentState)>>,
    next_run: Option<Monotonic>,
    failure_log: LogThrottle,
}

struct Pending {
    event: SegmentEvent,
    is_acknowledged: bool,
    /// The time at which the event is sent or, once acknowledged, forgotten.
    due: Monotonic,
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
            self.pending.insert(id, Pending { event, is_acknowledged: false, due: Monotonic(0) });
            self.wake(Monotonic(0));
        }
    }

    pub fn pending_state(&self, segment: Uuid) -> Option<SegmentState> {
        self.pending.get(&segment).map(|pending| pending.event.target().2)
    }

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
        self.pending.retain(|_, pending| !pending.is_acknowledged || pending.due > now.mono);
        self.next_run = self.pending.values().map(|pending| pending.due).filter(|due| *due > now.mono).min();
        let image = Arc::clone(&cx.image);
        let Some(topic) = image.topics.by_name(REMOTE_LOG_METADATA) else { return };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
        let busy: BTreeSet<i32> = self.in_flight.keys().copied().collect();
        let mut by_partition = BTreeMap::<i32, Vec<&SegmentEvent>>::new();
        for Pending { event, .. } in self.pending.values().filter(|pending| pending.due <= now.mono) {
            by_partition.entry(metadata_partition(event.target().0.id, count)).or_default().push(event);
        }
        for (index, mut events) in by_partition.into_iter().filter(|(index, _)| !busy.contains(index)) {
            let Some(leader) = topic.partition(index).filter(|it| it.has_leader()).map(|it| it.leader) else {
                continue;
            };
            events.truncate(BATCH_EVENTS_MAX);
            let mut batch = BatchBuilder::new(BatchOptions::default());
            for event in &events {
                let value = event.encode(cx.identity.node_id, now.wall);
                batch.append(now.wall, None, Some(&value), &[]).expect("a batch has few and small events");
            }
            self.in_flight.insert(index, events.iter().map(|it| (it.target().1, it.target().2)).collect());
            let partition_data = vec![PartitionProduceData { index, records: Some(batch.build().into()) }];
            let data =
                TopicProduceData { name: topic.name.to_string(), topic_id: topic.id.0, partition_data };
            let (acks, timeout_ms) = (-1, PRODUCE_TIMEOUT_MS);
            let request = ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data: vec![data] };
            send(cx, leader, request, RemoteRequest::Produce(index));
        }
    }

    /// Handles the response of the partition at `index`; `None` if the request failed.
    pub fn on_response(&mut self, index: i32, response: Option<&PeerResponseBody>, now: Now) {
        let response = decode_response::<ProduceRequest>(response);
        let code =
            response.and_then(|it| Some(it.responses.first()?.partition_responses.first()?.error_code));
        let error = code.map_or(ErrorCode::NETWORK_EXCEPTION, ErrorCode::from);
        let is_acknowledged = error == ErrorCode::NONE;
        let is_transient = matches!(error, ErrorCode::NETWORK_EXCEPTION | ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if !is_acknowledged
            && !is_transient
            && let Some(suppressed) = self.failure_log.allow(now.mono)
        {
            tracing::warn!(partition = index, %error, suppressed, "cannot write to __remote_log_metadata; retrying");
        }
        let due = now.mono + if is_acknowledged { READ_BACK_TIMEOUT } else { RETRY_BACKOFF };
        for (id, state) in self.in_flight.remove(&index).unwrap_or_default() {
            if let Some(pending) = self.pending.get_mut(&id).filter(|it| it.event.target().2 == state) {
                (pending.is_acknowledged, pending.due) = (is_acknowledged, due);
            }
        }
        self.wake(now.mono);
    }
}
