//! The records of one or more batches, copied so that their values are decoded with few calls to a worker.

use std::ops::Range;

use ottla_protocol::record::reader::{HEADER_COUNT_MAX, StoredRecord};
use ottla_protocol::record::records::RecordHeaders;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::avro::write_varint;
use crate::checkpoint::Position;
use crate::row::RowWriter;

/// Number of entries, and size in bytes, at which a chunk is full.
const ENTRY_COUNT_MAX: usize = 4_096;
const SIZE_MAX: usize = 512 << 10;
/// The header that can name the schema of a value. Source: Confluent's serializers.
const SCHEMA_HEADER: &[u8] = b"__value_schema_id";

/// Consecutive records of each of some partitions.
#[derive(Default)]
pub(crate) struct Chunk {
    entries: Vec<Entry>,
    /// The bytes to which the entries refer.
    bytes: Vec<u8>,
}

/// One step in a partition.
pub(crate) struct Entry {
    pub partition: usize,
    /// The position after the step.
    pub next: Position,
    /// `None` for a step without a row, such as the marker of a transaction.
    pub record: Option<Record>,
}

/// A record, whose ranges are those of [`Chunk::bytes`].
pub(crate) struct Record {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub key: Option<Range<usize>>,
    pub value: Option<Range<usize>>,
    /// The headers as the list of a row.
    pub headers: Range<usize>,
    /// `true` if the values of all headers are UTF-8.
    pub has_text_headers: bool,
    pub schema_header: Option<Range<usize>>,
    /// The reason why the record is not decoded, whatever the table's mode is.
    pub error: Option<String>,
}

impl Chunk {
    pub const fn is_full(&self) -> bool {
        self.entries.len() >= ENTRY_COUNT_MAX || self.bytes.len() >= SIZE_MAX
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn bytes(&self, range: &Range<usize>) -> &[u8] {
        &self.bytes[range.clone()]
    }

    pub fn nullable_bytes(&self, range: Option<&Range<usize>>) -> Option<&[u8]> {
        range.map(|range| self.bytes(range))
    }

    /// Removes all entries, and the memory that a large record has added.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.bytes.clear();
        self.bytes.shrink_to(2 * SIZE_MAX);
    }

    /// Adds a step without a row.
    pub fn skip_to(&mut self, partition: usize, next: Position) {
        self.entries.push(Entry { partition, next, record: None });
    }

    /// Adds a record. `error` is the reason why it must not be decoded.
    pub fn push(
        &mut self,
        partition: usize,
        next: Position,
        record: &StoredRecord<'_>,
        mut error: Option<String>,
    ) {
        let schema_header = record.headers.filter(|header| header.key == SCHEMA_HEADER).last();
        let schema_header = self.copy(schema_header.and_then(|header| header.value));
        let key = self.copy(record.key);
        let value = self.copy(record.value);

        let headers_start = self.bytes.len();
        let mut row = RowWriter::new(std::mem::take(&mut self.bytes));
        let mut has_text_headers = false;
        if record.headers.len() <= HEADER_COUNT_MAX {
            write_headers(record.headers, &mut row);
            let mut values = record.headers.filter_map(|header| header.value);
            has_text_headers = values.all(|value| str::from_utf8(value).is_ok());
        } else {
            write_headers_as_one(record.headers, &mut row);
            error = Some(format!(
                "it has more than {HEADER_COUNT_MAX} headers, which are encoded in a single one"
            ));
        }
        self.bytes = row.into_bytes();

        let record = Record {
            offset: record.offset,
            timestamp: record.timestamp,
            key,
            value,
            headers: headers_start..self.bytes.len(),
            has_text_headers,
            schema_header,
            error,
        };
        self.entries.push(Entry { partition, next, record: Some(record) });
    }

    fn copy(&mut self, bytes: Option<&[u8]>) -> Option<Range<usize>> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes?);
        Some(start..self.bytes.len())
    }
}

fn write_headers(headers: RecordHeaders<'_>, row: &mut RowWriter) {
    let count_position = row.start_items();
    for header in headers {
        row.start_struct();
        row.bytes(String::from_utf8_lossy(header.key).as_bytes());
        row.nullable_bytes(header.value);
    }
    row.end_items(count_position, headers.len());
}

/// A header of two bytes takes twenty in a file's buffers, and a record can have millions.
fn write_headers_as_one(headers: RecordHeaders<'_>, row: &mut RowWriter) {
    let mut encoded = Vec::new();
    write_varint(headers.len() as i64, &mut encoded);
    for field in headers.flat_map(|header| [Some(header.key), header.value]) {
        write_varint(field.map_or(-1, |bytes| bytes.len() as i64), &mut encoded);
        encoded.extend_from_slice(field.unwrap_or_default());
    }

    let count_position = row.start_items();
    row.start_struct();
    row.bytes(b"");
    row.bytes(&encoded);
    row.end_items(count_position, 1);
}
