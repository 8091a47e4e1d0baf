//! `ottla support-bundle`. `unknown_states` has a bundle of a cluster without a quorum.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::read::GzDecoder;
use ottla_client::{ConfigChange, ConfigResource};

use crate::admin::{Cluster, node};
use crate::command::Shell;
use crate::harness::{Server, eventually};
use crate::mirrors::with_mirror;
use crate::secure_mode::{admin, secure_node};

/// A part of every secret and every record that a test plants.
const PLANTED: &str = "PlAnTeD";

/// Returns the text of each file of an archive, by its path below the top directory.
pub fn unpack(path: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).unwrap()));
    let files = archive.entries().unwrap().map(|entry| {
        let mut entry = entry?;
        let mut text = String::new();
        entry.read_to_string(&mut text)?;
        Ok((entry.path()?.to_str().unwrap().split_once('/').unwrap().1.to_owned(), text))
    });
    files.collect::<io::Result<_>>().unwrap()
}

#[track_caller]
fn assert_lacks(files: &BTreeMap<String, String>, secret: &str) {
    for (path, text) in files {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None, "{path}");
    }
}

#[tokio::test]
async fn bundle_has_no_planted_secret_or_record() {
    let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="u" password="PlAnTeD-jaas";"#;
    let mirror = format!(
        "bootstrap.servers=127.0.0.1:1\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={jaas}\nmirror.schema.registry.url=http://u:PlAnTeD-mirror@127.0.0.1:1"
    );
    let mut server = with_mirror(node(), &mirror)
        .set("ssl.key.password", "PlAnTeD-key")
        .set("sasl.jaas.config", jaas)
        .set("delegation.token.secret.key", "PlAnTeD-token")
        .set("my.plugin.login", "PlAnTeD-unknown")
        .set("ottla.registry.listener", "127.0.0.1:0")
        .set(
            "sasl.oauthbearer.token.endpoint.url",
            "https://u:PlAnTeD-url@idp.invalid/token?code=PlAnTeD-query",
        );
    server.environment.push(("AWS_SECRET_ACCESS_KEY".into(), "PlAnTeD-aws".into()));
    let cluster = Cluster::start([server]).await;
    let server = &cluster.nodes[0];
    let shell = &cluster.shell;
    cluster.create("orders", "-c retention.ms=3600000").await;
    shell
        .run("produce orders --key-separator : --header h=PlAnTeD-header", "PlAnTeD-key:PlAnTeD-value\n")
        .unwrap();
    cluster.run("consume orders --group billing --count 1");
    shell.run("user create alice", "PlAnTeD-scram\n").unwrap();
    // The node's log quotes the value of this rejected request.
    let topic = ConfigResource::Topic("orders".into());
    let change = ConfigChange::set("retention.ms", "PlAnTeD-typo");
    cluster.admin.alter_configs(&topic, &[change]).await.unwrap_err();
    eventually("the rejection is logged", async || server.output().find("PlAnTeD-typo")).await;
    let groups = async || server.http().get("/api/v1/groups").await.body.find("billing");
    eventually("the group is sampled", groups).await;

    let path = server.path("bundle.tar.gz");
    let line = format!("support-bundle {}", path.display());
    cluster.prints(&line, "node-1: 10 files");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let files = unpack(&path);
    assert_lacks(&files, PLANTED);
    for (path, expected) in [
        ("manifest.json", r#""missing": []"#),
        ("cluster/findings.json", "single_node"),
        ("cluster/quorum.json", r#""leader": 1"#),
        ("cluster/topics.json", "orders"),
        ("cluster/topic-configs.json", "3600000"),
        ("node-1/configs.json", "https://[hidden]@idp.invalid/token?[hidden]"),
        ("node-1/groups.json", "billing"),
        ("node-1/log.txt", "request rejected api=IncrementalAlterConfigs"),
        ("node-1/metrics.txt", "kafka_server_kafkaserver_brokerstate"),
        ("node-1/node.json", env!("CARGO_PKG_VERSION")),
    ] {
        assert!(files[path].contains(expected), "{path} lacks `{expected}`:\n{}", files[path]);
    }
    shell.fails(&line, "already exists");
    assert_eq!(unpack(&path), files);
}

#[tokio::test]
async fn bundle_has_only_what_its_user_may_read() {
    let (mut server, _) = secure_node();
    server.start().await;
    let admin = admin(&server);
    admin.run("topic create payroll", "").unwrap();
    admin.run("user create alice", "PlAnTeD-scram\n").unwrap();
    let alice = admin.with("OTTLA_SASL_USER", "alice").with("OTTLA_SASL_PASSWORD", "PlAnTeD-scram");
    alice.prints("topic list", "", "").await;
    let [complete, restricted] = ["complete", "restricted"].map(|name| server.path(name));

    admin.run(&format!("support-bundle {}", complete.display()), "").unwrap();
    let files = unpack(&complete);
    let properties = fs::read_to_string(server.path("data/client.properties")).unwrap();
    let password = properties.split_once("password=\"").unwrap().1.split('"').next().unwrap();
    for secret in [PLANTED, password, "PRIVATE KEY"] {
        assert_lacks(&files, secret);
    }
    assert!(files["node-1/log.txt"].contains("payroll"));

    alice.fails(&format!("support-bundle {}", restricted.display()), "missing node-1/metrics.txt");
    let files = unpack(&restricted);
    assert_lacks(&files, "payroll");
    for name in ["configs.json", "log.txt", "metrics.txt", "quorum.json"] {
        assert!(!files.contains_key(&format!("node-1/{name}")), "{name}");
    }
}

#[tokio::test]
async fn bundle_includes_a_node_that_is_only_a_controller() {
    let controller = Server::new(1).set("process.roles", "controller");
    let address = format!("127.0.0.1:{}", controller.port + 1);
    let mut controller = controller.set("listeners", &format!("CONTROLLER://{address}"));
    let broker = Server::new(1).set("process.roles", "broker").set("node.id", "2");
    let listeners = format!("PLAINTEXT://{}", broker.address());
    let mut broker = broker.set("listeners", &listeners);
    for node in [&mut controller, &mut broker] {
        let voters = format!("controller.quorum.voters=1@{address}");
        node.arguments.extend(["--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg", "--set", &voters].map(String::from));
        node.start().await;
    }
    let path = broker.path("bundle.tar.gz");
    Shell::default().run(&format!("support-bundle {} -b {}", path.display(), broker.address()), "").unwrap();
    let files = unpack(&path);
    assert!(files["node-1/quorum.json"].contains(r#""role": "leader""#));
    assert!(files["node-1/metrics.txt"].contains("activecontrollercount"));
    assert!(files["node-1/log.txt"].contains("node started") && files.contains_key("node-2/groups.json"));

    // The controller listener may be less protected than the brokers, and serves no query about their data.
    let options = ottla_client::ConnectionOptions::default();
    let connection = ottla_client::Connection::connect(&address.parse().unwrap(), options).await.unwrap();
    let query = ottla_reports::report::ClusterQuery {};
    let rejected = ottla_reports::query_on(&connection, &query, std::time::Duration::ZERO).await.unwrap_err();
    assert_eq!(rejected.code(), Some(ottla_protocol::error::ErrorCode::INVALID_REQUEST));
}
