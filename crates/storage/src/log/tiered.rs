//! The local part of a tiered log, whose first records may be only in remote storage.
//!
//! ```text
//!  log_start_offset     local_log_start_offset      copied end           log_end_offset
//!        ├──── remote only ────┼──── remote and local ────┼──── local only ────┤
//! ```
//!
//! The leader epochs cover all three parts. Source: KIP-405; Kafka `UnifiedLog`.

use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, Uuid};

use super::nonblocking::DeferredWork;
use super::snapshots::Snapshots;
use super::{Log, Unlink, log_start};
use crate::checkpoint::format_epochs;
use crate::error::StorageError;
use crate::io::{OpenMode, read_file};
use crate::layout::FileKind;
use crate::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::producer_state::{BATCHES_MAX, ProducerStates, snapshot};
use crate::remote::{RemotePartition, RemoteSegment, SegmentUpload, UploadAttempts};
use crate::segment::{Segment, is_in_range};

/// The state of a log at the first offset that a new local log stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalStart {
    /// The first local offset.
    pub offset: Offset,
    /// The log start offset. At most `offset`.
    pub log_start_offset: Offset,
    /// The leader epochs below `offset`.
    pub epochs: Vec<EpochEntry>,
    /// The producer snapshot at `offset`.
    pub producer_snapshot: Vec<u8>,
}

impl LocalStart {
    /// Returns the state of a log whose records below `offset` are all deleted.
    #[must_use]
    pub fn empty_at(offset: Offset) -> Self {
        let producer_snapshot = snapshot::encode(&ProducerStates::default());
        Self { offset, log_start_offset: offset, epochs: Vec::new(), producer_snapshot }
    }
}

