//! Settings that Ottla cannot honor. Those that request protection or durability are rejected; all others
//! produce a warning (docs/design/security.md#unsupported-configs).

use std::collections::BTreeMap;

use super::listeners::parse_protocol_map;
use super::static_config::listener_scoped;
use super::validate::is_true;
use super::{
    ConfigDef, ConfigLayers, ConfigValue, StaticConfigError, Status, broker_def, describe, placeholders,
};
use crate::authorizer::STANDARD_AUTHORIZER;
use crate::image::{ConfigResourceType, SecurityProtocol};

const AUTHORIZER: &str = "authorizer.class.name";
const IGNORE_DYNAMIC: &str = "ottla.ignore.unsupported.dynamic.configs";
const CONFIG_PROVIDERS: &str = "config.providers";
/// Keys that take effect only for one mechanism of one listener.
const MECHANISM_KEYS: [&str; 2] = ["sasl.jaas.config", "sasl.server.callback.handler.class"];
/// Keys of SASL logins that do not start with `sasl.`.
const LOGIN_KEYS: [&str; 2] = ["connections.max.reauth.ms", "connection.failed.authentication.delay.ms"];

/// Checks the static and dynamic configs for unsupported settings.
///
/// Errors: [`StaticConfigError::Unsupported`] for the first setting that Ottla rejects.
pub fn check(layers: &ConfigLayers) -> Result<(), StaticConfigError> {
    for (key, value) in layers.static_config().iter() {
        check_value(key, value).map_err(StaticConfigError::Unsupported)?;
    }

    // A dynamic config can only be deleted while the cluster runs, so there must be a way to start with it.
    if layers.static_config().get(IGNORE_DYNAMIC).is_some_and(is_true) {
        return Ok(());
    }

    let mut dynamic = layers.cluster_default().iter().chain(layers.broker());
    let checked = dynamic.try_for_each(|(key, value)| check_value(key, value).and(check_not_sasl(key)));
    checked.map_err(|reason| {
        StaticConfigError::Unsupported(format!(
            "{reason}. It is a dynamic broker config: start once with {IGNORE_DYNAMIC}=true and delete it \
             with kafka-configs.sh"
        ))
    })
}

/// Checks a value that a request sets on this broker or on all brokers.
///
/// Errors: the reason why Ottla rejects it. The value is not part of the message, because it may be a secret.
pub(crate) fn check_dynamic(key: &str, value: &str) -> Result<(), String> {
    check_value(key, value)?;
    if key.starts_with(CONFIG_PROVIDERS) || placeholders(value).next().is_some() {
        return Err(format!("{key} cannot be set: config providers work only in the configuration file"));
    }
    check_not_sasl(key)
}

/// Returns the reason why `key` cannot be a dynamic broker config, if it is a SASL config. Those name files
/// and URLs that the node reads, which no request may choose (docs/design/security.md#sasl).
#[must_use]
pub fn why_static_only(key: &str) -> Option<&'static str> {
    let is_sasl = listener_scoped(key).unwrap_or(key).starts_with("sasl.");
    is_sasl.then_some("SASL configs are read only from the configuration file")
}

fn check_not_sasl(key: &str) -> Result<(), String> {
    match why_static_only(key) {
        Some(reason) => Err(format!("{key} cannot be set: {reason}")),
        None => Ok(()),
    }
}

/// Returns the reason why a setting of a resource has no effect, or `None` if it takes effect.
#[must_use]
pub fn why_ignored(kind: ConfigResourceType, key: &str, value: &str) -> Option<&'static str> {
    let plain = if kind == ConfigResourceType::Broker { listener_scoped(key) } else { None };
    let Some(def) = describe::def_of(kind, plain.unwrap_or(key)) else {
        let is_provider_config = kind == ConfigResourceType::Broker && key.starts_with(CONFIG_PROVIDERS);
        return if is_provider_config { None } else { Some("the key is unknown") };
    };

    match def.status {
        Status::Implemented if MECHANISM_KEYS.contains(&def.name) && !has_mechanism_prefix(key, def.name) => {
            Some("the key needs the prefix listener.name.<listener>.<mechanism>.")
        }
        Status::Implemented if plain.is_none() => None,
        // The remaining implemented keys have the prefix of a listener.
        Status::Implemented if key.contains(char::is_uppercase) => {
            Some("the listener name in a key must be in lower case")
        }
        Status::Implemented if matches!(def.name, "max.connections" | "max.connection.creation.rate") => None,
        Status::Implemented if def.name.starts_with("ssl.") => None,
        Status::Implemented if def.name.starts_with("sasl.") || LOGIN_KEYS.contains(&def.name) => None,
        Status::Implemented => Some("the key cannot be set for one listener"),
        Status::Rejected(_) if is_default(def, value) => None,
        Status::NotYet(reason) | Status::NotApplicable(reason) | Status::Rejected(reason) => Some(reason),
    }
}

