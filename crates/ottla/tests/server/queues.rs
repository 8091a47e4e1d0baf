//! The queue features through the command line and the console, and their limits for other users.

use ottla_client::{
    Acks, Address, CommittedOffset, Compression, Connection, ConnectionOptions, GroupLock, Header, Headers,
    Offset, ProduceError, Producer, Record, Timestamp, TopicFetch, TopicPartition, partition_for_key,
};
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::record::dead_letter;
use ottla_protocol::record::reader::{HEADER_COUNT_MAX, StoredRecord};
use ottla_protocol::types::LeaderEpoch;
use ottla_reports::queues::{DeadLetters, RedriveOptions};
use ottla_reports::report::GroupQuery;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::command::Shell;
use crate::harness::{Server, TIMEOUT, eventually};
use crate::secure_mode::{admin, secure_node};

const WORK: &str = "consume jobs --share-group workers --count 1";

async fn start() -> Cluster {
    let node =
        node().set("ottla.monitor.interval.ms", "200").set("transaction.state.log.num.partitions", "2");
    let node = node.set("group.initial.rebalance.delay.ms", "0");
    let cluster = Cluster::start([node.set("share.coordinator.state.topic.num.partitions", "2")]).await;
    cluster.run("cluster upgrade --release-version 4.4");
    cluster
}

async fn wait_for_finding(cluster: &Cluster, kind: &str) -> Value {
    let find = async || {
        let findings = cluster.nodes[0].http().json("/api/v1/diagnosis").await["items"].take();
        findings.as_array()?.iter().find(|it| it["kind"] == kind).cloned()
    };
    eventually(&format!("there is a finding {kind}"), find).await
}

#[tokio::test]
async fn delay_topic_waits_for_its_target_and_releases_once_across_a_crash() {
    let mut cluster = start().await;
    cluster.create("jobs.later", "-c ottla.delay.target=jobs -c ottla.delay.max.ms=3600000").await;
    let produce = |cluster: &Cluster, options: &str, value| {
        cluster.shell.run(&format!("produce jobs.later {options}"), value)
    };
    produce(&cluster, "-H ottla-delay-ms=3000000", "distant\n").unwrap();
    produce(&cluster, "-H ottla-deliver-at=5 -H trace=7", "due\n").unwrap();
    cluster.shell.fails("produce jobs.later -H ottla-expected-offset=0", "cannot have a condition");
    cluster
        .shell
        .fails("topic alter jobs.later --delete ottla.delay.target", "would delete the pending records");
    cluster.shell.fails("produce jobs.later -H ottla-delay-ms=soon", "must be a number");
    cluster.shell.fails("produce jobs.later -H ottla-delay-ms=9000000", "ottla.delay.max.ms is 3600000");
    assert!(
        wait_for_finding(&cluster, "delay_blocked").await["evidence"][0]
            .to_string()
            .contains("does not exist")
    );

    cluster.prints("queue delay jobs", "created topic jobs");
    let read = "consume jobs --from beginning --read-committed --print headers";
    cluster.shell.prints(read, "", "ottla-delay-origin").await;
    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].start().await;
    produce(&cluster, "", "after\n").unwrap();
    cluster.shell.prints(read, "", "after").await;
    assert_eq!(cluster.run("consume jobs --from beginning --read-committed"), "due\nafter\n");
    cluster.wait_for("queue list", |it| column(&it["delay_topics"], "pending") == json!([1])).await;
    assert_eq!(cluster.nodes[0].http().get("/queues").await.status, 200);
}

#[tokio::test]
async fn overwritten_checkpoint_stops_the_releases_until_it_is_deleted() {
    let cluster = start().await;
    cluster.create("jobs.later", "--partitions 1 -c ottla.delay.target=jobs").await;
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    let metadata = Some("of a newer version".to_owned());
    let unreadable = CommittedOffset { offset: Offset(1), leader_epoch: LeaderEpoch::UNKNOWN, metadata };
    let offsets = [(TopicPartition::new("jobs.later", 0), unreadable)];
    cluster.admin.commit_group_offsets("__ottla.delay.jobs.later", &offsets).await.unwrap();
    cluster.create("jobs", "-c ottla.delay.source=jobs.later").await;

    let remedy = "group delete-offsets __ottla.delay.jobs.later --topic jobs.later:0";
    let finding = wait_for_finding(&cluster, "delay_checkpoint_unreadable").await;
    assert!(finding.to_string().contains(remedy), "{finding}");
    assert_eq!(cluster.run("consume jobs --from beginning"), "");

    cluster.run(&format!("{remedy} --yes"));
    cluster.shell.prints("consume jobs --from beginning --read-committed", "", "due").await;
    wait_for_diagnosis(&cluster.shell, "delay_checkpoint_unreadable", false).await;
}

/// Seed 982 of three nodes: a replica began after the released records, and appended their retry again.
#[tokio::test]
async fn released_records_stay_for_the_retries_of_their_producer() {
    let cluster = start().await;
    cluster.run("queue delay jobs");
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    cluster.shell.prints("consume jobs --from beginning --read-committed", "", "due").await;
    let kept = || cluster.run("consume jobs.later --from beginning");
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert_eq!(kept(), "due\n");
    cluster.run("topic alter jobs.later --set ottla.delay.retention.ms=100");
    eventually("the released record is deleted", async || kept().is_empty().then_some(())).await;
}

#[tokio::test]
async fn frozen_leader_does_not_delete_the_records_of_a_recreated_delay_topic() {
    let nodes = [(); 3].map(|()| node().set("transaction.state.log.num.partitions", "1"));
    let cluster = Cluster::start(nodes).await;
    cluster.create("jobs", "-c ottla.delay.source=jobs.later").await;
    let options = "-c ottla.delay.target=jobs -c ottla.delay.retention.ms=3000 --replica-assignment";
    cluster.create("jobs.later", &format!("{options} 3:1:2")).await;
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    cluster.shell.prints("consume jobs --from beginning --read-committed", "", "due").await;

    cluster.nodes[2].signal(Signal::STOP);
    cluster.run("topic delete jobs.later --yes");
    cluster.run(&format!("topic create jobs.later {options} 1"));
    cluster.shell.run("produce jobs.later -H ottla-delay-ms=3600000", "pending\n").unwrap();
    // The frozen node's deletion becomes due. It has no visible effect to wait for, unless it is wrong.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    cluster.nodes[2].signal(Signal::CONT);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(cluster.run("consume jobs.later --from beginning"), "pending\n");
}

