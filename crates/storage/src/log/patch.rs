//! Replacement of a log's corrupt ranges: by the batches of another replica, or by a gap in the offsets
//! (docs/design/recovery.md#corrupt-ranges).

use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::header::ATTRIBUTES_OFFSET;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::types::Offset;

use super::lost_batches::find_lost_batch;
use super::suspected_holes::has_all_records;
use super::{CorruptRange, KeptRange, Log, Staged};
use crate::error::StorageError;
use crate::io::{Disk, OpenMode};
use crate::layout::{CorruptionMarker, FileKind, FileName, Suspicion};
use crate::repair::{Copy, backup_path, splice};

/// The position of a batch's CRC.
pub(super) const CRC: Range<usize> = ATTRIBUTES_OFFSET - size_of::<u32>()..ATTRIBUTES_OFFSET;

/// Size in bytes of a patch's batches in memory from which they must be moved to a file.
const MEMORY_SIZE_MAX: u64 = 2 << 20;
/// Size in bytes (1.25 GiB) of a patch's batches from which a hole of unknown size is split in two, because
/// all its batches may not fit one segment.
const SPLIT_SIZE: u64 = 5 << 28;

/// The change that a patch makes to its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The batches replace the range.
    Replace,
    /// A suspected hole becomes a gap again.
    Dismiss,
    /// A hole of unknown size becomes two, which meet at the end of the batches.
    Split,
}

/// The replacement for one corrupt range. Offsets without a batch become a gap.
#[derive(Clone, Debug)]
pub struct Patch {
    range: KeptRange,
    /// The batches before `batches`, if there were too many for the memory.
    staged: Option<Staged>,
    batches: Vec<Vec<u8>>,
    /// The offset up to which `batches` are all that another replica has.
    next_offset: Offset,
    /// `true` if an offset before `next_offset` was given up.
    has_gap: bool,
    /// The latest offset at which a source had a gap that nothing in this log explains.
    rejected_gap: Option<Offset>,
    /// `true` if the range is a hole of unknown size.
    may_span_segments: bool,
    action: Action,
}

impl Patch {
    /// Returns the corrupt range that the patch replaces.
    #[must_use]
    pub const fn range(&self) -> &KeptRange {
        &self.range
    }

    /// Returns the first offset that the patch lacks, or `None` if it is complete.
    #[must_use]
    pub fn missing_from(&self) -> Option<Offset> {
        if self.next_offset < self.range.offsets.end { Some(self.next_offset) } else { None }
    }

    /// Gives up the offsets from [`Self::missing_from`] up to `end`, and at least one.
    pub fn give_up_before(&mut self, end: Offset) {
        self.next_offset = end.min(self.range.offsets.end).max(self.next_offset.next());
        self.has_gap = true;
    }

    /// Returns the size of all batches in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.staged.as_ref().map_or(0, |staged| staged.size) + self.memory_size()
    }

    /// Returns `true` if [`Log::stage_patch`] must be called before more batches are added.
    #[must_use]
    pub fn needs_staging(&self) -> bool {
        self.memory_size() >= MEMORY_SIZE_MAX
    }

    /// Returns `true` if the patch is so large that a later attempt should continue it, instead of fetching
    /// its batches again.
    #[must_use]
    pub fn is_worth_resuming(&self) -> bool {
        self.size() >= MEMORY_SIZE_MAX && !self.has_gap
    }

    fn memory_size(&self) -> u64 {
        self.batches.iter().map(|batch| batch.len() as u64).sum()
    }

    /// Returns `true` if the patch may lose records.
    #[must_use]
    pub fn is_skip(&self) -> bool {
        self.replaces_range() && (self.has_gap || self.missing_from().is_some())
    }

    /// Returns `false` if the patch only dismisses or splits a hole.
    #[must_use]
    pub fn replaces_range(&self) -> bool {
        self.action == Action::Replace
    }

    /// Returns the patch that makes a suspected hole a gap again. Panics for any other range.
    #[must_use]
    pub fn into_dismissal(self) -> Self {
        assert!(self.range.suspicion.is_some(), "the hole is only suspected");
        self.without_batches(Action::Dismiss)
    }

    /// Returns `true` if the batches of a hole of unknown size may not fit one segment.
    #[must_use]
    pub fn needs_split(&self) -> bool {
        self.may_span_segments && self.size() >= SPLIT_SIZE
    }

    /// Returns the patch that splits a hole at [`Self::missing_from`]. Panics if its size is known.
    #[must_use]
    pub fn into_split(self) -> Self {
        assert!(self.missing_from() > Some(self.range.offsets.start), "both parts have offsets");
        assert!(self.may_span_segments, "the size of the hole is unknown");
        self.without_batches(Action::Split)
    }

    fn without_batches(self, action: Action) -> Self {
        Self { staged: None, batches: Vec::new(), action, ..self }
    }
}

