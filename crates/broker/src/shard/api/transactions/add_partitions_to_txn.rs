//! AddPartitionsToTxn: adds partitions to a transaction, or verifies for a broker that they are part of it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::transaction::{
    TransactionRequest, TransactionResponse, TxnPartitions, VerifiedPartition,
};
use ottla_metadata::topic_name::is_listed_as_internal;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{ProducerEpoch, ProducerId, TopicPartition};

use super::MergeState;
use crate::request::RequestOrigin;
use crate::security::access::Access;
use crate::security::operations::AclOperation::Write;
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
    TopicPartition::new(topic, partition)
}

/// Sends each valid transaction of a request to its coordinator. A client's request has one transaction, and
/// a broker's request a list of them.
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
        // Only a client's request needs a check of its transactional id and its topics.
        let client = (!is_batched).then(|| apis.cx.access(&origin.context));
        if let Some(rejected) = reject(apis.cx, client, &transaction) {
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

/// Returns the request with which the coordinator adds the partitions of `transaction`, or only verifies
/// them.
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

/// Returns the error result of a transaction with a denied or unknown partition. None of its partitions is
/// added. `client` is `None` for a broker's request, which its route has authorized.
fn reject(
    cx: &ShardContext,
    client: Option<Access<'_>>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Option<AddPartitionsToTxnResult> {
    let mut denied = BTreeSet::new();
    if let Some(access) = client {
        if let Err(error) = access.check_transaction(Write, &transaction.transactional_id) {
            return Some(result(transaction, |_, _| error));
        }

        // No client may add an internal topic to its transaction.
        let names = transaction.topics.iter().map(|topic| &topic.name);
        denied.extend(
            names.filter(|name| is_listed_as_internal(name) || access.check_topic(Write, name).is_err()),
        );
    }

    let error = |topic: &AddPartitionsToTxnTopic, index: i32| {
        if denied.contains(&topic.name) {
            return Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        let partition = cx.image.topics.by_name(&topic.name).and_then(|topic| topic.partition(index));
        partition.is_none().then_some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    };

    let mut topics = transaction.topics.iter();
    let has_error = topics.any(|topic| topic.partitions.iter().any(|index| error(topic, *index).is_some()));
    has_error.then(|| {
        result(transaction, |topic, index| error(topic, index).unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED))
    })
}

/// Returns the result of a transaction, with the code that `error` returns for each of its partitions.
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
    // Only the transactions that were sent have a part.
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
    let errors = verified
        .iter()
        .map(|verified| ((&*verified.partition.topic, verified.partition.partition), verified.error))
        .collect_map();
    result(transaction, |topic, index| {
        errors.get(&(&*topic.name, index)).copied().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)
    })
}
