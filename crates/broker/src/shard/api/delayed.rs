//! Delayed operations: requests that wait in the purgatory for replication, records, a job or another shard.
//!
//! Source: Kafka `DelayedOperation`, `DelayedOperationPurgatory`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, ProducerId};
use ottla_storage::StorageError;

use super::{
    Apis, delete_records, fetch, init_producer_id, list_offsets, produce, scatter, share, transactions,
    verification,
};
use crate::request::{ConnectionId, RequestOrigin};
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::partition::PartitionWaiters;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::fetch::ReaderKind;

/// Maximum time that a Fetch waits for records after its client has half-closed the connection.
const HALF_CLOSED_WAIT: Duration = Duration::from_secs(2);

/// An entry of the purgatory.
pub(crate) enum Waiting {
    /// A Produce, until its batches are as durable as its `acks` require.
    Produce(Box<produce::Parked>),
    /// A Fetch, until `min_bytes` are available.
    Fetch(Box<fetch::Parked>),
    /// A ListOffsets, until its searches by timestamp have ended.
    ListOffsets(Box<list_offsets::Parked>),
    /// A DeleteRecords, until the followers have raised their log start offsets.
    DeleteRecords(Box<delete_records::Parked>),
    /// An InitProducerId, until the controller has allocated a block of ids.
    ProducerId(Box<RequestOrigin>),
    /// A request whose partitions belong to several shards, until all have responded.
    Scattered(Box<scatter::Scattered>),
    /// Another shard's Fetch, until one of this shard's partitions changes.
    Watch(fetch::Watch),
    /// A WriteTxnMarkers, until its markers are durable.
    Markers(Box<transactions::markers::Parked>),
    /// A producer's transactional writes, until their verification is retried.
    Verification(ProducerId),
    /// A ShareFetch or ShareAcknowledge, until its share partitions have responded.
    Share(Box<share::fetch::Parked>),
    /// A ShareFetch that exceeds the session limit, until its maximum wait has elapsed.
    ShareTurnedAway(Box<share::fetch::TurnedAway>),
    /// A DescribeShareGroupOffsets, until coordinators and leaders have responded.
    ShareOffsets(Box<share::offsets::Parked>),
}

/// Handles the operations whose deadline has passed.
pub(crate) fn expire_due(apis: &mut Apis<'_>, now: Now) {
    while let Some(id) = apis.state.purgatory.first_due(now.mono) {
        expire(apis, id, now);
    }
}

/// Completes every operation, because the shard stops.
pub(crate) fn expire_all(apis: &mut Apis<'_>, now: Now) {
    for id in apis.state.purgatory.ids_where(|_| true) {
        expire(apis, id, now);
    }
}

fn expire(apis: &mut Apis<'_>, id: ParkedId, now: Now) {
    if produce::is_due(apis, id, now) || share::fetch::is_due(apis, id, now) || fetch::is_due(apis, id, now) {
        return;
    }
    match apis.state.purgatory.take(id) {
        Some(Waiting::Produce(parked)) => produce::expire(apis.cx, *parked),
        Some(Waiting::Fetch(parked)) => fetch::finish(apis, *parked, now),
        Some(Waiting::Scattered(scattered)) => scatter::expire(apis.cx, &scattered),
        Some(Waiting::Watch(watch)) => fetch::tell_watcher(apis.cx, watch),
        Some(Waiting::ListOffsets(parked)) => list_offsets::expire(apis.cx, *parked),
        Some(Waiting::DeleteRecords(parked)) => delete_records::expire(apis.cx, &parked),
        Some(Waiting::ProducerId(origin)) => init_producer_id::answer_waiting(apis, &origin),
        Some(Waiting::Markers(parked)) => transactions::markers::expire(apis.cx, *parked),
        Some(Waiting::Verification(producer_id)) => verification::retry(apis, producer_id, now),
        Some(Waiting::Share(parked)) => share::fetch::expire(apis.cx, *parked),
        Some(Waiting::ShareTurnedAway(request)) => share::fetch::turn_away(apis.cx, &request),
        Some(Waiting::ShareOffsets(parked)) => share::offsets::expire(apis.cx, *parked),
        None => {}
    }
}

/// Limits how long the fetches of a half-closed connection wait for records.
pub(crate) fn shorten_long_polls(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    for waiter in apis.state.purgatory.ids_of(connection) {
        match apis.state.purgatory.get_mut(waiter) {
            Some(Waiting::Fetch(_)) => fetch::limit_wait(apis, waiter, now.mono + HALF_CLOSED_WAIT, now),
            // A member that is gone must not acquire the records that arrive later.
            Some(Waiting::Share(_)) => share::fetch::end_wait(apis, waiter, now),
            Some(Waiting::ShareTurnedAway(_)) => expire(apis, waiter, now),
            _ => {}
        }
    }
}

