//! From a request frame to the handler of its API.
//!
//! Each API has a file of its own. Hot ones (Produce, Fetch) read the frame without copying it; all others are decoded
//! into plain values. Source for the order of the checks: Kafka `SocketServer.Processor`, `KafkaApis.handle`.

use std::sync::Arc;

use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::frame::{self, RequestHeadError};
use ottla_protocol::message::Request;
use ottla_protocol::messages::*;
use ottla_protocol::time::Now;
use ottla_protocol::wire::{DecodeError, Reader};

use crate::node::Node;
use crate::request::connection::ConnectionState;
use crate::request::response::{self, Answer, ResponseSink};
use crate::request::{RequestContext, RequestId, RequestOrigin, describe_cluster};
use crate::shard::Shard;

pub(crate) mod alter_replica_log_dirs;
pub(crate) mod api_versions;
mod cluster_action;
pub(crate) mod delete_records;
pub(crate) mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_scram;
mod describe_topic_partitions;
pub(crate) mod fetch;
mod fetch_request;
mod fetch_response;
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
pub(crate) mod scatter;
pub(crate) mod share;
mod telemetry;
pub(crate) mod transactions;
pub(crate) mod verification;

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
fn kind_of(shard: &Shard, listener: &str) -> Listener {
    let is_controller = shard.config.node.controller_listener_names.iter().any(|name| name == listener);
    if is_controller { Listener::Controller } else { Listener::Broker }
}

