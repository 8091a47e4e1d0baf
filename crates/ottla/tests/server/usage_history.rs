//! The usage history across restarts, and the protection of its topic.

use std::time::Duration;

use ottla_client::{Client, Compression, Consumer, Producer, Record, StartOffset, TopicPartition};
use ottla_metadata::node_topics::USAGE_TOPIC;
use ottla_metadata::topic_name::USAGE;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::UsageQuery;
use ottla_reports::usage::{self, Usage, Verdict};
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::harness::{Server, eventually};

fn node_with_history() -> Server {
    node().set("ottla.usage.retention.days", "35").set("ottla.monitor.interval.ms", "200")
}

/// Waits until the history has gaps for exactly the brokers `expected`.
async fn with_gaps(server: &Server, expected: &[i32]) -> Usage {
    let cluster = ottla_reports::Cluster::new(server.client().await);
    let probe = async || {
        let usage = usage::collect(&cluster, UsageQuery::Topic("orders".to_owned())).await.ok()?;
        let gaps = usage.gaps(usage.counted_since_ms());
        let nodes: Vec<i32> = gaps.iter().map(|gap| gap.node.unwrap_or(-1)).collect();
        (nodes == expected).then_some(usage)
    };
    eventually(&format!("the brokers with gaps are {expected:?}"), probe).await
}

