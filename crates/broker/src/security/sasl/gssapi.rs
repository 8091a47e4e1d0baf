//! The GSSAPI mechanism, whose tokens only the host's Kerberos library can read. Source: RFC 4752.

use super::{Exchange, Failure, Step, Success};
use crate::security::Principal;

/// The service side of Kerberos on one listener.
pub trait GssapiAcceptor: Send + Sync {
    /// Returns the context of a new login. It must not block.
    fn begin(&self) -> Box<dyn GssapiContext>;
}

/// One Kerberos login, including the negotiation of the security layer.
pub trait GssapiContext: Send {
    /// Handles the client's next token. It is called in a job, so it may block. Errors: the login has failed.
    fn step(&mut self, token: &[u8]) -> Result<GssapiStep, GssapiError>;
}

/// The result of an accepted token.
pub enum GssapiStep {
    /// The exchange continues with this token.
    Challenge(Vec<u8>),
    /// The client has authenticated as the user with this short name.
    Complete(String),
}

/// A failed Kerberos login.
#[derive(Debug)]
pub struct GssapiError {
    /// The cause, for the log.
    pub reason: String,
    /// `true` for a replay or a ticket that is not yet valid. The connection then closes without an error
    /// response, so that the client retries. Source: Kafka `KerberosError`.
    pub is_retriable: bool,
}

pub(super) fn step(mut context: Box<dyn GssapiContext>, token: &[u8]) -> Step {
    let token = token.to_vec();
    Step::verify(move || match context.step(&token) {
        Ok(GssapiStep::Challenge(challenge)) => Step::Challenge(challenge, Exchange::Gssapi(context)),
        Ok(GssapiStep::Complete(name)) => Step::Success(Success {
            principal: Principal::User(name.into()),
            token: None,
            expires_at: None,
            credential: None,
        }),
        Err(error) if error.is_retriable => Step::Failure(Failure::without_response(&error.reason)),
        Err(error) => Step::Failure(Failure::general(&error.reason)),
    })
}
