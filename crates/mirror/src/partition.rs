//! One mirrored partition. It deals with three parties, each with at most one call in flight:
//!
//! * the coordinator, which loads and saves its [`PartitionState`] (this file);
//! * the source, whose log it checks and then fetches (`source`);
//! * its shard, which appends the fetched chunks (`log`).
//!
//! After any error, it starts a new *pass*, which checks the source's log again.

mod compaction;
mod log;
mod source;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::mirrors::MirrorState;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use ottla_protocol::mirror::MirrorPosition;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};

pub(crate) use self::compaction::AuditNeed;
use self::compaction::{AuditErrors, Reading};
use self::log::Running;
use self::source::Step;
pub(crate) use self::source::{Fault, Leader, Lookup, SourceNeed};
use crate::assignment::Assignment;
use crate::audit::Aborts;
use crate::batches::Chunk;
use crate::state::{self, Failure, FailureKind, PartitionState, Version};

/// The pause after a first error. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// Time for which errors last before they are reported. A change of a leader causes a few.
const ERROR_TIME_MIN: Duration = Duration::from_secs(3);
/// Maximum age in milliseconds of the saved [`PartitionState::complete_at`].
const COMPLETE_AT_AGE_MAX_MS: i64 = 300_000;
/// Minimum time in milliseconds between two marks. A *mark* is a high watermark of the source with the time
/// at which it was seen. Once the log reaches that offset, the copy is complete up to that time.
const MARK_INTERVAL_MS: i64 = 1_000;
/// Maximum number of marks that a partition keeps.
const MARKS_MAX: usize = 64;

/// The progress of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The local partition.
    pub id: PartitionId,
    /// The name of the mirror topic.
    pub topic: Arc<str>,
    /// The state in the topic's configs, which all its partitions share.
    pub state: MirrorState,
    /// The end of the records that are copied and committed, if it is known.
    pub committed_end: Option<Offset>,
    /// The source's high watermark in its last response to this leader.
    pub source_end: Option<Offset>,
    /// The last time at which the source had no record that the copy lacks.
    pub complete_at: Option<Timestamp>,
    /// `true` if the source responds, has no record that is not appended, and no audit is due.
    pub is_caught_up: bool,
    /// `true` if the copy has an open transaction.
    pub has_open_transaction: bool,
    /// The reason why the partition is no longer mirrored.
    pub failure: Option<Failure>,
    /// The last error of a series that has lasted for some seconds. The partition keeps trying.
    pub error: Option<String>,
}

/// The request that a partition needs from the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreNeed {
    Load,
    Save,
}

/// The saved state, and the changes since.
#[derive(Debug, Default)]
struct Stored {
    state: PartitionState,
    /// The version of the last load or save.
    version: Version,
    /// Number of changes of `state` since it was loaded.
    change_count: u64,
    /// The `change_count` that the last successful save included. It is at most `change_count`.
    saved_count: u64,
    /// The value that `saved_count` must reach before the next append. It is at most `change_count`.
    awaited_count: u64,
}

/// The errors since a partition last made progress.
#[derive(Debug)]
struct ErrorSeries {
    /// Number of errors, which determines the next pause.
    count: u32,
    /// The time of the first error.
    since: Monotonic,
    last_reason: String,
}

/// The state machine of one mirrored partition on its local leader.
#[derive(Debug)]
pub(crate) struct Partition {
    assignment: Assignment,
    /// A number that distinguishes this value from earlier ones for the same partition.
    instance: u64,
    /// Number of passes that have ended, modulo 2^24.
    pass_count: u32,
    /// `None` until it is loaded.
    stored: Option<Stored>,
    /// The `change_count` of the request to the coordinator that is in flight.
    storing: Option<u64>,
    /// `None` until the shard has described the log.
    position: Option<MirrorPosition>,
    /// The header of the log's last batch, if it is known. Each pass compares it with the source's.
    last_batch: Option<BatchHeader>,
    /// Set if `last_batch` is needed, and only in remote storage. The next append clears it.
    reads_remote_batch: bool,
    /// The operation that the shard is performing.
    running: Option<Running>,
    /// The time of the last result from the shard.
    described_at: Monotonic,
    /// The fetched chunks that wait for their append.
    pending: VecDeque<Chunk>,
    /// The sum of the sizes of `pending`, in bytes.
    pending_size: usize,
    /// The time since which the first of `pending` has waited.
    waiting_since: Monotonic,
    /// The end offset and the size of each append that is not committed.
    uncommitted: VecDeque<(Offset, usize)>,
    step: Step,
    /// The fetch offset and the source's epoch of the last `OFFSET_OUT_OF_RANGE`.
    out_of_range: Option<(Offset, LeaderEpoch)>,
    /// The time since which the source has denied having the partition.
    missing_since: Option<Monotonic>,
    /// The source's log start offset in this pass.
    source_start: Offset,
    /// The source's last high watermark, and the time at which it was seen.
    source_end: Option<(Offset, Timestamp)>,
    /// Earlier values of `source_end` that the log has not reached, oldest first.
    marks: VecDeque<(Offset, Timestamp)>,
    /// The last time at which the source had no record that the copy lacks. The saved value may be older.
    complete_at: Option<Timestamp>,
    /// The last reading of the source's configs since the topic was resumed.
    reading: Option<Reading>,
    /// The source's leader epoch in which compaction gaps need no further audit.
    audited_epoch: Option<LeaderEpoch>,
    /// The markers for the gaps of the `audited_epoch`.
    aborts: Aborts,
    audit_errors: Option<AuditErrors>,
    errors: Option<ErrorSeries>,
    /// The end of the current pause. Before it, no pass, operation, load or save begins.
    retry_at: Monotonic,
    /// The time that [`Self::take_timer`] last returned.
    timer_at: Monotonic,
}

