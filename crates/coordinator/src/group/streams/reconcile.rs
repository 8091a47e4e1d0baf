//! A member's way from what it has to what it is to have.
//!
//! A task moves in two steps: whoever has it is told to give it up, and has it until its heartbeat says that it has not;
//! then the next member gets it. Source: Kafka `CurrentAssignmentBuilder`, `GroupMetadataManager.maybeReconcile`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::Shared;
use super::Decision;
use super::member::{CurrentAssignment, Member, MemberState};
use super::tasks::{ByKind, HeldTasks, OwnedTasks, TaskKind, Tasks, owns_any};
use super::{Change, Holders, StreamsGroup};
use crate::messages::ErrorCode;

impl Decision<'_> {
    /// Moves a member on towards the target assignment, as far as it can go. `target` is `None` while nothing is
    /// assigned yet; `owned` is what the member says that it has.
    pub(super) fn reconcile(
        &mut self,
        shared: &mut Shared,
        member_id: &Arc<str>,
        target: Option<Arc<ByKind<Tasks>>>,
        owned: Option<&OwnedTasks<'_>>,
    ) -> Result<(), ApiError> {
        let Some(member) = self.group.members.get(member_id) else { return Ok(()) };
        if member.is_reconciled_to(self.group.target.epoch) {
            return Ok(());
        }
        let reconciliation = Reconciliation {
            group: self.group,
            member,
            current: member.current(),
            target: &target.unwrap_or_default(),
            owned,
        };
        let Some(next) = reconciliation.next()? else { return Ok(()) };
        if next == *member.current() {
            return Ok(());
        }
        self.apply(Change::Current(Arc::clone(member_id), Some(Arc::new(next))));
        self.group.timers.update_rebalance(shared, member_id, &self.group.members[member_id]);
        Ok(())
    }
}

struct Reconciliation<'a> {
    group: &'a StreamsGroup,
    member: &'a Member,
    current: &'a CurrentAssignment,
    target: &'a ByKind<Tasks>,
    owned: Option<&'a OwnedTasks<'a>>,
}

impl Reconciliation<'_> {
    /// What the member has next; `None` for no change.
    fn next(&self) -> Result<Option<CurrentAssignment>, ApiError> {
        let CurrentAssignment { member_epoch, state, pending_revocation, .. } = self.current;
        Ok(match state {
            MemberState::Stable | MemberState::UnreleasedTasks => Some(self.towards_target(*member_epoch)),
            MemberState::UnrevokedTasks if owns_any(self.owned, pending_revocation) => None,
            MemberState::UnrevokedTasks => Some(self.towards_target(member_epoch.saturating_add(1))),
            // A newer broker was the coordinator: what it meant is not known.
            MemberState::Unknown => {
                let owns_nothing =
                    self.owned.is_some_and(|owned| owned.iter().all(|(_, tasks)| tasks.is_empty()));
                if !owns_nothing {
                    return Err(ApiError::new(
                        ErrorCode::FENCED_MEMBER_EPOCH,
                        "The streams group member is in a unknown state. The member must abandon all its tasks and \
                         rejoin.",
                    ));
                }
                Some(self.towards_target(self.group.target.epoch))
            }
        })
    }

    /// Gives up what the target does not have; or takes what of the target is free, in the target's epoch.
    fn towards_target(&self, member_epoch: i32) -> CurrentAssignment {
        let mut split = Split::default();
        let CurrentAssignment { assigned, .. } = self.current;
        for ((kind, target), (_, has)) in self.target.iter().zip(assigned.iter()) {
            self.split(kind, target, has, &mut split);
        }
        let Split { kept, revoked, free, has_unreleased } = split;
        if !revoked.is_empty() && owns_any(self.owned, &revoked) {
            return CurrentAssignment {
                member_epoch,
                previous_member_epoch: self.current.member_epoch,
                state: MemberState::UnrevokedTasks,
                assigned: kept,
                pending_revocation: revoked,
            };
        }
        let mut assigned = kept;
        for (kind, tasks) in free.iter() {
            for (subtopology, partitions) in tasks {
                let entry = assigned.get_mut(kind).entry(subtopology.clone()).or_default();
                entry.extend(partitions);
            }
        }
        CurrentAssignment {
            member_epoch: self.group.target.epoch,
            previous_member_epoch: self.current.member_epoch,
            state: if has_unreleased { MemberState::UnreleasedTasks } else { MemberState::Stable },
            assigned,
            pending_revocation: ByKind::default(),
        }
    }

    fn split(&self, kind: TaskKind, target: &Tasks, has: &HeldTasks, split: &mut Split) {
        let epoch = if kind == TaskKind::Active { self.group.target.epoch } else { 0 };
        let nothing = (BTreeSet::new(), BTreeMap::new());
        let subtopologies: BTreeSet<&String> = target.keys().chain(has.keys()).collect();
        for subtopology in subtopologies {
            let target = target.get(subtopology).unwrap_or(&nothing.0);
            let has = has.get(subtopology).unwrap_or(&nothing.1);
            let (kept, revoked) = has.iter().partition(|(partition, _)| target.contains(partition));
            let holders = self.group.holders.get(subtopology);
            let mut free = BTreeMap::new();
            for partition in target.iter().filter(|partition| !has.contains_key(partition)) {
                if holders.and_then(|tasks| tasks.get(partition)).is_none_or(|it| self.is_free(kind, it)) {
                    free.insert(*partition, epoch);
                } else {
                    split.has_unreleased = true;
                }
            }
            for (into, tasks) in
                [(&mut split.kept, kept), (&mut split.revoked, revoked), (&mut split.free, free)]
            {
                if !tasks.is_empty() {
                    into.get_mut(kind).insert(subtopology.clone(), tasks);
                }
            }
        }
    }

    /// Whether the member may begin with the task: nobody works on it, and nobody of its own process has its state
    /// directory.
    fn is_free(&self, kind: TaskKind, holders: &Holders) -> bool {
        let process_id = self.member.process_id();
        let is_own = |id: &Arc<str>| {
            self.group.members.get(id).is_some_and(|member| member.process_id() == process_id)
        };
        let is_worked_on = kind == TaskKind::Active && !holders.active.is_empty();
        !is_worked_on && !holders.iter().any(|(_, members)| members.iter().any(is_own))
    }
}

/// What a member has and is to have, task by task.
#[derive(Default)]
struct Split {
    /// It has them, and is to have them.
    kept: ByKind<HeldTasks>,
    /// It has them, and is not to have them.
    revoked: ByKind<HeldTasks>,
    /// It is to have them, and may have them.
    free: ByKind<HeldTasks>,
    /// It is to have some that it may not have yet.
    has_unreleased: bool,
}
