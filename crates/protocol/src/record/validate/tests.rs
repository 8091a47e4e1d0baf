//! Tests of each Produce validation rule.

use super::*;
use crate::error::ErrorCode;
use crate::record::batch::BatchError;
use crate::record::builder::{BatchBuilder, BatchOptions, BatchOptionsError};
use crate::record::header::Attributes;
use crate::types::{LeaderEpoch, ProducerEpoch, ProducerId};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
const PRODUCER: BatchOptions = BatchOptions {
    base_offset: Offset::ZERO,
    leader_epoch: LeaderEpoch::UNKNOWN,
    compression: Compression::None,
    compression_level: None,
    log_append_time: None,
    producer_id: ProducerId::NONE,
    producer_epoch: ProducerEpoch::NONE,
    base_sequence: -1,
    is_transactional: false,
    is_control: false,
    delete_horizon: None,
};
const POLICY: ValidationPolicy = ValidationPolicy {
    origin: BatchOrigin::Client,
    depth: ValidationDepth::Thorough,
    compression: TargetCompression::Producer,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: 3_600_000,
    compacted: false,
    batch_size_max: 1_048_588,
    decompressed_size_max: 1 << 20,
    record_size_max: i32::MAX,
};

fn batch_at(options: BatchOptions, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(options);
    for &timestamp in timestamps {
        builder.append(Timestamp(timestamp), Some(b"key"), Some(b"value"), &[]).unwrap();
    }
    builder.build()
}

/// Builds a batch of two records with current timestamps.
fn batch(options: BatchOptions) -> Vec<u8> {
    batch_at(options, &[NOW.0 - 5, NOW.0 - 7])
}

/// Returns the batch with a modified header and a valid CRC.
fn with_header(bytes: &[u8], change: impl FnOnce(&mut BatchHeader)) -> Vec<u8> {
    let view = BatchView::first_of(bytes).unwrap();
    let mut header = *view.header();
    change(&mut header);
    header.seal(view.records_bytes());
    [&header.to_bytes(), view.records_bytes()].concat()
}

fn check<'a>(bytes: &'a [u8], policy: &ValidationPolicy) -> Result<ValidBatch<'a>, ValidationError> {
    validate(single_batch(bytes, 12)?, policy, NOW)
}

#[track_caller]
fn rejected(bytes: &[u8], policy: &ValidationPolicy, code: ErrorCode) -> ValidationError {
    let error = check(bytes, policy).expect_err("the batch must be rejected");
    assert_eq!(ErrorCode::from(&error), code, "{error}");
    error
}

#[test]
fn valid_batch_is_unchanged() {
    for compression in Compression::ALL {
        for depth in [ValidationDepth::Thorough, ValidationDepth::HeaderOnly] {
            let bytes = batch(BatchOptions { compression, ..PRODUCER });
            let view = BatchView::first_of(&bytes).unwrap();
            let expected = ValidBatch {
                header: *view.header(),
                records: Cow::Borrowed(view.records_bytes()),
                log_append_time: None,
                offset_delta_of_max_timestamp: (depth == ValidationDepth::Thorough).then_some(0),
                needs_rebuild: false,
                shared_timestamp: None,
            };
            assert_eq!(check(&bytes, &ValidationPolicy { depth, ..POLICY }), Ok(expected));
        }
    }
}

#[test]
fn exactly_one_magic_2_batch_is_required() {
    let bytes = batch(PRODUCER);
    assert_eq!(single_batch(&[], 12), Err(ValidationError::NoBatch));
    assert_eq!(single_batch(&bytes[..bytes.len() - 1], 12), Err(ValidationError::NoBatch));
    assert_eq!(single_batch(&[&bytes[..], &bytes].concat(), 12), Err(ValidationError::MoreThanOneBatch));
    let whole = BatchView::first_of(&bytes).unwrap();
    assert_eq!(
        single_batch(&[&bytes, &bytes[..50]].concat(), 12),
        Ok(whole),
        "a truncated trailing batch is ignored"
    );

    let mut old = bytes.clone();
    old[16] = 1;
    rejected(&old, &POLICY, ErrorCode::INVALID_RECORD);
    old[16] = 7;
    let unknown = rejected(&old, &POLICY, ErrorCode::CORRUPT_MESSAGE);
    assert_eq!(unknown, ValidationError::NotABatch(BatchError::UnknownMagic { magic: 7 }));
    let mut short = bytes;
    short[8..12].copy_from_slice(&[0; 4]);
    rejected(&short, &POLICY, ErrorCode::CORRUPT_MESSAGE);
}

