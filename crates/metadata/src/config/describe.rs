//! DescribeConfigs responses.
//!
//! Source: Kafka `ConfigHelper`, `ConfigHelperUtils`.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use ottla_protocol::passwords::hide_passwords;
use ottla_protocol::types::BrokerId;

use super::definition::{ConfigDef, UpdateMode};
use super::layers::topic_synonyms;
use super::min_isr::{MIN_INSYNC_REPLICAS, MinIsr};
use super::reconcilers::{UNLISTED_TOPIC_KEYS, is_state};
use super::static_config::listener_scoped;
use super::table::{BROKER_SYNONYMS, GROUP_SYNONYMS};
use super::{
    ConfigLayers, ConfigSource, broker_def, broker_defs, client_metrics_defs, group_def, group_defs,
    topic_def, topic_defs,
};
use crate::api_error::ApiError;
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType, MetadataImage};
use crate::topic_name;

/// One config, as reported by DescribeConfigs and CreateTopics.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigEntry {
    /// The config key, such as `retention.ms`.
    pub name: String,
    /// The effective value, or `None` if it is null or sensitive.
    pub value: Option<String>,
    /// The layer that is reported as the source of the value.
    pub source: ConfigSource,
    /// Whether the value must be hidden.
    pub is_sensitive: bool,
    /// Whether the config cannot be updated dynamically.
    pub read_only: bool,
    /// The value in every layer that sets the key or one of its synonyms, highest precedence first.
    pub synonyms: Vec<ConfigSynonym>,
    /// The definition of the key, or `None` if the key is unknown.
    pub def: Option<&'static ConfigDef>,
}

/// One layer's value of a config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key that the layer sets.
    pub name: String,
    /// The value, in the unit of that key.
    pub value: Option<String>,
    /// The layer that sets `name`, or [`ConfigSource::Default`].
    pub source: ConfigSource,
}

/// The options of a DescribeConfigs request, which apply to all its resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DescribeOptions {
    /// Whether to list synonyms.
    pub include_synonyms: bool,
    /// Whether to include the documentation of each key.
    pub include_documentation: bool,
    /// Whether to list the configs that hold Ottla's state, although the request does not name them.
    pub include_state: bool,
}

/// Returns the result for one resource of a DescribeConfigs request. The caller handles authorization and
/// broker loggers.
///
/// `layers` must be the config layers of broker `id`.
#[must_use]
pub fn resource(
    request: &DescribeConfigsResource,
    options: DescribeOptions,
    image: &MetadataImage,
    layers: &ConfigLayers,
    id: BrokerId,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        resource_type: request.resource_type,
        resource_name: request.resource_name.clone(),
        ..Default::default()
    };

    match entries(request, image, layers, id) {
        Ok(entries) => {
            let requested = request.configuration_keys.as_ref().filter(|keys| !keys.is_empty());

            // State is listed only on request. MirrorMaker would copy it to a cluster that rejects it, and a
            // reconciler would try to remove it.
            let kind = ConfigResourceType::from_id(request.resource_type);
            let is_hidden = |name: &str| {
                if options.include_state {
                    kind == Some(ConfigResourceType::Topic) && UNLISTED_TOPIC_KEYS.contains(&name)
                } else {
                    kind.is_some_and(|kind| is_state(kind, name))
                }
            };

            let is_requested = |name: &String| requested.map_or(!is_hidden(name), |keys| keys.contains(name));
            let shown = entries.into_iter().filter(|entry| is_requested(&entry.name));
            result.configs = shown.map(|entry| entry.into_result(options)).collect();
        }
        Err(error) => {
            result.error_code = error.code.into();
            // Kafka returns an empty message for an unknown topic.
            result.error_message = Some(error.message.unwrap_or_default());
        }
    }
    result
}

