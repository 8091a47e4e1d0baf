//! The broker-wide memory budget of connections. It covers partially received frames, requests in flight and
//! unsent responses (docs/design/limits.md#connection-memory).
//!
//! The first half of the budget is available to any connection. Once it is used up, the budget is under
//! pressure and three rules guarantee progress:
//!
//! * The second half is divided evenly into shares. A request that fits into its connection's share is read
//!   at once, unless the shares in use would then exceed that half. Up to [`SHARE_MIN`], it never waits.
//! * Other requests wait in a queue (see [`QueueKind`]) for that queue's single permit. The permit holder
//!   may read its request even if that exceeds the budget.
//! * A connection that holds more than its share, or a permit, is closed unless it makes progress
//!   ([`Allocation::is_stalled`]). A muted connection is exempt, unless it holds a permit.
//!
//! The rules do not apply to a tenant that the headroom above the first half admits
//! (docs/design/limits.md#tenants). A tenant with many connections would otherwise shrink the shares, and
//! fill the queues, of all others.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use ottla_protocol::budget::{Budget, Reservation, Tenant};

/// Minimum share in bytes. A connection can always hold this much, regardless of the other connections.
const SHARE_MIN: u64 = 8 * 1024;
/// Time within which a client must transfer half of its connection's memory while other requests wait for
/// memory.
const CLIENT_STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The same limit, counting the time spent waiting for the broker too. By then clients have timed out
/// (`request.timeout.ms`).
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection memory budget of a broker. All sizes are in bytes.
///
/// All shards share one budget, because one request per [`QueueKind`] may exceed it. The queues are locked
/// only under pressure.
pub(crate) struct MemoryBudget {
    /// The size of the budget.
    max: u64,
    /// The memory that all connections hold. The holders of permits may take it above `max`.
    held: AtomicU64,
    /// `held` by tenant.
    usage: Budget,
    /// The part of `held` that was granted as shares. At most half of `max`, except for concurrent grants.
    shared: AtomicU64,
    /// Number of open connections, among which the shares are divided.
    connections: AtomicU64,
    /// Indexed by [`QueueKind`].
    queues: [Mutex<Queue>; 2],
}

/// The queue in which a request waits for memory. A Produce request keeps its permit until the followers have
/// fetched its records, so their requests must not wait in the same queue.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueKind {
    Produce,
    Others,
}

const QUEUE_KINDS: [QueueKind; 2] = [QueueKind::Produce, QueueKind::Others];

/// The party that keeps a connection from releasing its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitingFor {
    /// The client has to send the rest of a request, or read a response.
    Client,
    /// The broker has to grant memory, or complete a request.
    Broker,
    /// The connection is muted until its client's throttle time is over.
    Quota,
}

/// A fair queue: requests get the permit in the order in which they would finish if all were read
/// concurrently. Small requests overtake large ones, but cannot starve them.
#[derive(Default)]
struct Queue {
    /// Bytes that each request would have received so far under concurrent reading.
    virtual_time: u64,
    /// Number of requests that have entered the queue. It breaks ties in favor of the earlier request.
    arrivals: u64,
    /// The one request that may be read beyond the budget.
    permit_holder: Option<Ticket>,
    /// Invariant: empty if `permit_holder` is `None`.
    waiting: BTreeMap<Ticket, Waker>,
}

/// A request's place in a [`Queue`]. The fields are in the order in which tickets are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    /// The `virtual_time` at which the request would be complete.
    virtual_end: u64,
    arrival: u64,
    size: u64,
}

impl MemoryBudget {
    pub(crate) fn new(max: u64, usage: Budget) -> Arc<Self> {
        let [held, shared, connections] = Default::default();
        Arc::new(Self { max, held, usage, shared, connections, queues: Default::default() })
    }

