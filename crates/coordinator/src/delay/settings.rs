//! The inputs that a partition of a delay topic takes from the metadata image.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::flows::FlowUser;
use ottla_metadata::config::queues::{DELAY_ID_PREFIX, DELAY_PAUSED, DELAY_SOURCE};
use ottla_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use ottla_protocol::record::queue_headers::DELAYED_BATCH_SIZE_MAX;
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId, TopicPartition};

/// Bytes of released records that pending ones may keep in a partition, beyond the size of the pending ones.
const SLACK_SIZE: usize = 16 << 20;
/// Time for which records must still be pending to be copied forward, in milliseconds.
const FORWARD_AFTER_MS: i64 = 10_000;

/// The properties of a partition whose change needs a new [`Releaser`](super::Releaser).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The partition, by the id of its topic.
    pub id: PartitionId,
    /// The partition, by the name of its topic.
    pub name: TopicPartition,
    /// The leader epoch in which it is read and its records are deleted.
    pub leader_epoch: LeaderEpoch,
    /// `ottla.delay.target`
    pub target: Arc<str>,
    /// The user whose rights and quota the releases use.
    pub user: Option<FlowUser>,
    /// `ottla.delay.retention.ms`
    pub retention: Duration,
}

impl Assignment {
    /// Returns the assignment of a partition of the delay topic `topic`, which has `config`.
    #[must_use]
    pub fn new(topic: &TopicImage, partition: i32, leader_epoch: LeaderEpoch, config: &TopicConfig) -> Self {
        Self {
            id: PartitionId { topic_id: topic.id, partition },
            name: TopicPartition::new(Arc::clone(&topic.name), partition),
            leader_epoch,
            target: config.delay_target.trim().into(),
            user: FlowUser::parse(&config.flow_user),
            retention: Duration::from_millis(config.delay_retention_ms.unsigned_abs()),
        }
    }

    /// Returns the group that has the checkpoint.
    #[must_use]
    pub fn group_id(&self) -> String {
        format!("{DELAY_ID_PREFIX}{}", self.name.topic)
    }

    /// Returns the transactional id of the releases.
    #[must_use]
    pub fn transactional_id(&self) -> String {
        format!("{DELAY_ID_PREFIX}{}", self.name)
    }
}

/// The settings of a scheduler. Sizes are in bytes, and times in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The index of the delay topic's partition.
    pub partition: i32,
    /// `ottla.delay.default.ms`, for the stored records without a due time. A running scheduler ignores a
    /// change, because the records that are appended meanwhile all have one.
    pub default_ms: i64,
    /// The largest batch of copies that the delay topic accepts.
    pub batch_size_max: usize,
    /// The topic that receives the records.
    pub target: Target,
    /// The budget of the cache. A single record may exceed it once it is due.
    pub cache_size_max: usize,
    /// The size of a block, and of a release.
    pub block_size: usize,
    /// The size of released records that pending ones may keep in the log, beyond the size of the pending
    /// ones. Above it, pending records are copied forward.
    pub slack_size: usize,
    /// A block is copied forward only if it would otherwise stay for this long.
    pub forward_after_ms: i64,
}

impl Settings {
    /// Returns the settings for a partition of a delay topic with `config`.
    #[must_use]
    pub fn new(partition: i32, config: &TopicConfig, target: Target, cache_size_max: usize) -> Self {
        Self {
            partition,
            default_ms: config.delay_default_ms,
            batch_size_max: non_negative(config.segment_bytes).min(DELAYED_BATCH_SIZE_MAX),
            target,
            cache_size_max,
            block_size: (cache_size_max / 8).clamp(16 << 10, 1 << 20),
            slack_size: SLACK_SIZE,
            forward_after_ms: FORWARD_AFTER_MS,
        }
    }
}

/// The properties of a target topic that decide about a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Number of its partitions, at least 1.
    pub partition_count: i32,
    /// `true` if the delay topic has as many partitions. A record then keeps its partition index.
    pub has_same_partitions: bool,
    /// Its partitions without a leader or with too few in-sync replicas, in ascending order.
    pub unavailable: Vec<i32>,
    /// Its `max.message.bytes`.
    pub batch_size_max: usize,
    /// `true` if it is compacted, and so rejects records without a key.
    pub needs_keys: bool,
    /// `true` if it accepts another delay topic too.
    pub is_shared: bool,
    /// `false` if it or the delay topic has a `max.decompressed.message.bytes` for which it would reject a
    /// copy with compression that it accepts without.
    pub takes_codec: bool,
}

impl Target {
    /// Returns the target of the delay topic `source`. `config_of` resolves the configs of a topic.
    ///
    /// Errors: the reason why no record may be released, with the remedy.
    pub fn find(
        source: &TopicImage,
        image: &MetadataImage,
        config_of: &dyn Fn(&str) -> TopicConfig,
    ) -> Result<Self, String> {
        let source_name = &source.name;
        let source_config = config_of(source_name);
        if source_config.delay_paused {
            return Err(format!(
                "it is paused: unless its queue has moved, run `ottla topic alter {source_name} --delete {DELAY_PAUSED}`"
            ));
        }

        let name = source_config.delay_target.trim();
        let Some(topic) = image.topics.by_name(name).filter(|topic| !topic.partitions.is_empty()) else {
            return Err(format!(
                "the target does not exist: run `ottla topic create {name} --config {DELAY_SOURCE}={source_name}`"
            ));
        };
        if let Some(mirror) = image.configs.mirror_topics().get(name) {
            return Err(format!("the target is a read-only copy: run `ottla mirror promote {mirror}`"));
        }

        let config = config_of(name);
        if !config.delay_source.iter().any(|accepted| **accepted == **source_name) {
            return Err(format!(
                "the target does not name it in {DELAY_SOURCE}: run `ottla queue delay {name} --delay-topic {source_name}`"
            ));
        }

        let unavailable = topic.partitions.iter().filter(|(_, state)| !accepts_writes(state, &config));
        Ok(Self {
            partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            has_same_partitions: topic.partitions.len() == source.partitions.len(),
            unavailable: unavailable.map(|(index, _)| *index).collect(),
            batch_size_max: non_negative(config.max_message_bytes.min(config.segment_bytes)),
            needs_keys: config.cleanup_policy.compact,
            is_shared: config.delay_source.len() > 1,
            takes_codec: config.max_decompressed_message_bytes >= config.max_message_bytes
                && non_negative(source_config.max_decompressed_message_bytes) >= DELAYED_BATCH_SIZE_MAX,
        })
    }

    pub(super) fn is_available(&self, partition: i32) -> bool {
        self.unavailable.binary_search(&partition).is_err()
    }
}

/// Returns `false` if the partition would reject a write with acks=all.
fn accepts_writes(state: &PartitionRegistration, config: &TopicConfig) -> bool {
    let replica_count = state.replicas.len().saturating_sub(state.adding_replicas.len());
    let isr_size_min = non_negative(config.min_insync_replicas).min(replica_count);
    state.leader != BrokerId::NONE && state.isr.len() >= isr_size_min
}

fn non_negative(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}
