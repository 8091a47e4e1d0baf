//! Tests of the comparison of clocks, and of one node's trust in its own.

use std::time::Duration;

use super::Comparison::{Ahead, Behind, Confirmed, Disputed, NoMajority, Pending};
use super::*;
use crate::time::Monotonic;
use crate::types::BrokerId;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const IDS: [BrokerId; 4] = [BrokerId(0), BrokerId(1), BrokerId(2), BrokerId(3)];

/// Returns the reading, `elapsed_ms` after the start, of a clock that is ahead by `error_ms`.
fn at(elapsed_ms: i64, error_ms: i64) -> Now {
    let wall = Timestamp(1_800_000_000_000 + elapsed_ms + error_ms);
    Now { wall, mono: Monotonic(elapsed_ms.unsigned_abs() * 1_000_000) }
}

fn is_trusted(trust: &mut ClockTrust, now: Now) -> bool {
    trust.observe(now);
    trust.shared().check(now).trusted().is_some()
}

fn is_trusted_after(trust: &mut ClockTrust, comparison: Comparison, now: Now) -> bool {
    trust.on_reported(now);
    trust.on_compared(comparison, now);
    is_trusted(trust, now)
}

#[test]
fn majority_decides_whichever_node_is_the_controller() {
    let table: [&[(i64, Comparison)]; 8] = [
        &[(DAY, NoMajority)],
        &[(0, Confirmed), (5 * MINUTE, Confirmed)],
        &[(0, NoMajority), (DAY, Disputed(DAY))],
        &[(0, Confirmed), (0, Confirmed), (5 * MINUTE + 1, Ahead(5 * MINUTE + 1))],
        &[(0, Confirmed), (0, Confirmed), (-DAY, Behind(-DAY))],
        &[(-DAY, Behind(-DAY)), (0, Disputed(DAY)), (9 * DAY, Ahead(9 * DAY))],
        &[(0, Confirmed), (0, Confirmed), (0, Confirmed), (DAY, Ahead(DAY))],
        &[(0, NoMajority), (0, NoMajority), (DAY, Ahead(DAY)), (DAY, Ahead(DAY))],
    ];
    for row in table {
        let nodes = || IDS.into_iter().zip(row.iter().copied());
        for (controller, (own_error_ms, _)) in nodes() {
            let now = at(0, own_error_ms);
            let mut clocks = PeerClocks::new(controller, now);
            for (id, (error_ms, _)) in nodes() {
                clocks.record(id, Some(at(0, error_ms).wall), now);
            }

            for (id, (_, expected)) in nodes() {
                let (code, lead_ms) = clocks.compare(id, &IDS[..row.len()], now.mono).to_wire();
                assert_eq!(Comparison::from_wire(code, lead_ms), expected, "{row:?}");
            }
        }
    }
}

#[test]
fn new_controller_waits_a_minute_for_silent_brokers_but_not_for_those_without_a_time() {
    let mut clocks = PeerClocks::new(IDS[0], at(0, 0));
    clocks.record(IDS[1], None, at(0, 0));
    assert_eq!(clocks.compare(IDS[0], &IDS[..2], at(0, 0).mono), NoMajority);
    assert_eq!(clocks.compare(IDS[0], &IDS[..3], at(0, 0).mono), Pending);
    assert_eq!(clocks.compare(IDS[0], &IDS[..3], at(MINUTE, 0).mono), NoMajority);
}

#[test]
fn node_with_peers_trusts_nothing_before_a_comparison() {
    for first in [NoMajority, Pending, Confirmed, Ahead(DAY), Behind(-DAY), Disputed(DAY)] {
        let trust = &mut ClockTrust::with_peers(at(0, 0));
        assert!(!is_trusted(trust, at(2 * DAY, 0)));
        assert_eq!(is_trusted_after(trust, first, at(2 * DAY, 0)), matches!(first, NoMajority | Confirmed));
    }
}

#[test]
fn jump_is_untrusted_before_it_is_observed_and_despite_an_older_confirmation() {
    let trust = &mut ClockTrust::without_peers(at(0, 0));
    trust.on_reported(at(0, 0));
    assert_eq!(trust.shared().check(at(1, DAY)).trusted(), None);

    trust.on_compared(Confirmed, at(1, DAY));
    assert!(!is_trusted(trust, at(1, DAY)));
    assert!(is_trusted_after(trust, Confirmed, at(2, DAY)));
}

#[test]
fn jump_suspends_for_a_day_or_until_it_is_corrected() {
    for error_ms in [9 * DAY, -9 * DAY] {
        for end in [at(DAY, error_ms), at(DAY - 1, 0)] {
            let trust = &mut ClockTrust::without_peers(at(0, 0));
            assert!(!is_trusted(trust, at(0, error_ms)));
            assert!(!is_trusted_after(trust, NoMajority, at(DAY - 1, error_ms)));
            assert!(trust.is_observation_due(end));
            assert!(is_trusted(trust, end));
        }
    }
}

