//! Log recovery: scans the batches to find the log end offset and to rebuild the derived state.

use std::io::IoSlice;
use std::sync::Arc;

use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::{BatchError, BatchHeader};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::before_scan::BeforeScan;
use super::lost_end::would_lose_end;
use super::open::{Extent, OpenContext};
use super::overlap::locate_corruption;
use super::rebuild::track_epoch;
use super::snapshots::Snapshots;
use super::{CorruptRange, Log};
use crate::batch_scanner::{
    Access, BatchFault, CHUNK_SIZE, HeaderReader, ReadFault, SCAN_SIZE, check_crc, read_batch,
};
use crate::error::StorageError;
use crate::io::DiskFile;
use crate::layout::{FileKind, FileName};
use crate::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::recovery::{
    Corruption, Damage, NextValidBatch, OnCorruption, OpenError, RecoveryReport, Search, TornTail,
};
use crate::segment::is_in_range;

/// The invalid batch at which a scan stopped.
pub(super) struct BadBatch {
    /// Byte position of the batch in its segment.
    pub position: u32,
    /// The offset at which the batch should begin: the end of the preceding batch.
    pub expected: Offset,
    /// Leader epoch of the preceding batch.
    pub epoch_before: Option<LeaderEpoch>,
    pub fault: BatchFault,
}

impl BadBatch {
    /// Returns `true` if the CRC is valid, and only the next batch revealed an error in a field outside the
    /// CRC.
    pub const fn has_valid_crc(&self) -> bool {
        self.next_valid().is_some() || matches!(self.fault, BatchFault::OverlapAtEnd { .. })
    }

    /// Returns the end of the corruption, if the batches that have revealed it also show where it ends.
    pub const fn next_valid(&self) -> Option<NextValidBatch> {
        match self.fault {
            BatchFault::Misplaced { next, position }
            | BatchFault::Overlap { next, position, .. }
            | BatchFault::EpochOrder { next, position }
            | BatchFault::EpochAhead { next, position, .. } => {
                Some(NextValidBatch { position, base_offset: Offset(next) })
            }
            _ => None,
        }
    }

    /// Returns the corrupt range of `file` that starts with this batch, and ends at the position `to`.
    pub fn range_to(&self, file: &dyn DiskFile, to: u32, resumes_at: Option<Offset>) -> CorruptRange {
        let epoch = match self.fault {
            BatchFault::WrongEpoch { expected, .. } => LeaderEpoch(expected),
            BatchFault::EpochAhead { next_epoch, .. } => self.epoch_before.unwrap_or(LeaderEpoch(next_epoch)),
            _ => self.epoch_before.unwrap_or(LeaderEpoch::UNKNOWN),
        };
        CorruptRange {
            path: file.path().to_path_buf(),
            from: self.position.into(),
            to: to.into(),
            offset: self.expected,
            resumes_at,
            epoch,
            is_epoch_only: matches!(
                self.fault,
                BatchFault::WrongEpoch { .. } | BatchFault::EpochAhead { .. }
            ),
            reason: self.fault.to_string(),
            intact_batches: Vec::new(),
        }
    }

    /// Returns the leader epoch of a corrupt range that ends at the position `to`, if it is only this batch,
    /// or two overlapping ones of the same epoch.
    fn epoch_of_range(&self, damage: &Damage, to: u32) -> Option<LeaderEpoch> {
        if let BatchFault::Overlap { epoch, .. } = self.fault {
            return epoch.map(LeaderEpoch);
        }

        let batch = damage.batch.as_ref().filter(|batch| batch.end() == to)?;
        match self.fault {
            BatchFault::WrongEpoch { expected, .. } => Some(LeaderEpoch(expected)),
            BatchFault::Epoch { .. } | BatchFault::EpochOrder { .. } => None,
            _ => {
                // If one bit elsewhere explains the fault, the epoch is intact.
                let epoch = batch.header.leader_epoch;
                (self.epoch_before == Some(epoch) || batch.is_within_one_bit()).then_some(epoch)
            }
        }
    }
}

/// A batch that passed its own checks, but that the next batch may still prove corrupt.
#[derive(Clone, Copy)]
pub(super) struct Previous {
    position: u32,
    /// The end offset of the batch before this one.
    pub expected: Offset,
    epoch_before: Option<LeaderEpoch>,
    pub header: AnyHeader,
}

impl Previous {
    pub fn new(
        position: u32,
        expected: Offset,
        epoch_before: Option<LeaderEpoch>,
        header: AnyHeader,
    ) -> Self {
        Self { position, expected, epoch_before, header }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        epoch_of(&self.header)
    }

