//! The parts of request handling that both planes share: context, connection state, routes, ordering and
//! responses.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::fetch_view::FetchView;
use ottla_protocol::messages::request::RequestKind;
use ottla_protocol::produce_view::ProduceView;
use ottla_protocol::wire::{DecodeError, Footprint, Reader};

use crate::security::Principal;
use crate::usage::UsageAccount;

pub mod connection;
pub(crate) mod controller_limits;
pub(crate) mod describe_cluster;
pub(crate) mod error_codes;
pub(crate) mod error_response;
pub mod ordering;
pub(crate) mod rejection_log;
pub mod response;
pub mod route;

/// Index of a data-plane shard, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

/// The id of a connection, which is never reused. Its upper 16 bits are the id of the connection's shard, so
/// that any shard can route a response to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

impl ConnectionId {
    const NUMBER_BITS: u32 = 48;
    /// The connection number of internal requests.
    const INTERNAL: u64 = (1 << Self::NUMBER_BITS) - 1;

    /// Creates the id of a shard's connection. `number` counts from 0.
    #[must_use]
    pub fn new(shard: ShardId, number: u64) -> Self {
        Self((u64::from(shard.0) << Self::NUMBER_BITS) | (number & Self::INTERNAL))
    }

    /// Returns the id under which a shard sends internal requests to the control plane and to other shards.
    #[must_use]
    pub fn internal(shard: ShardId) -> Self {
        Self::new(shard, Self::INTERNAL)
    }

    /// Returns the shard that serves the connection.
    #[must_use]
    pub fn shard(self) -> ShardId {
        ShardId((self.0 >> Self::NUMBER_BITS) as u16)
    }

    /// Returns `true` for the id of internal requests, which has no client connection.
    #[must_use]
    pub fn is_internal(self) -> bool {
        self.0 & Self::INTERNAL == Self::INTERNAL
    }

    /// Returns the range of the ids of this connection's requests.
    pub(crate) fn requests(self) -> RangeInclusive<RequestId> {
        RequestId { connection: self, sequence: 0 }..=RequestId { connection: self, sequence: u64::MAX }
    }
}

/// The id of a request on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The connection on which the request arrived.
    pub connection: ConnectionId,
    /// The position among the connection's requests, from 0. Responses are sent in this order.
    pub sequence: u64,
}

/// The header fields of a request and the identity of its connection: everything a handler needs besides the
/// body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The API that the request calls.
    pub api_key: ApiKey,
    /// Version of the request and of its response.
    pub api_version: i16,
    /// Echoed in the response.
    pub correlation_id: i32,
    /// The client id from the header, or `None` if it is null.
    pub client_id: Option<Arc<str>>,
    /// The client's IP address.
    pub client_address: IpAddr,
    /// Name of the listener on which the request arrived; empty for an internal request.
    pub listener: Arc<str>,
    /// The authenticated sender of the request.
    pub principal: Principal,
    /// The account of the connection; `None` unless the request has arrived on a broker listener of this
    /// node, with `ottla.usage.enable`.
    pub usage: Option<Arc<UsageAccount>>,
}

/// The id and the context of a request: everything needed to encode and deliver its response.
#[derive(Clone, Debug)]
pub(crate) struct RequestOrigin {
    pub request: RequestId,
    pub context: RequestContext,
}

/// A request frame, without its size field.
#[derive(Clone, Copy, Debug)]
pub struct RequestFrame<'a> {
    /// The header and the body.
    pub bytes: &'a [u8],
    /// The buffer that contains `bytes`, if other shards may hold parts of it until they have appended them.
    pub buffer: Option<&'a Bytes>,
}

impl<'a> From<&'a [u8]> for RequestFrame<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self { bytes, buffer: None }
    }
}

/// The body of a request, borrowed from its frame.
pub(crate) struct RequestBody<'a> {
    pub bytes: &'a [u8],
    /// See [`RequestFrame::buffer`].
    pub buffer: Option<&'a Bytes>,
    /// Kept so that all stages together validate a Fetch or a Produce only once.
    fetch: Option<FetchView<'a>>,
    produce: Option<ProduceView<'a>>,
}

impl<'a> RequestBody<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, buffer: None, fetch: None, produce: None }
    }

    /// Returns the body as a Fetch request. Errors: it is malformed.
    pub fn as_fetch(&mut self, version: i16) -> Result<&FetchView<'a>, DecodeError> {
        match &mut self.fetch {
            Some(view) => Ok(view),
            empty => Ok(empty.insert(FetchView::new(self.bytes, 0, version)?)),
        }
    }

    /// Returns the body as a Produce request. Errors: it is malformed.
    pub fn as_produce(&mut self, version: i16) -> Result<&ProduceView<'a>, DecodeError> {
        match &mut self.produce {
            Some(view) => Ok(view),
            empty => Ok(empty.insert(ProduceView::new(self.bytes, 0, version)?)),
        }
    }

    /// Measures the body without allocating its contents. Errors: it is malformed.
    pub fn footprint(&mut self, api: ApiKey, version: i16) -> Result<Footprint, DecodeError> {
        match api {
            ApiKey::Fetch => Ok(self.as_fetch(version)?.footprint),
            ApiKey::Produce => Ok(self.as_produce(version)?.footprint),
            _ => footprint(api, version, self.bytes),
        }
    }
}

/// Measures the body of a request without allocating its contents.
pub(crate) fn footprint(api: ApiKey, version: i16, body: &[u8]) -> Result<Footprint, DecodeError> {
    Reader::measure(body, |reader| RequestKind::decode(api, reader, version))
}
