//! The connections of the HTTP listener.
//!
//! Their number is bounded. At the bound, a new connection replaces the one that has been idle for the
//! longest time, so that idle and slow clients cannot lock out the probes. Only a connection with a slot of
//! [`Slots`](super::limits::Slots) is exempt, and there are fewer slots than connections.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ottla_security::tls::TrustAnchors;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::policy::{Access, Policies};
use super::throttle::Throttle;
use super::write_timeout::WriteTimeout;

/// Maximum time for a TLS handshake, and for the head of a request including the idle time before it.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size in bytes of the head of a request, and of a connection's buffers. A head may contain a JWT,
/// and the cookies of all programs on the host.
const HEAD_SIZE_MAX: usize = 64 << 10;
/// Maximum time that a finished connection stays open. Closing it with unread input would reset it, and the
/// client could lose the response that rejects its request.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of bytes that are discarded in that time.
const LINGER_SIZE_MAX: u64 = 8 << 20;
/// Pause after a failed `accept`.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The first byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The client of a connection. It is an extension of each request.
#[derive(Clone)]
pub(super) struct Peer {
    pub address: IpAddr,
    pub is_tls: bool,
    /// The user that the client's certificate maps to, if certificates are a login method.
    pub certificate_user: Option<Arc<str>>,
    /// The trusted certificates that have admitted `certificate_user`.
    pub anchors: Arc<TrustAnchors>,
    pub activity: Arc<Activity>,
}

/// The start of a connection's idle time, or `None` while one of its requests has a slot.
pub(super) struct Activity(Mutex<Option<Instant>>);

impl Default for Activity {
    fn default() -> Self {
        Self(Mutex::new(Some(Instant::now())))
    }
}

impl Activity {
    /// Exempts the connection from eviction, until the result is dropped.
    pub fn busy(self: &Arc<Self>) -> Busy {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        Busy(Arc::clone(self))
    }

    pub fn set_idle(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn idle_since(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The guard that [`Activity::busy`] returns. The connection's idle time starts when it is dropped.
pub(super) struct Busy(Arc<Activity>);

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.set_idle();
    }
}

/// An accepted connection.
struct OpenConnection {
    activity: Arc<Activity>,
    /// The task that serves the connection, and owns its socket.
    task: JoinHandle<()>,
}

/// The listening sockets and their open connections. Dropping it closes them all.
pub(super) struct Connections {
    sockets: Vec<TcpListener>,
    policies: Arc<Policies>,
    open: Vec<OpenConnection>,
    accept_failures: Throttle,
    handshake_failures: Arc<Throttle>,
}

impl Connections {
    /// Registers the sockets with the current runtime.
    pub fn new(sockets: Vec<std::net::TcpListener>, policies: Arc<Policies>) -> io::Result<Self> {
        let register = |socket: std::net::TcpListener| {
            socket.set_nonblocking(true)?;
            TcpListener::from_std(socket)
        };
        Ok(Self {
            sockets: sockets.into_iter().map(register).collect::<io::Result<_>>()?,
            policies,
            open: Vec::new(),
            accept_failures: Throttle::default(),
            handshake_failures: Arc::default(),
        })
    }

