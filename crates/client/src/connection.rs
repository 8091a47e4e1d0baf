//! One TCP connection to one broker: pipelined requests, bounded in flight, each with a deadline.
//!
//! Brokers answer in the order of the requests, so responses are matched to a queue of waiting requests; the correlation
//! id only checks it. One task owns the socket and ends with the connection.

mod frame;
mod in_flight;
mod io;
mod pipeline;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::address::Address;
use crate::dial::dial;
use crate::error::{CloseReason, ConnectError, ConnectFailure, RequestError};
use crate::resolver::Resolver;
use crate::task::Task;
use crate::transport::{BoxReader, BoxWriter, Transport};
use crate::versions::{ApiVersions, Negotiation};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::Writer;

pub use in_flight::{InFlight, InFlightFrame, OneWay};
pub use pipeline::Pipeline;

/// How a connection behaves. The defaults are those of Kafka's own clients where they have one.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// Name that the broker sees in its logs, metrics and quotas (`client.id`).
    pub client_id: String,
    /// Time for the name lookup, the TCP connection and the version negotiation together (10 s).
    pub connect_timeout: Duration,
    /// Time until a response must have come (`request.timeout.ms`, 30 s).
    pub request_timeout: Duration,
    /// Requests that may wait for their response at once (64); a further one waits for a place.
    pub in_flight_max: usize,
    /// Largest response that is accepted, in bytes (256 MiB).
    pub response_size_max: usize,
    /// What carries the bytes (`None`: plain TCP).
    pub transport: Option<Arc<dyn Transport>>,
    /// The resolver of host names for plain TCP.
    pub resolver: Resolver,
    /// `SO_RCVBUF` for plain TCP, in bytes (`None`: the kernel tunes it).
    pub receive_buffer_bytes: Option<u32>,
    /// Sets further socket options on each plain TCP connection before it is used.
    pub configure_socket: Option<fn(&TcpStream) -> std::io::Result<()>>,
}

impl Default for ConnectionOptions {
    fn default() -> Self {
        Self {
            client_id: "ottla-client".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            in_flight_max: 64,
            response_size_max: 256 << 20,
            transport: None,
            resolver: Resolver::default(),
            receive_buffer_bytes: None,
            configure_socket: None,
        }
    }
}

/// A connection to a broker, with versions negotiated. Shared by reference; dropping it closes the socket at once.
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

/// What the connection's users and its task both hold.
#[derive(Debug)]
struct Shared {
    closed: OnceLock<CloseReason>,
    next_correlation_id: AtomicI32,
    in_flight: Arc<Semaphore>,
    /// Asks the task to end at once; `closed` says why.
    fail: Notify,
    /// Asks the task to finish what it has and end.
    finish: Notify,
}

/// A frame on its way to the socket.
#[derive(Debug)]
struct Outgoing {
    frame: Vec<u8>,
    expects: Expects,
    permit: OwnedSemaphorePermit,
}

/// What happens after a frame was written.
#[derive(Debug)]
enum Expects {
    Response {
        correlation_id: i32,
        reply: oneshot::Sender<Bytes>,
    },
    /// No response will come (Produce with acks=0).
    Nothing {
        written: oneshot::Sender<()>,
    },
}

impl Shared {
    fn fail(&self, reason: CloseReason) {
        // The first reason is the true one.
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
    /// Errors: name resolution, refused or lost connection, a peer that does not speak Kafka's protocol.
    pub async fn connect(address: &Address, options: ConnectionOptions) -> Result<Self, ConnectError> {
        establish(address, &options, |reader, writer| Self::over(reader, writer, options.clone())).await
    }

    /// Negotiates versions over a byte stream that is already connected: TLS, a Unix socket, a test's pipe.
    pub async fn over(
        reader: impl AsyncRead + Unpin + Send + 'static,
        writer: impl AsyncWrite + Unpin + Send + 'static,
        options: ConnectionOptions,
    ) -> Result<Self, ConnectFailure> {
        let shared = Arc::new(Shared {
            closed: OnceLock::new(),
            next_correlation_id: AtomicI32::new(0),
            in_flight: Arc::new(Semaphore::new(options.in_flight_max)),
            fail: Notify::new(),
            finish: Notify::new(),
        });
        // The semaphore bounds the queue; the channel only needs room for as many.
        let (outgoing, frames) = mpsc::channel(options.in_flight_max.max(1));
        let task =
            Task::spawn(io::run(reader, writer, frames, Arc::clone(&shared), options.response_size_max));
        let mut connection = Self { outgoing, shared, options, versions: ApiVersions::default(), task };
        let mut negotiation = Negotiation::new();
        loop {
            let answer = connection.ask_versions(&negotiation).await;
            if let Some(versions) = negotiation.answered(answer)? {
                connection.versions = versions;
                return Ok(connection);
            }
        }
    }

    async fn ask_versions(&self, negotiation: &Negotiation) -> Result<Bytes, RequestError> {
        let (request, version) = negotiation.question();
        let write = |writer: &mut Writer| request.encode(writer, version);
        self.enqueue_body(ApiKey::ApiVersions, version, write, self.options.request_timeout)
            .await?
            .body()
            .await
    }

    /// The versions and features that the broker told.
    #[must_use]
    pub fn versions(&self) -> &ApiVersions {
        &self.versions
    }

    /// The options it was made with.
    #[must_use]
    pub fn options(&self) -> &ConnectionOptions {
        &self.options
    }

    /// Whether no further request can be sent.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.closed.get().is_some() || self.outgoing.is_closed()
    }

