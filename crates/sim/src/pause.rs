//! The invariant that a leader which was replaced during a pause accepts no record
//! (docs/design/membership.md#leases).
//!
//! With `acks=1`, an append is acknowledged at once, and the new leader then discards it. Other faults may
//! lose such records too, so the history cannot tell. The checker watches the leader's log instead.

use ottla_broker::shard::ReplicaStatus;

use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;
use crate::workload::EVENTS;
use crate::world::World;

/// The shortest pause that a broker must notice, in nanoseconds.
const PAUSE_MIN: u64 = 600 * MS;
/// Time after a pause for which every leader waits for a confirmation, in nanoseconds. Some continue without
/// one after that, because the cluster may have no quorum.
const CONFIRMATION_WAIT: u64 = 2 * SECOND;

/// A leadership that ended while its process was paused.
pub struct StaleLeader {
    machine: usize,
    incarnation: u64,
    /// The replica at the end of the pause.
    status: ReplicaStatus,
    paused_at: u64,
    resumed_at: u64,
}

impl World {
    /// Records the start or the end of a pause, when a thread of a process is due.
    pub(crate) fn track_pause(&mut self, index: usize, incarnation: u64) {
        let machine = &mut self.machines[index];
        let Some(process) = &mut machine.process else { return };
        if process.incarnation() != incarnation {
            return;
        }

        if machine.paused_until > self.sim.now() {
            process.paused_at.get_or_insert(self.sim.now());
        } else if let Some(paused_at) = process.paused_at.take() {
            self.on_resume(index, paused_at);
        }
    }

    /// Records the leaderships that a node has lost during the pause that ends now.
    fn on_resume(&mut self, index: usize, paused_at: u64) {
        let resumed_at = self.sim.now();
        let Some(process) = &self.machines[index].process else { return };
        let Some(image) = self.checker.committed_image() else { return };
        // Only producers append to this topic: it has no transaction markers.
        let Some(topic) = image.topics.by_name(EVENTS) else { return };

        // In a standby, the mirror appends. It acknowledges nothing, and copies discarded records again.
        if process.image().configs.mirror_topics().contains_key(EVENTS) {
            return;
        }

        // A fence shows that the lease has ended, unless the broker has requested it or has a twin.
        let is_fenced = image.cluster.broker(broker_id(index)).is_some_and(|broker| broker.fenced);
        let has_lost_lease = is_fenced && !process.is_stopping && self.operator.twin.is_none();
        if !has_lost_lease || resumed_at < paused_at + PAUSE_MIN {
            return;
        }

        for status in process.replica_statuses() {
            if status.is_leader
                && status.partition.topic_id == topic.id
                && self.is_known_as_stale(index, &status)
            {
                self.sim.log(|| {
                    format!("node {} resumes as a replaced leader of {EVENTS}: {status:?}", index + 1)
                });
                self.context.history().count("replaced leaders resumed", 1);
                let incarnation = process.incarnation();
                self.stale_leaders.push(StaleLeader {
                    machine: index,
                    incarnation,
                    status,
                    paused_at,
                    resumed_at,
                });
            }
        }
    }

    /// Returns `true` if all other nodes know of a later leader. A follower that does not would confirm the
    /// stale one with its fetches.
    fn is_known_as_stale(&self, index: usize, stale: &ReplicaStatus) -> bool {
        self.present().filter(|(other, _)| *other != index).all(|(_, machine)| {
            let Some(process) = &machine.process else { return false };
            let Some(state) = process.image().topics.partition(stale.partition) else { return false };
            let has_successor = state.leader_epoch > stale.leader_epoch
                && state.has_leader()
                && state.leader != broker_id(index);

            let mut replicas =
                process.replica_statuses().filter(|status| status.partition == stale.partition);
            has_successor && replicas.all(|status| status.leader_epoch == state.leader_epoch)
        })
    }

    /// Checks that a node has appended nothing in the leader epochs that ended during its last pause.
    pub(crate) fn check_stale_leaders(&mut self, index: usize) {
        let sim = &self.sim;
        self.stale_leaders
            .retain(|stale| sim.now() < stale.resumed_at + sim.on_fastest_clock(CONFIRMATION_WAIT));
        let Some(process) = &self.machines[index].process else { return };

        for stale in &self.stale_leaders {
            if stale.machine != index || stale.incarnation != process.incarnation() {
                continue;
            }

            let ReplicaStatus { partition, leader_epoch, log_end_offset, .. } = stale.status;
            let Some(status) = process.replica_statuses().find(|status| status.partition == partition) else {
                continue;
            };

            if status.leader_epoch == leader_epoch && status.log_end_offset > log_end_offset {
                let detail = format!(
                    "node {} appended {log_end_offset}..{} to {EVENTS}-{} in the ended epoch {leader_epoch}, {} ms \
                     after a pause of {} ms; with acks=1 such records are acknowledged and lost",
                    index + 1,
                    status.log_end_offset,
                    partition.partition,
                    (sim.now() - stale.resumed_at) / MS,
                    (stale.resumed_at - stale.paused_at) / MS
                );
                self.context
                    .history()
                    .fail("a leader that was replaced during a pause accepts no record", detail);
            }
        }
    }
}
