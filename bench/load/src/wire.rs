//! The generator's few requests, encoded by hand in versions that all current brokers support.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// Timestamp of ListOffsets that selects the high watermark.
pub const LATEST: i64 = -1;

const PRODUCE: (i16, i16) = (0, 7);
const FETCH: (i16, i16) = (1, 4);
/// The first version that a follower serves.
const REPLICA_FETCH: (i16, i16) = (1, 11);
const LIST_OFFSETS: (i16, i16) = (2, 1);
const METADATA: (i16, i16) = (3, 1);
const API_VERSIONS: (i16, i16) = (18, 0);
const CREATE_TOPICS: (i16, i16) = (19, 2);
const DELETE_TOPICS: (i16, i16) = (20, 1);
const ALTER_PARTITION_REASSIGNMENTS: (i16, i16) = (45, 0);
const DESCRIBE_QUORUM: (i16, i16) = (55, 0);
const METADATA_TOPIC: &str = "__cluster_metadata";
const CLIENT_ID: &str = "ottla-load";
const TIMEOUT_MS: i32 = 30_000;

/// A request buffer that appends big-endian values.
#[derive(Default)]
struct Request(Vec<u8>);

impl Request {
    fn new((key, version): (i16, i16)) -> Self {
        let mut request = Self::default();
        request.i32(0).i16(key).i16(version).i32(7).string(CLIENT_ID);
        request
    }