/// Waits until the topic has a record of the current run of the broker `node`, which is `server`.
async fn wait_until_run_is_saved(server: &Server, node: i32) {
    let client = server.client().await;
    let cluster = ottla_reports::Cluster::new(client.clone());
    let report = cluster.query(BrokerId(node), &UsageQuery::Topics).await.unwrap();
    let run = format!(r#""incarnation_id":"{}""#, report.own.timeline.runs.last().unwrap().incarnation_id);

    let mut consumer = Consumer::builder(&client).build();
    consumer.assign(TopicPartition::new(USAGE, 0), StartOffset::Earliest);
    let reading = async {
        loop {
            let records = consumer.poll(Duration::from_millis(100)).await.unwrap();
            let mut values = records.iter().filter_map(|record| record.value.as_deref());
            if values.any(|value| String::from_utf8_lossy(value).contains(&run)) {
                break;
            }
        }
    };
    // The first periodic save is later than this.
    tokio::time::timeout(Duration::from_secs(30), reading).await.expect("the run was not saved");
}

/// Starts a node that has the topic `orders` and a stored history without gaps.
async fn restarted_node() -> Cluster {
    let mut cluster = Cluster::start([node_with_history()]).await;
    cluster.create("orders", "--partitions 1").await;
    cluster.nodes[0].stop(Signal::TERM).await;
    cluster.nodes[0].start().await;
    with_gaps(&cluster.nodes[0], &[]).await;
    cluster
}

fn total_bytes(usage: &Usage) -> u64 {
    usage.rows.iter().map(|row| row.bytes_since(0).total).sum()
}

#[tokio::test]
async fn history_survives_clean_restarts_in_a_topic_that_clients_cannot_change() {
    let mut cluster = Cluster::start([node_with_history()]).await;
    cluster.create("orders", "--partitions 1").await;

    for _ in 0..2 {
        cluster.shell.run("produce orders", "a\n").unwrap();
        let before = with_gaps(&cluster.nodes[0], &[]).await;
        assert!(total_bytes(&before) > 0);

        cluster.nodes[0].stop(Signal::TERM).await;
        cluster.nodes[0].start().await;
        let after = with_gaps(&cluster.nodes[0], &[]).await;
        assert_eq!(total_bytes(&after), total_bytes(&before));
        assert_eq!(after.verdict("orders", after.counted_since_ms()), Verdict::Used);
    }

    cluster.run("topic create __ottla.other");
    assert!(!cluster.run("topic list").contains(USAGE));
    for (line, expected) in [
        ("produce __ottla.usage", "invalid"),
        ("topic alter __ottla.usage --set segment.ms=60000 --yes", "cannot be changed"),
    ] {
        let error = cluster.shell.run(line, "a\n").unwrap_err();
        assert!(error.to_lowercase().contains(expected), "{line}: {error}");
    }
}

#[tokio::test]
async fn stopped_broker_keeps_its_history_and_a_killed_one_leaves_a_gap() {
    let mut cluster = Cluster::start([node_with_history(), node_with_history(), node_with_history()]).await;
    cluster.create("orders", "--partitions 3").await;
    for partition in 0..3 {
        cluster.shell.run(&format!("produce orders --partition {partition}"), "a\n").unwrap();
    }
    let bytes = total_bytes(&with_gaps(&cluster.nodes[0], &[]).await);

    cluster.nodes[2].stop(Signal::TERM).await;
    assert_eq!(total_bytes(&with_gaps(&cluster.nodes[0], &[]).await), bytes);
    cluster.wait_for_partitions(USAGE, |partition| partition.replicas.len() == 3).await;

    cluster.nodes[2].start().await;
    cluster.wait_for_partitions(USAGE, |partition| partition.isr.len() == 3).await;
    assert_eq!(total_bytes(&with_gaps(&cluster.nodes[0], &[]).await), bytes);

    wait_until_run_is_saved(&cluster.nodes[2], 3).await;
    cluster.nodes[2].stop(Signal::KILL).await;
    cluster.wait_for_partitions(USAGE, |partition| partition.isr.len() == 2).await;

    // Until the lowest broker has read the records of the killed one, it knows that run only as a witness.
    let probe = async || {
        let usage = with_gaps(&cluster.nodes[0], &[3]).await;
        usage.gaps(0)[0].reason.starts_with("stopped without saving").then_some(())
    };
    eventually("the saved run is a gap", probe).await;
}

#[tokio::test]
async fn crash_at_the_start_of_a_run_leaves_a_gap() {
    let mut cluster = restarted_node().await;
    cluster.nodes[0].stop(Signal::TERM).await;

    cluster.nodes[0].start().await;
    cluster.nodes[0].stop(Signal::KILL).await;

    cluster.nodes[0].start().await;
    let probe = async || {
        let usage = with_gaps(&cluster.nodes[0], &[1]).await;
        (!usage.gaps(0)[0].reason.contains("has not loaded")).then_some(())
    };
    eventually("the loaded history has a gap", probe).await;
}

#[tokio::test]
async fn oversized_batch_restarts_the_history_once() {
    let mut cluster = restarted_node().await;
    let before = with_gaps(&cluster.nodes[0], &[]).await;

    let builder = Client::builder(cluster.nodes[0].address()).client_id(USAGE_TOPIC.client_id);
    let client = builder.connect().await.unwrap();
    let producer =
        Producer::builder(&client).compression(Compression::Zstd).request_size_max(20 << 20).start();
    let record = Record::new(USAGE).partition(0).key("k").value(vec![0; 17 << 20]);
    producer.send(record).await.unwrap().await.unwrap();

    let mut starts = Vec::new();
    for _ in 0..2 {
        cluster.nodes[0].stop(Signal::TERM).await;
        cluster.nodes[0].start().await;
        starts.push(with_gaps(&cluster.nodes[0], &[]).await.counted_since_ms());
    }
    assert!(starts[0] >= before.now_ms);
    assert_eq!(starts[0], starts[1]);
}

#[tokio::test]
async fn topics_that_a_config_names_or_that_have_no_leader_are_not_idle() {
    let mut cluster = Cluster::start([node_with_history(), node_with_history(), node_with_history()]).await;
    cluster.create("unused", "--replica-assignment 1").await;
    cluster.create("offline", "--replica-assignment 3").await;
    cluster.run("queue create jobs --delay --yes");
    cluster.nodes[2].stop(Signal::TERM).await;

    let notes = [
        "offline: a partition has no leader",
        "jobs: it is the target of a delay topic",
        "jobs.later: it is a delay topic",
        "dlq.jobs: it is the dead-letter topic of a group",
    ];

    // For a moment after its creation, a topic of the queue can count as used, and then has no note.
    let probe = async || {
        let output = cluster.run("topic list --idle 1s --names-only");
        let has_notes = notes.iter().all(|note| output.contains(note));
        (output.starts_with("unused\nnote: ") && has_notes).then_some(())
    };
    eventually("only one topic is idle, and the others have their notes", probe).await;
}
