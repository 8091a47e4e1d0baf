//! What the shards of a broker say to each other.
//!
//! A partition belongs to one shard, a connection to another: what a request wants of partitions elsewhere is asked of
//! their shards, and the shard of the connection makes the answer. Messages between two shards arrive in the order in
//! which they were sent.

use std::hash::BuildHasher;

use bytes::Bytes;
use ottla_coordinator::group::{GroupCoordinator, GroupResponse};
use ottla_coordinator::share_state::{ShareStateCoordinator, ShareStateResponse};
use ottla_coordinator::transaction::{TransactionCoordinator, TransactionResponse};
use ottla_protocol::messages::produce_response::PartitionProduceResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use rustc_hash::FxBuildHasher;

use super::{RequestOrigin, Shard, ShardEffect};
use crate::api;
use crate::api::fetch::{Fetched, PeerRead};
use crate::api::produce::PeerAppend;
use crate::coordinator_host::{GatherId, Question};
use crate::partition::ReaderKind;
use crate::purgatory::ParkedId;
use crate::request::response::ResponseSink;
use crate::request::{ConnectionId, RequestId, ShardId};
use crate::share::ShareMessage;

/// One shard's word to another of the same broker.
pub struct PeerMessage {
    from: ShardId,
    content: Peer,
}

impl std::fmt::Debug for PeerMessage {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("PeerMessage").field("from", &self.from).finish_non_exhaustive()
    }
}

/// What a shard asks of another, and the answers.
pub(crate) enum Peer {
    /// A request whose partitions are all the receiver's. The response goes to where the request came from.
    Request { origin: Box<RequestOrigin>, body: Bytes },
    /// The response of a request of the receiver's connections, or of its own.
    Response { request: RequestId, response: ResponseSink },
    /// A connection of the receiver must be closed: its request cannot be answered otherwise.
    Close(ConnectionId),
    /// Batches to append.
    Append(PeerAppend),
    /// What became of batches, by their place in the request that waits.
    Appended { waiter: ParkedId, results: Vec<(usize, PartitionProduceResponse)> },
    /// Partitions to read.
    Read(Box<PeerRead>),
    /// What was read, in the order of the asking.
    ReadDone { waiter: ParkedId, fetched: Vec<Fetched> },
    /// Tell me when one of these partitions has more for a reader of this kind than up to here, or at this time.
    Watch { waiter: ParkedId, reader: ReaderKind, seen: Vec<(PartitionId, Offset)>, until: Monotonic },
    /// What was watched has changed, or the time is up.
    Changed { waiter: ParkedId },
    /// A part of a request, for the coordinator on this partition of `__consumer_offsets`.
    AskGroup(Box<Question<GroupCoordinator>>),
    /// The coordinator's answer to a part.
    GroupAnswer { gather: GatherId, index: usize, response: Box<GroupResponse> },
    /// A part of a request, for the coordinator on this partition of `__transaction_state`.
    AskTransaction(Box<Question<TransactionCoordinator>>),
    /// The coordinator's answer to a part.
    TransactionAnswer { gather: GatherId, index: usize, response: Box<TransactionResponse> },
    /// A part of a request, for the coordinator on this partition of `__share_group_state`.
    AskShareState(Box<Question<ShareStateCoordinator>>),
    /// The coordinator's answer to a part.
    ShareStateAnswer { gather: GatherId, index: usize, response: Box<ShareStateResponse> },
    /// Something about share groups.
    Share(ShareMessage),
    /// The log directory at this index failed.
    DirectoryFailed { at: usize },
    /// A connection has closed on which a follower fetched.
    FollowerClosed(ConnectionId),
    /// The cleaner permit that the receiver waits for is free.
    CleanerThreadFree,
}

