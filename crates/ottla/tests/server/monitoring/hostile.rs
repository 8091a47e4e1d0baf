//! Clients that choose names and parameters to make the console and the monitor use memory or CPU time.

use ottla_client::{Client, NewTopic, Offset, TopicPartition};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_reports::Cluster;
use ottla_reports::report::{GroupsQuery, TopicUsageQuery};
use serde_json::json;

use crate::harness::{Server, eventually};

/// Starts a node that has the topic `orders`.
async fn start() -> (Server, Client) {
    let mut server = Server::new(2)
        .set("ottla.monitor.interval.ms", "200")
        .set("offsets.topic.num.partitions", "2")
        .set("group.initial.rebalance.delay.ms", "0");
    server.start().await;
    let client = server.client().await;
    client.admin().create_topic(&NewTopic::new("orders").partitions(1)).await.unwrap();
    (server, client)
}

async fn commit(client: &Client, group: &str) {
    let offsets = [(TopicPartition::new("orders", 0), Offset(0))];
    eventually("the offset is committed", async || {
        let results = client.admin().alter_group_offsets(group, &offsets).await.ok()?;
        results.iter().all(|(_, result)| result.is_ok()).then_some(())
    })
    .await;
}

/// Encodes an assignment of version 0 that repeats partition 0 of each topic 1,000 times.
fn assignment(topics: &[&str]) -> Vec<u8> {
    let mut bytes = vec![0, 0];
    bytes.extend(i32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        bytes.extend(i16::try_from(topic.len()).unwrap().to_be_bytes());
        bytes.extend(topic.as_bytes());
        bytes.extend(1000_i32.to_be_bytes());
        bytes.extend([0; 4000]);
    }
    bytes.extend((-1_i32).to_be_bytes());
    bytes
}

#[tokio::test]
async fn group_page_omits_impossible_topics_and_repeated_partitions_of_an_assignment() {
    let (server, client) = start().await;
    commit(&client, "g").await;
    let coordinator = client.group_coordinator("g").await.unwrap();
    let mut join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    join.member_id = client.send_to(coordinator, &join).await.unwrap().member_id;
    let generation_id = client.send_to(coordinator, &join).await.unwrap().generation_id;
    let id = join.member_id;
    let assignment = assignment(&[&"x".repeat(32_000), "orders"]).into();
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id,
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        member_id: id.clone(),
        assignments: vec![SyncGroupRequestAssignment { member_id: id.clone(), assignment }],
        ..Default::default()
    };
    assert_eq!(client.send_to(coordinator, &sync).await.unwrap().error_code, 0);

    let group = eventually("the group is sampled", async || {
        Some(server.http().json("/api/v1/groups/view?id=g").await).filter(|it| it["partitions"]["total"] == 1)
    })
    .await;
    assert_eq!(group["members"]["items"][0]["assignment"], json!([{ "topic": "orders", "partition": 0 }]));
    assert_eq!(group["partitions"]["items"][0]["member_ids"], json!([id]));
}

#[tokio::test]
async fn long_group_ids_are_shortened_in_series_and_only_counted_in_the_usage_of_a_topic() {
    let (server, client) = start().await;
    let long = ["1", "2"].map(|end| "a".repeat(32_000) + end);
    let short: Vec<_> = (10..22).map(|index| format!("g{index}")).collect();
    for group in long.iter().chain(&short) {
        commit(&client, group).await;
    }
    let cluster = Cluster::new(client);
    let query = TopicUsageQuery { topics: vec!["orders".into()] };
    let usage = eventually("the groups are sampled", async || {
        cluster.query_any(&query).await.ok()?.pop().filter(|usage| usage.group_count == 14)
    })
    .await;
    assert_eq!(usage.groups, short[..10]);

    for path in ["/metrics", "/metrics/cluster"] {
        let text = eventually("the scrape has all groups", async || {
            let text = server.http().get(path).await.body;
            (text.matches("kafka_consumergroup_members{").count() == 14).then_some(text)
        })
        .await;
        let lines: Vec<_> = text.lines().filter(|it| it.contains("members{consumergroup=\"aaa")).collect();
        assert!(lines.len() == 2 && lines[0] != lines[1], "{lines:?}");
        assert!(text.lines().all(|line| line.len() < 1000));
        assert!(text.contains("\nottla_scrape_omitted_series 0\n"));
    }
}

#[tokio::test]
async fn long_filters_are_rejected() {
    let (server, client) = start().await;
    for (size, status) in [(1000, 200), (1001, 400)] {
        let response = server.http().get(&format!("/api/v1/groups?filter={}", "a".repeat(size))).await;
        assert_eq!(response.status, status, "{}", response.body);
    }
    let query = GroupsQuery { filter: "a".repeat(1001), ..GroupsQuery::default() };
    let error = Cluster::new(client).query_any(&query).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::INVALID_REQUEST));
}

#[tokio::test]
async fn pages_of_unknown_ids_create_no_internal_topics() {
    let (server, client) = start().await;
    for path in ["/groups/view?id=x", "/transactions/view?id=x", "/api/v1/groups/reset?id=x&to=earliest"] {
        assert_eq!(server.http().get(path).await.status, 404, "{path}");
    }
    assert_eq!(client.admin().list_topics().await.unwrap().len(), 1);
}
