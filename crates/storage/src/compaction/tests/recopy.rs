//! The repair of a log from a replica that has compacted it differently.

use super::*;
use crate::crash_tests::crashes;
use crate::log::{OpenContext, Recopy};
use crate::recovery::OnCorruption;

/// Positions in a batch's header: one in the CRC, and one that the CRC covers.
const IN_CRC: usize = 18;
const IN_TIMESTAMP: usize = 30;
/// Number of rounds after which the tombstone is gone.
const ALL_ROUNDS: i64 = 4;

/// Builds a log whose segment at offset 3 deletes a key and aborts a transaction of the segment before it.
fn replica(round_count: i64) -> Fixture {
    let mut log = Fixture::new(compacted(300));
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    log.append(&keyed(&[("deleted", Some("1"))]));
    log.append(&in_transaction(7, 0, &[("aborted", Some("1"))]));
    log.append(&keyed(&[("kept", Some("1"))]));
    log.roll();
    log.append(&keyed(&[("deleted", None)]));
    log.mark(&abort(7));

    for round in 0..ALL_ROUNDS {
        log.append(&keyed(&[("last", Some("1"))]));
        log.roll();
        log.flush();
        if round < round_count {
            log.clean(5000 * (round + 1));
        }
    }
    log.open.recovery_point = log.log().log_end_offset();
    log.restart_cleanly();
    log
}

/// Flips a bit in the first batch of a segment, and lets the log find it.
fn corrupt(log: &mut Fixture, segment: i64, position: usize) {
    let path = log.path(&format!("{segment:020}.log"));
    log.disk.corrupt(&path, |bytes| bytes[position] ^= 1);
    log.log().set_nonblocking(true);
    log.log().suspect_segment(&path);
    log.log().set_nonblocking(false);
    log.log().run_deferred_work(Timestamp(0)).unwrap();
}

fn recopy(log: &mut Fixture, source: &mut Fixture) -> Recopy {
    let mut recopy = log.log().begin_recopy(Timestamp(0)).unwrap();
    while let Some(offset) = recopy.missing_from() {
        recopy.append(&source.read_up_to(offset.0, i64::MAX, u32::MAX)).unwrap();
    }
    recopy
}

#[test]
fn patch_may_undo_a_deletion_only_if_the_replicas_have_compacted_differently() {
    for (own_rounds, source_rounds, segment, position, expected) in [
        (0, ALL_ROUNDS, 3, IN_TIMESTAMP, true),
        (ALL_ROUNDS, 0, 0, IN_CRC, true),
        (0, 0, 3, IN_CRC, false),
        (ALL_ROUNDS, ALL_ROUNDS, 0, IN_TIMESTAMP, false),
    ] {
        let mut log = replica(own_rounds);
        let mut source = replica(source_rounds);
        corrupt(&mut log, segment, position);

        let range = log.log().corrupt_ranges()[0].clone();
        let mut patch = log.log().new_patch(range);
        while let Some(offset) = patch.missing_from() {
            assert!(log.log().extend_patch(&mut patch, &source.read_up_to(offset.0, i64::MAX, u32::MAX)));
        }
        assert_eq!(log.log().may_undo_deletion(&patch), expected, "{own_rounds} and {source_rounds} rounds");
    }
}

#[test]
fn patch_may_undo_a_deletion_although_the_log_shows_no_compaction() {
    let build = |round_count: i64| {
        let mut log = Fixture::new(compacted(300));
        log.append(&keyed(&[("deleted", Some("1")), ("a", Some("1"))]));
        log.roll();
        log.append(&keyed(&[("deleted", None), ("b", Some("1"))]));
        for (round, key) in (1..).zip(["c", "d", "e", "f"]) {
            log.append(&keyed(&[(key, Some("1"))]));
            log.roll();
            log.flush();
            if round <= round_count {
                log.clean(5000 * round);
            }
        }
        log
    };

    for (leader_rounds, source_rounds, segment) in [(0, ALL_ROUNDS, 2), (ALL_ROUNDS, 0, 0), (0, 0, 2)] {
        // Each batch keeps a record, so the follower fetches no gap.
        let mut leader = build(leader_rounds);
        let mut log = Fixture::new(small_segments(300));
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        for (start, end) in [(0, 2), (2, 4), (4, 5)] {
            log.append_as_follower(&leader.read_up_to(start, end, u32::MAX)).unwrap();
            log.roll();
        }
        log.flush();
        log.open.recovery_point = log.log().log_end_offset();
        log.restart_cleanly();
        corrupt(&mut log, segment, IN_CRC);

        let range = log.log().corrupt_ranges()[0].clone();
        let mut patch = log.log().new_patch(range);
        let records = build(source_rounds).read_up_to(segment, i64::MAX, u32::MAX);
        assert!(log.log().extend_patch(&mut patch, &records));
        assert_eq!(log.log().may_undo_deletion(&patch), leader_rounds != source_rounds);
    }
}

