//! The log of a node, its options, and the query for its recent lines.

use std::time::Duration;

use ottla_client::{Client, NewTopic, Producer, Record};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::report::{Event, EventsQuery};
use rustix::process::Signal;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::command::Shell;
use crate::harness::{Server, eventually};

/// Returns the lines that contain all of `parts`.
fn lines(node: &Server, parts: &[&str]) -> Vec<String> {
    let output = node.output();
    output.lines().filter(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned).collect()
}

async fn wait_for_line(node: &Server, parts: &[&str]) {
    eventually(&format!("a line has {parts:?}"), async || lines(node, parts).pop()).await;
}

async fn events(client: &Client, filter: &str) -> Vec<Event> {
    let query = EventsQuery { filter: filter.to_owned(), limit: 1_000 };
    Cluster::new(client.clone()).query(BrokerId(1), &query).await.unwrap()
}

#[tokio::test]
async fn frozen_node_is_logged_by_all_nodes_with_topic_names() {
    let mut nodes = [(); 3].map(|()| {
        Server::new(2).set("broker.session.timeout.ms", "4000").set("broker.heartbeat.interval.ms", "500")
    });
    nodes.sort_by_key(|node| node.port);
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let admin = nodes[1].client().await.admin();
    let is_formed = async || (admin.describe_quorum().await.ok()?.voters.len() == 3).then_some(());
    eventually("all nodes vote", is_formed).await;
    // The first seed has formed the cluster, so it is node 1 and the active controller.
    let wide = NewTopic::new("wide").partitions(36).replication_factor(3);
    admin.create_topic(&wide).await.unwrap();
    admin.create_topic(&NewTopic::new("alone").assign(0, [BrokerId(1)])).await.unwrap();
    let [frozen, others @ ..] = &nodes;
    wait_for_line(frozen, &["topic created", r#"topic="alone""#]).await;

    frozen.signal(Signal::STOP);
    let frozen_at = std::time::Instant::now();
    for node in others {
        wait_for_line(node, &["WARN", "broker fenced", "broker=1"]).await;
        wait_for_line(node, &["active controller changed"]).await;
        wait_for_line(node, &["leader changed", "wide", "1->"]).await;
        wait_for_line(node, &["ISR shrank", "count=", "wide ("]).await;
        wait_for_line(node, &["WARN", "partition offline", r#"partition="alone-0" from=1"#]).await;
    }
    // A new controller can fence its predecessor before that broker's own session timer expires.
    let has_expired = async || (frozen_at.elapsed().as_millis() > 4500).then_some(());
    eventually("the session timeout has passed", has_expired).await;
    frozen.signal(Signal::CONT);
    wait_for_line(frozen, &["WARN", "node was paused", "pause_ms="]).await;
    wait_for_line(frozen, &["WARN", "broker session expired"]).await;
    wait_for_line(frozen, &["broker session renewed"]).await;
    for node in others {
        wait_for_line(node, &["partition online", r#"partition="alone-0" to=1"#]).await;
        wait_for_line(node, &["ISR expanded", "wide"]).await;
        let output = node.output();
        assert!(output.rfind("broker unfenced broker=1") > output.find("broker fenced"));
    }

    // A restart does not repeat the history.
    let [_, restarted, other] = &mut nodes;
    restarted.stop(Signal::TERM).await;
    wait_for_line(other, &["INFO", "broker fenced: it has shut down"]).await;
    restarted.start().await;
    assert_eq!(lines(restarted, &["topic created"]), [""; 0]);
    assert_eq!(lines(other, &["request rejected"]), [""; 0]);
}

#[tokio::test]
async fn single_node_logs_json_and_starts_and_stops_without_warnings() {
    let mut node = Server::new(2).set("ottla.registry.listener", "127.0.0.1:0");
    node.arguments.extend(["--log-format".into(), "json".into()]);
    let log = |node: &Server| -> Vec<Value> {
        let output = node.output();
        let is_address =
            |line: &str| ["ready ", "console ", "registry "].iter().any(|it| line.starts_with(it));
        let lines = output.lines().filter(|line| !is_address(line));
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    node.start().await;
    node.client().await.admin().create_topic(&NewTopic::new("orders")).await.unwrap();
    node.stop(Signal::TERM).await;
    let created = log(&node).into_iter().find(|line| line["message"] == "topic created").unwrap();
    assert_eq!(created["fields"]["topic"], "orders");

    node.start().await;
    node.stop(Signal::TERM).await;
    let lines = log(&node);
    let messages: Vec<_> = lines.iter().map(|line| line["message"].as_str().unwrap()).collect();
    assert_eq!(
        messages,
        ["node starting", "resource limits", "node started", "node stopping", "node stopped"]
    );
    let start = &lines[0]["fields"];
    assert_eq!((&start["node_id"], &start["version"]), (&1.into(), &env!("CARGO_PKG_VERSION").into()));
    assert_eq!(start["log_dirs"], node.path("data").to_str().unwrap());
    assert!(
        start["listeners"].as_str().unwrap().contains(&node.address()) && start["cluster_id"].is_string()
    );

    node = node.set("num.partitions", "many");
    node.spawn();
    assert!(!node.wait_for_exit().await.success());
    assert!(log(&node)[0]["fields"]["error"].as_str().unwrap().contains("num.partitions"));
}

#[tokio::test]
async fn log_level_limits_output_but_not_recent_events_and_changes_at_runtime() {
    Shell::default().fails("serve --log-level loud", "possible values: error, warn");
    Shell::default().fails("serve --log-format xml", "possible values: text, json");
    Shell::default().with("OTTLA_LOG", "loud").fails("serve", "invalid OTTLA_LOG: `loud` is not a log level");
    let mut node = Server::new(1);
    node.arguments.extend(["--log-level".into(), "WARN".into()]);
    node.environment.push(("OTTLA_LOG".into(), "debug".into()));
    node.start().await;
    let client = node.client().await;
    client.admin().create_topic(&NewTopic::new("orders")).await.unwrap();
    let [created] = &events(&client, "ORDERS").await[..] else { panic!("not one event") };
    assert_eq!(
        (&*created.level, &*created.message, created.is_cluster_wide),
        ("INFO", "topic created", true)
    );
    assert_eq!(lines(&node, &["INFO"]), [""; 0]);

    let level = AlterableConfig { name: "root".into(), config_operation: 0, value: Some("TRACE".into()) };
    let logger = AlterConfigsResource { resource_type: 8, resource_name: "1".into(), configs: vec![level] };
    let request = IncrementalAlterConfigsRequest { resources: vec![logger], validate_only: false };
    assert_eq!(client.send_to_any(&request).await.unwrap().responses[0].error_code, 0);
    eventually("requests are traced", async || {
        client.refresh_all().await.unwrap();
        lines(&node, &["TRACE", "request completed"]).pop()
    })
    .await;
}

#[tokio::test]
async fn events_omit_names_that_acls_hide() {
    let mut node = Server::new(1)
        .set("authorizer.class.name", ottla_metadata::authorizer::STANDARD_AUTHORIZER)
        .set("allow.everyone.if.no.acl.found", "true");
    node.start().await;
    let client = node.client().await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    for topic in ["hidden", "public"] {
        client.admin().create_topic(&NewTopic::new(topic)).await.unwrap();
    }
    shell.run("acl add * --deny --operation all --topic hidden", "").unwrap();
    shell.fails("produce hidden", "TOPIC_AUTHORIZATION_FAILED");
    wait_for_line(&node, &["ACL created", "DENY User:*", "Topic:LITERAL:hidden"]).await;
    let visible = format!("{:?}", events(&client, "").await);
    assert!(visible.contains("public") && visible.contains("node started"), "{visible}");
    assert!(!visible.contains("hidden") && events(&client, "hidden").await.is_empty(), "{visible}");
}

#[tokio::test]
async fn missing_offsets_topic_is_logged_once_with_its_remedy() {
    let mut node = Server::new(1).set("offsets.topic.replication.factor", "3");
    node.start().await;
    let connection = node.connection().await;
    let request = FindCoordinatorRequest { coordinator_keys: vec!["billing".into()], ..Default::default() };
    for _ in 0..20 {
        assert_ne!(connection.send(&request).await.unwrap().coordinators[0].error_code, 0);
    }
    let message = "cannot create an internal topic: all groups hang";
    wait_for_line(&node, &[message, "__consumer_offsets", "lower offsets.topic.replication.factor"]).await;
    assert!(lines(&node, &[message]).len() < 5);
}

#[tokio::test]
async fn rejected_requests_are_logged_once_and_client_id_cannot_forge_a_line() {
    let mut node = Server::new(2);
    node.start().await;
    let client = Client::builder(node.address()).client_id("app\nERROR forged").connect().await.unwrap();
    client.admin().create_topic(&NewTopic::new("small").config("max.message.bytes", "200")).await.unwrap();
    let producer = Producer::builder(&client).not_idempotent().start();
    for _ in 0..30 {
        producer.send(Record::new("small").value(vec![0; 1_000])).await.unwrap().await.unwrap_err();
    }
    let rejected = concat!(
        r#"request rejected api=Produce error=MESSAGE_TOO_LARGE partition="small-0" "#,
        r#"client_id="app\nERROR forged" address=127.0.0.1"#
    );
    assert!((1..5).contains(&lines(&node, &[rejected, "max.message.bytes"]).len()));
    assert!(!node.output().contains("\nERROR"));

    client.admin().create_topic(&NewTopic::new("wide").replication_factor(5)).await.unwrap_err();
    let rejected = "request rejected api=CreateTopics error=INVALID_REPLICATION_FACTOR";
    wait_for_line(&node, &[rejected, r#"client_id="app"#, r#"reason="wide: "#]).await;
}

#[tokio::test]
async fn flood_of_one_event_is_limited_and_counted() {
    let mut node = Server::new(1).set("max.connections.per.ip", "1");
    node.start().await;
    let _admitted = node.connection().await;
    for _ in 0..200 {
        let mut stream = TcpStream::connect(node.address()).await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap_or(0), 0);
    }
    node.stop(Signal::TERM).await;
    let summaries = lines(&node, &["log lines suppressed", r#"event="connection rejected""#]);
    let counts = summaries.iter().map(|line| line.rsplit_once("count=").unwrap().1.parse::<usize>().unwrap());
    let logged = lines(&node, &["INFO", "connection rejected"]).len();
    assert_eq!((logged < 200, logged + counts.sum::<usize>()), (true, 200));
}

#[tokio::test]
async fn aborted_transactions_are_logged_with_their_cause() {
    let mut node = Server::new(2)
        .set("transaction.state.log.num.partitions", "1")
        .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100");
    node.start().await;
    let client = node.client().await;
    client.admin().create_topic(&NewTopic::new("orders")).await.unwrap();
    let start =
        async |id, timeout| Producer::builder(&client).start_transactional(id, timeout).await.unwrap();
    let long = Duration::from_secs(600);
    for (id, timeout, message) in [
        ("requested", long, "transaction aborted by its producer"),
        ("fenced", long, "transaction aborted: a new producer has fenced"),
        ("late", Duration::from_secs(1), "transaction aborted: it timed out"),
    ] {
        let mut producer = start(id, timeout).await;
        let mut transaction = producer.begin().await.unwrap();
        // On a slow machine, the short timeout can fail the record.
        let _ = transaction.send(Record::new("orders").value("a")).await.unwrap().await;
        match id {
            "requested" => transaction.abort().await.unwrap(),
            "fenced" => start(id, timeout).await.close().await,
            _ => {}
        }
        wait_for_line(&node, &[message, &format!("transactional_id={id:?}"), "orders-0"]).await;
    }
}
