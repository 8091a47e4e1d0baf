//! Access to a partition's log, and its handover to a job for work that would block the shard
//! (docs/design/durability.md#log-jobs).
//!
//! ```text
//!            create, on the shard               truncation, deferred work
//!   Closed ───────────────────────► Open ───────────────────────────────► Busy
//!      └────── open, in a job ───────┘ ▲                                    │
//!                                      └──────────── the job ends ──────────┘
//! ```
//!
//! The job that patches corrupt ranges closes the log, and ends like one that opens it.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::LogCondition;
use ottla_metadata::topic_name::is_internal;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, TopicId, TopicPartition};
use ottla_replication::standing::{Evidence, Reason, Standing};
use ottla_storage::io::Disk;
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};
use ottla_storage::log::{Log, LogFence, OpenContext};
use ottla_storage::proof::Redundant;
use ottla_storage::recovery::{OnCorruption, OpenError, RecoveryReport};

use super::{KeptCheckpoints, LogState, Partition};
use crate::log_event::LogEvent;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::log::{LogJob, LogOutcome, LogTask, OpenTask, Opened, Replacement};
use crate::shard::job::truncation::{TruncateTask, Truncation};
use crate::shard::rpc::ShardEffect;

/// Minimum time between a failed job and the next one. The requests that waited get an error meanwhile,
/// instead of starting the same job again.
const JOB_BACKOFF: Duration = Duration::from_millis(100);

