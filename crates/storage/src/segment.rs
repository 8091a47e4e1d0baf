//! A log segment: a file of batches and its indexes.
//!
//! A segment's state is loaded lazily, so an idle partition costs a few hundred bytes and no open file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use crate::config::LogConfig;
use crate::error::StorageError;
use crate::index::offset::OffsetEntry;
use crate::index::time::TimeEntry;
use crate::index::transaction::TransactionIndex;
use crate::index::{IndexEntry, SparseIndex};
use crate::io::{CachedFile, Disk, DiskFile, OpenMode, read_exact_at};
use crate::layout::{FileKind, FileName};
use crate::log::verify_on_read::VerifiedRanges;

/// Maximum offset relative to a segment's base offset. It must fit 31 bits.
pub(crate) const RELATIVE_OFFSET_MAX: i64 = i32::MAX as i64;

/// The largest timestamp of a segment and the last offset of the batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub timestamp: Timestamp,
    pub offset: Offset,
}

/// The offset index and the time index, which grow together.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    /// Both index files exist.
    have_files: bool,
    pub offsets: SparseIndex<OffsetEntry>,
    pub times: SparseIndex<TimeEntry>,
}

/// One segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    pub base_offset: Offset,
    /// Size of the batches, in bytes.
    pub size: u32,
    /// Time at which this process created or loaded the segment.
    pub created: Timestamp,
    /// Largest timestamp of the first batch, or `None` if it has not been read yet.
    first_timestamp: Option<Timestamp>,
    max_timestamp: Option<MaxTimestamp>,
    /// Largest timestamp as read from the time index by a timestamp lookup. Used while the indexes are not
    /// open.
    pub cached_max_timestamp: Option<MaxTimestamp>,
    file: Option<CachedFile>,
    indexes: Option<Box<Indexes>>,
    pub transactions: TransactionIndex,
    bytes_since_index_entry: u32,
    /// Jitter that is subtracted from `segment.ms`.
    pub roll_jitter_ms: i64,
    /// Position from which the bytes were written by this process and are believed to be in the page cache.
    pub written_from: u32,
    /// The verified ranges below `written_from`, if any.
    pub verified: Option<Arc<VerifiedRanges>>,
    /// The batches, the indexes and the next segment's snapshot are synced and will not change.
    pub is_synced: bool,
}

impl Segment {
    /// Creates an empty segment. Its file is empty or does not exist yet.
    pub(crate) fn new(base_offset: Offset, now: Timestamp, roll_jitter_ms: i64) -> Self {
        Self {
            base_offset,
            size: 0,
            created: now,
            first_timestamp: None,
            max_timestamp: Some(MaxTimestamp { timestamp: Timestamp::NONE, offset: base_offset }),
            cached_max_timestamp: None,
            file: None,
            indexes: Some(Box::default()),
            transactions: TransactionIndex::on_disk(false),
            bytes_since_index_entry: 0,
            roll_jitter_ms,
            written_from: 0,
            verified: None,
            is_synced: false,
        }
    }

    /// Creates the state of an existing segment with `size` bytes of batches.
    pub(crate) fn on_disk(
        base_offset: Offset,
        size: u32,
        has_transaction_index: bool,
        now: Timestamp,
    ) -> Self {
        Self {
            size,
            written_from: size,
            max_timestamp: None,
            indexes: None,
            transactions: TransactionIndex::on_disk(has_transaction_index),
            is_synced: true,
            ..Self::new(base_offset, now, 0)
        }
    }

    pub(crate) fn path(&self, dir: &Path, kind: FileKind) -> PathBuf {
        FileName::live(self.base_offset, kind).in_dir(dir)
    }

