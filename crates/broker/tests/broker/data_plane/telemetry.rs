//! Client telemetry: subscriptions, throttling, errors and the queue for the monitor.

use std::time::Duration;

use ottla_broker::testkit::metadata::client_metrics_config;
use ottla_broker::testkit::{BrokerHost, wire};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use ottla_protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
use ottla_protocol::messages::push_telemetry_request::PushTelemetryRequest;
use ottla_protocol::types::Uuid;

use crate::data_plane::setup;

const INTERVAL: Duration = Duration::from_secs(1);
const THROTTLED: ErrorCode = ErrorCode::THROTTLING_QUOTA_EXCEEDED;

fn subscribe(host: &mut BrokerHost, name: &str, configs: &[(&str, &str)]) {
    let records = configs.iter().map(|(key, value)| client_metrics_config(name, key, Some(value)));
    host.publish(&records.collect::<Vec<_>>());
}

/// Returns a broker that requests all metrics, and the first push of a new client.
fn subscribed() -> (BrokerHost, PushTelemetryRequest) {
    let mut host = setup::broker();
    subscribe(&mut host, "all", &[("metrics", "*"), ("interval.ms", "1000")]);
    let request = first_push(&mut host);
    (host, request)
}

fn first_push(host: &mut BrokerHost) -> PushTelemetryRequest {
    let GetTelemetrySubscriptionsResponse { client_instance_id, subscription_id, .. } = get(host, Uuid::ZERO);
    PushTelemetryRequest { client_instance_id, subscription_id, metrics: "data".into(), ..Default::default() }
}

fn get(host: &mut BrokerHost, client_instance_id: Uuid) -> GetTelemetrySubscriptionsResponse {
    host.call(&GetTelemetrySubscriptionsRequest { client_instance_id })
}

fn push(host: &mut BrokerHost, request: &PushTelemetryRequest) -> ErrorCode {
    ErrorCode(host.call(request).error_code)
}

/// Sends ApiVersions as `librdkafka` 2.12.0, and returns the number of telemetry APIs in the response.
fn advertised_count(host: &mut BrokerHost) -> usize {
    let request = ApiVersionsRequest {
        client_software_name: "librdkafka".to_owned(),
        client_software_version: "2.12.0".to_owned(),
        node_id: -1,
        ..ApiVersionsRequest::default()
    };
    let keys = [ApiKey::GetTelemetrySubscriptions as i16, ApiKey::PushTelemetry as i16];
    host.call(&request).api_keys.iter().filter(|api| keys.contains(&api.api_key)).count()
}

/// Returns the sizes of the queued payloads, and the number of dropped ones.
fn take_queued(host: &mut BrokerHost) -> (Vec<usize>, u64) {
    let queues = host.take_telemetry();
    let sizes = queues.iter().flat_map(|queue| queue.pushes.values()).map(|push| push.payload.len());
    (sizes.collect(), queues.iter().map(|queue| queue.dropped_count).sum())
}

#[test]
fn apis_are_advertised_and_pushes_kept_only_while_subscription_exists() {
    let mut host = setup::broker();
    assert_eq!(advertised_count(&mut host), 0);
    let request = first_push(&mut host);
    assert_eq!((push(&mut host, &request), take_queued(&mut host)), (ErrorCode::NONE, (vec![], 0)));

    subscribe(&mut host, "all", &[("metrics", "*")]);
    assert_eq!(advertised_count(&mut host), 2);
    host.restart();
    host.connect();
    assert_eq!(advertised_count(&mut host), 2);
    host.publish(&[client_metrics_config("all", "metrics", None)]);
    assert_eq!(advertised_count(&mut host), 0);
}

#[test]
fn client_gets_union_of_matching_subscriptions_and_their_shortest_interval() {
    let mut host = setup::broker();
    advertised_count(&mut host);
    let patterns = [
        ("a", "client_id=te.*,client_software_name=librdkafka,client_software_version=2\\.\\d+\\.0", "7000"),
        ("b", "client_source_address=127\\.0\\.0\\.1, client_source_port=50000", "5000"),
        ("partial", "client_id=te", "100"),
        ("one-of-two", "client_id=test,client_software_name=apache-kafka-java", "100"),
        ("look-ahead", "client_id=(?=t).*", "100"),
    ];
    for (name, pattern, interval) in patterns {
        subscribe(&mut host, name, &[("metrics", name), ("match", pattern), ("interval.ms", interval)]);
    }
    let response = get(&mut host, Uuid::ZERO);
    assert_eq!((response.requested_metrics, response.push_interval_ms), (vec!["a".into(), "b".into()], 5000));
    assert_eq!(
        (response.accepted_compression_types, response.telemetry_max_bytes),
        (vec![4, 3, 1, 2], 1 << 20)
    );

    let id = Uuid::from_u128(12_345);
    subscribe(&mut host, "one", &[("metrics", "*"), ("match", &format!("client_instance_id={id}"))]);
    assert_eq!(get(&mut host, id).requested_metrics, ["*"]);
}

#[test]
fn pattern_that_backtracks_exponentially_is_matched_at_once() {
    let mut host = setup::broker();
    subscribe(&mut host, "slow", &[("metrics", "*"), ("match", "client_id=(a+)+b")]);
    for (client_id, count) in
        [("a".repeat(1000), 0), ("a".repeat(1000) + "b", 1), ("a".repeat(30_000) + "b", 0)]
    {
        let response = host.send_as(&client_id, 0, &GetTelemetrySubscriptionsRequest::default()).response();
        assert_eq!(response.requested_metrics.len(), count);
    }
}

