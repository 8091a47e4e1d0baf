//! The sockets of the HTTP listener.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use anyhow::Context;
use ottla_config::hosts::parse_http_listener;
use ottla_metadata::config::BrokerConfig;
use tokio::sync::watch;

use super::policy::{Access, Policies};
use crate::network::listener::{bind_host, is_in_use};
use crate::security::NodeSecurity;

/// Length of the accept queue.
const BACKLOG: i32 = 1024;
/// Number of free ports to try. One that is free on the first address of a host may be taken on another.
const FALLBACK_ATTEMPTS: usize = 8;

/// The bound HTTP listener.
pub(crate) struct HttpListener {
    pub endpoint: HttpEndpoint,
    /// The reason for which the node waits for its cluster, while it does.
    pub wait_reason: watch::Sender<Option<String>>,
    pub(super) sockets: Vec<TcpListener>,
}

/// The address and the security of the HTTP listener.
#[derive(Clone)]
pub(crate) struct HttpEndpoint {
    /// The address of the first socket, with the actual port.
    pub address: SocketAddr,
    /// `true` if only this machine can connect.
    pub(super) is_loopback: bool,
    pub(super) policies: Arc<Policies>,
}

impl HttpEndpoint {
    /// Returns the URL of the console.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.policies.current().tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Warns if the console is unusable, or if other machines can use it without a login.
    pub fn warn_if_closed_or_exposed(&self, config: &BrokerConfig) {
        match self.policies.current().access {
            Access::Closed(reason) => tracing::warn!(reason, "console is closed"),
            Access::Open if !self.is_loopback && config.monitor.allows_open_console => {
                tracing::warn!(address = %self.address, "console is open to the network without a login");
            }
            Access::Open | Access::Login(_) => {}
        }
    }
}

impl HttpListener {
    /// Binds `ottla.http.listener`, unless it is empty. If the key is not set and the default port is taken,
    /// the system selects a port. It is an ephemeral one, which no other service expects to be free.
    ///
    /// Errors: the address is malformed or cannot be bound.
    pub fn bind(config: &BrokerConfig, security: &Arc<NodeSecurity>) -> anyhow::Result<Option<Self>> {
        let Some(text) = &config.monitor.listener else { return Ok(None) };
        let (host, port) = parse_http_listener(text)?;
        let bound = bind_or_fall_back(host, port, config.monitor.is_default_listener);
        let (address, sockets) = bound.with_context(|| {
            format!("cannot listen on {text} (choose another with ottla.http.listener or --http-listen)")
        })?;

        let is_local = |socket: &TcpListener| socket.local_addr().is_ok_and(|local| local.ip().is_loopback());
        let policies = Arc::new(Policies::new(config, Arc::clone(security)));
        let endpoint = HttpEndpoint { address, is_loopback: sockets.iter().all(is_local), policies };
        Ok(Some(Self { endpoint, sockets, wait_reason: watch::Sender::default() }))
    }
}

/// Like [`bind_host`], but the system selects another port if `port` is taken and `is_default`.
pub(super) fn bind_or_fall_back(
    host: &str,
    port: u16,
    is_default: bool,
) -> anyhow::Result<(SocketAddr, Vec<TcpListener>)> {
    let may_change_port = is_default || port == 0;

    let mut bound = bind_host(host, port, BACKLOG);
    for _ in 0..FALLBACK_ATTEMPTS {
        if !may_change_port || !bound.as_ref().is_err_and(is_in_use) {
            break;
        }
        bound = bind_host(host, 0, BACKLOG);
    }
    bound
}
