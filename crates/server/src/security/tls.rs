//! The TLS settings of a node's listeners, which can be replaced while it runs (docs/design/security.md#tls).

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, PoisonError, RwLock};

use ottla_metadata::config::{BrokerConfig, ConfigLayers, broker_defs, support};
use ottla_metadata::image::SecurityProtocol;
use ottla_monitor::expiry::Certificate;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_security::tls::{
    ClientAuth, ClientTls, Expiry, STRICT_TRUST, ServerTls, Stores, TlsConfigError, check_handshake,
    check_replacement, differences, store_files,
};
use ottla_security::{Config, Configs};

use super::{outbound_listeners, uses_tls};

const CLIENT_AUTH: &str = "ssl.client.auth";

/// The loaded TLS settings by listener name. Connections keep the settings that they were opened with.
#[derive(Debug, Default)]
pub(crate) struct NodeTls {
    listeners: RwLock<BTreeMap<String, Arc<ListenerTls>>>,
}

/// The loaded TLS settings of one listener.
#[derive(Debug)]
pub(super) struct ListenerTls {
    pub source: Source,
    stores: Stores,
    server: Option<ServerTls>,
    client: Option<ClientTls>,
    certificates: Vec<Certificate>,
}

/// The inputs from which a [`ListenerTls`] is loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Source {
    pub configs: ListenerConfigs,
    /// The inode, the size and the change time (seconds and nanoseconds) of each store file, or `None` if it
    /// is missing. The inode reveals a renewal in Kubernetes, which replaces the target of a symbolic link.
    files: Vec<Option<(u64, u64, i64, i64)>>,
}

/// The `ssl.*` configs that apply to one listener, and the node's use of that listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ListenerConfigs {
    values: BTreeMap<&'static str, Config>,
    is_bound: bool,
    is_outbound: bool,
    is_inter_broker: bool,
}

impl NodeTls {
    /// Loads the stores of every listener that uses TLS. Adds to `errors` for each one whose config is
    /// invalid, whose store cannot be loaded, or through which brokers could not connect to each other.
    ///
    /// Errors: the listeners are invalid.
    pub(super) fn load(layers: &ConfigLayers, errors: &mut Vec<anyhow::Error>) -> anyhow::Result<Self> {
        let tls = Self::default();
        for (name, configs) in ListenerConfigs::of_node(layers)? {
            match ListenerTls::load(Source::new(configs), None) {
                Ok(loaded) => {
                    loaded.warn_about_weak_settings(&name, layers);
                    tls.set(&name, loaded);
                }
                Err(error) => errors.push(anyhow::anyhow!("cannot set up TLS for listener {name}: {error}")),
            }
        }
        Ok(tls)
    }

    /// Returns `true` if [`Self::load`] would report no error.
    pub(crate) fn is_loadable(layers: &ConfigLayers) -> bool {
        let is_loadable = |configs| ListenerTls::load(Source::new(configs), None).is_ok();
        ListenerConfigs::of_node(layers).is_ok_and(|listeners| listeners.into_values().all(is_loadable))
    }

    /// Returns the settings for a connection that `listener` has accepted.
    pub(crate) fn server(&self, listener: &str) -> Option<ServerTls> {
        self.get(listener)?.server.clone()
    }

    /// Returns the settings for a connection to `listener` of another node, or `None` if it is not encrypted.
    pub(crate) fn client(&self, listener: &str) -> Option<ClientTls> {
        self.get(listener)?.client.clone()
    }

    /// Returns `true` if any listener requests or requires client certificates.
    pub(crate) fn requests_certificates(&self) -> bool {
        let listeners = self.listeners.read().unwrap_or_else(PoisonError::into_inner);
        listeners
            .values()
            .flat_map(|listener| &listener.server)
            .any(|server| server.client_auth() != ClientAuth::None)
    }

    /// Returns the certificates of each listener's key store, with their issuers.
    pub(crate) fn certificates(&self) -> BTreeMap<String, Vec<Certificate>> {
        let listeners = self.listeners.read().unwrap_or_else(PoisonError::into_inner);
        listeners.iter().map(|(name, tls)| (name.clone(), tls.certificates.clone())).collect_map()
    }

    /// Returns the [`differences`] of all listeners.
    pub(super) fn differences(&self) -> Vec<TlsConfigError> {
        let of_listener = |listener: &Arc<ListenerTls>| {
            let has_client_auth =
                listener.server.as_ref().is_some_and(|server| server.client_auth() != ClientAuth::None);
            differences(
                &listener.source.configs,
                &listener.stores,
                has_client_auth || listener.client.is_some(),
            )
        };
        self.listeners.read().unwrap_or_else(PoisonError::into_inner).values().flat_map(of_listener).collect()
    }

    pub(super) fn get(&self, listener: &str) -> Option<Arc<ListenerTls>> {
        self.listeners.read().unwrap_or_else(PoisonError::into_inner).get(listener).cloned()
    }

    pub(super) fn set(&self, listener: &str, tls: ListenerTls) {
        let mut listeners = self.listeners.write().unwrap_or_else(PoisonError::into_inner);
        listeners.insert(listener.to_owned(), Arc::new(tls));
    }

