//! The SASL state machine of one connection.
//!
//! ```text
//!  ApiVersions                token ◄─► Verifying
//!     ┌─┐     SaslHandshake    ┌─┐                 last token
//!    Start ─────────────────► Exchanging ───────────────────────► Authenticated ─┐ any request, until
//!      │                        │   ▲         SaslHandshake             │  ▲     │ the session ends
//!      └──────► Failed ◄────────┘   └───────────────────────────────────┘  └─────┘
//! ```
//!
//! Source: KIP-368; Kafka `SaslServerAuthenticator`, `KafkaChannel.maybeBeginServerReauthentication`.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::image::{DelegationTokensImage, ScramImage};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, RequestHead};
use ottla_protocol::message::{Message, Response};
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use ottla_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use ottla_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use ottla_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::Reader;

use super::{
    EnabledMechanism, Exchange, Failure, FailureMessage, LoginAttempt, LoginContext, Mechanism,
    SMALL_FRAME_SIZE_MAX, SaslListener, Step, StoredCredential, Success, Verification, Verified, gssapi,
    oauthbearer, scram,
};
use crate::request::response::{FrameWriter, ResponseSink};
use crate::security::Principal;

/// Maximum number of ApiVersions requests before the handshake. It bounds the responses that an
/// unauthenticated client can leave unread.
const API_VERSIONS_ATTEMPTS_MAX: u8 = 4;
/// Minimum time between the starts of two re-authentications.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A [`Session`] that a connection shares with its delayed operations. Only the connection's shard locks it.
#[derive(Clone)]
pub(crate) struct SharedSession(Arc<Mutex<Session>>);

