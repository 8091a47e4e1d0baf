//! The limit on the bytes that a service writes for a user (docs/design/security.md#flows).
//!
//! Each service may write at the user's `producer_byte_rate`. It does not share the bucket of the user's
//! producers: one that stays at its quota would otherwise keep its own delayed records from being released.

use ottla_metadata::config::QuotaWindows;
use ottla_metadata::image::{ClientQuotaType, ClientQuotasImage};
use ottla_protocol::time::Monotonic;

use super::buckets::{Bucket, BucketKey, Buckets};
use super::client::QuotaAccount;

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
