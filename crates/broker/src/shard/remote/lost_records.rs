//! The repair of `__remote_log_metadata` after it has lost records, in an unclean election or a restore.
//!
//! A shard that has read those records still knows their segments, and its replicas rely on them. It writes
//! the records again, so that all other brokers know the segments too.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::types::{PartitionId, Uuid};
use ottla_storage::remote::record::{SegmentEvent, SegmentState};

use super::RemoteLogManager;
use super::consumer::Barrier;

/// The finished segments whose records have not been read again yet.
#[derive(Default)]
pub(super) struct LostRecords(BTreeMap<PartitionId, Unconfirmed>);

struct Unconfirmed {
    /// Passed once the remaining records are read again.
    barrier: Barrier,
    /// The state of the next record that each segment needs.
    needed: BTreeMap<Uuid, SegmentState>,
}

impl LostRecords {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes a record that was read again. After its start, a segment needs the record that finishes it, and
    /// after any later record it needs nothing.
    pub fn on_consumed(&mut self, event: &SegmentEvent) {
        let (partition, id, state) = event.target();
        let Some(Unconfirmed { needed, .. }) = self.0.get_mut(&partition.id) else { return };
        match (state, needed.get_mut(&id)) {
            (SegmentState::CopyStarted, Some(next)) => *next = SegmentState::CopyFinished,
            _ => drop(needed.remove(&id)),
        }
    }
}

impl RemoteLogManager {
    /// Begins the repair of the partition of the metadata topic with this `index`.
    pub(super) fn on_records_lost(&mut self, index: i32) {
        reach("remote metadata has lost records");
        for id in self.segments.partitions().map(|partition| partition.id) {
            if self.consumer.partition_of(id) == Some(index) {
                let finished = self.segments.of(id).filter(|(_, state)| *state == SegmentState::CopyFinished);
                let needed =
                    finished.map(|(segment, _)| (segment.id, SegmentState::CopyStarted)).collect_map();
                self.lost_records.0.insert(id, Unconfirmed { barrier: self.consumer.barrier(id), needed });
            }
        }
    }

    /// Writes the records that are still missing.
    pub(super) fn rewrite_lost_records(&mut self) {
        self.lost_records.0.retain(|_, unconfirmed| !unconfirmed.needed.is_empty());

        for (id, Unconfirmed { barrier, needed }) in &self.lost_records.0 {
            // Before the barrier, a record may only be unread and not lost.
            if !self.consumer.is_passed(*barrier, *id) {
                continue;
            }
            for (segment, _) in self.segments.of(*id) {
                if let Some(state) = needed.get(&segment.id) {
                    self.writer.write(SegmentEvent::new(segment, *state));
                }
            }
        }
    }
}
