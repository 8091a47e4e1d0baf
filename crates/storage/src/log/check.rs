//! Nothing is given to a reader that came from the disk and was not checked since.
//!
//! What this process has written it knows to be good as long as it is in the page cache. What was there before, or was let go of and
//! read again, is read once more by a [`ColdRead`] on another thread, which compares every batch with its CRC, and what the CRC leaves
//! out with the batches around it. A segment remembers the stretches that are good:
//!
//! ```text
//! segment  ├──────────┤ checked ├───────────┤ written by this process ─┤ let go of ├── written ──►
//!                     └ grows as a reader goes on
//! ```
//!
//! The system lets go of single pages now and then, with plenty of memory left: only what is near them is read once more.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use super::read::{ColdRead, Region};
use super::recover::{BadBatch, Previous, Range, blame, check_batch};
use crate::error::StorageError;
use crate::io::DiskFile;
use crate::segment::Segment;
use crate::walk::{Access, CHUNK_SIZE, HeaderReader, SCAN_SIZE};

/// At least so many bytes are checked at once: whoever reads on finds them done.
const CHECK_SIZE_MIN: u32 = 1 << 20;

/// A segment of so many bytes takes some 20 µs to check.
const IN_PASSING_MAX: u32 = 128 << 10;

/// Bytes before a gap in the page cache that are no longer trusted: its first page may begin there.
const BEFORE_A_GAP: u32 = 64 << 10;
/// Bytes behind it: so far a check that begins in the gap may read, and leave the last of them unchecked.
const BEHIND_A_GAP: u32 = CHECK_SIZE_MIN + SCAN_SIZE as u32;
/// So many stretches of a segment are remembered: those that grew last.
const STRETCHES_MAX: usize = 16;

/// A stretch of a segment that is good.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    /// Positions of its beginning and its end.
    from: u32,
    to: u32,
    /// What a check that goes on behind it must know; `None` if it does not end with a batch.
    next: Option<Next>,
}

/// What comes after a batch.
#[derive(Clone, Copy, Debug)]
struct Next {
    /// The offset after it.
    offset: Offset,
    /// Its epoch.
    epoch: Option<LeaderEpoch>,
}

impl Stretch {
    fn holds(&self, position: u32) -> bool {
        (self.from..self.to).contains(&position)
    }
}

/// The stretches of a segment that are good, without what was written behind them all. Shared with the reads that make them grow.
#[derive(Debug, Default)]
pub(crate) struct Checked(Mutex<Vec<Stretch>>);

impl Checked {
    fn stretches(&self) -> MutexGuard<'_, Vec<Stretch>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn stretch_at(&self, position: u32) -> Option<Stretch> {
        self.stretches().iter().find(|stretch| stretch.holds(position)).copied()
    }

    /// Takes a stretch in, together with those that it touches.
    fn add(&self, mut stretch: Stretch) {
        if stretch.from >= stretch.to {
            return;
        }
        let mut known = self.stretches();
        known.retain(|other| {
            let is_apart = other.to < stretch.from || stretch.to < other.from;
            if !is_apart {
                stretch.from = stretch.from.min(other.from);
                if other.to > stretch.to {
                    (stretch.to, stretch.next) = (other.to, other.next);
                }
            }
            is_apart
        });
        known.push(stretch);
        if known.len() > STRETCHES_MAX {
            // Never the new one: a reader waits for it.
            known.remove(0);
        }
    }

    /// Forgets what is known between two positions.
    fn forget(&self, from: u32, to: u32) {
        let touched: Vec<Stretch> =
            self.stretches().extract_if(.., |stretch| stretch.from < to && from < stretch.to).collect();
        for stretch in touched {
            self.add(Stretch { to: stretch.to.min(from), next: None, ..stretch });
            self.add(Stretch { from: stretch.from.max(to), ..stretch });
        }
    }
}

/// Batches to be checked.
#[derive(Debug)]
pub(super) struct BatchCheck {
    pub(super) file: Arc<dyn DiskFile>,
    checked: Arc<Checked>,
    /// Base offset of the segment.
    base_offset: Offset,
    /// Size of the segment.
    size: u32,
    /// No offset of the segment reaches it.
    end: Offset,
    /// Where to begin, and what came before.
    from: u32,
    expected: Offset,
    epoch: Option<LeaderEpoch>,
    /// End of what the reader wants.
    to: u32,
}

impl BatchCheck {
    /// Checks every batch that begins in the stretch, and some that follow. Waits for the disk.
    ///
    /// Errors: the disk fails, or a batch is damaged; what lies before it counts as checked.
    pub(super) fn run(&self) -> Result<(), StorageError> {
        let (mut headers, mut bytes) = (vec![0; SCAN_SIZE], vec![0; CHUNK_SIZE]);
        let mut reader = HeaderReader::new(&self.file, self.size, Access::Wait, &mut headers);
        let (mut position, mut expected, mut epoch) = (self.from, self.expected, self.epoch);
        let mut previous: Option<Previous> = None;
        let to = self.to.max(self.from.saturating_add(CHECK_SIZE_MIN));
        // A batch is good when the next one is, too: what the CRC leaves out of a header shows there.
        let good_to = |to, offset, epoch| Stretch { from: self.from, to, next: Some(Next { offset, epoch }) };
        let mut good = good_to(self.from, expected, epoch);
        while position < self.size && good.to < to {
            let (base_offset, end) = (self.base_offset, self.end);
            let range = Range { base_offset, expected, end, epoch, checks_crc: true };
            match check_batch(&mut reader, position, &range, &mut bytes)? {
                Ok(header) => {
                    good = good_to(position, expected, epoch);
                    let now = Previous::new(position, expected, epoch, header);
                    epoch = Some(now.epoch());
                    previous = Some(now);
                    expected = header.next_offset();
                    position += header.size_bytes() as u32;
                }
                Err(fault) => {
                    let bad =
                        blame(previous.as_ref(), BadBatch { position, expected, epoch_before: epoch, fault });
                    self.checked.add(good_to(bad.position, bad.expected, bad.epoch_before));
                    if bad.position >= self.to {
                        return Ok(());
                    }
                    let reason = format!("damaged at position {}: {}", bad.position, bad.fault);
                    return Err(StorageError::invalid_data(self.file.path(), reason));
                }
            }
        }
        if position >= self.size {
            good = good_to(position, expected, epoch);
        }
        self.checked.add(good);
        Ok(())
    }
}

