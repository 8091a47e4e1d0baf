//! Replay of records, the only writer of a modern group's logged state.
//! Source: the `replay` functions of Kafka `GroupMetadataManager`.

use std::sync::Arc;

use super::super::coordinator::GroupCoordinator;
use super::member::update_member;
use super::{Change, ModernGroup};
use crate::host::Record;
use crate::memory::adjust;

/// Applies `change`, charges the group for it, and returns its inverse.
pub(super) fn replay<G: ModernGroup>(group: &mut G, change: Change<G>) -> Change<G> {
    let added = G::memory_size_of(&change);
    let undo = match change {
        Change::Group(metadata) => Change::Group(Some(group.replay_metadata(metadata))),
        Change::Member(id, metadata) => {
            let before = update_member(group.parts().members, &id, |member| {
                std::mem::replace(&mut member.metadata, metadata)
            });
            group.on_member_replayed(&id, before.as_deref());
            Change::Member(id, before)
        }
        Change::TargetEpoch(value) => Change::TargetEpoch(group.parts().target.replay_epoch(value)),
        Change::Target(id, target) => {
            let before = group.parts().target.replay_member(&id, target);
            Change::Target(id, before)
        }
        Change::Current(id, current) => {
            let before = update_member(group.parts().members, &id, |member| {
                std::mem::replace(&mut member.current, current)
            });
            group.on_current_replayed(&id, before.as_deref());
            Change::Current(id, before)
        }
        Change::Own(change) => Change::Own(group.replay_own(change)),
    };

    adjust(group.memory(), added, G::memory_size_of(&undo));
    undo
}

/// Replays the inverse changes in `undo`, last first. All later changes must be rolled back already.
pub(super) fn roll_back<G: ModernGroup>(group: &mut G, undo: Vec<Change<G>>) {
    for change in undo.into_iter().rev() {
        replay(group, change);
    }
}

/// Returns the tombstones of all records of `group`, in Kafka's order. `last` are those of the group itself
/// and of its own values. Source: Kafka `createGroupTombstoneRecords`.
pub(in super::super) fn tombstones<G: ModernGroup>(
    group: &G,
    last: impl IntoIterator<Item = Change<G>>,
) -> Vec<Record> {
    let members = || group.members().keys().map(Arc::clone);
    let changes = members()
        .map(|id| Change::Current(id, None))
        .chain(members().map(|id| Change::Target(id, None)))
        .chain([Change::TargetEpoch(None)])
        .chain(members().map(|id| Change::Member(id, None)))
        .chain(last);
    changes.map(|change| change.to_record(group.id())).collect()
}

impl GroupCoordinator {
    /// Replays one record of a modern group while the log is loading.
    pub(in super::super) fn load_change<G: ModernGroup>(&mut self, group_id: &str, change: Change<G>) {
        if matches!(change, Change::Group(None)) {
            self.groups.remove::<G>(group_id);
            return;
        }

        if !change.is_tombstone() && !self.groups.contains::<G>(group_id) {
            // This may replace a simple group, which has no record that a tombstone could delete.
            self.groups.insert(G::new(self.groups.intern(group_id), &self.shared.memory));
        }

        let Some(group) = self.groups.get_mut::<G>(group_id) else { return };

        // The tombstone of a member's metadata is the last of its three. A compaction during the load may
        // remove the other two, after the values that they delete have been read (KAFKA-21102).
        if let Change::Member(id, None) = &change {
            for tombstone in Change::member_tombstones(id) {
                replay(group, tombstone);
            }
        } else {
            replay(group, change);
        }
    }
}
