//! Shutdown of a shard's replicas: every log is closed and flushed.

use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::StorageError;

use super::ReplicaManager;
use super::partition::{LogState, Partition};
use crate::shard::context::ShardContext;

impl ReplicaManager {
    /// Closes every log, and starts the jobs that flush them.
    pub(crate) fn stop(&mut self, cx: &mut ShardContext, now: Now) {
        self.logs.stop_cleaning(cx, &mut self.partitions, now);
        self.report_checkpoints_at_end(cx);
        let ids: Vec<PartitionId> = self.partitions.keys().copied().collect();
        let mut by_dir = std::collections::BTreeMap::<usize, Vec<_>>::new();
        for id in ids {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let log = match partition.take_log() {
                LogState::Open(log) => log,
                LogState::Closed { open, is_new, .. } => {
                    // A log that has not been recovered since a crash must be recovered at the next start.
                    self.is_close_clean &= is_new || open.had_clean_shutdown;
                    continue;
                }
                LogState::Offline => {
                    // A log that failed to open must be checked again. A failed directory is never marked
                    // clean anyway.
                    self.is_close_clean &= self.logs.dirs().get(partition.log_dir).is_offline;
                    continue;
                }
            };
            match log.close() {
                Ok(ticket) => by_dir.entry(partition.log_dir).or_default().push(ticket),
                Err(error) => {
                    tracing::error!(partition = partition.name(), %error, "failed to close log cleanly");
                    self.is_close_clean = false;
                }
            }
        }
        for (dir_index, tickets) in by_dir {
            self.logs.flush_closed(cx, dir_index, tickets);
        }
        self.close_moving_logs(cx);
    }

    /// Closes the logs of moves that no job is using. The next start resumes those moves.
    pub(super) fn close_moving_logs(&mut self, cx: &mut ShardContext) {
        for (dir_index, result) in self.take_moving_logs() {
            match result {
                Ok(ticket) => self.logs.flush_closed(cx, dir_index, vec![ticket]),
                Err(error) => {
                    tracing::error!(%error, "failed to close future replica cleanly");
                    self.is_close_clean = false;
                }
            }
        }
    }

    pub(crate) fn on_logs_closed(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::error!(%error, "failed to flush logs; the next start will recover them");
            self.is_close_clean = false;
        }
        self.logs.on_closed_flushed();
    }

    /// After [`Self::stop`], returns `None` while jobs are in flight, and then whether all logs were closed
    /// cleanly.
    pub(crate) fn shutdown_result(&self) -> Option<bool> {
        // A flush in flight may fail, and no later flush of the same file would report that.
        let is_busy = self.logs.is_busy()
            || self.moves.is_running()
            || self.partitions.values().any(Partition::is_flushing);
        (!is_busy).then_some(self.is_close_clean)
    }
}
