//! The sizes and lags of `topic list` and `group list`, and configs with units.

use serde_json::{Value, json};

use crate::command_line::node_with_orders;
use crate::harness::Server;
use crate::secure_mode::{admin, secure_node};

/// Returns the lines of `output`, with one space between their cells.
pub fn rows(output: &str) -> Vec<String> {
    output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[tokio::test]
async fn lists_have_sizes_and_lags_and_are_filtered_and_sorted() {
    let (node, shell) = node_with_orders(Server::new(2)).await;
    let run = |line: &str| shell.run(line, "").unwrap();
    run("topic create audit shop.views --partitions 2");
    for partition in 0..2 {
        shell.run(&format!("produce shop.views -p {partition}"), &"x".repeat(100 << 10)).unwrap();
    }
    let topics = rows(&run("topic list --sort size"));
    assert_eq!([&topics[1], &topics[3]], ["shop.views 2 1 200 KiB", "audit 2 1 0 B"]);
    assert_eq!(run("topic list -q --sort partitions"), "audit\nshop.views\norders\n");
    let listed: Value = serde_json::from_str(&run("topic list ^ord --json")).unwrap();
    let size = std::fs::metadata(node.path("data/orders-0/00000000000000000000.log")).unwrap().len();
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["size_bytes"]), (1, &json!(size)));
    shell.fails("topic list (", "unclosed group");
    shell.fails("topic list -q --json", "cannot be used with");

    run("group reset billing --topic orders --to-offset 1");
    run("group reset reports --topic orders --topic shop.views --to-earliest");
    run("consume orders --share-group workers --from beginning --count 3");
    let lags = |line| {
        let cells =
            |row: &String| format!("{} {}", row.split(' ').next().unwrap(), row.rsplit(' ').next().unwrap());
        rows(&run(line)).iter().skip(1).map(cells).collect::<Vec<_>>()
    };
    assert_eq!(lags("group list --sort lag"), ["reports 5", "billing 2", "workers 0"]);
    assert_eq!(run("group list ill -q"), "billing\n");
}

#[tokio::test]
async fn user_that_may_not_describe_the_cluster_gets_topics_without_sizes() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    admin.run("topic create orders", "").unwrap();
    admin.run("user create alice", "secret\n").unwrap();
    admin.run("acl add alice --producer --topic orders", "").unwrap();
    let alice = admin.with("OTTLA_SASL_USER", "alice").with("OTTLA_SASL_PASSWORD", "secret");
    alice.prints("topic list --json", "", r#""size_bytes":null"#).await;
    let output = rows(&alice.run("topic list", "").unwrap());
    assert_eq!(output[1], "orders 1 1 ?");
    assert!(output[2].contains("CLUSTER_AUTHORIZATION_FAILED"), "{output:?}");
}

#[tokio::test]
async fn configs_with_units_are_stored_as_plain_numbers() {
    let (_node, shell) = node_with_orders(Server::new(2).set("log.retention.hours", "2d")).await;
    shell.prints("broker describe --config log.retention.hours", "", "48 (2 d)").await;
    for (change, describe, shown) in [
        ("topic create t -c retention.ms=7d", "topic describe t", "retention.ms = 604800000 (7 d)"),
        ("topic alter t -s segment.bytes=10MB", "topic describe t --json", r#""value":"10000000""#),
        ("broker alter --all -s message.max.bytes=8MiB", "broker describe --all", "8388608 (8 MiB)"),
        ("group alter g -s share.record.lock.duration.ms=1m", "group describe g", "60000 (1 min)"),
    ] {
        shell.run(change, "").unwrap();
        shell.prints(describe, "", shown).await;
    }
    shell.fails("topic alter t --set retention.ms=10MB", "retention.ms: `10MB` is not a duration");
    shell.fails("serve --set log.segment.bytes=1h", "log.segment.bytes: `1h` is not a size");
    shell.fails("produce t --batch-size 1M", "use 1MiB or 1MB");
    shell.fails("-b localhost health", "--url node-1:9404");
}
