//! Removal of members from a streams group, because they leave or time out.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::{GroupResponse, RequestContext, StreamsHeartbeat};
use super::super::modern::LEAVE_STATIC_EPOCH;
use super::super::rebalances::RebalanceCause;
use super::describe::GROUP_TYPE;
use super::static_member::departed_assignment;
use super::{Change, Decision, StreamsGroup};
use crate::host::RequestToken;
use crate::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsGroupMetadataValue,
};

impl GroupCoordinator {
    /// Handles a heartbeat that leaves the group. Source: Kafka `GroupMetadataManager.streamsGroupLeave`.
    pub(super) fn leave_streams_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let group_id = request.group_id.as_str();
        let Some(group) = self.groups.get_mut::<StreamsGroup>(group_id) else {
            return Err(self.groups.not_found(group_id, GROUP_TYPE));
        };

        // A member that has been removed can still shut down the others. An empty group would keep the
        // request for the next run of the application, so it ignores the request.
        if request.shutdown_application && !group.is_empty() && group.shutdown_requested_by.is_none() {
            group.shutdown_requested_by = Some(request.member_id.as_str().into());
        }

        let (member_id, member) = group.known_member(&request.member_id, request.instance_id.as_deref())?;
        let member_id = Arc::clone(member_id);

        let response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            ..StreamsGroupHeartbeatResponse::default()
        };
        let response = StreamsHeartbeat { response, missing_topics: Vec::new() };
        let response = GroupResponse::StreamsGroupHeartbeat(Box::new(response));
        let group_id = Arc::clone(&group.id);
        let reply = Some(Reply { token, api_version: context.api_version, response });

        if request.member_epoch != LEAVE_STATIC_EPOCH {
            self.fence_streams_member(&group_id, &member_id, RebalanceCause::MemberLeft, reply);
            return Ok(());
        }

        // A static member that leaves temporarily stays in the group, so that its restart moves no task.
        let current = departed_assignment(member);
        let mut decision = Decision::new(group);
        decision.apply(Change::Current(member_id, Some(Arc::new(current))));
        let update = decision.into_update(reply);
        self.write_update(update);
        Ok(())
    }

    /// Removes a member. Source: Kafka `GroupMetadataManager.streamsGroupFenceMember`.
    pub(in super::super) fn fence_streams_member(
        &mut self,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
        cause: RebalanceCause,
        reply: Option<Reply>,
    ) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<StreamsGroup>(group_id) else { return };
        group.timers.cancel_member(shared, member_id);

        let mut decision = Decision::new(group);
        decision.add_cause(cause, Some(member_id));
        decision.apply(Change::Current(Arc::clone(member_id), None));
        decision.apply(Change::Target(Arc::clone(member_id), None));
        decision.apply(Change::Member(Arc::clone(member_id), None));

        // The new epoch makes a later heartbeat compute a target assignment without this member.
        let metadata = &decision.group.metadata;
        let epoch = metadata.epoch.saturating_add(1);
        let metadata = StreamsGroupMetadataValue { epoch, ..(**metadata).clone() };
        decision.apply(Change::Group(Some(Arc::new(metadata))));

        // An empty group has no heartbeats, so its empty target is complete at once. The time 0 lets the next
        // member get its assignment without waiting for the assignment interval.
        if decision.group.is_empty() {
            decision.apply(Change::TargetEpoch(Some((epoch, 0))));
        }

        let update = decision.into_update(reply);
        self.write_update(update);
    }
}
