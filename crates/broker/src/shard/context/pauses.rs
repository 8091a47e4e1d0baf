//! Detection of a shard's own pauses, by timers that fire late (docs/design/membership.md#leases).
//!
//! After a short pause that outlasts the lease, other brokers may have this broker's leaderships. After a
//! long pause, another process may have its id as well. While heartbeats succeed, neither timer fires.

use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// Minimum delay of a check that counts as a long pause.
const LONG_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Minimum delay of a check that counts as a short pause, and the interval of the checks without a lease.
const SHORT_PAUSE_MIN: Duration = Duration::from_millis(250);

/// The pauses of one shard since the controller last confirmed the broker.
pub(crate) struct PauseDetector {
    /// The time of the next check for a long pause, or `None` if a long pause has occurred since the last
    /// heartbeat.
    long_check_at: Option<Monotonic>,
    /// The time of the next check for a short pause: at most [`SHORT_PAUSE_MIN`] before the lease ends.
    short_check_at: Monotonic,
    /// The end of the last pause of either kind.
    resumed_at: Option<Monotonic>,
}

impl Default for PauseDetector {
    fn default() -> Self {
        Self { long_check_at: Some(Monotonic::NEVER), short_check_at: Monotonic::NEVER, resumed_at: None }
    }
}

impl PauseDetector {
    /// Returns the time at which the shard must next run, to show that it is not paused.
    pub fn deadline(&self) -> Monotonic {
        self.short_check_at.min(self.long_check_at.unwrap_or(Monotonic::NEVER))
    }

    /// Returns `true` if there was a long pause since the last heartbeat.
    pub(super) fn has_long_pause(&self, now: Monotonic) -> bool {
        self.long_check_at.is_none_or(|at| is_late(at, LONG_PAUSE_MIN, now))
    }

    /// Returns the end of the last pause, unless the controller has confirmed the broker since.
    pub(super) fn resumed_at(&self, now: Monotonic) -> Option<Monotonic> {
        // After a pause, the shard may handle requests before its timers.
        let is_resuming = is_late(self.short_check_at, SHORT_PAUSE_MIN, now)
            || self.long_check_at.is_some_and(|at| is_late(at, LONG_PAUSE_MIN, now));
        if is_resuming { Some(now) } else { self.resumed_at }
    }

    /// Records that the shard runs. `heartbeat_due_at` is the time by which another heartbeat should succeed.
    pub(super) fn check(&mut self, lease_expires_at: Monotonic, heartbeat_due_at: Monotonic, now: Monotonic) {
        self.resumed_at = self.resumed_at(now);

        if self.has_long_pause(now) {
            self.long_check_at = None;
        } else if self.long_check_at <= Some(now) {
            self.long_check_at = Some(heartbeat_due_at);
        }

        // A pause that ends within the lease is harmless.
        self.short_check_at = if lease_expires_at == Monotonic::NEVER {
            Monotonic::NEVER
        } else {
            let lease_left = lease_expires_at.max(now).since(now);
            now + lease_left.saturating_sub(SHORT_PAUSE_MIN).max(SHORT_PAUSE_MIN)
        };
    }

    /// Handles a heartbeat response that has renewed the session.
    pub(super) fn on_renewal(
        &mut self,
        lease_expires_at: Monotonic,
        heartbeat_due_at: Monotonic,
        now: Monotonic,
    ) {
        self.long_check_at = Some(heartbeat_due_at);

        // A response that has waited in the socket during the pause brings a lease that has already ended.
        if lease_expires_at > now {
            self.resumed_at = None;
        }
    }
}

/// Returns `true` if a timer for `due_at` is overdue by at least `delay_min`.
fn is_late(due_at: Monotonic, delay_min: Duration, now: Monotonic) -> bool {
    now > due_at && now.since(due_at) >= delay_min
}
