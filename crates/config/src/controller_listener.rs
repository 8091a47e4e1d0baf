//! The controller listener of a ZooKeeper configuration. The file names none, so it is modeled on the
//! inter-broker listener: the nodes already reach and trust each other there.

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_security::jaas::section_property;

use super::flags::Flags;
use super::listeners::{
    ADVERTISED, CONTROLLER_NAMES, DEFAULT_PROTOCOL_MAP, Entry, LISTENERS, PROTOCOL_MAP, bound, entries, ip,
    joined, protocol,
};
use super::review::Warning;
use super::settings::{Settings, Source};

/// Distance of the default port from that of the inter-broker listener. The next ports often belong to TLS
/// listeners, or to other brokers on the same machine.
const PORT_DISTANCE: u16 = 1000;
const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const DEFAULT: Source = Source::Default("default with zookeeper.connect");

/// Adds the controller listener, or completes the one that the settings name. The other listeners and their
/// security must be complete. Returns the name of the listener on which an added one is modeled.
///
/// Errors: a list is malformed, or the inter-broker listener does not exist.
pub(super) fn complete(
    settings: &mut Settings,
    flags: &Flags,
    jvm_properties: &mut BTreeMap<String, String>,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<Option<String>> {
    let mut listeners = bound(settings)?;
    let mut advertised = entries(settings, ADVERTISED)?;
    let model = inter_broker_listener(settings, &listeners)?;

    let named = settings.list(CONTROLLER_NAMES).next().map(str::to_owned);
    let name = named.unwrap_or_else(|| unused_name(settings));
    settings.set(CONTROLLER_NAMES, &name, &DEFAULT);
    let existing = listeners.iter().position(|listener| listener.is_named(&name));

    // Containers that bind the same port are told apart by the published port that they advertise. For
    // example, two brokers that bind 9092 and advertise 19092 and 29092 get the controller ports 20092 and
    // 30092.
    let advertised_port = advertised.iter().find(|entry| entry.is_named(&model.name)).map(|entry| entry.port);
    let published = match advertised_port {
        Some(port) if port != model.port && model.port != 0 && existing.is_none() => Some(port),
        _ => None,
    };
    if existing.is_none() {
        let port = default_port(settings, published.unwrap_or(model.port), &listeners);
        listeners.push(Entry::new(&name, &model.host, port));
        copy_security(settings, &model.name, &name);
        jvm_properties.insert(section_property(&name), model.name.to_lowercase());
    }
    copy(settings, INTER_BROKER_MECHANISM, CONTROLLER_MECHANISM);

    let index = existing.unwrap_or(listeners.len() - 1);
    let before = listeners[index].clone();
    if let Some(given) = &flags.controller_listen {
        listeners[index].move_to(&given.value);
    }
    let own = listeners[index].clone();

    // Advertise the controller listener under the model's host, unless it is bound to an address of its own.
    // An entry that the operator has written only follows a port that the flag has changed.
    let is_wildcard = own.host.is_empty() || ip(&own.host).is_some_and(|ip| ip.is_unspecified());
    let model_host =
        advertised.iter().find(|entry| entry.is_named(&model.name)).map(|entry| entry.host.clone());
    let uses_model_host = is_wildcard || own.host == model.host || flags.advertise.is_some();
    let host = if uses_model_host { model_host } else { None };
    match (advertised.iter_mut().find(|entry| entry.is_named(&name)), host) {
        (Some(entry), _) if own.port != before.port => entry.port = own.port,
        (None, Some(host)) => advertised.push(Entry::new(&name, &host, own.port)),
        _ => {}
    }

    if published.is_some() && own.port == before.port {
        let reason = format!(
            "listener {} is advertised with another port than it binds. If the cluster has several nodes, \
             publish port {1} of the added controller listener too ({1}:{1})",
            model.name, own.port
        );
        warnings.push(Warning::new("controller port may be unreachable", ADVERTISED, &DEFAULT, reason));
    }

    extend(settings, LISTENERS, joined(&listeners));
    settings.amend(ADVERTISED, joined(&advertised));
    Ok(existing.is_none().then_some(model.name))
}

/// Applies a new value of `key` to the controller listener, if that takes the key from the listener `model`.
pub(super) fn inherit(settings: &mut Settings, model: Option<&str>, key: &str) {
    let prefix = |name: &str| format!("listener.name.{}.", name.to_lowercase());
    let own = match model.and_then(|model| key.strip_prefix(&prefix(model))) {
        Some(name) => prefix(settings.list(CONTROLLER_NAMES).next().unwrap_or_default()) + name,
        None if key == INTER_BROKER_MECHANISM => CONTROLLER_MECHANISM.to_owned(),
        None => return,
    };

    // Only a value that was copied from `key` is replaced. The operator's own value stays.
    if matches!(settings.source(&own), Some(Source::Translated(origin, _)) if origin == key) {
        settings.remove(&own);
    }
    copy(settings, key, &own);
}

/// Sets the port of the controller listener in both lists.
pub(super) fn set_port(settings: &mut Settings, port: u16) {
    let name = settings.list(CONTROLLER_NAMES).next().unwrap_or_default().to_owned();
    for key in [LISTENERS, ADVERTISED] {
        // Both lists were parsed when the configuration was loaded.
        let mut list = entries(settings, key).unwrap_or_default();
        list.iter_mut().filter(|entry| entry.is_named(&name)).for_each(|entry| entry.port = port);
        settings.amend(key, joined(&list));
    }
}

fn inter_broker_listener(settings: &Settings, listeners: &[Entry]) -> anyhow::Result<Entry> {
    let key = "inter.broker.listener.name";
    let name = settings.get(key).or(settings.get("security.inter.broker.protocol")).unwrap_or("PLAINTEXT");
    let has_protocol =
        |entry: &&Entry| settings.get(key).is_none() && protocol(settings, &entry.name) == name;
    let found =
        listeners.iter().find(|entry| entry.is_named(name)).or_else(|| listeners.iter().find(has_protocol));
    found.cloned().with_context(|| {
        format!("the inter-broker listener {name} is not in listeners: set {key} to one of their names")
    })
}

/// Returns a name that no listener, protocol mapping or key has.
fn unused_name(settings: &Settings) -> String {
    let known = super::listeners::known_names(settings);
    let is_used = |name: &str| {
        let prefix = format!("listener.name.{name}.");
        known.iter().any(|known_name| known_name == name)
            || settings.iter().any(|(key, _)| key.starts_with(&prefix))
    };
    let mut name = "controller".to_owned();
    while is_used(&name) {
        name.insert_str(0, "ottla_");
    }
    name.to_uppercase()
}

/// Returns the first port from `PORT_DISTANCE` above `port` that the settings do not use, or else the first
/// one below `port`. Port 0, which selects a free port, stays.
fn default_port(settings: &Settings, port: u16, listeners: &[Entry]) -> u16 {
    if port == 0 {
        return 0;
    }

    let http = settings.get("ottla.http.listener").unwrap_or(":9404");
    let http_port = http.rsplit(':').next().and_then(|port| port.parse().ok());
    let is_free = |candidate: &u16| {
        Some(*candidate) != http_port && listeners.iter().all(|listener| listener.port != *candidate)
    };

    let above = port.checked_add(PORT_DISTANCE).into_iter().flat_map(|first| first..=u16::MAX);
    let below = (1..=port.saturating_sub(PORT_DISTANCE)).rev();
    above.chain(below).find(is_free).unwrap_or(0)
}

/// Gives the listener `name` the protocol and the keys of the listener `model`, unless it has its own.
fn copy_security(settings: &mut Settings, model: &str, name: &str) {
    let map = settings.get(PROTOCOL_MAP).unwrap_or(DEFAULT_PROTOCOL_MAP).trim_end_matches(',');
    let is_mapped = |item: &str| {
        item.split(':').next().is_some_and(|listener| listener.trim().eq_ignore_ascii_case(name))
    };
    if !map.split(',').any(is_mapped) {
        let map = format!("{map},{name}:{}", protocol(settings, model));
        extend(settings, PROTOCOL_MAP, map);
    }

    let [old, new] = [model, name].map(|name| format!("listener.name.{}.", name.to_lowercase()));
    let keys = settings.iter().filter_map(|(key, _)| key.strip_prefix(&old).map(str::to_owned));
    // The limits of the inter-broker listener are meant for its clients, and must not lock out a voter.
    for key in
        keys.filter(|key| !key.starts_with("max.connection") && !key.starts_with("num.")).collect::<Vec<_>>()
    {
        copy(settings, &format!("{old}{key}"), &format!("{new}{key}"));
    }
}

/// Copies the value of the key `from` to the key `to`, unless that has one.
fn copy(settings: &mut Settings, from: &str, to: &str) {
    if settings.get(to).is_none()
        && let Some(value) = settings.get(from).map(str::to_owned)
    {
        let original = settings.clone();
        settings.set_translated(to, &value, from, &original);
    }
}

/// Sets a value that extends the operator's or Kafka's default.
fn extend(settings: &mut Settings, key: &str, value: String) {
    settings.set(key, &value, &DEFAULT);
    settings.amend(key, value);
}
