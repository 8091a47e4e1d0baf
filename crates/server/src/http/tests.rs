//! Tests of the rules that a whole node cannot show: they need a handler that never ends, or a remote client.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Extension;
use axum::response::{IntoResponse, Response};
use ottla_metadata::config::{BrokerConfig, ConfigLayers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::connections::Peer;
use super::limits::Slots;
use super::policy::{Access, LoginMethods, Policy};
use super::*;
use crate::Options;
use crate::configuration::load_configuration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn peer(address: [u8; 4]) -> Peer {
    Peer {
        address: address.into(),
        is_tls: false,
        certificate_user: None,
        anchors: Arc::default(),
        activity: Arc::default(),
    }
}

/// Serves four connections, with a handler that takes a slot and never ends. Each call of it sends a receiver
/// that fails when the handler is dropped.
fn serve_endless_handler() -> (SocketAddr, mpsc::UnboundedReceiver<oneshot::Receiver<()>>) {
    let options = Options { http_listen: Some("127.0.0.1:0".into()), ..Options::default() };
    let config = BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(
        load_configuration(&options).unwrap().static_config(),
    )));
    let listener = HttpListener::bind(&config.unwrap(), &Arc::default()).unwrap().unwrap();
    let HttpServer { endpoint, mut connections, .. } = HttpServer::new(listener).unwrap();
    let (to_test, calls) = mpsc::unbounded_channel();
    let router = Router::new().fallback(async move |Extension(peer): Extension<Peer>| {
        let handler = async {
            let (_alive, dropped) = oneshot::channel();
            to_test.send(dropped).unwrap();
            std::future::pending().await
        };
        Slots::new(1).run(&peer, handler).await
    });
    tokio::spawn(async move { connections.serve(&router, 4).await });
    (endpoint.address, calls)
}

#[tokio::test]
async fn handler_survives_a_flood_of_connections_and_is_dropped_when_its_client_disconnects() {
    let (address, mut calls) = serve_endless_handler();
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut dropped = timeout(TIMEOUT, calls.recv()).await.unwrap().unwrap();
    let mut flood = Vec::new();
    for _ in 0..20 {
        flood.push(TcpStream::connect(address).await.unwrap());
    }
    for evicted in &mut flood[..17] {
        assert_eq!(timeout(TIMEOUT, evicted.read(&mut [0])).await.unwrap().unwrap(), 0);
    }
    assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    drop(client);
    // The handler's own timeout is longer.
    assert!(timeout(TIMEOUT / 2, dropped).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn slot_is_held_until_its_response_is_sent_or_its_handler_times_out() {
    let slots = Slots::new(1);
    let peer = peer([127, 0, 0, 1]);
    let respond = async || Ok::<Response, _>(vec![7; 200_000].into_response());
    let unsent = slots.run(&peer, respond()).await.unwrap();
    assert_eq!(slots.run(&peer, respond()).await.unwrap_err().status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(axum::body::to_bytes(unsent.into_body(), usize::MAX).await.unwrap(), vec![7; 200_000]);
    let endless = slots.run(&peer, std::future::pending()).await;
    assert_eq!(endless.unwrap_err().status, StatusCode::GATEWAY_TIMEOUT);
    slots.run(&peer, respond()).await.unwrap();
}

#[test]
fn login_without_tls_is_allowed_only_from_loopback() {
    let check = |address| {
        let access = Access::Login(LoginMethods { sasl: None, has_certificates: true });
        gate::login_methods(Policy { tls: None, exempts_loopback: false, access }, &peer(address))
            .err()
            .map(|error| error.status)
    };
    assert_eq!([[127, 0, 0, 1], [10, 0, 0, 1]].map(check), [None, Some(StatusCode::FORBIDDEN)]);
}

#[test]
fn request_is_local_only_from_this_machine_and_without_signs_of_a_proxy() {
    for (address, name, value, expected) in [
        ([127, 0, 0, 1], "host", "localhost:9404", true),
        ([127, 0, 0, 1], "host", "[::1]:9404", true),
        ([127, 0, 0, 1], "host", "0.0.0.0:9404", true),
        ([127, 0, 0, 1], "host", "kafka.example.com", false),
        ([127, 0, 0, 1], "host", "[::ffff:10.0.0.1]:80", false),
        ([127, 0, 0, 1], "x-forwarded-for", "10.0.0.1", false),
        ([127, 0, 0, 1], "forwarded", "for=10.0.0.1", false),
        ([127, 0, 0, 6], "host", "localhost", false),
        ([10, 0, 0, 1], "host", "localhost", false),
    ] {
        let request = axum::extract::Request::builder().header(name, value).body(axum::body::Body::empty());
        assert_eq!(
            gate::is_local(&peer(address), &request.unwrap()),
            expected,
            "{address:?} {name}: {value}"
        );
    }
}
