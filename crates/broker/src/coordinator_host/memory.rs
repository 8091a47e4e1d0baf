//! The broker-wide memory limits of coordinators (docs/decisions/0031).

use std::time::Duration;

use ottla_coordinator::group::GroupCoordinator;
use ottla_coordinator::memory::MemoryBudget;
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;

use super::Coordinator;
use crate::budget::Reservation;
use crate::shard::Shard;

/// Responses up to this size, in bytes, are never rejected for lack of memory.
const SMALL_RESPONSE_SIZE: usize = 16 << 10;
/// Minimum time between two warnings of one shard about the memory budget.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Shard {
    fn coordinator_memory_max(&self) -> usize {
        self.budgets.process_memory.for_coordinators(&self.config)
    }

    /// The budget for the state of a new coordinator.
    pub(super) fn coordinator_memory(&self) -> MemoryBudget {
        let usage = self.budgets.coordinator_state.clone();
        MemoryBudget { usage, limit: self.coordinator_memory_max() }
    }

    /// Passes the current memory limit and `max.message.bytes` to every coordinator of this shard.
    pub(crate) fn update_coordinator_limits(&mut self) {
        self.update_limits_of::<GroupCoordinator>();
        self.update_limits_of::<TransactionCoordinator>();
        self.update_limits_of::<ShareStateCoordinator>();
    }

    fn update_limits_of<C: Coordinator>(&mut self) {
        // All partitions of a topic have the same settings.
        let ids: Vec<_> = C::host(self).0.hosted.values().map(|hosted| hosted.partition).collect();
        let Some(partition) = ids.iter().find_map(|id| self.partitions.get(id)) else { return };
        let batch_size_max = partition.settings.rules.batch_bytes_max as usize;
        let memory_size_max = self.coordinator_memory_max();
        for hosted in C::host(self).0.hosted.values_mut() {
            hosted.coordinator.set_limits(batch_size_max, memory_size_max);
        }
    }

    /// Reserves memory for a response that copies `size` bytes of state, before it is built. Such responses may take a
    /// quarter of the state's limit together; a larger one is admitted when it is the only one.
    ///
    /// Errors: `COORDINATOR_NOT_AVAILABLE`, which clients retry.
    pub(crate) fn reserve_response(&self, size: usize) -> Result<Option<Reservation>, ErrorCode> {
        if size <= SMALL_RESPONSE_SIZE {
            return Ok(None);
        }
        let limit = (self.coordinator_memory_max() / 4).max(size);
        let reservation = self.budgets.coordinator_responses.try_reserve(size, limit);
        reservation.map(Some).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    /// Logs a warning from time to time while the state is near its limit: most responses cannot carry the reason for a
    /// rejection.
    pub(super) fn maybe_warn_of_coordinator_memory(&mut self, now: Now) {
        let (used, limit) = (self.budgets.coordinator_state.used(), self.coordinator_memory_max());
        if used > limit - limit / 10 && self.groups.next_memory_warning <= now.mono {
            self.groups.next_memory_warning = now.mono + WARNING_INTERVAL;
            tracing::warn!(
                used,
                limit,
                "coordinator state is near or above ottla.coordinator.memory.max.bytes; at the limit, new groups, members \
                 and transactional ids are rejected"
            );
        }
    }
}
