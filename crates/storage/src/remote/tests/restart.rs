//! Tests of a replica that continues after remote segments, and crashes at every disk operation.

use super::*;
use crate::crash_tests::crashes;
use crate::log::LocalStart;

/// Returns the state after three segments, of which the first record is deleted.
fn start() -> LocalStart {
    let leader = Tiered::with_three_segments().offload();
    let start = leader.storage.start_after(&leader.segments[2]).unwrap();
    assert_eq!(leader.local.log.unwrap().local_start().unwrap().as_ref(), Some(&start));
    LocalStart { log_start_offset: Offset(1), ..start }
}

/// Calls `check` with the log after each crash since the disk began to record forks. The log must then accept
/// an append, and keep its state over a clean restart.
fn check_crashes(log: &Fixture, mut check: impl FnMut(&mut Fixture, &str)) {
    for fork in log.disk.take_forks() {
        for (torn, mode, seed) in crashes(&fork) {
            let name = format!("operation {}, {torn} bytes, {mode:?}, seed {seed}", fork.operation);
            let disk = fork.crash(torn, mode, seed);
            let config = Arc::clone(&log.config);
            let open = log.open.clone();
            let mut log = Fixture { disk, config, log: None, open, epoch: 9 };
            log.reopen().expect(&name);
            check(&mut log, &name);
            log.append(&batch(0, &["next"]));
            let before = (state(&mut log), log.log().producers());
            assert!(log.restart_cleanly().is_clean(), "{name}");
            assert_eq!((state(&mut log), log.log().producers()), before, "{name}");
        }
    }
}

#[test]
fn restarted_log_detects_duplicate_of_remote_batch() {
    let mut log = Fixture::new(tiered_config());
    drop(log.log().restart_at(&start(), NOW).unwrap());
    log.epoch = 3;
    assert_eq!([0, 2].map(|sequence| log.append(&idempotent(1, 0, sequence, 2))), [0, 12]);
    assert_eq!(state(&mut log), (1, 12, 14, epochs(&[(0, 1), (1, 4), (2, 8), (3, 12)])));
}

#[test]
fn restart_is_atomic_at_every_crash() {
    for log_start in [0, 1] {
        let mut log = Fixture::new(tiered_config());
        for _ in 0..3 {
            log.log().roll(NOW).unwrap();
            log.append(&batch(0, &["old"]));
        }
        log.flush();
        log.open.recovery_point = log.log().recovery_point_checkpoint();
        log.disk.record_forks();
        let start = LocalStart { log_start_offset: Offset(log_start), ..start() };
        log.log().restart_at(&start, NOW).unwrap().run(&log.disk).unwrap();
        log.flush();
        let mut restarted = 0;
        check_crashes(&log, |log, name| match state(log) {
            (start, 12, 12, found) => {
                let expected = (log_start, epochs(&[(0, log_start), (1, 4), (2, 8)]), 1);
                assert_eq!((start, found, log.log().producer_count()), expected, "{name}");
                restarted += 1;
            }
            (start, local_start, end, _) => {
                assert!(start == local_start && start <= log_start && end <= 3, "{name}: {start}..{end}");
                assert_eq!(log.records_from(start).len() as i64, end - start, "{name}");
                assert_eq!(log.log().producer_count(), 0, "{name}");
            }
        });
        assert!(restarted > 0);
    }
}

#[test]
fn epochs_reach_log_start_at_every_crash_of_retention() {
    let mut log = Tiered::with_three_segments();
    log.local.disk.record_forks();
    log.retain(8);
    log.local.log().advance_log_start_offset(Offset(5));
    log.roll();
    log.retain(12);
    check_crashes(&log.local, |log, name| {
        let (start, _, end, _) = state(log);
        assert!([0, 5].contains(&start) && end == 14, "{name}: {start}..{end}");
        let is_known =
            |offset: i64| log.log().epoch_at(Offset(offset)) == Some(LeaderEpoch(offset as i32 / 4));
        assert!((start..end).all(is_known), "{name}");
        assert_eq!(log.log().producer_count(), 1, "{name}");
    });
}