#[tokio::test]
async fn marker_after_the_last_job_is_not_ready() {
    let cluster = start().await;
    cluster.run("queue delay jobs");
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    cluster.prints(&format!("{WORK} --from beginning"), "due");
    let counts = |it: &Value| json!(["ready", "oldest_seconds"].map(|name| &it["queues"][0][name]));
    cluster.wait_for("queue list", |it| counts(it) == json!([0, 0.0])).await;
    assert_eq!(column(&cluster.json("group describe workers"), "behind_seconds"), json!([null]));

    // With its default isolation level, a share group delivers aborted records too.
    let producer = Producer::builder(cluster.admin.client());
    let mut producer = producer.start_transactional("app", TIMEOUT).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("jobs").value("aborted")).await.unwrap().await.unwrap();
    assert_ne!(counts(&cluster.json("queue list"))[0], 0);
    transaction.abort().await.unwrap();
    let monitor = ottla_reports::Cluster::new(cluster.admin.client().clone());
    eventually("the abort is sampled", async || {
        let report = monitor.query_any(&GroupQuery { id: "workers".into() }).await.ok()??;
        report.partitions.iter().any(|it| it.end_offset == Some(4) && it.lag == Some(0)).then_some(())
    })
    .await;
    assert_ne!(counts(&cluster.json("queue list"))[0], 0);
}

#[tokio::test]
async fn release_leaves_no_marker_for_the_workers_even_under_a_quota() {
    let cluster = start().await;
    cluster.run("queue delay jobs");
    cluster.run("quota set --client ottla-delay --fetch 200KB");
    let large = format!("{}\n", "x".repeat(900_000)).repeat(3);
    cluster.shell.run("produce jobs.later -H ottla-delay-ms=3000000", &large).unwrap();
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    cluster.prints(&format!("{WORK} --from beginning"), "due");
    cluster.run("consume jobs --share-group workers --idle-timeout 3s");
    cluster.wait_for("queue list", |it| column(&it["queues"], "ready") == json!([0])).await;
}

#[tokio::test]
async fn configs_that_would_lose_or_ignore_something_are_refused() {
    let cluster = start().await;
    cluster.run("queue delay jobs");
    cluster.create("orders", "").await;
    for (line, error) in [
        ("queue delay jobs --delay-topic orders", "is not a delay topic of jobs"),
        ("queue delay jobs.later", "cannot be the target of another delay topic"),
        ("queue delay jobs --default 8d", "must not exceed ottla.delay.max.ms"),
        ("topic alter jobs.later --set retention.ms=1000 --yes", "cannot limit retention.ms"),
        ("topic alter jobs.later --set cleanup.policy=compact --yes", "other than delete"),
        ("topic alter orders --set ottla.delay.target=orders", "its own delay topic"),
        ("topic alter orders --set ottla.delay.target=__consumer_offsets", "internal topic"),
        ("topic alter orders --set ottla.delay.default.ms=5", "applies only to a delay topic"),
        (
            "group alter workers --set ottla.share.expired=dead-letter",
            "needs errors.deadletterqueue.topic.name",
        ),
        ("group alter workers --set share.release.backoff.ms=60001", "group.share.max.release.backoff.ms"),
        ("group alter workers --set errors.deadletterqueue.topic.name=typo", "must start with `dlq.`"),
        ("group alter workers --set errors.deadletterqueue.topic.name=dlq.typo", "does not exist"),
    ] {
        cluster.shell.fails(line, error);
    }
}

#[tokio::test]
async fn queue_counts_its_records_and_sends_dead_letters_back() {
    let cluster = start().await;
    cluster.create("jobs", "--partitions 1").await;
    cluster.create("dlq.jobs", "-c errors.deadletterqueue.group.enable=true").await;
    cluster.run(
        "group alter workers -s errors.deadletterqueue.topic.name=dlq.jobs -s ottla.share.expired=dead-letter \
         -s share.release.backoff.mode=fixed -s share.release.backoff.ms=60000",
    );
    cluster.shell.run("produce jobs -H ottla-expires-at=1 -H trace=7", "stale\n").unwrap();
    cluster.shell.run("produce jobs", "flaky\npoison\nready\n").unwrap();
    cluster.prints(&format!("{WORK} --from beginning --release"), "flaky");
    cluster.prints(&format!("{WORK} --reject"), "poison");
    let counts =
        |it: &Value| json!(["ready", "in_flight", "backing_off", "dead"].map(|name| &it["queues"][0][name]));
    cluster.wait_for("queue list", |it| counts(it) == json!([1, 0, 1, 2])).await;
    let letters =
        cluster.wait_for("queue dead-letters workers", |it| it.as_array().unwrap().len() == 2).await;
    assert_eq!(column(&letters, "reason"), json!(["expired", "rejected"]));

    let http = cluster.nodes[0].http();
    assert!(http.get("/queues/view?id=workers").await.body.contains("poison"));
    let set =
        http.send("PUT", "/api/v1/queues/dead-letter-topic?id=workers", json!({ "topic": "dlq.typo" })).await;
    assert!(set.status == 400 && set.body.contains("does not exist"), "{}", set.body);
    cluster.prints("queue redrive workers --count 1", "sent 1 record back");
    let redriven = http.send("POST", "/api/v1/queues/redrive?id=workers&confirm=workers", Value::Null).await;
    assert_eq!(redriven.json(), json!({ "sent": 1, "skipped": 0 }));
    cluster.prints("queue redrive workers", "sent 0 records back");
    let again = cluster.run("consume jobs --share-group workers --count 3 --print headers");
    assert!(
        ["ready", "trace", "stale", "poison"].iter().all(|it| again.contains(it)) && !again.contains("flaky"),
        "{again}"
    );

    cluster.shell.run("produce jobs", "lost\n").unwrap();
    cluster.run(&format!("{WORK} --reject"));
    cluster.wait_for("queue dead-letters workers", |it| it.as_array().unwrap().len() == 1).await;
    cluster.run("topic delete-records jobs --all --yes");
    cluster.shell.fails("queue redrive workers", "offset 6 of jobs-0 cannot be sent back");
    cluster.prints("queue redrive workers --skip", "skipped 1 dead letter");

    cluster.run("topic delete dlq.jobs --yes");
    cluster.shell.run("produce jobs", "poison\n").unwrap();
    cluster.run(&format!("{WORK} --reject"));
    assert!(
        wait_for_finding(&cluster, "dead_letters_blocked").await["summary"].to_string().contains("dlq.jobs")
    );
}

