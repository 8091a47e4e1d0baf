//! The records of a copy whose absence from the source an audit has not explained yet.
//!
//! A record is explained if the source has it too, if it is aborted, if it is a tombstone, or if a later
//! committed record has its key. Keys are known by their hashes. If too many are in doubt, a *scan* of the
//! logs continues with a part of the hashes, and leaves the others to the next scan.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::control::{EndTransactionMarker, TransactionResult};
use ottla_protocol::record::reader::OpenBatch;
use ottla_protocol::types::{Offset, ProducerId};

use super::aborts::Gaps;
use super::{Side, incomparable};
use crate::partition::Fault;
use crate::state::FailureKind;

/// Maximum number of remembered records, of about 50 bytes each. The unit tests reach their lower limit.
const ENTRIES_MAX: usize = if cfg!(test) { 16 } else { 1 << 20 };
/// Maximum number of open transactions.
const TRANSACTIONS_MAX: usize = 100_000;

/// The state of one scan, and the results of the earlier ones.
pub(super) struct Keys {
    /// The offsets of the copy that are compared.
    offsets: Range<Offset>,
    /// The hashes of this scan. Both bounds are inclusive.
    first_hash: u64,
    last_hash: u64,
    /// The unexplained records by hash and offset, each with the removal that would explain it.
    unexplained: BTreeMap<(u64, Offset), Removal>,
    transactions: BTreeMap<ProducerId, Transaction>,
    /// Total number of the `writes` of the `transactions`.
    write_count: usize,
    /// The producers whose open transaction has batches in the copy, none of which the source has. The
    /// cleaner removes a marker only after all batches of its transaction, so only these may have lost
    /// theirs.
    emptied: BTreeSet<ProducerId>,
    pub gaps: Gaps,
    /// The worst unexplained record of the earlier scans.
    worst: Option<(Removal, Offset)>,
    /// The wrapping sum of the hashes and offsets of the unexplained records of the finished scans.
    pub digest: u64,
}

/// A removal by the source's cleaner. A missed marker is worse, because the operator cannot accept it. The
/// worse variant is declared first, so it is the minimum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Removal {
    Marker,
    Tombstone,
}

struct Transaction {
    first_batch: BatchHeader,
    /// Set once the source has a batch of the producer after the end of the copy. A later gap cannot have had
    /// the marker, because that batch would be gone too.
    is_continued: bool,
    /// The last record of each hash.
    writes: BTreeMap<u64, Write>,
}

#[derive(Clone, Copy)]
struct Write {
    offset: Offset,
    is_tombstone: bool,
}

impl Keys {
    pub const fn new(offsets: Range<Offset>) -> Self {
        Self {
            gaps: Gaps::new(offsets.end),
            offsets,
            first_hash: 0,
            last_hash: u64::MAX,
            unexplained: BTreeMap::new(),
            transactions: BTreeMap::new(),
            write_count: 0,
            emptied: BTreeSet::new(),
            worst: None,
            digest: 0,
        }
    }

    /// Returns `true` if the audit would fail without further batches of the source.
    pub fn has_doubts(&self) -> bool {
        !self.unexplained.is_empty() || !self.emptied.is_empty()
    }

    /// Returns the verdict, or `None` if another scan must follow.
    pub fn end_scan(&mut self) -> Option<Result<(), Fault>> {
        // The cleaner stops before an open transaction, so an emptied one had a marker.
        if let Some(producer) = self.emptied.first() {
            return Some(Err(Removal::Marker.fault(self.transactions[producer].first_batch.base_offset)));
        }

        for (hash, offset) in self.unexplained.keys() {
            self.digest = self.digest.wrapping_add(*hash).wrapping_add_signed(offset.0);
        }

        let found = self.unexplained.iter().map(|((_, offset), removal)| (*removal, *offset));
        let worst = found.chain(self.worst).min();

        // Unless this scan has reached the highest hash, the next one continues after its last.
        if let Some(first_hash) = self.last_hash.checked_add(1) {
            *self = Self { first_hash, worst, digest: self.digest, ..Self::new(self.offsets.clone()) };
            return None;
        }
        Some(worst.map_or(Ok(()), |(removal, offset)| Err(removal.fault(offset))))
    }

    /// Adds the next batch. Errors: it shows that a marker is gone, or it cannot be compared.
    pub fn add_batch(
        &mut self,
        side: Side,
        header: &BatchHeader,
        batch: &OpenBatch<'_>,
    ) -> Result<(), Fault> {
        self.gaps.add_batch(header, self.emptied.len());

        if header.attributes.is_control() {
            return self.add_marker(header, batch);
        }
        if header.attributes.is_transactional() && header.record_count > 0 {
            self.continue_transaction(side, header)?;
        }

        for record in batch.records() {
            let record = record.map_err(|error| incomparable(&error.to_string()))?;
            let Some(hash) = record.key.map(hash_of) else { continue };
            if record.offset < self.offsets.start || !(self.first_hash..=self.last_hash).contains(&hash) {
                continue;
            }

            match side {
                Side::Copy => self.unexplained.insert((hash, record.offset), Removal::Tombstone),
                Side::Source => self.unexplained.remove(&(hash, record.offset)),
            };
            let write = Write { offset: record.offset, is_tombstone: record.value.is_none() };
            if header.attributes.is_transactional() {
                self.defer(header.producer_id, hash, write);
            } else {
                self.commit(hash, write);
            }
            self.limit_memory()?;
        }
        Ok(())
    }

