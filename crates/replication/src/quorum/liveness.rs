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
use super::voters::ReplicaKey;

/// The session id of a follower that has no token yet. Kafka's followers always send 0.
pub(super) const NO_TOKEN: i32 = -1;
/// Number of distinct tokens, which count milliseconds from 1.
const TOKEN_COUNT: u64 = i32::MAX as u64;
/// Delay of a timer from which a follower concludes that it was not running itself.
const LATENESS_MIN: Duration = Duration::from_millis(50);
/// Time in which such a follower reads the response that may have arrived meanwhile.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// A leader's knowledge of when one voter still followed it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Confirmation {
    /// A time at or after which the voter was in the leader's epoch.
    at: Monotonic,
    /// The times of the last two fetch responses, the newer one first.
    responded_at: [Monotonic; 2],
}

/// A follower's wait for its leader's next fetch response. It starts with the first fetch that has none yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingFetch {
    sent_at: Monotonic,
    /// The suspicion timeout at `sent_at`, without jitter.
    timeout: Duration,
    /// The time at which the follower suspects the leader.
    pub(super) suspect_at: Monotonic,
    /// Whether `suspect_at` was already postponed by [`GRACE_PERIOD`], which happens only once.
    has_grace_period: bool,
}

impl Quorum {
    /// Returns a time before which no other leader was elected, or `None` unless this replica leads.
    #[must_use]
    pub fn confirmed_at(&self, now: Monotonic) -> Option<Monotonic> {
        let State::Leader(leader) = &self.state else { return None };

        let local = self.config.local.key;
        let mut times: Vec<_> = leader
            .voters()
            .map(|voter| if voter.key.matches(local) { now } else { voter.confirmation.at })
            .collect();

        times.sort_unstable_by(|one, other| other.cmp(one));
        Some(times.get(times.len() / 2).map_or(self.candidate_since, |at| self.candidate_since.max(*at)))
    }

    /// Handles the session id of a fetch in this leader's epoch. Returns `true` if the sender is a voter.
    pub(super) fn on_token(&mut self, replica: ReplicaKey, token: i32, now: Now) -> bool {
        let Some(confirmation) = self.confirmation_mut(replica) else { return false };

        let at = match token {
            // A Kafka voter returns no token, but has only one fetch in flight. Before this leader resigns,
            // at most one retry can have waited in the socket beside that fetch. So the voter has sent this
            // fetch after it received the second to last response.
            0 => confirmation.responded_at[1],
            1.. => time_of(token, now.mono),
            _ => Monotonic(0),
        };

        confirmation.at = confirmation.at.max(at);
        true
    }

    /// Returns the token for a fetch response to `replica`.
    pub(super) fn issue_token(&mut self, replica: ReplicaKey, now: Now) -> i32 {
        if let Some(confirmation) = self.confirmation_mut(replica) {
            confirmation.responded_at = [now.mono, confirmation.responded_at[0]];
        }
        token_of(now.mono)
    }

    fn confirmation_mut(&mut self, replica: ReplicaKey) -> Option<&mut Confirmation> {
        let State::Leader(leader) = &mut self.state else { return None };
        leader.voter_mut(replica).map(|voter| &mut voter.confirmation)
    }

    /// Starts the wait for a fetch response, unless an earlier fetch is still without one.
    pub(super) fn on_fetch_sent(&mut self, now: Now) {
        let Some(min) = self.config.limits.suspicion_timeout else { return };
        let timeout = self.leader_gaps.timeout(min, now.mono);

        // Voters whose fetches were completed together must not start their pre-votes together.
        let jitter = self.random_wait(min / 16);

        if let State::Follower(follower) = &mut self.state
            && follower.token > 0
        {
            let suspect_at = now.mono + timeout + jitter;
            let pending = PendingFetch { sent_at: now.mono, timeout, suspect_at, has_grace_period: false };
            follower.pending_fetch.get_or_insert(pending);
        }
    }

    /// Handles the session id of a successful fetch response.
    pub(super) fn on_token_received(&mut self, token: i32, now: Now) {
        let State::Follower(follower) = &mut self.state else { return };
        follower.token = if token > 0 { token } else { NO_TOKEN };

        // A wait of a whole fetch timeout was an outage. It says nothing about the delays of a healthy
        // leader.
        let gap = follower.pending_fetch.take().map(|pending| now.mono.since(pending.sent_at));
        if let Some(gap) = gap.filter(|gap| *gap < self.config.limits.fetch_timeout) {
            self.leader_gaps.record(gap, now.mono);
        }
    }

    /// Acts on a fetch response that is overdue: a voter starts a pre-vote, and an observer looks for a new
    /// leader.
    pub(super) fn maybe_suspect_leader(&mut self, now: Now) {
        let may_start_election = self.may_start_election();
        let leader = self.leader_destination();
        let State::Follower(follower) = &mut self.state else { return };
        let Some(pending) = follower.pending_fetch.as_mut().filter(|pending| pending.suspect_at <= now.mono)
        else {
            return;
        };

        if now.mono.since(pending.suspect_at) > LATENESS_MIN && !pending.has_grace_period {
            pending.suspect_at = now.mono + GRACE_PERIOD;
            pending.has_grace_period = true;
            return;
        }

        let timeout = pending.timeout.min(self.config.limits.fetch_timeout);
        follower.pending_fetch = None;

        // A leader that is only slow must not be deposed again and again.
        self.leader_gaps.record_timeout(timeout, now.mono);

        if may_start_election {
            self.suspected_until = follower.fetch_deadline;
            follower.fetch_deadline = now.mono;
        } else if let Some(leader) = leader {
            self.connections.avoid(&leader, now.mono + timeout);
        }
    }
}

fn token_of(time: Monotonic) -> i32 {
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
