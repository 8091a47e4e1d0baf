//! The results of `ottla config check`: the effective values, and the startup checks that change nothing.

use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, bail, ensure};
use ottla_broker::node::{BootError, format};
use ottla_metadata::config::{BrokerConfig, ConfigDef, ConfigLayers, broker_defs, check_startup};
use ottla_migration::ensemble::{EnsembleConfig, EnsembleError};
use ottla_migration::settings::{OldKey, old_key};
use ottla_security::kerberos::EnvironmentError;
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::{CLUSTER_METADATA_DIR, META_PROPERTIES};

use super::formatting::{directories, has_logs, is_local, is_writable};
use super::settings::Source;
use super::{Configuration, review};
use crate::http::HttpListener;
use crate::logging::hide_passwords;
use crate::remote_storage::plugin::PluginKeys;
use crate::security::NodeSecurity;
use crate::{doctor, remote_storage};

/// The value that a key has at startup. A dynamic config of the cluster may override it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveValue {
    /// The key.
    pub key: String,
    /// The value, or `None` if it is null or a secret. A placeholder is not resolved.
    pub value: Option<String>,
    /// `true` if the value is set, but omitted.
    pub is_secret: bool,
    /// The origin of the value.
    pub source: Source,
    /// The reason why the key has no effect, if so.
    pub why_ignored: Option<&'static str>,
}

impl Configuration {
    /// Returns the known keys that any layer sets, sorted by key.
    #[must_use]
    pub fn values(&self) -> Vec<EffectiveValue> {
        let old_key = |key: &str| old_key(key).filter(|_| self.zookeeper.is_some());
        let plugin_keys = PluginKeys::of(&self.static_config());
        let is_known =
            |key: &str| review::is_known(key) || old_key(key).is_some() || plugin_keys.get(key).is_some();
        let known = self.settings.iter().filter(|(key, _)| is_known(key));
        let values = known.map(|(key, setting)| {
            let is_secret = review::definition(key).is_some_and(ConfigDef::is_sensitive)
                || old_key(key) == Some(OldKey::Secret)
                || plugin_keys.get(key).is_some_and(|it| it.is_secret);
            let value = setting.unresolved.as_ref().unwrap_or(&setting.value).trim();
            EffectiveValue {
                key: key.to_owned(),
                value: (!is_secret).then(|| hide_passwords(value).into_owned()),
                is_secret,
                source: setting.source.clone(),
                why_ignored: match old_key(key) {
                    Some(OldKey::Ignored(reason)) => Some(reason),
                    Some(_) => None,
                    None => plugin_keys
                        .get(key)
                        .map_or_else(|| review::why_ignored(key, &setting.value), |it| it.why_ignored),
                },
            }
        });
        values.collect()
    }

    /// Like [`Self::values`], and also returns the default of every other documented key.
    #[must_use]
    pub fn all_values(&self) -> Vec<EffectiveValue> {
        let mut values = self.values();
        let unset = broker_defs().filter(|def| !def.internal && self.settings.get(def.name).is_none());
        values.extend(unset.map(|def| EffectiveValue {
            key: def.name.to_owned(),
            value: def.default_text().map(str::to_owned),
            is_secret: false,
            source: Source::Default("default"),
            why_ignored: review::why_ignored(def.name, def.default_text().unwrap_or_default()),
        }));
        values.sort_by(|one, other| one.key.cmp(&other.key));
        values
    }

    /// Runs the checks of a start, without listening, locking or writing, so a node may be running. With
    /// GSSAPI, the process may execute itself again, as in [`run`](crate::run). Before a takeover, it reads
    /// ZooKeeper if the listeners cannot be loaded without their dynamic configs.
    ///
    /// Errors: the first reason for which `ottla serve` would not start.
    pub fn check(&self) -> anyhow::Result<()> {
        check_startup(&self.layers())?;
        let config = self.resolve()?;
        if let Err(error) = self.check_security() {
            let Some(ensemble) = self.zookeeper() else { return Err(error) };
            if !self.check_first_start(&config)? {
                return Err(error);
            }
            check_credentials(ensemble)?;
            let mut imported = self.clone();
            imported.import_listener_configs(config.node.id).map_err(|cause| {
                anyhow!("{error:#}. The dynamic configs in ZooKeeper cannot be used instead: {cause:#}")
            })?;
            imported.check_security()?;
        }
        check_addresses(&config)?;
        remote_storage::check_config(self)?;
        self.check_storage(&config)?;
        match &self.zookeeper {
            Some(ensemble) if self.check_first_start(&config)? => check_credentials(ensemble),
            _ => Ok(()),
        }
    }

