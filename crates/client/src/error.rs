//! Error types, one per layer: connection setup, a single request, and a call of [`Client`](crate::Client) or
//! [`Admin`](crate::Admin). The producer and the consumer define their own.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::wire::DecodeError;

use crate::address::{Address, ParseAddressError};

/// A failure to connect to a broker, to negotiate versions with it or to authenticate.
#[derive(Clone, Debug, thiserror::Error)]
#[error("could not connect to {address}: {failure}")]
pub struct ConnectError {
    /// The address that was tried.
    pub address: Address,
    /// The cause of the failure.
    pub failure: ConnectFailure,
}

/// The cause of a [`ConnectError`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectFailure {
    /// The name did not resolve, or none of its addresses accepted the connection.
    #[error("{0}")]
    Socket(Arc<io::Error>),
    /// The TLS handshake failed: a certificate was rejected, or the port does not use TLS.
    #[error("TLS handshake failed: {0}")]
    Tls(String),
    /// The connect timeout expired before the peer had accepted a connection.
    #[error("timed out after {0:?}")]
    TimedOut(Duration),
    /// The peer accepted the connection, but the handshakes did not complete within this timeout. The kernel
    /// accepts connections for a frozen process.
    #[error("it accepts connections but does not respond (timed out after {0:?})")]
    Silent(Duration),
    /// The peer accepted the connection, but version negotiation failed. Often the peer is not a Kafka
    /// broker, or the port expects TLS.
    #[error("version negotiation failed: {0}")]
    Handshake(Box<RequestError>),
    /// The broker returned an error to the ApiVersions request.
    #[error("the broker rejected the ApiVersions request: {0}")]
    Rejected(ErrorCode),
    /// The SASL login failed.
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
}

impl ConnectFailure {
    /// Returns `true` if another attempt with the same options may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Authentication(error) => error.is_retriable(),
            Self::Tls(_) => false,
            _ => true,
        }
    }
}

/// The failure of a SASL login.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AuthenticationError {
    /// The broker rejected the credentials, with this message.
    #[error("the broker rejected the login: {0}")]
    Rejected(String),
    /// The listener does not have the client's mechanism.
    #[error("the listener does not support the SASL mechanism {mechanism}; use {}", .enabled.join(" or "))]
    UnsupportedMechanism {
        /// The client's mechanism.
        mechanism: &'static str,
        /// The listener's mechanisms.
        enabled: Vec<String>,
    },
    /// The client has SASL credentials, but the listener does not use SASL.
    #[error("the listener does not use SASL; check the port, and security.protocol")]
    NotEnabled,
    /// The listener requires one of these SASL mechanisms, but the client has no credentials.
    #[error("the listener requires a SASL login with {}", .0.join(" or "))]
    Required(Vec<String>),
    /// The broker does not let the connection act for another user, for this reason.
    #[error("cannot act for another user: {0}")]
    Impersonation(String),
    /// The broker failed to authenticate itself to the client.
    #[error("the broker cannot be trusted: {0}")]
    UntrustedBroker(String),
    /// The client's own credentials are unusable.
    #[error("{0}")]
    Credentials(String),
    /// The source of the credentials failed, possibly only for a moment.
    #[error("failed to get the credentials: {0}")]
    Unavailable(String),
    /// A request of the login received no usable response.
    #[error("the login did not complete: {0}")]
    Request(#[from] RequestError),
}

impl AuthenticationError {
    /// Returns `true` if another login with the same credentials may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unavailable(_) => true,
            Self::Request(error) => error.is_retriable(),
            _ => false,
        }
    }
}

/// The reason that a connection was closed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CloseReason {
    /// The broker closed the connection. Brokers do so when they shut down or cannot parse a request.
    #[error("closed by the broker")]
    Peer,
    /// A socket error occurred.
    #[error("{0}")]
    Socket(Arc<io::Error>),
    /// The client closed the connection.
    #[error("closed by the client")]
    Local,
    /// The broker stopped responding, and the cluster has fenced it.
    #[error("the cluster has fenced the broker")]
    Fenced,
    /// A request timed out. Responses arrive in order, so later requests would be delayed as well.
    #[error("{api} request timed out after {after:?}")]
    RequestTimedOut {
        /// The name of the API.
        api: &'static str,
        /// The timeout that expired.
        after: Duration,
    },
    /// The broker sent an invalid frame, or a response that matches no request.
    #[error("the broker sent {0}")]
    BadResponse(String),
    /// A response exceeds [`response_size_max`](crate::ConnectionOptions::response_size_max).
    #[error("the broker sent a frame of {size} bytes (at most {size_max} are expected)")]
    TooLarge {
        /// The size in its length prefix, in bytes.
        size: usize,
        /// The maximum size of a response, in bytes.
        size_max: usize,
    },
    /// A response of this size in bytes does not fit into
    /// [`response_budget`](crate::ConnectionOptions::response_budget).
    #[error("no memory is free for a response of {0} bytes")]
    NoMemory(usize),
    /// The SASL session could not be renewed.
    #[error("re-authentication failed: {0}")]
    Reauthentication(Box<AuthenticationError>),
}

