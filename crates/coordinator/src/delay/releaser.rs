//! The order of the loads, reads, commits and deletions of one partition of a delay topic.
//!
//! ```text
//!  open the log ─► wait for a record ─► fence ─► load ─► locate its epoch ─► read and commit
//!       ▲                                                                          │
//!       └─────────────────────────── back off ◄─────────── any failure ◄───────────┘
//! ```
//!
//! One pass is an *attempt*. The fence precedes the load, so that no former leader can commit a later
//! checkpoint. Only a checkpoint that is known to be committed allows a deletion.
//!
//! If a mirror or `ottla remote adopt` has written the checkpoint, a survey precedes the first commit.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
use ottla_protocol::record::queue_headers::DELAY_SOURCE;
use ottla_protocol::record::reader::{ReadError, RecordReader};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::deletions::Deletions;
use super::effects::{Conditions, Effect, Input, LogRange, ProducerLimits, Status, Transaction, Write};
use super::record::source_tag;
use super::survey::Survey;
use super::{Assignment, Backlog, Checkpoint, Release, Scheduler, Settings, StoredOffset, UnreadableBatch};

/// Time after a failure until the next attempt.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Time after a read without a result until the next.
const READ_BACKOFF: Duration = Duration::from_millis(500);
/// Time between two checks of a quota that is exceeded, or of a clock that is not trusted.
const HOLD_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum time between two polls. The wall clock may jump meanwhile.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Duration of a series of failures from which a survey skips a partition of the target. A repeated release
/// is better than none.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// The state machine that releases the records of one [`Assignment`].
#[derive(Debug)]
pub struct Releaser {
    assignment: Assignment,
    settings: Settings,
    stage: Stage,
    /// The effect with which the stage begins, until the host has taken it.
    queued: Option<Effect>,
    /// The last known log start offset.
    log_start: Offset,
    /// The limits of the last producer.
    limits: ProducerLimits,
    /// The last known stable end.
    stable_end: Offset,
    /// The offset of the read in flight. It is [`Offset::UNKNOWN`] for the effects of a survey.
    read: Option<Offset>,
    /// The end of the backoff after a read without a result.
    read_not_before: Monotonic,
    /// The transaction in flight.
    commit: Option<Commit>,
    deletions: Deletions,
    /// Number of attempts in the current series of failures, without the first.
    retry_count: u32,
    status: Status,
}

#[derive(Debug)]
enum Stage {
    /// The next attempt waits until this time, and for the read and the commit of the last. So no result is
    /// ever applied to another attempt.
    BackingOff(Monotonic),
    /// [`Effect::OpenLog`] is in flight.
    Opening,
    /// The log is open. The fence waits for a record, because an empty log needs no transactional id.
    AwaitingRecords,
    /// [`Effect::Fence`] is in flight.
    Fencing,
    /// [`Effect::Load`] is queued or in flight.
    Loading,
    /// [`Effect::Locate`] is queued or in flight, for the leader epoch of this checkpoint.
    Locating(Checkpoint),
    /// The scheduler waits for the end of the survey.
    Surveying(Box<Scheduler>, Box<Survey>),
    /// The scheduler decides about the reads and commits.
    Running(Box<Scheduler>),
}

/// The summary of a [`Release`].
#[derive(Clone, Copy, Debug)]
struct Commit {
    start: Offset,
    size: usize,
    released_count: u64,
    has_refused_records: bool,
}

impl Releaser {
    /// Creates a releaser that begins with the first poll.
    #[must_use]
    pub fn new(assignment: Assignment, settings: Settings) -> Self {
        Self {
            stage: Stage::BackingOff(Monotonic(0)),
            queued: None,
            log_start: Offset::ZERO,
            stable_end: Offset::ZERO,
            limits: ProducerLimits::of(&settings),
            read: None,
            read_not_before: Monotonic(0),
            commit: None,
            deletions: Deletions::new(assignment.retention),
            retry_count: 0,
            status: Status::default(),
            assignment,
            settings,
        }
    }