fn entries(
    request: &DescribeConfigsResource,
    image: &MetadataImage,
    layers: &ConfigLayers,
    id: BrokerId,
) -> Result<Vec<ConfigEntry>, ApiError> {
    let name = request.resource_name.as_str();
    let overrides = |kind| image.configs.get_or_empty(&ConfigResource { kind, name: name.into() });
    match ConfigResourceType::from_id(request.resource_type) {
        Some(kind @ ConfigResourceType::Topic) => {
            topic_name::validate(name)
                .map_err(|reason| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason))?;
            let described = image.topics.by_name(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;

            let overrides = overrides(kind);
            let mut entries = topic(&overrides, layers);
            let min_isr = MinIsr::default_in(layers).of_topic(name, &overrides);
            show_min_isr(&mut entries, min_isr.of_all_partitions(described), min_isr);
            Ok(entries)
        }
        Some(ConfigResourceType::Broker) if name.is_empty() => Ok(cluster_default(layers)),
        Some(ConfigResourceType::Broker) => {
            let requested_id: i32 = name.parse().map_err(|_| {
                ApiError::invalid_request(format!("Broker id must be an integer, but it is: {name}"))
            })?;
            if requested_id != id.0 {
                return Err(ApiError::invalid_request(format!(
                    "Unexpected broker id, expected {id} or empty string, but received {name}"
                )));
            }
            Ok(broker(layers))
        }
        Some(ConfigResourceType::ClientMetrics) if name.is_empty() => {
            Err(ApiError::invalid_request("Client metrics subscription name must not be empty"))
        }
        Some(kind @ ConfigResourceType::ClientMetrics) => Ok(client_metrics(&overrides(kind))),
        Some(ConfigResourceType::Group) if name.is_empty() => {
            Err(ApiError::invalid_request("Group name must not be empty"))
        }
        Some(kind @ ConfigResourceType::Group) => Ok(group(&overrides(kind), layers)),
        Some(ConfigResourceType::BrokerLogger) | None => {
            Err(ApiError::invalid_request(ErrorCode::INVALID_REQUEST.message()))
        }
    }
}

/// Returns the configs of a topic, sorted by name.
#[must_use]
pub fn topic(overrides: &ConfigMap, layers: &ConfigLayers) -> Vec<ConfigEntry> {
    let shown = topic_defs().filter(|def| !def.internal || overrides.contains_key(def.name));
    let entry = |def: &'static ConfigDef| {
        let value = layers.topic_value(def, overrides).value;
        let mut synonyms = topic_synonyms(def.name)
            .first()
            .map_or_else(Vec::new, |(broker_key, _)| broker_synonyms(broker_key, layers, def.is_sensitive()));
        prepend_override(&mut synonyms, def, overrides, ConfigSource::Topic);
        entry(def.name, Some(def), value, synonyms)
    };
    sorted(shown.map(entry).collect())
}

/// Shows the `effective` minimum ISR size in a topic's `entries`, if it is higher than the configured one.
/// Its source is the default, so that a tool which manages the topic's configs has nothing to remove.
pub(crate) fn show_min_isr(entries: &mut [ConfigEntry], effective: usize, min_isr: MinIsr) {
    if effective == min_isr.configured() {
        return;
    }

    if let Some(shown) = entries.iter_mut().find(|shown| shown.name == MIN_INSYNC_REPLICAS) {
        let value = Some(effective.to_string());
        let synonym =
            ConfigSynonym { name: shown.name.clone(), value: value.clone(), source: ConfigSource::Default };
        *shown = entry(MIN_INSYNC_REPLICAS, shown.def, value, vec![synonym]);
    }
}

