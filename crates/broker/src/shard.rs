//! The data plane. A shard owns the logs of its partitions, the coordinators on them, and its connections'
//! requests.
//!
//! ```text
//!                   api            handlers, sessions, purgatory of delayed operations
//!          ┌─────────┼────────┐
//!    coordinator   share   remote  CoordinatorRuntime, SharePartitionManager, RemoteLogManager
//!          └─────────┼────────┘
//!                 replica          ReplicaManager: partitions, leaders, followers
//!                    │
//!               log_manager        LogManager: directories, flushes, retention, compaction
//!                    │
//!              context, rpc        config and metadata image; effects, fan-out, outbound requests
//! ```
//!
//! A component calls only those below it. It reports upward with events, which [`Shard`] delivers.

use crate::schemas::SchemaValidator;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::{ApiState, Apis, delayed};
use context::{Action, PauseDetector, ShardContext};
use coordinator::group_pages::OffsetsCollector;
use coordinator::{CoordinatorEvent, CoordinatorRuntime};
use job::remote::RemoteReader;
use job::{Job, JobDone};
use ottla_coordinator::share_state::{SharePartitionKey, StateSummary};
use ottla_metadata::config::StaticConfigError;
use ottla_metadata::config::mirrors::check_synchronizer;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::messages::alter_partition_request::AlterPartitionRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::mirror::{MirrorPosition, MirrorRequest};
use ottla_protocol::random::{Random, SecretRandom};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use ottla_storage::io::Disk;
use ottla_storage::remote::RemoteStorage;
use remote::RemoteLogManager;
use replica::partition::Partition;
use replica::{ReplicaEvent, ReplicaManager};
use rpc::fan_out::{FanOutPurpose, SubRequest};
use rpc::outbound::{OutboundRequestKind, decode_response};
use rpc::{InterShardMessage, Rpc, RpcEvent};
use share::{ShareEvent, SharePartitionManager};

use crate::budget::BrokerBudgets;
use crate::config::source::ConfigResolver;
use crate::message::{NodeMessage, NodeResponse, ProducerIdBlock, Session};
use crate::metrics::failures::FailureTable;
use crate::metrics::{ShardMetrics, TopicCounters};
use crate::peer::{PeerResponse, PeerResponseBody};
use crate::request::connection::ConnectionState;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestFrame, RequestId, RequestOrigin, ShardId};
use crate::security::authorizer::Authorizer;
use crate::security::sasl::SaslListener;
use crate::telemetry::TelemetryQueue;

pub(crate) mod api;
mod context;
mod coordinator;
pub mod job;
mod log_manager;
mod purgatory;
mod remote;
mod replica;
mod rpc;
mod share;

pub use context::{Identity, owner_of};
pub use coordinator::group_pages::{GroupPage, GroupPageCursor};
pub use log_manager::dirs::LogDirs;
pub use remote::RemoteStorageSnapshot;
pub use replica::lag::ReadableRange;
pub use replica::scrubber::schedule::ScrubSchedule;
pub use replica::snapshot::{
    LogDirSnapshot, LogManagerSnapshot, LogSnapshot, OpenTransaction, ReplicaSnapshot, TieringSnapshot,
};
pub use replica::status::ReplicaStatus;
pub use rpc::{InterShardEnvelope, ShardEffect};
pub use share::SharePartitionStatus;

/// An input of a shard. Requests arrive through [`Shard::request`] instead.
#[derive(Debug)]
pub enum ShardInput {
    /// The control plane has published a new metadata image.
    Publish {
        /// The new image.
        image: Arc<MetadataImage>,
        /// The differences from the previous image.
        changes: Arc<MetadataChanges>,
    },
    /// The control plane's response to a request.
    NodeResponse(NodeResponse),
    /// A block of producer ids, or the error with which its allocation failed.
    ProducerIds(Result<ProducerIdBlock, ErrorCode>),
    /// The result of a [`ShardEffect::Run`].
    JobDone(JobDone),
    /// The result of a [`ShardEffect::SendToPeer`].
    PeerResponse(PeerResponse),
    /// The control plane found that a log directory has failed: its replicas are offline.
    LogDirFailed {
        /// Index in `log.dirs`.
        log_dir: usize,
    },
    /// A job in a log directory has made no progress for too long, or does again. The host repeats this
    /// input for as long as the directory is stalled.
    LogDirStalled {
        /// Index in `log.dirs`.
        log_dir: usize,
        /// `false` if the directory has recovered.
        is_stalled: bool,
    },
    /// The broker's session with the controller was renewed or shortened.
    Session(Session),
    /// A message from another shard of this broker.
    FromShard(InterShardEnvelope),
    /// A client has shut down its sending side. It may be gone, or still wait for its responses. The host
    /// repeats this input after it has started further requests of the connection.
    ConnectionHalfClosed(ConnectionId),
    /// A connection has closed, so its pending responses are not needed.
    ConnectionClosed(ConnectionId),
    /// The time from [`Shard::poll_deadline`] has been reached.
    Tick,
    /// Flush and close every log, then emit [`ShardEffect::Stopped`].
    Stop,
}

