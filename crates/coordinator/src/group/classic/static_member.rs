//! Replacement of a static member that rejoins with its instance id and no member id. Source: KIP-345,
//! KIP-814.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;

use super::super::coordinator::{Done, GroupCoordinator, Shared};
use super::super::error::{from_append, join_error, join_protocol_name};
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::super::snapshot::MemberLabel;
use super::join::Join;
use super::rebalance::EmptyGroupRecord;
use super::{ClassicGroup, ClassicState, Member, WaitingJoin};
use crate::journal::WriteResult;
use crate::messages::{ErrorCode, JoinGroupRequestProtocol, JoinGroupResponse};
use crate::timers::Timer;

/// First version of JoinGroup that can notify a returning leader that it must skip the assignment. Source:
/// KIP-814.
pub(in super::super) const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// A replacement in a stable group whose record is in flight: the pending JoinGroup and the state for a
/// rollback.
#[derive(Debug)]
pub(in super::super) struct StaticReplacement {
    group: Arc<str>,
    old_member_id: Arc<str>,
    new_member_id: Arc<str>,
    join: WaitingJoin,
    leader_before: String,
    protocols_before: Vec<JoinGroupRequestProtocol>,
    loaded_generation_before: Option<i32>,
    rebalance_timeout_ms_before: i32,
    session_timeout_ms_before: i32,
}

/// Returns `true` if a static member with an unknown id has `generation`, and so is newer than the owner of
/// its instance id, which the log has in `owner_generation`.
///
/// A replacement during a rebalance is logged only with the assignments, so a failover can lose it. The new
/// process must then join again. FENCED_INSTANCE_ID would end it, in favor of a process that is gone.
pub(in super::super) fn is_lost_replacement(generation: Option<i32>, owner_generation: i32) -> bool {
    generation.is_some_and(|generation| generation > owner_generation)
}

impl ClassicGroup {
    /// Returns `true` if a member has `instance_id`.
    pub(in super::super) fn has_instance(&self, instance_id: &str) -> bool {
        self.static_members.contains_key(instance_id)
    }

    /// Replaces `old_member_id` with `new_member_id`. Source: Kafka
    /// `updateStaticMemberThenRebalanceOrCompleteJoin`.
    pub(super) fn replace_static_member(
        &mut self,
        shared: &mut Shared,
        join: Join<'_>,
        old_member_id: &Arc<str>,
        new_member_id: &Arc<str>,
    ) -> EmptyGroupRecord {
        let leader_before = self.leader.as_deref().unwrap_or_default().to_owned();
        self.swap_static_member(shared, old_member_id, new_member_id);
        self.renew_session(shared, new_member_id);

        // Keep the previous values, so that the replacement can be rolled back if its record is rejected.
        let member = &self.members[new_member_id];
        let replacement = StaticReplacement {
            group: Arc::clone(&self.id),
            old_member_id: Arc::clone(old_member_id),
            new_member_id: Arc::clone(new_member_id),
            join: join.waiting(),
            leader_before,
            protocols_before: member.protocols.clone(),
            loaded_generation_before: member.loaded_generation,
            rebalance_timeout_ms_before: member.rebalance_timeout_ms,
            session_timeout_ms_before: member.session_timeout_ms,
        };

        let rebalance_timeout_ms = join.request.rebalance_timeout_ms;
        let session_timeout_ms = join.request.session_timeout_ms;
        self.update_member(new_member_id, join.request.protocols, rebalance_timeout_ms, session_timeout_ms);
        self.wait_in_join(shared, new_member_id, replacement.join);

        // A restart of a static member needs no rebalance, unless its protocols change the group's choice,
        // or the assignments are outdated.
        let keeps_generation = self.state == ClassicState::Stable
            && self.protocol_name.as_deref() == Some(&*self.select_protocol())
            && !self.is_outdated_by_restart(new_member_id, &replacement.protocols_before, join.topics);
        let mut event = if keeps_generation {
            RebalanceEvent::static_replacement(self, new_member_id)
        } else {
            RebalanceEvent::new(self, RebalanceCause::StaticMemberReplaced, Some(new_member_id))
        };
        // The member keeps the client id and the host of its first process, but the event must name the new
        // one.
        let instance_id = join.request.group_instance_id.as_deref();
        let context = join.context;
        event.member =
            Some(MemberLabel::new(new_member_id, instance_id, &context.client_id, &context.client_host));
        shared.rebalances.record(&self.id, event, shared.now.wall);

        match self.state {
            ClassicState::Stable if keeps_generation => {
                // The response waits until the new member id is committed.
                let record = self.to_record(&self.assignments());
                shared.write_group(record, Done::StaticReplaced(Some(Box::new(replacement))));
                None
            }
            // The leader may have received the old id, so the new id would get no assignment.
            ClassicState::Stable | ClassicState::CompletingRebalance => self.prepare_rebalance(shared),
            ClassicState::PreparingRebalance => self.maybe_complete_join(shared),
            ClassicState::Empty => unreachable!("an empty group has no static members"),
        }
    }

