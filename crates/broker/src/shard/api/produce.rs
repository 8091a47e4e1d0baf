//! Produce: appends clients' record batches to logs.
//!
//! A partition's batch is validated, assigned offsets and written while the request is handled. With acks=1
//! the response is sent at once; with acks=all it waits until the write is as durable as the topic requires.
//! Source: Kafka `KafkaApis.handleProduceRequest`, `ReplicaManager.appendRecords`, `DelayedProduce`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use append::{Rejection, append, rejected};
use bytes::Bytes;
use ottla_metadata::config::queues::DELAY_ID_PREFIX;
use ottla_metadata::image::TopicImage;
use ottla_metadata::topic_name;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_response::{NodeEndpoint, PartitionProduceResponse};
use ottla_protocol::produce_response::ProduceResponseEncoder;
use ottla_protocol::produce_view::{ProduceTopic, ProduceView};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, TopicId};
use ottla_protocol::wire::DecodeError;
use ottla_storage::conditions::is_conflict_message;
use pending_verification::Writer;

use super::Apis;
use super::delayed::DelayedOperation;
use super::failures::RequestErrors;
use super::metadata::{self, LeaderEndpoint};
use super::verification::VerificationResult;
use crate::request::rejection_log::Cause;
use crate::request::response::{Dispatch, FrameWriter, ResponseSink};
use crate::request::{RequestBody, RequestOrigin, ShardId};
use crate::security::access::Access;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation;
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fetch::TopicKey;
use crate::shard::rpc::produce::{AppendParams, ShardAppend, ShardBatch};

mod append;
mod expected_retries;
mod pending_verification;
mod validation;

pub(crate) use pending_verification::{UnverifiedBatches, verified};
pub(crate) use validation::{ValidationQueue, resume_appends, start_validation, validated};

/// The client that may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT: &str = "__admin_client";
/// First version that names topics by id.
pub(super) const TOPIC_IDS_FROM: i16 = 13;

/// Additional time that a Produce waits for other shards, which enforce the client's timeout themselves.
const SHARD_ALLOWANCE: Duration = Duration::from_secs(5);

/// Maximum number of rejected records that a response lists, for all its partitions together.
const RECORD_ERRORS_MAX: usize = 10_000;

/// Minimum time that a Produce waits for a sync or for transaction verification. As in Kafka, the client's
/// timeout limits only the wait for followers: after a timeout the client would send a stored batch again.
const LOCAL_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A delayed Produce, or this shard's part of another shard's Produce.
pub(crate) struct DelayedProduce {
    /// The client, or the shard that has the client's connection.
    requester: Requester,
    /// The request's `acks`: 0, 1, or -1 for all in-sync replicas.
    acks: i16,
    /// Sorted by `request_index`.
    outcomes: Vec<Outcome>,
    /// The partitions of this shard that were pending when the request was parked, each with its index in
    /// `outcomes`. Sorted by partition.
    by_partition: Vec<(PartitionId, usize)>,
    /// Number of pending outcomes.
    waiting: usize,
    /// The time at which all pending outcomes time out. The client's timeout, which may be earlier, ends only
    /// the waits for followers.
    final_deadline: Monotonic,
}

/// The receiver of the outcomes.
enum Requester {
    Client(RequestOrigin),
    Shard(ShardId, DelayedOperationId),
}

/// The result for one partition's batch.
struct Outcome {
    /// Index of the outcome in the client's request.
    request_index: usize,
    topic: TopicKey,
    /// The partition. Its topic id is zero if the topic is unknown.
    id: PartitionId,
    response: PartitionProduceResponse,
    pending: Pending,
}

/// The event that an outcome waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    Nothing,
    /// The batch, which ends at this offset, is not yet as durable as `acks` requires.
    Durability(Offset),
    /// The result from the partition's shard.
    Shard,
    /// Verification by the transaction coordinator, before anything is written.
    Verification,
    /// A validation job, or the job that has the log, before anything is written.
    Validation,
}

