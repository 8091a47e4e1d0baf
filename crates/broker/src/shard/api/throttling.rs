//! The quota stage of the request pipeline: charges requests to their clients' quotas, sets the throttle time
//! of their responses, and mutes their connections.
//!
//! | quota | charged | on |
//! |---|---|---|
//! | produced bytes | when the request arrives | the connection's shard |
//! | fetched bytes | when the response is built | the connection's shard |
//! | request time | after the handler, and after each sub-request | the shard that did the work |
//! | request time of the controller | after its decision | the active controller |
//! | mutations | when the request is decided | the active controller |
//!
//! A throttled request is served, and its response is not delayed. Instead the host starts no further request
//! of the connection until [`ResponseSink::muted_until`]. A request without a quota is not tracked here.
//!
//! Another connection of the client would escape that mute, so its request is [held](hold) instead.
//!
//! Source: KIP-219; Kafka `RequestHandlerHelper`, `KafkaApis`, `ThrottledChannel`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::FRAME_LENGTH_SIZE;
use ottla_protocol::produce_view::ProduceView;
use ottla_protocol::throttle_time;
use ottla_protocol::time::Monotonic;

use crate::quota::client::{Meter, QuotaAccount};
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::route::{Quota, route};
use crate::request::{ConnectionId, RequestContext, RequestId, RequestOrigin};
use crate::shard::context::ShardContext;

/// The requests in flight on one shard's connections to which a quota applies.
#[derive(Default)]
pub(crate) struct MeteredRequests {
    requests: BTreeMap<RequestId, MeteredRequest>,
    /// The account for the time of the current input, if that has resumed a request.
    pub resumed: Option<QuotaAccount>,
}

struct MeteredRequest {
    api: ApiKey,
    version: i16,
    time_account: Option<QuotaAccount>,
    fetch_account: Option<QuotaAccount>,
    /// Bytes of a Fetch that were recorded before its response was encoded.
    fetched_records_size: Option<u64>,
    /// End of the longest throttle time so far.
    throttled_until: Monotonic,
    /// The quota with that throttle time.
    throttled_by: ClientQuotaType,
}

/// Returns `true` if any client quota is configured.
pub(super) fn is_enabled(cx: &ShardContext) -> bool {
    use ClientQuotaType::{ControllerMutation, Fetch, Produce, Request};
    [Produce, Fetch, Request, ControllerMutation]
        .into_iter()
        .any(|quota_type| cx.image.client_quotas.has(quota_type))
}

/// Records the time that this shard has spent on a sub-request. The request's own shard applies the throttle
/// time when it responds.
pub(crate) fn record_sub_request(cx: &ShardContext, account: QuotaAccount, time: Duration, now: Monotonic) {
    meter(cx, now).record_request_time(account, time);
}

/// Returns the time until which a request must wait because another connection of its client was throttled,
/// and mutes its connection for as long.
///
/// The first request of a connection under a quota waits for the client's whole throttle time. After that,
/// the connection is muted because of its own requests. So it waits here only if the client is ahead of its
/// quota by more than the [`tolerance`], which those mutes would forget.
pub(super) fn hold(
    cx: &ShardContext,
    connection: &mut ConnectionState,
    context: &RequestContext,
    sink: &mut ResponseSink,
    now: Monotonic,
) -> Option<Monotonic> {
    // The filter also records each quota in the connection, whether or not the request has to wait for it.
    let ends = throttle_ends(cx, context, now).filter(|&(end, quota_type)| {
        let bit = 1 << quota_type as u8;
        let is_new = connection.charged_quotas & bit == 0;
        connection.charged_quotas |= bit;
        end > now + if is_new { Duration::ZERO } else { tolerance(cx) }
    });
    let (end, quota_type) = ends.max_by_key(|(end, _)| *end)?;

    sink.muted_until = sink.muted_until.max(Some(end));
    sink.muted_by = Some(quota_type);
    Some(end)
}

/// Returns a later end for the wait of a [held](hold) request, if others that were held with it have used the
/// quota meanwhile.
pub(super) fn hold_again(cx: &ShardContext, context: &RequestContext, now: Monotonic) -> Option<Monotonic> {
    throttle_ends(cx, context, now).map(|(end, _)| end).max().filter(|end| *end > now + tolerance(cx))
}

/// Returns the length of all quota windows together.
fn tolerance(cx: &ShardContext) -> Duration {
    cx.config.quotas.client_windows.size * cx.config.quotas.client_windows.count
}

