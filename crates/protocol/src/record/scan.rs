//! Streaming scan over the records of a batch, compressed or not, for callers that need neither keys nor
//! values.
//!
//! A compressed batch is decompressed in chunks, and each chunk is dropped once it has been read. Memory use
//! stays at a few chunks, regardless of the decompressed size.

use super::compression::{Compression, CompressionError, Decoder};
use super::header::BatchHeader;
use super::records::{RecordError, RecordFault, RecordView, Records, records};
use super::varint::{
    VARINT_SIZE_MAX, VARLONG_SIZE_MAX, read_short_form, read_varint, read_varlong, zigzag_to_i32,
};
use crate::time::Timestamp;

/// The metadata of a record, without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordShape {
    /// Size in bytes, including the length prefix.
    pub size_bytes: usize,
    /// Timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// Offset minus the batch's base offset.
    pub offset_delta: i32,
    /// Whether the key is non-null. It may be empty.
    pub has_key: bool,
    /// Whether the value is non-null. It may be empty.
    pub has_value: bool,
}

impl RecordShape {
    /// Returns the record's timestamp, given the header of its batch.
    #[must_use]
    pub fn timestamp(&self, batch: &BatchHeader) -> Timestamp {
        let own = Timestamp(batch.base_timestamp.0.wrapping_add(self.timestamp_delta));
        batch.log_append_time().unwrap_or(own)
    }
}

impl From<RecordView<'_>> for RecordShape {
    fn from(record: RecordView<'_>) -> Self {
        Self {
            size_bytes: record.size_bytes,
            timestamp_delta: record.timestamp_delta,
            offset_delta: record.offset_delta,
            has_key: record.key.is_some(),
            has_value: record.value.is_some(),
        }
    }
}

/// Calls `visit` with the index and shape of every record, in order. `bytes` is the records section after
/// `header`.
///
/// `limit` is the maximum decompressed size in bytes.
///
/// Errors: an unknown codec, corrupt compressed data, a malformed record, or a record count that differs from
/// the header's. `visit` has been called for the records before the error.
pub fn scan_records(
    header: &BatchHeader,
    bytes: &[u8],
    limit: usize,
    mut visit: impl FnMut(i32, RecordShape),
) -> Result<(), RecordError> {
    let count = header.record_count;
    let compression = header.attributes.compression().map_err(CompressionError::from)?;

    // Uncompressed records are read in place.
    if compression == Compression::None {
        let mut rest = records(bytes, count);
        loop {
            // The general iterator handles every record that the fast path does not, including malformed
            // ones.
            scan_simple(&mut rest, &mut visit);
            let index = rest.index;
            let Some(record) = rest.next() else { return Ok(()) };
            visit(index, record?.into());
        }
    }

    // As in `records`, a count of 0 means that the bytes are not read.
    if count < 0 {
        return Err(RecordError::NegativeCount { count });
    }
    if count == 0 {
        return Ok(());
    }

    let mut stream = RecordStream::new(Decoder::new(compression, bytes, limit)?);
    for index in 0..count {
        let shape = stream.next_shape().map_err(|fault| match fault {
            StreamFault::Record(fault) => fault.at(index),
            StreamFault::Compression(error) => RecordError::Compression(error),
        })?;
        visit(index, shape);
    }

    // The stream must end with the last record. Reading to its end also checks the codec's trailer.
    if stream.is_at_end()? {
        Ok(())
    } else {
        Err(RecordError::TrailingBytes { size: stream.buffered().len(), count })
    }
}

/// Fast path: visits records for as long as they are simple. Leaves the last record to the general iterator,
/// which checks for trailing bytes.
#[inline]
fn scan_simple(records: &mut Records<'_>, visit: &mut impl FnMut(i32, RecordShape)) {
    let mut rest = &records.bytes[records.position..];
    while records.index < records.count.saturating_sub(1)
        && let Some(shape) = simple_shape(rest)
    {
        visit(records.index, shape);
        records.index += 1;
        rest = &rest[shape.size_bytes..];
    }
    records.position = records.bytes.len() - rest.len();
}

