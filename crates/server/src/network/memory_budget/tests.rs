//! Tests of the memory budget of connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use super::*;

const MB: u64 = 1_000_000;

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Connection {
    allocation: Allocation,
    woken: Arc<Woken>,
}

impl Connection {
    fn of(budget: &Arc<MemoryBudget>) -> Self {
        Self { allocation: Allocation::new(budget), woken: Arc::default() }
    }

    fn acquire(&mut self, kind: QueueKind, size: u64) -> bool {
        self.allocation.try_acquire_permit(kind, size, &Waker::from(Arc::clone(&self.woken)))
    }

    fn was_woken(&self) -> bool {
        self.woken.0.swap(false, Ordering::Relaxed)
    }

    /// Returns the number of seconds after which the connection is closed if it transfers `bytes_per_second`.
    fn closed_after(&mut self, bytes_per_second: u64) -> Option<u32> {
        (1..100).find(|_| {
            self.allocation.record_transfer(bytes_per_second);
            self.allocation.is_stalled(Duration::from_secs(1))
        })
    }
}

/// Returns four connections with shares of 10 MB. The first holds enough to put the budget under pressure.
fn under_pressure() -> (Arc<MemoryBudget>, [Connection; 4]) {
    let budget = MemoryBudget::new(80 * MB, Budget::default());
    let mut connections = [(); 4].map(|()| Connection::of(&budget));
    connections[0].allocation.set(40 * MB, WaitingFor::Client);
    assert!(!budget.is_under_pressure());
    connections[0].allocation.set(41 * MB, WaitingFor::Client);
    assert!(budget.is_under_pressure());
    (budget, connections)
}

#[test]
fn share_is_available_regardless_of_other_connections() {
    let (_, [mut a, mut b, _c, _d]) = under_pressure();
    a.allocation.set(500 * MB, WaitingFor::Client);
    assert!(!a.allocation.try_reserve_share(1));
    assert!(!b.allocation.try_reserve_share(10 * MB + 1));
    assert!(b.allocation.try_reserve_share(10 * MB));
}

#[test]
fn shares_stay_within_budget_while_connections_are_added() {
    let (budget, _first) = under_pressure();
    let mut later = Vec::new();
    for _ in 0..100 {
        let mut connection = Connection::of(&budget);
        if connection.allocation.try_reserve_share(budget.share()) {
            connection.allocation.set(budget.share(), WaitingFor::Client);
        }
        later.push(connection);
    }
    assert!((80 * MB..=81 * MB).contains(&budget.held.load(Relaxed)), "{}", budget.held.load(Relaxed));
    assert!(Connection::of(&budget).allocation.try_reserve_share(SHARE_MIN), "small requests always fit");
    drop(later);
    assert_eq!(budget.shared.load(Relaxed), 0);
}

#[test]
fn large_requests_get_permit_one_at_a_time_smallest_first() {
    let (_, [_a, mut b, mut c, mut d]) = under_pressure();
    assert!(b.acquire(QueueKind::Produce, 50 * MB));
    assert!(!c.acquire(QueueKind::Produce, 50 * MB) && !d.acquire(QueueKind::Produce, 20 * MB));
    b.allocation.dequeue();
    assert_eq!([c.was_woken(), d.was_woken()], [false, true]);
    assert!(!c.acquire(QueueKind::Produce, 50 * MB) && d.acquire(QueueKind::Produce, 20 * MB));
    drop(d);
    assert!(c.was_woken() && c.acquire(QueueKind::Produce, 50 * MB));
}

#[test]
fn largest_request_is_not_starved() {
    let (_, [_a, mut large, mut small, mut next]) = under_pressure();
    assert!(small.acquire(QueueKind::Produce, 15 * MB));
    let rounds = (0..100).find(|_| {
        let has_permit = large.acquire(QueueKind::Produce, 60 * MB);
        next.acquire(QueueKind::Produce, 15 * MB);
        small.allocation.dequeue();
        std::mem::swap(&mut small, &mut next);
        has_permit
    });
    assert_eq!(rounds, Some(10));
}

#[test]
fn follower_fetch_does_not_queue_behind_produce() {
    let (_, [mut producer, mut follower, _c, _d]) = under_pressure();
    assert!(producer.acquire(QueueKind::Produce, 50 * MB) && follower.acquire(QueueKind::Others, 20 * MB));
}

#[test]
fn queued_connections_are_woken_when_pressure_ends() {
    let (budget, [a, mut b, mut c, mut d]) = under_pressure();
    assert_eq!(
        [&mut b, &mut c, &mut d].map(|it| it.acquire(QueueKind::Others, 20 * MB)),
        [true, false, false]
    );
    drop(a);
    assert!(c.was_woken() && d.was_woken() && !budget.is_under_pressure());
}

#[test]
fn stalled_connection_is_closed_when_others_wait_for_memory() {
    for (held, waiting_for, bytes_per_second, closed_after) in [
        (12 * MB, WaitingFor::Client, 0, Some(3)),
        (12 * MB, WaitingFor::Client, 1000, Some(3)),
        (12 * MB, WaitingFor::Client, 2 * MB, None),
        (12 * MB, WaitingFor::Broker, 0, Some(30)),
        (10 * MB, WaitingFor::Client, 0, None),
    ] {
        let (_, [_a, mut b, mut c, mut d]) = under_pressure();
        assert!(c.acquire(QueueKind::Produce, 20 * MB) && !d.acquire(QueueKind::Produce, 20 * MB));
        b.allocation.set(held, waiting_for);
        assert_eq!(
            b.closed_after(bytes_per_second),
            closed_after,
            "{held} bytes, {waiting_for:?}, {bytes_per_second} a second"
        );
        c.allocation.set(SHARE_MIN, WaitingFor::Client);
        assert_eq!(c.closed_after(1), Some(3), "it holds the permit");
    }
}

#[test]
fn slow_client_without_waiters_is_closed_only_over_budget() {
    let (_, [mut a, _b, _c, _d]) = under_pressure();
    assert_eq!(a.closed_after(1), None);
    let (_, [mut a, _b, _c, _d]) = under_pressure();
    a.allocation.set(81 * MB, WaitingFor::Client);
    assert_eq!(a.closed_after(1), Some(30));
}

#[test]
fn muted_connection_is_not_stalled_and_passes_its_permit_on() {
    let (_, [mut a, mut b, mut c, _d]) = under_pressure();
    assert!(b.acquire(QueueKind::Produce, 20 * MB));
    assert!(!c.acquire(QueueKind::Produce, 20 * MB));
    a.allocation.set(41 * MB, WaitingFor::Quota);
    assert_eq!(a.closed_after(0), None);
    b.allocation.set(20 * MB, WaitingFor::Quota);
    assert!(!c.was_woken(), "the request that the permit granted is still in memory");
    b.allocation.set(0, WaitingFor::Quota);
    assert!(c.was_woken() && c.acquire(QueueKind::Produce, 20 * MB));
}
