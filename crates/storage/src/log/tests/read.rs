//! Tests of reads from a log.

use ottla_protocol::record::{BatchOptions, Compression, batches};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::io::Disk;
use crate::log::{CachedRead, ReadError, ReadRequest, TimestampedOffset};
use crate::testing::*;

fn request(offset: i64, upper_bound: i64, max_bytes: u32) -> ReadRequest {
    ReadRequest { offset: Offset(offset), upper_bound: Offset(upper_bound), max_bytes, min_one_batch: true }
}

/// Builds twenty three-record batches, four per segment.
fn twenty_batches() -> Fixture {
    let values = |index: i64| ["x", "y", "z"].map(|value| format!("{value}{index}"));
    let size = batch(0, &["x10", "y10", "z10"]).len() as u32;
    let mut log = Fixture::new(small_segments(4 * size));
    for index in 10..30 {
        log.append(&batch(index * 100, &values(index).each_ref().map(String::as_str)));
    }
    log
}

fn base_offsets(bytes: &[u8]) -> Vec<i64> {
    batches(bytes).filter_map(Result::ok).map(|batch| batch.header().base_offset.0).collect()
}

#[test]
fn every_offset_resolves_to_its_batch() {
    let mut log = twenty_batches();
    for round in 0..2 {
        for offset in 0..60 {
            let bytes = log.read_up_to(offset, 60, 1);
            assert_eq!(base_offsets(&bytes), [offset / 3 * 3], "offset {offset} in round {round}");
        }
        log.restart_cleanly();
    }
}

#[test]
fn read_respects_offset_and_size_bounds() {
    let mut log = twenty_batches();
    let size = log.read_up_to(0, 60, 1).len() as u32;
    let mut offsets = |offset, bound, max| base_offsets(&log.read_up_to(offset, bound, max));
    assert_eq!(offsets(0, 60, 1000), [0, 3, 6, 9], "at the segment's end");
    assert_eq!(offsets(0, 6, 1000), [0, 3], "at the upper bound");
    assert_eq!(offsets(0, 7, 1000), [0, 3], "before the batch that the upper bound is in");
    assert_eq!(offsets(4, 60, 2 * size), [3, 6]);
    assert_eq!(offsets(4, 60, 2 * size + 70), [3, 6], "the last batch is partial");
    assert_eq!(offsets(57, 58, 1000), [0_i64; 0]);
    assert_eq!(log.read_up_to(4, 60, 2 * size + 70).len() as u32, 2 * size + 70);
    assert!(log.read_up_to(60, 60, 1000).is_empty());
    assert!(log.read_up_to(59, 30, 1000).is_empty());
}

#[test]
fn small_read_is_partial_unless_min_one_batch() {
    let mut log = twenty_batches();
    let region =
        log.log().read(&ReadRequest { min_one_batch: false, ..request(0, 60, 10) }).unwrap().unwrap();
    assert_eq!((region.size, region.first_batch_is_partial), (10, true));
    let none = log.log().read(&ReadRequest { min_one_batch: false, ..request(0, 60, 0) }).unwrap();
    assert!(none.is_none());
    let region = log.log().read(&request(0, 60, 10)).unwrap().unwrap();
    assert_eq!(
        (region.size > 60, region.first_batch_is_partial, region.end_offset),
        (true, false, Offset(12))
    );
}

#[test]
fn out_of_range_offsets_are_rejected() {
    let mut log = twenty_batches();
    assert!(log.log().advance_log_start_offset(Offset(5)));
    for offset in [-1, 0, 4, 61, i64::MAX] {
        let error = log.log().read(&request(offset, 60, 1)).unwrap_err();
        assert!(matches!(error, ReadError::OffsetOutOfRange { .. }), "{offset}: {error}");
    }
    assert!(log.log().read(&request(5, 60, 1)).unwrap().is_some());
}

#[test]
fn read_at_log_end_needs_no_disk_operation() {
    let mut log = twenty_batches();
    log.read_up_to(58, 60, 1000);
    let before = log.disk.operations();
    for bound in 58..=60 {
        log.log().read(&request(57, bound, 1000)).unwrap();
    }
    assert_eq!(log.disk.operations(), before);
}

