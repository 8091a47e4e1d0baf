//! Scenario tests of a share partition. Offset ranges are inclusive.

use std::time::Duration;

use Acknowledgement::{Accept, Gap, Reject, Release, Renew};
use DeadLetterCause::{Exhausted, Rejected};
use ottla_coordinator::share_partition::{
    Acknowledgement, Acquire, Expiry, FetchedBatch, Limits, SharePartition, Write, WriteOutcome,
};
use ottla_coordinator::share_state::{PartitionState, StateBatch};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::DeadLetterCause;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset};

mod queues;

const LIMITS: Limits = Limits {
    delivery_count_max: 5,
    lock_duration: Duration::from_secs(30),
    in_flight_max: 2_000,
    is_renew_enabled: true,
    has_dead_letter_queue: false,
    backoff: None,
    is_key_ordered: false,
    expiry: Expiry::Deliver,
};

/// Acquired ranges: first offset, last offset and delivery count.
type AcquiredRanges = Vec<(i64, i64, i16)>;

struct World {
    partition: SharePartition,
    now: Monotonic,
}

impl World {
    fn new(limits: Limits) -> Self {
        Self::loaded(limits, &[])
    }

    /// Creates a partition at start offset 0 from persisted batches: first offset, last offset, delivery
    /// state and delivery count.
    fn loaded(limits: Limits, batches: &[(i64, i64, i8, i16)]) -> Self {
        let batches = batches.iter().map(|(first, last, delivery_state, delivery_count)| StateBatch {
            first_offset: Offset(*first),
            last_offset: Offset(*last),
            delivery_state: *delivery_state,
            delivery_count: *delivery_count,
        });
        let state = PartitionState { state_epoch: 1, start_offset: Offset(0), batches: batches.collect() };
        let partition = SharePartition::new(&state, Offset(0), LeaderEpoch(3), limits).unwrap();
        Self { partition, now: Monotonic(0) }
    }

    /// Fetches as member `name` from a log with the given batches. Returns the acquired ranges.
    fn fetch(&mut self, name: &str, records_max: i64, log: &[(i64, i64)]) -> AcquiredRanges {
        self.fetch_with(name, records_max, false, log, &[])
    }

    fn fetch_with(
        &mut self,
        name: &str,
        records_max: i64,
        is_record_limit_strict: bool,
        log: &[(i64, i64)],
        aborted: &[i64],
    ) -> AcquiredRanges {
        let fetch_offset = self.partition.next_fetch_offset();
        if !self.partition.can_acquire() {
            return Vec::new();
        }
        let fetched: Vec<FetchedBatch> = log
            .iter()
            .filter(|(_, last)| Offset(*last) >= fetch_offset)
            .map(|(first, last)| FetchedBatch {
                first: Offset(*first),
                last: Offset(*last),
                is_aborted: aborted.contains(first),
            })
            .collect();
        let acquired = self.partition.acquire(&Acquire {
            member: name.into(),
            is_record_limit_strict,
            batch_size: records_max,
            records_max,
            fetch_offset,
            fetched: &fetched,
            now: self.now,
        });
        acquired.iter().map(|it| (it.first.0, it.last.0, it.delivery_count)).collect()
    }

    /// Acknowledges a range as member `name`, and completes the state write.
    fn acknowledge(
        &mut self,
        name: &str,
        first: i64,
        last: i64,
        kind: Acknowledgement,
    ) -> Result<(), ErrorCode> {
        if let Some(write) = self.begin_acknowledge(name, first, last, kind)? {
            self.partition.written(write.token, WriteOutcome::Written, self.now);
        }
        Ok(())
    }

    /// Acknowledges a range as member `name`. Returns the pending state write.
    fn begin_acknowledge(
        &mut self,
        name: &str,
        first: i64,
        last: i64,
        kind: Acknowledgement,
    ) -> Result<Option<Write>, ErrorCode> {
        let ranges = [(Offset(first), Offset(last), kind)];
        self.partition.acknowledge(name, &ranges, self.now).map_err(|rejection| rejection.code())
    }

    fn release(&mut self, name: &str) {
        if let Some(write) = self.partition.release(name) {
            self.partition.written(write.token, WriteOutcome::Written, self.now);
        }
    }

