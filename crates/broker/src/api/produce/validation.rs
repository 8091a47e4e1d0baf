//! Validation of batches that would occupy the shard for too long (docs/decisions/0032).
//!
//! A batch is validated on the shard if that takes time in proportion to its size. Otherwise it is queued for a job,
//! and every later batch from the same connection is queued after it, so appends keep their order. Connections take
//! turns, and a shard runs one job at a time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::validate::ValidationError;
use ottla_protocol::record::{BatchHeader, Compression};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_storage::append::LeaderBatch;
use ottla_storage::validation::{self, BatchRejection, BatchRules};

use super::append::{append, refused};
use super::{AppendParams, PeerBatch, Pending, respond_if_done, update_outcome};
use crate::api::request_memory;
use crate::api::verification::Verdict;
use crate::budget::Reservation;
use crate::config::source::TopicSettings;
use crate::purgatory::ParkedId;
use crate::request::ConnectionId;
use crate::shard::job::Job;
use crate::shard::{Shard, ShardEffect};

/// Work that a shard spends on the validation of one request, in compressed bytes.
pub(super) const INLINE_WORK_MAX: usize = 2 << 20;
/// Highest compression ratio of a batch that is validated on the shard.
const INLINE_RATIO_MAX: usize = 32;
/// The work of formatting the error message for one rejected record, in compressed bytes.
const WORK_PER_REJECTED_RECORD: usize = 64;
/// Maximum number of batches in one job.
const JOB_BATCHES_MAX: usize = 16;
/// Largest decompressed size in bytes that a job handles without a reservation.
const UNRESERVED_BYTES_MAX: usize = 8 << 20;
/// Other shards release memory without notifying this one, so a large batch polls for its reservation.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A batch that is ready for the log, or the reason for rejecting it.
pub(super) type Validation<'a> = Result<LeaderBatch<'a>, BatchRejection>;

/// The batches that wait for validation by a job on one shard.
#[derive(Default)]
pub(crate) struct ValidationQueue {
    /// In arrival order. A batch stays here while its job runs. Invariant: no queue is empty.
    batches: BTreeMap<ConnectionId, VecDeque<QueuedBatch>>,
    /// The keys of `batches` in round-robin order, except the one whose job is running.
    ready: VecDeque<ConnectionId>,
    is_running: bool,
    next_retry: Monotonic,
}

struct QueuedBatch {
    waiter: ParkedId,
    params: AppendParams,
    batch: PeerBatch,
    verdict: Verdict,
    settings: Arc<TopicSettings>,
    /// It failed to decompress within [`UNRESERVED_BYTES_MAX`].
    is_large: bool,
    _reservation: Reservation,
}

/// The first batches of one connection's queue.
#[derive(Debug)]
pub struct ValidationJob {
    connection: ConnectionId,
    batches: Vec<(Bytes, Arc<TopicSettings>)>,
    /// Memory for one large batch, and the size in bytes that the batch may decompress to within it.
    reservation: Option<(Reservation, usize)>,
    now: Timestamp,
}

/// The result of a [`ValidationJob`].
#[derive(Debug)]
pub struct Validated {
    connection: ConnectionId,
    results: Vec<Validation<'static>>,
    /// The job stopped at a batch that needs a reservation.
    is_next_large: bool,
}

impl ValidationQueue {
    /// The time of the next call to [`start_validation`].
    pub fn next_deadline(&self) -> Monotonic {
        if self.is_running || self.ready.is_empty() { Monotonic::NEVER } else { self.next_retry }
    }

    /// Validates a batch on the shard. Returns `None` if it must be queued instead.
    pub(super) fn try_inline<'a>(
        &self,
        params: &mut AppendParams,
        records: &'a [u8],
        rules: &BatchRules,
        now: Timestamp,
    ) -> Option<Validation<'a>> {
        let codec = BatchHeader::parse(records).ok().and_then(|header| header.attributes.compression().ok());
        let is_recompressed =
            rules.compression.zip(codec).is_some_and(|((target, _), codec)| target != codec);
        if is_recompressed || self.batches.contains_key(&params.connection) {
            return None;
        }
        let is_plain = codec == Some(Compression::None);
        let work = if is_plain { records.len() / INLINE_RATIO_MAX } else { records.len() };
        params.inline_work_left = params.inline_work_left.checked_sub(work)?;
        let result = validate_within(records, rules, records.len() * INLINE_RATIO_MAX, now)?;
        if let Err(BatchRejection::Records(rejected) | BatchRejection::Timestamps(rejected)) = &result {
            let work = rejected.len() * WORK_PER_REJECTED_RECORD;
            params.inline_work_left = params.inline_work_left.saturating_sub(work);
        }
        Some(result)
    }
}

/// Validates a batch if it decompresses to at most `bytes_max` bytes, and returns `None` otherwise.
fn validate_within<'a>(
    records: &'a [u8],
    rules: &BatchRules,
    bytes_max: usize,
    now: Timestamp,
) -> Option<Validation<'a>> {
    let decompressed_bytes_max = bytes_max.min(rules.decompressed_bytes_max);
    match validation::validate(records, &BatchRules { decompressed_bytes_max, ..rules.clone() }, now) {
        // Zstd shrinks its window to the limit, so a large block can also appear corrupt.
        Err(BatchRejection::Batch(ValidationError::Compression(_)))
            if bytes_max < rules.decompressed_bytes_max =>
        {
            None
        }
        result => Some(result),
    }
}

