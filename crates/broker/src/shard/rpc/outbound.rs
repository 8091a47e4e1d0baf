//! The table of requests that a shard sends as a client: to other brokers, to the controller, or to its own
//! broker.
//!
//! Every request ends with one [`RpcEvent::Response`]. Requests to the own broker use the same APIs as those
//! to other brokers, so a sender does not depend on where a partition is led.

use std::time::Duration;

use bytes::Bytes;
use ottla_coordinator::transaction::MarkerToken;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::message::Request;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId, ProducerId, TopicPartition};
use ottla_protocol::wire::Reader;

use super::share::{CallPart, SharePartitionId};
use super::{Rpc, RpcEvent, ShardEffect};
use crate::config::internal_topics;
use crate::message::{NodeMessage, NodeRequest};
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerRequest, PeerResponse, PeerResponseBody};
use crate::request::{RequestContext, RequestOrigin};
use crate::shard::purgatory::DelayedOperationId;

/// The purpose of an outbound request, which selects the handler of its response.
#[derive(Debug)]
pub(crate) enum OutboundRequestKind {
    /// Fetch: a replica fetcher's request, with its leader and its number.
    Fetch(BrokerId, u64),
    /// ApiVersions: ends the long poll of a replica fetcher. The response is not needed.
    Interrupt,
    /// ListOffsets: the start or end of a leader's log.
    Bounds(BoundsRequest),
    /// Fetch: the batches of a corrupt range, from another replica.
    Repair(PartitionId),
    /// Fetch: the check that another replica has no corrupt range.
    Probe(PartitionId),
    /// AlterPartition: ISR changes of this shard's leaders.
    AlterPartition,
    /// CreateTopics: automatic creation of a topic.
    CreateTopic(Creation),
    /// DeleteTopics: purges topics in the trash, because a disk is full. The next check repeats a request
    /// that has failed.
    PurgeTrash,
    /// WriteTxnMarkers: a transaction coordinator of this shard ends a transaction.
    WriteMarkers(MarkerPart),
    /// OffsetForLeaderEpoch: a group coordinator checks that a replica knows no newer leader.
    ConfirmLeadership { partition: PartitionId, is_in_sync: bool },
    /// AddPartitionsToTxn: verification of a transactional write.
    Verify(ProducerId),
    /// A share state API: one broker's part of a call of the persister.
    ShareStates(CallPart),
    /// ListOffsets: the start offset of a share partition, by timestamp.
    ShareStart(SharePartitionId),
    /// Produce: a write to a dead-letter topic, with its number.
    DeadLetters(u64),
    /// ListOffsets: log end offsets for the lag in DescribeShareGroupOffsets.
    ShareEnds(DelayedOperationId),
    /// A request of tiered storage.
    Remote(RemoteRequest),
}

/// The purpose of a request of the `RemoteLogManager`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RemoteRequest {
    /// Fetch: the partitions of `__remote_log_metadata` that a broker leads.
    Fetch(BrokerId),
    /// ListOffsets: the bounds of those partitions.
    ListOffsets(BrokerId),
    /// Produce: events for the partition of that topic with this index.
    Produce(i32),
    /// ListOffsets or OffsetForLeaderEpoch: a follower's restart, with its number.
    Restart(PartitionId, u64),
    /// AlterPartition: the check whether this broker still leads partitions.
    ProbeLeaders,
}

/// An outbound request in flight.
pub(super) struct Outbound {
    kind: OutboundRequestKind,
    api_key: ApiKey,
}

impl Rpc {
    /// Sends a request to another broker. It fails at the next tick if `to` is `None`.
    pub fn send_to_peer(
        &mut self,
        to: Option<PeerAddress>,
        channel: PeerChannel,
        body: PeerBody,
        timeout: Duration,
        kind: OutboundRequestKind,
    ) {
        let id = self.register(body.api_key(), kind);
        match to {
            Some(to) => self.push(ShardEffect::SendToPeer(PeerRequest { to, channel, id, body, timeout })),
            None => self.unsent.push(id),
        }
    }

    /// Sends a request to the controller, through the control plane. Returns its sequence number.
    pub fn send_to_controller<R: Request>(&mut self, request: &R, kind: OutboundRequestKind) -> u64 {
        self.send_to_controller_as(None, request, kind)
    }

