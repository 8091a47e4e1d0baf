//! Crashes compaction at every disk operation. A round changes the log one group at a time, and the next open
//! either rolls back or completes an interrupted swap.

use std::collections::BTreeSet;
use std::path::Path;

use super::*;
use crate::crash_tests::crashes;
use crate::io::OpenMode;
use crate::io::simulated::{CrashMode, SimulatedDisk};
use crate::log::{Log, OpenContext};
use crate::producer_state::ProducerSummary;
use crate::recovery::OnCorruption;

/// The `read_committed` view of a log, with its producer state and end offset.
#[derive(Clone, Debug, PartialEq)]
struct Content {
    committed: Vec<Survivor>,
    producers: Vec<ProducerSummary>,
    end: i64,
}

fn content(log: &mut Fixture) -> Content {
    let end = log.high_watermark();
    let start = log.log().log_start_offset();
    let aborted = log.log().aborted_transactions(start, end).unwrap();
    let mut committed = Vec::new();
    let mut skipping = BTreeSet::new();
    let mut begins: Vec<_> = aborted.iter().map(|found| (found.first_offset, found.producer_id)).collect();
    begins.sort_unstable();
    // Like a consumer, skip an aborted producer from the transaction's first offset up to its marker.
    for batch in log.batches() {
        let header = *BatchView::first_of(&batch).unwrap().header();
        begins.retain(|(first_offset, producer_id)| {
            let begins = *first_offset <= header.last_offset();
            if begins {
                skipping.insert(*producer_id);
            }
            !begins
        });
        if header.attributes.is_control() {
            skipping.remove(&header.producer_id);
        } else if !header.attributes.is_transactional() || !skipping.contains(&header.producer_id) {
            committed.extend(survivors_of(&batch));
        }
    }
    Content { committed, producers: log.log().producers(), end: end.0 }
}

/// The log before and after a round that starts at disk operation `from`.
struct Stage {
    from: u64,
    before: Content,
    /// The content after the completed round.
    after: Content,
    recovery_point: Offset,
    cleaned_up_to: Option<Offset>,
}

fn open(disk: &SimulatedDisk, log: &Fixture, stage: &Stage) -> Fixture {
    let open = OpenContext {
        recovery_point: stage.recovery_point,
        was_compacted: false,
        had_clean_shutdown: false,
        on_corruption: OnCorruption::Fail,
        journaled: None,
        ..log.open.clone()
    };
    let config = Arc::clone(&log.config);
    let (mut opened, _) = Log::open(disk.shared(), Path::new(DIR), Arc::clone(&config), &open).unwrap();
    if let Some(offset) = stage.cleaned_up_to {
        opened.restore_cleaned_up_to(offset);
    }
    Fixture { disk: disk.clone(), config, log: Some(opened), open, epoch: 9 }
}

fn check_crash(disk: &SimulatedDisk, log: &Fixture, stage: &Stage, name: &str) {
    let mut found = open(disk, log, stage);
    let now = content(&mut found);
    let leftovers: Vec<String> =
        found.names().into_iter().filter(|name| name.matches('.').count() > 1).collect();
    assert_eq!(leftovers, [""; 0], "{name}");
    let before = &stage.before;
    let after = &stage.after;
    assert!(now.committed.iter().all(|record| before.committed.contains(record)), "{name}: {now:?}");
    assert!(after.committed.iter().all(|record| now.committed.contains(record)), "{name}: {now:?}");
    assert!(now.committed.is_sorted_by_key(|(offset, ..)| *offset), "{name}: {now:?}");
    assert_eq!((&now.producers, now.end), (&before.producers, before.end), "{name}");
    // Repeating the interrupted round gives the same result.
    if found.cleanable_stats(5000).is_some_and(|cleanable| cleanable.dirty_bytes > 0) {
        found.clean(5000);
        assert_eq!(content(&mut found), *after, "{name}");
    }
    let next = found.append(&keyed(&[("goes", Some("on"))]));
    found.flush();
    let report = found.restart_cleanly();
    assert!(report.is_clean(), "{name}: {report}");
    assert_eq!(found.survivors().last().map(|last| last.0), Some(next), "{name}");
}

/// Alternately fills and compacts a log, and crashes at every operation of each round.
fn check(name: &str, segment_bytes: u32, fill: impl Fn(&mut Fixture, usize), rounds: usize) {
    check_with(name, segment_bytes, OPTIONS, fill, rounds);
}

