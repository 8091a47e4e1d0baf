//! Acknowledgement and release of acquired records, and expiry of acquisition locks.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::DeadLetterCause;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use super::batch::{InFlightBatch, RecordState, Run, Transition};
use super::{Limits, SharePartition, Write, WriteToken};
use crate::share_state::StateBatch;

/// Time after which the expiry of a lock is written again, if it must be persisted.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The acknowledgement type for a range of records. Source: Kafka `AcknowledgeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The log has no record at these offsets.
    Gap,
    /// The records were processed successfully.
    Accept,
    /// The records are to be delivered again.
    Release,
    /// The records cannot be processed, and must not be delivered again.
    Reject,
    /// The acquisition lock is to be renewed.
    Renew,
}

impl Acknowledgement {
    /// Returns the type with this id on the wire.
    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Gap),
            1 => Some(Self::Accept),
            2 => Some(Self::Release),
            3 => Some(Self::Reject),
            4 => Some(Self::Renew),
            _ => None,
        }
    }
}

/// The result of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The share coordinator has committed the write.
    Written,
    /// The write failed, or its result is unknown.
    Failed,
}

/// The reason why an acknowledgement is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// The records are not currently acquired by this member, or another acknowledgement of them is in
    /// flight.
    RecordState(&'static str),
    /// The offsets are after the last acquired record.
    Request(&'static str),
}

impl AcknowledgeError {
    /// Returns the error code on the wire.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::RecordState(_) => ErrorCode::INVALID_RECORD_STATE,
            Self::Request(_) => ErrorCode::INVALID_REQUEST,
        }
    }

    /// Returns the error message for the client.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::RecordState(text) | Self::Request(text) => text,
        }
    }
}