    /// Like [`Self::send_to_controller`]. With a `client`, the controller authorizes the request as that
    /// client's.
    pub fn send_to_controller_as<R: Request>(
        &mut self,
        client: Option<&RequestContext>,
        request: &R,
        kind: OutboundRequestKind,
    ) -> u64 {
        let (RequestOrigin { request, mut context }, body) = self.register_internal(request, kind);
        if let Some(client) = client {
            context.principal = client.principal.clone();
            context.client_address = client.client_address;
            context.client_id = client.client_id.clone();
        }

        let forwarded = NodeRequest { shard: self.shard, request, context, body, envelope: None };
        self.push(ShardEffect::ToNode(NodeMessage::Request(forwarded)));
        request.sequence
    }

    /// Sends a request to this shard's own broker.
    pub fn send_internal<R: Request>(&mut self, request: &R, kind: OutboundRequestKind) {
        let (origin, body) = self.register_internal(request, kind);
        self.events.push_back(RpcEvent::InternalRequest { origin, body });
    }

    /// Forgets a request, so that a late response is ignored.
    pub fn cancel(&mut self, sequence: u64) {
        self.outbound.remove(&sequence);
    }

    /// Fails the requests that could not be sent.
    pub fn fail_unsent(&mut self) {
        while let Some(sequence) = self.unsent.pop() {
            self.complete(sequence, None);
        }
    }

    /// Handles the result of a request to another broker.
    pub fn on_peer_response(&mut self, response: PeerResponse) {
        let result = response.result.inspect_err(|error| {
            tracing::debug!(channel = ?response.channel, %error, "inter-broker request failed");
        });
        self.complete(response.id, result.ok());
    }

    /// Handles the response frame of a request to the controller or to the own broker; `None` if there is
    /// none.
    pub fn complete_with_frame(&mut self, sequence: u64, frame: Option<Vec<u8>>) {
        let Some(&Outbound { api_key, .. }) = self.outbound.get(&sequence) else { return };
        self.complete(sequence, frame.and_then(|frame| strip_header(api_key, &frame.into())));
    }

    fn complete(&mut self, sequence: u64, response: Option<PeerResponseBody>) {
        if let Some(Outbound { kind, .. }) = self.outbound.remove(&sequence) {
            self.events.push_back(RpcEvent::Response { kind, response });
        }
    }

    /// Adds a request to the table of those in flight, and returns its sequence number.
    fn register(&mut self, api_key: ApiKey, kind: OutboundRequestKind) -> u64 {
        let sequence = self.allocate(1);
        self.outbound.insert(sequence, Outbound { kind, api_key });
        sequence
    }

    /// Registers a request that does not use the network, and returns its origin and its encoded body.
    fn register_internal<R: Request>(
        &mut self,
        request: &R,
        kind: OutboundRequestKind,
    ) -> (RequestOrigin, Bytes) {
        let context = internal_topics::internal_context(R::API_KEY);
        let body = request.to_vec(context.api_version).into();
        let sequence = self.register(R::API_KEY, kind);
        (RequestOrigin { request: self.request_id(sequence), context }, body)
    }
}

/// Decodes the response to a request of type `R`. Returns `None` if there is none, or if it is malformed.
pub(crate) fn decode_response<R: Request>(response: Option<&PeerResponseBody>) -> Option<R::Response> {
    response?.decode::<R>().ok()
}

/// Extracts the body from the response frame of an internal request, which has the API's newest version.
fn strip_header(api_key: ApiKey, frame: &Bytes) -> Option<PeerResponseBody> {
    let version = api_key.max_version();
    let mut reader = Reader::new(frame.get(FRAME_LENGTH_SIZE..)?);
    frame::decode_response_head(&mut reader, api_key, version).ok()?;
    Some(PeerResponseBody { api_key, version, body: frame.slice(frame.len() - reader.remaining()..) })
}

/// A follower's request for the leader's log start and end offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundsRequest {
    pub leader: BrokerId,
    pub partition: PartitionId,
    pub leader_epoch: LeaderEpoch,
    /// The leader's log end offset, once it is known.
    pub leader_end: Option<Offset>,
}

/// The part of a transaction's markers that is sent to one broker.
#[derive(Debug)]
pub(crate) struct MarkerPart {
    /// The coordinator's partition.
    pub coordinator: PartitionId,
    pub token: MarkerToken,
    pub partitions: Vec<TopicPartition>,
}

/// An automatic topic creation in flight.
#[derive(Debug)]
pub(crate) struct Creation {
    pub topic: String,
    /// Time for which a failure is cached; `None` if it is not.
    pub failure_ttl: Option<Duration>,
}
