//! Concurrency limit for the flushes of coordinator logs.
//!
//! Thousands of committing groups keep all coordinator logs in need of a flush. If all those flushes started
//! at once, a producer's flush would queue after them. So only a few run at a time, and the records that are
//! written meanwhile share the next one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_metadata::topic_name::is_internal;
use ottla_protocol::types::PartitionId;

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Maximum concurrent flushes of coordinator logs in one log directory, over all shards: half of its sync
/// threads.
const BROKER_RUNNING_MAX: u16 = 8;
/// The same limit for one shard, which may always run one flush.
const RUNNING_MAX: u16 = 2;

/// The running and queued flushes of a shard's coordinator logs.
#[derive(Default)]
pub(crate) struct FlushLimiter {
    /// With the index of the log directory: flushes that hang in one directory must not block those of
    /// another.
    running: BTreeMap<PartitionId, usize>,
    /// In order of arrival.
    waiting: VecDeque<PartitionId>,
    /// Partitions of any topic whose log was deleted while its flush was in flight.
    orphaned: BTreeSet<PartitionId>,
}

/// The log that a completed flush belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushOwner {
    CurrentLog,
    DeletedLog,
}

impl FlushLimiter {
    fn enqueue(&mut self, id: PartitionId) {
        if !self.waiting.contains(&id) {
            self.waiting.push_back(id);
        }
    }

    /// Records the end of a flush.
    pub fn end(&mut self, id: PartitionId) -> FlushOwner {
        self.running.remove(&id);
        if self.orphaned.remove(&id) { FlushOwner::DeletedLog } else { FlushOwner::CurrentLog }
    }

    /// Marks the flush in flight as that of a deleted log. No other flush of the partition starts until it
    /// ends, so that the results cannot be confused.
    pub fn orphan(&mut self, id: PartitionId) {
        self.orphaned.insert(id);
    }

    fn running_in(&self, log_dir: usize) -> usize {
        self.running.values().filter(|dir_index| **dir_index == log_dir).count()
    }
}

impl LogManager {
    /// Starts the flush that a partition needs, or queues it if the partition belongs to an internal topic.
    pub(crate) fn flush_or_enqueue(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
    ) {
        match logs.get(&id) {
            Some(partition) if is_internal(partition.topic()) => self.flush_limiter.enqueue(id),
            _ => drop(self.start_flush(cx, logs, id)),
        }
    }

    /// Starts the queued flushes that the limit allows.
    pub(crate) fn start_queued_flushes(&mut self, cx: &mut ShardContext, logs: &mut Logs<impl ManagedLog>) {
        let running_max = usize::from((BROKER_RUNNING_MAX / cx.shard_count).clamp(1, RUNNING_MAX));
        for _ in 0..self.flush_limiter.waiting.len() {
            let Some(id) = self.flush_limiter.waiting.pop_front() else { return };
            // The partition may have been deleted meanwhile, or flushed for another reason.
            let partition = logs.get(&id).filter(|partition| partition.needs_flush());
            let Some(log_dir) = partition.map(|partition| partition.log_dir()) else { continue };
            if self.flush_limiter.running_in(log_dir) >= running_max {
                self.flush_limiter.waiting.push_back(id);
            } else if self.start_flush(cx, logs, id) {
                self.flush_limiter.running.insert(id, log_dir);
            }
        }
    }

    /// Starts a flush job. Returns `false` if none was started.
    fn start_flush(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
    ) -> bool {
        if self.flush_limiter.orphaned.contains(&id) {
            return false;
        }
        let Some(partition) = logs.get_mut(&id) else { return false };
        match partition.start_flush() {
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
