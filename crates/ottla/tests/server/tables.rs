//! Iceberg tables through the command line, the diagnosis, the metrics and the console. The suites in
//! `compat` check the rows with other engines.

use std::fs;

use ottla_client::{Producer, Record, Timestamp};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::command::Shell;
use crate::harness::{copy_dir, eventually};
use crate::queues::start_with_eve;

const START: &str = "table start orders --mode json --commit-interval 100ms";

/// Starts a node with the topic `orders`, which has two records.
async fn start() -> Cluster {
    let cluster = Cluster::start([node().set("ottla.monitor.interval.ms", "200")]).await;
    cluster.create("orders", "--partitions 1").await;
    cluster.shell.run("produce orders", "1\n2\n").unwrap();
    cluster
}

fn json_of(shell: &Shell, line: &str) -> Value {
    let (Ok(output) | Err(output)) = shell.run(&format!("{line} --json"), "");
    serde_json::from_str(output.lines().next().unwrap_or_default()).unwrap_or_default()
}

/// Waits until the table of `orders` is running, and has exactly `count` rows.
async fn wait_for_rows(shell: &Shell, count: u64) {
    let has_rows = async || {
        let table = json_of(shell, "table status orders")["tables"][0].take();
        (table["state"] == "running" && table["contents"]["row_count"] == count).then_some(())
    };
    eventually(&format!("the table has {count} rows"), has_rows).await;
}

async fn finding(cluster: &Cluster, kind: &str) -> Option<Value> {
    let findings = cluster.nodes[0].http().json("/api/v1/diagnosis").await["items"].take();
    findings.as_array()?.iter().find(|finding| finding["kind"] == kind).cloned()
}

/// Waits for a finding of this kind, runs the command of its remedy that contains `text`, and waits until the
/// finding has ended.
async fn apply_remedy(cluster: &Cluster, kind: &str, text: &str) {
    let found =
        eventually(&format!("there is a finding {kind}"), async || finding(cluster, kind).await).await;

    let remedy = found["remedy"].as_str().unwrap();
    let mut commands = remedy.split('`').filter_map(|part| part.strip_prefix("ottla "));
    cluster.run(commands.find(|command| command.contains(text)).expect(remedy));

    let has_ended = async || finding(cluster, kind).await.is_none().then_some(());
    eventually(&format!("the finding {kind} has ended"), has_ended).await;
}

async fn wait_for_metric(cluster: &Cluster, name: &str, value: u64) {
    let line = format!("\nottla_table_{name}{{topic=\"orders\"}} {value}\n");
    let http = cluster.nodes[0].http();
    eventually(&format!("the metrics have {line}"), async || http.get("/metrics").await.body.find(&line))
        .await;
}

#[tokio::test]
async fn table_is_started_shown_stopped_and_continued() {
    let cluster = start().await;
    cluster.shell.fails("table start order", "Did you mean `orders`?");
    cluster.shell.fails("table status orders", "`ottla table start orders` starts");

    // The first commit has happened when the command returns.
    let location = format!("file://{}/ottla/orders", cluster.nodes[0].path("data-tables").display());
    let started = cluster.run("table start orders --mode json");
    for expected in [
        "rows             2\n",
        "commit interval  5 min\n",
        &format!("iceberg_scan('{location}')"),
        &format!("StaticTable.from_metadata(\"{location}\")"),
    ] {
        assert!(started.contains(expected), "{started}");
    }
    cluster
        .prints("topic describe orders", &format!("Iceberg table: running, 2 rows, lag 0, in {location}\n"));
    cluster.shell.fails("table resume orders --skip", "waits for no decision");

    let altered = cluster.json("table start orders --commit-interval 100ms")["tables"][0].take();
    assert_eq!([&altered["mode"], &altered["commit_interval_ms"]], [&json!("json"), &json!(100)]);

    cluster.prints("table stop orders", &format!("it stays in {location}, with its rows"));
    cluster.prints("table status", "there is no table");

    cluster.shell.run("produce orders", "3\n").unwrap();
    cluster.run(START);
    wait_for_rows(&cluster.shell, 3).await;

    cluster.create("empty", "--partitions 1").await;
    cluster.prints("table start empty", "last commit      none\n");
    assert_eq!(column(&cluster.json("table status")["tables"], "topic"), json!(["empty", "orders"]));
}

