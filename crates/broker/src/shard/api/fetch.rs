//! Fetch: sends records to consumers and followers.
//!
//! A request completes at once if `min_bytes` are available or a partition has an error. Otherwise it waits
//! in the purgatory until its partitions have more records, or until `max_wait_ms` elapses. Records are sent
//! as regions of log files, without copying.
//! Source: Kafka `KafkaApis.handleFetchRequest`, `ReplicaManager.fetchMessages`, `DelayedFetch`.

use std::time::Duration;

use inter_shard::{ShardPart, read_again};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::fetch_view::FetchView;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::PartitionId;
use ottla_storage::log::ColdRead;
use read::{Access, Read, Reader, failed, read_one};
use remote::{RemoteReads, RemoteResult};

use super::delayed::DelayedOperation;
use super::fetch_session::{FINAL_EPOCH, FetchContext, INITIAL_EPOCH, entry_bytes};
use super::{Apis, fetch_request, fetch_response, request_memory};
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::{ConnectionId, RequestOrigin, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::remote::{PermittedRead, RemoteReader};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fetch::{FetchParams, FetchTarget, Fetched, REPAIR_REPLICA_ID, ReaderKind};
use crate::shard::rpc::{InterShardMessage, ShardEffect};

mod authorization;
mod inter_shard;
mod read;
mod remote;

pub(crate) use authorization::end_if_revoked;
pub(crate) use inter_shard::{Watch, changed, notify_watcher, on_read_done, read_for_shard, watch_for_shard};
pub(crate) use read::resolve;
pub(crate) use remote::on_remote_read;

/// A delayed Fetch, or this shard's part of another shard's Fetch.
pub(crate) struct DelayedFetch {
    requester: Requester,
    params: FetchParams,
    targets: Vec<FetchTarget>,
    /// The parts that other shards read.
    shard_parts: Vec<ShardPart>,
    /// The time after which the request completes regardless of `min_bytes`.
    deadline: Monotonic,
    /// The time at which the replication quota allows more records for throttled replicas.
    refilled_at: Monotonic,
    /// Set while a job reads records into the page cache, or has a log. The request is retried when the job
    /// ends.
    is_warming: bool,
    remote: RemoteReads,
}

/// The receiver of a fetch's results.
enum Requester {
    Client(RequestOrigin, FetchContext),
    Shard(ShardId, DelayedOperationId),
}

/// Maximum bytes that one shard copies into memory for a response while file descriptors are scarce.
const COPIED_BYTES_MAX: u64 = 1 << 20;
/// Maximum time that a fetch waits for the disk, regardless of `max_wait_ms`.
const DISK_WAIT: Duration = Duration::from_secs(30);
/// Maximum time that a fetch waits for another shard, which may itself wait for the disk.
const SHARD_WAIT: Duration = Duration::from_secs(35);
/// Maximum record bytes in one response, regardless of the config: the response must fit into a frame.
const RESPONSE_BYTES_MAX: i32 = 1 << 30;

/// Maximum number of unknown partitions with which a consumer's fetch may still wait. Every append to one of
/// its known partitions retries the fetch, and the retry visits all unknown ones too.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

/// The result of reading all partitions of a fetch.
struct ReadAll {
    /// One result for each target, in the same order.
    fetched: Vec<Fetched>,
    /// The size of the records in `fetched`.
    bytes: u64,
    /// Set if the response must be sent at once: it has an error or a divergence, or it is full.
    is_urgent: bool,
    /// The work that must end before all partitions can be read.
    cold: Option<Cold>,
}

/// The disk work that a fetch waits for.
enum Cold {
    /// The first read that missed the page cache.
    Read(ColdRead),
    /// The job that has the log of this partition.
    Log(PartitionId),
    /// Reads from remote storage, and the end of the wait for them.
    Remote(Vec<RemoteRead>, Monotonic),
}

/// A read from remote storage that has not started yet.
struct RemoteRead {
    /// The index of the partition in the request.
    index: usize,
    id: PartitionId,
    read: PermittedRead,
}

impl Cold {
    /// Arranges for [`warmed`] to be called when the work has ended.
    fn begin(self, apis: &mut Apis<'_>, waiter: DelayedOperationId) {
        match self {
            Self::Read(read) => apis.cx.rpc.push(ShardEffect::Run(Job::Warm { waiter, read })),
            Self::Log(id) => apis.state.log_waiters.add(id, waiter),
            Self::Remote(reads, deadline) => {
                for RemoteRead { index, id, read } in reads {
                    apis.replicas.start_remote_read(
                        apis.cx,
                        (id, read),
                        RemoteReader::Fetch(waiter, index),
                        deadline,
                    );
                }
            }
        }
    }

    fn is_local(&self) -> bool {
        !matches!(self, Self::Remote(..))
    }
}

/// Handles a Fetch: writes the response to `sink` if it is ready, and otherwise parks the request.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: &FetchView<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Dispatch {
    let connection = origin.request.connection;
    let (mut params, mut session) = fetch_request::read(apis.cx, request, &origin);
    if params.reader() == ReaderKind::Follower {
        apis.replicas.track_follower_connection(connection);
    }

    // The response is limited by the broker's config, by the size of a frame, and by the client's quota.
    params.bytes_max = params.bytes_max.min(apis.cx.config.network.fetch_bytes_max).min(RESPONSE_BYTES_MAX);
    params.bytes_max = params.bytes_max.min(apis.state.metered.fetch_bytes_max(apis.cx, origin.request));
    params.bytes_min = params.bytes_min.min(params.bytes_max);

    if !apis.cx.config.replication.selects_replicas_by_rack {
        params.rack = None;
    }
    if params.replica_id == REPAIR_REPLICA_ID && !authorization::is_broker(apis.cx, &origin.context) {
        // Only a broker repairs a log. Any other client is an ordinary consumer.
        params.replica_id = -1;
    }

    // A session must not store a denied partition. So a full request that has one gets no session, and a
    // session that has one is closed. The client then lists all its partitions in every request.
    let is_consumer = !params.is_from_broker();
    let is_full = session.epoch == INITIAL_EPOCH;
    if is_consumer && is_full && authorization::mark_denied(apis.cx, &origin.context, &mut session.targets) {
        session.epoch = FINAL_EPOCH;
    }
    let (mut context, mut targets) = match apis.state.sessions.begin(session, now.mono) {
        Ok(started) => started,
        Err(error) => {
            fetch_response::encode_error(apis.cx, &origin, error, sink);
            return Dispatch::Done;
        }
    };
    if is_consumer && !is_full && authorization::mark_denied(apis.cx, &origin.context, &mut targets) {
        context = apis.state.sessions.close(&context);
    }

    params.quota_wait = apis.state.sessions.quota_wait(&context, origin.request.connection);
    check_quota(apis.cx, &mut params, now);

    // An incremental request is small, but it holds all partitions of its session while it waits. Without the
    // memory for them, it does not wait.
    let delayed_bytes = targets.iter().map(|target| entry_bytes(&target.topic)).sum();
    if !request_memory::reserve(apis, origin.request, &params.tenant, delayed_bytes, now) {
        params.wait_ms_max = 0;
    }

    let deadline = now.mono + Duration::from_millis(u64::try_from(params.wait_ms_max).unwrap_or(0));
    let shard_parts = inter_shard::parts(apis.cx, apis.replicas, &targets);
    let requester = Requester::Client(origin, context);
    let refilled_at = Monotonic::NEVER;
    let is_warming = false;
    let remote = RemoteReads::default();
    let mut delayed =
        DelayedFetch { requester, params, targets, shard_parts, deadline, refilled_at, is_warming, remote };

    // The other shards read their partitions first. The last of their results triggers the read of this
    // shard's partitions.
    if !delayed.shard_parts.is_empty() {
        let waiter = park(apis, delayed, None, now);
        inter_shard::send_reads(apis, waiter);
        return Dispatch::Deferred;
    }

    let read = read_all(apis.cx, apis.replicas, &mut delayed, Access::Cached, now);
    if read.cold.is_none()
        && is_satisfied(&delayed, &read, now)
        && let Requester::Client(origin, context) = &delayed.requester
    {
        record_throttled_bytes(apis.cx, &read, now);
        let request = (&delayed.params, &delayed.targets[..]);
        fetch_response::encode(apis, origin, context, request, read.fetched, sink, now);
        return Dispatch::Done;
    }

    park(apis, delayed, read.cold, now);
    Dispatch::Deferred
}