/// Returns the end of the client's throttle time for each quota that can hold a request.
fn throttle_ends(
    cx: &ShardContext,
    context: &RequestContext,
    now: Monotonic,
) -> impl Iterator<Item = (Monotonic, ClientQuotaType)> {
    let bytes = match context.api_key {
        ApiKey::Produce => Some(ClientQuotaType::Produce),
        ApiKey::ShareFetch => Some(ClientQuotaType::Fetch),
        // A throttled Fetch gets no records anyway.
        _ => None,
    };
    bytes.into_iter().chain([ClientQuotaType::Request]).filter_map(move |quota_type| {
        let account = QuotaAccount::find(&cx.image.client_quotas, quota_type, context)?;
        Some((meter(cx, now).throttled_until(quota_type, account), quota_type))
    })
}

impl MeteredRequests {
    /// Makes the time of the current input count toward the quota of `request`, which it resumes.
    pub(super) fn on_resumed(&mut self, request: RequestId) {
        self.resumed = self.requests.get(&request).and_then(|metered| metered.time_account);
    }

    /// Looks up the quotas of a client's request, and charges the `frame_size` bytes of a Produce.
    pub(super) fn begin(
        &mut self,
        cx: &ShardContext,
        RequestOrigin { request, context }: &RequestOrigin,
        frame_size: usize,
        body: &[u8],
        now: Monotonic,
    ) {
        let api = context.api_key;
        let version = context.api_version;
        let quota = route(context.api_key).quota;
        let account = |quota_type| QuotaAccount::find(&cx.image.client_quotas, quota_type, context);
        let account_if = |own: Quota, quota_type| if quota == own { account(quota_type) } else { None };

        // A Produce with `acks=0` has no response, and is exempt from the request time quota.
        let has_response =
            || api != ApiKey::Produce || ProduceView::new(body, 0, version).is_ok_and(|view| view.acks != 0);
        let mut time_account = account(ClientQuotaType::Request);
        if time_account.is_some() && !has_response() {
            time_account = None;
        }
        let fetch_account = account_if(Quota::Fetch, ClientQuotaType::Fetch);

        // Produce requests overlap. If they were charged when they complete, the connection would start
        // many more before it is muted.
        let throttle = account_if(Quota::Produce, ClientQuotaType::Produce)
            .map(|account| meter(cx, now).record_produce(account, frame_size as u64))
            .filter(|throttle| !throttle.is_zero());

        // The request is tracked only if its response may need a throttle time.
        if time_account.is_some() || fetch_account.is_some() || throttle.is_some() || quota == Quota::Mutation
        {
            let throttled_until = now + throttle.unwrap_or_default();
            let fetched_records_size = None;
            let metered = MeteredRequest {
                api,
                version,
                time_account,
                fetch_account,
                fetched_records_size,
                throttled_until,
                throttled_by: ClientQuotaType::Produce,
            };
            self.requests.insert(*request, metered);
        }
    }

    /// Returns the maximum record bytes in the response to a Fetch or ShareFetch. A larger response would be
    /// throttled however long the consumer has waited (KAFKA-9677).
    pub(super) fn fetch_bytes_max(&self, cx: &ShardContext, request: RequestId) -> i32 {
        let account = self.requests.get(&request).and_then(|metered| metered.fetch_account);
        let burst = account.map(|account| account.burst(cx.config.quotas.client_windows).max(1));
        burst.and_then(|burst| i32::try_from(burst).ok()).unwrap_or(i32::MAX)
    }

    /// Charges the records of a Fetch, whose bytes `size` returns, before its response is encoded.
    ///
    /// Errors: the throttle time in milliseconds, if the response must have no partitions.
    pub(super) fn try_charge_fetch(
        &mut self,
        cx: &ShardContext,
        request: RequestId,
        size: impl FnOnce() -> u64,
        now: Monotonic,
    ) -> Result<(), i32> {
        let Some(metered) = self.requests.get_mut(&request) else { return Ok(()) };
        let Some(account) = metered.fetch_account else { return Ok(()) };
        let size = size();
        match meter(cx, now).try_record_fetch(account, size) {
            Ok(throttle) => {
                metered.fetched_records_size = Some(size);
                metered.throttle(ClientQuotaType::Fetch, throttle, now);
                Ok(())
            }
            Err(throttle) => {
                // The empty response is free, so that retries do not keep the bucket from draining.
                metered.fetch_account = None;
                Err(millis(throttle))
            }
        }
    }

