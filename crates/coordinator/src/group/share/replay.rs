//! Replay of records, the only writer of a share group's logged state.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;

use super::super::config::{GroupConfigs, GroupTimes};
use super::super::coordinator::{Done, Shared};
use super::super::modern::{
    FIRST_EPOCH, GroupUpdate, MemberTimers, ModernGroup, TargetAssignment, update_member,
};
use super::change::Change;
use super::change::StatePartitions;
use super::config::group_times;
use super::jobs::PendingJob;
use super::{GROUP_SIZE, ShareGroup};
use crate::memory::{MemoryBudget, adjust};

/// Estimated bytes of one partition's state in its share coordinator, without the group id. The group's owner
/// pays for them here, because that coordinator does not know the owner.
const SHARE_STATE_SIZE: usize = 750;

impl ModernGroup for ShareGroup {
    type Change = Change;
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

    fn replay_value(&mut self, change: Change) -> Change {
        match change {
            Change::Group(value) => {
                let before = Some((self.group_epoch, self.metadata_hash));
                (self.group_epoch, self.metadata_hash) = value.unwrap_or((FIRST_EPOCH, 0));
                Change::Group(before)
            }
            Change::Member(id, metadata) => {
                let before = update_member(&mut self.members, &id, |member| {
                    std::mem::replace(&mut member.metadata, metadata)
                });
                Change::Member(id, before)
            }
            Change::TargetEpoch(value) => Change::TargetEpoch(self.target.replay_epoch(value)),
            Change::Target(id, target) => {
                let before = self.target.replay_member(&id, target);
                Change::Target(id, before)
            }
            Change::Current(id, current) => {
                let before = update_member(&mut self.members, &id, |member| {
                    std::mem::replace(&mut member.current, current)
                });
                Change::Current(id, before)
            }
            Change::StatePartitions(partitions) => {
                // The group is also charged for the state of its partitions in the share coordinator.
                let size = |state: &Option<Arc<StatePartitions>>| {
                    let topics = state
                        .iter()
                        .flat_map(|state| state.initializing.values().chain(state.initialized.values()));
                    topics.map(|topic| topic.partitions.len()).sum::<usize>()
                        * (SHARE_STATE_SIZE + self.id.len())
                };
                adjust(&mut self.memory, size(&partitions), size(&self.state_partitions));
                Change::StatePartitions(std::mem::replace(&mut self.state_partitions, partitions))
            }
        }
    }

    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage) {
        self.times = group_times(&self.id, &config.share_groups, image);
    }

    fn resume(&mut self, shared: &mut Shared) {
        self.checked_topics = None;
        self.timers.resume(shared, &self.members, self.times.session_timeout_ms);
    }
}
