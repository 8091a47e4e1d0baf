//! Failures of log directories: their replicas go offline until the broker restarts.
//!
//! Source: Kafka `ReplicaManager.handleLogDirFailure`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::types::PartitionId;
use ottla_storage::StorageError;

use super::partition::Partition;
use super::{ReplicaEvent, ReplicaManager};
use crate::message::NodeMessage;
use crate::shard::context::ShardContext;
use crate::shard::rpc::{InterShardMessage, ShardEffect};

impl ReplicaManager {
    /// Handles a failed append. After a full disk or too many open files the log is unchanged, and the next
    /// append may succeed. Any other error takes the log directory offline.
    pub(crate) fn append_failed(&mut self, cx: &mut ShardContext, id: PartitionId, error: &StorageError) {
        if error.is_full() {
            tracing::warn!(partition = self.name_of(id), %error, "append failed: the disk is full");
            self.resign(cx, id);
        } else if error.is_out_of_files() {
            tracing::warn!(partition = self.name_of(id), %error, "append failed: too many open files");
        } else {
            self.fail_directory(cx, id, error);
        }
    }

    /// Handles a log that has failed to open or to be read. If the disk has failed, its log directory goes
    /// offline. If only this log is unreadable, the replica is reported, so that the controller relies on the
    /// others.
    pub(super) fn fail_if_unopened(&mut self, cx: &mut ShardContext, id: PartitionId) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if let Some(error) = partition.take_disk_failure() {
            self.fail_directory(cx, id, &error);
        } else if partition.is_unreadable() {
            self.report_partitions(cx, [id]);
        }
    }

    /// Handles a storage error of a partition. Unless the error is transient or concerns only this log, every
    /// replica in its log directory is offline until the broker restarts. If the disk is full, a leader
    /// resigns.
    pub(super) fn fail_directory(&mut self, cx: &mut ShardContext, id: PartitionId, error: &StorageError) {
        // A segment file that was removed or cut short is a fault of one log, and not of the disk.
        if error.is_missing_bytes()
            && let Some(log) = self.partitions.get_mut(&id).and_then(Partition::log_if_open)
        {
            log.suspect_hole(error);
        }

        if error.is_would_block() || error.is_missing_bytes() {
            // The job for the deferred work starts at the end of the round.
            return self.mark_changed(id);
        }

        if error.is_full() {
            self.resign(cx, id);
        }
        if let Some(dir_index) = self.partitions.get(&id).map(|partition| partition.log_dir()) {
            self.fail_log_dir(cx, dir_index, error);
        }
    }

    /// Handles a storage error in the log directory at `dir_index`. Unless the error is transient or concerns
    /// only one path, takes the directory offline on all shards, and reports it to the control plane.
    pub(super) fn fail_log_dir(&mut self, cx: &mut ShardContext, dir_index: usize, error: &StorageError) {
        if error.is_transient() {
            tracing::warn!(%error, "transient disk error; will retry");
            return;
        }
        if error.is_name_too_long() {
            tracing::error!(%error, "a path is too long for the file system; other replicas are not affected");
            return;
        }
        if self.logs.dirs().get(dir_index).is_offline {
            return;
        }

        let path = self.logs.dirs().get(dir_index).path.display().to_string();
        tracing::error!(%error, path, "log directory failed: its replicas are offline until the broker restarts");

        let log_dir = self.logs.dirs().get(dir_index).index;
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::LogDirFailed { log_dir }));
        for shard in cx.other_shards() {
            cx.rpc.send_to_shard(shard, InterShardMessage::DirectoryFailed { dir_index });
        }
        self.take_log_dir_offline(cx, dir_index);
    }

    /// Takes every replica in a log directory offline.
    pub(crate) fn take_log_dir_offline(&mut self, cx: &mut ShardContext, dir_index: usize) {
        reach("a log directory goes offline");
        if self.logs.dirs().get(dir_index).is_offline {
            return;
        }

        // The controller elects new leaders only for the replicas that it knows to be in this directory, so
        // it must learn of the others. They are reported first, while they are still online.
        self.report_lost_replicas(cx, dir_index);

        self.logs.dirs_mut().take_offline(dir_index);
        self.end_moves_of(cx, dir_index);
        for partition in self.partitions.values_mut().filter(|partition| partition.log_dir() == dir_index) {
            partition.take_offline();
        }

        let affected: Vec<PartitionId> = self
            .partitions
            .values()
            .filter(|partition| partition.log_dir() == dir_index)
            .map(|partition| partition.id())
            .collect();

        // End everything that waits for these replicas or works on them.
        for id in affected {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let waiters = partition.take_waiters();
            let error = ErrorCode::KAFKA_STORAGE_ERROR;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });

            // A follower must stop fetching. As long as nothing is produced, its fetches would succeed, and
            // would keep the offline replica in the ISR.
            self.fetchers.unfollow(id);
            self.logs.cleaner().cancel(id);

            self.events.push_back(ReplicaEvent::LogClosed(id));
            self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        }

        // A stopping shard may have waited for a log job in this directory.
        self.maybe_close_logs(cx);
    }
}
