//! Reads of remote segments: by offset, by timestamp, and ahead of a consumer. Every batch is verified.
//!
//! Source: Kafka `RemoteLogManager.read`, `RemoteLogManager.findOffsetByTimestamp`.

use std::cell::Cell;
use std::cmp::Reverse;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::BatchView;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::cache::{Key, Value};
use super::segment::LOG;
use super::{RemoteError, RemoteErrorKind, RemoteLog, RemoteSegment, RemoteStorage, SegmentIndexes};
use crate::index::IndexEntry;
use crate::index::offset::OffsetEntry;
use crate::index::time::TimeEntry;
use crate::index::transaction::AbortedTransactionEntry;
use crate::io::CopiedRange;
use crate::log::{AbortedTransaction, ReadRequest, Region, TimestampedOffset, first_record};

/// Maximum size in bytes of one read, unless its first batch is larger.
const READ_SIZE_MAX: u32 = 8 << 20;
/// Number of blocks that are read ahead of a sequential reader.
const READ_AHEAD_BLOCKS: usize = 8;

/// A job that reads batches of one remote segment.
#[derive(Debug)]
pub struct RemoteRead {
    /// The storage.
    pub storage: Arc<RemoteStorage>,
    /// The remote log. It must provide `request.offset`.
    pub log: Arc<RemoteLog>,
    /// The offsets and the size to read. The first batch is always returned whole.
    pub request: ReadRequest,
    /// The local log start offset.
    pub local_start: Offset,
    /// For a `read_committed` reader, the transactions that local markers abort and that began below
    /// `local_start`.
    pub locally_aborted: Option<Vec<AbortedTransaction>>,
}

/// The result of a [`RemoteRead`].
#[derive(Clone, Debug)]
pub struct RemoteRecords {
    /// Whole batches in memory; `None` if there are none below the request's upper bound.
    pub region: Option<Region>,
    /// The aborted transactions that overlap them, if the reader needs those.
    pub aborted: Vec<AbortedTransaction>,
}

/// A job that downloads a block into the cache before a consumer needs it.
#[derive(Debug)]
pub struct ReadAhead {
    storage: Arc<RemoteStorage>,
    segment: Arc<RemoteSegment>,
    block: u32,
}

/// A job that finds the first remote record with at least a timestamp.
#[derive(Debug)]
pub struct RemoteSearch {
    /// The storage.
    pub storage: Arc<RemoteStorage>,
    /// The remote log.
    pub log: Arc<RemoteLog>,
    /// The offsets to search: from the log start offset to the local one.
    pub offsets: Range<Offset>,
    /// The timestamp to find.
    pub target: Timestamp,
}

impl RemoteRead {
    /// Runs the read, which ends at the local log. Also returns the blocks to read ahead; dropping one
    /// cancels it.
    ///
    /// Errors: the store fails, or the first batch or an index that the read needs is missing or corrupt.
    pub fn run(mut self) -> Result<(RemoteRecords, Vec<ReadAhead>), RemoteError> {
        // Another replica's segment may extend into the local log, where `locally_aborted` is incomplete.
        self.request.upper_bound = self.request.upper_bound.min(self.local_start);

        let first = self.log.index_of(self.request.offset).expect("the remote log has the offset");
        let mut next = self.request.offset;
        // Compaction before the topic was tiered may have left offsets without a batch. So the read moves on
        // through adjacent ranges until it finds one.
        for (index, range) in self.log.ranges().iter().enumerate().skip(first) {
            if next >= self.request.upper_bound || range.offsets.start > next {
                break;
            }
            next = range.offsets.end;

            let mut cursor = Cursor::at(&self.storage, &range.segment, self.request.offset)?;
            let Some(region) = self.read_batches(&mut cursor, &range.offsets)? else { continue };
            let aborted = self.aborted(index, region.end_offset)?;
            return Ok((RemoteRecords { region: Some(region), aborted }, self.read_ahead(index, &cursor)));
        }

        // No batch was found. That is an error only if the remote segments end, or have a gap, below the
        // upper bound.
        if next < self.request.upper_bound {
            return Err(gap_error(&self.storage, Some(&self.log.ranges()[first].segment), next));
        }
        Ok((RemoteRecords { region: None, aborted: Vec::new() }, Vec::new()))
    }

