//! Rules that span several broker keys.
//!
//! Source: Kafka `KafkaConfig.validateValues`, `GroupCoordinatorConfig`, `ShareGroupConfig`,
//! `DynamicThreadPool`, `DynamicLogConfig`, `LogCleaner.validateReconfiguration`.

use super::groups::{GROUP_BOUNDS, group_int};
use super::{Configs, TopicValues, local_limit};
use crate::config::table::GROUP_SYNONYMS;
use crate::config::{ConfigLayers, ConfigValue, broker_def, topic_defs};
use crate::policy::Policies;

/// The only replica selector that Kafka ships.
const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The only topology description plug-in that Kafka ships.
const IN_MEMORY_DESCRIPTIONS: &str = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin";

/// Thread counts that one dynamic update may at most halve or double.
const THREAD_COUNTS: [&str; 10] = [
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
];

/// Returns a message for each violated rule that makes a setting unusable. These errors fail startup.
#[must_use]
pub fn broker_errors(layers: &ConfigLayers) -> Vec<String> {
    let keys = Keys(layers);
    let mut errors = Policies::of(layers).into_errors();

    for def in topic_defs() {
        let default = layers.topic_default(def);
        if let Some(Err(error)) = default.value.map(|value| def.parse(&value)) {
            errors.push(format!("{} is not a valid default for topics: {error}", default.name));
        }
    }

    let topic = TopicValues { configs: &Configs::new(), layers };
    if topic.long("retention.ms") == 0 {
        errors.push("log.retention.ms must be unlimited (-1) or, greater than or equal to 1".into());
    }
    if topic.long("min.compaction.lag.ms") > topic.long("max.compaction.lag.ms") {
        errors.push(
            "log.cleaner.min.compaction.lag.ms must not exceed log.cleaner.max.compaction.lag.ms".into(),
        );
    }

    let overrides = keys.text("max.connections.per.ip.overrides");
    if keys.number("max.connections.per.ip") == 0 && overrides.is_empty() {
        errors.push(
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set."
                .into(),
        );
    }
    if !overrides.split(',').map(str::trim).all(|item| item.is_empty() || is_connection_override(item)) {
        errors.push("max.connections.per.ip.overrides must be a list of host:count items".into());
    }

    for key in ["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"] {
        if !(0..=4).contains(&keys.number(key)) {
            errors.push(format!("{key} must be a codec id from 0 to 4"));
        }
    }

    if !keys.list("group.coordinator.rebalance.protocols").iter().any(|protocol| protocol == "classic") {
        errors.push("group.coordinator.rebalance.protocols must contain classic".into());
    }
    if keys.list("group.consumer.assignors").iter().any(|name| assignor_name(name).is_none()) {
        errors.push(
            "group.consumer.assignors may contain only uniform and range: Java classes cannot be loaded"
                .into(),
        );
    }

    let plugin_key = "group.streams.topology.description.plugin.class";
    if !["", IN_MEMORY_DESCRIPTIONS].contains(&keys.text(plugin_key).as_str()) {
        errors.push(format!(
            "{plugin_key} must be {IN_MEMORY_DESCRIPTIONS} or unset: Java classes cannot be loaded"
        ));
    }
    if !["", RACK_AWARE_SELECTOR].contains(&keys.text("replica.selector.class").as_str()) {
        errors.push(format!(
            "replica.selector.class must be {RACK_AWARE_SELECTOR} or unset: Java classes cannot be loaded"
        ));
    }
    errors
}

/// Returns a message for each violated rule that Kafka enforces although the values can be applied as they
/// are. These produce a warning at startup, and cause a dynamic update to be rejected.
#[must_use]
pub fn broker_warnings(layers: &ConfigLayers) -> Vec<String> {
    let keys = Keys(layers);
    let mut warnings = Vec::new();

    // Pairs of keys, of which the first must not exceed the second.
    let mut ordered = vec![
        ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms"),
        ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms"),
        ("group.share.max.size", "group.share.max.share.sessions"),
        ("group.streams.min.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
    ];
    for (group_key, min_key, max_key) in GROUP_BOUNDS {
        if let Some((_, key)) = GROUP_SYNONYMS.iter().find(|(name, _)| *name == group_key) {
            ordered.extend(min_key.map(|min_key| (min_key, *key)));
            ordered.push((key, max_key));
        }
    }
    for (lower, upper) in ordered {
        if keys.number(lower) > keys.number(upper) {
            warnings.push(format!("{lower} must be less than or equal to {upper}"));
        }
    }

    for protocol in ["consumer", "share", "streams"] {
        let default = |key: &str| group_int(&format!("{protocol}.{key}"), &Configs::new(), layers);
        if default("heartbeat.interval.ms") >= default("session.timeout.ms") {
            warnings.push(format!(
                "group.{protocol}.heartbeat.interval.ms must be less than group.{protocol}.session.timeout.ms"
            ));
        }
    }

    if keys.number("log.cleaner.dedupe.buffer.size") / keys.number("log.cleaner.threads").max(1) <= 1 << 20 {
        warnings.push("log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.".into());
    }

    let topic = TopicValues { configs: &Configs::new(), layers };
    for (local, total) in
        [("local.retention.ms", "retention.ms"), ("local.retention.bytes", "retention.bytes")]
    {
        warnings.extend(local_limit(&topic, local, total).err());
    }
    warnings
}

/// Returns the short name of a built-in consumer group assignor that is given by its name or by its class.
pub(in crate::config) fn assignor_name(name: &str) -> Option<&'static str> {
    match name {
        "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some("uniform"),
        "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some("range"),
        _ => None,
    }
}

