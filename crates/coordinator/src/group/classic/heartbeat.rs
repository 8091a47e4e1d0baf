//! Heartbeat, and the expiry of sessions and rebalance timeouts.

use std::sync::Arc;
use std::time::Duration;

use super::super::coordinator::{Done, GroupCoordinator, Shared, TimerKey};
use super::super::rebalances::RebalanceCause;
use super::rebalance::EmptyGroupRecord;
use super::{ClassicGroup, ClassicState};
use crate::host::Record;
use crate::messages::{ErrorCode, HeartbeatRequest};
use crate::timers::Entry;

/// Time without a request after which a member counts as disconnected: three default heartbeat intervals.
const SILENCE_MS: i32 = 10_000;

impl GroupCoordinator {
    /// Handles a Heartbeat and returns its error code. Source: Kafka `classicGroupHeartbeat`.
    pub(in super::super) fn heartbeat(&mut self, request: &HeartbeatRequest) -> ErrorCode {
        let Self { groups, shared, .. } = self;
        match groups.get_mut::<ClassicGroup>(&request.group_id) {
            None => ErrorCode::UNKNOWN_MEMBER_ID,
            Some(group) => group.heartbeat(shared, request),
        }
    }

    /// Handles a popped timer entry of a classic group.
    pub(in super::super) fn on_group_timer(&mut self, entry: &Entry, key: TimerKey) {
        let Self { groups, shared, .. } = self;
        let (TimerKey::Session(id, _) | TimerKey::Join(id) | TimerKey::Sync(id)) = &key else { return };
        let Some(group) = groups.get_mut::<ClassicGroup>(id) else { return };
        if let Some(record) = group.timer(shared, entry, key) {
            self.write_group(record, Done::Nothing);
        }
    }
}

impl ClassicGroup {
    fn heartbeat(&mut self, shared: &mut Shared, request: &HeartbeatRequest) -> ErrorCode {
        let member_id = request.member_id.as_str();
        if let Err(error) =
            self.validate_member(member_id, request.group_instance_id.as_deref(), Some(request.generation_id))
        {
            return error;
        }
        if let Err(error) = self.validate_generation(member_id, request.generation_id) {
            return error;
        }

        self.renew_session(shared, member_id);
        match self.state {
            ClassicState::PreparingRebalance => ErrorCode::REBALANCE_IN_PROGRESS,
            ClassicState::CompletingRebalance | ClassicState::Stable => ErrorCode::NONE,
            ClassicState::Empty => unreachable!("an empty group has no valid member"),
        }
    }

    /// Handles a popped timer entry. It has no effect if its timer has since been canceled or renewed.
    fn timer(&mut self, shared: &mut Shared, entry: &Entry, key: TimerKey) -> EmptyGroupRecord {
        let now = shared.now.mono;
        match key {
            TimerKey::Join(_) => {
                let is_due = shared.timers.is_due(&mut self.join_timer, entry, key, now);
                if is_due { self.end_join_phase(shared) } else { None }
            }
            TimerKey::Sync(_) => {
                let is_due = shared.timers.is_due(&mut self.sync_timer, entry, key, now);
                if is_due { self.end_sync_phase(shared) } else { None }
            }
            TimerKey::Session(_, ref member_id) => {
                let member_id = member_id.clone();

                // Pending member ids and members use the same kind of key.
                if let Some(timer) = self.pending_joins.get_mut(&member_id) {
                    let is_due = shared.timers.is_due(timer, entry, key, now);
                    return if is_due { self.expire_pending(shared, &member_id) } else { None };
                }

                let member = self.members.get_mut(&member_id)?;
                let is_due = shared.timers.is_due(&mut member.session, entry, key, now);
                // A member that waits for a response gets a new session with that response.
                if is_due && !member.is_awaiting_response() {
                    self.expire_member(shared, &member_id)
                } else {
                    None
                }
            }
            TimerKey::Member(..)
            | TimerKey::StreamsAssignment(_)
            | TimerKey::DeletionRetry
            | TimerKey::TrashMoves
            | TimerKey::Expiry => None,
        }
    }

    /// Removes the pending member ids, and the members that have sent no request for [`SILENCE_MS`]. Returns
    /// the records to write.
    pub(in super::super) fn evict_silent_members(&mut self, shared: &mut Shared) -> Vec<Record> {
        let now = shared.now.mono;
        let silent = self.members.iter().filter(|(_, member)| {
            // A session expires `session_timeout_ms` after the last request. So with a timeout of 45 seconds,
            // a member whose session expires within 35 seconds has been silent for 10.
            let rest_ms = u64::try_from(member.session_timeout_ms.saturating_sub(SILENCE_MS)).unwrap_or(0);
            let is_waiting = member.waiting_join.is_some() || member.waiting_sync.is_some();
            !is_waiting && member.session.expires_before(now + Duration::from_millis(rest_ms))
        });
        let pending: Vec<_> = self.pending_joins.keys().cloned().collect();

        let mut records = Vec::new();
        for id in silent.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            // The removal of one member may complete a rebalance, which removes others.
            if self.members.contains_key(&id) {
                records.extend(self.expire_member(shared, &id));
            }
        }

        records.extend(pending.iter().filter_map(|id| self.expire_pending(shared, id)));
        records
    }

    /// Removes every member, for `cause`. Returns the records to write.
    pub(in super::super) fn remove_all_members(
        &mut self,
        shared: &mut Shared,
        cause: RebalanceCause,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        while let Some(id) = self.members.keys().next().cloned() {
            records.extend(self.remove_and_rebalance(shared, &id, cause));
        }
        records
    }

    /// Removes a pending member id that timed out. Source: Kafka `removePendingMemberAndUpdateClassicGroup`.
    fn expire_pending(&mut self, shared: &mut Shared, member_id: &str) -> EmptyGroupRecord {
        self.remove_pending(shared, member_id);
        self.maybe_complete_join_after_expiry(shared)
    }

    /// Removes a member whose session timed out. Source: Kafka `removeMemberAndUpdateClassicGroup`.
    fn expire_member(&mut self, shared: &mut Shared, member_id: &str) -> EmptyGroupRecord {
        self.remove_and_rebalance(shared, member_id, RebalanceCause::SessionTimeout)
    }

    fn remove_and_rebalance(
        &mut self,
        shared: &mut Shared,
        member_id: &str,
        cause: RebalanceCause,
    ) -> EmptyGroupRecord {
        self.record_rebalance(shared, cause, Some(member_id), None);
        self.remove_member(shared, member_id, ErrorCode::UNKNOWN_MEMBER_ID);

        match self.state {
            ClassicState::Stable | ClassicState::CompletingRebalance => self.prepare_rebalance(shared),
            ClassicState::PreparingRebalance => self.maybe_complete_join_after_expiry(shared),
            ClassicState::Empty => None,
        }
    }
}
