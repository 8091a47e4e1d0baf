//! DeleteRecords: raises the log start offset, on every replica that is alive before it is answered.
//!
//! Source: KIP-107; Kafka `ReplicaManager.deleteRecords`, `Partition.deleteRecordsOnLeader`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};

use crate::internal_topics;
use crate::purgatory::ParkedId;
use crate::shard::{RequestOrigin, Shard, Waiting};

/// "Everything below the high watermark".
const HIGH_WATERMARK: i64 = -1;

/// A request that waits until every replica that is alive has deleted the same.
pub(crate) struct Parked {
    origin: RequestOrigin,
    response: DeleteRecordsResponse,
    /// By partition, the indexes of its topic and of itself in the response.
    waiting: BTreeMap<PartitionId, (usize, usize)>,
}

/// Answers now, or parks the request: followers hear of it with their next fetch.
pub(crate) fn answer(
    shard: &mut Shard,
    origin: RequestOrigin,
    request: DeleteRecordsRequest,
    now: Now,
) -> Option<DeleteRecordsResponse> {
    let mut response = DeleteRecordsResponse::default();
    let mut waiting = BTreeMap::new();
    let mut needs = Vec::new();
    let deadline = now.mono + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    for topic in request.topics {
        let topic_id = shard.image.topics.by_name(&topic.name).map(|topic| topic.id);
        // Of a partition that is named twice the last offset counts.
        let asked: BTreeMap<i32, i64> =
            topic.partitions.iter().map(|p| (p.partition_index, p.offset)).collect();
        let mut partitions = Vec::with_capacity(asked.len());
        for (partition, offset) in asked {
            let id = PartitionId { topic_id: topic_id.unwrap_or_default(), partition };
            let result = topic_id
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                .and_then(|_| delete(shard, &topic.name, id, offset, now));
            let (mut error, mut low_watermark) = (result.err().unwrap_or(ErrorCode::NONE), -1);
            if let Ok(log_start) = result {
                let reached = low_watermark_of(shard, id, log_start);
                low_watermark = reached.0;
                if reached < log_start {
                    error = ErrorCode::REQUEST_TIMED_OUT;
                    waiting.insert(id, (response.topics.len(), partitions.len()));
                    needs.push((id, log_start));
                }
            }
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition,
                low_watermark,
                error_code: error.into(),
            });
        }
        if !partitions.is_empty() {
            response.topics.push(DeleteRecordsTopicResult { partitions, name: topic.name });
        }
    }
    if waiting.is_empty() {
        return Some(response);
    }
    let connection = origin.request.connection;
    let parked = Box::new(Parked { origin, response, waiting });
    let waiter = shard.purgatory.park(Waiting::DeleteRecords(parked), deadline, Some(connection));
    for (id, log_start) in needs {
        if let Some(replicas) = shard.partitions.get_mut(&id).and_then(|it| it.replicas.as_mut()) {
            replicas.deletes.push((log_start, waiter));
        }
    }
    None
}

/// Below this offset every replica that is alive has deleted everything.
fn low_watermark_of(shard: &Shard, id: PartitionId, log_start: Offset) -> Offset {
    let replicas = shard.partitions.get(&id).and_then(|partition| partition.replicas.as_ref());
    let reign = replicas.and_then(|replicas| replicas.leading());
    reign.map_or(log_start, |reign| reign.low_watermark(log_start))
}

/// Followers of a partition have deleted, too: answers whoever waited for the last of them.
pub(crate) fn advance(shard: &mut Shard, id: PartitionId) {
    let Some(partition) = shard.partitions.get_mut(&id) else { return };
    let Some(replicas) = partition.replicas.as_mut().filter(|replicas| !replicas.deletes.is_empty()) else {
        return;
    };
    let Some(reign) = replicas.leading() else { return };
    let reached = reign.low_watermark(Offset(i64::MAX));
    let deletes = std::mem::take(&mut replicas.deletes);
    let (done, rest) = deletes.into_iter().partition(|(needed, _)| *needed <= reached);
    replicas.deletes = rest;
    let done: Vec<(Offset, ParkedId)> = done;
    for (log_start, waiter) in done {
        self::done(shard, waiter, id, log_start);
    }
}

/// Nobody else has to delete anything.
pub(crate) fn done(shard: &mut Shard, waiter: ParkedId, id: PartitionId, log_start: Offset) {
    settle(shard, waiter, id, log_start.0, ErrorCode::NONE);
}

/// The partition is led elsewhere, or gone.
pub(crate) fn fail(shard: &mut Shard, waiter: ParkedId, id: PartitionId, error: ErrorCode) {
    settle(shard, waiter, id, -1, error);
}

fn settle(shard: &mut Shard, waiter: ParkedId, id: PartitionId, low_watermark: i64, error: ErrorCode) {
    let Some(Waiting::DeleteRecords(parked)) = shard.purgatory.get_mut(waiter) else { return };
    let Some((topic, partition)) = parked.waiting.remove(&id) else { return };
    let slot = &mut parked.response.topics[topic].partitions[partition];
    (slot.low_watermark, slot.error_code) = (low_watermark, error.into());
    if parked.waiting.is_empty()
        && let Some(Waiting::DeleteRecords(parked)) = shard.purgatory.take(waiter)
    {
        expire(shard, &parked);
    }
}

/// Answers with what is known. Of those that still wait the response says that their time is up.
pub(crate) fn expire(shard: &mut Shard, parked: &Parked) {
    shard.respond_with(&parked.origin, &parked.response);
}

/// Returns the new log start offset.
fn delete(
    shard: &mut Shard,
    topic: &str,
    id: PartitionId,
    offset: i64,
    now: Now,
) -> Result<Offset, ErrorCode> {
    let missing = shard.missing_partition_error(id);
    let disk = Arc::clone(&shard.disk);
    let partition = shard.partitions.get_mut(&id).ok_or(missing)?;
    if !partition.is_leader {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    if internal_topics::is_internal(topic) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let policy = partition.settings.topic.cleanup_policy;
    if policy.compact && !policy.delete {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    // Opening the log settles the high watermark.
    partition.log(&disk, now)?;
    let high_watermark = partition.high_watermark;
    let log = partition.log(&disk, now)?;
    let offset = if offset == HIGH_WATERMARK { high_watermark } else { Offset(offset) };
    if offset.0 < 0 || offset > high_watermark {
        let retriable = shard.beyond_log_end_error(now).filter(|_| offset > high_watermark);
        return Err(retriable.unwrap_or(ErrorCode::OFFSET_OUT_OF_RANGE));
    }
    // What is deleted already is no error: the answer says where the log begins.
    if offset > log.log_start_offset() {
        log.advance_log_start_offset(offset);
    }
    let log_start = log.log_start_offset();
    shard.touch(id);
    Ok(log_start)
}
