//! Lookup of the batch that contains an offset.

use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use super::nonblocking::DeferredWork;
use super::overlap::{SegmentEnd, locate_corruption};
use super::recover::{BadBatch, BatchBounds, Previous, check_batch};
use super::{KeptRange, Log};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault, check_crc};
use crate::error::StorageError;
use crate::index::lookup::{Key, neighbors};
use crate::index::offset::OffsetEntry;
use crate::io::DiskFile;
use crate::layout::FileKind;
use crate::recovery::Search;

/// Read size of a lookup in bytes. Two index entries are a few kilobytes or one batch apart.
const LOOKUP_CHUNK_SIZE: usize = 1024;

/// Maximum number of page cache misses that a blocking lookup resolves one by one: in the index, and around
/// two of its entries.
const GAPS_MAX: usize = 6;

/// Location of a batch in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchLocation {
    pub position: u32,
    pub size: u32,
    pub base_offset: Offset,
    /// Lowest valid base offset of the batch: the end offset of the previous one.
    pub expected: Offset,
}

impl Log {
    /// Finds the first batch in the segment at `index` whose last offset is at least `offset`. Returns `None`
    /// if there is none. A corrupt range counts as one batch.
    pub(super) fn find_batch(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Option<BatchLocation>, ReadFault> {
        if let Some(location) = self.find_recent(index, offset) {
            return Ok(Some(location));
        }

        match self.find_by_index(index, offset, access)? {
            Ok(location) => Ok(location),
            // The index points to a position without the expected batch, so it is corrupt.
            Err(BadIndex) => {
                self.rebuild_indexes(index)?;
                Ok(self.find_by_index(index, offset, access)?.unwrap_or(None))
            }
        }
    }

    /// Like [`Self::find_batch`], but only among the [recent batches](super::recent_batches).
    fn find_recent(&self, index: usize, offset: Offset) -> Option<BatchLocation> {
        if index + 1 != self.segments.len() || offset >= self.log_end_offset {
            return None;
        }

        let (batch, next) = self.recent.holder_of(offset)?;
        let end = next.map_or(self.active().size, |next| next.position);
        Some(BatchLocation {
            position: batch.position,
            size: end - batch.position,
            base_offset: batch.base_offset,
            expected: batch.base_offset,
        })
    }

    /// Looks up `offset` in the index. A blocking lookup also marks the data that it loads as unverified,
    /// because the next reader finds that data in the page cache and must not trust it.
    fn find_by_index(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Result<Option<BatchLocation>, BadIndex>, ReadFault> {
        for _ in 0..GAPS_MAX {
            match self.follow_index(index, offset, Access::Cached) {
                Err(ReadFault::Cold(cold)) if access == Access::Wait => {
                    self.invalidate_cold(&cold);
                    cold.run()?;
                }
                found => return found,
            }
        }

        // After too many misses, read without tracking them, and treat the whole segment as unverified.
        self.segments[index].invalidate_from(0);
        self.follow_index(index, offset, Access::Wait)
    }

    /// Finds the batch for [`Self::find_batch`] with the offset index and the headers after its entry. The
    /// inner error means that an index entry does not match the segment.
    fn follow_index(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Result<Option<BatchLocation>, BadIndex>, ReadFault> {
        let size = self.segments[index].size;
        if size == 0 {
            return Ok(Ok(None));
        }

        self.ensure_indexes(index)?;
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;

        let holds = |range: &&KeptRange| range.offsets.contains(&offset.max(base_offset));
        if let Some(range) = self.corrupt.of(base_offset).find(holds) {
            let position = range.start();
            let start = range.offsets.start;
            let size = range.end() - position;
            return Ok(Ok(Some(BatchLocation { position, size, base_offset: start, expected: start })));
        }

        // The search stays between the corrupt ranges around `offset`. `position` is the next batch to read,
        // and `expected` is the end offset of the batch before it.
        let before = self.corrupt.of(base_offset).rfind(|range| range.offsets.end <= offset.max(base_offset));
        let (mut position, mut expected) =
            before.map_or((0, base_offset), |range| (range.end(), range.offsets.end));
        let after = self.corrupt.of(base_offset).find(|range| range.offsets.start > offset.max(base_offset));
        let intact_to = after.map_or(u32::MAX, KeptRange::start);

        let target = u32::try_from(offset.0.saturating_sub(base_offset.0).max(0)).unwrap_or(u32::MAX);
        let file = segment.file(&*disk, &dir)?;
        let offsets = &segment.indexes().expect("opened above").offsets;
        let found = neighbors(
            offsets,
            Key::Offset(target),
            &mut self.index_block,
            (&*disk, &*dir, base_offset),
            access,
        )?;

        let mut buffer = [0; LOOKUP_CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, size, access, &mut buffer);
        if let Some(next) = found.next.filter(|next| (position..intact_to).contains(&next.position)) {
            // If most batches are indexed, the entry after the floor is the wanted batch.
            let Some(header) = entry_header(&mut reader, next, base_offset, size)? else {
                return Ok(Err(BadIndex));
            };
            if header.base_offset().is_some_and(|base| base <= offset) {
                return Ok(Ok(Some(locate(next.position, &header, offset))));
            }
        }

        let mut passed = None;
        if let Some(floor) = found.floor.filter(|floor| (position..intact_to).contains(&floor.position)) {
            let Some(header) = entry_header(&mut reader, floor, base_offset, size)? else {
                return Ok(Err(BadIndex));
            };
            if header.last_offset() >= offset {
                return Ok(Ok(Some(locate(floor.position, &header, offset))));
            }
            passed = Some((floor.position, header));
            position = floor.position + header.size_bytes() as u32;
            expected = header.next_offset();
        }

        // Read the headers in order. `passed` is the last batch that ends before `offset`.
        while position < size {
            let header = reader.at(position)?;
            let is_ordered = |header: &AnyHeader| header.base_offset().is_none_or(|base| base >= expected);
            let header = match header {
                Ok(header) if is_ordered(&header) && header.last_offset() >= expected => header,
                other => {
                    let path = segment.path(&dir, FileKind::Log);
                    let reason = other.map_or_else(
                        |error| format!("no batch at position {position}: {error}"),
                        |header| {
                            format!(
                                "offset {} at position {position}, expected at least {expected}",
                                header.last_offset()
                            )
                        },
                    );
                    return Err(StorageError::invalid_data(&path, reason).into());
                }
            };

            if header.last_offset() >= offset {
                let found = locate(position, &header, offset);
                if found.base_offset > offset {
                    self.check_before_gap(&file, passed)?;
                }
                return Ok(Ok(Some(BatchLocation { expected, ..found })));
            }

            passed = Some((position, header));
            expected = header.next_offset();
            position += header.size_bytes() as u32;
        }

        // The segment has no batch from `offset` on. If its range includes `offset`, it ends with a gap.
        if offset < self.segment_end(index) {
            self.check_before_gap(&file, passed)?;
        }
        Ok(Ok(None))
    }

    /// Verifies the CRC of the batch before an offset gap. Gaps are rare without compaction, and a corrupt
    /// last offset in that batch would make readers skip records. Blocks on disk I/O.
    fn check_before_gap(
        &self,
        file: &Arc<dyn DiskFile>,
        passed: Option<(u32, AnyHeader)>,
    ) -> Result<(), StorageError> {
        let Some((position, header)) = passed else { return Ok(()) };
        if self.config.cleanup_policy.compact {
            return Ok(());
        }

        let mut buffer = [0; LOOKUP_CHUNK_SIZE];
        let end = position + header.size_bytes() as u32;
        let mut reader = HeaderReader::new(file, end, Access::Wait, &mut buffer);
        check_crc(&mut reader, position, &header, &mut vec![0; CHUNK_SIZE])?.map_err(|fault| {
            StorageError::invalid_data(file.path(), format!("corrupt at position {position}: {fault}"))
        })
    }

    /// Returns the last offset of the first indexed batch at or after `position`, or `None` if there is none
    /// or the index is not open.
    pub(super) fn indexed_offset_from(
        &mut self,
        index: usize,
        position: u32,
        access: Access,
    ) -> Result<Option<Offset>, ReadFault> {
        let segment = &self.segments[index];
        let Some(open) = segment.indexes() else { return Ok(None) };
        let base_offset = segment.base_offset;
        let key = Key::Position(position.saturating_sub(1));
        let location = (&*self.disk, &*self.dir, base_offset);
        let found = neighbors(&open.offsets, key, &mut self.index_block, location, access)?;
        Ok(found.next.map(|entry| base_offset.plus(i64::from(entry.relative_offset))))
    }

    /// Opens the indexes of a segment, and rebuilds them if they are missing or corrupt.
    pub(super) fn ensure_indexes(&mut self, index: usize) -> Result<(), StorageError> {
        if self.segments[index].indexes().is_some() {
            return Ok(());
        }

        let end = self.segment_end(index);
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let config = Arc::clone(&self.config);
        let is_usable = self.segments[index].open_indexes(&*disk, &dir, end, &config)?;

        if !is_usable || !self.is_time_index_valid(index)? {
            // Retention must not use the rejected timestamp if the rebuild is deferred.
            self.segments[index].close_indexes();
            self.rebuild_indexes(index)?;
        }
        Ok(())
    }

    /// Returns `true` if the last time index entry has the timestamp of the batch that it points to.
    /// Retention depends on that entry.
    pub(super) fn is_time_index_valid(&mut self, index: usize) -> Result<bool, StorageError> {
        let segment = &self.segments[index];
        let Some(last) = segment.indexes().and_then(|open| open.times.last()) else { return Ok(true) };
        let offset = segment.base_offset.plus(i64::from(last.relative_offset));

        let found = match self.find_by_index(index, offset, Access::Wait).map_err(ReadFault::into_storage) {
            // A corrupt batch lies between the index entry and the wanted batch. A rebuilt index skips it.
            Err(error) if error.is_corruption() => return Ok(false),
            found => found?,
        };
        let Ok(Some(location)) = found else { return Ok(false) };

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        let size = segment.size;
        let mut buffer = [0; 64];
        let file = segment.file(&*disk, &dir)?;
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let header = reader.at(location.position).map_err(ReadFault::into_storage)?;
        Ok(header.is_ok_and(|header| header.max_timestamp() == last.timestamp))
    }

    /// Rebuilds and writes the offset and time indexes of a segment from its batch headers. Corrupt batches
    /// get no entry, so reading them fails but later batches remain reachable. Returns the end offset of the
    /// last batch. Blocks on disk I/O.
    pub(super) fn rebuild_indexes(&mut self, index: usize) -> Result<Offset, StorageError> {
        if self.segments[index].size > 0 {
            self.deferral.defer_if_nonblocking(
                &self.dir,
                DeferredWork::RebuildIndexes(self.segments[index].base_offset),
            )?;
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let index_interval_bytes = self.config.index_interval_bytes;
        self.index_block = None;
        self.sync.mark_dir_changed();
        self.segments.forget_max_timestamp(index);
        let end = self.segment_end(index);

        let segment = &mut self.segments[index];
        let file = segment.file(&*disk, &dir)?;
        if file.len()? < u64::from(segment.size) {
            return Err(StorageError::missing_bytes(file.path()));
        }
        tracing::info!(path = %file.path().display(), "rebuilding segment indexes");

        segment.reset_sparse_indexes();
        segment.invalidate_from(0);
        let base_offset = segment.base_offset;
        let size = segment.size;

        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let mut position = 0;
        let mut expected = base_offset;
        // A batch is indexed only after the next one has confirmed its offsets.
        let mut last: Option<UnindexedBatch> = None;
        while position < size {
            if let Some((next_position, next_offset)) = self.corrupt.end_of(base_offset, position) {
                if let Some(batch) = last.take() {
                    segment.index_batch(batch.position, &batch.header, index_interval_bytes);
                }
                position = next_position;
                expected = next_offset;
                continue;
            }

            let bounds = BatchBounds { base_offset, expected, end, epoch: None, checks_crc: false };
            let fault = match check_batch(&mut reader, position, &bounds, &mut [])? {
                Ok(header) => {
                    let previous = Previous::new(position, expected, None, header);
                    if let Some(batch) = last.replace(UnindexedBatch { position, header, previous }) {
                        segment.index_batch(batch.position, &batch.header, index_interval_bytes);
                    }
                    expected = header.next_offset();
                    position += header.size_bytes() as u32;
                    continue;
                }
                Err(fault) => fault,
            };

            let mut before = last.take();
            let mut bad = BadBatch { position, expected, epoch_before: None, fault };

            // A wrong length or last offset of a batch is noticed only at the next one. So the CRC of the
            // previous batch decides which of the two is corrupt.
            if let Some(batch) = before
                && let Err(fault) =
                    check_crc(&mut reader, batch.position, &batch.header, &mut vec![0; CHUNK_SIZE])?
            {
                bad = batch.previous.with_fault(fault);
                before = None;
            }

            let previous = before.as_ref().map(|batch| &batch.previous);
            let bad = locate_corruption(&mut reader, previous, bad, SegmentEnd::Known(end))?;
            if let Some(next_valid) = bad.next_valid() {
                // The corruption begins with the previous batch, which therefore gets no entry.
                position = next_valid.position;

                // The offset must not rise. After a truncation, the corruption can seem to reach the former
                // end of the log.
                expected = expected.min(next_valid.base_offset);
                continue;
            }

            expected = bad.expected;
            if let Some(batch) = before {
                segment.index_batch(batch.position, &batch.header, index_interval_bytes);
            }

            // Continue at the next valid batch.
            let search = Search {
                file: &file,
                segment: base_offset,
                size,
                from: bad.position,
                expected,
                may_be_torn: false,
            };
            let Some(next_valid) = search.run()?.next_valid else { break };
            position = next_valid.position;
            expected = next_valid.base_offset;
        }

        if let Some(batch) = last {
            segment.index_batch(batch.position, &batch.header, index_interval_bytes);
        }

        segment.index_max_timestamp();
        segment.spill(&*disk, &dir)?;
        Ok(expected)
    }
}

/// A batch that a rebuild has read, and indexes once the next batch has confirmed its offsets.
#[derive(Clone, Copy)]
struct UnindexedBatch {
    position: u32,
    header: AnyHeader,
    /// The same batch, in the form in which it can be blamed for a fault of the next one.
    previous: Previous,
}

/// An index entry does not match the segment.
struct BadIndex;

/// Returns the location of the batch with `header` at `position`, which a lookup of `offset` has found.
fn locate(position: u32, header: &AnyHeader, offset: Offset) -> BatchLocation {
    // The header of a compressed legacy message set has no first offset, but the set contains `offset`.
    let base_offset = header.base_offset().unwrap_or(offset);
    // The index has confirmed the offsets of this batch.
    BatchLocation { position, size: header.size_bytes() as u32, base_offset, expected: base_offset }
}

/// Returns the header of the batch that an index entry points to, if its last offset matches the entry.
fn entry_header(
    reader: &mut HeaderReader<'_>,
    entry: OffsetEntry,
    base_offset: Offset,
    size: u32,
) -> Result<Option<AnyHeader>, ReadFault> {
    if entry.position >= size {
        return Ok(None);
    }

    let header = reader.at(entry.position)?.ok();
    let expected = base_offset.plus(i64::from(entry.relative_offset));
    Ok(header.filter(|header| header.last_offset() == expected))
}
