//! The server side of SASL: the config of a listener, the mechanisms, and the state machine of a connection.
//!
//! The host builds one immutable [`SaslListener`] for each SASL listener, and passes it to
//! [`Shard::require_login`](crate::shard::Shard::require_login) for every new connection. Checks that need
//! files, the network or a native library are behind the traits [`JwtValidator`] and [`GssapiAcceptor`].
//!
//! Source: KIP-43, KIP-152, KIP-368; Kafka `SaslServerAuthenticator`; docs/design/security.md#sasl.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::TokenSecret;
use ottla_metadata::image::{DelegationTokensImage, ScramImage};
use ottla_protocol::random::SecretRandom;
use ottla_protocol::scram::ScramMechanism;
use ottla_protocol::time::{Now, Timestamp};

use self::credential::StoredCredential;
use super::Principal;

mod credential;
mod decoy;
mod direct;
mod gssapi;
mod oauthbearer;
mod plain;
mod scram;
pub(crate) mod session;
mod standalone;

pub use direct::Login;
pub use gssapi::{GssapiAcceptor, GssapiContext, GssapiError, GssapiStep};
pub use oauthbearer::{Jwt, JwtError, JwtValidator};
pub use plain::PlainUsers;
pub use standalone::{LoginStep, StandaloneLogin};

/// The reason of a failed SCRAM login whose last message does not repeat the nonce.
pub const WRONG_NONCE: &str = "wrong nonce; librdkafka before 2.6.1 sends one";

/// Maximum time from accepting a connection to the end of its first login.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size in bytes of a frame before the handshake, and of a PLAIN or SCRAM message.
pub const SMALL_FRAME_SIZE_MAX: usize = 8 << 10;

/// The SASL config of one listener. It contains secrets, so it does not implement `Debug`.
pub struct SaslListener {
    /// `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<EnabledMechanism>,
    /// Size in bytes above which a frame closes the connection during a login
    /// (`sasl.server.max.receive.size`).
    pub receive_size_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// The SCRAM user as which this node logs in to the same listener of other nodes. A change of its
    /// password ends no connection: the nodes learn the new one only at their restart, and the cluster would
    /// stop until then.
    pub node_user: Option<String>,
    /// The secret from which the SCRAM salts of unknown users are derived.
    pub decoy_key: [u8; 32],
}

/// A mechanism with its limits on one listener.
pub struct EnabledMechanism {
    /// The mechanism, with the source of its credentials.
    pub mechanism: Mechanism,
    /// `connections.max.reauth.ms`, or `None` if only the credential's expiry ends a session.
    pub session_lifetime_max: Option<Duration>,
    /// Size in bytes above which a frame fails the login without being read to its end.
    pub frame_size_max: usize,
}

