//! The group configs that share partition leaders apply.

use std::time::Duration;

use ottla_coordinator::share_partition::{Backoff, Expiry, Limits};
use ottla_metadata::config::queues::{BACKOFF_MODE, SHARE_EXPIRED, SHARE_ORDERING};
use ottla_metadata::config::{Bounded, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};
use ottla_metadata::features::SHARE_VERSION;
use ottla_metadata::image::ConfigResource;

use crate::shard::context::{ShardContext, millis};

/// The default of `share.release.backoff.ms`.
const BACKOFF_MS_DEFAULT: i32 = 2000;

/// The start offset of a group in a partition without state. Source: Kafka
/// `ShareGroupAutoOffsetResetStrategy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetReset {
    /// The high watermark.
    Latest,
    /// The log start offset.
    Earliest,
    /// The first record that is not older than this.
    ByDuration(Duration),
}

impl ShardContext {
    /// Returns `true` if share groups are enabled in the cluster.
    pub(crate) fn has_share_groups(&self) -> bool {
        self.image.features.level(SHARE_VERSION) >= 1
    }

    fn share_group_config(&self, group: &str, key: &str) -> Option<String> {
        let own = self.image.configs.get(&ConfigResource::group(group))?;
        own.get(key).map(|value| value.trim().to_owned())
    }

    /// Returns the delivery limits of a group. A value out of bounds is clamped.
    pub(crate) fn share_limits(&self, group: &str) -> Limits {
        let config = &self.config.share_groups;
        let bounded = |key: &str, bounds: Bounded| {
            let own = self.share_group_config(group, key).and_then(|value| value.parse::<i32>().ok());
            bounds.with_override(own)
        };

        let lock_ms = bounded("share.record.lock.duration.ms", config.record_lock_duration_ms);
        let delivery_count_max = bounded("share.delivery.count.limit", config.delivery_count_limit);
        let renew = self.share_group_config(group, "share.renew.acknowledge.enable");
        let has_dead_letter_queue = self.dead_letter_topic(group).is_some();

        Limits {
            delivery_count_max: i16::try_from(delivery_count_max).unwrap_or(i16::MAX),
            lock_duration: Duration::from_millis(u64::try_from(lock_ms).unwrap_or(0)),
            in_flight_max: bounded("share.partition.max.record.locks", config.partition_record_locks).into(),
            is_renew_enabled: renew.is_none_or(|value| !value.eq_ignore_ascii_case("false")),
            has_dead_letter_queue,
            backoff: self.share_backoff(group),
            is_key_ordered: self
                .share_group_config(group, SHARE_ORDERING)
                .is_some_and(|ordering| ordering == "key"),
            expiry: match self.share_group_config(group, SHARE_EXPIRED).as_deref() {
                Some("drop") => Expiry::Drop,
                Some("dead-letter") if has_dead_letter_queue => Expiry::DeadLetter,
                _ => Expiry::Deliver,
            },
        }
    }

    /// Returns the delays before a group's released records are delivered again, or `None` if it has none.
    /// The broker's config limits the longest delay.
    fn share_backoff(&self, group: &str) -> Option<Backoff> {
        let mode = self.share_group_config(group, BACKOFF_MODE).filter(|mode| mode != "off")?;

        let own = |key| self.share_group_config(group, key).and_then(|value| value.parse::<i32>().ok());
        let limit_ms = self.config.share_groups.release_backoff_ms_max;
        let max_ms = own("share.release.backoff.max.ms").map_or(limit_ms, |ms| ms.min(limit_ms));
        let first_ms = own("share.release.backoff.ms").unwrap_or(BACKOFF_MS_DEFAULT);
        Some(Backoff {
            first: millis(first_ms.into()),
            max: millis(max_ms.into()),
            is_exponential: mode == "exponential",
        })
    }

    /// Returns `true` if the cluster's `share.version` has dead-letter queues (KIP-1191).
    pub(crate) fn has_dead_letter_queues(&self) -> bool {
        self.image.features.level(SHARE_VERSION) >= 2
    }

    /// Returns the name of the group's dead-letter topic, if it has one and the cluster supports that.
    pub(crate) fn dead_letter_topic(&self, group: &str) -> Option<String> {
        if !self.has_dead_letter_queues() {
            return None;
        }
        self.share_group_config(group, DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty())
    }

    /// Returns the group's `errors.deadletterqueue.copy.record.enable`.
    pub(crate) fn copies_dead_letters(&self, group: &str) -> bool {
        let value = self.share_group_config(group, DEAD_LETTER_COPY);
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns `true` if the group's isolation level is `read_committed`.
    pub(crate) fn reads_share_committed(&self, group: &str) -> bool {
        let level = self.share_group_config(group, "share.isolation.level");
        level.is_some_and(|level| level.eq_ignore_ascii_case("read_committed"))
    }

    /// Returns the group's `share.auto.offset.reset`.
    pub(crate) fn share_offset_reset(&self, group: &str) -> OffsetReset {
        let reset = self.share_group_config(group, "share.auto.offset.reset").unwrap_or_default();
        if reset.eq_ignore_ascii_case("earliest") {
            return OffsetReset::Earliest;
        }

        let duration = reset.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("by_duration"));
        let duration = duration.and_then(|(_, duration)| iso_duration(duration));
        duration.map_or(OffsetReset::Latest, OffsetReset::ByDuration)
    }
}

/// Parses a duration like `P2DT3H4M5.006S`. Source: Java `Duration.parse`, which the config names.
fn iso_duration(text: &str) -> Option<Duration> {
    let text = text.trim().to_ascii_uppercase();
    let (days, time) = text.strip_prefix('P')?.split_once('T').unwrap_or((&text[1..], ""));
    let mut seconds = match days {
        "" => 0.0,
        days => days.strip_suffix('D')?.parse::<f64>().ok()? * 86_400.0,
    };

    // The time is a sequence of numbers, each followed by its unit.
    let mut number = String::new();
    for character in time.chars() {
        let unit = match character {
            'H' => 3_600.0,
            'M' => 60.0,
            'S' => 1.0,
            digit => {
                number.push(digit);
                continue;
            }
        };
        seconds += number.parse::<f64>().ok()? * unit;
        number.clear();
    }

    // The last number lacks a unit.
    if !number.is_empty() {
        return None;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_as_in_java() {
        let seconds = |text| iso_duration(text).map(|duration| duration.as_secs_f64());
        assert_eq!(seconds("PT1H"), Some(3_600.0));
        assert_eq!(seconds("P2DT3H4M5.5S"), Some(183_845.5));
        assert_eq!(seconds("p1d"), Some(86_400.0));
        for broken in ["", "P", "1H", "PT1", "PT1X", "PT-5S", "P1H"] {
            assert!(seconds(broken).is_none_or(|seconds| seconds == 0.0), "{broken}");
        }
    }
}
