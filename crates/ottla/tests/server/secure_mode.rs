//! `ottla serve --secure`, and the commands that administer a secured cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;

use crate::command::Shell;
use crate::harness::{Server, eventually, free_ports};

/// Returns a node with `--secure` that is not started yet, and the address of its inter-broker listener.
pub fn secure_node() -> (Server, String) {
    let mut node = Server::new(2).set("offsets.topic.num.partitions", "2");
    let port = free_ports();
    node.arguments.extend(["--controller-listen".into(), format!("127.0.0.1:{port}"), "--secure".into()]);
    (node, format!("localhost:{}", port + 1))
}

/// Returns a node that joins `seed` with the join file of `issuer`.
pub fn joining_node(seed: &str, issuer: &Server) -> Server {
    let (mut node, _) = secure_node();
    let join_file = issuer.path("data/ottla-join.pem").display().to_string();
    node.arguments.extend(["--join".into(), seed.into(), "--join-file".into(), join_file]);
    node
}

pub fn admin(node: &Server) -> Shell {
    Shell::default().with("OTTLA_COMMAND_CONFIG", node.path("data/client.properties").display())
}

async fn assert_start_fails(node: &mut Server, expected: &str) {
    node.spawn();
    assert!(!node.wait_for_exit().await.success());
    assert!(node.output().contains(expected), "{expected}");
}

#[tokio::test]
async fn secure_node_denies_by_default_and_stays_secure_without_flag() {
    let (mut node, internal) = secure_node();
    fs::create_dir(node.path("data")).unwrap();
    node.start().await;
    assert_eq!(fs::metadata(node.path("data")).unwrap().permissions().mode() & 0o777, 0o700);
    for secret in ["client.properties", "librdkafka.conf", "ottla-node.pem", "ottla-join.pem"] {
        assert_eq!(fs::metadata(node.path("data").join(secret)).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(node.output().contains(secret));
    }
    let admin = admin(&node);
    assert_eq!(admin.run("topic list", "").map(|output| output.contains("warning")), Ok(false));
    admin.run("topic create orders", "").unwrap();
    admin.run("user create alice", "s3cret\n").unwrap();
    let alice = admin.with("OTTLA_SASL_USER", "alice").with("OTTLA_SASL_PASSWORD", "s3cret");
    alice.prints("topic list --json --sasl-mechanism scram-sha-256", "", "[]").await;
    alice.prints("topic list --json", "", "[]").await;
    alice.fails("produce orders", "TOPIC_AUTHORIZATION_FAILED");
    alice.fails("user list", "CLUSTER_AUTHORIZATION_FAILED");
    admin.run("acl add alice --producer --consumer --topic orders --group billing", "").unwrap();
    alice.prints("produce orders", "apples\n", "").await;
    alice.prints("perf produce orders --requests 3 --json", "", "\"errors\":0").await;

    node.stop(Signal::KILL).await;
    node.arguments.retain(|argument| argument != "--secure");
    node.start().await;
    alice.prints("consume orders --count 1", "", "apples").await;
    alice.with("OTTLA_SASL_PASSWORD", "wrong").fails("topic list", "the broker rejected the login");
    alice.fails("topic list --sasl-mechanism PLAIN", "use SCRAM-SHA-512 or SCRAM-SHA-256");
    let anonymous = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    let trusting = format!("topic list --tls-ca {}", node.path("data/ottla-ca.pem").display());
    anonymous.fails("topic list", "TLS");
    anonymous.fails("topic list --tls", "add the broker's CA");
    anonymous.fails(&trusting, "requires a SASL login with SCRAM-SHA-512");
    anonymous.fails(&format!("{trusting} -b {internal}"), "requires a client certificate");
    let as_node =
        format!("{trusting} -b {internal} --tls-cert {}", node.path("data/ottla-node.pem").display());
    anonymous.prints(&as_node, "", "orders").await;

    node.stop(Signal::TERM).await;
    Shell::default().run(&format!("doctor {}", node.path("data").display()), "").unwrap();
    fs::write(node.path("server.properties"), "process.roles=broker,controller\n").unwrap();
    node.arguments.extend(["--config".into(), node.path("server.properties").display().to_string()]);
    assert_start_fails(&mut node, "was created with --secure").await;
}

#[tokio::test]
async fn user_changes_its_own_password_for_all_mechanisms() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    admin.run("user create ops", "old\n").unwrap();
    admin.run("acl add ops -o all --cluster", "").unwrap();
    let ops = |password: &str| admin.with("OTTLA_SASL_USER", "ops").with("OTTLA_SASL_PASSWORD", password);
    ops("old").prints("user list --sasl-mechanism SCRAM-SHA-256", "", "ops").await;

    ops("old").run("user alter ops -m SCRAM-SHA-256 --sasl-mechanism SCRAM-SHA-256", "new\n").unwrap();
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        ops("new").prints(&format!("user list --sasl-mechanism {mechanism}"), "", "ops").await;
    }
}

