//! A connection to one broker, with pipelined requests, an in-flight limit and per-request deadlines.
//!
//! Brokers respond in request order, so each response is matched to the oldest pending request, and the
//! correlation id is only a check. One task owns the socket and exits when the connection closes.

mod frame;
mod in_flight;
mod io;
#[cfg(test)]
mod login_tests;
mod pipeline;
mod stream;
#[cfg(test)]
mod tests;
mod throttle;
mod tls;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::budget::Budget;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::address::Address;
use crate::dial::dial;
use crate::error::{CloseReason, ConnectError, ConnectFailure, RequestError};
use crate::resolver::Resolver;
use crate::sasl::Sasl;
use crate::task::Task;
use crate::transport::{BoxReader, BoxWriter, Transport};
use crate::versions::ApiVersions;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Request;
use ottla_protocol::wire::Writer;
use ottla_security::tls::ClientTls;
use throttle::Throttle;

pub use in_flight::{InFlight, InFlightFrame, OneWay};
pub use pipeline::Pipeline;
use stream::Stream;

/// Options of a [`Connection`]. The defaults match Kafka's Java clients where an equivalent config exists.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// The name that identifies this client in broker logs, metrics and quotas (`client.id`).
    pub client_id: String,
    /// Total timeout for name resolution, TCP connect, the TLS handshake, version negotiation and login (10
    /// s).
    pub connect_timeout: Duration,
    /// Maximum time to wait for a response (`request.timeout.ms`, 30 s), after any throttle time.
    pub request_timeout: Duration,
    /// Maximum number of in-flight requests (64). Further requests wait.
    pub in_flight_max: usize,
    /// Maximum response size in bytes (256 MiB).
    pub response_size_max: usize,
    /// The budget in which a response above 2 MiB is reserved before it is read, and the limit of that budget
    /// in bytes (`None`). A response that does not fit closes the connection.
    pub response_budget: Option<(Budget, usize)>,
    /// Whether responses are decoded without the limits for untrusted input (`true`).
    pub is_broker_trusted: bool,
    /// The TLS settings (`None`: plaintext). TLS runs over TCP or over `transport`.
    pub tls: Option<ClientTls>,
    /// A custom transport (`None`: plain TCP).
    pub transport: Option<Arc<dyn Transport>>,
    /// The credentials of the SASL login (`None`: no login). The session is renewed before it expires.
    pub sasl: Option<Sasl>,
    /// The user for which the connection acts after its login (`None`: its own). It needs an Ottla broker
    /// with an authorizer, and `CLUSTER_ACTION` on the cluster. Otherwise the connection fails.
    pub impersonate: Option<Impersonation>,
    /// The resolver of host names for plain TCP.
    pub resolver: Resolver,
    /// `SO_RCVBUF` for plain TCP, in bytes (`None`: the kernel tunes it).
    pub receive_buffer_bytes: Option<u32>,
    /// Sets further socket options on each plain TCP connection before it is used.
    pub configure_socket: Option<fn(&TcpStream) -> std::io::Result<()>>,
}

/// The identity to which a broker applies its ACLs and quotas, instead of the connection's own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Impersonation {
    /// The user name, without `User:`.
    pub user: Arc<str>,
    /// The IP address of the user.
    pub address: IpAddr,
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self {
            client_id: "ottla-client".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            in_flight_max: 64,
            response_size_max: 256 << 20,
            response_budget: None,
            is_broker_trusted: true,
            tls: None,
            transport: None,
            sasl: None,
            impersonate: None,
            resolver: Resolver::default(),
            receive_buffer_bytes: None,
            configure_socket: None,
        }
    }
}

/// A connection to a broker, with negotiated API versions. It can be shared by reference. Dropping it closes
/// the socket immediately.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use ottla_client::{Connection, ConnectionOptions};
/// use ottla_protocol::messages::metadata_request::MetadataRequest;
///
/// let connection = Connection::connect(&"localhost:9092".parse()?, ConnectionOptions::default()).await?;
/// let metadata = connection.send(&MetadataRequest { topics: None, ..Default::default() }).await?;
/// println!("{} brokers", metadata.brokers.len());
/// connection.close().await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Connection {
    outgoing: mpsc::Sender<Outgoing>,
    shared: Arc<Shared>,
    options: ConnectionOptions,
    versions: ApiVersions,
    task: Task<()>,
}

/// State shared between the connection's callers and its I/O task.
#[derive(Debug)]
struct Shared {
    /// The first reason for which the connection has closed. It is unset while the connection is open.
    closed: OnceLock<CloseReason>,
    next_correlation_id: AtomicI32,
    /// One permit for each further request that may be queued or in flight.
    in_flight: Arc<Semaphore>,
    /// Signals the I/O task to exit immediately. The reason is in `closed`.
    fail: Notify,
    /// Signals the I/O task to exit after completing all queued and in-flight requests.
    finish: Notify,
    throttle: Throttle,
}

