//! Requests that wait while a job has a log that they need (docs/design/durability.md#log-jobs).
//!
//! A request that inspects logs waits as a whole, before its handler runs. A consumer's Fetch waits as it
//! does for a cold read, and a produced batch in the validation queue. WriteTxnMarkers does not wait: a
//! marker could then be appended after its coordinator's retry, in the producer's next transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::messages::delete_records_request::DeleteRecordsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_producers_request::DescribeProducersRequest;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_protocol::wire::DecodeError;

use super::delayed::DelayedOperation;
use super::list_offsets::DEBUGGING_REPLICA_ID;
use super::{Apis, decode, fetch, handlers, produce};
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::route::ShardApi;
use crate::request::{RequestBody, RequestOrigin};
use crate::shard::purgatory::DelayedOperationId;

/// Maximum time that a request waits. Its handler then returns a retriable error for the missing logs, or in
/// DescribeLogDirs, which has no error per partition, the size 0.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The delayed operations that wait for the job of each partition.
#[derive(Default)]
pub(crate) struct LogWaiters(BTreeMap<PartitionId, Vec<DelayedOperationId>>);

impl LogWaiters {
    /// Registers a [`WaitingRequest`] or a Fetch.
    pub(super) fn add(&mut self, id: PartitionId, waiter: DelayedOperationId) {
        self.0.entry(id).or_default().push(waiter);
    }
}

/// A request whose handler has not run yet.
pub(crate) struct WaitingRequest {
    api: ShardApi,
    origin: RequestOrigin,
    body: Bytes,
}

/// Begins to open the logs that a request inspects, and delays the request if a job has one of them. Returns
/// `true` if it is delayed. Errors: the body is malformed.
pub(super) fn maybe_delay(
    apis: &mut Apis<'_>,
    api: ShardApi,
    origin: &RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<bool, DecodeError> {
    let Some(id) = open_logs(apis, api, origin.context.api_version, body, now)? else { return Ok(false) };

    let request = WaitingRequest { api, origin: origin.clone(), body: Bytes::copy_from_slice(body) };
    let operation = DelayedOperation::Log(Box::new(request));
    let connection = origin.request.connection;
    let waiter = apis.state.purgatory.park(operation, now.mono + WAIT_MAX, Some(connection));
    apis.state.log_waiters.add(id, waiter);
    Ok(true)
}

/// Resumes the requests that wait for a partition, because its job has ended or its log is gone.
pub(crate) fn resume(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    produce::resume_appends(apis, id, now);
    for waiter in apis.state.log_waiters.0.remove(&id).unwrap_or_default() {
        // A waiter that is no `WaitingRequest` is a Fetch, or has already completed.
        let Some(DelayedOperation::Log(request)) = apis.state.purgatory.get_mut(waiter) else {
            fetch::warmed(apis, waiter, now);
            continue;
        };

        let api = request.api;
        let version = request.origin.context.api_version;
        let body = request.body.clone();

        // The request may need further logs that jobs have, and then waits for the next one.
        if let Ok(Some(next)) = open_logs(apis, api, version, &body, now) {
            apis.state.log_waiters.add(next, waiter);
        } else if let Some(DelayedOperation::Log(request)) = apis.state.purgatory.take(waiter) {
            handle(apis, *request, now);
        }
    }
}

/// Runs the handler of a request that has waited.
pub(super) fn handle(apis: &mut Apis<'_>, WaitingRequest { api, origin, body }: WaitingRequest, now: Now) {
    let id = origin.request;
    let mut sink = ResponseSink::default();
    match handlers::run(apis, api, origin, &mut RequestBody::new(&body), &mut sink, now) {
        Ok(Dispatch::Done | Dispatch::NoResponse) => apis.cx.respond(id, sink),
        Ok(Dispatch::Deferred) => {}
        Ok(Dispatch::Close) | Err(_) => apis.cx.rpc.close(id.connection),
    }
}

/// Begins to open the logs that a request inspects, and returns the last one that has a job. Jobs start in
/// order, so the others have mostly ended when that one does.
fn open_logs(
    apis: &mut Apis<'_>,
    api: ShardApi,
    version: i16,
    body: &[u8],
    now: Now,
) -> Result<Option<PartitionId>, DecodeError> {
    let mut awaited = None;
    for id in inspected_partitions(apis, api, version, body)? {
        if api == ShardApi::DescribeLogDirs && apis.replicas.awaits_background_open(id) {
            awaited = Some(id);
            continue;
        }

        let Some(partition) = apis.replicas.partition_mut(id) else { continue };
        if partition.get_or_open_log(apis.cx, now).is_err() && apis.replicas.awaits_log_job(id) {
            awaited = Some(id);
        }
    }
    Ok(awaited)
}

/// Returns the partitions whose logs the handler of a request needs, if the request waits as a whole.
fn inspected_partitions(
    apis: &Apis<'_>,
    api: ShardApi,
    version: i16,
    body: &[u8],
) -> Result<Vec<PartitionId>, DecodeError> {
    let mut ids = Vec::new();
    let mut needs_leader = false;
    let mut add = |topic: &str, indexes: &mut dyn Iterator<Item = i32>| {
        if let Some(topic) = apis.cx.image.topics.by_name(topic) {
            ids.extend(indexes.map(|partition| PartitionId { topic_id: topic.id, partition }));
        }
    };

    match api {
        ShardApi::ListOffsets => {
            let request = decode::<ListOffsetsRequest>(body, version)?;
            needs_leader = request.replica_id != DEBUGGING_REPLICA_ID;
            for topic in request.topics {
                add(&topic.name, &mut topic.partitions.iter().map(|partition| partition.partition_index));
            }
        }
        ShardApi::OffsetForLeaderEpoch => {
            needs_leader = true;
            for topic in decode::<OffsetForLeaderEpochRequest>(body, version)?.topics {
                add(&topic.topic, &mut topic.partitions.iter().map(|partition| partition.partition));
            }
        }
        ShardApi::DeleteRecords => {
            needs_leader = true;
            for topic in decode::<DeleteRecordsRequest>(body, version)?.topics {
                add(&topic.name, &mut topic.partitions.iter().map(|partition| partition.partition_index));
            }
        }
        ShardApi::DescribeProducers => {
            for topic in decode::<DescribeProducersRequest>(body, version)?.topics {
                add(&topic.name, &mut topic.partition_indexes.into_iter());
            }
        }
        ShardApi::DescribeLogDirs => match decode::<DescribeLogDirsRequest>(body, version)?.topics {
            Some(topics) => {
                for topic in topics {
                    add(&topic.topic, &mut topic.partitions.into_iter());
                }
            }
            None => return Ok(apis.replicas.partitions().map(|partition| partition.id()).collect()),
        },
        _ => {}
    }

    // The handler rejects a partition that this broker does not lead, and needs no log for that.
    ids.retain(|id| {
        !needs_leader || apis.replicas.partition(*id).is_some_and(|partition| partition.is_leader())
    });
    Ok(ids)
}
