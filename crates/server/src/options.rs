//! Builds the static configuration from the startup options and a `server.properties` file.

use std::path::PathBuf;

use anyhow::{Context, bail};
use ottla_broker::config::{StaticConfig, properties_text};

use crate::config_providers;

/// The startup options of a broker, which correspond to the flags of `ottla serve`.
///
/// In order of increasing precedence, the configuration consists of the defaults, the file, the other fields
/// and `set`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// A configuration file with Kafka's keys. Without one, empty directories are formatted automatically.
    pub config: Option<PathBuf>,
    /// The data directory (`log.dirs`).
    pub data_dir: Option<PathBuf>,
    /// The client listener, as `HOST:PORT`. Port 0 selects a free port.
    pub listen: Option<String>,
    /// The controller listener, as `HOST:PORT`.
    pub controller_listen: Option<String>,
    /// The listener for the console, the metrics and the health probes, as `HOST:PORT`
    /// (`ottla.http.listener`). An empty string disables it.
    pub http_listen: Option<String>,
    /// The node id (`node.id`).
    pub node_id: Option<i32>,
    /// The seeds through which the node finds or forms its cluster: a comma-separated list of `HOST:PORT`.
    pub join: Option<String>,
    /// Whether a new node secures itself with TLS, SCRAM and ACLs. A node that forms a cluster writes the
    /// admin's `client.properties` into its data directory. Later starts are secure regardless.
    pub secure: bool,
    /// A copy of `ottla-join.pem` from a node of the secure cluster at `join`. It implies `secure`.
    pub join_file: Option<PathBuf>,
    /// The Kafka release, such as `4.4`, that selects the feature levels if the node forms a new cluster. The
    /// default is 4.3. An existing cluster keeps its levels, and the node logs a warning if they differ.
    pub release_version: Option<String>,
    /// Additional configs, as `key=value`.
    pub set: Vec<String>,
}

/// The configuration without a file: a combined broker and controller, whose default replication factor is
/// limited by the number of nodes.
const DEFAULTS: [(&str, &str); 8] = [
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.listener.names", "CONTROLLER"),
    ("log.dirs", "ottla-data"),
    ("ottla.replication.factor.max", "3"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
];
const LISTEN: &str = "localhost:9092";

impl Options {
    /// Returns the static configuration, with its placeholders resolved and every key validated. Unknown keys
    /// produce a warning.
    ///
    /// Errors: the file cannot be read or parsed, a placeholder cannot be resolved, or a value is invalid.
    pub fn into_config(self) -> anyhow::Result<StaticConfig> {
        let mut config = match &self.config {
            None => StaticConfig::from_iter(DEFAULTS),
            Some(path) => {
                let text = std::fs::read(path)
                    .map(properties_text)
                    .with_context(|| format!("cannot read configuration file {}", path.display()))?;
                StaticConfig::from_properties(&text)
                    .with_context(|| format!("cannot parse configuration file {}", path.display()))?
            }
        };
        self.set_listeners(&mut config);
        if let Some(dir) = self.data_dir {
            config.set("log.dirs", dir.display().to_string());
        }
        if let Some(address) = self.http_listen {
            config.set("ottla.http.listener", address);
        }
        if let Some(id) = self.node_id {
            config.set("node.id", id.to_string());
        }
        for item in &self.set {
            let Some((key, value)) = item.split_once('=') else {
                bail!("--set takes key=value, not `{item}`");
            };
            config.set(key.trim(), value.trim());
        }
        config_providers::resolve(&mut config, |name| std::env::var(name).ok())?;
        for key in config.check()? {
            tracing::warn!(key, "unknown configuration key: it has no effect");
        }
        Ok(config)
    }

    /// Returns `true` if the options set the node id explicitly.
    pub(crate) fn is_node_id_set(&self) -> bool {
        self.node_id.is_some() || self.is_set("node.id")
    }

    /// Returns `true` if `set` contains `key`.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.set.iter().filter_map(|item| item.split_once('=')).any(|(name, _)| name.trim() == key)
    }

    /// Returns the addresses for clients, for controllers, and for other brokers in secure mode.
    pub(crate) fn listen_addresses(&self) -> [String; 3] {
        let listen = self.listen.as_deref().unwrap_or(LISTEN);
        let controller = self.controller_listen.clone().unwrap_or_else(|| next_address(listen));
        let internal = next_address(&controller);
        [listen.to_owned(), controller, internal]
    }

    fn set_listeners(&self, config: &mut StaticConfig) {
        let is_given = self.listen.is_some() || self.controller_listen.is_some();
        if self.config.is_some() && !is_given {
            return;
        }
        let [listen, controller, _] = self.listen_addresses();
        config.set("listeners", format!("PLAINTEXT://{listen},CONTROLLER://{controller}"));
    }
}

/// Returns `listen` with the next port, which is the controller's in Kafka's example configurations.
fn next_address(listen: &str) -> String {
    let (host, port) = listen.rsplit_once(':').unwrap_or((listen, "9092"));
    let port = match port.parse::<u16>() {
        Ok(0) => 0,
        Ok(port) => port.wrapping_add(1),
        // The validation of `listeners` reports the invalid port later.
        Err(_) => 9093,
    };
    format!("{host}:{port}")
}
