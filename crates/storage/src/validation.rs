//! Validation of client input: it must be one well-formed batch that satisfies the topic's config.
//!
//! The checks are implemented in [`ottla_protocol::record::validate`]. This module adapts them to the log.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::queue_headers::{
    self, DELAYED_BATCH_SIZE_MAX, DELAYED_SIZE_MAX, EXPECTED_OFFSET, EXPIRES_AT, KEY_UNCHANGED_SINCE,
};
use ottla_protocol::record::reader::HEADER_COUNT_MAX;
pub use ottla_protocol::record::validate::RejectedRecord;
use ottla_protocol::record::validate::{
    self, BatchOrigin, TargetCompression, ValidationDepth, ValidationError, ValidationPolicy, single_batch,
};
use ottla_protocol::record::{BatchHeader, BatchView, Compression, RecordView, TimestampType, records};
use ottla_protocol::time::Timestamp;

use crate::append::LeaderBatch;
use crate::conditions::{Conditions, ConditionsBuilder};

/// A topic's requirements for client batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRules {
    /// Maximum batch size in bytes (`max.message.bytes`), checked before and after recompression.
    pub batch_bytes_max: u32,
    /// Codec and level of stored batches (`compression.type`, `compression.*.level`).
    pub compression: TargetCompression,
    /// Source of the timestamps (`message.timestamp.type`).
    pub timestamp_type: TimestampType,
    /// Maximum age of a `CreateTime` (`message.timestamp.before.max.ms`). `None` is unlimited.
    pub timestamp_before_max: Option<Duration>,
    /// Maximum distance of a `CreateTime` into the future (`message.timestamp.after.max.ms`). `None` is
    /// unlimited.
    pub timestamp_after_max: Option<Duration>,
    /// Records must have keys (`cleanup.policy` includes `compact`).
    pub keys_required: bool,
    /// Maximum decompressed size of one batch in bytes.
    pub decompressed_bytes_max: usize,
    /// Maximum size in bytes of one record of a compressed batch (`max.decompressed.message.bytes`).
    pub record_bytes_max: i32,
    /// The record headers that have a meaning in this topic.
    pub headers: HeaderRules,
}

/// The record headers that a topic interprets. Elsewhere they are plain data, because tools copy them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeaderRules {
    /// No header.
    #[default]
    None,
    /// The due times of a delay topic.
    Delay {
        /// `ottla.delay.default.ms`
        default_ms: i64,
        /// `ottla.delay.max.ms`
        max_ms: i64,
    },
    /// The conditions of `ottla.conditional.append.enable`.
    Conditions,
}

/// Reason for rejecting client input. Nothing was appended.
#[derive(Debug, thiserror::Error)]
pub enum BatchRejection {
    /// Some records have timestamps out of bounds: INVALID_TIMESTAMP (32).
    #[error("{} records have an invalid timestamp", .0.len())]
    Timestamps(Vec<RejectedRecord>),
    /// Some records lack a key, have a wrong offset delta, or are too large: INVALID_RECORD (87).
    #[error("{} records are invalid", .0.len())]
    Records(Vec<RejectedRecord>),
    /// A record has an invalid queue header: INVALID_RECORD (87).
    #[error("{}", .0.message)]
    Header(RejectedRecord),
    /// A record lacks a registered schema, or does not match it: INVALID_RECORD (87).
    #[error("{}", .0.message)]
    Schema(RejectedRecord),
    /// The schemas cannot be read now: REQUEST_TIMED_OUT (7), on which clients retry.
    #[error(
        "the topic validates schemas, but this broker cannot read the topic _schemas, or is in safe mode"
    )]
    SchemasUnavailable,
    /// No schema worker has checked the records, for this reason: REQUEST_TIMED_OUT (7).
    #[error("{0}")]
    SchemasUnchecked(String),
    /// A compressed batch whose offset deltas do not count up from 0: INVALID_RECORD (87). Kafka 4.3.1 fails
    /// on it.
    #[error("the offset deltas of a compressed batch must be consecutive from 0")]
    Offsets,
    /// An lz4 frame with dependent blocks, which Java consumers reject: INVALID_RECORD (87).
    #[error("lz4 blocks must be independent")]
    DependentBlocks,
    /// The batch as a whole is invalid.
    #[error(transparent)]
    Batch(ValidationError),
}

