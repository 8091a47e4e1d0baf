//! The clients of a node: their connections, throttling and telemetry, through the JSON API.

mod access;
mod transactions;

use std::time::Duration;

use ottla_client::{Compression, Connection, ConnectionOptions, NewTopic};
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::push_telemetry_request::PushTelemetryRequest;
use ottla_protocol::record::compression::compress;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;
use ottla_reports::Cluster;
use ottla_reports::report::{FindingsQuery, Subject};
use serde_json::{Value, json};

use crate::harness::{Server, TIMEOUT, eventually};
use crate::http_client::Http;
use crate::tls::AUTHORIZER;

const HOSTILE_ID: &str = "../<script>alert(1)</script>";
const SUBSCRIPTIONS: &str = "/api/v1/clients/subscriptions";

/// Starts a node with three shards and the topic `orders`.
async fn start(configs: &[(&str, &str)]) -> (Server, Http) {
    let server = Server::new(3).set("ottla.monitor.interval.ms", "200");
    let mut server = configs.iter().fold(server, |server, (key, value)| server.set(key, value));
    server.start().await;
    server.client().await.admin().create_topic(&NewTopic::new("orders").partitions(1)).await.unwrap();
    let http = server.http();
    (server, http)
}

/// Starts a node whose authorizer allows everything on resources without ACLs.
async fn start_with_authorizer() -> (Server, Http) {
    start(&[("authorizer.class.name", AUTHORIZER), ("allow.everyone.if.no.acl.found", "true")]).await
}

async fn connect(server: &Server, client_id: &str) -> Connection {
    let options = ConnectionOptions { client_id: client_id.to_owned(), ..ConnectionOptions::default() };
    Connection::connect(&server.address().parse().unwrap(), options).await.unwrap()
}

/// Polls `path` until the value at the JSON `pointer` is `expected`, and returns the whole response.
async fn wait_for(http: &Http, path: &str, pointer: &str, expected: Value) -> Value {
    eventually(&format!("{pointer} of {path} is {expected}"), async || {
        Some(http.get(path).await.json()).filter(|body| body.pointer(pointer) == Some(&expected))
    })
    .await
}

/// Sends a request, and checks its status. Returns its JSON.
async fn change(http: &Http, method: &str, path: &str, body: Value, status: u16) -> Value {
    let response = http.send(method, path, body.clone()).await;
    assert_eq!(response.status, status, "{method} {path} {body}: {}", response.body);
    response.json()
}

/// Returns the sum of the series that start with `prefix` and contain `label`.
async fn metric(http: &Http, prefix: &str, label: &str) -> f64 {
    let text = http.get("/metrics").await.body;
    let series = text.lines().filter(|line| line.starts_with(prefix) && line.contains(label));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

/// Appends one record of `size` bytes to `orders`, and returns the error code.
async fn produce(connection: &Connection, options: BatchOptions, size: usize) -> i16 {
    let transactional_id = options.is_transactional.then(|| "unknown".to_owned());
    let mut batch = BatchBuilder::new(options);
    batch.append(Timestamp(1), None, Some(&vec![0; size]), &[]).unwrap();
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.build().into()) }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { transactional_id, acks: -1, timeout_ms: 60_000, topic_data };
    let response = connection.enqueue(&request, 9, TIMEOUT).await.unwrap().response().await.unwrap();
    response.responses[0].partition_responses[0].error_code
}

/// Returns an OTLP message with the gauge `lag`, whose value is 7 for each of `topics`.
fn lag_message(topics: &[&str]) -> Vec<u8> {
    // Every field is shorter than 128 bytes, so its length is one byte.
    let field = |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let point = |topic: &&str| {
        let attribute = [field(1, b"topic"), field(2, &field(1, topic.as_bytes()))].concat();
        field(1, &[&[4 << 3 | 1][..], &7f64.to_le_bytes(), &field(7, &attribute)].concat())
    };
    let points: Vec<u8> = topics.iter().flat_map(point).collect();
    field(1, &field(2, &field(2, &[field(1, b"org.apache.kafka.lag"), field(5, &points)].concat())))
}