/// Handles a Produce. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &mut RequestBody<'_>,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let version = origin.context.api_version;
    let buffer = body.buffer;
    let request = body.as_produce(version)?;

    let access = apis.cx.access(&origin.context);
    let (topics, mut partitions) = resolve(apis.cx, access, request);
    let writer = check_transaction(access, request, &partitions).and_then(|()| Writer::of(request, version));
    remove_duplicates(&mut partitions);
    let writer = match writer {
        Ok(writer) => writer,
        Err(error) => {
            return Ok(reject_all(apis.cx, &origin, request.acks, &topics, &partitions, error, sink));
        }
    };

    let mut outcomes = Vec::with_capacity(partitions.len());
    let mut by_shard = Vec::<(ShardId, Vec<ShardBatch>)>::new();
    let mut unverified = Vec::new();
    let mut queued = Vec::new();
    let mut params = AppendParams {
        connection: origin.request.connection,
        tenant: apis.cx.tenant(&origin.context),
        usage: origin.context.usage.clone(),
        version,
        acks: request.acks,
        record_errors_max: RECORD_ERRORS_MAX.div_ceil(partitions.len().max(1)),
        inline_work_left: validation::INLINE_WORK_MAX,
        hinted_partition: None,
        has_delay_copies: writer.as_ref().is_some_and(is_delay_service),
    };

    // Each batch is rejected, forwarded to its partition's shard, held for verification, or appended.
    for (request_index, &RequestedPartition { topic, id, records }) in partitions.iter().enumerate() {
        let found = &topics[topic];
        let allowed = may_append(apis.cx, apis.replicas, found, id);
        if allowed.is_ok() && apis.state.refresh_hints.rejects(apis.cx, &params, id, records, now.mono) {
            params.hinted_partition = Some(id);
        }

        let copy = || ShardBatch { index: request_index, id, records: Bytes::copy_from_slice(records) };
        let (response, pending) = match allowed {
            Err(error @ ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                let mut response = rejected(id.partition, error);
                response.error_message = denial_message(apis.cx, &origin, &found.key);
                (response, Pending::Nothing)
            }
            Err(error) => {
                apis.cx.count_writer(params.usage.as_ref(), id.topic_id, 0);
                (Rejection::Code(error).response(apis.cx, apis.replicas, id), Pending::Nothing)
            }
            Ok(()) if !apis.cx.is_owner(id) => {
                let batch = match buffer {
                    Some(buffer) => {
                        ShardBatch { index: request_index, id, records: buffer.slice_ref(records) }
                    }
                    None => {
                        apis.cx.metrics.shard_copied_bytes += records.len() as u64;
                        copy()
                    }
                };

                let owner = apis.cx.owner(id);
                match by_shard.binary_search_by_key(&owner, |(shard, _)| *shard) {
                    Ok(at) => by_shard[at].1.push(batch),
                    Err(at) => by_shard.insert(at, (owner, vec![batch])),
                }
                (PartitionProduceResponse::default(), Pending::Shard)
            }
            Ok(()) if writer.as_ref().is_some_and(|writer| writer.needs_verification(apis, id, records)) => {
                unverified.push(copy());
                (PartitionProduceResponse::default(), Pending::Verification)
            }
            Ok(()) => append(apis, id, &mut params, records, VerificationResult::Unchecked, None, now),
        };

        if pending == Pending::Validation {
            queued.push((copy(), VerificationResult::Unchecked));
        }
        outcomes.push(Outcome { request_index, topic: found.key.clone(), id, response, pending });
    }

    let waiting = outcomes.iter().filter(|outcome| outcome.pending != Pending::Nothing).count();
    if waiting == 0 {
        return Ok(build_response(apis.cx, &origin, request.acks, &outcomes, sink));
    }

    // Park the request before the remaining work starts, because that work reports its results to the id of
    // the delayed operation.
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let allowance = if by_shard.is_empty() { Duration::ZERO } else { SHARD_ALLOWANCE };
    let acks = request.acks;
    let final_deadline = now.mono + timeout.max(LOCAL_TIMEOUT_MIN) + allowance;
    let delayed = DelayedProduce {
        requester: Requester::Client(origin),
        acks,
        outcomes,
        by_partition: Vec::new(),
        waiting,
        final_deadline,
    };
    let waiter = park(apis, delayed, now.mono + timeout);

    for (other, batches) in by_shard {
        let transactional_id = writer.as_ref().map(|writer| Arc::clone(&writer.transactional_id));
        let append = ShardAppend { waiter, params: params.clone(), timeout, transactional_id, batches };
        apis.cx.rpc.send_to_shard(other, InterShardMessage::Append(append));
    }

    if let Some(writer) = &writer {
        writer.verify(apis, UnverifiedBatches { waiter, params: params.clone(), batches: unverified }, now);
    }
    validation::enqueue(apis, waiter, &params, queued, now);
    Ok(Dispatch::Deferred)
}

