//! The way from a node's monitor and console to the brokers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use ottla_client::{Address, ConnectionOptions, OpenFuture, Transport, connect_tcp};
use rustls::ClientConfig;

/// The settings that a client was connected with. A client must be replaced when they change.
pub struct Route {
    /// The advertised addresses of the brokers' inter-broker listeners.
    pub brokers: Vec<Address>,
    /// The TLS settings, which a reload of the stores replaces.
    pub tls: Option<Arc<ClientConfig>>,
}

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        self.brokers == other.brokers
            && self.tls.as_ref().map(Arc::as_ptr) == other.tls.as_ref().map(Arc::as_ptr)
    }
}

/// TCP that reaches this node at its bound address. Its advertised address may exist only outside of the
/// machine, as in a container with a mapped port.
#[derive(Debug)]
pub(crate) struct LocalShortcut {
    advertised: Address,
    local: Address,
}

impl LocalShortcut {
    pub fn new(advertised: Address, bound: SocketAddr) -> Self {
        let ip = match bound.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        Self { advertised, local: Address::new(ip.to_string(), bound.port()) }
    }
}

impl Transport for LocalShortcut {
    fn open<'a>(&'a self, address: &'a Address) -> OpenFuture<'a> {
        Box::pin(async move {
            let address = if *address == self.advertised { &self.local } else { address };
            let stream =
                connect_tcp(address, &ConnectionOptions::default()).await.map_err(io::Error::other)?;
            let (reader, writer) = stream.into_split();
            Ok((Box::new(reader) as _, Box::new(writer) as _))
        })
    }
}
