//! Streaming encoder for Fetch responses that does not copy the record bytes.
//!
//! ```text
//! head bytes   |         | more head bytes |         | ...
//!              ^ splice 0: records of      ^ splice 1
//!                the first partition
//! ```
//! The host sends the encoded bytes up to a splice, then the splice's record bytes (with `sendfile`), and
//! repeats.

use crate::message::Message;
use crate::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
    SnapshotId,
};
use crate::types::Uuid;
use crate::wire::Writer;

/// A position in the encoded bytes at which the host inserts record bytes. Every partition with records has
/// one splice, in partition order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Splice {
    /// Byte position in the writer.
    pub at: usize,
    /// Size in bytes of the records.
    pub size: usize,
    /// Zero-based index of the partition in the response, counted across all topics.
    pub partition: usize,
}

/// Encoder for a Fetch response. Panics if the number of topics or partitions differs from the declared
/// count.
#[derive(Debug)]
pub struct FetchResponseEncoder<'w> {
    writer: &'w mut Writer,
    splices: &'w mut Vec<Splice>,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
    partitions_written: usize,
}

/// The fields of a Fetch response that precede the topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchResponseHead {
    /// Throttle time in milliseconds.
    pub throttle_time_ms: i32,
    /// The top-level error code.
    pub error_code: i16,
    /// The fetch session id, or 0 without a session.
    pub session_id: i32,
}

impl<'w> FetchResponseEncoder<'w> {
    /// Starts a response of `version` with `topic_count` topics at the end of `writer`. Clears `splices`.
    pub fn new(
        writer: &'w mut Writer,
        splices: &'w mut Vec<Splice>,
        version: i16,
        head: FetchResponseHead,
        topic_count: usize,
    ) -> Self {
        assert!(FetchResponse::VERSIONS.contains(&version), "Fetch has no version {version}");

        splices.clear();
        writer.set_flexible(FetchResponse::is_flexible(version));

        writer.i32(head.throttle_time_ms);
        if version >= 7 {
            writer.i16(head.error_code);
            writer.i32(head.session_id);
        }
        writer.length(Some(topic_count));

        Self { writer, splices, version, topics_left: topic_count, partitions_left: 0, partitions_written: 0 }
    }

    /// Starts the next topic, which has `partition_count` partitions. Versions up to 12 write the name, later
    /// ones the id.
    pub fn topic(&mut self, name: &str, topic_id: Uuid, partition_count: usize) {
        assert_eq!(self.partitions_left, 0, "previous topic is incomplete");
        assert!(self.topics_left > 0, "more topics than declared");
        self.topics_left -= 1;

        if self.version <= 12 {
            self.writer.string(name);
        } else {
            self.writer.uuid(topic_id);
        }

        self.writer.length(Some(partition_count));
        self.partitions_left = partition_count;

        // A topic's tagged fields follow its last partition. Without partitions, the topic ends here.
        if partition_count == 0 {
            self.writer.no_tagged_fields();
        }
    }

    /// Writes a partition with a splice of `records_size` bytes. `partition.records` is ignored. Absent
    /// records are written as empty, never as null, because librdkafka would not detect the end of the
    /// partition.
    pub fn partition(&mut self, partition: &PartitionData, records_size: usize) {
        assert!(self.partitions_left > 0, "more partitions than declared");
        self.partitions_left -= 1;

        self.partition_head(partition);

        self.writer.length(Some(records_size));
        if records_size > 0 {
            let at = self.writer.len();
            let partition = self.partitions_written;
            self.splices.push(Splice { at, size: records_size, partition });
        }
        self.partitions_written += 1;

        self.partition_tagged_fields(partition);

        // The topic ends after its last partition.
        if self.partitions_left == 0 {
            self.writer.no_tagged_fields();
        }
    }

