//! The API layer of a shard: the request [`pipeline`], the handlers, and the state that they keep.
//!
//! Each API has its own module. Produce and Fetch read the frame without copying it; all other requests are
//! decoded into owned values.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::api::Listener;
use ottla_protocol::message::Request;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::{DecodeError, Reader};

use crate::log_throttle::LogThrottle;
use crate::message::NodeMessage;
use crate::request::{ConnectionId, RequestContext, RequestId};
use crate::shard::context::ShardContext;
use crate::shard::coordinator::CoordinatorRuntime;
use crate::shard::purgatory::Purgatory;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::share::Member;
use crate::shard::share::SharePartitionManager;
use api_versions::ApiVersionsCache;
use authorization::resources::Amendments;
use coordinators::CoordinatorFanOut;
use delayed::DelayedOperation;
use fetch_session::FetchSessions;
use log_wait::LogWaiters;
use measurement::MeasuredRequests;
use produce::ValidationQueue;
use refresh_hints::RefreshHints;
use request_memory::RequestMemory;
use share::sessions::ShareSessions;
use telemetry::Telemetry;
use throttling::MeteredRequests;
use verification::PendingVerifications;

pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
pub(crate) mod authentication;
mod authorization;
pub(crate) mod coordinators;
pub(crate) mod delayed;
pub(crate) mod delete_records;
pub(crate) mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_scram;
mod describe_topic_partitions;
mod failures;
pub(crate) mod fetch;
mod fetch_request;
mod fetch_response;
mod fetch_session;
mod find_coordinator;
pub(crate) mod groups;
mod handlers;
mod impersonation;
pub(crate) mod init_producer_id;
mod list_config_resources;
pub(crate) mod list_offsets;
pub(crate) mod log_wait;
pub(crate) mod measurement;
pub(crate) mod metadata;
mod offset_for_leader_epoch;
pub(crate) mod pipeline;
pub(crate) mod produce;
mod refresh_hints;
pub(crate) mod request_memory;
mod sasl;
pub(crate) mod share;
mod split;
mod telemetry;
pub(crate) mod throttling;
pub(crate) mod transactions;
pub(crate) mod verification;

/// The state of the API layer on one shard: sessions, caches, and the requests that have no response yet.
pub(crate) struct ApiState {
    purgatory: Purgatory<DelayedOperation>,
    /// Requests that wait for coordinators, by the id of their fan-out.
    coordinator_fan_outs: BTreeMap<u64, CoordinatorFanOut>,
    request_memory: RequestMemory,
    pub metered: MeteredRequests,
    pub measured: MeasuredRequests,
    pub amendments: Amendments,
    validation_queue: ValidationQueue,
    log_waiters: LogWaiters,
    /// Transactional writes that wait for verification.
    pending_verifications: PendingVerifications,
    sessions: FetchSessions,
    share_sessions: ShareSessions,
    api_versions: ApiVersionsCache,
    pub telemetry: Telemetry,
    pub refresh_hints: RefreshHints,
    /// Connections on which other brokers send heartbeats to this node's controller.
    heartbeat_connections: BTreeSet<ConnectionId>,
    logins: authentication::Logins,
    rejection_log: LogThrottle,
    impersonation_log: impersonation::ImpersonationLog,
    /// The requests in flight, for the request log. Empty unless trace logging is enabled.
    traced_requests: BTreeMap<RequestId, RequestContext>,
}

/// The components that handlers with several steps use, borrowed for one call. Source: Kafka `KafkaApis`.
///
/// A handler that needs only the context, or the context and the replicas, takes those instead.
pub(crate) struct Apis<'a> {
    pub cx: &'a mut ShardContext,
    pub state: &'a mut ApiState,
    pub replicas: &'a mut ReplicaManager,
    pub coordinators: &'a mut CoordinatorRuntime,
    pub share: &'a mut SharePartitionManager,
}

impl ApiState {
    pub fn new(cx: &ShardContext, seed: u64) -> Self {
        let slots = usize::try_from(cx.config.network.fetch_session_cache_slots).unwrap_or(0);
        let session_bytes_max = cx.budgets.process_memory.for_sessions(&cx.config);
        Self {
            purgatory: Purgatory::default(),
            coordinator_fan_outs: BTreeMap::new(),
            request_memory: RequestMemory::default(),
            metered: MeteredRequests::default(),
            measured: MeasuredRequests::default(),
            amendments: Amendments::default(),
            validation_queue: ValidationQueue::default(),
            log_waiters: LogWaiters::default(),
            pending_verifications: PendingVerifications::default(),
            sessions: FetchSessions::new(slots, session_bytes_max, &cx.budgets, seed),
            share_sessions: ShareSessions::new(session_bytes_max, &cx.budgets),
            api_versions: ApiVersionsCache::default(),
            telemetry: Telemetry::new(cx),
            refresh_hints: RefreshHints::default(),
            heartbeat_connections: BTreeSet::new(),
            logins: authentication::Logins::default(),
            rejection_log: LogThrottle::default(),
            impersonation_log: impersonation::ImpersonationLog::default(),
            traced_requests: BTreeMap::new(),
        }
    }