impl Partition {
    /// Returns the log. Creates it if it is new, and otherwise starts the job that opens it if necessary.
    ///
    /// Errors: `KAFKA_STORAGE_ERROR` if the log is offline, could not be opened, or [has a
    /// job](Self::has_log_job). In the last case the caller should wait for the job, if it can.
    /// `NOT_LEADER_OR_FOLLOWER` while the partition [awaits its remote start](Self::awaits_remote_start),
    /// or [has orphaned transactions](Self::has_orphaned_transactions).
    pub fn get_or_open_log(&mut self, cx: &mut ShardContext, now: Now) -> Result<&mut Log, ErrorCode> {
        self.last_used = now.mono;
        match &self.log {
            LogState::Open(_) => self.maybe_run_deferred_work(cx, now),
            LogState::Closed { .. } => self.begin_opening(cx, now),
            LogState::Busy { .. } | LogState::Offline(_) => {}
        }

        // In these states the log is open, but a leader must neither append to it nor serve it yet.
        if self.awaits_remote_start() || self.has_orphaned_transactions() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        self.log_if_open().ok_or(ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// Returns the log, and opens it on this thread if necessary. Blocks on disk I/O, so it is only for a
    /// shard that does not serve yet.
    pub fn open_log_at_start(&mut self, disk: &Arc<dyn Disk>, now: Now) -> Option<&mut Log> {
        if let Some(task) = self.open_task(now) {
            let job = self.new_log_job(LogFence::new(Arc::clone(disk)), LogTask::Open(task), now);
            let LogOutcome::Opened(result) = job.run().outcome else { unreachable!("the job opens a log") };
            self.on_opened(disk, result, now);
        }
        self.log_if_open()
    }

    /// Returns `true` while a job opens the log or has it.
    pub fn has_log_job(&self) -> bool {
        self.log_job.is_some()
    }

    /// Returns `true` if the log exists and may be opened, and no job has tried to open it.
    pub fn awaits_first_open(&self) -> bool {
        matches!(self.log, LogState::Closed { is_new: false, .. })
            && self.next_log_job == Monotonic(0)
            && self.may_open_log()
    }

    /// Hands the log to a job if one of its operations has failed because it would block.
    pub fn maybe_run_deferred_work(&mut self, cx: &mut ShardContext, now: Now) {
        if matches!(&self.log, LogState::Open(log) if log.has_deferred_work()) {
            self.hand_over_log(cx, LogTask::RunDeferredWork, now);
        }
    }

    /// Hands the log to a job that truncates it, unless it is not open or no job may start.
    pub fn begin_truncation(&mut self, cx: &mut ShardContext, truncation: Truncation, now: Now) {
        let task = TruncateTask {
            truncation,
            high_watermark: self.high_watermark,
            reserve: cx.config.log_manager.disk_reserve_bytes,
            unique_id: cx.random.uuid(),
        };
        self.hand_over_log(cx, |log| LogTask::Truncate(log, task), now);
    }

    /// Returns `true` if the log is open and is not being flushed, and a job may start.
    pub fn may_begin_patching(&self, cx: &ShardContext, now: Now) -> bool {
        matches!(self.log, LogState::Open(_)) && self.may_start_log_job(cx, now) && !self.is_flushing()
    }

    /// Hands the log to a job that applies `replacement`. Requires [`Self::may_begin_patching`].
    pub fn begin_patching(&mut self, cx: &mut ShardContext, replacement: Replacement, now: Now) {
        assert!(self.may_begin_patching(cx, now), "the log is free for a job");
        let on_corruption = self.on_corruption();
        let Some(log) = self.log_if_open() else { return };

        // The job closes the log and opens it again. The partition is closed meanwhile, with the arguments
        // for a recovery as after a crash, which apply if the job fails.
        let open = OpenContext {
            topic_id: log.topic_id(),
            recovery_point: log.recovery_point_checkpoint(),
            former_end: None,
            log_start_offset: log.log_start_checkpoint(),
            was_compacted: log.cleaned_up_to().is_some(),
            had_clean_shutdown: false,
            may_have_lost_writes: true,
            leader_epoch_max: None,
            on_corruption,
            journaled: None,
            now,
            seed: cx.random.next_u64(),
        };

        let partition_dir = log.dir().to_path_buf();
        let config = Arc::clone(log.config());
        self.cleaned_up_to = log.cleaner_checkpoint();
        let task = OpenTask {
            partition_dir: partition_dir.clone(),
            config,
            context: open.clone(),
            closes_incomplete: false,
            synced_end: Offset::ZERO,
            high_watermark: self.high_watermark,
        };

        let closed = LogState::Closed { partition_dir, open, is_new: false };
        if let LogState::Open(log) = std::mem::replace(&mut self.log, closed) {
            self.start_log_job(cx, log.fence(), LogTask::Patch(log, replacement, task), now);
        }
    }

    /// Records the end of the job with this fence. Returns `false` if the job belongs to a log that has been
    /// deleted or taken offline since.
    pub fn end_log_job(&mut self, fence: &LogFence) -> bool {
        self.log_job.take_if(|current| current == fence).is_some()
    }

    /// Keeps a job in flight out of the partition directory, whose name a new topic may soon use. Returns
    /// the job's fence.
    pub fn fence_log_job(&mut self) -> Option<LogFence> {
        self.log_job.take().inspect(LogFence::close)
    }

    /// Delays the next job, because one has failed.
    pub fn back_off_log_jobs(&mut self, now: Monotonic) {
        self.next_log_job = now + JOB_BACKOFF;
    }

    /// Takes the log back from a job, and applies the changes that the log has missed.
    pub fn on_log_returned(&mut self, log: Box<Log>, now: Monotonic) {
        self.install_log(log, now);
        if let LogState::Open(log) = &mut self.log {
            log.on_high_watermark(self.high_watermark);
        }
        self.flush_if_exposed();
    }

    /// Handles the result of opening the log. Too many open files or a full disk leave it closed, and any
    /// other failure takes it offline.
    pub fn on_opened(&mut self, disk: &Arc<dyn Disk>, result: Result<Opened, OpenError>, now: Now) {
        let LogState::Closed { open, is_new, .. } = &self.log else { return };

        // A directory with another topic id, in the place of a new log, is a leftover of a deleted topic.
        let error = match result {
            Ok(opened) => return self.accept_log(&open.clone(), opened, now.mono),
            Err(OpenError::InconsistentTopicId { found, .. }) if *is_new => {
                return self.replace_stray_dir(disk, found, now);
            }
            Err(OpenError::Storage(error)) if error.is_transient() => {
                return tracing::warn!(partition = self.name(), %error, "failed to open log; will retry");
            }
            Err(error) => error,
        };

        tracing::error!(partition = self.name(), %error, "failed to open log; the partition is offline");

        // Corruption and a name that is too long concern only this log. Any other storage error is a failure
        // of the disk, for which the `ReplicaManager` takes the whole directory offline.
        if let OpenError::Storage(error) = error
            && !error.is_corruption()
            && !error.is_name_too_long()
        {
            self.disk_failure = Some(error);
        }

        self.mark_unreadable();
    }

    /// Takes a closed log offline until the broker restarts. Its files and its checkpoints stay.
    pub fn mark_unreadable(&mut self) {
        let LogState::Closed { open, is_new, .. } = &self.log else { return };
        let kept = KeptCheckpoints {
            recovery_point: open.recovery_point,
            log_start_offset: open.log_start_offset,
            journaled: open.journaled.clone(),
            may_be_torn: open.may_have_lost_writes,
        };
        let reason = if *is_new { Reason::CreationFailed } else { Reason::Unreadable };

        self.log = LogState::Offline((!is_new).then_some(kept));
        self.set_evidence(Evidence::Inaccessible(reason));
    }

    /// Returns `true` if the replica's standing allows its log to be opened, and no job is opening it
    /// already.
    fn may_open_log(&self) -> bool {
        match self.standing() {
            Standing::Unchecked | Standing::Serve => !self.has_log_job() && !self.lacks_remote_storage(),
            Standing::ReportMissing | Standing::ReportLost | Standing::AwaitOperator(_) => false,
        }
    }

    /// Returns the way in which recovery treats invalid batches. The only replica keeps everything, because
    /// it could not fetch any record again.
    fn on_corruption(&self) -> OnCorruption {
        match self.replicas {
            Some(_) => OnCorruption::Keep { redundant: Redundant::check(self.role()) },
            None => OnCorruption::KeepAll,
        }
    }

    /// Returns the arguments for opening the log, or `None` if it must not be opened.
    fn open_task(&self, now: Now) -> Option<OpenTask> {
        let LogState::Closed { partition_dir, open, .. } = &self.log else { return None };
        if !self.may_open_log() {
            return None;
        }

        let on_corruption = self.on_corruption();
        let leader_epoch_max = (self.leader_epoch.0 >= 0).then_some(self.leader_epoch);
        Some(OpenTask {
            partition_dir: partition_dir.clone(),
            config: Arc::clone(&self.topic_config.log),
            context: OpenContext { now, on_corruption, leader_epoch_max, ..open.clone() },
            closes_incomplete: self.standing() == Standing::Unchecked,
            synced_end: self.synced_end(open),
            high_watermark: self.high_watermark,
        })
    }

    /// Creates the log if it is new, and otherwise starts the job that opens it.
    fn begin_opening(&mut self, cx: &mut ShardContext, now: Now) {
        // A stopping shard may have flushed its logs already, and a clean stop removes the journal.
        if cx.is_stopping {
            return;
        }
        let Some(task) = self.open_task(now) else { return };

        // Creating a log needs no sync, so the shard does it itself. But a new log may find a directory in
        // its place: a failed creation leaves one behind, and so does a deletion on a full disk. Only a job
        // may open that.
        if matches!(self.log, LogState::Closed { is_new: true, .. })
            && matches!(cx.disk.exists(&task.partition_dir), Ok(false))
        {
            self.on_opened(&cx.disk, task.create(Arc::clone(&cx.disk)), now);
        } else if self.may_start_log_job(cx, now) {
            self.start_log_job(cx, LogFence::new(Arc::clone(&cx.disk)), LogTask::Open(task), now);
        }
    }

    /// Renames the directory of a deleted topic that has the new log's name, and creates the log.
    fn replace_stray_dir(&mut self, disk: &Arc<dyn Disk>, found: TopicId, now: Now) {
        let Some(task) = self.open_task(now) else { return };
        let name = TopicPartition::new(&*self.topic, self.id.partition);
        let stray = ReplicaDirName::suffixed(name, ReplicaDirKind::Stray, found.0);
        tracing::warn!(partition = self.name(), %stray, "renaming a directory that belongs to another topic id");

        let renamed = disk.rename(&task.partition_dir, &task.partition_dir.with_file_name(stray.as_str()));
        let created = renamed.map_err(OpenError::Storage).and_then(|()| task.create(Arc::clone(disk)));
        self.on_opened(disk, created, now);
    }

    /// Begins to use a log that was opened with the checkpoints in `open`, unless it must be quarantined.
    fn accept_log(&mut self, open: &OpenContext, opened: Opened, now: Monotonic) {
        let Opened { log, end_offset, report } = opened;

        // Scanned segments are normal after a crash; log only truncations and rebuilt files.
        if (RecoveryReport { segments_scanned: 0, ..report.clone() }) != RecoveryReport::default() {
            tracing::info!(partition = self.name(), %report, "log recovered after an unclean shutdown");
        }

        // If there are other replicas, they may have the records. So only the sole replica reports them as
        // lost.
        if report.lacks_synced_records {
            let partition = self.name();
            let recovery_point = open.recovery_point;
            let event = if self.replicas.is_none() {
                let cause = "the only replica has lost synced records";
                Some(LogEvent::LostRecords(self.failed_read(Some(end_offset), &cause)))
            } else {
                None
            };
            let event = event.as_ref().map(LogEvent::as_field);
            tracing::error!(event, partition, %end_offset, %recovery_point, "log has lost synced records");
        }

        mark_recovery(&report);
        self.note_condition(Self::condition_in(&report));
        self.set_evidence(Self::evidence_in(&report));
        if self.standing() != Standing::Serve {
            return;
        }

        // The job may have closed the log for a role that has changed since. It is then opened again.
        let Some(mut log) = log else { return };

        // Any loss is accepted from here on, so that a later change of the role does not close the log.
        self.set_evidence(Evidence::Intact);
        self.note_restored_log(&log);
        if let Some(offset) = self.cleaned_up_to {
            log.restore_cleaned_up_to(offset);
        }

        // Without a flush and a new checkpoint, another crash would make recovery scan these segments again.
        if report.segments_scanned > 1 {
            self.has_unflushed_recovery = true;
            self.request_flush(end_offset);
        }

        self.install_log(log, now);
        self.report_incomplete_restore();
    }

    /// Makes `log` the partition's open log, and brings the partition's offsets into its range.
    fn install_log(&mut self, mut log: Box<Log>, now: Monotonic) {
        log.set_nonblocking(true);
        log.set_config(Arc::clone(&self.topic_config.log));

        if log.log_end_offset() < self.high_watermark {
            self.note_condition(LogCondition::Unknown);
        }

        // After a failed truncation, the first segment may begin beyond the log's end.
        self.high_watermark = self.high_watermark.max(log.local_log_start_offset()).min(log.log_end_offset());
        // After a truncation, the copy of a move lacks the records that will get the removed offsets.
        self.copied_up_to = self.copied_up_to.map(|copied| copied.min(log.log_end_offset()));

        self.log = LogState::Open(log);
        self.restore_leadership(now);
    }

    /// Starts the job that `task` builds around the open log. Does nothing if no job may start.
    fn hand_over_log(&mut self, cx: &mut ShardContext, task: impl FnOnce(Box<Log>) -> LogTask, now: Now) {
        let LogState::Open(log) = &self.log else { return };
        if self.lacks_remote_storage() || !self.may_start_log_job(cx, now) {
            return;
        }

        // The checkpoint reports continue while the job has the log, so the partition keeps its offsets.
        self.cleaned_up_to = log.cleaner_checkpoint();
        let busy = LogState::Busy {
            partition_dir: log.dir().to_path_buf(),
            recovery_point: log.recovery_point_checkpoint(),
            log_start_offset: log.log_start_checkpoint(),
        };

        if let LogState::Open(log) = std::mem::replace(&mut self.log, busy) {
            self.start_log_job(cx, log.fence(), task(log), now);
        }
    }

    /// Returns `false` while the shard stops, and during the backoff after a failed job.
    fn may_start_log_job(&self, cx: &ShardContext, now: Now) -> bool {
        !cx.is_stopping && self.next_log_job <= now.mono
    }

    fn start_log_job(&mut self, cx: &mut ShardContext, fence: LogFence, task: LogTask, now: Now) {
        self.log_job = Some(fence.clone());
        let job = Box::new(self.new_log_job(fence, task, now));
        cx.rpc.push(ShardEffect::Run(Job::Log { partition: self.id, job }));
    }

    fn new_log_job(&self, fence: LogFence, task: LogTask, now: Now) -> LogJob {
        // The job for a coordinator's log syncs a truncation itself. Otherwise the next roll could need
        // another job for that sync, and the append of a coordinator cannot wait for a job. So does the job
        // of a follower's truncation: the batches that a power loss would bring back could win an election.
        let syncs_truncation = is_internal(&self.topic) || matches!(task, LogTask::Truncate(..));
        LogJob { fence, task, syncs_truncation, now: now.wall }
    }
}

/// Tells the simulator which rare steps a recovery has taken.
fn mark_recovery(report: &RecoveryReport) {
    if report.torn_tail.is_some() {
        reach("recovery truncates a torn tail");
    }
    if report.bytes_replayed > 0 {
        reach("recovery replays the journal");
    }
    if report.corruption.is_some() {
        reach("recovery truncates at corruption");
    }
    if report.epochs_rebuilt {
        reach("recovery rebuilds the leader epochs");
    }
    if report.started_over {
        reach("recovery restarts a log at its start offset");
    }
    if report.lacks_synced_records {
        reach("recovery misses synced records");
    }
}
