//! Suspected holes: missing offsets without a [seal](super::seals), which are a [hole](super::holes) only if
//! another copy has them (docs/design/recovery.md#holes).
//!
//! The open of a replicated log gives such offsets a segment of their own, whose seal names the
//! [`Suspicion`]. No reader passes it until a repair has either filled or dismissed it.
//!
//! No file records that a log was never compacted, but its batches show it: they have a record for every
//! offset. A gap is filled only if that holds for the source's batches and for the rest of this log. Every
//! later tombstone and marker then still exists, so no deleted key and no aborted record can come back.

use std::ops::Range;

use ottla_protocol::marks::reach;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::Offset;

use super::seals::UNKNOWN_SIZE;
use super::{KeptRange, Log, OpenContext, Unlink, log_start};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault};
use crate::error::StorageError;
use crate::io::{Entry, OpenMode};
use crate::layout::{CLUSTER_METADATA_DIR, FileKind, FileName, FileState, Seal, SealState, Suspicion};
use crate::recovery::{OnCorruption, is_deleted_segment};
use crate::segment::{Segment, is_in_range};

/// The reason that is reported for a suspected hole.
pub(super) const REASON: &str =
    "a segment file seems to be missing, and is requested from the other replicas";
/// Maximum number of offsets by which the batch that contains the log start offset is assumed to begin before
/// that offset.
const BATCH_OFFSETS_MAX: i64 = 1 << 24;

/// The result of reading the headers of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Headers {
    /// The batches have a record for every offset up to this end offset.
    Complete(Offset),
    /// Like `Complete`, but an invalid header follows.
    InvalidAt(Offset),
    /// Compaction may have removed a record.
    Sparse,
}

impl Log {
    /// Returns `true` if the repair of `range` must wait for that of a later gap, which may have had the
    /// tombstones of its keys.
    #[must_use]
    pub fn awaits_later_gap(&self, range: &KeptRange) -> bool {
        is_gap(range)
            && self.corrupt.ranges().iter().any(|later| is_gap(later) && later.segment > range.segment)
    }

    /// Seals the suspected holes of a log that is being opened. `entries` are those that its directory had
    /// before the cleanup. Returns `true` if there is a new one.
    pub(super) fn suspect_holes(
        &mut self,
        entries: &[Entry],
        context: &OpenContext,
    ) -> Result<bool, StorageError> {
        if self.dir.ends_with(CLUSTER_METADATA_DIR) || has_bug(Bug::Hole) {
            return Ok(false);
        }

        let mut holes = Vec::new();
        if matches!(context.on_corruption, OnCorruption::Keep { .. }) {
            // Ottla's cleaner keeps the base offset of the first segment. So a late start is suspect even in
            // a compacted log, provided that no other program has opened it.
            let expects_same_start = self.seals.has_guard() || !self.may_have_gaps(context);
            if expects_same_start && let Some(offsets) = self.find_late_start(entries, context) {
                holes.push((offsets, SealState::Suspected(Suspicion::LateStart)));
            }

            for offsets in self.find_unexplained_gaps(context)? {
                holes.push((offsets, SealState::Suspected(Suspicion::Gap)));
            }
        } else if context.on_corruption == OnCorruption::KeepAll
            && let Some(offsets) = self.find_lost_start(entries, context)
        {
            holes.push((offsets, SealState::Broken));
        }

        for (offsets, state) in &holes {
            self.seals.store(
                &*self.disk,
                &self.dir,
                Seal {
                    base_offset: offsets.start,
                    end_offset: offsets.end,
                    size: UNKNOWN_SIZE,
                    state: *state,
                },
            )?;

            if self.segments.index_of(offsets.start).is_none() {
                let segment = Segment::on_disk(offsets.start, 0, true, context.now.wall);
                self.disk.open(&segment.path(&self.dir, FileKind::Log), OpenMode::Create)?;
                self.sync.mark_dir_changed();
                let index = self.segments.partition_point(|earlier| earlier.base_offset < offsets.start);
                self.segments.insert(index, segment);
            }
        }

        Ok(!holes.is_empty())
    }

    /// Returns a late start that needs no other replica to confirm it, because a clean shutdown of Ottla has
    /// stored the exact log start offset.
    fn find_lost_start(&self, entries: &[Entry], context: &OpenContext) -> Option<Range<Offset>> {
        if !context.had_clean_shutdown || self.is_tiered() || self.config.was_tiered {
            return None;
        }

        let offsets = self.find_late_start(entries, context)?;
        if !self.seals.has_guard() {
            // This open creates the guard, and the next one must accept the same start.
            let _ = log_start::create_marker(&*self.disk, &self.dir, offsets.end);
            return None;
        }
        Some(offsets)
    }