impl Partition {
    pub fn new(assignment: Assignment, instance: u64) -> Self {
        Self {
            assignment,
            instance,
            pass_count: 0,
            stored: None,
            storing: None,
            position: None,
            last_batch: None,
            reads_remote_batch: false,
            running: None,
            described_at: Monotonic(0),
            pending: VecDeque::new(),
            pending_size: 0,
            waiting_since: Monotonic(0),
            uncommitted: VecDeque::new(),
            step: Step::Idle,
            out_of_range: None,
            missing_since: None,
            source_start: Offset::ZERO,
            source_end: None,
            marks: VecDeque::new(),
            complete_at: None,
            reading: None,
            audited_epoch: None,
            aborts: Aborts::default(),
            audit_errors: None,
            errors: None,
            retry_at: Monotonic(0),
            timer_at: Monotonic(0),
        }
    }

    pub const fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    pub const fn instance(&self) -> u64 {
        self.instance
    }

    /// Returns the number of the current pass, which no other instance has.
    pub fn pass(&self) -> u64 {
        self.instance << 24 ^ u64::from(self.pass_count)
    }

    pub const fn pending_size(&self) -> usize {
        self.pending_size
    }

    /// Applies changed configs. A new state or attempt discards the fetched chunks and the past errors.
    pub fn reassign(&mut self, assignment: Assignment) {
        if (assignment.state, assignment.attempt) != (self.assignment.state, self.assignment.attempt) {
            self.drop_pending();
            self.errors = None;
            self.retry_at = Monotonic(0);
            self.out_of_range = None;
            self.missing_since = None;
            self.reading = None;
            self.audited_epoch = None;
            self.audit_errors = None;
        }
        self.assignment = assignment;
    }

    pub fn status(&self, now: Now) -> PartitionStatus {
        let lasting = self.errors.as_ref().filter(|errors| now.mono.since(errors.since) >= ERROR_TIME_MIN);
        let source_end = self.source_end.map(|(end, _)| end);
        let has_fetched = matches!(&self.step, Step::Fetching(fetching) if fetching.has_fetched);
        let has_reached_end =
            self.position.zip(source_end).is_some_and(|(position, end)| position.log_end >= end);

        PartitionStatus {
            id: self.assignment.id,
            topic: Arc::clone(&self.assignment.topic),
            state: self.assignment.state,
            committed_end: self.position.map(|position| position.committed_end),
            source_end,
            complete_at: self.complete_at,
            is_caught_up: has_fetched && has_reached_end && !self.has_unaudited_gap(),
            has_open_transaction: self.position.is_some_and(|position| position.first_open_offset.is_some()),
            failure: self.failure().cloned(),
            error: lasting.map(|errors| errors.last_reason.clone()).or_else(|| self.lasting_audit_error()),
        }
    }

    /// Returns the time at which the partition needs a visit, unless an earlier one is scheduled.
    pub fn take_timer(&mut self, now: Monotonic) -> Option<Monotonic> {
        let at = if self.retry_at > now { self.retry_at } else { self.next_describe()? };
        let is_scheduled = now < self.timer_at && self.timer_at <= at;
        if is_scheduled {
            return None;
        }

        self.timer_at = at;
        Some(at)
    }

    /// Returns the request to send to the coordinator, unless one is in flight or the partition pauses.
    pub fn store_need(&self, now: Monotonic) -> Option<StoreNeed> {
        if self.storing.is_some() || self.retry_at > now {
            return None;
        }

        match &self.stored {
            None => Some(StoreNeed::Load),
            Some(stored) => (stored.saved_count < stored.change_count).then_some(StoreNeed::Save),
        }
    }

