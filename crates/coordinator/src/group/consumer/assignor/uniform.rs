//! The uniform assignor for homogeneous subscriptions. Partition counts of members differ by at most one, and
//! each member keeps its partitions up to its quota. O(members + partitions), up to logarithms.
//! Source: Kafka `UniformHomogeneousAssignmentBuilder`.

use std::collections::BTreeMap;

use super::{AssignedMember, AssignedTopic, Assignment, add, remove};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

/// The number of partitions per member.
struct Quota {
    /// The minimum for every member.
    minimum: usize,
    /// Number of remaining members that may get one extra partition.
    extras: usize,
}

/// Assigns a group in which all members have the subscription of the first.
pub(super) fn assign(topics: &[AssignedTopic], members: &[AssignedMember<'_>]) -> Vec<Assignment> {
    let subscribed = members.first().map(|member| &member.topics[..]).unwrap_or_default();
    let subscribed = subscribed.iter().map(|index| &topics[*index]);
    let subscribed: BTreeMap<TopicId, usize> =
        subscribed.map(|topic| (topic.id, usize::try_from(topic.partition_count).unwrap_or(0))).collect_map();
    if subscribed.is_empty() {
        return vec![Assignment::new(); members.len()];
    }

    let mut unassigned = find_unassigned(&subscribed, members);
    let partition_count: usize = subscribed.values().sum();
    let mut quota =
        Quota { minimum: partition_count / members.len(), extras: partition_count % members.len() };

    // Each member keeps those of its partitions that still exist and are subscribed, up to its quota.
    let mut assignments = Vec::with_capacity(members.len());
    let mut capacities = Vec::with_capacity(members.len());
    for (index, member) in members.iter().enumerate() {
        let mut assignment = member.assigned.clone();
        assignment.retain(|topic, partitions| {
            let count = subscribed.get(topic).copied().unwrap_or(0);
            partitions.retain(|partition| usize::try_from(*partition).is_ok_and(|index| index < count));
            !partitions.is_empty()
        });

        capacities.push(fit(&mut assignment, &mut quota, members.len() - index, &mut unassigned));
        assignments.push(assignment);
    }

    // Only now are all surplus partitions known. They and those without an owner fill the remaining quotas.
    let mut unassigned = unassigned.into_iter();
    for (assignment, capacity) in assignments.iter_mut().zip(capacities) {
        for (topic, partition) in unassigned.by_ref().take(capacity) {
            add(assignment, topic, partition);
        }
    }

    debug_assert!(unassigned.next().is_none(), "the quotas add up to all partitions");
    assignments
}

/// Returns the partitions without an owner, ordered by topic.
fn find_unassigned(
    subscribed: &BTreeMap<TopicId, usize>,
    members: &[AssignedMember<'_>],
) -> Vec<(TopicId, i32)> {
    let mut is_assigned: BTreeMap<TopicId, Vec<bool>> =
        subscribed.iter().map(|(topic, count)| (*topic, vec![false; *count])).collect_map();
    for (topic, partitions) in members.iter().flat_map(|member| member.assigned) {
        let Some(flags) = is_assigned.get_mut(topic) else { continue };
        for partition in partitions {
            if let Some(flag) = usize::try_from(*partition).ok().and_then(|index| flags.get_mut(index)) {
                *flag = true;
            }
        }
    }

    let unassigned = is_assigned.into_iter().flat_map(|(topic, flags)| {
        let partitions = (0..).zip(flags).filter(|(_, is_assigned)| !is_assigned);
        partitions.map(move |(partition, _)| (topic, partition))
    });
    unassigned.collect()
}

/// Moves a member's partitions beyond its quota to `unassigned`, and returns the number that it can still
/// receive. `members_left` includes this member.
fn fit(
    assignment: &mut Assignment,
    quota: &mut Quota,
    members_left: usize,
    unassigned: &mut Vec<(TopicId, i32)>,
) -> usize {
    let may_have_extra = quota.extras > 0;
    let most = quota.minimum + usize::from(may_have_extra);
    let held: usize = assignment.values().map(std::collections::BTreeSet::len).sum();

    let surplus: Vec<(TopicId, i32)> = assignment
        .iter()
        .flat_map(|(topic, partitions)| partitions.iter().map(|partition| (*topic, *partition)))
        .skip(most)
        .collect();
    for (topic, partition) in surplus {
        remove(assignment, topic, partition);
        unassigned.push((topic, partition));
    }

    let mut capacity = most.saturating_sub(held);
    let mut has_extra = may_have_extra;
    // A member that already has an extra partition keeps it, which saves a move. Any other member leaves the
    // extra partition to later members, while enough of them remain to take all extras.
    if capacity > 0 && has_extra && members_left > quota.extras {
        capacity -= 1;
        has_extra = false;
    }
    quota.extras -= usize::from(has_extra);
    capacity
}