    /// Returns `true` if more than half of the budget is in use. Connections then need a share or a permit to
    /// read.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.held.load(Relaxed) > self.max / 2
    }

    /// Wakes all queued connections to retry, because shares grow when other connections close.
    pub(crate) fn wake_all(&self) {
        for kind in QUEUE_KINDS {
            self.queue(kind).waiting.values().for_each(Waker::wake_by_ref);
        }
    }

    /// Returns the memory that each connection may hold under pressure without a permit.
    fn share(&self) -> u64 {
        (self.max / 2 / self.connections.load(Relaxed).max(1)).max(SHARE_MIN)
    }

    fn has_waiters(&self) -> bool {
        QUEUE_KINDS.into_iter().any(|kind| !self.queue(kind).waiting.is_empty())
    }

    fn queue(&self, kind: QueueKind) -> MutexGuard<'_, Queue> {
        self.queues[kind as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Adds a request of `size` bytes. It gets the permit at once if that is free.
    fn enqueue(&mut self, size: u64, waker: &Waker) -> Ticket {
        self.arrivals += 1;
        let ticket = Ticket { virtual_end: self.virtual_time + size, arrival: self.arrivals, size };

        if self.permit_holder.is_none() {
            debug_assert!(self.waiting.is_empty(), "a request waits although the permit is free");
            self.permit_holder = Some(ticket);
        } else {
            self.waiting.insert(ticket, waker.clone());
        }
        ticket
    }

    /// Removes a request. If it held the permit, the waiting request that would finish first gets it.
    fn dequeue(&mut self, ticket: Ticket) {
        if self.waiting.remove(&ticket).is_some() {
            return;
        }
        debug_assert_eq!(self.permit_holder, Some(ticket), "a ticket that does not wait holds the permit");

        // Under concurrent reading, the holder's bytes would have been divided among all requests. For
        // example, after a request of 90 bytes with two others waiting, each would have received 30.
        self.virtual_time += ticket.size.div_ceil(self.waiting.len() as u64 + 1);

        self.permit_holder = None;
        if let Some((next, waker)) = self.waiting.pop_first() {
            self.permit_holder = Some(next);
            waker.wake();
        }
    }
}

/// The memory that one connection holds in the budget. Dropping it releases the memory and any permit.
pub(crate) struct Allocation {
    budget: Arc<MemoryBudget>,
    held: u64,
    /// `held`, charged to the connection's tenant.
    usage: Reservation,
    /// This connection's part of [`MemoryBudget::shared`].
    shared: u64,
    /// The connection's place in a queue, while it waits for the permit or holds it.
    queue_entry: Option<(QueueKind, Ticket)>,
    waiting_for: WaitingFor,
    stall: Stall,
}

/// Bytes transferred and time elapsed since a connection last made enough progress.
#[derive(Default)]
struct Stall {
    transferred: u64,
    /// The elapsed time, whichever party the connection has waited for.
    time: Duration,
    /// The part of `time` in which it has waited for the client.
    client_time: Duration,
}

impl Allocation {
    pub(crate) fn new(budget: &Arc<MemoryBudget>) -> Self {
        budget.connections.fetch_add(1, Relaxed);
        let budget = Arc::clone(budget);
        Self {
            usage: budget.usage.reserve(0),
            budget,
            held: 0,
            shared: 0,
            queue_entry: None,
            waiting_for: WaitingFor::Broker,
            stall: Stall::default(),
        }
    }

    /// Charges the connection to `tenant`.
    pub(crate) fn set_tenant(&mut self, tenant: &Tenant) {
        self.usage.transfer(&self.budget.usage.of(tenant));
    }

