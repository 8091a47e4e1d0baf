//! Producer state of a log: the last batches, the epoch and the open transaction of each producer.
//!
//! ```text
//! batch ── duplicate of the last 5? ── epoch current? ── sequence in order? ── transaction ok? ── apply
//! marker ── producer and coordinator epochs current? ── complete ── unstable until below the high watermark
//! ```
//!
//! The state is updated while batches are validated, before they are written. `ProducerStates::rollback`
//! reverts the updates if the write fails. Source: KIP-98, KIP-360, KIP-890; Kafka `ProducerStateManager`,
//! `ProducerAppendInfo`, `ProducerStateEntry`.

pub mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::batch::NO_SEQUENCE;
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult, may_reset_producers};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::append::{AppendError, AppendOrigin, Appended};
use crate::compaction::LastRecord;
use crate::index::transaction::AbortedTransactionEntry;

/// Number of recent batches per producer that are retained for duplicate detection.
pub(crate) const BATCHES_MAX: usize = 5;
/// Maximum number of producers of one log. A client can invent a producer id for every batch; the limit keeps
/// the state, and its snapshot, small enough to load.
const PRODUCERS_MAX: usize = 1_000_000;
/// Number of offsets for which [`InheritedBatches`] apply. A producer's sequences repeat after twice as many.
const INHERITED_OFFSETS_MAX: i64 = 1 << 30;

/// State of one producer, as reported by DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSummary {
    /// The producer.
    pub producer_id: ProducerId,
    /// Its last epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of its last record, or -1 if no batch is retained.
    pub last_sequence: i32,
    /// Timestamp of its last batch.
    pub last_timestamp: Timestamp,
    /// Epoch of the coordinator that wrote its last marker, -1 if there is none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_first_offset: Option<Offset>,
}

/// Level of validation of a batch against its producer's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceValidation {
    /// A leader append, validated according to its origin and transaction version.
    Enforce { origin: AppendOrigin, transaction_version: i16 },
    /// The batch is already in this log or in the leader's, so it is applied without validation.
    Skip,
}

/// Metadata of one of a producer's last batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub last_sequence: i32,
    pub last_offset: Offset,
    pub offset_delta: i32,
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    fn first_sequence(&self) -> i32 {
        ottla_protocol::record::batch::decrement_sequence(self.last_sequence, self.offset_delta)
    }
}

/// State of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEntry {
    pub epoch: ProducerEpoch,
    pub coordinator_epoch: i32,
    pub last_timestamp: Timestamp,
    pub transaction_first_offset: Option<Offset>,
    /// The last batches of `epoch`, oldest first. Only the first `batch_count` elements are valid.
    batches: [BatchMetadata; BATCHES_MAX],
    batch_count: u8,
}

impl ProducerEntry {
    pub(crate) const fn new(epoch: ProducerEpoch) -> Self {
        const NONE: BatchMetadata = BatchMetadata {
            last_sequence: 0,
            last_offset: Offset(0),
            offset_delta: 0,
            timestamp: Timestamp(0),
        };
        Self {
            epoch,
            coordinator_epoch: -1,
            last_timestamp: Timestamp::NONE,
            transaction_first_offset: None,
            batches: [NONE; BATCHES_MAX],
            batch_count: 0,
        }
    }

    fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.batch_count)]
    }

    pub(crate) fn last_batch(&self) -> Option<BatchMetadata> {
        self.batches().last().copied()
    }

    fn last_sequence(&self) -> i32 {
        self.last_batch().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    pub(crate) fn push(&mut self, batch: BatchMetadata) {
        if usize::from(self.batch_count) == BATCHES_MAX {
            self.batches.rotate_left(1);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
    }

    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batch_count = 0;
        }
    }

    /// Adds a batch to its producer's entry in `scanned`, without validation.
    pub(crate) fn push_scanned(scanned: &mut BTreeMap<ProducerId, Self>, header: &BatchHeader) {
        if may_reset_producers(header) {
            scanned.clear();
        } else if header.has_producer_id() && !header.attributes.is_control() {
            let entry = scanned.entry(header.producer_id).or_insert(Self::new(header.producer_epoch));
            entry.set_epoch(header.producer_epoch);
            entry.push(BatchMetadata::of(header));
        }
    }

    fn summary(&self, producer_id: ProducerId) -> ProducerSummary {
        ProducerSummary {
            producer_id,
            producer_epoch: self.epoch,
            last_sequence: self.last_sequence(),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction_first_offset: self.transaction_first_offset,
        }
    }

    fn is_expired(&self, now: Timestamp, expiration_ms: i64) -> bool {
        self.transaction_first_offset.is_none()
            && now.0.saturating_sub(self.last_timestamp.0) >= expiration_ms
    }
}