#[tokio::test]
async fn apply_revokes_only_what_its_owner_has_listed_before() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    let reads = |user: &str| format!(r#"--acl=["--operation=read","--topic=orders","--","{user}"]"#);
    let apply = |owner: &str, users: &[&str]| {
        let items = users.iter().map(|user| format!(" --user={user} {}", reads(user))).collect::<String>();
        admin.run(&format!("acl apply --owner={owner}{items}"), "").unwrap();
    };

    apply("chart", &["kept", "removed"]);
    apply("other", &["foreign"]);
    admin.run("acl add manual removed -o write --topic orders", "").unwrap();
    for user in ["kept", "removed", "foreign", "manual"] {
        admin.run(&format!("user create {user}"), "secret\n").unwrap();
    }
    admin.prints("user list", "", "manual").await;
    apply("chart", &["kept"]);

    let column = |line: &str, describe: fn(&serde_json::Value) -> String| {
        let rows: Vec<serde_json::Value> = serde_json::from_str(&admin.run(line, "").unwrap()).unwrap();
        rows.iter().map(describe).collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    let is_done =
        async || (!admin.run("acl list Owner:chart", "").unwrap().contains("removed")).then_some(());
    eventually("the markers are removed", is_done).await;
    let users = column("user list --json", |row| row["user"].as_str().unwrap().to_owned());
    assert_eq!(users, ["admin", "foreign", "kept", "manual"]);
    let acls = column("acl list --topic orders --json", |row| {
        format!("{} {}", row["principal"].as_str().unwrap(), row["operation"].as_str().unwrap())
    });
    assert_eq!(acls, ["User:foreign READ", "User:kept READ", "User:manual WRITE", "User:removed WRITE"]);
}

#[tokio::test]
async fn commands_manage_users_acls_and_quotas() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    let created = admin.run("user create bob --generate-password --mechanism scram-sha-512", "").unwrap();
    let password = created.split_once("Password: ").unwrap().1.trim();
    let bob = admin.with("OTTLA_SASL_USER", "bob").with("OTTLA_SASL_PASSWORD", password);
    bob.prints("topic list", "", "").await;
    admin.fails("user create bob", "already exists");
    admin.run("user alter bob", "changed\n").unwrap();
    bob.with("OTTLA_SASL_PASSWORD", "changed").prints("topic list", "", "").await;
    admin.run("acl add bob -o read --topic old", "").unwrap();
    admin.prints("acl list", "", "User:bob").await;
    assert!(admin.run("user delete bob", "").unwrap().contains("ottla acl remove bob --all"));
    admin.fails("user delete admin", "would lock you out");
    admin.prints("user delete admin --allow-self --dry-run", "", "Would delete user `admin`").await;
    let only_admin = r#"[{"iterations":4096,"mechanism":"SCRAM-SHA-512","user":"admin"}]"#;
    admin.prints("user list --json", "", only_admin).await;

    admin.run("acl add bob -o read,write --topic app- --prefixed", "").unwrap();
    admin.run("acl add * --deny -o write --topic app-audit --host ::1", "").unwrap();
    admin.prints("acl list --topic app-audit", "", "0:0:0:0:0:0:0:1").await;
    admin.prints("acl explain bob --topic app-x", "", "implied by ALLOW User:bob").await;
    admin.fails("acl explain bob -o write --topic app-audit", "use --host");
    admin.prints("acl explain admin --topic app-x", "", "the principal is in super.users").await;
    admin.fails("acl explain bob -o write --topic app-audit --host ::1", "DENY User:*");
    admin.fails("acl explain bob --producer --topic other", "no ACL allows it");
    admin.fails("acl add bob -o write --group g", "GROUP has no WRITE");
    admin.run("acl remove bob --all", "").unwrap();
    admin.run("acl remove * --deny -o write --topic app-audit --host ::1", "").unwrap();
    admin.prints("acl list --json", "", "[]").await;

    admin.run("quota set --user bob --default-client --produce 1MiB --fetch 2MB/s", "").unwrap();
    admin.prints("quota list", "", "1 MiB/s").await;
    admin.run("quota delete --user bob --default-client produce", "").unwrap();
    let left = r#"[{"entity":{"client-id":null,"user":"bob"},"quotas":{"consumer_byte_rate":2000000.0}}]"#;
    admin.prints("quota list --json", "", left).await;

    let file = node.path("data/client.properties");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "ssl.truststore.locaton=x\n").unwrap();
    admin.prints("topic list", "", "warning: ssl.truststore.locaton in").await;
}