#[test]
fn zstd_needs_produce_7() {
    let bytes = batch(BatchOptions { compression: Compression::Zstd, ..PRODUCER });
    assert!(single_batch(&bytes, 7).is_ok());
    let error = single_batch(&bytes, 6).unwrap_err();
    assert_eq!(ErrorCode::from(&error), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
}

#[test]
fn inconsistent_headers_are_rejected() {
    let bytes = batch(PRODUCER);
    let rejected_with =
        |code, change: &dyn Fn(&mut BatchHeader)| rejected(&with_header(&bytes, change), &POLICY, code);
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.base_offset = Offset(1));
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.record_count = 0);
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.record_count = 3);
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.last_offset_delta = i32::MAX);
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.last_offset_delta = -1);
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.attributes = header.attributes.with_control());
    rejected_with(ErrorCode::INVALID_RECORD, &|header| header.producer_id = ProducerId(1));
    rejected_with(ErrorCode::UNKNOWN_SERVER_ERROR, &|header| header.attributes = Attributes(5));
    // The header declares one record fewer than the batch holds.
    rejected_with(ErrorCode::INVALID_RECORD, &|header| {
        header.record_count = 1;
        header.last_offset_delta = 0;
    });
    let mut flipped = bytes.clone();
    *flipped.last_mut().unwrap() ^= 1;
    rejected(&flipped, &POLICY, ErrorCode::CORRUPT_MESSAGE);
}

#[test]
fn oversized_batch_is_rejected_before_crc_check() {
    let mut bytes = batch(PRODUCER);
    let fits = ValidationPolicy { batch_size_max: bytes.len(), ..POLICY };
    assert!(check(&bytes, &fits).is_ok());
    let error = ValidationError::TooLarge { size: bytes.len(), size_max: bytes.len() - 1 };
    let policy = ValidationPolicy { batch_size_max: bytes.len() - 1, ..POLICY };
    *bytes.last_mut().unwrap() ^= 1;
    assert_eq!(rejected(&bytes, &policy, ErrorCode::MESSAGE_TOO_LARGE), error);
}

#[test]
fn compacted_topics_need_keys() {
    let policy = ValidationPolicy { compacted: true, depth: ValidationDepth::HeaderOnly, ..POLICY };
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..PRODUCER });
        for key in [Some(&b"k"[..]), None, Some(b""), None] {
            builder.append(NOW, key, Some(b"v"), &[]).unwrap();
        }
        let error = rejected(&builder.build(), &policy, ErrorCode::INVALID_RECORD);
        let indexes: Vec<_> = error.rejected_records().iter().map(|record| record.batch_index).collect();
        assert_eq!(indexes, [1, 3], "an empty key is a key");
    }
}

#[test]
fn timestamps_must_be_in_range() {
    let bounds = ValidationPolicy { timestamp_before_max_ms: 1_000, timestamp_after_max_ms: 100, ..POLICY };
    let timestamps = [NOW.0 + 100, NOW.0 + 101, -1, NOW.0 - 1_000, NOW.0 - 1_001];
    for depth in [ValidationDepth::Thorough, ValidationDepth::HeaderOnly] {
        let policy = ValidationPolicy { depth, ..bounds };
        let bytes = batch_at(PRODUCER, &timestamps);
        let error = rejected(&bytes, &policy, ErrorCode::INVALID_TIMESTAMP);
        let indexes: Vec<_> = error.rejected_records().iter().map(|record| record.batch_index).collect();
        assert_eq!(indexes, [1, 4]);
        let append_time = ValidationPolicy { timestamp_type: TimestampType::LogAppendTime, ..policy };
        assert!(check(&bytes, &append_time).is_ok(), "the broker's clock is used");
    }
}

