//! Zero-copy access to the records of an uncompressed batch.

use bytes::Bytes;

use super::batch::BatchView;
use super::compression::CompressionError;
use super::header::BatchHeader;
use super::varint::{VarintError, read_varint, read_varlong, write_varint};
use crate::time::Timestamp;
use crate::types::Offset;

/// A record header: a key and a nullable value. The key is UTF-8 by convention; brokers do not check it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// The name of the header. Several headers of a record may have the same one.
    pub key: &'a [u8],
    /// The header value, or null.
    pub value: Option<&'a [u8]>,
}

/// Error for a records section that is malformed or does not match the batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes end inside a record.
    #[error("record {index} ends beyond the batch")]
    Incomplete {
        /// Index of the record in the batch.
        index: i32,
    },
    /// A length or count inside a record is invalid.
    #[error("record {index} is malformed: {reason}")]
    Malformed {
        /// Index of the record in the batch.
        index: i32,
        /// Description of the defect.
        reason: &'static str,
    },
    /// The batch's record count is negative.
    #[error("record count {count} is negative")]
    NegativeCount {
        /// The count in the header.
        count: i32,
    },
    /// There are trailing bytes after the last record.
    #[error("{size} trailing bytes after the last of {count} records")]
    TrailingBytes {
        /// Number of trailing bytes.
        size: usize,
        /// The count in the header.
        count: i32,
    },
    /// The records cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// One record, borrowed from uncompressed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// Size in bytes, including the length prefix.
    pub size_bytes: usize,
    /// Record attributes, currently unused.
    pub attributes: i8,
    /// Timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// Offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers, in their stored order.
    pub headers: RecordHeaders<'a>,
}

impl<'a> RecordView<'a> {
    /// Reads the record at `*position` in `bytes` and advances `*position` past it. Validates the whole
    /// record, including its headers.
    ///
    /// Errors: the record is incomplete or malformed.
    pub fn read(bytes: &'a [u8], position: &mut usize) -> Result<Self, RecordFault> {
        let start = *position;
        let body_size = read_varint(bytes, position)?;
        let body_size =
            usize::try_from(body_size).map_err(|_| RecordFault::Malformed("its size is negative"))?;

        let body = bytes[*position..].get(..body_size).ok_or(RecordFault::Incomplete)?;
        *position += body_size;
        Self::of_body(body, *position - start)
    }

    /// Parses a record from `body`, the bytes after its length prefix. `size_bytes` includes the prefix.
    pub(super) fn of_body(body: &'a [u8], size_bytes: usize) -> Result<Self, RecordFault> {
        match Self::read_body(body) {
            Ok(record) => Ok(Self { size_bytes, ..record }),
            // The body is complete, so a field that overruns it makes the record malformed.
            Err(RecordFault::Incomplete) => Err(RecordFault::Malformed("a field extends past its end")),
            Err(fault) => Err(fault),
        }
    }

    fn read_body(body: &'a [u8]) -> Result<Self, RecordFault> {
        let attributes = body.first().ok_or(RecordFault::Incomplete)?.cast_signed();
        let mut position = 1;
        let timestamp_delta = read_varlong(body, &mut position)?;
        let offset_delta = read_varint(body, &mut position)?;
        let key = read_field(body, &mut position)?;
        let value = read_field(body, &mut position)?;

        let count = read_varint(body, &mut position)?;
        let count =
            usize::try_from(count).map_err(|_| RecordFault::Malformed("its header count is negative"))?;
        let headers = RecordHeaders { bytes: &body[position..], count };

        // The headers are validated here, so that iterating over them later cannot fail.
        let mut rest = headers;
        while rest.count > 0 {
            rest.read_next()?;
        }
        if !rest.bytes.is_empty() {
            return Err(RecordFault::Malformed("trailing bytes after its headers"));
        }

        Ok(Self { size_bytes: 0, attributes, timestamp_delta, offset_delta, key, value, headers })
    }

    /// Returns the record's absolute offset, given the header of its batch.
    #[must_use]
    pub const fn offset(&self, batch: &BatchHeader) -> Offset {
        Offset(batch.base_offset.0.wrapping_add(self.offset_delta as i64))
    }

    /// Returns the record's timestamp, given the header of its batch.
    #[must_use]
    pub fn timestamp(&self, batch: &BatchHeader) -> Timestamp {
        let own = Timestamp(batch.base_timestamp.0.wrapping_add(self.timestamp_delta));
        batch.log_append_time().unwrap_or(own)
    }
}

/// An owned record, for tools and tests. It allocates once per field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRecord {
    /// The offset in the log.
    pub offset: Offset,
    /// The timestamp that consumers see.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<Vec<u8>>,
    /// The value, or null.
    pub value: Option<Vec<u8>>,
    /// Keys and values of the headers.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    /// Copies `record`, given the header of its batch.
    #[must_use]
    pub fn of(record: &RecordView<'_>, batch: &BatchHeader) -> Self {
        Self {
            offset: record.offset(batch),
            timestamp: record.timestamp(batch),
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record
                .headers
                .map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec)))
                .collect(),
        }
    }
}

/// A decoding error in one record, without the record's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordFault {
    /// The input ends inside the record.
    Incomplete,
    /// A field of the record is invalid.
    Malformed(&'static str),
}

impl RecordFault {
    /// Converts the fault to the error for the record at `index`.
    #[must_use]
    pub const fn at(self, index: i32) -> RecordError {
        match self {
            Self::Incomplete => RecordError::Incomplete { index },
            Self::Malformed(reason) => RecordError::Malformed { index, reason },
        }
    }
}

