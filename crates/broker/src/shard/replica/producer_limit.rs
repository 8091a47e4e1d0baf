//! The broker-wide limit on producer state (docs/decisions/0032).
//!
//! A client can use a new producer id for every batch, and each id costs more memory than its batch. Above
//! the limit, the logs with the most producers expire their least recently active ones early.

use ottla_protocol::budget::Reservation;

use super::ReplicaManager;
use crate::budget::BrokerBudgets;
use crate::shard::context::ShardContext;

/// Bytes of memory for one producer of one log.
const BYTES_PER_ENTRY: usize = 320;
/// Number of appended batches after which the producers are counted again, unless the timer comes first.
const BATCHES_PER_COUNT: usize = 20_000;

/// One shard's part of [`BrokerBudgets::producer_entries`].
pub(super) struct ProducerEntries {
    reservation: Reservation,
    batches_since_count: usize,
}

impl ProducerEntries {
    pub(super) fn new(budgets: &BrokerBudgets) -> Self {
        Self { reservation: budgets.producer_entries.reserve(0), batches_since_count: 0 }
    }
}

impl ReplicaManager {
    /// Records that a client's batch with a producer id is about to be appended.
    pub(crate) fn count_idempotent_batch(&mut self, cx: &ShardContext) {
        self.producer_entries.batches_since_count += 1;
        if self.producer_entries.batches_since_count >= BATCHES_PER_COUNT {
            self.limit_producer_entries(cx);
        }
    }

    /// Counts the producers of this shard's logs, and evicts some if the broker has too many. O(partitions).
    pub(super) fn limit_producer_entries(&mut self, cx: &ShardContext) {
        let mut logs: Vec<_> =
            self.partitions.values_mut().filter_map(|partition| partition.log_if_open()).collect();
        let count: usize = logs.iter().map(|log| log.producer_count()).sum();
        self.producer_entries.batches_since_count = 0;
        self.producer_entries.reservation.resize(count);
        let limit = cx.budgets.process_memory.0 / 8 / BYTES_PER_ENTRY;
        if cx.budgets.producer_entries.used() <= limit || count <= limit / usize::from(cx.shard_count) {
            return;
        }
        // Cap all logs at the highest level that frees a quarter, so that logs with few producers lose none.
        logs.sort_unstable_by_key(|log| log.producer_count());
        let (mut kept_max, log_count) = (count - count / 4, logs.len());
        for (index, log) in logs.iter_mut().enumerate() {
            let kept = log.producer_count().min(kept_max / (log_count - index));
            if kept < log.producer_count() {
                log.evict_producers(log.producer_count() - kept);
            }
            kept_max -= kept;
        }
        let remaining = logs.iter().map(|log| log.producer_count()).sum();
        self.producer_entries.reservation.resize(remaining);
        tracing::warn!(evicted = count - remaining, limit, "too many producer ids; the oldest expired early");
    }
}
