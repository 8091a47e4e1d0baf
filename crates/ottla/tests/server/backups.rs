//! Nodes that were restored, cloned, replaced or misconfigured. `tiered::backups` has those with a bucket,
//! and the compat suite `guide` runs the procedures of docs/guide/backups.md.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::harness::{Server, copy_dir, eventually};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// Returns a node with Kafka's configuration, whose only voter is node 1 at `controller_port`, or the node
/// itself.
fn configured(id: i32, roles: &str, controller_port: Option<u16>) -> Server {
    let mut node = node();
    let port = node.port;
    let own = node.port + 1;
    let listener = |role| match role {
        "broker" => format!("PLAINTEXT://127.0.0.1:{port}"),
        _ => format!("CONTROLLER://127.0.0.1:{own}"),
    };
    let listeners = roles.split(',').map(listener).collect::<Vec<_>>().join(",");
    node.arguments.splice(2..4, ["--cluster-id".into(), CLUSTER_ID.into()]);
    node.set("process.roles", roles)
        .set("node.id", &id.to_string())
        .set("listeners", &listeners)
        .set("controller.listener.names", "CONTROLLER")
        .set("controller.quorum.voters", &format!("1@127.0.0.1:{}", controller_port.unwrap_or(own)))
}

/// Starts `node`, and writes one record to each of the two partitions of the topic `orders`.
async fn with_orders(node: Server) -> Cluster {
    let cluster = Cluster::start([node]).await;
    cluster.create("orders", "--partitions 2").await;
    for partition in 0..2 {
        cluster.shell.run(&format!("produce orders --partition {partition}"), "first\n").unwrap();
    }
    cluster
}

/// Waits until the diagnosis has a finding of this kind, and returns its remedy.
pub async fn remedy(cluster: &Cluster, kind: &str) -> String {
    let find = |json: &serde_json::Value| {
        Some(json["findings"].as_array()?.iter().find(|it| it["kind"] == kind)?["remedy"].to_string())
    };
    find(&cluster.wait_for("diagnose", |json| find(json).is_some()).await).unwrap()
}

#[tokio::test]
async fn only_voter_neither_gains_two_voters_nor_starts_without_its_metadata() {
    let mut cluster = with_orders(configured(1, "broker,controller", None)).await;
    let node = &mut cluster.nodes[0];
    node.stop(Signal::KILL).await;
    let voters = node.arguments.pop().unwrap();
    node.arguments.push(format!("{voters},2@127.0.0.1:1,3@127.0.0.1:2"));
    node.fails_to_start("has run with the voters [1]").await;
    *node.arguments.last_mut().unwrap() = voters;

    let segment = node.path("data/__cluster_metadata-0/00000000000000000000.log");
    let aside = node.path("aside");
    fs::rename(&segment, &aside).unwrap();
    node.fails_to_start("its files were deleted or replaced").await;
    fs::rename(&aside, &segment).unwrap();
    node.start().await;
    cluster.prints("consume orders --from beginning --count 2", "first\nfirst\n");
}

#[tokio::test]
async fn combined_node_runs_as_a_controller_and_keeps_its_replicas() {
    let mut cluster = with_orders(configured(1, "broker,controller", None)).await;
    let node = &mut cluster.nodes[0];
    node.stop(Signal::KILL).await;

    let combined = node.arguments.clone();
    let listeners = format!("listeners=CONTROLLER://127.0.0.1:{}", node.port + 1);
    node.arguments.extend(["--set".into(), "process.roles=controller".into(), "--set".into(), listeners]);
    node.start().await;
    assert!(node.stop(Signal::TERM).await.success(), "{}", node.output());

    node.arguments = combined;
    node.start().await;
    cluster.prints("consume orders --from beginning --count 2", "first\nfirst\n");
}

#[tokio::test]
async fn clone_of_a_running_node_does_not_start() {
    let original = configured(1, "broker,controller", None);
    let mut voter = configured(1, "broker,controller", Some(original.port + 1));
    let with_voters = with_orders(original).await;
    copy_dir(&with_voters.nodes[0].path("data"), &voter.path("data"));
    voter.fails_to_start("node 1 is already running at").await;

    let single = with_orders(node()).await;
    let mut joining = node();
    copy_dir(&single.nodes[0].path("data"), &joining.path("data"));
    joining.arguments.extend(["--join".into(), single.nodes[0].address()]);
    joining.fails_to_start("the directory is a copy").await;
}

#[tokio::test]
async fn second_process_is_a_finding_and_replaced_process_stops() {
    let timed = |node: Server| {
        node.set("broker.session.timeout.ms", "3000").set("broker.heartbeat.interval.ms", "300")
    };
    let mut controller = timed(configured(1, "controller", None));
    let [old, mut new] = [(); 2].map(|()| timed(configured(2, "broker", Some(controller.port + 1))));
    controller.start().await;
    let mut cluster = with_orders(old).await;
    new.spawn();
    remedy(&cluster, "duplicate_node_id").await;
    let old = &mut cluster.nodes[0];
    old.signal(Signal::STOP);
    new.wait_until_ready().await;
    // The old process cannot learn of its successor yet.
    controller.signal(Signal::STOP);
    old.signal(Signal::CONT);
    cluster.shell.fails("produce orders --timeout 2", "NOT_LEADER_OR_FOLLOWER");
    controller.signal(Signal::CONT);
    assert!(!old.wait_for_exit().await.success());
    assert!(old.output().contains("another process has registered as node 2") && new.is_running());
}

