//! SyncGroup for classic groups: the leader sends the assignments, which are persisted and then returned to
//! the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;

use super::super::consumer::ConsumerGroup;
use super::super::coordinator::{Done, GroupCoordinator, Shared};
use super::super::error::{from_append, sync_error};
use super::super::interface::{GroupResponse, RequestContext};
use super::super::rebalances::RebalanceCause;
use super::rebalance::EmptyGroupRecord;
use super::{ClassicGroup, ClassicState};
use crate::host::RequestToken;
use crate::journal::WriteResult;
use crate::memory::{self, Growth};
use crate::messages::{ErrorCode, SyncGroupRequest, SyncGroupResponse};

/// The assignments of a generation whose record is in flight.
#[derive(Debug)]
pub(in super::super) struct Assignments {
    group: Arc<str>,
    generation: i32,
    by_member: BTreeMap<Arc<str>, Bytes>,
}

impl GroupCoordinator {
    /// Handles a SyncGroup, responding at once or when the assignments are committed. Source: Kafka
    /// `classicGroupSync`.
    pub(in super::super) fn sync_group(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: &SyncGroupRequest,
    ) {
        let consumer_group = self.groups.get::<ConsumerGroup>(&request.group_id);
        if consumer_group.is_some_and(|group| !group.is_empty()) {
            return self.sync_consumer_group(token, context.api_version, request);
        }

        let Self { groups, shared, topics, .. } = self;
        let group = groups.get_mut::<ClassicGroup>(&request.group_id);
        let Some(group) = group.filter(|group| group.state != ClassicState::Empty) else {
            return shared.respond_sync(token, sync_error(ErrorCode::UNKNOWN_MEMBER_ID));
        };

        let size = request.assignments.iter().map(|member| member.assignment.len()).sum();
        match group.validate_sync(request) {
            Err(error) => shared.respond_sync(token, sync_error(error)),
            Ok(()) if !shared.memory.admits(size, Growth::Existing) => {
                shared.respond_sync(token, sync_error(memory::EXHAUSTED));
            }
            Ok(()) if group.has_leader_missed_change(&request.member_id, topics) => {
                shared.respond_sync(token, sync_error(ErrorCode::REBALANCE_IN_PROGRESS));
                group.record_rebalance(shared, RebalanceCause::TopicsChanged, None, None);
                if let Some(record) = group.prepare_rebalance(shared) {
                    shared.write_group(record, Done::Nothing);
                }
            }
            Ok(()) => group.sync(shared, token, request),
        }
    }

    /// Handles the result of writing a generation's assignments. Does nothing if the group has since changed
    /// state or generation.
    pub(in super::super) fn finish_sync(&mut self, assignments: &Assignments, result: WriteResult) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<ClassicGroup>(&assignments.group) else { return };
        if group.state != ClassicState::CompletingRebalance || group.generation != assignments.generation {
            return;
        }

        let record = match result.error() {
            None => {
                group.assign(shared, &assignments.by_member);
                None
            }
            Some(error) => {
                group.fail_pending_syncs(shared, from_append(error));
                group.record_rebalance(shared, RebalanceCause::WriteFailed, None, None);
                group.rebalance(shared)
            }
        };

        if let Some(record) = record {
            self.write_group(record, Done::Nothing);
        }
    }
}

impl ClassicGroup {
    fn validate_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.validate_member(
            &request.member_id,
            request.group_instance_id.as_deref(),
            Some(request.generation_id),
        )?;
        self.validate_generation(&request.member_id, request.generation_id)?;

        let differs =
            |requested: &Option<String>, ours: &Option<String>| requested.is_some() && requested != ours;
        if differs(&request.protocol_type, &self.protocol_type) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if !differs(&request.protocol_name, &self.protocol_name) {
            return Ok(());
        }

