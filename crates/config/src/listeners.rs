//! `listeners` and `advertised.listeners`: their defaults, and the flags that change one entry of them.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, anyhow, bail, ensure};

use super::flags::{Flags, Given};
use super::review::Warning;
use super::settings::{Settings, Source};
use crate::secure_mode::{CLIENT_LISTENER, INTERNAL_LISTENER};

pub(super) const LISTENERS: &str = "listeners";
pub(super) const ADVERTISED: &str = "advertised.listeners";
pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";
pub(super) const CONTROLLER_NAMES: &str = "controller.listener.names";
pub(super) const DEFAULT_PROTOCOL_MAP: &str =
    "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
const DEFAULT_PORT: u16 = 9092;

/// The origin of the listeners of a configuration that has none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defaults {
    /// Kafka's `PLAINTEXT://:9092`.
    Kafka,
    /// Like `Kafka`, but the module `controller_listener` applies `--controller-listen`.
    ZooKeeper,
    /// A client listener on localhost, and a controller listener on the next port.
    Plaintext,
    /// Like `Plaintext`, with the names of the secure mode and a third listener for other brokers.
    Secure,
}

/// The value of an address flag: `HOST:PORT`, `HOST` or `PORT`. An empty host means all interfaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    host: Option<String>,
    port: Option<u16>,
}

impl HostPort {
    pub(super) fn is_complete(&self) -> bool {
        self.host.is_some() && self.port.is_some()
    }

    pub(super) fn has_port(&self) -> bool {
        self.port.is_some()
    }

    /// Takes the missing part from `lower`.
    pub(super) fn or(self, lower: Self) -> Self {
        Self { host: self.host.or(lower.host), port: self.port.or(lower.port) }
    }
}

impl FromStr for HostPort {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let error = || anyhow!("`{text}` is not HOST:PORT, HOST or PORT; an IPv6 address needs [brackets]");
        // The colons of an IPv6 address without a port, such as `[::1]`, do not separate a port.
        let parts = if text.ends_with(']') { None } else { text.rsplit_once(':') };
        let (host, port) = match parts {
            Some((host, port)) => (Some(host), Some(port)),
            None if text.bytes().all(|byte| byte.is_ascii_digit()) => (None, Some(text)),
            None => (Some(text), None),
        };

        let is_host = |host: &str| match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(address) => address.contains(':'),
            None => !host.contains(|c: char| c.is_whitespace() || ":/,[]".contains(c)),
        };
        ensure!(host.is_none_or(is_host), error());

        let port = port.map(str::parse).transpose().map_err(|_| error())?;
        Ok(Self { host: host.map(str::to_owned), port })
    }
}

/// One item of a listener list. Unlike Kafka's `Listener`, it needs no security protocol.
#[derive(Clone)]
pub(super) struct Entry {
    pub name: String,
    /// The host, with the brackets of an IPv6 address.
    pub host: String,
    pub port: u16,
}

impl Entry {
    pub(super) fn new(name: &str, host: &str, port: u16) -> Self {
        Self { name: name.to_owned(), host: host.to_owned(), port }
    }

    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    pub(super) fn move_to(&mut self, address: &HostPort) {
        self.host = address.host.clone().unwrap_or_else(|| self.host.clone());
        self.port = address.port.unwrap_or(self.port);
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.name, self.host, self.port)
    }
}

