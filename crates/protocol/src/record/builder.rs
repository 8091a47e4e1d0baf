//! Builder for record batches. Uncompressed output is byte-identical to that of Kafka's
//! `MemoryRecordsBuilder`.

use super::compression::{Compression, compress_onto};
use super::header::{Attributes, BatchHeader, MAGIC_V2, NO_SEQUENCE, RECORD_BATCH_OVERHEAD, TimestampType};
use super::records::{RecordHeader, RecordView};
use super::varint::{size_of_varint, size_of_varlong, write_varint, write_varlong};
use crate::time::Timestamp;
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// Header fields of a new batch. The default matches a plain producer: base offset 0, no compression,
/// `CreateTime`, no producer id and no leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchOptions {
    /// Offset of the first record. Producers send 0.
    pub base_offset: Offset,
    /// Partition leader epoch. Producers leave it unknown.
    pub leader_epoch: LeaderEpoch,
    /// Codec of the records.
    pub compression: Compression,
    /// Compression level, or `None` for the codec's default.
    pub compression_level: Option<i32>,
    /// `Some` makes the batch `LogAppendTime`, with this as the timestamp of every record.
    pub log_append_time: Option<Timestamp>,
    /// Id of the idempotent or transactional producer.
    pub producer_id: ProducerId,
    /// Epoch of the producer.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub base_sequence: i32,
    /// Whether the records belong to a transaction. Needs a producer id.
    pub is_transactional: bool,
    /// Whether the records are control records.
    pub is_control: bool,
    /// Time after which compaction may remove the tombstones of this batch.
    pub delete_horizon: Option<Timestamp>,
}

impl Default for BatchOptions {
    fn default() -> Self {
        Self {
            base_offset: Offset::ZERO,
            leader_epoch: LeaderEpoch::UNKNOWN,
            compression: Compression::None,
            compression_level: None,
            log_append_time: None,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: NO_SEQUENCE,
            is_transactional: false,
            is_control: false,
            delete_horizon: None,
        }
    }
}

/// Error for a record that cannot be appended. The batch is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendRecordError {
    /// The timestamp is negative and is not [`Timestamp::NONE`].
    #[error("negative timestamp {timestamp}")]
    NegativeTimestamp {
        /// The record's timestamp, in milliseconds since the Unix epoch.
        timestamp: Timestamp,
    },
    /// The offset is not above the previous record's, or is below the base offset.
    #[error("expected an offset of at least {expected}, found {offset}")]
    OffsetOutOfOrder {
        /// The offset at which the record was to be appended.
        offset: Offset,
        /// The lowest offset that the batch accepts.
        expected: Offset,
    },
    /// The offset is too far from the base offset, or the batch would reach 2 GiB.
    #[error("the batch is full")]
    Full,
}

/// Builder for one batch. Records stay uncompressed until [`Self::build`].
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    options: BatchOptions,
    /// Space reserved for the header, followed by the records.
    bytes: Vec<u8>,
    /// The time to which the timestamp deltas refer: the delete horizon, or else the first record's
    /// timestamp.
    base_timestamp: Option<Timestamp>,
    max_timestamp: Timestamp,
    record_count: i32,
    last_offset: Option<Offset>,
}

impl BatchBuilder {
    /// Creates an empty batch. Panics if the options are inconsistent (see [`BatchOptions::check`]).
    #[must_use]
    pub fn new(options: BatchOptions) -> Self {
        Self::with_capacity(options, 0)
    }

    /// Creates an empty batch with capacity for `records_bytes` bytes of uncompressed records. Panics like
    /// [`Self::new`].
    #[must_use]
    pub fn with_capacity(options: BatchOptions, records_bytes: usize) -> Self {
        options.check().expect("batch options must be consistent");
        let mut bytes = Vec::with_capacity(RECORD_BATCH_OVERHEAD + records_bytes);
        bytes.resize(RECORD_BATCH_OVERHEAD, 0);
        Self {
            options,
            bytes,
            base_timestamp: options.delete_horizon,
            max_timestamp: Timestamp::NONE,
            record_count: 0,
            last_offset: None,
        }
    }

