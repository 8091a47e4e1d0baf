//! The cluster that the tests of the administrative commands use, and the commands for brokers and topics.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::{Admin, Partition, TopicPartition};
use ottla_protocol::types::BrokerId;
use serde_json::{Value, json};

use crate::command::Shell;
use crate::harness::{Server, eventually};

/// Running nodes, whose ids are their positions plus one.
pub struct Cluster {
    pub nodes: Vec<Server>,
    pub shell: Shell,
    pub admin: Admin,
}

/// A node that is not started. Leaderships move only when a test moves them.
pub fn node() -> Server {
    let node = Server::new(2).set("offsets.topic.num.partitions", "2").set("ottla.balancer.enable", "false");
    node.set("auto.leader.rebalance.enable", "false")
}

impl Cluster {
    pub async fn start(nodes: impl IntoIterator<Item = Server>) -> Self {
        let mut nodes = nodes.into_iter();
        let mut first = nodes.next().unwrap();
        first.start().await;
        let shell = Shell::default().with("OTTLA_BOOTSTRAP", first.address());
        let mut cluster = Self { admin: first.client().await.admin(), shell, nodes: vec![first] };
        for node in nodes {
            cluster.add(node).await;
        }
        cluster
    }

    /// Starts a node, and waits until it is an unfenced broker, and a voter if it is among the first three.
    pub async fn add(&mut self, mut node: Server) {
        node.arguments.extend(["--join".into(), self.nodes[0].address()]);
        node.start().await;
        self.nodes.push(node);
        let count = self.nodes.len();
        self.wait_for("cluster", |status| {
            let voters = status["quorum"]["voters"].as_array().map_or(0, Vec::len);
            status["brokers"][count - 1]["state"] == "up" && voters == count.min(3)
        })
        .await;
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let result = self.shell.run(line, "");
        assert!(result.is_ok(), "`{line}` failed:\n{}", result.unwrap_err());
        result.unwrap()
    }

    /// Runs a command that must succeed and print `expected`.
    #[track_caller]
    pub fn prints(&self, line: &str, expected: &str) {
        let output = self.run(line);
        assert!(output.contains(expected), "`{line}` did not print `{expected}`:\n{output}");
    }

    /// Returns the JSON of a command, whatever its exit code, or null if it prints none.
    pub fn json(&self, line: &str) -> Value {
        let (Ok(output) | Err(output)) = self.shell.run(&format!("{line} --json"), "");
        eprintln!("{line}: {output}");
        serde_json::from_str(output.lines().next().unwrap_or_default()).unwrap_or_default()
    }

