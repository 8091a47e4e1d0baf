//! The data plane: a shard owns the logs of its partitions, what waits for them, and the coordinators on them.
//!
//! ```text
//! frame ─► request ─► api/… ─► partition ─► log           answered at once, or
//!                        └──► node (control plane)         answered later by an effect:
//!                        └──► purgatory (sync, data, time) ShardEffect::Respond
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::GroupCoordinator;
use ottla_coordinator::share_state::ShareStateCoordinator;
use ottla_coordinator::transaction::TransactionCoordinator;
use ottla_metadata::config::{BrokerConfig, StaticConfigError};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Response;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::time::{ClockWatch, Monotonic, Now};
use ottla_protocol::types::{BrokerId, PartitionId, ProducerId, Uuid};
use ottla_storage::io::{Disk, StorageError};
use rustc_hash::FxHashMap;

use crate::api;
use crate::api::produce::ValidationQueue;
use crate::api::request_memory::{self, RequestMemory};
use crate::api::verification::HeldWrites;
use crate::budget::BrokerBudgets;
use crate::config::internal_topics;
use crate::config::source::SettingsSource;
use crate::coordinator_host::{GroupHost, ShareStateHost, TransactionHost};
use crate::fetch_session::FetchSessions;
use crate::fetcher::Fetcher;
use crate::kraft_level::KRaftLevel;
use crate::log_throttle::LogThrottle;
use crate::message::{NodeMessage, NodeRequest, NodeResponse, PartitionCheckpoint, ProducerIdBlock};
use crate::partition::Partition;
use crate::peer::{PeerRequest, PeerResponse};
use crate::producer_ids::ProducerIds;
use crate::purgatory::{ParkedId, Purgatory};
use crate::request::connection::ConnectionState;
use crate::request::response::{self, Answer, ResponseSink};
use crate::request::{ConnectionId, RequestContext, RequestId, RequestOrigin, ShardId};
use crate::shard::job::{Job, JobDone, Removals};
use crate::shard::log_dirs::LogDirs;
use crate::share::ShareHost;
use crate::share::persister::{self, Call};
use crate::share::reading::{self, Reading};
use crate::share::sessions::ShareSessions;
use cleaning::LogCleaner;
use creations::{Creation, CreationFailures};
use following::FetcherKey;
use leading::IsrChanges;
use moves::ReplicaMoves;
use own::{Asked, OwnAnswer};

mod cleaning;
mod configs;
mod creations;
mod flush_policy;
mod following;
pub mod job;
mod leading;
pub mod log_dirs;
mod moves;
mod own;
mod peers;
mod producer_limit;
mod publish;
mod recovering;
mod remote;
mod report;
mod resigning;
mod room;
mod standing;
mod tiered;
mod turns;

pub(crate) use moves::CopyState;
pub(crate) use own::OwnRequest;
pub(crate) use peers::Peer;
pub use peers::PeerMessage;
pub(crate) use remote::PeerPurpose;
pub use standing::ReplicaStanding;

/// A fact for a shard. Requests come by [`Shard::request`].
#[derive(Debug)]
pub enum ShardInput {
    /// The cluster's state has changed.
    Publish {
        /// The new state.
        image: Arc<MetadataImage>,
        /// How it differs from the one before.
        changes: Arc<MetadataChanges>,
    },
    /// The control plane has answered a request.
    NodeResponse(NodeResponse),
    /// Producer ids to hand out, or the error of having none.
    ProducerIds(Result<ProducerIdBlock, ErrorCode>),
    /// What a [`ShardEffect::Run`] came to.
    JobDone(JobDone),
    /// What a [`ShardEffect::SendToPeer`] came to.
    PeerResponse(PeerResponse),
    /// The control plane found that a log directory has failed: its replicas are offline.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// A job in a log directory has been running for too long, or no longer is. The host repeats this input
    /// for as long as the directory is stalled.
    LogDirStalled {
        /// Index in `log.dirs`.
        log_dir: usize,
        /// `false` if the directory has recovered.
        is_stalled: bool,
    },
    /// The time at which the broker's session with the controller expires, unless it is renewed.
    SessionExpiresAt(Monotonic),
    /// Another shard of this broker says something.
    FromShard(PeerMessage),
    /// A client has shut down its sending side. It may be gone, or still wait for its responses. The host
    /// repeats this input after it has started further requests of the connection.
    ConnectionHalfClosed(ConnectionId),
    /// A connection is gone: nobody waits for its responses.
    ConnectionClosed(ConnectionId),
    /// The time that [`Shard::poll_deadline`] gave has come.
    Tick,
    /// Sync and close every log, and report.
    Stop,
}

