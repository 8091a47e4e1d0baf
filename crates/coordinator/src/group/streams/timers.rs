//! The initial rebalance delay of a streams group.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared, TimerKey};
use super::StreamsGroup;
use crate::timers::Entry;

impl StreamsGroup {
    /// Starts the initial rebalance delay, unless it is disabled or already running.
    pub(super) fn delay_assignment(&mut self, shared: &mut Shared) {
        let delay_ms = self.config.initial_rebalance_delay_ms;
        if delay_ms <= 0 || self.initial_delay.is_set() {
            return;
        }
        let key = || TimerKey::StreamsAssignment(Arc::clone(&self.id));
        shared.timers.arm(&mut self.initial_delay, shared.now.mono, delay_ms.into(), key);
    }

    /// Cancels all timers of the group.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        self.timers.cancel_all(shared);
        shared.timers.cancel(&mut self.initial_delay);
    }
}

impl GroupCoordinator {
    /// Handles a popped entry of the initial delay timer, and assigns the tasks if it is due.
    pub(in super::super) fn on_streams_assignment_timer(&mut self, entry: &Entry, group_id: &Arc<str>) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<StreamsGroup>(group_id) else { return };
        let key = TimerKey::StreamsAssignment(Arc::clone(group_id));
        let now = shared.now.mono;
        if shared.timers.is_due(&mut group.initial_delay, entry, key, now) {
            self.assign_after_delay(group_id);
        }
    }
}
