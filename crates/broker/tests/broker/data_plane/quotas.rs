//! Client quotas: precedence, throttle times, muting and exemptions. The windows are the default ones, so a
//! new bucket has ten seconds of its quota for free.

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::request::RequestId;
use ottla_broker::request::response::Dispatch;
use ottla_broker::security::Principal;
use ottla_broker::testkit::metadata::{ORDERS, quota};
use ottla_broker::testkit::requests::{
    batch, fetch, fetch_from, fetched_bytes, produce, produce_to, produced,
};
use ottla_broker::testkit::{BrokerHost, Options, Outcome, wire};
use ottla_protocol::message::Request;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::create_topics_response::CreateTopicsResponse;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;

use crate::data_plane::setup;

const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";

type Component = (&'static str, Option<&'static str>);
const USER: Component = ("user", Some("ANONYMOUS"));
const DEFAULT_USER: Component = ("user", None);
const CLIENT: Component = ("client-id", Some("app"));
const DEFAULT_CLIENT: Component = ("client-id", None);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns a Produce whose frame has exactly `size` bytes in version 8.
fn produce_of_size(host: &BrokerHost, client_id: &str, acks: i16, size: usize) -> ProduceRequest {
    let with_value = |length| produce(acks, batch(host.now, &[&"x".repeat(length)]));
    let overhead = wire::encode(client_id, 8, &with_value(size)).len() - size;
    let request = with_value(size - overhead);
    assert_eq!(wire::encode(client_id, 8, &request).len(), size);
    request
}

/// The result of [`produce_bytes`] if the client is throttled already.
const HELD: i32 = -1;

/// Produces `size` bytes on a new connection, which is on the next shard. Returns the throttle time.
fn produce_bytes(host: &mut BrokerHost, client_id: &str, size: usize) -> i32 {
    host.connect();
    produce_again(host, client_id, size)
}

/// Like [`produce_bytes`], on the current connection.
fn produce_again(host: &mut BrokerHost, client_id: &str, size: usize) -> i32 {
    let outcome = host.send_as(client_id, 8, &produce_of_size(host, client_id, 1, size));
    if let Outcome::Pending(id) = outcome {
        host.disconnect(id.connection);
        return HELD;
    }
    let response = outcome.response();
    assert_eq!(produced(&response).0, 0, "a throttled request is served");
    response.throttle_time_ms
}

/// Sends a request on a new connection, and runs until it has its response. Returns the response, and the
/// time for which the connection is muted.
fn exchange<R: Request>(host: &mut BrokerHost, version: i16, request: &R) -> (R::Response, Duration) {
    host.connect();
    exchange_again(host, version, request)
}

/// Like [`exchange`], on the current connection.
fn exchange_again<R: Request>(host: &mut BrokerHost, version: i16, request: &R) -> (R::Response, Duration) {
    let (id, dispatch, sink) =
        host.dispatch(host.current_connection(), &wire::encode("app", version, request));
    host.drain();
    if dispatch == Dispatch::Deferred {
        host.run_until_idle();
        return deferred::<R>(host, id, version);
    }
    let muted = sink.muted_until.map_or(Duration::ZERO, |until| until - host.now.mono);
    (wire::decode::<R>(&wire::assemble(&sink), version), muted)
}

fn deferred<R: Request>(host: &mut BrokerHost, id: RequestId, version: i16) -> (R::Response, Duration) {
    let (_, sink) = host.responses.iter().find(|(request, _)| *request == id).expect("a response");
    let muted = sink.muted_until.map_or(Duration::ZERO, |until| until - host.now.mono);
    (host.take_response::<R>(id, version).unwrap(), muted)
}

/// Starts a broker whose first partition has `count` batches of 4000 bytes, and limits consumers to `rate`.
fn with_batches(count: usize, rate: f64) -> BrokerHost {
    let mut host = setup::broker();
    let records = batch(host.now, &[&"x".repeat(3930)]);
    assert_eq!(records.len(), 4000);
    (0..count).for_each(|_| _ = host.call(&produce(1, records.clone())));
    host.publish(&[quota(&[DEFAULT_CLIENT], FETCH, rate)]);
    host
}

#[test]
fn request_of_15_mb_at_1_mb_per_second_is_written_and_throttled_for_5_seconds() {
    let mut host = setup::with_configs(&[("max.message.bytes", "20000000")]);
    host.publish(&[quota(&[CLIENT], PRODUCE, 1e6)]);
    let request = produce_of_size(&host, "app", 1, 15_000_000);
    let (response, muted) = exchange(&mut host, 8, &request);
    assert_eq!((produced(&response), response.throttle_time_ms, muted), ((0, 0), 5000, ms(5000)));
    assert_eq!(produce_bytes(&mut host, "other", 15_000), 0, "another client id has no quota");
}

