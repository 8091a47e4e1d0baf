//! Runs a streams group through its lifecycle on a live Apache Kafka broker and prints every request with its
//! response. The output is the fixture `crates/coordinator/tests/fixtures/streams_groups_4_4_0.txt`, which
//! must be recorded together with the segment of `__consumer_offsets-0`.
//!
//! `cargo run -p ottla-client --example record_streams_group -- localhost:9092`, on a broker with
//! `offsets.topic.num.partitions=1 group.initial.rebalance.delay.ms=0
//! group.streams.initial.rebalance.delay.ms=0 group.streams.assignment.interval.ms=0`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{
    Client, ConfigChange, ConfigResource, Connection, IsolationLevel, NewTopic, OffsetSpec, TopicPartition,
};
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo,
    Topology,
};

type ExampleResult<T = ()> = Result<T, Box<dyn Error>>;

struct Recorder {
    client: Client,
    connection: Arc<Connection>,
}

impl Recorder {
    async fn send<R: Request>(&self, request: &R, version: i16) -> ExampleResult<R::Response> {
        let timeout = Duration::from_secs(30);
        let response = self.connection.enqueue(request, version, timeout).await?.response().await?;
        let offsets = TopicPartition::new("__consumer_offsets", 0);
        let admin = self.client.admin();
        let end = admin.list_offset(&offsets, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await?;
        let end = end.offset.map_or(0, |end| end.0);
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let request_hex = hex(request.to_vec(version));
        let response_hex = hex(response.to_vec(version));
        println!("{} {version} {end} {request_hex} {response_hex}", R::API_KEY as i16);
        Ok(response)
    }

    /// Waits for topic metadata to propagate within the broker, then prints each topic's partition count and
    /// id.
    async fn topics(&self, names: &[&str]) -> ExampleResult {
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.client.refresh_all().await?;
        for name in names {
            let topic = self.client.topic(name).await?;
            println!("topic {name} {} {}", topic.partition_count(), topic.id);
        }
        Ok(())
    }

    async fn heartbeat(&self, request: StreamsGroupHeartbeatRequest) -> ExampleResult {
        self.send(&request, 0).await.map(|_| ())
    }

    async fn describe(&self) -> ExampleResult {
        let group_ids = vec!["g".to_owned(), "none".to_owned()];
        self.send(&StreamsGroupDescribeRequest { group_ids, ..Default::default() }, 0).await.map(|_| ())
    }

    async fn commit(&self, member: &str, epoch: i32, partition: i32) -> ExampleResult {
        let topic = self.client.topic("in").await?;
        let partition = OffsetCommitRequestPartition {
            partition_index: partition,
            committed_offset: 7,
            committed_metadata: Some("m".to_owned()),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".to_owned(),
            generation_id_or_member_epoch: epoch,
            member_id: member.to_owned(),
            topics: vec![OffsetCommitRequestTopic {
                topic_id: topic.id.0,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.send(&request, 10).await.map(|_| ())
    }
}

fn topic(name: &str, configs: &[(&str, &str)]) -> TopicInfo {
    let configs =
        configs.iter().map(|(key, value)| KeyValue { key: (*key).to_owned(), value: (*value).to_owned() });
    TopicInfo { name: name.to_owned(), topic_configs: configs.collect(), ..TopicInfo::default() }
}

/// Two subtopologies: one reads `in` and writes `g-rep`; the other joins that with `more` and has state.
fn topology(epoch: i32) -> Topology {
    let source = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["in".to_owned()],
        repartition_sink_topics: vec!["g-rep".to_owned()],
        ..Subtopology::default()
    };
    let joined =
        CopartitionGroup { source_topics: vec![0], repartition_source_topics: vec![0], ..Default::default() };
    let stateful = Subtopology {
        subtopology_id: "1".to_owned(),
        source_topics: vec!["more".to_owned()],
        repartition_source_topics: vec![topic("g-rep", &[])],
        state_changelog_topics: vec![topic("g-log", &[("cleanup.policy", "compact")])],
        copartition_groups: vec![joined],
        ..Subtopology::default()
    };
    Topology { epoch, subtopologies: vec![source, stateful] }
}

/// Returns a heartbeat with no changed fields.
fn unchanged(member: &str, epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        endpoint_information_epoch: -1,
        rebalance_timeout_ms: -1,
        ..StreamsGroupHeartbeatRequest::default()
    }
}

fn owning(
    member: &str,
    epoch: i32,
    active: &[(&str, &[i32])],
    standby: &[(&str, &[i32])],
) -> StreamsGroupHeartbeatRequest {
    let tasks = |tasks: &[(&str, &[i32])]| {
        let tasks = tasks.iter().map(|(id, partitions)| TaskIds {
            subtopology_id: (*id).to_owned(),
            partitions: partitions.to_vec(),
        });
        Some(tasks.collect())
    };
    StreamsGroupHeartbeatRequest {
        active_tasks: tasks(active),
        standby_tasks: tasks(standby),
        warmup_tasks: Some(Vec::new()),
        ..unchanged(member, epoch)
    }
}

fn joining(member: &str, process: &str, epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        rack_id: Some("rack-b".to_owned()),
        rebalance_timeout_ms: 60_000,
        topology: Some(topology(epoch)),
        process_id: Some(process.to_owned()),
        user_endpoint: (member == "b").then(|| Endpoint { host: "host-b".to_owned(), port: 8_080 }),
        client_tags: Some(vec![KeyValue { key: "zone".to_owned(), value: "z1".to_owned() }]),
        ..owning(member, 0, &[], &[])
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExampleResult {
    let bootstrap = std::env::args().nth(1).unwrap_or_else(|| "localhost:9092".to_owned());
    let client = Client::builder(&bootstrap).client_id("golden").connect().await?;
    let admin = client.admin();
    // Creates `__consumer_offsets`.
    admin.list_group_offsets("g").await?;
    let broker = *client.cluster().brokers.keys().next().ok_or("no broker")?;
    let connection = client.connection(broker).await?;
    let recorder = Recorder { client: client.clone(), connection };
    let it = &recorder;

    it.heartbeat(unchanged("a", 5)).await?;
    it.heartbeat(joining("a", "p1", 0)).await?;
    it.describe().await?;
    admin.create_topics(&[NewTopic::new("in").partitions(2), NewTopic::new("more").partitions(2)]).await?;
    it.topics(&["in", "more"]).await?;
    it.heartbeat(unchanged("a", 2)).await?;
    it.topics(&["in", "more", "g-rep", "g-log"]).await?;
    it.heartbeat(unchanged("a", 3)).await?;
    it.describe().await?;
    it.heartbeat(joining("b", "p2", 0)).await?;
    it.heartbeat(unchanged("a", 4)).await?;
    it.heartbeat(unchanged("b", 5)).await?;
    it.heartbeat(owning("a", 4, &[("0", &[0]), ("1", &[0])], &[])).await?;
    it.heartbeat(unchanged("b", 5)).await?;
    it.describe().await?;
    // Invalid epochs and tasks, and a previous epoch that is still accepted.
    it.heartbeat(owning("a", 4, &[("0", &[0])], &[])).await?;
    it.heartbeat(unchanged("a", 3)).await?;
    it.heartbeat(unchanged("a", 9)).await?;
    it.heartbeat(owning("a", 5, &[("0", &[7])], &[])).await?;
    it.heartbeat(owning("a", 5, &[("9", &[0])], &[])).await?;
    it.heartbeat(joining("c", "p3", 1)).await?;
    it.commit("a", 5, 0).await?;
    it.commit("a", 4, 0).await?;
    it.commit("b", 4, 1).await?;
    it.commit("a", 6, 0).await?;
    // Standby replicas.
    let change = [ConfigChange::set("streams.num.standby.replicas", "1")];
    admin.alter_configs(&ConfigResource::Group("g".to_owned()), &change).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    println!("config g streams.num.standby.replicas=1");
    it.heartbeat(unchanged("a", 5)).await?;
    it.heartbeat(unchanged("b", 5)).await?;
    it.heartbeat(unchanged("a", 6)).await?;
    it.describe().await?;
    // One member requests application shutdown and leaves.
    it.heartbeat(StreamsGroupHeartbeatRequest { shutdown_application: true, ..unchanged("b", 6) }).await?;
    it.heartbeat(unchanged("b", -1)).await?;
    it.heartbeat(unchanged("a", 6)).await?;
    it.heartbeat(unchanged("a", -1)).await?;
    it.describe().await?;
    it.send(&ListGroupsRequest::default(), 5).await?;
    it.send(&DeleteGroupsRequest { groups_names: vec!["g".to_owned()] }, 2).await?;
    it.describe().await?;
    client.close().await;
    Ok(())
}