/// Effect of a batch on the log's transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionChange {
    /// The batch is the first of a transaction.
    Started { first_offset: Offset, producer_id: ProducerId },
    /// The batch is the marker that ends a transaction.
    Completed(CompletedTransaction),
}

/// A transaction whose marker has been appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompletedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    pub is_aborted: bool,
}

impl CompletedTransaction {
    /// Returns the transaction index entry for this transaction.
    pub(crate) const fn entry(self, last_stable_offset: Offset) -> AbortedTransactionEntry {
        let Self { producer_id, first_offset, last_offset, .. } = self;
        AbortedTransactionEntry { producer_id, first_offset, last_offset, last_stable_offset }
    }
}

/// The last batches that each active producer had when the current leader epoch began.
///
/// A producer limits its requests in flight per broker, not per partition. It can therefore send more than
/// five batches to a new leader before it retries one that the old leader has written. Kafka rejects that
/// retry until it times out (KAFKA-9199). Overlapping requests (docs/design/structure.md#request-order) make
/// the case common.
#[derive(Clone, Debug, Default)]
struct InheritedBatches {
    leader_epoch: Option<LeaderEpoch>,
    /// The first offset of `leader_epoch` that has a producer id.
    start_offset: Offset,
    producers: BTreeMap<ProducerId, ProducerEntry>,
}

impl InheritedBatches {
    fn observe_leader_epoch(&mut self, header: &BatchHeader) {
        let leader_epoch = Some(header.leader_epoch);
        if self.leader_epoch != leader_epoch {
            *self = Self { leader_epoch, start_offset: header.base_offset, producers: BTreeMap::new() };
        }
    }

    /// Retains `entry` if all its batches are from earlier leader epochs. The producer's batches in this
    /// leader epoch are about to displace them.
    fn retain(&mut self, producer_id: ProducerId, entry: &ProducerEntry) {
        if entry.last_batch().is_some_and(|batch| batch.last_offset < self.start_offset) {
            self.producers.insert(producer_id, *entry);
        }
    }

    /// Returns the original append if `header` repeats an inherited batch that is recent enough for its
    /// sequence to be unambiguous.
    fn find_duplicate(&self, header: &BatchHeader) -> Option<Appended> {
        find_duplicate(self.producers.get(&header.producer_id)?, header)
            .filter(|duplicate| header.base_offset.0 - duplicate.last_offset.0 < INHERITED_OFFSETS_MAX)
    }
}

/// State of all producers of one log.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerStates {
    producers: BTreeMap<ProducerId, ProducerEntry>,
    /// Open transactions: first offset to producer.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Completed transactions whose marker is not yet below the high watermark: first offset to marker
    /// offset.
    unreplicated: BTreeMap<Offset, Offset>,
    inherited: InheritedBatches,
    /// Previous values of the entries changed by batches that are not written yet.
    undo: Vec<(ProducerId, Option<ProducerEntry>)>,
}

