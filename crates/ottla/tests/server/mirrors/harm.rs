//! The differences between a copy and its source that would lose, repeat or reveal records.

use std::fs;

use ottla_client::{ConfigResource, Offset, ShareConsumer, TopicPartition};
use rustix::process::Signal;

use super::{CAUGHT_UP, PROMOTE, start, with_mirror, with_registry};
use crate::admin::{Cluster, node};
use crate::harness::eventually;
use crate::secure_mode::{admin, secure_node};

const ORDERS: &str = "consume orders --from beginning";
const REFUSED: &str = "mirror promote prod --yes --quiet-time 1s --wait 1s";
const DRY_RUN: &str = "mirror promote prod --dry-run --quiet-time 1s";

async fn mirror_of(source: &Cluster) -> Cluster {
    Cluster::start([with_mirror(node(), &format!("bootstrap.servers={}", source.nodes[0].address()))]).await
}

async fn config(cluster: &Cluster, resource: &ConfigResource, key: &str) -> Option<String> {
    let configs = cluster.admin.describe_configs(resource).await.ok()?;
    configs.into_iter().find(|config| config.name == key)?.value
}

async fn wait_for_config(cluster: &Cluster, topic: &str, key: &str, expected: &str) {
    let resource = ConfigResource::Topic(topic.to_owned());
    let read = async || config(cluster, &resource, key).await.filter(|value| value == expected);
    eventually(&format!("{topic} has {key}={expected}"), read).await;
}

/// Repeats a promotion until it is refused with `reason`, because a first attempt may meet other obstacles.
async fn wait_for_refusal(copy: &Cluster, reason: &str) {
    let refusal = async || {
        let error = copy.shell.run(REFUSED, "").expect_err("the promotion is refused");
        error.contains(reason).then_some(())
    };
    eventually(&format!("the promotion is refused with `{reason}`"), refusal).await;
}

#[tokio::test]
async fn planned_promotion_follows_deletions_and_the_protection() {
    let (source, copy) = start(node()).await;
    source.run("topic delete-records orders --before-offset 2 --yes");
    source.run("topic alter orders --set ottla.delete.protection=true --yes");

    wait_for_refusal(&copy, "orders-0 (offsets 0 to 1, 2 in all); choose `--deleted-records keep`").await;
    copy.prints(&format!("{DRY_RUN} --deleted-records delete"), "orders-0 (before offset 2)");
    assert_eq!(copy.run(ORDERS), "a\nb\nc\n");

    copy.prints(&format!("{PROMOTE} --deleted-records delete"), "is complete");
    assert_eq!(copy.run(ORDERS), "c\n");
    copy.shell.fails("topic delete orders --yes", "protect");
}

#[tokio::test]
async fn forced_promotion_protects_the_topics_that_the_lost_source_has_protected() {
    let (mut source, copy) = start(node()).await;
    source.create("clicks", "-c ottla.delete.protection=true").await;
    wait_for_config(&copy, "clicks", "cleanup.policy", "delete").await;
    source.run("topic alter orders --set ottla.delete.protection=true --yes");
    copy.run(&format!("{DRY_RUN} --wait 40s"));

    source.run("topic alter clicks --set ottla.delete.protection=false --yes");
    copy.run(&format!("{DRY_RUN} --wait 40s"));
    source.nodes[0].stop(Signal::KILL).await;

    copy.run("mirror promote prod --force --yes");
    copy.shell.fails("topic delete orders --yes", "protect");
    copy.run("topic delete clicks --yes");
}

#[tokio::test]
async fn share_group_keeps_the_defaults_of_the_brokers_of_its_source() {
    const LIMIT: &str = "share.delivery.count.limit";
    const LOCK: &str = "share.record.lock.duration.ms";
    let source = node().set(&format!("group.{LIMIT}"), "8").set(&format!("group.{LOCK}"), "50000");
    let source = Cluster::start([source]).await;
    source.create("orders", "--partitions 1").await;
    source.shell.run("produce orders", "a\n").unwrap();
    source.run("consume orders --share-group plain --from beginning --count 1");
    source.run(&format!("group alter orders --set {LIMIT}=3"));

    let copy = mirror_of(&source).await;
    copy.run("mirror start prod --topic orders");
    copy.run(&format!("{PROMOTE} --wait 40s"));

    for (group, key, expected) in [("plain", LIMIT, "8"), ("plain", LOCK, "50000"), ("orders", LIMIT, "3")] {
        let value = config(&copy, &ConfigResource::Group(group.to_owned()), key).await;
        assert_eq!(value.as_deref(), Some(expected), "{key} of {group}");
    }
}