/// Completes the InitProducerId requests that waited for a block of ids.
pub(crate) fn complete_producer_ids(apis: &mut Apis<'_>) {
    for id in apis.state.purgatory.ids_where(|waiting| matches!(waiting, Waiting::ProducerId(_))) {
        if let Some(Waiting::ProducerId(origin)) = apis.state.purgatory.take(id) {
            init_producer_id::answer_waiting(apis, &origin);
        }
    }
}

/// Resumes a Fetch whose records a job has read into the page cache.
pub(crate) fn on_warmed(apis: &mut Apis<'_>, waiter: ParkedId, result: Result<(), StorageError>, now: Now) {
    let Err(error) = result else { return fetch::warmed(apis, waiter, now) };
    tracing::error!(%error, "read failed");
    if let Some(Waiting::Fetch(parked)) = apis.state.purgatory.take(waiter) {
        fetch::warming_failed(apis, *parked, now);
    }
}

/// Passes the responses of a fan-out to the operation that started it, if that still waits.
pub(crate) fn on_fan_out_completed(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    responses: Vec<SubResponse>,
    now: Now,
) {
    let mut frames = Vec::new();
    for response in responses {
        match response {
            SubResponse::Api(frame) => frames.push(frame),
            SubResponse::ShareRead(given) => share::fetch::given(apis, waiter, given, now),
            SubResponse::ShareAcknowledge { partition, error } => {
                share::fetch::acknowledged(apis, waiter, partition, error, now);
            }
            SubResponse::Group(_) | SubResponse::Transaction(_) | SubResponse::ShareState(_) => {}
        }
    }
    if !frames.is_empty() {
        scatter::finish(apis, waiter, &frames);
    }
}

/// Releases the writes that waited for a flush because of `flush.messages`.
pub(crate) fn complete_flushed(apis: &mut Apis<'_>, id: PartitionId) {
    while let Some((end, waiter)) = apis.replicas.partition_mut(id).and_then(|it| it.pop_flushed()) {
        produce::flushed(apis, waiter, id, end);
    }
}

/// Completes the operations that the current offsets of a partition satisfy. Source: Kafka `checkAndComplete`.
pub(crate) fn check_and_complete(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    complete_produces(apis, id);
    wake_fetches(apis, id, now);
    wake_followers(apis, id, now);
    delete_records::advance(apis, id);
}

/// Whoever waits for a partition that is gone, offline or led elsewhere gets the answer now.
pub(crate) fn release_waiters(
    apis: &mut Apis<'_>,
    id: PartitionId,
    waiters: PartitionWaiters,
    error: ErrorCode,
    now: Now,
) {
    for (_, waiter) in waiters.produces {
        produce::fail(apis, waiter, id, error);
        transactions::markers::fail(apis, waiter, id, error);
        delete_records::fail(apis, waiter, id, error);
    }
    for waiter in waiters.fetches {
        fetch::conclude(apis, waiter, now);
    }
}

fn complete_produces(apis: &mut Apis<'_>, id: PartitionId) {
    loop {
        let Some(partition) = apis.replicas.partition_mut(id) else { return };
        let acknowledgeable = partition.acknowledgeable();
        match partition.produce_waiters.front() {
            Some((needed, waiter)) if *needed <= acknowledgeable => {
                let waiter = *waiter;
                partition.produce_waiters.pop_front();
                produce::advance(apis, waiter, id);
                transactions::markers::advance(apis, waiter, id);
            }
            _ => return,
        }
    }
}

fn wake_fetches(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    let Some(partition) = apis.replicas.partition_mut(id) else { return };
    if partition.fetch_waiters.is_empty() || partition.fetch_seen == partition.high_watermark {
        return;
    }
    partition.fetch_seen = partition.high_watermark;
    for waiter in std::mem::take(&mut partition.fetch_waiters) {
        if fetch::retry(apis, waiter, now)
            && let Some(partition) = apis.replicas.partition_mut(id)
        {
            partition.fetch_waiters.push(waiter);
        }
    }
}

/// The same for followers, which read to the end of the log.
fn wake_followers(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    let Some(partition) = apis.replicas.partition_mut(id) else { return };
    let end = partition.readable_end(ReaderKind::Follower);
    let Some(replicas) = &mut partition.replicas else { return };
    if replicas.waiters.is_empty() || replicas.waiters_seen == end {
        return;
    }
    replicas.waiters_seen = end;
    for waiter in std::mem::take(&mut replicas.waiters) {
        if fetch::retry(apis, waiter, now)
            && let Some(replicas) = apis.replicas.partition_mut(id).and_then(|it| it.replicas.as_mut())
        {
            replicas.waiters.push(waiter);
        }
    }
}
