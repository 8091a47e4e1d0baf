//! The read of one partition for a Fetch: its records, offsets, divergence and preferred replica.

use std::ops::ControlFlow;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, PartitionData,
};
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_replication::partition::leader::FollowerFetch;
use ottla_storage::StorageError;
use ottla_storage::log::{CachedRead, ColdRead, Log, ReadError, ReadRequest, Region};

use super::remote::RemoteResult;
use crate::shard::api::fetch_session::Reported;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::PermittedRead;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::remote::{READ_BACKOFF, RemoteAccess};
use crate::shard::replica::partition::{LogState, Partition};
use crate::shard::rpc::fetch::{
    FetchParams, FetchTarget, Fetched, Isolation, PROBE_OFFSET, REPAIR_REPLICA_ID, ReaderKind, RepairScope,
    TopicKey,
};

/// First version of consumers that may read from followers (KIP-392).
const FOLLOWERS_SERVE_FROM: i16 = 11;

/// Returns the partition of a target. Errors: the target is denied, or its topic or partition is unknown.
pub(crate) fn resolve(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    target: &FetchTarget,
) -> Result<PartitionId, ErrorCode> {
    if let Some(error) = target.denial {
        return Err(error);
    }

    let (topic, missing) = match &target.topic {
        TopicKey::Name(name) => (cx.image.topics.by_name(name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicKey::Id(id) => {
            let id = PartitionId { topic_id: *id, partition: target.partition };
            if replicas.partition(id).is_some() {
                return Ok(id);
            }
            (cx.image.topics.by_id(id.topic_id), ErrorCode::UNKNOWN_TOPIC_ID)
        }
    };

    let topic = topic.ok_or(missing)?;
    topic.partition(target.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(PartitionId { topic_id: topic.id, partition: target.partition })
}

/// The behavior of a read that misses the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// The read returns the job that loads the records into the page cache.
    Cached,
    /// The read blocks the shard's thread until the disk responds.
    Wait,
    /// The disk has not responded in time: a partition that needs it gets an error.
    Overdue,
}

/// The parameters of one partition's read.
pub(super) struct Reader<'a> {
    pub params: &'a FetchParams,
    /// Bytes that still fit into the response.
    pub remaining: u64,
    /// Set if the response has no records yet. The first batch is then returned whole, whatever its size.
    pub is_first: bool,
    pub access: Access,
    /// The result of an earlier read of this partition from remote storage.
    pub remote: Option<&'a RemoteResult>,
    /// Set if a read from remote storage may start.
    pub may_read_remote: bool,
    pub now: Now,
}

/// The result of reading one partition.
pub(super) enum Read {
    /// The partition's part of the response.
    Done(Fetched),
    /// The records are not in the page cache, and a job must read them first.
    Cold(ColdRead),
    /// Only remote storage has the records.
    Remote(Box<PermittedRead>),
}

/// Reads one partition, or returns the job that must run first.
pub(super) fn read_one(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    id: PartitionId,
    target: &FetchTarget,
    reader: &Reader<'_>,
) -> Result<Read, ErrorCode> {
    if target.max_bytes < 0 || reader.params.bytes_max < 0 {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }

    let partition = replicas.partition(id).ok_or_else(|| cx.missing_partition_error(id))?;
    check_reader(&cx.image, partition, target, reader.params)?;

    let kind = reader.params.reader();
    let is_follower = kind == ReaderKind::Follower;
    let is_stalled = replicas.log_dirs().get(partition.log_dir()).is_stalled;
    let disk = LocalRead {
        access: if is_stalled { Access::Overdue } else { reader.access },
        is_throttled: is_follower && replicas.is_throttled_for(cx, id, BrokerId(reader.params.replica_id)),
    };

    // A consumer of a follower has read all committed records, and the follower has more. So the consumer
    // waits for the leader's next high watermark.
    if !partition.is_leader()
        && target.fetch_offset >= partition.high_watermark()
        && partition.has_uncommitted_records()
    {
        replicas.await_high_watermark(id, reader.now);
    }

    // After the broker's lease has expired, a new leader may have committed an offset beyond this log's end.
    // A consumer then gets a retriable error, and not one that makes it reset its position.
    let lease_error = cx.beyond_log_end_error(reader.now);
    let beyond_log_end_error = if is_follower { None } else { lease_error };
    let partition = replicas.partition_mut(id).ok_or_else(|| cx.missing_partition_error(id))?;
    // Opening the log initializes the high watermark.
    let log = partition.get_or_open_log(cx, reader.now)?;
    if let Some(error) = beyond_log_end_error
        && (target.fetch_offset > log.log_end_offset()
            || target.last_fetched_epoch > log.latest_epoch().unwrap_or(LeaderEpoch::UNKNOWN))
    {
        return Err(error);
    }

    if reader.params.replica_id == REPAIR_REPLICA_ID
        && let Some(fetched) = corruption_for_broker(log, target)
    {
        return Ok(Read::Done(fetched));
    }

    let diverging_epoch = match confirmed_divergence(cx, partition, target, disk, reader)? {
        ControlFlow::Continue(diverging_epoch) => diverging_epoch,
        ControlFlow::Break(job) => return Ok(job),
    };

    // A follower's fetch offset shows its progress only if its log has not diverged. A retry of the same
    // request shows no further progress.
    let log = partition.get_or_open_log(cx, reader.now)?;
    if is_follower && diverging_epoch.is_none() {
        if log.is_remote(target.fetch_offset) {
            return Err(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
        }
        if reader.params.is_new {
            update_follower_state(partition, target, reader)?;
            replicas.mark_changed(id);
        }
    }

    // The offsets are read after the follower's progress was recorded, which may have advanced the high
    // watermark.
    let partition = replicas.partition_mut(id).ok_or_else(|| cx.missing_partition_error(id))?;
    let high_watermark = partition.high_watermark();
    let end = partition.readable_end(kind);
    let repair_scope = RepairScope::of(reader.params, target);
    if repair_scope == Some(RepairScope::Committed) {
        partition.on_recopy_fetch(reader.now.mono);
    }

    let preferred = preferred_read_replica(&cx.image, partition, target.fetch_offset, reader.params);
    let log = partition.get_or_open_log(cx, reader.now)?;
    let last_stable_offset = log.last_stable_offset(high_watermark);
    let data = PartitionData {
        partition_index: target.partition,
        high_watermark: high_watermark.0,
        last_stable_offset: last_stable_offset.0,
        // A follower deletes its records below this offset.
        log_start_offset: if is_follower { log.deleted_end().0 } else { log.log_start_offset().0 },
        aborted_transactions: None,
        ..PartitionData::default()
    };
    let mut fetched = Fetched { partition: data, end, ..Fetched::default() };

    // A reader that must truncate its log, or fetch from another replica, gets no records.
    if let Some(diverging_epoch) = diverging_epoch {
        fetched.partition.diverging_epoch = diverging_epoch;
        return Ok(Read::Done(fetched));
    }
    if let Some(preferred) = preferred {
        fetched.partition.preferred_read_replica = preferred.0;
        return Ok(Read::Done(fetched));
    }

    let upper_bound = match reader.params.isolation {
        _ if is_follower => end,
        _ if repair_scope == Some(RepairScope::Written) => log.log_end_offset(),
        Isolation::ReadUncommitted => high_watermark,
        Isolation::ReadCommitted if has_bug(Bug::ReadBeyondStable) => high_watermark,
        Isolation::ReadCommitted => last_stable_offset,
    };
    let max_bytes = u64::try_from(target.max_bytes).unwrap_or(0).min(reader.remaining);
    let mut request = ReadRequest {
        offset: target.fetch_offset,
        upper_bound,
        max_bytes: u32::try_from(max_bytes).unwrap_or(u32::MAX),
        min_one_batch: reader.is_first,
    };

    if log.is_remote(target.fetch_offset) {
        // Compaction before the topic was tiered may have left no remote batch from the offset on. If the
        // remote read has found none, the read continues at the start of the local log.
        if !matches!(reader.remote, Some(RemoteResult::Read(Ok(records))) if records.region.is_none()) {
            return read_remote(cx, partition, request, reader, fetched);
        }
        request.offset = log.local_log_start_offset();
    }

    read_local(cx, partition, target.fetch_offset, &request, disk, reader, fetched)
}

/// Returns the point at which the reader's log diverges, if it does, or the job that must run first.
/// Errors: those of [`divergence`], or the disk has failed.
fn confirmed_divergence(
    cx: &mut ShardContext,
    partition: &mut Partition,
    target: &FetchTarget,
    disk: LocalRead,
    reader: &Reader<'_>,
) -> Result<ControlFlow<Read, Option<EpochEndOffset>>, ErrorCode> {
    let log = partition.get_or_open_log(cx, reader.now)?;
    let diverging_epoch = divergence(log, target)?;
    if diverging_epoch.is_some() || reader.params.reader() != ReaderKind::Follower {
        return Ok(ControlFlow::Continue(diverging_epoch));
    }
    let Some(earlier) = earlier_epoch(log, target) else { return Ok(ControlFlow::Continue(None)) };

    // If the follower's last epoch seems to begin later in this log, a batch must confirm that. The leader
    // epochs may be from a corrupt checkpoint, or from a log whose first batches of that epoch are compacted.
    let request = ReadRequest {
        offset: target.fetch_offset,
        upper_bound: Offset(earlier.end_offset),
        max_bytes: 1,
        min_one_batch: true,
    };
    let probe = LocalRead { is_throttled: false, ..disk };
    match read_local(cx, partition, target.fetch_offset, &request, probe, reader, Fetched::default())? {
        Read::Done(Fetched { region: Some(region), .. }) => {
            let epoch = region.first_leader_epoch().map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
            Ok(ControlFlow::Continue((epoch.0 == earlier.epoch).then_some(earlier)))
        }
        Read::Done(_) => Ok(ControlFlow::Continue(None)),
        job => Ok(ControlFlow::Break(job)),
    }
}

/// Returns the error for another broker that probes a corrupt log, or that fetches from a hole.
///
/// The last stable offset is the end of the range, so that a skip need not try each of its offsets.
fn corruption_for_broker(log: &Log, target: &FetchTarget) -> Option<Fetched> {
    let offset = target.fetch_offset;
    let mut ranges = log.corrupt_ranges().iter();
    let range =
        ranges.find(|range| offset == PROBE_OFFSET || (range.is_hole && range.offsets.contains(&offset)))?;

    let partition = PartitionData {
        partition_index: target.partition,
        error_code: ErrorCode::CORRUPT_MESSAGE.into(),
        high_watermark: -1,
        last_stable_offset: range.offsets.end.0,
        ..PartitionData::default()
    };
    Some(Fetched { partition, end: Offset::UNKNOWN, ..Fetched::default() })
}

/// Errors: the reader's leader epoch is wrong, this replica does not serve such a reader, or a follower is
/// not a replica of the partition.
fn check_reader(
    image: &MetadataImage,
    partition: &Partition,
    target: &FetchTarget,
    params: &FetchParams,
) -> Result<(), ErrorCode> {
    partition.check_epoch(target.current_leader_epoch)?;
    let is_served = match params.reader() {
        ReaderKind::Consumer if RepairScope::of(params, target) == Some(RepairScope::Written) => true,
        ReaderKind::Consumer if params.version >= FOLLOWERS_SERVE_FROM => {
            let is_consumer = RepairScope::of(params, target).is_none();
            partition.serves_consumers() || (is_consumer && waits_at_empty_follower(image, partition, target))
        }
        ReaderKind::Consumer | ReaderKind::Follower => partition.is_leader(),
    };
    if !is_served {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    let follower = BrokerId(params.replica_id);
    if params.reader() == ReaderKind::Follower
        && !image
            .topics
            .partition(partition.id())
            .is_some_and(|registration| registration.replicas.contains(&follower))
    {
        let has_leader_epoch = target.current_leader_epoch != LeaderEpoch::UNKNOWN;
        return Err(if has_leader_epoch {
            ErrorCode::UNKNOWN_LEADER_EPOCH
        } else {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        });
    }

    Ok(())
}

/// Returns `true` for a read at offset 0 of an empty log, in a partition that has a leader.
///
/// A new follower is validated only by the response to its first fetch, which waits for records. This read
/// can wait with it. Any other offset would get OFFSET_OUT_OF_RANGE, although the leader may have it.
fn waits_at_empty_follower(image: &MetadataImage, partition: &Partition, target: &FetchTarget) -> bool {
    let is_empty = match partition.log_state() {
        LogState::Closed { is_new, .. } => *is_new,
        LogState::Open(log) => log.log_end_offset() == Offset::ZERO,
        LogState::Busy { .. } | LogState::Offline(_) => false,
    };
    let registration = image.topics.partition(partition.id());
    let has_leader = registration.is_some_and(|registration| registration.leader != BrokerId::NONE);
    is_empty && has_leader && target.fetch_offset == Offset::ZERO
}

/// The restrictions of a read from the local log.
#[derive(Clone, Copy)]
struct LocalRead {
    access: Access,
    /// Set if the replication quota applies.
    is_throttled: bool,
}

/// Completes `fetched` with records of the local log, or returns the job that must read them into the page
/// cache first. `fetch_offset` is the reader's offset, which may be below that of `request`.
fn read_local(
    cx: &mut ShardContext,
    partition: &mut Partition,
    fetch_offset: Offset,
    request: &ReadRequest,
    LocalRead { access, is_throttled }: LocalRead,
    reader: &Reader<'_>,
    mut fetched: Fetched,
) -> Result<Read, ErrorCode> {
    fetched.topic_id = Some(partition.id().topic_id);
    fetched.is_throttled = is_throttled;

    // While the replication quota is exceeded, a throttled follower gets no records.
    if is_throttled && fetch_offset < request.upper_bound {
        fetched.held_until = reader.params.held_until;
    }

    let log = partition.get_or_open_log(cx, reader.now)?;
    let read = match access {
        _ if fetched.held_until.is_some() => Ok(CachedRead::Empty),
        Access::Cached | Access::Overdue => log.read_cached(request),
        Access::Wait => log.read(request).map(|region| region.map_or(CachedRead::Empty, CachedRead::Region)),
    };

    match read {
        Ok(CachedRead::Region(region)) => {
            // A read ends with its segment. If the next segment has more records, the reader must not wait
            // for `min_bytes`.
            fetched.is_at_segment_end = !is_throttled
                && region.segment_base_offset != log.active_segment_base_offset()
                && region.end_offset < request.upper_bound;

            // A partial batch is useless to a reader that gets other records.
            if region.first_batch_is_partial {
                fetched.omitted_bytes = region.size.into();
            } else {
                fetched.region = Some(region);
            }
        }
        Ok(CachedRead::Empty) => {}
        Ok(CachedRead::Cold(_)) if access == Access::Overdue => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
        // File descriptors are scarce, and the job would keep the file open while it is queued. So the
        // partition gets no records, and the client fetches again.
        Ok(CachedRead::Cold(_)) if !cx.disk.files().ensure_capacity() => {}
        Ok(CachedRead::Cold(cold)) => return Ok(Read::Cold(cold)),
        Err(ReadError::OffsetOutOfRange { .. }) => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
        Err(ReadError::Storage(error)) => {
            let code = partition.on_read_failed(error, reader.now.mono);
            partition.maybe_run_deferred_work(cx, reader.now);
            return Err(code);
        }
    }

    fetched.partition.aborted_transactions =
        aborted(log, reader.params.isolation, fetch_offset, fetched.region.as_ref())
            .map_err(|error| partition.on_read_failed(error, reader.now.mono))?;
    Ok(Read::Done(fetched))
}

/// Completes `fetched` with records that only remote storage has, or returns the job that must read them
/// first.
fn read_remote(
    cx: &ShardContext,
    partition: &mut Partition,
    request: ReadRequest,
    reader: &Reader<'_>,
    mut fetched: Fetched,
) -> Result<Read, ErrorCode> {
    let is_committed = reader.params.isolation == Isolation::ReadCommitted;
    let mut aborted = Vec::new();
    match reader.remote {
        // The read has ended. Its records are sent only if they still fit into the response.
        Some(RemoteResult::Read(result)) => {
            let records = result.as_ref().map_err(|error| *error)?;
            let fits = |region: &Region| request.min_one_batch || region.size <= request.max_bytes;
            fetched.region = records.region.clone().filter(fits);
            if fetched.region.is_some() {
                aborted.extend(records.aborted.iter().map(|transaction| AbortedTransaction {
                    producer_id: transaction.producer_id.0,
                    first_offset: transaction.first_offset.0,
                }));
            }
            fetched.is_at_segment_end = true;
        }

        // There is nothing to read, or no space for it.
        None if request.offset >= request.upper_bound
            || (request.max_bytes == 0 && !request.min_one_batch) => {}

        None if reader.params.held_until.is_some() => fetched.held_until = reader.params.held_until,

        None if reader.may_read_remote => {
            match partition.prepare_admitted_remote_read(
                cx,
                &reader.params.tenant,
                request,
                is_committed,
                reader.now,
            )? {
                RemoteAccess::Read(read) => return Ok(Read::Remote(Box::new(read))),
                RemoteAccess::Held(until) => fetched.held_until = Some(until),
            }
        }

        // The read has not ended in time, or may not start now.
        _ => fetched.held_until = Some(reader.now.mono + READ_BACKOFF),
    }

    fetched.partition.aborted_transactions = is_committed.then_some(aborted);
    Ok(Read::Done(fetched))
}

/// Returns the preferred read replica for a consumer: the most caught-up replica in its rack, unless the
/// leader is in that rack. Source: KIP-392; Kafka `RackAwareReplicaSelector`.
fn preferred_read_replica(
    image: &MetadataImage,
    partition: &Partition,
    offset: Offset,
    params: &FetchParams,
) -> Option<BrokerId> {
    let rack = params.rack.as_ref()?;
    if params.reader() != ReaderKind::Consumer {
        return None;
    }

    let replicas = partition.replicas()?;
    let is_in_rack = |id: BrokerId| {
        image
            .cluster
            .broker(id)
            .is_some_and(|broker| broker.is_active() && broker.rack.as_ref() == Some(rack))
    };

    if is_in_rack(replicas.local()) {
        return None;
    }

    let candidates = replicas.leading()?.readable_at(offset).filter(|(id, _)| is_in_rack(*id));
    candidates.max_by_key(|(id, log_end)| (*log_end, std::cmp::Reverse(*id))).map(|(id, _)| id)
}

/// Updates the leader's state with the fetch offset of a follower whose log has not diverged.
///
/// Errors: `OFFSET_OUT_OF_RANGE` if the offset is outside the log; `NOT_LEADER_OR_FOLLOWER` if the fetch is
/// from a previous incarnation of the follower.
fn update_follower_state(
    partition: &mut Partition,
    target: &FetchTarget,
    reader: &Reader<'_>,
) -> Result<(), ErrorCode> {
    let Some(log) = partition.log_if_open() else { return Err(ErrorCode::KAFKA_STORAGE_ERROR) };
    let offset = target.fetch_offset;
    if offset < log.log_start_offset() || offset > log.log_end_offset() {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }

    let fetch = FollowerFetch {
        broker: BrokerId(reader.params.replica_id),
        broker_epoch: BrokerEpoch(reader.params.replica_epoch),
        offset,
        log_start: target.follower_log_start_offset,
    };

    let Some(replicas) = partition.replicas_mut() else { return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) };
    replicas.fetched(&fetch, reader.params.connection, reader.now.mono)?;
    partition.advance_high_watermark(reader.now.mono);
    Ok(())
}

/// Returns the point at which the reader's log diverges from the local log, if it does. Errors:
/// `OFFSET_OUT_OF_RANGE` if the reader's last fetched epoch is unknown; `KAFKA_STORAGE_ERROR` if it ends in a
/// corrupt range.
/// Source: KIP-595; Kafka `Partition.readRecords`.
fn divergence(log: &Log, target: &FetchTarget) -> Result<Option<EpochEndOffset>, ErrorCode> {
    if target.last_fetched_epoch.0 < 0 || has_bug(Bug::SkipTruncation) {
        return Ok(None);
    }
    let end = log.end_offset_for_epoch(target.last_fetched_epoch).ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;

    if log.may_hide_divergence(end.end_offset, target.fetch_offset) {
        // The reader may have the only intact copy, and must not truncate it.
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }

    let diverges = end.epoch < target.last_fetched_epoch || end.end_offset < target.fetch_offset;
    Ok(diverges.then_some(EpochEndOffset { epoch: end.epoch.0, end_offset: end.end_offset.0 }))
}

/// Returns the end of the epoch that this log has at the fetch offset, if that is earlier than the reader's
/// last epoch.
///
/// A cluster that was restored from a backup uses leader epochs a second time. For example, the reader has
/// epoch 3 at the offsets 30 to 44, and this log has it from offset 70 on. Kafka compares only the ends of
/// the epoch, and would let that reader continue at offset 45.
fn earlier_epoch(log: &Log, target: &FetchTarget) -> Option<EpochEndOffset> {
    let epoch = log.epoch_at(target.fetch_offset).filter(|epoch| *epoch < target.last_fetched_epoch)?;

    let local_offsets = log.local_log_start_offset()..log.log_end_offset();
    if !local_offsets.contains(&target.fetch_offset) || has_bug(Bug::SkipTruncation) {
        return None;
    }

    let end = log.end_offset_for_epoch(epoch)?;
    Some(EpochEndOffset { epoch: end.epoch.0, end_offset: end.end_offset.0 })
}

/// Returns the aborted transactions among the records of `region`, or `None` for a reader that does not need
/// them.
fn aborted(
    log: &mut Log,
    isolation: Isolation,
    from: Offset,
    region: Option<&Region>,
) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
    let region = match (isolation, region) {
        (Isolation::ReadUncommitted, _) => return Ok(None),
        (Isolation::ReadCommitted, _) if has_bug(Bug::HideAborted) => return Ok(Some(Vec::new())),
        (Isolation::ReadCommitted, None) => return Ok(Some(Vec::new())),
        (Isolation::ReadCommitted, Some(region)) => region,
    };

    let aborted = log.aborted_transactions(from, region.end_offset)?;
    let aborted = aborted.into_iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    });
    Ok(Some(aborted.collect()))
}

