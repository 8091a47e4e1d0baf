//! Listening sockets. They are bound at the beginning of startup, and accept clients once the broker is
//! ready.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use ottla_metadata::config::{Listener, NetworkConfig};
use ottla_metadata::image::SecurityProtocol;
use ottla_security::jvm;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// A bound listener. `address` has the actual port, also if the configured port was 0.
pub(crate) struct BoundListener {
    pub name: Arc<str>,
    pub protocol: SecurityProtocol,
    pub address: SocketAddr,
    pub sockets: Vec<TcpListener>,
}

/// Binds one listener and sets the socket options that its connections inherit.
pub(crate) fn bind_configured(listener: &Listener, network: &NetworkConfig) -> anyhow::Result<BoundListener> {
    let bound = bind(listener, network.listen_backlog)?;
    let size = |bytes: Option<i32>| bytes.and_then(|bytes| usize::try_from(bytes).ok());

    for socket in &bound.sockets {
        // Keepalive detects clients that disappear while one of their requests is in the purgatory.
        sockopt::set_socket_keepalive(socket, true)?;
        if let Some(bytes) = size(network.socket_send_buffer_bytes) {
            sockopt::set_socket_send_buffer_size(socket, bytes).context("socket.send.buffer.bytes")?;
        }
        if let Some(bytes) = size(network.socket_receive_buffer_bytes) {
            sockopt::set_socket_recv_buffer_size(socket, bytes).context("socket.receive.buffer.bytes")?;
        }
    }

    Ok(bound)
}

/// Binds one listener with an accept queue of `backlog` connections (`socket.listen.backlog.size`).
fn bind(listener: &Listener, backlog: i32) -> anyhow::Result<BoundListener> {
    let host = if listener.host.is_empty() { "0.0.0.0" } else { &listener.host };
    let shown = ottla_client::Address::new(host, listener.port);
    let (address, sockets) = bind_host(&listener.host, listener.port, backlog).map_err(|error| {
        let hint = if is_in_use(&error) {
            ": is another broker running there? (choose another with --listen HOST:PORT)"
        } else {
            ""
        };
        error.context(format!("cannot listen on {shown}{hint}"))
    })?;

    let name = listener.name.as_str().into();
    let protocol = listener.security_protocol;
    Ok(BoundListener { name, protocol, address, sockets })
}

/// Returns `true` if [`bind_host`] has failed because another socket has the port.
pub(crate) fn is_in_use(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// Binds a port on all available addresses of `host`, and returns the first address and the sockets. As in
/// Java, an empty host and `0.0.0.0` mean all IPv4 and IPv6 interfaces.
pub(crate) fn bind_host(
    host: &str,
    mut port: u16,
    backlog: i32,
) -> anyhow::Result<(SocketAddr, Vec<TcpListener>)> {
    let name = if host.is_empty() { "0.0.0.0" } else { host };
    let addresses = (name, port).to_socket_addrs().with_context(|| format!("cannot resolve {name}"))?;

    // A name that is listed twice in `/etc/hosts` resolves to the same address twice, which cannot be bound
    // twice.
    let mut seen = std::collections::BTreeSet::new();
    let addresses = addresses.filter(|address| seen.insert(*address));

    let mut sockets = Vec::new();
    let mut failure = None;
    for mut address in addresses {
        // If the port is 0, the system chooses it for the first address, and the other addresses reuse it.
        address.set_port(port);
        match TcpListener::bind(address) {
            Ok(socket) => {
                rustix::net::listen(&socket, backlog).context("cannot listen")?;
                #[cfg(target_os = "linux")]
                if address.ip().is_loopback() {
                    disable_pacing(&socket);
                }
                port = socket.local_addr()?.port();
                sockets.push(socket);
            }

            // A taken port is always an error. Other failures are ignored if one of the addresses can be
            // bound.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error.into()),
            Err(error) => failure = Some(error),
        }
    }

    let Some(first) = sockets.first() else {
        return Err(failure.map_or_else(|| anyhow!("no address"), anyhow::Error::from));
    };
    let address = first.local_addr()?;

    // `0.0.0.0` covers only IPv4, so IPv6 needs a second socket.
    let prefers_ipv4 = jvm::of_process().get("java.net.preferIPv4Stack");
    if address.ip() == Ipv4Addr::UNSPECIFIED
        && !prefers_ipv4.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        match bind_ipv6_wildcard(port, backlog) {
            Ok(socket) => sockets.push(socket),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error.into()),
            // The machine has no IPv6.
            Err(_) => {}
        }
    }

    Ok((address, sockets))
}

