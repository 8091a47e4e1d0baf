//! SASL on real sockets: JAAS entries and files, startup errors, and hostile clients.

#[cfg(feature = "gssapi")]
mod kerberos;
mod oauthbearer;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ottla_broker::testkit::sasl::{authenticate, handshake, scram_final};
use ottla_broker::testkit::wire;
use ottla_protocol::message::Request;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use ottla_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use ottla_protocol::scram::ScramMechanism;
use ottla_security::jaas::{PLAIN_MODULE, SCRAM_MODULE};

use crate::command::Shell;
use crate::harness::{Server, TIMEOUT, free_ports};

const PLAIN_JAAS: &str = "listener.name.client.plain.sasl.jaas.config";
const ALICE: &str = "\0alice\0alice-secret";

/// Returns a node with the additional SASL listener `CLIENT`, and that listener's port.
fn with_sasl(mechanisms: &str) -> (Server, u16) {
    let server = Server::new(2);
    let port = free_ports();
    let own = server.address();
    let controller = server.port + 1;
    let listeners =
        format!("PLAINTEXT://{own},CONTROLLER://127.0.0.1:{controller},CLIENT://localhost:{port}");
    let server = server
        .set("listeners", &listeners)
        .set(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
        )
        .set("sasl.enabled.mechanisms", mechanisms);
    (server, port)
}

fn with_plain() -> (Server, u16) {
    let (server, port) = with_sasl("PLAIN");
    (server.set(PLAIN_JAAS, &format!("{PLAIN_MODULE} required user_alice=\"alice-secret\";")), port)
}

/// Starts a node that must fail, and checks its output.
async fn check_startup_error(mut server: Server, expected: &[&str]) {
    server.spawn();
    assert!(!server.wait_for_exit().await.success());
    let output = server.output();
    assert!(expected.iter().all(|text| output.contains(text)) && !output.contains("-secret"), "{expected:?}");
}

/// A connection that sends frames exactly as given.
struct Socket(TcpStream);

impl Socket {
    fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(stream)
    }

    fn begin(port: u16, mechanism: &str) -> Self {
        let mut socket = Self::connect(port);
        assert_eq!(socket.call(1, &handshake(mechanism)).unwrap().error_code, 0);
        socket
    }

    /// Writes the frames at once. An error is ignored, because the broker may close the connection early.
    fn write(&mut self, frames: &[Vec<u8>]) {
        let framed = frames.iter().map(|frame| [&(frame.len() as u32).to_be_bytes(), &frame[..]].concat());
        let _ = self.0.write_all(&framed.collect::<Vec<_>>().concat());
    }

    /// Returns the next response, or `None` if the broker has closed the connection.
    fn read<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        let mut size = [0; 4];
        if let Err(error) = self.0.read_exact(&mut size) {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "neither a response nor a close");
            return None;
        }
        let mut body = vec![0; u32::from_be_bytes(size) as usize];
        self.0.read_exact(&mut body).unwrap();
        Some(wire::decode::<R>(&[&size, &body[..]].concat(), version))
    }

    fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.write(&[wire::encode("test", version, request)]);
        self.read::<R>(version)
    }

    fn token(&mut self, token: &str) -> SaslAuthenticateResponse {
        self.call(2, &authenticate(token)).unwrap()
    }

    fn is_served(&mut self) -> bool {
        self.call(12, &MetadataRequest::default()).is_some()
    }
}

