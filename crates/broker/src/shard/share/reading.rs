//! Reads this shard's partitions for a member of a share group, and gives it what it may have.
//!
//! The log is read from the first record that is available; the share partition says which of what was read the member
//! gets. The bytes stay in the log's file: the response takes the batches that hold acquired records from there.
//! Source: Kafka `DelayedShareFetch`, `ShareFetchUtils.processFetchResponse`.

use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::{Acquire, Acquired, FetchedBatch, SharePartition};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::{StorageError, read_exact_at};
use ottla_storage::log::{AbortedTransaction, CachedRead, ColdRead, Log, ReadError, ReadRequest, Region};

use super::partitions::{self, PlaceState};
use super::{Delayed, SharePartitionManager};
use crate::request::RequestId;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::share::{Given, Reading, Refused, refused};

/// Most bytes that are read of one partition at once, if no single batch is larger: the headers of all are looked at.
const READ_BYTES_MAX: u64 = 1 << 20;
/// What is read of a log at once to find its batches, in bytes.
const CHUNK_BYTES: usize = 64 << 10;
/// How often a partition is read anew if everything that was read is done with.
const READS_MAX: usize = 8;
/// How long a read waits for the disk.
const DISK_WAIT: Duration = Duration::from_secs(30);

enum Read {
    /// There is nothing now.
    Nothing,
    Given(Given),
    Cold(ColdRead),
}

/// Begins to read.
pub(super) fn begin(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    reading: Reading,
    now: Now,
) {
    for id in reading.targets.clone() {
        partitions::open(share, cx, replicas, id, &reading.member);
    }
    go_on(share, cx, replicas, reply_to, reading, now);
}

fn go_on(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    mut reading: Reading,
    now: Now,
) {
    while let Some(id) = reading.targets.get(reading.at).copied() {
        if reading.records_max <= 0 || reading.bytes_max == 0 {
            break;
        }
        match read_one(share, cx, replicas, &reading, id, now) {
            Ok(Read::Nothing) => watch(share, replicas, &reading, id),
            Ok(Read::Given(given)) => {
                if reading.is_look {
                    // It may be less than is asked for.
                    watch(share, replicas, &reading, id);
                }
                reading.take(given);
            }
            Ok(Read::Cold(read)) => {
                let deadline = now.mono + DISK_WAIT;
                let waiter = share.delayed.park(Delayed::Read(reply_to, Box::new(reading)), deadline, None);
                return cx.rpc.push(ShardEffect::Run(Job::WarmShare { waiter, read }));
            }
            Err(error) => reading.take(failed(id, error)),
        }
        reading.at += 1;
    }
    cx.rpc.reply(reply_to, SubResponse::ShareRead(reading.given));
}

/// What was not in the page cache is there by now, or cannot be read.
pub(crate) fn warmed(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reply_to: RequestId,
    mut reading: Reading,
    is_read: bool,
    now: Now,
) {
    if !is_read && let Some(id) = reading.targets.get(reading.at) {
        reading.take(failed(*id, refused(ErrorCode::KAFKA_STORAGE_ERROR)));
        reading.at += 1;
    }
    go_on(share, cx, replicas, reply_to, reading, now);
}

impl Reading {
    fn take(&mut self, given: Given) {
        if !self.is_look {
            self.records_max -= given.acquired.iter().map(Acquired::count).sum::<i64>();
        }
        self.bytes_max = self.bytes_max.saturating_sub(given.available);
        self.given.push(given);
    }

    /// Bytes to read of the next partition: each gets its part.
    fn partition_bytes_max(&self) -> u32 {
        if self.is_look {
            // The backlog of a single partition can satisfy `min_bytes`.
            return u32::try_from(self.bytes_max).unwrap_or(u32::MAX);
        }
        let left = (self.targets.len() - self.at).max(1) as u64;
        u32::try_from((self.bytes_max / left).min(READ_BYTES_MAX)).unwrap_or(u32::MAX)
    }
}