impl SharePartition {
    /// Applies a member's acknowledgements atomically. Each has a first and a last offset. They take effect
    /// when the returned write completes; `None` means that nothing needs to be written.
    ///
    /// Errors: one of the ranges cannot be acknowledged. The others are then rolled back.
    /// Source: Kafka `SharePartition.acknowledge`.
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[(Offset, Offset, Acknowledgement)],
        now: Monotonic,
    ) -> Result<Option<Write>, AcknowledgeError> {
        // All transitions get the token of the write that is made at the end. So a failure can roll them back
        // as if that write had failed.
        let write = WriteToken(self.write_count);
        let mut changed = Vec::new();
        for (first, last, acknowledgement) in acknowledgements {
            let range =
                AcknowledgedRange { member, first: *first, last: *last, acknowledgement: *acknowledgement };
            if let Err(error) = self.acknowledge_range(&range, write, now, &mut changed) {
                self.complete_transitions(write, WriteOutcome::Failed, now);
                return Err(error);
            }
        }
        Ok(self.write(changed))
    }

    /// Starts the transitions of one range, which complete with `write`, and adds the states to persist to
    /// `changed`. After an error, the caller must roll back the transitions that have begun.
    fn acknowledge_range(
        &mut self,
        range: &AcknowledgedRange<'_>,
        write: WriteToken,
        now: Monotonic,
        changed: &mut Vec<StateBatch>,
    ) -> Result<(), AcknowledgeError> {
        // Records before the start offset are complete or deleted, so their acknowledgement changes nothing.
        if range.last < self.start_offset {
            return Ok(());
        }
        let first = range.first.max(self.start_offset);

        // Both ends of the range must be in flight.
        let (key, _) = self.floor(first).ok_or(AcknowledgeError::RecordState(
            "Batch record not found. The request batch offsets are not found in the cache.",
        ))?;
        let keys = self.keys(key, range.last);
        let last_in_flight = keys.last().and_then(|key| self.batches.get(key)).map(InFlightBatch::last);
        if last_in_flight.is_none_or(|last| last < first) {
            return Err(AcknowledgeError::Request(
                "Batch record not found. The first offset in request is past acquired records.",
            ));
        }
        if last_in_flight.is_some_and(|last| last < range.last) {
            return Err(AcknowledgeError::Request(
                "Batch record not found. The last offset in request is past acquired records.",
            ));
        }

        let locked_until = now + self.limits.lock_duration;
        for key in keys {
            let Some(batch) = self.batches.get_mut(&key) else { continue };
            let is_whole = key >= first && batch.last() <= range.last;
            for run in batch.split_range(first, range.last) {
                range.check(run, &self.limits)?;

                let state = match range.acknowledgement {
                    // A renewal only extends the lock, which is not persisted. So it needs no write.
                    Acknowledgement::Renew => {
                        run.locked_until = locked_until;
                        continue;
                    }
                    Acknowledgement::Accept => RecordState::Acknowledged,
                    Acknowledgement::Release => run.released(&self.limits),
                    Acknowledgement::Reject => {
                        RecordState::undeliverable(DeadLetterCause::Rejected, &self.limits)
                    }
                    Acknowledgement::Gap => RecordState::Archived,
                };

                run.begin(state, write);
                self.events.backed_off += run.back_off(self.limits.backoff, now);
                changed.push(run.to_state());
                if state.is_terminal() {
                    self.complete_count += super::count(run.first, run.last);
                }
            }

            batch.is_divided |= !is_whole;
            batch.coalesce();
        }

        if range.acknowledgement == Acknowledgement::Renew {
            self.deadline = self.deadline.min(locked_until);
        }
        Ok(())
    }

    /// Releases the records of a member that has left. They become available, or archived if they have
    /// reached the delivery limit.
    /// Source: Kafka `SharePartition.releaseAcquiredRecords`.
    pub fn release(&mut self, member: &str) -> Option<Write> {
        let write = WriteToken(self.write_count);
        let is_match = |run: &Run| run.holder.as_ref().is_some_and(|holder| **holder == *member);
        let changed = self.release_runs(Some(write), None, |run| run.transition.is_none() && is_match(run));
        self.write(changed)
    }

    /// Releases records whose acquisition lock has expired. They become available, or archived if they have
    /// reached the delivery limit. The change takes effect at once, whatever the result of the write, except
    /// with per-key order: a record that ends here unblocks its key, and a new leader must not deliver it
    /// again. Source: Kafka `releaseAcquisitionLockOnTimeout`.
    pub fn expire(&mut self, now: Monotonic) -> Option<Write> {
        if self.deadline > now {
            return None;
        }

        let write = self.limits.is_key_ordered.then_some(WriteToken(self.write_count));
        let changed =
            self.release_runs(write, Some(now), |run| run.transition.is_none() && run.locked_until <= now);

        // A run with a write in flight is left out. Its deadline counts again when that write completes.
        let locks =
            self.batches.values().flat_map(InFlightBatch::runs).filter(|run| run.transition.is_none());
        self.deadline = locks.map(Run::deadline).min().unwrap_or(Monotonic::NEVER);
        self.write(changed)
    }

    /// Releases the acquired runs that satisfy `is_wanted`: when `write` completes, or at once for `None`.
    /// Their backoff begins at `failed_at`, if their delivery has failed.
    fn release_runs(
        &mut self,
        write: Option<WriteToken>,
        failed_at: Option<Monotonic>,
        is_wanted: impl Fn(&Run) -> bool,
    ) -> Vec<StateBatch> {
        let start_offset = self.start_offset;
        let mut changed = Vec::new();
        for batch in self.batches.values_mut() {
            let is_wanted = |run: &Run| run.state == RecordState::Acquired && is_wanted(run);
            if !batch.runs().iter().any(is_wanted) {
                continue;
            }

            if batch.first() < start_offset {
                // Records below the start offset were deleted from the log and cannot be delivered again.
                batch.split_range(start_offset, batch.last());
                batch.is_divided = true;
            }

            for run in batch.runs_mut().iter_mut().filter(|run| is_wanted(run)) {
                let is_lost = run.last < start_offset;
                let state = if is_lost { RecordState::Archived } else { run.released(&self.limits) };
                match write {
                    Some(write) => run.begin(state, write),
                    None => run.set_state(state),
                }

                self.events.dropped += run.dropped_count();
                self.events.backed_off += failed_at.map_or(0, |now| run.back_off(self.limits.backoff, now));
                changed.push(run.to_state());
                if state.is_terminal() && !is_lost {
                    self.complete_count += super::count(run.first, run.last);
                }
            }

            batch.coalesce();
        }

        // Records that wait for a write become available only in `complete_transitions`.
        self.may_have_available |= write.is_none() && !changed.is_empty();
        changed
    }

    /// Handles the result of a write by committing or rolling back its state transitions. Returns `true` if a
    /// delayed fetch may now be able to acquire records.
    pub fn written(&mut self, write: WriteToken, outcome: WriteOutcome, now: Monotonic) -> bool {
        let has_completed = self.complete_transitions(write, outcome, now);
        self.advance_start() || has_completed
    }

    /// Commits or rolls back the transitions of a write, and returns `true` if there were any. Source: Kafka
    /// `InFlightState.completeStateTransition`.
    fn complete_transitions(&mut self, write: WriteToken, outcome: WriteOutcome, now: Monotonic) -> bool {
        let mut has_completed = false;
        for batch in self.batches.values_mut() {
            let is_match = |run: &Run| run.transition.as_ref().is_some_and(|change| change.write == write);
            if !batch.runs().iter().any(is_match) {
                continue;
            }
            has_completed = true;

            for run in batch.runs_mut() {
                let Some(Transition { state, holder, .. }) =
                    run.transition.take_if(|change| change.write == write)
                else {
                    continue;
                };

                // After a successful write, the new state stays, and only the lock ends.
                if outcome == WriteOutcome::Written {
                    self.events.dropped += run.dropped_count();
                    run.locked_until = Monotonic::NEVER;
                    self.deadline = self.deadline.min(run.deadline());
                    continue;
                }

                // After a failed write, the previous state returns, unless its lock has expired meanwhile.
                // The records are then released at once. With per-key order, a release must be persisted, so
                // the member keeps them until `expire` tries again.
                let was_terminal = run.state.is_terminal();
                let is_unlocked = state == RecordState::Acquired && run.locked_until <= now;
                run.backoff_until = None;
                if is_unlocked && !self.limits.is_key_ordered {
                    run.set_state(run.released(&self.limits));
                    self.events.dropped += run.dropped_count();
                    run.back_off(self.limits.backoff, now);
                } else {
                    run.state = state;
                    run.holder = holder;
                    if is_unlocked {
                        run.locked_until = now + WRITE_RETRY_DELAY;
                    }
                }

                self.deadline = self.deadline.min(run.deadline());

                // The count was raised when the transition began, and must follow the rollback.
                let change = i64::from(run.state.is_terminal()) - i64::from(was_terminal);
                self.complete_count += change * super::count(run.first.max(self.start_offset), run.last);
            }
            batch.coalesce();
        }
        self.may_have_available |= has_completed;
        has_completed
    }
}

