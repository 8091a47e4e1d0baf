//! Verification on read: data that comes from the disk is verified before any reader receives it.
//!
//! Data that this process wrote is trusted while it stays in the page cache. Older data, and data that was
//! evicted, is verified by a [`ColdRead`] on another thread. It checks each batch's CRC, and checks the
//! fields outside the CRC against the neighboring batches. Each segment tracks its verified ranges:
//!
//! ```text
//! segment  ├──────────┤ verified ├──────────┤ written by this process ─┤ evicted ├── written ──►
//!                     └ grows as a reader advances
//! ```
//!
//! The kernel occasionally evicts single pages even when memory is plentiful, so only the data near an
//! evicted page is verified again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::types::{LeaderEpoch, Offset};

use super::epoch_check::EpochCheck;
use super::overlap::{SegmentEnd, locate_corruption};
use super::read::{ColdRead, Region};
use super::recover::{BadBatch, BatchBounds, Previous};
use super::{KeptRange, Log};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, SCAN_SIZE};
use crate::error::StorageError;
use crate::io::DiskFile;
use crate::layout::{FileKind, FileName};
use crate::segment::Segment;

/// Minimum number of bytes verified at once, so that a sequential reader finds the next batches verified.
const VERIFY_SIZE_MIN: u32 = 1 << 20;

/// Maximum size in bytes of a segment that is verified inline. This size takes about 20 µs.
const INLINE_SIZE_MAX: u32 = 128 << 10;

/// Number of bytes before a page cache miss that are no longer trusted, because the first missing page may
/// start there.
const MARGIN_BEFORE_MISS: u32 = 64 << 10;
/// Number of bytes after a miss that are no longer trusted. A verification that starts at the miss may read
/// this far, and leave the last bytes unverified.
const MARGIN_AFTER_MISS: u32 = VERIFY_SIZE_MIN + SCAN_SIZE as u32;
/// Maximum number of verified ranges per segment. The most recently extended ones are kept.
const RANGES_MAX: usize = 16;

/// A verified byte range of a segment.
#[derive(Clone, Copy, Debug)]
struct VerifiedRange {
    /// Start and end position.
    from: u32,
    to: u32,
    /// State for resuming verification at `to`, or `None` if the range does not end at a batch boundary.
    next: Option<Next>,
}

/// Constraints that a batch places on the next one.
#[derive(Clone, Copy, Debug)]
struct Next {
    /// The offset after the batch.
    offset: Offset,
    /// The batch's leader epoch.
    epoch: Option<LeaderEpoch>,
}

impl VerifiedRange {
    fn holds(&self, position: u32) -> bool {
        (self.from..self.to).contains(&position)
    }
}

/// The verified ranges of a segment, excluding the tail that this process wrote. Shared with the reads that
/// extend them.
#[derive(Debug, Default)]
pub(crate) struct VerifiedRanges {
    ranges: Mutex<Vec<VerifiedRange>>,
    /// Set by a job that has found a corrupt batch.
    has_failed: AtomicBool,
}

impl VerifiedRanges {
    fn ranges(&self) -> MutexGuard<'_, Vec<VerifiedRange>> {
        self.ranges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn range_at(&self, position: u32) -> Option<VerifiedRange> {
        self.ranges().iter().find(|range| range.holds(position)).copied()
    }

    /// Adds a range, merging it with the ranges that it touches.
    fn add(&self, mut range: VerifiedRange) {
        if range.from >= range.to {
            return;
        }

        let mut known = self.ranges();
        known.retain(|other| {
            let is_apart = other.to < range.from || range.to < other.from;
            if !is_apart {
                range.from = range.from.min(other.from);
                if other.to > range.to {
                    range.to = other.to;
                    range.next = other.next;
                }
            }
            is_apart
        });

        known.push(range);
        if known.len() > RANGES_MAX {
            // Never evict the new range, because a reader is waiting for it.
            known.remove(0);
        }
    }

    /// Marks the bytes `from..to` as unverified.
    fn forget(&self, from: u32, to: u32) {
        let touched: Vec<VerifiedRange> =
            self.ranges().extract_if(.., |range| range.from < to && from < range.to).collect();
        for range in touched {
            self.add(VerifiedRange { to: range.to.min(from), next: None, ..range });
            self.add(VerifiedRange { from: range.from.max(to), ..range });
        }
    }
}

