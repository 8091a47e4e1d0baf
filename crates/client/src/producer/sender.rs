//! The sender task, which drains ready batches, groups them by leader, sends them and handles the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error::Retry;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::produce_response::ProduceResponse;
use ottla_protocol::record::Compression;
use ottla_protocol::types::{BrokerId, ProducerEpoch, ProducerId, TopicId, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Shared;
use super::accumulator::{PendingRecord, State};
use super::batch::{ProducerIdentity, stamp};
use super::delivery::{ProduceError, RecordMetadata};
use super::options::Acks;
use super::outcome::SendOutcome;
use super::queue::{Attempt, Failure, Finished, Payload, ReadyBatch};
use super::request::{self, BatchAck, SentBatch};
use crate::backoff::Backoff;
use crate::client::{AutoCreate, Client};
use crate::connection::Connection;
use crate::error::{ApiError, Error, RequestError};

/// Maximum time that the sender sleeps.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// Batches of at least this size, in bytes, are compressed on the blocking pool so that they do not stall the
/// runtime.
const BLOCKING_COMPRESSION_SIZE: usize = 96 << 10;

/// Runs until the producer is closed and every record has a final result.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut sender = Sender {
        backoff: shared.client.backoff(),
        shared: Arc::clone(&shared),
        events: JoinSet::new(),
        brokers: BTreeMap::new(),
        identity: SingleFlight::default(),
        metadata: SingleFlight::default(),
        metadata_due: Instant::now() + shared.options.metadata_age_max,
        sent_at: BTreeMap::new(),
        sent_count: 0,
    };

    loop {
        let wake_at = sender.send_ready().await;
        if sender.is_done() {
            break;
        }

        tokio::select! {
            () = shared.wake.notified() => {}
            Some(event) = sender.events.join_next() => match event {
                Ok(event) => sender.handle(event),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            },
            () = tokio::time::sleep_until(wake_at) => {}
        }
    }

    shared.progress.notify_waiters();
}

struct Sender {
    shared: Arc<Shared>,
    backoff: Backoff,
    /// Background requests in flight. They are aborted when the sender is dropped.
    events: JoinSet<Event>,
    brokers: BTreeMap<BrokerId, BrokerState>,
    /// The InitProducerId request.
    identity: SingleFlight,
    /// The metadata refresh.
    metadata: SingleFlight,
    /// The time at which the metadata must be refreshed.
    metadata_due: Instant,
    /// The value of `sent_count` at the last batch of each partition.
    sent_at: BTreeMap<TopicPartition, u64>,
    /// Number of batches that were taken for requests.
    sent_count: u64,
}

/// The sender's state for one broker.
#[derive(Debug, Default)]
struct BrokerState {
    connection: Option<Arc<Connection>>,
    connecting: SingleFlight,
    /// Number of Produce requests that have no result yet.
    in_flight: usize,
}

/// The state of an on-demand operation that runs one at a time and backs off after a failure.
#[derive(Debug, Default)]
struct SingleFlight {
    is_in_progress: bool,
    not_before: Option<Instant>,
}

impl SingleFlight {
    /// Marks the operation as in progress and returns `true`, unless it is already in progress or backing
    /// off.
    fn begin(&mut self, now: Instant) -> bool {
        let may_begin = !self.is_in_progress && self.not_before.is_none_or(|at| now >= at);
        self.is_in_progress |= may_begin;
        may_begin
    }

    fn end(&mut self, not_before: Option<Instant>) {
        *self = Self { is_in_progress: false, not_before };
    }
}

/// The result of one of the sender's background tasks.
enum Event {
    Connected(BrokerId, Result<Arc<Connection>, Error>),
    /// The response is `None` with acks=0.
    Produced(BrokerId, Vec<SentBatch>, Result<Option<ProduceResponse>, RequestError>),
    ProducerIdReceived(Result<ProducerIdentity, Error>),
    Refreshed(Result<(), Error>),
}

/// The batches of one Produce request.
#[derive(Default)]
struct RequestBatches {
    batches: Vec<(TopicPartition, TopicId, ReadyBatch)>,
    /// Total size of the batches in bytes. A batch that was never sent counts without compression.
    size: usize,
}

impl Sender {
    fn is_done(&self) -> bool {
        let state = self.shared.accumulator.lock();
        state.is_closed && state.active.is_empty()
    }

