//! The import of dynamic broker configs and their passwords.
//!
//! Ottla reads some keys only from the configuration file. They are not imported, and the broker to which
//! they apply refuses the takeover until its file has the same values. SASL configs are not imported either,
//! but each broker keeps its own ([`crate::listener_configs`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::config::{
    BrokerConfig, ConfigLayers, StaticConfig, TopicConfig, broker_def, placeholders, support, validate,
};
use ottla_metadata::image::{
    ConfigMap, ConfigResource, ConfigResourceType, SecurityProtocol, ZOOKEEPER_ROLLBACK_ENABLE,
};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use super::{Importer, old_configs};
use crate::passwords::{PasswordError, is_password_key};
use crate::znodes::{ConfigZnode, DEFAULT_ENTITY, paths};

const LISTENERS: &str = "listeners";
const ADVERTISED_LISTENERS: &str = "advertised.listeners";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const SEGMENT_SIZE: &str = "log.segment.bytes";
const SEGMENT_SIZE_MIN: i32 = 1 << 20;

/// Returns `false` for a dynamic broker config that the import omits whatever its value, because it has no
/// effect in Kafka or cannot be a dynamic config in Ottla. A rollback should leave it in ZooKeeper.
#[must_use]
pub fn is_imported_broker_config(key: &str, is_per_broker: bool) -> bool {
    !is_file_only(key) && !is_ignored_by_kafka(key, is_per_broker)
}

/// Returns `true` for a per-broker config that a broker with this `file` needs to open its listeners: a key
/// of a key store or a trust store, or a SASL config.
#[must_use]
pub fn is_listener_config(key: &str, file: &StaticConfig) -> bool {
    let name = without_listener(key).unwrap_or_default();
    let is_store =
        ["ssl.keystore.", "ssl.key.", "ssl.truststore."].iter().any(|prefix| name.starts_with(prefix));
    (is_store || support::why_static_only(key).is_some())
        && !is_ignored_by_kafka(key, true)
        && listener_of(key).is_none_or(|listener| is_bound(file, &listener))
        && !is_unused_sasl_config(file, key)
}

/// Returns `true` for a key that Ottla reads only from the configuration file. For example, dynamic listeners
/// would replace the static ones, and so remove the controller listener.
fn is_file_only(key: &str) -> bool {
    [LISTENERS, ADVERTISED_LISTENERS, PROTOCOL_MAP].contains(&key)
        || key.starts_with("config.providers")
        || support::why_static_only(key).is_some()
}

/// Returns `true` for a key that Kafka drops when it loads the znode, but that Ottla would apply.
/// Source: Kafka `DynamicBrokerConfig.fromPersistentProps`.
fn is_ignored_by_kafka(key: &str, is_per_broker: bool) -> bool {
    // These keys count only in the znode of one broker, and not in that of all brokers.
    if key == ADVERTISED_LISTENERS || is_password_key(key) && !is_per_broker {
        return !is_per_broker;
    }

    // Only the key is of interest, so it is validated with a value that is valid for it.
    let def = broker_def(without_listener(key).unwrap_or(key));
    let value = def.and_then(|def| def.default_text()).unwrap_or("1");
    validate::dynamic_broker_configs(&[(key.to_owned(), value.to_owned())].into(), is_per_broker).is_err()
}