impl From<ValidationError> for BatchRejection {
    fn from(error: ValidationError) -> Self {
        match error {
            ValidationError::Records { error: ErrorCode::INVALID_TIMESTAMP, rejected, .. } => {
                Self::Timestamps(rejected)
            }
            ValidationError::Records { rejected, .. } => Self::Records(rejected),
            error => Self::Batch(error),
        }
    }
}

impl From<&BatchRejection> for ErrorCode {
    fn from(rejection: &BatchRejection) -> Self {
        match rejection {
            BatchRejection::Timestamps(_) => Self::INVALID_TIMESTAMP,
            BatchRejection::SchemasUnavailable | BatchRejection::SchemasUnchecked(_) => {
                Self::REQUEST_TIMED_OUT
            }
            BatchRejection::Records(_)
            | BatchRejection::Schema(_)
            | BatchRejection::Header(_)
            | BatchRejection::Offsets
            | BatchRejection::DependentBlocks => Self::INVALID_RECORD,
            BatchRejection::Batch(error) => error.into(),
        }
    }
}

/// Validates the bytes that a client sent for one partition, and converts them to the topic's timestamp type
/// and codec.
///
/// O(size), for the CRC and the structure of the records. Like Kafka, this decompresses records incrementally
/// to check them, because a batch whose header contradicts its records would block every consumer of the
/// partition. A decompression bomb is rejected at the size limit. Source: Kafka
/// `UnifiedLog.analyzeAndValidateRecords`, `LogValidator`.
pub fn validate<'a>(
    bytes: &'a [u8],
    rules: &BatchRules,
    now: Timestamp,
) -> Result<LeaderBatch<'a>, BatchRejection> {
    let batch = single_batch(bytes, i16::MAX)?;
    let policy = policy(rules);

    let codec = batch.header().attributes.compression();
    if codec == Ok(Compression::Lz4) && has_dependent_blocks(batch.records_bytes()) {
        return Err(BatchRejection::DependentBlocks);
    }

    let mut valid = validate::validate(batch, &policy, now)?;
    let checked = match rules.headers {
        HeaderRules::None => CheckedHeaders::default(),
        _ => check_headers(&batch, &valid.header, rules, now)?,
    };

    // A rebuild has two causes: another codec, or offset deltas that do not count up from 0. If the codec
    // stays the same, the cause is the deltas, and Kafka fails on such a batch too.
    if valid.needs_rebuild {
        let keeps_codec = rules.compression.codec().is_none_or(|target| codec == Ok(target));
        if keeps_codec {
            return Err(BatchRejection::Offsets);
        }
        valid = validate::rebuild(&valid, &policy)?;
    }

    // The default delay is written into the record. A later change of `ottla.delay.default.ms`, or a copy to
    // another cluster, then does not change the time at which it is due.
    if let Some(delay_ms) = checked.default_delay_ms {
        valid = validate::rebuild_with_delay(&valid, &policy, delay_ms)?;
    }

    let mut batch = LeaderBatch::from_parts(valid.header, valid.records);
    batch.conditions = checked.conditions;
    Ok(batch)
}

/// The consequences of the queue headers of a batch.
#[derive(Default)]
struct CheckedHeaders {
    conditions: Option<Box<Conditions>>,
    /// `ottla.delay.default.ms`, if a record needs it.
    default_delay_ms: Option<i64>,
}

