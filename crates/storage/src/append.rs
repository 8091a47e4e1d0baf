//! Inputs, results and errors of an append.

use std::borrow::Cow;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::{BatchError, BatchHeader, BatchView};
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::conditions::Conditions;
use crate::error::StorageError;
use crate::validation::RejectedRecord;

/// Origin of a batch, which determines how it is validated. Source: Kafka `AppendOrigin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client's Produce request. Duplicates are detected, and sequences and producer epochs are validated.
    Client,
    /// A coordinator on this broker, including transaction markers. Producer epochs are validated, sequences
    /// are not.
    Coordinator,
    /// The leader of the metadata quorum. Nothing is validated.
    RaftLeader,
}

/// Parameters of a leader append.
#[derive(Clone, Copy, Debug)]
pub struct AppendContext {
    /// Origin of the batches.
    pub origin: AppendOrigin,
    /// The leader epoch, which is stamped into every batch.
    pub leader_epoch: LeaderEpoch,
    /// The writer's `transaction.version`. From version 2 on, a marker's epoch must exceed that of the
    /// producer's last batch, and a transactional batch from a producer without state must start at sequence
    /// 0 (KIP-890).
    pub transaction_version: i16,
    /// The current time.
    pub now: Now,
}

/// One complete batch to append on the leader, and the outcome of that append.
///
/// The bytes are borrowed and never modified: offset and epoch are stamped into a copy of the 61-byte header,
/// and header and records are written with one vectored write.
#[derive(Debug)]
pub struct LeaderBatch<'a> {
    pub(crate) header: BatchHeader,
    /// The encoded `header`, which is written in front of `records`.
    pub(crate) head: [u8; RECORD_BATCH_OVERHEAD],
    /// The bytes that follow the header, compressed if the batch is.
    pub(crate) records: Cow<'a, [u8]>,
    /// `None` until the batch has been passed to an append.
    pub(crate) outcome: Option<Result<Appended, AppendError>>,
    /// Set by the validation for a topic with conditional append.
    pub(crate) conditions: Option<Box<Conditions>>,
    /// The record whose condition does not hold. See [`Self::set_conflict`].
    pub(crate) conflict: Option<Box<RejectedRecord>>,
}

impl<'a> LeaderBatch<'a> {
    /// Wraps the first batch in `bytes`. Checks only the framing, so client input must pass
    /// [`crate::validation`] first. O(1).
    ///
    /// Errors: the header is invalid, or the batch is incomplete.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let view = BatchView::first_of(bytes)?;
        Ok(Self::from_parts(*view.header(), Cow::Borrowed(view.records_bytes())))
    }

    /// Builds a batch from a header and the records that its CRC and size were computed over.
    #[must_use]
    pub fn from_parts(header: BatchHeader, records: Cow<'a, [u8]>) -> Self {
        Self { header, head: header.to_bytes(), records, outcome: None, conditions: None, conflict: None }
    }

    /// Copies the records, so that the batch no longer borrows them.
    #[must_use]
    pub fn into_owned(self) -> LeaderBatch<'static> {
        let Self { header, head, records, outcome, conditions, conflict } = self;
        LeaderBatch { header, head, records: Cow::Owned(records.into_owned()), outcome, conditions, conflict }
    }

    /// Takes the conditions and keys of a batch that was validated for a topic with conditional append.
    pub fn take_conditions(&mut self) -> Option<Box<Conditions>> {
        self.conditions.take()
    }

    /// Makes the append fail with `conflict`, unless the batch is a duplicate or its sequence is invalid. The
    /// retry of a batch that was written thus succeeds. The batch must have a producer id.
    pub fn set_conflict(&mut self, conflict: RejectedRecord) {
        assert!(self.header.has_producer_id(), "a conditional batch has no producer id");
        self.conflict = Some(Box::new(conflict));
    }

    /// Returns the header. After the append it has the assigned base offset and leader epoch.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the outcome of the append, or `None` before the append.
    #[must_use]
    pub const fn outcome(&self) -> Option<&Result<Appended, AppendError>> {
        self.outcome.as_ref()
    }

    /// Consumes the batch and returns its outcome. Panics if the batch was never passed to an append.
    pub fn into_outcome(self) -> Result<Appended, AppendError> {
        self.outcome.expect("the batch was handed to an append")
    }
}

/// Offsets and timestamp of an appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// The batch is a duplicate. The offsets and the timestamp are those of the original append.
    pub is_duplicate: bool,
    /// Largest timestamp of its records, or the time of the append under `LogAppendTime`.
    pub max_timestamp: Timestamp,
}

/// Result of a leader append of several batches. Each [`LeaderBatch`] holds its own outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderAppended {
    /// Log end offset before the append.
    pub base_offset: Offset,
    /// Log end offset after the append. Equals `base_offset` if nothing was appended.
    pub end_offset: Offset,
    /// Bytes written.
    pub size: u64,
    /// A new segment was rolled.
    pub rolled: bool,
}

