//! Retry backoff, per-key order and expiry.

use ottla_coordinator::share_partition::{Backoff, RecordSummary};
use ottla_protocol::time::Timestamp;

use super::*;

const ORDERED: Limits = Limits { is_key_ordered: true, ..LIMITS };
const BACKOFF: Backoff =
    Backoff { first: Duration::from_secs(1), max: Duration::from_secs(3), is_exponential: true };

impl World {
    /// Fetches as one of `member_count` members from a log with one character for each offset: a letter is a
    /// key, and expired if it is a capital; `.` is a null key, and `_` no record. Returns the acquired
    /// offsets.
    fn fetch_keys(&mut self, name: &str, log: &str, member_count: usize) -> Vec<i64> {
        let summary = |(offset, key): (i64, char)| RecordSummary {
            offset: Offset(offset),
            key: if key == '.' { 0 } else { key.to_ascii_lowercase().into() },
            expires_at: Timestamp(if key.is_uppercase() { 5 } else { i64::MAX }),
        };
        let end = Offset(log.len() as i64);
        if let Some((from, _)) = self.partition.wanted_summaries(end, false) {
            let records: Vec<_> = (0..).zip(log.chars()).filter(|it| it.1 != '_').map(summary).collect();
            self.partition.add_summaries(from, end, &records);
        }
        if let Some(write) = self.partition.admit_summarized(Timestamp(5).into()) {
            self.partition.written(write.token, WriteOutcome::Written, self.now);
        }
        let Some(fetch_offset) = self.partition.first_unblocked() else { return Vec::new() };
        let request = Acquire {
            member: name.into(),
            is_record_limit_strict: false,
            batch_size: 500,
            records_max: 500,
            fetch_offset,
            fetched: &[FetchedBatch { first: Offset(0), last: end.plus(-1), is_aborted: false }],
            now: self.now,
        };
        self.partition
            .acquire_unblocked(&request, member_count)
            .iter()
            .flat_map(|it| it.first.0..=it.last.0)
            .collect()
    }

    /// Advances the time to the next deadline, and returns the time that has passed in milliseconds.
    fn sleep(&mut self) -> u128 {
        let before = std::mem::replace(&mut self.now, self.partition.poll_deadline());
        self.partition.end_backoffs(self.now);
        if let Some(write) = self.partition.expire(self.now) {
            self.partition.written(write.token, WriteOutcome::Written, self.now);
        }
        self.now.since(before).as_millis()
    }
}

#[test]
fn backoff_doubles_up_to_its_maximum_and_holds_back_no_other_record() {
    let mut world = World::new(Limits { backoff: Some(BACKOFF), ..LIMITS });
    for (delivery_count, wait_ms) in [(1, 800..=1200), (2, 1600..=2400), (3, 2400..=3000)] {
        assert_eq!(world.fetch("a", 1, &[(0, 0)]), [(0, 0, delivery_count)]);
        world.acknowledge("a", 0, 0, Acknowledgement::Release).unwrap();
        assert_eq!(
            (world.fetch("a", 1, &[(0, 0)]), world.partition.record_counts().backing_off),
            (vec![], 1)
        );
        assert!(wait_ms.contains(&world.sleep()));
    }
    assert_eq!(world.fetch("a", 1, &[(0, 0)]), [(0, 0, 4)]);
    assert_eq!(world.sleep(), 30_000);
    assert_eq!(world.fetch("b", 9, &[(0, 0), (1, 1)]), [(1, 1, 1)]);
}

#[test]
fn backoff_continues_after_a_reload() {
    let limits = Limits { backoff: Some(BACKOFF), ..LIMITS };
    let mut old = World::new(limits);
    old.fetch("a", 9, &[(0, 1)]);
    old.acknowledge("a", 1, 1, Acknowledgement::Release).unwrap();
    let mut world = World::loaded(limits, &[(0, 1, 0, 1)]);
    world.partition.inherit_backoffs(&old.partition);
    assert_eq!(world.fetch("a", 9, &[(0, 1)]), [(0, 0, 2)]);
}

