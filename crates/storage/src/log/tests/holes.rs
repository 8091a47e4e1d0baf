//! Tests of logs whose segment files were removed or cut short, and of gaps that are no holes.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::record::BatchMut;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::role::{Leadership, Membership, Role};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::corruption::{patch, unreadable};
use crate::config::TieringConfig;
use crate::io::Disk;
use crate::io::simulated::CrashMode;
use crate::layout::Seal;
use crate::log::{Log, Patch, ScanDepth};
use crate::proof::Redundant;
use crate::recovery::OnCorruption;
use crate::testing::*;

#[derive(Clone, Copy, Debug)]
enum Loss {
    AllFiles,
    LogFile,
    /// All but this number of bytes.
    CutTo(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    Stopped,
    /// After a power loss, with a checkpoint that knows of no record.
    Crashed,
    Running,
}

fn batch_size() -> usize {
    batch(0, &["a", "b"]).len()
}

/// Builds a flushed sole replica with segments at 0, 4, 8 and 12. A batch's timestamp is its base offset.
fn written() -> Fixture {
    let mut log = Fixture::new(small_segments(2 * batch_size() as u32));
    log.open.on_corruption = OnCorruption::KeepAll;
    for index in 0..8 {
        log.append(&batch(2 * index, &["a", "b"]));
    }
    log.flush();
    log
}

fn segment(base_offset: i64) -> PathBuf {
    Path::new(DIR).join(format!("{base_offset:020}.log"))
}

fn lose(log: &Fixture, base_offset: i64, loss: Loss) {
    match loss {
        Loss::AllFiles => {
            for name in log.names().iter().filter(|name| name.starts_with(&format!("{base_offset:020}"))) {
                log.disk.remove_file(&log.path(name)).unwrap();
            }
        }
        Loss::LogFile => assert!(log.disk.remove_file(&segment(base_offset)).unwrap()),
        Loss::CutTo(size) => log.disk.corrupt(&segment(base_offset), |bytes| bytes.truncate(size)),
    }
}

fn holes(log: &mut Fixture) -> Vec<(i64, i64)> {
    let holes = log.log().corrupt_ranges().iter().filter(|range| range.is_hole);
    holes.map(|hole| (hole.offsets.start.0, hole.offsets.end.0)).collect()
}

/// Checks that exactly the offsets `lost` fail, also after a power loss, until another replica provides them.
fn check_repair(log: &mut Fixture, lost: Range<i64>, case: &str) {
    assert_eq!(unreadable(log), Vec::from_iter(lost.clone()), "{case}");
    assert_eq!(log.append(&batch(16, &["later"])), 16, "{case}");

    log.flush();
    log.disk.crash(CrashMode::LoseUnsynced);
    log.restart_uncleanly().unwrap();
    assert_eq!(holes(log), [(lost.start, lost.end)], "{case}");

    let mut intact = written();
    patch(log, Some(&mut intact));
    assert_eq!(log.records_from(0)[..16], intact.records_from(0), "{case}");
}

#[test]
fn lost_offsets_of_closed_segment_fail_until_they_are_repaired() {
    let size = batch_size();
    let losses = [
        (Loss::AllFiles, 0),
        (Loss::LogFile, 0),
        (Loss::CutTo(0), 0),
        (Loss::CutTo(size), 2),
        (Loss::CutTo(2 * size - 1), 2),
    ];

    for moment in [Moment::Stopped, Moment::Crashed, Moment::Running] {
        for base_offset in [0, 4, 8] {
            for (loss, kept_count) in losses {
                let mut log = written();
                if moment == Moment::Crashed {
                    log.disk.sync_dir(Path::new(DIR)).unwrap();
                    log.disk.crash(CrashMode::LoseUnsynced);
                } else {
                    log.restart_cleanly();
                }

                lose(&log, base_offset, loss);
                if moment != Moment::Running {
                    log.reopen().unwrap();
                }

                let case = format!("{loss:?} at {base_offset}, {moment:?}");
                check_repair(&mut log, base_offset + kept_count..base_offset + 4, &case);
            }
        }
    }
}

#[test]
fn sole_replica_keeps_offsets_of_lost_active_segment() {
    for moment in [Moment::Stopped, Moment::Running] {
        for loss in [Loss::AllFiles, Loss::CutTo(0)] {
            let mut log = written();
            log.restart_cleanly();
            log.open.recovery_point = Offset(16);
            log.open.former_end = Some(Offset(16));

            lose(&log, 12, loss);
            if moment == Moment::Stopped {
                log.reopen().unwrap();
            }
            check_repair(&mut log, 12..16, &format!("{loss:?}, {moment:?}"));
        }
    }
}

#[test]
fn sole_replica_keeps_offsets_up_to_its_former_end() {
    let size = batch_size();
    // Each case has the bytes that remain, the leading ones that are zeroed, and the lost offsets.
    let cases = [
        (0, 0, 12..16),
        (size, 0, 14..16),
        (size + 9, 0, 14..16),
        (2 * size, 2 * size, 12..16),
        (2 * size, size, 12..14),
    ];

    for is_clean in [true, false] {
        for (kept_size, zeroed_size, lost) in cases.clone() {
            let mut log = written();
            if is_clean {
                log.restart_cleanly();
            }
            log.open.recovery_point = Offset(16);
            log.open.had_clean_shutdown = is_clean;
            log.open.may_have_lost_writes = false;
            log.open.former_end = Some(Offset(16));

            lose(&log, 12, Loss::CutTo(kept_size));
            log.disk.corrupt(&segment(12), |bytes| bytes[..zeroed_size].fill(0));
            log.reopen().unwrap();

            let case = format!("{kept_size} bytes, {zeroed_size} zeroed, clean: {is_clean}");
            assert_eq!(unreadable(&mut log), Vec::from_iter(lost), "{case}");
            assert_eq!(log.append(&batch(16, &["later"])), 16, "{case}");
        }
    }
}

#[test]
fn sole_replica_keeps_offsets_of_active_segment_that_was_removed_with_last_seal() {
    let mut log = without_evidence(&[(8, Loss::CutTo(usize::MAX)), (12, Loss::AllFiles)]);
    log.open.on_corruption = OnCorruption::KeepAll;
    log.open.recovery_point = Offset(16);
    log.open.former_end = Some(Offset(16));

    log.reopen().unwrap();
    check_repair(&mut log, 12..16, "no seal");
}

#[test]
fn lost_end_above_the_recovery_point_is_a_torn_tail_unless_the_segment_is_empty() {
    for (kept_size, end) in [(batch_size() + 9, 14), (0, 16)] {
        let mut log = written();
        log.open.had_clean_shutdown = false;
        log.open.may_have_lost_writes = false;
        log.open.recovery_point = Offset(12);
        log.open.former_end = Some(Offset(16));

        lose(&log, 12, Loss::CutTo(kept_size));
        log.reopen().unwrap();
        assert_eq!(log.log().log_end_offset(), Offset(end));
    }
}

/// Builds a compacted log after a power loss, whose segment at 8 has an unsynced seal.
fn compacted_with_unsynced_seal(recovery_point: Offset) -> Fixture {
    let mut log = written();
    Arc::make_mut(&mut log.config).cleanup_policy.compact = true;
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    log.open.had_clean_shutdown = false;
    log.open.recovery_point = recovery_point;

    // The log has no roll marker, and the seals from offset 8 on do not show the flush.
    let entries = log.disk.list(Path::new(DIR)).unwrap();
    for synced in entries.iter().filter_map(|entry| Seal::parse(&entry.name)) {
        if synced.base_offset >= Offset(8) {
            let closed = Seal { state: crate::layout::SealState::Closed, ..synced };
            log.disk.rename(&synced.in_dir(Path::new(DIR)), &closed.in_dir(Path::new(DIR))).unwrap();
        }
    }
    log
}

#[test]
fn compacted_log_ends_at_a_segment_that_is_shorter_than_its_unsynced_seal() {
    let mut log = compacted_with_unsynced_seal(Offset(10));
    lose(&log, 8, Loss::CutTo(batch_size()));
    log.reopen().unwrap();

    assert_eq!(log.log().log_end_offset(), Offset(10));
}

#[test]
fn unsynced_segment_that_ends_below_the_recovery_point_is_no_compaction_gap() {
    let mut replica = compacted_with_unsynced_seal(Offset(10));
    lose(&replica, 8, Loss::CutTo(0));
    assert!(replica.reopen().unwrap().lacks_synced_records);
    assert_eq!(replica.log().log_end_offset(), Offset(8));

    let mut sole = compacted_with_unsynced_seal(Offset(10));
    sole.open.on_corruption = OnCorruption::KeepAll;
    lose(&sole, 8, Loss::CutTo(0));
    sole.reopen().unwrap();
    assert_eq!(holes(&mut sole), [(8, 12)]);
}

#[test]
fn former_end_from_before_a_truncation_shows_no_hole() {
    let mut log = written();
    log.log().truncate_to(Offset(14), Timestamp(0)).unwrap().run(&log.disk).unwrap();
    log.open.former_end = Some(Offset(16));

    assert_eq!(log.restart_uncleanly().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(14));
}

/// Seed 9007468: the replica became the leader with that hole, and could then compare no follower's log with
/// its own.
#[test]
fn redundant_replica_gives_up_a_hole_at_its_end_whose_epochs_are_unknown() {
    let follower = Role { leadership: Leadership::Other, membership: Membership::None, ..Role::default() };

    for (redundant, end) in [(None, 16), (Redundant::check(follower), 12)] {
        let mut log = written();
        log.log().roll(Timestamp(0)).unwrap();
        log.flush();
        log.open.on_corruption = OnCorruption::Keep { redundant };
        lose(&log, 12, Loss::AllFiles);

        // The second open must agree with the first.
        for _ in 0..2 {
            log.restart_uncleanly().unwrap();
            assert_eq!(log.log().log_end_offset(), Offset(end));
            assert_eq!(holes(&mut log).is_empty(), redundant.is_some());
        }
    }
}

#[test]
fn redundant_replica_starts_over_if_a_hole_at_its_end_has_taken_the_snapshot_of_its_remote_records() {
    let follower = Role { leadership: Leadership::Other, membership: Membership::None, ..Role::default() };
    let mut log = written();
    let tiering = TieringConfig { local_retention_bytes: Some(0), ..TieringConfig::default() };
    Arc::make_mut(&mut log.config).tiering = Some(tiering);
    log.log().roll(Timestamp(0)).unwrap();
    log.restart_cleanly();
    let retained = log.log().apply_retention(Offset(16), Offset(12), usize::MAX, Timestamp(0)).unwrap();
    assert_eq!(retained.dropped.len(), 3);
    log.flush();

    log.open.on_corruption = OnCorruption::Keep { redundant: Redundant::check(follower) };
    lose(&log, 12, Loss::AllFiles);
    log.restart_uncleanly().unwrap();

    assert_eq!(log.log().log_end_offset(), Offset::ZERO);
}

#[test]
fn replica_without_newest_segments_ends_before_them() {
    let mut log = written();
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    lose(&log, 8, Loss::AllFiles);
    lose(&log, 12, Loss::AllFiles);

    let report = log.reopen().unwrap();
    assert!(report.lacks_newest_segments);
    assert_eq!(report.corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(8));
}

#[test]
fn removed_file_is_restored_from_its_open_descriptor() {
    let mut log = written();
    let content = log.disk.contents(&segment(12));
    lose(&log, 12, Loss::LogFile);

    log.log().set_nonblocking(true);
    let error = log.log().check_segment_files().unwrap_err();
    assert!(log.log().suspect_hole(&error));
    log.log().set_nonblocking(false);
    log.log().run_deferred_work(Timestamp(0)).unwrap();

    assert_eq!(log.disk.contents(&segment(12)), content);
    assert_eq!(log.log().corrupt_ranges(), []);
}

#[test]
fn close_restores_removed_file_that_is_still_open() {
    let mut log = written();
    let records = log.records_from(0);
    lose(&log, 12, Loss::LogFile);

    assert_eq!(log.restart_cleanly().corrupt_range_count, 0);
    assert_eq!(log.records_from(0), records);
}

#[test]
fn hole_ends_when_its_file_is_put_back_or_it_is_skipped() {
    let mut log = written();
    let content = log.disk.contents(&segment(4)).unwrap();
    lose(&log, 4, Loss::AllFiles);
    lose(&log, 8, Loss::AllFiles);
    log.reopen().unwrap();
    assert_eq!(holes(&mut log), [(4, 8), (8, 12)]);

    log.disk.corrupt(&segment(4), |bytes| bytes.clone_from(&content));
    log.reopen().unwrap();
    assert_eq!(holes(&mut log), [(8, 12)]);

    patch(&mut log, None);
    assert_eq!(log.restart_uncleanly().unwrap().corrupt_range_count, 0);
    assert_eq!(log.records_from(0).len(), 12);
}

#[test]
fn staged_patch_restores_same_bytes() {
    let mut intact = written();
    for staged_end in [6, 8] {
        let mut log = written();
        lose(&log, 4, Loss::LogFile);
        log.reopen().unwrap();

        let range = log.log().corrupt_ranges()[0].clone();
        let lost_size = range.lost_size;
        let mut patch = log.log().new_patch(range);
        while let Some(offset) = patch.missing_from() {
            assert!(log.log().extend_patch(&mut patch, &intact.read_up_to(offset.0, 16, 1)));
            if offset.0 < staged_end {
                log.log().stage_patch(&mut patch).unwrap();
            }
        }

        assert_eq!(patch.size(), lost_size);
        log.log.take().unwrap().close_and_patch(vec![patch]).unwrap();
        assert_eq!(log.disk.contents(&segment(4)), intact.disk.contents(&segment(4)));
    }
}

#[test]
fn transaction_is_undecided_if_its_marker_may_be_in_hole() {
    let mut log = written();
    log.append(&transactional(7, 0, 0, 1));
    log.log().roll(Timestamp(0)).unwrap();
    log.mark(&marker(7, 0, TransactionResult::Abort));
    log.log().roll(Timestamp(0)).unwrap();
    log.restart_cleanly();

    lose(&log, 17, Loss::AllFiles);
    log.reopen().unwrap();
    assert!(log.log().aborted_transactions(Offset(16), Offset(17)).unwrap_err().is_corruption());
}

#[test]
fn seek_by_time_does_not_pass_hole() {
    let mut log = written();
    lose(&log, 4, Loss::AllFiles);
    log.reopen().unwrap();

    let found = [2, 6, 10].map(|timestamp| {
        let lookup = log.log().offset_for_timestamp(Timestamp(timestamp)).unwrap();
        lookup.run().ok().map(|found| found.unwrap().offset.0)
    });
    assert_eq!(found, [Some(2), None, Some(10)]);
}

#[test]
fn hole_expires_with_next_segment() {
    let mut log = written();
    Arc::make_mut(&mut log.config).retention_ms = Some(100);
    lose(&log, 0, Loss::CutTo(batch_size()));
    log.reopen().unwrap();

    for (now, start) in [(101, 0), (107, 8)] {
        drop(log.log().delete_old_segments(Offset(16), Timestamp(now)).unwrap());
        assert_eq!(log.log().log_start_offset(), Offset(start));
    }
    assert_eq!(log.restart_uncleanly().unwrap().corrupt_range_count, 0);
}

#[test]
fn inspection_reports_hole_and_changes_nothing() {
    let mut log = written();
    log.restart_cleanly();
    log.open.on_corruption = OnCorruption::Fail;
    lose(&log, 4, Loss::LogFile);
    lose(&log, 8, Loss::CutTo(batch_size() + 9));

    let dir = Path::new(DIR);
    let entries = log.disk.list(dir).unwrap();
    let found = Log::inspect(&log.disk.shared(), dir, &log.config, &log.open, ScanDepth::Quick).unwrap();

    assert_eq!(found.holes.iter().map(|hole| hole.offset.0).collect::<Vec<_>>(), [4, 10]);
    assert_eq!(found.corruption, []);
    assert_eq!(log.disk.list(dir).unwrap(), entries);
}

#[test]
fn only_removal_of_tiered_segment_by_hand_is_hole() {
    let mut log = written();
    let tiering = TieringConfig { local_retention_bytes: Some(0), ..TieringConfig::default() };
    Arc::make_mut(&mut log.config).tiering = Some(tiering);
    log.restart_cleanly();
    let retained = log.log().apply_retention(Offset(16), Offset(4), usize::MAX, Timestamp(0)).unwrap();
    assert_eq!(retained.dropped.len(), 1);

    lose(&log, 4, Loss::AllFiles);
    log.restart_uncleanly().unwrap();
    assert_eq!(holes(&mut log), [(4, 8)]);
}

#[test]
fn changes_by_kafka_are_no_holes_but_later_losses_are() {
    let mut log = written();
    log.restart_cleanly();
    log.void_seals();
    lose(&log, 0, Loss::AllFiles);
    lose(&log, 4, Loss::CutTo(batch_size()));
    log.reopen().unwrap();
    assert_eq!(log.records_from(4).len(), 10);

    lose(&log, 8, Loss::LogFile);
    log.reopen().unwrap();
    assert_eq!(holes(&mut log), [(8, 12)]);
}

/// A mirror and a new replica of a formerly compacted topic both fetch gaps.
#[test]
fn truncation_and_fetched_gaps_leave_no_hole() {
    let mut log = written();
    drop(log.log().truncate_to(Offset(6), Timestamp(0)).unwrap());
    for offset in [20, 30, 1 << 40] {
        let mut bytes = batch(0, &["a"]);
        let mut fetched = BatchMut::first_of(&mut bytes).unwrap();
        fetched.set_base_offset(Offset(offset));
        fetched.set_leader_epoch(LeaderEpoch(0));
        log.append_as_follower(&bytes).unwrap();
    }
    log.flush();

    log.disk.crash(CrashMode::LoseUnsynced);
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.records_from(0).len(), 9);
}

