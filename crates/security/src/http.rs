//! Blocking HTTP requests to identity providers, schema registries and health probes, with TLS configured
//! like Kafka's.
//!
//! The HTTP client's own TLS support is off, because it cannot use Java's trust stores.

mod path;
mod proxy;

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};
use ureq::http::{Response, Uri};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Body};

pub use self::path::RequestPath;
use self::proxy::Proxy;
use crate::tls::{ClientTls, TlsConfigError};
use crate::{Configs, jvm};

/// Timeout of a whole request, from the name lookup to the end of the body.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a response body in bytes.
const BODY_SIZE_MAX: u64 = 1 << 20;

/// An invalid endpoint, or a failed request.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The URL has an unsupported scheme.
    #[error("the URL must start with https://, http:// or file:")]
    Scheme,
    /// The server could read the path as another one.
    #[error("a name in the path is empty, or has `.` or `..` as a part")]
    AmbiguousPath,
    /// The TLS options are invalid.
    #[error("invalid TLS option in the JAAS entry: {0}")]
    Tls(TlsConfigError),
    /// The response has this error status.
    #[error("HTTP status {0}")]
    Status(u16),
    /// No complete response was received.
    #[error("{0}")]
    Transport(String),
}

/// An `http` or `https` URL, with a client for it.
pub struct Endpoint {
    url: String,
    agent: Agent,
}

impl Endpoint {
    /// Creates a client that uses the proxy of the JVM properties. `tls_options` are the `ssl.*` options of
    /// the JAAS entry.
    ///
    /// Errors: the URL has another scheme, or the TLS options are invalid.
    pub fn new(url: &str, tls_options: &dyn Configs) -> Result<Self, HttpError> {
        let tls = match url.split_once("://").map(|(scheme, _)| scheme.to_lowercase()).as_deref() {
            Some("http") => None,
            Some("https") => Some(ClientTls::from_configs(tls_options).map_err(HttpError::Tls)?),
            _ => return Err(HttpError::Scheme),
        };
        Ok(Self::with_proxy(url, tls, Proxy(jvm::of_process().clone())))
    }

    /// Creates a client without a proxy. It uses TLS if it has `tls`, which the URL's scheme must match.
    #[must_use]
    pub fn with_tls(url: &str, tls: Option<&ClientTls>) -> Self {
        Self::with_proxy(url, tls.cloned(), Proxy::default())
    }

    fn with_proxy(url: &str, tls: Option<ClientTls>, proxy: Proxy) -> Self {
        let config = Agent::config_builder()
            .timeout_global(Some(TIMEOUT))
            // A redirect must not lead from `https` to `http`.
            .https_only(tls.is_some())
            .proxy(None)
            .max_idle_connections(0);

        let connector = ().chain(TcpConnector::default()).chain(proxy.clone()).chain(TlsConnector(tls));
        let agent = Agent::with_parts(config.build(), connector, proxy);
        Self { url: url.to_owned(), agent }
    }

    /// Returns the response body. Errors: the request failed, or its status is an error.
    pub fn get(&self) -> Result<Vec<u8>, HttpError> {
        read_body(self.agent.get(&self.url).call())
    }

    /// Returns the status and the body of the response. Errors: there is none within `timeout`.
    pub fn get_any_status(&self, timeout: Duration) -> Result<(u16, Vec<u8>), HttpError> {
        let request = self.agent.get(&self.url).config().http_status_as_error(false);
        let response = request.timeout_global(Some(timeout)).build().call();
        let status = response.as_ref().map_or(0, |response| response.status().as_u16());
        Ok((status, read_body(response)?))
    }

    /// Sends a request for `path` below the URL, and returns the status and the body of the response. It
    /// follows no redirect, so `headers` reach only the URL's host.
    ///
    /// Errors: the path is ambiguous, there is no response, or its body has more than `size_max` bytes.
    pub fn send(
        &self,
        method: &str,
        path: &RequestPath,
        headers: &[(&str, &str)],
        body: &str,
        size_max: u64,
    ) -> Result<(u16, Vec<u8>), HttpError> {
        let failed = |error: &dyn std::fmt::Display| HttpError::Transport(error.to_string());
        if path.is_ambiguous() {
            return Err(HttpError::AmbiguousPath);
        }

        let uri = self.uri_of(path).map_err(|error| failed(&error))?;
        let request = ureq::http::Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));

        let (request, body) = if body.is_empty() {
            (request, ureq::SendBody::none())
        } else {
            let reader = std::io::Cursor::new(body.to_owned());
            (request.header("content-length", body.len()), ureq::SendBody::from_owned_reader(reader))
        };

        let request = self.agent.configure_request(request.body(body).map_err(|error| failed(&error))?);
        let request = request.http_status_as_error(false).max_redirects(0).build();
        let mut response = self.agent.run(request).map_err(|error| failed(&error))?;
        let body = response.body_mut().with_config().limit(size_max).read_to_vec();
        Ok((response.status().as_u16(), body.map_err(|error| failed(&error))?))
    }

    /// Posts a form, with an `Authorization` header if one is given, and returns the response body. Errors:
    /// as for `get`.
    pub fn post_form(
        &self,
        authorization: Option<&str>,
        form: &[(&str, &str)],
    ) -> Result<Vec<u8>, HttpError> {
        let mut request = self.agent.post(&self.url);
        if let Some(authorization) = authorization {
            request = request.header("authorization", authorization);
        }
        read_body(request.header("accept", "application/json").send_form(form.iter().copied()))
    }

    /// Returns the URL with `path` appended to its own path. The scheme and the host stay as they are.
    fn uri_of(&self, path: &RequestPath) -> Result<Uri, ureq::http::Error> {
        let base: Uri = self.url.parse()?;
        let path_and_query = format!("{}{path}", base.path().trim_end_matches('/'));

        let mut parts = base.into_parts();
        parts.path_and_query = Some(path_and_query.parse()?);
        Ok(Uri::from_parts(parts)?)
    }
}

fn read_body(response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, HttpError> {
    let body = response
        .and_then(|mut response| response.body_mut().with_config().limit(BODY_SIZE_MAX).read_to_vec());
    body.map_err(|error| match error {
        ureq::Error::StatusCode(status) => HttpError::Status(status),
        error => HttpError::Transport(error.to_string()),
    })
}

/// The step of the connector chain that adds TLS to a TCP connection, if it has a config.
#[derive(Debug)]
struct TlsConnector(Option<ClientTls>);

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = Either<Tcp, TlsTransport<Tcp>>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        let Some(tls) = &self.0 else { return Ok(Some(Either::A(tcp))) };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let (config, name) = tls.for_host(host);

        // The first write performs the handshake.
        let connection = ClientConnection::new(config, name).map_err(std::io::Error::other)?;
        let socket = TransportAdapter::new(tcp, Arc::clone(&details.current_time));
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        let stream = Box::new(StreamOwned::new(connection, socket));
        Ok(Some(Either::B(TlsTransport { buffers, stream })))
    }
}

struct TlsTransport<Tcp: Transport> {
    buffers: LazyBuffers,
    stream: Box<StreamOwned<ClientConnection, TransportAdapter<Tcp>>>,
}

impl<Tcp: Transport> Transport for TlsTransport<Tcp> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let size = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(size);
        Ok(size > 0)
    }

    /// Returns `false`, because connections are never reused.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl<Tcp: Transport> std::fmt::Debug for TlsTransport<Tcp> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}
