//! Requests to other nodes of the cluster, as data that the host sends.
//!
//! The control plane and the shards emit a [`PeerRequest`] as an effect (`NodeEffect::SendToPeer`,
//! `ShardEffect::SendToPeer`). Each gets exactly one [`PeerResponse`] as an input (`NodeInput::PeerResponse`,
//! `ShardInput::PeerResponse`), at the latest when its timeout expires.
//!
//! The host keeps one connection per address and [`PeerChannel`]. It opens the connection on demand,
//! negotiates API versions, and encodes each request in the newest version that both sides support. The
//! requests of a channel are pipelined in the order of their effects, and the peer responds in the same
//! order. It also handles them one at a time, except as [`ordering`](crate::request::ordering) allows.
//!
//! ```text
//! machine ──SendToPeer──► host ──► connection (address, channel) ──► peer
//!         ◄─PeerResponse──      ◄──
//! ```

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::wire::{DecodeError, Reader, Writer};
use ottla_replication::quorum;

/// The address of a peer's listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress {
    /// Host name or address.
    pub host: Arc<str>,
    /// Port.
    pub port: u16,
    /// The listener name, which selects the security protocol (`listener.security.protocol.map`).
    pub listener: Arc<str>,
}

/// The purpose of a connection. Each channel has its own connection, so that slow requests on one do not
/// block another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerChannel {
    /// The quorum of the metadata log.
    Quorum,
    /// A broker's registration, heartbeats and reports to the active controller.
    Lifecycle,
    /// Client requests that are forwarded to the active controller.
    Forwarding,
    /// The broker's own requests to the active controller, such as AlterPartition, which must not queue
    /// behind those of clients.
    Controller,
    /// Verification of transactional writes with their coordinators, the offset queries of tiered
    /// storage, and the fetches of repairs.
    Coordination,
    /// Requests to share coordinators, and for the end offsets of share partitions.
    ShareState,
    /// Produce requests to the leaders of dead-letter topics, which respond only after replication.
    DeadLetters,
    /// WriteTxnMarkers to partition leaders, which respond only after the markers are replicated.
    Markers,
    /// Leadership checks of coordinators, which must not queue behind other requests.
    Leadership,
    /// A shard's replica fetcher.
    Fetcher,
    /// A shard's long poll of `__remote_log_metadata`.
    RemoteMetadataFetcher,
    /// Produce requests to `__remote_log_metadata`, whose leaders respond only after replication.
    RemoteMetadataWriter,
}

/// A request to another node.
#[derive(Debug)]
pub struct PeerRequest {
    /// The destination.
    pub to: PeerAddress,
    /// The channel, which selects the connection.
    pub channel: PeerChannel,
    /// An id chosen by the sender and returned with the response. It is not sent, and should be unique among
    /// the channel's in-flight requests.
    pub id: u64,
    /// The request body.
    pub body: PeerBody,
    /// The request timeout. When it expires, the request fails and its connection is closed, because all
    /// later responses on it would be late too.
    pub timeout: Duration,
}

/// The body of a [`PeerRequest`]. It is encoded once the connection has negotiated a version.
pub struct PeerBody {
    api_key: ApiKey,
    versions: RangeInclusive<i16>,
    message: Box<dyn Encode>,
}

/// The result of a [`PeerRequest`].
#[derive(Clone, Debug)]
pub struct PeerResponse {
    /// The request's channel.
    pub channel: PeerChannel,
    /// The request's id.
    pub id: u64,
    /// The response body, or the reason why there is none.
    pub result: Result<PeerResponseBody, PeerError>,
}

/// The undecoded body of a peer's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerResponseBody {
    /// The API that was called.
    pub api_key: ApiKey,
    /// Version of request and response.
    pub version: i16,
    /// Everything after the header.
    pub body: Bytes,
}

/// The reason why a request got no response. After `TimedOut` and `Disconnected` the peer may have executed
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The address is unreachable, or the listener there does not complete the Kafka handshake. The request
    /// was not sent.
    #[error("the peer cannot be reached")]
    Unreachable,
    /// The connection was refused: the machine is up, but the peer's process is gone. The request was not
    /// sent.
    #[error("connection refused by the peer")]
    Refused,
    /// The channel's queue is full. The request was not sent.
    #[error("too many requests are queued for the peer")]
    Overloaded,
    /// No response arrived within the timeout.
    #[error("the request to the peer timed out")]
    TimedOut,
    /// The connection closed before the response arrived.
    #[error("the connection to the peer was closed")]
    Disconnected,
    /// The peer supports no version of the API that can carry the request. The request was not sent.
    #[error("the peer does not support the request")]
    UnsupportedVersion,
}

