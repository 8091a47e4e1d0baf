//! The state that a shard keeps for one client connection.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::request::ConnectionId;
use crate::security::Principal;

/// The identity of a connection: its id, remote address, listener and principal.
#[derive(Clone, Debug)]
pub struct ConnectionState {
    id: ConnectionId,
    remote_addr: SocketAddr,
    listener: Arc<str>,
    principal: Principal,
    /// The client id of the last request, kept so that equal ones share one allocation.
    client_id: Option<Arc<str>>,
}

impl ConnectionState {
    /// Creates the state of a connection that was just accepted on `listener`.
    #[must_use]
    pub fn new(id: ConnectionId, remote_addr: SocketAddr, listener: Arc<str>) -> Self {
        Self { id, remote_addr, listener, principal: Principal::Anonymous, client_id: None }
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

    /// Returns `client_id` as a shared string, which is allocated only if it differs from that of the
    /// previous request.
    pub fn share_client_id(&mut self, client_id: Option<&str>) -> Option<Arc<str>> {
        if self.client_id.as_deref() != client_id {
            self.client_id = client_id.map(Arc::from);
        }
        self.client_id.clone()
    }
}
