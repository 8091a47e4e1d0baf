//! Record batches in memory: borrowed views, iteration over consecutive batches, and in-place updates of the
//! header fields that a leader sets.

use super::checksum::crc32c;
use super::compression::{Compression, CompressionError, decompress};
use super::header::{
    ATTRIBUTES_OFFSET, BASE_OFFSET_OFFSET, CRC_OFFSET, LEADER_EPOCH_OFFSET, MAX_TIMESTAMP_OFFSET,
};
pub use super::header::{
    Attributes, BatchHeader, BatchPeek, HEADER_SIZE_UP_TO_MAGIC, MAGIC_V2, NO_SEQUENCE,
    RECORD_BATCH_OVERHEAD, TimestampType, decrement_sequence, increment_sequence,
};
use crate::time::Timestamp;
use crate::types::{LeaderEpoch, Offset};
use std::borrow::Cow;

/// Error for bytes that are not a magic 2 batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The input ends before the batch does. At the end of a file this is a torn write; in a fetch response
    /// it is allowed.
    #[error("truncated batch: {needed} bytes expected, {available} available")]
    Incomplete {
        /// Size in bytes of the batch, or of the part of its header that must be read.
        needed: usize,
        /// Number of bytes available.
        available: usize,
    },
    /// The length is negative, or too small for a header.
    #[error("batch length {length} is below the minimum of {minimum}")]
    LengthTooSmall {
        /// The length field of the batch.
        length: i32,
        /// The minimum length for the format.
        minimum: usize,
    },
    /// A batch of magic 0 or 1 where magic 2 is required (see `legacy`).
    #[error("batch has the legacy magic {magic}")]
    Legacy {
        /// 0 or 1.
        magic: i8,
    },
    /// A magic that no version of Kafka has written.
    #[error("unknown batch magic {magic}")]
    UnknownMagic {
        /// The magic byte of the batch.
        magic: i8,
    },
}

/// Error for a batch whose stored CRC does not match its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("batch crc {stored:#010x} does not match computed {computed:#010x}")]
pub struct CrcMismatch {
    /// The CRC in the header.
    pub stored: u32,
    /// The CRC of the bytes.
    pub computed: u32,
}

/// Borrowed view of one complete magic 2 batch. The CRC has not been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchView<'a> {
    bytes: &'a [u8],
    header: BatchHeader,
}

impl<'a> BatchView<'a> {
    /// Returns the batch at the start of `bytes`, ignoring any bytes after it. O(1).
    ///
    /// Errors: the header is invalid, or the batch is incomplete.
    #[inline]
    pub fn first_of(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        let needed = header.size_bytes;
        let bytes = bytes.get(..needed).ok_or(BatchError::Incomplete { needed, available: bytes.len() })?;
        Ok(Self { bytes, header })
    }

    /// Returns the header.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Returns the bytes of the whole batch.
    #[must_use]
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the records section after the header, still compressed if the batch is.
    #[must_use]
    pub fn records_bytes(&self) -> &'a [u8] {
        &self.bytes[RECORD_BATCH_OVERHEAD..]
    }

    /// Checks the CRC. O(size).
    #[inline]
    pub fn verify_crc(&self) -> Result<(), CrcMismatch> {
        let computed = crc32c(&self.bytes[ATTRIBUTES_OFFSET..]);
        let stored = self.header.crc;
        if stored == computed { Ok(()) } else { Err(CrcMismatch { stored, computed }) }
    }

    /// Returns the uncompressed records, borrowed if the batch is not compressed. `limit` is the maximum
    /// decompressed size in bytes.
    ///
    /// Errors: the codec is unknown, or the compressed data is invalid or exceeds `limit`.
    #[inline]
    pub fn uncompressed_records(&self, limit: usize) -> Result<Cow<'a, [u8]>, CompressionError> {
        match self.header.attributes.compression()? {
            Compression::None => Ok(Cow::Borrowed(self.records_bytes())),
            compression => decompress(compression, self.records_bytes(), limit).map(Cow::Owned),
        }
    }
}

/// Iterates over the consecutive batches in `bytes`, and stops after the first error. An incomplete batch at
/// the end yields [`BatchError::Incomplete`].
#[must_use]
pub const fn batches(bytes: &[u8]) -> Batches<'_> {
    Batches { rest: bytes, position: 0 }
}

/// Iterator returned by [`batches`].
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
    position: usize,
}

impl Batches<'_> {
    /// Returns the byte position of the next batch or, after an error, of the invalid bytes.
    #[must_use]
    pub const fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<BatchView<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }

        let item = BatchView::first_of(self.rest);
        match &item {
            Ok(batch) => {
                self.position += batch.bytes.len();
                self.rest = &self.rest[batch.bytes.len()..];
            }
            Err(_) => self.rest = &[],
        }
        Some(item)
    }
}

impl std::iter::FusedIterator for Batches<'_> {}

/// Mutable view of one complete magic 2 batch, for the header fields that the leader sets before it appends.
#[derive(Debug)]
pub struct BatchMut<'a> {
    bytes: &'a mut [u8],
}

impl<'a> BatchMut<'a> {
    /// Returns the batch at the start of `bytes`, ignoring any bytes after it. O(1).
    ///
    /// Errors: the header is invalid, or the batch is incomplete.
    #[inline]
    pub fn first_of(bytes: &'a mut [u8]) -> Result<Self, BatchError> {
        let size_bytes = BatchView::first_of(bytes)?.bytes.len();
        Ok(Self { bytes: &mut bytes[..size_bytes] })
    }

