//! A flipped bit costs at most its batch, and neither a power loss nor a wrong derived file costs any.

use std::sync::Arc;

use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::{BatchBuilder, BatchMut, BatchOptions};
use ottla_protocol::role::{Leadership, Membership, Role};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::corruption::{patch, unreadable};
use crate::append::AppendError;
use crate::io::Disk;
use crate::io::simulated::{CrashMode, SimulatedDisk};
use crate::proof::Redundant;
use crate::recovery::OnCorruption;
use crate::testing::*;

const SEGMENTS: [&str; 2] = ["00000000000000000000.log", "00000000000000000006.log"];
const REPLICATED: OnCorruption = OnCorruption::Keep { redundant: None };
/// A leader epoch that a flipped bit can raise and lower.
const EPOCH: i32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Clean,
    /// Nothing is checkpointed, and no write is lost.
    Kill,
    /// Like `Kill`, but recovery cannot know that no write is lost.
    Reboot,
}

fn placed(offset: i64, epoch: i32) -> Vec<u8> {
    let mut bytes = batch(0, &["a", "b"]);
    let mut batch = BatchMut::first_of(&mut bytes).unwrap();
    batch.set_base_offset(Offset(offset));
    batch.set_leader_epoch(LeaderEpoch(epoch));
    bytes
}

/// Builds the batch at `index` of a log. Its first value has the batches that could follow it, and its second
/// one fills a sector with zeros.
fn misleading(index: usize) -> Vec<u8> {
    let end = 2 * index as i64 + 2;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in [[placed(end, EPOCH), placed(end + 2, EPOCH)].concat(), vec![0; 1100]] {
        builder.append(Timestamp(0), None, Some(&value), &[]).unwrap();
    }
    builder.build()
}

fn batch_size() -> usize {
    misleading(0).len()
}

/// Writes two segments of three batches, which have these `epochs`.
fn written(seed: u64, epochs: [i32; 6], stop: Stop) -> Fixture {
    let mut log = Fixture::on(SimulatedDisk::new(seed), small_segments(3 * batch_size() as u32));
    for (index, epoch) in epochs.into_iter().enumerate() {
        log.epoch = epoch;
        log.append(&misleading(index));
    }

    log.open.on_corruption = REPLICATED;
    log.open.leader_epoch_max = Some(LeaderEpoch(log.epoch));
    log.open.may_have_lost_writes = stop == Stop::Reboot;
    if stop == Stop::Clean {
        log.restart_cleanly();
        log.open.recovery_point = Offset(12);
    }
    log
}

fn flip(log: &Fixture, index: usize, bit: usize) {
    log.disk.flip_bit(&log.path(SEGMENTS[index / 3]), (index % 3 * batch_size() * 8 + bit) as u64);
    log.disk.evict();
}

fn contents(log: &Fixture) -> [Option<Vec<u8>>; 2] {
    SEGMENTS.map(|name| log.disk.contents(&log.path(name)))
}

/// Checks that only the batch at `index` is unreadable after a restart, until `intact` provides it.
fn check_cost(mut log: Fixture, index: usize, intact: &mut Fixture, case: &str) {
    let report = log.reopen().unwrap();
    assert_eq!(report.torn_tail, None, "{case}");
    assert_eq!(log.log().log_end_offset(), Offset(12), "{case}");

    let offset = 2 * index as i64;
    assert_eq!(unreadable(&mut log), [offset, offset + 1], "{case}");
    assert_eq!(log.log().leader_epochs(), intact.log().leader_epochs(), "{case}");

    patch(&mut log, Some(&mut *intact));
    assert!(contents(&log) == contents(intact), "{case}");
}

/// Flips every bit of the header, and some of the records, of each batch in `indexes`.
fn check_bits(stop: Stop, on_corruption: OnCorruption, indexes: &[usize]) {
    let mut intact = written(1, [EPOCH; 6], Stop::Kill);
    let header_end = RECORD_BATCH_OVERHEAD * 8;
    for index in indexes {
        for bit in (0..header_end).chain((header_end..batch_size() * 8).step_by(499)) {
            // The log's first batch has no lower bound without a checkpoint: it may be of an earlier epoch.
            let lowers_epoch = [15 * 8, 15 * 8 + 2].contains(&bit);
            if *index == 0 && stop != Stop::Clean && lowers_epoch {
                continue;
            }

            let mut log = written(1, [EPOCH; 6], stop);
            log.open.on_corruption = on_corruption;
            flip(&log, *index, bit);
            check_cost(log, *index, &mut intact, &format!("{stop:?}, batch {index}, bit {bit}"));
        }
    }
}

