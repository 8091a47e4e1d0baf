//! The health probes and `ottla health`.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client::{ConfigChange, ConfigResource, NewTopic, TopicPartition};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::Cluster;
use ottla_reports::report::{ClusterQuery, Health, SafeToStopQuery};
use rustix::process::Signal;
use serde_json::json;

use super::partitions::{create_on, form_cluster, node};
use crate::command::Shell;
use crate::harness::{Server, eventually, free_ports};
use crate::http_client::Http;

/// Waits until a probe fails for exactly these reasons, or passes if there are none.
async fn wait_for(http: &Http, path: &str, kinds: &[&str]) -> Health {
    let mut printed = String::new();
    eventually(&format!("{path} reports {kinds:?}"), async || {
        let response = http.try_send("GET", path, "").await.ok()?;
        if response.body != printed {
            eprintln!("{}{path}: {}", http.address, response.body);
            printed.clone_from(&response.body);
        }
        let health: Health = serde_json::from_value(response.json()).unwrap();
        assert_eq!(response.status, if health.reasons.is_empty() { 200 } else { 503 });
        health.reasons.iter().map(|it| &it.kind).eq(kinds).then_some(health)
    })
    .await
}

/// Blocks a shard until the named pipe at the returned path is opened for writing, as a disk that hangs
/// would. A shard reads few files itself; one is the `partition.metadata` of an offline log that it deletes.
pub(super) async fn block_shard(node: &Server) -> PathBuf {
    let dir = node.path("data/blocked-0");
    std::fs::create_dir(&dir).unwrap();
    // No segment can have this size.
    std::fs::File::create(dir.join("00000000000000000000.log")).unwrap().set_len(1 << 32).unwrap();
    let admin = node.client().await.admin();
    admin.create_topic(&NewTopic::new("blocked")).await.unwrap();
    eventually("the log is offline", async || node.output().contains("failed to open log").then_some(()))
        .await;
    let pipe = dir.join("partition.metadata");
    std::fs::remove_file(&pipe).unwrap();
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    tokio::spawn(async move { admin.delete_topics(&["blocked"]).await });
    pipe
}

/// Gives a node a fixed HTTP address, which is known before the node starts.
fn with_http(node: Server) -> (Server, Http) {
    let address = format!("127.0.0.1:{}", free_ports());
    (node.set("ottla.http.listener", &address), Http::new(&address))
}

#[tokio::test]
async fn command_reports_each_probe_of_a_single_node_in_its_exit_code() {
    let (mut node, http) = with_http(node());
    let shell = Shell::default().with("OTTLA_HTTP_URL", &http.address);
    shell.fails("health --wait 0.3", "no response from http://127.0.0.1:");
    node.spawn();
    assert_eq!(shell.run("health --wait 60", ""), Ok("ready\n".into()));
    assert_eq!(shell.run("health --live --json", ""), Ok("{\"is_ok\":true,\"reasons\":[]}\n".into()));
    assert_eq!(http.get("/v1/ready").await.status, 204);
    assert_eq!(http.json("/v1/broker-state").await, json!({"brokerState": 3}));

    node.client().await.admin().create_topic(&NewTopic::new("orders").partitions(7)).await.unwrap();
    let expected = "not safe to stop\n  the quorum needs 1 of 1 voter, and 0 would remain\n  \
                    7 partitions would go offline: orders-0, orders-1, orders-2, orders-3, orders-4 \
                    and 2 more\n";
    assert_eq!(shell.run("health --safe-to-stop", ""), Err(expected.into()));
    shell.fails("health --live --ready", "cannot be used with");
    shell.fails("health --url ftp://localhost", "must start with http:// or https://");
    shell.fails(&format!("health --url {}", node.address()), "no response from");
}

#[tokio::test]
async fn secured_node_is_probed_without_login_and_names_no_topic() {
    let secure = |mut node: Server, port: u16| {
        node.arguments.extend(["--controller-listen".into(), format!("127.0.0.1:{port}"), "--secure".into()]);
        node
    };
    let (first, http) = with_http(node());
    let port = free_ports();
    let mut first = secure(first, port);
    first.start().await;
    let admin = Shell::default().with("OTTLA_COMMAND_CONFIG", first.path("data/client.properties").display());
    admin.run("topic create salaries", "").unwrap();
    let shell = Shell::default().with("OTTLA_HTTP_URL", &http.address);
    shell.run("health", "").unwrap();
    shell.run(&format!("health --tls-ca {}", first.path("data/ottla-ca.pem").display()), "").unwrap();
    shell.fails(&format!("health --url https://{}", http.address), "certificate");
    shell.fails("health --tls-ca /no/such/file", "invalid --tls-ca");
    shell.fails("health --insecure --safe-to-stop", "1 partition would go offline\n");

    // The second node needs its own credentials to describe the quorum.
    let (second, http) = with_http(node());
    let mut second = secure(second, free_ports());
    let seed = format!("localhost:{}", port + 1);
    let file = first.path("data/ottla-join.pem");
    second.arguments.extend(["--join".into(), seed, "--join-file".into(), file.display().to_string()]);
    second.start().await;
    wait_for(&http, "/safe-to-stop", &["quorum_majority"]).await;
}

