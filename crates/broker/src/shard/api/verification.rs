//! Transaction verification: a transactional write waits until the transaction coordinator confirms that its
//! partitions are part of the transaction.
//!
//! ```text
//! enqueue ─► oldest write ─► guards, AddPartitionsToTxn ─► response ─► complete, start the next
//!                │                ▲                           │           ▲
//!                │                └─ CONCURRENT_TRANSACTIONS ─┘           │
//!                └─ transaction already open on all partitions ───────────┘
//! ```
//!
//! A producer's writes are processed in arrival order. With transaction version 2 the broker adds the
//! partitions to the transaction; for older clients it only verifies them.
//! Source: KIP-890; Kafka `AddPartitionsToTxnManager`, `ReplicaManager.handleProduceAppend`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, ProducerEpoch, ProducerId};

use super::Apis;
use super::delayed::DelayedOperation;
use super::produce::UnverifiedBatches;
use super::transactions::offsets::{self, UnverifiedCommit};
use crate::peer::{PeerBody, PeerChannel};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::verification::{VerificationGuard, VerificationRequest};
use crate::shard::rpc::outbound::OutboundRequestKind;

/// First version of AddPartitionsToTxn that brokers send.
const BATCHED_FROM: i16 = 4;

/// The verification that a request's version supports. Source: Kafka
/// `AddPartitionsToTxnManager.TransactionSupportedOperation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Verify the partitions; the client does not support `TRANSACTION_ABORTABLE`.
    Verify,
    /// Verify the partitions.
    VerifyAbortable,
    /// Add the partitions to the transaction.
    Add,
}

impl Operation {
    /// Returns the operation for a version of Produce.
    pub fn of_produce(version: i16) -> Self {
        match version {
            12.. => Self::Add,
            11 => Self::VerifyAbortable,
            _ => Self::Verify,
        }
    }

    /// Returns the operation for a version of TxnOffsetCommit.
    pub fn of_txn_offset_commit(version: i16) -> Self {
        match version {
            5.. => Self::Add,
            4 => Self::VerifyAbortable,
            _ => Self::Verify,
        }
    }
}

/// A partition that is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub id: PartitionId,
    /// First sequence of the batch.
    pub sequence: i32,
}

/// A write that waits for verification.
pub(crate) struct PendingWrite {
    pub transactional_id: String,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub operation: Operation,
    pub targets: Vec<Target>,
    pub work: Work,
}

/// The request that continues after the verification.
pub(crate) enum Work {
    Produce(UnverifiedBatches),
    Commit(UnverifiedCommit),
}

/// The result of verifying one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerificationResult {
    /// Verification is disabled, or this broker does not lead the partition, which the append reports.
    Unchecked,
    /// The transaction is already open on the partition.
    Open,
    /// The partition is part of the transaction, and may be written while the guard is valid.
    Verified(VerificationGuard),
    /// The partition is not part of the transaction, or the verification failed.
    Rejected(ErrorCode),
}

/// A write whose AddPartitionsToTxn request is in flight.
struct InFlightVerification {
    write: PendingWrite,
    /// One result for each target.
    verification_results: Vec<VerificationResult>,
    /// The start of the first attempt, which limits the retries.
    since: Monotonic,
}

/// The writes of one producer.
#[derive(Default)]
struct Producer {
    in_flight: Option<InFlightVerification>,
    waiting: VecDeque<PendingWrite>,
}

/// The writes that wait for verification on one shard, by producer.
#[derive(Default)]
pub(crate) struct PendingVerifications(BTreeMap<ProducerId, Producer>);

impl PendingVerifications {
    /// Returns `true` if the producer has a pending write to the partition. Later writes must queue after it.
    pub fn contains(&self, producer_id: ProducerId, id: PartitionId) -> bool {
        let targets = |write: &PendingWrite| write.targets.iter().any(|target| target.id == id);
        self.0.get(&producer_id).is_some_and(|producer| {
            producer.in_flight.iter().any(|in_flight| targets(&in_flight.write))
                || producer.waiting.iter().any(targets)
        })
    }
}

/// Returns `true` if a transactional write to a partition of this shard must wait for verification.
pub(crate) fn needs_verification(
    apis: &Apis<'_>,
    operation: Operation,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    id: PartitionId,
) -> bool {
    if operation != Operation::Add && !apis.cx.config.transactions.is_partition_verification_enabled {
        return false;
    }
    let is_open = apis
        .replicas
        .partition(id)
        .is_some_and(|partition| partition.has_open_transaction(producer_id, epoch));
    !is_open || apis.state.pending_verifications.contains(producer_id, id)
}

