//! The transaction APIs: conversion between client requests and transaction coordinator requests.
//!
//! The steps that need the metadata image happen here: unknown partitions are rejected before a request
//! reaches a coordinator.
//! Source: Kafka `KafkaApis`, `TransactionCoordinator`.

use std::collections::BTreeMap;

use ottla_coordinator::partitioner::partition_for;
use ottla_coordinator::transaction::{TransactionRequest, TransactionResponse, TxnPartitions};
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use ottla_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use ottla_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use ottla_protocol::messages::describe_transactions_response::DescribeTransactionsResponse;
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::time::Now;
use ottla_protocol::types::{ProducerEpoch, ProducerId};
use ottla_protocol::wire::DecodeError;

use super::groups::distinct;
use super::{Apis, coordinators, decode};
use crate::request::RequestOrigin;
use crate::request::response::Dispatch;
use crate::request::route::TransactionApi;
use crate::shard::context::ShardContext;
use add_partitions_to_txn::TransactionEntry;

mod add_partitions_to_txn;
mod list_transactions;
pub(crate) mod markers;
pub(crate) mod offsets;

/// The state needed to merge the transaction coordinators' responses (the parts) into the client's response.
pub(crate) enum MergeState {
    /// There is one part, and it is the response.
    Single,
    /// AddOffsetsToTxn: one part.
    AddOffsets,
    /// AddPartitionsToTxn: one part for each transaction that was sent to a coordinator.
    AddPartitions(Vec<TransactionEntry>),
    /// DescribeTransactions: one part per partition; the order of the ids in the request.
    Describe(Vec<String>),
    /// ListTransactions: one part per partition.
    List(list_transactions::Filters),
}

/// Handles a request of a transaction API. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    api: TransactionApi,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let version = origin.context.api_version;
    match api {
        TransactionApi::AddPartitionsToTxn => {
            add_partitions_to_txn::add_partitions(apis, origin, decode(body, version)?, now)
        }
        TransactionApi::AddOffsetsToTxn => add_offsets(apis, origin, decode(body, version)?, now),
        TransactionApi::EndTxn => {
            let request: EndTxnRequest = decode(body, version)?;
            let partition = apis.cx.transaction_partition(&request.transactional_id);
            let requests = vec![(partition, TransactionRequest::EndTxn(request))];
            coordinators::send_to_transactions(apis, origin, MergeState::Single, requests, now);
        }
        TransactionApi::WriteTxnMarkers => markers::write(apis, origin, &decode(body, version)?, now),
        TransactionApi::TxnOffsetCommit => offsets::commit(apis, origin, body, decode(body, version)?, now),
        TransactionApi::DescribeTransactions => describe(apis, origin, decode(body, version)?, now),
        TransactionApi::ListTransactions => {
            list_transactions::list(apis, origin, decode(body, version)?, now)
        }
    }
    Ok(Dispatch::Deferred)
}

/// Handles an InitProducerId with a transactional id.
pub(super) fn init(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    transactional_id: &str,
    request: &InitProducerIdRequest,
    now: Now,
) {
    let partition = apis.cx.transaction_partition(transactional_id);
    let requests = vec![(partition, TransactionRequest::InitProducerId(request.clone()))];
    coordinators::send_to_transactions(apis, origin, MergeState::Single, requests, now);
}

/// Adds the group's partition of `__consumer_offsets` to the transaction.
fn add_offsets(apis: &mut Apis<'_>, origin: RequestOrigin, request: AddOffsetsToTxnRequest, now: Now) {
    // If the topic does not exist yet, this is the partition that the group will have.
    let count = apis.cx.config.groups.offsets_topic_partitions.max(1);
    let offsets_partition = apis
        .cx
        .group_partition(&request.group_id)
        .unwrap_or_else(|_| partition_for(&request.group_id, count));

    let partition = apis.cx.transaction_partition(&request.transactional_id);
    let request = TransactionRequest::AddPartitions {
        partitions: TxnPartitions {
            transactional_id: request.transactional_id,
            producer_id: ProducerId(request.producer_id),
            producer_epoch: ProducerEpoch(request.producer_epoch),
            partitions: vec![add_partitions_to_txn::partition(CONSUMER_OFFSETS, offsets_partition)],
        },
        client_transaction_version: 0,
    };
    coordinators::send_to_transactions(apis, origin, MergeState::AddOffsets, vec![(partition, request)], now);
}

/// Sends a DescribeTransactions to the coordinator of each of its transactional ids.
fn describe(apis: &mut Apis<'_>, origin: RequestOrigin, request: DescribeTransactionsRequest, now: Now) {
    let order = distinct(request.transactional_ids);
    let mut parts = BTreeMap::<Result<i32, ErrorCode>, Vec<String>>::new();
    for id in &order {
        parts.entry(apis.cx.transaction_partition(id)).or_default().push(id.clone());
    }

    let requests = parts.into_iter().map(|(partition, transactional_ids)| {
        (partition, TransactionRequest::DescribeTransactions { transactional_ids })
    });
    let requests = requests.collect();
    coordinators::send_to_transactions(apis, origin, MergeState::Describe(order), requests, now);
}

/// Merges the parts into the response, and sends it.
pub(crate) fn finish(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    kind: MergeState,
    parts: Vec<TransactionResponse>,
) {
    match kind {
        MergeState::Single => finish_single(cx, origin, parts),
        MergeState::AddOffsets => {
            for part in parts {
                if let TransactionResponse::AddPartitions(error) = part {
                    let response = AddOffsetsToTxnResponse::from_error(error);
                    cx.respond_with(origin, &response);
                }
            }
        }
        MergeState::AddPartitions(transactions) => {
            add_partitions_to_txn::finish(cx, origin, transactions, parts)
        }
        MergeState::Describe(order) => {
            let mut described = BTreeMap::new();
            for part in parts {
                if let TransactionResponse::DescribeTransactions(states) = part {
                    described.extend(states.into_iter().map(|state| (state.transactional_id.clone(), state)));
                }
            }

            let transaction_states = order.iter().filter_map(|id| described.remove(id)).collect();
            let response = DescribeTransactionsResponse { transaction_states, ..Default::default() };
            cx.respond_with(origin, &response);
        }
        MergeState::List(filters) => list_transactions::finish(cx, origin, filters, parts),
    }
}

/// Sends the response of a request that had a single coordinator.
fn finish_single(cx: &mut ShardContext, origin: &RequestOrigin, parts: Vec<TransactionResponse>) {
    for part in parts {
        match part {
            TransactionResponse::InitProducerId(response) => cx.respond_with(origin, &response),
            TransactionResponse::EndTxn(response) => cx.respond_with(origin, &response),
            other => unreachable!("{other:?} is not a response of one part"),
        }
    }
}