#[tokio::test]
async fn partition_of_an_unmounted_disk_stays_offline_until_it_is_given_up() {
    let mut node = node();
    let second = node.path("second");
    let disk = node.path("disk");
    let dirs = format!("log.dirs={},{}", node.path("data").display(), second.display());
    node.arguments.splice(0..2, ["--set".into(), dirs]);
    let mut cluster = with_orders(node).await;
    let partition = (0..2).find(|index| second.join(format!("orders-{index}")).exists()).unwrap();
    cluster.nodes[0].stop(Signal::TERM).await;
    fs::rename(&second, &disk).unwrap();
    fs::create_dir(&second).unwrap();
    cluster.nodes[0].start().await;
    let remedy = remedy(&cluster, "missing_log_dir").await;
    assert!(!second.join("meta.properties").exists());

    cluster.run(remedy.split('`').find_map(|part| part.strip_prefix("ottla ")).unwrap());
    cluster.nodes[0].stop(Signal::TERM).await;
    cluster.nodes[0].start().await;
    cluster.shell.prints(&format!("produce orders --partition {partition}"), "second\n", "").await;
    cluster.prints(&format!("consume orders --partition {partition} --from beginning --count 1"), "second");
    eventually("the disk is formatted", async || second.join("meta.properties").exists().then_some(())).await;
    cluster.wait_for("diagnose", |json| !json.to_string().contains("missing_log_dir")).await;
}

#[tokio::test]
async fn broker_does_not_follow_an_emptied_controller_with_a_longer_log_in_the_same_epoch() {
    let mut controller = configured(1, "controller", None);
    let [first, second] = [2, 3].map(|id| configured(id, "broker", Some(controller.port + 1)));
    controller.start().await;
    let mut original = with_orders(first).await;
    original.nodes[0].stop(Signal::KILL).await;
    controller.stop(Signal::KILL).await;
    fs::remove_dir_all(controller.path("data")).unwrap();
    controller.start().await;
    Cluster::start([second]).await.create("other", "--partitions 100").await;
    original.nodes[0].fails_to_start("lacks committed metadata").await;
    assert!(original.nodes[0].path("data/orders-0").exists());
}

#[tokio::test]
async fn last_in_sync_replica_returns_with_its_disk() {
    let mut controller = configured(1, "controller", None);
    let [mut leader, mut follower] = [2, 3].map(|id| configured(id, "broker", Some(controller.port + 1)));
    let first = leader.path("data");
    let second = leader.path("second");
    let log_dirs = |dirs: &[&PathBuf]| {
        let paths: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
        ["--set".into(), format!("log.dirs={}", paths.join(","))]
    };
    leader.arguments.splice(0..2, log_dirs(&[&first, &second]));
    controller.start().await;
    follower.start().await;
    let mut cluster = Cluster::start([leader]).await;
    cluster.create("orders", "--partitions 2 --replication-factor 2").await;
    follower.stop(Signal::TERM).await;
    (0..2).for_each(|index| {
        _ = cluster.shell.run(&format!("produce orders --partition {index}"), "only\n").unwrap()
    });
    for dirs in [&[&first][..], &[&first, &second]] {
        cluster.nodes[0].stop(Signal::TERM).await;
        cluster.nodes[0].arguments.splice(0..2, log_dirs(dirs));
        cluster.nodes[0].start().await;
        if dirs.len() == 1 {
            remedy(&cluster, "missing_log_dir").await;
        }
    }
    cluster.shell.prints("consume orders --from beginning", "", "only\nonly\n").await;
}

/// Allocates a producer id.
async fn new_producer_id(node: &Server) -> i64 {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let response = node.client().await.send_to_any(&request).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.producer_id
}

#[tokio::test]
async fn node_on_a_copy_reuses_no_producer_id_however_often_it_is_restored() {
    for copy_option in ["-a", "-r"] {
        let mut cluster = with_orders(node()).await;
        let node = &mut cluster.nodes[0];
        let [data, backup] = ["data", "backup"].map(|name| node.path(name));
        node.stop(Signal::TERM).await;
        copy_dir(&data, &backup);

        node.start().await;
        let mut ids = vec![new_producer_id(node).await];
        assert!(ids[0] < 100_000, "a restart skips nothing: {ids:?}");
        for _ in 0..2 {
            node.stop(Signal::TERM).await;
            fs::remove_dir_all(&data).unwrap();
            assert!(Command::new("cp").arg(copy_option).args([&backup, &data]).status().unwrap().success());

            // Only the first start finds the signs of the copy.
            node.start().await;
            node.stop(Signal::TERM).await;
            node.start().await;
            ids.push(new_producer_id(node).await);
        }
        assert!(ids[0] + 100_000 < ids[1] && ids[1] < ids[2], "cp {copy_option}: {ids:?}");
    }
}
