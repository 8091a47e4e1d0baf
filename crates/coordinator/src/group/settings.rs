//! Settings that a group may have of its own, within bounds of the broker.

use ottla_metadata::image::{ConfigMap, ConfigResource, MetadataImage};

/// A time in milliseconds that a group may set for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTime {
    /// What holds for groups that do not set it.
    pub default_ms: i32,
    /// The least that a group gets.
    pub min_ms: i32,
    /// The most that a group gets.
    pub max_ms: i32,
}

/// What a group has set for itself.
pub(super) struct OwnSettings<'a>(Option<&'a ConfigMap>);

impl<'a> OwnSettings<'a> {
    pub(super) fn of(group_id: &str, image: &'a MetadataImage) -> Self {
        Self(image.configs.get(&ConfigResource::group(group_id)))
    }

    /// A number, if the group has set it.
    pub(super) fn number(&self, key: &str) -> Option<i32> {
        self.0.and_then(|own| own.get(key)?.trim().parse().ok())
    }

    /// The time that holds for the group, in milliseconds. A value out of bounds, from when they were others, counts as the bound.
    /// Source: Kafka `GroupConfig.evaluate`.
    pub(super) fn time(&self, key: &str, time: GroupTime) -> i32 {
        // Not `clamp`: nothing says that the bounds are in order.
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
