//! What a node says to other nodes of the cluster: requests as data, which the host sends.
//!
//! Both machines of a broker speak so: they hand out a [`PeerRequest`] as an effect
//! ([`NodeEffect::SendToPeer`](crate::node::NodeEffect::SendToPeer),
//! [`ShardEffect::SendToPeer`](crate::shard::ShardEffect::SendToPeer)), and get exactly one [`PeerResponse`] for it
//! ([`NodeInput::PeerResponse`](crate::node::NodeInput::PeerResponse),
//! [`ShardInput::PeerResponse`](crate::shard::ShardInput::PeerResponse)), at the latest when its timeout has passed.
//!
//! The host keeps a connection for every pair of address and [`PeerChannel`], opens it when it is needed, asks the peer
//! which versions it speaks, and writes each request in the newest version that both know. Requests of one channel leave in
//! the order of their effects, without waiting for each other's responses; a peer answers them in the same order. It
//! also handles them one at a time, except as [`ordering`](crate::request::ordering) allows.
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

/// Where a peer listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress {
    /// Host name or address.
    pub host: Arc<str>,
    /// Port.
    pub port: u16,
    /// Name of the listener, by which this node knows how to speak to it (`listener.security.protocol.map`).
    pub listener: Arc<str>,
}

/// What a connection is for. Each has its own, so that none waits behind the long requests of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerChannel {
    /// The quorum of the metadata log.
    Quorum,
    /// A broker's registration, heartbeats and reports to the active controller.
    Lifecycle,
    /// Requests of clients that the active controller answers.
    Forwarding,
    /// The broker's own requests to the active controller, such as AlterPartition, which must not queue
    /// behind those of clients.
    Controller,
    /// Verification of transactional writes with their coordinators.
    Coordination,
    /// Requests to share coordinators, and for the end offsets of share partitions.
    ShareState,
    /// The ends of transactions, told to the leaders of their partitions: these answer when their followers have them, too.
    Markers,
    /// Coordinators that ask whether they still are: they cannot wait behind anything.
    Leadership,
    /// A replica fetcher; several may fetch from one leader.
    Fetcher(u16),
}

/// A request to another node.
#[derive(Debug)]
pub struct PeerRequest {
    /// To whom.
    pub to: PeerAddress,
    /// On which connection.
    pub channel: PeerChannel,
    /// The sender's name for it, given back with the response. Of use to the sender only: it should differ from those of the
    /// channel's other requests that wait.
    pub id: u64,
    /// What to send.
    pub body: PeerBody,
    /// After this time an error answers it, and its connection is given up: what follows an overdue response is late, too.
    pub timeout: Duration,
}

/// The body of a [`PeerRequest`], written when the connection knows which versions the peer speaks.
pub struct PeerBody {
    api_key: ApiKey,
    versions: RangeInclusive<i16>,
    message: Box<dyn Encode>,
}

/// What came of a [`PeerRequest`].
#[derive(Clone, Debug)]
pub struct PeerResponse {
    /// The request's channel.
    pub channel: PeerChannel,
    /// The request's id.
    pub id: u64,
    /// The answer, or why there is none.
    pub result: Result<PeerAnswer, PeerError>,
}

/// The body of a peer's response, which its connection does not look into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAnswer {
    /// The API that was called.
    pub api_key: ApiKey,
    /// Version of request and response.
    pub version: i16,
    /// Everything after the header.
    pub body: Bytes,
}

/// Why a request has no answer. After `TimedOut` and `Disconnected` the peer may have acted on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// Nobody answers there, or somebody who does not speak Kafka's protocol with us. The request did not leave.
    #[error("the peer cannot be reached")]
    Unreachable,
    /// The machine is there, and nobody listens: the peer's process is gone. The request did not leave.
    #[error("the peer does not listen")]
    Refused,
    /// Too many requests of the channel wait already. The request did not leave.
    #[error("too many requests wait for the peer")]
    Overloaded,
    /// No response came in time.
    #[error("the peer did not answer in time")]
    TimedOut,
    /// The connection broke before the response came.
    #[error("the connection to the peer broke")]
    Disconnected,
    /// The peer speaks no version of the API that can carry the request. It did not leave.
    #[error("the peer does not support the request")]
    UnsupportedVersion,
}

impl PeerBody {
    /// A request in the newest version that the peer knows, too.
    #[must_use]
    pub fn new<R: Request + fmt::Debug + Send + Sync + 'static>(message: R) -> Self {
        let newest = *R::VERSIONS.end() - i16::from(R::IS_NEWEST_UNSTABLE);
        Self::within(message, *R::VERSIONS.start()..=newest)
    }

    /// A request that only these versions can carry.
    #[must_use]
    pub fn within<R: Request + fmt::Debug + Send + Sync + 'static>(
        message: R,
        versions: RangeInclusive<i16>,
    ) -> Self {
        Self { api_key: R::API_KEY, versions, message: Box::new(Typed(message)) }
    }

    /// A request that is written already, in `version`: `bytes` follow the header.
    #[must_use]
    pub fn encoded(api_key: ApiKey, version: i16, bytes: Bytes) -> Self {
        Self { api_key, versions: version..=version, message: Box::new(bytes) }
    }

    /// A request of the quorum.
    pub(crate) fn of(api_key: ApiKey, versions: RangeInclusive<i16>, message: quorum::Request) -> Self {
        Self { api_key, versions, message: Box::new(message) }
    }

    /// The API that it calls.
    #[must_use]
    pub fn api_key(&self) -> ApiKey {
        self.api_key
    }

    /// The versions that can carry it.
    #[must_use]
    pub fn versions(&self) -> RangeInclusive<i16> {
        self.versions.clone()
    }

    /// Writes the body in one of its [versions](Self::versions).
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

impl PeerAnswer {
    /// The response to an `R`. Its byte fields share the frame's memory.
    ///
    /// Errors: bytes that are no such response.
    pub fn decode<R: Request>(&self) -> Result<R::Response, DecodeError> {
        R::Response::decode(&mut Reader::shared(&self.body).trusted(), self.version)
    }
}

impl PeerResponse {
    /// What answers `request`.
    #[must_use]
    pub fn to(request: &PeerRequest, result: Result<PeerAnswer, PeerError>) -> Self {
        Self { channel: request.channel, id: request.id, result }
    }
}

/// A message that can be written in any of its versions, its type forgotten.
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

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
    use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;

    use super::*;

    #[test]
    fn a_body_is_written_in_the_version_that_the_peer_speaks_and_its_answer_read_in_it() {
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
            let answer = PeerAnswer { api_key: ApiKey::BrokerHeartbeat, version, body };
            assert_eq!(answer.decode::<BrokerHeartbeatRequest>(), Ok(response));
        }
    }
}
