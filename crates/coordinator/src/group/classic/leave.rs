//! LeaveGroup for classic groups: members leave, or an administrator removes them.

use std::sync::Arc;

use super::super::consumer::ConsumerGroup;
use super::super::coordinator::{Done, GroupCoordinator, Shared};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::rebalances::RebalanceCause;
use super::{ClassicGroup, ClassicState};
use crate::host::RequestToken;
use crate::messages::{ErrorCode, LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse};

/// First version of LeaveGroup with a list of members, each with its own error code.
const MANY_MEMBERS_FROM: i16 = 3;

impl GroupCoordinator {
    /// Handles a LeaveGroup. If the group becomes empty, the response waits for that record. Source: Kafka
    /// `classicGroupLeave`.
    pub(in super::super) fn leave_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: LeaveGroupRequest,
    ) {
        let api_version = context.api_version;
        if self.groups.contains::<ConsumerGroup>(&request.group_id) {
            return self.leave_consumer_group_classic(token, api_version, request);
        }

        let Self { groups, shared, .. } = self;
        let identities = if api_version >= MANY_MEMBERS_FROM {
            request.members
        } else {
            vec![MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() }]
        };

        let mut group = groups.get_mut::<ClassicGroup>(&request.group_id);
        let mut has_any_left = false;
        let mut members = Vec::with_capacity(identities.len());
        for identity in identities {
            let left = match group.as_mut() {
                Some(group) => group.leave(shared, &identity),
                None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            };
            has_any_left |= left.is_ok();
            members.push(MemberResponse {
                member_id: identity.member_id,
                group_instance_id: identity.group_instance_id,
                error_code: left.err().unwrap_or(ErrorCode::NONE).into(),
            });
        }
        let response = GroupResponse::LeaveGroup(response(members, api_version));

        // One rebalance covers all members that have left.
        let record = match group {
            Some(group) if has_any_left => match group.state {
                ClassicState::Stable | ClassicState::CompletingRebalance => group.prepare_rebalance(shared),
                ClassicState::PreparingRebalance => group.maybe_complete_join(shared),
                ClassicState::Empty => None,
            },
            _ => None,
        };

        match record {
            None => self.shared.respond(token, response),
            Some(record) => self.write_group(record, Done::respond(token, api_version, response)),
        }
    }
}

/// Builds the response. Before version 3 the single member's error is the top-level error.
pub(in super::super) fn response(members: Vec<MemberResponse>, api_version: i16) -> LeaveGroupResponse {
    if api_version >= MANY_MEMBERS_FROM {
        return LeaveGroupResponse { members, ..LeaveGroupResponse::default() };
    }
    let error_code = members.first().map_or(ErrorCode::NONE.into(), |member| member.error_code);
    LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() }
}

impl ClassicGroup {
    /// Removes one member. An administrator may identify a static member by its instance id alone.
    fn leave(&mut self, shared: &mut Shared, identity: &MemberIdentity) -> Result<(), ErrorCode> {
        let member_id = &*identity.member_id;
        let group_instance_id = identity.group_instance_id.as_deref();
        let reason = identity.reason.as_deref();
        let by_instance = || group_instance_id.and_then(|id| self.static_members.get(id));

        let member_id: Arc<str> = if member_id.is_empty() {
            by_instance().cloned().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?
        } else if self.remove_pending(shared, member_id) {
            // A pending member id is not a member, but the caller starts a rebalance for it too.
            if matches!(self.state, ClassicState::Stable | ClassicState::CompletingRebalance) {
                self.record_rebalance(shared, RebalanceCause::MemberLeft, None, reason);
            }
            return Ok(());
        } else {
            self.validate_member(member_id, group_instance_id, None)?;
            member_id.into()
        };

        self.record_rebalance(shared, RebalanceCause::MemberLeft, Some(&member_id), reason);
        self.remove_member(shared, &member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        Ok(())
    }
}
