//! The broker that a fuzz script runs against, and the invariants that its responses must satisfy.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use ottla_metadata::record::MetadataRecord;
use ottla_protocol::frame;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

use crate::message::{NodeMessage, NodeResponse};
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestId};
use crate::shard::ShardInput;
use crate::testkit::metadata::{self, Topic, feature, topic_config};
use crate::testkit::{BrokerHost, Options};

/// The topics that exist from the start.
pub(super) const TOPICS: &[Topic] = &[
    topic("orders", 1, 2),
    topic("keyed", 2, 1),
    topic("__consumer_offsets", 3, 2),
    topic("__transaction_state", 5, 2),
];

/// A topic that events create and delete.
const TRANSIENT_TOPIC: Topic = topic("fleeting", 4, 1);

const fn topic(name: &'static str, id: u128, partitions: i32) -> Topic {
    Topic { name, id: TopicId(Uuid::from_u128(id)), partitions, log_dir: 0 }
}

/// The state of one execution of a script.
pub(super) struct Execution {
    pub host: BrokerHost,
    /// Open connections, by their index in the script.
    connections: [Option<ConnectionId>; 4],
    /// Closed connections, oldest first. Not a set: a script can close 65,000, and the insertions would count
    /// against its time limit.
    closed: Vec<ConnectionId>,
    /// Requests without a response so far, with their correlation ids.
    pending: BTreeMap<RequestId, i32>,
    /// `true` until the first connection is closed.
    is_complete: bool,
    /// Bytes of all responses so far, without records that are sent from files.
    pub response_bytes: usize,
}

impl Execution {
    pub fn new() -> Self {
        let mut host = BrokerHost::start(Options {
            // Two shards, so that requests fan out.
            shard_count: 2,
            topics: TOPICS.to_vec(),
            broker_configs: vec![("max.incremental.fetch.session.cache.slots", "2")],
            ..Options::default()
        });

        let compact = topic_config("keyed", "cleanup.policy", Some("compact"));
        host.publish(&[feature("transaction.version", 2), feature("group.version", 1), compact]);
        let (connections, closed, pending) = Default::default();
        Self { host, connections, closed, pending, is_complete: true, response_bytes: 0 }
    }

    /// Sends a frame on the connection with this index, and opens the connection if necessary.
    pub fn request(&mut self, index: usize, bytes: &[u8]) {
        let connection = *self.connections[index].get_or_insert_with(|| self.host.connect());
        let (id, dispatch, sink) = self.host.dispatch(connection, bytes);
        let correlation_id = bytes.get(4..8).map_or(0, |id| i32::from_be_bytes([id[0], id[1], id[2], id[3]]));
        self.response_bytes += sink.bytes.len();

        match dispatch {
            Dispatch::Done => check_frame(&sink, correlation_id),
            Dispatch::NoResponse => assert_eq!(bytes[..2], [0, 0], "only Produce may have no response"),
            Dispatch::Deferred => _ = self.pending.insert(id, correlation_id),
            Dispatch::Close => self.close(index),
        }
        assert!(dispatch == Dispatch::Done || sink.is_empty(), "{dispatch:?} with a response");
    }

    /// Enables share groups and streams groups.
    pub fn enable_all_group_types(&mut self) {
        let mut records = metadata::create(topic("__share_group_state", 6, 1));
        records.extend([feature("share.version", 1), feature("streams.version", 1)]);
        self.host.publish(&records);
    }

    fn close(&mut self, index: usize) {
        self.is_complete = false;
        if let Some(id) = self.connections[index].take() {
            self.closed.push(id);
            self.pending.retain(|request, _| request.connection != id);
            self.host.disconnect(id);
        }
    }

    /// Ends the round, checks the deferred responses, and closes the connections that the shards want closed.
    pub fn end_round(&mut self) {
        self.host.drain();

        // Reports need no response, and would count against the memory limit.
        self.host.to_node.retain(|message| {
            matches!(message, NodeMessage::Request(_) | NodeMessage::AllocateProducerIds { .. })
        });

        for (request, response) in take(&mut self.host.responses) {
            self.response_bytes += response.bytes.len();
            match self.pending.remove(&request) {
                // A Produce with `acks=0` that involved another shard.
                Some(_) if response.is_empty() => {}
                Some(correlation_id) => check_frame(&response, correlation_id),
                None => {
                    let is_closed = self.closed.iter().rev().any(|id| *id == request.connection);
                    assert!(is_closed, "second response to {request:?}");
                }
            }
        }

        // Closing a connection may complete further requests, so each close ends another round.
        for id in take(&mut self.host.closed) {
            if let Some(index) = self.connections.iter().position(|open| *open == Some(id)) {
                self.close(index);
                self.end_round();
            }
        }
    }