    /// Charges `elapsed`, the time for which the pipeline has run, and completes the request unless it is
    /// deferred. Its response starts at index `start` of the sink's bytes.
    ///
    /// Returns the account for the time of the request's sub-requests.
    pub fn on_dispatched(
        &mut self,
        cx: &ShardContext,
        (request, dispatch): (RequestId, Dispatch),
        (sink, start): (&mut ResponseSink, usize),
        elapsed: Duration,
        now: Monotonic,
    ) -> Option<QuotaAccount> {
        let metered = self.requests.get_mut(&request)?;
        let account = metered.time_account;
        if account.is_some() {
            let throttle = metered.request_time_throttle(cx, elapsed, now);
            metered.throttle(ClientQuotaType::Request, throttle, now);
        }

        if dispatch == Dispatch::Deferred {
            metered.mute(sink, now);
        } else if let Some(metered) = self.requests.remove(&request) {
            metered.complete(cx, sink, start, now);
        }
        account
    }

    /// Completes a request whose response was deferred.
    pub fn on_response(
        &mut self,
        cx: &ShardContext,
        request: RequestId,
        response: &mut ResponseSink,
        now: Monotonic,
    ) {
        let Some(mut metered) = self.requests.remove(&request) else { return };
        // Sub-requests and other connections have used the quota meanwhile.
        let throttle = metered.request_time_throttle(cx, Duration::ZERO, now);
        metered.throttle(ClientQuotaType::Request, throttle, now);
        metered.complete(cx, response, 0, now);
    }

    /// Drops the requests of a closed connection.
    pub(super) fn disconnected(&mut self, connection: ConnectionId) {
        self.requests.extract_if(connection.requests(), |_, _| true).for_each(drop);
    }
}

impl MeteredRequest {
    /// Records `time`, and returns the throttle time of the request time quota.
    fn request_time_throttle(&self, cx: &ShardContext, time: Duration, now: Monotonic) -> Duration {
        self.time_account.map_or(Duration::ZERO, |account| meter(cx, now).record_request_time(account, time))
    }

    fn throttle(&mut self, quota_type: ClientQuotaType, time: Duration, now: Monotonic) {
        if now + time > self.throttled_until {
            self.throttled_until = now + time;
            self.throttled_by = quota_type;
        }
    }

    fn mute(&self, sink: &mut ResponseSink, now: Monotonic) {
        if self.throttled_until > now {
            sink.muted_until = sink.muted_until.max(Some(self.throttled_until));
            sink.muted_by = Some(self.throttled_by);
        }
    }

    /// Charges the response at index `start` of the sink's bytes, if any, and sets its throttle time.
    fn complete(mut self, cx: &ShardContext, sink: &mut ResponseSink, start: usize, now: Monotonic) {
        let response =
            sink.bytes.get_mut(start..).and_then(<[u8]>::split_first_chunk_mut::<FRAME_LENGTH_SIZE>);
        if let Some((size, frame)) = response {
            if let Some(account) = self.fetch_account {
                let size = u64::from(u32::from_be_bytes(*size));
                let rest = size.saturating_sub(self.fetched_records_size.unwrap_or(0));
                let throttle = meter(cx, now).record_fetch(account, rest);
                // If the records of a Fetch were charged already, the headers around them throttle only the
                // next request.
                if self.fetched_records_size.is_none() {
                    self.throttle(ClientQuotaType::Fetch, throttle, now);
                }
            }

            // The controller, or the handler of a throttled Fetch, may have set a throttle time already. A
            // Produce response never has one yet, and finding the field in it would require decoding it.
            if self.api != ApiKey::Produce
                && let Some(ms @ 1..) = throttle_time::read(frame, self.api, self.version)
            {
                let quota_type = match route(self.api).quota {
                    Quota::Mutation => ClientQuotaType::ControllerMutation,
                    Quota::Fetch => ClientQuotaType::Fetch,
                    _ => ClientQuotaType::Request,
                };
                let throttle = Duration::from_millis(ms.unsigned_abs().into());
                self.throttle(quota_type, throttle, now);

                // The controller's throttle time for a forwarded request also applies to the client's
                // request time on this broker.
                if let Some(account) = self.time_account
                    && self.api.is_forwardable()
                {
                    meter(cx, now).record_controller_throttle(account, throttle);
                }
            }

            if self.throttled_until > now {
                throttle_time::write(frame, self.api, self.version, millis(self.throttled_until - now));
            }
        }

        self.mute(sink, now);
    }
}

fn meter(cx: &ShardContext, now: Monotonic) -> Meter<'_> {
    Meter { usage: &cx.budgets.client_quotas, windows: cx.config.quotas.client_windows, now }
}

/// Converts a throttle time. It is rounded up, so that the client does not resume before the broker does.
fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX)
}
