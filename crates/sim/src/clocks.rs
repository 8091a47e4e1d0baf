//! Wall clocks that are wrong, and the check that they delete no record early
//! (docs/design/recovery.md#clocks).

use std::collections::BTreeMap;

use ottla_protocol::clock::TOLERANCE_MS;
use ottla_protocol::types::{Offset, PartitionId};

use crate::history::History;
use crate::kernel::Kernel;
use crate::machine::VOTERS_MAX;
use crate::process::Process;
use crate::workload::permanent_topics;
use crate::world::World;

/// Maximum error that all clocks may have at once, in milliseconds: less than half of the producer id
/// expiration time.
pub(crate) const COMMON_ERROR_MAX: i64 = 11 * 3_600_000;
const DAY_MS: u64 = 86_400_000;

impl World {
    /// Makes a wall clock jump. In a cluster, one node's clock may be wrong by more than the default
    /// retention of a week. It is always the same node, because a wrong majority is trusted.
    pub(crate) fn jump_clock(&mut self, index: usize) {
        let sim = &self.sim;
        if sim.nodes() >= VOTERS_MAX && sim.chance(500) {
            let error = sim.range(8 * DAY_MS, 30 * DAY_MS) as i64;
            let error = if sim.chance(250) { -error } else { error };
            let index = *self.unreliable_clock.get_or_insert(index);
            return self.set_wall_error(index, error);
        }

        let most = [2_000, 60_000, 3_600_000, COMMON_ERROR_MAX as u64][sim.index(4)];
        let error = sim.range(0, 2 * most) as i64 - most as i64;
        self.set_wall_error(index, error);
    }

    /// Sets the error of a wall clock, in milliseconds.
    pub(crate) fn set_wall_error(&mut self, index: usize, error: i64) {
        let machine = &mut self.machines[index];
        if let (Some(tiering), Some(process)) = (&mut self.tiering, &machine.process) {
            tiering.checker.observe(process, machine.wall_error);
        }
        machine.wall_error = error;

        // Two errors in opposite directions add up, and the rates of the monotonic clocks differ.
        self.context.history().may_suspend_expiry |= error.abs() > TOLERANCE_MS / 4;
        self.sim.log(|| format!("the clock of node {} is ahead by {error} ms", index + 1));
    }
}

/// Returns the log start offsets of a process's replicas of the topics whose true retention outlasts a run.
pub(crate) fn log_starts(sim: &Kernel, process: &Process) -> BTreeMap<PartitionId, Offset> {
    let kept = permanent_topics(sim);
    let is_kept = |id: PartitionId| {
        let topic = process.image().topics.by_id(id.topic_id);
        topic.is_some_and(|topic| kept.iter().any(|(name, _)| *name == &*topic.name))
    };
    let replicas = process.replica_statuses().filter(|status| is_kept(status.partition));
    replicas.map(|status| (status.partition, status.log_start_offset)).collect()
}

/// Checks the [`log_starts`] of a node whose clock is days ahead, before and after one of its steps.
pub(crate) fn check_retention(
    before: &BTreeMap<PartitionId, Offset>,
    after: &BTreeMap<PartitionId, Offset>,
    history: &mut History,
) {
    for (id, start) in after {
        if before.get(id).is_some_and(|previous| previous < start) {
            history
                .fail("no record is deleted before its retention time", format!("{id:?} starts at {start}"));
        }
    }
}
