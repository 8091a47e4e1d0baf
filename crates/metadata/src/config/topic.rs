//! Typed topic configs, as used by logs and partitions.

use super::{ConfigDef, ConfigValue};
use super::{ConfigLayers, topic_def, topic_defs};
use crate::image::ConfigMap;
use ottla_protocol::record::{Compression, TimestampType};
use ottla_protocol::types::{BrokerId, CleanupPolicy};

/// The durability guarantee for a record acknowledged with acks=all (`ack.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckDurability {
    /// `Synced` if `min.insync.replicas` is 1, otherwise `Replicated`.
    Auto,
    /// The record is in the page cache of every in-sync replica.
    Replicated,
    /// The record is also synced to disk on every in-sync replica.
    Synced,
}

/// Replicas whose replication is throttled while they are out of sync (KIP-73).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// No replica.
    #[default]
    None,
    /// All replicas of the topic.
    All,
    /// The listed replicas, as pairs of partition index and broker id.
    Some(Vec<(i32, BrokerId)>),
}

impl ThrottledReplicas {
    /// Returns `true` if the replica of `partition` on `broker` is throttled.
    #[must_use]
    pub fn contains(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Some(replicas) => replicas.contains(&(partition, broker)),
        }
    }
}

/// The resolved configs of one topic. Fields are named after their keys; sizes are in bytes.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // Each field is named after its key, which the config table documents.
pub struct TopicConfig {
    pub ack_durability: AckDurability,
    pub cleanup_policy: CleanupPolicy,
    pub compression_gzip_level: i32,
    pub compression_lz4_level: i32,
    /// `None` keeps the producer's codec.
    pub compression_type: Option<Compression>,
    pub compression_zstd_level: i32,
    pub delete_retention_ms: i64,
    pub errors_deadletterqueue_group_enable: bool,
    pub file_delete_delay_ms: i64,
    pub flush_messages: i64,
    pub flush_ms: i64,
    pub follower_replication_throttled_replicas: ThrottledReplicas,
    pub index_interval_bytes: i32,
    pub leader_replication_throttled_replicas: ThrottledReplicas,
    pub local_retention_bytes: i64,
    pub local_retention_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub max_message_bytes: i32,
    pub message_timestamp_after_max_ms: i64,
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_type: TimestampType,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    pub min_insync_replicas: i32,
    pub preallocate: bool,
    pub remote_copy_lag_bytes: i64,
    pub remote_copy_lag_ms: i64,
    pub remote_log_copy_disable: bool,
    pub remote_log_delete_on_disable: bool,
    pub remote_storage_enable: bool,
    pub retention_bytes: i64,
    pub retention_ms: i64,
    pub segment_bytes: i32,
    pub segment_index_bytes: i32,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    pub unclean_leader_election_enable: bool,
}

impl TopicConfig {
    /// Resolves the configs of a topic without overrides on this broker.
    #[must_use]
    pub fn defaults(layers: &ConfigLayers) -> Self {
        let mut config = Self::blank();
        for def in topic_defs() {
            config.apply_text(def, def.default_text());
            config.apply_text(def, layers.topic_default(def).value.as_deref());
        }
        config
    }

    /// Returns these configs with the topic's `overrides` applied. Invalid values are ignored, except for an
    /// [old segment size](Self::old_segment_bytes).
    #[must_use]
    pub fn with_overrides(&self, overrides: &ConfigMap) -> Self {
        let mut config = self.clone();
        for (key, text) in overrides {
            if let Some(def) = topic_def(key) {
                config.apply_text(def, Some(text));
            }
        }
        if let Some(size) = overrides.get("segment.bytes").and_then(|text| Self::old_segment_bytes(text)) {
            config.segment_bytes = size;
        }
        config
    }

    /// Returns a segment size below the minimum of 1 MiB that Kafka 3.9 accepts. A request cannot set such a
    /// size, but a topic that has one keeps it.
    #[must_use]
    pub fn old_segment_bytes(text: &str) -> Option<i32> {
        text.trim().parse().ok().filter(|size| (14..1 << 20).contains(size))
    }

    /// Returns `true` if an acks=all response must wait for a sync on the in-sync replicas.
    #[must_use]
    pub fn ack_needs_sync(&self) -> bool {
        match self.ack_durability {
            AckDurability::Auto => self.min_insync_replicas <= 1,
            AckDurability::Replicated => false,
            AckDurability::Synced => true,
        }
    }

    fn apply_text(&mut self, def: &ConfigDef, text: Option<&str>) {
        if let Some(value) = text.and_then(|text| def.parse(text).ok()) {
            self.apply(def.name, &value);
        }
    }