#[tokio::test]
async fn redrive_stops_at_a_rejected_record_and_never_sends_another_one() {
    let cluster = start().await;
    cluster.create("jobs", "--partitions 1 -c max.message.bytes=1000").await;
    cluster.create("dlq.jobs", "-c errors.deadletterqueue.group.enable=true").await;
    cluster.run("group alter workers -s errors.deadletterqueue.topic.name=dlq.jobs -s share.auto.offset.reset=earliest");
    let wait_for_dead = async |count: u64| {
        cluster
            .wait_for("queue dead-letters workers", |letters| {
                letters.as_array().unwrap().len() as u64 == count
            })
            .await;
    };

    // The second job fits only with compression, and a compacted topic rejects the third.
    let job = |size| with_value_size("jobs", size);
    let jobs = vec![job(1).key("a"), job(5_000).key("b"), job(1), job(1).key("c"), job(1).key("d")];
    produce_compressed(&cluster, jobs).await.unwrap();
    cluster.run("consume jobs --share-group workers --count 5 --reject");
    wait_for_dead(5).await;
    cluster.run("topic alter jobs --set cleanup.policy=compact --yes");

    cluster.shell.fails("queue redrive workers", "after 2 records: the record at offset 2 of jobs-0");
    cluster.shell.fails("queue redrive workers", "after 0 records: the record at offset 2 of jobs-0");
    cluster.prints("queue redrive workers --skip", "sent 2 records back");
    assert_eq!(
        cluster.run("consume jobs --format {key}").matches(['a', 'b', 'c', 'd']).collect::<String>(),
        "abcdabcd"
    );

    cluster.run(&format!("{WORK} --reject"));
    wait_for_dead(1).await;
    cluster.run("topic delete jobs --yes");
    cluster.create("jobs", "--partitions 1").await;
    cluster.shell.run("produce jobs", &"other\n".repeat(6)).unwrap();
    cluster.shell.fails("queue redrive workers --trust-offsets", "it is deleted");
}

/// Returns a cluster in which the jobs `a`, `b` and `c`, which are also their keys, are dead.
async fn start_with_dead_letters() -> Cluster {
    let cluster = start().await;
    cluster.run("queue create jobs --group workers --partitions 1");
    cluster.shell.run("produce jobs -K :", "a:a\nb:b\nc:c\n").unwrap();
    cluster.run("consume jobs --share-group workers --count 3 --reject");
    cluster.wait_for("queue dead-letters workers", |letters| letters.as_array().unwrap().len() == 3).await;
    cluster
}

#[tokio::test]
async fn concurrent_redrives_send_each_record_once_to_the_partition_of_its_key() {
    let cluster = start_with_dead_letters().await;
    cluster.run("topic alter jobs --partitions 5 --yes");

    let client = cluster.admin.client();
    let first = DeadLetters::open(client, "workers").await.unwrap();
    let second = DeadLetters::open(client, "workers").await.unwrap();
    let options = RedriveOptions { count_max: 3, may_skip: false, is_by_key: true, deadline: None };
    let run = async |letters: DeadLetters| letters.redrive(options, &mut |_| {}).await.unwrap().sent;
    let sent = tokio::join!(Box::pin(run(first)), Box::pin(run(second)));
    assert_eq!(sent.0 + sent.1, 3);

    let stored = cluster.run("consume jobs --format {key}{partition}");
    for key in ["a", "b", "c"] {
        assert!(stored.contains(&format!("{key}{}", partition_for_key(key.as_bytes(), 5))), "{stored}");
    }
}

#[tokio::test]
async fn redrive_finds_the_batch_of_a_killed_one_by_its_stamp_if_the_topic_replaces_timestamps() {
    let cluster = start_with_dead_letters().await;
    cluster.run("topic alter jobs --set message.timestamp.type=LogAppendTime");

    // The killed redrive had a clock that was ahead. The second record is an equal job of another producer.
    let timestamp = Timestamp(ottla_reports::format::now() + 60_000);
    let stamp = Header::new("ottla-redriven-at", timestamp.0.to_string());
    for (offset, job, headers) in [(Offset(0), "a", vec![stamp]), (Offset(2), "c", Vec::new())] {
        let sent = Record { headers, ..Record::new("jobs").key(job).value(job) };
        produce_compressed(&cluster, vec![sent]).await.unwrap();

        let offsets = [(TopicPartition::new("dlq.jobs", 0), intent(offset, job, timestamp))];
        cluster.admin.commit_group_offsets("workers.redrive", &offsets).await.unwrap();
        cluster.prints("queue redrive workers --count 1", "sent 1 record back");
    }

    assert_eq!(cluster.run("consume jobs"), "a\nb\nc\na\nb\nc\nc\n");
    assert_eq!(cluster.run("consume jobs --print headers").matches("ottla-redriven-at").count(), 3);
}

/// Returns the progress of a redrive that is about to send `job`, the dead letter at `offset`.
fn intent(offset: Offset, job: &str, timestamp: Timestamp) -> CommittedOffset {
    let field = Some(job.as_bytes());
    let headers = Headers::default();
    let record = StoredRecord { offset, timestamp, key: field, value: field, headers: headers.iter() };
    let intent =
        format!("redrive1 {} jobs 0 {} {}", offset.next(), timestamp.0, dead_letter::checksum(&record));

    CommittedOffset { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: Some(intent) }
}

