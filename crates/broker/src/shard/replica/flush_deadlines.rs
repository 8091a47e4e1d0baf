//! The times at which `flush.ms` requires the partitions of a shard to be flushed.

use std::collections::BTreeSet;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

use super::partition::Partition;
use crate::shard::log_manager::Logs;

/// An index of a shard's partitions by their [`Partition::flush_deadline`].
///
/// Invariant: it has exactly one entry for each partition with a deadline, and no other. Only this type sets
/// the deadline of a partition.
#[derive(Debug, Default)]
pub(super) struct FlushDeadlines {
    deadlines: BTreeSet<(Monotonic, PartitionId)>,
}

impl FlushDeadlines {
    /// Returns the earliest deadline; never, if there is none.
    pub fn earliest(&self) -> Monotonic {
        self.deadlines.first().map_or(Monotonic::NEVER, |(deadline, _)| *deadline)
    }

    /// Schedules a flush of the partition at `deadline`, unless one is scheduled by then. `flush.ms` counts
    /// from the oldest record that is not flushed, so a later append must not postpone the flush.
    pub fn schedule(&mut self, partition: &mut Partition, deadline: Monotonic) {
        if partition.flush_deadline().is_some_and(|scheduled| scheduled <= deadline) {
            return;
        }

        self.cancel(partition);
        partition.set_flush_deadline(Some(deadline));
        self.deadlines.insert((deadline, partition.id()));
    }

    /// Removes the deadline of a partition, if it has one. Call it before the partition is dropped.
    pub fn cancel(&mut self, partition: &mut Partition) {
        let Some(deadline) = partition.set_flush_deadline(None) else { return };
        let was_indexed = self.deadlines.remove(&(deadline, partition.id()));
        debug_assert!(was_indexed, "a partition's flush deadline is not in the index");
    }

    /// Removes the earliest deadline if it has passed, and returns its partition.
    pub fn pop_due(&mut self, partitions: &mut Logs<Partition>, now: Monotonic) -> Option<PartitionId> {
        if self.earliest() > now {
            return None;
        }

        let (deadline, id) = self.deadlines.pop_first()?;
        let scheduled = partitions.get_mut(&id).and_then(|partition| partition.set_flush_deadline(None));
        debug_assert_eq!(
            scheduled,
            Some(deadline),
            "the index has another flush deadline than the partition"
        );
        Some(id)
    }
}