/// Parses the record at the start of `bytes` if it is simple: complete, without headers, and with varints of
/// at most two bytes. Nearly every record is.
// With two callers, the compiler would not inline it, and each record would pay for a call.
#[inline(always)]
fn simple_shape(bytes: &[u8]) -> Option<RecordShape> {
    // The size is in zigzag encoding: its lowest bit is the sign, and the other bits are the value.
    let mut position = 0;
    let body_size = read_short_form(bytes, &mut position)?;
    let size_bytes = position + (body_size >> 1) as usize;

    // The attributes, which take one byte, are unused.
    position += 1;
    let timestamp_delta = read_short_form(bytes, &mut position)?;
    let offset_delta = read_short_form(bytes, &mut position)?;
    let has_key = skip_simple_field(bytes, &mut position)?;
    let has_value = skip_simple_field(bytes, &mut position)?;

    // The header count must be 0, and be the last byte of the declared size, which must not be negative.
    let has_headers = *bytes.get(position)? != 0;
    let is_simple = !has_headers && position + 1 == size_bytes && body_size & 1 == 0;
    is_simple.then_some(RecordShape {
        size_bytes,
        timestamp_delta: i64::from(zigzag_to_i32(timestamp_delta)),
        offset_delta: zigzag_to_i32(offset_delta),
        has_key,
        has_value,
    })
}

/// Skips a key or value, and returns whether it is non-null. In zigzag encoding the negative lengths, which
/// mean null, are the odd numbers.
#[inline]
fn skip_simple_field(bytes: &[u8], position: &mut usize) -> Option<bool> {
    let size = read_short_form(bytes, position)?;
    let is_present = size & 1 == 0;
    if is_present {
        *position += (size >> 1) as usize;
    }
    Some(is_present)
}

#[derive(Debug)]
enum StreamFault {
    Record(RecordFault),
    Compression(CompressionError),
}

impl From<RecordFault> for StreamFault {
    fn from(fault: RecordFault) -> Self {
        Self::Record(fault)
    }
}

impl From<super::varint::VarintError> for StreamFault {
    fn from(error: super::varint::VarintError) -> Self {
        Self::Record(error.into())
    }
}

impl From<CompressionError> for StreamFault {
    fn from(error: CompressionError) -> Self {
        Self::Compression(error)
    }
}

/// Maximum size in bytes of a record that is buffered whole. A larger one is read field by field.
const WHOLE_RECORD_SIZE_MAX: usize = 64 << 10;

/// Reader of records from a streaming decoder.
#[derive(Debug)]
struct RecordStream<'a> {
    decoder: Decoder<'a>,
    /// Decompressed bytes. Those before `position` have been read, and are dropped before the next chunk.
    buffer: Vec<u8>,
    position: usize,
}

impl<'a> RecordStream<'a> {
    const fn new(decoder: Decoder<'a>) -> Self {
        Self { decoder, buffer: Vec::new(), position: 0 }
    }

    #[inline]
    fn next_shape(&mut self) -> Result<RecordShape, StreamFault> {
        match simple_shape(self.buffered()) {
            Some(shape) => {
                self.position += shape.size_bytes;
                Ok(shape)
            }
            None => self.next_general_shape(),
        }
    }

    /// Reads a record that is not simple, or not yet decompressed to its end.
    fn next_general_shape(&mut self) -> Result<RecordShape, StreamFault> {
        self.buffer_ahead(VARINT_SIZE_MAX)?;
        let start = self.position;
        let body_size = read_varint(&self.buffer, &mut self.position)?;
        let body_size =
            usize::try_from(body_size).map_err(|_| RecordFault::Malformed("its size is negative"))?;
        let length_size = self.position - start;

        // The size is untrusted, so only a small record may make the buffer grow until it holds all of it.
        let is_buffered = body_size <= self.buffered().len()
            || (body_size <= WHOLE_RECORD_SIZE_MAX && self.buffer_ahead(body_size)?);
        if !is_buffered {
            return self.next_large_shape(length_size, body_size);
        }

        let record = RecordView::of_body(&self.buffered()[..body_size], length_size + body_size)?;
        let shape = record.into();
        self.position += body_size;
        Ok(shape)
    }

    /// Reads the body of a large record field by field, and skips the contents, so that they are never in
    /// memory at once. The length prefix, of `length_size` bytes, has been consumed. The checks are those of
    /// [`RecordView::read`].
    fn next_large_shape(&mut self, length_size: usize, body_size: usize) -> Result<RecordShape, StreamFault> {
        let mut body = Body { stream: self, left: body_size };

        // The first byte holds the attributes, which are unused.
        body.skip(1)?;
        let timestamp_delta = body.read_varlong()?;
        let offset_delta = body.read_varint()?;
        let has_key = body.skip_field()?;
        let has_value = body.skip_field()?;

        let header_count = body.read_varint()?;
        if header_count < 0 {
            return Err(RecordFault::Malformed("its header count is negative").into());
        }
        for _ in 0..header_count {
            if !body.skip_field()? {
                return Err(RecordFault::Malformed("a header has no name").into());
            }
            body.skip_field()?;
        }

        if body.left > 0 {
            return Err(RecordFault::Malformed("trailing bytes after its headers").into());
        }
        Ok(RecordShape {
            size_bytes: length_size + body_size,
            timestamp_delta,
            offset_delta,
            has_key,
            has_value,
        })
    }