impl ProducerStates {
    /// Validates a batch and applies it to its producer's entry. `header` must have the final offsets.
    /// `marker` is the transaction marker of a control batch; it is `None` for data and for a control batch
    /// that compaction has emptied.
    ///
    /// Returns `Ok(Err(..))` for a duplicate, which must not be written.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTransactionMarker>,
        validation: SequenceValidation,
    ) -> Result<Result<Option<TransactionChange>, Appended>, AppendError> {
        if !header.has_producer_id() {
            return Ok(Ok(None));
        }
        if has_bug(Bug::ForgetProducers) && validation == SequenceValidation::Skip {
            return Ok(Ok(None));
        }

        let known = self.producers.get(&header.producer_id).copied();
        self.inherited.observe_leader_epoch(header);

        // A client's retry of one of the producer's last batches gets the offsets of the original.
        if let SequenceValidation::Enforce { origin: AppendOrigin::Client, .. } = validation
            && !has_bug(Bug::WriteDuplicates)
            && let Some(entry) = &known
        {
            if let Some(duplicate) = find_duplicate(entry, header) {
                return Ok(Err(duplicate));
            }
            self.inherited.retain(header.producer_id, entry);
        }

        // The batch is applied to a copy of the entry, so a rejected batch leaves the entry unchanged.
        let mut entry = known.unwrap_or(ProducerEntry::new(ProducerEpoch::NONE));
        let change = if header.attributes.is_control() {
            let Some(marker) = marker else { return Ok(Ok(None)) };
            complete(&mut entry, header, marker, validation)?.map(TransactionChange::Completed)
        } else {
            match add_data(&mut entry, header, validation) {
                Err(error @ AppendError::OutOfOrderSequence { .. }) => {
                    // The batch may be a late retry of one that an earlier leader has written.
                    return self.inherited.find_duplicate(header).map(Err).ok_or(error);
                }
                result => result?,
            }
        };

        self.undo.push((header.producer_id, known));
        self.producers.insert(header.producer_id, entry);
        Ok(Ok(change))
    }

    /// Commits the batches admitted since the last commit, after they have been written.
    pub(crate) fn commit(&mut self) {
        self.undo.clear();
        // Open transactions are never evicted, so they must not trigger an eviction after every batch.
        if self.producers.len().saturating_sub(self.ongoing.len()) > PRODUCERS_MAX {
            self.evict_oldest(PRODUCERS_MAX / 4);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.producers.len()
    }

    /// Removes the producers of which only a marker is known: they have neither a batch nor an open
    /// transaction.
    pub(crate) fn evict_without_batches(&mut self) {
        let has_only_marker =
            |entry: &&ProducerEntry| entry.transaction_first_offset.is_none() && entry.last_batch().is_none();
        let count = self.producers.values().filter(has_only_marker).count();

        // A producer without a batch sorts before all others, so exactly these are evicted.
        self.evict_oldest(count);
    }

    /// Removes up to `count` producers without an open transaction, those with the oldest last batch first.
    pub(crate) fn evict_oldest(&mut self, count: usize) {
        let evictable = self.producers.iter().filter(|(_, entry)| entry.transaction_first_offset.is_none());
        let mut by_age: Vec<_> =
            evictable.map(|(id, entry)| (entry.last_batch().map(|batch| batch.last_offset), *id)).collect();

        if count < by_age.len() {
            by_age.select_nth_unstable(count);
            by_age.truncate(count);
        }

        for (_, id) in by_age {
            self.producers.remove(&id);
            self.inherited.producers.remove(&id);
        }
    }

    /// Reverts the batches admitted since the last commit, after their write has failed.
    pub(crate) fn rollback(&mut self) {
        while !self.undo.is_empty() {
            self.undo_last();
        }
    }

    /// Reverts the last batch that was admitted since the last commit.
    pub(crate) fn undo_last(&mut self) {
        if let Some((producer_id, entry)) = self.undo.pop() {
            match entry {
                Some(entry) => self.producers.insert(producer_id, entry),
                None => self.producers.remove(&producer_id),
            };
        }
    }

    /// Applies the transaction change of a written batch. For an aborted transaction, returns it with the
    /// last stable offset after its marker, as the transaction index stores it.
    pub(crate) fn apply(&mut self, change: TransactionChange) -> Option<(CompletedTransaction, Offset)> {
        match change {
            TransactionChange::Started { first_offset, producer_id } => {
                self.ongoing.insert(first_offset, producer_id);
                None
            }
            TransactionChange::Completed(done) => {
                // Find the first open transaction of another producer. This producer has only the one that is
                // ending.
                let next = self.ongoing.iter().find(|(_, producer_id)| **producer_id != done.producer_id);
                let last_stable_offset =
                    next.map_or(done.last_offset.next(), |(first_offset, _)| *first_offset);

                self.ongoing.remove(&done.first_offset);
                self.unreplicated.insert(done.first_offset, done.last_offset);
                done.is_aborted.then_some((done, last_stable_offset))
            }
        }
    }

    /// Drops the completed transactions whose marker is below `offset`, which makes them stable.
    pub(crate) fn forget_replicated(&mut self, offset: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, marker| *marker >= offset);
        }
    }

    /// Returns the first offset of the earliest transaction that is open or whose marker is not replicated.
    pub(crate) fn first_unstable_offset(&self) -> Option<Offset> {
        let ongoing = self.ongoing.first_key_value().map(|(offset, _)| *offset);
        let unreplicated = self.unreplicated.first_key_value().map(|(offset, _)| *offset);
        ongoing.into_iter().chain(unreplicated).min()
    }

    pub(crate) fn has_open_transaction(&self, producer_id: ProducerId, epoch: ProducerEpoch) -> bool {
        let entry = self.producers.get(&producer_id);
        entry.is_some_and(|entry| entry.transaction_first_offset.is_some() && entry.epoch == epoch)
    }

    pub(crate) fn epoch_of(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.producers.get(&producer_id).map(|entry| entry.epoch)
    }

    /// Returns the offset of the producer's last record, if a batch of it is retained.
    pub(crate) fn last_offset_of(&self, producer_id: ProducerId) -> Option<Offset> {
        Some(self.producers.get(&producer_id)?.last_batch()?.last_offset)
    }

    pub(crate) fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.producers.retain(|_, entry| !entry.is_expired(now, expiration_ms));
        self.inherited.producers.retain(|id, _| self.producers.contains_key(id));
    }

    /// Applies a reset batch, with which the log of a mirror topic forgets the source's producers. The
    /// batch's writer ends all transactions first. If a faulty source has left one open, its producer is
    /// kept.
    pub(crate) fn reset(&mut self) {
        if !has_bug(Bug::KeepSourceProducers) {
            self.producers.retain(|_, entry| entry.transaction_first_offset.is_some());
            self.inherited = InheritedBatches::default();
        }
    }

    /// Returns the producers of the open transactions, with their epochs, oldest first.
    pub(crate) fn open_transactions(&self) -> impl ExactSizeIterator<Item = (ProducerId, ProducerEpoch)> {
        self.ongoing.values().map(|id| (*id, self.epoch_of(*id).unwrap_or(ProducerEpoch::NONE)))
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(producer_id, entry)| (*producer_id, entry))
    }

    /// Loads the entries of a snapshot. Expired ones stay until [`Self::expire`], because a log is also
    /// opened while the clock is not trusted.
    pub(crate) fn load(&mut self, entries: Vec<(ProducerId, ProducerEntry)>) {
        for (producer_id, entry) in entries {
            if let Some(first_offset) = entry.transaction_first_offset {
                self.ongoing.insert(first_offset, producer_id);
            }
            self.producers.insert(producer_id, entry);
        }
    }

    /// Returns `true` if any producer has a retained batch.
    pub(crate) fn has_batches(&self) -> bool {
        self.producers.values().any(|entry| entry.batch_count > 0)
    }

    /// Restores each producer's earlier batches from `scanned`, provided that both sides end with the same
    /// batch.
    pub(crate) fn complete_batches(&mut self, scanned: &BTreeMap<ProducerId, ProducerEntry>) {
        let key = |batch: BatchMetadata| (batch.last_offset, batch.last_sequence);
        for (producer_id, entry) in &mut self.producers {
            if let Some(found) = scanned.get(producer_id)
                && found.epoch == entry.epoch
                && found.batch_count >= entry.batch_count
                && found.last_batch().map(key) == entry.last_batch().map(key)
            {
                entry.batches = found.batches;
                entry.batch_count = found.batch_count;
            }
        }
    }

    /// Returns the last batch of each producer, which compaction must retain.
    pub(crate) fn last_records(&self) -> BTreeMap<ProducerId, LastRecord> {
        let record = |(producer_id, entry): (ProducerId, &ProducerEntry)| {
            let data_offset = entry.last_batch().map(|batch| batch.last_offset);
            (producer_id, LastRecord { data_offset, epoch: entry.epoch })
        };
        self.entries().map(record).collect_map()
    }

    pub(crate) fn summaries(&self) -> Vec<ProducerSummary> {
        self.entries().map(|(producer_id, entry)| entry.summary(producer_id)).collect()
    }

    pub(crate) fn oldest_open_transaction(&self) -> Option<ProducerSummary> {
        let (_, producer_id) = self.ongoing.first_key_value()?;
        Some(self.producers.get(producer_id)?.summary(*producer_id))
    }
}

