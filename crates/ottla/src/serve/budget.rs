//! The memory that the connections of all shards may hold together: frames that have not arrived whole, requests that wait, and
//! responses that have not left (docs/decisions/0025).
//!
//! Half of the budget is anybody's. When that is taken memory is short, and three rules keep the others going:
//!
//! * The second half is divided evenly. A request that fits into its connection's share waits for nobody.
//! * Larger requests stand in [`Line`], and are read one at a time, beyond the budget if need be.
//! * Whoever holds more than a share, or the turn, has to move: [`Claim::is_overdue`].

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

/// Bytes that a connection may hold whatever the others do.
const SHARE_MIN: u64 = 8 * 1024;
/// How long a client may take to move half of what its connection holds, while others wait for the memory.
const CLIENT_PATIENCE: Duration = Duration::from_secs(3);
/// The same whoever is to blame. Clients have given up by then (`request.timeout.ms`).
const PATIENCE: Duration = Duration::from_secs(30);

/// The connection memory of a broker. All sizes are in bytes.
///
/// The shards share it, because one request of each [`Line`] may exceed it. The queues are locked only while memory
/// is short.
pub(super) struct Budget {
    max: u64,
    held: AtomicU64,
    /// The part of `held` that was granted as shares. At most half of `max`, except for concurrent grants.
    shared: AtomicU64,
    connections: AtomicU64,
    /// By [`Line`].
    queues: [Mutex<Queue>; 2],
}

/// Where a request waits for memory. A Produce keeps its turn until followers have fetched, so they must not stand behind it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Line {
    Produce,
    Others,
}

const LINES: [Line; 2] = [Line::Produce, Line::Others];

/// Whom a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// To send the rest of a request, or to take a response.
    Client,
    /// For memory, or for a response.
    Broker,
}

/// A fair queue: requests take turns in the order in which they would end if all were read side by side. So small ones pass large
/// ones, but not for ever.
#[derive(Default)]
struct Queue {
    /// Bytes that each would have got by now.
    virtual_time: u64,
    arrivals: u64,
    turn: Option<Ticket>,
    /// Invariant: empty if it is nobody's turn.
    waiting: BTreeMap<Ticket, Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Ticket {
    virtual_end: u64,
    arrival: u64,
    size: u64,
}

impl Budget {
    pub(super) fn new(max: u64) -> Arc<Self> {
        let [held, shared, connections] = Default::default();
        Arc::new(Self { max, held, shared, connections, queues: Default::default() })
    }

    /// Whether connections have to ask before they take more.
    pub(super) fn is_short(&self) -> bool {
        self.held.load(Relaxed) > self.max / 2
    }

    /// Has all who stand in line ask again: shares grow when others leave.
    pub(super) fn wake_all(&self) {
        for line in LINES {
            self.queue(line).waiting.values().for_each(Waker::wake_by_ref);
        }
    }

    fn share(&self) -> u64 {
        (self.max / 2 / self.connections.load(Relaxed).max(1)).max(SHARE_MIN)
    }

    fn is_waited_for(&self) -> bool {
        LINES.into_iter().any(|line| !self.queue(line).waiting.is_empty())
    }