/// Builds a stopped log like [`written`], but one of several replicas, that has lost these segments together
/// with their seals.
fn without_evidence(losses: &[(i64, Loss)]) -> Fixture {
    let mut log = written();
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    log.restart_cleanly();
    log.open.recovery_point = Offset(16);

    for (base_offset, loss) in losses {
        lose(&log, *base_offset, *loss);
        for entry in log.disk.list(Path::new(DIR)).unwrap() {
            if Seal::parse(&entry.name).is_some_and(|seal| seal.base_offset.0 == *base_offset) {
                log.disk.remove_file(&log.path(&entry.name)).unwrap();
            }
        }
    }
    log
}

fn last_patch(log: &mut Fixture) -> Patch {
    let range = log.log().corrupt_ranges().last().unwrap().clone();
    log.log().new_patch(range)
}

fn apply(log: &mut Fixture, patch: Patch) {
    log.log.take().unwrap().close_and_patch(vec![patch]).unwrap();
    log.reopen().unwrap();
}

#[test]
fn loss_without_seal_fails_until_it_is_repaired() {
    for has_other_seals in [false, true] {
        for base_offset in [0, 4, 8] {
            for (loss, kept_count) in
                [(Loss::AllFiles, 0), (Loss::CutTo(0), 0), (Loss::CutTo(batch_size()), 2)]
            {
                let mut log = without_evidence(&[(base_offset, loss)]);
                if !has_other_seals {
                    log.void_seals();
                }
                log.reopen().unwrap();

                let case = format!("{loss:?} at {base_offset}, other seals: {has_other_seals}");
                check_repair(&mut log, base_offset + kept_count..base_offset + 4, &case);
            }
        }
    }
}