/// Fails every partition of a request with `error`.
fn reject_all(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    acks: i16,
    topics: &[ResolvedTopic],
    partitions: &[RequestedPartition<'_>],
    error: ErrorCode,
    sink: &mut ResponseSink,
) -> Dispatch {
    for requested in partitions {
        cx.count_writer(origin.context.usage.as_ref(), requested.id.topic_id, 0);
    }

    let outcomes = partitions.iter().enumerate().map(|(request_index, requested)| Outcome {
        request_index,
        topic: topics[requested.topic].key.clone(),
        id: PartitionId { topic_id: TopicId::ZERO, ..requested.id },
        response: rejected(requested.id.partition, error),
        pending: Pending::Nothing,
    });
    let outcomes: Vec<Outcome> = outcomes.collect();
    build_response(cx, origin, acks, &outcomes, sink)
}

/// Builds the response to a request without pending outcomes.
fn build_response(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    acks: i16,
    outcomes: &[Outcome],
    sink: &mut ResponseSink,
) -> Dispatch {
    if let Some(failed) = outcomes.iter().find(|outcome| outcome.response.error_code != 0) {
        cx.rejections.record(&origin.context, failed.response.error_code.into(), || failed.cause(cx));
        record_failures(cx, origin, outcomes);
    }

    let codes = outcomes.iter().map(|outcome| outcome.response.error_code);
    if acks == 0 && codes.clone().all(|code| code == 0) {
        return Dispatch::NoResponse;
    }

    cx.metrics.requests.count_errors(ApiKey::Produce, codes);
    if acks == 0 {
        // Without a response, closing the connection is the only way to report an error.
        return Dispatch::Close;
    }

    encode(cx, origin, outcomes, sink);
    Dispatch::Done
}

/// Records the errors of `outcomes` in the shard's table of failed requests.
#[cold]
fn record_failures(cx: &mut ShardContext, origin: &RequestOrigin, outcomes: &[Outcome]) {
    let mut errors = RequestErrors::default();
    for Outcome { topic, response, .. } in outcomes {
        // A conflict is a regular result of a conditional append, so it does not count as a failure.
        if !response.error_message.as_deref().is_some_and(is_conflict_message) {
            errors.add_topic(topic.name(), topic.id().0, response.error_code);
        }
    }
    errors.record(cx, &origin.context);
}

/// Appends this shard's part of another shard's Produce.
pub(crate) fn append_for_shard(apis: &mut Apis<'_>, from: ShardId, request: ShardAppend, now: Now) {
    let ShardAppend { waiter, mut params, timeout, transactional_id, batches } = request;
    let writer = transactional_id.and_then(|id| Writer::of_batches(id, &batches, params.version));

    let mut outcomes = Vec::with_capacity(batches.len());
    let mut unverified = Vec::new();
    let mut queued = Vec::new();
    for batch in batches {
        let request_index = batch.index;
        let id = batch.id;
        let needs_verification =
            writer.as_ref().is_some_and(|writer| writer.needs_verification(apis, id, &batch.records));

        // A batch that waits must not keep the buffer of its whole request, which no budget would count.
        let copy = || ShardBatch { records: Bytes::copy_from_slice(&batch.records), ..batch };
        let (response, pending) = if needs_verification {
            unverified.push(copy());
            (PartitionProduceResponse::default(), Pending::Verification)
        } else {
            let (response, pending) =
                append(apis, id, &mut params, &batch.records, VerificationResult::Unchecked, None, now);
            if pending == Pending::Validation {
                queued.push((copy(), VerificationResult::Unchecked));
            }
            (response, pending)
        };
        outcomes.push(Outcome { request_index, topic: TopicKey::Id(id.topic_id), id, response, pending });
    }

    let waiting = outcomes.iter().filter(|outcome| outcome.pending != Pending::Nothing).count();
    let delayed = DelayedProduce {
        requester: Requester::Shard(from, waiter),
        acks: params.acks,
        outcomes,
        by_partition: Vec::new(),
        waiting,
        final_deadline: now.mono + timeout.max(LOCAL_TIMEOUT_MIN),
    };
    if waiting == 0 {
        return respond(apis.cx, delayed);
    }

    let timeout = if queued.is_empty() { timeout } else { timeout.max(SHARD_ALLOWANCE) };
    let waiter = park(apis, delayed, now.mono + timeout);

    if let Some(writer) = writer {
        writer.verify(apis, UnverifiedBatches { waiter, params: params.clone(), batches: unverified }, now);
    }
    validation::enqueue(apis, waiter, &params, queued, now);
}

/// Handles another shard's results for its part of a Produce.
pub(crate) fn on_appended(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    results: Vec<(usize, PartitionProduceResponse)>,
) {
    let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    for (request_index, response) in results {
        let outcome = &mut delayed.outcomes[request_index];
        debug_assert_eq!(outcome.pending, Pending::Shard, "a shard sent two results");
        outcome.response = response;
        outcome.pending = Pending::Nothing;
        delayed.waiting -= 1;
    }

    respond_if_done(apis, waiter);
}

/// Stores the result of a batch that waited for verification or validation, unless the request has timed out.
fn update_outcome(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    request_index: usize,
    (response, pending): (PartitionProduceResponse, Pending),
) {
    let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Ok(index) = delayed.outcomes.binary_search_by_key(&request_index, |outcome| outcome.request_index)
    else {
        return;
    };

    let outcome = &mut delayed.outcomes[index];
    debug_assert!(matches!(outcome.pending, Pending::Verification | Pending::Validation), "appended twice");
    outcome.response = response;
    outcome.pending = pending;
    match (pending, apis.replicas.partition_mut(outcome.id)) {
        (Pending::Durability(end), Some(partition)) => partition.await_durability(end, waiter),
        _ => delayed.waiting -= 1,
    }
}

/// Checks that a request with transactional batches names a transactional id that the client may use.
/// Source: CVE-2018-17196.
fn check_transaction(
    access: Access<'_>,
    request: &ProduceView<'_>,
    partitions: &[RequestedPartition<'_>],
) -> Result<(), ErrorCode> {
    let mut headers = partitions.iter().filter_map(|partition| BatchHeader::parse(partition.records).ok());
    if !headers.any(|header| header.attributes.is_transactional()) {
        return Ok(());
    }

    match request.transactional_id.as_deref() {
        Some(id) => access.check_transaction(AclOperation::Write, id),
        None => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
    }
}

/// Returns `true` if `writer` is the service that releases delayed records. A client cannot pose as that
/// service: its transactional id needs `CLUSTER_ACTION`, which [`check_transaction`] has checked for every
/// request that has a writer.
fn is_delay_service(writer: &Writer) -> bool {
    writer.transactional_id.starts_with(DELAY_ID_PREFIX)
}

/// A topic of the request.
struct ResolvedTopic {
    key: TopicKey,
    /// The error of all its partitions, if the topic is unknown or denied.
    access: Result<(), ErrorCode>,
    /// The error of its existing partitions if the topic rejects this request, as a mirror topic does. A
    /// partition that does not exist gets `UNKNOWN_TOPIC_OR_PARTITION` instead.
    writability: Result<(), ErrorCode>,
}

/// A partition of the request.
#[derive(Clone, Copy)]
struct RequestedPartition<'a> {
    /// Index of its [`ResolvedTopic`].
    topic: usize,
    /// The topic id is zero if the topic is unknown or denied.
    id: PartitionId,
    records: &'a [u8],
}

/// Returns the topics and the partitions of a request, in its order.
fn resolve<'a>(
    cx: &ShardContext,
    access: Access<'_>,
    request: &ProduceView<'a>,
) -> (Vec<ResolvedTopic>, Vec<RequestedPartition<'a>>) {
    let requested = request.topics();
    let mut partitions = Vec::with_capacity(request.footprint.elements - requested.len());
    let mut topics = Vec::with_capacity(requested.len());
    for topic in requested {
        let (key, found) = find_topic(cx, access, &topic);
        let topic_id = found.map_or(TopicId::ZERO, |found| found.id);
        for partition in topic.partitions() {
            let id = PartitionId { topic_id, partition: partition.index };
            let records = partition.records.unwrap_or_default();
            partitions.push(RequestedPartition { topic: topics.len(), id, records });
        }

        let writability = found.and_then(|found| check_writable(cx, access, request.acks, &found.name));
        topics.push(ResolvedTopic { key, access: found.map(drop), writability });
    }

    (topics, partitions)
}

