//! The metadata of a transactional id and its state transitions. A transition returns new metadata, which
//! takes effect when its record is committed.
//!
//! Source: Kafka `TransactionMetadata`, `TxnTransitMetadata`.

use std::collections::BTreeSet;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{ProducerEpoch, ProducerId, TopicPartition};

use super::state::TransactionState;
use crate::messages::ErrorCode;

/// First transaction version in which each transaction has its own producer epoch.
/// Source: KIP-890.
pub(super) const EPOCH_BUMP_FROM: i16 = 2;

/// The logged state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) state: TransactionState,
    pub(super) producer_id: ProducerId,
    /// The producer id before the last transition.
    pub(super) previous_producer_id: ProducerId,
    /// The producer id to use after this transaction, if the epochs of the current one are exhausted.
    pub(super) next_producer_id: ProducerId,
    /// [`ProducerEpoch::NONE`] until the first InitProducerId is committed.
    pub(super) producer_epoch: ProducerEpoch,
    /// The previous epoch, which distinguishes a retry from a fenced producer.
    pub(super) last_producer_epoch: ProducerEpoch,
    /// The producer's `transaction.timeout.ms`, or `i32::MAX` for two-phase commit.
    pub(super) timeout_ms: i32,
    /// Partitions of the transaction. In a prepared state, only those whose marker is not written yet.
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// [`Timestamp::NONE`] before the first transaction.
    pub(super) start_timestamp: Timestamp,
    /// The time of the last transition, from which an idle id's expiration counts.
    pub(super) last_update_timestamp: Timestamp,
    /// The transaction version of the last request that has added partitions or ended the transaction.
    pub(super) client_transaction_version: i16,
}

