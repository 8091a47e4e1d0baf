//! A backup or a clone of a node with a bucket, and `ottla remote`.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::{IsolationLevel, OffsetSpec, Producer, Record, TopicPartition};
use rustix::process::Signal;

use super::fixture::{RECORDS_PER_MIB, Store, Topic, broker_at};
use crate::admin::Cluster;
use crate::backups::remedy;
use crate::harness::{copy_dir, eventually};

/// Number of records in five full segments, and in the active one.
const RECORD_COUNT: usize = 51;

fn segments(store: &Store) -> BTreeSet<String> {
    store.keys().into_iter().filter(|key| key.starts_with("orders") && key.ends_with(".log")).collect()
}

/// Returns the distinct states of the unknown segments.
fn states(cluster: &Cluster) -> BTreeSet<String> {
    let listed = cluster.json("remote list");
    let segments = listed.as_array().unwrap().iter().flat_map(|it| it["segments"].as_array().unwrap());
    segments.map(|it| it["state"].as_str().unwrap().to_owned()).collect()
}

/// Returns a node that has a copy of its directory in `backup`, and has since moved more records to the
/// store.
async fn with_backup(store: &Store) -> (Cluster, Topic) {
    let mut cluster = Cluster::start([broker_at(&store.url())]).await;
    let node = &mut cluster.nodes[0];
    let mut topic = Topic::create(node, 1, 1).await;
    topic.produce(node, RECORDS_PER_MIB + 2).await;
    topic.wait_until_only_remote(node, 0).await;
    node.stop(Signal::TERM).await;
    copy_dir(&node.path("data"), &node.path("backup"));
    node.start().await;
    topic.produce(node, RECORD_COUNT - RECORDS_PER_MIB - 2).await;
    topic.wait_until_only_remote(node, RECORD_COUNT - 2).await;
    (cluster, topic)
}

async fn restore_backup(cluster: &mut Cluster, backup: &str) {
    let data = cluster.nodes[0].path("data");
    cluster.nodes[0].stop(Signal::KILL).await;
    copy_dir(&cluster.nodes[0].path(backup), &data);
    cluster.run(&format!("storage recover-quorum --data-dir {}", data.display()));
    cluster.nodes[0].start().await;
}

#[tokio::test]
async fn restored_node_only_reads_the_bucket_and_adopts_the_newer_segments() {
    let store = Store::directory();
    let (mut cluster, mut topic) = with_backup(&store).await;
    let before = segments(&store);
    restore_backup(&mut cluster, "backup").await;
    assert!(remedy(&cluster, "foreign_prefix").await.contains("ottla remote claim"));
    assert_eq!(states(&cluster), ["continues".to_owned()].into());
    cluster.shell.fails("remote claim", "Run `ottla remote adopt` first");
    cluster.prints("remote claim --force --dry-run", "warning: the remote storage has 4 segments");
    cluster.prints("remote adopt --dry-run", "would adopt 4 segments");
    cluster.prints("remote adopt", "adopted 4 segments");
    cluster.prints("remote claim", "owns the remote storage");
    assert_eq!((states(&cluster), segments(&store)), (BTreeSet::new(), before));

    // Only the record of the active segment is lost.
    topic.forget_last(1);
    topic.produce(&cluster.nodes[0], RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&cluster.nodes[0], RECORD_COUNT).await;
    topic.verify_from(&cluster.nodes[0], 0).await;
    cluster.wait_for("diagnose", |json| !json.to_string().contains("foreign_prefix")).await;
}

#[tokio::test]
async fn clone_changes_nothing_until_it_claims_the_bucket() {
    let store = Store::directory();
    let (original, topic) = with_backup(&store).await;
    let node = broker_at(&store.url());
    let before = segments(&store);
    copy_dir(&original.nodes[0].path("backup"), &node.path("data"));
    let clone = Cluster::start([node]).await;
    remedy(&clone, "foreign_prefix").await;
    clone.shell.run("produce orders", "other\n").unwrap();
    assert_eq!(states(&clone), ["diverges".to_owned()].into());
    clone.shell.fails("remote adopt", "4 segments cannot be adopted");
    clone.shell.fails("remote delete orders --timeout 3", "does not write to this remote storage");
    assert_eq!(segments(&store), before);
    topic.verify_from(&original.nodes[0], 0).await;

    clone.run("remote claim");
    remedy(&original, "foreign_prefix").await;
    clone.prints("remote delete orders --dry-run", "would delete 4 segments");
    assert_eq!(segments(&store), before);
    clone.prints("remote delete orders", "deleted 4 segments");
    assert_eq!(segments(&store).len(), 1);
}

