//! The review of the configs that a running Kafka node reports through DescribeConfigs, without I/O.
//!
//! It applies the rules of a start, as far as they need neither files nor hidden values.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::problem::Problem;
use ottla_config::remote_storage::{CLASS_KEY, PluginKeys, URL_KEY};
use ottla_config::review::{definition, is_known, is_tuning_key, why_ignored, why_unknown};
use ottla_config::translation::{KRAFT_MIGRATION_ENABLE, old_key, translate};
use ottla_metadata::config::{ConfigLayers, StaticConfig, broker_def, support, validate};
use ottla_metadata::image::ConfigResourceType;
use ottla_migration::import::is_imported_broker_config;
use ottla_migration::review::confluent_tiering;

use crate::remote_storage::check_class;
use crate::security::{NodeSasl, uses_sasl};

/// Configs by key. Kafka hides the values of passwords, and of keys that it does not know: they are `None`.
pub type ReportedValues = BTreeMap<String, Option<String>>;

const IGNORE_DYNAMIC: &str = "ottla.ignore.unsupported.dynamic.configs";
/// The package of the callback handlers that Ottla has equivalents of.
const KAFKA_PACKAGE: &str = "org.apache.kafka.common.security.";

/// Returns the problems of a node's configuration file. Each subject is a key.
#[must_use]
pub fn review_file(values: &ReportedValues) -> Vec<Problem> {
    let mut config = visible(values);
    let is_set = |key| config.get(key).is_some_and(|value| !value.trim().is_empty());
    let has_zookeeper = is_set("zookeeper.connect") && !is_set("process.roles");
    let mut problems = unsupported_elsewhere(config.iter());

    // As at a start, a ZooKeeper configuration is translated first.
    if has_zookeeper {
        let translation = translate(&config);
        problems.extend(translation.problems);
        config = translation.config;
    } else if config.get(KRAFT_MIGRATION_ENABLE).is_some_and(validate::is_true) {
        let reason =
            "Kafka's own migration to KRaft (KIP-866) is not finalized: finish it, and remove the key";
        problems.push(Problem::blocker(KRAFT_MIGRATION_ENABLE, reason));
    }

    // Each key is checked alone, so that one rejected key does not hide the others.
    let mut accepted = StaticConfig::default();
    for (key, value) in config.iter() {
        let alone = Arc::new(StaticConfig::from_iter([(key, value)]));
        let parsed = alone.check().map(drop);
        match parsed.and_then(|()| support::check(&ConfigLayers::of_static(alone))) {
            Ok(()) => accepted.set(key, value),
            Err(error) => problems.push(Problem::blocker(key, error.to_string())),
        }
    }

    // The checks between keys see only the accepted ones.
    let layers = ConfigLayers::of_static(Arc::new(accepted));
    problems.extend(validate::broker_errors(&layers).into_iter().map(conflict));
    problems.extend(sasl_problems(&layers));
    problems.extend(plugin_problem(&config));

    // Last come the warnings about keys without an effect. A key that already has a problem gets none, and
    // neither does one that the translation has handled.
    let plugin_keys = PluginKeys::of(&config);
    let ignored = values.iter().filter(|(key, _)| !problems.iter().any(|problem| problem.subject == **key));
    let ignored = ignored.filter(|(key, _)| !has_zookeeper || old_key(key).is_none());
    let ignored: Vec<_> = ignored
        .filter_map(|(key, value)| match plugin_keys.get(key) {
            Some(known) => known.why_ignored.map(|reason| no_effect_warning(key, reason)),
            None => no_effect(key, value.as_deref()),
        })
        .collect();
    [problems, ignored].concat()
}

