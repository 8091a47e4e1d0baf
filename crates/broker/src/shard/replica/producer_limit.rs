//! The broker-wide limit on producer state (docs/design/limits.md#tenants).
//!
//! A client can use a new producer id for every batch, and each id costs more memory than its batch. At the
//! limit, a leader refuses new producers of the largest users. A follower cannot refuse what its leaders have
//! accepted, so before the process runs out of memory, the logs with the most producers expire some early.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::ReplicaManager;
use super::partition::Partition;
use super::sweeps::Task;
use crate::budget::BrokerBudgets;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::Logs;

/// Number of appended batches after which the producers are counted again, unless the timer comes first.
const BATCHES_PER_COUNT: usize = 20_000;
/// Multiple of the limit above which producers expire early.
const EVICTION_FACTOR: usize = 3;

/// One shard's part of [`BrokerBudgets::producer_entries`].
///
/// Invariant: when a log has just been counted, its tenants are charged for at most as many producers as it
/// has. The rest of them are charged to `unowned` when the count ends.
pub(super) struct ProducerEntries {
    /// The producers that each tenant has added to each log.
    owned: BTreeMap<(PartitionId, Tenant), Reservation>,
    /// The other producers, which were loaded or replicated.
    unowned: Reservation,
    /// Number of batches with a producer id since the last count began.
    batches_since_count: usize,
    /// The producers of the logs that the current count has visited.
    counted: ProducerCount,
    /// Set if the current count evicts the producers that have no batches.
    is_evicting: bool,
}

/// The number of producers in some logs.
#[derive(Clone, Copy, Default)]
struct ProducerCount {
    total: usize,
    /// Those of them that are not charged to a tenant.
    unowned: usize,
}

impl ProducerEntries {
    pub(super) fn new(budgets: &BrokerBudgets) -> Self {
        Self {
            owned: BTreeMap::new(),
            unowned: budgets.producer_entries.reserve(0),
            batches_since_count: 0,
            counted: ProducerCount::default(),
            is_evicting: false,
        }
    }

    /// Begins a count of the producers of all logs.
    pub(super) fn begin_count(&mut self) {
        self.batches_since_count = 0;
        self.counted = ProducerCount::default();
    }

