//! Delayed operations: requests that wait in the purgatory for replication, records, a job or another shard.
//!
//! Source: Kafka `DelayedOperation`, `DelayedOperationPurgatory`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, ProducerId};
use ottla_storage::StorageError;

use super::{
    Apis, authentication, delete_records, fetch, groups, init_producer_id, list_offsets, log_wait, produce,
    share, split, transactions, verification,
};
use crate::request::{ConnectionId, RequestOrigin};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::partition::{Partition, PartitionWaiters};
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::fetch::ReaderKind;

/// Maximum time that a Fetch waits for records after its client has half-closed the connection.
const HALF_CLOSED_WAIT: Duration = Duration::from_secs(2);

/// An entry of the purgatory.
pub(crate) enum DelayedOperation {
    /// A Produce, until its batches are as durable as its `acks` require.
    Produce(Box<produce::DelayedProduce>),
    /// A Fetch, until `min_bytes` are available.
    Fetch(Box<fetch::DelayedFetch>),
    /// A ListOffsets, until its searches by timestamp have ended.
    ListOffsets(Box<list_offsets::DelayedListOffsets>),
    /// A DeleteRecords, until the followers have raised their log start offsets.
    DeleteRecords(Box<delete_records::DelayedDeleteRecords>),
    /// A request that inspects logs, until no job has one of them.
    Log(Box<log_wait::WaitingRequest>),
    /// An InitProducerId, until the controller has allocated a block of ids.
    ProducerId(Box<RequestOrigin>),
    /// A request whose partitions belong to several shards, until all have responded.
    Split(Box<split::DelayedSplit>),
    /// A watch for another shard's Fetch, until one of this shard's partitions changes.
    Watch(fetch::Watch),
    /// A WriteTxnMarkers, until its markers are durable.
    Markers(Box<transactions::markers::DelayedWriteTxnMarkers>),
    /// A producer's transactional writes, until their verification is retried.
    Verification(ProducerId),
    /// A ShareFetch or ShareAcknowledge, until its share partitions have responded.
    Share(Box<share::fetch::DelayedShareFetch>),
    /// A ShareFetch that exceeds the session limit, until its maximum wait has elapsed.
    ShareSessionLimit(Box<share::fetch::SessionLimitRejection>),
    /// A DescribeShareGroupOffsets, until coordinators and leaders have responded.
    ShareOffsets(Box<share::offsets::DelayedShareOffsets>),
    /// A change of a share group's offsets, until the previous ones are read for its audit event.
    ShareChange(Box<groups::share_changes::DelayedShareChange>),
    /// A CreatePartitions, until it is known whether a group reads its topics with per-key order.
    Growth(Box<share::ordered_growth::DelayedGrowth>),
    /// A SASL login, until its deadline, its verification or its failure delay has ended.
    Login(Box<authentication::DelayedLogin>),
}

/// Handles the operations whose deadline has passed.
pub(crate) fn expire_due(apis: &mut Apis<'_>, now: Now) {
    while let Some(id) = apis.state.purgatory.first_due(now.mono) {
        expire(apis, id, now);
        if apis.state.purgatory.is_due(id, now.mono) {
            debug_assert!(false, "an operation is still due after it was handled");
            // The time does not advance in this loop, so it would never end.
            apis.state.purgatory.set_deadline(id, now.mono + Duration::from_millis(1));
        }
    }
}

/// Completes every operation, because the shard stops.
pub(crate) fn expire_all(apis: &mut Apis<'_>, now: Now) {
    for id in apis.state.purgatory.ids_where(|_| true) {
        expire(apis, id, now);
    }
}

/// Handles the deadline of one operation.
fn expire(apis: &mut Apis<'_>, id: DelayedOperationId, now: Now) {
    // These operations have intermediate deadlines, after which they may keep waiting. Each `is_due` returns
    // `true` if it has handled such a deadline.
    if produce::is_due(apis, id, now) || share::fetch::is_due(apis, id, now) || fetch::is_due(apis, id, now) {
        return;
    }

    match apis.state.purgatory.take(id) {
        Some(DelayedOperation::Produce(delayed)) => produce::expire(apis.cx, *delayed),
        Some(DelayedOperation::Fetch(delayed)) => fetch::finish(apis, *delayed, now),
        Some(DelayedOperation::Split(delayed)) => split::expire(apis.cx, &delayed),
        Some(DelayedOperation::Watch(watch)) => fetch::notify_watcher(apis.cx, watch),
        Some(DelayedOperation::ListOffsets(delayed)) => list_offsets::expire(apis.cx, *delayed),
        Some(DelayedOperation::DeleteRecords(delayed)) => delete_records::expire(apis.cx, &delayed),
        Some(DelayedOperation::Log(request)) => log_wait::handle(apis, *request, now),
        Some(DelayedOperation::ProducerId(origin)) => init_producer_id::complete_delayed(apis, &origin),
        Some(DelayedOperation::Markers(delayed)) => transactions::markers::expire(apis.cx, *delayed),
        Some(DelayedOperation::Verification(producer_id)) => verification::retry(apis, producer_id, now),
        Some(DelayedOperation::Share(delayed)) => share::fetch::expire(apis.cx, *delayed),
        Some(DelayedOperation::ShareSessionLimit(request)) => share::fetch::reject_session(apis.cx, &request),
        Some(DelayedOperation::ShareOffsets(delayed)) => share::offsets::expire(apis.cx, *delayed),
        Some(DelayedOperation::ShareChange(delayed)) => groups::share_changes::send(apis, *delayed, now),
        Some(DelayedOperation::Growth(delayed)) => share::ordered_growth::expire(apis.cx, &delayed),
        Some(DelayedOperation::Login(delayed)) => authentication::expire(apis.cx, *delayed),
        None => {}
    }
}