    /// Advances the clock. Returns the state batches written for expired locks.
    fn advance(&mut self, time: Duration) -> Vec<(i64, i64, i8, i16)> {
        self.now = self.now + time;
        let Some(write) = self.partition.expire(self.now) else { return Vec::new() };
        self.partition.written(write.token, WriteOutcome::Written, self.now);
        batches_of(&write)
    }

    fn start(&self) -> i64 {
        self.partition.start_offset().0
    }
}

fn batches_of(write: &Write) -> Vec<(i64, i64, i8, i16)> {
    let batches = write.state.batches.iter();
    batches.map(|it| (it.first_offset.0, it.last_offset.0, it.delivery_state, it.delivery_count)).collect()
}

#[test]
fn each_record_is_acquired_by_one_member() {
    let mut world = World::new(LIMITS);
    let log = [(0, 9), (10, 19), (20, 29)];
    // The last batch is acquired whole, unless the record limit is strict.
    assert_eq!(world.fetch("a", 15, &log), [(0, 19, 1)]);
    assert_eq!(world.fetch_with("b", 5, true, &log, &[]), [(20, 24, 1)]);
    assert_eq!(world.fetch("c", 100, &log), [(25, 29, 1)]);
    assert_eq!(world.fetch("c", 100, &log), []);
    assert_eq!(world.acknowledge("a", 0, 19, Accept), Ok(()));
    assert_eq!(world.start(), 20);
}

#[test]
fn acknowledgement_takes_effect_once_written() {
    let mut world = World::new(LIMITS);
    assert_eq!(world.fetch("a", 10, &[(0, 9)]), [(0, 9, 1)]);
    let write = world.begin_acknowledge("a", 0, 9, Accept).unwrap().unwrap();
    assert_eq!(batches_of(&write), [(0, 9, 2, 1)]);
    assert_eq!((write.state.state_epoch, write.state.leader_epoch), (1, LeaderEpoch(3)));
    assert_eq!(write.state.start_offset, Offset(0));
    assert_eq!(write.state.delivery_complete_count, 10);
    assert_eq!(world.start(), 0);
    // Other acknowledgements of the range are rejected while the write is pending.
    assert_eq!(world.acknowledge("a", 0, 9, Release), Err(ErrorCode::INVALID_RECORD_STATE));
    world.partition.written(write.token, WriteOutcome::Failed, world.now);
    assert_eq!(world.start(), 0);
    assert_eq!(world.acknowledge("a", 0, 9, Accept), Ok(()));
    assert_eq!(world.start(), 10);
}

#[test]
fn released_records_are_redelivered_and_rejected_records_are_not() {
    let mut world = World::new(LIMITS);
    let log = [(0, 9)];
    assert_eq!(world.fetch("a", 10, &log), [(0, 9, 1)]);
    assert_eq!(world.acknowledge("a", 0, 2, Accept), Ok(()));
    assert_eq!(world.acknowledge("a", 3, 4, Reject), Ok(()));
    assert_eq!(world.acknowledge("a", 5, 5, Gap), Ok(()));
    assert_eq!(world.acknowledge("a", 6, 9, Release), Ok(()));
    assert_eq!(world.start(), 6);
    assert_eq!(world.fetch("b", 10, &log), [(6, 9, 2)]);
    assert_eq!(world.acknowledge("a", 6, 9, Accept), Err(ErrorCode::INVALID_RECORD_STATE), "acquired by b");
    assert_eq!(
        world.acknowledge("b", 6, 12, Accept),
        Err(ErrorCode::INVALID_REQUEST),
        "offset 12 is not in flight"
    );
    assert_eq!(world.acknowledge("b", 6, 9, Accept), Ok(()));
    assert_eq!(world.acknowledge("b", 6, 9, Accept), Ok(()), "offsets below the start offset are ignored");
    assert_eq!(world.start(), 10);
}

