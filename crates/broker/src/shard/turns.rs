//! Logs of coordinators take turns at the disk.
//!
//! Thousands of groups that commit keep all their logs in want of a sync. If each had one at once, a producer's would stand in line
//! behind them: so many run at a time and no more, and what is written meanwhile shares the next.

use std::collections::{BTreeSet, VecDeque};

use ottla_metadata::topic_name::is_internal;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use super::{Shard, ShardEffect};
use crate::job::Job;

/// Syncs of coordinators' logs at a time: half of the threads that a shard has for syncs.
const RUNNING_MAX: usize = 2;

/// The coordinators' logs of a shard that are synced, and those that wait for it.
#[derive(Default)]
pub(super) struct SyncTurns {
    running: BTreeSet<PartitionId>,
    /// In the order in which they came.
    waiting: VecDeque<PartitionId>,
    /// Partitions of any topic whose log was deleted while its flush was in flight.
    orphaned: BTreeSet<PartitionId>,
}

/// The log that a completed flush belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncOwner {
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

    fn next(&mut self) -> Option<PartitionId> {
        if self.running.len() < RUNNING_MAX { self.waiting.pop_front() } else { None }
    }
}

impl Shard {
    /// Has a partition synced that wants it: at once, or in its turn.
    pub(super) fn sync_in_turn(&mut self, id: PartitionId, now: Now) {
        match self.partitions.get(&id) {
            Some(partition) if is_internal(&partition.topic) => self.sync_turns.want(id),
            _ => drop(self.start_sync(id, now)),
        }
    }

    /// Begins the syncs whose turn has come.
    pub(super) fn start_turns(&mut self, now: Now) {
        while let Some(id) = self.sync_turns.next() {
            // It may be gone meanwhile, or synced for another reason.
            let wants_sync = self.partitions.get(&id).is_some_and(|partition| partition.wants_sync());
            if wants_sync && self.start_sync(id, now) {
                self.sync_turns.running.insert(id);
            }
        }
    }

    /// Returns whether there was anything to sync.
    fn start_sync(&mut self, id: PartitionId, now: Now) -> bool {
        if self.sync_turns.orphaned.contains(&id) {
            return false;
        }
        let Some(partition) = self.partitions.get_mut(&id) else { return false };
        match partition.start_sync() {
            Ok(Some(ticket)) => {
                self.effects.push_back(ShardEffect::Run(Job::Flush { partition: id, ticket }));
                true
            }
            Ok(None) => false,
            Err(error) => {
                self.fail_directory(id, &error, now);
                false
            }
        }
    }
}
