//! The spellings that the client commands accept, and their errors for mistyped names and wrong ports.

use std::io::Read;
use std::process::{Command, Stdio};

use ottla_protocol::types::BrokerId;
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::command::Shell;
use crate::harness::{Server, free_ports};

/// Starts a node with the topic `orders`, whose only partition has the records `a`, `b` and `c`.
pub async fn node_with_orders(node: Server) -> (Server, Shell) {
    let mut node = node
        .set("offsets.topic.num.partitions", "2")
        .set("share.coordinator.state.topic.num.partitions", "2")
        .set("transaction.state.log.num.partitions", "2")
        .set("group.initial.rebalance.delay.ms", "0");
    node.start().await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    shell.run("topic create orders", "").unwrap();
    shell.prints("topic describe orders", "", "orders").await;
    shell.run("produce orders", "a\nb\nc\n").unwrap();
    (node, shell)
}

#[tokio::test]
async fn options_may_precede_commands_that_use_them() {
    let (node, _) = node_with_orders(Server::new(2)).await;
    let shell = Shell::default();
    let address = node.address();
    for line in
        ["-b HOST --json topic list", "--json topics -b HOST ls", "--timeout 1m topic --list --json -bHOST"]
    {
        let output = shell.run(&line.replace("HOST", &address), "").unwrap();
        assert!(output.contains(r#""topic":"orders""#), "{line}: {output}");
    }
    shell.fails("-b localhost serve", "unexpected argument '-b'");
    shell.fails("--timeout 5 log dump x", "unexpected argument '--timeout'");
    shell.fails("-b localhost topc list", "similar subcommand");
    assert!(!shell.run("serve --help", "").unwrap().contains("--bootstrap-server"));
}

#[tokio::test]
async fn spellings_of_kafka_and_rpk_are_accepted() {
    let (node, shell) = node_with_orders(Server::new(2)).await;
    let check = |line: &str, expected: &str| {
        let line = line.replace("HOST", &node.address());
        assert_eq!(shell.run(&line, "").as_deref(), Ok(expected), "{line}");
    };
    check("consume --topic orders --from-beginning --max-messages 2 --brokers PLAINTEXT://HOST", "a\nb\n");
    check("topic consume orders -o -1 --bootstrap-servers INTERNAL://HOST,[::1]:1 --timeout 60000ms", "c\n");
    check("consume orders --offset 1 --isolation-level read_committed -X client.id=me", "b\nc\n");
    check("consume orders --from-beginning --timeout-ms 300", "a\nb\nc\n");
    check("consume orders --group billing --from-beginning --max-messages 2", "a\nb\n");
    check("consume orders --group billing --from-beginning --timeout-ms 1000", "c\n");
    check("consume orders --group latecomer --from end --idle-timeout 0.3", "");

    // Like Kafka's tool, this spelling changes nothing without --execute.
    let reset = "groups --reset-offsets --group billing --topic orders --to-offset 1";
    shell.run(reset, "").unwrap();
    shell.prints("groups --describe --group billing", "", "0 records behind").await;
    shell.run(&format!("{reset} --execute"), "").unwrap();
    check("consume orders -g billing -n 1", "b\n");

    let produce =
        "topic produce --topic orders --acks -1 --property parse.key=true --property key.separator=:";
    shell.run(produce, "k:v\n").unwrap();
    check(
        "consume orders -o 2 --property print.key=true --property print.offset=true",
        "Offset:2\tnull\tc\nOffset:3\tk\tv\n",
    );
    shell.fails("consume orders --property value.deserializer=X", "value.deserializer is not supported");
    shell.fails("produce orders --producer-property linger.ms=1", "-X cannot set linger.ms");
    for scheme in ["SSL", "SASL_SSL", "external_tls"] {
        shell.fails(&format!("topic list -b {scheme}://{}", node.address()), "For a plaintext port");
    }
    shell.fails("topic list -b broker.invalid", "broker.invalid:9092");
    shell.fails("config check --join SSL://broker.invalid", "does not configure TLS");
    shell.fails("health -u broker.invalid", "http://broker.invalid:9404/");
    let note = "note: these outlive a topic, and apply to a new one of its name: group configs, Iceberg \
                tables, schemas, schema settings, ACLs";
    check("topics rm --topic orders", &format!("deleted topic orders\n{note}\n"));
}

#[tokio::test]
async fn mistyped_names_are_reported_with_the_nearest_name() {
    let (_node, shell) = node_with_orders(Server::new(2).set("auto.create.topics.enable", "false")).await;
    shell.run("consume orders --group billing --count 1", "").unwrap();
    shell.run("user create alice", "secret\n").unwrap();
    shell.prints("user list", "", "alice").await;
    let check = |expected: &str, lines: &[&str]| {
        std::thread::scope(|scope| {
            for line in lines {
                scope.spawn(|| shell.fails(line, expected));
            }
        });
    };
    check(
        "topic `odrers` does not exist\n  Did you mean `orders`?",
        &[
            "consume odrers",
            "consume odrers --group g",
            "consume odrers --share-group s",
            "topic describe odrers",
            "topic alter odrers --partitions 2",
            "topic alter odrers --set retention.ms=1",
            "topic delete odrers",
            "topic delete-records --topic odrers --all",
            "cluster elect-leaders --topic odrers",
            "topic delete odrers --dry-run",
            "group reset billing --topic odrers --to-earliest",
            "group delete-offsets billing --topic odrers",
            "txn find-hanging odrers",
            "txn abort odrers --partition 0 --start-offset 0",
            "perf consume odrers",
            "perf produce odrers",
        ],
    );
    check("did not create it; use `ottla topic create`\n  Did you mean `orders`?", &["produce odrers"]);
    check(
        "topic `orders` has no partition 7, only 0 to 0",
        &[
            "produce orders --partition 7",
            "consume orders --partition 7",
            "group reset billing --topic orders:7 --to-earliest",
            "group delete-offsets billing --topic orders:7",
            "txn find-hanging orders --partition 7",
            "txn abort orders --partition 7 --start-offset 0",
        ],
    );
    check(
        "group `biling` does not exist\n  Did you mean `billing`?",
        &[
            "group describe biling",
            "group delete biling",
            "group reset biling --all-topics --to-earliest",
            "group delete-offsets biling --topic orders",
        ],
    );
    check(
        "Did you mean `retention.ms`?",
        &[
            "topic create other --config retention.m=1",
            "topic alter orders --set retention.m=1",
            "topic alter orders --delete retention.m",
        ],
    );
    check(
        "Did you mean `share.isolation.level`?",
        &[
            "group alter g --set share.isolation.levl=read_committed",
            "group alter g --delete share.isolation.levl",
        ],
    );
    check("user `alise` does not exist\n  Did you mean `alice`?", &["user alter alise", "user delete alise"]);
    check("transactional ID `etl` does not exist", &["txn describe etl"]);
}

#[tokio::test]
async fn produce_reports_the_topic_that_it_creates() {
    let (_node, shell) = node_with_orders(Server::new(2)).await;
    let output = shell.run("produce order", "a\n").unwrap();
    assert!(
        output.contains("created topic `order`, which did not exist\n  Did you mean `orders`?"),
        "{output}"
    );
    assert!(!shell.run("produce order", "a\n").unwrap().contains("created"));
    shell.fails("consume returns --group g", "topic `returns` does not exist");
}

#[tokio::test]
async fn ports_that_are_not_client_listeners_are_recognized() {
    let http = format!("127.0.0.1:{}", free_ports());
    let (node, shell) = node_with_orders(Server::new(2).set("ottla.http.listener", &http)).await;
    for command in ["topic list", "diagnose"] {
        shell.fails(&format!("{command} -b {http}"), "is an HTTP port");
        shell.fails(&format!("{command} -b 127.0.0.1:{}", node.port + 1), "is a controller listener");
    }
}

#[tokio::test]
async fn closed_pipe_is_quiet() {
    let (node, _) = node_with_orders(Server::new(2)).await;
    let run = |line: &str, is_stderr_closed: bool| {
        let (_, closed) = std::io::pipe().unwrap();
        let (mut stderr, open) = std::io::pipe().unwrap();
        let status = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(line.split_whitespace())
            .env_clear()
            .env("OTTLA_BOOTSTRAP", node.address())
            .stdin(Stdio::null())
            .stderr(if is_stderr_closed {
                drop(open);
                closed.try_clone().unwrap()
            } else {
                open
            })
            .stdout(closed)
            .status();
        let mut text = String::new();
        stderr.read_to_string(&mut text).unwrap();
        (status.unwrap().code(), text)
    };
    let dump = format!("log dump {}", node.path("data/orders-0").display());
    for line in [
        "consume orders",
        "topic describe --json",
        "group list",
        "cluster features",
        "produce orders --json",
        "profile list",
        "storage random-uuid",
        "completion bash",
        "kafka-topics --help",
        &dump,
    ] {
        assert_eq!(run(line, false), (Some(0), String::new()), "{line}");
    }
    assert_eq!(run("produce orders", true).0, Some(0));
    assert_eq!(run("consume missing", true).0, Some(1));
}

/// Returns a pipe whose reader has exited.
fn closed_pipe() -> Stdio {
    let (_, writer) = std::io::pipe().unwrap();
    writer.into()
}

#[tokio::test]
async fn closed_pipe_neither_stops_a_change_nor_hides_a_failed_check() {
    let mut cluster = Cluster::start([node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 3,3,3").await;

    let mut drain = cluster.shell.spawn("cluster drain 3 --at-a-time 1", closed_pipe());
    assert_eq!(drain.exit_code().await, Some(0), "{}", drain.stderr());
    cluster.wait_for_partitions("orders", |partition| !partition.replicas.contains(&BrokerId(3))).await;

    cluster.nodes[2].stop(Signal::TERM).await;
    cluster.wait_for("cluster", |status| status["brokers"][2]["state"] == "fenced").await;
    assert_eq!(cluster.shell.spawn("cluster", closed_pipe()).exit_code().await, Some(1));
}

#[tokio::test]
async fn closed_pipe_ends_a_command_that_follows() {
    let (_node, shell) = node_with_orders(Server::new(2).set("ottla.audit.enable", "true")).await;
    shell.prints("audit", "", "orders").await;

    for line in ["consume orders --from beginning --follow", "audit --follow"] {
        assert_eq!(shell.spawn(line, closed_pipe()).exit_code().await, Some(0), "{line}");
    }
}
