//! TLS listeners: client certificates, large transfers, hostile handshakes, and encryption between nodes.

mod reload;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_client::{
    Address, Client, ClientOptions, ClientTls, ConnectFailure, Connection, ConnectionOptions, Consumer,
    NewTopic, Producer, Record, Resolver, StartOffset,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::harness::{Server, TIMEOUT, eventually};

pub const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

pub fn fixture(name: &str) -> String {
    format!("{}/../security/tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A node whose client listener (which the harness names PLAINTEXT) and controller listener use TLS.
pub fn tls_server(shard_count: u16) -> Server {
    Server::new(shard_count)
        .set("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:SSL,NEW:SSL")
        .set("ssl.keystore.location", &fixture("broker.pem"))
        .set("ssl.truststore.location", &fixture("trust.jks"))
}

/// Options that trust the test CA, present the certificate `identity`, and resolve any name to the loopback
/// address.
fn options(identity: Option<&str>) -> ConnectionOptions {
    let mut configs = BTreeMap::from([("ssl.truststore.location".to_owned(), fixture("ca.pem"))]);
    configs
        .extend(identity.map(|name| ("ssl.keystore.location".to_owned(), fixture(&format!("{name}.pem")))));
    ConnectionOptions {
        tls: Some(ClientTls::from_configs(&configs).unwrap()),
        resolver: Resolver::new(|_| Ok(vec!["127.0.0.1:0".parse().unwrap()])),
        connect_timeout: TIMEOUT,
        ..ConnectionOptions::default()
    }
}

async fn connect(port: u16, identity: Option<&str>) -> Result<Connection, ConnectFailure> {
    Connection::connect(&Address::new("localhost", port), options(identity)).await.map_err(|it| it.failure)
}

async fn client(server: &Server, identity: Option<&str>) -> Client {
    let options = ClientOptions { connection: options(identity), ..ClientOptions::default() };
    Client::builder(server.address()).options(options).connect().await.unwrap()
}

/// Returns `true` if the connection's principal is a super user.
async fn is_super_user(connection: &Connection) -> bool {
    let request = DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    match ErrorCode(connection.send(&request).await.unwrap().error_code) {
        ErrorCode::NONE => true,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => false,
        other => panic!("{other}"),
    }
}

/// Waits until the server closes `stream`, and returns what it sent.
async fn read_until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut received)).await.expect("the connection is closed");
    received
}

/// Produces values of the given sizes from several connections at once, and checks that they are read back.
async fn check_round_trip(server: &Server, identity: Option<&str>, topic: &str, sizes: &[usize]) {
    let value = |size: usize| (0..size).map(|at| (at * 31 + at / 251) as u8).collect::<Vec<u8>>();
    let mut producers = tokio::task::JoinSet::new();
    for sizes in sizes.chunks(sizes.len().div_ceil(4)) {
        let producer = Producer::builder(&client(server, identity).await).start();
        let topic = topic.to_owned();
        let sizes = sizes.to_vec();
        producers.spawn(async move {
            let mut deliveries = Vec::new();
            for size in sizes {
                deliveries.push(producer.send(Record::new(topic.as_str()).value(value(size))).await.unwrap());
            }
            for delivery in deliveries {
                delivery.await.unwrap();
            }
        });
    }
    producers.join_all().await;
    let mut consumer = Consumer::builder(&client(server, identity).await).build();
    consumer.assign_topic(topic, StartOffset::Earliest).await.unwrap();
    let mut received = Vec::new();
    eventually("all records are consumed", async || {
        for record in consumer.poll(Duration::from_secs(1)).await.unwrap() {
            let bytes = record.value.unwrap();
            assert!(bytes == value(bytes.len()), "the value of {} bytes is corrupt", bytes.len());
            received.push(bytes.len());
        }
        (received.len() >= sizes.len()).then_some(())
    })
    .await;
    let mut expected = sizes.to_vec();
    expected.sort_unstable();
    received.sort_unstable();
    assert_eq!(received, expected);
}

#[tokio::test]
async fn records_of_all_sizes_round_trip_on_several_shards_also_under_memory_pressure() {
    let sizes = [1, 900_000, 16_384, 5, 131_072, 16_300, 700_001, 4_000].repeat(4);
    for (version, memory) in [("TLSv1.3", "-1"), ("TLSv1.2", "-1"), ("TLSv1.3", "20000")] {
        let mut server =
            tls_server(3).set("ssl.enabled.protocols", version).set("queued.max.request.bytes", memory);
        server.start().await;
        client(&server, None).await.admin().create_topic(&NewTopic::new("t").partitions(5)).await.unwrap();
        check_round_trip(&server, None, "t", &sizes).await;
        assert!(server.stop(Signal::TERM).await.success());
    }
}

