//! The syncs that `flush.messages` and `flush.ms` require.
//!
//! Kafka checks `flush.ms` in a periodic scan of all logs, which is off by default. Here each partition with
//! unsynced records has its own deadline.

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::StorageError;
use ottla_storage::log::Flushed;

use super::ReplicaManager;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::flush_limiter::SyncOwner;
use crate::shard::rpc::fetch::ReaderKind;

/// How long checkpoints of recovered logs wait for each other.
const CHECKPOINT_AFTER_RECOVERY: Duration = Duration::from_millis(500);

/// Delay before a flush that found no file descriptor is retried.
const SYNC_RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl ReplicaManager {
    /// Requests or schedules the next flush of a partition.
    pub(super) fn apply_flush_policy(&mut self, id: PartitionId, now: Now) {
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

    /// A sync has ended.
    pub(crate) fn flushed(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        result: Result<Flushed, StorageError>,
        now: Now,
    ) {
        if self.logs.flush_limiter().end(id) == SyncOwner::DeletedLog {
            // The partition's new log, if there is one, may be waiting to flush.
            self.touch(id);
            return;
        }
        match result {
            Ok(flushed) => {
                if let Some(partition) = self.partitions.get_mut(&id) {
                    if partition.end_sync(&flushed) {
                        self.next_checkpoint = self.next_checkpoint.min(now.mono + CHECKPOINT_AFTER_RECOVERY);
                    }
                    self.touch(id);
                }
            }
            Err(error) => {
                if error.is_out_of_files() {
                    // Descriptors come free at once, and acknowledgements wait for the retry.
                    self.next_checkpoint = self.next_checkpoint.min(now.mono + SYNC_RETRY_BACKOFF);
                }
                self.fail_directory(cx, id, &error);
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.abandon_sync();
                }
            }
        }
    }

    /// Begins the syncs that somebody waits for and that could not begin: the disk was full.
    pub(super) fn retry_syncs(&mut self) {
        let waiting = self.partitions.values().filter(|partition| partition.wants_sync()).map(|it| it.id);
        let waiting: Vec<PartitionId> = waiting.collect();
        for id in waiting {
            self.touch(id);
        }
    }
}
