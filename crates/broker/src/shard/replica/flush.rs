//! The flushes that `flush.messages` and `flush.ms` require, and the results of all flushes.
//!
//! Kafka checks `flush.ms` in a periodic scan of all logs, which is off by default. Here each partition with
//! unsynced records has its own deadline.

use std::time::Duration;

use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::StorageError;
use ottla_storage::log::Flushed;

use super::ReplicaManager;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::flush::FlushOwner;
use crate::shard::rpc::fetch::ReaderKind;

/// Delay of the checkpoint after a recovered log is flushed, so that several logs share one.
const CHECKPOINT_AFTER_RECOVERY: Duration = Duration::from_millis(500);

/// Delay before a flush that found no file descriptor is retried.
const FLUSH_RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl ReplicaManager {
    /// Requests or schedules the next flush of a partition.
    pub(super) fn apply_flush_policy(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.limit_unflushed();

        if let Some(deadline) = partition.required_flush(now.mono) {
            self.flush_deadlines.schedule(partition, deadline);
        }
    }

    /// Requests a flush of each partition whose `flush.ms` deadline has passed.
    pub(super) fn flush_expired(&mut self, now: Now) {
        while let Some(id) = self.flush_deadlines.pop_due(&mut self.partitions, now.mono) {
            let Some(partition) = self.partitions.get(&id) else { continue };

            // A follower may read up to the log end offset.
            let end = partition.readable_end(ReaderKind::Follower);
            self.request_flush(id, end);
        }
    }

    /// Requests a flush of a partition up to `end`. It starts at the end of the round.
    pub(super) fn request_flush(&mut self, id: PartitionId, end: Offset) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.request_flush(end);
            self.mark_changed(id);
        }
    }

    /// Handles the result of a flush job.
    pub(crate) fn on_flushed(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        result: Result<Flushed, StorageError>,
        now: Now,
    ) {
        if self.logs.end_flush(id) == FlushOwner::DeletedLog {
            // The partition's new log, if there is one, may be waiting to flush.
            self.mark_changed(id);
            return;
        }

        match result {
            Ok(flushed) => {
                let Some(partition) = self.partitions.get_mut(&id) else { return };

                // Until the new recovery point is in the checkpoint, another crash would repeat the recovery.
                let has_flushed_recovery = partition.end_flush(&flushed);
                if has_flushed_recovery {
                    self.checkpoints.report_by(now.mono + CHECKPOINT_AFTER_RECOVERY);
                }

                self.mark_changed(id);
                self.continue_repair_after_flush(cx, id, now);
            }
            Err(error) => {
                // The sweep of the next checkpoint retries the flush. That should happen soon, because file
                // descriptors are released quickly, and acknowledgements wait for the flush.
                if error.is_out_of_files() {
                    self.checkpoints.report_by(now.mono + FLUSH_RETRY_BACKOFF);
                }

                self.fail_directory(cx, id, &error);
                if let Some(partition) = self.partitions.get_mut(&id) {
                    partition.abandon_flush();
                }
            }
        }
    }

    /// Handles the result of a commit to the journal of the directory at `dir_index`. On success, `result`
    /// has one entry for each of the `partitions`, which is `None` if the journal has declined its batches.
    pub(crate) fn on_committed(
        &mut self,
        cx: &mut ShardContext,
        dir_index: usize,
        partitions: &[PartitionId],
        result: Result<Vec<Option<Flushed>>, StorageError>,
        now: Now,
    ) {
        let mut results = match result {
            Ok(results) => results.into_iter(),
            Err(error) => {
                self.fail_log_dir(cx, dir_index, &error);
                Vec::new().into_iter()
            }
        };

        for &id in partitions {
            if let Some(flushed) = results.next().flatten() {
                self.on_flushed(cx, id, Ok(flushed), now);
                continue;
            }

            // The commit has failed, or has left this log out. Its next flush therefore syncs the log's own
            // files, instead of trying the journal again.
            if self.logs.end_flush(id) == FlushOwner::CurrentLog
                && let Some(partition) = self.partitions.get_mut(&id)
            {
                partition.abandon_flush();
                if let Some(log) = partition.log_if_open() {
                    log.bypass_journal();
                }
            }
            self.mark_changed(id);
        }

        self.logs.end_commit(cx, dir_index);
    }

    /// Handles the result of a trim of the journal of the directory at `dir_index`.
    pub(crate) fn on_journal_trimmed(
        &mut self,
        cx: &mut ShardContext,
        dir_index: usize,
        result: Result<(), StorageError>,
    ) {
        self.logs.end_trim();
        if let Err(error) = result {
            self.fail_log_dir(cx, dir_index, &error);
        }
    }

    /// Retries a required flush that could not start, for example on a full disk.
    pub(super) fn retry_flush(&mut self, id: PartitionId) {
        if self.partitions.get(&id).is_some_and(|partition| partition.needs_flush()) {
            self.mark_changed(id);
        }
    }
}