    fn partition_head(&mut self, partition: &PartitionData) {
        let writer = &mut *self.writer;
        writer.i32(partition.partition_index);
        writer.i16(partition.error_code);
        writer.i64(partition.high_watermark);
        writer.i64(partition.last_stable_offset);
        if self.version >= 5 {
            writer.i64(partition.log_start_offset);
        }
        let aborted = partition.aborted_transactions.as_deref();
        writer.nullable_array(self.version, aborted, AbortedTransaction::encode);
        if self.version >= 11 {
            writer.i32(partition.preferred_read_replica);
        }
    }

    fn partition_tagged_fields(&mut self, partition: &PartitionData) {
        let writer = &mut *self.writer;
        let version = self.version;
        if !writer.is_flexible() {
            return;
        }

        let has_diverging_epoch = partition.diverging_epoch != EpochEndOffset::default();
        let has_current_leader = partition.current_leader != LeaderIdAndEpoch::default();
        let has_snapshot_id = partition.snapshot_id != SnapshotId::default();
        let count = [has_diverging_epoch, has_current_leader, has_snapshot_id].map(u32::from).iter().sum();
        writer.unsigned_varint(count);

        if has_diverging_epoch {
            let start = writer.begin_tagged_field(0);
            partition.diverging_epoch.encode(writer, version);
            writer.end_tagged_field(start);
        }
        if has_current_leader {
            let start = writer.begin_tagged_field(1);
            partition.current_leader.encode(writer, version);
            writer.end_tagged_field(start);
        }
        if has_snapshot_id {
            let start = writer.begin_tagged_field(2);
            partition.snapshot_id.encode(writer, version);
            writer.end_tagged_field(start);
        }
    }

    /// Finishes the response. Returns the total size of the spliced records in bytes, which counts toward the
    /// frame length.
    pub fn finish(self, node_endpoints: &[NodeEndpoint]) -> usize {
        assert_eq!(self.topics_left, 0, "fewer topics or partitions than declared");
        assert_eq!(self.partitions_left, 0, "fewer topics or partitions than declared");

        if self.version >= 16 && !node_endpoints.is_empty() {
            self.writer.unsigned_varint(1);
            let start = self.writer.begin_tagged_field(0);
            self.writer.array(self.version, node_endpoints, NodeEndpoint::encode);
            self.writer.end_tagged_field(start);
        } else {
            self.writer.no_tagged_fields();
        }

        self.splices.iter().map(|splice| splice.size).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::{Arbitrary, Random};

    /// Encodes `response` with the streaming encoder and inserts the records at the splices.
    fn streamed(response: &FetchResponse, version: i16) -> Vec<u8> {
        let mut writer = Writer::new();
        let mut splices = Vec::new();
        writer.raw(b"head");
        let head = FetchResponseHead {
            throttle_time_ms: response.throttle_time_ms,
            error_code: response.error_code,
            session_id: response.session_id,
        };
        let topic_count = response.responses.len();
        let mut encoder = FetchResponseEncoder::new(&mut writer, &mut splices, version, head, topic_count);
        let mut records = Vec::new();
        for topic in &response.responses {
            encoder.topic(&topic.topic, topic.topic_id, topic.partitions.len());
            for partition in &topic.partitions {
                let bytes = partition.records.clone().unwrap_or_default();
                encoder.partition(partition, bytes.len());
                records.push(bytes);
            }
        }
        let out_of_line = encoder.finish(&response.node_endpoints);
        let head = writer.into_vec();
        let mut whole = Vec::new();
        let mut from = 0;
        for splice in &splices {
            whole.extend_from_slice(&head[from..splice.at]);
            assert_eq!(records[splice.partition].len(), splice.size);
            whole.extend_from_slice(&records[splice.partition]);
            from = splice.at;
        }
        whole.extend_from_slice(&head[from..]);
        assert_eq!(whole.len(), head.len() + out_of_line);
        whole.split_off(4)
    }

    #[test]
    fn streamed_bytes_match_owned_message() {
        let mut random = Random::new(5);
        for version in FetchResponse::VERSIONS {
            for _ in 0..200 {
                let mut response = FetchResponse::arbitrary(&mut random, version);
                for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                    partition.records.get_or_insert_default();
                }
                assert_eq!(streamed(&response, version), response.to_vec(version), "version {version}");
            }
        }
    }
}
