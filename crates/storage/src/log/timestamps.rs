//! Lookup of an offset by timestamp. It reads and may decompress batches, so it runs as a job.

use std::cell::Cell;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::records::RecordError;
use ottla_protocol::record::scan::scan_records;
use ottla_protocol::record::{BatchView, CompressionError};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault, read_batch};
use crate::error::{Operation, StorageError};
use crate::index::IndexEntry;
use crate::index::offset::OffsetEntry;
use crate::index::time::TimeEntry;
use crate::io::{Disk, DiskFile, OpenMode, read_exact_at};
use crate::layout::{FileKind, FileName};
use crate::segment::{MaxTimestamp, Segment};

mod next_record;

pub use next_record::{NextRecord, NextRecordLookup};

/// Maximum decompressed size of one batch in bytes. The records are scanned incrementally.
const DECOMPRESSED_SIZE_MAX: usize = 1 << 30;
/// Maximum decompressed size of a legacy message set in bytes. It is held in memory.
const LEGACY_DECOMPRESSED_SIZE_MAX: usize = 64 << 20;

/// Maximum decompressed size in bytes of a batch that any number of lookups may scan concurrently.
const SMALL_BATCH_SIZE_MAX: usize = 8 << 20;
/// Held while a larger batch is scanned. Its decoder may use 128 MiB, and every disk thread may run a lookup.
static LARGE_BATCH: Mutex<()> = Mutex::new(());

/// Number of segments with an unknown largest timestamp from which a lookup is noticeably slower.
const MANY_UNREAD: usize = 64;

/// A record found by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampedOffset {
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// The record's offset.
    pub offset: Offset,
    /// Leader epoch of its batch, or `None` if the batch has none.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// A job that looks up an offset by timestamp. It reads and decompresses batches, so run it on another
/// thread.
#[derive(Debug)]
pub struct TimestampLookup {
    disk: Arc<dyn Disk>,
    dir: Arc<std::path::Path>,
    log_start_offset: Offset,
    log_end_offset: Offset,
    /// The end offsets of the holes that are not deleted.
    hole_ends: Vec<Offset>,
    segments: Vec<SegmentView>,
    /// The timestamp to find. `None` selects the largest timestamp.
    target: Option<Timestamp>,
    /// `true` if no client waits for the result, which is then not worth the scan of a segment.
    is_prefetch: bool,
    /// While this reference exists, compaction swaps no segment.
    lookups: Arc<MaxTimestampCache>,
}

/// Largest timestamps that lookups have read. The log moves them into its segments, so that later lookups
/// need not read them again.
#[derive(Debug, Default)]
pub(super) struct MaxTimestampCache(Mutex<Vec<CachedMaxTimestamp>>);

/// The largest timestamp of the segment that had this base offset and size when a lookup read it.
#[derive(Debug)]
struct CachedMaxTimestamp {
    base_offset: Offset,
    size: u32,
    max: MaxTimestamp,
}

/// A snapshot of a segment's state when the lookup was created.
#[derive(Debug)]
struct SegmentView {
    base_offset: Offset,
    size: u32,
    max_timestamp: Option<MaxTimestamp>,
    /// Index entries that are not in the files.
    offsets_tail: Vec<OffsetEntry>,
    times_tail: Vec<TimeEntry>,
}

impl Log {
    /// Creates a lookup of the first record at or after the log start offset whose timestamp is at least
    /// `timestamp`.
    ///
    /// Source: Kafka `UnifiedLog.searchOffsetInLocalLog`, `LogSegment.findOffsetByTimestamp`.
    pub fn offset_for_timestamp(&mut self, timestamp: Timestamp) -> Result<TimestampLookup, StorageError> {
        Ok(self.timestamp_lookup(Some(timestamp)))
    }

    /// Creates a lookup of the first record with the largest timestamp.
    pub fn offset_of_max_timestamp(&mut self) -> Result<TimestampLookup, StorageError> {
        Ok(self.timestamp_lookup(None))
    }

    /// Creates a background lookup that prefetches the segments' largest timestamps, so that the first client
    /// lookup is fast. Returns `None` unless many are unknown, as after a restart.
    pub fn read_timestamps_ahead(&mut self) -> Option<TimestampLookup> {
        self.apply_cached_timestamps();
        let unread = self.segments.iter().filter(|segment| segment.known_max_timestamp().is_none()).count();
        if unread < MANY_UNREAD {
            return None;
        }
        Some(TimestampLookup { is_prefetch: true, ..self.timestamp_lookup(None) })
    }

