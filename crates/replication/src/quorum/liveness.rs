//! Early detection of a hung leader, and the leader's proof that it has not been replaced
//! (docs/design/membership.md#leases).
//!
//! A leader puts its clock into the session id of each fetch response, which the quorum does not use
//! otherwise, and a follower returns that *token* in its next fetch. A token from a majority proves that no
//! other leader was elected before its time. The arrival of a fetch proves nothing: it may have waited in the
//! socket while the leader was paused.
//!
//! A follower that has received a token knows that its leader runs Ottla. It suspects that leader before the
//! fetch timeout, and the pre-vote decides whether a majority agrees.

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};

use super::Quorum;
use super::role::State;
use crate::gaps::Gaps;

/// The session id of a follower that has no token yet. Kafka's followers always send 0.
pub(super) const NO_TOKEN: i32 = -1;
/// Number of distinct tokens, which count milliseconds from 1.
const TOKEN_COUNT: u64 = i32::MAX as u64;
/// Delay of a timer from which a follower concludes that it was not running itself.
const LATENESS_MIN: Duration = Duration::from_millis(50);
/// Time in which such a follower reads the response that may have arrived meanwhile.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// A leader's knowledge of when one voter still followed it. Invariant: `at` never decreases.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Confirmation {
    /// A time at or after which the voter was in the leader's epoch.
    at: Monotonic,
    /// The times of the last two fetch responses, the newer one first.
    responded_at: [Monotonic; 2],
}

impl Confirmation {
    pub(super) fn at(&self) -> Monotonic {
        self.at
    }

    /// Handles the session id of the voter's fetch.
    pub(super) fn on_token(&mut self, token: i32, now: Monotonic) {
        let at = match token {
            // A Kafka voter returns no token, but has only one fetch in flight. Before this leader resigns,
            // at most one retry can have waited in the socket beside that fetch. So the voter has sent this
            // fetch after it received the second to last response.
            0 => self.responded_at[1],
            1.. => time_of(token, now),
            _ => Monotonic(0),
        };

        self.at = self.at.max(at);
    }

    /// Records that the leader responds to the voter's fetch.
    pub(super) fn on_response(&mut self, now: Monotonic) {
        self.responded_at = [now, self.responded_at[0]];
    }
}

/// A follower's wait for its leader's next fetch response. It starts with the first fetch that has none yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingFetch {
    sent_at: Monotonic,
    /// The suspicion timeout at `sent_at`, without jitter.
    timeout: Duration,
    /// The time at which the follower suspects the leader.
    suspect_at: Monotonic,
    /// Whether `suspect_at` was already postponed by [`GRACE_PERIOD`], which happens only once.
    has_grace_period: bool,
}

impl PendingFetch {
    pub(super) fn suspect_at(&self) -> Monotonic {
        self.suspect_at
    }

    /// Returns `true` if the response is overdue.
    fn poll_is_overdue(&mut self, now: Monotonic) -> bool {
        if now < self.suspect_at {
            return false;
        }

        // If the timer is late, this replica was paused itself, and the response may be waiting in its
        // socket.
        if now.since(self.suspect_at) > LATENESS_MIN && !self.has_grace_period {
            self.suspect_at = now + GRACE_PERIOD;
            self.has_grace_period = true;
            return false;
        }

        true
    }
}

/// A replica's adaptive timeout for suspecting its leader. It outlasts the Follower role, because a suspicion
/// ends that role, and must still lengthen the next timeout.
///
/// Invariant: every recorded gap is shorter than the fetch timeout, so the timeout cannot grow without bound.
#[derive(Debug, Default)]
pub(super) struct Suspicion {
    /// The longest recent waits for a fetch response.
    gaps: Gaps,
    /// The fetch deadline that the latest suspicion has replaced.
    early_until: Monotonic,
}

impl Suspicion {
    /// Returns `true` if this replica has suspected its leader, and the fetch timeout has not confirmed that
    /// yet.
    pub(super) fn is_early(&self, now: Monotonic) -> bool {
        now < self.early_until
    }

    /// Records that a pre-vote starts before `fetch_deadline`, at which it would start without a suspicion.
    fn on_early_pre_vote(&mut self, fetch_deadline: Monotonic) {
        self.early_until = fetch_deadline;
    }

    /// Returns the wait for the response to a fetch that is sent `now`, with a timeout of at least
    /// `timeout_min`.
    fn start_wait(&self, timeout_min: Duration, jitter: Duration, now: Monotonic) -> PendingFetch {
        let timeout = self.gaps.timeout(timeout_min, now);
        PendingFetch { sent_at: now, timeout, suspect_at: now + timeout + jitter, has_grace_period: false }
    }