#[tokio::test]
async fn table_from_before_the_authorizer_waits_for_a_user() {
    let mut cluster = start().await;
    cluster.run(START);
    cluster.nodes[0].stop(Signal::TERM).await;
    let authorizer = format!("authorizer.class.name={}", ottla_metadata::authorizer::STANDARD_AUTHORIZER);
    let arguments = ["--set", authorizer.as_str(), "--set", "super.users=User:ANONYMOUS"];
    cluster.nodes[0].arguments.extend(arguments.map(String::from));
    cluster.nodes[0].start().await;

    cluster.shell.run("produce orders", "3\n").unwrap();
    let waits = async || {
        json_of(&cluster.shell, "table status orders").to_string().find("no user's rights were checked")
    };
    eventually("the table waits for a user", waits).await;

    cluster.run(START);
    wait_for_rows(&cluster.shell, 3).await;
}

#[tokio::test]
async fn error_row_is_in_the_metrics_the_diagnosis_and_the_console() {
    let cluster = start().await;
    cluster.shell.run("produce orders", "not JSON\n").unwrap();
    cluster.run(START);

    let expected = [
        ("rows", 3),
        ("committed_rows_total", 3),
        ("error_rows_total", 1),
        ("lag_records", 0),
        ("failing", 0),
    ];
    for (name, value) in expected {
        wait_for_metric(&cluster, name, value).await;
    }

    let found = eventually("there is a finding", async || finding(&cluster, "table_errors").await).await;
    assert!(found["evidence"][0].as_str().unwrap().contains("offset 2 of partition 0"), "{found}");
    assert!(found["remedy"].as_str().unwrap().contains("WHERE kafka_error IS NOT NULL"), "{found}");

    let http = cluster.nodes[0].http();
    for (path, expected) in [
        ("/topics/orders", "href=\"/tables/orders\""),
        ("/tables", "href=\"/tables/orders\""),
        ("/tables/orders", "href=\"/topics/orders/records/0/2\""),
        ("/tables/orders", "iceberg_scan("),
    ] {
        assert!(http.get(path).await.body.contains(expected), "{path} lacks {expected}");
    }
    assert_eq!(http.json("/api/v1/tables").await["tables"][0]["contents"]["error_row_count"], 1);
    assert_eq!(http.get("/tables/other").await.status, 404);
}

#[tokio::test]
async fn table_of_a_recreated_topic_stops_until_it_is_reread() {
    let cluster = start().await;
    cluster.run(START);
    wait_for_rows(&cluster.shell, 2).await;
    cluster.run("topic delete orders");
    cluster.create("orders", "--partitions 1").await;
    cluster.shell.run("produce orders", "3\n").unwrap();

    cluster.shell.fails(START, "the table of orders is stopped");
    cluster.shell.fails("table resume orders", "ottla table resume orders --reread\n");
    wait_for_metric(&cluster, "stopped", 1).await;
    let page = cluster.nodes[0].http().get("/tables/orders").await.body;
    assert!(page.contains("ottla table resume orders --reread"));

    apply_remedy(&cluster, "table_stopped", "--reread").await;
    wait_for_rows(&cluster.shell, 3).await;
}

#[tokio::test]
async fn table_stops_at_deleted_records_until_they_are_skipped() {
    let mut cluster = start().await;
    cluster.run(START);
    wait_for_rows(&cluster.shell, 2).await;
    cluster.run("table stop orders");

    // The writer ends in the background, and must not read the next records.
    cluster.nodes[0].stop(Signal::TERM).await;
    cluster.nodes[0].start().await;
    cluster.shell.run("produce orders", "3\n4\n5\n").unwrap();
    cluster.run("topic delete-records orders:0 --before-offset 4");

    assert_eq!(cluster.json(START)["tables"][0]["stop"]["cause"], "gap");
    cluster.shell.fails("table resume orders --reread", "--reread does not apply");

    apply_remedy(&cluster, "table_stopped", "--skip").await;
    wait_for_rows(&cluster.shell, 3).await;
}

