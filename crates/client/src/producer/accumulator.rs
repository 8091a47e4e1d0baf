//! The record accumulator: one queue of batches per partition, shared by the application and the sender task.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use ottla_protocol::record::records::RecordHeader;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicPartition;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::batch::ProducerIdentity;
use super::delivery::{Delivery, ProduceError, RecordMetadata};
use super::queue::{Appended, BatchId, Finished, Limits, PartitionQueue};
use crate::cluster::Topic;
use crate::partitioner::{StickyPartitioner, partition_for_key};
use crate::random::Random;
use crate::record::Record;

/// Per-record state that is kept until the record is delivered or fails.
#[derive(Debug)]
pub(super) struct PendingRecord {
    pub(super) sender: oneshot::Sender<Result<RecordMetadata, ProduceError>>,
    pub(super) timestamp: Timestamp,
    /// The record's buffer memory, released when this is dropped.
    _permit: OwnedSemaphorePermit,
}

pub(super) type Queue = PartitionQueue<PendingRecord, ProduceError>;

#[derive(Debug)]
pub(super) struct Accumulator {
    limits: Limits,
    state: Mutex<State>,
}

/// The accumulator's mutable state. Its lock is never held across an await.
#[derive(Debug, Default)]
pub(super) struct State {
    /// One queue per partition ever written to. Empty queues are kept, because they hold the sequence number.
    pub(super) queues: BTreeMap<TopicPartition, Queue>,
    /// The partitions whose queue is not empty.
    pub(super) active: BTreeSet<TopicPartition>,
    topics: HashMap<Arc<str>, TopicState>,
    next_batch_id: BatchId,
    /// Number of flushes in progress plus callers waiting for memory. While it is nonzero, batches do not
    /// linger.
    flush_count: usize,
    pub(super) is_closed: bool,
    /// Set after a failure that no retry resolves, such as a rejected login or a refused producer id. Every
    /// later append fails with it.
    pub(super) fatal: Option<ProduceError>,
    /// The id and epoch of a transactional producer. Other producers request an id on demand.
    identity: Option<ProducerIdentity>,
}

#[derive(Debug)]
struct TopicState {
    /// The metadata from which `available` was computed.
    metadata: Arc<Topic>,
    /// Partitions that have a leader, ascending.
    available: Vec<i32>,
    sticky: StickyPartitioner,
}

/// The arguments of [`Accumulator::append`].
pub(super) struct AppendArgs<'a> {
    pub(super) record: Record,
    /// Upper bound of the record's encoded size, in bytes.
    pub(super) size: usize,
    pub(super) topic: &'a Arc<Topic>,
    /// The buffer memory that is reserved for the record.
    pub(super) permit: OwnedSemaphorePermit,
}

impl Accumulator {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, state: Mutex::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Chooses the record's partition, and appends the record to that partition's open batch.
    pub(super) fn append(&self, args: AppendArgs<'_>) -> Result<(Delivery, Appended), ProduceError> {
        let AppendArgs { record, size, topic, permit } = args;
        let timestamp = record.timestamp.unwrap_or_else(wall_clock);
        let (sender, delivery) = Delivery::new();

        let mut state = self.lock();
        if state.is_closed {
            return Err(ProduceError::Closed);
        }
        if let Some(error) = &state.fatal {
            return Err(error.clone());
        }

        let partition = state.choose_partition(&record, size, topic, self.limits.batch_size)?;
        let key = TopicPartition { topic: Arc::clone(&topic.name), partition };
        let state = &mut *state;

        // The id is used only if the record starts a new batch. Ids need not be consecutive.
        let id = state.new_batch_id();
        let queue = match state.queues.get_mut(&key) {
            Some(queue) => queue,
            None => {
                let queue = state.queues.entry(key.clone()).or_insert_with(|| Queue::new(self.limits));
                if let Some(identity) = state.identity {
                    queue.set_identity(identity);
                }
                queue
            }
        };

        let pending_record = PendingRecord { sender, timestamp, _permit: permit };
        let appended = queue.append(pending_record, size, id, Instant::now(), |builder| {
            let headers: Vec<RecordHeader<'_>> = record
                .headers
                .iter()
                .map(|header| RecordHeader { key: header.name.as_bytes(), value: header.value.as_deref() })
                .collect();
            builder.append(timestamp, record.key.as_deref(), record.value.as_deref(), &headers).is_ok()
        });

        if appended == Appended::Invalid {
            return Err(ProduceError::InvalidTimestamp(timestamp));
        }
        if appended == Appended::InNewBatch {
            state.active.insert(key);
        }
        Ok((delivery, appended))
    }

