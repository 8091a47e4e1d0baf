//! Code shared by consumer, streams and share groups, which Kafka calls modern groups.
//!
//! The state of a modern group is a set of keyed values, each stored as one record of the log. A
//! [`Decision`] changes them with the same replay code that loads the log, and keeps the inverse changes, so
//! that it can be rolled back if the log rejects the records. The records, their replay, the removal of
//! members and the frame of a heartbeat are the same for all three protocols, and are defined here.

mod change;
mod decision;
mod heartbeat;
mod member;
mod offsets;
mod record;
mod removal;
mod replay;
mod static_member;
mod target;
mod timers;

pub(super) use change::Change;
pub(super) use decision::{Decision, GroupUpdate};
pub(super) use heartbeat::{HeartbeatIds, KnownEpochs, check_epoch, check_size, updated_setting};
pub(super) use member::{GroupMember, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, Member};
pub(super) use offsets::{Admission, admit_commit, admit_fetch};
pub(super) use record::{Decoded, Partitions, Records, decode, partitions_from_value, partitions_value};
pub(super) use replay::tombstones;
pub(super) use static_member::{check_instance, check_same_instance, unreleased_instance};
pub(super) use target::TargetAssignment;
pub(super) use timers::{MemberTimer, MemberTimers};

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{ConfigResourceType, MetadataImage};
use ottla_protocol::budget::Reservation;

use super::classic::ClassicGroup;
use super::config::GroupConfigs;
use super::consumer::ConsumerGroup;
use super::coordinator::{Done, GroupCoordinator, Shared};
use super::groups::{Group, GroupKind};
use super::share::ShareGroup;
use super::snapshot::Observable;
use super::streams::StreamsGroup;
use super::topics::TopicsView;
use crate::memory::MemoryBudget;

/// Initial epoch of a group and of its target assignment, before a record sets them.
pub(super) const FIRST_EPOCH: i32 = 1;

/// The members of a group of the kind `G`, by member id.
pub(super) type Members<G> =
    BTreeMap<Arc<str>, Member<<G as Records>::MemberMetadata, <G as Records>::Current>>;

/// The fields that every modern group has.
pub(super) struct Parts<'a, G: Records> {
    pub(super) members: &'a mut Members<G>,
    pub(super) target: &'a mut TargetAssignment<G::Target>,
    pub(super) timers: &'a mut MemberTimers,
}

/// A consumer, streams or share group.
pub(super) trait ModernGroup: GroupKind + Observable + Records {
    /// The group type on the wire.
    const GROUP_TYPE: &'static str;

    /// An action to take after the records of a decision are committed.
    type FollowUp;

    /// Creates a group without members, charged to `budget`.
    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self;

    /// Wraps `update` for the journal.
    fn done(update: Box<GroupUpdate<Self>>) -> Done;

    /// Returns the reservation for the group's estimated memory.
    fn memory(&mut self) -> &mut Reservation;

    fn members(&self) -> &Members<Self>;

    fn parts(&mut self) -> Parts<'_, Self>;

    /// Returns the estimated bytes that the value of `change` occupies in a group; 0 for a tombstone.
    fn memory_size_of(change: &Change<Self>) -> usize;

    /// Returns the group's metadata for the new group epoch `epoch`, after members were removed.
    fn metadata_with_epoch(&self, epoch: i32, topics: &mut TopicsView) -> Self::Metadata;

    /// Replaces the group's metadata, and returns the previous one. Only replay calls this.
    fn replay_metadata(&mut self, metadata: Option<Arc<Self::Metadata>>) -> Arc<Self::Metadata>;

    /// Applies `change`, and returns its inverse. Only replay calls this.
    fn replay_own(&mut self, change: Self::OwnChange) -> Self::OwnChange;

    /// Updates the derived state after replay has replaced the metadata `before` of a member.
    fn on_member_replayed(&mut self, _id: &Arc<str>, _before: Option<&Self::MemberMetadata>) {}

    /// Updates the derived state after replay has replaced the current assignment `before` of a member.
    fn on_current_replayed(&mut self, _id: &Arc<str>, _before: Option<&Self::Current>) {}

    /// Recomputes the group's effective config from the broker's config and the overrides in `image`.
    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage);

    /// Starts the timers of members that have none, and makes the next heartbeat check the topic metadata.
    /// Called after a load and after a rollback.
    fn resume(&mut self, shared: &mut Shared);
}

impl GroupCoordinator {
    /// Starts the sessions of all groups of type `G` after the log is loaded.
    pub(super) fn activate_groups<G: ModernGroup>(&mut self) {
        self.update_configs::<G>();
        self.groups.values_mut::<G>().for_each(|group| group.resume(&mut self.shared));
    }

    /// Inserts an empty group, and returns an update that removes it if rolled back.
    pub(super) fn create_group<G: ModernGroup>(&mut self, id: &Arc<str>) -> GroupUpdate<G> {
        let mut group = G::new(Arc::clone(id), &self.shared.memory);
        group.update_config(&self.shared.config, self.topics.image());
        self.groups.insert(group);
        GroupUpdate { is_created: true, ..GroupUpdate::new(id, None) }
    }

    /// Like [`Self::create_group`], but first deletes the classic group with the same id, if there is one.
    pub(super) fn replace_classic_group<G: ModernGroup>(&mut self, id: &Arc<str>) -> GroupUpdate<G> {
        let mut removed_classic = self.groups.remove::<ClassicGroup>(id).map(Box::new);
        let mut records = Vec::new();
        if let Some(classic) = &mut removed_classic {
            classic.cancel_timers(&mut self.shared);
            records.push(super::records::group_metadata(id, None));
        }

        GroupUpdate { records, removed_classic, ..self.create_group(id) }
    }

    /// Recomputes the effective config of all groups of type `G`.
    pub(super) fn update_configs<G: ModernGroup>(&mut self) {
        for group in self.groups.values_mut::<G>() {
            group.update_config(&self.shared.config, self.topics.image());
        }
    }

    /// Handles a new metadata image; `changes` is `None` if anything may have changed. Group configs apply at
    /// once, and each group checks its topics on its next heartbeat.
    pub(super) fn metadata_changed(&mut self, image: Arc<MetadataImage>, changes: Option<&MetadataChanges>) {
        self.topics.update(image, changes);
        let Some(changes) = changes else {
            self.update_configs::<ConsumerGroup>();
            self.update_configs::<StreamsGroup>();
            return self.update_configs::<ShareGroup>();
        };

        let config = &self.shared.config;
        let image = self.topics.image();
        for resource in changes.configs.iter().filter(|resource| resource.kind == ConfigResourceType::Group) {
            match self.groups.get_any_mut(&resource.name) {
                Some(Group::Consumer(group)) => group.update_config(config, image),
                Some(Group::Streams(group)) => group.update_config(config, image),
                Some(Group::Share(group)) => group.update_config(config, image),
                Some(Group::Classic(_)) | None => {}
            }
        }
    }
}
