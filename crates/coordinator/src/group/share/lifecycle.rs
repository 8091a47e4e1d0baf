//! How groups come from the log, go silent, and are told of other settings.

use std::sync::Arc;

use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::error::delete_result;
use super::super::interface::GroupResponse;
use super::change::Change;
use super::record::to_record;
use super::{Partitions, ShareGroup, ShareGroups};
use crate::host::Record;
use crate::messages::ErrorCode;

impl ShareGroups {
    /// The partition is led elsewhere: answers everything that waits.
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
    /// The log is replayed: the sessions of the members start.
    pub(in super::super) fn share_loaded(&mut self) {
        let now = self.shared.now;
        self.share.jobs.stir(now.mono.0);
        self.groups.values_mut::<ShareGroup>().for_each(|group| group.begin_waits(now.wall.0));
        self.activate_groups::<ShareGroup>();
    }
}

impl ShareGroup {
    /// States that were being made when the log was written are waited for from now on.
    fn begin_waits(&mut self, now_ms: i64) {
        if let Some(state) = &mut self.state_partitions {
            let state = Arc::make_mut(state);
            state.initializing.values_mut().for_each(|topic| topic.since_ms = now_ms);
        }
    }

    /// The group is gone.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        self.timers.cancel_all(shared);
    }

    /// The tombstones of everything that the log has of the group, in Kafka's order.
    /// Source: Kafka `ShareGroup.createGroupTombstoneRecords`.
    pub(in super::super) fn tombstones(&self) -> Vec<Record> {
        let members = || self.members.keys().map(Arc::clone);
        let changes = members()
            .map(|id| Change::Current(id, None))
            .chain(members().map(|id| Change::Target(id, None)))
            .chain([Change::TargetEpoch(None)])
            .chain(members().map(|id| Change::Member(id, None)))
            .chain([Change::StatePartitions(None), Change::Group(None)]);
        changes.map(|change| to_record(&self.id, &change)).collect()
    }
}

impl GroupCoordinator {
    /// The partitions that a group has begun to read.
    pub(in super::super) fn share_partitions(&self, group_id: &str) -> Partitions {
        self.groups.get::<ShareGroup>(group_id).map(ShareGroup::initialized).unwrap_or_default()
    }
}