    /// Reads whole batches from the cursor, within the request's bounds and the `offsets` that the cursor's
    /// segment provides. Returns `None` if there is no such batch.
    fn read_batches(
        &self,
        cursor: &mut Cursor<'_>,
        offsets: &Range<Offset>,
    ) -> Result<Option<Region>, RemoteError> {
        let from = self.request.offset.max(offsets.start);
        let end = self.request.upper_bound.min(offsets.end);
        let size_max = self.request.max_bytes.min(READ_SIZE_MAX) as usize;

        let mut bytes = Vec::new();
        let mut read = None::<Range<Offset>>;
        while let Some(header) = cursor.next {
            // An unverified header must not end a read that has no batch yet: the segment would be skipped.
            if read.is_some() && (bytes.len() + header.size_bytes() > size_max || header.last_offset() >= end)
            {
                break;
            }

            let batch = match cursor.take() {
                Ok(batch) => batch,
                // The next read starts with this batch, and reports the error.
                Err(_) if read.is_some() => break,
                Err(error) => return Err(error),
            };
            if header.last_offset() >= end {
                break;
            }

            // The cursor starts at an index entry, which may be before the requested offset.
            if header.last_offset() >= from {
                if read.is_none() {
                    bytes.reserve(
                        size_max.min((cursor.segment.size - cursor.position) as usize + batch.len()),
                    );
                }
                bytes.extend_from_slice(&batch);
                let start = read.map_or(header.base_offset().unwrap_or(from), |read| read.start);
                read = Some(start..header.next_offset());
            }
        }

        Ok(read.map(|offsets| Region {
            position: 0,
            size: bytes.len() as u32,
            file: Arc::new(CopiedRange::new(Path::new(&cursor.key()), 0, bytes.into())),
            base_offset: offsets.start,
            segment_base_offset: cursor.segment.start_offset,
            end_offset: offsets.end,
            first_batch_is_partial: false,
            expected: offsets.start,
        }))
    }

    /// Returns the aborted transactions with records from the requested offset up to `to`. Their markers may
    /// be in any segment from that of the range at `first` on, remote or local.
    fn aborted(&self, first: usize, to: Offset) -> Result<Vec<AbortedTransaction>, RemoteError> {
        let Some(local) = &self.locally_aborted else { return Ok(Vec::new()) };

        let from = self.request.offset;
        let mut found = Vec::new();
        let mut searched_to = from;
        for (index, range) in self.log.ranges().iter().enumerate().skip(first) {
            if searched_to >= self.local_start {
                break;
            }

            self.check_no_gap_before(index, first)?;
            searched_to = range.offsets.end;
            if index > first && !range.segment.may_have_aborts {
                continue;
            }
            let indexes = self.storage.indexes(&range.segment)?;

            // The search ends once every transaction that began below `to` has ended. Two things show that:
            // the producer snapshot at the segment's end, and the last stable offset of an index entry.
            let mut is_complete = has_bug(Bug::HideLaterRemoteAborts)
                || (searched_to == range.segment.end_offset
                    && indexes.first_open_offset.is_none_or(|open| open >= to));
            for entry in indexes.aborted.iter().filter(|entry| range.offsets.contains(&entry.last_offset)) {
                let AbortedTransactionEntry { producer_id, first_offset, last_offset, .. } = *entry;
                if last_offset >= from && first_offset < to {
                    found.push(AbortedTransaction { producer_id, first_offset, last_offset });
                }
                is_complete |= entry.last_stable_offset >= to;
            }
            if is_complete {
                return Ok(found);
            }
        }

        // A transaction may still be open at the end of the remote segments, and be aborted by a local
        // marker.
        if searched_to < self.local_start {
            return Err(gap_error(&self.storage, Some(&self.log.ranges()[first].segment), searched_to));
        }
        found.extend(
            local.iter().filter(|aborted| aborted.last_offset >= searched_to && aborted.first_offset < to),
        );
        Ok(found)
    }

    fn check_no_gap_before(&self, index: usize, first: usize) -> Result<(), RemoteError> {
        match &self.log.ranges()[index.saturating_sub(1).max(first)..=index] {
            [before, range] if before.offsets.end < range.offsets.start => {
                Err(gap_error(&self.storage, Some(&range.segment), before.offsets.end))
            }
            _ => Ok(()),
        }
    }