impl Log {
    /// Creates a patch without batches, which skips `range`.
    #[must_use]
    pub fn new_patch(&self, range: KeptRange) -> Patch {
        let is_deleted = range.offsets.end <= self.log_start_offset;
        let next_offset = if is_deleted { range.offsets.end } else { range.offsets.start };
        Patch {
            may_span_segments: self.has_unknown_size(&range),
            range,
            staged: None,
            batches: Vec::new(),
            next_offset,
            has_gap: false,
            rejected_gap: None,
            action: Action::Replace,
        }
    }

    /// Adds `records`, the committed batches of another replica from [`Patch::missing_from`] on, to `patch`.
    /// Returns `false` unless they continue it, with the offsets and the leader epochs that this log has.
    pub fn extend_patch(&self, patch: &mut Patch, records: &[u8]) -> bool {
        let before = patch.next_offset;
        let end = patch.range.offsets.end;

        // A lost segment may have had gaps from Apache Kafka's cleaner, which leaves no marker.
        let may_have_gaps = self.may_be_compacted() || patch.range.is_hole;
        let needs_all_records = patch.range.suspicion == Some(Suspicion::Gap);
        for batch in batches(records).map_while(Result::ok) {
            let header = batch.header();
            if needs_all_records && !has_all_records(header) {
                return false;
            }

            let may_follow_gap =
                !needs_all_records && (may_have_gaps || self.gaps.may_have_fetched(header.base_offset));
            if header.base_offset > patch.next_offset.max(self.log_start_offset) && !may_follow_gap {
                patch.rejected_gap = Some(patch.next_offset);
                return false;
            }

            if header.base_offset >= end {
                patch.next_offset = end;
                break;
            }

            // The batch must have the leader epoch that this log has at its offset. For an unreplayed range,
            // it may have any epoch up to the one after the range, because recovery cannot have learned of an
            // epoch that begins in it.
            let lowest = self.epoch_at(header.base_offset.max(self.log_start_offset));
            let highest = if patch.range.undecided_from.is_some() { self.epoch_at(end) } else { lowest };
            let has_epoch = (lowest..=highest).contains(&Some(header.leader_epoch));
            let fits = header.base_offset >= patch.next_offset && header.next_offset() <= end;
            if !has_epoch || !fits || batch.verify_crc().is_err() {
                return false;
            }

            patch.batches.push(batch.bytes().to_vec());
            patch.next_offset = header.next_offset();
            if patch.next_offset == end {
                break;
            }
        }

        patch.next_offset > before
    }

    /// Moves the batches of `patch` from memory to a file. Like an append, it writes only to the page cache.
    ///
    /// Errors: the disk fails or is full, or the segment would be too large. The patch keeps its batches.
    pub fn stage_patch(&self, patch: &mut Patch) -> Result<(), StorageError> {
        let Some(first) = patch.batches.first().and_then(|batch| BatchHeader::parse(batch).ok()) else {
            return Ok(());
        };
        if patch.range.bytes.from + patch.size() > i32::MAX as u64 {
            return Err(StorageError::invalid_data(&self.dir, "the source's batches do not fit one segment"));
        }

        let staged = match patch.staged.take() {
            Some(staged) => staged,
            None => Staged::create(&*self.disk, &self.dir, &first)?,
        };
        patch.staged.insert(staged).append(&patch.batches)?;
        patch.batches.clear();
        Ok(())
    }