impl From<VarintError> for RecordFault {
    fn from(error: VarintError) -> Self {
        match error {
            VarintError::Truncated => Self::Incomplete,
            VarintError::TooLong => Self::Malformed("a variable-length integer is too long"),
        }
    }
}

/// Iterator over the headers of a record, all of which have been validated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordHeaders<'a> {
    bytes: &'a [u8],
    count: usize,
}

impl<'a> RecordHeaders<'a> {
    fn read_next(&mut self) -> Result<RecordHeader<'a>, RecordFault> {
        let mut position = 0;
        let key =
            read_field(self.bytes, &mut position)?.ok_or(RecordFault::Malformed("a header has no name"))?;
        let value = read_field(self.bytes, &mut position)?;
        self.bytes = &self.bytes[position..];
        self.count -= 1;
        Ok(RecordHeader { key, value })
    }
}

impl<'a> Iterator for RecordHeaders<'a> {
    type Item = RecordHeader<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.count == 0 {
            return None;
        }
        Some(self.read_next().expect("checked when the record was read"))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for RecordHeaders<'_> {}

/// The encoded headers of a record, which share the buffer of their batch. A header takes no memory of its
/// own, because a record can have millions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers {
    bytes: Bytes,
    count: usize,
}

impl Headers {
    /// Shares `headers` without copying them. Panics unless they were read from `buffer`.
    #[must_use]
    pub fn shared(headers: RecordHeaders<'_>, buffer: &Bytes) -> Self {
        Self { bytes: buffer.slice_ref(headers.bytes), count: headers.count }
    }

    /// Iterates over the headers in order. Keys may repeat.
    #[must_use]
    pub fn iter(&self) -> RecordHeaders<'_> {
        RecordHeaders { bytes: &self.bytes, count: self.count }
    }

    /// Returns the value of the last header with this key, or `None` if there is none, or it is null.
    #[must_use]
    pub fn last_value(&self, key: &str) -> Option<&[u8]> {
        self.iter().filter(|header| header.key == key.as_bytes()).last()?.value
    }

    /// Returns the number of headers.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// Returns `true` if there is no header.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded size in bytes.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.bytes.len()
    }
}

/// Copies headers into a buffer of their own. Panics if a key or a value has 2 GiB or more.
impl<'a> FromIterator<RecordHeader<'a>> for Headers {
    fn from_iter<I: IntoIterator<Item = RecordHeader<'a>>>(headers: I) -> Self {
        let length = |field: &[u8]| i32::try_from(field.len()).expect("a header is smaller than 2 GiB");
        let mut bytes = Vec::new();
        let mut count = 0;
        for header in headers {
            for field in [Some(header.key), header.value] {
                write_varint(&mut bytes, field.map_or(-1, length));
                bytes.extend_from_slice(field.unwrap_or_default());
            }
            count += 1;
        }
        Self { bytes: bytes.into(), count }
    }
}

/// Iterates over the `count` records in the uncompressed `bytes`.
///
/// Yields an error and stops if a record is malformed, if the input ends early, or if there are trailing
/// bytes. If `count` is 0, yields nothing regardless of `bytes`.
#[must_use]
pub const fn records(bytes: &[u8], count: i32) -> Records<'_> {
    Records { bytes, position: 0, index: 0, count }
}

impl<'a> BatchView<'a> {
    /// Iterates over the records of an uncompressed batch. For a compressed batch, use
    /// [`uncompressed_records`](Self::uncompressed_records) and [`records`].
    #[must_use]
    pub fn records(&self) -> Records<'a> {
        records(self.records_bytes(), self.header().record_count)
    }
}

/// Iterator returned by [`records`].
#[derive(Clone, Debug)]
pub struct Records<'a> {
    pub(super) bytes: &'a [u8],
    /// Position of the next record in `bytes`.
    pub(super) position: usize,
    /// Index of the next record.
    pub(super) index: i32,
    pub(super) count: i32,
}

/// The position of a [`Records`] iterator, without a borrow of its bytes. The default is the first record.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordCursor {
    position: usize,
    index: i32,
}

impl<'a> Records<'a> {
    /// Returns the position of the next record, or `None` at the end.
    #[must_use]
    pub fn cursor(&self) -> Option<RecordCursor> {
        (self.index != self.count).then_some(RecordCursor { position: self.position, index: self.index })
    }

    /// Continues at `cursor`, which must be from an iterator over the same bytes.
    #[must_use]
    pub const fn resume_at(self, cursor: RecordCursor) -> Self {
        Self { position: cursor.position, index: cursor.index, ..self }
    }

    fn read_next(&mut self) -> Result<RecordView<'a>, RecordError> {
        if self.count < 0 {
            return Err(RecordError::NegativeCount { count: self.count });
        }

        let record =
            RecordView::read(self.bytes, &mut self.position).map_err(|fault| fault.at(self.index))?;
        self.index += 1;

        let left = self.bytes.len() - self.position;
        if self.index == self.count && left > 0 {
            return Err(RecordError::TrailingBytes { size: left, count: self.count });
        }
        Ok(record)
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index == self.count {
            return None;
        }
        let item = self.read_next();

        // The records after a malformed one cannot be located, so the iterator ends.
        if item.is_err() {
            self.index = 0;
            self.count = 0;
        }
        Some(item)
    }
}

impl std::iter::FusedIterator for Records<'_> {}

/// Reads a length-prefixed field. A negative length means null.
#[inline]
fn read_field<'a>(bytes: &'a [u8], position: &mut usize) -> Result<Option<&'a [u8]>, RecordFault> {
    let Ok(size) = usize::try_from(read_varint(bytes, position)?) else { return Ok(None) };
    let field = bytes[*position..].get(..size).ok_or(RecordFault::Incomplete)?;
    *position += size;
    Ok(Some(field))
}
