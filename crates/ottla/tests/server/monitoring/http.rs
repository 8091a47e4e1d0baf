//! The HTTP listener of a node without security: binding, the defenses for browsers, and hostile clients.

use std::net::TcpListener;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, prlimit};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::harness::{Server, TIMEOUT, eventually, free_ports};
use crate::http_client::Http;

/// A path without a handler. A request that passes all checks, and for which the console has connected to
/// the cluster, gets the status 404.
pub const NO_HANDLER: &str = "/api/v1/no-handler";
const OPEN_CONSOLE: &str = "ottla.http.open.console.enable";

fn listening_on(address: &str) -> Server {
    let mut server = Server::new(2);
    server.arguments.extend(["--http-listen".into(), address.into()]);
    server
}

async fn started(mut server: Server) -> (Server, Http) {
    server.start().await;
    let http = server.http();
    (server, http)
}

async fn post_status(http: &Http) -> u16 {
    http.send("POST", NO_HANDLER, json!({})).await.status
}

async fn send(http: &Http, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(&http.address).await.unwrap();
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    stream
}

/// Waits until the server closes `stream`, and returns the status of its response if there is one.
async fn final_status(mut stream: TcpStream) -> Option<u16> {
    let mut received = Vec::new();
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut received)).await.expect("the connection is closed");
    String::from_utf8_lossy(&received).split(' ').nth(1)?.parse().ok()
}

#[tokio::test]
async fn default_address_falls_back_to_a_free_port_and_is_printed_before_the_ready_line() {
    // If this fails, another process has the port, which has the same effect.
    let taken = TcpListener::bind("127.0.0.1:9404");
    let (server, http) = started(Server::new(1)).await;
    let output = server.output();
    assert!(output.find("console http://").unwrap() < output.find("ready PLAINTEXT").unwrap());
    assert!(taken.is_err() || !http.address.ends_with(":9404"));
    assert_eq!(http.get(NO_HANDLER).await.status, 404);
}

#[tokio::test]
async fn taken_or_malformed_address_fails_the_start_and_empty_address_disables_http() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for address in [&taken.local_addr().unwrap().to_string(), "9404", "http://localhost:9404"] {
        let mut server = listening_on(address);
        server.spawn();
        assert!(!server.wait_for_exit().await.success());
        assert!(server.output().contains("ottla.http.listener") && server.output().contains(address));
    }
    let mut server = listening_on("");
    server.start().await;
    assert!(!server.output().contains("console http"));
}

#[tokio::test]
async fn probes_respond_while_the_node_waits_for_its_seeds() {
    let http = Http::new(&format!("127.0.0.1:{}", free_ports()));
    let mut server = listening_on(&http.address);
    server.arguments.extend(["--join".into(), format!("127.0.0.1:{}", free_ports())]);
    server.spawn();
    let live = eventually("the listener responds", async || http.try_send("GET", "/livez", "").await.ok());
    assert_eq!(live.await.status, 200);
    for path in ["/readyz", "/"] {
        assert_eq!(http.get(path).await.status, 503);
    }
}

#[tokio::test]
async fn console_reaches_its_node_although_the_advertised_address_is_unreachable() {
    let advertised = format!("PLAINTEXT://127.0.0.1:{}", free_ports());
    let (_server, http) = started(Server::new(2).set("advertised.listeners", &advertised)).await;
    assert_eq!(http.send("POST", "/api/v1/topics", json!({"name": "orders"})).await.status / 100, 2);
    eventually("the topic is listed", async || http.get("/api/v1/topics").await.body.find("orders")).await;
}

#[tokio::test]
async fn console_of_a_controller_without_brokers_explains_that() {
    let server = Server::new(1).set("process.roles", "controller");
    let listeners = format!("CONTROLLER://127.0.0.1:{}", server.port + 1);
    let (_server, http) = started(server.set("listeners", &listeners)).await;
    let page = http.get("/").await;
    assert!(page.status == 503 && page.body.contains("open the console of a broker"), "{page:?}");
    assert_eq!(http.get("/metrics").await.status, 200);
}

