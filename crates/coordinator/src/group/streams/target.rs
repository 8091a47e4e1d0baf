//! Computation of a streams group's target assignment.
//! Source: Kafka `TargetAssignmentBuilder`, `GroupMetadataManager.maybeUpdateStreamsTargetAssignment`.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared};
use super::assignor::{self, AssignedMember, AssignedSubtopology};
use super::config::standby_replicas;
use super::tasks::{ByKind, Tasks};
use super::topology::{ConfiguredTopology, StatusCode};
use super::{Change, Decision, StreamsGroup};
use crate::journal::DECISION_SIZE_MAX;
use crate::memory::Growth;
use crate::messages::StreamsStatus;

impl Decision<'_> {
    /// Writes a new target assignment if the assignment epoch lags the group epoch. If the assignment is
    /// delayed, returns a status with the reason.
    pub(super) fn update_target(
        &mut self,
        shared: &Shared,
        configured: &ConfiguredTopology,
    ) -> Option<StreamsStatus> {
        let group = &*self.group;
        if group.initial_delay.is_set() {
            let detail = "Assignment delayed due to the configured initial rebalance delay.";
            return Some(StatusCode::AssignmentDelayed.with(detail));
        }

        if group.target.epoch >= group.epoch() {
            return None;
        }

        let now_ms = shared.now.wall.0;
        if !group.target.has_interval_elapsed(group.config.times.assignment_interval_ms, shared.now.wall) {
            let detail = "Assignment delayed due to the configured assignment interval.";
            return Some(StatusCode::AssignmentDelayed.with(detail));
        }

        // The client chooses the subtopology ids, which every member's target repeats. So check their size
        // before any copy is made.
        let epoch = group.epoch();
        if group.target_ids_size(configured) > DECISION_SIZE_MAX {
            let detail = "Assignment delayed because its records are too large.";
            return Some(StatusCode::AssignmentDelayed.with(detail));
        }

        let targets = group.compute_target(configured).into_iter();
        let targets = targets.map(|(id, target)| Change::Target(id, Some(Arc::new(target))));
        if let Err(error) = self.try_apply(targets, &shared.memory, Growth::Existing) {
            return Some(StatusCode::AssignmentDelayed.with(error.text()));
        }

        self.apply(Change::TargetEpoch(Some((epoch, now_ms.max(0)))));
        None
    }
}

impl StreamsGroup {
    /// Returns the estimated bytes of the subtopology ids in a target assignment, which repeats an id for
    /// each member with a task.
    fn target_ids_size(&self, configured: &ConfiguredTopology) -> usize {
        let copies = 1 + standby_replicas(self.metadata.last_assignment_configs.as_deref());
        let sizes = configured.task_counts.iter().map(|(id, count)| {
            id.len() * self.members.len().min(copies.saturating_mul(count.unsigned_abs() as usize))
        });
        sizes.sum()
    }

    /// Runs the assignor, and returns the targets that have changed. All targets are empty if the topology is
    /// not ready.
    fn compute_target(&self, configured: &ConfiguredTopology) -> Vec<(Arc<str>, ByKind<Tasks>)> {
        let assignments = if configured.is_ready() {
            let mut subtopologies: Vec<_> = self
                .topology
                .iter()
                .flat_map(|topology| &topology.subtopologies)
                .map(|subtopology| AssignedSubtopology {
                    id: &subtopology.subtopology_id,
                    task_count: configured.task_counts.get(&subtopology.subtopology_id).copied().unwrap_or(0),
                    is_stateful: !subtopology.state_changelog_topics.is_empty(),
                })
                .collect();
            subtopologies.sort_by_key(|subtopology| subtopology.id);

            let nothing = ByKind::default();
            let members = self.members.iter().map(|(id, member)| AssignedMember {
                process_id: member.process_id(),
                previous: self.target.members.get(id).map_or(&nothing, |target| target),
                stored: self.task_offsets.get(id).map_or(&[], |reported| reported.offsets.as_slice()),
            });
            let configs = self.metadata.last_assignment_configs.as_deref();
            assignor::assign(&subtopologies, &members.collect::<Vec<_>>(), standby_replicas(configs))
        } else {
            vec![ByKind::default(); self.members.len()]
        };
        self.target.changed(self.members.keys(), assignments)
    }
}

impl GroupCoordinator {
    /// Computes the target assignment when the initial rebalance delay ends.
    /// Source: Kafka `GroupMetadataManager.computeDelayedTargetAssignment`.
    pub(super) fn assign_after_delay(&mut self, group_id: &Arc<str>) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<StreamsGroup>(group_id) else { return };
        if group.is_empty() {
            return;
        }
        let Some(configured) = group.configured.clone() else { return };

        let mut decision = Decision::new(group);
        // There is no request to return the status to.
        let _ = decision.update_target(shared, &configured);
        let update = decision.into_update(None);
        if !update.records.is_empty() {
            self.write_update(update);
        }
    }
}
