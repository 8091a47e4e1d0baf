//! Encoding of dead letters: one record per source offset, with headers that identify the source.
//!
//! As in Kafka, a dead letter has the time of its creation. A copy includes the key, the value and the
//! record's own headers. Source: KIP-1191; KAFKA-21197; Kafka `ShareGroupDLQStateManager`.

use std::collections::VecDeque;
use std::sync::Arc;

use ottla_coordinator::share_partition::DeadLetterRange;
use ottla_protocol::record::dead_letter::{self, ORIGIN_CHECKSUM, ORIGIN_TIMESTAMP, ORIGIN_TOPIC_ID};
use ottla_protocol::record::reader::{
    HEADER_COUNT_MAX, ReadError, RecordReader, StoredRecord, complete_batches,
};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::load::LoadRead;
use super::remote::PermittedRead;
use crate::message::JobQueue;

/// Maximum size in bytes of a batch with several dead letters.
const BATCH_SIZE_MAX: usize = 512 << 10;
/// Number of decompressed bytes after which a job reads no further batch.
const WORK_SIZE_MAX: usize = 8 << 20;
/// Number of bytes by which a delay topic, as the dead-letter topic, overestimates the size of a header.
const HEADER_MARGIN: usize = 8;

/// The values that the dead letters of one batch share.
#[derive(Debug)]
pub(crate) struct DeadLetterSource {
    pub group: Arc<str>,
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    /// `true` if the dead letters get copies of their records.
    pub has_copies: bool,
    /// `true` if copies are compressed with the codec of their records.
    pub keeps_codec: bool,
    pub timestamp: Timestamp,
    /// The largest batch that the dead-letter topic accepts, in bytes.
    pub size_max: usize,
}

/// An encoded batch of dead letters.
#[derive(Debug)]
pub struct DeadLetterBatch {
    pub(crate) bytes: Vec<u8>,
    /// The size that `bytes` would have without compression.
    pub(crate) uncompressed_size: usize,
    /// The source records that it covers: a prefix of the requested ranges.
    pub(crate) ranges: Vec<DeadLetterRange>,
    /// Number of dead letters without the requested copy, because that is too large or cannot be decoded.
    pub(crate) uncopied_count: usize,
}

/// Builder of a [`DeadLetterBatch`], which visits the source offsets in order.
#[derive(Debug)]
pub(crate) struct DeadLetterBuilder {
    source: DeadLetterSource,
    /// The records without a dead letter yet. It is cleared when the batch is full.
    pending: VecDeque<DeadLetterRange>,
    /// The source records that have a dead letter in the batch.
    covered: Vec<DeadLetterRange>,
    builder: BatchBuilder,
    /// The codec of the last compressed batch from which records were copied.
    codec: Compression,
    /// See [`DeadLetterBatch::uncopied_count`].
    uncopied_count: usize,
}

impl DeadLetterBuilder {
    pub fn new(source: DeadLetterSource, pending: VecDeque<DeadLetterRange>) -> Self {
        let builder = BatchBuilder::new(BatchOptions::default());
        Self { source, pending, covered: Vec::new(), builder, codec: Compression::None, uncopied_count: 0 }
    }

    /// Returns the next source offset, or `None` if the batch is complete.
    pub fn next_offset(&self) -> Option<Offset> {
        self.pending.front().map(|range| range.first)
    }

    /// Appends dead letters without key and value for the offsets below `end`.
    pub fn append_empty(&mut self, end: Offset) {
        while self.next_offset().is_some_and(|offset| offset < end) {
            self.append(None);
        }
    }

    pub fn build(self) -> DeadLetterBatch {
        DeadLetterBatch {
            uncompressed_size: self.builder.uncompressed_size(),
            bytes: self.builder.build_smallest(self.codec),
            ranges: self.covered,
            uncopied_count: self.uncopied_count,
        }
    }

    /// Appends the dead letter of `record` if that is pending. Pending offsets before it have no record.
    fn visit(&mut self, record: &StoredRecord<'_>) {
        self.append_empty(record.offset);
        if self.next_offset() == Some(record.offset) {
            self.append(Some(record));
        }
    }

