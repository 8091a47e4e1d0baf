//! The syncs that `flush.messages` and `flush.ms` require.
//!
//! Kafka checks `flush.ms` in a periodic scan of all logs, which is off by default. Here each partition with
//! unsynced records has its own deadline.

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};

use super::Shard;
use crate::api;
use crate::partition::ReaderKind;

impl Shard {
    /// Releases the writes that a sync has covered, and requests or schedules the next sync of a partition.
    pub(super) fn apply_flush_policy(&mut self, id: PartitionId, now: Now) {
        while let Some((end, waiter)) = self.partitions.get_mut(&id).and_then(|it| it.pop_flushed()) {
            api::produce::flushed(self, waiter, id, end);
        }
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.limit_unsynced();
        if let Some(deadline) = partition.required_flush(now.mono)
            && partition.flush_deadline.is_none_or(|scheduled| deadline < scheduled)
        {
            if let Some(scheduled) = partition.flush_deadline.replace(deadline) {
                self.flush_deadlines.remove(&(scheduled, id));
            }
            self.flush_deadlines.insert((deadline, id));
        }
    }

    /// The earliest `flush.ms` deadline.
    pub(super) fn next_flush(&self) -> Monotonic {
        self.flush_deadlines.first().map_or(Monotonic::NEVER, |(deadline, _)| *deadline)
    }

    /// Requests a sync of each partition whose `flush.ms` deadline has passed.
    pub(super) fn flush_expired(&mut self, now: Now) {
        while self.next_flush() <= now.mono
            && let Some((_, id)) = self.flush_deadlines.pop_first()
        {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            partition.flush_deadline = None;
            let end = partition.readable_end(ReaderKind::Follower);
            self.request_sync(id, end);
        }
    }

    /// Requests a sync of a partition up to `end`. It starts at the end of the round.
    pub(super) fn request_sync(&mut self, id: PartitionId, end: Offset) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.sync_up_to(end);
            self.touch(id);
        }
    }
}
