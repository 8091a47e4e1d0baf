//! Error mapping and error responses of the transaction APIs.

use super::interface::{TransactionRequest, TransactionResponse, VerifiedPartition};
use crate::messages::{
    EndTxnResponse, ErrorCode, InitProducerIdResponse, ListTransactionsResponse, TransactionDescription,
};

/// Maps the error of a failed append to the error that the client receives.
/// Source: Kafka `TransactionStateManager.appendTransactionToLog`.
pub(super) fn from_append(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => ErrorCode::UNKNOWN_SERVER_ERROR,
        other => other,
    }
}

/// The first version of InitProducerId whose clients know PRODUCER_FENCED.
const INIT_FENCED_FROM: i16 = 4;
/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// Replaces PRODUCER_FENCED by INVALID_PRODUCER_EPOCH for a client that does not know it.
fn fenced_as_known(error: ErrorCode, is_known: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !is_known => ErrorCode::INVALID_PRODUCER_EPOCH,
        other => other,
    }
}

/// Builds an InitProducerId error response.
pub(super) fn init_error(error: ErrorCode, api_version: i16) -> TransactionResponse {
    TransactionResponse::InitProducerId(InitProducerIdResponse {
        error_code: fenced_as_known(error, api_version >= INIT_FENCED_FROM).into(),
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    })
}

/// Builds an AddPartitions response.
pub(super) fn add_response(error: ErrorCode, api_version: i16) -> TransactionResponse {
    TransactionResponse::AddPartitions(fenced_as_known(error, api_version >= FENCED_FROM))
}

/// Builds an EndTxn error response.
pub(super) fn end_error(error: ErrorCode, api_version: i16) -> TransactionResponse {
    TransactionResponse::EndTxn(EndTxnResponse {
        error_code: fenced_as_known(error, api_version >= FENCED_FROM).into(),
        producer_id: -1,
        producer_epoch: -1,
        ..EndTxnResponse::default()
    })
}

/// Builds the DescribeTransactions error result of one transactional id.
pub(super) fn describe_error(transactional_id: &str, error: ErrorCode) -> TransactionDescription {
    TransactionDescription {
        transactional_id: transactional_id.to_owned(),
        error_code: error.into(),
        ..TransactionDescription::default()
    }
}

impl TransactionRequest {
    /// Returns a response of version `api_version` that contains only `error`. The host uses it for
    /// authorization errors, and for NOT_COORDINATOR and COORDINATOR_NOT_AVAILABLE when it has no coordinator
    /// for the request.
    #[must_use]
    pub fn error_response(&self, error: ErrorCode, api_version: i16) -> TransactionResponse {
        match self {
            Self::InitProducerId(_) => init_error(error, api_version),
            Self::AddPartitions { .. } => add_response(error, api_version),
            Self::VerifyPartitions(request) => {
                let verified = request.partitions.iter().cloned();
                let verified = verified.map(|partition| VerifiedPartition { partition, error });
                TransactionResponse::VerifyPartitions(verified.collect())
            }
            Self::EndTxn(_) => end_error(error, api_version),
            Self::DescribeTransactions { transactional_ids } => TransactionResponse::DescribeTransactions(
                transactional_ids.iter().map(|id| describe_error(id, error)).collect(),
            ),
            Self::ListTransactions(_) => TransactionResponse::ListTransactions(ListTransactionsResponse {
                error_code: error.into(),
                ..ListTransactionsResponse::default()
            }),
        }
    }
}
