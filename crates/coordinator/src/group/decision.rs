//! A decision about one group in the making.
//!
//! A group with members of its own kind is the sum of keyed values, each of them a record of the log. What is decided applies as it is
//! decided, by the same replay that reads the log, and can be taken back if the log refuses the records.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::coordinator::{Done, GroupCoordinator, Replay};
use crate::host::Record;
use crate::journal::{BatchKind, DECISION_SIZE_MAX, Decision as JournalDecision, Fate, record_size};
use crate::memory::{self, Growth, MemoryBudget};
use crate::messages::ErrorCode;

/// A group that is the sum of keyed values.
pub(super) trait Replayed {
    /// A change of one of them.
    type Change;
    /// The record that tells of a change of this group.
    fn record(&self, change: &Self::Change) -> Record;
    /// Makes a change. Returns the one that takes it back.
    fn replay(&mut self, change: Self::Change) -> Self::Change;
    /// Estimated memory of the group, in bytes.
    fn memory_size(&self) -> usize;

    /// Takes changes back, from the last to the first.
    fn take_back(&mut self, undo: Vec<Self::Change>) {
        for change in undo.into_iter().rev() {
            self.replay(change);
        }
    }
}

/// Changes of a group that apply as they are made.
pub(super) struct Decision<'a, G: Replayed> {
    pub(super) group: &'a mut G,
    pub(super) records: Vec<Record>,
    /// What takes the changes back, in the order in which they were made.
    pub(super) undo: Vec<G::Change>,
    /// Total size of `records`, in bytes.
    records_size: usize,
}

impl<'a, G: Replayed> Decision<'a, G> {
    pub(super) fn new(group: &'a mut G) -> Self {
        Self { group, records: Vec::new(), undo: Vec::new(), records_size: 0 }
    }

    /// Makes a change.
    pub(super) fn apply(&mut self, change: G::Change) {
        // Beyond the limit `write_decision` rejects the decision, so its remaining records are never needed.
        if self.records_size <= DECISION_SIZE_MAX {
            let record = self.group.record(&change);
            self.records_size += record_size(&record);
            self.records.push(record);
        }
        self.undo.push(self.group.replay(change));
    }

    /// Makes all of `changes`, or none if they enlarge the group beyond what `budget` admits.
    pub(super) fn try_apply(
        &mut self,
        changes: impl IntoIterator<Item = G::Change>,
        budget: &MemoryBudget,
        growth: Growth,
    ) -> Result<(), ApiError> {
        let (memory_size, records_size) = (self.group.memory_size(), self.records_size);
        let (record_count, change_count) = (self.records.len(), self.undo.len());
        changes.into_iter().for_each(|change| self.apply(change));
        if self.group.memory_size() <= memory_size || !budget.is_full(growth) {
            return Ok(());
        }
        self.group.take_back(self.undo.split_off(change_count));
        self.records.truncate(record_count);
        self.records_size = records_size;
        Err(ApiError::new(memory::EXHAUSTED, memory::EXHAUSTED_MESSAGE))
    }
}

impl GroupCoordinator {
    /// Writes a decision about `group`, and goes on when it is committed. A decision without records waits for the
    /// group's earlier records, which its response may reflect. It does not wait for offset commits or other groups, so
    /// slow replication does not delay heartbeats.
    pub(super) fn write_decision(&mut self, group: Arc<str>, records: Vec<Record>, mut done: Done) {
        let now = self.shared.now;
        if records.is_empty() {
            if !self.uncommitted_groups.contains_key(&group) {
                self.finish(&mut done, Fate::Committed);
            } else if let Err(mut done) = self.shared.journal.push_after_all(done, now) {
                self.finish(&mut done, Fate::Committed);
            }
            return;
        }
        if records.iter().map(record_size).sum::<usize>() > DECISION_SIZE_MAX {
            self.finish(&mut done, Fate::Refused(ErrorCode::RECORD_LIST_TOO_LARGE));
            return self.undo(done, ErrorCode::RECORD_LIST_TOO_LARGE);
        }
        let records = records.into_iter().map(|record| (record, Replay::Group)).collect();
        let batch = self.shared.journal.push(JournalDecision { kind: BatchKind::Plain, records, done }, now);
        self.uncommitted_groups.insert(group, batch);
    }
}
