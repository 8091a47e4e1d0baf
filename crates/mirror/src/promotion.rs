//! The decisions of a promotion: when it loses nothing, and when it is complete.

mod readiness;

use std::collections::BTreeMap;

use ottla_metadata::config::mirrors::{MirrorState, STOPPED};
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage, TopicImage};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::PartitionId;

pub use self::readiness::{CopyState, LaterStart, PartitionEvidence, SourceRange, judge};
use crate::state::PartitionState;

/// Returns the topics of the mirror `name` whose promotion has begun.
#[must_use]
pub fn stopping_topics<'a>(image: &'a MetadataImage, name: &str) -> Vec<&'a TopicImage> {
    let is_stopping = |topic: &str| {
        MirrorState::of(&image.configs.get_or_empty(&ConfigResource::topic(topic)))
            == Some(MirrorState::Stopping)
    };
    let topics = image
        .configs
        .mirror_topics()
        .iter()
        .filter(|(topic, mirror)| ***mirror == *name && is_stopping(topic));
    topics.filter_map(|(topic, _)| image.topics.by_name(topic)).map(|topic| &**topic).collect()
}

/// Returns the partitions of `topics`, grouped by topic.
#[must_use]
pub fn partitions(topics: &[&TopicImage]) -> Vec<PartitionId> {
    let ids = topics.iter().flat_map(|topic| {
        topic.partitions.keys().map(|partition| PartitionId { topic_id: topic.id, partition: *partition })
    });
    ids.collect()
}

/// Returns the request that makes those of the `stopping` topics writable whose partitions have all stopped,
/// or `None` if there are none.
#[must_use]
pub fn end_request(
    stopping: &[&TopicImage],
    states: &BTreeMap<PartitionId, (PartitionState, i64)>,
) -> Option<IncrementalAlterConfigsRequest> {
    let has_stopped = |id: &PartitionId| states.get(id).is_some_and(|(state, _)| state.stop_offset.is_some());
    let stopped = stopping.iter().filter(|topic| partitions(&[topic]).iter().all(has_stopped));
    let resources = stopped.map(|topic| AlterConfigsResource {
        resource_type: ConfigResourceType::Topic.id(),
        resource_name: topic.name.to_string(),
        configs: vec![AlterableConfig {
            name: STOPPED.to_owned(),
            config_operation: 0,
            value: Some(topic.id.to_string()),
        }],
    });
    let resources: Vec<_> = resources.collect();
    (!resources.is_empty()).then_some(IncrementalAlterConfigsRequest { resources, validate_only: false })
}