/// Checks the [`THREAD_COUNTS`] of a dynamic update.
///
/// Errors: a thread count falls below 1, or changes by more than a factor of two.
pub(super) fn check_thread_counts(before: &ConfigLayers, after: &ConfigLayers) -> Result<(), String> {
    for key in THREAD_COUNTS {
        let old = Keys(before).number(key);
        let new = Keys(after).number(key);
        let min = (old / 2).max(1);
        let max = (old * 2).max(1);
        if new != old && !(min..=max).contains(&new) {
            return Err(format!(
                "Dynamic thread count update validation failed for {key}={new}, value should be between {min} \
                 and {max}: at least half and at most double the current value {old}"
            ));
        }
    }
    Ok(())
}

fn is_connection_override(item: &str) -> bool {
    let is_host = |host: &str| {
        !host.is_empty()
            && host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._:%[]".contains(letter))
    };
    item.rsplit_once(':')
        .is_some_and(|(host, count)| is_host(host.trim()) && count.trim().parse::<u32>().is_ok())
}

/// Typed access to the effective values of broker keys.
struct Keys<'a>(&'a ConfigLayers);

impl Keys<'_> {
    fn value(&self, key: &str) -> Option<ConfigValue> {
        self.0.value(broker_def(key).unwrap_or_else(|| panic!("{key} is not in the config table")))
    }

    fn number(&self, key: &str) -> i64 {
        match self.value(key) {
            Some(ConfigValue::Int(value)) => value.into(),
            Some(ConfigValue::Long(value)) => value,
            other => panic!("{key} is not an integer: {other:?}"),
        }
    }

    fn text(&self, key: &str) -> String {
        self.value(key).map(|value| value.to_string()).unwrap_or_default()
    }

    fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            Some(ConfigValue::List(items)) => items,
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::StaticConfig;

    fn layers(text: &str) -> ConfigLayers {
        ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(text).unwrap()))
    }

    #[test]
    fn unusable_values_are_errors() {
        for (setting, key) in [
            ("log.retention.hours=0", "log.retention.ms"),
            ("log.roll.ms=0", "log.roll.ms"),
            ("log.roll.jitter.ms=-1", "log.roll.jitter.ms"),
            ("log.flush.interval.ms=-1", "log.flush.interval.ms"),
            ("log.cleaner.min.compaction.lag.ms=2\nlog.cleaner.max.compaction.lag.ms=1", "log.cleaner.min"),
            ("max.connections.per.ip=0", "max.connections.per.ip "),
            ("max.connections.per.ip.overrides=host", "max.connections.per.ip.overrides"),
            ("max.connections.per.ip.overrides=a/b:1", "max.connections.per.ip.overrides"),
            ("offsets.topic.compression.codec=9", "offsets.topic.compression.codec"),
            ("group.coordinator.rebalance.protocols=consumer", "group.coordinator.rebalance.protocols"),
            ("group.consumer.assignors=uniform,a.Assignor", "group.consumer.assignors"),
            ("group.streams.topology.description.plugin.class=a.Plugin", "group.streams.topology"),
            ("replica.selector.class=a.MyRackAwareReplicaSelector", "replica.selector.class"),
        ] {
            let errors = broker_errors(&layers(setting));
            assert!(matches!(&errors[..], [error] if error.starts_with(key)), "{setting}: {errors:?}");
        }
    }

    #[test]
    fn valid_values_violate_no_rule() {
        for setting in ["", "log.retention.ms=-5", "max.connections.per.ip.overrides=a.b:1, [::1]:2,::2:3"] {
            let layers = layers(setting);
            assert_eq!((broker_errors(&layers), broker_warnings(&layers)), (vec![], vec![]), "{setting}");
        }
    }
}