#[test]
fn connections_on_all_shards_share_one_bucket_that_drains_after_all_windows() {
    let mut host = setup::broker();
    host.publish(&[quota(&[CLIENT], PRODUCE, 1000.0)]);
    assert_eq!([(); 4].map(|()| produce_bytes(&mut host, "app", 4000)), [0, 0, 2000, HELD]);
    host.advance(ms(11_000));
    assert_eq!(produce_bytes(&mut host, "app", 4000), 0);
}

#[test]
fn window_configs_set_the_free_amount() {
    let broker_configs = vec![("quota.window.num", "3"), ("quota.window.size.seconds", "2")];
    let mut host = setup::start(Options { broker_configs, ..Options::default() });
    host.publish(&[quota(&[CLIENT], PRODUCE, 1000.0)]);
    assert_eq!(produce_bytes(&mut host, "app", 7000), 3000);
}

#[test]
fn most_specific_entity_applies_and_determines_which_client_ids_share_a_bucket() {
    // The entities in order of precedence, each with its rate, its throttle time for 12,000 bytes, and then
    // the throttle time of another client id for as many.
    let table: [(&[Component], f64, i32, i32); 8] = [
        (&[USER, CLIENT], 100.0, 110_000, 50_000),
        (&[USER, DEFAULT_CLIENT], 200.0, 50_000, 50_000),
        (&[USER], 300.0, 30_000, HELD),
        (&[DEFAULT_USER, CLIENT], 400.0, 20_000, 14_000),
        (&[DEFAULT_USER, DEFAULT_CLIENT], 500.0, 14_000, 14_000),
        (&[DEFAULT_USER], 600.0, 10_000, HELD),
        (&[CLIENT], 800.0, 5000, 2000),
        (&[DEFAULT_CLIENT], 1000.0, 2000, 2000),
    ];
    let mut host = setup::broker();
    host.publish(&table.map(|(entity, rate, ..)| quota(entity, PRODUCE, rate)));
    host.publish(&[quota(&[("user", Some("alice"))], PRODUCE, 1.0), quota(&[USER, CLIENT], FETCH, 1.0)]);
    for (entity, _, own, other) in table {
        let times = ["app", "other"].map(|client_id| produce_bytes(&mut host, client_id, 12_000));
        assert_eq!(times, [own, other], "{entity:?}");
        host.publish(&[quota(entity, PRODUCE, 0.0)]);
        host.advance(ms(110_000));
    }
    assert_eq!(produce_bytes(&mut host, "app", 12_000), 0, "all quotas of this client were deleted");
}

#[test]
fn users_share_only_a_client_id_bucket_and_a_token_counts_as_its_owner() {
    for (entity, expected) in [(DEFAULT_USER, [0, 0, 2000]), (CLIENT, [0, 2000, HELD])] {
        let mut host = setup::broker();
        host.publish(&[quota(&[entity], PRODUCE, 1000.0)]);
        let principals =
            [Principal::User("alice".into()), Principal::User("bob".into()), Principal::Token("bob".into())];
        let times = principals.map(|principal| {
            host.connect_as("PLAINTEXT", principal);
            produce_again(&mut host, "app", 6000)
        });
        assert_eq!(times, expected, "{entity:?}");
    }
}

#[test]
fn empty_client_id_gets_the_default_quota() {
    for entity in [&[DEFAULT_CLIENT][..], &[USER, DEFAULT_CLIENT], &[DEFAULT_USER, DEFAULT_CLIENT]] {
        let mut host = setup::broker();
        host.publish(&[quota(entity, PRODUCE, 1000.0)]);
        assert_eq!(produce_bytes(&mut host, "", 12_000), 2000, "{entity:?}");
    }
}

#[test]
fn endless_client_ids_neither_reset_a_bucket_nor_each_get_one() {
    let mut host = setup::broker();
    host.publish(&[quota(&[DEFAULT_CLIENT], PRODUCE, 1000.0)]);
    assert_eq!(produce_bytes(&mut host, "app", 12_000), 2000);
    let empty = ProduceRequest { acks: 1, ..Default::default() };
    let mut throttle = |id: usize| host.send_as(&id.to_string(), 8, &empty).response().throttle_time_ms;
    let first_throttled = (0..20_000).find(|id| throttle(*id) > 0);
    assert!(first_throttled.is_some_and(|id| id > 10_000), "{first_throttled:?}");
    assert_eq!(produce_bytes(&mut host, "app", 1000), HELD);
}

