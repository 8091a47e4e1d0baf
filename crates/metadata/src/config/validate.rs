//! Validation of the complete set of configs of a resource. Errors use Kafka's codes and messages.
//!
//! The broker's bounds and defaults can change after a value was stored. So a rule that depends on them
//! applies only to a request that changes one of its keys. Otherwise one old value would block every other
//! change (KAFKA-20835).
//!
//! Source: Kafka `LogConfig.validate`, `GroupConfig.validate`, `ClientMetricsConfigs.validate`,
//! `DynamicBrokerConfig.validateConfigs`, `ControllerConfigurationValidator`.

mod broker;
mod groups;
mod listeners;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) use broker::assignor_name;
pub use broker::{broker_errors, broker_warnings};
pub use groups::group_configs;

use ottla_protocol::error::ErrorCode;

use super::{BrokerConfig, ConfigDef, ConfigValue, RemoteStorageConfig};
use super::{ConfigLayers, UpdateMode, broker_def, client_metrics_def, support, topic_def};
use crate::api_error::ApiError;
use crate::image::ConfigMap;
use crate::topic_name;

/// The broker config with which a new replica copies only what is not in remote storage (KIP-1023).
const SKIPS_TIERED_RECORDS: &str = "follower.fetch.last.tiered.offset.enable";

/// The value with which a local retention equals the total one.
const LIKE_TOTAL_RETENTION: i64 = -2;

/// The config values of one resource, by key.
pub type Configs = BTreeMap<String, String>;

/// Returns `true` if the proposed `configs` set, change or delete one of `keys`.
pub(crate) fn changes_any(configs: &Configs, existing: &ConfigMap, keys: &[&str]) -> bool {
    keys.iter().any(|&key| configs.get(key).map(String::as_str) != existing.get(key).map(|value| &**value))
}

/// Returns those of the proposed `configs` that are new, or have a new value.
pub(crate) fn changed(configs: &Configs, existing: &ConfigMap) -> Configs {
    let mut changed = configs.clone();
    changed.retain(|key, _| changes_any(configs, existing, &[key]));
    changed
}

/// Checks the name of a topic resource.
///
/// Errors: `INVALID_REQUEST` if it is empty, `INVALID_TOPIC_EXCEPTION` if it is not a valid topic name.
pub fn topic_resource_name(name: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::invalid_request("Default topic resources are not allowed."));
    }
    topic_name::validate(name).map_err(|reason| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, reason))
}

/// Checks the name of a broker resource, which must be empty or a node id.
///
/// Errors: `INVALID_REQUEST`.
pub fn broker_resource_name(name: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Ok(());
    }
    match name.parse::<i32>() {
        Ok(id) if id >= 0 => Ok(()),
        Ok(_) => Err(ApiError::invalid_request("Invalid negative broker ID.")),
        Err(_) => Err(ApiError::invalid_request("Unable to parse broker name as a base 10 number.")),
    }
}

/// Validates the complete proposed configs of a topic. `layers` supplies the defaults of unset keys.
///
/// `existing` holds the topic's current configs.
///
/// Errors: `INVALID_CONFIG` for unknown keys, invalid values, and values that conflict with each other.
pub fn topic_configs(configs: &Configs, existing: &ConfigMap, layers: &ConfigLayers) -> Result<(), ApiError> {
    let unknown = configs.keys().find(|name| topic_def(name).is_none());
    if let Some(name) = unknown {
        return Err(ApiError::invalid_config(format!("Unknown topic config name: {name}")));
    }
    for (name, text) in configs {
        parse(topic_def(name), text)?;
    }

    let values = TopicValues { configs, layers };
    let lag_min = values.long("min.compaction.lag.ms");
    let lag_max = values.long("max.compaction.lag.ms");
    if lag_min > lag_max
        && changes_any(configs, existing, &["min.compaction.lag.ms", "max.compaction.lag.ms"])
    {
        return Err(ApiError::invalid_config(format!(
            "conflict topic config setting min.compaction.lag.ms ({lag_min}) > max.compaction.lag.ms ({lag_max})"
        )));
    }

    remote_storage(&values, existing)
}

