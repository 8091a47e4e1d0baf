//! In-flight batches and the delivery state of their records.

use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::queue_headers::DeadLetterCause;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;

use super::{Limits, WriteToken, count};
use crate::share_state::StateBatch;

/// The delivery state of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    /// The record can be acquired.
    Available,
    /// A member holds the acquisition lock.
    Acquired,
    /// A member has accepted the record.
    Acknowledged,
    /// The record will not be delivered again, and its dead letter is not written yet.
    Archiving(DeadLetterCause),
    /// The record will not be delivered again.
    Archived,
    /// The record was rejected, exhausted or expired, and gets no dead letter. It is stored as `Archived`.
    Dropped,
}

impl RecordState {
    /// Returns the state of a record that cannot be processed.
    pub(super) fn undeliverable(cause: DeadLetterCause, limits: &Limits) -> Self {
        if limits.has_dead_letter_queue { Self::Archiving(cause) } else { Self::Dropped }
    }

    /// Returns `true` if the state is final, so that the start offset may advance past the record.
    pub(super) fn is_terminal(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived | Self::Dropped)
    }

    /// Returns the value in records and requests. Source: Kafka `RecordState`.
    pub(super) fn id(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acquired => 1,
            Self::Acknowledged => 2,
            Self::Archiving(_) => 3,
            Self::Archived | Self::Dropped => 4,
        }
    }

    /// Returns the state of a persisted batch, or `None` if its id is unknown. Locks are not persisted, so an
    /// acquired record becomes available. The cause of a dead letter is not persisted either, and is inferred
    /// from the delivery count, as in Kafka.
    pub(super) fn stored(batch: &StateBatch, limits: &Limits) -> Option<Self> {
        match batch.delivery_state {
            0 | 1 => Some(Self::Available),
            2 => Some(Self::Acknowledged),
            3 if has_bug(Bug::ForgetDeadLetters) => Some(Self::Archived),
            3 if batch.delivery_count == 0 => Some(Self::Archiving(DeadLetterCause::Expired)),
            3 if batch.delivery_count >= limits.delivery_count_max => {
                Some(Self::Archiving(DeadLetterCause::Exhausted))
            }
            3 => Some(Self::Archiving(DeadLetterCause::Rejected)),
            4 => Some(Self::Archived),
            _ => None,
        }
    }
}

/// A state transition whose write is in flight, with the state and holder to restore if the write fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transition {
    pub(super) write: WriteToken,
    pub(super) state: RecordState,
    pub(super) holder: Option<Arc<str>>,
}

/// A range of adjacent records with the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) first: Offset,
    /// The last offset, inclusive.
    pub(super) last: Offset,
    /// The state, which is already the new one while a `transition` is in flight.
    pub(super) state: RecordState,
    pub(super) delivery_count: i16,
    /// The member that has acquired the records, if any.
    pub(super) holder: Option<Arc<str>>,
    /// The expiry of the acquisition lock.
    pub(super) locked_until: Monotonic,
    /// The end of the backoff. Invariant: it is set only in the state `Available`.
    pub(super) backoff_until: Option<Monotonic>,
    /// The change whose write is in flight, if any.
    pub(super) transition: Option<Transition>,
}

impl Run {
    pub(super) fn new(first: Offset, last: Offset, state: RecordState, delivery_count: i16) -> Self {
        Self {
            first,
            last,
            state,
            delivery_count,
            holder: None,
            locked_until: Monotonic::NEVER,
            backoff_until: None,
            transition: None,
        }
    }

    /// Returns `true` if the records can be acquired now.
    pub(super) fn is_available(&self) -> bool {
        self.state == RecordState::Available && self.transition.is_none() && self.backoff_until.is_none()
    }

    /// Returns `true` if the state is terminal and no write is in flight.
    pub(super) fn is_complete(&self) -> bool {
        self.state.is_terminal() && self.transition.is_none()
    }

