//! The state machine that decides whether one node's wall clock is trusted.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Comparison, NO_SKEW, SharedClock, TOLERANCE_MS, is_near, skew_ms};
use crate::planted::{Bug, has_bug};
use crate::time::{Monotonic, Now, Timestamp};

/// Duration of a suspension that is not renewed, in milliseconds.
const SUSPENSION_MS: i64 = 86_400_000;
/// Minimum time between two renewals of a suspension, in milliseconds. The node stores each one.
const RENEWAL_INTERVAL_MS: i64 = 3_600_000;
/// Maximum forward jump that can be the pause of a virtual machine, in milliseconds: a long weekend.
const PAUSE_MS_MAX: i64 = 4 * 86_400_000;
/// Minimum duration of a suspension after each such pause, in milliseconds.
const SUSPENSION_AFTER_PAUSE_MS: i64 = 3_600_000;
/// Time within which small steps of an unconfirmed clock add up to a jump.
const STEP_WINDOW: Duration = Duration::from_secs(86_400);
/// Maximum time from a reading to its comparison. A delay makes the clock appear earlier than it is.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(30);

/// The evidence against a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The clock has jumped, but never forward by more than a machine pauses.
    Pause,
    /// The clock has jumped further, or it has jumped while other clocks contested it.
    Jump,
    /// The clock differs from most others.
    Majority,
    /// The clock is unconfirmed and ahead of another one, and no majority decides between them.
    Dispute,
}

/// A period in which a node deletes nothing by time. Only a single node may release delayed records in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspension {
    /// The latest evidence.
    pub cause: Cause,
    /// The time by which the clock seems to be ahead, in milliseconds. It is negative if the clock is behind.
    pub lead_ms: i64,
    /// The time from which the suspension lasts a day, on the suspect clock.
    pub since: Timestamp,
}

impl Suspension {
    /// Returns the time on the suspect clock at which the suspension ends, unless it is renewed.
    #[must_use]
    pub const fn ends_at(self) -> Timestamp {
        Timestamp(self.since.0.saturating_add(SUSPENSION_MS))
    }
}

/// The support that a clock has had from others since the start of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    /// The node has peers, and has not compared its clock with theirs.
    Pending,
    /// The node does not await a comparison, but no majority or operator has agreed with its clock, or other
    /// clocks have contradicted it since.
    Unconfirmed,
    /// A majority or an operator has agreed with the clock, and no majority has disagreed since.
    Confirmed,
}

/// One node's trust in its wall clock. The clock is trusted unless the node awaits its first comparison or
/// has a [`Suspension`].
#[derive(Debug)]
pub struct ClockTrust {
    support: Support,
    /// `true` if the cluster has no other node, whose clock could confirm a jump.
    is_single_node: bool,
    suspension: Option<Suspension>,
    /// The skew of a reading without a jump.
    expected_skew_ms: i64,
    /// The time at which `expected_skew_ms` was measured.
    measured_at: Monotonic,
    /// Total sleep of the machine that `expected_skew_ms` includes.
    slept_ms: i64,
    /// The reading whose comparison is in flight.
    reported: Option<Now>,
    shared: SharedClock,
}

impl ClockTrust {
    /// Creates the state of a node that sends no heartbeats, and so trusts the time at which it starts.
    #[must_use]
    pub fn without_peers(now: Now) -> Self {
        Self::new(Support::Unconfirmed, now)
    }

    /// Creates the state of a node that trusts no time before its first comparison.
    #[must_use]
    pub fn with_peers(now: Now) -> Self {
        Self::new(Support::Pending, now)
    }

    fn new(support: Support, now: Now) -> Self {
        let trust = Self {
            support,
            is_single_node: false,
            suspension: None,
            expected_skew_ms: skew_ms(now),
            measured_at: now.mono,
            slept_ms: 0,
            reported: None,
            shared: SharedClock::default(),
        };
        trust.publish();
        trust
    }

    /// Returns a handle through which other threads read the decisions.
    #[must_use]
    pub fn shared(&self) -> SharedClock {
        self.shared.clone()
    }

