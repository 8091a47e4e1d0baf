//! Limits on a shard's jobs of tiered storage. Partitions that exceed one wait in the order of their arrival.
//!
//! Without them, a leader change of thousands of partitions would fill the thread pools ahead of reads and
//! backups, and queued uploads would keep their files open.

use std::collections::{BTreeSet, VecDeque};

use ottla_metadata::config::RemoteStorageConfig;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

use crate::quota::wait::QuotaWait;

/// A kind of job that has its own [`Slots`].
#[derive(Clone, Copy)]
pub(super) enum JobKind {
    Upload,
    Cleanup,
    /// The download of a restarting log's state.
    Download,
    /// The verification of copies, before local retention relies on them.
    Verification,
}

impl JobKind {
    pub const ALL: [Self; 4] = [Self::Upload, Self::Cleanup, Self::Download, Self::Verification];

    /// Returns the maximum number of a shard's jobs that are queued or running.
    pub fn limit(self, config: &RemoteStorageConfig) -> usize {
        let limit = match self {
            Self::Upload | Self::Verification => config.copy_threads,
            Self::Cleanup => config.expiration_threads,
            // Consumers need the same threads.
            Self::Download => config.reader_threads / 2,
        };
        limit.max(1)
    }
}

/// The jobs of one kind, and the partitions that wait to start one.
#[derive(Default)]
pub(super) struct Slots {
    /// Number of jobs that are queued or running.
    pub in_flight: usize,
    /// The time before which a quota allows no job.
    pub not_before: Monotonic,
    /// The shard's wait for that quota, which the other shards use too.
    pub quota_wait: QuotaWait,
    queue: VecDeque<PartitionId>,
    /// The members of `queue`.
    queued: BTreeSet<PartitionId>,
}

impl Slots {
    /// Returns `true` if the partition may start a job now. Otherwise queues it.
    pub fn try_enter(&mut self, id: PartitionId, limit: usize, now: Monotonic) -> bool {
        if self.is_free(limit, now) && self.queue.front().is_none_or(|first| *first == id) {
            self.dequeue(id);
            return true;
        }
        if self.queued.insert(id) {
            self.queue.push_back(id);
        }
        false
    }

    /// Returns the time from which [`Self::next`] returns a partition.
    pub fn deadline(&self, limit: usize) -> Monotonic {
        if self.queue.is_empty() || self.in_flight >= limit { Monotonic::NEVER } else { self.not_before }
    }

    /// Returns the first partition of the queue, if it may start a job now.
    pub fn next(&self, limit: usize, now: Monotonic) -> Option<PartitionId> {
        if self.is_free(limit, now) { self.queue.front().copied() } else { None }
    }

    /// Removes the partition if it is the first of the queue.
    pub fn dequeue(&mut self, id: PartitionId) {
        if self.queue.pop_front_if(|first| *first == id).is_some() {
            self.queued.remove(&id);
        }
    }

    fn is_free(&self, limit: usize, now: Monotonic) -> bool {
        self.in_flight < limit && self.not_before <= now
    }
}