/// Something that the host must do for a shard, in the order given.
pub enum ShardEffect {
    /// Send the response of an earlier request; an empty one if the request has none (a Produce with acks=0).
    Respond {
        /// The request.
        request: RequestId,
        /// Its response.
        response: ResponseSink,
    },
    /// Close a connection whose request cannot be answered.
    Close(ConnectionId),
    /// Tell the control plane.
    ToNode(NodeMessage),
    /// Hand this to another shard as [`ShardInput::FromShard`], after everything that was handed to it before.
    ToShard {
        /// The receiver.
        shard: ShardId,
        /// What to tell it.
        message: PeerMessage,
    },
    /// Work that waits for the disk: run it on another thread, and bring what it came to as [`ShardInput::JobDone`].
    Run(Job),
    /// Send a request to another node, and bring what it came to as [`ShardInput::PeerResponse`].
    SendToPeer(PeerRequest),
    /// Every log is closed: the shard takes no further input.
    Stopped,
}

/// What of the broker never changes while it runs.
#[derive(Clone, Debug)]
pub struct Identity {
    /// `cluster.id`.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: BrokerId,
    /// Level of `kraft.version`, which the metadata image does not have.
    pub kraft_version: KRaftLevel,
}

/// What a shard is made of.
pub struct ShardSetup {
    /// Which shard it is.
    pub id: ShardId,
    /// How many shards the broker has.
    pub shard_count: u16,
    /// The broker.
    pub identity: Identity,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The log directories, with the replicas found in them.
    pub log_dirs: LogDirs,
    /// Where configuration comes from.
    pub settings: SettingsSource,
    /// The first image.
    pub image: Arc<MetadataImage>,
    /// Resource budgets, shared with the other shards of the broker.
    pub budgets: BrokerBudgets,
    /// Where random ids come from.
    pub seed: u64,
}

/// What waits in the purgatory.
pub(crate) enum Waiting {
    /// A Produce, for its batches to be as durable as it asked.
    Produce(Box<api::produce::Parked>),
    /// A Fetch, for enough bytes.
    Fetch(Box<api::fetch::Parked>),
    /// A ListOffsets, for searches by timestamp.
    ListOffsets(Box<api::list_offsets::Parked>),
    /// A DeleteRecords, for followers to delete, too.
    DeleteRecords(Box<api::delete_records::Parked>),
    /// An InitProducerId, for a block of ids.
    ProducerId(Box<RequestOrigin>),
    /// A request whose partitions several shards have, for their answers.
    Scattered(Box<api::scatter::Scattered>),
    /// A Fetch that waits on another shard, for news of partitions here.
    Watch(api::fetch::Watch),
    /// A WriteTxnMarkers, for its markers to be durable.
    Markers(Box<api::transactions::markers::Parked>),
    /// Writes of a producer, for its transaction coordinator to be asked again.
    Verification(ProducerId),
    /// A ShareFetch or ShareAcknowledge, for partitions.
    Share(Box<api::share::fetch::Parked>),
    /// A ShareFetch that finds no room, for its time to be up.
    ShareTurnedAway(Box<api::share::fetch::TurnedAway>),
    /// Reads for a share group, for the disk.
    ShareRead(Box<Reading>),
    /// A call to share coordinators, to be made again.
    ShareCall(Box<Call>),
    /// A DescribeShareGroupOffsets, for coordinators.
    ShareOffsets(Box<api::share::offsets::Parked>),
}

