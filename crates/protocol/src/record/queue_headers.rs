//! The record headers of Ottla's queue features (docs/design/groups.md#delay-topics and
//! docs/design/groups.md#queue-features).
//!
//! Their values are numbers in ASCII digits, which every client and tool can write. If a header is repeated,
//! its last value counts, as for Java's `Headers.lastHeader`.

use super::RecordHeader;
use super::reader::HEADER_COUNT_MAX;
use super::records::RecordHeaders;
use crate::time::Timestamp;

/// The Unix time in milliseconds at which a record of a delay topic is due.
pub const DELIVER_AT: &str = "ottla-deliver-at";
/// The milliseconds after its timestamp at which a record of a delay topic is due.
pub const DELAY_MS: &str = "ottla-delay-ms";
/// The `PARTITION:OFFSET` that a released record had in its delay topic.
pub const DELAY_ORIGIN: &str = "ottla-delay-origin";
/// A hash of the name of a released record's delay topic, if its target has several delay topics.
/// [`DELAY_ORIGIN`] names no topic, so equal records of two delay topics could otherwise be taken for each
/// other.
pub const DELAY_SOURCE: &str = "ottla-delay-source";
/// The first `PARTITION:OFFSET` of a pending record that was copied forward within its delay topic.
pub const DELAY_FORWARDED: &str = "ottla-delay-forwarded";
/// The number of times that the target would have rejected a record that was copied forward.
pub const DELAY_REFUSALS: &str = "ottla-delay-refusals";
/// The Unix time in milliseconds from which a share group may treat a record as expired.
pub const EXPIRES_AT: &str = "ottla-expires-at";
/// The offset that a record must get.
pub const EXPECTED_OFFSET: &str = "ottla-expected-offset";
/// The offset at and after which no record may have the same key.
pub const KEY_UNCHANGED_SINCE: &str = "ottla-key-unchanged-since";

/// The highest value of a header.
pub const NUMBER_MAX: i64 = 999_999_999_999_999_999;
/// Maximum [`delayed_size`] in bytes of a record that a delay topic releases.
pub const DELAYED_SIZE_MAX: usize = 16 << 20;
/// Maximum decompressed size in bytes of a batch whose records a delay topic releases.
pub const DELAYED_BATCH_SIZE_MAX: usize = 32 << 20;

/// The reason why a record becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member rejected the record.
    Rejected,
    /// The record reached `share.delivery.count.limit`.
    Exhausted,
    /// The time in its header `ottla-expires-at` has passed.
    Expired,
}

impl DeadLetterCause {
    /// Returns the value of the header `__dlq.errors.message`. Source: Kafka `ShareGroupDLQManager`.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Rejected => "Offset rejected by client.",
            Self::Exhausted => "Offset delivery count exceeded the threshold.",
            Self::Expired => "Offset expired before delivery.",
        }
    }
}

/// The reason why the queue headers of a record are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The value of this header is not a number.
    #[error("the value of the header {0} must be a number as text, with at most 18 digits and no unit")]
    Malformed(&'static str),
    /// The record has two due times.
    #[error("a record cannot have both headers {DELIVER_AT} and {DELAY_MS}")]
    TwoTimes,
    /// The record has a delay, but no timestamp to add it to.
    #[error("a record without a timestamp needs the header {DELIVER_AT}")]
    NoTimestamp,
}

/// Returns the value of the header `name`. Errors: it is not a number.
pub fn number<'a>(
    headers: impl Iterator<Item = RecordHeader<'a>>,
    name: &'static str,
) -> Result<Option<i64>, HeaderError> {
    let Some(header) = headers.filter(|header| header.key == name.as_bytes()).last() else { return Ok(None) };

    // Up to 18 digits always fit into an `i64`.
    let digits = header.value.unwrap_or_default();
    if !(1..=18).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return Err(HeaderError::Malformed(name));
    }

    Ok(Some(digits.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0'))))
}

/// Returns `true` if the due time of a record depends on `ottla.delay.default.ms`.
#[must_use]
pub fn needs_default_delay(mut headers: RecordHeaders<'_>) -> bool {
    !headers.any(|header| header.key == DELIVER_AT.as_bytes() || header.key == DELAY_MS.as_bytes())
}

/// Returns the time at which a record of a delay topic is due. `default_ms` is `ottla.delay.default.ms`.
///
/// Errors: a value is not a number, the record has both headers, or it has a delay but no timestamp.
pub fn due_time<'a>(
    headers: impl Iterator<Item = RecordHeader<'a>> + Clone,
    timestamp: Timestamp,
    default_ms: i64,
) -> Result<Timestamp, HeaderError> {
    let deliver_at = number(headers.clone(), DELIVER_AT)?;
    let delay_ms = number(headers, DELAY_MS)?;
    if let Some(deliver_at) = deliver_at {
        if delay_ms.is_some() {
            return Err(HeaderError::TwoTimes);
        }
        return Ok(Timestamp(deliver_at));
    }

    // A record without a timestamp is accepted only without a delay. It is then due at once.
    let delay_ms = delay_ms.unwrap_or(default_ms);
    if delay_ms > 0 && timestamp.0 < 0 {
        return Err(HeaderError::NoTimestamp);
    }
    Ok(Timestamp(timestamp.0.max(0).saturating_add(delay_ms)))
}

