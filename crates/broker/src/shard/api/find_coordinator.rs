//! FindCoordinator: the broker that coordinates a group, a transactional id or a share partition.
//!
//! Source: KIP-699; Kafka `KafkaApis.handleFindCoordinatorRequest`.

use ottla_coordinator::partitioner::partition_for;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};

use crate::request::RequestContext;
use crate::shard::context::ShardContext;

/// `KeyType` of groups.
pub(super) const GROUP: i8 = 0;
/// `KeyType` of transactional ids.
pub(super) const TRANSACTION: i8 = 1;
/// `KeyType` of share partitions.
const SHARE: i8 = 2;
/// First version that has a list of keys.
pub(super) const BATCHED_FROM: i16 = 4;
/// First version that supports share partitions.
const SHARE_FROM: i16 = 6;

/// Returns `true` if a request looks up share coordinators. In these versions `KeyType` is the first field.
pub(super) fn is_for_share_partitions(version: i16, body: &[u8]) -> bool {
    version >= SHARE_FROM && body.first().is_some_and(|key_type| key_type.cast_signed() == SHARE)
}

/// Returns the coordinator of each key. The versions before [`BATCHED_FROM`] have one key, whose result is at
/// the top level of the response.
pub(crate) fn handle(
    cx: &mut ShardContext,
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let is_batched = context.api_version >= BATCHED_FROM;
    let keys = if is_batched { request.coordinator_keys } else { vec![request.key] };
    let find = |key| find(cx, context, request.key_type, key);
    let mut coordinators: Vec<Coordinator> = keys.into_iter().map(find).collect();
    if is_batched {
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }

    let found = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: found.error_code,
        // Batched versions have no error message.
        error_message: Some(match ErrorCode::from(found.error_code) {
            ErrorCode::NONE => "NONE".to_owned(),
            error => error.message().to_owned(),
        }),
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

fn find(cx: &mut ShardContext, context: &RequestContext, key_type: i8, key: String) -> Coordinator {
    let result = match key_type {
        GROUP => leader_of(cx, context, CONSUMER_OFFSETS, &key),
        TRANSACTION => leader_of(cx, context, TRANSACTION_STATE, &key),
        SHARE if context.api_version >= SHARE_FROM => leader_of(cx, context, SHARE_GROUP_STATE, &key),
        _ => Err(ErrorCode::INVALID_REQUEST),
    };
    match result {
        Ok(Leader { node_id, host, port }) => {
            Coordinator { key, node_id, host, port, ..Coordinator::default() }
        }
        Err(error) => Coordinator {
            key,
            node_id: -1,
            host: String::new(),
            port: -1,
            error_code: error.into(),
            ..Coordinator::default()
        },
    }
}

/// A coordinator's broker, with its address on the client's listener.
struct Leader {
    node_id: i32,
    host: String,
    port: i32,
}

/// Returns the leader of the partition of an internal topic that `key` belongs to. Creates the topic if it is
/// missing.
fn leader_of(
    cx: &mut ShardContext,
    context: &RequestContext,
    topic_name: &str,
    key: &str,
) -> Result<Leader, ErrorCode> {
    let Some(topic) = cx.image.topics.by_name(topic_name) else {
        cx.create_missing_topic(topic_name);
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    };

    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let partition = if count > 0 { topic.partition(partition_for(key, count)) } else { None };

    let leader = partition.and_then(|partition| cx.image.cluster.broker(partition.leader));
    let endpoint =
        leader.filter(|leader| !leader.fenced).and_then(|leader| leader.endpoint(&context.listener));
    let (leader, endpoint) = leader.zip(endpoint).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    Ok(Leader { node_id: leader.id.0, host: endpoint.host.clone(), port: endpoint.port.into() })
}
