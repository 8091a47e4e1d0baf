//! DeleteRecords: raises the log start offset. The response waits until the new offset is on the disk of
//! every replica that is alive or could be elected, so that neither a crash nor a leader change brings the
//! records back.
//!
//! Source: KIP-107; Kafka `ReplicaManager.deleteRecords`, `Partition.deleteRecordsOnLeader`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_coordinator::delay::deletion_fence;
use ottla_metadata::audit::{Action, Change, Value};
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::queues::DELAY_CLIENT_ID;
use ottla_metadata::topic_name;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{DeleteRecordsRequest, DeleteRecordsTopic};
use ottla_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};
use ottla_storage::proof::DeletedPrefix;

use super::Apis;
use super::delayed::DelayedOperation;
use crate::request::{RequestContext, RequestOrigin};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::partition::Partition;

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// Minimum wait for the sync of a partition without followers, which Kafka acknowledges whatever the timeout
/// is.
const LOCAL_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// The sender of a deletion.
#[derive(Clone, Copy)]
enum Deleter {
    /// The synchronizer of a mirror, which deletes records that the source of a copy has deleted. `fence` is
    /// the request's `timeout_ms`, which must be the [`deletion_fence`] of the topic's id: the request names
    /// the topic only by name, and must not affect a later copy with that name.
    Mirror { fence: i32 },
    /// The scheduler of a delay topic, which deletes the records that it has released.
    Scheduler,
    /// Any other client or service.
    Other,
}

/// The log start offset of a partition before and after a deletion.
#[derive(Clone, Copy)]
struct LogStarts {
    before: Offset,
    after: Offset,
}

/// A DeleteRecords that waits until every live replica has raised its log start offset.
pub(crate) struct DelayedDeleteRecords {
    origin: RequestOrigin,
    response: DeleteRecordsResponse,
    /// The pending partitions, each with its topic index and partition index in the response.
    waiting: BTreeMap<PartitionId, (usize, usize)>,
}

/// Handles a DeleteRecords. Returns `None` if it is delayed: followers learn the new log start offset from
/// their next fetch.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: &DeleteRecordsRequest,
    now: Now,
) -> Option<DeleteRecordsResponse> {
    let is_mirror_service = apis.cx.is_mirror_service(&origin.context);
    let deleter =
        if is_mirror_service { Deleter::Mirror { fence: request.timeout_ms } } else { Deleter::Other };

    let mut response = DeleteRecordsResponse::default();
    let mut waiting = BTreeMap::new();
    let mut awaited_log_starts = Vec::new();
    let mut timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    for topic in merge_duplicate_topics(&request.topics) {
        let topic_id = apis.cx.image.topics.by_name(&topic.name).map(|topic| topic.id);

        // If a partition is listed twice, the last offset wins.
        let requested: BTreeMap<i32, i64> = topic
            .partitions
            .iter()
            .map(|partition| (partition.partition_index, partition.offset))
            .collect_map();

        let mut partitions = Vec::with_capacity(requested.len());
        let mut changes = Vec::new();
        for (partition, offset) in requested {
            let id = PartitionId { topic_id: topic_id.unwrap_or_default(), partition };
            let result = topic_id
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                .and_then(|_| delete(apis, &topic.name, id, offset, deleter, now));

            let mut error = result.err().unwrap_or(ErrorCode::NONE);
            let mut low_watermark = -1;
            if let Ok(LogStarts { before, after: log_start }) = result {
                if log_start > before && !is_routine(apis, &origin.context, id) {
                    changes.push(Change::of_partition(
                        &topic.name,
                        partition,
                        Value::of(before),
                        Value::of(log_start),
                    ));
                }

                // The low watermark is the log start offset that all replicas have reached. Until it is the
                // new one, the result is a timeout, which `complete_partition` replaces.
                let reached = apis.replicas.partition(id).map_or(Offset::UNKNOWN, Partition::low_watermark);
                low_watermark = reached.0;
                if reached < log_start {
                    error = ErrorCode::REQUEST_TIMED_OUT;
                    waiting.insert(id, (response.topics.len(), partitions.len()));
                    awaited_log_starts.push((id, log_start));
                }
            }

            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition,
                low_watermark,
                error_code: error.into(),
            });
        }

        // The leader has deleted the records, even if the request later times out.
        if !changes.is_empty() {
            let event =
                apis.cx.topic_event(&origin.context, Action::RecordsDelete, &topic.name, changes, now);
            apis.cx.record_change(&origin.context, event, now);
        }

        if !partitions.is_empty() {
            response.topics.push(DeleteRecordsTopicResult { partitions, name: topic.name });
        }
    }

    if waiting.is_empty() {
        return Some(response);
    }

    // Without followers, the request waits only for this broker's sync, which a short timeout must not fail.
    if waiting
        .keys()
        .all(|id| apis.replicas.partition(*id).is_some_and(|partition| partition.replicas().is_none()))
    {
        timeout = timeout.max(LOCAL_SYNC_TIMEOUT);
    }

    let connection = origin.request.connection;
    let deadline = now.mono + timeout;
    let delayed = Box::new(DelayedDeleteRecords { origin, response, waiting });
    let waiter =
        apis.state.purgatory.park(DelayedOperation::DeleteRecords(delayed), deadline, Some(connection));

    for (id, log_start) in awaited_log_starts {
        if let Some(partition) = apis.replicas.partition_mut(id) {
            partition.await_deletion(log_start, waiter, |other| apis.state.purgatory.contains(other));
        }
    }
    None
}