/// Queues batches of a parked request. Those that exceed the broker's budget get a retriable error.
pub(super) fn enqueue(
    shard: &mut Shard,
    waiter: ParkedId,
    params: AppendParams,
    batches: Vec<(PeerBatch, Verdict)>,
    now: Now,
) {
    if batches.is_empty() {
        return;
    }
    let limit = shard.budgets.process_memory.0 / 8;
    for (batch, verdict) in batches {
        let bytes = size_of::<QueuedBatch>() + batch.records.len();
        let settings = shard.partitions.get(&batch.id).map(|partition| Arc::clone(&partition.settings));
        let reservation = shard.budgets.validation_queue_bytes.try_reserve(bytes, limit);
        let Some((settings, _reservation)) = settings.zip(reservation) else {
            let response = refused(batch.id.partition, ErrorCode::REQUEST_TIMED_OUT);
            update_outcome(shard, waiter, batch.place, (response, Pending::Nothing));
            continue;
        };
        let queue = &mut shard.validation_queue;
        let batches = queue.batches.entry(params.connection).or_insert_with(|| {
            queue.ready.push_back(params.connection);
            VecDeque::new()
        });
        batches.push_back(QueuedBatch {
            waiter,
            params,
            batch,
            verdict,
            settings,
            is_large: false,
            _reservation,
        });
    }
    respond_if_done(shard, waiter);
    start_validation(shard, now);
}

/// Starts a job for the next connection, unless one is running.
pub(crate) fn start_validation(shard: &mut Shard, now: Now) {
    if shard.is_stopping() {
        shard.validation_queue = ValidationQueue::default();
    }
    let memory_limit = request_memory::large_limit(shard);
    let request_bytes_max = shard.budgets.process_memory.for_one_request();
    let queue = &mut shard.validation_queue;
    if queue.is_running {
        return;
    }
    queue.next_retry = now.mono + RETRY_INTERVAL;
    for index in 0..queue.ready.len() {
        let connection = queue.ready[index];
        let batches = &queue.batches[&connection];
        let (count, reservation) = if batches[0].is_large {
            // The decoder's window; for recompression also the growing buffers of decompressed and rebuilt records.
            let rules = &batches[0].settings.rules;
            let copies = if rules.compression.is_some() { 5 } else { 2 };
            let bytes_max = rules.decompressed_bytes_max.min(request_bytes_max / copies);
            let Some(reservation) = shard.budgets.request_bytes.try_reserve(bytes_max * copies, memory_limit)
            else {
                continue;
            };
            (1, Some((reservation, bytes_max)))
        } else {
            (JOB_BATCHES_MAX, None)
        };
        let batches =
            batches.iter().take(count).map(|it| (it.batch.records.clone(), Arc::clone(&it.settings)));
        let job = ValidationJob { connection, batches: batches.collect(), reservation, now: now.wall };
        queue.ready.remove(index);
        queue.is_running = true;
        return shard.push(ShardEffect::Run(Job::Validate(job)));
    }
}

impl ValidationJob {
    pub(crate) fn run(self) -> Validated {
        let results = self.batches.iter().map_while(|(records, settings)| {
            let result = match self.reservation {
                Some((_, decompressed_bytes_max)) => {
                    let rules = BatchRules { decompressed_bytes_max, ..settings.rules.clone() };
                    validation::validate(records, &rules, self.now)
                }
                None => validate_within(records, &settings.rules, UNRESERVED_BYTES_MAX, self.now)?,
            };
            Some(result.map(LeaderBatch::into_owned))
        });
        let results: Vec<_> = results.collect();
        Validated { connection: self.connection, is_next_large: results.len() < self.batches.len(), results }
    }
}

/// Appends the batches that a job has validated, and starts the next job.
pub(crate) fn validated(shard: &mut Shard, validated: Validated, now: Now) {
    let Validated { connection, results, is_next_large } = validated;
    shard.validation_queue.is_running = false;
    let queued = shard.validation_queue.batches.remove(&connection);
    // The logs of a stopping shard are closed, and its requests have been answered.
    let Some(mut queued) = queued.filter(|_| !shard.is_stopping()) else { return };
    let count = results.len();
    for (result, it) in results.into_iter().zip(queued.drain(..count)) {
        let QueuedBatch { waiter, mut params, batch, verdict, .. } = it;
        let outcome = append(shard, batch.id, &mut params, &batch.records, verdict, Some(result), now);
        update_outcome(shard, waiter, batch.place, outcome);
        respond_if_done(shard, waiter);
    }
    if let Some(next) = queued.front_mut() {
        next.is_large = is_next_large;
        shard.validation_queue.batches.insert(connection, queued);
        shard.validation_queue.ready.push_back(connection);
    }
    start_validation(shard, now);
}
