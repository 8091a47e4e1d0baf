//! The schema registry, validation and the HTTP producer, through the command line and their listeners.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{Consumer, OffsetReset, Producer, Record, StartOffset};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::harness::{Server, TIMEOUT, copy_dir, eventually};
use crate::http_client::{Http, Response};
use crate::secure_mode::{admin, secure_node};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}"#;
const REGISTER: &str = "schema register orders-value - --type avro";

pub fn with_listeners(node: Server) -> Server {
    let node = node.set("ottla.registry.listener", "127.0.0.1:0").set("ottla.rest.listener", "127.0.0.1:0");
    node.set("ottla.monitor.interval.ms", "200")
}

/// Returns a client of the listener `registry` or `rest`.
pub fn listener(node: &Server, name: &str) -> Http {
    let output = node.output();
    let url = output.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix(" http")).unwrap();
    Http::new(url.trim_end_matches(" (off in safe mode)").split_once("://").unwrap().1)
}

pub async fn post(http: &Http, path: &str, format: &str, body: &Value) -> Response {
    let http = http.with("Content-Type", &format!("application/vnd.kafka.{format}.v2+json"));
    http.try_send("POST", path, &body.to_string()).await.unwrap()
}

fn evolved(field: &str) -> String {
    ORDER.replace("]}", &format!(",{field}]}}"))
}

pub async fn wait_for_finding(node: &Server, kind: &str) {
    let find = async || node.http().get("/api/v1/diagnosis").await.body.contains(kind).then_some(());
    eventually(&format!("there is a finding {kind}"), find).await;
}

