//! The metrics, sizes, findings and group lag of tiered topics.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use ottla_client::{Offset, Producer, Record, Timestamp, TopicPartition};
use ottla_reports::Cluster;
use ottla_reports::diagnosis::diagnose;
use ottla_reports::report::{Finding, Severity};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::fixture::{RECORDS_PER_MIB, Store, Topic, broker_at};
use crate::command::Shell;
use crate::harness::{Server, eventually};

const HOUR_MS: i64 = 3_600_000;

/// Starts a broker that takes a sample every 200 ms, with the tiered topic `orders`.
async fn start(partition_count: usize) -> (Store, Server, Topic) {
    let store = Store::directory();
    let mut server = broker_at(&store.url())
        .set("ottla.monitor.interval.ms", "200")
        // The last segments of a deleted topic are counted only after this time.
        .set("ottla.remote.storage.timeout.ms", "10000")
        .set("offsets.topic.num.partitions", "1");
    server.start().await;
    let topic = Topic::create(&server, partition_count, 1).await;
    (store, server, topic)
}

/// Returns the files of the objects whose keys end with `suffix`.
fn objects(store: &Store, suffix: &str) -> Vec<PathBuf> {
    let root = PathBuf::from(store.url().strip_prefix("file://").unwrap());
    store.keys().iter().filter(|key| key.ends_with(suffix)).map(|key| root.join(key)).collect()
}

fn run(server: &Server, line: &str) -> Result<String, String> {
    Shell::default().run(&format!("{line} --bootstrap-server {}", server.address()), "")
}

fn run_json(server: &Server, line: &str) -> Value {
    serde_json::from_str(&run(server, &format!("{line} --json")).unwrap()).unwrap()
}

/// Returns the name of one of Kafka's series for `orders`.
fn of_orders(name: &str) -> String {
    format!("kafka_server_brokertopicmetrics_{name}{{topic=\"orders\"}}")
}

async fn wait_for_series(server: &Server, series: &str, is_expected: impl Fn(f64) -> bool) -> f64 {
    eventually(&format!("{series} has the expected value"), async || {
        let text = server.http().get("/metrics").await.body;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
        value.parse().ok().filter(|value| is_expected(*value))
    })
    .await
}

/// Waits until the findings other than notices have exactly these kinds.
async fn wait_for_problems(server: &Server, kinds: &[&str]) -> Vec<Finding> {
    let cluster = Cluster::new(server.client().await);
    eventually(&format!("the problems are {kinds:?}"), async || {
        let mut findings = diagnose(&cluster).await.ok()?.findings;
        findings.retain(|it| it.severity > Severity::Notice);
        findings.iter().map(|it| it.kind.as_str()).eq(kinds.iter().copied()).then_some(findings)
    })
    .await
}

#[tokio::test]
async fn metrics_console_and_commands_report_the_size_of_the_objects() {
    let (store, server, mut topic) = start(3).await;
    run(&server, "topic create plain").unwrap();
    topic.produce(&server, 2 * RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, RECORDS_PER_MIB).await;
    topic.verify_from(&server, 0).await;
    let size: u64 = objects(&store, ".log").iter().map(|path| path.metadata().unwrap().len()).sum();
    for (name, expected) in [
        ("remotelogsizebytes", size),
        ("remotelogmetadatacount", 6),
        ("remotecopybytes_total", size),
        ("remotecopyrequests_total", 6),
        ("remotecopyerrors_total", 0),
        ("remotecopylagbytes", 0),
    ] {
        wait_for_series(&server, &of_orders(name), |it| it == expected as f64).await;
    }
    wait_for_series(&server, &of_orders("remotefetchbytes_total"), |it| it >= size as f64).await;
    wait_for_series(&server, "ottla_remote_cache_size_bytes", |it| it > 0.0).await;

    let http = server.http();
    let tiering = json!({
        "local_bytes": http.json("/api/v1/topics/orders").await["size_bytes"],
        "remote_bytes": size,
        "remote_segment_count": 6,
        "upload_lag_bytes": 0,
        "upload_lag_segment_count": 0,
        "upload_wait_seconds": 0.0,
        "failing_count": 0,
    });
    assert_eq!(http.json("/api/v1/topics/orders").await["tiering"], tiering);
    assert_eq!(run_json(&server, "diagnose")["tiered_topics"], json!({ "orders": tiering }));
    let described = &run_json(&server, "topic describe orders")[0];
    assert_eq!(described["tiering"], tiering);
    assert_eq!(described["partitions"][2]["tiering"]["remote_bytes"], size / 3);
    for (line, expected) in [("topic describe orders", "remote size 5.73 MiB"), ("diagnose", "5.73 MiB")] {
        let text = run(&server, line).unwrap();
        println!("{text}");
        assert!(text.contains(expected) && text.contains("UPLOAD-LAG"), "{text}");
    }
    assert_eq!(http.get("/topics/orders/partitions").await.body.matches("Remote size").count(), 2);

    assert!(!http.get("/topics/plain/partitions").await.body.contains("Remote size"));
    assert!(!run(&server, "topic describe plain").unwrap().contains("REMOTE"));
    assert!(!run(&server, "topic describe plain --json").unwrap().contains("tiering"));
    let metrics = http.get("/metrics").await.body;
    assert!(!metrics.lines().any(|line| line.contains("remote") && line.contains("\"plain\"")));

    assert_eq!(http.json("/api/v1/topics").await["total"], 2);
    assert!(!run(&server, "topic list").unwrap().contains("__remote_log_metadata"));
    let path = "/api/v1/topics/__remote_log_metadata?confirm=__remote_log_metadata";
    assert_eq!(http.send("DELETE", path, Value::Null).await.status, 400);

    run(&server, "topic delete orders").unwrap();
    wait_for_series(&server, "ottla_remote_deleted_bytes_total", |it| it == size as f64).await;
}

