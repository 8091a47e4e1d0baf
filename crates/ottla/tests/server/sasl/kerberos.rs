//! GSSAPI against MIT's KDC, with kcat, the command line and other nodes as clients.
//!
//! It needs the Debian packages `krb5-kdc`, `krb5-admin-server`, `krb5-user`, `libsasl2-modules-gssapi-mit`
//! and `kcat`.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Output};

use ottla_security::jaas::KERBEROS_MODULE;
use tempfile::TempDir;

use super::{Socket, check_startup_error, with_sasl};
use crate::command::Shell;
use crate::harness::{Server, eventually, free_ports};

const SERVICE: &str = "kafka/localhost";

/// The realm `TEST.EXAMPLE`, with a key table for each principal. Dropping it kills the KDC.
struct Realm {
    dir: TempDir,
    kdc: Option<Child>,
}

impl Realm {
    async fn start(principals: &[&str]) -> Self {
        let mut realm = Self { dir: TempDir::new().unwrap(), kdc: None };
        let port = free_ports();
        let config = format!(
            "[libdefaults]\ndefault_realm = TEST.EXAMPLE\nrdns = false\ndns_canonicalize_hostname = false\n\
             qualify_shortname = \"\"\n\
             [kdcdefaults]\nkdc_listen = 127.0.0.1:{port}\nkdc_tcp_listen = 127.0.0.1:{port}\n\
             [realms]\nTEST.EXAMPLE = {{\nkdc = 127.0.0.1:{port}\ndatabase_name = {}\nkey_stash_file = {}\n}}\n",
            realm.path("database"),
            realm.path("stash")
        );
        fs::write(realm.path("krb5.conf"), config).unwrap();
        realm.run("kdb5_util", &["create", "-s", "-P", "master"]);
        for principal in principals {
            realm.run("kadmin.local", &["addprinc", "-randkey", principal]);
            realm.run("kadmin.local", &["ktadd", "-k", &realm.keytab(principal), principal]);
        }
        realm.kdc = Some(realm.command("krb5kdc").arg("-n").spawn().unwrap());
        eventually("the KDC listens", async || TcpStream::connect(("127.0.0.1", port)).ok()).await;
        realm
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn keytab(&self, principal: &str) -> String {
        self.path(&format!("{}.keytab", principal.replace('/', "_")))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()))
            .envs(["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|name| (name, self.path("krb5.conf"))))
            .env("KRB5CCNAME", self.path("tickets"));
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let output = self.command(program).args(arguments).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{program}: {output:?}");
    }

    /// Returns a node that is configured as Apache Kafka would be, and its port.
    fn server(&self, keytab: &str) -> (Server, u16) {
        let (server, port) = with_sasl("GSSAPI");
        let options =
            format!("useKeyTab=true storeKey=true keyTab='{keytab}' principal='{SERVICE}@TEST.EXAMPLE'");
        let mut server = server
            .set(
                "listener.name.client.gssapi.sasl.jaas.config",
                &format!("{KERBEROS_MODULE} required {options};"),
            )
            .set(
                "sasl.kerberos.principal.to.local.rules",
                r"RULE:[2:$1@$0](APP@TEST\..*)s/@.*/-mapped/L,RULE:[1:$1](alice)",
            );
        server.environment.extend([
            ("KAFKA_OPTS".into(), format!("-Djava.security.krb5.conf={}", self.path("krb5.conf"))),
            ("KRB5RCACHEDIR".into(), self.path("")),
            ("OTTLA_LOG".into(), "trace".into()),
        ]);
        (server, port)
    }

    /// Requests the cluster metadata as `principal`.
    fn kcat(&self, port: u16, principal: &str, service_name: &str) -> Output {
        self.run("kinit", &["-k", "-t", &self.keytab(principal), principal]);
        let mut kcat = self.command("kcat");
        kcat.args(["-L", "-m", "10", "-b", &format!("localhost:{port}")]);
        for config in [
            "security.protocol=SASL_PLAINTEXT",
            "sasl.kerberos.min.time.before.relogin=0",
            &format!("sasl.kerberos.service.name={service_name}"),
        ] {
            kcat.args(["-X", config]);
        }
        kcat.output().unwrap()
    }
}

impl Drop for Realm {
    fn drop(&mut self) {
        if let Some(mut kdc) = self.kdc.take() {
            let _ = kdc.kill();
            let _ = kdc.wait();
        }
    }
}

#[tokio::test]
async fn kerberos_client_logs_in_with_its_short_name() {
    let realm = Realm::start(&[SERVICE, "other/localhost", "alice", "APP/host", "unmapped"]).await;
    let missing = realm.path("missing.keytab");
    check_startup_error(realm.server(&missing).0, &["client.gssapi.sasl.jaas.config", &missing]).await;

    let (mut server, port) = realm.server(&realm.keytab(SERVICE));
    server.start().await;
    for (principal, user) in [("alice", "User:alice"), ("APP/host", "User:app-mapped")] {
        let output = realm.kcat(port, principal, "kafka");
        assert!(output.status.success() && server.output().contains(user), "{output:?}");
    }
    for (principal, service_name) in [("unmapped", "kafka"), ("alice", "other")] {
        let output = realm.kcat(port, principal, service_name);
        assert!(String::from_utf8_lossy(&output.stderr).contains("invalid credentials"), "{output:?}");
    }
    assert_eq!(Socket::begin(port, "GSSAPI").token("not a ticket").error_code, 58);
}

#[tokio::test]
async fn nodes_and_command_line_log_in_with_key_tables() {
    const NODE: &str = "kafka/127.0.0.1";
    let realm = Realm::start(&[NODE, "alice"]).await;
    let entry = |name: &str| {
        let keytab = realm.keytab(name);
        format!(
            "{KERBEROS_MODULE} required useKeyTab=true keyTab='{keytab}' principal='{name}@TEST.EXAMPLE';"
        )
    };
    let jvm_options = format!("-Djava.security.krb5.conf={}", realm.path("krb5.conf"));
    let mut nodes = [(); 3].map(|()| {
        Server::new(2)
            .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
            .set("inter.broker.listener.name", "PLAINTEXT")
            .set("sasl.kerberos.service.name", "kafka")
            .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .set("super.users", "User:kafka;User:alice")
            .set("listener.name.plaintext.gssapi.sasl.jaas.config", &entry(NODE))
            .set("listener.name.controller.gssapi.sasl.jaas.config", &entry(NODE))
    });
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.environment
            .extend([("KAFKA_OPTS".into(), jvm_options.clone()), ("KRB5RCACHEDIR".into(), realm.path(""))]);
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let file = realm.path("client.properties");
    let log_in_to = |service: &str| {
        let security = format!("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config={}", entry("alice"));
        fs::write(&file, format!("{security}\nsasl.kerberos.service.name={service}")).unwrap();
    };
    let alice = Shell::default()
        .with("OTTLA_BOOTSTRAP", nodes[0].address())
        .with("OTTLA_COMMAND_CONFIG", &file)
        .with("KAFKA_OPTS", &jvm_options);
    log_in_to("kafka");
    let create = "topic create orders --replica-assignment 1:2:3 --config min.insync.replicas=3";
    alice.prints(&format!("{create} --if-not-exists"), "", "").await;
    alice.prints("produce orders", "apples\n", "").await;
    alice.prints("consume orders --count 1", "", "apples").await;
    log_in_to("unknown");
    alice.fails("topic list --timeout 2", "no Kerberos ticket for unknown@127.0.0.1");
}