impl Importer<'_> {
    pub(super) fn import_broker_configs(&mut self) {
        for (name, _) in self.tree.children(paths::BROKER_CONFIGS) {
            let path = format!("{}/{name}", paths::BROKER_CONFIGS);
            let id = name.parse().ok().map(BrokerId).filter(|id| id.0 >= 0 && id.to_string() == name);
            if id.is_none() && name != DEFAULT_ENTITY {
                self.warn(&path, "the znode is not imported, because its name is not a broker id");
                continue;
            }

            let Some(ConfigZnode { mut config }) = self.read(&path) else { continue };
            config.remove(ZOOKEEPER_ROLLBACK_ENABLE);
            old_configs::translate(&mut config);
            for (key, value) in config {
                self.import_broker_config(&path, id, key, value);
            }
        }
    }

    /// Imports one config of broker `id` or, for `None`, of all brokers.
    fn import_broker_config(&mut self, path: &str, id: Option<BrokerId>, key: String, stored: String) {
        if is_ignored_by_kafka(&key, id.is_some()) {
            return self.warn(path, format!("{key} is not imported: Kafka ignores it in this znode too"));
        }

        let is_own = id.is_some() && id == self.node.id;
        let is_password = is_password_key(&key);
        let value = if is_password { self.node.encoder.decrypt(&stored) } else { Ok(stored) };
        if !is_own && value == Err(PasswordError::MissingSecret) {
            self.result.brokers_needing_secret.extend(id);
        }

        // Four kinds of config get no record, in the order of the arms:
        // * An own password that cannot be decrypted is a blocker.
        // * A broker's SASL config, which `why_static_only` recognizes, is kept by that broker itself.
        // * A key that is only read from the file must be in the file. So must a value with a placeholder,
        //   because Ottla resolves placeholders only there.
        // * Another broker's password with another secret is set by that broker.
        let has_placeholder = value.as_ref().is_ok_and(|value| placeholders(value).next().is_some());
        let mut value = match (value, id) {
            (Err(error), _) if is_own => return self.block(path, format!("cannot decrypt {key}: {error}")),
            (_, Some(_)) if support::why_static_only(&key).is_some() && !has_placeholder => return,
            (value, _) if is_file_only(&key) || has_placeholder => {
                let is_local = is_own || (id.is_none() && self.node.id.is_some());
                let local_value = if is_local { value.ok() } else { None };
                return self.check_file_only(path, &key, local_value.as_deref());
            }
            (Ok(value), _) => value,
            (Err(_), id) => {
                self.result
                    .undecrypted_passwords
                    .entry(id.unwrap_or_default())
                    .or_default()
                    .push(key.clone());
                let reason = "that broker needs its own password.encoder.secret, and sets the value itself";
                return self.warn(path, format!("{key} cannot be decrypted here: {reason}"));
            }
        };

        if key == SEGMENT_SIZE && TopicConfig::old_segment_bytes(&value).is_some() {
            self.warn(path, format!("{key} is raised from {value} to its minimum, {SEGMENT_SIZE_MIN}"));
            value = SEGMENT_SIZE_MIN.to_string();
        }

        // `is_ignored_by_kafka` has checked that the key is allowed in this znode. So only the value is left
        // to check, and the rules for a single broker apply to both kinds of znode.
        if let Err(error) = validate::dynamic_broker_configs(&[(key.clone(), value.clone())].into(), true) {
            // An old Kafka may accept the value, and Ottla would ignore it.
            return self.block(path, format!("{}. Correct it with kafka-configs.sh", error.text()));
        }
        if let Err(error) = support::check(&self.layers_with_only(&key, &value)) {
            return self.block(path, error.to_string());
        }
        if let Some(reason) = support::why_ignored(ConfigResourceType::Broker, &key, &value)
            && !old_configs::is_harmless(&key, &value)
        {
            self.warn(path, format!("{key} has no effect: {reason}"));
        }

        // If the node that claims the takeover cannot decrypt these passwords, this broker sends them to the
        // controller itself.
        if is_own && is_password {
            self.result.own_passwords.insert(key.clone(), value.clone());
        }
        self.push_config(
            path,
            &id.map_or_else(ConfigResource::cluster_default, ConfigResource::broker),
            key,
            value,
        );
    }

    /// Reports a config that must be in the file. `local_value` is its value if it applies to the local node.
    fn check_file_only(&mut self, path: &str, key: &str, local_value: Option<&str>) {
        let reason = format!("Ottla reads {key} only from the configuration file");
        match local_value {
            None => self.warn(path, format!("{reason}, so the broker's file must have the same value")),
            Some(value) if is_in_file(self.node.config, key, value) => {}
            Some(_) if is_unused_sasl_config(self.node.config, key) => {
                self.warn(path, format!("{key} is not imported: this broker has no such SASL listener"));
            }
            Some(_) if is_password_key(key) => {
                self.block(path, format!("{reason}: copy the value of this dynamic config into the file"));
            }
            Some(value) => self.block(path, format!("{reason}: set {key}={value} there")),
        }
    }

    /// Returns layers with one dynamic config, and without static settings that could be rejected themselves.
    fn layers_with_only(&self, key: &str, value: &str) -> ConfigLayers {
        let settings = self.node.config.iter().filter(|(key, _)| key.starts_with("ottla."));
        let configs = ConfigMap::unit(key.into(), value.into());
        ConfigLayers::of_static(Arc::new(settings.collect())).with_dynamic(configs, true)
    }

    /// Checks that the local node can run with all of its imported dynamic configs together.
    pub(super) fn check_effective_config(&mut self) {
        let Some(id) = self.node.id else { return };
        let file = Arc::new(self.node.config.clone());
        let errors = |layers: &ConfigLayers| {
            let mut errors = validate::broker_errors(layers);
            errors.extend(BrokerConfig::resolve(layers).err().map(|error| error.to_string()));
            errors
        };

        // Errors of the file alone are not caused by the import, so they are not reported here.
        let known = errors(&ConfigLayers::of_static(Arc::clone(&file)));
        let found = errors(&ConfigLayers::new(file, &self.result.image.configs, id));
        for error in found.into_iter().filter(|error| !known.contains(error)) {
            self.block(paths::BROKER_CONFIGS, format!("{error}: correct it with kafka-configs.sh"));
        }
    }
}