/// Returns one entry for each topic, at the position of its first one, with the partitions of all its entries
/// in request order. A partition must have only one result, because it waits for only one offset.
pub(super) fn merge_duplicate_topics(topics: &[DeleteRecordsTopic]) -> Vec<DeleteRecordsTopic> {
    let mut merged: Vec<DeleteRecordsTopic> = Vec::new();
    let mut positions = BTreeMap::<&str, usize>::new();
    for topic in topics {
        if let Some(&position) = positions.get(topic.name.as_str()) {
            merged[position].partitions.extend_from_slice(&topic.partitions);
        } else {
            positions.insert(&topic.name, merged.len());
            merged.push(topic.clone());
        }
    }
    merged
}

/// Returns `true` if a node deletes the released records of a delay topic or of its copy, which is no event
/// of the audit log.
fn is_routine(apis: &Apis<'_>, context: &RequestContext, id: PartitionId) -> bool {
    let is_delay_service = context.client_id.as_deref() == Some(DELAY_CLIENT_ID)
        && apis.cx.access(context).allows_on_cluster(AclOperation::ClusterAction);
    let is_service = is_delay_service || apis.cx.is_mirror_service(context);
    is_service && apis.replicas.partition(id).is_some_and(Partition::is_delay_topic)
}

/// Completes the requests whose offsets the low watermark has reached.
pub(crate) fn advance(apis: &mut Apis<'_>, id: PartitionId) {
    let Some(partition) = apis.replicas.partition_mut(id) else { return };
    for (log_start, waiter) in partition.take_completed_deletions() {
        complete_partition(apis, waiter, id, log_start.0, ErrorCode::NONE);
    }
}

/// Fails a partition that was deleted or has another leader.
pub(crate) fn fail(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId, error: ErrorCode) {
    complete_partition(apis, waiter, id, -1, error);
}

