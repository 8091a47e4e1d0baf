//! Replay of records, the only writer of a streams group's logged state.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;
use ottla_protocol::collect::CollectTree;

use super::super::config::GroupConfigs;
use super::super::coordinator::{Done, Shared};
use super::super::modern::{
    FIRST_EPOCH, GroupUpdate, MemberTimers, ModernGroup, TargetAssignment, update_member,
};
use super::change::{Change, MemberMetadata};
use super::config::EffectiveConfig;
use super::description::DescriptionState;
use super::member::CurrentAssignment;
use super::{GROUP_SIZE, StreamsGroup, topology};
use crate::memory::MemoryBudget;
use crate::messages::StreamsGroupMetadataValue;
use crate::timers::Timer;

/// Returns the metadata of a group that has no metadata record.
fn no_metadata() -> StreamsGroupMetadataValue {
    StreamsGroupMetadataValue {
        epoch: FIRST_EPOCH,
        metadata_hash: 0,
        validated_topology_epoch: 0,
        ..StreamsGroupMetadataValue::default()
    }
}

impl ModernGroup for StreamsGroup {
    type Change = Change;
    type FollowUp = Infallible;

    fn new(id: Arc<str>, budget: &MemoryBudget) -> Self {
        Self {
            memory: budget.charge(GROUP_SIZE + id.len()),
            timers: MemberTimers::new(&id),
            id,
            metadata: Arc::new(no_metadata()),
            topology: None,
            members: BTreeMap::new(),
            target: TargetAssignment::new(),
            holders: BTreeMap::new(),
            source_topics: BTreeSet::new(),
            config: EffectiveConfig::default(),
            initial_delay: Timer::default(),
            configured: None,
            checked_topics: None,
            shutdown_requested_by: None,
            endpoint_epoch: 0,
            description: DescriptionState::default(),
            task_offsets: BTreeMap::new(),
        }
    }

    fn done(update: Box<GroupUpdate<Self>>) -> Done {
        Done::Streams(update)
    }

    fn memory(&mut self) -> &mut Reservation {
        &mut self.memory
    }

    fn replay_value(&mut self, change: Change) -> Change {
        match change {
            Change::Group(value) => {
                let value = value.unwrap_or_else(|| Arc::new(no_metadata()));
                Change::Group(Some(std::mem::replace(&mut self.metadata, value)))
            }
            Change::Topology(value) => {
                let subtopologies = value.iter().flat_map(|topology| &topology.subtopologies);
                self.source_topics =
                    subtopologies.flat_map(topology::sources).map(str::to_owned).collect_set();
                Change::Topology(std::mem::replace(&mut self.topology, value))
            }
            Change::Member(id, metadata) => {
                let before = self.replay_metadata(&id, metadata);
                Change::Member(id, before)
            }
            Change::TargetEpoch(value) => Change::TargetEpoch(self.target.replay_epoch(value)),
            Change::Target(id, target) => {
                let before = self.target.replay_member(&id, target);
                Change::Target(id, before)
            }
            Change::Current(id, current) => {
                let before = self.replay_current(&id, current.as_ref());
                Change::Current(id, before)
            }
        }
    }

    fn update_config(&mut self, config: &GroupConfigs, image: &MetadataImage) {
        self.config = EffectiveConfig::of(&self.id, &config.streams_groups, image);
    }

    fn resume(&mut self, shared: &mut Shared) {
        self.configured = None;
        self.checked_topics = None;
        self.timers.resume(shared, &self.members, self.config.times.session_timeout_ms);
    }
}

impl StreamsGroup {
    fn replay_metadata(
        &mut self,
        id: &Arc<str>,
        metadata: Option<Arc<MemberMetadata>>,
    ) -> Option<Arc<MemberMetadata>> {
        if metadata.is_none() {
            self.task_offsets.remove(id);
        }

        let before =
            update_member(&mut self.members, id, |member| std::mem::replace(&mut member.metadata, metadata));
        self.clear_shutdown_if_empty();
        before
    }

    /// Replaces a member's current assignment, updates `holders`, and returns the previous assignment.
    fn replay_current(
        &mut self,
        id: &Arc<str>,
        current: Option<&Arc<CurrentAssignment>>,
    ) -> Option<Arc<CurrentAssignment>> {
        let before = update_member(&mut self.members, id, |member| {
            std::mem::replace(&mut member.current, current.cloned())
        });

        // Remove the member from its previous tasks, and drop the entries that become empty.
        for held in before.iter().flat_map(|before| [&before.assigned, &before.pending_revocation]) {
            for (kind, subtopology, partitions) in held.subtopologies() {
                let Some(tasks) = self.holders.get_mut(subtopology) else { continue };
                for partition in partitions.keys() {
                    let Some(holders) = tasks.get_mut(partition) else { continue };
                    holders.get_mut(kind).remove(id);
                    if holders.iter().all(|(_, members)| members.is_empty()) {
                        tasks.remove(partition);
                    }
                }
                if tasks.is_empty() {
                    self.holders.remove(subtopology);
                }
            }
        }

        for held in current.iter().flat_map(|current| [&current.assigned, &current.pending_revocation]) {
            for (kind, subtopology, partitions) in held.subtopologies() {
                let tasks = self.holders.entry(subtopology.clone()).or_default();
                for partition in partitions.keys() {
                    tasks.entry(*partition).or_default().get_mut(kind).insert(Arc::clone(id));
                }
            }
        }

        self.clear_shutdown_if_empty();
        before
    }

    fn clear_shutdown_if_empty(&mut self) {
        if self.members.is_empty() {
            self.shutdown_requested_by = None;
        }
    }
}
