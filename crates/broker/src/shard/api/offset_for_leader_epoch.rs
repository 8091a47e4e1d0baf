//! OffsetForLeaderEpoch: the end offset of a leader epoch, with which clients detect log truncation.
//!
//! Source: KIP-101, KIP-320; Kafka `ReplicaManager.lastOffsetForLeaderEpoch`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use ottla_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, PartitionId};

use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;

pub(crate) fn handle(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    request: OffsetForLeaderEpochRequest,
    now: Now,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let topic_id = cx.image.topics.by_name(&topic.topic).map(|topic| topic.id);
        let partitions = topic.partitions.iter().map(|requested| {
            let result = topic_id.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).and_then(|topic_id| {
                find(cx, replicas, PartitionId { topic_id, partition: requested.partition }, requested, now)
            });
            let (error, (epoch, end_offset)) = match result {
                Ok(end) => (ErrorCode::NONE, end),
                Err(error) => (error, (-1, -1)),
            };
            EpochEndOffset {
                error_code: error.into(),
                partition: requested.partition,
                leader_epoch: epoch,
                end_offset,
            }
        });
        OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() }
}

fn find(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    id: PartitionId,
    requested: &OffsetForLeaderPartition,
    now: Now,
) -> Result<(i32, i64), ErrorCode> {
    let missing = cx.missing_partition_error(id);
    let partition = replicas.partition_mut(id).ok_or(missing)?;
    partition.check_epoch(LeaderEpoch(requested.current_leader_epoch))?;
    if !partition.is_leader() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let end = partition.get_or_open_log(cx, now)?.end_offset_for_epoch(LeaderEpoch(requested.leader_epoch));
    if let Some(error) = cx.beyond_log_end_error(now).filter(|_| end.is_none() && requested.leader_epoch >= 0)
    {
        return Err(error);
    }
    Ok(end.map_or((-1, -1), |end| (end.epoch.0, end.end_offset.0)))
}