    /// Changes a member's id from `old_id` to `new_id`. Pending requests with the old id fail with
    /// FENCED_INSTANCE_ID.
    fn swap_static_member(&mut self, shared: &mut Shared, old_id: &Arc<str>, new_id: &Arc<str>) {
        self.fail_pending_join(shared, old_id, old_id, ErrorCode::FENCED_INSTANCE_ID);
        self.fail_pending_sync(shared, old_id, ErrorCode::FENCED_INSTANCE_ID);

        let Some(mut member) = self.members.remove(old_id) else { return };
        shared.timers.cancel(&mut member.session);

        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), Arc::clone(new_id));
        }
        if self.is_leader(old_id) {
            self.leader = Some(Arc::clone(new_id));
            self.has_leader_synced = false;
        }
        if self.pending_syncs.remove(old_id) {
            self.pending_syncs.insert(Arc::clone(new_id));
        }

        let member = Member { is_new: false, session: Timer::default(), ..member };
        self.members.insert(Arc::clone(new_id), member);
    }

    /// Returns the current assignment of every member.
    pub(super) fn assignments(&self) -> BTreeMap<Arc<str>, bytes::Bytes> {
        self.members.iter().map(|(id, member)| (Arc::clone(id), member.assignment.clone())).collect_map()
    }

    /// Builds the JoinGroup response of a member that joins a generation which already has its assignment.
    pub(in super::super) fn resumed_join_response(
        &self,
        member_id: &str,
        api_version: i16,
    ) -> JoinGroupResponse {
        JoinGroupResponse {
            skip_assignment: self.is_leader(member_id),
            ..self.join_response(member_id, api_version)
        }
    }

    /// Responds to the JoinGroup of a replacement whose record is committed.
    fn static_replaced(&mut self, shared: &mut Shared, replacement: &StaticReplacement) {
        let StaticReplacement { new_member_id, join, leader_before, .. } = replacement;
        if self.members.get(new_member_id).and_then(|member| member.waiting_join) != Some(*join) {
            // A rebalance has responded to the request in the meantime.
            return;
        }

        self.take_join(new_member_id);

        // The assignment of this generation exists, so a returning leader must not compute another.
        let response = if join.api_version >= SKIP_ASSIGNMENT_FROM {
            self.resumed_join_response(new_member_id, join.api_version)
        } else {
            // With the previous leader id and no members in the response, the client acts as a follower.
            JoinGroupResponse {
                leader: leader_before.clone(),
                members: Vec::new(),
                ..self.join_response(new_member_id, join.api_version)
            }
        };

        shared.respond_join(join.token, response);
        self.renew_session(shared, new_member_id);
    }

    /// Fails the JoinGroup of a replacement with `error`, and gives the member its old id and settings back.
    fn undo_static_replacement(
        &mut self,
        shared: &mut Shared,
        replacement: StaticReplacement,
        error: ErrorCode,
    ) {
        let StaticReplacement { new_member_id, old_member_id, join, .. } = &replacement;
        if self.members.get(new_member_id).and_then(|member| member.waiting_join) == Some(*join) {
            self.take_join(new_member_id);
            let response = JoinGroupResponse {
                generation_id: self.generation,
                protocol_type: self.protocol_type.clone(),
                protocol_name: join_protocol_name(self.protocol_name.as_deref(), join.api_version),
                leader: replacement.leader_before.clone(),
                ..join_error("", error, join.api_version)
            };
            shared.respond_join(join.token, response);
        }

        // The member may have been removed or replaced again while the record was in flight.
        if !self.members.contains_key(new_member_id) || self.members.contains_key(old_member_id) {
            return;
        }

        let old_member_id = Arc::clone(old_member_id);
        let new_member_id = Arc::clone(new_member_id);
        self.update_member(
            &new_member_id,
            replacement.protocols_before,
            replacement.rebalance_timeout_ms_before,
            replacement.session_timeout_ms_before,
        );
        if let Some(member) = self.members.get_mut(&new_member_id) {
            member.loaded_generation = replacement.loaded_generation_before;
        }
        self.swap_static_member(shared, &new_member_id, &old_member_id);
        self.renew_session(shared, &old_member_id);
    }
}

impl GroupCoordinator {
    /// Completes a replacement if its record is committed, and rolls it back otherwise.
    pub(in super::super) fn finish_static_replacement(
        &mut self,
        replacement: StaticReplacement,
        result: WriteResult,
    ) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<ClassicGroup>(&replacement.group) else { return };
        match result.error() {
            None => group.static_replaced(shared, &replacement),
            Some(error) => group.undo_static_replacement(shared, replacement, from_append(error)),
        }
    }
}