#[tokio::test]
async fn failing_uploads_foreign_prefix_and_missing_object_are_diagnosed() {
    let (store, server, mut topic) = start(1).await;
    topic.produce(&server, RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, 0).await;
    let owner_path = objects(&store, "owner.json").remove(0);
    let owner = fs::read(&owner_path).unwrap();

    // Every upload first reads this object.
    fs::write(&owner_path, "corrupt").unwrap();
    topic.produce(&server, 2 * RECORDS_PER_MIB).await;
    let evidence = wait_for_problems(&server, &["upload_failing"]).await[0].evidence.join(" ");
    assert!(evidence.contains("orders-0") && evidence.contains("owner.json is corrupt"), "{evidence}");
    wait_for_series(&server, &of_orders("remotecopylagsegments"), |it| it == 2.0).await;
    wait_for_series(&server, &of_orders("remotecopyerrors_total"), |it| it > 0.0).await;
    wait_for_series(&server, "ottla_remote_copy_wait_seconds", |it| it > 2.0).await;
    assert!(run(&server, "topic describe orders").unwrap().contains("upload lag 1.91 MiB (failing for"));
    assert!(server.http().get("/topics").await.body.contains("uploads fail"));

    fs::write(&owner_path, json!({"cluster_id": "other", "metadata_topic_id": "x"}).to_string()).unwrap();
    let foreign = wait_for_problems(&server, &["foreign_prefix"]).await.remove(0);
    assert!(foreign.evidence[0].contains("belongs to cluster other"), "{foreign:?}");

    fs::write(&owner_path, owner).unwrap();
    wait_for_problems(&server, &[]).await;
    wait_for_series(&server, &of_orders("remotelogmetadatacount"), |it| it == 3.0).await;
    wait_for_series(&server, "ottla_remote_copy_wait_seconds", |it| it == 0.0).await;

    fs::remove_file(&objects(&store, ".log")[0]).unwrap();
    run(&server, "consume orders --from beginning").unwrap_err();
    let missing = wait_for_problems(&server, &["corrupt_remote_log"]).await.remove(0);
    assert!(missing.evidence[0].starts_with("A read of orders-0 at offset 0 failed"), "{missing:?}");
    wait_for_series(&server, &of_orders("remotefetcherrors_total"), |it| it > 0.0).await;
}

#[tokio::test]
async fn directory_that_has_lost_its_mount_is_diagnosed_without_a_consumer() {
    let (store, mut server, mut topic) = start(1).await;
    topic.produce(&server, RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, 0).await;
    let hidden = tempfile::tempdir().unwrap();
    let Store::Directory(dir) = &store else { unreachable!() };
    fs::rename(dir, hidden.path().join("mount")).unwrap();
    fs::create_dir(dir).unwrap();
    wait_for_problems(&server, &["corrupt_remote_log"]).await;
    topic.produce(&server, RECORDS_PER_MIB).await;
    wait_for_series(&server, &of_orders("remotecopyerrors_total"), |it| it > 0.0).await;
    assert_eq!(objects(&store, ".log"), [] as [PathBuf; 0]);

    server.stop(Signal::TERM).await;
    fs::remove_dir_all(dir).unwrap();
    fs::rename(hidden.path().join("mount"), dir).unwrap();
    server.start().await;
    topic.wait_until_only_remote(&server, RECORDS_PER_MIB).await;
    topic.verify_from(&server, 0).await;
    wait_for_problems(&server, &[]).await;
}

#[tokio::test]
async fn lag_of_group_in_remote_segment_is_estimated_without_a_read() {
    let (_store, server, topic) = start(1).await;
    let client = server.client().await;
    let producer = Producer::builder(&client).start();
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for offset in 0..33 {
        let timestamp = Timestamp(now - (100 - offset) * HOUR_MS);
        let record = Record::new("orders").value(vec![0; 100_000]).timestamp(timestamp);
        producer.send(record).await.unwrap().await.unwrap();
    }
    topic.wait_until_only_remote(&server, 25).await;
    let offsets = [(TopicPartition::new("orders", 0), Offset(15))];
    eventually("the offset is committed", async || {
        let results = client.admin().alter_group_offsets("late", &offsets).await.ok()?;
        results.iter().all(|(_, result)| result.is_ok()).then_some(())
    })
    .await;
    let series = "ottla_group_lag_seconds{group=\"late\",topic=\"orders\"}";
    let seconds = wait_for_series(&server, series, |it| it > 0.0).await;
    assert_eq!((seconds / 3600.0).round(), 85.0);
    assert_eq!(wait_for_series(&server, &of_orders("remotefetchrequests_total"), |_| true).await, 0.0);
}