/// Checks the queue headers of a well-formed batch, which will be stored with the header `stamped`.
fn check_headers(
    batch: &BatchView<'_>,
    stamped: &BatchHeader,
    rules: &BatchRules,
    now: Timestamp,
) -> Result<CheckedHeaders, BatchRejection> {
    let plain = batch.uncompressed_records(rules.decompressed_bytes_max).map_err(ValidationError::from)?;

    let mut conditions = ConditionsBuilder::default();
    let mut default_delay_ms = None;
    for (record, batch_index) in records(&plain, stamped.record_count).flatten().zip(0..) {
        let checked = match rules.headers {
            // Kafka stores any offset deltas of an uncompressed batch.
            _ if record.offset_delta != batch_index => {
                Err("the offset deltas must be consecutive from 0".to_owned())
            }
            // The topic's codec may compress a batch that has arrived uncompressed.
            HeaderRules::Delay { .. } if plain.len() > DELAYED_BATCH_SIZE_MAX => {
                Err(format!("a batch of a delay topic has at most {DELAYED_BATCH_SIZE_MAX} bytes"))
            }
            HeaderRules::Delay { default_ms, max_ms } => {
                if queue_headers::needs_default_delay(record.headers) {
                    default_delay_ms = Some(default_ms);
                }
                queue_headers::due_time(record.headers, record.timestamp(stamped), default_ms)
                    .map_err(|error| error.to_string())
                    .and_then(|due| {
                        check_delay(&record, due.0.saturating_sub(now.0), max_ms, rules.batch_bytes_max)
                    })
            }
            HeaderRules::Conditions | HeaderRules::None => conditions.add(batch_index, &record),
        };

        checked.map_err(|message| BatchRejection::Header(RejectedRecord { batch_index, message }))?;
    }

    let conditions =
        if rules.headers == HeaderRules::Conditions { Some(Box::new(conditions.build())) } else { None };
    Ok(CheckedHeaders { conditions, default_delay_ms })
}

/// Checks a record of a delay topic that is due in `delay_ms`.
fn check_delay(
    record: &RecordView<'_>,
    delay_ms: i64,
    max_ms: i64,
    batch_bytes_max: u32,
) -> Result<(), String> {
    if delay_ms > max_ms {
        return Err(format!(
            "the record is due in {delay_ms} ms, but the topic's ottla.delay.max.ms is {max_ms}"
        ));
    }

    queue_headers::number(record.headers, EXPIRES_AT).map_err(|error| error.to_string())?;
    let is_condition = |name: &&str| record.headers.into_iter().any(|header| header.key == name.as_bytes());
    if let Some(name) = [EXPECTED_OFFSET, KEY_UNCHANGED_SINCE].into_iter().find(is_condition) {
        return Err(format!("a delayed record cannot have a condition, but this one has the header {name}"));
    }

    // The fixed limits are checked before `max.message.bytes`, because raising that config would not help.
    if !queue_headers::is_releasable(record.key, record.value, record.headers) {
        return Err(format!(
            "a delayed record has at most {DELAYED_SIZE_MAX} bytes and {HEADER_COUNT_MAX} headers"
        ));
    }

    let size =
        queue_headers::batch_size(queue_headers::delayed_size(record.key, record.value, record.headers));
    if size > batch_bytes_max as usize {
        return Err(format!(
            "a copy of the record needs up to {size} bytes, but the topic's max.message.bytes is \
             {batch_bytes_max}"
        ));
    }

    Ok(())
}

/// Returns `true` if the flags of an lz4 frame, which follow its magic number, declare dependent blocks.
fn has_dependent_blocks(frame: &[u8]) -> bool {
    const INDEPENDENT: u8 = 0x20;
    frame.get(4).is_some_and(|flags| flags & INDEPENDENT == 0)
}