/// Decides whether the broker's quota withholds records from a fetch.
///
/// The decision applies to all partitions, and an admission lasts until the response. If each read checked
/// the quota, the shard that reads first would always use it up for the others.
fn check_quota(cx: &ShardContext, params: &mut FetchParams, now: Now) {
    let quota = match params.reader() {
        ReaderKind::Follower => &cx.budgets.replication.leader,
        ReaderKind::Consumer => &cx.budgets.remote_read_io,
    };
    params.held_until = quota.held_until(&mut params.quota_wait, now.mono);
}

/// Returns `true` if the fetch can complete with `read`.
fn is_satisfied(delayed: &DelayedFetch, read: &ReadAll, now: Now) -> bool {
    let bytes_min = u64::try_from(delayed.params.bytes_min).unwrap_or(0);
    let omitted: u64 = read.fetched.iter().map(|fetched| fetched.omitted_bytes).sum();
    delayed.deadline <= now.mono || read.is_urgent || read.bytes + omitted >= bytes_min
}

impl DelayedFetch {
    /// Returns `true` if a read on another shard is in flight.
    fn awaits_shard(&self) -> bool {
        self.shard_parts.iter().any(|part| part.fetched.is_none())
    }

    /// Returns `true` if a read is in flight that must end before the fetch can complete.
    fn is_blocked(&self) -> bool {
        self.is_warming || self.remote.deadline.is_some() || self.awaits_shard()
    }