#[tokio::test]
async fn delay_topic_that_is_not_mirrored_holds_up_the_promotion_of_its_target() {
    let source = Cluster::start([node().set("transaction.state.log.num.partitions", "1")]).await;
    source.run("queue delay jobs");
    let copy = mirror_of(&source).await;
    copy.run("mirror start prod --topic jobs");

    wait_for_refusal(&copy, "delay topics that are not mirrored: jobs.later").await;
    copy.run(&format!("{PROMOTE} --accept delay-checkpoints"));
}

#[tokio::test]
async fn mistaken_retention_of_the_source_empties_neither_the_copy_nor_its_promotion() {
    let eager = || node().set("log.retention.check.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let source = Cluster::start([eager()]).await;
    source.create("orders", "--partitions 1").await;
    source.shell.run("produce orders", "a\n").unwrap();
    let properties = format!("bootstrap.servers={}", source.nodes[0].address());
    let copy = Cluster::start([with_mirror(eager(), &properties)]).await;
    copy.run("mirror start prod --topic orders");
    copy.run(CAUGHT_UP);

    source.run("topic alter orders --set retention.ms=1 --yes");
    let is_empty = async || source.shell.run(ORDERS, "").ok().filter(String::is_empty);
    eventually("the source is empty", is_empty).await;
    wait_for_refusal(&copy, "`ottla mirror accept-retention prod --topic orders`").await;

    source.run("topic alter orders --delete retention.ms --yes");
    wait_for_refusal(&copy, "choose `--deleted-records keep`").await;
    copy.run(&format!("{PROMOTE} --deleted-records keep"));
    assert_eq!(copy.run(ORDERS), "a\n");
}

#[tokio::test]
async fn promotion_asks_about_a_mistaken_retention_that_the_mirror_has_not_seen() {
    let eager = node().set("log.retention.check.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let source = Cluster::start([eager]).await;

    // The copy is beyond this size, which does not make all its records disposable.
    source.create("orders", "--partitions 1 -c retention.bytes=1").await;
    source.shell.run("produce orders", "a\n").unwrap();
    let copy = mirror_of(&source).await;
    copy.run("mirror start prod --topic orders");
    copy.run(CAUGHT_UP);

    copy.run("mirror pause prod");
    source.run("topic alter orders --set retention.ms=1 --yes");
    let is_empty = async || source.shell.run(ORDERS, "").ok().filter(String::is_empty);
    eventually("the source is empty", is_empty).await;
    source.run("topic alter orders --delete retention.ms --yes");
    copy.run("mirror resume prod");

    wait_for_refusal(&copy, "orders-0 (offsets 0 to 0, 1 in all)").await;
    assert_eq!(copy.run(ORDERS), "a\n");
}

#[tokio::test]
async fn promotion_deletes_records_beyond_the_retention_of_the_copy_without_a_question() {
    let idle = || node().set("log.initial.task.delay.ms", "3600000");
    let source = Cluster::start([idle()]).await;
    for (topic, config) in [("aged", "retention.ms=1"), ("full", "retention.bytes=1")] {
        source.create(topic, &format!("--partitions 1 -c {config}")).await;
        source.shell.run(&format!("produce {topic}"), "a\nb\n").unwrap();
    }
    let properties = format!("bootstrap.servers={}", source.nodes[0].address());
    let copy = Cluster::start([with_mirror(idle(), &properties)]).await;
    copy.run("mirror start prod --topic .*");
    copy.run(CAUGHT_UP);

    // This stands for a retention that runs earlier at the source.
    source.run("topic delete-records aged --before-offset 1 --yes");
    source.run("topic delete-records full --before-offset 1 --yes");

    copy.run(&format!("{PROMOTE} --wait 40s"));
    assert_eq!(copy.run("consume aged --from beginning"), "b\n");
    assert_eq!(copy.run("consume full --from beginning"), "b\n");
}

#[tokio::test]
async fn operator_accepts_a_lower_retention_for_one_topic() {
    let (source, copy) = start(node()).await;
    source.create("clicks", "").await;
    wait_for_config(&copy, "clicks", "cleanup.policy", "delete").await;

    source.run("topic alter orders --set retention.ms=600000 --yes");
    source.run("topic alter clicks --set cleanup.policy=compact --yes");
    copy.shell.prints("mirror status prod", "", "cleanup.policy=compact would delete more of clicks").await;

    copy.run("mirror accept-retention prod --topic orders --yes");
    wait_for_config(&copy, "orders", "retention.ms", "600000").await;
    wait_for_refusal(&copy, "would delete more of clicks").await;
    copy.run(&format!("{PROMOTE} --accept topic-configs"));
    wait_for_config(&copy, "clicks", "cleanup.policy", "delete").await;
}

#[tokio::test]
async fn copy_gets_the_minimum_isr_of_its_source_or_needs_more_replicas() {
    let source = Cluster::start([node(), node()]).await;
    source.create("orders", "--partitions 1 --replication-factor 2 -c min.insync.replicas=2").await;
    source.run("topic alter orders --set ack.durability=synced --yes");
    let properties = format!("bootstrap.servers={}", source.nodes[0].address());
    let copy = Cluster::start([(); 2].map(|()| with_mirror(node(), &properties))).await;
    copy.run("mirror start prod --topic orders --replication-factor 1");

    wait_for_refusal(&copy, "the copy of orders has fewer replicas").await;
    wait_for_config(&copy, "orders", "min.insync.replicas", "1").await;

    copy.run("topic alter orders --replication-factor 2 --yes");
    wait_for_config(&copy, "orders", "min.insync.replicas", "2").await;
    copy.run(&format!("{PROMOTE} --wait 40s"));
    wait_for_config(&copy, "orders", "ack.durability", "synced").await;
    copy.shell.prints("produce orders", "a\n", "").await;
}

#[tokio::test]
async fn delay_topic_that_still_releases_at_the_source_holds_up_a_promotion() {
    let source = Cluster::start([node().set("transaction.state.log.num.partitions", "1")]).await;
    source.run("queue delay jobs");
    source.shell.run("produce jobs.later -H ottla-delay-ms=3600000", "pending\n").unwrap();
    let copy = mirror_of(&source).await;
    copy.run("mirror start prod --topic .*");

    wait_for_refusal(&copy, "both clusters would release the pending records of jobs.later").await;
    copy.prints(&format!("{DRY_RUN} --accept delay-checkpoints"), "warning: both clusters");

    source.run("topic alter jobs.later --set ottla.delay.paused=true");
    copy.prints(PROMOTE, "is complete");
}

#[tokio::test]
async fn group_that_still_consumes_from_the_source_holds_up_a_promotion() {
    let (source, copy) = start(node()).await;
    source.run("consume orders --share-group workers --from beginning --count 3");
    let mut worker = ShareConsumer::builder(source.admin.client(), "workers").subscribe(["orders"]);
    worker.poll(std::time::Duration::from_secs(1)).await.unwrap();

    wait_for_refusal(&copy, "would read records again here: workers").await;
    worker.close().await.unwrap();
    copy.run(PROMOTE);
}

#[tokio::test]
async fn schemas_that_stay_behind_hold_up_a_promotion() {
    let source = Cluster::start([with_registry(node())]).await;
    source.create("orders", "").await;
    source.shell.run("schema register orders-value - --type avro", r#""int""#).unwrap();
    let copy = mirror_of(&source).await;
    copy.run("mirror start prod --topic orders");

    wait_for_refusal(&copy, "--accept schemas").await;
    copy.run(&format!("{PROMOTE} --accept schemas"));
}

#[tokio::test]
async fn source_configures_only_the_groups_of_the_copies_unless_others_are_selected() {
    const RESET: &str = "share.auto.offset.reset";
    let (source, copy) = start(node()).await;
    source
        .admin
        .alter_group_offsets("billing", &[(TopicPartition::new("orders", 0), Offset(1))])
        .await
        .unwrap();
    for group in ["billing", "orders", "unrelated"] {
        source.run(&format!("group alter {group} --set {RESET}=earliest"));
    }
    let reset_of = async |group: &str| config(&copy, &ConfigResource::Group(group.to_owned()), RESET).await;

    wait_for_refusal(&copy, "the configs of the group unrelated do not follow").await;
    for (group, expected) in [("billing", "earliest"), ("orders", "earliest"), ("unrelated", "latest")] {
        eventually(group, async || reset_of(group).await.filter(|value| value == expected)).await;
    }

    copy.run("mirror start prod --group .*");
    copy.run(PROMOTE);
    assert_eq!(reset_of("unrelated").await.as_deref(), Some("earliest"));
}

#[tokio::test]
async fn cluster_without_an_authorizer_copies_a_secured_source_only_on_request() {
    let (mut source, _) = secure_node();
    source.start().await;
    admin(&source).run("topic create orders", "").unwrap();
    admin(&source).run("acl add alice --topic orders --operation read", "").unwrap();
    let properties = fs::read_to_string(source.path("data/client.properties")).unwrap();
    let copy = Cluster::start([with_mirror(node(), &properties)]).await;

    for options in ["", "--acls"] {
        copy.shell.fails(&format!("mirror start prod --topic orders {options}"), "has no authorizer");
    }
    assert!(!copy.run("topic list").contains("orders"));
    copy.prints("mirror start prod --topic orders --acls=false", "orders");
}
