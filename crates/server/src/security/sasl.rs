//! The SASL configs of the listeners, resolved once at startup from the static configuration.
//!
//! Kafka's configs name Java classes. The names of its own classes select the equivalent built-in behavior,
//! and any other name is an error. Source: Kafka `SaslChannelBuilder`, `ChannelBuilders`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_broker::security::sasl::{EnabledMechanism, Mechanism, SMALL_FRAME_SIZE_MAX, SaslListener};
use ottla_metadata::config::{BrokerConfig, StaticConfig, broker_def};
use ottla_protocol::scram::ScramMechanism;
use ottla_security::{Config, Configs};

#[cfg(feature = "gssapi")]
mod gssapi;
mod jaas;
mod jwks;
mod jwt;
pub(super) mod outbound;

use super::uses_sasl;
use jaas::JaasEntry;

/// Default maximum size in bytes of a frame with a JWT or a Kerberos ticket. Active Directory limits tickets
/// to 65,535 bytes.
const TOKEN_FRAME_SIZE_MAX: usize = 68 << 10;
const RECEIVE_SIZE: &str = "sasl.server.max.receive.size";
const KAFKA_PACKAGE: &str = "org.apache.kafka.common.security.";
const MECHANISMS: &str = "the mechanisms are PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI";
const NO_KERBEROS: &str = "this build of Ottla has no Kerberos support. Build it with `--features gssapi`, \
                           or set sasl.enabled.mechanisms, whose default is GSSAPI, to other mechanisms";

/// The SASL configs of a node's listeners, by listener name. They never change while the node runs.
#[derive(Default)]
pub(crate) struct NodeSasl {
    listeners: BTreeMap<String, Arc<SaslListener>>,
    /// The key and the description of each part that Kafka supports further than Ottla does.
    pub(super) differences: Vec<(String, String)>,
}

impl NodeSasl {
    /// Resolves the mechanisms of every SASL listener, and loads their users and keys. It may block for
    /// seconds while it fetches a JWKS.
    ///
    /// Adds to `errors` for each mechanism whose config is missing or unsupported, or whose file or URL
    /// cannot be read. The message names the key.
    pub(crate) fn load(
        config: &BrokerConfig,
        static_config: &StaticConfig,
        jvm: &BTreeMap<String, String>,
        errors: &mut Vec<anyhow::Error>,
    ) -> Self {
        let mut loaded = Self::default();
        for listener in config.node.listeners.iter().filter(|listener| uses_sasl(listener.security_protocol))
        {
            match resolve(static_config, jvm, &listener.name, errors, &mut loaded.differences) {
                Ok(mut resolved) => {
                    resolved.node_user = outbound::scram_user(static_config, config, jvm, &listener.name);
                    loaded.listeners.insert(listener.name.clone(), Arc::new(resolved));
                }
                Err(error) => errors.push(error),
            }
        }
        loaded
    }

    /// Returns the reason for each mechanism of `listener` that this build lacks. No file is read.
    pub(crate) fn missing_mechanisms(config: &StaticConfig, listener: &str) -> Vec<String> {
        let configs = SaslConfigs { config, jvm: &BTreeMap::new(), listener, mechanism: None };
        let enabled = configs.get_or_default("sasl.enabled.mechanisms");
        let reason = |name| match name {
            "GSSAPI" if !cfg!(feature = "gssapi") => Some(format!("listener {listener}: {NO_KERBEROS}")),
            "GSSAPI" | "OAUTHBEARER" | "PLAIN" => None,
            _ if ScramMechanism::from_name(name).is_some() => None,
            _ => Some(format!("listener {listener} enables {name}, but {MECHANISMS}")),
        };
        list(&enabled.value).filter_map(reason).collect()
    }

    /// Returns the config of a listener, or `None` if the static configuration does not bind it with SASL.
    pub(crate) fn listener(&self, name: &str) -> Option<&Arc<SaslListener>> {
        self.listeners.get(name)
    }
}

impl fmt::Debug for NodeSasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.listeners.keys()).finish()
    }
}

