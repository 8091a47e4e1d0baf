//! Log recovery after an unclean shutdown. Logs with much unflushed data are recovered before the shard
//! serves requests; the others by jobs, on first use or soon in the background.
//!
//! So the startup time grows with the amount of unflushed data, and not with the number of partitions.

use ottla_metadata::topic_name::is_internal;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::log::Log;

use super::ReplicaManager;
use super::partition::LogState;
use super::sweeps::Task;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Maximum unflushed bytes of a log that is recovered lazily: that takes no longer than opening it.
const LAZY_RECOVERY_BYTES_MAX: u64 = 512 << 10;

impl ReplicaManager {
    /// Recovers the logs whose recovery would noticeably delay a request.
    pub(super) fn recover_large_logs(&mut self, cx: &ShardContext, now: Now) {
        let unclean = self.partitions.values().filter(|partition| partition.needs_recovery());
        let unclean: Vec<PartitionId> = unclean.map(|partition| partition.id()).collect();
        if !unclean.is_empty() {
            self.open_queue.begin_recovery();
        }

        for id in unclean {
            if let Some(partition) = self.partitions.get_mut(&id)
                && partition.unsynced_size(&*cx.disk) > LAZY_RECOVERY_BYTES_MAX
            {
                // A failure is logged and takes the partition offline; the other partitions are served.
                partition.open_log_at_start(&cx.disk, now);
            }
        }
    }

    /// Starts to open the existing logs of this broker's coordinators, so that no other log delays them.
    pub(super) fn open_coordinator_logs(&mut self, cx: &mut ShardContext, now: Now) {
        for partition in self.partitions.values_mut() {
            let has_coordinator = partition.is_leader() && is_internal(partition.topic());
            if has_coordinator && matches!(partition.log_state(), LogState::Closed { is_new: false, .. }) {
                // The coordinator waits for the job.
                let _ = partition.get_or_open_log(cx, now);
            }
        }
    }

    /// Reports the recovered leaders to the control plane, once every log has been opened.
    pub(super) fn maybe_report_recovered(&mut self, cx: &mut ShardContext, now: Now) {
        if self.open_queue.maybe_end_recovery() {
            self.start_sweep(cx, Task::Reports, now);
        }
    }

    /// Starts the data-loss check of each log whose partition this broker is still eligible to lead. No log
    /// may have been opened yet.
    pub(super) fn begin_log_checks(&mut self) {
        if has_bug(Bug::TrustMissingLog) {
            return;
        }

        // The loss of a whole log directory is reported separately.
        for partition in self.partitions.values_mut().filter(|partition| !partition.has_lost_log()) {
            let recovery_point =
                self.logs.dirs().previous_recovery_point(partition.topic(), partition.id().partition);
            partition.begin_log_check(recovery_point);
        }
    }

    /// Returns `true` if the log is one of many that [`Self::open_unused_logs`] has yet to open. A caller
    /// that needs all logs waits for that job, instead of starting thousands at once.
    pub(crate) fn awaits_background_open(&self, id: PartitionId) -> bool {
        let partition = self.partitions.get(&id).filter(|partition| partition.awaits_first_open());
        self.open_queue.has_backlog()
            && partition.is_some_and(|partition| !self.logs.dirs().get(partition.log_dir()).is_stalled)
    }

    /// Opens some of the logs that are still unused, so that every partition soon has its directory.
    pub(super) fn open_unused_logs(&mut self, cx: &mut ShardContext, now: Now) {
        let mut unusable = Vec::new();

        // A log that needs no job also counts against the slice, which bounds the work of one tick.
        for _ in 0..self.open_queue.free_slot_count() {
            let Some(id) = self.open_queue.pop() else { break };
            let Some(partition) = self.partitions.get_mut(&id) else { continue };

            // `get_or_open_log` logs a failure, and takes the partition offline.
            if partition.get_or_open_log(cx, now).is_ok() {
                self.on_log_opened(cx, id);
            } else if partition.has_log_job() {
                self.open_queue.on_job_started(id);
            } else {
                unusable.push(id);
            }
        }

        // A log may stay closed because it is quarantined, which the controller must learn.
        self.report_quarantined_replicas(cx, &unusable);
    }

    /// Starts the background work for a log that has been opened.
    pub(super) fn on_log_opened(&mut self, cx: &mut ShardContext, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if let Some(lookup) = partition.log_if_open().and_then(Log::read_timestamps_ahead) {
            cx.rpc.push(ShardEffect::Run(Job::ReadTimestamps(lookup)));
        }

        // A leader may need a flush before it commits the recovered records.
        if partition.replicas().is_some() && partition.needs_flush() {
            self.mark_changed(id);
        }
    }
}
