//! Connections to other nodes: one for each pair of address and channel, opened when it is needed.
//!
//! ```text
//! Peers::send ──queue──► channel's task ──► connection ──► peer
//!                           └── cannot connect: everybody who waits is told; the next try waits a little longer
//! ```

use std::collections::HashMap;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::peer::{PeerAddress, PeerAnswer, PeerChannel, PeerError, PeerRequest, PeerResponse};
use ottla_client::{
    Address, ConnectError, ConnectFailure, Connection, ConnectionOptions, InFlightFrame, RequestError,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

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

/// Where responses go: called once for every request.
pub(super) type Answers = Arc<dyn Fn(PeerResponse) + Send + Sync>;

/// The connections of one thread of the broker. Dropping it closes them.
pub(super) struct Peers {
    client_id: String,
    answers: Answers,
    channels: HashMap<(PeerAddress, PeerChannel), mpsc::Sender<Waiting>>,
    tasks: JoinSet<()>,
}

/// A request with its deadline.
struct Waiting {
    request: PeerRequest,
    deadline: Instant,
}

impl Peers {
    /// `client_id` is the name that peers see.
    pub(super) fn new(client_id: String, answers: Answers) -> Self {
        Self { client_id, answers, channels: HashMap::new(), tasks: JoinSet::new() }
    }

    /// Sends a request behind those of its channel. Never waits. Must be called within a runtime.
    pub(super) fn send(&mut self, request: PeerRequest) {
        let waiting = Waiting { deadline: Instant::now() + request.timeout, request };
        let key = (waiting.request.to.clone(), waiting.request.channel);
        let queue = self.channels.entry(key).or_insert_with_key(|(to, _)| {
            let (queue, requests) = mpsc::channel(QUEUE_MAX);
            let channel = Channel::new(to, &self.client_id, Arc::clone(&self.answers));
            self.tasks.spawn(channel.run(requests));
            queue
        });
        if let Err(error) = queue.try_send(waiting) {
            let request = error.into_inner().request;
            (self.answers)(PeerResponse::to(&request, Err(PeerError::Overloaded)));
        }
    }
}

/// One connection, now and then another.
struct Channel {
    address: Address,
    options: ConnectionOptions,
    answers: Answers,
    connection: Option<Connection>,
    /// Tries to connect that failed since the last that did not.
    failures: u32,
    /// When to try again.
    retry_at: Instant,
}

impl Channel {
    fn new(to: &PeerAddress, client_id: &str, answers: Answers) -> Self {
        let options = ConnectionOptions {
            client_id: client_id.to_owned(),
            in_flight_max: IN_FLIGHT_MAX,
            transport: Some(Arc::new(PeerTransport)),
            ..ConnectionOptions::default()
        };
        let address = Address::new(&*to.host, to.port);
        Self { address, options, answers, connection: None, failures: 0, retry_at: Instant::now() }
    }

    async fn run(mut self, mut requests: mpsc::Receiver<Waiting>) {
        let mut in_flight = JoinSet::new();
        let mut idle = pin!(sleep(IDLE_MAX));
        loop {
            tokio::select! {
                waiting = requests.recv() => {
                    let Some(Waiting { request, deadline }) = waiting else { return };
                    // To put a timer off costs next to nothing, and those who have answered are not worth a wake-up.
                    idle.as_mut().reset(deadline + IDLE_MAX);
                    while in_flight.try_join_next().is_some() {}
                    match self.write(&request, deadline).await {
                        Ok((version, response)) => {
                            in_flight.spawn(answer(Arc::clone(&self.answers), request, version, response));
                        }
                        Err(error) => {
                            (self.answers)(PeerResponse::to(&request, Err(error)));
                            self.refuse_waiting(error, &mut requests);
                        }
                    }
                }
                () = &mut idle, if self.connection.is_some() => self.connection = None,
            }
        }
    }

    /// Puts the request on its way. The version that it is written in.
    async fn write(
        &mut self,
        request: &PeerRequest,
        deadline: Instant,
    ) -> Result<(i16, InFlightFrame), PeerError> {
        let connection = self.connection(deadline).await?;
        let body = &request.body;
        let version =
            connection.versions().pick_of(body.api_key(), body.versions()).map_err(|error| reason(&error))?;
        let time_left = deadline.saturating_duration_since(Instant::now());
        let write = |writer: &mut _| body.encode(writer, version);
        let response = connection.enqueue_body(body.api_key(), version, write, time_left).await;
        Ok((version, response.map_err(|error| reason(&error))?))
    }

    async fn connection(&mut self, deadline: Instant) -> Result<&Connection, PeerError> {
        if self.connection.as_ref().is_none_or(Connection::is_closed) {
            self.connection = None;
            if timeout_at(deadline, sleep_until(self.retry_at)).await.is_err() {
                return Err(PeerError::Unreachable);
            }
            let connect_timeout = deadline.saturating_duration_since(Instant::now()).min(CONNECT_TIMEOUT);
            let options = ConnectionOptions { connect_timeout, ..self.options.clone() };
            match Connection::connect(&self.address, options).await {
                Ok(connection) => {
                    self.failures = 0;
                    self.connection = Some(connection);
                }
                Err(error) => return Err(self.connect_failed(&error)),
            }
        }
        self.connection.as_ref().ok_or(PeerError::Unreachable)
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

    /// Whoever has waited for the same connection learns of its failure at once.
    fn refuse_waiting(&self, error: PeerError, requests: &mut mpsc::Receiver<Waiting>) {
        if !matches!(error, PeerError::Unreachable | PeerError::Refused) {
            return;
        }
        while let Ok(Waiting { request, .. }) = requests.try_recv() {
            (self.answers)(PeerResponse::to(&request, Err(error)));
        }
    }
}

async fn answer(answers: Answers, request: PeerRequest, version: i16, response: InFlightFrame) {
    let api_key = request.body.api_key();
    let result = response
        .body()
        .await
        .map(|body| PeerAnswer { api_key, version, body })
        .map_err(|error| reason(&error));
    answers(PeerResponse::to(&request, result));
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