/// Applies the defaults and the flags to both lists.
///
/// Errors: a list is malformed, or a flag names a listener that the node does not have.
pub(super) fn complete(
    settings: &mut Settings,
    flags: &Flags,
    defaults: Defaults,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<()> {
    let mut advertise = flags.advertise.clone();
    let is_partial = matches!(defaults, Defaults::Plaintext | Defaults::Secure);
    if defaults != Defaults::Secure {
        derive_from_advertised(settings)?;
    }

    if !settings.is_explicit(LISTENERS) && is_partial {
        let name = if defaults == Defaults::Secure { CLIENT_LISTENER } else { "PLAINTEXT" };
        let mut client = Entry::new(name, "localhost", DEFAULT_PORT);
        if let Some(given) = &flags.default_listen {
            client.move_to(&given.value);
        }
        let source = Source::Default("zero-configuration default");
        settings.set(LISTENERS, client.to_string(), &source);

        let is_alone = flags.seeds.is_none() && !super::zookeeper::is_selected(settings);
        if flags.listen.is_none() && is_alone && advertise.is_none() {
            advertise = flags.default_advertise.clone().map(|given| Given { source, ..given });
        }
    }

    // A flag or its variable changes only a list from its own layer or a lower one. For example, `--listen`
    // changes the `listeners` of the file, but not those of `--set`.
    let applies = |settings: &Settings, key, given: &&Given<HostPort>| {
        !settings.source(key).is_some_and(|source| source.overrides(&given.source))
    };
    let listen = flags.listen.as_ref().filter(|given| applies(settings, LISTENERS, given));
    let controller_listen =
        flags.controller_listen.as_ref().filter(|given| applies(settings, LISTENERS, given));
    let advertise = advertise.as_ref().filter(|given| applies(settings, ADVERTISED, given));

    let before = bound(settings)?;
    if let Some(given) = listen {
        let mut listeners = before.clone();
        let index = client_index(settings, &listeners).with_context(|| {
            format!(
                "{} needs a client listener, and this node has none: use --controller-listen",
                given.source
            )
        })?;
        listeners[index].move_to(&given.value);
        settings.set(LISTENERS, joined(&listeners), &given.source);
    }

    if is_partial {
        add_controller_listener(settings)?;
    }
    if let Some(given) = controller_listen
        && defaults != Defaults::ZooKeeper
    {
        move_controller_listener(settings, given)?;
    }
    if defaults == Defaults::Secure {
        complete_secure_listeners(settings)?;
    }
    if let Some(given) = advertise {
        set_advertised(settings, given)?;
    }

    warn_if_misdirected(settings, &before, advertise, warnings)
}

/// Returns `true` if `listeners` has the first controller listener.
pub(super) fn has_controller_listener(settings: &Settings) -> bool {
    let name = settings.list(CONTROLLER_NAMES).next().unwrap_or_default();
    bound(settings).is_ok_and(|listeners| listeners.iter().any(|listener| listener.is_named(name)))
}

/// Returns the names, in lower case, of all listeners that the settings mention.
pub(super) fn known_names(settings: &Settings) -> Vec<String> {
    let keys = [LISTENERS, ADVERTISED, PROTOCOL_MAP, CONTROLLER_NAMES];
    let items = keys.into_iter().flat_map(|key| settings.list(key));
    items.map(|item| item.split(':').next().unwrap_or(item).trim().to_lowercase()).collect()
}

/// Returns the names and the protocols, in upper case, of the listeners that the node binds or connects to.
pub(super) fn protocols(settings: &Settings) -> Vec<(String, String)> {
    let names = settings.list(LISTENERS).chain(settings.list(CONTROLLER_NAMES));
    let mut names: Vec<_> = names.map(|item| item.split(':').next().unwrap_or(item).to_uppercase()).collect();
    names.sort();
    names.dedup();
    names.into_iter().map(|name| (name.clone(), protocol(settings, &name))).collect()
}

/// Returns the security protocol of the listener `name`, in upper case. A name that the protocol map lacks is
/// its own protocol.
pub(super) fn protocol(settings: &Settings, name: &str) -> String {
    let mut map = settings.list(PROTOCOL_MAP).filter_map(|item| item.rsplit_once(':'));
    let mapped = map.find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
    mapped.map_or(name, |(_, protocol)| protocol.trim()).to_uppercase()
}

/// Binds every advertised listener on all interfaces, as the images of Apache and Confluent do if only
/// `KAFKA_ADVERTISED_LISTENERS` is set.
fn derive_from_advertised(settings: &mut Settings) -> anyhow::Result<()> {
    let source = Source::Variable("KAFKA_ADVERTISED_LISTENERS".to_owned());
    if settings.source(ADVERTISED) == Some(&source) && !settings.is_explicit(LISTENERS) {
        let mut listeners = entries(settings, ADVERTISED)?;
        listeners.iter_mut().for_each(|listener| listener.host = "0.0.0.0".to_owned());
        settings.set(LISTENERS, joined(&listeners), &source);
    }
    Ok(())
}

/// Adds the controller listener to a partial configuration that has none.
fn add_controller_listener(settings: &mut Settings) -> anyhow::Result<()> {
    let mut listeners = bound(settings)?;
    let name = settings.list(CONTROLLER_NAMES).next().unwrap_or_default().to_owned();
    let has_one = listeners.iter().any(|listener| listener.is_named(&name));
    let Some(first) = listeners.first() else { return Ok(()) };
    if has_one || !settings.has_role("controller") {
        return Ok(());
    }

    // The protocol equals the name if the protocol map has no entry for the listener.
    let mut host = first.host.as_str();
    if protocol(settings, &name) == name.to_uppercase() {
        // An unprotected controller must not give access to a node whose other listeners are protected.
        let is_secured = listeners.iter().any(|listener| protocol(settings, &listener.name) != "PLAINTEXT");
        if is_secured {
            host = "localhost";
            settings.set(PROTOCOL_MAP, DEFAULT_PROTOCOL_MAP, &Source::Default("zero-configuration default"));
        }
        if let Some(map) = settings.get(PROTOCOL_MAP) {
            settings.amend(PROTOCOL_MAP, format!("{map},{name}:PLAINTEXT"));
        }
    }

    listeners.push(Entry::new(&name, host, next_port(first.port, &listeners)?));
    settings.amend(LISTENERS, joined(&listeners));
    Ok(())
}

fn move_controller_listener(settings: &mut Settings, given: &Given<HostPort>) -> anyhow::Result<()> {
    let Given { value, source } = given;
    let name = if settings.has_role("controller") { settings.list(CONTROLLER_NAMES).next() } else { None };
    let name = name.with_context(|| format!("{source} needs the controller role and {CONTROLLER_NAMES}"))?;

    let mut listeners = bound(settings)?;
    if !listeners.iter().any(|listener| listener.is_named(name)) {
        listeners.push(Entry::new(name, "localhost", DEFAULT_PORT + 1));
    }
    listeners
        .iter_mut()
        .filter(|listener| listener.is_named(name))
        .for_each(|listener| listener.move_to(value));

    // `--listen` may have raised the list to a layer above that of `OTTLA_CONTROLLER_LISTEN`.
    settings.amend(LISTENERS, joined(&listeners));
    settings.set(LISTENERS, joined(&listeners), source);
    Ok(())
}

/// Adds the listener for other brokers. If only the client listener is advertised, the others get its host.
fn complete_secure_listeners(settings: &mut Settings) -> anyhow::Result<()> {
    let mut listeners = bound(settings)?;
    let is_missing = settings.get("inter.broker.listener.name") == Some(INTERNAL_LISTENER)
        && !listeners.iter().any(|listener| listener.is_named(INTERNAL_LISTENER));
    if is_missing && let Some(last) = listeners.last() {
        listeners.push(Entry::new(INTERNAL_LISTENER, &last.host, next_port(last.port, &listeners)?));
        settings.amend(LISTENERS, joined(&listeners));
    }

    if let [client] = &entries(settings, ADVERTISED)?[..] {
        let others = listeners.iter().filter(|listener| !listener.is_named(&client.name));
        let others = others.map(|listener| Entry::new(&listener.name, &client.host, listener.port));
        settings.amend(ADVERTISED, joined(&[client.clone()].into_iter().chain(others).collect::<Vec<_>>()));
    }
    Ok(())
}

/// Sets the host of every advertised listener, and the port of the client listener.
fn set_advertised(settings: &mut Settings, given: &Given<HostPort>) -> anyhow::Result<()> {
    let Given { value, source } = given;
    let is_routable = |host: &&str| !host.is_empty() && !ip(host).is_some_and(|ip| ip.is_unspecified());
    let Some(host) = value.host.as_deref().filter(is_routable) else {
        bail!("invalid {source}: it takes the HOST or HOST:PORT that clients connect to");
    };

    let listeners = bound(settings)?;
    let mut advertised = entries(settings, ADVERTISED)?;

    // Without a list, all listeners are advertised. The operator's list only gains the controller listeners.
    let has_list = !advertised.is_empty();
    for listener in &listeners {
        let is_listed = advertised.iter().any(|other| other.is_named(&listener.name));
        if !is_listed && (!has_list || is_controller(settings, listener)) {
            advertised.push(listener.clone());
        }
    }

    // A controller listener on a loopback address cannot be reached under the new host, and keeps its own.
    for entry in &mut advertised {
        let is_local =
            listeners.iter().any(|listener| listener.is_named(&entry.name) && is_loopback(&listener.host));
        if !(is_local && is_controller(settings, entry)) {
            host.clone_into(&mut entry.host);
        }
    }

    let index = client_index(settings, &advertised).unwrap_or(0);
    if let (Some(port), Some(client)) = (value.port, advertised.get_mut(index)) {
        client.port = port;
    }
    settings.set(ADVERTISED, joined(&advertised), source);
    Ok(())
}

/// Warns if a flag has left a listener and its advertised address apart.
/// `before` holds the listeners as they were before the flags were applied.
fn warn_if_misdirected(
    settings: &Settings,
    before: &[Entry],
    advertise: Option<&Given<HostPort>>,
    warnings: &mut Vec<Warning>,
) -> anyhow::Result<()> {
    let listeners = bound(settings)?;
    let Some(source) = settings.source(ADVERTISED) else { return Ok(()) };
    let is_port_chosen = advertise.is_some_and(|given| given.value.port.is_some());
    for advertised in entries(settings, ADVERTISED)? {
        let find = |list: &[Entry]| list.iter().find(|entry| entry.is_named(&advertised.name)).cloned();
        let Some(new) = find(&listeners) else { continue };
        let old_port = find(before).map(|old| old.port);
        let reason = if old_port == Some(advertised.port) && new.port != advertised.port && !is_port_chosen {
            format!("it names {advertised}, but the listener has moved to port {}", new.port)
        } else if advertise.is_some() && is_loopback(&new.host) && !is_loopback(&advertised.host) {
            format!("it names {advertised}, but the listener is on {}: add --listen 0.0.0.0", new.host)
        } else {
            continue;
        };
        warnings.push(Warning::new("advertised address may be unreachable", ADVERTISED, source, reason));
    }
    Ok(())
}

/// Returns the index of the listener that `--listen` means: the first that is not reserved for controllers or
/// brokers, or else the inter-broker listener.
fn client_index(settings: &Settings, listeners: &[Entry]) -> Option<usize> {
    let inter_broker = settings.get("inter.broker.listener.name").unwrap_or_default();
    let candidates = listeners.iter().enumerate().filter(|(_, listener)| !is_controller(settings, listener));
    candidates.min_by_key(|(_, listener)| listener.is_named(inter_broker)).map(|(index, _)| index)
}

fn is_controller(settings: &Settings, listener: &Entry) -> bool {
    settings.list(CONTROLLER_NAMES).any(|name| listener.is_named(name))
}

pub(super) fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip(host).is_some_and(|ip| ip.is_loopback())
}