    fn queue(&self, line: Line) -> MutexGuard<'_, Queue> {
        self.queues[line as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn enter(&mut self, size: u64, waker: &Waker) -> Ticket {
        self.arrivals += 1;
        let ticket = Ticket { virtual_end: self.virtual_time + size, arrival: self.arrivals, size };
        if *self.turn.get_or_insert(ticket) != ticket {
            self.waiting.insert(ticket, waker.clone());
        }
        ticket
    }

    fn leave(&mut self, ticket: Ticket) {
        if self.waiting.remove(&ticket).is_some() {
            return;
        }
        self.virtual_time += ticket.size.div_ceil(self.waiting.len() as u64 + 1);
        self.turn = self.waiting.pop_first().map(|(next, waker)| {
            waker.wake();
            next
        });
    }
}

/// One connection's part of the budget.
pub(super) struct Claim {
    budget: Arc<Budget>,
    held: u64,
    /// Its part of [`Budget::shared`].
    shared: u64,
    place: Option<(Line, Ticket)>,
    awaited: Awaited,
    stall: Stall,
}

/// What has happened since a connection was last found to move.
#[derive(Default)]
struct Stall {
    moved: u64,
    time: Duration,
    time_of_client: Duration,
}

impl Claim {
    pub(super) fn new(budget: &Arc<Budget>) -> Self {
        budget.connections.fetch_add(1, Relaxed);
        let budget = Arc::clone(budget);
        Self { budget, held: 0, shared: 0, place: None, awaited: Awaited::Broker, stall: Stall::default() }
    }

    /// Says how many bytes the connection holds now, and who keeps it from letting them go.
    pub(super) fn set(&mut self, bytes: u64, awaited: Awaited) {
        self.awaited = awaited;
        if bytes == self.held {
            return;
        }
        // Atomic addition wraps, so one operation serves both directions.
        let was_short =
            self.budget.held.fetch_add(bytes.wrapping_sub(self.held), Relaxed) > self.budget.max / 2;
        self.held = bytes;
        self.set_shared(self.shared.min(bytes));
        if was_short && !self.budget.is_short() {
            self.budget.wake_all();
        }
    }

    /// So many bytes have come in or left.
    pub(super) fn moved(&mut self, bytes: u64) {
        self.stall.moved += bytes;
    }

    /// Takes so many more bytes from the connection's share, if they fit. Then it needs no turn.
    pub(super) fn take_from_share(&mut self, more: u64) -> bool {
        let wanted = self.held + more;
        if wanted > SHARE_MIN {
            // Others may still have the larger shares of a time with fewer connections.
            let left = (self.budget.max / 2).saturating_sub(self.budget.shared.load(Relaxed) - self.shared);
            if wanted > self.budget.share().min(left) {
                return false;
            }
            self.set_shared(wanted);
        }
        self.leave();
        true
    }

    /// Whether it is the turn of a request of this size. If not it stands in line, and is woken when it is.
    pub(super) fn take_turn(&mut self, line: Line, size: u64, waker: &Waker) -> bool {
        self.place.get_or_insert_with(|| (line, self.budget.queue(line).enter(size, waker)));
        self.has_turn()
    }

    /// Leaves the turn, or the place in line, to the next.
    pub(super) fn leave(&mut self) {
        if let Some((line, ticket)) = self.place.take() {
            self.budget.queue(line).leave(ticket);
        }
    }

    /// Memory has been short for so much longer. Returns whether the connection has to be closed for the sake of the others.
    pub(super) fn is_overdue(&mut self, passed: Duration) -> bool {
        let is_in_the_way = self.held > self.budget.share() || self.has_turn();
        if !is_in_the_way || self.stall.moved >= self.held / 2 {
            self.stall = Stall::default();
            return false;
        }
        self.stall.time += passed;
        if self.awaited == Awaited::Client {
            self.stall.time_of_client += passed;
        }
        if self.budget.is_waited_for() {
            self.stall.time_of_client >= CLIENT_PATIENCE || self.stall.time >= PATIENCE
        } else {
            self.budget.held.load(Relaxed) > self.budget.max && self.stall.time_of_client >= PATIENCE
        }
    }

    fn has_turn(&self) -> bool {
        self.place.is_some_and(|(line, ticket)| self.budget.queue(line).turn == Some(ticket))
    }

    fn set_shared(&mut self, bytes: u64) {
        if bytes != self.shared {
            self.budget.shared.fetch_add(bytes.wrapping_sub(self.shared), Relaxed);
            self.shared = bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.set(0, Awaited::Broker);
        self.leave();
        self.budget.connections.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