fn failed(partition: PartitionId, error: Refused) -> Given {
    Given { partition, error: Some(error), available: 0, acquired: Vec::new(), region: None }
}

/// The fetch is told when there may be something.
fn watch(
    share: &mut SharePartitionManager,
    replicas: &mut ReplicaManager,
    reading: &Reading,
    id: PartitionId,
) {
    let high_watermark = replicas.partition(id).map_or(Offset::UNKNOWN, |partition| partition.high_watermark);
    if let Some(place) = share.share_partitions.places.get_mut(&(id, Arc::clone(&reading.member.group))) {
        place.watch(&reading.member.id, (reading.from, reading.waiter), high_watermark);
    }
}

fn read_one(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    reading: &Reading,
    id: PartitionId,
    now: Now,
) -> Result<Read, Refused> {
    let missing = cx.missing_partition_error(id);
    let is_committed = cx.reads_share_committed(&reading.member.group);
    let partition = replicas.partition_mut(id).filter(|partition| partition.is_leader);
    let partition = partition.ok_or_else(|| refused(missing))?;
    let place_key = (id, Arc::clone(&reading.member.group));
    let Some(place) = share.share_partitions.places.get_mut(&place_key) else { return Ok(Read::Nothing) };
    if !place.members.contains(&reading.member.id) {
        // It has ended while the disk was read.
        return Ok(Read::Nothing);
    }
    let active = match &mut place.state {
        PlaceState::Active(active) if active.leader_epoch() == partition.leader_epoch => active,
        PlaceState::Active(_) => {
            share.share_partitions.places.remove(&place_key);
            return Err(refused(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        PlaceState::Failed(error) => {
            let error = error.clone();
            share.share_partitions.places.remove(&place_key);
            return Err(error);
        }
        PlaceState::Loading | PlaceState::Finding(_) | PlaceState::Starting(_) => return Ok(Read::Nothing),
    };
    // Opening the log settles the high watermark.
    partition.log(&cx.disk, now).map_err(refused)?;
    let high_watermark = partition.high_watermark;
    let log = partition.log(&cx.disk, now).map_err(refused)?;
    let bound = if is_committed { log.last_stable_offset(high_watermark) } else { high_watermark };
    let read = give(active, log, reading, &Bounds { id, bound, is_committed }, now);
    let deadline = active.poll_deadline();
    share.share_partitions.deadline = share.share_partitions.deadline.min(deadline);
    read.map_err(|error| {
        tracing::error!(partition = %id, %error, "read for a share group failed");
        refused(ErrorCode::KAFKA_STORAGE_ERROR)
    })
}

struct Bounds {
    id: PartitionId,
    /// Exclusive: the last stable offset, or the high watermark.
    bound: Offset,
    is_committed: bool,
}

/// Gives the member what it may have of what it can read.
fn give(
    active: &mut SharePartition,
    log: &mut Log,
    reading: &Reading,
    bounds: &Bounds,
    now: Now,
) -> Result<Read, StorageError> {
    for _ in 0..READS_MAX {
        active.log_start_moved(log.log_start_offset());
        let fetch_offset = active.next_fetch_offset();
        if !active.can_acquire() || fetch_offset >= bounds.bound {
            return Ok(Read::Nothing);
        }
        let request = ReadRequest {
            offset: fetch_offset,
            upper_bound: bounds.bound,
            max_bytes: reading.partition_bytes_max(),
            min_one_batch: true,
        };
        let region = match log.read_cached(&request) {
            Ok(CachedRead::Region(region)) => region,
            Ok(CachedRead::Empty) | Err(ReadError::OffsetOutOfRange { .. }) => return Ok(Read::Nothing),
            Ok(CachedRead::Cold(cold)) => return Ok(Read::Cold(cold)),
            Err(ReadError::Storage(error)) => return Err(error),
        };
        let given = |available, acquired, region| {
            Read::Given(Given { partition: bounds.id, error: None, available, acquired, region })
        };
        if reading.is_look {
            // A read ends with its segment, so waiting cannot add to one that is not in the active segment.
            let is_behind = region.segment_base_offset != log.active_segment_base_offset()
                && region.end_offset < bounds.bound;
            return Ok(given(
                if is_behind { reading.bytes_max } else { region.size.into() },
                Vec::new(),
                None,
            ));
        }
        let aborted = match bounds.is_committed {
            true => log.aborted_transactions(fetch_offset, region.end_offset)?,
            false => Vec::new(),
        };
        let batches = batches(&region, &aborted)?;
        let fetched: Vec<FetchedBatch> = batches.iter().map(|(batch, _)| *batch).collect();
        let acquired = active.acquire(&Acquire {
            member: Arc::clone(&reading.member.id),
            is_record_limit_strict: reading.is_record_limit_strict,
            batch_size: reading.batch_size,
            records_max: reading.records_max,
            fetch_offset,
            fetched: &fetched,
            now: now.mono,
        });
        if let (Some(first), Some(last)) = (acquired.first(), acquired.last()) {
            let region = slice(region, &batches, first.first, last.last);
            return Ok(given(region.size.into(), acquired, Some(region)));
        }
        // Everything was aborted or is gone: what comes behind it may be had.
        if active.next_fetch_offset() == fetch_offset {
            return Ok(Read::Nothing);
        }
    }
    Ok(Read::Nothing)
}

/// The batches of a region with their sizes in bytes; one that is cut at its end is left out.
fn batches(
    region: &Region,
    aborted: &[AbortedTransaction],
) -> Result<Vec<(FetchedBatch, u32)>, StorageError> {
    let mut batches = Vec::new();
    let (mut at, mut next) = (0_u32, region.base_offset);
    let mut chunk = vec![0; CHUNK_BYTES.min(region.size as usize)];
    let mut held = 0..0;
    while at < region.size {
        let left = region.size - at;
        let from = (at as usize).wrapping_sub(held.start);
        let mut header =
            (at as usize >= held.start).then(|| chunk.get(from..held.len())).flatten().map(AnyHeader::parse);
        if !matches!(header, Some(Ok(_))) {
            let size = chunk.len().min(left as usize);
            read_exact_at(&*region.file, &mut chunk[..size], region.position + u64::from(at))?;
            held = at as usize..at as usize + size;
            header = Some(AnyHeader::parse(&chunk[..size]));
        }
        // What does not look like a batch here is one that is cut.
        let Some(Ok(header)) = header else { break };
        let size = u32::try_from(header.size_bytes()).unwrap_or(u32::MAX);
        if size > left {
            break;
        }
        let (first, last) = (header.base_offset().unwrap_or(next), header.last_offset());
        let is_aborted = match &header {
            AnyHeader::Current(header) => {
                let attributes = header.attributes;
                attributes.is_transactional()
                    && !attributes.is_control()
                    && aborted.iter().any(|transaction| {
                        transaction.producer_id == header.producer_id
                            && (transaction.first_offset..=transaction.last_offset).contains(&first)
                    })
            }
            AnyHeader::Legacy(_) => false,
        };
        batches.push((FetchedBatch { first, last, is_aborted }, size));
        next = header.next_offset();
        at += size;
    }
    Ok(batches)
}

/// The batches that hold something from `first` to `last`.
fn slice(mut region: Region, batches: &[(FetchedBatch, u32)], first: Offset, last: Offset) -> Region {
    let before = batches.iter().take_while(|(batch, _)| batch.last < first);
    let skipped: u32 = before.map(|(_, size)| *size).sum();
    let wanted = batches.iter().filter(|(batch, _)| batch.last >= first && batch.first <= last);
    region.size = wanted.map(|(_, size)| *size).sum();
    region.position += u64::from(skipped);
    region
}
