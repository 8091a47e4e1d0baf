//! Admission of requests by the memory that handling them needs (docs/design/limits.md#request-limits).
//!
//! Every request is measured before it is decoded. A small one is handled at once. Any other reserves its
//! estimate from a broker-wide budget until its response is built; if the budget is exhausted, it waits, and
//! so do the later requests of its connection.
//!
//! A request also waits here while its client is throttled, has too many requests in the control plane, or
//! has just sent another large one (docs/design/limits.md#tenants).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::frame;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::{DecodeError, Footprint, Reader};

use super::authorization::Authorization;
use super::pipeline::{self, AuthorizedRequest, RequestError};
use super::throttling;
use super::{Apis, describe_configs};
use crate::request::route::{Handler, ShardApi, route};
use crate::request::{ConnectionId, RequestBody, RequestId};
use crate::security::authorizer::ResourceType;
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
/// Replaces [`HOLD_TIMEOUT`] for the largest user, once other tenants need the headroom of the budget.
const YIELD_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of one tenant's requests in the control plane and the monitor. Their queues are first in,
/// first out, so this bounds the wait of other tenants.
const CONTROL_REQUESTS_MAX: usize = 16;
/// Maximum number of array elements in a request of a restricted user. A shard handles a request in one step.
const RESTRICTED_ELEMENTS_MAX: usize = 100_000;
/// Maximum number of array elements in a restricted user's request that none of its ACLs could allow.
const DENIED_ELEMENTS_MAX: usize = 15_000;
/// Number of elements above which a restricted user's request is paced, unless it transfers records.
const PACED_ELEMENTS_MIN: usize = 5_000;
/// The pace of large requests, in elements and in estimated bytes. They take about a tenth of one thread.
const ELEMENTS_PER_SECOND: f64 = 20_000.0;
const BYTES_PER_SECOND: f64 = (128 << 20) as f64;
/// The pace of requests that may change the metadata, which every node writes and applies.
const CHANGES_PER_SECOND: f64 = 500.0;
const CHANGED_BYTES_PER_SECOND: f64 = (1 << 20) as f64;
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

/// The resources that a request holds until its response is built.
struct Admitted {
    reservation: Arc<Reservation>,
    /// Its place among its tenant's requests in the control plane.
    slot: Option<Arc<Reservation>>,
    /// The time at which the reservation was made.
    since: Monotonic,
}

/// A request that has not been admitted yet.
struct WaitingRequest {
    request: AuthorizedRequest,
    body: Bytes,
    /// The memory that it needs, in bytes.
    estimate: usize,
    /// The time that its tenant must let pass after it, or `None` if it is not paced.
    pause: Option<Duration>,
    /// The start of its wait for memory. That is in the future while its client is throttled.
    since: Monotonic,
}

/// A request body that keeps its memory reserved for as long as another thread has it.
struct ReservedBody {
    body: Vec<u8>,
    _reservations: (Arc<Reservation>, Option<Arc<Reservation>>),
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
        if !self.admitted.is_empty() {
            self.admitted.remove(&request);
        }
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
        match self
            .admitted
            .get(&request)
            .map(|admitted| (Arc::clone(&admitted.reservation), admitted.slot.clone()))
        {
            Some(_reservations) => Bytes::from_owner(ReservedBody { body: body.to_vec(), _reservations }),
            None => Bytes::copy_from_slice(body),
        }
    }
}

/// The result of the admission stage.
pub(super) enum Admission {
    /// The request has its memory, and can be handled now.
    Admitted(AuthorizedRequest),
    /// The request is an Envelope that needs too much memory. It must get an error response.
    Rejected(AuthorizedRequest),
    /// The request waits for memory. [`retry_waiting`] resumes it.
    Queued,
    /// The request would have to wait, but the shard is stopping.
    Stopping,
}

