//! The convention of the commands that change something: they act by default, `--dry-run` changes nothing,
//! and destructive ones request a confirmation on a terminal.

use std::io::Write;
use std::process::{Command, Stdio};

use ottla_client::{Producer, Record};

use crate::admin::{Cluster, node};
use crate::harness::TIMEOUT;

/// Runs a command on a pseudo-terminal, types `input`, and returns everything on the screen.
fn on_terminal(cluster: &Cluster, line: &str, input: &str) -> String {
    let command = format!("'{}' {line} -b {}", env!("CARGO_BIN_EXE_ottla"), cluster.nodes[0].address());
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", &command, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = script.spawn().expect("`script` of util-linux is installed");
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(input.as_bytes()).unwrap();
    String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn dry_runs_and_declined_confirmations_change_nothing() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node = node().set("authorizer.class.name", authorizer).set("super.users", "User:ANONYMOUS");
    let cluster = Cluster::start([node]).await;
    cluster.create("orders", "").await;
    cluster.shell.run("produce orders", "a\nb\n").unwrap();
    cluster.run("group reset billing --topic orders --to-offset 1");
    cluster.run("acl add alice --producer --topic orders");
    cluster.run("user create alice --generate-password");
    cluster.run("quota set --user alice --produce 1MB");
    cluster.shell.prints("quota list", "", "alice").await;
    let state = || {
        ["topic describe", "group describe --no-time", "acl list", "user list", "quota list"]
            .map(|it| cluster.run(it))
    };
    let before = state();

    for line in [
        "topic create returns",
        "topic alter orders --partitions 2 --set retention.ms=1",
        "topic delete orders",
        "topic delete orders --yes",
        "group alter billing --set consumer.session.timeout.ms=50000",
        "group reset billing --all-topics --to-latest",
        "group delete billing",
        "group delete-offsets billing --topic orders",
        "acl add bob --producer --topic orders",
        "acl remove alice --all",
        "user create bob",
        "user delete alice",
        "quota set --user bob --fetch 1MB",
        "quota delete --user alice",
    ] {
        cluster.prints(&format!("{line} --dry-run"), "dry run: nothing was changed");
    }
    for (line, expected) in [
        ("topic alter orders --set retention.ms=soon", "soon"),
        ("topic delete returns", "does not exist"),
        ("quota set --ip 10.0.0.7 --produce 1MB", "producer_byte_rate"),
        ("txn abort orders --partition 0 --start-offset 0", "no open transaction"),
    ] {
        cluster.shell.fails(&format!("{line} --dry-run"), expected);
    }
    cluster.prints(
        "broker alter --all --set log.retention.ms=7 --dry-run",
        "168 (7 d) from log.retention.hours -> 7 ms",
    );

    let reset = "group reset billing --all-topics --to-latest";
    for (line, subject) in [
        (reset, "orders"),
        ("acl remove alice --all", "orders"),
        ("topic delete-records orders --all", "orders"),
        ("topic delete orders", "orders"),
        ("topic alter orders --set retention.ms=1", "retention.ms"),
        ("broker alter 1 --set ottla.lost.log.dir.ids=AAAAAAAAAAAAAAAAAAAABw", "ottla.lost.log.dir.ids"),
        ("topic alter orders --partitions 2", "orders"),
        ("group delete billing", "billing"),
        ("group delete-offsets billing --topic orders", "billing"),
        ("user delete alice", "alice"),
    ] {
        let screen = on_terminal(&cluster, line, "\n");
        assert!(screen.contains(subject) && screen.contains("canceled: nothing was changed"), "{screen}");
    }
    assert_eq!(state(), before);

    let offset = || cluster.json(&format!("{reset} --dry-run"))[0]["old_offset"].clone();
    on_terminal(&cluster, reset, "y\n");
    assert_eq!(offset(), 2);
    on_terminal(&cluster, "group reset billing --all-topics --to-earliest --execute", "");
    assert_eq!(offset(), 0);
}

#[tokio::test]
async fn live_transaction_is_only_ended_as_a_whole() {
    let cluster = Cluster::start([node().set("transaction.state.log.num.partitions", "2")]).await;
    cluster.create("orders", "--partitions 2").await;
    let mut producer =
        Producer::builder(cluster.admin.client()).start_transactional("etl", TIMEOUT * 10).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    for partition in 0..2 {
        transaction.send(Record::new("orders").partition(partition).value("a")).await.unwrap().await.unwrap();
    }
    cluster.shell.fails("txn abort orders --partition 0 --start-offset 0", "ottla txn terminate etl");
    assert!(on_terminal(&cluster, "txn terminate etl", "\n").contains("canceled"));
    cluster.prints("txn terminate etl --dry-run", "abort its transaction in 2 partitions");
    cluster.prints("txn terminate etl", "fenced the producer of etl");
    assert!(transaction.commit().await.is_err());
    for partition in 0..2 {
        cluster.shell.fails(
            &format!("txn abort orders --partition {partition} --start-offset 0"),
            "no open transaction",
        );
    }
}
