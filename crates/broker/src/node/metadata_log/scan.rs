//! The read-only scan of one segment of the metadata log, which continues after invalid bytes.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::record::header::{
    ATTRIBUTES_OFFSET, CRC_OFFSET, LENGTH_OFFSET, LOG_OVERHEAD, RECORD_BATCH_OVERHEAD,
};
use ottla_protocol::record::{BatchHeader, BatchView};
use ottla_protocol::types::{LeaderEpoch, Offset};
use ottla_replication::quorum::{ControlRecord, VoterSet};
use ottla_storage::StorageError;
use ottla_storage::io::DiskFile;

use super::batch::{self, BATCH_SIZE_MAX, BatchContent};

/// Minimum size of one read, in bytes.
const READ_SIZE: usize = 1 << 20;
/// The sizes in bytes that a batch can have.
const BATCH_SIZES: Range<usize> = RECORD_BATCH_OVERHEAD..2 * BATCH_SIZE_MAX;
/// Size in bytes of the unit that a disk writes atomically.
const SECTOR_SIZE: u64 = 512;

/// Consecutive batches of one epoch, with valid checksums.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) offsets: Range<Offset>,
    pub(super) epoch: LeaderEpoch,
    /// `true` if the first batch has a LeaderChange record.
    pub(super) starts_epoch: bool,
    pub(super) batch_count: usize,
    /// The last voters in these batches, with the offset of their batch.
    pub(super) voters: Option<(Offset, VoterSet)>,
}

impl Span {
    /// Returns `true` if `next` starts at this span's end, and must have the same epoch.
    pub(super) fn is_continued_by(&self, next: &Self) -> bool {
        self.offsets.end == next.offsets.start && !next.starts_epoch
    }
}

/// The content of a range of bytes.
#[derive(Debug)]
pub(super) enum Content {
    Batches(Span),
    /// Invalid bytes that have the size of a batch, or that a valid batch follows.
    Invalid,
    /// Bytes at the end of the file that are no complete batch.
    Incomplete,
}

/// A range of a segment's bytes.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) positions: Range<u64>,
    pub(super) content: Content,
}

/// A buffered reader of a segment. The file may grow or shrink meanwhile.
pub(super) struct SegmentReader {
    file: Arc<dyn DiskFile>,
    size: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
}

impl SegmentReader {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Result<Self, StorageError> {
        Ok(Self { size: file.len()?, file, buffer: Vec::new(), buffer_position: 0 })
    }

    /// Divides the whole file into pieces. A batch with the base offset `split_at` starts a new one.
    pub(super) fn pieces(&mut self, split_at: Offset) -> Result<Vec<Piece>, StorageError> {
        let mut pieces: Vec<Piece> = Vec::new();
        let mut position = 0;
        while position < self.size {
            let mut piece = match self.valid_batch(position)? {
                Some(piece) => piece,
                None => self.invalid_bytes(position)?,
            };
            position = piece.positions.end;

            // A batch that continues the previous span is merged into it.
            if let Some(Piece { positions, content: Content::Batches(span) }) = pieces.last_mut()
                && let Content::Batches(next) = &mut piece.content
                && span.is_continued_by(next)
                && span.epoch == next.epoch
                && next.offsets.start != split_at
            {
                positions.end = position;
                span.offsets.end = next.offsets.end;
                span.batch_count += 1;
                span.voters = next.voters.take().or(span.voters.take());
            } else {
                pieces.push(piece);
            }
        }
        Ok(pieces)
    }

    /// Returns `true` if a sector of `positions` reads as never written. A batch with the base offset
    /// `expected` should start there.
    pub(super) fn has_unwritten_sector(
        &mut self,
        positions: &Range<u64>,
        expected: Offset,
    ) -> Result<bool, StorageError> {
        let mut position = positions.start;
        while position < positions.end {
            let size = SECTOR_SIZE - position % SECTOR_SIZE;
            let bytes = self.read(position, size as usize)?;

            // Zeros can be correct at the very start. For example, a batch that starts 3 bytes before the end
            // of a sector has only the leading zeros of its base offset there.
            let is_as_written = position == positions.start && expected.0.to_be_bytes().starts_with(bytes);
            if !is_as_written && bytes.iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
            position += size;
        }
        Ok(false)
    }

