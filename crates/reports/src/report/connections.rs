//! The problems of connections that no response to a request shows.

use serde::{Deserialize, Serialize};

/// A query for the connection problems of the last 60 samples. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectionProblemsQuery {}

/// The kind of a [`ConnectionProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionProblemKind {
    /// A SASL login has failed.
    FailedLogins,
    /// A TLS handshake has failed.
    FailedHandshakes,
    /// The client has used another protocol, or has sent a request above the maximum size.
    InvalidFrames,
    /// The limit of an address has rejected the connection, or a rate limit has delayed it.
    LimitedConnections,
    /// The connection has waited another second for a free slot.
    ListenerFull,
    /// The connection was short. That is a problem only at a high rate.
    ConnectionChurn,
}

impl ConnectionProblemKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::FailedLogins,
        Self::FailedHandshakes,
        Self::InvalidFrames,
        Self::LimitedConnections,
        Self::ListenerFull,
        Self::ConnectionChurn,
    ];

    /// Returns the name in JSON and in metrics, which is also the kind of the finding.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::FailedLogins => "failed_logins",
            Self::FailedHandshakes => "failed_handshakes",
            Self::InvalidFrames => "invalid_frames",
            Self::LimitedConnections => "limited_connections",
            Self::ListenerFull => "listener_full",
            Self::ConnectionChurn => "connection_churn",
        }
    }

    /// Returns the name for people.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Self::FailedLogins => "Failed login",
            Self::FailedHandshakes => "Failed TLS handshake",
            Self::InvalidFrames => "Invalid frame",
            Self::LimitedConnections => "Connection limit",
            Self::ListenerFull => "Full listener",
            Self::ConnectionChurn => "Short connection",
        }
    }
}

/// The recent occurrences of one problem of one client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConnectionProblem {
    /// The problem that has occurred.
    pub kind: ConnectionProblemKind,
    /// The client id, or empty if it is unknown.
    pub client_id: String,
    /// The user without `User:`, or empty if it is unknown. A failed login has only claimed it.
    pub user: String,
    /// The IP address, or empty for the sum of the addresses that exceed the node's table.
    pub host: String,
    /// The subject of the expired certificate that has failed a handshake. The client has only claimed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_certificate: Option<String>,
    /// The name of the listener.
    pub listener: String,
    /// The cause of the latest occurrence.
    pub reason: String,
    /// Number of occurrences.
    pub count: u64,
    /// The time of the latest occurrence.
    pub last_at: i64,
}
