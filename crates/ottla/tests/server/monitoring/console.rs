//! The console's overview, broker, event, group and diagnosis pages, their JSON API, and `ottla diagnose`.

use std::time::Duration;

use ottla_client::{
    Acl, AclOperation, AclPermission, Client, Consumer, GroupOptions, NewTopic, Offset, PatternType,
    Producer, Record, ResourceType, Timestamp, TopicPartition,
};
use ottla_console::view::encode;
use ottla_reports::format::now;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::command::Shell;
use crate::harness::{Server, eventually};
use crate::http_client::Http;

const HOSTILE_ID: &str = "../<script>alert(1)</script>&id=é";

fn node() -> Server {
    Server::new(2)
        .set("ottla.monitor.interval.ms", "200")
        .set("ottla.http.listener", "127.0.0.1:0")
        .set("offsets.topic.num.partitions", "6")
        .set("share.coordinator.state.topic.num.partitions", "2")
        .set("group.initial.rebalance.delay.ms", "0")
}

/// Starts a node with the topic `orders`, whose two partitions have 10 records each. The record at offset `n`
/// has the timestamp `base + n`, and `base` is returned.
async fn start(mut server: Server) -> (Server, Client, i64) {
    server.start().await;
    let client = server.client().await;
    let base = now();
    client.admin().create_topic(&NewTopic::new("orders").partitions(2)).await.unwrap();
    produce(&client, base, 10).await;
    (server, client, base)
}

/// Starts three nodes, which fence a frozen one only after a test has ended.
async fn start_cluster() -> [Server; 3] {
    let mut nodes = [(); 3].map(|()| node().set("broker.session.timeout.ms", "120000"));
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let is_whole = |it: &Value| it["nodes"].as_object().unwrap().len() == 3;
    poll(&nodes[0].http(), "/api/v1/overview", is_whole).await;
    nodes
}

async fn produce(client: &Client, base: i64, count: i64) {
    let producer = Producer::builder(client).start();
    for (index, partition) in (0..count).flat_map(|index| [(index, 0), (index, 1)]) {
        let record = Record::new("orders").partition(partition).timestamp(Timestamp(base + index));
        producer.send(record.value("x")).await.unwrap().await.unwrap();
    }
}

async fn commit(client: &Client, group: &str, offsets: [i64; 2]) {
    let offsets = [0, 1].map(|index| (TopicPartition::new("orders", index), Offset(offsets[index as usize])));
    for (_, result) in client.admin().alter_group_offsets(group, &offsets).await.unwrap() {
        result.unwrap();
    }
}

async fn committed(client: &Client, group: &str) -> Vec<i64> {
    client.admin().list_group_offsets(group).await.unwrap().values().map(|it| it.offset.0).collect()
}

/// Polls an endpoint until its JSON meets `condition`.
async fn poll(http: &Http, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    eventually(path, async || {
        let response = http.get(path).await;
        (response.status == 200).then(|| response.json()).filter(&condition)
    })
    .await
}

