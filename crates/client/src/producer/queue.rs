//! The batch queue of one partition: a sans-IO state machine that tracks each batch from its first record to
//! its final result.
//!
//! ```text
//!              append            take                complete(Written | Rejected)
//!   open batch ------> queued ---------> in flight ------------------------------> finished
//!                         ^                  | complete(Retriable | Unknown | SequenceGap)
//!                         +------------------+
//! ```
//!
//! The in-flight batches are always the oldest ones. After a failure, nothing is sent until every in-flight
//! batch has completed. The unfinished batches are then retried in order with their original sequence
//! numbers. The broker drops duplicates and rejects out-of-order sequences, so records are neither duplicated
//! nor reordered.
//!
//! A batch that fails permanently leaves a gap in the sequence. If it was definitely not written, the later
//! batches are renumbered to close the gap. If it may have been written, the epoch is bumped and sequences
//! restart at 0 (KIP-360).

use std::collections::VecDeque;
use std::time::Duration;

use ottla_protocol::record::BatchBuilder;
use ottla_protocol::record::header::increment_sequence;
use ottla_protocol::types::ProducerEpoch;
use tokio::time::Instant;

use super::batch::{Codec, ProducerIdentity, split};
use super::outcome::SendOutcome;

/// Highest epoch that the producer uses. Source: Kafka `ProducerIdAndEpoch`, which reserves the maximum for
/// fencing.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// Configuration shared by all queues of a producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Size at which a batch is full, in bytes before compression.
    pub(super) batch_size: usize,
    /// `true` if a batch that is too large is split and sent again.
    pub(super) splits_batches: bool,
    /// Maximum time that an open batch waits for more records.
    pub(super) linger: Duration,
    /// Maximum number of in-flight batches per partition. The broker retains five for duplicate detection.
    pub(super) in_flight_max: usize,
    /// Age at which a batch expires.
    pub(super) delivery_timeout: Duration,
    /// Whether batches carry sequence numbers.
    pub(super) is_idempotent: bool,
    /// Whether batches are transactional. If so, one failed batch fails all others, because the transaction
    /// can only be aborted, and only the coordinator may bump the epoch.
    pub(super) is_transactional: bool,
    /// The compression type and level.
    pub(super) codec: Codec,
}

/// A batch id, unique and increasing within one producer.
pub(super) type BatchId = u64;

/// The contents of a batch, before or after encoding.
#[derive(Debug)]
pub(super) enum Payload {
    /// Records that are not compressed yet.
    Builder(Box<BatchBuilder>),
    /// The encoded batch.
    Bytes(Vec<u8>),
}

impl Payload {
    /// Returns the size in bytes, which is the uncompressed size for a `Builder`.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Builder(builder) => builder.uncompressed_size(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }

    /// Returns the encoded batch, compressing it if necessary.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Builder(builder) => builder.build(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// A batch that is ready to be sent.
#[derive(Debug)]
pub(super) struct ReadyBatch {
    pub(super) id: BatchId,
    pub(super) payload: Payload,
    pub(super) identity: Option<ProducerIdentity>,
    /// Sequence number of the first record, or -1 without idempotence.
    pub(super) base_sequence: i32,
}

/// A batch with a final result. `T` is the caller's per-record state.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finished<T, E> {
    pub(super) pending_records: Vec<T>,
    /// `None` if the batch was written. The offset is then in the broker's response.
    pub(super) failure: Option<Failure<E>>,
}

/// The reason that a batch failed permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Failure<E> {
    /// A non-retriable error occurred.
    Rejected(E),
    /// The delivery timeout expired. Holds the last error, if the batch was ever sent.
    Expired(Option<E>),
    /// The sequence had to be reset while it was unknown whether the batch was written.
    OutcomeUnknown(Option<E>),
}

