//! The batches of the HTTP producer.

use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::harness::eventually;
use crate::schemas::{listener, post, with_listeners};

#[tokio::test]
async fn request_is_divided_to_fit_the_limit_of_the_topic_or_of_its_leader() {
    let cluster = Cluster::start([with_listeners(node()), node().set("message.max.bytes", "1000")]).await;
    cluster.create("by-topic", "--replica-assignment 1 -c max.message.bytes=1000").await;
    cluster.create("by-leader", "--replica-assignment 2").await;
    let rest = listener(&cluster.nodes[0], "rest");

    let values: Vec<_> = (0..25).map(|number| json!(format!("{number:0100}"))).collect();
    let headers = json!([{ "name": "h", "value": "dg==" }]);
    let records: Value = values.iter().map(|value| json!({ "value": value, "headers": headers })).collect();
    let lines: String = values.iter().map(|value| format!("h=v\t{value}\n")).collect();

    for topic in ["by-topic", "by-leader"] {
        let response = post(&rest, &format!("/topics/{topic}"), "json", &json!({ "records": records })).await;
        assert_eq!(response.status, 200, "{}", response.body);
        assert_eq!(column(&response.json()["offsets"], "offset"), (0..25).collect::<Value>());
        assert_eq!(cluster.run(&format!("consume {topic} --print headers")), lines);
    }
}

#[tokio::test]
async fn writes_that_reach_no_broker_are_diagnosed_and_shown_on_their_topic_and_client() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("pay", "--partitions 1").await;
    let rest = listener(&cluster.nodes[0], "rest");
    let console = cluster.nodes[0].http();

    for (path, text) in [
        ("/diagnosis?subject=topic:pay", "(User:ANONYMOUS at 127.0.0.1)"),
        ("/topics/pay", "Rejected requests"),
        ("/clients", "Rejected requests"),
    ] {
        let condition = format!("{path} has {text}");
        let page = eventually(&condition, async || {
            let response =
                post(&rest, "/topics/pay", "binary", &json!({ "records": [{ "value": 1 }] })).await;
            assert_eq!(response.status, 422);
            Some(console.get(path).await.body).filter(|page| page.contains(text))
        });
        assert!(!page.await.contains("Healthy"), "{path}");
    }
}

#[tokio::test]
async fn registry_is_listed_only_among_the_internal_clients() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.shell.run("schema register pay-value - --type avro", "\"int\"").unwrap();

    cluster.shell.prints("client list --internal", "", "ottla-registry").await;
    assert!(!cluster.run("client list").contains("ottla-registry"));
}

#[tokio::test]
async fn large_chunk_of_fluent_bit_gets_a_response_that_fits_its_buffer() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("logs", "--partitions 1").await;
    let rest = listener(&cluster.nodes[0], "rest").with("User-Agent", "Fluent-Bit");

    let record = json!({ "value": { "@timestamp": "2026-01-01T00:00:00.000000000Z", "log": "line" } });
    let response = post(&rest, "/topics/logs", "json", &json!({ "records": vec![record; 25_000] })).await;
    assert_eq!(response.status, 200);
    assert_eq!(response.json(), json!({ "offsets": [], "key_schema_id": null, "value_schema_id": null }));
    assert_eq!(rest.json("/topics/logs/partitions/0/offsets").await["end_offset"], 25_000);
}
