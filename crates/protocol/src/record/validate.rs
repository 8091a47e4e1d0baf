//! Validation of a batch before the leader appends it. This is a pure function of the received bytes, the
//! topic config and the time.
//!
//! ```text
//! bytes ── single_batch: one batch of magic 2 ── header: base offset, size, crc, counts, flags
//!       ── records: keys, timestamps, offset deltas ── [rebuild: another codec] ── batch to append
//! ```
//!
//! Offsets and sequences are not checked against the log's state here; the log does that.
//!
//! The results match Kafka's (see `tests/golden/validation.txt`), with these exceptions:
//! * Ottla rejects a record whose offset delta is not its index, as Kafka does from 4.4.1.
//! * Kafka accepts a compressed batch with a record whose declared size is wrong, although no consumer could
//!   read it. Ottla rejects it.
//! * Ottla rejects a batch that exceeds the limit on decompressed size.
//! * If a batch has two defects, Ottla may report a different one.
//!
//! Source: Kafka `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords`, `LogValidator`.

mod error;
mod rebuild;
mod records;
mod shape;
#[cfg(test)]
mod tests;

use super::batch::BatchView;
use super::compression::{Compression, CompressionError};
use super::header::{BatchHeader, RECORD_BATCH_OVERHEAD, TimestampType};
use crate::time::Timestamp;
use crate::types::Offset;
pub use error::{RejectedRecord, ValidationError};
pub use rebuild::{rebuild, rebuild_with_delay};
use records::{check_records, timestamp_is_out_of_range};
pub use shape::single_batch;
use std::borrow::Cow;

/// The writer of a batch. Source: Kafka `AppendOrigin`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchOrigin {
    /// A client, through Produce.
    #[default]
    Client,
    /// A coordinator on this broker. The batch may hold control records, and its base offset is ignored.
    Coordinator,
}

/// The codec in which a topic stores batches (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetCompression {
    /// `producer`: keep the producer's codec.
    #[default]
    Producer,
    /// A fixed codec. A batch that already uses it is not recompressed, whatever its level.
    Fixed {
        /// The codec in which every batch is stored.
        compression: Compression,
        /// The compression level, or `None` for the default.
        level: Option<i32>,
    },
}

impl TargetCompression {
    /// Returns the fixed codec, or `None` if the producer's codec is kept.
    #[must_use]
    pub const fn codec(self) -> Option<Compression> {
        match self {
            Self::Producer => None,
            Self::Fixed { compression, .. } => Some(compression),
        }
    }
}

/// The extent to which the records of a batch are validated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValidationDepth {
    /// Every record is read, as in Kafka. This requires decompressing a compressed batch.
    #[default]
    Thorough,
    /// Records are read only if the header is not enough: on a compacted topic (keys), if the header's max
    /// timestamp is out of range or old timestamps are limited, or if the codec changes. Otherwise the record
    /// count, offsets and max timestamp in the producer's header are trusted.
    HeaderOnly,
}

/// A topic's requirements for batches. The default matches Kafka's defaults for a new topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidationPolicy {
    /// The writer of the batches.
    pub origin: BatchOrigin,
    /// The extent to which records are validated.
    pub depth: ValidationDepth,
    /// Codec of stored batches.
    pub compression: TargetCompression,
    /// The topic's timestamp type (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// Maximum age of a `CreateTime` timestamp, in milliseconds (`message.timestamp.before.max.ms`).
    pub timestamp_before_max_ms: i64,
    /// Maximum distance of a `CreateTime` timestamp into the future, in milliseconds
    /// (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: i64,
    /// Whether records must have keys (`cleanup.policy` contains `compact`).
    pub compacted: bool,
    /// Maximum batch size in bytes, both as received and as stored (`max.message.bytes`).
    pub batch_size_max: usize,
    /// Maximum decompressed size of a batch's records, in bytes. Kafka has no such limit.
    pub decompressed_size_max: usize,
    /// Maximum size in bytes of one record of a compressed batch, without its length prefix
    /// (`max.decompressed.message.bytes`).
    pub record_size_max: i32,
}

impl Default for ValidationPolicy {
    fn default() -> Self {
        Self {
            origin: BatchOrigin::Client,
            depth: ValidationDepth::Thorough,
            compression: TargetCompression::Producer,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compacted: false,
            batch_size_max: 1_048_588,
            decompressed_size_max: 1 << 30,
            record_size_max: i32::MAX,
        }
    }
}

/// A validated batch, which can be appended after a rebuild if it needs one. Base offset and leader epoch are
/// as received: the CRC does not cover them, and the log sets them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidBatch<'a> {
    /// The header, with the topic's timestamp type, the corrected max timestamp and a matching CRC.
    pub header: BatchHeader,
    /// The records section after the header.
    pub records: Cow<'a, [u8]>,
    /// The append time under `LogAppendTime` (`LogAppendTimeMs` in the response).
    pub log_append_time: Option<Timestamp>,
    /// Offset delta of the first record with the largest timestamp, if the records were read.
    pub offset_delta_of_max_timestamp: Option<i32>,
    /// Whether the records must be re-encoded before they are appended (see [`rebuild`]).
    pub needs_rebuild: bool,
    /// The timestamp of all records, if the batch was received with `LogAppendTime`.
    shared_timestamp: Option<Timestamp>,
}