#[test]
fn early_requests_are_throttled_on_every_connection() {
    let (mut host, request) = subscribed();
    assert_eq!(ErrorCode(get(&mut host, request.client_instance_id).error_code), THROTTLED);
    assert_eq!(push(&mut host, &request), ErrorCode::NONE, "the first push is never early");
    host.connect();
    host.advance(INTERVAL - Duration::from_millis(1));
    assert_eq!(push(&mut host, &request), THROTTLED);
    host.advance(Duration::from_millis(1));
    assert_eq!(push(&mut host, &request), ErrorCode::NONE);
    assert_eq!(take_queued(&mut host), (vec![4, 4], 0));
}

#[test]
fn terminating_push_is_never_early_and_is_last_until_instance_is_dropped() {
    let drops: [fn(&mut BrokerHost); 3] = [
        |host| host.advance(Duration::from_secs(60)),
        |host| {
            host.disconnect(host.current_connection());
            host.connect();
        },
        |host| _ = first_push(host),
    ];
    for drop_instance in drops {
        let (mut host, request) = subscribed();
        assert_eq!(push(&mut host, &request), ErrorCode::NONE);
        assert_eq!(
            push(&mut host, &PushTelemetryRequest { terminating: true, ..request.clone() }),
            ErrorCode::NONE
        );
        host.advance(INTERVAL);
        assert_eq!(push(&mut host, &request), ErrorCode::INVALID_REQUEST);
        drop_instance(&mut host);
        assert_eq!(push(&mut host, &request), ErrorCode::NONE);
    }
}

#[test]
fn changed_subscription_fails_push_and_can_be_requested_at_once() {
    let (mut host, request) = subscribed();
    assert_eq!(push(&mut host, &request), ErrorCode::NONE);
    subscribe(&mut host, "all", &[("metrics", "org.apache.kafka.producer.")]);
    assert_eq!(push(&mut host, &request), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    let response = get(&mut host, request.client_instance_id);
    assert_eq!(response.requested_metrics, ["org.apache.kafka.producer."]);
    let request = PushTelemetryRequest { subscription_id: response.subscription_id, ..request };
    assert_eq!(push(&mut host, &request), ErrorCode::NONE);
}

#[test]
fn invalid_push_gets_kafkas_error_and_is_not_queued() {
    type Change = fn(&mut PushTelemetryRequest);
    let cases: [(Change, ErrorCode); 6] = [
        (|it| it.client_instance_id = Uuid::ZERO, ErrorCode::INVALID_REQUEST),
        (|it| it.client_instance_id = Uuid::from_u128(1), ErrorCode::INVALID_REQUEST),
        (|it| it.subscription_id ^= 1, ErrorCode::UNKNOWN_SUBSCRIPTION_ID),
        (|it| it.compression_type = 5, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        (|it| it.compression_type = -1, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        (|it| it.metrics = vec![0; (1 << 20) + 1].into(), ErrorCode::TELEMETRY_TOO_LARGE),
    ];
    for (change, error) in cases {
        let (mut host, mut request) = subscribed();
        change(&mut request);
        assert_eq!((push(&mut host, &request), take_queued(&mut host)), (error, (vec![], 0)));
    }
}

#[test]
fn null_payload_of_librdkafka_is_accepted() {
    let (mut host, request) = subscribed();
    let mut frame = wire::encode("test", 0, &PushTelemetryRequest { metrics: Default::default(), ..request });
    // The length of the payload precedes the number of tagged fields.
    let length_index = frame.len() - 2;
    assert_eq!(std::mem::replace(&mut frame[length_index], 0), 1);
    let response = wire::decode::<PushTelemetryRequest>(&host.send_frame(&frame).response(), 0);
    assert_eq!(response.error_code, 0);
}

#[test]
fn queue_keeps_latest_push_of_connection_and_is_bounded_across_shards() {
    let (mut host, request) = subscribed();
    for metrics in ["first", "the second"] {
        assert_eq!(
            push(&mut host, &PushTelemetryRequest { metrics: metrics.into(), ..request.clone() }),
            ErrorCode::NONE
        );
        host.advance(INTERVAL);
    }
    assert_eq!(take_queued(&mut host), (vec![10], 0));

    for _ in 0..2 {
        for _ in 0..20 {
            host.connect();
            let request = PushTelemetryRequest { metrics: vec![0; 1 << 20].into(), ..first_push(&mut host) };
            assert_eq!(push(&mut host, &request), ErrorCode::NONE);
        }
        assert_eq!(take_queued(&mut host), (vec![1 << 20; 15], 5));
    }
}

#[test]
fn failed_terminating_push_can_be_repeated() {
    let (mut host, request) = subscribed();
    let last = PushTelemetryRequest { terminating: true, ..request };
    let outdated = PushTelemetryRequest { subscription_id: last.subscription_id ^ 1, ..last.clone() };
    assert_eq!(push(&mut host, &outdated), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    assert_eq!(push(&mut host, &last), ErrorCode::NONE);
}

#[test]
fn reserved_instance_id_gets_no_subscription() {
    let (mut host, _) = subscribed();
    assert_eq!(ErrorCode(get(&mut host, Uuid::from_u128(1)).error_code), ErrorCode::INVALID_REQUEST);
}
