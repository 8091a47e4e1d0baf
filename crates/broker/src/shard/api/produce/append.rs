//! The append of one partition's batch for a Produce, and the reasons for rejecting it.

use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, PartitionProduceResponse,
};
use ottla_protocol::record::compression::CompressionError;
use ottla_protocol::record::validate::ValidationError;
use ottla_protocol::record::{BatchHeader, Compression, TimestampType};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_storage::append::{AppendContext, AppendError, AppendOrigin, LeaderBatch};
use ottla_storage::conditions::Conditions;
use ottla_storage::validation::{BatchRejection, RejectedRecord};

use super::Pending;
use crate::shard::api::Apis;
use crate::shard::api::verification::{self, Operation, VerificationResult};
use crate::shard::context::{Action, Followers, ShardContext};
use crate::shard::job::validation::Validation;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::produce::AppendParams;

/// Validates one batch and appends it to a partition of this shard. `validated` is the result of the batch's
/// validation job, if it had one. After [`Pending::Validation`] the caller must queue the batch for such a
/// job, or for the end of the job that has the log.
pub(super) fn append(
    apis: &mut Apis<'_>,
    id: PartitionId,
    params: &mut AppendParams,
    records: &[u8],
    verification_result: VerificationResult,
    validated: Option<Validation<'static>>,
    now: Now,
) -> (PartitionProduceResponse, Pending) {
    match append_to(apis, id, params, records, verification_result, validated, now) {
        Ok(written) => {
            apis.replicas.mark_changed(id);
            written
        }

        // The log may have refused the append because it needs blocking work first. The batch then waits for
        // the job that does that work.
        Err(Rejection::Code(ErrorCode::KAFKA_STORAGE_ERROR))
            if apis.replicas.await_deferred_work(apis.cx, id, now) =>
        {
            (PartitionProduceResponse::default(), Pending::Validation)
        }
        Err(mut rejection) => {
            // A new leader may have the batches that this log lacks. The client must then retry there, and
            // not take them for lost.
            if rejection.is_out_of_order()
                && let Some(error) = apis.cx.beyond_log_end_error(now)
            {
                rejection = Rejection::Code(error);
            }

            // After a rejection for overload, the producer's later batches must not overtake its retry. After
            // a final rejection, they must not wait for one.
            let retries = &mut apis.state.validation_queue.expected_retries;
            match rejection {
                Rejection::Batch(
                    BatchRejection::SchemasUnavailable | BatchRejection::SchemasUnchecked(_),
                )
                | Rejection::Code(ErrorCode::THROTTLING_QUOTA_EXCEEDED) => {
                    retries.expect(&params.tenant, id, records, now.mono);
                }
                Rejection::Batch(_) | Rejection::Append(_) => retries.forget(id, records),
                _ => {}
            }

            rejection.count(apis.cx, id, records.len());
            apis.cx.count_writer(params.usage.as_ref(), id.topic_id, 0);
            let mut response = rejection.response(apis.cx, apis.replicas, id);
            response.record_errors.truncate(params.record_errors_max);
            response.record_errors.shrink_to_fit();
            (response, Pending::Nothing)
        }
    }
}

/// The reason why a batch was not appended.
pub(super) enum Rejection {
    /// A rejection that the error code describes completely.
    Code(ErrorCode),
    /// The partition is not part of the transaction, or the verification failed.
    Unverified(ErrorCode, Operation),
    /// The batch has failed validation.
    Batch(BatchRejection),
    /// The log has rejected the batch, for example because of its sequence number.
    Append(AppendError),
    /// The client must refresh its metadata, and then send the batch again (see `refresh_hints`).
    RefreshHint,
}

impl Rejection {
    /// Returns `true` if the batch's sequence number does not continue those of its producer in the log.
    const fn is_out_of_order(&self) -> bool {
        matches!(
            self,
            Self::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
                | Self::Append(AppendError::OutOfOrderSequence { .. })
        )
    }
}

