//! A read-only view of a shard's replicas, for observers outside the broker.

use std::ops::Range;

use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};
use ottla_storage::leader_epochs::EpochEntry;

use super::ReplicaManager;
use super::partition::LogState;

/// The role and offsets of one replica whose log is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The topic id and the index of the partition.
    pub partition: PartitionId,
    /// The latest leader epoch that the replica knows.
    pub leader_epoch: LeaderEpoch,
    /// `true` if the replica is the leader.
    pub is_leader: bool,
    /// The first readable offset.
    pub log_start_offset: Offset,
    /// Offset below which the replica knows every record to be committed.
    pub high_watermark: Offset,
    /// Offset below which the log is flushed.
    pub recovery_point: Offset,
    /// The offset of the next append.
    pub log_end_offset: Offset,
}

impl ReplicaManager {
    /// Returns the status of every replica whose log is open, in no particular order.
    pub fn statuses(&self) -> impl Iterator<Item = ReplicaStatus> + '_ {
        self.partitions.values().filter_map(|partition| {
            let LogState::Open(log) = partition.log_state() else { return None };
            Some(ReplicaStatus {
                partition: partition.id(),
                leader_epoch: partition.leader_epoch(),
                is_leader: partition.is_leader(),
                log_start_offset: log.log_start_offset(),
                high_watermark: partition.high_watermark(),
                recovery_point: log.recovery_point(),
                log_end_offset: log.log_end_offset(),
            })
        })
    }

    /// Returns the leader epochs of a replica, if its log is open.
    pub fn leader_epochs(&self, id: PartitionId) -> Option<&[EpochEntry]> {
        let LogState::Open(log) = self.partitions.get(&id)?.log_state() else { return None };
        Some(log.leader_epochs())
    }

    /// Returns the offsets of every known corrupt range of an open log, in no particular order.
    pub fn corrupt_offsets(&self) -> Vec<(PartitionId, Range<Offset>)> {
        let mut found = Vec::new();
        for partition in self.partitions.values() {
            let LogState::Open(log) = partition.log_state() else { continue };
            found.extend(log.corrupt_ranges().iter().map(|range| (partition.id(), range.offsets.clone())));
        }
        found
    }
}