/// Returns the configs of a group, sorted by name.
#[must_use]
pub fn group(overrides: &ConfigMap, layers: &ConfigLayers) -> Vec<ConfigEntry> {
    let entry = |def: &'static ConfigDef| {
        let broker_key =
            GROUP_SYNONYMS.iter().find(|(key, _)| *key == def.name).map(|(_, broker_key)| *broker_key);
        let mut synonyms = match broker_key {
            Some(broker_key) => broker_synonyms(broker_key, layers, false),
            None => default_synonym(def),
        };
        prepend_override(&mut synonyms, def, overrides, ConfigSource::Group);

        let own = overrides.get(def.name).map(|text| canonical_text(def, text));
        let inherited = || {
            let def = broker_key.and_then(broker_def).or_else(|| group_def(def.name))?;
            layers.value(def).map(|value| value.to_string())
        };
        entry(def.name, Some(def), own.or_else(inherited), synonyms)
    };

    // The configs of a mirror mean nothing for any other group.
    let shown = group_defs().filter(|def| {
        !(def.internal || def.name.starts_with("ottla.mirror.")) || overrides.get(def.name).is_some()
    });
    shown.map(entry).collect()
}

/// Returns the configs of a client metrics subscription, sorted by name.
#[must_use]
pub fn client_metrics(overrides: &ConfigMap) -> Vec<ConfigEntry> {
    let entry = |def: &'static ConfigDef| {
        let mut synonyms = Vec::new();
        prepend_override(&mut synonyms, def, overrides, ConfigSource::ClientMetrics);
        let own = overrides.get(def.name).map(|text| canonical_text(def, text));
        entry(def.name, Some(def), own.or_else(|| def.default_text().map(ToString::to_string)), synonyms)
    };
    client_metrics_defs().map(entry).collect()
}

/// Returns the configs of a broker, sorted by name: every public key of the table, and every other key that
/// is set.
#[must_use]
pub fn broker(layers: &ConfigLayers) -> Vec<ConfigEntry> {
    let mut names: BTreeSet<&str> =
        broker_defs().filter(|def| !def.internal).map(|def| def.name).collect_set();
    names.extend(layers.static_config().iter().map(|(name, _)| name));
    names.extend(layers.cluster_default().keys().map(|name| &**name));
    names.extend(layers.broker().keys().map(|name| &**name));
    names.into_iter().map(|name| broker_entry(name, layers)).collect()
}

/// Returns the cluster-wide dynamic broker configs, sorted by name.
#[must_use]
pub fn cluster_default(layers: &ConfigLayers) -> Vec<ConfigEntry> {
    let mut entries = Vec::new();
    for (name, text) in layers.cluster_default() {
        let mut described = broker_entry(name, layers);
        described.synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        described.source = described.synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source);
        described.value = if described.is_sensitive { None } else { Some(hide_passwords(text).into_owned()) };
        entries.push(described);
    }
    entries
}

fn broker_entry(name: &str, layers: &ConfigLayers) -> ConfigEntry {
    // A listener's key has the type of the general key.
    let def = broker_def(name).or_else(|| listener_scoped(name).and_then(broker_def));
    let is_sensitive = def.is_none_or(ConfigDef::is_sensitive);

    let value = match def {
        Some(def) if def.name == name => value_of(name, def, layers),
        _ => layers.set_in(name).next().map(|(_, text)| text.to_string()),
    };
    let value = value.map(|text| hide_passwords(&text).into_owned());

    let mut described = entry(name, def, value, broker_synonyms(name, layers, is_sensitive));
    described.read_only = broker_def(name).is_none_or(|def| def.update_mode == UpdateMode::ReadOnly);
    described
}

fn value_of(name: &str, def: &ConfigDef, layers: &ConfigLayers) -> Option<String> {
    if let Some(alias) = node_id_alias(name)
        && layers.set_in(name).next().is_none()
        && let Some((_, text)) = layers.set_in(alias).next()
    {
        return Some(text.to_string());
    }
    layers.value(def).map(|value| value.to_string())
}

/// Returns the alias of `name`: `broker.id` and `node.id` are interchangeable.
fn node_id_alias(name: &str) -> Option<&'static str> {
    match name {
        "broker.id" => Some("node.id"),
        "node.id" => Some("broker.id"),
        _ => None,
    }
}

