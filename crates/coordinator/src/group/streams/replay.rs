//! The only writer of a group's state.

use std::sync::Arc;

use super::change::{Change, MemberMetadata};
use super::member::{CurrentAssignment, Member};
use super::{FIRST_EPOCH, StreamsGroup, topology};
use crate::memory::adjust;
use crate::messages::StreamsGroupMetadataValue;

/// What a group is like of which no record tells.
pub(super) fn no_metadata() -> StreamsGroupMetadataValue {
    StreamsGroupMetadataValue {
        epoch: FIRST_EPOCH,
        metadata_hash: 0,
        validated_topology_epoch: 0,
        ..StreamsGroupMetadataValue::default()
    }
}

impl StreamsGroup {
    /// Replays a change. Returns the change that takes it back: replay it while nothing else was replayed since, or all
    /// that was is taken back before. Source: the `replay` functions of Kafka `GroupMetadataManager`.
    pub(in super::super) fn replay(&mut self, change: Change) -> Change {
        let added = change.memory_size();
        let undo = self.replay_value(change);
        adjust(&mut self.memory, added, undo.memory_size());
        undo
    }

    fn replay_value(&mut self, change: Change) -> Change {
        match change {
            Change::Group(value) => {
                let value = value.unwrap_or_else(|| Arc::new(no_metadata()));
                Change::Group(Some(std::mem::replace(&mut self.metadata, value)))
            }
            Change::Topology(value) => {
                let subtopologies = value.iter().flat_map(|topology| &topology.subtopologies);
                self.source_topics = subtopologies.flat_map(topology::sources).map(str::to_owned).collect();
                Change::Topology(std::mem::replace(&mut self.topology, value))
            }
            Change::Member(id, metadata) => {
                let before = self.replay_metadata(&id, metadata);
                Change::Member(id, before)
            }
            Change::TargetEpoch(value) => {
                let before = Some((self.assignment_epoch, self.assignment_timestamp_ms));
                (self.assignment_epoch, self.assignment_timestamp_ms) = value.unwrap_or((-1, 0));
                Change::TargetEpoch(before)
            }
            Change::Target(id, target) => {
                let before = match target {
                    Some(target) => self.targets.insert(Arc::clone(&id), target),
                    None => self.targets.remove(&id),
                };
                Change::Target(id, before)
            }
            Change::Current(id, current) => {
                let before = self.replay_current(&id, current.as_ref());
                Change::Current(id, before)
            }
        }
    }

    fn replay_metadata(
        &mut self,
        id: &Arc<str>,
        metadata: Option<Arc<MemberMetadata>>,
    ) -> Option<Arc<MemberMetadata>> {
        let member = self.members.entry(Arc::clone(id)).or_default();
        let before = std::mem::replace(&mut member.metadata, metadata);
        self.forget_if_gone(id);
        before
    }

    fn replay_current(
        &mut self,
        id: &Arc<str>,
        current: Option<&Arc<CurrentAssignment>>,
    ) -> Option<Arc<CurrentAssignment>> {
        let member = self.members.entry(Arc::clone(id)).or_default();
        let before = std::mem::replace(&mut member.current, current.cloned());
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
        self.forget_if_gone(id);
        before
    }

    fn forget_if_gone(&mut self, id: &Arc<str>) {
        if self.members.get(id).is_some_and(|member| *member == Member::default()) {
            self.members.remove(id);
        }
        if self.members.is_empty() {
            self.shutdown_requested_by = None;
        }
    }
}
