//! `ottla migrate check` on configuration files and on nodes of Ottla. The suite `zookeeper` runs it beside
//! Apache Kafka.

use std::fs;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::command::Shell;
use crate::harness::{Server, eventually, free_ports};
use crate::secure_mode::{admin, secure_node};

const SECRET: &str = "s3cret-2236";

/// Returns the JSON report, after checking that the exit code agrees with it.
fn check(shell: &Shell, arguments: &str) -> Value {
    let result = shell.run(&format!("migrate check --json {arguments}"), "");
    let (Ok(output) | Err(output)) = &result;
    assert!(!output.contains(SECRET), "{output}");
    let report: Value = serde_json::from_str(output).unwrap_or_else(|_| panic!("not JSON: {output}"));
    assert_eq!(result.is_err(), report["verdict"] == "unsafe", "{output}");
    report
}

/// Returns `true` if a problem in the list `kind` contains `text`.
fn has(report: &Value, kind: &str, text: &str) -> bool {
    report[kind].as_array().unwrap().iter().any(|problem| problem.to_string().contains(text))
}

#[test]
fn every_setting_that_prevents_a_start_is_reported_at_once() {
    let dir = TempDir::new().unwrap();
    let port = free_ports();
    let file = dir.path().join("server.properties");
    let data = dir.path().join("data");
    let base = format!(
        "listeners=A://127.0.0.1:{port},B://127.0.0.1:{},C://127.0.0.1:{}\ninter.broker.listener.name=A\n\
         listener.security.protocol.map=A:PLAINTEXT,B:SASL_SSL,C:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         log.dirs={}\nsasl.enabled.mechanisms=PLAIN\n",
        port + 1,
        free_ports(),
        data.display()
    );
    let handler = "listener.name.b.plain.sasl.server.callback.handler.class";
    let settings = [
        ("authorizer.class.name=a.Authorizer".to_owned(), "authorizer.class.name is not supported"),
        ("principal.builder.class=a.Builder".into(), "principal.builder.class is not supported"),
        ("create.topic.policy.class.name=a.Policy".into(), "create.topic.policy.class.name is not"),
        ("client.quota.callback.class=a.Quota".into(), "client.quota.callback.class is not"),
        ("remote.log.storage.system.enable=true".into(), "remote.log.storage.system.enable needs a store"),
        ("replica.selector.class=a.Selector".into(), "replica.selector.class must be"),
        ("confluent.tier.feature=true".into(), "Confluent's tiered storage"),
        ("num.partitions=many".into(), "Invalid value many"),
        ("config.providers=vault\nconfig.providers.vault.class=a.Vault".into(), "a.Vault cannot be loaded"),
        (format!("ssl.keystore.location=/missing.jks\nssl.keystore.password={SECRET}"), "TLS for listener B"),
        (format!("{handler}=a.Handler"), "names the class a.Handler"),
        (
            format!("listener.name.b.plain.sasl.jaas.config=a.Module required key=\"{SECRET}\";"),
            "module a.Module",
        ),
        ("metric.reporters=a.Reporter\nconfluent.license=none".into(), "cannot read the JAAS file"),
    ];
    let lines: Vec<_> = settings.iter().map(|(lines, _)| lines.as_str()).collect();
    let jvm = format!(
        "-javaagent:/agent.jar=token={SECRET} -Djava.security.auth.login.config=/missing.conf -Djdk.tls.a={SECRET}"
    );
    let shell = Shell::default().with("KAFKA_OPTS", jvm);
    let kraft = "process.roles=broker\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                 controller.quorum.voters=2@127.0.0.1:1";
    let zookeeper = "broker.id=1\nzookeeper.connect=127.0.0.1:1\nzookeeper.connection.timeout.ms=100";
    for (kind, mode, failure) in
        [("kraft", kraft, "not formatted"), ("zookeeper", zookeeper, "credentials for ZooKeeper")]
    {
        fs::write(&file, format!("{base}{mode}\n{}", lines.join("\n"))).unwrap();
        let arguments = format!("--config {} --set ssl.key.password={SECRET}", file.display());
        let report = check(&shell, &arguments);
        assert_eq!(report["kind"], kind);
        for text in settings.iter().map(|(_, text)| *text).chain([failure, "cannot be checked"]) {
            assert!(has(&report, "blockers", text), "{text}: {report:#}");
        }
        for text in ["metric.reporters", "only Confluent Server", "-javaagent:/agent.jar", "-Djdk.tls.a: "] {
            assert!(has(&report, "warnings", text), "{text}: {report:#}");
        }
        let text = shell.run(&format!("migrate check {arguments}"), "").unwrap_err();
        assert!(text.contains("\nThe move is unsafe: ") && !text.contains(SECRET), "{text}");
        assert!(!data.exists());
    }
}

