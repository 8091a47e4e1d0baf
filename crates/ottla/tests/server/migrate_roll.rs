//! `ottla migrate status` and `roll` on nodes that all run Ottla. The compat suite `roll` has Apache Kafka.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::command::Shell;
use crate::harness::{Server, eventually};
use crate::secure_mode::{admin, secure_node};

/// A running `ottla migrate roll --to kafka`. Its commands run in the directory of its bootstrap node.
struct Roll(Child);

impl Roll {
    fn spawn(bootstrap: &Server, stop: &str, start: &str, options: &str) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(["migrate", "roll", "--to", "kafka", "--json", "--stop", stop, "--start", start])
            .args(["-b", &bootstrap.address(), "--profile", "none"])
            .args(options.split_whitespace())
            .current_dir(bootstrap.path(""))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        Self(child.unwrap())
    }

    /// Waits for the roll to fail with `expected`. Returns its JSON.
    async fn fails(mut self, expected: &str) -> Value {
        let status = eventually("the roll ends", async || self.0.try_wait().unwrap()).await;
        let output = self.0.wait_with_output().unwrap();
        let messages = String::from_utf8_lossy(&output.stderr);
        assert!(status.code() == Some(1) && messages.contains(expected), "no `{expected}` in:\n{messages}");
        assert!(messages.contains("To continue") && messages.contains("--to ottla"), "{messages}");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

/// Waits until a command of the roll has written a line to `path`. Removes the file, and returns the line.
async fn written(path: &Path) -> String {
    let line =
        eventually("the command runs", async || fs::read_to_string(path).ok().filter(|it| !it.is_empty()));
    let line = line.await;
    fs::remove_file(path).unwrap();
    line.trim().to_owned()
}

async fn three_nodes() -> Cluster {
    let cluster = Cluster::start([node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 1:2:3,2:3:1,3:1:2 --config min.insync.replicas=2").await;
    cluster
}

#[tokio::test]
async fn status_and_plan_follow_the_cluster() {
    let mut cluster = three_nodes().await;
    let status = cluster.json("migrate status");
    assert_eq!(column(&status["nodes"], "program"), json!(["ottla", "ottla", "ottla"]));
    assert_eq!(status["nodes"][2]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(status["nodes"][2]["roles"], json!(["broker", "controller"]));
    assert_eq!(status["back_to_zookeeper"]["is_possible"], false);
    cluster.prints("migrate status", "back to Kafka with KRaft: possible, to 4.3 or newer");
    cluster.prints("migrate roll --to ottla --stop false --start false", "nothing to do");
    cluster.shell.fails("migrate roll --to kafka", "there is no terminal");

    let plan = cluster.json("migrate roll --to kafka --dry-run --stop a-{id} --start b-{host}");
    assert_eq!(plan[2]["is_active_controller"], true);
    assert_eq!(plan[0]["commands"], json!([format!("a-{}", plan[0]["id"]), "b-127.0.0.1"]));

    cluster.create("single", "--replica-assignment 2 --config ack.durability=synced").await;
    cluster.run("broker alter --all --set ottla.disk.reserve.bytes=5");
    cluster.shell.prints("migrate status", "", "the cluster has ottla.disk.reserve.bytes=5").await;
    cluster.run("broker alter --all --delete ottla.disk.reserve.bytes");
    cluster.shell.fails("migrate roll --to kafka --dry-run", "one replica go offline: 1 (single-0)");
    cluster.prints("migrate roll --to kafka --dry-run --node 1,3 --accept-warnings", "2/2 node");
    let remedy = "`ottla topic alter single --delete ack.durability`";
    cluster.shell.fails("migrate roll --to kafka --dry-run --accept-downtime", remedy);

    cluster.nodes[2].stop(Signal::TERM).await;
    cluster
        .wait_for("migrate status", |it| column(&it["nodes"], "state") == json!(["up", "up", "down"]))
        .await;
    let first = "1/3 node 3 (broker,controller on 127.0.0.1): would start";
    cluster.prints("migrate roll --to kafka --dry-run --accept-downtime --accept-warnings", first);
    cluster.prints(
        "migrate roll --to kafka --dry-run --node 1 --accept-warnings",
        "the quorum needs 2 of 3 voters",
    );
}

#[tokio::test]
async fn roll_stops_at_a_command_that_fails_hangs_or_has_no_effect() {
    let cluster = three_nodes().await;
    let roll = |stop, options| Roll::spawn(&cluster.nodes[0], stop, "touch started", options);
    let result = roll("exit 7", "--node 2").fails("the stop command failed for node 2: exit status: 7").await;
    assert_eq!((&result["rolled"], &result["left"]), (&json!([]), &json!([2])));
    // The child holds the pipes, so the output ends only if the child is killed too.
    roll("sleep 900; true", "--step-timeout 3").fails("did not end within 3s").await;
    roll("true", "--node 2 --step-timeout 3").fails("until node 2 has stopped: Ottla").await;

    let interrupted = roll("echo > stopping; until [ -e go ]; do sleep 0.1; done", "--node 2");
    written(&cluster.nodes[0].path("stopping")).await;
    kill_process(Pid::from_child(&interrupted.0), Signal::INT).unwrap();
    fs::write(cluster.nodes[0].path("go"), "").unwrap();
    interrupted.fails("error: interrupted").await;
    assert!(!cluster.nodes[0].path("started").exists());
}

#[tokio::test]
async fn roll_outlives_its_bootstrap_server_and_stops_at_wrong_program_or_failed_node() {
    let mut cluster = three_nodes().await;
    let stop = "echo {id} > stop";
    let start = "echo $ROLL_NODE_ID $ROLL_NODE_HOST $ROLL_NODE_ROLES > start";
    let stop_file = cluster.nodes[0].path("stop");
    let start_file = cluster.nodes[0].path("start");
    let roll = Roll::spawn(&cluster.nodes[0], stop, start, "--node 1");
    assert_eq!(written(&stop_file).await, "1");
    cluster.nodes[0].stop(Signal::KILL).await;
    assert_eq!(written(&start_file).await, "1 127.0.0.1 broker,controller");
    cluster.nodes[0].start().await;
    roll.fails("node 1 has come back as Ottla").await;

    let roll = Roll::spawn(&cluster.nodes[0], stop, start, "--node 2");
    written(&stop_file).await;
    cluster.nodes[1].stop(Signal::TERM).await;
    written(&start_file).await;
    cluster.nodes[2].stop(Signal::KILL).await;
    roll.fails("node 3 has gone down").await;
}

#[tokio::test]
async fn dedicated_controller_is_identified_through_its_own_listener() {
    let [mut controller, mut broker] = [(); 2].map(|()| Server::new(2));
    let voter = controller.address();
    for (node, id, role, listener) in
        [(&mut controller, 1, "controller", "C"), (&mut broker, 2, "broker", "B")]
    {
        let file = node.path("server.properties");
        let data = node.path("data");
        let properties = format!(
            "node.id={id}\nprocess.roles={role}\nlisteners={listener}://{}\nlog.dirs={}\n\
             controller.listener.names=C\ninter.broker.listener.name=B\ncontroller.quorum.voters=1@{voter}\n\
             listener.security.protocol.map=B:PLAINTEXT,C:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n\
             sasl.mechanism.controller.protocol=PLAIN\nlistener.name.c.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required username=\"n\" password=\"p\" \
             user_n=\"p\";\n",
            node.address(),
            data.display()
        );
        fs::write(&file, properties).unwrap();
        let format =
            format!("storage format --cluster-id b3R0bGEtY29tcGF0LTAwMQ --config {}", file.display());
        Shell::default().run(&format, "").unwrap();
        node.arguments = vec!["--config".into(), file.display().to_string()];
        node.start().await;
    }
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", broker.address());
    shell.prints("migrate status", "", "controller (active)  127.0.0.1  up     Ottla\n").await;
    shell.fails("migrate roll --to kafka --dry-run", "the quorum needs all of its voters (1)");
    controller.stop(Signal::TERM).await;
    let resume = "migrate roll --to kafka --dry-run --accept-downtime --timeout 2";
    shell.prints(resume, "", "1/2 node 1 (controller on 127.0.0.1): would start").await;
}

#[tokio::test]
async fn roll_is_refused_if_acls_hide_a_topic_or_deny_elections() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    admin.run("topic create secret", "").unwrap();
    admin.run("user create alice", "s3cret\n").unwrap();
    admin.run("acl add alice --cluster --operation describe,describe-configs", "").unwrap();
    let alice = admin.with("OTTLA_SASL_USER", "alice").with("OTTLA_SASL_PASSWORD", "s3cret");
    alice.prints("migrate status", "", "Ottla").await;
    let roll = "migrate roll --to kafka --dry-run --accept-downtime";
    alice.fails(roll, "no broker is known to be safe to stop: 1 (secret)");
    admin.run("acl add alice --topic * --operation describe,describe-configs", "").unwrap();
    alice.fails(roll, "CLUSTER_AUTHORIZATION_FAILED");
    admin.run("acl add alice --cluster --operation alter", "").unwrap();
    alice.prints(roll, "", "1/1 node 1").await;
}

#[tokio::test]
async fn return_to_kafka_is_refused_until_the_trash_is_empty() {
    let cluster = Cluster::start([node().set("ottla.trash.retention.ms", "86400000")]).await;
    cluster.create("old", "--partitions 1").await;
    cluster.run("topic delete old --yes");
    cluster.shell.prints("migrate status", "", "the trash has 1 topic").await;

    let roll = "migrate roll --to kafka --accept-downtime --stop false --start false";
    cluster.shell.fails(roll, "`ottla trash empty --all`\n  Follow this advice, or add --accept-warnings");
    cluster.prints(&format!("{roll} --dry-run --accept-warnings"), "1/1 node 1");

    cluster.run("trash empty --all --yes");
    cluster.shell.prints(&format!("{roll} --dry-run"), "", "1/1 node 1").await;
}
