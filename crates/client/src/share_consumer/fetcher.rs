//! The fetcher task, which owns the share sessions and runs the consumer's commands in order.
//! Source: Kafka `ShareConsumeRequestManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::share_acknowledge_response::ShareAcknowledgeResponse;
use ottla_protocol::messages::share_fetch_response::ShareFetchResponse;
use ottla_protocol::types::{BrokerId, TopicPartition};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::ShareConsumerOptions;
use super::acknowledgements::{Acknowledgements, Origin};
use super::acquired::Fetched;
use super::membership::{Assignment, Member};
use super::session::{FetchLimits, Session, SessionId};
use crate::backoff::Backoff;
use crate::client::{AutoCreate, Client};
use crate::connection::Connection;
use crate::consumer::ConsumeError;
use crate::error::{ApiError, Error};

/// A command of the consumer. Each produces one [`Event`].
#[derive(Debug)]
pub(super) enum Command {
    /// Sends at most one ShareFetch, which does not wait for records beyond `deadline`.
    Fetch {
        records_max: usize,
        deadline: Instant,
    },
    Acknowledge(Acknowledgements),
}

/// The result of a [`Command`].
#[derive(Debug)]
pub(super) enum Event {
    Fetched(Fetched),
    /// The partitions whose acknowledgements failed.
    Acknowledged(Vec<(TopicPartition, Error)>),
}

/// The state of the fetcher task.
pub(super) struct Fetcher {
    client: Client,
    member: Member,
    options: ShareConsumerOptions,
    assignment: watch::Receiver<Assignment>,
    sessions: BTreeMap<BrokerId, Session>,
    /// Number of sessions opened so far, from which each gets its id.
    session_count: u64,
    /// The brokers whose last fetch failed, with the end of their backoff.
    backoffs: BTreeMap<BrokerId, (Backoff, Instant)>,
    /// The leader of the last fetch. Leaders are visited in round-robin order.
    last_leader: BrokerId,
    /// Number of consecutive fetches that acquired nothing.
    empty_fetch_count: usize,
    is_metadata_stale: bool,
    /// The earliest time of the next metadata refresh.
    refresh_not_before: Instant,
}

impl Fetcher {
    pub(super) fn new(
        client: Client,
        member: Member,
        options: ShareConsumerOptions,
        assignment: watch::Receiver<Assignment>,
    ) -> Self {
        Self {
            client,
            member,
            options,
            assignment,
            sessions: BTreeMap::new(),
            session_count: 0,
            backoffs: BTreeMap::new(),
            last_leader: BrokerId::NONE,
            empty_fetch_count: 0,
            is_metadata_stale: true,
            refresh_not_before: Instant::now(),
        }
    }

