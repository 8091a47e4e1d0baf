//! The replicas of topics in the trash (docs/design/storage.md#trash).
//!
//! ```text
//!               rename               job: recover, sync, mark
//!   partition ─────────► unmarked ────────────────────────────► marked ──► erased
//!       ▲                    │                                     │
//!       └────────────────────┴─────────────────────────────────────┘
//!               rename back, and check the log as after a restart
//! ```
//!
//! A rename closes the fence of the log's jobs, which leaves the directory as a killed process would. But a
//! job can still write to a file that it has open, so nothing opens the log until that job has ended.

mod directories;
mod disk_space;

use ottla_protocol::marks::reach;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::append::FollowerContext;

use self::directories::JobEnd;
pub(super) use self::directories::{Taken, Trash};
pub(super) use self::disk_space::SpaceCheck;
use super::partition::Partition;
use super::{ReplicaEvent, ReplicaManager};
use crate::log_event::LogEvent;
use crate::shard::context::ShardContext;
use crate::shard::job::log::LogJobDone;

impl ReplicaManager {
    /// Moves the directory of a partition that was just removed to the trash.
    pub(super) fn move_to_trash(&mut self, cx: &mut ShardContext, partition: Partition, now: Now) {
        reach("a replica moves to the trash");
        // A failed disk may hang. The next start moves the directory.
        let log_dir = partition.log_dir();
        if self.logs.dirs().get(log_dir).is_offline {
            return;
        }

        if let Err(error) = self.trash.move_in(cx, &mut self.logs, partition, now) {
            self.fail_log_dir(cx, log_dir, &error);
        }
    }

    /// Starts the jobs that are due, and repeats the work that has failed.
    pub(super) fn tick_trash(&mut self, cx: &mut ShardContext, now: Now) {
        // The end of the round aborts the old transactions of a restored replica that is marked as changed.
        for id in self.trash.retry_failed(cx, now.mono) {
            self.mark_changed(id);
        }

        self.trash.start_mark_jobs(cx, self.logs.dirs(), now);
        self.trash_space.tick(cx, self.logs.dirs(), now);
    }

    /// Handles the result of a job for which [`Trash::owns_job`] is `true`.
    pub(super) fn on_trash_job_done(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        done: LogJobDone,
        now: Now,
    ) {
        match self.trash.on_job_done(id, done) {
            JobEnd::Handled => {}
            JobEnd::Failed { log_dir, error } => {
                self.fail_log_dir(cx, log_dir, &error);
                self.trash.retry_later(id, now);
            }
            JobEnd::Released(fence) => {
                if self.partitions.get_mut(&id).is_some_and(|partition| partition.end_log_job(&fence)) {
                    self.open_queue.push(id);
                    self.events.push_back(ReplicaEvent::LogJobEnded(id));
                }
            }
        }

        self.trash.start_mark_jobs(cx, self.logs.dirs(), now);
    }

    /// Aborts the transactions that were open when a restored topic was deleted. Their coordinators have not
    /// been able to send the markers, and will not do so again.
    pub(super) fn abort_orphaned_transactions(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if !partition.has_orphaned_transactions() || self.trash.has_failed(id) {
            return;
        }

        reach("a restored leader aborts old transactions");
        let leader_epoch = partition.leader_epoch();
        let Some(log) = partition.log_if_open() else { return };
        let first_offset =
            log.oldest_open_transaction().and_then(|producer| producer.transaction_first_offset);
        let count = log.open_transaction_count();

        let markers = log.fencing_abort_markers(leader_epoch, now.wall);
        let appended = log.append_as_follower(&markers, &FollowerContext { leader_epoch, now });
        let end = log.log_end_offset();

        partition.advance_high_watermark(now.mono);
        partition.request_flush_if_required(end);

        if let Err(error) = appended {
            tracing::warn!(partition = partition.name(), %error, "failed to abort transactions; will retry");
            self.trash.retry_later(id, now);
            return;
        }

        let noun = if count == 1 { "transaction" } else { "transactions" };
        let cause = format!("the restore from the trash has aborted {count} open {noun}");
        tracing::warn!(
            event = LogEvent::LostRecords(partition.failed_read(first_offset, &cause)).as_field(),
            partition = partition.name(),
            count,
            first_offset = first_offset.map(|offset| offset.0),
            "aborted the transactions that were open when the topic was deleted"
        );
    }
}
