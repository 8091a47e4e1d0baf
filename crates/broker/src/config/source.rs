//! Resolution of broker and topic configs from their static and dynamic layers.

use ottla_metadata::config::min_isr::MinIsr;
use ottla_metadata::config::schemas::SchemaRules;
use ottla_metadata::topic_name::SCHEMAS;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{
    AckDurability, BrokerConfig, ConfigLayers, StaticConfig, StaticConfigError, TopicConfig,
};
use ottla_metadata::image::{ConfigMap, ConfigResource, MetadataImage};
use ottla_metadata::topic_name::{AUDIT, REMOTE_LOG_METADATA, is_internal};
use ottla_protocol::record::Compression;
use ottla_protocol::record::validate::TargetCompression;
use ottla_protocol::types::{BrokerId, CleanupPolicy};
use ottla_storage::config::{CompactionConfig, LogConfig, TieringConfig};
use ottla_storage::validation::{BatchRules, HeaderRules};

use crate::config::log_levels::LogLevels;

/// Maximum decompressed size of a produced batch, in bytes. Kafka has no such limit.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// Maximum decompressed size of a batch of a delay topic, in bytes. It is lower, because such a batch is
/// decompressed again for each block of its records.
const DELAY_DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// Maximum default segment size of a delay topic, in bytes.
const DELAY_SEGMENT_BYTES: i32 = 64 << 20;

/// Resolver of a node's configs. It holds the static layers; the metadata image supplies the dynamic ones.
#[derive(Clone, Debug)]
pub struct ConfigResolver {
    static_config: Arc<StaticConfig>,
    node_id: BrokerId,
    log_levels: Arc<LogLevels>,
}

impl ConfigResolver {
    /// Creates a resolver from the node's configuration file and command line.
    #[must_use]
    pub fn new(static_config: Arc<StaticConfig>, node_id: BrokerId) -> Self {
        Self { static_config, node_id, log_levels: Arc::default() }
    }

    /// Attaches the logger levels that the control plane changes.
    #[must_use]
    pub fn with_log_levels(self, log_levels: Arc<LogLevels>) -> Self {
        Self { log_levels, ..self }
    }

    /// Returns the logger levels.
    #[must_use]
    pub fn log_levels(&self) -> &LogLevels {
        &self.log_levels
    }

    /// Returns all layers, including the dynamic configs of `image`.
    #[must_use]
    pub fn layers(&self, image: &MetadataImage) -> ConfigLayers {
        ConfigLayers::new(Arc::clone(&self.static_config), &image.configs, self.node_id)
    }

    /// Resolves the broker config at startup. Dynamic configs that conflict with the static config are
    /// ignored.
    ///
    /// Errors: the static config itself is invalid.
    pub fn broker_at_start(&self, image: &MetadataImage) -> Result<BrokerConfig, StaticConfigError> {
        self.broker(image).or_else(|error| {
            tracing::error!(%error, "dynamic broker configs conflict with the static config and have no effect");
            BrokerConfig::resolve(&ConfigLayers::of_static(Arc::clone(&self.static_config)))
        })
    }

    /// Resolves the broker config with the dynamic configs of `image`.
    ///
    /// Errors: some keys conflict with each other.
    pub fn broker(&self, image: &MetadataImage) -> Result<BrokerConfig, StaticConfigError> {
        BrokerConfig::resolve(&self.layers(image))
    }
}

/// The effective config of one topic, in the forms that its partitions use.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveTopicConfig {
    /// The topic's configs, resolved.
    pub topic: TopicConfig,
    /// The config of the topic's logs.
    pub log: Arc<LogConfig>,
    /// The validation rules for produced batches.
    pub rules: BatchRules,
    /// The rules for the schemas of their records, if there are any.
    pub schemas: Option<SchemaRules>,
    /// `true` if an acks=all write waits for a sync on every in-sync replica (`ack.durability`,
    /// `flush.messages=1`).
    pub ack_waits_for_sync: bool,
    /// `true` if such a write waits for those syncs in a partition with three or more replicas.
    pub syncs_two_copies: bool,
    /// The minimum ISR size, which may depend on a partition's number of replicas.
    pub min_isr: MinIsr,
    /// `true` if the topic is tiered, but this broker has no remote storage.
    pub lacks_remote_storage: bool,
    /// `true` if readers conclude from the latest offset that a record does not exist.
    pub needs_current_end: bool,
}

