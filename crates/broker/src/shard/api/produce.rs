//! Produce: batches from clients into logs.
//!
//! A partition's batch is checked, stamped and written while the request is handled. With acks=1 the answer leaves at
//! once; with acks=all it waits until the write is as durable as the topic promises.
//! Source: Kafka `KafkaApis.handleProduceRequest`, `ReplicaManager.appendRecords`, `DelayedProduce`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_response::{NodeEndpoint, PartitionProduceResponse};
use ottla_protocol::produce_response::ProduceResponseEncoder;
use ottla_protocol::produce_view::{ProducePartition, ProduceTopic, ProduceView};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, TopicId};
use ottla_protocol::wire::DecodeError;

use super::Apis;
use super::delayed::Waiting;
use super::metadata::{self, LeaderEndpoint};
use super::verification::Verdict;
use crate::config::internal_topics;
use crate::request::response::{Answer, FrameWriter, ResponseSink};
use crate::request::{RequestOrigin, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fetch::TopicKey;
use crate::shard::rpc::produce::{AppendParams, PeerAppend, PeerBatch};
use append::{Refusal, append, refused};
use held::Writer;

mod append;
mod held;
mod validation;

pub(crate) use held::{HeldBatches, verified};
pub(crate) use validation::{ValidationQueue, start_validation, validated};

/// The client that may write to internal topics (`AdminUtils.ADMIN_CLIENT_ID`).
const ADMIN_CLIENT: &str = "__admin_client";
/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;

/// How much longer than its client wants a Produce waits for other shards, which keep the time themselves.
const PEER_ALLOWANCE: Duration = Duration::from_secs(5);

/// Maximum number of rejected records that a response lists, for all its partitions together.
const RECORD_ERRORS_MAX: usize = 10_000;

/// Minimum time that a Produce waits for a sync or for transaction verification. As in Kafka, the client's
/// timeout limits only the wait for followers: after a timeout the client would send a stored batch again.
const LOCAL_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A Produce that waits, or what another shard's Produce wants of this one.
pub(crate) struct Parked {
    asker: Asker,
    acks: i16,
    /// Ascending by `place`.
    outcomes: Vec<Outcome>,
    /// The indexes in `outcomes` of the partitions that were pending when the request was parked, sorted.
    by_partition: Vec<(PartitionId, usize)>,
    /// How many outcomes are not known yet.
    waiting: usize,
    /// When all outcomes that are still pending time out, not only those that wait for followers.
    final_deadline: Monotonic,
}

/// Who waits for the outcomes.
enum Asker {
    Client(RequestOrigin),
    Shard(ShardId, ParkedId),
}

/// What became of one partition's batch.
struct Outcome {
    /// Index of the outcome in the client's request.
    place: usize,
    topic: TopicKey,
    /// The partition, as far as its topic is known.
    id: PartitionId,
    response: PartitionProduceResponse,
    pending: Pending,
}

/// What an outcome waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    Nothing,
    /// The batch, which ends here, is not as durable as asked.
    Durability(Offset),
    /// The shard of the partition.
    Shard,
    /// The transaction's coordinator, before anything is written.
    Verification,
    /// A validation job, before anything is written.
    Validation,
}

