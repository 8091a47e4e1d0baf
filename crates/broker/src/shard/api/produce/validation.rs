//! Validation of batches that would occupy the shard for too long (docs/design/limits.md#request-limits).
//!
//! A batch is validated on the shard if that takes time in proportion to its size. Otherwise it is queued for
//! a job, and every later batch from the same connection is queued after it, so appends keep their order.
//! Connections are served round-robin, and a shard runs one job at a time in each [`Lane`].
//!
//! A batch also waits here while a job has its partition's log (docs/design/durability.md#log-jobs), and
//! while the node reads the latest schemas, because the batch names an unknown one
//! (docs/design/schemas.md#registry).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::{BatchHeader, Compression};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::PartitionId;
use ottla_storage::validation::{BatchRejection, HeaderRules};

use super::append::append;
use super::expected_retries::ExpectedRetries;
use super::{Pending, respond_if_done, update_outcome};
use crate::config::source::EffectiveTopicConfig;
use crate::request::ConnectionId;
use crate::schemas::Refresh;
use crate::shard::api::Apis;
use crate::shard::api::verification::VerificationResult;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::validation::{
    Freshness, Lane, Obstacle, UNRESERVED_BYTES_MAX, Validated, Validation, ValidationJob, check_schemas,
    validate_within,
};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::produce::{AppendParams, ShardBatch};

/// Maximum work that a shard spends on the validation of one request. The unit of work is the validation of
/// one compressed byte.
pub(super) const INLINE_WORK_MAX: usize = 2 << 20;
/// Highest compression ratio of a batch that is validated on the shard.
const INLINE_RATIO_MAX: usize = 32;
/// The work of formatting the error message for one rejected record, in compressed bytes.
const WORK_PER_REJECTED_RECORD: usize = 64;
/// The factor on the work for a batch whose headers and keys are interpreted.
const HEADERS_WORK_FACTOR: usize = 64;
/// The factor for a batch whose schema ids are checked.
const SCHEMA_IDS_WORK_FACTOR: usize = 8;
/// Maximum time that a batch waits for the latest schemas.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of batches in one job of [`Lane::Plain`].
const PLAIN_BATCHES_MAX: usize = 16;
/// Maximum number of batches in one job of [`Lane::Decoding`].
const DECODING_BATCHES_MAX: usize = 4;
/// Other shards release memory without notifying this one, so a large batch polls for its reservation.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The batches that wait for validation by a job on one shard.
#[derive(Default)]
pub(crate) struct ValidationQueue {
    /// In arrival order. A batch stays here while its job runs. Invariant: no queue is empty.
    batches: BTreeMap<ConnectionId, VecDeque<QueuedBatch>>,
    /// The keys of `batches` in round-robin order, except those whose job is running.
    ready: VecDeque<ConnectionId>,
    /// The lanes whose job is running.
    running: BTreeSet<Lane>,
    /// The time at which the connections in `ready` are tried again. See [`RETRY_INTERVAL`].
    next_retry: Monotonic,
    pub(super) expected_retries: ExpectedRetries,
}

struct QueuedBatch {
    /// The delayed Produce that waits for the batch.
    waiter: DelayedOperationId,
    params: AppendParams,
    batch: ShardBatch,
    verification_result: VerificationResult,
    topic_config: Arc<EffectiveTopicConfig>,
    /// Set if the batch failed to decompress within [`UNRESERVED_BYTES_MAX`].
    is_large: bool,
    /// The refresh of the schemas for which the batch waits, and the end of that wait.
    refresh: Option<(Refresh, Monotonic)>,
    /// The batch's share of the budget for queued batches, which is released when this is dropped.
    _reservation: Reservation,
}

impl QueuedBatch {
    fn lane(&self) -> Lane {
        Lane::of(&self.topic_config, &self.params.tenant)
    }
}

impl ValidationQueue {
    /// Returns the time of the next call to [`start_validation`].
    pub fn next_deadline(&self) -> Monotonic {
        if self.ready.is_empty() { Monotonic::NEVER } else { self.next_retry }
    }