    /// Creates a lookup of `target`, or of the largest timestamp if that is `None`. It gets a view of each
    /// segment that may hold the result.
    fn timestamp_lookup(&mut self, target: Option<Timestamp>) -> TimestampLookup {
        self.apply_cached_timestamps();

        let view = |segment: &Segment| SegmentView {
            base_offset: segment.base_offset,
            size: segment.size,
            max_timestamp: segment.known_max_timestamp(),
            offsets_tail: segment.indexes().map_or_else(Vec::new, |open| open.offsets.tail().to_vec()),
            times_tail: segment.indexes().map_or_else(Vec::new, |open| open.times.tail().to_vec()),
        };

        let mut segments = Vec::new();
        let candidates = self.candidates_for(target).map(|index| &self.segments[index]);
        for segment in candidates.filter(|segment| segment.size > 0) {
            let (Some(target), Some(max)) = (target, segment.known_max_timestamp()) else {
                segments.push(view(segment));
                continue;
            };
            if max.timestamp >= target {
                segments.push(view(segment));
                // The record with the segment's largest timestamp matches and is not deleted, so the result
                // is in this segment at the latest.
                if max.offset >= self.log_start_offset {
                    break;
                }
            }
        }

        let holes = self.corrupt.ranges().iter().filter(|range| range.is_hole);
        TimestampLookup {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            hole_ends: holes
                .map(|hole| hole.offsets.end)
                .filter(|end| *end > self.log_start_offset)
                .collect(),
            segments,
            target,
            is_prefetch: false,
            lookups: Arc::clone(&self.lookups),
        }
    }

    /// Returns the indexes of the segments that may hold the result of a lookup, in ascending order.
    fn candidates_for(&mut self, target: Option<Timestamp>) -> impl Iterator<Item = usize> + use<> {
        let (summarized, largest) = self.segments.summarize_timestamps();
        let first = self.segments.first_reaching(target.unwrap_or(largest));
        let (best, rest) = match target {
            Some(_) => (None, first),
            None if first < summarized && self.segments[first].base_offset >= self.log_start_offset => {
                (Some(first), summarized)
            }
            // The record with the largest timestamp may be deleted, and then any segment may have the next.
            None => (None, 0),
        };
        best.into_iter().chain(rest..self.segments.len())
    }

    /// Stores the largest timestamps that earlier lookups have read.
    fn apply_cached_timestamps(&mut self) {
        let cached = std::mem::take(&mut *self.lookups.0.lock().unwrap_or_else(PoisonError::into_inner));
        for CachedMaxTimestamp { base_offset, size, max } in cached {
            let index = self.segment_of(base_offset);
            let segment = &mut self.segments[index];
            // Skip segments that truncation or compaction has changed since.
            if segment.base_offset == base_offset && segment.size == size {
                segment.cached_max_timestamp = Some(max);
            }
        }
    }
}

impl TimestampLookup {
    /// Returns the directory of the log that the lookup reads.
    #[must_use]
    pub fn dir(&self) -> &std::path::Path {
        &self.dir
    }

    /// Runs the lookup, and returns `None` if no record matches. Blocks on disk I/O.
    ///
    /// Errors: the disk fails, or the timestamp falls into a hole.
    pub fn run(self) -> Result<Option<TimestampedOffset>, StorageError> {
        let Some(target) = self.target else { return self.find_largest() };
        let found = self.find_first(target)?;

        // A consumer that begins directly after a hole would skip the matching records in it.
        let offset = found.map_or(self.log_end_offset, |found| found.offset);
        if self.hole_ends.contains(&offset) {
            let reason = format!("the records before offset {offset} are missing");
            return Err(StorageError::invalid_data(&self.dir, reason));
        }
        Ok(found)
    }