    /// Sends all ready batches. Returns the time of the next timer.
    async fn send_ready(&mut self) -> Instant {
        loop {
            let now = Instant::now();
            let (requests, wake_at) = self.collect(now);
            if requests.is_empty() {
                return wake_at;
            }
            for (broker, drained) in requests {
                self.send(broker, drained).await;
            }
        }
    }

    /// Takes at most one batch from each partition whose leader can accept another request, and starts the
    /// requests for a producer id and for metadata if they are needed. Returns the batches by leader, and the
    /// time of the next timer.
    fn collect(&mut self, now: Instant) -> (BTreeMap<BrokerId, RequestBatches>, Instant) {
        let mut round = Round {
            now,
            wake_at: now + SLEEP_MAX,
            needs_metadata: now >= self.metadata_due,
            needs_identity: false,
            requests: BTreeMap::new(),
        };
        let shared = Arc::clone(&self.shared);
        let mut finished = Vec::new();
        let mut topics = BTreeSet::new();

        {
            let mut state = shared.accumulator.lock();

            // A request may have no room for all partitions, so those that have waited longest go first.
            let mut keys: Vec<TopicPartition> = state.active.iter().cloned().collect();
            keys.sort_by_cached_key(|key| self.sent_at.get(key).copied());
            for key in keys {
                self.visit(&key, &mut state, &mut round, &mut finished);
            }
            if round.needs_metadata {
                topics.extend(state.active.iter().map(|partition| partition.topic.clone()));
            }
        }

        complete_deliveries(finished, None, &shared);

        // A transactional producer gets its id from the transaction coordinator.
        let may_request_id = self.shared.transactions.is_none();
        if round.needs_identity && may_request_id && self.identity.begin(now) {
            let client = shared.client.clone();
            self.events.spawn(async move { Event::ProducerIdReceived(init_producer_id(&client).await) });
        }

        if round.needs_metadata && self.metadata.begin(now) {
            let client = shared.client.clone();
            // List the topics explicitly, because a lagging broker's response may have removed one from the
            // cache.
            self.events.spawn(async move {
                let topics: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
                Event::Refreshed(client.refresh(&topics, AutoCreate::Forbidden).await.map(|_| ()))
            });
        }

        let retries = [self.identity.not_before, self.metadata.not_before].into_iter().flatten();
        let wake_at = retries.chain([round.wake_at]).filter(|&at| at > now).min().unwrap_or(round.wake_at);
        (round.requests, wake_at)
    }

    /// Expires the old batches of the partition `key`, and adds its next ready batch to the request for its
    /// leader. Records in `round` what else the partition waits for.
    fn visit(
        &mut self,
        key: &TopicPartition,
        state: &mut State,
        round: &mut Round,
        finished: &mut Vec<Finished<PendingRecord, ProduceError>>,
    ) {
        let is_flushing = state.is_flushing();
        let Some(queue) = state.queues.get_mut(key) else { return };
        queue.expire(round.now, finished);
        if queue.is_empty() {
            state.active.remove(key);
            return;
        }

        round.needs_identity |= queue.needs_identity();
        let cluster = self.shared.client.cluster();
        let topic = cluster.topics.get(&*key.topic);
        let Some(leader) = cluster.leader(&key.topic, key.partition) else {
            round.needs_metadata = true;
            round.wake_by(queue.deadline(round.now));
            return;
        };

        // The limit is checked before the batch is added, so the last batch may take a request beyond it.
        let request_size = round.requests.get(&leader.id).map_or(0, |drained| drained.size);
        let has_capacity = request_size < self.shared.options.request_size_max;
        if has_capacity
            && self.can_send_to(leader.id, round)
            && let Some(ready) = queue.take(round.now, is_flushing, finished)
        {
            let drained = round.requests.entry(leader.id).or_default();
            drained.size += ready.payload.size();
            let topic_id = topic.map_or(TopicId::ZERO, |topic| topic.id);
            drained.batches.push((key.clone(), topic_id, ready));

            self.sent_count += 1;
            self.sent_at.insert(key.clone(), self.sent_count);
        }

        // The repair of the sequence in `take` may have failed the last batches.
        if queue.is_empty() {
            state.active.remove(key);
            return;
        }

        round.needs_identity |= queue.needs_identity();
        round.wake_by(queue.deadline(round.now));
    }

