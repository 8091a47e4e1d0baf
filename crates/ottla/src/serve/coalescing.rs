//! Produce requests of one connection that wait for the next ones, where processors are short.
//!
//! ```text
//!   arrive     1     2   3      4        5    6
//!              └─────┴───┴──────┤        └────┴─ silence ─┤
//!   handled                     1 2 3 4                   5 6
//! ```
//! Requests that are handled together share a round trip to each follower, or a sync, and one send of their responses. That is worth
//! it only while their producer goes on without an answer; one that turns out to wait for us is left alone (docs/decisions/0026).

use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// So many requests are enough: an idempotent producer has at most five under way.
pub(super) const REQUESTS_MAX: usize = 4;
/// A producer that is silent for so many of its usual gaps is taken to wait.
const SILENT_GAPS: u32 = 5;
/// Such a silence counts so many times: it is the producer's time that was lost.
const SILENCE_PRICE: u32 = 3;
/// Waits that brought a request pay for those that brought none. They are saved up to so many of the longest wait.
const CREDIT_MAX: u32 = 10;
/// How long a producer is left alone when there is nothing left to pay with, in the same unit: twice as long each time, until
/// waiting has paid again.
const REST_MIN: u32 = 5;
const REST_MAX: u32 = 1000;

/// What is known of one producer's pace, and what of it waits.
#[derive(Debug)]
pub(super) struct Coalescing {
    wait_max: Duration,
    /// Most requests that it has had under way at once.
    depth: usize,
    /// The usual time between two requests that do not wait for each other.
    gap: Duration,
    credit: Duration,
    rests_until: Monotonic,
    next_rest: u32,
    held: Option<Held>,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    count: usize,
    first_at: Monotonic,
    last_at: Monotonic,
}

impl Coalescing {
    /// No request waits for longer than `wait_max`.
    pub(super) fn new(wait_max: Duration) -> Self {
        let gap = wait_max / SILENT_GAPS;
        Self {
            wait_max,
            depth: 0,
            gap,
            credit: wait_max * SILENCE_PRICE,
            rests_until: Monotonic(0),
            next_rest: REST_MIN,
            held: None,
        }
    }

    /// So many requests wait for their responses.
    pub(super) fn note_depth(&mut self, depth: usize) {
        self.depth = self.depth.max(depth);
    }

    /// Whether the producer is one whose requests may wait.
    pub(super) fn applies(&self, now: Monotonic) -> bool {
        self.wanted() > 1 && self.rests_until <= now && !self.wait_max.is_zero()
    }

    /// So many whole requests have arrived, and are not handled. Until when they wait; `None` if it is time to [release](Self::release) them.
    pub(super) fn hold(&mut self, count: usize, now: Monotonic) -> Option<Monotonic> {
        let wanted = self.wanted();
        let held = self.held.get_or_insert(Held { count, first_at: now, last_at: now });
        if count > held.count {
            let gap = now.since(held.last_at).min(self.wait_max);
            self.gap = (self.gap * 15 + gap) / 16;
            self.credit = (self.credit + gap).min(self.wait_max * CREDIT_MAX);
            if self.credit == self.wait_max * CREDIT_MAX {
                self.next_rest = REST_MIN;
            }
            (held.count, held.last_at) = (count, now);
        }
        if count >= wanted {
            return None;
        }
        let until = (held.first_at + self.wait_max).min(held.last_at + self.gap * SILENT_GAPS);
        if now < until {
            return Some(until);
        }
        let in_vain = until.since(held.last_at);
        // Timers are coarse: a short silence lasts longer than it was meant to.
        let is_silent = in_vain >= self.gap * SILENT_GAPS;
        let price =
            if is_silent { now.since(held.last_at).min(self.wait_max) * SILENCE_PRICE } else { in_vain };
        match self.credit.checked_sub(price) {
            Some(left) => self.credit = left,
            None => self.rest(now),
        }
        None
    }

    /// What has waited is handled. Returns whether it is more than one request.
    pub(super) fn release(&mut self) -> bool {
        self.held.take().is_some_and(|held| held.count > 1)
    }

    /// Leaves the producer alone for a while. Its pace is learnt anew afterwards.
    fn rest(&mut self, now: Monotonic) {
        let rests_until = now + self.wait_max * self.next_rest;
        let next_rest = (2 * self.next_rest).min(REST_MAX);
        *self = Self { depth: self.depth, rests_until, next_rest, ..Self::new(self.wait_max) };
    }

    /// One less than the producer can do without an answer.
    fn wanted(&self) -> usize {
        self.depth.saturating_sub(1).min(REQUESTS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MAX: Duration = Duration::from_millis(10);

    fn at(millis: u64) -> Monotonic {
        Monotonic(0) + Duration::from_millis(millis)
    }

    fn of_depth(depth: usize) -> Coalescing {
        let mut coalescing = Coalescing::new(WAIT_MAX);
        coalescing.note_depth(depth);
        coalescing
    }

    #[test]
    fn a_producer_keeps_room_for_one_more_request() {
        for (depth, together) in [(1, 1), (2, 1), (3, 2), (5, 4), (100, 4)] {
            let mut coalescing = of_depth(depth);
            assert_eq!(coalescing.applies(at(0)), together > 1, "depth {depth}");
            assert_eq!((1..=100).find(|count| coalescing.hold(*count, at(0)).is_none()), Some(together));
        }
    }

    #[test]
    fn the_longest_wait_counts_from_the_first_request() {
        let mut coalescing = of_depth(5);
        assert!(coalescing.hold(1, at(0)).is_some());
        assert_eq!(coalescing.hold(2, at(4)), Some(at(10)));
        assert_eq!(coalescing.hold(3, at(9)), Some(at(10)));
        assert_eq!(coalescing.hold(3, at(10)), None);
    }

    #[test]
    fn a_request_that_has_waited_alone_was_not_coalesced() {
        let mut coalescing = of_depth(5);
        for (count, is_coalesced) in [(1, false), (2, true), (4, true)] {
            coalescing.hold(count, at(0));
            assert_eq!(coalescing.release(), is_coalesced, "{count} requests");
            assert!(!coalescing.release(), "they count once");
        }
    }

    #[test]
    fn nothing_waits_where_it_is_switched_off() {
        let mut coalescing = Coalescing::new(Duration::ZERO);
        coalescing.note_depth(5);
        assert!(!coalescing.applies(at(0)));
    }

    /// A minute of a producer that sends a request every millisecond, and waits for the answers after each `run` of them. Returns how
    /// many it has sent, and how often some were handled.
    fn minute_of(run: usize) -> (usize, usize) {
        let mut coalescing = of_depth(5);
        let (mut sent, mut held, mut rounds) = (0, 0, 0);
        for now in (0..60_000).map(at) {
            if held == 0 || sent % run != 0 {
                (sent, held) = (sent + 1, held + 1);
            }
            if !coalescing.applies(now) || coalescing.hold(held, now).is_none() {
                coalescing.release();
                (held, rounds) = (0, rounds + 1);
            }
        }
        (sent, rounds)
    }

    #[test]
    fn a_stream_is_handled_in_fours_and_loses_nothing() {
        assert_eq!(minute_of(usize::MAX), (60_000, 15_000));
    }

    #[test]
    fn a_producer_that_waits_for_answers_loses_little() {
        for run in 1..=200 {
            let (sent, _) = minute_of(run);
            let percent_min = if run < REQUESTS_MAX { 98 } else { 80 };
            assert!(sent >= 600 * percent_min, "{sent} of 60,000 requests in runs of {run}");
        }
    }
}
