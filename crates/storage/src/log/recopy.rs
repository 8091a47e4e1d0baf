//! The *recopy* of a compacted log: the replacement of all its segments with the batches of one other replica
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! Replicas compact independently, so a part of one log does not fit into another:
//!
//! ```text
//!  less compacted   k=1   k=null
//!  more compacted   ·     ·          either mix of the two that has k=1 alone brings the key back
//! ```
//!
//! The same holds for an aborted batch and its marker. The new segments are written as `.cleaned` files while
//! the log serves, and take effect together, like the parts of a split segment in Kafka.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault};
use crate::compaction::{cleaned, remove_cleaned_files};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode, read_exact_at};
use crate::layout::{FileKind, FileName, FileState};
use crate::leader_epochs::LeaderEpochs;
use crate::segment::is_in_range;

/// Consecutive batches of one segment, without a known corrupt range.
#[derive(Debug)]
struct ReadablePart {
    /// Base offset of the segment.
    segment: Offset,
    offsets: Range<Offset>,
    /// The positions in the segment's file.
    bytes: Range<u32>,
}

/// A recopy in progress. Its log is not compacted meanwhile, because the cleaner uses the same file names.
#[derive(Debug)]
pub struct Recopy {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    /// Shared with the open log that has created the recopy.
    token: Arc<()>,
    /// The log's generation at that time. A truncation changes it.
    generation: u32,
    /// The log's leader epochs at that time.
    own_epochs: LeaderEpochs,
    /// The parts of the log whose records the source must not have skipped.
    protected: Vec<ReadablePart>,
    /// Size in bytes from which the next batch begins a new segment.
    segment_size_max: u64,
    /// Base offset of the first segment that is not replaced.
    end: Offset,
    /// The lowest offset that the next batch may have.
    next_offset: Offset,
    /// The leader epochs of the copied batches.
    epochs: LeaderEpochs,
    /// Base offsets of the new segments, ascending. Never empty.
    segments: Vec<Offset>,
    /// The file of the last one; `None` before the first batch.
    file: Option<Arc<dyn DiskFile>>,
    /// Size of that file in bytes.
    size: u64,
}

impl Recopy {
    /// Returns the log's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the first offset that the recopy lacks, or `None` if it is complete.
    #[must_use]
    pub fn missing_from(&self) -> Option<Offset> {
        if self.next_offset < self.end { Some(self.next_offset) } else { None }
    }

    /// Durably adds `records`, the source's committed batches from [`Self::missing_from`] on. Blocks on disk
    /// I/O.
    ///
    /// Errors: the disk fails, the batches do not continue this log, or the source has skipped records that
    /// this log has intact. The recopy must then be discarded.
    pub fn append(&mut self, records: &[u8]) -> Result<(), StorageError> {
        let before = self.next_offset;
        for batch in batches(records).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset >= self.end {
                self.fill_end(header.max_timestamp)?;
                break;
            }
            if !self.is_next(header) || batch.verify_crc().is_err() {
                break;
            }
            self.check_skip(header)?;
            self.write(header, batch.bytes())?;
        }

        if self.next_offset == before {
            let reason = format!("the source has no valid batch of this log at offset {before}");
            return Err(StorageError::invalid_data(&self.dir, reason));
        }

