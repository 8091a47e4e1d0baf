//! Pipelined requests and half-closed connections.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use ottla_client::NewTopic;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::*;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::wire::{Reader, Writer};

use crate::harness::{Server, TIMEOUT, eventually};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 4;

/// A connection that sends all queued requests with one write.
struct Pipeline {
    stream: TcpStream,
    queued: Writer,
}

impl Pipeline {
    fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self { stream, queued: Writer::new() }
    }

    fn queue<R: Request>(&mut self, request: &R) -> &mut Self {
        let start = frame::begin_request(&mut self.queued, R::API_KEY, version::<R>(), 1, None);
        request.encode(&mut self.queued, version::<R>());
        frame::end_frame(&mut self.queued, start, 0).unwrap();
        self
    }

    fn flush(&mut self) {
        self.stream.write_all(&std::mem::replace(&mut self.queued, Writer::new()).into_vec()).unwrap();
    }

    fn receive<R: Request>(&mut self) -> R::Response {
        self.flush();
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).unwrap();
        let mut bytes = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut bytes).unwrap();
        let mut reader = Reader::new(&bytes);
        frame::decode_response_head(&mut reader, R::API_KEY, version::<R>()).unwrap();
        R::Response::decode(&mut reader, version::<R>()).unwrap()
    }

    /// Queues `first` and `second`, and returns both responses.
    fn pair<A: Request, B: Request>(&mut self, first: &A, second: &B) -> (A::Response, B::Response) {
        self.queue(first).queue(second);
        (self.receive::<A>(), self.receive::<B>())
    }
}

/// Returns a version that identifies topics by name and has one group per request.
fn version<R: Request>() -> i16 {
    R::API_KEY.max_stable_version().min(7)
}

async fn start(mut server: Server) -> Server {
    server.start().await;
    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS);
    server.client().await.admin().create_topic(&topic).await.unwrap();
    server
}

fn produce(topic: &str, index: i32, acks: i16) -> produce_request::ProduceRequest {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(1_700_000_000_000), None, Some(b"value"), &[]).unwrap();
    let data = produce_request::PartitionProduceData { index, records: Some(batch.build().into()) };
    let topic = produce_request::TopicProduceData {
        name: topic.into(),
        partition_data: vec![data],
        ..Default::default()
    };
    produce_request::ProduceRequest {
        acks,
        timeout_ms: 60_000,
        topic_data: vec![topic],
        ..Default::default()
    }
}

fn fetch(partition: i32, fetch_offset: i64, max_wait_ms: i32) -> fetch_request::FetchRequest {
    let partition = fetch_request::FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic =
        fetch_request::FetchTopic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() };
    fetch_request::FetchRequest { max_wait_ms, min_bytes: 1, topics: vec![topic], ..Default::default() }
}

fn create_topic(name: &str) -> create_topics_request::CreateTopicsRequest {
    let topic = create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: PARTITIONS,
        replication_factor: 1,
        ..Default::default()
    };
    create_topics_request::CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

#[tokio::test]
async fn pipelined_requests_take_effect_in_order() {
    for shard_count in [1, 3] {
        let server = start(Server::new(shard_count).set("offsets.topic.num.partitions", "3")).await;
        let mut pipeline = Pipeline::connect(server.port);
        for partition in 0..PARTITIONS {
            // The Fetch must not see the later Produce, and the next Fetch must see both.
            let (fetched, _) = pipeline.pair(&fetch(partition, 0, 100), &produce(TOPIC, partition, -1));
            assert_eq!(fetched.responses[0].partitions[0].high_watermark, 0);
            pipeline.queue(&produce(TOPIC, partition, 0)).queue(&fetch(partition, 2, 0));
            let fetched = pipeline.receive::<fetch_request::FetchRequest>();
            assert_eq!(fetched.responses[0].partitions[0].high_watermark, 2);

            let name = format!("new-{partition}");
            let (_, produced) = pipeline.pair(&create_topic(&name), &produce(&name, partition, 1));
            assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        }
        check_config_change_then_produce(&mut pipeline);
        check_commit_then_fetch(&mut pipeline).await;
    }
}

