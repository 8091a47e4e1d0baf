//! Tests of the verification of batches when they are read.

use std::path::Path;

use ottla_protocol::types::Offset;

use crate::io::Disk;
use crate::log::{CachedRead, ReadError, ReadRequest};
use crate::testing::*;

/// Builds and reopens a log with two segments of two-record batches.
fn closed() -> Fixture {
    let size = batch(0, &["some value", "b"]).len() as u32;
    let mut log = Fixture::new(small_segments(4 * size));
    for index in 0..8 {
        log.append(&batch(index, &["some value", "b"]));
    }
    log.restart_cleanly();
    log
}

/// Fetches at `offset`, running cold reads as needed. Returns the bytes, which may be empty, or the error.
fn fetch(log: &mut Fixture, offset: i64, max_bytes: u32) -> Result<Vec<u8>, ReadError> {
    let request = ReadRequest {
        offset: Offset(offset),
        upper_bound: log.log().log_end_offset(),
        max_bytes,
        min_one_batch: true,
    };
    for _ in 0..10 {
        let region = match log.log().read_cached(&request)? {
            CachedRead::Region(region) => Some(region),
            CachedRead::Empty => return Ok(Vec::new()),
            CachedRead::Cold(cold) => match cold.run() {
                Ok(()) => None,
                // After a corruption error, retry with a blocking read, which returns the valid prefix.
                Err(_) => log.log().read(&request)?,
            },
        };
        if let Some(region) = region {
            let mut bytes = vec![0; region.size as usize];
            assert_eq!(region.file.read_at(&mut bytes, region.position).unwrap(), bytes.len());
            return Ok(bytes);
        }
    }
    panic!("read stays cold")
}

/// Flips each bit in turn. A reader must get either the original batches or an error.
#[test]
fn flipped_bit_is_never_served() {
    let mut log = closed();
    let mut count = 0;
    for name in ["00000000000000000000.log", "00000000000000000008.log"] {
        let path = log.path(name);
        let good = log.disk.contents(&path).unwrap();
        let first = if name.contains('8') { 8 } else { 0 };
        let whole = fetch(&mut log, first, u32::MAX).unwrap();
        assert_eq!(whole, good);
        for bit in 0..good.len() as u64 * 8 {
            log.disk.flip_bit(&path, bit);
            log.disk.evict();
            let mut offset = first;
            let mut errors = 0;
            while offset < first + 8 {
                match fetch(&mut log, offset, 150) {
                    Ok(bytes) => {
                        let at = good.windows(bytes.len()).position(|part| part == bytes);
                        assert!(
                            at.is_some() && !bytes.is_empty(),
                            "bit {bit}: wrong bytes at offset {offset}"
                        );
                    }
                    Err(ReadError::Storage(error)) => {
                        assert!(error.is_corruption(), "{error}");
                        assert_eq!(error.path, path, "the file is named");
                        errors += 1;
                    }
                    Err(error) => panic!("{error}"),
                }
                offset += 2;
            }
            assert!((1..=2).contains(&errors), "bit {bit}: {errors} errors");
            log.disk.corrupt(&path, |bytes| bytes.clone_from(&good));
            log.reopen().unwrap();
            count += 1;
        }
    }
    println!("{count} flipped bits, none was served");
}

#[test]
fn freshly_written_data_is_not_verified() {
    let mut log = closed();
    let offset = log.append(&batch(9, &["new", "values"]));
    let before = log.disk.operations();
    let request = ReadRequest {
        offset: Offset(offset),
        upper_bound: Offset(offset + 2),
        max_bytes: 1 << 20,
        min_one_batch: true,
    };
    assert!(matches!(log.log().read_cached(&request).unwrap(), CachedRead::Region(_)));
    assert!(log.disk.operations() - before < 3);
}

/// The kernel evicts single pages even with free memory. That must not cause a whole segment to be verified
/// again.
#[test]
fn only_data_near_evicted_page_is_verified_again() {
    let mut log = Fixture::new(small_segments(64 << 20));
    let value = "x".repeat(100_000);
    for index in 0..40 {
        log.append(&batch(index, &[&value]));
    }
    for index in 40..140 {
        log.append(&batch(index, &["the last ones are known without a look"]));
    }
    let path = log.path("00000000000000000000.log");
    let mut cold = 0;
    let mut request =
        ReadRequest { offset: Offset(0), upper_bound: Offset(40), max_bytes: 1, min_one_batch: true };
    log.disk.evict();
    let mut read_all = |log: &mut Fixture| {
        for offset in 0..40 {
            request.offset = Offset(offset);
            while let CachedRead::Cold(read) = log.log().read_cached(&request).unwrap() {
                read.run().unwrap();
                cold += 1;
            }
        }
        std::mem::take(&mut cold)
    };
    let mut reads = |log: &mut Fixture| std::array::from_fn(|_| read_all(log));
    let [first, second, third] = reads(&mut log);
    assert!(first > 3 && second <= 1 && third == 0, "everything is missing: {first} {second} {third}");
    log.disk.evict_page(&path, 20 * batch(0, &[&value]).len() as u64);
    let [first, second, third] = reads(&mut log);
    assert!((1..=3).contains(&first) && second <= 1 && third == 0, "one page: {first} {second} {third}");
}

