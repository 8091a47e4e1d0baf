//! Share consumer options and their builder.

use std::time::Duration;

use ottla_protocol::record::reader::RecordReader;

use super::ShareConsumer;
use crate::client::Client;

/// Options of a [`ShareConsumer`]. The defaults match Kafka's Java share consumer. The start offset, the
/// isolation level, the lock duration and the delivery limit are group configs, which
/// [`Admin::alter_configs`](crate::Admin::alter_configs) sets.
#[derive(Clone, Debug)]
pub struct ShareConsumerOptions {
    /// Maximum number of records that a poll acquires and returns (`max.poll.records`, 500). At least 1.
    pub poll_records_max: usize,
    /// Maximum time that one round of fetches from all leaders waits for records (`fetch.max.wait.ms`,
    /// 500 ms).
    pub fetch_wait_max: Duration,
    /// Maximum bytes per response, unless the first batch is larger (`fetch.max.bytes`, 50 MiB).
    pub fetch_bytes_max: i32,
    /// Whether the CRC of each batch is checked (`check.crcs`, yes).
    pub checks_crcs: bool,
    /// The bound on the decompressed size of a batch (256 MiB), and the budget for its memory (unlimited).
    pub reader: RecordReader,
}

impl Default for ShareConsumerOptions {
    fn default() -> Self {
        Self {
            poll_records_max: 500,
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_max: 50 << 20,
            checks_crcs: true,
            reader: RecordReader::standalone(256 << 20),
        }
    }
}

/// A builder that configures a [`ShareConsumer`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `subscribe`"]
pub struct ShareConsumerBuilder {
    client: Client,
    group_id: String,
    options: ShareConsumerOptions,
}

impl ShareConsumerBuilder {
    pub(super) fn new(client: Client, group_id: String) -> Self {
        Self { client, group_id, options: ShareConsumerOptions::default() }
    }

    /// Replaces all options.
    pub fn options(mut self, options: ShareConsumerOptions) -> Self {
        self.options = options;
        self
    }

    /// Sets the maximum number of records that a poll acquires and returns.
    pub fn poll_records_max(mut self, count: usize) -> Self {
        self.options.poll_records_max = count;
        self
    }

    /// Creates the consumer, which joins the group in the background with a subscription to `topics`.
    ///
    /// Panics outside a tokio runtime, or if `poll_records_max` is 0.
    #[must_use]
    pub fn subscribe(self, topics: impl IntoIterator<Item = impl Into<String>>) -> ShareConsumer {
        assert!(self.options.poll_records_max > 0, "a poll must be allowed to return a record");
        let topics = topics.into_iter().map(Into::into).collect();
        ShareConsumer::start(&self.client, self.group_id, topics, self.options)
    }
}
