//! How fast replicas may be copied that are on the move: `follower.replication.throttled.rate` where they arrive, and
//! `leader.replication.throttled.rate` where they come from (KIP-73).
//!
//! What was copied is paid for with time: nothing more is copied until it is over. So the rate is held on average, and a single
//! answer may be as large as any.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// What a broker copies, in both directions. All its shards have the same.
#[derive(Clone, Debug, Default)]
pub struct ReplicationQuotas {
    /// Of replicas that are copied here from other brokers.
    pub(crate) arriving: ReplicationQuota,
    /// Of replicas that are copied from here.
    pub(crate) leaving: ReplicationQuota,
}

/// The account of a broker in one direction: until when what was copied is paid for, in nanoseconds of [`Monotonic`].
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicationQuota(Arc<AtomicU64>);

impl ReplicationQuota {
    /// So many bytes were copied, at a rate of so many a second.
    pub fn record(&self, bytes: u64, per_second: i64, now: Monotonic) {
        // The longest wait for one answer: the rate may be raised meanwhile.
        const WAIT_MAX_S: f64 = 3600.0;
        let seconds = (bytes as f64 / (per_second as f64).max(1.0)).min(WAIT_MAX_S);
        let price = Duration::from_secs_f64(seconds);
        if price.is_zero() {
            // There is no limit. Another shard, whose `now` is a little older, must not see a debt.
            return;
        }
        let pay = |paid_at| Some((Monotonic(paid_at).max(now) + price).0);
        // It never fails: `pay` always has an answer.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay);
    }

    /// Returns the time at which to check again if nothing may be copied now. A long wait is split up, because the
    /// rate may change meanwhile.
    pub fn exceeded_until(&self, now: Monotonic) -> Option<Monotonic> {
        const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
        let paid_at = Monotonic(self.0.load(Ordering::Relaxed));
        (paid_at > now).then(|| paid_at.min(now + RECHECK_INTERVAL))
    }

    /// Drops the debt. It was computed from a rate that no longer applies.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_copied_by_any_shard_is_paid_for_with_time() {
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
