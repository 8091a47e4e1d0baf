//! Tests of logs that keep their corrupt ranges, and of the patches for them.

use std::path::Path;

use ottla_protocol::record::BatchOptions;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};

use crate::config::{CleanupPolicy, LogConfig, TieringConfig};
use crate::io::simulated::{CrashMode, Fault, FaultKind};
use crate::io::{Disk, OpenMode};
use crate::layout::{COMPACTION_MARKER, CorruptionMarker, FileKind, FileName};
use crate::log::{Log, Patch, ReadError, ReadRequest, ScanDepth};
use crate::recovery::OnCorruption;
use crate::remote::RemotePartition;
use crate::testing::*;

const FIRST: &str = "00000000000000000000.log";
const SECOND: &str = "00000000000000000008.log";

fn batch_size() -> usize {
    batch(0, &["some value", "b"]).len()
}

/// Builds a log with two segments of four batches, each of two records. Nothing is flushed.
fn written() -> Fixture {
    let mut log = Fixture::new(small_segments(4 * batch_size() as u32));
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    (0..8).for_each(|index| _ = log.append(&batch(index, &["some value", "b"])));
    log
}

/// Reads the batch at `offset` as a shard does, with the deferred work that a failure leaves.
fn read(log: &mut Fixture, offset: i64) -> Option<Vec<u8>> {
    let request = ReadRequest {
        offset: Offset(offset),
        upper_bound: Offset(i64::MAX),
        max_bytes: 1,
        min_one_batch: true,
    };
    for _ in 0..4 {
        log.log().set_nonblocking(true);
        let result = log.log().read(&request);
        log.log().set_nonblocking(false);
        if log.log().has_deferred_work() {
            log.log().run_deferred_work(Timestamp(0)).unwrap();
            continue;
        }
        return match result {
            Ok(_) => Some(log.read_up_to(offset, i64::MAX, 1)),
            Err(ReadError::Storage(error)) if error.is_corruption() => None,
            Err(error) => panic!("{error}"),
        };
    }
    panic!("the deferred work does not end")
}

pub(super) fn unreadable(log: &mut Fixture) -> Vec<i64> {
    (0..log.log().log_end_offset().0).filter(|offset| read(log, *offset).is_none()).collect()
}

/// Patches every range, with the batches of `source` or with a gap.
pub(super) fn patch(log: &mut Fixture, mut source: Option<&mut Fixture>) {
    let mut patches: Vec<Patch> = Vec::new();
    for range in log.log().corrupt_ranges().to_vec() {
        let mut patch = log.log().new_patch(range);
        while let Some((source, offset)) = source.as_mut().zip(patch.missing_from()) {
            assert!(log.log().extend_patch(&mut patch, &source.read_up_to(offset.0, i64::MAX, 1)));
        }
        patches.push(patch);
    }
    log.open.recovery_point = log.log().log_end_offset();
    log.open.had_clean_shutdown = true;
    log.log.take().unwrap().close_and_patch(patches).unwrap();
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.names().iter().find(|name| CorruptionMarker::parse(name).is_some()), None);
}

/// Flips each bit of the batches before the last one, except in the leader epoch, which the CRC does not
/// cover.
#[test]
fn flipped_bit_costs_only_its_batch_until_another_replica_provides_it() {
    let mut intact = written();
    let size = batch_size();
    let bytes = (0..7 * size).filter(|byte| !(12..16).contains(&(byte % size)));
    for (byte, is_crash) in bytes.flat_map(|byte| [(byte, false), (byte, true)]) {
        let mut log = written();
        if !is_crash {
            log.restart_cleanly();
        }
        let path = log.path([FIRST, SECOND][byte / (4 * size)]);
        log.disk.flip_bit(&path, (byte % (4 * size) * 8 + byte % 7) as u64);
        log.disk.evict();
        log.open.recovery_point = Offset(if is_crash { 15 } else { 16 });
        if is_crash && byte < 4 * size {
            log.open.recovery_point = Offset(7);
        }
        log.reopen().unwrap();
        let offset = (byte / size * 2) as i64;
        assert_eq!(unreadable(&mut log), [offset, offset + 1], "byte {byte}, after a crash: {is_crash}");
        assert_eq!(log.append(&batch(9, &["later"])), 16, "byte {byte}");
        log.restart_cleanly();
        assert_eq!(log.log().corrupt_ranges().len(), 1, "byte {byte}: the range is remembered");
        patch(&mut log, Some(&mut intact));
        assert_eq!(log.records_from(0)[..16], intact.records_from(0), "byte {byte}");
    }
}