#[test]
fn sequential_read_needs_one_disk_operation() {
    let mut log = twenty_batches();
    log.restart_cleanly();
    log.read_up_to(0, 60, 1);
    let before = log.disk.operations();
    log.log().read(&request(3, 60, 1)).unwrap();
    assert_eq!(log.disk.operations() - before, 1);
}

#[test]
fn uncached_read_returns_job_and_then_succeeds() {
    let mut log = twenty_batches();
    log.restart_cleanly();
    log.disk.evict();
    for offset in 0..60 {
        let mut waits = 0;
        loop {
            match log.log().read_cached(&request(offset, 60, 1)).unwrap() {
                CachedRead::Cold(cold) => {
                    cold.run().unwrap();
                    waits += 1;
                    assert!(waits < 5, "read stays cold at {offset}");
                }
                CachedRead::Region(region) => {
                    assert_eq!(region.base_offset, Offset(offset / 3 * 3));
                    break;
                }
                CachedRead::Empty => panic!("{offset} is there"),
            }
        }
        log.disk.evict();
        log.log().release_files();
    }
    assert!(matches!(log.log().read_cached(&request(60, 60, 1)).unwrap(), CachedRead::Empty));
}

#[test]
fn read_cached_never_returns_uncached_region() {
    let mut log = twenty_batches();
    log.restart_cleanly();
    let whole = log.log().read(&request(0, 60, 1_000_000)).unwrap().unwrap();
    // The index and the batch positions are cached by now.
    log.disk.evict();
    let CachedRead::Cold(cold) = log.log().read_cached(&request(0, 60, 1_000_000)).unwrap() else {
        panic!("the records are not in the page cache");
    };
    cold.run().unwrap();
    let CachedRead::Region(region) = log.log().read_cached(&request(0, 60, 1_000_000)).unwrap() else {
        panic!("they have been read");
    };
    assert_eq!((region.position, region.size), (whole.position, whole.size));
}

#[test]
fn freshly_written_data_skips_page_cache_probe() {
    let mut log = twenty_batches();
    let before = log.disk.operations();
    let read = log.log().read_cached(&request(57, 60, 1_000_000)).unwrap();
    assert!(matches!(read, CachedRead::Region(_)));
    assert_eq!(log.disk.operations(), before);
}

#[test]
fn region_stays_readable_after_segment_deletion() {
    let mut log = twenty_batches();
    let region = log.log().read(&request(0, 60, 1000)).unwrap().unwrap();
    log.log().advance_log_start_offset(Offset(12));
    let retained = log.log().delete_old_segments(Offset(60), at(0).wall).unwrap();
    retained.unlink.run(&*log.disk.shared()).unwrap();
    let mut bytes = vec![0; region.size as usize];
    region.file.read_at(&mut bytes, region.position).unwrap();
    assert_eq!(base_offsets(&bytes), [0, 3, 6, 9]);
}

fn found(timestamp: i64, offset: i64) -> Option<TimestampedOffset> {
    let leader_epoch = Some(LeaderEpoch(0));
    Some(TimestampedOffset { timestamp: Timestamp(timestamp), offset: Offset(offset), leader_epoch })
}

fn search(log: &mut Fixture, timestamp: i64) -> Option<TimestampedOffset> {
    log.log().offset_for_timestamp(Timestamp(timestamp)).unwrap().run().unwrap()
}

#[test]
fn timestamp_lookup_finds_first_matching_record() {
    let mut log = twenty_batches();
    for round in 0..3 {
        assert_eq!(search(&mut log, 0), found(1000, 0));
        for index in 10..30 {
            let offset = (index - 10) * 3;
            assert_eq!(search(&mut log, index * 100), found(index * 100, offset), "round {round}");
            assert_eq!(search(&mut log, index * 100 - 99), found(index * 100, offset));
        }
        assert_eq!(search(&mut log, 2901), None);
        let max = log.log().offset_of_max_timestamp().unwrap().run().unwrap();
        assert_eq!(max, found(2900, 57));
        match round {
            0 => drop(log.restart_cleanly()),
            _ => drop(log.restart_uncleanly().unwrap()),
        }
    }
}

