//! The measurement of requests: their number, their times, and the error codes of their responses.
//!
//! Times come from the host, because the core has no clock. Error codes are read from the encoded response,
//! which also covers those of other shards, the control plane and ACL guards. The handlers of the APIs with
//! frequent or large responses count their error codes themselves instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{FRAME_LENGTH_SIZE, decode_response_head};
use ottla_protocol::messages::response::ResponseKind;
use ottla_protocol::time::Monotonic;
use ottla_protocol::wire::Reader;

use super::delayed::DelayedOperation;
use super::{ApiState, failures};
use crate::metrics::failures::Resource;
use crate::metrics::{PurgatorySizes, RequestKind};
use crate::request::error_codes::error_codes;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestContext, RequestId};
use crate::shard::context::ShardContext;

/// Maximum size in bytes of a response that is decoded for its error codes. Decoding a larger one would
/// occupy the shard for too long.
const DECODED_SIZE_MAX: usize = 128 << 10;

/// The requests in flight on one shard's connections.
#[derive(Default)]
pub(crate) struct MeasuredRequests {
    /// The request in the pipeline, once it has been routed.
    pub(super) current: Option<MeasuredRequest>,
    /// The requests whose responses are deferred.
    deferred: BTreeMap<RequestId, DeferredRequest>,
    /// The deferred requests that have waited for a quota or a budget.
    pub(super) held: BTreeSet<RequestId>,
}

/// A request that has left the pipeline without a response.
struct DeferredRequest {
    request: MeasuredRequest,
    started_at: Monotonic,
    /// The time that it has spent in its handler.
    local_time: Duration,
}

/// The properties of a request by which it is counted.
pub(super) struct MeasuredRequest {
    pub kind: RequestKind,
    pub version: i16,
    /// `true` if the handler counts the error codes, so that the response need not be decoded.
    pub is_counted_by_handler: bool,
    /// The sender, if an error in the decoded response is to be logged.
    pub sender: Option<Box<Sender>>,
}

/// The sender of a request, to which the errors of the response are attributed.
pub(super) struct Sender {
    context: RequestContext,
    /// The group or the transactional id that the request names.
    resource: Option<Resource>,
}

impl Sender {
    pub fn of(context: &RequestContext, body: &[u8]) -> Box<Self> {
        let resource = failures::coordinated_resource(context.api_key, context.api_version, body);
        Box::new(Self { context: context.clone(), resource })
    }
}

impl MeasuredRequests {
    /// Counts the request that has left the pipeline after `local_time`, and completes it unless it is
    /// deferred. Its response starts at index `start` of the sink's bytes.
    pub fn on_dispatched(
        &mut self,
        cx: &mut ShardContext,
        (id, dispatch): (RequestId, Dispatch),
        (sink, start): (&ResponseSink, usize),
        local_time: Duration,
        now: Monotonic,
    ) {
        let Some(request) = self.current.take() else { return };
        *cx.metrics.requests.kind_mut(request.kind).versions.entry(request.version).or_default() += 1;

        if dispatch == Dispatch::Deferred {
            self.deferred.insert(id, DeferredRequest { request, started_at: now, local_time });
        } else {
            request.complete(cx, (sink, start), (local_time, Duration::ZERO), now);
        }
    }

    /// Completes a request whose response was deferred.
    pub fn on_response(
        &mut self,
        cx: &mut ShardContext,
        id: RequestId,
        response: &ResponseSink,
        now: Monotonic,
    ) {
        if let Some(DeferredRequest { request, started_at, local_time }) = self.deferred.remove(&id) {
            let remote_time = now.since(started_at).saturating_sub(local_time);
            if self.held.remove(&id) {
                let total_time = local_time.saturating_add(remote_time);
                cx.metrics.requests.kind_mut(request.kind).held_total_time.record(total_time);
            }
            request.complete(cx, (response, 0), (local_time, remote_time), now);
        }
    }

    /// Returns the start of the oldest deferred request of each kind, except for held ones.
    pub fn waiting_since(&self) -> BTreeMap<RequestKind, Monotonic> {
        let mut by_kind = BTreeMap::new();
        for (id, DeferredRequest { request, started_at, .. }) in &self.deferred {
            if !self.held.contains(id) {
                let oldest = by_kind.entry(request.kind).or_insert(*started_at);
                *oldest = (*oldest).min(*started_at);
            }
        }
        by_kind
    }

    /// Drops the requests of a closed connection.
    pub(super) fn disconnected(&mut self, connection: ConnectionId) {
        self.held.extract_if(connection.requests(), |_| true).for_each(drop);
        self.deferred.extract_if(connection.requests(), |_, _| true).for_each(drop);
    }
}

impl MeasuredRequest {
    /// Records the times of a request, and the error codes of its response, which starts at index `start` of
    /// the sink's bytes. `local_time` was spent in the handler, and `remote_time` in waiting afterwards.
    fn complete(
        self,
        cx: &mut ShardContext,
        (sink, start): (&ResponseSink, usize),
        (local_time, remote_time): (Duration, Duration),
        now: Monotonic,
    ) {
        let times = cx.metrics.requests.kind_mut(self.kind);
        times.total_time.record(local_time.saturating_add(remote_time));
        times.local_time.record(local_time);
        times.remote_time.record(remote_time);
        times.throttle_time.record(sink.muted_until.map_or(Duration::ZERO, |until| until.since(now)));

        if !self.is_counted_by_handler
            && let Some(response) = sink.bytes.get(start..).and_then(|frame| self.decode(frame))
        {
            let codes = error_codes(&response, self.version);
            if let Some(Sender { context, resource }) = self.sender.as_deref() {
                failures::record_response(cx, context, resource.as_ref(), &response, &codes);
                cx.rejections.record_response(context, &response, &codes);
            }
            cx.metrics.requests.count_errors(self.kind.api, codes);
        }
    }

    /// Decodes a response frame. Returns `None` if it is large, or if parts of it are in files.
    fn decode(&self, frame: &[u8]) -> Option<ResponseKind> {
        let (size, frame) = frame.split_first_chunk::<FRAME_LENGTH_SIZE>()?;
        if frame.len() > DECODED_SIZE_MAX || frame.len() != u32::from_be_bytes(*size) as usize {
            return None;
        }

        let mut reader = Reader::new(frame).trusted();
        decode_response_head(&mut reader, self.kind.api, self.version).ok()?;
        ResponseKind::decode(self.kind.api, &mut reader, self.version).ok()
    }

    /// Returns the request for an ApiVersions of an unknown version. As in Kafka it counts as version 0, in
    /// which its response is encoded.
    pub fn of_unknown_version() -> Self {
        Self {
            kind: RequestKind::of(ApiKey::ApiVersions),
            version: 0,
            is_counted_by_handler: false,
            sender: None,
        }
    }
}

/// Counts the delayed requests of the shard's connections.
pub(crate) fn purgatory_sizes(state: &ApiState) -> PurgatorySizes {
    let mut sizes = PurgatorySizes::default();
    for operation in state.purgatory.of_connections() {
        match operation {
            DelayedOperation::Produce(_) => sizes.produce += 1,
            DelayedOperation::Fetch(_) => sizes.fetch += 1,
            DelayedOperation::Share(_) => sizes.share_fetch += 1,
            DelayedOperation::DeleteRecords(_) => sizes.delete_records += 1,
            _ => {}
        }
    }
    sizes
}
