//! Configuration of the group coordinator, and group-level overrides.

use std::str::FromStr;

use ottla_metadata::config::{
    Bounded, BrokerConfig, ConsumerGroupConfig, GroupCoordinatorConfig, ShareGroupConfig, StreamsGroupConfig,
};
use ottla_metadata::image::{ConfigMap, ConfigResource, MetadataImage};

use crate::journal::default_batch_size_max;

/// The sections of [`BrokerConfig`] that a group coordinator reads, and the batch size limit of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfigs {
    /// Classic groups and committed offsets.
    pub groups: GroupCoordinatorConfig,
    /// Consumer groups.
    pub consumer_groups: ConsumerGroupConfig,
    /// Streams groups.
    pub streams_groups: StreamsGroupConfig,
    /// Share groups.
    pub share_groups: ShareGroupConfig,
    /// Maximum size of a batch in bytes: `max.message.bytes` of `__consumer_offsets`.
    pub batch_size_max: usize,
}

impl GroupConfigs {
    /// Copies the group sections of `config`. `batch_size_max` is in bytes.
    #[must_use]
    pub fn new(config: &BrokerConfig, batch_size_max: usize) -> Self {
        Self {
            groups: config.groups,
            consumer_groups: config.consumer_groups.clone(),
            streams_groups: config.streams_groups,
            share_groups: config.share_groups,
            batch_size_max,
        }
    }
}

impl Default for GroupConfigs {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Self {
            groups: GroupCoordinatorConfig::default(),
            consumer_groups: ConsumerGroupConfig::default(),
            streams_groups: StreamsGroupConfig::default(),
            share_groups: ShareGroupConfig::default(),
            batch_size_max: default_batch_size_max(),
        }
    }
}

/// The dynamic config of one group.
pub(super) struct ConfigOverrides<'a>(Option<&'a ConfigMap>);

impl<'a> ConfigOverrides<'a> {
    pub(super) fn of(group_id: &str, image: &'a MetadataImage) -> Self {
        Self(image.configs.get(&ConfigResource::group(group_id)))
    }

    /// Returns the value of `key`, if the group sets it to a number.
    pub(super) fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.and_then(|overrides| overrides.get(key)?.trim().parse().ok())
    }

    /// Returns the effective duration in milliseconds: the override clamped to `bounds`, or else the default.
    pub(super) fn time(&self, key: &str, bounds: Bounded) -> i32 {
        bounds.with_override(self.number(key))
    }
}

/// The effective timeouts and intervals of one consumer, streams or share group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupTimes {
    pub(super) session_timeout_ms: i32,
    pub(super) heartbeat_interval_ms: i32,
    pub(super) assignment_interval_ms: i32,
}