    /// Sets the field for `key`. The test `every_implemented_key_sets_its_field` checks that no key is
    /// missing.
    fn apply(&mut self, key: &str, value: &ConfigValue) {
        match (key, value) {
            ("ack.durability", ConfigValue::Text(text)) => self.ack_durability = ack_durability(text),
            ("cleanup.policy", ConfigValue::List(items)) => self.cleanup_policy = cleanup_policy(items),
            ("compression.gzip.level", ConfigValue::Int(level)) => self.compression_gzip_level = *level,
            ("compression.lz4.level", ConfigValue::Int(level)) => self.compression_lz4_level = *level,
            ("compression.type", ConfigValue::Text(text)) => self.compression_type = compression_type(text),
            ("compression.zstd.level", ConfigValue::Int(level)) => self.compression_zstd_level = *level,
            ("delete.retention.ms", ConfigValue::Long(ms)) => self.delete_retention_ms = *ms,
            ("errors.deadletterqueue.group.enable", ConfigValue::Boolean(on)) => {
                self.errors_deadletterqueue_group_enable = *on
            }
            ("file.delete.delay.ms", ConfigValue::Long(ms)) => self.file_delete_delay_ms = *ms,
            ("flush.messages", ConfigValue::Long(count)) => self.flush_messages = *count,
            ("flush.ms", ConfigValue::Long(ms)) => self.flush_ms = *ms,
            ("follower.replication.throttled.replicas", ConfigValue::List(items)) => {
                self.follower_replication_throttled_replicas = throttled_replicas(items);
            }
            ("index.interval.bytes", ConfigValue::Int(bytes)) => self.index_interval_bytes = *bytes,
            // This key has no default, so it replaces `segment.bytes` only if it is set.
            ("internal.segment.bytes", ConfigValue::Int(bytes)) => self.segment_bytes = *bytes,
            ("leader.replication.throttled.replicas", ConfigValue::List(items)) => {
                self.leader_replication_throttled_replicas = throttled_replicas(items);
            }
            ("local.retention.bytes", ConfigValue::Long(bytes)) => self.local_retention_bytes = *bytes,
            ("local.retention.ms", ConfigValue::Long(ms)) => self.local_retention_ms = *ms,
            ("max.compaction.lag.ms", ConfigValue::Long(ms)) => self.max_compaction_lag_ms = *ms,
            ("max.message.bytes", ConfigValue::Int(bytes)) => self.max_message_bytes = *bytes,
            ("message.timestamp.after.max.ms", ConfigValue::Long(ms)) => {
                self.message_timestamp_after_max_ms = *ms
            }
            ("message.timestamp.before.max.ms", ConfigValue::Long(ms)) => {
                self.message_timestamp_before_max_ms = *ms
            }
            ("message.timestamp.type", ConfigValue::Text(text)) => {
                self.message_timestamp_type = TimestampType::from_name(text).unwrap_or_default()
            }
            ("min.cleanable.dirty.ratio", ConfigValue::Double(ratio)) => {
                self.min_cleanable_dirty_ratio = *ratio
            }
            ("min.compaction.lag.ms", ConfigValue::Long(ms)) => self.min_compaction_lag_ms = *ms,
            ("min.insync.replicas", ConfigValue::Int(count)) => self.min_insync_replicas = *count,
            ("preallocate", ConfigValue::Boolean(on)) => self.preallocate = *on,
            ("remote.copy.lag.bytes", ConfigValue::Long(bytes)) => self.remote_copy_lag_bytes = *bytes,
            ("remote.copy.lag.ms", ConfigValue::Long(ms)) => self.remote_copy_lag_ms = *ms,
            ("remote.log.copy.disable", ConfigValue::Boolean(on)) => self.remote_log_copy_disable = *on,
            ("remote.log.delete.on.disable", ConfigValue::Boolean(on)) => {
                self.remote_log_delete_on_disable = *on
            }
            ("remote.storage.enable", ConfigValue::Boolean(on)) => self.remote_storage_enable = *on,
            ("retention.bytes", ConfigValue::Long(bytes)) => self.retention_bytes = *bytes,
            ("retention.ms", ConfigValue::Long(ms)) => self.retention_ms = *ms,
            ("segment.bytes", ConfigValue::Int(bytes)) => self.segment_bytes = *bytes,
            ("segment.index.bytes", ConfigValue::Int(bytes)) => self.segment_index_bytes = *bytes,
            ("segment.jitter.ms", ConfigValue::Long(ms)) => self.segment_jitter_ms = *ms,
            ("segment.ms", ConfigValue::Long(ms)) => self.segment_ms = *ms,
            ("unclean.leader.election.enable", ConfigValue::Boolean(on)) => {
                self.unclean_leader_election_enable = *on
            }
            _ => {}
        }
    }

