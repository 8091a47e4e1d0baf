//! Tests of the SASL login and re-authentication against a mock broker.

use std::future::poll_fn;
use std::sync::Mutex;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use ottla_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use super::*;
use crate::test_broker::{Reply, TestBroker};

const LOGIN: [ApiKey; 2] = [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
const METADATA: [ApiKey; 1] = [ApiKey::Metadata];

/// Returns the options for a broker with sessions of 10 s that accepts `login_count` logins, and the APIs
/// that it receives after ApiVersions.
fn broker(mut login_count: u32) -> (ConnectionOptions, Arc<Mutex<Vec<ApiKey>>>) {
    let log = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&log);
    let broker = TestBroker::new(move |request| {
        log.lock().unwrap().extend(Some(request.key).filter(|key| *key != ApiKey::ApiVersions));
        let mut response = SaslAuthenticateResponse { session_lifetime_ms: 10_000, ..Default::default() };
        match request.key {
            ApiKey::SaslHandshake => return Some(Reply::with(&SaslHandshakeResponse::default(), request)),
            ApiKey::SaslAuthenticate if login_count > 0 => login_count -= 1,
            ApiKey::SaslAuthenticate => response.error_code = ErrorCode::SASL_AUTHENTICATION_FAILED.into(),
            _ => return None,
        }
        Some(Reply::with(&response, request))
    });
    let transport = Some(Arc::new(broker) as _);
    let sasl = Some(Sasl::plain("alice", "secret"));
    (ConnectionOptions { transport, sasl, ..ConnectionOptions::default() }, received)
}

#[tokio::test(start_paused = true)]
async fn connection_renews_session_before_request_and_closes_if_that_fails() {
    let (options, received) = broker(2);
    let connection = Connection::connect(&Address::new("b", 1), options).await.unwrap();
    for seconds in [7, 2] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        connection.send(&MetadataRequest::default()).await.unwrap();
    }
    assert_eq!(*received.lock().unwrap(), [&LOGIN[..], &METADATA, &LOGIN, &METADATA].concat());
    tokio::time::sleep(Duration::from_secs(60)).await;
    let error = connection.send(&MetadataRequest::default()).await.unwrap_err();
    assert!(matches!(error, RequestError::Closed(CloseReason::Reauthentication(_))), "{error}");
}

#[tokio::test(start_paused = true)]
async fn pipeline_renews_session_between_requests_in_flight() {
    let (options, received) = broker(2);
    let mut pipeline = Pipeline::connect(&Address::new("b", 1), &options).await.unwrap();
    let write = |writer: &mut Writer| MetadataRequest::default().encode(writer, 12);
    pipeline.push(ApiKey::Metadata, 12, write).unwrap();
    assert!(poll_fn(|cx| std::task::Poll::Ready(pipeline.poll_response(cx).is_pending())).await);
    tokio::time::sleep(Duration::from_secs(9)).await;
    (0..2).for_each(|_| pipeline.push(ApiKey::Metadata, 12, write).unwrap());
    for _ in 0..3 {
        poll_fn(|cx| pipeline.poll_response(cx)).await.unwrap();
    }
    assert_eq!(*received.lock().unwrap(), [&LOGIN[..], &METADATA, &LOGIN, &METADATA, &METADATA].concat());
}

#[tokio::test(start_paused = true)]
async fn rejected_login_is_not_retried() {
    let (connection, received) = broker(0);
    let options = crate::ClientOptions { connection, ..Default::default() };
    let error = crate::Client::builder("b:1").options(options).connect().await.unwrap_err();
    assert!(!error.is_retriable() && error.to_string().contains("SASL_AUTHENTICATION_FAILED"), "{error}");
    assert_eq!(*received.lock().unwrap(), LOGIN);
}

#[tokio::test(start_paused = true)]
async fn connection_fails_unless_broker_accepts_its_impersonation() {
    use ottla_protocol::messages::ottla_impersonate_response::OttlaImpersonateResponse;
    let connect = async |version: i16, code: ErrorCode| {
        let broker = TestBroker::new(move |request| {
            let response = OttlaImpersonateResponse::from_error(code);
            (request.key == ApiKey::OttlaImpersonate).then(|| Reply::with(&response, request))
        });
        let options = ConnectionOptions {
            transport: Some(Arc::new(broker.with_versions(ApiKey::OttlaImpersonate, version, version))),
            impersonate: Some(Impersonation { user: "alice".into(), address: [10, 0, 0, 1].into() }),
            ..ConnectionOptions::default()
        };
        let result = Connection::connect(&Address::new("b", 1), options).await;
        result.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert_eq!(connect(0, ErrorCode::NONE).await, "");
    assert!(connect(0, ErrorCode::CLUSTER_AUTHORIZATION_FAILED).await.contains("needs CLUSTER_ACTION"));
    assert!(connect(99, ErrorCode::NONE).await.contains("cannot act for another user"));
}
