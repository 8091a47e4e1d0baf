//! Tests of [`Connection`] against a mock broker.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_response::{ApiVersion, ApiVersionsResponse};
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;

use super::*;
use crate::test_broker::{ReceivedRequest, Reply, TestBroker};

async fn connect(broker: TestBroker) -> Result<Connection, ConnectError> {
    connect_with(broker, ConnectionOptions::default()).await
}

async fn connect_with(broker: TestBroker, options: ConnectionOptions) -> Result<Connection, ConnectError> {
    let options = ConnectionOptions { transport: Some(Arc::new(broker)), ..options };
    Connection::connect(&"b:1".parse().unwrap(), options).await
}

/// Returns a request that `echo` responds to with `number` as the producer id.
fn numbered_request(number: i32) -> InitProducerIdRequest {
    InitProducerIdRequest { transaction_timeout_ms: number, ..Default::default() }
}

fn echo(received: &ReceivedRequest<'_>) -> Reply {
    let producer_id = received.decode::<InitProducerIdRequest>().transaction_timeout_ms.into();
    Reply::with(&InitProducerIdResponse { producer_id, ..Default::default() }, received)
}

fn echo_all(received: &ReceivedRequest<'_>) -> Option<Reply> {
    (received.key == ApiKey::InitProducerId).then(|| echo(received))
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_get_their_own_responses() {
    let connection = connect(TestBroker::new(echo_all)).await.unwrap();
    let mut in_flight = Vec::new();
    for number in 0..50 {
        in_flight
            .push(connection.enqueue(&numbered_request(number), 5, Duration::from_secs(1)).await.unwrap());
    }
    for (expected, pending) in (0i32..50).zip(in_flight).rev() {
        assert_eq!(pending.response().await.unwrap().producer_id, i64::from(expected));
    }
    connection.close().await;
}

#[tokio::test(start_paused = true)]
async fn dropped_request_does_not_affect_next_request() {
    let connection = connect(TestBroker::new(echo_all)).await.unwrap();
    drop(connection.enqueue(&numbered_request(1), 5, Duration::from_secs(1)).await.unwrap());
    assert_eq!(connection.send(&numbered_request(2)).await.unwrap().producer_id, 2);
}

#[tokio::test(start_paused = true)]
async fn request_timeout_closes_connection() {
    let broker =
        TestBroker::new(|received| (received.key == ApiKey::InitProducerId).then_some(Reply::Silence));
    let connection = connect(broker).await.unwrap();
    let error = connection.send(&numbered_request(1)).await.unwrap_err();
    assert!(matches!(error, RequestError::TimedOut { api: "InitProducerId", .. }), "{error}");
    let error = connection.send(&numbered_request(2)).await.unwrap_err();
    assert!(matches!(error, RequestError::Closed(CloseReason::RequestTimedOut { .. })), "{error}");
    assert!(connection.is_closed());
}

#[tokio::test(start_paused = true)]
async fn throttle_time_delays_next_request_and_does_not_count_toward_its_timeout() {
    let broker = TestBroker::new(|received| {
        let response = InitProducerIdResponse { throttle_time_ms: 100_000, ..Default::default() };
        (received.key == ApiKey::InitProducerId).then(|| {
            match received.decode::<InitProducerIdRequest>().transaction_timeout_ms {
                0 => Reply::with(&response, received),
                _ => Reply::Silence,
            }
        })
    });
    let connection = connect(broker).await.unwrap();
    let start = Instant::now();
    for seconds in [0, 100] {
        connection.send(&numbered_request(0)).await.unwrap();
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
    let error = connection.send(&numbered_request(1)).await.unwrap_err();
    assert!(matches!(error, RequestError::TimedOut { .. }), "{error}");
    assert_eq!(start.elapsed().as_secs(), 230);
}

#[tokio::test(start_paused = true)]
async fn in_flight_requests_fail_when_broker_closes() {
    let broker = TestBroker::new(|received| (received.key == ApiKey::InitProducerId).then_some(Reply::Close));
    let connection = connect(broker).await.unwrap();
    let first = connection.enqueue(&numbered_request(1), 5, Duration::from_secs(1)).await.unwrap();
    let second = connection.enqueue(&numbered_request(2), 5, Duration::from_secs(1)).await.unwrap();
    for pending in [first, second] {
        let error = pending.response().await.unwrap_err();
        assert!(matches!(error, RequestError::Closed(CloseReason::Peer | CloseReason::Socket(_))), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_response_frame_closes_connection() {
    let frames: [&[u8]; 4] =
        [&[0, 0, 0, 4, 0, 0, 0, 99], &[0xff; 8], &[0, 0, 0, 3, 1, 2, 3], &[0x7f, 0, 0, 0]];
    for frame in frames {
        let broker = TestBroker::new(move |received| {
            (received.key == ApiKey::InitProducerId).then(|| Reply::Raw(frame.to_vec()))
        });
        let connection = connect(broker).await.unwrap();
        let error = connection.send(&numbered_request(1)).await.unwrap_err();
        assert!(
            matches!(error, RequestError::Closed(CloseReason::BadResponse(_) | CloseReason::TooLarge { .. })),
            "{frame:?}: {error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn in_flight_limit_blocks_further_requests() {
    let broker =
        TestBroker::new(|received| (received.key == ApiKey::InitProducerId).then_some(Reply::Silence));
    let options = ConnectionOptions { in_flight_max: 2, ..Default::default() };
    let connection = connect_with(broker, options).await.unwrap();
    let long = Duration::from_secs(10);
    let _first = connection.enqueue(&numbered_request(1), 5, long).await.unwrap();
    let _second = connection.enqueue(&numbered_request(2), 5, long).await.unwrap();
    let third = connection.enqueue(&numbered_request(3), 5, Duration::from_secs(1)).await;
    assert!(matches!(third, Err(RequestError::TimedOut { .. })));
}

#[tokio::test(start_paused = true)]
async fn highest_common_version_is_used_or_request_fails() {
    let broker = TestBroker::new(|received| {
        (received.key == ApiKey::InitProducerId).then(|| {
            assert_eq!(received.version, 3);
            echo(received)
        })
    });
    let broker = broker.with_versions(ApiKey::InitProducerId, 1, 3).with_versions(ApiKey::Metadata, 90, 99);
    let connection = connect(broker).await.unwrap();
    assert_eq!(connection.send(&numbered_request(4)).await.unwrap().producer_id, 4);
    let error = connection.send(&MetadataRequest::default()).await.unwrap_err();
    let text = "the broker does not support Metadata in versions 0 to 13 (it has 90 to 99)";
    assert_eq!(error.to_string(), text);
}

#[tokio::test(start_paused = true)]
async fn api_versions_is_retried_with_lower_version() {
    let broker = TestBroker::new(|received| {
        if received.key != ApiKey::ApiVersions {
            return None;
        }
        let supported = received.version <= 2;
        let response = ApiVersionsResponse {
            error_code: if supported { 0 } else { ErrorCode::UNSUPPORTED_VERSION.into() },
            api_keys: vec![ApiVersion {
                api_key: ApiKey::ApiVersions.into(),
                min_version: 0,
                max_version: 2,
            }],
            ..Default::default()
        };
        Some(Reply::Body(ottla_protocol::messages::Message::to_vec(
            &response,
            if supported { received.version } else { 0 },
        )))
    });
    let connection = connect(broker).await.unwrap();
    assert_eq!(connection.versions().range(ApiKey::ApiVersions), Some(0..=2));
    assert_eq!(connection.versions().range(ApiKey::Metadata), None);
}

#[tokio::test(start_paused = true)]
async fn connect_times_out_on_silent_peer() {
    let error = connect(TestBroker::new(|_| Some(Reply::Silence))).await.unwrap_err();
    assert!(matches!(error.failure, ConnectFailure::Silent(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn one_way_request_needs_no_response_and_close_drains_in_flight_requests() {
    let broker = TestBroker::new(|received| match received.key {
        ApiKey::Produce => Some(Reply::Silence),
        _ => echo_all(received),
    });
    let connection = connect(broker).await.unwrap();
    let one_way = connection.enqueue_one_way(&ProduceRequest::default(), 9, Duration::from_secs(1)).await;
    one_way.unwrap().written().await.unwrap();
    let pending = connection.enqueue(&numbered_request(3), 5, Duration::from_secs(1)).await.unwrap();
    connection.close().await;
    assert_eq!(pending.response().await.unwrap().producer_id, 3);
    assert!(matches!(
        connection.send(&numbered_request(4)).await,
        Err(RequestError::Closed(CloseReason::Local))
    ));
}

#[tokio::test(start_paused = true)]
async fn close_times_out_on_silent_broker() {
    let broker =
        TestBroker::new(|received| (received.key == ApiKey::InitProducerId).then_some(Reply::Silence));
    let connection = connect(broker).await.unwrap();
    drop(connection.enqueue(&numbered_request(1), 5, Duration::from_secs(1)).await.unwrap());
    let closed = tokio::time::timeout(Duration::from_secs(3_600), connection.close()).await;
    assert!(closed.is_ok());
}
