//! Mirrors of another Ottla cluster, through the command line. The compat suite `mirror` has Kafka as the
//! source.

mod harm;
mod queues;

use std::fs;

use ottla_client::{
    AcknowledgeType, IsolationLevel, NewTopic, OffsetSpec, Producer, Record, ShareConsumer, TopicPartition,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::harness::{Server, eventually};
use crate::secure_mode::{admin, secure_node};

const CAUGHT_UP: &str = "mirror status prod --wait 50s";
const PROMOTE: &str = "mirror promote prod --yes --quiet-time 1s";
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}"#;

/// Gives `node` the mirror `prod`, whose file has the lines `properties`.
pub fn with_mirror(node: Server, properties: &str) -> Server {
    fs::write(node.path("prod.properties"), format!("{properties}\nmirror.refresh.interval.ms=200\n"))
        .unwrap();
    let dir = node.path("").display().to_string();
    node.set("ottla.mirror.config.dir", &dir).set("ottla.monitor.interval.ms", "200")
}

fn with_registry(node: Server) -> Server {
    node.set("ottla.registry.listener", "127.0.0.1:0")
}

/// Returns a source whose topic `orders` has three records, and a cluster that mirrors it.
async fn start(copy: Server) -> (Cluster, Cluster) {
    let source = Cluster::start([with_registry(node())]).await;
    source.create("orders", "--partitions 1 -c retention.ms=3600000").await;
    source.shell.run("produce orders", "a\nb\nc\n").unwrap();
    let copy =
        Cluster::start([with_mirror(copy, &format!("bootstrap.servers={}", source.nodes[0].address()))])
            .await;
    copy.run("mirror start prod --topic .*");
    copy.run(CAUGHT_UP);
    (source, copy)
}

async fn wait_for_finding(cluster: &Cluster, kind: &str) -> Value {
    let find = async || {
        let findings = cluster.nodes[0].http().json("/api/v1/diagnosis").await["items"].take();
        findings.as_array()?.iter().find(|it| it["kind"] == kind).cloned()
    };
    eventually(&format!("there is a finding {kind}"), find).await
}

#[tokio::test]
async fn copy_follows_its_source_and_is_read_only_until_the_promotion() {
    let (source, mut copy) = start(node()).await;
    for (line, error) in [
        ("produce orders", "read-only mirror topic"),
        ("topic alter orders --partitions 2 --yes", "has the partitions of its source"),
        ("topic alter orders --delete ottla.mirror.name --yes", "cannot be changed"),
        ("topic alter orders --set retention.ms=5 --yes", "follows its source"),
        (
            "topic create own -c ottla.mirror.name=prod -c ottla.mirror.source=a/AAAAAAAAAAAAAAAAAAAAAA",
            "running mirror",
        ),
        ("topic delete-records orders --all --yes", "ottla mirror promote prod --topic orders"),
        ("mirror start ../prod --topic .*", "letters, digits"),
        ("mirror start other --topic .*", "other.properties"),
        ("mirror start prod --config retention.ms=soon", "no valid value"),
        ("mirror promote pord --yes", "prod"),
    ] {
        copy.shell.fails(line, error);
    }
    copy.prints("migrate status", "blocked: the mirror prod is not promoted");
    source.run("consume orders --group billing --from beginning --count 2");
    source.run("topic alter orders --partitions 2 --set retention.ms=7200000 --yes");
    source.create("clicks", "").await;
    copy.wait_for("mirror status", |it| {
        column(&it["mirrors"][0]["topics"], "partition_count") == json!([1, 2])
    })
    .await;
    copy.shell.prints("topic describe orders", "", "7200000").await;
    assert!(copy.nodes[0].http().get("/mirrors").await.body.contains("clicks"));
    assert!(!copy.run("group list").contains("__ottla"));
    let progress = async || copy.admin.list_group_offsets("__ottla.mirror.prod").await.ok()?.pop_first();
    eventually("the mirror has stored its progress", progress).await;
    copy.shell.fails("group delete __ottla.mirror.prod --yes", "the progress of a mirror");

    copy.run("mirror pause prod --topic orders");
    source.shell.run("produce orders --partition 0", "d\n").unwrap();
    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "partitions are paused");
    assert_eq!(copy.run("consume orders --from beginning"), "a\nb\nc\n");
    copy.run("mirror resume prod");
    copy.prints(&format!("{PROMOTE} --topic orders"), "promoted 1 topic");
    assert!(!copy.run("mirror start prod --exclude other").contains("problem"));
    copy.shell.fails("produce clicks", "read-only mirror topic");
    // The producer gets the id of the source's first one, and the state after the crash comes from the log.
    copy.nodes[0].stop(Signal::KILL).await;
    copy.nodes[0].start().await;
    copy.shell.run("produce orders --partition 0", "e\nf\ng\n").unwrap();
    assert_eq!(copy.run("consume orders --group billing --count 5"), "c\nd\ne\nf\ng\n");
    copy.prints(PROMOTE, "promoted 1 topic");
    assert_eq!(copy.json("mirror status")["mirrors"], json!([]));
    assert!(!copy.run("migrate status").contains("blocked"));
    assert_eq!(source.run("consume orders --from beginning"), "a\nb\nc\nd\n");
}

