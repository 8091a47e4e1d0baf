//! The partitions that a broker mirrors, according to the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::mirrors::{MirrorState, SourceId};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

/// A partition of a mirror topic that this broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The local partition.
    pub id: PartitionId,
    /// The epoch in which this broker leads it.
    pub leader_epoch: LeaderEpoch,
    /// The topic's name at the source.
    pub topic: Arc<str>,
    /// The identity of that topic.
    pub source: Arc<SourceId>,
    /// `ottla.mirror.state`.
    pub state: MirrorState,
    /// `ottla.mirror.attempt`.
    pub attempt: i64,
    /// `ottla.mirror.skip.gap`.
    pub skips_gap: bool,
    /// `delete.retention.ms`, if the topic is compacted.
    pub delete_retention_ms: Option<i64>,
}

impl Assignment {
    /// Returns the assignments of `broker`, by the name of their mirror. `defaults` are its topic configs.
    #[must_use]
    pub fn all(
        image: &MetadataImage,
        broker: BrokerId,
        defaults: &TopicConfig,
    ) -> BTreeMap<Arc<str>, Vec<Self>> {
        let mut by_mirror = BTreeMap::<_, Vec<_>>::new();
        for (name, mirror) in image.configs.mirror_topics() {
            let Some(topic) = image.topics.by_name(name) else { continue };
            let mut led = topic.partitions.iter().filter(|(_, it)| it.leader == broker).peekable();
            if led.peek().is_none() {
                continue;
            }
            let config = defaults.with_overrides(&image.configs.get_or_empty(&ConfigResource::topic(name)));
            let source = Arc::new(SourceId::parse(&config.mirror_source).unwrap_or_default());
            by_mirror.entry(Arc::clone(mirror)).or_default().extend(led.map(|(index, partition)| Self {
                id: PartitionId { topic_id: topic.id, partition: *index },
                leader_epoch: partition.leader_epoch,
                topic: Arc::clone(name),
                source: Arc::clone(&source),
                state: config.mirror_state,
                attempt: config.mirror_attempt,
                skips_gap: config.mirror_skip_gap,
                delete_retention_ms: config.cleanup_policy.compact.then_some(config.delete_retention_ms),
            }));
        }
        by_mirror
    }
}
