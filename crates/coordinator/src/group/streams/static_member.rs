//! Static members of a streams group. One that leaves temporarily keeps its tasks until its session expires,
//! and the next member with its instance id takes them over without a rebalance.
//!
//! Source: Kafka 4.4 `GroupMetadataManager.getOrMaybeCreateStaticStreamsGroupMember`.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::modern::{
    GroupMember, JOIN_EPOCH, LEAVE_STATIC_EPOCH, check_instance, check_same_instance, unreleased_instance,
};
use super::super::rebalances::RebalanceEvent;
use super::change::MemberMetadata;
use super::member::{CurrentAssignment, Member};
use super::tasks::ByKind;
use super::{Decision, StreamsGroup};
use crate::memory::{Growth, MemoryBudget};

impl StreamsGroup {
    /// Returns the member that a request names. Errors: it is unknown, or another one has `instance_id`.
    pub(super) fn known_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(&Arc<str>, &Member), ApiError> {
        match instance_id {
            None => self.member(member_id),
            Some(instance_id) => check_instance(self.owner(instance_id, member_id), member_id, instance_id),
        }
    }

    /// Returns the member with `instance_id`. `expected_id` is tried first; any other result takes
    /// O(members).
    fn owner(&self, instance_id: &str, expected_id: &str) -> Option<(&Arc<str>, &Member)> {
        let mut members = self.members.get_key_value(expected_id).into_iter().chain(&self.members);
        members.find(|(_, member)| member.metadata().instance_id.as_deref() == Some(instance_id))
    }
}

impl Decision<'_> {
    /// Gives a joining member the records of the departed member with `instance_id`, if there is one.
    ///
    /// Errors: another member has the instance id and has not left, the member has another instance id, or
    /// `budget` is exhausted.
    pub(super) fn maybe_replace_static(
        &mut self,
        member_id: &str,
        instance_id: &str,
        budget: &MemoryBudget,
    ) -> Result<(), ApiError> {
        if let Some(known) = self.group.members.get(member_id) {
            check_same_instance(member_id, instance_id, known.metadata().instance_id.as_deref())?;
        }

        let Some((old_id, old)) = self.group.owner(instance_id, member_id) else { return Ok(()) };

        // An owner that has not left keeps the instance id, but may itself join again.
        if old.epoch() != LEAVE_STATIC_EPOCH {
            let is_rejoining = &**old_id == member_id;
            return if is_rejoining {
                Ok(())
            } else {
                Err(unreleased_instance(member_id, instance_id, old_id))
            };
        }

        // The new member gets the metadata, the target and the tasks of the old one, so no task moves.
        let member_epoch = JOIN_EPOCH;
        let previous_member_epoch = JOIN_EPOCH;
        let current = CurrentAssignment { member_epoch, previous_member_epoch, ..old.current().clone() };
        let metadata = Arc::new(old.metadata().clone());
        let old_id = Arc::clone(old_id);
        let changes = self.replacement(&old_id, &member_id.into(), metadata, Arc::new(current));
        self.try_apply(changes, budget, Growth::Existing)?;

        self.rebalances.push(RebalanceEvent::static_replacement(&*self.group, member_id));
        Ok(())
    }
}

/// Returns the assignment of a static member that leaves temporarily. Its tasks get the assignment epoch 0,
/// so that its replacement can commit their offsets.
pub(super) fn departed_assignment(member: &Member) -> CurrentAssignment {
    let mut current = member.current().clone();
    current.assigned.active.values_mut().flat_map(|tasks| tasks.values_mut()).for_each(|epoch| *epoch = 0);
    CurrentAssignment { member_epoch: LEAVE_STATIC_EPOCH, pending_revocation: ByKind::default(), ..current }
}

/// Returns `true` if the assignor would see a difference between two versions of a member's metadata. A
/// restarted instance may have another host, client id or endpoint.
pub(super) fn affects_assignment(before: &MemberMetadata, after: &MemberMetadata) -> bool {
    (before.topology_epoch, &before.rack_id, &before.process_id, &before.client_tags)
        != (after.topology_epoch, &after.rack_id, &after.process_id, &after.client_tags)
}
