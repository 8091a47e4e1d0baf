//! The delivery state of one share partition: the records in flight and the members that have acquired them.
//!
//! ```text
//!            start_offset (SPSO)                end_offset (SPEO)
//!    complete │ acquired  acknowledged  available  archived │ not delivered yet
//!             └────────────── in flight ───────────────────┘
//!
//!   AVAILABLE ── acquire: delivery count + 1, a lock for some time ──► ACQUIRED ── accept ──► ACKNOWLEDGED
//!       ▲                                                                 │  │
//!       └── release, lock expired, member left; ARCHIVED at the limit ────┘  └── reject, gap ──► ARCHIVED
//! ```
//! If the group has a dead-letter queue, a rejected record, or one at the limit, is ARCHIVING until its dead
//! letter is written, and only then ARCHIVED.
//!
//! A released record may wait out a backoff before it is available again (KIP-1395). A group with per-key
//! order or expiry acquires records by their [summaries](RecordSummary).
//!
//! The state machine runs on the partition leader. An acknowledgement takes effect only after the share
//! coordinator has persisted it: the machine returns a [`Write`], and receives its result through
//! [`written`](SharePartition::written). As in Kafka, records stay in the batches in which they were first
//! acquired, because these determine which records a member gets, and how many at once. Within a batch,
//! adjacent records with the same state are stored as one run.
//! Source: KIP-932, KIP-1191, KIP-1206, KIP-1222; Kafka `SharePartition`, `InFlightBatch`, `InFlightState`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::share_state::{PartitionState, StateBatch, StateWrite};

mod acknowledge;
mod acquire;
mod backoff;
mod batch;
mod dead_letter;
mod offsets;
mod summaries;

pub use acknowledge::{AcknowledgeError, Acknowledgement, WriteOutcome};
pub use acquire::{Acquire, Acquired, FetchedBatch};
pub use backoff::Backoff;
use batch::{InFlightBatch, RecordState, Run};
pub use dead_letter::DeadLetterRange;
pub use summaries::{Expiry, RecordSummary, Summaries};

