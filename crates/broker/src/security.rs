//! Authentication and authorization: principals, the authorizer and SCRAM credentials.

use std::fmt;
use std::sync::Arc;

pub(crate) mod access;
pub(crate) mod authorizer;
pub mod delegation_token;
pub(crate) mod operations;
pub mod sasl;
pub mod scram;

/// The identity on whose behalf a request is made. Source: Kafka `KafkaPrincipal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// `User:ANONYMOUS`: a client that has not authenticated.
    Anonymous,
    /// `User:<name>`: an authenticated client.
    User(Arc<str>),
    /// `User:<name>`: a client that has authenticated with a delegation token of this owner, or a node that
    /// impersonates this user.
    Token(Arc<str>),
    /// This node itself. No connection has this principal, and it is allowed everything.
    Internal,
}

impl Principal {
    /// The user name of [`Self::Anonymous`].
    pub const ANONYMOUS_NAME: &'static str = "ANONYMOUS";

    /// Returns the user name, without `User:`. It is empty for [`Self::Internal`].
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Anonymous => Self::ANONYMOUS_NAME,
            Self::User(name) | Self::Token(name) => name,
            Self::Internal => "",
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous | Self::User(_) | Self::Token(_) => write!(f, "User:{}", self.name()),
            Self::Internal => f.write_str("internal"),
        }
    }
}