#[tokio::test]
async fn every_response_has_the_protective_headers() {
    let (_server, http) = started(Server::new(1)).await;
    for path in ["/", "/metrics", "/livez", NO_HANDLER] {
        let response = http.get(path).await;
        let policy = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";
        let names = ["content-security-policy", "x-content-type-options", "referrer-policy", "cache-control"];
        let expected = [policy, "nosniff", "same-origin", "no-store"].map(Some);
        assert_eq!(names.map(|name| response.header(name)), expected, "{path}");
    }
}

#[tokio::test]
async fn other_sites_can_only_link_to_the_console() {
    let (_server, http) = started(Server::new(1)).await;
    let own = format!("http://{}", http.address);
    for (name, value, status) in [
        ("X-Ottla-Console", "1", 404),
        ("X-Ottla-Console", "", 403),
        ("Origin", &own, 404),
        ("Origin", "http://evil.example", 403),
        ("Origin", "http://127.0.0.1:1", 403),
        ("Origin", "null", 403),
        ("Sec-Fetch-Site", "same-origin", 404),
        ("Sec-Fetch-Site", "same-site", 403),
        ("Sec-Fetch-Site", "cross-site", 403),
    ] {
        assert_eq!(post_status(&http.with(name, value)).await, status, "{name}: {value}");
    }
    let foreign = http.with("Sec-Fetch-Site", "cross-site");
    let link = foreign.with("Sec-Fetch-Dest", "document");
    assert_eq!((link.get(NO_HANDLER).await.status, post_status(&link).await), (404, 403));
    assert_eq!(foreign.with("Sec-Fetch-Dest", "image").get(NO_HANDLER).await.status, 403);
    let preflight = foreign.with("X-Ottla-Console", "").try_send("OPTIONS", NO_HANDLER, "").await.unwrap();
    assert_eq!((preflight.status, preflight.header("access-control-allow-origin")), (403, None));
}

#[tokio::test]
async fn unknown_host_reaches_only_the_probes_and_without_a_browser_the_metrics() {
    let server = Server::new(1).set("ottla.http.allowed.hosts", "Kafka.example").set(OPEN_CONSOLE, "true");
    let (_server, http) = started(server).await;
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    for host in ["localhost:1", "10.0.0.1", "[::1]:80", "kafka.example:443", "KAFKA.example.", &machine] {
        assert_eq!(http.with("Host", host).get(NO_HANDLER).await.status, 404, "{host}");
    }
    for host in ["evil.example", "localhost.evil.example", "127.0.0.1.evil.example", "a.kafka.example"] {
        let rebound = http.with("Host", host);
        let response = rebound.get(NO_HANDLER).await;
        assert!(response.status == 403 && response.body.contains("ottla.http.allowed.hosts"), "{host}");
        assert_eq!(rebound.with("User-Agent", "Prometheus/3").get("/metrics").await.status, 200);
        let browser = rebound.with("Accept-Language", "en");
        for (path, status) in
            [("/metrics", 403), ("/metrics/cluster", 403), ("/safe-to-stop", 403), ("/livez", 200)]
        {
            assert_eq!(browser.get(path).await.status, status, "{host}{path}");
        }
    }
}

#[tokio::test]
async fn console_without_a_login_is_read_only_unless_it_is_on_loopback() {
    for (address, configured, status) in [
        ("0.0.0.0:0", "auto", 403),
        ("127.0.0.1:0", "without-login", 403),
        ("0.0.0.0:0", "false", 404),
        ("127.0.0.1:0", "true", 403),
    ] {
        let (server, http) = started(listening_on(address).set("ottla.http.read.only", configured)).await;
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            assert_eq!(
                http.send(method, NO_HANDLER, json!({})).await.status,
                status,
                "{address} {configured}"
            );
        }
        assert_eq!(http.get(NO_HANDLER).await.status, 404);
        assert!(!server.output().contains("console is open to the network"));
    }
}

