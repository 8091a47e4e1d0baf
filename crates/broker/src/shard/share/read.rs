//! The read path of ShareFetch: reads this shard's partitions, and acquires records for a member.
//!
//! The log is read from the first available record, and the share partition selects the records that the
//! member acquires. The bytes stay in the segment file: the response refers to the batches that hold acquired
//! records.
//! Source: Kafka `DelayedShareFetch`, `ShareFetchUtils.processFetchResponse`.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::{Acquire, Acquired, FetchedBatch, SharePartition};
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::{StorageError, read_exact_at};
use ottla_storage::log::{AbortedTransaction, CachedRead, ColdRead, Log, ReadError, ReadRequest, Region};
use ottla_storage::remote::RemoteRecords;

use super::partitions::{self, EntryState};
use super::{Delayed, SharePartitionManager, summaries};
use crate::request::RequestId;
use crate::shard::context::{Action, ShardContext};
use crate::shard::job::Job;
use crate::shard::job::remote::RemoteReader;
use crate::shard::job::summaries::is_aborted;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::remote::RemoteAccess;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::share::{
    AcquiredPartition, ShareError, SharePartitionId, ShareReadRequest, share_error,
};
use crate::shard::rpc::{InterShardMessage, ShardEffect};

/// Maximum number of bytes read from one partition at once, unless a single batch is larger. Every batch
/// header in them is parsed.
const READ_BYTES_MAX: u64 = 1 << 20;
/// Size of the buffer for scanning batch headers, in bytes.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of reads of one partition, if they yield only records that cannot be acquired.
const READS_MAX: usize = 8;
/// Timeout of a read from the disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum wait of a fetch that ends early, so that its member can acknowledge records.
const SHORTENED_WAIT_MIN: Duration = Duration::from_millis(1);

/// The result of reading one partition.
enum Read {
    /// No records are available now.
    Nothing,
    /// The records that the member has acquired, or for a probe the number of available bytes.
    Acquired(AcquiredPartition),
    /// The next records must first be read into the page cache.
    Cold(ColdRead),
    /// The next records are only in remote storage.
    Remote(ReadRequest),
}

/// An offset, and the result of reading it from remote storage.
pub(crate) type RemoteResult = (Offset, Result<RemoteRecords, ErrorCode>);

/// Opens the request's share partitions, and begins to read them.
pub(super) fn begin(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    request: ShareReadRequest,
    now: Now,
) {
    for id in request.targets.clone() {
        partitions::open(share, cx, replicas, id, &request.member);
    }
    read_targets(share, cx, replicas, reply_to, request, now);
}

/// Reads the request's remaining partitions in order, and responds. If one needs the disk or remote storage,
/// the request is parked, and continues with that partition when the job has ended.
fn read_targets(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    mut request: ShareReadRequest,
    now: Now,
) {
    while let Some(id) = request.targets.get(request.next_target).copied() {
        if request.records_max <= 0 || request.bytes_max == 0 {
            break;
        }

        match read_one(share, cx, replicas, &request, id, now) {
            Ok(Read::Nothing) => {
                watch(share, replicas, &request, id);
                maybe_shorten_wait(share, cx, &request, id, now);
            }
            Ok(Read::Acquired(result)) => {
                if request.is_probe {
                    // The available bytes may be fewer than `min_bytes`.
                    watch(share, replicas, &request, id);
                }
                request.add_result(result);
            }
            Ok(Read::Cold(read)) => {
                let deadline = now.mono + DISK_TIMEOUT;
                let waiter = share.delayed.park(Delayed::Read(reply_to, Box::new(request)), deadline, None);
                return cx.rpc.push(ShardEffect::Run(Job::WarmShare { waiter, read }));
            }
            Ok(Read::Remote(read)) => {
                let is_committed = cx.reads_share_committed(&request.member.group);
                match replicas.partition_mut(id).map(|partition| {
                    partition.prepare_remote_read(cx, &Tenant::ShareGroups, read, is_committed, now)
                }) {
                    Some(Ok(RemoteAccess::Read(read))) => {
                        let deadline = now.mono + cx.config.remote_storage.read_wait_max;
                        let waiter = share.delayed.park(
                            Delayed::RemoteRead(reply_to, Box::new(request)),
                            deadline,
                            None,
                        );
                        return replicas.start_remote_read(
                            cx,
                            (id, read),
                            RemoteReader::Share(waiter),
                            deadline,
                        );
                    }
                    Some(Err(error)) => request.add_result(failed(id, share_error(error))),
                    Some(Ok(RemoteAccess::Held(_))) | None => watch(share, replicas, &request, id),
                }
            }
            // The log needs a job first. The fetch is notified when that ends.
            Err(_) if replicas.await_deferred_work(cx, id, now) => watch(share, replicas, &request, id),
            Err(error) => request.add_result(failed(id, error)),
        }

        request.next_target += 1;
        request.remote = None;
    }

    cx.rpc.reply(reply_to, SubResponse::ShareRead(request.results));
}

