//! Resources that the shards of one process share: directory names, threads and file descriptors.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_client::{Connection, NewTopic};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions, batches};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::TopicId;
use rustix::process::Signal;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::harness::{Server, TIMEOUT, eventually};

const TOPIC: &str = "orders";
/// Record timestamps, which decide when a segment rolls.
static TIMESTAMP: AtomicI64 = AtomicI64::new(1);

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
        batch
            .append(Timestamp(TIMESTAMP.fetch_add(10, Ordering::Relaxed)), None, Some(b"value"), &[])
            .unwrap();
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

    /// Fetches every partition from offset 0. Returns the high watermarks and whether records were returned.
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
async fn recreating_topic_on_seven_shards_loses_no_record_of_new_topic() {
    const PARTITIONS: i32 = 28;
    let mut server =
        Server::new(7).set("log.segment.delete.delay.ms", "0").set("log.flush.interval.messages", "1");
    server.start().await;
    let client = server.client().await;
    let connection = server.connection().await;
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

fn with_descriptor_limit(mut server: Server, limit: usize) -> Server {
    server.launcher = vec!["sh".into(), "-c".into(), format!(r#"ulimit -n {limit}; exec "$0" "$@""#)];
    server
}

/// Opens `count` connections that send nothing.
async fn flood(server: &Server, count: usize) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for _ in 0..count {
        connections.push(TcpStream::connect(server.address()).await.unwrap());
    }
    connections
}

#[tokio::test]
async fn logs_and_established_connections_are_served_during_flood_under_low_descriptor_limit() {
    // Every append but the first rolls a segment.
    let server = Server::new(3).set("log.roll.ms", "1").set("socket.listen.backlog.size", "1000");
    let mut server = with_descriptor_limit(server, 256);
    server.start().await;
    let connection = server.connection().await;
    let topic = Topic::create(&server, &connection, 300).await;
    let _flood = flood(&server, 300).await;
    for offset in 0..2 {
        assert_eq!(topic.produce(&connection, -1).await, topic.all(offset));
        assert_eq!(topic.fetch(&connection).await, topic.all((offset + 1, true)));
    }
    assert!(server.path("data/orders-299/00000000000000000001.log").exists());
    assert!(server.stop(Signal::TERM).await.success());
    assert_no_error_was_logged(&server);
}

#[tokio::test]
async fn follower_connects_and_stays_connected_during_flood_on_shared_listener() {
    let mut server = with_descriptor_limit(Server::new(2).set("socket.listen.backlog.size", "1000"), 256);
    server.start().await;
    let _earlier = flood(&server, 140).await;
    let fetch = FetchRequest {
        replica_state: ReplicaState { replica_id: 2, replica_epoch: 1 },
        ..Default::default()
    };
    let connect = async || {
        let follower =
            Connection::connect(&server.address().parse().unwrap(), Default::default()).await.ok()?;
        follower.send(&fetch).await.ok().map(|_| follower)
    };
    let follower = eventually("the follower is connected", connect).await;
    // The reserve holds 13 connections, so the first of these is displaced by later ones.
    let mut later = flood(&server, 40).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, later[0].read(&mut [0])).await.unwrap().unwrap(), 0);
    follower.send(&fetch).await.unwrap();
}

#[tokio::test]
async fn too_low_descriptor_limit_fails_startup() {
    let mut server = with_descriptor_limit(Server::new(1), 64);
    server.spawn();
    assert!(!server.wait_for_exit().await.success());
    assert!(server.output().contains("ulimit -n"));
}

/// A shard reads its sockets before its inbox, where the new image waits.
#[tokio::test]
async fn every_shard_knows_a_topic_once_its_creation_is_acknowledged() {
    let mut server = Server::new(4).set("auto.create.topics.enable", "false");
    server.start().await;
    let admin = server.client().await.admin();
    let mut connections = Vec::new();
    for _ in 0..8 {
        connections.push(server.connection().await);
    }
    let request = |names: Vec<String>| {
        let topics =
            names.into_iter().map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        MetadataRequest { topics: Some(topics.collect()), ..Default::default() }
    };
    // These requests keep the shards busy while the image arrives.
    let slow = request((0..300).map(|index| format!("other-{index}")).collect());
    for index in 0..30 {
        let name = format!("topic-{index}");
        let mut queued = Vec::new();
        for connection in &connections[4..] {
            for _ in 0..4 {
                queued.push(connection.enqueue(&slow, 12, TIMEOUT).await.unwrap());
            }
        }
        admin.create_topic(&NewTopic::new(&name).partitions(1)).await.unwrap();
        let lookup = request(vec![name]);
        for response in join_all(connections[..4].iter().map(|it| it.send(&lookup))).await {
            assert_eq!(response.unwrap().topics[0].error_code, 0, "topic {index}");
        }
        join_all(queued.into_iter().map(|it| it.response())).await;
    }
}

#[tokio::test]
async fn large_batches_change_shards_uncopied_and_intact() {
    let mut server = Server::new(4);
    server.start().await;
    let connection = server.connection().await;
    let topic = Topic::create(&server, &connection, 8).await;
    let value = |number: i32| vec![number as u8; 16_384 + number as usize];
    let requests = Vec::from_iter((0..400).map(|number| {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(Timestamp(1), None, Some(&value(number)), &[]).unwrap();
        let partition_data =
            vec![PartitionProduceData { index: number % 8, records: Some(batch.build().into()) }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), topic_id: topic.id.0, partition_data }];
        ProduceRequest { acks: 1, timeout_ms: 60_000, topic_data, ..Default::default() }
    }));
    // The first large request arrives through the shard's shared buffer.
    connection.send(&requests[0]).await.unwrap();
    for pipelined in requests[1..].chunks(5) {
        let mut in_flight = Vec::new();
        for request in pipelined {
            in_flight.push(connection.enqueue(request, 12, TIMEOUT).await.unwrap());
        }
        for request in in_flight {
            assert_eq!(request.response().await.unwrap().responses[0].partition_responses[0].error_code, 0);
        }
    }
    for partition in 0..8 {
        let partitions =
            vec![FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), topic_id: topic.id.0, partitions }];
        let response = connection.send(&FetchRequest { topics, ..Default::default() }).await.unwrap();
        let records = response.responses[0].partitions[0].records.clone().unwrap();
        let stored = Vec::from_iter(batches(&records).flatten());
        assert_eq!(stored.len(), 50);
        for (batch, number) in stored.iter().zip((partition..).step_by(8)) {
            assert!(
                batch.verify_crc().is_ok() && batch.bytes().ends_with(&[value(number), vec![0]].concat())
            );
        }
    }
    let total = async |name: &str| -> f64 {
        let metrics = server.http().get("/metrics").await.body;
        let series = metrics.lines().filter(|line| line.starts_with(name));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };
    let is_sampled = async || (total("ottla_shard_messages_total").await >= 400.0).then_some(());
    eventually("the metrics have the requests", is_sampled).await;
    assert!(total("ottla_shard_copied_bytes_total").await < 20_000.0);
}
