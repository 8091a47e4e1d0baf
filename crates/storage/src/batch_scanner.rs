//! Sequential scanning of a segment's batch headers, and verification of whole batches.

use std::sync::Arc;

use ottla_protocol::record::checksum::{crc32c, crc32c_append};
use ottla_protocol::record::control::EndTransactionMarker;
use ottla_protocol::record::header::{ATTRIBUTES_OFFSET, RECORD_BATCH_OVERHEAD};
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::{BatchError, BatchHeader, BatchView};

use crate::error::StorageError;
use crate::io::{DiskFile, read_exact_at};
use crate::log::ColdRead;

/// Read size in bytes for a scan of a whole file.
pub(crate) const SCAN_SIZE: usize = 256 << 10;
/// Read size in bytes for a scan of most of a file.
pub(crate) const CHUNK_SIZE: usize = 64 << 10;
/// Read size in bytes for one header, used when batches are too large for two to share a chunk.
pub(crate) const HEADER_READ_SIZE: usize = 64;

/// Blocking mode of a read: wait for the disk, or use only the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Wait,
    Cached,
}

/// Failure of a read.
#[derive(Debug)]
pub(crate) enum ReadFault {
    /// The bytes are not in the page cache, and the read may not block.
    Cold(ColdRead),
    /// The disk failed.
    Storage(StorageError),
}

impl From<StorageError> for ReadFault {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl ReadFault {
    /// Converts the failure of a blocking read, which is never `Cold`.
    pub(crate) fn into_storage(self) -> StorageError {
        match self {
            Self::Storage(error) => error,
            Self::Cold(cold) => unreachable!("{cold:?} of a read that may wait"),
        }
    }
}

/// Fills `buffer`, or reads up to the end of the file. With `Access::Cached`, fails instead of blocking.
pub(crate) fn read_at(
    file: &Arc<dyn DiskFile>,
    access: Access,
    buffer: &mut [u8],
    position: u64,
) -> Result<usize, ReadFault> {
    if access == Access::Wait {
        return Ok(file.read_at(buffer, position)?);
    }

    match file.read_cached_at(buffer, position)? {
        Some(size) => Ok(size),
        None => Err(ReadFault::Cold(ColdRead::new(Arc::clone(file), position, buffer.len()))),
    }
}

/// Reads the headers of the batches in a segment's first `end` bytes, by position.
pub(crate) struct HeaderReader<'a> {
    file: &'a Arc<dyn DiskFile>,
    end: u32,
    access: Access,
    buffer: &'a mut [u8],
    /// File position of the buffer's first byte.
    held_from: u32,
    /// Number of valid bytes in the buffer.
    held: usize,
    /// The last batch was so large that filling the whole buffer would not reach the next header.
    is_sparse: bool,
}

impl<'a> HeaderReader<'a> {
    /// Creates a reader. `buffer` must have at least 64 bytes.
    pub(crate) fn new(file: &'a Arc<dyn DiskFile>, end: u32, access: Access, buffer: &'a mut [u8]) -> Self {
        assert!(buffer.len() >= HEADER_READ_SIZE, "buffer must fit a header");
        Self { file, end, access, buffer, held_from: 0, held: 0, is_sparse: false }
    }

    pub(crate) const fn file(&self) -> &'a Arc<dyn DiskFile> {
        self.file
    }

    /// Returns the position at which the batches end.
    pub(crate) const fn end(&self) -> u32 {
        self.end
    }

    /// Reads the header of the batch at `position`, which must be before the end. Returns `Ok(Err)` if the
    /// batch is invalid or incomplete.
    pub(crate) fn at(&mut self, position: u32) -> Result<Result<AnyHeader, BatchError>, ReadFault> {
        let left = (self.end - position) as usize;
        let bytes = self.bytes_at(position, left)?;
        let header = match AnyHeader::parse(bytes) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error)),
        };

        let needed = header.size_bytes();
        self.is_sparse = needed > self.buffer.len() / 2;

        if needed > left {
            return Ok(Err(BatchError::Incomplete { needed, available: left }));
        }
        Ok(Ok(header))
    }

    /// Returns the whole batch at `position` if it fits the buffer.
    pub(crate) fn whole(&mut self, position: u32, size: usize) -> Result<Option<&[u8]>, ReadFault> {
        let is_held = position >= self.held_from && (position - self.held_from) as usize + size <= self.held;
        if !is_held {
            if size > self.buffer.len() {
                return Ok(None);
            }
            self.fill(position, self.buffer.len())?;
        }

        let at = (position - self.held_from) as usize;
        Ok(self.buffer[..self.held].get(at..at + size))
    }

    /// Reads up to `size` bytes at `position` into the buffer.
    fn fill(&mut self, position: u32, size: usize) -> Result<(), ReadFault> {
        let size = size.min((self.end - position) as usize);

        // If the read fails, it may have overwritten a part of the buffer, which must then count as empty.
        self.held = 0;
        self.held = read_at(self.file, self.access, &mut self.buffer[..size], u64::from(position))?;
        self.held_from = position;
        Ok(())
    }

    /// Returns the buffered bytes from `position` on. Reads from the file first, unless the buffer has a
    /// whole header there, or all of the `left` bytes before the end.
    fn bytes_at(&mut self, position: u32, left: usize) -> Result<&[u8], ReadFault> {
        let needed = left.min(RECORD_BATCH_OVERHEAD);
        let held_at = position.checked_sub(self.held_from).map(|at| at as usize);
        let at = match held_at {
            Some(at) if at + needed <= self.held => at,
            _ => {
                let size = if self.is_sparse { HEADER_READ_SIZE } else { self.buffer.len() };
                self.fill(position, size)?;
                0
            }
        };
        Ok(&self.buffer[at..self.held])
    }
}