    /// Returns `true` if the connection to the broker is open and below its in-flight limit. Starts
    /// connecting if there is none.
    fn can_send_to(&mut self, id: BrokerId, round: &mut Round) -> bool {
        let broker = self.brokers.entry(id).or_default();
        match &broker.connection {
            Some(connection) if !connection.is_closed() => {
                broker.in_flight < self.shared.options.in_flight_max
            }
            _ => {
                broker.connection = None;
                if broker.connecting.begin(round.now) {
                    let client = self.shared.client.clone();
                    self.events.spawn(async move {
                        Event::Connected(id, client.unless_fenced(id, pin!(client.connection(id))).await)
                    });
                }
                round.wake_by(broker.connecting.not_before.filter(|&at| at > round.now));
                false
            }
        }
    }

    /// Sends one Produce request to the broker `id`. If it cannot be queued, its batches get that error at
    /// once.
    async fn send(&mut self, id: BrokerId, drained: RequestBatches) {
        let options = self.shared.options.clone();
        let optional_codec = *self.shared.optional_codec.lock().unwrap_or_else(PoisonError::into_inner);
        let mut batches = Vec::with_capacity(drained.batches.len());
        for (partition, topic_id, ready) in drained.batches {
            batches.push(prepare(partition, topic_id, ready, options.compression, optional_codec).await);
        }

        let broker = self.brokers.entry(id).or_default();
        let Some(connection) = broker.connection.clone() else {
            let closed = RequestError::Closed(crate::error::CloseReason::Local);
            return self.on_produce_result(batches, Err(closed));
        };

        broker.in_flight += 1;
        let (request, version_max) = request::encode(&batches, &options, self.shared.transactions.as_ref());
        let version = match connection.versions().pick_within::<ProduceRequest>(i16::MIN, version_max) {
            Ok(version) => version,
            Err(error) => {
                broker.in_flight -= 1;
                return self.on_produce_result(batches, Err(error));
            }
        };

        if options.acks == Acks::None {
            match connection.enqueue_one_way(&request, version, options.request_timeout).await {
                Ok(one_way) => {
                    let written = async move { one_way.written().await.map(|()| None) };
                    self.await_result(id, connection, batches, written);
                }
                Err(error) => {
                    broker.in_flight -= 1;
                    self.on_produce_result(batches, Err(error));
                }
            }
            return;
        }

        // Only the response is awaited in the background. The request is enqueued here, before the next one
        // to this broker is built, so that the sequences stay in order.
        match connection.enqueue(&request, version, options.request_timeout).await {
            Ok(in_flight) => {
                self.await_result(
                    id,
                    connection,
                    batches,
                    async move { in_flight.response().await.map(Some) },
                );
            }
            Err(error) => {
                broker.in_flight -= 1;
                self.on_produce_result(batches, Err(error));
            }
        }
    }

