//! The only writer of a group's state.

use std::sync::Arc;

use super::change::Change;
use super::{FIRST_EPOCH, Member, ShareGroup};
use crate::memory::adjust;

impl ShareGroup {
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
                let before = Some((self.group_epoch, self.metadata_hash));
                (self.group_epoch, self.metadata_hash) = value.unwrap_or((FIRST_EPOCH, 0));
                Change::Group(before)
            }
            Change::Member(id, metadata) => {
                let member = self.members.entry(Arc::clone(&id)).or_default();
                let before = std::mem::replace(&mut member.metadata, metadata);
                self.forget_if_gone(&id);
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
                let member = self.members.entry(Arc::clone(&id)).or_default();
                let before = std::mem::replace(&mut member.current, current);
                self.forget_if_gone(&id);
                Change::Current(id, before)
            }
            Change::StatePartitions(partitions) => {
                Change::StatePartitions(std::mem::replace(&mut self.state_partitions, partitions))
            }
        }
    }

    fn forget_if_gone(&mut self, id: &Arc<str>) {
        if self.members.get(id).is_some_and(|member| *member == Member::default()) {
            self.members.remove(id);
        }
    }
}