#[tokio::test]
async fn hostile_logins_get_errors_and_close_without_leaking_secrets() {
    let (server, port) = with_plain();
    let mut server = server.set("connection.failed.authentication.delay.ms", "300");
    server.environment.push(("OTTLA_LOG".into(), "trace".into()));
    server.start().await;
    assert!(!Socket::connect(port).is_served());

    for size in [-1, 9000, i32::MAX] {
        let mut socket = Socket::connect(port);
        socket.0.write_all(&size.to_be_bytes()).unwrap();
        assert!(socket.read::<MetadataRequest>(12).is_none(), "{size}");
    }

    let metadata = wire::encode("test", 12, &MetadataRequest::default());
    for token in ["\0alice\0wrong-secret".to_owned(), format!("\0{}\0wrong-secret", "a".repeat(50_000))] {
        let mut socket = Socket::begin(port, "PLAIN");
        let start = Instant::now();
        let [wrong, right] = [&token, ALICE].map(|token| wire::encode("test", 2, &authenticate(token)));
        socket.write(&[wrong, right, metadata.clone()]);
        assert_eq!(socket.read::<SaslAuthenticateRequest>(2).unwrap().error_code, 58);
        assert!(start.elapsed() >= Duration::from_millis(300));
        assert!(socket.read::<SaslAuthenticateRequest>(2).is_none());
    }

    // The limit on frames ends with the login, also for a request that follows it immediately.
    let mut socket = Socket::begin(port, "PLAIN");
    let large = wire::encode(&"a".repeat(30_000), 12, &MetadataRequest::default());
    socket.write(&[wire::encode("test", 2, &authenticate(ALICE)), large]);
    assert_eq!(socket.read::<SaslAuthenticateRequest>(2).unwrap().error_code, 0);
    assert!(socket.read::<MetadataRequest>(12).is_some());

    let output = server.output();
    assert!(output.contains("authentication failed") && output.contains("User:alice"));
    assert!(!output.contains("-secret") && !output.contains("no effect"));
}

#[tokio::test]
async fn scram_needs_no_login_module_of_its_own() {
    let (mut server, port) = with_sasl("PLAIN,SCRAM-SHA-256");
    let path = server.path("jaas.conf");
    let text = format!("KafkaServer {{ {PLAIN_MODULE} required user_alice=\"alice-secret\"; }};");
    fs::write(&path, text).unwrap();
    let options = format!("-Djava.security.auth.login.config={}", path.display());
    server.environment.push(("KAFKA_OPTS".into(), options));

    server.start().await;

    let mut socket = Socket::begin(port, "PLAIN");
    assert_eq!(socket.token(ALICE).error_code, 0);
    assert!(socket.is_served());
}

#[tokio::test]
async fn mechanism_without_a_module_in_the_section_of_its_listener_is_not_offered() {
    let (mut server, port) = with_sasl("OAUTHBEARER,PLAIN,SCRAM-SHA-512");
    let path = server.path("jaas.conf");
    let text = format!(
        "KafkaServer {{ {PLAIN_MODULE} required user_alice=a; }}; client.KafkaServer {{ {SCRAM_MODULE} required; }};"
    );
    fs::write(&path, [b"// r\xe9seau\n", text.as_bytes()].concat()).unwrap();
    let options = format!("-Djava.security.auth.login.config={}", path.display());
    server.environment.push(("KAFKA_OPTS".into(), options));

    server.start().await;

    let response = Socket::connect(port).call(1, &handshake("PLAIN")).unwrap();
    assert_eq!(response.error_code, 33);
    assert_eq!(response.mechanisms, ["SCRAM-SHA-512"]);
}

#[tokio::test]
async fn password_in_latin_1_disables_only_its_user() {
    let (mut server, port) = with_sasl("PLAIN");
    let path = server.path("jaas.conf");
    let start = format!("KafkaServer {{ {PLAIN_MODULE} required user_alice=alice-secret");
    fs::write(&path, [start.as_bytes(), b" user_bob=\"gr\xfcn\"; };"].concat()).unwrap();
    let options = format!("-Djava.security.auth.login.config={}", path.display());
    server.environment.push(("KAFKA_OPTS".into(), options));

    server.start().await;

    assert_eq!(Socket::begin(port, "PLAIN").token(ALICE).error_code, 0);
    assert_eq!(Socket::begin(port, "PLAIN").token("\0bob\0gr\u{fffd}n").error_code, 58);
    assert!(server.output().contains("user bob cannot log in"));
}

