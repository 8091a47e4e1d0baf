//! The view of a consumer group for snapshots and rebalance events.

use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, TopicImage};

use super::super::snapshot::{MemberLabel, Observable, PartitionSet, next_key};
use super::ConsumerGroup;
use super::describe::GROUP_TYPE;
use super::member::CurrentAssignment;

impl PartitionSet for CurrentAssignment {
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32)) {
        for (id, partitions) in self.assigned.iter().chain(&self.pending_revocation) {
            if let Some(topic) = image.topics.by_id(*id) {
                partitions.keys().for_each(|index| visit(topic, *index));
            }
        }
    }
}

impl Observable for ConsumerGroup {
    fn kind_and_state(&self) -> (&'static str, &'static str) {
        (GROUP_TYPE, self.state().name())
    }

    fn current_epoch(&self) -> i32 {
        self.group_epoch
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn next_member(&self, after: Option<&str>) -> Option<&Arc<str>> {
        next_key(&self.members, after)
    }

    fn label(&self, member_id: &str) -> Option<MemberLabel> {
        let metadata = self.members.get(member_id)?.metadata();
        let instance_id = metadata.instance_id.as_deref();
        Some(MemberLabel::new(member_id, instance_id, &metadata.client_id, &metadata.client_host))
    }

    fn assignment(&self, member_id: &str) -> Option<Arc<dyn PartitionSet>> {
        Some(self.members.get(member_id)?.current.clone()?)
    }
}
