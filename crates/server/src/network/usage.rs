//! The usage of each connection, and the pages in which a shard reports it to the monitor.

use std::cell::Cell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::request::ConnectionId;
use ottla_broker::request::connection::ClientSoftware;
use ottla_broker::security::Principal;
use ottla_broker::shard::Shard;
use ottla_broker::telemetry::TelemetryQueue;
use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::time::Monotonic;

use super::connection::Mailbox;

/// Maximum number of open connections in a page, so that a page delays a shard only briefly.
const PAGE_CONNECTIONS_MAX: usize = 1024;
/// Maximum number of closed connections that a shard keeps until the next sample.
const CLOSED_CONNECTIONS_MAX: usize = 512;
/// Maximum size in bytes of a reported client id. The protocol allows 32 KiB.
const CLIENT_ID_SIZE_MAX: usize = 255;

/// The work that a client has caused in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usage {
    pub request_count: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Time for which quotas muted the client.
    pub throttle_time: Duration,
}

/// The counters of one connection since it was opened. Each costs a request one addition.
pub(super) struct Counters {
    pub request_count: Cell<u64>,
    pub bytes_in: Cell<u64>,
    pub bytes_out: Cell<u64>,
    opened_at: Monotonic,
    /// The totals in the previous sample.
    sampled: Cell<Usage>,
}

/// One connection at the time of a sample.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionSample {
    /// The client id of its latest request, after [`reported_client_id`].
    pub client_id: Arc<str>,
    /// `None` before a SASL login has completed, and before the first request.
    pub principal: Option<Principal>,
    pub address: SocketAddr,
    pub listener: Arc<str>,
    pub software: ClientSoftware,
    pub opened_at: Monotonic,
    /// `true` if another broker replicates or sends heartbeats on it.
    pub is_inter_broker: bool,
    /// The usage since `opened_at`.
    pub total: Usage,
    /// The usage since the previous sample.
    pub recent: Usage,
    /// The quota of its latest throttle time.
    pub throttled_by: Option<ClientQuotaType>,
}

/// A part of a shard's connections.
#[derive(Default)]
pub(crate) struct ConnectionPage {
    pub open: Vec<ConnectionSample>,
    /// The rest of the sample, if this page is the last one.
    pub end: Option<SampleEnd>,
}

/// The events on a shard since the previous sample.
pub(crate) struct SampleEnd {
    pub closed: Vec<ConnectionSample>,
    pub telemetry: TelemetryQueue,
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
        mailboxes: &HashMap<ConnectionId, Rc<Mailbox>>,
        shard: &mut Shard,
        now: Monotonic,
    ) -> ConnectionPage {
        if is_first {
            self.remaining = mailboxes.keys().copied().collect();
        }
        let ids = self.remaining.drain(self.remaining.len().saturating_sub(PAGE_CONNECTIONS_MAX)..);
        let open = ids.filter_map(|id| Some(sample(mailboxes.get(&id)?, shard, now))).collect();
        let end = self.remaining.is_empty().then(|| SampleEnd {
            closed: std::mem::take(&mut self.closed),
            telemetry: shard.take_telemetry(),
        });
        ConnectionPage { open, end }
    }

    /// Keeps the last usage of a connection, so that short connections count too.
    pub fn on_closed(&mut self, mailbox: &Mailbox, shard: &Shard, now: Monotonic) {
        if self.closed.len() < CLOSED_CONNECTIONS_MAX {
            self.closed.extend(Some(sample(mailbox, shard, now)).filter(|it| it.principal.is_some()));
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
            sampled: Cell::default(),
        }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.request_count += other.request_count;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.throttle_time += other.throttle_time;
    }
}

/// Returns a client id as the monitor reports it: empty if it is null, and truncated if it is long.
pub(crate) fn reported_client_id(id: Option<&Arc<str>>) -> Arc<str> {
    match id {
        Some(id) if id.len() <= CLIENT_ID_SIZE_MAX => Arc::clone(id),
        Some(id) => format!("{}…", &id[..id.floor_char_boundary(CLIENT_ID_SIZE_MAX)]).into(),
        None => Arc::default(),
    }
}

fn sample(mailbox: &Mailbox, shard: &Shard, now: Monotonic) -> ConnectionSample {
    let (state, counters) = (mailbox.state.borrow(), &mailbox.counters);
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
    }
}