#[test]
fn segment_removed_with_its_seal_is_hole_in_sole_replica_and_compacted_log() {
    let sole = OnCorruption::KeepAll;
    let replicated = OnCorruption::Keep { redundant: None };
    for (on_corruption, is_compacted) in [(sole, false), (sole, true), (replicated, true)] {
        for lost in [0..4, 4..8, 8..12, 4..12, 0..12] {
            let losses: Vec<_> = lost.clone().step_by(4).map(|base| (base, Loss::AllFiles)).collect();
            let mut log = without_evidence(&losses);
            log.open.on_corruption = on_corruption;
            Arc::make_mut(&mut log.config).cleanup_policy.compact = is_compacted;

            let case = format!("{lost:?}, {on_corruption:?}, compacted: {is_compacted}");
            for _ in 0..2 {
                log.reopen().unwrap();
                assert_eq!(holes(&mut log), [(lost.start, lost.end)], "{case}");
            }

            let mut intact = written();
            patch(&mut log, Some(&mut intact));
            assert_eq!(log.records_from(0), intact.records_from(0), "{case}");
        }
    }
}

#[test]
fn segment_in_interrupted_swap_is_no_hole() {
    let mut log = without_evidence(&[(4, Loss::CutTo(batch_size()))]);
    Arc::make_mut(&mut log.config).cleanup_policy.compact = true;
    log.disk.rename(&segment(4), &segment(4).with_added_extension("swap")).unwrap();
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
}

