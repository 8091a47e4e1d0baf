//! AddPartitionsToTxn: adds partitions to a transaction, or verifies for a broker that they are part of it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::transaction::{
    TopicPartition, TransactionRequest, TransactionResponse, TxnPartitions, VerifiedPartition,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

use super::MergeState;
use crate::request::RequestOrigin;
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;

/// First version that brokers send. It batches transactions, and adds partitions for clients with transaction
/// version 2.
const BATCHED_FROM: i16 = 4;

/// One transaction of a request.
pub(crate) enum TransactionEntry {
    /// Rejected without a request to its coordinator.
    Rejected(AddPartitionsToTxnResult),
    /// Sent to its coordinator.
    Sent(AddPartitionsToTxnTransaction),
}

pub(super) fn partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition { topic: topic.to_owned(), partition }
}

pub(super) fn add_partitions(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: AddPartitionsToTxnRequest,
    now: Now,
) {
    let is_batched = origin.context.api_version >= BATCHED_FROM;
    let transactions = if is_batched {
        request.transactions
    } else {
        vec![AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        }]
    };
    let mut entries = Vec::with_capacity(transactions.len());
    let mut requests = Vec::with_capacity(transactions.len());
    for transaction in transactions {
        if let Some(rejected) = reject_missing(apis.cx, &transaction) {
            entries.push(TransactionEntry::Rejected(rejected));
            continue;
        }
        let client_transaction_version = if is_batched { 2 } else { 0 };
        requests.push((
            apis.cx.transaction_partition(&transaction.transactional_id),
            coordinator_request(&transaction, client_transaction_version),
        ));
        entries.push(TransactionEntry::Sent(transaction));
    }
    coordinators::send_to_transactions(apis, origin, MergeState::AddPartitions(entries), requests, now);
}

fn coordinator_request(
    transaction: &AddPartitionsToTxnTransaction,
    client_transaction_version: i16,
) -> TransactionRequest {
    // Each partition gets a copy of its topic's name, so repeated ones are dropped first.
    let mut topics = BTreeMap::<&str, BTreeSet<i32>>::new();
    for topic in &transaction.topics {
        topics.entry(&topic.name).or_default().extend(&topic.partitions);
    }
    let partitions =
        topics.iter().flat_map(|(name, indexes)| indexes.iter().map(|index| partition(name, *index)));
    let partitions = TxnPartitions {
        transactional_id: transaction.transactional_id.clone(),
        producer_id: ProducerId(transaction.producer_id),
        producer_epoch: ProducerEpoch(transaction.producer_epoch),
        partitions: partitions.collect(),
    };
    if transaction.verify_only {
        TransactionRequest::VerifyPartitions(partitions)
    } else {
        TransactionRequest::AddPartitions { partitions, client_transaction_version }
    }
}

/// Returns the error result of a transaction with an unknown partition. None of its partitions is added.
fn reject_missing(
    cx: &ShardContext,
    transaction: &AddPartitionsToTxnTransaction,
) -> Option<AddPartitionsToTxnResult> {
    let exists = |topic: &AddPartitionsToTxnTopic, index: i32| {
        cx.image.topics.by_name(&topic.name).is_some_and(|topic| topic.partition(index).is_some())
    };
    let exist_all =
        transaction.topics.iter().all(|topic| topic.partitions.iter().all(|index| exists(topic, *index)));
    if exist_all {
        return None;
    }
    Some(result(transaction, |topic, index| {
        if exists(topic, index) {
            ErrorCode::OPERATION_NOT_ATTEMPTED
        } else {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        }
    }))
}

fn result(
    transaction: &AddPartitionsToTxnTransaction,
    error: impl Fn(&AddPartitionsToTxnTopic, i32) -> ErrorCode,
) -> AddPartitionsToTxnResult {
    let topics = transaction.topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name.clone(),
        results_by_partition: topic
            .partitions
            .iter()
            .map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: error(topic, *index).into(),
            })
            .collect(),
    });
    AddPartitionsToTxnResult {
        transactional_id: transaction.transactional_id.clone(),
        topic_results: topics.collect(),
    }
}

/// Merges the coordinators' responses in the order of the transactions, and sends the response.
pub(super) fn finish(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    transactions: Vec<TransactionEntry>,
    parts: Vec<TransactionResponse>,
) {
    let mut parts = parts.into_iter();
    let results = transactions.into_iter().filter_map(|transaction| match transaction {
        TransactionEntry::Rejected(result) => Some(result),
        TransactionEntry::Sent(transaction) => Some(match parts.next()? {
            TransactionResponse::AddPartitions(error) => result(&transaction, |_, _| error),
            TransactionResponse::VerifyPartitions(verified) => verified_result(&transaction, &verified),
            other => unreachable!("{other:?} is not a response to AddPartitionsToTxn"),
        }),
    });
    let mut results: Vec<AddPartitionsToTxnResult> = results.collect();
    let response = if origin.context.api_version >= BATCHED_FROM {
        AddPartitionsToTxnResponse { results_by_transaction: results, ..Default::default() }
    } else {
        let results_by_topic_v3_and_below =
            results.pop().map(|result| result.topic_results).unwrap_or_default();
        AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() }
    };
    cx.respond_with(origin, &response);
}

fn verified_result(
    transaction: &AddPartitionsToTxnTransaction,
    verified: &[VerifiedPartition],
) -> AddPartitionsToTxnResult {
    let errors: BTreeMap<_, _> = verified
        .iter()
        .map(|verified| ((&*verified.partition.topic, verified.partition.partition), verified.error))
        .collect();
    result(transaction, |topic, index| {
        errors.get(&(&*topic.name, index)).copied().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)
    })
}
