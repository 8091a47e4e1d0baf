//! The decisions of a promotion: when it loses nothing, and when it is complete.

mod readiness;

use std::collections::BTreeMap;

use ottla_metadata::config::mirrors::{MirrorState, STOPPED};
use ottla_metadata::image::{ConfigResource, ConfigResourceType, MetadataImage, TopicImage};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::queue_headers::DELAY_ORIGIN;
use ottla_protocol::record::reader::{RecordReader, complete_batches};
use ottla_protocol::types::{Offset, PartitionId};

pub use self::readiness::{CopyState, Expiry, LaterStart, PartitionEvidence, SourceRange, Surplus, judge};
use crate::state::{PartitionState, Version};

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
    states: &BTreeMap<PartitionId, (PartitionState, Version)>,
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

/// Returns the end offset of the leading batches of `batches` that hold only releases of delayed records or
/// transaction markers, or `None` if the first batch is another one. It stops once it has decompressed as
/// much as `reader` allows for one batch.
#[must_use]
pub fn end_of_releases(batches: &[u8], reader: &RecordReader) -> Option<Offset> {
    let mut end = None;
    let mut decompressed_size = 0;
    for (header, batch) in complete_batches(batches) {
        let mut is_release =
            matches!(&header, AnyHeader::Current(header) if header.attributes.is_transactional());
        let visited = reader.visit(batch, &mut |record| {
            is_release &= record.headers.last().is_some_and(|last| last.key == DELAY_ORIGIN.as_bytes());
        });

        match visited {
            Ok(size) if is_release && decompressed_size < reader.size_max() => decompressed_size += size,
            _ => break,
        }
        end = Some(header.next_offset());
    }
    end
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record::{BatchBuilder, BatchOptions, RecordHeader};
    use ottla_protocol::time::Timestamp;
    use ottla_protocol::types::{ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn release_is_transactional_and_has_an_origin() {
        let end = |is_transactional, key: &str| {
            let options = BatchOptions {
                is_transactional,
                producer_id: ProducerId(1),
                producer_epoch: ProducerEpoch(0),
                base_sequence: 0,
                ..Default::default()
            };
            let mut builder = BatchBuilder::new(options);
            builder
                .append(Timestamp(0), None, None, &[RecordHeader { key: key.as_bytes(), value: None }])
                .unwrap();
            end_of_releases(&builder.build(), &RecordReader::standalone(1_000))
        };

        assert_eq!(end(true, DELAY_ORIGIN), Some(Offset(1)));
        assert_eq!(end(false, DELAY_ORIGIN), None);
        assert_eq!(end(true, "trace"), None);
    }
}
