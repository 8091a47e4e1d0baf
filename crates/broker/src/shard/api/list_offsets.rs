//! ListOffsets: offsets by timestamp, and the earliest and latest offsets.
//!
//! A search by timestamp reads batches, so it runs as a job. The request waits for all its searches.
//! Source: Kafka `KafkaApis.handleListOffsetRequest`, `ReplicaManager.fetchOffset`,
//! `Partition.fetchOffsetForTimestamp`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use ottla_storage::io::StorageError;
use ottla_storage::log::{Log, TimestampLookup, TimestampedOffset};
use ottla_storage::remote::{RemoteLog, RemoteSearch};

use super::Apis;
use super::delayed::DelayedOperation;
use crate::request::{RequestContext, RequestOrigin};
use crate::shard::context::{Action, ShardContext, millis};
use crate::shard::job::remote::TieredSearch;
use crate::shard::job::{Job, ResponseIndex};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::ShardEffect;

/// The replica id with which a tool may list the offsets of a follower.
pub(super) const DEBUGGING_REPLICA_ID: i32 = -2;

/// First version that supports `OFFSET_NOT_AVAILABLE`.
const NOT_AVAILABLE_FROM: i16 = 5;
/// The end of the range that the client may read.
const LATEST: i64 = -1;
/// The log start offset.
const EARLIEST: i64 = -2;
/// The record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;
/// The first offset on the broker's own disk: without tiering the log start offset.
pub(super) const EARLIEST_LOCAL: i64 = -4;
/// The last offset in tiered storage.
const LATEST_TIERED: i64 = -5;
/// The first offset that is not in tiered storage yet. A topic without tiering has none.
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// Maximum duration of a search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// A ListOffsets that waits for searches by timestamp.
pub(crate) struct DelayedListOffsets {
    pub origin: RequestOrigin,
    response: ListOffsetsResponse,
    /// The bound of each search in flight, by its index in the response.
    waiting: BTreeMap<ResponseIndex, Bound>,
}

/// The range of a log that the client may read.
#[derive(Clone, Copy)]
struct Bound {
    /// Matches at or above this offset are ignored.
    end: Offset,
    /// The error to return instead of an empty result, if the high watermark may be stale.
    stale_error: Option<ErrorCode>,
}

/// The result for one partition, or the search that a job must run for it.
enum Found {
    /// An offset, with its record's timestamp if it was found by time, and its leader epoch.
    Offset(Timestamp, Offset, Option<LeaderEpoch>),
    /// No record matches.
    None,
    /// A search of the local log.
    Search(TimestampLookup, Bound),
    /// A search of the remote segments and of the local log.
    SearchTiers(Box<TieredSearch>, Bound),
}

/// Handles a ListOffsets. Returns `None` if it is delayed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: &ListOffsetsRequest,
    now: Now,
) -> Option<ListOffsetsResponse> {
    let mut response = ListOffsetsResponse::default();
    let mut searches = Vec::new();
    let duplicates = duplicates(request);
    let mut rejected = BTreeSet::new();
    for (topic_index, topic) in request.topics.iter().enumerate() {
        let id = apis.cx.image.topics.by_name(&topic.name).map(|topic| topic.id);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let key = (topic.name.as_str(), requested.partition_index);
            let result = if duplicates.contains(&key) {
                // A duplicate partition is rejected once, however often it is listed.
                if !rejected.insert(key) {
                    continue;
                }
                Err(ErrorCode::INVALID_REQUEST)
            } else {
                find(apis.cx, apis.replicas, &origin, request, id, requested, now)
            };

            // A partition that needs a search gets an empty result, which `on_search_done` replaces.
            partitions.push(entry(requested.partition_index, &result));
            if let Ok(search @ (Found::Search(_, bound) | Found::SearchTiers(_, bound))) = result {
                searches.push(((topic_index, partitions.len() - 1), search, bound));
            }
        }
        response.topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
    }

    if searches.is_empty() {
        return Some(response);
    }

    let waiting = searches.iter().map(|(index, _, bound)| (*index, *bound)).collect_map();
    let connection = origin.request.connection;
    let delayed = Box::new(DelayedListOffsets { origin, response, waiting });

    // The request's timeout applies only to a search of remote storage. Source: KIP-1075.
    let is_remote = searches.iter().any(|(_, search, _)| matches!(search, Found::SearchTiers(..)));
    let requested_timeout = millis(request.timeout_ms.into());
    let timeout = if !is_remote {
        SEARCH_TIMEOUT
    } else if requested_timeout.is_zero() {
        apis.cx.config.remote_storage.search_timeout
    } else {
        requested_timeout
    };

    let deadline = now.mono + timeout;
    let waiter =
        apis.state.purgatory.park(DelayedOperation::ListOffsets(delayed), deadline, Some(connection));

    for (index, search, _) in searches {
        apis.cx.rpc.push(ShardEffect::Run(match search {
            Found::Search(lookup, _) => Job::Search { waiter, index, lookup },
            Found::SearchTiers(search, _) => Job::SearchTiers { waiter, index, search },
            Found::Offset(..) | Found::None => continue,
        }));
    }
    None
}