/// Parameters of a follower append.
#[derive(Clone, Copy, Debug)]
pub struct FollowerContext {
    /// The leader epoch that the replica follows. The append stops at the first batch with a higher epoch.
    pub leader_epoch: LeaderEpoch,
    /// The current time.
    pub now: Now,
}

/// Result of a follower append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerAppended {
    /// Log end offset after the append.
    pub end_offset: Offset,
    /// Bytes appended. Smaller than the input if that ended with a partial batch or contained a higher epoch.
    pub size: u64,
    /// Largest timestamp appended, or `Timestamp::NONE`.
    pub max_timestamp: Timestamp,
}

/// Reason for rejecting a batch. The rejected batch has not changed the log.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The bytes are not a well-formed batch.
    #[error(transparent)]
    NotABatch(#[from] BatchError),
    /// The batch's CRC does not match its bytes.
    #[error("batch crc {stored:#010x} does not match computed {computed:#010x}")]
    CorruptBatch {
        /// CRC in the header.
        stored: u32,
        /// CRC computed over the bytes.
        computed: u32,
    },
    /// The batch is larger than `segment.bytes`.
    #[error("batch of {size} bytes exceeds the segment size of {segment_bytes}")]
    LargerThanSegment {
        /// Size of the batch in bytes.
        size: usize,
        /// `segment.bytes`.
        segment_bytes: u32,
    },
    /// The sequence does not follow the producer's last one.
    #[error("out of order sequence {got} of producer {producer_id}: the last sequence is {last}")]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The producer's last sequence in the log, or -1 if there is none.
        last: i32,
        /// First sequence of the batch.
        got: i32,
    },
    /// The batch may be the retry of one that is in a corrupt range, which a repair would bring back.
    #[error("the batch may repeat one in the corrupt offsets {}..{}", .offsets.start, .offsets.end)]
    MayRepeatCorruptRange {
        /// The offsets of the range.
        offsets: std::ops::Range<Offset>,
    },
    /// The producer has been fenced by a newer epoch.
    #[error("epoch {got} of producer {producer_id} is below its current {current}")]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The producer's epoch in the log.
        current: ProducerEpoch,
        /// The epoch in the batch.
        got: ProducerEpoch,
    },
    /// A non-transactional batch from a producer that has an open transaction.
    #[error("producer {producer_id} has an open transaction since offset {first_offset}")]
    InvalidTransactionState {
        /// The producer.
        producer_id: ProducerId,
        /// First offset of the transaction.
        first_offset: Offset,
    },
    /// A marker from a transaction coordinator that has been fenced.
    #[error("coordinator epoch {got} for producer {producer_id} is below {current}")]
    CoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// Coordinator epoch of the producer's last marker.
        current: i32,
        /// Coordinator epoch of the rejected marker.
        got: i32,
    },
    /// A control batch without a valid transaction marker.
    #[error("control batch of producer {producer_id} holds no transaction marker")]
    InvalidMarker {
        /// The producer.
        producer_id: ProducerId,
    },
    /// The condition of a record does not hold.
    #[error("{}", .0.message)]
    Conflict(Box<RejectedRecord>),
    /// A follower received a batch whose offsets are below its log end offset, or invalid.
    #[error("expected a batch at offset {expected} or later, found {got}")]
    UnexpectedOffset {
        /// The log end offset, or the end offset of the previous batch.
        expected: Offset,
        /// Base offset of the batch.
        got: Offset,
    },
    /// The base offset or the leader epoch of a fetched batch does not fit between its neighbors.
    #[error("the batch at offset {base_offset} has a corrupt base offset or leader epoch on the leader")]
    CorruptHeader {
        /// Base offset of the batch, as fetched.
        base_offset: Offset,
    },
    /// The disk failed during this or an earlier append. No part of the batch is visible to readers.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<&AppendError> for ErrorCode {
    fn from(error: &AppendError) -> Self {
        match error {
            AppendError::NotABatch(_)
            | AppendError::CorruptBatch { .. }
            | AppendError::CorruptHeader { .. } => Self::CORRUPT_MESSAGE,
            AppendError::LargerThanSegment { .. } => Self::RECORD_LIST_TOO_LARGE,
            AppendError::OutOfOrderSequence { .. } => Self::OUT_OF_ORDER_SEQUENCE_NUMBER,
            AppendError::InvalidProducerEpoch { .. } => Self::INVALID_PRODUCER_EPOCH,
            AppendError::InvalidTransactionState { .. } => Self::INVALID_TXN_STATE,
            AppendError::CoordinatorFenced { .. } => Self::TRANSACTION_COORDINATOR_FENCED,
            AppendError::InvalidMarker { .. } | AppendError::Conflict(_) => Self::INVALID_RECORD,
            // Occurs only on followers, so it never reaches a client.
            AppendError::UnexpectedOffset { .. } => Self::UNKNOWN_SERVER_ERROR,
            AppendError::Storage(_) | AppendError::MayRepeatCorruptRange { .. } => Self::KAFKA_STORAGE_ERROR,
        }
    }
}