    /// Returns the first record that is not deleted and has a timestamp of at least `target`.
    fn find_first(&self, target: Timestamp) -> Result<Option<TimestampedOffset>, StorageError> {
        for segment in &self.segments {
            let max = self.max_timestamp(segment)?;
            if max.is_some_and(|max| max.timestamp < target) {
                continue;
            }

            let Some(file) = self.open(segment, FileKind::Log)? else { continue };
            let from = self.time_floor(segment, target)?.unwrap_or(segment.base_offset);
            let position = self.position_of(segment, &file, from.max(self.log_start_offset))?;
            if let Some(found) = self.scan(segment, &file, position, |timestamp| timestamp >= target)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the first record that has the largest timestamp among those that are not deleted.
    fn find_largest(&self) -> Result<Option<TimestampedOffset>, StorageError> {
        let mut largest: Option<(MaxTimestamp, &SegmentView)> = None;
        for (index, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(index + 1);
            let max = if next.is_some_and(|next| next.base_offset <= self.log_start_offset) {
                None
            } else if segment.base_offset < self.log_start_offset {
                self.max_timestamp_after_log_start(segment)?
            } else {
                match self.max_timestamp(segment)? {
                    None if !self.is_prefetch => self.scan_max_timestamp(segment)?,
                    indexed => indexed,
                }
            };
            let Some(max) = max else { continue };
            if largest.is_none_or(|(so_far, _)| max.timestamp > so_far.timestamp) {
                largest = Some((max, segment));
            }
        }

        let Some((max, segment)) = largest.filter(|(max, _)| max.timestamp > Timestamp::NONE) else {
            return Ok(None);
        };
        let Some(file) = self.open(segment, FileKind::Log)? else { return Ok(None) };
        let position = self.position_of(segment, &file, max.offset)?;
        // The batch at the log start may have a larger timestamp, in a deleted record.
        self.scan(segment, &file, position, |timestamp| timestamp >= max.timestamp)
    }

    /// Returns the largest timestamp of the undeleted records in the segment that contains the log start
    /// offset.
    fn max_timestamp_after_log_start(
        &self,
        segment: &SegmentView,
    ) -> Result<Option<MaxTimestamp>, StorageError> {
        let Some(file) = self.open(segment, FileKind::Log)? else { return Ok(None) };
        let of_segment = self.max_timestamp(segment)?;
        let mut position = self.position_of(segment, &file, self.log_start_offset)?;

        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, segment.size, Access::Wait, &mut buffer);
        let mut largest: Option<MaxTimestamp> = None;
        while position < segment.size {
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { break };
            let offset = header.last_offset();
            if offset >= self.log_start_offset {
                let timestamp = Cell::new(header.max_timestamp());
                if largest.is_none() {
                    // Only the first batch can be partly deleted, so its records are read one by one.
                    timestamp.set(Timestamp::NONE);
                    first_record(
                        &self.dir,
                        &read_batch(&file, position, header.size_bytes())?,
                        &header,
                        |time, offset| {
                            if offset >= self.log_start_offset {
                                timestamp.set(timestamp.get().max(time));
                            }
                            false
                        },
                    )?;
                } else if let Some(max) = of_segment.filter(|max| max.offset >= offset) {
                    // No record of the batch that has the segment's largest timestamp is deleted.
                    return Ok(Some(max));
                }
                if largest.is_none_or(|largest| timestamp.get() > largest.timestamp) {
                    largest = Some(MaxTimestamp { timestamp: timestamp.get(), offset });
                }
            }
            position += header.size_bytes() as u32;
        }
        Ok(largest)
    }

    /// Returns the first record from `position` on that is at or above the log start offset and satisfies
    /// `is_wanted`.
    fn scan(
        &self,
        segment: &SegmentView,
        file: &Arc<dyn DiskFile>,
        mut position: u32,
        is_wanted: impl Fn(Timestamp) -> bool,
    ) -> Result<Option<TimestampedOffset>, StorageError> {
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(file, segment.size, Access::Wait, &mut buffer);
        while position < segment.size {
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { break };
            // If any record of the batch matches, then so does its largest timestamp.
            if header.last_offset() >= self.log_start_offset && is_wanted(header.max_timestamp()) {
                let bytes = read_batch(file, position, header.size_bytes())?;
                let found = first_record(&self.dir, &bytes, &header, |timestamp, offset| {
                    offset >= self.log_start_offset && is_wanted(timestamp)
                })?;
                if let Some((timestamp, offset)) = found {
                    return Ok(Some(TimestampedOffset {
                        timestamp,
                        offset,
                        leader_epoch: epoch_of(&header),
                    }));
                }
            }
            position += header.size_bytes() as u32;
        }
        Ok(None)
    }

    /// Returns a position at or before the batch that contains `offset`.
    fn position_of(
        &self,
        segment: &SegmentView,
        file: &Arc<dyn DiskFile>,
        offset: Offset,
    ) -> Result<u32, StorageError> {
        let target = offset.0.saturating_sub(segment.base_offset.0);
        let is_at_or_below = |entry: &OffsetEntry| i64::from(entry.relative_offset) <= target;
        let floor = self.floor(segment, FileKind::OffsetIndex, &segment.offsets_tail, is_at_or_below)?;
        let Some(entry) = floor.filter(|entry| entry.position < segment.size) else { return Ok(0) };

        // Verify the entry, and scan from the start if the index is corrupt.
        let mut head = [0; 64];
        let read = file.read_at(&mut head, u64::from(entry.position))?;
        let expected = segment.base_offset.plus(i64::from(entry.relative_offset));
        let is_right = AnyHeader::parse(&head[..read]).is_ok_and(|header| header.last_offset() == expected);
        Ok(if is_right { entry.position } else { 0 })
    }

    /// Returns an offset before which every timestamp is below `target`.
    fn time_floor(&self, segment: &SegmentView, target: Timestamp) -> Result<Option<Offset>, StorageError> {
        let is_at_or_below = |entry: &TimeEntry| entry.timestamp <= target;
        let floor = self.floor(segment, FileKind::TimeIndex, &segment.times_tail, is_at_or_below)?;
        Ok(floor.map(|entry| segment.base_offset.plus(i64::from(entry.relative_offset))))
    }

    /// Returns the largest timestamp of a segment, from the view or else from the last entry of its time
    /// index. Returns `None` if that entry is missing or does not match its batch.
    fn max_timestamp(&self, segment: &SegmentView) -> Result<Option<MaxTimestamp>, StorageError> {
        if segment.max_timestamp.is_some() {
            return Ok(segment.max_timestamp);
        }

        let last = self.floor(segment, FileKind::TimeIndex, &segment.times_tail, |_: &TimeEntry| true)?;
        let max = last.map(|last| MaxTimestamp {
            timestamp: last.timestamp,
            offset: segment.base_offset.plus(i64::from(last.relative_offset)),
        });
        // Without a valid index entry, the caller scans the segment.
        let Some(max) = max else { return Ok(None) };
        if !self.has_timestamp(segment, max)? {
            return Ok(None);
        }

        self.cache_max_timestamp(segment, max);
        Ok(Some(max))
    }

    /// Returns the largest timestamp in the batch headers of a segment, up to the first invalid one.
    fn scan_max_timestamp(&self, segment: &SegmentView) -> Result<Option<MaxTimestamp>, StorageError> {
        let Some(file) = self.open(segment, FileKind::Log)? else { return Ok(None) };
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, segment.size, Access::Wait, &mut buffer);

        let mut largest: Option<MaxTimestamp> = None;
        let mut position = 0;
        while position < segment.size {
            // A later batch may have a larger timestamp, so this result is not cached.
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else {
                return Ok(largest);
            };
            if largest.is_none_or(|largest| header.max_timestamp() > largest.timestamp) {
                largest =
                    Some(MaxTimestamp { timestamp: header.max_timestamp(), offset: header.last_offset() });
            }
            position += header.size_bytes() as u32;
        }

        if let Some(max) = largest {
            self.cache_max_timestamp(segment, max);
        }
        Ok(largest)
    }

