//! The cost of each operation on a log of 16 segments and of 2,000, counted in accesses to segments and in
//! disk operations.

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::config::{CleanupPolicy, LogConfig};
use crate::log::{CachedRead, ReadRequest};
use crate::testing::{Fixture, batch, marker, small_segments, transactional};

const FEW: i64 = 16;
const MANY: i64 = 2_000;
/// Accesses that the larger log may need in addition: each binary search in it takes 7 more steps. A scan
/// of a tenth of its segments exceeds this.
const EXTRA_VISITS_MAX: u64 = MANY as u64 / 10;

/// Appends a segment of three batches with one record each, whose timestamps equal their offsets.
fn append_segment(log: &mut Fixture) {
    for _ in 0..3 {
        let timestamp = log.log().log_end_offset().0;
        log.append(&batch(timestamp, &["value"]));
    }
    log.log().roll(Timestamp(0)).unwrap();
}

/// Checks that `operation` costs about the same on both logs, whose segments `fill` appends. It gets the
/// number of the run and the log end offset. The second run is measured, because the first may fill caches.
#[track_caller]
fn check_filled(fill: impl Fn(&mut Fixture), operation: impl Fn(&mut Fixture, i64, i64)) {
    let [few, many] = [FEW, MANY].map(|count| {
        let mut log = Fixture::new(small_segments(1 << 20));
        (0..count).for_each(|_| fill(&mut log));
        log.flush();
        let end = log.log().log_end_offset().0;
        operation(&mut log, 0, end);
        let before = (log.log().segments.visits.get(), log.disk.operations());
        operation(&mut log, 1, end);
        (log.log().segments.visits.get() - before.0, log.disk.operations() - before.1)
    });
    assert!(many.0 <= few.0 + EXTRA_VISITS_MAX, "{} accesses to segments instead of {}", many.0, few.0);
    assert!(many.1 <= few.1, "{} disk operations instead of {}", many.1, few.1);
}

#[track_caller]
fn check(operation: impl Fn(&mut Fixture, i64, i64)) {
    check_filled(append_segment, operation);
}

fn configure(log: &mut Fixture, change: impl FnOnce(&mut LogConfig)) {
    let mut config = LogConfig::clone(log.log().config());
    change(&mut config);
    log.log().set_config(config.into());
}

/// Reads a part of the batch at `offset` as a `read_committed` fetch does.
fn fetch(log: &mut Fixture, offset: i64) {
    let offset = Offset(offset);
    let upper_bound = log.log().log_end_offset();
    let request = ReadRequest { offset, upper_bound, max_bytes: 1, min_one_batch: true };
    let region = loop {
        match log.log().read_cached(&request).unwrap() {
            CachedRead::Region(region) => break region,
            CachedRead::Cold(cold) => cold.run().unwrap(),
            CachedRead::Empty => panic!("no records at {offset}"),
        }
    };
    assert_eq!(region.base_offset, offset);
    assert_eq!(log.log().aborted_transactions(offset, region.end_offset).unwrap(), []);
}

#[test]
fn append_roll_flush_and_tail_read_do_not_grow_with_segments() {
    check(|log, _, _| {
        append_segment(log);
        let offset = log.append(&batch(0, &["value"]));
        log.flush();
        fetch(log, offset);
    });
}

#[test]
fn size_and_checkpoints_do_not_grow_with_segments() {
    check(|log, _, end| {
        assert_eq!(log.log().size(), end as u64 * batch(0, &["value"]).len() as u64);
        assert_eq!(log.log().recovery_point_checkpoint(), Offset(end));
    });
}

#[test]
fn seek_by_offset_does_not_grow_with_segments() {
    check(|log, run, _| fetch(log, 3 * run + 1));
}

#[test]
fn seek_into_uncached_index_does_not_grow_with_segments() {
    check(|log, _, _| {
        fetch(log, 1);
        fetch(log, 4);
        log.disk.evict();
        fetch(log, 1);
    });
}

#[test]
fn seek_by_time_does_not_grow_with_segments() {
    check(|log, run, end| {
        let target = end - 5 - 3 * run;
        let found = log.log().offset_for_timestamp(Timestamp(target)).unwrap().run().unwrap();
        assert_eq!(found.map(|found| found.offset), Some(Offset(target)));
        let largest = log.log().offset_of_max_timestamp().unwrap().run().unwrap();
        assert_eq!(largest.map(|largest| largest.offset), Some(Offset(end - 1)));
        log.log().next_record(Offset(target), Offset(end)).run().unwrap();
    });
}

#[test]
fn retention_does_not_grow_with_retained_segments() {
    check(|log, run, end| {
        let size = log.log().size();
        configure(log, |config| {
            config.retention_ms = Some(100);
            config.retention_bytes = Some(size);
        });
        // Only the oldest segment has expired.
        let retained = log.log().delete_old_segments(Offset(end), Timestamp(103 + 3 * run)).unwrap();
        assert_eq!(retained.dropped.len(), 1);
        log.log().offset_for_timestamp(Timestamp(end - 1)).unwrap().run().unwrap();
    });
}

#[test]
fn search_for_log_to_compact_does_not_grow_with_segments() {
    check(|log, _, end| {
        configure(log, |config| config.cleanup_policy = CleanupPolicy { delete: false, compact: true });
        let stats = log.log().cleanable_stats(Offset(end), Timestamp(end)).unwrap().unwrap();
        assert_eq!(stats.dirty_bytes, log.log().size());
    });
}

fn append_aborted_segment(log: &mut Fixture) {
    let sequence = log.log().log_end_offset().0 / 2;
    log.append(&transactional(1, 0, sequence as i32, 1));
    log.mark(&marker(1, 0, TransactionResult::Abort));
    log.log().roll(Timestamp(0)).unwrap();
}

#[test]
fn periodic_check_of_transaction_indexes_does_not_grow_with_segments() {
    check_filled(append_aborted_segment, |log, _, _| log.log().check_transaction_indexes().unwrap());
}

#[test]
fn periodic_checks_reach_every_transaction_index() {
    let mut log = Fixture::new(small_segments(1 << 20));
    (0..FEW).for_each(|_| append_aborted_segment(&mut log));
    log.flush();
    let indexes: Vec<String> = log.names().into_iter().filter(|name| name.ends_with(".txnindex")).collect();
    assert_eq!(indexes.len(), FEW as usize);
    for name in indexes {
        log.disk.shared().remove_file(&log.path(&name)).unwrap();
        (0..FEW).for_each(|_| log.log().check_transaction_indexes().unwrap());
        assert!(log.names().contains(&name), "{name} was not rebuilt");
    }
}
