//! Inputs and effects of the transaction coordinator.

use std::sync::Arc;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::host::{AppendToken, Record, RequestToken};
use crate::messages::{
    EndTxnRequest, EndTxnResponse, ErrorCode, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ListTransactionsResponse, TransactionDescription,
};

/// The source of new producer ids: the block that this broker has received from the controller.
pub trait ProducerIds {
    /// Returns a producer id that was never allocated before.
    ///
    /// Errors: the error code for the client if no id is available. Kafka returns
    /// COORDINATOR_LOAD_IN_PROGRESS while it fetches the next block.
    fn next_producer_id(&mut self) -> Result<ProducerId, ErrorCode>;

    /// Returns `true` if the id may be from before a restore. Partitions can then have later epochs of it
    /// than its coordinator, and would reject the next ones (docs/design/storage.md#restores).
    fn is_outdated(&self, _id: ProducerId) -> bool {
        false
    }
}

/// The partitions to add to or verify in one transaction. They come from one transaction of an
/// AddPartitionsToTxn, or from an AddOffsetsToTxn (the group's partition of `__consumer_offsets`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnPartitions {
    /// The producer's `transactional.id`.
    pub transactional_id: String,
    /// The producer id in the request, which must be the transactional id's current one.
    pub producer_id: ProducerId,
    /// The producer epoch in the request, which must be the current one.
    pub producer_epoch: ProducerEpoch,
    /// The partitions. The host has checked that all of them exist and are authorized.
    pub partitions: Vec<TopicPartition>,
}

/// A decoded and authorized request.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionRequest {
    /// Initializes a producer, or bumps its epoch after an error. The transactional id is not null: the host
    /// handles requests without one, which only need a producer id.
    InitProducerId(InitProducerIdRequest),
    /// Adds partitions to the transaction.
    AddPartitions {
        /// The transaction and the partitions to add.
        partitions: TxnPartitions,
        /// 0 if the client adds the partitions itself (AddPartitionsToTxn up to version 3, AddOffsetsToTxn);
        /// 2 if a broker adds the partitions that the client writes to (AddPartitionsToTxn from version 4).
        client_transaction_version: i16,
    },
    /// Verifies for a broker that partitions are part of the transaction.
    VerifyPartitions(TxnPartitions),
    /// Commits or aborts the transaction.
    EndTxn(EndTxnRequest),
    /// Describes transactions.
    DescribeTransactions {
        /// Transactional ids; each must belong to this partition.
        transactional_ids: Vec<String>,
    },
    /// Lists the transactions of this partition. The host applies `transactional_id_pattern`.
    ListTransactions(ListTransactionsRequest),
}

/// The response to the [`TransactionRequest`] variant of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionResponse {
    /// The InitProducerId response.
    InitProducerId(InitProducerIdResponse),
    /// The error code, which applies to every partition.
    AddPartitions(ErrorCode),
    /// The result for each partition, in request order.
    VerifyPartitions(Vec<VerifiedPartition>),
    /// The EndTxn response.
    EndTxn(EndTxnResponse),
    /// The described transactions, in request order.
    DescribeTransactions(Vec<TransactionDescription>),
    /// The ListTransactions response, sorted by transactional id.
    ListTransactions(ListTransactionsResponse),
}

/// The verification result of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedPartition {
    /// One of the partitions in the request.
    pub partition: TopicPartition,
    /// NONE if the partition is part of the transaction.
    pub error: ErrorCode,
}

/// Identifier of an [`Effect::WriteMarkers`], valid until the host has reported all its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MarkerToken(pub u64);

/// The transaction markers to write to a set of partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The producer id with which the transaction's records were written.
    pub producer_id: ProducerId,
    /// The producer epoch in the markers. It is above that of the records if the end has bumped it.
    pub producer_epoch: ProducerEpoch,
    /// Epoch of this coordinator.
    pub coordinator_epoch: LeaderEpoch,
    /// Commit or abort.
    pub result: TransactionResult,
    /// `TransactionVersion` of WriteTxnMarkers.
    pub transaction_version: i16,
    /// The partitions that need a marker.
    pub partitions: Vec<TopicPartition>,
}

/// The result of writing a marker to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerOutcome {
    /// The partition leader responded with this error code, which may be NONE.
    Response(ErrorCode),
    /// The partition does not exist, because its topic was deleted.
    UnknownPartition,
    /// No response arrived, or the leader is unknown.
    NoResponse,
}

/// An input of the transaction coordinator.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A request arrived.
    Request {
        /// The token that identifies the response.
        token: RequestToken,
        /// Version of the request and of its response.
        api_version: i16,
        /// The request body.
        request: TransactionRequest,
    },
    /// The result of an [`Effect::Append`]: the log has appended or rejected the whole batch. Must be the
    /// next input about the log after the effect was polled. No other batch is returned until then.
    Appended {
        /// The token of the batch.
        batch: AppendToken,
        /// The base offset of the batch, or an error if none of its records is in the log.
        result: Result<Offset, ErrorCode>,
    },
    /// Every record below `end_offset` is committed.
    Committed {
        /// The exclusive end of the committed records.
        end_offset: Offset,
    },
    /// Results of an [`Effect::WriteMarkers`]. The host reports each partition exactly once, in one or more
    /// inputs.
    MarkersWritten {
        /// The token of the effect.
        markers: MarkerToken,
        /// The results for some of its partitions.
        outcomes: Vec<(TopicPartition, MarkerOutcome)>,
    },
    /// A new level of the feature `transaction.version`.
    TransactionVersion(i16),
    /// The topic with this name has come back from the trash (docs/design/storage.md#trash).
    TopicRestored(Arc<str>),
    /// A timer tick. Required when the deadline is reached, and harmless at any other time.
    Timer,
}

/// An action that the host must perform. Effects are performed in the order in which they are returned.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Append one batch (acks=all, uncompressed, no sequence) to the coordinator's partition, and report the
    /// result with [`Input::Appended`].
    Append {
        /// The token of the batch.
        batch: AppendToken,
        /// CreateTime of all records in the batch.
        timestamp: Timestamp,
        /// The records to append.
        records: Vec<Record>,
    },
    /// Send the response to a request.
    Respond {
        /// The token of the request.
        token: RequestToken,
        /// The response body.
        response: TransactionResponse,
    },
    /// Send WriteTxnMarkers to the partition leaders, and report the results with [`Input::MarkersWritten`].
    WriteMarkers {
        /// The token for reporting the results.
        token: MarkerToken,
        /// The marker and its partitions.
        markers: Markers,
    },
    /// Log the abort of a transaction, whose decision is committed.
    LogAbort(AbortedTransaction),
}

/// The reason why a transaction was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortCause {
    /// The producer sent EndTxn.
    Requested,
    /// The transaction was open for longer than its timeout.
    TimedOut,
    /// Another producer sent InitProducerId with the same transactional id.
    Fenced,
    /// One of its topics was restored from the trash, which has aborted its records there.
    TopicRestored,
}

/// The description of an aborted transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The id of the producer.
    pub producer_id: ProducerId,
    /// The reason for the abort.
    pub cause: AbortCause,
    /// Time from the start of the transaction to its abort, in milliseconds.
    pub duration_ms: i64,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// Number of partitions in the transaction; at least 1.
    pub partition_count: usize,
    /// The first of those partitions.
    pub first_partition: TopicPartition,
}
