//! Failures of log directories: their replicas go offline until the broker restarts.
//!
//! Source: Kafka `ReplicaManager.handleLogDirFailure`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::PartitionId;
use ottla_storage::StorageError;

use super::{ReplicaEvent, ReplicaManager};
use crate::message::NodeMessage;
use crate::shard::context::ShardContext;
use crate::shard::rpc::{InterShardMessage, ShardEffect};

impl ReplicaManager {
    /// The disk refused an append. If it is full, or too many files are open, the log is as it was, and the next append may succeed;
    /// anything else takes the directory offline.
    pub(crate) fn append_failed(&mut self, cx: &mut ShardContext, id: PartitionId, error: &StorageError) {
        if error.is_full() {
            tracing::warn!(partition = %id, %error, "append refused: the disk is full");
            self.resign(cx, id);
        } else if error.is_out_of_files() {
            tracing::warn!(partition = %id, %error, "append refused: too many files are open");
        } else {
            self.fail_directory(cx, id, error);
        }
    }

    /// Directories in which a log could not be opened, for a failure of the disk, are offline.
    pub(super) fn fail_unopened(&mut self, cx: &mut ShardContext) {
        let failures = self.partitions.values_mut().filter_map(|p| Some((p.id, p.disk_failure.take()?)));
        let failures: Vec<_> = failures.collect();
        for (id, error) in failures {
            self.fail_directory(cx, id, &error);
        }
    }

    /// A log directory failed: every replica in it is offline until the broker starts again. A full disk is no failure: whatever it
    /// did not take is tried again.
    pub(super) fn fail_directory(&mut self, cx: &mut ShardContext, id: PartitionId, error: &StorageError) {
        if error.is_full() {
            self.resign(cx, id);
        }
        if let Some(at) = self.partitions.get(&id).map(|partition| partition.log_dir) {
            self.fail_log_dir(cx, at, error);
        }
    }

    /// The log directory at this index of the list failed.
    pub(super) fn fail_log_dir(&mut self, cx: &mut ShardContext, at: usize, error: &StorageError) {
        if error.is_transient() {
            tracing::warn!(%error, "the disk has no room: tried again later");
            return;
        }
        if self.logs.dirs().get(at).is_offline {
            return;
        }
        let path = self.logs.dirs().get(at).path.display().to_string();
        tracing::error!(%error, path, "log directory failed: its replicas are offline until the broker starts again");
        let log_dir = self.logs.dirs().get(at).index;
        cx.rpc.push(ShardEffect::ToNode(NodeMessage::LogDirFailed { log_dir }));
        for shard in cx.other_shards() {
            cx.rpc.send_to_shard(shard, InterShardMessage::DirectoryFailed { at });
        }
        self.lose_directory(cx, at);
    }

    /// Takes every replica in a log directory offline.
    pub(crate) fn lose_directory(&mut self, cx: &mut ShardContext, at: usize) {
        if self.logs.dirs().get(at).is_offline {
            return;
        }
        // The controller looks for new leaders where it knows that the replica lay here.
        self.report_lost_replicas(cx, at);
        self.logs.dirs_mut().take_offline(at);
        self.end_moves_of(cx, at);
        for partition in self.partitions.values_mut().filter(|partition| partition.log_dir == at) {
            partition.take_offline();
        }
        let in_it: Vec<PartitionId> =
            self.partitions.values().filter(|p| p.log_dir == at).map(|p| p.id).collect();
        for id in in_it {
            let Some(partition) = self.partitions.get_mut(&id) else { continue };
            let waiters = partition.take_waiters();
            let error = ErrorCode::KAFKA_STORAGE_ERROR;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
            // Each fetch would tell the leader that the replica is in sync, as long as nothing is written.
            self.unfollow(id);
            self.logs.cleaner().cancel(id);
            self.events.push_back(ReplicaEvent::LogClosed(id));
            self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        }
    }
}
