//! Tests of replicated partitions: acknowledged records survive the failure of any broker.

mod deletion;
mod disks;
mod durability;
mod failover;
mod follower;
mod groups;
mod holes;
mod hung_nodes;
mod leader;
mod log_jobs;
mod long_polls;
mod moves;
mod repair;
mod repair_sources;
mod scrubber;
mod share_groups;
mod tiered;
mod tiered_faults;
mod tiered_limits;
mod tiered_offsets;
mod transactions;
mod trash;

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::testkit::requests::{TOPIC, batch, transactional};
use ottla_broker::testkit::{Cluster, Ticket};
use ottla_metadata::testkit::{assigned, with_configs};
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::BatchView;
use ottla_protocol::record::records::records;
use ottla_protocol::types::BrokerId;

const PRODUCE_VERSION: i16 = 13;
const FETCH_VERSION: i16 = 17;

/// Runs a scenario on three brokers, first with one shard each, then with three.
fn on_three_brokers(configs: &[(&str, &str)], scenario: impl Fn(&mut Cluster)) {
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[]);
        create(&mut cluster, &[1, 2, 3], configs);
        scenario(&mut cluster);
    }
}

/// Creates the topic with one partition on `replicas`. The first one leads.
fn create(cluster: &mut Cluster, replicas: &[i32], configs: &[(&str, &str)]) {
    let configs: Vec<_> = configs.iter().map(|(name, value)| (*name, Some(*value))).collect();
    cluster.controller().create_ok(with_configs(assigned(TOPIC, &[replicas]), &configs));
    cluster.publish();
}

/// Sends one batch with these values.
fn produce(cluster: &mut Cluster, to: i32, acks: i16, values: &[&str]) -> Ticket {
    produce_to(cluster, to, 0, acks, values)
}

/// Like [`produce`], for the partition with this `index`.
fn produce_to(cluster: &mut Cluster, to: i32, index: i32, acks: i16, values: &[&str]) -> Ticket {
    let data = PartitionProduceData { index, records: Some(batch(cluster.now, values)) };
    let topic = TopicProduceData {
        topic_id: cluster.id(0).topic_id.0,
        partition_data: vec![data],
        ..TopicProduceData::default()
    };
    let request = ProduceRequest { acks, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() };
    cluster.send(to, PRODUCE_VERSION, &request)
}

/// Returns the error code and the base offset of a Produce, if its response has arrived.
fn produced(cluster: &mut Cluster, ticket: Ticket) -> Option<(i16, i64)> {
    let response = cluster.take::<ProduceRequest>(ticket)?;
    let partition = &response.responses[0].partition_responses[0];
    Some((partition.error_code, partition.base_offset))
}

/// Sends a batch that must be acknowledged at once.
#[track_caller]
fn acknowledged(cluster: &mut Cluster, to: i32, values: &[&str]) -> i64 {
    let ticket = produce(cluster, to, -1, values);
    let (error, offset) = produced(cluster, ticket).expect("acknowledged at once");
    assert_eq!(error, 0);
    offset
}

/// Fetches from a broker as a consumer, without waiting.
fn fetch(cluster: &mut Cluster, from: i32, offset: i64) -> PartitionData {
    fetch_with(cluster, from, offset, FetchRequest::default())
}

/// Like [`fetch`], with the isolation level and the rack of `consumer`.
fn fetch_with(cluster: &mut Cluster, from: i32, offset: i64, consumer: FetchRequest) -> PartitionData {
    let partition =
        FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic {
        topic_id: cluster.id(0).topic_id.0,
        partitions: vec![partition],
        ..FetchTopic::default()
    };
    let request = FetchRequest {
        replica_id: -1,
        replica_state: ReplicaState { replica_id: -1, replica_epoch: -1 },
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![topic],
        ..consumer
    };
    let ticket = cluster.send(from, FETCH_VERSION, &request);
    let response = cluster.take::<FetchRequest>(ticket).expect("a fetch that does not wait");
    response.responses.into_iter().next().unwrap().partitions.into_iter().next().unwrap()
}

/// Returns the values that a consumer reads from a broker.
fn read(cluster: &mut Cluster, from: i32) -> Vec<String> {
    let data = fetch(cluster, from, 0);
    assert_eq!(data.error_code, 0);
    values(&data)
}

/// Returns the values of all records except control records.
fn values(data: &PartitionData) -> Vec<String> {
    let records_bytes = data.records.clone().unwrap_or_default();
    let mut bytes = &records_bytes[..];
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let batch = BatchView::first_of(bytes).unwrap();
        let header = *batch.header();
        let count = if header.attributes.is_control() { 0 } else { header.record_count };
        for record in records(batch.records_bytes(), count) {
            values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
        }
        bytes = &bytes[header.size_bytes..];
    }
    values
}

/// Returns `leader / isr` from the controller's image.
fn state(cluster: &mut Cluster) -> String {
    let id = cluster.id(0);
    let partition = cluster.controller().image().topics.partition(id).unwrap().clone();
    let mut isr = partition.isr.clone();
    isr.sort_unstable();
    let isr: Vec<String> = isr.iter().map(BrokerId::to_string).collect();
    format!("{} / {}", partition.leader, isr.join(","))
}

/// Asserts that the logs are byte-identical.
#[track_caller]
fn assert_equal_logs(cluster: &Cluster, brokers: &[i32]) {
    let logs: Vec<Vec<u8>> = brokers.iter().map(|id| cluster.log(*id, 0)).collect();
    assert!(!logs[0].is_empty(), "there is something to compare");
    for (id, log) in brokers.iter().zip(&logs) {
        assert!(*log == logs[0], "the log of broker {id} differs: {} and {} bytes", log.len(), logs[0].len());
    }
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
