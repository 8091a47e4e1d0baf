//! Starting flushes: through the log directory's journal if they are small, and otherwise log by log.
//!
//! A shard has one commit in flight per directory. The logs that need a flush meanwhile wait, and share the
//! next one. So for small flushes, the number of syncs does not grow with partitions or requests.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_protocol::budget::Reservation;
use ottla_protocol::marks::reach;
use ottla_protocol::types::PartitionId;
use ottla_storage::journal::{Journal, JournaledBatches};
use rustc_hash::FxHashSet;

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;

/// Size in bytes from which a commit takes no further log. It bounds the commit's memory and duration.
const COMMIT_SIZE_MAX: usize = 4 << 20;

/// Maximum number of background flushes of a log directory at a time. It has twice as many threads for
/// flushes, so a required flush of another log does not queue behind them.
const BACKGROUND_FLUSHES_MAX: usize = 8;

/// The flushes of a shard's logs.
#[derive(Default)]
pub(super) struct Flushes {
    /// By index in `LogDirs`.
    queues: Vec<CommitQueue>,
    /// Partitions whose log was deleted while its flush was in flight.
    orphaned: BTreeSet<PartitionId>,
    /// Partitions with batches in the journal of an earlier process, until their logs have been opened. Each
    /// has its journal, and the name of its directory.
    unreplayed: Vec<(PartitionId, Arc<Journal>, String)>,
    trims_in_flight: usize,
}

/// The logs of one directory that wait for a commit.
#[derive(Default)]
struct CommitQueue {
    /// In order of arrival.
    waiting: VecDeque<PartitionId>,
    /// The members of `waiting`.
    members: FxHashSet<PartitionId>,
    is_commit_in_flight: bool,
}

/// The log that a completed flush belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushOwner {
    CurrentLog,
    DeletedLog,
}

impl Flushes {
    pub(super) fn new(dir_count: usize) -> Self {
        let queues = std::iter::repeat_with(CommitQueue::default).take(dir_count).collect();
        Self { queues, ..Self::default() }
    }

    pub(super) const fn is_trimming(&self) -> bool {
        self.trims_in_flight > 0
    }
}

impl LogManager {
    /// Starts the flush that a partition needs, or queues it for the next commit to the journal.
    pub(crate) fn flush(&mut self, cx: &mut ShardContext, logs: &mut Logs<impl ManagedLog>, id: PartitionId) {
        // The flush of a deleted log must end first; see `orphan_flush`.
        if self.flushes.orphaned.contains(&id) {
            return;
        }
        let Some(partition) = logs.get_mut(&id) else { return };

        let dir_index = partition.log_dir();
        let has_journal = self.log_dirs.get(dir_index).journal.is_some();
        if has_journal && partition.log_if_open().is_some_and(|log| log.fits_journal()) {
            let queue = &mut self.flushes.queues[dir_index];
            if queue.members.insert(id) {
                queue.waiting.push_back(id);
            }
            return;
        }

        self.start_flush(cx, partition, id, None);
    }

    /// Starts a flush that only steadies the latency, unless the directory has enough of them running. In
    /// that case the partition's next append tries again. The partition must have no flush in flight.
    pub(crate) fn maybe_flush_in_background(
        &mut self,
        cx: &mut ShardContext,
        partition: &mut impl ManagedLog,
        id: PartitionId,
    ) {
        if cx.is_stopping || self.flushes.orphaned.contains(&id) {
            return;
        }

        let budget = &self.log_dirs.get(partition.log_dir()).background_flushes;
        if let Some(permit) = budget.try_reserve(1, BACKGROUND_FLUSHES_MAX) {
            self.start_flush(cx, partition, id, Some(permit));
        }
    }

    fn start_flush(
        &mut self,
        cx: &mut ShardContext,
        partition: &mut impl ManagedLog,
        id: PartitionId,
        permit: Option<Reservation>,
    ) {
        match partition.start_flush() {
            Ok(Some(ticket)) => cx.rpc.push(ShardEffect::Run(Job::Flush { partition: id, ticket, permit })),
            Ok(None) => {}
            Err(error) => self.events.push_back(LogEvent::Failed { id, error }),
        }
    }

    /// Starts a commit in each directory that has waiting logs and none in flight.
    pub(crate) fn start_commits(&mut self, cx: &mut ShardContext, logs: &mut Logs<impl ManagedLog>) {
        for dir_index in 0..self.flushes.queues.len() {
            let queue = &self.flushes.queues[dir_index];
            if !queue.waiting.is_empty() && !queue.is_commit_in_flight {
                self.start_commit(cx, logs, dir_index);
            }
        }
    }