    /// Returns the log file, opening it if necessary.
    pub(crate) fn file(&mut self, disk: &dyn Disk, dir: &Path) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some(file) = self.open_file() {
            return Ok(file);
        }
        let file = open_segment(disk, dir, self.base_offset, OpenMode::Existing)?;
        self.set_file(disk, Arc::clone(&file));
        Ok(file)
    }

    pub(crate) fn open_file(&self) -> Option<Arc<dyn DiskFile>> {
        self.file.as_ref()?.get()
    }

    pub(crate) fn set_file(&mut self, disk: &dyn Disk, file: Arc<dyn DiskFile>) {
        self.file = Some(disk.files().cache(file));
    }

    /// Opens the indexes unless they are open. Returns `false` if they are missing or implausible for a
    /// segment that ends before `end_offset`; the caller must then rebuild them.
    pub(crate) fn open_indexes(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        end_offset: Offset,
        config: &LogConfig,
    ) -> Result<bool, StorageError> {
        if self.indexes.is_some() {
            return Ok(true);
        }

        // Only the first and the last entry of each index are read and checked.
        let relative_end = end_offset.0.saturating_sub(self.base_offset.0);
        let is_inside = |relative: u32| i64::from(relative) < relative_end;
        let offsets = read_index(disk, &self.path(dir, FileKind::OffsetIndex), |_, last: &OffsetEntry| {
            is_inside(last.relative_offset) && last.position < self.size
        })?;
        let times =
            read_index(disk, &self.path(dir, FileKind::TimeIndex), |first: &TimeEntry, last: &TimeEntry| {
                is_inside(last.relative_offset)
                    && first.timestamp >= Timestamp(0)
                    && first.timestamp <= last.timestamp
            })?;
        let (Some(offsets), Some(times)) = (offsets, times) else { return Ok(false) };

        // A segment of this size from another process normally has an offset index entry, and every segment
        // with a timestamp has a time index entry.
        let unindexed_size_max = config.index_interval_bytes.max(4096).saturating_mul(16);
        let lacks_entries = offsets.len() == 0 && self.written_from > unindexed_size_max;
        if lacks_entries || (times.len() == 0 && self.size > 0) {
            return Ok(false);
        }

        let last = times.last();
        self.max_timestamp.get_or_insert(MaxTimestamp {
            timestamp: last.map_or(Timestamp::NONE, |last| last.timestamp),
            offset: self.base_offset.plus(last.map_or(0, |last| i64::from(last.relative_offset))),
        });
        self.indexes = Some(Box::new(Indexes { have_files: true, offsets, times }));
        Ok(true)
    }

    /// Forgets the indexes that [`Self::open_indexes`] has just opened, and the timestamp that it read.
    pub(crate) fn close_indexes(&mut self) {
        self.indexes = None;
        self.max_timestamp = None;
    }

    /// Returns the indexes if they are open.
    pub(crate) fn indexes(&self) -> Option<&Indexes> {
        self.indexes.as_deref()
    }

    /// Returns the largest timestamp, which is known once the indexes have been opened.
    pub(crate) const fn max_timestamp(&self) -> Option<MaxTimestamp> {
        self.max_timestamp
    }

    /// Returns the largest timestamp if the indexes have been opened, or a timestamp lookup has read it.
    pub(crate) fn known_max_timestamp(&self) -> Option<MaxTimestamp> {
        self.max_timestamp.or(self.cached_max_timestamp)
    }

    pub(crate) fn set_max_timestamp(&mut self, max: MaxTimestamp) {
        self.max_timestamp = Some(max);
    }

    /// Returns the largest timestamp of the first batch, reading it if necessary, or `None` if the segment is
    /// empty.
    pub(crate) fn first_timestamp(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Option<Timestamp>, StorageError> {
        if self.first_timestamp.is_none() && self.size > 0 {
            let mut head = [0; 64];
            let file = self.file(disk, dir)?;
            let read = file.read_at(&mut head, 0)?;
            let header = AnyHeader::parse(&head[..read]).ok();
            self.first_timestamp = Some(header.map_or(Timestamp::NONE, |header| header.max_timestamp()));
        }
        Ok(self.first_timestamp)
    }

    /// Updates the size and the indexes for a batch that was written at the end. The indexes must be open.
    #[inline]
    pub(crate) fn on_batch_written(&mut self, header: &AnyHeader, index_interval_bytes: u32) {
        if self.size == 0 {
            self.first_timestamp = Some(header.max_timestamp());
        }
        self.index_batch(self.size, header, index_interval_bytes);
        self.size += size_of(header);
        self.is_synced = false;
    }

    /// Adds index entries for the batch at `position` if they are due. The indexes must be open.
    #[inline]
    pub(crate) fn index_batch(&mut self, position: u32, header: &AnyHeader, index_interval_bytes: u32) {
        let offset = header.last_offset();
        let timestamp = header.max_timestamp();
        if self.max_timestamp.is_none_or(|max| timestamp > max.timestamp) {
            self.max_timestamp = Some(MaxTimestamp { timestamp, offset });
        }

        if self.bytes_since_index_entry > index_interval_bytes {
            let relative_offset = relative_to(self.base_offset, offset);
            let indexes = self.indexes.as_mut().expect("the indexes of a growing segment are open");
            indexes.offsets.push(OffsetEntry { relative_offset, position });
            self.bytes_since_index_entry = 0;
            self.index_max_timestamp();
        }
        self.bytes_since_index_entry = self.bytes_since_index_entry.saturating_add(size_of(header));
    }

    /// Adds a time index entry for the largest timestamp, unless it has one.
    pub(crate) fn index_max_timestamp(&mut self) {
        let (Some(max), Some(indexes)) = (self.max_timestamp, self.indexes.as_mut()) else { return };
        let last = indexes.times.last().map_or(Timestamp::NONE, |last| last.timestamp);
        if max.timestamp > last {
            let relative_offset = relative_to(self.base_offset, max.offset);
            indexes.times.push(TimeEntry { timestamp: max.timestamp, relative_offset });
        }
    }

    /// Sets the number of bytes after the last indexed batch.
    pub(crate) const fn set_bytes_since_index_entry(&mut self, bytes: u32) {
        self.bytes_since_index_entry = bytes;
    }

    /// Returns `true` if `added` more entries may overflow an index. Like Kafka, reserves one time index slot
    /// for the roll.
    pub(crate) fn is_index_full(&self, config: &LogConfig, added: u32) -> bool {
        let Some(indexes) = &self.indexes else { return false };
        let offsets_max = config.segment_index_bytes / OffsetEntry::SIZE as u32;
        let times_max = (config.segment_index_bytes / TimeEntry::SIZE as u32).saturating_sub(1);
        indexes.offsets.len().saturating_add(added) >= offsets_max
            || indexes.times.len().saturating_add(added) >= times_max
    }

    /// Writes the in-memory index entries if enough have accumulated. An error changes nothing, and the next
    /// append retries.
    pub(crate) fn maybe_spill(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        if self.indexes.as_ref().is_some_and(|indexes| indexes.offsets.is_spill_due()) {
            self.spill(disk, dir)
        } else {
            Ok(())
        }
    }

    /// Writes the in-memory index entries, creating the files if necessary. Does not sync.
    pub(crate) fn spill(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        let base_offset = self.base_offset;
        self.spill_as(disk, |kind| FileName::live(base_offset, kind).in_dir(dir))
    }

    /// Like [`Self::spill`], but writes to the files named by `path`.
    pub(crate) fn spill_as(
        &mut self,
        disk: &dyn Disk,
        path: impl Fn(FileKind) -> PathBuf,
    ) -> Result<(), StorageError> {
        if let Some(indexes) = &mut self.indexes {
            indexes.offsets.spill(disk, &path(FileKind::OffsetIndex))?;
            indexes.times.spill(disk, &path(FileKind::TimeIndex))?;
            indexes.have_files = true;
        }
        self.transactions.spill(disk, &path(FileKind::TransactionIndex))
    }

    /// Returns the kinds of file that the segment has once its indexes are written.
    pub(crate) fn file_kinds(&self) -> impl Iterator<Item = FileKind> + use<> {
        let has_transactions = self.transactions.has_file();
        let has = move |kind: &FileKind| *kind != FileKind::TransactionIndex || has_transactions;
        FileKind::OF_SEGMENT.into_iter().filter(has)
    }

    /// Releases the file, and the indexes if they are fully written.
    pub(crate) fn release(&mut self) {
        self.file = None;

        // The indexes stay in memory while the time index lacks the largest timestamp, because opening them
        // reads that timestamp from the last entry.
        let max = self.max_timestamp.map_or(Timestamp::NONE, |max| max.timestamp);
        let is_written = |open: &Indexes| {
            let last = open.times.last().map_or(Timestamp::NONE, |last| last.timestamp);
            open.have_files && open.offsets.tail().is_empty() && open.times.tail().is_empty() && last >= max
        };
        if self.indexes.as_deref().is_some_and(is_written) {
            self.indexes = None;
        }

        self.transactions.release();
    }

    /// Resets all indexes before a scan from the start of the segment.
    pub(crate) fn reset_indexes(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
        self.reset_sparse_indexes();
        self.first_timestamp = None;
        self.is_synced = false;
        self.transactions.reset(disk, &self.path(dir, FileKind::TransactionIndex))
    }

    /// Resets the offset and time indexes before a scan from the start of the segment.
    pub(crate) fn reset_sparse_indexes(&mut self) {
        self.indexes = Some(Box::default());
        self.max_timestamp = Some(MaxTimestamp { timestamp: Timestamp::NONE, offset: self.base_offset });
        self.bytes_since_index_entry = 0;
    }
}

