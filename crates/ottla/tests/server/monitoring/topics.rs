//! The console's JSON API for topics. `records` tests their records.

use ottla_client::{NewTopic, Offset, TopicPartition};
use serde_json::{Value, json};

use crate::harness::{Server, eventually};
use crate::http_client::Http;

/// Starts a node with three shards that would create any topic that a Metadata request allows it to.
pub(super) async fn start() -> (Server, Http) {
    let mut server = Server::new(3)
        .set("ottla.monitor.interval.ms", "200")
        .set("auto.create.topics.enable", "true")
        .set("offsets.topic.num.partitions", "3")
        .set("transaction.state.log.num.partitions", "1")
        .set("log.cleaner.backoff.ms", "50");
    server.start().await;
    let http = server.http();
    (server, http)
}

/// Returns one field of each element of a JSON array.
pub(super) fn column(array: &Value, field: &str) -> Value {
    array.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// Sends a request that must fail with `status` and a message that contains `text`.
pub(super) async fn check_error(http: &Http, request: &str, body: Value, status: u16, text: &str) {
    let (method, path) = request.split_once(' ').unwrap();
    let response = http.send(method, &format!("/api/v1/topics{path}"), body).await;
    assert_eq!(response.status, status, "{request}: {}", response.body);
    assert!(response.json()["error"].as_str().unwrap().contains(text), "{request}: {}", response.body);
}

#[tokio::test]
async fn topics_are_listed_with_their_usage_partitions_and_groups() {
    let (server, http) = start().await;
    let admin = server.client().await.admin();
    for (name, partitions) in [("orders", 5), ("Orders-eu", 1), ("payments", 2)] {
        admin.create_topic(&NewTopic::new(name).partitions(partitions)).await.unwrap();
    }
    for partition in [0, 3, 3, 3] {
        let record = json!({"value": "apples", "partition": partition});
        assert_eq!(http.send("POST", "/api/v1/topics/orders/records", record).await.status, 201);
    }
    for (group, topic, offset) in [("ahead", "orders", 2), ("behind", "orders", 0), ("other", "payments", 0)]
    {
        let partition = TopicPartition::new(topic, if topic == "orders" { 3 } else { 0 });
        admin.alter_group_offsets(group, &[(partition, Offset(offset))]).await.unwrap();
    }

    let orders = eventually("the monitor has sampled the records and groups", async || {
        let topic = http.json("/api/v1/topics/orders").await;
        (topic["record_count"] == 4 && topic["groups"] == json!(["ahead", "behind"])).then_some(topic)
    })
    .await;
    assert_eq!((&orders["partitions"], &orders["replication_factor"]), (&json!(5), &json!(1)));
    for (query, names, total) in [
        ("", json!(["Orders-eu", "orders", "payments"]), 3),
        ("filter=ORD", json!(["Orders-eu", "orders"]), 2),
        ("limit=2&page=2", json!(["payments"]), 3),
        ("internal=true&filter=__cons", json!(["__consumer_offsets"]), 1),
        ("page=9", json!([]), 3),
        ("sort=-size_bytes&limit=1", json!(["orders"]), 3),
        ("sort=-topic&limit=2&page=2", json!(["Orders-eu"]), 3),
    ] {
        let list = http.json(&format!("/api/v1/topics?{query}")).await;
        assert_eq!((column(&list["items"], "topic"), &list["total"]), (names, &json!(total)), "{query}");
    }
    assert_eq!(column(&http.json("/api/v1/topics").await["items"], "record_count"), json!([0, 4, 0]));

    let all = http.json("/api/v1/topics/orders/partitions").await;
    let sizes = column(&column(&all["items"], "log"), "size_bytes");
    assert_eq!(orders["size_bytes"], sizes.as_array().unwrap().iter().flat_map(Value::as_u64).sum::<u64>());
    let page = http.json("/api/v1/topics/orders/partitions?limit=2&page=2").await;
    assert_eq!((column(&page["items"], "partition"), &page["total"]), (json!([2, 3]), &json!(5)));
    assert_eq!(column(&column(&page["items"], "log"), "latest_offset"), json!([0, 3]));
    let largest = http.json("/api/v1/topics/orders/partitions?sort=-latest_offset&limit=1").await;
    assert_eq!((column(&largest["items"], "partition"), &largest["total"]), (json!([3]), &json!(5)));
    eventually("the groups are sorted by their lag", async || {
        let groups = &http.json("/api/v1/topics/orders/groups").await["items"];
        (column(groups, "group") == json!(["behind", "ahead"]) && column(groups, "lag") == json!([3, 1]))
            .then_some(())
    })
    .await;
    let internal = "DELETE /__consumer_offsets?confirm=__consumer_offsets";
    check_error(&http, internal, Value::Null, 400, "internal topic").await;
}

#[tokio::test]
async fn topic_is_created_altered_and_deleted() {
    let (_server, http) = start().await;
    let topic = json!({"name": "orders", "partitions": 2, "configs": {"segment.ms": "60000"}});
    assert_eq!(http.send("POST", "/api/v1/topics", topic.clone()).await.status, 201);
    check_error(&http, "POST ", topic, 409, "already exists").await;
    for (body, text) in [
        (json!({"name": "a b"}), "INVALID_TOPIC"),
        (json!({"name": "x".repeat(40_000)}), "249"),
        (json!({"name": "t", "partitions": 0}), "INVALID_PARTITIONS"),
        (json!({"name": "t", "replication_factor": 2}), "INVALID_REPLICATION_FACTOR"),
        (json!({"name": "t", "configs": {"retention.ms": "soon"}}), "retention.ms"),
        (json!({"name": "t", "configs": {"retention.ms": "1".repeat(40_000)}}), "32767"),
    ] {
        check_error(&http, "POST ", body, 400, text).await;
    }

    check_error(&http, "POST /orders/partitions", json!({"count": 1}), 400, "INVALID_PARTITIONS").await;
    assert_eq!(http.send("POST", "/api/v1/topics/orders/partitions", json!({"count": 4})).await.status, 200);
    assert_eq!(http.json("/api/v1/topics/orders").await["partitions"], 4);

    let path = "/api/v1/topics/orders/configs";
    assert_eq!(http.send("PUT", &format!("{path}/retention.ms"), json!({"value": "5000"})).await.status, 200);
    check_error(&http, "PUT /orders/configs/nothing", json!({"value": "1"}), 400, "nothing").await;
    let configs = &http.json(&format!("{path}?limit=3")).await["items"];
    assert_eq!(column(configs, "name"), json!(["retention.ms", "segment.ms", "ack.durability"]));
    assert_eq!((&configs[0]["value"], &configs[1]["value"]), (&json!("5000"), &json!("60000")));
    assert_eq!(column(configs, "is_override"), json!([true, true, false]));
    assert!(configs[0]["description"].is_string());
    check_error(&http, "DELETE /orders/configs/retention.ms", Value::Null, 400, "confirm").await;
    let reset = format!("{path}/retention.ms?confirm=retention.ms");
    assert_eq!(http.send("DELETE", &reset, Value::Null).await.status, 200);
    assert_eq!(http.json(path).await["items"][0]["name"], "segment.ms");

    check_error(&http, "DELETE /orders?confirm=order", Value::Null, 400, "confirm").await;
    assert_eq!(http.send("DELETE", "/api/v1/topics/orders?confirm=orders", Value::Null).await.status, 200);
    assert_eq!(http.json("/api/v1/topics").await["total"], 0);
}

#[tokio::test]
async fn missing_topic_is_reported_and_never_created() {
    let (server, http) = start().await;
    for (request, body) in [
        ("GET /typo", Value::Null),
        ("GET /typo/partitions", Value::Null),
        ("GET /typo/groups", Value::Null),
        ("GET /typo/configs", Value::Null),
        ("GET /typo/records", Value::Null),
        ("GET /typo/records?from=tail", Value::Null),
        ("GET /typo/records/0/0", Value::Null),
        ("POST /typo/records", json!({"value": "v"})),
        ("POST /typo/partitions", json!({"count": 2})),
        ("PUT /typo/configs/retention.ms", json!({"value": "1"})),
        ("DELETE /typo?confirm=typo", Value::Null),
    ] {
        check_error(&http, request, body, 404, "does not exist").await;
    }
    assert_eq!(http.get("/topics/typo").await.status, 404);
    // The controller handles creations in order, so an automatic one would be visible after this one.
    let admin = server.client().await.admin();
    admin.create_topic(&NewTopic::new("last")).await.unwrap();
    assert_eq!(admin.list_topics().await.unwrap().len(), 1);
}