    fn buffered(&self) -> &[u8] {
        &self.buffer[self.position..]
    }

    /// Decompresses until `size` unread bytes are buffered. Returns `false` if the stream ends first.
    fn buffer_ahead(&mut self, size: usize) -> Result<bool, CompressionError> {
        while self.buffered().len() < size {
            self.buffer.drain(..self.position);
            self.position = 0;
            if self.decoder.read_onto(&mut self.buffer)? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_at_end(&mut self) -> Result<bool, CompressionError> {
        Ok(!self.buffer_ahead(1)?)
    }
}

/// The unread part of a record that is larger than the buffer.
struct Body<'s, 'a> {
    stream: &'s mut RecordStream<'a>,
    /// Number of bytes until the record's declared end.
    left: usize,
}

const BEYOND_RECORD: StreamFault =
    StreamFault::Record(RecordFault::Malformed("a field extends past its end"));

impl Body<'_, '_> {
    fn read_varint(&mut self) -> Result<i32, StreamFault> {
        self.read(VARINT_SIZE_MAX, read_varint)
    }

    fn read_varlong(&mut self) -> Result<i64, StreamFault> {
        self.read(VARLONG_SIZE_MAX, read_varlong)
    }

    fn read<T>(
        &mut self,
        size_max: usize,
        read: impl Fn(&[u8], &mut usize) -> Result<T, super::varint::VarintError>,
    ) -> Result<T, StreamFault> {
        self.stream.buffer_ahead(size_max.min(self.left))?;
        let start = self.stream.position;
        let value = read(&self.stream.buffer, &mut self.stream.position)?;
        self.left = self.left.checked_sub(self.stream.position - start).ok_or(BEYOND_RECORD)?;
        Ok(value)
    }

    /// Skips a length-prefixed field. Returns `false` if it is null.
    fn skip_field(&mut self) -> Result<bool, StreamFault> {
        match usize::try_from(self.read_varint()?) {
            Ok(size) => self.skip(size).map(|()| true),
            Err(_) => Ok(false),
        }
    }

    fn skip(&mut self, size: usize) -> Result<(), StreamFault> {
        self.left = self.left.checked_sub(size).ok_or(BEYOND_RECORD)?;

        // Whole chunks are discarded, until the end of the field is in the buffer.
        let mut unskipped = size;
        while unskipped > self.stream.buffered().len() {
            unskipped -= self.stream.buffered().len();
            self.stream.position = self.stream.buffer.len();
            if !self.stream.buffer_ahead(1)? {
                return Err(RecordFault::Incomplete.into());
            }
        }

        self.stream.position += unskipped;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::batch::BatchView;
    use crate::record::builder::{BatchBuilder, BatchOptions};
    use crate::record::compression::compress;
    use crate::record::records::RecordHeader;
    use proptest::prelude::*;

    type Fields = (Option<usize>, Option<usize>, Vec<(usize, Option<usize>)>);

    fn batch(compression: Compression, shapes: &[Fields]) -> Vec<u8> {
        let filler = vec![b'x'; 300_000];
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        for (i, (key, value, headers)) in (0..).zip(shapes) {
            let headers: Vec<_> = headers
                .iter()
                .map(|&(key, value)| RecordHeader {
                    key: &filler[..key],
                    value: value.map(|size| &filler[..size]),
                })
                .collect();
            let field = |size: &Option<usize>| size.map(|size| &filler[..size]);
            builder.append(Timestamp(i * i), field(key), field(value), &headers).unwrap();
        }
        builder.build()
    }

    fn scan(bytes: &[u8], limit: usize) -> Result<Vec<RecordShape>, RecordError> {
        let batch = BatchView::first_of(bytes).unwrap();
        let mut shapes = Vec::new();
        scan_records(batch.header(), batch.records_bytes(), limit, |index, shape| {
            assert_eq!(index as usize, shapes.len());
            shapes.push(shape);
        })?;
        Ok(shapes)
    }

    fn check_same_in_every_codec(fields: &[Fields]) {
        let plain = batch(Compression::None, fields);
        let expected: Vec<RecordShape> =
            BatchView::first_of(&plain).unwrap().records().map(|record| record.unwrap().into()).collect();
        assert_eq!(expected.len(), fields.len());
        for codec in Compression::ALL {
            assert_eq!(scan(&batch(codec, fields), plain.len()), Ok(expected.clone()), "{codec}");
        }
    }

    #[test]
    fn records_larger_than_the_buffer_are_skipped() {
        check_same_in_every_codec(&[
            (Some(300_000), None, vec![]),
            (None, Some(300_000), vec![(70_000, Some(70_000)), (0, None)]),
            (Some(1), Some(65_000), vec![]),
            (None, Some(WHOLE_RECORD_SIZE_MAX - 20), vec![(9, None)]),
            (Some(0), Some(0), vec![(3, Some(200_000))]),
        ]);
    }

    #[test]
    fn memory_stays_within_few_chunks() {
        let fields = vec![(None, Some(300_000), vec![]); 20];
        for codec in Compression::ALL.into_iter().skip(1) {
            let bytes = batch(codec, &fields);
            let records = BatchView::first_of(&bytes).unwrap().records_bytes();
            let mut stream = RecordStream::new(Decoder::new(codec, records, 1 << 30).unwrap());
            for _ in 0..20 {
                stream.next_shape().unwrap();
                assert!(stream.buffer.capacity() <= 512 << 10, "{codec}: {}", stream.buffer.capacity());
            }
        }
    }

    #[test]
    fn every_truncation_of_large_record_is_detected() {
        let bytes = batch(Compression::None, &[(Some(5), Some(70_000), vec![(4, Some(6)), (2, None)])]);
        let view = BatchView::first_of(&bytes).unwrap();
        let text = view.records_bytes();
        let head_and_tail = (0..40).chain(text.len() - 40..text.len());
        for end in head_and_tail {
            let compressed = compress(Compression::Lz4, None, &text[..end]);
            let mut header = *view.header();
            header.attributes.0 |= i16::from(Compression::Lz4.code());
            let outcome = scan_records(&header, &compressed, text.len(), |_, _| {
                panic!("record truncated at {end} was visited")
            });
            assert!(outcome.is_err(), "{end}");
        }
    }

    #[test]
    fn count_and_records_must_agree() {
        for codec in Compression::ALL {
            let bytes = batch(codec, &[(None, Some(3), vec![]), (None, Some(4), vec![])]);
            let view = BatchView::first_of(&bytes).unwrap();
            let scan = |record_count| {
                let header = BatchHeader { record_count, ..*view.header() };
                scan_records(&header, view.records_bytes(), 1 << 10, |_, _| {})
            };
            assert_eq!(scan(2), Ok(()));
            assert_eq!(scan(0), Ok(()), "as in Kafka");
            assert_eq!(scan(1), Err(RecordError::TrailingBytes { size: 11, count: 1 }), "{codec}");
            assert_eq!(scan(3), Err(RecordError::Incomplete { index: 2 }), "{codec}");
            assert_eq!(scan(-1), Err(RecordError::NegativeCount { count: -1 }), "{codec}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn fast_path_matches_general_iterator(
            fields in prop::collection::vec(
                (prop::option::of(0usize..9), prop::option::of(0usize..99), prop::collection::vec((0usize..3, prop::option::of(0usize..3)), 0..2)),
                1..5,
            ),
            mutations in prop::collection::vec((0usize..400, 0u8..=255), 0..3),
            removed in 0usize..4,
            count in -1i32..6,
        ) {
            let plain = batch(Compression::None, &fields);
            let mut bytes = BatchView::first_of(&plain).unwrap().records_bytes().to_vec();
            for (index, byte) in mutations {
                if let Some(slot) = bytes.get_mut(index) {
                    *slot = byte;
                }
            }
            bytes.truncate(bytes.len() - removed.min(bytes.len()));
            let header = BatchHeader { record_count: count, ..*BatchView::first_of(&plain).unwrap().header() };
            let general: Vec<Result<RecordShape, RecordError>> =
                records(&bytes, count).map(|record| record.map(RecordShape::from)).collect();
            let mut fast = Vec::new();
            let end = scan_records(&header, &bytes, 0, |_, shape| fast.push(Ok(shape)));
            fast.extend(end.err().map(Err));
            prop_assert_eq!(fast, general);
        }

        #[test]
        fn every_codec_yields_same_records(
            fields in prop::collection::vec(
                (
                    prop::option::of(0usize..300),
                    prop::option::of(prop_oneof![0usize..300, 60_000usize..140_000]),
                    prop::collection::vec((0usize..9, prop::option::of(0usize..99)), 0..4),
                ),
                1..20,
            )
        ) {
            check_same_in_every_codec(&fields);
        }
    }

    #[test]
    fn uncompressed_scan_matches_record_iterator() {
        let bytes = batch(Compression::None, &[(Some(1), None, vec![(1, Some(1))])]);
        let view = BatchView::first_of(&bytes).unwrap();
        let record = records(view.records_bytes(), 1).next().unwrap().unwrap();
        assert_eq!(scan(&bytes, 0), Ok(vec![record.into()]), "the limit applies only to decompression");
    }
}