/// An unfinished batch.
#[derive(Debug)]
struct Slot<T, E> {
    id: BatchId,
    /// Equal to `id`, or the id of the original batch if this one results from a split.
    origin: BatchId,
    /// Time of the first record, from which the linger time and the delivery timeout count.
    created: Instant,
    record_count: i32,
    pending_records: Vec<T>,
    /// `None` while the batch is in flight.
    payload: Option<Payload>,
    /// Assigned by the first `take` after the batch was queued or its sequence was reset.
    base_sequence: Option<i32>,
    /// Number of batches that were assigned a sequence before this one.
    ordinal: u64,
    /// Whether an earlier attempt may have written the batch.
    maybe_written: bool,
    /// The error of the latest attempt.
    error: Option<E>,
}

/// A sequence repair to apply once nothing is in flight. Later variants take precedence over earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Repair {
    /// Renumber the batches, starting at this sequence.
    Rewind(i32),
    /// Bump the epoch, because the broker lost its producer state or the sequence is broken.
    NewEpoch,
    /// Bump the epoch and fail the batches that may have been written, because their retries could not be
    /// deduplicated.
    NewEpochAfterLoss,
    /// Obtain a new producer id, because the current id and epoch and the broker's state for them are
    /// unusable.
    NewIdentity,
}

/// The batch queue of one partition. `T` is per-record state, and `E` is the error of a failed attempt.
#[derive(Debug)]
pub(super) struct PartitionQueue<T, E> {
    limits: Limits,
    /// Closed batches, oldest first. Unless the queue is `recovering`, the first `in_flight` of them are in
    /// flight.
    slots: VecDeque<Slot<T, E>>,
    /// Number of `slots` that are in flight, which are those without a payload.
    in_flight: usize,
    /// The batch that still accepts records. It is newer than all `slots`.
    open: Option<Slot<T, E>>,
    identity: Option<ProducerIdentity>,
    /// Base sequence of the next batch that needs one.
    next_sequence: i32,
    /// The [`Slot::ordinal`] of that batch.
    next_ordinal: u64,
    /// Whether the broker has written a batch with this id and epoch. Until then it accepts any sequence as
    /// the first, so only one batch may be in flight.
    is_established: bool,
    /// Base sequence of a failed batch that was definitely not written, if later batches were already sent.
    gap: Option<i32>,
    /// End of the backoff after a failure. Nothing is sent before it, or while any batch is in flight.
    recovering: Option<Instant>,
    /// The repair to apply when `recovering` ends.
    repair: Option<Repair>,
}