    /// Returns the latest time at which the fetch must be checked again.
    ///
    /// A read in flight may outlast the client's `max_wait_ms`, because the response needs its result.
    fn next_check(&self, now: Now) -> Monotonic {
        if let Some(deadline) = self.remote.deadline {
            return deadline;
        }

        let wait = match (self.awaits_shard(), self.is_warming) {
            (true, _) => SHARD_WAIT,
            (false, true) => DISK_WAIT,
            (false, false) => return self.deadline.min(self.refilled_at),
        };
        self.deadline.max(now.mono + wait)
    }
}

/// Puts a fetch into the purgatory, starts the `cold` work that it needs, and makes it wait for new records
/// in this shard's partitions.
fn park(apis: &mut Apis<'_>, mut delayed: DelayedFetch, cold: Option<Cold>, now: Now) -> DelayedOperationId {
    delayed.is_warming = cold.as_ref().is_some_and(Cold::is_local);
    let deadline = delayed.next_check(now);
    let reader = delayed.params.reader();
    let (connection, ids) = match &delayed.requester {
        Requester::Client(origin, _) => {
            (Some(origin.request.connection), local_partitions(apis.cx, apis.replicas, &delayed.targets))
        }
        // A read for another shard never waits for new records.
        Requester::Shard(..) => (None, Vec::new()),
    };

    let waiter = apis.state.purgatory.park(DelayedOperation::Fetch(Box::new(delayed)), deadline, connection);
    if let Some(cold) = cold {
        cold.begin(apis, waiter);
    }

    for id in ids {
        if let Some(partition) = apis.replicas.partition_mut(id) {
            partition.await_records(waiter, reader, |id| apis.state.purgatory.contains(id));
        }
    }
    waiter
}

/// Returns the partitions of `targets` that exist and belong to this shard.
fn local_partitions(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    targets: &[FetchTarget],
) -> Vec<PartitionId> {
    let ids = targets.iter().filter_map(|target| resolve(cx, replicas, target).ok());
    ids.filter(|id| cx.is_owner(*id)).collect()
}

/// Retries a fetch whose records are now in the page cache, or whose log is back from a job.
pub(crate) fn warmed(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) {
        delayed.is_warming = false;
        retry(apis, waiter, now);
    }
}