    fn check_security(&self) -> anyhow::Result<()> {
        let (config, layers) = (self.resolve()?, self.layers_at_start()?);
        let Err(error) = NodeSecurity::new(&config, &layers, &self.jvm_properties) else { return Ok(()) };
        Err(match error.downcast_ref() {
            Some(EnvironmentError::Missing(missing)) => missing.restart_process().into(),
            _ => self.explain_security_error(error),
        })
    }

    /// Returns the configs from which a start loads the security.
    pub(super) fn layers_at_start(&self) -> anyhow::Result<ConfigLayers> {
        let mut at_start = self.static_config();
        if let Some(mode) = &self.secure_mode {
            mode.inline_files(&mut at_start)?;
        }
        Ok(ConfigLayers::of_static(Arc::new(at_start)))
    }

    /// Runs the checks of a start that depend on the directories.
    pub(super) fn check_storage(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        if self.check_first_start(config)? {
            let metadata_dir = &config.node.metadata_log_dir;
            ensure!(is_writable(metadata_dir.as_ref()), "{metadata_dir} is not a writable directory");
            return self.check_directories(config);
        }
        self.check_identities(config)?;
        self.check_directories(config)?;
        doctor::check_next_start(self, config)
    }

    fn check_identities(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let metadata_dir = &config.node.metadata_log_dir;
        ensure!(is_writable(metadata_dir.as_ref()), "{metadata_dir} is not a writable directory");
        let mut first: Option<format::StoredIdentity> = None;
        for (index, dir) in directories(config).enumerate().filter(|(_, dir)| is_writable(dir)) {
            let path = dir.display();
            let Some(stored) = format::stored_identity(&PosixDisk, dir)? else {
                ensure!(!has_logs(dir), "{path} holds logs but no valid `{META_PROPERTIES}`");
                continue;
            };
            let log = dir.join(CLUSTER_METADATA_DIR);
            if dir != Path::new(metadata_dir) && log.is_dir() {
                bail!(BootError::UnexpectedMetadataLog { found: log, configured: metadata_dir.into() });
            }
            let (found, expected) = (stored.node_id, config.node.id);
            ensure!(
                found == expected || self.seeds.is_some() && !self.is_node_id_set(),
                "{path} belongs to node {found}, and this is node {expected}: set node.id={found}, or use \
                 another directory"
            );
            match &first {
                Some(first) => {
                    ensure!(*first == stored, "{path} and {metadata_dir} belong to different nodes")
                }
                None if index == 0 => first = Some(stored),
                None => bail!("the metadata directory {metadata_dir} is not formatted, but {path} is"),
            }
        }
        Ok(())
    }
}

/// Checks the login to ZooKeeper, without connecting to the ensemble.
fn check_credentials(ensemble: &EnsembleConfig) -> anyhow::Result<()> {
    match ensemble.check_credentials() {
        Err(EnsembleError::KerberosEnvironment(EnvironmentError::Missing(missing))) => {
            Err(missing.restart_process().into())
        }
        result => Ok(result?),
    }
}

/// Checks that every listener has an address of this machine, and a port of its own.
pub(super) fn check_addresses(config: &BrokerConfig) -> anyhow::Result<()> {
    let listeners = config.node.listeners.iter().map(|it| (it.name.as_str(), it.host.as_str(), it.port));
    let mut listeners: Vec<_> = listeners.collect();
    if let Some(text) = config.monitor.listener.as_ref().filter(|_| !config.monitor.is_default_listener) {
        let (host, port) = HttpListener::parse_address(text)?;
        listeners.push(("ottla.http.listener", host, port));
    }
    let is_wildcard = |host: &str| matches!(host, "" | "0.0.0.0" | "::");
    for (index, &(name, host, port)) in listeners.iter().enumerate() {
        ensure!(
            host.is_empty() || is_local(host),
            "listener {name} cannot be bound: {host} is not an address of this machine"
        );
        for &(other, other_host, other_port) in &listeners[..index] {
            let is_same_family = host.contains(':') == other_host.contains(':');
            let overlaps =
                host == other_host || is_same_family && (is_wildcard(host) || is_wildcard(other_host));
            ensure!(port == 0 || port != other_port || !overlaps, "{other} and {name} both use port {port}");
        }
    }
    Ok(())
}
