//! The two passes of a compaction round. The map pass reads the dirty section to build the offset map, and
//! the clean pass rewrites all segments.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record::{BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::filter::{DECOMPRESSED_SIZE_MAX, Filter, FilterError, Filtered, Outcome, control_kind};
use super::offset_map::{Full, OffsetMap};
use super::source::{Batch, BatchReader, Source};
use super::transactions::TransactionTracker;
use super::writer::CleanedSegment;
use super::{CleanError, CleaningStats, Plan, ReadyGroup};
use crate::io::{DiskFile, OpenMode, StorageError};
use crate::layout::{FileKind, FileName};
use crate::log::EpochCheck;
use crate::segment::{Segment, open_segment};

/// The pass that builds the offset map. Source: Kafka `Cleaner.buildOffsetMap`.
#[derive(Debug)]
pub(super) struct MapPass {
    map: Option<OffsetMap>,
    transactions: TransactionTracker,
    /// Index of the source segment being read.
    at: usize,
    reader: Option<BatchReader>,
    is_done: bool,
}

impl MapPass {
    pub(super) fn new(plan: &mut Plan) -> Result<Self, CleanError> {
        let from = plan.first_dirty;
        let to = plan.first_uncleanable;
        let mut transactions = TransactionTracker::default();
        transactions.add(plan.aborted.between(&*plan.disk, &plan.dir, from, to)?);

        // The pass starts at the segment that contains the first dirty offset.
        let at = plan.sources.partition_point(|source| source.base_offset <= from).saturating_sub(1);

        // The dirty section has at most one key for each offset.
        let options = plan.options;
        let keys = u64::try_from(to.0 - from.0).unwrap_or(0);
        let map =
            OffsetMap::new(options.hash_secret, options.dedupe_buffer_size, options.load_factor, keys + 1);

        let is_done = from >= to || plan.sources.is_empty();
        Ok(Self { map: Some(map), transactions, at, reader: None, is_done })
    }

    pub(super) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Removes and returns the map, once the pass is done.
    pub(super) fn take_map(&mut self) -> OffsetMap {
        self.map.take().expect("the map is taken only once")
    }

    /// Processes the next batch.
    pub(super) fn step(&mut self, plan: &Plan, stats: &mut CleaningStats) -> Result<(), CleanError> {
        let source = plan.sources[self.at];
        let map = self.map.as_mut().expect("present until the pass is done");
        let reader = match &mut self.reader {
            Some(reader) => reader,
            None => self.reader.insert(open(plan, source)?),
        };

        let Some(batch) = reader.next()? else {
            // Skip any offset gap that compaction has left before the next segment.
            map.set_latest(Offset(source.end_offset.0 - 1));
            self.reader = None;
            self.at += 1;
            self.is_done = self.at == plan.sources.len();
            return Ok(());
        };

        let size = batch.bytes().len();
        stats.bytes_mapped += size as u64;
        let put = map_batch(&batch, plan.first_dirty, map, &mut self.transactions);
        match put.map_err(|error| reader.corruption_before(size, &error))? {
            Ok(()) => Ok(()),
            Err(Full) => {
                // The round then covers only the offsets that are mapped, and the next one continues there.
                self.is_done = true;
                Ok(())
            }
        }
    }
}

/// Puts the keys of a batch of the dirty section into the map. The first dirty offset may be in the middle of
/// a segment or of a batch, and the records below it are skipped.
///
/// Returns `Ok(Err(Full))` if the map is full. Its latest offset is then that of the last key that it took.
fn map_batch(
    batch: &Batch<'_>,
    first_dirty: Offset,
    map: &mut OffsetMap,
    transactions: &mut TransactionTracker,
) -> Result<Result<(), Full>, FilterError> {
    let last_offset = batch.header().last_offset();
    match batch {
        Batch::Current(batch) if batch.header().attributes.is_control() => {
            let header = batch.header();
            let kind = control_kind(header, batch.records_bytes())?;
            transactions.on_control(header, kind);
        }
        Batch::Current(batch) => {
            // An aborted record must not replace an earlier, committed record with the same key.
            let is_aborted = transactions.on_data(batch.header());
            if !is_aborted
                && last_offset >= first_dirty
                && let Err(full) = map_records(batch, first_dirty, map)?
            {
                return Ok(Err(full));
            }
        }
        Batch::Legacy(batch) if last_offset >= first_dirty => {
            for record in batch.records(DECOMPRESSED_SIZE_MAX)?.iter() {
                if record.offset >= first_dirty
                    && let Some(key) = record.key
                    && let Err(full) = map.put(key, record.offset)
                {
                    return Ok(Err(full));
                }
            }
        }
        Batch::Legacy(_) => {}
    }

    // The whole batch is mapped, including any records that have put no key into the map.
    if last_offset >= first_dirty {
        map.set_latest(last_offset);
    }
    Ok(Ok(()))
}