    /// Passes the largest timestamp of a segment to the log, for later lookups.
    fn cache_max_timestamp(&self, segment: &SegmentView, max: MaxTimestamp) {
        let mut cached = self.lookups.0.lock().unwrap_or_else(PoisonError::into_inner);
        cached.push(CachedMaxTimestamp { base_offset: segment.base_offset, size: segment.size, max });
    }

    /// Returns `true` if the batch that ends at `max.offset` has `max.timestamp`.
    fn has_timestamp(&self, segment: &SegmentView, max: MaxTimestamp) -> Result<bool, StorageError> {
        let Some(file) = self.open(segment, FileKind::Log)? else { return Ok(false) };
        let mut position = self.position_of(segment, &file, max.offset)?;
        let mut buffer = [0; 1024];
        let mut reader = HeaderReader::new(&file, segment.size, Access::Wait, &mut buffer);
        while position < segment.size {
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { return Ok(false) };
            if header.last_offset() >= max.offset {
                return Ok(header.last_offset() == max.offset && header.max_timestamp() == max.timestamp);
            }
            position += header.size_bytes() as u32;
        }
        Ok(false)
    }

    /// Returns the last index entry, in memory or in the file, that satisfies `is_at_or_below`.
    fn floor<E: IndexEntry>(
        &self,
        segment: &SegmentView,
        kind: FileKind,
        tail: &[E],
        is_at_or_below: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        if let Some(at) = tail.partition_point(&is_at_or_below).checked_sub(1) {
            return Ok(Some(tail[at]));
        }

        let Some(file) = self.open(segment, kind)? else { return Ok(None) };
        let mut bytes = [0; 16];
        let mut entry = |index: u64| {
            read_exact_at(&*file, &mut bytes[..E::SIZE], index * E::SIZE as u64)?;
            Ok::<_, StorageError>(E::decode(&bytes[..E::SIZE]))
        };

        let count = file.len()? / E::SIZE as u64;
        let Some(last) = count.checked_sub(1) else { return Ok(None) };
        // Check the last entry first, because most segments are skipped entirely.
        let newest = entry(last)?;
        if is_at_or_below(&newest) {
            return Ok(Some(newest));
        }

        // Search for the first entry that fails the predicate. The floor is the one before it.
        let mut low = 0;
        let mut high = last;
        while low < high {
            let middle = low + (high - low) / 2;
            if is_at_or_below(&entry(middle)?) { low = middle + 1 } else { high = middle }
        }
        if low == 0 { Ok(None) } else { entry(low - 1).map(Some) }
    }