impl Log {
    /// Returns `true` if the log's topic uses tiered storage.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.config.tiering.is_some()
    }

    /// Returns the first offset that is readable from the local segments.
    #[must_use]
    pub fn local_log_start_offset(&self) -> Offset {
        self.log_start_offset.max(self.segments[0].base_offset)
    }

    /// Returns `true` if the record at `offset` is only in remote storage.
    #[must_use]
    pub fn is_remote(&self, offset: Offset) -> bool {
        (self.log_start_offset..self.segments[0].base_offset).contains(&offset)
    }

    /// Returns the size in bytes of the local batches from `from` up to `to`, and the number of closed
    /// segments that hold them. A segment that is partly in the range counts in proportion to its offsets.
    #[must_use]
    pub fn size_between(&self, from: Offset, to: Offset) -> (u64, usize) {
        let position = |offset: Offset| {
            let index = self.segment_of(offset);
            let base = self.segments[index].base_offset;
            let end = self.segment_end(index);
            let part = offset.clamp(base, end).0 - base.0;
            let all = (end.0 - base.0).max(1);
            let within = i128::from(self.segments[index].size) * i128::from(part) / i128::from(all);
            (self.segments.size_of(0..index) + within as u64, index)
        };

        let (size_before_from, from_index) = position(from);
        let (size_before_to, to_index) = position(to);
        (size_before_to.saturating_sub(size_before_from), to_index.saturating_sub(from_index))
    }

    /// Returns the largest timestamp of the active segment's first batch, or `None` if it is empty.
    pub fn active_first_timestamp(&mut self) -> Result<Option<Timestamp>, StorageError> {
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        self.active_mut().first_timestamp(&*disk, &dir)
    }

    /// Returns `true` if a closed segment of a tiered log waits for a flush, without which it is not copied.
    #[must_use]
    pub fn has_unsynced_segment(&self) -> bool {
        self.is_tiered()
            && self
                .segments
                .len()
                .checked_sub(2)
                .is_some_and(|last_closed| !self.segments[last_closed].is_synced)
    }

    /// Describes the copy of the segment that contains `offset`, or of the next one that has batches. Returns
    /// `None` unless that is closed, synced, and ends at or below `end_max`, the last stable offset. The copy
    /// includes the offsets of the segments that compaction has emptied, so that the remote log has no gap.
    ///
    /// Errors: the disk fails, or an index must be rebuilt first.
    pub fn segment_to_copy(
        &mut self,
        (partition, id): (&RemotePartition, Uuid),
        offset: Offset,
        end_max: Offset,
    ) -> Result<Option<RemoteSegment>, StorageError> {
        let Some(index) = self.closed_with_batches(offset) else { return Ok(None) };

        let first = self.segments[self.segment_of(offset)].base_offset;
        let end_offset = self.segment_end(index);
        let start_offset =
            if is_in_range(first, end_offset.plus(-1)) { first } else { self.segments[index].base_offset };

        let mut epochs = LeaderEpochs::new(self.epochs_below(end_offset));
        epochs.truncate_from_start(start_offset);
        // Records from before Kafka 0.11 have no leader epoch, by which a reader could find them.
        let first_needed = start_offset.max(self.log_start_offset);
        let has_epochs = epochs.entries().first().is_some_and(|first| first.start_offset <= first_needed);
        if end_offset > end_max || !self.segments[index].is_synced || !has_epochs {
            return Ok(None);
        }

        // The copy would make a wrong producer snapshot or transaction index permanent.
        if self.has_unreplayed_range_before(start_offset) {
            return Ok(None);
        }

        let has_aborts = !self.segments[index].transactions.is_empty();
        Ok(Some(RemoteSegment {
            partition: partition.clone(),
            id,
            start_offset,
            end_offset,
            max_timestamp: self.largest_timestamp(index)?,
            size: self.segments[index].size,
            epochs: epochs.entries().into(),
            may_have_aborts: has_aborts && !self.transaction_entries(index)?.is_empty(),
            custom_metadata: None,
        }))
    }

    /// Returns the job that copies `segment`, or `None` if the log no longer has it.
    ///
    /// Errors: the disk fails, or the transaction index or the producer snapshot must be rebuilt first.
    pub fn upload(&mut self, segment: &Arc<RemoteSegment>) -> Result<Option<SegmentUpload>, StorageError> {
        let end = segment.end_offset;
        let is_same =
            |index: &usize| self.segment_end(*index) == end && self.segments[*index].size == segment.size;
        let is_current =
            end > self.log_start_offset && self.epoch_at(end.plus(-1)) == Some(segment.last_epoch());
        let index = self.closed_with_batches(segment.start_offset).filter(is_same);
        let Some(index) = index else { return Ok(None) };
        if !is_current {
            return Ok(None);
        }

        let mut transactions = Vec::new();
        if segment.may_have_aborts {
            for entry in self.transaction_entries(index)? {
                entry.encode(&mut transactions);
            }
        }

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let path = Snapshots::path(&dir, end);
        if !self.snapshots.contains(end) || !disk.exists(&path)? {
            self.rebuild_snapshot(end)?;
        }

        // The job may load corrupt records into the page cache, where other readers would trust them.
        self.segments[index].invalidate_from(0);
        Ok(Some(SegmentUpload {
            segment: Arc::clone(segment),
            file: self.segments[index].file(&*disk, &dir)?,
            snapshot: disk.open(&path, OpenMode::ReadOnly)?,
            leader_epochs: format_epochs(&self.epochs_below(end)).into_bytes(),
            transactions,
            generation: (self.sync.generation(), self.sync.shared_generation()),
            attempts: UploadAttempts::default(),
        }))
    }

    /// Discards the corrupt producer snapshot at `offset`, so that the next [`Self::upload`] rebuilds it.
    pub fn discard_snapshot(&mut self, offset: Offset) {
        self.snapshots.forget(offset);
    }

    /// Writes the producer snapshot at the base offset of a segment. Blocks on disk I/O.
    pub(super) fn rebuild_snapshot(&mut self, offset: Offset) -> Result<(), StorageError> {
        reach("a snapshot is rebuilt for an upload");
        if self.segments.index_of(offset).is_none() {
            return Ok(());
        }

        self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::RebuildSnapshot(offset))?;
        tracing::info!(dir = %self.dir.display(), %offset, "rebuilding producer snapshot");
        self.snapshots.forget(offset);

        let current = std::mem::take(&mut self.producers);
        let loaded = self.load_producers(offset);
        let producers = std::mem::replace(&mut self.producers, current);
        loaded?;

        let bytes = self.encode_snapshot(&producers);
        self.snapshots.replace(&*self.disk, &self.dir, offset, &bytes)
    }

    /// Encodes a producer snapshot. That of a tiered log has all batches that a producer may still retry,
    /// because the segments before it may be only in remote storage when it is loaded.
    pub(super) fn encode_snapshot(&self, producers: &ProducerStates) -> Vec<u8> {
        snapshot::encode_batches(producers, if self.is_tiered() { BATCHES_MAX } else { 1 })
    }

    /// Adds the leader epochs of a remote segment that precede the first known epoch. Such epochs are missing
    /// after the checkpoint was lost, because it is rebuilt only from the local batches. Returns `false`, and
    /// adds none, if the segment does not reach the first known epoch.
    pub fn prepend_epochs(&mut self, segment: &RemoteSegment) -> bool {
        let first = self.epochs.entries().first().copied();
        let start = first.map_or(self.segments[0].base_offset, |first| first.start_offset);
        let earlier: Vec<_> = segment.epoch_ranges().filter(|(_, offsets)| offsets.start < start).collect();
        let leads_up = earlier.last().is_some_and(|(epoch, offsets)| {
            offsets.end >= start && first.is_none_or(|first| *epoch <= first.epoch)
        });
        if !leads_up {
            return false;
        }

        let known = std::mem::take(&mut self.epochs);
        for (epoch, offsets) in &earlier {
            self.epochs.assign(*epoch, offsets.start);
        }
        for entry in known.entries() {
            self.epochs.assign(entry.epoch, entry.start_offset);
        }
        self.epochs.truncate_from_start(self.log_start_offset);
        true
    }

    /// Returns the state at the first local segment, or `None` if no record is only in remote storage.
    pub fn local_start(&self) -> Result<Option<LocalStart>, StorageError> {
        let offset = self.segments[0].base_offset;
        if self.log_start_offset >= offset {
            return Ok(None);
        }

        let path = Snapshots::path(&self.dir, offset);
        let producer_snapshot = read_file(&*self.disk, &path, snapshot::SNAPSHOT_SIZE_MAX)?;
        Ok(Some(LocalStart {
            offset,
            log_start_offset: self.log_start_offset,
            epochs: self.epochs_below(offset),
            producer_snapshot: producer_snapshot
                .unwrap_or_else(|| snapshot::encode(&ProducerStates::default())),
        }))
    }

    /// Removes all local records, and continues a tiered log from `start`. After a crash or an error, the log
    /// has a prefix of its earlier records, is empty with no remote part, or has all of `start`. Blocks on
    /// disk I/O.
    ///
    /// Source: Kafka `TierStateMachine.buildRemoteLogAuxState`.
    pub(crate) fn restart_at(&mut self, start: &LocalStart, now: Timestamp) -> Result<Unlink, StorageError> {
        reach("a tiered log restarts after a remote segment");
        let unlink = self.truncate_fully_and_start_at(Offset::ZERO, None, now)?;

        let offset = start.offset;
        let log_start_offset = start.log_start_offset.min(start.offset);
        let mut epochs = LeaderEpochs::new(start.epochs.clone());
        epochs.truncate_from_start(log_start_offset);
        self.epoch_checkpoint.write(&*self.disk, &self.dir, epochs.entries())?;
        log_start::create_marker(&*self.disk, &self.dir, log_start_offset)?;

        let segment = Segment::new(offset, now, self.draw_jitter_ms());
        // The epochs, the marker and the snapshot take effect together, when the empty segment is renamed.
        let renamed =
            self.snapshots.replace(&*self.disk, &self.dir, offset, &start.producer_snapshot).and_then(|()| {
                self.disk.rename(
                    &self.active().path(&self.dir, FileKind::Log),
                    &segment.path(&self.dir, FileKind::Log),
                )
            });
        if let Err(error) = renamed {
            self.snapshots.distrust(offset);
            return Err(error);
        }

        self.segments.pop_back();
        self.segments.push_back(segment);
        self.log_start_offset = log_start_offset;
        self.log_end_offset = offset;
        self.epochs = epochs;
        self.lacks_producers = true;

        self.sync.mark_dir_changed();
        self.disk.sync_dir(&self.dir)?;
        self.sync.set_log_start_offset(log_start_offset);
        self.complete_truncation().map(|()| unlink)
    }

    /// Returns the index of the first closed segment with batches, from the one that contains `offset` on.
    fn closed_with_batches(&self, offset: Offset) -> Option<usize> {
        (self.segment_of(offset)..self.segments.len() - 1).find(|index| self.segments[*index].size > 0)
    }

    fn epochs_below(&self, end: Offset) -> Vec<EpochEntry> {
        self.epochs.entries().iter().copied().take_while(|entry| entry.start_offset < end).collect()
    }
}
