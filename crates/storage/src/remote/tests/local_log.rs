//! Tests of the local part of a tiered log.

use super::*;
use crate::io::simulated::CrashMode;
use crate::layout::LEADER_EPOCH_CHECKPOINT;
use crate::log::ReadError;

const ALL_EPOCHS: [(i32, i64); 4] = [(0, 0), (1, 4), (2, 8), (3, 12)];

fn set_config(log: &mut Fixture, config: LogConfig) {
    log.config = Arc::new(config);
    let config = Arc::clone(&log.config);
    log.log().set_config(config);
}

/// Reopens the log after a power loss, with no checkpoint of its log start offset.
fn lose_power(log: &mut Fixture) {
    log.log = None;
    log.disk.crash(CrashMode::LoseUnsynced);
    log.open.log_start_offset = Offset::ZERO;
    log.open.had_clean_shutdown = false;
    log.reopen().unwrap();
}

#[test]
fn only_synced_segments_below_last_stable_offset_are_copied() {
    let mut log = Tiered::new();
    log.local.append(&batch(0, &["a", "b"]));
    log.local.flush();
    assert_eq!(log.next_segment(), None);
    log.local.log().roll(NOW).unwrap();
    assert_eq!(log.next_segment(), None);
    log.local.flush();
    let id = log.next_segment().unwrap().id;
    assert_eq!(log.local.log().segment_to_copy((&partition(), id), Offset(0), Offset(1)).unwrap(), None);
}

#[test]
fn local_retention_deletes_only_copied_segments_and_keeps_log_start() {
    let mut log = Tiered::with_three_segments();
    assert_eq!([0, 3, 7, 12].map(|copied_end| log.retain(copied_end)), [vec![], vec![], vec![0], vec![4, 8]]);
    assert_eq!(state(&mut log.local), (0, 12, 14, epochs(&ALL_EPOCHS)));
    assert_eq!([11, 12].map(|offset| log.local.log().is_remote(Offset(offset))), [true, false]);
    let request = log.job(11..14, 1).request;
    assert!(matches!(log.local.log().read(&request), Err(ReadError::OffsetOutOfRange { .. })));
}

#[test]
fn expired_active_segment_is_rolled_and_kept_until_it_is_synced_and_copied() {
    let mut log = Tiered::with_three_segments();
    let tiering = TieringConfig { local_retention_ms: Some(1), ..TieringConfig::default() };
    set_config(&mut log.local, LogConfig { tiering: Some(tiering), ..tiered_config() });
    assert_eq!((log.retain(12), log.local.log().active_segment_base_offset()), (vec![0, 4, 8], Offset(14)));
    assert_eq!(log.retain(14), [0; 0]);
    log.local.flush();
    assert_eq!([12, 14].map(|copied_end| log.retain(copied_end)), [vec![], vec![12]]);
    log.local.restart_uncleanly().unwrap();
    assert_eq!(state(&mut log.local), (0, 14, 14, epochs(&ALL_EPOCHS)));
}

#[test]
fn total_retention_applies_while_copying_is_disabled() {
    let mut log = Tiered::with_three_segments();
    log.retain(4);
    let tiering = Some(TieringConfig { is_copy_disabled: true, ..TieringConfig::default() });
    set_config(&mut log.local, LogConfig { tiering, ..tiered_config() });
    assert_eq!((log.retain(12), state(&mut log.local).0), (vec![], 0));
    set_config(&mut log.local, LogConfig { tiering, retention_bytes: Some(1), ..tiered_config() });
    assert_eq!((log.retain(4), state(&mut log.local).0), (vec![4, 8], 12));
}

#[test]
fn log_start_epochs_and_producers_of_remote_records_survive_restarts() {
    for (start, entries) in [(0, &ALL_EPOCHS[..]), (5, &[(1, 5), (2, 8), (3, 12)])] {
        let mut log = Tiered::with_three_segments().offload().local;
        log.log().advance_log_start_offset(Offset(start));
        log.flush();
        let restarts: [fn(&mut Fixture); 3] =
            [lose_power, |log| drop(log.restart_cleanly()), |log| drop(log.restart_uncleanly().unwrap())];
        for restart in restarts {
            restart(&mut log);
            assert_eq!(log.log().log_start_offset().0, start);
            assert_eq!(
                (log.log().leader_epochs().to_vec(), log.log().producer_count()),
                (epochs(entries), 1)
            );
        }
    }
}

#[test]
fn enabling_keeps_log_start_that_first_segment_implied() {
    let mut log = Tiered::with_three_segments();
    set_config(&mut log.local, LogConfig { tiering: None, retention_bytes: Some(1), ..tiered_config() });
    log.retain(0);
    log.local.restart_cleanly();
    set_config(&mut log.local, tiered_config());
    log.local.flush();
    lose_power(&mut log.local);
    assert_eq!(state(&mut log.local), (12, 12, 14, epochs(&[(3, 12)])));
}

#[test]
fn disabling_gives_up_remote_records_even_if_tiering_returns() {
    let mut log = Tiered::with_three_segments().offload().local;
    set_config(&mut log, small_segments(1 << 20));
    assert_eq!(state(&mut log), (12, 12, 14, epochs(&[(3, 12)])));
    log.flush();
    set_config(&mut log, tiered_config());
    log.flush();
    lose_power(&mut log);
    assert_eq!(state(&mut log), (12, 12, 14, epochs(&[(3, 12)])));
}

#[test]
fn truncation_below_first_segment_does_not_raise_log_start() {
    let mut log = Tiered::with_three_segments().offload().local;
    drop(log.log().truncate_to(Offset(12), NOW).unwrap());
    assert_eq!(state(&mut log), (0, 12, 12, epochs(&ALL_EPOCHS[..3])));
    drop(log.log().truncate_to(Offset(6), NOW).unwrap());
    assert_eq!(state(&mut log), (0, 0, 0, vec![]));
}

#[test]
fn lost_epochs_are_restored_from_remote_segments_in_descending_order() {
    let Tiered { local: mut log, segments, .. } = Tiered::with_three_segments().offload();
    log.log().advance_log_start_offset(Offset(1));
    log.restart_cleanly();
    log.disk.remove_file(&log.path(LEADER_EPOCH_CHECKPOINT)).unwrap();
    log.reopen().unwrap();
    assert_eq!(state(&mut log), (1, 12, 14, epochs(&[(3, 12)])));
    assert!(!log.log().prepend_epochs(&segments[1]));
    assert!(!log.log().prepend_epochs(&segment(8..12, &[(4, 8)])));
    assert!(segments.iter().rev().all(|segment| log.log().prepend_epochs(segment)));
    log.restart_cleanly();
    assert_eq!(state(&mut log), (1, 12, 14, epochs(&[(0, 1), (1, 4), (2, 8), (3, 12)])));
}
