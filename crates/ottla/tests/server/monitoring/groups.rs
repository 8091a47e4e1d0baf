//! The lag, the rebalances and the series of groups.

mod findings;
mod fixture;

use std::time::{Duration, Instant};

use ottla_client::{
    AcknowledgeType, Acl, AclOperation, AclPermission, NewTopic, Offset, PatternType, Producer, Record,
    ResourceType, ShareConsumer, TopicPartition,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{GroupQuery, GroupReport, GroupsQuery, LogRangesQuery, LogRangesTopic};
use rustix::process::Signal;

use self::fixture::{Fixture, node, now_ms};
use super::partitions::form_cluster;
use crate::harness::{Server, TIMEOUT, eventually};

const HOUR_MS: i64 = 3_600_000;

/// Checks that `seconds` is the age of a record with this timestamp, in a recent sample.
#[track_caller]
fn assert_age(seconds: Option<f64>, timestamp: i64) {
    let sampled_at = timestamp + (seconds.unwrap() * 1e3) as i64;
    assert!((-1..60_000).contains(&(now_ms() - sampled_at)), "{seconds:?} is not the age of {timestamp}");
}

/// Lets a share group read `orders` from its start, and accept the records at `accepted` of each partition.
async fn consume_shared(fixture: &Fixture, group: &str, partition_count: i32, accepted: &[i64]) {
    let starts: Vec<_> =
        (0..partition_count).map(|it| (TopicPartition::new("orders", it), Offset(0))).collect();
    eventually("the start offsets are set", async || {
        let results = fixture.client.admin().alter_share_group_offsets(group, &starts).await.ok()?;
        results.iter().all(|(_, result)| result.is_ok()).then_some(())
    })
    .await;
    let mut consumer = ShareConsumer::builder(&fixture.client, group).subscribe(["orders"]);
    let mut missing = accepted.len() * starts.len();
    let mut held = Vec::new();
    eventually("the records are accepted", async || {
        for record in consumer.poll(Duration::from_millis(200)).await.unwrap() {
            if accepted.contains(&record.record.offset.0) {
                consumer.acknowledge(record, AcknowledgeType::Accept);
                missing -= 1;
            } else {
                held.push(record);
            }
        }
        (missing == 0).then_some(())
    })
    .await;
    consumer.commit().await.unwrap();
    consumer.close().await.unwrap();
}

#[tokio::test]
async fn lag_of_group_that_was_hours_behind_at_startup_is_the_age_of_its_first_unread_record() {
    let (mut server, fixture) = Fixture::start(node(), 2).await;
    let start = now_ms();
    for hours in [5, 4, 3, 2] {
        fixture.produce_at("orders", 0, 10, start - hours * HOUR_MS).await;
    }
    fixture.produce_at("orders", 1, 10, start - HOUR_MS).await;
    fixture.commit("billing", "orders", &[(0, 15), (1, 10)]).await;
    server.stop(Signal::TERM).await;
    server.start().await;

    let report = fixture.report("billing", |it| it.summary.lag_seconds.is_some()).await;
    let offsets: Vec<_> = report.partitions.iter().map(|it| (it.offset, it.end_offset, it.lag)).collect();
    assert_eq!(offsets, [(Some(15), Some(40), Some(25)), (Some(10), Some(10), Some(0))]);
    assert_age(report.summary.lag_seconds, start - 4 * HOUR_MS);
    assert_eq!(report.partitions[1].lag_seconds, Some(0.0));
    let metrics = server.http().get("/metrics").await.body;
    for series in [
        r#"kafka_consumergroup_lag{consumergroup="billing",topic="orders",partition="0"} 25"#,
        r#"kafka_consumergroup_current_offset_sum{consumergroup="billing",topic="orders"} 25"#,
        r#"kafka_consumergroup_members{consumergroup="billing"} 0"#,
        r#"kafka_consumergroup_group_max_lag_seconds{group="billing"} 144"#,
        r#"ottla_group_lag_seconds{group="billing",topic="orders"} 144"#,
        "kafka_coordinator_group_groupmetadatamanager_numoffsets 2",
    ] {
        assert!(metrics.contains(series), "no {series} in {metrics}");
    }

    // Deleted records are not part of the lag.
    fixture.client.admin().delete_records(&[(TopicPartition::new("orders", 0), Some(Offset(32)))]).await;
    let report =
        fixture.report("billing", |it| it.summary.lag == Some(8) && it.summary.lag_seconds.is_some()).await;
    assert_age(report.summary.lag_seconds, start - 2 * HOUR_MS);
    assert_eq!([report.history.first(), report.history.last()].map(|it| it.unwrap().lag), [25, 8]);
    assert!(report.summary.lag_rate < Some(0.0));
}

#[tokio::test]
async fn assigned_partition_that_does_not_exist_hides_the_history_as_a_hidden_one_does() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    fixture.produce("orders", 0, 10).await;
    for (group, topic) in [("honest", "orders"), ("probing", "guessed")] {
        fixture.commit(group, "orders", &[(0, 1)]).await;
        fixture.report(group, |report| !report.history.is_empty()).await;
        let member_id = fixture.join_classic(group, "app").await;
        fixture.assign_classic(group, &member_id, topic).await;

        let report = fixture.report(group, |report| report.summary.state == "Stable").await;
        assert_eq!(report.history.is_empty(), topic == "guessed");
    }
}