    /// Continues `patch` with a source's gap that ends at `end`, if this log may have that gap too.
    pub fn extend_patch_with_gap(&self, patch: &mut Patch, end: Offset) {
        if patch.range.suspicion == Some(Suspicion::Gap) {
            return;
        }

        let end = end.min(patch.range.offsets.end);
        if self.may_be_compacted() || patch.range.is_hole || self.gaps.may_have_fetched(end) {
            patch.next_offset = patch.next_offset.max(end);
        }
    }

    /// Returns `true` if the leader epoch of every offset of `range` is certain. A batch with the same offset
    /// and epoch is then the right one, even if its replica is out of sync or has not committed it.
    #[must_use]
    pub fn knows_epochs_of(&self, range: &KeptRange) -> bool {
        if range.undecided_from.is_none() {
            return true;
        }

        // Recovery has seen only the neighbors of an unreplayed range. Epochs never decrease, so the range's
        // epoch is certain if both neighbors have the same.
        let Range { start, end } = range.offsets;
        let has_successor = end < self.log_end_offset && self.corrupt.check_readable(&self.dir, end).is_ok();
        has_successor && self.epoch_at(start.plus(-1)) == self.epoch_at(end)
    }

    /// Returns `true` if this log itself shows that a cleaner may have removed records of `range`.
    #[must_use]
    pub fn shows_compaction_of(&self, range: &KeptRange) -> bool {
        self.may_be_compacted() || self.gaps.may_have_fetched(range.offsets.start.next())
    }

    /// Returns `true` if a [`Recopy`](super::Recopy) may repair the range of `patch`, which no source
    /// continues. A source has a gap there, and may have been compacted although this log never was.
    #[must_use]
    pub fn may_recopy_past_gap(&self, patch: &Patch) -> bool {
        // For a suspected hole, the source's gap only shows that this log has lost nothing.
        patch.rejected_gap == Some(patch.next_offset) && patch.range.suspicion.is_none() && !self.is_tiered()
    }

    /// Returns `true` if the source of `patch` may have compacted the range differently, so that the patch
    /// may bring back a deleted key or an aborted record. The log then needs a [`Recopy`](super::Recopy).
    #[must_use]
    pub fn may_undo_deletion(&self, patch: &Patch) -> bool {
        let range = &patch.range;
        let size = (range.end() - range.start()) as usize;
        let is_deleted = range.offsets.end <= self.log_start_offset;
        let is_lost_batch = |batch: &Vec<u8>| batch.len() == size && batch[CRC] == range.stored_header[CRC];
        if is_deleted || patch.batches.iter().any(is_lost_batch) {
            return false;
        }

        // The size of the hole is unknown, so nothing shows whether the patch adds a value that this log had
        // compacted away. A later segment is compacted, and may no longer have that value's tombstone.
        if patch.may_span_segments && self.corrupt.has_sparse_segment_after(range.segment) {
            return true;
        }

        let headers = patch.batches.iter().filter_map(|batch| BatchHeader::parse(batch).ok());
        let record_count: i64 = headers.map(|header| i64::from(header.record_count)).sum();
        let staged_count = patch.staged.as_ref().map_or(0, |staged| staged.record_count);
        let source_has_all = staged_count + record_count == patch.next_offset.0 - range.offsets.start.0;

        // Any topic may once have been compacted, and on some replicas only. But a log that shows no
        // compaction probably never was, and a tiered log cannot be recopied. So for these logs, a patch is
        // rejected only if its size shows that it differs from the lost batches.
        if self.is_tiered() || !self.shows_compaction_of(range) {
            let former_size = self.former_size(patch);
            let may_add_value = former_size.is_some_and(|former| patch.size() > former);
            let may_lack_deletion = !source_has_all && former_size != Some(patch.size());
            let has_earlier_records = range.offsets.start > self.log_start_offset;
            return may_add_value || (may_lack_deletion && has_earlier_records);
        }

        // Otherwise neither replica may have removed a record of the range.
        let has_fetched_gap = self.gaps.may_have_fetched(range.offsets.start.next());
        let has_former_size = self.former_size(patch).is_none_or(|former| patch.size() == former);
        let log_had_all = if range.is_hole {
            has_former_size
                && !self.gaps.has_compaction_marker()
                && self.cleaned_up_to().is_none()
                && !has_fetched_gap
        } else {
            patch.size() == size as u64
        };
        !(source_has_all && log_had_all)
    }