    /// Begins the request for the [`Self::store_need`]. Returns the entry of a save.
    pub fn begin_store(&mut self, now: Monotonic) -> Option<OffsetCommitRequestPartition> {
        self.storing = Some(self.stored.as_ref().map_or(0, |stored| stored.change_count));
        let stored = self.stored.as_mut()?;

        // Every request gets a new version, even a retry. A request that has timed out may still arrive, and
        // the coordinator must then reject it as the older one.
        stored.version = stored.version.next(self.assignment.leader_epoch, now);
        Some(state::entry(self.assignment.id.partition, &stored.state, stored.version))
    }

    pub fn on_loaded(&mut self, state: PartitionState, version: Version) {
        self.storing = None;
        self.complete_at = self.complete_at.max(state.complete_at.map(Timestamp));
        self.stored = Some(Stored { state, version, ..Stored::default() });

        // The failure of an unreadable state becomes one of this attempt, so that the operator can resume.
        if let Some(failure) =
            self.failure().filter(|failure| failure.attempt == state::EVERY_ATTEMPT).cloned()
        {
            self.fail(failure.kind, &failure.detail);
        }
        self.clear_errors_if_idle();
    }

    pub fn on_saved(&mut self, code: ErrorCode, now: Now) {
        match (code, self.stored.as_mut().zip(self.storing)) {
            (ErrorCode::NONE, Some((stored, count))) => {
                debug_assert!(count <= stored.change_count, "a save includes only past changes");
                stored.saved_count = count;
                self.storing = None;
                self.clear_errors_if_idle();
            }
            (ErrorCode::FENCED_LEADER_EPOCH, _) => {
                // The coordinator has a later leader epoch or version, so the state must be loaded again.
                self.stored = None;
                self.drop_pending();
                self.on_store_failed(code.name(), now);
            }
            _ => self.on_store_failed(code.name(), now),
        }
    }

    pub fn on_store_failed(&mut self, reason: &str, now: Now) {
        reach("a mirror's checkpoint fails");
        self.storing = None;
        self.back_off(&format!("cannot use the mirror's state in __consumer_offsets: {reason}"), now);
    }

    /// Returns the failure that stops the current attempt.
    fn failure(&self) -> Option<&Failure> {
        let failure = self.stored.as_ref()?.state.failure.as_ref();
        failure.filter(|failure| failure.attempt >= self.assignment.attempt)
    }

    /// Returns the failure after which the operator has allowed to continue with a loss.
    fn waived_failure(&self) -> Option<&Failure> {
        let failure = self.stored.as_ref()?.state.failure.as_ref();
        failure.filter(|failure| self.assignment.skips_gap && failure.kind.is_skippable())
    }

    /// Records a waived failure for the promotion. The next append waits until that is saved.
    fn note_skipped_failure(&mut self) {
        let Some(&Failure { kind, offset, .. }) = self.waived_failure() else { return };
        if self.stored.as_ref().is_some_and(|stored| stored.state.skipped.contains(&(kind, offset))) {
            return;
        }

        self.change_state(|state| {
            state.skipped.retain(|(known, _)| *known != kind);
            state.skipped.push((kind, offset));
        });
        self.await_save();
    }

    /// Returns `true` unless the partition is paused, stopping or failed, or its state is unknown.
    pub fn is_active(&self) -> bool {
        self.assignment.state == MirrorState::Mirroring && self.stored.is_some() && self.failure().is_none()
    }

    /// Returns `true` if the end of the log is known, and no append is about to move it.
    fn is_settled(&self) -> bool {
        self.position.is_some()
            && self.pending.is_empty()
            && !matches!(self.running, Some(Running::Append(..)))
    }

    fn log_end(&self) -> Offset {
        self.position.map_or(Offset::ZERO, |position| position.log_end)
    }