/// Like [`check`], and returns the compacted log.
fn check_with(
    name: &str,
    segment_bytes: u32,
    options: CleanerOptions,
    fill: impl Fn(&mut Fixture, usize),
    rounds: usize,
) -> Fixture {
    let mut log = Fixture::new(compacted(segment_bytes));
    let mut points = 0;
    let mut count = 0;
    for round in 0..rounds {
        fill(&mut log, round);
        log.roll();
        log.flush();
        let before = content(&mut log);
        let recovery_point = log.log().recovery_point();
        let cleaned_up_to = log.log().cleaned_up_to();
        log.disk.record_forks();
        let from = log.disk.operations();
        log.clean_with(5000, options).unwrap();
        let after = content(&mut log);
        let stage = Stage { from, before, after, recovery_point, cleaned_up_to };
        let forks = log.disk.take_forks();
        // The cleaner checkpoint may be written as soon as the round ends, so the round's result must be
        // durable by then.
        log.disk.record_forks();
        log.disk.open(Path::new("/next"), OpenMode::Create).unwrap();
        let disk = log.disk.take_forks().remove(0).crash(0, CrashMode::LoseUnsynced, 0);
        assert_eq!(content(&mut open(&disk, &log, &stage)), stage.after, "{name}, round {round}");
        for fork in forks {
            assert!(fork.operation > stage.from);
            points += 1;
            for (torn, crash_mode, seed) in crashes(&fork) {
                let disk = fork.crash(torn, crash_mode, seed);
                let name = format!(
                    "{name}, round {round}, operation {}, {torn} bytes, {crash_mode:?}, seed {seed}",
                    fork.operation - stage.from
                );
                check_crash(&disk, &log, &stage, &name);
                count += 1;
            }
        }
    }
    println!("{name}: {points} operations, {count} crashes, all recovered");
    log
}

fn plain(log: &mut Fixture, round: usize) {
    for at in 0..6 {
        let key = format!("key {}", at * (round + 1) % 4);
        let value = format!("value {round} {at}");
        let is_tombstone = at == 5;
        log.append(&keyed(&[(&key, (!is_tombstone).then_some(&*value)), ("each", Some(&value))]));
        if at % 2 == 1 {
            log.roll();
        }
    }
}

#[test]
fn plain_rounds_survive_every_crash() {
    check("plain, one group", 1 << 20, plain, 2);
    check("plain, several groups", 300, plain, 2);
}

#[test]
fn rounds_over_transactions_survive_every_crash() {
    let transactions = |log: &mut Fixture, round: usize| {
        let sequence = round as i32 * 3;
        let key = format!("key {round}");
        let value = format!("value {round}");
        log.append(&in_transaction(1, sequence, &[("a", Some(&value)), (&key, Some("committed"))]));
        log.append(&of_producer(3, sequence, &[("idempotent", Some(&value))]));
        log.roll();
        log.append(&in_transaction(2, sequence, &[("a", Some("aborted"))]));
        log.append(&in_transaction(1, sequence + 2, &[("b", Some(&value))]));
        log.roll();
        log.append(&in_transaction(2, sequence + 1, &[(&key, Some("aborted")), ("b", Some("aborted"))]));
        log.mark(&abort(2));
        log.append(&of_producer(3, sequence + 1, &[("idempotent", None), ("x", Some("y"))]));
        log.mark(&commit(1));
    };
    check("transactions, one group", 1 << 20, transactions, 2);
    check("transactions, several groups", 250, transactions, 2);
    check_with(
        "transactions, split",
        1 << 20,
        CleanerOptions { segment_size_max: 160, ..OPTIONS },
        transactions,
        2,
    );
}

/// KAFKA-20036.
#[test]
fn group_that_outgrows_a_segment_is_split_and_survives_every_crash() {
    let mut split =
        check_with("split", 1 << 20, CleanerOptions { segment_size_max: 160, ..OPTIONS }, plain, 2);
    let mut whole = check_with("whole", 1 << 20, OPTIONS, plain, 2);
    assert_eq!(content(&mut split), content(&mut whole));

    let segment_count = |log: &Fixture| log.names().iter().filter(|name| name.ends_with(".log")).count();
    assert!(segment_count(&split) > segment_count(&whole), "{:?}", split.names());
}

/// Builds three unsynced closed segments of two batches each.
fn unsynced() -> Fixture {
    let mut log = Fixture::new(compacted(200));
    for key in ["a", "b", "c"] {
        log.append(&keyed(&[(key, Some("stays"))]));
        log.append(&keyed(&[("z", Some(key))]));
        log.roll();
    }
    log
}

