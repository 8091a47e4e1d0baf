//! The batches of idempotent producers that were rejected only because of an overload.
//!
//! A log accepts any sequence from a producer that it does not know. If that producer's first batch times out
//! and its second is appended, the retry of the first is out of order, and the client must drop or reorder
//! it. So the later batches wait for the retry.

use std::collections::VecDeque;
use std::time::Duration;

use ottla_protocol::budget::Tenant;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

/// Time after which a retry is no longer expected. It is the default `delivery.timeout.ms`.
const RETENTION: Duration = Duration::from_secs(120);
/// Maximum number of expected retries on a shard. Beyond it, the oldest is forgotten.
const COUNT_MAX: usize = 1_024;
/// Maximum number for one tenant, so that it cannot displace those of the others.
const TENANT_COUNT_MAX: usize = COUNT_MAX / 4;

/// The expected retries of one shard, oldest first.
#[derive(Default)]
pub(crate) struct ExpectedRetries(VecDeque<Retry>);

/// A rejected batch that its producer is expected to send again.
struct Retry {
    tenant: Tenant,
    partition: PartitionId,
    header: BatchHeader,
    expires_at: Monotonic,
}

impl Retry {
    /// Returns `true` if the batch with `header` has the same partition, producer id and epoch as this one.
    fn has_producer_of(&self, partition: PartitionId, header: &BatchHeader) -> bool {
        self.header.producer_id == header.producer_id
            && self.header.producer_epoch == header.producer_epoch
            && self.partition == partition
    }
}

impl ExpectedRetries {
    /// Records that the batch `records` has got a retriable error. Only a producer's lowest sequence is kept.
    pub fn expect(&mut self, tenant: &Tenant, partition: PartitionId, records: &[u8], now: Monotonic) {
        let Ok(header) = BatchHeader::parse(records) else { return };
        if !header.has_producer_id() || self.would_overtake(partition, &header, now) {
            return;
        }

        self.0.retain(|retry| !retry.has_producer_of(partition, &header));
        if self.0.iter().filter(|retry| retry.tenant == *tenant).count() == TENANT_COUNT_MAX {
            return;
        }

        if self.0.len() == COUNT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Retry { tenant: tenant.clone(), partition, header, expires_at: now + RETENTION });
    }

    /// Records that the batch `records` is rejected permanently, so no later batch may wait for it.
    pub fn forget(&mut self, partition: PartitionId, records: &[u8]) {
        let Ok(header) = BatchHeader::parse(records) else { return };
        self.0.retain(|retry| {
            !retry.has_producer_of(partition, &header) || retry.header.base_sequence != header.base_sequence
        });
    }

    /// Returns `true` if an earlier batch of the same producer is expected.
    pub fn would_overtake(&mut self, partition: PartitionId, header: &BatchHeader, now: Monotonic) -> bool {
        // All retries have the same retention, so the expired ones are at the front.
        while self.0.pop_front_if(|retry| retry.expires_at <= now).is_some() {}

        self.0.iter().any(|retry| {
            retry.has_producer_of(partition, header)
                && precedes(retry.header.base_sequence, header.base_sequence)
        })
    }
}

/// Returns `true` if a producer uses the sequence `first` before `second`. Sequences wrap from 2147483647 to
/// 0, and those of a producer's batches in flight are close together.
const fn precedes(first: i32, second: i32) -> bool {
    let distance = second.wrapping_sub(first) & i32::MAX;
    0 < distance && distance <= i32::MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_of_sequences_continues_where_they_wrap() {
        for (first, second) in [(0, 1), (5, 1_000_000), (i32::MAX, 0), (i32::MAX - 9, 10)] {
            assert!(precedes(first, second), "{first} {second}");
            assert!(!precedes(second, first), "{first} {second}");
            assert!(!precedes(first, first));
        }
    }
}
