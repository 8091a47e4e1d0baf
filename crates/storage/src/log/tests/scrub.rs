//! Tests of the scrubber's steps in one log.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::io::simulated::{Fault, FaultKind};
use crate::io::{Disk, OpenMode, Operation};
use crate::log::{ScrubCursor, ScrubOutcome};
use crate::testing::*;

const FIRST: &str = "00000000000000000000.log";
const ACTIVE: &str = "00000000000000000003.log";
const NOW: Timestamp = Timestamp(1_000_000);

#[derive(Debug, Default, PartialEq, Eq)]
struct Totals {
    intact_size: u64,
    corrupt_count: usize,
    failed_count: usize,
}

fn batch_size() -> u32 {
    batch(0, &["value"]).len() as u32
}

fn intact(batch_count: u32) -> Totals {
    Totals { intact_size: (batch_count * batch_size()).into(), ..Totals::default() }
}

/// Builds a flushed log with two segments of three batches.
fn written() -> Fixture {
    let mut log = Fixture::new(small_segments(3 * batch_size()));
    for _ in 0..6 {
        log.append(&batch(0, &["value"]));
    }
    log.flush();
    log
}

fn scrub(log: &mut Fixture, step_size: u32) -> Totals {
    let cursor = log.log().begin_scrub(Offset::ZERO);
    scrub_from(log, cursor, step_size)
}

fn scrub_from(log: &mut Fixture, mut cursor: ScrubCursor, step_size: u32) -> Totals {
    let mut totals = Totals::default();
    while let Some(step) = log.log().next_scrub_step(&mut cursor, step_size, NOW) {
        match log.log().finish_scrub_step(&mut cursor, step.run()) {
            ScrubOutcome::Intact { size } => totals.intact_size += size,
            ScrubOutcome::Inconclusive => {}
            ScrubOutcome::Corrupt(_) => totals.corrupt_count += 1,
            ScrubOutcome::Failed(_) => totals.failed_count += 1,
        }
        log.log().run_deferred_work(NOW).unwrap();
    }
    totals
}

#[test]
fn steps_of_any_size_verify_each_batch_once_and_cache_nothing() {
    let mut log = written();
    log.disk.evict();
    for step_size in 1..4 * batch_size() {
        assert_eq!(scrub(&mut log, step_size), intact(6), "steps of {step_size} bytes");
    }

    let file = log.disk.open(&log.path(FIRST), OpenMode::ReadOnly).unwrap();
    assert_eq!(file.read_cached_at(&mut [0], 0).unwrap(), None);
}

#[test]
fn flipped_bit_in_any_byte_becomes_a_corrupt_range_and_is_reported_once() {
    for (name, base_offset) in [(FIRST, 0), (ACTIVE, 3)] {
        for byte in 0..3 * batch_size() {
            let mut log = written();
            log.disk.flip_bit(&log.path(name), (byte * 8 + byte % 8).into());
            assert_eq!(scrub(&mut log, 100).corrupt_count, 1, "byte {byte} of {name}");

            let offset = Offset(base_offset + i64::from(byte / batch_size()));
            let ranges = log.log().corrupt_ranges();
            assert!(ranges.iter().any(|range| range.offsets.contains(&offset)), "byte {byte}: {ranges:?}");
            assert_eq!(scrub(&mut log, 100).corrupt_count, 0, "byte {byte} of {name}");
        }
    }
}

#[test]
fn removed_segment_becomes_a_hole() {
    let mut log = written();
    log.log().release_files();
    log.disk.remove_file(&log.path(FIRST)).unwrap();
    assert_eq!(scrub(&mut log, 100), Totals { corrupt_count: 1, ..intact(3) });
    assert_eq!(log.log().corrupt_ranges()[0].offsets, Offset(0)..Offset(3));
    assert_eq!(scrub(&mut log, 100), intact(3));
}

#[test]
fn corruption_that_the_page_cache_hides_is_restored_from_it() {
    let mut log = written();
    let path = log.path(FIRST);
    let before = log.disk.contents(&path);
    log.disk.corrupt_below_cache(&path, |bytes| bytes[70] ^= 1);
    assert_eq!(scrub(&mut log, 100), Totals { corrupt_count: 1, ..intact(3) });
    assert_eq!(scrub(&mut log, 100), intact(6));
    assert_eq!(log.disk.synced_files(DIR.as_ref()).remove(FIRST), before);
}

#[test]
fn change_of_the_log_during_a_step_raises_no_alarm() {
    let changes: [fn(&mut Fixture); 3] = [
        |log| {
            drop(log.log().truncate_to(Offset(0), NOW).unwrap());
            log.append(&batch(0, &["another", "size"]));
        },
        |log| {
            log.log().advance_log_start_offset(Offset(3));
            drop(log.log().delete_old_segments(Offset(6), at(0).wall).unwrap());
        },
        |log| drop(log.restart_cleanly()),
    ];
    for change in changes {
        let mut log = written();
        let mut cursor = log.log().begin_scrub(Offset::ZERO);
        let first = log.log().next_scrub_step(&mut cursor, 100, NOW).unwrap();
        log.log().finish_scrub_step(&mut cursor, first.run());

        let second = log.log().next_scrub_step(&mut cursor, 100, NOW).unwrap();
        change(&mut log);
        assert!(matches!(log.log().finish_scrub_step(&mut cursor, second.run()), ScrubOutcome::Inconclusive));
        let expected = Totals { intact_size: log.log().size(), ..Totals::default() };
        assert_eq!(scrub_from(&mut log, cursor, 100), expected);
    }
}

#[test]
fn read_error_is_retried_and_then_costs_only_its_segment() {
    for (count, expected) in [(2, intact(6)), (3, Totals { failed_count: 1, ..intact(3) })] {
        let mut log = written();
        log.disk.inject(Fault {
            operation: Some(Operation::Read),
            after: 0,
            count,
            kind: FaultKind::Io { torn: 0 },
        });
        assert_eq!(scrub(&mut log, 100), expected);
    }
}
