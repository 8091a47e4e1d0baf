//! Per-record validation: sizes, offset deltas, keys on compacted topics, and timestamp ranges.

use super::{RejectedRecord, ValidationError, ValidationPolicy};
use crate::error::ErrorCode;
use crate::record::batch::BatchView;
use crate::record::header::{BatchHeader, TimestampType};
use crate::record::scan::{RecordShape, scan_records};
use crate::record::varint::size_of_varint;
use crate::time::Timestamp;
use std::ops::RangeInclusive;

/// Summary of a scan over the records of a batch.
pub(super) struct RecordsSummary {
    /// Largest timestamp, or `NONE`.
    pub(super) max_timestamp: Timestamp,
    /// Offset delta of the first record with the largest timestamp.
    pub(super) offset_delta_of_max_timestamp: i32,
}

/// Maximum number of rejected records that are reported. Kafka reports all of them, so a request with small
/// records can cause a response many times its size.
const REJECTED_RECORDS_MAX: usize = 1_000;

/// Checks every record against `policy`. Takes about 10 ns per uncompressed record.
pub(super) fn check_records(
    batch: &BatchView<'_>,
    policy: &ValidationPolicy,
    now: Timestamp,
) -> Result<RecordsSummary, ValidationError> {
    let header = batch.header();
    let shared_timestamp = header.log_append_time();
    let base_timestamp = header.base_timestamp.0;
    let fast_range = certainly_valid_timestamps(header, policy, now);
    let size_max = encoded_size_max(header, policy);

    let mut max_timestamp = Timestamp::NONE;
    let mut offset_delta_of_max_timestamp = header.last_offset_delta;
    let mut rejections = Rejections::default();
    scan_records(
        header,
        batch.records_bytes(),
        policy.decompressed_size_max,
        // The scan calls this from three places, and the compiler would not inline it into any of them.
        #[inline(always)]
        |index, record| {
            let own_timestamp = Timestamp(base_timestamp.wrapping_add(record.timestamp_delta));
            let timestamp = shared_timestamp.unwrap_or(own_timestamp);

            // Most records pass this cheap test. Only the others are checked against each rule.
            let is_certainly_valid =
                fast_range.contains(&timestamp.0) && (record.has_key || !policy.compacted);
            if record.size_bytes > size_max {
                rejections.add(index, RecordViolation::TooLarge, timestamp, policy, now);
            } else if record.offset_delta != index {
                rejections.add(index, RecordViolation::OffsetDelta, timestamp, policy, now);
            } else if !is_certainly_valid
                && let Some(violation) = find_violation(header, &record, timestamp, policy, now)
            {
                rejections.add(index, violation, timestamp, policy, now);
            }

            if timestamp > max_timestamp {
                max_timestamp = timestamp;
                offset_delta_of_max_timestamp = record.offset_delta;
            }
        },
    )?;

    rejections.into_result()?;
    Ok(RecordsSummary { max_timestamp, offset_delta_of_max_timestamp })
}

/// Returns the maximum size in bytes of a record of this batch, with its length prefix. As in Kafka, only
/// `max.message.bytes` limits an uncompressed batch. Source: Kafka `DefaultRecord.readFrom`.
fn encoded_size_max(header: &BatchHeader, policy: &ValidationPolicy) -> usize {
    if !header.attributes.is_compressed() {
        return usize::MAX;
    }

    size_of_varint(policy.record_size_max) + usize::try_from(policy.record_size_max).unwrap_or(0)
}

/// Returns `true` if a `CreateTime` is too old or too new. Differences wrap, as in Kafka.
pub(super) fn timestamp_is_out_of_range(
    timestamp: Timestamp,
    policy: &ValidationPolicy,
    now: Timestamp,
) -> bool {
    let age = now.0.wrapping_sub(timestamp.0);
    age > policy.timestamp_before_max_ms || age.wrapping_neg() > policy.timestamp_after_max_ms
}

