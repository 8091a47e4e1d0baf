//! Distinguishes a torn tail from corruption, by searching for valid batches after an invalid one.
//!
//! A crash may lose any unsynced block, which then reads as zeros, so valid batches can follow a hole. A hole
//! above the recovery point is not corruption, because its data was never reported as durable. Source:
//! "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018), on distinguishing the two.

use std::sync::Arc;

use ottla_protocol::record::header::{
    ATTRIBUTES_OFFSET, HEADER_SIZE_UP_TO_MAGIC, LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, MAGIC_V2,
    RECORD_BATCH_OVERHEAD,
};
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::{BatchHeader, BatchView};
use ottla_protocol::types::Offset;

use super::damaged_batch::{DamagedBatch, SECTOR};
use crate::batch_scanner::CHUNK_SIZE;
use crate::error::StorageError;
use crate::io::DiskFile;
use crate::segment::is_in_range;

/// Minimum size in bytes of a page of the page cache.
const PAGE_SIZE_MIN: u32 = 4096;
/// Maximum size in bytes of consecutive valid batches that count as misplaced. It is the largest sector.
const MISPLACED_SIZE_MAX: u32 = 4096;

/// The first valid batch after an invalid one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextValidBatch {
    pub position: u32,
    pub base_offset: Offset,
}

/// The offset and the extent of a batch that counts as valid.
#[derive(Clone, Copy)]
struct ValidBatch {
    base_offset: Offset,
    /// Position of the first byte after the batch.
    end: u32,
}

/// The extent of the invalid bytes that begin with an invalid batch.
pub(crate) struct Damage {
    /// The invalid batch, unless it is incomplete or its header is destroyed.
    pub batch: Option<DamagedBatch>,
    pub next_valid: Option<NextValidBatch>,
}

/// A search for valid batches in the rest of a segment.
pub(crate) struct Search<'a> {
    pub file: &'a Arc<dyn DiskFile>,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Size of the file in bytes.
    pub size: u32,
    /// Position of the invalid batch.
    pub from: u32,
    /// The offset that the invalid batch should start with.
    pub expected: Offset,
    /// The invalid batch may be unsynced. If it is incomplete, all remaining bytes are then its own.
    pub may_be_torn: bool,
}

