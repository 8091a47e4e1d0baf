//! The guards of the APIs that read or truncate the logs of partitions.

use ottla_metadata::topic_name;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_protocol::messages::describe_producers_request::DescribeProducersRequest;
use ottla_protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, TopicResponse,
};
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use super::resources::{Decision, message, remove_denied, sort_like};
use crate::security::access::Access;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation::{ClusterAction, Delete, Describe, Read};
use crate::shard::api::list_offsets::{DEBUGGING_REPLICA_ID, EARLIEST_LOCAL};
use crate::shard::context::ShardContext;

/// Guards ListOffsets, which needs `DESCRIBE` on each topic. A request with a replica id also searches
/// records that are not committed, so it needs `CLUSTER_ACTION` on the cluster instead.
pub(super) fn list_offsets(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut ListOffsetsRequest,
) -> Decision<ListOffsetsResponse> {
    let needs_cluster_action = is_for_replicas(request);
    if needs_cluster_action && access.check_cluster(ClusterAction).is_ok() {
        return Decision::Allow;
    }

    let denied = remove_denied(
        &mut request.topics,
        |topic| {
            if needs_cluster_action {
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            } else {
                access.check_topic(Describe, &topic.name)
            }
        },
        |topic, error| {
            let partitions = topic.partitions.iter().map(|partition| ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.into(),
                ..Default::default()
            });
            ListOffsetsTopicResponse { partitions: partitions.collect(), name: topic.name }
        },
    );

    Decision::with_denied(denied, |response: &mut ListOffsetsResponse, denied| response.topics.extend(denied))
}

/// Returns `true` if only brokers may send `request`. The start of a follower's local log reveals no record,
/// and the owner of a topic needs it to turn tiered storage off.
fn is_for_replicas(request: &ListOffsetsRequest) -> bool {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    match request.replica_id {
        -1 => false,
        DEBUGGING_REPLICA_ID => partitions.any(|partition| partition.timestamp != EARLIEST_LOCAL),
        _ => true,
    }
}

/// Guards OffsetForLeaderEpoch, which needs `CLUSTER_ACTION` on the cluster or `DESCRIBE` on each topic.
pub(super) fn offset_for_leader_epoch(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut OffsetForLeaderEpochRequest,
) -> Decision<OffsetForLeaderEpochResponse> {
    if access.allows_on_cluster(ClusterAction) {
        // Without an authorizer, consumers get here too. They need only `DESCRIBE` on the topics, so that is
        // what counts as their usage.
        for topic in &request.topics {
            access.count(Describe, ResourceType::Topic, &topic.topic);
        }
        return Decision::Allow;
    }

    let denied = remove_denied(
        &mut request.topics,
        |topic| access.check_topic(Describe, &topic.topic),
        |topic, error| {
            let partitions = topic.partitions.iter().map(|requested| EpochEndOffset {
                partition: requested.partition,
                error_code: error.into(),
                ..Default::default()
            });
            OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
        },
    );

    Decision::with_denied(denied, |response: &mut OffsetForLeaderEpochResponse, denied| {
        response.topics.extend(denied);
    })
}

/// Guards DeleteRecords, which needs `DELETE` on each topic.
pub(super) fn delete_records(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut DeleteRecordsRequest,
) -> Decision<DeleteRecordsResponse> {
    let denied = remove_denied(
        &mut request.topics,
        |topic| access.check_topic(Delete, &topic.name),
        |topic, error| {
            let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: -1,
                error_code: error.into(),
            });
            DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name }
        },
    );

    Decision::with_denied(denied, |response: &mut DeleteRecordsResponse, denied| {
        response.topics.extend(denied);
    })
}

/// Guards DescribeProducers, which needs `READ` on each topic. The response keeps the order of the request.
pub(super) fn describe_producers(
    _: &ShardContext,
    access: Access<'_>,
    request: &mut DescribeProducersRequest,
) -> Decision<DescribeProducersResponse> {
    let order: Vec<String> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let denied = remove_denied(
        &mut request.topics,
        // As in Kafka, a name that no topic can have gets `INVALID_TOPIC_EXCEPTION` from the handler.
        |topic| topic_name::validate(&topic.name).map_or(Ok(()), |()| access.check_topic(Read, &topic.name)),
        |topic, error| {
            let partitions = topic.partition_indexes.iter().map(|index| PartitionResponse {
                partition_index: *index,
                error_code: error.into(),
                error_message: message(error),
                active_producers: Vec::new(),
            });
            TopicResponse { partitions: partitions.collect(), name: topic.name }
        },
    );

    Decision::with_denied(denied, move |response: &mut DescribeProducersResponse, denied| {
        response.topics.extend(denied);
        sort_like(&mut response.topics, &order, |topic| &topic.name);
    })
}
