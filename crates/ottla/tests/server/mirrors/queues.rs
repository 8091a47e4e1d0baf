//! Queues that move with a mirror: their configs, their links and their pending records.

use ottla_client::ConfigResource;
use rustix::process::Signal;

use super::{CAUGHT_UP, PROMOTE, with_mirror};
use crate::admin::{Cluster, node};
use crate::harness::{Server, eventually};

const JOBS: &str = "consume jobs --from beginning --read-committed";
const DELAYED: &str = "consume jobs.later --from beginning --read-committed";
const UPGRADE: &str = "cluster upgrade --release-version 4.4 --yes";

fn small(node: Server) -> Server {
    node.set("transaction.state.log.num.partitions", "1")
        .set("share.coordinator.state.topic.num.partitions", "1")
}

/// Returns a source, and a cluster that has its file.
async fn start(copy: Server, properties: &str) -> (Cluster, Cluster) {
    let source = Cluster::start([small(node())]).await;
    let properties = format!("bootstrap.servers={}\n{properties}", source.nodes[0].address());
    let copy = Cluster::start([with_mirror(small(copy), &properties)]).await;
    (source, copy)
}

/// Returns a source and its mirror, after both have deleted the released record `done` from `jobs.later`.
async fn start_with_released_job() -> (Cluster, Cluster) {
    let (source, copy) = start(node(), "mirror.follow.log.start=true").await;
    source.run("queue delay jobs");
    source.shell.run("produce jobs.later", "done\n").unwrap();
    copy.run("mirror start prod --topic .* --config retention.ms=3600000");
    copy.shell.prints(DELAYED, "", "done").await;

    source.run("topic alter jobs.later --set ottla.delay.retention.ms=100");
    wait_until_empty(&copy).await;
    (source, copy)
}

async fn wait_until_empty(cluster: &Cluster) {
    let is_empty = async || cluster.shell.run(DELAYED, "").ok().filter(String::is_empty);
    eventually("the released records are deleted", is_empty).await;
}

async fn wait_for_config(cluster: &Cluster, group: &str, key: &str, value: &str) {
    eventually(&format!("{group} has {key}={value}"), async || {
        let configs = cluster.admin.describe_configs(&ConfigResource::Group(group.to_owned())).await.ok()?;
        configs.into_iter().find(|config| config.name == key && config.value.as_deref() == Some(value))
    })
    .await;
}

#[tokio::test]
async fn planned_promotion_releases_each_delayed_job_once() {
    let (source, copy) = start_with_released_job().await;
    copy.run("mirror pause prod");
    source.shell.run("produce jobs.later", "missed\n").unwrap();
    source.shell.prints(JOBS, "", "missed").await;
    wait_until_empty(&source).await;
    copy.run("mirror resume prod");

    source.run("topic alter jobs.later --set ottla.delay.paused=true");
    source.shell.prints("queue list --json", "", "ottla.delay.paused").await;
    source.shell.run("produce jobs.later", "pending\n").unwrap();
    copy.shell.fails(&format!("{PROMOTE} --topic jobs"), "promoted together");
    copy.shell.fails("topic alter jobs.later --set ottla.delay.target=other --yes", "follows its source");

    copy.run(PROMOTE);
    copy.shell.prints(JOBS, "", "pending").await;
    assert_eq!(copy.run(JOBS), "done\nmissed\npending\n");
    assert_eq!(source.run(JOBS), "done\nmissed\n");
}

#[tokio::test]
async fn forced_promotion_releases_the_job_that_the_copy_of_the_target_lacks() {
    let (mut source, copy) = start_with_released_job().await;
    copy.run("mirror pause prod --topic jobs");
    source.shell.run("produce jobs.later -H ottla-delay-ms=1000", "unseen\n").unwrap();
    copy.shell.prints(DELAYED, "", "unseen").await;
    wait_until_empty(&source).await;
    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "the progress of the delay topic jobs.later");

    source.nodes[0].stop(Signal::KILL).await;
    copy.run("mirror promote prod --force --yes");
    copy.shell.prints(JOBS, "", "unseen").await;
    assert_eq!(copy.run(JOBS), "done\nunseen\n");
}

#[tokio::test]
async fn forced_promotion_repeats_no_release_that_the_copy_of_the_target_has() {
    let (mut source, copy) = start_with_released_job().await;
    source.run("topic alter jobs.later --set ottla.delay.paused=true");
    source.shell.prints("queue list --json", "", "ottla.delay.paused").await;
    source.shell.run("produce jobs.later", "seen\n").unwrap();
    copy.shell.prints(DELAYED, "", "seen").await;

    // The checkpoint of a paused copy does not follow.
    copy.run("mirror pause prod --topic jobs.later");
    source.run("topic alter jobs.later --delete ottla.delay.paused");
    copy.shell.prints(JOBS, "", "seen").await;

    source.nodes[0].stop(Signal::KILL).await;
    copy.run("mirror promote prod --force --yes");
    copy.shell.run("produce jobs.later", "new\n").unwrap();
    copy.shell.prints(JOBS, "", "new").await;
    assert_eq!(copy.run(JOBS), "done\nseen\nnew\n");
}

