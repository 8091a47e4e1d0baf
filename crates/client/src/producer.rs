//! The producer, which batches records, sends them and reports the result of each.
//!
//! ```text
//!   send ──> accumulator (a queue per partition) ──> sender task ──> one request per broker
//!    │                                                   │           (one batch per partition)
//!    └── Delivery  <─────────── offset or error ─────────┘
//! ```

mod accumulator;
mod batch;
mod delivery;
mod options;
mod outcome;
mod queue;
mod request;
mod sender;
#[cfg(test)]
mod tests;
mod transaction;

use std::sync::{Arc, Mutex, PoisonError};

use ottla_protocol::record::Compression;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use self::accumulator::{Accumulator, AppendArgs};
pub use self::delivery::{Delivery, ProduceError, RecordMetadata};
pub use self::options::{Acks, ProducerBuilder, ProducerOptions};
use self::transaction::TransactionState;
pub use self::transaction::{GroupMetadata, Transaction, TransactionError, TransactionalProducer};
use crate::client::{AutoCreate, Client};
use crate::error::Error;
use crate::record::Record;
use crate::task::Task;

/// A Kafka producer. Cheap to clone; clones share all state.
///
/// It is idempotent by default: regardless of retries, a record reported as delivered is in the log exactly
/// once, and the records of a partition are in send order.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use ottla_client::{Client, Producer, Record};
///
/// let client = Client::connect("localhost:9092").await?;
/// let producer = Producer::builder(&client).start();
///
/// // `send` waits only for buffer space. The delivery resolves when the broker acknowledges the record.
/// let delivery = producer.send(Record::new("orders").key("customer-7").value("3 apples")).await?;
/// let metadata = delivery.await?;
/// println!("partition {} offset {:?}", metadata.partition, metadata.offset);
///
/// producer.close().await;
/// # Ok(()) }
/// ```
///
/// For high throughput, collect the deliveries and await them later, or drop them and call
/// [`Producer::flush`].
#[derive(Clone, Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    sender: Arc<Task<()>>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    options: ProducerOptions,
    accumulator: Accumulator,
    /// Free buffer memory, one permit per byte.
    memory: Arc<Semaphore>,
    /// Wakes the sender task.
    wake: Notify,
    /// Notified whenever batches finish.
    progress: Notify,
    /// Set if the producer is transactional.
    transactions: Option<TransactionState>,
    /// See [`Producer::last_error`].
    last_error: Mutex<Option<Error>>,
    /// See [`Transaction::compress_if_smaller`].
    optional_codec: Mutex<Option<Compression>>,
}

impl Shared {
    fn set_last_error(&self, error: Option<Error>) {
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }
}

impl Producer {
    /// Returns a builder for setting options.
    pub fn builder(client: &Client) -> ProducerBuilder {
        ProducerBuilder::new(client.clone())
    }

    fn start(client: Client, options: ProducerOptions, transactions: Option<TransactionState>) -> Self {
        let mut limits = options.limits();
        limits.is_transactional = transactions.is_some();
        let shared = Arc::new(Shared {
            accumulator: Accumulator::new(limits),
            memory: Arc::new(Semaphore::new(options.buffer_memory)),
            wake: Notify::new(),
            progress: Notify::new(),
            client,
            options,
            transactions,
            last_error: Mutex::default(),
            optional_codec: Mutex::default(),
        });

        let sender = Arc::new(Task::spawn(sender::run(Arc::clone(&shared))));
        Self { shared, sender }
    }

    /// Appends `record` to a batch and returns its [`Delivery`]. Waits for buffer space, and for the topic's
    /// metadata if it is not cached.
    ///
    /// Records of one partition are sent in the order in which these calls return.
    /// Errors: the topic or partition does not exist, the record is too large, or the buffer stayed full.
    pub async fn send(&self, record: Record) -> Result<Delivery, ProduceError> {
        let size = record.size_max();
        let options = &self.shared.options;
        let size_max = options.request_size_max.min(options.buffer_memory);
        if size > size_max {
            return Err(ProduceError::TooLarge { size, size_max });
        }

        let topic = self
            .shared
            .client
            .find_topic(&record.topic, AutoCreate::Allowed)
            .await
            .map_err(|error| ProduceError::Metadata(Box::new(error)))?;

        let permit = self.reserve(size).await?;
        let (delivery, appended) =
            self.shared.accumulator.append(AppendArgs { record, size, topic: &topic, permit })?;

        if appended.wakes_sender() {
            self.shared.wake.notify_one();
        }
        Ok(delivery)
    }

    /// Sends all buffered records and waits until every record sent so far is delivered or has failed.
    /// This is cancel safe.
    pub async fn flush(&self) {
        let (up_to, _flush_guard) = self.shared.accumulator.begin_flush();
        self.shared.wake.notify_one();

        loop {
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            // Register before the check, so that no notification is missed.
            progress.as_mut().enable();
            if self.shared.accumulator.is_finished(up_to) {
                break;
            }
            progress.await;
        }
    }

    /// Returns the latest error that a broker returned to this producer, unless a batch was delivered since.
    /// It shows why records are being retried.
    #[must_use]
    pub fn last_error(&self) -> Option<Error> {
        self.shared.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Fails every record that is not in flight with [`ProduceError::Aborted`].
    fn abort_unsent(&self) {
        let finished = self.shared.accumulator.fail_all(&ProduceError::Aborted);
        sender::complete_deliveries(finished, None, &self.shared);
    }

    /// Flushes and stops the sender task. Later sends through clones fail with [`ProduceError::Closed`].
    pub async fn close(&self) {
        self.shared.accumulator.close();
        self.shared.wake.notify_one();
        self.sender.join().await;
    }

    /// Reserves `size` bytes of buffer memory. Errors: they do not become free within `max_block`.
    async fn reserve(&self, size: usize) -> Result<tokio::sync::OwnedSemaphorePermit, ProduceError> {
        let memory = Arc::clone(&self.shared.memory);
        let permits =
            u32::try_from(size).map_err(|_| ProduceError::TooLarge { size, size_max: u32::MAX as usize })?;
        if let Ok(permit) = Arc::clone(&memory).try_acquire_many_owned(permits) {
            return Ok(permit);
        }

        // Send open batches without lingering, because only finished batches free memory.
        let _flush_guard = self.shared.accumulator.flush_guard();
        self.shared.wake.notify_one();

        let wait = self.shared.options.max_block;
        let permit = timeout(wait, memory.acquire_many_owned(permits)).await;
        permit.map_err(|_| ProduceError::BufferFull { after: wait })?.map_err(|_| ProduceError::Closed)
    }
}
