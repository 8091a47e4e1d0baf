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
    claim: Claim,
    woken: Arc<Woken>,
}

impl Connection {
    fn of(budget: &Arc<Budget>) -> Self {
        Self { claim: Claim::new(budget), woken: Arc::default() }
    }

    fn asks(&mut self, line: Line, size: u64) -> bool {
        self.claim.take_turn(line, size, &Waker::from(Arc::clone(&self.woken)))
    }

    fn was_woken(&self) -> bool {
        self.woken.0.swap(false, Ordering::Relaxed)
    }

    /// After how many seconds it is closed if it moves so many bytes in each.
    fn closed_after(&mut self, moved: u64) -> Option<u32> {
        (1..100).find(|_| {
            self.claim.moved(moved);
            self.claim.is_overdue(Duration::from_secs(1))
        })
    }
}

/// Four connections with shares of 10 MB. The first holds so much that memory is short.
fn short() -> (Arc<Budget>, [Connection; 4]) {
    let budget = Budget::new(80 * MB);
    let mut connections = [(); 4].map(|()| Connection::of(&budget));
    connections[0].claim.set(40 * MB, Awaited::Client);
    assert!(!budget.is_short());
    connections[0].claim.set(41 * MB, Awaited::Client);
    assert!(budget.is_short());
    (budget, connections)
}

#[test]
fn everybody_has_a_share_whatever_the_others_hold() {
    let (_, [mut a, mut b, _c, _d]) = short();
    a.claim.set(500 * MB, Awaited::Client);
    assert!(!a.claim.take_from_share(1));
    assert!(!b.claim.take_from_share(10 * MB + 1));
    assert!(b.claim.take_from_share(10 * MB));
}

#[test]
fn shares_stay_within_the_budget_while_connections_are_added() {
    let (budget, _first) = short();
    let mut later = Vec::new();
    for _ in 0..100 {
        let mut connection = Connection::of(&budget);
        if connection.claim.take_from_share(budget.share()) {
            connection.claim.set(budget.share(), Awaited::Client);
        }
        later.push(connection);
    }
    assert!((80 * MB..=81 * MB).contains(&budget.held.load(Relaxed)), "{}", budget.held.load(Relaxed));
    assert!(Connection::of(&budget).claim.take_from_share(SHARE_MIN), "small requests always go on");
    drop(later);
    assert_eq!(budget.shared.load(Relaxed), 0);
}

#[test]
fn large_requests_go_on_one_at_a_time_the_smaller_first() {
    let (_, [_a, mut b, mut c, mut d]) = short();
    assert!(b.asks(Line::Produce, 50 * MB));
    assert!(!c.asks(Line::Produce, 50 * MB) && !d.asks(Line::Produce, 20 * MB));
    b.claim.leave();
    assert_eq!([c.was_woken(), d.was_woken()], [false, true]);
    assert!(!c.asks(Line::Produce, 50 * MB) && d.asks(Line::Produce, 20 * MB));
    drop(d);
    assert!(c.was_woken() && c.asks(Line::Produce, 50 * MB));
}

#[test]
fn the_largest_request_is_not_passed_for_ever() {
    let (_, [_a, mut large, mut small, mut next]) = short();
    assert!(small.asks(Line::Produce, 15 * MB));
    let turns = (0..100).find(|_| {
        let has_turn = large.asks(Line::Produce, 60 * MB);
        next.asks(Line::Produce, 15 * MB);
        small.claim.leave();
        std::mem::swap(&mut small, &mut next);
        has_turn
    });
    assert_eq!(turns, Some(10));
}

#[test]
fn followers_do_not_stand_behind_the_producers_who_wait_for_them() {
    let (_, [mut producer, mut follower, _c, _d]) = short();
    assert!(producer.asks(Line::Produce, 50 * MB) && follower.asks(Line::Others, 20 * MB));
}

#[test]
fn when_there_is_room_again_everybody_is_woken() {
    let (budget, [a, mut b, mut c, mut d]) = short();
    assert_eq!([&mut b, &mut c, &mut d].map(|it| it.asks(Line::Others, 20 * MB)), [true, false, false]);
    drop(a);
    assert!(c.was_woken() && d.was_woken() && !budget.is_short());
}

#[test]
fn who_holds_what_others_wait_for_has_to_move() {
    for (held, awaited, moved, closed_after) in [
        (12 * MB, Awaited::Client, 0, Some(3)),
        (12 * MB, Awaited::Client, 1000, Some(3)),
        (12 * MB, Awaited::Client, 2 * MB, None),
        (12 * MB, Awaited::Broker, 0, Some(30)),
        (10 * MB, Awaited::Client, 0, None),
    ] {
        let (_, [_a, mut b, mut c, mut d]) = short();
        assert!(c.asks(Line::Produce, 20 * MB) && !d.asks(Line::Produce, 20 * MB));
        b.claim.set(held, awaited);
        assert_eq!(b.closed_after(moved), closed_after, "{held} bytes, {awaited:?}, {moved} a second");
        c.claim.set(SHARE_MIN, Awaited::Client);
        assert_eq!(c.closed_after(1), Some(3), "it holds little, but the turn");
    }
}

#[test]
fn a_slow_client_that_is_in_nobodys_way_is_left_alone_within_the_budget() {
    let (_, [mut a, _b, _c, _d]) = short();
    assert_eq!(a.closed_after(1), None);
    let (_, [mut a, _b, _c, _d]) = short();
    a.claim.set(81 * MB, Awaited::Client);
    assert_eq!(a.closed_after(1), Some(30));
}
