//! The bounded reader of stored records, in any message format (docs/design/limits.md#record-reader).
//!
//! A stored batch may predate every limit of its topic, and a few kilobytes can decompress to millions of
//! records or headers. So the reader limits the decompressed size, reserves memory before it decompresses,
//! and allocates nothing for a record or a header. It does not verify CRCs.

use bytes::Bytes;

use super::legacy::{AnyHeader, LegacyError, LegacyRecords, LegacyView};
use super::records::{RecordError, RecordHeaders};
use super::{BatchError, BatchHeader, BatchView, CompressionError, records};
use crate::budget::{Budget, Reservation};
use crate::time::Timestamp;
use crate::types::Offset;

/// Maximum number of headers of a record for which a caller may allocate memory per header, as it does to
/// copy the record.
pub const HEADER_COUNT_MAX: usize = 1 << 16;
/// Estimated bytes of memory for such a header, beyond its name and its value.
pub const HEADER_OVERHEAD: usize = 160;
/// Peak memory of a decompression for each byte of its limit: the decoder's window, and the output twice
/// while its buffer grows.
pub const MEMORY_FACTOR: usize = 3;
/// The limit in bytes of the first attempt to decompress a batch. Each further attempt has four times more.
const FIRST_LIMIT: usize = 2 << 20;

/// A record with its absolute offset and timestamp.
#[derive(Clone, Copy, Debug)]
pub struct StoredRecord<'a> {
    /// The position in the partition's log.
    pub offset: Offset,
    /// The timestamp, which is negative if the record has none.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers, in their stored order. A message of magic 0 or 1 has none.
    pub headers: RecordHeaders<'a>,
}

/// The reason why the records of a batch cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The batch is beyond the reader's bound. It may be valid.
    #[error("data decompresses to more than {size_max} bytes")]
    TooLarge {
        /// The bound in bytes.
        size_max: usize,
        /// The offset after the batch.
        next_offset: Offset,
    },
    /// The budget has no memory for the batch now. A later attempt can succeed.
    #[error("the memory for reading records is in use; try again")]
    Busy,
    /// The batch is incomplete, or its header is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The compressed data is invalid.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A message of magic 0 or 1 is malformed.
    #[error(transparent)]
    Legacy(LegacyError),
}

impl From<LegacyError> for ReadError {
    fn from(error: LegacyError) -> Self {
        match error {
            LegacyError::Compression(error) => Self::Compression(error),
            error => Self::Legacy(error),
        }
    }
}

/// Iterates over the complete batches at the start of `bytes`.
pub fn complete_batches(mut bytes: &[u8]) -> impl Iterator<Item = (AnyHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = AnyHeader::parse(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(header.size_bytes())?;
        bytes = rest;
        Some((header, batch))
    })
}

/// A bound on the decompressed size of a batch, with the budget for its memory. Clones share the budget.
#[derive(Clone, Debug)]
pub struct RecordReader {
    budget: Budget,
    /// The limit of `budget` in bytes.
    memory_max: usize,
    /// Invariant: an unused budget admits a batch of this size, so [`ReadError::Busy`] is never permanent.
    size_max: usize,
}

impl RecordReader {
    /// Creates a reader of batches of up to `size_max` decompressed bytes, which is never busy. It is for an
    /// application or a command, and for a job whose memory is already reserved.
    #[must_use]
    pub fn standalone(size_max: usize) -> Self {
        Self::new(Budget::default(), usize::MAX, size_max)
    }

    /// Creates a reader that reserves memory in `budget`, whose limit is `memory_max` bytes. It reads batches
    /// of up to `size_max` decompressed bytes, or fewer if the whole budget is too small for that.
    #[must_use]
    pub fn new(budget: Budget, memory_max: usize, size_max: usize) -> Self {
        Self { budget, memory_max, size_max: size_max.min(memory_max / MEMORY_FACTOR) }
    }

    /// Returns the maximum decompressed size of a batch, in bytes.
    #[must_use]
    pub const fn size_max(&self) -> usize {
        self.size_max
    }

    /// Returns the bytes that the reader's tenant has reserved in the budget.
    #[must_use]
    pub fn reserved_size(&self) -> usize {
        self.budget.own()
    }

    /// Reserves `size` bytes, such as for fetched batches that wait for a job. Errors: the reader is busy.
    pub fn reserve(&self, size: usize) -> Result<Reservation, ReadError> {
        self.budget.try_reserve(size, self.memory_max).ok_or(ReadError::Busy)
    }