    /// Returns whether `known` has the batch's epoch at its offset, or `None` if it has no epoch there.
    pub fn agrees_with(&self, known: &LeaderEpochs) -> Option<bool> {
        known.epoch_at(self.header.last_offset()).map(|epoch| epoch == self.epoch())
    }

    /// Returns this batch as the invalid one, because its leader epoch, and that of the batches up to `bad`,
    /// is too high. `next_epoch` and `next` are the leader epoch and the base offset of `bad`.
    pub fn with_raised_epoch(&self, bad: &BadBatch, next_epoch: i32, next: Offset) -> BadBatch {
        let fault =
            BatchFault::EpochAhead { got: self.epoch().0, next_epoch, next: next.0, position: bad.position };
        self.with_fault(fault)
    }

    /// Returns this batch as the invalid one, with `fault` as the reason.
    pub const fn with_fault(&self, fault: BatchFault) -> BadBatch {
        BadBatch { position: self.position, expected: self.expected, epoch_before: self.epoch_before, fault }
    }
}

impl Log {
    /// Finds the log end offset: from the last batches after a clean shutdown, and otherwise by scanning all
    /// segments that may be unsynced.
    pub(super) fn find_end(
        &mut self,
        context: &OpenContext,
        extent: Extent,
        report: &mut RecoveryReport,
    ) -> Result<(), OpenError> {
        let last = self.segments.len() - 1;

        // A segment is marked as unreplayed if the producer state or a transaction index was derived without
        // some of its batches, such as those of a corrupt range. That state must be derived again, so the
        // segment is scanned even if it is synced. After a crash, the scan also includes the last record
        // before the recovery point, whose epoch the checkpoint may lack (see `lacks_epoch_before`).
        if let Some(segment) = self.corrupt.first_unreplayed()
            && extent != Extent::Whole
        {
            let synced_to = if extent == Extent::End { segment } else { context.recovery_point.plus(-1) };
            return self.scan_from(self.segment_of(segment.min(synced_to)), context, report);
        }

        if extent == Extent::End {
            if self.find_clean_end(report)? && !self.ends_after_close(context) {
                return Ok(());
            }
            // The last segment is invalid despite the clean shutdown marker.
            return self.scan_from(last, context, report);
        }

        if extent == Extent::Whole {
            return self.scan_from(0, context, report);
        }

        let recovery_point = context.recovery_point;
        if self.is_as_closed_at(recovery_point)? && !self.lacks_epoch_before(recovery_point)? {
            return Ok(());
        }

        // Scan from the segment of the recovery point. If that point is the segment's base offset, the
        // previous segment is scanned too when the checkpoint lacks its last epoch.
        let mut first = self.segment_of(recovery_point);
        if self.segments[first].base_offset == recovery_point && self.lacks_epoch_before(recovery_point)? {
            first = first.saturating_sub(1);
        }
        self.scan_from(first, context, report)
    }

    /// Returns `true` if the last batch ends above the offset at which the log was closed.
    fn ends_after_close(&self, context: &OpenContext) -> bool {
        let snapshot = self.snapshots.newest().filter(|offset| *offset > self.active().base_offset);

        // The recovery point of a replicated log is capped at its high watermark, which may lag.
        let is_known =
            context.on_corruption == OnCorruption::KeepAll && context.recovery_point > Offset::ZERO;
        let closed_at = if is_known { Some(context.recovery_point) } else { snapshot };
        closed_at.is_some_and(|closed_at| self.log_end_offset > closed_at)
    }

    /// Returns `true` if the leader epoch checkpoint disagrees with the batch before `offset`. A commit to
    /// the journal advances the recovery point without writing that file, so it may lack the epochs of one
    /// segment.
    fn lacks_epoch_before(&mut self, offset: Offset) -> Result<bool, StorageError> {
        let last = offset.plus(-1);
        // If the record is deleted, or the checkpoint has no entry for it, there is nothing to compare.
        // Missing entries are completed or rebuilt later.
        let Some(known) = self.epochs.epoch_at(last) else { return Ok(false) };
        if last < self.segments[0].base_offset {
            return Ok(false);
        }

        Ok(self.epoch_of_batch(last)?.is_some_and(|found| found.epoch != known))
    }