/// Returns the value in every layer that sets a broker key, its equivalent in another unit, or the general
/// key of a listener's key, highest precedence first. The list starts at the first entry for exactly this
/// key.
fn broker_synonyms(name: &str, layers: &ConfigLayers, is_sensitive: bool) -> Vec<ConfigSynonym> {
    let with_general: Vec<&str> = [name].into_iter().chain(listener_scoped(name)).collect();
    let names = names_of(name).unwrap_or(&with_general);
    let mut synonyms = Vec::new();
    let mut add = |name: &str, value: &str, source| {
        let value = if is_sensitive { None } else { Some(hide_passwords(value).into_owned()) };
        synonyms.push(ConfigSynonym { name: name.to_string(), value, source });
    };

    for layer in [ConfigSource::DynamicBroker, ConfigSource::DynamicDefaultBroker, ConfigSource::StaticBroker]
    {
        for name in names {
            let mut set = layers.set_in(name).chain(alias_value(name, layers));
            if let Some((source, text)) = set.find(|(source, _)| *source == layer) {
                add(name, text, source);
            }
        }
    }

    for name in names {
        if let Some(text) = broker_def(name).and_then(ConfigDef::default_text) {
            add(name, text, ConfigSource::Default);
        }
    }

    let first = synonyms.iter().position(|synonym| synonym.name == name);
    synonyms.split_off(first.unwrap_or(synonyms.len()))
}

fn alias_value<'a>(name: &str, layers: &'a ConfigLayers) -> Option<(ConfigSource, &'a str)> {
    let text = layers.static_config().get(node_id_alias(name)?)?;
    Some((ConfigSource::StaticBroker, text))
}

/// Returns the broker keys that are synonyms of `name`, including `name`, or `None` if it has none.
fn names_of(name: &str) -> Option<&'static [&'static str]> {
    // `log.flush.scheduler.interval.ms` is the default of `log.flush.interval.ms`, but not vice versa.
    let named = |names: &&&[&str]| names.contains(&name) && name != "log.flush.scheduler.interval.ms";
    BROKER_SYNONYMS.iter().find(named).copied()
}

fn default_synonym(def: &ConfigDef) -> Vec<ConfigSynonym> {
    let value = def.default_text().map(ToString::to_string);
    vec![ConfigSynonym { name: def.name.to_string(), value, source: ConfigSource::Default }]
}

fn prepend_override(
    synonyms: &mut Vec<ConfigSynonym>,
    def: &ConfigDef,
    overrides: &ConfigMap,
    source: ConfigSource,
) {
    if let Some(text) = overrides.get(def.name) {
        let value = if def.is_sensitive() { None } else { Some(canonical_text(def, text)) };
        synonyms.insert(0, ConfigSynonym { name: def.name.to_string(), value, source });
    }
}

/// Returns `text` in canonical form, for example a list without spaces.
fn canonical_text(def: &ConfigDef, text: &str) -> String {
    def.parse(text).map_or_else(|_| text.to_string(), |value| value.to_string())
}

fn entry(
    name: &str,
    def: Option<&'static ConfigDef>,
    value: Option<String>,
    synonyms: Vec<ConfigSynonym>,
) -> ConfigEntry {
    let is_sensitive = def.is_none_or(ConfigDef::is_sensitive);
    let value = value.map(|text| def.map_or_else(|| text.clone(), |def| canonical_text(def, &text)));
    ConfigEntry {
        name: name.to_string(),
        value: if is_sensitive { None } else { value },
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        is_sensitive,
        read_only: false,
        synonyms,
        def,
    }
}

fn sorted(entries: Vec<ConfigEntry>) -> Vec<ConfigEntry> {
    let by_name = entries.into_iter().map(|entry| (entry.name.clone(), entry)).collect_map();
    by_name.into_values().collect()
}

