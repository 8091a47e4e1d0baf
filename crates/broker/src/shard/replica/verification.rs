//! Transaction verification state: the producers that may begin a transaction on a partition.
//!
//! The first batch of a transaction is written only after the transaction coordinator has confirmed that the
//! partition is part of it. Each verification has a [`VerificationGuard`]. A marker that is written meanwhile
//! invalidates the guard, so that a late response for the previous transaction cannot open a hanging one.
//! Source: KIP-890; Kafka `VerificationStateEntry`, `UnifiedLog.maybeStartTransactionVerification`.

use std::collections::BTreeMap;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

/// The token of one verification, unique within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VerificationGuard(u64);

/// A producer's request to begin a transaction on the partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VerificationRequest {
    /// The producer id in the batch.
    pub producer_id: ProducerId,
    /// The producer epoch in the batch.
    pub producer_epoch: ProducerEpoch,
    /// First sequence of its batch; [`i32::MIN`] if it has none.
    pub sequence: i32,
    /// `true` if the verification adds the partition to the transaction (transaction version 2).
    pub adds: bool,
}

/// The verification in progress of one producer.
#[derive(Debug)]
struct Entry {
    guard: VerificationGuard,
    /// The highest epoch seen.
    producer_epoch: ProducerEpoch,
    /// The lowest sequence seen. A later batch must not be appended before an earlier one that is still
    /// pending.
    sequence_min: i32,
    /// [`VerificationRequest::adds`] of the request that began the verification.
    adds: bool,
    /// The time of that request, from which the entry expires.
    since: Timestamp,
}

/// The producers whose verification has started, and whose transaction has not begun in the log.
#[derive(Debug, Default)]
pub(crate) struct Verifications {
    entries: BTreeMap<ProducerId, Entry>,
    /// Number of guards so far, which makes each one unique.
    guard_count: u64,
}

impl Verifications {
    /// Starts a producer's verification, or joins the current one. Returns its guard.
    pub fn begin(&mut self, request: &VerificationRequest, now: Timestamp) -> VerificationGuard {
        let VerificationRequest { producer_id, producer_epoch, sequence, adds } = *request;
        let guard_count = &mut self.guard_count;
        let entry = self.entries.entry(producer_id).or_insert_with(|| {
            *guard_count += 1;
            Entry {
                guard: VerificationGuard(*guard_count),
                producer_epoch,
                sequence_min: sequence,
                adds,
                since: now,
            }
        });

        // Sequence numbers start over in a new epoch, and those of an older epoch no longer matter.
        if producer_epoch == entry.producer_epoch {
            entry.sequence_min = entry.sequence_min.min(sequence);
        } else if producer_epoch > entry.producer_epoch {
            entry.producer_epoch = producer_epoch;
            entry.sequence_min = sequence;
        }
        entry.guard
    }

    /// Drops all entries, which invalidates their guards.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Returns `true` if `guard` is still valid, so that the batch may be written.
    pub fn holds(&self, producer_id: ProducerId, guard: VerificationGuard) -> bool {
        self.entries.get(&producer_id).is_some_and(|entry| entry.guard == guard)
    }

    /// Returns the lowest base sequence among the producer's verifications.
    pub fn sequence_min(&self, producer_id: ProducerId) -> Option<i32> {
        self.entries.get(&producer_id).map(|entry| entry.sequence_min)
    }

    /// Drops a verification that has failed with a non-retriable error.
    pub fn reject(&mut self, producer_id: ProducerId, guard: VerificationGuard) {
        if self.holds(producer_id, guard) {
            self.entries.remove(&producer_id);
        }
    }

    /// Handles an appended batch: its transaction has begun, or ended.
    pub fn appended(&mut self, header: &BatchHeader) {
        if !header.attributes.is_transactional() {
            return;
        }

        let producer_id = header.producer_id;

        // With transaction version 2, a marker has the producer epoch of the next transaction. So an entry
        // with that same epoch belongs to the next transaction, whose verification has overtaken the marker,
        // and must stay.
        let is_next = self.entries.get(&producer_id).is_some_and(|entry| {
            entry.adds && header.attributes.is_control() && entry.producer_epoch == header.producer_epoch
        });
        if !is_next {
            self.entries.remove(&producer_id);
        }
    }

    /// Drops the entries that are at least `expiration_ms` old.
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.entries.retain(|_, entry| now.0.saturating_sub(entry.since.0) < expiration_ms);
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
    use ottla_protocol::record::{BatchBuilder, BatchOptions, BatchView};

    use super::*;

    const PRODUCER: ProducerId = ProducerId(7);

    fn request(epoch: i16, sequence: i32, adds: bool) -> VerificationRequest {
        VerificationRequest { producer_id: PRODUCER, producer_epoch: ProducerEpoch(epoch), sequence, adds }
    }

    fn marker(epoch: i16) -> BatchHeader {
        let end = EndTransactionMarker { result: TransactionResult::Abort, coordinator_epoch: 0 };
        let bytes = end.batch(PRODUCER, ProducerEpoch(epoch), Timestamp(0));
        *BatchView::first_of(&bytes).unwrap().header()
    }

    fn batch(epoch: i16) -> BatchHeader {
        let options = BatchOptions {
            producer_id: PRODUCER,
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: 0,
            is_transactional: true,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.append(Timestamp(0), None, Some(b"v"), &[]).unwrap();
        *BatchView::first_of(&builder.build()).unwrap().header()
    }

    #[test]
    fn marker_invalidates_guard_of_its_transaction() {
        let mut verifications = Verifications::default();
        let guard = verifications.begin(&request(0, 0, false), Timestamp(0));
        assert!(verifications.holds(PRODUCER, guard));
        verifications.appended(&marker(0));
        assert!(!verifications.holds(PRODUCER, guard));
        let next = verifications.begin(&request(0, 0, false), Timestamp(0));
        assert_ne!(guard, next, "a late response does not open the next transaction");
    }

    #[test]
    fn marker_of_previous_transaction_keeps_guard_of_next() {
        let mut verifications = Verifications::default();
        let guard = verifications.begin(&request(1, 0, true), Timestamp(0));
        verifications.appended(&marker(1));
        assert!(verifications.holds(PRODUCER, guard));
        verifications.appended(&batch(1));
        assert!(!verifications.holds(PRODUCER, guard), "the transaction has started");
    }

    #[test]
    fn lowest_sequence_of_epoch_is_kept() {
        let mut verifications = Verifications::default();
        let first = verifications.begin(&request(0, 5, true), Timestamp(0));
        assert_eq!(verifications.begin(&request(0, 3, true), Timestamp(0)), first);
        verifications.begin(&request(0, 9, true), Timestamp(0));
        assert_eq!(verifications.sequence_min(PRODUCER), Some(3));
        verifications.begin(&request(1, 4, true), Timestamp(0));
        assert_eq!(verifications.sequence_min(PRODUCER), Some(4));
    }

    #[test]
    fn unused_verification_expires() {
        let mut verifications = Verifications::default();
        let guard = verifications.begin(&request(0, 0, true), Timestamp(100));
        verifications.expire(Timestamp(199), 100);
        assert!(verifications.holds(PRODUCER, guard));
        verifications.expire(Timestamp(200), 100);
        assert!(!verifications.holds(PRODUCER, guard));
    }
}