    /// Returns the offsets before the first segment, if the other files show an earlier log start offset.
    fn find_late_start(&self, entries: &[Entry], context: &OpenContext) -> Option<Range<Offset>> {
        let end = self.segments[0].base_offset;
        let log_start = self.epochs.entries().first()?.start_offset.max(context.log_start_offset);
        if log_start >= end || log_start::marked(entries) >= Some(end) {
            return None;
        }

        let first_file = |kind, state| {
            let names = entries.iter().filter_map(|entry| FileName::parse(&entry.name));
            names.filter(|name| name.kind == kind && name.state == state).map(|name| name.offset).min()
        };

        // Retention renames a segment long before it unlinks it, and stores the new log start offset in
        // between. So a `.deleted` file shows that the late start is a deletion, and not a loss.
        if entries.iter().any(|entry| is_deleted_segment(&entry.name)) {
            // This open removes that file next, so a marker must keep the evidence. If the marker cannot be
            // created, a second crash only causes a needless request to the other replicas.
            if !self.is_tiered() {
                reach("a deleted file explains a late start");
                let _ = log_start::create_marker(&*self.disk, &self.dir, end);
            }
            return None;
        }

        let start = if self.is_tiered() || self.config.was_tiered {
            // A tiered log may begin anywhere, but it keeps no index without its segment.
            first_file(FileKind::OffsetIndex, FileState::Live)?
        } else if log_start == context.log_start_offset {
            // DeleteRecords may have moved the offset into a batch, which must fit the segment.
            log_start.plus(-BATCH_OFFSETS_MAX).max(Offset::ZERO)
        } else {
            log_start
        };

        if is_in_range(start, end.plus(-1)) { Some(start..end) } else { None }
    }

    /// Returns the gaps after the segments, the newest first, unless the log may have been compacted.
    fn find_unexplained_gaps(&self, context: &OpenContext) -> Result<Vec<Range<Offset>>, StorageError> {
        if self.may_have_gaps(context)
            || self.gaps.has_gap_marker()
            || !self.may_have_unsealed_gap(context)?
        {
            return Ok(Vec::new());
        }

        let mut gaps = Vec::new();
        for index in 0..self.segments.len() {
            if self.has_sealed_hole(index) {
                continue;
            }

            let is_last = index + 1 == self.segments.len();
            let end = match self.read_headers(index, 0)? {
                Headers::Complete(end) if !is_last && end == self.segment_end(index) => continue,
                // Recovery ends the log here.
                Headers::Complete(end) | Headers::InvalidAt(end) if is_last || may_be_torn(end, context) => {
                    break;
                }
                Headers::Complete(end) => end,
                Headers::InvalidAt(_) | Headers::Sparse => return Ok(Vec::new()),
            };

            let gap = end..self.segment_end(index);
            let seal = self.seals.of(self.segments[index].base_offset);
            if seal.is_some_and(|seal| seal.end_offset > end) || !is_in_range(end, gap.end.plus(-1)) {
                return Ok(Vec::new());
            }
            if gap.end > context.log_start_offset {
                gaps.push(gap);
            }
        }

        gaps.reverse();
        Ok(gaps)
    }