#[tokio::test]
async fn three_secure_nodes_replicate_and_node_of_another_ca_cannot_join() {
    let (mut first, seed) = secure_node();
    let (mut foreign, _) = secure_node();
    first.start().await;
    foreign.start().await;
    let mut intruder = joining_node(&seed, &foreign).set("initial.broker.registration.timeout.ms", "3000");
    assert_start_fails(&mut intruder, "TLS handshake failed").await;
    assert!(!intruder.path("data/meta.properties").exists());
    drop(foreign);

    let mut others = [joining_node(&seed, &first), joining_node(&seed, &first)];
    for node in &mut others {
        node.start().await;
        assert!(!node.path("data/client.properties").exists());
    }
    let admin = admin(&first).with("OTTLA_BOOTSTRAP", others[0].address());
    admin.prints("topic create orders --replica-assignment 1:2:3 --if-not-exists", "", "").await;
    admin.run("produce orders", "apples\n").unwrap();
    let mut options = ottla_client::ClientOptions::default();
    let properties = fs::read_to_string(first.path("data/client.properties")).unwrap();
    let properties = ottla_protocol::properties::parse_properties(&properties).unwrap();
    options.connection.configure_security(&std::collections::BTreeMap::from_iter(properties)).unwrap();
    let client = ottla_client::Client::builder(others[0].address()).options(options).connect().await.unwrap();
    eventually("all nodes vote", async || {
        client.admin().describe_quorum().await.ok().filter(|quorum| quorum.voters.len() == 3)
    })
    .await;
    first.stop(Signal::TERM).await;
    admin.prints("user create alice", "s3cret\n", "Created").await;
    admin.prints("consume orders", "", "apples").await;
}

#[tokio::test]
async fn secure_is_rejected_for_insecure_directory_and_for_join_without_file() {
    let mut node = Server::new(1);
    node.arguments[3] = format!("0.0.0.0:{}", node.port);
    node.start().await;
    assert!(node.output().contains("open to the network without encryption"));
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    shell.with("OTTLA_SASL_PASSWORD", "x").fails("topic list --sasl-user a", "does not use SASL");
    shell.fails("topic list --tls", "check that the port uses TLS");
    shell.fails("acl list", "authorizer.class.name");
    node.stop(Signal::TERM).await;
    node.arguments.push("--secure".into());
    assert_start_fails(&mut node, "created without --secure").await;
    assert!(!node.path("data/ottla-join.pem").exists());

    let (mut node, seed) = secure_node();
    node.arguments.extend(["--join".into(), seed]);
    assert_start_fails(&mut node, "needs --join-file").await;
}

#[tokio::test]
async fn exposed_tls_listener_without_client_authentication_is_reported() {
    let (mut issuer, _) = secure_node();
    issuer.start().await;
    let mut node = Server::new(1)
        .set("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT")
        .set("inter.broker.listener.name", "PLAINTEXT")
        .set("ssl.keystore.type", "PEM")
        .set("ssl.keystore.location", &issuer.path("data/ottla-node.pem").display().to_string())
        .set("ssl.truststore.type", "PEM")
        .set("ssl.truststore.location", &issuer.path("data/ottla-ca.pem").display().to_string());
    node.arguments[3] = format!("0.0.0.0:{}", node.port);
    node.start().await;
    assert!(node.output().contains("open to the network without authentication"));
    node.stop(Signal::TERM).await;
    node = node.set("ssl.client.auth", "required");
    node.start().await;
    assert!(!node.output().contains("open to the network without authentication"));
}

#[tokio::test]
async fn damaged_keys_are_reissued_or_prevent_the_start() {
    let (mut node, _) = secure_node();
    let check =
        |node: &Server| Shell::default().run(&format!("config check {}", node.arguments.join(" ")), "");
    check(&node).unwrap();
    node.start().await;
    node.stop(Signal::TERM).await;
    node.arguments.retain(|argument| argument != "--secure");
    fs::write(node.path("data/ottla-node.pem"), "garbage").unwrap();
    check(&node).unwrap();

    fs::rename(node.path("data/ottla-join.pem"), node.path("backup")).unwrap();
    assert!(check(&node).unwrap_err().contains("ottla-node.pem"));
    let remedy = "restore ottla-join.pem";
    for lost in ["data/ottla-node.pem", "data/ottla-ca.pem"] {
        fs::remove_file(node.path(lost)).unwrap();
        assert!(check(&node).unwrap_err().contains(remedy));
        Shell::default().fails(&format!("doctor {}", node.path("data").display()), remedy);
        assert_start_fails(&mut node, remedy).await;
    }
    fs::rename(node.path("backup"), node.path("data/ottla-join.pem")).unwrap();
    node.start().await;
    admin(&node).prints("user list", "", "admin").await;
}