impl PeerBody {
    /// Creates a body that is sent in the newest stable version that the peer supports.
    #[must_use]
    pub fn new<R: Request + fmt::Debug + Send + Sync + 'static>(message: R) -> Self {
        let newest = *R::VERSIONS.end() - i16::from(R::IS_NEWEST_UNSTABLE);
        Self::within(message, *R::VERSIONS.start()..=newest)
    }

    /// Creates a body that is restricted to `versions`.
    #[must_use]
    pub fn within<R: Request + fmt::Debug + Send + Sync + 'static>(
        message: R,
        versions: RangeInclusive<i16>,
    ) -> Self {
        Self { api_key: R::API_KEY, versions, message: Box::new(Typed(message)) }
    }

    /// Creates a body from `bytes`, which are already encoded in `version` and exclude the header.
    #[must_use]
    pub fn encoded(api_key: ApiKey, version: i16, bytes: Bytes) -> Self {
        Self { api_key, versions: version..=version, message: Box::new(bytes) }
    }

    /// Creates a body from a Raft request.
    pub(crate) fn of(api_key: ApiKey, versions: RangeInclusive<i16>, message: quorum::Request) -> Self {
        Self { api_key, versions, message: Box::new(message) }
    }

    /// Returns the API to call.
    #[must_use]
    pub fn api_key(&self) -> ApiKey {
        self.api_key
    }

    /// Returns the versions that can carry the request.
    #[must_use]
    pub fn versions(&self) -> RangeInclusive<i16> {
        self.versions.clone()
    }

    /// Encodes the body in one of its [versions](Self::versions).
    pub fn encode(&self, writer: &mut Writer, version: i16) {
        debug_assert!(self.versions.contains(&version), "{} is not for version {version}", self.api_key);
        self.message.encode(writer, version);
    }
}

impl fmt::Debug for PeerBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerBody")
            .field("api_key", &self.api_key)
            .field("versions", &self.versions)
            .field("message", &self.message)
            .finish()
    }
}

impl PeerResponseBody {
    /// Decodes the response to an `R`. Its byte fields share the frame's memory.
    ///
    /// Errors: the bytes are not a valid response of that API and version.
    pub fn decode<R: Request>(&self) -> Result<R::Response, DecodeError> {
        R::Response::decode(&mut Reader::shared(&self.body).trusted(), self.version)
    }
}

impl PeerResponse {
    /// Creates the response to `request`.
    #[must_use]
    pub fn to(request: &PeerRequest, result: Result<PeerResponseBody, PeerError>) -> Self {
        Self { channel: request.channel, id: request.id, result }
    }
}

/// A type-erased message that can be encoded in any of its versions.
trait Encode: fmt::Debug + Send + Sync {
    fn encode(&self, writer: &mut Writer, version: i16);
}

#[derive(Debug)]
struct Typed<R>(R);

impl<R: Request + fmt::Debug + Send + Sync> Encode for Typed<R> {
    fn encode(&self, writer: &mut Writer, version: i16) {
        self.0.encode(writer, version);
    }
}

impl Encode for quorum::Request {
    fn encode(&self, writer: &mut Writer, version: i16) {
        self.encode(writer, version);
    }
}

impl Encode for Bytes {
    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.raw(self);
    }
}

/// The start of the client id of a node's requests to other nodes. Its node id follows.
pub const NODE_CLIENT_ID_PREFIX: &str = "ottla-";

/// Returns `true` for the client id of a node's requests to other nodes.
pub(crate) fn is_node_client_id(client_id: &str) -> bool {
    client_id.strip_prefix(NODE_CLIENT_ID_PREFIX).is_some_and(|id| id.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
    use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;

    use super::*;

    #[test]
    fn body_is_encoded_and_response_decoded_in_every_version() {
        let request = BrokerHeartbeatRequest { broker_id: 3, broker_epoch: 7, ..Default::default() };
        let body = PeerBody::new(request.clone());
        for version in body.versions() {
            let mut writer = Writer::new();
            body.encode(&mut writer, version);
            let bytes = writer.into_vec();
            assert_eq!(bytes, request.to_vec(version));
            let mut copy = Writer::new();
            PeerBody::encoded(ApiKey::BrokerHeartbeat, version, bytes.clone().into())
                .encode(&mut copy, version);
            assert_eq!(copy.into_vec(), bytes);
            let response = BrokerHeartbeatResponse { is_caught_up: true, ..Default::default() };
            let body = response.to_vec(version).into();
            let received = PeerResponseBody { api_key: ApiKey::BrokerHeartbeat, version, body };
            assert_eq!(received.decode::<BrokerHeartbeatRequest>(), Ok(response));
        }
    }
}
