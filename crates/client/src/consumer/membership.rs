//! Group membership with the classic protocol. A background task joins the group, receives the assignment and
//! sends heartbeats.
//!
//! ```text
//!   find coordinator -> join -> (leader: assign) -> sync -> committed offsets -> heartbeats
//!         ^               ^                                                        |
//!         |               +------ the consumer has revoked its partitions <--------+ rebalance
//!         +------------------------ the coordinator moved or is gone <-------------+
//! ```
//!
//! Rebalances are eager: all partitions are revoked before each join. Source: Kafka `AbstractCoordinator`,
//! `ConsumerCoordinator`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_protocol_assignment::{self, ConsumerProtocolAssignment};
use ottla_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::types::{BrokerId, Offset, TopicPartition};
use ottla_protocol::wire::{Reader, Writer};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, interval_at, sleep_until};

use super::assignor::{Subscriber, assign_ranges};
use crate::admin::decode_assignment;
use crate::client::{AutoCreate, Client};
use crate::error::{ApiError, Error};
use crate::producer::GroupMetadata;

/// Name of the only assignor that this client supports. All members must agree on it.
const PROTOCOL: &str = "range";
pub(super) const PROTOCOL_TYPE: &str = "consumer";
/// Version in which subscriptions and assignments are encoded. Clients of any version can read it.
const EMBEDDED_VERSION: i16 = 1;

/// Options for joining a consumer group.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group id (`group.id`).
    pub group_id: String,
    /// Enables static membership, so that a restart does not trigger a rebalance (`group.instance.id`).
    pub instance_id: Option<String>,
    /// Time without heartbeats after which the coordinator removes the member (`session.timeout.ms`, 45 s).
    pub session_timeout: Duration,
    /// Time between heartbeats (`heartbeat.interval.ms`, 3 s).
    pub heartbeat_interval: Duration,
    /// Maximum time between polls, which is also the rebalance timeout (`max.poll.interval.ms`, 5 min).
    pub rebalance_timeout: Duration,
    /// The auto-commit interval (`auto.commit.interval.ms`, 5 s). If `None`, the application must call
    /// [`Consumer::commit`](super::Consumer::commit).
    pub auto_commit: Option<Duration>,
}

impl GroupOptions {
    /// Returns options for `group_id` with the defaults of Kafka's Java consumer.
    pub fn new(group_id: impl Into<String>) -> Self {
        Self {
            group_id: group_id.into(),
            instance_id: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            rebalance_timeout: Duration::from_secs(300),
            auto_commit: Some(Duration::from_secs(5)),
        }
    }
}

pub(super) type Positions = BTreeMap<TopicPartition, Offset>;

/// An event from the membership task to the consumer.
#[derive(Debug)]
pub(super) enum GroupEvent {
    /// The member's assignment in a new generation, with the committed offset of each partition.
    Assigned(GroupMetadata, Vec<(TopicPartition, Option<Offset>)>),
    /// All partitions must be revoked. The consumer replies with the positions to commit before rejoining.
    Revoke(oneshot::Sender<Positions>),
    /// All partitions are lost, because the member was removed from the group. Their offsets can no longer be
    /// committed.
    Lost,
    /// The membership failed with a fatal error.
    Failed(Error),
}

/// A command from the consumer to the membership task.
#[derive(Debug)]
pub(super) enum GroupCommand {
    /// Commits positions. Fails if `generation_id` is stale, because another member may own the partitions by
    /// now.
    Commit { generation_id: i32, positions: Positions, reply: oneshot::Sender<Result<(), Error>> },
    /// Commits positions, leaves the group and stops the task.
    Leave { generation_id: i32, positions: Positions },
}

/// The state of the background task that keeps a consumer in its group.
pub(super) struct Membership {
    client: Client,
    options: GroupOptions,
    topics: Vec<String>,
    commands: mpsc::Receiver<GroupCommand>,
    events: mpsc::Sender<GroupEvent>,
    /// Time of the application's latest poll.
    last_poll: watch::Receiver<Instant>,
    /// The cached coordinator, or `None` if it must be looked up again.
    coordinator: Option<BrokerId>,
    /// The id that the coordinator has assigned. It is empty before the first join, and after a removal.
    member_id: String,
    /// The generation of the latest join, or -1 while the member has none.
    generation_id: i32,
    /// The metadata that the assignment is based on, if this member is the group leader.
    snapshot: Option<AssignmentSnapshot>,
}

