//! Fully verified reading of a closed segment for compaction. Rewritten batches get a new CRC, so any
//! corruption missed here would look valid afterwards.

use ottla_protocol::record::batch::BatchError;
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::{BatchView, header::HEADER_SIZE_UP_TO_MAGIC};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::CleanError;
use crate::batch_scanner::{Access, BatchFault, HEADER_READ_SIZE, HeaderReader};
use crate::io::read_exact_at;
use crate::log::{BatchBounds, EpochCheck, batch_epoch};
use crate::segment::is_in_range;

/// An immutable segment to compact, as of the time the round was planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub base_offset: Offset,
    /// Base offset of the next segment.
    pub end_offset: Offset,
    /// Size of its batches, in bytes.
    pub size: u32,
}

/// A complete, verified batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum Batch<'a> {
    Current(BatchView<'a>),
    Legacy(LegacyView<'a>),
}

impl<'a> Batch<'a> {
    pub(super) fn header(&self) -> AnyHeader {
        match self {
            Self::Current(batch) => AnyHeader::Current(*batch.header()),
            Self::Legacy(batch) => AnyHeader::Legacy(*batch.header()),
        }
    }

    pub(super) const fn bytes(&self) -> &'a [u8] {
        match self {
            Self::Current(batch) => batch.bytes(),
            Self::Legacy(batch) => batch.bytes(),
        }
    }
}

/// Reads a segment's batches in order.
#[derive(Debug)]
pub(super) struct BatchReader {
    source: Source,
    /// The segment's file, and the evidence for its leader epochs.
    epoch_check: EpochCheck,
    buffer: Vec<u8>,
    /// File position of the buffer's first byte.
    held_from: u32,
    /// Number of valid bytes in the buffer.
    held: usize,
    /// File position of the next batch.
    position: u32,
    /// Lowest valid offset of the next batch.
    expected: Offset,
    /// Leader epoch of the previous batch.
    epoch: Option<LeaderEpoch>,
}

impl BatchReader {
    /// Creates a reader of the file of `epoch_check` that reads `buffer_size` bytes at a time.
    pub(super) fn new(source: Source, epoch_check: EpochCheck, buffer_size: usize) -> Self {
        let buffer = vec![0; buffer_size.min(source.size as usize).max(HEADER_SIZE_UP_TO_MAGIC)];
        let expected = source.base_offset;
        Self { source, epoch_check, buffer, held_from: 0, held: 0, position: 0, expected, epoch: None }
    }

    /// Returns the next batch, or `None` at the end of the segment. Errors: the disk fails, or the batch is
    /// corrupt.
    pub(super) fn next(&mut self) -> Result<Option<Batch<'_>>, CleanError> {
        let left = (self.source.size - self.position) as usize;
        if left == 0 {
            return Ok(None);
        }

        // The batch's length is checked against the rest of the segment before it sizes the buffer.
        self.fill_buffer(left.min(HEADER_SIZE_UP_TO_MAGIC))?;
        let size = match self.head_size() {
            Ok(size) if size <= left => size,
            Ok(needed) => {
                return Err(self.corruption_error(&BatchError::Incomplete { needed, available: left }.into()));
            }
            Err(error) => return Err(self.corruption_error(&error.into())),
        };

        self.fill_buffer(size)?;
        let header = self.check(size).map_err(|fault| self.corruption_error(&fault))?;
        self.check_epoch(&header)?;

        let at = (self.position - self.held_from) as usize;
        let bytes = &self.buffer[at..at + size];
        let batch = match BatchView::first_of(bytes) {
            Ok(batch) => Batch::Current(batch),
            Err(_) => Batch::Legacy(LegacyView::first_of(bytes).expect("the batch was validated")),
        };