/// One data-plane shard.
pub struct Shard {
    pub(crate) id: ShardId,
    pub(crate) shard_count: u16,
    pub(crate) identity: Identity,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log_dirs: LogDirs,
    pub(crate) source: SettingsSource,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) partitions: FxHashMap<PartitionId, Partition>,
    /// What is known of the room in each log directory.
    rooms: Vec<room::Room>,
    pub(crate) purgatory: Purgatory<Waiting>,
    pub(crate) request_memory: RequestMemory,
    pub(crate) rejection_log: LogThrottle,
    /// Names of the most recently deleted topics, oldest first.
    pub(crate) deleted_topic_names: VecDeque<Arc<str>>,
    pub(crate) validation_queue: ValidationQueue,
    producer_entries: producer_limit::ProducerEntries,
    pub(crate) sessions: FetchSessions,
    pub(crate) api_versions: api::api_versions::KnownAnswers,
    pub(crate) groups: GroupHost,
    pub(crate) transactions: TransactionHost,
    pub(crate) share_states: ShareStateHost,
    pub(crate) share: ShareHost,
    /// Transactional writes that wait to be verified.
    pub(crate) held_writes: HeldWrites,
    /// What this shard has asked on its own account, by the sequence number of the asking.
    asked: BTreeMap<u64, Asked>,
    /// Answers to it that wait for their turn.
    own_answers: VecDeque<OwnAnswer>,
    pub(crate) producer_ids: ProducerIds,
    /// Partitions that want a sync, or have moved their high watermark, in this round.
    pub(crate) touched: Vec<PartitionId>,
    sync_turns: turns::SyncTurns,
    /// Partitions whose log has yet to be opened.
    pub(crate) unopened: VecDeque<PartitionId>,
    /// There may be logs that were left behind by a crash and have not been opened since.
    is_recovering: bool,
    /// Topics whose creation the control plane has been asked for, by the sequence number of the asking.
    creating: BTreeMap<u64, Creation>,
    /// Connections through which other brokers tell this node's controller that they live.
    heartbeat_connections: BTreeSet<ConnectionId>,
    /// What became of those that did not come to be.
    pub(crate) creation_failures: CreationFailures,
    /// Requests that wait for others' answers to what this shard asked, by the sequence number of the asking.
    pub(crate) asking: BTreeMap<u64, ParkedId>,
    next_sequence: u64,
    /// What other brokers have been asked, by the id of the request.
    asked_peers: BTreeMap<u64, PeerPurpose>,
    /// Of that, what could not be asked.
    unasked_peers: Vec<u64>,
    /// Who fetches the partitions that are led elsewhere.
    fetchers: BTreeMap<FetcherKey, Fetcher>,
    isr_changes: IsrChanges,
    pub(crate) budgets: BrokerBudgets,
    next_checkpoint: Monotonic,
    deleted_logs: publish::DeletedLogs,
    /// Partitions whose directory or recovery was reported to the controller and is not in the metadata yet.
    unconfirmed: BTreeSet<PartitionId>,
    next_retention: Monotonic,
    /// Both clocks when retention was last due.
    retention_clock: ClockWatch,
    /// The [`Partition::flush_deadline`] of every partition that has one.
    flush_deadlines: BTreeSet<(Monotonic, PartitionId)>,
    cleaner: LogCleaner,
    /// Replicas on their way into another log directory.
    moves: ReplicaMoves,
    /// Files that go when readers have had time to let go of them.
    removals: Removals,
    random: u64,
    stopping: bool,
    /// See [`Self::beyond_log_end_error`]. Never, while this broker is the only node of its cluster.
    session_expires_at: Monotonic,
    /// Where the logs stood when the shard stopped.
    last_report: Vec<PartitionCheckpoint>,
    has_stopped: bool,
    /// Directories whose logs are being closed.
    closing: usize,
    is_close_clean: bool,
    pub(crate) effects: VecDeque<ShardEffect>,
}

/// Most topics that the control plane is asked for at once on behalf of clients that missed them.
const CREATIONS_MAX: usize = 100;
/// Maximum time that a Fetch waits for records after its client has half-closed the connection.
const HALF_CLOSED_WAIT: Duration = Duration::from_secs(2);
/// Time for opening logs in the background, per step.
const OPEN_SLICE: usize = 16;