    /// Opens the batch at the start of `batch`. An uncompressed one needs no memory, and may have any size.
    ///
    /// Errors: the batch is too large or cannot be decompressed, or the reader is busy.
    pub fn open<'a>(&self, batch: &'a [u8]) -> Result<OpenBatch<'a>, ReadError> {
        let any_header = AnyHeader::parse(batch)?;
        let contents = match any_header {
            AnyHeader::Current(header) => {
                let view = BatchView::first_of(batch)?;
                match self.maybe_decompress(&view)? {
                    Some(bytes) => Contents::Decompressed(header, bytes),
                    None => Contents::Plain(header, view.records_bytes()),
                }
            }
            AnyHeader::Legacy(_) => {
                let view = LegacyView::first_of(batch)?;
                let attempt = |limit| Ok(view.records(limit)?);
                let (set, _reservation) = self.attempt_with_memory(any_header.next_offset(), attempt)?;
                Contents::Legacy { set, _reservation }
            }
        };
        Ok(OpenBatch(contents))
    }

    /// Calls `visit` for each record of `batch`, unless it is a control batch. Returns its
    /// [decompressed size](OpenBatch::decompressed_size).
    ///
    /// Errors: those of [`Self::open`], before any record is visited; or a record is malformed, in which case
    /// the records before it have been visited.
    pub fn visit(&self, batch: &[u8], visit: &mut dyn FnMut(StoredRecord<'_>)) -> Result<usize, ReadError> {
        if matches!(AnyHeader::parse(batch)?, AnyHeader::Current(header) if header.attributes.is_control()) {
            return Ok(0);
        }

        let open = self.open(batch)?;
        for record in open.records() {
            visit(record?);
        }
        Ok(open.decompressed_size())
    }

    /// Returns the encoded records of a compressed batch, or `None` if it has nothing to decompress. Their
    /// memory stays reserved until the last slice of the result is dropped.
    ///
    /// Errors: those of [`Self::open`].
    pub fn maybe_decompress(&self, batch: &BatchView<'_>) -> Result<Option<Bytes>, ReadError> {
        let header = batch.header();
        if !header.attributes.is_compressed() || header.record_count == 0 {
            return Ok(None);
        }

        let attempt = |limit| Ok(batch.uncompressed_records(limit)?.into_owned());
        let (bytes, mut reservation) = self.attempt_with_memory(header.next_offset(), attempt)?;

        // The decoder's memory is free again, so only the output stays reserved.
        reservation.resize(bytes.capacity());
        Ok(Some(Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation })))
    }

    /// Calls `attempt` with growing limits, each with its memory reserved, because a batch does not declare
    /// its decompressed size.
    fn attempt_with_memory<T>(
        &self,
        next_offset: Offset,
        attempt: impl Fn(usize) -> Result<T, ReadError>,
    ) -> Result<(T, Reservation), ReadError> {
        let size_max = self.size_max;
        let mut limit = FIRST_LIMIT.min(size_max);
        loop {
            let reservation = self.reserve(MEMORY_FACTOR * limit)?;
            match attempt(limit) {
                Ok(output) => return Ok((output, reservation)),
                // Zstd shrinks its window to the limit, so a larger batch can also appear corrupt.
                Err(ReadError::Compression(_)) if limit < size_max => {
                    limit = limit.saturating_mul(4).min(size_max);
                }
                Err(ReadError::Compression(CompressionError::LimitExceeded { .. })) => {
                    return Err(ReadError::TooLarge { size_max, next_offset });
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// The records of one batch, with the reservation of their memory.
#[derive(Debug)]
pub struct OpenBatch<'a>(Contents<'a>);

#[derive(Debug)]
enum Contents<'a> {
    Plain(BatchHeader, &'a [u8]),
    Decompressed(BatchHeader, Bytes),
    Legacy { set: LegacyRecords<'a>, _reservation: Reservation },
}

impl OpenBatch<'_> {
    /// Returns the number of bytes that decompression has produced, which is 0 for an uncompressed batch.
    #[must_use]
    pub fn decompressed_size(&self) -> usize {
        match &self.0 {
            Contents::Plain(..) => 0,
            Contents::Decompressed(_, bytes) => bytes.len(),
            Contents::Legacy { set, .. } => set.decompressed_size(),
        }
    }

    /// Iterates over the records, and stops after the first that is malformed.
    #[must_use]
    pub fn records(&self) -> Box<dyn Iterator<Item = Result<StoredRecord<'_>, ReadError>> + '_> {
        match &self.0 {
            Contents::Plain(header, bytes) => Box::new(stored_records(header, bytes)),
            Contents::Decompressed(header, bytes) => Box::new(stored_records(header, bytes)),
            Contents::Legacy { set, .. } => Box::new(set.iter().map(|record| {
                Ok(StoredRecord {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key: record.key,
                    value: record.value,
                    headers: RecordHeaders::default(),
                })
            })),
        }
    }
}

fn stored_records<'a>(
    header: &'a BatchHeader,
    bytes: &'a [u8],
) -> impl Iterator<Item = Result<StoredRecord<'a>, ReadError>> {
    records(bytes, header.record_count).map(move |record| {
        let record = record?;
        Ok(StoredRecord {
            offset: record.offset(header),
            timestamp: record.timestamp(header),
            key: record.key,
            value: record.value,
            headers: record.headers,
        })
    })
}

struct ReservedBytes {
    bytes: Vec<u8>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, BatchOptions, Compression};

    fn batch(compression: Compression, value_size: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..Default::default() });
        builder.append(Timestamp(1), None, Some(&vec![0; value_size]), &[]).unwrap();
        builder.build()
    }

    #[test]
    fn batch_beyond_the_bound_or_the_whole_budget_is_too_large() {
        let size_max = FIRST_LIMIT + 1_000;
        let small_budget = RecordReader::new(Budget::default(), MEMORY_FACTOR * size_max, usize::MAX);
        for compression in Compression::ALL.into_iter().skip(1) {
            let within = batch(compression, FIRST_LIMIT);
            let beyond = batch(compression, size_max);
            for reader in [&RecordReader::standalone(size_max), &small_budget] {
                assert_eq!(reader.open(&within).unwrap().records().count(), 1);
                let error = ReadError::TooLarge { size_max, next_offset: Offset(1) };
                assert_eq!(reader.open(&beyond).err(), Some(error), "{compression}");
                assert_eq!(reader.reserved_size(), 0);
            }
        }
    }

    #[test]
    fn open_batch_holds_its_memory_against_other_large_batches() {
        let reader = RecordReader::new(Budget::default(), 4 * MEMORY_FACTOR * FIRST_LIMIT, usize::MAX);
        let large = batch(Compression::Zstd, FIRST_LIMIT);
        let open = reader.open(&large).unwrap();
        assert_eq!(reader.open(&large).err(), Some(ReadError::Busy));
        assert_eq!(reader.open(&batch(Compression::Zstd, 10)).err(), None);

        drop(open);
        assert_eq!(reader.open(&large).err(), None);
    }
}
