//! Computation of a share group's target assignment, which members receive without reconciliation.
//! Source: Kafka `GroupMetadataManager.maybeUpdateTargetAssignment`, `ShareGroupAssignmentBuilder`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;

use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::assignor::{AssignedMember, assign};
use super::change::new_epoch;
use super::change::{Change, CurrentAssignment};
use super::{Decision, Member, Partitions, ShareGroup};
use crate::memory::{Growth, MemoryBudget};

impl ShareGroup {
    /// Returns `true` if the assigned partitions of a subscribed topic differ from its initialized
    /// partitions.
    /// Source: Kafka `GroupMetadataManager.initializedAssignmentPending`.
    pub(super) fn has_unassigned(&self, topics: &TopicsView) -> bool {
        if self.is_empty() {
            return false;
        }
        let Some(state) = self.state_partitions.as_deref() else { return false };

        let mut assigned = Partitions::new();
        for (topic, partitions) in self.target.members.values().flat_map(|target| target.iter()) {
            assigned.entry(*topic).or_default().extend(partitions);
        }

        // The names are resolved in the image, as for the assignor. A topic in the trash is still initialized
        // under its old name, but no target assignment can contain it.
        let mut subscribed = self.subscribed_topics().into_iter().filter_map(|name| topics.topic(name));
        subscribed.any(|topic| {
            let Some(initialized) = state.initialized.get(&topic.id) else { return false };
            assigned.get(&topic.id) != Some(&initialized.partitions)
        })
    }
}

impl Member {
    /// Returns the ids of the existing topics that the member subscribes to.
    fn topic_ids(&self, topics: &TopicsView) -> BTreeSet<TopicId> {
        self.topics().iter().filter_map(|name| Some(topics.topic(name)?.id)).collect_set()
    }
}

impl Decision<'_> {
    /// Bumps the group epoch if `is_changed` is set or the metadata hash has changed. Returns `true` if it
    /// did.
    pub(super) fn update_epoch(&mut self, is_changed: bool, topics: &mut TopicsView) -> bool {
        let subscribed = || self.group.subscribed_topics().into_iter();
        let may_have_changed =
            self.group.checked_topics.is_none_or(|version| topics.has_changed(subscribed(), version));
        if !is_changed && !may_have_changed {
            self.group.checked_topics = Some(topics.version());
            return false;
        }

        let hash = topics.hash(subscribed());
        let is_changed = is_changed || hash != self.group.metadata_hash;
        if is_changed {
            self.add_default_cause(RebalanceCause::TopicsChanged);
            let epoch = self.group.group_epoch.saturating_add(1);
            self.apply(new_epoch(epoch, hash));
        }

        self.group.checked_topics = Some(topics.version());
        is_changed
    }

    /// Writes a new target assignment if the assignment epoch lags the group epoch and the assignment
    /// interval has elapsed.
    pub(super) fn update_target(&mut self, now: Timestamp, topics: &TopicsView, budget: &MemoryBudget) {
        let group = &*self.group;
        let is_due = group.target.has_interval_elapsed(group.times.assignment_interval_ms, now);
        if group.target.epoch >= group.group_epoch || !is_due {
            return;
        }

        let nothing = Partitions::new();
        let members = group.members.iter().map(|(id, member)| AssignedMember {
            topics: member.topic_ids(topics),
            assigned: group.target.members.get(id).map_or(&nothing, |target| target),
        });
        let targets = assign(&group.initialized(), &members.collect::<Vec<_>>());
        let changed = group.target.changed(group.members.keys(), targets);

        let epoch = group.group_epoch;
        let targets = changed.into_iter().map(|(id, target)| Change::Target(id, Some(Arc::new(target))));
        // Without memory the members keep the previous target, and a later heartbeat tries again.
        if self.try_apply(targets, budget, Growth::Existing).is_ok() {
            self.apply(Change::TargetEpoch(Some((epoch, now.0.max(0)))));
        }
    }

    /// Makes a member's target its current assignment. Partitions are shared, so no revocation is needed.
    pub(super) fn apply_target(
        &mut self,
        member_id: &Arc<str>,
        has_subscription_changed: bool,
        topics: &TopicsView,
    ) {
        let Some(member) = self.group.members.get(member_id) else { return };
        let current = member.current();
        let target_epoch = self.group.target.epoch;
        let is_behind = current.member_epoch != target_epoch;
        if !is_behind && !has_subscription_changed {
            return;
        }

        let subscribed = member.topic_ids(topics);
        let target =
            self.group.target.members.get(member_id).map(|target| (**target).clone()).unwrap_or_default();
        let assigned = target.into_iter().filter(|(topic, _)| subscribed.contains(topic)).collect_map();
        let next = if is_behind {
            CurrentAssignment {
                member_epoch: target_epoch,
                previous_member_epoch: current.member_epoch,
                assigned,
            }
        } else {
            CurrentAssignment { assigned, ..current.clone() }
        };

        if next != current {
            self.apply(Change::Current(Arc::clone(member_id), Some(Arc::new(next))));
        }
    }
}
