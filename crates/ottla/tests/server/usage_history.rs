//! The usage history across restarts, and the protection of its topic.

use ottla_metadata::topic_name::USAGE;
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
        let usage = usage::collect(&cluster, Some("orders")).await.ok()?;
        let gaps = usage.gaps(usage.counted_since_ms());
        let nodes: Vec<i32> = gaps.iter().map(|gap| gap.node.unwrap_or(-1)).collect();
        (nodes == expected).then_some(usage)
    };
    eventually(&format!("the brokers with gaps are {expected:?}"), probe).await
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

    cluster.nodes[2].stop(Signal::KILL).await;
    cluster.wait_for_partitions(USAGE, |partition| partition.isr.len() == 2).await;
    let usage = with_gaps(&cluster.nodes[0], &[3]).await;
    assert!(usage.gaps(0)[0].reason.starts_with("has no history of its run"), "{:?}", usage.gaps(0));
}
