//! Rebuilding of the state that is derived from the batches: producer state, leader epochs and transaction
//! indexes.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::record::control::{may_reset_producers, resets_producers};
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::nonblocking::DeferredWork;
use super::recover::{BatchBounds, check_batch, epoch_of};
use super::snapshots::Snapshots;
use super::{KeptRange, Log};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault, check_crc, read_batch, read_marker};
use crate::error::StorageError;
use crate::index::transaction::AbortedTransactionEntry;
use crate::io::{DiskFile, OpenMode, read_file};
use crate::layout::FileKind;
use crate::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::producer_state::{SequenceValidation, snapshot};

/// Number of transaction indexes that one periodic check looks for.
const CHECKED_INDEXES_MAX: usize = 8;

impl Log {
    /// Rebuilds and writes the transaction index of a segment. Blocks on disk I/O.
    pub(super) fn rebuild_transactions(&mut self, index: usize) -> Result<(), StorageError> {
        reach("transaction indexes are rebuilt");
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let entries = if self.segments[index].size > 0 { self.scan_aborts(index)? } else { Vec::new() };

        self.sync.mark_dir_changed();
        self.segments.mark_aborts(index);
        let segment = &mut self.segments[index];
        let path = segment.path(&dir, FileKind::TransactionIndex);
        segment.transactions.reset(&*disk, &path)?;
        segment.transactions.replace(entries);
        segment.transactions.spill(&*disk, &path)?;

        if segment.transactions.has_file() {
            // Sync here, because flushes skip segments that are already synced.
            disk.open(&path, OpenMode::Existing)?.sync_data()?;
        }
        Ok(())
    }

    /// Returns the transactions that the markers in a segment abort. Blocks on disk I/O.
    fn scan_aborts(&mut self, index: usize) -> Result<Vec<AbortedTransactionEntry>, StorageError> {
        let base_offset = self.segments[index].base_offset;
        let end = self.segment_end(index);
        self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::RebuildTransactions(base_offset))?;
        tracing::info!(dir = %self.dir.display(), %base_offset, "rebuilding transaction index");

        // Set the current producer state aside, and load the state as of the segment's base offset.
        let current = std::mem::take(&mut self.producers);
        let mut entries = Vec::new();
        let scanned = self.load_producers(base_offset).and_then(|()| {
            self.scan_headers(base_offset, end, |log, position, header, file| {
                if let Some(entry) = log.replay_header(position, header, file)? {
                    entries.push(entry);
                }
                Ok(())
            })
        });
        self.producers = current;