/// The topics that the group subscribes to, and the partition counts of those that existed at assignment
/// time.
struct AssignmentSnapshot {
    topics: Vec<String>,
    counts: PartitionCounts,
}

type PartitionCounts = BTreeMap<Arc<str>, i32>;

/// Interval at which the group leader checks for changed partition counts.
const METADATA_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of the same check while a subscribed topic does not exist.
const MISSING_TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time to retry the final commit before a rebalance or before leaving the group.
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason that the member's current generation ended.
enum Interruption {
    /// The group is rebalancing.
    Rebalance,
    /// The coordinator does not recognize the member id or generation.
    UnknownMember,
    /// The consumer is leaving the group or was dropped.
    Leave(Positions),
    /// The application exceeded `max.poll.interval.ms`, so other members should take over its partitions.
    PollTimeout,
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        match error.code() {
            Some(ErrorCode::REBALANCE_IN_PROGRESS) => Self::Rebalance,
            Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => Self::UnknownMember,
            _ => Self::Failed(error),
        }
    }
}

impl Membership {
    pub(super) fn new(
        client: Client,
        options: GroupOptions,
        topics: Vec<String>,
        commands: mpsc::Receiver<GroupCommand>,
        events: mpsc::Sender<GroupEvent>,
        last_poll: watch::Receiver<Instant>,
    ) -> Self {
        let member_id = String::new();
        Self {
            client,
            options,
            topics,
            commands,
            events,
            last_poll,
            coordinator: None,
            member_id,
            generation_id: -1,
            snapshot: None,
        }
    }

    /// Runs until the consumer leaves or a fatal error occurs.
    pub(super) async fn run(mut self) {
        let positions = self.run_generations().await;
        self.leave(&positions).await;
        self.client.close().await;
    }

    /// Runs one generation after another until the consumer leaves or is dropped. Returns the positions to
    /// commit.
    async fn run_generations(&mut self) -> Positions {
        let mut backoff = self.client.backoff();
        loop {
            let Err(interruption) = self.run_generation().await else { continue };
            let is_consumer_alive = match interruption {
                Interruption::Leave(positions) => return positions,
                Interruption::Rebalance => {
                    backoff = self.client.backoff();
                    let positions = self.revoke().await;

                    // If the commit fails, the records since the last commit are consumed again, as after a
                    // crash.
                    let _ = self.commit(&positions.clone().unwrap_or_default(), FINAL_COMMIT_TIMEOUT).await;
                    positions.is_some()
                }
                Interruption::PollTimeout => {
                    self.leave(&Positions::new()).await;
                    self.reset_generation();

                    // Join again only after the next poll. A stalled application would otherwise get
                    // partitions again.
                    self.events.send(GroupEvent::Lost).await.is_ok() && self.last_poll.changed().await.is_ok()
                }
                Interruption::UnknownMember => {
                    self.reset_generation();
                    self.events.send(GroupEvent::Lost).await.is_ok()
                }
                Interruption::Failed(error) if error.is_transient() => {
                    tracing::debug!(%error, group = self.options.group_id, "membership failed; rejoining");
                    self.coordinator = None;
                    let is_consumer_alive = self.events.send(GroupEvent::Lost).await.is_ok();
                    tokio::time::sleep(backoff.next_wait()).await;
                    is_consumer_alive
                }
                Interruption::Failed(error) => {
                    let _ = self.events.send(GroupEvent::Failed(error)).await;
                    false
                }
            };

            if !is_consumer_alive {
                return Positions::new();
            }
        }
    }

    fn reset_generation(&mut self) {
        self.member_id.clear();
        self.generation_id = -1;
    }

    /// Joins the group and stays in that generation until it is interrupted.
    async fn run_generation(&mut self) -> Result<(), Interruption> {
        let events = self.events.clone();
        let assigned = tokio::select! {
            assigned = self.join_and_sync() => assigned?,
            // The consumer is gone, so do not wait for the other members to join.
            () = events.closed() => {
                // Use new connections, because requests queued after the JoinGroup would block on it.
                self.client = self.client.with_own_connections();
                return Err(Interruption::Leave(Positions::new()));
            }
        };

        let metadata = GroupMetadata {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            instance_id: self.options.instance_id.clone(),
        };
        if self.events.send(GroupEvent::Assigned(metadata, assigned)).await.is_err() {
            return Err(Interruption::Leave(Positions::new()));
        }
        self.run_stable().await
    }