    /// Appends a record at the next offset.
    pub fn append(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> Result<(), AppendRecordError> {
        let offset = self.next_offset().ok_or(AppendRecordError::Full)?;
        self.append_at(offset, timestamp, key, value, headers)
    }

    /// Appends a record at `offset`, which must be above the previous record's. Compaction uses this to leave
    /// gaps.
    pub fn append_at(
        &mut self,
        offset: Offset,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> Result<(), AppendRecordError> {
        self.append_parts(offset, timestamp, key, value, headers.iter().copied())
    }

    /// Appends the key, value and headers of a record from another batch at `offset`. The headers are not
    /// collected first: a small compressed batch can hold millions of them.
    pub fn append_copy(
        &mut self,
        offset: Offset,
        timestamp: Timestamp,
        record: &RecordView<'_>,
    ) -> Result<(), AppendRecordError> {
        self.append_parts(offset, timestamp, record.key, record.value, record.headers)
    }

    fn append_parts<'a>(
        &mut self,
        offset: Offset,
        timestamp: Timestamp,
        key: Option<&'a [u8]>,
        value: Option<&'a [u8]>,
        headers: impl ExactSizeIterator<Item = RecordHeader<'a>> + Clone,
    ) -> Result<(), AppendRecordError> {
        let expected = self.next_offset().ok_or(AppendRecordError::Full)?;
        if offset < expected {
            return Err(AppendRecordError::OffsetOutOfOrder { offset, expected });
        }
        if timestamp < Timestamp::NONE {
            return Err(AppendRecordError::NegativeTimestamp { timestamp });
        }

        // The delta from `Timestamp::NONE` to `i64::MAX` wraps around. Readers add it with wraparound too.
        let base_timestamp = self.base_timestamp.unwrap_or(timestamp);
        let record = RecordFields {
            timestamp_delta: timestamp.0.wrapping_sub(base_timestamp.0),
            offset_delta: self.offset_delta(offset).ok_or(AppendRecordError::Full)?,
            key,
            value,
            headers,
        };

        // A batch's length is an `i32`. The 10 bytes leave room for the record's own length prefix.
        let body_size = record.body_size();
        if self.bytes.len().saturating_add(body_size).saturating_add(10) > i32::MAX as usize {
            return Err(AppendRecordError::Full);
        }

        record.write(body_size, &mut self.bytes);

        self.base_timestamp = Some(base_timestamp);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.record_count += 1;
        self.last_offset = Some(offset);
        Ok(())
    }

    /// Sets the last offset in the header, even if compaction has removed the record at that offset.
    ///
    /// Panics if the batch has a record after `last_offset`.
    pub fn set_last_offset(&mut self, last_offset: Offset) {
        assert!(
            self.last_offset.is_none_or(|last| last <= last_offset),
            "last offset {last_offset} is below the last record"
        );
        self.last_offset = Some(last_offset);
    }

    /// Returns the number of records appended so far.
    #[must_use]
    pub const fn record_count(&self) -> i32 {
        self.record_count
    }

    /// Returns the current size of the batch in bytes, before compression.
    #[must_use]
    pub const fn uncompressed_size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the size in bytes, before compression, that the batch would have after appending this record.
    #[must_use]
    pub fn uncompressed_size_with(
        &self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> usize {
        let record = RecordFields {
            timestamp_delta: timestamp.0.wrapping_sub(self.base_timestamp.unwrap_or(timestamp).0),
            offset_delta: self.next_offset().and_then(|offset| self.offset_delta(offset)).unwrap_or(i32::MAX),
            key,
            value,
            headers: headers.iter().copied(),
        };
        let body_size = record.body_size();
        self.bytes.len() + size_of_varint(body_size as i32) + body_size
    }

    /// Returns the encoded batch. As in Kafka, the result is empty if no record was appended.
    #[must_use]
    pub fn build(mut self) -> Vec<u8> {
        if self.record_count == 0 {
            return Vec::new();
        }

        if self.options.compression != Compression::None {
            self.bytes = self.compressed(self.options.compression, self.options.compression_level);
        }
        self.seal()
    }

    /// Like [`Self::build`], with `compression` instead of the codec of the options. Records that the codec
    /// does not shrink stay uncompressed, so the batch never exceeds [`Self::uncompressed_size`].
    #[must_use]
    pub fn build_smallest(mut self, compression: Compression) -> Vec<u8> {
        self.options.compression = Compression::None;
        if compression != Compression::None {
            let compressed = self.compressed(compression, None);
            if compressed.len() < self.bytes.len() {
                self.options.compression = compression;
                self.bytes = compressed;
            }
        }
        self.seal()
    }

    /// Returns the compressed records, after space for the header.
    fn compressed(&self, compression: Compression, level: Option<i32>) -> Vec<u8> {
        let mut compressed = vec![0; RECORD_BATCH_OVERHEAD];
        compress_onto(compression, level, &self.bytes[RECORD_BATCH_OVERHEAD..], &mut compressed);
        compressed
    }

    /// Writes the header before the records, which must have the codec of the options.
    fn seal(mut self) -> Vec<u8> {
        let Some(last_offset) = self.last_offset else { return Vec::new() };
        let options = self.options;

        let last_offset_delta =
            i32::try_from(last_offset.0 - options.base_offset.0).expect("checked at append");
        let mut header = BatchHeader {
            base_offset: options.base_offset,
            size_bytes: 0,
            leader_epoch: options.leader_epoch,
            magic: MAGIC_V2,
            crc: 0,
            attributes: options.attributes(),
            last_offset_delta,
            base_timestamp: self.base_timestamp.expect("set by the first record"),
            max_timestamp: options.log_append_time.unwrap_or(self.max_timestamp),
            producer_id: options.producer_id,
            producer_epoch: options.producer_epoch,
            base_sequence: options.base_sequence,
            record_count: self.record_count,
        };

        // The size and the CRC depend on the final bytes of the records, so they are set last.
        header.seal(&self.bytes[RECORD_BATCH_OVERHEAD..]);
        self.bytes[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.to_bytes());
        self.bytes
    }

    /// Returns the lowest valid offset for the next record, or `None` if it would overflow.
    fn next_offset(&self) -> Option<Offset> {
        self.last_offset.map_or(Some(self.options.base_offset), |last| last.0.checked_add(1).map(Offset))
    }

    fn offset_delta(&self, offset: Offset) -> Option<i32> {
        i32::try_from(offset.0.checked_sub(self.options.base_offset.0)?).ok()
    }
}

/// Error for inconsistent [`BatchOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchOptionsError {
    /// A transaction without a producer id.
    #[error("a transactional batch has no producer id")]
    NoProducerId,
    /// A producer id without an epoch.
    #[error("a batch with a producer id has no producer epoch")]
    NoProducerEpoch,
    /// A data batch with a producer id but no sequence.
    #[error("invalid base sequence {base_sequence} in a batch with a producer id")]
    NoSequence {
        /// The base sequence.
        base_sequence: i32,
    },
    /// A delete horizon before the Unix epoch.
    #[error("negative delete horizon {0}")]
    DeleteHorizon(Timestamp),
}

impl BatchOptions {
    /// Checks that the options are consistent. Source: Kafka `MemoryRecordsBuilder.validateProducerState`.
    pub fn check(&self) -> Result<(), BatchOptionsError> {
        let has_producer_id = self.producer_id != ProducerId::NONE;
        if self.is_transactional && !has_producer_id {
            return Err(BatchOptionsError::NoProducerId);
        }
        if has_producer_id && self.producer_epoch == ProducerEpoch::NONE {
            return Err(BatchOptionsError::NoProducerEpoch);
        }
        if has_producer_id && self.base_sequence < 0 && !self.is_control {
            return Err(BatchOptionsError::NoSequence { base_sequence: self.base_sequence });
        }

        match self.delete_horizon {
            Some(time) if time.0 < 0 => Err(BatchOptionsError::DeleteHorizon(time)),
            _ => Ok(()),
        }
    }