/// Leaves one entry for each partition. As in Kafka, a partition that is listed several times keeps the
/// position of its first entry and the records of its last.
///
/// Unknown topics all have the id zero, so their entries are kept. Nothing is appended to them.
fn remove_duplicates(partitions: &mut Vec<RequestedPartition<'_>>) {
    if partitions.len() < 2 {
        return;
    }

    // Sorting brings the entries of a partition together, in the order of the request.
    let key = |id: PartitionId| (u128::from_ne_bytes(id.topic_id.0.0), id.partition);
    let mut sorted: Vec<_> =
        partitions.iter().enumerate().map(|(at, requested)| (key(requested.id), at)).collect();
    sorted.sort_unstable();

    let mut duplicates = BTreeSet::new();
    for same in sorted.chunk_by(|a, b| a.0 == b.0) {
        if let [(_, first), .., (_, last)] = *same
            && partitions[first].id.topic_id != TopicId::ZERO
        {
            partitions[first].records = partitions[last].records;
            duplicates.extend(same[1..].iter().map(|(_, at)| *at));
        }
    }

    if !duplicates.is_empty() {
        let mut index = 0;
        partitions.retain(|_| {
            let is_duplicate = duplicates.contains(&index);
            index += 1;
            !is_duplicate
        });
    }
}

