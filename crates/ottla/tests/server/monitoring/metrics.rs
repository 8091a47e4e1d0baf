//! The Prometheus endpoints, and the queries for a node's traffic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{Client, IsolationLevel, NewTopic, OffsetSpec, TopicPartition};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset, TopicId};
use ottla_reports::Cluster;
use ottla_reports::report::{HistoryQuery, MetricsQuery, NodeQuery};
use rustix::process::Signal;

use crate::command::Shell;
use crate::harness::{Server, eventually};
use crate::mirrors::with_mirror;

const TRAFFIC: &str = "kafka_server_brokertopicmetrics";
const REQUESTS: &str = "kafka_network_requestmetrics";
const MISSING_BROKERS: &str = "ottla_cluster_scrape_missing_brokers";

/// The value of each series, by its name and labels as they were sent.
#[derive(Debug)]
struct Scrape(BTreeMap<String, f64>);

impl Scrape {
    /// Scrapes a node, and checks that each series occurs once and follows the type line of its metric.
    async fn of(node: &Server, path: &str) -> Self {
        let response = node.http().get(path).await;
        assert_eq!(response.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
        let mut series = BTreeMap::new();
        let mut metric = "none";
        for line in response.body.lines().filter(|line| !line.starts_with("# HELP ")) {
            let (key, value) = line.rsplit_once(' ').unwrap();
            if let Some(name) = key.strip_prefix("# TYPE ") {
                metric = name;
                continue;
            }
            assert!(key.starts_with(metric), "{line} follows the type of {metric}");
            assert_eq!(series.insert(key.to_owned(), value.parse().unwrap()), None, "{line}");
        }
        Self(series)
    }

    /// Polls a node until `condition` holds.
    async fn when(node: &Server, path: &str, what: &str, condition: impl Fn(&Self) -> bool) -> Self {
        eventually(what, async || Some(Self::of(node, path).await).filter(&condition)).await
    }

    fn get(&self, series: &str) -> Option<f64> {
        self.0.get(series).copied()
    }

    /// Returns the sum of the series that start with `prefix`.
    fn sum(&self, prefix: &str) -> f64 {
        self.0.iter().filter(|(series, _)| series.starts_with(prefix)).map(|(_, value)| value).sum()
    }

    fn names(&self) -> impl Iterator<Item = String> {
        self.0.keys().map(|series| series.split('{').next().unwrap().to_owned())
    }
}

fn node(shard_count: u16) -> Server {
    Server::new(shard_count).set("ottla.monitor.interval.ms", "200").set("offsets.topic.num.partitions", "3")
}

/// Starts three nodes, with the ids 1 to 3.
async fn cluster() -> [Server; 3] {
    let mut nodes = [(); 3].map(|()| with_mirror(node(2).set("ottla.registry.listener", "127.0.0.1:0"), ""));
    nodes.sort_by_key(|node| node.port);
    let seeds = nodes.each_ref().map(Server::address).join(",");
    let warehouse = format!("ottla.iceberg.warehouse.url=file://{}", nodes[0].path("").display());
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone(), "--set".into(), warehouse.clone()]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    nodes
}

/// Creates `orders`, and waits until its leaders serve it.
async fn create(client: &Client, partitions: i32) -> TopicId {
    let id = client.admin().create_topic(&NewTopic::new("orders").partitions(partitions)).await.unwrap().id;
    for partition in 0..partitions {
        let partition = TopicPartition::new("orders", partition);
        client
            .admin()
            .list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)
            .await
            .unwrap();
    }
    id
}

