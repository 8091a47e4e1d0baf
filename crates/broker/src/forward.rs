//! Requests that only the active controller answers, on their way there and back.
//!
//! Clients' requests travel in envelopes, the broker's own as they are. Each kind has one connection, and keeps
//! its order. What meets no controller, or one that has lost its office, is sent again to the next one, until its
//! deadline. As in Kafka a request whose connection broke may so be carried out twice.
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
use ottla_protocol::time::Monotonic;
use ottla_protocol::wire::{Reader, Writer};

use crate::message::NodeRequest;
use crate::request::RequestContext;

/// Most requests on their way. Each holds its body, which counts in its connection's budget already.
const REQUESTS_MAX: usize = 10_000;
/// How long to leave a controller alone that did not want a request, or did not answer.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The one version of envelopes.
const ENVELOPE_VERSION: i16 = 0;

/// A request as the active controller shall get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The number by which its answer is known.
    pub id: u64,
    /// The API that it calls.
    pub api_key: ApiKey,
    /// The one version that `body` is in.
    pub api_version: i16,
    /// Everything after the header.
    pub body: Bytes,
    /// When nobody waits for the answer any more.
    pub deadline: Monotonic,
}

/// What became of a request.
#[derive(Debug)]
pub struct Forwarded {
    /// The request.
    pub request: NodeRequest,
    /// Its whole response frame, or why there is none: after `UNSUPPORTED_VERSION` the client's connection is closed, so
    /// that it asks for the versions anew.
    pub result: Result<Vec<u8>, ErrorCode>,
}

#[derive(Debug)]
struct OnItsWay {
    request: NodeRequest,
    deadline: Monotonic,
    is_sent: bool,
}

/// The requests on their way.
#[derive(Debug, Default)]
pub struct Forwarder {
    /// By the numbers in which they came.
    requests: BTreeMap<u64, OnItsWay>,
    next_id: u64,
    retry_at: Monotonic,
}

impl Forwarder {
    /// Nothing is on its way.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes a request over. Gives it back if too many are on their way.
    #[must_use]
    pub fn forward(&mut self, request: NodeRequest, deadline: Monotonic) -> Option<NodeRequest> {
        if self.requests.len() >= REQUESTS_MAX {
            return Some(request);
        }
        self.requests.insert(self.next_id, OnItsWay { request, deadline, is_sent: false });
        self.next_id += 1;
        None
    }

    /// The next request to send to the active controller, if one is known.
    pub fn poll_outgoing(&mut self, now: Monotonic) -> Option<Outgoing> {
        if self.retry_at > now {
            return None;
        }
        let (id, next) = self.requests.iter_mut().find(|(_, request)| !request.is_sent)?;
        next.is_sent = true;
        let context = &next.request.context;
        let (api_key, api_version, body) = if is_clients(context.api_key) {
            let mut body = Writer::new();
            envelope::seal(&next.request).encode(&mut body, ENVELOPE_VERSION);
            (ApiKey::Envelope, ENVELOPE_VERSION, Bytes::from(body.into_vec()))
        } else {
            (context.api_key, context.api_version, next.request.body.clone())
        };
        Some(Outgoing { id: *id, api_key, api_version, body, deadline: next.deadline })
    }

    /// The active controller has answered with this body. `None` if nobody waits, or the request goes out again.
    pub fn answered(&mut self, id: u64, body: &Bytes, now: Monotonic) -> Option<Forwarded> {
        let sent = self.requests.get(&id)?;
        let context = &sent.request.context;
        let result = if is_clients(context.api_key) {
            envelope::open_response(body, ENVELOPE_VERSION)
        } else {
            own_response(context, body)
        };
        if matches!(result, Err(ErrorCode::NOT_CONTROLLER)) {
            self.failed(id, now);
            return None;
        }
        // What is wrong between broker and controller is none of the client's business.
        let result = result.map_err(|code| {
            if code == ErrorCode::UNSUPPORTED_VERSION {
                return code;
            }
            tracing::warn!(%code, api = %context.api_key, "the active controller does not take a forwarded request");
            ErrorCode::UNKNOWN_SERVER_ERROR
        });
        let request = self.requests.remove(&id)?.request;
        Some(Forwarded { request, result })
    }

    /// The request met no active controller: it goes out again after a while.
    pub fn failed(&mut self, id: u64, now: Monotonic) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.is_sent = false;
            self.retry_at = now + RETRY_BACKOFF;
        }
    }

    /// The quorum has another leader: what waits need not wait longer.
    pub fn controller_changed(&mut self) {
        self.retry_at = Monotonic(0);
    }

    /// This node is the active controller itself, or stops: whatever is not under way is handed back, in order.
    pub fn take_unsent(&mut self) -> Vec<NodeRequest> {
        let unsent: Vec<_> =
            self.requests.iter().filter(|(_, request)| !request.is_sent).map(|(id, _)| *id).collect();
        unsent.iter().filter_map(|id| self.requests.remove(id)).map(|request| request.request).collect()
    }

    /// A request whose deadline has passed. Call it until there is none.
    pub fn poll_expired(&mut self, now: Monotonic) -> Option<Forwarded> {
        let (id, _) = self.requests.iter().find(|(_, request)| request.deadline <= now)?;
        let id = *id;
        let request = self.requests.remove(&id)?.request;
        Some(Forwarded { request, result: Err(ErrorCode::REQUEST_TIMED_OUT) })
    }

    /// When there is something to send again, or to give up.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let deadline = self.requests.values().map(|request| request.deadline).min();
        let waits = self.requests.values().any(|request| !request.is_sent);
        deadline.unwrap_or(Monotonic::NEVER).min(if waits { self.retry_at } else { Monotonic::NEVER })
    }
}

/// Whether clients call the API: their requests travel in envelopes.
fn is_clients(api: ApiKey) -> bool {
    api.is_forwardable() && !api.is_cluster_action()
}

/// The response frame to a request between nodes. Their responses all begin with a throttle time and an error code.
fn own_response(context: &RequestContext, body: &Bytes) -> Result<Vec<u8>, ErrorCode> {
    let mut reader = Reader::new(body);
    let code = reader.i32().and_then(|_| reader.i16()).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    if ErrorCode::from(code) == ErrorCode::NOT_CONTROLLER {
        return Err(ErrorCode::NOT_CONTROLLER);
    }
    let mut writer = Writer::with_capacity(body.len() + 16);
    let start =
        frame::begin_response(&mut writer, context.api_key, context.api_version, context.correlation_id);
    writer.raw(body);
    frame::end_frame(&mut writer, start, 0).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    Ok(writer.into_vec())
}