        match &self.file {
            Some(file) => file.sync_data(),
            None => Ok(()),
        }
    }

    /// Removes the new segments. Blocks on disk I/O. Errors: the disk fails; the next open removes them.
    pub fn discard(self) -> Result<(), StorageError> {
        remove_cleaned_files(&*self.disk, &self.dir)
    }

    /// Fails if `header` is the placeholder of skipped records, of which this log may have the last copy.
    fn check_skip(&self, header: &BatchHeader) -> Result<(), StorageError> {
        // A batch that the cleaner has emptied keeps its timestamp and its producer.
        if header.record_count > 0 || header.max_timestamp != Timestamp::NONE || header.has_producer_id() {
            return Ok(());
        }

        let skipped = header.base_offset..header.next_offset();
        for part in self.protected.iter().filter(|part| overlaps(&part.offsets, &skipped)) {
            if self.has_intact_record(part, &skipped)? {
                let reason = format!(
                    "the source has skipped the offsets {}..{}, of which this log has intact records; \
                     `ottla topic skip-corrupt` gives up only the corrupt ones",
                    skipped.start, skipped.end
                );
                return Err(StorageError::invalid_data(&self.dir, reason));
            }
        }
        Ok(())
    }

    /// Returns `true` if `part` has a record among `offsets`, or may have one after an invalid header.
    fn has_intact_record(&self, part: &ReadablePart, offsets: &Range<Offset>) -> Result<bool, StorageError> {
        let path = FileName::live(part.segment, FileKind::Log).in_dir(&self.dir);
        let file = self.disk.open(&path, OpenMode::ReadOnly)?;
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, part.bytes.end, Access::Wait, &mut buffer);

        let mut position = part.bytes.start;
        while position < part.bytes.end {
            let Ok(AnyHeader::Current(header)) = reader.at(position).map_err(ReadFault::into_storage)? else {
                return Ok(true);
            };

            if header.record_count > 0 && offsets.contains(&header.base_offset) {
                let mut bytes = vec![0; header.size_bytes];
                read_exact_at(&*file, &mut bytes, position.into())?;
                if batches(&bytes).map_while(Result::ok).any(|batch| batch.verify_crc().is_ok()) {
                    return Ok(true);
                }
            }
            position += header.size_bytes as u32;
        }
        Ok(false)
    }

    /// Returns `true` if the batch can follow those that are copied, by its offsets and its leader epoch.
    fn is_next(&self, header: &BatchHeader) -> bool {
        let fits = header.base_offset >= self.next_offset && header.next_offset() <= self.end;

        // A batch that compaction has converted from an old format has no epoch.
        let has_epoch = header.leader_epoch != LeaderEpoch::UNKNOWN;
        fits && (!has_epoch || header.leader_epoch >= self.epoch_min(header.base_offset))
    }

    /// Returns the lowest leader epoch that a batch at `offset` may have. It may have a higher one, because a
    /// follower never learns of an epoch whose batches its leader had compacted away.
    fn epoch_min(&self, offset: Offset) -> LeaderEpoch {
        self.own_epochs.epoch_at(offset).max(self.epochs.epoch_at(offset)).unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Adds an empty batch at the last offset if the source has compacted that offset away. A swap replaces
    /// only the segments up to its last batch, so the copy must reach `end`. The batch has a `timestamp`,
    /// because another replica's recopy would take one without for skipped records.
    fn fill_end(&mut self, timestamp: Timestamp) -> Result<(), StorageError> {
        if self.missing_from().is_none() {
            return Ok(());
        }

        let last = self.end.plus(-1);
        let header =
            BatchHeader { leader_epoch: self.epoch_min(last), ..BatchHeader::placeholder(last, timestamp) };
        self.write(&header, &header.to_bytes())
    }

    /// Appends one batch to the new segments, and begins another segment if it does not fit. Does not sync
    /// the batch.
    fn write(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<(), StorageError> {
        let base_offset = self.segments[self.segments.len() - 1];
        let mut file = match self.file.take() {
            Some(file) => file,
            None => {
                // Recovery would take a leftover of the cleaner for an unfinished part of the swap.
                remove_cleaned_files(&*self.disk, &self.dir)?;
                self.disk.open(&self.path(base_offset), OpenMode::Truncate)?
            }
        };

        let is_full = self.size > 0 && self.size + bytes.len() as u64 > self.segment_size_max;
        if is_full || !is_in_range(base_offset, header.last_offset()) {
            file.sync_data()?;
            file = self.disk.open(&self.path(header.base_offset), OpenMode::Truncate)?;
            self.segments.push(header.base_offset);
            self.size = 0;
        }

        file.write_at(&[IoSlice::new(bytes)], self.size)?;
        self.file = Some(file);
        self.size += bytes.len() as u64;
        self.next_offset = header.next_offset();
        if header.leader_epoch > self.epochs.latest().map_or(LeaderEpoch::UNKNOWN, |latest| latest.epoch) {
            self.epochs.assign(header.leader_epoch, header.base_offset);
        }
        Ok(())
    }

    fn path(&self, base_offset: Offset) -> PathBuf {
        cleaned(base_offset, FileKind::Log).in_dir(&self.dir)
    }
}

impl Log {
    /// Rolls, and begins the recopy of all closed segments. No compaction of the log may be running.
    ///
    /// Errors: the roll fails.
    pub fn begin_recopy(&mut self, now: Timestamp) -> Result<Recopy, StorageError> {
        reach("a damaged log is copied again");
        self.roll(now)?;
        let start = self.segments[0].base_offset;
        Ok(Recopy {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            token: Arc::clone(&self.recopy_token),
            generation: self.generation(),
            own_epochs: self.epochs.clone(),
            protected: self.readable_parts(),
            segment_size_max: self.config.segment_bytes.into(),
            end: self.active().base_offset,
            next_offset: start,
            epochs: LeaderEpochs::default(),
            segments: vec![start],
            file: None,
            size: 0,
        })
    }

    /// Returns the closed segments, split at their corrupt ranges.
    fn readable_parts(&self) -> Vec<ReadablePart> {
        let mut parts = Vec::new();
        for index in 0..self.segments.len() - 1 {
            let segment = self.segments[index].base_offset;
            let mut offset = segment;
            let mut position = 0;
            for range in self.corrupt.of(segment) {
                let offsets = offset..range.offsets.start;
                parts.push(ReadablePart { segment, offsets, bytes: position..range.start() });
                offset = range.offsets.end;
                position = range.end();
            }

            let offsets = offset..self.segment_end(index);
            parts.push(ReadablePart { segment, offsets, bytes: position..self.segments[index].size });
        }
        parts
    }

    /// Returns `true` if `recopy` still fits the log, and would replace a corrupt range.
    #[must_use]
    pub fn needs_recopy(&self, recopy: &Recopy) -> bool {
        Arc::ptr_eq(&recopy.token, &self.recopy_token)
            && recopy.generation == self.generation()
            && recopy.dir == self.dir
            && !self.is_tiered()
            && self.corrupt.ranges().iter().any(|range| range.segment < recopy.end)
    }

    /// Closes the log durably, and commits a complete `recopy` that it [needs](Self::needs_recopy). The next
    /// open puts the segments in place, and derives all state from them. Blocks on disk I/O.
    ///
    /// Errors: the disk fails. The log then has either all old segments or all new ones.
    pub fn close_and_swap(mut self, recopy: &Recopy) -> Result<(), StorageError> {
        reach("a recopy replaces a log");
        assert!(self.needs_recopy(recopy), "the recopy belongs to the log");
        assert_eq!(recopy.missing_from(), None, "the recopy is complete");

        for entry in recopy.epochs.entries() {
            self.epochs.insert(entry.epoch, entry.start_offset.max(self.log_start_offset));
        }
        self.gaps.mark_compacted(&*self.disk, &self.dir)?;
        self.mark_swap(recopy.end)?;
        self.cleaner.mark_dirty_until(&*self.disk, &self.dir, recopy.end)?;

        // The old snapshots may have open transactions whose markers the source has removed. This marker
        // also makes recovery keep the replaced segments.
        self.corrupt.mark_unreplayed(&*self.disk, &self.dir, recopy.segments[0])?;
        self.snapshots.remove_below(&*self.disk, &self.dir, recopy.end)?;

        for index in 0..self.segment_of(recopy.end) {
            self.seals.remove(&*self.disk, &self.dir, self.segments[index].base_offset)?;
        }
        self.close()?.run()?;

        // Recovery discards the `.swap` files that follow a `.cleaned` one, so the last rename commits all.
        for base_offset in recopy.segments.iter().rev() {
            let swap = FileName { state: FileState::Swap, ..cleaned(*base_offset, FileKind::Log) };
            recopy.disk.rename(&recopy.path(*base_offset), &swap.in_dir(&recopy.dir))?;
        }
        recopy.disk.sync_dir(&recopy.dir)
    }
}

fn overlaps(one: &Range<Offset>, other: &Range<Offset>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}