#[tokio::test]
async fn failing_table_is_reported_before_retention_deletes_its_next_records() {
    let cluster = start().await;
    cluster.run(START);
    wait_for_rows(&cluster.shell, 2).await;

    // The table cannot commit while a file is in the place of its directory.
    let dir = cluster.nodes[0].path("data-tables/ottla/orders");
    let moved = cluster.nodes[0].path("moved");
    fs::rename(&dir, &moved).unwrap();
    fs::write(&dir, "").unwrap();

    let hour_ago = Timestamp(ottla_reports::format::now() - 3_600_000);
    let producer = Producer::builder(cluster.admin.client()).start();
    let record = Record { timestamp: Some(hour_ago), ..Record::new("orders") };
    producer.send(record).await.unwrap().await.unwrap();
    cluster.run("topic alter orders --set retention.ms=61m");

    wait_for_metric(&cluster, "retention_risk", 1).await;
    apply_remedy(&cluster, "table_retention", "retention.ms").await;

    fs::remove_file(&dir).unwrap();
    fs::rename(&moved, &dir).unwrap();
    wait_for_rows(&cluster.shell, 3).await;
}

#[tokio::test]
async fn node_in_safe_mode_starts_no_table_and_shows_the_others_as_failing() {
    let mut cluster = start().await;
    cluster.run(START);
    wait_for_rows(&cluster.shell, 2).await;
    cluster.create("returns", "--partitions 1").await;

    cluster.nodes[0].stop(Signal::TERM).await;
    cluster.nodes[0].arguments.push("--safe-mode".into());
    cluster.nodes[0].start().await;

    cluster.wait_for("table status", |status| status["tables"][0]["state"] == "failing").await;
    cluster.shell.fails("table status", "is in safe mode");
    wait_for_metric(&cluster, "failing", 1).await;
    assert!(!cluster.nodes[0].http().get("/metrics").await.body.contains("\nottla_table_lag_records"));

    cluster.shell.fails("table start returns", "is in safe mode");
    assert!(!cluster.run("topic describe returns").contains("ottla.iceberg.mode"));
}

#[tokio::test]
async fn table_has_the_current_rights_of_its_user_who_sees_no_other_table() {
    let (_node, admin, eve) =
        start_with_eve(&["--topic orders --operation alter-configs --operation write"]).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    run("topic create orders secret --partitions 1");
    run("table start secret");
    eve.prints("produce orders", "not JSON\n", "").await;
    eve.fails(START, "read orders");

    run("acl add eve --topic orders --operation read");
    eve.prints(START, "", "started").await;
    wait_for_rows(&eve, 1).await;
    assert_eq!(column(&json_of(&eve, "table status")["tables"], "topic"), json!(["orders"]));

    // The reason of an error row may quote the record.
    let reason_for =
        |shell| json_of(shell, "table status orders")["tables"][0]["last_error_row"]["reason"].take();
    admin.run("user create joe", "s3cret\n").unwrap();
    run("acl add joe --topic orders --operation describe");
    let joe = eve.with("OTTLA_SASL_USER", "joe");
    joe.prints("table status", "", "orders").await;
    assert_eq!(reason_for(&joe), "");

    // Only a reader of the topic learns where the warehouse is.
    let has_location = |shell| json_of(shell, "table status").to_string().contains("data-tables");
    assert!(has_location(&eve));
    assert!(!has_location(&joe));
    assert!(reason_for(&eve).as_str().is_some_and(|reason| !reason.is_empty()));

    run("acl add eve --topic orders --operation read --deny");
    admin.run("produce orders", "2\n").unwrap();
    let failure = async || {
        json_of(&admin, "table status orders")["tables"][0]["failure"]["error"].as_str().map(str::to_owned)
    };
    let error = eventually("the table is failing", failure).await;
    assert!(error.contains("may not read orders"), "{error}");

    run("topic alter orders --set ottla.flow.user=none");
    wait_for_rows(&admin, 2).await;
    let is_reported =
        || admin.run("diagnose", "").unwrap_or_else(|output| output).contains("`ottla table start orders`");
    eventually("the table has no user", async || is_reported().then_some(())).await;
    run("table start orders");
    assert!(!is_reported());
}

