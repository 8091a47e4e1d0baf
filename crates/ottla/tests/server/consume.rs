//! The ranges, filters and formats of `ottla consume`.

use std::process::Stdio;

use ottla_client::{Producer, Record};
use ottla_reports::format::now;
use serde_json::json;

use crate::admin::{Cluster, node};
use crate::harness::{TIMEOUT, eventually};

const HOUR_MS: i64 = 3_600_000;

/// Starts a node whose topic `t` has the values 0 to 3 in partition 0. They are 3.5 to 0.5 hours old.
async fn start() -> Cluster {
    let cluster = Cluster::start([node()]).await;
    cluster.create("t", "--partitions 2").await;
    let line = |index: i64| {
        let timestamp = now() - (3 - index) * HOUR_MS - HOUR_MS / 2;
        let headers = [["parity".to_owned(), (index % 2).to_string()]];
        format!(
            "{}\n",
            json!({"timestamp": timestamp, "key": {"id": index}, "value": index, "headers": headers})
        )
    };
    cluster.shell.run("produce t --input json --partition 0", &(0..4).map(line).collect::<String>()).unwrap();
    cluster
}

#[tokio::test]
async fn range_of_offsets_or_times_ends_by_itself() {
    let cluster = start().await;
    for (options, expected) in [
        ("--from 1 --until 3", "1\n2\n"),
        ("--until 99", "0\n1\n2\n3\n"),
        ("--until -3", "0\n"),
        ("--partition 0 --from 100 --until 200 --idle-timeout 1", ""),
        ("--from 1h", "3\n"),
        ("--from -3h --until 60m", "1\n2\n"),
        ("--from 3h --until 1h --follow", "1\n2\n"),
        ("--until 2000-01-01T00:00:00Z", ""),
        ("--partition 0 --from 2 --until 4 --follow", "2\n3\n"),
        // The empty partition ends when the time has come.
        ("--from 1h --until +1s --follow", "3\n"),
    ] {
        assert_eq!(cluster.run(&format!("consume t {options}")), expected, "{options}");
    }
    cluster.shell.fails("consume t --from 1h --until 2h", "--until is before --from");
    cluster.shell.fails("consume t --follow --until 10m", "--until +10m");
    cluster.shell.fails("consume t --group g --until 3", "cannot be used with");
}

#[tokio::test]
async fn filter_selects_by_json_and_decoded_fields() {
    let cluster = start().await;
    assert_eq!(cluster.run("consume t --filter key.id>=2"), "2\n3\n");
    assert_eq!(cluster.run("consume t --filter headers.parity=1 --count 1"), "1\n");
    cluster.shell.fails("consume t --filter id=1", "`value.id`");
    cluster.shell.fails("consume t --share-group g --filter key", "cannot be used with");

    for (topic, schema) in [
        ("avro", r#"{"type":"record","name":"A","fields":[{"name":"id","type":"long"}]}"#),
        ("protobuf", r#"syntax = "proto3"; message P { int64 id = 1; }"#),
        ("json", r#"{"type":"object"}"#),
    ] {
        cluster.shell.run(&format!("schema register {topic}-value - --type {topic}"), schema).unwrap();
        cluster.shell.run(&format!("produce {topic} --schema"), "{\"id\":9}\n{\"id\":10}\n").unwrap();
        assert_eq!(
            cluster.run(&format!("consume {topic} --raw --filter value.id>9 --format {{offset}}")),
            "1"
        );
        let query = "filter=value.id%3E9&columns=value.id";
        let page = cluster.nodes[0].http().json(&format!("/api/v1/topics/{topic}/records?{query}")).await;
        assert_eq!(crate::admin::column(&page["records"], "columns"), json!([["10"]]), "{topic}");
    }
    cluster.shell.fails("consume avro --filter value.id=9 --registry http://127.0.0.1:1", "cannot decode");
}

#[tokio::test]
async fn format_is_json_or_a_template_with_a_field() {
    let cluster = start().await;
    assert_eq!(cluster.run("consume t --format json"), cluster.run("consume t --json"));
    cluster.shell.fails(r"consume t --format %k:%s\n", r"Write --format '{key}:{value}\n'");
    cluster.shell.fails("consume t --format yaml", "it has no field");
    assert_eq!(cluster.run("consume t --count 1 --format {value}%s"), "0%s");
}

#[tokio::test]
async fn console_consumer_repeats_a_failed_commit_without_new_records() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("t", "--partitions 1").await;
    cluster.shell.run("produce t", "a\n").unwrap();
    let wait_for_commit = async |offset: i64| {
        let is_committed =
            |groups: &serde_json::Value| groups[0]["partitions"][0]["committed_offset"] == offset;
        cluster.wait_for("group describe g", is_committed).await;
    };

    let address = cluster.nodes[0].address();
    let line =
        format!("kafka-console-consumer --bootstrap-server {address} --topic t --group g --from-beginning");
    let consumer = cluster.shell.spawn(&line, Stdio::null());
    wait_for_commit(1).await;

    // The broker applies the limit asynchronously, so the first commits after the change may still succeed.
    cluster.run("topic alter __consumer_offsets --set max.message.bytes=1");
    let mut end_offset = 1;
    eventually("a commit fails", async || {
        cluster.shell.run("produce t", "b\n").unwrap();
        end_offset += 1;
        consumer.stderr().contains("cannot commit").then_some(())
    })
    .await;

    cluster.run("topic alter __consumer_offsets --delete max.message.bytes");
    wait_for_commit(end_offset).await;
    assert_eq!(consumer.stderr().matches("cannot commit").count(), 1);
}

#[tokio::test]
async fn isolation_level_of_the_client_properties_hides_aborted_records() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("t", "--partitions 1").await;

    let producer = Producer::builder(cluster.admin.client());
    let mut producer = producer.start_transactional("app", TIMEOUT).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("t").value("aborted")).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();

    let file = cluster.nodes[0].path("client.properties");
    std::fs::write(&file, "isolation.level=read_committed").unwrap();
    let consume = format!("consume t --command-config {}", file.display());
    assert_eq!(cluster.run(&consume), "");
    assert_eq!(cluster.run(&format!("{consume} --isolation-level read_uncommitted")), "aborted\n");
}

#[tokio::test]
async fn console_consumer_succeeds_after_its_timeout_but_not_after_a_failure() {
    let cluster = start().await;
    let address = cluster.nodes[0].address();
    let tool = format!("kafka-console-consumer --bootstrap-server {address} --topic t --partition 0");

    cluster.prints(&format!("{tool} --timeout-ms 3000"), "TimeoutException");
    cluster.shell.fails(
        &format!("{tool} --offset 99 --consumer-property auto.offset.reset=none --timeout-ms 30000"),
        "Processed a total of 0 messages",
    );
}