/// Does the work of [`append`], and leaves the handling of a rejection to it.
fn append_to(
    apis: &mut Apis<'_>,
    id: PartitionId,
    params: &mut AppendParams,
    records: &[u8],
    verification_result: VerificationResult,
    validated: Option<Validation<'static>>,
    now: Now,
) -> Result<(PartitionProduceResponse, Pending), Rejection> {
    let AppendParams { version, acks, .. } = *params;
    let operation = Operation::of_produce(version);
    if let VerificationResult::Rejected(error) = verification_result {
        return Err(Rejection::Unverified(error, operation));
    }

    let missing = |cx: &ShardContext| Rejection::Code(cx.missing_partition_error(id));
    let partition = apis.replicas.partition_mut(id).ok_or_else(|| missing(apis.cx))?;
    // A mirror topic is read-only. Its batch gets here only if the connection's shard has a newer image, in
    // which the topic is promoted. The error is retriable, so the client succeeds once this shard has that
    // image too.
    let is_writable = partition.is_leader() && !partition.is_mirror();
    let followers = partition.replicas().map(|replicas| replicas as &dyn Followers);
    if !is_writable || !apis.cx.may(Action::Acknowledge(followers), now) {
        return Err(Rejection::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }

    let topic_config = partition.topic_config();
    let log_dir = partition.log_dir();
    let is_stamped = topic_config.rules.timestamp_type == TimestampType::LogAppendTime;
    if acks == -1 && !partition.has_enough_replicas() {
        return Err(Rejection::Code(ErrorCode::NOT_ENOUGH_REPLICAS));
    }

    // Zstandard was added to the protocol with version 7 of Produce.
    let codec = || BatchHeader::parse(records).ok()?.attributes.compression().ok();
    if version < 7 && codec() == Some(Compression::Zstd) {
        return Err(Rejection::Code(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE));
    }

    let wall = apis.cx.identity.clock.for_timestamps(now).wall;
    let inline = || apis.state.validation_queue.try_inline(params, records, topic_config, apis.cx, wall);
    let Some(validated) = validated.or_else(inline) else {
        return Ok((PartitionProduceResponse::default(), Pending::Validation));
    };
    let mut batch = validated.map_err(Rejection::Batch)?;

    let header = *batch.header();
    let adds_partition = header.attributes.is_transactional() && operation == Operation::Add;
    let context = AppendContext {
        origin: AppendOrigin::Client,
        leader_epoch: partition.leader_epoch(),
        transaction_version: if adds_partition { 2 } else { 0 },
        now,
    };

    if header.has_producer_id() {
        apis.replicas.count_idempotent_batch(apis.cx, now);
    }
    if !apis.replicas.has_free_space(apis.cx, log_dir, header.size_bytes, now.mono) {
        apis.replicas.resign(apis.cx, id);
        return Err(Rejection::Code(ErrorCode::KAFKA_STORAGE_ERROR));
    }
    if header.has_producer_id() || header.attributes.is_transactional() {
        check_producer(apis, id, params, &header, verification_result, now)?;
    }

    let partition = apis.replicas.partition_mut(id).ok_or_else(|| missing(apis.cx))?;
    let conditions = batch.take_conditions();
    match &conditions {
        Some(conditions) => check_conditions(apis.cx, partition, &mut batch, conditions, acks, now)?,
        None => partition.forget_key_writes(),
    }

    let log = partition.get_or_open_log(apis.cx, now).map_err(Rejection::Code)?;
    let rolled = match log.append_as_leader(std::slice::from_mut(&mut batch), &context) {
        Ok(written) => written.rolled,
        Err(error) => {
            apis.replicas.append_failed(apis.cx, id, &error);
            return Err(Rejection::Code(ErrorCode::KAFKA_STORAGE_ERROR));
        }
    };
    let log_start_offset = log.log_start_offset();
    let appended = batch.into_outcome().map_err(Rejection::Append)?;

    if let Some(conditions) = conditions
        && !appended.is_duplicate
    {
        partition.key_writes(apis.cx, appended.base_offset).record(&conditions, appended.base_offset);
    }
    partition.verifications_mut().appended(&header);
    partition.advance_high_watermark(now.mono);

    let end = appended.last_offset.next();

    if rolled {
        // A rolled segment is flushed, as in Kafka.
        partition.request_flush(appended.base_offset);
    }

    // Kafka syncs inside the append when `flush.messages` is reached, so even acks=1 waits for that sync.
    let is_flushed = acks == 0 || !partition.is_flush_due(end);
    let is_durable = is_flushed && (acks != -1 || partition.acknowledgeable() >= end);
    let pending = if is_durable { Pending::Nothing } else { Pending::Durability(end) };

    apis.cx.count_writer(params.usage.as_ref(), id.topic_id, records.len());
    let record_count = (end.0 - appended.base_offset.0).unsigned_abs();
    apis.cx.count_append(id.topic_id, records.len(), Ok(record_count));

    let response = PartitionProduceResponse {
        index: id.partition,
        error_code: ErrorCode::NONE.into(),
        base_offset: appended.base_offset.0,
        log_append_time_ms: if is_stamped { appended.max_timestamp.0 } else { -1 },
        log_start_offset: log_start_offset.0,
        ..PartitionProduceResponse::default()
    };
    Ok((response, pending))
}

/// Checks a batch of an idempotent or transactional producer, apart from its sequence, which the log checks.
fn check_producer(
    apis: &mut Apis<'_>,
    id: PartitionId,
    params: &AppendParams,
    header: &BatchHeader,
    verification_result: VerificationResult,
    now: Now,
) -> Result<(), Rejection> {
    let partition = apis.replicas.partition_mut(id);
    let partition = partition.ok_or_else(|| Rejection::Code(apis.cx.missing_partition_error(id)))?;

    if header.attributes.is_transactional() {
        partition.get_or_open_log(apis.cx, now).map_err(Rejection::Code)?;
        let is_verification_enabled = apis.cx.config.transactions.is_partition_verification_enabled;
        check_verified(partition, header, is_verification_enabled, verification_result)?;
    }

    let log = partition.get_or_open_log(apis.cx, now).map_err(Rejection::Code)?;
    let known_epoch = log.producer_epoch(header.producer_id);
    let is_empty = log.log_end_offset().0 == 0;

    // A refresh hint rejects a valid batch. That is safe only if the log knows the producer: it then checks
    // the sequence, so no later batch can overtake the retry of this one.
    if params.hinted_partition == Some(id) && known_epoch == Some(header.producer_epoch) {
        return Err(Rejection::RefreshHint);
    }

    if !header.has_producer_id() {
        return Ok(());
    }

    // An empty log cannot have forgotten a producer, so a first sequence above 0 means that an earlier batch
    // is still in flight (KAFKA-15591). The exception is a topic that was deleted and created again: its
    // producers continue their sequences, and librdkafka would treat the error as fatal.
    if is_empty && header.base_sequence != 0 {
        let topic = Arc::clone(partition.topic());
        if !apis.replicas.was_deleted(&topic) {
            return Err(Rejection::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
        }
    }

    // The log accepts any sequence from a producer that it does not know, so the order of that producer's
    // batches is checked here (see `expected_retries`).
    if known_epoch.is_none()
        && apis.state.validation_queue.expected_retries.would_overtake(id, header, now.mono)
    {
        return Err(Rejection::Code(ErrorCode::REQUEST_TIMED_OUT));
    }

    if known_epoch.is_none() && !apis.replicas.admit_producer(apis.cx, id, &params.tenant) {
        return Err(Rejection::Code(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    }

    Ok(())
}

/// Decides the conditions of a batch. The append fails if one does not hold, unless the batch is a duplicate.
fn check_conditions(
    cx: &mut ShardContext,
    partition: &mut Partition,
    batch: &mut LeaderBatch<'_>,
    conditions: &Conditions,
    acks: i16,
    now: Now,
) -> Result<(), Rejection> {
    // A condition needs idempotence, or a retry would conflict with its own record. It needs acks=all, or a
    // record whose condition has held could be lost with its leader.
    let is_safe = acks == -1 && batch.header().has_producer_id();
    if !is_safe && let Some(batch_index) = conditions.any_index() {
        let message =
            "a record with a condition needs a producer with enable.idempotence=true and acks=all".to_owned();
        return Err(Rejection::Batch(BatchRejection::Header(RejectedRecord { batch_index, message })));
    }

    let end = partition.get_or_open_log(cx, now).map_err(Rejection::Code)?.log_end_offset();
    if let Some(conflict) = partition.key_writes(cx, end).find_conflict(conditions, end) {
        batch.set_conflict(conflict);
    }
    Ok(())
}

/// Checks that the first batch of a transaction still has a valid verification guard, and that it does not
/// overtake an earlier batch that waited for verification.
fn check_verified(
    partition: &Partition,
    header: &BatchHeader,
    is_verification_enabled: bool,
    verification_result: VerificationResult,
) -> Result<(), Rejection> {
    let producer_id = header.producer_id;
    let epoch = header.producer_epoch;
    if partition.has_open_transaction(producer_id, epoch) {
        return Ok(());
    }

    // The append rejects a stale epoch with its own error.
    if partition.producer_epoch(producer_id).is_some_and(|known| epoch < known) {
        return Ok(());
    }

    let has_valid_guard = matches!(
        verification_result,
        VerificationResult::Verified(guard) if partition.verifications().holds(producer_id, guard)
    );
    if is_verification_enabled && !has_valid_guard {
        return Err(Rejection::Code(ErrorCode::INVALID_TXN_STATE));
    }

    match partition.verifications().sequence_min(producer_id) {
        Some(min) if header.base_sequence > min => {
            Err(Rejection::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER))
        }
        _ => Ok(()),
    }
}

/// Returns the response for the partition `index` that has only an error code.
pub(super) fn rejected(index: i32, error: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        error_code: error.into(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        ..PartitionProduceResponse::default()
    }
}

impl Rejection {
    /// Counts the failed append of a batch of `size` bytes.
    fn count(&self, cx: &mut ShardContext, id: PartitionId, size: usize) {
        match self {
            // Kafka rejects these batches before it tries to append them.
            Self::Unverified(..)
            | Self::Code(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)
            | Self::RefreshHint => return,
            Self::Batch(BatchRejection::Batch(ValidationError::Crc(_))) => {
                cx.metrics.invalid_crc_batches += 1
            }
            Self::Batch(BatchRejection::Schema(_)) => cx.metrics.schema_rejections += 1,
            // A conflict is a regular result of a conditional append, so it does not count as a failure.
            Self::Append(AppendError::Conflict(_)) => {
                cx.metrics.append_conflicts += 1;
                return;
            }
            Self::Code(_) | Self::Batch(_) | Self::Append(_) => {}
        }

        cx.count_append(id.topic_id, size, Err(self.error()));
    }

    fn error(&self) -> ErrorCode {
        match self {
            Self::Code(error) => *error,
            // A transient error becomes one on which every client retries without refreshing its metadata.
            Self::Unverified(error, operation) => match *error {
                ErrorCode::CONCURRENT_TRANSACTIONS if *operation == Operation::Add => *error,
                error if verification::is_transient(error) => ErrorCode::NOT_ENOUGH_REPLICAS,
                error => error,
            },
            Self::Batch(error) => error.into(),
            Self::Append(error) => error.into(),
            Self::RefreshHint => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }

    /// Returns the response for the partition, with the new leader or a message where the code is not enough.
    pub(super) fn response(
        &self,
        cx: &ShardContext,
        replicas: &ReplicaManager,
        id: PartitionId,
    ) -> PartitionProduceResponse {
        let mut response = rejected(id.partition, self.error());
        match self {
            Self::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER) => {
                if let Some(registration) = cx.image.topics.partition(id) {
                    response.current_leader = LeaderIdAndEpoch {
                        leader_id: registration.leader.0,
                        leader_epoch: registration.leader_epoch.0,
                    };
                }
            }
            Self::Code(ErrorCode::POLICY_VIOLATION) => {
                let message =
                    "This is a read-only mirror topic. Write to its source, or run `ottla mirror promote`.";
                response.error_message = Some(message.to_owned());
            }
            Self::Unverified(error, _) => {
                response.error_message = match self.error() {
                    ErrorCode::NOT_ENOUGH_REPLICAS => Some(format!(
                        "Unable to verify the partition has been added to the transaction. Underlying error: {}",
                        error.name()
                    )),
                    ErrorCode::INVALID_TXN_STATE => {
                        Some("Partition was not added to the transaction".to_owned())
                    }
                    _ => None,
                };
            }
            Self::Batch(BatchRejection::Timestamps(records)) => {
                response.record_errors = record_errors(records, |record| record.message.clone());
                response.error_message =
                    Some("One or more records have been rejected due to invalid timestamp".to_owned());
            }
            Self::Batch(BatchRejection::Records(records)) => {
                let name = replicas.partition(id).map(Partition::name).unwrap_or_default();
                let text = |record: &RejectedRecord| format!("{} in topic partition {name}", record.message);
                response.record_errors = record_errors(records, text);
                response.error_message = Some(summary(&response.record_errors));
            }
            Self::Batch(BatchRejection::Header(record) | BatchRejection::Schema(record)) => {
                reject_record(&mut response, record)
            }
            Self::Batch(
                error @ (BatchRejection::SchemasUnavailable | BatchRejection::SchemasUnchecked(_)),
            ) => response.error_message = Some(error.to_string()),
            // A client's own message for this code blames `max.message.bytes`.
            Self::Batch(BatchRejection::Batch(ValidationError::Compression(
                CompressionError::LimitExceeded { limit },
            ))) => {
                response.error_message = Some(format!(
                    "Without compression, a batch of this topic has at most {limit} bytes, and no topic config \
                     raises that. Send smaller batches or records."
                ));
            }
            Self::Append(AppendError::Conflict(record)) => reject_record(&mut response, record),
            // The error code is enough: the client has its own message for it.
            Self::Code(_) | Self::Batch(_) | Self::Append(_) | Self::RefreshHint => {}
        }
        response
    }
}

fn record_errors(
    records: &[RejectedRecord],
    text: impl Fn(&RejectedRecord) -> String,
) -> Vec<BatchIndexAndErrorMessage> {
    let errors = records.iter().map(|record| BatchIndexAndErrorMessage {
        batch_index: record.batch_index,
        batch_index_error_message: Some(text(record)),
    });
    errors.collect()
}

/// Returns Kafka's error message, which lists the first three rejected records.
fn summary(errors: &[BatchIndexAndErrorMessage]) -> String {
    let shown = errors.iter().take(3).map(|error| {
        let index = error.batch_index;
        let message = error.batch_index_error_message.as_deref().unwrap_or_default();
        format!("RecordError(batchIndex={index}, message='{message}')")
    });
    format!(
        "One or more records have been rejected due to {} record errors in total, and only showing the first three errors at \
         most: [{}]",
        errors.len(),
        shown.collect::<Vec<_>>().join(", ")
    )
}

/// Names the one record that has caused the rejection. Some clients show only the error message.
fn reject_record(response: &mut PartitionProduceResponse, record: &RejectedRecord) {
    let batch_index = record.batch_index;
    let message = Some(record.message.clone());
    response.record_errors =
        vec![BatchIndexAndErrorMessage { batch_index, batch_index_error_message: message.clone() }];
    response.error_message = message;
}
