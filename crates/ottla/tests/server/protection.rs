//! Protected topics and policies, through the command line and the console's API.

use serde_json::{Value, json};

use crate::admin::{Cluster, node};
use crate::harness::eventually;
use crate::schemas::{wait_for_finding, with_listeners};

const LIFT: &str = "topic alter orders --set ottla.delete.protection=false";

async fn wait_until_finding_is_gone(cluster: &Cluster, kind: &str) {
    let http = cluster.nodes[0].http();
    let is_gone = async || (!http.get("/api/v1/diagnosis").await.body.contains(kind)).then_some(());
    eventually(&format!("there is no finding {kind}"), is_gone).await;
}

#[tokio::test]
async fn commands_and_console_name_the_command_that_lifts_the_protection() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("orders", "--partitions 1 -c ottla.delete.protection=true").await;
    cluster.shell.run("produce orders", "first\n").unwrap();

    for line in [
        "topic delete orders --yes",
        "topic delete orders --dry-run",
        "topic delete-records orders --all --yes",
        "topic alter orders --set retention.ms=1000 --yes",
        "topic alter orders --delete ottla.delete.protection",
    ] {
        cluster.shell.fails(line, LIFT);
    }

    let http = cluster.nodes[0].http();
    assert_eq!(http.json("/api/v1/topics/orders").await["is_protected"], json!(true));
    assert!(http.get("/topics/orders/configs").await.body.contains(">Protected<"));
    for (method, path) in [
        ("DELETE", "?confirm=orders"),
        ("DELETE", "/configs/ottla.delete.protection?confirm=ottla.delete.protection"),
        ("GET", "/records/deletion"),
    ] {
        let response = http.send(method, &format!("/api/v1/topics/orders{path}"), Value::Null).await;
        assert!(response.body.contains(LIFT), "{method} {path}: {}", response.body);
    }

    cluster.run(LIFT);
    cluster.run("topic delete orders --yes");
}

#[tokio::test]
async fn adopted_schemas_topic_has_a_finding_until_it_is_protected() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("_schemas", "--partitions 1 -c cleanup.policy=compact").await;
    wait_for_finding(&cluster.nodes[0], "registry_topic_unprotected").await;

    let findings = cluster.nodes[0].http().json("/api/v1/diagnosis").await["items"].take();
    let is_wanted = |finding: &&Value| finding["kind"] == "registry_topic_unprotected";
    let remedy = findings.as_array().unwrap().iter().find(is_wanted).unwrap()["remedy"].as_str().unwrap();
    cluster.run(remedy.split('`').nth(1).unwrap().strip_prefix("ottla ").unwrap());

    wait_until_finding_is_gone(&cluster, "registry_topic_unprotected").await;
    cluster.shell.fails("topic delete _schemas --yes", "is protected");
}

#[tokio::test]
async fn older_topic_that_violates_a_policy_has_a_finding_until_it_is_altered() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("orders", "-c retention.ms=-1").await;
    cluster.run("broker alter --all --set ottla.policy.config.bounds=retention.ms=..2592000000");

    wait_for_finding(&cluster.nodes[0], "policy_violated").await;
    cluster.shell.fails("topic create other -c retention.ms=-1", "violates retention.ms=..2592000000");

    cluster.run("topic alter orders --set retention.ms=2592000000 --yes");
    wait_until_finding_is_gone(&cluster, "policy_violated").await;
}
