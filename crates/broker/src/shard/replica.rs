//! `ReplicaManager`: the replicas of a shard. It applies the controller's decisions, leads and follows
//! partitions, moves replicas between log directories, and handles disk failures.
//!
//! Changes that concern delayed requests, coordinators or share partitions are returned as [`ReplicaEvent`]s.
//! Appends and flushes only mark a partition as changed; `Shard::end_round` then visits each changed
//! partition once.
//!
//! Source: Kafka `ReplicaManager`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::compaction::{CleanError, CleaningStep};

use crate::shard::context::ShardContext;
use crate::shard::log_manager::dirs::LogDirs;
use crate::shard::log_manager::{LogEvent, LogManager, Logs};
use checkpoints::CheckpointReports;
use fetchers::Fetchers;
use flush_deadlines::FlushDeadlines;
use follower_tracker::FollowerTracker;
use future_replicas::ReplicaMoves;
use isr_changes::IsrChanges;
use open_queue::OpenQueue;
use partition::{Partition, PartitionWaiters};
use producer_limit::ProducerEntries;
use repair::Repair;
use scrubber::{ScrubbedLogs, Scrubber};
use shutdown::Shutdown;
use surplus::SurplusReplicas;
use sweeps::{Sweep, Task};
use tiered::PausedFollower;
use trash::{SpaceCheck, Trash};

mod checkpoints;
mod configs;
mod fetch_size;
mod fetcher;
mod fetchers;
mod flush;
mod flush_deadlines;
mod follower;
mod follower_tracker;
pub(crate) mod future_replicas;
mod isr_changes;
pub(crate) mod lag;
mod leader;
mod log_failure;
mod log_jobs;
mod metadata;
pub(crate) mod mirror;
mod open_queue;
pub(crate) mod partition;
mod producer_limit;
mod recovery;
mod repair;
mod reports;
mod resignation;
pub(crate) mod scrubber;
mod shutdown;
pub(crate) mod snapshot;
pub(crate) mod status;
mod surplus;
mod sweeps;
pub(crate) mod tiered;
mod trash;
pub(crate) mod verification;

/// A change of a replica that other components must handle.
pub(crate) enum ReplicaEvent {
    /// The partition is deleted, offline or led elsewhere, so its delayed requests must complete. The writes
    /// among them fail with `error`.
    WaitersReleased { id: PartitionId, waiters: PartitionWaiters, error: ErrorCode },
    /// The log is deleted or offline: a coordinator on it must be unloaded.
    LogClosed(PartitionId),
    /// A log job has ended, so the requests that wait for the log can be retried.
    LogJobEnded(PartitionId),
    /// A job has begun to replace corrupt ranges: a coordinator that is not loaded must start over.
    LogPatching(PartitionId),
    /// The leader epoch that share partitions were loaded in has ended.
    LeadershipEnded(PartitionId),
    /// A follower of a tiered partition waits for [`ReplicaManager::resume_follower`].
    FollowerPaused(PausedFollower),
    /// Local retention waits for the verification of the remote copies below `end`.
    AwaitsVerification { id: PartitionId, end: Offset },
}

/// The replicas of one shard.
pub(crate) struct ReplicaManager {
    /// The replicas that the shard owns, each with its log.
    partitions: Logs<Partition>,
    /// The log directories, and the background work on the logs.
    logs: LogManager,
    /// Partitions that were appended to, flushed or reconfigured in this round.
    changed_partitions: Vec<PartitionId>,
    /// The events for the higher components, oldest first.
    events: VecDeque<ReplicaEvent>,
    /// The fetchers of the partitions that other brokers lead.
    fetchers: Fetchers,
    /// The followers of the partitions that this shard leads.
    followers: FollowerTracker,
    isr_changes: IsrChanges,
    /// Replicas that are moving to another log directory.
    moves: ReplicaMoves,
    /// Replicas whose logs have corrupt ranges.
    repairs: BTreeMap<PartitionId, Repair>,
    /// Removed replicas that may be the last intact copies.
    surplus: SurplusReplicas,
    /// The replicas of deleted topics that can be restored.
    trash: Trash,
    /// The checks that erase topics from the trash when a disk fills.
    trash_space: SpaceCheck,
    scrubber: Scrubber,
    producer_entries: ProducerEntries,
    /// The logs that are yet to be opened in the background.
    open_queue: OpenQueue,
    /// Partitions whose directory or recovery was reported to the controller and is not in the metadata yet.
    unconfirmed: BTreeSet<PartitionId>,
    /// The times at which `flush.ms` requires flushes.
    flush_deadlines: FlushDeadlines,
    checkpoints: CheckpointReports,
    /// The tasks in progress that visit every replica.
    sweeps: VecDeque<Sweep>,
    /// Partitions whose configs may have changed, on a broker with remote storage.
    reconfigured: Vec<PartitionId>,
    /// The [`name_hash`] of the most recently deleted topics, oldest first. The names themselves would be
    /// small allocations that outlive their neighbors, and each could keep a page of memory in use.
    deleted_name_hashes: VecDeque<u64>,
    shutdown: Shutdown,
}

