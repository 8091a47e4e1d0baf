//! The client commands during outages: `--timeout` bounds them, and their errors name the cause.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::command::Shell;
use crate::command_line::node_with_orders;
use crate::command_line_lists::rows;
use crate::harness::{Server, TIMEOUT, eventually};

/// Maximum duration of a command with a timeout of a few seconds. It is below the clients' own timeouts.
const BOUND: Duration = Duration::from_secs(25);

/// A command that runs in the background. Dropping it kills the process.
struct Process {
    child: Child,
    output: PathBuf,
    _dir: TempDir,
}

impl Process {
    fn spawn(node: &Server, line: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let output = dir.path().join("output");
        let file = File::create(&output).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(line.split_whitespace())
            .env_clear()
            .env("OTTLA_BOOTSTRAP", node.address())
            .stdin(Stdio::piped())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn();
        Self { child: child.unwrap(), output, _dir: dir }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    fn write(&mut self, input: &str) {
        self.child.stdin.as_mut().unwrap().write_all(input.as_bytes()).unwrap();
    }

    /// Waits until the command has printed `expected`. It must not exit.
    async fn prints(&mut self, expected: &str) {
        eventually(expected, async || {
            assert_eq!(self.child.try_wait().unwrap(), None, "{}", self.output());
            self.output().contains(expected).then_some(())
        })
        .await;
    }

    /// Waits for the command to fail, and returns its output.
    async fn failure(&mut self) -> String {
        let status = eventually("the command exits", async || self.child.try_wait().unwrap()).await;
        assert_eq!(status.code(), Some(1), "{}", self.output());
        self.output()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the commands concurrently with a short timeout. Each must fail in time, and name its cause. A command
/// is repeated if it has another cause, because an overloaded machine can make any step time out.
fn assert_failures(shell: &Shell, cases: &[(&str, &str)]) {
    let deadline = Instant::now() + TIMEOUT;
    let check = |line: &str, cause: &str| loop {
        let started = Instant::now();
        let result = shell.run(&format!("{line} --timeout 2"), "input\n");
        assert!(started.elapsed() < BOUND, "`{line}` took {:?}", started.elapsed());
        if result.as_ref().is_err_and(|error| error.contains(cause)) {
            return;
        }
        assert!(Instant::now() < deadline, "`{line}` did not fail with `{cause}`: {result:?}");
    };
    std::thread::scope(|scope| {
        for (line, cause) in cases {
            scope.spawn(|| check(line, cause));
        }
    });
}

/// Starts three nodes whose internal topics have `replica_count` replicas. Node `n` has index `n - 1`.
async fn cluster(replica_count: &str) -> ([Server; 3], Shell) {
    let mut nodes = [(); 3].map(|()| {
        ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
            .into_iter()
            .fold(Server::new(2), |node, topic| {
                node.set(&format!("{topic}.num.partitions"), "3")
                    .set(&format!("{topic}.replication.factor"), replica_count)
            })
            .set("group.initial.rebalance.delay.ms", "0")
    });
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), format!("PLAINTEXT://{seeds}")]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let client = nodes[0].client().await;
    let brokers = eventually("all nodes are voters and brokers", async || {
        let voters = client.admin().describe_quorum().await.ok()?.voters;
        let brokers = client.admin().describe_cluster().await.ok()?.brokers;
        (voters.len() == 3 && brokers.iter().filter(|it| !it.is_fenced).count() == 3).then_some(brokers)
    })
    .await;
    nodes.sort_by_key(|node| brokers.iter().position(|broker| broker.port == i32::from(node.port)));
    (nodes, Shell::default().with("OTTLA_BOOTSTRAP", seeds))
}

#[tokio::test]
async fn idle_commands_continue_until_their_broker_freezes_or_dies() {
    // The freeze can hit the request for the metadata, or that to the leader.
    let frozen = ["no broker responds (", ", does not respond"];
    for (signal, causes) in [(Signal::STOP, &frozen[..]), (Signal::KILL, &["Connection refused"])] {
        let (node, shell) = node_with_orders(Server::new(2)).await;
        let mut producer = Process::spawn(&node, "produce orders --timeout 5");
        let mut consumers = ["--follow", "--group g", "--share-group s"].map(|mode| {
            Process::spawn(&node, &format!("consume orders --from-beginning {mode} --timeout 5"))
        });
        producer.write("first\n");
        for consumer in &mut consumers {
            consumer.prints("first").await;
        }
        if signal == Signal::STOP {
            // This lasts longer than the timeout of the other commands.
            shell.run("consume orders --follow --idle-timeout 6", "").unwrap();
        }
        producer.write("second\n");
        for consumer in &mut consumers {
            consumer.prints("second").await;
        }
        let mut load = Process::spawn(&node, "perf ping --rate 20 --duration 600 --timeout 5");
        load.prints("\n").await;

        node.signal(signal);
        let started = Instant::now();
        eventually("the broker is gone", async || shell.run("topic list --timeout 0.3", "").err()).await;
        producer.write("third\n");
        for process in consumers.iter_mut().chain([&mut producer]) {
            let output = process.failure().await;
            let is_explained = output.contains("waiting: ") && output.contains("timed out after 5s");
            assert!(is_explained && causes.iter().any(|it| output.contains(it)), "{output}");
        }
        assert!(producer.output().contains("2 of 3 records were delivered"));
        load.failure().await;
        assert!(started.elapsed() < BOUND);
        let cause = if signal == Signal::STOP { "frozen" } else { "Is a broker running there?" };
        assert_failures(
            &shell,
            &[("produce orders", cause), ("consume orders -g g", cause), ("txn list", cause)],
        );
    }
}

#[tokio::test]
async fn coordinator_topic_that_cannot_be_created_is_named() {
    let groups = Server::new(2).set("offsets.topic.replication.factor", "3");
    let shares = Server::new(2)
        .set("share.coordinator.state.topic.replication.factor", "3")
        .set("transaction.state.log.replication.factor", "3");
    let ((_groups, no_groups), (_shares, no_shares)) =
        tokio::join!(node_with_orders(groups), node_with_orders(shares));
    let cause = "cannot be created with fewer brokers";
    let lines = ["consume orders --group g", "consume orders --share-group s", "group describe g"];
    assert_failures(&no_groups, &lines.map(|line| (line, cause)));
    assert_failures(&no_shares, &[("consume orders --share-group s", cause), ("txn describe t", cause)]);
}

#[tokio::test]
async fn unreachable_advertised_address_is_named() {
    let (mut node, shell) = node_with_orders(Server::new(2)).await;
    shell.run("consume orders --group g --count 1", "").unwrap();
    node.stop(Signal::TERM).await;
    let mut node = node.set("advertised.listeners", "PLAINTEXT://broker.invalid:9092");
    node.start().await;
    let lines = [
        "produce orders",
        "consume orders",
        "consume orders --follow",
        "consume orders --group g",
        "consume orders --share-group s",
        "topic describe orders",
        "group list",
        "group describe g",
        "txn list",
        "perf consume orders",
    ];
    assert_failures(&shell, &lines.map(|line| (line, "A broker advertises broker.invalid:9092")));
    assert_failures(&shell, &[("broker list", "make broker.invalid:9092 reachable")]);
}

#[tokio::test]
async fn commands_report_the_parts_that_a_stopped_broker_takes_offline() {
    let (mut nodes, shell) = cluster("1").await;
    shell.run("topic create lost --replica-assignment 3", "").unwrap();
    shell.run("topic create strict --replica-assignment 1:2:3 --config min.insync.replicas=3", "").unwrap();
    // Each of these ids belongs to another partition of the offsets topic.
    for group in ["a", "b", "c"] {
        shell.prints(&format!("group reset {group} --topic lost --to-earliest"), "", "lost").await;
    }
    shell.fails("txn describe etl", "does not exist");
    nodes[2].stop(Signal::TERM).await;

    let leaderless = "partition 0 of topic `lost` has no leader";
    assert_failures(
        &shell,
        &[
            ("produce lost", leaderless),
            ("produce strict", "min.insync.replicas"),
            ("consume lost", leaderless),
            ("consume lost --follow", leaderless),
            ("topic describe strict lost", "the offsets of lost-0 are missing"),
            ("group list", "some groups may be missing: 1 of 3 partitions of `__consumer_offsets`"),
            ("group list --json", "Their replicas are on broker 3"),
            ("group describe", "the offsets of lost-0 are missing"),
            ("txn list", "some transactions may be missing"),
            ("txn find-hanging lost", "cannot search 1 partition"),
        ],
    );
    let groups = shell.run("group list", "").unwrap_err();
    assert_eq!(groups.lines().filter(|line| line.contains("Empty") && line.ends_with('?')).count(), 2);
    assert!(groups.contains(&format!("the lag of 2 groups is unknown: {leaderless}")), "{groups}");
    let topics = rows(&shell.run("topic list --sort size", "").unwrap());
    assert_eq!(topics[1..3], ["strict 1 3 0 B", "lost 1 1 ?"]);
}

#[tokio::test]
async fn group_consumer_and_producer_survive_the_failover_of_a_frozen_coordinator() {
    let (nodes, shell) = cluster("3").await;
    let coordinator = nodes[0].client().await.group_coordinator("g").await.unwrap().0;
    let other = coordinator % 3 + 1;
    let third = (coordinator + 1) % 3 + 1;
    let node = |id: i32| &nodes[usize::try_from(id - 1).unwrap()];
    let assignment = format!("{other}:{third},{coordinator}:{other}");
    shell
        .run(&format!("topic create t --replica-assignment {assignment} -c min.insync.replicas=1"), "")
        .unwrap();
    shell.prints("topic describe t", "", "").await;
    let mut consumer = Process::spawn(node(other), "consume t --group g");
    let mut producer = Process::spawn(node(other), "produce t --partition 1");
    producer.write("before\n");
    consumer.prints("before").await;

    node(coordinator).signal(Signal::STOP);
    producer.write("during\n");
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node(other).address());
    // The consumer receives this record at once, and sends its commit to the frozen coordinator.
    shell.run("produce t --partition 0 --acks 1", "committed\n").unwrap();
    consumer.prints("committed").await;
    consumer.prints("during").await;
    shell.prints("group describe g --no-time", "", ", 0 records behind").await;
    producer.write("after\n");
    consumer.prints("after").await;
}
