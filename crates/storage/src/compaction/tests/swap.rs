//! Swapping a cleaned segment into the log, and rejecting a stale one.

use super::*;
use crate::log::{ScrubOutcome, SwapError};

/// Runs a round until its first group is ready.
fn ready(log: &mut Fixture) -> Box<Cleaning> {
    let cleanable = log.cleanable_stats(0).unwrap();
    let cleaning = log.log().plan_cleaning(&cleanable, OPTIONS, Timestamp(0)).unwrap();
    match cleaning.run(u64::MAX).1.unwrap() {
        CleaningStep::Ready(cleaning) => cleaning,
        step => panic!("{step:?}"),
    }
}

fn two_segments() -> Fixture {
    log_of(compacted(1 << 20), &[&["a", "b", "a"], &["b", "c", "c"]])
}

#[test]
fn second_round_does_not_rename_onto_deleted_segment_of_first() {
    let mut log = two_segments();
    let disk = log.disk.shared();
    let dir = log.log().dir().to_path_buf();
    let deleted_segments = || {
        let names = disk.list(&dir).unwrap().into_iter().map(|entry| entry.name);
        Vec::from_iter(names.filter(|name| name.starts_with("00000000000000000000.log.")))
    };

    // The rounds are not marked as finished, so each finds the same dirty section.
    let mut unlinks = Vec::new();
    for _ in 0..3 {
        let mut cleaning = ready(&mut log);
        unlinks.push(log.log().swap_in(&mut cleaning).unwrap());
    }
    let name = |suffix| format!("00000000000000000000.log.{suffix}");
    assert_eq!(deleted_segments(), ["2.deleted", "3.deleted", "deleted"].map(name));

    unlinks.remove(1).run(&*disk).unwrap();
    assert_eq!(deleted_segments(), ["3.deleted", "deleted"].map(name));

    let files = crate::recovery::clean_up_dir(&*disk, &dir, &disk.list(&dir).unwrap()).unwrap();
    let second = "00000000000000000003.log.deleted".to_owned();
    assert_eq!(files.deleted, [name("3.deleted"), name("deleted"), second].map(|name| dir.join(name)));
}

#[test]
fn each_slice_resumes_after_previous_slice() {
    let mut log = two_segments();
    let mut cleaning = {
        let cleanable = log.cleanable_stats(0).unwrap();
        log.log().plan_cleaning(&cleanable, OPTIONS, Timestamp(0)).unwrap()
    };
    let mut slices = 0;
    let mut bytes = 0;
    loop {
        let (done, step) = cleaning.run(1);
        slices += 1;
        bytes += done;
        match step.unwrap() {
            CleaningStep::More(more) => cleaning = more,
            CleaningStep::Ready(ready) => {
                cleaning = ready;
                let _ = log.log().swap_in(&mut cleaning).unwrap();
            }
            CleaningStep::Done(cleaned) => {
                let CleaningStats { bytes_mapped, bytes_read, bytes_written, .. } = cleaned.stats;
                assert_eq!(bytes, bytes_mapped + bytes_read + bytes_written);
                break;
            }
        }
    }
    assert!(slices > 12, "{slices}: expected one per batch and pass");
    assert_eq!(log.pairs(), ["a=2", "b=3", "c=5"]);
}

#[test]
fn open_region_stays_readable_after_swap_and_unlink() {
    let mut log = two_segments();
    let before = log.batches();
    let request = crate::log::ReadRequest {
        offset: Offset(0),
        upper_bound: Offset(6),
        max_bytes: u32::MAX,
        min_one_batch: true,
    };
    let region = log.log().read(&request).unwrap().unwrap();
    let mut cleaning = ready(&mut log);
    let unlink = log.log().swap_in(&mut cleaning).unwrap();
    let deleted = |log: &Fixture| log.names().iter().filter(|name| name.ends_with(".deleted")).count();
    assert_eq!(deleted(&log), 7, "log and two indexes of each, and the snapshot between them");
    unlink.run(&*log.disk.shared()).unwrap();
    assert_eq!(deleted(&log), 0);
    let mut bytes = vec![0; region.size as usize];
    region.file.read_at(&mut bytes, region.position).unwrap();
    assert_eq!(bytes, before[..3].concat());
}