/// Sends a batch of two records to a partition, and fetches the whole partition. Returns the sizes of both.
async fn produce_and_fetch(client: &Client, topic_id: TopicId, index: i32) -> (f64, f64) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    // The records are large enough to be sent from their file.
    (0..2).for_each(|_| batch.append(Timestamp(1), None, Some(&[7; 50_000]), &[]).unwrap());
    let records = batch.build();
    let size = records.len();
    let connection = client.connection(client.leader("orders", index).await.unwrap().id).await.unwrap();
    let partition_data = vec![PartitionProduceData { index, records: Some(records.into()) }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), topic_id: topic_id.0, partition_data }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    assert_eq!(connection.send(&request).await.unwrap().responses[0].partition_responses[0].error_code, 0);

    let partition = FetchPartition { partition: index, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics =
        vec![FetchTopic { topic: "orders".into(), topic_id: topic_id.0, partitions: vec![partition] }];
    let request = FetchRequest { topics, min_bytes: 1, max_wait_ms: 60_000, ..Default::default() };
    let response = connection.send(&request).await.unwrap();
    (size as f64, response.responses[0].partitions[0].records.as_ref().unwrap().len() as f64)
}

async fn commit(client: &Client, group: &str) {
    let offsets = [(TopicPartition::new("orders", 0), Offset(1))];
    let results = client.admin().alter_group_offsets(group, &offsets).await.unwrap();
    assert!(results.into_iter().all(|(_, result)| result.is_ok()));
}

#[tokio::test]
async fn counters_equal_the_traffic_on_one_and_three_shards_and_outlive_the_topic_in_the_total() {
    for shard_count in [1, 3] {
        let mut node = node(shard_count);
        node.start().await;
        let client = node.client().await;
        let topic_id = create(&client, 6).await;
        let mut sent = 0.0;
        let mut received = 0.0;
        for partition in (0..6).chain(0..3) {
            let sizes = produce_and_fetch(&client, topic_id, partition).await;
            sent += sizes.0;
            received += sizes.1;
        }
        let expected = [
            (format!("{TRAFFIC}_bytesin_total"), sent),
            (format!("{TRAFFIC}_bytesin_total{{topic=\"orders\"}}"), sent),
            (format!("{TRAFFIC}_bytesout_total{{topic=\"orders\"}}"), received),
            (format!("{TRAFFIC}_messagesin_total{{topic=\"orders\"}}"), 18.0),
            (format!("{TRAFFIC}_totalproducerequests_total{{topic=\"orders\"}}"), 9.0),
            (format!("{TRAFFIC}_totalfetchrequests_total{{topic=\"orders\"}}"), 9.0),
            (format!("{REQUESTS}_errors_total{{request=\"Produce\",error=\"NONE\"}}"), 9.0),
            (format!("{REQUESTS}_totaltimems_count_total{{request=\"Fetch\"}}"), 9.0),
            (format!("{REQUESTS}_totaltimems_count_total{{request=\"FetchConsumer\"}}"), 9.0),
            ("ottla_request_duration_seconds_bucket{request=\"Produce\",le=\"+Inf\"}".to_owned(), 9.0),
        ];
        let is_exact = |it: &Scrape| expected.iter().all(|(series, value)| it.get(series) == Some(*value));
        let scrape = Scrape::when(&node, "/metrics", "the counters are exact", is_exact).await;
        assert_eq!(scrape.sum(&format!("{REQUESTS}_requests_total{{request=\"Produce\"")), 9.0);
        assert!(scrape.sum(&format!("{REQUESTS}_localtimems{{request=\"Produce\",quantile=\"0.50\"")) > 0.0);
        assert!(scrape.sum("kafka_server_socket_server_metrics_connection_count") >= 1.0);
        assert!(scrape.sum("ottla_shard_busy_seconds_total") > 0.0);
        for shard in 0..shard_count {
            let longest = scrape.get(&format!("ottla_shard_longest_step_seconds{{shard=\"{shard}\"}}"));
            assert!(longest.is_some_and(|seconds| seconds > 0.0), "shard {shard}: {longest:?}");
        }
        assert!(
            !scrape.0.keys().any(|series| series.contains("FetchFollower") || series.contains("JoinGroup"))
        );

        client.admin().delete_topics(&["orders"]).await.unwrap();
        let is_gone = |it: &Scrape| !it.0.keys().any(|series| series.contains("\"orders\""));
        let scrape = Scrape::when(&node, "/metrics", "the topic's series are gone", is_gone).await;
        assert_eq!(scrape.get(&expected[0].0), Some(sent));
    }
}