/// Opens the file of a segment that the log in `dir` has.
///
/// Errors: the disk fails. If only this file is gone, and not the directory, the segment is corrupt instead.
pub(crate) fn open_segment(
    disk: &dyn Disk,
    dir: &Path,
    base_offset: Offset,
    mode: OpenMode,
) -> Result<Arc<dyn DiskFile>, StorageError> {
    let path = FileName::live(base_offset, FileKind::Log).in_dir(dir);
    match disk.open(&path, mode) {
        Err(error) if error.is_not_found() && matches!(disk.exists(dir), Ok(true)) => {
            Err(StorageError::missing_bytes(&path))
        }
        opened => opened,
    }
}

/// Returns `offset` relative to `base`. Panics if it is out of range for a segment at `base`; callers check
/// incoming batches for that.
pub(crate) fn relative_to(base: Offset, offset: Offset) -> u32 {
    let relative = offset.0 - base.0;
    assert!((0..=RELATIVE_OFFSET_MAX).contains(&relative), "offset {offset} in the segment at {base}");
    relative as u32
}

/// Returns `true` if `offset` is in range for a segment at `base`.
pub(crate) const fn is_in_range(base: Offset, offset: Offset) -> bool {
    match offset.0.checked_sub(base.0) {
        Some(relative) => relative >= 0 && relative <= RELATIVE_OFFSET_MAX,
        None => false,
    }
}

