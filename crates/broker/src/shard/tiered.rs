//! Replicas of topics for which a Kafka controller has enabled tiered storage (KIP-405).
//!
//! Ottla cannot read the remote tier. As a leader or follower it would raise the log start offset to its first
//! local segment, and Kafka would then delete the remote history. Such a replica is therefore offline, with its
//! files and checkpoints unchanged, until tiered storage is disabled (docs/decisions/0033).

use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::Shard;
use crate::config::internal_topics::SHARE_GROUP_STATE;
use crate::partition::Partition;

impl Shard {
    /// Takes a replica offline, or back online, after `remote.storage.enable` of its topic has changed.
    pub(super) fn tiering_changed(&mut self, id: PartitionId, now: Now) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.is_tiered() {
            report_tiered(partition);
            if let Some(replicas) = &mut partition.replicas {
                // The followers' fetches are rejected; they must not leave the ISR for that.
                replicas.abdicate();
            }
            let waiters = partition.take_waiters();
            self.release_waiters(id, waiters, ErrorCode::KAFKA_STORAGE_ERROR, now);
            self.give_up_move(id, now);
            self.unload_coordinators(id);
            self.drop_share_partition(id);
        } else {
            partition.restore_leadership(now.mono);
            // The other coordinator topics are compacted, and Kafka cannot tier those.
            if &*partition.topic == SHARE_GROUP_STATE {
                self.adopt_coordinators::<ShareStateCoordinator>(now);
            }
            self.unopened.push_back(id);
            let interval = self.lag_check_interval();
            self.isr_changes.check_lag_at(now.mono + interval);
        }
        self.report_partitions([id]);
    }
}

/// Logs that a replica is offline because its topic is tiered.
pub(super) fn report_tiered(partition: &Partition) {
    tracing::error!(
        partition = partition.name(),
        "replica is offline: its topic uses tiered storage, which Ottla does not support yet. Reassign the \
         partition to Kafka brokers or disable tiered storage; until then this broker refuses to start with the \
         partition's directory"
    );
}