/// The subject of `odd-subject.pem` has a common name that contains `,CN=admin`.
#[tokio::test]
async fn certificate_decides_principal_and_invalid_one_is_rejected() {
    let mut server = tls_server(2)
        .set("ssl.client.auth", "required")
        .set("listener.name.plaintext.ssl.client.auth", "requested")
        .set(
            "listener.name.plaintext.ssl.principal.mapping.rules",
            "RULE:^CN=v1$/root/,RULE:^CN=v3$/x/,DEFAULT",
        )
        .set("listener.name.controller.ssl.principal.mapping.rules", "RULE:^CN=(broker|v1)$/$1/")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:CN=alice,O=Ottla;User:root;User:broker;User:CN=admin;User:CN=x");
    server.start().await;
    for (identity, expected) in
        [(Some("alice"), true), (Some("v1"), true), (Some("odd-subject"), false), (None, false)]
    {
        // The second connection of a client could resume the session of the first.
        let address = Address::new("localhost", server.port);
        let options = options(identity);
        for _ in 0..2 {
            let connection = Connection::connect(&address, options.clone()).await.unwrap();
            assert_eq!(is_super_user(&connection).await, expected, "{identity:?}");
        }
    }
    for identity in ["v3-by-forged-ca", "v1-by-forged-ca", "v3-expired", "v3-by-alice", "server-only"] {
        let failure = connect(server.port, Some(identity)).await.unwrap_err();
        assert!(matches!(failure, ConnectFailure::Tls(_)), "{identity}: {failure}");
    }
    assert!(server.output().contains("TLS authentication failed"));

    let controller = server.port + 1;
    assert!(matches!(connect(controller, None).await, Err(ConnectFailure::Tls(_))));
    assert!(connect(controller, Some("alice")).await.is_err(), "no mapping rule matches");
    assert!(!is_super_user(&connect(controller, Some("v1")).await.unwrap()).await);
}

#[tokio::test]
async fn stalled_handshakes_are_closed_and_do_not_block_other_clients() {
    let mut server = tls_server(2);
    server.start().await;
    let established = connect(server.port, None).await.unwrap();
    let started_at = Instant::now();
    // More than may be in progress at once. Each sends the start of a record.
    let mut stalled = Vec::new();
    for _ in 0..530 {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        stream.write_all(&[22, 3, 1, 1, 0, 1]).await.unwrap();
        stalled.push(stream);
        // An overflow of the accept queue would delay a connection by a second.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    established.send(&ApiVersionsRequest::default()).await.unwrap();
    connect(server.port, None).await.unwrap();
    read_until_closed(&mut stalled[0]).await;
    assert!(!server.output().contains("timed out"), "no handshake was evicted: {:?}", started_at.elapsed());
    read_until_closed(stalled.last_mut().unwrap()).await;
    assert!(server.output().contains("the handshake timed out"));
    established.send(&ApiVersionsRequest::default()).await.unwrap();
}

#[tokio::test]
async fn oversized_handshake_and_plaintext_client_are_closed() {
    let mut server = tls_server(1);
    server.start().await;
    // Three records with the start of a ClientHello of 60,000 bytes.
    let mut record = [&[22, 3, 1, 0x40, 0][..], &[0; 0x4000]].concat();
    record[5..9].copy_from_slice(&[1, 0, 0xea, 0x60]);
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    let _ = stream.write_all(&record.repeat(3)).await;
    read_until_closed(&mut stream).await;
    assert!(server.output().contains("the handshake is too large"));

    let address = Address::new("127.0.0.1", server.port);
    assert!(Connection::connect(&address, ConnectionOptions::default()).await.is_err());
}

#[tokio::test]
async fn unusable_store_stops_start_and_is_named() {
    let key = "listener.name.controller.ssl.keystore.location";
    let wrong_password = tls_server(1)
        .set(key, &fixture("broker.jks"))
        .set("listener.name.controller.ssl.keystore.password", "wrong-secret");
    let untrusted = tls_server(1).set("ssl.keystore.location", &fixture("broker-forged.pem"));
    for (mut server, expected) in [
        (wrong_password, format!("{key}: failed to load {}: the store password", fixture("broker.jks"))),
        (untrusted, "nodes could not connect to each other".to_owned()),
    ] {
        server.spawn();
        assert!(!server.wait_for_exit().await.success());
        let output = server.output();
        assert!(output.contains(&expected) && !output.contains("wrong-secret"), "{output}");
        assert!(!server.path("data").exists());
    }
}

#[tokio::test]
async fn cluster_with_mutual_tls_forms_replicates_and_detects_crash() {
    let mut nodes = [(); 3].map(|()| {
        tls_server(2)
            .set("ssl.client.auth", "required")
            .set("authorizer.class.name", AUTHORIZER)
            .set("super.users", "User:CN=broker;User:CN=alice,O=Ottla")
            .set("broker.session.timeout.ms", "600000")
    });
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.environment.push(("KAFKA_CREATE_TOPICS".into(), "t:3:3".into()));
        node.spawn();
    }
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    nodes.sort_by_key(|node| node.port);
    let admin = client(&nodes[0], Some("alice")).await.admin();
    let declared = eventually("the topic is created", async || admin.client().topic("t").await.ok()).await;
    assert_eq!((declared.partitions.len(), declared.partitions[0].replicas.len()), (3, 3));
    check_round_trip(&nodes[1], Some("alice"), "t", &[10, 500_000, 70_000, 3]).await;
    let has_isr_of = async |size| {
        let topics = admin.list_topics().await.ok()?;
        let topic = topics.iter().find(|topic| &*topic.name == "t")?;
        topic.partitions.iter().all(|partition| partition.isr.len() == size).then_some(())
    };
    eventually("all replicas are in sync", async || has_isr_of(3).await).await;
    eventually("all nodes vote", async || {
        admin.describe_quorum().await.ok().filter(|it| it.voters.len() == 3)
    })
    .await;
    // The session is far longer than the test, so only the probe of the closed port can fence the node.
    nodes[2].stop(Signal::KILL).await;
    eventually("the crashed node has left the ISR", async || has_isr_of(2).await).await;
}