    /// Returns `true` if nothing was written since the log was closed cleanly at `recovery_point`. A crash
    /// cannot affect such a log, because a close syncs everything and leaves a producer snapshot at the end.
    fn is_as_closed_at(&mut self, recovery_point: Offset) -> Result<bool, StorageError> {
        let last = self.segments.len() - 1;
        let base_offset = self.segments[last].base_offset;
        if self.snapshots.newest().unwrap_or(Offset::ZERO) != recovery_point {
            return Ok(false);
        }

        if self.segments[last].size == 0 {
            self.segments[last].reset_sparse_indexes();
            self.log_end_offset = base_offset;
            // A transaction index may have outlived all batches.
            let transactions = self.segments[last].path(&self.dir, FileKind::TransactionIndex);
            return Ok(last == 0 && base_offset == recovery_point && !self.disk.exists(&transactions)?);
        }

        // The end offset is still unknown, so accept any index entry.
        self.log_end_offset = Offset(i64::MAX);
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let config = Arc::clone(&self.config);

        let is_as_closed = self.segments[last].open_indexes(&*disk, &dir, Offset(i64::MAX), &config)?
            && self.scan_tail(last)? == Some(recovery_point)
            && self.is_time_index_valid(last)?
            && self.has_transactions_up_to(last, recovery_point)?;

        self.log_end_offset = recovery_point;
        Ok(is_as_closed)
    }

    /// Returns `true` if a segment's transaction index is valid and ends before `end`. Entries written after
    /// a close may outlive their batches, and consumers would then treat new records at those offsets as
    /// aborted.
    fn has_transactions_up_to(&mut self, index: usize, end: Offset) -> Result<bool, StorageError> {
        let segment = &mut self.segments[index];
        let path = segment.path(&self.dir, FileKind::TransactionIndex);
        let entries = segment.transactions.load(&*self.disk, &path, segment.base_offset)?;
        Ok(entries.is_ok_and(|entries| entries.last().is_none_or(|last| last.last_offset < end)))
    }

    /// Finds the log end offset from the batches after the last index entry. Returns `false` if the file does
    /// not end with a complete batch.
    fn find_clean_end(&mut self, report: &mut RecoveryReport) -> Result<bool, StorageError> {
        let last = self.segments.len() - 1;
        let base_offset = self.segments[last].base_offset;
        self.log_end_offset = base_offset;

        if self.segments[last].size == 0 {
            self.segments[last].reset_sparse_indexes();
            return Ok(true);
        }

        // The end offset is still unknown, so accept any index entry.
        self.log_end_offset = Offset(i64::MAX);
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let config = Arc::clone(&self.config);

        // Try the stored indexes first. If they do not match the batches, rebuild them and try once more.
        let mut is_usable = self.segments[last].open_indexes(&*disk, &dir, Offset(i64::MAX), &config)?;
        loop {
            if !is_usable {
                report.indexes_rebuilt += 1;
                self.rebuild_indexes(last)?;
            }
            if let Some(end) = self.scan_tail(last)?
                && self.is_time_index_valid(last)?
            {
                self.log_end_offset = end;
                return Ok(true);
            }
            if !is_usable {
                return Ok(false);
            }
            is_usable = false;
        }
    }

    /// Scans from the last index entry to the end of the segment, and returns the end offset. Returns `None`
    /// if the indexes and batches are inconsistent.
    fn scan_tail(&mut self, index: usize) -> Result<Option<Offset>, StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;
        let size = segment.size;
        let file = segment.file(&*disk, &dir)?;
        let indexes = segment.indexes().expect("the indexes are open");
        let entry = indexes.offsets.last();
        let time_entry = indexes.times.last();

        let mut buffer = [0; 1024];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let mut position = entry.map_or(0, |entry| entry.position);
        let mut end = base_offset;
        let mut max = segment.max_timestamp().map_or(Timestamp::NONE, |max| max.timestamp);
        let mut bytes_since_entry = 0;
        let mut last = None;

        while position < size {
            let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { return Ok(None) };

            let is_indexed = entry.is_some_and(|entry| entry.position == position);
            let expected = match entry {
                Some(entry) if is_indexed => Some(base_offset.plus(i64::from(entry.relative_offset))),
                _ => None,
            };
            let first_offset = header.base_offset().unwrap_or(header.last_offset());
            let is_in_order = (end..=header.last_offset()).contains(&first_offset)
                && is_in_range(base_offset, header.last_offset());
            if !is_in_order || expected.is_some_and(|expected| expected != header.last_offset()) {
                return Ok(None);
            }

            if header.max_timestamp() > max {
                max = header.max_timestamp();
                segment.set_max_timestamp(crate::segment::MaxTimestamp {
                    timestamp: max,
                    offset: header.last_offset(),
                });
            }

            end = header.next_offset();
            last = Some((position, header));
            position += header.size_bytes() as u32;
            bytes_since_entry = if is_indexed { 0 } else { bytes_since_entry + header.size_bytes() as u32 };
        }
        segment.set_bytes_since_index_entry(bytes_since_entry);

        if let Some((position, header)) = last
            && !self.is_last_header_confirmed(&mut reader, position, &header)?
        {
            return Ok(None);
        }

        // The time index must not refer to an offset that the segment lacks.
        let is_beyond = |relative: u32| base_offset.plus(i64::from(relative)) >= end;
        if time_entry.is_some_and(|entry| is_beyond(entry.relative_offset)) {
            return Ok(None);
        }

