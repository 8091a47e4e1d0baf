//! Configuration of share groups: broker configs and group-level overrides.

use ottla_metadata::image::MetadataImage;

use super::super::config::{ConfigOverrides, GroupTime, GroupTimes};

/// The broker's configuration of share groups. Each field names its broker config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.session.timeout.ms` with its `min` and `max`.
    pub session_timeout: GroupTime,
    /// `group.share.heartbeat.interval.ms` with its `min` and `max`.
    pub heartbeat_interval: GroupTime,
    /// `group.share.assignment.interval.ms` with its `min` and `max`.
    pub assignment_interval: GroupTime,
    /// `group.share.max.size`, in members.
    pub size_max: usize,
    /// `group.share.initialize.retry.interval.ms`
    pub initialize_retry_interval_ms: i64,
}

impl Default for ShareGroupConfig {
    /// Returns the defaults of Kafka 4.3.1.
    fn default() -> Self {
        Self {
            session_timeout: GroupTime { default_ms: 45_000, min_ms: 45_000, max_ms: 60_000 },
            heartbeat_interval: GroupTime { default_ms: 5_000, min_ms: 5_000, max_ms: 15_000 },
            assignment_interval: GroupTime { default_ms: 1_000, min_ms: 0, max_ms: 15_000 },
            size_max: 200,
            initialize_retry_interval_ms: 30_000,
        }
    }
}

impl ShareGroupConfig {
    /// Returns the effective timeouts and intervals of the group `group_id`.
    pub(super) fn group_times(&self, group_id: &str, image: &MetadataImage) -> GroupTimes {
        let overrides = ConfigOverrides::of(group_id, image);
        GroupTimes {
            session_timeout_ms: overrides.time("share.session.timeout.ms", self.session_timeout),
            heartbeat_interval_ms: overrides.time("share.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_interval_ms: overrides.time("share.assignment.interval.ms", self.assignment_interval),
        }
    }
}