fn map_records(
    batch: &BatchView<'_>,
    first_dirty: Offset,
    map: &mut OffsetMap,
) -> Result<Result<(), Full>, FilterError> {
    let header = batch.header();
    if header.record_count == 0 {
        return Ok(Ok(()));
    }

    let plain = batch.uncompressed_records(DECOMPRESSED_SIZE_MAX)?;
    for record in records(&plain, header.record_count) {
        let record = record?;
        let offset = record.offset(header);
        if offset >= first_dirty
            && let Some(key) = record.key
            && let Err(full) = map.put(key, offset)
        {
            return Ok(Err(full));
        }
    }
    Ok(Ok(()))
}

/// The pass that writes the cleaned segments. Source: Kafka `Cleaner.cleanSegments`.
#[derive(Debug)]
pub(super) struct CleanPass {
    map: OffsetMap,
    transactions: TransactionTracker,
    groups: VecDeque<Range<usize>>,
    group: Option<GroupPass>,
    ready: Option<ReadyGroup>,
    /// Base offsets of the segments that may have `.cleaned` files.
    in_progress: Vec<Offset>,
    /// Legacy tombstones may be removed from segments last modified at or before this time.
    legacy_horizon: Timestamp,
}

/// The group that is being written.
#[derive(Debug)]
struct GroupPass {
    sources: Range<usize>,
    /// Index of the source segment being read.
    at: usize,
    reader: Option<BatchReader>,
    drops_legacy_tombstones: bool,
    /// The group's cleaned segments that are full.
    finished: Vec<Segment>,
    writer: CleanedSegment,
}

impl CleanPass {
    pub(super) fn new(
        plan: &Plan,
        map: OffsetMap,
        groups: VecDeque<Range<usize>>,
    ) -> Result<Self, CleanError> {
        // The legacy formats cannot store a delete horizon. So a tombstone's age is measured by the
        // modification times of the segments: it may be removed if its segment is at least
        // `delete.retention.ms` older than the last segment that has been compacted before.
        let clean = plan.sources.partition_point(|source| source.base_offset < plan.first_dirty);
        let legacy_horizon = match clean.checked_sub(1) {
            Some(last) => {
                let modified = modified(plan, plan.sources[last])?;
                Timestamp(modified.0.saturating_sub(plan.config.compaction.delete_retention_ms))
            }
            None => Timestamp(0),
        };

        let transactions = TransactionTracker::default();
        Ok(Self {
            map,
            transactions,
            groups,
            group: None,
            ready: None,
            in_progress: Vec::new(),
            legacy_horizon,
        })
    }

    pub(super) fn is_done(&self) -> bool {
        self.groups.is_empty() && self.group.is_none() && self.ready.is_none()
    }

    /// Returns the first dirty offset after the round.
    pub(super) const fn end_offset(&self) -> Offset {
        self.map.latest().next()
    }

    /// Returns the base offsets of the segments that may have `.cleaned` files.
    pub(super) fn in_progress(&self) -> &[Offset] {
        &self.in_progress
    }

    /// Returns the group that is written and ready to be swapped in.
    pub(super) const fn ready(&self) -> Option<&ReadyGroup> {
        self.ready.as_ref()
    }

    /// Removes the ready group, which the caller swaps in.
    pub(super) fn take_ready(&mut self) -> Option<ReadyGroup> {
        self.in_progress.clear();
        self.ready.take()
    }