    /// Returns the time of the next call to [`tick`].
    pub fn next_deadline(&self) -> Monotonic {
        let purgatory = self.purgatory.next_deadline().unwrap_or(Monotonic::NEVER);
        purgatory.min(self.request_memory.next_deadline()).min(self.validation_queue.next_deadline())
    }

    /// Updates the state that depends on the metadata image.
    pub fn on_metadata(&mut self, cx: &ShardContext, changes: &MetadataChanges) {
        self.telemetry.on_metadata(cx, changes);
        self.api_versions.invalidate();
    }

    /// Drops a member's share session, because the member has opened a new one on another shard.
    pub fn forget_share_session(&mut self, member: &Member) {
        self.share_sessions.forget(member);
    }

    /// Returns `true` if another broker has sent heartbeats on this connection.
    pub fn is_heartbeat_connection(&self, connection: ConnectionId) -> bool {
        self.heartbeat_connections.contains(&connection)
    }
}

/// Handles the timeouts and retries that are due.
pub(crate) fn tick(apis: &mut Apis<'_>, now: Now) {
    delayed::expire_due(apis, now);
    request_memory::retry_waiting(apis, now);
    produce::start_validation(apis, now);
}

/// Releases the memory and the sessions of idle or stuck clients, and of the largest user of a full budget.
/// Runs once per checkpoint interval.
pub(crate) fn evict_idle(apis: &mut Apis<'_>, now: Now) {
    request_memory::evict_overdue(apis, now);
    apis.state.sessions.evict_idle(now.mono);

    let sessions_max = usize::try_from(apis.cx.config.share_groups.sessions_max).unwrap_or(0);
    for member in apis.state.share_sessions.evict(sessions_max) {
        share::fetch::close_session(apis.cx, &member);
    }

    let purgatory = &apis.state.purgatory;
    apis.cx.rpc.retain_fan_outs(|waiter| purgatory.contains(waiter));
}

/// Handles a client's shutdown of its sending side.
pub(crate) fn on_half_closed(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    delayed::shorten_long_polls(apis, connection, now);
    // Brokers never half-close a connection, and failover must not wait for their last request.
    on_broker_disconnected(apis, connection, now);
}

/// Drops the requests and sessions of a closed connection.
pub(crate) fn on_disconnected(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    apis.state.purgatory.forget(connection);
    apis.state.logins.disconnected(connection);
    apis.state.amendments.disconnected(connection);
    apis.state.request_memory.disconnected(connection);
    apis.state.metered.disconnected(connection);
    apis.state.telemetry.disconnected(apis.cx, connection);
    apis.state.measured.disconnected(connection);
    apis.state.refresh_hints.disconnected(connection);
    apis.state.traced_requests.extract_if(connection.requests(), |_, _| true).for_each(drop);

    on_broker_disconnected(apis, connection, now);
    for member in apis.state.share_sessions.disconnected(connection) {
        share::fetch::close_session(apis.cx, &member);
    }
    apis.state.sessions.disconnected(connection);
}

/// Reports the end of a connection that a follower fetched on, or that a broker sent heartbeats on.
fn on_broker_disconnected(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    apis.replicas.on_connection_closed(apis.cx, connection, now);
    if apis.state.heartbeat_connections.remove(&connection) {
        apis.cx.rpc.push(ShardEffect::ToNode(NodeMessage::HeartbeatsEnded { connection }));
    }
}

/// Returns the kind of the listener with this name.
fn listener_kind(cx: &ShardContext, listener: &str) -> Listener {
    let is_controller = cx.config.node.controller_listener_names.iter().any(|name| name == listener);
    if is_controller { Listener::Controller } else { Listener::Broker }
}

/// Decodes a request body. Trailing bytes are ignored, as in Kafka.
fn decode<R: Request>(body: &[u8], version: i16) -> Result<R, DecodeError> {
    R::decode(&mut Reader::new(body), version)
}