/// Binds the IPv6 wildcard address with `IPV6_V6ONLY`, so that IPv4 clients do not appear with IPv4-mapped
/// addresses.
fn bind_ipv6_wildcard(port: u16, backlog: i32) -> io::Result<TcpListener> {
    let socket =
        rustix::net::socket_with(AddressFamily::INET6, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_ipv6_v6only(&socket, true)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))?;
    rustix::net::listen(&socket, backlog)?;
    Ok(socket.into())
}

/// Disables TCP pacing on a loopback listener.
///
/// Some systems default to BBR, which spreads packets over time to keep router queues short. On loopback that
/// is useless, and accounts for a quarter of the cost of a 64 KiB fetch. The option must be set on the
/// listener, because a connection that was paced once stays paced.
#[cfg(target_os = "linux")]
fn disable_pacing(listener: &TcpListener) {
    // Reno is built into every Linux kernel and needs no privileges. A failure affects only performance.
    let _ = sockopt::set_tcp_congestion(listener, "reno");
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn wildcard_listener_accepts_ipv4_and_ipv6() {
        for wildcard in ["", "0.0.0.0"] {
            let name = "PLAINTEXT".into();
            let security_protocol = SecurityProtocol::PLAINTEXT;
            let bound =
                bind(&Listener { name, security_protocol, host: wildcard.into(), port: 0 }, 5).unwrap();
            for host in ["127.0.0.1", "::1"] {
                let is_reached = std::net::TcpStream::connect((host, bound.address.port())).is_ok();
                assert_eq!(is_reached, TcpListener::bind((host, 0)).is_ok(), "{host}, if the machine has it");
            }
            assert!(bound.sockets[0].accept().unwrap().1.is_ipv4());
        }
    }
    #[test]
    fn connections_inherit_configured_buffer_sizes() {
        use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig};
        let buffer_sizes = |extra: &str| {
            let text = format!(
                "node.id=1\nprocess.roles=broker\ncontroller.listener.names=C\ncontroller.quorum.voters=2@h:1\n\
                 listeners=PLAINTEXT://127.0.0.1:0\n{extra}"
            );
            let layers = ConfigLayers::of_static(Arc::new(StaticConfig::from_properties(&text).unwrap()));
            let config = BrokerConfig::resolve(&layers).unwrap();
            let bound = bind_configured(&config.node.listeners[0], &config.network).unwrap();
            let _client = std::net::TcpStream::connect(bound.address).unwrap();
            let (accepted, _) = bound.sockets[0].accept().unwrap();
            let send = sockopt::socket_send_buffer_size(&accepted).unwrap();
            (send, sockopt::socket_recv_buffer_size(&accepted).unwrap())
        };
        // Linux doubles the requested size.
        assert_eq!(
            buffer_sizes("socket.send.buffer.bytes=20000\nsocket.receive.buffer.bytes=30000"),
            (40_000, 60_000)
        );
        assert_eq!(
            buffer_sizes(""),
            buffer_sizes("socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1")
        );
    }

    #[test]
    fn pacing_is_disabled_only_on_loopback() {
        let system = TcpListener::bind("127.0.0.1:0").unwrap();
        let system = sockopt::tcp_congestion(&system).unwrap();
        for (host, expected) in [("127.0.0.1", "reno"), ("0.0.0.0", system.as_str())] {
            let name = "PLAINTEXT".into();
            let security_protocol = SecurityProtocol::PLAINTEXT;
            let listener = Listener { name, security_protocol, host: host.into(), port: 0 };
            let bound = bind(&listener, 5).unwrap();
            let _client = std::net::TcpStream::connect(("127.0.0.1", bound.address.port())).unwrap();
            let (accepted, _) = bound.sockets[0].accept().unwrap();
            assert_eq!(sockopt::tcp_congestion(&accepted).unwrap(), expected, "{host}");
        }
    }
}
