//! The dispatch from a route's handler to the module that implements it.

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::ottla_impersonate_response::OttlaImpersonateResponse;
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;
use ottla_protocol::messages::ottla_query_response::OttlaQueryResponse;
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::{
    Apis, alter_replica_log_dirs, api_versions, decode, delete_records, describe_configs, describe_log_dirs,
    describe_producers, describe_scram, describe_topic_partitions, failures, fetch, find_coordinator, groups,
    init_producer_id, list_config_resources, list_offsets, metadata, offset_for_leader_epoch, produce, sasl,
    share, telemetry, transactions,
};
use crate::message::{NodeMessage, NodeRequest};
use crate::request::response::{Dispatch, ResponseSink, respond};
use crate::request::route::ShardApi;
use crate::request::{RequestBody, RequestContext, RequestOrigin, describe_cluster};
use crate::security::operations::NOT_REQUESTED;
use crate::shard::rpc::ShardEffect;

/// Maximum size in bytes of a query to the monitor.
const QUERY_SIZE_MAX: usize = 1 << 20;

/// Runs a handler of the data plane on this shard. Errors: the body is malformed.
pub(super) fn run(
    apis: &mut Apis<'_>,
    api: ShardApi,
    origin: RequestOrigin,
    body: &mut RequestBody<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let context = &origin.context;
    let version = context.api_version;
    let bytes = body.bytes;

    /// Runs a handler that takes `origin`, and returns `None` if it responds later.
    macro_rules! respond_or_defer {
        ($handler:expr) => {{
            let context = context.clone();
            $handler.map_or(Dispatch::Deferred, |response| respond(sink, &context, response))
        }};
    }

    Ok(match api {
        ShardApi::Produce => produce::handle(apis, origin, body, sink, now)?,
        ShardApi::Fetch => fetch::handle(apis, origin, body.as_fetch(version)?, sink, now),
        ShardApi::Group(api) => groups::handle(apis, api, origin, bytes, now)?,
        ShardApi::Transaction(api) => transactions::handle(apis, api, origin, bytes, now)?,
        ShardApi::Share(api) => share::handle(apis, api, origin, bytes, now)?,
        ShardApi::ShareState(api) => share::state::handle(apis, api, origin, bytes, now)?,
        ShardApi::ListOffsets => {
            respond_or_defer!(list_offsets::handle(apis, origin, &decode(bytes, version)?, now))
        }
        ShardApi::DeleteRecords => {
            respond_or_defer!(delete_records::handle(apis, origin, &decode(bytes, version)?, now))
        }
        ShardApi::InitProducerId => {
            respond_or_defer!(init_producer_id::handle(apis, origin, &decode(bytes, version)?, now))
        }
        ShardApi::DescribeConfigs => describe_configs::handle(apis, origin, decode(bytes, version)?, sink),
        ShardApi::ApiVersions => {
            // A follower sends this request to end its own delayed fetch, when it has a partition to add.
            fetch::interrupt_follower(apis, origin.request.connection, now);
            api_versions::handle(apis, context, &decode(bytes, version)?, sink);
            Dispatch::Done
        }
        ShardApi::Metadata => respond_with_metadata(apis, context, decode(bytes, version)?, sink),
        ShardApi::SaslHandshake => respond(sink, context, sasl::reject_handshake(&decode(bytes, version)?)),
        ShardApi::SaslAuthenticate => {
            respond(sink, context, sasl::reject_authenticate(&decode(bytes, version)?))
        }
        ShardApi::DescribeCluster => {
            let cluster_id = &apis.cx.identity.cluster_id;
            let request = decode(bytes, version)?;
            let mut response = describe_cluster::brokers(cluster_id, &apis.cx.image, context, &request);
            if response.cluster_authorized_operations != NOT_REQUESTED {
                response.cluster_authorized_operations = apis.cx.access(context).cluster_operations();
            }
            respond(sink, context, response)
        }
        ShardApi::DescribeUserScramCredentials => {
            let request = decode(bytes, version)?;
            respond(sink, context, describe_scram::handle(&apis.cx.image.scram, request))
        }
        ShardApi::DescribeTopicPartitions => {
            let request = decode(bytes, version)?;
            respond(sink, context, describe_topic_partitions::handle(apis.cx, context, &request))
        }
        ShardApi::FindCoordinator => {
            let request = decode(bytes, version)?;
            respond(sink, context, find_coordinator::handle(apis.cx, context, request))
        }
        ShardApi::OffsetForLeaderEpoch => {
            let request = decode(bytes, version)?;
            respond(sink, context, offset_for_leader_epoch::handle(apis.cx, apis.replicas, request, now))
        }
        ShardApi::DescribeLogDirs => {
            let request = decode(bytes, version)?;
            respond(sink, context, describe_log_dirs::handle(apis.cx, apis.replicas, request))
        }
        ShardApi::AlterReplicaLogDirs => {
            let request = decode(bytes, version)?;
            let response = alter_replica_log_dirs::handle(apis.cx, apis.replicas, context, &request, now);
            respond(sink, context, response)
        }
        ShardApi::DescribeProducers => {
            let request = decode(bytes, version)?;
            respond(sink, context, describe_producers::handle(apis.cx, apis.replicas, request, now))
        }
        ShardApi::ListConfigResources => {
            let request = decode(bytes, version)?;
            respond(sink, context, list_config_resources::handle(apis.cx, version, &request))
        }
        ShardApi::GetTelemetrySubscriptions => {
            let request = decode(bytes, version)?;
            respond(sink, context, apis.state.telemetry.get_subscriptions(apis.cx, &origin, &request, now))
        }
        ShardApi::OttlaQuery => send_to_monitor(apis, origin, &decode(bytes, version)?, sink),
        // The pipeline handles this API for every request that has a connection.
        ShardApi::OttlaImpersonate => {
            respond(sink, context, OttlaImpersonateResponse::from_error(ErrorCode::INVALID_REQUEST))
        }
        ShardApi::PushTelemetry => {
            let request = telemetry::PushView::new(bytes)?;
            respond(sink, context, apis.state.telemetry.push(apis.cx, &origin, &request, now))
        }
    })
}