    fn attributes(&self) -> Attributes {
        let timestamp_type = if self.log_append_time.is_some() {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        };
        let mut attributes = Attributes::of(self.compression).with_timestamp_type(timestamp_type);

        if self.is_transactional {
            attributes = attributes.with_transactional();
        }
        if self.is_control {
            attributes = attributes.with_control();
        }
        if self.delete_horizon.is_some() {
            attributes = attributes.with_delete_horizon();
        }
        attributes
    }
}

/// The fields of a record, in encoding order.
struct RecordFields<'a, H> {
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: H,
}

impl<'a, H: ExactSizeIterator<Item = RecordHeader<'a>> + Clone> RecordFields<'a, H> {
    fn body_size(&self) -> usize {
        let headers: usize = self
            .headers
            .clone()
            .map(|header| size_of_field(Some(header.key)) + size_of_field(header.value))
            .sum();

        // The first byte holds the record's attributes.
        1 + size_of_varlong(self.timestamp_delta)
            + size_of_varint(self.offset_delta)
            + size_of_field(self.key)
            + size_of_field(self.value)
            + size_of_varint(self.headers.len() as i32)
            + headers
    }

    /// Appends the record to `out`. `body_size`, and therefore every length in the record, is below 2^31.
    fn write(&self, body_size: usize, out: &mut Vec<u8>) {
        out.reserve(body_size + 5);
        write_varint(out, body_size as i32);

        // The attributes of a record are unused.
        out.push(0);
        write_varlong(out, self.timestamp_delta);
        write_varint(out, self.offset_delta);
        write_field(out, self.key);
        write_field(out, self.value);

        write_varint(out, self.headers.len() as i32);
        for header in self.headers.clone() {
            write_field(out, Some(header.key));
            write_field(out, header.value);
        }
    }
}

fn size_of_field(field: Option<&[u8]>) -> usize {
    field.map_or(1, |bytes| size_of_varint(bytes.len() as i32) + bytes.len())
}

fn write_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => write_varint(out, -1),
        Some(bytes) => {
            write_varint(out, bytes.len() as i32);
            out.extend_from_slice(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BatchView;

    /// A batch with `LogAppendTime` is rebuilt without a check of the timestamps that the client has sent.
    #[test]
    fn timestamp_delta_wraps_around() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(Timestamp::NONE, None, None, &[]).unwrap();
        builder.append(Timestamp(i64::MAX), None, None, &[]).unwrap();
        let bytes = builder.build();

        let header = *BatchView::first_of(&bytes).unwrap().header();
        assert_eq!((header.base_timestamp, header.max_timestamp), (Timestamp::NONE, Timestamp(i64::MAX)));
    }
}