impl ConfigEntry {
    /// Converts the entry to its form in a DescribeConfigs response.
    #[must_use]
    pub fn into_result(self, options: DescribeOptions) -> DescribeConfigsResourceResult {
        let documentation =
            if options.include_documentation { self.def.map(|def| def.doc.to_string()) } else { None };
        let synonyms = if options.include_synonyms { self.synonyms } else { Vec::new() };
        let synonym = |synonym: ConfigSynonym| DescribeConfigsSynonym {
            name: synonym.name,
            value: synonym.value,
            source: synonym.source.id(),
        };
        DescribeConfigsResourceResult {
            name: self.name,
            value: self.value,
            read_only: self.read_only,
            config_source: self.source.id(),
            is_sensitive: self.is_sensitive,
            synonyms: synonyms.into_iter().map(synonym).collect(),
            config_type: self.def.map_or(0, |def| def.value_type.wire_id()),
            documentation,
        }
    }
}

/// Returns `true` if the key is Ottla's or Confluent's, and so unknown to Kafka's tools.
#[must_use]
pub fn is_ottla_key(name: &str) -> bool {
    name == "ack.durability" || name.starts_with("ottla.") || name.starts_with("confluent.")
}

/// Returns the definition of a key for this resource type.
#[must_use]
pub fn def_of(kind: ConfigResourceType, name: &str) -> Option<&'static ConfigDef> {
    match kind {
        ConfigResourceType::Topic => topic_def(name),
        ConfigResourceType::Broker => broker_def(name),
        ConfigResourceType::Group => group_def(name),
        ConfigResourceType::ClientMetrics => super::client_metrics_def(name),
        ConfigResourceType::BrokerLogger => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn synonyms_of_listener_key_end_with_general_key() {
        let text = "listener.name.a.ssl.keystore.type=PEM\nssl.keystore.type=PKCS12\n\
                    listener.name.a.plain.connections.max.reauth.ms=5\n";
        let layers =
            ConfigLayers::of_static(crate::config::StaticConfig::from_properties(text).unwrap().into());
        let synonyms = |name| -> Vec<String> {
            let synonyms = broker_entry(name, &layers).synonyms.into_iter();
            synonyms.map(|synonym| format!("{}={}", synonym.name, synonym.value.unwrap())).collect()
        };

        assert_eq!(
            synonyms("listener.name.a.ssl.keystore.type"),
            ["listener.name.a.ssl.keystore.type=PEM", "ssl.keystore.type=PKCS12", "ssl.keystore.type=JKS"]
        );
        assert_eq!(synonyms("ssl.keystore.type"), ["ssl.keystore.type=PKCS12", "ssl.keystore.type=JKS"]);
        assert_eq!(
            synonyms("listener.name.a.plain.connections.max.reauth.ms"),
            ["listener.name.a.plain.connections.max.reauth.ms=5", "connections.max.reauth.ms=0"]
        );
    }

    #[test]
    fn errors_match_kafka() {
        let response = |resource_type, name: &str| {
            let request =
                DescribeConfigsResource { resource_type, resource_name: name.into(), ..Default::default() };
            let options = DescribeOptions::default();
            let image = MetadataImage::default();
            let layers = ConfigLayers::default();
            let result = resource(&request, options, &image, &layers, BrokerId(1));
            (result.error_code, result.error_message.unwrap_or_else(|| "null".into()))
        };
        let invalid = ErrorCode::INVALID_REQUEST.message().to_string();
        for (resource_type, name, code, text) in [
            (2, "gone", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ""),
            (
                2,
                "",
                ErrorCode::INVALID_TOPIC_EXCEPTION,
                "Topic name is invalid: the empty string is not allowed",
            ),
            (4, "x", ErrorCode::INVALID_REQUEST, "Broker id must be an integer, but it is: x"),
            (3, "1", ErrorCode::INVALID_REQUEST, invalid.as_str()),
            (99, "1", ErrorCode::INVALID_REQUEST, invalid.as_str()),
        ] {
            assert_eq!(response(resource_type, name), (code.0, text.to_string()), "{resource_type} {name}");
        }
    }
}
