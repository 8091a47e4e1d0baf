//! The queries, series and findings for replicas and disks.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use ottla_client::{Client, Consumer, GroupOptions, NewTopic, OffsetReset, Producer, Record};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::diagnosis::diagnose;
use ottla_reports::report::*;
use rustix::process::Signal;

use crate::command::Shell;
use crate::harness::{Server, eventually};

const INTERVAL: Duration = Duration::from_millis(200);
const FIRST: BrokerId = BrokerId(1);

/// A node that samples often. It is not started yet.
pub fn node() -> Server {
    let node = Server::new(2).set("offsets.topic.num.partitions", "2");
    node.set("transaction.state.log.num.partitions", "2").set("ottla.monitor.interval.ms", "200")
}

/// Starts the nodes as brokers 1 to 3, and returns a client once all of them vote.
pub async fn form_cluster(nodes: &mut [Server; 3]) -> Client {
    let seed = nodes[0].address();
    nodes[0].start().await;
    for node in &mut nodes[1..] {
        node.arguments.extend(["--join".into(), seed.clone()]);
        node.start().await;
    }
    let client = nodes[0].client().await;
    let has_voters = async || (client.admin().describe_quorum().await.ok()?.voters.len() == 3).then_some(());
    eventually("all nodes vote", has_voters).await;
    client
}

/// Creates a topic with one partition on these brokers.
pub async fn create_on(client: &Client, name: &str, brokers: &[i32], min_isr: usize) {
    let topic = NewTopic::new(name).assign(0, brokers.iter().copied().map(BrokerId));
    client.admin().create_topic(&topic.config("min.insync.replicas", min_isr.to_string())).await.unwrap();
}

async fn start(mut node: Server) -> (Server, Cluster) {
    node.start().await;
    let cluster = Cluster::new(node.client().await);
    (node, cluster)
}