#[test]
fn timestamp_lookup_delays_swap() {
    let mut log = two_segments();
    let mut cleaning = ready(&mut log);
    let lookup = log.log().offset_for_timestamp(Timestamp(0)).unwrap();
    assert!(matches!(log.log().swap_in(&mut cleaning), Err(SwapError::Busy)));
    assert_eq!(lookup.run().unwrap().map(|found| found.offset), Some(Offset(0)));
    let _ = log.log().swap_in(&mut cleaning).unwrap();
    assert_eq!(log.pairs(), ["a=2", "b=3", "c=5"]);
    let _ = log.log().swap_in(&mut cleaning).unwrap();
    assert_eq!(log.log().segment_count(), 2, "nothing is ready, nothing happens");
}

#[test]
fn swap_is_stale_after_truncation_or_retention() {
    type Change = fn(&mut Fixture);
    let changes: [(&str, Change); 4] = [
        ("truncated", |log| {
            let _ = log.log().truncate_to(Offset(4), Timestamp(0)).unwrap();
        }),
        ("truncated and rewritten", |log| {
            let _ = log.log().truncate_to(Offset(3), Timestamp(0)).unwrap();
            for value in ["3", "4", "5"] {
                log.append(&keyed(&[("z", Some(value))]));
            }
            log.roll();
        }),
        ("fully truncated", |log| {
            let _ = log.log().truncate_fully_and_start_at(Offset(9), None, Timestamp(0)).unwrap();
        }),
        ("retained", |log| {
            log.log().advance_log_start_offset(Offset(3));
            let _ = log.log().delete_old_segments(Offset(6), Timestamp(0)).unwrap();
        }),
    ];
    for (name, change) in changes {
        let mut log = two_segments();
        let mut cleaning = ready(&mut log);
        change(&mut log);
        let before = log.batches();
        assert!(matches!(log.log().swap_in(&mut cleaning), Err(SwapError::Stale)), "{name}");
        cleaning.abandon();
        assert_eq!(log.batches(), before, "{name}");
        assert!(!log.names().iter().any(|name| name.contains("cleaned")), "{name}: {:?}", log.names());
    }
}

#[test]
fn appends_during_round_do_not_prevent_swap() {
    let mut log = two_segments();
    let mut cleaning = ready(&mut log);
    log.append(&keyed(&[("a", Some("6"))]));
    log.roll();
    log.append(&keyed(&[("a", Some("7"))]));
    log.log().advance_log_start_offset(Offset(1));
    let _ = log.log().swap_in(&mut cleaning).unwrap();
    assert_eq!(log.pairs(), ["a=2", "b=3", "c=5", "a=6", "a=7"]);
    assert_eq!(log.log().log_start_offset(), Offset(1));
}

#[test]
fn files_of_earlier_round_are_removed_first() {
    let mut log = two_segments();
    let stale = cleaned(Offset(1), FileKind::Log).in_dir(log.log().dir());
    log.disk.open(&stale, crate::io::OpenMode::Create).unwrap();
    let cleaning = ready(&mut log);
    assert_eq!(log.disk.contents(&stale), None);
    cleaning.abandon();
    assert!(!log.names().iter().any(|name| name.ends_with(".cleaned")));
}

#[test]
fn modification_time_is_preserved() {
    let mut log = Fixture::new(compacted(1 << 20));
    log.disk.set_time(Timestamp(1234));
    log.append(&keyed(&[("a", Some("0")), ("a", Some("1"))]));
    log.roll();
    log.disk.set_time(Timestamp(9999));
    log.clean(0);
    let path = crate::layout::FileName::live(Offset(0), FileKind::Log).in_dir(log.log().dir());
    assert_eq!(log.disk.stat(&path).unwrap().map(|stat| stat.modified), Some(Timestamp(1234)));
}

#[test]
fn scrubber_finds_no_corruption_in_a_segment_that_is_swapped_during_its_step() {
    let mut log = two_segments();
    let mut cursor = log.log().begin_scrub(Offset::ZERO);
    let stale = log.log().next_scrub_step(&mut cursor, 1000, Timestamp(0)).unwrap();
    log.clean(0);
    assert!(matches!(log.log().finish_scrub_step(&mut cursor, stale.run()), ScrubOutcome::Inconclusive));

    let mut intact_size = 0;
    while let Some(step) = log.log().next_scrub_step(&mut cursor, 1000, Timestamp(0)) {
        match log.log().finish_scrub_step(&mut cursor, step.run()) {
            ScrubOutcome::Intact { size } => intact_size += size,
            outcome => panic!("{outcome:?}"),
        }
    }
    assert_eq!(intact_size, log.log().size());
}
