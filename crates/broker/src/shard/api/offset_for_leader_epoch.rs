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

/// Returns the end of the requested leader epoch for each partition. An unknown epoch has the epoch and the
/// offset -1.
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
            let (error, end) = match result {
                Ok(end) => (ErrorCode::NONE, end),
                Err(error) => (error, EpochEnd::UNKNOWN),
            };
            EpochEndOffset {
                error_code: error.into(),
                partition: requested.partition,
                leader_epoch: end.leader_epoch,
                end_offset: end.end_offset,
            }
        });
        OffsetForLeaderTopicResult { partitions: partitions.collect(), topic: topic.topic }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() }
}

/// The latest leader epoch of a log that is not above the requested one, and its end offset (exclusive).
struct EpochEnd {
    leader_epoch: i32,
    end_offset: i64,
}

impl EpochEnd {
    const UNKNOWN: Self = Self { leader_epoch: -1, end_offset: -1 };
}

fn find(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    id: PartitionId,
    requested: &OffsetForLeaderPartition,
    now: Now,
) -> Result<EpochEnd, ErrorCode> {
    let missing = cx.missing_partition_error(id);
    let partition = replicas.partition_mut(id).ok_or(missing)?;
    partition.check_epoch(LeaderEpoch(requested.current_leader_epoch))?;
    if !partition.is_leader() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    let end = partition.get_or_open_log(cx, now)?.end_offset_for_epoch(LeaderEpoch(requested.leader_epoch));

    // After the broker's lease has expired, an epoch that the log lacks may be that of a new leader.
    if let Some(error) = cx.beyond_log_end_error(now)
        && end.is_none()
        && requested.leader_epoch >= 0
    {
        return Err(error);
    }

    Ok(end.map_or(EpochEnd::UNKNOWN, |end| EpochEnd {
        leader_epoch: end.epoch.0,
        end_offset: end.end_offset.0,
    }))
}