/// Resolves and authorizes a topic. The error for a denied name does not reveal whether the topic exists.
fn find_topic<'a>(
    cx: &'a ShardContext,
    access: Access<'_>,
    topic: &ProduceTopic<'_>,
) -> (TopicKey, Result<&'a TopicImage, ErrorCode>) {
    let topics = &cx.image.topics;
    if access.context.api_version >= TOPIC_IDS_FROM {
        let id = TopicId(topic.topic_id);
        let found = topics.by_id(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID);
        let found = found.and_then(|image| check_write(cx, access, &image.name).map(|()| &**image));
        return (TopicKey::Id(id), found);
    }

    let found = topics.by_name(&topic.name).map(|found| &**found);
    let name = found.map_or_else(|| Arc::from(&*topic.name), |found| Arc::clone(&found.name));
    let found =
        check_write(cx, access, &name).and_then(|()| found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    (TopicKey::Name(name), found)
}

/// Explains a denial to a user who may write to a delay topic, and so lacks the right on its target. The
/// message does not name the target, which may be hidden from the user.
fn denial_message(cx: &ShardContext, origin: &RequestOrigin, key: &TopicKey) -> Option<String> {
    let name: &str = match key {
        TopicKey::Id(id) => &cx.image.topics.by_id(*id)?.name,
        TopicKey::Name(name) => name,
    };

    let is_target_denied = cx.image.configs.delay_targets().contains_key(name)
        && cx.access(&origin.context).allows(AclOperation::Write, ResourceType::Topic, name);
    if is_target_denied { Some("A delay topic also needs WRITE on its target.".to_owned()) } else { None }
}

/// Checks that the client has all rights that a write to `topic` needs.
fn check_write(cx: &ShardContext, access: Access<'_>, topic: &str) -> Result<(), ErrorCode> {
    access.check_topic(AclOperation::Write, topic)?;

    // The records of a delay topic are written to its target later.
    let delay_targets = cx.image.configs.delay_targets();
    if !delay_targets.is_empty()
        && let Some(target) = delay_targets.get(topic)
    {
        access.check_topic(AclOperation::Write, target)?;
        access.count(AclOperation::Write, ResourceType::Topic, target);
    }

    // The records of internal topics control the groups, transactions and remote segments of all users, so an
    // ACL on the topic is not enough to write them. A client without the admin client's id needs no check for
    // the coordinators' topics, because `check_writable` rejects it with Kafka's error.
    if topic == topic_name::REMOTE_LOG_METADATA
        || (topic_name::is_internal(topic) && access.context.client_id.as_deref() == Some(ADMIN_CLIENT))
    {
        access.check_cluster(AclOperation::ClusterAction)?;
    }

    Ok(())
}

/// Checks that `acks` is valid, and that the topic `name` accepts records from this client at all.
fn check_writable(
    cx: &ShardContext,
    access: Access<'_>,
    acks: i16,
    name: &Arc<str>,
) -> Result<(), ErrorCode> {
    if !matches!(acks, -1..=1) {
        return Err(ErrorCode::INVALID_REQUIRED_ACKS);
    }
    if topic_name::is_internal(name) && access.context.client_id.as_deref() != Some(ADMIN_CLIENT) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    if ottla_metadata::node_topics::rejects_writer(name, access.context.client_id.as_deref()) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }

    let mirror_topics = cx.image.configs.mirror_topics();
    if !mirror_topics.is_empty() && mirror_topics.contains_key(name) {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    Ok(())
}

/// Returns the first error that applies to a partition: that its topic is unknown or denied, that the
/// partition does not exist, or that the topic rejects the request.
fn may_append(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    topic: &ResolvedTopic,
    id: PartitionId,
) -> Result<(), ErrorCode> {
    topic.access?;
    if replicas.partition(id).is_none() && cx.image.topics.partition(id).is_none() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    topic.writability
}

/// Stores `delayed` in the purgatory, and registers it with each partition whose batch is not durable yet.
fn park(apis: &mut Apis<'_>, mut delayed: DelayedProduce, deadline: Monotonic) -> DelayedOperationId {
    let is_local = |outcome: &Outcome| !matches!(outcome.pending, Pending::Nothing | Pending::Shard);
    let pending = delayed.outcomes.iter().enumerate().filter(|(_, outcome)| is_local(outcome));
    delayed.by_partition = pending.map(|(index, outcome)| (outcome.id, index)).collect();
    delayed.by_partition.sort_unstable();

    let awaited_ends = delayed.outcomes.iter().filter_map(|outcome| match outcome.pending {
        Pending::Durability(end) => Some((outcome.id, end)),
        Pending::Nothing | Pending::Shard | Pending::Verification | Pending::Validation => None,
    });
    let awaited_ends: Vec<_> = awaited_ends.collect();

    let connection = match &delayed.requester {
        Requester::Client(origin) => Some(origin.request.connection),
        Requester::Shard(..) => None,
    };
    let waiter =
        apis.state.purgatory.park(DelayedOperation::Produce(Box::new(delayed)), deadline, connection);

    for (id, end) in awaited_ends {
        match apis.replicas.partition_mut(id) {
            Some(partition) if partition.is_online() => partition.await_durability(end, waiter),
            // The append to another partition of the request has taken the log directory offline.
            _ => fail(apis, waiter, id, ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
    waiter
}

/// Handles the end of the flush that `flush.messages` required for the records below `end`. An acks=all
/// request keeps waiting for the replicas.
pub(crate) fn flushed(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId, end: Offset) {
    let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    match apis.replicas.partition_mut(id) {
        Some(partition) if delayed.acks == -1 => partition.await_ack(end, waiter),
        _ => advance(apis, waiter, id),
    }
}

/// Completes a partition whose batch is durable, and responds if it was the last.
pub(crate) fn advance(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId) {
    complete_partition(apis, waiter, id, None);
}

/// Fails a partition that was deleted or has another leader.
pub(crate) fn fail(apis: &mut Apis<'_>, waiter: DelayedOperationId, id: PartitionId, error: ErrorCode) {
    complete_partition(apis, waiter, id, Some(error));
}

/// Ends the wait for the durability of a partition's batch, with `error` if there is one. Does nothing if the
/// request or that wait has already ended.
fn complete_partition(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    id: PartitionId,
    error: Option<ErrorCode>,
) {
    // The error response names the new leader, if there is one.
    let rejected = error.map(|error| Rejection::Code(error).response(apis.cx, apis.replicas, id));

    let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Ok(found) = delayed.by_partition.binary_search_by_key(&id, |(id, _)| *id) else { return };
    let outcome = &mut delayed.outcomes[delayed.by_partition[found].1];
    if !matches!(outcome.pending, Pending::Durability(_)) {
        return;
    }

    outcome.pending = Pending::Nothing;
    if let Some(rejected) = rejected {
        outcome.response = rejected;
    }
    delayed.waiting -= 1;
    respond_if_done(apis, waiter);
}

/// Removes a delayed Produce from the purgatory and responds, if none of its outcomes is pending.
fn respond_if_done(apis: &mut Apis<'_>, waiter: DelayedOperationId) {
    if let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter)
        && delayed.waiting == 0
        && let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.take(waiter)
    {
        respond(apis.cx, *delayed);
    }
}

/// Handles the client's timeout of a delayed Produce: partitions that wait for followers time out, the others
/// keep waiting. Returns `false` if `waiter` is not a Produce, or if it must [`expire`] as a whole.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    let Some(DelayedOperation::Produce(delayed)) = apis.state.purgatory.get_mut(waiter) else { return false };
    let final_deadline = delayed.final_deadline;
    if is_stopping || final_deadline <= now.mono {
        return false;
    }

    // A batch waits for followers if it is above the high watermark, and the ISR has other replicas. Any
    // other batch waits only for this broker, which has until `final_deadline`.
    for outcome in &mut delayed.outcomes {
        if let Pending::Durability(end) = outcome.pending
            && apis.replicas.partition(outcome.id).is_some_and(|partition| partition.high_watermark() < end)
            && let Some(registration) = apis.cx.image.topics.partition(outcome.id)
            && registration.isr.len() > 1
        {
            outcome.fail(ErrorCode::REQUEST_TIMED_OUT);
            outcome.pending = Pending::Nothing;
            delayed.waiting -= 1;
        }
    }

    apis.state.purgatory.set_deadline(waiter, final_deadline);
    respond_if_done(apis, waiter);
    true
}

/// Fails the pending outcomes with `REQUEST_TIMED_OUT`, and responds. Appended batches stay in the log.
pub(crate) fn expire(cx: &mut ShardContext, mut delayed: DelayedProduce) {
    for outcome in delayed.outcomes.iter_mut().filter(|outcome| outcome.pending != Pending::Nothing) {
        outcome.fail(ErrorCode::REQUEST_TIMED_OUT);
    }
    respond(cx, delayed);
}

/// Sends the outcomes to the client, or to the shard that has the client's connection.
fn respond(cx: &mut ShardContext, delayed: DelayedProduce) {
    match delayed.requester {
        Requester::Client(origin) => {
            let mut sink = ResponseSink::default();
            match build_response(cx, &origin, delayed.acks, &delayed.outcomes, &mut sink) {
                Dispatch::Close => cx.rpc.close(origin.request.connection),
                // An empty response is sent too, because it unblocks the connection's next response.
                Dispatch::Done | Dispatch::NoResponse | Dispatch::Deferred => {
                    cx.respond(origin.request, sink)
                }
            }
        }
        Requester::Shard(other, waiter) => {
            let results =
                delayed.outcomes.into_iter().map(|outcome| (outcome.request_index, outcome.response));
            cx.rpc.send_to_shard(other, InterShardMessage::Appended { waiter, results: results.collect() });
        }
    }
}

impl Outcome {
    /// Describes the error of a failed outcome for the log.
    fn cause(&self, cx: &ShardContext) -> Cause {
        let reason = self.response.error_message.clone().or_else(|| self.default_reason(cx));
        Cause { partition: Some(cx.partition_name(&self.topic, self.id.partition)), reason }
    }

    /// Explains the common errors for which the response has no message.
    fn default_reason(&self, cx: &ShardContext) -> Option<String> {
        match ErrorCode::from(self.response.error_code) {
            ErrorCode::MESSAGE_TOO_LARGE => {
                Some("the batch exceeds the topic's max.message.bytes".to_owned())
            }
            ErrorCode::NOT_ENOUGH_REPLICAS => {
                let count = cx.image.topics.partition(self.id)?.isr.len();
                Some(format!("the ISR has {count} replicas, fewer than the topic's min.insync.replicas"))
            }
            _ => None,
        }
    }

    fn fail(&mut self, error: ErrorCode) {
        self.response = rejected(self.id.partition, error);
    }
}

/// Writes the response frame. Consecutive outcomes of the same topic share one topic entry.
fn encode(cx: &ShardContext, origin: &RequestOrigin, outcomes: &[Outcome], sink: &mut ResponseSink) {
    let context = &origin.context;
    let mut frame = FrameWriter::begin(sink, context);
    let topics = outcomes.chunk_by(|a, b| a.topic == b.topic);
    let mut encoder =
        ProduceResponseEncoder::new(&mut frame.writer, context.api_version, topics.clone().count());
    for topic in topics {
        encoder.topic(topic[0].topic.name(), topic[0].topic.id().0, topic.len());
        for outcome in topic {
            encoder.partition(&outcome.response);
        }
    }

    // An error that names a new leader comes with that leader's endpoint.
    let leaders = outcomes.iter().map(|outcome| outcome.response.current_leader.leader_id);
    let leaders: BTreeSet<i32> = leaders.filter(|id| *id >= 0).collect();
    let endpoints = metadata::leader_endpoints(&cx.image, &context.listener, &leaders);
    let endpoints: Vec<NodeEndpoint> = endpoints
        .map(|LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack })
        .collect();

    // The quota stage sets the throttle time.
    encoder.finish(0, &endpoints);
    frame.end();
}
