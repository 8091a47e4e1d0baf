//! Command lines that resemble a deletion, and those written for other tools.

use ottla_metadata::inventory::Operation;
use rustix::process::Signal;

use crate::command::Shell;
use crate::command_line::node_with_orders;
use crate::harness::Server;

#[tokio::test]
async fn misplaced_words_delete_nothing() {
    let (_node, shell) = node_with_orders(Server::new(2)).await;
    shell.run("consume orders --group billing --count 1", "").unwrap();
    shell.run("topic --delete retention.ms alter orders", "").unwrap();
    shell.run("group --delete consumer.session.timeout.ms alter billing", "").unwrap();
    shell.fails("topic --topic orders --delete retention.ms", "Usage:");
    shell.fails("topic delete orders nosuch", "no topic was deleted");
    shell.fails("group delete billing nosuch", "no group was deleted");
    assert_eq!(shell.run("consume orders --group billing --count 1", "").unwrap(), "b\n");
    shell.prints("group --delete --group billing", "", "deleted group billing").await;
    let output = shell.run("topic delete orders nosuch --if-exists", "").unwrap();
    assert_eq!(output, format!("deleted topic orders\nnote: {}\n", Operation::TopicDeletion.note()));
}

#[tokio::test]
async fn further_spellings_are_accepted() {
    let (node, shell) = node_with_orders(Server::new(2)).await;
    shell.run("consume orders --group billing --count 1", "").unwrap();
    for (position, lag) in [("start", ", 3 records"), ("end", ", 0 records")] {
        shell.run(&format!("group seek billing --to {position}"), "").unwrap();
        for view in ["state", "members", "offsets"] {
            shell.prints(&format!("group --describe --group billing --{view}"), "", lag).await;
        }
    }
    shell.prints("topic trim-prefix orders --offset 2", "", "deleted 2 offsets").await;
    shell.run("topic create strict --set min.insync.replicas=2", "").unwrap();
    shell.prints("topic describe strict", "", "min.insync.replicas = 2").await;
    shell.fails("produce orders hello", "echo hello | ottla produce");

    let shell = shell.with("XDG_CONFIG_HOME", node.path("config").display());
    shell.run("profile create p -b localhost", "").unwrap();
    assert!(shell.run("profile delete p --dry-run", "").unwrap().contains("would delete profile p"));
    shell.run("profile show p", "").unwrap();
}

#[tokio::test]
async fn filters_select_unhealthy_partitions() {
    let mut first = Server::new(2);
    let mut second = Server::new(2);
    first.start().await;
    second.arguments.extend(["--join".into(), first.address()]);
    second.arguments.extend(["--set".into(), "process.roles=broker".into()]);
    second.start().await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", first.address());
    shell.prints("topic create a --replica-assignment 1:2 -c min.insync.replicas=1", "", "created").await;
    shell.run("topic create b --replica-assignment 1:2 -c min.insync.replicas=2", "").unwrap();
    shell.run("topic create c --replica-assignment 1 -c min.insync.replicas=2", "").unwrap();
    second.stop(Signal::TERM).await;
    shell.prints("topic --describe --under-replicated-partitions", "", "a (1 partition").await;
    for (filter, expected) in [("under-replicated", "ab"), ("under-min-isr", "b"), ("unavailable", "")] {
        let json = shell.run(&format!("topic --describe --{filter}-partitions --json"), "").unwrap();
        let topics: Vec<serde_json::Value> = serde_json::from_str(&json).unwrap();
        assert_eq!(topics.iter().map(|it| it["topic"].as_str().unwrap()).collect::<String>(), expected);
    }
}

#[tokio::test]
async fn failed_reset_of_kafkas_tool_is_no_success() {
    let (node, shell) = node_with_orders(Server::new(1)).await;
    let tool =
        format!("kafka-consumer-groups --bootstrap-server {} --reset-offsets --group g", node.address());

    shell.fails(&format!("{tool} --topic orders:99 --to-earliest --execute"), "do not exist");
    shell.run(&format!("{tool} --topic orders --to-earliest --execute"), "").unwrap();
}