/// Returns a range of timestamps, in milliseconds, that are certainly valid, so that most records need only
/// two comparisons. The range may be empty.
fn certainly_valid_timestamps(
    header: &BatchHeader,
    policy: &ValidationPolicy,
    now: Timestamp,
) -> RangeInclusive<i64> {
    match (policy.timestamp_type, header.attributes.timestamp_type()) {
        (TimestampType::LogAppendTime, TimestampType::CreateTime) => i64::MIN..=i64::MAX,
        // For non-negative timestamps, the difference to `now` cannot wrap.
        (TimestampType::CreateTime, _) if now.0 >= 0 => {
            let oldest = now.0.saturating_sub(policy.timestamp_before_max_ms).max(0);
            oldest..=now.0.saturating_add(policy.timestamp_after_max_ms)
        }
        _ => RangeInclusive::new(1, 0),
    }
}

/// The reason why one record is invalid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordViolation {
    TooLarge,
    /// A consumer takes the record's offset from its delta. After a record with too large a delta, it would
    /// skip the records of later batches as already seen.
    OffsetDelta,
    NoKey,
    TimestampOutOfRange,
    LogAppendTime,
}

/// Applies the rules in Kafka's order and returns the first violation.
fn find_violation(
    header: &BatchHeader,
    record: &RecordShape,
    timestamp: Timestamp,
    policy: &ValidationPolicy,
    now: Timestamp,
) -> Option<RecordViolation> {
    if policy.compacted && !record.has_key {
        return Some(RecordViolation::NoKey);
    }

    if policy.timestamp_type == TimestampType::CreateTime && timestamp != Timestamp::NONE {
        return timestamp_is_out_of_range(timestamp, policy, now)
            .then_some(RecordViolation::TimestampOutOfRange);
    }

    (header.attributes.timestamp_type() == TimestampType::LogAppendTime)
        .then_some(RecordViolation::LogAppendTime)
}

impl RecordViolation {
    fn message(self, timestamp: Timestamp, policy: &ValidationPolicy, now: Timestamp) -> String {
        match self {
            Self::TooLarge => format!(
                "the record decompresses to more than the topic's max.decompressed.message.bytes, {}",
                policy.record_size_max
            ),
            Self::OffsetDelta => "the record's offset delta differs from its index in the batch".to_owned(),
            // Kafka's tools print this text, so it is Kafka's.
            Self::NoKey => "Compacted topic cannot accept message without key".to_owned(),
            Self::TimestampOutOfRange => format!(
                "timestamp {timestamp} is not within [{}, {}]",
                now.0.wrapping_sub(policy.timestamp_before_max_ms),
                now.0.wrapping_add(policy.timestamp_after_max_ms)
            ),
            Self::LogAppendTime => "a producer must not set the timestamp type to LogAppendTime".to_owned(),
        }
    }
}

/// The records rejected so far.
#[derive(Default)]
struct Rejections {
    count: usize,
    /// The first [`REJECTED_RECORDS_MAX`] rejected records.
    first: Vec<RejectedRecord>,
    /// Whether any record was rejected for its timestamp.
    any_timestamp: bool,
}

impl Rejections {
    #[cold]
    fn add(
        &mut self,
        index: i32,
        violation: RecordViolation,
        timestamp: Timestamp,
        policy: &ValidationPolicy,
        now: Timestamp,
    ) {
        self.count += 1;
        self.any_timestamp |=
            matches!(violation, RecordViolation::TimestampOutOfRange | RecordViolation::LogAppendTime);

        if self.first.len() < REJECTED_RECORDS_MAX {
            let message = violation.message(timestamp, policy, now);
            self.first.push(RejectedRecord { batch_index: index, message });
        }
    }

    fn into_result(self) -> Result<(), ValidationError> {
        if self.count == 0 {
            return Ok(());
        }
        // One invalid timestamp determines the error code for the whole batch.
        let error = if self.any_timestamp { ErrorCode::INVALID_TIMESTAMP } else { ErrorCode::INVALID_RECORD };
        Err(ValidationError::Records { error, count: self.count, rejected: self.first })
    }
}
