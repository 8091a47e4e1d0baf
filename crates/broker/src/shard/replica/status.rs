//! Where a shard's replicas stand, for those who watch a broker from outside: it changes nothing.

use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

use super::ReplicaManager;
use super::partition::LogState;

/// One replica whose log is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStanding {
    /// Its partition.
    pub partition: PartitionId,
    /// The epoch that it is in.
    pub leader_epoch: LeaderEpoch,
    /// Whether it leads in it.
    pub is_leader: bool,
    /// Where its log begins.
    pub log_start_offset: Offset,
    /// Offset below which it knows everything to be committed.
    pub high_watermark: Offset,
    /// Offset below which its log is synced.
    pub recovery_point: Offset,
    /// Where its log ends.
    pub log_end_offset: Offset,
}

impl ReplicaManager {
    /// Every replica whose log is open, in no order.
    pub fn standings(&self) -> impl Iterator<Item = ReplicaStanding> + '_ {
        self.partitions.values().filter_map(|partition| {
            let LogState::Open(log) = partition.log_state() else { return None };
            Some(ReplicaStanding {
                partition: partition.id,
                leader_epoch: partition.leader_epoch,
                is_leader: partition.is_leader,
                log_start_offset: log.log_start_offset(),
                high_watermark: partition.high_watermark,
                recovery_point: log.recovery_point(),
                log_end_offset: log.log_end_offset(),
            })
        })
    }
}