/// Returns the original append if `header` has the epoch and the sequences of one of the batches in `entry`.
fn find_duplicate(entry: &ProducerEntry, header: &BatchHeader) -> Option<Appended> {
    if header.producer_epoch != entry.epoch || header.attributes.is_control() {
        return None;
    }

    let range = (header.base_sequence, header.last_sequence());
    let batch =
        entry.batches().iter().find(|batch| (batch.first_sequence(), batch.last_sequence) == range)?;

    Some(Appended {
        base_offset: Offset(batch.last_offset.0.wrapping_sub(i64::from(batch.offset_delta))),
        last_offset: batch.last_offset,
        is_duplicate: true,
        max_timestamp: batch.timestamp,
    })
}

/// Validates a data batch, and adds it to its producer's `entry`. Returns the transaction that the batch
/// starts, if any.
fn add_data(
    entry: &mut ProducerEntry,
    header: &BatchHeader,
    validation: SequenceValidation,
) -> Result<Option<TransactionChange>, AppendError> {
    let producer_id = header.producer_id;
    let is_transactional = header.attributes.is_transactional();

    if let SequenceValidation::Enforce { origin, transaction_version } = validation {
        if header.producer_epoch < entry.epoch {
            return Err(invalid_epoch(entry, header));
        }
        if origin == AppendOrigin::Client {
            check_sequence(entry, header, transaction_version)?;
        }
        if let Some(first_offset) = entry.transaction_first_offset
            && !is_transactional
        {
            return Err(AppendError::InvalidTransactionState { producer_id, first_offset });
        }
    }

    entry.set_epoch(header.producer_epoch);
    entry.push(BatchMetadata::of(header));
    entry.last_timestamp = header.max_timestamp;

    if is_transactional && entry.transaction_first_offset.is_none() {
        let first_offset = header.base_offset;
        entry.transaction_first_offset = Some(first_offset);
        return Ok(Some(TransactionChange::Started { first_offset, producer_id }));
    }
    Ok(None)
}

