//! Removal of members from a consumer group, because they leave or time out.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::collect::CollectTree;

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::modern::{GroupUpdate, LEAVE_STATIC_EPOCH};
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::change::OwnChange;
use super::describe::GROUP_TYPE;
use super::member::{CurrentAssignment, HeldPartitions, Member};
use super::{Change, ConsumerGroup, Decision};
use crate::host::RequestToken;
use crate::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

impl GroupCoordinator {
    /// Handles a heartbeat that leaves the group. Source: Kafka `GroupMetadataManager.consumerGroupLeave`.
    pub(super) fn leave_consumer_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let group_id = &request.group_id;
        let Some(group) = self.groups.get_mut::<ConsumerGroup>(group_id) else {
            return Err(self.groups.not_found(group_id, GROUP_TYPE));
        };
        let (member_id, member) = match &request.instance_id {
            None => group.member(&request.member_id)?,
            Some(instance_id) => group.known_static_member(&request.member_id, instance_id)?,
        };
        let member_id = Arc::clone(member_id);

        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(member_id.to_string()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        };
        let response = GroupResponse::ConsumerGroupHeartbeat(response);
        let reply = Some(Reply { token, api_version: context.api_version, response });

        if request.member_epoch != LEAVE_STATIC_EPOCH || request.instance_id.is_none() {
            let event = RebalanceEvent::new(group, RebalanceCause::MemberLeft, Some(&member_id));
            let group = Arc::clone(&group.id);
            self.fence_members(&group, &[member_id], vec![event], reply);
            return Ok(());
        }

        // A static member that leaves temporarily stays in the group, so that its restart moves no partition.
        let current = static_leave_assignment(member);
        let mut decision = Decision::new(group);
        decision.apply(Change::Current(member_id, Some(Arc::new(current))));
        let update = decision.into_update(reply);
        self.write_update(update);
        Ok(())
    }

    /// Removes `members`, for the causes in `rebalances`. The group is downgraded if only classic members
    /// remain. Source: Kafka `GroupMetadataManager.consumerGroupFenceMembers`.
    pub(in super::super) fn fence_members(
        &mut self,
        group_id: &Arc<str>,
        members: &[Arc<str>],
        rebalances: Vec<RebalanceEvent>,
        reply: Option<Reply>,
    ) {
        let Self { groups, shared, topics, .. } = self;
        let Some(group) = groups.get_mut::<ConsumerGroup>(group_id) else { return };
        if !members.is_empty() && group.may_downgrade_without(members, &shared.config) {
            return self.downgrade_without(group_id, members, rebalances, reply);
        }

        let mut decision = Decision::new(group);
        decision.rebalances = rebalances;
        if !members.is_empty() {
            let mut regexes = BTreeSet::new();
            for member_id in members {
                let regex = decision.group.members.get(member_id).and_then(Member::regex);
                if let Some(regex) = regex {
                    regexes.insert(regex.to_owned());
                }
                decision.remove_member(shared, member_id);
            }

            // Delete the resolution of each expression that has lost its last subscriber.
            for regex in regexes {
                if !decision.group.subscribed_regexes.contains_key(&regex) {
                    decision.apply(Change::Own(OwnChange::Regex(regex.into(), None)));
                }
            }

            decision.finish_removals(topics);
        }

        let update = decision.into_update(reply);
        self.write_update(update);
    }

    /// Deletes an empty consumer group, so that a classic group with the same id can be created.
    pub(in super::super) fn delete_empty_consumer_group(&mut self, group_id: &str) {
        let Some(mut group) = self.groups.remove::<ConsumerGroup>(group_id) else { return };
        group.cancel_timers(&mut self.shared);
        let update = GroupUpdate { records: group.tombstones(), ..GroupUpdate::new(&group.id, None) };
        self.write_update(GroupUpdate { removed: Some(Box::new(group)), ..update });
    }
}

/// Returns the current assignment of a static member that leaves temporarily. It keeps its partitions, with
/// assignment epoch 0 so that its replacement can commit them.
/// Source: Kafka `consumerGroupStaticMemberGroupLeave`.
fn static_leave_assignment(member: &Member) -> CurrentAssignment {
    let assigned: HeldPartitions = member
        .current()
        .assigned
        .iter()
        .map(|(topic, partitions)| (*topic, partitions.keys().map(|partition| (*partition, 0)).collect()))
        .collect_map();
    CurrentAssignment {
        member_epoch: LEAVE_STATIC_EPOCH,
        assigned,
        pending_revocation: HeldPartitions::new(),
        ..member.current().clone()
    }
}
