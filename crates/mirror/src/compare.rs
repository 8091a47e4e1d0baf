//! The comparison of a copy with its source, batch by batch, for `ottla mirror verify`.

use ottla_protocol::record::header::MAGIC_OFFSET;
use ottla_protocol::record::reader::{ReadError, RecordReader};
use ottla_protocol::record::{BatchView, batches};
use ottla_protocol::types::Offset;

use crate::batches::{OFFSET_MAX, is_same_batch};

/// The result of comparing two ranges of batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The offset up to which both sides were compared.
    pub end: Offset,
    /// Number of batches that are equal byte for byte, apart from their leader epochs.
    pub equal_count: u64,
    /// Their size in bytes.
    pub equal_size: u64,
    /// Number of batches that compaction has changed or removed on either side. The records that both sides
    /// still have are equal.
    pub compacted_count: u64,
    /// The difference at `end`, if there is one.
    pub difference: Option<String>,
    /// The reason why the records at `end` could not be compared, if there is one.
    pub unread: Option<ReadError>,
}

/// Compares the responses of both sides to a fetch at `offset`, as far as both reach, and below `end`. If the
/// topic `is_compacted`, either side may lack batches and records that the other has.
#[must_use]
pub fn compare(
    source: &[u8],
    copy: &[u8],
    (offset, end): (Offset, Offset),
    is_compacted: bool,
    reader: &RecordReader,
) -> Comparison {
    let parse = |bytes| {
        let is_valid = |batch: &BatchView<'_>| batch.header().base_offset < OFFSET_MAX;
        batches(bytes)
            .map_while(Result::ok)
            .take_while(is_valid)
            .filter(move |batch| batch.header().last_offset() >= offset)
    };

    let mut source = parse(source).peekable();
    let mut copy = parse(copy).peekable();
    let mut result = Comparison { end: offset, ..Comparison::default() };

    while let (Some(&theirs), Some(&own)) = (source.peek(), copy.peek()) {
        let their_header = theirs.header();
        let own_header = own.header();
        let start = their_header.base_offset.min(own_header.base_offset);
        if start >= end {
            result.end = end;
            break;
        }

        // A leader may begin its epoch with an empty batch in a gap, which not every replica of the source
        // has.
        let is_placeholder = own_header.record_count == 0
            && !own_header.has_producer_id()
            && !is_same_batch(their_header, own_header);

        let difference = if their_header.last_offset() < own_header.base_offset {
            source.next();
            result.end = their_header.next_offset();
            if is_compacted { None } else { Some("only the source has a batch") }
        } else if own_header.last_offset() < their_header.base_offset || is_placeholder {
            copy.next();
            result.end = own_header.next_offset();
            if is_compacted || is_placeholder { None } else { Some("only the copy has a batch") }
        } else {
            source.next();
            copy.next();

            // The leader epoch precedes the magic byte, so it is not compared.
            if their_header.base_offset == own_header.base_offset
                && theirs.bytes()[MAGIC_OFFSET..] == own.bytes()[MAGIC_OFFSET..]
            {
                result.end = own_header.next_offset();
                result.equal_count += 1;
                result.equal_size += own.bytes().len() as u64;
                continue;
            }

            let mut agrees = false;
            if is_compacted && is_same_batch(their_header, own_header) {
                match have_same_records(theirs, own, reader) {
                    Err(error @ (ReadError::Busy | ReadError::TooLarge { .. })) => {
                        result.unread = Some(error);
                        break;
                    }
                    compared => agrees = compared == Ok(true),
                }
            }
            result.end = own_header.next_offset();
            if agrees { None } else { Some("the batches differ") }
        };

        if let Some(difference) = difference {
            result.end = start;
            result.difference = Some(format!("{difference} at offset {start}"));
            break;
        }
        result.compacted_count += 1;
    }
    result
}

/// Returns `true` if the records that both batches have are equal. The source and the copy compact their logs
/// independently, so each may have kept other records of the same batch.
fn have_same_records(
    one: BatchView<'_>,
    other: BatchView<'_>,
    reader: &RecordReader,
) -> Result<bool, ReadError> {
    // The reader does not verify checksums, and a corrupt batch must not pass for a compacted one.
    if one.verify_crc().is_err() || other.verify_crc().is_err() {
        return Ok(false);
    }

    let one = reader.open(one.bytes())?;
    let other = reader.open(other.bytes())?;

    // The offsets ascend in both batches, so one pass finds all pairs.
    let mut others = other.records();
    let mut candidate = others.next().transpose()?;
    for record in one.records() {
        let record = record?;
        while candidate.is_some_and(|candidate| candidate.offset < record.offset) {
            candidate = others.next().transpose()?;
        }

        let Some(twin) = candidate.filter(|candidate| candidate.offset == record.offset) else { continue };
        let is_equal = twin.timestamp == record.timestamp
            && twin.key == record.key
            && twin.value == record.value
            && Iterator::eq(twin.headers, record.headers);
        if !is_equal {
            return Ok(false);
        }
        candidate = others.next().transpose()?;
    }
    Ok(true)
}
