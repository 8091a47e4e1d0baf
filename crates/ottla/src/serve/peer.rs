//! Connections to other nodes: one for each pair of address and channel, opened when it is needed.
//!
//! ```text
//! Peers::send ──queue──► channel's task ──► connection ──► peer
//!                           └── cannot connect: everybody who waits is told; the next try waits a little longer
//! ```
//! The task hands a response to the thread's machine itself, and sends what that asks next before it rests: a follower's round trip
//! wakes one task, once.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fmt::Display;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::config::{BrokerConfig, InterNodeConfig};
use ottla_broker::log_throttle::LogThrottle;
use ottla_broker::peer::{PeerAddress, PeerAnswer, PeerChannel, PeerError, PeerRequest, PeerResponse};
use ottla_client::{
    Address, ConnectError, ConnectFailure, ConnectionOptions, Pipeline, RequestError, Resolver,
};
use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep_until};

use super::peer_transport::notice_silence;

/// Requests of one channel that may wait for their connection.
const QUEUE_MAX: usize = 1024;
/// Requests of one channel that may wait for their responses.
const IN_FLIGHT_MAX: usize = 256;
/// Time between two tries to connect: so much after the first failure, twice as much after each further one.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// The longest time between two tries: how late a node that came back is noticed.
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);
/// Maximum time that a request waits for its connection. The sender can then turn to another node, for
/// example a new controller. The connection attempt continues until `socket.connection.setup.timeout.ms`, and
/// serves the retry.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum number of addresses whose failures are logged separately.
const LOGGED_ADDRESSES_MAX: usize = 1024;
/// A connection that nobody has needed for so long is closed, before the peer does it (`connections.max.idle.ms`).
const IDLE_MAX: Duration = Duration::from_secs(240);

/// Where responses go: called once for every request that was taken, and never from within [`Peers::send`], which it may call.
pub(super) type Answers = Rc<dyn Fn(PeerResponse)>;

/// Configuration of the connections to other nodes.
#[derive(Clone, Debug)]
pub(super) struct PeerOptions {
    client_id: String,
    config: InterNodeConfig,
    resolver: Resolver,
}

impl PeerOptions {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        let client_id = format!("ottla-{}", config.node.id);
        Self { client_id, config: config.inter_node, resolver: Resolver::default() }
    }

    /// Options of a connection attempt that follows `failures` failed ones. The setup timeout doubles with
    /// each (KIP-601).
    fn connection(&self, channel: PeerChannel, failures: u32) -> ConnectionOptions {
        let doubled = self.config.connection_setup_timeout.saturating_mul(1 << failures.min(16));
        let is_fetcher = matches!(channel, PeerChannel::Fetcher(_));
        ConnectionOptions {
            client_id: self.client_id.clone(),
            connect_timeout: doubled.min(self.config.connection_setup_timeout_max),
            resolver: self.resolver.clone(),
            receive_buffer_bytes: self.config.fetcher_receive_buffer_bytes.filter(|_| is_fetcher),
            configure_socket: Some(notice_silence),
            ..ConnectionOptions::default()
        }
    }
}

/// The connections of one thread of the broker. Dropping it closes them.
pub(super) struct Peers {
    options: PeerOptions,
    answers: Answers,
    queues: BTreeMap<(PeerChannel, PeerAddress), Rc<Queue>>,
    tasks: JoinSet<()>,
}

