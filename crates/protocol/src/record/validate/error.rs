//! Validation errors and their Kafka error codes.

use crate::error::ErrorCode;
use crate::record::batch::{BatchError, CrcMismatch};
use crate::record::builder::{AppendRecordError, BatchOptionsError};
use crate::record::compression::CompressionError;
use crate::record::records::RecordError;
use crate::types::Offset;

/// A record that caused its batch to be rejected (`RecordErrors` in the Produce response).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRecord {
    /// Index of the record in the batch (`BatchIndex`).
    pub batch_index: i32,
    /// Human-readable reason (`BatchIndexErrorMessage`).
    pub message: String,
}

/// The reason for rejecting a batch. No part of a rejected batch may be appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// There is no complete batch.
    #[error("the partition's data contains no complete batch")]
    NoBatch,
    /// There is a second batch.
    #[error("the partition's data contains more than one batch")]
    MoreThanOneBatch,
    /// The bytes are not a batch, or use a legacy magic.
    #[error(transparent)]
    NotABatch(#[from] BatchError),
    /// The request version predates zstd support.
    #[error("zstd requires Produce version 7 or later, not {produce_version}")]
    ZstdNotAllowed {
        /// Version of the request.
        produce_version: i16,
    },
    /// A client's batch does not begin at offset 0.
    #[error("expected base offset 0, found {base_offset}")]
    BaseOffset {
        /// The base offset in the batch's header.
        base_offset: Offset,
    },
    /// The batch is larger than the topic allows.
    #[error("batch of {size} bytes exceeds the maximum of {size_max}")]
    TooLarge {
        /// Size of the batch, after recompression if that is what made it too large.
        size: usize,
        /// `max.message.bytes`.
        size_max: usize,
    },
    /// The CRC does not match.
    #[error(transparent)]
    Crc(#[from] CrcMismatch),
    /// The record count does not match the offset range, or the batch is empty.
    #[error("record count {record_count} does not match last offset delta {last_offset_delta}")]
    OffsetRange {
        /// Last offset delta in the header.
        last_offset_delta: i32,
        /// Record count in the header.
        record_count: i32,
    },
    /// A client sent control records.
    #[error("a client must not write control records")]
    ControlBatch,
    /// An idempotent producer's batch without a sequence.
    #[error("invalid base sequence {base_sequence} in a batch with a producer id")]
    Sequence {
        /// Base sequence in the header.
        base_sequence: i32,
    },
    /// The records cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record is malformed, or the number of records differs from the header's count.
    #[error(transparent)]
    Malformed(RecordError),
    /// Some records have a wrong offset delta, or violate the topic's config.
    #[error("{count} records are invalid; the first error: {}", .rejected[0].message)]
    Records {
        /// `INVALID_TIMESTAMP` if any record has an invalid timestamp, otherwise `INVALID_RECORD`.
        error: ErrorCode,
        /// Total number of rejected records.
        count: usize,
        /// The first rejected records. Never empty.
        rejected: Vec<RejectedRecord>,
    },
    /// The batch cannot be rebuilt because its header fields are inconsistent.
    #[error("cannot rebuild the batch: {0}")]
    Options(#[from] BatchOptionsError),
    /// A record cannot be appended to the rebuilt batch.
    #[error("cannot append a record to the rebuilt batch: {0}")]
    Rebuild(#[from] AppendRecordError),
}

impl From<RecordError> for ValidationError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Compression(error) => Self::Compression(error),
            error => Self::Malformed(error),
        }
    }
}

impl ValidationError {
    /// Returns the rejected records to report in the response.
    #[must_use]
    pub fn rejected_records(&self) -> &[RejectedRecord] {
        match self {
            Self::Records { rejected, .. } => rejected,
            _ => &[],
        }
    }
}

/// Maps the error to the code sent to the client. Kafka returns `UNKNOWN_SERVER_ERROR` where it throws an
/// unexpected exception.
impl From<&ValidationError> for ErrorCode {
    fn from(error: &ValidationError) -> Self {
        match error {
            ValidationError::NoBatch
            | ValidationError::MoreThanOneBatch
            | ValidationError::NotABatch(BatchError::Legacy { .. })
            | ValidationError::BaseOffset { .. }
            | ValidationError::OffsetRange { .. }
            | ValidationError::ControlBatch
            | ValidationError::Sequence { .. }
            | ValidationError::Malformed(_) => Self::INVALID_RECORD,
            ValidationError::NotABatch(_) | ValidationError::Crc(_) => Self::CORRUPT_MESSAGE,
            ValidationError::ZstdNotAllowed { .. } => Self::UNSUPPORTED_COMPRESSION_TYPE,
            ValidationError::TooLarge { .. }
            | ValidationError::Compression(CompressionError::LimitExceeded { .. }) => Self::MESSAGE_TOO_LARGE,
            ValidationError::Compression(_) | ValidationError::Options(_) | ValidationError::Rebuild(_) => {
                Self::UNKNOWN_SERVER_ERROR
            }
            ValidationError::Records { error, .. } => *error,
        }
    }
}