#[tokio::test]
async fn commands_register_check_encode_and_decode() {
    let mut cluster = Cluster::start([with_listeners(node())]).await;
    cluster.shell.fails("produce orders --schema", "`ottla schema register orders-value FILE` creates it");
    assert_eq!(cluster.json("topic list"), json!([]), "reading creates no topic");
    assert_eq!(
        cluster.shell.run(REGISTER, ORDER).unwrap(),
        "registered version 1 of orders-value, with the id 1\n"
    );
    let refused =
        cluster.shell.run("schema check orders-value -", &evolved(r#"{"name":"note","type":"string"}"#));
    assert!(refused.unwrap_err().contains("field /note: the writer lacks it"));
    cluster.shell.run("produce orders --schema", "{\"id\": 7}\n").unwrap();
    cluster
        .shell
        .run(REGISTER, &evolved(r#"{"name":"note","type":["null","string"],"default":null}"#))
        .unwrap();
    cluster.shell.run("produce orders --schema", "{\"id\": 8, \"note\": \"hi\"}\n").unwrap();
    assert!(
        cluster
            .shell
            .run("produce orders --schema=orders-value:1", "{\"id\": \"x\"}\n")
            .unwrap_err()
            .contains("field /id")
    );

    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].start().await;
    let decoded = "{\"id\":7}\n{\"id\":8,\"note\":\"hi\"}\n";
    assert_eq!(cluster.run("consume orders"), decoded);
    assert_eq!(
        cluster.run(&format!(
            "consume orders --registry http://{}",
            listener(&cluster.nodes[0], "registry").address
        )),
        decoded
    );
    assert_eq!(cluster.run("consume orders --raw --count 1"), "\0\0\0\0\x01\x0e\n");
    cluster.shell.fails("consume orders --registry http://127.0.0.1:1", "--raw prints the bytes");
    cluster.shell.run("produce copy --input json", &cluster.run("consume orders --json")).unwrap();
    assert_eq!(cluster.run("consume copy --any-subject"), decoded);
    cluster.prints("consume copy", "is no version of copy-value");
    let found = cluster.nodes[0].http().json("/api/v1/topics/orders/records?text=%22id%22:8").await;
    assert_eq!(
        column(&found["records"], "value_decoded"),
        json!([{ "format": "Avro", "schema_id": "2", "text": decoded.lines().last() }])
    );
    assert!(cluster.nodes[0].http().get("/schemas/view?subject=orders-value").await.body.contains("<ins>"));

    cluster.run("consume orders --group readers --count 1");
    cluster.prints("consume __consumer_offsets", r#"{"record":"OffsetCommitValue","offset":1,"#);
    assert_eq!(column(&cluster.json("schema list orders-value"), "id"), json!([1, 2]));
    cluster
        .prints("schema delete orders-value --permanent", "deleted 2 versions of orders-value permanently");
    assert!(cluster.shell.run(REGISTER, ORDER).unwrap().ends_with("id 3\n"));
}

#[tokio::test]
async fn leader_accepts_a_schema_that_another_node_has_just_registered() {
    let cluster = Cluster::start([(); 2].map(|()| with_listeners(node()))).await;
    cluster.create("orders", "--replica-assignment 2 -c ottla.value.schema.validation=payload").await;
    cluster.create("ids", "--replica-assignment 2 -c confluent.value.schema.validation=true").await;
    let registry = listener(&cluster.nodes[0], "registry");
    let client = cluster.nodes[1].client().await;
    let producer = Producer::builder(&client).linger(Default::default()).start();
    let produce = async |topic: &str, value: &[u8]| {
        let delivery = producer.send(Record::new(topic).value(value.to_vec())).await.unwrap();
        delivery.await.map(drop).map_err(|error| error.to_string())
    };
    for id in 1..=20 {
        let topic = ["orders", "ids"][id % 2];
        let schema = ORDER.replace("\"fields", &format!("\"doc\":\"{id}\",\"fields"));
        let response = registry
            .send("POST", &format!("/subjects/{topic}-value/versions"), json!({ "schema": schema }))
            .await;
        assert_eq!(response.json()["id"], id);
        assert_eq!(produce(topic, &[0, 0, 0, 0, id as u8, 14]).await, Ok(()));
    }
    for (topic, value, expected) in [
        ("ids", &b"text"[..], "the value of record 0 in the batch has no schema id"),
        ("ids", b"\0\0\0\0\x02\x0e", "has the schema id 2, which is not a version of ids-value"),
        ("orders", b"\0\0\0\0\x02\x80", "does not match the schema 2: field /id: the payload ends too early"),
    ] {
        let error = produce(topic, value).await.unwrap_err();
        assert!(error.contains(expected) && error.contains("INVALID_RECORD"), "{error}");
    }
    assert_eq!(produce("ids", b"\0\0\0\0\x01\x80").await, Ok(()));
    producer.send(Record::new("orders").key("tombstone")).await.unwrap().await.unwrap();
    assert!(cluster.nodes[1].http().get("/metrics").await.body.contains("ottla_schema_rejections_total 3"));
    cluster.shell.fails(
        "topic alter orders --set ottla.delay.source=later",
        "cannot be set on the target of a delay topic",
    );
}

#[tokio::test]
async fn registry_only_reads_while_another_runs_and_never_reuses_lost_ids() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    let node = &cluster.nodes[0];
    let changed = ORDER.replace("int", "long");
    cluster.shell.run(REGISTER, ORDER).unwrap();
    let mut member = Consumer::builder(&node.client().await).offset_reset(OffsetReset::Earliest).build();
    member.subscribe(ottla_client::GroupOptions::new("schema-registry"), vec!["_schemas".to_owned()]).await;
    while member.poll(TIMEOUT).await.unwrap().is_empty() {}
    assert!(
        cluster.shell.run(REGISTER, &changed).unwrap_err().contains("the group schema-registry has members")
    );
    assert!(cluster.shell.run(REGISTER, ORDER).unwrap().starts_with("already registered"));
    member.close().await;

    cluster
        .shell
        .fails("topic alter _schemas --set cleanup.policy=delete", "must keep cleanup.policy=compact");
    cluster.shell.fails("topic alter _schemas --partitions 2", "must have one partition");
    cluster.shell.fails("topic delete _schemas", "the only copy of the schemas");
    cluster.shell.fails("topic delete _schemas --yes", "is protected");
    cluster.run("topic alter _schemas --set ottla.delete.protection=false");
    cluster.run("topic delete _schemas --yes");
    wait_for_finding(node, "registry_lost_schemas").await;
    cluster.run("topic create _schemas");
    assert!(cluster.shell.run(REGISTER, &changed).unwrap_err().contains("cleanup.policy=compact"));
    cluster.run("topic alter _schemas --set cleanup.policy=compact");
    assert!(cluster.shell.run(REGISTER, &changed).unwrap().ends_with("id 2\n"));
    cluster.shell.run("produce _schemas --key junk", "junk\n").unwrap();
    wait_for_finding(node, "registry_skipped_records").await;
}

#[tokio::test]
async fn registry_whose_default_port_is_taken_uses_another_and_reports_it() {
    let other_process = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let setting = format!("ottla.registry.listener={}", other_process.local_addr().unwrap());
    let mut node = node();
    let index = node.arguments.iter().position(|word| word.starts_with("ottla.registry.listener=")).unwrap();

    // The operator's own choice is never replaced.
    node.arguments[index].clone_from(&setting);
    node.fails_to_start("choose another with ottla.registry.listener").await;

    node.arguments.drain(index - 1..=index);
    let defaults = node.path("defaults.properties");
    std::fs::write(&defaults, setting).unwrap();
    node.environment.push(("OTTLA_DEFAULTS".into(), defaults.display().to_string()));
    node.start().await;

    let is_warning = |line: &str| line.contains("WARN") && line.contains("port of the registry is taken");
    eventually("the node warns", async || node.output().lines().any(is_warning).then_some(())).await;
    assert_eq!(listener(&node, "registry").json("/subjects").await, json!([]));
    wait_for_finding(&node, "registry_port_taken").await;

    node.stop(Signal::TERM).await;
    node = node.set("ottla.registry.listener", "127.0.0.1:0");
    node.start().await;
    wait_for_finding(&node, "single_node").await;
    assert!(!node.http().get("/api/v1/diagnosis").await.body.contains("registry_port_taken"));
}

#[tokio::test]
async fn page_of_a_topic_links_to_its_subjects_in_all_contexts() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("orders", "--partitions 1").await;
    for subject in ["orders-value", ":.team:orders-key", "orders-old-value"] {
        cluster.shell.run(&REGISTER.replace("orders-value", subject), ORDER).unwrap();
    }

    let http = cluster.nodes[0].http();
    let load = async || Some(http.get("/topics/orders").await.body).filter(|page| !page.contains("Find its"));
    let page = eventually("the registry responds in time", load).await;
    assert_eq!(page.matches("href=\"/schemas/view?subject=").count(), 2, "{page}");
    assert!(page.contains("subject=orders-value") && page.contains("team%3Aorders-key"), "{page}");
}

#[tokio::test]
async fn http_producer_never_returns_200_for_a_failed_record() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("logs", "--partitions 2 -c max.message.bytes=1000").await;
    cluster.create("orders", "-c ottla.value.schema.validation=payload").await;
    let rest = listener(&cluster.nodes[0], "rest");
    let sent = rest.with("Content-Type", "application/vnd.kafka.json.v2+json; charset=utf-8");
    let body = r#"{"records": [{"key": "k", "value": {"b": 1.50, "a": " x"}, "headers": [{"key": "h", "value": "dg=="}]}]}"#;
    let response = sent.try_send("POST", "/topics/logs/partitions/1/", body).await.unwrap();
    assert_eq!(
        response.json()["offsets"],
        json!([{ "partition": 1, "offset": 0, "error_code": null, "error": null }])
    );
    assert_eq!(cluster.run("consume logs --print headers,key"), "h=v\t\"k\"\t{\"b\":1.50,\"a\":\" x\"}\n");

    let large = json!({ "records": [{ "value": "x".repeat(2_000), "partition": 0 }, { "value": 1, "partition": 1 }] });
    let response = post(&rest, "/topics/logs", "json", &large).await;
    assert_eq!((response.status, column(&response.json()["offsets"], "offset")), (422, json!([null, 1])));
    let one = json!({ "records": [{ "value": "!" }] });
    for (path, format, code) in [
        ("/topics/missing", "json", 40401),
        ("/topics/logs/partitions/2", "json", 40402),
        ("/topics/logs", "xml", 415),
        ("/topics/logs", "binary", 422),
    ] {
        assert_eq!(post(&rest, path, format, &one).await.json()["error_code"], code, "{path} {format}");
    }
    assert_eq!(post(&rest, "/topics/orders", "json", &one).await.status, 422);
    assert_eq!(
        post(&rest.with("Origin", "http://evil.test"), "/topics/logs", "json", &one).await.status,
        403
    );

    let malformed = json!({ "value_schema": "\"int\"", "records": [{ "value": "x" }] });
    assert_eq!(post(&rest, "/topics/orders", "avro", &malformed).await.status, 422);
    let avro = json!({ "value_schema": ORDER, "records": [{ "value": { "id": 1 } }] });
    assert_eq!(post(&rest, "/topics/orders", "avro", &avro).await.json()["value_schema_id"], 1);
    let cluster_id = rest.json("/v3/clusters").await["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let body = r#"{"value":{"schema_id":1,"data":{"id":2}},"timestamp":"2026-01-01T00:00:00Z"} {"value":{"type":"AVRO","data":{"id":3}}}"#;
    let path = format!("/v3/clusters/{cluster_id}/topics/orders/records");
    let response = rest.with("Content-Type", "application/json").try_send("POST", &path, body).await.unwrap();
    assert_eq!(
        (response.status, response.body.matches("\"error_code\":200").count()),
        (200, 2),
        "{}",
        response.body
    );
    let read = rest
        .with("Accept", "application/vnd.kafka.avro.v2+json")
        .json("/topics/orders/partitions/0/records?offset=1")
        .await;
    assert_eq!(column(&read, "value"), json!([{ "id": 2 }, { "id": 3 }]));
    assert_eq!(
        rest.json("/topics/orders/partitions/0/offsets").await,
        json!({ "beginning_offset": 0, "end_offset": 3 })
    );
    let mut consumer = Consumer::builder(&cluster.nodes[0].client().await).build();
    consumer.assign_topic("orders", StartOffset::At(ottla_client::Offset(1))).await.unwrap();
    assert_eq!(consumer.poll(TIMEOUT).await.unwrap()[0].timestamp.0, 1_767_225_600_000);

    // Only the value has a subject.
    let keyed = json!({ "records": [{ "key": "k", "value": { "id": 4 } }] });
    assert!(post(&rest, "/topics/orders", "avro", &keyed).await.body.contains("STRING of version 3"));

    let body = r#"{"key":{"data":"k"},"value":{"data":{"id":4}}}"#;
    let response = rest.with("Content-Type", "application/json").try_send("POST", &path, body).await.unwrap();
    assert_eq!(response.json()["key"], json!({ "size": 3, "schema_id": null }), "{}", response.body);
    assert_eq!(response.json()["value"], json!({ "size": 6, "schema_id": 1 }));
}

/// Posts one record with version 3.
async fn post_v3(rest: &Http, topic: &str, record: &Value) -> Response {
    let cluster_id = rest.json("/v3/clusters").await["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let path = format!("/v3/clusters/{cluster_id}/topics/{topic}/records");
    rest.with("Content-Type", "application/json").try_send("POST", &path, &record.to_string()).await.unwrap()
}

#[tokio::test]
async fn http_producer_refuses_a_quoted_decimal_if_the_request_names_avro() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("orders", "--partitions 1").await;
    let schema = r#"{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}"#;
    cluster.shell.run(REGISTER, schema).unwrap();
    let rest = listener(&cluster.nodes[0], "rest");

    post_v3(&rest, "orders", &json!({ "value": { "data": "1.5" } })).await;
    for refused in [
        post_v3(&rest, "orders", &json!({ "value": { "type": "AVRO", "data": "1.5" } })).await,
        post(&rest, "/topics/orders", "avro", &json!({ "records": [{ "value": "1.5" }] })).await,
    ] {
        assert_eq!(refused.status, 422);
        assert!(refused.body.contains("without quotes"), "{refused:?}");
    }

    let rest = rest.with("Content-Type", "application/vnd.kafka.avro.v2+json");
    let escaped = r#"{"records":[{"value":"\u0032"}]}"#;
    assert_eq!(rest.try_send("POST", "/topics/orders", escaped).await.unwrap().status, 200);
    assert_eq!(cluster.run("consume orders"), "\"1.50\"\n\"0.50\"\n");
}

#[tokio::test]
async fn http_producer_deletes_a_key_only_for_an_explicit_null() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("prices", "--partitions 1 -c cleanup.policy=compact").await;
    cluster.create("events", "--partitions 1").await;
    let rest = listener(&cluster.nodes[0], "rest");

    let only_key = json!({ "records": [{ "key": "a" }] });
    assert_eq!(post(&rest, "/topics/prices", "json", &only_key).await.status, 422);
    assert_eq!(post(&rest, "/topics/events", "json", &only_key).await.status, 200);
    let null = json!({ "records": [{ "key": "a", "value": null }] });
    assert_eq!(post(&rest, "/topics/prices", "json", &null).await.status, 200);

    for (value, status) in [
        (json!({}), 422),
        (json!({ "type": "JSON" }), 422),
        (json!(null), 200),
        (json!({ "data": null }), 200),
    ] {
        let record = json!({ "key": { "data": "a" }, "value": value });
        assert_eq!(post_v3(&rest, "prices", &record).await.status, status, "{record}");
    }
    assert_eq!(cluster.run("consume prices --json").matches(r#""value":null"#).count(), 3);
}

#[tokio::test]
async fn records_with_the_schema_of_another_subject_are_readable_or_refused() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.shell.run(REGISTER, r#""int""#).unwrap();
    cluster.shell.run("schema register names-value - --type avro", r#""string""#).unwrap();
    cluster.create("copy", "--partitions 1").await;

    cluster.shell.run("produce copy --schema=orders-value", "7\n").unwrap();
    let error = cluster.shell.run("produce copy --schema=names-value", "\"a\"\n").unwrap_err();
    assert!(error.contains("no version of copy-value"), "{error}");
    assert_eq!(cluster.run("consume copy"), "7\n");
}

#[tokio::test]
async fn invalid_pattern_and_validation_of_payloads_exclude_each_other() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("orders", "-c ottla.value.schema.validation=payload").await;

    let error = cluster.shell.run("schema register orders-value - --type json", r#"{"pattern":"("}"#);
    assert!(error.unwrap_err().contains("without the pattern"));

    cluster.shell.run("schema register names-value - --type json", r#"{"pattern":"("}"#).unwrap();
    cluster.shell.fails("topic create names -c ottla.value.schema.validation=payload", "without the pattern");
    cluster.create("names", "--partitions 1").await;
    cluster
        .shell
        .fails("topic alter names --set ottla.value.schema.validation=payload", "without the pattern");
}

#[tokio::test]
async fn misspelled_subject_fails_a_check_and_gets_no_level() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.shell.run(REGISTER, ORDER).unwrap();

    for line in ["schema check order-value - --type avro", "schema compatibility order-value --set full"] {
        let error = cluster.shell.run(line, ORDER).unwrap_err();
        assert!(error.contains("`orders-value`") && error.contains("--new"), "{error}");
        cluster.shell.run(&format!("{line} --new"), ORDER).unwrap();
    }
}

#[tokio::test]
async fn node_on_a_backup_reuses_no_id_even_after_another_restart() {
    let mut cluster = Cluster::start([with_listeners(node())]).await;
    let node = &mut cluster.nodes[0];
    let register = async |node: &Server, name: &str| {
        let schema = json!({ "schema": ORDER.replace("Order", name) });
        let path = format!("/subjects/{name}/versions");
        listener(node, "registry").send("POST", &path, schema).await.json()["id"].as_i64().unwrap()
    };

    // The backup does not have the topic of the registry yet.
    node.stop(Signal::TERM).await;
    copy_dir(&node.path("data"), &node.path("backup"));
    node.start().await;
    assert_eq!(register(node, "Refund").await, 1);

    node.stop(Signal::TERM).await;
    std::fs::remove_dir_all(node.path("data")).unwrap();
    // This copy keeps no times of files.
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .args(["backup", "data"].map(|name| node.path(name)))
        .status();
    assert!(copied.unwrap().success());
    node.start().await;
    node.stop(Signal::TERM).await;
    node.start().await;
    let skipped = register(node, "Charge").await;
    assert!(skipped > 1_000_000, "{skipped}");

    node.stop(Signal::TERM).await;
    node.start().await;
    assert_eq!(register(node, "Fee").await, skipped + 1);

    // The same backup again, with a tool that keeps no times.
    node.stop(Signal::TERM).await;
    std::fs::remove_dir_all(node.path("data")).unwrap();
    let copied =
        std::process::Command::new("cp").arg("-r").args([node.path("backup"), node.path("data")]).status();
    assert!(copied.unwrap().success());
    node.start().await;
    let again = register(node, "Tip").await;
    assert!(![1, skipped, skipped + 1].contains(&again), "{again}");
}

#[tokio::test]
async fn http_producer_accepts_records_far_larger_than_their_json_up_to_its_memory() {
    let limited = with_listeners(node()).set("ottla.http.request.memory.max.bytes", "33554432");
    let cluster = Cluster::start([limited]).await;
    cluster.create("orders", "--partitions 1").await;
    let padded =
        evolved(&json!({ "name": "pad", "type": "string", "default": "x".repeat(50_000) }).to_string());
    cluster.shell.run(REGISTER, &padded).unwrap();
    let rest = listener(&cluster.nodes[0], "rest");
    let records = |count| json!({ "records": vec![json!({ "value": { "id": 1 } }); count] });

    let refused = post(&rest, "/topics/orders", "avro", &records(10_000)).await;
    assert_eq!(refused.status, 422);
    assert!(refused.body.contains("8388608 bytes, which is a quarter of ottla.http"), "{}", refused.body);
    assert_eq!(post(&rest, "/topics/orders", "avro", &records(80)).await.status, 200);

    let early = post_v3(&rest, "orders", &json!({ "timestamp": "1969-12-31T23:59:59Z" })).await;
    assert!(early.body.contains("its timestamp is invalid"), "{}", early.body);
}

#[tokio::test]
async fn schema_of_another_subject_is_no_way_around_the_encryption_of_a_topic() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("orders", "--partitions 1").await;
    let rule = json!({ "name": "e", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT" });
    let encrypted = json!({ "schema": ORDER, "ruleSet": { "domainRules": [rule] } });
    listener(&cluster.nodes[0], "registry").send("POST", "/subjects/orders-value/versions", encrypted).await;
    cluster.shell.run(&REGISTER.replace("orders-value", "plain"), ORDER).unwrap();

    let record = json!({ "value": { "subject": "plain", "data": { "id": 1 } } });
    let response = post_v3(&listener(&cluster.nodes[0], "rest"), "orders", &record).await;
    assert!(response.body.contains("of orders-value changes the data"), "{}", response.body);

    let error = cluster.shell.run("produce orders --schema=plain", "{\"id\": 1}\n").unwrap_err();
    assert!(error.contains("of orders-value changes the data"), "{error}");
}

#[tokio::test]
async fn secure_node_requires_a_login_and_applies_the_acls_of_topics() {
    let mut node = with_listeners(secure_node().0);
    node.start().await;
    let admin = admin(&node);
    admin.run("user create eve", "s3cret\n").unwrap();
    for line in ["topic create orders", "topic create own", "acl add eve --topic own --operation write"] {
        admin.run(line, "").unwrap();
    }
    admin.run(REGISTER, ORDER).unwrap();
    let eve = admin.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    eve.prints("schema register own-value - --type avro", "\"int\"", "id 2").await;
    eve.fails("schema show --id 1", "User:eve needs");
    assert!(!eve.run("schema list", "").unwrap().contains("orders"));

    let ca = [
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", node.path("data/ottla-ca.pem").display().to_string()),
    ];
    let ca = std::collections::BTreeMap::from(ca.map(|(key, value)| (key.to_owned(), value)));
    let tls = ottla_client::ClientTls::from_configs(&ca).unwrap().config();
    let [registry, rest] = ["registry", "rest"].map(|name| listener(&node, name).with("Host", "localhost"));
    assert_eq!(registry.get("/subjects").await.status, 400, "plain text");
    let [registry, rest] = [registry, rest].map(|http| http.with_tls(tls.clone()));
    assert_eq!([registry.get("/subjects").await.status, rest.get("/topics").await.status], [401; 2]);
    let [registry, rest] = [registry, rest]
        .map(|http| http.with("Authorization", &format!("Basic {}", STANDARD.encode("eve:s3cret"))));
    assert_eq!(
        [registry.json("/subjects").await, rest.json("/topics").await],
        [json!(["own-value"]), json!(["own"])]
    );
    let body = json!({ "records": [{ "value": 1 }] });
    assert_eq!(
        [
            post(&rest, "/topics/own", "avro", &body).await.status,
            post(&rest, "/topics/orders", "json", &body).await.status
        ],
        [200, 403]
    );
    assert_eq!(rest.get("/topics/own/partitions/0/records?offset=0").await.status, 403);

    admin.run("acl add eve --topic orders --operation describe", "").unwrap();
    eve.prints(REGISTER, ORDER, "already registered").await;

    admin.run("quota set --user eve --produce 1", "").unwrap();
    eve.run("schema register own-key - --type avro", "\"int\"").unwrap();
    let error = eve.run("schema register own-key - --type avro", "\"long\"").unwrap_err();
    assert!(error.contains("exceed its produce quota"), "{error}");
}

#[tokio::test]
async fn tenant_with_wildcards_cannot_stop_the_registry() {
    let mut node = with_listeners(secure_node().0);
    node.start().await;
    let admin = admin(&node);
    admin.run("user create eve", "s3cret\n").unwrap();
    admin.run("acl add eve --operation all --topic * --group *", "").unwrap();
    admin.run("acl add eve --operation create --cluster", "").unwrap();
    let eve = admin.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");

    eve.run("topic create orders", "").unwrap();
    for topic in ["_schemas", ".schemas", "__consumer_offsets"] {
        eve.fails(&format!("topic create {topic}"), "TOPIC_AUTHORIZATION_FAILED");
    }

    eve.run(REGISTER, ORDER).unwrap();
    eve.fails("consume orders --group schema-registry --count 1", "GROUP_AUTHORIZATION_FAILED");
    eve.fails("topic alter _schemas --set max.message.bytes=100", "TOPIC_AUTHORIZATION_FAILED");
    eve.fails("topic delete _schemas --yes", "TOPIC_AUTHORIZATION_FAILED");
    assert!(admin.run("acl explain eve --group schema-registry", "").unwrap().contains("is reserved"));
}

#[tokio::test]
async fn node_passes_reads_to_an_external_registry() {
    let other = Cluster::start([with_listeners(node())]).await;
    other.shell.run(REGISTER, ORDER).unwrap();
    let url = format!("http://{}", listener(&other.nodes[0], "registry").address);
    let cluster = Cluster::start([node().set("ottla.registry.external.url", &url)]).await;
    cluster.shell.run("produce orders --schema", "{\"id\":5}\n").unwrap();
    assert!(cluster.nodes[0].http().get("/topics/orders/rows").await.body.contains("{&quot;id&quot;:5}"));
    assert!(cluster.shell.run(REGISTER, "\"int\"").unwrap_err().contains("uses an external registry"));
}

#[tokio::test]
async fn node_in_safe_mode_runs_no_service_and_stores_nothing_unvalidated() {
    let mut cluster = Cluster::start([with_listeners(node())]).await;
    cluster.shell.run(REGISTER, ORDER).unwrap();
    cluster.create("orders", "--partitions 1 -c ottla.value.schema.validation=payload").await;
    cluster.create("jobs", "--partitions 1 -c ottla.delay.source=later").await;
    cluster.create("later", "--partitions 1 -c ottla.delay.target=jobs").await;

    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].arguments.push("--safe-mode".to_owned());
    cluster.nodes[0].start().await;
    let node = &cluster.nodes[0];
    cluster.shell.run("produce later", "job\n").unwrap();
    wait_for_finding(node, "safe_mode").await;

    cluster.shell.fails("schema list", "node 1 is in safe mode");
    for name in ["registry", "rest"] {
        let response = listener(node, name).get("/").await;
        assert_eq!((response.status, response.body.contains("safe mode")), (503, true), "{name}");
    }

    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(Timestamp(0), None, Some(b"invalid"), &[]).unwrap();
    let topic = TopicProduceData {
        name: "orders".to_owned(),
        topic_id: node.client().await.topic("orders").await.unwrap().id.0,
        partition_data: vec![PartitionProduceData { index: 0, records: Some(batch.build().into()) }],
    };
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data: vec![topic] };
    let response = node.connection().await.send(&request).await.unwrap();
    let result = &response.responses[0].partition_responses[0];
    assert_eq!(ErrorCode(result.error_code), ErrorCode::REQUEST_TIMED_OUT);
    assert!(result.error_message.as_ref().unwrap().contains("safe mode"), "{result:?}");

    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid().as_raw_nonzero())).unwrap();
    for name in threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok()) {
        assert!(!["delays", "registry", "rest"].contains(&name.trim()), "{name}");
    }
    assert_eq!([cluster.run("consume orders"), cluster.run("consume jobs")], ["", ""]);

    cluster.nodes[0].stop(Signal::TERM).await;
    cluster.nodes[0].arguments.pop();
    cluster.nodes[0].start().await;
    eventually("the job is released", async || (cluster.run("consume jobs") == "job\n").then_some(())).await;
    assert!(!cluster.nodes[0].http().get("/api/v1/diagnosis").await.body.contains("safe_mode"));
}

