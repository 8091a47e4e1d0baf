//! Tests of the nonblocking mode: no operation syncs or scans, and deferred work lets it succeed.

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, Uuid};

use crate::append::{AppendError, AppendOrigin};
use crate::error::StorageError;
use crate::io::Disk;
use crate::log::{Log, LogFence, ReadError, ReadRequest};
use crate::testing::*;

const NOW: Timestamp = Timestamp(0);

/// Returns a log with two batches in each segment, whose timestamps are 1000 and up.
fn six_batches() -> Fixture {
    let mut log = Fixture::new(small_segments(2 * batch(0, &["a"]).len() as u32));
    (0..6).for_each(|index| _ = log.append(&batch(1000 + index, &["a"])));
    log
}

/// Runs `operation` in the nonblocking mode, where it must be refused until the deferred work has run.
#[track_caller]
fn check_deferred<T>(log: &mut Fixture, operation: impl Fn(&mut Fixture) -> Result<T, StorageError>) -> T {
    log.log().set_nonblocking(true);
    let no_syncs = log.disk.forbid_syncs();
    // A refusal must not leave a state in which the next attempt succeeds with a wrong result.
    for attempt in 0..2 {
        assert!(operation(log).is_err_and(|error| error.is_would_block()), "attempt {attempt}");
    }
    assert!(log.log().has_deferred_work());
    drop(no_syncs);
    log.log().set_nonblocking(false);
    log.log().run_deferred_work(NOW).unwrap();
    assert!(!log.log().has_deferred_work());
    log.log().set_nonblocking(true);
    let _no_syncs = log.disk.forbid_syncs();
    operation(log).unwrap()
}

fn append(log: &mut Fixture, bytes: &[u8]) -> Result<Offset, StorageError> {
    match log.append_from(AppendOrigin::Client, bytes) {
        Ok(appended) => Ok(appended.base_offset),
        Err(AppendError::Storage(error)) => Err(error),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn rolls_retention_and_deletion_do_not_sync() {
    let mut log = six_batches();
    log.log().set_nonblocking(true);
    let _no_syncs = log.disk.forbid_syncs();
    assert_eq!(log.append(&batch(0, &["a"])), 6);
    log.log().delete_records_before(Offset(7));
    let later = Timestamp(2 * log.config.retention_ms.unwrap());
    assert_eq!(log.log().delete_old_segments(Offset(7), later).unwrap().dropped.len(), 4);
    assert!(!log.log().delete(crate::testing::topic_deletion(), Uuid::from_u128(1)).unwrap().is_empty());
}

#[test]
fn truncation_is_refused_unless_it_removes_no_record() {
    let mut log = six_batches();
    log.flush();
    log.log().set_nonblocking(true);
    let names = log.names();
    let _no_syncs = log.disk.forbid_syncs();
    assert!(log.log().truncate_to(Offset(1), NOW).unwrap_err().is_would_block());
    assert!(log.log().truncate_fully_and_start_at(Offset(9), None, NOW).unwrap_err().is_would_block());
    assert!(log.log().truncate_to(Offset(6), NOW).unwrap().is_empty());
    assert_eq!((log.names(), log.records_from(0).len()), (names, 6));
}

#[test]
fn roll_after_truncation_is_deferred_and_keeps_the_producers_sequence() {
    let mut log = Fixture::new(small_segments(2 * idempotent(7, 0, 0, 1).len() as u32));
    (0..3).for_each(|sequence| _ = log.append(&idempotent(7, 0, sequence, 1)));
    drop(log.log().truncate_to(Offset(1), NOW).unwrap());
    log.append(&idempotent(7, 0, 1, 1));
    assert_eq!(check_deferred(&mut log, |log| append(log, &idempotent(7, 0, 2, 1))), Offset(2));
    assert_eq!((log.log().segment_count(), log.log().log_end_offset()), (2, Offset(3)));
}

#[test]
fn rebuild_of_missing_index_is_deferred() {
    let mut log = six_batches();
    log.restart_cleanly();
    log.disk.remove_file(&log.path("00000000000000000000.index")).unwrap();
    let request =
        ReadRequest { offset: Offset(1), upper_bound: Offset(6), max_bytes: 1, min_one_batch: true };
    let region = check_deferred(&mut log, |log| match log.log().read(&request) {
        Err(ReadError::Storage(error)) => Err(error),
        read => Ok(read.unwrap()),
    });
    assert_eq!(region.map(|region| region.base_offset), Some(Offset(1)));
}

#[test]
fn retention_never_uses_a_time_index_whose_rebuild_is_deferred() {
    let mut log = six_batches();
    log.restart_cleanly();
    // The segment appears to be older than `retention.ms`.
    log.disk.corrupt(&log.path("00000000000000000000.timeindex"), |bytes| {
        bytes.chunks_exact_mut(12).for_each(|entry| entry[..8].fill(0));
    });
    let now = Timestamp(log.config.retention_ms.unwrap() + 500);
    assert_eq!(check_deferred(&mut log, |log| log.log().delete_old_segments(Offset(6), now)).dropped, []);
}

#[test]
fn aborted_transaction_is_never_hidden_while_rebuild_of_its_index_is_deferred() {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.append(&transactional(7, 0, 0, 1));
    log.mark(&marker(7, 0, TransactionResult::Abort));
    log.restart_cleanly();
    log.disk.corrupt(&log.path("00000000000000000000.txnindex"), Vec::clear);
    let aborted = check_deferred(&mut log, |log| log.log().aborted_transactions(Offset(0), Offset(2)));
    assert_eq!(aborted.iter().map(|it| it.first_offset).collect::<Vec<_>>(), [Offset(0)]);
}

#[test]
fn log_behind_closed_fence_is_not_created() {
    let log = six_batches();
    let fence = LogFence::new(log.disk.shared());
    let dir = log.path("../other-0");
    fence.close();
    let operations = log.disk.operations();
    assert!(Log::open(fence.disk(), &dir, log.config, &log.open).is_err());
    assert_eq!(log.disk.operations(), operations);
}

#[test]
#[should_panic(expected = "must not wait for the disk")]
fn forbidden_sync_panics() {
    let mut log = six_batches();
    let _no_syncs = log.disk.forbid_syncs();
    log.flush();
}