    /// Waits for the result of a request in the background. If the broker is fenced first, all requests on
    /// its connection fail, so that their batches go to the new leaders in order.
    fn await_result(
        &mut self,
        id: BrokerId,
        connection: Arc<Connection>,
        batches: Vec<SentBatch>,
        result: impl Future<Output = Result<Option<ProduceResponse>, RequestError>> + Send + 'static,
    ) {
        let client = self.shared.client.clone();
        self.events.spawn(async move {
            let result = client.unless_fenced(id, pin!(async { Ok(result.await) })).await;
            Event::Produced(id, batches, result.unwrap_or_else(|_| Err(connection.abort())))
        });
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Connected(id, result) => {
                let retry_at =
                    if result.is_err() { Some(Instant::now() + self.backoff.next_wait()) } else { None };
                if let Err(error) = &result {
                    tracing::debug!(%error, broker = id.0, "failed to connect to a broker");
                    self.metadata_due = Instant::now();
                }

                let broker = self.brokers.entry(id).or_default();
                broker.connecting.end(retry_at);
                match result {
                    Ok(connection) => broker.connection = Some(connection),
                    // The broker has rejected the credentials, which no retry changes.
                    Err(error @ Error::Connect(_)) if !error.is_retriable() => self.fail_permanently(error),
                    Err(_) => broker.connection = None,
                }
            }
            Event::Produced(id, batches, result) => {
                let broker = self.brokers.entry(id).or_default();
                broker.in_flight = broker.in_flight.saturating_sub(1);
                self.on_produce_result(batches, result);
            }
            Event::ProducerIdReceived(result) => self.on_producer_id(result),
            Event::Refreshed(result) => {
                let now = Instant::now();
                // Back off even after a successful refresh, because a partition may stay leaderless.
                self.metadata.end(Some(now + self.backoff.next_wait()));
                if result.is_ok() {
                    self.metadata_due = now + self.shared.options.metadata_age_max;
                }
            }
        }
    }

    fn on_producer_id(&mut self, result: Result<ProducerIdentity, Error>) {
        match result {
            Ok(identity) => {
                let mut state = self.shared.accumulator.lock();
                for queue in state.queues.values_mut().filter(|queue| queue.needs_identity()) {
                    queue.set_identity(identity);
                }
                self.identity.end(None);
            }
            Err(error) if error.is_transient() => {
                tracing::debug!(%error, "failed to get a producer id; retrying");
                self.shared.set_last_error(Some(error));
                self.identity.end(Some(Instant::now() + self.backoff.next_wait()));
            }
            Err(error) => {
                self.fail_permanently(error);
                self.identity.end(None);
            }
        }
    }

    /// Fails the queued records, and every record that is sent later.
    fn fail_permanently(&self, error: Error) {
        let mut state = self.shared.accumulator.lock();
        let fatal = ProduceError::Cluster(Box::new(error));

        let mut finished = Vec::new();
        for queue in state.queues.values_mut() {
            queue.fail_all(&fatal, Instant::now(), &mut finished);
        }

        state.fatal = Some(fatal);
        complete_deliveries(finished, None, &self.shared);
    }

    /// Passes the result of each batch to its queue, and completes the deliveries that have a final result.
    fn on_produce_result(
        &mut self,
        batches: Vec<SentBatch>,
        result: Result<Option<ProduceResponse>, RequestError>,
    ) {
        let has_response = result.is_ok();
        let batch_results = batch_results(result, &batches);
        let shared = Arc::clone(&self.shared);
        let backoff = self.backoff.next_wait();
        let mut state = shared.accumulator.lock();

        for (batch, batch_result) in batches.into_iter().zip(batch_results) {
            let partition = batch.partition.partition;

            // The queue ignores the error of a written batch, so `Closed` is only a placeholder.
            let (outcome, error, ack) = match batch_result {
                Ok(ack) => (SendOutcome::Written, ProduceError::Closed, Some((partition, ack))),
                Err((outcome, error)) => (outcome, error, None),
            };

            shared.set_last_error(match &error {
                ProduceError::Rejected(error) => Some(Error::api(batch.partition.to_string(), error.clone())),
                _ => None,
            });
            if ack.is_none() && needs_metadata(&error) {
                self.metadata_due = Instant::now();
            }

            // The queue needs a new id only if it splits the batch.
            let split_id = state.new_batch_id();
            let Some(queue) = state.queues.get_mut(&batch.partition) else { continue };
            let attempt = Attempt { id: batch.id, outcome, error, bytes: Vec::from(batch.bytes) };
            let mut finished = Vec::new();
            queue.complete(attempt, split_id, Instant::now(), backoff, &mut finished);
            if queue.is_empty() {
                state.active.remove(&batch.partition);
            }
            complete_deliveries(finished, ack.as_ref(), &shared);
        }

        if has_response {
            self.backoff = shared.client.backoff();
        }
    }
}

/// Converts a response or a request error into one result per batch.
fn batch_results(
    result: Result<Option<ProduceResponse>, RequestError>,
    batches: &[SentBatch],
) -> Vec<Result<BatchAck, (SendOutcome, ProduceError)>> {
    match result {
        Ok(Some(response)) => request::decode(response, batches)
            .into_iter()
            .map(|decoded| match decoded {
                Some(Ok(ack)) => Ok(ack),
                Some(Err(error)) => Err((SendOutcome::of(error.code), ProduceError::Rejected(error))),
                None => Err((SendOutcome::Unknown, ProduceError::Cluster(Box::new(Error::MissingResult)))),
            })
            .collect(),
        // With acks=0, a batch is delivered once it is written to the socket.
        Ok(None) => {
            batches.iter().map(|_| Ok(BatchAck { base_offset: None, log_append_time: None })).collect()
        }
        Err(error) => {
            let outcome = match error {
                RequestError::Closed(_) | RequestError::TimedOut { .. } => SendOutcome::Unknown,
                // The broker has processed the request, so the sequences of its batches may be in use.
                RequestError::Decode { .. } => SendOutcome::Failed,
                // The request was never sent.
                RequestError::UnsupportedVersion { .. } | RequestError::TooLarge { .. } => {
                    SendOutcome::Rejected
                }
            };
            batches.iter().map(|_| Err((outcome, ProduceError::Request(error.clone())))).collect()
        }
    }
}