    /// Returns `false` if each synced segment reaches the next one. Only the last batches of the segments
    /// without a seal are read, so a healthy log is not scanned.
    fn may_have_unsealed_gap(&self, context: &OpenContext) -> Result<bool, StorageError> {
        for index in 0..self.segments.len() - 1 {
            let base_offset = self.segments[index].base_offset;
            if self.has_sealed_hole(index) || may_be_torn(base_offset, context) {
                continue;
            }

            let next = self.segment_end(index);
            let reaches_next = match self.seals.of(base_offset) {
                Some(seal) => seal.end_offset >= next,
                None => {
                    self.read_headers(index, self.last_indexed_position(index)?)? == Headers::Complete(next)
                }
            };
            if !reaches_next {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the base offset of the last segment that lacks a record, and follows a certain hole of unknown
    /// size. Kafka's cleaner may have left no other sign. Reads nothing if there is no such hole.
    pub(super) fn find_sparse_segment_after_hole(&self) -> Result<Option<Offset>, StorageError> {
        // The result is only used to request a recopy, and a tiered log is never recopied.
        if self.is_tiered() {
            return Ok(None);
        }

        let hole = self
            .corrupt
            .ranges()
            .iter()
            .find(|range| range.suspicion.is_none() && self.has_unknown_size(range));
        let Some(hole) = hole else { return Ok(None) };

        for index in (self.segment_of(hole.segment) + 1..self.segments.len()).rev() {
            let is_sparse = match self.read_headers(index, 0)? {
                Headers::Complete(end) => index + 1 < self.segments.len() && end < self.segment_end(index),
                Headers::InvalidAt(_) => false,
                Headers::Sparse => true,
            };
            if is_sparse {
                return Ok(Some(self.segments[index].base_offset));
            }
        }
        Ok(None)
    }

    /// Returns `true` if the seal of the segment at `index` already shows that bytes are missing.
    fn has_sealed_hole(&self, index: usize) -> bool {
        let segment = &self.segments[index];
        self.seals
            .of(segment.base_offset)
            .is_some_and(|seal| seal.state.is_broken() || segment.size < seal.size)
    }

    /// Returns the unverified position in the last entry of a segment's offset index, or 0.
    fn last_indexed_position(&self, index: usize) -> Result<u32, StorageError> {
        let path = self.segments[index].path(&self.dir, FileKind::OffsetIndex);
        let size = self.disk.stat(&path)?.map_or(0, |stat| stat.size);

        let mut position = [0; size_of::<u32>()];
        if let Some(at) = size.checked_sub(position.len() as u64) {
            self.disk.open(&path, OpenMode::ReadOnly)?.read_at(&mut position, at)?;
        }
        Ok(u32::from_be_bytes(position))
    }

    /// Reads the headers of the segment at `index`, from the position `from` on.
    fn read_headers(&self, index: usize, from: u32) -> Result<Headers, StorageError> {
        let segment = &self.segments[index];
        let file = self.disk.open(&segment.path(&self.dir, FileKind::Log), OpenMode::ReadOnly)?;
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, segment.size, Access::Wait, &mut buffer);

        let mut position = from;
        let mut end = segment.base_offset;
        while position < segment.size {
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else {
                return Ok(Headers::InvalidAt(end));
            };
            let AnyHeader::Current(header) = header else { return Ok(Headers::Sparse) };

            let knows_previous = from == 0 || position > from;
            let follows_gap = knows_previous && header.base_offset != end;
            if follows_gap || !is_in_range(end, header.base_offset) || !has_all_records(&header) {
                return Ok(Headers::Sparse);
            }

            end = header.next_offset();
            position += header.size_bytes as u32;
        }
        Ok(Headers::Complete(end))
    }

    /// Ends a suspected `hole` that no other copy has provided, before the log is closed. Blocks on disk I/O.
    pub(super) fn dismiss_hole(&mut self, hole: &KeptRange) -> Result<(), StorageError> {
        reach("a suspected hole is dismissed");
        if is_gap(hole) {
            // The log may have been compacted after all, so no other gap may be filled either.
            let gaps: Vec<_> = self.corrupt.ranges().iter().filter(|range| is_gap(range)).cloned().collect();
            for gap in &gaps {
                self.turn_into_gap(gap)?;
            }
            return Ok(());
        }

        if hole.segment > self.segments[0].base_offset || hole.start() > 0 {
            return self.turn_into_gap(hole);
        }

        // The hole is the whole first segment, so the log simply begins after it.
        if !self.is_tiered() {
            self.delete_records_before(hole.offsets.end);
        }
        self.set_file_size(0, 0)?;

        // The next open unlinks the files.
        self.drop_segment(0, &mut Unlink::default())
    }

    /// Removes the corrupt range and the seal of `hole`, and marks its offsets as a fetched gap.
    fn turn_into_gap(&mut self, hole: &KeptRange) -> Result<(), StorageError> {
        reach("a suspected hole becomes a gap");
        if !self.gaps.may_have_fetched(hole.offsets.end) {
            self.mark_fetched_gaps(hole.offsets.end, &[])?;
        }

        let index = self.segment_of(hole.segment);
        self.set_file_size(index, hole.start())?;
        self.corrupt.truncate(hole.segment, hole.start());

        // An empty segment expires by its modification time. It gets the time of the next segment, so that it
        // does not delay the deletion of that one. Some file systems refuse this.
        if let Some(next) = self.disk.stat(&self.segments[index + 1].path(&self.dir, FileKind::Log))? {
            let _ =
                self.disk.set_modified(&self.segments[index].path(&self.dir, FileKind::Log), next.modified);
        }
        self.seals.remove(&*self.disk, &self.dir, hole.segment)
    }

    /// Splits the seal of `hole` at `offset`. The next open creates the second segment.
    pub(super) fn split_hole(&mut self, hole: &KeptRange, offset: Offset) -> Result<(), StorageError> {
        reach("a hole is split");
        let Some(seal) = self.seals.of(hole.segment) else { return Ok(()) };
        self.seals.store(&*self.disk, &self.dir, Seal { end_offset: offset, ..seal })?;
        self.seals.store(
            &*self.disk,
            &self.dir,
            Seal { base_offset: offset, end_offset: hole.offsets.end, ..seal },
        )
    }
}

/// Returns `true` if the batch has a record for each of its offsets.
pub(super) fn has_all_records(header: &BatchHeader) -> bool {
    i64::from(header.record_count) == i64::from(header.last_offset_delta) + 1
}

fn is_gap(range: &KeptRange) -> bool {
    range.suspicion == Some(Suspicion::Gap)
}

/// Returns `true` if recovery takes a gap at `offset` for a lost tail, which the replica fetches again.
fn may_be_torn(offset: Offset, context: &OpenContext) -> bool {
    !context.had_clean_shutdown && offset >= context.recovery_point
}
