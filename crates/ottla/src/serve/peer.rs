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
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::peer::{PeerAddress, PeerAnswer, PeerChannel, PeerError, PeerRequest, PeerResponse};
use ottla_client::{Address, ConnectError, ConnectFailure, ConnectionOptions, Pipeline, RequestError};
use ottla_protocol::api::ApiKey;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use super::peer_transport::PeerTransport;

/// Requests of one channel that may wait for their connection.
const QUEUE_MAX: usize = 1024;
/// Requests of one channel that may wait for their responses.
const IN_FLIGHT_MAX: usize = 256;
/// Time between two tries to connect: so much after the first failure, twice as much after each further one.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// The longest time between two tries: how late a node that came back is noticed.
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(250);
/// How long a peer may take to accept a connection: while a wire is cut, nobody says that it is.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that nobody has needed for so long is closed, before the peer does it (`connections.max.idle.ms`).
const IDLE_MAX: Duration = Duration::from_secs(240);

/// Where responses go: called once for every request that was taken, and never from within [`Peers::send`], which it may call.
pub(super) type Answers = Rc<dyn Fn(PeerResponse)>;

/// The connections of one thread of the broker. Dropping it closes them.
pub(super) struct Peers {
    client_id: String,
    answers: Answers,
    queues: BTreeMap<(PeerChannel, PeerAddress), Rc<Queue>>,
    tasks: JoinSet<()>,
}

impl Peers {
    /// `client_id` is the name that peers see.
    pub(super) fn new(client_id: String, answers: Answers) -> Self {
        Self { client_id, answers, queues: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Sends a request behind those of its channel. Never waits. Must be called where local tasks can be spawned.
    ///
    /// Errors: too many wait already; this is the response.
    pub(super) fn send(&mut self, request: PeerRequest) -> Result<(), PeerResponse> {
        let queue = self.queues.entry((request.channel, request.to.clone())).or_insert_with(|| {
            let channel = Channel::new(&request, &self.client_id, Rc::clone(&self.answers));
            let queue = Rc::clone(&channel.queue);
            self.tasks.spawn_local(channel.run());
            queue
        });
        let mut requests = queue.requests.borrow_mut();
        if requests.len() == QUEUE_MAX {
            return Err(PeerResponse::to(&request, Err(PeerError::Overloaded)));
        }
        requests.push_back(Waiting { deadline: Instant::now() + request.timeout, request });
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

    /// The deadline of the first request, once there is one.
    fn poll_first(&self, cx: &Context<'_>) -> Poll<Instant> {
        self.resting.set(Some(cx.waker().clone()));
        self.requests.borrow().front().map_or(Poll::Pending, |first| Poll::Ready(first.deadline))
    }
}

/// A request with its deadline.
struct Waiting {
    request: PeerRequest,
    deadline: Instant,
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
    options: ConnectionOptions,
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
    fn new(first: &PeerRequest, client_id: &str, answers: Answers) -> Self {
        let options = ConnectionOptions {
            client_id: client_id.to_owned(),
            transport: Some(Arc::new(PeerTransport)),
            ..ConnectionOptions::default()
        };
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
            let deadline = poll_fn(|cx| self.queue.poll_first(cx)).await;
            match self.connect(deadline).await {
                Ok(pipeline) => self.exchange(pipeline, deadline).await,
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
    async fn exchange(&mut self, mut pipeline: Pipeline, first_deadline: Instant) {
        let mut timer = pin!(sleep_until(first_deadline));
        // Those who have asked for the connection share its fate, however soon it ends.
        self.send_waiting(&mut pipeline, timer.as_mut());
        let ended = poll_fn(|cx| self.poll_exchange(&mut pipeline, timer.as_mut(), cx)).await;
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
            && let Some(Waiting { request: PeerRequest { id, body, .. }, deadline }) = self.queue.pop()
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

    async fn connect(&mut self, deadline: Instant) -> Result<Pipeline, PeerError> {
        timeout_at(deadline, sleep_until(self.retry_at)).await.map_err(|_| PeerError::Unreachable)?;
        self.options.connect_timeout =
            deadline.saturating_duration_since(Instant::now()).min(CONNECT_TIMEOUT);
        let connected = Pipeline::connect(&self.address, &self.options).await;
        connected.inspect(|_| self.failures = 0).map_err(|error| self.connect_failed(&error))
    }

    fn connect_failed(&mut self, error: &ConnectError) -> PeerError {
        // A peer that is down for long is no news.
        if self.failures == 0 {
            tracing::debug!(%error, "a peer cannot be reached");
        }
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
