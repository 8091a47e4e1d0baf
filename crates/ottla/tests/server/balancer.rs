//! The balancer on real nodes, and the commands that make exceptions from it.

use serde_json::{Value, json};

use crate::admin::{Cluster, column};
use crate::harness::Server;

fn node() -> Server {
    Server::new(1).set("ottla.balancer.interval.ms", "200")
}

async fn wait_for_leaders(cluster: &Cluster, expected: Value) {
    cluster.wait_for("cluster", |status| column(&status["brokers"], "leaders") == expected).await;
}

#[tokio::test]
async fn joining_nodes_get_their_share_except_for_what_an_operator_has_placed() {
    let mut cluster = Cluster::start([node()]).await;
    cluster.create("a", "--partitions 6").await;
    cluster.add(node()).await;
    cluster.add(node()).await;
    wait_for_leaders(&cluster, json!([2, 2, 2])).await;
    cluster.shell.prints("cluster", "", "balancer: nothing to move").await;

    cluster.shell.fails("cluster move a --to 1", "moves one partition");
    cluster.shell.fails("cluster move a:0 --to 1,2", "has 1 replica");
    for partition in 0..6 {
        cluster.prints(&format!("cluster move a:{partition} --to 1"), "until you run `ottla cluster release");
    }
    cluster.prints("cluster rebalance", "6 pinned partitions left out");
    wait_for_leaders(&cluster, json!([6, 0, 0])).await;
    cluster.prints("cluster release a", "may move again: 6");
    wait_for_leaders(&cluster, json!([2, 2, 2])).await;

    cluster.run("topic alter a --replication-factor 3");
    cluster.prints("cluster maintenance 3", "broker 3 is in maintenance");
    assert_eq!(cluster.json("cluster")["brokers"][2]["leaders"], 0);
    cluster.shell.prints("cluster", "", "waiting, because broker 3 is in maintenance").await;
    cluster.prints("cluster maintenance 3 --slow", "broker 3 is in no ISR");
    cluster.prints("cluster maintenance 3 --end", "has left maintenance");
    wait_for_leaders(&cluster, json!([2, 2, 2])).await;
}
