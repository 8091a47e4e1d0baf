//! The exit code of `ottla cluster` in states that have no offline or under-replicated partition (issue 28).

use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};

/// Waits until the problems, without the notices, are of these `kinds`, and checks the exit code.
async fn wait_for_problems(cluster: &Cluster, kinds: Value) {
    let problems = |status: &Value| -> Value {
        status["problems"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["severity"] != "notice")
            .cloned()
            .collect()
    };
    cluster.wait_for("cluster", |status| column(&problems(status), "kind") == kinds).await;
    assert_eq!(cluster.shell.run("cluster", "").is_ok(), kinds == json!([]));
    // The same rules run on the nodes' own metadata.
    let status = cluster.wait_for("cluster", |status| column(&problems(status), "kind") == kinds).await;
    cluster.wait_for("diagnose", |diagnosis| diagnosis["findings"] == status["problems"]).await;
    assert_eq!(cluster.shell.run("diagnose", "").is_ok(), kinds == json!([]));
}

#[tokio::test]
async fn topic_of_share_groups_matters_only_once_they_are_enabled() {
    let mut node = node().set("share.coordinator.state.topic.replication.factor", "3");
    node.arguments.extend(["--release-version".into(), "3.9".into()]);
    let cluster = Cluster::start([node]).await;
    wait_for_problems(&cluster, json!([])).await;
    cluster.run("cluster upgrade --release-version 4.3");
    wait_for_problems(&cluster, json!(["cannot_create_topic"])).await;
}

#[tokio::test]
async fn status_fails_while_internal_topic_cannot_be_created_or_has_too_few_replicas() {
    let configured = || node().set("offsets.topic.replication.factor", "2");
    let mut cluster = Cluster::start([configured()]).await;
    wait_for_problems(&cluster, json!(["cannot_create_topic"])).await;
    cluster.shell.fails("cluster", "Start more brokers, or set `offsets.topic.replication.factor=1`");
    cluster.add(configured()).await;
    wait_for_problems(&cluster, json!([])).await;

    cluster.run("broker alter --all --set min.insync.replicas=3");
    wait_for_problems(&cluster, json!(["min_isr_above_replicas"])).await;
    cluster.create("orders", "--replication-factor 1").await;
    cluster.shell.prints("group reset billing --topic orders --to-earliest --dry-run", "", "orders").await;
    cluster.shell.fails("cluster", "of internal topics than min.insync.replicas");
    cluster.run("broker alter --all --set min.insync.replicas=1");
    wait_for_problems(&cluster, json!([])).await;
    cluster.prints("cluster", "notice: There is only one replica of 1 partition");

    cluster.shell.prints("topic alter __consumer_offsets --replication-factor 1", "", "altered").await;
    wait_for_problems(&cluster, json!(["single_replica"])).await;
    let remedy = "topic alter __consumer_offsets --replication-factor 2";
    cluster.shell.fails("cluster", remedy);
    cluster.run(remedy);
    wait_for_problems(&cluster, json!([])).await;
}

#[tokio::test]
async fn automatic_replication_factor_cannot_be_lowered() {
    let cluster = Cluster::start([node(), node()]).await;
    cluster.create("orders", "").await;
    cluster.shell.prints("group reset billing --topic orders --to-earliest", "", "orders").await;
    let lower = "topic alter __consumer_offsets --replication-factor 1 --set min.insync.replicas=1";
    cluster.shell.fails(lower, "Set offsets.topic.replication.factor=1");
    cluster.prints("topic alter orders --replication-factor 1 --set min.insync.replicas=1", "altered");
}

#[tokio::test]
async fn mistyped_filters_are_rejected_with_the_valid_values() {
    let cluster = Cluster::start([node()]).await;
    cluster.shell.fails("group list --state Stabel", "PreparingRebalance");
    cluster.shell.fails("group list --type clasic", "streams");
    cluster.shell.fails("txn list --state Open", "Ongoing");
    cluster.run("group list --state stable --type Classic");
    cluster.run("txn list --state ongoing");
}

#[tokio::test]
async fn cluster_wide_min_isr_of_one_shows_that_it_lowers_topics_with_three_replicas() {
    const SET: &str = "broker alter --all --set min.insync.replicas=1";
    const EFFECT: &str = "topics with three or more replicas: 2 -> 1";
    let cluster = Cluster::start([node().set("ottla.two.copies.enable", "true")]).await;

    let preview = format!("{SET} --dry-run");
    cluster.prints(&preview, EFFECT);
    assert!(
        !cluster.run(&format!("{preview} --delete ottla.min.insync.replicas.automatic")).contains(EFFECT)
    );
    cluster.prints(SET, EFFECT);
    let is_lowered = async || (!cluster.run(&preview).contains(EFFECT)).then_some(());
    crate::harness::eventually("the minimum is lowered", is_lowered).await;
}
