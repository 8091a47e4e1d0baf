//! Shutdown of a shard's replicas: every log is closed and flushed.

use std::collections::BTreeMap;

use ottla_protocol::time::Now;
use ottla_storage::StorageError;
use ottla_storage::log::Log;

use super::ReplicaManager;
use super::partition::{LogState, Partition};
use crate::message::StopOutcome;
use crate::shard::context::ShardContext;

impl ReplicaManager {
    /// Ends the background work, and closes every log.
    pub(crate) fn stop(&mut self, cx: &mut ShardContext, now: Now) {
        self.logs.stop_cleaning(cx, &mut self.partitions, now);
        self.start_mark_jobs(cx, now);

        // No log job starts from now on, so the shutdown waits only for those that are in flight.
        let has_job = self.partitions.values().filter(|partition| partition.has_log_job());
        self.awaited_at_stop = has_job.map(|partition| partition.id()).collect();
        self.maybe_close_logs(cx);
    }

    /// Starts the jobs that close the logs of a stopping shard, once no other job has a log: the last
    /// checkpoints must reflect a truncation in flight. A job in a stalled directory is not awaited, so that
    /// the logs of the other directories are flushed.
    pub(super) fn maybe_close_logs(&mut self, cx: &mut ShardContext) {
        while self.awaited_at_stop.last().is_some_and(|id| !self.awaits_log_job(*id)) {
            self.awaited_at_stop.pop();
        }

        if !cx.is_stopping || self.has_closed_logs || !self.awaited_at_stop.is_empty() {
            return;
        }

        self.has_closed_logs = true;
        self.report_checkpoints_at_end(cx);

        // The logs of one directory are closed together.
        let mut by_dir = BTreeMap::<usize, Vec<Log>>::new();
        for partition in self.partitions.values_mut() {
            if partition.has_log_job() {
                // The job hangs, and its sync may yet fail.
                partition.take_offline();
                self.stop_outcome = StopOutcome::Failed;
            }

            match partition.take_log() {
                LogState::Open(log) => by_dir.entry(partition.log_dir()).or_default().push(*log),
                // A log that has not been recovered since a crash must be recovered at the next start.
                LogState::Closed { open, is_new: false, .. } if !open.had_clean_shutdown => {
                    self.stop_outcome = self.stop_outcome.max(StopOutcome::Unrecovered)
                }
                LogState::Busy { .. } => unreachable!("no job has a log"),
                // A log that failed to open must be checked again. A failed directory is never marked clean.
                LogState::Offline(_) if !self.logs.dirs().get(partition.log_dir()).is_offline => {
                    self.stop_outcome = match partition.take_disk_failure() {
                        Some(_) => StopOutcome::Failed,
                        None => self.stop_outcome.max(StopOutcome::Unrecovered),
                    }
                }
                LogState::Closed { .. } | LogState::Offline(_) => {}
            }
        }

        for (dir_index, logs) in by_dir {
            self.logs.close_logs(cx, dir_index, logs);
        }
        self.close_moving_logs(cx);
    }

    /// Closes the logs of moves that no job is using. The next start resumes those moves.
    pub(super) fn close_moving_logs(&mut self, cx: &mut ShardContext) {
        for (dir_index, log) in self.take_moving_logs() {
            self.logs.close_logs(cx, dir_index, vec![log]);
        }
    }

    /// Handles the result of a job that has closed and flushed some logs.
    pub(crate) fn on_logs_closed(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::error!(%error, "failed to close logs; the next start will recover them");
            self.stop_outcome = StopOutcome::Failed;
        }
        self.logs.on_closed_flushed();
    }

    /// After [`Self::stop`], returns `None` while jobs are in flight, and then the outcome.
    pub(crate) fn shutdown_result(&self) -> Option<StopOutcome> {
        // A flush in flight may fail, and no later flush of the same file would report that.
        let is_busy = !self.has_closed_logs
            || self.logs.is_busy()
            || self.moves.is_running()
            || self.is_marking_trash()
            || self.partitions.values().any(Partition::is_flushing);
        if is_busy {
            return None;
        }

        // A clean stop removes the journal, which may still have the only durable copy of batches in the
        // trash.
        let of_trash = if self.has_unmarked_trash() { StopOutcome::Unrecovered } else { StopOutcome::Clean };
        Some(self.stop_outcome.max(of_trash))
    }
}
