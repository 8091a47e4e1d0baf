//! The target assignment of a modern group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::time::Timestamp;

use super::FIRST_EPOCH;

/// The latest result of the assignor, towards which the members reconcile. `T` is the target of one member.
#[derive(Debug)]
pub(in super::super) struct TargetAssignment<T> {
    /// The assignment epoch: the group epoch for which the assignment was computed.
    pub(in super::super) epoch: i32,
    /// Time of the computation in milliseconds since 1970, or 0 if unknown.
    timestamp_ms: i64,
    pub(in super::super) members: BTreeMap<Arc<str>, Arc<T>>,
}

impl<T: Default + PartialEq> TargetAssignment<T> {
    pub(in super::super) fn new() -> Self {
        Self { epoch: FIRST_EPOCH, timestamp_ms: 0, members: BTreeMap::new() }
    }

    /// Returns the target of a member, which is empty if the member has none.
    pub(in super::super) fn get(&self, member_id: &str) -> Arc<T> {
        self.members.get(member_id).cloned().unwrap_or_default()
    }

    /// Returns `true` if an assignor of the coordinator is known to have computed the assignment.
    pub(in super::super) fn is_computed(&self) -> bool {
        self.timestamp_ms != 0
    }

    /// Returns `true` if `interval_ms` has elapsed since the last computation, or if there was none. A
    /// timestamp in the future means that the clock was set back, and does not delay the next computation.
    pub(in super::super) fn has_interval_elapsed(&self, interval_ms: i32, now: Timestamp) -> bool {
        let next_ms = self.timestamp_ms.saturating_add(interval_ms.into());
        self.timestamp_ms == 0 || interval_ms == 0 || now.0 < self.timestamp_ms || now.0 >= next_ms
    }

    /// Pairs `member_ids` with `targets`, and returns the pairs that differ from this assignment. A member
    /// without a target always gets one, even if it is empty.
    pub(in super::super) fn changed<'a>(
        &self,
        member_ids: impl Iterator<Item = &'a Arc<str>>,
        targets: Vec<T>,
    ) -> Vec<(Arc<str>, T)> {
        let pairs = member_ids.zip(targets);
        let changed = pairs.filter(|(id, new)| self.members.get(*id).is_none_or(|old| **old != *new));
        changed.map(|(id, new)| (Arc::clone(id), new)).collect()
    }

    /// Sets the epoch and the timestamp, and returns the previous ones. `None` is a tombstone.
    pub(in super::super) fn replay_epoch(&mut self, value: Option<(i32, i64)>) -> Option<(i32, i64)> {
        let before = (self.epoch, self.timestamp_ms);
        (self.epoch, self.timestamp_ms) = value.unwrap_or((-1, 0));
        Some(before)
    }

    /// Sets or removes the target of a member, and returns the previous one.
    pub(in super::super) fn replay_member(
        &mut self,
        id: &Arc<str>,
        target: Option<Arc<T>>,
    ) -> Option<Arc<T>> {
        match target {
            Some(target) => self.members.insert(Arc::clone(id), target),
            None => self.members.remove(id),
        }
    }
}