    /// Runs commands until their channel closes, and then closes the sessions.
    pub(super) async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<Command>,
        events: mpsc::UnboundedSender<Event>,
    ) {
        while let Some(command) = commands.recv().await {
            let event = match command {
                Command::Fetch { records_max, deadline } => {
                    let failed = |error: Error| Fetched { errors: vec![error.into()], ..Fetched::default() };
                    Event::Fetched(self.fetch(records_max, deadline).await.unwrap_or_else(failed))
                }
                Command::Acknowledge(pending) => Event::Acknowledged(self.acknowledge(pending).await),
            };
            if events.send(event).is_err() {
                break;
            }
        }

        for session in self.sessions.into_values() {
            session.close(&self.member).await;
        }
    }

    /// Fetches from the next leader. Errors: only those that a retry cannot resolve.
    async fn fetch(&mut self, records_max: usize, deadline: Instant) -> Result<Fetched, Error> {
        self.maybe_refresh_metadata().await?;
        let leaders = self.available_leaders()?;

        // Take the next leader in id order, or start again at the first.
        let next = leaders.iter().find(|(leader, _)| **leader > self.last_leader);
        let Some((&leader, partitions)) = next.or(leaders.first_key_value()) else {
            // No leader is available. Pause for one backoff, or until the assignment changes, so that the
            // consumer's poll does not spin.
            let retry_at = Instant::now() + self.client.options().retry_backoff;
            if let Ok(Err(_)) = timeout_at(retry_at, self.assignment.changed()).await {
                return Err(Error::Closed);
            }
            return Ok(Fetched::default());
        };
        self.last_leader = leader;

        // Waiting at one leader delays the others, so a fetch waits only after all others had no records.
        let wait = if self.empty_fetch_count >= leaders.len() - 1 {
            let share = self.options.fetch_wait_max / u32::try_from(leaders.len()).unwrap_or(u32::MAX);
            share.min(deadline.saturating_duration_since(Instant::now()))
        } else {
            Duration::ZERO
        };
        let limits = FetchLimits { records_max, bytes_max: self.options.fetch_bytes_max, wait };

        let client = self.client.clone();
        let result = client.unless_fenced(leader, pin!(self.send_fetch(leader, partitions, limits))).await;
        match result {
            Ok((session, response)) => Ok(self.on_fetch_response(leader, session, partitions, response)),
            Err(error) => {
                self.back_off(leader);
                if !error.is_transient() {
                    return Err(error);
                }
                tracing::debug!(%error, %leader, "share fetch failed; opening a new session");
                Ok(Fetched::default())
            }
        }
    }

    async fn maybe_refresh_metadata(&mut self) -> Result<(), Error> {
        if !self.is_metadata_stale || Instant::now() < self.refresh_not_before {
            return Ok(());
        }

        let topics: Vec<&str> = self.member.topics.iter().map(String::as_str).collect();
        let result = self.client.refresh(&topics, AutoCreate::Forbidden).await;
        self.is_metadata_stale = result.is_err();
        self.refresh_not_before = Instant::now() + self.client.options().retry_backoff_max;
        match result {
            Err(error) if !error.is_transient() => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the assigned partitions by leader, without the leaders that are in a backoff.
    fn available_leaders(&mut self) -> Result<BTreeMap<BrokerId, BTreeSet<Origin>>, Error> {
        let assignment = self.assignment.borrow_and_update().clone()?;
        let cluster = self.client.cluster();
        let mut leaders = BTreeMap::<BrokerId, BTreeSet<Origin>>::new();
        for id in assignment {
            let topic = cluster.topic_name(id.topic_id);
            match topic.and_then(|topic| Some((topic, cluster.leader(topic, id.partition)?))) {
                Some((topic, leader)) => {
                    let partition = TopicPartition::new(Arc::clone(topic), id.partition);
                    leaders.entry(leader.id).or_default().insert(Origin { topic_id: id.topic_id, partition });
                }
                None => self.is_metadata_stale = true,
            }
        }

        let now = Instant::now();
        leaders.retain(|leader, _| self.backoffs.get(leader).is_none_or(|(_, end)| *end <= now));
        Ok(leaders)
    }

    /// Sends a fetch in the session with `leader`, which is opened if necessary and dropped after an error.
    async fn send_fetch(
        &mut self,
        leader: BrokerId,
        partitions: &BTreeSet<Origin>,
        limits: FetchLimits,
    ) -> Result<(SessionId, ShareFetchResponse), Error> {
        // The session is out of the map during the request. It is put back only on success, so an error or a
        // cancellation drops it.
        let mut session = match self.sessions.remove(&leader) {
            Some(session) => session,
            None => {
                let cluster = self.client.cluster();
                let broker = cluster.brokers.get(&leader).ok_or(Error::UnknownBroker(leader.0))?;
                let options = self.client.options().connection.clone();
                self.session_count += 1;
                Session::new(
                    SessionId(self.session_count),
                    Connection::connect(&broker.address, options).await?,
                )
            }
        };

        let response = session.fetch(&self.member, partitions, limits).await?;
        let id = session.id;
        self.sessions.insert(leader, session);
        Ok((id, response))
    }

    /// Decodes the acquired records of `response`, and collects the errors that the application must see.
    fn on_fetch_response(
        &mut self,
        leader: BrokerId,
        session: SessionId,
        partitions: &BTreeSet<Origin>,
        response: ShareFetchResponse,
    ) -> Fetched {
        let origins = partitions
            .iter()
            .map(|origin| ((origin.topic_id.0, origin.partition.partition), origin))
            .collect_map();
        let mut fetched = Fetched::default();
        let mut has_failed = false;
        for topic in response.responses {
            for data in topic.partitions {
                let Some(&origin) = origins.get(&(topic.topic_id, data.partition_index)) else { continue };
                let Err(error) = ApiError::check(data.error_code, data.error_message.clone()) else {
                    fetched.add(session, origin, &data, &self.options);
                    continue;
                };

                has_failed = true;
                // A transient error is not reported, because a later fetch retries. After
                // `FENCED_STATE_EPOCH`, the leader loads the share partition again. `CORRUPT_MESSAGE` has a
                // retriable code, but a corrupt log stays corrupt.
                let is_transient = error.code.is_retriable() || error.code == ErrorCode::FENCED_STATE_EPOCH;
                if !is_transient || error.code == ErrorCode::CORRUPT_MESSAGE {
                    fetched
                        .errors
                        .push(ConsumeError::Partition { partition: origin.partition.clone(), error });
                }
            }
        }

        let is_empty = fetched.records.is_empty() && fetched.acknowledgements.is_empty();
        self.empty_fetch_count = if is_empty { self.empty_fetch_count.saturating_add(1) } else { 0 };

        // Back off only if the fetch has made no progress, so that one failing partition does not slow the
        // others.
        self.is_metadata_stale |= has_failed;
        if has_failed && is_empty {
            self.back_off(leader);
        } else {
            self.backoffs.remove(&leader);
        }
        fetched
    }

    /// Suspends fetches from `leader`, and schedules a metadata refresh for the end of the backoff.
    fn back_off(&mut self, leader: BrokerId) {
        let now = Instant::now();
        let (backoff, end) = self.backoffs.entry(leader).or_insert_with(|| (self.client.backoff(), now));
        *end = now + backoff.next_wait();
        self.is_metadata_stale = true;
        self.refresh_not_before = self.refresh_not_before.min(*end);
    }

    /// Sends acknowledgements, and returns the partitions for which they failed. They are not retried: a new
    /// session or a new leader does not hold the records for this member.
    async fn acknowledge(&mut self, pending: Acknowledgements) -> Vec<(TopicPartition, Error)> {
        let mut failures = Vec::new();
        for (id, partitions) in pending.0 {
            let result = match self.sessions.iter_mut().find(|(_, session)| session.id == id) {
                Some((&leader, session)) => {
                    self.client
                        .unless_fenced(leader, pin!(session.acknowledge(&self.member, &partitions)))
                        .await
                }
                None => {
                    let error = ApiError { code: ErrorCode::SHARE_SESSION_NOT_FOUND, message: None };
                    Err(Error::api("share session", error))
                }
            };

            // After a failed request, the session's epoch on the broker is unknown, so the session is
            // dropped.
            if result.is_err() {
                self.sessions.retain(|_, session| session.id != id);
            }

            for origin in partitions.into_keys() {
                let checked = result
                    .as_ref()
                    .map_err(Error::clone)
                    .and_then(|response| check_result(response, &origin));
                failures.extend(checked.err().map(|error| (origin.partition, error)));
            }
        }
        failures
    }
}

/// Returns the result that `response` has for the partition `origin`.
fn check_result(response: &ShareAcknowledgeResponse, origin: &Origin) -> Result<(), Error> {
    let topics = response.responses.iter().filter(|topic| topic.topic_id == origin.topic_id.0);
    let mut results = topics.flat_map(|topic| &topic.partitions);
    let result = results.find(|result| result.partition_index == origin.partition.partition);
    let result = result.ok_or(Error::MissingResult)?;
    ApiError::check(result.error_code, result.error_message.clone())
        .map_err(|error| Error::api(origin.partition.to_string(), error))
}
