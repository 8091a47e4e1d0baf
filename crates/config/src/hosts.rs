//! Host names: that of this machine, and those in the configs of the listeners.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use anyhow::Context;
use ottla_metadata::config::{BrokerConfig, Listener};

/// Maximum wait for the machine's name from DNS. It allows for one server that does not respond.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);

/// Returns the host and the port of a value of `ottla.http.listener`. The host may be empty, or an IPv6
/// address in brackets.
///
/// Errors: the value is not `HOST:PORT`.
pub fn parse_http_listener(text: &str) -> anyhow::Result<(&str, u16)> {
    parse_listener("ottla.http.listener (--http-listen)", text)
}

/// Like [`parse_http_listener`], for the value of `key`.
pub fn parse_listener<'a>(key: &str, text: &'a str) -> anyhow::Result<(&'a str, u16)> {
    let parts = if text.contains('/') { None } else { text.rsplit_once(':') };
    let address = parts.and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    address.with_context(|| format!("{key} must be HOST:PORT or empty, not `{text}`"))
}

/// Returns the hosts of the HTTP listeners, and those in `ottla.http.allowed.hosts`.
pub fn configured_hosts(config: &BrokerConfig) -> impl Iterator<Item = String> {
    let listeners = [&config.monitor.listener, &config.registry.listener, &config.registry.rest_listener];
    listeners.into_iter().flatten().chain(&config.monitor.allowed_hosts).map(|address| host_of(address))
}

/// Returns the host of `HOST[:PORT]`, in lower case and without brackets or a final dot.
pub fn host_of(authority: &str) -> String {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.').to_lowercase()
}

/// Returns the host of `listener`, or the machine's canonical name if it has none. The first such call may
/// wait for DNS, up to [`LOOKUP_TIMEOUT`].
///
/// Source: Java `InetAddress.getCanonicalHostName`. Unlike there, the result is not `localhost`.
pub fn advertised_host(listener: &Listener) -> String {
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
    let addresses =
        |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip());
    let address = addresses(name).min_by_key(IpAddr::is_ipv6).filter(|address| !address.is_loopback())?;
    dns_lookup::lookup_addr(&address).ok().filter(|full| addresses(full).any(|resolved| resolved == address))
}

/// Returns the machine's name without a lookup in DNS: the canonical name if `/etc/hosts` has one.
pub fn host_name() -> String {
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
