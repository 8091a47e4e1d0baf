//! Ephemeral brokers in one process.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use ottla_client::{Client, Offset, Producer, Record};
use ottla_config::Options;
use ottla_protocol::types::BrokerId;
use ottla_server::EmbeddedBroker;

fn threads_and_descriptors() -> [usize; 2] {
    ["/proc/self/task", "/proc/self/fd"].map(|dir| fs::read_dir(dir).unwrap().count())
}

/// Produces the first record of `orders`, and returns the broker's data directory.
async fn produce(broker: &EmbeddedBroker) -> PathBuf {
    let client = Client::connect(&broker.address().to_string()).await.unwrap();
    let producer = Producer::builder(&client).start();
    let delivered = producer.send(Record::new("orders").value("first")).await.unwrap().await.unwrap();
    assert_eq!(delivered.offset, Some(Offset::ZERO));
    producer.close().await;
    let log_dirs = client.admin().describe_log_dirs(BrokerId(1)).await.unwrap();
    client.close().await;
    PathBuf::from(&log_dirs[0].path)
}

#[tokio::test]
async fn ephemeral_brokers_are_independent_and_leak_nothing() {
    // It counts the threads and descriptors of the process, so no other test may run in it.
    if !std::env::args().any(|argument| argument == "--exact") {
        let name = "ephemeral::ephemeral_brokers_are_independent_and_leak_nothing";
        let output = Command::new(std::env::current_exe().unwrap()).args(["--exact", name]).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        return assert!(report.contains(" 1 passed; 0 failed"), "{report}");
    }
    let before = threads_and_descriptors();
    let set = vec!["ottla.shard.count=3".into()];
    let sharded = Options { ephemeral: true, topics: vec!["orders:1".into()], set, ..Options::default() };
    let brokers = [
        EmbeddedBroker::ephemeral(&["orders:1"]).unwrap(),
        EmbeddedBroker::ephemeral(&["orders:1", "audit:2"]).unwrap(),
        EmbeddedBroker::start(sharded).unwrap(),
    ];
    let mut dirs = Vec::new();
    for broker in &brokers {
        dirs.push(produce(broker).await);
    }
    assert!(dirs.iter().all(|dir| dir.join("orders-0").exists()));
    assert!(EmbeddedBroker::ephemeral(&["orders:0"]).is_err());
    drop(brokers);
    assert!(dirs.iter().all(|dir| !dir.parent().unwrap().exists()));

    // An idle thread of a pool would end by itself after a minute.
    let deadline = Instant::now() + Duration::from_secs(30);
    while threads_and_descriptors() != before {
        assert!(Instant::now() < deadline, "{:?} remain of {before:?}", threads_and_descriptors());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