/// Reserves the memory for a request, or queues the request if it must wait for that or for `held_until`.
///
/// Errors: the body is malformed, or larger than its sender may send.
pub(super) fn admit(
    apis: &mut Apis<'_>,
    request: AuthorizedRequest,
    body: &mut RequestBody<'_>,
    held_until: Option<Monotonic>,
    now: Now,
) -> Result<Admission, RequestError> {
    let origin = &request.origin;
    let api = origin.context.api_key;
    let connection = origin.request.connection;

    let Measurement { estimate, elements } = measure(api, origin.context.api_version, body)?;
    let body = body.bytes;
    let limit = apis.cx.budgets.process_memory.for_one_request();
    if estimate > limit {
        // A broker with more memory may have admitted the enclosed request. If its connection closed, it
        // would send that request again until its deadline, and delay those of all its other clients.
        if api == ApiKey::Envelope && request.is_from_node {
            return Ok(Admission::Rejected(request));
        }
        return Err(RequestError::TooLarge { api, estimate, limit });
    }

    // The requests of a connection take effect in order, so none may overtake one that waits.
    let is_next = held_until.is_none() && !apis.state.request_memory.waiting.contains_key(&connection);
    // Most requests are small Produce and Fetch requests, to which none of the following rules applies.
    if is_next
        && estimate <= UNRESERVED_MAX
        && matches!(request.handler, Handler::Shard(ShardApi::Produce | ShardApi::Fetch))
    {
        return Ok(Admission::Admitted(request));
    }

    let mut pause = pause_after(api, body.len(), estimate, elements);
    if pause.is_some() {
        // Only the requests of restricted users are paced.
        let is_restricted =
            !request.is_from_node && apis.cx.authorizer.is_restricted(&request.origin.context);
        if !is_restricted {
            pause = None;
        }
    }
    if pause.is_some() && elements > DENIED_ELEMENTS_MAX {
        check_large(apis.cx, &request, elements)?;
    }

    if is_next && try_start(apis, &request, estimate, pause, now) {
        return Ok(Admission::Admitted(request));
    }
    if apis.cx.is_stopping {
        return Ok(Admission::Stopping);
    }

    apis.state.measured.held.insert(request.origin.request);
    let state = &mut apis.state.request_memory;
    let since = held_until.unwrap_or(now.mono);
    let waiting = WaitingRequest { request, body: Bytes::copy_from_slice(body), estimate, pause, since };
    state.waiting.entry(connection).or_default().push_back(waiting);
    state.next_retry = state.next_retry.min(since.max(now.mono + RETRY_INTERVAL));
    Ok(Admission::Queued)
}

/// Returns the time that a restricted user must let pass after a request with a body of `size` bytes, or
/// `None` if the request is not paced.
fn pause_after(api: ApiKey, size: usize, estimate: usize, elements: usize) -> Option<Duration> {
    let is_change = api.is_forwardable();
    let has_records = matches!(api, ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch);
    let is_paced = is_change || estimate > MEDIUM_MAX || (elements > PACED_ELEMENTS_MIN && !has_records);
    if !is_paced {
        return None;
    }

    let work_seconds = (elements as f64 / ELEMENTS_PER_SECOND).max(estimate as f64 / BYTES_PER_SECOND);
    if !is_change {
        return Some(Duration::from_secs_f64(work_seconds));
    }

    // The pause for a change is at most two seconds, because a request that would need more is rejected
    // unread.
    let change_seconds = 1.0 / CHANGES_PER_SECOND + size as f64 / CHANGED_BYTES_PER_SECOND;
    Some(Duration::from_secs_f64(work_seconds.max(change_seconds.min(2.0))))
}

/// Checks a large request of a restricted user.
///
/// Errors: it has too many `elements`, or all of them would be denied. Even the error response to such a
/// request would delay other clients.
fn check_large(cx: &ShardContext, request: &AuthorizedRequest, elements: usize) -> Result<(), RequestError> {
    let context = &request.origin.context;
    let api = request.origin.context.api_key;
    if elements > RESTRICTED_ELEMENTS_MAX {
        return Err(RequestError::TooManyItems { api, count: elements, limit: RESTRICTED_ELEMENTS_MAX });
    }

    let types = route(api).permissions(Listener::Broker).iter().map(|permission| permission.resource_type);
    if matches!(request.authorization, Authorization::Denied(_))
        || !types
            .chain([ResourceType::Cluster])
            .any(|resource_type| cx.authorizer.has_any_right(context, resource_type))
    {
        return Err(RequestError::LargeAndDenied(api));
    }
    Ok(())
}