    /// Processes the next batch, or advances to the next segment or group.
    pub(super) fn step(&mut self, plan: &mut Plan, stats: &mut CleaningStats) -> Result<(), CleanError> {
        // Between two groups: start the next one.
        let Some(group) = &mut self.group else {
            let Some(sources) = self.groups.pop_front() else { return Ok(()) };
            let writer = begin_segment(plan, plan.sources[sources.start].base_offset, &mut self.in_progress)?;
            let at = sources.start;
            self.group = Some(GroupPass {
                sources,
                at,
                reader: None,
                drops_legacy_tombstones: false,
                finished: Vec::new(),
                writer,
            });
            return Ok(());
        };

        // The group's last segment is read: finish the cleaned segment.
        if group.at == group.sources.end {
            let GroupPass { sources, finished: mut segments, writer, .. } =
                self.group.take().expect("checked above");
            segments.push(finish_segment(plan, writer, &sources)?);
            stats.segments_written += segments.len() as u64;
            debug_assert!(self.ready.is_none(), "the previous group was not swapped in");
            self.ready = Some(ReadyGroup { sources, segments });
            return Ok(());
        }

        let source = plan.sources[group.at];
        let Some(reader) = &mut group.reader else {
            // Load every aborted transaction that overlaps the segment, because its transaction index is
            // rebuilt from them.
            let from = source.base_offset;
            let to = source.end_offset;
            self.transactions.add(plan.aborted.between(&*plan.disk, &plan.dir, from, to)?);
            group.drops_legacy_tombstones = modified(plan, source)? <= self.legacy_horizon;
            group.reader = Some(open(plan, source)?);
            return Ok(());
        };

        let filter = Filter {
            map: &self.map,
            last_records: &plan.last_records,
            first_uncleanable: plan.first_uncleanable,
            now: plan.now,
            delete_retention_ms: plan.config.compaction.delete_retention_ms,
            drops_legacy_tombstones: group.drops_legacy_tombstones
                && !plan.options.keeps_deletions
                && plan.now.is_some(),
            keeps_deletions: plan.options.keeps_deletions,
        };

        let Some(batch) = reader.next()? else {
            group.reader = None;
            group.at += 1;
            return Ok(());
        };

        let size = batch.bytes().len();
        let filtered = match filter.apply(&batch, &mut self.transactions) {
            Ok(filtered) => filtered,
            Err(FilterError::UnknownTransaction(_)) => {
                return Err(CleanError::TransactionIndex { base_offset: source.base_offset });
            }
            Err(error) => return Err(reader.corruption_before(size, &error)),
        };

        let bytes = match &filtered.outcome {
            Outcome::Kept => batch.bytes(),
            Outcome::Rewritten(bytes) => bytes,
            Outcome::Dropped => &[],
        };
        update_stats(stats, size, bytes.len(), &filtered);
        if !bytes.is_empty() {
            // A batch that was compressed again can be larger than it was (KAFKA-20036).
            if !group.writer.has_room(bytes.len(), plan.options.segment_size_max) {
                let next = begin_segment(plan, group.writer.end_offset(), &mut self.in_progress)?;
                let full = std::mem::replace(&mut group.writer, next);
                group.finished.push(finish_segment(plan, full, &group.sources)?);
            }
            group.writer.append(bytes)?;
        }
        if let Some(entry) = filtered.aborted {
            group.writer.push_aborted(entry);
        }
        Ok(())
    }
}

/// Creates a cleaned segment. It is added to `in_progress` first, so that a failure removes its files again.
fn begin_segment(
    plan: &Plan,
    base_offset: Offset,
    in_progress: &mut Vec<Offset>,
) -> Result<CleanedSegment, StorageError> {
    in_progress.push(base_offset);
    CleanedSegment::create(&*plan.disk, &plan.dir, base_offset, plan.config.index_interval_bytes)
}

/// Completes a cleaned segment of the group `sources`. It takes over the modification time of the last
/// source, so that compaction does not make the records look newer.
fn finish_segment(
    plan: &Plan,
    writer: CleanedSegment,
    sources: &Range<usize>,
) -> Result<Segment, StorageError> {
    writer.finish(&*plan.disk, &plan.dir, modified(plan, plan.sources[sources.end - 1])?)
}

fn update_stats(stats: &mut CleaningStats, read: usize, written: usize, filtered: &Filtered) {
    stats.bytes_read += read as u64;
    stats.bytes_written += written as u64;
    stats.records_read += filtered.records;
    stats.records_written += filtered.records_kept;
    stats.records_without_key += filtered.records_without_key;
}

fn open(plan: &Plan, source: Source) -> Result<BatchReader, StorageError> {
    let file = open_segment(&*plan.disk, &plan.dir, source.base_offset, OpenMode::ReadOnly)?;
    Ok(BatchReader::new(source, epoch_check(plan, source, file), plan.options.io_buffer_size))
}

/// Returns the evidence for the leader epochs in `file`, the segment `source`.
fn epoch_check(plan: &Plan, source: Source, file: Arc<dyn DiskFile>) -> EpochCheck {
    let index = plan.sources.partition_point(|other| other.base_offset < source.base_offset);
    let previous = plan.sources[..index].iter().rfind(|other| other.size > 0);
    let next = plan.sources[index + 1..].iter().find(|other| other.size > 0);
    let next_offset = next.map_or(plan.first_uncleanable, |next| next.base_offset);

    let path = |base_offset| FileName::live(base_offset, FileKind::Log).in_dir(&plan.dir);
    EpochCheck {
        disk: Arc::clone(&plan.disk),
        file,
        previous_segment: previous.map(|previous| path(previous.base_offset)),
        next_segment: Some(path(next_offset)),
        epoch_before: None,
        epochs: plan.epochs.clone(),
        complete_to: plan.first_uncleanable,
        epoch_max: None,
    }
}

/// Returns the modification time of a segment, which compaction preserves.
fn modified(plan: &Plan, source: Source) -> Result<Timestamp, StorageError> {
    let path = FileName::live(source.base_offset, FileKind::Log).in_dir(&plan.dir);
    Ok(plan.disk.stat(&path)?.map_or(Timestamp::NONE, |stat| stat.modified))
}
