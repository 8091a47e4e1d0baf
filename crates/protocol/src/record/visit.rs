//! The data records of a stored batch, in any message format.

use super::legacy::{AnyHeader, LegacyView};
use super::records::RecordHeaders;
use super::{BatchView, records};
use crate::time::Timestamp;
use crate::types::Offset;

/// A record with its absolute offset and timestamp.
#[derive(Clone, Copy, Debug)]
pub struct StoredRecord<'a> {
    /// The offset.
    pub offset: Offset,
    /// The timestamp, which is negative if the record has none.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: RecordHeaders<'a>,
}

/// The error for records that are malformed, or that decompress to more than the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records cannot be decoded")]
pub struct Undecodable;

/// Iterates over the complete batches at the start of `bytes`.
pub fn complete_batches(mut bytes: &[u8]) -> impl Iterator<Item = (AnyHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = AnyHeader::parse(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(header.size_bytes())?;
        bytes = rest;
        Some((header, batch))
    })
}

/// Calls `visit` for each record of `batch`, unless it is a control batch. The CRC is not verified.
///
/// Errors: a record is malformed, or the records have more than `decompressed_max` bytes. Earlier records may
/// have been visited.
pub fn visit_records(
    header: &AnyHeader,
    batch: &[u8],
    decompressed_max: usize,
    visit: &mut dyn FnMut(StoredRecord<'_>),
) -> Result<(), Undecodable> {
    match header {
        AnyHeader::Current(header) if header.attributes.is_control() || header.record_count == 0 => {}
        AnyHeader::Current(header) => {
            let view = BatchView::first_of(batch).or(Err(Undecodable))?;
            let plain = view.uncompressed_records(decompressed_max).or(Err(Undecodable))?;
            for record in records(&plain, header.record_count) {
                let record = record.or(Err(Undecodable))?;
                let offset = record.offset(header);
                let timestamp = record.timestamp(header);
                visit(StoredRecord {
                    offset,
                    timestamp,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
        }
        AnyHeader::Legacy(_) => {
            let view = LegacyView::first_of(batch).or(Err(Undecodable))?;
            for record in view.records(decompressed_max).or(Err(Undecodable))?.iter() {
                let offset = record.offset;
                let timestamp = record.timestamp;
                let headers = RecordHeaders::default();
                visit(StoredRecord { offset, timestamp, key: record.key, value: record.value, headers });
            }
        }
    }
    Ok(())
}