/// Stores the result of a search, and responds if it was the last.
pub(crate) fn on_search_done(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    index: ResponseIndex,
    result: Result<Option<TimestampedOffset>, String>,
) {
    let Some(DelayedOperation::ListOffsets(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(bound) = delayed.waiting.remove(&index) else { return };

    let found = match result {
        Ok(Some(hit)) if hit.offset < bound.end => {
            Ok(Found::Offset(hit.timestamp, hit.offset, hit.leader_epoch))
        }
        Ok(_) => bound.stale_error.map_or(Ok(Found::None), Err),
        Err(error) => {
            tracing::error!(%error, "search by timestamp failed");
            Err(ErrorCode::KAFKA_STORAGE_ERROR)
        }
    };

    let slot = &mut delayed.response.topics[index.0].partitions[index.1];
    *slot = entry(slot.partition_index, &found);

    if delayed.waiting.is_empty()
        && let Some(DelayedOperation::ListOffsets(delayed)) = apis.state.purgatory.take(waiter)
    {
        apis.cx.respond_with(&delayed.origin, &delayed.response);
    }
}

/// Sends the response. Searches that are still in flight get `REQUEST_TIMED_OUT`.
pub(crate) fn expire(cx: &mut ShardContext, mut delayed: DelayedListOffsets) {
    for (topic, partition) in delayed.waiting.keys() {
        let slot = &mut delayed.response.topics[*topic].partitions[*partition];
        *slot = entry(slot.partition_index, &Err(ErrorCode::REQUEST_TIMED_OUT));
    }
    cx.respond_with(&delayed.origin, &delayed.response);
}

/// Returns the partitions that the request lists more than once.
fn duplicates(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let all = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.partition_index))
    });
    all.filter(|partition| !seen.insert(*partition)).collect_set()
}

