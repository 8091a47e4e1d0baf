//! Tests of remote reads and searches, against the results of the local log.

use ottla_protocol::random::Random;

use super::*;

/// Returns a log of five segments with unordered timestamps, and transactions that span segments.
fn random_log(seed: u64) -> Tiered {
    let mut log = Tiered::new();
    let mut random = Random::new(seed);
    let mut sequences = [0; 4];
    let mut is_open = [false; 4];
    for step in 0..60 {
        if step % 12 == 0 {
            log.roll();
        }
        log.local.epoch = step / 17;
        let at = random.below(4);
        let count = 1 + random.below(3);
        if random.below(2) == 0 {
            let value = "v".repeat(random.below(1500));
            log.local.append(&batch(i64::from(step) + random.below(20) as i64, &vec![&*value; count]));
        } else if is_open[at] && random.below(2) == 0 {
            log.local.mark(&marker(at as i64, 0, [Abort, Abort, Commit][random.below(3)]));
            is_open[at] = false;
        } else {
            log.local.append(&transactional(at as i64, 0, sequences[at], count));
            sequences[at] += count as i32;
            is_open[at] = true;
        }
    }
    log
}

#[test]
fn read_at_every_offset_equals_local_read() {
    for (seed, block_size) in [(1, 61), (2, 500), (3, 4096), (4, 1 << 16)] {
        let mut local = random_log(seed).local;
        let mut remote = random_log(seed).offload();
        remote.set_block_size(block_size);
        let (_, local_start, end, _) = state(&mut remote.local);
        assert_eq!(remote.segments.len(), 4);
        for offset in 0..local_start {
            for (bound, max_bytes) in [(end, 1), (end, 3000), (end, u32::MAX), (offset + 2, u32::MAX)] {
                let name = format!("seed {seed}, {offset}..{bound}, {max_bytes} bytes");
                let (bytes, aborted) = remote.read(offset..bound, max_bytes).expect(&name);
                let mut expected = Vec::<u8>::new();
                for batch in batches(&local.read_up_to(offset, end, u32::MAX)).map(Result::unwrap) {
                    let is_full =
                        !expected.is_empty() && expected.len() + batch.bytes().len() > max_bytes as usize;
                    if is_full || batch.header().last_offset().0 >= bound {
                        break;
                    }
                    expected.extend(batch.bytes());
                }
                assert!(bytes == expected, "{name}");
                let Some(last) = batches(&bytes).last() else { continue };
                let to = last.unwrap().header().next_offset();
                assert_eq!(aborted, local.log().aborted_transactions(Offset(offset), to).unwrap(), "{name}");
            }
        }
    }
}

#[test]
fn search_for_every_timestamp_equals_local_search() {
    for (seed, start) in [(1, 0), (2, 7), (3, 40)] {
        let mut local = random_log(seed).local;
        let mut remote = random_log(seed).offload();
        let local_start = state(&mut remote.local).1;
        local.log().advance_log_start_offset(Offset(start));
        for target in 0..85 {
            let expected = local.log().offset_for_timestamp(Timestamp(target)).unwrap().run().unwrap();
            let expected = expected.filter(|found| found.offset.0 < local_start);
            assert_eq!(remote.search(start..local_start, target).unwrap(), expected, "seed {seed}, {target}");
        }
    }
}

/// Returns a log whose first segment has records of three producers. The marker of producer 1 is in the third
/// segment, and that of producer 2 in the local one.
fn with_late_markers() -> Tiered {
    let mut log = Tiered::new();
    (1..=3).for_each(|id| _ = log.local.append(&transactional(id, 0, 0, 1)));
    log.roll();
    log.local.mark(&marker(3, 0, Commit));
    log.roll();
    log.local.mark(&marker(1, 0, Abort));
    log.roll();
    log.local.mark(&marker(2, 0, Abort));
    log.offload()
}

#[test]
fn aborts_are_found_in_later_remote_and_local_segments() {
    let (_, aborted) = with_late_markers().read(0..6, u32::MAX).unwrap();
    let found: Vec<_> =
        aborted.iter().map(|it| (it.producer_id.0, it.first_offset.0, it.last_offset.0)).collect();
    assert_eq!(found, [(1, 0, 4), (2, 1, 5)]);
}

/// Replicas roll at different offsets, so a remote segment can extend into the local log.
#[test]
fn read_ends_at_the_local_log_whose_aborts_it_does_not_know() {
    let write = |roll_at: usize| {
        let mut log = Tiered::new();
        for (offset, records) in [batch(1, &["a"]), transactional(1, 0, 0, 1)].iter().enumerate() {
            log.local.append(records);
            if offset + 1 == roll_at {
                log.roll();
            }
        }
        log.local.mark(&marker(1, 0, Abort));
        log.offload()
    };
    let leader = write(2);
    let mut follower = write(1);
    follower.segments = leader.segments;
    follower.storage = leader.storage;
    let (bytes, aborted) = follower.read(0..3, u32::MAX).unwrap();
    assert_eq!((batches(&bytes).count(), aborted), (1, vec![]));
}

#[test]
fn committed_read_fails_if_segment_that_may_have_its_marker_is_lost() {
    for index in [1, 2] {
        let mut log = with_late_markers();
        log.segments.remove(index);
        assert_eq!(log.read(0..6, u32::MAX).unwrap_err().kind, RemoteErrorKind::Missing);
        assert!(RemoteRead { locally_aborted: None, ..log.job(0..6, u32::MAX) }.run().is_ok());
    }
}

#[test]
fn search_fails_at_lost_segment_before_its_result() {
    for index in 0..3 {
        let mut log = Tiered::with_three_segments().offload();
        log.segments.remove(index);
        assert_eq!(log.search(0..12, 5).unwrap_err().kind, RemoteErrorKind::Missing, "segment {index}");
        assert_eq!(log.search(0..12, 1).is_ok(), index > 0);
    }
}

#[test]
fn segment_that_compaction_has_emptied_leaves_no_remote_gap() {
    let mut log = Tiered::with_three_segments();
    let expected = log.local.read_up_to(8, 12, u32::MAX);
    log.local.disk.corrupt(&log.local.path("00000000000000000004.log"), Vec::clear);
    log.local.void_seals();
    log.local.restart_cleanly();
    let mut log = log.offload();
    assert_eq!((log.segments.len(), state(&mut log.local).1), (2, 12));
    assert_eq!(log.read(5..14, u32::MAX).unwrap().0, expected);
}
