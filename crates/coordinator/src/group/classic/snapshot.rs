//! The view of a classic group for snapshots and rebalance events.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::image::{MetadataImage, TopicImage};

use super::super::consumer::read_assignment;
use super::super::coordinator::Shared;
use super::super::rebalances::{RebalanceCause, RebalanceEvent};
use super::super::snapshot::{MemberLabel, Observable, PartitionSet, next_key};
use super::ClassicGroup;
use super::describe::GROUP_TYPE;

/// A consumer's assignment, as the group leader has encoded it.
#[derive(Debug)]
struct EncodedAssignment(Bytes);

impl PartitionSet for EncodedAssignment {
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32)) {
        for assigned in
            read_assignment(&self.0).into_iter().flat_map(|assignment| assignment.assigned_partitions)
        {
            if let Some(topic) = image.topics.by_name(&assigned.topic) {
                assigned.partitions.into_iter().for_each(|index| visit(topic, index));
            }
        }
    }

    fn has_unknown_partition(&self, image: &MetadataImage) -> bool {
        let Some(assignment) = read_assignment(&self.0) else { return false };
        assignment.assigned_partitions.iter().any(|assigned| {
            let topic = image.topics.by_name(&assigned.topic);
            assigned
                .partitions
                .iter()
                .any(|index| topic.is_none_or(|topic| topic.partition(*index).is_none()))
        })
    }
}

impl Observable for ClassicGroup {
    fn kind_and_state(&self) -> (&'static str, &'static str) {
        (GROUP_TYPE, self.state.name())
    }

    fn current_epoch(&self) -> i32 {
        self.generation
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn next_member(&self, after: Option<&str>) -> Option<&Arc<str>> {
        next_key(&self.members, after)
    }

    fn label(&self, member_id: &str) -> Option<MemberLabel> {
        let member = self.members.get(member_id)?;
        let instance_id = member.group_instance_id.as_deref();
        Some(MemberLabel::new(member_id, instance_id, &member.client_id, &member.client_host))
    }

    fn assignment(&self, member_id: &str) -> Option<Arc<dyn PartitionSet>> {
        if !self.is_consumer() {
            return None;
        }

        let member = self.members.get(member_id)?;
        Some(Arc::new(EncodedAssignment(member.assignment.clone())))
    }
}

impl ClassicGroup {
    /// Records an event. Call it while the member is in the group, and before the generation is increased.
    pub(super) fn record_rebalance(
        &self,
        shared: &mut Shared,
        cause: RebalanceCause,
        member_id: Option<&str>,
        reason: Option<&str>,
    ) {
        let event = RebalanceEvent::new(self, cause, member_id).with_reason(reason);
        shared.rebalances.record(&self.id, event, shared.now.wall);
    }
}
