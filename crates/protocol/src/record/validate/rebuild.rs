//! Re-encoding of a batch in the topic's codec.

use super::{TargetCompression, ValidBatch, ValidationError, ValidationPolicy, check_size};
use crate::record::RecordHeader;
use crate::record::builder::{BatchBuilder, BatchOptions};
use crate::record::compression::{Compression, CompressionError, decompress};
use crate::record::header::{BatchHeader, RECORD_BATCH_OVERHEAD};
use crate::record::queue_headers::{DELAY_MS, NUMBER_MAX, needs_default_delay};
use crate::record::records::records;
use crate::time::Timestamp;
use crate::types::Offset;
use std::borrow::Cow;

/// Re-encodes `batch` in the topic's codec, with base offset 0 and consecutive offset deltas.
///
/// This decompresses and compresses the whole batch, so run it in a job pool, not on a latency-sensitive
/// thread.
///
/// Errors: the result is larger than the topic allows, or a timestamp cannot be encoded.
/// Source: Kafka `LogValidator.buildRecordsAndAssignOffsets`.
pub fn rebuild(
    batch: &ValidBatch<'_>,
    policy: &ValidationPolicy,
) -> Result<ValidBatch<'static>, ValidationError> {
    let rebuilt = encode(batch, policy, None)?;
    check_size(rebuilt.size_bytes(), policy)?;
    Ok(rebuilt)
}

/// Like [`rebuild`], but adds the header `ottla-delay-ms` to each record without a due time. The caller must
/// have bounded the number of headers.
///
/// The result may exceed `max.message.bytes` by those headers, because producers fill their batches up to it.
///
/// Errors: the records exceed the policy's decompressed size, or a timestamp cannot be encoded.
pub fn rebuild_with_delay(
    batch: &ValidBatch<'_>,
    policy: &ValidationPolicy,
    delay_ms: i64,
) -> Result<ValidBatch<'static>, ValidationError> {
    let digits = delay_ms.min(NUMBER_MAX).to_string();
    encode(batch, policy, Some(RecordHeader { key: DELAY_MS.as_bytes(), value: Some(digits.as_bytes()) }))
}

/// Encodes the records of `batch` again. `default_delay` is the header to add to each record without a due
/// time.
fn encode(
    batch: &ValidBatch<'_>,
    policy: &ValidationPolicy,
    default_delay: Option<RecordHeader<'_>>,
) -> Result<ValidBatch<'static>, ValidationError> {
    let header = &batch.header;
    let source = header.attributes.compression().map_err(CompressionError::from)?;
    let (compression, compression_level) = match policy.compression {
        TargetCompression::Producer => (source, None),
        TargetCompression::Fixed { compression, level } => (compression, level),
    };

    let plain = match source {
        Compression::None => Cow::Borrowed(&*batch.records),
        source => decompress(source, &batch.records, policy.decompressed_size_max).map(Cow::Owned)?,
    };

    // The producer's id, epoch and sequence are kept, so that the log still detects a retry. They come from a
    // client, and the builder panics for inconsistent options, so they are checked first.
    let options = BatchOptions {
        base_offset: Offset::ZERO,
        leader_epoch: header.leader_epoch,
        compression,
        compression_level,
        log_append_time: batch.log_append_time,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        is_transactional: header.attributes.is_transactional(),
        is_control: header.attributes.is_control(),
        delete_horizon: None,
    };
    options.check()?;

    let mut builder = BatchBuilder::with_capacity(options, plain.len());
    let mut headers = Vec::new();
    for record in records(&plain, header.record_count) {
        let record = record?;

        // The header already has the topic's timestamp type. So only `shared_timestamp` shows whether the
        // batch had one timestamp for all records when it was received.
        let own = Timestamp(header.base_timestamp.0.wrapping_add(record.timestamp_delta));
        let offset = Offset(builder.record_count().into());
        let timestamp = batch.shared_timestamp.unwrap_or(own);

        match default_delay {
            Some(delay) if needs_default_delay(record.headers) => {
                headers.clear();
                headers.extend(record.headers);
                headers.push(delay);
                builder.append_at(offset, timestamp, record.key, record.value, &headers)?;
            }
            _ => builder.append_copy(offset, timestamp, &record)?,
        }

        // The added headers can make the records much larger than those that were decompressed.
        let limit = policy.decompressed_size_max;
        if default_delay.is_some() && builder.uncompressed_size() > limit {
            return Err(CompressionError::LimitExceeded { limit }.into());
        }
    }

    // The builder returns no bytes for a batch without records.
    if builder.record_count() == 0 {
        let last_offset_delta = header.last_offset_delta;
        let record_count = header.record_count;
        return Err(ValidationError::OffsetRange { last_offset_delta, record_count });
    }

    let mut bytes = builder.build();
    let header = BatchHeader::parse(&bytes)?;
    Ok(ValidBatch {
        header,
        records: Cow::Owned(bytes.split_off(RECORD_BATCH_OVERHEAD)),
        log_append_time: batch.log_append_time,
        offset_delta_of_max_timestamp: batch.offset_delta_of_max_timestamp,
        needs_rebuild: false,
        shared_timestamp: None,
    })
}
