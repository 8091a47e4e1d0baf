//! Static members of a consumer group: lookup by instance id, and replacement.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::classic::is_lost_replacement;
use super::super::error::unknown_member;
use super::super::modern::{
    GroupMember, JOIN_EPOCH, LEAVE_STATIC_EPOCH, check_instance, check_same_instance, unreleased_instance,
};
use super::super::rebalances::RebalanceEvent;
use super::member::{CurrentAssignment, Member};
use super::{ConsumerGroup, Decision};

impl ConsumerGroup {
    /// Returns `true` if `member_id` owns `instance_id` in the consumer protocol, and has not left. Such a
    /// member joins again after a lost response or FENCED_MEMBER_EPOCH, as a dynamic one does. Kafka 4.3
    /// responds with UNRELEASED_INSTANCE_ID, which is fatal for its consumer.
    pub(super) fn is_held_by(&self, instance_id: &str, member_id: &str) -> bool {
        self.static_member(instance_id).is_some_and(|(id, member)| {
            &**id == member_id && member.classic().is_none() && member.epoch() != LEAVE_STATIC_EPOCH
        })
    }

    /// Returns the member with `instance_id`. Errors: UNKNOWN_MEMBER_ID if there is none, FENCED_INSTANCE_ID
    /// if its id is not `member_id`.
    pub(super) fn known_static_member(
        &self,
        member_id: &str,
        instance_id: &str,
    ) -> Result<(&Arc<str>, &Member), ApiError> {
        check_instance(self.static_member(instance_id), member_id, instance_id)
    }

    /// Like [`Self::known_static_member`], for a classic member whose last generation is `generation`.
    pub(super) fn known_classic_static_member(
        &self,
        member_id: &str,
        instance_id: &str,
        generation: i32,
    ) -> Result<(&Arc<str>, &Member), ApiError> {
        if let Some((id, owner)) = self.static_member(instance_id)
            && &**id != member_id
            && is_lost_replacement(Some(generation), owner.epoch())
        {
            return Err(unknown_member(&self.id, member_id));
        }
        self.known_static_member(member_id, instance_id)
    }
}

impl Decision<'_> {
    /// Joins a static member, replacing the previous owner of `instance_id`. `is_classic` is set for a
    /// JoinGroup.
    /// Source: Kafka `getOrMaybeSubscribeStaticConsumerGroupMember`.
    pub(super) fn join_static(
        &mut self,
        member_id: Arc<str>,
        instance_id: &str,
        is_classic: bool,
    ) -> Result<(Arc<str>, Member), ApiError> {
        if let Some(known) = self.group.members.get(&member_id) {
            check_same_instance(&member_id, instance_id, known.metadata().instance_id.as_deref())?;
        }

        let Some((old_id, old)) = self.group.static_member(instance_id) else {
            return Ok((member_id, Member::default()));
        };

        // In the consumer protocol the previous owner must leave first, to release the instance id.
        if !is_classic && old.classic().is_none() && old.epoch() != LEAVE_STATIC_EPOCH {
            return Err(unreleased_instance(&member_id, instance_id, old_id));
        }

        let old_id = Arc::clone(old_id);
        let old = old.clone();

        // The new member gets the metadata, the target and the partitions of the old one, so no partition
        // moves.
        let current = CurrentAssignment {
            member_epoch: JOIN_EPOCH,
            previous_member_epoch: JOIN_EPOCH,
            ..old.current().clone()
        };
        let metadata = Arc::new(old.metadata().clone());
        let current = Arc::new(current);
        let new = Member { metadata: Some(Arc::clone(&metadata)), current: Some(Arc::clone(&current)) };
        for change in self.replacement(&old_id, &member_id, metadata, current) {
            self.apply(change);
        }

        self.rebalances.push(RebalanceEvent::static_replacement(&*self.group, &member_id));
        Ok((member_id, new))
    }
}
