//! DescribeProducers: the active producers of partitions.
//!
//! Source: KIP-664; Kafka `ReplicaManager.activeProducerState`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::topic_name;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_producers_request::DescribeProducersRequest;
use ottla_protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;

use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;

/// Describes the active producers of each requested partition. Only a partition's leader has them.
pub(crate) fn handle(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    request: DescribeProducersRequest,
    now: Now,
) -> DescribeProducersResponse {
    // A partition that is listed more than once is described once.
    let mut seen = BTreeMap::<String, BTreeSet<i32>>::new();
    let topics = request.topics.into_iter().map(|topic| {
        let topic_id = cx.image.topics.by_name(&topic.name).map(|topic| topic.id);
        let invalid = topic_name::validate(&topic.name).err();
        let seen = seen.entry(topic.name.clone()).or_default();

        let mut partitions = Vec::new();
        for partition in topic.partition_indexes {
            if !seen.insert(partition) {
                continue;
            }

            let result = match (&invalid, topic_id) {
                (Some(_), _) => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
                (None, None) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                (None, Some(topic_id)) => producers(cx, replicas, PartitionId { topic_id, partition }, now),
            };
            let reason = match (&invalid, topic_id) {
                (Some(invalid), _) => Some(invalid.to_string()),
                (None, None) => Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.message().to_owned()),
                (None, Some(_)) => None,
            };

            partitions.push(PartitionResponse {
                partition_index: partition,
                error_code: result.as_ref().err().copied().unwrap_or(ErrorCode::NONE).into(),
                error_message: reason,
                active_producers: result.unwrap_or_default(),
            });
        }
        TopicResponse { partitions, name: topic.name }
    });

    DescribeProducersResponse { topics: topics.collect(), ..DescribeProducersResponse::default() }
}

fn producers(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    id: PartitionId,
    now: Now,
) -> Result<Vec<ProducerState>, ErrorCode> {
    let missing = cx.missing_partition_error(id);
    let partition = replicas.partition_mut(id).ok_or(missing)?;
    if !partition.is_leader() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    let producers = partition.get_or_open_log(cx, now)?.producers();
    let states = producers.into_iter().map(|producer| ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: producer.producer_epoch.0.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_first_offset.map_or(-1, |offset| offset.0),
    });
    Ok(states.collect())
}
