//! The authenticate stage: runs the SASL [`Session`](crate::security::sasl::session::Session) of a
//! connection, with the timers and jobs that it needs.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::time::{Monotonic, Now};

use super::delayed::{self, DelayedOperation};
use super::{Apis, api_versions, decode};
use crate::audit_queue::AuditedLogin;
use crate::budget::fair_queue::FairQueue;
use crate::log_throttle::LogThrottle;
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestId, error_response};
use crate::security::Principal;
use crate::security::sasl::session::{Action, SharedSession};
use crate::security::sasl::{
    LOGIN_TIMEOUT, LoginAttempt, LoginContext, SaslListener, Verification, Verified,
};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::ShardEffect;

/// Maximum size in bytes of a request that is decoded for its error response during a login. Such a response
/// can be hundreds of times larger than the request.
const REJECTED_REQUEST_SIZE_MAX: usize = 1024;
/// Maximum time for which a connection with a revoked credential stays open for the responses to its started
/// requests. One of those may be the request with which the user has changed its own password.
const REVOKED_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The SASL sessions of a shard, and the logins that wait for a job.
///
/// A shard runs one verification at a time, so that a flood of logins delays only other logins: it occupies
/// neither the shard's thread nor the queue of the general pool.
#[derive(Default)]
pub(crate) struct Logins {
    sessions: BTreeMap<ConnectionId, SharedSession>,
    /// The logins that wait for their job. The client addresses take turns, so that a flood from one address
    /// delays the others little.
    queue: FairQueue<IpAddr, DelayedOperationId>,
    /// `true` while a verification job runs.
    is_verifying: bool,
    failure_log: LogThrottle,
}

impl Logins {
    /// Returns the end of a connection's SASL session, if it has one.
    pub fn expires_at(&self, connection: ConnectionId) -> Option<Monotonic> {
        self.sessions.get(&connection)?.lock().expires_at()
    }

    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.sessions.remove(&connection);
    }
}

/// A step of a login that waits in the purgatory.
pub(crate) enum DelayedLogin {
    /// A new connection, until [`LOGIN_TIMEOUT`].
    Deadline(ConnectionId, SharedSession),
    /// A token, until its job has ended. The verification is `None` once the job has started.
    Verification(LoginRequest, Option<Verification>),
    /// A failed login, until its delay has passed.
    Failure(RequestId, ResponseSink),
    /// A connection whose credential is revoked, until [`REVOKED_CLOSE_TIMEOUT`].
    Revoked(ConnectionId),
}

/// A frame of a login that has no response yet.
pub(crate) struct LoginRequest {
    id: RequestId,
    session: SharedSession,
    remote_addr: SocketAddr,
    listener: Arc<str>,
    client_id: Option<Arc<str>>,
}

impl LoginRequest {
    /// Returns `None` if the connection does not use SASL.
    fn of(connection: &ConnectionState, id: RequestId) -> Option<Self> {
        Some(Self {
            id,
            session: connection.sasl.clone()?,
            remote_addr: connection.remote_addr(),
            listener: Arc::clone(connection.listener()),
            client_id: connection.client_id().cloned(),
        })
    }

    /// Records the audit event of a login, if this frame was its last step.
    fn record_if_logged_in(&self, cx: &ShardContext, now: Now) {
        let principal = self.session.lock().authenticated_principal();
        if let Some(user) = principal.as_ref().map(Principal::name) {
            self.record(cx, Some(user), None, now);
        }
    }

    /// Records the audit event of a login. `failure` is its reason, or `None` if the login has succeeded.
    fn record(&self, cx: &ShardContext, user: Option<&str>, failure: Option<&str>, now: Now) {
        let address = self.remote_addr.ip();
        let client_id = self.client_id.as_deref();
        cx.budgets
            .audit
            .record_login(AuditedLogin { user, address, client_id, listener: &self.listener, failure }, now);
    }
}

/// Makes a new connection authenticate before it is served, and starts its deadline.
pub(crate) fn require_login(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    listener: Arc<SaslListener>,
    now: Now,
) {
    let id = connection.id();
    let session = SharedSession::new(listener);
    connection.sasl = Some(session.clone());
    apis.state.logins.sessions.insert(id, session.clone());
    park(apis, id, DelayedLogin::Deadline(id, session), now.mono + LOGIN_TIMEOUT);
}