/// Returns the names of the series of each row of the reference page.
fn documented_names() -> BTreeSet<String> {
    let page = ottla_monitor::metrics::metrics_reference();
    let mut all = BTreeSet::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let suffixes = match cells[2] {
            "quantiles" => &["", "_count_total"][..],
            "histogram" => &["_bucket", "_sum", "_count"],
            _ => &[""],
        };
        for name in cells[1].split(", ").map(|name| name.trim_matches('`')) {
            all.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
        }
    }
    all
}

#[tokio::test]
async fn busy_cluster_emits_exactly_the_documented_metrics_and_each_node_serves_the_whole_cluster() {
    let nodes = cluster().await;
    let client = nodes[0].client().await;
    let topic_id = create(&client, 3).await;
    let mut sent = 0.0;
    for partition in 0..3 {
        sent += produce_and_fetch(&client, topic_id, partition).await.0;
    }
    commit(&client, "a\"} 1\n\\").await;
    for (name, key, other) in [("due", "ottla.delay.source", "later"), ("later", "ottla.delay.target", "due")]
    {
        client.admin().create_topic(&ottla_client::NewTopic::new(name).config(key, other)).await.unwrap();
    }
    let source = crate::admin::Cluster::start([node(1)]).await;
    source.create("copied", "").await;
    let definition = format!("bootstrap.servers={}", source.nodes[0].address());
    nodes.iter().for_each(|node| std::fs::write(node.path("prod.properties"), &definition).unwrap());
    source.run(&format!("mirror start prod --topic copied -b {}", nodes[0].address()));

    // The table has its own topic, because its reads would count as traffic.
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", nodes[0].address());
    shell.run("topic create archived", "").unwrap();
    shell.prints("produce archived", "1\n", "").await;
    shell.prints("table start archived --mode json", "", "running").await;

    let scrape_all = async || {
        let mut scrapes = Vec::new();
        for node in &nodes {
            scrapes.push(Scrape::of(node, "/metrics").await);
        }
        scrapes
    };
    let documented = documented_names();
    let mut emitted = BTreeSet::new();
    eventually("every documented metric is emitted", async || {
        emitted.extend(scrape_all().await.iter().flat_map(Scrape::names));
        emitted.extend(Scrape::of(&nodes[0], "/metrics/cluster").await.names());
        let missing: Vec<_> = documented.difference(&emitted).collect();
        println!("missing: {missing:?}");
        missing.is_empty().then_some(())
    })
    .await;
    assert_eq!(emitted, documented);

    eventually("the replicated bytes add up, and one controller is active", async || {
        let scrapes = scrape_all().await;
        let sum = |prefix: &str| scrapes.iter().map(|scrape| scrape.sum(prefix)).sum::<f64>();
        let appended = sum(&format!("{TRAFFIC}_bytesin_total{{"));
        let replicated = ["in", "out"].map(|way| sum(&format!("{TRAFFIC}_replicationbytes{way}_total")));
        let is_exact = sum(&format!("{TRAFFIC}_bytesin_total{{topic=\"orders\"}}")) == sent
            && replicated == [2.0 * appended; 2]
            && sum("kafka_controller_kafkacontroller_activecontrollercount") == 1.0
            && sum("kafka_server_raftmetrics_current_state{current_state=\"leader\"}") == 1.0;
        is_exact.then_some(())
    })
    .await;

    let lag = r#"kafka_consumergroup_lag{consumergroup="a\"} 1\n\\",topic="orders",partition="0"}"#;
    for node in &nodes {
        let is_whole = |it: &Scrape| {
            [it.get(lag), it.get("kafka_brokers"), it.get(MISSING_BROKERS)] == [1.0, 3.0, 0.0].map(Some)
                && it.sum("kafka_topic_partition_current_offset{topic=\"orders\"") == 6.0
        };
        let scrape = Scrape::when(node, "/metrics/cluster", "the node serves all series", is_whole).await;
        assert!(!scrape.names().any(|name| name.starts_with("kafka_server")));
    }
}