/// Checks that the proposed configs of `__remote_log_metadata` delete no more records than the `existing`
/// ones.
///
/// Errors: `INVALID_CONFIG`.
pub fn remote_log_metadata_change(configs: &Configs, existing: &ConfigMap) -> Result<(), ApiError> {
    // A negative value is no limit.
    let limit = |text: Option<&str>| text.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    let is_compacted = |text: Option<&str>| text.is_some_and(|policy| policy.contains("compact"));
    let deletes_more = |key: &&str| {
        let new = configs.get(*key).map(String::as_str);
        let old = existing.get(*key).map(|value| &**value);
        if *key == "cleanup.policy" {
            is_compacted(new) && !is_compacted(old)
        } else {
            limit(new) < limit(old)
        }
    };

    let keys = ["cleanup.policy", "retention.bytes", "retention.ms"];
    let Some(key) = keys.into_iter().find(deletes_more) else { return Ok(()) };
    Err(ApiError::invalid_config(format!(
        "This value of {key} would delete records of {}, and make their remote segments unreadable. To free \
         space, lower the retention of the tiered topics instead.",
        topic_name::REMOTE_LOG_METADATA
    )))
}

/// Checks that the proposed configs enable tiered storage only for a topic that can use it. Kafka accepts and
/// ignores that for an internal topic, so an `existing` value may stay.
///
/// Errors: `INVALID_CONFIG`.
pub fn topic_tiering(name: &str, configs: &Configs, existing: &ConfigMap) -> Result<(), ApiError> {
    const KEY: &str = "remote.storage.enable";
    /// The topic's directory in the store is `<name>-<topic id>`, and an id has 22 characters.
    const NAME_LENGTH_MAX: usize = topic_name::FILE_NAME_LENGTH_MAX - 23;

    let is_enabled = configs.get(KEY).is_some_and(|value| is_true(value));
    let was_enabled = existing.get(KEY).is_some_and(|value| is_true(value));
    if !is_enabled || was_enabled {
        return Ok(());
    }

    if topic_name::is_internal(name) || name == topic_name::REMOTE_LOG_METADATA {
        return Err(ApiError::invalid_config(format!(
            "The internal topic {name} cannot use remote storage."
        )));
    }

    // Many S3 servers keep their objects in files, and have the same limit.
    if name.len() > NAME_LENGTH_MAX {
        return Err(ApiError::invalid_config(format!(
            "The name of a topic that uses remote storage may have at most {NAME_LENGTH_MAX} characters."
        )));
    }
    Ok(())
}

/// The effective values that a topic would have with the proposed configs.
struct TopicValues<'a> {
    configs: &'a Configs,
    layers: &'a ConfigLayers,
}

impl TopicValues<'_> {
    fn value(&self, name: &str) -> Option<ConfigValue> {
        let def = topic_def(name)?;
        match self.configs.get(name) {
            Some(text) => def.parse(text).ok(),
            None => self.layers.topic_default(def).value.and_then(|text| def.parse(&text).ok()),
        }
    }

    fn long(&self, name: &str) -> i64 {
        match self.value(name) {
            Some(ConfigValue::Long(value)) => value,
            _ => 0,
        }
    }

    fn boolean(&self, name: &str) -> bool {
        self.value(name) == Some(ConfigValue::Boolean(true))
    }
}

