//! The parts of request handling that both planes share: context, connection state, ordering and responses.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::request::RequestKind;
use ottla_protocol::wire::{DecodeError, Footprint, Reader};

pub mod connection;
pub(crate) mod describe_cluster;
pub mod ordering;
pub mod response;

/// Index of a data-plane shard, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

/// One connection on one shard, of which the upper 16 bits are the id: a response finds its way from any shard. Never used
/// again after the connection has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    const NUMBER_BITS: u32 = 48;
    /// The number of what a shard asks on its own account.
    const OWN: u64 = (1 << Self::NUMBER_BITS) - 1;

    /// The connection of this number, counted from 0, on a shard.
    #[must_use]
    pub fn new(shard: ShardId, number: u64) -> Self {
        Self((u64::from(shard.0) << Self::NUMBER_BITS) | (number & Self::OWN))
    }

    /// Under this id a shard asks the control plane and the other shards on its own account.
    #[must_use]
    pub fn own(shard: ShardId) -> Self {
        Self::new(shard, Self::OWN)
    }

    /// The shard that serves the connection.
    #[must_use]
    pub fn shard(self) -> ShardId {
        ShardId((self.0 >> Self::NUMBER_BITS) as u16)
    }

    /// Whether no client is at the other end.
    #[must_use]
    pub fn is_own(self) -> bool {
        self.0 & Self::OWN == Self::OWN
    }
}

/// One request of one connection, until its response has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The connection that the request came on.
    pub connection: ConnectionId,
    /// Counts the connection's requests from 0: responses leave in this order.
    pub sequence: u64,
}

/// Who asks, in which words: what a handler needs to know of a request beside its body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The API that the request calls.
    pub api_key: ApiKey,
    /// Version of the request and of its response.
    pub api_version: i16,
    /// Echoed in the response.
    pub correlation_id: i32,
    /// The client's own name for itself, or `None` if the header has null.
    pub client_id: Option<Arc<str>>,
    /// The peer's address.
    pub client_address: IpAddr,
    /// Name of the listener that the request came through.
    pub listener: Arc<str>,
}

/// Whom to answer, and in which words.
#[derive(Clone, Debug)]
pub(crate) struct RequestOrigin {
    pub request: RequestId,
    pub context: RequestContext,
}

/// Measures the body of a request without allocating its contents.
pub(crate) fn footprint(api: ApiKey, version: i16, body: &[u8]) -> Result<Footprint, DecodeError> {
    Reader::measure(body, |reader| RequestKind::decode(api, reader, version))
}