#[test]
fn hole_of_unknown_size_needs_recopy_if_later_batches_show_compaction() {
    for (kept_count, needs_recopy) in [(2, false), (1, true)] {
        let mut log = without_evidence(&[(4, Loss::AllFiles), (8, Loss::CutTo(2 * batch_size()))]);
        log.disk.corrupt(&segment(8), |bytes| drop(bytes.drain(..(2 - kept_count) * batch_size())));
        log.open.was_compacted = true;
        log.reopen().unwrap();

        let range = log.log().corrupt_ranges()[0].clone();
        let mut patch = log.log().new_patch(range);
        while let Some(offset) = patch.missing_from() {
            assert!(log.log().extend_patch(&mut patch, &written().read_up_to(offset.0, 16, 1)));
        }
        assert_eq!(log.log().may_undo_deletion(&patch), needs_recopy);
    }
}

#[test]
fn gap_is_not_suspected_if_batches_show_compaction() {
    let mut log = without_evidence(&[(4, Loss::AllFiles)]);
    log.void_seals();
    log.disk.corrupt(&segment(8), |bytes| drop(bytes.drain(..batch_size())));
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
}

#[test]
fn late_start_is_not_suspected_after_retention_or_tiering() {
    let mut log = without_evidence(&[]);
    Arc::make_mut(&mut log.config).retention_ms = Some(100);
    log.reopen().unwrap();
    assert_eq!(log.log().delete_old_segments(Offset(16), Timestamp(103)).unwrap().dropped.len(), 1);
    log.open.had_clean_shutdown = false;
    for _ in 0..2 {
        assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    }

    let mut log = without_evidence(&[(0, Loss::AllFiles)]);
    Arc::make_mut(&mut log.config).was_tiered = true;
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
}

