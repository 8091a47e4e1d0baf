//! Clients that fail before their first request, and certificates that expire.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use ottla_client::{Connection, ConnectionOptions};
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_reports::Cluster;
use ottla_reports::report::FindingsQuery;
use ottla_security::jaas::PLAIN_MODULE;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::command::Shell;
use crate::harness::{Server, eventually, free_ports};

/// Returns a node with the additional listener `CLIENT`, and that listener's address.
fn with_listener(protocol: &str) -> (Server, String) {
    // Three commands must fail within eight samples, and each can take a second on a busy machine.
    let server = Server::new(2).set("ottla.monitor.interval.ms", "1000");
    let address = format!("127.0.0.1:{}", free_ports());
    let controller_port = server.port + 1;
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://127.0.0.1:{controller_port},CLIENT://{address}",
        server.address()
    );
    let protocols = format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:{protocol}");
    (server.set("listeners", &listeners).set("listener.security.protocol.map", &protocols), address)
}

async fn is_reported(server: &Server, text: &str) -> bool {
    let findings = Cluster::new(server.client().await).query_any(&FindingsQuery {}).await.unwrap();
    serde_json::to_string(&findings).unwrap().contains(text)
}

/// Repeats `provoke` until a finding contains `text`.
async fn expect_finding(server: &Server, text: &str, provoke: impl Fn()) {
    eventually(text, async || {
        provoke();
        is_reported(server, text).await.then_some(())
    })
    .await;
}

async fn expect_end(server: &Server, text: &str) {
    eventually(&format!("{text} ends"), async || (!is_reported(server, text).await).then_some(())).await;
}

fn send(address: &str, bytes: &[u8]) {
    TcpStream::connect(address).unwrap().write_all(bytes).unwrap();
}

fn certificate(name: &str, day_count: u64) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = (SystemTime::now() + Duration::from_secs(day_count * 86_400 + 3_600)).into();
    params
}

#[tokio::test]
async fn failed_login_names_its_client_and_only_an_existing_user() {
    let (server, address) = with_listener("SASL_PLAINTEXT");
    let jaas = format!("{PLAIN_MODULE} required user_alice=\"new-secret\";");
    let mut server = server
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.client.plain.sasl.jaas.config", &jaas);
    server.start().await;

    let log_in = |user: &str| {
        let line =
            format!("topic list -b {address} --sasl-mechanism PLAIN --sasl-user {user} --client-id shop");
        Shell::default().with("OTTLA_SASL_PASSWORD", "old-secret").fails(&line, "SASL_AUTHENTICATION_FAILED");
    };
    expect_finding(&server, "Client shop of user alice at 127.0.0.1 cannot log in.", || log_in("alice"))
        .await;
    expect_finding(&server, "Client shop at 127.0.0.1", || log_in("swapped-secret")).await;
    expect_finding(&server, "uses TLS on a listener without TLS", || send(&address, &[22, 3, 1, 2, 0])).await;

    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    let clients = shell.run("client list shop", "").unwrap();
    assert!(clients.contains("User:alice") && clients.contains("Failed login"), "{clients}");
    let events = shell.run("events --level warn", "").unwrap();
    assert!(events.contains("user=alice client_id=shop"), "{events}");
    assert!(![clients, events, server.output()].concat().contains("-secret"));

    expect_end(&server, "failed_logins").await;
}

#[tokio::test]
async fn expiring_certificates_of_node_ca_and_client_are_reported_until_renewed() {
    let (server, address) = with_listener("SSL");
    let [ca_path, node_path, client_path] =
        ["ca.pem", "node.pem", "app.pem"].map(|name| server.path(name).display().to_string());

    let ca_key = KeyPair::generate().unwrap();
    let mut ca = certificate("ca", 20);
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    fs::write(&ca_path, ca.self_signed(&ca_key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(ca, &ca_key);
    let issue = |path: &str, name, day_count| {
        let key = KeyPair::generate().unwrap();
        let signed = certificate(name, day_count).signed_by(&key, &issuer).unwrap();
        fs::write(path, key.serialize_pem() + &signed.pem()).unwrap();
    };
    issue(&node_path, "node", 2);
    issue(&client_path, "app", 5);

    let mut server = server
        .set("ssl.keystore.location", &node_path)
        .set("ssl.truststore.location", &ca_path)
        .set("ssl.client.auth", "required");
    server.start().await;
    let properties = server.path("client.properties");
    let settings = format!(
        "security.protocol=SSL\nssl.truststore.location={ca_path}\nssl.keystore.location={client_path}\n"
    );
    fs::write(&properties, settings).unwrap();
    let line = format!("topic list -b {address} --client-id shop --command-config {}", properties.display());
    let connect = || drop(Shell::default().run(&line, "").unwrap());

    expect_finding(&server, "The certificate CN=app of client shop expires in 5 d", connect).await;
    assert!(is_reported(&server, "The certificate CN=node of node 1 expires in 2 d").await);
    assert!(is_reported(&server, "The CA certificate CN=ca of node 1 expires in 20 d").await);
    expect_finding(&server, "the client does not use TLS", || send(&address, &[0; 8])).await;

    let key = KeyPair::generate().unwrap();
    let mut expired = certificate("old-app", 0);
    expired.not_after = rcgen::date_time_ymd(2020, 1, 31);
    fs::write(&client_path, key.serialize_pem() + &expired.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    let reason = "the client's certificate CN=old-app expired at 2020-01-31T00:00:00Z";
    expect_finding(&server, reason, || drop(Shell::default().run(&line, ""))).await;

    issue(&node_path, "node", 90);
    expect_end(&server, "CN=node").await;
}

#[tokio::test]
async fn wrong_advertised_address_is_reported_until_a_client_arrives() {
    let (server, address) = with_listener("PLAINTEXT");
    let advertised = format!("PLAINTEXT://{},CLIENT://127.0.0.1:1", server.address());
    let mut server = server.set("advertised.listeners", &advertised);
    server.start().await;

    let options = ConnectionOptions { client_id: "shop".to_owned(), ..ConnectionOptions::default() };
    let connection = Connection::connect(&address.parse().unwrap(), options).await.unwrap();
    connection.send(&MetadataRequest::default()).await.unwrap();
    expect_finding(&server, "at its advertised address 127.0.0.1:1.", || ()).await;

    connection.send(&ListGroupsRequest::default()).await.unwrap();
    expect_end(&server, "wrong_advertised_address").await;
}

#[tokio::test]
async fn full_listener_is_reported_while_a_connection_waits() {
    let (server, address) = with_listener("PLAINTEXT");
    let mut server = server.set("listener.name.client.max.connections", "1");
    server.start().await;

    let _connections = [(); 2].map(|()| TcpStream::connect(&address).unwrap());
    expect_finding(&server, "accepts no more connections on listener CLIENT", || ()).await;
}
