//! Producer options and their builder.

use std::time::Duration;

use ottla_protocol::record::Compression;

use super::Producer;
use super::batch::Codec;
use super::queue::Limits;
use super::transaction::{TransactionError, TransactionalProducer};
use crate::client::Client;

/// The acknowledgement required for a record to count as delivered (`acks`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// None: the record only has to be written to the socket. The broker sends no response, so its errors are
    /// neither reported nor retried.
    None,
    /// The leader has appended the record.
    Leader,
    /// All in-sync replicas have the record.
    #[default]
    All,
}

impl Acks {
    pub(super) fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Options of a [`Producer`]. The defaults match Kafka's Java producer unless stated otherwise.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The required acknowledgement (`acks`, all).
    pub acks: Acks,
    /// Whether to prevent retries from duplicating or reordering records (`enable.idempotence`, yes). Applies
    /// only with `Acks::All`.
    pub is_idempotent: bool,
    /// The compression codec (`compression.type`, none).
    pub compression: Compression,
    /// The compression level (`None`: the codec's default).
    pub compression_level: Option<i32>,
    /// Size at which a batch is sent without lingering, in bytes before compression (`batch.size`). The
    /// default is 64 KiB instead of Kafka's 16 KiB, which reduces the broker's CPU time per byte to a third.
    pub batch_size: usize,
    /// `true` if a batch that is too large for its topic is split and sent again. Otherwise the records of a
    /// batch always succeed or fail together.
    pub splits_batches: bool,
    /// Maximum time that a batch waits for more records (`linger.ms`, 5 ms).
    pub linger: Duration,
    /// Maximum bytes of undelivered records (`buffer.memory`, 32 MiB). At this limit, [`Producer::send`]
    /// waits.
    pub buffer_memory: usize,
    /// Maximum time that [`Producer::send`] waits for buffer memory (`max.block.ms`, 60 s).
    pub max_block: Duration,
    /// Maximum request size in bytes, which also limits the record size (`max.request.size`, 1 MiB).
    pub request_size_max: usize,
    /// Maximum number of in-flight requests per broker (`max.in.flight.requests.per.connection`, 5).
    pub in_flight_max: usize,
    /// Timeout of a Produce request, which also limits the broker's wait for replicas (`request.timeout.ms`,
    /// 30 s).
    pub request_timeout: Duration,
    /// Time from [`Producer::send`] until an undelivered record fails (`delivery.timeout.ms`, 2 min).
    pub delivery_timeout: Duration,
    /// Age at which metadata is refreshed even without errors (`metadata.max.age.ms`, 5 min).
    pub metadata_age_max: Duration,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            is_idempotent: true,
            compression: Compression::None,
            compression_level: None,
            batch_size: 64 << 10,
            splits_batches: true,
            linger: Duration::from_millis(5),
            buffer_memory: 32 << 20,
            max_block: Duration::from_secs(60),
            request_size_max: 1 << 20,
            in_flight_max: 5,
            request_timeout: Duration::from_secs(30),
            delivery_timeout: Duration::from_secs(120),
            metadata_age_max: Duration::from_secs(300),
        }
    }
}

impl ProducerOptions {
    /// Number of batches per producer that a broker retains for duplicate detection. Source: Kafka
    /// `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`.
    const BATCHES_RETAINED: usize = 5;

    pub(super) fn is_idempotent(&self) -> bool {
        self.is_idempotent && self.acks == Acks::All
    }

    pub(super) fn limits(&self) -> Limits {
        let in_flight_max = self.in_flight_max.max(1);
        Limits {
            batch_size: self.batch_size.min(self.request_size_max).max(1),
            splits_batches: self.splits_batches,
            linger: self.linger,
            in_flight_max: if self.is_idempotent() {
                in_flight_max.min(Self::BATCHES_RETAINED)
            } else {
                in_flight_max
            },
            delivery_timeout: self.delivery_timeout,
            is_idempotent: self.is_idempotent(),
            is_transactional: false,
            codec: Codec { compression: self.compression, level: self.compression_level },
        }
    }
}

/// A builder that configures and starts a [`Producer`].
///
/// ```no_run
/// # async fn example(client: ottla_client::Client) {
/// use std::time::Duration;
/// use ottla_client::{Compression, Producer};
///
/// let producer = Producer::builder(&client)
///     .compression(Compression::Zstd)
///     .linger(Duration::from_millis(20))
///     .batch_size(256 << 10)
///     .start();
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `start`"]
pub struct ProducerBuilder {
    client: Client,
    options: ProducerOptions,
}

impl ProducerBuilder {
    pub(super) fn new(client: Client) -> Self {
        Self { client, options: ProducerOptions::default() }
    }

    /// Replaces all options.
    pub fn options(mut self, options: ProducerOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the required acknowledgement.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.options.acks = acks;
        self
    }

    /// Disables idempotence, for brokers that do not provide producer ids. Retries may then duplicate or
    /// reorder records.
    pub fn not_idempotent(mut self) -> Self {
        self.options.is_idempotent = false;
        self
    }

    /// Sets the compression codec.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.options.compression = compression;
        self
    }

    /// Sets the compression level.
    pub fn compression_level(mut self, level: i32) -> Self {
        self.options.compression_level = Some(level);
        self
    }

    /// Sets the size at which a batch is sent without lingering, in bytes before compression.
    pub fn batch_size(mut self, bytes: usize) -> Self {
        self.options.batch_size = bytes;
        self
    }

    /// Sets the maximum time that a batch waits for more records.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.options.linger = linger;
        self
    }

    /// Sets the maximum bytes of undelivered records.
    pub fn buffer_memory(mut self, bytes: usize) -> Self {
        self.options.buffer_memory = bytes;
        self
    }

    /// Sets the maximum request size in bytes, which also limits the record size.
    pub fn request_size_max(mut self, bytes: usize) -> Self {
        self.options.request_size_max = bytes;
        self
    }

    /// Sets the maximum number of in-flight requests per broker.
    pub fn in_flight_max(mut self, count: usize) -> Self {
        self.options.in_flight_max = count;
        self
    }

    /// Sets the time after which an undelivered record fails.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.options.delivery_timeout = timeout;
        self
    }

    /// Starts the producer. Must be called inside a tokio runtime.
    #[must_use]
    pub fn start(self) -> Producer {
        Producer::start(self.client, self.options, None)
    }

    /// Starts a transactional producer with the given `transactional.id`. This fences any previous producer
    /// with that id and aborts its open transaction. `acks=all` and idempotence are enabled regardless of the
    /// options.
    ///
    /// `timeout` is the transaction timeout (`transaction.timeout.ms`, 1 min in Kafka's producer). Must be
    /// called inside a tokio runtime.
    /// Errors: the coordinator is unreachable, or rejects the id or the timeout.
    pub async fn start_transactional(
        mut self,
        transactional_id: impl Into<String>,
        timeout: Duration,
    ) -> Result<TransactionalProducer, TransactionError> {
        self.options.acks = Acks::All;
        self.options.is_idempotent = true;
        TransactionalProducer::start(self.client, self.options, transactional_id.into(), timeout).await
    }
}
