//! The usage of each connection, and the pages in which a shard reports it to the monitor.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use ottla_broker::request::ConnectionId;
use ottla_broker::shard::Shard;
use ottla_monitor::usage::{ConnectionPage, ConnectionSample, SampleEnd, Stage, Usage, reported_client_id};
use ottla_protocol::frame::peek_request;
use ottla_protocol::time::Monotonic;
use rustc_hash::FxHashMap;

use super::connection::Mailbox;

/// Maximum number of open connections in a page, so that a page delays a shard only briefly.
const PAGE_CONNECTIONS_MAX: usize = 1024;
/// Maximum number of closed connections that a shard keeps until the next sample.
const CLOSED_CONNECTIONS_MAX: usize = 512;

/// The counters of one connection since it was opened. Each costs a request one addition.
pub(super) struct Counters {
    pub request_count: Cell<u64>,
    pub bytes_in: Cell<u64>,
    pub bytes_out: Cell<u64>,
    pub opened_at: Monotonic,
    /// The start of the frame that has closed the connection, if it was not an acceptable size.
    pub invalid_size_field: Cell<Option<[u8; 4]>>,
    stage: Cell<Stage>,
    /// The totals in the previous sample.
    sampled: Cell<Usage>,
}

/// The progress of the monitor through the connections of one shard.
#[derive(Default)]
pub(crate) struct Sampler {
    /// The connections that the current sample has yet to report.
    remaining: Vec<ConnectionId>,
    closed: Vec<ConnectionSample>,
}

impl Sampler {
    /// Returns the next page. If `is_first`, a new sample starts.
    pub fn next_page(
        &mut self,
        is_first: bool,
        mailboxes: &FxHashMap<ConnectionId, Rc<Mailbox>>,
        shard: &mut Shard,
        now: Monotonic,
    ) -> ConnectionPage {
        if is_first {
            self.remaining = mailboxes.keys().copied().collect();
        }

        // A connection that has closed since the sample started is no longer in `mailboxes`.
        let ids = self.remaining.drain(self.remaining.len().saturating_sub(PAGE_CONNECTIONS_MAX)..);
        let open = ids.filter_map(|id| Some(sample(mailboxes.get(&id)?, shard, now))).collect();

        let mut end = None;
        if self.remaining.is_empty() {
            let closed = std::mem::take(&mut self.closed);
            end = Some(SampleEnd { closed, telemetry: shard.take_telemetry() });
        }
        ConnectionPage { open, end }
    }

    /// Keeps the last usage of a connection, so that short connections count too.
    pub fn on_closed(&mut self, mailbox: &Mailbox, shard: &Shard, now: Monotonic) {
        if self.closed.len() >= CLOSED_CONNECTIONS_MAX {
            return;
        }

        // A connection has no principal if it has sent no request, or has not completed its login.
        let last = sample(mailbox, shard, now);
        if last.principal.is_some() {
            self.closed.push(last);
        }
    }
}

impl Counters {
    pub fn new(opened_at: Monotonic) -> Self {
        let zero = Cell::default;
        Self {
            request_count: zero(),
            bytes_in: zero(),
            bytes_out: zero(),
            opened_at,
            invalid_size_field: Cell::default(),
            stage: Cell::default(),
            sampled: Cell::default(),
        }
    }

    /// Updates the connection's [`Stage`] for a request. The last stage costs one comparison.
    pub fn advance_stage(&self, frame: &[u8]) {
        if self.stage.get() != Stage::Arrived
            && let Some((api, _, _)) = peek_request(frame)
        {
            self.stage.set(self.stage.get().max(Stage::of(api)));
        }
    }
}

/// Returns the connection's usage, in total and since its previous sample, which this one replaces.
fn sample(mailbox: &Mailbox, shard: &Shard, now: Monotonic) -> ConnectionSample {
    let state = mailbox.state.borrow();
    let counters = &mailbox.counters;
    let total = Usage {
        request_count: counters.request_count.get(),
        bytes_in: counters.bytes_in.get(),
        bytes_out: counters.bytes_out.get(),
        throttle_time: mailbox.mute.total_time(now),
    };
    let previous = counters.sampled.replace(total);

    ConnectionSample {
        client_id: reported_client_id(state.client_id()),
        principal: (total.request_count > 0 && !state.is_logging_in()).then(|| state.principal().clone()),
        address: state.remote_addr(),
        listener: Arc::clone(state.listener()),
        software: state.software().clone(),
        opened_at: counters.opened_at,
        is_inter_broker: shard.is_inter_broker(state.id()),
        total,
        recent: Usage {
            request_count: total.request_count - previous.request_count,
            bytes_in: total.bytes_in - previous.bytes_in,
            bytes_out: total.bytes_out - previous.bytes_out,
            throttle_time: total.throttle_time.saturating_sub(previous.throttle_time),
        },
        throttled_by: mailbox.mute.cause(),
        stage: counters.stage.get(),
        certificate: mailbox.certificate.clone(),
    }
}
