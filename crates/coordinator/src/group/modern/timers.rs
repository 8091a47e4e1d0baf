//! Timeouts of the members of modern groups. A member that exceeds one is fenced.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared, TimerKey};
use super::super::groups::Group;
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::super::share::ShareGroup;
use super::super::streams::StreamsGroup;
use super::GroupMember;
use crate::timers::{Entry, Timer};

/// One of the timeouts of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum MemberTimer {
    /// The member must send a heartbeat.
    Session,
    /// The member must revoke partitions or tasks.
    Rebalance,
    /// A classic member of a consumer group must send JoinGroup.
    Join,
    /// A classic member of a consumer group must send SyncGroup.
    Sync,
}

/// The timers of one member.
#[derive(Debug, Default)]
struct Timeouts {
    /// Indexed by [`MemberTimer`].
    timers: [Timer; 4],
    /// The member epoch in which the rebalance timer was armed.
    rebalance_epoch: i32,
}

/// The timers of all members of one group.
#[derive(Debug)]
pub(in super::super) struct MemberTimers {
    group_id: Arc<str>,
    members: BTreeMap<Arc<str>, Timeouts>,
}

impl MemberTimers {
    pub(in super::super) fn new(group_id: &Arc<str>) -> Self {
        Self { group_id: Arc::clone(group_id), members: BTreeMap::new() }
    }

    /// Returns `true` if the timer is running.
    pub(in super::super) fn is_set(&self, timer: MemberTimer, member_id: &str) -> bool {
        self.members.get(member_id).is_some_and(|member| member.timers[timer as usize].is_set())
    }

    /// Starts or restarts a timer.
    pub(in super::super) fn arm(
        &mut self,
        shared: &mut Shared,
        timer: MemberTimer,
        member_id: &Arc<str>,
        timeout_ms: i32,
    ) {
        let member = self.members.entry(Arc::clone(member_id)).or_default();
        let key = || TimerKey::Member(timer, Arc::clone(&self.group_id), Arc::clone(member_id));
        shared.timers.arm(&mut member.timers[timer as usize], shared.now.mono, timeout_ms.into(), key);
    }

    /// Stops a timer.
    pub(in super::super) fn cancel(&mut self, shared: &mut Shared, timer: MemberTimer, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            shared.timers.cancel(&mut member.timers[timer as usize]);
        }
    }

    /// Starts the rebalance timer if `member` has a revocation pending, and stops it otherwise.
    pub(in super::super) fn update_rebalance(
        &mut self,
        shared: &mut Shared,
        member_id: &Arc<str>,
        member: &impl GroupMember,
    ) {
        let Some(timeout_ms) = member.revocation_timeout_ms() else {
            return self.cancel(shared, MemberTimer::Rebalance, member_id);
        };

        self.arm(shared, MemberTimer::Rebalance, member_id, timeout_ms);
        if let Some(timeouts) = self.members.get_mut(member_id) {
            timeouts.rebalance_epoch = member.epoch();
        }
    }

    /// Starts the timers of all `members` whose session timer is not running. `session_timeout_ms` applies to
    /// those that have not chosen their own.
    pub(in super::super) fn resume(
        &mut self,
        shared: &mut Shared,
        members: &BTreeMap<Arc<str>, impl GroupMember>,
        session_timeout_ms: i32,
    ) {
        for (id, member) in members {
            if !self.is_set(MemberTimer::Session, id) {
                let timeout_ms = member.session_timeout_ms().unwrap_or(session_timeout_ms);
                self.arm(shared, MemberTimer::Session, id, timeout_ms);
                if member.revocation_timeout_ms().is_some() {
                    self.update_rebalance(shared, id, member);
                }
            }
        }
    }

    /// Stops all timers of one member.
    pub(in super::super) fn cancel_member(&mut self, shared: &mut Shared, member_id: &str) {
        for mut timer in self.members.remove(member_id).into_iter().flat_map(|member| member.timers) {
            shared.timers.cancel(&mut timer);
        }
    }

    /// Stops the timers of all members.
    pub(in super::super) fn cancel_all(&mut self, shared: &mut Shared) {
        for mut timer in std::mem::take(&mut self.members).into_values().flat_map(|member| member.timers) {
            shared.timers.cancel(&mut timer);
        }
    }

    /// Returns `true` if the timer of the popped `entry` has expired and still applies to its member.
    fn has_expired(
        &mut self,
        shared: &mut Shared,
        members: &BTreeMap<Arc<str>, impl GroupMember>,
        entry: &Entry,
        timer: MemberTimer,
        member_id: &Arc<str>,
    ) -> bool {
        let Some(timeouts) = self.members.get_mut(member_id) else { return false };
        let key = TimerKey::Member(timer, Arc::clone(&self.group_id), Arc::clone(member_id));
        if !shared.timers.is_due(&mut timeouts.timers[timer as usize], entry, key, shared.now.mono) {
            return false;
        }

        let Some(member) = members.get(member_id) else {
            // The member was replaced by a static member with a new id, or its join was rolled back.
            self.cancel_member(shared, member_id);
            return false;
        };

        // A member that has reached another epoch has completed the revocation for which the timer ran.
        timer != MemberTimer::Rebalance || member.epoch() == timeouts.rebalance_epoch
    }
}

impl GroupCoordinator {
    /// Handles a popped timer entry of a member, and fences the member if the timeout has expired.
    pub(in super::super) fn on_member_timer(
        &mut self,
        entry: &Entry,
        timer: MemberTimer,
        group_id: &Arc<str>,
        member_id: &Arc<str>,
    ) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_any_mut(group_id) else { return };

        let has_expired = match group {
            Group::Consumer(group) => {
                group.timers.has_expired(shared, &group.members, entry, timer, member_id)
            }
            Group::Streams(group) => {
                group.timers.has_expired(shared, &group.members, entry, timer, member_id)
            }
            Group::Share(group) => group.timers.has_expired(shared, &group.members, entry, timer, member_id),
            Group::Classic(_) => false,
        };
        if !has_expired {
            return;
        }

        let cause = match timer {
            MemberTimer::Session => RebalanceCause::SessionTimeout,
            MemberTimer::Rebalance | MemberTimer::Join => RebalanceCause::RebalanceTimeout,
            MemberTimer::Sync => RebalanceCause::SyncTimeout,
        };

        match group {
            Group::Consumer(group) => {
                let event = RebalanceEvent::new(group, cause, Some(member_id));
                self.fence_members(group_id, std::slice::from_ref(member_id), vec![event], None);
            }
            Group::Streams(_) => self.fence_member::<StreamsGroup>(group_id, member_id, cause, None),
            Group::Share(_) => self.fence_member::<ShareGroup>(group_id, member_id, cause, None),
            Group::Classic(_) => {}
        }
    }
}
