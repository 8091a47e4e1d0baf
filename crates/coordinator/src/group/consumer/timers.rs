//! Timers of the members of a consumer group.

use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};

use super::super::coordinator::Shared;
use super::super::modern::MemberTimer;
use super::ConsumerGroup;
use super::classic_members::ClassicJoin;

/// Returns the session timeout to apply, which differs from `timeout_ms` only under a planted bug.
pub(super) fn session_timeout_ms(timeout_ms: i32) -> i32 {
    if has_bug(Bug::ShortSessions) { timeout_ms / 4 } else { timeout_ms }
}

impl ConsumerGroup {
    /// Restarts the session timer of a member.
    pub(super) fn arm_session_timer(&mut self, shared: &mut Shared, member_id: &Arc<str>, timeout_ms: i32) {
        self.timers.arm(shared, MemberTimer::Session, member_id, session_timeout_ms(timeout_ms));
    }

    /// Starts the join timer of a classic member that must rejoin, unless it is already running.
    pub(super) fn arm_join_timer(&mut self, shared: &mut Shared, member_id: &Arc<str>, timeout_ms: i32) {
        if !self.timers.is_set(MemberTimer::Join, member_id) {
            self.timers.arm(shared, MemberTimer::Join, member_id, timeout_ms);
        }
    }

    /// Replaces the join timer of a classic member that has joined with its session and sync timers.
    pub(super) fn await_sync(&mut self, shared: &mut Shared, join: &ClassicJoin) {
        if self.members.contains_key(&join.member_id) {
            self.timers.cancel(shared, MemberTimer::Join, &join.member_id);
            self.timers.arm(shared, MemberTimer::Session, &join.member_id, join.session_timeout_ms);
            self.timers.arm(shared, MemberTimer::Sync, &join.member_id, join.rebalance_timeout_ms);
        }
    }

    /// Cancels all timers of the group.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        self.timers.cancel_all(shared);
    }
}