#[tokio::test]
async fn markers_and_aborted_records_at_the_end_of_a_log_are_not_lag() {
    let (_server, fixture) = Fixture::start(node(), 1).await;
    let mut producer =
        Producer::builder(&fixture.client).start_transactional("writer", TIMEOUT).await.unwrap();
    let mut transact = async |is_committed: bool| {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send(Record::new("orders").value("x")).await.unwrap().await.unwrap();
        if is_committed { transaction.commit().await } else { transaction.abort().await }.unwrap();
    };
    let wait_for = async |end, lag| {
        let expected = (Some(end), Some(lag));
        fixture
            .report("billing", |it| {
                (it.partitions.first().and_then(|it| it.end_offset), it.summary.lag) == expected
            })
            .await
    };
    transact(true).await;
    fixture.commit("billing", "orders", &[(0, 1)]).await;
    assert_eq!(wait_for(2, 0).await.summary.lag_seconds, Some(0.0));
    transact(false).await;
    wait_for(4, 0).await;
    transact(true).await;
    wait_for(6, 5).await;
}

#[tokio::test]
async fn groups_of_all_four_kinds_are_listed_with_their_lag_and_rebalances() {
    let (server, fixture) = Fixture::start(node(), 1).await;
    fixture.produce("orders", 0, 10).await;
    for (group, offset) in [("classic", 1), ("consumer", 2), ("streams", 3)] {
        fixture.commit(group, "orders", &[(0, offset)]).await;
    }
    let member_id = fixture.join_classic("classic", "evil\nclient").await;
    fixture.join("consumer", "app", "m1").await;
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["orders".into()],
        ..Default::default()
    };
    let heartbeat = StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "s1".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".into()),
        ..Default::default()
    };
    assert_eq!(fixture.send("streams", "app", &heartbeat).await.error_code, 0);
    consume_shared(&fixture, "share", 1, &[0, 1, 5, 6, 7]).await;
    fixture.leave_classic("classic", &member_id, "consumer poll timeout has expired.").await;

    let query = GroupsQuery { is_sorted_by_lag: true, limit: 10, ..GroupsQuery::default() };
    let expected = [("classic", 9, 0), ("consumer", 8, 1), ("streams", 7, 1), ("share", 5, 0)];
    eventually("all groups have their lag", async || {
        let groups = fixture.cluster.query_any(&query).await.ok()?.items;
        let groups = groups.iter().map(|it| (&*it.kind, it.lag.unwrap_or(0), it.member_count));
        groups.eq(expected).then_some(())
    })
    .await;
    let described = fixture.client.admin().list_share_group_offsets("share").await.unwrap();
    assert_eq!(described.values().map(|it| (it.start.0, it.lag)).collect::<Vec<_>>(), [(2, Some(5))]);
    for (group, ..) in expected {
        let report = fixture.report(group, |it| it.summary.lag_seconds.is_some()).await;
        let first = report.rebalances.last().unwrap();
        assert_eq!((&*first.cause, first.host.as_deref()), ("member joined", Some("127.0.0.1")));
    }
    let report = fixture.report("classic", |it| it.rebalance_count == 2).await;
    assert_eq!(report.rebalances[0].reason.as_deref(), Some("consumer poll timeout has expired."));
    let output = server.output();
    let line = output.lines().find(|line| line.contains("member exceeded max.poll.interval.ms")).unwrap();
    for part in ["group rebalance", "classic", r"evil\nclient", "127.0.0.1", "epoch=2"] {
        assert!(line.contains(part), "no {part} in {line}");
    }
}

