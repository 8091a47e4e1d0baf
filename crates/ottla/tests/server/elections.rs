//! The election by comparison, with real processes (docs/design/durability.md#election-by-comparison).

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::backups::remedy;

const RECORDS: &str = "early\nlate\n";

/// Returns a cluster in which the brokers 4 and 5 have crashed with the only current replicas of `orders`.
/// Without syncs, the leader 4 has lost its last record.
async fn after_outage(durability: &str) -> Cluster {
    let mut cluster = Cluster::start([node(), node(), node(), node(), node()]).await;
    cluster.create("orders", &format!("--replica-assignment 4:3:5 -c ack.durability={durability}")).await;
    cluster.shell.run("produce orders", "early\n").unwrap();

    cluster.nodes[2].stop(Signal::TERM).await;
    cluster.wait_for_partitions("orders", |partition| partition.isr.len() == 2).await;
    let segment = cluster.nodes[3].path("data/orders-0/00000000000000000000.log");
    let early = fs::read(&segment).unwrap();
    cluster.shell.run("produce orders", "late\n").unwrap();

    for index in [4, 3] {
        cluster.nodes[index].stop(Signal::KILL).await;
        cluster.wait_for_partitions("orders", |partition| partition.isr.len() == index - 3).await;
    }
    if durability == "replicated" {
        fs::write(segment, early).unwrap();
    }

    cluster.nodes[2].start().await;
    cluster
}

async fn assert_all_records(cluster: &Cluster, isr_size: usize) {
    cluster.wait_for_partitions("orders", |partition| partition.isr.len() == isr_size).await;
    assert_eq!(cluster.run("consume orders --from beginning"), RECORDS);
}

#[tokio::test]
async fn last_leader_that_has_lost_records_waits_for_the_longer_log() {
    let mut cluster = after_outage("replicated").await;
    cluster.nodes[3].start().await;
    remedy(&cluster, "election_waiting").await;
    assert!(cluster.json("diagnose").to_string().contains("broker 4 ends at offset 1 in leader epoch 0"));

    cluster.nodes[4].start().await;
    assert_all_records(&cluster, 3).await;
}

#[tokio::test]
async fn remedy_elects_the_best_log_without_the_missing_broker() {
    let mut cluster = after_outage("replicated").await;
    cluster.nodes[4].start().await;

    let remedy = remedy(&cluster, "election_waiting").await;
    let command = remedy.split('`').find_map(|part| part.strip_prefix("ottla ")).unwrap();

    // Broker 3 is the first online replica, but lacks a record.
    assert_eq!(cluster.json(&format!("{command} --dry-run"))[0]["new_leader"], 5);
    let preview = "broker 5 ends at offset 2 in leader epoch 0\n  broker 3 ends at offset 1 in leader epoch 0\n  \
                   can be lost: any records from offset 2 on; brokers that may have them: 4";
    cluster.shell.prints(&format!("{command} --dry-run"), "", preview).await;
    cluster.run(&format!("{command} --yes"));
    assert_all_records(&cluster, 2).await;
}

#[tokio::test]
async fn synced_candidate_leads_without_the_last_leader() {
    let mut cluster = after_outage("auto").await;
    cluster.nodes[4].start().await;

    // The election waits for a few seconds, but for no operator.
    let is_over = |diagnosis: &serde_json::Value| {
        let text = diagnosis.to_string();
        assert!(!text.contains("election_waiting"), "{text}");
        !text.contains("no leader in 1 partition of topic orders")
    };
    cluster.wait_for("diagnose", is_over).await;
    assert_all_records(&cluster, 2).await;
}

#[tokio::test]
async fn remedy_elects_the_longest_stale_log_and_the_loss_is_reported_after_a_restart() {
    let mut cluster = Cluster::start([node(), node(), node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 3:4:5 -c min.insync.replicas=1").await;
    for (index, record) in [(2, "early\n"), (3, "late\n"), (4, "lost\n")] {
        cluster.shell.run("produce orders", record).unwrap();
        cluster.nodes[index].stop(Signal::KILL).await;
        cluster.wait_for_partitions("orders", |partition| partition.isr.len() == 4 - index).await;
    }
    cluster.nodes[2].start().await;
    cluster.nodes[3].start().await;

    let remedy = remedy(&cluster, "election_waiting").await;
    let command = remedy.split('`').find_map(|part| part.strip_prefix("ottla ")).unwrap();
    let preview = "can be lost: any records from offset 2 on; brokers that may have them: 5";
    cluster.shell.prints(&format!("{command} --dry-run"), "", preview).await;
    cluster.run(&format!("{command} --yes"));
    cluster.nodes[4].start().await;
    assert_all_records(&cluster, 3).await;

    cluster.nodes[4].stop(Signal::TERM).await;
    cluster.nodes[4].start().await;
    let diagnosis = cluster.json("diagnose").to_string();
    assert!(diagnosis.contains("has records that the leader lacked"), "{diagnosis}");
}

/// Returns the files below `directory`, with their contents.
fn files(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match fs::read(&path) {
        Ok(content) => vec![(path, content)],
        Err(_) => files(&path),
    };
    paths.flat_map(read).collect()
}

#[tokio::test]
async fn rolled_back_disk_does_not_truncate_a_replica_that_has_left_the_isr() {
    let mut cluster = Cluster::start([node(), node(), node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 3:4:5").await;
    cluster.shell.run("produce orders", "early\n").unwrap();

    let disk = cluster.nodes[3].path("data");
    cluster.nodes[3].signal(Signal::STOP);
    let snapshot = files(&disk);
    cluster.nodes[3].signal(Signal::CONT);
    cluster.shell.run("produce orders", "late\n").unwrap();

    for (index, signal, isr_size) in [(2, Signal::TERM, 2), (3, Signal::KILL, 1), (4, Signal::KILL, 0)] {
        cluster.nodes[index].stop(signal).await;
        cluster.wait_for_partitions("orders", |partition| partition.isr.len() == isr_size).await;
    }

    // The lock file stays untouched, or the broker would know that it starts on a copy.
    for (path, _) in files(&disk).into_iter().filter(|file| !snapshot.contains(file)) {
        fs::remove_file(path).unwrap();
    }
    for (path, content) in snapshot.into_iter().filter(|(path, _)| !path.exists()) {
        fs::write(path, content).unwrap();
    }
    cluster.nodes[2].start().await;
    cluster.nodes[3].start().await;

    let remedy = remedy(&cluster, "election_waiting").await;
    assert!(cluster.json("diagnose").to_string().contains("broker 3 ends at offset 2 in leader epoch 0"));
    let command = remedy.split('`').find_map(|part| part.strip_prefix("ottla ")).unwrap();
    cluster.run(&format!("{command} --yes"));
    assert_all_records(&cluster, 2).await;
}