/// Reserves all that a request needs to start. Returns `false` if it must wait.
fn try_start(
    apis: &mut Apis<'_>,
    request: &AuthorizedRequest,
    estimate: usize,
    pause: Option<Duration>,
    now: Now,
) -> bool {
    let is_for_control_plane =
        matches!(request.handler, Handler::Node(_) | Handler::Quorum | Handler::Shard(ShardApi::OttlaQuery));
    let needs_slot = is_for_control_plane && !request.is_from_node;
    if estimate <= UNRESERVED_MAX && !needs_slot && pause.is_none() {
        return true;
    }

    let cx = &*apis.cx;
    let state = &mut apis.state.request_memory;
    let tenant = if request.is_from_node { Tenant::Cluster } else { cx.tenant(&request.origin.context) };

    // The slot is taken before the limit is checked. It is released again if the request does not start.
    let slot = needs_slot.then(|| Arc::new(cx.budgets.control_requests.of(&tenant).reserve(1)));
    if slot.as_ref().is_some_and(|slot| slot.budget().own() > CONTROL_REQUESTS_MAX) {
        return false;
    }

    // A small request that is here only for its slot or its pace reserves no memory.
    let start = || {
        let bytes = if estimate <= UNRESERVED_MAX { 0 } else { estimate };
        let reserved = cx.budgets.request_bytes.of(&tenant).try_reserve(bytes, limit_for(cx, bytes));
        let Some(reservation) = reserved.map(Arc::new) else { return false };
        state.admitted.insert(request.origin.request, Admitted { reservation, slot, since: now.mono });
        true
    };

    match pause {
        Some(pause) => cx.budgets.client_quotas.pace(&tenant, pause, now.mono, start),
        None => start(),
    }
}

/// Replaces the reservation of a request by one of `bytes`. Returns `false`, and keeps the old one, if the
/// budget is exhausted. A fetch needs this, because its size depends on its session, and not on its request.
pub(crate) fn reserve(
    apis: &mut Apis<'_>,
    request: RequestId,
    tenant: &Tenant,
    bytes: usize,
    now: Now,
) -> bool {
    let state = &mut apis.state.request_memory;
    if bytes <= UNRESERVED_MAX {
        state.release(request);
        return true;
    }

    let more = bytes.saturating_sub(state.reservation(request).map_or(0, |reserved| reserved.amount()));
    let budget = apis.cx.budgets.request_bytes.of(tenant);
    let Some(mut reservation) = budget.try_reserve(more, limit_for(apis.cx, bytes)) else { return false };

    state.release(request);
    reservation.resize(bytes);
    state
        .admitted
        .insert(request, Admitted { reservation: Arc::new(reservation), slot: None, since: now.mono });
    true
}

/// Returns the limit of the budget for a request of `bytes`. A request up to [`MEDIUM_MAX`] may use an eighth
/// more, so that large requests cannot starve it.
fn limit_for(cx: &ShardContext, bytes: usize) -> usize {
    let large = cx.budgets.process_memory.for_requests();
    if bytes > MEDIUM_MAX { large } else { large + large / 8 }
}

/// Handles the waiting requests of one connection: of those that can proceed, the one that has waited
/// longest. The next connection follows in a later step, so that the shard can do other work in between.
///
/// Closes each connection on the way whose request has waited for longer than [`WAIT_TIMEOUT`].
pub(crate) fn retry_waiting(apis: &mut Apis<'_>, now: Now) {
    if apis.state.request_memory.next_deadline() > now.mono {
        return;
    }

    let waiting = apis.state.request_memory.waiting.iter();
    let mut oldest_first: Vec<_> = waiting.map(|(connection, queue)| (queue[0].since, *connection)).collect();
    oldest_first.sort_unstable();

    let first = oldest_first.first().map_or(now.mono, |(since, _)| *since);
    apis.state.request_memory.next_retry = first.max(now.mono + RETRY_INTERVAL);

    for (_, connection) in oldest_first {
        if resume(apis, connection, now) {
            apis.state.request_memory.next_retry = now.mono + Duration::from_micros(1);
            return;
        }

        let front = apis.state.request_memory.waiting.get(&connection).and_then(VecDeque::front);
        if let Some(waiting) = front.filter(|waiting| now.mono.since(waiting.since) > WAIT_TIMEOUT) {
            let context = &waiting.request.origin.context;
            tracing::warn!(
                api = %context.api_key,
                client_id = context.client_id.as_deref(),
                address = %context.client_address,
                "request timed out waiting for memory; closing the connection"
            );
            close(apis, connection);
        }
    }
}

