//! Configuration of consumer groups: broker configs and group-level overrides.

use ottla_metadata::config::ConsumerGroupConfig;
use ottla_metadata::image::MetadataImage;

use super::super::config::{ConfigOverrides, GroupTimes};

/// Returns the effective timeouts and intervals of the group `group_id`.
pub(super) fn group_times(group_id: &str, config: &ConsumerGroupConfig, image: &MetadataImage) -> GroupTimes {
    let overrides = ConfigOverrides::of(group_id, image);
    GroupTimes {
        session_timeout_ms: overrides.time("consumer.session.timeout.ms", config.session_timeout_ms),
        heartbeat_interval_ms: overrides.time("consumer.heartbeat.interval.ms", config.heartbeat_interval_ms),
        assignment_interval_ms: overrides
            .time("consumer.assignment.interval.ms", config.assignment_interval_ms),
    }
}
