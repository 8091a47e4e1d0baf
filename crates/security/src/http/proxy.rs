//! HTTP proxies, used as Java uses them: `https` through a tunnel, and `http` with the whole URL in the
//! request. The HTTP client's own support always opens a tunnel, which most proxies allow for port 443 only.
//!
//! Source: RFC 9110 section 9.3.6; RFC 9112 section 3.2.2.

use std::io::{self, Read, Write};
use std::sync::Arc;

use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, NextTimeout, Transport, TransportAdapter,
};

use crate::jvm;

/// Maximum size in bytes of the response to CONNECT.
const HEAD_SIZE_MAX: usize = 16 << 10;

/// The resolver that returns the proxy's address, and the step of the connector chain that talks to it.
#[derive(Clone, Default)]
pub(super) struct Proxy(pub jvm::Properties);

impl Proxy {
    fn address_for(&self, uri: &Uri) -> Option<String> {
        let (host, port) = jvm::proxy(&self.0, uri.scheme_str()?, uri.host()?)?;
        Some(format!("{host}:{port}"))
    }
}

impl std::fmt::Debug for Proxy {
    /// Omits the properties, which may be secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Proxy")
    }
}

impl Resolver for Proxy {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let Some(address) = self.address_for(uri) else {
            return DefaultResolver::default().resolve(uri, config, timeout);
        };

        let proxy = format!("http://{address}").parse::<Uri>().ok();
        let resolved =
            proxy.and_then(|proxy| DefaultResolver::default().resolve(&proxy, config, timeout).ok());
        resolved.ok_or_else(|| io::Error::other(format!("cannot resolve the proxy {address}")).into())
    }
}

impl<Tcp: Transport> Connector<Tcp> for Proxy {
    type Out = Proxied<Tcp>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let uri = details.uri;
        let Some(tcp) = tcp else { return Ok(None) };
        let Some(proxy) = self.address_for(uri) else { return Ok(Some(Proxied { tcp, origin: None })) };
        let host = uri.host().unwrap_or_default();

        // For `http`, the proxy gets the request itself, with the whole URL in place of the path.
        if !details.needs_tls() {
            let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
            return Ok(Some(Proxied { tcp, origin: Some(format!("http://{host}{port}")) }));
        }

        // For `https`, the proxy only relays the bytes, so that TLS reaches the server.
        let mut socket = TransportAdapter::new(tcp, Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        open_tunnel(&mut socket, &format!("{host}:{}", uri.port_u16().unwrap_or(443)))
            .map_err(|error| io::Error::other(format!("the proxy {proxy} has opened no tunnel: {error}")))?;
        Ok(Some(Proxied { tcp: socket.into_inner(), origin: None }))
    }
}

/// Sends CONNECT for `target`, a `host:port`, and reads the head of the proxy's response.
fn open_tunnel(socket: &mut (impl Read + Write), target: &str) -> io::Result<()> {
    socket.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes())?;

    // The head is read byte by byte, so that no byte of the tunnel is consumed with it.
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_SIZE_MAX {
        socket.read_exact(&mut byte)?;
        head.extend(byte);
    }

    match String::from_utf8_lossy(&head)
        .split_whitespace()
        .nth(1)
        .and_then(|status| status.parse::<u16>().ok())
    {
        Some(200..300) => Ok(()),
        Some(status) => Err(io::Error::other(format!("HTTP status {status}"))),
        None => Err(io::Error::other("the response is not HTTP")),
    }
}

/// A connection for one request.
#[derive(Debug)]
pub(super) struct Proxied<Tcp> {
    tcp: Tcp,
    /// The scheme and the authority that must still be put before the path of the request.
    origin: Option<String>,
}

impl<Tcp: Transport> Transport for Proxied<Tcp> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.tcp.buffers()
    }

    fn transmit_output(&mut self, mut amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        if let Some(origin) = self.origin.take() {
            // The request line is `METHOD /path HTTP/1.1`, so the origin goes after its first space.
            let output = self.tcp.buffers().output();
            let path_start =
                output[..amount].iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1);
            let head = [&output[..path_start], origin.as_bytes(), &output[path_start..amount]].concat();
            amount = head.len();
            let output = output.get_mut(..amount).ok_or_else(|| io::Error::other("the URL is too long"))?;
            output.copy_from_slice(&head);
        }

        self.tcp.transmit_output(amount, timeout)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.tcp.await_input(timeout)
    }

    /// Returns `false`, because connections are never reused.
    fn is_open(&mut self) -> bool {
        false
    }
}
