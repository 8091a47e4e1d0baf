//! The sockets of the HTTP listener.

use std::net::{SocketAddr, TcpListener};

use anyhow::Context;
use ottla_broker::config::MonitorConfig;

use crate::network::listener::{bind_host, is_in_use};

/// Length of the accept queue.
const BACKLOG: i32 = 1024;
/// Number of free ports to try. One that is free on the first address of a host may be taken on another.
const FALLBACK_ATTEMPTS: usize = 8;

/// The bound HTTP listener.
pub(crate) struct HttpListener {
    /// The address of the first socket, with the actual port.
    pub address: SocketAddr,
    pub(super) sockets: Vec<TcpListener>,
}

impl HttpListener {
    /// Binds `ottla.http.listener`, unless it is empty. If the key is not set and the default port is taken,
    /// the system selects a port. It is an ephemeral one, which no other service expects to be free.
    ///
    /// Errors: the address is malformed or cannot be bound.
    pub fn bind(config: &MonitorConfig) -> anyhow::Result<Option<Self>> {
        let Some(text) = &config.listener else { return Ok(None) };
        let (host, port) = parse(text).with_context(|| {
            format!("ottla.http.listener (--http-listen) must be HOST:PORT or empty, not `{text}`")
        })?;
        let mut bound = bind_host(host, port, BACKLOG);
        for _ in 0..FALLBACK_ATTEMPTS {
            if (config.is_default_listener || port == 0) && bound.as_ref().is_err_and(is_in_use) {
                bound = bind_host(host, 0, BACKLOG);
            }
        }
        let (address, sockets) = bound.with_context(|| {
            format!("cannot listen on {text} (choose another with ottla.http.listener or --http-listen)")
        })?;
        Ok(Some(Self { address, sockets }))
    }
}

/// Splits `HOST:PORT`. The host may be empty, or an IPv6 address in brackets.
fn parse(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':').filter(|_| !text.contains('/'))?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}