        // Before a downgrade, the consumer group has named each member's own first protocol. Such a member
        // learns the selected one by joining again. INCONSISTENT_GROUP_PROTOCOL would be fatal for its
        // client.
        // A loaded member may be one too, because the log does not show a downgrade.
        let member = self.members.get(request.member_id.as_str());
        if member.is_some_and(|member| member.downgraded_epoch.or(member.loaded_generation).is_some()) {
            Err(ErrorCode::REBALANCE_IN_PROGRESS)
        } else {
            Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
        }
    }

    /// Handles a valid SyncGroup. Only the leader's contains assignments.
    fn sync(&mut self, shared: &mut Shared, token: RequestToken, request: &SyncGroupRequest) {
        let member_id = request.member_id.as_str();
        match self.state {
            ClassicState::PreparingRebalance => {
                shared.respond_sync(token, sync_error(ErrorCode::REBALANCE_IN_PROGRESS));
            }
            ClassicState::Stable => {
                self.has_synced(shared, member_id);
                self.renew_session(shared, member_id);
                shared.respond_sync(token, self.sync_response(member_id));
            }
            ClassicState::CompletingRebalance => {
                // The client has abandoned any earlier pending SyncGroup.
                self.fail_pending_sync(shared, member_id, ErrorCode::REBALANCE_IN_PROGRESS);
                if let Some(member) = self.members.get_mut(member_id) {
                    member.waiting_sync = Some(token);
                }
                self.has_synced(shared, member_id);

                // All members, including the leader, get their responses when this record is committed.
                if self.is_leader(member_id) {
                    let by_member = self.assignments_from(request);
                    let record = self.to_record(&by_member);
                    let group = Arc::clone(&self.id);
                    let assignments = Assignments { group, generation: self.generation, by_member };
                    shared.write_group(record, Done::Synced(assignments));
                }
            }
            ClassicState::Empty => unreachable!("an empty group has no valid member"),
        }
    }

    /// Notes that the member has sent SyncGroup, and stops the sync timer if it was the last.
    fn has_synced(&mut self, shared: &mut Shared, member_id: &str) {
        if self.is_leader(member_id) {
            self.has_leader_synced = true;
        }

        self.pending_syncs.remove(member_id);
        if self.pending_syncs.is_empty() {
            shared.timers.cancel(&mut self.sync_timer);
        }
    }

    /// Returns the leader's assignment for each member. Omitted members get an empty one, and unknown members
    /// are dropped.
    fn assignments_from(&self, request: &SyncGroupRequest) -> BTreeMap<Arc<str>, Bytes> {
        let mut by_member = self.members.keys().map(|id| (Arc::clone(id), Bytes::new())).collect_map();
        for assignment in &request.assignments {
            if let Some(assigned) = by_member.get_mut(assignment.member_id.as_str()) {
                *assigned = assignment.assignment.clone();
            }
        }
        by_member
    }

    /// Applies the committed assignments, responds to pending SyncGroup requests and moves the group to
    /// Stable.
    fn assign(&mut self, shared: &mut Shared, by_member: &BTreeMap<Arc<str>, Bytes>) {
        for (member_id, member) in &mut self.members {
            member.assignment = by_member.get(member_id).cloned().unwrap_or_default();
            member.update_memory();
        }

        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            let response = self.sync_response(&member_id);
            self.complete_sync(shared, &member_id, response);
        }

        self.transition_to(ClassicState::Stable, shared.now.wall);
    }

    /// Fails all pending SyncGroup requests with `error`.
    pub(super) fn fail_pending_syncs(&mut self, shared: &mut Shared, error: ErrorCode) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.fail_pending_sync(shared, &member_id, error);
        }
    }

    fn sync_response(&self, member_id: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            error_code: ErrorCode::NONE.into(),
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: self
                .members
                .get(member_id)
                .map_or_else(Bytes::new, |member| member.assignment.clone()),
            ..SyncGroupResponse::default()
        }
    }

    /// Fails a member's pending SyncGroup, if there is one.
    pub(super) fn fail_pending_sync(&mut self, shared: &mut Shared, member_id: &str, error: ErrorCode) {
        self.complete_sync(shared, member_id, sync_error(error));
    }

    fn complete_sync(&mut self, shared: &mut Shared, member_id: &str, response: SyncGroupResponse) {
        let waiting = self.members.get_mut(member_id).and_then(|member| member.waiting_sync.take());
        if let Some(token) = waiting {
            shared.respond_sync(token, response);
            // The session timer may have expired, without effect, while the member waited.
            self.renew_session(shared, member_id);
        }
    }

    /// Handles the expiry of the sync timer: removes members that have not sent SyncGroup.
    /// Source: Kafka `expirePendingSync`.
    pub(super) fn end_sync_phase(&mut self, shared: &mut Shared) -> EmptyGroupRecord {
        let is_waiting = matches!(self.state, ClassicState::CompletingRebalance | ClassicState::Stable);
        if !is_waiting || self.sync_generation != self.generation || self.pending_syncs.is_empty() {
            return None;
        }

        for member_id in std::mem::take(&mut self.pending_syncs) {
            self.record_rebalance(shared, RebalanceCause::SyncTimeout, Some(&member_id), None);
            self.remove_member(shared, &member_id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.prepare_rebalance(shared)
    }
}

impl Shared {
    fn respond_sync(&mut self, token: RequestToken, response: SyncGroupResponse) {
        self.respond(token, GroupResponse::SyncGroup(response));
    }
}