/// Completes a delayed fetch if it is satisfied, or triggers a watch. Returns `true` if it still waits.
pub(crate) fn retry(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) -> bool {
    let entry = match apis.state.purgatory.get_mut(waiter) {
        Some(DelayedOperation::Fetch(entry)) => entry,
        Some(DelayedOperation::Watch(_)) => {
            if let Some(DelayedOperation::Watch(watch)) = apis.state.purgatory.take(waiter) {
                notify_watcher(apis.cx, watch);
            }
            return false;
        }
        _ => return false,
    };
    if entry.is_blocked() {
        return true;
    }

    // The steps below need both the fetch and all of `apis`, so the fetch is taken out of its purgatory
    // entry. A placeholder keeps the entry, and is replaced again if the fetch still waits.
    let placeholder = DelayedFetch {
        requester: Requester::Shard(apis.cx.id, waiter),
        params: entry.params.clone(),
        targets: Vec::new(),
        shard_parts: Vec::new(),
        deadline: entry.deadline,
        refilled_at: Monotonic::NEVER,
        is_warming: false,
        remote: RemoteReads::default(),
    };
    let mut delayed = std::mem::replace(&mut **entry, placeholder);

    let mut read = read_all(apis.cx, apis.replicas, &mut delayed, Access::Cached, now);
    if let Some(cold) = read.cold.take() {
        delayed.is_warming = cold.is_local();
        cold.begin(apis, waiter);
    } else if is_satisfied(&delayed, &read, now) {
        apis.state.purgatory.take(waiter);
        respond(apis, delayed, read, now);
        return false;
    }

    inter_shard::keep(apis.cx, apis.replicas, waiter, &mut delayed, read.fetched, now);
    let deadline = delayed.next_check(now);
    if let Some(DelayedOperation::Fetch(entry)) = apis.state.purgatory.get_mut(waiter) {
        **entry = delayed;
    }
    apis.state.purgatory.set_deadline(waiter, deadline);
    true
}

/// Retries a fetch whose purgatory deadline has passed. Returns `false` if `waiter` is not a Fetch, or if it
/// must expire.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    match apis.state.purgatory.get_mut(waiter) {
        // The wait for remote storage is over, and the fetch continues without the missing results. If it is
        // still due afterwards, one of the other cases applies.
        Some(DelayedOperation::Fetch(delayed)) if delayed.remote.deadline.is_some() && !is_stopping => {
            delayed.remote.give_up();
            let next_check = delayed.next_check(now);
            apis.state.purgatory.set_deadline(waiter, next_check);
            retry(apis, waiter, now);
            !apis.state.purgatory.is_due(waiter, now.mono) || is_due(apis, waiter, now)
        }

        // The client's own deadline is still ahead, so this one was for the replication quota or a remote
        // read.
        Some(DelayedOperation::Fetch(delayed)) if delayed.deadline > now.mono && !is_stopping => {
            if delayed.params.held_until.is_some() {
                check_quota(apis.cx, &mut delayed.params, now);
            }
            let throttled_shards = delayed.throttled_shards(now.mono);

            // Throttled shards must read again. Their results trigger the retry.
            for shard in &throttled_shards {
                read_again(apis, waiter, *shard, now);
            }
            if throttled_shards.is_empty() {
                retry(apis, waiter, now);
            }

            // The deadline may have been that of a remote read, which has ended before another read.
            if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) {
                let next_check = delayed.next_check(now);
                apis.state.purgatory.set_deadline(waiter, next_check);
            }
            true
        }
        _ => false,
    }
}

/// Shortens the wait of a delayed Fetch so that it ends at `deadline`, unless it ends earlier already.
pub(crate) fn limit_wait(apis: &mut Apis<'_>, waiter: DelayedOperationId, deadline: Monotonic, now: Now) {
    if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter)
        && deadline < delayed.deadline
    {
        delayed.deadline = deadline;
        let due = delayed.next_check(now);
        apis.state.purgatory.set_deadline(waiter, due);
    }
}

/// Completes a fetch with the available records, for example because one of its partitions was deleted or has
/// another leader. Reads in flight end first.
pub(crate) fn force_complete(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    match apis.state.purgatory.get_mut(waiter) {
        Some(DelayedOperation::Fetch(delayed)) if delayed.is_blocked() => delayed.deadline = now.mono,
        Some(DelayedOperation::Fetch(_)) => {
            if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.take(waiter) {
                finish(apis, *delayed, now);
            }
        }
        _ => {
            retry(apis, waiter, now);
        }
    }
}

