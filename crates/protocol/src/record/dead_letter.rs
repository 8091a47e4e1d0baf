//! The headers with which a dead letter names its *origin*: the record that a share group has given up on
//! (docs/design/groups.md#redrive).

use super::checksum::{crc32c, crc32c_append};
use super::queue_headers::{EXPIRES_AT, is_omitted_from_copy};
use super::reader::StoredRecord;

/// The prefix of Kafka's headers. Source: KIP-1191.
pub const KAFKA_PREFIX: &str = "__dlq.errors.";
/// The header with the id of the record's topic.
pub const ORIGIN_TOPIC_ID: &str = "ottla-origin-topic-id";
/// The header with the record's [`checksum`]. Only a dead letter with a copy has it, because a reader could
/// otherwise use it to test guesses of the record.
pub const ORIGIN_CHECKSUM: &str = "ottla-origin-checksum";
/// The header with the record's timestamp in milliseconds, which a dead letter without a copy has instead of
/// the checksum. It is missing if the record could not, or may not, be read.
pub const ORIGIN_TIMESTAMP: &str = "ottla-origin-timestamp";

/// Returns `true` for a header that names the origin. A dead letter takes no such header from its record.
#[must_use]
pub fn names_origin(name: &[u8]) -> bool {
    name.starts_with(KAFKA_PREFIX.as_bytes())
        || name == ORIGIN_TOPIC_ID.as_bytes()
        || name == ORIGIN_CHECKSUM.as_bytes()
        || name == ORIGIN_TIMESTAMP.as_bytes()
}

/// Returns `true` for a header that neither a dead letter nor a redriven record takes from the original. With
/// a delay, a condition or an expiry, the copy could be rejected, or become a dead letter again at once.
#[must_use]
pub fn ends_with_record(name: &[u8]) -> bool {
    name == EXPIRES_AT.as_bytes() || is_omitted_from_copy(name)
}

/// Returns the CRC-32C of a record's timestamp, key, value and headers, as eight hexadecimal digits. A
/// mirror, a restore and a compaction leave it unchanged. Dead letters store it, so its definition must not
/// change.
#[must_use]
pub fn checksum(record: &StoredRecord<'_>) -> String {
    let mut crc = crc32c(&record.timestamp.0.to_be_bytes());

    // Each field is preceded by its length, so that null differs from empty, and bytes cannot move from one
    // field to the next unnoticed.
    let mut add = |field: Option<&[u8]>| {
        let length = field.map_or(u64::MAX, |bytes| bytes.len() as u64);
        crc = crc32c_append(crc, &length.to_be_bytes());
        crc = crc32c_append(crc, field.unwrap_or_default());
    };

    add(record.key);
    add(record.value);
    for header in record.headers {
        add(Some(header.key));
        add(header.value);
    }
    format!("{crc:08x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::records::{Headers, RecordHeader};
    use crate::time::Timestamp;
    use crate::types::Offset;

    #[test]
    fn checksum_has_its_stored_definition() {
        let headers: Headers = std::iter::once(RecordHeader { key: b"trace", value: Some(b"7") }).collect();
        let record = StoredRecord {
            offset: Offset(3),
            timestamp: Timestamp(5),
            key: None,
            value: Some(b"job"),
            headers: headers.iter(),
        };
        assert_eq!(checksum(&record), "087d419d");
    }
}