    /// Returns the state for reports. It is current once [`Self::poll_effect`] has returned `None`.
    #[must_use]
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// Returns `true` if every record of `range` is known to be released.
    #[must_use]
    pub fn has_released_all(&self, range: LogRange) -> bool {
        match &self.stage {
            Stage::Running(scheduler) => {
                self.commit.is_none()
                    && scheduler.backlog().count == 0
                    && scheduler.first_needed() >= range.stable_end
            }
            _ => range.start >= range.stable_end,
        }
    }

    /// Applies the current settings.
    pub fn set_settings(&mut self, settings: &Settings, now: Timestamp) {
        self.settings.clone_from(settings);
        if let Stage::Surveying(scheduler, _) | Stage::Running(scheduler) = &mut self.stage {
            scheduler.set_settings(settings.clone(), now);
        }
    }

    /// Returns the memory of large records beyond the partition's share of the cache, in bytes.
    #[must_use]
    pub fn excess_size(&self) -> usize {
        let mut size = self.commit.map_or(0, |commit| commit.size);
        if let Stage::Running(scheduler) = &self.stage {
            size += scheduler.size();
        }
        size.saturating_sub(self.settings.cache_size_max + 4 * self.settings.block_size)
    }

    /// Drops the cached records, because the host has no budget for [`Self::excess_size`].
    pub fn on_memory_shortage(&mut self, now: Monotonic) {
        if matches!(self.stage, Stage::Running(_)) {
            self.fail(
                "too many large records are due at once: raise ottla.delay.cache.bytes".to_owned(),
                now,
            );
        }
    }

    /// Returns the next effect. The host calls this until it returns `None`: after each result, after a
    /// change of the range, and after [`Self::poll_timeout`].
    pub fn poll_effect(&mut self, conditions: &Conditions) -> Option<Effect> {
        if let Some(range) = conditions.range {
            self.log_start = range.start;
            self.stable_end = range.stable_end;
        }

        // Deletions depend only on committed checkpoints, so they go on in every stage.
        if let Some(before) = self.deletions.poll(self.log_start, conditions.mono) {
            return Some(Effect::Delete(before));
        }

        match self.stage {
            Stage::BackingOff(until) => {
                if conditions.mono < until || self.read.is_some() || self.commit.is_some() {
                    return None;
                }
                self.stage = Stage::Opening;
                Some(Effect::OpenLog)
            }
            Stage::AwaitingRecords => self.maybe_fence(conditions.range?),
            Stage::Opening | Stage::Fencing | Stage::Loading | Stage::Locating(_) => self.queued.take(),
            Stage::Surveying(..) => self.poll_survey(conditions),
            Stage::Running(_) => self.poll_scheduler(conditions).unwrap_or_else(|error| {
                self.fail(error, conditions.mono);
                None
            }),
        }
    }

    /// Returns the time after which the host must poll again. It is positive, and at most a second.
    #[must_use]
    pub fn poll_timeout(&self, conditions: &Conditions) -> Duration {
        let now = conditions.wall.unchecked();

        // Work that is due already waits for a quota or for the clock, and no input reports the end of that
        // wait.
        let until = |at: Timestamp| {
            if at <= now { HOLD_INTERVAL } else { Duration::from_millis(at.0.abs_diff(now.0)) }
        };

        let timeout = match &self.stage {
            Stage::BackingOff(end) if conditions.mono < *end => end.since(conditions.mono),
            Stage::Running(scheduler) => {
                // A record that is too large for the cache is read only when it is due.
                let next_due = self.status.backlog.and_then(|backlog| backlog.next_due);
                scheduler.next_release().into_iter().chain(next_due).min().map_or(POLL_INTERVAL_MAX, until)
            }
            _ => POLL_INTERVAL_MAX,
        };
        timeout.min(POLL_INTERVAL_MAX)
    }

