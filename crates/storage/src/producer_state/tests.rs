//! Tests of the producer state.

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::record::{Attributes, BatchHeader};
use ottla_protocol::types::LeaderEpoch;

use super::snapshot::{SnapshotError, decode, encode};
use super::*;

const ID: ProducerId = ProducerId(7);

/// A stand-in for a log that has only producer state.
#[derive(Default)]
struct Producers {
    states: ProducerStates,
    end: i64,
    leader_epoch: i32,
    aborted: Vec<(i64, i64, i64)>,
    transaction_version: i16,
}

impl Producers {
    fn header(
        &self,
        id: ProducerId,
        epoch: i16,
        sequence: i32,
        count: i32,
        attributes: Attributes,
    ) -> BatchHeader {
        BatchHeader {
            base_offset: Offset(self.end),
            size_bytes: 100,
            leader_epoch: LeaderEpoch(self.leader_epoch),
            magic: 2,
            crc: 0,
            attributes,
            last_offset_delta: count - 1,
            base_timestamp: Timestamp(self.end),
            max_timestamp: Timestamp(self.end),
            producer_id: id,
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: sequence,
            record_count: count,
        }
    }

    fn admit(
        &mut self,
        header: BatchHeader,
        marker: Option<EndTransactionMarker>,
        validation: SequenceValidation,
    ) -> String {
        match self.states.admit(&header, marker, validation) {
            Ok(Ok(change)) => {
                self.states.commit();
                self.end = header.next_offset().0;
                if let Some((done, lso)) = change.and_then(|change| self.states.apply(change)) {
                    self.aborted.push((done.first_offset.0, done.last_offset.0, lso.0));
                }
                format!("@{}", header.base_offset)
            }
            Ok(Err(duplicate)) => format!("duplicate @{}..={}", duplicate.base_offset, duplicate.last_offset),
            Err(error) => error.to_string(),
        }
    }

    fn client(&self) -> SequenceValidation {
        SequenceValidation::Enforce {
            origin: AppendOrigin::Client,
            transaction_version: self.transaction_version,
        }
    }

    fn data(&mut self, epoch: i16, sequence: i32, count: i32) -> String {
        self.admit(self.header(ID, epoch, sequence, count, Attributes::default()), None, self.client())
    }

    fn in_transaction(&mut self, id: i64, epoch: i16, sequence: i32, count: i32) -> String {
        let attributes = Attributes::default().with_transactional();
        self.admit(self.header(ProducerId(id), epoch, sequence, count, attributes), None, self.client())
    }

    fn marker(&mut self, id: i64, epoch: i16, result: TransactionResult, coordinator_epoch: i32) -> String {
        let attributes = Attributes::default().with_transactional().with_control();
        let validation = SequenceValidation::Enforce {
            origin: AppendOrigin::Coordinator,
            transaction_version: self.transaction_version,
        };
        let header = self.header(ProducerId(id), epoch, NO_SEQUENCE, 1, attributes);
        self.admit(header, Some(EndTransactionMarker { result, coordinator_epoch }), validation)
    }

    fn unstable(&self) -> Option<i64> {
        self.states.first_unstable_offset().map(|offset| offset.0)
    }
}

#[test]
fn out_of_order_sequence_is_rejected() {
    let mut log = Producers::default();
    assert_eq!(log.data(0, 0, 3), "@0");
    assert_eq!(log.data(0, 3, 2), "@3");
    assert_eq!(log.data(0, 6, 1), "out of order sequence 6 of producer 7: the last sequence is 4");
    assert_eq!(log.data(0, 4, 1), "out of order sequence 4 of producer 7: the last sequence is 4");
    assert_eq!(log.data(0, 5, 1), "@5");
}

/// Returns a new leader's log with the sequences 0 to 11, of which it has replicated 0 to 5.
fn after_leader_change() -> Producers {
    let mut log = Producers::default();
    for sequence in 0..6 {
        log.admit(log.header(ID, 0, sequence, 1, Attributes::default()), None, SequenceValidation::Skip);
    }
    log.leader_epoch = 1;
    for sequence in 6..12 {
        assert_eq!(log.data(0, sequence, 1), format!("@{sequence}"));
    }
    log
}

#[test]
fn last_batches_of_previous_leader_stay_duplicates() {
    let mut log = after_leader_change();
    for sequence in (1..6).chain(7..12) {
        assert_eq!(log.data(0, sequence, 1), format!("duplicate @{sequence}..={sequence}"));
    }
    for (sequence, count) in [(0, 1), (6, 1), (4, 2)] {
        assert!(log.data(0, sequence, count).starts_with("out of order"), "{sequence}");
    }
}

