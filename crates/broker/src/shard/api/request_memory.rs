//! Admission of requests by the memory that handling them needs (docs/decisions/0032).
//!
//! Every request is measured before it is decoded. A small one is handled at once. Any other reserves its
//! estimate from a broker-wide budget until its response is built; if the budget is exhausted, it waits, and
//! so do the later requests of its connection.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Reservation;
use ottla_protocol::frame;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::{DecodeError, Footprint, Reader};

use super::pipeline::{self, AuthorizedRequest, RequestError};
use super::{Apis, describe_configs};
use crate::request::{ConnectionId, RequestId, RequestOrigin, footprint};
use crate::shard::context::ShardContext;

/// Bytes for one array element of a request: the decoded element, the handler's state for it, and its part of
/// the response. The `amplification` fuzz target checks the estimate against real allocations.
pub(crate) const BYTES_PER_ELEMENT: usize = 512;
/// Largest estimate that needs no reservation. Heartbeats and ordinary requests therefore never wait.
const UNRESERVED_MAX: usize = 128 << 10;
/// Largest estimate that may use the part of the budget that is closed to large requests.
const MEDIUM_MAX: usize = 8 << 20;
/// Retry interval of waiting requests. They poll, because other shards release memory without notifying this
/// one.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time that a request may keep a reservation while memory is short.
const HOLD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time that a request waits for a reservation.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The reservations and the waiting requests of one shard's connections.
#[derive(Default)]
pub(crate) struct RequestMemory {
    admitted: BTreeMap<RequestId, Admitted>,
    /// Invariant: no queue is empty.
    waiting: BTreeMap<ConnectionId, VecDeque<WaitingRequest>>,
    next_retry: Monotonic,
}

struct Admitted {
    reservation: Arc<Reservation>,
    since: Monotonic,
}

struct WaitingRequest {
    request: AuthorizedRequest,
    body: Bytes,
    estimate: usize,
    since: Monotonic,
}

/// A request body that keeps its memory reserved for as long as another thread has it.
struct ReservedBody {
    body: Vec<u8>,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl RequestMemory {
    /// Returns the time of the next call to [`retry_waiting`].
    pub fn next_deadline(&self) -> Monotonic {
        if self.waiting.is_empty() { Monotonic::NEVER } else { self.next_retry }
    }

    /// Releases the reservation of a request whose response is built.
    pub fn release(&mut self, request: RequestId) {
        self.admitted.remove(&request);
    }

    /// Drops the reservations and the waiting requests of a closed connection.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.waiting.remove(&connection);
        self.admitted.extract_if(connection.requests(), |_, _| true).for_each(drop);
    }

    /// Returns the reservation of a request, for work that continues even if the connection closes.
    pub fn reservation(&self, request: RequestId) -> Option<Arc<Reservation>> {
        self.admitted.get(&request).map(|admitted| Arc::clone(&admitted.reservation))
    }

    /// Returns a copy of the request's body that keeps the request's reservation alive.
    pub fn copy_body(&self, request: RequestId, body: &[u8]) -> Bytes {
        match self.reservation(request) {
            Some(_reservation) => Bytes::from_owner(ReservedBody { body: body.to_vec(), _reservation }),
            None => Bytes::copy_from_slice(body),
        }
    }
}

/// The result of the admission stage.
pub(super) enum Admission {
    /// The request has its memory, and can be handled now.
    Admitted(AuthorizedRequest),
    /// The request waits for memory. [`retry_waiting`] resumes it.
    Queued,
    /// The request would have to wait, but the shard is stopping.
    Stopping,
}

/// Reserves the memory for a request, or queues the request if the budget is exhausted.
///
/// Errors: the body is malformed, or the request needs more memory than any request may use.
pub(super) fn admit(
    apis: &mut Apis<'_>,
    request: AuthorizedRequest,
    body: &[u8],
    now: Now,
) -> Result<Admission, RequestError> {
    let origin = &request.origin;
    let (api, connection) = (origin.context.api_key, origin.request.connection);
    let estimate = estimate(api, origin.context.api_version, body)?;
    let limit = apis.cx.budgets.process_memory.for_one_request();
    if estimate > limit {
        return Err(RequestError::TooLarge { api, estimate, limit });
    }
    if !apis.state.request_memory.waiting.contains_key(&connection) && reserve(apis, origin, estimate, now) {
        return Ok(Admission::Admitted(request));
    }
    if apis.cx.is_stopping {
        return Ok(Admission::Stopping);
    }
    let waiting = WaitingRequest { request, body: Bytes::copy_from_slice(body), estimate, since: now.mono };
    apis.state.request_memory.waiting.entry(connection).or_default().push_back(waiting);
    Ok(Admission::Queued)
}

/// Replaces the reservation of a request by one of `bytes`. Returns `false`, and keeps the old one, if the
/// budget is exhausted. For fetches, whose size depends on their session.
pub(crate) fn reserve(apis: &mut Apis<'_>, origin: &RequestOrigin, bytes: usize, now: Now) -> bool {
    if bytes <= UNRESERVED_MAX {
        apis.state.request_memory.release(origin.request);
        return true;
    }
    // Large requests cannot starve medium ones. Produce requests cannot starve the fetches of the followers
    // that they wait for.
    let large = large_limit(apis.cx);
    let limit = match origin.context.api_key {
        _ if bytes > MEDIUM_MAX => large,
        ApiKey::Produce => large + large / 8,
        _ => large + large / 4,
    };
    let replaced =
        apis.state.request_memory.reservation(origin.request).map_or(0, |reserved| reserved.amount());
    let limit = if bytes <= replaced { usize::MAX } else { limit + replaced };
    let Some(reservation) = apis.cx.budgets.request_bytes.try_reserve(bytes, limit) else { return false };
    let admitted = Admitted { reservation: Arc::new(reservation), since: now.mono };
    apis.state.request_memory.admitted.insert(origin.request, admitted);
    true
}

