//! The job that has a whole log, for work that syncs or scans it: opening, truncation, patching, and the work
//! that a nonblocking log has deferred (docs/design/durability.md#log-jobs).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;
use ottla_storage::config::LogConfig;
use ottla_storage::io::{Disk, StorageError};
use ottla_storage::log::{Log, LogFence, OpenContext, Recopy, Unlink};
use ottla_storage::proof::ApprovedPatch;
use ottla_storage::recovery::{OpenError, RecoveryReport};
use ottla_storage::trash::{self, LogCheckpoints};

use super::truncation::TruncateTask;

/// Work on one log that must not run on its shard.
#[derive(Debug)]
pub struct LogJob {
    /// Identifies the job, and keeps it out of the directory once the replica is deleted.
    pub(crate) fence: LogFence,
    pub(crate) task: LogTask,
    /// `true` if the job leaves no truncation unsynced, so that no later append has to wait for that.
    pub(crate) syncs_truncation: bool,
    pub(crate) now: Timestamp,
}

/// The work of a [`LogJob`].
#[derive(Debug)]
pub(crate) enum LogTask {
    Open(OpenTask),
    Truncate(Box<Log>, TruncateTask),
    RunDeferredWork(Box<Log>),
    /// Closes the log, replaces corrupt ranges, and opens it again.
    Patch(Box<Log>, Replacement, OpenTask),
    Mark(MarkTask),
}

/// The arguments for making a directory of the trash durable (docs/design/storage.md#trash).
#[derive(Debug)]
pub(crate) struct MarkTask {
    pub partition_dir: PathBuf,
    /// The recovery that the log needs first, if any.
    pub open: Option<OpenTask>,
    pub checkpoints: LogCheckpoints,
}

/// The arguments for opening and recovering a log.
#[derive(Debug)]
pub(crate) struct OpenTask {
    pub partition_dir: PathBuf,
    pub config: Arc<LogConfig>,
    pub context: OpenContext,
    /// `true` if a log that lacks synced records is closed again, so that the next start finds the same.
    pub closes_incomplete: bool,
    /// An offset up to which the log was synced, even if the recovery point of `context` is lower.
    pub synced_end: Offset,
    /// The argument of [`Log::replicable_end`], which must reach `synced_end`.
    pub high_watermark: Offset,
}

/// The result of a [`LogJob`].
#[derive(Debug)]
pub struct LogJobDone {
    pub(crate) fence: LogFence,
    pub(crate) outcome: LogOutcome,
}

/// The result of each [`LogTask`].
#[derive(Debug)]
pub(crate) enum LogOutcome {
    Opened(Result<Opened, OpenError>),
    Truncated(Box<Log>, Result<Unlink, StorageError>),
    RanDeferredWork(Box<Log>, Result<(), StorageError>),
    Marked(Result<(), StorageError>),
}

/// A log that was opened or created.
#[derive(Debug)]
pub(crate) struct Opened {
    /// `None` if it was closed again; see [`OpenTask::closes_incomplete`].
    pub log: Option<Box<Log>>,
    pub end_offset: Offset,
    pub report: RecoveryReport,
}

/// The batches that replace a log's corrupt ranges.
#[derive(Debug)]
pub(crate) enum Replacement {
    Patches(Vec<ApprovedPatch>),
    Recopy(Box<Recopy>),
}

impl Replacement {
    /// Closes the log, and writes the batches. Blocks on disk I/O.
    fn apply(self, log: Log) -> Result<(), StorageError> {
        match self {
            Self::Patches(patches) => log.close_and_apply(patches),
            Self::Recopy(recopy) => log.close_and_swap(&recopy),
        }
    }
}

impl LogJob {
    /// Returns the partition directory.
    pub(crate) fn path(&self) -> &Path {
        match &self.task {
            LogTask::Open(task) | LogTask::Patch(.., task) => &task.partition_dir,
            LogTask::Mark(task) => &task.partition_dir,
            LogTask::Truncate(log, _) | LogTask::RunDeferredWork(log) => log.dir(),
        }
    }

    /// Runs the job. Blocks on disk I/O.
    pub(crate) fn run(self) -> LogJobDone {
        let Self { fence, task, syncs_truncation, now } = self;

        let finish = |log: &mut Log| if syncs_truncation { log.sync_truncation() } else { Ok(()) };
        let open = |task: OpenTask| {
            let mut opened = task.run(fence.disk())?;
            opened.log.as_deref_mut().map_or(Ok(()), finish)?;
            Ok(opened)
        };

        let outcome = match task {
            LogTask::Open(task) => LogOutcome::Opened(open(task)),
            LogTask::Patch(log, replacement, mut task) => {
                // The log was open until now, so its own offsets replace those of the checkpoints. It is
                // closed in an orderly way before the batches are written.
                let context = &mut task.context;
                context.recovery_point = log.log_end_offset();
                context.log_start_offset = log.log_start_offset();
                context.had_clean_shutdown = true;

                let applied = replacement.apply(*log).map_err(OpenError::from);
                LogOutcome::Opened(applied.and_then(|()| open(task)))
            }
            LogTask::Mark(task) => LogOutcome::Marked(task.run(&fence.disk())),
            LogTask::Truncate(mut log, task) => {
                log.set_nonblocking(false);
                let truncated = task.run(&*fence.disk(), &mut log, now);
                let result = truncated.and_then(|unlink| finish(&mut log).map(|()| unlink));
                LogOutcome::Truncated(log, result)
            }
            LogTask::RunDeferredWork(mut log) => {
                log.set_nonblocking(false);
                let result = log.run_deferred_work(now);
                LogOutcome::RanDeferredWork(log, result)
            }
        };
        LogJobDone { fence, outcome }
    }
}

impl MarkTask {
    /// Recovers the log if necessary, syncs its directory, and creates the marker. Blocks on disk I/O.
    fn run(self, disk: &Arc<dyn Disk>) -> Result<(), StorageError> {
        match self.open.map(|task| task.run(Arc::clone(disk))) {
            Some(Ok(Opened { log: Some(log), .. })) => {
                reach("a log is recovered for the trash");
                log.close()?.run()?;
            }
            Some(Err(OpenError::Storage(error))) if !error.is_corruption() => return Err(error),
            // The restore finds the same loss, or fails to open the log in the same way, and reports that.
            None | Some(Ok(_) | Err(_)) => {}
        }

        trash::sync_and_mark(&**disk, &self.partition_dir, self.checkpoints)
    }
}

impl OpenTask {
    /// Opens the log. Blocks on disk I/O.
    fn run(self, disk: Arc<dyn Disk>) -> Result<Opened, OpenError> {
        let (log, mut report) = Log::open(disk, &self.partition_dir, self.config, &self.context)?;
        let end_offset = log.log_end_offset();
        report.lacks_synced_records |= log.replicable_end(self.high_watermark) < self.synced_end;

        // An incomplete log is closed again if the task says so, so that the next start finds the same.
        if report.lacks_synced_records && self.closes_incomplete {
            log.close_incomplete()?;
            return Ok(Opened { log: None, end_offset, report });
        }
        Ok(Opened { log: Some(Box::new(log)), end_offset, report })
    }

    /// Creates the log, whose directory must not exist. Does not sync.
    pub(crate) fn create(self, disk: Arc<dyn Disk>) -> Result<Opened, OpenError> {
        let OpenContext { topic_id, log_start_offset: start, now, seed, .. } = self.context;
        let log = Log::create(disk, &self.partition_dir, self.config, topic_id, start, now, seed)?;
        Ok(Opened { log: Some(Box::new(log)), end_offset: start, report: RecoveryReport::default() })
    }
}
