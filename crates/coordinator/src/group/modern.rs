//! Code shared by consumer, streams and share groups, which Kafka calls modern groups.
//!
//! The state of a modern group is a set of keyed values, each stored as one record of the log. A
//! [`Decision`] changes them with the same replay code that loads the log, and keeps the inverse changes, so
//! that it can be rolled back if the log rejects the records. Each of the three protocols is a separate state
//! machine, built from the members, target assignment and timers defined here.

mod decision;
mod member;
mod offsets;
mod static_member;
mod target;
mod timers;

pub(super) use decision::{Decision, GroupUpdate};
pub(super) use member::{GroupMember, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, Member, update_member};
pub(super) use offsets::{Admission, admit_commit, admit_fetch};
pub(super) use static_member::{check_instance, check_same_instance, unreleased_instance};
pub(super) use target::TargetAssignment;
pub(super) use timers::{MemberTimer, MemberTimers};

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
use crate::host::Record;
use crate::memory::{MemoryBudget, adjust};

/// Initial epoch of a group and of its target assignment, before a record sets them.
pub(super) const FIRST_EPOCH: i32 = 1;

/// A new value, or a tombstone, for one key of a modern group.
pub(super) trait GroupChange: Sized {
    /// Encodes the change as a record of the group `group_id`.
    fn to_record(&self, group_id: &str) -> Record;

    /// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone.
    fn memory_size(&self) -> usize;

    /// Returns `true` if the change deletes its key.
    fn is_tombstone(&self) -> bool;

    /// Returns `true` for the tombstone of the group's metadata record, which deletes the whole group.
    fn deletes_group(&self) -> bool;

    /// Returns the tombstones that are always written just before this change: those of a member's current
    /// and target assignment, if this is the tombstone of its metadata.
    fn preceding_tombstones(&self) -> Vec<Self>;
}

/// A consumer, streams or share group.
pub(super) trait ModernGroup: GroupKind + Observable {
    type Change: GroupChange;

    /// An action to take after the records of a decision are committed.
    type FollowUp;

    /// Creates a group without members, charged to `budget`.
    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self;

    /// Wraps `update` for the journal.
    fn done(update: Box<GroupUpdate<Self>>) -> Done;

    /// Returns the reservation for the group's estimated memory.
    fn memory(&mut self) -> &mut Reservation;

    /// Applies `change` without memory accounting, and returns its inverse. Use [`Self::replay`] instead.
    fn replay_value(&mut self, change: Self::Change) -> Self::Change;

    /// Recomputes the group's effective config from the broker's config and the overrides in `image`.
    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage);

    /// Starts the timers of members that have none, and makes the next heartbeat check the topic metadata.
    /// Called after a load and after a rollback.
    fn resume(&mut self, shared: &mut Shared);

    /// Applies `change` and returns its inverse. This is the only writer of the group's logged state.
    ///
    /// Source: the `replay` functions of Kafka `GroupMetadataManager`.
    fn replay(&mut self, change: Self::Change) -> Self::Change {
        let added = change.memory_size();
        let undo = self.replay_value(change);
        adjust(self.memory(), added, undo.memory_size());
        undo
    }

    /// Replays the inverse changes in `undo`, last first. All later changes must be rolled back already.
    fn roll_back(&mut self, undo: Vec<Self::Change>) {
        for change in undo.into_iter().rev() {
            self.replay(change);
        }
    }
}

impl GroupCoordinator {
    /// Replays one record of a modern group while the log is loading.
    pub(super) fn load_change<G: ModernGroup>(&mut self, group_id: &str, change: G::Change) {
        if change.deletes_group() {
            self.groups.remove::<G>(group_id);
            return;
        }

        if !change.is_tombstone() && !self.groups.contains::<G>(group_id) {
            // This may replace a simple group, which has no record that a tombstone could delete.
            self.groups.insert(G::new(self.groups.intern(group_id), &self.shared.memory));
        }

        let Some(group) = self.groups.get_mut::<G>(group_id) else { return };

        // A compaction during the load may remove the first tombstones of a batch, after the values that they
        // delete have been read (KAFKA-21102).
        for tombstone in change.preceding_tombstones() {
            group.replay(tombstone);
        }
        group.replay(change);
    }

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
