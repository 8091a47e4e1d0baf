//! The enforcement of `--timeout` for commands that stream records.
//!
//! Producers and consumers retry without end, and a topic without new records looks like a broken cluster to
//! their callers. So while a command makes no progress, the watchdog probes everything that the command
//! needs. The command is *blocked* while a probe is in flight or has failed, and while it expects something
//! specific, such as an acknowledgement. It fails once it has been blocked for the whole timeout.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use ottla_client::{ApiError, AutoCreate, Client, ClientOptions, ConsumeError, Error, Producer};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::types::BrokerId;
use tokio::time::{Instant, sleep};

use super::explain::{STALLED, fetch_remedy, print_notice, remedy};

/// Maximum time without progress before a probe, and between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the timeout is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The internal topic of the share coordinators.
const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The parts of a cluster that a command needs.
#[derive(Default)]
pub struct Needs {
    /// The topics, whose partitions need reachable leaders.
    pub topics: Vec<String>,
    /// The partition indexes of each topic. An empty list selects all.
    pub partitions: Vec<i32>,
    /// The group, which needs a reachable coordinator.
    pub group: Option<String>,
    /// Whether the group also needs the share coordinators.
    pub is_share_group: bool,
    /// The producer, whose errors are more precise than a probe.
    pub producer: Option<Producer>,
}

/// The watchdog of one command.
pub struct Watchdog {
    client: Client,
    needs: Needs,
    state: RefCell<State>,
    /// The error of the fetch that the consumer is retrying.
    fetch_error: RefCell<Option<ConsumeError>>,
}

struct State {
    /// Time of the latest progress, or of the end of the latest outage.
    progress_at: Instant,
    /// Time since which the command has been blocked, or `None` if it is not blocked.
    blocked_since: Option<Instant>,
    /// The event that the command expects, such as "the commit of the offsets".
    expected: Option<&'static str>,
    /// The failure of the latest probe.
    obstacle: Option<Obstacle>,
    /// The obstacle if the request of the probe in flight receives no response, and the time it was sent.
    in_flight: Option<(Obstacle, Instant)>,
    /// `true` if the user has been told of this delay. That happens once until the next progress.
    is_notice_printed: bool,
}

/// A reason that a command cannot continue.
#[derive(Clone)]
struct Obstacle {
    cause: String,
    remedy: String,
}

impl From<Error> for Obstacle {
    fn from(error: Error) -> Self {
        Self { cause: error.to_string(), remedy: remedy(&error).unwrap_or_else(|| STALLED.to_owned()) }
    }
}

impl State {
    fn new(expected: Option<&'static str>) -> Self {
        let progress_at = Instant::now();
        let blocked_since = expected.map(|_| progress_at);
        Self {
            progress_at,
            blocked_since,
            expected,
            obstacle: None,
            in_flight: None,
            is_notice_printed: false,
        }
    }
}

impl Watchdog {
    /// Creates a watchdog with the API timeout of `client`.
    pub fn new(client: &Client, needs: Needs) -> Self {
        // On a shared connection, a probe would queue after the request that is blocked.
        Self {
            client: client.with_own_connections(),
            needs,
            state: RefCell::new(State::new(None)),
            fetch_error: RefCell::default(),
        }
    }

    /// Restarts the timeout. `expected` is the event that must follow within the timeout, if there is one.
    pub fn record_progress(&self, expected: Option<&'static str>) {
        self.state.replace(State::new(expected));
    }

    /// Sets the expected event. Only a change restarts the timeout.
    pub fn expect(&self, expected: Option<&'static str>) {
        if self.state.borrow().expected != expected {
            self.record_progress(expected);
        }
    }

    /// Sets the error that the consumer is retrying. It is the cause of a timeout if the probes find none.
    pub fn set_fetch_error(&self, error: Option<ConsumeError>) {
        self.fetch_error.replace(error);
    }