/// Returns `true` for a header that applies only to the append of its own record, and which a copy of the
/// record therefore omits.
#[must_use]
pub fn is_omitted_from_copy(name: &[u8]) -> bool {
    [
        DELIVER_AT,
        DELAY_MS,
        DELAY_ORIGIN,
        DELAY_SOURCE,
        DELAY_FORWARDED,
        DELAY_REFUSALS,
        EXPECTED_OFFSET,
        KEY_UNCHANGED_SINCE,
    ]
    .iter()
    .any(|own| own.as_bytes() == name)
}

/// Returns the number of headers that a copy of a record takes from the original.
#[must_use]
pub fn copied_header_count(headers: RecordHeaders<'_>) -> usize {
    headers.filter(|header| !is_omitted_from_copy(header.key)).count()
}

/// Returns `true` if a delay topic can release the record. The result is the same for a forwarded copy.
#[must_use]
pub fn is_releasable(key: Option<&[u8]>, value: Option<&[u8]>, headers: RecordHeaders<'_>) -> bool {
    let mut copied = headers.filter(|header| !is_omitted_from_copy(header.key));
    copied.nth(HEADER_COUNT_MAX).is_none() && delayed_size(key, value, headers) <= DELAYED_SIZE_MAX
}

/// Returns an upper bound of the bytes that a copy of a delayed record takes from the original.
pub fn delayed_size<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = RecordHeader<'a>>,
) -> usize {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);

    // A name that is not UTF-8 is copied with replacement characters.
    let chunk_size = |chunk: std::str::Utf8Chunk<'_>| match chunk.invalid() {
        [] => chunk.valid().len(),
        _ => chunk.valid().len() + char::REPLACEMENT_CHARACTER.len_utf8(),
    };
    let name_size = |name: &[u8]| name.utf8_chunks().map(chunk_size).sum::<usize>();

    // The two lengths of a header take at most 5 bytes each.
    let copied = headers.filter(|header| !is_omitted_from_copy(header.key));
    let headers_size: usize = copied.map(|header| name_size(header.key) + size(header.value) + 10).sum();

    size(key) + size(value) + headers_size
}

/// Returns an upper bound of the size of a batch with one copy of that [`delayed_size`], in either topic. A
/// topic's codec makes incompressible bytes slightly larger.
#[must_use]
pub const fn batch_size(delayed_size: usize) -> usize {
    delayed_size + delayed_size / 64 + 256
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(headers: &[(&'static str, &'static str)], timestamp: i64) -> Result<i64, HeaderError> {
        let headers =
            headers.iter().map(|it| RecordHeader { key: it.0.as_bytes(), value: Some(it.1.as_bytes()) });
        due_time(headers, Timestamp(timestamp), 7).map(|due| due.0)
    }

    #[test]
    fn due_time_comes_from_one_header_or_the_default() {
        assert_eq!(due(&[], 100), Ok(107));
        assert_eq!(due(&[(DELAY_MS, "5"), (DELAY_MS, "0")], 100), Ok(100));
        assert_eq!(due(&[(DELIVER_AT, "42")], -1), Ok(42));
        assert_eq!(due(&[(DELAY_MS, "999999999999999999")], i64::MAX), Ok(i64::MAX));
        assert_eq!(due(&[(DELAY_MS, "5")], -1), Err(HeaderError::NoTimestamp));
        assert_eq!(due(&[(DELIVER_AT, "1"), (DELAY_MS, "1")], 0), Err(HeaderError::TwoTimes));
        for malformed in ["", "-1", "+1", "1.5", " 1", "1s", "1000000000000000000"] {
            assert_eq!(
                due(&[(DELAY_MS, malformed)], 0),
                Err(HeaderError::Malformed(DELAY_MS)),
                "{malformed}"
            );
        }
    }
}