/// Converts a topic's rules to the policy of the protocol crate, in which `i64::MAX` means unlimited.
fn policy(rules: &BatchRules) -> ValidationPolicy {
    let ms = |bound: Option<Duration>| {
        bound.and_then(|bound| i64::try_from(bound.as_millis()).ok()).unwrap_or(i64::MAX)
    };

    ValidationPolicy {
        origin: BatchOrigin::Client,
        depth: ValidationDepth::Thorough,
        compression: rules.compression,
        timestamp_type: rules.timestamp_type,
        timestamp_before_max_ms: ms(rules.timestamp_before_max),
        timestamp_after_max_ms: ms(rules.timestamp_after_max),
        compacted: rules.keys_required,
        batch_size_max: rules.batch_bytes_max as usize,
        decompressed_size_max: rules.decompressed_bytes_max,
        record_size_max: rules.record_bytes_max,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{BatchBuilder, BatchOptions, RecordHeader};
    use ottla_protocol::types::Offset;

    use super::*;

    fn rules() -> BatchRules {
        BatchRules {
            batch_bytes_max: 1 << 20,
            compression: TargetCompression::Producer,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max: None,
            timestamp_after_max: Some(Duration::from_secs(3600)),
            keys_required: false,
            decompressed_bytes_max: 1 << 20,
            record_bytes_max: i32::MAX,
            headers: HeaderRules::None,
        }
    }

    fn batch(compression: Compression, timestamp: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        builder.append(Timestamp(timestamp), None, Some(b"value"), &[]).unwrap();
        builder.build()
    }

    fn code(bytes: &[u8], rules: &BatchRules) -> ErrorCode {
        validate(bytes, rules, Timestamp(1000))
            .map_or_else(|rejection| ErrorCode::from(&rejection), |_| ErrorCode::NONE)
    }

    #[test]
    fn unchanged_batch_is_borrowed() {
        for compression in Compression::ALL {
            let bytes = batch(compression, 1000);
            let valid = validate(&bytes, &rules(), Timestamp(1000)).unwrap();
            assert!(matches!(valid.records, std::borrow::Cow::Borrowed(_)), "{compression:?}");
            assert_eq!(valid.header().base_offset, Offset(0));
        }
    }

    #[test]
    fn delayed_record_keeps_the_default_of_its_append() {
        let own = RecordHeader { key: queue_headers::DELAY_MS.as_bytes(), value: Some(b"7") };
        for (compression, default_ms) in [(Compression::None, 0), (Compression::Zstd, 500)] {
            let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
            builder.append(Timestamp(1000), None, Some(&[0; 300]), &[]).unwrap();
            builder.append(Timestamp(1000), None, Some(&[0; 300]), &[own]).unwrap();

            // The uncompressed batch is full.
            let batch_bytes_max = builder.uncompressed_size() as u32;
            let headers = HeaderRules::Delay { default_ms, max_ms: 500 };
            let bytes = builder.build();
            let valid =
                validate(&bytes, &BatchRules { batch_bytes_max, headers, ..rules() }, Timestamp(1000))
                    .unwrap();

            let stored = [&valid.head[..], &valid.records[..]].concat();
            let stored = BatchView::first_of(&stored).unwrap();
            let plain = stored.uncompressed_records(1 << 20).unwrap();
            let later_default_ms = 99;
            let dues = records(&plain, 2).flatten().map(|record| {
                queue_headers::due_time(record.headers, record.timestamp(valid.header()), later_default_ms)
            });
            assert_eq!(dues.collect::<Vec<_>>(), [Ok(Timestamp(1000 + default_ms)), Ok(Timestamp(1007))]);
        }
    }

    #[test]
    fn rejections_use_kafka_error_codes() {
        let good = batch(Compression::None, 1000);
        assert_eq!(code(&good, &rules()), ErrorCode::NONE);
        assert_eq!(code(&[], &rules()), ErrorCode::INVALID_RECORD);
        assert_eq!(code(&good.repeat(2), &rules()), ErrorCode::INVALID_RECORD);
        let mut wrong_crc = good.clone();
        *wrong_crc.last_mut().unwrap() ^= 1;
        assert_eq!(code(&wrong_crc, &rules()), ErrorCode::CORRUPT_MESSAGE);
        assert_eq!(code(&good, &BatchRules { batch_bytes_max: 60, ..rules() }), ErrorCode::MESSAGE_TOO_LARGE);
        assert_eq!(code(&good, &BatchRules { keys_required: true, ..rules() }), ErrorCode::INVALID_RECORD);
        let early = batch(Compression::Lz4, 3_700_000);
        assert_eq!(code(&early, &rules()), ErrorCode::INVALID_TIMESTAMP);
    }

    #[test]
    fn topic_codec_or_timestamp_type_rewrites_batch() {
        let bytes = batch(Compression::Gzip, 1000);
        let compression = TargetCompression::Fixed { compression: Compression::Zstd, level: Some(1) };
        let zstd = BatchRules { compression, ..rules() };
        let valid = validate(&bytes, &zstd, Timestamp(1000)).unwrap();
        assert_eq!(valid.header().attributes.compression(), Ok(Compression::Zstd));
        let stamped = BatchRules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
        let valid = validate(&bytes, &stamped, Timestamp(5000)).unwrap();
        assert_eq!(valid.header().log_append_time(), Some(Timestamp(5000)));
    }
}