    /// Returns the current suspension.
    #[must_use]
    pub fn suspension(&self) -> Option<Suspension> {
        if has_bug(Bug::Clock) { None } else { self.suspension }
    }

    /// Continues the suspension of the previous process, unless the clock may have been corrected in between.
    pub fn restore(&mut self, stored: Suspension, now: Now) {
        let was_set_back = now.wall.0.saturating_add(TOLERANCE_MS) < stored.since.0;

        // A clock that was behind is either corrected, or the node was down for as long as the error. Even in
        // the second case it deletes nothing early.
        let time_before_jump_ms = stored.since.0.saturating_sub(stored.lead_ms);
        let has_caught_up =
            stored.lead_ms < 0 && now.wall.0.saturating_add(TOLERANCE_MS) >= time_before_jump_ms;

        if !was_set_back && !has_caught_up {
            self.suspension = Some(stored);
        }
        self.observe(now);
    }

    /// Sets whether this node is the only one of its cluster.
    pub fn set_single_node(&mut self, is_single_node: bool) {
        self.is_single_node = is_single_node;
        self.publish();
    }

    /// Sets the total time for which the machine has slept since the start. The monotonic clock omits it.
    pub fn set_slept(&mut self, slept: Duration) {
        let slept_ms = i64::try_from(slept.as_millis()).unwrap_or(i64::MAX);
        self.expected_skew_ms = self.expected_skew_ms.saturating_add(slept_ms - self.slept_ms);
        self.slept_ms = slept_ms;
    }

    /// Returns `true` if [`Self::observe`] has a jump or the end of a suspension to handle.
    #[must_use]
    pub fn is_observation_due(&self, now: Now) -> bool {
        let has_ended = self.suspension.is_some_and(|suspension| suspension.ends_at() <= now.wall);
        has_ended || !is_near(skew_ms(now), self.expected_skew_ms)
    }

    /// Handles a reading of the node's clocks.
    pub fn observe(&mut self, now: Now) {
        // The skew is measured again only after a jump or a whole window, so that small steps add up.
        let step_ms = skew_ms(now).saturating_sub(self.expected_skew_ms);
        if !is_near(step_ms, 0) {
            self.suspension = self.suspension_after_jump(step_ms, now.wall);
            self.measure(now);
        } else if now.mono.since(self.measured_at) >= STEP_WINDOW {
            self.measure(now);
        }

        self.suspension.take_if(|suspension| suspension.ends_at() <= now.wall);
        self.publish();
    }

    /// Records that `now` is sent to the controller for a comparison.
    pub fn on_reported(&mut self, now: Now) {
        self.reported = Some(now);
    }

    /// Handles the comparison of the last reported reading. It is ignored if it is late, or if the clock has
    /// jumped since that reading.
    pub fn on_compared(&mut self, comparison: Comparison, now: Now) {
        self.observe(now);

        let Some(reported) = self.reported.take() else { return };
        if now.mono.since(reported.mono) > ROUND_TRIP_MAX || !is_near(skew_ms(reported), skew_ms(now)) {
            return;
        }

        match comparison {
            Comparison::Pending => {}
            Comparison::NoMajority => self.support = self.support.max(Support::Unconfirmed),
            Comparison::Confirmed => self.confirm(reported),
            Comparison::Ahead(lead_ms) | Comparison::Behind(lead_ms) => {
                self.suspend(Cause::Majority, lead_ms, now);
            }
            // If this clock had changed since its confirmation, that would have been a jump.
            Comparison::Disputed(_) if self.support == Support::Confirmed => {}
            Comparison::Disputed(lead_ms) => self.suspend(Cause::Dispute, lead_ms, now),
        }
        self.publish();
    }

    /// Handles an operator's statement that the time is `accepted`. It ends the suspension, unless a majority
    /// disagrees with the clock. The clock must show that time, so that an old statement does not cover a
    /// later jump.
    pub fn on_accepted(&mut self, accepted: Timestamp, now: Now) {
        self.observe(now);

        let may_end = self.suspension.is_some_and(|suspension| suspension.cause != Cause::Majority);
        if may_end && is_near(accepted.0, now.wall.0) {
            self.confirm(now);
            self.publish();
        }
    }