/// Resumes a read after its job. `is_read` is `false` if the records could not be read into the page cache.
pub(super) fn warmed(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    mut request: ShareReadRequest,
    is_read: bool,
    now: Now,
) {
    if !is_read && let Some(id) = request.targets.get(request.next_target) {
        request.add_result(failed(*id, share_error(ErrorCode::KAFKA_STORAGE_ERROR)));
        request.next_target += 1;
    }
    read_targets(share, cx, replicas, reply_to, request, now);
}

/// Resumes a read after it has waited for remote storage. `result` is `None` if the wait has ended without
/// one.
pub(super) fn on_remote_read(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    mut request: ShareReadRequest,
    result: Option<RemoteResult>,
    now: Now,
) {
    let id = request.targets[request.next_target];
    request.remote = None;
    match result {
        Some((offset, Ok(records))) => request.remote = Some((offset, records)),
        Some((_, Err(error))) => request.add_result(failed(id, share_error(error))),
        None => watch(share, replicas, &request, id),
    }

    // With records, the same partition is read again. Otherwise it is done.
    if request.remote.is_none() {
        request.next_target += 1;
    }
    read_targets(share, cx, replicas, reply_to, request, now);
}

impl ShareReadRequest {
    fn add_result(&mut self, result: AcquiredPartition) {
        if !self.is_probe {
            self.records_max -= result.acquired.iter().map(Acquired::count).sum::<i64>();
        }
        self.bytes_max = self.bytes_max.saturating_sub(result.available);
        self.results.push(result);
    }

    /// Returns the number of bytes to read from the next partition: an equal share of the remaining bytes.
    fn partition_bytes_max(&self) -> u32 {
        if self.is_probe {
            // The backlog of a single partition can satisfy `min_bytes`.
            return u32::try_from(self.bytes_max).unwrap_or(u32::MAX);
        }
        let left = (self.targets.len() - self.next_target).max(1) as u64;
        u32::try_from((self.bytes_max / left).min(READ_BYTES_MAX)).unwrap_or(u32::MAX)
    }
}

fn failed(partition: PartitionId, error: ShareError) -> AcquiredPartition {
    AcquiredPartition { partition, error: Some(error), available: 0, acquired: Vec::new(), region: None }
}

/// Registers the fetch to be notified when records may be available.
fn watch(
    share: &mut SharePartitionManager,
    replicas: &ReplicaManager,
    request: &ShareReadRequest,
    id: PartitionId,
) {
    let high_watermark =
        replicas.partition(id).map_or(Offset::UNKNOWN, |partition| partition.high_watermark());
    if let Some(entry) = share.share_partitions.entries.get_mut(&(id, Arc::clone(&request.member.group))) {
        entry.watch(&request.member.id, (request.from, request.waiter), high_watermark);
    }
}