/// Returns 64 bits that stand for a topic's name within this process.
fn name_hash(name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish()
}

impl ReplicaManager {
    /// Creates a manager without replicas. [`Self::start`] adds those of the first metadata image.
    pub fn new(cx: &ShardContext, log_dirs: LogDirs, now: Now) -> Self {
        Self {
            partitions: Logs::default(),
            logs: LogManager::new(log_dirs, &cx.config.log_manager, now),
            changed_partitions: Vec::new(),
            events: VecDeque::new(),
            fetchers: Fetchers::default(),
            followers: FollowerTracker::new(),
            isr_changes: IsrChanges::default(),
            moves: ReplicaMoves::default(),
            repairs: BTreeMap::new(),
            surplus: SurplusReplicas::default(),
            trash: Trash::default(),
            trash_space: SpaceCheck::default(),
            scrubber: Scrubber::new(&cx.config, now.mono),
            producer_entries: ProducerEntries::new(&cx.budgets),
            open_queue: OpenQueue::default(),
            unconfirmed: BTreeSet::new(),
            flush_deadlines: FlushDeadlines::default(),
            checkpoints: CheckpointReports::new(&cx.config, now.mono),
            sweeps: VecDeque::new(),
            reconfigured: Vec::new(),
            deleted_name_hashes: VecDeque::new(),
            shutdown: Shutdown::new(),
        }
    }