impl SharedSession {
    pub fn new(listener: Arc<SaslListener>) -> Self {
        let state = State::Start { api_versions_left: API_VERSIONS_ATTEMPTS_MAX };
        let session = Session {
            listener,
            state,
            mechanism_index: 0,
            login: None,
            may_renew_at: Monotonic(0),
            attempt: LoginAttempt::default(),
        };
        Self(Arc::new(Mutex::new(session)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Session> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SharedSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaslSession")
    }
}

/// The authentication state of a connection on a SASL listener.
pub(crate) struct Session {
    listener: Arc<SaslListener>,
    state: State,
    /// Position of the handshake's mechanism in the listener's list. Meaningless before the handshake.
    mechanism_index: usize,
    /// The last successful login.
    login: Option<Login>,
    /// Earliest start of the next re-authentication.
    may_renew_at: Monotonic,
    pub attempt: LoginAttempt,
}

enum State {
    Start {
        api_versions_left: u8,
    },
    Exchanging {
        is_raw: bool,
        exchange: Exchange,
    },
    /// A job checks the last token.
    Verifying(Framing),
    Authenticated,
    /// No further frame is accepted.
    Failed,
}

struct Login {
    principal: Principal,
    expires_at: Option<Monotonic>,
    /// The credential whose revocation ends the login. `None` if nothing does, or once the login has ended.
    credential: Option<StoredCredential>,
    /// `true` until the first request after the login.
    is_new: bool,
}

/// The form of the response to a token.
#[derive(Clone, Copy)]
enum Framing {
    /// A length and the token, after a handshake of version 0.
    Raw,
    SaslAuthenticate {
        version: i16,
        correlation_id: i32,
    },
}

/// The way in which the shard must continue with a frame.
pub(crate) enum Action {
    /// Pass the frame through the pipeline, as a request of this principal.
    Serve(Principal),
    /// Respond to this ApiVersions request, and call [`Session::on_api_versions_accepted`] if it is valid.
    ApiVersions,
    /// Send this response, which may be empty.
    Respond(ResponseSink),
    /// Run this job, and pass its result to [`Session::on_verified`].
    Verify(Verification),
    /// Send this response, which may be empty, after the failure delay. Then close the connection.
    Fail { response: ResponseSink, reason: String },
    /// Like `Fail`, with the error response `ILLEGAL_SASL_STATE` of the request's API.
    RejectRequest,
    /// Close the connection at once, because its session has ended.
    Expired,
}

impl Session {
    pub fn failure_delay(&self) -> Duration {
        self.listener.failure_delay
    }

    /// Returns `true` before the first handshake. Until then, each frame has a request header.
    pub fn awaits_handshake(&self) -> bool {
        matches!(self.state, State::Start { .. })
    }

    /// Returns `true` if a login has ever succeeded.
    pub fn has_logged_in(&self) -> bool {
        self.login.is_some()
    }

    /// Returns the principal of the last login, unless another login is in progress or has failed.
    pub fn authenticated_principal(&self) -> Option<Principal> {
        let State::Authenticated = self.state else { return None };
        Some(self.login.as_ref()?.principal.clone())
    }

    /// Returns the maximum size in bytes of an acceptable frame, or `None` if no login is in progress.
    pub fn frame_size_max(&self) -> Option<usize> {
        match self.state {
            State::Authenticated => None,
            State::Exchanging { .. } => Some(self.mechanism().frame_size_max),
            State::Start { .. } | State::Verifying(_) | State::Failed => Some(SMALL_FRAME_SIZE_MAX),
        }
    }

    /// See [`ConnectionState::accepted_size`](crate::request::connection::ConnectionState::accepted_size).
    pub fn accepted_size(&self, size: usize) -> Option<usize> {
        let Some(size_max) = self.frame_size_max() else { return Some(size) };
        match self.state {
            State::Start { .. } if size > size_max => None,
            State::Start { .. } | State::Exchanging { .. } if size > self.listener.receive_size_max => None,

            // One byte above the limit suffices for `on_token_frame` to see that the frame is too large.
            _ => Some(size.min(size_max + 1)),
        }
    }

    /// Handles a frame without its size field.
    pub fn receive(&mut self, frame: &[u8], cx: &mut LoginContext<'_>) -> Action {
        // Every path that does not set another state leaves the connection unusable.
        match std::mem::replace(&mut self.state, State::Failed) {
            State::Authenticated => self.on_request(frame, cx),
            State::Start { api_versions_left } => match frame::decode_request_head(frame) {
                Ok(head) if head.api_key == ApiKey::SaslHandshake => self.on_handshake(&head, frame),
                Ok(head) if head.api_key == ApiKey::ApiVersions && api_versions_left > 0 => {
                    self.state = State::Start { api_versions_left: api_versions_left - 1 };
                    Action::ApiVersions
                }
                _ => close("expected a SaslHandshake request; the client may not be configured for SASL"),
            },
            State::Exchanging { is_raw, exchange } => self.on_token_frame(is_raw, exchange, frame, cx),
            State::Verifying(_) | State::Failed => close("unexpected request during authentication"),
        }
    }

    /// Records a successful ApiVersions request, after which only the handshake may follow.
    pub fn on_api_versions_accepted(&mut self) {
        self.state = State::Start { api_versions_left: 0 };
    }

    /// Continues after the job of an [`Action::Verify`].
    pub fn on_verified(&mut self, verified: Verified, now: Now) -> Action {
        match std::mem::replace(&mut self.state, State::Failed) {
            State::Verifying(framing) => self.apply(*verified.0, framing, now),
            _ => close("unexpected request during authentication"),
        }
    }

    fn mechanism(&self) -> &EnabledMechanism {
        &self.listener.mechanisms[self.mechanism_index]
    }

    /// Returns the time at which the login ends, unless the client renews it.
    pub fn expires_at(&self) -> Option<Monotonic> {
        self.login.as_ref()?.expires_at
    }

    /// Ends the login if its credential is revoked, and then returns `true`.
    pub fn end_if_revoked(
        &mut self,
        scram: &ScramImage,
        tokens: &DelegationTokensImage,
        now: Monotonic,
    ) -> bool {
        let Some(login) = &mut self.login else { return false };
        let is_revoked =
            login.credential.take_if(|credential| credential.is_revoked(scram, tokens)).is_some();
        if is_revoked {
            login.expires_at = Some(now);
        }
        is_revoked
    }

    /// Handles a frame of a client that has logged in: it starts a re-authentication, or is served while the
    /// session lasts.
    fn on_request(&mut self, frame: &[u8], cx: &LoginContext<'_>) -> Action {
        let now = cx.now.mono;

        // An exchange reads its credential at the first message. A revocation between that and the last
        // message has found no login to end.
        if self.login.as_mut().is_some_and(|login| std::mem::take(&mut login.is_new)) {
            self.end_if_revoked(cx.scram, cx.tokens, now);
        }

        let Some(Login { principal, expires_at, .. }) = &self.login else { return Action::Expired };

        // Only a session that expires can be renewed. The renewal comes before the check of the expiry, so a
        // client that has been idle beyond it can still log in again.
        if frame.starts_with(&(ApiKey::SaslHandshake as i16).to_be_bytes())
            && expires_at.is_some()
            && now >= self.may_renew_at
            && let Ok(head) = frame::decode_request_head(frame)
        {
            self.may_renew_at = now + REAUTHENTICATION_INTERVAL_MIN;
            return self.on_handshake(&head, frame);
        }

        if expires_at.is_some_and(|expires_at| now >= expires_at) {
            return Action::Expired;
        }

        self.state = State::Authenticated;
        Action::Serve(principal.clone())
    }

    /// Selects the mechanism that a SaslHandshake names, and responds with the list of the enabled ones.
    fn on_handshake(&mut self, head: &RequestHead<'_>, frame: &[u8]) -> Action {
        let version = head.api_version;
        let mut body = Reader::new(&frame[head.body_start..]);
        let request = if frame.len() <= SMALL_FRAME_SIZE_MAX {
            SaslHandshakeRequest::decode(&mut body, version).ok()
        } else {
            None
        };
        let Some(request) = request else { return close("malformed SaslHandshake request") };

        let names = self.listener.mechanisms.iter().map(|enabled| enabled.mechanism.name());
        let mechanisms: Vec<_> = names.map(str::to_owned).collect();
        let index = mechanisms.iter().position(|name| *name == request.mechanism);
        let error = index.map_or(ErrorCode::UNSUPPORTED_SASL_MECHANISM, |_| ErrorCode::NONE);
        let response = SaslHandshakeResponse { error_code: error.into(), mechanisms };
        let response = encode(&response, version, head.correlation_id);
        let Some(index) = index else {
            return Action::Fail { response, reason: "the requested mechanism is not enabled".to_owned() };
        };

        // A re-authentication must keep the mechanism. As in Kafka, a change fails only at the next frame:
        // the state stays `Failed`, as `receive` has set it.
        if self.login.is_none() || index == self.mechanism_index {
            self.mechanism_index = index;
            self.state = State::Exchanging { is_raw: version == 0, exchange: Exchange::First };
        }
        Action::Respond(response)
    }

    /// Handles a frame that carries the client's next token: the bare token if `is_raw`, and otherwise a
    /// SaslAuthenticate request.
    fn on_token_frame(
        &mut self,
        is_raw: bool,
        exchange: Exchange,
        frame: &[u8],
        cx: &mut LoginContext<'_>,
    ) -> Action {
        let (framing, body) = match frame::decode_request_head(frame) {
            _ if is_raw => (Framing::Raw, frame),
            Ok(RequestHead {
                api_key: ApiKey::SaslAuthenticate,
                api_version,
                correlation_id,
                body_start,
                ..
            }) => (Framing::SaslAuthenticate { version: api_version, correlation_id }, &frame[body_start..]),
            Ok(_) => return Action::RejectRequest,
            Err(_) => return close("malformed request"),
        };

        let step = match framing {
            // The host has passed only the start of such a frame.
            _ if frame.len() > self.mechanism().frame_size_max => Err(Failure::general("message too large")),
            Framing::Raw => self.evaluate(exchange, body, cx),
            Framing::SaslAuthenticate { version, .. } => {
                SaslAuthenticateRequest::decode(&mut Reader::new(body), version)
                    .map_err(|_| Failure::without_response("malformed SaslAuthenticate request"))
                    .and_then(|request| self.evaluate(exchange, &request.auth_bytes, cx))
            }
        };

        self.apply(step.unwrap_or_else(Step::Failure), framing, cx.now)
    }

    /// Passes a token to the mechanism. The first one also sets the claimed user, which the audit event of a
    /// failure names.
    fn evaluate(
        &mut self,
        exchange: Exchange,
        token: &[u8],
        cx: &mut LoginContext<'_>,
    ) -> Result<Step, Failure> {
        if matches!(exchange, Exchange::First) {
            self.attempt.user = match &self.mechanism().mechanism {
                Mechanism::Plain(users) => users.claimed_user(token),
                Mechanism::Scram(_) => scram::claimed_user(token, cx),
                Mechanism::OAuthBearer(_) | Mechanism::Gssapi(_) => None,
            };
        }

        match exchange {
            Exchange::First => match &self.mechanism().mechanism {
                Mechanism::Plain(users) => users.authenticate(token).map(Step::Success),
                Mechanism::Scram(mechanism) => scram::first(*mechanism, token, &self.listener.decoy_key, cx),
                Mechanism::OAuthBearer(validator) => oauthbearer::first(validator, token, cx.now.wall),
                Mechanism::Gssapi(acceptor) => Ok(gssapi::step(acceptor.begin(), token)),
            },
            Exchange::ScramFinal(challenged) => challenged.finish(token),
            Exchange::OAuthAcknowledgement(failure) => Err(failure),
            Exchange::Gssapi(context) => Ok(gssapi::step(context, token)),
        }
    }

    /// Enters the state that follows a mechanism's `step`, and returns the action for the shard.
    fn apply(&mut self, step: Step, framing: Framing, now: Now) -> Action {
        match step {
            Step::Challenge(token, exchange) => {
                self.state = State::Exchanging { is_raw: matches!(framing, Framing::Raw), exchange };
                Action::Respond(framing.token(Some(token), Duration::ZERO))
            }
            Step::Verify(verification) => {
                self.state = State::Verifying(framing);
                Action::Verify(verification)
            }
            Step::Success(success) => self.succeed(success, framing, now),
            Step::Failure(failure) => self.fail(failure, framing),
        }
    }

    /// Completes a login, unless it is a re-authentication as another user.
    fn succeed(&mut self, success: Success, framing: Framing, now: Now) -> Action {
        let Success { principal, token, expires_at, mut credential } = success;
        if let Some(before) = self.login.as_ref().map(|login| login.principal.name())
            && before != principal.name()
        {
            let after = principal.name();
            let text =
                format!("Cannot change principals during re-authentication from User.{before}: User.{after}");
            return self.fail(Failure::with_text("re-authentication as another user", text), framing);
        }

        if matches!(&principal, Principal::User(name) if self.listener.node_user.as_deref() == Some(&**name))
        {
            credential = None;
        }

        // The session ends with the credential, or after `connections.max.reauth.ms`, whichever comes first.
        // Without either, the response has a lifetime of 0, which stands for no limit.
        let remaining_ms = expires_at.map(|end| u64::try_from(end.0.saturating_sub(now.wall.0)).unwrap_or(0));
        let limits = [remaining_ms.map(Duration::from_millis), self.mechanism().session_lifetime_max];
        let lifetime = limits.into_iter().flatten().min();
        let expires_at = lifetime.map(|lifetime| now.mono + lifetime);
        self.login = Some(Login { principal, expires_at, credential, is_new: true });
        self.state = State::Authenticated;
        Action::Respond(framing.token(token, lifetime.unwrap_or_default()))
    }

    /// Returns the action for a failed login. The state stays `Failed`. Raw tokens have no form for an error,
    /// so their connection is closed without a response.
    fn fail(&self, failure: Failure, framing: Framing) -> Action {
        let name = self.mechanism().mechanism.name();
        let reason = format!("{name}: {}", failure.reason);

        let Framing::SaslAuthenticate { version, correlation_id } = framing else { return close(&reason) };
        let text = match failure.message {
            FailureMessage::None => return close(&reason),
            FailureMessage::Text(text) => text,
            FailureMessage::General => format!(
                "Authentication failed during {} due to invalid credentials with SASL mechanism {name}",
                if self.has_logged_in() { "re-authentication" } else { "authentication" }
            ),
        };

        let mut response = SaslAuthenticateResponse::from_error(ErrorCode::SASL_AUTHENTICATION_FAILED);
        // A text may quote names from a token, and must fit in a string of the protocol.
        response.error_message = Some(text[..text.floor_char_boundary(SMALL_FRAME_SIZE_MAX)].to_owned());
        Action::Fail { response: encode(&response, version, correlation_id), reason }
    }
}

impl Framing {
    /// Encodes the response that carries the server's token.
    fn token(self, token: Option<Vec<u8>>, session_lifetime: Duration) -> ResponseSink {
        let Self::SaslAuthenticate { version, correlation_id } = self else {
            let bytes = token.map(|token| [&(token.len() as u32).to_be_bytes(), &token[..]].concat());
            return ResponseSink { bytes: bytes.unwrap_or_default(), ..ResponseSink::default() };
        };
        let response = SaslAuthenticateResponse {
            auth_bytes: token.unwrap_or_default().into(),
            session_lifetime_ms: i64::try_from(session_lifetime.as_millis()).unwrap_or(i64::MAX),
            ..SaslAuthenticateResponse::default()
        };
        encode(&response, version, correlation_id)
    }
}

/// Returns the failure that closes the connection without a response.
fn close(reason: &str) -> Action {
    Action::Fail { response: ResponseSink::default(), reason: reason.to_owned() }
}

fn encode<M: Response>(response: &M, version: i16, correlation_id: i32) -> ResponseSink {
    let mut sink = ResponseSink::default();
    let mut frame = FrameWriter::begin_in(&mut sink, M::API_KEY, version, correlation_id);
    response.encode(&mut frame.writer, version);
    frame.end();
    sink
}
