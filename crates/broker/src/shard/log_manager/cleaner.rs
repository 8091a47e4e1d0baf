//! Log cleaner: compacts a shard's logs, the dirtiest first. A log gets another round only after every
//! other dirty log has had one, because a small and busy log is always the dirtiest.
//!
//! ```text
//!  scan ─► dirtiest log ─► plan ─► slice ─► … ─► a group is ready: swap ─► slice … ─► done ─► scan
//!                                  └ Job::Clean, then a pause for the throttle
//! ```
//! A round runs in slices on other threads, so that it blocks neither a shard nor other logs' flushes for
//! long, keeps to its rate, and ends soon when its log is deleted. The threads, the key map and the rate
//! belong to the broker: a shard needs one of the [permits](crate::budget::cleaner_threads) for a round,
//! which then has a whole thread's part of the key map.
//!
//! Source: Kafka `LogCleaner.CleanerThread`, `LogCleanerManager.grabFilthiestCompactedLog`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::config::LogManagerConfig;
use ottla_protocol::clock::CheckedTime;
use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::compaction::{
    CleanError, CleanableStats, Cleaned, CleanerOptions, Cleaning, CleaningStep, HashSecret,
};
use ottla_storage::io::{Operation, StorageError};
use ottla_storage::log::SwapError;

use super::{Cursor, LogEvent, LogManager, Logs, ManagedLog};
use crate::budget::cleaner_threads::CleanerPermit;
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::{CleanTask, Job};
use crate::shard::rpc::{InterShardMessage, ShardEffect};

/// Bytes of a slice: some milliseconds of work.
const SLICE_BYTES_MAX: u64 = 2 << 20;
/// Bytes of a slice under a tight throttle.
const SLICE_BYTES_MIN: u64 = 64 << 10;
/// Minimum time between two scans, each of which visits every log.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Backoff of a segment swap while a reader accesses the segments by name.
const SWAP_BACKOFF: Duration = Duration::from_millis(100);

/// The compaction state of one shard.
#[derive(Debug, Default)]
pub(crate) struct LogCleaner {
    /// Time of the next scan for the dirtiest log.
    next_scan: Monotonic,
    /// Time of the last scan, or of the start.
    last_scan: Monotonic,
    /// The scan in progress, if it takes more than one step.
    scan: Option<Scan>,
    /// The rounds in progress, by log.
    rounds: BTreeMap<PartitionId, Round>,
    /// Cancelled rounds whose slice is still running. Its result must not touch a new log of the partition.
    cancelled: BTreeSet<PartitionId>,
    /// Logs whose compaction has failed. They are skipped until the broker restarts.
    uncleanable: BTreeSet<PartitionId>,
    /// Transaction indexes that were rebuilt because a round found them incomplete. Each is rebuilt only
    /// once.
    recovered: BTreeSet<(PartitionId, Offset)>,
    /// Logs that have had a round since the last time that no other log was dirty.
    served: BTreeSet<PartitionId>,
    /// One for each round that is not cancelled.
    permits: BTreeMap<PartitionId, CleanerPermit>,
}

/// A search for the dirtiest log.
#[derive(Debug)]
struct Scan {
    cursor: Cursor,
    /// The log with the highest priority so far.
    dirtiest: Option<(Priority, PartitionId)>,
}

/// The rank of a dirty log. The fields are compared in order, and the greatest value wins.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
struct Priority {
    /// Set unless the log is in [`LogCleaner::served`].
    has_turn: bool,
    dirty_ratio: f64,
}

/// A compaction round in progress.
#[derive(Debug)]
enum Round {
    /// A job is running a slice on this generation of the log.
    Running { generation: u32 },
    /// The round continues with `step` at `until`.
    Paused { until: Monotonic, step: CleaningStep },
}

impl LogCleaner {
    pub(crate) fn new(now: Monotonic, config: &LogManagerConfig) -> Self {
        Self { next_scan: now + backoff(config), last_scan: now, ..Self::default() }
    }

