//! The config of streams groups, as their coordinator reads it.

use ottla_coordinator::group::{GroupTime, StreamsGroupConfig};
use ottla_metadata::config::BrokerConfig;

pub(super) fn config(config: &BrokerConfig) -> StreamsGroupConfig {
    let streams_groups = &config.streams_groups;
    StreamsGroupConfig {
        session_timeout: GroupTime {
            default_ms: streams_groups.session_timeout_ms,
            min_ms: streams_groups.session_timeout_ms_min,
            max_ms: streams_groups.session_timeout_ms_max,
        },
        heartbeat_interval: GroupTime {
            default_ms: streams_groups.heartbeat_interval_ms,
            min_ms: streams_groups.heartbeat_interval_ms_min,
            max_ms: streams_groups.heartbeat_interval_ms_max,
        },
        assignment_interval: GroupTime {
            default_ms: streams_groups.assignment_interval_ms,
            min_ms: streams_groups.assignment_interval_ms_min,
            max_ms: streams_groups.assignment_interval_ms_max,
        },
        initial_rebalance_delay_ms: streams_groups.initial_rebalance_delay_ms,
        standby_replicas: streams_groups.standby_replicas,
        standby_replicas_max: streams_groups.standby_replicas_max,
        size_max: usize::try_from(streams_groups.size_max).unwrap_or(usize::MAX),
    }
}