#[tokio::test]
async fn topic_that_a_backup_lacks_is_kept_and_adopted() {
    let store = Store::directory();
    let mut cluster = Cluster::start([broker_at(&store.url())]).await;
    let node = &mut cluster.nodes[0];
    eventually("the prefix is claimed", async || {
        store.keys().into_iter().find(|it| it.contains("/cluster/"))
    })
    .await;
    node.stop(Signal::TERM).await;
    copy_dir(&node.path("data"), &node.path("backup"));
    node.start().await;
    let mut topic = Topic::create(node, 1, 1).await;
    topic.produce(node, RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(node, 0).await;
    restore_backup(&mut cluster, "backup").await;
    assert_eq!(states(&cluster), ["unknown-topic".to_owned()].into());
    cluster.shell.fails("remote adopt orders", "ottla.remote.storage.restore.enable");

    let node = &mut cluster.nodes[0];
    node.stop(Signal::TERM).await;
    node.arguments.extend(["--set".into(), "ottla.remote.storage.restore.enable=true".into()]);
    node.start().await;
    cluster.prints("remote adopt orders", "adopted 1 segment");
    cluster.run("remote claim");
    topic.forget_last(1);
    topic.verify_from(&cluster.nodes[0], 0).await;
}

#[tokio::test]
async fn restored_node_holds_its_own_writers_until_the_claim() {
    const CONSUME: &str = "consume orders --from beginning --read-committed";
    let store = Store::directory();
    let node = broker_at(&store.url())
        .set("ottla.remote.upload.delay.max.ms", "1000")
        .set("ottla.remote.backup.interval.ms", "200")
        .set("ottla.monitor.interval.ms", "200")
        .set("offsets.topic.num.partitions", "1")
        .set("transaction.state.log.num.partitions", "1")
        .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100");
    let mut cluster = Cluster::start([node]).await;
    cluster.create("orders", "--partitions 1 -c remote.storage.enable=true").await;
    cluster.run("queue delay orders");
    cluster.shell.run("produce orders.later --header ottla-delay-ms=0", "monday\n").unwrap();
    cluster.shell.prints(CONSUME, "", "monday").await;

    // The backup has an open transaction and a pending record. Both end in the lost history too.
    let starting =
        Producer::builder(cluster.admin.client()).start_transactional("app", Duration::from_secs(2));
    let mut producer = starting.await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("orders").value("open")).await.unwrap().await.unwrap();
    cluster.shell.run("produce orders.later --header ottla-delay-ms=2000", "reminder\n").unwrap();
    let node = &mut cluster.nodes[0];
    node.stop(Signal::TERM).await;
    copy_dir(&node.path("data"), &node.path("backup"));
    node.start().await;

    cluster.shell.prints(CONSUME, "", "reminder").await;
    cluster.shell.run("produce orders", "tuesday\n").unwrap();
    let partition = TopicPartition::new("orders", 0);
    let end =
        cluster.admin.list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted).await;
    let end = end.unwrap().offset.unwrap().0;
    let dry_run = format!("restore {} --dry-run", store.url());
    cluster.wait_for(&dry_run, |json| json["topics"][0]["partitions"][0]["recovery_point"] == end).await;

    restore_backup(&mut cluster, "backup").await;
    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].start().await;
    assert!(remedy(&cluster, "services_held").await.contains("ottla remote claim"));
    remedy(&cluster, "delay_blocked").await;

    cluster.run("remote adopt");
    cluster.run("remote claim");
    cluster.shell.run("produce orders.later --header ottla-delay-ms=0", "wednesday\n").unwrap();
    cluster.shell.prints(CONSUME, "", "wednesday").await;
    assert_eq!(cluster.run(CONSUME).matches("reminder").count(), 1);
    cluster.prints(CONSUME, "tuesday");
    cluster.wait_for("diagnose", |json| !json.to_string().contains("services_held")).await;

    // The transaction of the backup has ended, so its id can be used again.
    Producer::builder(cluster.admin.client())
        .start_transactional("app", Duration::from_secs(2))
        .await
        .unwrap();
}
