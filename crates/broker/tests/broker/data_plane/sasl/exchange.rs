//! The order of the frames of a login, and the limits of an unauthenticated connection.

use std::time::Duration;

use ottla_broker::request::response::Dispatch;
use ottla_broker::security::sasl::{LOGIN_TIMEOUT, SMALL_FRAME_SIZE_MAX};
use ottla_broker::testkit::requests::{batch, produce, produced};
use ottla_broker::testkit::sasl::{FAILURE_DELAY, RECEIVE_SIZE_MAX, authenticate, bearer, handshake};
use ottla_broker::testkit::wire;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;

use super::{ALICE, Client, general_failure, user};

#[test]
fn login_follows_one_successful_api_versions_request() {
    let mut client = Client::new(None);
    let unknown_version = wire::request_frame("test", ApiKey::ApiVersions, 99, &[]);
    let response = client.send_frame(&unknown_version).unwrap();
    assert_eq!(wire::decode::<ApiVersionsRequest>(&response, 0).error_code, 35);
    assert_eq!(client.send(0, &ApiVersionsRequest::default()).unwrap().error_code, 0);
    assert_eq!(client.handshake("PLAIN"), 0);
    assert_eq!(client.accepted(ALICE).session_lifetime_ms, 0);
    assert_eq!(client.principal(), user("alice"));

    assert_eq!(client.handshake("PLAIN"), 34, "a session without an end cannot be renewed");
    assert_eq!(client.send(2, &authenticate("\0bob\0bob-secret")).unwrap().error_code, 34);
    assert_eq!(client.principal(), user("alice"));

    client.reconnect();
    assert!(client.send(0, &ApiVersionsRequest::default()).is_some());
    assert!(client.send(0, &ApiVersionsRequest::default()).is_none());

    client.reconnect();
    assert_eq!((0..100).take_while(|_| client.send_frame(&unknown_version).is_some()).count(), 4);
}

#[test]
fn unknown_mechanism_gets_enabled_list_and_close() {
    let mut client = Client::new(None);
    let response = client.send(1, &handshake("plain")).unwrap();
    assert_eq!((response.error_code, client.is_closed()), (33, true));
    assert_eq!(response.mechanisms, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]);
}

#[test]
fn handshake_version_0_is_followed_by_raw_tokens() {
    let mut client = Client::new(None);
    for (token, response, principal) in
        [(ALICE, Some(vec![0; 4]), user("alice")), ("\0alice\0wrong", None, None)]
    {
        client.reconnect();
        assert_eq!(client.send(0, &handshake("PLAIN")).unwrap().error_code, 0);
        assert_eq!(client.send_frame(token.as_bytes()), response);
        assert_eq!(client.principal(), principal);
    }
    client.reconnect();
    client.send(0, &handshake("OAUTHBEARER")).unwrap();
    assert_eq!(
        client.send_frame(bearer("bad").as_bytes()).unwrap(),
        b"\0\0\0\x1a{\"status\":\"invalid_token\"}"
    );
    assert_eq!(client.send_frame(&[1]), None);
}

#[test]
fn requests_before_during_and_after_failed_login_have_no_effect() {
    let mut client = Client::new(None);
    let request = produce(1, batch(client.host.now, &["a"]));
    assert!(client.send(9, &request).is_none() && client.is_closed());
    client.reconnect();
    assert!(client.send(2, &authenticate(ALICE)).is_none() && client.is_closed());

    client.begin("PLAIN");
    assert_eq!(client.send(4, &HeartbeatRequest::default()).unwrap().error_code, 34);
    assert!(client.is_closed());
    client.begin("PLAIN");
    client.send(9, &request);
    assert!(client.is_closed());

    // The requests arrive during the failure delay, and during a verification that would succeed.
    for (mechanism, token) in
        [("PLAIN", "\0alice\0wrong".to_owned()), ("OAUTHBEARER", bearer("a.9000000000000"))]
    {
        client.begin(mechanism);
        client.host.send(2, &authenticate(&token)).pending();
        client.host.send(9, &request).pending();
        client.host.run_jobs();
        client.host.send(2, &authenticate(ALICE)).pending();
        assert_eq!(client.principal(), None);
    }

    client.begin("PLAIN");
    client.accepted(ALICE);
    assert_eq!(produced(&client.host.call(&request)), (0, 0), "the log was empty");
}

