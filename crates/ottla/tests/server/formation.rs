//! Forming and growing a cluster with `--join`, and the addresses that nodes bind and advertise.

use std::net::TcpListener;

use ottla_client::{Address, Client, Connection, ConnectionOptions, NewTopic, TopicPartition};
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_cluster_response::DescribeClusterResponse;
use ottla_protocol::types::{BrokerId, Offset};
use rustix::process::Signal;

use crate::admin;
use crate::harness::{Server, eventually};

const MISMATCH: &str = "cluster id mismatch";

/// Nodes in the order of their addresses.
fn nodes<const N: usize>() -> [Server; N] {
    let mut nodes = [(); N].map(|()| Server::new(2).set("offsets.topic.num.partitions", "2"));
    nodes.sort_by_key(|node| node.port);
    nodes
}

fn join(node: &mut Server, seeds: &str) {
    node.arguments.extend(["--join".into(), seeds.into()]);
}

fn listen(node: &mut Server, host: &str) {
    let index = node.arguments.iter().position(|argument| argument == "--listen").unwrap();
    node.arguments[index + 1] = format!("{host}:{}", node.port);
}

/// Three nodes with the same seed list, not started.
pub fn seeded() -> [Server; 3] {
    let mut nodes = nodes();
    let seeds = nodes.each_ref().map(Server::address).join(",");
    nodes.iter_mut().for_each(|node| join(node, &seeds));
    nodes
}

async fn describe(host: &str, node: &Server) -> DescribeClusterResponse {
    let connection = Connection::connect(&Address::new(host, node.port), ConnectionOptions::default()).await;
    connection.unwrap().send(&DescribeClusterRequest::default()).await.unwrap()
}

async fn cluster_id(node: &Server) -> String {
    describe("127.0.0.1", node).await.cluster_id
}

async fn wait_for_log(node: &Server, text: &str) {
    eventually(text, async || node.output().contains(text).then_some(())).await;
}

/// Waits until the voters are 1 to `count`, each with a directory that has caught up.
pub async fn wait_for_voters(client: &Client, count: i32) {
    eventually("all nodes vote", async || {
        let quorum = client.admin().describe_quorum().await.ok()?;
        let voters = quorum.voters.iter().filter(|voter| voter.log_end_offset >= Some(quorum.high_watermark));
        let mut ids: Vec<_> = voters.map(|voter| voter.id.0).collect();
        ids.sort_unstable();
        (quorum.observers.is_empty() && ids.into_iter().eq(1..=count)).then_some(())
    })
    .await;
}

pub async fn wait_for_three_in_sync_replicas(client: &Client, topic: &str) {
    eventually("the topic has three in-sync replicas", async || {
        let topics = client.admin().list_topics().await.ok()?;
        let topic = topics.iter().find(|it| &*it.name == topic)?;
        topic.partitions.iter().all(|partition| partition.isr.len() == 3).then_some(())
    })
    .await;
}

async fn wipe(node: &mut Server) {
    node.stop(Signal::KILL).await;
    std::fs::remove_dir_all(node.path("data")).unwrap();
}

#[tokio::test]
async fn seeds_form_one_cluster_and_wiped_first_node_rejoins_it() {
    let mut nodes = seeded();
    nodes.iter_mut().rev().for_each(Server::spawn);
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let original = cluster_id(&nodes[0]).await;
    assert_eq!([cluster_id(&nodes[1]).await, cluster_id(&nodes[2]).await], [original.as_str(); 2]);
    let client = nodes[1].client().await;
    wait_for_voters(&client, 3).await;
    client.admin().create_topic(&NewTopic::new("orders").partitions(3)).await.unwrap();
    wait_for_three_in_sync_replicas(&client, "orders").await;

    // The other seeds are paused, so the first node cannot detect that a cluster exists.
    wipe(&mut nodes[0]).await;
    nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
    nodes[0].spawn();
    wait_for_log(&nodes[0], "waiting for the cluster").await;
    assert!(!nodes[0].path("data/meta.properties").exists());
    nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));
    nodes[0].wait_until_ready().await;
    assert_eq!(cluster_id(&nodes[0]).await, original);
    wait_for_voters(&client, 3).await;
    wait_for_three_in_sync_replicas(&client, "orders").await;
}