    /// Returns placeholder values, which [`Self::defaults`] overwrites.
    const fn blank() -> Self {
        Self {
            ack_durability: AckDurability::Auto,
            cleanup_policy: CleanupPolicy { compact: false, delete: true },
            compression_gzip_level: 0,
            compression_lz4_level: 0,
            compression_type: None,
            compression_zstd_level: 0,
            delete_retention_ms: 0,
            errors_deadletterqueue_group_enable: false,
            file_delete_delay_ms: 0,
            flush_messages: 0,
            flush_ms: 0,
            follower_replication_throttled_replicas: ThrottledReplicas::None,
            index_interval_bytes: 0,
            leader_replication_throttled_replicas: ThrottledReplicas::None,
            local_retention_bytes: 0,
            local_retention_ms: 0,
            max_compaction_lag_ms: 0,
            max_message_bytes: 0,
            message_timestamp_after_max_ms: 0,
            message_timestamp_before_max_ms: 0,
            message_timestamp_type: TimestampType::CreateTime,
            min_cleanable_dirty_ratio: 0.0,
            min_compaction_lag_ms: 0,
            min_insync_replicas: 0,
            preallocate: false,
            remote_copy_lag_bytes: 0,
            remote_copy_lag_ms: 0,
            remote_log_copy_disable: false,
            remote_log_delete_on_disable: false,
            remote_storage_enable: false,
            retention_bytes: 0,
            retention_ms: 0,
            segment_bytes: 0,
            segment_index_bytes: 0,
            segment_jitter_ms: 0,
            segment_ms: 0,
            unclean_leader_election_enable: false,
        }
    }
}

impl Default for TopicConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Self::defaults(&ConfigLayers::default())
    }
}

fn ack_durability(text: &str) -> AckDurability {
    match text {
        "replicated" => AckDurability::Replicated,
        "synced" => AckDurability::Synced,
        _ => AckDurability::Auto,
    }
}

fn cleanup_policy(items: &[String]) -> CleanupPolicy {
    let has = |policy: &str| items.iter().any(|item| item == policy);
    CleanupPolicy { compact: has("compact"), delete: has("delete") }
}

fn throttled_replicas(items: &[String]) -> ThrottledReplicas {
    if items.concat() == "*" {
        return ThrottledReplicas::All;
    }
    let replica = |item: &String| {
        let (partition, broker) = item.split_once(':')?;
        Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
    };
    let replicas: Vec<_> = items.iter().filter_map(replica).collect();
    if replicas.is_empty() { ThrottledReplicas::None } else { ThrottledReplicas::Some(replicas) }
}

fn compression_type(text: &str) -> Option<Compression> {
    match text {
        "uncompressed" => Some(Compression::None),
        "gzip" => Some(Compression::Gzip),
        "snappy" => Some(Compression::Snappy),
        "lz4" => Some(Compression::Lz4),
        "zstd" => Some(Compression::Zstd),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::{ConfigType, Status};

    fn overrides(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect()
    }

    #[test]
    fn defaults_match_kafka() {
        let config = TopicConfig::default();
        assert_eq!(config.cleanup_policy, CleanupPolicy { compact: false, delete: true });
        assert_eq!(config.retention_ms, 604_800_000);
        assert_eq!(config.segment_bytes, 1 << 30);
        assert_eq!(config.max_message_bytes, 1_048_588);
        assert_eq!(config.flush_messages, i64::MAX);
        assert_eq!(config.min_insync_replicas, 1);
        assert!(config.ack_needs_sync());
    }

    /// Returns a valid value for the key that differs from its default.
    fn non_default_value(def: &ConfigDef) -> &'static str {
        match (def.name, def.value_type) {
            ("compression.type", _) => "zstd",
            ("message.timestamp.type", _) => "LogAppendTime",
            ("ack.durability", _) => "synced",
            ("cleanup.policy", _) => "compact",
            ("follower.replication.throttled.replicas" | "leader.replication.throttled.replicas", _) => {
                "0:1,2:3"
            }
            ("min.cleanable.dirty.ratio", _) => "0.25",
            ("compression.gzip.level" | "compression.lz4.level" | "compression.zstd.level", _) => "5",
            (_, ConfigType::Boolean) if def.default_text() == Some("true") => "false",
            (_, ConfigType::Boolean) => "true",
            _ => "1048577",
        }
    }

    #[test]
    fn every_implemented_key_sets_its_field() {
        let defaults = TopicConfig::default();
        for def in topic_defs().filter(|def| def.status == Status::Implemented) {
            let changed = defaults.with_overrides(&overrides(&[(def.name, non_default_value(def))]));
            assert_ne!(changed, defaults, "{}", def.name);
        }
    }

    #[test]
    fn topic_overrides_broker_default_unless_invalid() {
        let static_config = [("log.retention.hours", "1"), ("message.max.bytes", "5")].into_iter().collect();
        let defaults = TopicConfig::defaults(&ConfigLayers::of_static(Arc::new(static_config)));
        assert_eq!(defaults.retention_ms, 3_600_000);
        let config =
            defaults.with_overrides(&overrides(&[("retention.ms", "7"), ("max.message.bytes", "x")]));
        assert_eq!((config.retention_ms, config.max_message_bytes), (7, 5));
    }

    #[test]
    fn auto_durability_syncs_only_with_min_isr_of_one() {
        let needs = |pairs: &[(&str, &str)]| {
            TopicConfig::default().with_overrides(&overrides(pairs)).ack_needs_sync()
        };
        assert!(needs(&[]));
        assert!(!needs(&[("min.insync.replicas", "2")]));
        assert!(needs(&[("min.insync.replicas", "2"), ("ack.durability", "synced")]));
        assert!(!needs(&[("ack.durability", "replicated")]));
    }
}