    /// Repeats a command until `accepts` returns `true` for its JSON.
    pub async fn wait_for(&self, line: &str, accepts: impl Fn(&Value) -> bool) -> Value {
        let probe = async || {
            let json = Some(self.json(line)).filter(|json| !json.is_null() && accepts(json));
            if json.is_none() {
                // Each probe starts a process, so it polls less often than `eventually` does.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            json
        };
        eventually(&format!("`{line}` prints the expected JSON"), probe).await
    }

    /// Creates a topic, and waits until every running broker knows it.
    pub async fn create(&self, topic: &str, options: &str) {
        self.run(&format!("topic create {topic} {options}"));
        for node in &self.nodes {
            self.shell.prints(&format!("topic list -b {}", node.address()), "", topic).await;
        }
    }

    /// Waits until `accepts` returns `true` for every partition of `topic`.
    pub async fn wait_for_partitions(&self, topic: &str, accepts: impl Fn(&Partition) -> bool) {
        eventually(&format!("the partitions of {topic} are as expected"), async || {
            let topics = self.admin.list_topics().await.ok()?;
            topics.iter().find(|it| &*it.name == topic)?.partitions.iter().all(&accepts).then_some(())
        })
        .await;
    }

    /// Starts a reassignment, as another tool would.
    pub async fn reassign(&self, topic: &str, partition: i32, replicas: &[i32]) {
        let replicas: Vec<BrokerId> = replicas.iter().copied().map(BrokerId).collect();
        let results =
            self.admin.reassign_partitions(&[(TopicPartition::new(topic, partition), Some(replicas))]).await;
        results.unwrap().remove(0).1.unwrap();
    }
}

/// Returns the field `key` of each element of an array.
pub fn column(array: &Value, key: &str) -> Value {
    array.as_array().into_iter().flatten().map(|element| element[key].clone()).collect()
}

#[tokio::test]
async fn brokers_and_topics_are_administered_on_three_nodes() {
    let secret = |node: Server| node.set("ssl.key.password", "hunter2");
    let cluster = Cluster::start(["a", "a", "b"].map(|rack| secret(node().set("broker.rack", rack)))).await;
    configs_change_per_broker_and_by_default(&cluster).await;
    wrong_configs_are_explained(&cluster);
    log_levels_change(&cluster);
    records_are_deleted(&cluster).await;
    replication_factor_changes(&cluster).await;
    reassignment_is_listed_and_canceled(&cluster).await;
    features_change_in_both_directions(&cluster).await;
}

async fn configs_change_per_broker_and_by_default(cluster: &Cluster) {
    assert_eq!(column(&cluster.json("broker list"), "rack"), json!(["a", "a", "b"]));
    let wait_for_values = async |expected: Value| {
        let values =
            |brokers: &Value| (0..3).map(|at| brokers[at]["configs"][0]["value"].clone()).collect::<Value>();
        cluster.wait_for("broker describe --config message.max.bytes", |it| values(it) == expected).await
    };
    cluster.prints("broker alter 3 --set message.max.bytes=5 --dry-run", "would alter broker 3");
    cluster.run("broker alter 2 --set message.max.bytes=3000000");
    wait_for_values(json!(["1048588", "3000000", "1048588"])).await;
    cluster.prints("broker alter --all --set message.max.bytes=2000000", "broker 2 keeps its own value");
    let brokers = wait_for_values(json!(["2000000", "3000000", "2000000"])).await;
    let sources = [0, 1].map(|at| brokers[at]["configs"][0]["source"].clone());
    assert_eq!(sources, ["DYNAMIC_DEFAULT_BROKER_CONFIG", "DYNAMIC_BROKER_CONFIG"]);
    cluster.prints("broker describe --all", "2000000");
    cluster.run("broker alter 2 --delete message.max.bytes");
    wait_for_values(json!(["2000000", "2000000", "2000000"])).await;

    cluster.prints("broker describe 1", "(hidden)");
    for line in ["broker describe", "broker describe --all-configs --json"] {
        assert!(!cluster.run(line).contains("hunter2"), "{line}");
    }
}

fn wrong_configs_are_explained(cluster: &Cluster) {
    for (line, expected) in [
        ("broker alter 1 --set log.retenton.ms=1", "Did you mean `log.retention.ms`?"),
        ("broker alter --all --delete log.retenton.ms", "Did you mean `log.retention.ms`?"),
        ("broker describe 1 --config log.retenton.ms", "Did you mean `log.retention.ms`?"),
        ("broker alter 1 --set broker.rack=c", "restart the broker"),
        ("broker alter --all --set ssl.key.password=x", "no cluster-wide default"),
        ("broker alter 1 --set message.max.bytes=many --dry-run", "many"),
        ("broker alter 1 --log-level ottla.storag=debug", "Did you mean `ottla.storage`?"),
        ("broker alter 1", "nothing to change"),
        ("broker describe 7", "Use one of 1, 2, 3"),
    ] {
        cluster.shell.fails(line, expected);
    }
}

fn log_levels_change(cluster: &Cluster) {
    let levels =
        || column(&column(&cluster.json("broker describe --log-levels"), "log_levels"), "ottla.client");
    cluster.run("broker alter --all --log-level ottla.client=warn");
    cluster.run("broker alter 2 --delete-log-level ottla.client");
    cluster.run("broker alter 3 --log-level ottla.client=error --dry-run");
    assert_eq!(levels(), json!(["WARN", "INFO", "WARN"]));
}

async fn records_are_deleted(cluster: &Cluster) {
    cluster.create("events", "--partitions 2").await;
    for partition in 0..2 {
        cluster.shell.run(&format!("produce events --partition {partition}"), "a\nb\nc\nd\n").unwrap();
    }
    let starts = || column(&cluster.json("topic describe events")[0]["partitions"], "earliest_offset");
    cluster.prints("topic delete-records events --all --dry-run", "would delete 8 offsets");
    cluster.prints("topic delete-records events --older-than 1h", "deleted 0 offsets");
    cluster.shell.fails("topic delete-records events --before-offset 5", "beyond the end");
    cluster.shell.fails("topic delete-records events:2 --all", "no partition 2");
    assert_eq!(starts(), json!([0, 0]));
    cluster.prints("topic delete-records events:1 --before-offset 3", "deleted 3 offsets");
    assert_eq!(starts(), json!([0, 3]));
    for time in ["2200-01-01", "20261226000000"] {
        cluster.shell.fails(&format!("topic delete-records events --before-time {time}"), "use --all");
    }
    cluster.shell.fails("topic delete-records events --older-than 6M", "minutes or months");
    cluster.run("topic delete-records events:0 --older-than 0s");
    assert_eq!(starts(), json!([4, 3]));
    assert_eq!(column(&cluster.json("topic delete-records events --all"), "new_start_offset"), json!([4, 4]));
    assert_eq!(starts(), json!([4, 4]));

    cluster.create("accounts", "--config cleanup.policy=compact").await;
    cluster.shell.fails("topic delete-records accounts --all --dry-run", "cleanup.policy=compact,delete");
}

async fn replication_factor_changes(cluster: &Cluster) {
    cluster.create("orders", "--replica-assignment 1,2,3").await;
    cluster.shell.run("produce orders --partition 0", "kept\n").unwrap();
    cluster.prints("broker describe 1 --partitions", "orders-0");
    cluster.prints("topic alter orders --replication-factor 3 --dry-run", "would copy 6 replicas");
    cluster.shell.fails("topic alter orders --replication-factor 4", "ottla serve --join");
    let spans_both_racks = |partition: &Partition| {
        let racks: BTreeSet<bool> = partition.isr.iter().map(|id| id.0 == 3).collect();
        partition.replicas.len() == 2 && racks.len() == 2
    };
    cluster.prints("topic alter orders --replication-factor 2 --bandwidth 50MB", "3/3 orders-");
    cluster.wait_for_partitions("orders", spans_both_racks).await;
    cluster.run("topic alter orders --replication-factor 3 --set min.insync.replicas=2");
    cluster.shell.prints("topic describe orders", "", "min.insync.replicas = 2").await;
    let remedy = "--replication-factor 1 --set min.insync.replicas=1";
    cluster.shell.fails("topic alter orders --replication-factor 1", remedy);
    cluster.run("topic alter orders --replication-factor 2");
    cluster.wait_for_partitions("orders", spans_both_racks).await;
    cluster.run(&format!("topic alter orders {remedy}"));
    cluster.wait_for_partitions("orders", |partition| partition.replicas.len() == 1).await;
    cluster.prints("consume orders --from beginning --count 1", "kept");
    assert!(!cluster.run("topic describe orders").contains("throttled"));
}

async fn reassignment_is_listed_and_canceled(cluster: &Cluster) {
    let throttles =
        "--config leader.replication.throttled.replicas=* --config follower.replication.throttled.replicas=*";
    cluster.create("slow", &format!("--replica-assignment 1 {throttles}")).await;
    cluster.shell.run("produce slow", &format!("{}\n", "x".repeat(500_000)).repeat(8)).unwrap();
    let rates = "--set leader.replication.throttled.rate=1 --set follower.replication.throttled.rate=1";
    cluster.run(&format!("broker alter --all {rates}"));
    let is_throttled = |brokers: &Value| (0..3).all(|at| brokers[at].to_string().contains("throttled.rate"));
    cluster.wait_for("broker describe", is_throttled).await;
    cluster.reassign("slow", 0, &[1, 2]).await;
    cluster.prints("cluster reassignments cancel --dry-run", "would cancel the reassignment of slow-0");
    cluster.prints("cluster reassignments cancel --topic orders", "nothing to do");
    assert_eq!(column(&cluster.json("cluster reassignments"), "adding"), json!([[2]]));
    cluster.prints("cluster reassignments cancel --topic slow:0", "canceled the reassignment of slow-0");
    cluster.prints("cluster reassignments", "no reassignments");
    cluster.wait_for_partitions("slow", |partition| partition.replicas == [BrokerId(1)]).await;
}

async fn features_change_in_both_directions(cluster: &Cluster) {
    let wait_for_level = async |name: &str, level: i64| {
        let has_level = |it: &Value| it["name"] == name && it["level"] == level;
        cluster.wait_for("cluster features", |all| all.as_array().unwrap().iter().any(has_level)).await;
    };
    cluster.prints("cluster upgrade -r 4.4 --dry-run", "would upgrade share.version from 1 to 2");
    cluster.prints("cluster downgrade --feature share.version=0", "downgraded share.version from 1 to 0");
    wait_for_level("share.version", 0).await;
    cluster.prints("cluster upgrade -r 4.4", "upgraded metadata.version from 4.3-IV0");
    wait_for_level("share.version", 2).await;
    for (line, expected) in [
        ("cluster upgrade --feature share.version=1", "ottla cluster downgrade"),
        ("cluster upgrade --feature shar.version=1", "Did you mean `share.version`?"),
        ("cluster upgrade --feature share.version=9", "from 0 to 2"),
        ("cluster downgrade --feature metadata.version=4.0 --dry-run", "Keep this level"),
    ] {
        cluster.shell.fails(line, expected);
    }
}
