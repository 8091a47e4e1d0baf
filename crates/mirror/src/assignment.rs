//! The partitions that a broker mirrors, according to the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::mirrors::{MirrorSettings, MirrorState, SourceId};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::mirror::CleanupRules;
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

/// This broker's replica of a partition of a mirror topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The local partition.
    pub id: PartitionId,
    /// `true` if this broker leads it. A follower only needs its cleanup lease.
    pub is_leader: bool,
    /// The leader epoch of the local partition.
    pub leader_epoch: LeaderEpoch,
    /// The topic's name at the source.
    pub topic: Arc<str>,
    /// The identity of that topic.
    pub source: Arc<SourceId>,
    /// The topic's `ottla.mirror.state`. Only a topic that is mirroring is fetched.
    pub state: MirrorState,
    /// The topic's `ottla.mirror.attempt`. A higher value lets a failed partition try again.
    pub attempt: i64,
    /// The topic's `ottla.mirror.skip.gap`: `true` if the operator accepts the loss of a skippable failure.
    pub skips_gap: bool,
    /// `true` if the copy has the link of a delay topic, which follows some time after its creation.
    pub is_delay_topic: bool,
    /// The configs by which the copy deletes records.
    pub cleanup: CleanupRules,
    /// The topic configs that the mirror sets instead of the source's.
    pub overrides: Arc<BTreeMap<String, String>>,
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
        let mut overrides_by_mirror = BTreeMap::new();
        for (name, mirror) in image.configs.mirror_topics() {
            let Some(topic) = image.topics.by_name(name) else { continue };
            let mut hosted = topic
                .partitions
                .iter()
                .filter(|(_, partition)| partition.replicas.contains(&broker))
                .peekable();
            if hosted.peek().is_none() {
                continue;
            }

            let config = defaults.with_overrides(&image.configs.get_or_empty(&ConfigResource::topic(name)));
            let source = Arc::new(SourceId::parse(&config.mirror_source).unwrap_or_default());
            let overrides = overrides_by_mirror
                .entry(mirror)
                .or_insert_with(|| Arc::new(MirrorSettings::of(&image.configs, mirror).topic_configs));

            by_mirror.entry(Arc::clone(mirror)).or_default().extend(hosted.map(|(index, partition)| Self {
                id: PartitionId { topic_id: topic.id, partition: *index },
                is_leader: partition.leader == broker,
                leader_epoch: partition.leader_epoch,
                topic: Arc::clone(name),
                source: Arc::clone(&source),
                state: config.mirror_state,
                attempt: config.mirror_attempt,
                skips_gap: config.mirror_skip_gap,
                is_delay_topic: !config.delay_target.is_empty(),
                cleanup: config.cleanup_rules(),
                overrides: Arc::clone(overrides),
            }));
        }
        by_mirror
    }
}
