//! Decisions about one modern group: applied in memory at once, then written, and rolled back on rejection.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::classic::ClassicGroup;
use super::super::coordinator::{GroupCoordinator, Replay, Reply};
use super::super::error::from_append;
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::replay::{replay, roll_back};
use super::{Change, ModernGroup};
use crate::host::Record;
use crate::journal::{self, BatchKind, DECISION_SIZE_MAX, WriteResult, record_size};
use crate::memory::{self, Growth, MemoryBudget};
use crate::messages::ErrorCode;

/// A decision in progress. Each change is applied to the group at once, so later steps see it.
pub(in super::super) struct Decision<'a, G: ModernGroup> {
    pub(in super::super) group: &'a mut G,
    records: Vec<Record>,
    /// Inverses of the changes, in the order in which the changes were applied.
    undo: Vec<Change<G>>,
    /// Total size of `records`, in bytes.
    records_size: usize,
    /// The events that cause a rebalance.
    pub(in super::super) rebalances: Vec<RebalanceEvent>,
    /// The action to take when the records are committed.
    pub(in super::super) follow_up: Option<G::FollowUp>,
}

impl<'a, G: ModernGroup> Decision<'a, G> {
    pub(in super::super) fn new(group: &'a mut G) -> Self {
        Self {
            group,
            records: Vec::new(),
            undo: Vec::new(),
            records_size: 0,
            rebalances: Vec::new(),
            follow_up: None,
        }
    }

    /// Adds the cause of a rebalance. Call it before the group epoch is increased.
    pub(in super::super) fn add_cause(&mut self, cause: RebalanceCause, member_id: Option<&str>) {
        self.rebalances.push(RebalanceEvent::new(&*self.group, cause, member_id));
    }

    /// Adds a cause without a member, unless the decision already has a cause for the new epoch.
    pub(in super::super) fn add_default_cause(&mut self, cause: RebalanceCause) {
        if !self.rebalances.iter().any(|event| event.has_new_epoch) {
            self.add_cause(cause, None);
        }
    }

    /// Applies `change` to the group and adds its record.
    pub(in super::super) fn apply(&mut self, change: Change<G>) {
        // Beyond the limit `write_update` rejects the decision, so its remaining records are never needed.
        if self.records_size <= DECISION_SIZE_MAX {
            let record = change.to_record(self.group.id());
            self.records_size += record_size(&record);
            self.records.push(record);
        }

        self.undo.push(replay(self.group, change));
    }

    /// Applies all of `changes`, or none if they enlarge the group beyond what `budget` admits.
    pub(in super::super) fn try_apply(
        &mut self,
        changes: impl IntoIterator<Item = Change<G>>,
        budget: &MemoryBudget,
        growth: Growth,
    ) -> Result<(), ApiError> {
        // The group's size is known only after a replay. So apply the changes, and undo them if they do not
        // fit.
        let memory_size = self.group.memory().amount();
        let records_size = self.records_size;
        let record_count = self.records.len();
        let change_count = self.undo.len();

        changes.into_iter().for_each(|change| self.apply(change));
        if self.group.memory().amount() <= memory_size || !budget.is_full_for(self.group.memory(), growth) {
            return Ok(());
        }

        roll_back(self.group, self.undo.split_off(change_count));
        self.records.truncate(record_count);
        self.records_size = records_size;
        Err(ApiError::new(memory::EXHAUSTED, memory::EXHAUSTED_MESSAGE))
    }

    /// Finishes the decision. `reply` is sent when its records are committed.
    pub(in super::super) fn into_update(self, reply: Option<Reply>) -> GroupUpdate<G> {
        let Self { group, records, undo, rebalances, follow_up, .. } = self;
        GroupUpdate { records, undo, rebalances, follow_up, ..GroupUpdate::new(group.id(), reply) }
    }
}