    /// Applies a changed config at once: the pause that the old backoff began may last for hours.
    pub(crate) fn reconfigure(&mut self, now: Monotonic, config: &LogManagerConfig) {
        self.next_scan = self.next_scan.min(now + backoff(config));
    }

    /// Returns the time of the next scan, or the end of the next pause.
    pub(crate) fn next_deadline(&self) -> Monotonic {
        let paused = self.rounds.values().filter_map(|round| match round {
            Round::Running { .. } => None,
            Round::Paused { until, .. } => Some(*until),
        });
        let scan = if self.scan.is_some() { Monotonic(0) } else { self.next_scan };
        paused.min().unwrap_or(Monotonic::NEVER).min(scan)
    }

    /// Makes the next tick look for a dirty log.
    pub(crate) fn wake(&mut self) {
        self.next_scan = Monotonic(0);
    }

    /// Returns `true` if the log is being compacted. Retention skips it meanwhile.
    pub(crate) fn is_cleaning(&self, id: PartitionId) -> bool {
        self.rounds.contains_key(&id)
    }

    /// Ends the round of a log that is deleted or whose disk is unusable. The files that it leaves are
    /// removed with the directory, or by the next round.
    pub(crate) fn cancel(&mut self, id: PartitionId) {
        match self.rounds.get(&id) {
            Some(Round::Running { .. }) => drop(self.cancelled.insert(id)),
            Some(Round::Paused { .. }) => drop(self.rounds.remove(&id)),
            None => {}
        }
    }

    /// Lets the cleaner try a log again that has been repaired.
    pub(crate) fn retry(&mut self, id: PartitionId) {
        self.uncleanable.remove(&id);
    }

    /// Returns `true` if a compaction job is in flight.
    pub(crate) fn is_running(&self) -> bool {
        self.rounds.values().any(|round| matches!(round, Round::Running { .. }))
    }
}

impl LogManager {
    /// Returns the time of the last scan for a log to compact.
    pub(crate) fn last_cleaner_scan(&self) -> Monotonic {
        self.cleaner.last_scan
    }

    /// Returns `true` if a compaction of the log has failed, so that the cleaner skips the log.
    pub(crate) fn is_uncleanable(&self, id: PartitionId) -> bool {
        self.cleaner.uncleanable.contains(&id)
    }

    /// Resumes the paused rounds that are due, and scans for the next log to compact.
    pub(crate) fn tick_cleaner(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        is_moving: &impl Fn(PartitionId) -> bool,
        now: Now,
    ) {
        let is_due = |round: &Round| matches!(round, Round::Paused { until, .. } if *until <= now.mono);
        let due: Vec<PartitionId> =
            self.cleaner.rounds.iter().filter(|(_, round)| is_due(round)).map(|(id, _)| *id).collect();
        for id in due {
            if let Some(Round::Paused { step, .. }) = self.cleaner.rounds.remove(&id) {
                self.continue_cleaning(cx, logs, id, step, now);
            }
        }

        // Each iteration finishes one scan, and begins at most one round.
        while self.cleaner.scan.is_some() || self.cleaner.next_scan <= now.mono {
            let mut scan = self.cleaner.scan.take().unwrap_or_else(|| self.begin_scan(cx, logs, now));

            let time = cx.identity.clock.check(now);
            let is_enabled = cx.config.log_manager.cleaner_enable && !cx.is_stopping;
            let may_clean = |id: PartitionId| is_enabled && !is_moving(id);
            for id in logs.advance(&mut scan.cursor, cx.step_size) {
                if !may_clean(id) {
                    continue;
                }
                let Some(cleanable) = self.cleanable(logs, id, time, now.mono) else { continue };

                // Break ties by the lower id, so that the same inputs have the same effects.
                let priority =
                    Priority { has_turn: !self.cleaner.served.contains(&id), dirty_ratio: cleanable.ratio() };
                if scan.dirtiest.is_none_or(|(highest, other)| (priority, other) > (highest, id)) {
                    scan.dirtiest = Some((priority, id));
                }
            }

            // A scan of many logs continues at the next tick.
            if is_enabled && !scan.cursor.is_at_end() {
                self.cleaner.scan = Some(scan);
                break;
            }

            // The dirtiest log may have been visited in an earlier step, so it is checked again.
            let chosen = match scan.dirtiest {
                Some((_, id)) if may_clean(id) => {
                    self.cleanable(logs, id, time, now.mono).map(|cleanable| (id, cleanable))
                }
                _ => None,
            };
            if scan.dirtiest.is_some() && chosen.is_none() {
                // The log has changed during the scan, and others may be dirty too.
                self.cleaner.next_scan = self.cleaner.next_scan.min(now.mono + BACKOFF_MIN);
            }

            // If a round has begun and the broker may have another thread, scan again at once.
            let has_begun = self.clean(cx, logs, chosen, now);
            if !has_begun || self.cleaner.rounds.len() >= Self::cleaner_threads(cx) {
                break;
            }
            self.cleaner.next_scan = now.mono;
        }
    }