/// The log resumed at the copy, so the intact batches up to its original were unreadable, or truncated.
#[test]
fn misplaced_sector_with_a_whole_later_batch_costs_only_the_batches_that_it_overwrites() {
    let size = batch_size();
    let written = || {
        let mut log = Fixture::new(LogConfig::default());
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        (0..12).for_each(|index| _ = log.append(&batch(index, &["some value", "b"])));
        log.restart_cleanly();
        log
    };

    for (copied, is_crash) in [(4, false), (8, false), (8, true), (11, false), (11, true)] {
        let mut log = written();
        log.disk.corrupt(&log.path(FIRST), |bytes| {
            bytes[size..4 * size].fill(0xAB);
            let end = bytes.len().min((copied + 2) * size - 10);
            bytes.copy_within(copied * size..end, 2 * size + 5);
        });
        log.disk.evict();
        log.open.had_clean_shutdown = !is_crash;
        log.open.recovery_point = Offset(if is_crash { 23 } else { 24 });
        log.reopen().unwrap();

        assert_eq!(unreadable(&mut log), [2, 3, 4, 5, 6, 7], "batch {copied}, after a crash: {is_crash}");
        assert_eq!(log.log().corrupt_ranges().len(), 1);
        let mut intact = written();
        patch(&mut log, Some(&mut intact));
        assert_eq!(log.records_from(0), intact.records_from(0));
    }
}

/// The copies passed for the batches after a gap, so a consumer skipped the records before them.
#[test]
fn misplaced_sector_that_begins_with_a_later_batch_is_a_corrupt_range() {
    let of_size = |size| (0..size).map(|count| batch(0, &[&"x".repeat(count)])).find(|it| it.len() == size);

    // The copies end with the sector, or with a part of a batch. The source is at 2,560.
    for (size, lost_count) in [(128, 4), (160, 4), (320, 2), (512, 1)] {
        for (is_crash, has_index) in [(false, true), (false, false), (true, true)] {
            let mut log = Fixture::new(LogConfig::default());
            log.open.on_corruption = OnCorruption::KeepAll;
            (0..40).for_each(|_| _ = log.append(&of_size(size).unwrap()));
            log.log().roll(Timestamp(0)).unwrap();
            log.append(&batch(0, &["last"]));
            if !is_crash {
                log.restart_cleanly();
            }

            log.disk.corrupt(&log.path(FIRST), |bytes| bytes.copy_within(2560..3072, 0));
            if !has_index {
                log.disk.remove_file(&log.path("00000000000000000000.index")).unwrap();
            }
            log.open.may_have_lost_writes = false;
            log.reopen().unwrap();

            let lost: Vec<i64> = (0..lost_count).collect();
            assert_eq!(unreadable(&mut log), lost, "size {size}, crash: {is_crash}, index: {has_index}");
        }
    }
}

/// The zeros make the second batch look like one with a zeroed offset, and it ends with a batch at offset 0.
#[test]
fn intact_batches_after_a_gap_are_no_misplaced_sector() {
    let with_offset = |mut batch: Vec<u8>, offset: i64| {
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        batch
    };
    let zeros = (1024..1536).map(|size| batch(0, &[&"\0".repeat(size)])).find(|it| it.len() % 512 == 505);

    let inner = with_offset(batch(0, &["inner"]), 0);
    let mut outer = batch(0, &[&"x".repeat(200)]);
    let start = outer.len() - inner.len();
    outer[start..].copy_from_slice(&inner);
    let crc = ottla_protocol::record::checksum::crc32c(&outer[21..]);
    outer[17..21].copy_from_slice(&crc.to_be_bytes());

    let mut log = Fixture::new(LogConfig::default());
    log.open.on_corruption = OnCorruption::KeepAll;
    log.append_as_follower(&with_offset(zeros.unwrap(), 1)).unwrap();
    log.append_as_follower(&with_offset(outer, 2)).unwrap();
    log.open.may_have_lost_writes = false;

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(3));
}

/// Seed 11600511. The batch was served at offset 0, and the repair found nothing missing.
#[test]
fn batch_whose_base_offset_a_lost_sector_has_zeroed_belongs_to_the_range() {
    for (covered, first_count) in [(8, 1), (11, 1), (7, 257)] {
        // The second batch begins `covered` bytes before the end of a sector.
        let first = (0..512)
            .map(|padding| {
                let padding = "x".repeat(padding);
                let mut values = vec!["v"; first_count];
                values[0] = &padding;
                batch(0, &values)
            })
            .find(|batch| (batch.len() + covered) % 512 == 0)
            .unwrap();

        let mut log = Fixture::new(LogConfig::default());
        log.open.on_corruption = OnCorruption::KeepAll;
        log.append(&first);
        (0..2).for_each(|_| _ = log.append(&batch(0, &["later"])));
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes[..first.len() + covered].fill(0));
        log.open.may_have_lost_writes = false;
        log.open.recovery_point = Offset(first_count as i64 + 1);
        log.reopen().unwrap();

        let ranges: Vec<_> = log.log().corrupt_ranges().iter().map(|range| range.offsets.clone()).collect();
        assert_eq!(ranges, [Offset(0)..Offset(first_count as i64 + 1)], "{covered} bytes");
    }
}

