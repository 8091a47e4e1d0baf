//! A leader whose log directory is full or stalled hands its partition to another in-sync replica.
//!
//! It proposes the ISR without itself, and the controller elects one of the remaining replicas. The partition
//! epoch makes that atomic, so the partition is never without a leader. Both conditions are
//! transient: the directory stays online, and its replicas catch up when it recovers
//! (docs/design/limits.md#stalled-disks).
//!
//! A leader with a corrupt range resigns in the same way. If the range keeps all followers out of the ISR,
//! the leader proposes an empty one, and the controller elects as after a crash.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerEpoch, PartitionId};
use ottla_replication::partition::IsrChange;

use super::ReplicaManager;
use super::partition::Partition;
use crate::shard::context::{ShardContext, millis};
use crate::shard::log_manager::Logs;

/// Minimum time between two requests with resignations. Every rejected append causes a resignation, so they
/// would otherwise be sent without pause.
const INTERVAL: Duration = Duration::from_millis(500);

/// The replicas to which a leader may leave its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Successors {
    InSync,
    /// Also the members of the ELR and the candidates. The caller has checked that they are ready.
    InSyncOrStandby,
}

/// Resignations that have not been sent. A failed one is not retried here: its cause triggers it again.
#[derive(Debug, Default)]
pub(super) struct Resignations {
    pending: BTreeMap<PartitionId, Successors>,
    /// The earliest time of the next request with resignations.
    not_before: Monotonic,
}

impl Resignations {
    /// Returns the time at which to send the resignations; never, if there are none.
    pub fn deadline(&self) -> Monotonic {
        if self.pending.is_empty() { Monotonic::NEVER } else { self.not_before }
    }

    /// Adds the resignation of a partition, if this broker leads it and has a successor.
    pub fn add(&mut self, cx: &ShardContext, id: PartitionId, successors: Successors) {
        if isr_without_leader(cx, id, successors).is_some() {
            reach("a leader resigns");
            self.pending.insert(id, successors);
        }
    }

    /// Takes the resignations that are due, as ISR changes.
    pub fn take_due(
        &mut self,
        cx: &ShardContext,
        partitions: &mut Logs<Partition>,
        now: Monotonic,
    ) -> Vec<(PartitionId, IsrChange)> {
        if self.deadline() > now {
            return Vec::new();
        }
        self.not_before = now + INTERVAL;

        let mut changes = Vec::new();
        for (id, successors) in std::mem::take(&mut self.pending) {
            // The metadata may have changed since the resignation was requested.
            let Some(change) = isr_without_leader(cx, id, successors) else { continue };
            let Some(partition) = partitions.get_mut(&id) else { continue };
            tracing::warn!(
                partition = partition.name(),
                "leader resigns: its log directory is full or stalled, or its log is corrupt"
            );

            // As a follower, the replica would at once catch up, rejoin the ISR, and block it again.
            partition.pause_fetching_until(now + millis(cx.config.replication.lag_ms_max));
            changes.push((id, change));
        }
        changes
    }
}

impl ReplicaManager {
    /// Gives up the leadership of a partition that cannot be written, if another replica is in sync.
    pub(crate) fn resign(&mut self, cx: &ShardContext, id: PartitionId) {
        self.isr_changes.resign(cx, id, Successors::InSync);
    }

    /// Handles [`ShardInput::LogDirStalled`](super::ShardInput::LogDirStalled).
    pub(crate) fn set_stalled(
        &mut self,
        cx: &mut ShardContext,
        dir_index: usize,
        is_stalled: bool,
        now: Now,
    ) {
        // Every shard gets this input, and only the first one logs it.
        let dir = self.logs.dirs().get(dir_index);
        if dir.is_stalled != is_stalled && cx.id.0 == 0 {
            let path = dir.path.display();
            if is_stalled {
                tracing::error!(%path, "log directory is stalled: its leaders resign, and reject records");
            } else {
                tracing::info!(%path, "log directory is no longer stalled");
            }
        }

        self.logs.dirs_mut().set_stalled(dir_index, is_stalled);
        if !is_stalled {
            return;
        }

        // Nothing may keep waiting for the directory: neither the producers of its leaders, nor the
        // acknowledgements that need the copy of a move, nor the shutdown.
        let affected = self.partitions.values().filter(|partition| partition.log_dir() == dir_index);
        for id in affected.map(|partition| partition.id()).collect::<Vec<_>>() {
            self.resign(cx, id);
            self.logs.cleaner().cancel(id);
        }
        self.suspend_moves_to(cx, dir_index, now);
        self.maybe_close_logs(cx);
    }

    /// Returns `true` if a follower must not fetch, because it could rejoin the ISR and then block it.
    ///
    /// On a full disk the pause is limited: a follower learns of deleted records, which free space, only by
    /// fetching.
    pub(super) fn is_fetch_paused(&mut self, cx: &ShardContext, id: PartitionId, now: Now) -> bool {
        let Some(partition) = self.partitions.get(&id) else { return false };
        let is_stalled = self.logs.dirs().get(partition.log_dir()).is_stalled;
        if !is_stalled && !partition.is_fetch_paused(now.mono) {
            return false;
        }

        // The pause after a resignation ends early if the replica can append again.
        !self.follower_may_append(cx, id, 0, now)
    }

    /// Returns `true` if a follower may append `size` bytes. A follower in the ISR may use the disk's
    /// reserve, because producers wait for it. Any other follower stops when the disk counts as full. A
    /// replica that a reassignment is adding stops earlier still, so that it leaves space for the producers
    /// of other partitions.
    pub(super) fn follower_may_append(
        &mut self,
        cx: &ShardContext,
        id: PartitionId,
        size: usize,
        now: Now,
    ) -> bool {
        let Some(partition) = self.partitions.get(&id) else { return false };
        let local = cx.identity.node_id;
        if cx.is_adding_replica(id, local) && !cx.is_in_sync(id, local) {
            return self.logs.has_space_for_copy(cx, partition.log_dir(), size);
        }

        self.logs.has_free_space(cx, partition.log_dir(), 0, now.mono) || cx.is_in_sync(id, local)
    }
}

/// Returns the change that removes this broker from the ISR, or `None` unless it leads and has a
/// successor.
fn isr_without_leader(cx: &ShardContext, id: PartitionId, successors: Successors) -> Option<IsrChange> {
    let local = cx.identity.node_id;
    let registration = cx.image.topics.partition(id).filter(|registration| registration.leader == local)?;

    let others = registration.isr.iter().filter(|member| **member != local);

    // A member that restarts leaves the ISR, which changes the partition epoch: no broker epoch is
    // needed.
    let isr: Vec<_> = others.map(|member| (*member, BrokerEpoch::UNKNOWN)).collect();
    if isr.is_empty() && successors == Successors::InSync {
        return None;
    }

    let leader_epoch = registration.leader_epoch;
    let partition_epoch = registration.partition_epoch;
    Some(IsrChange { leader_epoch, partition_epoch, isr })
}
