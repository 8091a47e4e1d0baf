//! The view of a share group for snapshots and rebalance events.

use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, TopicImage};

use super::super::snapshot::{MemberLabel, Observable, PartitionSet, next_key};
use super::ShareGroup;
use super::change::{CurrentAssignment, StatePartitions};
use super::describe::GROUP_TYPE;

impl PartitionSet for CurrentAssignment {
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32)) {
        for (id, partitions) in &self.assigned {
            if let Some(topic) = image.topics.by_id(*id) {
                partitions.iter().for_each(|index| visit(topic, *index));
            }
        }
    }
}

impl PartitionSet for StatePartitions {
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32)) {
        for (id, initialized) in &self.initialized {
            if let Some(topic) = image.topics.by_id(*id) {
                initialized.partitions.iter().for_each(|index| visit(topic, *index));
            }
        }
    }
}

impl Observable for ShareGroup {
    fn kind_and_state(&self) -> (&'static str, &'static str) {
        (GROUP_TYPE, self.state_name())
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
        let metadata = self.members.get(member_id)?.metadata.as_ref();
        let (client_id, host) =
            metadata.map_or(("", ""), |metadata| (&metadata.client_id, &metadata.client_host));
        Some(MemberLabel::new(member_id, None, client_id, host))
    }

    fn assignment(&self, member_id: &str) -> Option<Arc<dyn PartitionSet>> {
        Some(self.members.get(member_id)?.current.clone()?)
    }

    fn share_partitions(&self) -> Option<Arc<dyn PartitionSet>> {
        Some(self.state_partitions.clone()?)
    }
}