    /// Handles the result of an effect.
    pub fn handle(&mut self, input: Input, now: Now) {
        let handled = match input {
            Input::Opened(result) => result.map(|()| self.on_opened()),
            Input::Fenced(result) => result.map(|()| self.on_fenced()),
            Input::Loaded(result) => result.and_then(|stored| self.on_loaded(stored.as_ref())),
            Input::Located(result) => result.and_then(|response| self.on_located(&response)),
            Input::Searched(first) => {
                self.read.take().expect("a search is in flight");
                let Stage::Surveying(_, survey) = &mut self.stage else { panic!("only a survey searches") };
                survey.on_searched(first);
                Ok(())
            }
            Input::ReadFailed(error) => {
                self.read.take().expect("a read is in flight");
                Err(error)
            }
            Input::Committed(result) => {
                let commit = self.commit.take().expect("a commit is in flight");
                result.map(|()| self.on_committed(commit, now))
            }
            Input::Deleted => {
                self.deletions.on_finished(now.mono);
                Ok(())
            }
        };

        if let Err(error) = handled {
            self.fail(error, now.mono);
        }
    }

    /// Handles the response to [`Effect::Read`]. This decompresses batches, so it may need a job. The bound
    /// of `reader` must be at most `DELAYED_BATCH_SIZE_MAX`.
    ///
    /// Returns the batch that has ended the attempt, if there is one. The status reports it too.
    pub fn on_read(
        &mut self,
        data: &PartitionData,
        reader: &RecordReader,
        now: Now,
    ) -> Option<UnreadableBatch> {
        let offset = self.read.take().expect("a read is in flight");
        if matches!(self.stage, Stage::Surveying(..)) {
            self.on_survey_read(data, reader, now.mono);
            return None;
        }

        let Stage::Running(scheduler) = &mut self.stage else { return None };
        if let Err(error) = check(data.error_code, "read the delay topic") {
            self.fail(error, now.mono);
            return None;
        }

        let has_batches = data.records.as_ref().is_some_and(|batches| !batches.is_empty());
        let has_read = scheduler.on_read(offset, data, reader, now.wall);
        match has_read {
            Ok(true) => {}
            Ok(false) if has_batches => self.on_reader_busy(now.mono),
            Ok(false) => self.read_not_before = now.mono + READ_BACKOFF,
            Err(error) => self.fail(error.to_string(), now.mono),
        }
        has_read.err()
    }

    /// Ends an [`Effect::Read`] whose response cannot be decompressed now, for lack of memory. The attempt
    /// continues, because a new one would have to read everything again.
    pub fn on_reader_busy(&mut self, now: Monotonic) {
        self.read = None;
        self.read_not_before = now + READ_BACKOFF;
        self.status.fail(ReadError::Busy.to_string(), now);
    }

    fn on_opened(&mut self) {
        assert!(matches!(self.stage, Stage::Opening));
        self.stage = Stage::AwaitingRecords;
    }

    /// Starts the fence if the log has records. Otherwise nothing is pending, and earlier failures no longer
    /// matter.
    fn maybe_fence(&mut self, range: LogRange) -> Option<Effect> {
        if range.start >= range.stable_end {
            self.status.backlog = Some(Backlog::default());
            self.status.has_unreadable_checkpoint = false;
            self.status.failure = None;
            return None;
        }

        self.stage = Stage::Fencing;
        self.limits = ProducerLimits::of(&self.settings);
        Some(Effect::Fence(self.limits))
    }

    fn on_fenced(&mut self) {
        assert!(matches!(self.stage, Stage::Fencing));
        self.stage = Stage::Loading;
        self.queued = Some(Effect::Load);
    }