/// Builds a log whose batches of two records begin at `base_offsets`, as after a compaction. The first five
/// are in one segment.
fn with_gaps(base_offsets: &[i64]) -> Fixture {
    let cleanup_policy = CleanupPolicy { delete: false, compact: true };
    let mut log = Fixture::new(LogConfig { cleanup_policy, ..small_segments(5 * batch_size() as u32) });
    log.open.on_corruption = OnCorruption::Keep { redundant: None };

    for &base_offset in base_offsets {
        let options = BatchOptions {
            base_offset: Offset(base_offset),
            leader_epoch: LeaderEpoch(0),
            ..BatchOptions::default()
        };
        log.append_as_follower(&build(options, base_offset, &["some value", "b"])).unwrap();
    }
    log.flush();
    log
}

/// Flips each low bit of each base offset, so that its batch overlaps a neighbor. For example, 28 becomes 20,
/// and the batch at 22 could then be the corrupt one too: it fits at 18.
#[test]
fn batch_that_overlaps_a_neighbor_is_never_served_in_a_log_with_gaps() {
    const BASE_OFFSETS: [i64; 9] = [8, 14, 22, 28, 30, 32, 44, 50, 62];
    let mut intact = with_gaps(&BASE_OFFSETS);
    let intact_batches = BASE_OFFSETS.map(|offset| intact.read_up_to(offset, i64::MAX, 1));

    for (index, base_offset) in BASE_OFFSETS.into_iter().enumerate() {
        let previous_end = BASE_OFFSETS[..index].last().map_or(0, |previous| previous + 2);
        let next_start = BASE_OFFSETS.get(index + 1).copied().unwrap_or(i64::MAX);

        for (bit, is_crash) in (0..7).flat_map(|bit| [(bit, false), (bit, true)]) {
            // A batch that stays within the gaps around it overlaps no neighbor.
            let flipped = base_offset ^ (1 << bit);
            if previous_end <= flipped && flipped + 2 <= next_start {
                continue;
            }

            let mut log = with_gaps(&BASE_OFFSETS);
            if !is_crash {
                log.restart_cleanly();
            }
            let segment = FileName::live(Offset([0, 32][index / 5]), FileKind::Log).in_dir(Path::new(DIR));
            log.disk.flip_bit(&segment, (index % 5 * batch_size() + 7) as u64 * 8 + bit);
            log.disk.evict();
            log.open.recovery_point = Offset(64);
            log.reopen().unwrap();

            let case = format!("{base_offset} has become {flipped}, after a crash: {is_crash}");
            assert_eq!(log.log().log_end_offset(), Offset(64), "{case}");
            for served in (0..64).filter_map(|offset| read(&mut log, offset)) {
                assert!(intact_batches.contains(&served), "{case}: a batch has the wrong offsets");
            }

            let [range] = log.log().corrupt_ranges() else { panic!("{case}: one range is corrupt") };
            assert!(range.offsets.contains(&Offset(base_offset)), "{case}: {range:?}");

            patch(&mut log, Some(&mut intact));
            assert_eq!(log.records_from(0), intact.records_from(0), "{case}");
        }
    }
}

/// Builds a log with batches at 8, 14, 26 and 28, and lowers the last to 20. The batch at 26 would fit at 18.
fn with_overlap_at_end(had_clean_shutdown: bool) -> Fixture {
    let mut log = with_gaps(&[8, 14, 26, 28]);
    if had_clean_shutdown {
        log.restart_cleanly();
    }
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[3 * batch_size() + 7] ^= 8);
    log.open.may_have_lost_writes = false;
    log.open.recovery_point = Offset::ZERO;
    log
}

#[test]
fn overlap_at_an_unknown_log_end_stays_corrupt_in_both_batches() {
    for is_written_by_kafka in [false, true] {
        let mut log = with_overlap_at_end(false);
        if is_written_by_kafka {
            let marker = log.names().into_iter().find(|name| name.ends_with(".gaps")).unwrap();
            log.disk.remove_file(&log.path(&marker)).unwrap();
        }

        log.reopen().unwrap();
        assert_eq!(unreadable(&mut log), Vec::from_iter(16..30));

        log.restart_cleanly();
        assert_eq!(unreadable(&mut log), Vec::from_iter(16..30));
    }
}

