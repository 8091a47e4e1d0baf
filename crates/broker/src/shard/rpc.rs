//! Communication of a shard with its clients, the other shards, the control plane and other brokers.
//!
//! Components send through [`Rpc`] and never call the receiver. What leaves the shard becomes a
//! [`ShardEffect`]. What arrives, or is addressed to the shard itself, becomes an [`RpcEvent`], which `Shard`
//! passes to the right component.
//!
//! * [`fan_out`] splits work among shards and collects the responses.
//! * [`outbound`] tracks the requests that this shard has sent as a client.
//! * [`produce`] and [`fetch`] hold the messages of the two zero-copy paths, which have their own fan-out.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, PartitionId};

use crate::message::{NodeMessage, NodeRequest};
use crate::peer::{PeerRequest, PeerResponseBody};
use crate::quota::client::QuotaAccount;
use crate::request::response::ResponseSink;
use crate::request::{ConnectionId, RequestId, RequestOrigin, ShardId};
use crate::shard::job::Job;
use crate::shard::purgatory::DelayedOperationId;
use fan_out::{FanOut, FanOutPurpose, SubRequest, SubResponse};
use fetch::{Fetched, ReaderKind, ShardRead};
use outbound::{Outbound, OutboundRequestKind};
use produce::ShardAppend;
use share::Member;

pub(crate) mod fan_out;
pub(crate) mod fetch;
pub(crate) mod outbound;
pub(crate) mod produce;
pub(crate) mod share;

/// An action that the host must perform for a shard. Effects are performed in order.
pub enum ShardEffect {
    /// Send the response to an earlier request.
    Respond {
        /// The request that `Shard::request` has deferred.
        request: RequestId,
        /// The response; empty for a Produce with acks=0.
        response: ResponseSink,
    },
    /// Close a connection whose request cannot get a response.
    Close(ConnectionId),
    /// Close a connection once its responses are sent, without starting another request.
    CloseAfterResponses(ConnectionId),
    /// Deliver a message to the control plane.
    ToNode(NodeMessage),
    /// Pass the JSON of an OttlaQuery to the node's monitor, and deliver its response as
    /// `ShardInput::NodeResponse`.
    ToMonitor(Box<NodeRequest>),
    /// Deliver a message to another shard as `ShardInput::FromShard`, after all earlier messages to that
    /// shard.
    ToShard {
        /// The shard that receives the message.
        shard: ShardId,
        /// The message, which the host passes on unchanged.
        message: InterShardEnvelope,
    },
    /// Run a job on another thread, and deliver its result as `ShardInput::JobDone`.
    Run(Job),
    /// Send a request to another node, and deliver the result as `ShardInput::PeerResponse`.
    SendToPeer(PeerRequest),
    /// Every log is closed: the shard takes no further input.
    Stopped,
}

/// A message between two shards of a broker, with its sender. It is opaque to the host.
pub struct InterShardEnvelope {
    from: ShardId,
    message: InterShardMessage,
    /// The request time quota to which the receiver charges its work. Boxed, because few messages have one.
    account: Option<Box<QuotaAccount>>,
}

impl InterShardEnvelope {
    pub(crate) fn account(&self) -> Option<QuotaAccount> {
        self.account.as_deref().copied()
    }
}

impl std::fmt::Debug for InterShardEnvelope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InterShardEnvelope").field("from", &self.from).finish_non_exhaustive()
    }
}

/// A message between two shards. Messages from one shard to another arrive in the order in which they were
/// sent.
pub(crate) enum InterShardMessage {
    /// A sub-request. The receiver passes its result to [`Rpc::reply`] with `id`.
    Request { id: RequestId, request: Box<SubRequest> },
    /// The result of a sub-request, or the response to a request on one of the receiver's connections.
    Response { id: RequestId, response: Box<SubResponse> },
    /// Close one of the receiver's connections.
    Close(ConnectionId),
    /// Batches to append for a Produce.
    Append(ShardAppend),
    /// The results of an `Append`, each with its partition's index in the request.
    Appended { waiter: DelayedOperationId, results: Vec<(usize, PartitionProduceResponse)> },
    /// Partitions to read for a Fetch.
    Read(Box<ShardRead>),
    /// The results of a `Read`, in the order of its partitions.
    ReadDone { waiter: DelayedOperationId, fetched: Vec<Fetched> },
    /// Send `Changed` when one of the partitions is readable beyond its offset in `seen`, or at `until`.
    Watch {
        waiter: DelayedOperationId,
        reader: ReaderKind,
        seen: Vec<(PartitionId, Offset)>,
        until: Monotonic,
    },
    /// A watched partition has changed, or the watch has expired.
    Changed { waiter: DelayedOperationId },
    /// A share partition may now have records for a ShareFetch that acquired none.
    ShareRecordsAvailable { waiter: DelayedOperationId },
    /// A share partition has no records for a ShareFetch until some are acknowledged, and the member of that
    /// fetch holds some. The fetch should end at `deadline`, so that the member can send its next request.
    ShareAcknowledgementsAwaited { waiter: DelayedOperationId, deadline: Monotonic },
    /// A member has opened a share session on the sender, which replaces its earlier session.
    ShareSessionOpened(Member),
    /// A member's share session has ended: release its acquired records.
    ShareSessionClosed(Member),
    /// The log directory at this index has failed.
    DirectoryFailed { dir_index: usize },
    /// A connection on which a follower fetched has closed.
    FollowerClosed(ConnectionId),
    /// The cleaner permit that the receiver waits for is free.
    CleanerThreadFree,
}

