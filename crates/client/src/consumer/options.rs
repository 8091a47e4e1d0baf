//! Consumer options and their builder.

use std::time::Duration;

use ottla_protocol::record::reader::RecordReader;

use super::Consumer;
use crate::admin::IsolationLevel;
use crate::client::Client;

/// The policy for a position that is out of range, or a missing committed offset (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// Resets to the log start offset.
    Earliest,
    /// Resets to the end of the log.
    #[default]
    Latest,
    /// Reports an error.
    Fail,
}

/// Options of a [`Consumer`]. The defaults match Kafka's Java consumer.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// Visibility of transactional records (`isolation.level`, `read_uncommitted`).
    pub isolation_level: IsolationLevel,
    /// The offset reset policy (`auto.offset.reset`, `latest`).
    pub offset_reset: OffsetReset,
    /// Maximum time that a broker waits to accumulate `fetch_bytes_min` (`fetch.max.wait.ms`, 500 ms).
    pub fetch_wait_max: Duration,
    /// Minimum number of bytes that a broker waits for before responding (`fetch.min.bytes`, 1).
    pub fetch_bytes_min: i32,
    /// Maximum bytes per response, unless the first batch is larger (`fetch.max.bytes`, 50 MiB).
    pub fetch_bytes_max: i32,
    /// Maximum bytes per partition in a response, unless its first batch is larger
    /// (`max.partition.fetch.bytes`, 1 MiB).
    pub fetch_partition_bytes_max: i32,
    /// Maximum buffered bytes per broker (16 MiB). At this limit, fetching from the broker pauses until
    /// records are consumed.
    pub buffer_bytes_max: usize,
    /// Maximum number of records per poll (`max.poll.records`, 500). The rest stay buffered.
    pub poll_records_max: usize,
    /// Whether the CRC of each batch is checked (`check.crcs`, yes).
    pub checks_crcs: bool,
    /// Whether to use incremental fetch sessions, in which a request lists only changed partitions (yes;
    /// KIP-227).
    pub uses_sessions: bool,
    /// The bound on the decompressed size of a batch (256 MiB), and the budget for its memory (unlimited).
    pub reader: RecordReader,
    /// Age at which metadata is refreshed even without errors (`metadata.max.age.ms`, 5 min).
    pub metadata_age_max: Duration,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation_level: IsolationLevel::ReadUncommitted,
            offset_reset: OffsetReset::Latest,
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_min: 1,
            fetch_bytes_max: 50 << 20,
            fetch_partition_bytes_max: 1 << 20,
            buffer_bytes_max: 16 << 20,
            poll_records_max: 500,
            checks_crcs: true,
            uses_sessions: true,
            reader: RecordReader::standalone(256 << 20),
            metadata_age_max: Duration::from_secs(300),
        }
    }
}

/// A builder that configures a [`Consumer`].
///
/// ```no_run
/// # async fn example(client: ottla_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use ottla_client::{Consumer, IsolationLevel, StartOffset};
///
/// let mut consumer = Consumer::builder(&client).isolation_level(IsolationLevel::ReadCommitted).build();
/// consumer.assign_topic("orders", StartOffset::Earliest).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `build`"]
pub struct ConsumerBuilder {
    client: Client,
    options: ConsumerOptions,
}

impl ConsumerBuilder {
    pub(super) fn new(client: Client) -> Self {
        Self { client, options: ConsumerOptions::default() }
    }

    /// Replaces all options.
    pub fn options(mut self, options: ConsumerOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the isolation level.
    pub fn isolation_level(mut self, isolation_level: IsolationLevel) -> Self {
        self.options.isolation_level = isolation_level;
        self
    }

    /// Sets the offset reset policy.
    pub fn offset_reset(mut self, offset_reset: OffsetReset) -> Self {
        self.options.offset_reset = offset_reset;
        self
    }

    /// Sets the maximum time that a broker waits to accumulate data.
    pub fn fetch_wait_max(mut self, wait: Duration) -> Self {
        self.options.fetch_wait_max = wait;
        self
    }

    /// Sets the maximum bytes per response.
    pub fn fetch_bytes_max(mut self, bytes: i32) -> Self {
        self.options.fetch_bytes_max = bytes;
        self
    }

    /// Sets the maximum bytes per partition in a response.
    pub fn fetch_partition_bytes_max(mut self, bytes: i32) -> Self {
        self.options.fetch_partition_bytes_max = bytes;
        self
    }

    /// Sets the maximum number of records per poll.
    pub fn poll_records_max(mut self, count: usize) -> Self {
        self.options.poll_records_max = count;
        self
    }

    /// Disables fetch sessions, so that every fetch lists every partition.
    pub fn without_sessions(mut self) -> Self {
        self.options.uses_sessions = false;
        self
    }

    /// Creates the consumer, with an empty assignment.
    #[must_use]
    pub fn build(self) -> Consumer {
        Consumer::new(&self.client, self.options)
    }
}
