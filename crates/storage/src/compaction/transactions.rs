//! Transaction tracking during a compaction pass: identifies aborted batches and the markers that are still
//! needed.
//!
//! ```text
//! aborted data ───► removed at once      its marker ─► retained and indexed while a batch remains
//! committed data ─► compacted by key     its marker ─► retained while a batch remains
//! ```
//!
//! Source: Kafka `CleanedTransactionMetadata`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::control::ControlRecordType;
use ottla_protocol::types::{Offset, ProducerId};

use crate::index::transaction::AbortedTransactionEntry;

/// Classification of a control batch for compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ControlDecision {
    /// The marker is obsolete, and can be removed once consumers have had time to read it.
    pub is_removable: bool,
    /// The transaction index entry, if the marker aborts a transaction of which a batch was seen.
    pub aborted: Option<AbortedTransactionEntry>,
    /// The marker aborts a transaction that is in no index, so its batches were wrongly treated as committed.
    pub is_unknown: bool,
}

/// An aborted transaction whose offset range the pass has entered.
#[derive(Clone, Copy, Debug)]
struct Aborted {
    entry: AbortedTransactionEntry,
    /// The pass has seen a batch of the transaction.
    has_batch: bool,
}

/// The transactions that are ongoing at the current offset of a pass.
#[derive(Debug, Default)]
pub(super) struct TransactionTracker {
    /// Aborted transactions that start later, by first offset.
    ahead: BTreeMap<(Offset, ProducerId), AbortedTransactionEntry>,
    /// The ongoing transaction of each producer, if it will be aborted.
    aborted: BTreeMap<ProducerId, Aborted>,
    /// The producers with a batch in an ongoing transaction that no index lists as aborted.
    committed: BTreeSet<ProducerId>,
}

impl TransactionTracker {
    /// Adds entries from the transaction indexes. Duplicates are allowed.
    pub(super) fn add(&mut self, entries: impl IntoIterator<Item = AbortedTransactionEntry>) {
        self.ahead.extend(entries.into_iter().map(|entry| ((entry.first_offset, entry.producer_id), entry)));
    }

    /// Tracks a data batch. Returns `true` if it belongs to an aborted transaction.
    pub(super) fn on_data(&mut self, header: &BatchHeader) -> bool {
        self.reach(header.last_offset());
        if !header.attributes.is_transactional() {
            return false;
        }

        match self.aborted.get_mut(&header.producer_id) {
            Some(aborted) => {
                aborted.has_batch = true;
                true
            }
            None => {
                self.committed.insert(header.producer_id);
                false
            }
        }
    }

    /// Tracks a control batch. `kind` is `None` if the batch is empty or its type is unknown.
    pub(super) fn on_control(
        &mut self,
        header: &BatchHeader,
        kind: Option<ControlRecordType>,
    ) -> ControlDecision {
        self.reach(header.last_offset());

        let producer_id = header.producer_id;
        let mut decision =
            ControlDecision { is_removable: header.record_count == 0, aborted: None, is_unknown: false };
        match kind {
            Some(ControlRecordType::Abort) => {
                let known = self.aborted.remove(&producer_id);
                decision.aborted = known.filter(|known| known.has_batch).map(|known| known.entry);
                decision.is_removable = decision.aborted.is_none();
                decision.is_unknown = self.committed.remove(&producer_id);
            }
            Some(ControlRecordType::Commit) => decision.is_removable = !self.committed.remove(&producer_id),
            _ => {}
        }
        decision
    }

    /// Activates the aborted transactions that start at or before `offset`.
    fn reach(&mut self, offset: Offset) {
        while let Some(first) = self.ahead.first_entry()
            && first.key().0 <= offset
        {
            let entry = first.remove();
            self.aborted.entry(entry.producer_id).or_insert(Aborted { entry, has_batch: false });
        }
    }
}