/// A job that verifies the batches of a byte range.
#[derive(Debug)]
pub(super) struct BatchVerification {
    pub(super) file: Arc<dyn DiskFile>,
    verified: Arc<VerifiedRanges>,
    check: Box<EpochCheck>,
    /// Base offset of the segment.
    base_offset: Offset,
    /// Size in bytes of the segment, or of its part before a corrupt range.
    size: u32,
    /// Exclusive upper bound of the segment's offsets.
    end: Offset,
    /// Start position, followed by the constraints from the preceding batch.
    from: u32,
    expected: Offset,
    epoch: Option<LeaderEpoch>,
    /// End position of the bytes that the reader needs.
    to: u32,
}

impl BatchVerification {
    /// Verifies every batch that starts in the range, and some that follow. Blocks on disk I/O.
    ///
    /// Errors: the disk fails, or a batch is corrupt. The batches before a corrupt one count as verified.
    pub(super) fn run(&self) -> Result<(), StorageError> {
        let mut headers = vec![0; SCAN_SIZE];
        let mut bytes = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&self.file, self.size, Access::Wait, &mut headers);

        let mut position = self.from;
        let mut expected = self.expected;
        let mut epoch = self.epoch;
        let mut previous: Option<Previous> = None;
        let to = self.to.max(self.from.saturating_add(VERIFY_SIZE_MIN));

        // A batch counts as verified only once the next one is, because the next header reveals errors in the
        // fields outside the CRC.
        let good_to =
            |to, offset, epoch| VerifiedRange { from: self.from, to, next: Some(Next { offset, epoch }) };
        let mut good = good_to(self.from, expected, epoch);

        while position < self.size && good.to < to {
            let base_offset = self.base_offset;
            let end = self.end;
            let bounds = BatchBounds { base_offset, expected, end, epoch, checks_crc: true };
            match self.check.check_batch(&mut reader, position, &bounds, &mut bytes)? {
                Ok(header) => {
                    good = good_to(position, expected, epoch);
                    let current = Previous::new(position, expected, epoch, header);
                    epoch = Some(current.epoch());
                    previous = Some(current);
                    expected = header.next_offset();
                    position += header.size_bytes() as u32;
                }
                Err(fault) => {
                    let bad = BadBatch { position, expected, epoch_before: epoch, fault };
                    let bad = locate_corruption(&mut reader, previous.as_ref(), bad, SegmentEnd::Known(end))?;
                    self.verified.add(good_to(bad.position, bad.expected, bad.epoch_before));
                    if bad.position >= self.to {
                        return Ok(());
                    }
                    self.verified.has_failed.store(true, Ordering::Relaxed);
                    let reason = format!("corrupt at position {}: {}", bad.position, bad.fault);
                    return Err(StorageError::invalid_data(self.file.path(), reason));
                }
            }
        }

        if position >= self.size {
            good = good_to(position, expected, epoch);
        }
        self.verified.add(good);
        Ok(())
    }
}

impl Segment {
    /// Marks everything from `position` on as unverified before a blocking header scan, which may load the
    /// records from disk too.
    pub(super) fn invalidate_from(&mut self, position: u32) {
        if self.written_from < self.size || self.verified.is_some() {
            self.invalidate_around(position, self.size);
        }
    }

    /// Marks evicted bytes, and a margin around them, as unverified.
    fn invalidate_around(&mut self, from: u32, to: u32) {
        let from = from.saturating_sub(MARGIN_BEFORE_MISS);
        let to = to.saturating_add(MARGIN_AFTER_MISS).min(self.size);
        let verified = self.verified.get_or_insert_default();
        verified.forget(from, to);
        if to > self.written_from {
            verified.add(VerifiedRange { from: self.written_from, to: from, next: None });
            self.written_from = to;
        }
    }
}

/// The byte positions `from..to` in the segment at `index`.
struct SegmentRange {
    index: usize,
    from: u32,
    to: u32,
}

impl Log {
    /// Returns `true` if the region was written by this process, or verified since it was loaded from disk.
    pub(super) fn is_verified(&self, region: &Region) -> bool {
        let Some(SegmentRange { index, from, to }) = self.range_of(region) else { return false };
        let segment = &self.segments[index];
        if from >= segment.written_from {
            return true;
        }

        // The verified range must cover the region, or reach the part that this process has written.
        let known = segment.verified.as_ref().and_then(|verified| verified.range_at(from));
        known.is_some_and(|range| to <= range.to || segment.written_from <= range.to)
    }