#[test]
fn next_record_of_a_key_waits_until_the_previous_is_persisted() {
    let mut world = World::new(ORDERED);
    let log = "ab_a..b";
    assert_eq!(world.fetch_keys("x", log, 1), [0, 1, 4, 5]);
    let write = world.begin_acknowledge("x", 0, 0, Acknowledgement::Accept).unwrap().unwrap();
    assert_eq!(world.fetch_keys("y", log, 1), []);
    world.partition.written(write.token, WriteOutcome::Written, world.now);
    world.acknowledge("x", 1, 1, Acknowledgement::Release).unwrap();
    assert_eq!(world.fetch_keys("y", log, 1), [1, 3]);
}

#[test]
fn members_share_the_keys() {
    let mut world = World::new(ORDERED);
    assert_eq!(["x", "y", "z"].map(|name| world.fetch_keys(name, "abcdefabc", 3)), [[0, 1], [2, 3], [4, 5]]);
}

#[test]
fn exhausted_record_blocks_its_key_until_that_is_persisted() {
    let mut world = World::loaded(ORDERED, &[(0, 0, 0, 4)]);
    assert_eq!(world.fetch_keys("x", "aa", 1), [0]);
    world.now = world.partition.poll_deadline();
    let write = world.partition.expire(world.now).unwrap();
    world.partition.written(write.token, WriteOutcome::Failed, world.now);
    assert_eq!(world.fetch_keys("y", "aa", 1), []);
    world.sleep();
    assert_eq!(world.fetch_keys("y", "aa", 1), [1]);
}

#[test]
fn new_leader_fills_the_gaps_of_its_state_in_key_order() {
    let mut world = World::loaded(ORDERED, &[(1, 1, 2, 1), (4, 4, 2, 1)]);
    let log = "abaabb";
    assert_eq!(world.fetch_keys("x", log, 1), [0, 5]);
    for (accepted, next) in [(0, vec![2]), (2, vec![3]), (3, vec![]), (5, vec![])] {
        world.acknowledge("x", accepted, accepted, Acknowledgement::Accept).unwrap();
        assert_eq!(world.fetch_keys("x", log, 1), next);
    }
    assert_eq!(world.partition.start_offset(), Offset(6));
}

#[test]
fn window_moves_over_offsets_without_records() {
    let mut world = World::new(Limits { in_flight_max: 3, ..ORDERED });
    assert_eq!(world.fetch_keys("x", "_______a_____b", 1), [7]);
    world.acknowledge("x", 7, 7, Acknowledgement::Accept).unwrap();
    assert_eq!(world.fetch_keys("x", "_______a_____b", 1), [13]);
}

#[test]
fn expired_record_is_dropped_or_becomes_a_dead_letter() {
    let mut world = World::new(Limits { expiry: Expiry::Drop, ..LIMITS });
    assert_eq!((world.fetch_keys("x", "AaAa", 1), world.partition.start_offset()), (vec![1, 3], Offset(1)));
    let mut world = World::new(Limits { expiry: Expiry::DeadLetter, has_dead_letter_queue: true, ..ORDERED });
    assert_eq!(world.fetch_keys("x", "Aab", 1), [2]);
    let letters: Vec<_> = world.partition.dead_letters().collect();
    assert_eq!(
        letters.iter().map(|it| (it.first.0, it.cause)).collect::<Vec<_>>(),
        [(0, DeadLetterCause::Expired)]
    );
    world.partition.archive_dead_letters(&letters);
    assert_eq!(world.fetch_keys("x", "Aab", 1), [1]);
}

#[test]
fn records_of_the_window_are_delivered_after_the_order_is_turned_off() {
    let mut world = World::new(ORDERED);
    assert_eq!(world.fetch_keys("x", "aaa", 1), [0]);
    world.partition.set_limits(LIMITS);
    assert_eq!(world.fetch("y", 9, &[(0, 2), (3, 3)]), [(1, 2, 1), (3, 3, 1)]);
}