#[test]
fn batch_of_previous_leader_is_not_confused_with_new_one() {
    let is_rejected = |log: &mut Producers, epoch| log.data(epoch, 5, 1).starts_with("out of order");

    let mut bumped = after_leader_change();
    assert_eq!(bumped.data(1, 0, 1), "@12");
    assert!(is_rejected(&mut bumped, 1));
    assert!(!bumped.data(0, 5, 1).starts_with("duplicate"));

    let mut wrapped = after_leader_change();
    wrapped.data(0, 12, i32::MAX - 11);
    assert_eq!(wrapped.data(0, 0, 1), format!("@{}", 1i64 << 31));
    assert!(is_rejected(&mut wrapped, 0));

    let mut expired = after_leader_change();
    let mut evicted = after_leader_change();
    expired.states.expire(Timestamp(100), 1);
    evicted.states.evict_oldest(1);
    for mut log in [expired, evicted] {
        assert_eq!(log.data(0, 0, 1), "@12");
        assert!(is_rejected(&mut log, 0));
    }
}

#[test]
fn sequence_wraps_to_zero() {
    let mut log = Producers { end: 10, ..Producers::default() };
    assert_eq!(log.data(0, i32::MAX - 1, 2), "@10");
    assert_eq!(log.data(0, 0, 1), "@12");
    assert_eq!(log.data(0, i32::MAX - 1, 2), "duplicate @10..=11");
    let mut log = Producers { end: 10, ..Producers::default() };
    assert_eq!(log.data(0, i32::MAX, 3), "@10", "wraps within the batch");
    assert_eq!(log.data(0, 2, 1), "@13");
    assert_eq!(log.data(0, i32::MAX, 3), "duplicate @10..=12");
}

#[test]
fn last_five_batches_are_detected_as_duplicates() {
    let mut log = Producers::default();
    for batch in 0..6 {
        log.data(0, batch * 2, 2);
    }
    for batch in 1..6 {
        assert_eq!(log.data(0, batch * 2, 2), format!("duplicate @{}..={}", batch * 2, batch * 2 + 1));
    }
    assert_eq!(
        log.data(0, 0, 2),
        "out of order sequence 0 of producer 7: the last sequence is 11",
        "the sixth last is not"
    );
    assert_eq!(
        log.data(0, 10, 1),
        "out of order sequence 10 of producer 7: the last sequence is 11",
        "a part of one is not"
    );
}

#[test]
fn higher_epoch_starts_at_sequence_zero_and_fences_lower_epoch() {
    let mut log = Producers { end: 10, ..Producers::default() };
    assert_eq!(log.data(3, 5, 1), "@10", "an unknown producer may start at any sequence");
    assert_eq!(log.data(4, 1, 1), "out of order sequence 1 of producer 7: the last sequence is 5");
    assert_eq!(log.data(4, 0, 1), "@11");
    assert_eq!(log.data(3, 6, 1), "epoch 3 of producer 7 is below its current 4");
    assert_eq!(
        log.data(3, 5, 1),
        "epoch 3 of producer 7 is below its current 4",
        "a fenced retry is not a duplicate"
    );
    assert_eq!(log.data(4, 1, 1), "@12");
}

#[test]
fn version_2_transaction_starts_at_sequence_zero() {
    let mut log = Producers { transaction_version: 2, end: 10, ..Producers::default() };
    assert_eq!(
        log.in_transaction(1, 0, 5, 1),
        "out of order sequence 5 of producer 1: the last sequence is -1"
    );
    assert_eq!(log.in_transaction(1, 0, 0, 1), "@10");
    assert_eq!(log.data(0, 5, 1), "@11", "outside of transactions, any first sequence is still accepted");
}

#[test]
fn open_transaction_rejects_non_transactional_batch() {
    let mut log = Producers::default();
    assert_eq!(log.in_transaction(7, 0, 0, 2), "@0");
    assert_eq!(log.data(0, 2, 1), "producer 7 has an open transaction since offset 0");
    assert!(log.states.has_open_transaction(ID, ProducerEpoch(0)));
    assert!(!log.states.has_open_transaction(ID, ProducerEpoch(1)));
    assert_eq!(log.marker(7, 0, TransactionResult::Commit, 0), "@2");
    assert!(!log.states.has_open_transaction(ID, ProducerEpoch(0)));
    assert_eq!(log.data(0, 2, 1), "@3", "sequences continue after the marker");
}

#[test]
fn marker_with_stale_producer_or_coordinator_epoch_is_rejected() {
    let mut log = Producers::default();
    log.in_transaction(7, 5, 0, 1);
    let commit = TransactionResult::Commit;
    assert_eq!(log.marker(7, 4, commit, 3), "epoch 4 of producer 7 is below its current 5");
    assert_eq!(log.marker(7, 5, commit, 3), "@1");
    assert_eq!(log.marker(7, 5, commit, 2), "coordinator epoch 2 for producer 7 is below 3");
    assert_eq!(log.marker(7, 6, commit, 3), "@2", "without a transaction, too");
    assert_eq!(log.data(6, 0, 1), "@3", "the marker's epoch is the producer's");
}

#[test]
fn version_2_marker_must_bump_epoch() {
    let mut log = Producers { transaction_version: 2, ..Producers::default() };
    let commit = TransactionResult::Commit;
    log.in_transaction(7, 5, 0, 1);
    assert_eq!(log.marker(7, 5, commit, 0), "epoch 5 of producer 7 is below its current 5");
    assert_eq!(log.marker(7, 6, commit, 0), "@1");
    assert_eq!(log.marker(7, 6, commit, 0), "@2", "once more, as no transaction is open");
    assert_eq!(log.in_transaction(7, 6, 0, 1), "@3");
    assert_eq!(log.marker(7, 6, commit, 0), "epoch 6 of producer 7 is below its current 6");
}