fn check_config_change_then_produce(pipeline: &mut Pipeline) {
    use incremental_alter_configs_request::*;
    for (partition, (bytes, error_code)) in (0..PARTITIONS).zip([("10", 10), ("1000", 0)].into_iter().cycle())
    {
        let config = AlterableConfig {
            name: "max.message.bytes".into(),
            config_operation: 0,
            value: Some(bytes.into()),
        };
        let resource =
            AlterConfigsResource { resource_type: 2, resource_name: TOPIC.into(), configs: vec![config] };
        let alter = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        let (_, produced) = pipeline.pair(&alter, &produce(TOPIC, partition, 1));
        assert_eq!(produced.responses[0].partition_responses[0].error_code, error_code);
    }
}

async fn check_commit_then_fetch(pipeline: &mut Pipeline) {
    use offset_commit_request::*;
    let commit = |committed_offset| {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topic = OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() };
        OffsetCommitRequest { group_id: "group".into(), topics: vec![topic], ..Default::default() }
    };
    let find = find_coordinator_request::FindCoordinatorRequest {
        coordinator_keys: vec!["group".into()],
        ..Default::default()
    };
    eventually("the coordinator is loaded", async || {
        (pipeline.pair(&find, &commit(0)).1.topics[0].partitions[0].error_code == 0).then_some(())
    })
    .await;
    let fetch = offset_fetch_request::OffsetFetchRequest {
        group_id: "group".into(),
        topics: None,
        ..Default::default()
    };
    for offset in 1..=10 {
        assert_eq!(pipeline.pair(&commit(offset), &fetch).1.topics[0].partitions[0].committed_offset, offset);
    }
}

#[tokio::test]
async fn pipelined_requests_take_effect_in_order_on_controller_listener() {
    let server = start(Server::new(3)).await;
    let resource = describe_configs_request::DescribeConfigsResource {
        resource_type: 2,
        resource_name: "new".into(),
        configuration_keys: None,
    };
    let describe =
        describe_configs_request::DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let (_, described) = Pipeline::connect(server.port + 1).pair(&create_topic("new"), &describe);
    assert_eq!(described.results[0].error_code, 0);
}

#[tokio::test]
async fn half_closed_connection_gets_all_its_responses() {
    let server = start(Server::new(3)).await;
    let mut pipeline = Pipeline::connect(server.port);
    for partition in 0..PARTITIONS {
        pipeline.queue(&produce(TOPIC, partition, -1)).queue(&fetch(partition, 1, 10));
    }
    pipeline.flush();
    pipeline.stream.shutdown(Shutdown::Write).unwrap();
    for _ in 0..PARTITIONS {
        let produced = pipeline.receive::<produce_request::ProduceRequest>();
        assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
        assert_eq!(
            pipeline.receive::<fetch_request::FetchRequest>().responses[0].partitions[0].high_watermark,
            1
        );
    }
    assert_eq!(pipeline.stream.read(&mut [0]).unwrap(), 0, "the broker closes its side");
}

#[tokio::test]
async fn disconnect_during_long_poll_releases_connection_slot() {
    let mut server = start(Server::new(3)).await.set("listener.name.plaintext.max.connections", "1");
    server.stop(rustix::process::Signal::TERM).await;
    server.start().await;
    // With a second request queued, the broker has stopped reading when the client disconnects.
    for count in [1, 2, 0] {
        let mut pipeline = Pipeline::connect(server.port);
        // This waits until the previous connection has released the only slot.
        pipeline.queue(&fetch(0, 0, 0)).receive::<fetch_request::FetchRequest>();
        for _ in 0..count {
            pipeline.queue(&fetch(0, 0, i32::MAX));
        }
        pipeline.flush();
    }
}