    /// Begins a scan, and schedules the next one.
    fn begin_scan(&mut self, cx: &ShardContext, logs: &Logs<impl ManagedLog>, now: Now) -> Scan {
        self.cleaner.last_scan = now.mono;
        self.cleaner.next_scan = now.mono + backoff(&cx.config.log_manager);
        self.forget_uncleanable(logs);
        Scan { cursor: logs.cursor(), dirtiest: None }
    }

    /// Number of logs that the broker may compact at once.
    fn cleaner_threads(cx: &ShardContext) -> usize {
        usize::try_from(cx.config.log_manager.cleaner_threads).unwrap_or(0)
    }

    /// Returns the permits of rounds that have ended or were cancelled.
    pub(crate) fn release_cleaner_threads(&mut self, cx: &mut ShardContext) {
        let LogCleaner { permits, rounds, cancelled, .. } = &mut self.cleaner;
        let held = permits.len();
        permits.retain(|id, _| rounds.contains_key(id) && !cancelled.contains(id));
        if permits.len() < held {
            self.wake_cleaners(cx);
        }
    }

    /// Notifies the shards that are first in the queue for a free permit.
    fn wake_cleaners(&mut self, cx: &mut ShardContext) {
        for shard in cx.budgets.cleaner_threads.admitted(Self::cleaner_threads(cx)) {
            if shard == cx.id {
                self.cleaner.wake();
            } else {
                cx.rpc.send_to_shard(shard, InterShardMessage::CleanerThreadFree);
            }
        }
    }

    /// Begins a round on the log that a scan has chosen. Returns `true` if it has begun.
    fn clean(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        chosen: Option<(PartitionId, CleanableStats)>,
        now: Now,
    ) -> bool {
        let Some((id, cleanable)) = chosen else {
            self.cleaner.served.clear();

            // This shard has nothing to compact, so it gives its place in the queue for a permit to the next
            // one.
            if cx.budgets.cleaner_threads.withdraw(cx.id) {
                self.wake_cleaners(cx);
            }
            return false;
        };

        self.release_cleaner_threads(cx);
        let Some(permit) = cx.budgets.cleaner_threads.acquire(cx.id, Self::cleaner_threads(cx)) else {
            return false;
        };
        self.cleaner.permits.insert(id, permit);

        // A log is chosen a second time only if no other one has a turn left, so all get a new one.
        if self.cleaner.served.contains(&id) {
            self.cleaner.served.clear();
        }
        self.cleaner.served.insert(id);

        tracing::debug!(partition = name_of(logs, id), ?cleanable, "compaction started");
        self.begin_cleaning(cx, logs, id, &cleanable, now)
    }