    /// Returns the number of records if they are dropped and no write can roll that back, or else 0.
    pub(super) fn dropped_count(&self) -> u64 {
        if self.state == RecordState::Dropped && self.transition.is_none() {
            count(self.first, self.last).unsigned_abs()
        } else {
            0
        }
    }

    /// Locks the records for `holder`, and counts the delivery.
    pub(super) fn acquire(&mut self, holder: &Arc<str>, until: Monotonic) {
        debug_assert!(self.is_available(), "only available records are acquired");

        self.state = RecordState::Acquired;
        self.delivery_count = self.delivery_count.saturating_add(1);
        self.holder = Some(Arc::clone(holder));
        self.locked_until = until;
    }

    /// Archives the records, also if an in-flight transition is rolled back.
    pub(super) fn archive(&mut self) {
        self.state = RecordState::Archived;
        self.holder = None;
        self.locked_until = Monotonic::NEVER;
        self.backoff_until = None;
        if let Some(transition) = &mut self.transition {
            transition.state = RecordState::Archived;
            transition.holder = None;
        }
    }

    /// Returns the state after a release: available, unless the delivery limit is reached.
    pub(super) fn released(&self, limits: &Limits) -> RecordState {
        if self.delivery_count < limits.delivery_count_max {
            return RecordState::Available;
        }
        RecordState::undeliverable(DeadLetterCause::Exhausted, limits)
    }

    /// Returns the state batch to persist.
    pub(super) fn to_state(&self) -> StateBatch {
        StateBatch {
            first_offset: self.first,
            last_offset: self.last,
            delivery_state: self.state.id(),
            delivery_count: self.delivery_count,
        }
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.last.next() == next.first
            && self.state == next.state
            && self.delivery_count == next.delivery_count
            && self.holder == next.holder
            && self.locked_until == next.locked_until
            && self.backoff_until == next.backoff_until
            && self.transition == next.transition
    }
}

/// Records that were first acquired together.
#[derive(Clone, Debug)]
pub(super) struct InFlightBatch {
    /// Contiguous runs, in offset order.
    runs: Vec<Run>,
    /// `true` once a part of the batch has been treated differently from the rest. The batch is then never
    /// acquired as a whole again, even if the states of its records become equal.
    pub(super) is_divided: bool,
}

impl InFlightBatch {
    pub(super) fn new(run: Run) -> Self {
        Self { runs: vec![run], is_divided: false }
    }

    pub(super) fn first(&self) -> Offset {
        self.runs.first().map_or(Offset::ZERO, |run| run.first)
    }

    pub(super) fn last(&self) -> Offset {
        self.runs.last().map_or(Offset::ZERO, |run| run.last)
    }

    /// Returns the number of records.
    pub(super) fn len(&self) -> i64 {
        count(self.first(), self.last())
    }

    pub(super) fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Splits runs at the bounds of `first..=last`, and returns the runs in that range.
    pub(super) fn split_range(&mut self, first: Offset, last: Offset) -> &mut [Run] {
        self.split_before(first);
        self.split_before(last.next());

        let from = self.runs.partition_point(|run| run.last < first);
        let to = self.runs.partition_point(|run| run.first <= last);
        self.runs.get_mut(from..to).unwrap_or_default()
    }

    fn split_before(&mut self, at: Offset) {
        let index = self.runs.partition_point(|run| run.last < at);
        if let Some(run) = self.runs.get_mut(index)
            && run.first < at
        {
            let rest = Run { first: at, ..run.clone() };
            run.last = at.plus(-1);
            self.runs.insert(index + 1, rest);
        }
    }

    /// Returns all runs for modification.
    pub(super) fn runs_mut(&mut self) -> &mut [Run] {
        &mut self.runs
    }

    /// Merges adjacent runs with the same state.
    pub(super) fn coalesce(&mut self) {
        self.runs.dedup_by(|next, run| {
            let is_continued = run.is_continued_by(next);
            if is_continued {
                run.last = next.last;
            }
            is_continued
        });
    }
}