    /// Grants the requested producer ids, and runs the queued jobs.
    pub fn run_jobs(&mut self) {
        self.host.grant_producer_ids(2);
        self.host.run_jobs_once();
        self.end_round();
    }

    /// Advances the clock by the first byte, in tenths of a second.
    pub fn advance(&mut self, bytes: &[u8]) {
        self.host.advance(Duration::from_millis(100) * bytes.first().copied().unwrap_or(1).into());
        self.end_round();
    }

    /// Injects the event that `bytes` encodes.
    pub fn event(&mut self, bytes: &[u8]) {
        let kind = bytes.first().copied().unwrap_or(0);
        let detail = bytes.get(1).copied().unwrap_or(0);
        let config = |name, value| topic_config(TOPICS[0].name, name, value);
        let host = &mut self.host;

        match kind & 15 {
            0 | 1 => self.close((detail & 3).into()),
            2 => host.disk.evict(),
            3 => host.disk.set_capacity(host.disk.space_used() + u64::from(detail)),
            4 | 5 => host.disk.set_capacity(1 << 40),
            6 => host.disk.inject(fault(detail)),
            7 | 8 => self.respond_from_node(),
            9 => host.grant_producer_ids((detail & 3).into()),
            10 => host.publish(&[config("retention.bytes", Some("100")), config("retention.bytes", None)]),
            11 => host.publish(&[config("cleanup.policy", (detail & 1 == 0).then_some("compact"))]),
            12 if host.image.topics.by_name(TRANSIENT_TOPIC.name).is_none() => {
                host.publish(&metadata::create(TRANSIENT_TOPIC))
            }
            12 => host.publish(&[metadata::delete(TRANSIENT_TOPIC)]),
            13 | 14 => host.publish(&[leader_change(detail)]),
            15 if detail & 3 == 3 => {
                host.publish(&[feature("transaction.version", i16::from(detail >> 2) % 3)])
            }
            _ => host.advance(Duration::from_secs(300)),
        }

        self.end_round();
    }

    fn respond_from_node(&mut self) {
        for request in self.host.take_node_requests() {
            // The smallest possible response. The control plane's tests cover the real ones.
            let frame = [&4i32.to_be_bytes()[..], &request.context.correlation_id.to_be_bytes()].concat();
            let response =
                NodeResponse { shard: request.shard, request: request.request, frame: Some(frame) };
            self.host.handle_in_round(request.shard, ShardInput::NodeResponse(response));
        }
        self.end_round();
    }

    /// Runs through the next deadlines, and stops the shards. Returns `true` if no connection was closed.
    pub fn finish(mut self) -> bool {
        self.end_round();
        for _ in 0..40 {
            self.run_jobs();
            self.respond_from_node();

            // A pending request without a deadline would never get its response.
            let deadline = self.host.poll_deadline();
            assert!(
                self.pending.is_empty() || deadline < Monotonic::NEVER,
                "no deadline: {:?}",
                self.pending
            );
            self.host.advance(deadline.since(self.host.now.mono).min(Duration::from_secs(30)));
            self.end_round();
        }

        self.host.handle_all(|| ShardInput::Stop);
        self.run_jobs();
        assert!(self.pending.is_empty(), "no response at shutdown: {:?}", self.pending);
        assert!(self.host.has_stopped(), "shutdown does not complete");
        self.is_complete
    }
}

fn fault(detail: u8) -> Fault {
    let operation =
        [Operation::Sync, Operation::Write, Operation::Read, Operation::Open][usize::from(detail & 3)];
    Fault {
        operation: Some(operation),
        after: u64::from(detail >> 5),
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    }
}

fn leader_change(detail: u8) -> MetadataRecord {
    let topic = TOPICS[usize::from(detail >> 1) % TOPICS.len()];
    metadata::leader(topic, i32::from(detail >> 4) % topic.partitions, if detail & 1 == 0 { -1 } else { 1 })
}

/// Asserts that `sink` holds one complete frame with this correlation id, and that its file regions exist.
fn check_frame(sink: &ResponseSink, correlation_id: i32) {
    let size = sink.size() - frame::FRAME_LENGTH_SIZE as u64;
    let head: [u8; 8] = sink.bytes[..8].try_into().expect("length and header come from memory");
    let [a, b, c, d, id @ ..] = head;
    assert_eq!(u64::from(u32::from_be_bytes([a, b, c, d])), size, "the frame's length");
    assert_eq!(i32::from_be_bytes(id), correlation_id);

    let mut previous_position = 8;
    for splice in &sink.splices {
        assert!(splice.at >= previous_position && splice.at <= sink.bytes.len(), "splices are in order");
        previous_position = splice.at;
        let end = splice.file.len().expect("the length of a simulated file is available");
        assert!(splice.position + splice.size <= end, "the file has the region");
    }
}
