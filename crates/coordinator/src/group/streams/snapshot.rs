//! The view of a streams group for snapshots and rebalance events.

use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, TopicImage};

use super::super::snapshot::{MemberLabel, Observable, PartitionSet, next_key};
use super::describe::GROUP_TYPE;
use super::member::CurrentAssignment;
use super::{StreamsGroup, topology};
use crate::messages::StreamsGroupTopologyValue;

/// The source partitions of a member's active tasks.
#[derive(Debug)]
struct ActiveTasks {
    current: Arc<CurrentAssignment>,
    topology: Arc<StreamsGroupTopologyValue>,
}

impl PartitionSet for ActiveTasks {
    fn for_each(&self, image: &MetadataImage, visit: &mut dyn FnMut(&Arc<TopicImage>, i32)) {
        for tasks in [&self.current.assigned.active, &self.current.pending_revocation.active] {
            if tasks.is_empty() {
                continue;
            }

            for subtopology in &self.topology.subtopologies {
                let Some(partitions) = tasks.get(&subtopology.subtopology_id) else { continue };
                for topic in topology::sources(subtopology).filter_map(|name| image.topics.by_name(name)) {
                    partitions.keys().for_each(|index| visit(topic, *index));
                }
            }
        }
    }
}

impl Observable for StreamsGroup {
    fn kind_and_state(&self) -> (&'static str, &'static str) {
        (GROUP_TYPE, self.state().name())
    }

    fn current_epoch(&self) -> i32 {
        self.epoch()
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
        let current = self.members.get(member_id)?.current.clone()?;
        Some(Arc::new(ActiveTasks { current, topology: self.topology.clone()? }))
    }
}
