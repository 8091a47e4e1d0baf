//! Decoded records of a streams group.

use std::sync::Arc;

use super::super::modern;
use super::StreamsGroup;
use crate::memory::strings_size;
use crate::messages::{StreamsGroupTopologyValue, StreamsSubtopology};

pub(super) use crate::messages::StreamsGroupMemberMetadataValue as MemberMetadata;

/// A change of one keyed value of a streams group.
pub(super) type Change = modern::Change<StreamsGroup>;

/// A change of a value that only streams groups have; `None` is its tombstone.
#[derive(Debug)]
pub(in super::super) enum OwnChange {
    /// The topology of the application.
    Topology(Option<Arc<StreamsGroupTopologyValue>>),
}

/// Returns the estimated bytes that the value occupies in a group; 0 for a tombstone.
///
/// A target includes the cost of holding its tasks, so the memory budget can reject an assignment, and
/// never has to reject a member's progress towards it.
pub(super) fn memory_size(change: &Change) -> usize {
    match change {
        // The source topics and the configured topology repeat most of it.
        Change::Own(OwnChange::Topology(Some(topology))) => {
            2 * topology.subtopologies.iter().map(subtopology_size).sum::<usize>()
        }
        Change::Member(id, Some(metadata)) => {
            let tags = metadata.client_tags.iter().flat_map(|tag| [&tag.key, &tag.value]);
            let host = metadata.user_endpoint.iter().map(|endpoint| &endpoint.host);
            let texts = [&metadata.client_id, &metadata.process_id].into_iter().chain(&metadata.rack_id);
            800 + 2 * id.len() + strings_size(texts.chain(&metadata.instance_id).chain(host).chain(tags))
        }
        Change::Target(id, Some(target)) => {
            let subtopologies = target.iter().flat_map(|(_, tasks)| tasks);
            500 + id.len()
                + subtopologies.map(|(id, tasks)| 1_200 + 3 * id.len() + 400 * tasks.len()).sum::<usize>()
        }
        Change::Current(id, Some(current)) => {
            let subtopologies =
                current.assigned.subtopologies().chain(current.pending_revocation.subtopologies());
            600 + id.len() + subtopologies.map(|(_, _, tasks)| 16 * tasks.len()).sum::<usize>()
        }
        _ => 0,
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