    /// Joins and syncs. Returns the assigned partitions with their committed offsets.
    async fn join_and_sync(&mut self) -> Result<Vec<(TopicPartition, Option<Offset>)>, Error> {
        let joined = self.join().await?;
        let assigned = self.sync(&joined).await?;

        let committed = self.client.admin().list_stable_group_offsets(&self.options.group_id).await?;
        let at = |partition: TopicPartition| {
            let offset = committed.get(&partition).map(|committed| committed.offset);
            (partition, offset)
        };
        Ok(assigned.into_iter().map(at).collect())
    }

    /// Makes the consumer revoke its partitions, sending heartbeats while it waits. Returns the positions to
    /// commit, or `None` if the consumer is gone.
    async fn revoke(&mut self) -> Option<Positions> {
        let (reply, mut positions) = oneshot::channel();
        self.events.send(GroupEvent::Revoke(reply)).await.ok()?;

        let deadline = Instant::now() + self.options.rebalance_timeout;
        let mut heartbeats = tokio::time::interval(self.options.heartbeat_interval);
        while Instant::now() < deadline {
            tokio::select! {
                // The consumer drops the sender without replying if, for example, it is leaving the group.
                positions = &mut positions => return Some(positions.unwrap_or_default()),
                // Ignore the result, because it only reports the rebalance that is already known.
                _ = heartbeats.tick() => drop(self.heartbeat().await),
            }
        }

        // The application has not polled within the rebalance timeout, so there are no positions to commit.
        Some(Positions::new())
    }

