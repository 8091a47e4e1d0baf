//! Decoded records of a streams group.

use std::sync::Arc;

use super::super::modern::GroupChange;
use super::member::CurrentAssignment;
use super::tasks::{ByKind, Tasks};
use crate::host::Record;
use crate::memory::strings_size;
use crate::messages::{StreamsGroupMetadataValue, StreamsGroupTopologyValue, StreamsSubtopology};

pub(super) use crate::messages::StreamsGroupMemberMetadataValue as MemberMetadata;

/// A change of one keyed value of a group; `None` is its tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum Change {
    /// The group epoch, with the metadata hash and the assignment configs of that epoch.
    Group(Option<Arc<StreamsGroupMetadataValue>>),
    /// The topology of the application.
    Topology(Option<Arc<StreamsGroupTopologyValue>>),
    /// A member's metadata.
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    /// The target assignment's epoch, and its time in milliseconds since 1970.
    TargetEpoch(Option<(i32, i64)>),
    /// A member's target assignment.
    Target(Arc<str>, Option<Arc<ByKind<Tasks>>>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Arc<CurrentAssignment>>),
}

impl GroupChange for Change {
    fn to_record(&self, group_id: &str) -> Record {
        super::record::to_record(group_id, self)
    }

    fn deletes_group(&self) -> bool {
        matches!(self, Self::Group(None))
    }

    fn preceding_tombstones(&self) -> Vec<Self> {
        let Self::Member(id, None) = self else { return Vec::new() };
        vec![Self::Current(Arc::clone(id), None), Self::Target(Arc::clone(id), None)]
    }

    /// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone.
    ///
    /// A target includes the cost of holding its tasks, so the memory budget can reject an assignment, and
    /// never has to reject a member's progress towards it.
    fn memory_size(&self) -> usize {
        match self {
            // The source topics and the configured topology repeat most of it.
            Self::Topology(Some(topology)) => {
                2 * topology.subtopologies.iter().map(subtopology_size).sum::<usize>()
            }
            Self::Member(id, Some(metadata)) => {
                let tags = metadata.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]);
                let host = metadata.user_endpoint.iter().map(|endpoint| &endpoint.host);
                let texts = [&metadata.client_id, &metadata.process_id].into_iter().chain(&metadata.rack_id);
                800 + 2 * id.len() + strings_size(texts.chain(&metadata.instance_id).chain(host).chain(tags))
            }
            Self::Target(id, Some(target)) => {
                let subtopologies = target.iter().flat_map(|(_, tasks)| tasks);
                500 + id.len()
                    + subtopologies.map(|(id, tasks)| 1_200 + 3 * id.len() + 400 * tasks.len()).sum::<usize>()
            }
            Self::Current(id, Some(current)) => {
                let subtopologies =
                    current.assigned.subtopologies().chain(current.pending_revocation.subtopologies());
                600 + id.len() + subtopologies.map(|(_, _, tasks)| 16 * tasks.len()).sum::<usize>()
            }
            _ => 0,
        }
    }

    fn is_tombstone(&self) -> bool {
        match self {
            Self::Group(value) => value.is_none(),
            Self::Topology(value) => value.is_none(),
            Self::Member(_, value) => value.is_none(),
            Self::TargetEpoch(value) => value.is_none(),
            Self::Target(_, value) => value.is_none(),
            Self::Current(_, value) => value.is_none(),
        }
    }
}

fn subtopology_size(subtopology: &StreamsSubtopology) -> usize {
    let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
    let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
    let internal = internal.map(|topic| {
        100 + topic.name.len()
            + strings_size(topic.topic_configs.iter().flat_map(|config| [&config.key, &config.value]))
    });
    let copartitioned = subtopology.copartition_groups.iter().map(|group| {
        100 + 2
            * (group.source_topics.len()
                + group.source_topic_regex.len()
                + group.repartition_source_topics.len())
    });

    250 + subtopology.subtopology_id.len()
        + strings_size(named)
        + internal.chain(copartitioned).sum::<usize>()
}