/// Completes the delayed fetch of a follower on `connection`, if there is one. The follower has a partition
/// to add, and cannot send its next fetch before the response (docs/design/structure.md#request-order).
pub(crate) fn interrupt_follower(apis: &mut Apis<'_>, connection: ConnectionId, now: Now) {
    for waiter in apis.state.purgatory.ids_of(connection) {
        if let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter)
            && delayed.params.reader() == ReaderKind::Follower
        {
            force_complete(apis, waiter, now);
        }
    }
}

/// Completes a fetch with the available records, and blocks on the disk if necessary.
pub(crate) fn finish(apis: &mut Apis<'_>, mut delayed: DelayedFetch, now: Now) {
    // A read that hangs on a disk thread would hang here too, and with it all other log directories.
    let access = if delayed.is_warming { Access::Overdue } else { Access::Wait };
    let read = read_all(apis.cx, apis.replicas, &mut delayed, access, now);
    respond(apis, delayed, read, now);
}

/// Responds after a failed read. The read is repeated here, so that its partition gets the error.
pub(crate) fn warming_failed(apis: &mut Apis<'_>, mut delayed: DelayedFetch, now: Now) {
    delayed.is_warming = false;
    finish(apis, delayed, now);
}

/// Sends the results of a delayed fetch to its client, or to the shard that has requested them.
fn respond(apis: &mut Apis<'_>, delayed: DelayedFetch, read: ReadAll, now: Now) {
    match delayed.requester {
        Requester::Client(origin, context) => {
            record_throttled_bytes(apis.cx, &read, now);
            let mut sink = ResponseSink::default();
            let request = (&delayed.params, &delayed.targets[..]);
            fetch_response::encode(apis, &origin, &context, request, read.fetched, &mut sink, now);
            apis.cx.respond(origin.request, sink);
        }
        Requester::Shard(other, waiter) => {
            apis.cx.rpc.send_to_shard(other, InterShardMessage::ReadDone { waiter, fetched: read.fetched })
        }
    }
}

/// Charges the records of throttled replicas to the replication quota.
fn record_throttled_bytes(cx: &mut ShardContext, read: &ReadAll, now: Now) {
    let throttled = read.fetched.iter().filter(|fetched| fetched.is_throttled);
    let bytes: u64 =
        throttled.filter_map(|fetched| fetched.region.as_ref()).map(|region| u64::from(region.size)).sum();
    if bytes > 0 {
        let rate = cx.config.replication.throttled_bytes_out_max;
        cx.budgets.replication.leader.record(bytes, rate, now.mono);
    }
}