    /// Sends heartbeats and handles commands while the group is stable.
    async fn run_stable(&mut self) -> Result<(), Interruption> {
        let period = self.options.heartbeat_interval;
        let mut heartbeats = interval_at(Instant::now() + period, period);
        let mut last_heartbeat = Instant::now();
        let mut check_at = self.next_metadata_check();

        loop {
            tokio::select! {
                () = sleep_until(check_at.unwrap_or_else(Instant::now)), if check_at.is_some() => {
                    if self.partition_counts_changed().await {
                        return Err(Interruption::Rebalance);
                    }
                    check_at = self.next_metadata_check();
                }
                _ = heartbeats.tick() => {
                    if self.last_poll.borrow_and_update().elapsed() > self.options.rebalance_timeout {
                        return Err(Interruption::PollTimeout);
                    }
                    match self.heartbeat().await {
                        Ok(()) => last_heartbeat = Instant::now(),
                        // An unreachable coordinator may come back before the session times out.
                        Err(error)
                            if error.is_retriable() && last_heartbeat.elapsed() < self.options.session_timeout =>
                        {
                            tracing::debug!(%error, group = self.options.group_id, "heartbeat failed");
                            self.coordinator = None;
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                command = self.commands.recv() => match command {
                    Some(GroupCommand::Commit { generation_id, positions, reply }) => {
                        let result = match self.check_generation(generation_id) {
                            Ok(()) => self.commit(&positions, self.options.session_timeout / 3).await,
                            Err(error) => {
                                let _ = reply.send(Err(error));
                                continue;
                            }
                        };

                        // A commit's error may also show that the generation has ended.
                        let interruption = result.as_ref().err().cloned().map(Interruption::from);
                        // Auto-commits drop the receiver.
                        let _ = reply.send(result);
                        if let Some(interruption @ (Interruption::Rebalance | Interruption::UnknownMember)) =
                            interruption
                        {
                            return Err(interruption);
                        }
                    }
                    Some(GroupCommand::Leave { generation_id, positions }) => {
                        let is_current = self.check_generation(generation_id).is_ok();
                        let positions = if is_current { positions } else { Positions::new() };
                        return Err(Interruption::Leave(positions));
                    }
                    None => return Err(Interruption::Leave(Positions::new())),
                },
            }
        }
    }

    /// Joins the group, and stores the member id and the generation.
    async fn join(&mut self) -> Result<JoinGroupResponse, Error> {
        let subscription = ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let millis = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        loop {
            let request = JoinGroupRequest {
                group_id: self.options.group_id.clone(),
                session_timeout_ms: millis(self.options.session_timeout),
                rebalance_timeout_ms: millis(self.options.rebalance_timeout),
                member_id: self.member_id.clone(),
                group_instance_id: self.options.instance_id.clone(),
                protocol_type: PROTOCOL_TYPE.to_owned(),
                protocols: vec![JoinGroupRequestProtocol {
                    name: PROTOCOL.to_owned(),
                    metadata: embed(&subscription),
                }],
                reason: None,
            };

            // The coordinator responds once every member has joined or the rebalance timeout expires.
            let response = self.send_to_coordinator(&request, self.options.rebalance_timeout).await?;
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => {
                    self.member_id.clone_from(&response.member_id);
                    self.generation_id = response.generation_id;
                    return Ok(response);
                }

                // The coordinator rejects a new member's first request, and returns the id with which to
                // repeat it.
                ErrorCode::MEMBER_ID_REQUIRED => self.member_id = response.member_id,
                code => return Err(self.error("join", code.0)),
            }
        }
    }

    /// Sends the group's assignment if this member is the leader, and returns the member's own partitions.
    async fn sync(&mut self, joined: &JoinGroupResponse) -> Result<Vec<TopicPartition>, Error> {
        let is_leader = joined.leader == joined.member_id && !joined.skip_assignment;
        self.snapshot = None;

        let request = SyncGroupRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(PROTOCOL.to_owned()),
            assignments: if is_leader { self.assign(joined).await? } else { Vec::new() },
        };

        let response = self.send_to_coordinator(&request, self.options.rebalance_timeout).await?;
        if response.error_code != 0 {
            return Err(self.error("sync", response.error_code));
        }
        decode_assignment(&response.assignment).ok_or(Error::MissingResult)
    }

    /// Computes the group's assignment. Only the group leader does this.
    async fn assign(&mut self, joined: &JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>, Error> {
        let mut subscribers = Vec::new();
        for member in &joined.members {
            subscribers.push(Subscriber {
                member_id: member.member_id.clone(),
                instance_id: member.group_instance_id.clone(),
                topics: subscribed_topics(&member.metadata).unwrap_or_default(),
            });
        }

        let topics: BTreeSet<&str> =
            subscribers.iter().flat_map(|subscriber| &subscriber.topics).map(String::as_str).collect_set();
        let names: Vec<&str> = topics.into_iter().collect();
        let counts = self.partition_counts(&names, AutoCreate::Allowed).await?;

        let assignments = assign_ranges(&subscribers, &counts);
        self.snapshot =
            Some(AssignmentSnapshot { topics: names.into_iter().map(str::to_owned).collect(), counts });
        let embedded = assignments.into_iter().map(|(member_id, partitions)| SyncGroupRequestAssignment {
            member_id,
            assignment: embed(&assignment(&partitions)),
        });
        Ok(embedded.collect())
    }

    async fn partition_counts(
        &self,
        topics: &[&str],
        auto_create: AutoCreate,
    ) -> Result<PartitionCounts, Error> {
        let cluster = self.client.refresh(topics, auto_create).await?;
        let topics = topics.iter().filter_map(|&name| cluster.topics.get(name));
        Ok(topics.map(|topic| (Arc::clone(&topic.name), topic.partition_count())).collect_map())
    }

    /// Returns the time of the next partition count check, if this member is the group leader. Source: Kafka
    /// `ConsumerCoordinator.rejoinNeededOrPending`.
    fn next_metadata_check(&self) -> Option<Instant> {
        let snapshot = self.snapshot.as_ref()?;
        let is_complete = snapshot.topics.len() == snapshot.counts.len();
        Some(
            Instant::now() + if is_complete { METADATA_CHECK_INTERVAL } else { MISSING_TOPIC_CHECK_INTERVAL },
        )
    }

    /// Returns `true` if the partition counts changed since the assignment. Only a rebalance assigns new
    /// partitions.
    async fn partition_counts_changed(&self) -> bool {
        let Some(snapshot) = &self.snapshot else { return false };
        let topics: Vec<&str> = snapshot.topics.iter().map(String::as_str).collect();
        let counts = self.partition_counts(&topics, AutoCreate::Forbidden).await;
        counts.is_ok_and(|counts| counts != snapshot.counts)
    }

    async fn heartbeat(&mut self) -> Result<(), Error> {
        let request = HeartbeatRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.instance_id.clone(),
        };
        let response = self.send_to_coordinator(&request, Duration::ZERO).await?;
        if response.error_code == 0 {
            Ok(())
        } else {
            Err(self.error("send a heartbeat to", response.error_code))
        }
    }

    /// Checks that a command of the consumer is from the current generation. Errors: `ILLEGAL_GENERATION`.
    fn check_generation(&mut self, generation_id: i32) -> Result<(), Error> {
        if generation_id == self.generation_id {
            return Ok(());
        }
        Err(self.error("commit to", ErrorCode::ILLEGAL_GENERATION.0))
    }

    /// Commits `positions`, retrying transient errors such as a coordinator move for up to `timeout`.
    async fn commit(&mut self, positions: &Positions, timeout: Duration) -> Result<(), Error> {
        if positions.is_empty() {
            return Ok(());
        }
        let mut backoff = self.client.backoff();
        let deadline = Instant::now() + timeout;
        loop {
            match self.commit_once(positions).await {
                Err(error) if error.is_transient() && Instant::now() < deadline => {
                    tracing::debug!(%error, group = self.options.group_id, "offset commit failed; retrying");
                    tokio::time::sleep(backoff.next_wait()).await;
                }
                result => return result,
            }
        }
    }

    async fn commit_once(&mut self, positions: &Positions) -> Result<(), Error> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for (partition, offset) in positions {
            topics.entry(&partition.topic).or_default().push(OffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: offset.0,
                committed_metadata: Some(String::new()),
                ..Default::default()
            });
        }