impl Shard {
    /// A shard that serves the partitions of `setup.image`. Logs that need recovery are recovered here; others are
    /// opened as they are needed.
    ///
    /// Errors: configs that contradict each other.
    pub fn new(setup: ShardSetup, now: Now) -> Result<Self, StaticConfigError> {
        let config = Arc::new(setup.settings.broker_at_start(&setup.image)?);
        let slots = usize::try_from(config.network.fetch_session_cache_slots).unwrap_or(0);
        let session_bytes_max = setup.budgets.process_memory.for_sessions(&config);
        let mut shard = Self {
            id: setup.id,
            shard_count: setup.shard_count.max(1),
            identity: setup.identity,
            disk: setup.disk,
            log_dirs: setup.log_dirs,
            source: setup.settings,
            partitions: FxHashMap::default(),
            rooms: Vec::new(),
            purgatory: Purgatory::default(),
            request_memory: RequestMemory::default(),
            rejection_log: LogThrottle::default(),
            deleted_topic_names: VecDeque::new(),
            validation_queue: ValidationQueue::default(),
            producer_entries: producer_limit::ProducerEntries::new(&setup.budgets),
            sessions: FetchSessions::new(slots, session_bytes_max, &setup.budgets, setup.seed),
            api_versions: api::api_versions::KnownAnswers::default(),
            groups: GroupHost::new(setup.seed),
            transactions: TransactionHost::new(),
            share_states: ShareStateHost::new(),
            share: ShareHost::new(ShareSessions::new(session_bytes_max, &setup.budgets)),
            held_writes: HeldWrites::default(),
            asked: BTreeMap::new(),
            own_answers: VecDeque::new(),
            producer_ids: ProducerIds::default(),
            touched: Vec::new(),
            sync_turns: turns::SyncTurns::default(),
            unopened: VecDeque::new(),
            is_recovering: false,
            creating: BTreeMap::new(),
            heartbeat_connections: BTreeSet::new(),
            creation_failures: CreationFailures::default(),
            asking: BTreeMap::new(),
            next_sequence: 0,
            asked_peers: BTreeMap::new(),
            unasked_peers: Vec::new(),
            fetchers: BTreeMap::new(),
            isr_changes: IsrChanges::new(),
            budgets: setup.budgets,
            next_checkpoint: now.mono + checkpoint_interval(&config),
            deleted_logs: publish::DeletedLogs::default(),
            unconfirmed: BTreeSet::new(),
            next_retention: now.mono + millis(config.log_manager.initial_task_delay_ms),
            retention_clock: ClockWatch::new(now),
            flush_deadlines: BTreeSet::new(),
            cleaner: LogCleaner::new(now.mono, &config.log_manager),
            moves: ReplicaMoves::default(),
            removals: Removals::default(),
            random: setup.seed,
            stopping: false,
            session_expires_at: Monotonic::NEVER,
            last_report: Vec::new(),
            has_stopped: false,
            closing: 0,
            is_close_clean: true,
            effects: VecDeque::new(),
            config,
            image: Arc::new(MetadataImage::default()),
        };
        shard.adopt(setup.image, now);
        shard.effects.push_back(ShardEffect::ToNode(NodeMessage::ShardReady { shard: shard.id }));
        if !shard.transactions.host.is_empty() {
            api::init_producer_id::ask(&mut shard);
        }
        Ok(shard)
    }

    /// Takes one request frame, without its size field, once its [`RequestClass`](crate::request::ordering::RequestClass)
    /// allows it to start. Call [`end_round`](Self::end_round) after the last of a run.
    pub fn request(
        &mut self,
        connection: &mut ConnectionState,
        request: RequestId,
        frame: &[u8],
        sink: &mut ResponseSink,
        now: Now,
    ) -> Answer {
        api::dispatch(self, connection, request, frame, sink, now)
    }

