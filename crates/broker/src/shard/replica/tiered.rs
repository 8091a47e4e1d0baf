//! Replicas of topics for which a Kafka controller has enabled tiered storage (KIP-405).
//!
//! Ottla cannot read the remote tier. As a leader or follower it would raise the log start offset to its
//! first local segment, and Kafka would then delete the remote history. Such a replica is therefore offline,
//! with its files and checkpoints unchanged, until tiered storage is disabled (docs/decisions/0033).

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::partition::Partition;
use super::{ReplicaEvent, ReplicaManager};
use crate::config::internal_topics::SHARE_GROUP_STATE;
use crate::shard::context::ShardContext;

impl ReplicaManager {
    /// Takes a replica offline, or back online, after `remote.storage.enable` of its topic has changed.
    pub(super) fn tiering_changed(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.is_tiered() {
            report_tiered(partition);
            if let Some(replicas) = &mut partition.replicas {
                // The followers' fetches are rejected; they must not leave the ISR for that.
                replicas.resign();
            }
            let waiters = partition.take_waiters();
            let error = ErrorCode::KAFKA_STORAGE_ERROR;
            self.events.push_back(ReplicaEvent::WaitersReleased { id, waiters, error });
            self.cancel_move(cx, id, now);
            self.events.push_back(ReplicaEvent::LogClosed(id));
            self.events.push_back(ReplicaEvent::LeadershipEnded(id));
        } else {
            partition.restore_leadership(now.mono);
            // The other coordinator topics are compacted, and Kafka cannot tier those.
            if &*partition.topic == SHARE_GROUP_STATE {
                self.events.push_back(ReplicaEvent::ShareStateLogReopened);
            }
            self.unopened.push_back(id);
            let interval = Self::lag_check_interval(cx);
            self.isr_changes.check_lag_at(now.mono + interval);
        }
        self.report_partitions(cx, [id]);
    }
}

/// Logs that a replica is offline because its topic is tiered.
pub(super) fn report_tiered(partition: &Partition) {
    tracing::error!(
        partition = partition.name(),
        "replica is offline: its topic uses tiered storage, which Ottla does not support yet. Reassign the \
         partition to Kafka brokers or disable tiered storage; until then this broker will not start with the \
         partition's directory"
    );
}