/// Returns `true` if `key` is `listener.name.<listener>.<mechanism>.<name>`.
fn has_mechanism_prefix(key: &str, name: &str) -> bool {
    let scope = key.strip_prefix("listener.name.").and_then(|key| key.strip_suffix(name));
    scope.is_some_and(|scope| scope.matches('.').count() == 2)
}

fn check_value(key: &str, value: &str) -> Result<(), String> {
    match broker_def(listener_scoped(key).unwrap_or(key)) {
        Some(def @ ConfigDef { status: Status::Rejected(reason), .. }) if !is_default(def, value) => Err(
            format!("{key} is not supported: {reason}. Remove the key, or keep this node on Apache Kafka"),
        ),
        Some(def) if def.name == AUTHORIZER && !["", STANDARD_AUTHORIZER].contains(&value.trim()) => {
            Err(format!(
                "{key} is not supported: Java classes cannot be loaded. Set it to {STANDARD_AUTHORIZER}, \
                 which is built in, or keep this node on Apache Kafka"
            ))
        }
        _ => Ok(()),
    }
}

fn is_default(def: &ConfigDef, value: &str) -> bool {
    value.trim().is_empty()
        || def.default_text().is_some_and(|default| def.parse(default) == def.parse(value))
}

/// Returns the security protocol of each listener name (`listener.security.protocol.map`).
///
/// Errors: the map is malformed.
pub fn listener_protocols(
    layers: &ConfigLayers,
) -> Result<BTreeMap<String, SecurityProtocol>, StaticConfigError> {
    const PROTOCOL_MAP: &str = "listener.security.protocol.map";
    let map = broker_def(PROTOCOL_MAP).and_then(|def| layers.value(def));
    let map = map.map(|map| map.to_string()).unwrap_or_default();
    let is_default = layers.set_in(PROTOCOL_MAP).next().is_none();
    parse_protocol_map(&map, is_default, &list(layers, "controller.listener.names"))
}

fn list(layers: &ConfigLayers, key: &str) -> Vec<String> {
    match broker_def(key).and_then(|def| layers.value(def)) {
        Some(ConfigValue::List(items)) => items,
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::config::{StaticConfig, broker_defs};

    fn layers(text: &str) -> ConfigLayers {
        ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(text).unwrap()))
    }

    #[test]
    fn unsupported_security_settings_fail_startup() {
        for setting in [
            "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
            "create.topic.policy.class.name=a.Policy",
            "alter.config.policy.class.name=a.Policy",
            "client.quota.callback.class=a.Quota",
            "principal.builder.class=a.Builder",
            "listener.name.plaintext.principal.builder.class=a.Builder",
            "group.share.persister.class.name=a.Persister",
            "group.streams.assignors=sticky,a.Assignor",
            "remote.log.metadata.manager.class.name=a.Manager",
        ] {
            let (key, _) = setting.split_once('=').unwrap();
            let error = check(&layers(setting)).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{key} is not supported: ")), "{error}");
            assert!(check(&layers(&format!("{setting}\n{IGNORE_DYNAMIC}=true"))).is_err(), "{key}");
        }
        assert_eq!(check(&layers(&format!("{AUTHORIZER}={STANDARD_AUTHORIZER}"))), Ok(()));
    }

    #[test]
    fn policy_plug_in_is_rejected_with_the_names_of_the_policies() {
        for key in ["create.topic.policy.class.name", "alter.config.policy.class.name"] {
            let error = check(&layers(&format!("{key}=a.Policy"))).unwrap_err().to_string();
            assert!(error.contains("ottla.policy.config.bounds"), "{error}");
        }
    }

    #[test]
    fn default_values_are_never_rejected() {
        for def in broker_defs() {
            assert_eq!(check_value(def.name, def.default_text().unwrap_or_default()), Ok(()));
        }
    }

    #[test]
    fn sasl_configs_are_accepted_only_from_configuration_file() {
        let key = "listener.name.a.plain.sasl.jaas.config";
        assert_eq!(check(&layers(&format!("{key}=a"))), Ok(()));
        assert_eq!(why_ignored(ConfigResourceType::Broker, key, "a"), None);
        for key in [key, "sasl.enabled.mechanisms", "listener.name.a.sasl.oauthbearer.jwks.endpoint.url"] {
            assert!(check_dynamic(key, "a").unwrap_err().contains("only from the configuration file"));
            let stored = layers("").with_dynamic([(key, "a")].into_iter().collect(), true);
            assert!(check(&stored).unwrap_err().to_string().starts_with(key));
        }
    }

    #[test]
    fn every_ignored_key_has_warning() {
        let reason = |key: &str| why_ignored(ConfigResourceType::Broker, key, "7");
        for def in broker_defs() {
            let takes_effect = def.status == Status::Implemented && !MECHANISM_KEYS.contains(&def.name);
            assert_eq!(reason(def.name).is_none(), takes_effect, "{}", def.name);
        }
        assert_eq!(reason("listener.name.a.max.connections"), None);
        for key in ["listener.name.A.max.connections", "listener.name.a.message.max.bytes", "no.such.key"] {
            assert!(reason(key).is_some(), "{key}");
        }
    }
}