/// Checks the configs of tiered storage. Source: Kafka `LogConfig.validateTopicLogConfigValues`.
fn remote_storage(values: &TopicValues<'_>, existing: &ConfigMap) -> Result<(), ApiError> {
    if values.boolean("remote.storage.enable") {
        return tiered_topic(values, existing).map_err(ApiError::invalid_config);
    }

    let was_enabled = existing.get("remote.storage.enable").is_some_and(|text| is_true(text));
    if was_enabled && !values.boolean("remote.log.delete.on.disable") {
        return Err(ApiError::invalid_config(
            "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote \
             data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If \
             you want to disable remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
        ));
    }

    // Disabling remote storage leaves only the records on the brokers' disks, and with this setting a new
    // replica has not copied the tiered ones. Kafka has no such check.
    let skips = broker_def(SKIPS_TIERED_RECORDS).and_then(|def| values.layers.value(def));
    if was_enabled && skips == Some(ConfigValue::Boolean(true)) {
        return Err(ApiError::invalid_config(format!(
            "Remote storage cannot be disabled while {SKIPS_TIERED_RECORDS} is true, because a new replica has even \
             recent records only in the bucket. Set that config to false for the cluster. Then wait until the local \
             retention has passed, or use `ottla topic alter`, which checks the replicas."
        )));
    }
    Ok(())
}

/// Checks the configs of a topic that uses remote storage. A rule applies only if the change enables remote
/// storage, or changes one of the rule's keys.
fn tiered_topic(values: &TopicValues<'_>, existing: &ConfigMap) -> Result<(), String> {
    let is_new = changes_any(values.configs, existing, &["remote.storage.enable"]);
    let applies = |keys: &[&str]| is_new || changes_any(values.configs, existing, keys);

    if is_new && !RemoteStorageConfig::is_enabled_in(values.layers) {
        return Err(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote \
                    log storage. Set ottla.remote.storage.url on every node."
                .to_owned(),
        );
    }

    if applies(&["cleanup.policy"])
        && let Some(ConfigValue::List(policies)) = values.value("cleanup.policy")
        && policies.iter().any(|policy| policy != "delete")
    {
        return Err(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being \
                    an empty list."
                .to_owned(),
        );
    }

    for (total_key, lag_key) in
        [("retention.bytes", "remote.copy.lag.bytes"), ("retention.ms", "remote.copy.lag.ms")]
    {
        let local_key = format!("local.{total_key}");
        if !applies(&[total_key, &local_key, lag_key, "remote.log.copy.disable"]) {
            continue;
        }

        let local = values.long(&local_key);
        let total = values.long(total_key);
        let lag = values.long(lag_key);
        let invalid =
            |reason: String| Err(format!("Invalid value {local} for configuration {local_key}: {reason}"));

        if total >= 0 && local == -1 {
            return invalid(format!("Value must not be -1 as {total_key} value is set as {total}."));
        }
        if total >= 0 && local > total {
            return invalid(format!("Value must not be more than {total_key} property value: {total}"));
        }
        if values.boolean("remote.log.copy.disable") && local != LIKE_TOTAL_RETENTION && local != total {
            return Err(format!(
                "When `remote.log.copy.disable` is set to true, the `{local_key}` and `{total_key}` must be set to \
                 the identical value because there will be no more logs copied to the remote storage."
            ));
        }

        let local = if local == LIKE_TOTAL_RETENTION { total } else { local };
        if local >= 0 && lag > local {
            return Err(format!(
                "Invalid value {lag} for configuration {lag_key}: Value must not exceed {local_key} ({local})"
            ));
        }
    }
    Ok(())
}

/// Returns `true` if `text` parses as the boolean `true`.
#[must_use]
pub fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

/// Checks a pair of the broker's defaults. Errors: that for local retention exceeds that for total retention.
fn local_limit(values: &TopicValues<'_>, local_key: &str, total_key: &str) -> Result<(), String> {
    let local = values.long(local_key);
    let total = values.long(total_key);
    if total >= 0 && (local == -1 || local > total) {
        return Err(format!("log.{local_key} ({local}) must not exceed log.{total_key} ({total})"));
    }
    Ok(())
}

