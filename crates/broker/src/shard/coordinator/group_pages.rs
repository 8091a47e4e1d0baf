//! Read-only views of a shard's group and share coordinators, for monitoring.

use ottla_coordinator::group::{GroupSnapshot, SnapshotCursor};
use ottla_coordinator::share_state::{SharePartitionKey, StateSummary};

use super::{CoordinatorRuntime, CoordinatorState};
use crate::shard::context::ShardContext;

/// The work of one page: 4,000 offsets, or 400 groups or members.
const PAGE_WORK: usize = 4_000;

/// A part of the groups of one shard.
#[derive(Debug, Default)]
pub struct GroupPage {
    /// The groups. The first one may continue the last one of the previous page.
    pub groups: Vec<GroupSnapshot>,
    /// The start of the next page, or `None` for the last page.
    pub next: Option<GroupPageCursor>,
}

/// The start of a [`GroupPage`]. The default is the first page.
#[derive(Clone, Debug, Default)]
pub struct GroupPageCursor {
    /// The partition of `__consumer_offsets`.
    partition: i32,
    within: Option<SnapshotCursor>,
}

impl CoordinatorRuntime {
    pub(crate) fn group_page(&self, mut cursor: GroupPageCursor) -> GroupPage {
        let (mut groups, mut work) = (Vec::new(), PAGE_WORK);
        for (&partition, slot) in self.groups.slots.range(cursor.partition..) {
            let within = cursor.within.take().filter(|_| partition == cursor.partition);
            if let within @ Some(_) = slot.coordinator.snapshot(within, &mut work, &mut groups) {
                return GroupPage { groups, next: Some(GroupPageCursor { partition, within }) };
            }
        }
        GroupPage { groups, next: None }
    }

    pub(crate) fn share_summary(&self, cx: &ShardContext, key: &SharePartitionKey) -> Option<StateSummary> {
        let slot = self.share_states.slots.get(&cx.share_state_partition(key).ok()?)?;
        slot.coordinator.summary(key).filter(|_| matches!(slot.state, CoordinatorState::Active))
    }
}