    /// Returns the suspension after the clock has jumped by `step_ms`, to `wall`.
    fn suspension_after_jump(&self, step_ms: i64, wall: Timestamp) -> Option<Suspension> {
        // The step adds to the known error. So a jump that cancels it is a correction, such as a clock that
        // was an hour ahead and is set back by an hour.
        let lead_ms = self.suspension.map_or(0, |earlier| earlier.lead_ms).saturating_add(step_ms);
        if is_near(lead_ms, 0) {
            return None;
        }

        let cause = match self.suspension.map(|earlier| earlier.cause) {
            None | Some(Cause::Pause) if step_ms <= PAUSE_MS_MAX => Cause::Pause,
            _ => Cause::Jump,
        };

        // A machine that pauses every night would never end its suspension if each pause began a new day.
        let is_pause = (0..=PAUSE_MS_MAX).contains(&step_ms);
        let since = match self.suspension {
            Some(Suspension { cause: Cause::Pause, since, .. }) if is_pause => {
                since.max(Timestamp(wall.0.saturating_sub(SUSPENSION_MS - SUSPENSION_AFTER_PAUSE_MS)))
            }
            // A clock that has jumped further is more suspect, so the pause does not shorten its day.
            Some(Suspension { cause: Cause::Jump, since, .. }) if is_pause => {
                Timestamp(since.0.saturating_add(step_ms))
            }
            _ => wall,
        };
        Some(Suspension { cause, lead_ms, since })
    }

    fn confirm(&mut self, reading: Now) {
        self.support = Support::Confirmed;
        self.suspension = None;
        self.measure(reading);
    }

    fn suspend(&mut self, cause: Cause, lead_ms: i64, now: Now) {
        self.support = Support::Unconfirmed;

        // The node stores each renewal, so the same evidence renews a suspension only once in an interval.
        let is_current = self.suspension.is_some_and(|current| {
            let age_ms = now.wall.0.saturating_sub(current.since.0);
            current.cause == cause && is_near(current.lead_ms, lead_ms) && age_ms < RENEWAL_INTERVAL_MS
        });
        if !is_current {
            self.suspension = Some(Suspension { cause, lead_ms, since: now.wall });
            self.measure(now);
        }
    }

    fn measure(&mut self, reading: Now) {
        self.expected_skew_ms = skew_ms(reading);
        self.measured_at = reading.mono;
    }

    /// Passes the current decision to the threads that read [`Self::shared`].
    fn publish(&self) {
        let is_contested = self
            .suspension
            .is_some_and(|suspension| matches!(suspension.cause, Cause::Majority | Cause::Dispute));
        assert!(!is_contested || self.support != Support::Confirmed, "a contested clock is not confirmed");

        let awaits_comparison = self.support == Support::Pending;
        let is_trusted = !awaits_comparison && self.suspension.is_none();
        let trusted_skew_ms = if is_trusted { self.expected_skew_ms } else { NO_SKEW };
        let lead_ms = self.suspension.map_or(0, |suspension| suspension.lead_ms);

        // A single node would wait a day for nothing, because no other clock can confirm its own. A pause has
        // really passed, and a clock that is behind releases nothing early.
        let is_harmless = self.suspension.is_some_and(|suspension| suspension.cause == Cause::Pause);
        let allows_release = is_trusted || (self.is_single_node && is_harmless);
        let release_skew_ms = if allows_release { self.expected_skew_ms } else { NO_SKEW };

        let decision = &self.shared.0;
        decision.release_skew_ms.store(release_skew_ms, Ordering::Relaxed);
        decision.trusted_skew_ms.store(trusted_skew_ms, Ordering::Relaxed);
        decision.estimated_skew_ms.store(self.expected_skew_ms.saturating_sub(lead_ms), Ordering::Relaxed);
        decision.awaits_comparison.store(awaits_comparison, Ordering::Release);
    }
}