#[tokio::test]
async fn console_without_a_login_serves_others_only_with_its_setting_and_then_only_reads() {
    for is_open in [false, true] {
        let (_server, http) = started(Server::new(1).set(OPEN_CONSOLE, &is_open.to_string())).await;
        assert_eq!(post_status(&http).await, 404);

        for relayed in [http.with("X-Forwarded-For", "192.0.2.7"), http.with("Host", "192.0.2.1:9404")] {
            for path in ["/", "/topics", "/api/v1/topics", "/api/v1/diagnosis"] {
                let response = relayed.get(path).await;
                assert_eq!(response.status, if is_open { 200 } else { 403 }, "{path}");
                assert_eq!(response.body.contains(OPEN_CONSOLE), !is_open, "{path}");
            }
            assert_eq!(post_status(&relayed).await, 403);
            for path in ["/metrics", "/metrics/cluster", "/livez"] {
                assert_eq!(relayed.get(path).await.status, 200, "{path}");
            }
        }
    }
}

#[tokio::test]
async fn oversized_malformed_and_stalled_requests_are_rejected() {
    let (_server, http) = started(Server::new(1)).await;
    let post = |rest: &str| {
        format!("POST {NO_HANDLER} HTTP/1.1\r\nX-Ottla-Console: 1\r\nConnection: close\r\n{rest}")
    };
    let cases = [
        (post(&format!("Cookie: {}\r\n\r\n", "a".repeat(200_000))), Some(431)),
        (post(&format!("{}\r\n", "A: b\r\n".repeat(500))), Some(431)),
        (post("Content-Length: 99999999999\r\n\r\n"), Some(413)),
        (post(&format!("Transfer-Encoding: chunked\r\n\r\n300000\r\n{}", "a".repeat(3 << 20))), Some(413)),
        (post("Transfer-Encoding: chunked\r\n\r\nzz\r\n"), Some(400)),
        (post("Content-Length: -1\r\n\r\n"), Some(400)),
        ("\x16\x03\x01\x02\x00garbage\r\n\r\n".into(), Some(400)),
        (post("Content-Length: 10\r\n\r\n{"), Some(408)),
        (post("Incomplete: he"), None),
        (String::new(), None),
    ];
    let mut streams = Vec::new();
    for (request, _) in &cases {
        streams.push(send(&http, request.as_bytes()).await);
    }
    for (index, (stream, (_, status))) in streams.into_iter().zip(cases).enumerate() {
        assert_eq!(final_status(stream).await, status, "case {index}");
    }
    assert_eq!(post_status(&http).await, 404);
}

#[tokio::test]
async fn slow_clients_do_not_starve_the_probes_under_a_low_descriptor_limit() {
    let mut server = Server::new(2);
    server.launcher = ["sh", "-c", r#"ulimit -n 256; exec "$0" "$@""#].map(String::from).into();
    let (server, http) = started(server).await;
    let slow_body = format!("POST {NO_HANDLER} HTTP/1.1\r\nX-Ottla-Console: 1\r\nContent-Length: 9\r\n\r\n");
    let mut slow = Vec::new();
    for _ in 0..100 {
        for request in ["", "GET / HTTP/1.1\r\nHo", &slow_body] {
            slow.push(send(&http, request.as_bytes()).await);
        }
    }
    // The slow clients would time out only after 10 seconds.
    assert_eq!(timeout(Duration::from_secs(8), http.get("/livez")).await.unwrap().status, 200);
    server.client().await;
    assert!(!server.output().contains("failed to accept"));
}

#[tokio::test]
async fn listener_survives_a_lack_of_descriptors() {
    let (server, http) = started(Server::new(1)).await;
    let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
    let limit = prlimit(Some(server.pid()), Resource::Nofile, Rlimit { current: Some(3), maximum }).unwrap();
    let waiting = send(&http, b"GET /livez HTTP/1.0\r\n\r\n").await;
    eventually("accept fails", async || server.output().find("failed to accept an HTTP connection")).await;
    prlimit(Some(server.pid()), Resource::Nofile, limit).unwrap();
    assert_eq!(final_status(waiting).await, Some(200));
}
