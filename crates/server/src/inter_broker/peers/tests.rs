//! Tests of the connections to other nodes.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread::JoinHandle;

use ottla_protocol::frame::{begin_response, decode_request_head, end_frame};
use ottla_protocol::message::Message;
use ottla_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::vote_request::VoteRequest;
use ottla_protocol::wire::{Reader, Writer};
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use ottla_broker::peer::PeerBody;

use super::*;

/// Starts a fake node that supports only BrokerHeartbeat v0, and echoes the broker id as the throttle time.
///
/// It serves one connection per element of `response_counts`: it responds to that number of requests, and
/// closes the connection at the next one.
fn node(response_counts: &'static [usize]) -> (u16, JoinHandle<()>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = move || {
        for &count in response_counts {
            let (mut stream, _) = listener.accept().unwrap();
            for _ in 0..=count {
                respond_once(&mut stream);
            }
            read_frame(&mut stream);
        }
    };
    (port, std::thread::spawn(serve))
}

fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    Some(frame)
}

fn respond_once(stream: &mut TcpStream) {
    let frame = read_frame(stream).unwrap();
    let head = decode_request_head(&frame).unwrap();
    let body = match head.api_key {
        ApiKey::ApiVersions => {
            let key = ApiKey::BrokerHeartbeat.into();
            let heartbeat = ApiVersion { api_key: key, min_version: 0, max_version: 0 };
            ApiVersionsResponse { api_keys: vec![heartbeat], ..Default::default() }.to_vec(head.api_version)
        }
        _ => {
            let mut body = Reader::new(&frame[head.body_start..]);
            let request = BrokerHeartbeatRequest::decode(&mut body, head.api_version).unwrap();
            let throttle_time_ms = request.broker_id;
            BrokerHeartbeatResponse { throttle_time_ms, ..Default::default() }.to_vec(head.api_version)
        }
    };
    let mut writer = Writer::new();
    let start = begin_response(&mut writer, head.api_key, head.api_version, head.correlation_id);
    writer.raw(&body);
    end_frame(&mut writer, start, 0).unwrap();
    stream.write_all(&writer.into_vec()).unwrap();
}

fn heartbeat(port: u16, id: u64) -> PeerRequest {
    let message = BrokerHeartbeatRequest { broker_id: i32::try_from(id).unwrap(), ..Default::default() };
    request(port, id, PeerBody::new(message))
}

fn request(port: u16, id: u64, body: PeerBody) -> PeerRequest {
    let to = PeerAddress { host: "127.0.0.1".into(), port, listener: "CONTROLLER".into() };
    PeerRequest { to, channel: PeerChannel::Lifecycle, id, body, timeout: Duration::from_secs(20) }
}

fn options() -> PeerOptions {
    let config = InterNodeConfig {
        request_timeout: Duration::from_secs(30),
        controller_request_timeout: Duration::from_secs(30),
        connection_setup_timeout: Duration::from_secs(10),
        connection_setup_timeout_max: Duration::from_secs(30),
        fetcher_receive_buffer_bytes: Some(1 << 20),
    };
    PeerOptions {
        client_id: "ottla-1".into(),
        config,
        resolver: Resolver::default(),
        security: Default::default(),
    }
}

fn peers() -> (Peers, mpsc::UnboundedReceiver<PeerResponse>) {
    peers_with(options())
}

fn peers_with(options: PeerOptions) -> (Peers, mpsc::UnboundedReceiver<PeerResponse>) {
    let (to_test, responses) = mpsc::unbounded_channel();
    (Peers::new(options, Rc::new(move |response| drop(to_test.send(response)))), responses)
}

fn on_one_thread(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let in_time = async { tokio::time::timeout(Duration::from_secs(60), test).await };
    LocalSet::new().block_on(&runtime, in_time).unwrap();
}

/// Returns the id and the result of the next response.
async fn next(responses: &mut mpsc::UnboundedReceiver<PeerResponse>) -> (u64, Result<i32, PeerError>) {
    let response = responses.recv().await.unwrap();
    let heartbeat =
        |body: PeerResponseBody| body.decode::<BrokerHeartbeatRequest>().unwrap().throttle_time_ms;
    (response.id, response.result.map(heartbeat))
}

#[test]
fn channel_preserves_order_and_reconnects_after_disconnect() {
    on_one_thread(async {
        let (port, node) = node(&[3, 1]);
        let (mut peers, mut responses) = peers();
        for id in 1..=4 {
            peers.send(heartbeat(port, id)).unwrap();
        }
        for id in 1..=3 {
            assert_eq!(next(&mut responses).await, (id as u64, Ok(id)));
        }
        assert_eq!(next(&mut responses).await, (4, Err(PeerError::Disconnected)));
        peers.send(heartbeat(port, 5)).unwrap();
        assert_eq!(next(&mut responses).await, (5, Ok(5)));
        drop(peers);
        // The runtime must keep running to close the dropped connections.
        tokio::task::spawn_blocking(|| node.join().unwrap()).await.unwrap();
    });
}

#[test]
fn request_unsupported_by_peer_is_not_sent() {
    on_one_thread(async {
        let (port, node) = node(&[1]);
        let (mut peers, mut responses) = peers();
        peers.send(request(port, 1, PeerBody::new(VoteRequest::default()))).unwrap();
        assert_eq!(next(&mut responses).await, (1, Err(PeerError::UnsupportedVersion)));
        peers.send(heartbeat(port, 2)).unwrap();
        assert_eq!(next(&mut responses).await, (2, Ok(2)));
        drop(peers);
        // The runtime must keep running to close the dropped connections.
        tokio::task::spawn_blocking(|| node.join().unwrap()).await.unwrap();
    });
}