/// Pushes `message` as a new client instance, on a new connection.
async fn push(server: &Server, client_id: &str, compression: Compression, message: &[u8]) -> Connection {
    let connection = connect(server, client_id).await;
    let subscription = connection.send(&GetTelemetrySubscriptionsRequest::default()).await.unwrap();
    let request = PushTelemetryRequest {
        client_instance_id: subscription.client_instance_id,
        subscription_id: subscription.subscription_id,
        terminating: false,
        compression_type: compression.code().cast_signed(),
        metrics: compress(compression, None, message).into(),
    };
    assert_eq!(connection.send(&request).await.unwrap().error_code, 0);
    connection
}

/// Waits until every shard advertises the telemetry APIs, or until none does.
async fn wait_for_advertisement(server: &Server, is_expected: bool) {
    for _ in 0..6 {
        let connection = server.connection().await;
        eventually("ApiVersions follows the subscriptions", async || {
            let sent = connection.enqueue(&ApiVersionsRequest::default(), 0, TIMEOUT).await.unwrap();
            let is_advertised = sent.response().await.unwrap().api_keys.iter().any(|api| api.api_key == 72);
            (is_advertised == is_expected).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn connections_on_all_shards_are_grouped_counted_and_expire() {
    let (server, http) = start(&[]).await;
    let mut connections = Vec::new();
    for client_id in ["app", "app", "app", "app", HOSTILE_ID, &"é".repeat(15_000)] {
        connections.push(connect(&server, client_id).await);
    }
    let path = "/api/v1/clients/view?id=app";
    let before = wait_for(&http, path, "/items/0/connection_count", json!(4)).await["items"][0].take();
    assert_eq!((&before["principal"], &before["host"]), (&json!("User:ANONYMOUS"), &json!("127.0.0.1")));
    assert!(before["software"].as_str().unwrap().starts_with("ottla-client "), "{before}");

    // The frame has 17 bytes of size and header, and 4 for the empty list of topics.
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    for connection in connections[..4].iter().cycle().take(40) {
        connection.enqueue(&request, 1, TIMEOUT).await.unwrap().response().await.unwrap();
    }
    let increase = |after: &Value, field: &str| {
        let sum = |client: &Value| -> u64 {
            client["connections"].as_array().unwrap().iter().map(|it| it[field].as_u64().unwrap()).sum()
        };
        sum(after) - sum(&before)
    };
    let after = eventually("the requests are counted", async || {
        Some(http.json(path).await["items"][0].take()).filter(|it| increase(it, "request_count") == 40)
    })
    .await;
    assert_eq!(increase(&after, "bytes_in"), 40 * 21);
    assert!(
        increase(&after, "bytes_out") > 40 * 21 && after["request_rate"].as_f64().unwrap() > 0.0,
        "{after}"
    );
    let software = "kafka_server_socket_server_metrics_connections_software";
    assert!(metric(&http, software, "clientSoftwareName=\"ottla-client\"").await >= 6.0);

    let long = wait_for(&http, "/api/v1/clients?filter=%C3%89", "/total", json!(1)).await;
    assert_eq!(long["items"][0]["client_id"], "é".repeat(127) + "…");
    assert_eq!(http.json("/api/v1/clients?limit=1").await["items"][0]["client_id"], HOSTILE_ID);
    assert_eq!(http.json("/api/v1/clients?limit=1&page=2").await["items"][0]["client_id"], "app");
    wait_for(&http, "/api/v1/clients?filter=console&internal=true", "/total", json!(1)).await;
    assert_eq!(http.json("/api/v1/clients?filter=console").await["total"], 0);
    for page in ["/clients", "/clients/view?id=../%3Cscript%3Ealert(1)%3C/script%3E"] {
        let body = http.get(page).await.body;
        assert!(body.contains("&lt;script&gt;alert") && !body.contains("<script>alert"), "{page}");
    }

    drop(connections);
    wait_for(&http, "/api/v1/clients?filter=app", "/total", json!(0)).await;
    assert_eq!(http.get(path).await.status, 404);
}

#[tokio::test]
async fn throttled_client_is_diagnosed_until_its_quota_is_raised() {
    let (server, http) = start(&[("quota.window.num", "2")]).await;
    let quota = |value: f64| json!({ "scope": "client_id", "key": "producer_byte_rate", "value": value });
    change(&http, "PUT", "/api/v1/quotas", quota(20_000.0), 200).await;
    let producers = [("greedy", 10_000), ("modest", 10)].map(async |(client_id, size)| {
        let connection = connect(&server, client_id).await;
        loop {
            produce(&connection, BatchOptions::default(), size).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let cluster = Cluster::new(server.client().await);
    let findings = async || {
        let all = cluster.query_any(&FindingsQuery {}).await.unwrap();
        all.into_iter().filter(|finding| finding.kind == "throttled_client").collect::<Vec<_>>()
    };
    let checks = async {
        let found =
            eventually("a finding", async || Some(findings().await).filter(|it| !it.is_empty())).await;
        assert_eq!(
            found.iter().map(|it| &it.subject).collect::<Vec<_>>(),
            [&Subject::Client("greedy".into())]
        );
        assert!(found[0].evidence.concat().contains("The quota is 19.5 KiB/s"), "{found:?}");
        assert!(found[0].remedy.contains("`ottla quota set --client greedy --produce 40000`"), "{found:?}");
        let listed = "/api/v1/clients?filter=greedy";
        wait_for(&http, listed, "/items/0/throttling/limit", json!(20_000.0)).await;
        assert!(metric(&http, "ottla_client_throttle_seconds_total", "producer_byte_rate").await > 0.0);

        change(&http, "PUT", "/api/v1/quotas", quota(1e9), 200).await;
        wait_for(&http, listed, "/items/0/throttling", Value::Null).await;
        assert_eq!(findings().await, []);

        // A delay that the old quota has imposed still runs out, and counts in the next samples.
        let is_zero = async || (metric(&http, "ottla_clients_throttled", "").await == 0.0).then_some(());
        eventually("no client is throttled", is_zero).await;
    };
    let [greedy, modest] = producers;
    tokio::select! {
        () = checks => {}
        _ = greedy => {}
        _ = modest => {}
    }
}

#[tokio::test]
async fn pushed_metrics_are_shown_without_hidden_topics_and_bombs_are_discarded() {
    let (server, http) = start_with_authorizer().await;
    assert!(http.get("/clients").await.body.contains("Collect client metrics"));
    change(&http, "POST", SUBSCRIPTIONS, json!({ "interval_ms": 1 }), 400).await;
    change(&http, "POST", SUBSCRIPTIONS, json!({}), 200).await;
    wait_for(&http, SUBSCRIPTIONS, "/items/0/interval_ms", json!(30_000)).await;
    wait_for_advertisement(&server, true).await;

    let _invalid = [
        push(&server, "bomb", Compression::Zstd, &vec![0; 20 << 20]).await,
        push(&server, "garbage", Compression::None, b"\xff\xff").await,
    ];
    let series =
        |topic| json!({ "name": "lag", "labels": { "topic": topic }, "value": 7.0, "is_delta": false });
    let mut connections = Vec::new();
    let pointer = "/items/0/telemetry/0/series";
    for compression in Compression::ALL {
        let client_id = compression.name();
        connections.push(push(&server, client_id, compression, &lag_message(&["payroll", "orders"])).await);
        let path = format!("/api/v1/clients/view?id={client_id}");
        wait_for(&http, &path, pointer, json!([series("orders"), series("payroll")])).await;
    }
    let count = async |result| metric(&http, "ottla_telemetry_pushes_total", result).await;
    assert_eq!((count("decoded").await, count("invalid").await), (5.0, 2.0));

    let denial =
        json!({ "principal": "ANONYMOUS", "permission": "deny", "preset": "consumer", "topic": "payroll" });
    change(&http, "POST", "/api/v1/acls", denial, 200).await;
    wait_for(&http, "/api/v1/clients/view?id=zstd", pointer, json!([series("orders")])).await;
    assert!(http.get("/clients/view?id=zstd").await.body.contains("topic=orders"));

    let path = format!("{SUBSCRIPTIONS}?name=ottla-console");
    change(&http, "DELETE", &path, Value::Null, 400).await;
    change(&http, "DELETE", &format!("{path}&confirm=ottla-console"), Value::Null, 200).await;
    wait_for_advertisement(&server, false).await;

    let only_others = json!({ "principal": "bob", "resource_type": "cluster", "operation": "describe" });
    change(&http, "POST", "/api/v1/acls", only_others, 200).await;
    for path in ["/api/v1/clients", "/api/v1/clients/view?id=zstd"] {
        eventually("clients are hidden", async || (http.get(path).await.status == 403).then_some(())).await;
    }
}
