//! Transactional batches that wait for verification that their partitions are part of the transaction.

use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::produce_view::ProduceView;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, ProducerEpoch, ProducerId};

use super::append::append;
use super::{Pending, respond_if_done, update_outcome, validation};
use crate::shard::api::Apis;
use crate::shard::api::verification::{self, Operation, PendingWrite, Target, VerificationResult, Work};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::produce::{AppendParams, ShardBatch};

/// The batches of one request that wait for verification.
pub(crate) struct UnverifiedBatches {
    /// The delayed Produce that waits for the outcomes.
    pub(in crate::shard::api) waiter: DelayedOperationId,
    pub(super) params: AppendParams,
    pub(super) batches: Vec<ShardBatch>,
}

/// The producer of a request's transactional batches, and the verification that its version requires.
pub(super) struct Writer {
    pub(super) transactional_id: Arc<str>,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    operation: Operation,
}

impl Writer {
    /// Returns the producer of a request's transactional batches, if there are any.
    ///
    /// Errors: `INVALID_PRODUCER_ID_MAPPING` if there are several.
    pub(super) fn of(request: &ProduceView<'_>, version: i16) -> Result<Option<Self>, ErrorCode> {
        let Some(transactional_id) = request.transactional_id.as_deref() else { return Ok(None) };

        let partitions = request.topics().flat_map(|topic| topic.partitions());
        let mut producers =
            partitions.filter_map(|partition| transactional(partition.records.unwrap_or_default()));
        let Some(TransactionalBatch { producer_id, producer_epoch, .. }) = producers.next() else {
            return Ok(None);
        };
        if producers.any(|other| other.producer_id != producer_id || other.producer_epoch != producer_epoch) {
            return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        }

        let operation = Operation::of_produce(version);
        Ok(Some(Self { transactional_id: transactional_id.into(), producer_id, producer_epoch, operation }))
    }

    /// Returns the producer of the transactional batches that another shard has sent.
    pub(super) fn of_batches(
        transactional_id: Arc<str>,
        batches: &[ShardBatch],
        version: i16,
    ) -> Option<Self> {
        let TransactionalBatch { producer_id, producer_epoch, .. } =
            batches.iter().find_map(|batch| transactional(&batch.records))?;
        let operation = Operation::of_produce(version);
        Some(Self { transactional_id, producer_id, producer_epoch, operation })
    }

    /// Returns `true` if a batch must wait for verification.
    pub(super) fn needs_verification(&self, apis: &Apis<'_>, id: PartitionId, records: &[u8]) -> bool {
        transactional(records).is_some()
            && verification::needs_verification(
                apis,
                self.operation,
                self.producer_id,
                self.producer_epoch,
                id,
            )
    }

    /// Queues batches for verification.
    pub(super) fn verify(&self, apis: &mut Apis<'_>, batches: UnverifiedBatches, now: Now) {
        if batches.batches.is_empty() {
            return;
        }

        let targets = batches.batches.iter().map(|batch| {
            let sequence = transactional(&batch.records).map_or(0, |header| header.base_sequence);
            Target { id: batch.id, sequence }
        });
        let unverified = PendingWrite {
            transactional_id: self.transactional_id.to_string(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            operation: self.operation,
            targets: targets.collect(),
            work: Work::Produce(batches),
        };

        verification::enqueue(apis, unverified, now);
    }
}

/// The fields of a transactional batch's header that verification needs.
struct TransactionalBatch {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
}

/// Reads the header of the batch `records`. Returns `None` if it is malformed or not transactional.
fn transactional(records: &[u8]) -> Option<TransactionalBatch> {
    let header = BatchHeader::parse(records).ok()?;
    if !header.attributes.is_transactional() || !header.has_producer_id() {
        return None;
    }

    Some(TransactionalBatch {
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
    })
}

/// Appends the batches that passed verification, and fails the others.
pub(crate) fn verified(
    apis: &mut Apis<'_>,
    unverified: UnverifiedBatches,
    verification_results: &[VerificationResult],
    now: Now,
) {
    let UnverifiedBatches { waiter, mut params, batches } = unverified;
    let mut queued = Vec::new();
    for (batch, verification_result) in batches.into_iter().zip(verification_results) {
        match append(apis, batch.id, &mut params, &batch.records, *verification_result, None, now) {
            (_, Pending::Validation) => queued.push((batch, *verification_result)),
            outcome => update_outcome(apis, waiter, batch.index, outcome),
        }
    }

    validation::enqueue(apis, waiter, &params, queued, now);
    respond_if_done(apis, waiter);
}