#[test]
fn torn_write_after_an_overlap_at_the_log_end_is_truncated_and_decides_nothing() {
    let next = batch(0, &["a value that makes this batch longer than its torn parts"]);
    for torn in [&next[..30], &next[..90], &[0; 100]] {
        let mut log = with_overlap_at_end(false);
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes.extend_from_slice(torn));
        log.reopen().unwrap();
        assert_eq!(unreadable(&mut log), Vec::from_iter(16..30));

        assert_eq!(log.append(&batch(0, &["later"])), 30);
        log.restart_cleanly();
        assert_eq!(unreadable(&mut log), Vec::from_iter(16..30));
    }
}

/// Builds a crashed log without a gap marker, with batches at `base_offsets`. Then flips the bits of `mask`
/// in the base offset of the third.
fn with_raised_third_batch(base_offsets: &[i64; 4], mask: i64) -> Fixture {
    let mut log = with_gaps(base_offsets);
    let marker = log.names().into_iter().find(|name| name.ends_with(".gaps")).unwrap();
    log.disk.remove_file(&log.path(&marker)).unwrap();

    let position = 2 * batch_size();
    let stored = (base_offsets[2] ^ mask).to_be_bytes();
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[position..position + 8].copy_from_slice(&stored));
    log.open.may_have_lost_writes = false;
    log.open.recovery_point = Offset::ZERO;
    log
}

#[test]
fn batch_that_two_bits_have_raised_above_the_last_one_is_not_served() {
    let mut log = with_raised_third_batch(&[0, 2, 10, 12], 0x60);
    log.reopen().unwrap();
    assert_eq!(unreadable(&mut log), Vec::from_iter(4..110));

    log.append(&batch(0, &["later"]));
    log.restart_cleanly();
    assert_eq!(unreadable(&mut log), Vec::from_iter(4..110));
}

/// The last batch could have been lowered by bit 31 only if it belonged beyond the offsets of its segment.
#[test]
fn guessed_log_end_stays_within_the_offsets_of_the_segment() {
    const BIT_30: i64 = 1 << 30;
    let mut log = with_raised_third_batch(&[BIT_30 - 16, BIT_30 - 14, BIT_30 - 6, BIT_30 + 2], BIT_30);
    log.reopen().unwrap();

    assert_eq!(log.log().log_end_offset(), Offset(BIT_30 + 4));
    let [range] = log.log().corrupt_ranges() else { panic!("one range is corrupt") };
    assert_eq!(range.offsets, Offset(BIT_30 - 12)..Offset(BIT_30 + 2));
}

#[test]
fn leader_compares_followers_with_an_overlap_only_if_its_end_is_known() {
    for had_clean_shutdown in [false, true] {
        let mut log = with_overlap_at_end(had_clean_shutdown);
        log.reopen().unwrap();
        log.epoch = 1;
        let end = Offset(log.append(&batch(0, &["of a new leader"])));

        assert_eq!(log.log().may_hide_divergence(end, Offset(30)), !had_clean_shutdown);
    }
}

#[test]
fn inspection_blames_both_batches_of_an_overlap_at_the_log_end() {
    for (had_clean_shutdown, resumes_at) in [(false, None), (true, Some(Offset(30)))] {
        let mut log = with_overlap_at_end(had_clean_shutdown);
        log.open.recovery_point = Offset(30);
        log.open.on_corruption = OnCorruption::Fail;

        let disk = log.disk.shared();
        let found = Log::inspect(&disk, Path::new(DIR), &log.config, &log.open, ScanDepth::Thorough).unwrap();

        let size = batch_size() as u64;
        let ranges: Vec<_> =
            found.corruption.iter().map(|range| (range.from..range.to, range.resumes_at)).collect();
        assert_eq!(ranges, [(2 * size..4 * size, resumes_at)]);
    }
}

#[test]
fn batches_that_compaction_has_removed_from_a_range_are_not_selected() {
    let mut uncompacted = with_gaps(&[0, 2, 4, 6, 8, 10, 12, 14]);
    let mut batches_at = |offsets: &[i64]| -> Vec<Vec<u8>> {
        offsets.iter().map(|offset| uncompacted.read_up_to(*offset, i64::MAX, 1)).collect()
    };

    // The batches at 4 and 8 are corrupt.
    let mut log = with_gaps(&[0, 4, 8, 14, 16, 18]);
    for index in [1, 2] {
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes[index * batch_size() + 70] ^= 1);
    }
    log.reopen().unwrap();
    let range = log.log().corrupt_ranges()[0].bytes.clone();
    let select = |batches| range.select_lost_batches(&log.disk, batches).unwrap();

    assert_eq!(select(batches_at(&[10, 12])), batches_at(&[10, 12]), "the log was never cleaned");

    log.disk.open(&log.path(COMPACTION_MARKER), OpenMode::Create).unwrap();
    assert_eq!(select(batches_at(&[2, 4, 6, 8, 10, 12])), batches_at(&[4, 8]));
    assert!(select(batches_at(&[10, 12])).is_empty(), "they have the size of the range only by chance");
}

