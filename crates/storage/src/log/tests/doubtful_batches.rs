//! Tests of the retry of a batch that is in an unreplayed range.

use ottla_protocol::types::Offset;

use super::corruption::patch;
use crate::append::{AppendError, AppendOrigin};
use crate::recovery::OnCorruption;
use crate::testing::*;

const SEGMENT: &str = "00000000000000000000.log";
const SOLE: OnCorruption = OnCorruption::KeepAll;
const REPLICATED: OnCorruption = OnCorruption::Keep { redundant: None };

/// Builds a log with one batch of two records from each of the producers 1, 2 and 3. Nothing is flushed.
fn written() -> Fixture {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.open.on_corruption = OnCorruption::KeepAll;
    (1..=3).for_each(|id| _ = log.append(&idempotent(id, 0, 0, 2)));
    log
}

/// Changes the batch of producer 2, and opens the log as after a kill at `now_ms`.
fn corrupted(on_corruption: OnCorruption, now_ms: i64, change: impl FnOnce(&mut [u8])) -> Fixture {
    let size = idempotent(2, 0, 0, 2).len();
    let mut log = written();
    log.disk.corrupt(&log.path(SEGMENT), |bytes| change(&mut bytes[size..2 * size]));
    log.open.may_have_lost_writes = false;
    log.open.on_corruption = on_corruption;
    log.open.now = at(now_ms);
    log.reopen().unwrap();
    assert_eq!(log.log().corrupt_ranges()[0].offsets, Offset(2)..Offset(4));
    log
}

fn is_doubted(log: &mut Fixture, batch: &[u8]) -> bool {
    match log.append_from(AppendOrigin::Client, batch) {
        Ok(_) => false,
        Err(AppendError::MayRepeatCorruptRange { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

/// Seed 11500227.
#[test]
fn retry_of_corrupt_batch_is_rejected_until_the_repair_makes_it_a_duplicate() {
    let retry = idempotent(2, 0, 0, 2);

    // The CRC does not cover the leader epoch.
    for byte in (0..retry.len()).filter(|byte| !(12..16).contains(byte)) {
        let mut log = corrupted(SOLE, 0, |bytes| bytes[byte] ^= 0x10);
        assert!(is_doubted(&mut log, &retry), "byte {byte}");
        assert_eq!(log.append(&idempotent(1, 0, 2, 1)), 6, "byte {byte}");

        patch(&mut log, Some(&mut written()));
        assert_eq!(log.append(&retry), 2, "byte {byte}");
        assert_eq!(log.log().log_end_offset(), Offset(7), "byte {byte}");
    }
}

#[test]
fn retry_of_skipped_batch_is_appended() {
    let mut log = corrupted(SOLE, 0, |bytes| bytes[70] ^= 1);
    patch(&mut log, None);
    assert_eq!(log.append(&idempotent(2, 0, 0, 2)), 6);
}

/// Seed 11600475.
#[test]
fn successor_of_corrupt_batch_is_appended_unless_that_batch_was_sent_again() {
    let successor = idempotent(2, 0, 2, 1);

    // A known producer must continue its sequence, and an unknown one need not.
    let mut log = written();
    let position = 3 * idempotent(2, 0, 0, 2).len();
    log.append(&idempotent(2, 0, 2, 1));
    log.append(&idempotent(3, 0, 2, 1));
    log.disk.corrupt(&log.path(SEGMENT), |bytes| bytes[position + 65] ^= 1);
    log.reopen().unwrap();
    assert_eq!(log.append(&idempotent(2, 0, 3, 1)), 8);
    assert_eq!(log.append(&idempotent(2, 0, 3, 1)), 8, "its retry is a duplicate");

    let mut log = corrupted(SOLE, 0, |bytes| bytes[70] ^= 1);
    assert!(is_doubted(&mut log, &idempotent(2, 0, 0, 2)));
    assert!(is_doubted(&mut log, &successor));
}

/// The batches have the same size and timestamp, and some sequences differ from 0 in one bit.
#[test]
fn later_batches_that_resemble_the_corrupt_one_are_appended() {
    let mut log = corrupted(SOLE, 0, |bytes| bytes[70] ^= 1);
    for sequence in [2, 4, 6, 8] {
        assert!(!is_doubted(&mut log, &idempotent(2, 0, sequence, 2)), "sequence {sequence}");
    }
}

/// `LogAppendTime` changes the CRC of each retry.
#[test]
fn retry_is_recognized_although_both_the_crc_and_the_producer_id_differ() {
    let mut retry = idempotent(2, 0, 0, 2);
    retry[17] ^= 1;
    assert!(is_doubted(&mut corrupted(SOLE, 0, |bytes| bytes[49] ^= 1), &retry));
}

/// The batches are appended at the time 0.
#[test]
fn range_without_a_header_makes_a_replica_reject_the_producers_that_may_be_in_it() {
    let is_rejected = |on_corruption, opened_at_ms, batch: &[u8]| {
        is_doubted(&mut corrupted(on_corruption, opened_at_ms, |bytes| bytes[17..].fill(0)), batch)
    };

    assert!(is_rejected(REPLICATED, -1, &idempotent(4, 0, 0, 1)));
    assert!(is_rejected(REPLICATED, -1, &idempotent(1, 0, 2, 1)));
    assert!(is_rejected(REPLICATED, -1, &idempotent(1, 0, 4, 1)));
    assert!(!is_rejected(REPLICATED, -1, &idempotent(3, 0, 2, 1)), "it has a batch after the range");
    assert!(!is_rejected(REPLICATED, -1, &idempotent(1, 0, 0, 2)), "a known duplicate gets its offsets");
    assert!(!is_rejected(REPLICATED, -1, &batch(0, &["no producer id"])));
    assert!(!is_rejected(REPLICATED, -300_000, &idempotent(4, 0, 0, 1)), "every retry has timed out");
    assert!(!is_rejected(SOLE, -1, &idempotent(0, 0, 0, 1)));
}
