//! Outbound connections to other nodes: one for each pair of address and channel, opened on demand.
//!
//! ```text
//! Peers::send ──queue──► channel's task ──► connection ──► peer
//!                           └── connect failed: all queued requests fail, and the backoff doubles
//! ```
//! The channel's task passes a response directly to the thread's state machine, and sends the resulting
//! request before it sleeps. A follower's round trip therefore wakes only one task, once.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fmt::Display;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::log_throttle::LogThrottle;
use ottla_broker::peer::{
    NODE_CLIENT_ID_PREFIX, PeerAddress, PeerChannel, PeerError, PeerRequest, PeerResponse, PeerResponseBody,
};
use ottla_client::{
    Address, ConnectError, ConnectFailure, ConnectionOptions, Pipeline, RequestError, Resolver, connect_tcp,
};
use ottla_metadata::config::{BrokerConfig, InterNodeConfig};
use ottla_protocol::api::ApiKey;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::time::Monotonic;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep_until};

use super::transport::configure_keepalive;
use crate::security::NodeSecurity;

/// Maximum number of unsent requests per channel.
const QUEUE_MAX: usize = 1024;
/// Maximum number of in-flight requests per channel.
const IN_FLIGHT_MAX: usize = 256;
/// Reconnect backoff after the first failure. It doubles with each further failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// Maximum reconnect backoff, which bounds the delay in reaching a restarted node.
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);
/// Reconnect backoff after a failed authentication. It is retried, because credentials and stores can change
/// while the nodes run.
const REJECTED_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum time that a request waits for its connection. The sender can then try another node, for example a
/// new controller. The connection attempt continues until `socket.connection.setup.timeout.ms`, and serves
/// the retry.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum number of addresses whose failures are logged separately.
const LOGGED_ADDRESSES_MAX: usize = 1024;
/// Idle time after which a connection is closed, before the peer closes it (`connections.max.idle.ms`).
const IDLE_MAX: Duration = Duration::from_secs(240);

/// The callback for responses, called once for every accepted request. It may call [`Peers::send`], and is
/// never called from within that method.
pub(crate) type ResponseHandler = Rc<dyn Fn(PeerResponse)>;

/// Configuration of the connections to other nodes.
#[derive(Clone, Debug)]
pub(crate) struct PeerOptions {
    client_id: String,
    config: InterNodeConfig,
    resolver: Resolver,
    security: Arc<NodeSecurity>,
}

impl PeerOptions {
    pub(crate) fn new(config: &BrokerConfig, security: Arc<NodeSecurity>) -> Self {
        let client_id = format!("{NODE_CLIENT_ID_PREFIX}{}", config.node.id);
        Self { client_id, config: config.inter_node, resolver: Resolver::default(), security }
    }

    /// Returns the options of a connection attempt that follows `failures` failed ones. The setup timeout
    /// doubles with each failure (KIP-601).
    fn connection(&self, channel: PeerChannel, listener: &str, failures: u32) -> ConnectionOptions {
        let timeouts = ExponentialBackoff::new(
            self.config.connection_setup_timeout,
            self.config.connection_setup_timeout_max,
        );
        let is_fetcher = channel == PeerChannel::Fetcher;
        ConnectionOptions {
            client_id: self.client_id.clone(),
            connect_timeout: timeouts.delay(failures),
            resolver: self.resolver.clone(),
            receive_buffer_bytes: if is_fetcher { self.config.fetcher_receive_buffer_bytes } else { None },
            configure_socket: Some(configure_keepalive),
            ..self.security.connection_options(listener)
        }
    }
}

/// The connections of one thread of the broker. Dropping it closes them.
pub(crate) struct Peers {
    options: PeerOptions,
    on_response: ResponseHandler,
    queues: BTreeMap<(PeerChannel, PeerAddress), Rc<Queue>>,
    tasks: JoinSet<()>,
}