#[test]
fn header_only_trusts_max_timestamp_in_range() {
    let bytes = with_header(&batch_at(PRODUCER, &[NOW.0 + 9_000_000]), |header| header.max_timestamp = NOW);
    rejected(&bytes, &POLICY, ErrorCode::INVALID_TIMESTAMP);
    let policy = ValidationPolicy { depth: ValidationDepth::HeaderOnly, ..POLICY };
    assert_eq!(check(&bytes, &policy).map(|valid| valid.header.max_timestamp), Ok(NOW));
    let open = with_header(&bytes, |header| header.max_timestamp = Timestamp(i64::MAX));
    rejected(&open, &policy, ErrorCode::INVALID_TIMESTAMP);
}

#[test]
fn max_timestamp_is_recomputed_from_records() {
    let bytes = with_header(&batch_at(PRODUCER, &[5, 9, 9, 7]), |header| header.max_timestamp = Timestamp(1));
    let valid = check(&bytes, &POLICY).unwrap();
    assert_eq!(valid.header.max_timestamp, Timestamp(9));
    assert_eq!(valid.offset_delta_of_max_timestamp, Some(1));
    let mut sealed = valid.header;
    sealed.seal(&valid.records);
    assert_eq!(sealed, valid.header);
}

#[test]
fn only_broker_sets_log_append_time() {
    let policy = ValidationPolicy { timestamp_type: TimestampType::LogAppendTime, ..POLICY };
    let bytes = batch(PRODUCER);
    let valid = check(&bytes, &policy).unwrap();
    assert_eq!(valid.log_append_time, Some(NOW));
    assert_eq!(valid.header.log_append_time(), Some(NOW));
    assert!(!valid.needs_rebuild);

    let claimed = batch(BatchOptions { log_append_time: Some(NOW), ..PRODUCER });
    for depth in [ValidationDepth::Thorough, ValidationDepth::HeaderOnly] {
        rejected(&claimed, &ValidationPolicy { depth, ..policy }, ErrorCode::INVALID_TIMESTAMP);
        let valid = check(&claimed, &ValidationPolicy { depth, ..POLICY }).unwrap();
        assert_eq!(valid.header.attributes.timestamp_type(), TimestampType::CreateTime, "as in Kafka");
    }
}

#[test]
fn codec_change_requires_rebuild() {
    for source in Compression::ALL {
        for target in Compression::ALL {
            let options = BatchOptions {
                producer_id: ProducerId(9),
                producer_epoch: ProducerEpoch(1),
                base_sequence: 70,
                is_transactional: true,
                ..PRODUCER
            };
            let bytes = batch(BatchOptions { compression: source, ..options });
            let compression = TargetCompression::Fixed { compression: target, level: None };
            let policy = ValidationPolicy { compression, ..POLICY };
            let valid = check(&bytes, &policy).unwrap();
            assert_eq!(valid.needs_rebuild, source != target);
            if valid.needs_rebuild {
                let rebuilt = rebuild(&valid, &policy).unwrap();
                let expected = batch(BatchOptions { compression: target, ..options });
                let found = [&rebuilt.header.to_bytes(), &*rebuilt.records].concat();
                assert_eq!(found, expected, "{source} to {target}");
            }
        }
    }
}

#[test]
fn rebuilt_batch_must_fit_size_limit() {
    let bytes = batch(BatchOptions { compression: Compression::Gzip, ..PRODUCER });
    let compression = TargetCompression::Fixed { compression: Compression::Zstd, level: None };
    let policy = ValidationPolicy { compression, ..POLICY };
    let valid = check(&bytes, &policy).unwrap();
    let size = rebuild(&valid, &policy).unwrap().size_bytes();
    let error = rebuild(&valid, &ValidationPolicy { batch_size_max: size - 1, ..policy }).unwrap_err();
    assert_eq!(error, ValidationError::TooLarge { size, size_max: size - 1 });
}

