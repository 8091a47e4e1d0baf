//! Minimal regression tests for bugs found by random workloads with power losses (`cargo xtask crashes`).
//! Each names the seed that exposed it.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::record::BatchMut;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::io::simulated::{CrashMode, Fault, FaultKind};
use crate::io::{Disk, OpenMode, Operation};
use crate::leader_epochs::EpochEntry;
use crate::testing::*;

const LOG_0: &str = "00000000000000000000.log";

/// Builds a one-record batch of exactly `size` bytes.
fn batch_of(size: usize) -> Vec<u8> {
    let mut batches = (1..600).map(|length| batch(0, &[&"v".repeat(length)]));
    batches.find(|batch| batch.len() == size).unwrap()
}

/// Seed 25: the CRC does not cover the base offset, so a batch that lost only that field looked valid, and
/// the hole before it looked like corruption.
#[test]
fn hole_ending_inside_next_batch_is_torn_tail() {
    for size in 490..=530 {
        let mut log = Fixture::new(small_segments(10_000));
        for bytes in [batch_of(size), batch(0, &["b"]), batch(0, &["c"])] {
            log.append(&bytes);
        }
        log.disk.corrupt(&log.path(LOG_0), |bytes| bytes[..512].fill(0));
        let report = log.reopen().unwrap_or_else(|error| panic!("first batch of {size} bytes: {error}"));
        assert!(report.torn_tail.is_some());
        assert_eq!(log.log().log_end_offset(), Offset(0));
    }
}

/// Seed 1457: the last bytes of a closed segment were alone in their sector, which was lost.
#[test]
fn small_hole_at_segment_end_is_torn_tail() {
    for lost in 1..20 {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&batch_of(512 + lost));
        log.log().roll(at(0).wall).unwrap();
        log.append(&batch(0, &["second"]));
        log.disk.corrupt(&log.path(LOG_0), |bytes| bytes[512..].fill(0));
        let report = log.reopen().unwrap_or_else(|error| panic!("{lost} bytes: {error}"));
        // A record without headers ends with a zero.
        assert_eq!(report.torn_tail.is_some(), lost > 1);
        assert_eq!(log.log().log_end_offset(), Offset(if lost > 1 { 0 } else { 2 }));
    }
}

/// Seed 34: a crash restored the truncated tail of a segment, in front of a segment that was rolled after the
/// truncation.
#[test]
fn truncated_tail_does_not_return_before_later_segment() {
    let mut log = Fixture::new(small_segments(10_000));
    for _ in 0..4 {
        log.append(&batch(0, &["old", "old"]));
    }
    log.flush();
    drop(log.log().truncate_to(Offset(2), at(0).wall).unwrap());
    log.epoch = 1;
    log.append(&batch(0, &["new", "new"]));
    log.log().roll(at(0).wall).unwrap();
    log.append(&batch(0, &["lost"]));
    log.open.recovery_point = log.log().recovery_point_checkpoint();
    // All directory entries are durable, but only the synced bytes of the files.
    log.disk.sync_dir(Path::new(DIR)).unwrap();
    log.disk.crash(CrashMode::LoseUnsynced);
    log.reopen().unwrap();
    let values: Vec<_> = log.records_from(0).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["old", "old", "new", "new"]);
}

/// Simulator seed 2022347 with three nodes.
#[test]
fn truncated_tail_does_not_return_after_kill_and_roll() {
    let mut log = Fixture::new(small_segments(10_000));
    for _ in 0..4 {
        log.append(&batch(0, &["old", "old"]));
    }
    log.flush();
    let path = log.path("00000000000000000000.log");
    drop(log.log().truncate_to(Offset(2), at(0).wall).unwrap());
    let truncated = log.disk.contents(&path);
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = Offset(8);
    log.reopen().unwrap();
    log.log().roll(at(0).wall).unwrap();
    log.disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(log.disk.contents(&path), truncated);
}

#[test]
fn failed_sync_of_truncation_fails_log() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&batch(0, &["a"]));
    log.append(&batch(0, &["b"]));
    drop(log.log().truncate_to(Offset(1), at(0).wall).unwrap());
    let kind = FaultKind::Full { torn: 0 };
    log.disk.inject(Fault { operation: Some(Operation::Sync), after: 0, count: 1, kind });
    for _ in 0..2 {
        assert!(log.log().roll(at(0).wall).is_err());
    }
}