/// Limits how long the fetches of a half-closed connection wait for records.
pub(crate) fn shorten_long_polls(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    for waiter in apis.state.purgatory.ids_of(connection) {
        match apis.state.purgatory.get_mut(waiter) {
            Some(DelayedOperation::Fetch(_)) => {
                fetch::limit_wait(apis, waiter, now.mono + HALF_CLOSED_WAIT, now)
            }
            // A member that is gone must not acquire the records that arrive later.
            Some(DelayedOperation::Share(_)) => share::fetch::end_wait(apis, waiter, now),
            Some(DelayedOperation::ShareSessionLimit(_)) => expire(apis, waiter, now),
            _ => {}
        }
    }
}

/// Makes the long polls of a connection end by `deadline`.
pub(super) fn limit_long_polls(apis: &mut Apis<'_>, connection: ConnectionId, deadline: Monotonic, now: Now) {
    for waiter in apis.state.purgatory.ids_of(connection) {
        fetch::limit_wait(apis, waiter, deadline, now);
        share::fetch::limit_wait(apis, waiter, deadline);
    }
}

/// Completes the long polls of clients that a change of ACLs has left without permission for them.
pub(crate) fn end_revoked_fetches(apis: &mut Apis<'_>, now: Now) {
    let is_fetch = |operation: &DelayedOperation| {
        matches!(operation, DelayedOperation::Fetch(_) | DelayedOperation::Share(_))
    };
    for waiter in apis.state.purgatory.ids_where(is_fetch) {
        fetch::end_if_revoked(apis, waiter, now);
        share::fetch::end_if_revoked(apis, waiter, now);
    }
}

/// Completes the InitProducerId requests that waited for a block of ids.
pub(crate) fn complete_producer_ids(apis: &mut Apis<'_>) {
    for id in apis.state.purgatory.ids_where(|operation| matches!(operation, DelayedOperation::ProducerId(_)))
    {
        if let Some(DelayedOperation::ProducerId(origin)) = apis.state.purgatory.take(id) {
            init_producer_id::complete_delayed(apis, &origin);
        }
    }
}

/// Resumes a Fetch whose records a job has read into the page cache.
pub(crate) fn on_warmed(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    result: Result<(), StorageError>,
    now: Now,
) {
    let Err(error) = result else { return fetch::warmed(apis, waiter, now) };
    tracing::error!(%error, "read failed");
    if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.take(waiter) {
        fetch::warming_failed(apis, *delayed, now);
    }
}

/// Passes the responses of a fan-out to the operation that started it, if that still waits.
pub(crate) fn on_fan_out_completed(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    responses: Vec<SubResponse>,
    now: Now,
) {
    let mut frames = Vec::new();
    for response in responses {
        match response {
            SubResponse::Api(frame) => frames.push(frame),
            SubResponse::ShareRead(results) => share::fetch::on_read(apis, waiter, results, now),
            SubResponse::ShareAcknowledge { partition, error } => {
                share::fetch::acknowledged(apis, waiter, partition, error, now);
            }
            SubResponse::Group(_) | SubResponse::Transaction(_) | SubResponse::ShareState(_) => {}
        }
    }

    if !frames.is_empty() {
        split::finish(apis, waiter, &frames);
    }
}

/// Releases the writes that waited for a flush because of `flush.messages`.
pub(crate) fn complete_flushed(apis: &mut Apis<'_>, id: PartitionId) {
    while let Some((end, waiter)) =
        apis.replicas.partition_mut(id).and_then(|partition| partition.pop_flushed())
    {
        produce::flushed(apis, waiter, id, end);
    }
}

/// Completes the operations that the current offsets of a partition satisfy. Source: Kafka
/// `checkAndComplete`.
pub(crate) fn check_and_complete(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    complete_produces(apis, id);
    wake_fetches(apis, id, ReaderKind::Consumer, now);
    wake_fetches(apis, id, ReaderKind::Follower, now);
    delete_records::advance(apis, id);
}

/// Completes the operations that wait for a partition that was deleted, is offline or has another leader.
pub(crate) fn release_waiters(
    apis: &mut Apis<'_>,
    id: PartitionId,
    waiters: PartitionWaiters,
    error: ErrorCode,
    now: Now,
) {
    // The list does not record the kind of a waiter. Each of these functions ignores the other kinds.
    for (_, waiter) in waiters.produces {
        produce::fail(apis, waiter, id, error);
        transactions::markers::fail(apis, waiter, id, error);
        delete_records::fail(apis, waiter, id, error);
    }

    for waiter in waiters.fetches {
        fetch::force_complete(apis, waiter, now);
    }
}

/// Advances the Produce and WriteTxnMarkers requests whose batches in a partition can be acknowledged.
fn complete_produces(apis: &mut Apis<'_>, id: PartitionId) {
    while let Some(waiter) = apis.replicas.partition_mut(id).and_then(Partition::pop_acknowledgeable) {
        produce::advance(apis, waiter, id);
        transactions::markers::advance(apis, waiter, id);
    }
}

/// Retries the delayed fetches of one kind of reader, if it has more to read.
fn wake_fetches(apis: &mut Apis<'_>, id: PartitionId, reader: ReaderKind, now: Now) {
    let Some(partition) = apis.replicas.partition_mut(id) else { return };
    for waiter in partition.take_woken_fetches(reader) {
        if fetch::retry(apis, waiter, now)
            && let Some(partition) = apis.replicas.partition_mut(id)
        {
            partition.keep_fetch_waiting(waiter, reader);
        }
    }
}
