//! Leader and follower appends.
//!
//! Batches are validated and stamped one by one, and accumulated into groups that each go to one segment in
//! one write. If the write fails, the group's in-memory changes are rolled back.

use std::io::IoSlice;
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::BatchView;
use ottla_protocol::record::control::resets_producers;
use ottla_protocol::record::header::{BASE_OFFSET_OFFSET, LEADER_EPOCH_OFFSET, RECORD_BATCH_OVERHEAD};
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::{BatchError, BatchHeader};
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use super::doubtful_batches::Doubt;
use super::recent_batches::RecentBatch;
use crate::append::{
    AppendContext, AppendError, AppendOrigin, Appended, FollowerAppended, FollowerContext, LeaderAppended,
    LeaderBatch,
};
use crate::batch_scanner::{holds_marker, parse_marker};
use crate::error::{Operation, StorageError};
use crate::io::DiskFile;
use crate::producer_state::{SequenceValidation, TransactionChange};
use crate::segment::{RELATIVE_OFFSET_MAX, is_in_range};

/// Maximum number of batches in one write.
const GROUP_BATCHES_MAX: usize = 64;

/// Validated batches that are waiting to be written to the active segment.
#[derive(Clone, Copy, Debug, Default)]
struct Group {
    /// Index of its first batch among those of a leader's append.
    first: usize,
    /// Number of batches. A batch that was rejected or is a duplicate does not count.
    count: u32,
    /// Total size of the batches in bytes.
    size: u64,
    /// Maximum timestamp of its first batch, from which `segment.ms` counts if the segment is still empty.
    first_timestamp: Option<Timestamp>,
}