    fn on_loaded(&mut self, stored: Option<&StoredOffset>) -> Result<(), String> {
        assert!(matches!(self.stage, Stage::Loading));

        let loaded = Checkpoint::load(self.assignment.id.topic_id, stored);
        self.status.has_unreadable_checkpoint = loaded.is_err();
        if loaded.is_err() {
            self.status.backlog = None;
        }
        let checkpoint = loaded.map_err(|error| error.to_string())?;

        // Without a leader epoch there is nothing to look up, and the checkpoint counts in full.
        if checkpoint.leader_epoch == LeaderEpoch::UNKNOWN {
            self.start_scheduler(checkpoint, Offset(i64::MAX));
            return Ok(());
        }

        // The log may have lost records that the checkpoint covers, and have new ones at their offsets.
        let partition = OffsetForLeaderPartition {
            partition: self.assignment.id.partition,
            current_leader_epoch: self.assignment.leader_epoch.0,
            leader_epoch: checkpoint.leader_epoch.0,
        };
        let topic = OffsetForLeaderTopic {
            topic: self.assignment.name.topic.to_string(),
            partitions: vec![partition],
        };

        self.stage = Stage::Locating(checkpoint);
        self.queued =
            Some(Effect::Locate(OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![topic] }));
        Ok(())
    }

    fn on_located(&mut self, response: &OffsetForLeaderEpochResponse) -> Result<(), String> {
        let Stage::Locating(checkpoint) = &self.stage else { panic!("no checkpoint is being located") };

        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or("cannot look up the checkpoint: the response is empty")?;
        check(found.error_code, "look up the checkpoint")?;
        if found.end_offset < 0 {
            let epoch = checkpoint.leader_epoch;
            return Err(format!(
                "the checkpoint is from the leader epoch {epoch}, which this log has not reached"
            ));
        }

        self.start_scheduler(checkpoint.clone(), Offset(found.end_offset));
        Ok(())
    }

    /// Starts the scheduler, after a survey if the checkpoint has inherited records. `epoch_end` is the end
    /// offset of the checkpoint's leader epoch.
    fn start_scheduler(&mut self, mut checkpoint: Checkpoint, epoch_end: Offset) {
        if let Some(inherited) = &mut checkpoint.inherited {
            inherited.end = inherited.end.min(self.stable_end);
        }

        let scheduler =
            Box::new(Scheduler::new(checkpoint, self.log_start, epoch_end, self.settings.clone()));
        self.deletions.committed_start = scheduler.first_needed();
        self.stage = match Survey::new(&self.assignment.name.topic, &scheduler.checkpoint, &self.settings) {
            Some(survey) => Stage::Surveying(scheduler, Box::new(survey)),
            None => Stage::Running(scheduler),
        };
    }

    fn poll_survey(&mut self, conditions: &Conditions) -> Option<Effect> {
        let Stage::Surveying(_, survey) = &self.stage else { return None };
        if self.read.is_some() || conditions.mono < self.read_not_before {
            return None;
        }
        if let Some(effect) = survey.next_effect(self.settings.block_size) {
            self.read = Some(Offset::UNKNOWN);
            return Some(effect);
        }

        // The survey has ended. `Stage::Opening` only fills in while the scheduler is moved out.
        if let Stage::Surveying(mut scheduler, survey) = std::mem::replace(&mut self.stage, Stage::Opening) {
            scheduler.source_copies = survey.copies;
            self.stage = Stage::Running(scheduler);
        }
        self.poll_effect(conditions)
    }

    fn on_survey_read(&mut self, data: &PartitionData, reader: &RecordReader, now: Monotonic) {
        const WHAT: &str = "search for the releases from before the promotion or restore";
        let Stage::Surveying(_, survey) = &mut self.stage else { return };

        let has_read = check(data.error_code, WHAT)
            .and_then(|()| survey.on_read(data, reader).map_err(|error| format!("cannot {WHAT}: {error}")));
        match has_read {
            Ok(true) => {}
            Ok(false) if survey.is_in_target() => self.fail(format!("cannot {WHAT} now"), now),
            Ok(false) => self.read_not_before = now + READ_BACKOFF,
            Err(error) => self.fail(error, now),
        }
    }

    /// Returns the next commit or read, or else updates the status. Errors: a new attempt is needed.
    fn poll_scheduler(&mut self, conditions: &Conditions) -> Result<Option<Effect>, String> {
        let Stage::Running(scheduler) = &mut self.stage else { return Ok(None) };
        let now = conditions.wall.unchecked();

        // The producer was started for the old limits, and the scheduler may count on records that are gone.
        if self.limits != ProducerLimits::of(&self.settings) {
            return Err("the size limit of a topic has changed".to_owned());
        }
        if self.log_start > scheduler.first_needed() {
            return Err(format!("a command has deleted records before {}", self.log_start));
        }

        // The scheduler assumes that releases are committed in order, so only one is in flight.
        if self.commit.is_none()
            && !conditions.is_quota_exceeded
            && let Some(release) = scheduler.take_release(conditions.wall)
        {
            return Ok(Some(self.start_commit(release)));
        }

        let next_read = conditions.range.and_then(|range| {
            scheduler.set_stable_end(range.stable_end);
            scheduler.next_read(now)
        });
        if self.read.is_none()
            && self.read_not_before <= conditions.mono
            && let Some(offset) = next_read
        {
            self.read = Some(offset);
            return Ok(Some(Effect::Read { offset, size: self.settings.block_size }));
        }

        let has_release = scheduler.next_release().is_some_and(|at| at <= now);
        self.status.backlog = Some(scheduler.backlog());
        self.status.is_throttled = has_release && conditions.is_quota_exceeded;

        // With nothing left to do, no commit will come to end a series of failures.
        let has_read_all = conditions.range.is_some() && next_read.is_none();
        if let Some(blocker) = scheduler.blocker(now) {
            self.status.fail(blocker.to_string(), conditions.mono);
        } else if has_read_all && !has_release && self.commit.is_none() {
            self.status.failure = None;
        }
        Ok(None)
    }

    fn start_commit(&mut self, mut release: Release) -> Effect {
        debug_assert!(self.commit.is_none(), "only one transaction is in flight");
        self.commit = Some(Commit {
            start: release.checkpoint.start,
            size: release.size,
            released_count: release.due.len() as u64,
            has_refused_records: release.refused_count > 0,
        });

        // An origin names no topic. So if the target has several delay topics, each copy gets a tag of its
        // own.
        let Assignment { id, name, target, .. } = &self.assignment;
        if self.settings.target.is_shared {
            let tag = source_tag(&name.topic);
            for (_, copy) in &mut release.due {
                // A promotion recognizes a release by its last header, the origin.
                let origin_index = copy.headers.len() - 1;
                copy.headers.insert(origin_index, (DELAY_SOURCE.to_owned(), Some(tag.clone())));
            }
        }

        let forwarded = release.forwarded.into_iter().map(|copy| (id.partition, copy));
        Effect::Commit(Transaction {
            offset: release.checkpoint.to_stored(id.topic_id),
            writes: [
                Write { topic: Arc::clone(&name.topic), copies: forwarded.collect() },
                Write { topic: Arc::clone(target), copies: release.due },
            ],
            compression: release.compression,
        })
    }

    fn on_committed(&mut self, commit: Commit, now: Now) {
        self.deletions.committed_start = commit.start;
        self.status.released_count += commit.released_count;
        if commit.has_refused_records {
            self.status.refused_at = Some(now.mono);
        }

        if let Stage::Running(scheduler) = &self.stage
            && scheduler.blocker(now.wall).is_none()
        {
            self.status.failure = None;
        }
    }

    /// Ends the attempt, and schedules the next one. If only a survey's read of the target has failed, the
    /// attempt continues: the read is repeated, or after [`SURVEY_TIMEOUT`] that partition is skipped.
    fn fail(&mut self, error: String, now: Monotonic) {
        if let Stage::Surveying(_, survey) = &mut self.stage
            && survey.is_in_target()
        {
            if self.status.failure.as_ref().is_some_and(|(since, _)| now.since(*since) >= SURVEY_TIMEOUT) {
                survey.end_partition();
            }
            self.read_not_before = now + READ_BACKOFF;
            self.status.fail(error, now);
            return;
        }

        self.retry_count = if self.status.failure.is_some() { self.retry_count.saturating_add(1) } else { 0 };
        self.status.is_throttled = false;
        self.status.fail(error, now);
        self.stage = Stage::BackingOff(now + BACKOFF.delay(self.retry_count));
    }
}

/// Converts an error code into the clause "cannot `what`: ...".
fn check(code: i16, what: &str) -> Result<(), String> {
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(()),
        error => Err(format!("cannot {what}: {}", error.message().trim_end_matches('.'))),
    }
}