    /// Returns the source's epoch of the log's last record, if the state has it.
    fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.stored.as_ref()?.state.epoch_at(self.log_end().plus(-1))
    }

    /// Changes the state, if it is loaded, and makes a save due. It also stores the current `complete_at`.
    fn change_state(&mut self, change: impl FnOnce(&mut PartitionState)) {
        if let Some(stored) = &mut self.stored {
            change(&mut stored.state);
            stored.state.complete_at = self.complete_at.map(|at| at.0);
            stored.change_count += 1;
        }
    }

    /// Records the source's epoch at `offset`. The next append waits until that is saved.
    fn note_epoch(&mut self, epoch: LeaderEpoch, offset: Offset) {
        if self.stored.as_mut().is_some_and(|stored| stored.state.note_epoch(epoch, offset)) {
            self.change_state(|_| {});
            self.await_save();
        }
    }

    /// Makes the next append wait until the state is saved.
    fn await_save(&mut self) {
        if let Some(stored) = &mut self.stored {
            stored.awaited_count = stored.change_count;
        }
    }

    fn first_offset(&self) -> Offset {
        Offset(self.stored.as_ref().map_or(0, |stored| stored.state.first_offset))
    }

    /// Stops mirroring until the operator begins another attempt, and records the reason in the state.
    fn fail(&mut self, kind: FailureKind, detail: &str) {
        let offset = self.log_end().0;
        let attempt = self.assignment.attempt;
        self.change_state(|state| {
            state.failure = Some(Failure { kind, detail: state::bounded(detail), offset, attempt })
        });
        self.drop_pending();
        self.errors = None;
    }

    /// Starts a new pass. The chunks that were fetched are still appended.
    pub fn start_over(&mut self) {
        reach("a mirrored partition starts over");
        self.pass_count = self.pass_count.wrapping_add(1) % (1 << 24);
        self.step = Step::Idle;
        self.source_start = Offset::ZERO;
    }

    /// Records the epoch of the source's leader whose log continues the copy, or that none is known.
    fn set_confirmed_epoch(&mut self, source_epoch: Option<LeaderEpoch>) {
        let confirmation = source_epoch.map(|epoch| state::Confirmation {
            source_epoch: epoch.0,
            leader_epoch: self.assignment.leader_epoch.0,
            attempt: self.assignment.attempt,
        });
        if self.stored.as_ref().is_some_and(|stored| stored.state.confirmation != confirmation) {
            self.change_state(|state| state.confirmation = confirmation);
        }
    }

    /// Discards the chunks that are not appended, withdraws the confirmation, and starts a new pass.
    fn drop_pending(&mut self) {
        self.set_confirmed_epoch(None);
        self.pending = VecDeque::new();
        self.pending_size = 0;
        self.start_over();
    }

    /// Adds an error to the current series, and pauses for a time that grows with the series.
    fn back_off(&mut self, reason: &str, now: Now) {
        let count = self.errors.as_ref().map_or(0, |errors| errors.count);
        let since = self.errors.as_ref().map_or(now.mono, |errors| errors.since);
        self.retry_at = now.mono + ExponentialBackoff::new(BACKOFF_MIN, BACKOFF_MAX).delay(count);
        self.errors =
            Some(ErrorSeries { count: count.saturating_add(1), since, last_reason: state::bounded(reason) });
    }

    /// Ends the series of errors after a successful load or save, unless the partition is active and has yet
    /// to reach the fetches of its pass. In that case, a later fetch or append ends the series.
    fn clear_errors_if_idle(&mut self) {
        if !self.is_active() || matches!(self.step, Step::Fetching(_)) {
            self.errors = None;
        }
    }

    /// Records the source's high watermark.
    fn mark(&mut self, end: Offset, now: Timestamp) {
        self.source_end = Some((end, now));
        if self.marks.back().is_none_or(|(_, at)| now.0 - at.0 >= MARK_INTERVAL_MS) {
            if self.marks.len() == MARKS_MAX {
                // Drop every second mark, but keep the oldest. So the marks cover any lag, at a coarser
                // resolution.
                self.marks = self.marks.iter().copied().step_by(2).collect();
            }
            self.marks.push_back((end, now));
        }
    }

    /// Updates the time up to which the copy is complete, and saves it from time to time.
    fn advance_complete_at(&mut self) {
        let end = self.log_end();
        while let Some((_, at)) = self.marks.pop_front_if(|(mark, _)| *mark <= end) {
            self.complete_at = Some(at);
        }

        let Some(state) = self.stored.as_ref().map(|stored| &stored.state) else { return };
        let caught_up_at = self.source_end.filter(|(mark, _)| *mark <= end).map(|(_, at)| at);
        self.complete_at = caught_up_at.or(self.complete_at);

        // The next leader fails a compacted partition if the saved time is older than the source's
        // `delete.retention.ms`. So the time is saved once it is a quarter of that behind.
        let age_max = self.tombstone_retention_ms().map_or(i64::MAX, |ms| ms / 4);
        let age = self.complete_at.map_or(0, |at| at.0.saturating_sub(state.complete_at.unwrap_or(0)));

        // The failure of an earlier attempt is forgotten once the copy is complete. But `Unverifiable` is
        // kept until the log has a new batch: `--skip-gap` waives only a stored failure, so without it the
        // next pass would fail at the same last batch again.
        let is_over = |failure: &Failure| failure.kind != FailureKind::Unverifiable || failure.offset < end.0;
        let is_complete = caught_up_at.is_some() && !state.has_unaudited_gap;
        if is_complete && self.is_active() && state.failure.as_ref().is_some_and(is_over) {
            self.change_state(|state| state.failure = None);
        } else if age > age_max.clamp(MARK_INTERVAL_MS, COMPLETE_AT_AGE_MAX_MS) {
            // Any change saves `complete_at`.
            self.change_state(|_| {});
        }
    }
}