/// Sends one record to each of `partitions`, and waits for all.
async fn produce(producer: &Producer, topic: &str, partitions: impl Iterator<Item = i32>) {
    let mut deliveries = Vec::new();
    for partition in partitions {
        deliveries.push(producer.send(Record::new(topic).partition(partition).value("value")).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
}

async fn wait_for_finding(cluster: &Cluster, kind: &str) -> Finding {
    let find =
        async || diagnose(cluster).await.ok()?.all_findings().find(|finding| finding.kind == kind).cloned();
    eventually(&format!("there is a finding {kind}"), find).await
}

/// Waits until the findings have exactly these kinds, in alphabetical order. Returns them in that order.
async fn wait_for_kinds(cluster: &Cluster, kinds: &[&str]) -> Vec<Finding> {
    let mut printed = Vec::new();
    eventually(&format!("the findings are {kinds:?}"), async || {
        let mut findings: Vec<_> = diagnose(cluster).await.ok()?.all_findings().cloned().collect();
        findings.sort_by(|a, b| a.kind.cmp(&b.kind));
        let found: Vec<_> = findings.iter().map(|it| it.kind.clone()).collect();
        if found != printed {
            eprintln!("{findings:#?}");
            printed.clone_from(&found);
        }
        (found == kinds).then_some(findings)
    })
    .await
}

/// Waits until the nodes that emit each series report these values, in ascending order.
async fn wait_for_series(nodes: &[Server], expected: &[(&str, &[f64])]) {
    for (series, values) in expected {
        eventually(&format!("{series} is {values:?}"), async || {
            let mut found = Vec::<f64>::new();
            for node in nodes {
                let text = node.http().get("/metrics").await.body;
                let lines = text.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
                found.extend(lines.map(|value| value.parse::<f64>().unwrap()));
            }
            found.sort_by(f64::total_cmp);
            (found == *values).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn queries_cover_every_page_of_every_shard_and_follow_deletions() {
    let (node, cluster) = start(node()).await;
    let admin = cluster.admin();
    let producer = Producer::builder(cluster.client()).start();
    admin.create_topic(&NewTopic::new("Orders").partitions(600)).await.unwrap();
    admin.create_topic(&NewTopic::new("returns")).await.unwrap();
    produce(&producer, "Orders", [0, 599, 599].into_iter()).await;

    let all = ReplicasQuery { topic: "Orders".into(), first_partition: 0, limit: usize::MAX };
    let replicas = eventually("all replicas are sampled", async || {
        let replicas = cluster.query(FIRST, &all).await.unwrap();
        let is_settled = |it: &ReplicaReport| it.records_in_rate == 0.0;
        let total: i64 = replicas.iter().map(|it| it.high_watermark).sum();
        (replicas.len() == 600 && total == 3 && replicas.iter().all(is_settled)).then_some(replicas)
    })
    .await;
    let size_bytes = replicas[599].size_bytes;
    let total_bytes = replicas[599].size_bytes + replicas[0].size_bytes;
    let last = ReplicaReport {
        partition: 599,
        is_leader: true,
        size_bytes,
        log_end_offset: 2,
        high_watermark: 2,
        last_stable_offset: 2,
        ..Default::default()
    };
    let beyond_end = ReplicasQuery { first_partition: 599, limit: 5, ..all.clone() };
    assert_eq!(cluster.query(FIRST, &beyond_end).await.unwrap(), [last]);
    assert_eq!(
        cluster.query(FIRST, &ReplicasQuery { first_partition: i32::MAX, ..all.clone() }).await.unwrap(),
        []
    );

    let usage = TopicUsageQuery { topics: vec!["Orders".into(), "unknown".into(), "Orders".into()] };
    let expected = TopicUsage {
        topic: "Orders".into(),
        leader_bytes: total_bytes,
        replica_bytes: total_bytes,
        record_count: 3,
        ..Default::default()
    };
    assert_eq!(cluster.query(FIRST, &usage).await.unwrap(), [expected]);
    let page = TopicsQuery { filter: "R".into(), offset: 1, limit: 1, ..Default::default() };
    let page = cluster.query(FIRST, &page).await.unwrap();
    assert_eq!((page.total, page.items.len(), page.items[0].name.as_str()), (2, 1, "returns"));
    let totals = cluster.query(FIRST, &ClusterQuery {}).await.unwrap();
    assert_eq!((totals.topic_count, totals.partition_count, totals.brokers[0].leader_count), (2, 601, 601));
    let disk = cluster.query(FIRST, &DisksQuery {}).await.unwrap().remove(0);
    assert_eq!((disk.path.as_ref(), disk.log_bytes), (node.path("data").as_path(), total_bytes));
    assert!(0 < disk.free_bytes && disk.free_bytes < disk.total_bytes, "{disk:?}");
    let size_series = format!("ottla_disk_size_bytes{{log_directory=\"{}\"}}", disk.path);
    let expected: [(&str, &[f64]); 4] = [
        (r#"kafka_log_log_size{topic="Orders",partition="599"}"#, &[size_bytes as f64]),
        (r#"kafka_topic_partition_current_offset{topic="Orders",partition="599"}"#, &[2.0]),
        ("kafka_server_replicamanager_leadercount", &[601.0]),
        (&size_series, &[disk.total_bytes as f64]),
    ];
    wait_for_series(std::slice::from_ref(&node), &expected).await;

    admin.delete_topics(&["Orders"]).await.unwrap();
    admin.create_topic(&NewTopic::new("Orders")).await.unwrap();
    eventually("only the new topic is sampled", async || {
        let empty = ReplicaReport { is_leader: true, ..Default::default() };
        (cluster.query(FIRST, &all).await.unwrap() == [empty]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn queries_and_findings_omit_what_acls_hide() {
    let node = node().set("authorizer.class.name", ottla_metadata::authorizer::STANDARD_AUTHORIZER);
    let (node, cluster) = start(node.set("allow.everyone.if.no.acl.found", "true")).await;
    let producer = Producer::builder(cluster.client());
    let mut producer = producer.start_transactional("app", Duration::from_secs(600)).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    for topic in ["hidden", "public"] {
        cluster.admin().create_topic(&NewTopic::new(topic)).await.unwrap();
        transaction.send(Record::new(topic).value("value")).await.unwrap().await.unwrap();
    }
    wait_for_kinds(&cluster, &["hung_transaction", "hung_transaction", "single_node"]).await;

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    shell.run("acl add * --deny --operation all --topic hidden", "").unwrap();
    shell.run("acl add * --deny --operation all --cluster", "").unwrap();
    let findings = wait_for_kinds(&cluster, &["hung_transaction"]).await;
    let topics = vec!["hidden".to_owned(), "public".to_owned()];
    let listing = cluster.query(FIRST, &TopicsQuery { limit: 10, ..Default::default() }).await.unwrap();
    let usage = cluster.query(FIRST, &TopicUsageQuery { topics: topics.clone() }).await.unwrap();
    let load = cluster.query(FIRST, &TopicLoadQuery { topics }).await.unwrap();
    for result in [format!("{findings:?}"), format!("{listing:?}"), format!("{usage:?}"), format!("{load:?}")]
    {
        assert!(result.contains("public") && !result.contains("hidden"), "{result}");
    }
    let totals = cluster.query(FIRST, &ClusterQuery {}).await.unwrap();
    assert_eq!((listing.total, totals.topic_count, totals.brokers[0].listeners.len()), (1, 1, 0));
    let replicas = ReplicasQuery { topic: "hidden".into(), first_partition: 0, limit: 1 };
    let errors = [
        cluster.query(FIRST, &replicas).await.unwrap_err().code(),
        cluster.query(FIRST, &DisksQuery {}).await.unwrap_err().code(),
        cluster.query(FIRST, &SafeToStopQuery { node: 1 }).await.unwrap_err().code(),
    ];
    let of_cluster = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert_eq!(errors, [Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), of_cluster, of_cluster]);
}

#[tokio::test]
async fn hung_transaction_is_found_and_the_command_in_its_remedy_clears_it() {
    let (node, cluster) = start(node()).await;
    cluster.admin().create_topic(&NewTopic::new("orders").partitions(2)).await.unwrap();
    let plain = Producer::builder(cluster.client()).start();
    let producer = Producer::builder(cluster.client());
    let mut producer = producer.start_transactional("app", Duration::from_secs(600)).await.unwrap();
    produce(&plain, "orders", [1, 1].into_iter()).await;
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("orders").partition(1).value("value")).await.unwrap().await.unwrap();
    produce(&plain, "orders", [1; 4].into_iter()).await;

    let finding = wait_for_finding(&cluster, "hung_transaction").await;
    assert_eq!((finding.severity, &finding.subject), (Severity::Warning, &Subject::Topic("orders".into())));
    assert!(finding.evidence[0].contains("starts at offset 2, and holds back 5 records"), "{finding:?}");
    let nodes = [node];
    let held_back = r#"kafka_cluster_partition_laststableoffsetlag{topic="orders",partition="1"}"#;
    wait_for_series(&nodes, &[(held_back, &[5.0])]).await;
    let no_age = "\nottla_oldest_open_transaction_age_seconds 0\n";
    assert!(!nodes[0].http().get("/metrics").await.body.contains(no_age));

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", nodes[0].address());
    let commands: Vec<_> = finding.remedy.split('`').filter_map(|part| part.strip_prefix("ottla ")).collect();
    shell.prints(commands[0], "", "app").await;
    shell.run(&commands[1].replace("ID", "app --yes"), "").unwrap();
    assert_eq!(wait_for_kinds(&cluster, &["single_node"]).await[0].severity, Severity::Notice);
    wait_for_series(&nodes, &[(held_back, &[0.0]), ("ottla_oldest_open_transaction_age_seconds", &[0.0])])
        .await;
}

#[tokio::test]
async fn skewed_partition_is_found_across_nodes_and_clears_when_the_load_spreads() {
    let mut nodes = [node(), node(), node()];
    let cluster = Cluster::new(form_cluster(&mut nodes).await);
    cluster.admin().create_topic(&NewTopic::new("orders").partitions(3)).await.unwrap();
    let producer = Producer::builder(cluster.client()).start();
    let write = async |counts: [usize; 3]| -> Infallible {
        loop {
            let partitions = (0..).zip(counts).flat_map(|(index, count)| std::iter::repeat_n(index, count));
            tokio::join!(produce(&producer, "orders", partitions), tokio::time::sleep(INTERVAL / 4));
        }
    };
    let finding = tokio::select! {
        finding = wait_for_finding(&cluster, "skewed_partition") => finding,
        never = write([5, 5, 190]) => match never {},
    };
    assert!(finding.summary.starts_with("Partition 2 receives 9"), "{finding:?}");

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", nodes[0].address());
    let command = finding.remedy.split('`').find_map(|part| part.strip_prefix("ottla ")).unwrap();
    shell
        .prints(&format!("{command} --last 100"), "", "1 distinct key in the last 100 records of orders-2")
        .await;

    tokio::select! {
        _ = wait_for_kinds(&cluster, &[]) => {}
        never = write([190; 3]) => match never {},
    }
}

#[tokio::test]
async fn offline_directory_is_found_until_a_restart_with_a_working_one() {
    let mut node = node();
    let good = node.path("data");
    let bad = node.path("bad");
    node = node.set("log.dirs", &format!("{},{}", good.display(), bad.display()));
    let (mut node, cluster) = start(node).await;
    let topic = NewTopic::new("orders").partitions(4).config("segment.ms", "1");
    cluster.admin().create_topic(&topic).await.unwrap();
    produce(&Producer::builder(cluster.client()).start(), "orders", 0..4).await;

    // A write to the missing directory fails when it rolls a segment.
    std::fs::rename(&bad, node.path("moved")).unwrap();
    let producer = Producer::builder(cluster.client()).start();
    let finding = eventually("the directory is offline", async || {
        for partition in 0..4 {
            drop(producer.send(Record::new("orders").partition(partition).value("value")).await);
        }
        diagnose(&cluster).await.ok()?.findings.into_iter().find(|it| it.kind == "disk_offline")
    })
    .await;
    assert_eq!((finding.severity, &finding.subject), (Severity::Critical, &Subject::Broker(1)));
    assert!(finding.evidence[0].starts_with(bad.to_str().unwrap()), "{finding:?}");
    let expected: [(&str, &[f64]); 2] = [
        ("kafka_log_logmanager_offlinelogdirectorycount", &[1.0]),
        ("kafka_server_replicamanager_offlinereplicacount", &[2.0]),
    ];
    wait_for_series(std::slice::from_ref(&node), &expected).await;

    node.stop(Signal::KILL).await;
    std::fs::rename(node.path("moved"), &bad).unwrap();
    node.start().await;
    let sampled: [(&str, &[f64]); 1] = [("kafka_log_logmanager_offlinelogdirectorycount", &[0.0])];
    wait_for_series(std::slice::from_ref(&node), &sampled).await;
    wait_for_kinds(&cluster, &["single_node"]).await;
}

#[tokio::test]
async fn each_single_point_of_failure_is_found_and_a_failed_broker_causes_what_they_predict() {
    let mut nodes = ["a", "a", "b"].map(|rack| node().set("broker.rack", rack));
    let client = form_cluster(&mut nodes).await;
    let cluster = Cluster::new(client.clone());
    create_on(&client, "alone", &[3], 1).await;
    create_on(&client, "strict", &[1, 3], 2).await;
    create_on(&client, "nearby", &[1, 2], 1).await;
    let risks = ["no_spare_replica", "single_rack", "single_replica"];
    for (finding, name) in wait_for_kinds(&cluster, &risks).await.iter().zip(["strict", "nearby", "alone"]) {
        assert!(finding.evidence[0].ends_with(&format!("Affected: {name}-0.")), "{finding:?}");
    }
    let leader = r#"kafka_topic_partition_leader{topic="alone",partition="0"}"#;
    let healthy: [(&str, &[f64]); 6] = [
        (leader, &[3.0]),
        ("kafka_brokers", &[3.0]),
        (r#"kafka_topic_partitions{topic="strict"}"#, &[1.0]),
        (r#"kafka_cluster_partition_replicascount{topic="strict",partition="0"}"#, &[0.0, 2.0]),
        ("kafka_server_replicamanager_underreplicatedpartitions", &[0.0; 3]),
        ("kafka_controller_kafkacontroller_offlinepartitionscount", &[0.0; 3]),
    ];
    wait_for_series(&nodes, &healthy).await;

    nodes[2].stop(Signal::KILL).await;
    let mut kinds = [
        &risks[..],
        &["fenced_broker", "missing_voter", "offline_partitions", "under_min_isr", "under_replicated"],
    ]
    .concat();
    kinds.sort_unstable();
    let findings = wait_for_kinds(&cluster, &kinds).await;
    let about =
        |kind: &str| findings.iter().find(|it| it.kind == kind).map(|it| (it.severity, it.subject.clone()));
    assert_eq!(about("fenced_broker"), Some((Severity::Critical, Subject::Broker(3))));
    let cause = findings.iter().find(|finding| finding.kind == "fenced_broker").unwrap();
    assert_eq!(cause.effects.len(), 4, "{cause:#?}");
    assert_eq!(about("under_replicated"), Some((Severity::Warning, Subject::Broker(3))));
    assert_eq!(about("offline_partitions"), Some((Severity::Critical, Subject::Topic("alone".into()))));
    assert_eq!(about("under_min_isr"), Some((Severity::Critical, Subject::Topic("strict".into()))));
    let degraded: [(&str, &[f64]); 6] = [
        (leader, &[-1.0]),
        ("kafka_brokers", &[2.0]),
        ("kafka_server_replicamanager_underreplicatedpartitions", &[0.0, 1.0]),
        ("kafka_server_replicamanager_underminisrpartitioncount", &[0.0, 1.0]),
        ("kafka_controller_kafkacontroller_offlinepartitionscount", &[1.0, 1.0]),
        ("kafka_controller_kafkacontroller_fencedbrokercount", &[1.0, 1.0]),
    ];
    wait_for_series(&nodes[..2], &degraded).await;

    nodes[2].start().await;
    wait_for_kinds(&cluster, &risks).await;
    wait_for_series(&nodes, &healthy).await;
    client.admin().delete_topics(&["alone", "strict", "nearby"]).await.unwrap();
    wait_for_kinds(&cluster, &[]).await;
}

#[tokio::test]
async fn leader_without_a_session_stops_reporting_its_partitions() {
    let mut nodes = [node(), node(), node()];
    let client = form_cluster(&mut nodes).await;
    create_on(&client, "orders", &[3, 1], 1).await;
    let leader = r#"kafka_topic_partition_leader{topic="orders",partition="0"}"#;
    wait_for_series(&nodes[2..], &[(leader, &[3.0])]).await;
    nodes[..2].iter().for_each(|node| node.signal(Signal::STOP));
    // Its image is unchanged, and it stays ready for the clients that still reach it.
    wait_for_series(&nodes[2..], &[(leader, &[]), ("kafka_server_replicamanager_leadercount", &[1.0])]).await;
    assert_eq!(nodes[2].http().get("/readyz").await.status, 200);
    assert_eq!(nodes[2].http().get("/safe-to-stop").await.json()["reasons"][0]["kind"], "no_controller");
}

#[tokio::test]
async fn quorum_of_two_is_found_until_a_third_node_joins() {
    let (first, cluster) = start(node()).await;
    let mut others = [node(), node()];
    for (node, kinds) in others.iter_mut().zip([&["small_quorum"][..], &[]]) {
        node.arguments.extend(["--join".into(), first.address()]);
        node.start().await;
        wait_for_kinds(&cluster, kinds).await;
    }
}

#[tokio::test]
async fn offsets_topic_that_needs_more_brokers_is_found() {
    let (_node, cluster) = start(node().set("offsets.topic.replication.factor", "3")).await;
    wait_for_kinds(&cluster, &["cannot_create_topic", "single_node"]).await;
}

#[tokio::test]
async fn lost_voters_and_lost_quorum_are_found_and_the_overview_still_loads() {
    let mut nodes = [node(), node(), node(), node()];
    let voters = (1..).zip(&nodes[..3]).map(|(id, it)| format!("{id}@127.0.0.1:{}", it.port));
    let voters = voters.collect::<Vec<_>>().join(",");
    for (id, node) in (1..).zip(&mut nodes) {
        let (role, listener) = if id < 4 { ("controller", "CONTROLLER") } else { ("broker", "PLAINTEXT") };
        let config = format!(
            "node.id={id}\nprocess.roles={role}\nlisteners={listener}://{}\nlog.dirs={}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n\
             ottla.replication.factor.max=3\ntransaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.min.isr=1",
            node.address(),
            node.path("data").display()
        );
        let path = node.path("server.properties").display().to_string();
        std::fs::write(&path, config).unwrap();
        let format = format!("storage format --config {path} --cluster-id MkU3OEVBNTcwNTJENDM2Qg");
        Shell::default().run(&format, "").unwrap();
        node.arguments = vec!["--config".into(), path];
        node.spawn();
    }
    nodes[3].wait_until_ready().await;
    let cluster = Cluster::new(nodes[3].client().await);
    wait_for_kinds(&cluster, &[]).await;
    nodes[0].stop(Signal::KILL).await;
    assert!(wait_for_finding(&cluster, "missing_voter").await.evidence[0].contains("Controller"));
    nodes[1].stop(Signal::KILL).await;
    assert_eq!(wait_for_finding(&cluster, "no_controller").await.severity, Severity::Critical);
    let overview = nodes[3].http().get("/api/v1/overview").await.body;
    assert!(overview.contains("no_controller") && overview.contains(r#""unavailable":[]"#), "{overview}");
    nodes[..2].iter_mut().for_each(Server::spawn);
    wait_for_kinds(&cluster, &[]).await;
}

#[tokio::test]
async fn healthy_cluster_under_load_has_no_findings() {
    let mut nodes = [node(), node(), node()];
    let client = form_cluster(&mut nodes).await;
    let topic = NewTopic::new("orders").partitions(6).config("min.insync.replicas", "2");
    client.admin().create_topic(&topic).await.unwrap();
    let cluster = Cluster::new(nodes[1].client().await);
    let producer = Producer::builder(&client).start();
    let write = async {
        loop {
            let partitions = (0..6).cycle().take(120);
            tokio::join!(produce(&producer, "orders", partitions), tokio::time::sleep(INTERVAL / 4));
        }
    };
    let read = async {
        let mut consumer =
            Consumer::builder(&nodes[2].client().await).offset_reset(OffsetReset::Earliest).build();
        // The rules count samples, so the commit interval shrinks with the monitor's.
        let group = GroupOptions { auto_commit: Some(INTERVAL), ..GroupOptions::new("billing") };
        consumer.subscribe(group, vec!["orders".to_owned()]).await;
        loop {
            consumer.poll(INTERVAL).await.unwrap();
        }
    };
    let watch = async {
        let group = GroupQuery { id: "billing".into() };
        eventually("the group commits", async || {
            let mut reports = cluster.query_all(&group).await.ok()?.results.into_iter().filter_map(|it| it.1);
            reports.next()?.partitions.iter().any(|it| it.offset > Some(0)).then_some(())
        })
        .await;
        // This is longer than the window of every rule.
        let started = Instant::now();
        let mut ticks = tokio::time::interval(INTERVAL);
        while started.elapsed() < INTERVAL * 150 {
            let diagnosis = diagnose(&cluster).await.unwrap();
            assert!(diagnosis.findings.is_empty() && diagnosis.health.is_complete, "{diagnosis:#?}");
            ticks.tick().await;
        }
        let loads = cluster.query_all(&TopicLoadQuery::default()).await.unwrap().results;
        assert_eq!(loads.iter().flat_map(|it| &it.1).map(|it| it.measured_count).sum::<usize>(), 6);
    };
    tokio::select! {
        () = watch => {}
        () = write => {}
        () = read => {}
    }
}