/// Returns the usage of the budget up to which large requests are admitted, in bytes.
pub(crate) fn large_limit(cx: &ShardContext) -> usize {
    let memory = cx.budgets.process_memory;
    (memory.0 / 4).max(memory.for_one_request())
}

/// Handles the waiting requests of one connection, the oldest for which there is memory. Other connections
/// are served before the next one.
pub(crate) fn retry_waiting(apis: &mut Apis<'_>, now: Now) {
    if apis.state.request_memory.next_deadline() > now.mono {
        return;
    }
    apis.state.request_memory.next_retry = now.mono + RETRY_INTERVAL;
    let waiting = apis.state.request_memory.waiting.iter();
    let mut oldest_first: Vec<_> = waiting.map(|(connection, queue)| (queue[0].since, *connection)).collect();
    oldest_first.sort_unstable();
    for (since, connection) in oldest_first {
        if resume(apis, connection, now) {
            apis.state.request_memory.next_retry = now.mono + Duration::from_micros(1);
            return;
        }
        if now.mono.since(since) > WAIT_TIMEOUT {
            if let Some(waiting) =
                apis.state.request_memory.waiting.get(&connection).and_then(VecDeque::front)
            {
                let context = &waiting.request.origin.context;
                tracing::warn!(
                    api = %context.api_key,
                    client_id = context.client_id.as_deref(),
                    address = %context.client_address,
                    "request timed out waiting for memory; closing the connection"
                );
            }
            close(apis, connection);
        }
    }
}

/// Handles a connection's waiting requests in order, as far as there is memory. Returns `true` if it handled
/// any.
fn resume(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) -> bool {
    let Some(mut queue) = apis.state.request_memory.waiting.remove(&connection) else { return false };
    let count = queue.len();
    while let Some(next) = queue.pop_front_if(|next| reserve(apis, &next.request.origin, next.estimate, now))
    {
        if !pipeline::resume(apis, next.request, &next.body, now) {
            close(apis, connection);
            return true;
        }
    }
    let has_handled = queue.len() < count;
    if !queue.is_empty() {
        apis.state.request_memory.waiting.insert(connection, queue);
    }
    has_handled
}

/// Closes the connections of large requests that have been delayed for long, if they may keep others waiting.
/// A client chooses the timeout of its request, and can choose weeks.
pub(crate) fn evict_overdue(apis: &mut Apis<'_>, now: Now) {
    if apis.cx.budgets.request_bytes.used() <= large_limit(apis.cx) / 2 {
        return;
    }
    let admitted = apis.state.request_memory.admitted.iter();
    let overdue = admitted.filter(|(_, admitted)| now.mono.since(admitted.since) > HOLD_TIMEOUT);
    for connection in overdue.map(|(request, _)| request.connection).collect::<Vec<_>>() {
        tracing::warn!(
            ?connection,
            "request memory is exhausted; closing the connection of a parked request"
        );
        close(apis, connection);
    }
}

/// Closes the connections that have waiting requests, because the broker stops.
pub(crate) fn close_waiting(apis: &mut Apis<'_>) {
    for connection in std::mem::take(&mut apis.state.request_memory.waiting).into_keys() {
        apis.cx.rpc.close(connection);
    }
}

fn close(apis: &mut Apis<'_>, connection: ConnectionId) {
    apis.state.request_memory.disconnected(connection);
    apis.cx.rpc.close(connection);
}

/// Estimates the peak memory for handling a request, in bytes. It does not include the frame, which the
/// connection accounts for, or the part of a response that depends on the size of the cluster alone.
pub(crate) fn estimate(api: ApiKey, version: i16, body: &[u8]) -> Result<usize, DecodeError> {
    if api == ApiKey::PushTelemetry {
        // Its handler copies the payload at most once, and accepts a null one, which cannot be measured.
        return Ok(body.len());
    }
    let Footprint { elements, text_bytes, repeated_text_bytes } = footprint(api, version, body)?;
    let bytes_per_element = match api {
        // Their state for one element passes through several queues, or is a large struct.
        ApiKey::Fetch
        | ApiKey::AlterUserScramCredentials
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::ReadShareGroupStateSummary
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState => 2 * BYTES_PER_ELEMENT,
        // Each entity is a map of its own, in the decision and in the images.
        ApiKey::AlterClientQuotas => 3 * BYTES_PER_ELEMENT,
        _ => BYTES_PER_ELEMENT,
    };
    // A string is decoded, copied into the response and into its error message, and encoded twice.
    let content = elements * bytes_per_element + 4 * text_bytes;
    let content = content.saturating_add(repeated_text_bytes.saturating_mul(3));
    let copies = 2 * body.len();
    Ok(match api {
        // Records are appended from the frame.
        ApiKey::Produce => content,
        ApiKey::DescribeConfigs => content.saturating_add(describe_configs::response_estimate(elements)),
        ApiKey::Envelope => enclosed_estimate(body).unwrap_or(0).max(content + copies),
        _ => content.saturating_add(copies),
    })
}

/// Returns the estimate for the request in an Envelope. If there is none, the controller responds with an
/// error.
fn enclosed_estimate(body: &[u8]) -> Option<usize> {
    let mut reader = Reader::new(body);
    reader.set_flexible(true);
    let request = reader.nullable_slice().ok()??;
    let head = frame::decode_request_head(request).ok().filter(|head| head.api_key.is_forwardable())?;
    estimate(head.api_key, head.api_version, &request[head.body_start..]).ok()
}
