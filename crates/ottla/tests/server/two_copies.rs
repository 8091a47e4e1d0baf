//! The default of two copies, on nodes without a configuration (docs/design/durability.md#two-synced-copies).

use rustix::process::Signal;
use serde_json::json;

use crate::admin::{Cluster, node};

#[tokio::test]
async fn default_minimum_isr_follows_the_replicas_and_survives_the_loss_of_the_last_one() {
    let mut cluster = Cluster::start([node(), node(), node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 4:5:3").await;
    cluster.create("pair", "--replica-assignment 4:5").await;
    let minimums = cluster.admin.describe_topic_config(&["orders", "pair"], "min.insync.replicas").await;
    assert_eq!(json!(minimums.unwrap()), json!({ "orders": "2", "pair": "1" }));

    cluster.nodes[2].stop(Signal::TERM).await;
    cluster.wait_for_partitions("orders", |partition| partition.isr.len() == 2).await;
    cluster.shell.run("produce orders", "on two disks\n").unwrap();

    cluster.nodes[4].stop(Signal::TERM).await;
    cluster.wait_for_partitions("orders", |partition| partition.isr.len() == 1).await;
    cluster.shell.run("produce pair", "on one disk\n").unwrap();
    let refused = cluster.shell.run("produce orders --timeout 2", "on one disk\n").unwrap_err();
    assert!(refused.contains("min.insync.replicas"), "{refused}");

    // The second copy is in the ELR, so it leads without the last member of the ISR.
    cluster.nodes[3].stop(Signal::KILL).await;
    cluster.nodes[4].start().await;
    cluster.nodes[2].start().await;
    cluster.wait_for_partitions("orders", |partition| partition.isr.len() == 2).await;
    assert_eq!(cluster.run("consume orders --from beginning"), "on two disks\n");
}