impl Peers {
    pub(super) fn new(options: PeerOptions, answers: Answers) -> Self {
        Self { options, answers, queues: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Sends a request behind those of its channel. Never waits. Must be called where local tasks can be spawned.
    ///
    /// Errors: too many wait already; this is the response.
    pub(super) fn send(&mut self, request: PeerRequest) -> Result<(), PeerResponse> {
        let queue = self.queues.entry((request.channel, request.to.clone())).or_insert_with(|| {
            let channel = Channel::new(&request, self.options.clone(), Rc::clone(&self.answers));
            let queue = Rc::clone(&channel.queue);
            self.tasks.spawn_local(channel.run());
            queue
        });
        let mut requests = queue.requests.borrow_mut();
        if requests.len() == QUEUE_MAX {
            return Err(PeerResponse::to(&request, Err(PeerError::Overloaded)));
        }
        let now = Instant::now();
        requests.push_back(Waiting { queued_at: now, deadline: now + request.timeout, request });
        if let Some(task) = queue.resting.take() {
            task.wake();
        }
        Ok(())
    }
}

/// The requests that a channel's task has not taken yet.
#[derive(Default)]
struct Queue {
    requests: RefCell<VecDeque<Waiting>>,
    /// The task, if it must be woken for another one.
    resting: Cell<Option<Waker>>,
}

impl Queue {
    fn pop(&self) -> Option<Waiting> {
        self.requests.borrow_mut().pop_front()
    }

    /// Ready while a request is queued.
    fn poll_first(&self, cx: &Context<'_>) -> Poll<()> {
        self.resting.set(Some(cx.waker().clone()));
        if self.requests.borrow().is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }
}

/// A request with its deadline.
struct Waiting {
    request: PeerRequest,
    queued_at: Instant,
    deadline: Instant,
}

impl Waiting {
    /// The time at which the request fails if its channel has no connection.
    fn connect_by(&self) -> Instant {
        self.deadline.min(self.queued_at + CONNECTION_WAIT_MAX)
    }
}

/// A request that waits for its response.
struct Sent {
    id: u64,
    api_key: ApiKey,
    version: i16,
    deadline: Instant,
}

/// One connection, now and then another.
struct Channel {
    purpose: PeerChannel,
    address: Address,
    options: PeerOptions,
    answers: Answers,
    queue: Rc<Queue>,
    in_flight: VecDeque<Sent>,
    /// Then the connection is closed, unless it is needed again.
    idle_at: Instant,
    /// Tries to connect that failed since the last that did not.
    failures: u32,
    /// When to try again.
    retry_at: Instant,
}

impl Channel {
    fn new(first: &PeerRequest, options: PeerOptions, answers: Answers) -> Self {
        Self {
            purpose: first.channel,
            address: Address::new(&*first.to.host, first.to.port),
            options,
            answers,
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
                // Whoever has waited for the same connection learns of its failure at once.
                Err(error) => {
                    for waiting in self.queue.requests.take() {
                        self.answer(waiting.request.id, Err(error));
                    }
                }
            }
        }
    }

    /// Uses a connection until it ends, a response is overdue, or nobody needs it any more.
    async fn exchange(&mut self, mut pipeline: Pipeline) {
        // Every request may have failed while the connection was set up.
        self.idle_at = Instant::now() + IDLE_MAX;
        let mut timer = pin!(sleep_until(self.idle_at));
        // Those who have asked for the connection share its fate, however soon it ends.
        self.send_waiting(&mut pipeline, timer.as_mut());
        let ended = poll_fn(|cx| self.poll_exchange(&mut pipeline, timer.as_mut(), cx)).await;
        if let Some(oldest) = self.in_flight.front() {
            let cause = ended.as_ref().map_or_else(ToString::to_string, |()| "timed out".to_owned());
            self.log_failure(&format_args!("no response to {}: {cause}", oldest.api_key));
        }
        let error = ended.map_or_else(|error| reason(&error), |()| PeerError::Disconnected);
        let now = Instant::now();
        while let Some(sent) = self.in_flight.pop_front() {
            self.answer(sent.id, Err(if sent.deadline <= now { PeerError::TimedOut } else { error }));
        }
    }

    /// `timer` is never later than the first deadline. It is left alone while responses come in time.
    fn poll_exchange(
        &mut self,
        pipeline: &mut Pipeline,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RequestError>> {
        self.queue.resting.set(None);
        loop {
            // Reading comes first: no request is entrusted to a connection that is known to have ended.
            if let Poll::Ready(body) = pipeline.poll_response(cx) {
                self.answer_oldest(body?);
            } else if !self.send_waiting(pipeline, timer.as_mut()) {
                break;
            }
        }
        if self.queue.poll_first(cx).is_ready() && self.in_flight.len() < IN_FLIGHT_MAX {
            // Somebody who was refused has asked again: the thread's other tasks come first.
            cx.waker().wake_by_ref();
        }
        loop {
            ready!(timer.as_mut().poll(cx));
            let due = self.in_flight.iter().map(|sent| sent.deadline).min().unwrap_or(self.idle_at);
            if due <= Instant::now() {
                return Poll::Ready(Ok(()));
            }
            timer.as_mut().reset(due);
        }
    }

    /// Puts the requests that wait on their way, as far as there is room. Returns whether there was any.
    fn send_waiting(&mut self, pipeline: &mut Pipeline, mut timer: Pin<&mut Sleep>) -> bool {
        let before = self.in_flight.len();
        let mut refused = Vec::new();
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some(Waiting { request: PeerRequest { id, body, .. }, deadline, .. }) = self.queue.pop()
        {
            let api_key = body.api_key();
            let pushed = pipeline.versions().pick_of(api_key, body.versions()).and_then(|version| {
                pipeline.push(api_key, version, |writer| body.encode(writer, version)).map(|()| version)
            });
            match pushed {
                Ok(version) => self.in_flight.push_back(Sent { id, api_key, version, deadline }),
                Err(error) => refused.push((id, reason(&error))),
            }
            self.idle_at = deadline + IDLE_MAX;
            if deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
        }
        refused.into_iter().for_each(|(id, error)| self.answer(id, Err(error)));
        self.in_flight.len() > before
    }

    fn answer_oldest(&mut self, body: Bytes) {
        if let Some(Sent { id, api_key, version, .. }) = self.in_flight.pop_front() {
            self.answer(id, Ok(PeerAnswer { api_key, version, body }));
        }
    }

    fn answer(&self, id: u64, result: Result<PeerAnswer, PeerError>) {
        (self.answers)(PeerResponse { channel: self.purpose, id, result });
    }

    async fn connect(&mut self) -> Result<Pipeline, PeerError> {
        let options = self.options.connection(self.purpose, self.failures);
        let attempt = async {
            if self.retry_at > Instant::now() {
                sleep_until(self.retry_at).await;
            }
            Pipeline::connect(&self.address, &options).await
        };
        let connected = tokio::select! {
            biased;
            connected = attempt => connected,
            never = self.expire_queued() => match never {},
        };
        connected.inspect(|_| self.failures = 0).map_err(|error| self.connect_failed(&error))
    }

    /// Fails the queued requests that have waited too long for the connection. Runs until it is dropped.
    async fn expire_queued(&self) -> Infallible {
        let mut timer = pin!(sleep_until(Instant::now()));
        loop {
            poll_fn(|cx| {
                ready!(self.queue.poll_first(cx));
                let due = self.queue.requests.borrow().iter().map(Waiting::connect_by).min();
                timer.as_mut().reset(due.expect("a request is queued"));
                timer.as_mut().poll(cx)
            })
            .await;
            let now = Instant::now();
            let (expired, left): (VecDeque<_>, _) =
                self.queue.requests.take().into_iter().partition(|waiting| waiting.connect_by() <= now);
            self.queue.requests.replace(left);
            self.log_failure(&"the name lookup or the connection setup is slow");
            for waiting in expired {
                self.answer(waiting.request.id, Err(PeerError::Unreachable));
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
            let (address, channel) = (&self.address, self.purpose);
            tracing::warn!(%address, ?channel, %cause, suppressed, "connection to another node failed");
        }
    }

    fn connect_failed(&mut self, error: &ConnectError) -> PeerError {
        self.log_failure(&error.failure);
        let backoff = RETRY_BACKOFF * 2u32.pow(self.failures.min(8));
        self.retry_at = Instant::now() + backoff.min(RETRY_BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        match &error.failure {
            ConnectFailure::Socket(error) if error.kind() == ErrorKind::ConnectionRefused => {
                PeerError::Refused
            }
            _ => PeerError::Unreachable,
        }
    }
}

fn reason(error: &RequestError) -> PeerError {
    match error {
        RequestError::Closed(_) => PeerError::Disconnected,
        RequestError::TimedOut { .. } => PeerError::TimedOut,
        RequestError::UnsupportedVersion { .. } => PeerError::UnsupportedVersion,
        RequestError::Decode { .. } | RequestError::TooLarge { .. } => {
            tracing::warn!(%error, "a request to a peer failed");
            PeerError::Disconnected
        }
    }
}

#[cfg(test)]
mod tests;