/// A SASL mechanism, with the source of its credentials.
pub enum Mechanism {
    /// `PLAIN`.
    Plain(PlainUsers),
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`. The credentials and delegation tokens are in the metadata image.
    Scram(ScramMechanism),
    /// `OAUTHBEARER`.
    OAuthBearer(Arc<dyn JwtValidator>),
    /// `GSSAPI`.
    Gssapi(Arc<dyn GssapiAcceptor>),
}

impl Mechanism {
    /// Returns the name that SaslHandshake uses.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Plain(_) => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer(_) => "OAUTHBEARER",
            Self::Gssapi(_) => "GSSAPI",
        }
    }
}

/// The known facts about the latest login of a connection.
#[derive(Clone, Debug, Default)]
pub struct LoginAttempt {
    /// The user that the client has claimed to be with PLAIN or SCRAM, if that user exists. Any other name is
    /// omitted, because it may be a password in the wrong field.
    pub user: Option<Arc<str>>,
    /// The cause of the failure, or `None` if the login has not failed.
    pub failure: Option<String>,
}

/// The inputs of a login besides the client's frames.
pub(crate) struct LoginContext<'a> {
    pub scram: &'a ScramImage,
    pub tokens: &'a DelegationTokensImage,
    /// `None` if delegation tokens are disabled.
    pub token_secret: Option<&'a TokenSecret>,
    pub secrets: &'a mut SecretRandom,
    pub now: Now,
}

/// A check of a credential that is too slow for a shard's thread, such as a signature or a key derivation.
pub struct Verification(Box<dyn FnOnce() -> Step + Send>);

/// The result of a [`Verification`].
pub struct Verified(Box<Step>);

impl Verification {
    pub(crate) fn run(self) -> Verified {
        Verified(Box::new(self.0()))
    }
}

impl fmt::Debug for Verification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verification")
    }
}

impl fmt::Debug for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verified")
    }
}

/// A mechanism's reaction to one token of the client.
enum Step {
    /// The exchange continues with this challenge.
    Challenge(Vec<u8>, Exchange),
    /// The next step is the result of a job.
    Verify(Verification),
    Success(Success),
    Failure(Failure),
}

impl Step {
    fn verify(check: impl FnOnce() -> Self + Send + 'static) -> Self {
        Self::Verify(Verification(Box::new(check)))
    }
}

/// The position in a mechanism's exchange: the token that the client must send next.
enum Exchange {
    First,
    ScramFinal(Box<scram::Challenged>),
    /// The acknowledgement of OAUTHBEARER's error challenge.
    OAuthAcknowledgement(Failure),
    Gssapi(Box<dyn GssapiContext>),
}

struct Success {
    principal: Principal,
    /// The server's last token. Only GSSAPI has none.
    token: Option<Vec<u8>>,
    /// The end of the credential's validity, if it has one.
    expires_at: Option<Timestamp>,
    /// `None` unless the mechanism is SCRAM.
    credential: Option<StoredCredential>,
}

/// A failed login.
struct Failure {
    /// The cause, for the log. It contains nothing that the client has sent.
    reason: String,
    message: FailureMessage,
}

/// The error message of a failed SaslAuthenticate request.
enum FailureMessage {
    /// Kafka's text about invalid credentials, which does not reveal the cause.
    General,
    Text(String),
    /// The connection is closed without a response.
    None,
}

impl Failure {
    fn general(reason: &str) -> Self {
        Self { reason: reason.to_owned(), message: FailureMessage::General }
    }

    /// Creates a failure whose message reveals `reason` to the client.
    fn revealed(reason: &str) -> Self {
        Self::with_text(reason, format!("Authentication failed: {reason}"))
    }

    fn with_text(reason: &str, text: String) -> Self {
        Self { reason: reason.to_owned(), message: FailureMessage::Text(text) }
    }

    fn without_response(reason: &str) -> Self {
        Self { reason: reason.to_owned(), message: FailureMessage::None }
    }

    fn other_authorization_id() -> Self {
        Self::revealed("Client requested an authorization id that is different from username")
    }
}

/// Splits the GS2 header `n,[a=name],` from a first message, and returns the authorization id and the rest.
/// Channel binding is not offered. Source: RFC 5801.
fn split_gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    let (authorization_id, rest) = message.strip_prefix("n,")?.split_once(',')?;
    if authorization_id.is_empty() {
        return Some((None, rest));
    }
    Some((Some(decode_sasl_name(authorization_id.strip_prefix("a=")?)?), rest))
}

/// Undoes the escapes `=2C` and `=3D`. As in Kafka, a name is ASCII and not empty.
fn decode_sasl_name(encoded: &str) -> Option<String> {
    if encoded.is_empty() || !encoded.is_ascii() || encoded.contains('\0') {
        return None;
    }

    // Each part after the first has followed an equals sign, so it must begin with the rest of an escape.
    let mut parts = encoded.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (escape, rest) = part.split_at_checked(2)?;
        name.push(match escape {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        name.push_str(rest);
    }
    Some(name)
}

/// Returns `true` if `attribute` has the form `key=value`, with a key of letters and a value.
fn is_extension(attribute: &str) -> bool {
    attribute.split_once('=').is_some_and(|(key, value)| {
        !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphabetic()) && !value.is_empty()
    })
}