#[tokio::test]
async fn commands_use_the_registry_of_a_broker_that_is_not_in_safe_mode() {
    let mut first = with_listeners(node());
    first.environment.push(("OTTLA_SAFE_MODE".to_owned(), "true".to_owned()));
    let cluster = Cluster::start([first, with_listeners(node())]).await;

    wait_for_finding(&cluster.nodes[1], "safe_mode").await;
    cluster.shell.run(REGISTER, ORDER).unwrap();
}

#[tokio::test]
async fn migrate_check_lists_only_what_the_registry_cannot_use() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("_schemas", "--partitions 1 -c cleanup.policy=compact").await;
    let records = [
        r#"{"keytype":"SCHEMA","subject":"usable","version":1}@{"id":1,"schema":"\"int\""}"#,
        r#"{"keytype":"SCHEMA","subject":"unusable","version":1}@{"id":2,"schema":"{}"}"#,
        r#"{"keytype":"CONFIG"}@{"validateFields":true}"#,
        r#"{"keytype":"ASSOC","resourceName":"t"}@{"associationType":"value","subject":"usable"}"#,
    ];
    cluster.shell.run("produce _schemas --key-separator @", &records.join("\n")).unwrap();

    let warnings = cluster.json("migrate check")["warnings"].to_string();

    assert!(warnings.contains("version 1 of unusable (id 2) can be served"), "{warnings}");
    assert!(warnings.contains("validateFields of the registry has no effect"), "{warnings}");
    assert!(warnings.contains("association of the topic t with usable"), "{warnings}");
    assert!(!warnings.contains("(id 1)"), "{warnings}");
}