#[test]
fn missing_producer_epoch_fails_rebuild() {
    let bytes = with_header(&batch(PRODUCER), |header| {
        header.producer_id = ProducerId(1);
        header.base_sequence = 0;
    });
    let compression = TargetCompression::Fixed { compression: Compression::Zstd, level: None };
    let policy = ValidationPolicy { compression, ..POLICY };
    let error = rebuild(&check(&bytes, &policy).unwrap(), &policy).unwrap_err();
    assert_eq!(error, ValidationError::Options(BatchOptionsError::NoProducerEpoch));
    assert_eq!(ErrorCode::from(&error), ErrorCode::UNKNOWN_SERVER_ERROR);
}

#[test]
fn record_with_wrong_offset_delta_is_rejected() {
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..PRODUCER });
        builder.append_at(Offset(0), NOW, None, Some(b"a"), &[]).unwrap();
        builder.append_at(Offset(5), NOW, None, Some(b"b"), &[]).unwrap();
        let bytes = with_header(&builder.build(), |header| header.last_offset_delta = 1);

        let error = check(&bytes, &POLICY).unwrap_err();
        assert_eq!(ErrorCode::from(&error), ErrorCode::INVALID_RECORD);
        let indexes: Vec<_> = error.rejected_records().iter().map(|record| record.batch_index).collect();
        assert_eq!(indexes, [1]);
    }
}

#[test]
fn compressed_record_above_record_limit_is_rejected() {
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..PRODUCER });
        for _ in 0..2 {
            // Its other fields take 7 bytes.
            builder.append(NOW, None, Some(&[0; 993]), &[]).unwrap();
        }
        let bytes = builder.build();
        assert!(check(&bytes, &ValidationPolicy { record_size_max: 1_000, ..POLICY }).is_ok());

        let lower = ValidationPolicy { record_size_max: 999, ..POLICY };
        if compression == Compression::None {
            assert!(check(&bytes, &lower).is_ok());
        } else {
            rejected(&bytes, &lower, ErrorCode::INVALID_RECORD);
        }
    }
}

#[test]
fn batch_above_decompression_limit_is_rejected() {
    let value = vec![0; 600_000];
    for compression in Compression::ALL.into_iter().skip(1) {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..PRODUCER });
        for _ in 0..3 {
            builder.append(NOW, None, Some(&value), &[]).unwrap();
        }
        let bytes = builder.build();
        let error = rejected(&bytes, &POLICY, ErrorCode::MESSAGE_TOO_LARGE);
        assert!(
            matches!(error, ValidationError::Compression(CompressionError::LimitExceeded { .. })),
            "{error}"
        );
        let passed_through = ValidationPolicy { depth: ValidationDepth::HeaderOnly, ..POLICY };
        assert!(check(&bytes, &passed_through).is_ok(), "the batch is not decompressed");
        assert!(check(&bytes, &ValidationPolicy { decompressed_size_max: 1 << 21, ..POLICY }).is_ok());
    }
}

#[test]
fn coordinators_write_control_records_and_any_base_offset() {
    let policy = ValidationPolicy { origin: BatchOrigin::Coordinator, ..POLICY };
    let bytes = batch(BatchOptions { is_control: true, base_offset: Offset(77), ..PRODUCER });
    rejected(&bytes, &POLICY, ErrorCode::INVALID_RECORD);
    let compression = TargetCompression::Fixed { compression: Compression::Zstd, level: None };
    let valid =
        validate(BatchView::first_of(&bytes).unwrap(), &ValidationPolicy { compression, ..policy }, NOW)
            .unwrap();
    assert!(!valid.needs_rebuild, "control records stay uncompressed");
}
