//! Reading a log: resolves an offset to the file region to send.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::types::{LeaderEpoch, Offset, ProducerId};

use super::Log;
use super::epoch_check::header_at;
use super::lookup::BatchLocation;
use super::verify_on_read::BatchVerification;
use crate::batch_scanner::{Access, ReadFault};
use crate::error::StorageError;
use crate::index::transaction::AbortedTransactionEntry;
use crate::io::{CopiedRange, DiskFile};
use crate::layout::FileKind;

/// Parameters of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// First offset to read. The region starts with the batch that contains it.
    pub offset: Offset,
    /// Exclusive upper bound: the high watermark, the last stable offset, or the log end offset.
    pub upper_bound: Offset,
    /// Maximum size in bytes. As in Kafka, the last batch may be partial.
    pub max_bytes: u32,
    /// Return the whole first batch even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
}

/// A byte range of a segment file, to be sent to a reader.
#[derive(Clone, Debug)]
pub struct Region {
    /// The segment's file. It stays readable after the segment was deleted.
    pub file: Arc<dyn DiskFile>,
    /// Byte position of the region, always at the start of a batch.
    pub position: u64,
    /// Size in bytes. Never 0.
    pub size: u32,
    /// Base offset of the first batch. It may be below the requested offset.
    pub base_offset: Offset,
    /// Base offset of the segment.
    pub segment_base_offset: Offset,
    /// Exclusive upper bound of the region's offsets. It is exact if the region ends at the request's upper
    /// bound or at the end of the segment, and may be too high otherwise. If the log has aborted
    /// transactions, which are looked up by this offset, the excess is at most one index interval.
    pub end_offset: Offset,
    /// The first batch is larger than the region. Possible only without `min_one_batch`.
    pub first_batch_is_partial: bool,
    /// Lowest valid base offset of the first batch.
    pub(crate) expected: Offset,
}

/// Result of [`Log::read_cached`].
#[derive(Debug)]
pub enum CachedRead {
    /// A region to send.
    Region(Region),
    /// There are no records between the offset and the upper bound.
    Empty,
    /// The index, a batch header or the region is uncached or unverified. Run the job on another thread, then
    /// read again.
    Cold(ColdRead),
}

/// A read job that blocks on disk I/O.
#[derive(Debug)]
pub struct ColdRead(Wanted);

#[derive(Debug)]
enum Wanted {
    /// Bytes of an index, or a header.
    Bytes { file: Arc<dyn DiskFile>, position: u64, size: usize },
    /// Batches to load and verify for a reader.
    Batches(BatchVerification),
}

impl ColdRead {
    pub(crate) const fn new(file: Arc<dyn DiskFile>, position: u64, size: usize) -> Self {
        Self(Wanted::Bytes { file, position, size })
    }

    pub(super) const fn verifying(batches: BatchVerification) -> Self {
        Self(Wanted::Batches(batches))
    }

    /// Returns the file, position and size to load, or `None` for a verification job.
    pub(super) fn location(&self) -> Option<(&Arc<dyn DiskFile>, u64, usize)> {
        match &self.0 {
            Wanted::Bytes { file, position, size } => Some((file, *position, *size)),
            Wanted::Batches(_) => None,
        }
    }

    /// Path of the file that is read.
    #[must_use]
    pub fn path(&self) -> &Path {
        match &self.0 {
            Wanted::Bytes { file, .. } => file.path(),
            Wanted::Batches(batches) => batches.file.path(),
        }
    }

    /// Loads the bytes into the page cache, and verifies them if they are batches. Blocks on disk I/O.
    ///
    /// Errors: the disk fails, or a batch is corrupt.
    pub fn run(self) -> Result<(), StorageError> {
        match self.0 {
            Wanted::Bytes { file, position, size } => warm(&*file, position, size),
            Wanted::Batches(batches) => batches.run(),
        }
    }
}

/// Reads `size` bytes at `position` and discards them, so that they are in the page cache.
fn warm(file: &dyn DiskFile, position: u64, size: usize) -> Result<(), StorageError> {
    let mut buffer = vec![0; size.min(READ_AT_ONCE)];
    let mut done = 0;
    while done < size {
        let wanted = buffer.len().min(size - done);
        let read = file.read_at(&mut buffer[..wanted], position + done as u64)?;
        if read == 0 {
            break;
        }
        done += read;
    }
    Ok(())
}

