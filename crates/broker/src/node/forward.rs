//! Forwarding of requests to the active controller.
//!
//! Client requests are wrapped in envelopes; the broker's own requests are sent unwrapped. Each kind has one
//! connection and keeps its order. A request that reaches no controller, or one that has resigned, is retried
//! until its deadline. As in Kafka, a request whose connection closed may therefore be executed twice.
//!
//! Source: Kafka `NodeToControllerRequestThread`, `ForwardingManager`.

pub mod envelope;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::create_topics_response::CreateTopicsResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::wire::{Reader, Writer};

use crate::message::NodeRequest;
use crate::request::RequestContext;
use crate::security::Principal;

/// Maximum number of queued and in-flight requests. Their bodies are already charged to their connections'
/// memory budgets.
const REQUESTS_MAX: usize = 10_000;
/// Backoff after `NOT_CONTROLLER` or a failed attempt.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The only version of the Envelope API.
const ENVELOPE_VERSION: i16 = 0;

/// A request that is encoded for the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The id that identifies its response.
    pub id: u64,
    /// The API to call.
    pub api_key: ApiKey,
    /// The version in which `body` is encoded.
    pub api_version: i16,
    /// Everything after the header.
    pub body: Bytes,
    /// The time at which the request expires.
    pub deadline: Monotonic,
}

/// A forwarded request with its result.
#[derive(Debug)]
pub struct Forwarded {
    /// The request.
    pub request: NodeRequest,
    /// The complete response frame, or an error. After `UNSUPPORTED_VERSION` the client's connection is
    /// closed, so that the client negotiates versions again.
    pub result: Result<Vec<u8>, ErrorCode>,
}

/// A request that waits to be sent, or for its response.
#[derive(Debug)]
struct InFlightForward {
    request: NodeRequest,
    deadline: Monotonic,
    is_sent: bool,
}

/// Queue of the requests that are being forwarded.
#[derive(Debug, Default)]
pub struct Forwarder {
    /// The requests by id, which is their arrival order.
    requests: BTreeMap<u64, InFlightForward>,
    next_id: u64,
    /// The end of the backoff, which delays all requests so that they keep their order.
    retry_at: Monotonic,
}

impl Forwarder {
    /// Creates an empty forwarder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Queues a request. Returns it to the caller if the queue is full.
    #[must_use]
    pub fn forward(&mut self, request: NodeRequest, deadline: Monotonic) -> Option<NodeRequest> {
        if self.requests.len() >= REQUESTS_MAX {
            return Some(request);
        }
        self.requests.insert(self.next_id, InFlightForward { request, deadline, is_sent: false });
        self.next_id += 1;
        None
    }

    /// Returns the next request to send. Call it only while an active controller is known.
    pub fn poll_outgoing(&mut self, now: Monotonic) -> Option<Outgoing> {
        if self.retry_at > now {
            return None;
        }

        let (id, next) = self.requests.iter_mut().find(|(_, request)| !request.is_sent)?;
        next.is_sent = true;

        let context = &next.request.context;
        let (api_key, api_version, body) = if needs_envelope(context) {
            let mut body = Writer::new();
            envelope::seal(&next.request).encode(&mut body, ENVELOPE_VERSION);
            (ApiKey::Envelope, ENVELOPE_VERSION, Bytes::from(body.into_vec()))
        } else {
            (context.api_key, context.api_version, next.request.body.clone())
        };
        Some(Outgoing { id: *id, api_key, api_version, body, deadline: next.deadline })
    }

