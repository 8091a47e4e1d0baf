//! Listeners that are added and removed while the broker runs.

use std::net::TcpListener;

use ottla_client::{Connection, ConnectionOptions};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use rustix::process::Signal;

use crate::harness::{Server, eventually, free_ports};

const PROTOCOLS: &str = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OLD:PLAINTEXT,NEW:PLAINTEXT,TLS:SSL";

/// Returns a value of `listeners` with the server's two default listeners and an additional one.
fn listeners(server: &Server, name: &str, port: u16) -> String {
    format!(
        "PLAINTEXT://{},CONTROLLER://127.0.0.1:{},{name}://127.0.0.1:{port}",
        server.address(),
        server.port + 1
    )
}

async fn connect(port: u16) -> Option<Connection> {
    Connection::connect(&format!("127.0.0.1:{port}").parse().unwrap(), ConnectionOptions::default())
        .await
        .ok()
}

async fn set_listeners(connection: &Connection, value: String) -> ErrorCode {
    let config = AlterableConfig { name: "listeners".into(), config_operation: 0, value: Some(value) };
    let resource =
        AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    ErrorCode(connection.send(&request).await.unwrap().responses[0].error_code)
}

#[tokio::test]
async fn listener_changes_take_effect_and_survive_restart() {
    let server = Server::new(3);
    let old = free_ports();
    let new = old + 1;
    let initial = listeners(&server, "OLD", old);
    let advertised = format!("PLAINTEXT://{}", server.address());
    let mut server = server
        .set("listeners", &initial)
        .set("advertised.listeners", &advertised)
        .set("listener.security.protocol.map", PROTOCOLS);
    server.start().await;
    let connection = connect(old).await.unwrap();
    assert_eq!(set_listeners(&connection, listeners(&server, "TLS", new)).await, ErrorCode::INVALID_REQUEST);

    let occupant = TcpListener::bind(("127.0.0.1", new)).unwrap();
    assert_eq!(set_listeners(&connection, listeners(&server, "NEW", new)).await, ErrorCode::NONE);
    eventually("the removed listener's connection is closed", async || {
        connection.send(&ApiVersionsRequest::default()).await.err()
    })
    .await;
    eventually("the occupied port is reported", async || server.output().find("cannot open listener")).await;
    drop(occupant);
    for is_restarted in [false, true] {
        if is_restarted {
            assert!(server.stop(Signal::TERM).await.success());
            server.start().await;
        }
        eventually("the added listener is open", async || connect(new).await).await;
        assert!(connect(old).await.is_none());
    }
}

#[tokio::test]
async fn advertised_listener_stays_open_when_controller_accepts_its_removal() {
    let mut server = Server::new(1).set("listener.security.protocol.map", PROTOCOLS);
    let other = free_ports();
    let initial = listeners(&server, "OLD", other);
    server = server.set("listeners", &initial);
    server.start().await;
    let controller = connect(server.port + 1).await.unwrap();
    let without = format!("PLAINTEXT://{},CONTROLLER://127.0.0.1:{}", server.address(), server.port + 1);
    if set_listeners(&controller, without).await == ErrorCode::NONE {
        eventually("the change is reported", async || server.output().find("it stays open")).await;
    }
    assert!(connect(other).await.is_some());
}