    /// Serves new connections with `router`, up to `count_max` at a time. Dropping the future leaves the
    /// accepted ones open.
    pub async fn serve(&mut self, router: &Router, count_max: usize) -> Infallible {
        loop {
            let accepted = self.accept().await;
            self.open.retain(|connection| !connection.task.is_finished());

            match accepted {
                Ok((stream, address)) => {
                    // At the limit, the new connection replaces an idle one. If all are busy, it is closed.
                    let is_full = self.open.len() >= count_max;
                    let evicted = if is_full { self.evict() } else { None };
                    if !is_full || evicted.is_some() {
                        self.spawn(stream, address, router.clone());
                    }

                    if let Some(task) = evicted {
                        // Its descriptor must be closed before the next one is accepted.
                        let _ = task.await;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if let Some(suppressed) = self.accept_failures.allow() {
                        tracing::warn!(%error, suppressed, "failed to accept an HTTP connection; retrying");
                    }

                    // The usual cause is a lack of descriptors.
                    drop(self.evict());
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // A flood on one socket must not starve the others.
        self.sockets.rotate_left(1);
        poll_fn(|cx| {
            let mut polls = self.sockets.iter().map(|socket| socket.poll_accept(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Aborts the connection that has been idle for the longest time, and returns its task.
    fn evict(&mut self) -> Option<JoinHandle<()>> {
        let connections = self.open.iter().enumerate();
        let idle =
            connections.filter_map(|(index, connection)| Some((connection.activity.idle_since()?, index)));
        let (_, index) = idle.min()?;

        let task = self.open.swap_remove(index).task;
        task.abort();
        Some(task)
    }

    fn spawn(&mut self, mut stream: TcpStream, address: SocketAddr, router: Router) {
        let activity = Arc::new(Activity::default());
        let address = address.ip().to_canonical();
        let peer = Peer {
            address,
            is_tls: false,
            certificate_user: None,
            anchors: Arc::default(),
            activity: Arc::clone(&activity),
        };
        let policies = Arc::clone(&self.policies);
        let failures = Arc::clone(&self.handshake_failures);

        let task = tokio::spawn(async move {
            if let Err(error) = serve_connection(&mut stream, peer, &policies, router).await
                && error.kind() == io::ErrorKind::InvalidData
                && let Some(suppressed) = failures.allow()
            {
                tracing::info!(peer = %address, %error, suppressed, "TLS handshake of an HTTP client failed");
            }

            // Discard the remaining input, so that the close does not reset the connection
            // (`LINGER_TIMEOUT`).
            let _ = stream.shutdown().await;
            let mut rest = stream.take(LINGER_SIZE_MAX);
            let mut sink = tokio::io::sink();
            let _ = timeout(LINGER_TIMEOUT, tokio::io::copy(&mut rest, &mut sink)).await;
        });
        self.open.push(OpenConnection { activity, task });
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        for connection in &self.open {
            connection.task.abort();
        }
    }
}

/// Serves a connection with or without TLS, whichever the client starts.
///
/// Errors: the client sends nothing, or its handshake fails.
async fn serve_connection(
    stream: &mut TcpStream,
    mut peer: Peer,
    policies: &Policies,
    router: Router,
) -> io::Result<()> {
    stream.set_nodelay(true)?;

    // The first byte shows whether the client starts a TLS handshake.
    let deadline = Instant::now() + HEAD_TIMEOUT;
    let mut first = [0];
    timeout_at(deadline, stream.peek(&mut first)).await??;
    let policy = policies.current();
    let tls = match policy.tls {
        Some(tls) if first == [TLS_HANDSHAKE] => tls,
        _ => {
            serve_requests(stream, peer, router).await;
            return Ok(());
        }
    };

    let stream = timeout_at(deadline, TlsAcceptor::from(tls.config()).accept(stream)).await??;
    if matches!(policy.access, Access::Login(methods) if methods.has_certificates)
        && let Some(chain @ [leaf, ..]) = stream.get_ref().1.peer_certificates()
    {
        let user =
            tls.principal_name(leaf).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        peer.certificate_user = Some(user.into());
        peer.anchors = Arc::new(tls.anchors_of(chain));
    }

    serve_requests(stream, Peer { is_tls: true, ..peer }, router).await;
    Ok(())
}

/// Serves requests until the connection ends. If the client disconnects, the running handler is dropped.
async fn serve_requests(stream: impl AsyncRead + AsyncWrite + Unpin, peer: Peer, router: Router) {
    let address = peer.address;
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        // Each request restarts the idle time, so that a connection in use is evicted last.
        peer.activity.set_idle();
        request.extensions_mut().insert(peer.clone());
        router.call(request)
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_header_size(HEAD_SIZE_MAX)
        .max_buf_size(HEAD_SIZE_MAX)
        .serve_connection(TokioIo::new(WriteTimeout::new(stream)), service);
    if let Err(error) = connection.await {
        tracing::debug!(peer = %address, %error, "HTTP connection closed");
    }
}