    /// Returns the size in bytes of the batches that the range of `patch` had, if that is known.
    fn former_size(&self, patch: &Patch) -> Option<u64> {
        let range = &patch.range;
        if range.suspicion.is_some() {
            return None;
        }
        if range.is_hole {
            return self.seals.size_from(range.segment, range.bytes.from);
        }

        // A segment that had no seal may have been cut short, within the patch's first batch.
        let size = u64::from(range.end() - range.start());
        let is_at_end = range.end() >= self.segments[self.segment_of(range.segment)].size;
        let may_start_alike = size < CRC.end as u64
            || patch.staged.is_some()
            || patch.batches.first().is_some_and(|first| first[CRC] == range.stored_header[CRC]);
        let may_be_cut_short = is_at_end && may_start_alike && patch.size() > size;
        if may_be_cut_short { None } else { Some(size) }
    }

    /// Makes the log forget what precedes the last of `patches` that may lack a deleted marker; see
    /// [`super::deleted_ranges`]. `patches` must be in log order.
    fn forget_deleted_markers(&mut self, patches: &mut Vec<Patch>) -> Result<(), StorageError> {
        let Some(last) = patches.iter().rposition(|patch| self.may_have_deleted_marker(&patch.range)) else {
            return Ok(());
        };
        self.forget_deleted_segments()?;

        if patches[last].range.segment == self.segments[0].base_offset {
            // The patch also replaces the deleted batches before it, which may begin the transaction.
            patches.drain(..last);
            let range = &mut patches[0].range;
            range.bytes.from = 0;
            range.bytes.offset = range.segment;
            range.bytes.is_epoch_only = false;
        } else {
            patches.retain(|patch| patch.range.segment >= self.segments[0].base_offset);
        }
        Ok(())
    }

