//! Adding, updating and removing members of a classic group, with the derived counts, leader and timers.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::coordinator::{Shared, TimerKey};
use super::super::error::join_error;
use super::super::interface::GroupResponse;
use super::memory::pending_size;
use super::{ClassicGroup, Member, PENDING_MEMBERS_MAX, WaitingJoin};
use crate::host::RequestToken;
use crate::memory::adjust;
use crate::messages::{ErrorCode, JoinGroupRequestProtocol, JoinGroupResponse};

impl ClassicGroup {
    /// Adds a member. The first member sets the group's protocol type and becomes the leader.
    pub(super) fn add_member(
        &mut self,
        shared: &mut Shared,
        member_id: &Arc<str>,
        mut member: Member,
        protocol_type: &str,
    ) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
            self.update_memory();
        }

        member.update_memory();
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), Arc::clone(member_id));
        }
        self.leader.get_or_insert_with(|| Arc::clone(member_id));
        count_protocols(&mut self.protocol_counts, &member);
        self.waiting_joins += usize::from(member.waiting_join.is_some());

        self.remove_pending(shared, member_id);
        let replaced = self.members.insert(Arc::clone(member_id), member);
        assert!(replaced.is_none(), "a member is added once");
    }

    /// Removes a member and fails its pending requests with `error`. If it was the leader, another member
    /// takes over.
    pub(super) fn remove_member(&mut self, shared: &mut Shared, member_id: &str, error: ErrorCode) {
        self.fail_pending_join(shared, member_id, "", error);
        self.fail_pending_sync(shared, member_id, error);

        let Some(mut member) = self.members.remove(member_id) else { return };
        shared.timers.cancel(&mut member.session);
        uncount_protocols(&mut self.protocol_counts, &member);
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.pending_syncs.remove(member_id);
    }

    /// Updates a member's protocols and timeouts from its latest JoinGroup.
    pub(super) fn update_member(
        &mut self,
        member_id: &str,
        protocols: Vec<JoinGroupRequestProtocol>,
        rebalance_timeout_ms: i32,
        session_timeout_ms: i32,
    ) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        uncount_protocols(&mut self.protocol_counts, member);
        member.protocols = protocols;
        member.loaded_generation = None;
        member.update_memory();
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        member.session_timeout_ms = session_timeout_ms;
        count_protocols(&mut self.protocol_counts, member);
    }

    /// Stores a member's pending JoinGroup. An earlier pending one was abandoned by the client, but still
    /// needs a response, so it fails with REBALANCE_IN_PROGRESS.
    pub(super) fn wait_in_join(&mut self, shared: &mut Shared, member_id: &str, join: WaitingJoin) {
        self.fail_pending_join(shared, member_id, member_id, ErrorCode::REBALANCE_IN_PROGRESS);
        if let Some(member) = self.members.get_mut(member_id) {
            member.waiting_join = Some(join);
            self.waiting_joins += 1;
        }
    }

    /// Removes and returns a member's pending JoinGroup. The caller must respond to it.
    pub(super) fn take_join(&mut self, member_id: &str) -> Option<WaitingJoin> {
        let join = self.members.get_mut(member_id)?.waiting_join.take()?;
        self.waiting_joins -= 1;
        Some(join)
    }

    /// Fails a member's pending JoinGroup, if there is one. `as_member_id` is the member id in the response.
    pub(super) fn fail_pending_join(
        &mut self,
        shared: &mut Shared,
        member_id: &str,
        as_member_id: &str,
        error: ErrorCode,
    ) {
        if let Some(join) = self.take_join(member_id) {
            shared.respond_join(join.token, join_error(as_member_id, error, join.api_version));
        }
    }

    /// Fails all pending JoinGroup and SyncGroup requests.
    pub(in super::super) fn fail_pending_requests(&mut self, shared: &mut Shared, error: ErrorCode) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.fail_pending_join(shared, &member_id, &member_id, error);
            self.fail_pending_sync(shared, &member_id, error);
        }
    }

    /// Fails all pending JoinGroup requests with an empty member id, so that the clients join as new members.
    pub(in super::super) fn fail_pending_joins(&mut self, shared: &mut Shared, error: ErrorCode) {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.fail_pending_join(shared, &member_id, "", error);
        }
    }

    /// Restarts the session timer of a member.
    pub(in super::super) fn renew_session(&mut self, shared: &mut Shared, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            let timeout_ms = member.session_timeout_ms;
            Self::arm_session(&self.id, shared, member_id, member, timeout_ms);
        }
    }

    /// Makes the session of `member` expire `timeout_ms` from now.
    pub(super) fn arm_session(
        group_id: &Arc<str>,
        shared: &mut Shared,
        member_id: &str,
        member: &mut Member,
        timeout_ms: i32,
    ) {
        let key = || TimerKey::Session(Arc::clone(group_id), member_id.into());
        shared.timers.arm(&mut member.session, shared.now.mono, timeout_ms.into(), key);
    }

    /// Registers a pending member id, which expires after `session_timeout_ms`.
    pub(super) fn add_pending(&mut self, shared: &mut Shared, member_id: &Arc<str>, session_timeout_ms: i32) {
        while self.pending_joins.len() >= PENDING_MEMBERS_MAX {
            let Some(oldest) = self.pending_order.pop_front() else { break };
            adjust(&mut self.pending_memory, 0, pending_size(&oldest));
            self.remove_pending(shared, &oldest);
        }

        let mut timer = super::Timer::default();
        let key = || TimerKey::Session(Arc::clone(&self.id), Arc::clone(member_id));
        shared.timers.arm(&mut timer, shared.now.mono, session_timeout_ms.into(), key);
        self.pending_joins.insert(Arc::clone(member_id), timer);

        self.pending_order.push_back(Arc::clone(member_id));
        adjust(&mut self.pending_memory, pending_size(member_id), 0);
    }

    /// Removes a pending member id. Returns `false` if it is not pending.
    pub(super) fn remove_pending(&mut self, shared: &mut Shared, member_id: &str) -> bool {
        let Some(mut timer) = self.pending_joins.remove(member_id) else { return false };
        shared.timers.cancel(&mut timer);

        // `pending_order` keeps the ids that were removed. Dropping them only when they are the majority
        // makes a removal O(1) on average.
        if self.pending_order.len() > 2 * self.pending_joins.len() {
            self.pending_order.retain(|id| self.pending_joins.contains_key(id));
            self.pending_memory.resize(self.pending_order.iter().map(|id| pending_size(id)).sum());
        }
        true
    }

    /// Cancels all timers and drops the pending member ids, because the group is being removed from the map.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        shared.timers.cancel(&mut self.join_timer);
        shared.timers.cancel(&mut self.sync_timer);
        for (_, mut timer) in std::mem::take(&mut self.pending_joins) {
            shared.timers.cancel(&mut timer);
        }
        self.pending_order.clear();
        self.pending_memory.resize(0);
        for member in self.members.values_mut() {
            shared.timers.cancel(&mut member.session);
        }
    }
}

fn count_protocols(counts: &mut BTreeMap<String, usize>, member: &Member) {
    for name in member.protocol_names() {
        *counts.entry(name.to_owned()).or_default() += 1;
    }
}

fn uncount_protocols(counts: &mut BTreeMap<String, usize>, member: &Member) {
    for name in member.protocol_names() {
        if let Some(count) = counts.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                counts.remove(name);
            }
        }
    }
}

impl Shared {
    /// Sends a JoinGroup response.
    pub(in super::super) fn respond_join(&mut self, token: RequestToken, response: JoinGroupResponse) {
        self.respond(token, GroupResponse::JoinGroup(response));
    }
}