/// Handles one frame. `Answer::Close` for whatever Kafka closes the connection on: a frame that cannot be read, an API or
/// version that is not served.
pub(crate) fn dispatch(
    shard: &mut Shard,
    connection: &mut ConnectionState,
    request: RequestId,
    frame: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Answer {
    match try_dispatch(shard, connection, request, frame, sink, now) {
        Ok(answer) => answer,
        Err(error) => {
            if let Some(suppressed) = shard.rejection_log.allow(now.mono) {
                let peer = connection.peer();
                tracing::warn!(%peer, %error, suppressed, "request rejected; closing the connection");
            }
            Answer::Close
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
    shard: &mut Shard,
    connection: &mut ConnectionState,
    request: RequestId,
    frame: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Answer, Refused> {
    let head = frame::decode_request_head(frame)?;
    let api = head.api_key;
    let kind = kind_of(shard, connection.listener());
    if !is_served(api, kind) {
        return Err(Refused::NotServed(api));
    }
    if !head.is_version_known() {
        api_versions::refuse_version(sink, head.correlation_id);
        return Ok(Answer::Ready);
    }
    let context = RequestContext {
        api_key: api,
        api_version: head.api_version,
        correlation_id: head.correlation_id,
        client_id: connection.share_client_id(head.client_id.as_deref()),
        client_address: connection.peer().ip(),
        listener: Arc::clone(connection.listener()),
    };
    request_memory::admit(shard, RequestOrigin { request, context }, &frame[head.body_start..], sink, now)
}

/// Passes an admitted request to its handler.
fn route(
    shard: &mut Shard,
    origin: RequestOrigin,
    body: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Answer, Refused> {
    match origin.context.api_key {
        api if Node::serves(api, kind_of(shard, &origin.context.listener)) => {
            shard.forward_to_node(origin.request, origin.context, body);
            Ok(Answer::Later)
        }
        ApiKey::Produce => Ok(produce::handle(shard, origin, body, 0, sink, now)?),
        ApiKey::Fetch => Ok(fetch::handle(shard, origin, body, 0, sink, now)?),
        _ => dispatch_owned(shard, origin, body, sink, now),
    }
}

/// Decodes a request of this connection's version. Bytes behind it are passed over, as Kafka does.
fn decode<R: Request>(body: &[u8], version: i16) -> Result<R, DecodeError> {
    R::decode(&mut Reader::new(body), version)
}

fn dispatch_owned(
    shard: &mut Shard,
    origin: RequestOrigin,
    body: &[u8],
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Answer, Refused> {
    if origin.context.api_key == ApiKey::WriteTxnMarkers
        && let Err(error) = cluster_action::authorize(shard, &origin.context)
    {
        let request = decode(body, origin.context.api_version)?;
        response::encode(sink, &origin.context, &cluster_action::refuse_markers(request, error));
        return Ok(Answer::Ready);
    }
    if scatter::begin(shard, &origin, body, now)? {
        return Ok(Answer::Later);
    }
    let context = origin.context.clone();
    let version = context.api_version;
    /// Decodes, answers with the expression, encodes.
    macro_rules! reply {
        ($request:ty, |$name:ident| $answer:expr) => {{
            let $name: $request = decode(body, version)?;
            response::encode(sink, &context, &$answer);
            Ok(Answer::Ready)
        }};
    }
    match context.api_key {
        ApiKey::ApiVersions => {
            let request: api_versions_request::ApiVersionsRequest = decode(body, version)?;
            api_versions::answer(shard, &context, &request, sink);
            Ok(Answer::Ready)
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
                metadata::answer(shard, &context, request)
            }
        }),
        ApiKey::DescribeCluster => reply!(describe_cluster_request::DescribeClusterRequest, |request| {
            describe_cluster::brokers(&shard.identity.cluster_id, &shard.image, &context, &request)
        }),
        ApiKey::DescribeUserScramCredentials => {
            reply!(describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest, |request| {
                describe_scram::answer(&shard.image.scram, request)
            })
        }
        ApiKey::DescribeTopicPartitions => {
            reply!(describe_topic_partitions_request::DescribeTopicPartitionsRequest, |request| {
                describe_topic_partitions::answer(shard, &context, &request)
            })
        }
        ApiKey::FindCoordinator => reply!(find_coordinator_request::FindCoordinatorRequest, |request| {
            find_coordinator::answer(shard, &context, request)
        }),
        ApiKey::ListOffsets => {
            let request: list_offsets_request::ListOffsetsRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, list_offsets::answer(shard, origin, &request, now)))
        }
        ApiKey::OffsetForLeaderEpoch => {
            reply!(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest, |request| {
                offset_for_leader_epoch::answer(shard, request, now)
            })
        }
        ApiKey::DeleteRecords => {
            let request: delete_records_request::DeleteRecordsRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, delete_records::answer(shard, origin, request, now)))
        }
        ApiKey::InitProducerId => {
            let request: init_producer_id_request::InitProducerIdRequest = decode(body, version)?;
            Ok(ready_or_later(sink, &context, init_producer_id::answer(shard, origin, &request, now)))
        }
        ApiKey::DescribeConfigs => Ok(describe_configs::handle(shard, origin, decode(body, version)?, sink)),
        ApiKey::DescribeLogDirs => reply!(describe_log_dirs_request::DescribeLogDirsRequest, |request| {
            describe_log_dirs::answer(shard, request, now)
        }),
        ApiKey::AlterReplicaLogDirs => {
            reply!(alter_replica_log_dirs_request::AlterReplicaLogDirsRequest, |request| {
                alter_replica_log_dirs::answer(shard, &request, now)
            })
        }
        ApiKey::DescribeProducers => {
            reply!(describe_producers_request::DescribeProducersRequest, |request| {
                describe_producers::answer(shard, request, now)
            })
        }
        ApiKey::ListConfigResources => {
            reply!(list_config_resources_request::ListConfigResourcesRequest, |request| {
                list_config_resources::answer(shard, version, &request)
            })
        }
        ApiKey::GetTelemetrySubscriptions => {
            reply!(get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest, |request| {
                telemetry::subscriptions(shard, &request)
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
        | ApiKey::ListTransactions => Ok(transactions::handle(shard, origin, body, now)?),
        api if share::answers(api) => Ok(share::handle(shard, origin, body, now)?),
        _ => Ok(groups::handle(shard, origin, body, sink, now)?),
    }
}

/// Encodes the response if it is there.
fn ready_or_later<M: ottla_protocol::message::Response>(
    sink: &mut ResponseSink,
    context: &RequestContext,
    response: Option<M>,
) -> Answer {
    match response {
        Some(message) => {
            response::encode(sink, context, &message);
            Answer::Ready
        }
        None => Answer::Later,
    }
}