#[tokio::test]
async fn new_seeds_do_not_form_cluster_while_one_is_unreachable() {
    let [first, mut second, _never_started] = seeded();
    let mut first = first.set("initial.broker.registration.timeout.ms", "2000");
    second.spawn();
    wait_for_log(&second, "waiting for the cluster").await;
    first.spawn();
    assert!(!first.wait_for_exit().await.success());
    assert!(first.output().contains("is unreachable"));
    assert!(second.is_running());
    assert!([first, second].iter().all(|node| !node.path("data/meta.properties").exists()));
}

#[tokio::test]
async fn cluster_id_mismatch_is_logged_on_both_sides() {
    let [mut first, mut second] = nodes();
    join(&mut second, &first.address());
    first.start().await;
    second.start().await;
    wait_for_voters(&first.client().await, 2).await;
    wipe(&mut first).await;
    wait_for_log(&second, "connection to another node failed").await;
    first.start().await;
    for node in [&first, &second] {
        wait_for_log(node, MISMATCH).await;
        assert!(node.output().lines().any(|line| line.contains("ERROR") && line.contains(MISMATCH)));
    }
    second.stop(Signal::KILL).await;
    second.spawn();
    assert!(!second.wait_for_exit().await.success());
    assert!(second.output().contains(MISMATCH));
}

#[tokio::test]
async fn offsets_committed_on_single_node_survive_its_loss_after_two_more_join() {
    let [mut first, mut second, mut third] = nodes();
    first.start().await;
    let client = first.client().await;
    let partition = TopicPartition::new("orders", 0);
    client.admin().create_topic(&NewTopic::new("orders")).await.unwrap();
    client.topic("orders").await.unwrap();
    let committed = client.admin().alter_group_offsets("group", &[(partition.clone(), Offset(7))]).await;
    assert!(committed.unwrap().iter().all(|(_, result)| result.is_ok()));
    for node in [&mut second, &mut third] {
        join(node, &first.address());
        node.start().await;
    }
    wait_for_voters(&client, 3).await;
    wait_for_three_in_sync_replicas(&client, "__consumer_offsets").await;

    wipe(&mut first).await;
    let admin = second.client().await.admin();
    let offsets =
        eventually("the offsets are read", async || admin.list_group_offsets("group").await.ok()).await;
    assert_eq!(offsets[&partition].offset, Offset(7));
    let created = admin.create_topic(&NewTopic::new("during-the-outage")).await.unwrap();
    assert_eq!(created.replication_factor, Some(3));

    // The only replica of `orders` is lost, and must not come back empty.
    join(&mut first, &second.address());
    first.start().await;
    let brokers = describe("127.0.0.1", &first).await.brokers;
    let own = brokers.iter().find(|broker| broker.port == i32::from(first.port)).unwrap();
    assert_eq!(BrokerId(own.broker_id), BrokerId(4));
}

/// The IPv6 loopback address, or the IPv4 one on a machine without IPv6.
fn loopback() -> &'static str {
    if TcpListener::bind("[::1]:0").is_ok() { "::1" } else { "127.0.0.1" }
}