/// A request frame queued for writing.
#[derive(Debug)]
struct Outgoing {
    frame: Vec<u8>,
    expects: Expects,
    permit: OwnedSemaphorePermit,
}

/// The way a request completes after its frame is written.
#[derive(Debug)]
enum Expects {
    Response {
        api: ApiKey,
        version: i16,
        correlation_id: i32,
        reply: oneshot::Sender<Bytes>,
    },
    /// The broker sends no response (Produce with acks=0).
    Nothing {
        written: oneshot::Sender<()>,
    },
}

impl Shared {
    fn fail(&self, reason: CloseReason) {
        // Keep the first reason: it is the root cause.
        let _ = self.closed.set(reason);
        self.fail.notify_one();
    }

    fn closed_error(&self) -> RequestError {
        RequestError::Closed(self.closed.get().cloned().unwrap_or(CloseReason::Local))
    }
}

impl Connection {
    /// Connects to `address` and negotiates versions, within `options.connect_timeout`.
    ///
    /// Errors: name resolution failed, the connection was refused or lost, or the peer does not implement the
    /// Kafka protocol.
    pub async fn connect(address: &Address, options: ConnectionOptions) -> Result<Self, ConnectError> {
        let open = |reader, writer| Self::open(reader, writer, &address.host, options.clone());
        establish(address, &options, open).await
    }

    /// Negotiates versions and logs in over an established byte stream, such as a Unix socket or a pipe.
    pub async fn over(
        reader: impl AsyncRead + Unpin + Send + 'static,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        options: ConnectionOptions,
    ) -> Result<Self, ConnectFailure> {
        Self::open(Box::new(reader), Box::new(writer), "localhost", options).await
    }

    async fn open(
        reader: BoxReader,
        writer: BoxWriter,
        host: &str,
        options: ConnectionOptions,
    ) -> Result<Self, ConnectFailure> {
        let opening = Stream::open(reader, writer, host, &options);
        let opened = tokio::time::timeout(options.request_timeout, opening).await;
        let (stream, versions) = opened.unwrap_or(Err(ConnectFailure::Silent(options.request_timeout)))?;

        let shared = Arc::new(Shared {
            closed: OnceLock::new(),
            next_correlation_id: AtomicI32::new(stream.correlation_id),
            in_flight: Arc::new(Semaphore::new(options.in_flight_max)),
            fail: Notify::new(),
            finish: Notify::new(),
            throttle: Throttle::default(),
        });

        // The semaphore bounds the queue, so the channel needs no more capacity than that.
        let (outgoing, frames) = mpsc::channel(options.in_flight_max.max(1));
        let task = Task::spawn(io::run(stream, frames, Arc::clone(&shared)));
        Ok(Self { outgoing, shared, options, versions, task })
    }

    /// Returns the API versions and features that the broker reported.
    #[must_use]
    pub fn versions(&self) -> &ApiVersions {
        &self.versions
    }

    /// Returns the connection's options.
    #[must_use]
    pub fn options(&self) -> &ConnectionOptions {
        &self.options
    }

