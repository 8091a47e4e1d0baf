//! The traffic of each topic. Source: Kafka `BrokerTopicStats`.

use std::collections::BTreeMap;
use std::ops::Bound;

use ottla_metadata::image::TopicsImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::TopicId;

/// The traffic of a topic. A request counts once for each of its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounters {
    /// Bytes of the appended batches, as they were received.
    pub bytes_in: u64,
    /// Bytes of records sent to consumers.
    pub bytes_out: u64,
    /// Appended records, including transaction markers.
    pub messages_in: u64,
    /// Bytes of batches that exceeded `max.message.bytes`.
    pub bytes_rejected: u64,
    /// Appends, including failed ones.
    pub produce_requests: u64,
    /// Reads for consumers and followers, including failed ones.
    pub fetch_requests: u64,
    /// Appends that failed with an error that Kafka does not expect in normal operation.
    pub failed_produce_requests: u64,
    /// Reads that failed with an error that Kafka does not expect in normal operation.
    pub failed_fetch_requests: u64,
    /// The traffic with remote storage.
    pub remote: RemoteCounters,
}

/// The traffic of a topic with remote storage. Source: KIP-405, KIP-963.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemoteCounters {
    /// Copies of segments.
    pub copy: OperationCounters,
    /// Reads for consumers.
    pub fetch: OperationCounters,
    /// Deletions of segments.
    pub delete: OperationCounters,
}

/// The counts of one kind of operation on remote storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperationCounters {
    /// Operations, including failed ones.
    pub requests: u64,
    /// Failed operations.
    pub errors: u64,
    /// Bytes of the records of the successful ones.
    pub bytes: u64,
}

impl OperationCounters {
    pub(crate) fn count(&mut self, bytes: u64, is_success: bool) {
        let bytes = if is_success { bytes } else { 0 };
        self.add(&Self { requests: 1, errors: u64::from(!is_success), bytes });
    }

    fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.bytes += other.bytes;
    }
}

impl TopicCounters {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.messages_in += other.messages_in;
        self.bytes_rejected += other.bytes_rejected;
        self.produce_requests += other.produce_requests;
        self.fetch_requests += other.fetch_requests;
        self.failed_produce_requests += other.failed_produce_requests;
        self.failed_fetch_requests += other.failed_fetch_requests;
        self.remote.copy.add(&other.remote.copy);
        self.remote.fetch.add(&other.remote.fetch);
        self.remote.delete.add(&other.remote.delete);
    }

    /// Counts the append of a batch of `size` bytes, whose result is its number of records or an error.
    /// Source: Kafka `ReplicaManager.appendToLocalLog`.
    pub(crate) fn count_append(&mut self, size: usize, result: Result<u64, ErrorCode>) {
        self.produce_requests += 1;
        match result {
            Ok(records) => {
                self.bytes_in += size as u64;
                self.messages_in += records;
            }
            Err(ErrorCode::MESSAGE_TOO_LARGE) => self.bytes_rejected += size as u64,
            Err(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::RECORD_LIST_TOO_LARGE
                | ErrorCode::CORRUPT_MESSAGE
                | ErrorCode::KAFKA_STORAGE_ERROR,
            ) => {}
            Err(_) => self.failed_produce_requests += 1,
        }
    }

    /// Counts the read of one partition. Source: Kafka `ReplicaManager.readFromLog`.
    pub(crate) fn count_read(&mut self, error: ErrorCode) {
        self.fetch_requests += 1;
        match error {
            ErrorCode::NONE
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::OFFSET_OUT_OF_RANGE => {}
            _ => self.failed_fetch_requests += 1,
        }
    }
}

/// The counters of the existing topics that a shard has had traffic for.
#[derive(Debug, Default)]
pub(crate) struct TopicMetrics {
    topics: BTreeMap<TopicId, TopicCounters>,
}

impl TopicMetrics {
    /// Changes the counters of a topic, unless it has been deleted from `image`.
    pub fn update(&mut self, image: &TopicsImage, id: TopicId, change: impl FnOnce(&mut TopicCounters)) {
        match self.topics.get_mut(&id) {
            Some(counters) => change(counters),
            None if image.by_id(id).is_some() => change(self.topics.entry(id).or_default()),
            None => {}
        }
    }

    pub fn remove(&mut self, id: TopicId) {
        self.topics.remove(&id);
    }

    /// Returns the topics with an id above `after`, in order.
    pub fn after(&self, after: Option<TopicId>) -> impl Iterator<Item = (TopicId, TopicCounters)> + '_ {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.topics.range((start, Bound::Unbounded)).map(|(id, counters)| (*id, *counters))
    }
}