    fn i16(&mut self, value: i16) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    fn i32(&mut self, value: i32) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    fn i64(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    fn string(&mut self, text: &str) -> &mut Self {
        self.i16(text.len() as i16).bytes(text.as_bytes())
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Returns the frame with its length filled in.
    fn finish(mut self) -> Vec<u8> {
        let size = (self.0.len() - 4) as i32;
        self.0[..4].copy_from_slice(&size.to_be_bytes());
        self.0
    }
}

fn varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Builds an uncompressed record batch of `count` records whose values have `size` bytes: the header for the
/// schema id 1, and random letters.
pub fn batch(count: usize, size: usize) -> Vec<u8> {
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut letters = || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        b'A' + (seed % 26) as u8
    };
    let mut records = Vec::with_capacity(count * (size + 12));
    for index in 0..count {
        let mut record = vec![0];
        varint(&mut record, 0);
        varint(&mut record, index as i64);
        varint(&mut record, -1);
        varint(&mut record, size as i64);
        record.extend([0, 0, 0, 0, 1].into_iter().chain(std::iter::repeat_with(&mut letters)).take(size));
        varint(&mut record, 0);
        varint(&mut records, record.len() as i64);
        records.extend_from_slice(&record);
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64);
    let mut tail = Request::default();
    tail.i16(0).i32(count as i32 - 1).i64(now_ms).i64(now_ms).i64(-1).i16(-1).i32(-1).i32(count as i32);
    tail.bytes(&records);
    let mut batch = Request::default();
    batch.i64(0).i32(9 + tail.0.len() as i32).i32(-1).bytes(&[2]);
    batch.bytes(&crc32c::crc32c(&tail.0).to_be_bytes()).bytes(&tail.0);
    batch.0
}

/// Sets the timestamp of every record of a batch from [`batch`].
pub fn set_timestamp(batch: &mut [u8], timestamp_ms: i64) {
    batch[27..35].copy_from_slice(&timestamp_ms.to_be_bytes());
    batch[35..43].copy_from_slice(&timestamp_ms.to_be_bytes());
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Builds a Produce request with the same batch for each of `partitions`.
pub fn produce(
    topic: &str,
    partitions: impl ExactSizeIterator<Item = i32>,
    batch: &[u8],
    acks: i16,
) -> Vec<u8> {
    let mut request = Request::new(PRODUCE);
    request.i16(-1).i16(acks).i32(TIMEOUT_MS).i32(1).string(topic).i32(partitions.len() as i32);
    for partition in partitions {
        request.i32(partition).i32(batch.len() as i32).bytes(batch);
    }
    request.finish()
}

/// Returns the first error of a Produce response (without its correlation id), or 0.
pub fn produce_error(response: &[u8]) -> Option<i16> {
    let mut reader = Reader(response);
    for _ in 0..reader.i32()? {
        reader.string()?;
        for _ in 0..reader.i32()? {
            reader.i32()?;
            match reader.i16()? {
                0 => reader.skip(24)?,
                error => return Some(error),
            }
        }
    }
    Some(0)
}

/// Builds a Fetch request for one partition.
pub fn fetch(topic: &str, partition: i32, offset: i64, bytes_max: i32) -> Vec<u8> {
    long_poll(topic, partition, offset, bytes_max, 500)
}

/// Like [`fetch`], with a maximum wait for records.
pub fn long_poll(topic: &str, partition: i32, offset: i64, bytes_max: i32, wait_ms: i32) -> Vec<u8> {
    let mut request = Request::new(FETCH);
    request.i32(-1).i32(wait_ms).i32(1).i32(bytes_max).bytes(&[0]);
    request.i32(1).string(topic).i32(1).i32(partition).i64(offset).i32(bytes_max);
    request.finish()
}

/// Like [`fetch`], in a version that any replica serves. Decode its response with [`replica_fetched`].
pub fn replica_fetch(topic: &str, partition: i32, offset: i64, bytes_max: i32) -> Vec<u8> {
    let mut request = Request::new(REPLICA_FETCH);
    request.i32(-1).i32(500).i32(1).i32(bytes_max).bytes(&[0]).i32(0).i32(-1);
    request.i32(1).string(topic).i32(1).i32(partition).i32(-1).i64(offset).i64(-1).i32(bytes_max);
    request.i32(0).string("");
    request.finish()
}

/// Summary of a Fetch response.
pub struct Fetched {
    /// Kafka's error code.
    pub error: i16,
    /// Offset below which consumers may read.
    pub high_watermark: i64,
    /// Offset after the last complete batch, or `None` if there was none.
    pub next_offset: Option<i64>,
    /// Number of records in the complete batches.
    pub records: u64,
    /// Number of bytes of all batches. They end the response.
    pub batches_size: usize,
}

/// Decodes a Fetch response for one partition. It reads only the batch headers.
pub fn fetched(response: &[u8]) -> Option<Fetched> {
    decode_fetched(response, [0; 3])
}

/// Like [`fetched`], for a [`replica_fetch`].
pub fn replica_fetched(response: &[u8]) -> Option<Fetched> {
    decode_fetched(response, [6, 8, 4])
}

/// `added` has the sizes of the fields that the version adds before the topics, before the aborted
/// transactions and before the records.
fn decode_fetched(response: &[u8], added: [usize; 3]) -> Option<Fetched> {
    let mut reader = Reader(response);
    reader.skip(8 + added[0])?;
    reader.string()?;
    reader.skip(8)?;
    let error = reader.i16()?;
    let high_watermark = reader.i64()?;
    reader.skip(8 + added[1])?;
    let aborted = reader.i32()?.max(0) as usize;
    reader.skip(aborted * 16 + added[2])?;
    let size = reader.i32()?.max(0) as usize;
    let mut rest = reader.0.get(..size)?;
    let mut next_offset = None;
    let mut records = 0;
    while rest.len() >= 61 {
        let mut header = Reader(rest);
        let base_offset = header.i64()?;
        let length = 12 + header.i32()? as usize;
        if length < 61 || length > rest.len() {
            break;
        }
        header.skip(11)?;
        next_offset = Some(base_offset + i64::from(header.i32()?) + 1);
        header.skip(30)?;
        records += header.i32()? as u64;
        rest = &rest[length..];
    }
    Some(Fetched { error, high_watermark, next_offset, records, batches_size: size })
}

/// Builds a ListOffsets request for one partition.
pub fn list_offset(topic: &str, partition: i32, timestamp_ms: i64) -> Vec<u8> {
    let mut request = Request::new(LIST_OFFSETS);
    request.i32(-1).i32(1).string(topic).i32(1).i32(partition).i64(timestamp_ms);
    request.finish()
}

/// Returns the offset of a ListOffsets response for one partition, or `None` if it has an error.
pub fn listed_offset(response: &[u8]) -> Option<i64> {
    let mut reader = Reader(response);
    reader.skip(4)?;
    reader.string()?;
    reader.skip(8)?;
    reader.i16().filter(|error| *error == 0)?;
    reader.skip(8)?;
    reader.i64()
}

/// Builds an ApiVersions request, the cheapest round trip.
pub fn api_versions() -> Vec<u8> {
    Request::new(API_VERSIONS).finish()
}

/// Builds a Metadata request for one topic.
pub fn metadata(topic: &str) -> Vec<u8> {
    let mut request = Request::new(METADATA);
    request.i32(1).string(topic);
    request.finish()
}

/// Returns the leader's ID of each partition that has one, from a Metadata response for one topic.
pub fn leaders(response: &[u8]) -> Option<BTreeMap<i32, i32>> {
    let mut reader = Reader(response);
    for _ in 0..reader.i32()? {
        reader.skip(4)?;
        reader.string()?;
        reader.skip(4)?;
        reader.string()?;
    }
    reader.skip(10)?;
    reader.string()?;
    reader.skip(1)?;
    let mut found = BTreeMap::new();
    for _ in 0..reader.i32()? {
        reader.skip(2)?;
        let partition = reader.i32()?;
        let leader = reader.i32()?;
        found.extend((leader >= 0).then_some((partition, leader)));
        for _ in 0..2 {
            let nodes = reader.i32()?.max(0) as usize;
            reader.skip(nodes * 4)?;
        }
    }
    Some(found)
}

/// Builds a CreateTopics request for one topic with `key=value` configs. In a cluster, each of the nodes 1 to
/// `node_count` gets a replica, and the leaders rotate.
pub fn create_topic(topic: &str, partitions: i32, node_count: i32, configs: &[String]) -> Vec<u8> {
    let mut request = Request::new(CREATE_TOPICS);
    request.i32(1).string(topic);
    if node_count == 1 {
        request.i32(partitions).i16(1).i32(0);
    } else {
        request.i32(-1).i16(-1).i32(partitions);
        for partition in 0..partitions {
            request.i32(partition).i32(node_count);
            for replica in 0..node_count {
                request.i32((partition + replica) % node_count + 1);
            }
        }
    }
    request.i32(configs.len() as i32);
    for config in configs {
        let (key, value) = config.split_once('=').unwrap_or((config, ""));
        request.string(key).string(value);
    }
    request.i32(TIMEOUT_MS).bytes(&[0]);
    request.finish()
}

/// Returns the error of a CreateTopics response.
pub fn create_topic_error(response: &[u8]) -> Option<i16> {
    let mut reader = Reader(response);
    reader.skip(8)?;
    reader.string()?;
    reader.i16()
}

/// Builds a DeleteTopics request for one topic.
pub fn delete_topic(topic: &str) -> Vec<u8> {
    let mut request = Request::new(DELETE_TOPICS);
    request.i32(1).string(topic).i32(TIMEOUT_MS);
    request.finish()
}

/// Builds a DescribeQuorum request. It has only flexible versions: a length is stored plus one, and each
/// struct ends with an empty list of tagged fields.
pub fn describe_quorum() -> Vec<u8> {
    let mut request = Request::new(DESCRIBE_QUORUM);
    request.bytes(&[0, 2, METADATA_TOPIC.len() as u8 + 1]).bytes(METADATA_TOPIC.as_bytes());
    request.bytes(&[2]).i32(0).bytes(&[0, 0, 0]);
    request.finish()
}

/// Returns the active controller's ID from a DescribeQuorum response, or `None` if it has an error.
pub fn quorum_leader(response: &[u8]) -> Option<i32> {
    let mut reader = Reader(response);
    reader.skip(1)?;
    reader.i16().filter(|error| *error == 0)?;
    reader.skip(2 + METADATA_TOPIC.len() + 5)?;
    reader.i16().filter(|error| *error == 0)?;
    reader.i32()
}

/// Builds an AlterPartitionReassignments request that makes `node` the only replica of partition 0. It is
/// encoded like [`describe_quorum`], so the topic's name must have less than 127 bytes.
pub fn reassign(topic: &str, node: i32) -> Vec<u8> {
    let mut request = Request::new(ALTER_PARTITION_REASSIGNMENTS);
    request.bytes(&[0]).i32(TIMEOUT_MS).bytes(&[2, topic.len() as u8 + 1]).bytes(topic.as_bytes());
    request.bytes(&[2]).i32(0).bytes(&[2]).i32(node).bytes(&[0, 0, 0]);
    request.finish()
}

/// Returns the first error of the response to [`reassign`], or 0.
pub fn reassign_error(response: &[u8]) -> Option<i16> {
    let mut reader = Reader(response);
    reader.skip(5)?;
    let error = reader.i16()?;
    if error != 0 {
        return Some(error);
    }
    // The absent error message, and the number of topics.
    reader.skip(2)?;
    let [name_size] = reader.array()?;
    reader.skip(usize::from(name_size).checked_sub(1)? + 5)?;
    reader.i16()
}

/// A reader of big-endian values. Its methods return `None` if the response is too short.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn skip(&mut self, count: usize) -> Option<()> {
        self.0 = self.0.get(count..)?;
        Some(())
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (value, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*value)
    }

    fn i16(&mut self) -> Option<i16> {
        self.array().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    fn string(&mut self) -> Option<()> {
        let length = self.i16()?.max(0) as usize;
        self.skip(length)
    }
}
