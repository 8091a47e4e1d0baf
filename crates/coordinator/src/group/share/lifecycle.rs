//! How groups come from the log, go silent, and are told of other settings.

use std::sync::Arc;

use ottla_metadata::image::MetadataImage;

use super::super::coordinator::{GroupCoordinator, Shared, TimerKey};
use super::super::error::delete_result;
use super::super::interface::GroupResponse;
use super::change::Change;
use super::decision::ShareDone;
use super::record::to_record;
use super::settings::{GroupSettings, ShareGroupConfig};
use super::{Partitions, ShareGroup, ShareGroups};
use crate::host::Record;
use crate::messages::ErrorCode;
use crate::timers::Entry;

impl ShareGroups {
    /// Reads the settings of every group.
    pub(in super::super) fn read_settings(&mut self, config: &ShareGroupConfig, image: &MetadataImage) {
        for group in self.groups.values_mut() {
            group.read_settings(config, image);
        }
    }
}

impl ShareGroups {
    /// Answers whoever waits for a decision that will not be committed here.
    pub(in super::super) fn fail_done(&mut self, shared: &mut Shared, done: ShareDone, error: ErrorCode) {
        let held = done.job.and_then(|(_, follows)| follows.into_reply());
        for reply in done.reply.into_iter().chain(held) {
            shared.fail(reply, error);
        }
    }

    /// The partition is led elsewhere: answers everything that waits.
    pub(in super::super) fn unload(&mut self, shared: &mut Shared, error: ErrorCode) {
        self.groups.clear();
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
    /// The broker's settings have changed.
    pub(in super::super) fn configure_share_groups(&mut self, config: ShareGroupConfig) {
        self.shared.config.share = config;
        self.share.read_settings(&self.shared.config.share, self.topics.image());
    }

    /// Replays a record of the log. Source: the `replay` functions of Kafka `GroupMetadataManager`.
    pub(in super::super) fn load_share(&mut self, group_id: &str, change: Change) {
        if matches!(change, Change::Group(None)) {
            self.share.groups.remove(group_id);
            return;
        }
        if !change.is_tombstone() && !self.share.groups.contains_key(group_id) {
            let id = self.known_id(group_id).unwrap_or_else(|| group_id.into());
            // A simple group has no record of its own that could be deleted.
            self.groups.remove(&id);
            self.share.groups.insert(Arc::clone(&id), ShareGroup::new(id, &self.shared.memory));
        }
        if let Some(group) = self.share.groups.get_mut(group_id) {
            group.replay(change);
        }
    }

    /// The log is replayed: the sessions of the members start.
    pub(in super::super) fn share_loaded(&mut self) {
        let Self { share, shared, topics, .. } = self;
        share.jobs.stir(shared.now.mono.0);
        for group in share.groups.values_mut() {
            group.read_settings(&shared.config.share, topics.image());
            group.begin_waits(shared.now.wall.0);
            group.watch_all(shared);
        }
    }

    /// A member may have been silent for too long.
    pub(in super::super) fn share_timer(&mut self, entry: &Entry, group_id: &Arc<str>, member_id: &Arc<str>) {
        let Self { share, shared, .. } = self;
        let Some(group) = share.groups.get_mut(group_id) else { return };
        let Some(timer) = group.sessions.get_mut(member_id) else { return };
        let key = TimerKey::Share(Arc::clone(group_id), Arc::clone(member_id));
        if shared.timers.is_due(timer, entry, key, shared.now.mono) && group.members.contains_key(member_id) {
            self.fence_share_member(group_id, member_id, None);
        }
    }
}

impl ShareGroup {
    /// Reads the settings that hold for the group.
    pub(in super::super) fn read_settings(&mut self, config: &ShareGroupConfig, image: &MetadataImage) {
        self.settings = GroupSettings::of(&self.id, config, image);
    }

    /// States that were being made when the log was written are waited for from now on.
    fn begin_waits(&mut self, now_ms: i64) {
        if let Some(state) = &mut self.state_partitions {
            let state = Arc::make_mut(state);
            state.initializing.values_mut().for_each(|topic| topic.since_ms = now_ms);
        }
    }

    /// A member was heard of.
    pub(super) fn watch(&mut self, shared: &mut Shared, member_id: &Arc<str>) {
        let timer = self.sessions.entry(Arc::clone(member_id)).or_default();
        let key = || TimerKey::Share(Arc::clone(&self.id), Arc::clone(member_id));
        shared.timers.arm(timer, shared.now.mono, self.settings.session_timeout_ms.into(), key);
    }

    /// Watches every member that is not watched: after a load, or when one is back.
    pub(super) fn watch_all(&mut self, shared: &mut Shared) {
        let is_watched = |id: &Arc<str>| self.sessions.get(id).is_some_and(|timer| timer.is_set());
        let silent: Vec<Arc<str>> = self.members.keys().filter(|id| !is_watched(id)).cloned().collect();
        silent.iter().for_each(|member_id| self.watch(shared, member_id));
    }

    /// A member is gone.
    pub(super) fn unwatch(&mut self, shared: &mut Shared, member_id: &str) {
        if let Some(mut timer) = self.sessions.remove(member_id) {
            shared.timers.cancel(&mut timer);
        }
    }

    /// The group is gone.
    pub(in super::super) fn cancel_timers(&mut self, shared: &mut Shared) {
        std::mem::take(&mut self.sessions)
            .into_values()
            .for_each(|mut timer| shared.timers.cancel(&mut timer));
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
        self.share.groups.get(group_id).map(ShareGroup::initialized).unwrap_or_default()
    }
}