/// The limits from the group's config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `share.delivery.count.limit`: maximum number of deliveries of a record, including the first.
    pub delivery_count_max: i16,
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.partition.max.record.locks`: maximum number of records in flight.
    pub in_flight_max: i64,
    /// `share.renew.acknowledge.enable`
    pub is_renew_enabled: bool,
    /// `errors.deadletterqueue.topic.name` is set, and `share.version` is at least 2.
    pub has_dead_letter_queue: bool,
    /// The wait before a redelivery; `None` for `share.release.backoff.mode=off`.
    pub backoff: Option<Backoff>,
    /// `ottla.share.ordering=key`
    pub is_key_ordered: bool,
    /// `ottla.share.expired`
    pub expiry: Expiry,
}

/// The numbers of a share partition's in-flight records that are neither available nor complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordCounts {
    /// Records that members hold.
    pub acquired: u64,
    /// Records that wait out a backoff.
    pub backing_off: u64,
    /// Records whose dead letters are not written yet.
    pub archiving: u64,
}

/// The numbers of records that have backed off, expired or been dropped since the last
/// [`SharePartition::take_events`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordEvents {
    /// Records that have begun a backoff.
    pub backed_off: u64,
    /// Records that have expired.
    pub expired: u64,
    /// Records that were rejected, exhausted or expired, and have no dead letter.
    pub dropped: u64,
}

/// Identifier of a [`Write`], valid until its result is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteToken(pub u64);

/// A state change that the share coordinator must persist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The token to pass to [`SharePartition::written`].
    pub token: WriteToken,
    /// The state to write.
    pub state: StateWrite,
}

/// The offset range of the loaded state that may contain gaps: records between state batches that were never
/// delivered.
#[derive(Clone, Copy, Debug)]
struct Gap {
    /// First offset that may be in a gap.
    from: Offset,
    /// The end offset at load time. Once the end offset moves, all gaps have been delivered.
    end: Offset,
}

/// The delivery state of one partition for one share group.
#[derive(Debug)]
pub struct SharePartition {
    limits: Limits,
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    /// The share-partition start offset (SPSO): the first offset whose delivery is not complete.
    start_offset: Offset,
    /// The share-partition end offset (SPEO): the last offset ever acquired, or the next one to deliver if
    /// nothing is in flight.
    end_offset: Offset,
    /// In-flight batches by first offset. Invariant: batches do not overlap.
    batches: BTreeMap<Offset, InFlightBatch>,
    /// The range in which the loaded state may still have records that were never delivered.
    gap: Option<Gap>,
    /// `false` if no in-flight record is available.
    may_have_available: bool,
    /// Number of acknowledged or archived records at or after the start offset.
    complete_count: i64,
    /// Number of writes so far, which is the next [`WriteToken`].
    write_count: u64,
    /// Lower bound for the next expiry of an acquisition lock or a backoff.
    deadline: Monotonic,
    /// The summaries of the first records, if the group needs them.
    summaries: Summaries,
    events: RecordEvents,
}

/// The error for an inconsistent persisted state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid state batch {first} to {last}")]
pub struct InvalidState {
    /// First offset of the invalid batch.
    pub first: Offset,
    /// Last offset of the invalid batch.
    pub last: Offset,
}

/// Maximum valid offset. No log reaches it, but a request to the share coordinator may contain any value.
pub(crate) const OFFSET_MAX: Offset = Offset(i64::MAX >> 2);

impl SharePartition {
    /// Creates a share partition from its persisted state. `start_offset` is the start offset in `state`, or
    /// the group's initial offset if `state` has none.
    ///
    /// Errors: a batch begins before `start_offset`, ends before it begins or is out of order; or an offset
    /// is too large for any log.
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
            write_count: 0,
            deadline: Monotonic::NEVER,
            summaries: Summaries::default(),
            events: RecordEvents::default(),
        };

        let mut next = start_offset;
        let mut gap = None;
        for batch in &state.batches {
            let StateBatch { first_offset: first, last_offset: last, .. } = *batch;
            if first < next || last < first || last > OFFSET_MAX {
                return Err(InvalidState { first, last });
            }
            let record_state = RecordState::stored(batch, &limits).ok_or(InvalidState { first, last })?;

            // Acquisitions are not persisted, so the offsets between two batches may have records that still
            // have to be delivered. The first such offset begins the gap.
            if first > next && gap.is_none() {
                gap = Some(next);
            }
            next = last.next();

            if record_state.is_terminal() {
                partition.complete_count += count(first, last);
            }

            let run = Run::new(first, last, record_state, batch.delivery_count);
            partition.batches.insert(first, InFlightBatch::new(run));
            partition.end_offset = last;
        }

        partition.gap = gap.map(|from| Gap { from, end: partition.end_offset });

        // The persisted start offset is that from before the last acknowledgements, so the first batches may
        // be complete.
        partition.advance_start();
        Ok(partition)
    }

    /// Applies a change of the group's config to later acquisitions and releases.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        if !self.needs_summaries() {
            self.forget_summaries();
        }
    }

    /// Counts the in-flight records by their state. O(runs).
    #[must_use]
    pub fn record_counts(&self) -> RecordCounts {
        let mut counts = RecordCounts::default();
        for run in self.batches.values().flat_map(InFlightBatch::runs) {
            let records = count(run.first.max(self.start_offset), run.last).unsigned_abs();
            match run.state {
                RecordState::Acquired => counts.acquired += records,
                RecordState::Available if run.backoff_until.is_some() => counts.backing_off += records,
                RecordState::Archiving(_) => counts.archiving += records,
                RecordState::Available
                | RecordState::Acknowledged
                | RecordState::Archived
                | RecordState::Dropped => {}
            }
        }
        counts
    }

    /// Returns and resets the counters for the broker's metrics.
    pub fn take_events(&mut self) -> RecordEvents {
        std::mem::take(&mut self.events)
    }

    /// Returns the state epoch of the loaded state.
    #[must_use]
    pub fn state_epoch(&self) -> i32 {
        self.state_epoch
    }

    /// Returns the leader epoch in which the state was loaded.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the deadline for calling [`expire`](Self::expire), or [`Monotonic::NEVER`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        self.deadline
    }

    /// Returns the last batch that begins at or before `offset`.
    fn floor(&self, offset: Offset) -> Option<(Offset, &InFlightBatch)> {
        self.batches.range(..=offset).next_back().map(|(first, batch)| (*first, batch))
    }

    /// Returns the first offsets of the batches that begin in `first..=last`.
    fn keys(&self, first: Offset, last: Offset) -> Vec<Offset> {
        if first > last {
            Vec::new()
        } else {
            self.batches.range(first..=last).map(|(key, _)| *key).collect()
        }
    }

    /// Returns a write that persists the start offset before any record is delivered.
    ///
    /// Kafka persists it with the first acknowledgement. If the broker crashes before that, a group that
    /// starts at the latest offset restarts at a later one, and loses the records that were delivered.
    pub fn write_start(&mut self) -> Write {
        self.make_write(Vec::new())
    }

    /// Returns a write for the changed `batches`, or `None` if there are none.
    fn write(&mut self, batches: Vec<StateBatch>) -> Option<Write> {
        if batches.is_empty() { None } else { Some(self.make_write(batches)) }
    }

    fn make_write(&mut self, batches: Vec<StateBatch>) -> Write {
        let token = WriteToken(self.write_count);
        self.write_count += 1;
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

/// Returns the number of offsets in `first..=last`, which is 0 if `last` is less than `first`.
fn count(first: Offset, last: Offset) -> i64 {
    (last.0 - first.0 + 1).max(0)
}