impl Peers {
    pub(crate) fn new(options: PeerOptions, on_response: ResponseHandler) -> Self {
        Self { options, on_response, queues: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Queues a request on its channel without blocking. Must be called in a context that can spawn local
    /// tasks.
    ///
    /// Errors: the queue is full. The error is the response to the request.
    pub(crate) fn send(&mut self, request: PeerRequest) -> Result<(), PeerResponse> {
        let queue = self.queues.entry((request.channel, request.to.clone())).or_insert_with(|| {
            let channel = Channel::new(&request, self.options.clone(), Rc::clone(&self.on_response));
            let queue = Rc::clone(&channel.queue);
            self.tasks.spawn_local(channel.run());
            queue
        });

        let mut requests = queue.requests.borrow_mut();
        if requests.len() == QUEUE_MAX {
            return Err(PeerResponse::to(&request, Err(PeerError::Overloaded)));
        }

        let now = Instant::now();
        requests.push_back(QueuedRequest { queued_at: now, deadline: now + request.timeout, request });
        if let Some(task) = queue.waker.take() {
            task.wake();
        }
        Ok(())
    }
}

/// The requests that a channel's task has not sent yet.
#[derive(Default)]
struct Queue {
    requests: RefCell<VecDeque<QueuedRequest>>,
    /// The waker of the task, if the task is waiting for a request.
    waker: Cell<Option<Waker>>,
}

impl Queue {
    fn pop(&self) -> Option<QueuedRequest> {
        self.requests.borrow_mut().pop_front()
    }

    /// Returns `Ready` if a request is queued.
    fn poll_first(&self, cx: &Context<'_>) -> Poll<()> {
        self.waker.set(Some(cx.waker().clone()));
        if self.requests.borrow().is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }
}

/// A queued request with its deadline.
struct QueuedRequest {
    request: PeerRequest,
    queued_at: Instant,
    deadline: Instant,
}

impl QueuedRequest {
    /// Returns the time at which the request fails if its channel still has no connection.
    fn connect_by(&self) -> Instant {
        self.deadline.min(self.queued_at + CONNECTION_WAIT_MAX)
    }
}

/// A request that has been sent and awaits its response.
struct InFlightRequest {
    id: u64,
    api_key: ApiKey,
    version: i16,
    deadline: Instant,
}

/// The task that serves one channel to one address, and reconnects when necessary.
struct Channel {
    kind: PeerChannel,
    address: Address,
    listener: Arc<str>,
    options: PeerOptions,
    on_response: ResponseHandler,
    queue: Rc<Queue>,
    in_flight: VecDeque<InFlightRequest>,
    /// Time at which the connection is closed unless another request is sent.
    idle_at: Instant,
    /// Number of consecutive failed connection attempts.
    failures: u32,
    /// Earliest time of the next connection attempt.
    retry_at: Instant,
}

impl Channel {
    fn new(first: &PeerRequest, options: PeerOptions, on_response: ResponseHandler) -> Self {
        Self {
            kind: first.channel,
            address: Address::new(&*first.to.host, first.to.port),
            listener: Arc::clone(&first.to.listener),
            options,
            on_response,
            queue: Rc::default(),
            in_flight: VecDeque::new(),
            idle_at: Instant::now(),
            failures: 0,
            retry_at: Instant::now(),
        }
    }

    async fn run(mut self) {
        loop {
            poll_fn(|cx| self.queue.poll_first(cx)).await;
            match self.connect().await {
                Ok(pipeline) => self.exchange(pipeline).await,
                // All requests that waited for this connection attempt fail immediately.
                Err(error) => {
                    for queued in self.queue.requests.take() {
                        self.complete(queued.request.id, Err(error));
                    }
                }
            }
        }
    }

    /// Exchanges requests and responses until the connection closes, a request times out, or the idle timeout
    /// expires.
    async fn exchange(&mut self, mut pipeline: Pipeline) {
        // The old value may be in the past, and no request may be left to renew it: all of them can fail
        // while the connection is set up.
        self.idle_at = Instant::now() + IDLE_MAX;
        let mut timer = pin!(sleep_until(self.idle_at));

        // Send the requests that caused this connection first, so that they fail with it even if it closes
        // immediately.
        self.send_queued(&mut pipeline, timer.as_mut());

        let ended = poll_fn(|cx| self.poll_exchange(&mut pipeline, timer.as_mut(), cx)).await;

        // `ended` is `Ok` if a timer has expired. Without a request in flight, that was the idle timeout.
        if let Some(oldest) = self.in_flight.front() {
            let cause = ended.as_ref().map_or_else(ToString::to_string, |()| "timed out".to_owned());
            self.log_failure(&format_args!("no response to {}: {cause}", oldest.api_key));
        }

        let error = ended.map_or_else(|error| to_peer_error(&error), |()| PeerError::Disconnected);
        let now = Instant::now();
        while let Some(sent) = self.in_flight.pop_front() {
            self.complete(sent.id, Err(if sent.deadline <= now { PeerError::TimedOut } else { error }));
        }
    }

    /// Drives the connection. Returns `Ok` if a request or the idle time has timed out, and an error if the
    /// connection has failed. `timer` is never later than the earliest deadline, and is not reset while
    /// responses arrive in time.
    fn poll_exchange(
        &mut self,
        pipeline: &mut Pipeline,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RequestError>> {
        // The callbacks of responses queue requests. This task sends those itself, so they need not wake it.
        self.queue.waker.set(None);
        loop {
            // Read first, so that no request is sent on a connection that is known to be closed.
            if let Poll::Ready(body) = pipeline.poll_response(cx) {
                self.complete_oldest(body?);
            } else if !self.send_queued(pipeline, timer.as_mut()) {
                break;
            }
        }

        if self.queue.poll_first(cx).is_ready() && self.in_flight.len() < IN_FLIGHT_MAX {
            // The callback of a rejected request has queued another one. The thread's other tasks run first.
            cx.waker().wake_by_ref();
        }

        // The timer may be that of a request that has completed since. It then moves to the next deadline.
        loop {
            ready!(timer.as_mut().poll(cx));
            let due = self.in_flight.iter().map(|sent| sent.deadline).min().unwrap_or(self.idle_at);
            if due <= Instant::now() {
                return Poll::Ready(Ok(()));
            }
            timer.as_mut().reset(due);
        }
    }

    /// Sends queued requests, up to [`IN_FLIGHT_MAX`] in flight. Returns `true` if any was sent.
    fn send_queued(&mut self, pipeline: &mut Pipeline, mut timer: Pin<&mut Sleep>) -> bool {
        let before = self.in_flight.len();
        let mut rejected = Vec::new();
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some(QueuedRequest { request: PeerRequest { id, body, .. }, deadline, .. }) =
                self.queue.pop()
        {
            let api_key = body.api_key();
            let pushed = pipeline.versions().pick_of(api_key, body.versions()).and_then(|version| {
                pipeline.push(api_key, version, |writer| body.encode(writer, version)).map(|()| version)
            });
            match pushed {
                Ok(version) => self.in_flight.push_back(InFlightRequest { id, api_key, version, deadline }),
                Err(error) => rejected.push((id, to_peer_error(&error))),
            }

            self.idle_at = deadline + IDLE_MAX;
            if deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
        }

        // The callbacks may queue more requests, so they run after the loop.
        for (id, error) in rejected {
            self.complete(id, Err(error));
        }
        self.in_flight.len() > before
    }

    fn complete_oldest(&mut self, body: Bytes) {
        if let Some(InFlightRequest { id, api_key, version, .. }) = self.in_flight.pop_front() {
            self.complete(id, Ok(PeerResponseBody { api_key, version, body }));
        }
    }

    fn complete(&self, id: u64, result: Result<PeerResponseBody, PeerError>) {
        (self.on_response)(PeerResponse { channel: self.kind, id, result });
    }

    /// Makes one connection attempt after the backoff. Queued requests expire while it runs.
    async fn connect(&mut self) -> Result<Pipeline, PeerError> {
        let options = self.options.connection(self.kind, &self.listener, self.failures);
        let attempt = async {
            if self.retry_at > Instant::now() {
                sleep_until(self.retry_at).await;
            }
            if self.options.security.can_connect(&self.listener) {
                Pipeline::connect(&self.address, &options).await.map(Some)
            } else {
                check_port(&self.address, &options).await.map(|()| None)
            }
        };

        let connected = tokio::select! {
            biased;
            connected = attempt => connected,
            never = self.expire_queued() => match never {},
        };

        let pipeline = connected.map_err(|error| self.connect_failed(&error))?;
        self.failures = 0;

        // Without credentials, only the port was checked. `Disconnected` reports that it is open.
        pipeline.ok_or(PeerError::Disconnected)
    }

    /// Fails the queued requests that have waited too long for the connection. Runs until it is dropped.
    async fn expire_queued(&self) -> Infallible {
        let mut timer = pin!(sleep_until(Instant::now()));
        loop {
            poll_fn(|cx| {
                ready!(self.queue.poll_first(cx));
                let due = self.queue.requests.borrow().iter().map(QueuedRequest::connect_by).min();
                timer.as_mut().reset(due.expect("a request is queued"));
                timer.as_mut().poll(cx)
            })
            .await;

            let now = Instant::now();
            let (expired, left): (VecDeque<_>, _) =
                self.queue.requests.take().into_iter().partition(|queued| queued.connect_by() <= now);
            self.queue.requests.replace(left);

            self.log_failure(&"the name lookup or the connection setup is slow");
            for queued in expired {
                self.complete(queued.request.id, Err(PeerError::Unreachable));
            }
        }
    }

    /// Logs a failure, at a limited rate for each address: all channels of all threads fail together when a
    /// node is down.
    fn log_failure(&self, cause: &dyn Display) {
        static THROTTLES: Mutex<BTreeMap<Address, (std::time::Instant, LogThrottle)>> =
            Mutex::new(BTreeMap::new());

        let mut throttles = THROTTLES.lock().unwrap_or_else(PoisonError::into_inner);
        if throttles.len() >= LOGGED_ADDRESSES_MAX && !throttles.contains_key(&self.address) {
            throttles.pop_first();
        }

        let (origin, throttle) = throttles
            .entry(self.address.clone())
            .or_insert_with(|| (std::time::Instant::now(), LogThrottle::default()));
        let allowed = throttle.allow(Monotonic(0) + origin.elapsed());
        drop(throttles);

        if let Some(suppressed) = allowed {
            let address = &self.address;
            let channel = format!("{:?}", self.kind);
            tracing::warn!(%address, channel, %cause, suppressed, "connection to another node failed");
        }
    }

    /// Logs a failed connection attempt, schedules the next one, and returns the error for the queued
    /// requests.
    fn connect_failed(&mut self, error: &ConnectError) -> PeerError {
        self.log_failure(&error.failure);

        let backoff = if error.failure.is_retriable() {
            ExponentialBackoff::new(RETRY_BACKOFF, RETRY_BACKOFF_MAX).delay(self.failures)
        } else {
            REJECTED_BACKOFF
        };
        self.retry_at = Instant::now() + backoff;
        self.failures = self.failures.saturating_add(1);

        match &error.failure {
            ConnectFailure::Socket(error) if error.kind() == ErrorKind::ConnectionRefused => {
                PeerError::Refused
            }
            _ => PeerError::Unreachable,
        }
    }
}

/// Opens a TCP connection and closes it. The failure detector probes every listener of a broker, also those
/// for which this node has no credentials, and needs only to know whether the port is closed.
async fn check_port(address: &Address, options: &ConnectionOptions) -> Result<(), ConnectError> {
    let connected = tokio::time::timeout(options.connect_timeout, connect_tcp(address, options)).await;
    let connected = connected.unwrap_or(Err(ConnectFailure::TimedOut(options.connect_timeout)));
    connected.map(drop).map_err(|failure| ConnectError { address: address.clone(), failure })
}

fn to_peer_error(error: &RequestError) -> PeerError {
    match error {
        RequestError::Closed(_) => PeerError::Disconnected,
        RequestError::TimedOut { .. } => PeerError::TimedOut,
        RequestError::UnsupportedVersion { .. } => PeerError::UnsupportedVersion,
        RequestError::Decode { .. } | RequestError::TooLarge { .. } => {
            tracing::warn!(%error, "request to another node failed");
            PeerError::Disconnected
        }
    }
}

#[cfg(test)]
mod tests;