impl Region {
    /// Returns the leader epoch of the first batch, or [`LeaderEpoch::UNKNOWN`] for a legacy format. The read
    /// that has returned the region has loaded that header into the page cache.
    ///
    /// Errors: the disk fails.
    pub fn first_leader_epoch(&self) -> Result<LeaderEpoch, StorageError> {
        let header = header_at(&*self.file, self.position)?;
        Ok(header.map_or(LeaderEpoch::UNKNOWN, |header| header.leader_epoch))
    }

    /// Returns `true` if sampled bytes of the region are in the page cache. Loads and evictions usually span
    /// at least the sampling distance. The start needs no sample, because the first header was just read.
    fn is_cached(&self) -> Result<bool, StorageError> {
        let last = self.position + u64::from(self.size) - 1;
        let samples = (self.position..last).step_by(SAMPLE_EVERY).skip(1).chain([last]);
        for position in samples {
            match self.file.read_cached_at(&mut [0], position)? {
                None => return Ok(false),
                Some(0) => return Err(StorageError::missing_bytes(self.file.path())),
                Some(_) => {}
            }
        }
        Ok(true)
    }
}

/// Maximum number of bytes per call of a cold read.
const READ_AT_ONCE: usize = 256 << 10;
/// Distance in bytes between page cache samples in a region. It equals the size of one cold read.
const SAMPLE_EVERY: usize = 256 << 10;

/// Failure of a read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// OFFSET_OUT_OF_RANGE (1).
    #[error("offset {offset} is not within {log_start_offset}..={log_end_offset}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// First offset that is readable from the local segments.
        log_start_offset: Offset,
        /// Offset of the next append.
        log_end_offset: Offset,
    },
    /// The disk failed, or the segment is corrupt.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// An aborted transaction whose records a reader must skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer that has written the transaction.
    pub producer_id: ProducerId,
    /// First offset of the transaction in this partition.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
}

impl Log {
    /// Returns the region that starts with the batch containing `request.offset`, or `None` if there is no
    /// batch below the upper bound. May block on disk I/O if the data is not cached.
    ///
    /// Errors: the offset is out of range, or the data cannot be read.
    pub fn read(&mut self, request: &ReadRequest) -> Result<Option<Region>, ReadError> {
        self.read_region(request).inspect_err(|error| self.on_read_error(error))
    }

    fn read_region(&mut self, request: &ReadRequest) -> Result<Option<Region>, ReadError> {
        self.check_in_range(request.offset)?;

        // Try the page cache first, even though this read may block. A miss shows that the data is loaded
        // from the disk again, and must then be verified again.
        let region = match self.find_region(request, Access::Cached) {
            Err(ReadFault::Cold(cold)) => {
                self.invalidate_cold(&cold);
                self.find_region(request, Access::Wait).map_err(ReadFault::into_storage)?
            }
            region => region.map_err(ReadFault::into_storage)?,
        };

        match region {
            Some(region) if !self.was_just_written(&region) && !self.is_verified(&region) => {
                let region = self.verify_now(region)?;
                Ok(Some(self.unpin(region)?))
            }
            region => Ok(region.map(|region| self.unpin(region)).transpose()?),
        }
    }

    /// Like [`Self::read`], but returns a job instead of blocking on uncached index blocks or headers. Never
    /// returns an uncached region, which would block the thread that sends it. A corrupt index is still
    /// rebuilt immediately, unless the log is nonblocking.
    pub fn read_cached(&mut self, request: &ReadRequest) -> Result<CachedRead, ReadError> {
        self.read_cached_region(request).inspect_err(|error| self.on_read_error(error))
    }

    /// Schedules a check of the segment in which a read has found corruption.
    #[cold]
    fn on_read_error(&mut self, error: &ReadError) {
        if let ReadError::Storage(error) = error
            && error.is_corruption()
            && !self.suspect_hole(error)
        {
            self.suspect_segment(&error.path);
        }
    }