    /// Takes a fact.
    pub fn handle(&mut self, input: ShardInput, now: Now) {
        match input {
            ShardInput::Publish { image, changes } => self.publish(image, &changes, now),
            ShardInput::NodeResponse(answer) => self.node_answered(answer, now),
            ShardInput::ProducerIds(block) => self.take_producer_ids(block),
            ShardInput::JobDone(done) => self.job_done(done, now),
            ShardInput::PeerResponse(response) => self.peer_answered(&response, now),
            ShardInput::LogDirFailed { log_dir } => {
                if let Some(at) = self.log_dirs.at(log_dir) {
                    self.lose_directory(at, now);
                }
            }
            ShardInput::LogDirStalled { log_dir, is_stalled } => {
                if let Some(at) = self.log_dirs.at(log_dir) {
                    self.set_stalled(at, is_stalled, now);
                }
            }
            ShardInput::SessionExpiresAt(time) => self.session_expires_at = time,
            ShardInput::FromShard(message) => self.told(message, now),
            ShardInput::ConnectionHalfClosed(connection) => {
                self.shorten_long_polls(connection, now);
                // Brokers never half-close a connection, and failover must not wait for their last request.
                self.broker_disconnected(connection, now);
            }
            ShardInput::ConnectionClosed(connection) => {
                self.purgatory.forget(connection);
                self.request_memory.disconnected(connection);
                self.broker_disconnected(connection, now);
                for member in self.share.sessions.disconnected(connection) {
                    self.end_share_session(&member);
                }
                self.run_coordinators(now);
            }
            ShardInput::Tick => self.tick(now),
            ShardInput::Stop => self.stop(now),
        }
    }

    /// Limits how long the fetches of a half-closed connection wait for records.
    fn shorten_long_polls(&mut self, connection: ConnectionId, now: Now) {
        for waiter in self.purgatory.ids_of(connection) {
            match self.purgatory.get_mut(waiter) {
                Some(Waiting::Fetch(_)) => {
                    api::fetch::limit_wait(self, waiter, now.mono + HALF_CLOSED_WAIT, now)
                }
                // A member that is gone must not acquire the records that arrive later.
                Some(Waiting::Share(_)) => api::share::fetch::end_wait(self, waiter, now),
                Some(Waiting::ShareTurnedAway(_)) => self.expire(waiter, now),
                _ => {}
            }
        }
    }

    /// Reports the end of a connection that a follower fetched on, or that a broker sent heartbeats on.
    fn broker_disconnected(&mut self, connection: ConnectionId, now: Now) {
        self.follower_closed(connection, now);
        if self.heartbeat_connections.remove(&connection) {
            self.effects.push_back(ShardEffect::ToNode(NodeMessage::HeartbeatsEnded { connection }));
        }
    }

    /// Starts what several requests share: one sync per partition, one batch per coordinator, one wake-up per reader.
    pub fn end_round(&mut self, now: Now) {
        self.run_coordinators(now);
        while let Some(id) = self.touched.pop() {
            self.settle(id, now);
        }
        self.release_cleaner_threads();
        self.ask_isr_changes(now);
        self.run_fetchers(now);
        self.start_turns(now);
    }

    /// The next thing that the host must do, or `None` if there is nothing more for now.
    pub fn poll_effect(&mut self) -> Option<ShardEffect> {
        self.effects.pop_front()
    }