        Ok(Some(end))
    }

    /// Scans the segments from `first` on, and truncates the log at the first invalid batch that is not kept.
    fn scan_from(
        &mut self,
        first: usize,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), OpenError> {
        let start = self.segments[first].base_offset;
        self.before_scan = BeforeScan::new(self.epochs.clone(), self.snapshots.newest());
        let fallback = self.read_fallback_snapshot(first)?;

        // Later snapshots may be torn, or describe records that were truncated.
        self.snapshots.distrust_above(start);
        if self.segments.range(first..).any(|segment| segment.transactions.has_file()) {
            // The scan deletes the transaction indexes. If a crash occurs before they are rewritten, the log
            // must not appear cleanly closed.
            self.snapshots.untrusted().remove(&*self.disk, &self.dir)?;
            self.disk.sync_dir(&self.dir)?;
        }

        self.load_producers(start)?;
        self.log_end_offset = start;

        for index in first..self.segments.len() {
            if self.segments[index].size > 0 {
                report.segments_scanned += 1;
            }

            let base_offset = self.segments[index].base_offset;

            if let Some((offset, entries)) = &fallback
                && *offset == base_offset
            {
                self.replace_producers(entries, base_offset)?;
            }
            if index > first {
                self.write_snapshot(base_offset);
            }

            // A gap that is kept as a hole is no longer a gap, so the check is repeated.
            if self.check_gap(index, first, context).is_some() {
                self.maybe_keep_gap_as_hole(index - 1, context)?;
            }
            let mut bad = match self.check_gap(index, first, context) {
                Some(gap) => Some(gap),
                None => self.scan(index, context)?,
            };

            // Continue after each corrupt range that is kept. A batch with a valid CRC has already been
            // applied to the derived state, so its segment is scanned again from the start.
            while let Some(found) = &bad
                && self.maybe_keep(index, found, context, report)?
            {
                bad = if found.has_valid_crc() {
                    self.scan_again(index, context)?
                } else {
                    self.scan_batches(index, found.position, context)?
                };
            }

            if let Some(bad) = bad {
                self.truncate_at_bad_batch(index, &bad, context, report)?;
                if bad.has_valid_crc() {
                    // The scan had already applied this batch to the derived state.
                    self.scan_again(index, context)?;
                }
                break;
            }

            let disk = Arc::clone(&self.disk);
            let dir = Arc::clone(&self.dir);
            if index + 1 < self.segments.len() {
                let segment = &mut self.segments[index];
                segment.index_max_timestamp();
                segment.spill(&*disk, &dir)?;
            }
        }
        Ok(())
    }

    /// Detects an offset gap before the segment at `index`, which means that the unsynced tail of the
    /// previous segment was lost. A compacted log may have such gaps, unless a [roll
    /// marker](super::roll_marker) excludes them, or that segment is shorter than its seal says.
    fn check_gap(&self, index: usize, first: usize, context: &OpenContext) -> Option<BadBatch> {
        if index <= first {
            return None;
        }

        let previous = &self.segments[index - 1];
        let seal = self.seals.of(previous.base_offset).filter(|seal| !seal.state.is_broken());
        let is_cut_short = seal.is_some_and(|seal| previous.size < seal.size);
        let may_be_intact =
            self.may_have_gaps(context) || self.gaps.may_have_fetched(self.segments[index].base_offset);
        let is_unexplained = !may_be_intact || self.gaps.is_marked_gapless(previous.base_offset);
        let is_unsynced = self.log_end_offset >= context.recovery_point;
        let is_gap = self.segments[index].base_offset > self.log_end_offset
            && (is_cut_short || (is_unexplained && is_unsynced));
        if !is_gap {
            return None;
        }

        let expected = self.log_end_offset;
        let got = self.segments[index].base_offset;
        let fault = BatchFault::Gap { end: expected.0, base: got.0 };
        Some(BadBatch { position: 0, expected, epoch_before: None, fault })
    }

    /// Discards the state derived from the segment at `index`, and scans it again.
    fn scan_again(&mut self, index: usize, context: &OpenContext) -> Result<Option<BadBatch>, StorageError> {
        let base_offset = self.segments[index].base_offset;
        self.load_producers(base_offset)?;
        self.epochs.truncate_from_end(base_offset);
        self.log_end_offset = base_offset;
        self.scan(index, context)
    }

    /// Verifies every batch of a segment, and rebuilds the derived state.
    fn scan(&mut self, index: usize, context: &OpenContext) -> Result<Option<BadBatch>, StorageError> {
        self.segments[index].reset_indexes(&*self.disk, &self.dir)?;
        // The scan verifies every batch that remains.
        self.segments[index].written_from = 0;
        self.scan_batches(index, 0, context)
    }

    /// Continues the scan of a segment at `position`.
    fn scan_batches(
        &mut self,
        index: usize,
        mut position: u32,
        context: &OpenContext,
    ) -> Result<Option<BadBatch>, StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let index_interval_bytes = self.config.index_interval_bytes;
        let base_offset = self.segments[index].base_offset;
        let size = self.segments[index].size;
        self.log_end_offset = self.log_end_offset.max(base_offset);
        if size == 0 {
            return Ok(None);
        }

        let file = self.segments[index].file(&*disk, &dir)?;
        let mut headers = vec![0; SCAN_SIZE.min(size as usize).max(64)];
        let mut bytes = vec![0; CHUNK_SIZE.min(size as usize).max(64)];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut headers);
        let end = self.segments.get(index + 1).map_or(Offset(i64::MAX), |next| next.base_offset);
        let mut previous = None::<Previous>;
        let check = self.epoch_check_of_scan(index, &file, context);

        // The offset from which the scan reads from the disk instead of the page cache. There is none if
        // other replicas can repair the log.
        let mut unsynced_from =
            if context.on_corruption.is_redundant() { None } else { Some(context.recovery_point) };

        while position < size {
            // If a sync of the previous process has failed, the page cache may hold bytes that the disk
            // lacks, and the next sync would succeed without writing them. So the unsynced part is read from
            // the disk.
            if unsynced_from.take_if(|from| *from <= self.log_end_offset).is_some() {
                file.evict_clean_pages(position.into());
                reader = HeaderReader::new(&file, size, Access::Wait, &mut headers);
            }

            if let Some((next_position, next_offset)) = self.pass_corrupt_range(base_offset, position)? {
                position = next_position;
                self.log_end_offset = next_offset;
                previous = None;
                continue;
            }

            let expected = self.log_end_offset;
            let epoch = previous.as_ref().map(Previous::epoch);
            let bounds = BatchBounds { base_offset, expected, end, epoch, checks_crc: true };
            let header = match check.check_batch(&mut reader, position, &bounds, &mut bytes)? {
                Ok(header) => header,
                Err(mut fault) => {
                    // A replica that can fetch two batches again need not guess which has the wrong epoch.
                    if matches!(fault, BatchFault::WrongEpoch { .. })
                        && context.on_corruption.is_redundant()
                        && let Some(both) = check.fault_of_both(&mut reader, position, &bounds, &mut bytes)?
                    {
                        fault = both;
                    }

                    let bad = BadBatch { position, expected, epoch_before: epoch, fault };
                    let segment_end = self.end_of_scanned_segment(index, context);
                    return locate_corruption(&mut reader, previous.as_ref(), bad, segment_end).map(Some);
                }
            };

            // The CRC does not cover the base offset. If the batch follows a gap, and no valid header follows
            // it that could contradict that offset, other evidence decides whether the gap is real.
            let next_position = position + header.size_bytes() as u32;
            if let Some(got) = header.base_offset().filter(|got| *got > expected)
                && context.on_corruption.keeps_ranges()
                && reader.at(next_position).map_err(ReadFault::into_storage)?.is_err()
            {
                let bad = |fault| BadBatch { position, expected, epoch_before: epoch, fault };
                if self.is_base_offset_raised(index, got, header.next_offset(), context) {
                    return Ok(Some(bad(BatchFault::Order { expected: expected.0, got: got.0 })));
                }
                if self.is_gap_unconfirmed(index, got, context)
                    && self.is_tail(index, &file, next_position, context)?
                {
                    return Ok(Some(bad(BatchFault::Gap { end: expected.0, base: got.0 })));
                }
            }

            self.apply_scanned_batch(index, position, &header, &file)?;
            self.segments[index].index_batch(position, &header, index_interval_bytes);
            self.segments[index].maybe_spill(&*disk, &dir)?;
            self.log_end_offset = header.next_offset();
            previous = Some(Previous::new(position, expected, epoch, header));
            position = next_position;
        }
        Ok(None)
    }

    /// Returns `true` if recovery keeps no valid batch after the invalid header at `position` of `file`, the
    /// segment at `index`.
    fn is_tail(
        &self,
        index: usize,
        file: &Arc<dyn DiskFile>,
        position: u32,
        context: &OpenContext,
    ) -> Result<bool, StorageError> {
        let segment = &self.segments[index];
        if position == segment.size {
            return Ok(true);
        }

        let search = Search {
            file,
            segment: segment.base_offset,
            size: segment.size,
            from: position,
            expected: self.log_end_offset,
            may_be_torn: true,
        };
        let damage = search.run()?;
        let Some(next_valid) = damage.next_valid else { return Ok(true) };
        search.is_lost_write(&damage, next_valid.position, context.may_have_lost_writes)
    }

    /// Returns `true` if compaction may have removed offsets from a log that is being opened.
    pub(super) fn may_have_gaps(&self, context: &OpenContext) -> bool {
        self.may_be_compacted() || context.was_compacted
    }

    /// Applies a scanned batch to the leader epochs and the producer state.
    fn apply_scanned_batch(
        &mut self,
        index: usize,
        position: u32,
        header: &AnyHeader,
        file: &Arc<dyn DiskFile>,
    ) -> Result<(), StorageError> {
        track_epoch(&mut self.epochs, header);
        if let Some(entry) = self.replay_header(position, header, file)? {
            self.segments[index].transactions.push(entry);
            self.segments.mark_aborts(index);
        }
        Ok(())
    }

    /// Returns the search for the batches after `bad` in `file`, the segment at `index`.
    fn search_after<'a>(
        &self,
        index: usize,
        file: &'a Arc<dyn DiskFile>,
        bad: &BadBatch,
        context: &OpenContext,
    ) -> Search<'a> {
        // The checkpoint of the recovery point may be older than the sync of a closed segment.
        let segment = self.segments[index].base_offset;
        let is_synced = context.on_corruption.keeps_ranges() && self.seals.is_synced(segment);

        Search {
            file,
            segment,
            size: self.segments[index].size,
            from: bad.position,
            expected: bad.expected,
            may_be_torn: bad.expected >= context.recovery_point
                && !is_synced
                && !would_lose_end(bad.expected, context),
        }
    }

    /// Returns the extent of the damage that starts with `bad`, or `None` if a lost write explains why valid
    /// batches follow it. A valid batch in a later segment has the position 0.
    fn find_damage(
        &mut self,
        index: usize,
        bad: &BadBatch,
        search: &Search<'_>,
        context: &OpenContext,
    ) -> Result<Option<Damage>, StorageError> {
        if matches!(bad.fault, BatchFault::Gap { .. }) {
            return Ok(None);
        }

        if matches!(bad.fault, BatchFault::OverlapAtEnd { .. }) {
            return Ok(Some(Damage { batch: None, next_valid: None }));
        }

        let mut damage = search.run()?;
        if let Some(next_valid) = bad.next_valid() {
            damage.next_valid = Some(next_valid);
            return Ok(Some(damage));
        }

        let end = damage.next_valid.map_or(search.size, |next_valid| next_valid.position);
        if damage.next_valid.is_none() {
            damage.next_valid = match self.end_of_synced_segment(index, bad, context) {
                Some(base_offset) => Some(NextValidBatch { position: 0, base_offset }),
                None => self.find_later_valid_segment(index, bad)?,
            };
        }
        if !search.may_be_torn || damage.next_valid.is_none() {
            return Ok(Some(damage));
        }

        let is_short = end == search.size
            && damage.batch.is_none()
            && matches!(bad.fault, BatchFault::Framing(BatchError::Incomplete { .. }));
        let is_lost = (is_short && context.may_have_lost_writes)
            || search.is_lost_write(&damage, end, context.may_have_lost_writes)?;
        if is_lost { Ok(None) } else { Ok(Some(damage)) }
    }

    /// Returns the end offset of the closed segment at `index`, if its seal shows that `bad` was synced. The
    /// damage is then no torn tail, even if all later segments are empty.
    fn end_of_synced_segment(&self, index: usize, bad: &BadBatch, context: &OpenContext) -> Option<Offset> {
        let end = self.segments.get(index + 1)?.base_offset;
        let is_synced = self.seals.is_synced(self.segments[index].base_offset);
        (context.on_corruption.keeps_ranges() && is_synced && bad.expected < end).then_some(end)
    }

    /// Keeps the corrupt range that starts with `bad`, or restores it from the journal. Returns `false` if
    /// `bad` starts a torn tail, or if the policy does not keep corrupt ranges.
    fn maybe_keep(
        &mut self,
        index: usize,
        bad: &BadBatch,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<bool, StorageError> {
        if !context.on_corruption.keeps_ranges() {
            return Ok(false);
        }

        let file = self.segments[index].file(&*self.disk, &self.dir)?;
        let search = self.search_after(index, &file, bad, context);
        let Some(damage) = self.find_damage(index, bad, &search, context)? else { return Ok(false) };

        // The range ends at the byte position `to`, and at the offset `end`.
        let (to, end) = match damage.next_valid {
            Some(NextValidBatch { position: 0, .. }) => (self.segments[index].size, self.segment_end(index)),
            Some(next_valid) => (next_valid.position, next_valid.base_offset),
            None => match self.end_of_corrupt_last_batch(index, bad, &search, &damage, context)? {
                Some(end) => end,
                None => return Ok(false),
            },
        };

        let epoch = bad.epoch_of_range(&damage, to);

        // Overwrite the range if the journal has batches for its offsets that fill it exactly.
        let journaled =
            context.journaled.iter().flat_map(|batches| batches.batches_in(&(bad.expected..end), &[]));
        let has_epoch =
            |header: BatchHeader| epoch.or(self.epoch_at(header.base_offset)) == Some(header.leader_epoch);
        let batches: Vec<Vec<u8>> =
            journaled.filter(|batch| BatchHeader::parse(batch).is_ok_and(has_epoch)).collect();
        let is_journaled = !batches.is_empty();
        let corrupt = bad.range_to(&*file, to, Some(end));

        let intact = corrupt.select_lost_batches(&*self.disk, batches)?.concat();
        if intact.len() == (to - bad.position) as usize
            && intact != read_batch(&file, bad.position, intact.len())?
        {
            file.write_at(&[IoSlice::new(&intact)], bad.position.into())?;
            report.bytes_replayed += intact.len() as u64;
            return Ok(true);
        }

        // A range at the end of the log is truncated, and the replay appends the journal's batches. But of
        // two overlapping batches, the journal has only one if they have not filled the range.
        let is_overlap = matches!(bad.fault, BatchFault::OverlapAtEnd { .. });
        if damage.next_valid.is_none() && is_journaled && !is_overlap {
            return Ok(false);
        }

        // With the range's epoch, a leader would truncate its followers to the end of the range.
        let is_end_guessed = damage.next_valid.is_none() && self.may_end_later(index, bad, context);
        if let Some(epoch) = epoch
            && !is_end_guessed
        {
            self.corrupt.add_range_epoch(EpochEntry { epoch, start_offset: bad.expected });
        }
        let range = self.describe_range(index, corrupt, None)?;
        self.keep_range(range);
        Ok(true)
    }

    /// Truncates the log at an invalid batch: at a torn write, or at corruption if that is allowed.
    fn truncate_at_bad_batch(
        &mut self,
        index: usize,
        bad: &BadBatch,
        context: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), OpenError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);

        let below_recovery_point = bad.expected < context.recovery_point;
        let path = self.segments[index].path(&dir, FileKind::Log);
        let file = self.segments[index].file(&*disk, &dir)?;
        let search = self.search_after(index, &file, bad, context);

        // If valid batches follow, and no lost write explains that, this is corruption and not a torn tail.
        if let Some(next_valid) =
            self.find_damage(index, bad, &search, context)?.and_then(|damage| damage.next_valid)
        {
            let corruption = Corruption {
                path,
                position: u64::from(bad.position),
                offset: bad.expected,
                resumes_at: next_valid.base_offset,
                reason: bad.fault.to_string(),
            };
            if context.on_corruption != OnCorruption::Truncate {
                return Err(OpenError::Corrupt(Box::new(corruption)));
            }
            report.corruption = Some(corruption);
        }

        // The refetched records will be unsynced but below the checkpointed recovery point, as after a
        // truncation.
        let is_fetched_again = below_recovery_point && context.on_corruption.is_redundant();
        if is_fetched_again {
            self.truncation_markers.add(&*disk, &dir, bad.expected, context.recovery_point)?;
        }

        let mut size = u64::from(self.segments[index].size - bad.position);
        while self.segments.len() > index + 1 {
            let later = self.segments.pop_back().expect("a later segment exists");
            size += u64::from(later.size);
            report.files_removed += self.remove_segment_files(later.base_offset)?;
        }

        let torn_segment = self.segments[index].base_offset;
        if torn_segment > bad.expected {
            // The log now ends with the previous segment.
            self.segments.pop_back();
            report.files_removed += self.remove_segment_files(torn_segment)?;
        } else {
            // The removal of the later segments must be durable first. A crash must not restore them after a
            // truncated one.
            self.disk.sync_dir(&dir)?;
            let segment = &mut self.segments[index];
            segment.file(&*disk, &dir)?.set_len(u64::from(bad.position))?;
            segment.size = bad.position;
            if is_fetched_again || report.corruption.is_some() {
                // Sync, so that a power loss cannot restore the corrupt data.
                segment.file(&*disk, &dir)?.sync_data()?;
            }
        }

        self.sync.mark_dir_changed();
        report.torn_tail = Some(TornTail {
            segment: torn_segment,
            position: u64::from(bad.position),
            size,
            reason: bad.fault.to_string(),
            below_recovery_point,
        });
        Ok(())
    }

    /// Removes the files of a segment and the producer snapshot at its base offset. Returns their number.
    pub(super) fn remove_segment_files(&mut self, base_offset: Offset) -> Result<usize, StorageError> {
        self.unseal_before_truncation(base_offset)?;
        self.corrupt.remove_segment(&*self.disk, &self.dir, base_offset)?;

        let mut removed = 0;
        for kind in FileKind::OF_SEGMENT {
            removed +=
                usize::from(self.disk.remove_file(&FileName::live(base_offset, kind).in_dir(&self.dir))?);
        }

        if self.snapshots.forget(base_offset) {
            let path = Snapshots::path(&self.dir, base_offset);
            removed += usize::from(self.disk.remove_file(&path)?);
        }
        Ok(removed)
    }

    /// Finds the first segment after the one at `index` that has a valid batch, and returns its start.
    fn find_later_valid_segment(
        &mut self,
        index: usize,
        bad: &BadBatch,
    ) -> Result<Option<NextValidBatch>, StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let mut bytes = vec![0; CHUNK_SIZE];
        for later in index + 1..self.segments.len() {
            let segment = &mut self.segments[later];
            let base_offset = segment.base_offset;
            let size = segment.size;
            if size == 0 {
                continue;
            }

            let file = segment.file(&*disk, &dir)?;
            let mut headers = [0; 64];
            let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut headers);
            let expected = bad.expected.max(base_offset);
            let bounds =
                BatchBounds { base_offset, expected, end: Offset(i64::MAX), epoch: None, checks_crc: true };
            let search =
                Search { file: &file, segment: base_offset, size, from: 0, expected, may_be_torn: true };
            if check_batch(&mut reader, 0, &bounds, &mut bytes)?.is_ok() || search.run()?.next_valid.is_some()
            {
                return Ok(Some(NextValidBatch { position: 0, base_offset }));
            }
        }
        Ok(None)
    }
}