/// Seed 10601243. The open removed the `.deleted` file before it had created the marker.
#[test]
fn late_start_is_not_suspected_after_retention_and_a_kill_during_the_next_open() {
    let mut log = without_evidence(&[]);
    Arc::make_mut(&mut log.config).retention_ms = Some(100);
    log.reopen().unwrap();
    assert_eq!(log.log().delete_old_segments(Offset(16), Timestamp(103)).unwrap().dropped.len(), 1);
    log.open.had_clean_shutdown = false;

    log.disk.record_forks();
    log.reopen().unwrap();
    assert!(log.names().iter().all(|name| !name.ends_with(".log.deleted")));

    for fork in log.disk.take_forks() {
        log.disk = fork.crash(0, CrashMode::ProcessKill, 1);
        assert_eq!(log.reopen().unwrap().corrupt_range_count, 0, "operation {}", fork.operation);
    }
}

#[test]
fn gap_in_source_dismisses_all_suspected_gaps_for_good() {
    let mut log = without_evidence(&[(4, Loss::CutTo(0)), (8, Loss::CutTo(0))]);
    log.reopen().unwrap();
    let first = log.log().corrupt_ranges()[0].clone();
    assert!(log.log().awaits_later_gap(&first));

    let mut patch = last_patch(&mut log);
    assert!(!log.log().extend_patch(&mut patch, &written().read_up_to(10, 16, 1)));
    assert!(!log.log().may_recopy_past_gap(&patch));
    apply(&mut log, patch.into_dismissal());

    assert_eq!(log.restart_uncleanly().unwrap().corrupt_range_count, 0);
    assert_eq!(log.records_from(0).len(), 8);
}

