//! Configuration of the group coordinator, and group-level overrides.

use ottla_metadata::image::{ConfigMap, ConfigResource, MetadataImage};

use super::consumer::ConsumerGroupConfig;
use super::share::ShareGroupConfig;
use super::streams::StreamsGroupConfig;

/// Configuration of the group coordinator. Each field names its broker config. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`, in members.
    pub size_max: usize,
    /// `offset.metadata.max.bytes`. Despite its name it counts UTF-16 code units.
    pub offset_metadata_size_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: maximum time that a response waits for its records to be committed.
    pub offsets_commit_timeout_ms: i32,
    /// Configuration of consumer groups.
    pub consumer: ConsumerGroupConfig,
    /// Configuration of streams groups.
    pub streams: StreamsGroupConfig,
    /// Configuration of share groups.
    pub share: ShareGroupConfig,
    /// Maximum size of a batch in bytes: `max.message.bytes` of `__consumer_offsets`.
    pub batch_size_max: usize,
}

impl Default for GroupConfig {
    /// Returns the defaults of Kafka 4.3.1.
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            size_max: i32::MAX as usize,
            offset_metadata_size_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            offsets_commit_timeout_ms: 5_000,
            consumer: ConsumerGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
            share: ShareGroupConfig::default(),
            batch_size_max: 1_048_588,
        }
    }
}

/// The default and bounds of a duration that a group config may override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTime {
    /// The value for groups without an override, in milliseconds.
    pub default_ms: i32,
    /// The lower bound of an override, in milliseconds.
    pub min_ms: i32,
    /// The upper bound of an override, in milliseconds.
    pub max_ms: i32,
}

/// The dynamic config of one group.
pub(super) struct ConfigOverrides<'a>(Option<&'a ConfigMap>);

impl<'a> ConfigOverrides<'a> {
    pub(super) fn of(group_id: &str, image: &'a MetadataImage) -> Self {
        Self(image.configs.get(&ConfigResource::group(group_id)))
    }

    /// Returns the value of `key`, if the group sets it to a number.
    pub(super) fn number(&self, key: &str) -> Option<i32> {
        self.0.and_then(|overrides| overrides.get(key)?.trim().parse().ok())
    }

    /// Returns the effective duration in milliseconds. An override that is out of range, because the bounds
    /// have changed since it was set, is clamped.
    /// Source: Kafka `GroupConfig.evaluate`.
    pub(super) fn time(&self, key: &str, time: GroupTime) -> i32 {
        // `clamp` would panic if the bounds were out of order, and nothing guarantees their order.
        self.number(key).map_or(time.default_ms, |ms| ms.max(time.min_ms).min(time.max_ms))
    }
}

/// The effective timeouts and intervals of one consumer, streams or share group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupTimes {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    pub(super) assignment_interval_ms: i32,
}