/// Seed 50: a deletion was durable in the leader epochs, but not in the log start offset checkpoint.
#[test]
fn epoch_starts_at_partly_deleted_batch() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&batch(0, &["a", "b"]));
    log.append(&batch(0, &["c"]));
    log.log().advance_log_start_offset(Offset(1));
    log.flush();
    log.reopen().unwrap();
    assert_eq!(log.log().log_start_offset(), Offset(0));
    assert_eq!(log.log().leader_epochs(), [EpochEntry { epoch: LeaderEpoch(0), start_offset: Offset(0) }]);
}

/// Seed 83: an abort marker was lost, but its transaction index entry survived.
#[test]
fn transaction_index_entry_beyond_log_end_is_discarded() {
    let with_open_transaction = || {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&transactional(1, 0, 0, 2));
        log.restart_cleanly();
        log
    };
    let index = with_open_transaction().path("00000000000000000000.txnindex");
    let mut aborted = with_open_transaction();
    aborted.mark(&marker(1, 0, TransactionResult::Abort));
    aborted.restart_cleanly();
    let mut log = with_open_transaction();
    let file = log.disk.open(&index, OpenMode::Create).unwrap();
    file.write_at(&[IoSlice::new(&aborted.disk.contents(&index).unwrap())], 0).unwrap();
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = Offset(2);
    log.reopen().unwrap();
    log.mark(&marker(1, 0, TransactionResult::Commit));
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap(), []);
}

#[test]
fn transaction_index_of_log_that_lost_all_batches_is_discarded() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.restart_cleanly();
    log.disk.corrupt(&log.path(LOG_0), Vec::clear);
    log.disk.remove_file(&log.path("00000000000000000003.snapshot")).unwrap();
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = Offset::ZERO;
    log.reopen().unwrap();
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Commit));
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap(), []);
}

/// Seed 135: a crash restored a segment that retention had deleted, and recovery reported an unverified log
/// start offset.
#[test]
fn log_start_checkpoint_advances_only_after_flush() {
    let mut log = Fixture::new(small_segments(10_000));
    for _ in 0..2 {
        log.append(&batch(0, &["a", "b"]));
        log.log().roll(at(0).wall).unwrap();
    }
    log.flush();
    log.log().advance_log_start_offset(Offset(2));
    let retained = log.log().delete_old_segments(Offset(4), at(0).wall).unwrap();
    assert_eq!(retained.dropped.len(), 1);
    log.open.log_start_offset = log.log().log_start_checkpoint();
    log.open.recovery_point = log.log().recovery_point_checkpoint();
    log.disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(log.reopen().unwrap().unverified_log_start, None);
    assert_eq!(log.records_from(0).len(), 4);
}

/// Seed 327: all batches of a segment were flushed before it was rolled, but its transaction index was lost.
#[test]
fn recovery_point_passes_segment_only_after_transaction_index_is_synced() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.flush();
    log.log().roll(at(0).wall).unwrap();
    assert_eq!(log.log().recovery_point(), Offset(3));
    log.open.recovery_point = log.log().recovery_point_checkpoint();
    log.disk.remove_file(&log.path("00000000000000000000.txnindex")).unwrap();
    log.reopen().unwrap();
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap().len(), 1);
    log.flush();
    log.append(&batch(0, &["next"]));
    log.flush();
    assert_eq!(log.log().recovery_point_checkpoint(), Offset(4));
}

/// Simulator seed 35432 with three nodes and think time: the checkpoint was written before the roll, and
/// writing the segment's transaction index then failed on a full disk.
#[test]
fn recovery_point_checkpoint_stays_below_possible_roll_offset() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.flush();
    log.open.recovery_point = log.log().recovery_point_checkpoint();
    log.log().roll(at(0).wall).unwrap();
    log.append(&batch(0, &["next"]));
    log.disk.remove_file(&log.path("00000000000000000000.txnindex")).unwrap();
    log.reopen().unwrap();
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap().len(), 1);
}

/// Seed 101071: power was lost during a clean close, after the final snapshot was durable but before the
/// transaction index was.
#[test]
fn close_syncs_transaction_index_before_snapshot() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.flush();
    let ticket = log.log.take().unwrap().close().unwrap();
    log.disk.crash(CrashMode::LoseUnsynced);
    drop(ticket);
    let index = log.disk.contents(&log.path("00000000000000000000.txnindex"));
    assert_eq!(index.map(|bytes| bytes.len()), Some(34));
}