/// The arguments of [`Shard::new`].
pub struct ShardSetup {
    /// The id of the shard. The data shards have the ids below `shard_count`.
    pub id: ShardId,
    /// Number of shards of the broker.
    pub shard_count: u16,
    /// Maximum number of replicas that a periodic task visits in one step.
    pub step_size: usize,
    /// The identity of the broker.
    pub identity: Identity,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The object store, shared with the other shards. Present exactly if the config enables tiered storage.
    pub remote_storage: Option<Arc<RemoteStorage>>,
    /// The node's schemas. Without them, a topic that validates accepts nothing.
    pub schemas: Option<Arc<dyn SchemaValidator>>,
    /// The log directories, with the replicas found in them.
    pub log_dirs: LogDirs,
    /// The source of static and dynamic configs.
    pub config_source: ConfigResolver,
    /// The first image.
    pub image: Arc<MetadataImage>,
    /// Resource budgets, shared with the other shards of the broker.
    pub budgets: BrokerBudgets,
    /// Seed of random ids.
    pub seed: u64,
    /// Seed of hash keys that clients must not predict. In production it comes from the operating system.
    pub secret_seed: [u8; 32],
}

impl ShardSetup {
    /// The `step_size` of a real broker. Such a step takes less than a millisecond.
    pub const STEP_SIZE: usize = 256;
}

/// One shard of the data plane. It owns its components, and passes inputs and events between them.
pub struct Shard {
    cx: ShardContext,
    api: ApiState,
    coordinators: CoordinatorRuntime,
    share: SharePartitionManager,
    remote: RemoteLogManager,
    offsets_collector: OffsetsCollector,
    replicas: ReplicaManager,
    /// Set once [`ShardEffect::Stopped`] is queued.
    has_stopped: bool,
    /// The time at which the last round ended, and from which the throttle times of its responses count.
    round_ended_at: Monotonic,
    /// The time at which each running flush job started, for the metric of flush times. A commit of the
    /// journal covers several partitions, and is listed under the first of them.
    flushes: BTreeMap<PartitionId, Monotonic>,
}

impl Shard {
    /// Creates a shard that serves the partitions of `setup.image`. Large logs that need recovery are
    /// recovered here; all others are opened on first use, or in the background.
    ///
    /// Errors: the configs contradict each other.
    pub fn new(setup: ShardSetup, now: Now) -> Result<Self, StaticConfigError> {
        let config = Arc::new(setup.config_source.broker_at_start(&setup.image)?);
        setup.budgets.audit.configure(&config);

        // The shard of the controller listeners starts before the node has caught up with the metadata log,
        // so its image may lack ACLs. Its authorizer stays unloaded until then.
        let is_data_shard = setup.id.0 < setup.shard_count.max(1);
        let authorizer = if is_data_shard {
            Authorizer::new(&config, &setup.image, &setup.budgets.audit)
        } else {
            Authorizer::unloaded(&config, &setup.budgets.audit)
        };

        let cx = ShardContext {
            id: setup.id,
            shard_count: setup.shard_count.max(1),
            step_size: setup.step_size.max(1),
            identity: setup.identity,
            disk: setup.disk,
            remote_storage: setup.remote_storage,
            schemas: setup.schemas,
            authorizer,
            config,
            source: setup.config_source,
            image: setup.image,
            budgets: setup.budgets,
            rpc: Rpc::new(setup.id),
            metrics: ShardMetrics::default(),
            topic_metrics: Default::default(),
            topic_creation: Default::default(),
            rejections: Default::default(),
            failures: FailureTable::default(),
            random: Random::new(setup.seed),
            secrets: SecretRandom::new(setup.secret_seed),
            is_stopping: false,
            session: Session::ENDLESS,
            pauses: PauseDetector::default(),
        };
        let mut shard = Self {
            api: ApiState::new(&cx, setup.seed),
            coordinators: CoordinatorRuntime::new(setup.seed),
            share: SharePartitionManager::default(),
            remote: RemoteLogManager::new(&cx, now),
            offsets_collector: OffsetsCollector::default(),
            replicas: ReplicaManager::new(&cx, setup.log_dirs, now),
            has_stopped: false,
            round_ended_at: now.mono,
            flushes: BTreeMap::new(),
            cx,
        };

        shard.replicas.start(&mut shard.cx, now);
        shard.dispatch_events(now);
        shard.cx.rpc.push(ShardEffect::ToNode(NodeMessage::ShardReady { shard: setup.id }));
        shard.share.on_metadata(&shard.cx, &MetadataChanges::default(), now);
        shard.coordinators.start(&mut shard.cx, &mut shard.replicas, now);
        shard.remote.on_metadata(&mut shard.cx, &mut shard.replicas, None, now);

        Ok(shard)
    }

    /// Makes a new connection of a SASL listener log in before it is served. Call it before the connection's
    /// first request, and then [`Self::poll_deadline`].
    pub fn require_login(&mut self, connection: &mut ConnectionState, listener: Arc<SaslListener>, now: Now) {
        api::authentication::require_login(&mut self.apis(), connection, listener, now);
    }