    /// Ends a wait whose response has arrived.
    fn on_response(&mut self, pending: PendingFetch, fetch_timeout: Duration, now: Monotonic) {
        // A wait of a whole fetch timeout was an outage. It says nothing about the delays of a healthy
        // leader.
        let gap = now.since(pending.sent_at);
        if gap < fetch_timeout {
            self.gaps.record(gap, now);
        }
    }

    /// Ends a wait whose response is overdue. Returns its timeout, capped at `fetch_timeout`.
    fn on_overdue(&mut self, pending: PendingFetch, fetch_timeout: Duration, now: Monotonic) -> Duration {
        debug_assert!(pending.suspect_at <= now, "a leader is not suspected before its timeout");

        // A leader that is only slow must not be deposed again and again, so the next timeout is longer.
        let timeout = pending.timeout.min(fetch_timeout);
        self.gaps.record_timeout(timeout, now);
        timeout
    }
}

impl Quorum {
    /// Returns a time before which no other leader was elected, or `None` unless this replica leads.
    #[must_use]
    pub fn confirmed_at(&self, now: Monotonic) -> Option<Monotonic> {
        let State::Leader(leader) = &self.state else { return None };
        Some(leader.confirmed_at(now))
    }

    /// Starts the wait for a fetch response, unless an earlier fetch is still without one.
    pub(super) fn on_fetch_sent(&mut self, now: Now) {
        let Some(timeout_min) = self.config.limits.suspicion_timeout else { return };

        // Voters whose fetches were completed together must not start their pre-votes together.
        let jitter = self.random_wait(timeout_min / 16);

        // Only a leader that has sent a token, and so runs Ottla, is suspected early.
        if let State::Follower(follower) = &mut self.state
            && follower.token > 0
        {
            follower.pending_fetch.get_or_insert(self.suspicion.start_wait(timeout_min, jitter, now.mono));
        }
    }

    /// Handles the session id of a successful fetch response.
    pub(super) fn on_token_received(&mut self, token: i32, now: Now) {
        let State::Follower(follower) = &mut self.state else { return };
        follower.token = if token > 0 { token } else { NO_TOKEN };

        if let Some(pending) = follower.pending_fetch.take() {
            self.suspicion.on_response(pending, self.config.limits.fetch_timeout, now.mono);
        }
    }

    /// Acts on a fetch response that is overdue: a voter starts a pre-vote, and an observer looks for a new
    /// leader.
    pub(super) fn maybe_suspect_leader(&mut self, now: Now) {
        let may_start_election = self.may_start_election();
        let leader = self.leader_destination();
        let State::Follower(follower) = &mut self.state else { return };

        let Some(pending) = follower.pending_fetch.take_if(|pending| pending.poll_is_overdue(now.mono))
        else {
            return;
        };
        let timeout = self.suspicion.on_overdue(pending, self.config.limits.fetch_timeout, now.mono);

        if may_start_election {
            // The caller starts the pre-vote when it finds the fetch deadline expired.
            self.suspicion.on_early_pre_vote(follower.fetch_deadline);
            follower.fetch_deadline = now.mono;
        } else if let Some(leader) = leader {
            self.connections.avoid(&leader, now.mono + timeout);
        }
    }
}

/// Returns the token for `time`: its millisecond, from 1 to `i32::MAX`, after which the tokens repeat.
pub(super) fn token_of(time: Monotonic) -> i32 {
    (time.0 / 1_000_000 % TOKEN_COUNT) as i32 + 1
}

/// Returns the latest time up to `now` that has this token, rounded down to the millisecond.
fn time_of(token: i32, now: Monotonic) -> Monotonic {
    let age_ms = (i64::from(token_of(now)) - i64::from(token)).rem_euclid(TOKEN_COUNT as i64).unsigned_abs();
    Monotonic((now.0 / 1_000_000).saturating_sub(age_ms) * 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_gives_its_time_after_wrapping_around() {
        for ms in [0, 5, TOKEN_COUNT - 1, TOKEN_COUNT, 3 * TOKEN_COUNT - 100] {
            let issued = Monotonic(ms * 1_000_000);
            assert!(token_of(issued) > 0);
            assert_eq!(time_of(token_of(issued), issued + Duration::from_millis(250)), issued);
        }
    }
}