    /// Returns the part of a log that can be compacted, if the log needs a round and can have one.
    fn cleanable(
        &mut self,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        now: CheckedTime,
        now_mono: Monotonic,
    ) -> Option<CleanableStats> {
        let partition =
            logs.get_mut(&id).filter(|partition| partition.topic_config().log.cleanup_policy.compact)?;
        let is_stalled = self.log_dirs.get(partition.log_dir()).is_stalled;
        if is_stalled || self.cleaner.is_cleaning(id) || self.cleaner.uncleanable.contains(&id) {
            return None;
        }
        if partition.is_cleanup_held(now_mono) {
            return None;
        }

        let ratio_min = partition.topic_config().log.compaction.min_cleanable_dirty_ratio;
        let high_watermark = partition.high_watermark();
        let log = partition.log_if_open()?;

        // An active segment that is older than `max.compaction.lag.ms` is rolled first, because only closed
        // segments are compacted.
        let cleanable = log.roll_if_overdue(now.unchecked()).and_then(|has_rolled| {
            if has_rolled {
                self.events.push_back(LogEvent::Rolled { id, end: log.log_end_offset() });
            }

            // Unflushed records may be lost, so they must not supersede flushed ones.
            log.cleanable_stats(high_watermark.min(log.recovery_point()), now)
        });

        let cleanable = cleanable.map_err(|error| self.cleaning_failed(logs, id, error.into())).ok()?;
        cleanable.filter(|cleanable| cleanable.needs_cleaning(ratio_min))
    }