    /// Reserves the blocks after the cursor, across segments. A reader that has hit the cache gets
    /// [`READ_AHEAD_BLOCKS`]. One that has missed it may only have jumped to this offset, and may not read
    /// on, so it gets one block.
    fn read_ahead(&self, index: usize, cursor: &Cursor<'_>) -> Vec<ReadAhead> {
        let storage = &self.storage;
        let block_size = self.storage.block_size;
        let remote =
            self.log.ranges()[index..].iter().take_while(|range| range.offsets.start < self.local_start);

        let blocks = remote.enumerate().flat_map(|(at, range)| {
            let first = if at == 0 { cursor.position / block_size + 1 } else { 0 };
            (first..range.segment.size.div_ceil(block_size)).map(move |block| (&range.segment, block))
        });

        let blocks = blocks.take(if cursor.has_hit_cache { READ_AHEAD_BLOCKS } else { 1 });
        blocks
            .filter(|(segment, block)| {
                storage.cache.begin_read_ahead(Key::Block(segment.id, *block), block_size)
            })
            .map(|(segment, block)| ReadAhead {
                storage: Arc::clone(storage),
                segment: Arc::clone(segment),
                block,
            })
            .collect()
    }
}

fn gap_error(storage: &RemoteStorage, near: Option<&RemoteSegment>, offset: Offset) -> RemoteError {
    let dir = near.map_or_else(|| storage.prefix.clone(), |near| near.partition.dir(&storage.prefix));
    RemoteError::new(RemoteErrorKind::Missing, &dir, format!("no segment has offset {offset}"))
}

impl ReadAhead {
    /// Downloads the block. A failure is left for its reader to report.
    pub fn run(self) {
        if let Ok(indexes) = self.storage.indexes(&self.segment) {
            let _ = self.storage.block(&self.segment, &indexes, self.block, true);
        }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.storage.cache.end_read_ahead(Key::Block(self.segment.id, self.block));
    }
}

impl RemoteSearch {
    /// Runs the search, and returns `None` if no record matches.
    ///
    /// Errors: the store fails, or a part of the log before the result is missing or corrupt.
    pub fn run(self) -> Result<Option<TimestampedOffset>, RemoteError> {
        let mut next = self.offsets.start;
        for range in self.log.ranges().iter().filter(|range| range.offsets.end > self.offsets.start) {
            if next >= self.offsets.end {
                break;
            }
            if range.offsets.start > next {
                return Err(gap_error(&self.storage, Some(&range.segment), next));
            }

            if range.segment.max_timestamp >= self.target
                && let Some(found) = self.search(&range.segment, next..range.offsets.end, self.target)?
            {
                return Ok(Some(found));
            }
            next = range.offsets.end;
        }

        if next < self.offsets.end {
            return Err(gap_error(
                &self.storage,
                self.log.ranges().last().map(|range| &*range.segment),
                next,
            ));
        }
        Ok(None)
    }

    /// Returns the first record with the largest timestamp, if that is at least the target.
    ///
    /// Errors: the store fails, or a segment is corrupt.
    pub fn find_largest(self) -> Result<Option<TimestampedOffset>, RemoteError> {
        let clipped = self.log.ranges().iter().map(|range| {
            (
                &range.segment,
                range.offsets.start.max(self.offsets.start)..range.offsets.end.min(self.offsets.end),
            )
        });
        let mut candidates: Vec<_> = clipped.filter(|(_, offsets)| !offsets.is_empty()).collect();

        // A later timestamp wins, and then an earlier offset. A segment's own largest timestamp bounds its
        // records. So the segments are searched in that order, and those that cannot win are not downloaded.
        candidates.sort_by_key(|(segment, _)| Reverse(segment.max_timestamp));

        let rank = |found: &TimestampedOffset| (found.timestamp, Reverse(found.offset));
        let mut best = None;
        for (segment, offsets) in candidates {
            let bound = (segment.max_timestamp, Reverse(offsets.start));
            if segment.max_timestamp < self.target || best.as_ref().is_some_and(|best| rank(best) > bound) {
                continue;
            }

            let mut found = self.search(segment, offsets.clone(), segment.max_timestamp)?;
            // Nothing is found if the record with the segment's largest timestamp is deleted, or belongs to
            // another lineage. The largest timestamp among `offsets` must then be read from the batches.
            if found.is_none() {
                let largest = self.largest_in(segment, offsets.clone())?;
                found = self.search(segment, offsets, largest.max(self.target))?;
            }

            best = best.into_iter().chain(found).max_by_key(rank);
        }
        Ok(best)
    }

