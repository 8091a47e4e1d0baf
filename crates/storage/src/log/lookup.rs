//! From an offset to the batch that holds it.

use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use super::Log;
use super::recover::{BadBatch, Previous, Range, blame, check_batch};
use crate::error::StorageError;
use crate::index::lookup::{Key, neighbours};
use crate::index::offset::OffsetEntry;
use crate::io::DiskFile;
use crate::layout::FileKind;
use crate::recovery::Search;
use crate::walk::{Access, CHUNK_SIZE, HeaderReader, ReadFault, check_crc};

/// What a lookup reads at once: the batches between two index entries are few kilobytes or one batch.
const LOOKUP_CHUNK_SIZE: usize = 1024;

/// So many gaps in the page cache a lookup that waits fills one by one: of the index, and around two of its entries.
const GAPS_MAX: usize = 6;

/// Where a batch lies in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchPlace {
    pub position: u32,
    pub size: u32,
    pub base_offset: Offset,
    /// Where the batch must begin: behind the one before it.
    pub expected: Offset,
}

impl Log {
    /// The first batch of the segment at `index` whose last offset is `offset` or above; `None` if all end before.
    pub(super) fn find_batch(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Option<BatchPlace>, ReadFault> {
        if let Some(place) = self.find_recent(index, offset) {
            return Ok(Some(place));
        }
        match self.find_by_index(index, offset, access)? {
            Ok(place) => Ok(place),
            // The index points to where no such batch is: it is not this segment's.
            Err(BadIndex) => {
                self.rebuild_indexes(index)?;
                Ok(self.find_by_index(index, offset, access)?.unwrap_or(None))
            }
        }
    }

    fn find_recent(&self, index: usize, offset: Offset) -> Option<BatchPlace> {
        if index + 1 != self.segments.len() || offset >= self.log_end_offset {
            return None;
        }
        let (batch, next) = self.recent.holder_of(offset)?;
        let end = next.map_or(self.active().size, |next| next.position);
        Some(BatchPlace {
            position: batch.position,
            size: end - batch.position,
            base_offset: batch.base_offset,
            expected: batch.base_offset,
        })
    }

    /// Whoever waits takes note of what comes from the disk, too: the next reader finds it in the page cache, and must not trust it.
    fn find_by_index(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Result<Option<BatchPlace>, BadIndex>, ReadFault> {
        for _ in 0..GAPS_MAX {
            match self.follow_index(index, offset, Access::Cached) {
                Err(ReadFault::Cold(cold)) if access == Access::Wait => {
                    self.forget_cold(&cold, self.segments[index].base_offset);
                    cold.run()?;
                }
                found => return found,
            }
        }
        self.segments[index].forget_from(0);
        self.follow_index(index, offset, Access::Wait)
    }

    fn follow_index(
        &mut self,
        index: usize,
        offset: Offset,
        access: Access,
    ) -> Result<Result<Option<BatchPlace>, BadIndex>, ReadFault> {
        let size = self.segments[index].size;
        if size == 0 {
            return Ok(Ok(None));
        }
        self.ensure_indexes(index)?;
        let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;
        let target = u32::try_from(offset.0.saturating_sub(base_offset.0).max(0)).unwrap_or(u32::MAX);
        let file = segment.file(&*disk, &dir)?;
        let offsets = &segment.indexes().expect("opened above").offsets;
        let found = neighbours(
            offsets,
            Key::Offset(target),
            &mut self.index_block,
            (&*disk, &*dir, base_offset),
            access,
        )?;
        let mut buffer = [0; LOOKUP_CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, size, access, &mut buffer);
        if let Some(next) = found.next {
            // Where most batches have an entry, the one after the offset's floor is the batch.
            let Some(header) = entry_header(&mut reader, next, base_offset, size)? else {
                return Ok(Err(BadIndex));
            };
            if header.base_offset().is_some_and(|base| base <= offset) {
                return Ok(Ok(Some(place(next.position, &header, offset))));
            }
        }
        let (mut position, mut least) = (0, base_offset);
        let mut passed = None;
        if let Some(floor) = found.floor {
            let Some(header) = entry_header(&mut reader, floor, base_offset, size)? else {
                return Ok(Err(BadIndex));
            };
            if header.last_offset() >= offset {
                return Ok(Ok(Some(place(floor.position, &header, offset))));
            }
            passed = Some((floor.position, header));
            (position, least) = (floor.position + header.size_bytes() as u32, header.next_offset());
        }
        while position < size {
            let header = reader.at(position)?;
            let is_ordered = |header: &AnyHeader| header.base_offset().is_none_or(|base| base >= least);
            let header = match header {
                Ok(header) if is_ordered(&header) && header.last_offset() >= least => header,
                other => {
                    let path = segment.path(&dir, FileKind::Log);
                    let reason = other.map_or_else(
                        |error| format!("no batch at position {position}: {error}"),
                        |header| {
                            format!("offset {} at position {position}, behind {least}", header.last_offset())
                        },
                    );
                    return Err(StorageError::invalid_data(&path, reason).into());
                }
            };
            if header.last_offset() >= offset {
                let found = place(position, &header, offset);
                if found.base_offset > offset {
                    self.check_before_gap(&file, passed)?;
                }
                return Ok(Ok(Some(BatchPlace { expected: least, ..found })));
            }
            passed = Some((position, header));
            least = header.next_offset();
            position += header.size_bytes() as u32;
        }
        if offset < self.segment_end(index) {
            self.check_before_gap(&file, passed)?;
        }
        Ok(Ok(None))
    }

    /// No batch holds an offset. Without compaction that is rare, and the batch before, at this position, may have a damaged header
    /// that says too little: its reader would skip records. Waits for the disk.
    fn check_before_gap(
        &self,
        file: &Arc<dyn DiskFile>,
        passed: Option<(u32, AnyHeader)>,
    ) -> Result<(), StorageError> {
        let Some((position, header)) = passed.filter(|_| !self.config.cleanup_policy.compact) else {
            return Ok(());
        };
        let (mut buffer, end) = ([0; LOOKUP_CHUNK_SIZE], position + header.size_bytes() as u32);
        let mut reader = HeaderReader::new(file, end, Access::Wait, &mut buffer);
        check_crc(&mut reader, position, &header, &mut vec![0; CHUNK_SIZE])?.map_err(|fault| {
            StorageError::invalid_data(file.path(), format!("damaged at position {position}: {fault}"))
        })
    }

    /// The last offset of an indexed batch that begins at `position` or behind; `None` if there is none, or the index is not open.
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
        let place = (&*self.disk, &*self.dir, base_offset);
        let found = neighbours(&open.offsets, key, &mut self.index_block, place, access)?;
        Ok(found.next.map(|entry| base_offset.plus(i64::from(entry.relative_offset))))
    }

    /// Opens the indexes of a segment, and makes them anew if they are missing or cannot be its own.
    pub(super) fn ensure_indexes(&mut self, index: usize) -> Result<(), StorageError> {
        if self.segments[index].indexes().is_some() {
            return Ok(());
        }
        let end = self.segment_end(index);
        let (disk, dir, config) = (Arc::clone(&self.disk), Arc::clone(&self.dir), Arc::clone(&self.config));
        let is_usable = self.segments[index].open_indexes(&*disk, &dir, end, &config)?;
        if !is_usable || !self.is_time_index_right(index)? {
            self.rebuild_indexes(index)?;
        }
        Ok(())
    }

    /// Whether the last entry of a segment's time index has the timestamp of the batch that it points to: retention goes by it.
    pub(super) fn is_time_index_right(&mut self, index: usize) -> Result<bool, StorageError> {
        let segment = &self.segments[index];
        let Some(last) = segment.indexes().and_then(|open| open.times.last()) else { return Ok(true) };
        let offset = segment.base_offset.plus(i64::from(last.relative_offset));
        let found = match self.find_by_index(index, offset, Access::Wait).map_err(ReadFault::into_storage) {
            // A damaged batch between the index and the one that is looked for: whoever makes the index anew passes it by.
            Err(error) if error.is_damage() => return Ok(false),
            found => found?,
        };
        let Ok(Some(place)) = found else { return Ok(false) };
        let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
        let segment = &mut self.segments[index];
        let size = segment.size;
        let mut buffer = [0; 64];
        let file = segment.file(&*disk, &dir)?;
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let header = reader.at(place.position).map_err(ReadFault::into_storage)?;
        Ok(header.is_ok_and(|header| header.max_timestamp() == last.timestamp))
    }

    /// Makes offset and time index of a segment anew from its batches' headers, and writes them. What is damaged has no entry: readers
    /// that reach it are told, those who want what lies behind it find that. Answers the end of the last batch. Waits for the disk.
    pub(super) fn rebuild_indexes(&mut self, index: usize) -> Result<Offset, StorageError> {
        let (disk, dir) = (Arc::clone(&self.disk), Arc::clone(&self.dir));
        let index_interval_bytes = self.config.index_interval_bytes;
        self.index_block = None;
        self.sync.note_dir_change();
        let end = self.segment_end(index);
        let segment = &mut self.segments[index];
        let file = segment.file(&*disk, &dir)?;
        tracing::info!(path = %file.path().display(), "making the indexes of a segment anew");
        segment.reset_sparse_indexes();
        segment.forget_from(0);
        let (base_offset, size) = (segment.base_offset, segment.size);
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let (mut position, mut expected) = (0, base_offset);
        // The last batch gets its entry when the next one shows that it was in its place.
        let mut last: Option<(u32, AnyHeader, Previous)> = None;
        while position < size {
            let range = Range { base_offset, expected, end, epoch: None, checks_crc: false };
            let fault = match check_batch(&mut reader, position, &range, &mut [])? {
                Ok(header) => {
                    let previous = Previous::new(position, expected, None, header);
                    if let Some((position, header, _)) = last.replace((position, header, previous)) {
                        segment.index_batch(position, &header, index_interval_bytes);
                    }
                    expected = header.next_offset();
                    position += header.size_bytes() as u32;
                    continue;
                }
                Err(fault) => fault,
            };
            let before = last.take();
            let entry = before.as_ref().map(|(position, header, _)| (*position, *header));
            let bad = BadBatch { position, expected, epoch_before: None, fault };
            let bad = blame(before.as_ref().map(|(.., previous)| previous), bad);
            expected = bad.expected;
            if bad.is_whole() {
                // It was the one before.
                continue;
            }
            if let Some((position, header)) = entry {
                segment.index_batch(position, &header, index_interval_bytes);
            }
            let search = Search {
                file: &file,
                segment: base_offset,
                size,
                from: position,
                expected,
                reaches_beyond: false,
            };
            let Some(behind) = search.run()? else { break };
            (position, expected) = (behind.position, behind.base_offset);
        }
        if let Some((position, header, _)) = last {
            segment.index_batch(position, &header, index_interval_bytes);
        }
        segment.note_max_timestamp();
        segment.spill(&*disk, &dir)?;
        Ok(expected)
    }
}

/// The index led astray.
struct BadIndex;

fn place(position: u32, header: &AnyHeader, offset: Offset) -> BatchPlace {
    // A compressed set of old does not tell its first offset: the one asked for is in it.
    let base_offset = header.base_offset().unwrap_or(offset);
    // Whoever found it by the index knows that its offsets are right.
    BatchPlace { position, size: header.size_bytes() as u32, base_offset, expected: base_offset }
}

/// The header of the batch that an index entry points to, if it is the one that the entry means.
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