/// Constraints on the offsets and the epoch of a batch.
pub(crate) struct BatchBounds {
    /// Base offset of the segment.
    pub base_offset: Offset,
    /// End offset of the preceding batch.
    pub expected: Offset,
    /// Base offset of the next segment.
    pub end: Offset,
    /// Leader epoch of the preceding batch.
    pub epoch: Option<LeaderEpoch>,
    /// Read the whole batch and verify its CRC, instead of only the header.
    pub checks_crc: bool,
}

/// Reads and checks the batch at `position`.
pub(crate) fn check_batch(
    reader: &mut HeaderReader<'_>,
    position: u32,
    range: &BatchBounds,
    bytes: &mut [u8],
) -> Result<Result<AnyHeader, BatchFault>, StorageError> {
    let header = match reader.at(position).map_err(ReadFault::into_storage)? {
        Ok(header) => header,
        Err(error) => return Ok(Err(error.into())),
    };

    if range.checks_crc
        && let Err(fault) = check_crc(reader, position, &header, bytes)?
    {
        return Ok(Err(fault));
    }

    let last_offset = header.last_offset();
    let epoch = epoch_of(&header);
    let got = header.base_offset().unwrap_or(last_offset);

    // The copy of a later batch passes all its own checks, and only seems to follow a gap.
    if got > range.expected
        && let Some(originals) = originals_after(reader, position, got, range)?
    {
        return Ok(Err(BatchFault::Misplaced {
            next: originals.base_offset.0,
            position: originals.position,
        }));
    }

    Ok(if got < range.expected || last_offset < got {
        Err(BatchFault::Order { expected: range.expected.0, got: got.0 })
    } else if !is_in_range(range.base_offset, last_offset) || last_offset >= range.end {
        Err(BatchFault::Range(last_offset.0))
    } else if epoch < LeaderEpoch::UNKNOWN
        || range.epoch.is_some_and(|before| epoch >= LeaderEpoch(0) && epoch < before)
    {
        Err(BatchFault::Epoch { before: range.epoch.map_or(-1, |before| before.0), got: epoch.0 })
    } else {
        Ok(header)
    })
}

/// Returns the batch at which the log resumes, if that at `position` is a copy in a misplaced sector.
#[cold]
fn originals_after(
    reader: &HeaderReader<'_>,
    position: u32,
    base_offset: Offset,
    bounds: &BatchBounds,
) -> Result<Option<NextValidBatch>, StorageError> {
    let search = Search {
        file: reader.file(),
        segment: bounds.base_offset,
        size: reader.end(),
        from: position,
        expected: bounds.expected,
        may_be_torn: false,
    };
    search.find_originals(base_offset)
}

pub(crate) fn epoch_of(header: &AnyHeader) -> LeaderEpoch {
    match header {
        AnyHeader::Current(header) => header.leader_epoch,
        AnyHeader::Legacy(_) => LeaderEpoch::UNKNOWN,
    }
}
