//! The jobs that read ahead for share partitions with per-key order or expiry
//! (docs/design/groups.md#queue-features).
//!
//! A fetch starts such a job if the window has space. It does not wait for the job, but is notified when that
//! ends, as for new records.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::reader::MEMORY_FACTOR;
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;
use ottla_storage::log::{CachedRead, ReadError, ReadRequest};

use super::SharePartitionManager;
use super::partitions::{self, EntryState};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::dead_letters::SourceRead;
use crate::shard::job::load::LoadRead;
use crate::shard::job::summaries::{Summarized, SummaryJob};
use crate::shard::replica::partition::Partition;
use crate::shard::replica::partition::remote::RemoteAccess;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::share::SharePartitionId;

/// Maximum number of jobs in flight per shard, which bounds their memory. A share partition has at most one.
const JOBS_MAX: usize = 4;
/// Maximum number of bytes that one job reads, unless a single batch is larger.
const READ_BYTES_MAX: u32 = 1 << 20;

/// The jobs of one shard.
#[derive(Default)]
pub(super) struct SummaryJobs {
    started_count: u64,
    /// The share partition of each job, by its number.
    running: BTreeMap<u64, SharePartitionId>,
    /// The share partitions that need a job, in the order of their turns.
    waiting: VecDeque<SharePartitionId>,
}

/// The jobs and the memory of one share partition.
#[derive(Default)]
pub(super) struct Summarizer {
    /// `true` while a job of this share partition is in flight.
    is_running: bool,
    /// `true` while the share partition is in [`SummaryJobs::waiting`].
    is_waiting: bool,
    /// The next batch does not decompress without a reservation.
    is_next_large: bool,
    /// `true` if the last job has failed, and no fetch has reported that yet.
    has_failed: bool,
    /// `true` if the summaries were made for the isolation level `read_committed`.
    is_committed: bool,
    /// The memory of the summaries.
    reservation: Option<Reservation>,
}

/// Starts a job if the share partition needs summaries of records below `bound`.
///
/// Errors: the log cannot be read.
pub(super) fn request(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    partition: &mut Partition,
    key: &SharePartitionId,
    bound: Offset,
    now: Now,
) -> Result<(), ErrorCode> {
    let is_committed = cx.reads_share_committed(&key.group);
    let Some(entry) = share.share_partitions.entry(key) else { return Ok(()) };
    let summarizer = &mut entry.summarizer;
    let EntryState::Active(active) = &mut entry.state else {
        return Ok(());
    };

    // Summaries for another isolation level cover other records.
    if std::mem::replace(&mut summarizer.is_committed, is_committed) != is_committed {
        active.forget_summaries();
    }
    if std::mem::take(&mut summarizer.has_failed) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }

    // Account for the memory of the summaries. While that budget is used up, the share partition reads ahead
    // less.
    let tenant = || Tenant::Topic(Arc::clone(partition.topic()));
    let memory =
        summarizer.reservation.get_or_insert_with(|| cx.budgets.queue_bytes.of(&tenant()).reserve(0));
    memory.resize(active.summaries_size());
    let is_frugal = !memory.budget().admits(0, cx.budgets.process_memory.for_queues());
    let Some((from, count_max)) = active.wanted_summaries(bound, is_frugal) else { return Ok(()) };
    if summarizer.is_running {
        return Ok(());
    }

    if share.summary_jobs.running.len() >= JOBS_MAX {
        if !std::mem::replace(&mut summarizer.is_waiting, true) {
            share.summary_jobs.waiting.push_back(key.clone());
        }
        return Ok(());
    }

    let mut reservation = None;
    if summarizer.is_next_large {
        // Reserve the memory for decompressing a large batch. If it is in use, the next fetch tries again.
        let memory = cx.budgets.process_memory;
        let size_max = partition.topic_config().rules.decompressed_bytes_max;
        let size_max = size_max.min(memory.for_one_request() / MEMORY_FACTOR);
        let budget = cx.budgets.request_bytes.of(&tenant());
        let Some(reserved) = budget.try_reserve(MEMORY_FACTOR * size_max, memory.for_requests()) else {
            return Ok(());
        };
        reservation = Some((reserved, size_max));
    }

    // Locate the records. A remote read finds its own aborted transactions.
    let request =
        ReadRequest { offset: from, upper_bound: bound, max_bytes: READ_BYTES_MAX, min_one_batch: true };
    let log = partition.get_or_open_log(cx, now)?;
    let mut aborted = is_committed.then(Vec::new);
    let read = match log.read_cached(&request) {
        Ok(CachedRead::Cold(cold)) => SourceRead::Local(LoadRead::Index(cold)),
        Ok(CachedRead::Region(region)) => {
            if is_committed {
                aborted = Some(
                    log.aborted_transactions(from, region.end_offset)
                        .or(Err(ErrorCode::KAFKA_STORAGE_ERROR))?,
                );
            }
            SourceRead::Local(LoadRead::Records {
                file: region.file,
                position: region.position,
                size: region.size,
            })
        }
        Err(ReadError::OffsetOutOfRange { .. }) if log.is_remote(from) => {
            match partition.prepare_remote_read(cx, &Tenant::ShareGroups, request, is_committed, now)? {
                RemoteAccess::Read(remote) => SourceRead::Remote(remote),
                RemoteAccess::Held(_) => return Ok(()),
            }
        }
        Ok(CachedRead::Empty) | Err(ReadError::OffsetOutOfRange { .. }) => return Ok(()),
        Err(ReadError::Storage(_)) => return Err(ErrorCode::KAFKA_STORAGE_ERROR),
    };

    summarizer.is_running = true;
    let number = share.summary_jobs.started_count;
    share.summary_jobs.started_count += 1;
    share.summary_jobs.running.insert(number, key.clone());
    let job = SummaryJob { number, from, count_max, read, aborted, reservation };
    cx.rpc.push(ShardEffect::Run(Job::Summarize(Box::new(job))));
    Ok(())
}

/// Stores the result of a job, and notifies the fetches that waited for it or for a turn.
pub(super) fn on_done(share: &mut SharePartitionManager, cx: &mut ShardContext, done: Summarized) {
    let Summarized { number, range, records, is_committed, is_next_large, error } = done;
    let Some(key) = share.summary_jobs.running.remove(&number) else { return };
    if let Some(error) = &error {
        tracing::warn!(group = &*key.group, error, "failed to read the keys of records for a share group");
    }

    if let Some(entry) = share.share_partitions.entry(&key) {
        let summarizer = &mut entry.summarizer;
        summarizer.is_running = false;
        summarizer.has_failed = error.is_some();

        // A job that has made no progress says nothing new about the next batch.
        summarizer.is_next_large = is_next_large || (summarizer.is_next_large && range.is_empty());
        if let EntryState::Active(active) = &mut entry.state
            && is_committed == summarizer.is_committed
        {
            active.add_summaries(range.start, range.end, &records);
        }
    }

    // Give the free turn to the first waiting share partition that still exists.
    while let Some(next) = share.summary_jobs.waiting.pop_front() {
        if let Some(entry) = share.share_partitions.entry(&next) {
            entry.summarizer.is_waiting = false;
            partitions::notify(share, cx, &next);
            break;
        }
    }

    partitions::notify(share, cx, &key);
}