/// Queues a write. Drops queued writes whose requests have timed out, which would otherwise accumulate while
/// a coordinator hangs.
pub(crate) fn enqueue(apis: &mut Apis<'_>, write: PendingWrite, now: Now) {
    let producer_id = write.producer_id;
    let pending_verifications = &mut apis.state.pending_verifications;
    let purgatory = &apis.state.purgatory;
    let producer = pending_verifications.0.entry(producer_id).or_default();

    producer.waiting.retain(|write| match &write.work {
        Work::Produce(batches) => purgatory.contains(batches.waiter),
        // A commit needs a response, which `process_queue` sends.
        Work::Commit(_) => true,
    });

    producer.waiting.push_back(write);
    if producer.in_flight.is_none() {
        process_queue(apis, producer_id, now);
    }
}

/// Completes a producer's queued writes until one needs the coordinator, and sends the request for that one.
fn process_queue(apis: &mut Apis<'_>, producer_id: ProducerId, now: Now) {
    while let Some(producer) = apis.state.pending_verifications.0.get_mut(&producer_id) {
        let Some(write) = producer.waiting.pop_front() else {
            apis.state.pending_verifications.0.remove(&producer_id);
            return;
        };

        // While a coordinator hangs, each write holds up the queue for a whole request timeout. So a commit
        // that has already waited that long fails as if its own request had timed out.
        if let Work::Commit(commit) = &write.work
            && now.mono.since(commit.received_at) >= apis.cx.config.inter_node.request_timeout
        {
            finish(apis, write, &[VerificationResult::Rejected(ErrorCode::NETWORK_EXCEPTION)], now);
            continue;
        }

        if let Some(in_flight) = begin(apis, write, now.mono, now) {
            if let Some(producer) = apis.state.pending_verifications.0.get_mut(&producer_id) {
                producer.in_flight = Some(in_flight);
            }
            return send_request(apis, producer_id);
        }
    }
}

/// Checks a write's partitions locally. Returns the write if it needs the coordinator, and otherwise
/// completes it.
fn begin(
    apis: &mut Apis<'_>,
    write: PendingWrite,
    since: Monotonic,
    now: Now,
) -> Option<InFlightVerification> {
    let verification_results: Vec<VerificationResult> = write
        .targets
        .iter()
        .map(|target| check_locally(apis.cx, apis.replicas, &write, target, now))
        .collect();

    if verification_results
        .iter()
        .any(|verification_result| matches!(verification_result, VerificationResult::Verified(_)))
    {
        return Some(InFlightVerification { write, verification_results, since });
    }
    finish(apis, write, &verification_results, now);
    None
}

/// Checks one partition locally. `Verified` means here that a guard was created, and that the coordinator
/// must still confirm the partition.
fn check_locally(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    write: &PendingWrite,
    target: &Target,
    now: Now,
) -> VerificationResult {
    if write.operation != Operation::Add && !cx.config.transactions.is_partition_verification_enabled {
        return VerificationResult::Unchecked;
    }

    let Some(partition) = replicas.partition_mut(target.id).filter(|partition| partition.is_leader()) else {
        return VerificationResult::Unchecked;
    };

    let producer_id = write.producer_id;
    let producer_epoch = write.producer_epoch;
    match partition.get_or_open_log(cx, now).map(drop) {
        // It is no error if a job has the log. The append waits for the job, and then makes the checks that
        // need the log.
        Err(error) if !partition.has_log_job() => return VerificationResult::Rejected(error),
        Ok(()) | Err(_) => {}
    }

    if partition.producer_epoch(producer_id).is_some_and(|known| producer_epoch < known) {
        return VerificationResult::Rejected(ErrorCode::INVALID_PRODUCER_EPOCH);
    }
    if partition.has_open_transaction(producer_id, producer_epoch) {
        return VerificationResult::Open;
    }

    let adds = write.operation == Operation::Add;
    let request = VerificationRequest { producer_id, producer_epoch, sequence: target.sequence, adds };
    VerificationResult::Verified(partition.verifications_mut().begin(&request, now.wall))
}

/// Sends the AddPartitionsToTxn for a producer's write in flight, with the partitions that have a guard.
fn send_request(apis: &mut Apis<'_>, producer_id: ProducerId) {
    let Some(in_flight) =
        apis.state.pending_verifications.0.get(&producer_id).and_then(|producer| producer.in_flight.as_ref())
    else {
        return;
    };

    let InFlightVerification { write, verification_results, .. } = in_flight;
    let mut topics = BTreeMap::<String, Vec<i32>>::new();
    for (target, verification_result) in write.targets.iter().zip(verification_results) {
        if matches!(verification_result, VerificationResult::Verified(_))
            && let Some(partition) = apis.replicas.partition(target.id)
        {
            topics.entry(partition.topic().to_string()).or_default().push(target.id.partition);
        }
    }

    let topics = topics.into_iter().map(|(name, partitions)| AddPartitionsToTxnTopic { name, partitions });
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: write.transactional_id.clone(),
        producer_id: write.producer_id.0,
        producer_epoch: write.producer_epoch.0,
        verify_only: write.operation != Operation::Add,
        topics: topics.collect(),
    };

    let coordinator = apis.cx.transaction_coordinator(&write.transactional_id);
    let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
    match coordinator {
        Some(broker) if broker != apis.cx.identity.node_id => {
            let body =
                PeerBody::within(request, BATCHED_FROM..=AddPartitionsToTxnRequest::API_KEY.max_version());
            apis.cx.send_to_broker(
                broker,
                PeerChannel::Coordination,
                body,
                OutboundRequestKind::Verify(producer_id),
            );
        }
        // This broker also handles a transactional id without a coordinator, and returns the error.
        _ => apis.cx.rpc.send_internal(&request, OutboundRequestKind::Verify(producer_id)),
    }
}

