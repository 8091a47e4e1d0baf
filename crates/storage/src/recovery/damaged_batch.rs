//! An invalid batch whose size is known, and the evidence that its CRC gives of the damage.
//!
//! The length field may be wrong, and the next bytes that look like a batch may be part of a value. So the
//! size is the one for which the CRC matches, if there is any.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::record::header::{
    ATTRIBUTES_OFFSET, LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, MAGIC_V2, RECORD_BATCH_OVERHEAD,
};
use ottla_protocol::record::{BatchHeader, BatchView};

use crate::batch_scanner::read_batch;
use crate::error::StorageError;
use crate::io::DiskFile;

/// Size in bytes of the unit that a disk writes atomically.
pub(super) const SECTOR: u64 = 512;

/// Maximum size in bytes of a batch that is read into memory.
const BATCH_SIZE_MAX: usize = 128 << 20;

/// Maximum length in bytes that is tried only because it is one bit away from the length field.
const GUESSED_LENGTH_MAX: u32 = 4 << 20;

/// Maximum size in bytes of a batch whose CRC can rule out a lost sector. Other damage has the CRC of one
/// flipped bit by chance: at this size in 1 of 8,192 cases, and more often in a larger batch.
const CONCLUSIVE_SIZE_MAX: usize = 64 << 10;

/// The polynomial of CRC-32C, with the lowest bit first.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// An invalid batch of the current format, all of whose bytes are in the file.
pub(crate) struct DamagedBatch {
    pub header: BatchHeader,
    position: u32,
    /// The bytes of the file, with the length and the magic corrected.
    bytes: Vec<u8>,
    /// The bits in which the stored CRC differs from the computed one.
    syndrome: u32,
}

impl DamagedBatch {
    /// Returns the batch at the start of `rest`, the remaining positions of `file`, if its CRC matches for a
    /// likely length. `likely_end` is the position of the next bytes that form a batch, or the end of the
    /// file.
    pub(super) fn with_valid_crc(
        file: &Arc<dyn DiskFile>,
        rest: &Range<u32>,
        likely_end: u32,
    ) -> Result<Option<Self>, StorageError> {
        let mut field = [0; size_of::<u32>()];
        file.read_at(&mut field, u64::from(rest.start) + LENGTH_OFFSET as u64)?;
        let declared = u32::from_be_bytes(field);

        // Try the length field as it is, then the distance to the next batch, and then each length that
        // differs from the field in one bit.
        let likely = (likely_end - rest.start).saturating_sub(LOG_OVERHEAD as u32);
        let guesses =
            (0..u32::BITS).map(|bit| declared ^ (1 << bit)).filter(|length| *length <= GUESSED_LENGTH_MAX);
        for length in [declared, likely].into_iter().chain(guesses) {
            let Some(batch) = Self::read(file, rest, length as usize + LOG_OVERHEAD)? else { continue };

            // A producer can give a prefix of its batch the same CRC, but not the same number of records.
            if batch.has_valid_crc()
                && (batch.header.attributes.is_compressed() || has_whole_records(&batch.bytes))
            {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Reads the first `size` bytes of `rest` as a batch. Returns `None` if no batch can have that size.
    pub(super) fn read(
        file: &Arc<dyn DiskFile>,
        rest: &Range<u32>,
        size: usize,
    ) -> Result<Option<Self>, StorageError> {
        if !(RECORD_BATCH_OVERHEAD..=rest.len().min(BATCH_SIZE_MAX)).contains(&size) {
            return Ok(None);
        }

        let mut bytes = read_batch(file, rest.start, size)?;
        bytes[LENGTH_OFFSET..LOG_OVERHEAD].copy_from_slice(&((size - LOG_OVERHEAD) as u32).to_be_bytes());
        bytes[MAGIC_OFFSET] = MAGIC_V2 as u8;

        let header = BatchHeader::parse(&bytes).expect("the length and the magic are valid");
        let syndrome = header.crc ^ crc32c(&bytes[ATTRIBUTES_OFFSET..]);
        Ok(Some(Self { header, position: rest.start, bytes, syndrome }))
    }

    /// Returns the position after the batch.
    pub(crate) const fn end(&self) -> u32 {
        self.position + self.bytes.len() as u32
    }

    /// Returns `true` if the damage is in a field that the CRC does not cover.
    pub(crate) const fn has_valid_crc(&self) -> bool {
        self.syndrome == 0
    }

    /// Returns `true` if the CRC matches, or would with one bit flipped. O(size).
    pub(crate) fn is_within_one_bit(&self) -> bool {
        self.has_valid_crc() || self.flipped_bit().is_some()
    }

    /// Returns the number of offsets that the batch had, or `None` if the damage may have changed it.
    pub(crate) fn offset_count(&self) -> Option<i64> {
        let flipped_bit = self.flipped_bit();
        let header = match flipped_bit {
            Some(bit) => BatchHeader::parse(&self.with_bit_flipped(bit)).ok()?,
            None => self.header,
        };

        let count = i64::from(header.last_offset_delta) + 1;
        let is_confirmed =
            self.has_valid_crc() || flipped_bit.is_some() || count == i64::from(header.record_count);
        (is_confirmed && count > 0).then_some(count)
    }

    /// Returns `true` if one flipped bit explains the wrong CRC, and a lost sector does not. Any sector of
    /// zeros is then part of a record.
    pub(super) fn has_only_flipped_bit(&self) -> bool {
        if self.bytes.len() > CONCLUSIVE_SIZE_MAX {
            return false;
        }
        let Some(bit) = self.flipped_bit() else { return false };

        // The loss of a sector that had a single bit set looks the same.
        let index = bit / 8;
        let index_in_sector = (self.position as usize + index) % SECTOR as usize;
        let sector_start = index.saturating_sub(index_in_sector);
        let sector_end = (index + SECTOR as usize - index_in_sector).min(self.bytes.len());
        if self.bytes[sector_start..sector_end].iter().all(|byte| *byte == 0) {
            return false;
        }

        has_whole_records(&self.with_bit_flipped(bit))
    }

    /// Returns the index of the one bit of the batch whose flip would make the CRC match. O(size).
    fn flipped_bit(&self) -> Option<usize> {
        // The stored CRC is big-endian, and ends before the attributes.
        if self.syndrome.is_power_of_two() {
            let bit = self.syndrome.trailing_zeros() as usize;
            return Some((ATTRIBUTES_OFFSET - 1 - bit / 8) * 8 + bit % 8);
        }

        // A CRC is linear, so the change that a bit causes depends only on its distance from the end.
        let mut change: u32 = 1;
        for bit in (ATTRIBUTES_OFFSET * 8..self.bytes.len() * 8).rev() {
            change = if change & 1 == 0 { change >> 1 } else { (change >> 1) ^ POLYNOMIAL };
            if change == self.syndrome {
                return Some(bit);
            }
        }
        None
    }

    fn with_bit_flipped(&self, bit: usize) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    }
}

/// Returns `true` if the batch in `bytes` is not compressed, and consists of the records that it declares.
fn has_whole_records(bytes: &[u8]) -> bool {
    let Ok(batch) = BatchView::first_of(bytes) else { return false };
    !batch.header().attributes.is_compressed() && batch.records().all(|record| record.is_ok())
}
