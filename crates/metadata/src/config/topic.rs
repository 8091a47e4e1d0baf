//! Typed topic configs, as used by logs and partitions.

use super::mirrors::MirrorState;
use super::schemas::{STRATEGIES, SubjectStrategy, ValidationLevel};
use super::tables::{Resume, TableMode};
use ottla_protocol::mirror::CleanupRules;
use ottla_protocol::record::{Compression, TimestampType};
use ottla_protocol::types::{BrokerId, CleanupPolicy};

use super::section::FromValue;
use super::{ConfigDef, ConfigLayers, ConfigValue, NumberSet, topic_def};
use crate::image::ConfigMap;

/// The durability guarantee for a record acknowledged with acks=all (`ack.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckDurability {
    /// `Synced` or `Replicated`, depending on the replicas (docs/design/durability.md#acknowledgements).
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

/// Declares [`TopicConfig`]: each field with its row in the config table, on one line. The types implement
/// [`FromValue`].
macro_rules! topic_config {
    ($($(#[$doc:meta])* $field:ident: $type:ty = $row:ident($key:literal $($column:tt)*);)*) => {
        /// The resolved configs of one topic. Fields are named after their keys; sizes are in bytes.
        #[derive(Clone, Debug, PartialEq)]
        pub struct TopicConfig {$(
            #[doc = concat!("`", $key, "`.")]
            $(#[$doc])*
            pub $field: $type,
        )*}

        impl TopicConfig {
            pub(super) const KEYS: &[ConfigDef] = {
                use super::table::*;
                &[$($row($key $($column)*)),*]
            };

            /// Resolves the configs of a topic without overrides on this broker.
            #[must_use]
            pub fn defaults(layers: &ConfigLayers) -> Self {
                Self { $($field: default_of(layers, $key)),* }
            }

            fn set(&mut self, key: &str, value: ConfigValue) {
                match key {
                    $($key => self.$field = convert(key, value),)*
                    _ => {}
                }
            }
        }
    };
}

topic_config! {
    ack_durability: AckDurability = key("ack.durability", String, Text("auto"), OneOf(DURABILITY), OnResource, "durability of a record acknowledged with acks=all: synced = fdatasync on every in-sync replica, replicated = in the page cache of every in-sync replica, auto = synced if min.insync.replicas is 1 or ELR is disabled, otherwise replicated", Implemented);
    cleanup_policy: CleanupPolicy = key("cleanup.policy", List, Text("delete"), ListOf(AllowEmpty, &["compact", "delete"]), OnResource, "delete, compact, both, or empty list (keep all)", Implemented);
    compression_gzip_level: i32 = key("compression.gzip.level", Int, Text("-1"), BetweenOr(1.0, 9.0, -1.0), OnResource, "gzip level when recompressing; -1 default", Implemented);
    compression_lz4_level: i32 = key("compression.lz4.level", Int, Text("9"), Between(1.0, 17.0), OnResource, "lz4 level", Implemented);
    /// `None` keeps the producer's codec.
    compression_type: Option<Compression> = key("compression.type", String, Text("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), OnResource, "default codec of stored batches; producer = keep", Implemented);
    compression_zstd_level: i32 = key("compression.zstd.level", Int, Text("3"), Between(-131072.0, 22.0), OnResource, "zstd level", Implemented);
    confluent_key_schema_validation: bool = key("confluent.key.schema.validation", Boolean, Text("false"), Any, OnResource, "Confluent's name for ottla.key.schema.validation=id", Implemented);
    confluent_key_subject_name_strategy: SubjectStrategy = key("confluent.key.subject.name.strategy", String, Text(STRATEGIES[0]), OneOf(STRATEGIES), OnResource, "the subjects with which keys are validated and decoded", Implemented);
    confluent_value_schema_validation: bool = key("confluent.value.schema.validation", Boolean, Text("false"), Any, OnResource, "Confluent's name for ottla.value.schema.validation=id", Implemented);
    confluent_value_subject_name_strategy: SubjectStrategy = key("confluent.value.subject.name.strategy", String, Text(STRATEGIES[0]), OneOf(STRATEGIES), OnResource, "the subjects with which values are validated and decoded, also for a table", Implemented);
    delete_retention_ms: i64 = key("delete.retention.ms", Long, Text("86400000"), AtLeast(0.0), OnResource, "retention time of tombstones and transaction markers in a compacted log", Implemented);
    errors_deadletterqueue_group_enable: bool = key("errors.deadletterqueue.group.enable", Boolean, Text("false"), Any, OnResource, "allow share groups to use this topic as their dead-letter topic", Implemented);
    file_delete_delay_ms: i64 = key("file.delete.delay.ms", Long, Text("60000"), AtLeast(0.0), OnResource, "delay between renaming a file to .deleted and deleting it", Implemented);
    flush_messages: i64 = key("flush.messages", Long, Text("9223372036854775807"), AtLeast(1.0), OnResource, "fsync after this many messages", Implemented);
    flush_ms: i64 = key("flush.ms", Long, Text("9223372036854775807"), AtLeast(0.0), OnResource, "maximum time for which a record stays unflushed", Implemented);
    follower_replication_throttled_replicas: ThrottledReplicas = key("follower.replication.throttled.replicas", List, Text(""), ThrottledReplicas, OnResource, "replicas throttled on the follower side; * = all", Implemented);
    index_interval_bytes: i32 = key("index.interval.bytes", Int, Text("4096"), AtLeast(0.0), OnResource, "bytes between index entries", Implemented);
    leader_replication_throttled_replicas: ThrottledReplicas = key("leader.replication.throttled.replicas", List, Text(""), ThrottledReplicas, OnResource, "replicas throttled on the leader side; * = all", Implemented);
    local_retention_bytes: i64 = key("local.retention.bytes", Long, Text("-2"), AtLeast(-2.0), OnResource, "maximum local size when tiered; -2 = use retention.bytes", Implemented);
    local_retention_ms: i64 = key("local.retention.ms", Long, Text("-2"), AtLeast(-2.0), OnResource, "local retention time when tiered; -2 = use retention.ms", Implemented);
    max_compaction_lag_ms: i64 = key("max.compaction.lag.ms", Long, Text("9223372036854775807"), AtLeast(1.0), OnResource, "roll the active segment and compact it once its first record is this old", Implemented);
    max_decompressed_message_bytes: i32 = key("max.decompressed.message.bytes", Int, Text("2147483639"), Between(1.0, 2147483639.0), OnResource, "maximum size of one record of a compressed batch that is produced", Implemented);
    max_message_bytes: i32 = key("max.message.bytes", Int, Text("1048588"), AtLeast(0.0), OnResource, "maximum batch size", Implemented);
    message_timestamp_after_max_ms: i64 = key("message.timestamp.after.max.ms", Long, Text("3600000"), AtLeast(0.0), OnResource, "maximum time by which a record's timestamp may be later than the broker's clock", Implemented);
    message_timestamp_before_max_ms: i64 = key("message.timestamp.before.max.ms", Long, Text("9223372036854775807"), AtLeast(0.0), OnResource, "maximum time by which a record's timestamp may be earlier than the broker's clock", Implemented);
    message_timestamp_type: TimestampType = key("message.timestamp.type", String, Text("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), OnResource, "CreateTime or LogAppendTime", Implemented);
    min_cleanable_dirty_ratio: f64 = key("min.cleanable.dirty.ratio", Double, Text("0.5"), Between(0.0, 1.0), OnResource, "minimum fraction of uncompacted bytes at which a log is compacted", Implemented);
    min_compaction_lag_ms: i64 = key("min.compaction.lag.ms", Long, Text("0"), AtLeast(0.0), OnResource, "records younger than this stay uncompacted", Implemented);
    min_insync_replicas: i32 = key("min.insync.replicas", Int, Text("1"), AtLeast(1.0), OnResource, "minimum ISR size for acks=all writes (with ELR enabled, the broker default is cluster-wide only)", Implemented);
    pinned_partitions: NumberSet = key("ottla.balancer.pinned.partitions", List, Text(""), Numbers, OnResource, "partitions that the balancer leaves alone; while it is enabled, a manual assignment adds its partition", Implemented);
    conditional_append_enable: bool = key("ottla.conditional.append.enable", Boolean, Text("false"), Any, OnResource, "reject records whose header ottla-expected-offset or ottla-key-unchanged-since does not hold", Implemented);
    delay_default_ms: i64 = key("ottla.delay.default.ms", Long, Text("0"), AtLeast(0.0), OnResource, "delay of the records of a delay topic that have no header ottla-deliver-at or ottla-delay-ms", Implemented);
    delay_max_ms: i64 = key("ottla.delay.max.ms", Long, Text("604800000"), AtLeast(1000.0), OnResource, "maximum time from the append of a record to a delay topic until it is due", Implemented);
    delay_paused: bool = key("ottla.delay.paused", Boolean, Text("false"), Any, OnResource, "a delay topic accepts records, but releases none; set it at the source of a mirror before a move", Implemented);
    delay_retention_ms: i64 = key("ottla.delay.retention.ms", Long, Text("300000"), AtLeast(0.0), OnResource, "minimum time for which a delay topic keeps a released record, so that a producer's retry is recognized; at least the producers' delivery.timeout.ms", Implemented);
    delay_source: Vec<String> = key("ottla.delay.source", List, Text(""), ListOf(AllowEmpty, &[]), OnResource, "delay topics whose records this topic accepts", Implemented);
    /// It is empty unless this is a delay topic.
    delay_target: String = key("ottla.delay.target", String, Text(""), Any, OnResource, "makes this a delay topic, whose records are moved to the named topic when they are due", Implemented);
    delete_protection: bool = key("ottla.delete.protection", Boolean, Text("false"), Any, OnResource, "reject the deletion of the topic or its records, a shorter retention and another cleanup.policy; only an explicit false lifts it, with ALTER on the cluster", Implemented);
    flow_user: String = internal("ottla.flow.user", String, Text(""), Any, OnResource, "the user whose rights and quota the releases of a delay topic or the writes of a table use; set by the controller", Implemented);
    iceberg_await_schemas: bool = key("ottla.iceberg.await.schemas", Boolean, Text("true"), Any, OnResource, "while a mirror writes the topic, its table waits for a schema that the registry lacks; with false, such a record becomes an error row", Implemented);
    iceberg_commit_interval_ms: i64 = key("ottla.iceberg.commit.interval.ms", Long, Text("300000"), Between(100.0, 86400000.0), OnResource, "time between two commits of the topic's table; a shorter one gives newer rows, in smaller files", Implemented);
    iceberg_mode: TableMode = key("ottla.iceberg.mode", String, Text("off"), OneOf(&TableMode::NAMES), OnResource, "copies the topic to an Iceberg table: schema = a value that names a registered schema becomes its columns, json = keys, values and headers become text, bytes = nothing is decoded", Implemented);
    iceberg_resume: Resume = key("ottla.iceberg.resume", String, Text(""), Any, OnResource, "set by `ottla table resume`, so that a stopped table continues once", Implemented);
    iceberg_snapshot_count: i32 = key("ottla.iceberg.snapshot.count", Int, Text("100"), Between(2.0, 2000.0), OnResource, "number of snapshots that the topic's table keeps; they must span the longest compaction by another engine", Implemented);
    iceberg_memo: String = internal("ottla.iceberg.memo", String, Text(""), Any, OnResource, "the id and the mode of the topic's table, the leader epochs that it has reached, and whether the log was found truncated below it; set by the nodes", Implemented);
    key_schema_validation: ValidationLevel = key("ottla.key.schema.validation", String, Text("none"), OneOf(&["none", "id", "payload"]), OnResource, "id = reject keys that name no registered schema of their subject; payload = also those that do not match it", Implemented);
    mirror_attempt: i64 = key("ottla.mirror.attempt", Long, Text("0"), AtLeast(0.0), OnResource, "changed by `ottla mirror resume`, so that failed partitions try again", Implemented);
    mirror_exclusions: String = internal("ottla.mirror.exclusions", String, Text(""), Any, OnResource, "digest of the exclusions under which a mirror has created this copy; set by the nodes", Implemented);
    mirror_followed: String = internal("ottla.mirror.followed", String, Text(""), Any, OnResource, "the configs that a mirror has written, and so may change; set by the nodes", Implemented);
    mirror_link_scope: String = internal("ottla.mirror.link.scope", String, Text(""), Any, OnResource, "the mirror whose dead-letter links apply to this promoted topic; set by the nodes", Implemented);
    /// It is empty unless this is a mirror topic.
    mirror_name: String = key("ottla.mirror.name", String, Text(""), Any, OnResource, "the mirror of which this topic is a read-only copy; set by the nodes", Implemented);
    mirror_protected: bool = internal("ottla.mirror.protected", Boolean, Text("false"), Any, OnResource, "whether the source of this copy has ottla.delete.protection, which the promotion then sets", Implemented);
    mirror_skip_gap: bool = key("ottla.mirror.skip.gap", Boolean, Text("false"), Any, OnResource, "set by `ottla mirror resume --skip-gap`: failed partitions continue without the records that their source no longer has", Implemented);
    mirror_source: String = key("ottla.mirror.source", String, Text(""), Any, OnResource, "ids of the source cluster and of the topic there; set by the nodes", Implemented);
    mirror_state: MirrorState = key("ottla.mirror.state", String, Text("mirroring"), OneOf(&MirrorState::NAMES), OnResource, "state of a mirror topic; set by `ottla mirror pause`, `resume` and `promote`", Implemented);
    move_keys_up_to_partitions: i32 = key("ottla.move.keys.up.to.partitions", Int, Text("0"), AtLeast(0.0), OnResource, "number of partitions to which the topic may grow although it has conditions, delays or per-key order; deleted when it has that many", Implemented);
    queue_jobs: bool = internal("ottla.queue.jobs", Boolean, Text("false"), Any, OnResource, "whether the topic has the jobs of a queue whose names do not show that; set by ottla queue create", Implemented);
    value_schema_validation: ValidationLevel = key("ottla.value.schema.validation", String, Text("none"), OneOf(&["none", "id", "payload"]), OnResource, "id = reject values that name no registered schema of their subject; payload = also those that do not match it", Implemented);
    preallocate: bool = key("preallocate", Boolean, Text("false"), Any, OnResource, "allocate segment file up front", NotYet(PREALLOCATE));
    remote_copy_lag_bytes: i64 = key("remote.copy.lag.bytes", Long, Text("-1"), AtLeast(-1.0), OnResource, "size of newer local data after which a segment is copied to remote storage; -1 = the local retention size", Implemented);
    remote_copy_lag_ms: i64 = key("remote.copy.lag.ms", Long, Text("0"), AtLeast(-1.0), OnResource, "age at which a segment is copied to remote storage; -1 = the local retention time", Implemented);
    remote_log_copy_disable: bool = key("remote.log.copy.disable", Boolean, Text("false"), Any, OnResource, "stop copying segments to remote storage but keep reading from it", Implemented);
    remote_log_delete_on_disable: bool = key("remote.log.delete.on.disable", Boolean, Text("false"), Any, OnResource, "drop remote data when remote.storage.enable is set false", Implemented);
    remote_storage_enable: bool = key("remote.storage.enable", Boolean, Text("false"), Any, OnResource, "tiered storage on the topic", Implemented);
    retention_bytes: i64 = key("retention.bytes", Long, Text("-1"), Any, OnResource, "maximum size per partition under the delete policy; -1 = unlimited", Implemented);
    retention_ms: i64 = key("retention.ms", Long, Text("604800000"), AtLeast(-1.0), OnResource, "maximum age of records under the delete policy; -1 = unlimited", Implemented);
    segment_bytes: i32 = key("segment.bytes", Int, Text("1073741824"), AtLeast(1048576.0), OnResource, "size at which a segment is rolled", Implemented);
    segment_index_bytes: i32 = key("segment.index.bytes", Int, Text("10485760"), AtLeast(4.0), OnResource, "index file size (pre-allocated)", Implemented);
    segment_jitter_ms: i64 = key("segment.jitter.ms", Long, Text("0"), AtLeast(0.0), OnResource, "maximum random jitter subtracted from segment.ms", Implemented);
    segment_ms: i64 = key("segment.ms", Long, Text("604800000"), AtLeast(1.0), OnResource, "age at which a segment is rolled", Implemented);
    unclean_leader_election_enable: bool = key("unclean.leader.election.enable", Boolean, Text("false"), Any, OnResource, "allow electing a leader outside the ISR, which may lose data", Implemented);
}

impl TopicConfig {
    /// Returns these configs with the topic's `overrides` applied. Invalid values are ignored, except for an
    /// [old segment size](Self::old_segment_bytes).
    #[must_use]
    pub fn with_overrides(&self, overrides: &ConfigMap) -> Self {
        let mut config = self.clone();
        for (key, text) in overrides {
            if let Some(value) = topic_def(key).and_then(|def| def.parse(text).ok()) {
                let field_key = if &**key == "internal.segment.bytes" { "segment.bytes" } else { key };
                config.set(field_key, value);
            }
        }

        // The validator has rejected a size below 1 MiB, but a topic that already has one keeps it.
        if let Some(size) = overrides.get("segment.bytes").and_then(|text| Self::old_segment_bytes(text)) {
            config.segment_bytes = size;
        }

        config
    }

    /// Returns the configs that decide which records are deleted.
    #[must_use]
    pub const fn cleanup_rules(&self) -> CleanupRules {
        CleanupRules {
            policy: self.cleanup_policy,
            retention_ms: self.retention_ms,
            retention_bytes: self.retention_bytes,
            delete_retention_ms: self.delete_retention_ms,
            min_compaction_lag_ms: self.min_compaction_lag_ms,
        }
    }

    /// Parses a segment size in bytes that Kafka 3.9 accepts, but that is below the current minimum of 1 MiB.
    /// Returns `None` for any other text. A request cannot set such a size, but a topic that has one keeps
    /// it.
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
}

impl Default for TopicConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Self::defaults(&ConfigLayers::default())
    }
}

/// Returns the broker's default for the topic key if it is valid, or else the key's own.
fn default_of<T: FromValue>(layers: &ConfigLayers, key: &str) -> T {
    let def = topic_def(key).expect("the macro declares the key");
    let parse = |text: &str| def.parse(text).ok();

    let broker_default = layers.topic_default(def).value.as_deref().and_then(parse);
    let value = broker_default.or_else(|| parse(def.default_text()?));
    convert(key, value.unwrap_or_else(|| panic!("{key} has no valid default")))
}

fn convert<T: FromValue>(key: &str, value: ConfigValue) -> T {
    T::from_value(value).unwrap_or_else(|| panic!("{key} does not have the type of its field"))
}

impl FromValue for AckDurability {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(match String::from_value(value)?.as_str() {
            "replicated" => Self::Replicated,
            "synced" => Self::Synced,
            _ => Self::Auto,
        })
    }
}

impl FromValue for CleanupPolicy {
    fn from_value(value: ConfigValue) -> Option<Self> {
        let items = Vec::from_value(value)?;
        let has = |policy: &str| items.iter().any(|item| item == policy);
        Some(Self { compact: has("compact"), delete: has("delete") })
    }
}

impl FromValue for NumberSet {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(Self::parse(Vec::<String>::from_value(value)?))
    }
}

impl FromValue for ThrottledReplicas {
    fn from_value(value: ConfigValue) -> Option<Self> {
        let items = Vec::from_value(value)?;
        if items.concat() == "*" {
            return Some(Self::All);
        }

        let replica = |item: &String| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, BrokerId(broker.parse().ok()?)))
        };
        let replicas: Vec<_> = items.iter().filter_map(replica).collect();
        Some(if replicas.is_empty() { Self::None } else { Self::Some(replicas) })
    }
}

impl FromValue for TimestampType {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(Self::from_name(&String::from_value(value)?).unwrap_or_default())
    }
}

impl FromValue for Option<Compression> {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(match String::from_value(value)?.as_str() {
            "uncompressed" => Some(Compression::None),
            "gzip" => Some(Compression::Gzip),
            "snappy" => Some(Compression::Snappy),
            "lz4" => Some(Compression::Lz4),
            "zstd" => Some(Compression::Zstd),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::{ConfigType, Status, topic_defs};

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
            ("confluent.key.subject.name.strategy" | "confluent.value.subject.name.strategy", _) => {
                STRATEGIES[1]
            }
            ("ottla.key.schema.validation" | "ottla.value.schema.validation", _) => "id",
            ("ottla.mirror.state", _) => "paused",
            ("ottla.iceberg.mode", _) => "json",
            ("ottla.iceberg.snapshot.count", _) => "5",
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