#[tokio::test]
async fn jaas_file_of_kafka_opts_is_read_by_section() {
    let (server, port) = with_sasl("PLAIN");
    let mut server = server.set("listener.name.client.plain.connections.max.reauth.ms", "3600000");
    let path = server.path("jaas.conf");
    let text = format!(
        "KafkaServer {{ {PLAIN_MODULE} required user_bob=b; }};
         client.KafkaServer {{ {SCRAM_MODULE} required; {PLAIN_MODULE} required user_alice=\"${{password}}\"; }};"
    );
    fs::write(&path, text).unwrap();
    let options =
        format!("-Xmx1g -Djava.security.auth.login.config={} -Dpassword=alice-secret", path.display());
    server.environment.push(("KAFKA_OPTS".into(), options));
    server.start().await;
    assert_eq!(Socket::begin(port, "PLAIN").token("\0bob\0b").error_code, 58, "sections are not merged");
    let mut socket = Socket::begin(port, "PLAIN");
    assert_eq!(socket.token(ALICE).session_lifetime_ms, 3_600_000);
    assert!(socket.is_served());
}

#[tokio::test]
async fn invalid_sasl_config_stops_start_with_key_and_file() {
    let jndi = "com.sun.security.auth.module.JndiLoginModule";
    let handler = "listener.name.client.plain.sasl.server.callback.handler.class";
    for (key, value, expected) in [
        (PLAIN_JAAS, format!("{jndi} required password=a-secret;"), [PLAIN_JAAS, jndi]),
        (PLAIN_JAAS, format!("{PLAIN_MODULE} required user_a=\"a-secret"), [PLAIN_JAAS, "line 1"]),
        (PLAIN_JAAS, format!("{SCRAM_MODULE} required;"), [PLAIN_JAAS, PLAIN_MODULE]),
        (handler, "com.example.Handler".into(), [handler, "com.example.Handler"]),
        ("sasl.enabled.mechanisms", "plain".into(), ["sasl.enabled.mechanisms", "SCRAM-SHA-256"]),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512".into(), ["client.scram-sha-512.sasl.jaas", "KAFKA_OPTS"]),
    ] {
        check_startup_error(with_plain().0.set(key, &value), &expected).await;
    }
    #[cfg(not(feature = "gssapi"))]
    check_startup_error(with_sasl("GSSAPI").0, &["--features gssapi"]).await;
    let mut server = with_sasl("PLAIN").0;
    let path = server.path("jaas.conf").display().to_string();
    fs::write(&path, format!("KafkaServer {{ {jndi} required; }};")).unwrap();
    server.environment.push(("KAFKA_OPTS".into(), format!("-Djava.security.auth.login.config={path}")));
    check_startup_error(server, &[&path, "KafkaServer", jndi]).await;
}

#[tokio::test]
async fn controller_listener_accepts_formatted_scram_user_before_quorum_has_leader() {
    let mut server = Server::new(1);
    let path = server.path("server.properties").display().to_string();
    let port = server.port;
    let config = format!(
        "node.id=1\nprocess.roles=controller\nlog.dirs={}\nlisteners=C://127.0.0.1:{port}\n\
         controller.listener.names=C\nlistener.security.protocol.map=C:SASL_PLAINTEXT\n\
         controller.quorum.voters=1@127.0.0.1:{port},2@127.0.0.1:{},3@127.0.0.1:1\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
         listener.name.c.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required username=node password=pencil;",
        server.path("data").display(),
        port + 1
    );
    fs::write(&path, config).unwrap();
    let format = format!("storage format --config {path} --cluster-id MkU3OEVBNTcwNTJENDM2Qg");
    let format = format!("{format} --add-scram SCRAM-SHA-256=[name=node]");
    assert!(Shell::default().run(&format, "").unwrap_err().contains("needs the password of `node`"));
    Shell::default().run(&format, "pencil\n").unwrap();
    server.arguments = vec!["--config".into(), path];
    server.spawn();
    crate::harness::eventually("the listener is bound", async || TcpStream::connect(server.address()).ok())
        .await;

    let mut socket = Socket::begin(port, "SCRAM-SHA-256");
    let first = "n,,n=node,r=abc";
    let challenge = String::from_utf8(socket.token(first).auth_bytes.into()).unwrap();
    let (last, verifier) = scram_final(ScramMechanism::Sha256, "pencil", first, &challenge, "");
    assert_eq!(socket.token(&last).auth_bytes, verifier);
}