impl Metadata {
    /// Creates the metadata of a new transactional id.
    pub(super) fn new(producer_id: ProducerId, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            state: TransactionState::Empty,
            producer_id,
            previous_producer_id: ProducerId::NONE,
            next_producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            last_producer_epoch: ProducerEpoch::NONE,
            timeout_ms,
            partitions: BTreeSet::new(),
            start_timestamp: Timestamp::NONE,
            last_update_timestamp: now,
            client_transaction_version: 0,
        }
    }

    /// Returns a copy in `state`. Every transition records the previous producer id.
    fn transition(&self, state: TransactionState) -> Self {
        assert!(
            state.may_follow(self.state),
            "invalid transaction state transition to {} from {}",
            state.name(),
            self.state.name()
        );
        Self { state, previous_producer_id: self.producer_id, ..self.clone() }
    }

    /// Bumps the epoch for an InitProducerId. `expected` is the epoch in the request, if any.
    ///
    /// Errors: PRODUCER_FENCED if `expected` is neither the current epoch nor, as in a retry, the last one;
    /// UNKNOWN_SERVER_ERROR if the epochs are exhausted, which the caller handles only for a producer with
    /// the current epoch.
    pub(super) fn with_next_epoch(
        &self,
        timeout_ms: i32,
        expected: Option<ProducerEpoch>,
        now: Timestamp,
    ) -> Result<Self, ErrorCode> {
        if self.is_epoch_exhausted() {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }

        let next = self.fencing_epoch();
        let (producer_epoch, last_producer_epoch) = match expected {
            // A new producer fences every earlier one, so no retry with an earlier epoch is accepted.
            None => (next, ProducerEpoch::NONE),

            // The current producer wants a new epoch. Its old one is kept, to recognize a retry.
            Some(epoch) if epoch == self.producer_epoch || self.producer_epoch == ProducerEpoch::NONE => {
                (next, self.producer_epoch)
            }

            // This is the retry of such a request, whose response was lost. It gets the same epoch.
            Some(epoch) if epoch == self.last_producer_epoch => {
                (self.producer_epoch, self.last_producer_epoch)
            }
            Some(_) => return Err(ErrorCode::PRODUCER_FENCED),
        };

        Ok(Self { producer_epoch, last_producer_epoch, ..self.emptied(timeout_ms, now) })
    }

    /// Switches to a new producer id, because the current one has no epochs left, or may be from before a
    /// restore. `is_epoch_known` is `true` if the request has named the current epoch.
    pub(super) fn with_next_producer_id(
        &self,
        producer_id: ProducerId,
        timeout_ms: i32,
        is_epoch_known: bool,
        now: Timestamp,
    ) -> Self {
        let last_producer_epoch = if is_epoch_known { self.producer_epoch } else { ProducerEpoch::NONE };
        Self {
            producer_id,
            producer_epoch: ProducerEpoch(0),
            last_producer_epoch,
            ..self.emptied(timeout_ms, now)
        }
    }

    /// Returns a copy in the state Empty, without a transaction.
    fn emptied(&self, timeout_ms: i32, now: Timestamp) -> Self {
        Self {
            timeout_ms,
            partitions: BTreeSet::new(),
            start_timestamp: Timestamp::NONE,
            last_update_timestamp: now,
            ..self.transition(TransactionState::Empty)
        }
    }

    /// Adds partitions to the transaction, starting one if none is open.
    pub(super) fn with_partitions(
        &self,
        added: impl IntoIterator<Item = TopicPartition>,
        client_transaction_version: i16,
        now: Timestamp,
    ) -> Self {
        let mut next = self.transition(TransactionState::Ongoing);
        if self.state.is_idle() {
            next.start_timestamp = now;
        }
        next.partitions.extend(added);
        next.last_update_timestamp = now;
        next.client_transaction_version = client_transaction_version;
        next
    }

    /// Moves to PrepareCommit or PrepareAbort. From transaction version 2 this bumps the epoch;
    /// `next_producer_id` replaces the producer id afterwards if the epochs are exhausted.
    pub(super) fn prepared(
        &self,
        state: TransactionState,
        client_transaction_version: i16,
        next_producer_id: ProducerId,
        now: Timestamp,
    ) -> Self {
        let mut next = self.transition(state);
        if client_transaction_version >= EPOCH_BUMP_FROM {
            // Saturate, so that a transaction at the maximum epoch can still be aborted and the id can
            // recover.
            next.producer_epoch = ProducerEpoch(self.producer_epoch.0.saturating_add(1));
            next.last_producer_epoch = self.producer_epoch;
        }

        if self.state.is_idle() {
            // No transaction was open, so there is no start time.
            next.start_timestamp = now;
        }

        next.next_producer_id = next_producer_id;
        next.last_update_timestamp = now;
        next.client_transaction_version = client_transaction_version;
        next
    }

    /// Moves to CompleteCommit or CompleteAbort, after all markers are written.
    pub(super) fn completed(&self, now: Timestamp) -> Self {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };

        let mut next = self.transition(state);
        if self.client_transaction_version >= EPOCH_BUMP_FROM && self.next_producer_id != ProducerId::NONE {
            next.producer_id = self.next_producer_id;
            next.producer_epoch = ProducerEpoch(0);
        }

        next.next_producer_id = ProducerId::NONE;
        next.partitions = BTreeSet::new();
        next.last_update_timestamp = now;
        next
    }

    /// Returns `true` if the producer id has no epoch left for another producer.
    pub(super) fn is_epoch_exhausted(&self) -> bool {
        is_epoch_exhausted(self.producer_epoch)
    }

    /// Returns the epoch that fences the current producer.
    pub(super) fn fencing_epoch(&self) -> ProducerEpoch {
        ProducerEpoch(self.producer_epoch.0.saturating_add(1))
    }

    /// Returns `true` if transactions never time out, because an external coordinator decides their result.
    /// Source: KIP-939.
    pub(super) fn is_two_phase_commit(&self) -> bool {
        self.timeout_ms == i32::MAX
    }
}

/// Returns `true` if `epoch` is at or above the last one that a client may use.
pub(super) fn is_epoch_exhausted(epoch: ProducerEpoch) -> bool {
    epoch.0 >= i16::MAX - 1
}