impl Run {
    /// Starts a transition to `state`, which completes with `write`.
    pub(super) fn begin(&mut self, state: RecordState, write: WriteToken) {
        debug_assert!(self.transition.is_none(), "a run has at most one transition in flight");

        self.backoff_until = None;
        let before = self.state;
        let holder = self.holder.take();
        self.transition = Some(Transition { write, state: before, holder });
        self.state = state;
    }

    /// Changes the state at once, without waiting for a write.
    fn set_state(&mut self, state: RecordState) {
        self.state = state;
        self.holder = None;
        self.locked_until = Monotonic::NEVER;
    }
}

/// One acknowledgement of an offset range by a member.
struct AcknowledgedRange<'a> {
    member: &'a str,
    first: Offset,
    last: Offset,
    acknowledgement: Acknowledgement,
}

impl AcknowledgedRange<'_> {
    /// Checks that the member may acknowledge `run` with this type.
    fn check(&self, run: &Run, limits: &Limits) -> Result<(), AcknowledgeError> {
        if run.transition.is_some() {
            return Err(AcknowledgeError::RecordState(
                "The record state is invalid. The acknowledgement of delivery could not be completed.",
            ));
        }

        let (RecordState::Acquired, Some(holder)) = (run.state, &run.holder) else {
            return Err(AcknowledgeError::RecordState(
                "The batch cannot be acknowledged. The batch is not in the acquired state.",
            ));
        };
        if **holder != *self.member {
            return Err(AcknowledgeError::RecordState("Member is not the owner of batch record"));
        }

        if self.acknowledgement == Acknowledgement::Renew && !limits.is_renew_enabled {
            return Err(AcknowledgeError::RecordState(
                "Renewing acquisition locks is not enabled for the group.",
            ));
        }
        Ok(())
    }
}