    /// Appends the dead letter of the next offset, or completes the batch if it does not fit. `record` is the
    /// record at that offset, if it was read.
    fn append(&mut self, record: Option<&StoredRecord<'_>>) {
        let Some(range) = self.pending.front_mut() else { return };
        let offset = range.first;
        let DeadLetterSource { timestamp, size_max, .. } = &self.source;

        // Begin with the headers that identify the source record.
        let numbers = [self.source.partition.into(), offset.0, range.delivery_count.into()]
            .map(|number| number.to_string());
        let origin = [
            ("__dlq.errors.topic", self.source.topic.as_str()),
            ("__dlq.errors.partition", &numbers[0]),
            ("__dlq.errors.offset", &numbers[1]),
            ("__dlq.errors.group", &self.source.group),
            ("__dlq.errors.delivery.count", &numbers[2]),
            ("__dlq.errors.message", range.cause.message()),
            (ORIGIN_TOPIC_ID, &self.source.topic_id),
        ];
        let mut headers: Vec<_> = origin.into_iter().map(|(key, value)| text_header(key, value)).collect();
        let origin_count = headers.len();

        // A checksum would let the readers of a dead letter without a copy test guesses of its record. So
        // such a dead letter has only the record's timestamp.
        let copied = if self.source.has_copies { record } else { None };
        let checksum = copied.map(dead_letter::checksum);
        let record_time = record.map(|record| record.timestamp.0.to_string());
        let checksum_header = checksum.as_deref().map(|checksum| text_header(ORIGIN_CHECKSUM, checksum));
        let timestamp_header = record_time.as_deref().map(|time| text_header(ORIGIN_TIMESTAMP, time));
        headers.extend(checksum_header.or(timestamp_header));
        let own_start = headers.len();

        // Add the copy of the record, without the headers that must not pass to a dead letter.
        let mut key = copied.and_then(|record| record.key);
        let mut value = copied.and_then(|record| record.value);
        let own_headers = copied.into_iter().flat_map(|record| record.headers);
        headers.extend(own_headers.filter(|header| is_copied(header.key)).take(HEADER_COUNT_MAX));

        // The batch is complete if this dead letter would make it too large. The first one is always taken.
        // Half of the topic's limit leaves space for the overhead of its codec.
        let margin = HEADER_MARGIN * (headers.len() - own_start);
        let size = self.builder.uncompressed_size_with(*timestamp, key, value, &headers) + margin;
        if !self.covered.is_empty() && size > BATCH_SIZE_MAX.min(size_max / 2) {
            return self.pending.clear();
        }

        // A copy is either complete or missing, because a redrive would mistake a part for the whole record.
        if copied.is_some() && (size > *size_max || headers.len() > HEADER_COUNT_MAX) {
            headers.truncate(origin_count);
            headers.extend(timestamp_header);
            key = None;
            value = None;
            self.uncopied_count += 1;
        }

        if self.builder.append(*timestamp, key, value, &headers).is_err() {
            return self.pending.clear();
        }

        // Move the offset from the pending ranges to the covered ones.
        match self.covered.last_mut() {
            Some(last) if last.last.next() == offset => last.last = offset,
            _ => self.covered.push(DeadLetterRange { last: offset, ..*range }),
        }
        range.first = offset.next();
        if range.first > range.last {
            self.pending.pop_front();
        }
    }

    /// Appends the dead letters of the pending offsets in the first batches of `bytes`.
    ///
    /// Errors: the reader is busy before the first dead letter. That is no reason to omit a copy.
    fn visit_batches(&mut self, bytes: &[u8], reader: &RecordReader) -> Result<(), ReadError> {
        let mut work_size = 0;
        for (header, batch) in complete_batches(bytes) {
            let Some(next) = self.next_offset() else { break };
            if next > header.last_offset() {
                continue;
            }

            if self.source.has_copies && self.source.keeps_codec {
                self.codec = header.codec().unwrap_or(self.codec);
            }

            let mut visit = |record: StoredRecord<'_>| self.visit(&record);
            match reader.visit(batch, &mut visit) {
                Ok(size) => work_size += size,
                Err(ReadError::Busy) if self.covered.is_empty() => return Err(ReadError::Busy),
                Err(ReadError::Busy) => break,
                // The batch cannot be decoded, so its offsets get dead letters without copies. The failed
                // attempt counts as the largest work that the reader allows.
                Err(_) => {
                    self.uncopied_count += usize::from(self.source.has_copies);
                    work_size += reader.size_max();
                }
            }
            self.append_empty(header.next_offset());

            if work_size >= WORK_SIZE_MAX {
                break;
            }
        }
        Ok(())
    }
}

const fn text_header<'a>(key: &'a str, value: &'a str) -> RecordHeader<'a> {
    RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) }
}

/// Returns `true` if a dead letter takes the header `name` from its record.
fn is_copied(name: &[u8]) -> bool {
    !dead_letter::names_origin(name) && !dead_letter::ends_with_record(name)
}

/// A job that builds dead letters with the copies of their records, or with their timestamps.
#[derive(Debug)]
pub struct CopyRecords {
    pub(crate) builder: DeadLetterBuilder,
    /// The source log, from the builder's next offset.
    pub(crate) read: SourceRead,
    pub(crate) reader: RecordReader,
}

/// The read of a share partition's records into memory.
#[derive(Debug)]
pub(crate) enum SourceRead {
    Local(LoadRead),
    Remote(PermittedRead),
}

impl SourceRead {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        match self {
            Self::Local(read) => JobQueue::Read(read.path()),
            Self::Remote(_) => JobQueue::RemoteRead,
        }
    }
}

impl CopyRecords {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        self.read.queue()
    }

    /// Returns the batch, or `None` if only the index was read. Blocks on I/O. Errors: a description.
    pub(super) fn run(mut self) -> Result<Option<DeadLetterBatch>, String> {
        let read = match self.read {
            SourceRead::Local(read) => read,
            SourceRead::Remote(PermittedRead { read, _permit }) => {
                let next = read.request.offset.next();

                // If remote storage has no record at this offset, its dead letter is empty.
                let Some(region) = read.run().map_err(|error| error.to_string())?.0.region else {
                    self.builder.append_empty(next);
                    return Ok(Some(self.builder.build()));
                };
                LoadRead::Records { file: region.file, position: region.position, size: region.size }
            }
        };

        let Some(bytes) = read.run().map_err(|error| error.to_string())? else { return Ok(None) };
        self.builder.visit_batches(&bytes, &self.reader).map_err(|error| error.to_string())?;
        Ok(Some(self.builder.build()))
    }
}