fn size_of(header: &AnyHeader) -> u32 {
    u32::try_from(header.size_bytes()).expect("a batch fits its segment")
}

/// Opens an index file. Returns `None` if it is missing, or if its size, first entry or last entry is
/// implausible.
fn read_index<E: IndexEntry>(
    disk: &dyn Disk,
    path: &Path,
    is_plausible: impl Fn(&E, &E) -> bool,
) -> Result<Option<SparseIndex<E>>, StorageError> {
    let file = match disk.open(path, OpenMode::ReadOnly) {
        Ok(file) => file,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };

    let size = file.len()?;
    let Ok(count) = u32::try_from(size / E::SIZE as u64) else { return Ok(None) };
    if size % E::SIZE as u64 != 0 {
        return Ok(None);
    }
    if count == 0 {
        return Ok(Some(SparseIndex::default()));
    }

    let mut bytes = [0; 16];
    let mut entry = |index: u32| {
        read_exact_at(&*file, &mut bytes[..E::SIZE], u64::from(index) * E::SIZE as u64)?;
        Ok::<_, StorageError>(E::decode(&bytes[..E::SIZE]))
    };
    let first = entry(0)?;
    let last = entry(count - 1)?;
    Ok(is_plausible(&first, &last).then(|| SparseIndex::with_file(count, Some(last))))
}
