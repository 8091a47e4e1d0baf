//! The request pipeline, through which every request of a client passes on its connection's shard.
//!
//! ```text
//! frame ─► authenticate ─► header ─► route ─► authorize ─► meter ─► admit ─► handle ─► complete
//!                                                                     └ resume ┘  └ deferred ┘
//! ```
//!
//! Source for the order of the checks: Kafka `SocketServer.Processor`, `KafkaApis.handle`.

use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{self, RequestHeadError};
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::authorization::resources::{self, Guarded};
use super::authorization::{Authorization, authorize, is_inter_broker, usage};
use super::measurement::{MeasuredRequest, Sender};
use super::request_memory::{self, Admission};
use super::{
    ApiState, Apis, api_versions, authentication, delayed, failures, handlers, listener_kind, log_wait,
    share, split, throttling,
};
use crate::metrics::RequestKind;
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::route::{FanOut, Handler, Quota, ShardApi, route};
use crate::request::{
    RequestBody, RequestFrame, RequestId, RequestOrigin, controller_limits, error_response,
};

#[cfg(test)]
mod tests;

/// The reason why a request gets no response. As in Kafka, its connection is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    Head(#[from] RequestHeadError),
    #[error("{0}")]
    Malformed(#[from] DecodeError),
    #[error("{0} is not served")]
    NotServed(ApiKey),
    #[error("{api} request needs about {estimate} bytes of memory, and the limit is {limit}")]
    TooLarge { api: ApiKey, estimate: usize, limit: usize },
    #[error("{api} request lists {count} items, and the limit is {limit}, except for super users")]
    TooManyItems { api: ApiKey, count: usize, limit: usize },
    #[error("{0} request is large, and its principal has no right that it could use")]
    LargeAndDenied(ApiKey),
}

impl RequestError {
    /// Returns the error code under which the request counts as failed.
    fn code(&self) -> ErrorCode {
        match self {
            Self::Head(RequestHeadError::UnsupportedVersion { .. }) => ErrorCode::UNSUPPORTED_VERSION,
            _ => ErrorCode::INVALID_REQUEST,
        }
    }
}

/// A request that has passed the route and authorize stages.
pub(super) struct AuthorizedRequest {
    pub origin: RequestOrigin,
    pub handler: Handler,
    fan_out: FanOut,
    pub authorization: Authorization,
    /// `true` if another node has sent it. It then has no quota, and the cluster's share of the budgets.
    pub is_from_node: bool,
    /// The size of the frame in bytes, if the request is held because its client is over a quota. The quotas
    /// are charged with it when the request resumes.
    pub uncharged_size: Option<usize>,
}

