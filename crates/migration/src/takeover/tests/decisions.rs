//! The next step for each state of the directories and the znodes.

use super::*;
use crate::claim::{CLAIM_PATH, ClaimState};

/// The state of the ensemble.
#[derive(Clone, Copy, Debug)]
enum Znodes {
    Nothing,
    Stopped,
    /// As `Stopped`, with this ephemeral znode.
    Ephemeral(&'static str),
    /// As `Stopped`, with this persistent znode.
    With(&'static str, &'static str),
    /// Broker 0 has claimed the cluster, and then crashed.
    Claimed,
    /// These brokers have started, in this order.
    TakenOver(&'static [u16]),
    RollingBack,
    /// The empty node 1 has formed a cluster.
    Formed,
}

impl Znodes {
    fn tree(self) -> Tree {
        let mut tree =
            if matches!(self, Self::Nothing | Self::Formed) { Tree::default() } else { kafka_tree() };
        match self {
            Self::Nothing | Self::Stopped => {}
            Self::Ephemeral(path) => {
                put(&mut tree, path, "{}");
                tree.znodes.get_mut(path).unwrap().is_ephemeral = true;
            }
            Self::With(path, data) => put(&mut tree, path, data),
            Self::Claimed => drop(Node::kafka(0).step(&mut tree).unwrap()),
            Self::TakenOver(ids) => {
                ids.iter().for_each(|id| drop(Node::kafka(*id).start(&mut tree).unwrap()))
            }
            Self::RollingBack => {
                Node::kafka(0).start(&mut tree).unwrap();
                let claim = Claim::read(&tree).unwrap().unwrap();
                let claim = Claim { state: ClaimState::RollingBack, ..claim };
                put(&mut tree, CLAIM_PATH, claim.encode());
            }
            Self::Formed => drop(Node::empty(None, 1).start(&mut tree).unwrap()),
        }
        tree
    }
}

fn describe(step: Result<Step, String>) -> String {
    let admission = |Admission { others, is_replacement, missing, .. }: Admission| {
        let missing: Vec<_> = missing.iter().map(ToString::to_string).collect();
        format!("others={} replacement={is_replacement} missing={missing:?}", others.len())
    };
    match step {
        Ok(Step::WaitForKafka(reason)) => format!("wait for Kafka: {reason}"),
        Ok(Step::Wait(reason)) => format!("wait: {reason}"),
        Ok(Step::Format(it)) => format!("format {}", admission(it)),
        Ok(Step::Register(it)) => format!("register {}", admission(it)),
        Ok(step) => format!("{step:?}"),
        Err(problem) => format!("refuse {problem}"),
    }
}

fn kafka_with(id: u16, path: &str, content: &str) -> Node {
    let node = Node::kafka(id);
    node.write(path, content);
    node
}

fn configured(mut node: Node, id: Option<i32>, cluster_id: Option<&str>) -> Node {
    node.candidate.id = id.map(BrokerId);
    node.candidate.cluster_id = cluster_id.map(str::to_owned);
    node
}

#[test]
#[rustfmt::skip]
fn next_step_follows_from_the_directories_and_the_znodes() {
    use Znodes::*;
    let kafka = Node::kafka;
    let empty = |id| Node::empty(id, 9);
    let other_topic = |id| kafka_with(id, "/a/orders-0/partition.metadata", &format!("version: 0\ntopic_id: {CLUSTER_ID}"));
    let kraft = || {
        let node = empty(None);
        node.write("/a/meta.properties", &format!("version=1\nnode.id=7\ncluster.id={CLUSTER_ID}\ndirectory.id={ORDERS_ID}"));
        node
    };
    let reassignment = r#"{"version":1,"partitions":[{"topic":"old","partition":0,"replicas":[1]}]}"#;
    for (node, znodes, expected) in [
        (kafka(0), Stopped, "Claim(Takeover)"),
        (kafka(1001), Stopped, "Claim(Takeover)"),
        (kafka(0), Ephemeral("/brokers/ids/2"), "wait for Kafka: the Kafka broker 2 is still registered"),
        (kafka(0), Ephemeral("/controller"), "wait for Kafka: a Kafka controller"),
        (kafka(0), Nothing, "refuse /cluster/id: ZooKeeper has no cluster here"),
        (kafka(0), With("/cluster/id", r#"{"version":"1","id":"x"}"#), "refuse /cluster/id: ZooKeeper has the cluster id x, but /a"),
        (kafka(0), With("/controller", r#"{"version":2,"brokerid":3000,"kraftControllerEpoch":4}"#), "refuse /controller: the znode is persistent"),
        (kafka(0), With("/controller", r#"{"version":2,"brokerid":2147483647}"#), "refuse /controller: the znode is left from an interrupted rollback"),
        (kafka(0), With("/ottla/cluster", "{}"), "refuse /ottla/cluster: the znode is malformed"),
        (kafka(0), With("/admin/reassign_partitions", reassignment), "refuse /admin/reassign_partitions"),
        (configured(kafka(0), Some(1), None), Stopped, "refuse /a: the directories belong to broker 0, but broker.id is 1"),
        (configured(kafka(0), None, Some("x")), Stopped, "refuse /cluster/id: ZooKeeper has the cluster id MkU"),
        (kafka_with(0, "/a/meta.properties", "version=0\nbroker.id=0"), Stopped, "Claim(Takeover)"),
        (kafka_with(0, "/b/meta.properties", "version=2\nnode.id=0"), Stopped, "refuse /b: the directory cannot be used (/b/meta.properties: unsupported version `2`)"),
        (kafka_with(0, "/b/meta.properties", "version=0\nbroker.id=1"), Stopped, "refuse /b: the directory belongs to another broker"),
        (kafka_with(0, "/new/old-1/0.log", ""), Stopped, "refuse /new: the directory holds logs but no meta.properties"),
        (kafka_with(0, "/a/old-0/0.log", ""), Stopped, "refuse /b: old-0 is also in /a"),
        (kafka_with(0, "/a/__cluster_metadata-0/0.log", "x"), Stopped, "refuse /a: the directory has a KRaft metadata log"),
        (kafka_with(0, "/b/__cluster_metadata-0/0.log", "x"), Stopped, "refuse /b: the metadata log is in this directory"),
        (other_topic(1), Stopped, "wait: this broker is in the ISR of orders-0"),
        (other_topic(2), Stopped, "Claim(Takeover)"),
        (other_topic(1), TakenOver(&[0]), r#"register others=1 replacement=false missing=["orders-0"]"#),
        (kafka(1), Claimed, "wait: node 0 has claimed the cluster"),
        (kafka(1), TakenOver(&[0]), "register others=1 replacement=false missing=[]"),
        (kafka(1), RollingBack, "refuse /ottla/cluster: the cluster is being rolled back"),
        (kafka(1), Formed, "refuse /cluster/id: ZooKeeper has the cluster id"),
        // The claimant's disk is restored from before the takeover, or wiped.
        (kafka(0), Claimed, "refuse /ottla/cluster: another disk of node 0 has claimed"),
        (kafka(0), TakenOver(&[0]), "refuse /ottla/cluster: node 0 has run this cluster alone"),
        (kafka(0), TakenOver(&[0, 1]), "register others=1 replacement=true missing=[]"),
        (empty(Some(0)), TakenOver(&[0]), "refuse /ottla/cluster: node 0 has run this cluster alone"),
        (empty(Some(0)), TakenOver(&[0, 1]), "format others=1 replacement=true missing=[]"),
        (empty(None), Nothing, "Claim(New)"),
        (empty(None), Stopped, "wait: ZooKeeper has a Kafka cluster"),
        (empty(Some(0)), Ephemeral("/brokers/ids/2"), "wait: ZooKeeper has a Kafka cluster"),
        (empty(None), TakenOver(&[0]), "format others=1 replacement=false missing=[]"),
        (empty(Some(1)), TakenOver(&[0]), r#"format others=1 replacement=false missing=["old-0", "orders-0"]"#),
        (empty(Some(2)), TakenOver(&[0]), "format others=1 replacement=false missing=[]"),
        (empty(None), Formed, "format others=1 replacement=false missing=[]"),
        (Node::empty(None, 1), Formed, "refuse /ottla/cluster: node 1 has run this cluster alone"),
        (configured(empty(None), None, Some("x")), Formed, "refuse /cluster/id: ZooKeeper has the cluster id"),
        (kraft(), Stopped, "refuse /a: the directory is formatted for KRaft"),
        (kraft(), TakenOver(&[0]), "register others=1 replacement=false missing=[]"),
    ] {
        let mut node = node;
        let before = node.disk.synced_files(Path::new("/a"));
        let found = describe(node.prepare(&znodes.tree()).map(|(step, _)| step));
        assert!(found.starts_with(expected), "{znodes:?}: expected `{expected}`, found `{found}`");
        if found.starts_with("refuse") || found.starts_with("wait") {
            assert_eq!(node.disk.synced_files(Path::new("/a")), before, "{found}");
        }
    }
}

#[test]
fn thirty_simultaneous_brokers_have_one_claimant_and_three_voters() {
    let mut tree = kafka_tree();
    let mut nodes: Vec<_> = (0..30).map(Node::kafka).collect();
    let claims: Vec<_> = nodes.iter_mut().map(|node| node.prepare(&tree).unwrap().1).collect();
    let applied = claims.iter().rev().filter(|writes| apply(&mut tree, writes));
    assert_eq!(applied.count(), 1);
    let mut voters = Vec::new();
    for (id, node) in nodes.iter_mut().enumerate().rev() {
        voters.extend(node.start(&mut tree).unwrap().auto_join.then_some(id));
        assert_eq!(node.has_first_snapshot(), id == 29);
    }
    assert_eq!(voters, [29, 28, 27]);
}

#[test]
fn claim_fails_if_kafka_has_elected_a_controller_since_the_read() {
    let mut tree = kafka_tree();
    let (_, writes) = Node::kafka(0).prepare(&tree).unwrap();
    assert!(apply(&mut tree, &[Write::Set("/controller_epoch".into(), b"5".to_vec(), 0)]));
    assert!(!apply(&mut tree, &writes));
}

#[test]
fn claim_that_arrives_after_its_repetition_was_prepared_is_recognized() {
    for (mut node, mut tree) in [(Node::kafka(0), kafka_tree()), (Node::empty(None, 1), Tree::default())] {
        let first = node.prepare(&tree).unwrap().1;
        let second = node.prepare(&tree).unwrap().1;
        assert!(apply(&mut tree, &first) && !apply(&mut tree, &second));
        node.start(&mut tree).unwrap();
        assert!(node.has_first_snapshot());
        let cluster_id = node.paths.completed_state(&node.disk).unwrap().unwrap().cluster_id;
        assert!(String::from_utf8_lossy(&tree.get("/cluster/id").unwrap().data).contains(&cluster_id));
        assert!(node.read("/b/meta.properties").unwrap().contains(&cluster_id));
    }
}

#[test]
fn copy_of_the_claimant_from_before_the_import_does_not_import_again() {
    let mut tree = kafka_tree();
    let mut claimant = Node::kafka(0);
    let mut copy = Node::kafka(0);
    claimant.step(&mut tree).unwrap();
    copy.write("/a/.ottla_zookeeper", &claimant.read("/a/.ottla_zookeeper").unwrap());
    copy.random = Random::new(99);
    claimant.start(&mut tree).unwrap();
    Node::kafka(1).start(&mut tree).unwrap();
    assert_eq!(describe(copy.step(&mut tree)), "register others=1 replacement=true missing=[]");
    let membership = copy.start(&mut tree).unwrap();
    assert_eq!(membership, Membership { bootstrap_servers: vec!["h1:10092".into()], auto_join: true });
    assert!(!copy.has_first_snapshot());
}

#[test]
fn directory_of_kafka_that_returns_after_the_takeover_is_refused() {
    let mut node = Node::kafka(0);
    node.start(&mut kafka_tree()).unwrap();
    node.write("/new/meta.properties", "version=0\nbroker.id=0");
    let problem = node.paths.completed_state(&node.disk).unwrap_err();
    assert!(problem.to_string().starts_with("/new: the directory is in ZooKeeper mode"), "{problem}");
}

/// Returns a stopped Kafka in which broker 0 has the only replica of `solo-0`.
fn tree_with_unreplicated_topic(topic_id: Option<&str>) -> Tree {
    let mut tree = kafka_tree();
    let topic = serde_json::json!({"version": 3, "topic_id": topic_id, "partitions": {"0": [0]}});
    put(&mut tree, "/brokers/topics/solo", topic.to_string());
    put(&mut tree, "/brokers/topics/solo/partitions/0/state", r#"{"leader":0,"leader_epoch":2,"isr":[0]}"#);
    tree
}

#[test]
fn log_in_sync_is_kept_if_its_topic_has_lost_the_id() {
    let stored = format!("version: 0\ntopic_id: {CLUSTER_ID}");
    let paths = ["/a/solo-0/partition.metadata", "/b/old-0/partition.metadata"];
    let mut tree = tree_with_unreplicated_topic(None);
    let mut node = Node::kafka(0);
    paths.iter().for_each(|path| node.write(path, &stored));
    node.start(&mut tree).unwrap();
    for (topic, path) in ["solo", "old"].into_iter().zip(paths) {
        let created_zxid = tree.get(&format!("/brokers/topics/{topic}")).unwrap().created_zxid;
        let id = crate::import::derived_topic_id(CLUSTER_ID, topic, created_zxid);
        assert!(node.read(path).unwrap().contains(&id.to_string()), "{topic}");
    }
    // A replica that is out of sync may be of an earlier topic with this name.
    put(&mut tree, "/brokers/topics/old/partitions/0/state", r#"{"leader":0,"leader_epoch":2,"isr":[0]}"#);
    let mut lagging = kafka_with(1, paths[1], &stored);
    lagging.start(&mut tree).unwrap();
    assert_eq!(lagging.read(paths[1]).unwrap(), stored);
}

#[test]
fn only_replica_does_not_start_empty_while_its_records_may_exist() {
    let mut tree = tree_with_unreplicated_topic(Some("uKwV0tzxTGmQwgFpfqBsuA"));
    let mut node =
        kafka_with(0, "/a/solo-0/partition.metadata", &format!("version: 0\ntopic_id: {CLUSTER_ID}"));
    assert!(
        describe(node.step(&mut tree)).starts_with("refuse solo-0: the only replica has another topic id")
    );
    let mut node = Node::kafka(0);
    assert!(describe(node.step(&mut tree)).starts_with("refuse /new: the directory is empty"));
    node.paths = DirectoryPaths::new("/a", &["/b".into()]);
    node.start(&mut tree).unwrap();
}

#[test]
fn broker_without_secret_does_not_claim_a_cluster_with_passwords() {
    let encoder = PasswordEncoder::from_config(&[("password.encoder.secret", "s")].into_iter().collect());
    let configs =
        serde_json::json!({"config": {"listener.name.a.ssl.key.password": encoder.encrypt("p").unwrap()}});
    let mut tree = kafka_tree();
    let mut taken_over = Znodes::TakenOver(&[0]).tree();
    // Broker 9 has no replicas, so it has probably been removed.
    put(&mut tree, "/config/brokers/9", configs.to_string());
    assert_eq!(describe(Node::kafka(1).prepare(&tree).map(|(step, _)| step)), "Claim(Takeover)");
    put(&mut tree, "/config/brokers/0", configs.to_string());
    assert!(describe(Node::kafka(1).step(&mut tree)).starts_with("refuse /config/brokers/0: cannot decrypt"));
    put(&mut taken_over, "/config/brokers/0", configs.to_string());
    Node::kafka(1).start(&mut taken_over).unwrap();
}

#[test]
fn request_of_an_old_tool_after_the_import_does_not_block_a_late_broker() {
    let mut tree = Znodes::TakenOver(&[0]).tree();
    put(&mut tree, "/admin/reassign_partitions", r#"{"partitions":[{"topic":"old","partition":0}]}"#);
    Node::kafka(1).start(&mut tree).unwrap();
    put(&mut tree, "/brokers/topics/old", "garbage");
    assert!(describe(Node::kafka(2).step(&mut tree)).starts_with("refuse /brokers/topics/old"));
}

#[test]
fn new_cluster_is_refused_if_it_would_drop_prepared_znodes() {
    for (path, content) in [
        (
            "/kafka-acl/Topic/a",
            r#"{"acls":[{"principal":"a","permissionType":"Deny","operation":"All","host":"*"}]}"#,
        ),
        ("/config/brokers/<default>", r#"{"config":{"max.connections":"9"}}"#),
    ] {
        let mut tree = Tree::default();
        put(&mut tree, path, content);
        assert!(
            describe(Node::empty(None, 1).step(&mut tree)).starts_with(&format!("refuse {path}")),
            "{path}"
        );
    }
}
