//! `controller_mutation_rate`: a token bucket for the partitions that a client creates and deletes.
//!
//! A restricted user without that quota has a default one (docs/design/limits.md#tenants).
//!
//! Source: KIP-599; Kafka `ControllerMutationQuotaManager`, `TokenBucket`.

use std::time::Duration;

use ottla_metadata::config::QuotaWindows;
use ottla_metadata::controller::{MutationQuota, QuotaExceeded};
use ottla_metadata::image::{ClientQuotaType, ClientQuotasImage};
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Tenant;
use ottla_protocol::time::Monotonic;

use super::buckets::{Bucket, BucketKey, Buckets};
use super::client::QuotaAccount;
use super::rate::throttle_time;
use crate::request::RequestContext;

/// Partitions per second of the default quota.
const DEFAULT_RATE: f64 = 50.0;
/// Partitions that the default quota allows at once: as many as the largest request creates.
const DEFAULT_BURST: f64 = 10_000.0;
/// Maximum number of topics that one request changes under the default quota. The controller needs 0.1 ms for
/// each.
const DEFAULT_TOPICS_MAX: usize = 1_000;
/// Minimum throttle time of a topic that the default quota rejects.
const NEXT_TOPICS_DELAY: Duration = Duration::from_millis(100);

/// The usage of the mutation quotas on one controller.
#[derive(Debug)]
pub(crate) struct MutationQuotas {
    buckets: Buckets<TokenBucket>,
    /// The time in which an empty bucket fills up.
    burst: Duration,
}

/// The tokens that a client has taken and that have not been refilled. A new bucket is full.
#[derive(Debug, Default)]
struct TokenBucket {
    taken: f64,
    /// Tokens per second at the last update.
    rate: f64,
    updated_at: Monotonic,
}

/// The mutation quota of one request.
pub(crate) struct RequestMutationQuota {
    /// `None` if no quota applies.
    account: Option<(QuotaAccount, Buckets<TokenBucket>)>,
    burst: Duration,
    /// Set if the client understands `THROTTLING_QUOTA_EXCEEDED`. Other clients are only throttled.
    is_strict: bool,
    /// The number of topics that the request may still change, if the quota is the default one.
    topics_left: Option<usize>,
    now: Monotonic,
    throttle_time_ms: i32,
}

impl MutationQuotas {
    pub fn new(windows: QuotaWindows) -> Self {
        Self { buckets: Buckets::default(), burst: windows.size * windows.count }
    }

    /// Returns the quota of a request. The `context` of a forwarded request is that of its client.
    /// `restricted` is its tenant, if that is a restricted user.
    pub fn of(
        &self,
        quotas: &ClientQuotasImage,
        context: &RequestContext,
        restricted: Option<&Tenant>,
        now: Monotonic,
    ) -> RequestMutationQuota {
        // The first version of each API in which a client understands `THROTTLING_QUOTA_EXCEEDED`.
        let strict_from = match context.api_key {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            ApiKey::CreatePartitions => 3,
            _ => 0,
        };

        let account = QuotaAccount::find(quotas, ClientQuotaType::ControllerMutation, context);
        let default = match (account, restricted) {
            (None, Some(tenant)) => {
                let key = BucketKey::new(Some(tenant), None::<()>, false);
                Some(QuotaAccount { key, limit: DEFAULT_RATE })
            }
            _ => None,
        };

        RequestMutationQuota {
            topics_left: default.map(|_| DEFAULT_TOPICS_MAX),
            account: account.or(default).map(|account| (account, self.buckets.clone())),
            burst: self.burst,
            is_strict: context.api_version >= strict_from,
            now,
            throttle_time_ms: 0,
        }
    }
}

impl RequestMutationQuota {
    /// Returns the throttle time of the response, in milliseconds.
    pub fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }
}

impl MutationQuota for RequestMutationQuota {
    /// Admits a topic in full as long as the bucket is not overdrawn, so that a topic with more partitions
    /// than the burst can be created too.
    fn charge(&mut self, partitions: usize) -> Result<(), QuotaExceeded> {
        let Some((account, buckets)) = &self.account else { return Ok(()) };
        let now = self.now;
        let burst = self.burst;

        // The default quota rejects topics in every version of a request.
        let is_strict = self.is_strict || self.topics_left.is_some();

        let throttle = buckets.update(account.key, now, |bucket| {
            bucket.rate = account.limit;
            bucket.taken = bucket.taken_at(now);
            bucket.updated_at = now;

            if let Some(topics_left) = &mut self.topics_left {
                return bucket.take_default(partitions, topics_left);
            }

            // A strict quota rejects the topic if the bucket is already overdrawn, and then takes no tokens.
            // A permissive one always takes them, and throttles the client for the resulting overdraft.
            let before = bucket.overdraft(burst);
            if !is_strict || before.is_zero() {
                bucket.taken += partitions as f64;
            }
            if is_strict { before } else { bucket.overdraft(burst) }
        });

        let throttle_time_ms = i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX);
        self.throttle_time_ms = self.throttle_time_ms.max(throttle_time_ms);
        if is_strict && throttle_time_ms > 0 { Err(QuotaExceeded { throttle_time_ms }) } else { Ok(()) }
    }
}

impl TokenBucket {
    /// Takes the tokens of one topic, which must not overdraw the default quota. Otherwise returns the wait.
    fn take_default(&mut self, partitions: usize, topics_left: &mut usize) -> Duration {
        let taken = self.taken + (partitions as f64).min(DEFAULT_BURST);
        if taken > DEFAULT_BURST || *topics_left == 0 {
            return throttle_time((taken - DEFAULT_BURST).max(0.0) / self.rate).max(NEXT_TOPICS_DELAY);
        }

        self.taken = taken;
        *topics_left -= 1;
        Duration::ZERO
    }

    /// Returns the tokens that are still missing at `now`, after the refill since the last update.
    fn taken_at(&self, now: Monotonic) -> f64 {
        (self.taken - self.rate * now.since(self.updated_at).as_secs_f64()).max(0.0)
    }

    /// Returns the time until the balance is no longer negative.
    fn overdraft(&self, burst: Duration) -> Duration {
        throttle_time(self.taken / self.rate - burst.as_secs_f64())
    }
}

impl Bucket for TokenBucket {
    fn is_unused(&self, now: Monotonic) -> bool {
        self.taken_at(now) <= 0.0
    }
}
