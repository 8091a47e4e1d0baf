//! Shutdown of a shard's replicas: every log is closed and flushed.

use std::collections::BTreeMap;

use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::StorageError;
use ottla_storage::log::Log;

use super::ReplicaManager;
use super::checkpoints::ReportedLogs;
use super::log_jobs::awaits_log_job;
use super::partition::{LogState, Partition};
use crate::message::StopOutcome;
use crate::shard::context::ShardContext;
use crate::shard::log_manager::Logs;
use crate::shard::log_manager::dirs::LogDirs;

/// The progress of a shard's shutdown.
///
/// Invariant: the logs are closed at most once, and the outcome never gets better.
#[derive(Debug)]
pub(super) struct Shutdown {
    /// The partitions whose log job the shutdown may still have to wait for. `None` until
    /// [`ReplicaManager::stop`]: a stopping shard first completes its requests, which still use the logs.
    awaited: Option<Vec<PartitionId>>,
    /// Set once the logs have been handed to the jobs that close them.
    has_closed_logs: bool,
    /// The worst outcome among the closed logs. Unless it is clean, the next start runs recovery.
    outcome: StopOutcome,
}

impl Shutdown {
    /// Creates the state of a shard that is not stopping.
    pub fn new() -> Self {
        Self { awaited: None, has_closed_logs: false, outcome: StopOutcome::Clean }
    }

    /// Returns `true` once the logs have been handed to the jobs that close them.
    pub fn has_closed_logs(&self) -> bool {
        self.has_closed_logs
    }

    /// Begins to wait for the log jobs in flight. No other one starts in a stopping shard.
    fn await_log_jobs(&mut self, partitions: &Logs<Partition>) {
        let has_job = partitions.values().filter(|partition| partition.has_log_job());
        self.awaited = Some(has_job.map(Partition::id).collect());
    }

    /// Returns `true` if the logs of a stopping shard must be closed now, which it does only once.
    fn maybe_begin_closing(&mut self, partitions: &Logs<Partition>, dirs: &LogDirs) -> bool {
        let Some(awaited) = &mut self.awaited else { return false };
        while awaited.last().is_some_and(|id| !awaits_log_job(partitions, dirs, *id)) {
            awaited.pop();
        }
        if self.has_closed_logs || !awaited.is_empty() {
            return false;
        }

        self.has_closed_logs = true;
        true
    }

    /// Takes the open logs out of their partitions, by log directory. The other logs worsen the outcome.
    fn take_logs(&mut self, partitions: &mut Logs<Partition>, dirs: &LogDirs) -> BTreeMap<usize, Vec<Log>> {
        assert!(self.has_closed_logs, "logs are taken from a shard that still uses them");

        let mut by_dir = BTreeMap::<usize, Vec<Log>>::new();
        for partition in partitions.values_mut() {
            if partition.has_log_job() {
                // The job hangs, and its sync may yet fail.
                partition.take_offline();
                self.worsen(StopOutcome::Failed);
            }

            match partition.take_log() {
                LogState::Open(log) => by_dir.entry(partition.log_dir()).or_default().push(*log),
                // A log that has not been recovered since a crash must be recovered at the next start.
                LogState::Closed { open, is_new: false, .. } if !open.had_clean_shutdown => {
                    self.worsen(StopOutcome::Unrecovered);
                }
                LogState::Busy { .. } => unreachable!("no job has a log"),
                // A log that failed to open must be checked again. A failed directory is never marked clean.
                LogState::Offline(_) if !dirs.get(partition.log_dir()).is_offline => {
                    match partition.take_disk_failure() {
                        Some(_) => self.worsen(StopOutcome::Failed),
                        None => self.worsen(StopOutcome::Unrecovered),
                    }
                }
                LogState::Closed { .. } | LogState::Offline(_) => {}
            }
        }
        by_dir
    }

    /// Makes the outcome at least as bad as `outcome`.
    fn worsen(&mut self, outcome: StopOutcome) {
        self.outcome = self.outcome.max(outcome);
    }

    /// Returns the worst outcome so far.
    fn outcome(&self) -> StopOutcome {
        self.outcome
    }
}

impl ReplicaManager {
    /// Ends the background work, and closes every log.
    pub(crate) fn stop(&mut self, cx: &mut ShardContext, now: Now) {
        self.logs.stop_cleaning(cx, &mut self.partitions, now);
        self.trash.start_mark_jobs(cx, self.logs.dirs(), now);
        self.shutdown.await_log_jobs(&self.partitions);
        self.maybe_close_logs(cx);
    }

    /// Returns `true` once a stopping shard has handed its logs to the jobs that close them.
    pub(crate) fn has_closed_logs(&self) -> bool {
        self.shutdown.has_closed_logs()
    }

    /// Starts the jobs that close the logs of a stopping shard, once no other job has a log: the last
    /// checkpoints must reflect a truncation in flight. A job in a stalled directory is not awaited, so that
    /// the logs of the other directories are flushed.
    pub(super) fn maybe_close_logs(&mut self, cx: &mut ShardContext) {
        if !self.shutdown.maybe_begin_closing(&self.partitions, self.logs.dirs()) {
            return;
        }

        // The checkpoints are read from the logs, so they are reported while the partitions still have those.
        let reported =
            ReportedLogs { partitions: &self.partitions, moves: &self.moves, dirs: self.logs.dirs() };
        self.checkpoints.report_at_end(cx, reported);

        for (dir_index, logs) in self.shutdown.take_logs(&mut self.partitions, self.logs.dirs()) {
            self.logs.close_logs(cx, dir_index, logs);
        }
        self.close_moving_logs(cx);
    }

    /// Closes the logs of moves that no job is using. The next start resumes those moves.
    pub(super) fn close_moving_logs(&mut self, cx: &mut ShardContext) {
        for (dir_index, log) in self.moves.take_logs(self.logs.dirs()) {
            self.logs.close_logs(cx, dir_index, vec![log]);
        }
    }

    /// Handles the result of a job that has closed and flushed some logs.
    pub(crate) fn on_logs_closed(&mut self, result: Result<(), StorageError>) {
        if let Err(error) = result {
            tracing::error!(%error, "failed to close logs; the next start will recover them");
            self.shutdown.worsen(StopOutcome::Failed);
        }
        self.logs.on_closed_flushed();
    }

    /// After [`Self::stop`], returns `None` while jobs are in flight, and then the outcome.
    pub(crate) fn shutdown_result(&self) -> Option<StopOutcome> {
        // A flush in flight may fail, and no later flush of the same file would report that.
        let is_busy = !self.shutdown.has_closed_logs()
            || self.logs.is_busy()
            || self.moves.is_running()
            || self.trash.is_marking(self.logs.dirs())
            || self.partitions.values().any(Partition::is_flushing);
        if is_busy {
            return None;
        }

        // A clean stop removes the journal, which may still have the only durable copy of batches in the
        // trash.
        let has_unmarked_trash = self.trash.has_unmarked(self.logs.dirs());
        let of_trash = if has_unmarked_trash { StopOutcome::Unrecovered } else { StopOutcome::Clean };
        Some(self.shutdown.outcome().max(of_trash))
    }
}