    /// Returns `true` if the connection needs a share or a permit to read.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.budget.is_under_pressure() && !self.usage.budget().admits(1, (self.budget.max / 2) as usize)
    }

    /// Sets the number of bytes that the connection holds, and the party that it is waiting for.
    pub(crate) fn set(&mut self, bytes: u64, waiting_for: WaitingFor) {
        self.waiting_for = waiting_for;

        // A muted connection does not read, so it must not keep others waiting for the permit. It keeps the
        // permit only if it holds more than its share. Otherwise each holder in turn could exceed the budget
        // and be muted, and the budget would have no bound.
        if waiting_for == WaitingFor::Quota && (bytes <= self.budget.share() || !self.has_permit()) {
            self.dequeue();
        }

        if bytes == self.held {
            return;
        }

        // Atomic addition wraps, so one operation serves both directions.
        let was_under_pressure =
            self.budget.held.fetch_add(bytes.wrapping_sub(self.held), Relaxed) > self.budget.max / 2;
        self.held = bytes;
        self.usage.resize(bytes as usize);
        self.set_shared(self.shared.min(bytes));

        if was_under_pressure && !self.budget.is_under_pressure() {
            self.budget.wake_all();
        }
    }

    /// Records that `bytes` were received or sent.
    pub(crate) fn record_transfer(&mut self, bytes: u64) {
        self.stall.transferred += bytes;
    }

    /// Reserves `more` additional bytes from the connection's share. Returns `true` if they fit; the
    /// connection then leaves its queue.
    pub(crate) fn try_reserve_share(&mut self, more: u64) -> bool {
        let total = self.held + more;

        // Up to `SHARE_MIN` always fits, and does not count as a share.
        if total > SHARE_MIN {
            // Other connections may still hold the larger shares that were granted when there were fewer
            // connections.
            let available =
                (self.budget.max / 2).saturating_sub(self.budget.shared.load(Relaxed) - self.shared);
            if total > self.budget.share().min(available) {
                return false;
            }
            self.set_shared(total);
        }

        self.dequeue();
        true
    }

    /// Returns `true` if the connection holds the permit of the queue. Otherwise its request of `size` bytes
    /// is queued, and `waker` is woken when it gets the permit.
    pub(crate) fn try_acquire_permit(&mut self, kind: QueueKind, size: u64, waker: &Waker) -> bool {
        self.queue_entry.get_or_insert_with(|| (kind, self.budget.queue(kind).enqueue(size, waker)));
        self.has_permit()
    }

    /// Leaves the queue, and passes the permit to the next request if this connection held it.
    pub(crate) fn dequeue(&mut self) {
        if let Some((kind, ticket)) = self.queue_entry.take() {
            self.budget.queue(kind).dequeue(ticket);
        }
    }

    /// Accounts for `elapsed` more time under pressure. Returns `true` if the connection must be closed to
    /// free memory for other connections.
    pub(crate) fn is_stalled(&mut self, elapsed: Duration) -> bool {
        let is_over_share = self.held > self.budget.share()
            && self.waiting_for != WaitingFor::Quota
            && self.is_under_pressure();
        let blocks_others = is_over_share || self.has_permit();

        // The stall ends if the connection blocks no others, or has transferred half of its memory.
        if !blocks_others || self.stall.transferred >= self.held / 2 {
            self.stall = Stall::default();
            return false;
        }

        self.stall.time += elapsed;
        if self.waiting_for == WaitingFor::Client {
            self.stall.client_time += elapsed;
        }

        // Without waiting requests there is no hurry: only a budget that is exceeded closes a connection.
        if self.budget.has_waiters() {
            self.stall.client_time >= CLIENT_STALL_TIMEOUT || self.stall.time >= STALL_TIMEOUT
        } else {
            self.budget.held.load(Relaxed) > self.budget.max && self.stall.client_time >= STALL_TIMEOUT
        }
    }

    fn has_permit(&self) -> bool {
        self.queue_entry.is_some_and(|(kind, ticket)| self.budget.queue(kind).permit_holder == Some(ticket))
    }

    fn set_shared(&mut self, bytes: u64) {
        if bytes != self.shared {
            self.budget.shared.fetch_add(bytes.wrapping_sub(self.shared), Relaxed);
            self.shared = bytes;
        }
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        self.set(0, WaitingFor::Broker);
        self.dequeue();
        self.budget.connections.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
