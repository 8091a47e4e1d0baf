//! Settings that Ottla cannot honor. Those that request protection or durability are rejected; all others
//! produce a warning (docs/decisions/0033).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::listeners::parse_protocol_map;
use super::static_config::listener_scoped;
use super::validate::is_true;
use super::{
    ConfigDef, ConfigLayers, ConfigValue, StaticConfigError, Status, broker_def, describe, placeholders,
};
use crate::image::{ConfigResourceType, SecurityProtocol};

const AUTHORIZER: &str = "authorizer.class.name";
const ALLOW_UNENFORCED: &str = "ottla.allow.unenforced.security";
const CONFIG_PROVIDERS: &str = "config.providers";

/// Checks the static and dynamic configs for unsupported settings.
///
/// Errors: [`StaticConfigError::Unsupported`] for the first setting that Ottla rejects.
pub fn check(layers: &ConfigLayers) -> Result<(), StaticConfigError> {
    let is_unenforced_allowed = layers.static_config().get(ALLOW_UNENFORCED).is_some_and(is_true);
    for (key, value) in layers.static_config().iter() {
        if !(key == AUTHORIZER && is_unenforced_allowed) {
            check_value(key, value).map_err(StaticConfigError::Unsupported)?;
        }
    }
    check_listeners(&ConfigLayers::of_static(Arc::clone(layers.static_config())))?;
    // A dynamic config can only be deleted while the cluster runs, so there must be a way to start with it.
    if is_unenforced_allowed {
        return Ok(());
    }
    let mut dynamic = layers.cluster_default().iter().chain(layers.broker());
    let checked = dynamic.try_for_each(|(key, value)| check_value(key, value));
    checked.and_then(|()| check_listeners(layers).map_err(|error| error.to_string())).map_err(|reason| {
        StaticConfigError::Unsupported(format!(
            "{reason}. It is a dynamic broker config: start once with {ALLOW_UNENFORCED}=true and delete it \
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
    let plain = listener_scoped(key).unwrap_or(key);
    if plain.starts_with("sasl.") {
        return Err(format!("{key} cannot be set: Ottla does not support SASL yet"));
    }
    Ok(())
}

/// Returns the reason why a setting of a resource has no effect, or `None` if it takes effect.
#[must_use]
pub fn why_ignored(kind: ConfigResourceType, key: &str, value: &str) -> Option<&'static str> {
    let plain = listener_scoped(key).filter(|_| kind == ConfigResourceType::Broker);
    let Some(def) = describe::def_of(kind, plain.unwrap_or(key)) else {
        let is_provider_config = kind == ConfigResourceType::Broker && key.starts_with(CONFIG_PROVIDERS);
        return (!is_provider_config).then_some("the key is unknown");
    };
    match def.status {
        Status::Implemented if plain.is_none() => None,
        Status::Implemented if key.contains(char::is_uppercase) => {
            Some("the listener name in a key must be in lower case")
        }
        Status::Implemented if matches!(def.name, "max.connections" | "max.connection.creation.rate") => None,
        Status::Implemented if def.name.starts_with("ssl.") => None,
        Status::Implemented => Some("the key cannot be set for one listener"),
        Status::Rejected(_) if is_default(def, value) => None,
        Status::NotYet(reason) | Status::NotApplicable(reason) | Status::Rejected(reason) => Some(reason),
    }
}

fn check_value(key: &str, value: &str) -> Result<(), String> {
    match broker_def(listener_scoped(key).unwrap_or(key)) {
        Some(def @ ConfigDef { status: Status::Rejected(reason), .. }) if !is_default(def, value) => {
            let remedy = match key {
                AUTHORIZER => {
                    format!("Remove the key, or set {ALLOW_UNENFORCED}=true to run without access control")
                }
                _ => "Remove the key, or keep this node on Apache Kafka".to_owned(),
            };
            Err(format!("{key} is not supported: {reason}. {remedy}"))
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

/// Rejects SASL on the listeners that the node binds, and on the controller listener, which a broker without
/// the controller role connects to but does not bind.
fn check_listeners(layers: &ConfigLayers) -> Result<(), StaticConfigError> {
    let (listeners, controllers) = (list(layers, "listeners"), list(layers, "controller.listener.names"));
    let protocols = listener_protocols(layers)?;
    let bound = listeners.iter().filter_map(|listener| Some(listener.split_once("://")?.0));
    for name in bound.chain(controllers.first().map(String::as_str)).map(str::to_uppercase) {
        if let Some(protocol) = protocols
            .get(&name)
            .filter(|it| !matches!(**it, SecurityProtocol::PLAINTEXT | SecurityProtocol::SSL))
        {
            return Err(StaticConfigError::Unsupported(format!(
                "listener {name} uses {}, and Ottla supports only PLAINTEXT and SSL so far. Remove the \
                 listener, or keep this node on Apache Kafka",
                protocol.name()
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{StaticConfig, broker_defs};

    fn layers(text: &str) -> ConfigLayers {
        ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(text).unwrap()))
    }

    #[test]
    fn unsupported_security_settings_fail_startup() {
        for setting in [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "create.topic.policy.class.name=a.Policy",
            "alter.config.policy.class.name=a.Policy",
            "client.quota.callback.class=a.Quota",
            "principal.builder.class=a.Builder",
            "listener.name.plaintext.principal.builder.class=a.Builder",
            "group.share.persister.class.name=a.Persister",
            "group.streams.assignors=sticky,a.Assignor",
            "remote.log.storage.system.enable=TRUE",
        ] {
            let (key, _) = setting.split_once('=').unwrap();
            let error = check(&layers(setting)).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{key} is not supported: ")), "{error}");
            let allowed = check(&layers(&format!("{setting}\n{ALLOW_UNENFORCED}=true")));
            assert_eq!(allowed.is_ok(), key == AUTHORIZER, "{key}");
        }
    }

    #[test]
    fn default_values_are_never_rejected() {
        for def in broker_defs() {
            assert_eq!(check_value(def.name, def.default_text().unwrap_or_default()), Ok(()));
        }
    }

    #[test]
    fn secured_listener_fails_startup_even_if_node_only_connects_to_it() {
        let map = "listener.security.protocol.map=A:PLAINTEXT,B:SASL_SSL\n";
        assert_eq!(check(&layers(&format!("{map}listeners=A://:1"))), Ok(()));
        for setting in ["listeners=A://:1,b://:2", "listeners=A://:1\ncontroller.listener.names=B"] {
            let error = check(&layers(&format!("{map}{setting}"))).unwrap_err().to_string();
            assert!(error.starts_with("listener B uses SASL_SSL"), "{error}");
        }
    }

    #[test]
    fn every_ignored_key_has_warning() {
        let reason = |key: &str| why_ignored(ConfigResourceType::Broker, key, "7");
        for def in broker_defs() {
            assert_eq!(reason(def.name).is_none(), def.status == Status::Implemented, "{}", def.name);
        }
        assert_eq!(reason("listener.name.a.max.connections"), None);
        for key in ["listener.name.A.max.connections", "listener.name.a.message.max.bytes", "no.such.key"] {
            assert!(reason(key).is_some(), "{key}");
        }
    }
}