#[test]
fn dismissed_late_start_raises_log_start_offset() {
    let mut log = without_evidence(&[(0, Loss::AllFiles)]);
    log.reopen().unwrap();
    let patch = last_patch(&mut log);
    apply(&mut log, patch.into_dismissal());

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_start_offset(), Offset(4));
}

#[test]
fn split_hole_is_repaired_as_two_segments() {
    let mut intact = written();
    let mut log = without_evidence(&[(0, Loss::AllFiles), (4, Loss::AllFiles)]);
    log.reopen().unwrap();
    let mut first = last_patch(&mut log);
    assert!(log.log().extend_patch(&mut first, &intact.read_up_to(0, 16, 1)));

    apply(&mut log, first.into_split());
    assert_eq!(holes(&mut log), [(0, 2), (2, 8)]);
    patch(&mut log, Some(&mut intact));
    assert_eq!(log.records_from(0), intact.records_from(0));
}

#[test]
fn zeros_that_no_lost_write_explains_cost_no_later_batch() {
    // A synced segment after a power loss, and a header in the active one after a kill.
    for (base_offset, size, may_have_lost_writes, end) in
        [(4, 2 * batch_size(), true, 8), (12, 30, false, 14)]
    {
        let mut log = written();
        log.open.may_have_lost_writes = may_have_lost_writes;
        log.disk.corrupt(&segment(base_offset), |bytes| bytes[..size].fill(0));

        log.reopen().unwrap();
        assert_eq!(log.log().log_end_offset(), Offset(16));
        assert_eq!(unreadable(&mut log), Vec::from_iter(base_offset..end));
    }
}