    /// Closes the log durably, and applies those of `patches` whose ranges it still has. The bytes of a
    /// skipped range are kept in a file beside the segment. The caller must open the log again. Blocks on
    /// disk I/O.
    ///
    /// Errors: the disk fails. Each range is then either patched or still corrupt.
    pub(crate) fn close_and_patch(mut self, mut patches: Vec<Patch>) -> Result<(), StorageError> {
        patches.retain(|patch| self.corrupt.ranges().iter().any(|range| range.bytes == patch.range.bytes));
        for patch in &patches {
            match patch.action {
                Action::Replace => {}
                Action::Dismiss => self.dismiss_hole(&patch.range)?,
                Action::Split => self.split_hole(&patch.range, patch.next_offset)?,
            }
        }

        patches.retain(Patch::replaces_range);
        patches.sort_by_key(|patch| (patch.range.segment, patch.range.start()));
        if self.cleaned_up_to().is_some() && patches.iter().any(|patch| self.may_undo_deletion(patch)) {
            self.cleaner.mark_dirty_until(&*self.disk, &self.dir, self.active().base_offset)?;
        }

        self.forget_deleted_markers(&mut patches)?;

        // The leader epochs get those of the new batches before the close stores them.
        for patch in &mut patches {
            for entry in patch.staged.iter().flat_map(|staged| &staged.epochs) {
                self.epochs.insert(entry.epoch, entry.start_offset.max(self.log_start_offset));
            }
            for header in patch.batches.iter().filter_map(|batch| BatchHeader::parse(batch).ok()) {
                self.epochs.insert(header.leader_epoch, header.base_offset.max(self.log_start_offset));
            }

            // A placeholder gets the epoch of the range. The leader epochs begin at the log start offset, so
            // that of a deleted range stays the epoch of the batch before it.
            if patch.range.offsets.end > self.log_start_offset {
                let offset = patch.range.offsets.start.max(self.log_start_offset);
                patch.range.bytes.epoch = self.epoch_at(offset).unwrap_or(patch.range.bytes.epoch);
            }
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let ranges = self.corrupt.ranges().to_vec();
        self.close()?.run()?;

        for of_segment in patches.chunk_by(|one, other| one.range.segment == other.range.segment) {
            let segment = of_segment[0].range.segment;
            patch_segment(&*disk, &dir, segment, of_segment)?;

            let range_count = ranges.iter().filter(|range| range.segment == segment).count();
            if range_count == of_segment.len() {
                remove_marker(&*disk, &dir, segment)?;
            }
        }

        Ok(())
    }
}

/// Applies `patches`, in order of position, to the segment with the base offset `segment` of the closed log
/// in `dir`. A patch of the same size as its range is written in place. Any other makes the segment be
/// rewritten. Blocks on disk I/O.
fn patch_segment(
    disk: &dyn Disk,
    dir: &std::path::Path,
    segment: Offset,
    patches: &[Patch],
) -> Result<(), StorageError> {
    reach("a corrupt range is patched");
    let path = FileName::live(segment, FileKind::Log).in_dir(dir);
    let file = disk.open(&path, OpenMode::Existing)?;

    let mut resized = Vec::new();
    for patch @ Patch { range, batches, .. } in patches {
        let size = (range.end() - range.start()) as usize;

        // The patch may have more batches than the range had, if compaction has removed the neighbors of the
        // lost batch here, but not yet on the other replica.
        let lost_batch = find_lost_batch(&*file, range.bytes.from..range.bytes.to, batches)?;
        let lost_batch = lost_batch.map(|index| &batches[index]).filter(|batch| batch.len() == size);

        let bytes = lost_batch.map_or_else(|| batches.concat(), Vec::clone);
        let is_whole = patch.staged.is_none() || lost_batch.is_some();
        if bytes.len() == size && is_whole && !range.is_hole {
            file.write_at(&[IoSlice::new(&bytes)], range.bytes.from)?;
            continue;
        }

        // A skip may lose records, so its bytes are kept in a file beside the segment.
        let is_skipped = patch.is_skip();
        if is_skipped {
            let name = FileName::live(range.offsets.start, FileKind::Log);
            let mut copy = Copy::begin(disk, &backup_path(&name.in_dir(dir)))?;
            copy.copy_from(&file, range.bytes.from, range.bytes.to)?;
            copy.sync()?;
        }

        let is_epoch_only = is_skipped && range.bytes.is_epoch_only;
        resized.push(CorruptRange { intact_batches: batches.clone(), is_epoch_only, ..range.bytes.clone() });
    }
    file.sync_data()?;

    if !resized.is_empty() {
        let staged: Vec<_> = patches.iter().filter_map(|patch| patch.staged.as_ref()).collect();

        // The transaction index is not among the files to rebuild, because it may record an abort whose
        // marker is lost.
        splice(disk, &path, &resized, &staged, &[FileKind::OffsetIndex, FileKind::TimeIndex])?;
    }
    Ok(())
}

/// Spares the next open the verification of a segment without corrupt ranges.
fn remove_marker(disk: &dyn Disk, dir: &std::path::Path, segment: Offset) -> Result<(), StorageError> {
    disk.remove_file(&CorruptionMarker { segment, is_unreplayed: false }.in_dir(dir)).map(drop)
}