#[tokio::test]
async fn copy_deletes_nothing_under_a_config_that_it_has_failed_to_update() {
    let eager = node().set("log.retention.check.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let (source, copy) = start(eager).await;
    copy.run("mirror start prod --config max.compaction.lag.ms=1000");
    source.create("old", "--partitions 1 -c retention.ms=1000").await;
    copy.wait_for("mirror status", |json| json.to_string().contains("\"old\"")).await;

    // The new lag conflicts with the override, so the copy keeps its retention of a second.
    source.run("topic alter old --set retention.ms=-1 --set min.compaction.lag.ms=2000 --yes");
    let finding = wait_for_finding(&copy, "mirror_cleanup_held").await.to_string();
    assert!(finding.contains("cannot confirm retention.ms"), "{finding}");
    source.shell.run("produce old --input json", "{\"value\":\"kept\",\"timestamp\":1000}\n").unwrap();
    copy.shell.prints("consume old --from beginning", "", "kept").await;
    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "min.compaction.lag.ms");
    assert_eq!(copy.run("consume old --from beginning"), "kept\n");

    copy.run("mirror start prod --config retention.ms=1000");
    copy.wait_for("diagnose", |json| !json.to_string().contains("mirror_cleanup_held")).await;
    let has_expired = async || copy.run("consume old --from beginning").is_empty().then_some(());
    eventually("the copy applies its own retention", has_expired).await;
}

#[tokio::test]
async fn copy_on_hold_neither_compacts_nor_expires_remote_segments() {
    let bucket = tempfile::tempdir().unwrap();
    let eager = node()
        .set("ottla.remote.storage.url", &format!("file://{}", bucket.path().display()))
        .set("ottla.remote.upload.delay.max.ms", "1000")
        .set("remote.log.manager.task.interval.ms", "200")
        .set("rlmm.config.remote.log.metadata.topic.num.partitions", "3")
        .set("log.cleaner.backoff.ms", "100");
    let (source, copy) = start(eager).await;
    copy.run("mirror start prod --config remote.storage.enable=true --config max.compaction.lag.ms=500");

    for prefix in ["held", "free"] {
        source.create(&format!("{prefix}-clicks"), "--partitions 1 -c retention.ms=1").await;
        source.create(&format!("{prefix}-users"), "--partitions 1 -c cleanup.policy=compact").await;
    }
    copy.shell.prints("topic list", "", "free-users").await;

    // The new lag conflicts with the override, so these copies keep their configs.
    for topic in ["held-clicks", "held-users"] {
        source.run(&format!(
            "topic alter {topic} --set retention.ms=-1 --set min.compaction.lag.ms=2000 --yes"
        ));
    }
    copy.wait_for("diagnose", |json| json.to_string().contains("compaction to 2 topics")).await;

    for topic in ["held-clicks", "held-users", "free-clicks", "free-users"] {
        source.shell.run(&format!("produce {topic} --key k"), "a\nb\n").unwrap();
    }
    let has = |topic: &str, values: &str| {
        copy.shell.run(&format!("consume {topic} --from beginning"), "").is_ok_and(|output| output == values)
    };
    let is_cleaned = async || (has("free-users", "b\n") && has("free-clicks", "")).then_some(());
    eventually("the copies with a lease delete their records", is_cleaned).await;
    assert!(has("held-clicks", "a\nb\n"));
    assert!(has("held-users", "a\nb\n"));
}