#[test]
fn unreadable_file_and_unreachable_broker_are_blockers() {
    let report = check(&Shell::default(), "--config /missing.properties");
    assert!(has(&report, "blockers", "cannot read configuration file"), "{report:#}");
    let report = check(&Shell::default(), &format!("-b 127.0.0.1:{}", free_ports()));
    assert!(has(&report, "blockers", "cannot be checked") && report["kind"].is_null(), "{report:#}");
}

#[test]
fn file_of_another_program_is_rejected_and_no_command_suggests_a_new_node() {
    let dir = TempDir::new().unwrap();
    let shell = Shell::default();
    let path = dir.path().join("zookeeper.properties");
    fs::write(&path, "dataDir=/tmp/zookeeper\nclientPort=2181\n").unwrap();
    let file = path.display();
    let data = dir.path().join("data");
    let report = check(&shell, &format!("{file} --data-dir {}", data.display()));
    assert!(has(&report, "blockers", "is not the configuration of a broker"), "{report:#}");
    assert!(!has(&report, "plan", "ottla serve"), "{report:#}");

    shell.fails(&format!("migrate rollback {file}"), "zookeeper.properties is not the configuration of");
    shell.fails("migrate rollback", "--config is missing");
    for command in ["check", "status", "finalize", "roll --to ottla"] {
        let text = shell.run(&format!("migrate {command} -b 127.0.0.1:{}", free_ports()), "").unwrap_err();
        assert!(text.contains("start it by hand") && !text.contains("ottla serve"), "{text}");
    }
}

#[tokio::test]
async fn credentials_come_from_the_node_and_missing_permissions_are_blockers() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    admin.prints("topic create hidden", "", "created").await;
    admin.run("user create alice", &format!("{SECRET}\n")).unwrap();
    let own = node.arguments.join(" ");
    eventually("the node is safe", async || {
        (check(&Shell::default(), &own)["verdict"] == "safe").then_some(())
    })
    .await;
    let report = check(&Shell::default(), &own);
    assert_eq!((&report["nodes"][0]["program"], &report["quorum"]), (&"ottla".into(), &"dynamic".into()));

    let alice = admin.with("OTTLA_SASL_USER", "alice").with("OTTLA_SASL_PASSWORD", SECRET);
    alice.prints("topic list --json", "", "[]").await;
    assert!(has(&check(&alice, ""), "blockers", "CLUSTER_AUTHORIZATION_FAILED"));
    admin.run("acl add alice --cluster --operation describe --operation describe-configs", "").unwrap();
    let only_blocker = async || {
        let report = check(&alice, "");
        (report["blockers"].as_array().unwrap().len() == 1).then_some(report)
    };
    let report = eventually("only the topic is denied", only_blocker).await;
    assert!(has(&report, "blockers", "hidden: Topic authorization failed"), "{report:#}");
}

#[tokio::test]
async fn stopped_node_and_directory_of_another_cluster_are_blockers() {
    let mut first = Server::new(2);
    let mut second = Server::new(2);
    let mut other = Server::new(1);
    first.start().await;
    second.arguments.extend([
        "--join".into(),
        first.address(),
        "--set".into(),
        "process.roles=broker".into(),
    ]);
    second.start().await;
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", first.address());
    shell.prints("topic create a --replica-assignment 1:2 -c min.insync.replicas=1", "", "created").await;
    shell.run("topic create b --replica-assignment 2", "").unwrap();
    shell.prints("migrate check", "", "The move is safe").await;

    other.start().await;
    let report = check(&shell, &other.arguments.join(" "));
    assert!(has(&report, "blockers", "but the running cluster has"), "{report:#}");

    second.stop(Signal::TERM).await;
    let expected = ["node 2", "1 offline partition", "1 under-replicated partition"];
    let has_all = async || {
        let report = check(&shell, "");
        expected.iter().all(|subject| has(&report, "blockers", subject)).then_some(())
    };
    eventually("the stopped node and its partitions are reported", has_all).await;
}