impl EffectiveTopicConfig {
    /// Resolves a topic's overrides against the broker's defaults.
    #[must_use]
    pub fn of_topic(name: &str, image: &MetadataImage, broker: &BrokerConfig) -> Self {
        Self::with_overrides(name, &image.configs.get_or_empty(&ConfigResource::topic(name)), image, broker)
    }

    /// Like [`Self::of_topic`], for a topic whose `overrides` are not among the configs of the image.
    #[must_use]
    pub fn with_overrides(
        name: &str,
        overrides: &ConfigMap,
        image: &MetadataImage,
        broker: &BrokerConfig,
    ) -> Self {
        let mut topic = broker.topic_config.with_overrides(overrides);

        // The broker's defaults for all topics must not discard remote records, or `__remote_log_metadata`,
        // which is the only list of them. So only the topic's own configs can make them compacted, or give
        // that list a retention.
        let is_remote_metadata = name == REMOTE_LOG_METADATA;
        if (topic.remote_storage_enable || is_remote_metadata) && !overrides.contains_key("cleanup.policy") {
            topic.cleanup_policy.compact = false;
        }
        if is_remote_metadata && !overrides.contains_key("retention.ms") {
            topic.retention_ms = -1;
        }
        if is_remote_metadata && !overrides.contains_key("retention.bytes") {
            topic.retention_bytes = -1;
        }

        topic.delay_target = topic.delay_target.trim().to_owned();
        if !topic.delay_target.is_empty() {
            // Only their release deletes delayed records. Small segments then free the disk soon.
            topic.retention_ms = -1;
            topic.retention_bytes = -1;
            topic.cleanup_policy = CleanupPolicy { compact: false, delete: true };
            if !overrides.contains_key("segment.bytes") {
                topic.segment_bytes =
                    topic.segment_bytes.min(DELAY_SEGMENT_BYTES.max(topic.max_message_bytes));
            }
        }

        // Source: Kafka `UnifiedLog.isRemoteLogEnabled`.
        topic.remote_storage_enable &=
            !(topic.cleanup_policy.compact || is_internal(name) || is_remote_metadata);

        if name == AUDIT {
            topic.retention_ms = broker.audit.retention_ms;
        }
        topic.conditional_append_enable |= name == SCHEMAS || name == AUDIT;

        let mut config = Self::new(topic, broker);
        config.schemas = SchemaRules::of(name, &config.topic);
        config.min_isr = broker.topics.min_isr.of_topic(name, overrides);

        // Without eligible leader replicas, the last member of the ISR is elected even after it has lost
        // power.
        config.ack_waits_for_sync |=
            config.topic.ack_durability == AckDurability::Auto && !image.features.is_elr_enabled();

        // The records of these topics allow the deletion of local segments, or assign schema ids, so they
        // must survive a power loss of all nodes.
        config.ack_waits_for_sync |= is_remote_metadata || name == SCHEMAS;

        // An audit event may be the only trace of the change that has preceded a power loss.
        config.ack_waits_for_sync |= name == AUDIT;

        // A registry that has read up to the latest offset rejects the schema ids that it does not know.
        config.needs_current_end = name == SCHEMAS;
        config
    }

    /// Returns the config for the copies of delayed records. Those were accepted once, so the rules for new
    /// input do not apply: a rejected copy would fail its whole release, again and again.
    ///
    /// A target keeps its rules for sizes and keys, on which its readers rely. The scheduler applies those
    /// before it writes.
    pub(crate) fn for_delay_copies(&self) -> Self {
        let mut config = self.clone();

        // Without an authorizer, any producer can use the transactional id of a release. So the rules are
        // relaxed only for a delay topic and for its target.
        if self.topic.delay_target.is_empty() && self.topic.delay_source.is_empty() {
            return config;
        }

        config.schemas = None;
        config.rules.timestamp_before_max = None;
        config.rules.timestamp_after_max = None;

        if matches!(config.rules.headers, HeaderRules::Delay { .. }) {
            config.rules.headers = HeaderRules::None;
            config.rules.batch_bytes_max = config.log.segment_bytes;
        }
        config
    }

