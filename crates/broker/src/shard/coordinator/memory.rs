//! The broker-wide memory limits of coordinators (docs/design/limits.md#coordinator-limits).

use std::time::Duration;

use ottla_coordinator::group::GroupCoordinator;
use ottla_coordinator::memory::MemoryBudget;
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_protocol::time::Now;

use super::{Coordinator, CoordinatorRuntime};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;

/// Minimum time between two warnings of one shard about the memory budget.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl CoordinatorRuntime {
    /// The budget for the state of a new coordinator.
    pub(super) fn coordinator_memory(cx: &ShardContext) -> MemoryBudget {
        let usage = cx.budgets.coordinator_state.clone();
        MemoryBudget { usage, limit: cx.coordinator_memory_max() }
    }

    /// Passes the current memory limit and `max.message.bytes` to every coordinator of this shard.
    pub(super) fn update_limits(&mut self, cx: &ShardContext, replicas: &ReplicaManager) {
        self.update_limits_of::<GroupCoordinator>(cx, replicas);
        self.update_limits_of::<TransactionCoordinator>(cx, replicas);
        self.update_limits_of::<ShareStateCoordinator>(cx, replicas);
    }

    fn update_limits_of<C: Coordinator>(&mut self, cx: &ShardContext, replicas: &ReplicaManager) {
        // All partitions of a topic have the same config.
        let ids: Vec<_> = C::table(self).0.slots.values().map(|slot| slot.partition).collect();
        let Some(partition) = ids.iter().find_map(|id| replicas.partition(*id)) else { return };
        let batch_size_max = partition.topic_config().rules.batch_bytes_max as usize;
        let memory_size_max = cx.coordinator_memory_max();

        for slot in C::table(self).0.slots.values_mut() {
            slot.coordinator.set_limits(batch_size_max, memory_size_max);
        }
    }

    /// Evicts the disconnected members of the largest user, while the state is above its limit.
    pub(crate) fn evict_members(&mut self, cx: &ShardContext, now: Now) {
        if let Some(tenant) = cx.budgets.coordinator_state.yielding(cx.coordinator_memory_max()) {
            self.groups.coordinators().for_each(|coordinator| coordinator.evict_members(&tenant, now));
        }
    }

    /// Logs a warning from time to time while the state is near its limit: most responses cannot carry the
    /// reason for a rejection.
    pub(super) fn maybe_warn_of_memory(&mut self, cx: &ShardContext, now: Now) {
        let used = cx.budgets.coordinator_state.used();
        let limit = cx.coordinator_memory_max();

        // The warning begins at 90% of the limit.
        if used > limit - limit / 10 && self.next_memory_warning <= now.mono {
            self.next_memory_warning = now.mono + WARNING_INTERVAL;
            tracing::warn!(
                used,
                limit,
                largest_user = cx.budgets.coordinator_state.largest().map(|usage| usage.tenant().to_string()),
                "coordinator state is near or above ottla.coordinator.memory.max.bytes; at the limit, new groups, members \
                 and transactional ids of its largest users are rejected"
            );
        }
    }
}