#[test]
fn all_queued_requests_fail_when_peer_is_down() {
    on_one_thread(async {
        // A port that was free a moment ago.
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        let (mut peers, mut responses) = peers();
        for id in 1..=3 {
            peers.send(heartbeat(port, id)).unwrap();
        }
        for id in 1..=3 {
            assert_eq!(next(&mut responses).await, (id, Err(PeerError::Refused)));
        }
    });
}

#[test]
fn timeout_of_any_in_flight_request_closes_connection() {
    on_one_thread(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let silent_node = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            (0..2).for_each(|_| respond_once(&mut stream));
            while read_frame(&mut stream).is_some() {}
        });
        let (mut peers, mut responses) = peers();
        peers.send(heartbeat(port, 1)).unwrap();
        assert_eq!(next(&mut responses).await, (1, Ok(1)));
        let started = Instant::now();
        peers.send(heartbeat(port, 2)).unwrap();
        peers.send(PeerRequest { timeout: Duration::from_millis(10), ..heartbeat(port, 3) }).unwrap();
        assert_eq!(next(&mut responses).await, (2, Err(PeerError::Disconnected)));
        assert_eq!(next(&mut responses).await, (3, Err(PeerError::TimedOut)));
        assert!(started.elapsed() < Duration::from_secs(10));
        silent_node.join().unwrap();
    });
}

#[test]
fn full_queue_rejects_requests_and_drains_in_order() {
    on_one_thread(async {
        let (port, _) = node(&[QUEUE_MAX]);
        let (mut peers, mut responses) = peers();
        (0..QUEUE_MAX as u64).for_each(|id| peers.send(heartbeat(port, id)).unwrap());
        assert_eq!(peers.send(heartbeat(port, 0)).unwrap_err().result, Err(PeerError::Overloaded));
        for id in 0..QUEUE_MAX as u64 {
            assert_eq!(next(&mut responses).await, (id, Ok(id as i32)));
        }
    });
}

#[test]
fn response_handler_can_send_next_request() {
    on_one_thread(async {
        let (port, _) = node(&[3]);
        let (to_test, mut responses) = mpsc::unbounded_channel();
        let peers = Rc::<RefCell<Peers>>::new_cyclic(|peers| {
            let peers = std::rc::Weak::clone(peers);
            let send_next = move |response: PeerResponse| {
                let send = |request| peers.upgrade().unwrap().borrow_mut().send(request).unwrap();
                match response.id + 1 {
                    id @ (2 | 4) => send(heartbeat(port, id)),
                    3 => send(request(port, 3, PeerBody::new(VoteRequest::default()))),
                    _ => to_test.send(response).unwrap(),
                }
            };
            RefCell::new(Peers::new(options(), Rc::new(send_next)))
        });
        peers.borrow_mut().send(heartbeat(port, 1)).unwrap();
        assert_eq!(next(&mut responses).await, (4, Ok(4)));
    });
}

#[test]
fn lookup_slower_than_request_timeout_serves_retry() {
    on_one_thread(async {
        let (port, _) = node(&[1]);
        let (finish_lookup, finished) = std::sync::mpsc::channel();
        let finished = Mutex::new(finished);
        let resolver = Resolver::new(move |_| {
            finished.lock().unwrap().recv().map_err(std::io::Error::other)?;
            Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()])
        });
        let (mut peers, mut responses) = peers_with(PeerOptions { resolver, ..options() });
        let by_name = |id, timeout| {
            let request = heartbeat(port, id);
            PeerRequest { to: PeerAddress { host: "node".into(), ..request.to }, timeout, ..request }
        };
        // The second request expires first, and the first does not wait for its whole timeout.
        peers.send(by_name(1, Duration::from_secs(3600))).unwrap();
        peers.send(by_name(2, Duration::from_millis(10))).unwrap();
        let mut failed = [next(&mut responses).await, next(&mut responses).await];
        failed.sort_by_key(|(id, _)| *id);
        assert_eq!(failed, [(1, Err(PeerError::Unreachable)), (2, Err(PeerError::Unreachable))]);
        // Only this one lookup ever completes.
        finish_lookup.send(()).unwrap();
        loop {
            peers.send(by_name(3, Duration::from_secs(20))).unwrap();
            if next(&mut responses).await == (3, Ok(3)) {
                break;
            }
        }
    });
}

#[test]
fn setup_timeout_closes_connection_to_unresponsive_peer() {
    on_one_thread(async {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut options = options();
        options.config.connection_setup_timeout = Duration::from_millis(200);
        let (mut peers, _responses) = peers_with(options);
        peers.send(heartbeat(listener.local_addr().unwrap().port(), 1)).unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        let closed = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut received);
        assert!(tokio::time::timeout(Duration::from_secs(8), closed).await.is_ok());
    });
}

#[test]
fn setup_timeout_doubles_up_to_maximum_and_only_fetchers_set_receive_buffer() {
    let timeout = |failures| {
        options().connection(PeerChannel::Quorum, "CONTROLLER", failures).connect_timeout.as_secs()
    };
    assert_eq!([0, 1, 2, u32::MAX].map(timeout), [10, 20, 30, 30]);
    let buffer = |channel| options().connection(channel, "CONTROLLER", 0).receive_buffer_bytes;
    assert_eq!([PeerChannel::Fetcher, PeerChannel::Quorum].map(buffer), [Some(1 << 20), None]);
}