    /// Disables lingering until the guard is dropped. Returns the batch id to pass to [`Self::is_finished`].
    pub(super) fn begin_flush(&self) -> (BatchId, FlushGuard<'_>) {
        let guard = self.flush_guard();
        (self.lock().new_batch_id(), guard)
    }

    /// Returns `true` if every batch that is older than `up_to`, an id from [`Self::begin_flush`], has
    /// finished.
    pub(super) fn is_finished(&self, up_to: BatchId) -> bool {
        let state = self.lock();
        state.active.iter().all(|key| {
            state.queues.get(key).is_none_or(|queue| queue.oldest().is_none_or(|oldest| oldest > up_to))
        })
    }

    /// Disables lingering until the returned guard is dropped.
    pub(super) fn flush_guard(&self) -> FlushGuard<'_> {
        self.lock().flush_count += 1;
        FlushGuard(self)
    }

    /// Fails every record that is not in flight.
    pub(super) fn fail_all(&self, error: &ProduceError) -> Vec<Finished<PendingRecord, ProduceError>> {
        let mut state = self.lock();
        let mut finished = Vec::new();
        let now = Instant::now();
        for queue in state.queues.values_mut() {
            queue.fail_all(error, now, &mut finished);
        }

        let state = &mut *state;
        let queues = &state.queues;
        state.active.retain(|key| queues.get(key).is_some_and(|queue| !queue.is_empty()));
        finished
    }

    /// Sets the id and epoch for the next transaction. All queues must be empty.
    pub(super) fn restart(&self, identity: ProducerIdentity) {
        let mut state = self.lock();
        state.identity = Some(identity);
        for queue in state.queues.values_mut() {
            queue.restart(identity);
        }
    }

    pub(super) fn close(&self) {
        self.lock().is_closed = true;
    }
}

/// A guard that disables lingering while a caller flushes or waits for buffer memory.
pub(super) struct FlushGuard<'a>(&'a Accumulator);

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().flush_count -= 1;
    }
}

impl Appended {
    /// Returns `true` if the sender has new work: a full batch to send, or a linger timer to start.
    pub(super) fn wakes_sender(self) -> bool {
        matches!(self, Self::InNewBatch | Self::Full)
    }
}

impl State {
    pub(super) fn new_batch_id(&mut self) -> BatchId {
        self.next_batch_id += 1;
        self.next_batch_id
    }

    /// Returns `true` if open batches must be sent without lingering.
    pub(super) fn is_flushing(&self) -> bool {
        self.flush_count > 0 || self.is_closed
    }

    /// Returns the record's own partition, or else that of its key's hash, or else the topic's sticky
    /// partition.
    fn choose_partition(
        &mut self,
        record: &Record,
        size: usize,
        topic: &Arc<Topic>,
        batch_size: usize,
    ) -> Result<i32, ProduceError> {
        let count = topic.partition_count();
        if let Some(partition) = record.partition {
            if (0..count).contains(&partition) {
                return Ok(partition);
            }
            return Err(ProduceError::UnknownPartition { topic: topic.name.to_string(), partition, count });
        }

        if count == 0 {
            return Err(ProduceError::NoLeader(topic.name.to_string()));
        }

        if let Some(key) = &record.key {
            return Ok(partition_for_key(key, count));
        }

        // The list of available partitions is computed again only for new metadata, not for each record.
        let state = self.topics.entry(Arc::clone(&topic.name)).or_insert_with(|| TopicState {
            available: available(topic),
            metadata: Arc::clone(topic),
            sticky: StickyPartitioner::new(batch_size, Random::from_entropy()),
        });
        if !Arc::ptr_eq(&state.metadata, topic) {
            state.available = available(topic);
            state.metadata = Arc::clone(topic);
        }

        // If no partition has a leader, pick any: it may get one before the delivery timeout.
        let all_partitions = || (0..count).collect::<Vec<_>>();
        let chosen = match state.available.as_slice() {
            [] => state.sticky.next(&all_partitions(), size),
            available => state.sticky.next(available, size),
        };
        chosen.ok_or_else(|| ProduceError::NoLeader(topic.name.to_string()))
    }
}

fn available(topic: &Topic) -> Vec<i32> {
    topic
        .partitions
        .iter()
        .filter(|partition| partition.leader.is_some())
        .map(|partition| partition.index)
        .collect()
}

fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