/// Defect of a batch in a segment file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BatchFault {
    #[error(transparent)]
    Framing(#[from] BatchError),
    #[error("crc {stored:#010x} does not match computed {computed:#010x}")]
    Crc { stored: u32, computed: u32 },
    #[error("expected an offset of at least {expected}, found {got}")]
    Order { expected: i64, got: i64 },
    #[error("its offset is beyond that of the next batch, {next} at position {position}")]
    Misplaced { next: i64, position: u32 },
    #[error("its offsets overlap those of the next batch, and either may be wrong up to position {position}")]
    Overlap { next: i64, position: u32, epoch: Option<i32> },
    #[error("its offsets overlap those of the last batch, and either may be wrong up to offset {end}")]
    OverlapAtEnd { end: i64, position: u32 },
    #[error("leader epoch {got} after {before}")]
    Epoch { before: i32, got: i32 },
    #[error("its leader epoch {got} is beyond that of the next batch, {next_epoch} at position {position}")]
    EpochAhead { got: i32, next_epoch: i32, next: i64, position: u32 },
    #[error("its leader epoch is above that of the next batch, and either may be wrong up to offset {next}")]
    EpochOrder { next: i64, position: u32 },
    #[error("its leader epoch is {got} instead of {expected}")]
    WrongEpoch { got: i32, expected: i32 },
    #[error("it starts at {base}, but the log ends at {end}")]
    Gap { end: i64, base: i64 },
    #[error("last offset {0} lies outside of the segment")]
    Range(i64),
}

/// Verifies the CRC of a batch whose header `reader` has read and which lies entirely within the file.
/// O(size), in chunks of the buffer's size.
pub(crate) fn check_crc(
    reader: &mut HeaderReader<'_>,
    position: u32,
    header: &AnyHeader,
    buffer: &mut [u8],
) -> Result<Result<(), BatchFault>, StorageError> {
    let file = reader.file;

    // A batch that fits the reader's buffer is checked there, which often needs no further read.
    if let AnyHeader::Current(header) = header
        && let Some(bytes) = reader.whole(position, header.size_bytes).map_err(ReadFault::into_storage)?
    {
        let stored = header.crc;
        let computed = crc32c(&bytes[ATTRIBUTES_OFFSET..]);
        return Ok(if stored == computed { Ok(()) } else { Err(BatchFault::Crc { stored, computed }) });
    }

    // A message of the legacy formats is read and checked as a whole.
    let AnyHeader::Current(header) = header else {
        let bytes = read_batch(file, position, header.size_bytes())?;
        return Ok(match LegacyView::first_of(&bytes) {
            Ok(view) => view.verify_crc().map_err(crc_fault),
            Err(error) => Err(error.into()),
        });
    };

    // Any other batch is checked in pieces, so that its size does not determine the memory that is used. The
    // CRC covers everything from the attributes on.
    let mut at = u64::from(position) + ATTRIBUTES_OFFSET as u64;
    let mut left = header.size_bytes - ATTRIBUTES_OFFSET;
    let mut computed = 0;
    while left > 0 {
        let size = left.min(buffer.len());
        let piece = &mut buffer[..size];
        read_exact_at(&**file, piece, at)?;
        computed = crc32c_append(computed, piece);
        at += piece.len() as u64;
        left -= piece.len();
    }

    let stored = header.crc;
    Ok(if stored == computed { Ok(()) } else { Err(BatchFault::Crc { stored, computed }) })
}

fn crc_fault(mismatch: ottla_protocol::record::batch::CrcMismatch) -> BatchFault {
    BatchFault::Crc { stored: mismatch.stored, computed: mismatch.computed }
}

/// Reads a batch that lies entirely within the file.
pub(crate) fn read_batch(
    file: &Arc<dyn DiskFile>,
    position: u32,
    size: usize,
) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; size];
    read_exact_at(&**file, &mut bytes, u64::from(position))?;
    Ok(bytes)
}

/// Reads the transaction marker of a producer's control batch. Returns `None` if compaction has emptied the
/// batch or it holds another control record.
pub(crate) fn read_marker(
    file: &Arc<dyn DiskFile>,
    position: u32,
    header: &BatchHeader,
) -> Result<Option<EndTransactionMarker>, StorageError> {
    if !holds_marker(header) {
        return Ok(None);
    }

    let bytes = read_batch(file, position, header.size_bytes)?;
    Ok(BatchView::first_of(&bytes).ok().and_then(|batch| parse_marker(header, batch.records_bytes())))
}

/// Returns `true` if a batch may hold a transaction marker.
pub(crate) fn holds_marker(header: &BatchHeader) -> bool {
    header.attributes.is_control() && header.has_producer_id()
}

/// Parses the transaction marker in the records of a control batch.
pub(crate) fn parse_marker(header: &BatchHeader, records: &[u8]) -> Option<EndTransactionMarker> {
    let record = ottla_protocol::record::records(records, header.record_count).next()?.ok()?;
    EndTransactionMarker::from_record(record.key, record.value).ok().flatten()
}
