//! The client side of SASL against real brokers: between nodes, with tokens, and across session ends.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_client::{
    Client, ClientOptions, Connection, ConnectionOptions, NewDelegationToken, NewTopic, Producer, Record,
    Sasl, ScramMechanism,
};
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_security::jaas::{OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE};

use crate::command::Shell;
use crate::harness::{Server, eventually};

/// Returns a node whose listeners both require PLAIN, and that logs in to other nodes with `password`.
fn plain_node(password: &str) -> Server {
    let entry = format!("{PLAIN_MODULE} required username=node password={password} user_node={password};");
    Server::new(2)
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("inter.broker.listener.name", "PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("sasl.mechanism.inter.broker.protocol", "PLAIN")
        .set("sasl.mechanism.controller.protocol", "PLAIN")
        .set("listener.name.plaintext.plain.sasl.jaas.config", &entry)
        .set("listener.name.controller.plain.sasl.jaas.config", &entry)
}

fn with_seeds<const N: usize>(mut nodes: [Server; N]) -> [Server; N] {
    let seeds = nodes.each_ref().map(Server::address).join(",");
    nodes.iter_mut().for_each(|node| node.arguments.extend(["--join".into(), seeds.clone()]));
    nodes
}

async fn connect(node: &Server, sasl: Sasl) -> Result<Client, ottla_client::Error> {
    Client::builder(node.address()).sasl(sasl).connect().await
}

#[tokio::test]
async fn seeds_form_cluster_with_sasl_and_renew_their_sessions() {
    let mut nodes =
        with_seeds([(); 3].map(|()| plain_node("secret").set("connections.max.reauth.ms", "5000")));
    nodes.iter_mut().for_each(Server::spawn);
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    let client = connect(&nodes[0], Sasl::plain("node", "secret")).await.unwrap();
    let topic = NewTopic::new("orders").replication_factor(3).config("min.insync.replicas", "3");
    eventually("the topic is created", async || client.admin().create_topic(&topic).await.ok()).await;
    let options = client.options().connection.clone();
    let connection = Connection::connect(&nodes[0].address().parse().unwrap(), options).await.unwrap();
    let producer = Producer::builder(&client).start();
    // The sessions of real processes expire in real time, so the traffic must outlast them.
    for _ in 0..24 {
        producer.send(Record::new("orders").value("x")).await.unwrap().await.unwrap();
        connection.send(&DescribeClusterRequest::default()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    for node in &nodes {
        assert!(!node.output().contains("re-authentication failed"));
    }
}

#[tokio::test]
async fn seeds_with_different_credentials_do_not_form_cluster() {
    let mut nodes = with_seeds([plain_node("secret"), plain_node("guess")]);
    nodes.iter_mut().for_each(Server::spawn);
    for node in &nodes {
        eventually("the login fails", async || node.output().contains("rejected the login").then_some(()))
            .await;
        assert!(!node.path("data/meta.properties").exists());
    }
    let probe = ConnectionOptions { client_id: "ottla-join".into(), ..ConnectionOptions::default() };
    let connection = Connection::connect(&nodes[0].address().parse().unwrap(), probe).await.unwrap();
    connection.send(&DescribeClusterRequest::default()).await.unwrap_err();
}

#[tokio::test]
async fn node_that_cannot_log_in_to_other_nodes_does_not_start() {
    let without_login = format!("{PLAIN_MODULE} required user_a=b;");
    for (key, value, expected) in [
        ("sasl.mechanism.controller.protocol", "NTLM", "sasl.mechanism.controller.protocol=NTLM"),
        ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256", "sasl.enabled.mechanisms"),
        ("listener.name.controller.plain.sasl.jaas.config", &without_login, "needs the option `username`"),
    ] {
        let mut node = plain_node("secret").set(key, value);
        node.spawn();
        assert!(!node.wait_for_exit().await.success());
        assert!(node.output().contains(expected), "{expected}");
    }
}

#[tokio::test]
async fn delegation_token_logs_in_until_it_is_expired() {
    let mut node = plain_node("secret")
        .set("delegation.token.secret.key", "key")
        .set("listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
        .set("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &format!("{SCRAM_MODULE} required;"));
    node.start().await;
    let admin = connect(&node, Sasl::plain("node", "secret")).await.unwrap().admin();
    let token = admin.create_delegation_token(&NewDelegationToken::default()).await.unwrap();
    let log_in = async || connect(&node, token.sasl(ScramMechanism::Sha256)).await;
    eventually("the token logs in", async || log_in().await.ok()).await;
    assert_eq!(admin.describe_delegation_tokens().await.unwrap(), std::slice::from_ref(&token));
    let renewed = admin.renew_delegation_token(&token.hmac, Some(Duration::from_secs(600))).await.unwrap();
    assert!(renewed < token.expires_at);
    admin.expire_delegation_token(&token.hmac, None).await.unwrap();
    eventually("the token is rejected", async || log_in().await.err().filter(|it| !it.is_retriable())).await;
}

#[tokio::test]
async fn deleted_user_loses_its_connections_and_its_tokens() {
    let mut node = plain_node("secret")
        .set("delegation.token.secret.key", "key")
        .set("listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
        .set("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &format!("{SCRAM_MODULE} required;"));
    node.start().await;
    let admin = connect(&node, Sasl::plain("node", "secret")).await.unwrap().admin();
    let mechanism = ScramMechanism::Sha256;
    let credential = ottla_client::ScramCredential { user: "alice".into(), mechanism, iterations: 4096 };
    admin.set_scram_credential(&credential, "leaked").await.unwrap();
    let password = Sasl::scram(mechanism, "alice", "leaked");
    let alice = eventually("alice logs in", async || connect(&node, password.clone()).await.ok()).await;
    let token = alice.admin().create_delegation_token(&NewDelegationToken::default()).await.unwrap();

    // Consecutive connections belong to different shards.
    let address = node.address().parse().unwrap();
    let mut connections = Vec::new();
    for sasl in [password.clone(), password, token.sasl(mechanism), token.sasl(mechanism)] {
        let options = ConnectionOptions { sasl: Some(sasl), ..ConnectionOptions::default() };
        let open = async || Connection::connect(&address, options.clone()).await.ok();
        connections.push(eventually("the login succeeds", open).await);
    }

    admin.delete_scram_credential("alice", mechanism).await.unwrap();
    for connection in &connections {
        let fails = async || connection.send(&DescribeClusterRequest::default()).await.err();
        eventually("the connection is closed", fails).await;
    }
    assert_eq!(admin.describe_delegation_tokens().await.unwrap(), []);
}

#[tokio::test]
async fn new_password_closes_the_connections_of_a_user_but_not_those_of_the_nodes() {
    let entry = format!("{SCRAM_MODULE} required username=broker password=old;");
    let mut node = plain_node("secret")
        .set("listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
        .set("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &entry)
        .set("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256");
    node.start().await;
    let admin = connect(&node, Sasl::plain("node", "secret")).await.unwrap().admin();
    let mechanism = ScramMechanism::Sha256;
    let credential =
        |user: &str| ottla_client::ScramCredential { user: user.into(), mechanism, iterations: 4096 };
    let address = node.address().parse().unwrap();
    let log_in = async |user: &str, password: &str| {
        admin.set_scram_credential(&credential(user), password).await.unwrap();
        let sasl = Some(Sasl::scram(mechanism, user, password));
        let options = ConnectionOptions { sasl, ..ConnectionOptions::default() };
        eventually("the login succeeds", async || Connection::connect(&address, options.clone()).await.ok())
            .await
    };

    let of_node = log_in("broker", "old").await;
    let of_user = log_in("alice", "old").await;
    log_in("broker", "new").await;
    log_in("alice", "new").await;

    let request = DescribeClusterRequest::default();
    eventually("the user's connection is closed", async || of_user.send(&request).await.err()).await;
    of_node.send(&request).await.unwrap();
}

/// Responds to one token request with `token`, and returns the request.
fn serve_token(listener: &TcpListener, token: &str) -> String {
    let mut stream = BufReader::new(listener.accept().unwrap().0);
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut request).unwrap(), 0);
    }
    let length =
        request.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap();
    stream.by_ref().take(length).read_to_string(&mut request).unwrap();
    let body = format!(r#"{{"access_token":"{token}","expires_in":3600}}"#);
    write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    request
}

#[tokio::test]
async fn bearer_token_comes_from_file_or_once_from_token_endpoint() {
    let unsecured = format!("{OAUTHBEARER_MODULE} required unsecuredLoginStringClaim_sub=node;");
    let validator = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
                     OAuthBearerUnsecuredValidatorCallbackHandler";
    let mut node = plain_node("secret")
        .set("listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER")
        .set("listener.name.plaintext.oauthbearer.sasl.server.callback.handler.class", validator)
        .set("listener.name.plaintext.oauthbearer.sasl.jaas.config", &unsecured);
    node.start().await;
    let parts = [r#"{"alg":"none"}"#, r#"{"sub":"alice","iat":1,"exp":9999999999}"#, ""];
    let token = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    let command = format!("topic list --sasl-token-file {}", node.path("token").display());
    std::fs::write(node.path("token"), "a.b.c\n").unwrap();
    shell.fails(&command, "invalid_token");
    std::fs::write(node.path("token"), format!("{token}\n")).unwrap();
    shell.run(&command, "").unwrap();

    let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
    let handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
    let entry = format!("{OAUTHBEARER_MODULE} required clientId=app clientSecret=pw scope=\"a b\";");
    let configs = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.login.callback.handler.class", handler),
        ("sasl.oauthbearer.token.endpoint.url", &format!("http://{}/token", endpoint.local_addr().unwrap())),
        ("sasl.jaas.config", &entry),
    ];
    let mut options = ClientOptions::default();
    let configs = BTreeMap::from(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    options.connection.configure_security(&configs).unwrap();
    let provider = std::thread::spawn(move || serve_token(&endpoint, &token));
    for _ in 0..2 {
        Client::builder(node.address()).options(options.clone()).connect().await.unwrap();
    }
    let request = provider.join().unwrap();
    assert!(request.contains("authorization: Basic YXBwOnB3\r\n"), "{request}");
    assert!(request.ends_with("grant_type=client_credentials&scope=a+b"), "{request}");
}