/// Resolves the SASL listener `name`. A mechanism that cannot be enabled adds to `errors`, and is omitted.
fn resolve(
    config: &StaticConfig,
    jvm: &BTreeMap<String, String>,
    name: &str,
    errors: &mut Vec<anyhow::Error>,
    differences: &mut Vec<(String, String)>,
) -> anyhow::Result<SaslListener> {
    let configs = SaslConfigs { config, jvm, listener: name, mechanism: None };
    let enabled = configs.get_or_default("sasl.enabled.mechanisms");
    ensure!(list(&enabled.value).next().is_some(), "listener {name} uses SASL, but {} is empty", enabled.key);

    // If no mechanism would remain, none is omitted, so that each reports what it lacks.
    let may_omit = !list(&enabled.value).all(|mechanism| is_for_other_listeners(&configs, mechanism));

    let mut mechanisms = Vec::new();
    for mechanism in list(&enabled.value) {
        if may_omit && is_for_other_listeners(&configs, mechanism) {
            tracing::info!(listener = name, mechanism, "SASL mechanism is not offered: it has no JAAS entry");
            continue;
        }

        let configs = SaslConfigs { mechanism: Some(mechanism), ..configs };
        let result = enable(&configs, mechanism, differences).with_context(|| {
            format!("cannot enable SASL mechanism {mechanism} of {} on listener {name}", enabled.key)
        });
        match result {
            Ok(enabled) => mechanisms.push(enabled),
            Err(error) => errors.push(error),
        }
    }

    Ok(SaslListener {
        mechanisms,
        receive_size_max: configs.parse(RECEIVE_SIZE)?,
        failure_delay: Duration::from_millis(configs.parse("connection.failed.authentication.delay.ms")?),
        node_user: None,
        decoy_key: decoy_key()?,
    })
}

/// Returns the key for the salts of unknown users. All listeners share it, as they do the salts of real
/// users.
fn decoy_key() -> anyhow::Result<[u8; 32]> {
    static KEY: OnceLock<[u8; 32]> = OnceLock::new();
    let fresh = crate::seed::secret_seed()?;
    Ok(*KEY.get_or_init(|| fresh))
}

/// Returns `true` if nothing sets `mechanism` up for this listener. Kafka starts all the same, so
/// configurations often enable the mechanisms of all listeners in one list, and give each listener its own
/// section.
fn is_for_other_listeners(configs: &SaslConfigs<'_>, mechanism: &str) -> bool {
    // SCRAM has its users in the metadata, so it works without its module.
    let needs_module = ScramMechanism::from_name(mechanism).is_none();
    let handler_key = SaslConfigs { mechanism: Some(mechanism), ..*configs }.callback_handler_key();

    needs_module && configs.config.get(&handler_key).is_none() && jaas::is_missing_in_file(configs, mechanism)
}

/// Loads the users or the keys of the mechanism `name`, and its limits.
fn enable(
    configs: &SaslConfigs<'_>,
    name: &str,
    differences: &mut Vec<(String, String)>,
) -> anyhow::Result<EnabledMechanism> {
    let entry = || jaas::entry(configs, name);
    let mechanism = match (name, ScramMechanism::from_name(name)) {
        ("PLAIN", _) => {
            configs.callback_handler(&["plain.internals.PlainServerCallbackHandler"])?;
            plain(&entry()?, differences)
        }
        (_, Some(scram)) => {
            configs.callback_handler(&["scram.internals.ScramServerCallbackHandler"])?;
            jaas::check_configured(configs, name)?;
            Mechanism::Scram(scram)
        }
        ("OAUTHBEARER", _) => Mechanism::OAuthBearer(jwt::validator(configs, &entry()?, differences)?),
        #[cfg(feature = "gssapi")]
        ("GSSAPI", _) => {
            configs.callback_handler(&["authenticator.SaslServerCallbackHandler"])?;
            Mechanism::Gssapi(gssapi::acceptor(configs, &entry()?)?)
        }
        #[cfg(not(feature = "gssapi"))]
        ("GSSAPI", _) => bail!(NO_KERBEROS),
        _ => bail!(MECHANISMS),
    };

    // The client has not logged in yet, so its frames are limited to what the mechanism needs.
    let frame_size_max = match mechanism {
        Mechanism::Plain(_) | Mechanism::Scram(_) => SMALL_FRAME_SIZE_MAX,
        _ if configs.get(RECEIVE_SIZE).is_some() => configs.parse(RECEIVE_SIZE)?,
        Mechanism::OAuthBearer(_) | Mechanism::Gssapi(_) => TOKEN_FRAME_SIZE_MAX,
    };

    // Without a positive value, sessions do not expire.
    let reauth_ms = u64::try_from(configs.parse::<i64>("connections.max.reauth.ms")?).ok();
    let session_lifetime_max = reauth_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
    Ok(EnabledMechanism { mechanism, session_lifetime_max, frame_size_max })
}