/// Responds to a Metadata request, and records the errors of the response.
fn respond_with_metadata(
    apis: &mut Apis<'_>,
    context: &RequestContext,
    request: MetadataRequest,
    sink: &mut ResponseSink,
) -> Dispatch {
    let response = if metadata::is_malformed(context.api_version, &request) {
        metadata::malformed(request)
    } else {
        metadata::handle(apis.cx, context, request)
    };

    metadata::count_errors(apis.cx, &response);
    failures::record_metadata(apis.cx, context, &response);
    respond(sink, context, response)
}

/// Passes a query to the monitor, which responds later.
fn send_to_monitor(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &OttlaQueryRequest,
    sink: &mut ResponseSink,
) -> Dispatch {
    let RequestOrigin { request, context } = origin;
    if body.query.len() > QUERY_SIZE_MAX {
        return respond(sink, &context, OttlaQueryResponse::from_error(ErrorCode::INVALID_REQUEST));
    }

    let body = apis.state.request_memory.copy_body(request, &body.query);
    let query = NodeRequest { shard: apis.cx.id, request, context, body, envelope: None };
    apis.cx.rpc.push(ShardEffect::ToMonitor(Box::new(query)));
    Dispatch::Deferred
}

/// Passes a client's request to the control plane.
pub(super) fn send_to_node(
    apis: &mut Apis<'_>,
    RequestOrigin { request, context }: RequestOrigin,
    body: &[u8],
) {
    if context.api_key == ApiKey::BrokerHeartbeat {
        apis.state.heartbeat_connections.insert(request.connection);
    }

    let body = apis.state.request_memory.copy_body(request, body);
    let request = NodeRequest { shard: apis.cx.id, request, context, body, envelope: None };
    apis.cx.rpc.push(ShardEffect::ToNode(NodeMessage::Request(request)));
}
