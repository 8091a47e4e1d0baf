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
use crate::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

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
            self.fence_member::<StreamsGroup>(&group_id, &member_id, RebalanceCause::MemberLeft, reply);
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
}