    /// Waits until the command has been blocked for the timeout, and returns the cause. This is cancel safe.
    pub async fn timed_out(&self) -> anyhow::Error {
        loop {
            if let Err(error) = self.idle(None).await {
                return error;
            }
        }
    }

    /// Waits until the command has made no progress for `idle_timeout` although nothing blocks it.
    ///
    /// Errors: the command has been blocked for the timeout.
    pub async fn idle(&self, idle_timeout: Option<Duration>) -> anyhow::Result<()> {
        tokio::select! {
            () = self.run_probes(idle_timeout.unwrap_or(Duration::MAX)) => Ok(()),
            error = self.run_timer() => Err(error),
        }
    }

    /// Returns an error once the command has been blocked for the timeout. Before that, it prints one notice.
    async fn run_timer(&self) -> anyhow::Error {
        let timeout = self.client.options().api_timeout;
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(blocked) = self.state.borrow().blocked_since.map(|since| since.elapsed()) else {
                continue;
            };

            if blocked >= timeout {
                let Obstacle { cause, remedy } = self.obstacle();
                return anyhow!("timed out after {timeout:?}: {cause}\n  {remedy}");
            }

            if blocked >= ClientOptions::SLOW_CALL && !self.state.borrow().is_notice_printed {
                self.state.borrow_mut().is_notice_printed = true;
                print_notice(&self.obstacle().cause);
            }
        }
    }

    /// Returns the most precise reason that the command is blocked.
    fn obstacle(&self) -> Obstacle {
        let state = self.state.borrow();

        // If the command expects an event, a probe that has only just been sent is not the cause of the
        // delay.
        let is_slow = |(_, sent_at): &&(Obstacle, Instant)| {
            state.expected.is_none() || sent_at.elapsed() >= self.probe_interval()
        };
        let slow = state.in_flight.as_ref().filter(is_slow).map(|(obstacle, _)| obstacle.clone());

        let rejected = || self.needs.producer.as_ref()?.last_error().map(Obstacle::from);
        let retried = self
            .fetch_error
            .borrow()
            .as_ref()
            .and_then(|error| Some(Obstacle { cause: error.to_string(), remedy: fetch_remedy(error)? }));

        state.obstacle.clone().or_else(rejected).or(slow).or(retried).unwrap_or_else(|| Obstacle {
            cause: format!("still waiting for {}", state.expected.unwrap_or("a response")),
            remedy: STALLED.to_owned(),
        })
    }

    fn probe_interval(&self) -> Duration {
        PROBE_INTERVAL.min(self.client.options().api_timeout / 4)
    }

    /// Probes the cluster whenever the command has made no progress for an interval. Returns once a probe has
    /// succeeded and the command has been idle for `idle_timeout`.
    async fn run_probes(&self, idle_timeout: Duration) {
        let interval = self.probe_interval().min(idle_timeout).max(CHECK_INTERVAL);
        loop {
            sleep(interval).await;
            let State { progress_at, expected, .. } = *self.state.borrow();

            // A producer that waits for its input needs nothing from the cluster.
            let is_waiting_for_input = self.needs.producer.is_some() && expected.is_none();
            if progress_at.elapsed() < interval || is_waiting_for_input {
                continue;
            }

            // The command counts as blocked from the start of the probe, because that may never get a
            // response.
            self.state.borrow_mut().blocked_since.get_or_insert_with(Instant::now);
            let result = self.probe().await;

            let mut state = self.state.borrow_mut();
            state.in_flight = None;

            // If the command has made progress during the probe, the result is out of date.
            if state.progress_at != progress_at {
                continue;
            }

            // If the probe has succeeded and no event is expected, the command is only idle, and no longer
            // blocked.
            let had_obstacle = std::mem::replace(&mut state.obstacle, result.err()).is_some();
            if state.obstacle.is_none() && state.expected.is_none() {
                // The idle time starts again after an outage, so that the consumer has time to recover.
                let is_slow =
                    state.blocked_since.is_some_and(|since| since.elapsed() >= ClientOptions::SLOW_CALL);
                let had_outage = had_obstacle || is_slow;
                *state = State {
                    progress_at: if had_outage { Instant::now() } else { progress_at },
                    ..State::new(None)
                };
                if state.progress_at.elapsed() >= idle_timeout {
                    return;
                }
            }
        }
    }

    /// Checks that every broker that the command needs responds, and returns the first obstacle. Its refresh
    /// of the metadata also directs the command's clients to new leaders.
    async fn probe(&self) -> Result<(), Obstacle> {
        let Needs { topics, partitions, group, is_share_group, .. } = &self.needs;
        let mut names: Vec<&str> = topics.iter().map(String::as_str).collect();
        names.extend(is_share_group.then_some(SHARE_STATE_TOPIC));

        let addresses: Vec<_> =
            self.client.cluster().brokers.values().map(|broker| broker.address.to_string()).collect();
        self.begin_request(format!("no broker responds ({})", addresses.join(", ")));
        let cluster = self.client.refresh(&names, AutoCreate::Forbidden).await?;

        // Each needed broker is listed once, with one of its roles for the error message.
        let mut roles = BTreeMap::new();
        for name in topics {
            let topic = cluster.topics.get(name).ok_or_else(|| Obstacle {
                cause: format!("topic `{name}` has been deleted, or access to it has been revoked"),
                remedy: "`ottla topic list` shows the topics.".to_owned(),
            })?;
            let indexes = topic.partitions.iter().map(|partition| partition.index);
            for partition in indexes.filter(|index| partitions.is_empty() || partitions.contains(index)) {
                let leader = cluster.leader(name, partition);
                let leader = leader.ok_or_else(|| Error::NoLeader { topic: name.clone(), partition })?;
                roles.entry(leader.id).or_insert_with(|| format!("the leader of {name}-{partition}"));
            }
        }
        if let Some(group) = group {
            let coordinator = self.find_coordinator(group).await?;
            roles.entry(coordinator).or_insert_with(|| format!("the coordinator of group `{group}`"));
        }

        // A Metadata request for no topics serves as a ping.
        let ping = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        for (id, role) in roles {
            self.begin_request(format!("broker {id}, {role}, does not respond"));
            self.client.send_to(id, &ping).await.map_err(|error| {
                let Obstacle { cause, remedy } = error.into();
                Obstacle { cause: format!("broker {id}, {role}, is unreachable: {cause}"), remedy }
            })?;
        }

        if *is_share_group && !cluster.topics.contains_key(SHARE_STATE_TOPIC) {
            self.check_share_state().await?;
        }
        Ok(())
    }

    async fn find_coordinator(&self, group: &str) -> Result<BrokerId, Error> {
        let key = group.to_owned();
        let coordinator_keys = vec![group.to_owned()];
        let request = FindCoordinatorRequest { key, coordinator_keys, ..Default::default() };
        let response = self.client.send_to_any(&request).await?;
        let (code, id) = match response.coordinators.first() {
            Some(coordinator) => (coordinator.error_code, coordinator.node_id),
            None => (response.error_code, response.node_id),
        };
        ApiError::check(code, None)
            .map_err(|error| Error::Api { what: format!("group `{group}`"), error })?;
        Ok(BrokerId(id))
    }

    /// Fails if the topic of the share coordinators is missing, and not only hidden from this user.
    async fn check_share_state(&self) -> Result<(), Error> {
        match self.client.topic(SHARE_STATE_TOPIC).await {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Err(Error::Api {
                what: format!("`{SHARE_STATE_TOPIC}` does not exist"),
                error: ApiError { code: ErrorCode::COORDINATOR_NOT_AVAILABLE, message: None },
            }),
            _ => Ok(()),
        }
    }

    /// Records that a request of the probe is in flight. `cause` is reported if it gets no response.
    fn begin_request(&self, cause: String) {
        self.state.borrow_mut().in_flight =
            Some((Obstacle { cause, remedy: STALLED.to_owned() }, Instant::now()));
    }
}
