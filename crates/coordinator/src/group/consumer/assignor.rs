//! Server-side assignors of consumer groups. All take near-linear time in members, subscriptions and
//! partitions.

use std::sync::Arc;

use ottla_protocol::types::TopicId;

mod range;
mod uniform;
mod uniform_heterogeneous;

/// Name of the assignor that balances partitions evenly and minimizes movement.
pub(super) const UNIFORM: &str = "uniform";
/// Name of the assignor that gives each member the same partitions of every topic.
pub(super) const RANGE: &str = "range";

/// Partitions by topic. Every topic has at least one partition.
pub(super) type Assignment = super::change::Partitions;

/// A subscribed topic, as input to an assignor.
#[derive(Clone, Copy, Debug)]
pub(super) struct AssignedTopic {
    pub(super) id: TopicId,
    pub(super) partition_count: i32,
}

/// A member, as input to an assignor.
#[derive(Debug)]
pub(super) struct AssignedMember<'a> {
    pub(super) id: &'a str,
    pub(super) instance_id: Option<&'a str>,
    /// Indexes of the subscribed topics. In a homogeneous group they are set only for the first member.
    pub(super) topics: Arc<[usize]>,
    /// The member's previous target assignment.
    pub(super) assigned: &'a Assignment,
}

/// Returns the assignment of each member, in order. In a homogeneous group all members have the subscription
/// of the first.
pub(super) fn assign(
    assignor: &str,
    topics: &[AssignedTopic],
    members: &[AssignedMember<'_>],
    is_homogeneous: bool,
) -> Vec<Assignment> {
    match (assignor, is_homogeneous) {
        (RANGE, true) => range::assign_homogeneous(topics, members),
        (RANGE, false) => range::assign_heterogeneous(topics, members),
        (_, true) => uniform::assign(topics, members),
        (_, false) => uniform_heterogeneous::assign(topics, members),
    }
}

/// Adds a partition.
fn add(assignment: &mut Assignment, topic: TopicId, partition: i32) {
    assignment.entry(topic).or_default().insert(partition);
}

/// Removes a partition, and its topic if no partition is left.
fn remove(assignment: &mut Assignment, topic: TopicId, partition: i32) {
    if let Some(partitions) = assignment.get_mut(&topic) {
        partitions.remove(&partition);
        if partitions.is_empty() {
            assignment.remove(&topic);
        }
    }
}

#[cfg(test)]
mod tests;