impl<T, E: Clone> PartitionQueue<T, E> {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            slots: VecDeque::new(),
            in_flight: 0,
            open: None,
            identity: None,
            next_sequence: 0,
            next_ordinal: 0,
            is_established: false,
            gap: None,
            recovering: None,
            repair: None,
        }
    }

    /// Returns `true` if no batch is open, queued or in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.open.is_none()
    }

    /// Returns the id of the oldest unfinished batch. The parts of a split batch count as the original.
    pub(super) fn oldest(&self) -> Option<BatchId> {
        self.slots.iter().chain(&self.open).map(|slot| slot.origin).min()
    }

    /// Returns `true` if the queue is waiting for a producer id.
    pub(super) fn needs_identity(&self) -> bool {
        self.limits.is_idempotent && self.identity.is_none()
    }

    pub(super) fn set_identity(&mut self, identity: ProducerIdentity) {
        self.identity = Some(identity);
    }

    /// Prepares the empty queue for the next transaction. Sequences restart at 0 if `identity` has changed.
    pub(super) fn restart(&mut self, identity: ProducerIdentity) {
        debug_assert!(self.is_empty(), "the queue must be empty when a transaction ends");
        if self.identity == Some(identity) {
            return;
        }
        *self = Self { identity: Some(identity), ..Self::new(self.limits) };
    }

    /// Appends a record of at most `size_max` bytes by calling `append` on the open batch, or on a new batch
    /// with id `new_id` if it does not fit. `append` returns `false` if the record cannot be encoded.
    pub(super) fn append(
        &mut self,
        pending_record: T,
        size_max: usize,
        new_id: BatchId,
        now: Instant,
        append: impl FnOnce(&mut BatchBuilder) -> bool,
    ) -> Appended {
        let is_full = self.open.as_ref().is_some_and(|open| open.size() + size_max > self.limits.batch_size);
        if is_full {
            self.slots.extend(self.open.take());
        }

        let is_new = self.open.is_none();
        let capacity = self.limits.batch_size.min(16 << 10).max(size_max);
        let open = self.open.get_or_insert_with(|| Slot {
            id: new_id,
            origin: new_id,
            created: now,
            record_count: 0,
            pending_records: Vec::new(),
            payload: Some(Payload::Builder(Box::new(self.limits.codec.builder(capacity)))),
            base_sequence: None,
            ordinal: 0,
            maybe_written: false,
            error: None,
        });

        let Some(Payload::Builder(builder)) = &mut open.payload else { return Appended::Invalid };
        if !append(builder) {
            // An open batch always has a record, so do not keep the one that was created for this record.
            if is_new {
                self.open = None;
            }
            return Appended::Invalid;
        }

        open.record_count += 1;
        open.pending_records.push(pending_record);
        let is_full = open.size() >= self.limits.batch_size;
        if is_full {
            self.slots.extend(self.open.take());
        }

        if is_new {
            Appended::InNewBatch
        } else if is_full {
            Appended::Full
        } else {
            Appended::InOpenBatch
        }
    }

    /// Returns the next batch to send, if one is ready at `now`. With `flush`, the open batch does not
    /// linger.
    ///
    /// Batches that fail during sequence repair are added to `finished`.
    pub(super) fn take(
        &mut self,
        now: Instant,
        flush: bool,
        finished: &mut Vec<Finished<T, E>>,
    ) -> Option<ReadyBatch> {
        // After a failure, wait for all outstanding results, so that the retries go out in their original
        // order and a repair can renumber every batch.
        if let Some(retry_at) = self.recovering {
            if self.in_flight > 0 || now < retry_at {
                return None;
            }
            self.recovering = None;
            self.repair_sequence(finished);
        }

        if self.needs_identity() || !self.has_in_flight_capacity() {
            return None;
        }

        // Closed batches go first. If all are in flight, close the open batch once it has lingered.
        if self.in_flight == self.slots.len() {
            let is_ready = |open: &Slot<T, E>| flush || now >= open.created + self.limits.linger;
            self.slots.extend(self.open.take_if(|open| is_ready(open)));
        }

        let slot = self.slots.get_mut(self.in_flight)?;
        let payload = slot.payload.take()?;
        self.in_flight += 1;

        // A retry keeps its sequence, by which the broker recognizes a duplicate.
        let mut base_sequence = -1;
        if self.limits.is_idempotent {
            if slot.base_sequence.is_none() {
                slot.base_sequence = Some(self.next_sequence);
                slot.ordinal = self.next_ordinal;
                self.next_sequence = increment_sequence(self.next_sequence, slot.record_count);
                self.next_ordinal += 1;
            }
            base_sequence = slot.base_sequence.unwrap_or(self.next_sequence);
        }
        Some(ReadyBatch { id: slot.id, payload, identity: self.identity, base_sequence })
    }

    /// Returns `true` if another batch may be in flight.
    ///
    /// The broker detects duplicates only among a producer's last few batches. A new batch must therefore not
    /// displace one that may still be retried.
    fn has_in_flight_capacity(&self) -> bool {
        if !self.limits.is_idempotent {
            return self.in_flight < self.limits.in_flight_max;
        }
        if !self.is_established {
            return self.in_flight == 0;
        }

        // Count from the oldest unfinished batch, and include the later ones that have finished. For example,
        // with a limit of 5 and batch 0 unfinished, batch 5 must wait even if batches 1 to 4 are written.
        let ordinal = |slot: &Slot<T, E>| slot.base_sequence.map(|_| slot.ordinal);
        let oldest = self.slots.front().and_then(ordinal).unwrap_or(self.next_ordinal);
        let next = self.slots.get(self.in_flight).and_then(ordinal).unwrap_or(self.next_ordinal);
        usize::try_from(next - oldest).is_ok_and(|count| count < self.limits.in_flight_max)
    }

    /// Handles the outcome of sending a batch returned by `take`. Retries wait for `backoff`. Batches with a
    /// final result are added to `finished`. `split_id` is the id for the second half if the batch must be
    /// split.
    pub(super) fn complete(
        &mut self,
        attempt: Attempt<E>,
        split_id: BatchId,
        now: Instant,
        backoff: Duration,
        finished: &mut Vec<Finished<T, E>>,
    ) {
        let Some(index) = self.slots.iter().position(|slot| slot.id == attempt.id && slot.payload.is_none())
        else {
            return;
        };

        debug_assert!(self.in_flight > 0, "a batch without a payload is in flight");
        self.in_flight -= 1;

        // After an unfinished batch, a sequence error is only a consequence, and the retry of that batch ends
        // it.
        let follows_unfinished_batch = attempt.outcome == SendOutcome::SequenceGap && index > 0;

        let mut retry_at = now + backoff;
        match attempt.outcome {
            SendOutcome::Written => {
                let sequence = self.slots[index].base_sequence;
                self.finish(index, None, finished);
                self.is_established = true;

                // If a batch after the gap was accepted, the broker had no producer state with which to
                // detect the gap. The sequence continues from that batch, so the gap needs no repair.
                if let (Some(gap), Some(sequence)) = (self.gap, sequence)
                    && is_after(sequence, gap)
                {
                    self.gap = None;
                }
                return;
            }
            // Do not split a batch that may have been written: the broker would not recognize the halves as
            // duplicates.
            SendOutcome::TooLarge
                if self.limits.splits_batches
                    && !self.slots[index].maybe_written
                    && self.split(index, &attempt, split_id) =>
            {
                retry_at = now;
            }
            SendOutcome::TooLarge | SendOutcome::Rejected | SendOutcome::Failed => {
                self.slots[index].maybe_written |= attempt.outcome == SendOutcome::Failed;
                self.fail_batch(index, Failure::Rejected(attempt.error.clone()), now, finished);
                if self.limits.is_transactional {
                    self.fail_all(&attempt.error, now, finished);
                }
                retry_at = now;
            }

            // A transactional producer cannot bump its own epoch to repair the sequence.
            SendOutcome::SequenceGap | SendOutcome::Fenced
                if self.limits.is_transactional && !follows_unfinished_batch =>
            {
                self.fail_batch(index, Failure::Rejected(attempt.error.clone()), now, finished);
                self.fail_all(&attempt.error, now, finished);
                retry_at = now;
            }
            SendOutcome::Retriable
            | SendOutcome::Unknown
            | SendOutcome::SequenceGap
            | SendOutcome::Fenced => {
                // Queue the batch for a retry. After a sequence gap, no earlier attempt counts as written,
                // because the broker would have reported a duplicate instead.
                let slot = &mut self.slots[index];
                slot.payload = Some(Payload::Bytes(attempt.bytes));
                slot.error = Some(attempt.error);
                slot.maybe_written = match attempt.outcome {
                    SendOutcome::Unknown => true,
                    SendOutcome::SequenceGap => false,
                    _ => slot.maybe_written,
                };
                self.on_sequence_error(index, attempt.outcome);
            }
        }

        // The remaining batches wait until nothing is in flight, and until the latest backoff has ended.
        if !self.slots.is_empty() {
            self.recovering = Some(self.recovering.map_or(retry_at, |at| at.max(retry_at)));
        }
    }

    /// Fails every batch that exceeded the delivery timeout and is not in flight.
    pub(super) fn expire(&mut self, now: Instant, finished: &mut Vec<Finished<T, E>>) {
        let timeout = self.limits.delivery_timeout;
        while let Some(index) =
            self.slots.iter().position(|slot| slot.payload.is_some() && now >= slot.created + timeout)
        {
            let error = self.slots[index].error.take();
            self.fail_batch(index, Failure::Expired(error), now, finished);
        }

        if let Some(open) = self.open.take_if(|open| now >= open.created + timeout) {
            finished.push(Finished {
                pending_records: open.pending_records,
                failure: Some(Failure::Expired(None)),
            });
        }
    }

    /// Fails every batch that is not in flight.
    pub(super) fn fail_all(&mut self, error: &E, now: Instant, finished: &mut Vec<Finished<T, E>>) {
        while let Some(index) = self.slots.iter().position(|slot| slot.payload.is_some()) {
            self.fail_batch(index, Failure::Rejected(error.clone()), now, finished);
        }

        if let Some(open) = self.open.take() {
            finished.push(Finished {
                pending_records: open.pending_records,
                failure: Some(Failure::Rejected(error.clone())),
            });
        }
    }

    /// Returns the next time after `now` at which `take` or `expire` may have work. A batch that was ready at
    /// `now` but not taken is blocked on another event and needs no timer.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let oldest = self.slots.iter().find(|slot| slot.payload.is_some()).or(self.open.as_ref());
        let expiry = oldest.map(|slot| slot.created + self.limits.delivery_timeout);
        let linger = self.open.as_ref().map(|open| open.created + self.limits.linger);

        let sending = match self.recovering {
            Some(_) if self.in_flight > 0 => None,
            Some(retry_at) => Some(retry_at),
            None => linger,
        };
        [expiry, sending].into_iter().flatten().filter(|&at| at > now).min()
    }

    fn finish(&mut self, index: usize, failure: Option<Failure<E>>, finished: &mut Vec<Finished<T, E>>) {
        if let Some(slot) = self.slots.remove(index) {
            finished.push(Finished { pending_records: slot.pending_records, failure });
        }
    }

    /// Fails a batch that is not in flight, and handles the gap that it leaves in the sequence.
    fn fail_batch(
        &mut self,
        index: usize,
        failure: Failure<E>,
        now: Instant,
        finished: &mut Vec<Finished<T, E>>,
    ) {
        let sequence = self.slots[index].base_sequence;
        let maybe_written = self.slots[index].maybe_written;
        self.finish(index, Some(failure), finished);

        let Some(sequence) = sequence else { return };

        // It is unknown which sequence the broker expects next, so only a new epoch can restore the order.
        if maybe_written {
            self.require(Repair::NewEpochAfterLoss);
            self.recovering.get_or_insert(now);
            return;
        }

        // The batch was not written, so its sequence is free. An earlier gap takes precedence. If a later
        // batch already has a sequence, the broker will reject it, and that triggers the renumbering.
        // Otherwise the next batch just reuses the free sequence.
        let gap = self.gap.take().filter(|&gap| is_after(sequence, gap)).unwrap_or(sequence);
        if self.slots.iter().any(|slot| slot.base_sequence.is_some_and(|sequence| is_after(sequence, gap))) {
            self.gap = Some(gap);
        } else {
            self.next_sequence = gap;
        }
    }

    /// Splits the batch at `index` into two with consecutive sequences. Returns `false` if it has only one
    /// record.
    fn split(&mut self, index: usize, attempt: &Attempt<E>, second_id: BatchId) -> bool {
        let Some((first, second, first_count)) = split(&attempt.bytes, self.limits.codec) else {
            return false;
        };

        // Shrink future batches to a size that the topic may accept.
        self.limits.batch_size = (attempt.bytes.len() / 2).clamp(1, self.limits.batch_size);

        let slot = &mut self.slots[index];
        let second_records = slot.pending_records.split_off(usize::try_from(first_count).unwrap_or(0));
        let second_slot = Slot {
            id: second_id,
            origin: slot.origin,
            created: slot.created,
            record_count: slot.record_count - first_count,
            pending_records: second_records,
            payload: Some(Payload::Bytes(second)),
            base_sequence: slot.base_sequence.map(|sequence| increment_sequence(sequence, first_count)),
            ordinal: slot.ordinal,
            maybe_written: slot.maybe_written,
            error: Some(attempt.error.clone()),
        };

        if slot.base_sequence.is_some() {
            self.next_ordinal += 1;
        }
        slot.record_count = first_count;
        slot.payload = Some(Payload::Bytes(first));
        slot.error = Some(attempt.error.clone());

        // The second half is one more batch, so it and all later ones move up by one ordinal.
        self.slots.insert(index + 1, second_slot);
        for later in self.slots.iter_mut().skip(index + 1) {
            later.ordinal += 1;
        }
        true
    }

    /// Schedules the repair that `outcome` requires for the batch at `index`, if any.
    fn on_sequence_error(&mut self, index: usize, outcome: SendOutcome) {
        match outcome {
            // After an unfinished batch, a sequence error is only a consequence and disappears when that
            // batch is retried.
            SendOutcome::SequenceGap if index == 0 => {
                let repair = self.gap.map_or(Repair::NewEpoch, Repair::Rewind);
                self.require(repair);
            }
            SendOutcome::Fenced => self.require(Repair::NewIdentity),
            _ => {}
        }
    }

    /// Schedules `repair`, unless one that takes precedence is already scheduled.
    fn require(&mut self, repair: Repair) {
        self.repair = self.repair.max(Some(repair));
    }

    /// Applies the pending sequence repair. No batch may be in flight.
    fn repair_sequence(&mut self, finished: &mut Vec<Finished<T, E>>) {
        debug_assert_eq!(self.in_flight, 0, "a batch in flight cannot be renumbered");
        let Some(repair) = self.repair.take() else { return };

        if self.limits.is_transactional && repair > Repair::NewEpoch {
            // A transactional producer gets a new epoch only when the transaction ends.
            while let Some(mut slot) = self.slots.pop_front() {
                let failure = Some(Failure::OutcomeUnknown(slot.error.take()));
                finished.push(Finished { pending_records: slot.pending_records, failure });
            }
            return;
        }

        // With a new epoch or id, the broker would not recognize a retry as a duplicate. So a batch that may
        // have been written is not sent again.
        if repair >= Repair::NewEpochAfterLoss {
            while let Some(index) = self.slots.iter().position(|slot| slot.maybe_written) {
                let error = self.slots[index].error.take();
                self.finish(index, Some(Failure::OutcomeUnknown(error)), finished);
            }
        }

        // All remaining batches get new sequences when they are taken. Only a rewind keeps the epoch.
        for slot in &mut self.slots {
            slot.base_sequence = None;
        }
        self.gap = None;
        self.next_sequence = 0;
        self.is_established = matches!(repair, Repair::Rewind(_));

        match (repair, &mut self.identity) {
            (Repair::Rewind(sequence), _) => self.next_sequence = sequence,
            (Repair::NewEpoch | Repair::NewEpochAfterLoss, Some(identity))
                if identity.epoch.0 < EPOCH_MAX =>
            {
                identity.epoch = ProducerEpoch(identity.epoch.0 + 1);
            }

            // The id is fenced, or its epochs are used up. The sender requests a new one.
            _ => self.identity = None,
        }
    }
}

/// The result of one attempt to send a batch.
#[derive(Debug)]
pub(super) struct Attempt<E> {
    pub(super) id: BatchId,
    pub(super) outcome: SendOutcome,
    /// The error of the attempt. Ignored if the batch was written.
    pub(super) error: E,
    pub(super) bytes: Vec<u8>,
}

/// The result of appending a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appended {
    /// The record started a new batch.
    InNewBatch,
    /// The record was added to the open batch.
    InOpenBatch,
    /// The record filled the open batch.
    Full,
    /// The record cannot be encoded.
    Invalid,
}

/// Returns `true` if `sequence` comes after `other`. Sequences wrap to 0 after 2147483647, so it does if it
/// is ahead by less than half of that range. For example, 3 comes after 2147483646.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

impl<T, E> Slot<T, E> {
    fn size(&self) -> usize {
        match &self.payload {
            Some(Payload::Builder(builder)) => builder.uncompressed_size(),
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests;
