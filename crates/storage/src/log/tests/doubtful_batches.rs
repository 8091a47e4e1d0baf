//! Tests of the retry of a batch that is in an unreplayed range.

use ottla_protocol::types::Offset;

use super::corruption::patch;
use crate::append::{AppendError, AppendOrigin};
use crate::recovery::OnCorruption;
use crate::testing::*;

const SEGMENT: &str = "00000000000000000000.log";

/// Builds a log with one batch of two records from each of the producers 1, 2 and 3. Nothing is flushed.
fn written() -> Fixture {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.open.on_corruption = OnCorruption::KeepAll;
    (1..=3).for_each(|id| _ = log.append(&idempotent(id, 0, 0, 2)));
    log
}

/// Changes the batch of producer 2, and opens the log as after a kill at `now_ms`.
fn corrupted(now_ms: i64, change: impl FnOnce(&mut [u8])) -> Fixture {
    let size = idempotent(2, 0, 0, 2).len();
    let mut log = written();
    log.disk.corrupt(&log.path(SEGMENT), |bytes| change(&mut bytes[size..2 * size]));
    log.open.may_have_lost_writes = false;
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
        let mut log = corrupted(-1_000_000, |bytes| bytes[byte] ^= 0x10);
        assert!(is_doubted(&mut log, &retry), "byte {byte}");
        assert_eq!(log.append(&idempotent(1, 0, 2, 1)), 6, "byte {byte}");

        patch(&mut log, Some(&mut written()));
        assert_eq!(log.append(&retry), 2, "byte {byte}");
        assert_eq!(log.log().log_end_offset(), Offset(7), "byte {byte}");
    }
}

#[test]
fn retry_of_skipped_batch_is_appended() {
    let mut log = corrupted(0, |bytes| bytes[70] ^= 1);
    patch(&mut log, None);
    assert_eq!(log.append(&idempotent(2, 0, 0, 2)), 6);
}

/// The batches have the timestamp 0, and are appended at the time 0.
#[test]
fn range_without_a_header_rejects_each_batch_that_may_be_a_retry() {
    let is_rejected = |opened_at_ms, batch: &[u8]| {
        is_doubted(&mut corrupted(opened_at_ms, |bytes| bytes[17..].fill(0)), batch)
    };

    assert!(is_rejected(1, &idempotent(4, 0, 0, 1)));
    assert!(!is_rejected(-1, &idempotent(4, 0, 0, 1)), "the batch was created after the open");
    assert!(!is_rejected(300_000, &idempotent(4, 0, 0, 1)), "every retry has timed out");
    assert!(!is_rejected(1, &idempotent(3, 0, 0, 2)), "a known duplicate gets its offsets");
    assert!(!is_rejected(1, &batch(0, &["no producer id"])));
}