    fn new(topic: TopicConfig, broker: &BrokerConfig) -> Self {
        Self {
            log: Arc::new(log_config(&topic, broker)),
            rules: batch_rules(&topic),
            schemas: None,
            needs_current_end: false,
            ack_waits_for_sync: topic.ack_needs_sync() || topic.flush_messages == 1,
            syncs_two_copies: broker.topics.syncs_two_copies && topic.ack_durability == AckDurability::Auto,
            min_isr: broker.topics.min_isr,
            lacks_remote_storage: topic.remote_storage_enable && !broker.remote_storage.is_enabled,
            topic,
        }
    }
}

fn log_config(topic: &TopicConfig, broker: &BrokerConfig) -> LogConfig {
    LogConfig {
        segment_bytes: non_negative(topic.segment_bytes),
        // The active segment is never compacted, so it must roll within the lag (Kafka
        // `LogConfig.maxSegmentMs`).
        segment_ms: if topic.cleanup_policy.compact {
            topic.segment_ms.min(topic.max_compaction_lag_ms)
        } else {
            topic.segment_ms
        },
        segment_jitter_ms: topic.segment_jitter_ms,
        segment_index_bytes: non_negative(topic.segment_index_bytes),
        index_interval_bytes: non_negative(topic.index_interval_bytes),
        retention_ms: (topic.retention_ms >= 0).then_some(topic.retention_ms),
        retention_bytes: u64::try_from(topic.retention_bytes).ok(),
        cleanup_policy: topic.cleanup_policy,
        compaction: CompactionConfig {
            min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
            min_compaction_lag_ms: topic.min_compaction_lag_ms,
            max_compaction_lag_ms: topic.max_compaction_lag_ms,
            delete_retention_ms: topic.delete_retention_ms,
        },
        file_delete_delay: Duration::from_millis(u64::try_from(topic.file_delete_delay_ms).unwrap_or(0)),
        producer_id_expiration_ms: broker.transactions.producer_id_expiration_ms.into(),
        tiering: topic.remote_storage_enable.then(|| tiering_config(topic)),
        was_tiered: topic.remote_log_delete_on_disable,
    }
}

fn tiering_config(topic: &TopicConfig) -> TieringConfig {
    // -2 stands for the total retention, and -1 for no limit.
    let limit = |local: i64, total: i64| {
        Some(if local == -2 { total } else { local }).filter(|retention| *retention >= 0)
    };
    TieringConfig {
        local_retention_ms: limit(topic.local_retention_ms, topic.retention_ms),
        local_retention_bytes: limit(topic.local_retention_bytes, topic.retention_bytes)
            .map(i64::unsigned_abs),
        is_copy_disabled: topic.remote_log_copy_disable,
    }
}

fn batch_rules(topic: &TopicConfig) -> BatchRules {
    // A timestamp bound of `i64::MAX` milliseconds stands for no bound.
    let bound = |ms: i64| (ms != i64::MAX).then(|| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));

    let compression = topic.compression_type.map_or(TargetCompression::Producer, |compression| {
        let level = match compression {
            Compression::None | Compression::Snappy => None,
            Compression::Gzip => Some(topic.compression_gzip_level),
            Compression::Lz4 => Some(topic.compression_lz4_level),
            Compression::Zstd => Some(topic.compression_zstd_level),
        };
        TargetCompression::Fixed { compression, level }
    });

    let headers = if !topic.delay_target.is_empty() {
        HeaderRules::Delay { default_ms: topic.delay_default_ms, max_ms: topic.delay_max_ms }
    } else if topic.conditional_append_enable {
        HeaderRules::Conditions
    } else {
        HeaderRules::None
    };
    let decompressed_bytes_max = match headers {
        HeaderRules::Delay { .. } => DELAY_DECOMPRESSED_BYTES_MAX,
        _ => DECOMPRESSED_BYTES_MAX,
    };

    BatchRules {
        batch_bytes_max: non_negative(topic.max_message_bytes),
        compression,
        timestamp_type: topic.message_timestamp_type,
        timestamp_before_max: bound(topic.message_timestamp_before_max_ms),
        timestamp_after_max: bound(topic.message_timestamp_after_max_ms),
        keys_required: topic.cleanup_policy.compact,
        decompressed_bytes_max,
        record_bytes_max: topic.max_decompressed_message_bytes,
        headers,
    }
}

fn non_negative(value: i32) -> u32 {
    u32::try_from(value).unwrap_or(0)
}