#[tokio::test]
async fn copy_that_has_missed_a_tombstone_is_not_equal() {
    let source = Cluster::start([node().set("log.cleaner.backoff.ms", "100")]).await;
    let configs = "-c cleanup.policy=compact -c max.compaction.lag.ms=1 -c delete.retention.ms=0";
    source.create("users", &format!("--partitions 1 {configs}")).await;
    source.shell.run("produce users --key alice", "secret\n").unwrap();
    let properties = format!("bootstrap.servers={}", source.nodes[0].address());
    let copy = Cluster::start([with_mirror(node(), &properties)]).await;
    copy.run("mirror start prod --topic users");
    copy.run(CAUGHT_UP);

    copy.run("mirror pause prod");
    copy.wait_for("mirror status", |json| json.to_string().contains(r#""is_caught_up":false"#)).await;
    source.shell.run("produce users --key alice --null NULL", "NULL\n").unwrap();
    let is_erased = async || {
        source.shell.run("produce users --key bob", "b\n").unwrap();
        (!source.run("consume users --from beginning --json").contains("alice")).then_some(())
    };
    eventually("the source removes the tombstone", is_erased).await;

    copy.run("mirror resume prod");
    wait_for_finding(&copy, "mirror_failed").await;
    copy.shell.fails("mirror verify prod", "the partition has failed");
}

#[tokio::test]
async fn mistakes_at_the_source_delete_nothing_in_the_copy() {
    let (source, copy) = start(node()).await;
    copy.run("mirror pause prod");
    source.shell.run("produce orders", "lost\n").unwrap();
    source.run("topic delete-records orders --all --yes");
    source.shell.run("produce orders", "e\n").unwrap();
    copy.run("mirror resume prod");
    let remedy = wait_for_finding(&copy, "mirror_failed").await.to_string();
    copy.shell.fails("mirror status", "has deleted the offsets 3 to 3");
    copy.run(remedy.split("`ottla ").nth(1).unwrap().split('`').next().unwrap());
    copy.shell.prints("consume orders --from beginning", "", "a\nb\nc\ne\n").await;
    copy.wait_for("diagnose", |json| !json.to_string().contains("mirror_failed")).await;
    copy.prints(
        "mirror promote prod --dry-run --quiet-time 1s --deleted-records keep",
        "--skip-gap was used at offset 3",
    );

    source.run("topic delete orders --yes");
    source.create("orders", "--partitions 3 -c retention.ms=1").await;
    source.shell.run("produce orders --partition 0", &"other\n".repeat(10)).unwrap();
    copy.wait_for("mirror status", |it| it.to_string().contains("the topic was recreated")).await;
    copy.shell.fails("mirror verify prod", "is not the one that was mirrored");
    copy.shell.fails(PROMOTE, "--force");
    copy.run("mirror promote prod --force --yes");
    assert_eq!(copy.run("consume orders --from beginning"), "a\nb\nc\ne\n");
    copy.prints("topic describe orders", "3600000");
}

#[tokio::test]
async fn promotion_is_refused_while_something_would_stay_behind() {
    let (source, copy) = start(node()).await;
    copy.create("taken", "").await;
    source.create("taken", "").await;
    copy.run("mirror start prod --exclude jobs");
    source.run("queue delay jobs");
    copy.wait_for("mirror status", |it| it["mirrors"][0]["sync"]["obstacle_count"] == 2).await;
    copy.shell.fails("mirror status prod --wait 1s", "this cluster has one of that name");
    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "`ottla mirror delete prod --topic jobs.later`");
    copy.prints("mirror promote prod --topic orders --dry-run --quiet-time 1s", "would promote 1 topic");
    copy.run("mirror start prod --exclude jobs|taken");
    copy.run("mirror delete prod --topic jobs.later --yes");
    copy.prints("mirror promote prod --dry-run --quiet-time 1s", "would promote 1 topic");
    copy.prints("mirror delete prod --yes", "stay in this cluster");
    copy.wait_for("mirror status", |it| it["mirrors"] == json!([])).await;
    assert_eq!(column(&copy.json("topic list"), "topic"), json!(["taken"]));

    fs::write(copy.nodes[0].path("own.properties"), format!("bootstrap.servers={}", copy.nodes[0].address()))
        .unwrap();
    copy.shell.fails("mirror start own --topic .*", "this cluster itself");
}

#[tokio::test]
async fn offsets_follow_into_a_new_copy_and_back_after_a_restart() {
    let (source, mut copy) = start(node()).await;
    let has_offset = async |copy: &Cluster, offset: i64| {
        let read =
            async || Some(copy.admin.list_group_offsets("billing").await.ok()?.pop_first()?.1.offset.0);
        eventually("the offset follows", async || read().await.filter(|it| *it == offset)).await
    };
    source.run("consume orders --group billing --from beginning --count 3");
    has_offset(&copy, 3).await;
    copy.run("topic delete orders --yes");
    copy.shell.prints(CAUGHT_UP, "", "orders").await;
    has_offset(&copy, 3).await;
    copy.nodes[0].stop(Signal::KILL).await;
    source.run("group reset billing -t orders --to-offset 1 --yes");
    copy.nodes[0].start().await;
    has_offset(&copy, 1).await;
}

#[tokio::test]
async fn promotion_refuses_an_expired_copy_and_names_what_was_not_selected() {
    let eager = node().set("log.retention.check.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let (source, copy) = start(eager).await;
    copy.run("mirror start prod --config retention.ms=1 --group other");
    source.run("consume orders --group billing --from beginning --count 1");
    let partition = TopicPartition::new("orders", 0);
    eventually("the copy has expired", async || {
        let start =
            copy.admin.list_offset(&partition, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await;
        start.ok()?.offset.filter(|offset| offset.0 == 3)
    })
    .await;

    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "consumers skip them: orders-0 (offsets 0 to 2)");

    let output = copy.run(&format!("{PROMOTE} --accept-expired"));
    for expected in
        ["orders-0 (offsets 0 to 2)", "billing", "retention.ms=1", "users, quotas", "promoted 1 topic"]
    {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(!output.contains("complete"), "{output}");
}

#[tokio::test]
async fn equal_retention_holds_up_a_promotion_only_for_a_group_that_is_behind() {
    let source = Cluster::start([node().set("log.initial.task.delay.ms", "3600000")]).await;
    for (topic, config) in [("aged", "retention.ms=1"), ("full", "retention.bytes=0")] {
        source.create(topic, &format!("--partitions 1 -c {config}")).await;
        source.shell.run(&format!("produce {topic}"), "a\nb\n").unwrap();
    }
    let at = |offset| [(TopicPartition::new("aged", 0), ottla_client::Offset(offset))];
    source.admin.alter_group_offsets("slow", &at(1)).await.unwrap();

    let eager = node().set("log.retention.check.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let properties = format!("bootstrap.servers={}", source.nodes[0].address());
    let copy = Cluster::start([with_mirror(eager, &properties)]).await;
    copy.run("mirror start prod --topic .*");
    copy.run(CAUGHT_UP);
    for topic in ["aged", "full"] {
        let line = format!("consume {topic} --from beginning");
        eventually("the copy has expired", async || copy.shell.run(&line, "").ok().filter(String::is_empty))
            .await;
    }

    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "aged-0 (offsets 0 to 1) for the group slow;");
    source.admin.alter_group_offsets("slow", &at(2)).await.unwrap();
    copy.prints(PROMOTE, "sooner than the source: aged-0 (offsets 0 to 1), full-0");
}

#[tokio::test]
async fn restarted_mirror_removes_only_the_offsets_that_it_has_written() {
    let (source, mut copy) = start(node()).await;
    let at = |offset| [(TopicPartition::new("orders", 0), ottla_client::Offset(offset))];
    for group in ["deleted", "moved"] {
        source.admin.alter_group_offsets(group, &at(1)).await.unwrap();
    }
    copy.wait_for("mirror status", |status| status["mirrors"][0]["sync"]["group_count"] == 2).await;
    for group in ["moved", "trial"] {
        copy.admin.alter_group_offsets(group, &at(2)).await.unwrap();
    }

    copy.nodes[0].stop(Signal::KILL).await;
    source.run("group delete deleted");
    source.run("group delete moved");
    copy.nodes[0].start().await;

    copy.shell.fails(&format!("{PROMOTE} --wait 5s"), "keep their own offsets: moved");
    copy.prints(&format!("{PROMOTE} --accept group-offsets"), "moved");
    assert!(!copy.run("group list").contains("deleted"));
    for group in ["moved", "trial"] {
        let offsets = copy.admin.list_group_offsets(group).await.unwrap();
        assert_eq!(offsets[&TopicPartition::new("orders", 0)].offset.0, 2);
    }
}

#[tokio::test]
async fn offsets_do_not_follow_in_a_paused_copy() {
    let (source, copy) = start(node()).await;
    copy.run("mirror pause prod");
    source.run("consume orders --group billing --from beginning --count 2");

    // The promotion runs a whole round.
    copy.shell.fails(&format!("{PROMOTE} --wait 1s"), "paused");
    assert!(copy.admin.list_group_offsets("billing").await.unwrap().is_empty());
}

#[tokio::test]
async fn job_that_was_finished_out_of_order_is_not_repeated() {
    let (source, copy) = start(node()).await;
    source.run("group alter workers --set share.auto.offset.reset=earliest");
    let mut worker = ShareConsumer::builder(source.admin.client(), "workers").subscribe(["orders"]);
    let mut jobs = Vec::new();
    eventually("the worker has all jobs", async || {
        jobs.extend(worker.poll(std::time::Duration::from_secs(1)).await.unwrap());
        (jobs.len() == 3).then_some(())
    })
    .await;
    let results = [AcknowledgeType::Release, AcknowledgeType::Accept, AcknowledgeType::Release];
    for (job, result) in jobs.into_iter().zip(results) {
        worker.acknowledge(job, result);
    }
    worker.close().await.unwrap();

    let output = copy.run(PROMOTE);
    assert!(!output.contains("since the check"), "{output}");
    assert_eq!(copy.run("consume orders --share-group workers --count 2"), "a\nc\n");
}

#[tokio::test]
async fn source_tells_a_mirror_the_first_unfinished_job() {
    let source = Cluster::start([node()]).await;
    source.create("jobs", "--partitions 1").await;
    source.shell.run("produce jobs", "a\nb\nc\n").unwrap();
    source.run("consume jobs --share-group workers --from beginning --count 3");
    source.shell.run("produce jobs", "d\n").unwrap();

    let output = source.run("group describe workers --client-id ottla-mirror");
    let row = output.lines().find(|line| line.starts_with("jobs")).unwrap();
    assert_eq!(row.split_whitespace().take(5).collect::<Vec<_>>(), ["jobs", "0", "3", "4", "1"]);
}

#[tokio::test]
async fn late_requests_of_a_synchronizer_change_nothing() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("orders", "--partitions 1").await;
    let partition = TopicPartition::new("orders", 0);
    let offsets = [(partition.clone(), ottla_client::Offset(0))];
    cluster.admin.alter_group_offsets("billing", &offsets).await.unwrap();

    let client = cluster.admin.client();
    let topic = OffsetCommitRequestTopic {
        name: "orders".to_owned(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let stale = OffsetCommitRequest {
        group_id: "billing".to_owned(),
        member_id: "ottla-if-unchanged:0".to_owned(),
        topics: vec![topic],
        ..Default::default()
    };
    let coordinator = client.group_coordinator("billing").await.unwrap();
    let response = client.send_up_to_version(coordinator, &stale, 9).await.unwrap();
    assert_eq!(ErrorCode(response.topics[0].partitions[0].error_code), ErrorCode::ILLEGAL_GENERATION);

    let mut options = ottla_client::ClientOptions::default();
    options.connection.client_id = "ottla-mirror".to_owned();
    let late = ottla_client::Client::builder(cluster.nodes[0].address())
        .options(options)
        .connect()
        .await
        .unwrap()
        .admin();
    let deletion = late.delete_group_offsets("billing", &[partition]).await;
    let reset = late.alter_share_group_offsets("workers", &offsets).await;
    for result in [deletion, reset] {
        assert!(result.unwrap_err().to_string().contains("POLICY_VIOLATION"));
    }
    assert!(cluster.shell.run("group delete billing --client-id ottla-mirror", "").is_err());
    cluster.run("group delete billing");
}

#[tokio::test]
async fn former_synchronizer_changes_nothing_after_the_check_of_a_promotion() {
    let (source, copy) = start(node()).await;
    source.run("consume orders --group billing --from beginning --count 2");
    copy.run("mirror promote prod --dry-run --quiet-time 1s");

    let builder = ottla_client::Client::builder(copy.nodes[0].address()).client_id("ottla-mirror/prod/1");
    let former = builder.connect().await.unwrap().admin();
    let partition = TopicPartition::new("orders", 0);
    let offsets = [(partition.clone(), ottla_client::Offset(3))];
    let commit = former.alter_group_offsets("billing", &offsets).await;
    let deletion = former.delete_group_offsets("billing", &[partition]).await;
    let reset = former.alter_share_group_offsets("workers", &offsets).await;
    for result in [commit, deletion, reset] {
        let code = match result {
            Ok(results) => results.into_iter().find_map(|(_, result)| result.err()?.code()),
            Err(error) => error.code(),
        };
        assert_eq!(code, Some(ErrorCode::POLICY_VIOLATION));
    }

    let acl = AclCreation {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        resource_pattern_type: 3,
        principal: "User:eve".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    };
    let response = former.client().send_to_any(&CreateAclsRequest { creations: vec![acl] }).await.unwrap();
    assert_eq!(ErrorCode(response.results[0].error_code), ErrorCode::POLICY_VIOLATION);
}

#[tokio::test]
async fn copy_starts_where_its_source_starts() {
    let (source, copy) = start(node()).await;
    source.run("topic delete-records orders --all --yes");
    copy.run("topic delete orders --yes");
    let partition = TopicPartition::new("orders", 0);
    eventually("the empty copy starts at 3", async || {
        let start =
            copy.admin.list_offset(&partition, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await;
        start.ok()?.offset.filter(|offset| offset.0 == 3)
    })
    .await;
    source.shell.run("produce orders", "d\n").unwrap();
    copy.shell.prints("consume orders --from beginning", "", "d\n").await;
    copy.run("mirror verify prod");
}

#[tokio::test]
async fn frozen_source_affects_no_other_topic_and_needs_force() {
    let (source, copy) = start(node()).await;
    let path = copy.nodes[0].path("prod.properties");
    fs::write(&path, fs::read_to_string(&path).unwrap() + "request.timeout.ms=1000\n").unwrap();
    copy.run("mirror check prod");
    source.nodes[0].signal(Signal::STOP);
    copy.create("own", "").await;
    copy.shell.run("produce own", "x\n").unwrap();
    wait_for_finding(&copy, "mirror_stalled").await;
    copy.prints("mirror promote prod --force --dry-run", "orders may lack");
    copy.shell.fails("produce orders", "read-only mirror topic");
    copy.run("mirror promote prod --force --yes");
    copy.shell.run("produce orders", "d\ne\nf\n").unwrap();
    source.nodes[0].signal(Signal::CONT);
    assert_eq!(copy.run("consume orders --from beginning"), "a\nb\nc\nd\ne\nf\n");
}

#[tokio::test]
async fn only_overrides_that_keep_more_reach_a_copy_whose_source_is_down() {
    let (source, copy) = start(node()).await;
    source.nodes[0].signal(Signal::KILL);

    copy.run("mirror start prod --config retention.ms=7654321 --config retention.bytes=12345");
    copy.run("mirror promote prod --force --yes");

    let described = copy.run("topic describe orders");
    assert!(described.contains("7654321") && !described.contains("12345"), "{described}");
}

#[tokio::test]
async fn refused_override_is_reported_and_holds_up_no_other() {
    let (source, copy) = start(node()).await;
    source.run("topic alter orders --set max.compaction.lag.ms=4567890 --yes");
    copy.shell.prints("topic describe orders", "", "4567890").await;
    source.nodes[0].signal(Signal::KILL);

    copy.run("mirror start prod --config retention.ms=7654321 --config min.compaction.lag.ms=86400000");
    let warning = "orders keeps min.compaction.lag.ms=0";
    copy.shell.prints("mirror promote prod --force --dry-run", "", warning).await;
    copy.run("mirror promote prod --force --yes");

    let described = copy.run("topic describe orders");
    assert!(described.contains("7654321"), "{described}");
}

#[tokio::test]
async fn schemas_keep_their_ids_through_the_topic_and_through_the_url() {
    let (source, copy) = start(with_registry(node())).await;
    source.shell.run("schema register first - --type avro", r#""int""#).unwrap();
    source.shell.run("schema register orders-value - --type avro", ORDER).unwrap();
    source.shell.run("produce orders --schema", "{\"id\": 7}\n").unwrap();
    let unusable = r#"{"keytype":"SCHEMA","subject":":.old:a","version":1}@{"id":1,"schema":"{}"}"#;
    source.shell.run("produce _schemas --key-separator @", unusable).unwrap();
    let output = source.nodes[0].output();
    let url = output.lines().find_map(|line| line.strip_prefix("registry ")).unwrap();
    let properties =
        format!("bootstrap.servers={}\nmirror.schema.registry.url={url}", source.nodes[0].address());
    let importer = Cluster::start([with_mirror(with_registry(node()), &properties)]).await;
    importer.run("mirror start prod --topic orders");
    let both = Cluster::start([with_mirror(with_registry(node()), &properties)]).await;
    both.run("mirror start prod --topic .*");
    for copy in [copy, importer, both] {
        copy.shell.prints("consume orders --from beginning", "", r#"{"id":7}"#).await;
        copy.shell.prints("mirror check prod --topic orders", "", "version 1 of :.old:a (id 1)").await;
        assert!(copy.shell.run("schema register own - --type avro", r#""long""#).is_err());
        copy.run(PROMOTE);
        copy.shell.prints("schema register own - --type avro", r#""long""#, "with the id 3").await;
    }
}

#[tokio::test]
async fn copy_can_be_tiered() {
    let store = tempfile::tempdir().unwrap();
    let configs = "--config remote.storage.enable=true";
    let tiered = node().set("ottla.remote.storage.url", &format!("file://{}", store.path().display()));
    let tiered =
        tiered.set("remote.log.manager.task.interval.ms", "100").set("log.initial.task.delay.ms", "0");
    let tiered = tiered.set("rlmm.config.remote.log.metadata.topic.num.partitions", "1");
    let (source, copy) = start(tiered.set("log.retention.check.interval.ms", "100")).await;
    copy.run(&format!(
        "mirror start prod {configs} --config segment.bytes=1048576 --config local.retention.bytes=1"
    ));
    source.admin.create_topic(&NewTopic::new("large").partitions(1)).await.unwrap();
    let producer = Producer::builder(source.admin.client()).start();
    for _ in 0..8 {
        producer.send(Record::new("large").value(vec![b'x'; 600_000])).await.unwrap().await.unwrap();
    }
    copy.shell.prints("mirror status prod --wait 50s", "", "large").await;
    let first_segment = copy.nodes[0].path("data/large-0/00000000000000000000.log");
    eventually("the first segment is only remote", async || (!first_segment.exists()).then_some(())).await;
    let verified = copy.json("mirror verify prod --topic large");
    assert_eq!(
        [&verified[0]["result"]["equal_count"], &verified[0]["result"]["difference"]],
        [&json!(8), &Value::Null]
    );
}

#[tokio::test]
async fn commands_do_not_skip_hidden_topics_silently() {
    let (mut source, _) = secure_node();
    source.start().await;
    let properties = fs::read_to_string(source.path("data/client.properties")).unwrap();
    let mut copy = with_mirror(secure_node().0, &properties);
    copy.start().await;

    let at_copy = admin(&copy);
    at_copy.run("mirror start prod --topic orders|secret", "").unwrap();
    at_copy.fails("mirror verify prod", "nothing was compared");

    admin(&source).run("topic create orders", "").unwrap();
    admin(&source).run("topic create secret", "").unwrap();
    at_copy.prints("mirror verify prod", "", "secret").await;

    at_copy.run("user create eve", "s3cret\n").unwrap();
    at_copy.run("acl add eve --cluster --operation describe,alter", "").unwrap();
    at_copy.run("acl add eve --topic * --operation alter-configs", "").unwrap();
    at_copy.run("acl add eve --topic orders --operation describe", "").unwrap();
    let eve = at_copy.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    eve.prints("topic list", "", "orders").await;

    for command in ["status", "verify", "pause", "resume", "promote --force --yes", "delete --yes"] {
        eve.fails(&format!("mirror {command} prod"), "has topics on which the user lacks");
    }
    at_copy.prints("mirror status prod", "", "orders").await;
}

#[tokio::test]
async fn acls_follow_only_for_the_copies_and_credentials_stay_in_the_file() {
    let (mut source, _) = secure_node();
    source.start().await;
    let at_source = admin(&source);
    let properties = fs::read_to_string(source.path("data/client.properties")).unwrap();
    let mut copy =
        with_mirror(secure_node().0, &format!("{properties}\nmirror.principal.map=User:old->User:eve"));
    copy.start().await;
    let at_copy = admin(&copy);
    at_source.run("topic create orders", "").unwrap();
    at_source.run("acl add old --topic * --operation all", "").unwrap();
    at_copy.run("topic create secret", "").unwrap();
    at_copy.run("acl add local --topic orders --operation read", "").unwrap();
    at_copy.run("user create eve", "s3cret\n").unwrap();
    at_copy.run("mirror start prod --topic .* --acls", "").unwrap();
    let eve = at_copy.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    eve.prints("topic list", "", "orders").await;
    eve.fails("consume secret", "secret");
    eve.fails("mirror check prod", "operation");
    eve.fails("topic alter orders --set ottla.mirror.state=stopping --yes", "alter the cluster");
    eve.fails(
        "topic alter orders --set ottla.mirror.state=stopping --yes --client-id ottla-mirror",
        "alter the cluster",
    );
    at_copy.run("acl add eve --group * --operation all", "").unwrap();
    eve.fails("group alter __ottla.mirror.prod --set ottla.mirror.topics=x", "AUTHORIZATION_FAILED");
    at_source.run("acl remove old --topic * --operation all --yes", "").unwrap();
    eventually("the ACL is revoked", async || {
        (!eve.run("topic list", "").ok()?.contains("orders")).then_some(())
    })
    .await;
    at_copy.prints("acl list", "", "local").await;
    at_source.run("acl add old --group monthly --operation read", "").unwrap();
    at_copy.prints("mirror promote prod --dry-run --quiet-time 1s", "", "other topics here: monthly").await;

    let wrong = properties.replace("password=\"", "password=\"hunter2");
    assert_ne!(wrong, properties);
    fs::write(copy.path("prod.properties"), wrong).unwrap();
    let mut shown = at_copy.run("mirror check prod", "").unwrap_err();
    assert!(shown.contains("broker 1"), "{shown}");
    for line in ["mirror status", "diagnose", "topic describe orders"] {
        let (Ok(output) | Err(output)) = at_copy.run(line, "");
        shown += &output;
    }
    assert!(!(shown + &copy.output()).contains("hunter2"));
}
