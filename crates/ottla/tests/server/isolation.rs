//! A hostile client, as the operator sees it: the findings, their remedies, the terminal, and the files.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use ottla_client::{NewTopic, Producer, Record};
use ottla_protocol::api::ApiKey;
use ottla_protocol::message::Message;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_protocol::wire::Writer;
use ottla_reports::Cluster;
use ottla_reports::diagnosis::diagnose;
use ottla_reports::report::Finding;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::command::Shell;
use crate::harness::{Server, eventually};

/// Starts a node with the topic `orders` and one group coordinator.
async fn start(server: Server) -> (Server, Shell) {
    let mut server = server.set("offsets.topic.num.partitions", "1");
    server.start().await;
    server.client().await.admin().create_topic(&NewTopic::new("orders")).await.unwrap();
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    server.connection().await.send(&find).await.unwrap();
    eventually("the coordinator works", async || (commit(&server, "g").await == 0).then_some(())).await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    (server, shell)
}

/// Commits an offset of `orders`, and returns the error code.
async fn commit(server: &Server, group: &str) -> i16 {
    let topic = server.client().await.topic("orders").await.unwrap();
    let mut request = OffsetCommitRequest { group_id: group.into(), ..Default::default() };
    request.topics.push(Default::default());
    request.topics[0].name = "orders".into();
    request.topics[0].topic_id = topic.id.0;
    request.topics[0].partitions.push(Default::default());
    server.connection().await.send(&request).await.unwrap().topics[0].partitions[0].error_code
}

async fn finding(server: &Server, kind: &str) -> Option<Finding> {
    let findings = diagnose(&Cluster::new(server.client().await)).await.ok()?.findings;
    findings.into_iter().find(|finding| finding.kind == kind)
}

#[tokio::test]
async fn unreadable_coordinator_record_is_found_and_its_remedy_skips_it() {
    let (mut server, shell) = start(Server::new(2)).await;
    let mut junk = BatchBuilder::new(BatchOptions::default());
    junk.append(Timestamp(1), Some(&[0; 3]), Some(b"junk"), &[]).unwrap();
    let mut request = ProduceRequest { acks: -1, timeout_ms: 30_000, ..Default::default() };
    request.topic_data.push(Default::default());
    request.topic_data[0].name = "__consumer_offsets".into();
    request.topic_data[0].partition_data.push(Default::default());
    request.topic_data[0].partition_data[0].records = Some(junk.build().into());
    let mut frame = Writer::new();
    let start =
        ottla_protocol::frame::begin_request(&mut frame, ApiKey::Produce, 7, 0, Some("__admin_client"));
    request.encode(&mut frame, 7);
    ottla_protocol::frame::end_frame(&mut frame, start, 0).unwrap();
    let mut stream = tokio::net::TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(frame.as_slice()).await.unwrap();
    stream.read_u32().await.unwrap();
    server.stop(Signal::TERM).await;
    server.start().await;

    let found = eventually("the record is found", async || finding(&server, "unreadable_record").await).await;
    assert_ne!(commit(&server, "other").await, 0);
    shell.run(found.remedy.split('`').find_map(|it| it.strip_prefix("ottla ")).unwrap(), "").unwrap();
    eventually("the coordinator works", async || (commit(&server, "other").await == 0).then_some(())).await;
    shell.prints("group describe g", "", "orders").await;
    assert_eq!(finding(&server, "unreadable_record").await, None);
}

#[tokio::test]
async fn diagnosis_names_a_full_budget_and_its_largest_user() {
    let (server, _) = start(Server::new(2).set("ottla.coordinator.memory.max.bytes", "30000")).await;
    assert_eq!(finding(&server, "budget_full").await, None);
    for group in 0..20 {
        commit(&server, &group.to_string()).await;
    }
    let summary = finding(&server, "budget_full").await.unwrap().summary;
    assert!(summary.contains("`coordinator_bytes`") && summary.contains("address 127.0.0.1"), "{summary}");
    let metrics = server.http().get("/metrics").await.body;
    assert!(metrics.contains("\nottla_budget_limit{budget=\"coordinator_bytes\"} 30000\n"));
}

#[tokio::test]
async fn commands_escape_names_and_hide_passwords_and_a_pipe_gets_records_unchanged() {
    let url = "https://user:s3cret@idp.example/keys";
    let (server, shell) = start(Server::new(2).set("sasl.oauthbearer.jwks.endpoint.url", url)).await;
    assert_eq!(commit(&server, "a\x1b[2J\nforged\u{9b}").await, 0);
    assert!(shell.run("group list", "").unwrap().contains(r"a\u001b[2J\u000aforged\u009b"));
    assert!(shell.run("group list --json", "").unwrap().contains(r"forged\u009b"));
    let configs = shell.run("broker describe 1", "").unwrap();
    assert!(
        configs.contains("https://[hidden]@idp.example/keys") && !configs.contains("s3cret"),
        "{configs}"
    );
    let producer = Producer::builder(&server.client().await).start();
    producer.send(Record::new("orders").value("\x1b[2J")).await.unwrap().await.unwrap();
    shell.prints("consume orders --count 1", "", "\x1b[2J").await;
}

#[tokio::test]
async fn metadata_log_is_private_even_if_it_was_not() {
    let (mut server, _) = start(Server::new(1)).await;
    let log = server.path("data/__cluster_metadata-0");
    server.stop(Signal::TERM).await;
    fs::set_permissions(&log, fs::Permissions::from_mode(0o755)).unwrap();
    server.start().await;
    let modes =
        [log, server.path("data/bootstrap.checkpoint")].map(|it| fs::metadata(it).unwrap().permissions());
    assert_eq!(modes.map(|it| it.mode() & 0o777), [0o700, 0o600]);
}

#[tokio::test]
async fn path_that_is_too_long_for_the_file_system_fails_only_its_partition() {
    let mut server = Server::new(2);
    // Linux limits a path to 4,096 bytes.
    let dir = (0..19).fold(server.path("data"), |path, _| path.join("d".repeat(203)));
    server.arguments[1] = dir.display().to_string();
    let (server, shell) = start(server).await;
    let name = "t".repeat(249);
    server.client().await.admin().create_topic(&NewTopic::new(&name)).await.unwrap();
    assert!(shell.run(&format!("produce {name} --timeout 1s"), "a\n").is_err());
    assert!(server.output().contains("the partition is offline"));
    // A shard takes failed directories offline when its checkpoint is due.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    shell.run("produce orders", "a\n").unwrap();
}
