//! The deadlines of members, and of a group's first assignment.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared, TimerKey};
use super::StreamsGroup;
use crate::timers::Entry;

impl StreamsGroup {
    /// Has the group wait for more members before it assigns anything.
    pub(super) fn delay_assignment(&mut self, shared: &mut Shared) {
        let delay_ms = self.settings.initial_rebalance_delay_ms;
        if delay_ms <= 0 || self.initial_delay.is_set() {
            return;
        }
        let key = || TimerKey::StreamsAssignment(Arc::clone(&self.id));
        shared.timers.arm(&mut self.initial_delay, shared.now.mono, delay_ms.into(), key);
    }

    /// The group is gone.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        self.timers.cancel_all(shared);
        shared.timers.cancel(&mut self.initial_delay);
    }
}

impl GroupCoordinator {
    /// The first members of a group may have had their time to come together.
    pub(in super::super) fn streams_assignment_timer(&mut self, entry: &Entry, group_id: &Arc<str>) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<StreamsGroup>(group_id) else { return };
        let key = TimerKey::StreamsAssignment(Arc::clone(group_id));
        let now = shared.now.mono;
        if shared.timers.is_due(&mut group.initial_delay, entry, key, now) {
            self.assign_after_delay(group_id);
        }
    }
}