    /// Handles one request frame, without its size field, once its
    /// [`RequestClass`](crate::request::ordering::RequestClass) allows it to start. Call [`Self::end_round`]
    /// after the last request that is available.
    pub fn request(
        &mut self,
        connection: &mut ConnectionState,
        request: RequestId,
        frame: &[u8],
        sink: &mut ResponseSink,
        now: Now,
    ) -> Dispatch {
        self.request_timed(connection, request, frame.into(), sink, now, Duration::default)
    }

    /// Like [`Self::request`], for a host that measures request time. `elapsed` returns the time since `now`.
    pub fn request_timed(
        &mut self,
        connection: &mut ConnectionState,
        request: RequestId,
        frame: RequestFrame<'_>,
        sink: &mut ResponseSink,
        now: Now,
        elapsed: impl FnOnce() -> Duration,
    ) -> Dispatch {
        let response_start = sink.bytes.len();
        let first_effect = self.cx.rpc.effect_count();

        self.cx.authorizer.tick(now);
        self.cx.rejections.tick(now.mono);
        let dispatch = api::pipeline::process(&mut self.apis(), connection, request, frame, sink, now);
        self.dispatch_events(now);

        // Charge the request to its quotas and metrics. The messages that it has sent to other shards carry
        // its account, so that their time is charged too.
        let Self { cx, api, .. } = self;
        let elapsed = elapsed();
        if let Some(account) =
            api.metered.on_dispatched(cx, (request, dispatch), (sink, response_start), elapsed, now.mono)
        {
            cx.rpc.charge_messages(first_effect, account);
        }
        api.measured.on_dispatched(cx, (request, dispatch), (sink, response_start), elapsed, now.mono);
        dispatch
    }

    /// Like [`Self::handle`], for a host that measures request time. `elapsed` returns the time since `now`.
    /// It is called only if the input resumes a delayed request, or is a part of another shard's request, and
    /// a `request_percentage` quota applies to that request.
    pub fn handle_timed(&mut self, input: ShardInput, now: Now, elapsed: impl FnOnce() -> Duration) {
        let account = if let ShardInput::FromShard(envelope) = &input { envelope.account() } else { None };
        self.handle(input, now);
        if let Some(account) = account.or(self.api.metered.resumed.take()) {
            api::throttling::record_sub_request(&self.cx, account, elapsed(), now.mono);
        }
    }

    /// Handles an input. Call [`Self::end_round`] after the last input that is available.
    pub fn handle(&mut self, input: ShardInput, now: Now) {
        let Self { cx, replicas, coordinators, .. } = self;
        match input {
            ShardInput::Publish { image, changes } => self.on_metadata(image, &changes, now),
            ShardInput::NodeResponse(NodeResponse { request, frame, .. }) => {
                if request.connection.is_internal() {
                    cx.rpc.complete_with_frame(request.sequence, frame);
                } else if let Some(bytes) = frame {
                    cx.respond(request, ResponseSink { bytes, ..ResponseSink::default() });
                } else {
                    cx.rpc.close(request.connection);
                }
            }
            ShardInput::ProducerIds(block) => {
                coordinators.on_producer_ids(block.ok());
                delayed::complete_producer_ids(&mut self.apis());
            }
            ShardInput::JobDone(done) => self.on_job_done(done, now),
            ShardInput::PeerResponse(response) => cx.rpc.on_peer_response(response),
            ShardInput::LogDirFailed { log_dir } => {
                if let Some(dir_index) = replicas.log_dirs().position_of(log_dir) {
                    replicas.take_log_dir_offline(cx, dir_index);
                }
            }
            ShardInput::LogDirStalled { log_dir, is_stalled } => {
                if let Some(dir_index) = replicas.log_dirs().position_of(log_dir) {
                    replicas.set_stalled(cx, dir_index, is_stalled, now);
                }
            }
            ShardInput::Session(session) => cx.set_session(session, now),
            ShardInput::FromShard(envelope) => cx.rpc.receive(envelope),
            ShardInput::ConnectionHalfClosed(connection) => {
                api::on_half_closed(&mut self.apis(), connection, now)
            }
            ShardInput::ConnectionClosed(connection) => {
                api::on_disconnected(&mut self.apis(), connection, now)
            }
            ShardInput::Tick => self.tick(now),
            ShardInput::Stop => self.stop(now),
        }

        self.dispatch_events(now);
        if self.cx.is_stopping && !self.has_stopped {
            self.maybe_finish_stop();
        }
    }

    /// Performs an operation of a mirror's fetcher. Call [`Self::end_round`] afterwards.
    ///
    /// Errors: `CORRUPT_MESSAGE`, `INVALID_TXN_STATE` or `CONCURRENT_TRANSACTIONS` if the log rejects the
    /// source's batches. After any other error, the fetcher should describe the log and try again.
    pub fn mirror(&mut self, request: MirrorRequest, now: Now) -> Result<MirrorPosition, ErrorCode> {
        let result = self.replicas.mirror(&mut self.cx, request, now);
        self.dispatch_events(now);
        result
    }

