//! Responds to the probes of other seeds on the inter-broker listener, before the node has started.
//!
//! A probe is an ApiVersions and a DescribeCluster request with the client id [`CLIENT_ID`]. Every other
//! connection is closed, so that clients retry as they do while a broker is down. The listener's TLS
//! and SASL settings apply.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::security::sasl::{LoginStep, SaslListener, StandaloneLogin};
use ottla_client::Address;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::{begin_response, decode_request_head, end_frame};
use ottla_protocol::message::Message;
use ottla_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::messages::describe_cluster_response::DescribeClusterResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::Writer;
use ottla_security::tls::ServerTls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::RETRY_INTERVAL;

/// The client id of probes.
pub(super) const CLIENT_ID: &str = "ottla-join";
/// Maximum size of a probe's request, in bytes.
const REQUEST_SIZE_MAX: usize = 1024;
/// Maximum number of connections that are served at a time on one socket.
const CONNECTIONS_MAX: usize = 256;
/// Maximum number of bytes that are read from a connection: enough for a certificate chain and a token.
const RECEIVED_BYTES_MAX: u64 = 128 << 10;
/// Maximum lifetime of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The identity of a node that has not started yet. It is sent as the error message of a DescribeCluster
/// response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JoinIdentity {
    /// A random number with which a process recognizes itself through any name, wildcard address or port
    /// mapping.
    pub(super) token: u64,
    /// The seed that the node expects to form the cluster.
    pub(super) bootstrap_seed: Address,
}

impl JoinIdentity {
    const PREFIX: &str = "joining ";

    /// Returns `None` for the response of a node that has started.
    pub(super) fn from_response(response: &DescribeClusterResponse) -> Option<Self> {
        let (token, seed) = response.error_message.as_ref()?.strip_prefix(Self::PREFIX)?.split_once(' ')?;
        Some(Self { token: token.parse().ok()?, bootstrap_seed: seed.parse().ok()? })
    }

    fn to_response(&self, cluster_id: String) -> DescribeClusterResponse {
        DescribeClusterResponse {
            error_code: ErrorCode::BROKER_NOT_AVAILABLE.into(),
            error_message: Some(format!("{}{} {}", Self::PREFIX, self.token, self.bootstrap_seed)),
            cluster_id,
            ..DescribeClusterResponse::default()
        }
    }
}

/// The state from which probe responses are built.
pub(super) struct Responder {
    pub(super) tls: Option<ServerTls>,
    pub(super) sasl: Option<Arc<SaslListener>>,
    pub(super) identity: JoinIdentity,
    /// The cluster that the node belongs to or is joining; empty while the node is new.
    pub(super) cluster_id: RefCell<String>,
}

impl Responder {
    /// Serves probes on duplicates of `sockets` until the returned tasks are dropped.
    pub(super) fn serve(self: &Rc<Self>, sockets: &[&std::net::TcpListener]) -> io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        for socket in sockets {
            let socket = socket.try_clone()?;
            socket.set_nonblocking(true)?;
            tasks.spawn_local(Rc::clone(self).accept(TcpListener::from_std(socket)?));
        }
        Ok(tasks)
    }

    async fn accept(self: Rc<Self>, socket: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, _)) = socket.accept().await else {
                sleep(RETRY_INTERVAL).await;
                continue;
            };

            // Remove the connections that have ended. At the limit, the new one is dropped, which closes it.
            while connections.try_join_next().is_some() {}
            if connections.len() < CONNECTIONS_MAX {
                connections
                    .spawn_local(timeout(CONNECTION_TIMEOUT, Rc::clone(&self).serve_connection(stream)));
            }
        }
    }

    async fn serve_connection(self: Rc<Self>, stream: TcpStream) -> Option<()> {
        let (reader, writer) = stream.into_split();
        let stream = tokio::io::join(reader.take(RECEIVED_BYTES_MAX), writer);
        match &self.tls {
            Some(tls) => self.serve_frames(TlsAcceptor::from(tls.config()).accept(stream).await.ok()?).await,
            None => self.serve_frames(stream).await,
        }
    }

    /// Serves the login, if the listener has SASL, and then the probes. Any error closes the connection.
    async fn serve_frames(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let seed = crate::seed::secret_seed().ok()?;
        let mut login = self.sasl.clone().map(|listener| StandaloneLogin::new(listener, seed));

        loop {
            let size_max =
                login.as_ref().and_then(StandaloneLogin::frame_size_max).unwrap_or(REQUEST_SIZE_MAX);
            let size = usize::try_from(stream.read_u32().await.ok()?).ok()?;
            if size > size_max {
                return None;
            }
            let mut frame = vec![0; size];
            stream.read_exact(&mut frame).await.ok()?;

            // No session expires within `CONNECTION_TIMEOUT`, so the monotonic clock may stand still.
            let now = Now { mono: Monotonic(0), wall: super::now() };
            let response = match login.as_mut().map_or(LoginStep::Serve, |login| login.receive(&frame, now)) {
                LoginStep::Serve => self.respond(&frame)?,
                LoginStep::Respond(response) => response,
                LoginStep::Fail { response, delay } => {
                    sleep(delay).await;
                    stream.write_all(&response).await.ok()?;
                    return stream.shutdown().await.ok();
                }
            };

            stream.write_all(&response).await.ok()?;
            stream.flush().await.ok()?;
        }
    }

    /// Returns the response frame, or `None` if the request is not part of a probe.
    fn respond(&self, frame: &[u8]) -> Option<Vec<u8>> {
        let head = decode_request_head(frame).ok()?;
        let api = head.api_key;
        let version = head.api_version;
        let is_supported = (api.min_version()..=api.max_version()).contains(&version);
        if !is_supported || head.client_id.as_deref() != Some(CLIENT_ID) {
            return None;
        }

        let mut writer = Writer::new();
        let start = begin_response(&mut writer, api, version, head.correlation_id);
        match api {
            ApiKey::ApiVersions => {
                let keys = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeCluster];
                let api_keys = Vec::from(keys.map(|key| ApiVersion {
                    api_key: key.into(),
                    min_version: key.min_version(),
                    max_version: key.max_stable_version(),
                }));
                ApiVersionsResponse { api_keys, ..Default::default() }.encode(&mut writer, version);
            }
            ApiKey::DescribeCluster => {
                self.identity.to_response(self.cluster_id.borrow().clone()).encode(&mut writer, version);
            }
            _ => return None,
        }
        end_frame(&mut writer, start, 0).ok()?;
        Some(writer.into_vec())
    }
}