impl ValidBatch<'_> {
    /// Returns the size of the batch in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.header.size_bytes
    }
}

/// Validates one batch (see [`single_batch`]) that was received at `now`.
///
/// Verifies the CRC in O(size), and reads the records as `policy.depth` requires. If the result needs a
/// rebuild, the caller must run it, which may be slow.
pub fn validate<'a>(
    batch: BatchView<'a>,
    policy: &ValidationPolicy,
    now: Timestamp,
) -> Result<ValidBatch<'a>, ValidationError> {
    let compression = check_batch(&batch, policy)?;
    let mut header = *batch.header();

    // A batch in another codec than the topic's must be encoded again.
    let needs_rebuild = match policy.compression {
        TargetCompression::Producer => false,
        // Uncompressed control batches are never compressed.
        TargetCompression::Fixed { compression: target, .. } => {
            target != compression && !(compression == Compression::None && header.attributes.is_control())
        }
    };

    // If the records are read, their largest timestamp replaces the one that the producer has declared.
    let mut max_timestamp = header.max_timestamp;
    let mut offset_delta_of_max_timestamp = None;
    if needs_rebuild || must_read_records(&header, policy, now) {
        let found = check_records(&batch, policy, now)?;
        max_timestamp = found.max_timestamp;
        offset_delta_of_max_timestamp = Some(found.offset_delta_of_max_timestamp);
    }

    // The stored header has the topic's timestamp type. Under `LogAppendTime`, its max timestamp is the time
    // of every record, so the records themselves need not change.
    let log_append_time = match policy.timestamp_type {
        TimestampType::CreateTime => None,
        TimestampType::LogAppendTime => Some(now),
    };
    stamp(
        &mut header,
        batch.records_bytes(),
        policy.timestamp_type,
        log_append_time.unwrap_or(max_timestamp),
    );

    Ok(ValidBatch {
        header,
        records: Cow::Borrowed(batch.records_bytes()),
        log_append_time,
        offset_delta_of_max_timestamp,
        needs_rebuild,
        shared_timestamp: batch.header().log_append_time(),
    })
}

/// Runs the checks that need only the header and the CRC, in Kafka's order. Returns the codec of the batch.
fn check_batch(batch: &BatchView<'_>, policy: &ValidationPolicy) -> Result<Compression, ValidationError> {
    let header = batch.header();
    let is_client = policy.origin == BatchOrigin::Client;
    if is_client && header.base_offset != Offset::ZERO {
        return Err(ValidationError::BaseOffset { base_offset: header.base_offset });
    }

    check_size(header.size_bytes, policy)?;
    batch.verify_crc()?;
    let compression = header.attributes.compression().map_err(CompressionError::from)?;

    if is_client {
        check_client_header(header)?;
    }
    Ok(compression)
}

fn check_size(size: usize, policy: &ValidationPolicy) -> Result<(), ValidationError> {
    let size_max = policy.batch_size_max;
    if size > size_max { Err(ValidationError::TooLarge { size, size_max }) } else { Ok(()) }
}

/// Runs the checks that apply only to a client's batch.
fn check_client_header(header: &BatchHeader) -> Result<(), ValidationError> {
    // A client's batch must have a record for each of its offsets, and at least one.
    let last_offset_delta = header.last_offset_delta;
    let record_count = header.record_count;
    if last_offset_delta < 0
        || record_count <= 0
        || i64::from(last_offset_delta) + 1 != i64::from(record_count)
    {
        return Err(ValidationError::OffsetRange { last_offset_delta, record_count });
    }

    if header.attributes.is_control() {
        return Err(ValidationError::ControlBatch);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(ValidationError::Sequence { base_sequence: header.base_sequence });
    }
    Ok(())
}

/// Returns `true` if the header alone is not enough to check the batch against `policy`.
fn must_read_records(header: &BatchHeader, policy: &ValidationPolicy, now: Timestamp) -> bool {
    if policy.depth == ValidationDepth::Thorough || policy.compacted {
        return true;
    }

    match (policy.timestamp_type, header.attributes.timestamp_type()) {
        (TimestampType::LogAppendTime, TimestampType::CreateTime) => false,
        (TimestampType::CreateTime, TimestampType::CreateTime) => {
            policy.timestamp_before_max_ms != i64::MAX
                || timestamp_is_out_of_range(header.max_timestamp, policy, now)
        }
        // Such a batch is rejected, or accepted as `CreateTime` if its single timestamp is in range.
        (_, TimestampType::LogAppendTime) => true,
    }
}

/// Sets the timestamp type and the max timestamp, and recomputes the CRC if either changes.
fn stamp(header: &mut BatchHeader, records: &[u8], timestamp_type: TimestampType, max_timestamp: Timestamp) {
    if header.attributes.timestamp_type() == timestamp_type && header.max_timestamp == max_timestamp {
        return;
    }
    header.attributes = header.attributes.with_timestamp_type(timestamp_type);
    header.max_timestamp = max_timestamp;
    header.seal(records);
    debug_assert_eq!(header.size_bytes, RECORD_BATCH_OVERHEAD + records.len());
}