#[tokio::test]
async fn frozen_broker_is_missing_from_the_cluster_scrape_and_counts_as_isr_shrink_and_expand() {
    let nodes = cluster().await;
    let client = nodes[0].client().await;
    create(&client, 3).await;
    let controller = client.admin().describe_quorum().await.unwrap().leader.unwrap();
    let index = usize::try_from(controller.0 - 1).unwrap();
    let observer = &nodes[index];
    let frozen = &nodes[(index + 1) % 3];
    let shrinks = "kafka_server_replicamanager_isrshrinks_total";
    let before = Scrape::of(observer, "/metrics").await;
    frozen.signal(Signal::STOP);
    let scrape = Scrape::of(observer, "/metrics/cluster").await;
    assert!(scrape.get(MISSING_BROKERS) >= Some(1.0) && scrape.get("kafka_brokers").is_some(), "{scrape:?}");
    Scrape::when(observer, "/metrics", "the ISR has shrunk", |it| it.sum(shrinks) > before.sum(shrinks))
        .await;
    frozen.signal(Signal::CONT);
    let expands = "kafka_server_replicamanager_isrexpands_total";
    let has_expanded = |it: &Scrape| it.sum(expands) > before.sum(expands);
    Scrape::when(observer, "/metrics", "the ISR has expanded", has_expanded).await;
}

#[tokio::test]
async fn large_scrapes_are_complete_when_they_overlap_and_partition_series_can_be_disabled() {
    let mut node = node(2);
    node.start().await;
    let client = node.client().await;
    let name = "t".repeat(200);
    client.admin().create_topic(&NewTopic::new(&name).partitions(500)).await.unwrap();
    let replicas = format!("kafka_cluster_partition_replicascount{{topic=\"{name}\"");
    Scrape::when(&node, "/metrics", "all partitions are listed", |it| it.sum(&replicas) == 500.0).await;
    let scrape = || Scrape::of(&node, "/metrics");
    for scrape in <[_; 4]>::from(tokio::join!(scrape(), scrape(), scrape(), scrape())) {
        assert!(scrape.0.keys().map(String::len).sum::<usize>() > 1 << 20);
        assert_eq!((scrape.sum(&replicas), scrape.get("kafka_brokers")), (500.0, Some(1.0)));
    }

    node.stop(Signal::KILL).await;
    let mut node = node.set("ottla.metrics.per.partition.enable", "false");
    node.start().await;
    for path in ["/metrics", "/metrics/cluster"] {
        let scrape =
            Scrape::when(&node, path, "the topic is listed", |it| it.sum("kafka_topic_") > 0.0).await;
        assert!(!scrape.0.keys().any(|series| series.contains("partition=")), "{scrape:?}");
    }
}

#[tokio::test]
async fn blocked_shard_keeps_its_previous_counts_and_is_not_idle() {
    let mut node = node(1);
    node.start().await;
    let client = node.client().await;
    let (sent, _) = produce_and_fetch(&client, create(&client, 1).await, 0).await;
    let bytes_in = ["", "{topic=\"orders\"}"].map(|labels| format!("{TRAFFIC}_bytesin_total{labels}"));
    let has_bytes = |it: &Scrape| bytes_in.iter().all(|series| it.get(series) == Some(sent));
    Scrape::when(&node, "/metrics", "the bytes are counted", has_bytes).await;

    super::health::block_shard(&node).await;
    let idle = "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent";
    let scrape = Scrape::when(&node, "/metrics", "the shard is busy", |it| it.get(idle) == Some(0.0)).await;
    assert!(has_bytes(&scrape) && has_bytes(&Scrape::of(&node, "/metrics").await));
}