#[tokio::test]
async fn redrive_repeats_the_batch_of_a_killed_one_only_if_it_has_not_arrived() {
    let cluster = start_with_dead_letters().await;
    let client = cluster.admin.client();
    let timestamp = Timestamp(ottla_reports::format::now() + 1_000);

    for (offset, job, has_arrived) in [(Offset(0), "a", false), (Offset(1), "b", true)] {
        let committed = intent(offset, job, timestamp);

        let lock = GroupLock::try_acquire(client, "workers.redrive").await.unwrap().unwrap();
        assert!(GroupLock::try_acquire(client, "workers.redrive").await.unwrap().is_none());
        lock.commit(&[(TopicPartition::new("dlq.jobs", 0), committed)]).await.unwrap();
        if has_arrived {
            let sent = Record { timestamp: Some(timestamp), ..Record::new("jobs").key(job).value(job) };
            produce_compressed(&cluster, vec![sent]).await.unwrap();
        }
        lock.release().await;

        cluster.prints("queue redrive workers --count 1", "sent 1 record back");
    }
    assert_eq!(cluster.run("consume jobs"), "a\nb\nc\n".repeat(2));
}

#[tokio::test]
async fn dropped_records_are_counted_after_their_workers_have_left() {
    let cluster = start().await;
    cluster.create("jobs", "--partitions 1").await;
    cluster.run("group alter workers -s ottla.share.expired=drop -s share.delivery.count.limit=2");
    cluster.shell.run("produce jobs -H ottla-expires-at=1", "stale\n").unwrap();
    cluster.shell.run("produce jobs", "done\npoison\nflaky\n").unwrap();

    for option in ["--from beginning", "--reject", "--release", "--release"] {
        cluster.run(&format!("{WORK} {option}"));
    }
    cluster.wait_for("queue list", |list| column(&list["queues"], "dropped") == json!([3])).await;
}

#[tokio::test]
async fn created_queue_loses_no_job() {
    let node = node().set("log.retention.bytes", "1000000").set("group.initial.rebalance.delay.ms", "0");
    let cluster = Cluster::start([node.set("share.coordinator.state.topic.num.partitions", "1")]).await;
    let create =
        "queue create jobs --group workers --partitions 1 --ordered --delay 30d --backoff 0s --retries";
    cluster.shell.fails(&format!("{create} 1"), "Add --yes");
    cluster.shell.fails(&format!("{create} 99 --yes"), "share.delivery.count.limit");
    cluster.shell.fails(&format!("{create} 10 --yes"), "--retries 9 or less");
    cluster.prints(&format!("{create} 9 --dry-run"), "share.delivery.count.limit = 10");
    assert!(!cluster.run("topic list").contains("jobs"));

    let created = cluster.json(&format!("{create} 1 --yes"));
    assert_eq!(created["created"], json!(["jobs", "dlq.jobs", "jobs.later"]));
    assert_eq!(created["is_upgraded"], true);
    for key in ["retention.ms", "retention.bytes"] {
        let values = cluster.admin.describe_topic_config(&["jobs", "dlq.jobs"], key).await.unwrap();
        assert_eq!(values.into_values().collect::<Vec<_>>(), ["-1", "-1"], "{key}");
    }
    cluster.shell.run("produce jobs -H trace=7", "flaky\n").unwrap();
    let counts = |list: &Value| json!(["ready", "dead", "dropped"].map(|name| &list["queues"][0][name]));
    cluster.wait_for("queue list", |list| counts(list) == json!([1, 0, 0])).await;

    for _ in 0..2 {
        cluster.prints(&format!("{WORK} --release"), "flaky");
    }
    assert_eq!(cluster.json("queue create jobs --group workers")["created"], json!([]));
    cluster.wait_for("queue list", |list| counts(list) == json!([0, 1, 0])).await;

    // The copy restores the job with its own headers.
    cluster.shell.prints("consume dlq.jobs", "", "flaky").await;
    cluster.run("topic delete-records jobs --all --yes");
    cluster.prints("queue redrive workers", "sent 1 record back");
    let again = cluster.run(&format!("{WORK} --print headers"));
    assert!(again.contains("trace") && !again.contains("dlq") && !again.contains("origin"), "{again}");
}

#[tokio::test]
async fn cleanup_of_empty_groups_keeps_the_progress_of_a_delay_topic_until_that_is_erased() {
    const GROUP: &str = "__ottla.delay.jobs.later";
    let node = node().set("transaction.state.log.num.partitions", "1");
    let cluster = Cluster::start([node.set("ottla.trash.retention.ms", "3600000")]).await;
    cluster.create("jobs", "--partitions 1").await;
    cluster.run("queue delay jobs");
    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    cluster.shell.prints("consume jobs --read-committed", "", "due").await;
    let has_progress = async || !cluster.admin.list_group_offsets(GROUP).await.unwrap().is_empty();
    eventually("the progress is committed", async || has_progress().await.then_some(())).await;

    assert!(!cluster.run("group list").contains(GROUP));
    cluster.shell.fails(&format!("group delete {GROUP} --yes"), "Delete the delay topic instead");
    cluster.shell.fails(&format!("group delete-offsets {GROUP} --topic jobs.later --yes"), "the progress of");
    cluster.shell.fails(&format!("group reset {GROUP} --all-topics --to-earliest --yes"), "the progress of");
    let url = format!("/api/v1/groups?id={GROUP}&confirm={GROUP}");
    assert_eq!(cluster.nodes[0].http().send("DELETE", &url, Value::Null).await.status, 400);

    cluster.run("topic delete jobs.later --yes");
    eventually("the offsets are in the trash", async || (!has_progress().await).then_some(())).await;
    cluster.shell.fails(&format!("group delete {GROUP} --yes"), "ottla trash empty jobs.later");
    cluster.run("trash empty jobs.later --yes");
    cluster.shell.prints(&format!("group delete {GROUP} --yes"), "", "deleted group").await;
}

#[tokio::test]
async fn cleanup_of_empty_groups_repeats_no_finished_job() {
    let cluster = start_with_dead_letters().await;
    cluster.prints("queue redrive workers", "sent 3 records back");
    cluster.run("group reset idle --topic jobs --to-latest --yes");

    for line in ["workers", "workers --dry-run", "idle workers"] {
        cluster.shell.fails(&format!("group delete {line}"), "ottla group delete workers --repeat-jobs");
    }
    let url = "/api/v1/groups?id=workers&confirm=workers";
    assert_eq!(cluster.nodes[0].http().send("DELETE", url, Value::Null).await.status, 400);
    cluster.shell.fails("group delete workers.redrive --dry-run", "which dead letters were sent back");
    cluster.prints("group delete idle", "deleted group idle");
    cluster.prints("group delete workers --repeat-jobs", "deleted group workers");

    cluster.run("consume jobs --share-group workers --count 3");
    cluster.shell.fails("group delete workers", "--repeat-jobs");
    cluster.run("topic delete jobs --yes");
    cluster.shell.prints("group delete workers", "", "deleted group workers").await;
}

