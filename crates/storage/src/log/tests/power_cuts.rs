//! What random workloads with power cuts have found (`cargo xtask crashes`), each as small as it goes, with the seed that showed it.

use std::io::IoSlice;
use std::path::Path;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::io::simulated::{Fault, FaultKind, Survival};
use crate::io::{Disk, OpenMode, Operation};
use crate::leader_epochs::EpochEntry;
use crate::testing::*;

const LOG_0: &str = "00000000000000000000.log";

/// A batch of one record, of so many bytes.
fn batch_of(size: usize) -> Vec<u8> {
    let mut batches = (1..600).map(|length| batch(0, &[&"v".repeat(length)]));
    batches.find(|batch| batch.len() == size).unwrap()
}

/// Seed 25: no CRC covers the base offset, so a batch that lost just that looked whole, and the hole before it like damage.
#[test]
fn a_hole_may_end_anywhere_in_the_next_batch() {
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

/// Seed 1457: the last bytes of a closed segment were alone in their sector, and lost.
#[test]
fn a_hole_at_the_end_of_a_segment_may_be_small() {
    for lost in 1..20 {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&batch_of(512 + lost));
        log.log().roll(at(0).wall).unwrap();
        log.append(&batch(0, &["behind"]));
        log.disk.corrupt(&log.path(LOG_0), |bytes| bytes[512..].fill(0));
        let report = log.reopen().unwrap_or_else(|error| panic!("{lost} bytes: {error}"));
        // A record without headers ends with a zero.
        assert_eq!(report.torn_tail.is_some(), lost > 1);
        assert_eq!(log.log().log_end_offset(), Offset(if lost > 1 { 0 } else { 2 }));
    }
}

/// Seed 34: the old end of a segment came back, in front of a segment that had been begun where it was cut.
#[test]
fn what_was_cut_off_does_not_come_back_in_front_of_a_later_segment() {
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
    // Of the directory everything is on the disk, of the files what was synced.
    log.disk.sync_dir(Path::new(DIR)).unwrap();
    log.disk.crash(Survival::Nothing);
    log.reopen().unwrap();
    let values: Vec<_> = log.records_from(0).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["old", "old", "new", "new"]);
}

/// Seed 2022347 of three nodes.
#[test]
fn nor_does_it_if_the_broker_was_killed_after_the_cut() {
    let mut log = Fixture::new(small_segments(10_000));
    for _ in 0..4 {
        log.append(&batch(0, &["old", "old"]));
    }
    log.flush();
    let path = log.path("00000000000000000000.log");
    drop(log.log().truncate_to(Offset(2), at(0).wall).unwrap());
    let cut = log.disk.contents(&path);
    (log.open.had_clean_shutdown, log.open.recovery_point) = (false, Offset(8));
    log.reopen().unwrap();
    log.log().roll(at(0).wall).unwrap();
    log.disk.crash(Survival::Nothing);
    assert_eq!(log.disk.contents(&path), cut);
}

#[test]
fn a_cut_that_cannot_be_synced_ends_the_log() {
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

/// Seed 50: a deletion was on the disk in the leader epochs, but not in the checkpoint.
#[test]
fn an_epoch_begins_with_the_batch_that_was_deleted_in_part() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&batch(0, &["a", "b"]));
    log.append(&batch(0, &["c"]));
    log.log().advance_log_start_offset(Offset(1));
    log.flush();
    log.reopen().unwrap();
    assert_eq!(log.log().log_start_offset(), Offset(0));
    assert_eq!(log.log().leader_epochs(), [EpochEntry { epoch: LeaderEpoch(0), start_offset: Offset(0) }]);
}

/// Seed 83: a marker was written and cut off again, but not its entry in the transaction index.
#[test]
fn a_transaction_index_says_nothing_of_what_was_not_in_the_log_when_it_was_closed() {
    let begun = || {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&transactional(1, 0, 0, 2));
        log.restart_cleanly();
        log
    };
    let index = begun().path("00000000000000000000.txnindex");
    let mut aborted = begun();
    aborted.mark(&marker(1, 0, TransactionResult::Abort));
    aborted.restart_cleanly();
    let mut log = begun();
    let file = log.disk.open(&index, OpenMode::Create).unwrap();
    file.write_at(&[IoSlice::new(&aborted.disk.contents(&index).unwrap())], 0).unwrap();
    (log.open.had_clean_shutdown, log.open.recovery_point) = (false, Offset(2));
    log.reopen().unwrap();
    log.mark(&marker(1, 0, TransactionResult::Commit));
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(3)).unwrap(), []);
}

/// Seed 135: a start complained of a log start offset that was borne out by nothing, when retention's segment had come back.
#[test]
fn the_log_start_checkpoint_waits_for_the_disk() {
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
    log.disk.crash(Survival::Nothing);
    assert_eq!(log.reopen().unwrap().doubted_log_start, None);
    assert_eq!(log.records_from(0).len(), 4);
}

/// Seed 327: all batches of a segment were flushed, then it was closed; of its indexes, that of transactions was lost.
#[test]
fn the_recovery_point_passes_a_segment_when_its_transaction_index_is_on_the_disk() {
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

/// Seed 35432 of three leisurely nodes: the checkpoint was written before the segment was closed, whose transaction index found no room.
#[test]
fn the_recovery_point_does_not_stand_where_the_next_segment_may_begin() {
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

/// Seed 101071: the power was cut during a clean close, when the snapshot was there that says so, and the transaction index was not.
#[test]
fn the_transaction_index_is_on_the_disk_before_a_log_looks_closed() {
    let mut log = Fixture::new(small_segments(10_000));
    log.append(&transactional(1, 0, 0, 2));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.flush();
    let ticket = log.log.take().unwrap().close().unwrap();
    log.disk.crash(Survival::Nothing);
    drop(ticket);
    let index = log.disk.contents(&log.path("00000000000000000000.txnindex"));
    assert_eq!(index.map(|bytes| bytes.len()), Some(34));
}

/// Seed 26791 of three leisurely nodes: a log was closed; after a crash it was scanned, because less was known to be committed, and the
/// next crash came before its transaction index was written again. Then it looked as it had been closed, but for its aborted transaction.
#[test]
fn a_log_that_was_scanned_does_not_look_closed_without_its_transaction_index() {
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

/// The process was killed before it had synced the directories, and the next one took them for synced.
#[test]
fn what_a_killed_process_has_created_is_on_the_disk_with_the_next_flush() {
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
        log.disk.crash(Survival::Nothing);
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