    /// Releases the producers of a deleted log.
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.owned.extract_if(keys_of(id), |_, _| true).for_each(drop);
    }

    /// Charges a new producer of a log to `tenant`. Returns `false` if the budget does not admit it.
    fn admit(&mut self, cx: &ShardContext, id: PartitionId, tenant: &Tenant) -> bool {
        let new = || cx.budgets.producer_entries.of(tenant).reserve(0);
        let owned = self.owned.entry((id, tenant.clone())).or_insert_with(new);
        owned.try_resize(owned.amount() + 1, cx.budgets.process_memory.for_producers())
    }

    /// Records a batch with a producer id. Returns `true` if the producers must be counted again.
    fn on_batch(&mut self) -> bool {
        self.batches_since_count += 1;
        let is_count_due = self.batches_since_count >= BATCHES_PER_COUNT;
        if is_count_due {
            self.batches_since_count = 0;
        }
        is_count_due
    }

    /// Ends a count of the producers. Returns `false` if there are too many, and another count must evict
    /// those without batches.
    pub(super) fn finish_count(&mut self, cx: &ShardContext, partitions: &mut Logs<Partition>) -> bool {
        self.unowned.resize(self.counted.unowned);

        // Only one evicting count follows an ordinary one, even if the broker is still over the limit then.
        let is_over_limit = cx.budgets.producer_entries.used() > cx.budgets.process_memory.for_producers();
        self.is_evicting = is_over_limit && !self.is_evicting;
        if !self.is_evicting {
            self.maybe_evict(cx, partitions);
        }
        !self.is_evicting
    }

    /// Evicts a quarter of the shard's producers if the broker has far too many, and this shard has more than
    /// its share of them. This last resort visits all logs in one step.
    fn maybe_evict(&mut self, cx: &ShardContext, partitions: &mut Logs<Partition>) {
        let count = self.counted.total;
        let limit = EVICTION_FACTOR * cx.budgets.process_memory.for_producers();
        if cx.budgets.producer_entries.used() <= limit || count <= limit / usize::from(cx.shard_count) {
            return;
        }

        let mut logs: Vec<_> =
            partitions.values_mut().filter_map(|partition| partition.log_if_open()).collect();

        // All logs are capped at the same number, so that those with few producers lose none. From the
        // smallest log to the largest, each may keep an equal share of what is left. For example, logs with
        // 10, 90 and 300 producers may keep 300 together, and keep 10, 90 and 200.
        logs.sort_unstable_by_key(|log| log.producer_count());
        let mut kept_max = count - count / 4;
        let log_count = logs.len();
        for (index, log) in logs.iter_mut().enumerate() {
            let kept = log.producer_count().min(kept_max / (log_count - index));
            if kept < log.producer_count() {
                log.evict_producers(log.producer_count() - kept);
            }
            kept_max -= kept;
        }

        // Count again, to release the budget of the evicted producers.
        self.begin_count();
        for id in partitions.advance(&mut partitions.cursor(), usize::MAX) {
            self.count(partitions, id);
        }
        let remaining = self.counted;
        self.unowned.resize(remaining.unowned);

        let evicted = count.saturating_sub(remaining.total);
        tracing::warn!(evicted, limit, "too many producer ids; the oldest expired early");
    }

    /// Counts the producers of a log, and updates their reservations. A log does not know the tenant of a
    /// producer that expires, so all its tenants are credited in proportion.
    pub(super) fn count(&mut self, partitions: &mut Logs<Partition>, id: PartitionId) {
        let mut count = 0;
        if let Some(log) = partitions.get_mut(&id).and_then(|partition| partition.log_if_open()) {
            // A marker cannot be refused, and adds a producer even to a log that got none of its records.
            if self.is_evicting {
                log.evict_producers_without_batches();
            }
            count = log.producer_count();
        }

        // For example, if two tenants are charged for 30 and 10 producers, and the log has 20 left, they stay
        // charged for 15 and 5. An empty reservation is removed.

        let charged: usize = self.owned.range(keys_of(id)).map(|(_, reservation)| reservation.amount()).sum();
        let mut still_charged = 0;
        let is_unused = |_: &_, reservation: &mut Reservation| {
            if count < charged {
                reservation.resize(reservation.amount() * count / charged);
            }
            still_charged += reservation.amount();
            reservation.amount() == 0
        };
        self.owned.extract_if(keys_of(id), is_unused).for_each(drop);

        debug_assert!(still_charged <= count, "tenants are charged for more producers than the log has");
        self.counted.total += count;
        self.counted.unowned += count - still_charged;
    }
}

/// Returns the keys of a log in [`ProducerEntries::owned`].
fn keys_of(id: PartitionId) -> impl RangeBounds<(PartitionId, Tenant)> {
    (id, Tenant::Unknown)..(PartitionId { partition: id.partition.saturating_add(1), ..id }, Tenant::Unknown)
}

impl ReplicaManager {
    /// Charges a new producer of a log to `tenant`. Returns `false` if the budget does not admit it.
    pub(crate) fn admit_producer(&mut self, cx: &ShardContext, id: PartitionId, tenant: &Tenant) -> bool {
        self.producer_entries.admit(cx, id, tenant)
    }

    /// Records that a client's batch with a producer id is about to be appended. Each such batch may add a
    /// producer, so the producers are counted again after [`BATCHES_PER_COUNT`] of them.
    pub(crate) fn count_idempotent_batch(&mut self, cx: &mut ShardContext, now: Now) {
        if self.producer_entries.on_batch() {
            self.start_sweep(cx, Task::Producers, now);
        }
    }
}