        let topic = |(name, partitions): (&str, Vec<OffsetCommitRequestPartition>)| {
            OffsetCommitRequestTopic { name: name.to_owned(), partitions, ..Default::default() }
        };
        let request = OffsetCommitRequest {
            group_id: self.options.group_id.clone(),
            generation_id_or_member_epoch: self.generation_id,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };

        let response = self.send_to_coordinator(&request, Duration::ZERO).await?;
        let codes =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code);
        match codes.into_iter().find(|&code| code != 0) {
            None => Ok(()),
            Some(code) => Err(self.error("commit to", code)),
        }
    }

    async fn leave(&mut self, positions: &Positions) {
        // Errors are ignored: the coordinator removes the member when its session times out at the latest.
        let _ = self.commit(positions, FINAL_COMMIT_TIMEOUT).await;

        // Static members do not send LeaveGroup, so that they keep their partitions across a restart.
        if self.options.instance_id.is_some() || self.member_id.is_empty() {
            return;
        }

        let request = LeaveGroupRequest {
            group_id: self.options.group_id.clone(),
            member_id: self.member_id.clone(),
            members: vec![MemberIdentity { member_id: self.member_id.clone(), ..Default::default() }],
        };
        let _ = self.send_to_coordinator(&request, Duration::ZERO).await;
    }

    /// Sends `request` to the group coordinator, with the request timeout extended by `extra_timeout`.
    async fn send_to_coordinator<R: Request>(
        &mut self,
        request: &R,
        extra_timeout: Duration,
    ) -> Result<R::Response, Error> {
        let coordinator = match self.coordinator {
            Some(coordinator) => coordinator,
            None => self.client.group_coordinator(&self.options.group_id).await?,
        };
        self.coordinator = Some(coordinator);

        let exchange = async {
            let connection = self.client.connection(coordinator).await?;
            // OffsetCommit version 10 identifies topics only by id.
            let version = connection.versions().pick_within::<R>(i16::MIN, 9)?;
            let timeout = connection.options().request_timeout + extra_timeout;
            Ok(connection.enqueue(request, version, timeout).await?.response().await?)
        };

        let result = self.client.unless_fenced(coordinator, pin!(exchange)).await;

        // The coordinator may have moved, so the next request looks it up again.
        if result.is_err() {
            self.coordinator = None;
        }
        result
    }

    /// Returns the error for the coordinator's error `code`, and forgets the coordinator if `code` shows that
    /// it has moved or is unavailable.
    fn error(&mut self, what: &str, code: i16) -> Error {
        let code = ErrorCode(code);
        if matches!(code, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE) {
            self.coordinator = None;
        }
        let what = format!("{what} group `{}`", self.options.group_id);
        Error::api(what, ApiError { code, message: None })
    }
}

/// Encodes a consumer protocol message for embedding in a group request: a version followed by the message.
pub(super) fn embed<M: Message>(message: &M) -> Bytes {
    let mut writer = Writer::new();
    writer.i16(EMBEDDED_VERSION);
    message.encode(&mut writer, EMBEDDED_VERSION);
    writer.into_vec().into()
}

fn subscribed_topics(metadata: &Bytes) -> Option<Vec<String>> {
    let mut reader = Reader::new(metadata);
    let version = reader.i16().ok()?.min(*ConsumerProtocolSubscription::VERSIONS.end());
    Some(ConsumerProtocolSubscription::decode(&mut reader, version).ok()?.topics)
}

fn assignment(partitions: &[TopicPartition]) -> ConsumerProtocolAssignment {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topic = |(topic, partitions): (&str, Vec<i32>)| consumer_protocol_assignment::TopicPartition {
        topic: topic.to_owned(),
        partitions,
    };
    ConsumerProtocolAssignment {
        assigned_partitions: topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}