        scanned.map(|()| entries)
    }

    /// Checks that the next few transaction indexes still have their files, and if one does not, rebuilds all
    /// that have disappeared. Call it periodically; successive calls cycle through the log.
    pub fn check_transaction_indexes(&mut self) -> Result<(), StorageError> {
        let from = std::mem::replace(&mut self.transaction_check_from, Offset::ZERO);
        let mut next = self.segments.next_with_aborts(self.segment_of(from));
        for _ in 0..CHECKED_INDEXES_MAX {
            let Some(index) = next else { break };
            if self.has_lost_transaction_index(index)? {
                self.deferral.defer_if_nonblocking(&self.dir, DeferredWork::RestoreTransactionIndexes)?;
                return self.restore_transaction_indexes();
            }
            next = self.segments.next_with_aborts(index + 1);
        }

        self.transaction_check_from = next.map_or(Offset::ZERO, |index| self.segments[index].base_offset);
        Ok(())
    }

    /// Rebuilds transaction indexes whose files have disappeared. After a restart there would be no trace of
    /// them, and consumers would treat aborted records as committed.
    pub(super) fn restore_transaction_indexes(&mut self) -> Result<(), StorageError> {
        for index in 0..self.segments.len() {
            if self.has_lost_transaction_index(index)? {
                self.rebuild_transactions(index)?;
            }
        }
        Ok(())
    }

    fn has_lost_transaction_index(&self, index: usize) -> Result<bool, StorageError> {
        let segment = &self.segments[index];
        Ok(segment.size > 0
            && segment.transactions.has_file()
            && self.disk.stat(&segment.path(&self.dir, FileKind::TransactionIndex))?.is_none())
    }

    /// Rebuilds the producer state as of the log end offset, from the newest valid snapshot and the batches
    /// after it. Blocks on disk I/O.
    pub(super) fn rebuild_producers(&mut self) -> Result<(), StorageError> {
        self.load_producers(self.log_end_offset)
    }

    /// Loads the producer state as of `end`.
    pub(super) fn load_producers(&mut self, end: Offset) -> Result<(), StorageError> {
        self.producers.clear();
        let mut from = self.segments[0].base_offset;

        // Begin with the newest valid snapshot at or below `end`, and replay the batches after it.
        while let Some(offset) = self.snapshots.floor(end) {
            let path = Snapshots::path(&self.dir, offset);
            let bytes = read_file(&*self.disk, &path, snapshot::SNAPSHOT_SIZE_MAX)?.unwrap_or_default();
            match snapshot::decode(&bytes) {
                Ok(entries) => {
                    self.replace_producers(&entries, offset)?;
                    from = from.max(offset);
                    break;
                }
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "invalid producer snapshot; falling back to an older one");
                    self.disk.remove_file(&path)?;
                    self.snapshots.forget(offset);
                }
            }
        }

        self.scan_headers(from, end, |log, position, header, file| {
            log.replay_header(position, header, file).map(|_| ())
        })
    }

    /// Replaces the producer state with the `entries` of the snapshot at `offset`.
    pub(super) fn replace_producers(
        &mut self,
        entries: &[snapshot::SnapshotEntry],
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.producers.clear();
        self.producers.load(snapshot::producers(entries));
        self.restore_producer_batches(offset)
    }

    /// Returns the offset and the entries of the oldest snapshot, if the segment at `index` of a tiered log
    /// was lost with all snapshots up to it. The producers of the remote records cannot be rebuilt from local
    /// batches, so only a later snapshot still has them.
    pub(super) fn read_fallback_snapshot(
        &self,
        index: usize,
    ) -> Result<Option<(Offset, Vec<snapshot::SnapshotEntry>)>, StorageError> {
        let start = self.segments[index].base_offset;
        let was_lost = self.hole_of(index).is_some() || self.corrupt.first_unreplayed() == Some(start);
        if !was_lost || !self.is_tiered() || start == Offset::ZERO {
            return Ok(None);
        }
        let Some(oldest) = self.snapshots.oldest().filter(|oldest| *oldest > start) else {
            return Ok(None);
        };

        reach("an older producer snapshot is read");
        let path = Snapshots::path(&self.dir, oldest);
        let bytes = read_file(&*self.disk, &path, snapshot::SNAPSHOT_SIZE_MAX)?.unwrap_or_default();
        Ok(snapshot::decode(&bytes).ok().map(|entries| (oldest, entries)))
    }

    /// Rebuilds the leader epochs from all batches.
    pub(super) fn rebuild_epochs(&mut self) -> Result<(), StorageError> {
        self.epochs.clear();
        self.epoch_checkpoint.invalidate();
        self.epochs = self.scan_epochs(self.segments[0].base_offset, self.log_end_offset)?;
        Ok(())
    }

    /// Returns the leader epochs of the batches with offsets in `from..end`. The log's own stay unchanged,
    /// because the verification of a damaged segment takes them for complete.
    fn scan_epochs(&mut self, from: Offset, end: Offset) -> Result<LeaderEpochs, StorageError> {
        let mut epochs = LeaderEpochs::default();
        self.scan_headers(from, end, |_, _, header, _| {
            track_epoch(&mut epochs, header);
            Ok(())
        })?;
        Ok(epochs)
    }

    /// Adds the missing epochs of the first records. They are missing if the epoch checkpoint reflects a
    /// deletion that the log start offset checkpoint does not.
    pub(super) fn complete_epochs(&mut self) -> Result<(), StorageError> {
        let start = self.local_log_start_offset();
        let end = self.log_end_offset;
        let first = self.epochs.entries().first().map_or(end, |first| first.start_offset);
        if start >= first || self.epoch_of_batch(start)?.is_none() {
            return Ok(());
        }

        let missing = self.scan_epochs(start, first)?;
        let known = std::mem::replace(&mut self.epochs, missing);

        // A partly deleted batch starts before the first known epoch.
        if let Some(spanning) = self.epoch_of_batch(first)? {
            self.epochs.assign(spanning.epoch, spanning.start_offset);
        }

        for entry in known.entries() {
            self.epochs.assign(entry.epoch, entry.start_offset);
        }
        Ok(())
    }

    /// Returns the leader epoch and base offset of the batch that contains `offset`, or `None` if there is no
    /// such batch, or it is unreadable or has no epoch.
    pub(super) fn epoch_of_batch(&mut self, offset: Offset) -> Result<Option<EpochEntry>, StorageError> {
        let index = self.segment_of(offset);
        let found = match self.find_batch(index, offset, Access::Wait).map_err(ReadFault::into_storage) {
            // A corrupt batch must not keep the log from opening. Its readers report it.
            Err(error) if error.is_corruption() => None,
            found => found?,
        };
        let Some(location) = found.filter(|location| location.base_offset <= offset) else { return Ok(None) };

        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        let segment = &mut self.segments[index];
        let size = segment.size;
        let file = segment.file(&*disk, &dir)?;
        let mut buffer = [0; 64];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let header = reader.at(location.position).map_err(ReadFault::into_storage)?;

        let epoch = header.ok().map(|header| epoch_of(&header)).filter(|epoch| *epoch >= LeaderEpoch(0));
        Ok(epoch.map(|epoch| EpochEntry { epoch, start_offset: location.base_offset }))
    }

    /// Visits the headers of the batches with offsets in `from..end`. Skips corrupt ranges, which makes them
    /// unreplayed, and keeps any damage that it meets as such a range.
    fn scan_headers(
        &mut self,
        from: Offset,
        end: Offset,
        mut visit: impl FnMut(&mut Self, u32, &AnyHeader, &Arc<dyn DiskFile>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if from >= end {
            return Ok(());
        }

        for index in self.segment_of(from)..self.segments.len() {
            let base_offset = self.segments[index].base_offset;
            if base_offset >= end {
                break;
            }
            let Some(damaged) = self.scan_segment_headers(index, 0, from..end, &mut visit)? else { continue };

            // The fault may be that of the previous batch, so the range may begin earlier.
            reach("a scan of headers finds a corrupt range");
            self.find_corrupt_ranges(base_offset)?;
            let range = self.corrupt.of(base_offset).rfind(|range| range.start() <= damaged);
            let start = range.map_or(damaged, KeptRange::start);
            if let Some(position) = self.scan_segment_headers(index, start, from..end, &mut visit)? {
                let path = self.segments[index].path(&self.dir, FileKind::Log);
                return Err(StorageError::invalid_data(&path, format!("corrupt at position {position}")));
            }
        }
        Ok(())
    }

    /// Visits the headers of the batches with `offsets` in the segment at `index`, from `position` on.
    /// Returns the position of the first invalid batch outside the known ranges, at which it stops.
    fn scan_segment_headers(
        &mut self,
        index: usize,
        mut position: u32,
        offsets: Range<Offset>,
        visit: &mut impl FnMut(&mut Self, u32, &AnyHeader, &Arc<dyn DiskFile>) -> Result<(), StorageError>,
    ) -> Result<Option<u32>, StorageError> {
        let end = self.segment_end(index);
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;
        let size = segment.size;
        if size == 0 {
            return Ok(None);
        }

        segment.invalidate_from(0);
        let file = segment.file(&*self.disk, &self.dir)?;
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);
        let mut bounds =
            BatchBounds { base_offset, expected: base_offset, end, epoch: None, checks_crc: false };
        while position < size {
            if let Some((to, range_end)) = self.corrupt.end_of(base_offset, position) {
                if range_end > offsets.end {
                    break;
                }
                if range_end > offsets.start {
                    self.pass_corrupt_range(base_offset, position)?;
                }
                position = to;
                bounds.expected = range_end;
                continue;
            }

            let Ok(header) = check_batch(&mut reader, position, &bounds, &mut [])? else {
                return Ok(Some(position));
            };

            // The reader skips the records of a large batch, and a truncation must not wait for all of them.
            let is_buffered =
                matches!(header, AnyHeader::Current(_)) && header.size_bytes() <= CHUNK_SIZE / 2;
            if is_buffered && check_crc(&mut reader, position, &header, &mut [0; 512])?.is_err() {
                return Ok(Some(position));
            }

            if header.last_offset() >= offsets.end {
                break;
            }
            if header.last_offset() >= offsets.start {
                visit(self, position, &header, &file)?;
            }
            position += header.size_bytes() as u32;
            bounds.expected = header.next_offset();
        }
        Ok(None)
    }

    /// Applies a batch of the log to the producer state. Returns the transaction index entry if the batch
    /// aborts a transaction.
    pub(super) fn replay_header(
        &mut self,
        position: u32,
        header: &AnyHeader,
        file: &Arc<dyn DiskFile>,
    ) -> Result<Option<AbortedTransactionEntry>, StorageError> {
        let AnyHeader::Current(header) = header else { return Ok(None) };
        if !header.has_producer_id() {
            if may_reset_producers(header)
                && self.producers.len() > 0
                && resets_producers(
                    header,
                    &read_batch(file, position, header.size_bytes)?[RECORD_BATCH_OVERHEAD..],
                )
            {
                self.producers.reset();
            }
            return Ok(None);
        }

        let marker = read_marker(file, position, header)?;
        let admitted =
            self.producers.admit(header, marker, SequenceValidation::Skip).ok().and_then(Result::ok);
        self.producers.commit();

        let aborted = admitted.flatten().and_then(|change| self.producers.apply(change));
        Ok(aborted.map(|(done, last_stable_offset)| done.entry(last_stable_offset)))
    }
}

/// Updates the leader epochs from a batch: a higher epoch starts with it. Conflicting entries are
/// removed, because the checkpoint may predate the last truncation.
pub(super) fn track_epoch(epochs: &mut LeaderEpochs, header: &AnyHeader) {
    let AnyHeader::Current(header) = header else { return };
    epochs.reconcile(header.leader_epoch, header.base_offset);

    let latest = epochs.latest().map_or(LeaderEpoch::UNKNOWN, |latest| latest.epoch);
    if header.leader_epoch > latest {
        epochs.assign(header.leader_epoch, header.base_offset);
    } else if epochs.epoch_at(header.base_offset).is_some() {
        // The later entries may be stale too, and must not hide the start of this epoch.
        epochs.insert(header.leader_epoch, header.base_offset);
    }
}