/// Processes one request frame of a client.
pub(crate) fn process(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    request: RequestId,
    frame: RequestFrame<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Dispatch {
    let dispatch = run_stages(apis, connection, request, frame, sink, now).unwrap_or_else(|error| {
        failures::record_closed(apis.cx, connection, frame.bytes, error.code());
        if let Some(suppressed) = apis.state.rejection_log.allow(now.mono) {
            log_rejection(connection, frame.bytes, &error, suppressed);
        }
        Dispatch::Close
    });

    if dispatch != Dispatch::Deferred {
        complete(apis.state, request, dispatch);
    }
    dispatch
}

/// Logs a request that gets no response, with as much of its header as can be decoded.
fn log_rejection(connection: &ConnectionState, frame: &[u8], reason: &RequestError, suppressed: u64) {
    let head = frame::decode_request_head(frame).ok();
    tracing::warn!(
        api = head.as_ref().map(|head| tracing::field::display(head.api_key)),
        version = head.as_ref().map(|head| head.api_version),
        client_id = head.as_ref().and_then(|head| head.client_id.as_deref()),
        address = %connection.remote_addr(),
        reason = reason.to_string(),
        suppressed,
        "request rejected; closing the connection"
    );
}

/// Runs the stages from authentication to the handler.
fn run_stages(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    request: RequestId,
    RequestFrame { bytes: frame, buffer }: RequestFrame<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, RequestError> {
    // Authenticate. It comes first, because a SASL token may have no header.
    if let Some(dispatch) = authentication::authenticate(apis, connection, request, frame, sink, now) {
        return Ok(dispatch);
    }

    // Header.
    let head = frame::decode_request_head(frame)?;
    let mut body = RequestBody::new(&frame[head.body_start..]);
    body.buffer = buffer;

    // Route.
    let route = route(head.api_key);
    let listener = listener_kind(apis.cx, connection.listener());
    let handler = route.handler(listener).ok_or(RequestError::NotServed(head.api_key))?;
    if !head.is_version_known() {
        // Only ApiVersions gets here: the header stage fails for an unknown version of any other API.
        api_versions::reject_version(sink, head.correlation_id);
        apis.state.measured.current = Some(MeasuredRequest::of_unknown_version());
        return Ok(Dispatch::Done);
    }

    match head.api_key {
        ApiKey::ApiVersions => {
            connection.record_software(head.api_version, body.bytes);
            apis.state.refresh_hints.register(connection);
        }
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry => {
            apis.state.telemetry.register(connection)
        }
        _ => {}
    }

    let mut context = connection.request_context(&head);
    if context.usage.is_none() && listener == Listener::Broker && apis.cx.config.monitor.is_usage_enabled {
        context.usage = Some(apis.cx.open_usage_account(&context, connection.software()));
        connection.usage.clone_from(&context.usage);
    }
    if tracing::enabled!(tracing::Level::TRACE) {
        apis.state.traced_requests.insert(request, context.clone());
    }

    // Authorize. A denied request still passes admission, because its error response takes memory too.
    let authorization = authorize(apis, route, listener, &context, &mut body)?;
    let is_denied = matches!(authorization, Authorization::Denied(_));
    let origin = RequestOrigin { request, context };

    // Measure.
    let is_from_follower = head.api_key == ApiKey::Fetch
        && (listener == Listener::Controller || body.as_fetch(head.api_version)?.replica_id >= 0);
    let is_counted_by_handler = !is_denied
        && matches!(handler, Handler::Shard(ShardApi::Produce | ShardApi::Fetch | ShardApi::Metadata));
    // On a controller listener, the sender is a node that logs the rejection itself.
    let sender = if !is_counted_by_handler && listener == Listener::Broker {
        Some(Sender::of(&origin.context, body.bytes))
    } else {
        None
    };
    apis.state.measured.current = Some(MeasuredRequest {
        kind: RequestKind { api: head.api_key, is_from_follower },
        version: head.api_version,
        is_counted_by_handler,
        sender,
    });

    // Impersonation changes the state of its connection, to which handlers have no access. It is therefore
    // handled here.
    if head.api_key == ApiKey::OttlaImpersonate && authorization == Authorization::Allowed {
        let log = &mut apis.state.impersonation_log;
        let context = &origin.context;
        let response = super::impersonation::handle(apis.cx, log, connection, context, body.bytes, now.mono)?;
        return Ok(crate::request::response::respond(sink, context, response));
    }

    // Meter. The requests of other nodes are exempt from quotas, unless they are denied. ApiVersions is
    // exempt on a controller listener and on a follower's connection. Otherwise a client that shares its
    // principal with the voters could use up their quota, and delay the setup of the quorum's connections.
    let is_from_node = !is_denied
        && (route.quota == Quota::Exempt
            || is_from_follower
            || (head.api_key == ApiKey::ApiVersions
                && (listener == Listener::Controller
                    || apis.replicas.is_follower_connection(request.connection)))
            || is_inter_broker(route.inter_broker, head.api_version, &mut body)?);

    let mut held_until = None;
    if !is_from_node && throttling::is_enabled(apis.cx) {
        held_until = throttling::hold(apis.cx, connection, &origin.context, sink, now.mono);
        if held_until.is_none() {
            apis.state.metered.begin(apis.cx, &origin, frame.len(), body.bytes, now.mono);
        }
    }

    let authorized = AuthorizedRequest {
        origin,
        handler,
        fan_out: route.fan_out,
        authorization,
        is_from_node,
        uncharged_size: held_until.map(|_| frame.len()),
    };

    // Admit, and handle.
    Ok(match request_memory::admit(apis, authorized, &mut body, held_until, now)? {
        Admission::Admitted(admitted) => handle(apis, admitted, &mut body, sink, now)?,
        Admission::Rejected(rejected) => {
            error_response::respond(sink, &rejected.origin.context, body.bytes, ErrorCode::POLICY_VIOLATION)
        }
        Admission::Queued => Dispatch::Deferred,
        Admission::Stopping => Dispatch::Close,
    })
}

/// Runs the handle stage: fails a denied request, and passes any other to its handler. A request that is
/// split runs on each shard that owns some of its partitions.
fn handle(
    apis: &mut Apis<'_>,
    request: AuthorizedRequest,
    body: &mut RequestBody<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, DecodeError> {
    // Count the request in the usage rows. Produce and Fetch have no guard (see `resources::guard`), so there
    // is nothing to count for them here, and they skip the cost of the call.
    if !matches!(request.origin.context.api_key, ApiKey::Produce | ApiKey::Fetch) {
        usage::count_for_shard(apis, &request, body.bytes);
    }

    let AuthorizedRequest { origin, handler, fan_out, authorization, .. } = request;
    if let Authorization::Denied(error) = authorization {
        return Ok(error_response::respond(sink, &origin.context, body.bytes, error));
    }

    if let (Authorization::PerResource, Handler::Shard(api)) = (authorization, handler) {
        match resources::guard(apis, api, &origin, body.bytes, sink)? {
            Guarded::Unchanged => {}
            Guarded::Rejected(dispatch) => return Ok(dispatch),
            Guarded::Restricted(body) => {
                let request = AuthorizedRequest { origin, authorization: Authorization::Allowed, ..request };
                return handle_restricted(apis, request, &body, sink, now);
            }
        }
    }

    if let FanOut::Split(api) = fan_out
        && split::begin(apis, api, &origin, body.bytes, now)?
    {
        return Ok(Dispatch::Deferred);
    }

    match handler {
        Handler::Shard(api) if log_wait::maybe_delay(apis, api, &origin, body.bytes, now)? => {
            Ok(Dispatch::Deferred)
        }
        Handler::Shard(api) => {
            let connection = origin.request.connection;
            let api_key = origin.context.api_key;
            let dispatch = handlers::run(apis, api, origin, body, sink, now)?;

            // The client chooses how long its fetch waits. Without a limit, the fetch could return records
            // after the connection's SASL session has expired.
            if route(api_key).quota == Quota::Fetch
                && let Some(deadline) = apis.state.logins.expires_at(connection)
            {
                delayed::limit_long_polls(apis, connection, deadline, now);
            }
            Ok(dispatch)
        }
        Handler::Node(_) | Handler::Quorum
            if !request.is_from_node
                && controller_limits::is_too_large(
                    &origin.context,
                    body.bytes,
                    apis.cx.authorizer.is_restricted(&origin.context),
                    &mut apis.state.rejection_log,
                    now.mono,
                ) =>
        {
            Ok(error_response::respond(sink, &origin.context, body.bytes, ErrorCode::POLICY_VIOLATION))
        }
        Handler::Node(_) | Handler::Quorum => {
            usage::count_for_node(apis.cx, &origin.context, body.bytes);
            let is_delayed = origin.context.api_key == ApiKey::CreatePartitions
                && share::ordered_growth::maybe_delay(apis, &origin, body.bytes, now);
            if !is_delayed {
                handlers::send_to_node(apis, origin, body.bytes);
            }
            Ok(Dispatch::Deferred)
        }
    }
}

/// Handles a request from which a guard has removed the denied items, and amends an immediate response. A
/// deferred one is amended when it leaves the shard.
fn handle_restricted(
    apis: &mut Apis<'_>,
    request: AuthorizedRequest,
    body: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let id = request.origin.request;
    let mut response = ResponseSink::default();
    let dispatch = handle(apis, request, &mut RequestBody::new(body), &mut response, now)?;

    if dispatch == Dispatch::Done {
        apis.state.amendments.apply(apis.cx, id, &mut response);
        if response.is_broken {
            return Ok(Dispatch::Close);
        }
        sink.append(response);
    }
    Ok(dispatch)
}

/// The complete stage, which every response to a client passes: immediate ones in [`process`], and deferred
/// ones when they leave the shard as an effect. Releases the request's memory, and writes the request log.
pub(crate) fn complete(state: &mut ApiState, request: RequestId, dispatch: Dispatch) {
    state.request_memory.release(request);
    if let Some(context) = state.traced_requests.remove(&request) {
        tracing::trace!(
            api = %context.api_key,
            version = context.api_version,
            correlation_id = context.correlation_id,
            client_id = context.client_id.as_deref(),
            client = %context.client_address,
            listener = &*context.listener,
            principal = %context.principal,
            quota = ?route(context.api_key).quota,
            ?dispatch,
            "request completed"
        );
    }
}

/// Handles a request that has waited for its admission. Returns `false` if its connection must be closed.
pub(super) fn resume(apis: &mut Apis<'_>, request: AuthorizedRequest, body: &[u8], now: Now) -> bool {
    let id = request.origin.request;
    let mut sink = ResponseSink::default();

    if let Some(size) = request.uncharged_size {
        apis.state.metered.begin(apis.cx, &request.origin, size, body, now.mono);
    }
    apis.state.metered.on_resumed(id);

    match handle(apis, request, &mut RequestBody::new(body), &mut sink, now) {
        Ok(Dispatch::Done | Dispatch::NoResponse) => {
            // The next waiting request needs the memory before this response reaches the complete stage.
            apis.state.request_memory.release(id);
            apis.cx.respond(id, sink);
            true
        }
        Ok(Dispatch::Deferred) => true,
        Ok(Dispatch::Close) | Err(_) => false,
    }
}

/// Handles a request that this shard sends to its own broker. It needs no memory admission.
pub(crate) fn handle_internal(apis: &mut Apis<'_>, origin: RequestOrigin, body: &[u8], now: Now) {
    let route = route(origin.context.api_key);
    match authorize(apis, route, Listener::Broker, &origin.context, &mut RequestBody::new(body)) {
        Ok(Authorization::Allowed) => handle_authorized(apis, origin, route.fan_out, body, now),
        // An empty response fails the request.
        Ok(_) | Err(_) => apis.cx.respond(origin.request, ResponseSink::default()),
    }
}

/// Handles this shard's part of a request that its connection's shard has authorized and admitted.
pub(crate) fn handle_sub_request(apis: &mut Apis<'_>, origin: RequestOrigin, body: &[u8], now: Now) {
    handle_authorized(apis, origin, FanOut::None, body, now);
}

/// Runs the handle stage for a request that a shard has sent, and responds unless the request is deferred.
fn handle_authorized(apis: &mut Apis<'_>, origin: RequestOrigin, fan_out: FanOut, body: &[u8], now: Now) {
    let id = origin.request;
    let mut sink = ResponseSink::default();

    let dispatch = route(origin.context.api_key).handler(Listener::Broker).and_then(|handler| {
        let request = AuthorizedRequest {
            origin,
            handler,
            fan_out,
            authorization: Authorization::Allowed,
            is_from_node: true,
            uncharged_size: None,
        };
        handle(apis, request, &mut RequestBody::new(body), &mut sink, now).ok()
    });

    match dispatch {
        Some(Dispatch::Done) => apis.cx.respond(id, sink),
        Some(Dispatch::NoResponse | Dispatch::Deferred) => {}
        Some(Dispatch::Close) | None => {
            debug_assert!(false, "a shard sent a request that is malformed or not served");
            // An empty response fails the request.
            apis.cx.respond(id, ResponseSink::default());
        }
    }
}
