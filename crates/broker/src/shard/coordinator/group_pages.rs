//! Read-only views of a shard's group and share coordinators, for monitoring and backups.

use ottla_coordinator::group::{GroupSnapshot, SnapshotCursor};
use ottla_coordinator::share_state::{SharePartitionKey, StateSummary};
use ottla_protocol::types::Offset;
use ottla_storage::remote::backup::OffsetsBackup;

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

/// The collection of coordinators' committed offsets for their backups, one page at a time.
#[derive(Default)]
pub(crate) struct OffsetsCollector {
    /// The partitions of `__consumer_offsets`. The last is in progress.
    pub queue: Vec<i32>,
    /// The coordinator's committed offset at the first page. The high watermark is ahead of it during a
    /// flush.
    end: Offset,
    cursor: Option<SnapshotCursor>,
    backup: OffsetsBackup,
}

impl CoordinatorRuntime {
    /// Collects one page. Returns the backup of a coordinator once it is complete, with the offset below
    /// which it includes all records.
    pub(crate) fn collect_offsets(
        &self,
        collector: &mut OffsetsCollector,
    ) -> Option<((i32, Offset), OffsetsBackup)> {
        let partition = collector.queue.last()?;
        let slot = self.groups.slots.get(partition).filter(|it| matches!(it.state, CoordinatorState::Active));
        let mut groups = Vec::new();
        let mut work = PAGE_WORK;
        let cursor = collector.cursor.take();
        if let (Some(slot), None) = (slot, &cursor) {
            collector.end = slot.committed_offset;
        }
        collector.cursor = slot.and_then(|slot| slot.coordinator.snapshot(cursor, &mut work, &mut groups));
        for group in groups.into_iter().filter(|group| !group.offsets.is_empty()) {
            let topics = collector.backup.groups.entry(group.id.to_string()).or_default();
            for it in group.offsets {
                topics.entry(it.topic.to_string()).or_default().insert(it.partition, it.offset.0);
            }
        }
        if collector.cursor.is_some() {
            return None;
        }
        let backup = std::mem::take(&mut collector.backup);
        collector.queue.pop().map(|partition| (partition, collector.end)).zip(slot.map(|_| backup))
    }

    pub(crate) fn group_page(&self, mut cursor: GroupPageCursor) -> GroupPage {
        let mut groups = Vec::new();
        let mut work = PAGE_WORK;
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