#[test]
fn lost_segment_tail_is_not_mistaken_for_compaction_gap() {
    for (base_offset, was_killed_before) in [(0, false), (2, true), (4, false)] {
        let mut log = unsynced();
        if was_killed_before {
            log.restart_uncleanly().unwrap();
        }
        let first_batch = keyed(&[("a", Some("stays"))]).len();
        log.disk.corrupt(&log.path(&format!("{base_offset:020}.log")), |bytes| bytes.truncate(first_batch));
        log.restart_uncleanly().unwrap();
        assert_eq!(log.log().log_end_offset(), Offset(base_offset + 1));
    }
}

#[test]
fn unflushed_compaction_gap_is_not_mistaken_for_data_loss() {
    let mut log = unsynced();
    log.clean(0);
    assert_eq!(log.survivors().iter().map(|record| record.0).collect::<Vec<_>>(), [0, 2, 4, 5]);
    let before = content(&mut log);
    log.restart_uncleanly().unwrap();
    assert_eq!(content(&mut log), before);
}

/// Returns a log of five batches that is compacted. Bit `n` of `unique_keys` makes batch `n` survive.
fn compacted_with_gaps(unique_keys: u32) -> Fixture {
    let mut log = Fixture::new(compacted(10_000));
    for index in 0..5 {
        let is_unique = unique_keys & (1 << index) != 0;
        let key = if is_unique { format!("key {index}") } else { "repeated".to_owned() };
        log.append(&keyed(&[(&key, Some("value"))]));
    }

    log.roll();
    log.flush();
    log.clean(5000);
    log
}

/// Recovers a sole replica once for each offset that an old checkpoint may have as its recovery point.
fn check_old_recovery_points(build: impl Fn(u32) -> Fixture) {
    for unique_keys in 0..16 {
        for recovery_point in 0..=5 {
            let mut log = build(unique_keys);
            let before = content(&mut log);

            log.open.on_corruption = OnCorruption::KeepAll;
            log.open.had_clean_shutdown = false;
            log.open.recovery_point = Offset(recovery_point);
            let report = log.reopen().unwrap();

            let case = format!("keys {unique_keys:#b}, recovery point {recovery_point}");
            assert_eq!(report.corrupt_range_count, 0, "{case}");
            assert_eq!(content(&mut log), before, "{case}");
        }
    }
}

#[test]
fn gap_around_an_old_recovery_point_is_not_corruption() {
    check_old_recovery_points(compacted_with_gaps);
}

/// The crash also loses the cleaner's checkpoint.
#[test]
fn gap_is_not_corruption_after_the_policy_has_changed() {
    check_old_recovery_points(|unique_keys| {
        let mut log = compacted_with_gaps(unique_keys);
        set_config(&mut log, |config| config.cleanup_policy.compact = false);
        log
    });
}

/// A replica that has copied a compacted log has the gaps in its last segment.
#[test]
fn gap_in_the_last_segment_is_not_corruption() {
    check_old_recovery_points(|unique_keys| {
        let mut copy = Fixture::new(compacted(10_000));
        let batches = compacted_with_gaps(unique_keys).batches().concat();
        copy.append_as_follower(&batches).unwrap();
        copy.flush();
        copy
    });
}

/// The first segment loses its last batch or all its batches, which resembles the loss of an unsynced tail.
#[test]
fn gap_between_segments_is_no_torn_tail_after_the_policy_has_changed() {
    for first_segment in [["a", "b"], ["c", "b"]] {
        let mut log = log_of(compacted(160), &[&first_segment, &["c", "b"], &["d"]]);
        log.flush();
        log.disk.record_forks();
        log.clean(5000);
        let survivors = log.survivors();
        set_config(&mut log, |config| config.cleanup_policy.compact = false);

        for fork in log.disk.take_forks() {
            for (torn, crash_mode, seed) in crashes(&fork) {
                let disk = fork.crash(torn, crash_mode, seed);
                let open = OpenContext {
                    recovery_point: Offset::ZERO,
                    had_clean_shutdown: false,
                    ..log.open.clone()
                };
                let mut crashed =
                    Fixture { disk, config: Arc::clone(&log.config), log: None, open, epoch: 9 };
                crashed.reopen().unwrap();

                let found = crashed.survivors();
                let case = format!("{first_segment:?}, operation {}, {crash_mode:?}", fork.operation);
                assert!(survivors.iter().all(|record| found.contains(record)), "{case}: {found:?}");
            }
        }
    }
}