impl Log {
    /// Appends as the leader: assigns offsets and the leader epoch to each batch, validates it against its
    /// producer's state, and writes the valid batches together. Each batch receives its own outcome, and a
    /// rejected batch does not affect the others.
    ///
    /// Errors: the disk failed. Batches whose outcome is `Ok` were written before the failure and are in the
    /// log; the others are not. The append can be retried, for example after a full disk, unless rolling back
    /// the partial write failed too. Then every later append fails.
    pub fn append_as_leader(
        &mut self,
        batches: &mut [LeaderBatch<'_>],
        context: &AppendContext,
    ) -> Result<LeaderAppended, StorageError> {
        self.check_usable()?;
        self.complete_truncation()?;

        let result = self.append_batches(batches, context);
        if result.is_err() {
            // A batch that has no outcome yet was not written, and shares the error.
            for batch in batches.iter_mut().filter(|batch| batch.outcome.is_none()) {
                let error = std::io::Error::other("the append that the batch was part of failed");
                batch.outcome = Some(Err(StorageError::new(Operation::Write, &self.dir, error).into()));
            }
        }
        result
    }

    /// Admits the batches one by one, and writes them in groups. A group ends before a roll, or when it has
    /// [`GROUP_BATCHES_MAX`] batches.
    fn append_batches(
        &mut self,
        batches: &mut [LeaderBatch<'_>],
        context: &AppendContext,
    ) -> Result<LeaderAppended, StorageError> {
        let base_offset = self.log_end_offset;
        let mut written = 0;
        let mut rolled = false;
        let mut group = Group::default();
        let mut next_offset = self.log_end_offset;

        for index in 0..batches.len() {
            let header = *batches[index].header();
            if header.size_bytes > self.config.segment_bytes as usize {
                let size = header.size_bytes;
                let segment_bytes = self.config.segment_bytes;
                batches[index].outcome = Some(Err(AppendError::LargerThanSegment { size, segment_bytes }));
                continue;
            }

            let last_offset = next_offset.plus(i64::from(header.last_offset_delta));
            let must_roll =
                self.must_roll(&group, header.size_bytes, header.max_timestamp, last_offset, context.now)?;
            if must_roll || group.count as usize == GROUP_BATCHES_MAX {
                written += group.size;
                self.write_leader_group(batches, &group)?;
                group = Group { first: index, ..Group::default() };
            }

            if must_roll {
                self.roll_at(self.next_base(next_offset, last_offset), context.now.wall)?;
                rolled = true;
            }

            if self.admit(&mut batches[index], next_offset, context) {
                next_offset = last_offset.next();
                group.count += 1;
                group.size += header.size_bytes as u64;
                group.first_timestamp.get_or_insert(header.max_timestamp);
            }
        }

        written += group.size;
        self.write_leader_group(batches, &group)?;
        Ok(LeaderAppended { base_offset, end_offset: self.log_end_offset, size: written, rolled })
    }

    /// Stamps and validates a batch. Returns `true` if it must be written; otherwise its outcome is set.
    fn admit(&mut self, batch: &mut LeaderBatch<'_>, base_offset: Offset, context: &AppendContext) -> bool {
        // The CRC covers neither the base offset nor the leader epoch, so it stays valid.
        batch.header.base_offset = base_offset;
        batch.header.leader_epoch = context.leader_epoch;
        batch.head[BASE_OFFSET_OFFSET..BASE_OFFSET_OFFSET + 8].copy_from_slice(&base_offset.0.to_be_bytes());
        batch.head[LEADER_EPOCH_OFFSET..LEADER_EPOCH_OFFSET + 4]
            .copy_from_slice(&context.leader_epoch.0.to_be_bytes());

        if context.origin == AppendOrigin::RaftLeader || !batch.header.has_producer_id() {
            batch.outcome = None;
            return true;
        }

        let header = batch.header;
        let marker = if holds_marker(&header) { parse_marker(&header, &batch.records) } else { None };
        if marker.is_none() && holds_marker(&header) {
            batch.outcome = Some(Err(AppendError::InvalidMarker { producer_id: header.producer_id }));
            return false;
        }

        let AppendContext { mut origin, transaction_version, .. } = *context;
        let doubt = if origin == AppendOrigin::Client { self.doubt(&header, context.now.wall) } else { None };
        let mut rejection = None;
        match doubt {
            Some(Doubt::MayRepeat(offsets)) => {
                rejection = Some(AppendError::MayRepeatCorruptRange { offsets })
            }
            // A coordinator's batch has the same checks, apart from that of its sequence.
            Some(Doubt::Continues) => origin = AppendOrigin::Coordinator,
            None => {}
        }

        match self.producers.admit(
            &header,
            marker,
            SequenceValidation::Enforce { origin, transaction_version },
        ) {
            // A client that is told of a wrong sequence sends the batch again with a new epoch. So a doubtful
            // batch must not get that error either.
            result @ (Ok(Ok(_)) | Err(AppendError::OutOfOrderSequence { .. })) if rejection.is_some() => {
                reach("a batch may repeat one of a corrupt range");
                if result.is_ok() {
                    self.producers.undo_last();
                }
                batch.outcome = rejection.map(Err);
                false
            }
            // A conflict counts only after the sequence check. The retry of a batch that was appended
            // conflicts with its own records, and must be answered as a duplicate instead.
            Ok(Ok(_)) if batch.conflict.is_some() => {
                self.producers.undo_last();
                batch.outcome = batch.conflict.take().map(|conflict| Err(AppendError::Conflict(conflict)));
                false
            }
            Ok(Ok(change)) => {
                self.changes.extend(change);
                batch.outcome = None;
                true
            }
            Ok(Err(duplicate)) => {
                batch.outcome = Some(Ok(duplicate));
                false
            }
            Err(error) => {
                batch.outcome = Some(Err(error));
                false
            }
        }
    }

    /// Writes the group: the first `group.count` batches from `group.first` on that have no outcome yet.
    fn write_leader_group(
        &mut self,
        batches: &mut [LeaderBatch<'_>],
        group: &Group,
    ) -> Result<(), StorageError> {
        if group.count == 0 {
            return Ok(());
        }

        let count = group.count as usize;
        let waiting = batches[group.first..].iter().filter(|batch| batch.outcome.is_none()).take(count);
        let mut slices = waiting.map(|batch| [IoSlice::new(&batch.head), IoSlice::new(&batch.records)]);

        // A single batch, the usual case, needs no allocation.
        match count {
            1 => self.write_slices(&slices.next().expect("the group has a batch"))?,
            _ => self.write_slices(slices.collect::<Vec<_>>().as_flattened())?,
        }

        let waiting = batches[group.first..].iter_mut().filter(|batch| batch.outcome.is_none()).take(count);
        for batch in waiting {
            let header = batch.header;
            self.on_batch_written(&AnyHeader::Current(header));
            batch.outcome = Some(Ok(Appended {
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                is_duplicate: false,
                max_timestamp: header.max_timestamp,
            }));
        }

        self.finish_group();
        Ok(())
    }

    /// Appends fetched batches with the leader's offsets and epochs, ignoring a partial batch at the end.
    /// Verifies framing, CRC and order. Producer state is updated but not enforced.
    ///
    /// Errors: a batch is corrupt or out of order, in which case the batches before it are appended; or the
    /// disk failed, as in [`Self::append_as_leader`].
    pub fn append_as_follower(
        &mut self,
        records: &[u8],
        context: &FollowerContext,
    ) -> Result<FollowerAppended, AppendError> {
        self.check_usable()?;
        self.complete_truncation()?;

        let mut appended =
            FollowerAppended { end_offset: self.log_end_offset, size: 0, max_timestamp: Timestamp::NONE };
        let mut rest = records;
        while !rest.is_empty() {
            let (size, stop) = self.append_follower_group(rest, context, &mut appended)?;
            rest = &rest[size..];
            match stop {
                Stop::Full => {}
                Stop::Reset => {
                    self.producers.reset();
                    // Kafka does not know the reset batch and skips it. It still forgets the producers,
                    // because it loads the snapshot that this roll writes.
                    self.roll(context.now.wall)?;
                }
                Stop::End => break,
                Stop::Fault(error) => return Err(error),
            }
        }

        appended.end_offset = self.log_end_offset;
        Ok(appended)
    }

    /// Appends the leading batches of `bytes` that fit one segment, rolling first if the first batch requires
    /// it. Returns their size in bytes, and the reason why the group has ended.
    fn append_follower_group(
        &mut self,
        bytes: &[u8],
        context: &FollowerContext,
        appended: &mut FollowerAppended,
    ) -> Result<(usize, Stop), AppendError> {
        let mut group = Group::default();
        let mut next_offset = self.log_end_offset;
        let mut epoch = self.last_appended_epoch();

        let stop = loop {
            let rest = &bytes[group.size as usize..];
            let header = match self.check_follower_batch(rest, next_offset, context) {
                Ok(Some(header)) => header,
                Ok(None) => break Stop::End,
                Err(error) => break Stop::Fault(error),
            };

            let size = header.size_bytes();
            let last_offset = header.last_offset();
            let base_offset = base_offset_of(&header, next_offset);
            if let AnyHeader::Current(header) = &header {
                let continues = base_offset == next_offset && epoch == Some(header.leader_epoch);
                if !continues && is_contradicted(header, next_offset, epoch, &rest[size..]) {
                    break Stop::Fault(AppendError::CorruptHeader { base_offset });
                }
                epoch = Some(header.leader_epoch);
            }

            // A gap must be marked, and a roll done, between two writes. So either one ends a group that has
            // batches, and is then handled at the start of the next group.
            if base_offset > next_offset && !self.gaps.may_have_fetched(base_offset) {
                if group.count > 0 {
                    break Stop::Full;
                }
                self.mark_fetched_gaps(base_offset, rest)?;
            }

            if base_offset < self.active().base_offset
                || self.must_roll(&group, size, header.max_timestamp(), last_offset, context.now)?
            {
                if group.count > 0 {
                    break Stop::Full;
                }
                self.roll_at(self.next_base(base_offset, last_offset), context.now.wall)?;
            }

            if let Err(error) = self.apply_to_producers(&header, rest) {
                break Stop::Fault(error);
            }

            next_offset = last_offset.next();
            group.count += 1;
            group.size += size as u64;
            group.first_timestamp.get_or_insert(header.max_timestamp());
            appended.max_timestamp = appended.max_timestamp.max(header.max_timestamp());

            if let AnyHeader::Current(header) = &header
                && resets_producers(header, &rest[RECORD_BATCH_OVERHEAD..size])
            {
                break Stop::Reset;
            }
        };

        let is_first_group = self.has_no_batches();
        self.write_follower_group(&bytes[..group.size as usize])?;
        if is_first_group && self.active().base_offset < self.log_start_offset {
            self.on_partly_deleted_batch_written();
        }

        appended.size += group.size;
        Ok((group.size as usize, stop))
    }

    /// Keeps the records of the first batch that are below the log start offset deleted across a crash.
    ///
    /// While the segment was empty, its name recorded that offset. Its name is now the batch's lower base
    /// offset, so the next flush must store the log start offset, as it does after a DeleteRecords.
    #[cold]
    fn on_partly_deleted_batch_written(&mut self) {
        reach("a follower appends a partly deleted batch");
        self.epochs.truncate_from_start(self.log_start_offset);
        self.sync.on_first_segment_lowered(self.active().base_offset);
        self.sync.on_deletion(self.log_start_offset);
    }

    /// Verifies the first batch in `bytes` and returns its header. `expected` is the end offset of the
    /// preceding batch. Returns `None` if the batch is partial, or has a higher leader epoch than `context`.
    fn check_follower_batch(
        &self,
        bytes: &[u8],
        expected: Offset,
        context: &FollowerContext,
    ) -> Result<Option<AnyHeader>, AppendError> {
        let header = match AnyHeader::parse(bytes) {
            Ok(header) if header.size_bytes() <= bytes.len() => header,
            Ok(_) | Err(BatchError::Incomplete { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };

        let crc = match &header {
            AnyHeader::Current(header) if header.leader_epoch > context.leader_epoch => return Ok(None),
            AnyHeader::Current(_) => BatchView::first_of(bytes)?.verify_crc(),
            AnyHeader::Legacy(_) => LegacyView::first_of(bytes)?.verify_crc(),
        };
        crc.map_err(|crc| AppendError::CorruptBatch { stored: crc.stored, computed: crc.computed })?;

        // A batch may follow a gap. It may begin below `expected` only in an empty log whose end lies inside
        // it.
        let got = header.base_offset().unwrap_or(header.last_offset());
        let is_ordered = got >= expected || (self.has_no_batches() && header.last_offset() >= expected);
        if !is_ordered || got < Offset::ZERO || header.last_offset() < got {
            return Err(AppendError::UnexpectedOffset { expected, got });
        }

        Ok(Some(header))
    }

    /// Returns the leader epoch of the last batch, if this process has appended that batch. An epoch that was
    /// read from the disk may be corrupt, and must not cause intact batches to be rejected.
    fn last_appended_epoch(&self) -> Option<LeaderEpoch> {
        let last_offset = self.log_end_offset.plus(-1);
        self.recent.holder_of(last_offset)?;
        self.epochs.epoch_at(last_offset)
    }

    /// Returns `true` if the log holds no batch. Its end offset may then lie inside the first fetched batch,
    /// as after DeleteRecords on the leader.
    fn has_no_batches(&self) -> bool {
        self.segments.len() == 1 && self.active().size == 0 && self.log_start_offset == self.log_end_offset
    }

    /// Applies a fetched batch to the producer state.
    fn apply_to_producers(&mut self, header: &AnyHeader, bytes: &[u8]) -> Result<(), AppendError> {
        let AnyHeader::Current(header) = header else { return Ok(()) };
        let records = &bytes[RECORD_BATCH_OVERHEAD..header.size_bytes];
        let marker = if holds_marker(header) { parse_marker(header, records) } else { None };
        if let Ok(change) = self.producers.admit(header, marker, SequenceValidation::Skip)? {
            self.changes.extend(change);
        }
        Ok(())
    }

    /// Writes fetched batches that have been checked, and updates the indexes and offsets for each.
    fn write_follower_group(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.write_slices(&[IoSlice::new(bytes)])?;

        let mut rest = bytes;
        while !rest.is_empty() {
            let header = AnyHeader::parse(rest).expect("checked before it was written");
            self.on_batch_written(&header);
            rest = &rest[header.size_bytes()..];
        }

        self.finish_group();
        Ok(())
    }

    /// Writes at the end of the active segment, and rolls back on failure.
    fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Result<(), StorageError> {
        let result = self.active_file().and_then(|file| {
            let position = u64::from(self.active().size);
            if let Err(error) = file.write_at(slices, position) {
                // Remove the partial write before the next append.
                self.has_failed = file.set_len(position).is_err();
                return Err(error);
            }

            let size: usize = slices.iter().map(|slice| slice.len()).sum();
            self.background_flush.on_write(size);
            Ok(())
        });

        if result.is_err() {
            self.producers.rollback();
            self.changes.clear();
        }
        result
    }

    /// Returns the active segment's file. Also opens its indexes, so that new entries follow the existing
    /// ones.
    fn active_file(&mut self) -> Result<Arc<dyn DiskFile>, StorageError> {
        let last = self.segments.len() - 1;
        self.ensure_indexes(last)?;
        if self.active().transactions.known().is_none() {
            self.transaction_entries(last)?;
        }
        self.segments.last_mut().file(&*self.disk, &self.dir)
    }

    /// Updates the indexes, the leader epochs and the log end offset for a batch that has been written.
    #[inline]
    fn on_batch_written(&mut self, header: &AnyHeader) {
        let base_offset = header.base_offset().unwrap_or(self.log_end_offset);
        let position = self.active().size;
        if base_offset != self.log_end_offset {
            // Compaction has left a gap here, and an offset in the gap must not resolve to the previous
            // batch.
            self.recent.clear();
        }
        self.recent.push(RecentBatch { base_offset, position });

        let index_interval_bytes = self.config.index_interval_bytes;
        self.active_mut().on_batch_written(header, index_interval_bytes);
        match header {
            AnyHeader::Current(header) => self.epochs.assign(header.leader_epoch, base_offset),
            // Legacy batches have no epoch, so truncation falls back to the high watermark.
            AnyHeader::Legacy(_) => self.epochs.clear(),
        }

        self.log_end_offset = header.next_offset();
        self.hole_from = None;
    }

    /// Commits the in-memory changes of a group that has been written.
    fn finish_group(&mut self) {
        self.producers.commit();

        let mut changes = std::mem::take(&mut self.changes);
        for change in changes.drain(..) {
            self.apply_transaction(change);
        }
        self.changes = changes;

        if let Err(error) = self.segments.last_mut().maybe_spill(&*self.disk, &self.dir) {
            tracing::warn!(%error, "failed to write index entries; keeping them in memory");
        }
    }

    fn apply_transaction(&mut self, change: TransactionChange) {
        if let Some((done, last_stable_offset)) = self.producers.apply(change) {
            self.active_mut().transactions.push(done.entry(last_stable_offset));
        }
    }

    /// Returns `true` if a batch that follows `group` needs a new segment.
    fn must_roll(
        &mut self,
        group: &Group,
        size: usize,
        max_timestamp: Timestamp,
        last_offset: Offset,
        now: Now,
    ) -> Result<bool, StorageError> {
        let active = self.active();

        // The indexes store offsets in 31 bits, relative to the base offset of the segment.
        if !is_in_range(active.base_offset, last_offset) {
            return Ok(true);
        }

        let segment_size = u64::from(active.size) + group.size;
        if segment_size == 0 {
            return Ok(false);
        }
        if segment_size + size as u64 > u64::from(self.config.segment_bytes)
            || active.is_index_full(&self.config, group.count)
        {
            return Ok(true);
        }

        // The age of a segment is the difference between the timestamps of its first batch and the new one.
        // Only if the first has no timestamp is the age measured with the clock.
        let segment_ms = self.config.segment_ms.saturating_sub(active.roll_jitter_ms);
        let created = active.created;
        let first = match active.size {
            0 => group.first_timestamp,
            _ => self.segments.last_mut().first_timestamp(&*self.disk, &self.dir)?,
        };

        let age_ms = match first {
            Some(first) if first >= Timestamp(0) => max_timestamp.0.saturating_sub(first.0),
            _ => now.wall.0.saturating_sub(created.0),
        };
        Ok(age_ms > segment_ms)
    }
}

/// Returns `true` if the neighbors of a fetched batch agree with each other, but not with its base offset or
/// leader epoch, which the CRC does not cover. The preceding batch ends at `expected` and has `epoch_before`,
/// and `later` are the fetched bytes after the batch.
#[cold]
fn is_contradicted(
    header: &BatchHeader,
    expected: Offset,
    epoch_before: Option<LeaderEpoch>,
    later: &[u8],
) -> bool {
    let epoch = header.leader_epoch;
    if epoch < LeaderEpoch::UNKNOWN {
        return true;
    }

    let Ok(next) = BatchHeader::parse(later) else { return false };

    // The next batch overlaps this one, but would not if this one began at `expected`. For example, with
    // `expected` 10, a batch of the offsets 74 to 78 is followed by one that begins at 15.
    let end_without_gap = expected.plus(i64::from(header.last_offset_delta) + 1);
    if (end_without_gap..header.next_offset()).contains(&next.base_offset) {
        return true;
    }

    // Leader epochs never decrease, so the epoch must lie between those of its neighbors.
    let Some(before) = epoch_before.filter(|before| before.0 >= 0) else { return false };
    let possible = before..=next.leader_epoch;
    epoch != LeaderEpoch::UNKNOWN && !possible.is_empty() && !possible.contains(&epoch)
}

/// Returns a valid base offset for a segment that starts with this batch.
fn base_offset_of(header: &AnyHeader, next_offset: Offset) -> Offset {
    // The header of a compressed legacy message set has no first offset, but its records are within 31 bits
    // of the last one.
    header.base_offset().unwrap_or_else(|| next_offset.max(header.last_offset().plus(-RELATIVE_OFFSET_MAX)))
}

/// Reason that a group of fetched batches ends.
enum Stop {
    /// The next batch needs a new segment, or an update of the gap marker.
    Full,
    /// The last batch resets the producer state.
    Reset,
    /// No complete batch is left, or the next one has a higher epoch.
    End,
    /// The next batch is invalid.
    Fault(AppendError),
}
