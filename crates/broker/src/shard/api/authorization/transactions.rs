//! The guards of the transaction APIs.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use ottla_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use ottla_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use ottla_protocol::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TransactionState,
};
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::end_txn_response::EndTxnResponse;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use ottla_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequest;
use ottla_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::resources::{Decision, check_topic_id, remove_denied, sort_like};
use crate::security::access::Access;
use crate::security::authorizer::{CLUSTER_NAME, ResourceType};
use crate::security::operations::AclOperation::{Describe, IdempotentWrite, Read, TwoPhaseCommit, Write};
use crate::shard::api::groups::distinct;
use crate::shard::api::init_producer_id;
use crate::shard::api::transactions::offsets::TOPIC_IDS_FROM;
use crate::shard::context::ShardContext;

/// Guards InitProducerId. A transactional id needs `WRITE`, and for a two-phase commit also
/// `TWO_PHASE_COMMIT`.
pub(super) fn init_producer_id(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut InitProducerIdRequest,
) -> Decision<InitProducerIdResponse> {
    let result = match &request.transactional_id {
        Some(id) if request.enable_2pc => {
            access.check_transaction(Write, id).and_then(|()| access.check_transaction(TwoPhaseCommit, id))
        }
        Some(id) => access.check_transaction(Write, id),
        None => check_idempotent_write(access),
    };
    Decision::whole(result, init_producer_id::failed)
}

pub(super) fn add_offsets(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut AddOffsetsToTxnRequest,
) -> Decision<AddOffsetsToTxnResponse> {
    let result = check_commit(access, &request.transactional_id, &request.group_id);
    Decision::whole(result, AddOffsetsToTxnResponse::from_error)
}

pub(super) fn end(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut EndTxnRequest,
) -> Decision<EndTxnResponse> {
    Decision::whole(access.check_transaction(Write, &request.transactional_id), EndTxnResponse::from_error)
}

/// Guards TxnOffsetCommit, which needs `WRITE` on the transactional id, and `READ` on the group and on each
/// topic.
pub(super) fn commit_offsets(
    cx: &ShardContext,
    access: Access<'_>,
    request: &mut TxnOffsetCommitRequest,
) -> Decision<TxnOffsetCommitResponse> {
    // The response has no top-level error code, so a denied transactional id or group is reported for each
    // partition.
    let whole = check_commit(access, &request.transactional_id, &request.group_id);
    let denied = remove_denied(
        &mut request.topics,
        |topic| {
            whole.and_then(|()| match access.context.api_version >= TOPIC_IDS_FROM {
                true => check_topic_id(cx, access, Read, topic.topic_id),
                false => access.check_topic(Read, &topic.name),
            })
        },
        |topic, error| {
            let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.into(),
            });
            let partitions = partitions.collect();
            TxnOffsetCommitResponseTopic { name: topic.name, topic_id: topic.topic_id, partitions }
        },
    );

    // Nothing is left for the coordinator to commit.
    if request.topics.is_empty() {
        return Decision::Reject(TxnOffsetCommitResponse { topics: denied, ..Default::default() });
    }

    Decision::with_denied(denied, |response: &mut TxnOffsetCommitResponse, denied| {
        response.topics.splice(0..0, denied);
    })
}

/// Guards DescribeTransactions, which needs `DESCRIBE` on each transactional id. The response lacks the
/// topics that the client may not see.
pub(super) fn describe(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut DescribeTransactionsRequest,
) -> Decision<DescribeTransactionsResponse> {
    let order = distinct(std::mem::take(&mut request.transactional_ids));
    request.transactional_ids.clone_from(&order);
    let denied = remove_denied(
        &mut request.transactional_ids,
        |id| access.check_transaction(Describe, id),
        |transactional_id, error| TransactionState {
            transactional_id,
            error_code: error.into(),
            ..Default::default()
        },
    );

    Decision::restrict(move |_, access, response: &mut DescribeTransactionsResponse| {
        for state in &mut response.transaction_states {
            state.topics.retain(|topic| access.sees_topic(&topic.topic));
        }
        response.transaction_states.extend(denied);
        sort_like(&mut response.transaction_states, &order, |state| &state.transactional_id);
    })
}

/// Checks the right to a producer id, which `WRITE` on any topic includes. Source: KIP-679.
fn check_idempotent_write(access: Access<'_>) -> Result<(), ErrorCode> {
    if access.allows_on_cluster(IdempotentWrite) || access.allows_any(Write, ResourceType::Topic) {
        // The request names no topic, and the producer may not write to one for a long time.
        access.count(IdempotentWrite, ResourceType::Cluster, CLUSTER_NAME);
        return Ok(());
    }
    access.check_cluster(IdempotentWrite)
}

fn check_commit(access: Access<'_>, transactional_id: &str, group_id: &str) -> Result<(), ErrorCode> {
    access.check_transaction(Write, transactional_id)?;
    access.check_group(Read, group_id)
}