/// Handles a request. Errors: its body cannot be read.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    frame: &[u8],
    body_start: usize,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Answer, DecodeError> {
    let version = origin.context.api_version;
    let request = ProduceView::new(frame, body_start, version)?;
    let has_right = request.transactional_id.is_some() || !has_transactional_batch(&request);
    let topics: Vec<Found> = request.topics().map(|topic| find_topic(apis.cx, &topic, version)).collect();
    let writer = match Writer::of(&request, version) {
        Ok(writer) => writer,
        Err(error) => return Ok(refuse_all(apis.cx, &origin, &request, &topics, error, sink)),
    };
    let mut outcomes = Vec::with_capacity(1);
    let mut elsewhere = BTreeMap::<ShardId, Vec<PeerBatch>>::new();
    let (mut held, mut queued) = (Vec::new(), Vec::new());
    let partitions = named_once(&request, &topics);
    let mut params = AppendParams {
        connection: origin.request.connection,
        version,
        acks: request.acks,
        record_errors_max: RECORD_ERRORS_MAX.div_ceil(partitions.len().max(1)),
        inline_work_left: validation::INLINE_WORK_MAX,
    };
    for (place, (topic, partition)) in partitions.into_iter().enumerate() {
        let found = &topics[topic];
        let topic_id = found.topic.as_ref().map_or(TopicId::ZERO, |(id, _)| *id);
        let id = PartitionId { topic_id, partition: partition.index };
        let records = partition.records.unwrap_or_default();
        let allowed = match has_right {
            true => may_append(apis.cx, apis.replicas, &origin, &request, found, id),
            false => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        };
        let (response, pending) = match allowed {
            Err(error) => (Refusal::Code(error).response(apis.cx, apis.replicas, id), Pending::Nothing),
            Ok(()) if !apis.cx.is_owner(id) => {
                let records = Bytes::copy_from_slice(records);
                elsewhere.entry(apis.cx.owner(id)).or_default().push(PeerBatch { place, id, records });
                (PartitionProduceResponse::default(), Pending::Shard)
            }
            Ok(()) if writer.as_ref().is_some_and(|writer| writer.must_hold(apis, id, records)) => {
                held.push(PeerBatch { place, id, records: Bytes::copy_from_slice(records) });
                (PartitionProduceResponse::default(), Pending::Verification)
            }
            Ok(()) => append(apis, id, &mut params, records, Verdict::Unchecked, None, now),
        };
        if pending == Pending::Validation {
            queued.push((
                PeerBatch { place, id, records: Bytes::copy_from_slice(records) },
                Verdict::Unchecked,
            ));
        }
        outcomes.push(Outcome { place, topic: found.key.clone(), id, response, pending });
    }
    let waiting = outcomes.iter().filter(|outcome| outcome.pending != Pending::Nothing).count();
    if waiting == 0 {
        return Ok(answer(apis.cx, &origin, request.acks, &outcomes, sink));
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let allowance = if elsewhere.is_empty() { Duration::ZERO } else { PEER_ALLOWANCE };
    let acks = request.acks;
    let final_deadline = now.mono + timeout.max(LOCAL_TIMEOUT_MIN) + allowance;
    let parked = Parked {
        asker: Asker::Client(origin),
        acks,
        outcomes,
        by_partition: Vec::new(),
        waiting,
        final_deadline,
    };
    let waiter = park(apis, parked, now.mono + timeout);
    for (other, batches) in elsewhere {
        let transactional_id = writer.as_ref().map(|writer| Arc::clone(&writer.transactional_id));
        let append = PeerAppend { waiter, params, timeout, transactional_id, batches };
        apis.cx.rpc.send_to_shard(other, InterShardMessage::Append(append));
    }
    if let Some(writer) = &writer {
        writer.hold(apis, HeldBatches { waiter, params, batches: held }, now);
    }
    validation::enqueue(apis, waiter, params, queued, now);
    Ok(Answer::Later)
}

/// Answers a request of which nothing is appended.
fn refuse_all(
    cx: &ShardContext,
    origin: &RequestOrigin,
    request: &ProduceView<'_>,
    topics: &[Found],
    error: ErrorCode,
    sink: &mut ResponseSink,
) -> Answer {
    let partitions = named_once(request, topics).into_iter().enumerate();
    let outcomes = partitions.map(|(place, (topic, partition))| Outcome {
        place,
        topic: topics[topic].key.clone(),
        id: PartitionId { topic_id: TopicId::ZERO, partition: partition.index },
        response: refused(partition.index, error),
        pending: Pending::Nothing,
    });
    let outcomes: Vec<Outcome> = outcomes.collect();
    answer(cx, origin, request.acks, &outcomes, sink)
}

/// Answers a request whose outcomes are all known.
fn answer(
    cx: &ShardContext,
    origin: &RequestOrigin,
    acks: i16,
    outcomes: &[Outcome],
    sink: &mut ResponseSink,
) -> Answer {
    if acks == 0 {
        // There is no answer in which to say so: the client learns of an error by the closed connection.
        let is_failed = outcomes.iter().any(|outcome| outcome.response.error_code != 0);
        return if is_failed { Answer::Close } else { Answer::Nothing };
    }
    encode(cx, origin, outcomes, sink);
    Answer::Ready
}

/// Appends what another shard was asked to append to partitions of this one.
pub(crate) fn append_for_peer(apis: &mut Apis<'_>, from: ShardId, request: PeerAppend, now: Now) {
    let PeerAppend { waiter, mut params, timeout, transactional_id, batches } = request;
    let writer = transactional_id.and_then(|id| Writer::of_batches(id, &batches, params.version));
    let mut outcomes = Vec::with_capacity(batches.len());
    let (mut held, mut queued) = (Vec::new(), Vec::new());
    for batch in batches {
        let (place, id) = (batch.place, batch.id);
        let must_hold = writer.as_ref().is_some_and(|writer| writer.must_hold(apis, id, &batch.records));
        let (response, pending) = if must_hold {
            held.push(batch);
            (PartitionProduceResponse::default(), Pending::Verification)
        } else {
            let outcome = append(apis, id, &mut params, &batch.records, Verdict::Unchecked, None, now);
            queued.extend((outcome.1 == Pending::Validation).then_some((batch, Verdict::Unchecked)));
            outcome
        };
        outcomes.push(Outcome { place, topic: TopicKey::Id(id.topic_id), id, response, pending });
    }
    let waiting = outcomes.iter().filter(|outcome| outcome.pending != Pending::Nothing).count();
    let parked = Parked {
        asker: Asker::Shard(from, waiter),
        acks: params.acks,
        outcomes,
        by_partition: Vec::new(),
        waiting,
        final_deadline: now.mono + timeout.max(LOCAL_TIMEOUT_MIN),
    };
    if waiting == 0 {
        return respond(apis.cx, parked);
    }
    let timeout = if queued.is_empty() { timeout } else { timeout.max(PEER_ALLOWANCE) };
    let waiter = park(apis, parked, now.mono + timeout);
    if let Some(writer) = writer {
        writer.hold(apis, HeldBatches { waiter, params, batches: held }, now);
    }
    validation::enqueue(apis, waiter, params, queued, now);
}

/// Another shard has appended, or refused, its part of a request.
pub(crate) fn appended(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    results: Vec<(usize, PartitionProduceResponse)>,
) {
    let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    for (place, response) in results {
        let outcome = &mut parked.outcomes[place];
        debug_assert_eq!(outcome.pending, Pending::Shard, "a part is answered once");
        outcome.response = response;
        outcome.pending = Pending::Nothing;
        parked.waiting -= 1;
    }
    respond_if_done(apis, waiter);
}

/// Stores the result of appending a batch that was held or queued, unless the request has timed out meanwhile.
fn update_outcome(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    place: usize,
    (response, pending): (PartitionProduceResponse, Pending),
) {
    let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Ok(index) = parked.outcomes.binary_search_by_key(&place, |outcome| outcome.place) else { return };
    let outcome = &mut parked.outcomes[index];
    debug_assert!(matches!(outcome.pending, Pending::Verification | Pending::Validation), "appended twice");
    (outcome.response, outcome.pending) = (response, pending);
    match (pending, apis.replicas.partition_mut(outcome.id)) {
        (Pending::Durability(end), Some(partition)) => partition.await_durability(end, waiter),
        _ => parked.waiting -= 1,
    }
}

/// Whether any batch says that it belongs to a transaction.
fn has_transactional_batch(request: &ProduceView<'_>) -> bool {
    let mut batches =
        request.topics().flat_map(|topic| topic.partitions()).filter_map(|partition| partition.records);
    batches
        .any(|records| BatchHeader::parse(records).is_ok_and(|header| header.attributes.is_transactional()))
}

/// The partitions of a request with the index of their topic, each once: of those named twice the first has the place
/// and the last the records, as in Kafka.
fn named_once<'a>(request: &ProduceView<'a>, topics: &[Found]) -> Vec<(usize, ProducePartition<'a>)> {
    let mut all =
        request.topics().enumerate().flat_map(|(at, topic)| topic.partitions().map(move |p| (at, p)));
    if let (Some(only), None) = (all.next(), all.next()) {
        return vec![only];
    }
    let mut partitions: Vec<(usize, ProducePartition<'a>)> = Vec::with_capacity(1);
    let mut places = BTreeMap::new();
    for (at, topic) in request.topics().enumerate() {
        let topic_id = topics[at].topic.as_ref().map(|(id, _)| *id);
        for partition in topic.partitions() {
            // Topics that do not exist append nothing, however often they are named.
            let id = topic_id.map(|topic_id| PartitionId { topic_id, partition: partition.index });
            if let Ok(Some(first)) = id.map(|id| places.insert(id, partitions.len())) {
                places.insert(
                    PartitionId { topic_id: topic_id.unwrap_or_default(), partition: partition.index },
                    first,
                );
                partitions[first].1 = partition;
            } else {
                partitions.push((at, partition));
            }
        }
    }
    partitions
}

/// A topic of the request, and what it is here.
struct Found {
    key: TopicKey,
    topic: Result<(TopicId, Arc<str>), ErrorCode>,
}

fn find_topic(cx: &ShardContext, topic: &ProduceTopic<'_>, version: i16) -> Found {
    let topics = &cx.image.topics;
    if version >= TOPIC_IDS_FROM {
        let id = TopicId(topic.topic_id);
        let found = topics.by_id(id).map(|topic| (topic.id, Arc::clone(&topic.name)));
        return Found { key: TopicKey::Id(id), topic: found.ok_or(ErrorCode::UNKNOWN_TOPIC_ID) };
    }
    match topics.by_name(&topic.name) {
        Some(found) => {
            let name = Arc::clone(&found.name);
            Found { key: TopicKey::Name(Arc::clone(&name)), topic: Ok((found.id, name)) }
        }
        None => Found {
            key: TopicKey::Name(Arc::from(&*topic.name)),
            topic: Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        },
    }
}

fn may_append(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    origin: &RequestOrigin,
    request: &ProduceView<'_>,
    found: &Found,
    id: PartitionId,
) -> Result<(), ErrorCode> {
    let (_, name) = found.topic.as_ref().map_err(|error| *error)?;
    if !replicas.partition(id).is_some() && cx.image.topics.partition(id).is_none() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    if !matches!(request.acks, -1..=1) {
        return Err(ErrorCode::INVALID_REQUIRED_ACKS);
    }
    if internal_topics::is_internal(name) && origin.context.client_id.as_deref() != Some(ADMIN_CLIENT) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    Ok(())
}

fn park(apis: &mut Apis<'_>, mut parked: Parked, deadline: Monotonic) -> ParkedId {
    let pending =
        parked.outcomes.iter().enumerate().filter(|(_, outcome)| outcome.pending != Pending::Nothing);
    parked.by_partition = pending.map(|(index, outcome)| (outcome.id, index)).collect();
    parked.by_partition.sort_unstable();
    let needs = parked.outcomes.iter().filter_map(|outcome| match outcome.pending {
        Pending::Durability(end) => Some((outcome.id, end)),
        Pending::Nothing | Pending::Shard | Pending::Verification | Pending::Validation => None,
    });
    let needs: Vec<_> = needs.collect();
    let connection = match &parked.asker {
        Asker::Client(origin) => Some(origin.request.connection),
        Asker::Shard(..) => None,
    };
    let waiter = apis.state.purgatory.park(Waiting::Produce(Box::new(parked)), deadline, connection);
    for (id, needed) in needs {
        match apis.replicas.partition_mut(id) {
            Some(partition) if partition.is_online() => partition.await_durability(needed, waiter),
            // Another partition of the request has taken its directory along.
            _ => fail(apis, waiter, id, ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }
    waiter
}

/// The sync that `flush.messages` required for the records below `end` has finished. An acks=all request goes on
/// waiting for the replicas.
pub(crate) fn flushed(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId, end: Offset) {
    let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    match apis.replicas.partition_mut(id) {
        Some(partition) if parked.acks == -1 => partition.await_ack(end, waiter),
        _ => advance(apis, waiter, id),
    }
}

/// One of the partitions that a request waits for is durable: answers if it was the last.
pub(crate) fn advance(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId) {
    settle(apis, waiter, id, None);
}

/// One of the partitions that a request waits for is gone, or led elsewhere.
pub(crate) fn fail(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId, error: ErrorCode) {
    settle(apis, waiter, id, Some(error));
}

fn settle(apis: &mut Apis<'_>, waiter: ParkedId, id: PartitionId, error: Option<ErrorCode>) {
    // It says who leads now, if somebody else does.
    let refused = error.map(|error| Refusal::Code(error).response(apis.cx, apis.replicas, id));
    let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Ok(found) = parked.by_partition.binary_search_by_key(&id, |(id, _)| *id) else { return };
    let outcome = &mut parked.outcomes[parked.by_partition[found].1];
    if !matches!(outcome.pending, Pending::Durability(_)) {
        return;
    }
    outcome.pending = Pending::Nothing;
    if let Some(refused) = refused {
        outcome.response = refused;
    }
    parked.waiting -= 1;
    respond_if_done(apis, waiter);
}

fn respond_if_done(apis: &mut Apis<'_>, waiter: ParkedId) {
    if let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter)
        && parked.waiting == 0
        && let Some(Waiting::Produce(parked)) = apis.state.purgatory.take(waiter)
    {
        respond(apis.cx, *parked);
    }
}

/// Handles the client's timeout of a parked Produce: partitions that wait for followers time out, the others
/// keep waiting. Returns `false` if `waiter` is not a Produce, or if it must [`expire`] as a whole.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    let Some(Waiting::Produce(parked)) = apis.state.purgatory.get_mut(waiter) else { return false };
    let final_deadline = parked.final_deadline;
    if is_stopping || final_deadline <= now.mono {
        return false;
    }
    for outcome in &mut parked.outcomes {
        if let Pending::Durability(end) = outcome.pending
            && apis.replicas.partition(outcome.id).is_some_and(|it| it.high_watermark < end)
            && apis.cx.image.topics.partition(outcome.id).is_some_and(|it| it.isr.len() > 1)
        {
            outcome.fail(ErrorCode::REQUEST_TIMED_OUT);
            outcome.pending = Pending::Nothing;
            parked.waiting -= 1;
        }
    }
    apis.state.purgatory.set_deadline(waiter, final_deadline);
    respond_if_done(apis, waiter);
    true
}

/// The time of a waiting request is up: what is not durable yet has timed out. It stays in the log.
pub(crate) fn expire(cx: &mut ShardContext, mut parked: Parked) {
    for outcome in parked.outcomes.iter_mut().filter(|outcome| outcome.pending != Pending::Nothing) {
        outcome.fail(ErrorCode::REQUEST_TIMED_OUT);
    }
    respond(cx, parked);
}

fn respond(cx: &mut ShardContext, parked: Parked) {
    match parked.asker {
        Asker::Client(origin) => {
            let mut sink = ResponseSink::default();
            match answer(cx, &origin, parked.acks, &parked.outcomes, &mut sink) {
                Answer::Close => cx.rpc.close(origin.request.connection),
                // Nothing to say is a response, too: the connection's next one can leave.
                Answer::Ready | Answer::Nothing | Answer::Later => cx.respond(origin.request, sink),
            }
        }
        Asker::Shard(other, waiter) => {
            let results = parked.outcomes.into_iter().map(|outcome| (outcome.place, outcome.response));
            cx.rpc.send_to_shard(other, InterShardMessage::Appended { waiter, results: results.collect() });
        }
    }
}

impl Outcome {
    fn fail(&mut self, error: ErrorCode) {
        self.response = refused(self.id.partition, error);
    }
}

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
    let leaders = outcomes.iter().map(|outcome| outcome.response.current_leader.leader_id);
    let leaders: BTreeSet<i32> = leaders.filter(|id| *id >= 0).collect();
    let endpoints = metadata::leader_endpoints(&cx.image, &context.listener, &leaders);
    let endpoints: Vec<NodeEndpoint> = endpoints
        .map(|LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack })
        .collect();
    encoder.finish(0, &endpoints);
    frame.end();
}