/// Handles the coordinator's response for a producer's oldest write; `response` is `None` if the request
/// failed.
pub(crate) fn on_response(
    apis: &mut Apis<'_>,
    producer_id: ProducerId,
    response: Option<&AddPartitionsToTxnResponse>,
    now: Now,
) {
    let Some(in_flight) = apis
        .state
        .pending_verifications
        .0
        .get_mut(&producer_id)
        .and_then(|producer| producer.in_flight.take())
    else {
        return;
    };

    let InFlightVerification { write, mut verification_results, since } = in_flight;
    let mut is_concurrent = false;
    for (target, verification_result) in write.targets.iter().zip(&mut verification_results) {
        let VerificationResult::Verified(guard) = *verification_result else { continue };
        let error = match (response, apis.replicas.partition(target.id)) {
            (None, _) | (_, None) => ErrorCode::NETWORK_EXCEPTION,
            (Some(response), Some(partition)) => error_of(response, partition.topic(), target.id.partition),
        };
        is_concurrent |= error == ErrorCode::CONCURRENT_TRANSACTIONS;
        if error != ErrorCode::NONE {
            *verification_result = VerificationResult::Rejected(client_error(error, write.operation));

            // After a transient error the guard remains, because the same write may still succeed.
            if !is_transient(error)
                && let Some(partition) = apis.replicas.partition_mut(target.id)
            {
                partition.verifications_mut().reject(producer_id, guard);
            }
        }
    }

    let transactions = &apis.cx.config.transactions;
    let retry_timeout = millis(transactions.add_partitions_retry_backoff_ms_max);
    if is_concurrent && write.operation == Operation::Add && now.mono < since + retry_timeout {
        // The producer's previous transaction is ending. Retrying here is faster than a retry by the client.
        // The write stays in flight meanwhile, so that later writes do not overtake it.
        let again = now.mono + millis(transactions.add_partitions_retry_backoff_ms);
        if let Some(producer) = apis.state.pending_verifications.0.get_mut(&producer_id) {
            producer.in_flight = Some(InFlightVerification { write, verification_results, since });
        }
        apis.state.purgatory.park(DelayedOperation::Verification(producer_id), again, None);
        return;
    }

    finish(apis, write, &verification_results, now);
    process_queue(apis, producer_id, now);
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Retries a verification after its backoff.
pub(crate) fn retry(apis: &mut Apis<'_>, producer_id: ProducerId, now: Now) {
    let Some(producer) = apis.state.pending_verifications.0.get_mut(&producer_id) else { return };
    let Some(InFlightVerification { write, since, .. }) = producer.in_flight.take() else { return };
    match begin(apis, write, since, now) {
        Some(in_flight) => {
            if let Some(producer) = apis.state.pending_verifications.0.get_mut(&producer_id) {
                producer.in_flight = Some(in_flight);
            }
            send_request(apis, producer_id);
        }
        None => process_queue(apis, producer_id, now),
    }
}

/// Returns the coordinator's error code for a partition, or the top-level one if the response lacks the
/// partition.
fn error_of(response: &AddPartitionsToTxnResponse, topic: &str, index: i32) -> ErrorCode {
    let topics = response.results_by_transaction.iter().flat_map(|result| &result.topic_results);
    let partitions =
        topics.filter(|result| result.name == topic).flat_map(|result| &result.results_by_partition);
    let mut of_partition = partitions.filter(|result| result.partition_index == index);
    match of_partition.next() {
        Some(result) => ErrorCode::from(result.partition_error_code),
        None if response.error_code != 0 => ErrorCode::from(response.error_code),
        None => ErrorCode::NONE,
    }
}

/// Converts an error into one that clients of `operation` support.
fn client_error(error: ErrorCode, operation: Operation) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if operation == Operation::Verify => ErrorCode::INVALID_TXN_STATE,
        other => other,
    }
}

/// Returns `true` if the same write may succeed when it is retried.
pub(crate) fn is_transient(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
    )
}

/// Continues the request of a write, with one result for each of its targets.
fn finish(apis: &mut Apis<'_>, write: PendingWrite, verification_results: &[VerificationResult], now: Now) {
    match write.work {
        Work::Produce(batches) => super::produce::verified(apis, batches, verification_results, now),
        Work::Commit(commit) => {
            if let Some((target, verification_result)) = write.targets.iter().zip(verification_results).next()
            {
                offsets::verified(apis, commit, target, *verification_result, now);
            }
        }
    }
}
