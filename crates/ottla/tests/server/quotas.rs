//! Quotas on real connections: muting, the client's reaction to it, and connection rates.
//!
//! The tests assert only lower bounds of elapsed times, which a slow machine cannot violate.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_client::{Connection, ConnectionOptions, NewTopic};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::message::Message;
use ottla_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::wire::Writer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::harness::{Server, eventually};

/// Starts a broker with three shards and the topic `orders`. A new bucket has one second of its quota for
/// free.
async fn start() -> Server {
    let mut server = Server::new(3).set("quota.window.num", "2");
    server.start().await;
    server.client().await.admin().create_topic(&NewTopic::new("orders").partitions(1)).await.unwrap();
    let connection = server.connection().await;
    eventually("the partition is served", async || {
        let response = connection.enqueue(&produce(1), 9, Duration::from_secs(60)).await.unwrap().response();
        (response.await.unwrap().responses[0].partition_responses[0].error_code == 0).then_some(())
    })
    .await;
    server
}

/// Sets the quota of the default entity of a type, or deletes it if `value` is 0.
async fn set_quota(connection: &Connection, entity_type: &str, key: &str, value: f64) {
    let entry = EntryData {
        entity: vec![EntityData { entity_type: entity_type.into(), entity_name: None }],
        ops: vec![OpData { key: key.into(), value, remove: value == 0.0 }],
    };
    let request = AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
    assert_eq!(connection.send(&request).await.unwrap().entries[0].error_code, 0);
}

/// Returns a Produce of one record with a value of `size` bytes.
fn produce(size: usize) -> ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(1), None, Some(&vec![0; size]), &[]).unwrap();
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(Bytes::from(batch.build())) }];
    let topic = TopicProduceData { name: "orders".into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data: vec![topic], ..Default::default() }
}

/// Connects, writes `count` copies of a request at once, and reads the responses, ignoring their throttle
/// times.
async fn pipeline(
    address: String,
    api: ApiKey,
    version: i16,
    body: Vec<u8>,
    count: usize,
) -> std::io::Result<()> {
    let mut writer = Writer::new();
    let start = frame::begin_request(&mut writer, api, version, 0, Some("greedy"));
    writer.raw(&body);
    frame::end_frame(&mut writer, start, 0).unwrap();
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&writer.into_vec().repeat(count)).await?;
    for _ in 0..count {
        let mut response = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut response).await?;
    }
    Ok(())
}

/// Returns `true` if a new connection is served.
async fn is_served(server: &Server) -> bool {
    pipeline(server.address(), ApiKey::ApiVersions, 0, ApiVersionsRequest::default().to_vec(0), 1)
        .await
        .is_ok()
}

#[tokio::test]
async fn produce_rate_holds_for_pipelining_connections_on_different_shards() {
    let server = start().await;
    set_quota(&server.connection().await, "client-id", "producer_byte_rate", 20_000.0).await;
    let started = Instant::now();
    let mut connections = JoinSet::new();
    for _ in 0..3 {
        connections.spawn(pipeline(server.address(), ApiKey::Produce, 9, produce(1000).to_vec(9), 36));
    }
    connections.join_all().await.into_iter().for_each(Result::unwrap);
    // 120 kB take 6 s at this rate, less at most 2 s of windows. With a bucket for each shard they would take
    // 1 s.
    assert!(started.elapsed() > Duration::from_secs(3), "{:?}", started.elapsed());
}

#[tokio::test]
async fn client_waits_for_a_throttle_time_longer_than_its_request_timeout() {
    let server = start().await;
    set_quota(&server.connection().await, "user", "producer_byte_rate", 1000.0).await;
    let timeout = Duration::from_secs(4);
    let started = Instant::now();
    let address = server.address().parse().unwrap();
    let connection = Connection::connect(&address, ConnectionOptions::default()).await.unwrap();
    let first = connection.enqueue(&produce(7000), 9, timeout).await.unwrap();
    let second = connection.enqueue(&produce(1), 9, timeout).await.unwrap();
    assert!(first.response().await.unwrap().throttle_time_ms > 2000);
    assert_eq!(second.response().await.unwrap().responses[0].partition_responses[0].error_code, 0);
    assert!(started.elapsed() > Duration::from_secs(6), "{:?}", started.elapsed());
}

#[tokio::test]
async fn request_time_is_measured() {
    let server = start().await;
    let connection = server.connection().await;
    set_quota(&connection, "user", "request_percentage", 0.000_001).await;
    let request = produce(1);
    let response = connection.enqueue(&request, 9, Duration::from_secs(60)).await.unwrap().response();
    assert_eq!(response.await.unwrap().throttle_time_ms, 1000);
}

#[tokio::test]
async fn address_over_its_connection_rate_is_closed_until_the_quota_is_deleted() {
    let server = start().await;
    let admin = server.connection().await;
    set_quota(&admin, "ip", "connection_creation_rate", 1.0).await;
    eventually("a connection is closed", async || (!is_served(&server).await).then_some(())).await;
    set_quota(&admin, "ip", "connection_creation_rate", 0.0).await;
    for _ in 0..10 {
        assert!(is_served(&server).await);
    }
}

#[tokio::test]
async fn dynamic_broker_connection_rate_delays_new_connections() {
    let server = start().await;
    let name = "max.connection.creation.rate".into();
    let configs = vec![AlterableConfig { name, config_operation: 0, value: Some("4".into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: String::new(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    assert_eq!(server.connection().await.send(&request).await.unwrap().responses[0].error_code, 0);
    let started = Instant::now();
    for _ in 0..20 {
        assert!(is_served(&server).await);
    }
    assert!(started.elapsed() > Duration::from_secs(2), "{:?}", started.elapsed());
}
