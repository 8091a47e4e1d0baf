//! Batch validation, compared with the results of Kafka's `LogValidator`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::validate::{
    BatchOrigin, TargetCompression, ValidationDepth, ValidationError, ValidationPolicy, rebuild,
    single_batch, validate,
};
use ottla_protocol::record::{BatchHeader, BatchView, Compression, TimestampType, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

/// The time at which the recorded batches were validated.
const NOW: Timestamp = Timestamp(1_700_000_000_000);

/// Replays the results that `Oracle.java` recorded from Kafka. A rebuilt batch is compared by its records,
/// because two implementations of one codec produce different bytes.
#[test]
fn validation_results_match_kafka() {
    let mut lines = include_str!("validation.txt").lines().filter(|line| !line.starts_with('#'));
    let mut count = 0;
    while let (Some(input), Some(kafka_result)) = (lines.next(), lines.next()) {
        let fields: Vec<_> = input.split(' ').collect();
        let bytes = unhex(fields[9]);
        let outcome = run_case(&fields, &bytes);
        match (kafka_result.strip_prefix("> ok "), &outcome) {
            (Some(expected), Ok((bytes, was_rebuilt))) => {
                let &[max_timestamp, rebuilt, expected] = &expected.split(' ').collect::<Vec<_>>()[..] else {
                    panic!("{kafka_result}")
                };
                let expected = unhex(expected);
                assert_eq!(rebuilt.parse(), Ok(*was_rebuilt), "{input}");
                assert_eq!(
                    BatchView::first_of(bytes).unwrap().header().max_timestamp.to_string(),
                    max_timestamp
                );
                if *was_rebuilt {
                    assert_eq!(plain(bytes), plain(&expected), "{input}");
                } else {
                    assert_eq!(*bytes, expected, "{input}");
                }
            }
            // Kafka checks the offset deltas only from 4.4.1.
            (_, Err(error))
                if error.rejected_records().iter().any(|r| r.message.contains("offset delta")) =>
            {
                assert!(has_wrong_offset_delta(&bytes), "{input}");
            }
            (None, Err(error)) => {
                let mut ours = format!("> error {}", ErrorCode::from(error).0);
                let indexes: Vec<_> =
                    error.rejected_records().iter().map(|r| r.batch_index.to_string()).collect();
                if !indexes.is_empty() {
                    ours += &format!(" records {}", indexes.join(","));
                }
                assert_eq!(ours, kafka_result, "{error}: {input}");
            }
            _ => panic!("Kafka: {kafka_result}, Ottla: {outcome:?}: {input}"),
        }
        count += 1;
    }
    assert!(count > 90);
}

fn run_case(fields: &[&str], bytes: &[u8]) -> Result<(Vec<u8>, bool), ValidationError> {
    let compression = match Compression::from_name(fields[1]) {
        Some(compression) => TargetCompression::Fixed { compression, level: None },
        None => TargetCompression::Producer,
    };
    let timestamp_type =
        if fields[2] == "1" { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
    let policy = ValidationPolicy {
        origin: if fields[7] == "client" { BatchOrigin::Client } else { BatchOrigin::Coordinator },
        depth: ValidationDepth::Thorough,
        compression,
        timestamp_type,
        timestamp_before_max_ms: fields[3].parse().unwrap(),
        timestamp_after_max_ms: fields[4].parse().unwrap(),
        compacted: fields[5] == "1",
        batch_size_max: fields[6].parse().unwrap(),
        decompressed_size_max: 1 << 20,
        record_size_max: i32::MAX,
    };
    let produce_version = if policy.origin == BatchOrigin::Client { fields[0].parse().unwrap() } else { 12 };
    let mut valid = validate(single_batch(bytes, produce_version)?, &policy, NOW)?;
    let was_rebuilt = valid.needs_rebuild;
    if was_rebuilt {
        valid = rebuild(&valid, &policy)?;
    }
    let header = BatchHeader { base_offset: Offset(1_000), leader_epoch: LeaderEpoch(7), ..valid.header };
    Ok(([&header.to_bytes(), &*valid.records].concat(), was_rebuilt))
}

fn has_wrong_offset_delta(bytes: &[u8]) -> bool {
    let (header, plain) = plain(bytes);
    (0..)
        .zip(records(&plain, header.record_count))
        .any(|(index, record)| record.unwrap().offset_delta != index)
}

/// Returns the header without the fields that depend on the compressor, and the decompressed records.
fn plain(bytes: &[u8]) -> (BatchHeader, Vec<u8>) {
    let view = BatchView::first_of(bytes).unwrap();
    view.verify_crc().unwrap();
    let records = view.uncompressed_records(1 << 20).unwrap().into_owned();
    (BatchHeader { size_bytes: 0, crc: 0, ..*view.header() }, records)
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}