    /// Plans a round, and starts its first slice. Returns `false` if that has failed.
    fn begin_cleaning(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        cleanable: &CleanableStats,
        now: Now,
    ) -> bool {
        let mut options = Self::cleaner_options(cx, id);
        // A replica that is copying this whole log may already have a value, but not yet its tombstone. If
        // the round removed the tombstone, that replica would keep the value forever.
        options.keeps_deletions |=
            logs.get(&id).is_some_and(|partition| partition.is_recopy_source(now.mono));

        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.log_if_open()) else {
            return false;
        };
        match log.plan_cleaning(cleanable, options, cx.identity.clock.check(now)) {
            Ok(cleaning) => {
                self.continue_cleaning(cx, logs, id, CleaningStep::More(cleaning), now);
                true
            }
            Err(error) => {
                self.cleaning_failed(logs, id, error.into());
                false
            }
        }
    }

    fn cleaner_options(cx: &mut ShardContext, id: PartitionId) -> CleanerOptions {
        // A replica outside the ISR may lack a tombstone too, so deletions are kept until all replicas are in
        // sync.
        let registration = cx.image.topics.partition(id);
        let is_isr_complete = registration.is_some_and(|registration| {
            registration.replicas.iter().all(|replica| registration.isr.contains(replica))
        });

        let hash_secret = HashSecret([(); 2].map(|()| u64::from_le_bytes(cx.secrets.bytes())));

        // The broker's buffers are divided among the rounds that may run at once.
        let config = &cx.config.log_manager;
        let rounds = Self::cleaner_threads(cx).max(1);
        CleanerOptions {
            dedupe_buffer_size: u64::try_from(config.cleaner_dedupe_buffer_bytes).unwrap_or(0)
                / rounds as u64,
            load_factor: config.cleaner_load_factor,
            io_buffer_size: usize::try_from(config.cleaner_io_buffer_bytes).unwrap_or(0) / rounds / 2,
            hash_secret,
            keeps_deletions: !is_isr_complete,
            segment_size_max: ottla_storage::compaction::SEGMENT_SIZE_MAX,
        }
    }

    /// Bytes that the broker's cleaner may read and write in a second.
    fn cleaner_rate(cx: &ShardContext) -> f64 {
        cx.config.log_manager.cleaner_bytes_per_second_max
    }

    /// Runs the next step of a round: a slice as a job, or the swap of a segment group on this thread.
    fn continue_cleaning(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        step: CleaningStep,
        now: Now,
    ) {
        match step {
            CleaningStep::Done(cleaned) => self.cleaned(logs, id, &cleaned, now),
            CleaningStep::More(cleaning) if Self::has_log_to_clean(cx, logs, id) => {
                if let Some(until) = cx.budgets.cleaner_io.exceeded_until(now.mono) {
                    let step = CleaningStep::More(cleaning);
                    self.cleaner.rounds.insert(id, Round::Paused { until, step });
                } else {
                    // A slice is a tenth of a second at the throttle's rate.
                    let slice = (Self::cleaner_rate(cx) / 10.0) as u64;
                    let slice = slice.clamp(SLICE_BYTES_MIN, SLICE_BYTES_MAX);
                    self.run_cleaning(cx, id, cleaning, CleanTask::Slice(slice));
                }
            }
            CleaningStep::Ready(cleaning) if Self::has_log_to_clean(cx, logs, id) => {
                self.swap_in(cx, logs, id, cleaning, now)
            }
            CleaningStep::More(cleaning) | CleaningStep::Ready(cleaning) => {
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
        }
    }

    /// Returns `true` if the log is still open and compacted, and the shard is not stopping.
    fn has_log_to_clean(cx: &ShardContext, logs: &mut Logs<impl ManagedLog>, id: PartitionId) -> bool {
        let log = logs.get_mut(&id).and_then(|partition| partition.log_if_open());
        log.is_some_and(|log| log.config().cleanup_policy.compact) && !cx.is_stopping
    }

    fn run_cleaning(
        &mut self,
        cx: &mut ShardContext,
        partition: PartitionId,
        cleaning: Box<Cleaning>,
        task: CleanTask,
    ) {
        self.cleaner.rounds.insert(partition, Round::Running { generation: cleaning.generation() });
        cx.rpc.push(ShardEffect::Run(Job::Clean { partition, cleaning, task }));
    }

    /// Replaces a group of the log's segments by the compacted ones, and continues the round.
    fn swap_in(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        mut cleaning: Box<Cleaning>,
        now: Now,
    ) {
        let Some(partition) = logs.get_mut(&id) else { return };
        let delay = partition.topic_config().log.file_delete_delay;
        let Some(log) = partition.log_if_open() else { return };

        match log.swap_in(&mut cleaning) {
            Ok(unlink) => {
                self.remove_later(unlink, now.mono + delay);
                self.continue_cleaning(cx, logs, id, CleaningStep::More(cleaning), now);
            }
            Err(SwapError::Busy) => {
                let until = now.mono + SWAP_BACKOFF;
                let step = CleaningStep::Ready(cleaning);
                self.cleaner.rounds.insert(id, Round::Paused { until, step });
            }
            Err(error @ SwapError::Stale) => {
                tracing::info!(partition = name_of(logs, id), %error, "compaction aborted; will restart later");
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
            Err(SwapError::Storage(error)) => {
                self.events.push_back(LogEvent::Failed { id, error });
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
        }
    }

    /// Handles the result of a slice; `None` if the round was abandoned.
    pub(crate) fn cleaning_done(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        bytes: u64,
        result: Option<Result<CleaningStep, CleanError>>,
        now: Now,
    ) {
        let round = self.cleaner.rounds.remove(&id);
        cx.budgets.cleaner_io.record(bytes, Self::cleaner_rate(cx) as i64, now.mono);

        // The result of a cancelled round must not touch a new log of the partition.
        if self.cleaner.cancelled.remove(&id) {
            return;
        }

        match result {
            Some(Ok(step)) => self.continue_cleaning(cx, logs, id, step, now),
            Some(Err(error)) if Self::was_truncated_since(logs, id, round.as_ref()) => {
                tracing::info!(partition = name_of(logs, id), %error, "compaction aborted; will restart later");
            }
            Some(Err(error)) => self.cleaning_failed(logs, id, error),
            None => {}
        }
    }

    /// Returns `true` if the log was truncated since the slice began, so that the round's input may be gone.
    fn was_truncated_since(logs: &mut Logs<impl ManagedLog>, id: PartitionId, round: Option<&Round>) -> bool {
        let log = logs.get_mut(&id).and_then(|partition| partition.log_if_open());
        matches!((log, round), (Some(log), Some(Round::Running { generation })) if log.generation() != *generation)
    }

    /// Completes a successful round.
    fn cleaned(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, cleaned: &Cleaned, now: Now) {
        let name = name_of(logs, id);
        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.log_if_open()) else {
            return;
        };
        log.mark_cleaned(cleaned);

        let Cleaned { first_dirty, end_offset, stats, .. } = cleaned;
        tracing::info!(partition = name, %first_dirty, %end_offset, ?stats, "log compacted");
        if stats.records_without_key > 0 {
            tracing::warn!(
                partition = name,
                count = stats.records_without_key,
                "compaction removed records without a key"
            );
        }

        // Other logs may be dirty too, so scan again at once.
        self.cleaner.next_scan = now.mono;
    }

    /// Handles a failed round. A transient error is retried, and one that concerns the log or its directory
    /// is reported to the log's owner. Any other is logged, and makes the log uncleanable.
    fn cleaning_failed(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, error: CleanError) {
        reach("a compaction fails");
        let partition = name_of(logs, id);
        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.log_if_open()) else {
            // The failure is expected: the log was deleted or went offline meanwhile.
            return;
        };

        match error {
            CleanError::TransactionIndex { ref base_offset } => {
                // An index is rebuilt only once. If it is still incomplete then, the log is uncleanable.
                if self.cleaner.recovered.insert((id, *base_offset)) {
                    tracing::warn!(partition, %error, "compaction needs a transaction index; rebuilding it");
                    if let Err(error) = log.recover_transaction_index(*base_offset) {
                        self.events.push_back(LogEvent::Failed { id, error });
                    }
                    return;
                }
            }
            CleanError::Storage(error) if error.is_would_block() || error.is_missing_bytes() => {
                return self.events.push_back(LogEvent::Failed { id, error });
            }
            CleanError::Storage(error) if error.is_full() || error.is_transient() => {
                tracing::warn!(partition, %error, "compaction failed; will retry");
                return;
            }
            CleanError::Storage(error) if is_failed_sync(&error) => {
                return self.events.push_back(LogEvent::Failed { id, error });
            }
            CleanError::Corrupt { ref path, .. } => log.suspect_segment(path),
            CleanError::Storage(_) => {}
        }

        tracing::error!(partition, %error, "compaction failed; the log is uncleanable until it is repaired, or the broker restarts");
        self.cleaner.uncleanable.insert(id);
    }

    /// Drops the failure records of deleted partitions.
    fn forget_uncleanable(&mut self, logs: &Logs<impl ManagedLog>) {
        self.cleaner.uncleanable.retain(|id| logs.contains_key(id));
        self.cleaner.recovered.retain(|(id, _)| logs.contains_key(id));
    }

    /// Abandons every paused round, because the shard stops.
    pub(crate) fn stop_cleaning(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        now: Now,
    ) {
        for (id, round) in std::mem::take(&mut self.cleaner.rounds) {
            match round {
                Round::Running { .. } => {
                    self.cleaner.rounds.insert(id, round);
                }
                Round::Paused { step, .. } => self.continue_cleaning(cx, logs, id, step, now),
            }
        }
    }
}

/// Returns the time between two scans when no log is dirty.
fn backoff(config: &LogManagerConfig) -> Duration {
    millis(config.cleaner_backoff_ms).max(BACKOFF_MIN)
}

/// Returns `true` for a failed sync, after which nothing in the log directory can be trusted.
fn is_failed_sync(error: &StorageError) -> bool {
    matches!(error.operation, Operation::Sync | Operation::SyncDir)
}

/// Returns the partition's name for a log message, or its id if it is gone.
fn name_of(logs: &Logs<impl ManagedLog>, id: PartitionId) -> String {
    logs.get(&id).map_or_else(|| id.to_string(), ManagedLog::name)
}