    /// Deletes the records before `offset`, and returns the log start offset. It does not wait for the
    /// followers. Call [`Self::end_round`] afterwards.
    ///
    /// A DeleteRecords request has only the topic's name. This function takes the topic's id and a leader
    /// epoch, so it cannot delete the records of another topic with that name, or those of a later leader.
    ///
    /// Errors: `UNKNOWN_TOPIC_ID`, `FENCED_LEADER_EPOCH`, or those of DeleteRecords.
    pub fn delete_records(
        &mut self,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        now: Now,
    ) -> Result<Offset, ErrorCode> {
        let result = api::delete_records::delete_in_epoch(&mut self.apis(), id, leader_epoch, offset, now);
        self.dispatch_events(now);
        result
    }

    /// Starts the work that the requests and inputs of a round share: one batch per coordinator, one flush
    /// per log directory, and one check of each delayed operation.
    pub fn end_round(&mut self, now: Now) {
        self.round_ended_at = now.mono;
        self.remote.run(&mut self.cx, &mut self.replicas, now);
        self.run_coordinators(now);

        while let Some(id) = self.replicas.pop_changed() {
            let has_waiters = self.replicas.partition(id).is_some_and(Partition::has_waiters);
            if has_waiters {
                delayed::complete_flushed(&mut self.apis(), id);
            }

            self.replicas.advance(&mut self.cx, id, now);
            // A failed directory must release its requests with an error before their offsets are checked.
            self.dispatch_events(now);
            if has_waiters {
                delayed::check_and_complete(&mut self.apis(), id, now);
            }

            self.share.on_partition_changed(&mut self.cx, &self.replicas, id);
            self.coordinators.on_partition_changed(&self.replicas, id, now);
            self.run_coordinators(now);
        }

        self.replicas.end_round(&mut self.cx, now);
        self.run_coordinators(now);
    }

    /// Returns the next action that the host must perform, or `None` if there is none for now.
    pub fn poll_effect(&mut self) -> Option<ShardEffect> {
        let mut effect = self.cx.rpc.poll_effect()?;

        match &mut effect {
            ShardEffect::Respond { request, response } => {
                let request = *request;
                self.api.amendments.apply(&self.cx, request, response);
                self.api.metered.on_response(&self.cx, request, response, self.round_ended_at);
                self.api.measured.on_response(&mut self.cx, request, response, self.round_ended_at);
                api::pipeline::complete(&mut self.api, request, Dispatch::Deferred);
            }
            ShardEffect::ToShard { .. } => self.cx.metrics.shard_messages += 1,
            ShardEffect::Run(Job::Flush { partition, .. }) => {
                self.flushes.insert(*partition, self.round_ended_at);
            }
            ShardEffect::Run(Job::Commit { partitions, .. }) => {
                self.flushes.insert(partitions[0], self.round_ended_at);
            }
            _ => {}
        }

        Some(effect)
    }

    /// Returns the latest time at which the host must deliver [`ShardInput::Tick`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let requests = self.api.next_deadline().min(self.cx.topic_creation.next_deadline());
        let coordinators = self.coordinators.next_deadline().min(self.share.next_deadline());
        let remote = if self.offsets_collector.queue.is_empty() {
            self.remote.next_deadline(&self.cx)
        } else {
            // Each tick collects a part of the offsets that are to be backed up, so the next is due at once.
            Monotonic(0)
        };
        let replicas = self.replicas.next_deadline(&self.cx).min(self.cx.pauses.deadline());