#[test]
fn flipped_bit_costs_only_its_batch_after_a_clean_stop() {
    check_bits(Stop::Clean, REPLICATED, &[0, 1, 2, 3, 5]);
    check_bits(Stop::Clean, OnCorruption::KeepAll, &[5]);
}

#[test]
fn flipped_bit_costs_only_its_batch_after_a_kill() {
    check_bits(Stop::Kill, REPLICATED, &[0, 2, 3, 4, 5]);
    check_bits(Stop::Kill, OnCorruption::KeepAll, &[5]);
}

#[test]
fn flipped_bit_beside_zeros_is_no_lost_write_after_a_reboot() {
    check_bits(Stop::Reboot, OnCorruption::KeepAll, &[1, 2]);
}

#[test]
fn overwritten_bytes_beside_zeros_are_no_lost_write_after_a_kill() {
    let log = written(1, [EPOCH; 6], Stop::Kill);
    log.disk.corrupt(&log.path(SEGMENTS[0]), |bytes| bytes[batch_size() + 300..][..20].fill(0xff));
    check_cost(log, 1, &mut written(1, [EPOCH; 6], Stop::Kill), "overwritten");
}

#[test]
fn raised_base_offset_of_last_batch_is_found_in_a_compacted_log() {
    for stop in [Stop::Clean, Stop::Kill] {
        let mut log = written(1, [EPOCH; 6], stop);
        Arc::make_mut(&mut log.config).cleanup_policy.compact = true;
        log.open.on_corruption = OnCorruption::KeepAll;
        flip(&log, 5, 6 * 8);
        check_cost(log, 5, &mut written(1, [EPOCH; 6], Stop::Kill), &format!("{stop:?}"));
    }
}

#[test]
fn raised_base_offset_of_unsynced_last_batch_is_a_torn_tail_after_a_reboot() {
    let mut log = written(1, [EPOCH; 6], Stop::Reboot);
    flip(&log, 5, 6 * 8);
    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(10));
}

#[test]
fn fetched_gap_before_last_batch_is_no_raised_base_offset() {
    for stop in [Stop::Kill, Stop::Reboot] {
        let mut log = written(1, [EPOCH; 6], stop);
        log.append_as_follower(&placed(12 + 16, EPOCH)).unwrap();
        assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
        assert_eq!(log.log().log_end_offset(), Offset(30));
    }
}

/// Seed 2005135: the intact batch was reported as corrupt, and the one after it kept its wrong epoch.
#[test]
fn redundant_replica_trusts_neither_of_two_batches_whose_epochs_may_be_wrong() {
    let follower = Role { leadership: Leadership::Other, membership: Membership::None, ..Role::default() };
    let open_flipped = |epochs, index, bit: usize| {
        let mut log = written(1, epochs, Stop::Kill);
        log.open.on_corruption = OnCorruption::Keep { redundant: Redundant::check(follower) };
        log.open.leader_epoch_max = Some(LeaderEpoch(2));
        flip(&log, index, 15 * 8 + bit);
        log.reopen().unwrap();
        log
    };

    // Both logs end with the epochs 0, 1, 0. The last two batches are fetched again.
    for (epochs, index) in [([0, 0, 0, 0, 1, 1], 5), ([0; 6], 4)] {
        let mut log = open_flipped(epochs, index, 0);
        assert_eq!(log.log().log_end_offset(), Offset(8), "{epochs:?}");
        assert!(unreadable(&mut log).is_empty(), "{epochs:?}");
    }

    // Both logs end with the epochs 0, 1, 0, 2. The two in the middle are repaired.
    for (epochs, index) in [([0, 0, 0, 1, 1, 2], 4), ([0, 0, 0, 0, 0, 2], 3)] {
        let mut log = open_flipped(epochs, index, 0);
        assert_eq!(unreadable(&mut log), [6, 7, 8, 9], "{epochs:?}");

        let mut intact = written(1, epochs, Stop::Kill);
        patch(&mut log, Some(&mut intact));
        assert!(contents(&log) == contents(&intact), "{epochs:?}");
        assert_eq!(log.log().leader_epochs(), intact.log().leader_epochs(), "{epochs:?}");
    }

    // The partition never had the epoch 4, so only that batch can be wrong.
    let mut log = open_flipped([0; 6], 4, 2);
    assert_eq!(unreadable(&mut log), [8, 9]);
}