/// The failure of one request on one connection.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The connection closed before the response arrived. The broker may have processed the request.
    #[error("disconnected from the broker: {0}")]
    Closed(CloseReason),
    /// The request timed out. The broker may have processed it.
    #[error("{api} request timed out after {after:?}")]
    TimedOut {
        /// The name of the API.
        api: &'static str,
        /// The timeout that expired.
        after: Duration,
    },
    /// The broker and the client have no common API version that can express the request.
    #[error("the broker does not support {api} in versions {needed_min} to {needed_max} (it has {broker})")]
    UnsupportedVersion {
        /// The name of the API.
        api: &'static str,
        /// Lowest version that can express the request.
        needed_min: i16,
        /// Highest version that this client supports.
        needed_max: i16,
        /// The broker's version range, or "none".
        broker: String,
    },
    /// The response could not be decoded.
    #[error("failed to decode {api} v{version} response: {error}")]
    Decode {
        /// The name of the API.
        api: &'static str,
        /// Version of the response.
        version: i16,
        /// The position and cause of the failure.
        error: DecodeError,
    },
    /// The request exceeds the maximum frame size.
    #[error("{api} request of {size} bytes exceeds the maximum frame size")]
    TooLarge {
        /// The name of the API.
        api: &'static str,
        /// Size of the request in bytes.
        size: usize,
    },
}

impl RequestError {
    /// Returns `true` if the request may succeed on another connection.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Closed(_) | Self::TimedOut { .. })
    }
}

/// An error returned by a broker: a Kafka error code and an optional message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// The broker's error message.
    pub message: Option<String>,
}

impl ApiError {
    /// Returns `Ok` for error code 0, and the error otherwise.
    pub fn check(code: i16, message: Option<String>) -> Result<(), Self> {
        let code = ErrorCode(code);
        if code == ErrorCode::NONE { Ok(()) } else { Err(Self { code, message }) }
    }
}

impl std::error::Error for ApiError {}

impl std::fmt::Display for ApiError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.message.as_deref().filter(|message| !message.is_empty()) {
            Some(message) => write!(f, "{message} ({})", self.code.name()),
            None => write!(f, "{} ({})", self.code.message(), self.code.name()),
        }
    }
}

/// An error returned by [`Client`](crate::Client) or [`Admin`](crate::Admin).
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// No known broker and no bootstrap address could be reached.
    #[error("no broker could be reached at {bootstrap}: {last}")]
    NoBroker {
        /// The bootstrap addresses, comma-separated.
        bootstrap: String,
        /// The last failure.
        last: Box<Self>,
    },
    /// Connecting to a broker failed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A request received no usable response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A broker returned an error code.
    #[error("{what}: {error}")]
    Api {
        /// The operation, such as "create topic `orders`".
        what: String,
        /// The broker's error.
        error: ApiError,
    },
    /// The broker id is not in the cluster metadata.
    #[error("broker {0} is not among the live brokers of the cluster")]
    UnknownBroker(i32),
    /// The partition currently has no leader, or the client does not know it.
    #[error("partition {partition} of topic `{topic}` has no leader")]
    NoLeader {
        /// Topic name.
        topic: String,
        /// Partition index.
        partition: i32,
    },
    /// The call, including retries, exceeded
    /// [`ClientOptions::api_timeout`](crate::ClientOptions::api_timeout).
    #[error("{what} timed out after {after:?}: {}", last.cause_of(what))]
    TimedOut {
        /// The operation.
        what: String,
        /// The timeout that expired.
        after: Duration,
        /// The error of the last attempt.
        last: Box<Self>,
    },
    /// The API timeout expired during the first attempt.
    #[error("no response received")]
    NoResponse,
    /// The bootstrap list is malformed.
    #[error(transparent)]
    Address(#[from] ParseAddressError),
    /// The response has no result for a requested item.
    #[error("the broker's response is missing a requested result")]
    MissingResult,
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl Error {
    /// Returns the Kafka error code, if a broker returned one.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Api { error, .. } => Some(error.code),
            Self::NoBroker { last, .. } | Self::TimedOut { last, .. } => last.code(),
            _ => None,
        }
    }

    /// Returns `true` if the call may succeed later, possibly after a metadata refresh.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect(error) => error.failure.is_retriable(),
            Self::NoBroker { .. } | Self::NoLeader { .. } | Self::UnknownBroker(_) => true,
            Self::NoResponse => true,
            Self::Request(error) => error.is_retriable(),
            Self::Api { error, .. } => error.code.is_retriable(),
            Self::TimedOut { .. } | Self::Address(_) | Self::MissingResult | Self::Closed => false,
        }
    }

    /// Returns `true` if the error is retriable, or is a timeout caused by a retriable error. Background
    /// tasks without a deadline keep retrying such errors.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::TimedOut { last, .. } => last.is_transient(),
            other => other.is_retriable(),
        }
    }

    /// Returns the message without the name of the operation, if that is `operation`.
    fn cause_of(&self, operation: &str) -> String {
        match self {
            Self::Api { what, error } if what == operation => error.to_string(),
            other => other.to_string(),
        }
    }

    pub(crate) fn api(what: impl Into<String>, error: ApiError) -> Self {
        Self::Api { what: what.into(), error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_names_its_operation_once() {
        let cause = || ApiError::check(ErrorCode::COORDINATOR_NOT_AVAILABLE.0, None).unwrap_err();
        for (inner, prefix) in [("find it", ""), ("connect", "connect: ")] {
            let last = Box::new(Error::api(inner, cause()));
            let error = Error::TimedOut { what: "find it".into(), after: Duration::from_secs(1), last };
            assert_eq!(error.to_string(), format!("find it timed out after 1s: {prefix}{}", cause()));
        }
    }
}