#[test]
fn recopy_from_a_less_compacted_replica_is_compacted_again_despite_the_checkpoint() {
    let mut log = replica(ALL_ROUNDS);
    corrupt(&mut log, 0, IN_CRC);
    let recopy = recopy(&mut log, &mut replica(0));
    log.log.take().unwrap().close_and_swap(&recopy).unwrap();
    log.reopen().unwrap();

    let end = log.log().log_end_offset();
    log.log().restore_cleaned_up_to(end);
    log.clean(50_000);

    assert_eq!(log.pairs(), ["kept=1", "deleted=-", "last=1"]);
    assert!(!log.names().contains(&crate::layout::dirty_marker_name(end)));
}

#[test]
fn recopy_of_a_compacted_log_refuses_a_source_that_has_skipped_intact_records() {
    let mut source = replica(0);
    corrupt(&mut source, 0, IN_TIMESTAMP);
    let range = source.log().corrupt_ranges()[0].clone();
    let skip = source.log().new_patch(range);
    source.log.take().unwrap().close_and_patch(vec![skip]).unwrap();
    source.reopen().unwrap();

    let mut log = replica(0);
    corrupt(&mut log, 3, IN_TIMESTAMP);
    let mut recopy = log.log().begin_recopy(Timestamp(0)).unwrap();
    let error = recopy.append(&source.read_up_to(0, i64::MAX, u32::MAX)).unwrap_err();
    assert!(error.to_string().contains("has skipped the offsets 0..1"), "{error}");
}

#[test]
fn recopy_keeps_the_replaced_segments_of_an_earlier_one() {
    const FIRST: &str = "00000000000000000000.log";
    let mut log = replica(0);
    let mut originals = Vec::new();
    for position in [IN_CRC, IN_TIMESTAMP] {
        corrupt(&mut log, 0, position);
        originals.push(log.disk.contents(&log.path(FIRST)));
        let recopy = recopy(&mut log, &mut replica(0));
        log.log.take().unwrap().close_and_swap(&recopy).unwrap();
        log.reopen().unwrap();
        log.restart_cleanly();
    }

    let kept =
        ["replaced", "2.replaced"].map(|suffix| log.disk.contents(&log.path(&format!("{FIRST}.{suffix}"))));
    assert_eq!(originals, kept);
}

#[test]
fn crash_during_a_recopy_leaves_the_corrupt_log_or_the_new_one() {
    for (own_rounds, source_rounds, segment) in [(0, ALL_ROUNDS, 3), (ALL_ROUNDS, 0, 0)] {
        let mut log = replica(own_rounds);
        let mut source = replica(source_rounds);
        corrupt(&mut log, segment, IN_CRC);
        let old_size = log.log().size();
        let recopy = recopy(&mut log, &mut source);

        log.disk.record_forks();
        log.log.take().unwrap().close_and_swap(&recopy).unwrap();
        assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);

        for fork in log.disk.take_forks() {
            for (torn, mode, seed) in crashes(&fork) {
                let disk = fork.crash(torn, mode, seed);
                let open = OpenContext { had_clean_shutdown: false, ..log.open.clone() };
                let mut found = Fixture { disk, config: Arc::clone(&log.config), log: None, open, epoch: 0 };
                if found.reopen().unwrap().corrupt_range_count == 0 {
                    assert_eq!(found.batches(), source.batches(), "operation {}", fork.operation);
                    assert_eq!(found.log().open_transaction_count(), 0);
                    assert!(found.names().contains(&format!("{segment:020}.log.replaced")));
                } else {
                    assert_eq!(found.log().size(), old_size, "operation {}", fork.operation);
                }
            }
        }
    }
}