/// Looks up the offset of one partition, or prepares the search for it. `topic_id` is `None` if the topic
/// does not exist.
fn find(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    origin: &RequestOrigin,
    request: &ListOffsetsRequest,
    topic_id: Option<TopicId>,
    requested: &ListOffsetsPartition,
    now: Now,
) -> Result<Found, ErrorCode> {
    if !is_known(requested.timestamp, origin.context.api_version) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }

    let topic_id = topic_id.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let id = PartitionId { topic_id, partition: requested.partition_index };
    let missing = cx.missing_partition_error(id);
    let partition = replicas.partition_mut(id).ok_or(missing)?;
    partition.check_epoch(LeaderEpoch(requested.current_leader_epoch))?;
    // Only a debugging tool may read from a follower.
    if !partition.is_leader() && request.replica_id != DEBUGGING_REPLICA_ID {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    // After the broker's lease has expired, a new leader may have more records. So a topic whose clients
    // depend on the current end offset gets a retriable error.
    let needs_current_end = requested.timestamp == LATEST && partition.topic_config().needs_current_end;
    if needs_current_end && !cx.may(Action::ReportLogEnd, now) {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    // Opening the log initializes the high watermark.
    partition.get_or_open_log(cx, now)?;
    let high_watermark = partition.high_watermark();

    // A new leader's high watermark is only a lower bound of the committed offsets. A consumer, which has the
    // replica id -1, gets a retriable error for every result that depends on it.
    let stale_error = if request.replica_id != -1 || partition.is_high_watermark_current() {
        None
    } else if origin.context.api_version >= NOT_AVAILABLE_FROM {
        Some(ErrorCode::OFFSET_NOT_AVAILABLE)
    } else {
        Some(ErrorCode::LEADER_NOT_AVAILABLE)
    };

    let remote = partition.remote_log();
    let is_loaded = partition.is_remote_loaded() || !partition.is_leader();
    let log = partition.get_or_open_log(cx, now)?;

    // A consumer sees only committed records, and with `read_committed` (level 1) only the stable ones.
    let end = match (request.replica_id, request.isolation_level) {
        (-1, 1) => log.last_stable_offset(high_watermark),
        (-1, _) => high_watermark,
        _ => log.log_end_offset(),
    };

    let found = find_in(log, requested.timestamp, Bound { end, stale_error }).map_err(|error| {
        tracing::error!(%error, "offset lookup failed");
        ErrorCode::KAFKA_STORAGE_ERROR
    })?;

    let found = match remote {
        Some(remote) => {
            find_in_tiers(cx, &origin.context, log, remote, is_loaded, requested.timestamp, found)?
        }
        None => found,
    };

    match stale_error {
        Some(error) if requested.timestamp == LATEST || matches!(found, Found::None) => Err(error),
        _ => Ok(found),
    }
}

/// Returns `true` for a real timestamp, and for a special one that `version` supports.
fn is_known(timestamp: i64, version: i16) -> bool {
    let from = match timestamp {
        LATEST | EARLIEST => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        0.. => 1,
        _ => return false,
    };
    version >= from
}

/// Looks up a timestamp, or one of the special values, in the local log.
fn find_in(log: &mut Log, timestamp: i64, bound: Bound) -> Result<Found, StorageError> {
    Ok(match timestamp {
        LATEST => Found::Offset(Timestamp::NONE, bound.end, log.latest_epoch()),
        EARLIEST => at(log, log.log_start_offset()),
        EARLIEST_LOCAL => at(log, log.local_log_start_offset()),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Found::None,
        MAX_TIMESTAMP => Found::Search(log.offset_of_max_timestamp()?, bound),
        _ => Found::Search(log.offset_for_timestamp(Timestamp(timestamp))?, bound),
    })
}

/// Completes the `local` result with the remote part of a log. `is_loaded` is `false` while a new leader may
/// not know all remote segments.
fn find_in_tiers(
    cx: &ShardContext,
    context: &RequestContext,
    log: &Log,
    remote: Arc<RemoteLog>,
    is_loaded: bool,
    timestamp: i64,
    local: Found,
) -> Result<Found, ErrorCode> {
    // These are the offsets that only remote storage has.
    let offsets = log.log_start_offset()..log.local_log_start_offset();
    let end = remote.end_offset();

    let (local, bound) = match (timestamp, local) {
        (LATEST_TIERED | EARLIEST_PENDING_UPLOAD, _) if !is_loaded => {
            return Err(ErrorCode::LEADER_NOT_AVAILABLE);
        }
        (LATEST_TIERED, _) => return Ok(end.map_or(Found::None, |end| at(log, end.plus(-1)))),
        (EARLIEST_PENDING_UPLOAD, _) => {
            return Ok(at(log, end.map_or(offsets.end, |end| end.max(offsets.start))));
        }
        (_, Found::Search(local, bound)) => (local, bound),
        (_, found) => return Ok(found),
    };

    // A search that skips missing segments could return a wrong offset.
    if remote.first_gap(offsets.clone()).is_some() {
        return Err(if is_loaded { ErrorCode::KAFKA_STORAGE_ERROR } else { ErrorCode::LEADER_NOT_AVAILABLE });
    }

    // The local search suffices unless a segment that only remote storage has may have a matching record.
    let mut remote_only = remote
        .ranges()
        .iter()
        .filter(|range| range.offsets.end.min(offsets.end) > range.offsets.start.max(offsets.start));
    let may_match = remote_only.any(|range| range.segment.max_timestamp.0 >= timestamp);
    if !may_match {
        return Ok(Found::Search(local, bound));
    }
    let Some(storage) = cx.remote_storage.clone() else { return Ok(Found::Search(local, bound)) };

    let permit = cx
        .budgets
        .remote_reads
        .of(&cx.tenant(context))
        .try_reserve(1, cx.config.remote_storage.pending_reads_max);
    let finds_maximum = timestamp == MAX_TIMESTAMP;
    let permit = permit.ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;

    let remote = RemoteSearch { storage, log: remote, offsets, target: Timestamp(timestamp) };
    Ok(Found::SearchTiers(Box::new(TieredSearch { remote, local, finds_maximum, _permit: permit }), bound))
}

/// Returns the result for an offset that was not found by time, and so has no timestamp.
fn at(log: &Log, offset: Offset) -> Found {
    Found::Offset(Timestamp::NONE, offset, log.epoch_at(offset))
}

/// Returns the response for the partition with this `index`. It is empty for a search that has not ended.
fn entry(index: i32, result: &Result<Found, ErrorCode>) -> ListOffsetsPartitionResponse {
    let none = ListOffsetsPartitionResponse {
        partition_index: index,
        error_code: ErrorCode::NONE.into(),
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    };
    match result {
        Ok(Found::Offset(timestamp, offset, epoch)) => ListOffsetsPartitionResponse {
            timestamp: timestamp.0,
            offset: offset.0,
            leader_epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
            ..none
        },
        Ok(Found::None | Found::Search(..) | Found::SearchTiers(..)) => none,
        Err(error) => ListOffsetsPartitionResponse { error_code: (*error).into(), ..none },
    }
}