impl Search<'_> {
    /// Returns the size of the invalid batch, and the first valid one after it. Usually O(remaining bytes).
    pub(crate) fn run(&self) -> Result<Damage, StorageError> {
        let header = self.plausible_header(self.from)?;
        let reaches_beyond = header.is_some_and(|header| self.reaches_beyond(self.from, &header));
        let found = self.try_each_position(self.from + 1, reaches_beyond)?;

        // Find the real size of the invalid batch, because its length field may be the damage. If no size
        // makes the CRC match, the declared one is used.
        let rest = self.from..self.size;
        let likely_end = found.map_or(self.size, |found| found.position);
        let batch = match (DamagedBatch::with_valid_crc(self.file, &rest, likely_end)?, header) {
            (None, Some(header)) => DamagedBatch::read(self.file, &rest, header.size_bytes)?,
            (batch, _) => batch,
        };

        // `found` may be a batch that a producer has sent as a value, so it is the last resort. If the
        // invalid batch's size is known, the search continues after that batch instead.
        let next_valid = match &batch {
            Some(batch) => match self.successor_after_zeros(batch)? {
                Some(successor) => Some(successor),
                None => self.follow_lengths(batch.end())?,
            },
            None if reaches_beyond && self.may_be_torn => None,
            None => found,
        };

        // A batch that begins exactly where the invalid one ends is in its place.
        let is_in_place =
            |next: &NextValidBatch| batch.as_ref().is_some_and(|batch| batch.end() == next.position);
        let next_valid = match next_valid {
            Some(next) if !is_in_place(&next) => Some(self.find_contradiction(next)?.unwrap_or(next)),
            other => other,
        };
        Ok(Damage { batch, next_valid })
    }

    /// Returns the batch after `damaged` if it only seems to have a zeroed base offset, because `damaged`
    /// ends with zeros. Its offset then continues that batch exactly.
    fn successor_after_zeros(&self, damaged: &DamagedBatch) -> Result<Option<NextValidBatch>, StorageError> {
        let position = damaged.end();
        if !self.may_have_zeroed_offset(position)? {
            return Ok(None);
        }

        let Some(count) = damaged.offset_count() else { return Ok(None) };
        let base_offset = self.expected.plus(count);
        let mut crc_budget = u64::MAX;
        let next = self.batch_with_valid_crc(position, &mut crc_budget)?;
        let continues = next.is_some_and(|next| next.base_offset == base_offset);
        Ok(continues.then_some(NextValidBatch { position, base_offset }))
    }

    /// Returns the batch at which the log resumes, if the valid batch at `from` is the first copy in a
    /// misplaced sector. That batch has this `base_offset`, and seems to follow a gap.
    pub(crate) fn find_originals(&self, base_offset: Offset) -> Result<Option<NextValidBatch>, StorageError> {
        // Any other copy follows a batch that the sector has damaged.
        if !u64::from(self.from).is_multiple_of(SECTOR) {
            return Ok(None);
        }

        let originals = self.follow_copies(NextValidBatch { position: self.from, base_offset })?;
        Ok(originals.filter(|originals| (self.expected..=base_offset).contains(&originals.base_offset)))
    }

    /// Follows the batches of a sector from `first` on, and returns the batch that contradicts them.
    ///
    /// This also runs on intact logs, whose values can look like anything. So only a CRC decides whether a
    /// batch is invalid, and no search enters a valid one.
    fn follow_copies(&self, first: NextValidBatch) -> Result<Option<NextValidBatch>, StorageError> {
        let mut crc_budget = u64::MAX;
        let Some(mut last) = self.batch_with_valid_crc(first.position, &mut crc_budget)? else {
            return Ok(None);
        };

        while last.end - first.position <= MISPLACED_SIZE_MAX && last.end < self.size {
            let Some(next) = self.batch_with_valid_crc(last.end, &mut crc_budget)? else {
                let Some(after) = self.find_contradiction(first)? else { return Ok(None) };
                return Ok(self.outlasts_batch_at(last.end, after)?.then_some(after));
            };
            if next.base_offset > last.base_offset {
                last = next;
                continue;
            }

            // A single batch that is out of order may have a wrong base offset itself.
            let following = self.batch_with_valid_crc(next.end, &mut crc_budget)?;
            let is_run = following.is_some_and(|following| {
                (next.base_offset.next()..=last.base_offset).contains(&following.base_offset)
            });
            return Ok(is_run.then_some(NextValidBatch { position: last.end, base_offset: next.base_offset }));
        }
        Ok(None)
    }

    /// Returns `true` if the valid batches from `after` on reach beyond the declared end of the invalid batch
    /// at `position`. They are then not part of its records, nor of an earlier batch's.
    fn outlasts_batch_at(&self, position: u32, after: NextValidBatch) -> Result<bool, StorageError> {
        let declared_size = self.plausible_header(position)?.map_or(0, |header| header.size_bytes as u32);
        let declared_end = position.saturating_add(declared_size);
        let limit = declared_end.max(after.position).saturating_add(1).min(self.size);
        let reached = self.last_valid_batch(after.position, limit)?;
        Ok(after.position > position && reached.is_some_and(|batch| batch.end > declared_end))
    }

    /// Returns the valid batch that shows `found` to be a copy in a misplaced sector, if there is one.
    ///
    /// For example, after invalid bytes come a batch at 90, more invalid bytes, and a batch at 12. If the log
    /// resumed at 90, it would pass over all intact batches from 12 to 90.
    fn find_contradiction(&self, found: NextValidBatch) -> Result<Option<NextValidBatch>, StorageError> {
        let limit = found.position.saturating_add(MISPLACED_SIZE_MAX).min(self.size);
        let Some(last_copy) = self.last_valid_batch(found.position, limit)? else { return Ok(None) };
        if last_copy.end >= limit {
            return Ok(None);
        }

        // A header after the copies is a copy too, which the sector's end has cut off. So the originals may
        // begin before its declared end.
        let after = self.try_each_position(last_copy.end + 1, false)?;
        let Some(after) = after.filter(|after| after.base_offset <= last_copy.base_offset) else {
            return Ok(None);
        };

        // Unlike the originals, batches inside a value of a torn batch do not reach that end.
        let declared_size =
            self.plausible_header(last_copy.end)?.map_or(0, |header| header.size_bytes as u32);
        let declared_end = last_copy.end.saturating_add(declared_size).min(self.size);
        let reached = self.last_valid_batch(after.position, declared_end)?;
        let is_in_value = reached.is_some_and(|batch| batch.end < declared_end);
        if is_in_value { Ok(None) } else { Ok(Some(after)) }
    }

    /// Returns the last of the consecutive valid batches that begin in `position..limit`.
    fn last_valid_batch(&self, mut position: u32, limit: u32) -> Result<Option<ValidBatch>, StorageError> {
        let mut crc_budget = u64::MAX;
        let mut last = None;
        while position < limit
            && let Some(batch) = self.valid_batch(position, &mut crc_budget)?
        {
            position = batch.end;
            last = Some(batch);
        }
        Ok(last)
    }

    /// Returns `true` if a lost write explains the unsynced `damage`, which ends at the position `end`. For
    /// `may_have_lost_writes`, see [`OpenContext`](crate::log::OpenContext).
    pub(crate) fn is_lost_write(
        &self,
        damage: &Damage,
        end: u32,
        may_have_lost_writes: bool,
    ) -> Result<bool, StorageError> {
        // Without a power loss, only a sync that failed just before the kill has lost anything. The writes of
        // a sync begin with a batch, and no page of them is lost in part.
        if !may_have_lost_writes {
            let page_end = (self.from + 1).next_multiple_of(PAGE_SIZE_MIN);
            let size = page_end.min(end).saturating_sub(self.from) as usize;
            let mut head = vec![0; size.max(HEADER_SIZE_UP_TO_MAGIC)];
            self.file.read_at(&mut head, self.from.into())?;
            return Ok(head.iter().all(|byte| *byte == 0));
        }

        // The CRC is no evidence for the first bytes of a batch.
        if self.has_hole_before(self.from + 1)? {
            return Ok(true);
        }
        if !self.has_hole_before(end)? {
            return Ok(false);
        }

        // There is a sector of zeros, but a record may contain zeros too. If the damage is exactly one batch,
        // its CRC can show that the zeros are its own.
        let Some(batch) = damage.batch.as_ref().filter(|batch| batch.end() == end) else { return Ok(true) };
        if batch.has_valid_crc() {
            return Ok(false);
        }

        // A wrong CRC that one flipped bit explains suggests corruption, but a lost sector can look like that
        // by chance. A power loss tears the last batch far more often than others, so that chance matters
        // most there. And truncating the last batch discards no valid one. So it always counts as a lost
        // write.
        Ok(damage.next_valid.is_none() || !batch.has_only_flipped_bit())
    }

    /// Returns `true` if the bytes from the invalid batch up to `end` contain a hole: a sector, or its part
    /// from that batch on, that reads as zeros. The hole may extend slightly past `end`, because a batch
    /// still looks valid if only its base offset, which the CRC does not cover, was zeroed.
    pub(crate) fn has_hole_before(&self, end: u32) -> Result<bool, StorageError> {
        // A batch begins with the leading zeros of its base offset, so only a longer run is a hole.
        let hole_at_start_min = (self.expected.0.leading_zeros() as usize / 8 + 1).min(size_of::<Offset>());

        let mut start = u64::from(self.from);
        let mut sector = [0; SECTOR as usize];
        while start < u64::from(end) {
            let sector_end = (start / SECTOR + 1) * SECTOR;
            let part = &mut sector[..(sector_end - start) as usize];
            let held = self.file.read_at(part, start)?;

            let least = if start % SECTOR == 0 { 1 } else { hole_at_start_min };
            if held >= least && part[..held].iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
            start = sector_end;
        }
        Ok(false)
    }

    /// Returns the first valid batch from `position` on, where a batch should begin.
    fn follow_lengths(&self, mut position: u32) -> Result<Option<NextValidBatch>, StorageError> {
        while let Some(header) = self.plausible_header(position)? {
            if self.reaches_beyond(position, &header) {
                return if self.may_be_torn { Ok(None) } else { self.try_each_position(position, true) };
            }

            let mut crc_budget = u64::MAX;
            if self.valid_batch(position, &mut crc_budget)?.is_some() {
                return Ok(Some(NextValidBatch { position, base_offset: header.base_offset }));
            }
            position += header.size_bytes as u32;
        }
        self.try_each_position(position, false)
    }

    /// Returns the header at `position`, if it has the current format and a possible base offset.
    fn plausible_header(&self, position: u32) -> Result<Option<BatchHeader>, StorageError> {
        let mut head = [0; RECORD_BATCH_OVERHEAD];
        let held = self.file.read_at(&mut head, position.into())?;
        let header = BatchHeader::parse(&head[..held]).ok();
        Ok(header.filter(|header| {
            header.base_offset >= self.expected && is_in_range(self.segment, header.base_offset)
        }))
    }

    const fn reaches_beyond(&self, position: u32, header: &BatchHeader) -> bool {
        position as usize + header.size_bytes > self.size as usize
    }

    /// Returns the first bytes from `at` on that form a valid batch. If they may be records of a batch that
    /// `reaches_beyond` the file, they count only if they end the file or another valid batch follows.
    fn try_each_position(
        &self,
        mut at: u32,
        reaches_beyond: bool,
    ) -> Result<Option<NextValidBatch>, StorageError> {
        let left = self.size - self.from;

        // Batch headers forged inside records could otherwise force a CRC over the rest of the file at every
        // byte.
        let mut crc_budget = 4 * u64::from(left) + (1 << 20);

        let mut chunk = vec![0; CHUNK_SIZE];
        while u64::from(at) + RECORD_BATCH_OVERHEAD as u64 <= u64::from(self.size) {
            let held = self.file.read_at(&mut chunk, u64::from(at))?;
            if held < RECORD_BATCH_OVERHEAD {
                break;
            }

            // Only positions with a whole header in the chunk are tried. The next chunk starts after them.
            let starts = held - RECORD_BATCH_OVERHEAD + 1;
            for start in 0..starts {
                if !self.is_candidate(&chunk[start..held], at + start as u32) {
                    continue;
                }
                if let Some(next_valid) = self.check(at + start as u32, reaches_beyond, &mut crc_budget)? {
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

    /// Returns the batch at `position` if it is valid, and meets the condition of
    /// [`Self::try_each_position`].
    fn check(
        &self,
        position: u32,
        reaches_beyond: bool,
        crc_budget: &mut u64,
    ) -> Result<Option<NextValidBatch>, StorageError> {
        let Some(batch) = self.valid_batch(position, crc_budget)? else { return Ok(None) };
        let next_valid = NextValidBatch { position, base_offset: batch.base_offset };
        if !reaches_beyond || batch.end == self.size {
            return Ok(Some(next_valid));
        }

        let following = self.valid_batch(batch.end, crc_budget)?;
        Ok(following.is_some_and(|following| following.base_offset > batch.base_offset).then_some(next_valid))
    }

    /// Returns `true` if a sector of zeros reaches into the lower half of the base offset at `position`.
    ///
    /// The CRC does not cover that offset. For example, the batch at offset 9 would look like a valid one at
    /// offset 0, and would take the place of the batches that the sector has destroyed.
    fn may_have_zeroed_offset(&self, position: u32) -> Result<bool, StorageError> {
        let position = u64::from(position);
        let start = position / SECTOR * SECTOR;
        let covered = (start + SECTOR - position) as usize;
        if !(size_of::<Offset>() / 2 + 1..LOG_OVERHEAD).contains(&covered) {
            return Ok(false);
        }

        let mut sector = [0; SECTOR as usize];
        self.file.read_at(&mut sector, start)?;
        Ok(sector.iter().all(|byte| *byte == 0))
    }

    /// Returns the batch at `position` if its CRC is valid, and its base offset may be too.
    fn valid_batch(&self, position: u32, crc_budget: &mut u64) -> Result<Option<ValidBatch>, StorageError> {
        if self.may_have_zeroed_offset(position)? {
            return Ok(None);
        }
        self.batch_with_valid_crc(position, crc_budget)
    }

    /// Returns the batch at `position` if its CRC is valid. `crc_budget` is the number of bytes whose CRC may
    /// still be computed. Once it is spent, every candidate counts as valid, because failing to open is safer
    /// than truncating good data.
    fn batch_with_valid_crc(
        &self,
        position: u32,
        crc_budget: &mut u64,
    ) -> Result<Option<ValidBatch>, StorageError> {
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

        let found = Some(ValidBatch { base_offset: header.base_offset, end: end as u32 });
        let Some(rest) = crc_budget.checked_sub(header.size_bytes as u64) else { return Ok(found) };
        *crc_budget = rest;

        let mut bytes = vec![0; header.size_bytes];
        let held = self.file.read_at(&mut bytes, u64::from(position))?;
        let batch = BatchView::first_of(&bytes[..held]);
        Ok(if batch.is_ok_and(|batch| batch.verify_crc().is_ok()) { found } else { None })
    }
}