        self.position += size as u32;
        self.expected = header.next_offset();
        self.epoch = Some(batch_epoch(&header));
        Ok(Some(batch))
    }

    /// Returns a corruption error for the batch of `size` bytes that ends at the current position.
    pub(super) fn corruption_before(&self, size: usize, reason: &dyn std::fmt::Display) -> CleanError {
        CleanError::Corrupt {
            path: self.epoch_check.file.path().to_path_buf(),
            position: u64::from(self.position) - size as u64,
            reason: reason.to_string(),
        }
    }

    fn corruption_error(&self, fault: &BatchFault) -> CleanError {
        self.corruption_before(0, fault)
    }

    /// Returns the size of the next batch, whose first bytes must be buffered.
    fn head_size(&self) -> Result<usize, BatchError> {
        let at = (self.position - self.held_from) as usize;
        ottla_protocol::record::batch::BatchPeek::parse(&self.buffer[at..self.held])
            .map(|peek| peek.size_bytes)
    }

    /// Verifies the CRC and the offsets of the next batch, whose `size` bytes must be buffered. Returns its
    /// header.
    fn check(&self, size: usize) -> Result<AnyHeader, BatchFault> {
        let at = (self.position - self.held_from) as usize;
        let bytes = &self.buffer[at..at + size];
        let header = AnyHeader::parse(bytes)?;

        let crc = match header {
            AnyHeader::Current(_) => BatchView::first_of(bytes)?.verify_crc(),
            AnyHeader::Legacy(_) => LegacyView::first_of(bytes)?.verify_crc(),
        };
        crc.map_err(|crc| BatchFault::Crc { stored: crc.stored, computed: crc.computed })?;

        // The CRC does not cover the base offset. A compressed legacy message records only its last offset.
        let last_offset = header.last_offset();
        let base_offset = header.base_offset().unwrap_or(last_offset);
        if base_offset < self.expected || last_offset < base_offset {
            return Err(BatchFault::Order { expected: self.expected.0, got: base_offset.0 });
        }
        if last_offset >= self.source.end_offset || !is_in_range(self.source.base_offset, last_offset) {
            return Err(BatchFault::Range(last_offset.0));
        }
        Ok(header)
    }

    /// Verifies the leader epoch of the next batch, which has this `header`. The CRC does not cover the
    /// epoch, and a fetch would serve the cleaner's copy of the batch without a check.
    fn check_epoch(&self, header: &AnyHeader) -> Result<(), CleanError> {
        // The full check reads from the file again, so it is left to the batches that are in doubt.
        let epoch = Some(batch_epoch(header));
        let is_listed = epoch == self.epoch_check.epochs.epoch_at(header.last_offset());
        if epoch == self.epoch || (is_listed && epoch > self.epoch) {
            return Ok(());
        }

        let bounds = BatchBounds {
            base_offset: self.source.base_offset,
            expected: self.expected,
            end: self.source.end_offset,
            epoch: self.epoch,
            checks_crc: false,
        };
        let mut buffer = [0; HEADER_READ_SIZE];
        let mut reader =
            HeaderReader::new(&self.epoch_check.file, self.source.size, Access::Wait, &mut buffer);
        match self.epoch_check.check_batch(&mut reader, self.position, &bounds, &mut [])? {
            Ok(_) => Ok(()),
            Err(fault) => Err(self.corruption_error(&fault)),
        }
    }

    /// Buffers `size` bytes from the current position. The file must contain them.
    fn fill_buffer(&mut self, size: usize) -> Result<(), CleanError> {
        let at = (self.position - self.held_from) as usize;
        if at + size <= self.held {
            return Ok(());
        }

        if size > self.buffer.len() {
            // The size is bounded by the file, because a larger batch length was rejected.
            self.buffer.resize(size, 0);
        }

        self.held = 0;
        self.held_from = self.position;
        let size = self.buffer.len().min((self.source.size - self.position) as usize);
        read_exact_at(&*self.epoch_check.file, &mut self.buffer[..size], u64::from(self.position))?;
        self.held = size;
        Ok(())
    }
}
