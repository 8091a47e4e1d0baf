//! The checks of a configuration against the addresses and the directories of this machine.

use std::path::Path;
use std::sync::Arc;

use anyhow::{bail, ensure};
use ottla_broker::node::{BootError, format};
use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use ottla_storage::io::posix::PosixDisk;
use ottla_storage::layout::{CLUSTER_METADATA_DIR, META_PROPERTIES};

use crate::Configuration;
use crate::formatting::{directories, has_logs, is_local, is_writable};
use crate::hosts::parse_http_listener;

impl Configuration {
    /// Returns the configs from which a start loads the security.
    pub fn layers_at_start(&self) -> anyhow::Result<ConfigLayers> {
        let mut at_start = self.static_config();
        if let Some(mode) = &self.secure_mode {
            mode.inline_files(&mut at_start)?;
        }
        Ok(ConfigLayers::of_static(Arc::new(at_start)))
    }

    /// Checks that all directories belong to this node, which means that they store its cluster id and node
    /// id. It predicts the errors of a start without starting the node, and writes nothing.
    ///
    /// Errors: a directory is of another node or cluster, is not formatted, or has a second metadata log.
    pub fn check_identities(&self, config: &BrokerConfig) -> anyhow::Result<()> {
        let metadata_dir = &config.node.metadata_log_dir;
        ensure!(is_writable(metadata_dir.as_ref()), "{metadata_dir} is not a writable directory");

        // The first directory is that of the metadata log. All others must have its identity, except those
        // that are not writable: unlike the metadata directory, the node can start without them.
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

            let found = stored.node_id;
            let expected = config.node.id;

            // A node with `--join` and without a configured id accepts the stored id.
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

/// Checks that every listener has an address of this machine, and a port of its own.
pub fn check_addresses(config: &BrokerConfig) -> anyhow::Result<()> {
    let listeners = config
        .node
        .listeners
        .iter()
        .map(|listener| (listener.name.as_str(), listener.host.as_str(), listener.port));
    let mut listeners: Vec<_> = listeners.collect();
    if let Some(text) = &config.monitor.listener
        && !config.monitor.is_default_listener
    {
        let (host, port) = parse_http_listener(text)?;
        listeners.push(("ottla.http.listener", host, port));
    }

    for (key, text) in [
        ("ottla.registry.listener", &config.registry.listener),
        ("ottla.rest.listener", &config.registry.rest_listener),
    ] {
        // The default yields to any other listener.
        if let Some(text) = text.as_ref().filter(|text| *text != "localhost:8081") {
            let (host, port) = crate::hosts::parse_listener(key, text)?;
            listeners.push((key, host, port));
        }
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
