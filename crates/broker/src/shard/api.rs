//! From a request frame to the handler of its API.
//!
//! Each API has a file of its own. Hot ones (Produce, Fetch) read the frame without copying it; all others are decoded
//! into plain values. Source for the order of the checks: Kafka `SocketServer.Processor`, `KafkaApis.handle`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::frame::{self, RequestHeadError};
use ottla_protocol::message::Request;
use ottla_protocol::messages::{
    delete_records_request, describe_log_dirs_request, describe_producers_request, list_offsets_request,
    offset_for_leader_epoch_request, *,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::wire::{DecodeError, Reader};

use crate::log_throttle::LogThrottle;
use crate::message::{NodeMessage, NodeRequest};
use crate::node::Node;
use crate::request::connection::ConnectionState;
use crate::request::response::{self, Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestContext, RequestId, RequestOrigin, describe_cluster};
use crate::shard::context::ShardContext;
use crate::shard::coordinator::CoordinatorRuntime;
use crate::shard::purgatory::Purgatory;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::share::Member;
use crate::shard::share::SharePartitionManager;
use api_versions::ApiVersionsCache;
use coordinators::CoordinatorFanOut;
use delayed::DelayedOperation;
use fetch_session::FetchSessions;
use produce::ValidationQueue;
use request_memory::RequestMemory;
use share::sessions::ShareSessions;
use verification::PendingVerifications;

pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
mod cluster_action;
pub(crate) mod coordinators;
pub(crate) mod delayed;
pub(crate) mod delete_records;
pub(crate) mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_scram;
mod describe_topic_partitions;
pub(crate) mod fetch;
mod fetch_request;
mod fetch_response;
mod fetch_session;
mod find_coordinator;
pub(crate) mod groups;
pub(crate) mod init_producer_id;
mod list_config_resources;
pub(crate) mod list_offsets;
pub(crate) mod metadata;
mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod request_memory;
mod sasl;
pub(crate) mod split;
pub(crate) mod share;
mod telemetry;
pub(crate) mod transactions;
pub(crate) mod verification;

/// The state of the API layer on one shard: sessions, caches, and the requests that have no response yet.
pub(crate) struct ApiState {
    purgatory: Purgatory<DelayedOperation>,
    /// Requests that wait for coordinators, by the id of their fan-out.
    coordinator_fan_outs: BTreeMap<u64, CoordinatorFanOut>,
    request_memory: RequestMemory,
    validation_queue: ValidationQueue,
    /// Transactional writes that wait for verification.
    pending_verifications: PendingVerifications,
    sessions: FetchSessions,
    share_sessions: ShareSessions,
    api_versions: ApiVersionsCache,
    /// Connections on which other brokers send heartbeats to this node's controller.
    heartbeat_connections: BTreeSet<ConnectionId>,
    rejection_log: LogThrottle,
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
            validation_queue: ValidationQueue::default(),
            pending_verifications: PendingVerifications::default(),
            sessions: FetchSessions::new(slots, session_bytes_max, &cx.budgets, seed),
            share_sessions: ShareSessions::new(session_bytes_max, &cx.budgets),
            api_versions: ApiVersionsCache::default(),
            heartbeat_connections: BTreeSet::new(),
            rejection_log: LogThrottle::default(),
        }
    }

    /// Returns the time of the next call to [`tick`].
    pub fn next_deadline(&self) -> Monotonic {
        let purgatory = self.purgatory.next_deadline().unwrap_or(Monotonic::NEVER);
        purgatory.min(self.request_memory.next_deadline()).min(self.validation_queue.next_deadline())
    }

    /// Completes a request whose response leaves the shard as an effect.
    pub fn complete(&mut self, request: RequestId) {
        self.request_memory.release(request);
    }

    /// Drops the cached responses that depend on the metadata image.
    pub fn on_metadata(&mut self) {
        self.api_versions.forget();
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

/// Frees what idle or stuck clients hold. Runs once per checkpoint interval.
pub(crate) fn evict_idle(apis: &mut Apis<'_>, now: Now) {
    request_memory::evict_overdue(apis, now);
    apis.state.sessions.evict_idle(now.mono);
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
    apis.state.request_memory.disconnected(connection);
    on_broker_disconnected(apis, connection, now);
    for member in apis.state.share_sessions.disconnected(connection) {
        share::fetch::close_session(apis.cx, &member);
    }
}

/// Reports the end of a connection that a follower fetched on, or that a broker sent heartbeats on.
fn on_broker_disconnected(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    apis.replicas.follower_closed(apis.cx, connection, now);
    if apis.state.heartbeat_connections.remove(&connection) {
        apis.cx.rpc.push(ShardEffect::ToNode(NodeMessage::HeartbeatsEnded { connection }));
    }
}

/// Passes a client's request to the control plane.
fn forward_to_node(apis: &mut Apis<'_>, RequestOrigin { request, context }: RequestOrigin, body: &[u8]) {
    if context.api_key == ApiKey::BrokerHeartbeat {
        apis.state.heartbeat_connections.insert(request.connection);
    }
    let body = apis.state.request_memory.copy_body(request, body);
    let request = NodeRequest { shard: apis.cx.id, request, context, body, envelope: None };
    apis.cx.rpc.push(ShardEffect::ToNode(NodeMessage::Request(request)));
}

/// The APIs that a shard answers by itself.
const SERVED_BY_SHARDS: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::DeleteRecords,
    ApiKey::InitProducerId,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::TxnOffsetCommit,
    ApiKey::DescribeConfigs,
    ApiKey::AlterReplicaLogDirs,
    ApiKey::DescribeLogDirs,
    ApiKey::SaslAuthenticate,
    ApiKey::DeleteGroups,
    ApiKey::OffsetDelete,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::DescribeCluster,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
    ApiKey::GetTelemetrySubscriptions,
    ApiKey::PushTelemetry,
    ApiKey::ListConfigResources,
    ApiKey::DescribeTopicPartitions,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::StreamsGroupDescribe,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareGroupDescribe,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
];

