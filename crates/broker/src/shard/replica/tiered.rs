//! The replica manager's part of tiered storage (KIP-405): logs that restart after a remote segment, reads of
//! remote records, and replicas of tiered topics on a broker without remote storage.
//!
//! Such a broker would raise the log start offset to its first local segment, and the others would then
//! delete the remote history. Its replica is therefore offline, with its files and checkpoints unchanged
//! (docs/design/security.md#unsupported-configs).

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};
use ottla_storage::StorageError;
use ottla_storage::proof::Superseded;
use ottla_storage::remote::RemoteRecords;

use super::fetcher::Next;
use super::partition::Partition;
use super::{ReplicaEvent, ReplicaManager};
use crate::metrics::TopicCounters;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::remote::{PermittedRead, RemoteReadDone, RemoteReadJob, RemoteReader};
use crate::shard::job::truncation::Truncation;
use crate::shard::rpc::ShardEffect;

/// A follower that stops fetching until it knows after which remote segment its log restarts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PausedFollower {
    pub partition: PartitionId,
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// `true` if the leader still has the next records, so that a restart only saves copying them (KIP-1023).
    pub is_optional: bool,
}

impl ReplicaManager {
    /// Returns `true` if the follower is still paused in its leader epoch.
    pub(crate) fn is_paused(&self, follower: &PausedFollower) -> bool {
        self.fetchers.awaits_bounds(follower.partition, follower.leader, follower.leader_epoch)
    }

    /// Lets a paused follower fetch again: from `start` if there is one, else from its log end offset.
    pub(crate) fn resume_follower(
        &mut self,
        cx: &mut ShardContext,
        follower: &PausedFollower,
        start: Option<Superseded>,
        now: Now,
    ) {
        if !self.is_paused(follower) {
            return;
        }

        // If the leader no longer has the next records, a fetch without a restart would fail again. So the
        // follower backs off first.
        let is_restarting = start.is_some_and(|start| self.restart_log(cx, follower.partition, start, now));
        let next = if is_restarting || follower.is_optional { Next::Fetch } else { Next::Wait };
        if let Some(fetcher) = self.fetchers.get_mut(follower.leader) {
            fetcher.on_processed(follower.partition, next, &cx.config.replication, now.mono);
        }
    }

    /// Begins to replace a tiered log with an empty one at `start`. Returns `false` if it cannot now.
    pub(crate) fn restart_log(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        start: Superseded,
        now: Now,
    ) -> bool {
        let Some(partition) = self.partitions.get_mut(&id) else { return false };
        let offset = start.offset();
        partition.begin_truncation(cx, Truncation::Restart(start), now);

        if partition.has_log_job() {
            tracing::info!(partition = partition.name(), %offset, "restarting the log after a remote segment");

            // A leader's state is rebuilt from the new offsets when the log returns.
            if let Some(replicas) = partition.replicas_mut() {
                replicas.resign();
            }
        }
        partition.has_log_job()
    }

    /// Applies retention to a log without waiting for the next check, because more of its copies are
    /// verified.
    pub(crate) fn on_copies_verified(&mut self, id: PartitionId) {
        self.logs.schedule_retention(&[id]);
    }

    /// Handles the failure of an operation on a partition's log, which may have deferred work to a job.
    pub(crate) fn on_log_error(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        error: &StorageError,
        now: Now,
    ) {
        if error.is_would_block() {
            self.await_deferred_work(cx, id, now);
        } else if !error.is_corruption() {
            self.fail_directory(cx, id, error);
        }
    }

    /// Starts a read of remote records, for which its request waits until `deadline`.
    pub(crate) fn start_remote_read(
        &mut self,
        cx: &mut ShardContext,
        (id, read): (PartitionId, PermittedRead),
        reader: RemoteReader,
        deadline: Monotonic,
    ) {
        if let Some(partition) = self.partitions.get_mut(&id) {
            partition.on_remote_read_started(read.read.request.offset, deadline);
        }
        cx.rpc.push(ShardEffect::Run(Job::RemoteRead(Box::new(RemoteReadJob {
            partition: id,
            reader,
            read,
        }))));
    }

    /// Accounts for a read of remote records, starts its read-ahead, and returns the result for its reader.
    pub(crate) fn on_remote_read(
        &mut self,
        cx: &mut ShardContext,
        RemoteReadDone { partition: id, offset, result, .. }: RemoteReadDone,
        now: Now,
    ) -> Result<RemoteRecords, ErrorCode> {
        // The bytes count even if the partition is gone by now.
        let region = result.as_ref().ok().and_then(|(records, _)| records.region.as_ref());
        let size = region.map_or(0, |region| region.size.into());
        let mut counts = TopicCounters::default();
        counts.remote.fetch.count(size, result.is_ok());
        cx.count_traffic(id.topic_id, &counts);
        cx.budgets.remote_read_io.record(size, cx.config.remote_storage.read_bytes_per_second_max, now.mono);

        let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        partition.on_remote_read_ended(offset);
        let (records, ahead) =
            result.map_err(|error| partition.on_remote_read_failed(offset, &error, now))?;

        if !cx.is_stopping {
            for read in ahead {
                cx.rpc.push(ShardEffect::Run(Job::ReadAhead(read)));
            }
        }
        Ok(records)
    }

    /// Takes a replica offline, or back online, after [`Partition::lacks_remote_storage`] has changed.
    pub(super) fn on_remote_storage_need_changed(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
    ) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.lacks_remote_storage() {
            report_missing_remote_storage(partition);
            if let Some(replicas) = partition.replicas_mut() {
                // The followers' fetches are rejected; they must not leave the ISR for that.
                replicas.resign();
            }

            let waiters = partition.take_waiters();
            let error = ErrorCode::KAFKA_STORAGE_ERROR;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
            self.cancel_move(cx, id, None, now);
            self.events.push_back(ReplicaEvent::LogClosed(id));
            self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        } else {
            // The log may never have been opened, and a leader must watch its followers again.
            partition.restore_leadership(now.mono);
            self.open_queue.push(id);
            self.followers.schedule_lag_check(cx, now.mono);
        }

        // The controller replaces a leader that is offline, or learns the replica's real directory again.
        self.report_partitions(cx, [id]);
    }
}

/// Logs that a replica is offline because its topic is tiered.
pub(super) fn report_missing_remote_storage(partition: &Partition) {
    tracing::error!(
        partition = partition.name(),
        "replica is offline: its topic uses tiered storage, but this broker has no remote storage. Set \
         ottla.remote.storage.url and restart the broker, or reassign the partition"
    );
}
