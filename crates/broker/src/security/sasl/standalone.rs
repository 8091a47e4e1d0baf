//! The SASL state of a connection that a node serves before it has shards and metadata.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::{DelegationTokensImage, ScramImage};
use ottla_protocol::random::SecretRandom;
use ottla_protocol::time::Now;

use super::session::{Action, SharedSession};
use super::{LoginContext, SaslListener};

/// A login outside a shard, for the responder of `--join`. SCRAM always fails, because its credentials are in
/// the metadata. Signatures are verified on the caller's thread.
pub struct StandaloneLogin {
    session: SharedSession,
    secrets: SecretRandom,
}

/// The way in which the caller must continue with a frame.
pub enum LoginStep {
    /// Serve the request: the client has logged in, or the request is ApiVersions.
    Serve,
    /// Send these bytes.
    Respond(Vec<u8>),
    /// The login has failed.
    Fail {
        /// The bytes to send before closing the connection.
        response: Vec<u8>,
        /// The time to wait before sending them.
        delay: Duration,
    },
}

impl StandaloneLogin {
    /// Creates the state of a new connection. `seed` must be unpredictable.
    #[must_use]
    pub fn new(listener: Arc<SaslListener>, seed: [u8; 32]) -> Self {
        Self { session: SharedSession::new(listener), secrets: SecretRandom::new(seed) }
    }

    /// Returns the maximum size in bytes of the next frame, or `None` if the client has logged in.
    #[must_use]
    pub fn frame_size_max(&self) -> Option<usize> {
        self.session.lock().frame_size_max()
    }

    /// Handles a frame without its size field.
    pub fn receive(&mut self, frame: &[u8], now: Now) -> LoginStep {
        let scram = &ScramImage::default();
        let tokens = &DelegationTokensImage::default();
        let mut cx = LoginContext { scram, tokens, token_secret: None, secrets: &mut self.secrets, now };
        let mut session = self.session.lock();
        let delay = session.failure_delay();

        let mut action = session.receive(frame, &mut cx);
        loop {
            action = match action {
                Action::Verify(verification) => session.on_verified(verification.run(), now),
                Action::Serve(_) | Action::ApiVersions => return LoginStep::Serve,
                Action::Respond(response) => return LoginStep::Respond(response.bytes),
                Action::Fail { response, .. } => return LoginStep::Fail { response: response.bytes, delay },
                Action::RejectRequest | Action::Expired => {
                    return LoginStep::Fail { response: Vec::new(), delay };
                }
            };
        }
    }
}