#[test]
fn acknowledgement_request_is_atomic() {
    let mut world = World::new(LIMITS);
    assert_eq!(world.fetch("a", 10, &[(0, 9)]), [(0, 9, 1)]);
    let ranges = [(Offset(0), Offset(4), Accept), (Offset(5), Offset(20), Accept)];
    assert!(world.partition.acknowledge("a", &ranges, world.now).is_err());
    assert_eq!(world.acknowledge("a", 0, 9, Release), Ok(()), "nothing has changed");
    assert_eq!(world.fetch("a", 10, &[(0, 9)]), [(0, 9, 2)]);
}

#[test]
fn lock_expires_unless_renewed() {
    let mut world = World::new(LIMITS);
    let log = [(0, 9)];
    assert_eq!(world.fetch("a", 10, &log), [(0, 9, 1)]);
    assert_eq!(world.partition.poll_deadline(), Monotonic(0) + Duration::from_secs(30));
    assert_eq!(world.advance(Duration::from_secs(20)), []);
    assert_eq!(world.acknowledge("a", 0, 4, Renew), Ok(()));
    assert_eq!(world.advance(Duration::from_secs(10)), [(5, 9, 0, 1)]);
    assert_eq!(
        world.acknowledge("a", 5, 9, Accept),
        Err(ErrorCode::INVALID_RECORD_STATE),
        "the lock has expired"
    );
    assert_eq!(world.fetch("b", 10, &log), [(5, 9, 2)]);
    assert_eq!(world.acknowledge("a", 0, 4, Accept), Ok(()));
    assert_eq!(world.start(), 5);
    let mut strict = World::new(Limits { is_renew_enabled: false, ..LIMITS });
    strict.fetch("a", 10, &log);
    assert_eq!(strict.acknowledge("a", 0, 9, Renew), Err(ErrorCode::INVALID_RECORD_STATE));
}

#[test]
fn record_is_archived_at_delivery_count_limit() {
    let mut world = World::new(Limits { delivery_count_max: 2, ..LIMITS });
    let log = [(0, 0)];
    assert_eq!(world.fetch("a", 10, &log), [(0, 0, 1)]);
    world.release("a");
    assert_eq!(world.fetch("a", 10, &log), [(0, 0, 2)]);
    world.release("a");
    assert_eq!(world.fetch("a", 10, &log), []);
    assert_eq!(world.start(), 1);
}

#[test]
fn redeliveries_are_throttled_as_delivery_count_rises() {
    let mut world = World::new(LIMITS);
    let log = [(0, 99)];
    let mut sizes = Vec::new();
    for _ in 0..4 {
        let got = world.fetch("a", 500, &log);
        sizes.push(got.iter().map(|(first, last, _)| last - first + 1).sum::<i64>());
        world.release("a");
    }
    // Throttling halves the range once the delivery count reaches 3, half of the limit of 5.
    assert_eq!(sizes, [100, 100, 100, 50]);
    // On its last delivery attempt, a record is delivered alone.
    assert_eq!(world.fetch("a", 500, &log), [(0, 0, 5)]);
}

#[test]
fn in_flight_records_are_limited() {
    let mut world = World::new(Limits { in_flight_max: 10, ..LIMITS });
    let log = [(0, 4), (5, 9), (10, 14)];
    assert_eq!(world.fetch("a", 100, &log), [(0, 9, 1)]);
    assert_eq!(world.fetch("b", 100, &log), []);
    // Completed records still count as in flight while an earlier record is incomplete.
    assert_eq!(world.acknowledge("a", 5, 9, Accept), Ok(()));
    assert_eq!(world.fetch("b", 100, &log), []);
    assert_eq!(world.acknowledge("a", 0, 4, Accept), Ok(()));
    assert_eq!(world.fetch("b", 100, &log), [(10, 14, 1)]);
}

#[test]
fn delivery_resumes_from_loaded_state() {
    // 0-4 available, 5-9 acknowledged, 10-14 not persisted, 15-19 available.
    let mut world = World::loaded(LIMITS, &[(0, 4, 0, 1), (5, 9, 2, 1), (15, 19, 0, 2)]);
    let log = [(0, 9), (10, 14), (15, 19), (20, 24)];
    assert_eq!(world.fetch("a", 100, &log), [(0, 4, 2), (10, 14, 1), (15, 19, 3), (20, 24, 1)]);
    assert_eq!(
        world.acknowledge("a", 0, 24, Accept),
        Err(ErrorCode::INVALID_RECORD_STATE),
        "5-9 are already acknowledged"
    );
    for (first, last) in [(0, 4), (10, 24)] {
        assert_eq!(world.acknowledge("a", first, last, Accept), Ok(()));
    }
    assert_eq!(world.start(), 25);
}

