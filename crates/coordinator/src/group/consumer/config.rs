//! Configuration of consumer groups: broker configs and group-level overrides.

use ottla_metadata::image::MetadataImage;

use super::super::config::{ConfigOverrides, GroupTime, GroupTimes};

/// `group.consumer.migration.policy`: the allowed conversions between non-empty classic and consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both upgrade and downgrade.
    #[default]
    Bidirectional,
    /// Only from classic to consumer.
    Upgrade,
    /// Only from consumer to classic.
    Downgrade,
    /// Neither upgrade nor downgrade.
    Disabled,
}

impl MigrationPolicy {
    /// Parses a policy name, ignoring case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let named = [
            ("bidirectional", Self::Bidirectional),
            ("upgrade", Self::Upgrade),
            ("downgrade", Self::Downgrade),
            ("disabled", Self::Disabled),
        ];
        named.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, policy)| policy)
    }

    pub(super) fn is_upgrade_enabled(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(super) fn is_downgrade_enabled(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The broker's configuration of consumer groups. Each field names its broker config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// `group.consumer.session.timeout.ms` with its `min` and `max`.
    pub session_timeout: GroupTime,
    /// `group.consumer.heartbeat.interval.ms` with its `min` and `max`.
    pub heartbeat_interval: GroupTime,
    /// `group.consumer.assignment.interval.ms` with its `min` and `max`.
    pub assignment_interval: GroupTime,
    /// `group.consumer.max.size`, in members.
    pub size_max: usize,
    /// `group.consumer.assignors`: the enabled assignors, out of `uniform` and `range`. The first is the
    /// default.
    pub assignors: Vec<String>,
    /// `group.consumer.migration.policy`
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh_interval_ms: i64,
}

impl Default for ConsumerGroupConfig {
    /// Returns the defaults of Kafka 4.3.1.
    fn default() -> Self {
        Self {
            session_timeout: GroupTime { default_ms: 45_000, min_ms: 45_000, max_ms: 60_000 },
            heartbeat_interval: GroupTime { default_ms: 5_000, min_ms: 5_000, max_ms: 15_000 },
            assignment_interval: GroupTime { default_ms: 1_000, min_ms: 0, max_ms: 15_000 },
            size_max: i32::MAX as usize,
            assignors: vec!["uniform".to_owned(), "range".to_owned()],
            migration_policy: MigrationPolicy::default(),
            regex_refresh_interval_ms: 600_000,
        }
    }
}

impl ConsumerGroupConfig {
    pub(super) fn default_assignor(&self) -> &str {
        self.assignors.first().map_or(super::assignor::UNIFORM, String::as_str)
    }

    /// Returns the effective timeouts and intervals of the group `group_id`.
    pub(super) fn group_times(&self, group_id: &str, image: &MetadataImage) -> GroupTimes {
        let overrides = ConfigOverrides::of(group_id, image);
        GroupTimes {
            session_timeout_ms: overrides.time("consumer.session.timeout.ms", self.session_timeout),
            heartbeat_interval_ms: overrides.time("consumer.heartbeat.interval.ms", self.heartbeat_interval),
            assignment_interval_ms: overrides
                .time("consumer.assignment.interval.ms", self.assignment_interval),
        }
    }
}