/// Returns the problems of the dynamic configs of one node or of all. `file` is that node's configuration
/// file.
#[must_use]
pub fn review_dynamic(
    file: &ReportedValues,
    values: &ReportedValues,
    is_per_broker: bool,
    has_zookeeper: bool,
) -> Vec<Problem> {
    // The only static config that counts here is the one with which a start tolerates unsupported dynamic
    // configs.
    let ignore = file.get(IGNORE_DYNAMIC).cloned().flatten().map(|value| (IGNORE_DYNAMIC, value));
    let base = ConfigLayers::of_static(Arc::new(ignore.into_iter().collect()));

    let review = |(key, value): (&String, &Option<String>)| {
        // The static-only keys are the SASL configs. A node takes its own from ZooKeeper.
        if has_zookeeper && is_per_broker && support::why_static_only(key).is_some() {
            return None;
        }
        if has_zookeeper && !is_imported_broker_config(key, is_per_broker) {
            let reason = "the dynamic config is not imported, so the file must have the same value";
            return Some(Problem::warning(key, reason));
        }

        // Each key is checked alone, so that one rejected key does not hide the others. A hidden value counts
        // as empty.
        let configs = [(key.as_str(), value.as_deref().unwrap_or_default())].into_iter().collect();
        match support::check(&base.with_dynamic(configs, is_per_broker)) {
            Err(error) => Some(Problem::blocker(key, error.to_string())),

            // An empty value counts as the default of an unsupported key, such as `principal.builder.class`.
            // So a key of that kind gets no warning if the check tolerates it.
            Ok(()) if support::why_ignored(ConfigResourceType::Broker, key, "").is_none() => None,
            Ok(()) => no_effect(key, value.as_deref()),
        }
    };
    values.iter().filter_map(review).collect()
}

/// Returns a blocker for each dynamic config without which a KRaft broker cannot load a key store. Kafka
/// reads them before it opens its listeners, but Ottla needs the listeners to learn them.
pub fn missing_at_start<'a>(file: &ReportedValues, dynamic: impl Iterator<Item = &'a str>) -> Vec<Problem> {
    let dynamic: Vec<_> = dynamic.collect();
    let listeners = file.get("listeners").cloned().flatten().unwrap_or_default().to_lowercase();

    // The result is `None` for a key that does not belong to a listener.
    let is_needed = |key: &str| {
        let (listener, name) = key.strip_prefix("listener.name.")?.split_once('.')?;
        let scoped = |name: &str| format!("listener.name.{listener}.{name}");
        let in_file = |name: &str| file.contains_key(name) || file.contains_key(&scoped(name));
        let stores = ["ssl.keystore.location", "ssl.keystore.key"];
        let has_store = stores.into_iter().any(in_file);

        // If a dynamic config replaces the file's store, the start loads the file's, and needs no dynamic
        // password.
        let is_replaced = stores.into_iter().any(|store| dynamic.contains(&scoped(store).as_str()));
        let is_password = ["ssl.keystore.password", "ssl.key.password"].contains(&name);
        let is_missing = if has_store {
            is_password && !is_replaced && !in_file(name)
        } else {
            is_password || stores.contains(&name)
        };

        Some(
            is_missing && listeners.split(',').any(|entry| entry.trim().starts_with(&format!("{listener}:"))),
        )
    };

    let reason = "the value is only a dynamic config, but Ottla needs it to start: set it in the file too";
    dynamic
        .iter()
        .filter(|key| is_needed(key) == Some(true))
        .map(|key| Problem::blocker(key, reason))
        .collect()
}

/// Returns the blockers among the keys of other distributions, which a start would only warn about.
pub(super) fn unsupported_elsewhere<'a>(settings: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Problem> {
    settings.filter_map(|(key, value)| confluent_tiering(key, value)).collect()
}

/// Converts a message of [`validate::broker_errors`], which starts with a key.
pub(super) fn conflict(message: String) -> Problem {
    let key = message.split(' ').next().unwrap_or_default().to_owned();
    Problem::blocker(key, message)
}

fn visible(values: &ReportedValues) -> StaticConfig {
    values.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_deref()?))).collect()
}

/// Returns a warning if the setting has no effect, unless it only tunes the Java broker.
fn no_effect(key: &str, value: Option<&str>) -> Option<Problem> {
    let reason = match value {
        _ if is_tuning_key(key) || broker_def(key).is_some() && !is_known(key) => return None,
        _ if !is_known(key) => why_unknown(key, None, false),
        // A key that Kafka 3 does not know has a hidden value, which may be the default.
        None if definition(key).is_some_and(|def| !def.is_sensitive()) => return None,
        value => why_ignored(key, value.unwrap_or_default())?.to_owned(),
    };
    Some(no_effect_warning(key, &reason))
}

fn no_effect_warning(key: &str, reason: &str) -> Problem {
    Problem::warning(key, format!("configuration key has no effect: {reason}"))
}

/// Returns a blocker for a plug-in of tiered storage that is not built in. Kafka hides the plug-in's values.
fn plugin_problem(config: &StaticConfig) -> Option<Problem> {
    let is_enabled = config.get("remote.log.storage.system.enable").is_some_and(validate::is_true);
    if !is_enabled || config.get(URL_KEY).is_some() {
        return None;
    }

    let class = config.get(CLASS_KEY)?;
    Some(Problem::blocker(CLASS_KEY, check_class(Some(class)).err()?.to_string()))
}

