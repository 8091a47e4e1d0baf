//! Replication throttling (KIP-73): `follower.replication.throttled.rate` on the fetching broker, and
//! `leader.replication.throttled.rate` on the leader.
//!
//! Each transfer adds a delay of its size divided by the rate, during which nothing more is transferred. The
//! rate therefore holds on average, and a single response is not limited in size.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_protocol::time::Monotonic;

use super::wait::QuotaWait;

/// Longest time between two checks of a quota, because its rate may change meanwhile.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The replication quotas of a broker, shared by all its shards.
#[derive(Clone, Debug, Default)]
pub struct ReplicationQuotas {
    /// Quota for data that this broker fetches as a follower.
    pub(crate) follower: ReplicationQuota,
    /// Quota for the new replicas that this broker copies for the balancer.
    pub(crate) balancer: ReplicationQuota,
    /// Quota for data that this broker serves as a leader.
    pub(crate) leader: ReplicationQuota,
}

/// One byte-rate quota: the time until which transfers are throttled, in nanoseconds of [`Monotonic`].
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicationQuota(Arc<AtomicU64>);

impl ReplicationQuota {
    /// Records a transfer of `bytes` under a limit of `per_second` bytes per second.
    pub fn record(&self, bytes: u64, per_second: i64, now: Monotonic) {
        // Maximum delay for one transfer, in seconds, because the rate may be raised in the meantime.
        const WAIT_MAX_S: f64 = 3600.0;
        let seconds = (bytes as f64 / (per_second as f64).max(1.0)).min(WAIT_MAX_S);
        let delay = Duration::from_secs_f64(seconds);
        if delay.is_zero() {
            // There is no limit. Another shard, whose `now` is a little older, must not be throttled.
            return;
        }

        let extend = |throttled_until| Some((Monotonic(throttled_until).max(now) + delay).0);
        // The update cannot fail, because `extend` always returns `Some`.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, extend);
    }

    /// Returns the time at which to check again if nothing may be copied now.
    pub fn exceeded_until(&self, now: Monotonic) -> Option<Monotonic> {
        let throttled_until = Monotonic(self.0.load(Ordering::Relaxed));
        (throttled_until > now).then(|| throttled_until.min(now + RECHECK_INTERVAL))
    }

    /// Like [`Self::exceeded_until`], for a user that competes with others. It must end `wait` when it makes
    /// a transfer.
    pub fn held_until(&self, wait: &mut QuotaWait, now: Monotonic) -> Option<Monotonic> {
        let throttled_until = Monotonic(self.0.load(Ordering::Relaxed));
        wait.held_until(throttled_until, now).map(|until| until.min(now + RECHECK_INTERVAL))
    }

    /// Clears the delay, which was computed from a rate that no longer applies.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_of_all_shards_add_to_one_delay() {
        let second = Duration::from_secs(1);
        let begin = Monotonic(0) + second * 10;
        let quota = ReplicationQuota::default();
        let another_shards = quota.clone();
        assert_eq!(quota.exceeded_until(begin), None);
        quota.record(3000, 1000, begin);
        another_shards.record(1000, 1000, begin);
        assert_eq!(quota.exceeded_until(begin + second), Some(begin + second * 4));
        assert_eq!(quota.exceeded_until(begin + second * 4), None);
    }
}