#[test]
fn timestamp_lookup_finds_record_inside_batch() {
    for compression in Compression::ALL {
        let mut log = Fixture::new(small_segments(10_000));
        log.append(&compressed(compression, 50, &["a"]));
        let options = ottla_protocol::record::BatchOptions { compression, ..Default::default() };
        let mut builder = ottla_protocol::record::BatchBuilder::new(options);
        for timestamp in [100, 300, 200, 300] {
            builder.append(Timestamp(timestamp), None, Some(b"v"), &[]).unwrap();
        }
        log.append(&builder.build());
        assert_eq!(search(&mut log, 200), found(300, 2), "{compression:?}");
        assert_eq!(search(&mut log, 60), found(100, 1));
        let max = log.log().offset_of_max_timestamp().unwrap().run().unwrap();
        assert_eq!(max, found(300, 2), "the first of several");
        log.log().advance_log_start_offset(Offset(3));
        assert_eq!(search(&mut log, 60), found(200, 3), "not below the log start");
    }
}

#[test]
fn max_timestamp_ignores_deleted_records() {
    let timestamps = [900, 100, 800, 300, 700, 200, 400, 400];
    // All batches in one segment, and each in its own.
    for segment_bytes in [10_000, 100] {
        let mut log = Fixture::new(small_segments(segment_bytes));
        for pair in timestamps.chunks(2) {
            let mut builder = ottla_protocol::record::BatchBuilder::new(Default::default());
            pair.iter().for_each(|time| builder.append(Timestamp(*time), None, Some(b"v"), &[]).unwrap());
            log.append(&builder.build());
        }
        let expected = [(900, 0), (800, 2), (800, 2), (700, 4), (700, 4), (400, 6), (400, 6), (400, 7)];
        for start in 0..=8 {
            log.log().delete_records_before(Offset(start));
            let expected = expected.get(start as usize).and_then(|(time, offset)| found(*time, *offset));
            let max = log.log().offset_of_max_timestamp().unwrap().run().unwrap();
            assert_eq!(max, expected, "log start offset {start}, segments of {segment_bytes} bytes");
        }
    }
}

#[test]
fn timestamp_lookup_in_empty_log_finds_nothing() {
    let mut log = Fixture::new(small_segments(10_000));
    assert_eq!(search(&mut log, 0), None);
    assert_eq!(log.log().offset_of_max_timestamp().unwrap().run().unwrap(), None);
}

#[test]
fn timestamp_lookup_handles_out_of_order_timestamps() {
    let mut log = Fixture::new(small_segments(400));
    for timestamp in [500, 100, 700, 200, 600, 650] {
        log.append(&batch(timestamp, &["some value of a few bytes"]));
    }
    assert!(log.log().segment_count() > 1);
    assert_eq!(search(&mut log, 150), found(500, 0));
    assert_eq!(search(&mut log, 501), found(700, 2));
    assert_eq!(search(&mut log, 701), None);
}

/// Found by the model test: a segment that was rolled after its indexes were released had no time index entry
/// for its largest timestamp.
#[test]
fn largest_timestamp_is_indexed_after_release() {
    let mut config = small_segments(400);
    config.index_interval_bytes = 4096;
    let mut log = Fixture::new(config);
    log.append(&batch(0, &["a"]));
    log.append(&batch(0, &["b"]));
    drop(log.log().truncate_to(Offset(1), at(0).wall).unwrap());
    log.append(&batch(700, &["c"]));
    log.append(&batch(0, &["d"]));
    log.log().release_files();
    log.append(&batch(
        0,
        &["this one begins the next segment, for it is long enough for that", &"e".repeat(150)],
    ));
    assert_eq!(log.log().segment_count(), 2);
    log.restart_cleanly();
    assert_eq!(search(&mut log, 1), found(700, 1));
}

#[test]
fn indexes_open_with_a_very_large_index_interval() {
    let mut config = small_segments(10_000);
    config.index_interval_bytes = 1 << 28;
    let mut log = Fixture::new(config);
    log.append(&batch(700, &["a"]));
    drop(log.restart_cleanly());
    assert_eq!(search(&mut log, 1), found(700, 0));
}

