//! Records that exist only in the store.

use ottla_client::ConfigResource;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::types::BrokerId;
use ottla_seaweedfs::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY, SeaweedFs};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{RECORDS_PER_MIB, Store, Topic, broker, broker_at};
use crate::command::Shell;
use crate::harness::eventually;
use crate::request_limits::encode;

async fn check_records_outlive_local_segments(store: &Store) {
    let mut server = broker_at(&store.url());
    server.start().await;
    let mut topic = Topic::create(&server, 4, 1).await;
    for (round, signal) in [Signal::TERM, Signal::KILL].into_iter().enumerate() {
        topic.produce(&server, 2 * RECORDS_PER_MIB).await;
        topic.wait_until_only_remote(&server, (2 * round + 1) * RECORDS_PER_MIB).await;
        topic.verify_from(&server, 0).await;
        assert_eq!(server.stop(signal).await.success(), signal == Signal::TERM);
        assert!(!server.output().contains("ERROR") && !server.output().contains("no effect"));
        server.start().await;
        topic.verify_from(&server, 0).await;
    }

    let mut second = broker_at(&store.url());
    second.spawn();
    assert!(!second.wait_for_exit().await.success());
    assert!(second.output().contains("give each cluster its own prefix"));
    second.set("ottla.remote.storage.restore.enable", "true").start().await;
}

#[tokio::test]
async fn records_in_directory_survive_restarts_and_second_cluster_is_rejected() {
    check_records_outlive_local_segments(&Store::directory()).await;
}

/// Unlike local records, remote ones stay in memory until the client has read them.
#[tokio::test]
async fn connections_that_do_not_read_their_remote_records_are_closed_before_memory_runs_out() {
    let store = Store::directory();
    let mut server = broker_at(&store.url());
    server.launcher = ["sh", "-c", r#"ulimit -d 524288; exec "$0" "$@""#].map(String::from).into();
    server.start().await;
    let mut topic = Topic::create(&server, 1, 8).await;
    topic.produce(&server, 9 * RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, 0).await;

    // The responses exceed an eighth of the memory together, and each exceeds the buffers of its socket.
    let partitions = vec![FetchPartition { partition_max_bytes: 8 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".to_owned(), partitions, ..Default::default() }];
    let fetch = FetchRequest { max_wait_ms: 30_000, min_bytes: 1, topics, ..Default::default() };
    let mut readers = Vec::new();
    for _ in 0..12 {
        let mut reader = TcpStream::connect(server.address()).await.unwrap();
        reader.write_all(&encode(12, &fetch)).await.unwrap();
        assert!(reader.read_u32().await.unwrap() > 7 << 20);
        readers.push(reader);
    }

    let has_closed = async || server.output().contains("too many unsent responses").then_some(());
    eventually("a slow reader is closed", has_closed).await;
    topic.verify_from(&server, 0).await;
}

#[tokio::test]
async fn s3_records_survive_restarts_and_second_cluster_is_rejected() {
    check_records_outlive_local_segments(&Store::s3()).await;
}

#[tokio::test]
async fn s3_configuration_for_aivens_plugin_works_and_its_secrets_are_hidden() {
    let s3 = SeaweedFs::start().unwrap();
    let mut server = broker()
        .set("remote.log.storage.system.enable", "true")
        .set("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager")
        .set("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.s3.S3Storage")
        .set("rsm.config.storage.s3.bucket.name", BUCKET)
        .set("rsm.config.storage.s3.region", "eu-west-1")
        .set("rsm.config.storage.s3.endpoint.url", &s3.endpoint())
        .set("rsm.config.storage.s3.path.style.access.enabled", "true")
        .set("rsm.config.storage.s3.multipart.upload.part.size", "5242880")
        .set("rsm.config.storage.aws.access.key.id", ACCESS_KEY_ID)
        .set("rsm.config.storage.aws.secret.access.key", SECRET_ACCESS_KEY)
        .set("rsm.config.key.prefix", "tiered/a-")
        .set("rsm.config.chunk.size", "4194304");
    server.environment.push(("AWS_SECRET_ACCESS_KEY".into(), "overridden".into()));
    server.start().await;
    let mut topic = Topic::create(&server, 1, 6).await;
    topic.produce(&server, 6 * RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, 0).await;
    topic.verify_from(&server, 0).await;
    let keys = s3.keys().unwrap();
    assert!(keys.iter().any(|key| key.starts_with("tiered/a-orders-") && key.ends_with(".rsm-manifest")));

    let admin = server.client().await.admin();
    let described = admin.describe_configs(&ConfigResource::Broker(BrokerId(1))).await.unwrap();
    let shown = format!("{described:?}{}", server.output());
    assert!(shown.contains("aws.secret.access.key") && !shown.contains(SECRET_ACCESS_KEY));
    let output = server.output();
    let warnings: Vec<_> = output.lines().filter(|line| line.contains("no effect")).collect();
    assert!(matches!(warnings[..], [line] if line.contains("rsm.config.chunk.size")), "{warnings:?}");
}

#[tokio::test]
async fn tiering_is_not_disabled_while_a_replica_lacks_the_local_retention() {
    let store = Store::directory();
    let mut server = broker_at(&store.url());
    server.start().await;
    let mut topic = Topic::create(&server, 1, 1).await;
    topic.produce(&server, 2 * RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, RECORDS_PER_MIB).await;

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    let disable =
        "topic alter orders --set remote.storage.enable=false --set remote.log.delete.on.disable=true";
    shell.run("topic alter orders --delete local.retention.bytes", "").unwrap();
    shell.fails(disable, "lacks the records of orders-0");

    shell.run("topic alter orders --set local.retention.ms=1", "").unwrap();
    shell.run(disable, "").unwrap();
}