#[test]
fn skipped_range_becomes_a_gap_and_survives_a_power_loss() {
    let mut log = written();
    let size = batch_size();
    for (name, batch) in [(FIRST, 1), (FIRST, 3), (SECOND, 0)] {
        log.disk.corrupt(&log.path(name), |bytes| bytes[batch * size + 70] ^= 1);
    }
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 3);
    patch(&mut log, None);
    log.disk.crash(CrashMode::LoseUnsynced);
    log.open.had_clean_shutdown = false;
    log.reopen().unwrap();
    let offsets: Vec<i64> = log.records_from(0).iter().map(|(offset, _)| *offset).collect();
    assert_eq!(offsets, [0, 1, 4, 5, 10, 11, 12, 13, 14, 15]);
    assert_eq!(log.disk.contents(&log.path("00000000000000000002.log.corrupt")).unwrap().len(), size);
}

#[test]
fn recopy_refuses_a_source_that_has_skipped_intact_records() {
    let corrupt_in = |indexes: &[usize]| {
        let mut log = written();
        for index in indexes {
            log.disk.corrupt(&log.path(FIRST), |bytes| bytes[index * batch_size() + 70] ^= 1);
        }
        log.reopen().unwrap();
        log
    };
    let mut source = corrupt_in(&[1, 3]);
    patch(&mut source, None);
    let records = source.read_up_to(0, i64::MAX, u32::MAX);

    for (indexes, is_accepted) in [(&[1][..], false), (&[3], false), (&[1, 3], true)] {
        let mut log = corrupt_in(indexes);
        let mut recopy = log.log().begin_recopy(Timestamp(0)).unwrap();
        assert_eq!(recopy.append(&records).is_ok(), is_accepted, "corrupt batches: {indexes:?}");
    }
}

#[test]
fn recopy_keeps_the_segments_of_a_log_that_shows_no_compaction() {
    let mut source = written();
    let mut log = written();
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[batch_size() + 70] ^= 1);
    log.reopen().unwrap();
    let original = log.disk.contents(&log.path(FIRST));

    let mut recopy = log.log().begin_recopy(Timestamp(0)).unwrap();
    while let Some(offset) = recopy.missing_from() {
        recopy.append(&source.read_up_to(offset.0, i64::MAX, u32::MAX)).unwrap();
    }
    log.log.take().unwrap().close_and_swap(&recopy).unwrap();

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.records_from(0), source.records_from(0));
    assert_eq!(log.disk.contents(&log.path(&format!("{FIRST}.replaced"))), original);
}

#[test]
fn patch_takes_only_batches_with_the_same_offsets_and_leader_epoch() {
    let mut log = written();
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[batch_size() + 70] ^= 1);
    log.reopen().unwrap();
    let range = log.log().corrupt_ranges()[0].clone();
    for (epoch, sizes, offset) in [(1, [2, 2, 2], 2), (0, [1, 2, 2], 2), (0, [2, 3, 2], 2), (0, [2, 2, 2], 4)]
    {
        let mut other = Fixture::new(small_segments(10_000));
        other.epoch = epoch;
        sizes.into_iter().for_each(|count| _ = other.append(&batch(0, &vec!["other"; count])));
        let mut patch = log.log().new_patch(range.clone());
        let records = other.read_up_to(offset, i64::MAX, u32::MAX);
        assert!(!log.log().extend_patch(&mut patch, &records), "epoch {epoch}, {sizes:?} from {offset}");

        let is_gap = offset > range.offsets.start.0;
        assert_eq!(log.log().may_recopy_past_gap(&patch), is_gap, "epoch {epoch}, {sizes:?} from {offset}");
    }
}

