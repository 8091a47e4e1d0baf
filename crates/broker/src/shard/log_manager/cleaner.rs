//! Compaction: the dirtiest of a shard's logs is compacted, and then the next.
//!
//! ```text
//!  every backoff ─► the dirtiest log ─► plan ─► slice ─► slice ─► … ─► a group is ready: swap ─► slice … ─► done ─► the next
//!                                         └ Job::Clean ┘ └ a pause for the throttle
//! ```
//! A round is done in slices on other threads, so that it holds up neither a shard nor the syncs of others for long, keeps to its
//! rate, and ends soon when its log is deleted. The threads, the key map and the rate belong to the broker: a shard needs one
//! of the [permits](crate::budget::cleaner_threads) for a round, which then has a whole thread's part of the key map.
//!
//! Source: Kafka `LogCleaner.CleanerThread`, `LogCleanerManager.grabFilthiestCompactedLog`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_metadata::config::LogManagerConfig;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::compaction::{
    CleanError, CleanableStats, Cleaned, CleanerOptions, Cleaning, CleaningStep, HashSecret,
};
use ottla_storage::io::{Operation, StorageError};
use ottla_storage::log::SwapError;

use super::{LogEvent, LogManager, Logs, ManagedLog};
use crate::budget::cleaner_threads::CleanerPermit;
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::{CleanTask, Job};
use crate::shard::rpc::{InterShardMessage, ShardEffect};

/// Bytes of a slice: some milliseconds of work.
const SLICE_BYTES_MAX: u64 = 2 << 20;
/// Bytes of a slice under a tight throttle.
const SLICE_BYTES_MIN: u64 = 64 << 10;
/// A look at all logs is not for nothing.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// How long a swap waits for whoever reads the segments by name.
const BUSY_WAIT: Duration = Duration::from_millis(100);

/// What a shard compacts, and what it does not.
#[derive(Debug, Default)]
pub(crate) struct LogCleaner {
    /// When to look for the dirtiest log next.
    next_look: Monotonic,
    rounds: BTreeMap<PartitionId, Round>,
    /// Cancelled rounds whose slice is still running. Its result must not touch a new log of the partition.
    cancelled: BTreeSet<PartitionId>,
    /// Logs of which a round has failed: they stay as they are until the broker starts again.
    uncleanable: BTreeSet<PartitionId>,
    /// Transaction indexes that were made anew because a round wanted more of them: once.
    recovered: BTreeSet<(PartitionId, Offset)>,
    /// One for each round that is not cancelled.
    permits: BTreeMap<PartitionId, CleanerPermit>,
}

/// A round under way.
#[derive(Debug)]
enum Round {
    /// A slice of it is being done elsewhere, of the log as it was in this generation.
    Running { generation: u32 },
    /// It goes on at a time.
    Paused { until: Monotonic, step: CleaningStep },
}

impl LogCleaner {
    pub(crate) fn new(now: Monotonic, config: &LogManagerConfig) -> Self {
        Self { next_look: now + backoff(config), ..Self::default() }
    }

    /// Applies changed settings at once: the pause that the old backoff began may last for hours.
    pub(crate) fn reconfigure(&mut self, now: Monotonic, config: &LogManagerConfig) {
        self.next_look = self.next_look.min(now + backoff(config));
    }

    /// When there may be something to do.
    pub(crate) fn next_deadline(&self) -> Monotonic {
        let paused = self.rounds.values().filter_map(|round| match round {
            Round::Running { .. } => None,
            Round::Paused { until, .. } => Some(*until),
        });
        paused.min().unwrap_or(Monotonic::NEVER).min(self.next_look)
    }

    /// Makes the next tick look for a dirty log.
    pub(crate) fn wake(&mut self) {
        self.next_look = Monotonic(0);
    }

    /// Whether the log is being compacted: retention waits.
    pub(crate) fn is_cleaning(&self, id: PartitionId) -> bool {
        self.rounds.contains_key(&id)
    }

    /// Ends the round of a log that is deleted or whose disk is unusable. The files that it leaves are removed
    /// with the directory, or by the next round.
    pub(crate) fn cancel(&mut self, id: PartitionId) {
        match self.rounds.get(&id) {
            Some(Round::Running { .. }) => drop(self.cancelled.insert(id)),
            Some(Round::Paused { .. }) => drop(self.rounds.remove(&id)),
            None => {}
        }
    }