/// Returns the result for a partition that has failed with `error`, in the form that `version` requires.
pub(super) fn failed(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    version: i16,
    target: &FetchTarget,
    error: ErrorCode,
) -> Fetched {
    // Clients of version 5 and below do not know `KAFKA_STORAGE_ERROR`.
    let error = match error {
        ErrorCode::KAFKA_STORAGE_ERROR if version <= 5 => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        other => other,
    };

    let is_unread = target.denial.is_some()
        || matches!(error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID);

    // From version 16 on, an error about the leadership comes with a hint of the current leader.
    let names_leader = matches!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH);
    let registration = resolve(cx, replicas, target).ok().and_then(|id| cx.image.topics.partition(id));
    let leader = if version >= 16 && names_leader { registration } else { None };

    // A hint that names the broker which has just denied being the leader would send the client back to it.
    let leader = leader.filter(|registration| {
        error != ErrorCode::NOT_LEADER_OR_FOLLOWER || registration.leader != cx.identity.node_id
    });

    let partition = PartitionData {
        partition_index: target.partition,
        error_code: error.into(),
        high_watermark: -1,
        current_leader: leader.map_or_else(LeaderIdAndEpoch::default, |registration| LeaderIdAndEpoch {
            leader_id: registration.leader.0,
            leader_epoch: registration.leader_epoch.0,
        }),
        // Kafka returns null for a partition that it has tried to read.
        aborted_transactions: is_unread.then(Vec::new),
        ..PartitionData::default()
    };
    Fetched { partition, end: Offset::UNKNOWN, ..Fetched::default() }
}

impl Fetched {
    /// Returns `true` if the result must be sent at once, and also in an incremental response: it has an
    /// error, a divergence or a preferred replica.
    pub(super) fn is_special(&self) -> bool {
        self.partition.error_code != 0
            || self.partition.diverging_epoch != EpochEndOffset::default()
            || self.partition.preferred_read_replica >= 0
    }

    /// Returns the part of the result that a fetch session tracks.
    pub(crate) fn reported(&self) -> Reported {
        Reported {
            high_watermark: Offset(self.partition.high_watermark),
            log_start_offset: Offset(self.partition.log_start_offset),
            has_records: self.region.is_some(),
            is_special: self.is_special(),
        }
    }
}
