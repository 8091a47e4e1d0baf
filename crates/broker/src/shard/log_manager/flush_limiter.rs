//! Logs of coordinators take turns at the disk.
//!
//! Thousands of groups that commit keep all their logs in want of a sync. If each had one at once, a producer's would stand in line
//! behind them: so many run at a time and no more, and what is written meanwhile shares the next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_metadata::topic_name::is_internal;
use ottla_protocol::types::PartitionId;

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Concurrent syncs of coordinator logs in one log directory, over all shards: half of its sync threads.
const BROKER_RUNNING_MAX: u16 = 8;
/// The same for one shard, which may run one in any case.
const RUNNING_MAX: u16 = 2;

/// The coordinators' logs of a shard that are synced, and those that wait for it.
#[derive(Default)]
pub(crate) struct SyncTurns {
    /// With the index of the log directory: syncs that hang in one must not take the turns of another.
    running: BTreeMap<PartitionId, usize>,
    /// In the order in which they came.
    waiting: VecDeque<PartitionId>,
    /// Partitions of any topic whose log was deleted while its flush was in flight.
    orphaned: BTreeSet<PartitionId>,
}

/// The log that a completed flush belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncOwner {
    CurrentLog,
    DeletedLog,
}

impl SyncTurns {
    fn want(&mut self, id: PartitionId) {
        if !self.waiting.contains(&id) {
            self.waiting.push_back(id);
        }
    }

    /// A sync has ended.
    pub fn end(&mut self, id: PartitionId) -> SyncOwner {
        self.running.remove(&id);
        if self.orphaned.remove(&id) { SyncOwner::DeletedLog } else { SyncOwner::CurrentLog }
    }

    /// Marks the flush in flight as that of a deleted log. No other flush of the partition starts until it
    /// ends, so that the results cannot be confused.
    pub fn orphan(&mut self, id: PartitionId) {
        self.orphaned.insert(id);
    }

    fn running_in(&self, log_dir: usize) -> usize {
        self.running.values().filter(|at| **at == log_dir).count()
    }
}

impl LogManager {
    /// Has a partition synced that wants it: at once, or in its turn.
    pub(crate) fn sync_in_turn(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
    ) {
        match logs.get(&id) {
            Some(partition) if is_internal(partition.topic()) => self.sync_turns.want(id),
            _ => drop(self.start_sync(cx, logs, id)),
        }
    }

    /// Begins the syncs whose turn has come.
    pub(crate) fn start_turns(&mut self, cx: &mut ShardContext, logs: &mut Logs<impl ManagedLog>) {
        let running_max = usize::from((BROKER_RUNNING_MAX / cx.shard_count).clamp(1, RUNNING_MAX));
        for _ in 0..self.sync_turns.waiting.len() {
            let Some(id) = self.sync_turns.waiting.pop_front() else { return };
            // It may be gone meanwhile, or synced for another reason.
            let partition = logs.get(&id).filter(|partition| partition.wants_sync());
            let Some(log_dir) = partition.map(|partition| partition.log_dir()) else { continue };
            if self.sync_turns.running_in(log_dir) >= running_max {
                self.sync_turns.waiting.push_back(id);
            } else if self.start_sync(cx, logs, id) {
                self.sync_turns.running.insert(id, log_dir);
            }
        }
    }

    /// Returns whether there was anything to sync.
    fn start_sync(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
    ) -> bool {
        if self.sync_turns.orphaned.contains(&id) {
            return false;
        }
        let Some(partition) = logs.get_mut(&id) else { return false };
        match partition.start_sync() {
            Ok(Some(ticket)) => {
                cx.rpc.push(ShardEffect::Run(Job::Flush { partition: id, ticket }));
                true
            }
            Ok(None) => false,
            Err(error) => {
                self.events.push_back(LogEvent::Failed { id, error });
                false
            }
        }
    }
}