    /// Starts a commit of the logs that wait in a directory, in order, until it has [`COMMIT_SIZE_MAX`]
    /// bytes.
    fn start_commit(&mut self, cx: &mut ShardContext, logs: &mut Logs<impl ManagedLog>, dir_index: usize) {
        let Some(journal) = self.log_dirs.get(dir_index).journal.clone() else { return };

        let mut partitions = Vec::new();
        let mut tickets = Vec::new();
        let mut size = 0;
        while size < COMMIT_SIZE_MAX
            && let Some(id) = self.flushes.queues[dir_index].waiting.pop_front()
        {
            self.flushes.queues[dir_index].members.remove(&id);

            // The partition may have been deleted meanwhile, or flushed for another reason.
            let Some(partition) = logs.get_mut(&id).filter(|partition| partition.needs_flush()) else {
                continue;
            };

            // Since it was queued, the log may have moved to another directory, or grown too large for the
            // journal. `flush` then chooses again how to flush it.
            let may_commit = partition.log_dir() == dir_index && !self.flushes.orphaned.contains(&id);
            let ticket = if may_commit { partition.start_commit() } else { None };
            match ticket {
                Some(ticket) => {
                    size += ticket.encoded_size();
                    partitions.push(id);
                    tickets.push(ticket);
                }
                None => self.flush(cx, logs, id),
            }
        }

        if !tickets.is_empty() {
            self.flushes.queues[dir_index].is_commit_in_flight = true;
            let salt = u64::from_be_bytes(cx.secrets.bytes());
            cx.rpc.push(ShardEffect::Run(Job::Commit { dir_index, journal, salt, partitions, tickets }));
        }
    }

    /// Records the end of a commit, which may have filled a file of the journal.
    pub(crate) fn end_commit(&mut self, cx: &mut ShardContext, dir_index: usize) {
        self.flushes.queues[dir_index].is_commit_in_flight = false;
        self.maybe_trim(cx, dir_index);
    }

    /// Records the end of a partition's flush, or of its part in a commit.
    pub(crate) fn end_flush(&mut self, id: PartitionId) -> FlushOwner {
        if self.flushes.orphaned.remove(&id) { FlushOwner::DeletedLog } else { FlushOwner::CurrentLog }
    }

    /// Marks the flush in flight as that of a deleted log. No other flush of the partition starts until it
    /// ends, so that the results cannot be confused.
    pub(crate) fn orphan_flush(&mut self, id: PartitionId) {
        reach("a log is deleted during its flush");
        self.flushes.orphaned.insert(id);
    }

    /// Returns the batches to replay when a log that was found at startup is opened. `name` is that of its
    /// directory. The journal keeps them until then.
    pub(crate) fn journaled_batches(
        &mut self,
        id: PartitionId,
        dir_index: usize,
        name: String,
    ) -> Option<Arc<JournaledBatches>> {
        let journal = self.log_dirs.get(dir_index).journal.as_ref()?;
        let batches = journal.unreplayed(&name)?;
        self.flushes.unreplayed.push((id, Arc::clone(journal), name));
        Some(batches)
    }

    /// Releases the journaled batches of the logs that have been opened or deleted, and starts the trims that
    /// are due. Call it periodically. `is_kept` selects the deleted logs that still need their batches.
    pub(crate) fn trim_journals(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        is_kept: impl Fn(PartitionId) -> bool,
    ) {
        self.flushes.unreplayed.retain(|(id, journal, name)| {
            let is_needed =
                is_kept(*id) || logs.get_mut(id).is_some_and(|partition| partition.log_if_open().is_none());
            if !is_needed {
                journal.mark_replayed(name);
            }
            is_needed
        });

        for dir_index in 0..self.flushes.queues.len() {
            self.maybe_trim(cx, dir_index);
        }
    }

    /// Starts a trim of a directory's journal, if one is due and no other shard has claimed it.
    fn maybe_trim(&mut self, cx: &mut ShardContext, dir_index: usize) {
        let dir = self.log_dirs.get(dir_index);

        // After a failure, the journal may have the only copy of records that the page cache has dropped.
        if dir.is_offline || cx.is_stopping {
            return;
        }
        let Some(journal) = &dir.journal else { return };

        if journal.claim_trim() {
            self.flushes.trims_in_flight += 1;
            let journal = Arc::clone(journal);
            let salt = u64::from_be_bytes(cx.secrets.bytes());
            cx.rpc.push(ShardEffect::Run(Job::TrimJournal { dir_index, journal, salt }));
        }
    }

    /// Records the end of a trim.
    pub(crate) const fn end_trim(&mut self) {
        self.flushes.trims_in_flight -= 1;
    }
}