    /// Returns the producer's open transaction, if its marker may have been in a gap before this batch.
    fn suspect_transaction(&self, header: &BatchHeader) -> Option<&Transaction> {
        let is_suspect = header.base_offset >= self.offsets.end && self.emptied.contains(&header.producer_id);
        is_suspect.then(|| &self.transactions[&header.producer_id])
    }

    /// Keeps a batch of the source from continuing or committing a transaction that may have been aborted.
    fn maybe_abort_before(&mut self, header: &BatchHeader) -> Result<(), Fault> {
        if self.suspect_transaction(header).is_some()
            && let Some(transaction) = self.transactions.get_mut(&header.producer_id)
            && !transaction.is_continued
        {
            transaction.is_continued = true;
            self.gaps.maybe_abort(&transaction.first_batch)?;
        }
        Ok(())
    }

    fn continue_transaction(&mut self, side: Side, header: &BatchHeader) -> Result<(), Fault> {
        // All data batches of a transaction have the same epoch.
        if let Some(transaction) = self.suspect_transaction(header)
            && header.producer_epoch != transaction.first_batch.producer_epoch
        {
            return Err(Removal::Marker.fault(transaction.first_batch.base_offset));
        }
        if self.transactions.len() >= TRANSACTIONS_MAX {
            return Err(incomparable("too many transactions are open"));
        }
        self.maybe_abort_before(header)?;

        let producer = header.producer_id;
        if side == Side::Copy && !self.transactions.contains_key(&producer) {
            self.emptied.insert(producer);
        }
        if side == Side::Source && header.base_offset < self.offsets.end {
            self.emptied.remove(&producer);
        }

        self.transactions.entry(producer).or_insert_with(|| Transaction {
            first_batch: *header,
            is_continued: false,
            writes: BTreeMap::new(),
        });
        Ok(())
    }

    fn add_marker(&mut self, header: &BatchHeader, batch: &OpenBatch<'_>) -> Result<(), Fault> {
        let record = batch.records().next().and_then(Result::ok);
        let marker =
            record.and_then(|record| EndTransactionMarker::from_record(record.key, record.value).ok()?);
        let result = marker.map(|marker| marker.result);

        let suspect = self.suspect_transaction(header);
        let is_suspect = suspect.is_some();
        if let Some(transaction) = suspect {
            // A commit raises the epoch by at most one (KIP-890). A marker without its record has expired.
            let is_later =
                header.producer_epoch.0 > transaction.first_batch.producer_epoch.0.saturating_add(1);
            if result.is_none() || (result == Some(TransactionResult::Commit) && is_later) {
                return Err(Removal::Marker.fault(transaction.first_batch.base_offset));
            }
        }

        let Some(result) = result else { return Ok(()) };
        if result == TransactionResult::Commit {
            self.maybe_abort_before(header)?;
        }

        let Some(transaction) = self.transactions.remove(&header.producer_id) else { return Ok(()) };
        self.emptied.remove(&header.producer_id);
        self.write_count -= transaction.writes.len();

        for (hash, write) in transaction.writes {
            let id = (hash, write.offset);
            if result == TransactionResult::Abort {
                self.unexplained.remove(&id);
            } else if is_suspect && let Some(removal) = self.unexplained.get_mut(&id) {
                // Unless a later record replaces it, it was aborted, and this is another transaction's
                // marker.
                *removal = Removal::Marker;
            } else {
                self.commit(hash, write);
            }
        }
        Ok(())
    }

    /// Keeps a record until the marker of its transaction.
    fn defer(&mut self, producer: ProducerId, hash: u64, write: Write) {
        let Some(transaction) = self.transactions.get_mut(&producer) else { return };
        match transaction.writes.get(&hash) {
            // The copy's version of this batch was already added.
            Some(known) if known.offset >= write.offset => return,
            // The earlier record is either replaced or aborted.
            Some(known) => _ = self.unexplained.remove(&(hash, known.offset)),
            None => self.write_count += 1,
        }
        transaction.writes.insert(hash, write);
    }

    /// Explains the records that a committed one replaces.
    fn commit(&mut self, hash: u64, write: Write) {
        if write.is_tombstone {
            self.unexplained.remove(&(hash, write.offset));
        }
        while let Some((&id, _)) = self.unexplained.range((hash, Offset::ZERO)..(hash, write.offset)).next() {
            self.unexplained.remove(&id);
        }
    }

    /// Leaves half of the hashes to a later scan, until the records of the others fit.
    fn limit_memory(&mut self) -> Result<(), Fault> {
        while self.unexplained.len() + self.write_count > ENTRIES_MAX {
            if self.first_hash == self.last_hash {
                return Err(incomparable("too many records have the same key"));
            }

            let last_hash = self.first_hash.midpoint(self.last_hash);
            self.last_hash = last_hash;
            self.unexplained.retain(|(hash, _), _| *hash <= last_hash);
            self.write_count = 0;
            for transaction in self.transactions.values_mut() {
                transaction.writes.retain(|hash, _| *hash <= last_hash);
                self.write_count += transaction.writes.len();
            }
        }
        Ok(())
    }
}

impl Removal {
    fn fault(self, offset: Offset) -> Fault {
        match self {
            Self::Marker => (
                FailureKind::MissedMarker,
                format!("the transaction at offset {offset} has ended, and its marker was compacted away"),
            ),
            Self::Tombstone => (
                FailureKind::Tombstones,
                format!(
                    "the source has deleted the key of the record at offset {offset}, and has compacted the \
                     tombstone away before it was copied"
                ),
            ),
        }
    }
}

/// Returns the hash by which a key is known. It need not resist attacks: a collision can only hide a missed
/// tombstone, and a producer that causes one could as well write the key again.
fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}
