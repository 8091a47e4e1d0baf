//! The part of replay that is particular to share groups: their own values, and the state derived from
//! records.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;

use super::super::config::{GroupConfigs, GroupTimes};
use super::super::coordinator::{Done, Shared};
use super::super::modern::{
    FIRST_EPOCH, GroupUpdate, MemberTimers, Members, ModernGroup, Parts, TargetAssignment,
};
use super::super::topics::TopicsView;
use super::change::{self, Change, Metadata, OwnChange, StatePartitions};
use super::config::group_times;
use super::jobs::PendingJob;
use super::{GROUP_SIZE, ShareGroup};
use crate::memory::{MemoryBudget, adjust};

/// Estimated bytes of one partition's state in its share coordinator, without the group id. The group's owner
/// pays for them here, because that coordinator does not know the owner.
const SHARE_STATE_SIZE: usize = 750;

impl ModernGroup for ShareGroup {
    const GROUP_TYPE: &'static str = super::describe::GROUP_TYPE;

    type FollowUp = PendingJob;

    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(GROUP_SIZE + id.len()),
            timers: MemberTimers::new(&id),
            id,
            group_epoch: FIRST_EPOCH,
            metadata_hash: 0,
            members: BTreeMap::new(),
            target: TargetAssignment::new(),
            state_partitions: None,
            times: GroupTimes::default(),
            checked_topics: None,
        }
    }

    fn done(update: Box<GroupUpdate<Self>>) -> Done {
        Done::Share(update)
    }

    fn memory(&mut self) -> &mut Reservation {
        &mut self.memory
    }

    fn members(&self) -> &Members<Self> {
        &self.members
    }

    fn parts(&mut self) -> Parts<'_, Self> {
        Parts { members: &mut self.members, target: &mut self.target, timers: &mut self.timers }
    }

    fn memory_size_of(change: &Change) -> usize {
        change::memory_size(change)
    }

    fn metadata_with_epoch(&self, epoch: i32, topics: &mut TopicsView) -> Metadata {
        Metadata { epoch, metadata_hash: topics.hash(self.subscribed_topics().into_iter()) }
    }

    fn replay_metadata(&mut self, metadata: Option<Arc<Metadata>>) -> Arc<Metadata> {
        let before = Metadata { epoch: self.group_epoch, metadata_hash: self.metadata_hash };
        self.group_epoch = metadata.as_ref().map_or(FIRST_EPOCH, |metadata| metadata.epoch);
        self.metadata_hash = metadata.map_or(0, |metadata| metadata.metadata_hash);
        Arc::new(before)
    }

    fn replay_own(&mut self, change: OwnChange) -> OwnChange {
        let OwnChange::StatePartitions(partitions) = change;

        // The group is also charged for the state of its partitions in the share coordinator.
        let size = |state: &Option<Arc<StatePartitions>>| {
            let topics =
                state.iter().flat_map(|state| state.initializing.values().chain(state.initialized.values()));
            topics.map(|topic| topic.partitions.len()).sum::<usize>() * (SHARE_STATE_SIZE + self.id.len())
        };
        adjust(&mut self.memory, size(&partitions), size(&self.state_partitions));
        OwnChange::StatePartitions(std::mem::replace(&mut self.state_partitions, partitions))
    }

    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage) {
        self.times = group_times(&self.id, &config.share_groups, image);
    }

    fn resume(&mut self, shared: &mut Shared) {
        self.checked_topics = None;
        self.timers.resume(shared, &self.members, self.times.session_timeout_ms);
    }
}