/// Handles a frame that belongs to a login, or that must not be served. Returns `None` for a request that
/// continues through the pipeline, with the connection's principal.
pub(super) fn authenticate(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    id: RequestId,
    frame: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Option<Dispatch> {
    let session = connection.sasl.as_ref()?;
    let ShardContext { image, config, secrets, .. } = &mut *apis.cx;
    let token_secret = config.delegation_tokens.secret.as_ref();
    let mut cx =
        LoginContext { scram: &image.scram, tokens: &image.delegation_tokens, token_secret, secrets, now };

    let mut locked = session.lock();
    let has_header = locked.awaits_handshake();
    let action = locked.receive(frame, &mut cx);
    drop(locked);

    // A later frame may be a bare token, whose secret must not be mistaken for a client id.
    if has_header && let Ok(head) = frame::decode_request_head(frame) {
        connection.share_client_id(head.client_id.as_deref());
    }

    // The actions that return here are complete at once. Only a verification and a failure have to wait.
    let action = match action {
        Action::Serve(principal) => {
            connection.set_principal(principal);
            return None;
        }
        Action::ApiVersions => {
            return Some(respond_api_versions(apis, connection, frame, sink).unwrap_or(Dispatch::Close));
        }
        Action::Respond(response) => {
            if let Some(request) = LoginRequest::of(connection, id) {
                request.record_if_logged_in(apis.cx, now);
            }
            sink.append(response);
            return Some(Dispatch::Done);
        }
        Action::Expired => {
            tracing::debug!(peer = %connection.remote_addr(), "SASL session expired; closing the connection");
            return Some(Dispatch::Close);
        }
        Action::RejectRequest => Action::Fail {
            response: illegal_state_response(connection, frame),
            reason: "unexpected request during authentication".to_owned(),
        },
        action @ (Action::Verify(_) | Action::Fail { .. }) => action,
    };

    if apis.cx.is_stopping {
        return Some(Dispatch::Close);
    }

    let Some(request) = LoginRequest::of(connection, id) else { return Some(Dispatch::Close) };
    defer(apis, request, action, now);
    Some(Dispatch::Deferred)
}

/// Closes the connections whose SCRAM credential or delegation token the current image has revoked. Their
/// long polls end at once, and no further request is served.
pub(crate) fn close_revoked(apis: &mut Apis<'_>, now: Now) {
    let image = &apis.cx.image;
    let mut revoked = Vec::new();
    for (connection, session) in &apis.state.logins.sessions {
        if session.lock().end_if_revoked(&image.scram, &image.delegation_tokens, now.mono) {
            revoked.push(*connection);
        }
    }
    if !revoked.is_empty() {
        tracing::info!(
            count = revoked.len(),
            "credentials were removed or replaced; closing their connections"
        );
    }

    for connection in revoked {
        delayed::limit_long_polls(apis, connection, now.mono, now);
        apis.cx.rpc.push(ShardEffect::CloseAfterResponses(connection));
        park(apis, connection, DelayedLogin::Revoked(connection), now.mono + REVOKED_CLOSE_TIMEOUT);
    }
}

/// Continues the login whose job has ended, and starts the next job.
pub(crate) fn on_verified(apis: &mut Apis<'_>, waiter: DelayedOperationId, verified: Verified, now: Now) {
    apis.state.logins.is_verifying = false;
    if let Some(DelayedOperation::Login(delayed)) = apis.state.purgatory.take(waiter)
        && let DelayedLogin::Verification(request, _) = *delayed
    {
        let action = request.session.lock().on_verified(verified, now);
        defer(apis, request, action, now);
    }

    maybe_start_verification(apis);
}

/// Handles a delayed step whose time has come.
pub(super) fn expire(cx: &mut ShardContext, delayed: DelayedLogin) {
    match delayed {
        DelayedLogin::Deadline(_, session) if session.lock().has_logged_in() => {}
        DelayedLogin::Deadline(connection, _) => {
            tracing::debug!(?connection, "authentication timed out; closing the connection");
            cx.rpc.close(connection);
        }
        DelayedLogin::Verification(request, _) => cx.rpc.close(request.id.connection),
        DelayedLogin::Revoked(connection) => cx.rpc.close(connection),
        DelayedLogin::Failure(request, response) => {
            cx.rpc.push(ShardEffect::Respond { request, response });
            cx.rpc.push(ShardEffect::CloseAfterResponses(request.connection));
        }
    }
}

/// Performs the action for a frame whose response is deferred.
fn defer(apis: &mut Apis<'_>, request: LoginRequest, action: Action, now: Now) {
    let connection = request.id.connection;
    match action {
        Action::Respond(response) => {
            request.record_if_logged_in(apis.cx, now);
            apis.cx.rpc.push(ShardEffect::Respond { request: request.id, response });
        }
        Action::Verify(verification) => {
            let address = request.remote_addr.ip();
            let delayed = DelayedLogin::Verification(request, Some(verification));
            let waiter = park(apis, connection, delayed, now.mono + LOGIN_TIMEOUT);
            apis.state.logins.queue.push(address, waiter);
            maybe_start_verification(apis);
        }
        Action::Fail { response, reason } => {
            apis.cx.metrics.listener_mut(&request.listener).failed_logins += 1;

            // A frame that follows the failure fails too, but is no further attempt.
            let LoginAttempt { user, failure: earlier_failure } = request.session.lock().attempt.clone();
            let user = user.as_deref();
            if earlier_failure.is_none() {
                request.record(apis.cx, user, Some(&reason), now);
            }

            if let Some(suppressed) = apis.state.logins.failure_log.allow(now.mono) {
                let address = request.remote_addr;
                let listener = &*request.listener;
                let client_id = request.client_id.as_deref();
                tracing::warn!(user, client_id, %address, listener, reason, suppressed, "authentication failed");
            }
            request.session.lock().attempt.failure = Some(reason);

            let deadline = now.mono + request.session.lock().failure_delay();
            park(apis, connection, DelayedLogin::Failure(request.id, response), deadline);
        }
        Action::Serve(_) | Action::ApiVersions | Action::RejectRequest | Action::Expired => {
            debug_assert!(false, "only a frame leads to this action, and it is performed at once");
            apis.cx.rpc.close(connection);
        }
    }
}

/// Starts the job of the next queued login, unless a job is running.
fn maybe_start_verification(apis: &mut Apis<'_>) {
    let logins = &mut apis.state.logins;
    while !logins.is_verifying
        && let Some(waiter) = logins.queue.pop()
    {
        // The login of a closed connection has left the purgatory, and costs nothing.
        if let Some(DelayedOperation::Login(delayed)) = apis.state.purgatory.get_mut(waiter)
            && let DelayedLogin::Verification(_, verification) = &mut **delayed
            && let Some(verification) = verification.take()
        {
            logins.is_verifying = true;
            apis.cx.rpc.push(ShardEffect::Run(Job::VerifyLogin { waiter, verification }));
        }
    }
}

fn park(
    apis: &mut Apis<'_>,
    connection: ConnectionId,
    delayed: DelayedLogin,
    deadline: Monotonic,
) -> DelayedOperationId {
    apis.state.purgatory.park(DelayedOperation::Login(Box::new(delayed)), deadline, Some(connection))
}

/// Responds to an ApiVersions request before the handshake. Returns `None` if it is malformed.
fn respond_api_versions(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    frame: &[u8],
    sink: &mut ResponseSink,
) -> Option<Dispatch> {
    let head = frame::decode_request_head(frame).ok()?;
    if !head.is_version_known() {
        api_versions::reject_version(sink, head.correlation_id);
        return Some(Dispatch::Done);
    }

    let request = decode(&frame[head.body_start..], head.api_version).ok()?;
    connection.record_software(head.api_version, &frame[head.body_start..]);

    // After a successful ApiVersions request, only the handshake may follow.
    if api_versions::check(apis.cx, head.api_version, &request).is_ok() {
        connection.sasl.as_ref()?.lock().on_api_versions_accepted();
    }

    api_versions::handle(apis, &connection.request_context(&head), &request, sink);
    Some(Dispatch::Done)
}

/// Returns the response to a request that interrupts a login. It is empty if the request is malformed or
/// large.
fn illegal_state_response(connection: &mut ConnectionState, frame: &[u8]) -> ResponseSink {
    let mut sink = ResponseSink::default();
    if frame.len() <= REJECTED_REQUEST_SIZE_MAX
        && let Ok(head) = frame::decode_request_head(frame)
        && head.is_version_known()
    {
        let context = connection.request_context(&head);
        let body = &frame[head.body_start..];
        error_response::respond(&mut sink, &context, body, ErrorCode::ILLEGAL_SASL_STATE);
    }
    sink
}