#[tokio::test]
async fn subject_of_a_record_name_decodes_only_if_the_topic_declares_it() {
    const STRATEGY: &str =
        "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy";
    let cluster = Cluster::start([node().set("ottla.registry.listener", "127.0.0.1:0")]).await;
    let schema = r#"{"type":"record","name":"Order","fields":[{"name":"order_number","type":"int"}]}"#;
    cluster.shell.run("schema register Order - --type avro", schema).unwrap();

    for (topic, options, is_decoded) in
        [("counts", String::new(), false), ("orders", format!("-c {STRATEGY}"), true)]
    {
        cluster.create(topic, format!("--partitions 1 {options}").trim()).await;
        cluster.shell.run(&format!("produce {topic}"), "\0\0\0\0\x01\x0e\n").unwrap();

        let started = cluster.json(&format!("table start {topic}"));
        let location = started["tables"][0]["contents"]["metadata_location"].as_str().unwrap();
        let metadata = fs::read_to_string(location.trim_start_matches("file://")).unwrap();
        let page = cluster.nodes[0].http().get(&format!("/api/v1/topics/{topic}/records")).await.body;

        for text in [metadata, page, cluster.run(&format!("consume {topic}"))] {
            assert_eq!(text.contains("order_number"), is_decoded, "{text}");
        }
    }
}

#[tokio::test]
async fn compacted_topic_from_a_backup_stops_its_table_without_the_last_batch() {
    let cleaning = node().set("log.cleaner.backoff.ms", "100").set("log.initial.task.delay.ms", "0");
    let mut cluster = Cluster::start([cleaning]).await;
    let compacted = "-c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0";
    cluster.create("orders", &format!("--partitions 1 {compacted}")).await;
    let data = cluster.nodes[0].path("data");
    let backup = cluster.nodes[0].path("backup");

    cluster.nodes[0].stop(Signal::TERM).await;
    copy_dir(&data, &backup);
    cluster.nodes[0].start().await;

    let produce = |cluster: &Cluster, key: &str| {
        let line = format!("{}\n", json!({ "key": key, "value": "1" }));
        cluster.shell.run("produce orders --input json", &line).unwrap();
    };
    produce(&cluster, "lost");
    produce(&cluster, "lost");
    cluster.run(START);
    wait_for_rows(&cluster.shell, 2).await;

    cluster.nodes[0].stop(Signal::TERM).await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&backup, &data).unwrap();
    cluster.nodes[0].start().await;

    // The offset 0 has a record that the table lacks, and compaction removes the batch at the offset 1.
    produce(&cluster, "missed");
    let is_compacted = async || {
        produce(&cluster, "replaced");
        let offsets = cluster.run("consume orders --count 2 --format {offset},");
        (offsets != "0,1,").then_some(())
    };
    eventually("the second batch is removed", is_compacted).await;

    assert_eq!(json_of(&cluster.shell, START)["tables"][0]["stop"]["cause"], "truncated");
}

#[tokio::test]
async fn user_of_a_new_topic_cannot_continue_the_table_of_another_user() {
    let (_node, admin, eve) = start_with_eve(&["--topic orders --operation all"]).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    run("topic create orders --partitions 1");
    admin.run("produce orders", "1\n").unwrap();
    run(START);
    run("topic delete orders --yes");

    run("topic create orders --partitions 1");
    eve.prints("produce orders", "2\n", "").await;
    eve.fails(START, "which another user has written");
    eve.fails("table resume orders --reread", "waits for no decision");

    run("topic alter orders --set ottla.flow.user=none");
    let is_resumed = async || admin.run("table resume orders --reread", "").ok();
    eventually("the operator has resumed the table", is_resumed).await;
    wait_for_rows(&admin, 2).await;
}