/// Returns the first port after `port` that no listener has. Port 0, which selects a free port, stays.
fn next_port(port: u16, listeners: &[Entry]) -> anyhow::Result<u16> {
    let is_free = |next: &u16| port == 0 || listeners.iter().all(|listener| listener.port != *next);
    (port..=u16::MAX).find(is_free).with_context(|| format!("no port follows {port}: use a lower one"))
}

/// Returns the entries of `listeners`, or Kafka's default.
pub(super) fn bound(settings: &Settings) -> anyhow::Result<Vec<Entry>> {
    match settings.get(LISTENERS) {
        Some(_) => entries(settings, LISTENERS),
        None => Ok(vec![Entry::new("PLAINTEXT", "", DEFAULT_PORT)]),
    }
}

pub(super) fn entries(settings: &Settings, key: &str) -> anyhow::Result<Vec<Entry>> {
    let Some(source) = settings.source(key) else { return Ok(Vec::new()) };
    let parse = |item: &str| {
        let (name, address) = item.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        Some(Entry::new(name, host, port.parse().ok()?))
    };
    let error = |item| format!("{source}: `{item}` in {key} is not of the form NAME://HOST:PORT");
    settings.list(key).map(|item| parse(item).with_context(|| error(item))).collect()
}

pub(super) fn joined(entries: &[Entry]) -> String {
    entries.iter().map(Entry::to_string).collect::<Vec<_>>().join(",")
}