    /// Validates a batch on the shard. Returns `None` if it must be queued instead.
    pub(super) fn try_inline<'a>(
        &self,
        params: &mut AppendParams,
        records: &'a [u8],
        topic_config: &Arc<EffectiveTopicConfig>,
        cx: &ShardContext,
        now: Timestamp,
    ) -> Option<Validation<'a>> {
        let config = &config_for(params, topic_config);
        let rules = &config.rules;

        let codec = BatchHeader::parse(records).ok().and_then(|header| header.attributes.compression().ok());
        let is_recompressed =
            rules.compression.codec().zip(codec).is_some_and(|(target, codec)| target != codec);

        // A batch must not overtake the queued batches of its connection.
        if is_recompressed || self.batches.contains_key(&params.connection) {
            return None;
        }

        // A delay topic adds its default delay to records without one, and must then compress the batch
        // again.
        let is_plain = codec == Some(Compression::None);
        if !is_plain && matches!(rules.headers, HeaderRules::Delay { .. }) {
            return None;
        }

        // Estimate the work, and deduct it from the request's allowance.
        let mut work = if is_plain { records.len() / INLINE_RATIO_MAX } else { records.len() };
        if rules.headers != HeaderRules::None {
            work *= HEADERS_WORK_FACTOR;
        }
        if let Some(schema_rules) = &config.schemas {
            if !schema_rules.needs_only_ids() {
                return None;
            }
            work *= SCHEMA_IDS_WORK_FACTOR;
        }
        params.inline_work_left = params.inline_work_left.checked_sub(work)?;

        let result = validate_within(records, rules, records.len() * INLINE_RATIO_MAX, now)?;
        if let Err(BatchRejection::Records(rejected) | BatchRejection::Timestamps(rejected)) = &result {
            let work = rejected.len() * WORK_PER_REJECTED_RECORD;
            params.inline_work_left = params.inline_work_left.saturating_sub(work);
        }

        if config.schemas.is_none() {
            return Some(result);
        }
        check_schemas(
            result,
            records,
            config,
            cx.schemas.as_deref(),
            Freshness::Stale,
            &params.tenant,
            &mut |_| true,
        )
    }
}

/// Returns the config by which the batches of a request are validated.
fn config_for<'a>(
    params: &AppendParams,
    topic_config: &'a Arc<EffectiveTopicConfig>,
) -> Cow<'a, Arc<EffectiveTopicConfig>> {
    if params.has_delay_copies {
        Cow::Owned(Arc::new(topic_config.for_delay_copies()))
    } else {
        Cow::Borrowed(topic_config)
    }
}

/// Queues batches of a delayed Produce. Those that exceed the broker's budget get a retriable error.
pub(super) fn enqueue(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    params: &AppendParams,
    batches: Vec<(ShardBatch, VerificationResult)>,
    now: Now,
) {
    if batches.is_empty() {
        return;
    }

    let limit = apis.cx.budgets.process_memory.for_validation();
    let budget = apis.cx.budgets.validation_queue_bytes.of(&params.tenant);
    for (batch, verification_result) in batches {
        let bytes = size_of::<QueuedBatch>() + batch.records.len();
        let topic_config = apis
            .replicas
            .partition(batch.id)
            .map(|partition| config_for(params, partition.topic_config()).into_owned());
        let reservation = budget.try_reserve(bytes, limit);
        let Some((topic_config, _reservation)) = topic_config.zip(reservation) else {
            apis.state.validation_queue.expected_retries.expect(
                &params.tenant,
                batch.id,
                &batch.records,
                now.mono,
            );
            let response = super::append::rejected(batch.id.partition, ErrorCode::REQUEST_TIMED_OUT);
            update_outcome(apis, waiter, batch.index, (response, Pending::Nothing));
            continue;
        };

        let queue = &mut apis.state.validation_queue;
        let batches = queue.batches.entry(params.connection).or_insert_with(|| {
            queue.ready.push_back(params.connection);
            VecDeque::new()
        });
        batches.push_back(QueuedBatch {
            waiter,
            params: params.clone(),
            batch,
            verification_result,
            topic_config,
            is_large: false,
            refresh: None,
            _reservation,
        });
    }

    // If no batch was queued, the request may have no pending outcome left.
    respond_if_done(apis, waiter);
    start_validation(apis, now);
}

/// Starts a job for the next connection in each lane that has none running.
pub(crate) fn start_validation(apis: &mut Apis<'_>, now: Now) {
    if apis.cx.is_stopping {
        apis.state.validation_queue = ValidationQueue::default();
    }

    apis.state.validation_queue.next_retry = now.mono + RETRY_INTERVAL;

    let mut index = 0;
    while let Some(&connection) = apis.state.validation_queue.ready.get(index) {
        let Some(job) = prepare_job(apis, connection, now) else {
            index += 1;
            continue;
        };

        let queue = &mut apis.state.validation_queue;
        queue.ready.remove(index);
        queue.running.insert(job.lane.clone());
        apis.cx.rpc.push(ShardEffect::Run(Job::Validate(job)));
    }
}