#[tokio::test]
async fn cleanup_of_empty_groups_keeps_the_progress_of_a_redrive_but_no_group_of_a_similar_name() {
    let cluster = start_with_dead_letters().await;
    cluster.prints("queue redrive workers", "sent 3 records back");

    cluster.shell.fails("group delete workers.redrive --yes", "which dead letters were sent back");
    cluster.shell.fails("group delete-offsets workers.redrive --topic dlq.jobs --yes", "the progress of");
    cluster.shell.fails("group reset workers.redrive --all-topics --to-earliest --yes", "the progress of");
    cluster.prints("queue redrive workers", "sent 0 records back");

    cluster.run("group reset other.redrive --topic dlq.jobs --to-latest --yes");
    cluster.run("group reset other.redrive --all-topics --to-earliest --yes");
    cluster.run("group delete other.redrive --yes");

    cluster.run("group alter workers --delete errors.deadletterqueue.topic.name");
    cluster.shell.prints("group delete workers.redrive --yes", "", "deleted group").await;
}

#[tokio::test]
async fn partitions_that_would_move_keys_need_a_permission_for_each_growth() {
    let cluster = start().await;
    cluster.run("queue create ordered --partitions 1 --ordered");
    cluster.run("queue create delayed --partitions 1 --delay");
    cluster.create("accounts", "--partitions 1 -c ottla.conditional.append.enable=true").await;
    cluster.create("plain", "--partitions 1").await;
    cluster.run("topic alter plain --partitions 2");

    for (topic, reason) in [
        ("ordered", "per-key order"),
        ("delayed", "pending delayed records"),
        ("delayed.later", "pending delayed records"),
        ("accounts", "a condition does not see"),
    ] {
        let refusal = cluster.admin.create_partitions(topic, 2).await.unwrap_err().to_string();
        assert!(refusal.contains(reason) && refusal.contains("--move-keys"), "{refusal}");
        cluster.shell.fails(&format!("topic alter {topic} --partitions 2 --yes"), reason);
        cluster.run(&format!("topic alter {topic} --partitions 2 --move-keys --dry-run"));
        cluster.run(&format!("topic alter {topic} --partitions 2 --move-keys"));
        assert!(!cluster.run(&format!("topic describe {topic}")).contains("ottla.move.keys"));

        let http = cluster.nodes[0].http();
        let url = format!("/api/v1/topics/{topic}/partitions");
        let refused = http.send("POST", &url, json!({ "count": 3 })).await;
        assert!(refused.status == 400 && refused.body.contains(reason), "{}", refused.body);
        assert_eq!(http.send("POST", &url, json!({ "count": 3, "move_keys": true })).await.status, 200);

        cluster.run(&format!("topic alter {topic} --set ottla.move.keys.up.to.partitions=4"));
        assert!(cluster.admin.create_partitions(topic, 5).await.is_err());
        cluster.admin.create_partitions(topic, 4).await.unwrap();
    }
}

#[tokio::test]
async fn controller_listener_adds_no_partitions_that_could_break_per_key_order() {
    let cluster = start().await;
    cluster.create("plain", "--partitions 1").await;
    let address = Address::new("127.0.0.1", cluster.nodes[0].port + 1);
    let controller = Connection::connect(&address, ConnectionOptions::default()).await.unwrap();
    let grow = async |name: &str, count: i32| {
        let topics = vec![CreatePartitionsTopic { name: name.to_owned(), count, assignments: None }];
        let request = CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false };
        controller.send(&request).await.unwrap().results.remove(0)
    };
    assert_eq!(grow("plain", 2).await.error_code, 0);

    cluster.run("queue create ordered --partitions 1 --ordered");
    assert!(grow("ordered", 2).await.error_message.unwrap().contains("per-key order"));
    cluster.admin.create_partitions("plain", 3).await.unwrap();

    cluster.run("topic alter ordered --set ottla.move.keys.up.to.partitions=2");
    assert_eq!(grow("ordered", 2).await.error_code, 0);
}

#[tokio::test]
async fn commands_that_would_drop_or_repeat_jobs_need_their_override() {
    let cluster = start_with_dead_letters().await;
    cluster.shell.fails("queue create jobs --retries 3", "the share group workers reads jobs");
    cluster.run("queue create jobs --group workers --retries 3");

    cluster.run("queue create jobs --group jobs --dead-letter-topic dlq.second");
    cluster.run("queue create jobs --retries 3");
    cluster.shell.fails("queue redrive workers --skip", "the group jobs also reads jobs");
    cluster.prints("queue redrive workers --to-all-groups", "sent 3 records back");

    for header in ["ottla-delay-ms=5000", "ottla-expected-offset=0", "ottla-expires-at=1800000000"] {
        cluster.shell.fails(&format!("produce jobs -H {header}"), "--unchecked-headers");
        cluster.shell.run(&format!("produce jobs -H {header} --unchecked-headers"), "x\n").unwrap();
    }

    cluster.shell.fails("cluster downgrade --feature share.version=1", "--unsafe");
    cluster.prints("cluster downgrade --feature share.version=1 --unsafe", "from 2 to 1");
}

#[tokio::test]
async fn queue_on_an_existing_topic_keeps_only_its_own_retention() {
    let cluster = start().await;
    cluster.create("inherited", "").await;
    cluster.create("own", "-c retention.ms=3600000").await;

    for (topic, expected) in [("inherited", "-1"), ("own", "3600000")] {
        cluster.run(&format!("queue create {topic}"));
        let values = cluster.admin.describe_topic_config(&[topic], "retention.ms").await.unwrap();
        assert_eq!(values[topic], expected);
    }
}