#[test]
fn aborted_batches_are_skipped() {
    let mut world = World::new(LIMITS);
    let log = [(0, 4), (5, 9), (11, 14)];
    assert_eq!(world.fetch_with("a", 100, false, &log, &[5]), [(0, 4, 1), (10, 14, 1)]);
    assert_eq!(world.acknowledge("a", 0, 4, Accept), Ok(()));
    assert_eq!(world.start(), 10);
}

#[test]
fn start_offset_follows_log_start_offset() {
    let mut world = World::new(LIMITS);
    let log = [(0, 9), (10, 19)];
    assert_eq!(world.fetch("a", 5, &log), [(0, 9, 1)]);
    world.partition.log_start_moved(Offset(15));
    assert_eq!(world.start(), 15);
    assert_eq!(world.acknowledge("a", 0, 9, Accept), Ok(()));
    assert_eq!(world.fetch("a", 100, &log), [(15, 19, 1)]);
}

/// Records that were acquired when the leader crashed were never persisted, so the loaded state has gaps.
#[test]
fn gaps_in_loaded_state_are_always_delivered() {
    let done = 2;
    // The log start offset moves into the gap.
    let mut world = World::loaded(LIMITS, &[(10, 19, done, 1)]);
    world.partition.log_start_moved(Offset(5));
    assert_eq!(world.fetch("a", 100, &[(5, 9), (10, 19), (20, 24)]), [(5, 9, 1), (20, 24, 1)]);
    // One read ends before the second gap, and the first gap is acknowledged before the next read.
    let mut world = World::loaded(LIMITS, &[(10, 999, done, 1), (1010, 1019, done, 1)]);
    assert_eq!(world.fetch("a", 100, &[(0, 9), (10, 499)]), [(0, 9, 1)]);
    assert_eq!(world.acknowledge("a", 0, 9, Accept), Ok(()));
    assert_eq!(world.partition.next_fetch_offset(), Offset(1000));
    assert_eq!(world.fetch("a", 100, &[(1000, 1009), (1010, 1019)]), [(1000, 1009, 1)]);
    // Compaction has removed the records of the gap, and one read does not get past the completed range.
    let mut world = World::loaded(LIMITS, &[(10, 999, done, 1)]);
    assert_eq!(world.fetch("a", 100, &[(10, 499)]), []);
    assert!(world.partition.next_fetch_offset() >= Offset(500));
    assert_eq!(world.fetch("a", 100, &[(500, 999), (1000, 1009)]), [(1000, 1009, 1)]);
}

#[test]
fn start_offset_advances_over_completed_records_after_gap() {
    let mut world = World::loaded(Limits { in_flight_max: 5, ..LIMITS }, &[(1, 2, 2, 2), (3, 7, 2, 1)]);
    let log = [(0, 3), (4, 7), (8, 11)];
    assert_eq!(world.fetch("a", 4, &log), [(0, 0, 1)]);
    assert_eq!(world.acknowledge("a", 0, 0, Accept), Ok(()));
    // No later event would advance it: the in-flight limit is reached, and no member holds a record.
    assert_eq!(world.start(), 8);
    assert_eq!(world.fetch("a", 4, &log), [(8, 11, 1)]);
}

const WITH_QUEUE: Limits = Limits { has_dead_letter_queue: true, delivery_count_max: 2, ..LIMITS };

impl World {
    /// Returns the pending dead letters: first offset, last offset, delivery count and cause.
    fn dead_letters(&self) -> Vec<(i64, i64, i16, DeadLetterCause)> {
        self.partition.dead_letters().map(|it| (it.first.0, it.last.0, it.delivery_count, it.cause)).collect()
    }