/// Checks that a client's batch continues its producer's sequence. A new epoch starts at sequence 0.
fn check_sequence(
    entry: &ProducerEntry,
    header: &BatchHeader,
    transaction_version: i16,
) -> Result<(), AppendError> {
    let got = header.base_sequence;
    let last = entry.last_sequence();
    let is_known = entry.epoch != ProducerEpoch::NONE;

    let in_order = if header.producer_epoch != entry.epoch {
        // A producer without state may continue at any sequence, except with a transactional batch under
        // transaction version 2 (KIP-890).
        let must_begin = is_known || (transaction_version >= 2 && header.attributes.is_transactional());
        got == 0 || !must_begin
    } else {
        // Sequences wrap around to 0 after `i32::MAX`.
        (last == i32::MAX && got == 0) || last.checked_add(1) == Some(got)
    };

    if in_order || has_bug(Bug::WriteDuplicates) {
        return Ok(());
    }
    Err(AppendError::OutOfOrderSequence { producer_id: header.producer_id, last, got })
}

/// Validates a transaction marker, and applies it to its producer's `entry`. Returns the transaction that it
/// ends, or `None` if the producer has no open one in this log.
fn complete(
    entry: &mut ProducerEntry,
    header: &BatchHeader,
    marker: EndTransactionMarker,
    validation: SequenceValidation,
) -> Result<Option<CompletedTransaction>, AppendError> {
    let producer_id = header.producer_id;

    if let SequenceValidation::Enforce { transaction_version, .. } = validation {
        check_marker_epoch(entry, header, transaction_version)?;
        if marker.coordinator_epoch < entry.coordinator_epoch {
            let current = entry.coordinator_epoch;
            let got = marker.coordinator_epoch;
            return Err(AppendError::CoordinatorFenced { producer_id, current, got });
        }
    }

    let completed = entry.transaction_first_offset.take().map(|first_offset| CompletedTransaction {
        producer_id,
        first_offset,
        last_offset: header.base_offset,
        is_aborted: marker.result == TransactionResult::Abort,
    });

    entry.set_epoch(header.producer_epoch);
    entry.coordinator_epoch = marker.coordinator_epoch;
    entry.last_timestamp = header.max_timestamp;
    Ok(completed)
}

fn check_marker_epoch(
    entry: &ProducerEntry,
    header: &BatchHeader,
    transaction_version: i16,
) -> Result<(), AppendError> {
    let got = header.producer_epoch;
    let current = entry.epoch;
    if transaction_version < 2 {
        return if got < current { Err(invalid_epoch(entry, header)) } else { Ok(()) };
    }

    // Each transaction has its own epoch, which its marker bumps. An equal epoch is accepted as a retry if no
    // transaction is open, and at the maximum epoch, which cannot be bumped.
    let is_retry = got == current && (entry.transaction_first_offset.is_none() || got.0 == i16::MAX);
    if got > current || is_retry { Ok(()) } else { Err(invalid_epoch(entry, header)) }
}

fn invalid_epoch(entry: &ProducerEntry, header: &BatchHeader) -> AppendError {
    AppendError::InvalidProducerEpoch {
        producer_id: header.producer_id,
        current: entry.epoch,
        got: header.producer_epoch,
    }
}
