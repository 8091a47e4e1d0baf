//! The records that the copier writes to its partition, and the position that it reads back from them.

use std::fmt;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::queue_headers::EXPECTED_OFFSET;
use ottla_protocol::record::{
    BatchBuilder, BatchOptions, Compression, RecordHeader, RecordView, batches, records,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::source::BatchId;
use crate::audit::Event;

/// The header with a record's [`Position`].
const POSITION_HEADER: &str = "ottla-metadata-position";
/// The header with the media type of a value. Source: the Kafka binding of CloudEvents 1.0.
const CONTENT_TYPE_HEADER: &str = "content-type";

/// A point in the metadata log, before which all events are copied or reported as missing.
///
/// Its text is `OFFSET EVENT_COUNT`, followed by `LAST_OFFSET EPOCH CRC` of the batch if there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The offset of the first record that is not completely copied.
    pub offset: Offset,
    /// Number of copied events of that record.
    pub event_count: usize,
    /// The last batch that was read, or `None` directly after a gap.
    pub(super) batch: Option<BatchId>,
}

/// One record of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The event, or `None` for a checkpoint.
    pub event: Option<Event>,
    /// The position after it.
    pub position: Position,
}

/// A conditional append to the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The offset that the first record must get.
    pub offset: Offset,
    /// The producer of the batch.
    pub producer: Producer,
    /// The records, at least one.
    pub entries: Vec<Entry>,
}

/// The state of an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    /// The sequence number of its next record.
    pub(super) sequence: i32,
}

/// The end of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// The high watermark.
    pub offset: Offset,
    /// The position in the record before `offset`, or `None` if there is no such record or it has none.
    pub position: Option<Position>,
}

impl Position {
    pub(super) fn at(offset: Offset) -> Self {
        Self { offset, event_count: 0, batch: None }
    }

    /// Returns the position in the header of a record of the partition, if it has a valid one.
    #[must_use]
    pub fn of(record: &RecordView<'_>) -> Option<Self> {
        let mut headers = record.headers;
        let header = headers.find(|header| header.key == POSITION_HEADER.as_bytes())?;
        let words: Vec<&str> = str::from_utf8(header.value?).ok()?.splitn(5, ' ').collect();
        let offset = |word: &str| word.parse().ok().filter(|offset| *offset >= 0).map(Offset);

        let batch = match words.get(2..)? {
            [] => None,
            [last_offset, epoch, crc] => Some(BatchId {
                last_offset: offset(last_offset)?,
                epoch: LeaderEpoch(epoch.parse().ok()?),
                crc: crc.parse().ok()?,
            }),
            _ => return None,
        };
        Some(Self { offset: offset(words[0])?, event_count: words[1].parse().ok()?, batch })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.offset.0, self.event_count)?;
        match self.batch {
            Some(BatchId { last_offset, epoch, crc }) => write!(f, " {} {} {crc}", last_offset.0, epoch.0),
            None => Ok(()),
        }
    }
}

impl Append {
    /// Returns the record batch. `encode` returns the value for an event and the offset that it will have, in
    /// the media type `content_type`.
    pub fn to_batch(
        &self,
        now: Timestamp,
        content_type: &str,
        mut encode: impl FnMut(&Event, Offset) -> Vec<u8>,
    ) -> Vec<u8> {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            base_sequence: self.producer.sequence,
            ..BatchOptions::default()
        });

        let expected_offset = self.offset.0.to_string();
        for (index, entry) in (0..).zip(&self.entries) {
            let position = entry.position.to_string();
            let value = entry.event.as_ref().map(|event| encode(event, self.offset.plus(index)));

            let mut headers = vec![header(POSITION_HEADER, &position)];
            if value.is_some() {
                headers.push(header(CONTENT_TYPE_HEADER, content_type));
            }
            if index == 0 && !has_bug(Bug::CopyEventsUnconditionally) {
                headers.push(header(EXPECTED_OFFSET, &expected_offset));
            }
            batch.append(now, None, value.as_deref(), &headers).expect("the copier bounds an append");
        }
        batch.build()
    }
}

impl PartitionEnd {
    /// Returns the end of a partition with the high watermark `offset`. `fetched` has the batches of a fetch
    /// of its last record, and is empty if the partition is.
    #[must_use]
    pub fn new(offset: Offset, fetched: &[u8]) -> Self {
        Self { offset, position: last_position(offset, fetched) }
    }
}

fn last_position(end_offset: Offset, fetched: &[u8]) -> Option<Position> {
    let batch =
        batches(fetched).map_while(Result::ok).find(|batch| batch.header().next_offset() == end_offset)?;
    batch.verify_crc().ok()?;

    // No copier compresses its batches.
    if batch.header().attributes.compression() != Ok(Compression::None) {
        return None;
    }

    let last = records(batch.records_bytes(), batch.header().record_count).map_while(Result::ok).last()?;
    Position::of(&last)
}

fn header<'a>(key: &'a str, value: &'a str) -> RecordHeader<'a> {
    RecordHeader { key: key.as_bytes(), value: Some(value.as_bytes()) }
}