/// Stores the result of one partition, and sends the response after the last one.
fn complete_partition(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    id: PartitionId,
    low_watermark: i64,
    error: ErrorCode,
) {
    let Some(DelayedOperation::DeleteRecords(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some((topic, partition)) = delayed.waiting.remove(&id) else { return };
    let slot = &mut delayed.response.topics[topic].partitions[partition];
    slot.low_watermark = low_watermark;
    slot.error_code = error.into();

    if delayed.waiting.is_empty()
        && let Some(DelayedOperation::DeleteRecords(delayed)) = apis.state.purgatory.take(waiter)
    {
        expire(apis.cx, &delayed);
    }
}

/// Sends the response. Partitions that are still pending have `REQUEST_TIMED_OUT`.
pub(crate) fn expire(cx: &mut ShardContext, delayed: &DelayedDeleteRecords) {
    cx.respond_with(&delayed.origin, &delayed.response);
}

/// Raises the log start offset of a partition that this broker leads in `leader_epoch`, and returns it.
pub(crate) fn delete_in_epoch(
    apis: &mut Apis<'_>,
    id: PartitionId,
    leader_epoch: LeaderEpoch,
    offset: Offset,
    now: Now,
) -> Result<Offset, ErrorCode> {
    let topic = apis.cx.image.topics.by_id(id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.name.clone();
    if apis.replicas.partition(id).is_none_or(|partition| partition.leader_epoch() != leader_epoch) {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    delete(apis, &topic, id, offset.0, Deleter::Scheduler, now).map(|log_starts| log_starts.after)
}

/// Raises the log start offset of one partition to `offset`, or to the high watermark for [`HIGH_WATERMARK`].
fn delete(
    apis: &mut Apis<'_>,
    topic: &str,
    id: PartitionId,
    offset: i64,
    deleter: Deleter,
    now: Now,
) -> Result<LogStarts, ErrorCode> {
    let missing = apis.cx.missing_partition_error(id);
    let partition = apis.replicas.partition_mut(id).ok_or(missing)?;
    if !partition.is_leader() {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    // Only its mirror deletes records of a mirror topic. A protected topic allows no deletion, except that of
    // the released records of a delay topic.
    let is_protected = partition.topic_config().topic.delete_protection;
    let is_allowed = match deleter {
        Deleter::Mirror { fence } => fence == deletion_fence(id.topic_id) && partition.is_mirror(),
        Deleter::Scheduler => !partition.is_mirror() && (partition.is_delay_topic() || !is_protected),
        Deleter::Other => !partition.is_mirror() && !is_protected,
    };
    if !is_allowed {
        return Err(ErrorCode::POLICY_VIOLATION);
    }

    if topic_name::is_listed_as_internal(topic) || topic == topic_name::REMOTE_LOG_METADATA {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }

    // The source of a compacted copy may have had another policy when it deleted the records.
    let policy = partition.topic_config().topic.cleanup_policy;
    if policy.compact && !policy.delete && !partition.is_mirror() {
        return Err(ErrorCode::POLICY_VIOLATION);
    }

    // Opening the log initializes the high watermark.
    partition.get_or_open_log(apis.cx, now)?;
    let high_watermark = partition.high_watermark();
    let role = partition.role();
    let log = partition.get_or_open_log(apis.cx, now)?;
    let offset = if offset == HIGH_WATERMARK { high_watermark } else { Offset(offset) };
    if offset.0 < 0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }

    // An offset below the log start offset is not an error: the response reports the current one.
    let before = log.deleted_end();
    let log_start = offset.max(before);

    // Only committed records may be deleted, so an offset above the high watermark is an error.
    let Some(deleted) = DeletedPrefix::by_order(role, log_start, high_watermark) else {
        return Err(apis.cx.beyond_log_end_error(now).unwrap_or(ErrorCode::OFFSET_OUT_OF_RANGE));
    };

    log.delete_prefix(deleted);
    if log_start > before {
        notify_followers(apis, id, now);
    }
    apis.replicas.mark_changed(id);
    Ok(LogStarts { before, after: log_start })
}

/// Completes the followers' pending fetches, so that they learn the log start offset without waiting for
/// records.
fn notify_followers(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    let replicas = apis.replicas.partition(id).and_then(|partition| partition.replicas());
    for waiter in replicas.map(|replicas| replicas.waiters.clone()).unwrap_or_default() {
        super::fetch::force_complete(apis, waiter, now);
    }
}