    /// Handles a response body from the active controller. Returns `None` if the request has expired or will
    /// be retried.
    pub fn on_response(&mut self, id: u64, body: &Bytes, now: Monotonic) -> Option<Forwarded> {
        let sent = self.requests.get(&id)?;
        let context = &sent.request.context;
        let result = if needs_envelope(context) {
            envelope::open_response(body, ENVELOPE_VERSION)
        } else {
            inter_node_response(context, body)
        };

        if matches!(result, Err(ErrorCode::NOT_CONTROLLER)) {
            self.on_failure(id, now);
            return None;
        }

        // Errors between broker and controller are not exposed to the client, unless its own request has
        // caused them. `POLICY_VIOLATION` means that it is too large for the controller's memory.
        let result = result.map_err(|code| {
            if code == ErrorCode::UNSUPPORTED_VERSION {
                return code;
            }
            tracing::warn!(%code, api = %context.api_key, "forwarded request rejected by the active controller");
            if code == ErrorCode::POLICY_VIOLATION { code } else { ErrorCode::UNKNOWN_SERVER_ERROR }
        });

        let request = self.requests.remove(&id)?.request;
        Some(Forwarded { request, result })
    }

    /// Handles an attempt that reached no active controller. The request is retried after a backoff.
    pub fn on_failure(&mut self, id: u64, now: Monotonic) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.is_sent = false;
            self.retry_at = now + RETRY_BACKOFF;
        }
    }

    /// Ends the backoff, because the quorum has a new leader.
    pub fn controller_changed(&mut self) {
        self.retry_at = Monotonic(0);
    }

    /// Removes and returns, in order, all requests that are not in flight. Used when this node becomes the
    /// active controller.
    pub fn take_unsent(&mut self) -> Vec<NodeRequest> {
        let unsent: Vec<_> =
            self.requests.iter().filter(|(_, request)| !request.is_sent).map(|(id, _)| *id).collect();
        unsent.iter().filter_map(|id| self.requests.remove(id)).map(|request| request.request).collect()
    }

    /// Removes and returns a request whose deadline has passed. Call it until it returns `None`.
    pub fn poll_expired(&mut self, now: Monotonic) -> Option<Forwarded> {
        let (id, _) = self.requests.iter().find(|(_, request)| request.deadline <= now)?;
        let id = *id;
        let request = self.requests.remove(&id)?.request;
        Some(Forwarded { request, result: Err(ErrorCode::REQUEST_TIMED_OUT) })
    }

    /// Returns the time of the next retry or expiry.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let deadline = self.requests.values().map(|request| request.deadline).min();
        let has_unsent = self.requests.values().any(|request| !request.is_sent);
        deadline.unwrap_or(Monotonic::NEVER).min(if has_unsent { self.retry_at } else { Monotonic::NEVER })
    }
}

/// Returns `true` for a request on behalf of a client. The controller authorizes any other with the principal
/// of the connection, which is this node's.
fn needs_envelope(context: &RequestContext) -> bool {
    let api = context.api_key;

    // `ApiKey::is_cluster_action` does not identify a node's own requests. Kafka also sets that flag for
    // UpdateFeatures and DescribeQuorum, which clients send.
    context.principal != Principal::Internal && api.is_forwardable() && api != ApiKey::AllocateProducerIds
}

/// Builds the response frame of a request that was sent without an envelope.
fn inter_node_response(context: &RequestContext, body: &Bytes) -> Result<Vec<u8>, ErrorCode> {
    let mut reader = Reader::new(body).trusted();
    let code = if context.api_key == ApiKey::CreateTopics {
        let response = CreateTopicsResponse::decode(&mut reader, context.api_version);
        response.map(|response| response.topics.first().map_or(0, |topic| topic.error_code))
    } else {
        // The responses of all inter-node APIs begin with a throttle time and an error code.
        reader.i32().and_then(|_| reader.i16())
    };

    // Only `NOT_CONTROLLER` matters here, because it makes the forwarder retry. The sender handles other
    // errors.
    if ErrorCode::from(code.map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?) == ErrorCode::NOT_CONTROLLER {
        return Err(ErrorCode::NOT_CONTROLLER);
    }

    let mut writer = Writer::with_capacity(body.len() + 16);
    let start =
        frame::begin_response(&mut writer, context.api_key, context.api_version, context.correlation_id);
    writer.raw(body);
    frame::end_frame(&mut writer, start, 0).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    Ok(writer.into_vec())
}