    /// Sends `request` in the newest version that both sides know and waits for the response.
    ///
    /// Dropping the future leaves the connection usable; the response is thrown away when it comes.
    /// Errors: [`RequestError`]; after `Closed` and `TimedOut` the connection is of no more use.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, RequestError> {
        let version = self.versions.pick::<R>()?;
        self.enqueue(request, version, self.options.request_timeout).await?.response().await
    }

    /// Puts `request` in line to be written and returns without waiting for the response, which must come within
    /// `timeout` from now. Requests leave in the order in which these calls return.
    ///
    /// Waits while `in_flight_max` requests are unanswered.
    pub async fn enqueue<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<InFlight<R>, RequestError> {
        let write = |writer: &mut Writer| request.encode(writer, version);
        self.enqueue_body(R::API_KEY, version, write, timeout).await.map(InFlight::new)
    }

    /// As [`enqueue`](Self::enqueue), for a body whose type is not known here: `write` writes it behind the header.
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
        let queued = self.queue(frame, Expects::Response { correlation_id, reply });
        match tokio::time::timeout_at(deadline, queued).await {
            Ok(result) => result.map(|()| in_flight),
            Err(_) => Err(in_flight.overdue()),
        }
    }

    /// As [`enqueue`](Self::enqueue), for a request that brokers do not answer (Produce with acks=0): within `timeout` it must be
    /// written to the socket.
    pub async fn enqueue_one_way<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<OneWay, RequestError> {
        let (api, deadline) = (R::API_KEY, Instant::now() + timeout);
        let write = |writer: &mut Writer| request.encode(writer, version);
        let frame = self.encode(api, version, self.next_correlation_id(), write)?;
        let (done, written) = oneshot::channel();
        let queued = self.queue(frame, Expects::Nothing { written: done });
        match tokio::time::timeout_at(deadline, queued).await {
            Ok(result) => result?,
            Err(_) => return Err(in_flight::overdue(&self.shared, api, timeout)),
        }
        Ok(OneWay { written, deadline, timeout, api, shared: Arc::clone(&self.shared) })
    }

    /// Waits for the responses that are due, closes the socket and ends the task. A broker that says nothing for the time of a request
    /// is not waited for.
    pub async fn close(&self) {
        self.shared.finish.notify_one();
        // What is not joined ends with its handle.
        let _ = tokio::time::timeout(self.options.request_timeout, self.task.join()).await;
    }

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

/// Opens a byte stream to `address` and has `greet` make a connection of it, both within `options.connect_timeout`.
async fn establish<T, F: Future<Output = Result<T, ConnectFailure>>>(
    address: &Address,
    options: &ConnectionOptions,
    greet: impl Fn(BoxReader, BoxWriter) -> F,
) -> Result<T, ConnectError> {
    let connecting = async {
        let Some(transport) = &options.transport else {
            let handshake = |stream: TcpStream| {
                let (reader, writer) = stream.into_split();
                greet(Box::new(reader), Box::new(writer))
            };
            return dial(address, options, handshake).await;
        };
        let opened = transport.open(address).await;
        let (reader, writer) = opened.map_err(|error| ConnectFailure::Socket(Arc::new(error)))?;
        greet(reader, writer).await
    };
    tokio::time::timeout(options.connect_timeout, connecting)
        .await
        .unwrap_or(Err(ConnectFailure::TimedOut(options.connect_timeout)))
        .map_err(|failure| ConnectError { address: address.clone(), failure })
}
