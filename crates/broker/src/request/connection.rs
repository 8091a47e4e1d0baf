//! The state that a shard keeps for one client connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ottla_metadata::config::usage::client_pattern;
use ottla_protocol::frame::RequestHead;
use ottla_protocol::message::Message;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::wire::Reader;

use crate::request::{ConnectionId, RequestContext};
use crate::security::Principal;
use crate::security::sasl::LoginAttempt;
use crate::security::sasl::session::SharedSession;
use crate::usage::UsageAccount;

/// Maximum size in bytes of an ApiVersions request whose client software is recorded.
const API_VERSIONS_SIZE_MAX: usize = 256;

/// The name and version of a client's library, from its ApiVersions request (KIP-511).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientSoftware(Option<Arc<(Box<str>, Box<str>)>>);

impl ClientSoftware {
    /// Kafka's name and version for a client that has sent none.
    const UNKNOWN: &'static str = "unknown";

    /// Returns the name, such as `librdkafka`, or `unknown`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.as_deref().map_or(Self::UNKNOWN, |(name, _)| name)
    }

    /// Returns the version, or `unknown`.
    #[must_use]
    pub fn version(&self) -> &str {
        self.0.as_deref().map_or(Self::UNKNOWN, |(_, version)| version)
    }

    /// Returns `true` if `text` is a valid name or version: letters and digits, with dots and dashes inside.
    /// Source: Kafka `ApiVersionsRequest.isValid`.
    pub(crate) fn is_valid(text: &str) -> bool {
        let bytes = text.as_bytes();
        let is_edge = |byte: &u8| byte.is_ascii_alphanumeric();
        let is_inner = |byte: &u8| is_edge(byte) || matches!(byte, b'.' | b'-');
        bytes.first().is_some_and(is_edge) && bytes.last().is_some_and(is_edge) && bytes.iter().all(is_inner)
    }
}

/// The identity of a connection: its id, remote address, listener and principal.
#[derive(Clone, Debug)]
pub struct ConnectionState {
    id: ConnectionId,
    remote_addr: SocketAddr,
    listener: Arc<str>,
    principal: Principal,
    /// The address of the user that `principal` names, after OttlaImpersonate. Neither changes again.
    impersonated_address: Option<IpAddr>,
    /// The client id of the last request, kept so that equal ones share one allocation.
    client_id: Option<Arc<str>>,
    software: ClientSoftware,
    /// The account of the latest request. A change of the principal, client id or software resets it.
    pub(crate) usage: Option<Arc<UsageAccount>>,
    /// The authentication state, on a SASL listener.
    pub(crate) sasl: Option<SharedSession>,
    /// One bit for each type of quota that a request of this connection was charged to.
    pub(crate) charged_quotas: u8,
}

impl ConnectionState {
    /// Creates the state of a connection that was just accepted on `listener`.
    #[must_use]
    pub fn new(id: ConnectionId, remote_addr: SocketAddr, listener: Arc<str>) -> Self {
        Self {
            id,
            remote_addr,
            listener,
            principal: Principal::Anonymous,
            impersonated_address: None,
            client_id: None,
            software: ClientSoftware::default(),
            usage: None,
            sasl: None,
            charged_quotas: 0,
        }
    }

    /// Sets the principal that the TLS handshake has established.
    #[must_use]
    pub fn with_principal(self, principal: Principal) -> Self {
        Self { principal, usage: None, ..self }
    }

    /// Returns the connection's id.
    #[must_use]
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    /// Returns the client's address and port.
    #[must_use]
    pub fn remote_addr(&self) -> SocketAddr {
        self.remote_addr
    }

    /// Returns the name of the listener that accepted the connection.
    #[must_use]
    pub fn listener(&self) -> &Arc<str> {
        &self.listener
    }

    /// Returns the connection's principal.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns the client id of the latest request.
    #[must_use]
    pub fn client_id(&self) -> Option<&Arc<str>> {
        self.client_id.as_ref()
    }

