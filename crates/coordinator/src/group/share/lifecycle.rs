//! Loading, unloading and deletion of share groups.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::error::delete_result;
use super::super::interface::GroupResponse;
use super::super::modern;
use super::change::{Change, OwnChange};
use super::{Partitions, PendingShareOperations, ShareGroup};
use crate::host::Record;
use crate::messages::ErrorCode;

impl PendingShareOperations {
    /// Fails all requests that wait for the share coordinator, when the coordinator unloads.
    pub(in super::super) fn unload(&mut self, shared: &mut Shared, error: ErrorCode) {
        for reply in self.jobs.drain() {
            shared.fail(reply, error);
        }
        for deletion in self.deletions.drain() {
            let groups = deletion.groups.iter().map(|group| delete_result(group, error));
            shared.respond(deletion.token, GroupResponse::DeleteGroups(groups.collect()));
        }
    }
}

impl GroupCoordinator {
    /// Activates the share groups after the log is loaded.
    pub(in super::super) fn share_loaded(&mut self) {
        let now = self.shared.now;
        self.share.jobs.reseed(now.mono.0);
        self.groups
            .values_mut::<ShareGroup>()
            .for_each(|group| group.restart_initialization_interval(now.wall.0));
        self.activate_groups::<ShareGroup>();
    }
}

impl ShareGroup {
    /// Restarts the retry interval of partitions that were initializing when the log was written.
    fn restart_initialization_interval(&mut self, now_ms: i64) {
        if let Some(state) = &mut self.state_partitions {
            let state = Arc::make_mut(state);
            state.initializing.values_mut().for_each(|topic| topic.since_ms = now_ms);
        }
    }

    /// Cancels all timers of the group.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        self.timers.cancel_all(shared);
    }

    /// Returns the tombstones of all records of the group, in Kafka's order.
    pub(in super::super) fn tombstones(&self) -> Vec<Record> {
        modern::tombstones(self, [Change::Own(OwnChange::StatePartitions(None)), Change::Group(None)])
    }
}

impl GroupCoordinator {
    /// Returns the partitions of a group that have initialized state.
    pub(in super::super) fn share_partitions(&self, group_id: &str) -> Partitions {
        self.groups.get::<ShareGroup>(group_id).map(ShareGroup::initialized).unwrap_or_default()
    }
}