/// Otherwise the new leader rejects the fetches of the followers that have the batch.
#[test]
fn corrupt_last_batch_keeps_its_leader_epoch() {
    let mut log = written(1, [0, 0, 0, 0, 0, 2], Stop::Kill);
    flip(&log, 5, 11 * 8 + 2);
    log.reopen().unwrap();
    log.log().assign_leader_epoch(LeaderEpoch(3));

    assert_eq!(log.log().epoch_at(Offset(10)), Some(LeaderEpoch(2)));
    assert!(!log.log().may_hide_divergence(Offset(12), Offset(12)));
}

#[test]
fn incomplete_last_batch_is_a_torn_tail_whatever_its_values_are() {
    for stop in [Stop::Kill, Stop::Reboot] {
        for size in (1..300).chain([batch_size() - 1]) {
            let mut log = written(1, [EPOCH; 6], stop);
            log.disk.corrupt(&log.path(SEGMENTS[1]), |bytes| bytes.truncate(2 * batch_size() + size));

            assert_eq!(log.reopen().unwrap().corrupt_range_count, 0, "{stop:?}, {size} bytes");
            assert_eq!(log.log().log_end_offset(), Offset(10), "{stop:?}, {size} bytes");
        }
    }
}

#[test]
fn incomplete_last_batch_that_garbage_follows_is_a_torn_tail() {
    let mut log = written(1, [EPOCH; 6], Stop::Kill);
    log.disk.corrupt(&log.path(SEGMENTS[1]), |bytes| {
        bytes.truncate(2 * batch_size() + 65);
        bytes.resize(4 * batch_size(), 0xa5);
    });

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(10));
}

#[test]
fn power_loss_leaves_a_prefix_without_corrupt_ranges() {
    for seed in 0..300 {
        let mut log = written(seed, [0, 1, 1, 2, 4, 5], Stop::Reboot);
        let records = log.records_from(0);
        log.disk.sync_dir("/data".as_ref()).unwrap();
        log.disk.sync_dir(DIR.as_ref()).unwrap();
        log.disk.crash(CrashMode::KeepSectors { size: 512 });

        assert_eq!(log.reopen().unwrap().corrupt_range_count, 0, "seed {seed}");
        assert!(records.starts_with(&log.records_from(0)), "seed {seed}");
    }
}

#[test]
fn lost_sector_with_a_single_set_bit_is_no_flipped_bit() {
    let zeros = "\0".repeat(1200);
    let mut log = Fixture::new(small_segments(10_000));
    log.open.on_corruption = OnCorruption::KeepAll;
    log.append(&batch(0, &[&format!("{zeros}@{zeros}")]));
    log.append(&batch(0, &["later"]));
    log.disk.corrupt(&log.path(SEGMENTS[0]), |bytes| bytes[1024..1536].fill(0));

    assert_eq!(log.reopen().unwrap().corrupt_range_count, 0);
    assert_eq!(log.log().log_end_offset(), Offset(0));
}

#[test]
fn flipped_bit_in_a_derived_file_costs_no_batch() {
    let write = || written(1, [0, 2, 3, 3, 6, 8], Stop::Clean);
    let intact = write();
    let is_derived =
        |name: &String| ["index", "snapshot", "checkpoint"].iter().any(|end| name.ends_with(end));

    for name in intact.names().into_iter().filter(is_derived) {
        let path = intact.path(&name);
        for bit in 0..intact.disk.contents(&path).unwrap().len() as u64 * 8 {
            for (is_clean, recovery_point) in [(true, 12), (false, 4)] {
                let mut log = write();
                log.disk.flip_bit(&path, bit);
                log.open.had_clean_shutdown = is_clean;
                log.open.recovery_point = Offset(recovery_point);
                log.reopen().unwrap();

                let case = format!("bit {bit} of {name}, clean: {is_clean}");
                assert!(unreadable(&mut log).is_empty(), "{case}");
                assert!(contents(&log) == contents(&intact), "{case}");
            }
        }
    }
}

#[test]
fn follower_rejects_a_batch_that_its_neighbors_contradict() {
    for (offset, epoch) in [(3, EPOCH), (66, EPOCH), (2, 4), (2, 7), (2, i32::MIN)] {
        let mut log = Fixture::new(small_segments(10_000));
        log.epoch = 9;
        let fetched = [placed(0, EPOCH), placed(offset, epoch), placed(4, EPOCH)];

        // The second fetch begins with the rejected batch.
        for first in [0, 1] {
            let result = log.append_as_follower(&fetched[first..].concat());
            assert!(
                matches!(result, Err(AppendError::CorruptHeader { .. })),
                "{offset}, {epoch}: {result:?}"
            );
            assert_eq!(log.log().log_end_offset(), Offset(2));
        }
    }
}