fn plain(entry: &JaasEntry, differences: &mut Vec<(String, String)>) -> Mechanism {
    let options = entry.module.options.iter();
    let users = options.filter_map(|(key, password)| Some((key.strip_prefix("user_")?, password.as_str())));
    if users.clone().next().is_none() {
        tracing::warn!(source = entry.source, "PLAIN has no users: add user_<name>=\"password\" options");
    }

    // Invalid bytes have all become the same character, so a password in another alphabet would have no
    // secret but its length.
    let (damaged, intact): (Vec<_>, Vec<_>) =
        users.partition(|(_, password)| password.contains(char::REPLACEMENT_CHARACTER));
    for (user, _) in damaged {
        let reason = format!(
            "user {user} cannot log in, because the password is not valid UTF-8: save the file as UTF-8"
        );
        differences.push((entry.source.clone(), reason));
    }
    Mechanism::Plain(intact.into_iter().collect())
}

/// Returns the items of a comma-separated list.
fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The configs of one listener, and optionally of one of its mechanisms.
#[derive(Clone, Copy)]
struct SaslConfigs<'a> {
    config: &'a StaticConfig,
    /// The `-D` properties of `KAFKA_OPTS`.
    jvm: &'a BTreeMap<String, String>,
    listener: &'a str,
    mechanism: Option<&'a str>,
}

impl Configs for SaslConfigs<'_> {
    /// Looks up `key` with the prefix of the mechanism, then with that of the listener, then without one.
    fn get(&self, key: &str) -> Option<Config> {
        let of_mechanism = self.mechanism.map(|mechanism| mechanism_key(self.listener, mechanism, key));
        let of_listener = format!("listener.name.{}.{key}", self.listener.to_lowercase());
        let mut keys = of_mechanism.into_iter().chain([of_listener, key.to_owned()]);
        keys.find_map(|key| Some(Config { value: self.config.get(&key)?.trim().to_owned(), key }))
    }
}

impl SaslConfigs<'_> {
    fn get_or_default(&self, key: &str) -> Config {
        self.get(key).unwrap_or_else(|| {
            let default = broker_def(key).and_then(|def| def.default_text());
            Config { key: key.to_owned(), value: default.unwrap_or_default().to_owned() }
        })
    }

    /// Returns a number. Errors: it is outside the range of `T`, which usually means that it is negative.
    fn parse<T: FromStr>(&self, key: &str) -> anyhow::Result<T> {
        let Config { key, value } = self.get_or_default(key);
        value.parse().map_err(|_| anyhow!("{key} must not be {value}"))
    }

    /// Returns the full name of the only key that selects the mechanism's callback handler.
    fn callback_handler_key(&self) -> String {
        mechanism_key(self.listener, self.mechanism.unwrap_or_default(), "sasl.server.callback.handler.class")
    }

    /// Returns the configured callback handler, which must be one of the `known` classes in Kafka's package.
    fn callback_handler(&self, known: &[&'static str]) -> anyhow::Result<Option<&'static str>> {
        let key = self.callback_handler_key();
        let Some(class) = self.config.get(&key).map(str::trim) else { return Ok(None) };
        match known.iter().find(|known| class.strip_prefix(KAFKA_PACKAGE) == Some(known)) {
            Some(known) => Ok(Some(known)),
            None => bail!(
                "{key} names the class {class}, and Ottla cannot load Java classes. Use {KAFKA_PACKAGE}{}",
                known[0]
            ),
        }
    }
}

/// Returns `listener.name.<listener>.<mechanism>.<key>`.
fn mechanism_key(listener: &str, mechanism: &str, key: &str) -> String {
    format!("listener.name.{}.{}.{key}", listener.to_lowercase(), mechanism.to_lowercase())
}