#[test]
fn small_steps_add_up_to_a_jump() {
    let trust = &mut ClockTrust::without_peers(at(0, 0));
    assert!(is_trusted(trust, at(MINUTE, 4 * MINUTE)));
    assert!(!is_trusted(trust, at(2 * MINUTE, 8 * MINUTE)));
}

#[test]
fn sleep_is_no_jump() {
    let trust = &mut ClockTrust::without_peers(at(0, 0));
    trust.set_slept(Duration::from_millis(DAY.unsigned_abs()));
    assert!(is_trusted(trust, at(1, DAY)));
}

#[test]
fn majority_suspends_for_as_long_as_it_disagrees_and_its_loss_ends_nothing() {
    let trust = &mut ClockTrust::with_peers(at(0, DAY));
    for hour in 0..=48 {
        let now = at(hour * 60 * MINUTE, DAY);
        assert!(!is_trusted(trust, now));
        assert!(!is_trusted_after(trust, Ahead(DAY), now));
    }
    assert!(!is_trusted_after(trust, NoMajority, at(2 * DAY, DAY)));
}

#[test]
fn confirmed_clock_stays_trusted_if_the_only_other_one_falls_behind() {
    let trust = &mut ClockTrust::with_peers(at(0, 0));
    assert!(is_trusted_after(trust, Confirmed, at(0, 0)));
    assert!(is_trusted_after(trust, Disputed(DAY), at(1, 0)));
}

#[test]
fn clock_that_is_behind_stamps_the_true_time() {
    let jumped = ClockTrust::without_peers(at(0, 0));
    assert_eq!(jumped.shared().for_timestamps(at(5, -DAY)), at(5, 0));

    let started = &mut ClockTrust::with_peers(at(0, -DAY));
    assert!(!is_trusted_after(started, Behind(-DAY), at(0, -DAY)));
    assert_eq!(started.shared().for_timestamps(at(5, -DAY)), at(5, 0));
}

#[test]
fn operator_ends_a_suspension_only_with_the_same_time_and_without_a_majority() {
    let now = at(0, DAY);
    let table = [(Disputed(DAY), DAY, true), (Disputed(DAY), 0, false), (Ahead(DAY), DAY, false)];
    for (comparison, operator_error_ms, expected) in table {
        let trust = &mut ClockTrust::with_peers(now);
        assert!(!is_trusted_after(trust, comparison, now));

        trust.on_accepted(at(0, operator_error_ms).wall, now);
        assert_eq!(is_trusted(trust, now), expected);
        assert_eq!(is_trusted_after(trust, comparison, now), expected);
    }
}

fn single_node() -> ClockTrust {
    let mut trust = ClockTrust::without_peers(at(0, 0));
    trust.set_single_node(true);
    trust
}

fn releases(trust: &mut ClockTrust, now: Now) -> bool {
    trust.observe(now);
    trust.shared().check(now).for_release().is_some()
}

#[test]
fn single_node_that_pauses_every_night_releases_always_and_deletes_every_other_day() {
    let trust = &mut single_node();
    for day in 1..=10 {
        let morning = at((day - 1) * 10 * HOUR, day * 14 * HOUR);
        assert!(releases(trust, morning));
        assert!(!is_trusted(trust, morning));

        let evening = at(day * 10 * HOUR, day * 14 * HOUR);
        assert!(releases(trust, evening));
        assert_eq!(is_trusted(trust, evening), day % 2 == 0, "day {day}");
    }
}

#[test]
fn single_node_releases_after_pauses_and_steps_back_in_any_order() {
    for errors_ms in [[10 * HOUR, 9 * HOUR, 20 * HOUR], [-HOUR, 9 * HOUR, 8 * HOUR]] {
        let trust = &mut single_node();
        for (elapsed_ms, error_ms) in (1..).zip(errors_ms) {
            assert!(releases(trust, at(elapsed_ms, error_ms)), "{errors_ms:?}");
        }
    }
}

#[test]
fn jump_holds_releases_if_it_is_too_long_for_a_pause_or_another_node_can_confirm_it() {
    assert!(releases(&mut single_node(), at(1, -9 * DAY)));
    assert!(!releases(&mut ClockTrust::without_peers(at(0, 0)), at(1, HOUR)));

    let trust = &mut single_node();
    assert!(releases(trust, at(1, HOUR)));
    assert!(!releases(trust, at(2, 7 * DAY)));
    assert!(!releases(trust, at(3, 7 * DAY + HOUR)));
    assert!(!releases(trust, at(DAY, 7 * DAY + HOUR)));
    assert!(releases(trust, at(DAY + 2, 7 * DAY + HOUR)));
}

#[test]
fn clock_that_was_behind_and_is_corrected_while_the_node_is_down_is_trusted() {
    let stored = Suspension { cause: Cause::Jump, lead_ms: -2 * HOUR, since: at(0, -2 * HOUR).wall };
    for (error_ms, expected) in [(0, true), (-2 * HOUR, false)] {
        let now = at(MINUTE, error_ms);
        let trust = &mut ClockTrust::without_peers(now);
        trust.restore(stored, now);
        assert_eq!(is_trusted(trust, now), expected);
        assert_eq!(trust.shared().for_timestamps(now), at(MINUTE, 0));
    }
}