#[test]
fn repeated_lookup_skips_irrelevant_segments() {
    let mut log = twenty_batches();
    drop(log.restart_cleanly());
    assert!(log.log().segment_count() > 3);
    let cost = |log: &mut Fixture, timestamp: i64, offset: i64| {
        let before = log.disk.operations();
        assert_eq!(search(log, timestamp), found(timestamp, offset));
        log.disk.operations() - before
    };
    let first = cost(&mut log, 2900, 57);
    let second = cost(&mut log, 2900, 57);
    assert!(second * 3 < first, "{second} operations after {first}");

    // A lookup of an early timestamp reads one segment, however many follow.
    let with_few_segments = cost(&mut log, 1000, 0);
    let segments = log.log().segment_count();
    for index in 30..50 {
        log.append(&batch(index * 100, &["x", "y", "z"]));
    }
    assert!(log.log().segment_count() > segments + 3);
    assert_eq!(cost(&mut log, 1000, 0), with_few_segments);
}

#[test]
fn prefetched_timestamps_speed_up_first_lookup() {
    let mut log = Fixture::new(small_segments(batch(0, &["x"]).len() as u32));
    for index in 1..=100 {
        log.append(&batch(index * 100, &["x"]));
    }
    let cost = |log: &mut Fixture| {
        let before = log.disk.operations();
        assert_eq!(search(log, 9_950), found(10_000, 99));
        log.disk.operations() - before
    };
    drop(log.restart_cleanly());
    let unprepared = cost(&mut log);
    drop(log.restart_cleanly());
    let ahead = log.log().read_timestamps_ahead().expect("a hundred segments are many");
    ahead.run().unwrap();
    let prepared = cost(&mut log);
    assert!(prepared * 20 < unprepared, "{prepared} operations, {unprepared} without reading ahead");
    assert!(log.log().read_timestamps_ahead().is_none(), "all is known");
}

#[test]
fn read_in_compaction_gap_returns_next_batch() {
    let mut log = Fixture::new(small_segments(1 << 20));
    let at_offset = |base: i64, value: &str| {
        build(BatchOptions { base_offset: Offset(base), ..BatchOptions::default() }, 0, &[value])
    };
    for (base, value) in [(0, "a"), (1, "b"), (10, "c"), (11, "d")] {
        log.append_as_follower(&at_offset(base, value)).unwrap();
    }
    let next_batches = log.read_up_to(10, 12, u32::MAX);
    assert_eq!(log.read_up_to(5, 12, u32::MAX), next_batches);
    assert_eq!(log.records_from(2), [(10, "c".into()), (11, "d".into())]);
}

#[test]
fn timestamp_lookup_finds_record_in_large_compressed_batch() {
    let mut log = Fixture::new(small_segments(1 << 20));
    log.append(&compressed(ottla_protocol::record::Compression::Zstd, 5, &[&"v".repeat(9 << 20)]));
    assert_eq!(search(&mut log, 5).map(|found| found.offset), Some(Offset(0)));
}

#[test]
fn idle_log_keeps_no_file_that_other_logs_need() {
    let mut log = twenty_batches();
    log.restart_cleanly();
    assert_eq!(base_offsets(&log.read_up_to(9, 60, 1)), [9]);
    assert!(log.log().index_block.is_some());
    log.disk.files().set_limit(1);
    assert!(log.disk.files().ensure_capacity(), "{} files stay open", log.disk.files().count());
    assert_eq!(base_offsets(&log.read_up_to(6, 60, 1)), [6]);
}

#[test]
fn max_timestamp_is_found_in_a_segment_without_a_valid_time_index() {
    let empty: fn(&mut Vec<u8>) = Vec::clear;
    let flip_last_timestamp: fn(&mut Vec<u8>) = |bytes| {
        let lowest_byte = bytes.len() - 5;
        bytes[lowest_byte] ^= 1;
    };

    for damage in [empty, flip_last_timestamp] {
        let mut log = Fixture::new(small_segments(3 * batch(0, &["a"]).len() as u32));
        for timestamp in [100, 900, 300, 200, 400, 500, 600] {
            log.append(&batch(timestamp, &["a"]));
        }
        log.restart_cleanly();
        log.disk.corrupt(&log.path("00000000000000000000.timeindex"), damage);
        log.reopen().unwrap();

        // The second lookup uses the timestamp that the first has cached.
        for _ in 0..2 {
            assert_eq!(log.log().offset_of_max_timestamp().unwrap().run().unwrap(), found(900, 1));
        }
    }
}
