//! Request frames, encoded before the measurement starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use bytes::Bytes;
use ottla_client::{Acks, ApiVersions, Compression, Timestamp, Topic};
use ottla_protocol::frame::{begin_request, end_frame};
use ottla_protocol::messages::Request;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::random::Random;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_protocol::wire::Writer;

use super::repeat::ResponseKind;
use crate::cli::PerfProduceOptions;

/// The correlation id of every request. One id is enough, because responses arrive in order and nothing else
/// is sent.
const CORRELATION_ID: i32 = 7;
const CLIENT_ID: &str = "ottla-perf";
/// Maximum time in milliseconds that the broker waits for replication.
const TIMEOUT_MS: i32 = 30_000;

/// Encodes a request as a frame.
pub fn encode<R: Request>(request: &R, version: i16) -> anyhow::Result<Bytes> {
    let mut writer = Writer::new();
    let start = begin_request(&mut writer, R::API_KEY, version, CORRELATION_ID, Some(CLIENT_ID));
    request.encode(&mut writer, version);
    end_frame(&mut writer, start, 0)?;
    Ok(writer.into_vec().into())
}

/// Encodes an ApiVersions request of version 0, which is the shortest and is supported by every broker.
pub fn api_versions() -> anyhow::Result<Bytes> {
    encode(&ApiVersionsRequest::default(), 0)
}

/// Returns the partitions of each connection's requests. `leaders` has the leader of each partition.
///
/// A connection goes to one broker, so it gets the next `count` partitions of one leader. If a leader has
/// fewer, all connections get that number, so that all requests have the same size.
pub fn spread(connections: u32, count: usize, leaders: &[BrokerId]) -> Vec<Vec<i32>> {
    let mut led = BTreeMap::<BrokerId, Vec<i32>>::new();
    for (index, leader) in (0..).zip(leaders) {
        led.entry(*leader).or_default().push(index);
    }
    let count = led.values().map(Vec::len).fold(count.max(1), usize::min);

    // The connections follow the leaders of the partitions 0, 1, 2 and so on, so a broker that leads more
    // partitions gets more connections. The rotation gives its next connection the next partitions.
    let mut requests = Vec::new();
    for (_, leader) in (0..connections).zip(leaders.iter().cycle()) {
        let partitions = led.entry(*leader).or_default();
        requests.push(partitions[..count].to_vec());
        partitions.rotate_left(count);
    }
    requests
}

/// An encoder of Produce requests that all contain the same batch.
pub struct ProduceFrames {
    topic: Arc<str>,
    topic_id: Uuid,
    version: i16,
    acks: Acks,
    batch: Bytes,
}

impl ProduceFrames {
    pub fn new(options: &PerfProduceOptions, topic: &Topic, versions: &ApiVersions) -> anyhow::Result<Self> {
        // Version 13 identifies the topic only by its id.
        let version_max = if topic.id.0.is_zero() { 12 } else { i16::MAX };
        let version = versions.pick_within::<ProduceRequest>(i16::MIN, version_max)?;

        if options.partitions_per_request > topic.partitions.len() {
            bail!("--partitions-per-request is more than the topic's {} partitions", topic.partitions.len());
        }

        let batch = batch(options.batch_records, options.record_size, options.compression.into())?;
        Ok(Self {
            topic: Arc::clone(&topic.name),
            topic_id: topic.id.0,
            version,
            acks: options.acks.into(),
            batch: batch.into(),
        })
    }

    /// Encodes a request with one batch for each of `partitions`.
    pub fn frame(&self, partitions: &[i32]) -> anyhow::Result<Bytes> {
        let data = |&index: &i32| PartitionProduceData { index, records: Some(self.batch.clone()) };
        let request = ProduceRequest {
            transactional_id: None,
            acks: match self.acks {
                Acks::None => 0,
                Acks::Leader => 1,
                Acks::All => -1,
            },
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicProduceData {
                name: self.topic.to_string(),
                topic_id: self.topic_id,
                partition_data: partitions.iter().map(data).collect(),
            }],
        };
        encode(&request, self.version)
    }

    pub fn response(&self) -> ResponseKind {
        match self.acks {
            Acks::None => ResponseKind::None,
            _ => ResponseKind::Produce { version: self.version },
        }
    }
}

/// Builds a batch of `count` records without keys. Each value has `size` random capital letters, which
/// compress to about 60 %.
fn batch(count: u32, size: u32, compression: Compression) -> anyhow::Result<Vec<u8>> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let timestamp = Timestamp(i64::try_from(now.as_millis()).unwrap_or(0));
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });

    let mut random = Random::new(0);
    let mut value = vec![0; usize::try_from(size)?];
    for _ in 0..count {
        for letter in &mut value {
            *letter = b'A' + random.below(26) as u8;
        }
        builder.append(timestamp, None, Some(&value), &[]).context("the batch is too large")?;
    }

    Ok(builder.build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_has_only_partitions_of_one_leader() {
        assert_eq!(spread(2, 2, &[1, 1, 1].map(BrokerId)), [[0, 1], [2, 0]]);
        assert_eq!(spread(3, 1, &[1, 2, 1].map(BrokerId)), [[0], [1], [2]]);
        assert_eq!(spread(2, 4, &[1, 2, 1, 2].map(BrokerId)), [[0, 2], [1, 3]]);
    }
}