/// A finished decision: its records, the actions after their commit, and the state needed for a rollback.
#[derive(Debug)]
pub(in super::super) struct GroupUpdate<G: ModernGroup> {
    pub(in super::super) group: Arc<str>,
    /// The records to write. Empty once they are in the journal.
    pub(in super::super) records: Vec<Record>,
    /// The pending response. `None` once it is sent, or if no request caused the decision.
    pub(in super::super) reply: Option<Reply>,
    pub(in super::super) follow_up: Option<G::FollowUp>,
    /// The events to record when the records are committed.
    pub(in super::super) rebalances: Vec<RebalanceEvent>,
    // The remaining fields describe the steps of the decision in order. A rollback reverts them last first.
    /// The classic group that the decision removed.
    pub(in super::super) removed_classic: Option<Box<ClassicGroup>>,
    /// The decision created the modern group.
    pub(in super::super) is_created: bool,
    /// Inverses of the changes, in the order in which the changes were applied.
    pub(in super::super) undo: Vec<Change<G>>,
    /// The modern group that the decision removed.
    pub(in super::super) removed: Option<Box<G>>,
    /// The decision created a classic group to replace `removed`.
    pub(in super::super) is_classic_created: bool,
}

impl<G: ModernGroup> GroupUpdate<G> {
    /// Creates an update that changes nothing.
    pub(in super::super) fn new(group: &Arc<str>, reply: Option<Reply>) -> Self {
        Self {
            group: Arc::clone(group),
            records: Vec::new(),
            reply,
            follow_up: None,
            rebalances: Vec::new(),
            removed_classic: None,
            is_created: false,
            undo: Vec::new(),
            removed: None,
            is_classic_created: false,
        }
    }

    /// Adds the changes of `decision`.
    pub(in super::super) fn append(&mut self, mut decision: Decision<'_, G>) {
        self.records.append(&mut decision.records);
        self.undo.append(&mut decision.undo);
        self.rebalances.append(&mut decision.rebalances);
        if decision.follow_up.is_some() {
            self.follow_up = decision.follow_up;
        }
    }
}

impl GroupCoordinator {
    /// Writes `update`, and completes it when its records are committed.
    ///
    /// An update without records waits for the group's earlier records, which its response may reflect. It
    /// does not wait for offset commits or other groups, so slow replication does not delay heartbeats.
    pub(in super::super) fn write_update<G: ModernGroup>(&mut self, mut update: GroupUpdate<G>) {
        let group = Arc::clone(&update.group);
        let records = std::mem::take(&mut update.records);
        let mut done = G::done(Box::new(update));
        let now = self.shared.now;

        if records.is_empty() {
            if !self.uncommitted_groups.contains_key(&group) {
                self.finish(&mut done, WriteResult::Committed);
            } else if let Err(mut done) = self.shared.journal.push_after_all(done, now) {
                self.finish(&mut done, WriteResult::Committed);
            }
            return;
        }

        // A decision is atomic, so it cannot be split over several batches.
        if records.iter().map(record_size).sum::<usize>() > DECISION_SIZE_MAX {
            self.finish(&mut done, WriteResult::Rejected(ErrorCode::RECORD_LIST_TOO_LARGE));
            return self.undo(done, ErrorCode::RECORD_LIST_TOO_LARGE);
        }

        let records = records.into_iter().map(|record| (record, Replay::Group)).collect();
        let batch =
            self.shared.journal.push(journal::Decision { kind: BatchKind::Plain, records, done }, now);
        self.uncommitted_groups.insert(group, batch);
    }

    /// Records the rebalance events of `update` if its records are committed.
    pub(in super::super) fn record_rebalances<G: ModernGroup>(
        &mut self,
        update: &mut GroupUpdate<G>,
        result: WriteResult,
    ) {
        if result == WriteResult::Committed {
            for event in update.rebalances.drain(..) {
                self.shared.rebalances.record(&update.group, event, self.shared.now.wall);
            }
        }
    }

    /// Rolls `update` back. Requests that wait in a classic group that it created fail with `error`.
    pub(in super::super) fn roll_back<G: ModernGroup>(&mut self, update: GroupUpdate<G>, error: ErrorCode) {
        let Self { groups, shared, .. } = self;

        // Revert the steps of the decision, last first.
        if update.is_classic_created
            && let Some(mut group) = groups.remove::<ClassicGroup>(&update.group)
        {
            group.fail_pending_requests(shared, from_append(error));
            group.cancel_timers(shared);
        }

        if let Some(group) = update.removed {
            groups.insert(*group);
        }

        if let Some(group) = groups.get_mut::<G>(&update.group) {
            roll_back(group, update.undo);
            group.resume(shared);
        }

        if update.is_created
            && let Some(group) = groups.remove::<G>(&update.group)
        {
            group.into_group().cancel_timers(shared);
        }

        if let Some(mut group) = update.removed_classic {
            group.resume(shared);
            groups.insert(*group);
        }
    }
}