#[tokio::test]
async fn copies_keep_the_codec_of_their_records() {
    let cluster = start().await;
    cluster.run("queue create jobs --group workers --partitions 1 --delay");
    produce_compressed(&cluster, vec![with_value_size("jobs.later", 900_000)]).await.unwrap();
    cluster.run(&format!("{WORK} --reject --format {{offset}}"));
    cluster.wait_for("queue dead-letters workers", |letters| letters.as_array().unwrap().len() == 1).await;

    let client = cluster.admin.client();
    for name in ["jobs", "dlq.jobs"] {
        let topic = client.topic(name).await.unwrap();
        let fetch = TopicFetch::new(name, topic.id).partition(0, Offset(0), 2 << 20);
        let fetched =
            client.fetch_partition(topic.partitions[0].leader.unwrap(), fetch).await.unwrap().unwrap();
        let size = fetched.records.unwrap().len();
        assert!((100..10_000).contains(&size), "{name} has {size} bytes");
    }
}

#[tokio::test]
async fn only_a_writer_of_the_dead_letter_topic_adds_a_topic_to_a_group() {
    let (_node, admin, eve) =
        start_with_eve(&["--topic jobs --topic own --group workers --operation read,describe-configs"]).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    run("queue create jobs --group workers --partitions 1 --yes");
    run("topic create own --partitions 1");
    for topic in ["jobs", "own"] {
        admin.run(&format!("produce {topic}"), "record\n").unwrap();
    }

    let reject_own = "consume own --share-group workers --count 1 --reject";
    eve.prints(WORK, "", "record").await;
    eve.fails(reject_own, "TOPIC_AUTHORIZATION_FAILED");
    eve.fails("group reset workers --topic own --to-earliest --yes", "dead-letter topic");

    run("group reset workers --topic own --to-earliest --yes");
    assert_eq!(eve.run(reject_own, "").unwrap(), "record\n");
}

#[tokio::test]
async fn links_from_before_the_authorizer_wait_for_a_user() {
    let mut cluster = start().await;
    cluster.run("queue create jobs --group workers --partitions 1 --delay");
    cluster.nodes[0].stop(Signal::TERM).await;
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    cluster.nodes[0]
        .arguments
        .extend(["--set", authorizer, "--set", "super.users=User:ANONYMOUS"].map(String::from));
    cluster.nodes[0].start().await;

    cluster.shell.run("produce jobs.later", "due\n").unwrap();
    let finding = wait_for_finding(&cluster, "delay_blocked").await;
    assert!(finding.to_string().contains("no user's rights were checked"), "{finding}");
    assert_eq!(cluster.run("consume jobs"), "");
    cluster.run("topic alter jobs.later --set ottla.delay.target=jobs --yes");
    cluster.prints(&format!("{WORK} --reject"), "due");

    let finding = wait_for_finding(&cluster, "dead_letters_blocked").await;
    assert!(finding.to_string().contains("no user's rights were checked"), "{finding}");
    assert_eq!(cluster.run("consume dlq.jobs"), "");
    cluster.run("group alter workers --set errors.deadletterqueue.topic.name=dlq.jobs");
    cluster.shell.prints("consume dlq.jobs", "", "due").await;
}

#[tokio::test]
async fn condition_is_checked_against_the_log_and_the_batch() {
    let mut cluster = start().await;
    cluster.create("accounts", "--partitions 1 -c ottla.conditional.append.enable=true").await;
    let produce = |cluster: &Cluster, options: &str, input| {
        cluster.shell.run(&format!("produce accounts -K : {options}"), input)
    };
    let rejects = |cluster: &Cluster, options, input, expected: &str| {
        let error = produce(cluster, options, input).unwrap_err();
        assert!(error.contains(expected), "{error}");
    };
    produce(&cluster, "-H ottla-expected-offset=0", "a:1\n").unwrap();
    rejects(&cluster, "-H ottla-expected-offset=0", "b:1\n", "would get the offset 1");
    produce(&cluster, "-H ottla-key-unchanged-since=0 -z zstd", "b:1\n").unwrap();
    rejects(&cluster, "-H ottla-key-unchanged-since=1", "b:2\n", "read up to the offset 2");
    rejects(&cluster, "-H ottla-key-unchanged-since=3", "b:2\n", "the partition ends at 2");
    rejects(
        &cluster,
        "-H ottla-key-unchanged-since=2 --linger-ms 1000",
        "b:2\nb:3\n",
        "earlier record of the same batch",
    );
    let producer = Producer::builder(cluster.admin.client()).acks(Acks::All).not_idempotent().start();
    let delivery =
        producer.send(Record::new("accounts").header("ottla-expected-offset", "2")).await.unwrap().await;
    assert!(
        matches!(&delivery, Err(ProduceError::Rejected(it)) if it.to_string().contains("enable.idempotence")),
        "{delivery:?}"
    );

    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].start().await;
    rejects(&cluster, "-H ottla-key-unchanged-since=0", "a:2\n", "read up to the offset 2");
    produce(&cluster, "-H ottla-key-unchanged-since=2", "a:2\n").unwrap();
}

#[tokio::test]
async fn delay_topic_gives_no_access_that_acls_deny() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    for line in ["queue delay jobs", "topic create secret", "topic create own"] {
        admin.run(line, "").unwrap();
    }
    admin.run("user create eve", "s3cret\n").unwrap();
    for rights in [
        "--topic secret --operation alter-configs --operation describe",
        "--topic jobs.later --topic own --operation all",
        "--group * --operation all",
    ] {
        admin.run(&format!("acl add eve {rights}"), "").unwrap();
    }
    let eve = admin.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    eve.prints("group alter own --set ottla.share.ordering=key", "", "altered").await;
    eve.fails("topic alter secret --set ottla.delay.target=own", "allowed to read secret");
    eve.fails("topic alter secret --set ottla.delay.source=own", "to write to secret");
    eve.fails("produce jobs.later", "TOPIC_AUTHORIZATION_FAILED");
    admin.run("produce jobs.later", "due\n").unwrap();
    admin.prints("consume jobs --from beginning --read-committed", "", "due").await;
    eve.fails("group delete __ottla.delay.jobs.later --yes", "GROUP_AUTHORIZATION_FAILED");

    // A mirror reads the progress with the right to read the records.
    let export = "--all-topics --to-current --export --dry-run";
    eve.prints(&format!("group reset __ottla.delay.jobs.later {export}"), "", "jobs.later").await;
    eve.fails(&format!("group reset __ottla.delay.secret {export}"), "GROUP_AUTHORIZATION_FAILED");
}