    #[inline]
    fn read_cached_region(&mut self, request: &ReadRequest) -> Result<CachedRead, ReadError> {
        self.check_in_range(request.offset)?;
        match self.find_region(request, Access::Cached) {
            Ok(Some(region)) if self.was_just_written(&region) => Ok(CachedRead::Region(self.unpin(region)?)),
            Ok(Some(region)) => {
                // Data that has left the page cache is loaded from the disk again, so its verification ends.
                if !region.is_cached()? {
                    self.invalidate_region(&region);
                }

                let region = if self.is_verified(&region) {
                    region
                } else if self.can_verify_inline(&region)? {
                    self.verify_now(region)?
                } else {
                    return Ok(CachedRead::Cold(self.verification_job(&region)));
                };
                Ok(CachedRead::Region(self.unpin(region)?))
            }
            Ok(None) => Ok(CachedRead::Empty),
            Err(ReadFault::Cold(cold)) => {
                // Loading a header also loads the data around it.
                self.invalidate_cold(&cold);
                Ok(CachedRead::Cold(cold))
            }
            Err(ReadFault::Storage(error)) => Err(error.into()),
        }
    }

    /// Returns the aborted transactions that overlap the offsets `from..to`, in the order of their markers.
    /// Loads the transaction indexes of the segments that have any.
    ///
    /// Errors: the disk fails, or the marker of such a transaction may be in a corrupt range.
    /// Source: Kafka `LocalLog.collectAbortedTransactions`, `TransactionIndex.collectAbortedTxns`.
    pub fn aborted_transactions(
        &mut self,
        from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        self.corrupt.check_decided(&self.dir, from..to)?;

        let mut found = Vec::new();
        let mut next = self.segment_of(from);
        while let Some(index) = self.segments.next_with_aborts(next) {
            next = index + 1;
            for entry in self.transaction_entries(index)? {
                if entry.last_offset >= from && entry.first_offset < to {
                    let AbortedTransactionEntry { producer_id, first_offset, last_offset, .. } = *entry;
                    found.push(AbortedTransaction { producer_id, first_offset, last_offset });
                }
                // Later entries are of transactions that start at or after this entry's last stable offset.
                if entry.last_stable_offset >= to {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns the entries of a segment's transaction index, rebuilding it if the file is corrupt.
    pub(super) fn transaction_entries(
        &mut self,
        index: usize,
    ) -> Result<&[AbortedTransactionEntry], StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;
        let path = segment.path(&dir, FileKind::TransactionIndex);

        let loaded = segment.transactions.load(&*disk, &path, base_offset)?;
        // The file exists only if it had an entry, so an empty one is corrupt.
        if loaded.is_ok_and(|entries| !entries.is_empty()) {
            return Ok(self.segments[index].transactions.loaded());
        }

        // If the rebuild fails or is deferred, the next reader must not take the index for an empty one.
        segment.transactions.release();
        self.rebuild_transactions(index)?;
        Ok(self.segments[index].transactions.loaded())
    }

    /// Copies a region into memory if descriptors are scarce, because a slow reader would keep its file open.
    /// A region without a complete batch is discarded by its reader, and is not worth copying.
    fn unpin(&self, region: Region) -> Result<Region, StorageError> {
        if !self.disk.files().is_scarce() || region.first_batch_is_partial {
            return Ok(region);
        }

        let copy = CopiedRange::read(&*region.file, region.position, region.size as usize)?;
        Ok(Region { file: Arc::new(copy), ..region })
    }

    /// Fails with [`ReadError::OffsetOutOfRange`] unless `offset` is in the local log, or is its end.
    fn check_in_range(&self, offset: Offset) -> Result<(), ReadError> {
        let log_start_offset = self.local_log_start_offset();
        let log_end_offset = self.log_end_offset;
        if offset < log_start_offset || offset > log_end_offset {
            return Err(ReadError::OffsetOutOfRange { offset, log_start_offset, log_end_offset });
        }
        Ok(())
    }

    /// Returns `true` if this process appended the region so recently that it is assumed to be cached.
    fn was_just_written(&self, region: &Region) -> bool {
        let position = u32::try_from(region.position).unwrap_or(0);
        region.segment_base_offset == self.active().base_offset && self.recent.first_from(position).is_some()
    }

    /// Returns the region for `request`, without verifying its batches. A region lies in one segment, and
    /// ends before the next corrupt range.
    fn find_region(&mut self, request: &ReadRequest, access: Access) -> Result<Option<Region>, ReadFault> {
        let upper_bound = request.upper_bound.min(self.log_end_offset);
        if request.offset >= upper_bound {
            return Ok(None);
        }

        self.corrupt.check_readable(&self.dir, request.offset)?;
        let mut index = self.segment_of(request.offset);
        let first = loop {
            if let Some(first) = self.find_batch(index, request.offset, access)? {
                break first;
            }
            // Compaction may have removed the last batches of a segment, so continue with the next one.
            index += 1;
            if index == self.segments.len() || self.segments[index].base_offset >= upper_bound {
                return Ok(None);
            }
        };

        // The region may extend to the byte position `limit`: the start of the next corrupt range, or else
        // that of the batch at the upper bound.
        let corrupt =
            self.corrupt.of(self.segments[index].base_offset).find(|range| range.start() >= first.position);
        let (upper_bound, limit) = match corrupt.map(|range| (range.offsets.start, range.start())) {
            Some((offset, position)) if offset < upper_bound => {
                // If the offset lies in a gap that the corrupt range directly follows, the read reaches the
                // range although the requested offset is readable.
                self.corrupt.check_readable(
                    &self.dir,
                    if position == first.position { offset } else { request.offset },
                )?;
                (offset, position)
            }
            _ => (upper_bound, self.bound_position(index, upper_bound, first, access)?),
        };

        if limit <= first.position {
            return Ok(None);
        }

        let wanted =
            if request.min_one_batch { request.max_bytes.max(first.size) } else { request.max_bytes };
        let size = wanted.min(limit - first.position);
        if size == 0 {
            return Ok(None);
        }

        let end = first.position + size;
        let end_offset = if end == limit {
            upper_bound.min(self.segment_end(index))
        } else {
            self.end_offset_at(index, end, upper_bound, access)?
        };

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        Ok(Some(Region {
            file: segment.file(&*disk, &dir)?,
            position: u64::from(first.position),
            size,
            base_offset: first.base_offset,
            segment_base_offset: segment.base_offset,
            end_offset,
            first_batch_is_partial: size < first.size,
            expected: first.expected,
        }))
    }

    /// Returns the position of the batch that contains `bound` in the segment at `index`, or the end of the
    /// segment.
    fn bound_position(
        &mut self,
        index: usize,
        bound: Offset,
        first: BatchLocation,
        access: Access,
    ) -> Result<u32, ReadFault> {
        if bound >= self.segment_end(index) {
            return Ok(self.segments[index].size);
        }

        let segment = self.segments[index].base_offset;
        if let Some((cached_bound, cached_segment, position)) = self.bound
            && cached_bound == bound
            && cached_segment == segment
        {
            return Ok(position);
        }

        if bound <= first.base_offset {
            return Ok(first.position);
        }

        let found = self.find_batch(index, bound, access)?;
        let position = found.map_or(self.segments[index].size, |location| location.position);
        self.bound = Some((bound, segment, position));
        Ok(position)
    }

    /// Returns an exclusive upper bound of the offsets before position `end` in the segment at `index`. Uses
    /// the index only if there are aborted transactions to report.
    fn end_offset_at(
        &mut self,
        index: usize,
        end: u32,
        upper_bound: Offset,
        access: Access,
    ) -> Result<Offset, ReadFault> {
        let highest = upper_bound.min(self.segment_end(index));

        if index + 1 == self.segments.len()
            && let Some(batch) = self.recent.first_from(end)
        {
            return Ok(batch.base_offset.min(highest));
        }

        if self.segments.next_with_aborts(index).is_none() {
            return Ok(highest);
        }

        let indexed = self.indexed_offset_from(index, end, access)?;
        Ok(indexed.map_or(highest, |offset| offset.min(highest)))
    }
}
