//! Config layers and their precedence: resource overrides, dynamic broker configs, static config, defaults.

use std::sync::Arc;

use ottla_protocol::types::BrokerId;

use super::table::{TOPIC_SYNONYMS, Unit};
use super::{ConfigDef, ConfigValue};
use super::{StaticConfig, broker_def};
use crate::image::{ConfigMap, ConfigResource, ConfigsImage};

/// The layer that a value comes from. The discriminant is the id in DescribeConfigs responses
/// (`DescribeConfigsResponse.ConfigSource`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic = 1,
    /// A dynamic config of this broker.
    DynamicBroker = 2,
    /// A cluster-wide dynamic broker config.
    DynamicDefaultBroker = 3,
    /// From the configuration file or the command line.
    StaticBroker = 4,
    /// The default of the key.
    Default = 5,
    /// Set on the client metrics subscription.
    ClientMetrics = 7,
    /// Set on the group.
    Group = 8,
}

impl ConfigSource {
    /// Returns the id used in DescribeConfigs and CreateTopics responses.
    #[must_use]
    pub const fn id(self) -> i8 {
        self as i8
    }
}

/// An effective value as a string, with the key and the layer that it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The key that supplied the value: the requested key or one of its synonyms.
    pub name: String,
    /// The value in the unit of the requested key, or `None` if it is null.
    pub value: Option<String>,
    /// The layer in which `name` is set, or [`ConfigSource::Default`].
    pub source: ConfigSource,
}

/// The config layers of a broker, highest precedence first: per-broker dynamic, cluster-wide dynamic, static,
/// default. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ConfigLayers {
    static_config: Arc<StaticConfig>,
    cluster_default: ConfigMap,
    broker: ConfigMap,
}

impl ConfigLayers {
    /// Returns `ottla.replication.factor.max` if the replication factor of `topic` follows the number of
    /// brokers. Returns `None` if that is disabled, or if Kafka's replication factor key for the topic is
    /// set.
    #[must_use]
    pub fn automatic_replication_factor_max(&self, topic: &str) -> Option<usize> {
        if crate::topic_name::is_node_owned(topic) {
            return Some(crate::node_topics::REPLICATION_FACTOR_MAX);
        }

        let Some(ConfigValue::Int(max @ 1..)) = self.value(broker_def("ottla.replication.factor.max")?)
        else {
            return None;
        };

        let has = |key: &str| self.static_config().get(key).is_some();
        let is_set = has(crate::topic_name::replication_factor_key(topic))
            || (topic == crate::topic_name::REMOTE_LOG_METADATA
                && has(&super::RemoteMetadataTopicConfig::key(self, "replication.factor")));
        if is_set { None } else { usize::try_from(max).ok() }
    }

    /// Creates the layers of node `id` from its static config and the dynamic configs in an image.
    #[must_use]
    pub fn new(static_config: Arc<StaticConfig>, configs: &ConfigsImage, id: BrokerId) -> Self {
        Self {
            static_config,
            cluster_default: configs.get_or_empty(&ConfigResource::cluster_default()),
            broker: configs.get_or_empty(&ConfigResource::broker(id)),
        }
    }

    /// Creates layers without dynamic configs.
    #[must_use]
    pub fn of_static(static_config: Arc<StaticConfig>) -> Self {
        Self { static_config, cluster_default: ConfigMap::new(), broker: ConfigMap::new() }
    }

    /// Returns a copy in which `configs` replaces the per-broker layer if `per_broker` is set, or else the
    /// cluster-wide layer.
    #[must_use]
    pub fn with_dynamic(&self, configs: ConfigMap, per_broker: bool) -> Self {
        let changed = self.clone();
        if per_broker {
            Self { broker: configs, ..changed }
        } else {
            Self { cluster_default: configs, ..changed }
        }
    }

    /// Returns the static config.
    #[must_use]
    pub fn static_config(&self) -> &Arc<StaticConfig> {
        &self.static_config
    }

    /// Returns the cluster-wide dynamic configs.
    #[must_use]
    pub fn cluster_default(&self) -> &ConfigMap {
        &self.cluster_default
    }

    /// Returns the dynamic configs of this broker.
    #[must_use]
    pub fn broker(&self) -> &ConfigMap {
        &self.broker
    }

