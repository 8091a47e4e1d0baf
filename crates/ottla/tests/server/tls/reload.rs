//! Replacing the stores of a running listener, through dynamic configs and through their files.

use std::fs;

use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::*;
use crate::harness::free_ports;

const KEY_STORE: &str = "listener.name.plaintext.ssl.keystore.location";

/// Sets dynamic configs of node 1. Returns the error code and message.
async fn alter(connection: &Connection, configs: &[(&str, &str)]) -> (ErrorCode, String) {
    let config = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    };
    let configs = configs.iter().map(config).collect();
    let resource = AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = connection.send(&request).await.unwrap().responses.remove(0);
    (ErrorCode(response.error_code), response.error_message.unwrap_or_default())
}

/// Returns `Some` if the listener presents `broker-renewed.pem`, the only certificate with this host name.
async fn is_renewed(port: u16) -> Option<()> {
    Connection::connect(&Address::new("kafka.example.com", port), options(None)).await.ok().map(drop)
}

#[tokio::test]
async fn dynamic_config_replaces_key_store_only_if_it_is_valid() {
    let mut server = tls_server(2);
    server.start().await;
    let connection = connect(server.port, None).await.unwrap();
    for (name, reason) in [
        ("missing.pem", "No such file"),
        ("broker-pbes2.pem", "set ssl.key.password"),
        ("broker-other-subject.pem", "ssl.allow.dn.changes"),
        ("broker-lost-name.pem", "ssl.allow.san.changes"),
        ("broker-forged.pem", "nodes could not connect"),
    ] {
        let (code, message) = alter(&connection, &[(KEY_STORE, &fixture(name))]).await;
        assert!(code == ErrorCode::INVALID_REQUEST && message.contains(reason), "{name}: {code} {message}");
    }
    let renewed = fixture("broker-renewed.pem");
    assert_eq!(
        alter(&connection, &[("ssl.keystore.location", &renewed)]).await.0,
        ErrorCode::INVALID_REQUEST
    );
    connect(server.port, None).await.unwrap();
    assert_eq!(is_renewed(server.port).await, None);

    let password = ("listener.name.plaintext.ssl.truststore.password", "store-secret");
    assert_eq!(alter(&connection, &[(KEY_STORE, &renewed), password]).await.0, ErrorCode::NONE);
    eventually("the new certificate is used", async || is_renewed(server.port).await).await;
    assert_eq!(is_renewed(server.port + 1).await, None, "the other listener is unchanged");
    let resource =
        DescribeConfigsResource { resource_type: 4, resource_name: "1".into(), configuration_keys: None };
    let request =
        DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let described = format!("{:?}", connection.send(&request).await.unwrap());
    assert!(described.contains(password.0) && !described.contains(password.1));
    assert!(!server.output().contains(password.1));

    assert!(server.stop(Signal::TERM).await.success());
    server.start().await;
    assert_eq!(is_renewed(server.port).await, Some(()));
}

#[tokio::test]
async fn unauthorized_client_cannot_probe_files() {
    let mut server = tls_server(1).set("authorizer.class.name", AUTHORIZER);
    server.start().await;
    for port in [server.port, server.port + 1] {
        let connection = connect(port, None).await.unwrap();
        let missing = alter(&connection, &[(KEY_STORE, &fixture("missing.pem"))]).await;
        assert_eq!(missing.0, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        assert_eq!(alter(&connection, &[(KEY_STORE, &fixture("broker-renewed.pem"))]).await, missing);
    }
}

#[tokio::test]
async fn changed_file_is_reloaded_and_bad_file_keeps_old_store() {
    let server = tls_server(2);
    let path = server.path("node.pem");
    fs::copy(fixture("broker.pem"), &path).unwrap();
    let mut server = server.set("ssl.keystore.location", path.to_str().unwrap());
    server.start().await;
    let connection = connect(server.port, None).await.unwrap();
    for (name, reason) in [("ca.pem", "one private key"), ("broker-other-subject.pem", "the subject changes")]
    {
        fs::copy(fixture(name), &path).unwrap();
        eventually("the bad file is reported", async || server.output().find(reason)).await;
        connect(server.port, None).await.unwrap();
    }
    fs::copy(fixture("broker-renewed.pem"), &path).unwrap();
    for port in [server.port, server.port + 1] {
        eventually("the new certificate is used", async || is_renewed(port).await).await;
    }
    connection.send(&ApiVersionsRequest::default()).await.unwrap();
}

#[tokio::test]
async fn removal_of_a_trusted_certificate_closes_only_the_connections_that_it_has_admitted() {
    let server = tls_server(2);
    let path = server.path("trusted.pem");
    let [ca, removed] = ["ca.pem", "self-signed.pem"].map(|name| fs::read_to_string(fixture(name)).unwrap());
    fs::write(&path, format!("{ca}\n{removed}")).unwrap();
    let mut server =
        server.set("ssl.truststore.location", path.to_str().unwrap()).set("ssl.client.auth", "required");
    server.start().await;
    let kept = connect(server.port, Some("alice")).await.unwrap();
    let untrusted = connect(server.port, Some("self-signed")).await.unwrap();

    fs::write(&path, ca).unwrap();
    let request = ApiVersionsRequest::default();
    eventually("the connection is closed", async || untrusted.send(&request).await.err()).await;
    kept.send(&request).await.unwrap();
}

#[tokio::test]
async fn unchanged_location_succeeds_only_if_its_file_is_in_use() {
    let mut server = tls_server(1);
    let path = server.path("node.pem").display().to_string();
    server.start().await;
    let connection = connect(server.port, None).await.unwrap();
    for (name, reason) in [
        ("broker.pem", ""),
        ("broker-lost-name.pem", "ssl.allow.san.changes"),
        ("ca.pem", "one private key"),
        ("v3-expired.pem", "must not replace a valid certificate"),
        ("broker-renewed.pem", ""),
    ] {
        fs::copy(fixture(name), &path).unwrap();
        let (code, message) = alter(&connection, &[(KEY_STORE, &path)]).await;
        assert_eq!(
            (code == ErrorCode::NONE, message.contains(reason)),
            (reason.is_empty(), true),
            "{message}"
        );
    }
    assert_eq!(is_renewed(server.port).await, Some(()));
}

#[tokio::test]
async fn tls_listener_is_added_with_its_own_stores() {
    let mut server = tls_server(2);
    server.start().await;
    let connection = connect(server.port, None).await.unwrap();
    let port = free_ports();
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://127.0.0.1:{},NEW://127.0.0.1:{port}",
        server.address(),
        server.port + 1
    );
    for (name, expected) in
        [("missing.pem", ErrorCode::INVALID_REQUEST), ("broker-renewed.pem", ErrorCode::NONE)]
    {
        let configs =
            [("listeners", &*listeners), ("listener.name.new.ssl.keystore.location", &fixture(name))];
        assert_eq!(alter(&connection, &configs).await.0, expected);
    }
    eventually("the added listener is open", async || is_renewed(port).await).await;

    let required = [("listener.name.new.ssl.client.auth", "required")];
    assert_eq!(alter(&connection, &required).await.0, ErrorCode::NONE);
    eventually("a certificate is required", async || connect(port, None).await.err()).await;
    connect(port, Some("alice")).await.unwrap();
}