/// Simulator seed 26791 with three nodes and think time: a cleanly closed log was scanned after a crash,
/// because its known committed offset was lower. A second crash came before the transaction index was
/// rewritten, so the log looked cleanly closed but lacked its aborted transaction.
#[test]
fn scanned_log_without_transaction_index_is_scanned_again() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.restart_cleanly();
    log.open.had_clean_shutdown = false;
    for recovery_point in [2, 3] {
        log.open.recovery_point = Offset(recovery_point);
        log.reopen().unwrap();
        assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap().len(), 1);
    }
}

/// A process was killed before it had synced the directories, and the next process assumed that they were
/// synced.
#[test]
fn next_flush_syncs_files_created_by_killed_process() {
    for has_rolled in [false, true] {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&batch(0, &["a"]));
        if has_rolled {
            log.flush();
            log.log().roll(at(0).wall).unwrap();
            log.append(&batch(0, &["b"]));
        }
        log.restart_uncleanly().unwrap();
        log.append(&batch(0, &["c"]));
        log.flush();
        let end = log.log().log_end_offset();
        log.disk.crash(CrashMode::LoseUnsynced);
        log.reopen().unwrap();
        assert_eq!(log.log().log_end_offset(), end, "has rolled: {has_rolled}");
    }
}

#[test]
fn log_below_its_recovery_point_is_incomplete_unless_it_was_truncated() {
    let mut log = Fixture::new(small_segments(1 << 20));
    for _ in 0..3 {
        log.append(&batch(0, &["a"]));
    }
    log.flush();
    log.open.recovery_point = Offset(3);
    log.log().truncate_to(Offset(2), at(0).wall).unwrap().run(&log.disk).unwrap();
    assert!(!log.reopen().unwrap().lacks_synced_records);

    log.disk.corrupt(&Path::new(DIR).join(LOG_0), Vec::clear);
    for _ in 0..2 {
        assert!(log.reopen().unwrap().lacks_synced_records);
        log.log.take().unwrap().close_incomplete().unwrap();
    }
}

/// A new follower and a copy on another disk both start at the log start offset of their original.
#[test]
fn log_start_offset_inside_first_fetched_batch_is_durable() {
    let mut original = Fixture::new(small_segments(10_000));
    original.append(&batch(0, &["deleted", "deleted", "kept"]));

    let mut log = Fixture::new(small_segments(10_000));
    let unlink = log.log().truncate_fully_and_start_at(Offset(2), None, at(0).wall).unwrap();
    unlink.run(&*log.disk.shared()).unwrap();
    log.flush();
    log.append_as_follower(&original.read_up_to(0, 3, u32::MAX)).unwrap();
    log.flush();

    log.disk.crash(CrashMode::LoseUnsynced);
    log.reopen().unwrap();
    assert_eq!(log.log().log_start_offset(), Offset(2));
}

/// A mirror of a source with high offsets has such a gap, which is too wide for one segment.
#[test]
fn fetched_gap_between_segments_is_no_lost_tail() {
    let mut log = Fixture::new(small_segments(10_000));
    for offset in [0, 3_000_000_000] {
        let mut bytes = batch(0, &["kept"]);
        BatchMut::first_of(&mut bytes).unwrap().set_base_offset(Offset(offset));
        log.append_as_follower(&bytes).unwrap();
    }
    log.flush();

    log.disk.crash(CrashMode::LoseUnsynced);
    log.reopen().unwrap();
    assert_eq!(log.log().log_end_offset(), Offset(3_000_000_001));
}

/// A former leader truncates like this if its last epoch has no records.
#[test]
fn deletion_of_all_records_is_durable_after_truncation_to_log_end() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&batch(0, &["deleted", "deleted"]));
    log.log().delete_records_before(Offset(2));
    assert!(log.log().truncate_to(Offset(2), at(0).wall).unwrap().is_empty());
    log.flush();

    log.disk.crash(CrashMode::LoseUnsynced);
    log.reopen().unwrap();
    assert_eq!(log.log().log_start_offset(), Offset(2));
}

#[test]
fn fetched_gap_does_not_excuse_missing_oldest_segment() {
    let mut log = Fixture::new(small_segments(10_000));
    for offset in [0, 5] {
        let mut bytes = batch(0, &["kept"]);
        let mut fetched = BatchMut::first_of(&mut bytes).unwrap();
        fetched.set_base_offset(Offset(offset));
        fetched.set_leader_epoch(LeaderEpoch(0));
        log.append_as_follower(&bytes).unwrap();
        log.log().roll(at(0).wall).unwrap();
    }
    log.flush();

    log.disk.remove_file(&log.path("00000000000000000000.log")).unwrap();
    assert!(matches!(log.restart_uncleanly(), Err(crate::recovery::OpenError::Corrupt(_))));
}