#[test]
fn first_unreplicated_transaction_is_unstable() {
    let mut log = Producers::default();
    assert_eq!(log.unstable(), None);
    log.in_transaction(1, 0, 0, 5);
    log.in_transaction(2, 0, 0, 5);
    assert_eq!(log.unstable(), Some(0));
    log.marker(1, 0, TransactionResult::Commit, 0);
    assert_eq!(log.unstable(), Some(0), "its marker at 10 is not replicated");
    log.states.forget_replicated(Offset(10));
    assert_eq!(log.unstable(), Some(0));
    log.states.forget_replicated(Offset(11));
    assert_eq!(log.unstable(), Some(5));
    log.marker(2, 0, TransactionResult::Abort, 0);
    log.states.forget_replicated(Offset(99));
    assert_eq!(log.unstable(), None);
}

#[test]
fn aborted_transaction_is_indexed_with_last_stable_offset() {
    let mut log = Producers::default();
    log.in_transaction(1, 0, 0, 5);
    log.in_transaction(2, 0, 0, 5);
    log.in_transaction(3, 0, 0, 5);
    log.marker(2, 0, TransactionResult::Abort, 0);
    log.marker(1, 0, TransactionResult::Abort, 0);
    log.marker(3, 0, TransactionResult::Abort, 0);
    assert_eq!(log.aborted, [(5, 15, 0), (0, 16, 10), (10, 17, 18)]);
}

#[test]
fn rollback_reverts_unwritten_batches() {
    let mut log = Producers::default();
    log.data(0, 0, 1);
    let before = log.states.producers.clone();
    let validation = log.client();
    for (id, sequence) in [(ID, 1), (ID, 2), (ProducerId(8), 0)] {
        let header = log.header(id, 0, sequence, 1, Attributes::default());
        assert!(matches!(log.states.admit(&header, None, validation), Ok(Ok(None))));
    }
    log.states.rollback();
    assert_eq!(log.states.producers, before);
    assert_eq!(log.data(0, 1, 1), "@1");
}

#[test]
fn replicated_batches_skip_validation() {
    let mut log = Producers::default();
    log.data(5, 0, 1);
    let header = log.header(ID, 3, 99, 1, Attributes::default());
    assert_eq!(log.admit(header, None, SequenceValidation::Skip), "@1");
    assert_eq!(log.states.summaries()[0].last_sequence, 99);
    let emptied = log.header(ID, 3, -1, 0, Attributes::default().with_control());
    assert!(
        matches!(log.states.admit(&emptied, None, SequenceValidation::Skip), Ok(Ok(None))),
        "a marker compacted away"
    );
}

#[test]
fn idle_producers_expire_unless_transaction_is_open() {
    let mut log = Producers::default();
    log.data(0, 0, 1);
    log.in_transaction(1, 0, 0, 1);
    log.states.expire(Timestamp(999), 1000);
    assert_eq!(log.states.summaries().len(), 2);
    log.states.expire(Timestamp(100_000), 1000);
    let ids: Vec<_> = log.states.summaries().iter().map(|summary| summary.producer_id.0).collect();
    assert_eq!(ids, [1]);
}

#[test]
fn snapshot_keeps_last_batch_and_open_transaction() {
    let mut log = Producers::default();
    log.data(2, 0, 3);
    log.data(2, 3, 2);
    log.in_transaction(1, 0, 0, 2);
    log.in_transaction(3, 0, 0, 1);
    log.marker(3, 1, TransactionResult::Abort, 4);
    let bytes = encode(&log.states);
    assert_eq!(bytes.len(), 2 + 4 + 4 + 3 * 46);
    let mut restored = Producers { end: log.end, ..Producers::default() };
    let entries = snapshot::producers(&decode(&bytes).unwrap());
    restored.states.load(entries);
    assert_eq!(restored.states.summaries(), log.states.summaries());
    assert_eq!(restored.unstable(), Some(5));
    assert_eq!(restored.data(2, 3, 2), "duplicate @3..=4");
    assert_eq!(restored.data(2, 5, 1), "@9");
    assert_eq!(encode(&ProducerStates::default()).len(), 10);
}

#[test]
fn corrupt_snapshot_is_rejected() {
    let mut log = Producers::default();
    log.data(2, 0, 3);
    let bytes = encode(&log.states);
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&flipped).is_err(), "bit {bit}");
    }
    for size in 0..bytes.len() {
        assert!(decode(&bytes[..size]).is_err(), "{size} bytes");
    }
    let mut claims = bytes;
    claims.truncate(10);
    claims[6..10].copy_from_slice(&i32::MAX.to_be_bytes());
    let crc = ottla_protocol::record::checksum::crc32c(&claims[6..]);
    claims[2..6].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(decode(&claims), Err(SnapshotError::Count { count: i32::MAX, size: 0 }));
}