#[test]
fn unauthenticated_frames_are_limited_to_few_kilobytes() {
    let mut client = Client::new(None);
    let sizes = [SMALL_FRAME_SIZE_MAX, 50_000, RECEIVE_SIZE_MAX + 1];
    let accepted = |client: &Client| sizes.map(|size| client.host.connection_state().accepted_size(size));
    assert_eq!(accepted(&client), [Some(SMALL_FRAME_SIZE_MAX), None, None]);
    assert_eq!(client.host.connection_state().read_size_max(), SMALL_FRAME_SIZE_MAX);
    client.handshake("SCRAM-SHA-256");
    assert_eq!(accepted(&client), [Some(SMALL_FRAME_SIZE_MAX), Some(SMALL_FRAME_SIZE_MAX + 1), None]);
    let frame = wire::encode("test", 2, &authenticate(&format!("n,,n={},r=a", "a".repeat(50_000))));
    let response = client.send_frame(&frame[..=SMALL_FRAME_SIZE_MAX]).unwrap();
    let response = wire::decode::<SaslAuthenticateRequest>(&response, 2);
    assert_eq!((response.error_code, response.error_message), (58, Some(general_failure("SCRAM-SHA-256"))));

    client.begin("PLAIN");
    client.accepted(ALICE);
    assert_eq!(accepted(&client), sizes.map(Some));
    assert_eq!(client.host.connection_state().read_size_max(), usize::MAX);
}

#[test]
fn huge_counts_before_login_close_connection() {
    let mut client = Client::new(None);
    let count = [0xff, 0xff, 0xff, 0xff, 0x07];
    let tags = [&[2, b'a', 2, b'a'][..], &count].concat();
    assert_eq!(client.send_frame(&wire::request_frame("test", ApiKey::ApiVersions, 3, &tags)), None);
    for (api, version) in [(ApiKey::SaslAuthenticate, 2), (ApiKey::CreateTopics, 7)] {
        client.begin("PLAIN");
        assert_eq!(client.send_frame(&wire::request_frame("test", api, version, &count)), None);
        assert!(client.is_closed());
    }
}

#[test]
fn stalled_login_is_closed_at_deadline() {
    let mut client = Client::new(None);
    let silent = client.connection;
    client.begin("PLAIN");
    let stalled = client.connection;
    client.begin("PLAIN");
    client.accepted(ALICE);
    client.host.advance(LOGIN_TIMEOUT - Duration::from_millis(1));
    assert_eq!(client.host.closed, []);
    client.host.advance(Duration::from_millis(1));
    client.host.closed.sort();
    assert_eq!(client.host.closed, [silent, stalled]);
    assert_eq!(client.principal(), user("alice"));
}

#[test]
fn flood_of_logins_runs_one_job_per_shard_and_delays_no_other_client() {
    let mut client = Client::new(None);
    let mut send_token = |mechanism, token: &str| {
        client.begin(mechanism);
        client.host.send(2, &authenticate(token)).pending()
    };
    let failing: Vec<_> = (0..30).map(|_| send_token("PLAIN", "\0alice\0wrong")).collect();
    let verifying: Vec<_> = (0..30).map(|_| send_token("OAUTHBEARER", &bearer("bad"))).collect();
    let shard_count = usize::from(client.host.options.shard_count);
    assert_eq!(client.host.jobs.len(), shard_count);

    client.begin("PLAIN");
    let login = wire::encode("test", 2, &authenticate(ALICE));
    assert_eq!(client.host.dispatch(client.connection, &login).1, Dispatch::Done);
    assert_eq!(client.principal(), user("alice"));

    // Closed connections leave the queue without a job.
    verifying[..27].iter().for_each(|request| client.host.disconnect(request.connection));
    (0..=3 / shard_count).for_each(|_| client.host.run_jobs_once());
    assert!(verifying[27..].iter().all(|request| client.host.take_frame(*request).is_some()));
    client.host.advance(FAILURE_DELAY);
    assert!(failing.iter().all(|request| client.host.take_frame(*request).is_some()));
}