/// Handles a connection's waiting requests in order, as far as there is memory. Returns `true` if it handled
/// any.
fn resume(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) -> bool {
    let Some(mut queue) = apis.state.request_memory.waiting.remove(&connection) else { return false };
    let count = queue.len();
    while let Some(next) = queue.pop_front_if(|waiting| {
        is_due(apis.cx, waiting, now)
            && try_start(apis, &waiting.request, waiting.estimate, waiting.pause, now)
    }) {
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

/// Returns `true` unless the request's client is still throttled.
fn is_due(cx: &ShardContext, waiting: &mut WaitingRequest, now: Now) -> bool {
    // A request that is not charged to its quota yet is checked again when its time comes, and may be held
    // for longer.
    if waiting.since <= now.mono && waiting.request.uncharged_size.is_some() {
        let end = throttling::hold_again(cx, &waiting.request.origin.context, now.mono);
        waiting.since = end.unwrap_or(waiting.since);
    }
    waiting.since <= now.mono
}

/// Closes the connections on which the largest user has held request memory for too long, if more than half
/// of the budget is in use. A client chooses the timeout of its request, and can choose weeks.
pub(crate) fn evict_overdue(apis: &mut Apis<'_>, now: Now) {
    let budget = &apis.cx.budgets.request_bytes;
    let Some(tenant) = budget.yielding(apis.cx.budgets.process_memory.for_requests() / 2) else { return };
    let timeout = if budget.used() > limit_for(apis.cx, 0) { YIELD_TIMEOUT } else { HOLD_TIMEOUT };
    let overdue =
        apis.state.request_memory.admitted.iter().filter(|(_, Admitted { reservation, since, .. })| {
            reservation.amount() > 0
                && *reservation.budget().tenant() == tenant
                && now.mono.since(*since) > timeout
        });

    for connection in overdue.map(|(request, _)| request.connection).collect::<Vec<_>>() {
        tracing::warn!(
            ?connection,
            tenant = tenant.to_string(),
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
    Ok(measure(api, version, &mut RequestBody::new(body))?.estimate)
}

/// The size of a request, as far as it is known without decoding it.
struct Measurement {
    /// The result of [`estimate`], in bytes.
    estimate: usize,
    /// The number of its array elements.
    elements: usize,
}

/// Measures a request. Errors: the body is malformed.
fn measure(api: ApiKey, version: i16, body: &mut RequestBody<'_>) -> Result<Measurement, DecodeError> {
    if api == ApiKey::PushTelemetry {
        // Its handler copies the payload at most once, and accepts a null one, which cannot be measured.
        return Ok(Measurement { estimate: body.bytes.len(), elements: 0 });
    }

    let Footprint { elements, text_bytes, repeated_text_bytes } = body.footprint(api, version)?;
    let content = elements * bytes_per_element(api) + text_bytes * copies_of_text(api);
    let content = content.saturating_add(repeated_text_bytes.saturating_mul(3));

    let copies = 2 * body.bytes.len();
    let estimate = match api {
        // Records are appended from the frame.
        ApiKey::Produce => content,
        ApiKey::DescribeConfigs => content.saturating_add(describe_configs::response_estimate(elements)),
        ApiKey::Envelope => enclosed_estimate(body.bytes).unwrap_or(0).max(content + copies),
        _ => content.saturating_add(copies),
    };
    Ok(Measurement { estimate, elements })
}

/// Returns the bytes that one array element of a request needs, without its strings.
fn bytes_per_element(api: ApiKey) -> usize {
    match api {
        // Their state for one element passes through several queues, or is a large struct.
        ApiKey::Fetch
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::ReadShareGroupStateSummary
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState => 2 * BYTES_PER_ELEMENT,
        _ if stores_each_element(api) => 4 * BYTES_PER_ELEMENT,
        _ => BYTES_PER_ELEMENT,
    }
}

/// Returns the number of copies of a request's strings that exist at the same time.
fn copies_of_text(api: ApiKey) -> usize {
    // A string is decoded, copied into the response and into its error message, and encoded twice. A stored
    // one is also in a metadata record, in an audit event, and in the images.
    if stores_each_element(api) { 8 } else { 4 }
}

/// Returns `true` if each element of the request can become an entry of the metadata, such as an ACL or the
/// configs of a group. Each entry has a record, an audit event, and a place in the images.
fn stores_each_element(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::CreateAcls
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterUserScramCredentials
    )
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
