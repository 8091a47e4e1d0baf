//! Tests of [`PartitionQueue`] against a model of the leader, with fault injection.

use std::collections::BTreeMap;

use super::*;
use crate::random::Random;
use ottla_protocol::record::{BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::ProducerId;

fn limits() -> Limits {
    Limits {
        batch_size: 200,
        splits_batches: true,
        linger: Duration::from_millis(5),
        in_flight_max: 5,
        delivery_timeout: Duration::from_secs(120),
        is_idempotent: true,
        is_transactional: false,
        codec: Codec::default(),
    }
}

const BACKOFF: Duration = Duration::from_millis(100);
const IDENTITY: ProducerIdentity =
    ProducerIdentity { id: ProducerId(9), epoch: ProducerEpoch(0), is_transactional: false };

type Queue = PartitionQueue<u32, &'static str>;

fn append(queue: &mut Queue, number: u32, id: BatchId, now: Instant) -> Appended {
    let value = format!("{number:060}");
    queue.append(number, 100, id, now, |builder| {
        builder.append(Timestamp(0), None, Some(value.as_bytes()), &[]).is_ok()
    })
}

/// A model of a leader's state for one producer, following the idempotence rules of Kafka 4.
#[derive(Default)]
struct Leader {
    log: Vec<u32>,
    /// Epoch, and first and last sequence of the last five batches.
    state: Option<(i16, VecDeque<(i32, i32)>)>,
}

impl Leader {
    /// Validates the batch's sequence and appends it if it is valid.
    fn produce(&mut self, ready: &ReadyBatch, bytes: &[u8]) -> SendOutcome {
        let view = BatchView::first_of(bytes).unwrap();
        let count = view.header().record_count;
        let range = (ready.base_sequence, increment_sequence(ready.base_sequence, count - 1));
        let epoch = ready.identity.unwrap().epoch.0;
        match &self.state {
            Some((known, _)) if epoch < *known => return SendOutcome::Fenced,
            Some((known, _)) if epoch > *known => {
                if range.0 != 0 {
                    return SendOutcome::SequenceGap;
                }
                self.state = Some((epoch, VecDeque::new()));
            }
            Some((_, batches)) if batches.contains(&range) => return SendOutcome::Written,
            Some((_, batches)) => {
                let next = batches.back().map_or(0, |&(_, last)| increment_sequence(last, 1));
                if range.0 != next {
                    return SendOutcome::SequenceGap;
                }
            }
            None => self.state = Some((epoch, VecDeque::new())),
        }
        let (_, batches) = self.state.as_mut().unwrap();
        batches.push_back(range);
        if batches.len() > 5 {
            batches.pop_front();
        }
        for record in records(view.records_bytes(), count) {
            let value = String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap();
            self.log.push(value.parse().unwrap());
        }
        SendOutcome::Written
    }
}

/// Draws a fault for one batch: whether the batch reaches the leader, and the outcome that the producer sees.
fn fault(random: &mut Random, faults_disabled: bool) -> Option<(bool, SendOutcome)> {
    if faults_disabled {
        return None;
    }
    match random.below(20) {
        // The request is lost.
        0 | 1 => Some((false, SendOutcome::Unknown)),
        // The response is lost.
        2 | 3 => Some((true, SendOutcome::Unknown)),
        4 | 5 => Some((false, SendOutcome::Retriable)),
        6 => Some((false, SendOutcome::Rejected)),
        7 => Some((false, SendOutcome::TooLarge)),
        8 => Some((true, SendOutcome::Failed)),
        _ => None,
    }
}

/// Sends 300 records through a queue under random faults. Returns the leader's log and the result reported
/// for each record (`true` if written).
fn run(seed: u64) -> (Vec<u32>, BTreeMap<u32, bool>) {
    let mut random = Random::seeded(seed);
    let mut queue = Queue::new(Limits { in_flight_max: 1 + random.below(5), ..limits() });
    let mut leader = Leader::default();
    let mut reported = BTreeMap::new();
    let mut now = Instant::now();
    let mut next_id = 0;
    let mut next_number = 0;
    let mut network: VecDeque<ReadyBatch> = VecDeque::new();
    let mut finished = Vec::new();
    queue.set_identity(IDENTITY);
    for step in 0..100_000 {
        if next_number == 300 && queue.is_empty() {
            break;
        }
        let faults_disabled = step > 4_000;
        now += Duration::from_millis(1 + random.below(20) as u64);
        next_id += 2;
        if queue.needs_identity() {
            queue.set_identity(ProducerIdentity { id: ProducerId(10), epoch: ProducerEpoch(7), ..IDENTITY });
        }
        if next_number < 300 && random.below(3) > 0 {
            assert_ne!(append(&mut queue, next_number, next_id, now), Appended::Invalid);
            next_number += 1;
        }
        if random.below(200) == 0 && !faults_disabled {
            now += Duration::from_secs(121);
            queue.expire(now, &mut finished);
        }
        while let Some(ready) = queue.take(now, random.below(4) == 0, &mut finished) {
            network.push_back(ready);
        }
        if random.below(2) == 0
            && let Some(mut ready) = network.pop_front()
        {
            let bytes = std::mem::replace(&mut ready.payload, Payload::Bytes(Vec::new())).into_bytes();
            let outcome = match fault(&mut random, faults_disabled) {
                Some((reaches_leader, outcome)) => {
                    if reaches_leader {
                        leader.produce(&ready, &bytes);
                    }
                    outcome
                }
                None => leader.produce(&ready, &bytes),
            };
            let attempt = Attempt { id: ready.id, outcome, error: "fault", bytes };
            queue.complete(attempt, next_id + 1, now, BACKOFF, &mut finished);
        }
        for done in finished.drain(..) {
            for number in done.pending_records {
                assert_eq!(
                    reported.insert(number, done.failure.is_none()),
                    None,
                    "record {number} finished twice"
                );
            }
        }
    }
    assert!(queue.is_empty(), "seed {seed}: the queue never empties");
    (leader.log, reported)
}

#[test]
fn acknowledged_records_are_written_once_and_in_order_under_faults() {
    for seed in 0..500 {
        let (log, reported) = run(seed);
        assert_eq!(reported.len(), 300, "seed {seed}: every record must finish");
        assert!(log.is_sorted_by(|a, b| a < b), "seed {seed}: duplicated or reordered: {log:?}");
        let missing: Vec<_> =
            reported.iter().filter(|&(number, written)| *written && !log.contains(number)).collect();
        assert_eq!(missing, [], "seed {seed}: acknowledged records are missing from the log");
    }
}

#[test]
fn open_batch_is_sent_when_full_lingered_or_flushed() {
    let now = Instant::now();
    let mut finished = Vec::new();
    let mut queue = Queue::new(Limits { is_idempotent: false, ..limits() });
    assert_eq!(append(&mut queue, 0, 1, now), Appended::InNewBatch);
    assert!(queue.take(now, false, &mut finished).is_none());
    assert_eq!(queue.deadline(now), Some(now + Duration::from_millis(5)));
    let old = queue.take(now + Duration::from_millis(5), false, &mut finished);
    assert_eq!(old.map(|ready| ready.id), Some(1));
    append(&mut queue, 1, 2, now);
    assert_eq!(queue.take(now, true, &mut finished).map(|ready| ready.id), Some(2));
    for (number, id) in [(2, 3), (3, 4), (4, 5)] {
        append(&mut queue, number, id, now);
    }
    assert_eq!(queue.take(now, false, &mut finished).map(|ready| ready.id), Some(3));
}

#[test]
fn retry_waits_for_later_in_flight_batches() {
    check_retry_of_three_batches(limits());
}

#[test]
fn sequence_errors_after_retriable_error_do_not_fail_transaction() {
    check_retry_of_three_batches(Limits { is_transactional: true, ..limits() });
}

/// Fails the first of three in-flight batches with a retriable error, and the others with the sequence errors
/// that follow from it. Checks that all three are sent again.
fn check_retry_of_three_batches(limits: Limits) {
    let now = Instant::now();
    let later = now + BACKOFF;
    let mut finished = Vec::new();
    let mut queue = Queue::new(limits);
    queue.set_identity(IDENTITY);
    let mut in_flight = VecDeque::new();
    for id in 1..=3 {
        append(&mut queue, u32::try_from(id).unwrap(), id, now);
        queue.is_established = true;
        in_flight.extend(queue.take(now, true, &mut finished));
    }
    let mut fail = |queue: &mut Queue, outcome| {
        let ready = in_flight.pop_front().unwrap();
        let attempt = Attempt { id: ready.id, outcome, error: "e", bytes: ready.payload.into_bytes() };
        queue.complete(attempt, 100, now, BACKOFF, &mut Vec::new());
    };
    fail(&mut queue, SendOutcome::Retriable);
    assert!(queue.take(later, true, &mut finished).is_none());
    fail(&mut queue, SendOutcome::SequenceGap);
    fail(&mut queue, SendOutcome::SequenceGap);
    assert!(queue.take(now, true, &mut finished).is_none());
    let again: Vec<(BatchId, i32)> = std::iter::from_fn(|| queue.take(later, true, &mut finished))
        .map(|ready| (ready.id, ready.base_sequence))
        .collect();
    assert_eq!(again, [(1, 0), (2, 1), (3, 2)]);
    assert_eq!(finished, []);
}

#[test]
fn sequences_wrap_to_zero() {
    assert!(is_after(0, i32::MAX));
    assert!(is_after(5, i32::MAX - 5));
    assert!(!is_after(i32::MAX, 0));
    assert!(!is_after(3, 3));
}
