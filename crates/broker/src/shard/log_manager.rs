//! `LogManager`: the log directories of a shard, and the disk work on its logs: flushes, retention and
//! compaction.
//!
//! The logs themselves belong to the partitions of the `ReplicaManager`, so that a request finds a partition
//! and its log with one lookup. This module sees them through [`ManagedLog`], and reports to their owner with
//! [`LogEvent`]s.
//!
//! Source: Kafka `LogManager`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ottla_metadata::config::LogManagerConfig;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::StorageError;
use ottla_storage::log::{FlushTicket, JournalTicket, Log};

use crate::config::source::EffectiveTopicConfig;
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::rpc::ShardEffect;
use cleaner::LogCleaner;
use dirs::LogDirs;
use flush::Flushes;
use free_space::FreeSpace;
pub(crate) use logs::{Cursor, Logs};
use retention::{DueRetention, Removals};

mod cleaner;
pub(crate) mod dirs;
pub(crate) mod flush;
mod free_space;
mod logs;
mod retention;

/// Maximum number of jobs in which a shard closes its logs of one directory. The jobs run in parallel, and
/// each may sync the whole file system.
const CLOSE_JOBS_MAX: usize = 4;
/// Minimum number of logs that such a job takes, if that many are left.
const CLOSE_JOB_LOGS_MIN: usize = 1000;

/// A replica's log, as the [`LogManager`] sees it.
pub(crate) trait ManagedLog {
    /// Topic and partition index, for log messages.
    fn name(&self) -> String;
    /// Index of the log directory in [`LogDirs`].
    fn log_dir(&self) -> usize;
    fn topic_config(&self) -> &EffectiveTopicConfig;
    fn high_watermark(&self) -> Offset;
    fn is_leader(&self) -> bool;
    /// Returns the offset below which local retention may rely on the copies in remote storage.
    fn confirmed_copied_end(&mut self) -> Offset;
    /// Returns the offset below which this replica has found those copies intact.
    fn verified_copy_end(&self) -> Offset;
    /// Returns `true` if another replica may be in the middle of copying the whole log.
    fn is_recopy_source(&self, now: Monotonic) -> bool;
    /// Returns `true` if retention and compaction must wait, because this is a mirror topic without a cleanup
    /// lease (docs/design/copies.md#mirrors).
    fn is_cleanup_held(&self, now: Monotonic) -> bool;
    /// Returns the log if it is open.
    fn log_if_open(&mut self) -> Option<&mut Log>;
    /// Returns the flag that `retention.bytes` was lowered since the free space was last checked.
    fn has_lowered_retention(&mut self) -> &mut bool;
    /// Returns `true` while a job opens the log or has it.
    fn has_log_job(&self) -> bool;
    /// Returns `true` if a flush is required and none is in flight.
    fn needs_flush(&self) -> bool;
    /// Begins a flush of everything that is written; `None` if there is nothing to flush.
    fn start_flush(&mut self) -> Result<Option<FlushTicket>, StorageError>;
    /// Begins such a flush through the journal; `None` if the log does not fit the journal.
    fn start_commit(&mut self) -> Option<JournalTicket>;
}

/// A result of the [`LogManager`]'s work that the owner of the log must handle.
pub(crate) enum LogEvent {
    /// An operation on the partition's log failed, which may take its directory offline.
    Failed { id: PartitionId, error: StorageError },
    /// The cleaner or retention has rolled a segment. It can be compacted or copied once the log is flushed
    /// up to `end`.
    Rolled { id: PartitionId, end: Offset },
    /// Local retention waits for the verification of the remote copies below `end`.
    AwaitsVerification { id: PartitionId, end: Offset },
}

/// The log directories of one shard, and the background work on them.
pub(crate) struct LogManager {
    log_dirs: LogDirs,
    /// Cached free space, by index in `log_dirs`.
    free_space: Vec<FreeSpace>,
    flushes: Flushes,
    cleaner: LogCleaner,
    /// Files that are removed once their readers have had time to close them.
    removals: Removals,
    /// The time of the next periodic retention check.
    next_retention: Monotonic,
    /// The time of the next attempt to free space; never while no directory is full.
    next_reclaim: Monotonic,
    /// Indexed like `log_dirs`: `true` if the last attempt to free space found the directory full.
    is_reclaimed: Vec<bool>,
    /// Logs whose retention check is due, or has more segments to delete.
    due_retention: VecDeque<DueRetention>,
    /// Logs whose retention check is repeated when their job ends.
    postponed_retention: BTreeSet<PartitionId>,
    /// Number of jobs in flight that close logs.
    closing: usize,
    events: VecDeque<LogEvent>,
}

impl LogManager {
    pub fn new(log_dirs: LogDirs, config: &LogManagerConfig, now: Now) -> Self {
        Self {
            flushes: Flushes::new(log_dirs.iter().count()),
            log_dirs,
            free_space: Vec::new(),
            cleaner: LogCleaner::new(now.mono, config),
            removals: Removals::default(),
            next_retention: now.mono + millis(config.initial_task_delay_ms),
            next_reclaim: Monotonic::NEVER,
            is_reclaimed: Vec::new(),
            due_retention: VecDeque::new(),
            postponed_retention: BTreeSet::new(),
            closing: 0,
            events: VecDeque::new(),
        }
    }

    pub fn dirs(&self) -> &LogDirs {
        &self.log_dirs
    }

    pub fn dirs_mut(&mut self) -> &mut LogDirs {
        &mut self.log_dirs
    }

    pub fn cleaner(&mut self) -> &mut LogCleaner {
        &mut self.cleaner
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    pub fn poll_event(&mut self) -> Option<LogEvent> {
        self.events.pop_front()
    }

    /// Returns the time of the next retention check, compaction step or file removal.
    pub fn next_deadline(&self) -> Monotonic {
        if !self.due_retention.is_empty() {
            return Monotonic(0);
        }
        let removal = self.removals.first_due().unwrap_or(Monotonic::NEVER);
        self.next_retention.min(self.next_reclaim).min(self.cleaner.next_deadline()).min(removal)
    }

    /// Starts the jobs that close and flush logs in the directory at index `at`.
    pub fn close_logs(&mut self, cx: &mut ShardContext, at: usize, mut logs: Vec<Log>) {
        let job_size = logs.len().div_ceil(CLOSE_JOBS_MAX).max(CLOSE_JOB_LOGS_MIN);
        while !logs.is_empty() {
            let disk = Arc::clone(&cx.disk);
            let path = self.log_dirs.get(at).path.clone();
            let logs = logs.split_off(logs.len().saturating_sub(job_size));
            self.closing += 1;
            cx.rpc.push(ShardEffect::Run(Job::Close { disk, path, logs }));
        }
    }

    /// Records the end of a job of [`Self::close_logs`].
    pub fn on_closed_flushed(&mut self) {
        self.closing -= 1;
    }

    /// Returns `true` if a job is in flight that a shutdown must wait for.
    pub fn is_busy(&self) -> bool {
        self.closing > 0 || self.cleaner.is_running() || self.flushes.is_trimming()
    }
}
