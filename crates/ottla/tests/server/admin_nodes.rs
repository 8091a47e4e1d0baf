//! The commands that move leaders, replicas and votes between nodes.

use std::process::Stdio;

use ottla_protocol::types::BrokerId;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::command::Process;

#[tokio::test]
async fn node_is_replaced_by_following_the_error_messages() {
    let mut cluster = Cluster::start([node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 1:2:3,1:2:3,1:2:3").await;
    actual_leaders_are_balanced(&cluster).await;
    three_nodes_drain_one_only_with_fewer_replicas(&cluster).await;
    cluster.add(node()).await;
    voters_change(&cluster).await;
    unclean_election_needs_topic_and_loses_records(&mut cluster).await;

    cluster.run("cluster drain 3");
    cluster.nodes[2].stop(Signal::TERM).await;
    cluster.wait_for("cluster", |status| status["brokers"][2]["state"] == "fenced").await;
    cluster.shell.fails("cluster", "Broker 3 is fenced");
    cluster.shell.fails("broker alter 3 --log-level debug", "broker 3 is down");
    cluster.wait_for("cluster quorum", |quorum| quorum.to_string().contains("away")).await;
    cluster.shell.fails("cluster quorum", "ottla cluster remove");
    cluster.run("cluster quorum add-voter 4");
    cluster.shell.prints("cluster remove 3 --dry-run", "", "would be removed").await;
    cluster.prints("cluster remove 3", "node 3 is removed");
    cluster.shell.prints("cluster", "", "of 1,2,4").await;
}

/// Issue 28: `rebalance` looked only at the preferred leaders, and called any actual leaders even.
async fn actual_leaders_are_balanced(cluster: &Cluster) {
    // A new order of the replicas does not move the leadership.
    cluster.reassign("orders", 1, &[2, 3, 1]).await;
    cluster.reassign("orders", 2, &[3, 1, 2]).await;
    cluster
        .wait_for("cluster", |status| status["not_led_by_preferred"] == json!(["orders-1", "orders-2"]))
        .await;
    cluster.prints("cluster rebalance --dry-run", "would copy 0 replicas, delete 0, and move 2 leaderships");
    cluster.prints("cluster elect-leaders --dry-run", "would elect 2 leaders");
    assert_eq!(column(&cluster.json("cluster elect-leaders --topic orders:0,1"), "new_leader"), json!([2]));
    assert_eq!(column(&cluster.json("cluster")["brokers"], "leaders"), json!([2, 1, 0]));
    cluster.prints("cluster rebalance", "lead 1/1/1");
    cluster.prints("cluster rebalance", "nothing to do");
    cluster.prints("cluster elect-leaders", "nothing to do");
}

/// Issue 28: the README's `drain 3` and `remove 3` failed without a remedy.
async fn three_nodes_drain_one_only_with_fewer_replicas(cluster: &Cluster) {
    for line in ["cluster drain 3", "cluster remove 3"] {
        cluster.shell.fails(line, "`ottla serve --join 127.0.0.1:");
        cluster.shell.fails(line, "`ottla cluster drain 3 --replicas 2`");
    }
    cluster.create("strict", "--config min.insync.replicas=3").await;
    cluster
        .shell
        .fails("cluster drain 3 --replicas 2", "ottla topic alter strict --set min.insync.replicas=2");
    cluster.run("topic delete strict");
    cluster.shell.prints("cluster drain 3 --replicas 2 --dry-run", "", "delete 3").await;
    assert_eq!(cluster.json("broker list")[2]["state"], "up");
    cluster.prints("cluster drain 3 --replicas 2", "stop it, then `ottla cluster remove 3`");
    cluster
        .wait_for_partitions("orders", |it| it.replicas.len() == 2 && !it.replicas.contains(&BrokerId(3)))
        .await;
    cluster.shell.fails("cluster rebalance --replicas 3", "`ottla cluster uncordon 3`");
    cluster.run("cluster uncordon 3 --dry-run");
    assert_eq!(cluster.json("broker list")[2]["state"], "cordoned");
    cluster.run("cluster uncordon 3");
    cluster.prints("cluster rebalance --replicas 3", "have 3/3/3 replicas and lead 1/1/1");
}

async fn voters_change(cluster: &Cluster) {
    let has_observer = |quorum: &Value| column(&quorum["observers"], "state") == json!(["up"]);
    cluster.wait_for("cluster quorum", has_observer).await;
    cluster.shell.prints("cluster quorum add-voter 4 --dry-run", "", "would become a voter").await;
    assert_eq!(column(&cluster.json("cluster quorum")["observers"], "id"), json!([4]));
    cluster.prints("cluster quorum add-voter 4", "the quorum of 1,2,3,4");
    cluster.shell.fails("cluster quorum add-voter 9", "ottla serve --join");
    cluster.shell.prints("cluster quorum remove-voter 4", "", "the quorum of 1,2,3 ").await;
    cluster.shell.fails("cluster quorum remove-voter 2", "would become a voter again");
    cluster.shell.prints("cluster quorum", "", "high watermark").await;
}

async fn unclean_election_needs_topic_and_loses_records(cluster: &mut Cluster) {
    cluster.create("fragile", "--replica-assignment 4:3").await;
    cluster.nodes[2].stop(Signal::TERM).await;
    cluster.wait_for_partitions("fragile", |partition| partition.isr == [BrokerId(4)]).await;
    cluster.shell.fails("cluster elect-leaders", "Start broker 3");
    cluster.shell.run("produce fragile", "lost\n").unwrap();
    cluster.nodes[3].stop(Signal::TERM).await;
    cluster.nodes[2].start().await;
    cluster.shell.prints("cluster elect-leaders --unclean --dry-run", "", "would elect 1 leader").await;
    let candidates = "candidates for fragile-0: broker 4 (offline), broker 3 (0";
    cluster.shell.prints("cluster elect-leaders --unclean --dry-run", "", candidates).await;
    cluster
        .shell
        .fails("cluster elect-leaders --unclean", "`ottla cluster elect-leaders --unclean --topic fragile`");
    assert_eq!(cluster.json("cluster")["offline"], json!(["fragile-0"]));
    cluster.prints("cluster elect-leaders --unclean --topic fragile", "loses every record");
    cluster.wait_for("topic describe fragile", |it| it[0]["partitions"][0]["latest_offset"] == 0).await;
    cluster.nodes[3].start().await;
    cluster.shell.prints("cluster", "", "under-replicated: 0").await;
}

#[tokio::test]
async fn unclean_election_prefers_stale_replica_to_emptied_one() {
    let mut cluster = Cluster::start([node()]).await;
    for id in ["2", "3"] {
        let mut observer = node().set("controller.quorum.auto.join.enable", "false").set("node.id", id);
        observer.arguments.extend(["--join".into(), cluster.nodes[0].address()]);
        observer.start().await;
        cluster.nodes.push(observer);
    }
    cluster.create("orders", "--replica-assignment 3:2 --config min.insync.replicas=1").await;
    cluster.shell.run("produce orders", "kept\n").unwrap();
    cluster.nodes[1].stop(Signal::TERM).await;
    cluster.wait_for_partitions("orders", |partition| partition.isr == [BrokerId(3)]).await;
    cluster.nodes[2].stop(Signal::TERM).await;
    std::fs::remove_dir_all(cluster.nodes[2].path("data")).unwrap();
    cluster.nodes[2].start().await;
    cluster.nodes[1].start().await;
    let election = "cluster elect-leaders --unclean --topic orders";
    cluster.shell.prints(&format!("{election} --dry-run"), "", "), broker 3 (0").await;
    assert_eq!(cluster.json(election)[0]["new_leader"], 2);
    cluster.shell.prints("consume orders", "", "kept").await;
}

#[tokio::test]
async fn signal_ends_a_drain_that_waits_after_its_first_plan() {
    let (cluster, mut drain) = drain_with_a_second_round().await;
    cluster.reassign("late", 0, &[1]).await;
    cluster.run("topic delete first");
    drain.wait_for_stderr("already in progress").await;

    drain.signal(Signal::TERM);
    assert_eq!(drain.exit_code().await, Some(1));
    assert!(drain.stderr().contains("run it again to resume"));
}

#[tokio::test]
async fn signal_during_the_last_move_of_a_plan_ends_a_drain() {
    let (cluster, mut drain) = drain_with_a_second_round().await;
    drain.signal(Signal::INT);
    drain.wait_for_stderr("Ctrl-C cancels them").await;
    cluster.run("topic delete first");

    assert_eq!(drain.exit_code().await, Some(1));
    cluster.prints("cluster reassignments", "no reassignments");
}

/// Starts a drain of broker 2, whose first plan lasts until the topic `first` is deleted. The broker also has
/// the topic `late`, which is not in that plan.
async fn drain_with_a_second_round() -> (Cluster, Process) {
    let cluster = Cluster::start([node(), node()]).await;

    // Each broker gets its own rates, because a drain removes cluster-wide ones as those of an earlier run.
    let rates = "--set leader.replication.throttled.rate=1 --set follower.replication.throttled.rate=1";
    for id in [1, 2] {
        cluster.run(&format!("broker alter {id} {rates}"));
    }

    create_throttled_topic(&cluster, "first").await;
    let drain = cluster.shell.spawn("cluster drain 2", Stdio::null());
    cluster.shell.prints("cluster reassignments", "", "first").await;

    cluster.run("cluster uncordon 2");
    cluster.wait_for("cluster", |status| status["brokers"][1]["state"] == "up").await;
    create_throttled_topic(&cluster, "late").await;
    (cluster, drain)
}

/// Creates a topic on broker 2 that is too large to be moved under a throttle.
async fn create_throttled_topic(cluster: &Cluster, topic: &str) {
    let throttles =
        "--config leader.replication.throttled.replicas=* --config follower.replication.throttled.replicas=*";
    cluster.create(topic, &format!("--replica-assignment 2 {throttles}")).await;
    cluster.shell.run(&format!("produce {topic}"), &format!("{}\n", "x".repeat(500_000)).repeat(8)).unwrap();
}