    /// Returns the value in every layer that sets exactly this key, highest precedence first. The default is
    /// not included.
    pub fn set_in<'a>(&'a self, key: &'a str) -> impl Iterator<Item = (ConfigSource, &'a str)> {
        [
            self.broker.get(key).map(|value| (ConfigSource::DynamicBroker, &**value)),
            self.cluster_default.get(key).map(|value| (ConfigSource::DynamicDefaultBroker, &**value)),
            self.static_config.get(key).map(|value| (ConfigSource::StaticBroker, value)),
        ]
        .into_iter()
        .flatten()
    }

    /// Returns the effective value of a broker key, or `None` if it is null. An invalid stored value, which
    /// an older version may have accepted, is treated as unset.
    #[must_use]
    pub fn value(&self, def: &ConfigDef) -> Option<ConfigValue> {
        let parsed = self.set_in(def.name).find_map(|(_, text)| def.parse(text).ok());
        parsed.or_else(|| def.default_text().and_then(|text| def.parse(text).ok()))
    }

    /// Returns the effective value of a topic key: the value in the topic's `overrides`, or else that of a
    /// broker synonym (by layer, then by unit), or else the key's default.
    ///
    /// Source: Kafka `KafkaConfigSchema.resolveEffectiveTopicConfig`.
    #[must_use]
    pub fn topic_value(&self, def: &ConfigDef, overrides: &ConfigMap) -> Resolved {
        if let Some(text) = overrides.get(def.name) {
            let value = Some(text.to_string());
            return Resolved { name: def.name.to_string(), value, source: ConfigSource::Topic };
        }
        self.topic_default(def)
    }

    /// Returns the [`topic_value`](Self::topic_value) for a topic without overrides.
    #[must_use]
    pub fn topic_default(&self, def: &ConfigDef) -> Resolved {
        let synonyms = topic_synonyms(def.name);
        for source in
            [ConfigSource::DynamicBroker, ConfigSource::DynamicDefaultBroker, ConfigSource::StaticBroker]
        {
            for (broker_key, unit) in synonyms {
                let set = self.set_in(broker_key).find(|(layer, _)| *layer == source);
                let Some((_, text)) = set else { continue };

                // A value that is invalid for the broker key is treated as unset.
                if broker_def(broker_key).is_none_or(|broker| broker.parse(text).is_err()) {
                    continue;
                }

                // Kafka treats every negative retention time as unlimited, but the topic key accepts only -1.
                let is_unlimited =
                    def.name == "retention.ms" && text.trim().parse().is_ok_and(|ms: i64| ms < 0);
                let value = if is_unlimited { "-1".to_owned() } else { to_topic_unit(text, *unit) };
                return Resolved { name: (*broker_key).to_string(), value: Some(value), source };
            }
        }

        let value = def.default_text().map(ToString::to_string);
        Resolved { name: def.name.to_string(), value, source: ConfigSource::Default }
    }
}

/// Returns the broker keys that provide the default of a topic key, highest precedence first.
pub(super) fn topic_synonyms(topic_key: &str) -> &'static [(&'static str, Unit)] {
    let found = TOPIC_SYNONYMS.binary_search_by(|synonyms| synonyms.topic_key.cmp(topic_key));
    found.map_or(&[], |index| TOPIC_SYNONYMS[index].broker_keys)
}

/// Converts a value in hours or minutes to milliseconds.
fn to_topic_unit(text: &str, unit: Unit) -> String {
    let factor: i64 = match unit {
        Unit::Same => return text.to_string(),
        Unit::Hours => 3_600_000,
        Unit::Minutes => 60_000,
    };
    match text.trim().parse::<i64>() {
        Ok(count) => count.saturating_mul(factor).to_string(),
        Err(_) => text.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::topic_def;

    fn layers(
        static_values: &[(&str, &str)],
        cluster: &[(&str, &str)],
        broker: &[(&str, &str)],
    ) -> ConfigLayers {
        let map = |pairs: &[(&str, &str)]| -> ConfigMap {
            pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect()
        };
        ConfigLayers {
            static_config: Arc::new(static_values.iter().copied().collect()),
            cluster_default: map(cluster),
            broker: map(broker),
        }
    }

    fn retention(layers: &ConfigLayers) -> (String, String, ConfigSource) {
        let resolved = layers.topic_default(topic_def("retention.ms").unwrap());
        (resolved.name, resolved.value.unwrap(), resolved.source)
    }

    #[test]
    fn finer_unit_takes_precedence_and_is_converted() {
        let hours = ("log.retention.hours", "2");
        let minutes = ("log.retention.minutes", "3");
        let millis = ("log.retention.ms", "5");
        let expect = |static_values: &[(&str, &str)], name: &str, value: &str, source| {
            assert_eq!(retention(&layers(static_values, &[], &[])), (name.into(), value.into(), source));
        };
        expect(&[], "retention.ms", "604800000", ConfigSource::Default);
        expect(&[hours], "log.retention.hours", "7200000", ConfigSource::StaticBroker);
        expect(&[hours, minutes], "log.retention.minutes", "180000", ConfigSource::StaticBroker);
        expect(&[hours, minutes, millis], "log.retention.ms", "5", ConfigSource::StaticBroker);
        expect(&[("log.retention.hours", "-1")], "log.retention.hours", "-1", ConfigSource::StaticBroker);
    }

    #[test]
    fn every_negative_retention_time_is_unlimited() {
        let config = crate::config::TopicConfig::defaults(&layers(&[("log.retention.ms", "-2")], &[], &[]));
        assert_eq!(config.retention_ms, -1);
    }

    #[test]
    fn per_broker_overrides_cluster_default_overrides_static() {
        let set = |value| ("log.retention.ms", value);
        let static_values = [set("1")];
        assert_eq!(retention(&layers(&static_values, &[set("2")], &[set("3")])).1, "3");
        assert_eq!(retention(&layers(&static_values, &[set("2")], &[])).1, "2");
        assert_eq!(retention(&layers(&static_values, &[], &[])).1, "1");
    }

    #[test]
    fn invalid_stored_value_is_treated_as_unset() {
        let layers = layers(&[("message.max.bytes", "7")], &[("message.max.bytes", "-5")], &[]);
        assert_eq!(layers.value(broker_def("message.max.bytes").unwrap()), Some(ConfigValue::Int(7)));
        let resolved = layers.topic_default(topic_def("max.message.bytes").unwrap());
        assert_eq!(resolved.value.as_deref(), Some("7"));
    }
}
