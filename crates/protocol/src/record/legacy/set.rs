//! The records of a legacy message: the message itself, or the inner messages of a compressed set.

use super::{LegacyHeader, LegacyView};
use crate::record::batch::BatchError;
use crate::record::compression::{Compression, CompressionError, decompress, decompress_magic_0};
use crate::record::header::TimestampType;
use crate::time::Timestamp;
use crate::types::Offset;

/// Error for a legacy message whose contents cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LegacyError {
    /// The key or value extends beyond the message.
    #[error("key or value end beyond the message")]
    FieldTooLong,
    /// A compressed set without a value.
    #[error("a compressed set has no value")]
    NoValue,
    /// A compressed set without messages.
    #[error("a compressed set holds no message")]
    Empty,
    /// A compressed set inside a compressed set.
    #[error("a compressed set holds a compressed set")]
    Nested,
    /// Zstd requires magic 2.
    #[error("a message of magic {magic} is compressed with zstd")]
    Zstd {
        /// 0 or 1.
        magic: i8,
    },
    /// The wrapper's offset is below the last inner offset.
    #[error("offset {outer} of a compressed set is below the last offset {inner} inside")]
    Offset {
        /// Offset of the wrapper message.
        outer: Offset,
        /// Offset stored in the last inner message.
        inner: Offset,
    },
    /// An inner message is not a valid message of magic 0 or 1.
    #[error(transparent)]
    NotAMessage(#[from] BatchError),
    /// The set cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// A record of magic 0 or 1. It has no headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LegacyRecord<'a> {
    /// The absolute offset.
    pub offset: Offset,
    /// The timestamp, or `NONE` for magic 0.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
}

/// The records of a legacy message.
#[derive(Clone, Debug)]
pub struct LegacyRecords<'a> {
    source: Source<'a>,
    /// The value added to inner offsets, which are relative in magic 1.
    offset_base: i64,
    /// The timestamp of all records under `LogAppendTime`.
    log_append_time: Option<Timestamp>,
}

#[derive(Clone, Debug)]
enum Source<'a> {
    Single(LegacyView<'a>),
    Set(Vec<u8>),
}

impl<'a> LegacyRecords<'a> {
    /// Decompresses the message if it is a set, to at most `limit` bytes, and validates the messages inside.
    pub(super) fn of(view: &LegacyView<'a>, limit: usize) -> Result<Self, LegacyError> {
        let header = view.header();
        let compression = header.compression().map_err(CompressionError::from)?;
        let [_, value] = view.key_and_value()?;
        let magic = header.magic;

        let bytes = match compression {
            Compression::None => {
                return Ok(Self { source: Source::Single(*view), offset_base: 0, log_append_time: None });
            }
            Compression::Zstd => return Err(LegacyError::Zstd { magic }),
            codec if magic == 0 => decompress_magic_0(codec, value.ok_or(LegacyError::NoValue)?, limit)?,
            codec => decompress(codec, value.ok_or(LegacyError::NoValue)?, limit)?,
        };

        // In magic 0 the inner offsets are absolute. In magic 1 they are relative, and the set's own offset
        // is the absolute one of its last message. For example, the inner offsets 0, 1 and 2 of a set at
        // offset 12 mean 10, 11 and 12.
        let last = check_set(&bytes)?.ok_or(LegacyError::Empty)?;
        let outer = header.last_offset;
        let offset_base = match magic {
            0 => 0,
            // Some versions of librdkafka left the set's offset at 0.
            _ if outer == Offset::ZERO => 0,
            _ if outer < last.last_offset => {
                return Err(LegacyError::Offset { outer, inner: last.last_offset });
            }
            _ => outer.0.wrapping_sub(last.last_offset.0),
        };

        let log_append_time =
            (header.timestamp_type() == Some(TimestampType::LogAppendTime)).then_some(header.timestamp);
        Ok(Self { source: Source::Set(bytes), offset_base, log_append_time })
    }

    /// Iterates over the records in order.
    pub fn iter(&self) -> impl Iterator<Item = LegacyRecord<'_>> {
        let mut rest = match &self.source {
            Source::Single(view) => view.bytes(),
            Source::Set(bytes) => bytes,
        };

        std::iter::from_fn(move || {
            // A truncated message at the end of the set is ignored.
            let view = LegacyView::first_of(rest).ok()?;
            rest = &rest[view.bytes().len()..];
            let [key, value] = view.key_and_value().ok()?;

            let header = view.header();
            Some(LegacyRecord {
                offset: Offset(header.last_offset.0.wrapping_add(self.offset_base)),
                timestamp: if header.magic == 0 {
                    Timestamp::NONE
                } else {
                    self.log_append_time.unwrap_or(header.timestamp)
                },
                key,
                value,
            })
        })
    }

    /// Returns the size in bytes of a decompressed set, or 0 for a single message.
    #[must_use]
    pub fn decompressed_size(&self) -> usize {
        match &self.source {
            Source::Single(_) => 0,
            Source::Set(bytes) => bytes.len(),
        }
    }

    /// Returns the offset of the first record.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        self.iter().next().map_or(Offset::UNKNOWN, |record| record.offset)
    }
}

/// Validates every complete message of a decompressed set, and returns the header of the last one.
fn check_set(mut rest: &[u8]) -> Result<Option<LegacyHeader>, LegacyError> {
    let mut last = None;
    while !rest.is_empty() {
        let view = match LegacyView::first_of(rest) {
            Ok(view) => view,
            // Kafka treats a truncated last message as the end of the set.
            Err(BatchError::Incomplete { .. }) => break,
            Err(error) => return Err(error.into()),
        };

        if view.header().is_compressed() {
            return Err(LegacyError::Nested);
        }
        view.key_and_value()?;

        rest = &rest[view.bytes().len()..];
        last = Some(*view.header());
    }
    Ok(last)
}
