//! The security state of a node: the protocol and the credentials of each listener, for inbound and outbound
//! connections.

mod sasl;
pub(crate) mod tls;
mod tls_reload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_client::{ConnectionOptions, Sasl};
use ottla_metadata::config::{BrokerConfig, ConfigLayers, support};
use ottla_metadata::image::SecurityProtocol;
use ottla_protocol::collect::CollectTree;

pub(crate) use sasl::NodeSasl;
pub(crate) use tls::NodeTls;
pub(crate) use tls_reload::TlsReloader;

/// The security state of a node, shared by all its threads.
#[derive(Debug, Default)]
pub(crate) struct NodeSecurity {
    /// `listener.security.protocol.map` of the static configuration.
    protocols: BTreeMap<String, SecurityProtocol>,
    /// The listeners through which this node connects to others.
    outbound: Vec<String>,
    pub(crate) tls: NodeTls,
    pub(crate) sasl: NodeSasl,
    /// The credentials with which this node logs in to others, by listener name.
    logins: BTreeMap<String, Sasl>,
}

impl NodeSecurity {
    /// Loads the credentials of all listeners. `jvm` holds the `-D` properties of `KAFKA_OPTS`.
    ///
    /// Errors: a security config is invalid, or a file that it names cannot be loaded.
    pub(crate) fn new(
        config: &BrokerConfig,
        layers: &ConfigLayers,
        jvm: &BTreeMap<String, String>,
    ) -> anyhow::Result<Arc<Self>> {
        let mut errors = Vec::new();
        let security = Self::load_usable(config, layers, jvm, &mut errors)?;
        match errors.into_iter().next() {
            Some(first) => Err(first),
            None => Ok(Arc::new(security)),
        }
    }

    /// Logs the [differences](Self::differences).
    pub(crate) fn warn_about_differences(&self) {
        for (key, reason) in self.differences() {
            tracing::warn!(key, reason, "security settings need attention");
        }
    }

    /// Returns the key and the description of each part that Kafka supports further than Ottla does.
    pub(crate) fn differences(&self) -> BTreeSet<(String, String)> {
        let tls = self.tls.differences().into_iter().map(|difference| (difference.key, difference.reason));
        tls.chain(self.sasl.differences.iter().cloned()).collect_set()
    }

    /// Like [`Self::new`], but adds the error of each listener, mechanism and login to `errors`, and omits
    /// that part. The result must not serve connections unless `errors` is empty.
    pub(crate) fn load_usable(
        config: &BrokerConfig,
        layers: &ConfigLayers,
        jvm: &BTreeMap<String, String>,
        errors: &mut Vec<anyhow::Error>,
    ) -> anyhow::Result<Self> {
        let protocols = support::listener_protocols(layers)?;
        let is_sasl = |listener: &str| protocols.get(listener).copied().is_some_and(uses_sasl);
        Ok(Self {
            outbound: outbound_listeners(config).cloned().collect(),
            tls: NodeTls::load(layers, errors)?,
            sasl: NodeSasl::load(config, layers.static_config(), jvm, errors),
            logins: sasl::outbound::resolve(layers.static_config(), config, jvm, is_sasl, errors),
            protocols,
        })
    }

    /// Returns the protocol of the listener with this upper-case name, or `None` if it is not configured.
    pub(crate) fn protocol(&self, listener: &str) -> Option<SecurityProtocol> {
        self.protocols.get(listener).copied()
    }

    /// Returns the default options of a connection, with the TLS settings and the login for `listener` of
    /// another node.
    pub(crate) fn connection_options(&self, listener: &str) -> ConnectionOptions {
        let tls = self.tls.client(listener);
        let sasl = self.logins.get(listener).cloned();
        ConnectionOptions { tls, sasl, client_id: "ottla-node".to_owned(), ..ConnectionOptions::default() }
    }

    /// Returns `true` if this node has what it needs to send requests to `listener` of another node.
    pub(crate) fn can_connect(&self, listener: &str) -> bool {
        self.outbound.is_empty()
            || self.outbound.iter().any(|name| name == listener)
            || self.protocol(listener) == Some(SecurityProtocol::PLAINTEXT)
    }
}

/// Returns `true` for SSL and SASL_SSL.
pub(crate) fn uses_tls(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SSL | SecurityProtocol::SASL_SSL)
}

/// Returns `true` for SASL_PLAINTEXT and SASL_SSL.
pub(crate) fn uses_sasl(protocol: SecurityProtocol) -> bool {
    matches!(protocol, SecurityProtocol::SASL_PLAINTEXT | SecurityProtocol::SASL_SSL)
}

/// Returns the listeners through which a node connects to brokers and to controllers.
fn outbound_listeners(config: &BrokerConfig) -> impl Iterator<Item = &String> {
    let inter_broker = config.node.roles.broker.then_some(&config.node.inter_broker_listener);
    inter_broker.into_iter().chain(config.node.controller_listener_names.first())
}