/// An event that has arrived for one of the shard's components.
pub(crate) enum RpcEvent {
    /// A message from another shard or from this one. Never `Response` or `Close`, which [`Rpc`] handles.
    Message { from: ShardId, message: InterShardMessage },
    /// A request that this shard sends to its own broker.
    InternalRequest { origin: RequestOrigin, body: Bytes },
    /// Every sub-request of the fan-out `id` has its response. `responses` is in the order of the
    /// sub-requests.
    FanOutCompleted { id: u64, purpose: FanOutPurpose, responses: Vec<SubResponse> },
    /// An outbound request has ended; `response` is `None` if it failed or timed out.
    Response { kind: OutboundRequestKind, response: Option<PeerResponseBody> },
}

/// The queues and tables of everything that a shard sends.
pub(crate) struct Rpc {
    shard: ShardId,
    effects: VecDeque<ShardEffect>,
    /// Events are queued because one can arise while the component that it is for is running.
    events: VecDeque<RpcEvent>,
    /// Sub-requests and outbound requests are numbered from one counter.
    next_sequence: u64,
    /// Fan-outs in flight, by the sequence number of their first sub-request.
    fan_outs: BTreeMap<u64, FanOut>,
    /// Outbound requests in flight, by sequence number.
    outbound: BTreeMap<u64, Outbound>,
    /// Outbound requests to brokers without a known address. They fail at the next tick.
    unsent: Vec<u64>,
}

impl Rpc {
    pub fn new(shard: ShardId) -> Self {
        Self {
            shard,
            effects: VecDeque::new(),
            events: VecDeque::new(),
            next_sequence: 0,
            fan_outs: BTreeMap::new(),
            outbound: BTreeMap::new(),
            unsent: Vec::new(),
        }
    }

    /// Queues an effect for the host.
    pub fn push(&mut self, effect: ShardEffect) {
        self.effects.push_back(effect);
    }

    pub fn poll_effect(&mut self) -> Option<ShardEffect> {
        self.effects.pop_front()
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub fn poll_event(&mut self) -> Option<RpcEvent> {
        self.events.pop_front()
    }

    /// Sends a message to a shard, which may be this one.
    pub fn send_to_shard(&mut self, shard: ShardId, message: InterShardMessage) {
        let message = InterShardEnvelope { from: self.shard, message, account: None };
        if shard == self.shard {
            self.receive(message);
        } else {
            self.push(ShardEffect::ToShard { shard, message });
        }
    }

    /// Returns the number of queued effects.
    pub fn effect_count(&self) -> usize {
        self.effects.len()
    }

    /// Makes other shards charge `account` for the messages among the queued effects from index `first` on.
    pub fn charge_messages(&mut self, first: usize, account: QuotaAccount) {
        for effect in self.effects.range_mut(first..) {
            if let ShardEffect::ToShard { message, .. } = effect {
                message.account = Some(Box::new(account));
            }
        }
    }

    /// Handles a message from a shard.
    pub fn receive(&mut self, InterShardEnvelope { from, message, .. }: InterShardEnvelope) {
        match message {
            InterShardMessage::Response { id, response } => self.reply(id, *response),
            InterShardMessage::Close(connection) => self.close(connection),
            message => self.events.push_back(RpcEvent::Message { from, message }),
        }
    }

    /// Delivers the result of the request `id` to its sender: a client, a fan-out or an outbound request, on
    /// any shard.
    pub fn reply(&mut self, id: RequestId, response: SubResponse) {
        let shard = id.connection.shard();
        if shard != self.shard {
            return self
                .send_to_shard(shard, InterShardMessage::Response { id, response: Box::new(response) });
        }

        // The internal connection carries both outbound requests and sub-requests. They are numbered from one
        // counter, so the sequence number shows which of them this is.
        match response {
            SubResponse::Api(response) if !id.connection.is_internal() => {
                self.push(ShardEffect::Respond { request: id, response });
            }
            SubResponse::Api(response) if self.outbound.contains_key(&id.sequence) => {
                self.complete_with_frame(id.sequence, response.into_bytes());
            }
            response => self.collect(id.sequence, response),
        }
    }

    /// Closes a client's connection, on whichever shard it is.
    pub fn close(&mut self, connection: ConnectionId) {
        match connection.shard() {
            _ if connection.is_internal() => {}
            shard if shard == self.shard => self.push(ShardEffect::Close(connection)),
            shard => self.send_to_shard(shard, InterShardMessage::Close(connection)),
        }
    }

    /// Allocates `count` consecutive sequence numbers, and returns the first.
    fn allocate(&mut self, count: usize) -> u64 {
        let first = self.next_sequence;
        self.next_sequence += count as u64;
        first
    }

    fn request_id(&self, sequence: u64) -> RequestId {
        RequestId { connection: ConnectionId::internal(self.shard), sequence }
    }
}