#[tokio::test]
async fn cluster_forms_and_replicates_over_ipv6() {
    let mut nodes = nodes::<2>();
    let host = loopback();
    let addresses = nodes.each_ref().map(|node| Address::new(host, node.port).to_string());
    for (node, address) in nodes.iter_mut().zip(&addresses) {
        listen(node, address.rsplit_once(':').unwrap().0);
        join(node, &addresses.join(","));
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let client = Client::connect(&addresses[1]).await.unwrap();
    wait_for_voters(&client, 2).await;
    let brokers = describe(host, &nodes[1]).await.brokers;
    assert_eq!(brokers.iter().map(|broker| broker.host.as_str()).collect::<Vec<_>>(), [host; 2]);
    assert_eq!(
        client.admin().create_topic(&NewTopic::new("orders")).await.unwrap().replication_factor,
        Some(2)
    );
    let producer = ottla_client::Producer::builder(&client).start();
    producer.send(ottla_client::Record::new("orders").value("first")).await.unwrap().await.unwrap();
}

/// The long polls outlast the producer's delivery timeout, so a write succeeds only if it waits for none.
#[tokio::test]
async fn first_writes_to_new_replicated_topics_do_not_wait_for_long_polls() {
    let timeouts = ["replica.fetch.wait.max.ms", "replica.socket.timeout.ms", "replica.lag.time.max.ms"];
    let [mut first, mut second] =
        nodes().map(|node| timeouts.iter().fold(node, |node, key| node.set(key, "600000")));
    first.start().await;
    join(&mut second, &first.address());
    second.start().await;
    let client = second.client().await;
    let producer = ottla_client::Producer::builder(&client).start();
    for topic in ["a", "b", "c", "d", "e"] {
        client
            .admin()
            .create_topic(&NewTopic::new(topic).assign(0, [BrokerId(1), BrokerId(2)]))
            .await
            .unwrap();
        producer.send(ottla_client::Record::new(topic).value("first")).await.unwrap().await.unwrap();
    }
}

#[tokio::test]
async fn wildcard_listener_recognizes_itself_as_seed_and_advertises_host_name() {
    let ipv6_wildcard = if loopback() == "::1" { "[::]" } else { "0.0.0.0" };
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    for (wildcard, host) in [("0.0.0.0", "127.0.0.1"), (ipv6_wildcard, loopback()), ("", loopback())] {
        let [mut node] = nodes();
        let seed = Address::new(host, node.port).to_string();
        listen(&mut node, wildcard);
        join(&mut node, &seed);
        node.start().await;
        let advertised = describe(host, &node).await.brokers.remove(0).host;
        // DNS or `/etc/hosts` may give the machine a canonical name.
        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        let is_name = advertised.starts_with(&host_name) || hosts.contains(&advertised);
        assert!(is_name && advertised.parse::<std::net::IpAddr>().is_err(), "{wildcard}: {advertised}");
    }
}

#[tokio::test]
async fn joining_nodes_are_voters_when_they_are_ready() {
    let [mut first, mut second, mut third] = nodes();
    first.start().await;
    for node in [&mut second, &mut third] {
        join(node, &first.address());
        node.start().await;
    }
    assert_eq!(first.client().await.admin().describe_quorum().await.unwrap().voters.len(), 3);
}

#[tokio::test]
async fn wiped_node_waits_for_restarting_replica_and_keeps_its_id() {
    let observer = || admin::node().set("controller.quorum.auto.join.enable", "false");
    let [mut voter, mut restarting, mut wiped] = [admin::node(), observer(), observer()];
    voter.start().await;
    for node in [&mut restarting, &mut wiped] {
        join(node, &voter.address());
        node.start().await;
    }
    let admin = voter.client().await.admin();
    let topic = NewTopic::new("orders").assign(0, [2, 3].map(BrokerId)).config("min.insync.replicas", "2");
    eventually("the topic is created", async || admin.create_topic(&topic).await.ok()).await;
    let wait_for_isr = async |count: usize| {
        let has_isr = async || {
            let topics = admin.list_topics().await.ok()?;
            (topics.first()?.partitions[0].isr.len() == count).then_some(())
        };
        eventually("the ISR has the expected size", has_isr).await;
    };
    wait_for_isr(2).await;
    restarting.stop(Signal::TERM).await;
    wiped.stop(Signal::TERM).await;
    wait_for_isr(0).await;
    std::fs::remove_dir_all(wiped.path("data")).unwrap();

    wiped.spawn();
    wait_for_log(&wiped, "orders-0 has no leader until broker 2 returns").await;
    assert!(wiped.output().contains("--node-id 3") && !wiped.path("data/meta.properties").exists());
    restarting.start().await;
    wiped.wait_until_ready().await;
    assert!(std::fs::read_to_string(wiped.path("data/meta.properties")).unwrap().contains("node.id=3"));
    wait_for_isr(2).await;
}
