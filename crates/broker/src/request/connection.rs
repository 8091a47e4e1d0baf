//! The state that a shard keeps for one client connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ottla_protocol::frame::RequestHead;

use crate::request::{ConnectionId, RequestContext};
use crate::security::Principal;
use crate::security::sasl::session::SharedSession;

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
    /// The authentication state, on a SASL listener.
    pub(crate) sasl: Option<SharedSession>,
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
            sasl: None,
        }
    }

    /// Sets the principal that the TLS handshake has established.
    #[must_use]
    pub fn with_principal(self, principal: Principal) -> Self {
        Self { principal, ..self }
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

    /// Sets the principal that a SASL login has established, unless the connection impersonates a user.
    pub(crate) fn set_principal(&mut self, principal: Principal) {
        if !self.is_impersonating() {
            self.principal = principal;
        }
    }

    /// Makes all later requests those of `principal`, from `address`.
    pub(crate) fn impersonate(&mut self, principal: Principal, address: IpAddr) {
        assert!(!self.is_impersonating(), "an impersonation is irreversible");
        (self.principal, self.impersonated_address) = (principal, Some(address));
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
        RequestContext {
            api_key: head.api_key,
            api_version: head.api_version,
            correlation_id: head.correlation_id,
            client_id: self.share_client_id(head.client_id.as_deref()),
            client_address: self.impersonated_address.unwrap_or(self.remote_addr.ip()),
            listener: Arc::clone(&self.listener),
            principal: self.principal.clone(),
        }
    }

    /// Returns `client_id` as a shared string, which is allocated only if it differs from that of the
    /// previous request.
    pub fn share_client_id(&mut self, client_id: Option<&str>) -> Option<Arc<str>> {
        if self.client_id.as_deref() != client_id {
            self.client_id = client_id.map(Arc::from);
        }
        self.client_id.clone()
    }
}
