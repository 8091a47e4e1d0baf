//! One partition as one share group works through it: which records are on their way to whom, and which are done with.
//!
//! ```text
//!            start_offset (SPSO)                end_offset (SPEO)
//!   done with │ acquired  acknowledged  available  archived │ not delivered yet
//!             └────────────── in flight ───────────────────┘
//!
//!   AVAILABLE ── acquire: delivery count + 1, a lock for some time ──► ACQUIRED ── accept ──► ACKNOWLEDGED
//!       ▲                                                                 │  │
//!       └── release, lock expired, member gone; ARCHIVED after so many ───┘  └── reject, gap ──► ARCHIVED
//! ```
//! The machine lives on the leader of the partition. Before an acknowledgement counts, the share coordinator must have
//! written it: the machine gives out a [`Write`], and is told what became of it by [`written`](SharePartition::written).
//! Records are kept in the batches in which they were first acquired, as Kafka keeps them: what a member is given, and how
//! much at once, depends on them. Records of a batch that are alike share a place, however many they are.
//! Source: KIP-932, KIP-1206, KIP-1222; Kafka `SharePartition`, `InFlightBatch`, `InFlightState`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::share_state::{PartitionState, StateBatch, StateWrite};

mod acknowledge;
mod acquire;
mod batch;
mod offsets;

pub use acknowledge::{Acknowledgement, Refusal, WriteOutcome};
pub use acquire::{Acquire, Acquired, FetchedBatch};
use batch::{InFlightBatch, RecordState, Run};

/// What the group's config says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `share.delivery.count.limit`: deliveries of a record, the first among them.
    pub delivery_count_max: i16,
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.partition.max.record.locks`, in records in flight.
    pub in_flight_max: i64,
    /// `share.renew.acknowledge.enable`
    pub is_renew_enabled: bool,
}

/// Names a write, until its fate is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteToken(pub u64);

/// What the share coordinator must write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Its name.
    pub token: WriteToken,
    /// Its contents.
    pub state: StateWrite,
}

/// Part of the loaded state was never delivered: what lies between the batches that were.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// First offset that may be in a gap.
    from: Offset,
    /// The end offset at load time. When it is another, all gaps are behind.
    end: Offset,
}

/// One partition as one share group works through it.
#[derive(Debug)]
pub struct SharePartition {
    limits: Limits,
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    /// First offset that is not done with.
    start_offset: Offset,
    /// Last offset that was ever acquired; with nothing in flight the next one to deliver.
    end_offset: Offset,
    /// What is in flight, by first offset. Invariant: batches do not overlap.
    batches: BTreeMap<Offset, InFlightBatch>,
    gap: Option<Gap>,
    /// Something in flight may be available.
    may_have_available: bool,
    /// Records from the start offset on that are done with.
    complete_count: i64,
    writes_made: u64,
    /// No lock expires before.
    deadline: Monotonic,
}

/// The stored state contradicts itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid state batch {first} to {last}")]
pub struct InvalidState {
    /// First offset of the batch.
    pub first: Offset,
    /// Its last.
    pub last: Offset,
}

/// No log gets so far: whoever can write to the share coordinator may say anything.
pub(crate) const OFFSET_MAX: Offset = Offset(i64::MAX >> 2);

impl SharePartition {
    /// Takes what the share coordinator knows. `start_offset` is where the group is, or begins if the state does not say.
    ///
    /// Errors: a batch lies before the start, ends before it begins, or lies before the one before it; an offset that no log
    /// can have.
    pub fn new(
        state: &PartitionState,
        start_offset: Offset,
        leader_epoch: LeaderEpoch,
        limits: Limits,
    ) -> Result<Self, InvalidState> {
        if start_offset > OFFSET_MAX {
            return Err(InvalidState { first: start_offset, last: start_offset });
        }
        let start_offset = start_offset.max(Offset::ZERO);
        let mut partition = Self {
            limits,
            state_epoch: state.state_epoch,
            leader_epoch,
            start_offset,
            end_offset: start_offset,
            batches: BTreeMap::new(),
            gap: None,
            may_have_available: !state.batches.is_empty(),
            complete_count: 0,
            writes_made: 0,
            deadline: Monotonic::NEVER,
        };
        let (mut next, mut gap) = (start_offset, None);
        for batch in &state.batches {
            let StateBatch { first_offset: first, last_offset: last, .. } = *batch;
            let delivery_state = RecordState::stored(batch.delivery_state);
            let state = delivery_state.filter(|_| first >= next && last >= first && last <= OFFSET_MAX);
            let state = state.ok_or(InvalidState { first, last })?;
            if first > next {
                gap = gap.or(Some(next));
            }
            next = last.next();
            if state.is_terminal() {
                partition.complete_count += count(first, last);
            }
            let run = Run::new(first, last, state, batch.delivery_count);
            partition.batches.insert(first, InFlightBatch::new(run));
            partition.end_offset = last;
        }
        partition.gap = gap.map(|from| Gap { from, end: partition.end_offset });
        partition.advance_start();
        Ok(partition)
    }

    /// The group's config is another. It holds for what is acquired or released from here on.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Epoch of the state that this one goes on with.
    #[must_use]
    pub fn state_epoch(&self) -> i32 {
        self.state_epoch
    }

    /// The leader epoch in which the state was loaded.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// When to call [`expire`](Self::expire) at the latest, or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.deadline
    }

    /// The batch that holds `offset`, or ends before it.
    fn floor(&self, offset: Offset) -> Option<(Offset, &InFlightBatch)> {
        self.batches.range(..=offset).next_back().map(|(first, batch)| (*first, batch))
    }

    /// First offsets of the batches that begin from `first` to `last`.
    fn keys(&self, first: Offset, last: Offset) -> Vec<Offset> {
        if first > last {
            Vec::new()
        } else {
            self.batches.range(first..=last).map(|(key, _)| *key).collect()
        }
    }

    /// Has the start written before anything is delivered. Kafka writes it with the first acknowledgement: if the broker dies
    /// before, a group that begins with the latest record begins later still, and what was delivered is lost.
    pub fn write_start(&mut self) -> Write {
        self.make_write(Vec::new())
    }

    /// Gives the changed records to the share coordinator.
    fn write(&mut self, batches: Vec<StateBatch>) -> Option<Write> {
        if batches.is_empty() { None } else { Some(self.make_write(batches)) }
    }

    fn make_write(&mut self, batches: Vec<StateBatch>) -> Write {
        let token = WriteToken(self.writes_made);
        self.writes_made += 1;
        Write {
            token,
            state: StateWrite {
                state_epoch: self.state_epoch,
                leader_epoch: self.leader_epoch,
                start_offset: self.start_offset,
                delivery_complete_count: i32::try_from(self.complete_count).unwrap_or(i32::MAX),
                batches,
            },
        }
    }
}

/// How many offsets there are from `first` to `last`; none if `last` is before.
fn count(first: Offset, last: Offset) -> i64 {
    (last.0 - first.0 + 1).max(0)
}