#[tokio::test]
async fn lag_spans_nodes_and_is_unknown_while_a_leader_is_frozen() {
    let mut nodes = [(); 3].map(|()| node());
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let fixture = Fixture::connect(&nodes[0]).await;
    let topic =
        (0..3).fold(NewTopic::new("orders"), |topic, index| topic.assign(index, [BrokerId(index + 1)]));
    eventually("all brokers are unfenced", async || fixture.client.admin().create_topic(&topic).await.ok())
        .await;
    let start = now_ms();
    for index in 0..3 {
        fixture.produce_at("orders", index, 10, start - i64::from(index + 1) * HOUR_MS).await;
    }
    fixture.commit("billing", "orders", &[(0, 1), (1, 2), (2, 3)]).await;
    consume_shared(&fixture, "workers", 3, &[0, 4]).await;
    for group in ["billing", "workers"] {
        let report =
            fixture.report(group, |it| it.summary.lag == Some(24) && it.summary.lag_seconds.is_some()).await;
        for (index, partition) in (1..).zip(&report.partitions) {
            assert_age(partition.lag_seconds, start - index * HOUR_MS);
        }
    }

    let id = fixture.client.group_coordinator("billing").await.unwrap();
    let port = fixture.client.cluster().brokers[&id].address.port;
    let (coordinator, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.port == port);
    let has_series = async |node: &Server, name: &str| {
        node.http().get("/metrics").await.body.contains(&format!("{name}{{consumergroup=\"billing\""))
    };
    assert!(!has_series(others[0], "members").await && !has_series(others[1], "members").await);
    others[0].signal(Signal::STOP);
    eventually("one partition has no lag", async || {
        let report = fixture.cluster.query(id, &GroupQuery { id: "billing".into() }).await.ok()??;
        let known_count = report.partitions.iter().filter(|partition| partition.lag.is_some()).count();
        (known_count == 2 && report.summary.lag.is_none() && report.summary.lag_seconds.is_none())
            .then_some(())
    })
    .await;
    assert!(has_series(coordinator[0], "members").await && !has_series(coordinator[0], "lag_sum").await);

    // Without a quorum the coordinator's session expires, although its metadata still names it the leader.
    others[1].signal(Signal::STOP);
    eventually("the series end", async || (!has_series(coordinator[0], "members").await).then_some(())).await;
}

#[tokio::test]
async fn records_that_a_share_group_has_accepted_last_are_not_unread() {
    // Some of the states are then on the node of the group's coordinator, and some on the others.
    const PARTITION_COUNT: i32 = 12;
    let mut nodes = [(); 3].map(|()| node());
    form_cluster(&mut nodes).await;
    let fixture = Fixture::connect(&nodes[0]).await;
    let start = now_ms();
    fixture.client.admin().create_topic(&NewTopic::new("orders").partitions(PARTITION_COUNT)).await.unwrap();
    for index in 0..PARTITION_COUNT {
        fixture.produce_at("orders", index, 2, start - 5 * HOUR_MS).await;
    }
    consume_shared(&fixture, "workers", PARTITION_COUNT, &[0, 1]).await;
    for index in 0..PARTITION_COUNT {
        fixture.produce_at("orders", index, 1, start - HOUR_MS).await;
    }
    let is_current = |it: &GroupReport| {
        it.summary.lag_seconds.is_some()
            && it.partitions.iter().all(|it| it.end_offset == Some(3) && it.lag == Some(1))
    };
    for partition in fixture.report("workers", is_current).await.partitions {
        assert_eq!(partition.offset, Some(2));
        assert_age(partition.lag_seconds, start - HOUR_MS);
    }
}