/// Starts a secure node. Returns it with the shells of a super user and of `eve`, who gets `rights`.
pub async fn start_with_eve(rights: &[&str]) -> (Server, Shell, Shell) {
    let mut node = secure_node()
        .0
        .set("ottla.monitor.interval.ms", "200")
        .set("transaction.state.log.num.partitions", "1")
        .set("group.initial.rebalance.delay.ms", "0")
        .set("share.coordinator.state.topic.num.partitions", "1");
    node.start().await;

    let admin = admin(&node);
    admin.run("user create eve", "s3cret\n").unwrap();
    for rights in rights {
        admin.run(&format!("acl add eve {rights}"), "").unwrap();
    }
    let eve = admin.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    (node, admin, eve)
}

/// Waits until the diagnosis contains `text`, or until it does not.
async fn wait_for_diagnosis(shell: &Shell, text: &str, is_expected: bool) {
    let check = async || {
        let (Ok(output) | Err(output)) = shell.run("diagnose --json", "");
        (output.contains(text) == is_expected).then_some(())
    };
    eventually(&format!("`{text}` is in the diagnosis: {is_expected}"), check).await;
}

#[tokio::test]
async fn dead_letters_have_the_current_rights_of_the_user_who_named_their_topic() {
    let rights = ["--topic dlq.eve --group * --operation all", "--topic jobs --operation write"];
    let (_node, admin, eve) = start_with_eve(&rights).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    let reject = |value: &str| {
        admin.run("produce jobs", value).unwrap();
        run(&format!("{WORK} --reject"));
    };
    run("cluster upgrade --release-version 4.4");
    run("topic create jobs dlq.eve --partitions 1 -c errors.deadletterqueue.group.enable=true");
    run(
        "group alter workers -s share.auto.offset.reset=earliest -s errors.deadletterqueue.copy.record.enable=true",
    );
    let name_topic = "group alter workers --set errors.deadletterqueue.topic.name=dlq.eve";
    eve.prints(name_topic, "", "altered").await;

    // Only a user who may read the record can send a letter without a copy back.
    reject("private\n");
    eve.prints("queue dead-letters workers", "", "rejected").await;
    assert!(!run("consume dlq.eve").contains("private"));
    eve.fails("queue redrive workers", "not readable");
    assert!(run("queue redrive workers").contains("sent 1 record back"));
    assert_eq!(run(WORK), "private\n");

    wait_for_diagnosis(&admin, "dead_letters_without_copies", true).await;
    run("acl add eve --topic jobs --operation read");
    wait_for_diagnosis(&admin, "dead_letters_without_copies", false).await;
    reject("shared\n");
    eve.prints("consume dlq.eve", "", "shared").await;

    run("acl add eve --topic dlq.eve --operation write --deny");
    reject("waiting\n");
    wait_for_diagnosis(&admin, "may not write to dlq.eve", true).await;

    run("group alter workers --set ottla.flow.user=none");
    admin.prints("consume dlq.eve", "", "waiting").await;
    wait_for_diagnosis(&admin, "flow_without_user", true).await;
    run(name_topic);
    wait_for_diagnosis(&admin, "flow_without_user", false).await;
}

#[tokio::test]
async fn redrive_stops_at_foreign_letters_and_sends_no_forged_copy() {
    let (_node, admin, eve) =
        start_with_eve(&["--topic dlq.eve --topic jobs --group * --operation all"]).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    let forge = |topic: &str, value: &str| {
        let headers =
            ["group=workers", &format!("topic={topic}"), "partition=0", "offset=0"].join(" -H __dlq.errors.");
        admin.run(&format!("produce dlq.eve -H __dlq.errors.{headers}"), value).unwrap();
    };
    run("cluster upgrade --release-version 4.4");
    run("topic create jobs dlq.eve --partitions 1 -c errors.deadletterqueue.group.enable=true");
    run(
        "group alter workers -s share.auto.offset.reset=earliest -s errors.deadletterqueue.topic.name=dlq.eve",
    );
    admin.run("produce jobs", "real\n").unwrap();
    run(WORK);

    forge("hidden", "foreign\n");
    forge("jobs", "real\n");
    eve.prints("queue dead-letters workers", "", "real").await;
    eve.fails("queue redrive workers", "you have no right on its topic");
    assert!(run("queue dead-letters workers").contains("foreign"));
    eve.prints("queue redrive workers --skip", "", "sent 1 record back").await;

    forge("jobs", "forged\n");
    admin.fails("queue redrive workers", "--trust-copies");
    assert_eq!(run("consume jobs"), "real\nreal\n");
    assert!(run("queue redrive workers --trust-copies").contains("sent 1 record back"));
}

#[tokio::test]
async fn releases_have_the_quota_and_the_current_rights_of_the_user_who_linked_the_topics() {
    let (_node, admin, eve) = start_with_eve(&["--topic jobs --topic jobs.later --operation all"]).await;
    let run = |line: &str| admin.run(line, "").unwrap();
    let read = "consume jobs --read-committed";
    eve.prints("queue delay jobs", "", "created").await;

    // This sets the same target again, which keeps the user.
    run("queue delay jobs --max 1d");
    run("quota set --user eve --produce 1");
    // The header uses up the quota for longer than the test runs.
    admin.run(&format!("produce jobs.later -H padding={}", "x".repeat(1_000)), "first\n").unwrap();
    admin.prints(read, "", "first").await;
    admin.run("produce jobs.later", "second\n").unwrap();
    wait_for_diagnosis(&admin, "delay_throttled", true).await;
    assert_eq!(run(read), "first\n");
    run("quota set --user eve --client ottla-delay --produce 1MiB");
    admin.prints(read, "", "second").await;

    run("acl add eve --topic jobs.later --operation read --deny");
    wait_for_diagnosis(&admin, "may not read jobs.later", true).await;
    admin.run("produce jobs.later", "third\n").unwrap();
    run("topic alter jobs.later --set ottla.flow.user=none");
    admin.prints(read, "", "third").await;
}

/// Produces each record in a compressed batch of its own.
async fn produce_compressed(cluster: &Cluster, records: Vec<Record>) -> Result<(), ProduceError> {
    let builder = Producer::builder(cluster.admin.client()).compression(Compression::Zstd);
    let producer = builder.request_size_max(20 << 20).start();
    for record in records {
        producer.send(record).await?.await?;
    }
    Ok(())
}

