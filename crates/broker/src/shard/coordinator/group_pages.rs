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
    /// The position in that partition's coordinator, or `None` for its start.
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
    /// The position of the next page in the coordinator, or `None` before its first page.
    cursor: Option<SnapshotCursor>,
    /// The offsets of the pages so far.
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
        let slot =
            self.groups.slots.get(partition).filter(|slot| matches!(slot.state, CoordinatorState::Active));

        // The records below the committed offset at the first page are reflected in every page.
        let cursor = collector.cursor.take();
        if let (Some(slot), None) = (slot, &cursor) {
            collector.end = slot.committed_offset;
        }

        let mut groups = Vec::new();
        let mut work = PAGE_WORK;
        collector.cursor = slot.and_then(|slot| slot.coordinator.snapshot(cursor, &mut work, &mut groups));
        for group in groups.into_iter().filter(|group| !group.offsets.is_empty()) {
            let topics = collector.backup.groups.entry(group.id.to_string()).or_default();
            for committed in group.offsets {
                topics
                    .entry(committed.topic.to_string())
                    .or_default()
                    .insert(committed.partition, committed.offset.0);
            }
        }

        if collector.cursor.is_some() {
            return None;
        }

        // This partition is done. If its coordinator is not active, the pages are incomplete and are dropped.
        let backup = std::mem::take(&mut collector.backup);
        let partition = collector.queue.pop()?;
        if slot.is_some() { Some(((partition, collector.end), backup)) } else { None }
    }

    /// Returns the page of this shard's groups that begins at `cursor`.
    pub(crate) fn group_page(&self, mut cursor: GroupPageCursor) -> GroupPage {
        let mut groups = Vec::new();
        let mut work = PAGE_WORK;
        for (&partition, slot) in self.groups.slots.range(cursor.partition..) {
            // The cursor's position applies only to its own coordinator, which may have been unloaded since.
            let within = if partition == cursor.partition { cursor.within.take() } else { None };
            if let within @ Some(_) = slot.coordinator.snapshot(within, &mut work, &mut groups) {
                return GroupPage { groups, next: Some(GroupPageCursor { partition, within }) };
            }
        }

        GroupPage { groups, next: None }
    }

    /// Returns the state of a share partition, if its coordinator is on this shard and is active.
    pub(crate) fn share_summary(&self, cx: &ShardContext, key: &SharePartitionKey) -> Option<StateSummary> {
        let slot = self.share_states.slots.get(&cx.share_state_partition(key).ok()?)?;
        if !matches!(slot.state, CoordinatorState::Active) {
            return None;
        }
        slot.coordinator.summary(key)
    }
}
