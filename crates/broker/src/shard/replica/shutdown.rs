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
                    // What a crash has left and nobody has read since must be read at the next start.
                    self.is_close_clean &= is_new || open.had_clean_shutdown;
                    continue;
                }
                LogState::Offline => {
                    // What could not be opened must be looked at again. A failed directory is not vouched for anyway.
                    self.is_close_clean &= self.logs.dirs().get(partition.log_dir).is_offline;
                    continue;
                }
            };
            match log.close() {
                Ok(ticket) => by_dir.entry(partition.log_dir).or_default().push(ticket),
                Err(error) => {
                    tracing::error!(partition = partition.name(), %error, "log cannot be closed cleanly");
                    self.is_close_clean = false;
                }
            }
        }
        for (at, tickets) in by_dir {
            self.logs.flush_closed(cx, at, tickets);
        }
        self.close_moving_logs(cx);
    }

    /// Closes the logs of moves that no other thread has: the next life of the broker goes on with them.
    pub(super) fn close_moving_logs(&mut self, cx: &mut ShardContext) {
        for (at, result) in self.take_moving_logs() {
            match result {
                Ok(ticket) => self.logs.flush_closed(cx, at, vec![ticket]),
                Err(error) => {
                    tracing::error!(%error, "the copy of a replica cannot be closed cleanly");
                    self.is_close_clean = false;
                }
            }
        }
    }

    pub(crate) fn closed(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::error!(%error, "logs cannot be synced: the next start recovers them");
            self.is_close_clean = false;
        }
        self.logs.on_closed_flushed();
    }

    /// After [`Self::stop`], returns `None` while jobs are in flight, and then whether all logs were closed cleanly.
    pub(crate) fn shutdown_result(&self) -> Option<bool> {
        // A flush in flight may fail, and no later flush of the same file would report that.
        let is_busy = self.logs.is_busy()
            || self.moves.is_running()
            || self.partitions.values().any(Partition::is_syncing);
        (!is_busy).then_some(self.is_close_clean)
    }
}
