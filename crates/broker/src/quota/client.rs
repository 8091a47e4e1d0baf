//! The quotas of users and client ids on bytes and on request time.
//!
//! Source: KIP-13, KIP-55, KIP-124; Kafka `ClientQuotaManager`, `ClientRequestQuotaManager`.

use std::time::Duration;

use ottla_metadata::config::QuotaWindows;
use ottla_metadata::image::{ClientQuota, ClientQuotaType, ClientQuotasImage, EntityMatch};
use ottla_metadata::node_topics::NODE_TOPICS;
use ottla_protocol::budget::Tenant;
use ottla_protocol::time::Monotonic;

use super::buckets::{Bucket, BucketKey, Buckets};
use super::rate::SampledRate;
use crate::request::RequestContext;
use crate::security::Principal;

/// The quota that applies to a client, and the bucket that its usage is recorded in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaAccount {
    pub(super) key: BucketKey,
    /// The limit per second.
    pub(super) limit: f64,
}

impl QuotaAccount {
    /// Returns the account of a request's sender, or `None` if no quota of this type applies.
    pub fn find(
        quotas: &ClientQuotasImage,
        quota_type: ClientQuotaType,
        context: &RequestContext,
    ) -> Option<Self> {
        if !quotas.has(quota_type) || context.principal == Principal::Internal {
            return None;
        }

        let user_name = context.principal.name();
        let client_name = context.client_id.as_deref().unwrap_or("");
        let ClientQuota { limit, user, client_id } = quotas.find(quota_type, user_name, client_name)?;

        // Senders share a bucket unless the quota's entity has the component in which they differ. The user
        // is always part of the key for the client id of a node's service: any tenant can claim that id, and
        // must not use up the service's quota.
        let is_service = NODE_TOPICS.iter().any(|topic| topic.client_id == client_name);
        let key = BucketKey::new(
            (user != EntityMatch::Absent || is_service).then_some(user_name),
            (client_id != EntityMatch::Absent).then_some(client_name),
            user != EntityMatch::Default && client_id != EntityMatch::Default,
        );
        Some(Self { key, limit })
    }

    /// Returns the largest amount that an unused quota allows without throttling.
    pub fn burst(self, windows: QuotaWindows) -> u64 {
        (self.limit * (windows.size * (windows.count - 1)).as_secs_f64()) as u64
    }
}

/// The usage of a broker's client quotas. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientQuotaUsage {
    produced_bytes: Buckets<SampledRate>,
    fetched_bytes: Buckets<SampledRate>,
    request_time: Buckets<SampledRate>,
    large_requests: Buckets<Pace>,
}

/// The time at which the cost of a tenant's large requests has elapsed.
#[derive(Debug, Default)]
struct Pace(Monotonic);

impl Bucket for Pace {
    fn is_unused(&self, now: Monotonic) -> bool {
        self.0 <= now
    }
}

impl ClientQuotaUsage {
    /// Calls `start` if the tenant may start a large request of this `cost`, and charges the cost if `start`
    /// succeeds. Returns `true` in that case. A request waits until the cost of the tenant's previous
    /// requests has elapsed, unless the remaining cost and its own are at most a second together.
    pub fn pace(
        &self,
        tenant: &Tenant,
        cost: Duration,
        now: Monotonic,
        start: impl FnOnce() -> bool,
    ) -> bool {
        self.large_requests.update(BucketKey::new(Some(tenant), None::<()>, false), now, |pace| {
            let has_started = pace.0 <= now + Duration::from_secs(1).saturating_sub(cost) && start();
            if has_started {
                pace.0 = pace.0.max(now) + cost;
            }
            has_started
        })
    }
}

/// Access to the usage of client quotas at one point in time. Its methods return throttle times.
#[derive(Clone, Copy)]
pub(crate) struct Meter<'a> {
    pub usage: &'a ClientQuotaUsage,
    pub windows: QuotaWindows,
    pub now: Monotonic,
}

impl Meter<'_> {
    /// Records a Produce request of `size` bytes.
    pub fn record_produce(self, account: QuotaAccount, size: u64) -> Duration {
        self.record(&self.usage.produced_bytes, account, size as f64, Duration::MAX)
    }

    /// Records `size` bytes of a response to a consumer.
    pub fn record_fetch(self, account: QuotaAccount, size: u64) -> Duration {
        self.record(&self.usage.fetched_bytes, account, size as f64, Duration::MAX)
    }

    /// Like [`Self::record_fetch`], for records that can be withheld.
    ///
    /// Errors: the records exceed the quota, and were not recorded. They count as at most one
    /// [burst](QuotaAccount::burst) for this check, or a larger batch could never be fetched.
    pub fn try_record_fetch(self, account: QuotaAccount, size: u64) -> Result<Duration, Duration> {
        let Self { windows, now, .. } = self;
        self.usage.fetched_bytes.update(account.key, now, |rate| {
            let checked = size.min(account.burst(windows));
            let throttle = rate.throttle_time(checked as f64, account.limit, windows, now);

            // The samples of a batch that was larger than the burst expire before its throttle time ends.
            let throttle =
                if throttle.is_zero() { rate.throttled_until(account.limit).since(now) } else { throttle };
            if !throttle.is_zero() {
                return Err(throttle);
            }

            rate.record(size as f64, windows, now);
            Ok(rate.throttle_time(0.0, account.limit, windows, now))
        })
    }

    /// Records the time that a thread spent on a request. The throttle time is at most one window, so that
    /// one pause of the process does not mute a client for long.
    pub fn record_request_time(self, account: QuotaAccount, time: Duration) -> Duration {
        // The quota `request_percentage` is in percent of one thread, so a second counts as 100.
        self.record(&self.usage.request_time, account, 100.0 * time.as_secs_f64(), self.windows.size)
    }

    /// Returns the latest end of a throttle time of the account, on any connection.
    pub fn throttled_until(self, quota_type: ClientQuotaType, account: QuotaAccount) -> Monotonic {
        let buckets = match quota_type {
            ClientQuotaType::Produce => &self.usage.produced_bytes,
            ClientQuotaType::Fetch => &self.usage.fetched_bytes,
            ClientQuotaType::Request | ClientQuotaType::ControllerMutation => &self.usage.request_time,
        };
        buckets.update(account.key, self.now, |rate| rate.throttled_until(account.limit))
    }

    /// Records a throttle time that the active controller has set for the account's request time.
    pub fn record_controller_throttle(self, account: QuotaAccount, throttle: Duration) {
        let until = self.now + throttle.min(self.windows.size);
        self.usage.request_time.update(account.key, self.now, |rate| rate.throttle(until, account.limit));
    }

    /// Records `amount`, and returns the throttle time, which is at most `max`. The bucket keeps the end of
    /// that time for the account's other connections.
    fn record(
        self,
        buckets: &Buckets<SampledRate>,
        account: QuotaAccount,
        amount: f64,
        max: Duration,
    ) -> Duration {
        buckets.update(account.key, self.now, |rate| {
            rate.record(amount, self.windows, self.now);
            let throttle = rate.throttle_time(0.0, account.limit, self.windows, self.now).min(max);
            if !throttle.is_zero() {
                rate.throttle(self.now + throttle, account.limit);
            }
            throttle
        })
    }
}