    /// Returns a read-only view of the batch.
    #[must_use]
    #[inline]
    pub fn view(&self) -> BatchView<'_> {
        BatchView::first_of(self.bytes).expect("setters change neither length nor magic")
    }

    /// Sets the offset of the first record. The CRC does not cover it.
    #[inline]
    pub fn set_base_offset(&mut self, base_offset: Offset) {
        self.put(BASE_OFFSET_OFFSET, base_offset.0.to_be_bytes());
    }

    /// Sets the epoch of the leader that appends the batch. The CRC does not cover it.
    #[inline]
    pub fn set_leader_epoch(&mut self, leader_epoch: LeaderEpoch) {
        self.put(LEADER_EPOCH_OFFSET, leader_epoch.0.to_be_bytes());
    }

    /// Sets the timestamp type and the max timestamp. If either changes, recomputes the CRC in O(size);
    /// otherwise O(1).
    ///
    /// Source: Kafka `DefaultRecordBatch.setMaxTimestamp`.
    pub fn set_max_timestamp(&mut self, timestamp_type: TimestampType, max_timestamp: Timestamp) {
        let header = *self.view().header();
        if header.attributes.timestamp_type() == timestamp_type && header.max_timestamp == max_timestamp {
            return;
        }

        let attributes = header.attributes.with_timestamp_type(timestamp_type);
        self.put(ATTRIBUTES_OFFSET, attributes.0.to_be_bytes());
        self.put(MAX_TIMESTAMP_OFFSET, max_timestamp.0.to_be_bytes());

        let crc = crc32c(&self.bytes[ATTRIBUTES_OFFSET..]);
        self.put(CRC_OFFSET, crc.to_be_bytes());
    }

    fn put<const N: usize>(&mut self, at: usize, bytes: [u8; N]) {
        self.bytes[at..at + N].copy_from_slice(&bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::builder::{BatchBuilder, BatchOptions};
    use crate::types::{ProducerEpoch, ProducerId};
    use proptest::prelude::*;

    fn batch(base_offset: i64, records: i64) -> Vec<u8> {
        let options = BatchOptions {
            base_offset: Offset(base_offset),
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(1),
            base_sequence: 40,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options);
        for i in 0..records {
            builder.append(Timestamp(1_000 + i), Some(b"key"), Some(b"value"), &[]).unwrap();
        }
        builder.build()
    }

    #[test]
    fn iteration_stops_at_torn_tail() {
        let whole = [batch(0, 3), batch(3, 1), batch(4, 2)];
        let bytes = whole.concat();
        let ends: Vec<usize> = whole
            .iter()
            .scan(0, |end, batch| {
                *end += batch.len();
                Some(*end)
            })
            .collect();
        for size in 0..=bytes.len() {
            let mut walk = batches(&bytes[..size]);
            let found: Vec<_> =
                walk.by_ref().map_while(Result::ok).map(|batch| batch.bytes().to_vec()).collect();
            let whole_count = ends.iter().filter(|&&end| end <= size).count();
            assert_eq!(found, whole[..whole_count], "{size}");
            assert_eq!(walk.position(), whole_count.checked_sub(1).map_or(0, |last| ends[last]), "{size}");
            let mut last = batches(&bytes[..size]).skip(whole_count);
            match last.next() {
                None => assert!(size == 0 || ends.contains(&size)),
                Some(Err(BatchError::Incomplete { needed, available })) => {
                    assert!(needed > available, "{size}")
                }
                other => panic!("{size}: {other:?}"),
            }
            assert!(last.next().is_none());
        }
    }

    #[test]
    fn crc_detects_every_bit_flip() {
        let bytes = batch(0, 2);
        BatchView::first_of(&bytes).unwrap().verify_crc().unwrap();
        for bit in CRC_OFFSET * 8..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(BatchView::first_of(&flipped).unwrap().verify_crc().is_err(), "bit {bit}");
        }
    }

    #[test]
    fn setters_change_only_their_fields() {
        let original = batch(0, 2);
        let mut bytes = [original.clone(), vec![9; 5]].concat();
        let mut stamped = BatchMut::first_of(&mut bytes).unwrap();
        stamped.set_base_offset(Offset(77));
        stamped.set_leader_epoch(LeaderEpoch(5));
        let before = *BatchView::first_of(&original).unwrap().header();
        let after = *stamped.view().header();
        assert_eq!(after, BatchHeader { base_offset: Offset(77), leader_epoch: LeaderEpoch(5), ..before });
        stamped.view().verify_crc().unwrap();

        stamped.set_max_timestamp(TimestampType::CreateTime, before.max_timestamp);
        assert_eq!(*stamped.view().header(), after, "an unchanged value leaves the header as it is");
        stamped.set_max_timestamp(TimestampType::LogAppendTime, Timestamp(5_000));
        let view = stamped.view();
        view.verify_crc().unwrap();
        let expected = BatchHeader {
            attributes: Attributes(0x08),
            max_timestamp: Timestamp(5_000),
            crc: view.header().crc,
            ..after
        };
        assert_eq!(*view.header(), expected);
        assert_eq!(view.records_bytes(), &original[RECORD_BATCH_OVERHEAD..]);
        assert_eq!(bytes[original.len()..], [9; 5]);
    }

    proptest! {
        #[test]
        fn iteration_terminates_on_arbitrary_bytes(bytes: Vec<u8>) {
            let total: usize = batches(&bytes).filter_map(Result::ok).map(|batch| batch.bytes().len()).sum();
            prop_assert!(total <= bytes.len());
        }

        #[test]
        fn forged_lengths_never_panic(length: i32, magic in 0i8..4) {
            let mut bytes = batch(0, 1);
            bytes[8..12].copy_from_slice(&length.to_be_bytes());
            bytes[16] = magic as u8;
            for batch in batches(&bytes).flatten() {
                prop_assert!(batch.bytes().len() <= bytes.len());
            }
            let _ = BatchMut::first_of(&mut bytes);
        }
    }
}