/// However many pages are evicted, a read succeeds after its cold reads have run.
#[test]
fn read_succeeds_despite_many_evicted_pages() {
    let mut log = Fixture::new(small_segments(128 << 20));
    let value = "x".repeat(400_000);
    let batches = 160;
    let apart = 8;
    for index in 0..batches {
        log.append(&batch(index, &[&value]));
    }
    for index in batches..batches + 100 {
        log.append(&batch(index, &["the last ones are known without a look"]));
    }
    let path = log.path("00000000000000000000.log");
    let size = batch(0, &[&value]).len() as u64;
    for number in (apart..batches as u64).step_by(apart as usize) {
        log.disk.evict_page(&path, number * size + (256 << 10));
    }
    for offset in 0..batches {
        assert_eq!(fetch(&mut log, offset, 1).unwrap().len() as u64, size, "{offset}");
    }
}

#[test]
fn sequential_reader_finds_next_batches_verified() {
    let mut log = closed();
    fetch(&mut log, 0, 1).unwrap();
    let request = |offset| ReadRequest {
        offset: Offset(offset),
        upper_bound: Offset(16),
        max_bytes: 1,
        min_one_batch: true,
    };
    for offset in 1..8 {
        assert!(
            matches!(log.log().read_cached(&request(offset)).unwrap(), CachedRead::Region(_)),
            "{offset}"
        );
    }
    assert!(log.disk.exists(Path::new(DIR)).unwrap());
}

/// Found by the model test: a range verified before a truncation overlapped data written after it, and a
/// reader received a partial batch.
#[test]
fn truncation_clears_verified_ranges() {
    let mut log = Fixture::new(small_segments(10_000));
    for _ in 0..3 {
        log.append(&batch(0, &["old"]));
    }
    log.restart_cleanly();
    fetch(&mut log, 0, u32::MAX).unwrap();
    drop(log.log().truncate_to(Offset(1), at(0).wall).unwrap());
    for _ in 0..3 {
        log.append(&batch(0, &["new, and longer"]));
    }
    let whole = log.disk.contents(&log.path("00000000000000000000.log")).unwrap();
    assert_eq!(fetch(&mut log, 0, u32::MAX).unwrap(), whole);
}

/// Found by the simulator: opening a segment's indexes reads a header, and a later reader trusted that cached
/// page.
#[test]
fn data_loaded_by_lookup_is_verified() {
    let mut log = closed();
    fetch(&mut log, 0, u32::MAX).unwrap();
    log.log().release_files();
    log.disk.flip_bit(&log.path("00000000000000000000.log"), 8 * 70);
    log.disk.evict();
    assert!(matches!(fetch(&mut log, 0, u32::MAX), Err(ReadError::Storage(error)) if error.is_corruption()));
}

#[test]
fn corrupt_last_offset_does_not_skip_records() {
    /// The lowest byte of the last offset delta.
    const DELTA: u64 = 26;
    let size = batch(0, &["some value", "b"]).len() as u64;
    for index in 0..4 {
        let mut log = closed();
        log.disk.flip_bit(&log.path("00000000000000000000.log"), 8 * (index * size + DELTA));
        log.disk.evict();
        let fetched = fetch(&mut log, 2 * index as i64 + 1, u32::MAX);
        assert!(matches!(fetched, Err(ReadError::Storage(error)) if error.is_corruption()), "batch {index}");
    }
}

/// Simulator seed 85 with three nodes: the follower mistook the truncated offsets for a compaction gap, and
/// did not refetch them.
#[test]
fn truncation_at_corrupt_base_offset_leaves_no_gap() {
    let size = batch(0, &["some value", "b"]).len() as u64;
    for (index, byte, bit) in [(0, 5, 4), (1, 5, 4), (2, 5, 4), (0, 7, 2), (1, 7, 2)] {
        let mut log = closed();
        let path = log.path("00000000000000000000.log");
        log.disk.flip_bit(&path, 8 * (index * size + byte) + bit);
        drop(log.log().truncate_to(Offset(4), at(0).wall).unwrap());
        let batches_left = log.disk.contents(&path).unwrap().len() as i64 / size as i64;
        assert_eq!(log.log().log_end_offset(), Offset(2 * batches_left), "batch {index}, byte {byte}");
    }
}