#[test]
fn produce_mutes_its_connection_on_arrival_and_reports_the_remaining_time() {
    for acks in [0, -1] {
        let mut host = setup::broker();
        host.publish(&[quota(&[CLIENT], PRODUCE, 1000.0)]);
        let connection = host.connect();
        let request = produce_of_size(&host, "app", acks, 12_000);
        let (id, _, sink) = host.dispatch(connection, &wire::encode("app", 8, &request));
        assert_eq!(sink.muted_until, Some(host.now.mono + ms(2000)), "acks={acks}");
        if acks == -1 {
            host.drain();
            host.advance(ms(300));
            host.run_jobs();
            let (response, muted) = deferred::<ProduceRequest>(&mut host, id, 8);
            assert_eq!((produced(&response), response.throttle_time_ms, muted), ((0, 0), 1700, ms(1700)));
        }
    }
}

#[test]
fn fetch_is_limited_to_one_burst_and_is_empty_and_free_while_over_quota() {
    let mut host = with_batches(5, 1000.0);
    let (first, muted) = exchange(&mut host, 12, &fetch(0, 0, 1));
    let size = fetched_bytes(&first);
    assert!((8000..=10_000).contains(&size), "{size}");
    assert_eq!((first.throttle_time_ms, muted), (0, Duration::ZERO));
    let times = [(); 3].map(|()| {
        let (response, muted) = exchange(&mut host, 12, &fetch(4, 0, 1));
        assert_eq!((response.error_code, response.responses.len()), (0, 0));
        assert_eq!(muted.as_millis(), response.throttle_time_ms as u128);
        response.throttle_time_ms as usize
    });
    // The first response has 64 bytes besides its records.
    assert_eq!(times, [size + 64 + 4000 - 10_000; 3]);
    host.advance(ms(11_000));
    assert_eq!(fetched_bytes(&exchange(&mut host, 12, &fetch(4, 0, 1)).0), 4000);
}

#[test]
fn batch_larger_than_the_burst_is_fetched_and_throttled() {
    let mut host = with_batches(2, 100.0);
    for offset in 0..2 {
        let (response, muted) = exchange(&mut host, 12, &fetch(offset, 0, 1));
        assert_eq!((fetched_bytes(&response), response.throttle_time_ms, muted), (4000, 30_000, ms(30_000)));
        // The bytes around the records are charged too.
        host.advance(muted + ms(640));
    }
}

#[test]
fn throttled_fetch_creates_no_session_and_advances_an_existing_one() {
    let mut host = with_batches(3, 500.0);
    let in_session =
        |session_id, session_epoch, offset| FetchRequest { session_id, session_epoch, ..fetch(offset, 0, 1) };
    let id = host.send(12, &in_session(0, 0, 0)).response().session_id;
    assert_ne!(id, 0);
    for (request, session_id) in [(in_session(0, 0, 1), 0), (in_session(id, 1, 1), id)] {
        let response = host.send(12, &request).response();
        assert_eq!((response.error_code, response.session_id, response.responses.len()), (0, session_id, 0));
        assert!(response.throttle_time_ms > 0);
    }
    assert_eq!(host.options.budgets.fetch_sessions.used(), 1);
    host.advance(ms(11_000));
    assert!(fetched_bytes(&host.send(12, &in_session(id, 2, 1)).response()) >= 4000);
}

#[test]
fn delayed_fetch_is_throttled_when_its_records_arrive() {
    let mut host = with_batches(2, 1000.0);
    assert_eq!(fetched_bytes(&host.call(&fetch(0, 0, 1))), 8000);
    let waiting = host.send(12, &fetch_from(ORDERS, &[(1, 0)], 500, 1)).pending();
    host.connect();
    host.call(&produce_to(ORDERS, 1, 1, batch(host.now, &[&"x".repeat(3930)])));
    let (response, muted) = deferred::<FetchRequest>(&mut host, waiting, 12);
    assert_eq!((response.responses.len(), response.throttle_time_ms as u128), (0, muted.as_millis()));
    assert!((2000..2100).contains(&response.throttle_time_ms), "{response:?}");
}

#[test]
fn request_time_throttles_immediate_and_deferred_responses_for_at_most_one_window() {
    let mut host = setup::with_groups();
    host.run_until_idle();
    host.publish(&[quota(&[CLIENT], REQUEST, 1.0)]);
    // 1 % of ten seconds is 100 ms.
    host.request_time = ms(51);
    let metadata = MetadataRequest::default();
    assert_eq!([(); 2].map(|()| exchange_again(&mut host, 12, &metadata).0.throttle_time_ms), [0, 200]);
    host.request_time = Duration::ZERO;
    let (response, muted) = exchange_again(&mut host, 2, &ApiVersionsRequest::default());
    assert_eq!((response.throttle_time_ms, muted), (200, ms(200)));
    let (response, muted) = exchange_again(&mut host, 4, &HeartbeatRequest::default());
    assert_eq!((response.throttle_time_ms, muted), (200, ms(200)));
    assert_eq!(
        exchange_again(&mut host, 2, &metadata).1,
        ms(200),
        "a version without the field is muted too"
    );
    host.request_time = ms(5000);
    assert_eq!(exchange_again(&mut host, 12, &metadata).0.throttle_time_ms, 1000);
}