#[test]
fn records_before_a_corrupt_marker_are_undecided_until_it_is_repaired() {
    let write = || {
        let mut log = Fixture::new(small_segments(10_000));
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        log.append(&batch(0, &["plain"]));
        for (sequence, result) in [(0, TransactionResult::Abort), (1, TransactionResult::Commit)] {
            log.append(&transactional(7, 0, sequence, 1));
            log.mark(&marker(7, 0, result));
        }
        log
    };
    let mut log = write();
    let position = batch(0, &["plain"]).len() + transactional(7, 0, 0, 1).len() + 70;
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[position] ^= 1);
    log.reopen().unwrap();
    for _ in 0..2 {
        assert!(log.log().corrupt_ranges()[0].may_hold_marker);
        let is_decided = |offset| log.log().aborted_transactions(Offset(offset), Offset(offset + 1)).is_ok();
        assert_eq!([0, 1, 3].map(is_decided), [true, false, true]);
        log.restart_cleanly();
    }
    patch(&mut log, Some(&mut write()));
    for _ in 0..2 {
        let aborted = log.log().aborted_transactions(Offset(0), Offset(5)).unwrap();
        assert_eq!(
            aborted.iter().map(|it| (it.first_offset.0, it.last_offset.0)).collect::<Vec<_>>(),
            [(1, 2)]
        );
        log.disk.crash(CrashMode::LoseUnsynced);
        log.reopen().unwrap();
    }
}

/// The log start offset moves into the marker's segment, to its end, and to the end of the log.
#[test]
fn deletion_of_a_corrupt_marker_ends_its_transaction() {
    for start in [2, 3, 4] {
        let mut log = Fixture::new(small_segments(10_000));
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        log.append(&transactional(7, 0, 0, 1));
        log.mark(&marker(7, 0, TransactionResult::Commit));
        log.append(&batch(0, &["after"]));
        log.log().roll(Timestamp(0)).unwrap();
        log.append(&transactional(8, 0, 0, 1));
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes[transactional(7, 0, 0, 1).len() + 70] ^= 1);
        log.reopen().unwrap();
        assert_eq!(log.log().open_transaction_count(), 2);

        log.log().delete_records_before(Offset(start));
        log.log().release_active_segment(Timestamp(0)).unwrap();
        drop(log.log().delete_old_segments(Offset(4), Timestamp(0)).unwrap());
        log.restart_cleanly();
        assert_eq!(log.log().corrupt_ranges().len(), 1, "from {start}: the range is not hidden");

        patch(&mut log, None);
        let expected = (start < 4).then_some(Offset(3));
        for _ in 0..2 {
            let oldest = log.log().oldest_open_transaction();
            assert_eq!(
                oldest.and_then(|producer| producer.transaction_first_offset),
                expected,
                "from {start}"
            );
            log.disk.crash(CrashMode::LoseUnsynced);
            log.open.had_clean_shutdown = false;
            log.reopen().unwrap();
        }
    }
}

#[test]
fn truncation_and_retention_remove_ranges() {
    let mut log = written();
    [FIRST, SECOND]
        .into_iter()
        .for_each(|it| log.disk.corrupt(&log.path(it), |bytes| bytes[batch_size() + 9] ^= 1));
    log.reopen().unwrap();
    drop(log.log().truncate_to(Offset(11), Timestamp(0)).unwrap());
    assert_eq!((log.log().log_end_offset(), unreadable(&mut log)), (Offset(10), vec![2, 3]));
    log.log().delete_records_before(Offset(8));
    drop(log.log().delete_old_segments(Offset(10), Timestamp(0)).unwrap());
    assert_eq!(log.log().corrupt_ranges(), []);
}

#[test]
fn tiered_log_neither_deletes_unreplayed_range_nor_copies_later_segments() {
    let mut log = written();
    let tiering = Some(TieringConfig { local_retention_bytes: Some(0), ..TieringConfig::default() });
    log.config = LogConfig { tiering, ..LogConfig::clone(&log.config) }.into();
    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[batch_size() + 9] ^= 1);
    log.reopen().unwrap();
    log.log().roll(Timestamp(0)).unwrap();
    let id = PartitionId { topic_id: TopicId(Uuid::from_u128(7)), partition: 0 };
    let partition = RemotePartition { topic: "orders".into(), id };
    let copies_and_deletes = |log: &mut Fixture| {
        log.flush();
        let copy = log.log().segment_to_copy((&partition, Uuid::from_u128(1)), Offset(8), Offset(16));
        let retained = log.log().apply_retention(Offset(16), Offset(8), usize::MAX, Timestamp(0));
        (copy.unwrap().is_some(), !retained.unwrap().dropped.is_empty())
    };
    assert_eq!(copies_and_deletes(&mut log), (false, false));
    patch(&mut log, Some(&mut written()));
    assert_eq!(copies_and_deletes(&mut log), (true, true));
}