    /// Returns the replica of a partition, or `None` if the shard has none.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(&id)
    }

    /// Like [`Self::partition`], but mutable.
    pub fn partition_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.partitions.get_mut(&id)
    }

    /// Returns all replicas of the shard, in no particular order.
    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.values()
    }

    /// Returns the log directories of the broker.
    pub fn log_dirs(&self) -> &LogDirs {
        self.logs.dirs()
    }

    /// Records the log directory for a replica that does not exist yet (AlterReplicaLogDirs).
    pub fn prefer_log_dir(&mut self, topic: &str, partition: i32, dir_index: usize) {
        self.logs.dirs_mut().prefer(topic, partition, dir_index);
    }

    /// Returns `true` if `size` bytes of a client's records may be appended in the log directory at index
    /// `dir_index`.
    pub fn has_free_space(
        &mut self,
        cx: &ShardContext,
        dir_index: usize,
        size: usize,
        now: Monotonic,
    ) -> bool {
        self.logs.has_free_space(cx, dir_index, size, now)
    }

    /// Returns `true` if a topic of this name was deleted recently.
    pub fn was_deleted(&self, topic: &str) -> bool {
        self.deleted_name_hashes.contains(&name_hash(topic))
    }

    /// Marks a partition as changed in this round. Only consecutive marks are merged, so
    /// [`Self::pop_changed`] may return a partition more than once.
    pub fn mark_changed(&mut self, id: PartitionId) {
        if self.changed_partitions.last() != Some(&id) {
            self.changed_partitions.push(id);
        }
    }

    /// Takes the next changed partition. The caller passes it to [`Self::advance`].
    pub fn pop_changed(&mut self) -> Option<PartitionId> {
        self.changed_partitions.pop()
    }

    /// Returns `true` if [`Self::poll_event`] has anything to do.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty() || self.logs.has_events()
    }

    /// Returns the next event, after handling those of the [`LogManager`].
    pub fn poll_event(&mut self, cx: &mut ShardContext) -> Option<ReplicaEvent> {
        while let Some(event) = self.logs.poll_event() {
            match event {
                LogEvent::Failed { id, error } => self.fail_directory(cx, id, &error),
                LogEvent::Rolled { id, end } => self.request_flush(id, end),
                LogEvent::AwaitsVerification { id, end } => {
                    self.events.push_back(ReplicaEvent::AwaitsVerification { id, end });
                }
            }
        }

        self.events.pop_front()
    }

    /// Returns the time of the next call to [`Self::tick`].
    pub fn next_deadline(&self, cx: &ShardContext) -> Monotonic {
        // These tasks work in small steps, and the next step is due at once.
        if self.open_queue.is_due() || !self.sweeps.is_empty() {
            return Monotonic(0);
        }

        // A stopping shard does not continue its moves. The deadline of a move would therefore stay in the
        // past, and wake the shard in a busy loop.
        let moves = if cx.is_stopping { Monotonic::NEVER } else { self.moves.next_deadline() };

        let replication = self
            .isr_changes
            .deadline()
            .min(self.followers.deadline())
            .min(self.fetchers.deadline(cx))
            .min(moves)
            .min(self.next_repair(cx))
            .min(self.surplus.deadline(cx));
        let background = self
            .logs
            .next_deadline()
            .min(self.scrubber.deadline(cx))
            .min(self.trash.deadline(cx))
            .min(self.trash_space.deadline(cx));

        replication.min(self.checkpoints.deadline()).min(self.flush_deadlines.earliest()).min(background)
    }

    /// Advances a changed partition: its move, its high watermark, its flush and its ISR.
    pub(crate) fn advance(&mut self, cx: &mut ShardContext, id: PartitionId, now: Now) {
        self.abort_orphaned_transactions(id, now);
        self.continue_move(cx, id, now);
        self.apply_flush_policy(id, now);

        // Usually the only replica commits its records as it appends them. Here the high watermark may rise
        // for another reason: a follower has fetched, the ISR has changed, or a flush has ended.
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if partition.is_leader() && (partition.replicas().is_some() || partition.commits_only_flushed()) {
            partition.advance_high_watermark(now.mono);
        }

        if partition.needs_flush() {
            self.logs.flush(cx, &mut self.partitions, id);
        }
        self.maybe_resume_fetching(id);

        let Some(partition) = self.partitions.get_mut(&id) else { return };
        partition.maybe_run_deferred_work(cx, now);
        if partition.replicas().is_some_and(|replicas| replicas.wants_change()) {
            self.isr_changes.want(id);
        }

        // Deferred work and the end of a move can begin only while no flush is in flight. On a slow disk, one
        // background flush would follow the other and leave no such moment. So a background flush starts only
        // after that work has had its chance, and not at all while a move is past copying.
        if partition.wants_background_flush() && !self.moves.is_assigned(id) {
            self.logs.maybe_flush_in_background(cx, partition, id);
        }
    }

    /// Starts the work that the changes of a round share: AlterPartition, fetches and journal commits.
    pub(crate) fn end_round(&mut self, cx: &mut ShardContext, now: Now) {
        self.logs.release_cleaner_threads(cx);
        self.send_isr_changes(cx, now);
        self.run_fetchers(cx, now);
        self.logs.start_commits(cx, &mut self.partitions);
    }

    /// Runs the periodic tasks that are due. Returns `true` if the checkpoint interval has elapsed.
    pub(crate) fn tick(&mut self, cx: &mut ShardContext, now: Now) -> bool {
        self.open_unused_logs(cx, now);
        self.maybe_report_recovered(cx, now);
        self.logs.run_retention(cx, &mut self.partitions, now);
        self.continue_sweep(cx, now);

        // A stopping shard has sent its last report and closed its logs.
        let is_checkpoint_due = self.checkpoints.take_due_report(&cx.config, now.mono);
        if is_checkpoint_due && !cx.is_stopping {
            self.start_sweep(cx, Task::Producers, now);

            // A journal keeps the batches of a replica in the trash until that replica's directory is synced.
            self.logs.trim_journals(cx, &mut self.partitions, |id| self.trash.is_unmarked(id));
            self.start_sweep(cx, Task::Checkpoint, now);
        }

        if self.logs.is_retention_due(cx, now) {
            self.start_sweep(cx, Task::Retention, now);
        }
        if self.logs.begin_reclaim(cx, is_checkpoint_due, now) {
            self.start_sweep(cx, Task::Reclaim, now);
        }

        self.flush_expired(now);

        // A replica is not compacted while it moves to another log directory.
        let moves = &self.moves;
        self.logs.tick_cleaner(cx, &mut self.partitions, &|id| moves.is_moving(id), now);

        self.tick_moves(cx, now);
        self.tick_repairs(cx, now);
        self.surplus.tick(cx, &mut self.logs, now);
        self.tick_trash(cx, now);

        let mut scrubbed = ScrubbedLogs {
            partitions: &mut self.partitions,
            dirs: self.logs.dirs(),
            has_unopened: self.open_queue.has_unopened(),
        };
        self.scrubber.tick(cx, &mut scrubbed, now);

        self.logs.run_removals(cx, &mut self.partitions, now.mono);

        if self.followers.take_due_lag_check(now.mono) {
            self.start_sweep(cx, Task::Lag, now);
        }

        is_checkpoint_due
    }

    /// Takes the partitions whose configs may have changed. There are none without remote storage.
    pub(crate) fn take_reconfigured(&mut self) -> Vec<PartitionId> {
        std::mem::take(&mut self.reconfigured)
    }

    /// Makes the next tick look for a log to compact.
    pub(crate) fn wake_cleaner(&mut self) {
        self.logs.cleaner().wake();
    }

    /// Handles the result of a compaction job; `None` if the round was abandoned.
    pub(crate) fn on_cleaned(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        bytes: u64,
        result: Option<Result<CleaningStep, CleanError>>,
        now: Now,
    ) {
        self.logs.cleaning_done(cx, &mut self.partitions, id, bytes, result, now);
    }
}