/// The state of one pass over the queues.
struct Round {
    now: Instant,
    wake_at: Instant,
    needs_metadata: bool,
    needs_identity: bool,
    requests: BTreeMap<BrokerId, RequestBatches>,
}

impl Round {
    fn wake_by(&mut self, at: Option<Instant>) {
        self.wake_at = at.map_or(self.wake_at, |at| at.min(self.wake_at));
    }
}

/// Compresses a batch if necessary, and sets its producer id, epoch and sequence.
async fn prepare(
    partition: TopicPartition,
    topic_id: TopicId,
    ready: ReadyBatch,
    compression: Compression,
    optional_codec: Option<Compression>,
) -> SentBatch {
    let build = move |payload: Payload| match (payload, optional_codec) {
        (Payload::Builder(builder), Some(codec)) => builder.build_smallest(codec),
        (payload, _) => payload.into_bytes(),
    };

    let mut bytes = match ready.payload {
        Payload::Builder(builder)
            if optional_codec.unwrap_or(compression) != Compression::None
                && builder.uncompressed_size() >= BLOCKING_COMPRESSION_SIZE =>
        {
            // Compress on the blocking pool, so that the other tasks of this thread run in the meantime.
            match tokio::task::spawn_blocking(move || build(Payload::Builder(builder))).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down, which also cancels this task.
                Err(_) => Vec::new(),
            }
        }
        payload => build(payload),
    };

    stamp(&mut bytes, ready.identity, ready.base_sequence);
    SentBatch { partition, topic_id, id: ready.id, bytes: Bytes::from(bytes) }
}

/// Returns `true` if `error` may be caused by a leader change, which a metadata refresh would show.
fn needs_metadata(error: &ProduceError) -> bool {
    match error {
        ProduceError::Rejected(error) => error.code.retry() == Retry::AfterRefresh,
        ProduceError::Request(error) => error.is_retriable(),
        _ => false,
    }
}

/// Completes the deliveries of all records in `finished`. `ack` holds the partition index and the leader's
/// acknowledgement for the one batch among them that was written.
pub(super) fn complete_deliveries(
    finished: Vec<Finished<PendingRecord, ProduceError>>,
    ack: Option<&(i32, BatchAck)>,
    shared: &Shared,
) {
    if finished.is_empty() {
        return;
    }

    for batch in finished {
        let failure = batch.failure.map(|failure| match failure {
            Failure::Rejected(error) => error,
            Failure::Expired(last) => {
                ProduceError::Expired { after: shared.options.delivery_timeout, last: last.map(Box::new) }
            }
            Failure::OutcomeUnknown(last) => ProduceError::OutcomeUnknown { last: last.map(Box::new) },
        });

        // The failure is stored before any waiter is notified, so that a commit after a flush sees it.
        if let (Some(error), Some(transactions)) = (&failure, &shared.transactions) {
            transactions.fail(error);
        }

        for (pending_record, index) in batch.pending_records.into_iter().zip(0..) {
            let result = match (&failure, ack) {
                (Some(error), _) => Err(error.clone()),
                (None, Some((partition, ack))) => Ok(RecordMetadata {
                    partition: *partition,
                    offset: ack.base_offset.map(|base| base.plus(index)),
                    timestamp: ack.log_append_time.unwrap_or(pending_record.timestamp),
                }),
                (None, None) => Err(ProduceError::Closed),
            };
            // The receiver is gone if the application dropped the `Delivery`.
            let _ = pending_record.sender.send(result);
        }
    }
    shared.progress.notify_waiters();
}

/// Requests a producer id from any broker.
async fn init_producer_id(client: &Client) -> Result<ProducerIdentity, Error> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let response = client.send_to_any(&request).await?;
    let what = "get a producer id";
    ApiError::check(response.error_code, None).map_err(|error| Error::api(what, error))?;
    Ok(ProducerIdentity {
        id: ProducerId(response.producer_id),
        epoch: ProducerEpoch(response.producer_epoch),
        is_transactional: false,
    })
}