    /// Opens a file of the segment. Returns `None` if it has been deleted.
    fn open(&self, segment: &SegmentView, kind: FileKind) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        let path = FileName::live(segment.base_offset, kind).in_dir(&self.dir);
        match self.disk.open(&path, OpenMode::ReadOnly) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn epoch_of(header: &AnyHeader) -> Option<LeaderEpoch> {
    match header {
        AnyHeader::Current(header) => Some(header.leader_epoch).filter(|epoch| *epoch >= LeaderEpoch(0)),
        AnyHeader::Legacy(_) => None,
    }
}

/// Returns the first record of a batch that `is_wanted`, which may be called twice for a record.
///
/// Errors: there is no memory to decompress the batch. Corrupt records only end the scan of this batch.
pub(crate) fn first_record(
    dir: &Path,
    bytes: &[u8],
    header: &AnyHeader,
    is_wanted: impl Fn(Timestamp, Offset) -> bool,
) -> Result<Option<(Timestamp, Offset)>, StorageError> {
    let mut found = None;
    let mut visit = |timestamp, offset| {
        if found.is_none() && is_wanted(timestamp, offset) {
            found = Some((timestamp, offset));
        }
    };

    let mut scan = |size_max: usize| match header {
        AnyHeader::Current(header) => {
            let batch = BatchView::first_of(bytes).map_err(|_| None)?;
            let scanned = scan_records(header, batch.records_bytes(), size_max, |_, record| {
                visit(record.timestamp(header), header.base_offset.plus(i64::from(record.offset_delta)));
            });
            scanned.map_err(Some)
        }
        AnyHeader::Legacy(_) => {
            let message = LegacyView::first_of(bytes).map_err(|_| None)?;
            let records = message.records(size_max.min(LEGACY_DECOMPRESSED_SIZE_MAX)).map_err(|_| None)?;
            for record in records.iter() {
                visit(record.timestamp, record.offset);
            }
            Ok(())
        }
    };

    // A batch that fails within the small limit is scanned again with the large one, but only by one thread
    // at a time.
    if scan(SMALL_BATCH_SIZE_MAX).is_err() {
        let _exclusive = LARGE_BATCH.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(Some(RecordError::Compression(error @ CompressionError::Unsupported { .. }))) =
            scan(DECOMPRESSED_SIZE_MAX)
        {
            return Err(StorageError::new(Operation::Read, dir, std::io::Error::other(error)));
        }
    }
    Ok(found)
}
