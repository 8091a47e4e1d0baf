//! Files without a checksum: checkpoints with a wrong digit, and derived files that disappear while the
//! broker runs.

use std::path::Path;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicPartition};

use crate::checkpoint::{read_offsets, write_offsets};
use crate::io::Disk;
use crate::testing::*;

const CHECKPOINT: &str = "/data/checkpoint";

/// Checkpoints `offset` for this log, and returns the offset that is read back for every single-digit
/// corruption of the file.
fn with_a_wrong_digit(log: &Fixture, offset: Offset) -> Vec<Offset> {
    let path = Path::new(CHECKPOINT);
    let partition = TopicPartition::new("orders", 0);
    let neighbor = TopicPartition::new("orders", 1);
    write_offsets(&log.disk, path, [(&partition, offset), (&neighbor, Offset(1000))]).unwrap();
    let good = log.disk.contents(path).unwrap();
    let mut found = Vec::new();
    for at in (0..good.len()).filter(|at| good[*at].is_ascii_digit()) {
        for digit in (b'0'..=b'9').filter(|digit| *digit != good[at]) {
            log.disk.corrupt(path, |bytes| bytes[at] = digit);
            // A malformed file counts as empty.
            let offsets = read_offsets(&log.disk, path).unwrap_or_default();
            found.push(offsets.get(&partition).copied().unwrap_or(Offset::ZERO));
            log.disk.corrupt(path, |bytes| bytes[at] = good[at]);
        }
    }
    assert!(found.len() > 50);
    found
}

/// Builds a flushed log of twenty two-record batches, four per segment, whose first 13 offsets are deleted.
fn deleted_from() -> Fixture {
    let size = batch(0, &["a", "b"]).len() as u32;
    let mut log = Fixture::new(small_segments(4 * size));
    for epoch in 0..20 {
        log.epoch = epoch / 8;
        log.append(&batch(0, &["a", "b"]));
    }
    log.flush();
    log.log().advance_log_start_offset(Offset(13));
    assert_eq!(log.log().log_start_checkpoint(), Offset::ZERO, "the new offset is not durable yet");
    log.flush();
    assert_eq!(log.log().log_start_checkpoint(), Offset(13));
    log
}

#[test]
fn corrupt_log_start_checkpoint_never_hides_or_deletes_records() {
    let expected = deleted_from().records_from(13);
    for retained in [false, true] {
        let count = with_a_wrong_digit(&deleted_from(), Offset(13)).len();
        for at in 0..count {
            for is_clean in [false, true] {
                let mut log = deleted_from();
                if retained {
                    let unlink = log.log().delete_old_segments(Offset(40), Timestamp(0)).unwrap().unlink;
                    unlink.run(&log.disk).unwrap();
                }
                if is_clean {
                    log.log.take().unwrap().close().unwrap().run().unwrap();
                } else {
                    log.open.recovery_point = log.log().recovery_point();
                }
                log.open.had_clean_shutdown = is_clean;
                log.open.log_start_offset = with_a_wrong_digit(&log, Offset(13))[at];
                let wrong = log.open.log_start_offset;
                let report = log.reopen().unwrap();
                let start = log.log().log_start_offset();
                assert!(start <= Offset(13), "{wrong} is read: the log begins at {start}");
                assert_eq!(report.unverified_log_start, (wrong > Offset(13)).then_some(wrong));
                let _ = log.log().delete_old_segments(Offset(40), Timestamp(0)).unwrap();
                assert_eq!(log.records_from(13), expected, "{wrong} is read");
            }
        }
    }
}

#[test]
fn fully_deleted_log_keeps_end_offset_despite_corrupt_checkpoint() {
    let mut log = deleted_from();
    log.log().advance_log_start_offset(Offset(40));
    log.flush();
    for wrong in with_a_wrong_digit(&log, Offset(40)) {
        for is_clean in [false, true] {
            log.open.recovery_point = log.log().recovery_point();
            if is_clean {
                log.log.take().unwrap().close().unwrap().run().unwrap();
            }
            log.open.had_clean_shutdown = is_clean;
            log.open.log_start_offset = wrong;
            log.reopen().unwrap();
            assert_eq!(log.log().log_end_offset(), Offset(40), "{wrong} is read");
            // Restore the state for the next iteration.
            log.log().advance_log_start_offset(Offset(40));
            log.flush();
        }
    }
}

#[test]
fn corrupt_recovery_point_never_loses_synced_records() {
    let expected = deleted_from().records_from(13);
    for wrong in with_a_wrong_digit(&deleted_from(), Offset(40)) {
        let mut log = deleted_from();
        log.append(&batch(0, &["torn", "by the crash"]));
        let path = log.path("00000000000000000040.log");
        log.disk.corrupt(&path, |bytes| bytes.truncate(bytes.len() - 3));
        log.open.recovery_point = wrong;
        log.open.log_start_offset = Offset(13);
        log.reopen().unwrap();
        assert_eq!(log.log().log_end_offset(), Offset(40), "{wrong} is read");
        assert_eq!(log.records_from(13), expected, "{wrong} is read");
    }
}

#[test]
fn corrupt_cleaner_checkpoint_makes_whole_log_dirty() {
    let mut log = deleted_from();
    log.log().restore_cleaned_up_to(Offset(24));
    assert_eq!(log.log().cleaner_checkpoint(), Some(Offset(24)));
    let mut dirty = 0;
    let mut taken = 0;
    for wrong in with_a_wrong_digit(&log, Offset(24)) {
        log.log().restore_cleaned_up_to(wrong);
        let is_base = log.log().segment_base_offsets().any(|base| base == wrong);
        let expected = if is_base { wrong } else { Offset::ZERO };
        assert_eq!(log.log().cleaned_up_to(), Some(expected));
        if expected > Offset(24) { taken += 1 } else { dirty += 1 }
    }
    // A wrong offset that equals another segment's base offset cannot be detected.
    assert!(taken <= 1 && dirty > 50, "{taken} of {dirty} wrong offsets were accepted");
}

#[test]
fn transaction_index_deleted_while_open_is_rebuilt() {
    let mut log = Fixture::new(small_segments(400));
    for round in 0..4 {
        log.append(&transactional(1, 0, 2 * round, 2));
        log.mark(&marker(1, 0, TransactionResult::Abort));
        log.log().roll(at(0).wall).unwrap();
    }
    log.flush();
    let end = log.log().log_end_offset();
    let expected = log.log().aborted_transactions(Offset(0), end).unwrap();
    assert_eq!(expected.len(), 4);
    for is_released in [false, true] {
        for name in log.names().iter().filter(|name| name.ends_with(".txnindex")) {
            if is_released {
                log.log().release_files();
            }
            assert!(log.disk.remove_file(&log.path(name)).unwrap());
            assert_eq!(log.log().aborted_transactions(Offset(0), end).unwrap(), expected, "{name} is gone");
            assert!(log.restart_cleanly().is_clean());
            assert_eq!(log.log().aborted_transactions(Offset(0), end).unwrap(), expected, "{name} is gone");
        }
    }
}