#[test]
fn sole_replica_keeps_the_offsets_of_a_corrupt_last_batch() {
    let size = batch_size();
    let bytes = (0..size).filter(|byte| !(12..16).contains(byte));
    for (byte, is_crash) in bytes.flat_map(|byte| [(byte, false), (byte, true)]) {
        let mut log = written();
        log.open.on_corruption = OnCorruption::KeepAll;
        log.restart_cleanly();
        log.disk.flip_bit(&log.path(SECOND), ((3 * size + byte) * 8 + byte % 7) as u64);
        log.disk.evict();
        log.open.recovery_point = Offset(16);
        log.open.had_clean_shutdown = !is_crash;
        log.reopen().unwrap();
        assert_eq!(unreadable(&mut log), [14, 15], "byte {byte}, after a crash: {is_crash}");
        assert_eq!(log.log().last_batch().unwrap(), None, "a mirror must not compare a corrupt header");
        assert_eq!(log.append(&batch(9, &["later"])), 16, "byte {byte}");
        patch(&mut log, None);
        assert!(unreadable(&mut log).is_empty(), "byte {byte}");
    }
}

/// Seed 11500615. The checkpoint of the recovery point is older than the sync of the closed segment.
#[test]
fn damaged_end_of_a_synced_segment_is_no_torn_tail_although_no_batch_follows() {
    let size = batch_size();
    for (damaged, fill) in [(6, 0), (6, 0xa5), (size, 0), (size, 0xa5)] {
        let mut log = written();
        log.log().roll(Timestamp(0)).unwrap();
        log.flush();
        log.disk.corrupt(&log.path(SECOND), |bytes| bytes[4 * size - damaged..].fill(fill));
        log.open.on_corruption = OnCorruption::KeepAll;
        log.open.recovery_point = Offset::ZERO;

        log.reopen().unwrap();

        assert_eq!(unreadable(&mut log), [14, 15], "{damaged} bytes of {fill}");
        assert_eq!(log.append(&batch(9, &["later"])), 16);
    }
}

#[test]
fn last_batch_is_unknown_if_a_bit_has_flipped_since_the_log_was_opened() {
    // These bytes are in the base offset, and in the checksum.
    for byte in [6, 17] {
        let mut log = written();
        log.flush();
        assert!(log.log().last_batch().unwrap().is_some());

        log.disk.flip_bit(&log.path(SECOND), ((3 * batch_size() + byte) * 8) as u64);
        log.disk.evict();

        assert_eq!(log.log().last_batch().unwrap(), None, "byte {byte}");
    }
}

/// Each case has the batches whose epoch changes, and the new one.
#[test]
fn leader_epoch_checkpoint_decides_which_batch_has_the_wrong_epoch() {
    let write = || {
        let mut log = Fixture::new(small_segments(10_000));
        log.open.on_corruption = OnCorruption::KeepAll;
        for index in 0..9 {
            log.epoch = index / 3 * 2;
            log.append(&batch(0, &["some value", "b"]));
        }
        log.restart_cleanly();
        log
    };
    for (batches, epoch, is_crash) in [(4..5, 0, false), (4..5, 0, true), (4..5, 6, false), (4..6, 6, false)]
    {
        let mut log = write();
        for index in batches.clone() {
            log.disk.corrupt(&log.path(FIRST), |bytes| bytes[index * batch_size() + 15] = epoch);
        }
        log.disk.evict();
        if is_crash {
            log.open.recovery_point = Offset(2);
            log.open.had_clean_shutdown = false;
        }
        log.reopen().unwrap();
        log.log().find_corrupt_ranges(Offset(0)).unwrap();
        let expected = Vec::from_iter(2 * batches.start as i64..2 * batches.end as i64);
        assert_eq!(unreadable(&mut log), expected, "{batches:?} in epoch {epoch}");
        patch(&mut log, Some(&mut write()));
        assert_eq!(log.records_from(0), write().records_from(0));
    }
}

#[test]
fn patch_restores_the_leader_epochs_that_begin_in_its_range() {
    for epochs in [[0, 2, 4], [0, 4, 4]] {
        let write = || {
            let mut log = Fixture::new(small_segments(10_000));
            log.open.on_corruption = OnCorruption::Keep { redundant: None };
            for epoch in epochs {
                log.epoch = epoch;
                log.append(&batch(0, &["some value", "b"]));
            }
            log
        };
        let mut log = write();
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes[batch_size()..][..30].fill(0xff));
        log.reopen().unwrap();
        assert_eq!(log.log().epoch_at(Offset(2)), Some(LeaderEpoch(0)), "the checkpoint was behind");
        assert_eq!([2, 4].map(|end| log.log().may_hide_divergence(Offset(4), Offset(end))), [false, true]);
        patch(&mut log, Some(&mut write()));
        assert_eq!([0, 2, 4].map(|it| log.log().epoch_at(Offset(it)).unwrap().0), epochs);
    }
}