    pub(super) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.listeners.write().unwrap_or_else(PoisonError::into_inner).retain(|name, _| is_kept(name));
    }
}

impl ListenerTls {
    /// Loads the stores of `source`, and checks that they may replace those of `running`.
    pub fn load(source: Source, running: Option<&Self>) -> Result<Self, TlsConfigError> {
        let configs = &source.configs;
        let stores = Stores::load(configs)?;
        let server = if configs.is_bound { Some(ServerTls::new(configs, &stores)?) } else { None };

        // A listener that has had client settings keeps them. Requests to other nodes must not fall back to
        // plaintext, whatever the dynamic configs are.
        let is_outbound = configs.is_outbound || running.is_some_and(|running| running.client.is_some());
        let client = if is_outbound { Some(ClientTls::new(configs, &stores)?) } else { None };

        if let Some(running) = running {
            check_replacement(configs, &running.stores, &stores)?;
        }

        // Brokers must be able to connect to each other with these stores.
        if configs.is_inter_broker && configs.is_bound {
            check_handshake(configs, &stores, &stores)?;

            // The other brokers still use stores like the old ones, so old and new must work together in both
            // directions. That is not required if the old ones no longer work at all, such as after they have
            // expired.
            if let Some(Self { stores: old, .. }) = running
                && check_handshake(configs, old, old).is_ok()
            {
                check_handshake(configs, old, &stores)?;
                check_handshake(configs, &stores, old)?;
            }
        }

        let certificates = stores.expiries().into_iter().map(monitored).collect();
        Ok(Self { source, stores, server, client, certificates })
    }

    fn warn_about_weak_settings(&self, listener: &str, layers: &ConfigLayers) {
        let Some(server) = &self.server else { return };
        let configs = &self.source.configs;
        if server.client_auth() != ClientAuth::None && !self.stores.has_trust_store() {
            tracing::warn!(listener, "no trust store is set; client certificates of public CAs are accepted");
        }

        let common = layers.set_in(CLIENT_AUTH).next();
        if configs.get(CLIENT_AUTH).is_none() && common.is_some_and(|(_, value)| value.trim() != "none") {
            tracing::warn!(
                listener,
                "ssl.client.auth has no effect on a SASL_SSL listener; set it with the listener's prefix"
            );
        }
    }
}

impl Source {
    /// Records the state of the files. Call this before they are read, so that no change is missed.
    pub fn new(configs: ListenerConfigs) -> Self {
        let files = store_files(&configs).into_iter().map(|path| {
            let file = fs::metadata(path).ok()?;
            Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
        });
        Self { configs, files: files.collect() }
    }
}

impl ListenerConfigs {
    /// Returns the configs of the TLS listeners that the node binds or connects to.
    pub fn of_node(layers: &ConfigLayers) -> anyhow::Result<BTreeMap<String, Self>> {
        let config = BrokerConfig::resolve(layers)?;
        let mut listeners = BTreeMap::new();
        for (name, protocol) in support::listener_protocols(layers)? {
            let is_bound = config.node.listeners.iter().any(|listener| listener.name == name);
            let is_outbound = outbound_listeners(&config).any(|outbound| *outbound == name);
            if uses_tls(protocol) && (is_bound || is_outbound) {
                let is_inter_broker = config.node.roles.broker && name == config.node.inter_broker_listener;
                let values = listener_values(layers, &name, protocol);
                listeners.insert(name, Self { values, is_bound, is_outbound, is_inter_broker });
            }
        }
        Ok(listeners)
    }

    /// Returns `true` if one of `keys`, as an operator writes them, applies to this listener.
    pub fn uses_any(&self, keys: &[String]) -> bool {
        self.values.values().any(|config| keys.contains(&config.key))
    }
}

impl Configs for ListenerConfigs {
    fn get(&self, key: &str) -> Option<Config> {
        self.values.get(key).cloned()
    }
}

/// Converts `expiry` to the monitor's type.
pub(crate) fn monitored(expiry: Expiry) -> Certificate {
    let expires_at = Timestamp(expiry.not_after.saturating_mul(1000));
    Certificate { expires_at, subject: expiry.subject, is_issuer: expiry.is_issuer }
}

/// Looks up each key of TLS with the listener's prefix, and then without it.
fn listener_values(
    layers: &ConfigLayers,
    listener: &str,
    protocol: SecurityProtocol,
) -> BTreeMap<&'static str, Config> {
    let lookup = |key: &str| {
        let (_, value) = layers.set_in(key).next()?;
        Some(Config { key: key.to_owned(), value: value.to_owned() })
    };

    let value = |key: &'static str| {
        let own = lookup(&format!("listener.name.{}.{key}", listener.to_lowercase()));

        // The common value of `ssl.client.auth` was always ignored on SASL_SSL, and KIP-684 kept that.
        let inherits = key != CLIENT_AUTH || protocol != SecurityProtocol::SASL_SSL;
        let config = if own.is_none() && inherits { lookup(key) } else { own };
        Some((key, config?))
    };
    let keys =
        broker_defs().map(|def| def.name).filter(|key| key.starts_with("ssl.") || *key == STRICT_TRUST);
    keys.filter_map(value).collect_map()
}
