//! Configuration of streams groups: broker configs and group-level overrides.

use ottla_metadata::config::StreamsGroupConfig;
use ottla_metadata::image::MetadataImage;

use super::super::config::{ConfigOverrides, GroupTimes};
use crate::messages::StreamsAssignmentConfig;

/// Key of the number of standby replicas in the stored assignment configs.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// The effective configuration of one streams group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EffectiveConfig {
    pub(super) times: GroupTimes,
    pub(super) initial_rebalance_delay_ms: i32,
    /// Number of standby tasks for each stateful task.
    pub(super) standby_replicas: i32,
    /// Interval at which members report their task offsets.
    pub(super) task_offset_interval_ms: i32,
    /// Maximum lag, in offsets, at which a member considers the state of a task caught up.
    pub(super) acceptable_recovery_lag: i64,
}

impl EffectiveConfig {
    /// Returns the effective configuration of the group `group_id`.
    pub(super) fn of(group_id: &str, config: &StreamsGroupConfig, image: &MetadataImage) -> Self {
        let overrides = ConfigOverrides::of(group_id, image);
        let standby_replicas: Option<i32> = overrides.number("streams.num.standby.replicas");
        Self {
            times: GroupTimes {
                session_timeout_ms: overrides.time("streams.session.timeout.ms", config.session_timeout_ms),
                heartbeat_interval_ms: overrides
                    .time("streams.heartbeat.interval.ms", config.heartbeat_interval_ms),
                assignment_interval_ms: overrides
                    .time("streams.assignment.interval.ms", config.assignment_interval_ms),
            },
            initial_rebalance_delay_ms: overrides
                .number("streams.initial.rebalance.delay.ms")
                .unwrap_or(config.initial_rebalance_delay_ms),
            standby_replicas: standby_replicas
                .map_or(config.standby_replicas, |count| count.min(config.standby_replicas_max)),
            task_offset_interval_ms: overrides
                .time("streams.task.offset.interval.ms", config.task_offset_interval_ms),
            acceptable_recovery_lag: overrides
                .number("streams.acceptable.recovery.lag")
                .unwrap_or(config.acceptable_recovery_lag),
        }
    }

    /// Returns the configs that affect the assignment, as stored with the group epoch.
    pub(super) fn assignment_configs(&self) -> Vec<StreamsAssignmentConfig> {
        let key = STANDBY_REPLICAS.to_owned();
        let value = self.standby_replicas.to_string();
        vec![StreamsAssignmentConfig { key, value }]
    }
}

/// Returns the number of standby replicas in the stored assignment configs.
pub(super) fn standby_replicas(configs: Option<&[StreamsAssignmentConfig]>) -> usize {
    let config = configs.into_iter().flatten().find(|config| config.key == STANDBY_REPLICAS);
    config.and_then(|config| config.value.parse().ok()).unwrap_or(0)
}
