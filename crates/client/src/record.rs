//! The record types that applications produce and consume.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::record::TimestampType;
use ottla_protocol::record::records::{Headers, RecordHeader};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

/// A record header: a name and a nullable value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Header name. Kafka's clients write UTF-8; invalid bytes are replaced with U+FFFD.
    pub name: Arc<str>,
    /// Header value. `None` is a null value, which differs from an empty one.
    pub value: Option<Bytes>,
}

impl Header {
    /// Creates a header with a non-null value.
    pub fn new(name: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Self {
        Self { name: name.into(), value: Some(value.into()) }
    }
}

/// Copies a header of a consumed record.
impl From<RecordHeader<'_>> for Header {
    fn from(header: RecordHeader<'_>) -> Self {
        Self {
            name: String::from_utf8_lossy(header.key).into(),
            value: header.value.map(Bytes::copy_from_slice),
        }
    }
}

/// A record to produce.
///
/// ```
/// use ottla_client::Record;
///
/// let record = Record::new("orders").key("customer-7").value("3 apples").header("source", "web");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the record is not sent yet"]
pub struct Record {
    /// The destination topic.
    pub topic: Arc<str>,
    /// The destination partition. If `None`, the producer chooses one.
    pub partition: Option<i32>,
    /// The record's timestamp. If `None`, the time of sending is used.
    pub timestamp: Option<Timestamp>,
    /// Key. Records with equal keys go to one partition and so stay in order.
    pub key: Option<Bytes>,
    /// Value. A record without one is a tombstone in compacted topics.
    pub value: Option<Bytes>,
    /// Headers, in order; names may repeat.
    pub headers: Vec<Header>,
}

impl Record {
    /// Creates a record for `topic` with no key, value or headers.
    pub fn new(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key.
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Sets the partition.
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp.
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<Arc<str>>, value: impl Into<Bytes>) -> Self {
        self.headers.push(Header::new(name, value));
        self
    }

    /// Returns an upper bound of the record's encoded size, in bytes.
    pub(crate) fn size_max(&self) -> usize {
        // The 36 bytes are the maximum sizes of the record's length (5), attributes (1), timestamp delta
        // (10), offset delta (5), key length (5), value length (5) and header count (5). Each header adds two
        // lengths.
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize =
            self.headers.iter().map(|header| header.name.len() + length(&header.value) + 10).sum();
        36 + length(&self.key) + length(&self.value) + headers
    }
}

/// A record returned by a consumer. It shares the buffer of its batch, and keeps all of that in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The name of the topic from which the record was read.
    pub topic: Arc<str>,
    /// The index of its partition.
    pub partition: i32,
    /// Offset in the partition.
    pub offset: Offset,
    /// Epoch of the leader that appended it.
    pub leader_epoch: LeaderEpoch,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// The key, or `None` if it is null.
    pub key: Option<Bytes>,
    /// The value, or `None` if it is null, which is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// Headers, in order.
    pub headers: Headers,
}

impl ConsumerRecord {
    /// Returns a copy that does not keep the record's batch in memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self {
            topic: Arc::clone(&self.topic),
            key: self.key.as_deref().map(Bytes::copy_from_slice),
            value: self.value.as_deref().map(Bytes::copy_from_slice),
            headers: self.headers.iter().collect(),
            ..*self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::record::{BatchBuilder, BatchOptions};

    #[test]
    fn size_max_bounds_encoded_size() {
        let records = [
            Record::new("t"),
            Record::new("t").key("k").value("v"),
            Record::new("t").value(vec![7u8; 100_000]).header("name", "value").header("", ""),
        ];
        for record in records {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            let before = builder.uncompressed_size();
            let headers: Vec<RecordHeader<'_>> = record
                .headers
                .iter()
                .map(|h| RecordHeader { key: h.name.as_bytes(), value: h.value.as_deref() })
                .collect();
            builder.append(Timestamp(0), record.key.as_deref(), record.value.as_deref(), &headers).unwrap();
            assert!(builder.uncompressed_size() - before <= record.size_max(), "{record:?}");
        }
    }
}