    /// Returns the largest timestamp of the records at `offsets`, all of whose batches are read.
    fn largest_in(&self, segment: &RemoteSegment, offsets: Range<Offset>) -> Result<Timestamp, RemoteError> {
        let mut cursor = Cursor::at(&self.storage, segment, offsets.start)?;

        // `track` never accepts a record, so `first_record` calls it for all records of a batch.
        let largest = Cell::new(Timestamp::NONE);
        let track = |timestamp: Timestamp, offset| {
            if offsets.contains(&offset) {
                largest.set(timestamp.max(largest.get()));
            }
            false
        };

        while let Some(header) = cursor.next
            && cursor.next_offset < offsets.end
        {
            let batch = cursor.take()?;
            if header.max_timestamp() > largest.get() {
                first_record(Path::new(""), &batch, &header, track).map_err(|error| {
                    RemoteError::new(RemoteErrorKind::Unavailable, &cursor.key(), error.source)
                })?;
            }
        }
        Ok(largest.get())
    }

    /// Returns the first record of `segment` within `offsets` whose timestamp is at least `target`.
    fn search(
        &self,
        segment: &RemoteSegment,
        offsets: Range<Offset>,
        target: Timestamp,
    ) -> Result<Option<TimestampedOffset>, RemoteError> {
        // No record up to the last time index entry below the target can match, so the scan starts there.
        let times = &self.storage.indexes(segment)?.times;
        let floor = floor(times, |entry: &TimeEntry| entry.timestamp < target);
        let floor = segment.start_offset.plus(floor.map_or(0, |entry| entry.relative_offset.into()));
        let mut cursor = Cursor::at(&self.storage, segment, floor.max(offsets.start))?;

        while let Some(header) = cursor.next
            && cursor.next_offset < offsets.end
        {
            let batch = cursor.take()?;
            if header.max_timestamp() < target {
                continue;
            }

            let is_wanted = |timestamp, offset| timestamp >= target && offsets.contains(&offset);
            let found = first_record(Path::new(""), &batch, &header, is_wanted).map_err(|error| {
                RemoteError::new(RemoteErrorKind::Unavailable, &cursor.key(), error.source)
            })?;
            if let Some((timestamp, offset)) = found {
                let epoch = segment.epoch_ranges().find(|(_, range)| range.contains(&offset));
                let leader_epoch = epoch.map(|(leader_epoch, _)| leader_epoch);
                return Ok(Some(TimestampedOffset { timestamp, offset, leader_epoch }));
            }
        }
        Ok(None)
    }
}

/// Returns the last entry of an index that satisfies `is_below`.
fn floor<E: IndexEntry>(index: &[u8], is_below: impl Fn(&E) -> bool) -> Option<E> {
    let entry = |at: usize| E::decode(&index[at * E::SIZE..]);
    let mut low = 0;
    let mut high = index.len() / E::SIZE;
    while low < high {
        let middle = low + (high - low) / 2;
        if is_below(&entry(middle)) { low = middle + 1 } else { high = middle }
    }
    low.checked_sub(1).map(entry)
}