/// Returns the job for the first batches of `connection`, or `None` if they must wait.
fn prepare_job(apis: &Apis<'_>, connection: ConnectionId, now: Now) -> Option<ValidationJob> {
    let queue = &apis.state.validation_queue;
    let batches = &queue.batches[&connection];
    let first = &batches[0];
    let lane = first.lane();
    if queue.running.contains(&lane) || apis.replicas.awaits_log_job(first.batch.id) {
        return None;
    }

    let freshness = match first.refresh.zip(apis.cx.schemas.as_ref()) {
        None => Freshness::Stale,
        Some(((refresh, _), schemas)) if schemas.has_finished(refresh) => Freshness::Current,
        Some(((_, deadline), _)) if deadline <= now.mono => Freshness::Unavailable,
        Some(_) => return None,
    };

    let tenant = &first.params.tenant;
    let memory = apis.cx.budgets.process_memory;
    let mut count = PLAIN_BATCHES_MAX;

    // The small number of threads bounds the memory of plain jobs. The other jobs need a reservation, because
    // each tenant may have one that waits for a schema worker.
    let mut check_reservation = None;
    if lane != Lane::Plain {
        let limit = memory.for_schema_checks();
        let budget = apis.cx.budgets.schema_check_bytes.of(tenant);
        check_reservation = Some((budget.try_reserve(2 * UNRESERVED_BYTES_MAX, limit)?, limit));
        count = DECODING_BATCHES_MAX;
    }

    let mut large_reservation = None;
    if first.is_large {
        // Reserve a multiple of the decompressed size. It covers the decoder's window and, if the records are
        // copied for recompression, headers or schemas, the growing buffers of the decompressed and the
        // rebuilt records.
        let EffectiveTopicConfig { rules, schemas, .. } = &*first.topic_config;
        let is_copied =
            rules.compression.codec().is_some() || rules.headers != HeaderRules::None || schemas.is_some();
        let copies = if is_copied { 5 } else { 2 };
        let bytes_max = rules.decompressed_bytes_max.min(memory.for_one_request() / copies);

        let budget = apis.cx.budgets.request_bytes.of(tenant);
        large_reservation = Some((budget.try_reserve(bytes_max * copies, memory.for_requests())?, bytes_max));
        count = 1;
    }

    let in_lane = batches.iter().take(count).take_while(|queued| queued.lane() == lane);
    let batches =
        in_lane.map(|queued| (queued.batch.records.clone(), Arc::clone(&queued.topic_config))).collect();
    Some(ValidationJob {
        connection,
        lane,
        tenant: tenant.clone(),
        batches,
        large_reservation,
        check_reservation,
        schemas: apis.cx.schemas.clone(),
        freshness,
        now: apis.cx.identity.clock.for_timestamps(now).wall,
    })
}

/// Appends the batches that a job has validated, and starts the next job.
pub(crate) fn validated(apis: &mut Apis<'_>, validated: Validated, now: Now) {
    let Validated { connection, lane, results, obstacle } = validated;
    apis.state.validation_queue.running.remove(&lane);

    // The job has stopped at the first batch without a result. Record the reason on that batch, for the next
    // job.
    let count = results.len();
    let next =
        apis.state.validation_queue.batches.get_mut(&connection).and_then(|queued| queued.get_mut(count));
    match next.zip(obstacle) {
        Some((next, Obstacle::Large)) => next.is_large = true,
        Some((next, Obstacle::UnknownSchema)) => {
            next.refresh =
                apis.cx.schemas.as_ref().map(|schemas| (schemas.refresh(), now.mono + REFRESH_TIMEOUT));
        }
        None => {}
    }

    append_queued(apis, connection, results.into_iter().map(Some), &mut 0, now);
    start_validation(apis, now);
}

/// Appends the batches that waited for the log of a partition, and those that are queued after them.
pub(crate) fn resume_appends(apis: &mut Apis<'_>, id: PartitionId, now: Now) {
    let ValidationQueue { ready, batches, .. } = &mut apis.state.validation_queue;
    let (resumed, others): (VecDeque<_>, _) =
        ready.drain(..).partition(|connection| batches[connection][0].batch.id == id);
    *ready = others;

    // Many requests may have queued up, so together they get the inline work of one. Jobs validate the rest.
    let mut work_left = INLINE_WORK_MAX;
    for &connection in &resumed {
        append_queued(apis, connection, std::iter::repeat_with(|| None), &mut work_left, now);
    }
    if !resumed.is_empty() {
        start_validation(apis, now);
    }
}

/// Appends one queued batch of a connection for each of `results`, until one must keep waiting. A batch
/// without a result is validated on the shard, if `work_left` suffices. The connection must not be in
/// `ready`.
fn append_queued(
    apis: &mut Apis<'_>,
    connection: ConnectionId,
    results: impl Iterator<Item = Option<Validation<'static>>>,
    work_left: &mut usize,
    now: Now,
) {
    let queued = apis.state.validation_queue.batches.remove(&connection);
    let Some(mut queued) = queued else { return };
    // The requests of a stopping shard have been completed, so their batches are dropped.
    if apis.cx.is_stopping {
        return;
    }

    for result in results {
        let Some(QueuedBatch { waiter, params, batch, verification_result, .. }) = queued.front_mut() else {
            break;
        };

        params.inline_work_left = *work_left;
        let (response, pending) =
            append(apis, batch.id, params, &batch.records, *verification_result, result, now);
        *work_left = params.inline_work_left;
        if pending == Pending::Validation {
            break;
        }

        update_outcome(apis, *waiter, batch.index, (response, pending));

        respond_if_done(apis, *waiter);
        queued.pop_front();
    }

    if !queued.is_empty() {
        apis.state.validation_queue.batches.insert(connection, queued);
        apis.state.validation_queue.ready.push_back(connection);
    }
}