/// What of it is answered on a controller's listener too.
const SERVED_TO_CONTROLLERS: &[ApiKey] = &[
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::DescribeConfigs,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
];

/// Whether this node answers the API on a listener of this kind.
#[must_use]
pub fn is_served(api: ApiKey, listener: Listener) -> bool {
    let by_shards = match listener {
        Listener::Broker => SERVED_BY_SHARDS,
        Listener::Controller => SERVED_TO_CONTROLLERS,
    };
    api.is_served_on(listener) && (by_shards.contains(&api) || Node::serves(api, listener))
}

/// What kind of listener this name is.
fn kind_of(cx: &ShardContext, listener: &str) -> Listener {
    let is_controller = cx.config.node.controller_listener_names.iter().any(|name| name == listener);
    if is_controller { Listener::Controller } else { Listener::Broker }
}

/// Handles one frame. `Dispatch::Close` for whatever Kafka closes the connection on: a frame that cannot be read, an API or
/// version that is not served.
pub(crate) fn dispatch(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    request: RequestId,
    frame: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Dispatch {
    match try_dispatch(apis, connection, request, frame, sink, now) {
        Ok(answer) => answer,
        Err(error) => {
            if let Some(suppressed) = apis.state.rejection_log.allow(now.mono) {
                let peer = connection.peer();
                tracing::warn!(%peer, %error, suppressed, "request rejected; closing the connection");
            }
            Dispatch::Close
        }
    }
}

/// Why a request is not even answered.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error(transparent)]
    Head(#[from] RequestHeadError),
    #[error("{0}")]
    Malformed(#[from] DecodeError),
    #[error("{0} is not served")]
    NotServed(ApiKey),
    #[error("{api} request needs about {estimate} bytes of memory, and the limit is {limit}")]
    TooLarge { api: ApiKey, estimate: usize, limit: usize },
}

fn try_dispatch(
    apis: &mut Apis<'_>,
    connection: &mut ConnectionState,
    request: RequestId,
    frame: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, Refused> {
    let head = frame::decode_request_head(frame)?;
    let api = head.api_key;
    let kind = kind_of(apis.cx, connection.listener());
    if !is_served(api, kind) {
        return Err(Refused::NotServed(api));
    }
    if !head.is_version_known() {
        api_versions::refuse_version(sink, head.correlation_id);
        return Ok(Dispatch::Done);
    }
    let context = RequestContext {
        api_key: api,
        api_version: head.api_version,
        correlation_id: head.correlation_id,
        client_id: connection.share_client_id(head.client_id.as_deref()),
        client_address: connection.peer().ip(),
        listener: Arc::clone(connection.listener()),
    };
    request_memory::admit(apis, RequestOrigin { request, context }, &frame[head.body_start..], sink, now)
}

/// Passes an admitted request to its handler.
fn route(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, Refused> {
    match origin.context.api_key {
        api if Node::serves(api, kind_of(apis.cx, &origin.context.listener)) => {
            forward_to_node(apis, origin, body);
            Ok(Dispatch::Deferred)
        }
        ApiKey::Produce => Ok(produce::handle(apis, origin, body, 0, sink, now)?),
        ApiKey::Fetch => Ok(fetch::handle(apis, origin, body, 0, sink, now)?),
        _ => dispatch_owned(apis, origin, body, sink, now),
    }
}

/// Decodes a request of this connection's version. Bytes behind it are passed over, as Kafka does.
fn decode<R: Request>(body: &[u8], version: i16) -> Result<R, DecodeError> {
    R::decode(&mut Reader::new(body), version)
}

fn dispatch_owned(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, Refused> {
    if origin.context.api_key == ApiKey::WriteTxnMarkers
        && let Err(error) = cluster_action::authorize(apis.cx, &origin.context)
    {
        let request = decode(body, origin.context.api_version)?;
        response::encode(sink, &origin.context, &cluster_action::refuse_markers(request, error));
        return Ok(Dispatch::Done);
    }
    if split::begin(apis, &origin, body, now)? {
        return Ok(Dispatch::Deferred);
    }
    let context = origin.context.clone();
    let version = context.api_version;
    /// Decodes, answers with the expression, encodes.
    macro_rules! reply {
        ($request:ty, |$name:ident| $answer:expr) => {{
            let $name: $request = decode(body, version)?;
            response::encode(sink, &context, &$answer);
            Ok(Dispatch::Done)
        }};
    }
    match context.api_key {
        ApiKey::ApiVersions => {
            let request: api_versions_request::ApiVersionsRequest = decode(body, version)?;
            api_versions::answer(apis, &context, &request, sink);
            Ok(Dispatch::Done)
        }
        ApiKey::SaslHandshake => {
            reply!(sasl_handshake_request::SaslHandshakeRequest, |_request| sasl::refuse_handshake())
        }
        ApiKey::SaslAuthenticate => {
            reply!(sasl_authenticate_request::SaslAuthenticateRequest, |_request| sasl::refuse_authenticate())
        }
        ApiKey::Metadata => reply!(metadata_request::MetadataRequest, |request| {
            if metadata::is_malformed(version, &request) {
                metadata::malformed(request)
            } else {
                metadata::answer(apis.cx, &context, request)
            }
        }),
        ApiKey::DescribeCluster => reply!(describe_cluster_request::DescribeClusterRequest, |request| {
            describe_cluster::brokers(&apis.cx.identity.cluster_id, &apis.cx.image, &context, &request)
        }),
        ApiKey::DescribeUserScramCredentials => {
            reply!(describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest, |request| {
                describe_scram::answer(&apis.cx.image.scram, request)
            })
        }
        ApiKey::DescribeTopicPartitions => {
            reply!(describe_topic_partitions_request::DescribeTopicPartitionsRequest, |request| {
                describe_topic_partitions::answer(apis.cx, &context, &request)
            })
        }
        ApiKey::FindCoordinator => reply!(find_coordinator_request::FindCoordinatorRequest, |request| {
            find_coordinator::answer(apis.cx, &context, request)
        }),
        ApiKey::ListOffsets => {
            let request: list_offsets_request::ListOffsetsRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, list_offsets::answer(apis, origin, &request, now)))
        }
        ApiKey::OffsetForLeaderEpoch => {
            reply!(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest, |request| {
                offset_for_leader_epoch::answer(apis.cx, apis.replicas, request, now)
            })
        }
        ApiKey::DeleteRecords => {
            let request: delete_records_request::DeleteRecordsRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, delete_records::answer(apis, origin, request, now)))
        }
        ApiKey::InitProducerId => {
            let request: init_producer_id_request::InitProducerIdRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, init_producer_id::answer(apis, origin, &request, now)))
        }
        ApiKey::DescribeConfigs => Ok(describe_configs::handle(apis, origin, decode(body, version)?, sink)),
        ApiKey::DescribeLogDirs => reply!(describe_log_dirs_request::DescribeLogDirsRequest, |request| {
            describe_log_dirs::answer(apis.cx, apis.replicas, request, now)
        }),
        ApiKey::AlterReplicaLogDirs => {
            reply!(alter_replica_log_dirs_request::AlterReplicaLogDirsRequest, |request| {
                alter_replica_log_dirs::answer(apis.cx, apis.replicas, &request, now)
            })
        }
        ApiKey::DescribeProducers => {
            reply!(describe_producers_request::DescribeProducersRequest, |request| {
                describe_producers::answer(apis.cx, apis.replicas, request, now)
            })
        }
        ApiKey::ListConfigResources => {
            reply!(list_config_resources_request::ListConfigResourcesRequest, |request| {
                list_config_resources::answer(apis.cx, version, &request)
            })
        }
        ApiKey::GetTelemetrySubscriptions => {
            reply!(get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest, |request| {
                telemetry::subscriptions(apis.cx, &request)
            })
        }
        ApiKey::PushTelemetry => {
            reply!(push_telemetry_request::PushTelemetryRequest, |request| telemetry::push(&request))
        }
        ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::WriteTxnMarkers
        | ApiKey::TxnOffsetCommit
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions => Ok(transactions::handle(apis, origin, body, now)?),
        api if share::answers(api) => Ok(share::handle(apis, origin, body, now)?),
        _ => Ok(groups::handle(apis, origin, body, sink, now)?),
    }
}

/// Encodes the response if it is there.
fn ready_or_later<M: ottla_protocol::message::Response>(
    sink: &mut ResponseSink,
    context: &RequestContext,
    response: Option<M>,
) -> Dispatch {
    match response {
        Some(message) => {
            response::encode(sink, context, &message);
            Dispatch::Done
        }
        None => Dispatch::Deferred,
    }
}
