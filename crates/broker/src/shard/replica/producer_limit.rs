//! The broker-wide limit on producer state (docs/decisions/0057).
//!
//! A client can use a new producer id for every batch, and each id costs more memory than its batch. At the
//! limit, a leader refuses new producers of the largest users. A follower cannot refuse what its leaders have
//! accepted, so before the process runs out of memory, the logs with the most producers expire some early.

use std::collections::BTreeMap;

use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use crate::budget::BrokerBudgets;
use crate::shard::context::ShardContext;

/// Number of appended batches after which the producers are counted again, unless the timer comes first.
const BATCHES_PER_COUNT: usize = 20_000;
/// Multiple of the limit above which producers expire early.
const EVICTION_FACTOR: usize = 3;

/// One shard's part of [`BrokerBudgets::producer_entries`].
pub(super) struct ProducerEntries {
    /// The producers that each tenant has added to each log.
    owned: BTreeMap<(PartitionId, Tenant), Reservation>,
    /// The other producers, which were loaded or replicated.
    unowned: Reservation,
    batches_since_count: usize,
}

impl ProducerEntries {
    pub(super) fn new(budgets: &BrokerBudgets) -> Self {
        Self { owned: BTreeMap::new(), unowned: budgets.producer_entries.reserve(0), batches_since_count: 0 }
    }
}

impl ReplicaManager {
    /// Charges a new producer of a log to `tenant`. Returns `false` if the budget does not admit it.
    pub(crate) fn admit_producer(&mut self, cx: &ShardContext, id: PartitionId, tenant: &Tenant) -> bool {
        let new = || cx.budgets.producer_entries.of(tenant).reserve(0);
        let owned = self.producer_entries.owned.entry((id, tenant.clone())).or_insert_with(new);
        owned.try_resize(owned.amount() + 1, cx.budgets.process_memory.for_producers())
    }

    /// Records that a client's batch with a producer id is about to be appended.
    pub(crate) fn count_idempotent_batch(&mut self, cx: &ShardContext) {
        self.producer_entries.batches_since_count += 1;
        if self.producer_entries.batches_since_count >= BATCHES_PER_COUNT {
            self.limit_producer_entries(cx);
        }
    }

    /// Counts the producers of this shard's logs, and evicts some if the broker has far too many.
    /// O(partitions).
    pub(super) fn limit_producer_entries(&mut self, cx: &ShardContext) {
        let mut count = self.count_producers();
        // A marker cannot be refused, and adds a producer even to a log that got none of its records.
        if cx.budgets.producer_entries.used() > cx.budgets.process_memory.for_producers() {
            let logs = self.partitions.values_mut().filter_map(|partition| partition.log_if_open());
            logs.for_each(|log| log.evict_producers_without_batches());
            count = self.count_producers();
        }
        let limit = EVICTION_FACTOR * cx.budgets.process_memory.for_producers();
        if cx.budgets.producer_entries.used() <= limit || count <= limit / usize::from(cx.shard_count) {
            return;
        }
        let mut logs: Vec<_> =
            self.partitions.values_mut().filter_map(|partition| partition.log_if_open()).collect();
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
        let evicted = count - self.count_producers();
        tracing::warn!(evicted, limit, "too many producer ids; the oldest expired early");
    }

    /// Updates the reservations, and returns the number of producers. A log does not know the tenant of a
    /// producer that expires, so all its tenants are credited in proportion.
    fn count_producers(&mut self) -> usize {
        let Self { partitions, producer_entries: entries, .. } = self;
        let mut charged = BTreeMap::<PartitionId, usize>::new();
        entries.owned.iter().for_each(|((id, _), it)| *charged.entry(*id).or_default() += it.amount());
        entries.owned.retain(|(id, _), owned| {
            let log = partitions.get_mut(id).and_then(|partition| partition.log_if_open());
            let count = log.map_or(0, |log| log.producer_count());
            if count < charged[id] {
                owned.resize(owned.amount() * count / charged[id]);
            }
            owned.amount() > 0
        });
        let logs = partitions.values_mut().filter_map(|partition| partition.log_if_open());
        let count: usize = logs.map(|log| log.producer_count()).sum();
        entries.unowned.resize(count - entries.owned.values().map(Reservation::amount).sum::<usize>());
        entries.batches_since_count = 0;
        count
    }
}