#[test]
fn request_time_includes_work_on_other_shards_and_the_larger_throttle_time_applies() {
    let mut host = setup::broker();
    host.publish(&[quota(&[CLIENT], REQUEST, 1.0), quota(&[CLIENT], PRODUCE, 1000.0)]);
    host.request_time = ms(101);
    let mut times = Vec::new();
    for _ in 0..setup::shard_count() {
        times.push(produce_bytes(&mut host, "app", 10_050));
        host.advance(ms(11_000));
    }
    times.sort_unstable();
    // A connection on another shard than the partition's is charged twice.
    assert_eq!(times, [100, 1000, 1000][..times.len()]);
    assert_eq!(produce_bytes(&mut host, "app", 13_000), 3000);
}

#[test]
fn acks_0_and_other_nodes_are_exempt_from_request_time_unless_denied() {
    let broker_configs = vec![
        ("listeners", "PLAINTEXT://:9092,CLIENT://:9094,CONTROLLER://:9093"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
    ];
    let mut host = setup::start(Options { broker_configs, ..Options::default() });
    host.publish(&[quota(&[DEFAULT_USER], REQUEST, 1.0), quota(&[DEFAULT_USER], FETCH, 1.0)]);
    host.request_time = ms(5000);
    host.send(8, &produce(0, batch(host.now, &["a"])));
    let follower = FetchRequest { replica_id: 2, ..fetch(0, 0, 1) };
    assert_eq!(exchange(&mut host, 12, &follower).1, Duration::ZERO);
    host.connect_to("CONTROLLER");
    assert_eq!(host.send(2, &ApiVersionsRequest::default()).response().throttle_time_ms, 0);
    host.request_time = Duration::ZERO;
    assert_eq!(exchange(&mut host, 8, &produce(1, Bytes::new())).1, Duration::ZERO, "nothing was charged");
    host.request_time = ms(5000);
    host.connect_to("CLIENT");
    assert!(host.send(12, &follower).response().throttle_time_ms >= 1000);
}

#[test]
fn controllers_throttle_time_mutes_the_connection_unless_the_brokers_is_longer() {
    for (request_time, expected) in [(0, 700), (5000, 1000)] {
        let mut host = setup::broker();
        host.publish(&[quota(&[DEFAULT_USER], REQUEST, 1.0)]);
        host.request_time = ms(request_time);
        let id = host.send(7, &CreateTopicsRequest::default()).pending();
        let request = host.take_node_requests().remove(0);
        host.respond(&request, &CreateTopicsResponse { throttle_time_ms: 700, topics: Vec::new() });
        let (response, muted) = deferred::<CreateTopicsRequest>(&mut host, id, 7);
        assert_eq!((response.throttle_time_ms as u64, muted), (expected, ms(expected)));
    }
}

#[test]
fn new_connection_waits_for_the_throttle_time_of_another_one() {
    let mut host = setup::start(Options { shard_count: 2, ..Options::default() });
    host.publish(&[quota(&[USER], PRODUCE, 1000.0)]);
    assert_eq!(produce_bytes(&mut host, "app", 60_000), 50_000);
    // The samples have expired by then.
    host.advance(ms(20_000));
    host.connect();
    let id = host.send_as("other", 8, &produce_of_size(&host, "other", 1, 15_000)).pending();
    host.advance(ms(29_990));
    assert!(host.responses.is_empty());
    host.advance(ms(10));
    assert_eq!(deferred::<ProduceRequest>(&mut host, id, 8).1, ms(5000));
    host.publish(&[quota(&[USER], PRODUCE, 1e6)]);
    assert_eq!(produce_bytes(&mut host, "app", 1000), 0, "a higher quota ends the wait");
}

#[test]
fn held_requests_are_not_released_together() {
    let mut host = setup::broker();
    host.publish(&[quota(&[USER], PRODUCE, 1000.0)]);
    assert_eq!(produce_bytes(&mut host, "app", 11_000), 1000);
    for _ in 0..5 {
        host.connect();
        host.send_as("app", 8, &produce_of_size(&host, "app", 1, 30_000)).pending();
    }
    (0..50).for_each(|_| host.advance(ms(100)));
    assert_eq!(host.responses.len(), 1);
}