        requests.min(coordinators).min(remote).min(replicas)
    }

    /// Removes and returns the client telemetry that waits for the monitor.
    pub fn take_telemetry(&mut self) -> TelemetryQueue {
        std::mem::take(&mut self.api.telemetry.queue)
    }

    /// Returns one page of the groups that this shard coordinates. There are none while the broker's session
    /// has expired, because another broker may coordinate them.
    #[must_use]
    pub fn group_page(&self, cursor: GroupPageCursor, now: Now) -> GroupPage {
        if self.cx.may(Action::ReportStatus, now) {
            self.coordinators.group_page(cursor)
        } else {
            GroupPage::default()
        }
    }

    /// Returns the summary of a share partition's state, or `None` unless this shard coordinates it.
    #[must_use]
    pub fn share_summary(&self, key: &SharePartitionKey, now: Now) -> Option<StateSummary> {
        if self.cx.may(Action::ReportStatus, now) {
            self.coordinators.share_summary(&self.cx, key)
        } else {
            None
        }
    }

    /// Returns the readable range of a partition, with a lookup of the first record at `offset`. Returns
    /// `None` unless this shard leads the partition, its log is open and its high watermark is current.
    #[must_use]
    pub fn readable_range(&self, id: PartitionId, offset: Option<Offset>, now: Now) -> Option<ReadableRange> {
        if self.cx.may(Action::ReportStatus, now) { self.replicas.readable_range(id, offset) } else { None }
    }

    /// Returns a page of the loaded share partitions, after the key `after`. The page after the last is
    /// empty.
    #[must_use]
    pub fn share_partitions(&self, after: Option<&(PartitionId, Arc<str>)>) -> Vec<SharePartitionStatus> {
        self.share.status_page(after)
    }

    /// Returns the number of records that each share group has dropped in each topic, since the broker has
    /// started.
    #[must_use]
    pub fn dropped_records(&self) -> Vec<(Arc<str>, TopicId, u64)> {
        self.share.dropped_records()
    }

    /// Returns the shard's metadata image, or `None` if the broker's lease has expired. While the lease
    /// lasts, no other broker has taken over a partition that this broker leads according to the image.
    #[must_use]
    pub fn leased_image(&self, now: Now) -> Option<&Arc<MetadataImage>> {
        if self.cx.may(Action::ReportLeaderships, now) { Some(&self.cx.image) } else { None }
    }

    /// Returns a copy of the shard's metrics.
    #[must_use]
    pub fn metrics(&self) -> ShardMetrics {
        let failed_isr_updates = self.replicas.failed_isr_updates();
        let purgatory = api::measurement::purgatory_sizes(&self.api);
        let waiting_since = self.api.measured.waiting_since();
        ShardMetrics { failed_isr_updates, purgatory, waiting_since, ..self.cx.metrics.clone() }
    }

    /// Returns the counts of the requests that have failed since the previous call, and resets them.
    pub fn take_failures(&mut self) -> FailureTable<u64> {
        std::mem::take(&mut self.cx.failures)
    }

    /// Returns the metrics, in which the host counts its connections.
    pub fn metrics_mut(&mut self) -> &mut ShardMetrics {
        &mut self.cx.metrics
    }

    /// Returns this shard's part of the traffic of each topic with an id above `after`, ordered by id.
    pub fn topic_metrics(
        &self,
        after: Option<TopicId>,
    ) -> impl Iterator<Item = (TopicId, TopicCounters)> + '_ {
        self.cx.topic_metrics.after(after)
    }

    /// Returns the tenant to which the memory of a connection is charged.
    #[must_use]
    pub fn tenant(&self, connection: &ConnectionState) -> Tenant {
        self.cx.authorizer.tenant(connection.principal(), connection.remote_addr().ip())
    }

    /// Returns `true` if another broker has replicated or sent heartbeats on this connection.
    #[must_use]
    pub fn is_inter_broker(&self, connection: ConnectionId) -> bool {
        self.replicas.is_follower_connection(connection) || self.api.is_heartbeat_connection(connection)
    }

    /// Returns the offset of the last metadata record that this shard has applied.
    #[must_use]
    pub fn metadata_offset(&self) -> Offset {
        self.cx.image.provenance.last_contained_offset
    }

    /// Returns the status of every replica whose log is open, in no particular order.
    pub fn replica_statuses(&self) -> impl Iterator<Item = ReplicaStatus> + '_ {
        self.replicas.statuses()
    }

    /// Returns the leader epochs of a replica, if this shard has its log open.
    #[must_use]
    pub fn leader_epochs(&self, id: PartitionId) -> Option<&[ottla_storage::leader_epochs::EpochEntry]> {
        self.replicas.leader_epochs(id)
    }

    /// Returns the offsets of every known corrupt range of this shard's open logs.
    #[must_use]
    pub fn corrupt_offsets(&self) -> Vec<(PartitionId, Range<Offset>)> {
        self.replicas.corrupt_offsets()
    }

    /// Returns the state of one replica. It opens no log and accesses no file.
    #[must_use]
    pub fn replica_snapshot(&self, id: PartitionId) -> ReplicaSnapshot {
        self.replicas.snapshot(id)
    }

    /// Returns the state of the log directories, of recovery and of the cleaner. It accesses no file.
    #[must_use]
    pub fn log_manager_snapshot(&self) -> LogManagerSnapshot {
        self.replicas.log_manager_snapshot()
    }

    /// Returns the state of the remote storage, which is empty if the broker has none. It calls no store.
    #[must_use]
    pub fn remote_storage_snapshot(&self) -> RemoteStorageSnapshot {
        self.remote.snapshot(&self.cx)
    }

    /// Borrows the components that request handlers use.
    fn apis(&mut self) -> Apis<'_> {
        let Self { cx, api, coordinators, share, replicas, .. } = self;
        Apis { cx, state: api, replicas, coordinators, share }
    }

    /// Performs the coordinators' effects, and handles all that follows from them.
    #[inline]
    fn run_coordinators(&mut self, now: Now) {
        self.dispatch_events(now);
        while !self.coordinators.is_idle() {
            self.coordinators.run(&mut self.cx, &mut self.replicas, now);
            self.dispatch_events(now);
        }
    }

    /// Passes each component's events to their receivers, until no component has any.
    #[inline]
    fn dispatch_events(&mut self, now: Now) {
        let Self { cx, replicas, coordinators, share, .. } = self;
        // This runs several times for each request, and mostly finds none.
        if replicas.has_events() || cx.rpc.has_events() || coordinators.has_events() || share.has_events() {
            self.dispatch_queued_events(now);
        }
    }

    /// Delivers events until none is left. After each event, it begins again with the replicas' events.
    fn dispatch_queued_events(&mut self, now: Now) {
        loop {
            if let Some(event) = self.replicas.poll_event(&mut self.cx) {
                self.on_replica_event(event, now);
            } else if let Some(event) = self.cx.rpc.poll_event() {
                self.on_rpc_event(event, now);
            } else if let Some(CoordinatorEvent::ShareStateJob { partition, job }) =
                self.coordinators.poll_event()
            {
                self.share.run_job(&mut self.cx, partition, job);
            } else if let Some(event) = self.share.poll_event() {
                match event {
                    ShareEvent::JobDone { partition, job, outcomes } => {
                        self.coordinators.on_share_job_done(partition, job, outcomes, now);
                    }
                    ShareEvent::Summaries { waiter, summaries } => {
                        api::share::on_summaries(&mut self.apis(), waiter, summaries, now);
                    }
                }
            } else {
                return;
            }
        }
    }

    fn on_replica_event(&mut self, event: ReplicaEvent, now: Now) {
        let Self { cx, replicas, coordinators, share, .. } = self;
        match event {
            ReplicaEvent::WaitersReleased { id, waiters, error } => {
                delayed::release_waiters(&mut self.apis(), id, waiters, error, now);
            }
            ReplicaEvent::LogClosed(id) => {
                coordinators.unload(id);
                api::log_wait::resume(&mut self.apis(), id, now);
            }
            ReplicaEvent::LogJobEnded(id) => {
                coordinators.on_log_job_ended(cx, replicas, id, now);
                share.on_log_job_ended(cx, id);
                self.remote.wake(id);
                api::log_wait::resume(&mut self.apis(), id, now);
            }
            ReplicaEvent::LogPatching(id) => coordinators.restart_loading(id, now),
            ReplicaEvent::LeadershipEnded(id) => share.drop_partition(cx, replicas, id),
            ReplicaEvent::AwaitsVerification { id, end } => {
                self.remote.request_verification(replicas, id, end)
            }
            ReplicaEvent::FollowerPaused(follower) => self.remote.on_follower_paused(cx, follower, now),
        }
    }

    fn on_rpc_event(&mut self, event: RpcEvent, now: Now) {
        let apis = &mut self.apis();
        match event {
            RpcEvent::Message { from, message } => self.on_message(from, message, now),
            RpcEvent::InternalRequest { origin, body } => {
                api::pipeline::handle_internal(apis, origin, &body, now)
            }
            RpcEvent::FanOutCompleted { id, purpose, responses } => match purpose {
                FanOutPurpose::Delayed(waiter) => delayed::on_fan_out_completed(apis, waiter, responses, now),
                FanOutPurpose::Coordinators => api::coordinators::finish(apis, id, responses, now),
                FanOutPurpose::Persister(part) => {
                    apis.share.on_local_states(apis.cx, apis.replicas, part, responses, now)
                }
            },
            RpcEvent::Response { kind, response } => self.on_response(kind, response.as_ref(), now),
        }
    }

    fn on_message(&mut self, from: ShardId, message: InterShardMessage, now: Now) {
        let apis = &mut self.apis();
        match message {
            InterShardMessage::Request { id, request } => match *request {
                SubRequest::Api { context, body } => {
                    api::pipeline::handle_sub_request(
                        apis,
                        RequestOrigin { request: id, context },
                        &body,
                        now,
                    );
                }
                SubRequest::Coordinator { sender, client_id, partition, request } => {
                    let partition =
                        check_synchronizer(&apis.cx.image.configs, client_id.as_deref()).and(partition);
                    apis.coordinators.handle_request(
                        apis.cx,
                        apis.replicas,
                        (id, sender),
                        partition,
                        request,
                        now,
                    );
                }
                SubRequest::ShareRead(read) => apis.share.read_records(apis.cx, apis.replicas, id, read, now),
                SubRequest::ShareAcknowledge(request) => {
                    apis.share.acknowledge(apis.cx, apis.replicas, id, request, now)
                }
            },
            InterShardMessage::Response { id, response } => apis.cx.rpc.reply(id, *response),
            InterShardMessage::Close(connection) => apis.cx.rpc.close(connection),
            InterShardMessage::Append(append) => api::produce::append_for_shard(apis, from, append, now),
            InterShardMessage::Appended { waiter, results } => {
                api::produce::on_appended(apis, waiter, results)
            }
            InterShardMessage::Read(read) => api::fetch::read_for_shard(apis, from, *read, now),
            InterShardMessage::ReadDone { waiter, fetched } => {
                api::fetch::on_read_done(apis, waiter, from, fetched, now)
            }
            InterShardMessage::Watch { waiter, reader, seen, until } => {
                api::fetch::watch_for_shard(apis, from, waiter, reader, &seen, until);
            }
            InterShardMessage::Changed { waiter } => api::fetch::changed(apis, waiter, from, now),
            InterShardMessage::ShareRecordsAvailable { waiter } => {
                api::share::fetch::on_records_available(apis, waiter, now)
            }
            InterShardMessage::ShareAcknowledgementsAwaited { waiter, deadline } => {
                api::share::fetch::limit_wait(apis, waiter, deadline);
            }
            InterShardMessage::ShareSessionOpened(member) => apis.state.forget_share_session(&member),
            InterShardMessage::ShareSessionClosed(member) => apis.share.release_member(apis.cx, &member),
            InterShardMessage::DirectoryFailed { dir_index } => {
                apis.replicas.take_log_dir_offline(apis.cx, dir_index)
            }
            InterShardMessage::FollowerClosed(connection) => {
                apis.replicas.on_follower_disconnected(apis.cx, connection, now)
            }
            InterShardMessage::CleanerThreadFree => apis.replicas.wake_cleaner(),
        }
    }

    /// Handles the result of an outbound request; `response` is `None` if it failed.
    fn on_response(&mut self, kind: OutboundRequestKind, response: Option<&PeerResponseBody>, now: Now) {
        let Self { cx, replicas, coordinators, share, .. } = self;
        let offsets = || decode_response::<ListOffsetsRequest>(response);
        match kind {
            OutboundRequestKind::Fetch(leader, number) => {
                replicas.on_fetch_response(cx, leader, number, response, now)
            }
            OutboundRequestKind::Interrupt | OutboundRequestKind::PurgeTrash => {}
            OutboundRequestKind::Probe(id) => replicas.on_probe_response(cx, id, response, now),
            OutboundRequestKind::Repair(id) => replicas.on_repair_response(cx, id, response, now),
            OutboundRequestKind::Remote(request) => {
                self.remote.on_response(cx, replicas, request, response, now)
            }
            OutboundRequestKind::Bounds(request) => replicas.on_bounds_response(cx, request, response, now),
            OutboundRequestKind::AlterPartition => {
                replicas.on_alter_partition_response(decode_response::<AlterPartitionRequest>(response), now);
            }
            OutboundRequestKind::CreateTopic(creation) => {
                let response = decode_response::<CreateTopicsRequest>(response);
                cx.topic_creation.on_response(creation, response, now.mono);
            }
            OutboundRequestKind::WriteMarkers(part) => {
                let response = decode_response::<WriteTxnMarkersRequest>(response);
                coordinators.on_markers_response(part, response.as_ref(), now);
            }
            OutboundRequestKind::ConfirmLeadership { partition, is_in_sync } => {
                coordinators.on_leadership_response(cx, replicas, partition, is_in_sync, response, now);
            }
            OutboundRequestKind::Verify(producer_id) => {
                let response = decode_response::<AddPartitionsToTxnRequest>(response);
                api::verification::on_response(&mut self.apis(), producer_id, response.as_ref(), now);
            }
            OutboundRequestKind::ShareStates(part) => {
                share.on_broker_states(cx, replicas, part, response, now)
            }
            OutboundRequestKind::ShareStart(key) => {
                share.on_start_offset(cx, replicas, &key, offsets().as_ref())
            }
            OutboundRequestKind::DeadLetters(number) => {
                let response = decode_response::<ProduceRequest>(response);
                share.on_dead_letters_produced(cx, number, response.as_ref(), now);
            }
            OutboundRequestKind::ShareEnds(waiter) => {
                api::share::offsets::on_end_offsets(&mut self.apis(), waiter, offsets().as_ref());
            }
        }
    }

    fn on_job_done(&mut self, done: JobDone, now: Now) {
        let Self { cx, replicas, coordinators, share, .. } = self;
        match done {
            JobDone::Flushed { partition, result } => {
                if let Some(started_at) = self.flushes.remove(&partition) {
                    cx.metrics.flush_time.record(now.mono.since(started_at));
                }
                replicas.on_flushed(cx, partition, result, now)
            }
            JobDone::Committed { dir_index, partitions, result } => {
                if let Some(started_at) = self.flushes.remove(&partitions[0]) {
                    cx.metrics.flush_time.record(now.mono.since(started_at));
                }
                replicas.on_committed(cx, dir_index, &partitions, result, now)
            }
            JobDone::JournalTrimmed { dir_index, result } => {
                replicas.on_journal_trimmed(cx, dir_index, result)
            }
            JobDone::Log { partition, done } => replicas.on_log_job_done(cx, partition, *done, now),
            JobDone::TrashMeasured { dir_index, result } => {
                replicas.on_trash_measured(cx, dir_index, result, now)
            }
            JobDone::Closed(result) => replicas.on_logs_closed(result),
            JobDone::Cleaned { partition, bytes, result } => {
                replicas.on_cleaned(cx, partition, bytes, result, now)
            }
            JobDone::Scrubbed(done) => replicas.on_scrub_job_done(cx, *done, now),
            JobDone::Copied { partition, number, result } => {
                replicas.on_copied(cx, partition, number, result, now)
            }
            JobDone::DirSynced { partition, number, result } => {
                replicas.on_original_deleted(cx, partition, number, result, now)
            }
            JobDone::Load { partition, loader_id, result } => {
                coordinators.on_load_read(cx, replicas, partition, loader_id, result, now)
            }
            JobDone::RegexesResolved { partition, resolved } => {
                coordinators.on_regexes_resolved(cx, partition, resolved, now)
            }
            JobDone::ShareWarmed { waiter, is_read } => share.resume(cx, replicas, waiter, is_read, now),
            JobDone::Summarized(done) => share.on_summarized(cx, *done),
            JobDone::DeadLettersCopied { number, result } => {
                share.on_dead_letters_copied(cx, number, result, now)
            }
            JobDone::Warmed { waiter, result } => delayed::on_warmed(&mut self.apis(), waiter, result, now),
            JobDone::Searched { waiter, index, result } => {
                api::list_offsets::on_search_done(&mut self.apis(), waiter, index, result)
            }
            JobDone::RemoteRead(done) => {
                let reader = done.reader;
                let offset = done.offset;
                let result = replicas.on_remote_read(cx, *done, now);
                match reader {
                    RemoteReader::Fetch(waiter, index) => {
                        api::fetch::on_remote_read(&mut self.apis(), waiter, index, result, now)
                    }
                    RemoteReader::Share(waiter) => {
                        share.on_remote_read(cx, replicas, waiter, (offset, result), now)
                    }
                }
            }
            JobDone::Repair(id, done) => replicas.on_repair_job_done(cx, id, *done, now),
            JobDone::Remote(done) => self.remote.on_job_done(cx, replicas, *done, now),
            JobDone::Validated(validated) => api::produce::validated(&mut self.apis(), validated, now),
            JobDone::Described { request, frame } => {
                cx.respond(request, ResponseSink { bytes: frame, ..ResponseSink::default() });
            }
            JobDone::TransactionsFiltered(listing) => cx.respond_with(&listing.origin, &listing.response),
            JobDone::LoginVerified { waiter, verified } => {
                api::authentication::on_verified(&mut self.apis(), waiter, verified, now)
            }
            JobDone::Unawaited => {}
        }
    }

    /// Applies a new metadata image, from the lowest component upward.
    fn on_metadata(&mut self, image: Arc<MetadataImage>, changes: &MetadataChanges, now: Now) {
        // The jobs that close the logs write to their directories by name, and the last checkpoints name them
        // too. A new image could give such a name to another topic, so it is left to the next start.
        if self.replicas.has_closed_logs() {
            return;
        }

        if changes.caught_up || self.cx.authorizer.is_loaded() {
            self.cx.authorizer.update(&image);
        }

        self.api.refresh_hints.on_metadata(&self.cx, &image, changes, now.mono);
        self.cx.image = image;
        for topic_id in changes.deleted_topics.keys() {
            self.cx.topic_metrics.remove(*topic_id);
        }

        self.api.on_metadata(&self.cx, changes);
        self.replicas.apply_metadata(&mut self.cx, changes, now);
        self.cx.budgets.audit.configure(&self.cx.config);
        self.dispatch_events(now);

        if changes.acls && self.cx.authorizer.is_enabled() {
            delayed::end_revoked_fetches(&mut self.apis(), now);
        }
        if changes.scram || changes.delegation_tokens {
            api::authentication::close_revoked(&mut self.apis(), now);
        }

        self.remote.on_metadata(&mut self.cx, &mut self.replicas, Some(changes), now);
        self.share.on_metadata(&self.cx, changes, now);
        self.coordinators.on_metadata(&mut self.cx, &mut self.replicas, changes, now);
        self.run_coordinators(now);
    }

    /// Performs the work of each component that is due at `now`.
    fn tick(&mut self, now: Now) {
        self.cx.check_pause(now);
        api::tick(&mut self.apis(), now);
        self.coordinators.tick(&mut self.cx, &mut self.replicas, now);
        self.share.tick(&mut self.cx, &mut self.replicas, now);

        if self.replicas.tick(&mut self.cx, now) && !self.cx.is_stopping {
            api::evict_idle(&mut self.apis(), now);
            self.coordinators.evict_members(&self.cx, now);
            self.cx.budgets.audit.tick(now.mono);
        }

        self.remote.apply_late_configs(&mut self.replicas);
        self.remote.run(&mut self.cx, &mut self.replicas, now);
        if self.offsets_collector.queue.is_empty() {
            self.offsets_collector.queue = self.remote.take_due_offsets(&self.cx, &self.replicas);
        }
        if let Some((partition, backup)) = self.coordinators.collect_offsets(&mut self.offsets_collector) {
            self.remote.back_up_offsets(&mut self.cx, partition, backup, now);
        }

        self.cx.authorizer.tick(now);
        self.cx.rejections.tick(now.mono);
        self.cx.rpc.fail_unsent();
        self.cx.topic_creation.expire_failures(now.mono);
    }

    /// Completes every request, and closes every log.
    fn stop(&mut self, now: Now) {
        self.cx.is_stopping = true;
        api::request_memory::close_waiting(&mut self.apis());
        self.coordinators.unload_all();
        self.run_coordinators(now);

        delayed::expire_all(&mut self.apis(), now);
        self.share.stop(&mut self.cx, &mut self.replicas, now);
        self.dispatch_events(now);

        self.replicas.stop(&mut self.cx, now);
    }

    /// Reports the end of the shutdown to the node and the host, once all logs are closed.
    fn maybe_finish_stop(&mut self) {
        let Some(outcome) = self.replicas.shutdown_result() else { return };

        self.has_stopped = true;
        self.cx.rpc.push(ShardEffect::ToNode(NodeMessage::ShardStopped { shard: self.cx.id, outcome }));
        self.cx.rpc.push(ShardEffect::Stopped);
    }
}