fn with_too_many_headers(topic: &str) -> Record {
    Record { headers: vec![Header::new("", ""); HEADER_COUNT_MAX + 1], ..Record::new(topic) }
}

fn with_value_size(topic: &str, size: usize) -> Record {
    Record::new(topic).value(vec![b'x'; size])
}

#[tokio::test]
async fn record_beyond_the_bound_of_delay_topics_is_refused_with_that_bound() {
    let cluster = start().await;
    cluster.create("later", "-c ottla.delay.target=jobs -c max.message.bytes=30000000").await;
    let error = produce_compressed(&cluster, vec![with_value_size("later", 17 << 20)]).await.unwrap_err();
    assert!(error.to_string().contains("at most 16777216 bytes"), "{error}");
}

#[tokio::test]
async fn stricter_configs_neither_block_nor_repeat_the_copies_of_accepted_records() {
    let cluster = start().await;
    cluster.create("later", "--partitions 1 -c ottla.delay.target=jobs").await;
    let records = vec![with_value_size("later", 5_000), Record::new("later").value("due")];
    produce_compressed(&cluster, records).await.unwrap();
    cluster.run(
        "topic alter later --set ottla.value.schema.validation=id --set max.message.bytes=2000 \
         --set ottla.delay.default.ms=3600000",
    );

    // The large record returns to the delay topic, in the transaction that releases the other.
    cluster.create("jobs", "-c ottla.delay.source=later -c max.message.bytes=2000").await;
    cluster.shell.prints("consume jobs --from beginning --read-committed", "", "due").await;
    assert_eq!(cluster.run("consume jobs --from beginning"), "due\n");
}

#[tokio::test]
async fn transactional_id_of_a_release_exempts_no_unlinked_topic() {
    let cluster = start().await;
    cluster.create("orders", "-c ottla.value.schema.validation=id").await;

    let builder = Producer::builder(cluster.admin.client());
    let mut producer = builder.start_transactional("__ottla.delay.forged-0", TIMEOUT).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let delivery = transaction.send(Record::new("orders").value("junk")).await.unwrap();
    let error = delivery.await.unwrap_err();
    assert!(error.to_string().contains("INVALID_RECORD"), "{error}");
}

#[tokio::test]
async fn stranded_record_is_reported_until_it_is_deleted() {
    let cluster = start().await;
    cluster.create("jobs", "-c ottla.delay.source=later").await;
    cluster.create("later", "--partitions 1 -c max.decompressed.message.bytes=200000").await;
    let error = produce_compressed(&cluster, vec![with_value_size("later", 200_000)]).await.unwrap_err();
    assert!(error.to_string().contains("max.decompressed.message.bytes"), "{error}");

    let records = vec![with_too_many_headers("later"), Record::new("later").value("due")];
    produce_compressed(&cluster, records).await.unwrap();
    cluster.run("topic alter later --set ottla.delay.target=jobs --yes");
    cluster.shell.prints("consume jobs --from beginning --read-committed", "", "due").await;
    let finding = wait_for_finding(&cluster, "delay_stranded").await;
    assert!(finding["evidence"].to_string().contains("before the offset 1"), "{finding}");
    cluster.prints("consume later --from beginning --count 1 --json", "too_many");

    let error = produce_compressed(&cluster, vec![with_too_many_headers("later")]).await.unwrap_err();
    assert!(error.to_string().contains("65536 headers"), "{error}");

    cluster.run("topic delete-records later:0 --before-offset 1 --yes");
    cluster.wait_for("queue list", |list| column(&list["delay_topics"], "pending") == json!([0])).await;
    assert_eq!(cluster.run("consume jobs --from beginning --read-committed"), "due\n");
}

#[tokio::test]
async fn dead_letters_beyond_the_bounds_are_shown_as_such_and_stop_a_redrive() {
    let cluster = start().await;
    cluster.create("jobs", "--partitions 1 -c max.message.bytes=16000000").await;
    cluster.create("dlq.jobs", "--partitions 1 -c errors.deadletterqueue.group.enable=true").await;
    cluster.run("group alter workers -s errors.deadletterqueue.topic.name=dlq.jobs");

    // The first two do not fit into one page of the console, and the third is too large for it.
    let jobs = [5 << 20, 5 << 20, 9 << 20].map(|size| with_value_size("jobs", size));
    produce_compressed(&cluster, jobs.into()).await.unwrap();
    cluster.run("consume jobs --share-group workers --count 3 --from beginning --reject");
    cluster.wait_for("queue list", |list| column(&list["queues"], "dead") == json!([3])).await;
    produce_compressed(&cluster, vec![with_too_many_headers("dlq.jobs")]).await.unwrap();

    let http = cluster.nodes[0].http();
    let stopped = http.send("POST", "/api/v1/queues/redrive?id=workers&confirm=workers", Value::Null).await;
    assert!(stopped.body.contains("after 2 records: the record at offset 2 of jobs-0"), "{}", stopped.body);
    assert!(http.get("/queues/view?id=workers").await.body.contains("too large"));

    cluster.shell.fails("queue redrive workers", "after 1 records: the record at offset 3 of dlq.jobs-0");
    cluster.prints("queue dead-letters workers", "(too large)");
    cluster.prints("queue redrive workers --skip", "skipped 1 dead letter");
}

#[tokio::test]
async fn queue_keeps_its_retention_under_a_reconciler_whatever_its_names() {
    use ottla_protocol::messages::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};

    let cluster = Cluster::start([node()]).await;
    cluster.run("queue create jobs --yes");
    cluster.run("queue create mail --group senders");
    cluster.run("queue create sms --group texters --dead-letter-topic dlq.failed");

    for topic in ["jobs", "dlq.jobs", "mail", "sms", "dlq.failed"] {
        let resource =
            AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs: Vec::new() };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = cluster.admin.client().send_to_any(&request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");

        // A broker that knows this change knows the earlier one too.
        cluster.run(&format!("topic alter {topic} --set flush.ms=77777"));
        cluster.shell.prints(&format!("topic describe {topic}"), "", "77777").await;
        let resource = ottla_client::ConfigResource::Topic(topic.to_owned());
        let configs = cluster.admin.describe_configs(&resource).await.unwrap();
        let retention = configs.into_iter().find(|config| config.name == "retention.ms").unwrap();
        assert_eq!(retention.value.as_deref(), Some("-1"), "{topic}");
    }
}