#[tokio::test]
async fn job_that_the_source_has_canceled_is_not_released() {
    let (source, copy) = start(node(), "").await;
    source.run("queue create jobs --delay --yes");
    source.shell.run("produce dlq.jobs", "dead\n").unwrap();
    copy.run(UPGRADE);
    source.run("topic alter jobs.later --set ottla.delay.paused=true");
    source.shell.prints("queue list --json", "", "ottla.delay.paused").await;
    source.shell.run("produce jobs.later", "canceled\npending\n").unwrap();
    copy.run("mirror start prod --topic .*");
    copy.shell.prints(DELAYED, "", "pending").await;
    copy.wait_for("queue list", |list| {
        let queue = &list["queues"][0];
        queue["dead"] == 1 && queue["delayed"].is_null()
    })
    .await;

    source.run("topic delete-records jobs.later --before-offset 1 --yes");
    copy.run("mirror promote prod --quiet-time 1s --dry-run");
    assert_eq!(copy.run(DELAYED), "canceled\npending\n");
    copy.run(PROMOTE);
    copy.shell.prints(JOBS, "", "pending").await;
    assert_eq!(copy.run(JOBS), "pending\n");
    assert_eq!(copy.run(DELAYED), "pending\n");

    // The marker of the promotion is no dead letter.
    copy.wait_for("queue list", |list| list["queues"][0]["dead"] == 1).await;
    copy.shell.prints("queue redrive jobs --dry-run", "", "up to 1 record back").await;
}

#[tokio::test]
async fn check_reports_dead_letter_topics_that_this_cluster_cannot_write() {
    let (source, copy) = start(node(), "").await;
    source.run(UPGRADE);
    source.run("queue create jobs --group workers --partitions 1");
    source.shell.prints("queue list --json", "", "dlq.jobs").await;

    copy.shell.fails("mirror check prod", "--feature share.version=2`, for: 1 (workers)");
    copy.run("mirror check prod --group other");
    copy.run(UPGRADE);
    copy.shell.prints("mirror check prod", "", "reached the cluster").await;
}

#[tokio::test]
async fn configs_of_queues_follow_but_reach_no_local_topic_or_group() {
    const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
    let (source, copy) = start(node().set("group.share.max.delivery.count.limit", "6"), "").await;
    copy.create("dlq.own", "-c errors.deadletterqueue.group.enable=true").await;
    copy.shell.run("produce dlq.own", "x\n").unwrap();
    copy.run("consume dlq.own --group local --from beginning --count 1");

    source.run(UPGRADE);
    source.create("jobs", "-c ottla.conditional.append.enable=true").await;
    for topic in ["dlq.jobs", "dlq.own"] {
        source.create(topic, "-c errors.deadletterqueue.group.enable=true").await;
    }
    source.run(&format!(
        "group alter thief --set {DEAD_LETTERS}=dlq.own --set ottla.share.expired=dead-letter"
    ));
    source.run(&format!("group alter unused --set {DEAD_LETTERS}=dlq.jobs --set ottla.share.expired=drop"));
    source.run(&format!("group alter local --set {DEAD_LETTERS}=dlq.jobs"));
    source.run(&format!(
        "group alter workers --set {DEAD_LETTERS}=dlq.jobs --set ottla.share.ordering=key --set \
         share.delivery.count.limit=9"
    ));

    copy.run("mirror start prod --topic .*jobs --group .*");
    wait_for_config(&copy, "workers", "ottla.share.ordering", "key").await;
    source.run("group alter workers --delete ottla.share.ordering");
    wait_for_config(&copy, "workers", "ottla.share.ordering", "none").await;

    wait_for_config(&copy, "thief", "ottla.share.expired", "deliver").await;
    wait_for_config(&copy, "unused", DEAD_LETTERS, "dlq.jobs").await;
    copy.run("consume dlq.own --group unused --from beginning --count 1");
    wait_for_config(&copy, "unused", "ottla.share.expired", "deliver").await;

    let refusal = copy.shell.run(&format!("{PROMOTE} --wait 1s"), "").unwrap_err();
    assert!(refusal.contains("--feature share.version=2"), "{refusal}");
    assert!(refusal.contains("refuses share.delivery.count.limit=9"), "{refusal}");
    copy.run(UPGRADE);
    copy.run("group alter workers --set share.delivery.count.limit=6");
    copy.run(CAUGHT_UP);

    let refusal = copy.shell.run(&format!("{PROMOTE} --wait 1s"), "").unwrap_err();
    let output = copy.run(&format!("{PROMOTE} --accept group-configs"));
    for warning in ["dlq.own is not mirrored", "also reads dlq.own", "workers has configs of its own"] {
        assert!(refusal.contains(warning), "{refusal}");
        assert!(output.contains(warning), "{output}");
    }
    for (group, topic) in [("workers", "dlq.jobs"), ("unused", "dlq.jobs"), ("thief", ""), ("local", "")] {
        wait_for_config(&copy, group, DEAD_LETTERS, topic).await;
    }
    assert!(copy.shell.run("produce jobs -H ottla-expected-offset=5", "late\n").is_err());
    copy.shell.run("produce jobs -H ottla-expected-offset=0", "first\n").unwrap();

    // The link keeps its scope, and the promoted topic is in it.
    wait_for_config(&copy, "workers", "ottla.mirror.link.scope", "prod").await;
    copy.run("group alter workers --set share.auto.offset.reset=earliest");
    wait_for_config(&copy, "workers", "share.auto.offset.reset", "earliest").await;
    copy.run("consume jobs --share-group workers --count 1 --reject");
    copy.shell.prints("consume dlq.jobs --from beginning --json", "", "__dlq.errors.topic").await;
}