/// Validates the complete proposed configs of a client metrics subscription.
///
/// Errors: `INVALID_REQUEST` for an empty name, an unknown key or an interval out of bounds; `INVALID_CONFIG`
/// for values of the wrong type and for match patterns that are not `selector=pattern`.
pub fn client_metrics_configs(name: &str, configs: &Configs) -> Result<(), ApiError> {
    const SELECTORS: [&str; 6] = [
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    ];

    if name.is_empty() {
        return Err(ApiError::invalid_request("Subscription name can't be empty"));
    }
    let unknown = configs.keys().find(|name| client_metrics_def(name).is_none());
    if let Some(name) = unknown {
        return Err(ApiError::invalid_request(format!("Unknown client metrics configuration: {name}")));
    }

    for (key, text) in configs {
        match (key.as_str(), parse(client_metrics_def(key), text)?) {
            ("interval.ms", Some(ConfigValue::Int(ms))) if !(100..=3_600_000).contains(&ms) => {
                return Err(ApiError::invalid_request(format!(
                    "Invalid value {ms} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
                )));
            }
            ("match", Some(ConfigValue::List(patterns))) => {
                let is_valid = |pattern: &&String| {
                    let Some((selector, regex)) = pattern.split_once('=') else { return false };
                    SELECTORS.contains(&selector.trim()) && is_regex(regex)
                };
                if let Some(pattern) = patterns.iter().find(|pattern| !is_valid(pattern)) {
                    return Err(ApiError::invalid_config(format!(
                        "Illegal client matching pattern: {pattern}"
                    )));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns `false` if Java cannot compile the pattern. Java's syntax is a superset of that of `regex_syntax`
/// (look-around, back references, more escapes), so only the errors common to both are reported.
fn is_regex(pattern: &str) -> bool {
    use regex_syntax::ast::{ErrorKind, parse::Parser};
    let is_invalid = |kind: &ErrorKind| {
        matches!(
            kind,
            ErrorKind::ClassUnclosed
                | ErrorKind::ClassRangeInvalid
                | ErrorKind::EscapeUnexpectedEof
                | ErrorKind::GroupUnclosed
                | ErrorKind::GroupUnopened
                | ErrorKind::RepetitionCountInvalid
                | ErrorKind::RepetitionCountUnclosed
                | ErrorKind::RepetitionMissing
        )
    };
    !pattern.is_empty() && !Parser::new().parse(pattern.trim()).is_err_and(|error| is_invalid(error.kind()))
}

/// Validates the proposed dynamic configs of one broker or, if `per_broker` is `false`, the cluster-wide
/// ones. The broker that receives the request does this before it forwards the request to the controller.
///
/// Errors: `INVALID_REQUEST` for read-only keys, per-broker keys set cluster-wide, and invalid values.
pub fn dynamic_broker_configs(configs: &Configs, per_broker: bool) -> Result<(), ApiError> {
    let reject = |reason: &str, names: &[&str]| {
        if names.is_empty() {
            return Ok(());
        }
        Err(ApiError::invalid_request(format!("{reason}: [{}]", names.join(", "))))
    };
    let with = |predicate: &dyn Fn(&str) -> bool| -> Vec<&str> {
        configs.keys().map(String::as_str).filter(|name| predicate(name)).collect()
    };
    let mode = |name: &str| broker_def(name).map(|def| def.update_mode);

    reject(
        "Cannot update these configs dynamically",
        &with(&|name| mode(name) == Some(UpdateMode::ReadOnly)),
    )?;
    reject(
        "These security configs can be dynamically updated only per-listener using the listener prefix",
        &with(&|name| SECURITY_KEYS.contains(&name)),
    )?;

    for (name, text) in configs {
        let plain = listener_key(name).unwrap_or(name);
        let parsed = broker_def(plain).map_or(Ok(None), |def| def.parse(text).map(Some));
        parsed.map_err(|error| ApiError::invalid_request(error.to_string()))?;
    }

    if per_broker {
        return Ok(());
    }
    let needs_broker = |name: &str| match listener_key(name) {
        Some(plain) => {
            !["max.connection.creation.rate", "max.connections", "num.network.threads"].contains(&plain)
        }
        None => mode(name) == Some(UpdateMode::PerBroker),
    };
    reject(
        "Cannot update these configs at default cluster level, broker id must be specified",
        &with(&needs_broker),
    )
}

/// Validates the effective configuration that this broker would have if `configs` replaced its per-broker or
/// cluster-wide dynamic configs. A broker with conflicting configs would fail to restart.
///
/// Errors: `INVALID_REQUEST` with a description of the conflict.
///
/// Source: Kafka `KafkaConfig.validateValues`.
pub fn effective_broker_config(
    current: &ConfigLayers,
    configs: &Configs,
    per_broker: bool,
) -> Result<(), ApiError> {
    let reject = |reason: String| Err(ApiError::invalid_request(reason));
    let changes_cordon = changes_any(configs, current.broker(), &[super::cordons::CORDONED_LOG_DIRS]);
    let configs = configs.iter().map(|(key, value)| (Arc::from(&**key), Arc::from(&**value))).collect();
    let layers = &current.with_dynamic(configs, per_broker);

    let config = match BrokerConfig::resolve(layers) {
        Ok(config) => config,
        Err(error) if BrokerConfig::resolve(current).is_ok() => return reject(error.to_string()),
        // The current configuration is already invalid, so this change is not the cause.
        Err(_) => return Ok(()),
    };

    // Only a new violation rejects the change, so that an existing one does not block every other change.
    let violations = |layers| [broker_errors(layers), broker_warnings(layers)].concat();
    let known = violations(current);
    if let Some(violation) = violations(layers).into_iter().find(|violation| !known.contains(violation)) {
        return reject(violation);
    }

    if !per_broker {
        // The remaining checks depend on this broker's listeners and log directories.
        return Ok(());
    }
    listeners::check_change(current, &config.node)?;
    if changes_cordon {
        super::cordons::check(layers, &config.node)?;
    }
    Ok(())
}

/// Validates the proposed dynamic configs of this broker or, if `per_broker` is `false`, the cluster-wide
/// ones. The broker that receives the request does this before it forwards the request: the controller does
/// not know the broker's static configuration, and a Kafka controller does not know what Ottla supports.
///
/// Errors: `INVALID_CONFIG` for a setting that Ottla cannot honor, `INVALID_REQUEST` for an invalid one.
pub fn broker_update(current: &ConfigLayers, configs: &Configs, per_broker: bool) -> Result<(), ApiError> {
    let existing = if per_broker { current.broker() } else { current.cluster_default() };
    let changed = changed(configs, existing);
    dynamic_broker_configs(&changed, per_broker)?;
    for (key, value) in &changed {
        support::check_dynamic(key, value).map_err(ApiError::invalid_config)?;
    }

    effective_broker_config(current, configs, per_broker)?;
    let configs = configs.iter().map(|(key, value)| (Arc::from(&**key), Arc::from(&**value))).collect();
    broker::check_thread_counts(current, &current.with_dynamic(configs, per_broker))
        .map_err(ApiError::invalid_request)
}

/// Keys for the key store and trust store of a listener.
///
/// Source: Kafka `DYNAMIC_SECURITY_CONFIGS`.
const SECURITY_KEYS: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Returns the `<key>` in `listener.name.<listener>.<key>`.
fn listener_key(name: &str) -> Option<&str> {
    name.strip_prefix("listener.name.")?.split_once('.').map(|(_, key)| key)
}

fn parse(def: Option<&ConfigDef>, text: &str) -> Result<Option<ConfigValue>, ApiError> {
    let parsed = def.map(|def| def.parse(text)).transpose();
    parsed.map_err(|error| ApiError::invalid_config(error.to_string()))
}

/// Returns `true` if the key is a list, and so supports the APPEND and SUBTRACT operations.
#[must_use]
pub fn is_list(def: Option<&ConfigDef>) -> bool {
    def.is_some_and(|def| def.value_type == super::ConfigType::List)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()
    }

    fn code_and_text(result: Result<(), ApiError>) -> (i16, String) {
        result.map_or_else(|error| (error.code.0, error.text().to_string()), |()| (0, String::new()))
    }

    #[test]
    fn topic_configs_are_validated_individually_and_together() {
        let check = |pairs: &[(&str, &str)]| {
            code_and_text(topic_configs(&configs(pairs), &ConfigMap::new(), &ConfigLayers::default()))
        };
        assert_eq!(check(&[("retention.ms", "1"), ("ack.durability", "synced")]).0, 0);
        assert_eq!(check(&[("nope", "1")]), (40, "Unknown topic config name: nope".into()));
        assert_eq!(check(&[("segment.bytes", "1")]).0, 40);
        assert_eq!(
            check(&[("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "8")]).1,
            "conflict topic config setting min.compaction.lag.ms (9) > max.compaction.lag.ms (8)"
        );
        assert!(
            check(&[("remote.storage.enable", "true")])
                .1
                .starts_with("Tiered Storage functionality is disabled")
        );
    }

    #[test]
    fn tiered_topic_needs_delete_policy_and_consistent_retention() {
        let static_config = [("ottla.remote.storage.url", "file:///bucket")].into_iter().collect();
        let layers = ConfigLayers::of_static(Arc::new(static_config));
        for (extra, expected) in [
            (&[("local.retention.ms", "1000"), ("cleanup.policy", "")][..], ""),
            (&[("remote.log.copy.disable", "true")], ""),
            (&[("cleanup.policy", "compact,delete")], "only supports topics with cleanup.policy=delete"),
            (&[("local.retention.ms", "-1")], "must not be -1"),
            (&[("local.retention.bytes", "11"), ("retention.bytes", "10")], "must not be more than"),
            (&[("local.retention.ms", "1000"), ("remote.log.copy.disable", "true")], "the identical value"),
            (&[("local.retention.ms", "1000"), ("remote.copy.lag.ms", "1001")], "must not exceed"),
        ] {
            let tiered = configs(&[&[("remote.storage.enable", "true")], extra].concat());
            match topic_configs(&tiered, &ConfigMap::new(), &layers) {
                Ok(()) => assert_eq!(expected, "", "{extra:?}"),
                Err(error) => {
                    assert!(!expected.is_empty() && error.to_string().contains(expected), "{error}")
                }
            }
        }
    }

    #[test]
    fn stored_value_beyond_the_bounds_blocks_no_change_of_another_key() {
        type Check<'a> = &'a dyn Fn(&Configs, &ConfigMap) -> Result<(), ApiError>;

        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\nlog.dirs=/a\n\
                    listeners=PLAINTEXT://:1,C://:2\nlog.cleaner.max.compaction.lag.ms=5\n\
                    log.retention.ms=5\nottla.remote.storage.url=file:///bucket";
        let static_config = super::super::StaticConfig::from_properties(text).unwrap();
        let layers = ConfigLayers::of_static(Arc::new(static_config));
        let check = |validate: Check<'_>, stored: &[(&str, &str)], other: (&str, &str)| {
            let proposed = configs(&[stored, &[other]].concat());
            let existing =
                stored.iter().map(|&(key, value)| (Arc::<str>::from(key), Arc::<str>::from(value)));
            assert!(validate(&proposed, &ConfigMap::new()).is_err(), "{stored:?}");
            assert_eq!(code_and_text(validate(&proposed, &existing.collect())), (0, String::new()));
        };

        let group: Check<'_> = &|proposed, existing| group_configs("g", proposed, existing, &layers);
        for stored in [
            ("consumer.session.timeout.ms", "61000"),
            ("consumer.session.timeout.ms", "5500"),
            ("share.release.backoff.ms", "61000"),
            ("streams.task.offset.interval.ms", "14999"),
            ("streams.assignor.name", "a.Assignor"),
        ] {
            check(group, &[stored], ("consumer.heartbeat.interval.ms", "6000"));
        }

        let topic: Check<'_> = &|proposed, existing| topic_configs(proposed, existing, &layers);
        check(topic, &[("min.compaction.lag.ms", "9")], ("segment.ms", "1000"));
        check(
            topic,
            &[("remote.storage.enable", "true"), ("local.retention.ms", "9")],
            ("segment.ms", "1000"),
        );

        let broker: Check<'_> =
            &|proposed, existing| broker_update(&layers.with_dynamic(existing.clone(), true), proposed, true);
        check(broker, &[("cordoned.log.dirs", "/removed")], ("log.retention.ms", "1000"));
        check(broker, &[("log.cleaner.threads", "x")], ("log.retention.ms", "1000"));
    }

    #[test]
    fn client_metrics_intervals_and_patterns_are_validated() {
        let check = |pairs: &[(&str, &str)]| code_and_text(client_metrics_configs("m", &configs(pairs))).0;
        assert_eq!(check(&[("interval.ms", "100"), ("match", "client_id=a.*,client_software_name=x")]), 0);
        assert_eq!(check(&[("interval.ms", "99")]), 42);
        assert_eq!(check(&[("interval.ms", "x")]), 40);
        assert_eq!(check(&[("match", "client_id=team=a")]), 0, "only the first `=` separates");
        assert_eq!(check(&[("match", "nope=1")]), 40);
        assert_eq!(check(&[("match", "client_id")]), 40);
        assert_eq!(check(&[("match", "client_id=(a")]), 40);
        assert_eq!(check(&[("match", "client_id=*")]), 40);
        assert_eq!(check(&[("match", "client_id=(?!a)\\Q(\\E")]), 0, "valid in Java");
        assert_eq!(check(&[("other", "1")]), 42);
    }

    #[test]
    fn dynamic_broker_configs_must_be_consistent_with_static_config() {
        let text = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\nlog.dirs=/a,/b\n\
                    listeners=PLAINTEXT://:1,C://:2";
        let static_config = super::super::StaticConfig::from_properties(text).unwrap();
        let layers = ConfigLayers::of_static(Arc::new(static_config));
        let zero = ("max.connections.per.ip", "0");
        for (pairs, code) in [
            (&[("listeners", "PLAINTEXT://:3")][..], 42),
            (&[("listeners", "PLAINTEXT://:3,C://:2")], 42),
            (&[("listeners", "PLAINTEXT://:1,C://:2")], 0),
            (&[("log.retention.ms", "0")], 42),
            (&[("log.retention.ms", "-1")], 0),
            (&[zero], 42),
            (&[zero, ("max.connections.per.ip.overrides", "127.0.0.1:5")], 0),
            (&[("cordoned.log.dirs", "/c")], 42),
            (&[("cordoned.log.dirs", "/a,*")], 42),
            (&[("cordoned.log.dirs", "/a")], 0),
        ] {
            let error = code_and_text(effective_broker_config(&layers, &configs(pairs), true));
            assert_eq!(error.0, code, "{pairs:?}: {}", error.1);
        }
    }

    #[test]
    fn dynamic_broker_configs_respect_their_update_mode() {
        let check = |pairs: &[(&str, &str)], per_broker| {
            code_and_text(dynamic_broker_configs(&configs(pairs), per_broker))
        };
        assert_eq!(check(&[("log.retention.ms", "5")], false).0, 0);
        assert_eq!(check(&[("my.own.key", "5")], false).0, 0);
        assert_eq!(
            check(&[("node.id", "5")], true),
            (42, "Cannot update these configs dynamically: [node.id]".into())
        );
        assert_eq!(
            check(&[("listeners", "PLAINTEXT://:1")], false).1,
            "Cannot update these configs at default cluster level, broker id must be specified: [listeners]"
        );
        assert_eq!(check(&[("log.cleaner.threads", "x")], false).0, 42);
        assert!(check(&[("ssl.keystore.location", "x")], true).1.starts_with("These security configs"));
        assert_eq!(check(&[("listener.name.a.ssl.keystore.location", "x")], true).0, 0);
    }

    #[test]
    fn broker_names_are_node_ids() {
        assert_eq!(code_and_text(broker_resource_name("")).0, 0);
        assert_eq!(code_and_text(broker_resource_name("7")).0, 0);
        assert_eq!(code_and_text(broker_resource_name("-7")).1, "Invalid negative broker ID.");
        assert_eq!(
            code_and_text(broker_resource_name("x")).1,
            "Unable to parse broker name as a base 10 number."
        );
    }
}