impl Segment {
    /// The headers from a position on are about to be read by somebody who waits: their records may come from the disk along with them.
    pub(super) fn forget_from(&mut self, position: u32) {
        if self.written_from < self.size || self.checked.is_some() {
            self.forget_around(position, self.size);
        }
    }

    /// Bytes were let go of: they, and some around them, are no longer known to be good.
    fn forget_around(&mut self, from: u32, to: u32) {
        let (from, to) = (from.saturating_sub(BEFORE_A_GAP), to.saturating_add(BEHIND_A_GAP).min(self.size));
        let checked = self.checked.get_or_insert_default();
        checked.forget(from, to);
        if to > self.written_from {
            checked.add(Stretch { from: self.written_from, to: from, next: None });
            self.written_from = to;
        }
    }
}

impl Log {
    /// Whether the region was written by this process, or checked since it came from the disk.
    pub(super) fn is_checked(&self, region: &Region) -> bool {
        let Some((index, from, to)) = self.stretch_of(region) else { return false };
        let segment = &self.segments[index];
        let good_to = || segment.checked.as_ref()?.stretch_at(from).map(|stretch| stretch.to);
        from >= segment.written_from || good_to().is_some_and(|end| to <= end || segment.written_from <= end)
    }

    /// The region is not in the page cache, or not all of it: what comes from the disk again must be checked again.
    pub(super) fn forget_region(&mut self, region: &Region) {
        if let Some((index, from, to)) = self.stretch_of(region) {
            self.segments[index].forget_around(from, to);
        }
    }

    /// The bytes that a read would wait for were let go of, with some around them. What is read for `offset` begins in its segment.
    pub(super) fn forget_cold(&mut self, cold: &ColdRead, offset: Offset) {
        let Some((file, position, size)) = cold.place() else { return };
        let first = self.segment_of(offset);
        let is_its = |segment: &&mut Segment| segment.open_file().is_some_and(|own| Arc::ptr_eq(&own, file));
        // An index is no concern here.
        if let Some(segment) = self.segments.range_mut(first..).find(is_its) {
            let from = u32::try_from(position).unwrap_or(u32::MAX);
            segment.forget_around(from, from.saturating_add(size as u32));
        }
    }

    /// Whether the region lies in a segment so small, and in the page cache, that it is checked sooner than a job could be made of it.
    pub(super) fn is_checked_in_passing(&self, region: &Region) -> Result<bool, StorageError> {
        let Some((index, ..)) = self.stretch_of(region) else { return Ok(false) };
        let size = self.segments[index].size;
        if size > IN_PASSING_MAX {
            return Ok(false);
        }
        let mut is_cached = true;
        for position in [0, size / 2, size.saturating_sub(1)] {
            is_cached &= region.file.read_cached_at(&mut [0], u64::from(position))?.is_some();
        }
        Ok(is_cached)
    }

    /// The read that checks a region, or what is left of it.
    pub(super) fn check(&mut self, region: &Region) -> ColdRead {
        let Some((index, from, to)) = self.stretch_of(region) else {
            return ColdRead::new(Arc::clone(&region.file), region.position, region.size as usize);
        };
        let end = self.segment_end(index);
        let segment = &mut self.segments[index];
        let checked = Arc::clone(segment.checked.get_or_insert_default());
        let known = checked.stretch_at(from).filter(|known| known.to <= to);
        let (from, expected, epoch) = match known {
            Some(Stretch { to, next: Some(next), .. }) => (to, next.offset, next.epoch),
            _ => (from, region.expected, None),
        };
        ColdRead::checking(BatchCheck {
            file: Arc::clone(&region.file),
            checked,
            base_offset: segment.base_offset,
            size: segment.size,
            end,
            from,
            expected,
            epoch,
            to,
        })
    }

    /// Checks a region at once, and cuts it before what is damaged. Waits for the disk.
    ///
    /// Errors: the disk fails, or the first batch is damaged.
    pub(super) fn check_now(&mut self, mut region: Region) -> Result<Region, StorageError> {
        let result = self.check(&region).run();
        if result.is_ok() || self.is_checked(&region) {
            return Ok(region);
        }
        let checked = self.stretch_of(&region).and_then(|(index, from, _)| {
            self.segments[index].checked.as_ref()?.stretch_at(from).map(|known| known.to - from)
        });
        match (checked, result) {
            (Some(size), Err(error)) if error.is_damage() => {
                region.size = region.size.min(size);
                Ok(region)
            }
            (_, result) => result.map(|()| region),
        }
    }

    /// Index of the region's segment, and its positions there.
    fn stretch_of(&self, region: &Region) -> Option<(usize, u32, u32)> {
        let index = self
            .segments
            .binary_search_by_key(&region.segment_base_offset, |segment| segment.base_offset)
            .ok()?;
        let from = u32::try_from(region.position).ok()?;
        Some((index, from, from.checked_add(region.size)?))
    }
}