#[test]
fn gap_without_seal_costs_killed_sole_replica_no_later_segment() {
    let mut log = written();
    log.open.may_have_lost_writes = false;
    log.void_seals();
    lose(&log, 4, Loss::AllFiles);

    log.reopen().unwrap();
    check_repair(&mut log, 4..8, "killed");
}

#[test]
fn copy_with_seals_from_before_compaction_has_no_hole() {
    let mut log = written();
    Arc::make_mut(&mut log.config).cleanup_policy.compact = true;
    let retained = log.disk.contents(&segment(8)).unwrap().split_off(batch_size());
    log.disk.corrupt(&segment(0), |bytes| bytes.clone_from(&retained));
    lose(&log, 4, Loss::AllFiles);
    lose(&log, 8, Loss::AllFiles);

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.records_from(0).len(), 6);
}

#[test]
fn tiered_log_knows_the_producers_of_remote_records_after_losing_its_first_segment() {
    let mut config = small_segments(10_000);
    config.tiering = Some(TieringConfig { local_retention_bytes: Some(0), ..TieringConfig::default() });
    let mut log = Fixture::new(config);
    log.open.on_corruption = OnCorruption::KeepAll;

    let remote = idempotent(7, 0, 0, 2);
    for bytes in [&remote, &batch(0, &["a", "b"]), &batch(0, &["c", "d"])] {
        log.append(bytes);
        log.log().roll(Timestamp(0)).unwrap();
    }
    log.flush();
    log.restart_cleanly();
    let retained = log.log().apply_retention(Offset(6), Offset(2), usize::MAX, Timestamp(0)).unwrap();
    assert_eq!(retained.dropped.len(), 1);

    // The snapshot at 2 is lost too. Without a recovery point, the scan begins at the hole.
    lose(&log, 2, Loss::AllFiles);
    log.open.recovery_point = Offset::ZERO;
    log.open.had_clean_shutdown = false;
    log.reopen().unwrap();

    assert_eq!(holes(&mut log), [(2, 4)]);
    assert_eq!(log.append(&remote), 0, "the retry is a duplicate");
}

#[test]
fn marked_log_start_explains_the_segments_that_retention_has_unlinked_before_a_flush() {
    for (is_marked, expected) in [(true, vec![]), (false, vec![(0, 8)])] {
        let mut log = written();
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        log.log().advance_log_start_offset(Offset(8));
        let retained = log.log().delete_old_segments(Offset(16), at(0).wall).unwrap();
        if is_marked {
            log.log().mark_log_start();
        }
        retained.unlink.run(&log.disk).unwrap();

        log.disk.crash(CrashMode::ProcessKill);
        log.reopen().unwrap();
        assert_eq!(holes(&mut log), expected);
    }
}

/// The full disk is that of seed 10500532.
#[test]
fn follower_that_has_restarted_at_its_leaders_log_start_suspects_no_hole_after_a_kill() {
    for capacity in [u64::MAX, 0] {
        let mut log = written();
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        log.disk.set_capacity(capacity);
        let unlink = log.log().truncate_fully_and_start_at(Offset(30), None, at(0).wall).unwrap();
        unlink.run(&log.disk).unwrap();

        log.disk.crash(CrashMode::ProcessKill);
        log.disk.set_capacity(u64::MAX);
        log.reopen().unwrap();
        assert_eq!(holes(&mut log), [], "capacity {capacity}");
        assert_eq!(log.log().log_start_offset(), Offset(30));
    }
}