#[tokio::test]
async fn flood_of_probes_sends_few_requests_to_the_controller() {
    let [mut first, mut second] = [node(), node()];
    first.start().await;
    second.arguments.extend(["--join".into(), first.address()]);
    second.start().await;
    let request_count = async || -> u128 {
        let text = first.http().get("/metrics").await.body;
        let prefix = "kafka_network_requestmetrics_requests_total{request=\"DescribeQuorum\"";
        let lines = text.lines().filter(|line| line.starts_with(prefix));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u128>().unwrap()).sum()
    };
    let http = second.http();
    wait_for(&http, "/safe-to-stop", &["quorum_majority"]).await;
    let started = Instant::now();
    let before = request_count().await;
    while started.elapsed() < Duration::from_secs(1) {
        let probe = || http.get("/safe-to-stop");
        tokio::join!(probe(), probe(), probe(), probe());
    }
    let count = request_count().await - before;
    assert!(before > 0 && count <= started.elapsed().as_millis() / 250 + 2, "{count} after {before}");
}

#[tokio::test]
async fn blocked_shard_fails_liveness_and_readiness_until_it_runs_again() {
    let (mut node, http) = with_http(node().set("log.dir.failure.timeout.ms", "1000"));
    node.start().await;
    let pipe = block_shard(&node).await;
    assert_eq!(wait_for(&http, "/livez", &["blocked"]).await.reasons[0].message, "a shard is blocked");
    wait_for(&http, "/readyz", &["blocked"]).await;

    std::fs::rename(&pipe, node.path("pipe")).unwrap();
    drop(std::fs::File::options().write(true).open(node.path("pipe")).unwrap());
    wait_for(&http, "/livez", &[]).await;
    wait_for(&http, "/readyz", &[]).await;
}

#[tokio::test]
async fn restarted_node_is_ready_but_not_in_sync_until_it_is_back_in_the_isr() {
    let (third, http) = with_http(node());
    let mut nodes = [node(), node(), third];
    let client = form_cluster(&mut nodes).await;
    create_on(&client, "orders", &[1, 2, 3], 2).await;
    wait_for(&http, "/in-sync", &[]).await;

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", nodes[0].address());
    shell.run("topic alter orders --set leader.replication.throttled.replicas=*", "").unwrap();
    let rate = [ConfigChange::set("leader.replication.throttled.rate", "1")];
    client.admin().alter_configs(&ConfigResource::BrokerDefault, &rate).await.unwrap();
    nodes[2].stop(Signal::TERM).await;
    shell.run("produce orders", &format!("{}\n", "x".repeat(100_000)).repeat(100)).unwrap();
    nodes[2].spawn();
    let health = wait_for(&http, "/in-sync", &["out_of_sync"]).await;
    assert_eq!(health.reasons[0].message, "the broker is not in the ISR of 1 partition");
    wait_for(&http, "/readyz", &[]).await;
    let probe = shell.with("OTTLA_HTTP_URL", &http.address);
    probe.fails("health --in-sync --wait 1", "not in sync");

    shell.run("topic alter orders --delete leader.replication.throttled.replicas", "").unwrap();
    assert_eq!(probe.run("health --in-sync --wait 60", ""), Ok("in sync\n".into()));
}

#[tokio::test]
async fn probes_follow_a_frozen_peer_a_controlled_shutdown_and_a_start_without_quorum() {
    let [(first, http), (second, second_http), (third, third_http)] = [(); 3].map(|()| with_http(node()));
    let mut nodes = [first, second, third];
    let client = form_cluster(&mut nodes).await;
    create_on(&client, "orders", &[1, 2, 3], 2).await;
    for http in [&http, &second_http, &third_http] {
        wait_for(http, "/safe-to-stop", &[]).await;
    }

    nodes[2].signal(Signal::STOP);
    let health = wait_for(&second_http, "/safe-to-stop", &["quorum_majority", "under_min_isr"]).await;
    assert_eq!(health.reasons[1].message, "1 partition would fall below min.insync.replicas: orders-0");
    wait_for(&second_http, "/readyz", &[]).await;
    let cluster = Cluster::new(client.clone());
    let query = async |node| cluster.query(BrokerId(1), &SafeToStopQuery { node }).await;
    eventually("the query agrees", async || (query(2).await.ok()? == health).then_some(())).await;
    eventually("the frozen node is safe to stop", async || query(3).await.ok()?.is_ok.then_some(())).await;
    assert_eq!(query(9).await.unwrap_err().code(), Some(ErrorCode::BROKER_ID_NOT_REGISTERED));

    let is_fenced = async || {
        cluster.query(BrokerId(1), &ClusterQuery {}).await.ok()?.brokers[2].is_fenced().then_some(())
    };
    eventually("the frozen node is fenced", is_fenced).await;
    let client = nodes[0].client().await;
    // The new replica cannot catch up while its broker is frozen.
    create_on(&client, "moving", &[1], 1).await;
    let target = (TopicPartition::new("moving", 0), Some([1, 2, 3].map(BrokerId).to_vec()));
    client.admin().reassign_partitions(&[target]).await.unwrap();
    wait_for(&second_http, "/safe-to-stop", &["quorum_majority", "under_min_isr", "reassignment"]).await;
    nodes[2].signal(Signal::CONT);
    wait_for(&second_http, "/safe-to-stop", &[]).await;
    wait_for(&third_http, "/readyz", &[]).await;

    // Without a controller, the controlled shutdown lasts long enough to be observed.
    nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
    nodes[0].signal(Signal::TERM);
    wait_for(&http, "/readyz", &["stopping"]).await;
    wait_for(&http, "/livez", &[]).await;
    nodes[0].stop(Signal::KILL).await;

    nodes[0].spawn();
    wait_for(&http, "/livez", &[]).await;
    wait_for(&http, "/readyz", &["starting"]).await;
    assert_eq!(http.get("/v1/ready").await.status, 503);
    assert_eq!(http.json("/v1/broker-state").await, json!({"brokerState": 1}));
    assert_eq!(http.get("/safe-to-stop").await.status, 503);
    nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));
    wait_for(&http, "/readyz", &[]).await;
    wait_for(&http, "/safe-to-stop", &[]).await;
}
