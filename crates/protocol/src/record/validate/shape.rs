//! The check that a Produce request holds exactly one batch for a partition.

use super::ValidationError;
use crate::record::batch::{BatchError, BatchView};
use crate::record::compression::Compression;
use crate::record::header::{BatchPeek, HEADER_SIZE_UP_TO_MAGIC, LOG_OVERHEAD};
use crate::record::legacy::RECORD_OVERHEAD_V0;

/// First version of Produce that may carry zstd.
const PRODUCE_VERSION_ZSTD: i16 = 7;

/// Returns the single magic 2 batch in a partition's Produce data. As in Kafka, an incomplete batch after it
/// is ignored.
///
/// Source: Kafka `ProduceRequest.validateRecords`, `ByteBufferLogInputStream`, `UnifiedLog.trimInvalidBytes`.
pub fn single_batch(bytes: &[u8], produce_version: i16) -> Result<BatchView<'_>, ValidationError> {
    let Some(size) = whole_batch_size(bytes)? else { return Err(ValidationError::NoBatch) };
    let (bytes, rest) = bytes.split_at(size);

    let magic = BatchPeek::parse(bytes)?.magic;
    if magic < 2 {
        return Err(ValidationError::NotABatch(BatchError::Legacy { magic }));
    }

    let batch = BatchView::first_of(bytes)?;
    if produce_version < PRODUCE_VERSION_ZSTD
        && batch.header().attributes.compression() == Ok(Compression::Zstd)
    {
        return Err(ValidationError::ZstdNotAllowed { produce_version });
    }

    if whole_batch_size(rest)?.is_some() {
        return Err(ValidationError::MoreThanOneBatch);
    }
    Ok(batch)
}

/// Returns the size of the batch (of any magic) at the start of `bytes`, or `None` if it is incomplete.
fn whole_batch_size(bytes: &[u8]) -> Result<Option<usize>, BatchError> {
    if let Some(length) = bytes.get(LOG_OVERHEAD - 4..).and_then(|length| length.first_chunk()) {
        let length = i32::from_be_bytes(*length);
        // A length that is too small for every format is rejected before the magic is read.
        if length < RECORD_OVERHEAD_V0 as i32 {
            return Err(BatchError::LengthTooSmall { length, minimum: RECORD_OVERHEAD_V0 });
        }
    }

    if bytes.len() < HEADER_SIZE_UP_TO_MAGIC {
        return Ok(None);
    }
    let size = BatchPeek::parse(bytes)?.size_bytes;
    Ok((size <= bytes.len()).then_some(size))
}
