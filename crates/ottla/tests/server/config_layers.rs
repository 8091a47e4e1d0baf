//! Nodes that start from Kafka's example files, from partial files and from environment variables.

use std::fs;
use std::path::Path;
use std::process::Command;

use ottla_protocol::messages::metadata_request::MetadataRequest;
use rustix::process::Signal;

use crate::command::Shell;
use crate::harness::Server;

/// The settings that the example files of Kafka 3.9 and 4.x have in common.
const STOCK: &str = "
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,\
SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
num.partitions=1
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

/// Returns a node that has only this file, in which 9092 and 9093 stand for its ports.
fn with_file(text: &str) -> Server {
    let mut node = Server::new(2);
    let text = text.replace(":9092", ":CLIENT").replace(":9093", &format!(":{}", node.port + 1));
    let text = text.replace(":CLIENT", &format!(":{}", node.port));
    let path = node.path("server.properties");
    fs::write(&path, format!("{text}\nlog.dirs={}", node.path("data").display())).unwrap();
    node.arguments = vec!["--config".into(), path.display().to_string()];
    node.set("ottla.shard.count", "2")
}

async fn start_error(node: &mut Server) -> String {
    node.spawn();
    assert!(!node.wait_for_exit().await.success());
    node.output()
}

/// Runs the command in the error of an unformatted node.
async fn format_as_suggested(node: &mut Server) {
    let error = start_error(node).await;
    let command = error.lines().find(|line| line.starts_with("  ottla storage format")).expect(&error);
    let bin = Path::new(env!("CARGO_BIN_EXE_ottla")).parent().unwrap();
    let output = Command::new("/bin/sh").args(["-c", command]).env_clear().env("PATH", bin).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

#[track_caller]
fn assert_warns_only_about_security(node: &Server) {
    let output = node.output();
    let warnings = output.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
    // An overloaded machine may pause the node.
    let warnings = warnings.filter(|line| !line.contains("node was paused") && !line.contains("slow step"));
    let (expected, others): (Vec<_>, Vec<_>) = warnings.partition(|it| it.contains("open to the network"));
    assert!(!expected.is_empty() && others.is_empty(), "{output}");
}

#[tokio::test]
async fn stock_server_properties_start_with_only_the_security_warning() {
    for quorum in [
        "controller.quorum.voters=1@localhost:9093\nadvertised.listeners=PLAINTEXT://localhost:9092",
        "controller.quorum.bootstrap.servers=localhost:9093
         advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    ] {
        let mut node = with_file(&format!(
            "{STOCK}{quorum}\nprocess.roles=broker,controller\nnode.id=1
             listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ninter.broker.listener.name=PLAINTEXT"
        ));
        format_as_suggested(&mut node).await;
        node.start().await;
        Shell::default().prints(&format!("topic create orders -b {}", node.address()), "", "orders").await;
        assert_warns_only_about_security(&node);
        assert!(node.output().contains("num.io.threads,num.network.threads"));
    }
}

#[tokio::test]
async fn stock_controller_and_broker_properties_form_a_cluster() {
    let mut controller = with_file(&format!(
        "{STOCK}process.roles=controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093
         listeners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://localhost:9093"
    ));
    let mut broker = with_file(&format!(
        "{STOCK}process.roles=broker\nnode.id=2\ncontroller.quorum.bootstrap.servers=localhost:{}
         listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://localhost:9092",
        controller.port + 1
    ));
    for node in [&mut controller, &mut broker] {
        node.arguments.extend(["--cluster-id".into(), "stock".into()]);
        node.start().await;
        assert_warns_only_about_security(node);
    }
    Shell::default().prints(&format!("topic create orders -b {}", broker.address()), "", "orders").await;
}

#[tokio::test]
async fn cluster_id_formats_empty_directory_and_rejects_that_of_another_cluster() {
    let mut node = with_file(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER
         listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    );
    for name in ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "OTTLA_DEFAULT_CLUSTER_ID"] {
        let id = if name.contains("DEFAULT") { "other" } else { "not-a-uuid" };
        node.environment = vec![(name.into(), id.into())];
        node.start().await;
        let metadata = node.connection().await.send(&MetadataRequest::default()).await.unwrap();
        assert_eq!(metadata.cluster_id.as_deref(), Some("not-a-uuid"));
        node.stop(Signal::TERM).await;
    }
    node.environment = vec![("CLUSTER_ID".into(), "other".into())];
    assert!(start_error(&mut node).await.contains("cluster not-a-uuid, but CLUSTER_ID is other"));
}

