//! Tests of log inspection and repair.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::io::Disk;
use crate::layout::LEADER_EPOCH_CHECKPOINT;
use crate::log::{Log, LogInspection, ScanDepth};
use crate::recovery::OpenError;
use crate::repair::{remove_corrupt_ranges, set_aside};
use crate::testing::*;

const LOG_0: &str = "00000000000000000000.log";

/// Builds a cleanly closed log of several segments, with an aborted transaction in the first.
fn closed() -> Fixture {
    let mut log = Fixture::new(small_segments(700));
    for round in 0..4 {
        log.epoch = round;
        log.append(&batch(i64::from(round) * 100, &["plain", "values"]));
        log.append(&transactional(2, 0, round, 1));
        let result = if round == 0 { TransactionResult::Abort } else { TransactionResult::Commit };
        log.mark(&marker(2, 0, result));
        log.append(&batch(i64::from(round) * 100, &["more", "values"]));
    }
    log.restart_cleanly();
    log.open.recovery_point = log.log().log_end_offset();
    log.log = None;
    log
}

fn inspect(log: &Fixture) -> LogInspection {
    let files = || -> Vec<_> {
        log.names().into_iter().map(|name| (log.disk.contents(&log.path(&name)), name)).collect()
    };
    let before = files();
    let found = Log::inspect(&log.disk.shared(), Path::new(DIR), &log.config, &log.open, ScanDepth::Thorough);
    assert!(files() == before, "inspection must not modify files");
    found.unwrap()
}

#[test]
fn healthy_log_has_no_findings() {
    let found = inspect(&closed());
    assert!(found.open_result.unwrap().is_clean());
    assert_eq!((found.corruption, found.stale), (Vec::new(), Vec::new()));
    assert_eq!(found.offsets, Some((Offset(0), Offset(24))));
    assert!(found.segment_count > 1 && found.size > 700);
}

#[test]
fn torn_tail_is_reported_but_is_not_corruption() {
    let mut log = closed();
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = Offset(0);
    let last = log.names().into_iter().rfind(|name| name.ends_with(".log")).unwrap();
    log.disk.corrupt(&log.path(&last), |bytes| bytes.truncate(bytes.len() - 5));
    let found = inspect(&log);
    assert!(found.open_result.unwrap().torn_tail.is_some());
    assert_eq!(found.corruption, Vec::new());
}

/// Flips every bit of the first segment, including those of the offsets and lengths.
#[test]
fn every_flipped_bit_in_closed_segment_is_found_and_removed() {
    let log = closed();
    let path = log.path(LOG_0);
    let good = log.disk.contents(&path).unwrap();
    let records = |log: &mut Fixture| {
        log.reopen().unwrap();
        let records = log.records_from(0);
        log.log = None;
        records
    };
    let mut log = log;
    let all = records(&mut log);
    let mut count = 0;
    for bit in 0..good.len() as u64 * 8 {
        log.disk.flip_bit(&path, bit);
        let found = inspect(&log);
        assert!(!found.corruption.is_empty() || !found.stale.is_empty(), "bit {bit} is not found");
        // Repair a sample of the corruptions. A flipped epoch may be reported as a stale file instead.
        if !found.corruption.is_empty() && bit % 7 == 0 {
            let kept = remove_corrupt_ranges(&*log.disk.shared(), &path, &found.corruption).unwrap();
            assert!(log.disk.exists(&kept).unwrap());
            let after = inspect(&log);
            assert_eq!(after.corruption, Vec::new(), "bit {bit}");
            let left = records(&mut log);
            assert!(left.iter().all(|record| all.contains(record)), "bit {bit}");
            assert!(left.len() + 2 >= all.len(), "bit {bit}: {} of {}", left.len(), all.len());
            assert_eq!(left.last(), all.last());
        }
        log.disk.corrupt(&path, |bytes| bytes.clone_from(&good));
        count += 1;
    }
    println!("{count} flipped bits were found");
}

#[test]
fn two_corrupt_ranges_are_both_reported() {
    let log = closed();
    let path = log.path(LOG_0);
    log.disk.corrupt(&path, |bytes| {
        bytes[70] ^= 1;
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
    });
    let found = inspect(&log);
    assert_eq!(found.corruption.len(), 2, "{:?}", found.corruption);
    assert_eq!((found.corruption[0].from, found.corruption[0].offset), (0, Offset(0)));
    assert!(found.corruption[1].resumes_at.is_some());
}

#[test]
fn missing_transaction_index_is_reported() {
    let mut log = closed();
    log.disk.remove_file(&log.path("00000000000000000000.txnindex")).unwrap();
    let found = inspect(&log);
    assert_eq!(found.stale.len(), 1, "{:?}", found.stale);
    assert!(found.stale[0].path.ends_with("00000000000000000000.txnindex"));
    // If another index is missing too, the transaction index is rebuilt.
    set_aside(&*log.disk.shared(), &log.path("00000000000000000000.timeindex")).unwrap();
    log.reopen().unwrap();
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(24)).unwrap().len(), 1);
}

#[test]
fn epoch_checkpoint_that_disagrees_with_batches_is_reported() {
    let mut log = closed();
    log.disk.corrupt(&log.path(LEADER_EPOCH_CHECKPOINT), |bytes| *bytes = b"0\n2\n0 0\n3 12\n".to_vec());
    let found = inspect(&log);
    assert!(found.stale[0].path.ends_with(LEADER_EPOCH_CHECKPOINT), "{:?}", found.stale);
    set_aside(&*log.disk.shared(), &found.stale[0].path).unwrap();
    log.reopen().unwrap();
    assert_eq!(log.log().epoch_at(Offset(12)), Some(LeaderEpoch(2)));
}

#[test]
fn log_that_fails_to_open_is_reported_and_repairable() {
    let mut log = closed();
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = Offset(0);
    log.disk.corrupt(&log.path(LOG_0), |bytes| bytes[70] ^= 1);
    let found = inspect(&log);
    assert!(matches!(found.open_result, Err(OpenError::Corrupt(_))));
    remove_corrupt_ranges(&*log.disk.shared(), &log.path(LOG_0), &found.corruption).unwrap();
    let config = Arc::clone(&log.config);
    let (opened, report) = Log::open(log.disk.shared(), Path::new(DIR), config, &log.open).unwrap();
    assert!(report.torn_tail.is_none(), "{report}");
    assert_eq!(opened.log_end_offset(), Offset(24));
}

#[test]
fn removed_indexes_are_rebuilt_before_a_lookup_hides_their_loss() {
    let mut log = closed();
    for name in log.names().into_iter().filter(|name| name.ends_with("index")) {
        log.disk.remove_file(&log.path(&name)).unwrap();
    }
    log.reopen().unwrap();
    log.records_from(1);
    log.restart_cleanly();
    assert_eq!(log.log().aborted_transactions(Offset(0), Offset(24)).unwrap().len(), 1);
}