/// Reads this shard's partitions, and merges in the results of other shards in request order.
///
/// The partitions share the request's `bytes_max`. A partition that needs the disk or remote storage gets an
/// empty result, and `cold` of the result has the work that must end before the fetch is read again.
fn read_all(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    delayed: &mut DelayedFetch,
    access: Access,
    now: Now,
) -> ReadAll {
    let mut remaining = u64::try_from(delayed.params.bytes_max).unwrap_or(0);
    let count = delayed.targets.len();
    let mut all = ReadAll { fetched: Vec::with_capacity(count), bytes: 0, is_urgent: false, cold: None };
    let mut by_shards = inter_shard::take_fetched(cx, replicas, delayed);

    // Unknown partitions do not end a consumer's wait for known ones: the client would fetch again at once.
    // A follower backs off for each partition, and may only have received a new topic's metadata first.
    let unknown_max =
        if delayed.params.reader() == ReaderKind::Follower { 0 } else { UNKNOWN_PARTITIONS_MAX };
    let mut unknown = 0;

    // Only a consumer waits for a log that a job has. A follower gets an error and backs off for the one
    // partition, so that its other partitions keep replicating.
    let awaits_logs = access == Access::Cached && delayed.params.reader() == ReaderKind::Consumer;

    let mut copied = 0;
    let mut awaited_log = None;
    let mut remote_reads = Vec::new();

    // A fetch starts remote reads only once. Otherwise the space that the first reads leave in the response
    // would start a read of one more partition after another.
    let may_read_remote = access == Access::Cached && delayed.remote.results.is_empty();

    for (index, target) in delayed.targets.iter().enumerate() {
        let is_first = all.bytes == 0 && remote_reads.is_empty();
        let mut reserved = 0;
        let fetched = if let Some(mut fetched) = by_shards.get_mut(index).and_then(Option::take) {
            // The other shard did not know how much space the earlier partitions take. So its records may not
            // fit, and are then left for the next fetch.
            let size = fetched.region.as_ref().map_or(0, |region| u64::from(region.size));
            if size > remaining && !is_first {
                fetched.region = None;
                fetched.omitted_bytes = size;
                all.is_urgent = true;
            }
            all.is_urgent |= fetched.is_special() || fetched.is_at_segment_end;
            fetched
        } else {
            // While file descriptors are scarce, records are copied into memory, which has a lower limit.
            let copy_max = COPIED_BYTES_MAX.saturating_sub(copied);
            let remaining = if cx.disk.files().is_scarce() { remaining.min(copy_max) } else { remaining };
            let remote = delayed.remote.results.get(&index);
            let reader =
                Reader { params: &delayed.params, remaining, is_first, access, remote, may_read_remote, now };

            let id = resolve(cx, replicas, target);
            unknown += usize::from(id.is_err());
            let read = id.and_then(|id| read_one(cx, replicas, id, target, &reader));
            let mut fetched = match (read, id) {
                (Ok(Read::Done(fetched)), _) => fetched,
                (Ok(Read::Cold(cold)), _) => {
                    all.cold = all.cold.or(Some(Cold::Read(cold)));
                    Fetched::default()
                }
                (Ok(Read::Remote(read)), id) => {
                    // The records that the read may return keep their space in the response.
                    reserved = read.read.request.max_bytes.into();
                    if let Ok(id) = id {
                        remote_reads.push(RemoteRead { index, id, read: *read });
                    }
                    Fetched::default()
                }
                (Err(ErrorCode::KAFKA_STORAGE_ERROR), Ok(id))
                    if replicas.await_deferred_work(cx, id, now) && awaits_logs =>
                {
                    awaited_log = Some(id);
                    Fetched::default()
                }
                (Err(error), _) => failed(cx, replicas, delayed.params.version, target, error),
            };

            fetched.topic_id = id.ok().map(|id| id.topic_id);
            copied += fetched.region.as_ref().map_or(0, |region| region.file.memory_size() as u64);
            // A response that is close to the limit for copied records is full: waiting for `min_bytes` would
            // bring no more.
            all.is_urgent |= copied > COPIED_BYTES_MAX / 2;
            all.is_urgent |= id.is_ok() && (fetched.is_special() || fetched.is_at_segment_end);
            fetched
        };

        let size = fetched.region.as_ref().map_or(0, |region| u64::from(region.size));
        remaining = remaining.saturating_sub(size + reserved);
        all.bytes += size;
        all.fetched.push(fetched);
    }

    all.is_urgent |= unknown == count || unknown > unknown_max;
    let held = all.fetched.iter().filter_map(|fetched| fetched.held_until);
    delayed.refilled_at = held.min().unwrap_or(Monotonic::NEVER);

    // Of several logs that jobs have, the fetch waits only for the last one. Jobs start in order, so the
    // others have mostly ended by then.
    all.cold = all.cold.or(awaited_log.map(Cold::Log));
    if !remote_reads.is_empty() {
        let deadline = now.mono + cx.config.remote_storage.read_wait_max;
        delayed.remote.results.extend(remote_reads.iter().map(|read| (read.index, RemoteResult::InFlight)));
        delayed.remote.deadline = Some(deadline);
        all.cold = Some(Cold::Remote(remote_reads, deadline));
    } else if all.cold.is_none() {
        delayed.remote.results.retain(|_, result| !matches!(result, RemoteResult::Overdue));
    }

    // A follower's fetch offset updates the leader's state only in the first read of its request.
    delayed.params.is_new = false;
    all
}

/// Returns the result for a partition whose shard did not respond. The error is retriable.
fn missing_result(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    version: i16,
    target: &FetchTarget,
) -> Fetched {
    failed(cx, replicas, version, target, ErrorCode::NOT_LEADER_OR_FOLLOWER)
}