    /// Returns the batch at `position`, if it is complete and has a valid checksum.
    fn valid_batch(&mut self, position: u64) -> Result<Option<Piece>, StorageError> {
        let Some(header) = self.header(position)? else { return Ok(None) };
        let file = Arc::clone(&self.file);
        let Ok(view) = BatchView::first_of(self.read(position, header.size_bytes)?) else { return Ok(None) };
        if view.verify_crc().is_err() {
            return Ok(None);
        }

        let mut span = Span {
            offsets: header.base_offset..header.next_offset(),
            epoch: header.leader_epoch,
            starts_epoch: false,
            batch_count: 1,
            voters: None,
        };

        // Control records show where an epoch begins, and who the voters are.
        if header.attributes.is_control() {
            match batch::content(&view, file.path()) {
                Ok(BatchContent::Control(records)) => {
                    for record in &records {
                        span.starts_epoch |= matches!(record, ControlRecord::LeaderChange(_));
                        if let ControlRecord::Voters(voters) = record {
                            span.voters = Some((header.base_offset, VoterSet::from_record(voters)));
                        }
                    }
                }
                // The batch is intact, but from a newer version. No repair may remove it.
                _ => return Err(StorageError::invalid_data(file.path(), "unknown control record")),
            }
        }

        let positions = position..position + header.size_bytes as u64;
        Ok(Some(Piece { positions, content: Content::Batches(span) }))
    }

    /// Returns the header at `position`, if it can be that of a metadata batch.
    fn header(&mut self, position: u64) -> Result<Option<BatchHeader>, StorageError> {
        let header = BatchHeader::parse(self.read(position, RECORD_BATCH_OVERHEAD)?).ok();
        Ok(header.filter(|header| BATCH_SIZES.contains(&header.size_bytes)))
    }

    /// Returns the extent of the invalid bytes at `position`.
    fn invalid_bytes(&mut self, position: u64) -> Result<Piece, StorageError> {
        Ok(match self.end_of_invalid_batch(position)? {
            Some(end) => Piece { positions: position..end, content: Content::Invalid },
            None => Piece { positions: position..self.size, content: Content::Incomplete },
        })
    }

    /// Returns the position at which the invalid batch at `position` ends, or `None` if it extends to the end
    /// of the file.
    fn end_of_invalid_batch(&mut self, position: u64) -> Result<Option<u64>, StorageError> {
        if let Some(size) = self.size_by_checksum(position)? {
            return Ok(Some(position + size as u64));
        }

        // A record can hold bytes that look like a batch. So a plausible length in the header is preferred to
        // a search.
        if let Some(header) = self.header(position)? {
            let end = position + header.size_bytes as u64;
            return Ok((end <= self.size).then_some(end));
        }

        // Search for the next valid batch. Metadata batches have no producer id, which rules out most
        // positions before a checksum is computed.
        for candidate in position + 1..self.size {
            let may_be_batch = self.header(candidate)?.is_some_and(|header| header.producer_id.0 == -1);
            if may_be_batch && self.valid_batch(candidate)?.is_some() {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    /// Returns the size of the batch at `position`, if only its magic or one bit of its length is wrong. The
    /// checksum covers neither field, so it matches once the right length is tried. Without this, a length
    /// that has grown beyond the end of the file would look like a torn write.
    fn size_by_checksum(&mut self, position: u64) -> Result<Option<usize>, StorageError> {
        let bytes = self.read(position, RECORD_BATCH_OVERHEAD)?;
        let field = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let (Some(length), Some(crc)) = (field(LENGTH_OFFSET), field(CRC_OFFSET)) else { return Ok(None) };

        let lengths = (0..u32::BITS).map(|bit| length ^ (1 << bit)).chain([length]);
        let sizes = lengths.map(|length| (length as usize).saturating_add(LOG_OVERHEAD));
        for size in sizes.filter(|size| BATCH_SIZES.contains(size)) {
            let bytes = self.read(position, size)?;
            if bytes.len() == size && crc32c(&bytes[ATTRIBUTES_OFFSET..]) == crc {
                return Ok(Some(size));
            }
        }
        Ok(None)
    }

    /// Returns `size` bytes from `position` on, or fewer at the end of the file.
    fn read(&mut self, position: u64, size: usize) -> Result<&[u8], StorageError> {
        let remaining = self.size.saturating_sub(position) as usize;
        let size = size.min(remaining);
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || position + size as u64 > buffer_end {
            let wanted = size.max(READ_SIZE).min(remaining);
            self.buffer = vec![0; wanted];
            let read = self.file.read_at(&mut self.buffer, position)?;
            self.buffer.truncate(read);
            self.buffer_position = position;

            // The file has shrunk since it was opened.
            if read < wanted {
                self.size = position + read as u64;
            }
        }

        let bytes = &self.buffer[(position - self.buffer_position) as usize..];
        Ok(&bytes[..size.min(bytes.len())])
    }
}
