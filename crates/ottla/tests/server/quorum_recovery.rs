//! `ottla storage recover-quorum`. The compat suite `guide` also runs the procedures of the recovery guide.

use std::fs;
use std::path::Path;

use ottla_client::NewTopic;
use rustix::process::Signal;

use crate::command::Shell;
use crate::formation::{seeded, wait_for_three_in_sync_replicas, wait_for_voters};
use crate::harness::Server;

const METADATA: &str = "data/__cluster_metadata-0";
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

fn files(dir: &Path) -> Vec<(std::ffi::OsString, Vec<u8>)> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap).filter(|entry| entry.path().is_file());
    let mut files: Vec<_> =
        entries.map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap())).collect();
    files.sort();
    files
}

async fn assert_records_survived(node: &Server) {
    let shell = Shell::default();
    shell.prints(&format!("produce orders -b {}", node.address()), "after\n", "").await;
    let consume = format!("consume orders -b {} --from beginning --count 2", node.address());
    assert!(shell.run(&consume, "").unwrap().starts_with("before\nafter\n"));
}

#[tokio::test]
async fn former_voters_with_longer_logs_follow_the_recovered_node() {
    let mut nodes = seeded();
    let shell = Shell::default();
    nodes.iter_mut().for_each(Server::spawn);
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let client = nodes[1].client().await;
    wait_for_voters(&client, 3).await;
    client.admin().create_topic(&NewTopic::new("orders").partitions(1)).await.unwrap();
    shell.run(&format!("produce orders -b {}", nodes[0].address()), "before\n").unwrap();
    let recover = format!("storage recover-quorum --data-dir {}", nodes[0].path("data").display());
    shell.fails(&recover, "stop this node");

    // The other voters commit records that the first one never receives.
    nodes[0].stop(Signal::KILL).await;
    shell.prints(&format!("topic create lost -b {}", nodes[1].address()), "", "lost").await;
    for node in &mut nodes[1..] {
        node.stop(Signal::KILL).await;
    }
    let original = files(&nodes[0].path(METADATA));
    assert!(shell.run(&format!("{recover} --dry-run"), "").unwrap().contains("voters: 1, 2, 3; topics: 1;"));
    assert_eq!(files(&nodes[0].path(METADATA)), original);
    let output = shell.run(&recover, "").unwrap();
    let backup = output.lines().find_map(|line| line.split_once("previous log is in ")).unwrap().1;
    assert_eq!(files(Path::new(backup)), original);

    // The former voters are a majority of the old quorum, and start together.
    nodes[0].start().await;
    nodes[1..].iter_mut().for_each(Server::spawn);
    for node in &mut nodes[1..] {
        node.wait_until_ready().await;
    }
    let client = nodes[0].client().await;
    wait_for_voters(&client, 3).await;
    wait_for_three_in_sync_replicas(&client, "orders").await;
    for node in &nodes {
        let topics = shell.run(&format!("topic list -b {}", node.address()), "").unwrap();
        assert!(topics.contains("orders") && !topics.contains("lost"), "{topics}");
    }
    assert_records_survived(&nodes[2]).await;
}

/// Returns a formatted node with one role, and the path of its configuration file.
fn separate(role: &str, id: i32, controller_port: Option<u16>, format: &str) -> (Server, String) {
    let mut node = Server::new(2);
    let (listener, port) = controller_port.map_or(("CONTROLLER", node.port), |port| ("PLAINTEXT", port));
    let path = node.path("server.properties").display().to_string();
    let properties = format!(
        "process.roles={role}\nnode.id={id}\nlisteners={listener}://{}\nlog.dirs={}\nottla.shard.count=2\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:{port}\n",
        node.address(),
        node.path("data").display(),
    );
    fs::write(&path, properties).unwrap();
    Shell::default().run(&format!("storage format -t {CLUSTER_ID} -c {path} {format}"), "").unwrap();
    node.arguments = vec!["--config".into(), path.clone()];
    (node, path)
}

#[tokio::test]
async fn new_controller_is_recovered_from_the_metadata_of_a_broker() {
    let shell = Shell::default();
    let (mut controller, config) = separate("controller", 100, None, "--standalone");
    let (mut broker, broker_config) = separate("broker", 1, Some(controller.port), "");
    controller.start().await;
    broker.start().await;
    shell.run(&format!("topic create orders -b {}", broker.address()), "").unwrap();
    shell.run(&format!("produce orders -b {}", broker.address()), "before\n").unwrap();
    controller.stop(Signal::KILL).await;
    broker.stop(Signal::KILL).await;
    fs::remove_dir_all(controller.path("data")).unwrap();
    shell.fails(&format!("storage recover-quorum -c {broker_config}"), "not a controller");

    let recover = format!("storage recover-quorum -c {config}");
    shell.run(&format!("storage format -t {CLUSTER_ID} -c {config} --no-initial-controllers"), "").unwrap();
    shell.fails(&recover, "holds no metadata");
    fs::create_dir(controller.path(METADATA)).unwrap();
    for (name, bytes) in files(&broker.path(METADATA)) {
        fs::write(controller.path(METADATA).join(name), bytes).unwrap();
    }
    shell.run(&recover, "").unwrap();
    controller.start().await;
    broker.start().await;
    assert_records_survived(&broker).await;
}
