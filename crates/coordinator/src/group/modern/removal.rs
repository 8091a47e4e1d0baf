//! Removal and replacement of the members of a modern group.
//! Source: Kafka `GroupMetadataManager.consumerGroupFenceMembers` and its variants.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Reply, Shared};
use super::super::rebalances::RebalanceCause;
use super::super::topics::TopicsView;
use super::{Change, Decision, ModernGroup};

impl GroupCoordinator {
    /// Removes a member, and sends `reply` when that is committed.
    pub(in super::super) fn fence_member<G: ModernGroup>(
        &mut self,
        group_id: &str,
        member_id: &Arc<str>,
        cause: RebalanceCause,
        reply: Option<Reply>,
    ) {
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<G>(group_id) else { return };

        let mut decision = Decision::new(group);
        decision.add_cause(cause, Some(member_id));
        decision.remove_member(shared, member_id);
        decision.finish_removals(topics);

        let update = decision.into_update(reply);
        self.write_update(update);
    }
}

impl<G: ModernGroup> Decision<'_, G> {
    /// Writes the tombstones of a member, and stops its timers. [`Self::finish_removals`] must follow.
    pub(in super::super) fn remove_member(&mut self, shared: &mut Shared, member_id: &Arc<str>) {
        self.group.parts().timers.cancel_member(shared, member_id);
        for tombstone in Change::member_tombstones(member_id) {
            self.apply(tombstone);
        }
    }

    /// Starts a new group epoch, which makes a later heartbeat compute a target without the removed members.
    pub(in super::super) fn finish_removals(&mut self, topics: &mut TopicsView) {
        let epoch = self.group.current_epoch().saturating_add(1);
        let metadata = self.group.metadata_with_epoch(epoch, topics);
        self.apply(Change::Group(Some(Arc::new(metadata))));

        // An empty group gets no heartbeat, so its empty target is complete at once. Without a timestamp, the
        // assignment interval does not delay its next member (KAFKA-20442).
        if self.group.members().is_empty() {
            self.apply(Change::TargetEpoch(Some((epoch, 0))));
        }
    }

    /// Returns the changes with which the static member `new_id` takes over the target of `old_id`, so that
    /// nothing moves. It gets `metadata` and `current`.
    pub(in super::super) fn replacement(
        &mut self,
        old_id: &Arc<str>,
        new_id: &Arc<str>,
        metadata: Arc<G::MemberMetadata>,
        current: Arc<G::Current>,
    ) -> impl Iterator<Item = Change<G>> + use<G> {
        let added = [
            Change::Member(Arc::clone(new_id), Some(metadata)),
            Change::Target(Arc::clone(new_id), Some(self.group.parts().target.get(old_id))),
            Change::Current(Arc::clone(new_id), Some(current)),
        ];
        Change::member_tombstones(old_id).into_iter().chain(added)
    }
}