/// A forgotten range would be found again by the next failed read, but no longer as an unreplayed one.
#[test]
fn known_ranges_are_kept_if_their_verification_fails() {
    for after in 0.. {
        let mut log = written();
        for index in [0, 2] {
            log.disk.corrupt(&log.path(FIRST), |bytes| bytes[index * batch_size() + 70] ^= 1);
        }
        log.reopen().unwrap();
        let known = log.log().corrupt_ranges().to_vec();
        assert_eq!(known.len(), 2);

        log.disk.inject(Fault { operation: None, after, count: 1, kind: FaultKind::Io { torn: 0 } });
        let result = log.log().find_corrupt_ranges(Offset(0));

        assert_eq!(log.log().corrupt_ranges(), known, "operation {after} has failed");
        if log.disk.clear_faults() > 0 {
            assert!(result.is_ok());
            break;
        }
    }
}

/// Seed 9005190: the placeholder got the epoch of the log start offset, so it was corrupt too.
#[test]
fn placeholder_of_deleted_range_has_the_epoch_of_its_neighbors() {
    let mut log = Fixture::new(LogConfig::default());
    log.open.on_corruption = OnCorruption::Keep { redundant: None };
    for epoch in [0, 0, 0, 0, 3, 3] {
        log.epoch = epoch;
        log.append(&batch(0, &["some value", "b"]));
    }
    log.log().delete_records_before(Offset(10));
    log.flush();

    log.disk.flip_bit(&log.path(FIRST), 8 * (2 * batch_size() as u64 - 1));
    log.open.log_start_offset = Offset(10);
    log.open.recovery_point = Offset(12);
    assert_eq!(log.restart_uncleanly().unwrap().corrupt_range_count, 1);

    patch(&mut log, None);
    assert_eq!(log.records_from(10).len(), 2);
}

/// A follower diverges in a segment that recovery has not scanned, so nothing has found the damage yet.
#[test]
fn truncation_at_a_damaged_header_that_nobody_has_read_removes_it() {
    for (damaged, to) in [(0, 0), (0, 1), (1, 2), (1, 4), (2, 6), (3, 7)] {
        let mut log = written();
        log.restart_cleanly();
        let start = damaged * batch_size();
        log.disk.corrupt(&log.path(FIRST), |bytes| bytes[start..start + 30].fill(0x3B));
        log.disk.evict();
        log.restart_cleanly();

        drop(log.log().truncate_to(Offset(to), Timestamp(0)).unwrap());

        let end = to - to % 2;
        let remains: Vec<i64> = (0..end).filter(|offset| offset / 2 == damaged as i64).collect();
        assert_eq!(log.append(&batch(9, &["later"])), end, "batch {damaged}, to {to}");
        assert_eq!(unreadable(&mut log), remains, "batch {damaged}, to {to}");
    }
}

/// The index leads the truncation past the damage, and only the replay of the producers meets it.
#[test]
fn truncation_after_damage_that_nobody_has_read_keeps_the_later_producers() {
    let changes: [fn(&mut [u8]); 4] = [
        |batch| batch[..30].fill(0x3B),
        |batch| batch[3] ^= 1,
        |batch| batch[11] ^= 4,
        |batch| batch[50] ^= 1,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut log = Fixture::new(LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
        log.open.on_corruption = OnCorruption::Keep { redundant: None };
        (1..=5).for_each(|id| _ = log.append(&idempotent(id, 0, 0, 2)));
        log.append(&transactional(6, 0, 0, 1));
        (7..=9).for_each(|id| _ = log.append(&idempotent(id, 0, 0, 2)));
        let size = idempotent(1, 0, 0, 2).len();
        log.disk.corrupt(&log.path(FIRST), |bytes| change(&mut bytes[size..]));

        drop(log.log().truncate_to(Offset(15), Timestamp(0)).unwrap());

        let ranges: Vec<_> = log.log().corrupt_ranges().iter().map(|range| range.offsets.clone()).collect();
        assert_eq!(ranges, [Offset(2)..Offset(4)], "change {number}");
        assert_eq!(log.append(&idempotent(4, 0, 0, 2)), 6, "change {number}: the retry is a duplicate");
        assert_eq!(log.log().open_transaction_count(), 1, "change {number}");
    }
}

#[test]
fn intact_batch_after_a_value_of_zeros_stays_outside_the_range() {
    let first = (1024..1536)
        .map(|size| batch(0, &[&"\0".repeat(size)]))
        .find(|batch| (batch.len() + 7) % 512 == 0)
        .unwrap();
    let mut log = Fixture::new(LogConfig::default());
    log.open.on_corruption = OnCorruption::KeepAll;
    log.append(&first);
    (0..2).for_each(|_| _ = log.append(&batch(0, &["later"])));
    log.restart_cleanly();

    log.disk.corrupt(&log.path(FIRST), |bytes| bytes[100] ^= 1);
    log.disk.evict();
    assert_eq!(unreadable(&mut log), [0]);
}