/// Returns the blockers of the SASL listeners that show without their JAAS entries.
fn sasl_problems(layers: &ConfigLayers) -> Vec<Problem> {
    let config = layers.static_config();
    let protocols = support::listener_protocols(layers).unwrap_or_default();
    let listeners = config.get("listeners").unwrap_or_default().split(',');
    let names = listeners.filter_map(|listener| Some(listener.trim().split_once(':')?.0.to_uppercase()));

    let mut problems = Vec::new();
    for name in names.filter(|name| protocols.get(name).copied().is_some_and(uses_sasl)) {
        let missing = NodeSasl::missing_mechanisms(config, &name).into_iter();
        problems.extend(missing.map(|reason| Problem::blocker("sasl.enabled.mechanisms", reason)));

        // Only Kafka's own callback handlers have equivalents.
        let prefix = format!("listener.name.{}.", name.to_lowercase());
        let handlers = config.iter().filter(|(key, _)| {
            key.starts_with(&prefix) && key.ends_with(".sasl.server.callback.handler.class")
        });
        for (key, class) in handlers.filter(|(_, class)| !class.trim().starts_with(KAFKA_PACKAGE)) {
            problems.push(Problem::blocker(key, format!("the Java class {class} cannot be loaded")));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> ReportedValues {
        let pairs = text.split_whitespace().map(|item| item.split_once('=').unwrap());
        pairs.map(|(key, value)| (key.to_owned(), (value != "hidden").then(|| value.to_owned()))).collect()
    }

    fn subjects(problems: &[Problem]) -> String {
        let subject = |it: &Problem| format!("{}{}", if it.is_blocker() { "!" } else { "?" }, it.subject);
        problems.iter().map(subject).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn old_keys_are_accepted_only_with_zookeeper() {
        let file = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer zookeeper.connect=z \
                    password.encoder.secret=hidden super.users=hidden log.segment.bytes=1048576";
        assert_eq!(subjects(&review_file(&values(file))), "");
        let kraft = values(&format!("{file} process.roles=broker {KRAFT_MIGRATION_ENABLE}=true"));
        assert_eq!(
            subjects(&review_file(&kraft)),
            format!(
                "!{KRAFT_MIGRATION_ENABLE} !authorizer.class.name ?password.encoder.secret ?zookeeper.connect"
            )
        );
    }

    #[test]
    fn plug_ins_of_used_listeners_are_blockers() {
        let handler = "plain.sasl.server.callback.handler.class";
        let file = format!(
            "listeners=A://:1,B://:2 listener.security.protocol.map=A:SASL_SSL,B:SSL \
             replica.selector.class=a.B sasl.enabled.mechanisms=PLAIN,AWS_MSK_IAM \
             listener.name.a.{handler}=a.B listener.name.b.{handler}=a.B confluent.tier.feature=true"
        );
        let keys = "!confluent.tier.feature !replica.selector.class !sasl.enabled.mechanisms";
        assert_eq!(subjects(&review_file(&values(&file))), format!("{keys} !listener.name.a.{handler}"));
    }

    #[test]
    fn dynamic_sasl_config_blocks_a_roll() {
        let key = "listener.name.a.plain.sasl.jaas.config";
        let dynamic = values(&format!("{key}=hidden leader.replication.throttled.rate=5 log.retention.ms=5"));
        let review =
            |file, has_zookeeper| subjects(&review_dynamic(&values(file), &dynamic, true, has_zookeeper));
        assert_eq!([review("", false), review("", true)], [format!("!{key}"), String::new()]);
        assert_eq!(review("ottla.ignore.unsupported.dynamic.configs=true", false), "");
    }

    #[test]
    fn key_store_of_static_listener_must_be_complete_in_the_file() {
        let location = "listener.name.a.ssl.keystore.location";
        let password = "listener.name.a.ssl.keystore.password";
        for (file, dynamic, expected) in [
            ("listeners=A://:1 ssl.keystore.location=f", &[password][..], 1),
            ("listeners=A://:1 ssl.keystore.location=f ssl.keystore.password=hidden", &[password], 0),
            ("listeners=A://:1 ssl.keystore.location=f", &[location, password], 0),
            ("listeners=A://:1", &[location, password], 2),
            ("listeners=B://:1", &[location, password], 0),
        ] {
            assert_eq!(missing_at_start(&values(file), dynamic.iter().copied()).len(), expected, "{file}");
        }
    }
}
