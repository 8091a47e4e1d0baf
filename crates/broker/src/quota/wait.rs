//! Fairness among the users of one rate quota, by aging.
//!
//! A quota has no queue: each user checks it, and the first one after the end of a delay causes the next
//! delay. That is often the same user, for example the one whose shard wakes first. So a user that has waited
//! may go a little before the delay ends, and the longer it has waited, the earlier. The transfer is charged
//! in full, so the average rate stays the same.

use ottla_protocol::time::Monotonic;

/// A user skips the last of this many equal parts of its wait.
const PART_COUNT: u32 = 9;

/// One user's wait for a quota, from the first refusal to its next transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaWait {
    since: Option<Monotonic>,
}

impl QuotaWait {
    /// Ends the wait, because the user has made a transfer, or has nothing to transfer.
    pub fn end(&mut self) {
        self.since = None;
    }

    /// Returns the time until which the user must wait for a quota whose delay ends at `free_at`, or `None`
    /// if it may transfer now.
    pub(super) fn held_until(&mut self, free_at: Monotonic, now: Monotonic) -> Option<Monotonic> {
        if free_at <= now {
            return None;
        }

        let since = *self.since.get_or_insert(now);
        let whole = free_at.since(since);
        let due = since + (whole - whole / PART_COUNT);
        (due > now).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the transfers of each user in 1,000 s. A transfer uses the quota for 1 s. The users check it
    /// in the same order, each at its own interval.
    fn transfers<const N: usize>(intervals_ms: [u64; N]) -> [u32; N] {
        let mut waits = [QuotaWait::default(); N];
        let mut counts = [0; N];
        let mut free_at = Monotonic(0);
        for ms in (0..1_000_000).step_by(10) {
            let now = Monotonic(0) + Duration::from_millis(ms);
            for user in (0..N).filter(|user| ms % intervals_ms[*user] == 0) {
                if waits[user].held_until(free_at, now).is_none() {
                    waits[user].end();
                    counts[user] += 1;
                    free_at = free_at.max(now) + Duration::from_secs(1);
                }
            }
        }
        counts
    }

    #[test]
    fn single_user_keeps_the_rate() {
        assert_eq!(transfers([10]), [1001]);
    }

    #[test]
    fn users_with_a_backlog_share_the_rate() {
        let counts = transfers([10; 4]);
        assert!(counts.iter().all(|count| (249..=251).contains(count)), "{counts:?}");
    }

    #[test]
    fn user_that_seldom_checks_is_served_too() {
        let [eager, slow] = transfers([10, 5_000]);
        assert!(slow >= 50, "{slow}");
        assert!(eager + slow <= 1003, "{eager} and {slow}");
    }
}