    /// Returns `true` if no more requests can be sent.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.closed.get().is_some() || self.outgoing.is_closed()
    }

    /// Sends `request` in the highest version that both sides support, and waits for the response.
    ///
    /// Dropping the future leaves the connection usable. The response is discarded when it arrives.
    /// Errors: [`RequestError`]. After `Closed` or `TimedOut` the connection is unusable.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, RequestError> {
        let version = self.versions.pick::<R>()?;
        self.enqueue(request, version, self.options.request_timeout).await?.response().await
    }

    /// Queues `request` for writing and returns without waiting for the response, which must arrive within
    /// `timeout` from now. Requests are written in the order in which these calls return.
    ///
    /// Waits while `in_flight_max` requests are in flight.
    pub async fn enqueue<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<InFlight<R>, RequestError> {
        let write = |writer: &mut Writer| request.encode(writer, version);
        self.enqueue_body(R::API_KEY, version, write, timeout)
            .await
            .map(|frame| InFlight::new(frame, self.options.is_broker_trusted))
    }

    /// Like [`enqueue`](Self::enqueue), but untyped: `write` encodes the body after the header.
    pub async fn enqueue_body(
        &self,
        api: ApiKey,
        version: i16,
        write: impl FnOnce(&mut Writer),
        timeout: Duration,
    ) -> Result<InFlightFrame, RequestError> {
        let deadline = Instant::now() + timeout;
        let correlation_id = self.next_correlation_id();
        let frame = self.encode(api, version, correlation_id, write)?;

        let (reply, response) = oneshot::channel();
        let in_flight =
            InFlightFrame { response, api, version, timeout, deadline, shared: Arc::clone(&self.shared) };

        // The wait for an in-flight permit counts toward the request's timeout.
        let queued = self.queue(frame, Expects::Response { api, version, correlation_id, reply });
        match self.shared.throttle.timeout_at(deadline, timeout, queued).await {
            Ok(result) => result.map(|()| in_flight),
            Err(_) => Err(in_flight.timed_out()),
        }
    }

    /// Like [`enqueue`](Self::enqueue), for a request that has no response (Produce with acks=0). The request
    /// must be written to the socket within `timeout`.
    pub async fn enqueue_one_way<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<OneWay, RequestError> {
        let api = R::API_KEY;
        let deadline = Instant::now() + timeout;
        let write = |writer: &mut Writer| request.encode(writer, version);
        let frame = self.encode(api, version, self.next_correlation_id(), write)?;

        let (done, written) = oneshot::channel();
        let queued = self.queue(frame, Expects::Nothing { written: done });
        match self.shared.throttle.timeout_at(deadline, timeout, queued).await {
            Ok(result) => result?,
            Err(_) => return Err(in_flight::timed_out(&self.shared, api, timeout)),
        }
        Ok(OneWay { written, deadline, timeout, api, shared: Arc::clone(&self.shared) })
    }

    /// Waits for outstanding responses, closes the socket and stops the I/O task. The wait is limited to the
    /// request timeout.
    pub async fn close(&self) {
        self.shared.finish.notify_one();
        // On timeout, dropping the join handle aborts the task.
        let _ = tokio::time::timeout(self.options.request_timeout, self.task.join()).await;
    }

    /// Closes the socket at once, which fails all outstanding requests.
    pub(crate) fn abort(&self) -> RequestError {
        self.shared.fail(CloseReason::Fenced);
        self.shared.closed_error()
    }

    /// Returns a new correlation id. After `i32::MAX` it wraps to 0, so that it is never negative.
    fn next_correlation_id(&self) -> i32 {
        self.shared.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX
    }

    async fn queue(&self, frame: Vec<u8>, expects: Expects) -> Result<(), RequestError> {
        let closed = || self.shared.closed_error();
        let permit = Arc::clone(&self.shared.in_flight).acquire_owned().await.map_err(|_| closed())?;
        self.outgoing.send(Outgoing { frame, expects, permit }).await.map_err(|_| closed())
    }

    fn encode(
        &self,
        api: ApiKey,
        version: i16,
        correlation_id: i32,
        write: impl FnOnce(&mut Writer),
    ) -> Result<Vec<u8>, RequestError> {
        frame::encode((api, version), correlation_id, &self.options.client_id, write)
    }
}

/// Connects like [`Connection::connect`], and returns the byte stream, for a caller that writes its own
/// frames. A SASL session is not renewed.
pub async fn connect_stream(
    address: &Address,
    options: &ConnectionOptions,
) -> Result<(BoxReader, BoxWriter), ConnectError> {
    let (stream, _) =
        establish(address, options, |reader, writer| Stream::open(reader, writer, &address.host, options))
            .await?;
    Ok((stream.reader, stream.writer))
}

/// Opens a byte stream to `address` and runs `negotiate` on it, both within `options.connect_timeout`.
async fn establish<T, F: Future<Output = Result<T, ConnectFailure>>>(
    address: &Address,
    options: &ConnectionOptions,
    negotiate: impl Fn(BoxReader, BoxWriter) -> F,
) -> Result<T, ConnectError> {
    let negotiate = &negotiate;

    // `is_accepted` tells the two kinds of timeout apart: the peer has not accepted the connection, or it has
    // accepted it and then stayed silent.
    let is_accepted = &AtomicBool::new(false);
    let start = |reader: BoxReader, writer: BoxWriter| async move {
        is_accepted.store(true, Ordering::Relaxed);
        let (reader, writer) = match &options.tls {
            Some(settings) => tls::handshake(settings, &address.host, reader, writer).await?,
            None => (reader, writer),
        };
        negotiate(reader, writer).await.map_err(tls::recognize_alert)
    };

    let connecting = async {
        let Some(transport) = &options.transport else {
            let handshake = |stream: TcpStream| {
                let (reader, writer) = stream.into_split();
                start(Box::new(reader), Box::new(writer))
            };
            return dial(address, options, handshake).await;
        };

        let opened = transport.open(address).await;
        let (reader, writer) = opened.map_err(|error| ConnectFailure::Socket(Arc::new(error)))?;
        start(reader, writer).await
    };

    let result = match tokio::time::timeout(options.connect_timeout, connecting).await {
        Ok(result) => result,
        Err(_) if is_accepted.load(Ordering::Relaxed) => Err(ConnectFailure::Silent(options.connect_timeout)),
        Err(_) => Err(ConnectFailure::TimedOut(options.connect_timeout)),
    };
    result.map_err(|failure| ConnectError { address: address.clone(), failure })
}