/// Ends a fetch early if it may be waiting for the acknowledgments of its own member.
///
/// A client such as franz-go fetches ahead while the application processes records. A session has one request
/// at a time, so the acknowledgments of those records wait until that fetch ends. If the share partition is
/// at its limit of records in flight, the fetch in turn waits for them, for all of `max_wait_ms`.
///
/// The wait is half of the time for which the member has held its records. For example, a member that needs
/// 100 ms for them sends about a dozen fetches meanwhile, and acknowledges them at most 50 ms late.
fn maybe_shorten_wait(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    request: &ShareReadRequest,
    id: PartitionId,
    now: Now,
) {
    let entry = share.share_partitions.entries.get_mut(&(id, Arc::clone(&request.member.group)));
    let Some(EntryState::Active(active)) = entry.map(|entry| &mut entry.state) else { return };
    if active.can_acquire() {
        return;
    }
    let Some(lock_age) = active.oldest_lock_age(&request.member.id, now.mono) else { return };

    let deadline = now.mono + (lock_age / 2).max(SHORTENED_WAIT_MIN);
    let message = InterShardMessage::ShareAcknowledgementsAwaited { waiter: request.waiter, deadline };
    cx.rpc.send_to_shard(request.from, message);
}

/// Reads one partition for the member, if its share partition is active and may deliver records now.
fn read_one(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    request: &ShareReadRequest,
    id: PartitionId,
    now: Now,
) -> Result<Read, ShareError> {
    let missing = cx.missing_partition_error(id);
    let is_committed = cx.reads_share_committed(&request.member.group);
    let partition = replicas.partition_mut(id).filter(|partition| partition.is_leader());
    let partition = partition.ok_or_else(|| share_error(missing))?;

    let entry_key = (id, Arc::clone(&request.member.group));
    let Some(entry) = share.share_partitions.entries.get_mut(&entry_key) else { return Ok(Read::Nothing) };
    if !entry.members.contains(&request.member.id) {
        // The member's session ended during the disk read.
        return Ok(Read::Nothing);
    }

    // The state of an earlier leader epoch is stale, and a failure is reported once. In both cases the entry
    // is removed, so that the next fetch loads the state again.
    let active = match &mut entry.state {
        EntryState::Active(active) if active.leader_epoch() == partition.leader_epoch() => active,
        EntryState::Active(_) => {
            share.share_partitions.entries.remove(&entry_key);
            share.recovery.retry(cx, &request.member.group, id, now);
            return Err(share_error(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        EntryState::Failed(error) => {
            let error = error.clone();
            share.share_partitions.entries.remove(&entry_key);
            return Err(error);
        }
        EntryState::Loading | EntryState::FindingStart(_) | EntryState::Starting(_) => {
            return Ok(Read::Nothing);
        }
    };

    // A broker without its lease may have been replaced, and its successor may have delivered later records
    // of the same keys.
    if active.is_key_ordered() && partition.replicas().is_some() && !cx.may(Action::DeliverInKeyOrder, now) {
        return Ok(Read::Nothing);
    }

    // No record expires until the clock has been compared with those of other nodes. So after a restart, a
    // group with expiry waits for that, instead of receiving expired records.
    if active.has_expiry() && cx.identity.clock.awaits_comparison() {
        return Ok(Read::Nothing);
    }

    // Opening the log initializes the high watermark.
    partition.get_or_open_log(cx, now).map_err(share_error)?;
    let high_watermark = partition.high_watermark();
    let start_offset = active.start_offset();
    let skips_markers = active.needs_summaries() || !partition.topic_config().topic.delay_source.is_empty();
    let log = partition.get_or_open_log(cx, now).map_err(share_error)?;
    let bound = if is_committed { log.last_stable_offset(high_watermark) } else { high_watermark };

    let key = SharePartitionId { id, group: entry_key.1, generation: entry.generation };
    let member_count = entry.members.len();

    // With per-key order or expiry, a record can be acquired only once a job has read its key and expiry
    // time. Admit those that are read, and request more.
    if active.needs_summaries() {
        active.log_start_moved(log.log_start_offset());
        if let Some(write) = active.admit_summarized(cx.identity.clock.check(now)) {
            partitions::persist(share, cx, &key, write, None);
        }
        summaries::request(share, cx, partition, &key, bound, now).map_err(share_error)?;
    }

    let Some(active) = share.share_partitions.active(&key) else { return Ok(Read::Nothing) };
    let log = partition.get_or_open_log(cx, now).map_err(share_error)?;
    let read =
        acquire(active, log, request, &Bounds { id, bound, is_committed, skips_markers, member_count }, now);
    let deadline = active.poll_deadline();

    // No acknowledgement follows a skipped marker. So the new start offset is written here, or else the
    // marker would count as lag.
    let has_skipped = skips_markers && active.start_offset() > start_offset;
    let write = if has_skipped { Some(active.write_start()) } else { None };
    share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
    if let Some(write) = write {
        partitions::persist(share, cx, &key, write, None);
    }

    read.map_err(|error| {
        if !error.is_would_block() {
            tracing::error!(partition = partition.name(), %error, "read for a share group failed");
        }
        share_error(ErrorCode::KAFKA_STORAGE_ERROR)
    })
}

/// The limits and the options of one partition's read.
struct Bounds {
    id: PartitionId,
    /// Exclusive: the last stable offset, or the high watermark.
    bound: Offset,
    is_committed: bool,
    /// `true` if transaction markers are archived like aborted records. Kafka lets a member acquire them, but
    /// librdkafka does not acknowledge them, and a delay topic writes one for each release.
    skips_markers: bool,
    /// Number of members that fetch from the share partition.
    member_count: usize,
}

/// Reads the log, and acquires the available records for the member.
fn acquire(
    active: &mut SharePartition,
    log: &mut Log,
    request: &ShareReadRequest,
    bounds: &Bounds,
    now: Now,
) -> Result<Read, StorageError> {
    for _ in 0..READS_MAX {
        active.log_start_moved(log.log_start_offset());
        let Some(fetch_offset) = next_offset(active).filter(|offset| *offset < bounds.bound) else {
            return Ok(Read::Nothing);
        };
        let log_read = ReadRequest {
            offset: fetch_offset,
            upper_bound: bounds.bound,
            max_bytes: request.partition_bytes_max(),
            min_one_batch: true,
        };

        // Use the result of an earlier remote read only if it still has the offset. Another member may have
        // acquired the first of its records meanwhile.
        let has_offset = |(from, records): &&(Offset, RemoteRecords)| {
            *from <= fetch_offset
                && records.region.as_ref().is_none_or(|region| fetch_offset < region.end_offset)
        };
        let remote = request.remote.as_ref().filter(has_offset).map(|(_, records)| records);

        // Locate the records, in the local log or in remote storage.
        let read = match remote.map(|records| records.region.clone()) {
            _ if !log.is_remote(fetch_offset) => log.read_cached(&log_read),
            // A probe only counts the available bytes, and a remote backlog satisfies any `min_bytes`.
            _ if request.is_probe => {
                let partition = bounds.id;
                let available = request.bytes_max;
                let acquired = AcquiredPartition {
                    partition,
                    error: None,
                    available,
                    acquired: Vec::new(),
                    region: None,
                };
                return Ok(Read::Acquired(acquired));
            }
            None => return Ok(Read::Remote(log_read)),
            Some(Some(region)) => Ok(CachedRead::Region(region)),
            // Remote storage has no record from this offset on, so the next one is local.
            Some(None) => log.read_cached(&ReadRequest { offset: log.local_log_start_offset(), ..log_read }),
        };
        let region = match read {
            Ok(CachedRead::Region(region)) => region,
            Ok(CachedRead::Empty) | Err(ReadError::OffsetOutOfRange { .. }) => return Ok(Read::Nothing),
            Ok(CachedRead::Cold(cold)) => return Ok(Read::Cold(cold)),
            Err(ReadError::Storage(error)) => return Err(error),
        };

        let result = |available, acquired, region| {
            Read::Acquired(AcquiredPartition {
                partition: bounds.id,
                error: None,
                available,
                acquired,
                region,
            })
        };
        if request.is_probe {
            // A read ends with its segment. So waiting cannot enlarge a read of an older segment, which
            // therefore counts as enough bytes.
            let is_in_older_segment = region.segment_base_offset != log.active_segment_base_offset()
                && region.end_offset < bounds.bound;
            return Ok(result(
                if is_in_older_segment { request.bytes_max } else { region.size.into() },
                Vec::new(),
                None,
            ));
        }

        // Let the share partition choose among the batches.
        let aborted = match remote.filter(|records| records.region.is_some() && log.is_remote(fetch_offset)) {
            Some(records) => records.aborted.clone(),
            None if bounds.is_committed => log.aborted_transactions(fetch_offset, region.end_offset)?,
            None => Vec::new(),
        };
        let batches = batches(&region, &aborted, bounds.skips_markers)?;
        let fetched: Vec<FetchedBatch> = batches.iter().map(|(batch, _)| *batch).collect();
        let acquire = Acquire {
            member: Arc::clone(&request.member.id),
            is_record_limit_strict: request.is_record_limit_strict,
            batch_size: request.batch_size,
            records_max: request.records_max,
            fetch_offset,
            fetched: &fetched,
            now: now.mono,
        };
        let acquired = if active.needs_summaries() {
            active.acquire_unblocked(&acquire, bounds.member_count)
        } else {
            active.acquire(&acquire)
        };
        if let (Some(first), Some(last)) = (acquired.first(), acquired.last()) {
            let region = slice(region, &batches, first.first, last.last);
            return Ok(result(region.size.into(), acquired, Some(region)));
        }

        // Nothing was acquired. If those records were aborted or deleted, the next offset has moved, and the
        // following ones may be available.
        if next_offset(active) == Some(fetch_offset) {
            return Ok(Read::Nothing);
        }
    }
    Ok(Read::Nothing)
}

/// Returns the offset from which to read, if a record may be acquired.
fn next_offset(active: &mut SharePartition) -> Option<Offset> {
    if active.needs_summaries() {
        return active.first_unblocked();
    }
    let offset = active.next_fetch_offset();
    active.can_acquire().then_some(offset)
}

/// Returns the batches of a region with their sizes in bytes. A partial batch at the end is omitted.
fn batches(
    region: &Region,
    aborted: &[AbortedTransaction],
    skips_markers: bool,
) -> Result<Vec<(FetchedBatch, u32)>, StorageError> {
    let mut batches = Vec::new();
    let mut position = 0_u32;
    let mut next = region.base_offset;

    // The headers are read through a buffer, so that small batches share a read. `held` is the range of the
    // region that the buffer has.
    let mut chunk = vec![0; CHUNK_BYTES.min(region.size as usize)];
    let mut held = 0..0;
    while position < region.size {
        // Parse the next header from the buffer, or refill the buffer from the header's position.
        let left = region.size - position;
        let from = position as usize - held.start;
        let mut header = chunk.get(from..held.len()).map(AnyHeader::parse);
        if !matches!(header, Some(Ok(_))) {
            let size = chunk.len().min(left as usize);
            read_exact_at(&*region.file, &mut chunk[..size], region.position + u64::from(position))?;
            held = position as usize..position as usize + size;
            header = Some(AnyHeader::parse(&chunk[..size]));
        }

        // A header that does not parse belongs to a partial batch.
        let Some(Ok(header)) = header else { break };
        let size = u32::try_from(header.size_bytes()).unwrap_or(u32::MAX);
        if size > left {
            break;
        }

        // The header of a legacy batch may lack its first offset.
        let first = header.base_offset().unwrap_or(next);
        let last = header.last_offset();
        let is_skipped = skips_markers
            && matches!(&header, AnyHeader::Current(current) if current.attributes.is_control());
        batches.push((
            FetchedBatch { first, last, is_aborted: is_skipped || is_aborted(&header, aborted) },
            size,
        ));

        next = header.next_offset();
        position += size;
    }
    Ok(batches)
}

/// Narrows `region` to the batches that hold the offsets from `first` to `last`.
fn slice(mut region: Region, batches: &[(FetchedBatch, u32)], first: Offset, last: Offset) -> Region {
    let before = batches.iter().take_while(|(batch, _)| batch.last < first);
    let skipped: u32 = before.map(|(_, size)| *size).sum();
    let wanted = batches.iter().filter(|(batch, _)| batch.last >= first && batch.first <= last);
    region.size = wanted.map(|(_, size)| *size).sum();
    region.position += u64::from(skipped);
    region
}
