//! The memory that the connections of a shard may hold together: frames that have not arrived whole, requests that wait, and
//! responses that have not left (docs/decisions/0025).
//!
//! Half of the budget is anybody's. When that is taken memory is short, and three rules keep the others going:
//!
//! * The second half is divided evenly. A request that fits into its connection's share waits for nobody.
//! * Larger requests stand in [`Line`], and are read one at a time, beyond the budget if need be.
//! * Whoever holds more than a share, or the turn, has to move: [`Claim::is_overdue`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// Bytes that a connection may hold whatever the others do.
const SHARE_MIN: u64 = 8 * 1024;
/// How long a client may take to move half of what its connection holds, while others wait for the memory.
const CLIENT_PATIENCE: Duration = Duration::from_secs(3);
/// The same whoever is to blame. Clients have given up by then (`request.timeout.ms`).
const PATIENCE: Duration = Duration::from_secs(30);

/// The budget of one shard. All sizes are in bytes.
pub(super) struct Budget {
    max: u64,
    held: Cell<u64>,
    /// The part of `held` that was granted as shares. Invariant: at most half of `max`.
    shared: Cell<u64>,
    connections: Cell<u64>,
    /// By [`Line`].
    queues: [RefCell<Queue>; 2],
}

/// Where a request waits for memory. A Produce keeps its turn until followers have fetched, so they must not stand behind it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Line {
    Produce,
    Others,
}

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
    pub(super) fn new(max: u64) -> Rc<Self> {
        let [held, shared, connections] = Default::default();
        Rc::new(Self { max, held, shared, connections, queues: Default::default() })
    }

    /// Whether connections have to ask before they take more.
    pub(super) fn is_short(&self) -> bool {
        self.held.get() > self.max / 2
    }

    /// Has all who stand in line ask again: shares grow when others leave.
    pub(super) fn wake_all(&self) {
        for queue in &self.queues {
            queue.borrow().waiting.values().for_each(Waker::wake_by_ref);
        }
    }

    fn share(&self) -> u64 {
        (self.max / 2 / self.connections.get().max(1)).max(SHARE_MIN)
    }

    fn is_waited_for(&self) -> bool {
        self.queues.iter().any(|queue| !queue.borrow().waiting.is_empty())
    }

    fn queue(&self, line: Line) -> &RefCell<Queue> {
        &self.queues[line as usize]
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
    budget: Rc<Budget>,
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
    pub(super) fn new(budget: &Rc<Budget>) -> Self {
        budget.connections.update(|count| count + 1);
        let budget = Rc::clone(budget);
        Self { budget, held: 0, shared: 0, place: None, awaited: Awaited::Broker, stall: Stall::default() }
    }

    /// Says how many bytes the connection holds now, and who keeps it from letting them go.
    pub(super) fn set(&mut self, bytes: u64, awaited: Awaited) {
        let was_short = self.budget.is_short();
        self.budget.held.update(|held| held - self.held + bytes);
        (self.held, self.awaited) = (bytes, awaited);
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
            let left = self.budget.max / 2 - (self.budget.shared.get() - self.shared);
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
        self.place.get_or_insert_with(|| (line, self.budget.queue(line).borrow_mut().enter(size, waker)));
        self.has_turn()
    }

    /// Leaves the turn, or the place in line, to the next.
    pub(super) fn leave(&mut self) {
        if let Some((line, ticket)) = self.place.take() {
            self.budget.queue(line).borrow_mut().leave(ticket);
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
            self.budget.held.get() > self.budget.max && self.stall.time_of_client >= PATIENCE
        }
    }

    fn has_turn(&self) -> bool {
        self.place.is_some_and(|(line, ticket)| self.budget.queue(line).borrow().turn == Some(ticket))
    }

    fn set_shared(&mut self, bytes: u64) {
        self.budget.shared.update(|shared| shared - self.shared + bytes);
        self.shared = bytes;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.set(0, Awaited::Broker);
        self.leave();
        self.budget.connections.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests;
