//! The rules for the topic configs and the feature levels of a Kafka cluster of either kind.

use std::collections::BTreeMap;

use ottla_config::problem::Problem;
use ottla_metadata::config::validate::is_true;
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion, supported_features};

use crate::import::topic_configs;

/// The reason why a tiered topic blocks the migration of a broker without remote storage.
pub const NO_REMOTE_STORAGE: &str = "the topic uses tiered storage, but a broker's file configures no remote \
     storage: set ottla.remote.storage.url to the cluster's bucket and prefix (docs/guide/tiered-storage.md)";

/// Returns `true` if this topic config enables the tiered storage of Apache Kafka.
#[must_use]
pub fn is_tiering(key: &str, value: &str) -> bool {
    key == "remote.storage.enable" && is_true(value)
}

/// Returns the problem of a value that is set on a topic, with the key as its subject. Only the import
/// of a cluster that `has_zookeeper` translates old keys.
#[must_use]
pub fn topic_config(key: &str, value: &str, has_zookeeper: bool) -> Option<Problem> {
    let is_timestamp_limit =
        key == "message.timestamp.difference.max.ms" && value.trim().parse() != Ok(i64::MAX);
    match topic_configs::check(key, value) {
        Err(reason) => Some(Problem::blocker(key, reason)),
        Ok(()) if is_timestamp_limit && !has_zookeeper => {
            let reason = "no effect: set message.timestamp.before.max.ms and message.timestamp.after.max.ms";
            Some(Problem::warning(key, reason))
        }
        Ok(()) => {
            Some(Problem::warning(key, format!("no effect: {}", topic_configs::why_ignored(key, value)?)))
        }
    }
}

/// Returns a blocker if a broker config or a topic config enables the tiered storage of Confluent Server.
#[must_use]
pub fn confluent_tiering(key: &str, value: &str) -> Option<Problem> {
    let reason = "the records in Confluent's tiered storage would not be readable: keep this cluster on it";
    let is_enabled = ["confluent.tier.feature", "confluent.tier.enable"].contains(&key) && is_true(value);
    is_enabled.then(|| Problem::blocker(key, reason))
}

/// Returns a blocker for each finalized feature level of a KRaft cluster that Ottla does not support.
#[must_use]
pub fn features(levels: &BTreeMap<String, i16>) -> Vec<Problem> {
    let supported = supported_features();
    let oldest = MetadataVersion::MINIMUM;
    let newest = MetadataVersion::LATEST_PRODUCTION;
    let mut problems = Vec::new();

    // Kafka before 3.3 has no level at all.
    let metadata_version = levels.get(METADATA_VERSION).copied().unwrap_or(0);
    if metadata_version < oldest.level() {
        let reason =
            format!("the level is below {oldest}: upgrade Kafka, and raise it with kafka-features.sh");
        problems.push(Problem::blocker(METADATA_VERSION, reason));
    }

    for (name, &level) in levels {
        let reason = match supported.get(name.as_str()) {
            Some(range) if level <= range.max => continue,
            None if level == 0 => continue,
            Some(_) if name == METADATA_VERSION => {
                format!("level {level} is above {newest}: use a newer Ottla")
            }
            Some(range) => format!("level {level} is above {}: lower it, or use a newer Ottla", range.max),
            None => "Ottla does not know the feature: disable it, or use a newer Ottla".to_owned(),
        };
        problems.push(Problem::blocker(name, reason));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_outside_of_the_supported_ranges_are_blockers() {
        for (levels, expected) in [
            (&[(METADATA_VERSION, 7), ("kraft.version", 1), ("other.version", 0)][..], &[][..]),
            (&[], &[METADATA_VERSION]),
            (&[(METADATA_VERSION, 6)], &[METADATA_VERSION]),
            (&[(METADATA_VERSION, 999), ("group.version", 9)], &["group.version", METADATA_VERSION]),
        ] {
            let found = features(&levels.iter().map(|(name, level)| ((*name).to_owned(), *level)).collect());
            assert_eq!(found.iter().map(|it| &it.subject).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn confluent_tiering_blocks_and_old_format_warns() {
        for (key, value, is_blocker) in [
            ("confluent.tier.enable", "true", Some(true)),
            ("remote.storage.enable", "true", None),
            ("message.format.version", "0.10.2", Some(false)),
            ("message.format.version", "2.8", None),
            ("segment.bytes", "1000", None),
        ] {
            assert_eq!(topic_config(key, value, true).map(|it| it.is_blocker()), is_blocker, "{key}={value}");
        }
    }

    #[test]
    fn old_timestamp_limit_is_reported_unless_the_import_translates_it() {
        let key = "message.timestamp.difference.max.ms";
        assert_eq!(
            [true, false].map(|has_zookeeper| topic_config(key, "5", has_zookeeper).is_some()),
            [false, true]
        );
    }
}
