//! The listeners of a node at startup, and the endpoints that it advertises for them.

use ottla_config::hosts::advertised_host;
use ottla_metadata::config::{BrokerConfig, Listener};
use ottla_security::tls::ClientAuth;

use super::listener::{self, BoundListener};
use crate::security::{NodeTls, uses_sasl};

/// The bound listeners of a node.
pub(crate) struct Listeners {
    pub clients: Vec<BoundListener>,
    pub controllers: Vec<BoundListener>,
    /// The advertised endpoints of `controllers`.
    pub advertised_controllers: Vec<Listener>,
}

impl Listeners {
    /// Binds all listeners of the static configuration.
    pub(crate) fn bind(config: &BrokerConfig) -> anyhow::Result<Self> {
        let is_controller =
            |listener: &&Listener| config.node.controller_listener_names.contains(&listener.name);
        let (controller, clients): (Vec<_>, Vec<_>) = config.node.listeners.iter().partition(is_controller);
        let clients = clients
            .into_iter()
            .map(|listener| listener::bind_configured(listener, &config.network))
            .collect::<anyhow::Result<Vec<_>>>()?;

        let mut controllers = Vec::new();
        let mut advertised_controllers = Vec::new();
        for listener in controller {
            let bound = listener::bind_configured(listener, &config.network).map_err(|error| {
                // The hint of `bind_configured` names `--listen`, which is the wrong flag for this listener.
                if !listener::is_in_use(&error) {
                    return error;
                }
                anyhow::anyhow!(
                    "cannot listen on port {} for the controller listener: is another broker running there? \
                     (choose another with --controller-listen HOST:PORT)",
                    listener.port
                )
            })?;

            let configured = config
                .node
                .advertised_controller_listeners
                .iter()
                .find(|advertised| advertised.name == listener.name);
            let configured = configured.unwrap_or(listener);
            let port = if configured.port == 0 { bound.address.port() } else { configured.port };
            advertised_controllers.push(advertised(configured, port));
            controllers.push(bound);
        }

        Ok(Self { clients, controllers, advertised_controllers })
    }

    /// Warns about each listener that other machines can reach, and that does not authenticate its clients.
    pub(crate) fn warn_if_exposed(&self, tls: &NodeTls) {
        for BoundListener { name, protocol, address, .. } in self.clients.iter().chain(&self.controllers) {
            if address.ip().to_canonical().is_loopback() || uses_sasl(*protocol) {
                continue;
            }
            match tls.server(name).map(|tls| tls.client_auth()) {
                Some(ClientAuth::Required) => {}
                Some(_) => tracing::warn!(
                    listener = &**name,
                    %address,
                    "listener is open to the network without authentication; \
                     set ssl.client.auth=required, or use SASL_SSL"
                ),
                None => tracing::warn!(
                    listener = &**name,
                    %address,
                    "listener is open to the network without encryption or authentication; \
                     `ottla serve --secure` creates a cluster with both"
                ),
            }
        }
    }

    /// Returns the advertised client listeners, with port 0 replaced by the bound port and wildcard addresses
    /// by the host name.
    pub(crate) fn advertised(&self, config: &BrokerConfig) -> Vec<Listener> {
        let listeners = config.node.advertised_listeners.iter().map(|listener| {
            let bound = self.clients.iter().find(|bound| *bound.name == *listener.name);
            let port = if listener.port == 0 {
                bound.map_or(0, |bound| bound.address.port())
            } else {
                listener.port
            };
            advertised(listener, port)
        });
        listeners.collect()
    }
}

fn advertised(listener: &Listener, port: u16) -> Listener {
    Listener { host: advertised_host(listener), port, ..listener.clone() }
}
