//! Reconciliation of a member's current assignment with its target assignment.
//!
//! A partition moves in two steps. Its owner must revoke it, and stays the owner until its heartbeat confirms
//! that. Only then is it assigned to the next member, so a partition has at most one owner.
//! Source: Kafka `CurrentAssignmentBuilder`, `GroupMetadataManager.maybeReconcile`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::TopicId;

use super::super::coordinator::Shared;
use super::super::topics::TopicsView;
use super::change::Partitions;
use super::member::{CurrentAssignment, HeldPartitions, Member, MemberState, owns_any};
use super::{Change, ConsumerGroup, Decision};
use crate::messages::{ErrorCode, HeartbeatTopicPartitions};

impl Decision<'_> {
    /// Advances a member towards its target assignment as far as possible. `owned` are the partitions that
    /// the member reports.
    pub(super) fn reconcile(
        &mut self,
        shared: &mut Shared,
        topics: &TopicsView,
        member_id: &Arc<str>,
        has_subscription_changed: bool,
        owned: Option<&[HeartbeatTopicPartitions]>,
    ) -> Result<(), ApiError> {
        let Some(member) = self.group.members.get(member_id) else { return Ok(()) };
        if !has_subscription_changed && member.is_reconciled_to(self.group.target.epoch) {
            return Ok(());
        }

        let reconciliation = Reconciliation {
            group: self.group,
            member,
            current: member.current(),
            target: &self.group.target.get(member_id),
            subscribed: self.group.subscribed_topic_ids(member, topics),
            owned,
        };
        let Some(next) = reconciliation.next(has_subscription_changed)? else { return Ok(()) };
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
    group: &'a ConsumerGroup,
    member: &'a Member,
    current: &'a CurrentAssignment,
    target: &'a Partitions,
    /// The topics that the member subscribes to. The target may be older, and contain others.
    subscribed: BTreeSet<TopicId>,
    /// The partitions that the member reports, or `None` if the heartbeat omits them.
    owned: Option<&'a [HeartbeatTopicPartitions]>,
}

impl Reconciliation<'_> {
    /// Returns the member's next assignment, or `None` for no change.
    fn next(&self, has_subscription_changed: bool) -> Result<Option<CurrentAssignment>, ApiError> {
        let CurrentAssignment { member_epoch, state, pending_revocation, .. } = self.current;
        let target_epoch = self.group.target.epoch;
        Ok(match state {
            MemberState::Stable if *member_epoch != target_epoch => Some(self.towards_target(*member_epoch)),
            MemberState::Stable if has_subscription_changed => self.without_unsubscribed(),
            MemberState::Stable => None,

            // The member cannot advance until it reports that it has given up the revoked partitions.
            MemberState::UnrevokedPartitions if owns_any(self.owned, pending_revocation) => {
                if has_subscription_changed {
                    self.without_unsubscribed()
                } else {
                    None
                }
            }
            MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => {
                Some(self.towards_target(*member_epoch))
            }
            // A newer broker wrote this state, so the member must restart without partitions.
            MemberState::Unknown => {
                if self.owned.is_none_or(|owned| !owned.is_empty()) {
                    return Err(ApiError::new(
                        ErrorCode::FENCED_MEMBER_EPOCH,
                        "The consumer group member is in a unknown state. The member must abandon all its \
                         partitions and rejoin.",
                    ));
                }
                Some(self.towards_target(target_epoch))
            }
        })
    }

    /// Revokes the topics that the member no longer subscribes to, without changing its epoch.
    fn without_unsubscribed(&self) -> Option<CurrentAssignment> {
        let (kept, dropped): (HeldPartitions, HeldPartitions) = self
            .current
            .assigned
            .iter()
            .map(|(topic, partitions)| (*topic, partitions.clone()))
            .partition(|(topic, _)| self.subscribed.contains(topic));
        if dropped.is_empty() {
            return None;
        }

        let mut pending = self.current.pending_revocation.clone();
        for (topic, partitions) in dropped {
            pending.entry(topic).or_default().extend(partitions);
        }

        let epoch = self.current.member_epoch;
        let next = CurrentAssignment {
            member_epoch: epoch,
            previous_member_epoch: epoch,
            assigned: kept,
            ..self.current.clone()
        };

        // Wait for the revocation only if the member may still be consuming one of the partitions.
        Some(if owns_any(self.owned, &pending) {
            CurrentAssignment { state: MemberState::UnrevokedPartitions, pending_revocation: pending, ..next }
        } else {
            next
        })
    }

    /// Revokes partitions that are not in the target. If there are none, assigns the target's free partitions
    /// and moves to the target's epoch.
    fn towards_target(&self, member_epoch: i32) -> CurrentAssignment {
        let Split { kept, revoked, free, has_unreleased } = self.split();

        // A member that reports none of the revoked partitions has nothing to give up, and advances at once.
        if !revoked.is_empty() && owns_any(self.owned, &revoked) {
            return CurrentAssignment {
                member_epoch,
                previous_member_epoch: self.current.member_epoch,
                state: MemberState::UnrevokedPartitions,
                assigned: kept,
                pending_revocation: revoked,
            };
        }

        let target_epoch = self.group.target.epoch;
        let mut assigned = kept;
        for (topic, partitions) in free {
            let partitions = partitions.into_iter().map(|partition| (partition, target_epoch));
            assigned.entry(topic).or_default().extend(partitions);
        }
        CurrentAssignment {
            member_epoch: target_epoch,
            previous_member_epoch: self.current.member_epoch,
            state: if has_unreleased { MemberState::UnreleasedPartitions } else { MemberState::Stable },
            assigned,
            pending_revocation: BTreeMap::new(),
        }
    }

    /// Compares the current assignment with the target, without the topics that the member has unsubscribed
    /// from.
    fn split(&self) -> Split {
        let mut split = Split::default();
        let no_target = BTreeSet::new();
        let no_partitions = BTreeMap::new();
        let topics: BTreeSet<TopicId> =
            self.target.keys().chain(self.current.assigned.keys()).copied().collect_set();

        for topic in topics {
            let target = match self.target.get(&topic) {
                Some(target) if self.subscribed.contains(&topic) => target,
                _ => &no_target,
            };
            let held = self.current.assigned.get(&topic).unwrap_or(&no_partitions);

            for (partition, epoch) in held {
                let into = if target.contains(partition) { &mut split.kept } else { &mut split.revoked };
                into.entry(topic).or_default().insert(*partition, *epoch);
            }

            for partition in target.iter().filter(|partition| !held.contains_key(partition)) {
                if self.is_free(topic, *partition) {
                    split.free.entry(topic).or_default().insert(*partition);
                } else {
                    split.has_unreleased = true;
                }
            }
        }
        split
    }

    /// Returns `true` if no other member owns the partition. One that this member was to revoke has no other
    /// owner yet.
    fn is_free(&self, topic: TopicId, partition: i32) -> bool {
        let pending = &self.member.current().pending_revocation;
        has_bug(Bug::AssignBeforeRevoked)
            || !self.group.owners.contains_key(&(topic, partition))
            || pending.get(&topic).is_some_and(|partitions| partitions.contains_key(&partition))
    }
}

/// The difference between a member's current and target assignments.
#[derive(Default)]
struct Split {
    /// Partitions in both assignments.
    kept: HeldPartitions,
    /// Partitions only in the current assignment.
    revoked: HeldPartitions,
    /// Partitions only in the target assignment that no other member owns.
    free: Partitions,
    /// Another member still owns a partition of the target assignment.
    has_unreleased: bool,
}