    /// Whether anything is being done elsewhere.
    pub(crate) fn is_running(&self) -> bool {
        self.rounds.values().any(|round| matches!(round, Round::Running { .. }))
    }
}

impl LogManager {
    /// Goes on with rounds that waited, and looks for the next.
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
                self.go_on_cleaning(cx, logs, id, step, now);
            }
        }
        while self.cleaner.next_look <= now.mono {
            self.cleaner.next_look = now.mono + backoff(&cx.config.log_manager);
            if self.clean_dirtiest(cx, logs, is_moving, now)
                && self.cleaner.rounds.len() < self.cleaner_threads(cx)
            {
                self.cleaner.next_look = now.mono;
            } else {
                break;
            }
        }
    }

    /// Number of logs that the broker may compact at once.
    fn cleaner_threads(&self, cx: &ShardContext) -> usize {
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

    /// Notifies the shards that are next in line for a free permit.
    fn wake_cleaners(&mut self, cx: &mut ShardContext) {
        for shard in cx.budgets.cleaner_threads.admitted(self.cleaner_threads(cx)) {
            if shard == cx.id {
                self.cleaner.wake();
            } else {
                cx.rpc.send_to_shard(shard, InterShardMessage::CleanerThreadFree);
            }
        }
    }

    /// Begins a round on the log that is dirtiest. Whether there is one.
    fn clean_dirtiest(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        is_moving: &impl Fn(PartitionId) -> bool,
        now: Now,
    ) -> bool {
        let config = &cx.config.log_manager;
        let is_enabled = config.cleaner_enable && !cx.is_stopping;
        let Some((id, dirt)) = is_enabled.then(|| self.find_dirtiest(logs, is_moving, now)).flatten() else {
            if cx.budgets.cleaner_threads.withdraw(cx.id) {
                self.wake_cleaners(cx);
            }
            return false;
        };
        self.release_cleaner_threads(cx);
        let Some(permit) = cx.budgets.cleaner_threads.acquire(cx.id, self.cleaner_threads(cx)) else {
            return false;
        };
        self.cleaner.permits.insert(id, permit);
        tracing::debug!(partition = name_of(logs, id), ?dirt, "compaction begins");
        self.begin_cleaning(cx, logs, id, &dirt, now)
    }

    fn find_dirtiest(
        &mut self,
        logs: &mut Logs<impl ManagedLog>,
        is_moving: &impl Fn(PartitionId) -> bool,
        now: Now,
    ) -> Option<(PartitionId, CleanableStats)> {
        self.forget_uncleanable(logs);
        let mut dirtiest: Option<(f64, PartitionId, CleanableStats)> = None;
        let (mut failed, mut rolled) = (Vec::new(), Vec::new());
        for (id, partition) in logs.iter_mut() {
            let settings = &partition.settings().log;
            let (compaction, compacts) = (settings.compaction, settings.cleanup_policy.compact);
            let is_taken = self.cleaner.is_cleaning(*id) || is_moving(*id);
            let is_stalled = self.log_dirs.get(partition.log_dir()).is_stalled;
            if !compacts || is_taken || is_stalled || self.cleaner.uncleanable.contains(id) {
                continue;
            }
            let high_watermark = partition.high_watermark();
            let Some(log) = partition.open_log() else { continue };
            match log.roll_if_overdue(now.wall) {
                Ok(true) => rolled.push((*id, log.log_end_offset())),
                Ok(false) => {}
                Err(error) => failed.push((*id, error)),
            }
            // What is not on the disk yet may be lost, and must not take the place of what is.
            match log.cleanable_stats(high_watermark.min(log.recovery_point()), now.wall) {
                Ok(Some(dirt)) if dirt.needs_cleaning(compaction.min_cleanable_dirty_ratio) => {
                    // Of equals, the one with the lower id, so that the same facts have the same effects.
                    let rank = |(ratio, id): (f64, PartitionId)| (ratio, std::cmp::Reverse(id));
                    let own = dirt.ratio();
                    if dirtiest
                        .as_ref()
                        .is_none_or(|(ratio, other, _)| rank((own, *id)) > rank((*ratio, *other)))
                    {
                        dirtiest = Some((own, *id, dirt));
                    }
                }
                Ok(_) => {}
                Err(error) => failed.push((*id, error)),
            }
        }
        for (id, end) in rolled {
            self.events.push_back(LogEvent::Rolled { id, end });
        }
        for (id, error) in failed {
            self.cleaning_failed(logs, id, error.into());
        }
        dirtiest.map(|(_, id, dirt)| (id, dirt))
    }

    fn begin_cleaning(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        dirt: &CleanableStats,
        now: Now,
    ) -> bool {
        let options = self.cleaner_options(cx, id);
        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.open_log()) else {
            return false;
        };
        match log.plan_cleaning(dirt, options, now.wall) {
            Ok(cleaning) => {
                self.go_on_cleaning(cx, logs, id, CleaningStep::More(cleaning), now);
                true
            }
            Err(error) => {
                self.cleaning_failed(logs, id, error.into());
                false
            }
        }
    }

    fn cleaner_options(&mut self, cx: &mut ShardContext, id: PartitionId) -> CleanerOptions {
        let registration = cx.image.topics.partition(id);
        let is_complete = registration.is_some_and(|it| it.replicas.iter().all(|id| it.isr.contains(id)));
        let hash_secret = HashSecret([(); 2].map(|()| u64::from_le_bytes(cx.secrets.bytes())));
        let config = &cx.config.log_manager;
        let rounds = self.cleaner_threads(cx).max(1);
        CleanerOptions {
            dedupe_buffer_size: u64::try_from(config.cleaner_dedupe_buffer_bytes).unwrap_or(0)
                / rounds as u64,
            load_factor: config.cleaner_load_factor,
            io_buffer_size: usize::try_from(config.cleaner_io_buffer_bytes).unwrap_or(0) / rounds / 2,
            hash_secret,
            keeps_deletions: !is_complete,
        }
    }

    /// Bytes that the broker's cleaner may read and write in a second.
    fn cleaner_rate(&self, cx: &ShardContext) -> f64 {
        cx.config.log_manager.cleaner_bytes_per_second_max
    }

    /// Does the next thing of a round: a slice elsewhere, or the swap of a group here.
    fn go_on_cleaning(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        step: CleaningStep,
        now: Now,
    ) {
        match step {
            CleaningStep::Done(cleaned) => self.cleaned(logs, id, &cleaned, now),
            CleaningStep::More(cleaning) if self.has_log_to_clean(cx, logs, id) => {
                if let Some(until) = cx.budgets.cleaner_io.exceeded_until(now.mono) {
                    let step = CleaningStep::More(cleaning);
                    self.cleaner.rounds.insert(id, Round::Paused { until, step });
                } else {
                    let slice = (self.cleaner_rate(cx) / 10.0) as u64;
                    let slice = slice.clamp(SLICE_BYTES_MIN, SLICE_BYTES_MAX);
                    self.run_cleaning(cx, id, cleaning, CleanTask::Slice(slice));
                }
            }
            CleaningStep::Ready(cleaning) if self.has_log_to_clean(cx, logs, id) => {
                self.swap_in(cx, logs, id, cleaning, now)
            }
            CleaningStep::More(cleaning) | CleaningStep::Ready(cleaning) => {
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
        }
    }

    /// Whether the log is still there, and not on its way out.
    fn has_log_to_clean(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
    ) -> bool {
        let log = logs.get_mut(&id).and_then(|partition| partition.open_log());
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

    fn swap_in(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        mut cleaning: Box<Cleaning>,
        now: Now,
    ) {
        let Some(partition) = logs.get_mut(&id) else { return };
        let delay = partition.settings().log.file_delete_delay;
        let Some(log) = partition.open_log() else { return };
        match log.swap_in(&mut cleaning) {
            Ok(unlink) => {
                self.remove_later(unlink, now.mono + delay);
                self.go_on_cleaning(cx, logs, id, CleaningStep::More(cleaning), now);
            }
            Err(SwapError::Busy) => {
                let (until, step) = (now.mono + BUSY_WAIT, CleaningStep::Ready(cleaning));
                self.cleaner.rounds.insert(id, Round::Paused { until, step });
            }
            Err(error @ SwapError::Stale) => {
                tracing::info!(partition = name_of(logs, id), %error, "compaction is begun anew later");
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
            Err(SwapError::Storage(error)) => {
                self.events.push_back(LogEvent::Failed { id, error });
                self.run_cleaning(cx, id, cleaning, CleanTask::Abandon);
            }
        }
    }

    /// A slice has been done, or a round given up (`None`).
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
        cx.budgets.cleaner_io.record(bytes, self.cleaner_rate(cx) as i64, now.mono);
        let is_cancelled = self.cleaner.cancelled.remove(&id);
        match result.filter(|_| !is_cancelled) {
            Some(Ok(step)) => self.go_on_cleaning(cx, logs, id, step, now),
            Some(Err(error)) if self.was_cut_since(logs, id, round.as_ref()) => {
                tracing::info!(partition = name_of(logs, id), %error, "compaction is begun anew later");
            }
            Some(Err(error)) => self.cleaning_failed(logs, id, error),
            None => {}
        }
    }

    /// Whether the log is another than the one that the round was about: what it looked for may be gone.
    fn was_cut_since(
        &mut self,
        logs: &mut Logs<impl ManagedLog>,
        id: PartitionId,
        round: Option<&Round>,
    ) -> bool {
        let log = logs.get_mut(&id).and_then(|partition| partition.open_log());
        matches!((log, round), (Some(log), Some(Round::Running { generation })) if log.generation() != *generation)
    }

    /// A round has ended well.
    fn cleaned(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, cleaned: &Cleaned, now: Now) {
        let name = name_of(logs, id);
        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.open_log()) else {
            return;
        };
        log.mark_cleaned(cleaned);
        let Cleaned { first_dirty, end_offset, stats } = cleaned;
        tracing::info!(partition = name, %first_dirty, %end_offset, ?stats, "log compacted");
        if stats.records_without_key > 0 {
            tracing::warn!(
                partition = name,
                count = stats.records_without_key,
                "records without a key in a compacted topic are gone"
            );
        }
        // Where one was dirty, others may be.
        self.cleaner.next_look = now.mono;
    }

    /// A round has ended badly. What the disk may have got over is tried again; anything else stays as it is, and is told.
    fn cleaning_failed(&mut self, logs: &mut Logs<impl ManagedLog>, id: PartitionId, error: CleanError) {
        let partition = name_of(logs, id);
        let Some(log) = logs.get_mut(&id).and_then(|partition| partition.open_log()) else {
            // Deleted or offline meanwhile: of course it failed.
            return;
        };
        match error {
            CleanError::TransactionIndex { ref base_offset } => {
                if self.cleaner.recovered.insert((id, *base_offset))
                    && log.recover_transaction_index(*base_offset).is_ok()
                {
                    tracing::warn!(partition, %error, "transaction index made anew");
                    return;
                }
            }
            CleanError::Storage(error) if error.is_full() || error.is_transient() => {
                tracing::warn!(partition, %error, "not compacted for now");
                return;
            }
            CleanError::Storage(error) if is_failed_sync(&error) => {
                return self.events.push_back(LogEvent::Failed { id, error });
            }
            CleanError::Storage(_) | CleanError::Corrupt { .. } | CleanError::TooLarge { .. } => {}
        }
        tracing::error!(partition, %error, "log cannot be compacted: it stays as it is until the broker starts again");
        self.cleaner.uncleanable.insert(id);
    }

    /// Partitions that are gone are no longer uncleanable.
    fn forget_uncleanable(&mut self, logs: &mut Logs<impl ManagedLog>) {
        let partitions = &*logs;
        self.cleaner.uncleanable.retain(|id| partitions.contains_key(id));
        self.cleaner.recovered.retain(|(id, _)| partitions.contains_key(id));
    }

    /// Gives up every round that waits: the shard stops.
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
                Round::Paused { step, .. } => self.go_on_cleaning(cx, logs, id, step, now),
            }
        }
    }
}

/// How long to wait when nothing is dirty.
fn backoff(config: &LogManagerConfig) -> Duration {
    millis(config.cleaner_backoff_ms).max(BACKOFF_MIN)
}

/// After a sync that failed nothing in its directory can be trusted.
fn is_failed_sync(error: &StorageError) -> bool {
    matches!(error.operation, Operation::Sync | Operation::SyncDir)
}

/// Returns the partition's name for a log message, or its id if it is gone.
fn name_of(logs: &Logs<impl ManagedLog>, id: PartitionId) -> String {
    logs.get(&id).map_or_else(|| id.to_string(), ManagedLog::name)
}