    /// Reports all pending dead letters as committed. Returns the state batches that are written.
    fn archive_dead_letters(&mut self) -> Vec<(i64, i64, i8, i16)> {
        let ranges: Vec<_> = self.partition.dead_letters().collect();
        let write = self.partition.archive_dead_letters(&ranges).unwrap();
        self.partition.written(write.token, WriteOutcome::Written, self.now);
        batches_of(&write)
    }
}

#[test]
fn rejected_records_hold_start_offset_until_dead_letters_are_written() {
    let mut world = World::new(WITH_QUEUE);
    assert_eq!(world.fetch("a", 10, &[(0, 9)]), [(0, 9, 1)]);
    let write = world.begin_acknowledge("a", 0, 1, Reject).unwrap().unwrap();
    assert_eq!(batches_of(&write), [(0, 1, 3, 1)]);
    assert_eq!(world.dead_letters(), [], "the rejection can still be rolled back");
    world.partition.written(write.token, WriteOutcome::Written, world.now);
    assert_eq!(world.acknowledge("a", 2, 2, Gap), Ok(()));
    assert_eq!(world.acknowledge("a", 3, 9, Accept), Ok(()));
    assert_eq!((world.dead_letters(), world.start()), (vec![(0, 1, 1, Rejected)], 0));
    assert_eq!(world.fetch("b", 10, &[(0, 9)]), []);
    assert_eq!(world.archive_dead_letters(), [(0, 1, 4, 1)]);
    assert_eq!((world.dead_letters(), world.start()), (vec![], 10));
}

#[test]
fn every_way_to_exhaust_deliveries_yields_dead_letter() {
    let ways: [fn(&mut World); 4] = [
        |world| world.acknowledge("a", 0, 0, Release).unwrap(),
        |world| world.release("a"),
        |world| drop(world.advance(LIMITS.lock_duration)),
        // The lock expires while the write of an acceptance is in flight, and that write fails.
        |world| {
            let write = world.begin_acknowledge("a", 0, 0, Accept).unwrap().unwrap();
            world.partition.written(write.token, WriteOutcome::Failed, world.now + LIMITS.lock_duration);
        },
    ];
    for end_delivery in ways {
        let mut world = World::loaded(WITH_QUEUE, &[(0, 0, 0, 1)]);
        assert_eq!(world.fetch("a", 1, &[(0, 0)]), [(0, 0, 2)]);
        end_delivery(&mut world);
        assert_eq!((world.dead_letters(), world.start()), (vec![(0, 0, 2, Exhausted)], 0));
    }
}

#[test]
fn record_deleted_during_its_delivery_yields_dead_letter() {
    let mut world = World::new(WITH_QUEUE);
    world.fetch("a", 2, &[(0, 1)]);
    world.partition.log_start_moved(Offset(20));
    assert_eq!(world.acknowledge("a", 0, 0, Reject), Ok(()));
    assert_eq!(world.acknowledge("a", 1, 1, Release), Ok(()));
    assert_eq!(world.dead_letters(), [(0, 0, 1, Rejected)]);
    world.archive_dead_letters();
    world.partition.log_start_moved(Offset(20));
    assert_eq!(world.fetch("a", 10, &[(20, 20)]), [(20, 20, 1)]);
}

#[test]
fn failed_rejection_yields_no_dead_letter() {
    let mut world = World::new(WITH_QUEUE);
    world.fetch("a", 1, &[(0, 0)]);
    let write = world.begin_acknowledge("a", 0, 0, Reject).unwrap().unwrap();
    world.partition.written(write.token, WriteOutcome::Failed, world.now);
    assert_eq!(world.dead_letters(), []);
    assert_eq!(world.acknowledge("a", 0, 0, Accept), Ok(()));
}

#[test]
fn loaded_dead_letters_survive_deletion_of_their_records() {
    let mut world = World::loaded(WITH_QUEUE, &[(0, 1, 0, 1), (2, 2, 3, 1), (3, 4, 3, 2)]);
    world.partition.log_start_moved(Offset(20));
    assert_eq!((world.dead_letters(), world.start()), (vec![(2, 2, 1, Rejected), (3, 4, 2, Exhausted)], 2));
    world.archive_dead_letters();
    world.partition.log_start_moved(Offset(20));
    assert_eq!(world.fetch("a", 10, &[(20, 20)]), [(20, 20, 1)]);
}
