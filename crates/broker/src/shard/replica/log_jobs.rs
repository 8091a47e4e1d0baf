//! The results of the jobs that open, truncate or repair a log (docs/design/durability.md#log-jobs).

use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::io::{Operation, StorageError};

use super::partition::{LogState, Partition};
use super::{ReplicaEvent, ReplicaManager};
use crate::shard::context::ShardContext;
use crate::shard::job::log::{LogJobDone, LogOutcome};
use crate::shard::log_manager::Logs;
use crate::shard::log_manager::dirs::LogDirs;

impl ReplicaManager {
    /// Returns `true` if a request for the partition should wait for [`ReplicaEvent::LogJobEnded`]. No
    /// request begins to wait for a stalled directory.
    pub(crate) fn awaits_log_job(&self, id: PartitionId) -> bool {
        awaits_log_job(&self.partitions, self.logs.dirs(), id)
    }

    /// Starts the job for the work that a partition's log has deferred, if there is any. Returns
    /// [`Self::awaits_log_job`].
    pub(crate) fn await_deferred_work(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) -> bool {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.maybe_run_deferred_work(cx, now);
        }
        self.awaits_log_job(id)
    }

    /// Handles the result of a [`Job::Log`](crate::shard::job::Job::Log).
    pub(crate) fn on_log_job_done(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        done: LogJobDone,
        now: Now,
    ) {
        self.open_queue.on_job_ended(id);

        // The result is dropped if the log has been deleted or taken offline since the job began.
        if self.trash.owns_job(id, &done) {
            self.on_trash_job_done(cx, id, done, now);
        } else if self.partitions.get_mut(&id).is_some_and(|partition| partition.end_log_job(&done.fence)) {
            self.apply_log_outcome(cx, id, done.outcome, now);

            // A restored leader serves nothing until it has aborted the transactions from before the
            // deletion.
            if self.partitions.get(&id).is_some_and(Partition::has_orphaned_transactions) {
                self.abort_orphaned_transactions(id, now);
                self.mark_changed(id);
            }

            // Continue the work that has waited for the log: requests, the fetcher, a move and a repair.
            self.events.push_back(ReplicaEvent::LogJobEnded(id));
            self.fetchers.on_flushed(id);
            self.continue_move(cx, id, now);
            self.track_corruption(id, now.mono);
            self.report_returned_log(cx, id);
        }

        // This may have been the last job that the recovery or the shutdown has waited for.
        self.maybe_report_recovered(cx, now);
        self.maybe_close_logs(cx);
    }

    /// Opens a log again whose report an election waits for, if a job has failed to open it. Nothing else
    /// would, because no request and no fetcher uses a partition without a leader.
    pub(super) fn retry_awaited_open(&mut self, cx: &ShardContext, id: PartitionId) {
        let has_failed = |it: &Partition| must_reopen(it) && !it.has_log_job() && !it.awaits_first_open();
        if self.partitions.get(&id).is_some_and(has_failed)
            && cx.image.topics.partition(id).is_some_and(|it| it.awaits_report_of(cx.identity.node_id))
        {
            self.open_queue.push(id);
        }
    }

    /// Gives the log back to its partition, and handles the job's result.
    fn apply_log_outcome(&mut self, cx: &mut ShardContext, id: PartitionId, outcome: LogOutcome, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let result = match outcome {
            LogOutcome::Opened(result) => {
                let has_failed = result.is_err();
                partition.on_opened(&cx.disk, result, now);
                if has_failed {
                    partition.back_off_log_jobs(now.mono);
                } else if must_reopen(partition) {
                    self.open_queue.push(id);
                }

                self.moves.on_original_opened(id);
                self.on_log_opened(cx, id);
                self.report_quarantined_replicas(cx, &[id]);
                Ok(())
            }
            LogOutcome::Marked(_) => unreachable!("only a replica in the trash is marked"),
            LogOutcome::Truncated(log, result) => {
                partition.on_log_returned(log, now.mono);

                // The files of the removed segments are unlinked after `file.delete.delay.ms`.
                let due_at = now.mono + partition.topic_config().log.file_delete_delay;
                self.changed_partitions.push(id);
                result.map(|unlink| self.logs.remove_later(unlink, due_at))
            }
            LogOutcome::RanDeferredWork(log, result) => {
                partition.on_log_returned(log, now.mono);
                self.changed_partitions.push(id);

                // As after a failed read, a read error takes the directory offline only if another replica
                // can take over. The only usable replica keeps serving the records that it can read.
                let leader = partition.replicas().and_then(|replicas| replicas.leading());
                let has_successor = leader.is_some_and(|leader| leader.electable_replicas().next().is_some());
                let keeps_serving = partition.is_leader() && !has_successor;

                match result {
                    // These errors leave only the records of one segment unreadable, so the log stays online.
                    Err(error)
                        if error.is_corruption()
                            || error.is_not_found()
                            || (keeps_serving && error.operation == Operation::Read) =>
                    {
                        partition.back_off_log_jobs(now.mono);
                        tracing::error!(partition = partition.name(), %error, "failed to repair log");
                        return;
                    }
                    result => result.map(|()| self.wake_cleaner()),
                }
            }
        };

        // Retention may have skipped the log while the job had it.
        match result {
            Ok(()) => self.logs.resume_retention(cx, &mut self.partitions, id, now),
            Err(error) => self.on_log_job_failed(cx, id, &error, now),
        }
    }

    /// Delays the next job of a log, and handles the storage error of the one that has failed.
    fn on_log_job_failed(&mut self, cx: &mut ShardContext, id: PartitionId, error: &StorageError, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.back_off_log_jobs(now.mono);
        self.fail_directory(cx, id, error);
    }
}

/// Returns `true` if a job opens the partition's log or has it, and its log directory is not stalled.
pub(super) fn awaits_log_job(partitions: &Logs<Partition>, dirs: &LogDirs, id: PartitionId) -> bool {
    let Some(partition) = partitions.get(&id) else { return false };
    partition.has_log_job() && !dirs.get(partition.log_dir()).is_stalled
}

/// Returns `true` if a job has left the log closed, but the replica is not quarantined. The job has then
/// closed it for a role that changed while the job ran, and the log must be opened again.
fn must_reopen(partition: &Partition) -> bool {
    matches!(partition.log_state(), LogState::Closed { .. }) && !partition.standing().is_quarantined()
}
