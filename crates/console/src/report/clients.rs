//! The clients of one node.

use serde::{Deserialize, Serialize};

/// A query for the node's first clients, by client id. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientsQuery {
    /// Text that the client id, the principal or the host must contain.
    pub filter: String,
    /// Maximum number of clients.
    pub limit: usize,
}

/// The connections of one client to one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientReport {
    /// `client.id`.
    pub client_id: String,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address.
    pub host: String,
}