    /// Returns the client's library.
    #[must_use]
    pub fn software(&self) -> &ClientSoftware {
        &self.software
    }

    /// Returns `true` on a SASL listener, until the first request after the login.
    #[must_use]
    pub fn is_logging_in(&self) -> bool {
        self.sasl.is_some() && self.principal == Principal::Anonymous
    }

    /// Returns the latest login, or `None` if the listener does not use SASL.
    #[must_use]
    pub fn login_attempt(&self) -> Option<LoginAttempt> {
        Some(self.sasl.as_ref()?.lock().attempt.clone())
    }

    /// Records the client's library from the body of an ApiVersions request, unless it is known or invalid.
    pub(crate) fn record_software(&mut self, version: i16, body: &[u8]) {
        if self.software.0.is_none()
            && body.len() <= API_VERSIONS_SIZE_MAX
            && let Ok(request) = ApiVersionsRequest::decode(&mut Reader::new(body), version)
            && let name = request.client_software_name
            && let version = request.client_software_version
            && ClientSoftware::is_valid(&name)
            && ClientSoftware::is_valid(&version)
        {
            self.software = ClientSoftware(Some(Arc::new((name.into(), version.into()))));
            self.usage = None;
        }
    }

    /// Sets the principal that a SASL login has established, unless the connection impersonates a user.
    pub(crate) fn set_principal(&mut self, principal: Principal) {
        if !self.is_impersonating() && self.principal != principal {
            self.principal = principal;
            self.usage = None;
        }
    }

    /// Makes all later requests those of `principal`, from `address`.
    pub(crate) fn impersonate(&mut self, principal: Principal, address: IpAddr) {
        assert!(!self.is_impersonating(), "an impersonation is irreversible");
        self.principal = principal;
        self.impersonated_address = Some(address);
        self.usage = None;
    }

    pub(crate) fn is_impersonating(&self) -> bool {
        self.impersonated_address.is_some()
    }

    /// Returns the maximum number of bytes that the host should read at once. It is small during a SASL
    /// login, so that an unauthenticated client cannot occupy memory.
    #[must_use]
    pub fn read_size_max(&self) -> usize {
        self.sasl.as_ref().and_then(|session| session.lock().frame_size_max()).unwrap_or(usize::MAX)
    }

    /// Returns the number of bytes that the host must pass to the shard of a frame of `size` bytes, or `None`
    /// if it must close the connection.
    ///
    /// The result is less than `size` only for an oversized frame during a SASL login. The start of that
    /// frame suffices for an error response, and no later frame is served.
    #[must_use]
    pub fn accepted_size(&self, size: usize) -> Option<usize> {
        self.sasl.as_ref().map_or(Some(size), |session| session.lock().accepted_size(size))
    }

    /// Returns the context of this connection's request with the header `head`.
    pub(crate) fn request_context(&mut self, head: &RequestHead<'_>) -> RequestContext {
        // The client id comes first, because a new one may reset `self.usage`, which the context copies.
        let client_id = self.share_client_id(head.client_id.as_deref());
        RequestContext {
            api_key: head.api_key,
            api_version: head.api_version,
            correlation_id: head.correlation_id,
            client_id,
            client_address: self.impersonated_address.unwrap_or(self.remote_addr.ip()),
            listener: Arc::clone(&self.listener),
            principal: self.principal.clone(),
            usage: self.usage.clone(),
        }
    }

    /// Returns `client_id` as a shared string, which is allocated only if it differs from that of the
    /// previous request.
    pub fn share_client_id(&mut self, client_id: Option<&str>) -> Option<Arc<str>> {
        if self.client_id.as_deref() != client_id {
            self.client_id = client_id.map(Arc::from);

            // Client ids with the same pattern share a usage account, so only another pattern resets it.
            self.usage
                .take_if(|account| account.sender.client != client_pattern(client_id.unwrap_or_default()));
        }
        self.client_id.clone()
    }
}
