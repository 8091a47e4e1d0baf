//! The limit on the bytes that a service writes for a user (docs/design/security.md#flows).
//!
//! Each service may write at the user's `producer_byte_rate`. It does not share the bucket of the user's
//! producers: one that stays at its quota would otherwise keep its own delayed records from being released.

use std::time::Duration;

use ottla_metadata::config::QuotaWindows;
use ottla_metadata::image::{ClientQuotaType, ClientQuotasImage};
use ottla_protocol::time::Monotonic;

use super::buckets::{Bucket, BucketKey, Buckets};
use super::client::QuotaAccount;
use super::wait::QuotaWait;

/// Longest delay that is computed for a quota, whose limit may be arbitrarily low.
const DELAY_MAX: Duration = Duration::from_secs(1 << 32);

/// The bytes that the services of one broker have written for each user. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ServiceWrites(Buckets<Debt>);

impl ServiceWrites {
    /// Returns the quota of the service `client_id` for `user`, or `None` if no produce quota applies.
    #[must_use]
    pub fn quota(
        &self,
        quotas: &ClientQuotasImage,
        windows: QuotaWindows,
        user: &str,
        client_id: &str,
    ) -> Option<ServiceQuota> {
        let limit = quotas.find(ClientQuotaType::Produce, user, client_id)?.limit;
        let account = QuotaAccount { key: BucketKey::new(Some(user), Some(client_id), false), limit };
        Some(ServiceQuota { debts: self.0.clone(), account, burst_size: account.burst(windows) as f64 })
    }
}

/// The quota of one service for one user.
#[derive(Debug)]
pub struct ServiceQuota {
    debts: Buckets<Debt>,
    account: QuotaAccount,
    burst_size: f64,
}

impl ServiceQuota {
    /// Returns `true` if the service must not write for the user now. Otherwise it may make one write of any
    /// size, so that a record that is larger than the burst is written too.
    #[must_use]
    pub fn is_exceeded(&self, now: Monotonic) -> bool {
        self.add(0, now) > self.burst_size
    }

    /// Like [`Self::is_exceeded`], for one of several writers of the user. It must end `wait` when it writes.
    #[must_use]
    pub fn must_wait(&self, wait: &mut QuotaWait, now: Monotonic) -> bool {
        let excess = self.add(0, now) - self.burst_size;
        if excess <= 0.0 {
            return false;
        }

        let delay = Duration::try_from_secs_f64(excess / self.account.limit).unwrap_or(DELAY_MAX);
        wait.held_until(now + delay.min(DELAY_MAX), now).is_some()
    }

    /// Records a write of `size` bytes. Call it before the write, because a failed one may use the disk too.
    pub fn record(&self, size: usize, now: Monotonic) {
        self.add(size, now);
    }

    /// Adds `size` bytes to the debt, and returns the sum.
    fn add(&self, size: usize, now: Monotonic) -> f64 {
        self.debts.update(self.account.key, now, |debt| {
            debt.size = debt.size_at(now) + size as f64;
            // The `now` of another thread may be a little older.
            debt.updated_at = debt.updated_at.max(now);
            debt.limit = self.account.limit;
            debt.size
        })
    }
}

/// A leaky bucket of written bytes. Unlike a sampled rate, it remembers a large write beyond the windows.
#[derive(Debug, Default)]
struct Debt {
    size: f64,
    updated_at: Monotonic,
    /// Bytes per second by which `size` decreases.
    limit: f64,
}

impl Debt {
    fn size_at(&self, now: Monotonic) -> f64 {
        (self.size - self.limit * now.since(self.updated_at).as_secs_f64()).max(0.0)
    }
}

impl Bucket for Debt {
    fn is_unused(&self, now: Monotonic) -> bool {
        self.size_at(now) <= 0.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The partitions of a delay topic, or the tables of a user, check its quota like this.
    #[test]
    fn writers_with_a_backlog_share_the_quota_of_their_user() {
        let account = QuotaAccount { key: BucketKey::new(Some("eve"), Some("service"), false), limit: 100.0 };
        let quota = ServiceQuota { debts: Buckets::default(), account, burst_size: 1_000.0 };

        let mut waits = [QuotaWait::default(); 10];
        let mut counts = [0; 10];
        for step in 0..10_000 {
            let now = Monotonic(0) + Duration::from_millis(200) * step;
            for (wait, count) in waits.iter_mut().zip(&mut counts) {
                if !quota.must_wait(wait, now) {
                    quota.record(1_000, now);
                    wait.end();
                    *count += 1;
                }
            }
        }

        // The quota allows 200 writes in these 2,000 s.
        assert!(counts.iter().all(|count| (19..=22).contains(count)), "{counts:?}");
    }
}
