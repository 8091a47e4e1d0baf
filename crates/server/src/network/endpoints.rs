//! The listeners of a node at startup, and the endpoints that it advertises for them.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use ottla_metadata::config::{BrokerConfig, Listener};
use ottla_security::tls::ClientAuth;

use super::listener::{self, BoundListener};
use crate::security::{NodeTls, uses_sasl};

/// Maximum wait for the machine's name from DNS. It allows for one server that does not respond.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);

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
                // The general hint names the flag of the client listener.
                if !listener::is_in_use(&error) {
                    return error;
                }
                anyhow::anyhow!(
                    "cannot listen on port {} for the controller listener: is another broker running there? \
                     (choose another with --controller-listen HOST:PORT)",
                    listener.port
                )
            })?;
            let configured =
                config.node.advertised_controller_listeners.iter().find(|it| it.name == listener.name);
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

/// Returns the host of `listener`, or the machine's canonical name if it has none. The first such call may
/// wait for DNS, up to [`LOOKUP_TIMEOUT`].
///
/// Source: Java `InetAddress.getCanonicalHostName`. Unlike there, the result is not `localhost`.
pub(crate) fn advertised_host(listener: &Listener) -> String {
    static CANONICAL_NAME: LazyLock<String> = LazyLock::new(|| {
        let (sender, receiver) = mpsc::channel();
        // A lookup cannot be canceled, so its thread is left behind after a timeout.
        let _ = std::thread::Builder::new().spawn(move || sender.send(reverse_lookup(&machine_name())));
        receiver.recv_timeout(LOOKUP_TIMEOUT).ok().flatten().unwrap_or_else(host_name)
    });
    if listener.is_wildcard() { CANONICAL_NAME.clone() } else { listener.host.clone() }
}

/// Returns the name of the first address of `name`, if that is not a loopback address, and if the name
/// resolves to it again.
fn reverse_lookup(name: &str) -> Option<String> {
    let addresses = |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip());
    let address = addresses(name).min_by_key(IpAddr::is_ipv6).filter(|it| !it.is_loopback())?;
    dns_lookup::lookup_addr(&address).ok().filter(|full| addresses(full).any(|it| it == address))
}

/// Returns the machine's name without a lookup in DNS: the canonical name if `/etc/hosts` has one.
pub(crate) fn host_name() -> String {
    let name = machine_name();
    let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
    match canonical_name(&name, &String::from_utf8_lossy(&hosts)) {
        _ if name.is_empty() => "localhost".to_owned(),
        Some(full) => full,
        None => name,
    }
}

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the canonical name of the host with the alias `name`. `hosts` is the text of `/etc/hosts`.
fn canonical_name(name: &str, hosts: &str) -> Option<String> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut names = lines.map(|line| line.split_whitespace().skip(1).collect::<Vec<_>>());
    let names = names.find(|names| names.contains(&name) && names[0] != "localhost")?;
    Some(names[0].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_resolves_to_canonical_name_in_etc_hosts() {
        let hosts = "127.0.0.1 localhost\n# 10.0.0.9 kafka-0\n10.0.0.5\tkafka-0.kafka.ns.svc.cluster.local kafka-0 # a pod\n";
        assert_eq!(canonical_name("kafka-0", hosts).as_deref(), Some("kafka-0.kafka.ns.svc.cluster.local"));
        assert_eq!(canonical_name("other", hosts), None);
        assert_eq!(canonical_name("me", "127.0.0.1 localhost me"), None);
    }
}