    /// When to call [`handle`](Self::handle) with [`ShardInput::Tick`] at the latest.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let purgatory = self.purgatory.next_deadline().unwrap_or(Monotonic::NEVER);
        let opening = if self.unopened.is_empty() { Monotonic::NEVER } else { Monotonic(0) };
        let removal = self.removals.first_due().unwrap_or(Monotonic::NEVER);
        let timers =
            self.next_checkpoint.min(self.next_retention).min(self.cleaner.next_deadline()).min(removal);
        let timers = timers.min(self.next_flush()).min(self.isr_changes.deadline()).min(self.next_fetch());
        let timers = timers.min(self.creation_failures.next_deadline()).min(self.moves.next_deadline());
        let coordinators = self.next_coordinator_deadline().min(self.share.next_deadline());
        let timers =
            timers.min(self.request_memory.next_deadline()).min(self.validation_queue.next_deadline());
        purgatory.min(opening).min(timers).min(coordinators)
    }

    /// The error for a client's offset or epoch beyond the end of a log, or `None` for the API's usual result.
    ///
    /// After the broker's session has expired, a new leader may have committed that offset. The usual result
    /// would make a consumer reset its position, so the client gets a retriable error. Kafka lacks this check.
    pub(crate) fn beyond_log_end_error(&self, now: Now) -> Option<ErrorCode> {
        self.is_session_expired(now).then_some(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Returns `true` if the controller may have fenced this broker.
    pub(crate) fn is_session_expired(&self, now: Now) -> bool {
        self.session_expires_at <= now.mono
    }

    /// Whether the broker stops: nobody is asked again.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub(crate) fn push(&mut self, effect: ShardEffect) {
        self.effects.push_back(effect);
    }

    /// The name of the next thing that this shard asks on its own account.
    pub(crate) fn next_own_request(&mut self) -> RequestId {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        RequestId { connection: ConnectionId::own(self.id), sequence }
    }

    /// Hands a request to the control plane.
    pub(crate) fn forward_to_node(&mut self, request: RequestId, context: RequestContext, body: &[u8]) {
        if context.api_key == ApiKey::BrokerHeartbeat {
            self.heartbeat_connections.insert(request.connection);
        }
        let body = self.request_memory.copy_body(request, body);
        let request = NodeRequest { shard: self.id, request, context, body, envelope: None };
        self.effects.push_back(ShardEffect::ToNode(NodeMessage::Request(request)));
    }

    /// Asks the control plane to create a topic that somebody missed, unless it has been asked.
    pub(crate) fn create_missing_topic(&mut self, name: &str) {
        if !self.may_create_topic(name) {
            return;
        }
        let mut topic = match name {
            internal_topics::CONSUMER_OFFSETS => internal_topics::consumer_offsets(&self.config),
            internal_topics::TRANSACTION_STATE => internal_topics::transaction_state(&self.config),
            internal_topics::SHARE_GROUP_STATE => internal_topics::share_group_state(&self.config),
            _ => internal_topics::auto_created(name, &self.config),
        };
        let internal = internal_topics::INTERNAL_TOPICS.iter().position(|internal| *internal == name);
        if internal.is_some_and(|index| self.config.topics.is_replicated_by_size[index]) {
            topic.replication_factor = -1;
        }
        self.create_topic(topic, None);
    }

    /// Asks the control plane to create an internal topic of a streams application, unless it has been asked. If that
    /// fails, it is remembered for so long.
    pub(crate) fn create_streams_topic(&mut self, topic: CreatableTopic, remembered: Duration) {
        self.create_topic(topic, Some(remembered));
    }

    /// Returns `false` if the creation is already in progress, or too many others are. The client retries then.
    fn may_create_topic(&self, name: &str) -> bool {
        self.creating.len() < CREATIONS_MAX && self.creating.values().all(|creation| creation.topic != name)
    }

    fn create_topic(&mut self, topic: CreatableTopic, remembered: Option<Duration>) {
        if !self.may_create_topic(&topic.name) {
            return;
        }
        let request = self.next_own_request();
        self.creating.insert(request.sequence, Creation { topic: topic.name.clone(), remembered });
        let (context, body) = internal_topics::create_request(topic, self.config.inter_node.request_timeout);
        self.forward_to_node(request, context, &body);
    }

    fn node_answered(&mut self, answer: NodeResponse, now: Now) {
        let request = answer.request;
        if request.connection.is_own() {
            if self.is_isr_change(request.sequence) {
                self.isr_answered(answer.frame.as_deref(), now);
            }
            if let Some(creation) = self.creating.remove(&request.sequence) {
                let frame = answer.frame.unwrap_or_default();
                self.creation_failures.answered(creation, &frame, now.mono);
            }
            return;
        }
        match answer.frame {
            Some(bytes) => self.respond(request, ResponseSink { bytes, ..ResponseSink::default() }),
            None => self.push(ShardEffect::Close(request.connection)),
        }
    }

    fn take_producer_ids(&mut self, block: Result<ProducerIdBlock, ErrorCode>) {
        self.producer_ids.refill(block.ok());
        let waiting = self.purgatory.ids_where(|waiting| matches!(waiting, Waiting::ProducerId(_)));
        for id in waiting {
            if let Some(Waiting::ProducerId(origin)) = self.purgatory.take(id) {
                api::init_producer_id::answer_waiting(self, &origin);
            }
        }
    }

    fn job_done(&mut self, done: JobDone, now: Now) {
        match done {
            JobDone::Flushed { partition, result } => self.flushed(partition, result, now),
            JobDone::Closed(result) => self.closed(result),
            JobDone::Warmed { waiter, result } => self.warmed(waiter, result, now),
            JobDone::Searched { waiter, place, result } => {
                api::list_offsets::searched(self, waiter, place, result)
            }
            JobDone::Load { partition, result } => self.load_read(partition, result, now),
            JobDone::Cleaned { partition, bytes, result } => {
                self.cleaning_done(partition, bytes, result, now)
            }
            JobDone::Copied { partition, number, result } => self.copied(partition, number, result, now),
            JobDone::DirSynced { partition, number, result } => {
                self.original_gone(partition, number, result, now);
            }
            JobDone::RegexesResolved { partition, resolved } => {
                self.regexes_resolved(partition, resolved, now);
            }
            JobDone::Validated(validated) => api::produce::validated(self, validated, now),
            JobDone::Described { request, frame } => {
                self.respond(request, ResponseSink { bytes: frame, ..ResponseSink::default() });
            }
            JobDone::TransactionsFiltered(listing) => listing.respond(self),
            JobDone::Unawaited => {}
        }
    }

    fn tick(&mut self, now: Now) {
        while let Some(id) = self.purgatory.first_due(now.mono) {
            self.expire(id, now);
        }
        request_memory::retry_waiting(self, now);
        api::produce::start_validation(self, now);
        self.release_expired_heartbeats(now);
        self.tick_coordinators::<GroupCoordinator>(now);
        self.tick_coordinators::<TransactionCoordinator>(now);
        self.tick_coordinators::<ShareStateCoordinator>(now);
        self.tick_share_partitions(now);
        if self.producer_ids.take_missed() {
            api::init_producer_id::ask(self);
        }
        self.open_some(OPEN_SLICE, now);
        self.note_recovered();
        if self.next_checkpoint <= now.mono {
            self.next_checkpoint = now.mono + checkpoint_interval(&self.config);
            // A shard that stops has said where its logs stand, and has closed them: it would say that there are none.
            if !self.stopping {
                request_memory::evict_overdue(self, now);
                self.sessions.evict_idle(now.mono);
                self.limit_producer_entries();
                self.fail_unopened(now);
                self.report_damaged_replicas();
                self.retry_syncs();
                self.report_checkpoints();
            }
        }
        if self.next_retention <= now.mono {
            self.next_retention = now.mono + millis(self.config.log_manager.retention_check_interval_ms);
            if self.is_clock_steady(now) {
                self.retain(now);
            }
        }
        self.flush_expired(now);
        self.tick_cleaner(now);
        self.tick_moves(now);
        self.run_removals(now.mono);
        self.check_lag(now);
        self.run_unasked_peers(now);
        self.creation_failures.forget(now.mono);
    }

    /// Whether the wall clock has gone as fast as the monotonic one since retention was last due. If it has jumped, what looks old may
    /// not be: a jump must last until the next time before anything is deleted for it.
    fn is_clock_steady(&mut self, now: Now) -> bool {
        let jump_ms = self.retention_clock.jump_ms(now);
        if let Some(jump_ms) = jump_ms {
            tracing::warn!(
                jump_ms,
                "the wall clock has jumped: nothing is deleted for its age until it has stayed so"
            );
        }
        jump_ms.is_none()
    }

    /// Answers a request whose time is up.
    fn expire(&mut self, id: ParkedId, now: Now) {
        if api::produce::is_due(self, id, now)
            || api::share::fetch::is_due(self, id, now)
            || api::fetch::is_due(self, id, now)
        {
            return;
        }
        match self.purgatory.take(id) {
            Some(Waiting::Produce(parked)) => api::produce::expire(self, *parked),
            Some(Waiting::Fetch(parked)) => api::fetch::finish(self, *parked, now),
            Some(Waiting::Scattered(scattered)) => api::scatter::expire(self, &scattered),
            Some(Waiting::Watch(watch)) => api::fetch::tell_watcher(self, watch),
            Some(Waiting::ListOffsets(parked)) => api::list_offsets::expire(self, *parked),
            Some(Waiting::DeleteRecords(parked)) => api::delete_records::expire(self, &parked),
            Some(Waiting::ProducerId(origin)) => {
                api::init_producer_id::answer_waiting(self, &origin);
            }
            Some(Waiting::Markers(parked)) => api::transactions::markers::expire(self, *parked),
            Some(Waiting::Verification(producer_id)) => api::verification::retry(self, producer_id, now),
            Some(Waiting::Share(parked)) => api::share::fetch::expire(self, *parked),
            Some(Waiting::ShareTurnedAway(request)) => api::share::fetch::turn_away(self, &request),
            Some(Waiting::ShareRead(reading)) => reading::warmed(self, *reading, false, now),
            Some(Waiting::ShareCall(call)) => persister::retry(self, call, now),
            Some(Waiting::ShareOffsets(parked)) => api::share::offsets::expire(self, *parked),
            None => {}
        }
    }

    /// How long a request may wait for the control plane's producer ids.
    pub(crate) const PRODUCER_ID_WAIT: Duration = Duration::from_secs(5);

    /// Encodes a response of the request's version into a sink of its own and sends it.
    pub(crate) fn respond_with<M: Response>(&mut self, origin: &RequestOrigin, message: &M) {
        let mut sink = ResponseSink::default();
        response::encode(&mut sink, &origin.context, message);
        self.respond(origin.request, sink);
    }

    /// The disk refused an append. If it is full, or too many files are open, the log is as it was, and the next append may succeed;
    /// anything else takes the directory offline.
    pub(crate) fn append_failed(&mut self, id: PartitionId, error: &StorageError, now: Now) {
        if error.is_full() {
            tracing::warn!(partition = %id, %error, "append refused: the disk is full");
            self.resign(id);
        } else if error.is_out_of_files() {
            tracing::warn!(partition = %id, %error, "append refused: too many files are open");
        } else {
            self.fail_directory(id, error, now);
        }
    }

    fn warmed(&mut self, waiter: ParkedId, result: Result<(), StorageError>, now: Now) {
        if let Some(Waiting::ShareRead(_)) = self.purgatory.get_mut(waiter)
            && let Some(Waiting::ShareRead(reading)) = self.purgatory.take(waiter)
        {
            return reading::warmed(self, *reading, result.is_ok(), now);
        }
        if let Err(error) = result {
            tracing::error!(%error, "read failed");
            if let Some(Waiting::Fetch(parked)) = self.purgatory.take(waiter) {
                api::fetch::warming_failed(self, *parked, now);
            }
            return;
        }
        api::fetch::warmed(self, waiter, now);
    }

    /// 64 random bits.
    pub(crate) fn next_seed(&mut self) -> u64 {
        // SplitMix64.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random id.
    pub(crate) fn next_uuid(&mut self) -> Uuid {
        loop {
            let bits = (u128::from(self.next_seed()) << 64) | u128::from(self.next_seed());
            if let Some(id) = Uuid::from_random_bits(bits) {
                return id;
            }
        }
    }
}

/// How often logs report where they stand: the shortest of the intervals that Kafka has for its checkpoint files.
fn checkpoint_interval(config: &BrokerConfig) -> Duration {
    let logs = &config.log_manager;
    let intervals = [
        i64::from(logs.recovery_point_checkpoint_interval_ms),
        i64::from(logs.log_start_checkpoint_interval_ms),
        logs.high_watermark_checkpoint_interval_ms,
    ];
    millis(intervals.into_iter().min().unwrap_or(5_000)).max(Duration::from_secs(1))
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
