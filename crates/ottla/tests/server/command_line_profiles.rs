//! `ottla profile`, and the precedence of the connection settings.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use crate::command::Shell;
use crate::command_line::node_with_orders;
use crate::harness::Server;
use crate::secure_mode::{admin, secure_node};

const PASSWORD: &str = "correct-horse";

#[tokio::test]
async fn profile_logs_in_to_its_own_cluster_only() {
    let (mut secure, _) = secure_node();
    secure.start().await;
    admin(&secure).run("user create alice", PASSWORD).unwrap();
    let (open, _) = node_with_orders(Server::new(2)).await;
    let home = TempDir::new().unwrap();
    let shell = Shell::default().with("HOME", home.path().display());
    let ca = secure.path("data/ottla-ca.pem");
    let create =
        format!("profile create prod -b {} --tls-ca {} --sasl-user alice", secure.address(), ca.display());
    shell.run(&format!("{create} --save-password --use"), PASSWORD).unwrap();
    shell
        .with("OTTLA_SASL_USER", "bob")
        .run(&format!("profile create dev -b {}", open.address()), "")
        .unwrap();

    shell.prints("topic list --json", "", "[]").await;
    shell.prints(&format!("topic list --json -b {}", secure.address()), "", "[]").await;
    // The open node would reject both TLS and a login.
    shell.prints(&format!("topic list -b {}", open.address()), "", "orders").await;
    shell.with("OTTLA_BOOTSTRAP", open.address()).prints("topic list", "", "orders").await;
    shell.prints(&format!("topic list -X bootstrap.servers={}", open.address()), "", "orders").await;
    shell.fails(&format!("--profile prod topic list -b {}", open.address()), "The profile `prod` is in use");

    shell.with("OTTLA_BOOTSTRAP", open.address()).fails("--profile prod topic list", "Unset the variable");

    shell.prints("--profile dev topic list", "", "orders").await;
    shell.with("OTTLA_PROFILE", "dev").prints("topic list", "", "orders").await;
    shell.with("OTTLA_PROFILE", "dev").prints("topic list --json --profile prod", "", "[]").await;
    shell.with("OTTLA_SASL_PASSWORD", "wrong").fails("topic list", "rejected the login");
    shell.fails("topic list --sasl-user bob", "user `bob` needs a password");
    shell.fails("user list", "CLUSTER_AUTHORIZATION_FAILED");
    let as_admin = format!("user list --command-config {}", secure.path("data/client.properties").display());
    shell.prints(&as_admin, "", "alice").await;
    shell.fails(&format!("topic list --profile none -b {}", secure.address()), "TLS");
}

#[test]
fn profiles_are_private_and_never_print_secrets() {
    let home = TempDir::new().unwrap();
    let shell = Shell::default().with("XDG_CONFIG_HOME", home.path().display()).with("HOME", "/nonexistent");
    let run = |line: &str| shell.run(line, PASSWORD).unwrap();
    run("profile create prod -b kafka --tls-ca Cargo.toml --sasl-user alice --save-password");
    run(&format!("profile set prod --client-id laptop -X ssl.key.password={PASSWORD}"));
    let file = home.path().join("ottla/profiles.toml");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let expected = format!(
        "prod\n  bootstrap-server = \"kafka\"\n  client-id = \"laptop\"\n  sasl-password = \"(hidden)\"\n  \
         sasl-user = \"alice\"\n  ssl.key.password = \"(hidden)\"\n  tls-ca = {:?}\n",
        std::path::absolute("Cargo.toml").unwrap()
    );
    assert_eq!(run("profile show prod"), expected);
    assert!(
        !run("profile show prod --json").contains(PASSWORD) && !run("profile list --json").contains(PASSWORD)
    );

    run("profile set prod --sasl-user bob --unset ssl.key.password");
    assert!(!fs::read_to_string(&file).unwrap().contains(PASSWORD));
    shell.fails("profile create prod -b other", "already exists");
    shell.fails("profile create bad -b kafka:port", "invalid --bootstrap-server");
    shell.fails("profile set prod --unset tls-cert", "has no setting `tls-cert`");
    shell.fails("profile use prd", "profile `prd` does not exist\n  Did you mean `prod`?");
    shell.fails("topic list --profile prd", "Did you mean `prod`?");

    std::thread::scope(|scope| {
        for index in 0..8 {
            scope.spawn(move || run(&format!("profile create p{index} -b kafka --use")));
        }
    });
    run("profile use prod");
    run("profile rm prod");
    assert_eq!(
        run("profile list").lines().filter(|line| line.contains("kafka") && !line.contains('*')).count(),
        8
    );
    shell.fails("profile show", "there is no current profile");

    fs::write(&file, format!("[profiles.a]\nsasl-password = {PASSWORD}\n")).unwrap();
    let error = shell.run("topic list", "").unwrap_err();
    assert!(error.contains("line 2 of") && !error.contains(PASSWORD), "{error}");
}