/// Returns `true` if the static configuration has the same effect as the dynamic `value`.
fn is_in_file(config: &StaticConfig, key: &str, value: &str) -> bool {
    let controllers = items(config.get("controller.listener.names").unwrap_or_default());
    let broker_listeners = |text: Option<&str>| {
        let mut listeners = items(text?);
        listeners.retain(|listener| !controllers.contains(listener.split(':').next().unwrap_or_default()));
        Some(listeners).filter(|listeners| !listeners.is_empty())
    };
    let listeners = || broker_listeners(config.get(LISTENERS).or(Some("PLAINTEXT://:9092")));

    match key {
        // The file's value has been resolved, and the dynamic one cannot be.
        _ if placeholders(value).next().is_some() => config.get(key).is_some(),
        // Both may have Kafka's control plane listener, which has become the controller listener.
        LISTENERS => listeners() == broker_listeners(Some(value)),
        ADVERTISED_LISTENERS => {
            broker_listeners(config.get(key)).or_else(listeners) == broker_listeners(Some(value))
        }
        PROTOCOL_MAP => {
            let protocols = support::listener_protocols(&ConfigLayers::of_static(Arc::new(config.clone())));
            let is_same = |entry: &String| {
                let Some((name, protocol)) = entry.split_once(':') else { return false };
                // The file must map every listener that it uses, so the other entries do not matter.
                let known = protocols.as_ref().ok().and_then(|protocols| protocols.get(name.trim()));
                known.is_none_or(|known| known.name() == protocol.trim())
            };
            items(value).iter().all(is_same)
        }
        _ => {
            // A key with a listener prefix falls back to the key without it.
            let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
            config
                .get(key)
                .or_else(|| config.get(without_listener(key)?))
                .is_some_and(|text| words(text) == words(value))
        }
    }
}

/// Returns `true` for a SASL config of a listener that the broker lacks, or that does not use SASL.
fn is_unused_sasl_config(config: &StaticConfig, key: &str) -> bool {
    let Some(name) = listener_of(key) else { return false };
    if support::why_static_only(key).is_none() {
        return false;
    }

    let protocols = support::listener_protocols(&ConfigLayers::of_static(Arc::new(config.clone())));
    let is_without_sasl = |protocol: &SecurityProtocol| !protocol.name().starts_with("SASL");
    !is_bound(config, &name)
        || protocols.is_ok_and(|protocols| protocols.get(&name).is_some_and(is_without_sasl))
}

/// Returns `true` if `listeners` has a listener with this upper-case name.
fn is_bound(config: &StaticConfig, name: &str) -> bool {
    items(config.get(LISTENERS).unwrap_or_default())
        .iter()
        .any(|listener| listener.starts_with(&format!("{name}:")))
}

/// Returns the `<listener>` in `listener.name.<listener>.<key>`, in upper case.
fn listener_of(key: &str) -> Option<String> {
    key.strip_prefix("listener.name.")?.split_once('.').map(|(name, _)| name.to_uppercase())
}

/// Returns the items of a list in upper case, because the case of listener and host names does not matter.
fn items(list: &str) -> BTreeSet<String> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_uppercase).collect_set()
}

/// Returns the `<key>` in `listener.name.<listener>.<key>`.
fn without_listener(key: &str) -> Option<&str> {
    key.strip_prefix("listener.name.")?.split_once('.').map(|(_, key)| key)
}
