//! Resources that the shards of one process share: directory names, threads and file descriptors.

use bytes::Bytes;
use ottla_client::{Connection, NewTopic};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;
use rustix::process::Signal;

use crate::harness::{Server, eventually};

const TOPIC: &str = "orders";

/// The topic under test.
#[derive(Clone, Copy)]
struct Topic {
    id: TopicId,
    partitions: i32,
}

impl Topic {
    /// Creates the topic, and waits until every shard serves its partitions.
    async fn create(server: &Server, connection: &Connection, partitions: i32) -> Self {
        let new = NewTopic::new(TOPIC).partitions(partitions).config("retention.ms", "-1");
        let id = server.client().await.admin().create_topic(&new).await.unwrap().id;
        let topic = Self { id, partitions };
        let is_served = async || topic.fetch(connection).await.iter().all(Result::is_ok).then_some(());
        eventually("all partitions are served", is_served).await;
        topic
    }

    /// Sends one record to every partition in one request. Returns the base offsets or error codes.
    async fn produce(self, connection: &Connection, acks: i16) -> Vec<Result<i64, i16>> {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(Timestamp(1), None, Some(b"value"), &[]).unwrap();
        let records = Some(Bytes::from(batch.build()));
        let data = (0..self.partitions).map(|index| PartitionProduceData { index, records: records.clone() });
        let topic =
            TopicProduceData { name: TOPIC.into(), topic_id: self.id.0, partition_data: data.collect() };
        let request =
            ProduceRequest { acks, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() };
        let response = connection.send(&request).await.unwrap();
        let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        partitions
            .map(|it| if it.error_code == 0 { Ok(it.base_offset) } else { Err(it.error_code) })
            .collect()
    }

    /// Fetches every partition from offset 0. Returns the high watermarks and whether records came.
    async fn fetch(self, connection: &Connection) -> Vec<Result<(i64, bool), i16>> {
        let partition =
            |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
        let partitions = (0..self.partitions).map(partition).collect();
        let topics = vec![FetchTopic { topic: TOPIC.into(), topic_id: self.id.0, partitions }];
        let response = connection.send(&FetchRequest { topics, ..Default::default() }).await.unwrap();
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let results = partitions.map(|it| match it.error_code {
            0 => Ok((it.high_watermark, it.records.as_ref().is_some_and(|records| !records.is_empty()))),
            error => Err(error),
        });
        results.collect()
    }

    /// The same result for every partition.
    fn all<T: Clone>(self, value: T) -> Vec<Result<T, i16>> {
        (0..self.partitions).map(|_| Ok(value.clone())).collect()
    }
}

#[track_caller]
fn assert_no_error_was_logged(server: &Server) {
    assert!(!server.output().contains("ERROR"));
}

#[tokio::test]
async fn recreating_a_topic_on_seven_shards_loses_no_record_of_the_new_topic() {
    const PARTITIONS: i32 = 28;
    let mut server =
        Server::new(7).set("log.segment.delete.delay.ms", "0").set("log.flush.interval.messages", "1");
    server.start().await;
    let (client, connection) = (server.client().await, server.connection().await);
    let mut topic = Topic::create(&server, &connection, PARTITIONS).await;
    for _ in 0..30 {
        // The flushes that this starts are in flight during the deletion.
        assert_eq!(topic.produce(&connection, 1).await, topic.all(0));
        client.admin().delete_topics(&[TOPIC]).await.unwrap();
        // Deletion and creation reach the shards together.
        let brief = NewTopic::new(TOPIC).partitions(PARTITIONS);
        client.admin().create_topic(&brief).await.unwrap();
        client.admin().delete_topics(&[TOPIC]).await.unwrap();
        topic = Topic::create(&server, &connection, PARTITIONS).await;
    }
    assert_eq!(topic.produce(&connection, -1).await, topic.all(0));
    assert_no_error_was_logged(&server);

    // Nothing on the disk depends on the number of shards.
    server.stop(Signal::KILL).await;
    let mut server = server.set("ottla.shard.count", "2");
    server.start().await;
    assert_eq!(topic.fetch(&server.connection().await).await, topic.all((1, true)));
    assert_no_error_was_logged(&server);
}