/// Returns one field of each item of an array.
fn column(items: &Value, field: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

async fn page(http: &Http, path: &str) -> String {
    let response = http.get(path).await;
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    assert!(!response.body.contains("<script>") && !response.body.contains(" style="), "{path}");
    response.body
}

#[tokio::test]
async fn errors_are_json_inside_the_api_and_pages_elsewhere() {
    let (server, ..) = start(node()).await;
    let http = server.http();
    for (path, status, text) in [
        ("/nothing", 404, "exists at this path"),
        ("/brokers/7", 404, "has no broker 7"),
        ("/brokers/x", 400, "parse"),
        ("/groups?limit=0", 400, "must be a number from 1 to 1000"),
        ("/groups?sort=size", 400, "must be one of group, state, lag,"),
        ("/groups/view", 400, "missing field"),
        ("/groups/view?id=none", 404, "GROUP_ID_NOT_FOUND"),
    ] {
        let page = http.get(path).await;
        let api = http.get(&format!("/api/v1{path}")).await;
        assert_eq!((page.status, api.status), (status, status), "{path}");
        assert!(page.body.starts_with("<!DOCTYPE html>") && page.body.contains(text), "{}", page.body);
        assert!(api.json()["error"].as_str().unwrap().contains(text), "{}", api.body);
    }
    let overview = page(&http, "/").await;
    let stylesheet = overview.split('"').find(|part| part.ends_with("console.css")).unwrap();
    assert!(http.get(stylesheet).await.header("cache-control").unwrap().contains("immutable"));
}

#[tokio::test]
async fn overview_of_any_node_shows_the_whole_cluster() {
    let nodes = start_cluster().await;
    let client = nodes[0].client().await;
    let http = nodes[2].http();
    assert!(page(&http, "/").await.contains("Get started"));
    client.admin().create_topic(&NewTopic::new("orders").partitions(2)).await.unwrap();
    produce(&client, now(), 10).await;
    let overview = poll(&http, "/api/v1/overview", |it| {
        let rates = column(&it["history"], "records_in_rate");
        it["cluster"]["topic_count"] == 1
            && rates.as_array().unwrap().iter().any(|it| it.as_f64() > Some(0.0))
    })
    .await;
    assert_eq!(column(&overview["cluster"]["brokers"], "id"), json!([1, 2, 3]));
    assert!(overview["quorum"]["leader"].is_i64() && overview["log_dirs"]["3"][0]["total_bytes"].is_u64());
    assert!(!page(&http, "/").await.contains("Get started"));

    let broker = poll(&http, "/api/v1/brokers/2", |it| it["configs"].is_array()).await;
    let interval = json!({ "name": "ottla.monitor.interval.ms", "value": "200", "source": "STATIC_BROKER_CONFIG",
        "is_read_only": true, "is_sensitive": false });
    assert!(broker["configs"].as_array().unwrap().contains(&interval), "{broker}");
    assert_eq!(broker["node"]["shard_count"], 2);

    // All three nodes log the creation, and the list has it once.
    let is_creation = |event: &&Value| event["message"].as_str().unwrap().contains("created");
    let creations =
        |it: &Value| it["items"].as_array().unwrap().iter().filter(is_creation).cloned().collect::<Vec<_>>();
    let is_merged =
        |it: &Value| matches!(&creations(it)[..], [one] if one["nodes"].as_array().unwrap().len() == 3);
    poll(&http, "/api/v1/events?filter=orders", is_merged).await;
    let brokers = http.json("/api/v1/brokers?sort=-id&limit=2").await;
    assert_eq!((column(&brokers["items"], "id"), &brokers["total"]), (json!([3, 2]), &json!(3)));
    for path in ["/brokers", "/brokers/2", "/events?level=warn", "/diagnosis"] {
        page(&http, path).await;
    }
}

#[tokio::test]
async fn groups_of_all_coordinators_are_sorted_filtered_and_paged() {
    let nodes = start_cluster().await;
    let client = nodes[0].client().await;
    let http = nodes[1].http();
    client.admin().create_topic(&NewTopic::new("orders").partitions(2)).await.unwrap();
    produce(&client, now(), 10).await;
    for index in 0..8 {
        commit(&client, &format!("group-{index}"), [10 - index, 10]).await;
    }
    poll(&http, "/api/v1/groups", |it| column(&it["items"], "lag") == json!([7, 6, 5, 4, 3, 2, 1, 0])).await;
    for (query, total, ids) in [
        ("limit=3&page=2", 8, json!(["group-4", "group-3", "group-2"])),
        ("limit=3&page=3&sort=group", 8, json!(["group-6", "group-7"])),
        ("limit=2&sort=-group", 8, json!(["group-7", "group-6"])),
        ("limit=2&page=2&sort=lag", 8, json!(["group-2", "group-3"])),
        ("page=9", 8, json!([])),
        ("filter=P-5", 1, json!(["group-5"])),
        ("topic=other", 0, json!([])),
    ] {
        let list = http.json(&format!("/api/v1/groups?{query}")).await;
        assert_eq!((&list["total"], column(&list["items"], "group")), (&json!(total), ids), "{query}");
        page(&http, &format!("/groups?{query}")).await;
    }
}

#[tokio::test]
async fn group_with_members_is_described_but_neither_reset_nor_deleted() {
    let (server, client, _) = start(node()).await;
    let http = server.http();
    let id = encode(HOSTILE_ID);
    commit(&client, HOSTILE_ID, [4, 9]).await;
    let mut consumer = Consumer::builder(&client).build();
    consumer.subscribe(GroupOptions { auto_commit: None, ..GroupOptions::new(HOSTILE_ID) }, ["orders"]).await;
    eventually("an assignment", async || {
        consumer.poll(Duration::from_millis(50)).await.unwrap();
        consumer.assignment().next().map(drop)
    })
    .await;
    let is_sampled = |it: &Value| it["lag"] == 7 && it["rebalances"]["total"] != 0;
    let group = poll(&http, &format!("/api/v1/groups/view?id={id}"), is_sampled).await;
    let member = &group["members"]["items"][0];
    assert_eq!((column(&member["assignment"], "partition"), &member["lag"]), (json!([0, 1]), &json!(7)));
    assert_eq!(column(&group["partitions"]["items"], "lag"), json!([6, 1]));
    assert_eq!(group["partitions"]["items"][1]["member_ids"], json!([member["member_id"]]));
    for tab in ["partitions", "members", "rebalances"] {
        assert!(page(&http, &format!("/groups/view?id={id}&tab={tab}")).await.contains("&lt;script&gt;"));
    }

    let body = json!({ "offsets": [{ "topic": "orders", "partition": 0, "new_offset": 0 }] });
    let reset = format!("/api/v1/groups/reset?id={id}");
    let delete = format!("/api/v1/groups?id={id}");
    assert_eq!(http.get(&format!("{reset}&to=earliest")).await.status, 409);
    assert_eq!(http.send("POST", &format!("{reset}&confirm={id}"), body).await.status, 409);
    assert_eq!(http.send("DELETE", &format!("{delete}&confirm={id}"), Value::Null).await.status, 409);
    consumer.close().await;
    assert_eq!(http.send("DELETE", &format!("{delete}&confirm=other"), Value::Null).await.status, 400);
    assert_eq!(committed(&client, HOSTILE_ID).await, [4, 9]);
    assert_eq!(http.send("DELETE", &format!("{delete}&confirm={id}"), Value::Null).await.status, 200);
    assert_eq!(http.get(&format!("/api/v1/groups/view?id={id}")).await.status, 404);
}

#[tokio::test]
async fn reset_commits_exactly_the_previewed_offsets() {
    let (server, client, base) = start(node()).await;
    let http = server.http();
    let reset = "/api/v1/groups/reset?id=billing";
    commit(&client, "billing", [4, 9]).await;
    for (query, expected) in [
        ("to=earliest".to_owned(), json!([0, 0])),
        ("to=offset&offset=99&topic=orders".to_owned(), json!([10, 10])),
        ("to=shift&shift=-5".to_owned(), json!([0, 4])),
        ("to=shift&shift=1&topic=orders&partition=1".to_owned(), json!([10])),
        (format!("to=time&time={}", base + 3), json!([3, 3])),
        ("to=time&time=2999-01-01T00:00:00Z".to_owned(), json!([10, 10])),
    ] {
        let preview = http.json(&format!("{reset}&{query}")).await;
        assert_eq!(column(&preview["offsets"], "new_offset"), expected, "{query}");
        assert!(page(&http, &format!("/groups/reset?id=billing&{query}")).await.contains("New offset"));
    }
    for query in
        ["", "to=time&time=-5", "to=offset", "to=latest&partition=0", "to=latest&topic=orders&partition=2"]
    {
        assert_eq!(http.get(&format!("{reset}&{query}")).await.status, 400, "{query}");
    }

    let preview = http.json(&format!("{reset}&to=latest")).await;
    assert_eq!(column(&preview["offsets"], "old_offset"), json!([4, 9]));
    produce(&client, base, 2).await;
    assert_eq!(http.send("POST", reset, preview.clone()).await.status, 400);
    assert_eq!(committed(&client, "billing").await, [4, 9]);
    let applied = http.send("POST", &format!("{reset}&confirm=billing"), preview).await;
    assert_eq!(applied.json(), json!({ "reset_count": 2 }));
    assert_eq!(committed(&client, "billing").await, [10, 10]);

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    let file = server.path("offsets.csv");
    std::fs::write(&file, "orders,0,1\norders,1,13\n").unwrap();
    let from_file = format!("--from-file {}", file.display());
    for target in ["--all-topics --shift-by 5", "--all-topics --to-offset 13", &from_file] {
        let error = shell.run(&format!("group reset billing {target}"), "").unwrap_err();
        assert!(error.contains("valid offsets are 0 to 12") && error.contains("--to-latest"), "{error}");
    }
    assert_eq!(committed(&client, "billing").await, [10, 10]);

    shell.run("group reset billing --all-topics --shift-by 2", "").unwrap();
    assert_eq!(committed(&client, "billing").await, [12, 12]);
    shell.run("group reset billing --all-topics --shift-by -20", "").unwrap();
    assert_eq!(committed(&client, "billing").await, [0, 0]);
}

#[tokio::test]
async fn share_group_is_reset_through_its_start_offsets() {
    let (server, client, _) = start(node()).await;
    let http = server.http();
    let reset = "/api/v1/groups/reset?id=workers";
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    shell.run("consume orders --share-group workers --from beginning --count 20", "").unwrap();
    let preview = poll(&http, &format!("{reset}&to=offset&offset=3&topic=orders"), |_| true).await;
    assert_eq!(http.send("POST", &format!("{reset}&confirm=workers"), preview).await.status, 200);
    let offsets = client.admin().list_share_group_offsets("workers").await.unwrap();
    assert_eq!(offsets.values().map(|offset| offset.start.0).collect::<Vec<_>>(), [3, 3]);
    poll(&http, "/api/v1/groups/view?id=workers", |it| it["type"] == "share" && it["lag"] == 14).await;
}

#[tokio::test]
async fn user_without_describe_on_the_cluster_gets_a_reduced_overview() {
    let server = node()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", "true");
    let (server, client, _) = start(server).await;
    let acl = |operation, permission| Acl {
        resource_type: ResourceType::CLUSTER,
        resource_name: "kafka-cluster".into(),
        pattern_type: PatternType::LITERAL,
        principal: "User:*".into(),
        host: "*".into(),
        operation,
        permission,
    };
    let acls =
        [acl(AclOperation::ALL, AclPermission::ALLOW), acl(AclOperation::DESCRIBE, AclPermission::DENY)];
    client.admin().create_acls(&acls).await.unwrap();
    let http = server.http();
    poll(&http, "/api/v1/overview", |it| it["is_restricted"] == true).await;
    let overview = http.json("/api/v1/overview").await;
    assert_eq!((&overview["cluster"]["topic_count"], &overview["events"]), (&json!(1), &json!([])));
    assert_eq!(overview["health"]["is_complete"], false);
    assert!(!page(&http, "/").await.contains("healthy"));
    assert_eq!((http.get("/events").await.status, http.get("/brokers/1").await.status), (403, 403));
}

#[tokio::test]
async fn diagnose_fails_while_a_node_is_frozen() {
    let nodes = start_cluster().await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", nodes[0].address());
    shell.prints("diagnose", "", "The cluster is healthy.").await;
    nodes[2].signal(Signal::STOP);
    let output = shell.run("diagnose --json", "").unwrap_err();
    let diagnosis: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(diagnosis["is_complete"], false, "{output}");
    assert!(column(&diagnosis["findings"], "kind").as_array().unwrap().contains(&json!("unreachable_node")));
    shell.fails("diagnose", "does not respond, so its partitions, groups and disks were not checked");
    let is_reported = |it: &Value| it["total"] == 1 && it["items"][0]["subject"]["type"] == "broker";
    poll(&nodes[0].http(), "/api/v1/diagnosis?filter=unreachable_node", is_reported).await;
    nodes[2].signal(Signal::CONT);
    shell.prints("diagnose", "", "The cluster is healthy.").await;
}
