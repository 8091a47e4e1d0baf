//! Reconciliation of a member's current assignment with its target assignment.
//!
//! A task moves in two steps. Its owner must revoke it, and stays the owner until its heartbeat confirms
//! that. Only then is it assigned to the next member.
//!
//! A task that only changes its role on one member is in every assignment that the member gets meanwhile.
//! Otherwise the client would close the task, and have to restore its in-memory stores from their changelogs.
//! Source: Kafka `CurrentAssignmentBuilder`, `GroupMetadataManager.maybeReconcile`.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;

use super::super::coordinator::Shared;
use super::Decision;
use super::member::{CurrentAssignment, Member, MemberState};
use super::tasks::{ByKind, HeldTasks, OwnedTasks, TaskKind, Tasks, owns_any};
use super::{Change, StreamsGroup};
use crate::messages::ErrorCode;

impl Decision<'_> {
    /// Advances a member towards its target assignment as far as possible. `target` is `None` during the
    /// initial rebalance delay. `owned` are the tasks that the member reports.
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
            member_id,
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

/// The inputs from which the next assignment of one member is computed.
struct Reconciliation<'a> {
    group: &'a StreamsGroup,
    member_id: &'a Arc<str>,
    member: &'a Member,
    current: &'a CurrentAssignment,
    target: &'a ByKind<Tasks>,
    owned: Option<&'a OwnedTasks<'a>>,
}

impl Reconciliation<'_> {
    /// Returns the member's next assignment, or `None` for no change.
    fn next(&self) -> Result<Option<CurrentAssignment>, ApiError> {
        let CurrentAssignment { member_epoch, state, pending_revocation, .. } = self.current;
        Ok(match state {
            MemberState::Stable | MemberState::UnreleasedTasks => Some(self.towards_target(*member_epoch)),

            // The member cannot advance until it reports that it has given up the revoked tasks.
            MemberState::UnrevokedTasks if owns_any(self.owned, pending_revocation) => None,
            MemberState::UnrevokedTasks => Some(self.towards_target(member_epoch.saturating_add(1))),
            // A newer broker wrote this state, so the member must restart without tasks.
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

    /// Revokes tasks that are not in the target. If there are none, assigns the target's free tasks and moves
    /// to the target's epoch.
    fn towards_target(&self, member_epoch: i32) -> CurrentAssignment {
        let Split { kept, revoked, free, has_unreleased } = self.split();

        // A member that reports none of the revoked tasks has nothing to give up, and advances at once.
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
        assigned.extend(&free);
        for (subtopology, partitions) in &free.active {
            for partition in partitions.keys() {
                assigned.remove(TaskKind::Standby, subtopology, *partition);
                assigned.remove(TaskKind::Warmup, subtopology, *partition);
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

    /// Compares the member's tasks with its target.
    fn split(&self) -> Split {
        let held = &self.current.assigned;
        let mut split = Split::default();

        // A standby task that is to become active is kept until the member can start the active one.
        for (kind, subtopology, partitions) in held.subtopologies() {
            for (&partition, &epoch) in partitions {
                let is_wanted = |kind| {
                    let wanted = self.target.get(kind).get(subtopology);
                    wanted.is_some_and(|partitions| partitions.contains(&partition))
                };
                let is_kept = is_wanted(kind) || is_wanted(TaskKind::Active);
                let into = if is_kept { &mut split.kept } else { &mut split.revoked };
                into.insert(kind, subtopology, partition, epoch);
            }
        }

        for (kind, tasks) in self.target.iter() {
            // Only an active task commits offsets, and so needs the epoch of its assignment.
            let epoch = if kind == TaskKind::Active { self.group.target.epoch } else { 0 };
            for (subtopology, partitions) in tasks {
                for &partition in partitions {
                    if held.has(kind, subtopology, partition) {
                        continue;
                    }

                    if !self.is_free(kind, subtopology, partition) {
                        split.has_unreleased = true;
                    } else if held.has(TaskKind::Active, subtopology, partition) {
                        // The standby task starts in the step that revokes the active one.
                        split.kept.insert(kind, subtopology, partition, epoch);
                    } else {
                        split.free.insert(kind, subtopology, partition, epoch);
                    }
                }
            }
        }
        split
    }

    /// Returns `true` if the member may start the task: no other member of its process owns it, and an active
    /// task has no active owner.
    fn is_free(&self, kind: TaskKind, subtopology: &str, partition: i32) -> bool {
        let holders = self.group.holders.get(subtopology).and_then(|tasks| tasks.get(&partition));
        let Some(holders) = holders else { return true };

        let process_id = self.member.process_id();
        let is_sibling = |id: &Arc<str>| {
            id != self.member_id
                && self.group.members.get(id).is_some_and(|member| member.process_id() == process_id)
        };
        let is_worked_on = kind == TaskKind::Active && !holders.active.is_empty();
        !is_worked_on && !holders.iter().any(|(_, members)| members.iter().any(is_sibling))
    }
}

/// The difference between a member's current and target assignments.
#[derive(Default)]
struct Split {
    /// Tasks in both assignments, in the role that they have until the member may start the `free` ones.
    kept: ByKind<HeldTasks>,
    /// Tasks only in the current assignment.
    revoked: ByKind<HeldTasks>,
    /// Tasks only in the target assignment that the member may start.
    free: ByKind<HeldTasks>,
    /// The target assignment has tasks that the member may not start yet.
    has_unreleased: bool,
}