#[tokio::test]
async fn controller_only_node_serves_the_metrics_of_the_quorum_and_none_of_a_broker() {
    let node = node(1).set("process.roles", "controller");
    let listeners = format!("CONTROLLER://127.0.0.1:{}", node.port + 1);
    let mut node = node.set("listeners", &listeners);
    node.start().await;
    let is_active = |it: &Scrape| it.sum("kafka_controller_kafkacontroller_activecontrollercount") == 1.0;
    let scrape = Scrape::when(&node, "/metrics", "the controller is active", is_active).await;
    assert_eq!(scrape.get("kafka_server_raft_metrics_current_leader"), Some(1.0));
    assert_eq!(scrape.get("kafka_server_kafkaserver_brokerstate"), None);
    assert_eq!(Scrape::of(&node, "/metrics/cluster").await.get("kafka_brokers"), Some(0.0));
}

#[tokio::test]
async fn node_reports_its_history_to_users_that_may_describe_the_cluster() {
    let mut node = node(2)
        .set("authorizer.class.name", ottla_metadata::authorizer::STANDARD_AUTHORIZER)
        .set("allow.everyone.if.no.acl.found", "true");
    node.start().await;
    let client = node.client().await;
    let cluster = Cluster::new(client.clone());
    let id = BrokerId(1);
    produce_and_fetch(&client, create(&client, 1).await, 0).await;
    let sample = eventually("a sample has the produced records", async || {
        let history = cluster.query(id, &HistoryQuery { after: 0 }).await.ok()?;
        history.into_iter().find(|sample| sample.produce.is_some())
    })
    .await;
    assert_eq!(sample.at % 5_000, 0);
    assert!(sample.request_rate > 0.0 && sample.produce.is_some_and(|it| it.p50_ms > 0.0));
    let later = cluster.query(id, &HistoryQuery { after: sample.at }).await.unwrap();
    assert!(later.iter().all(|it| it.at > sample.at));
    let report = cluster.query(id, &NodeQuery {}).await.unwrap();
    assert_eq!((report.shard_count, report.version.as_str()), (2, env!("CARGO_PKG_VERSION")));
    assert!(
        report.resident_bytes > 1 << 20
            && report.connection_count >= 1
            && report.started_at < sample.at + 5_000
    );

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    assert!(cluster.query(id, &MetricsQuery {}).await.is_ok());
    shell.run("acl add * --operation alter --cluster", "").unwrap();
    let is_denied =
        async || (cluster.query(id, &MetricsQuery {}).await.err()?.code() == Some(denied)).then_some(());
    eventually("the series of all topics need CLUSTER_ACTION", is_denied).await;
    assert!(cluster.query(id, &NodeQuery {}).await.is_ok(), "ALTER implies DESCRIBE");
    shell.run("acl add * --deny --operation describe --cluster", "").unwrap();
    let is_denied =
        async || (cluster.query(id, &NodeQuery {}).await.err()?.code() == Some(denied)).then_some(());
    eventually("the node's state needs DESCRIBE", is_denied).await;
    assert_eq!(cluster.query(id, &HistoryQuery { after: 0 }).await.unwrap_err().code(), Some(denied));
}

#[tokio::test]
async fn applied_metadata_offset_reaches_the_high_watermark_and_waits_for_a_blocked_shard() {
    const APPLIED: &str = "kafka_server_brokermetadatametrics_last_applied_record_offset";
    const HIGH_WATERMARK: &str = "kafka_server_raftmetrics_high_watermark";
    let lag = |scrape: &Scrape| scrape.get(HIGH_WATERMARK).unwrap() - 1.0 - scrape.get(APPLIED).unwrap();

    let mut node = node(2);
    node.start().await;
    create(&node.client().await, 1).await;
    let scrape = Scrape::when(&node, "/metrics", "all is applied", |scrape| lag(scrape) == 0.0).await;
    let of_controller = scrape.get("kafka_controller_kafkacontroller_lastappliedrecordoffset");
    assert_eq!(of_controller, scrape.get(APPLIED));

    let pipe = super::health::block_shard(&node).await;
    Scrape::when(&node, "/metrics", "the shard is behind", |scrape| lag(scrape) > 0.0).await;

    drop(std::fs::File::options().write(true).open(pipe).unwrap());
    Scrape::when(&node, "/metrics", "the shard has caught up", |scrape| lag(scrape) == 0.0).await;
}