    /// Marks a region as unverified because part of it is missing from the page cache.
    pub(super) fn invalidate_region(&mut self, region: &Region) {
        if let Some(SegmentRange { index, from, to }) = self.range_of(region) {
            self.segments[index].invalidate_around(from, to);
        }
    }

    /// Marks the bytes that `cold` would load, and a margin around them, as unverified.
    pub(super) fn invalidate_cold(&mut self, cold: &ColdRead) {
        let Some((file, position, size)) = cold.location() else { return };
        let name = file.path().file_name().and_then(|name| FileName::parse(name.to_str()?));
        let batches = name.filter(|name| name.kind == FileKind::Log);
        if let Some(index) = batches.and_then(|name| self.segments.index_of(name.offset)) {
            let from = u32::try_from(position).unwrap_or(u32::MAX);
            self.segments[index].invalidate_around(from, from.saturating_add(size as u32));
        }
    }

    /// Returns `true` if the region's segment is cached and so small that verifying it inline is cheaper than
    /// a job.
    pub(super) fn can_verify_inline(&self, region: &Region) -> Result<bool, StorageError> {
        let Some(SegmentRange { index, .. }) = self.range_of(region) else { return Ok(false) };
        let size = self.segments[index].size;
        if size > INLINE_SIZE_MAX {
            return Ok(false);
        }

        let mut is_cached = true;
        for position in [0, size / 2, size.saturating_sub(1)] {
            is_cached &= region.file.read_cached_at(&mut [0], u64::from(position))?.is_some();
        }
        Ok(is_cached)
    }

    /// Returns the job that verifies the unverified part of a region.
    pub(super) fn verification_job(&mut self, region: &Region) -> ColdRead {
        let Some(SegmentRange { index, from, to }) = self.range_of(region) else {
            return ColdRead::new(Arc::clone(&region.file), region.position, region.size as usize);
        };

        let end = self.segment_end(index);
        let segment = &mut self.segments[index];
        let verified = Arc::clone(segment.verified.get_or_insert_default());
        let base_offset = segment.base_offset;

        // Stop before a known corrupt range. Otherwise its header could make the intact batch before it seem
        // corrupt.
        let size = self
            .corrupt
            .of(base_offset)
            .map(KeptRange::start)
            .find(|start| *start >= to)
            .unwrap_or(segment.size);

        // An earlier job has found corruption, but its caller may only have retried the read, without
        // reporting the error to the log.
        if verified.has_failed.swap(false, Ordering::Relaxed) {
            self.suspect_segment(region.file.path());
        }

        // If the region begins in a verified range, continue at the end of that range.
        let known = verified.range_at(from).filter(|known| known.to <= to);
        let (from, expected, epoch) = match known {
            Some(VerifiedRange { to, next: Some(next), .. }) => (to, next.offset, next.epoch),
            _ => (from, region.expected, None),
        };

        ColdRead::verifying(BatchVerification {
            file: Arc::clone(&region.file),
            verified,
            check: Box::new(self.epoch_check(index, &region.file)),
            base_offset,
            size,
            end,
            from,
            expected,
            epoch,
            to,
        })
    }

    /// Verifies a region immediately, and shortens it to end before any corruption. Blocks on disk I/O.
    ///
    /// Errors: the disk fails, or the first batch is corrupt.
    pub(super) fn verify_now(&mut self, mut region: Region) -> Result<Region, StorageError> {
        let result = self.verification_job(&region).run();
        if result.is_ok() || self.is_verified(&region) {
            return Ok(region);
        }

        let verified = self.range_of(&region).and_then(|SegmentRange { index, from, .. }| {
            self.segments[index].verified.as_ref()?.range_at(from).map(|known| known.to - from)
        });
        match (verified, result) {
            (Some(size), Err(error)) if error.is_corruption() => {
                region.size = region.size.min(size);
                Ok(region)
            }
            (_, result) => result.map(|()| region),
        }
    }

    /// Returns the index of the region's segment, and the region's start and end position.
    fn range_of(&self, region: &Region) -> Option<SegmentRange> {
        let index = self.segments.index_of(region.segment_base_offset)?;
        let from = u32::try_from(region.position).ok()?;
        Some(SegmentRange { index, from, to: from.checked_add(region.size)? })
    }
}
