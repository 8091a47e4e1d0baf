//! Configurations that would lose data or reveal secrets, and those that only the directories contradict.

use std::fs;

use rustix::process::Signal;

use crate::command::Shell;
use crate::command_line::node_with_orders;
use crate::harness::Server;

#[tokio::test]
async fn sole_controller_without_its_metadata_log_does_not_start() {
    for quorum in [None, Some(("voters", "1@")), Some(("bootstrap.servers", ""))] {
        let mut node = Server::new(2);
        if let Some((key, id)) = quorum {
            let value = format!("{id}127.0.0.1:{}", node.port + 1);
            node = node.set(&format!("controller.quorum.{key}"), &value);
        }
        let (mut node, shell) = node_with_orders(node).await;
        node.stop(Signal::TERM).await;
        let log = node.path("data/__cluster_metadata-0");
        let backup = node.path("backup");
        fs::rename(&log, &backup).unwrap();
        node.spawn();
        assert!(!node.wait_for_exit().await.success());
        assert!(node.output().contains("restore __cluster_metadata-0 from a backup") && !log.exists());
        shell.fails(&format!("config check {}", node.arguments.join(" ")), "the metadata log is missing");

        fs::rename(&backup, &log).unwrap();
        shell.run(&format!("config check {}", node.arguments.join(" ")), "").unwrap();
        node.start().await;
        shell.prints("consume orders --count 1", "", "a").await;
    }
}

#[tokio::test]
async fn directories_with_data_are_not_bypassed() {
    let mut node = Server::new(2);
    node.start().await;
    let data = node.path("data").display().to_string();
    let other = node.path("other").display().to_string();
    let image = Shell::default().with("OTTLA_DEFAULT_DATA_DIRS", format!("{data}:{other}"));
    let text = image.with("KAFKA_LOG_DIR", node.path("applogs").display()).run("config check", "").unwrap();
    assert!(
        text.contains(&format!("log.dirs={data}")) && text.contains("no effect: KAFKA_LOG_DIR"),
        "{text}"
    );
    assert!(!image.with("KAFKA_LOG_DIR", &data).run("config check", "").unwrap().contains("no effect"));

    let both = Shell::default().with("KAFKA_LOG_DIRS", format!("{data},{other}"));
    node.stop(Signal::TERM).await;
    node.arguments[1] = format!("{data},{other}");
    node.start().await;
    both.run("config check", "").unwrap();
    both.fails(&format!("config check --data-dir {other},{data}"), "unexpected metadata location");
    both.with("OTTLA_LOG_FORMAT", "xml").fails("config check", "must be text or json");
    image.with("KAFKA_LOG_DIR", &other).fails("config check", "hold data");
}

#[test]
fn flag_keeps_the_other_part_of_its_variable() {
    let shell = Shell::default()
        .with("OTTLA_LISTEN", "0.0.0.0:7000")
        .with("OTTLA_CONTROLLER_LISTEN", 7005)
        .with("OTTLA_ADVERTISE", "foo:7010");
    let text =
        shell.run("config check --listen 7001 --controller-listen 127.0.0.1 --advertise bar", "").unwrap();
    for expected in ["PLAINTEXT://0.0.0.0:7001,CONTROLLER://127.0.0.1:7005", "PLAINTEXT://bar:7010"] {
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn lines_of_keys_and_passwords_in_urls_are_hidden() {
    let mut node = Server::new(2);
    let file = node.path("k.properties").display().to_string();
    let text = "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIEvSECRET+/x\n-----END PRIVATE KEY-----
        sasl.oauthbearer.jwks.endpoint.url=https://u:SECRET@h/x";
    fs::write(&file, text).unwrap();
    node.arguments.push(file.clone());
    node.start().await;
    let check = |format| Shell::default().run(&format!("config check {file} {format}"), "").unwrap();
    for output in [check(""), check("--json"), node.output()] {
        assert!(output.contains("k.properties:2") && !output.contains("SECRET"), "{output}");
    }
    assert!(check("").contains("https://[hidden]@h/x"));
}