impl Shard {
    /// The shard that owns a partition. The partitions of one topic are spread evenly.
    ///
    /// The topic's name decides, not its id: a deleted topic and its successor share directory names, and only
    /// one thread may create, open and rename a directory. For an unknown topic this shard is returned, which
    /// can send the error response.
    pub(crate) fn owner(&self, id: PartitionId) -> ShardId {
        if self.shard_count == 1 {
            // Not the shard that serves other nodes, which comes after those of clients and owns nothing.
            return ShardId(0);
        }
        let Some(topic) = self.image.topics.by_id(id.topic_id) else { return self.id };
        let first = FxBuildHasher.hash_one(&*topic.name) >> 32;
        let index = first + u64::from(id.partition.cast_unsigned());
        ShardId((index % u64::from(self.shard_count)) as u16)
    }

    /// Whether the partition, if it is this broker's, is this shard's.
    pub(crate) fn is_owner(&self, id: PartitionId) -> bool {
        self.owner(id) == self.id
    }

    /// The other shards of the broker.
    pub(crate) fn others(&self) -> impl Iterator<Item = ShardId> + use<> {
        let own = self.id;
        (0..self.shard_count).map(ShardId).filter(move |shard| *shard != own)
    }

    /// Says something to another shard.
    pub(crate) fn tell(&mut self, shard: ShardId, content: Peer) {
        debug_assert_ne!(shard, self.id, "nobody speaks to himself");
        let message = PeerMessage { from: self.id, content };
        self.push(ShardEffect::ToShard { shard, message });
    }

    pub(super) fn told(&mut self, message: PeerMessage, now: Now) {
        let from = message.from;
        match message.content {
            Peer::Request { origin, body } => api::scatter::serve_part(self, *origin, &body, now),
            Peer::Response { request, response } => self.respond(request, response),
            Peer::Close(connection) => self.close(connection),
            Peer::Append(append) => api::produce::append_for_peer(self, from, append, now),
            Peer::Appended { waiter, results } => api::produce::appended(self, waiter, results),
            Peer::Read(read) => api::fetch::read_for_peer(self, from, *read, now),
            Peer::ReadDone { waiter, fetched } => api::fetch::read_by_peer(self, waiter, from, fetched, now),
            Peer::Watch { waiter, reader, seen, until } => {
                api::fetch::watch_for_peer(self, from, waiter, reader, &seen, until)
            }
            Peer::Changed { waiter } => api::fetch::changed(self, waiter, from, now),
            Peer::AskGroup(question) => self.ask_hosted(from, *question, now),
            Peer::GroupAnswer { gather, index, response } => {
                self.gather::<GroupCoordinator>(gather, index, *response)
            }
            Peer::AskTransaction(question) => self.ask_hosted(from, *question, now),
            Peer::TransactionAnswer { gather, index, response } => {
                self.gather::<TransactionCoordinator>(gather, index, *response)
            }
            Peer::AskShareState(question) => self.ask_hosted(from, *question, now),
            Peer::ShareStateAnswer { gather, index, response } => {
                self.gather::<ShareStateCoordinator>(gather, index, *response)
            }
            Peer::Share(message) => self.told_share(message, now),
            Peer::DirectoryFailed { at } => self.lose_directory(at, now),
            Peer::CleanerThreadFree => self.cleaner.wake(),
            Peer::FollowerClosed(connection) => self.follower_gone(connection, now),
        }
    }

    /// Closes a connection whose request cannot be answered.
    pub(crate) fn close(&mut self, connection: ConnectionId) {
        match connection.shard() {
            _ if connection.is_own() => {}
            shard if shard == self.id => self.push(ShardEffect::Close(connection)),
            shard => self.tell(shard, Peer::Close(connection)),
        }
    }

    /// Sends the response of a request that waited, from wherever its connection is.
    pub(crate) fn respond(&mut self, request: RequestId, response: ResponseSink) {
        match request.connection.shard() {
            shard if shard != self.id => self.tell(shard, Peer::Response { request, response }),
            _ if request.connection.is_own() => self.own_answered(request, response),
            _ => {
                self.request_memory.release(request);
                self.push(ShardEffect::Respond { request, response });
            }
        }
    }
}
