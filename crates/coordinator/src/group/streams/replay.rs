//! The part of replay that is particular to streams groups: their own values, and the state derived from
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Reservation;
use ottla_protocol::collect::CollectTree;

use super::super::config::GroupConfigs;
use super::super::coordinator::{Done, Shared};
use super::super::modern::{
    FIRST_EPOCH, GroupUpdate, MemberTimers, Members, ModernGroup, Parts, TargetAssignment,
};
use super::super::topics::TopicsView;
use super::change::{self, Change, MemberMetadata, OwnChange};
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
    const GROUP_TYPE: &'static str = super::describe::GROUP_TYPE;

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

    fn members(&self) -> &Members<Self> {
        &self.members
    }

    fn parts(&mut self) -> Parts<'_, Self> {
        Parts { members: &mut self.members, target: &mut self.target, timers: &mut self.timers }
    }

    fn memory_size_of(change: &Change) -> usize {
        change::memory_size(change)
    }

    fn metadata_with_epoch(&self, epoch: i32, _: &mut TopicsView) -> StreamsGroupMetadataValue {
        StreamsGroupMetadataValue { epoch, ..(*self.metadata).clone() }
    }

    fn replay_metadata(
        &mut self,
        metadata: Option<Arc<StreamsGroupMetadataValue>>,
    ) -> Arc<StreamsGroupMetadataValue> {
        std::mem::replace(&mut self.metadata, metadata.unwrap_or_else(|| Arc::new(no_metadata())))
    }

    fn replay_own(&mut self, change: OwnChange) -> OwnChange {
        let OwnChange::Topology(value) = change;
        let subtopologies = value.iter().flat_map(|topology| &topology.subtopologies);
        self.source_topics = subtopologies.flat_map(topology::sources).map(str::to_owned).collect_set();
        OwnChange::Topology(std::mem::replace(&mut self.topology, value))
    }

    fn on_member_replayed(&mut self, id: &Arc<str>, _: Option<&MemberMetadata>) {
        if self.members.get(id).is_none_or(|member| member.metadata.is_none()) {
            self.task_offsets.remove(id);
        }
        self.clear_shutdown_if_empty();
    }

    fn on_current_replayed(&mut self, id: &Arc<str>, before: Option<&CurrentAssignment>) {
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

        let current = self.members.get(id).and_then(|member| member.current.as_ref());
        for held in current.iter().flat_map(|current| [&current.assigned, &current.pending_revocation]) {
            for (kind, subtopology, partitions) in held.subtopologies() {
                let tasks = self.holders.entry(subtopology.clone()).or_default();
                for partition in partitions.keys() {
                    tasks.entry(*partition).or_default().get_mut(kind).insert(Arc::clone(id));
                }
            }
        }

        self.clear_shutdown_if_empty();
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
    fn clear_shutdown_if_empty(&mut self) {
        if self.members.is_empty() {
            self.shutdown_requested_by = None;
        }
    }
}