#[tokio::test]
async fn acls_hide_groups_topics_and_their_lag() {
    let server = node()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", "true");
    let (_server, fixture) = Fixture::start(server, 1).await;
    let admin = fixture.client.admin();
    admin.create_topic(&NewTopic::new("secret").config("retention.ms", "600000")).await.unwrap();
    fixture.produce("orders", 0, 10).await;
    fixture.produce_at("secret", 0, 100, now_ms() - 550_000).await;
    for (group, topic) in [("billing", "orders"), ("billing", "secret"), ("hidden", "secret")] {
        fixture.commit(group, topic, &[(0, 1)]).await;
    }
    let member_id = fixture.join_classic("billing", "app").await;
    fixture.leave_classic("billing", &member_id, "unsubscribed from secret").await;
    fixture.finding("retention_risk", "billing").await;
    fixture.finding("retention_risk", "hidden").await;
    let id = fixture.client.topic("secret").await.unwrap().id.0.to_string();
    let deny = async |resource_type, name: &str, operation| {
        let principal = "User:*".into();
        let host = "*".into();
        let permission = AclPermission::DENY;
        let resource_name = name.into();
        let pattern_type = PatternType::LITERAL;
        let acl = Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission };
        admin.create_acls(&[acl]).await.unwrap();
    };
    deny(ResourceType::GROUP, "hidden", AclOperation::ALL).await;
    deny(ResourceType::TOPIC, "secret", AclOperation::ALL).await;

    let report = fixture.report("billing", |it| it.summary.lag == Some(9)).await;
    assert!(!format!("{report:?}").contains("secret") && report.history.is_empty(), "{report:?}");
    let list = async |topic: Option<&str>| {
        let query = GroupsQuery { topic: topic.map(str::to_owned), limit: 10, ..GroupsQuery::default() };
        fixture.cluster.query_any(&query).await.unwrap().total
    };
    assert_eq!([list(None).await, list(Some("orders")).await, list(Some("secret")).await], [1, 1, 0]);
    assert_eq!(fixture.cluster.query_any(&GroupQuery { id: "hidden".into() }).await.unwrap(), None);
    assert_eq!(fixture.findings().await, []);

    // Other nodes need CLUSTER_ACTION, and no right on the topic.
    let query = LogRangesQuery {
        topics: vec![LogRangesTopic { id, partitions: vec![(0, Some(i64::MIN)), (-1, None)] }],
    };
    let ranges = fixture.cluster.query_any(&query).await.unwrap();
    assert_eq!(ranges.iter().map(|it| Some(it.as_ref()?.end)).collect::<Vec<_>>(), [Some(100), None]);
    deny(ResourceType::CLUSTER, Acl::CLUSTER_NAME, AclOperation::CLUSTER_ACTION).await;
    eventually("the query is denied", async || {
        let error = fixture.cluster.query_any(&query).await.err()?;
        (error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)).then_some(())
    })
    .await;
}

/// Prints its measurements, which `--nocapture` shows.
#[tokio::test]
async fn ten_thousand_groups_are_sampled_in_pages_and_listed() {
    let mut server = node().set("ottla.monitor.interval.ms", "2000");
    server.environment.push(("OTTLA_LOG".into(), "ottla_monitor::groups=debug".into()));
    let (server, fixture) = Fixture::start(server, 3).await;
    fixture.produce("orders", 0, 1_000).await;
    fixture.commit("group-0", "orders", &[(0, 0)]).await;
    let topic = fixture.client.topic("orders").await.unwrap();
    // The commits of one connection are written one after another, and those of many share their flushes.
    let mut connections = Vec::new();
    for _ in 0..100 {
        connections.push(server.connection().await);
    }
    // A listing fails until all coordinators are loaded.
    eventually("the groups are listed", async || fixture.client.admin().list_groups().await.ok()).await;
    for first in (0..10_000).step_by(100) {
        let mut pending = Vec::new();
        for (index, connection) in (first..).zip(&connections) {
            let offsets = [(0, index % 1_000), (1, 0), (2, 0)];
            let request = fixture::commit_request(&format!("group-{index}"), &topic, &offsets);
            pending.push(connection.enqueue(&request, 8, TIMEOUT).await.unwrap());
        }
        for response in pending {
            assert_eq!(response.response().await.unwrap().topics[0].partitions[0].error_code, 0);
        }
    }
    fixture.report("group-9999", |it| it.summary.lag == Some(1)).await;
    let query = GroupsQuery { is_sorted_by_lag: true, limit: 50, ..GroupsQuery::default() };
    let (groups, elapsed) = eventually("all groups are listed", async || {
        let started = Instant::now();
        let groups = fixture.cluster.query_any(&query).await.ok()?;
        (groups.total == 10_000 && groups.items[49].lag_seconds.is_some())
            .then(|| (groups, started.elapsed()))
    })
    .await;
    assert!(groups.items.iter().map(|it| it.lag.unwrap()).eq((0..50).map(|rank| 1_000 - rank / 10)));
    let output = server.output();
    let lines: Vec<_> = output.lines().rev().filter(|line| line.contains("sampled")).take(5).collect();
    println!("query: {elapsed:?}\n{}", lines.join("\n"));
    assert!(lines.iter().any(|line| line.contains("page_count")), "no shard needed several pages");
}