#[tokio::test]
async fn partial_file_joins_with_advertised_name() {
    let mut first = Server::new(2);
    first.start().await;
    let mut second = with_file("broker.rack=b\nlisteners=PLAINTEXT://:9092");
    second.arguments.extend(["--advertise".into(), "localhost".into()]);
    second.environment = vec![("OTTLA_JOIN".into(), first.address()), ("CLUSTER_ID".into(), "other".into())];
    assert!(start_error(&mut second).await.contains("the configured cluster id is other"));
    second.environment.pop();
    second.start().await;
    let metadata = second.connection().await.send(&MetadataRequest::default()).await.unwrap();
    let broker = metadata.brokers.iter().find(|broker| broker.node_id == 2).unwrap();
    assert_eq!((broker.host.as_str(), broker.rack.as_deref()), ("localhost", Some("b")));
}

#[tokio::test]
async fn secure_node_has_certificate_for_advertised_name() {
    let mut node = with_file("num.partitions=3");
    // The wildcard listeners alone would not put this address into the certificate.
    let flags = ["--secure", "--listen", "0.0.0.0:0", "--advertise", "127.0.0.2"];
    node.arguments.extend(flags.map(String::from));
    node.start().await;
    let login = node.path("data/client.properties");
    assert!(fs::read_to_string(&login).unwrap().contains("bootstrap.servers=127.0.0.2:"));
    let admin = Shell::default().with("OTTLA_COMMAND_CONFIG", login.display());
    admin.prints("topic create orders", "", "orders").await;
}

#[test]
fn config_check_and_storage_format_read_the_environment() {
    let node = Server::new(1);
    let shell = Shell::default()
        .with("KAFKA_PROCESS_ROLES", "broker")
        .with("KAFKA_NODE_ID", 4)
        .with("KAFKA_LOG_DIRS", node.path("data").display())
        .with("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .with("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:1")
        .with("KAFKA_SSL_KEY_PASSWORD", "s3cret")
        .with("KAFKA_SSL_KEY_PASWORD", "s3cret");
    shell.fails("config check", "is not formatted");
    shell.fails("config check --json", r#""valid":false"#);
    shell.fails("storage format", "the cluster id is missing");
    shell.with("CLUSTER_ID", "a").run("storage format", "").unwrap();
    shell.fails("config check --node-id 5", "belongs to node 4");

    let text = shell.run("config check", "").unwrap();
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("node.id=4 # KAFKA_NODE_ID") && !words.contains("num.partitions"), "{text}");
    assert!(words.contains("did you mean KAFKA_SSL_KEY_PASSWORD?") && !words.contains("s3cret"), "{text}");
    let json = shell.run("config check --all --json", "").unwrap();
    let report: serde_json::Value = serde_json::from_str(&json).unwrap();
    let mut configs = report["configs"].as_array().unwrap().iter();
    assert_eq!(configs.find(|it| it["key"] == "num.partitions").unwrap()["layer"], "default");
    assert!(report["valid"] == true && !json.contains("s3cret"));
}

#[tokio::test]
async fn bitnami_users_of_new_cluster_log_in_with_scram() {
    let mut node = with_file("listeners=SASL_PLAINTEXT://127.0.0.1:9092");
    let variables = [
        ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "SASL_PLAINTEXT"),
        ("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "SCRAM-SHA-256"),
        ("KAFKA_INTER_BROKER_PASSWORD", r#"a"b\c"#),
        ("KAFKA_CLIENT_USERS", "alice"),
        ("KAFKA_CLIENT_PASSWORDS", "alice-secret"),
    ];
    node.environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    node.start().await;
    let login =
        |user, password| Shell::default().with("OTTLA_SASL_USER", user).with("OTTLA_SASL_PASSWORD", password);
    let list = |mechanism| format!("user list -b {} --sasl-mechanism {mechanism}", node.address());
    login("alice", "alice-secret").prints(&list("scram-sha-512"), "", "alice").await;
    login("user", r#"a"b\c"#).prints(&list("scram-sha-256"), "", "alice").await;
    login("user", "bitnami").fails(&list("scram-sha-256"), "invalid credentials");
}