impl RemoteStorage {
    /// Returns `true` if `log` has every batch of `segment`, byte for byte. Downloads both up to the first
    /// difference. Equal offsets and leader epochs prove nothing after a restore.
    pub fn is_redundant(&self, segment: &RemoteSegment, log: &RemoteLog) -> Result<bool, RemoteError> {
        if log.first_gap(segment.start_offset..segment.end_offset).is_some() {
            return Ok(false);
        }

        let mut own = Cursor::at(self, segment, segment.start_offset)?;
        while let Some(header) = own.next {
            // The log's segments may end at other offsets, so compare with one of its ranges at a time.
            let Some(index) = log.index_of(header.last_offset()) else { return Ok(false) };
            let range = &log.ranges()[index];
            let mut other = Cursor::before(self, &range.segment, header.last_offset())?;
            while own.next.is_some_and(|next| range.offsets.contains(&next.last_offset())) {
                if other.next.is_none() || own.take()? != other.take()? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns the first batch of `segment` that ends at or after `offset`, if there is one.
    pub fn batch_at(&self, segment: &RemoteSegment, offset: Offset) -> Result<Option<Bytes>, RemoteError> {
        let mut cursor = Cursor::before(self, segment, offset)?;
        cursor.next.map(|_| cursor.take()).transpose()
    }

    /// Verifies the indexes of `segment`, and its batches with `offsets`. Bypasses the cache, which proves
    /// nothing about the objects as they are now.
    ///
    /// Errors: the store fails, or an object is missing or corrupt.
    pub fn verify(&self, segment: &RemoteSegment, offsets: Range<Offset>) -> Result<(), RemoteError> {
        let mut cursor = Cursor::open(self, segment, offsets.start, Caching::Bypassed)?;
        while cursor.next.is_some() && cursor.next_offset < offsets.end {
            cursor.take()?;
        }
        Ok(())
    }

    /// Returns about `size` bytes of verified batches of `segment`, from the one that contains `offset` on.
    /// They end before a corrupt batch. The result is empty if no batch ends at or after `offset`.
    ///
    /// Errors: the store fails, or the first batch is missing or corrupt.
    pub fn read_intact(
        &self,
        segment: &RemoteSegment,
        offset: Offset,
        size: usize,
    ) -> Result<Vec<u8>, RemoteError> {
        let mut cursor = Cursor::at(self, segment, offset)?;

        // Corrupt records in an earlier batch must not hide the requested one.
        while let Some(header) = cursor.next.filter(|next| next.last_offset() < offset) {
            cursor.skip(&header)?;
        }

        let mut bytes = Vec::new();
        while cursor.next.is_some() && bytes.len() < size {
            match cursor.take() {
                Ok(batch) => bytes.extend_from_slice(&batch),
                Err(error) if bytes.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(bytes)
    }

    /// Returns a block of a segment through the cache, and `true` if it had been requested before.
    fn block(
        &self,
        segment: &RemoteSegment,
        indexes: &SegmentIndexes,
        block: u32,
        is_read_ahead: bool,
    ) -> Result<(Bytes, bool), RemoteError> {
        let start = block * self.block_size;
        let range = start..start.saturating_add(self.block_size).min(segment.size);
        let size = range.len();
        let download = || self.download(segment, indexes, range).map(Value::Block);
        match self.cache.get(Key::Block(segment.id, block), is_read_ahead, download)? {
            (Value::Block(bytes), is_hit) if bytes.len() == size => Ok((bytes, is_hit)),
            (Value::Block(_), _) => Err(self.duplicate_id_error(segment)),
            (Value::Indexes(_), _) => unreachable!("the key is that of a block"),
        }
    }
}

/// A cursor's use of the broker's cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caching {
    Used,
    Bypassed,
}

/// A position in a remote segment, from which verified batches are taken.
struct Cursor<'a> {
    storage: &'a RemoteStorage,
    segment: &'a RemoteSegment,
    indexes: Arc<SegmentIndexes>,
    /// The latest block, with its index.
    block: Option<(u32, Bytes)>,
    caching: Caching,
    has_hit_cache: bool,
    position: u32,
    /// The unverified header at `position`; `None` at the end.
    next: Option<AnyHeader>,
    /// The lowest offset that the batch at `position` may have.
    next_offset: Offset,
    /// The offset of the index entry at which the cursor began, until a batch has ended with it. Old versions
    /// of Kafka index the last of several batches at the position of the first.
    unconfirmed: Option<Offset>,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at most one index interval before the batch that contains `offset`.
    fn at(
        storage: &'a RemoteStorage,
        segment: &'a RemoteSegment,
        offset: Offset,
    ) -> Result<Self, RemoteError> {
        Self::open(storage, segment, offset, Caching::Used)
    }

    fn open(
        storage: &'a RemoteStorage,
        segment: &'a RemoteSegment,
        offset: Offset,
        caching: Caching,
    ) -> Result<Self, RemoteError> {
        let indexes = match caching {
            Caching::Used => storage.indexes(segment)?,
            Caching::Bypassed => Arc::new(storage.download_indexes(segment)?),
        };

        // Start at the last index entry at or below `offset`. `take` later confirms that entry against the
        // batches.
        let last_offset = |entry: &OffsetEntry| segment.start_offset.plus(entry.relative_offset.into());
        let entry = floor(&indexes.offsets, |entry: &OffsetEntry| last_offset(entry) <= offset);
        let position = entry.map_or(0, |entry| entry.position);
        let next_offset = segment.start_offset;

        let mut cursor = Self {
            storage,
            segment,
            indexes,
            block: None,
            caching,
            has_hit_cache: false,
            position,
            next: None,
            next_offset,
            unconfirmed: entry.as_ref().map(last_offset),
        };

        cursor.next = cursor.header_at(position)?;
        if entry.is_some() && cursor.next.is_none() {
            return Err(cursor.corrupt(position, "the offset index does not match it"));
        }
        Ok(cursor)
    }

    /// Creates a cursor at the first batch that ends at or after `offset`.
    fn before(
        storage: &'a RemoteStorage,
        segment: &'a RemoteSegment,
        offset: Offset,
    ) -> Result<Self, RemoteError> {
        let mut cursor = Self::at(storage, segment, offset)?;
        while cursor.next.is_some_and(|next| next.last_offset() < offset) {
            cursor.take()?;
        }
        Ok(cursor)
    }

    /// Verifies and returns the batch at the cursor, which must not be at the end, and advances.
    fn take(&mut self) -> Result<Bytes, RemoteError> {
        let header = self.next.expect("the cursor has a batch");
        let position = self.position;
        let bytes = self.bytes(position, header.size_bytes())?;

        let has_valid_crc = match header {
            AnyHeader::Current(_) => {
                BatchView::first_of(&bytes).is_ok_and(|batch| batch.verify_crc().is_ok())
            }
            AnyHeader::Legacy(_) => {
                LegacyView::first_of(&bytes).is_ok_and(|batch| batch.verify_crc().is_ok())
            }
        };
        if !has_valid_crc {
            return Err(self.corrupt(position, "its CRC does not match"));
        }

        let end = position + bytes.len() as u32;
        // The CRC covers neither the base offset, which the neighbors confirm, nor the leader epoch.
        let next = self.header_at(end)?;
        let first_offset = |header: &AnyHeader| header.base_offset().unwrap_or(header.last_offset());
        let limit = next.as_ref().map_or(self.segment.end_offset, first_offset);
        let has_valid_epoch = self.segment.allows_epoch_of(&header);
        if first_offset(&header) < self.next_offset || header.last_offset() >= limit || !has_valid_epoch {
            return Err(self.corrupt(position, "its offset or leader epoch is out of order"));
        }

        // A batch must end exactly at the offset of the index entry at which the cursor began. If the cursor
        // passes that offset, or the segment ends first, the entry was wrong.
        self.unconfirmed.take_if(|indexed| *indexed == header.last_offset());
        if self.unconfirmed.is_some_and(|indexed| indexed < header.last_offset() || next.is_none()) {
            return Err(self.corrupt(position, "the offset index does not match it"));
        }

        self.position = end;
        self.next = next;
        self.next_offset = header.next_offset();
        Ok(bytes)
    }

    /// Advances past the batch at the cursor, which has this `header`, without verifying it.
    fn skip(&mut self, header: &AnyHeader) -> Result<(), RemoteError> {
        self.unconfirmed = None;
        self.position += header.size_bytes() as u32;
        self.next = self.header_at(self.position)?;
        Ok(())
    }

    fn header_at(&mut self, position: u32) -> Result<Option<AnyHeader>, RemoteError> {
        let Some(left @ 1..) = self.segment.size.checked_sub(position) else { return Ok(None) };
        match AnyHeader::parse(&self.bytes(position, RECORD_BATCH_OVERHEAD.min(left as usize))?) {
            Ok(header) if header.size_bytes() <= left as usize => Ok(Some(header)),
            Ok(_) => Err(self.corrupt(position, "it exceeds the segment")),
            Err(error) => Err(self.corrupt(position, error)),
        }
    }

    /// Returns bytes within the segment. They are copied only if they span blocks.
    fn bytes(&mut self, position: u32, size: usize) -> Result<Bytes, RemoteError> {
        let block_size = self.storage.block_size;
        let mut joined = Vec::new();
        while joined.len() < size {
            let at = position + joined.len() as u32;
            let index = at / block_size;
            let start = (at % block_size) as usize;
            let block = match &self.block {
                Some((held, block)) if *held == index => block,
                _ if self.caching == Caching::Bypassed => {
                    let from = index * block_size;
                    let range = from..from.saturating_add(block_size).min(self.segment.size);
                    let block = self.storage.download(self.segment, &self.indexes, range)?;
                    &self.block.insert((index, block)).1
                }
                _ => {
                    let (block, is_hit) = self.storage.block(self.segment, &self.indexes, index, false)?;
                    self.has_hit_cache |= is_hit;
                    &self.block.insert((index, block)).1
                }
            };

            let end = block.len().min(start + size - joined.len());
            if end - start == size {
                return Ok(block.slice(start..end));
            }
            joined.extend_from_slice(&block[start..end]);
        }
        Ok(joined.into())
    }

    fn key(&self) -> String {
        self.segment.key(&self.storage.prefix, LOG)
    }

    fn corrupt(&self, position: u32, reason: impl std::fmt::Display) -> RemoteError {
        self.storage.cache.evict_segment(self.segment.id);
        RemoteError::corrupt(&self.key(), format!("invalid batch at position {position}: {reason}"))
    }
}
