//! Distinguishes a torn tail from corruption, by searching for valid batches after an invalid one.
//!
//! A crash may lose any unsynced block, which then reads as zeros, so valid batches can follow a hole. A hole
//! above the recovery point is not corruption, because its data was never reported as durable. Source:
//! "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), on distinguishing the two.

use std::sync::Arc;

use ottla_protocol::record::BatchView;
use ottla_protocol::record::header::{
    ATTRIBUTES_OFFSET, HEADER_SIZE_UP_TO_MAGIC, LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, MAGIC_V2,
    RECORD_BATCH_OVERHEAD,
};
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use crate::batch_scanner::CHUNK_SIZE;
use crate::error::StorageError;
use crate::io::DiskFile;
use crate::segment::is_in_range;

/// Size in bytes of the unit that a disk writes atomically.
const SECTOR: u64 = 512;

/// Minimum number of zeros that count as a hole at the end of a file. A record without headers ends with a
/// single zero.
const HOLE_AT_END_MIN: usize = 2;

/// The first valid batch after an invalid one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextValidBatch {
    pub position: u32,
    pub base_offset: Offset,
}

/// A search for valid batches in the rest of a segment.
pub(crate) struct Search<'a> {
    pub file: &'a Arc<dyn DiskFile>,
    pub segment: Offset,
    /// Size of the file in bytes.
    pub size: u32,
    /// Position of the invalid batch.
    pub from: u32,
    /// The offset that the invalid batch should start with.
    pub expected: Offset,
    /// The invalid batch's length extends past the end of the file. All remaining bytes may then be its
    /// records, so a batch found there counts only if it ends the file or another valid batch follows.
    pub reaches_beyond: bool,
}

impl Search<'_> {
    /// Returns the first valid batch after the invalid one. Usually O(remaining bytes).
    pub(crate) fn run(&self) -> Result<Option<NextValidBatch>, StorageError> {
        let left = self.size - self.from;
        // Batch headers forged inside records could otherwise force a CRC over the rest of the file at every
        // byte.
        let mut crc_budget = 4 * u64::from(left) + (1 << 20);
        let mut chunk = vec![0; CHUNK_SIZE];
        let mut at = self.from + 1;
        while u64::from(at) + RECORD_BATCH_OVERHEAD as u64 <= u64::from(self.size) {
            let held = self.file.read_at(&mut chunk, u64::from(at))?;
            if held < RECORD_BATCH_OVERHEAD {
                break;
            }
            let starts = held - RECORD_BATCH_OVERHEAD + 1;
            for start in 0..starts {
                if !self.is_candidate(&chunk[start..held], at + start as u32) {
                    continue;
                }
                if let Some(next_valid) = self.check(at + start as u32, &mut crc_budget)? {
                    return Ok(Some(next_valid));
                }
            }
            at += starts as u32;
        }
        Ok(None)
    }

    /// Returns `true` if `bytes` could start with a batch header. This check is cheap.
    fn is_candidate(&self, bytes: &[u8], position: u32) -> bool {
        if bytes[MAGIC_OFFSET] != MAGIC_V2 as u8 || bytes[ATTRIBUTES_OFFSET] != 0 {
            return false;
        }
        let length = i32::from_be_bytes(bytes[LENGTH_OFFSET..LOG_OVERHEAD].try_into().expect("4 bytes"));
        let end = i64::from(position) + LOG_OVERHEAD as i64 + i64::from(length);
        if length < (RECORD_BATCH_OVERHEAD - LOG_OVERHEAD) as i32 || end > i64::from(self.size) {
            return false;
        }
        let base_offset = Offset(i64::from_be_bytes(bytes[..8].try_into().expect("8 bytes")));
        base_offset >= self.expected && is_in_range(self.segment, base_offset)
    }

    fn check(&self, position: u32, crc_budget: &mut u64) -> Result<Option<NextValidBatch>, StorageError> {
        let Some((base_offset, end)) = self.valid_batch(position, crc_budget)? else { return Ok(None) };
        let next_valid = NextValidBatch { position, base_offset };
        if !self.reaches_beyond || end == self.size {
            return Ok(Some(next_valid));
        }
        let next = self.valid_batch(end, crc_budget)?;
        Ok(next.is_some_and(|(next, _)| next > base_offset).then_some(next_valid))
    }

    /// Returns the base offset and end position of the batch at `position` if it is valid. Once the budget is
    /// spent, every candidate counts as valid, because failing to open is safer than truncating good data.
    fn valid_batch(
        &self,
        position: u32,
        crc_budget: &mut u64,
    ) -> Result<Option<(Offset, u32)>, StorageError> {
        let mut head = [0; RECORD_BATCH_OVERHEAD];
        let held = self.file.read_at(&mut head, u64::from(position))?;
        if held < HEADER_SIZE_UP_TO_MAGIC {
            return Ok(None);
        }
        let Ok(AnyHeader::Current(header)) = AnyHeader::parse(&head[..held]) else { return Ok(None) };
        let end = u64::from(position) + header.size_bytes as u64;
        if end > u64::from(self.size) {
            return Ok(None);
        }
        let found = Some((header.base_offset, end as u32));
        let Some(rest) = crc_budget.checked_sub(header.size_bytes as u64) else { return Ok(found) };
        *crc_budget = rest;
        let mut bytes = vec![0; header.size_bytes];
        let held = self.file.read_at(&mut bytes, u64::from(position))?;
        let batch = BatchView::first_of(&bytes[..held]);
        Ok(if batch.is_ok_and(|batch| batch.verify_crc().is_ok()) { found } else { None })
    }
}

/// Returns `true` if the bytes `from..to` contain a hole: a sector, or its part after `from`, that reads as
/// zeros. `from` is the position of a batch that should have the base offset `expected`. The hole may extend
/// slightly past `to`, because a batch still looks valid if only its base offset, which the CRC does not
/// cover, was zeroed.
pub(crate) fn is_lost_write(
    file: &Arc<dyn DiskFile>,
    (from, to): (u32, u32),
    expected: Offset,
) -> Result<bool, StorageError> {
    // A batch begins with the leading zeros of its base offset, so only a longer run is a hole.
    let hole_at_start_min = (expected.0.leading_zeros() as usize / 8 + 1).min(size_of::<Offset>());
    let mut start = u64::from(from);
    let to = u64::from(to);
    let mut sector = [0; SECTOR as usize];
    while start < to {
        let end = (start / SECTOR + 1) * SECTOR;
        let part = &mut sector[..(end - start) as usize];
        let held = file.read_at(part, start)?;
        let least = if start % SECTOR == 0 { HOLE_AT_END_MIN } else { hole_at_start_min };
        if held >= least && part[..held].iter().all(|byte| *byte == 0) {
            return Ok(true);
        }
        start = end;
    }
    Ok(false)
}
