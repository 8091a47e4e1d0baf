//! Session expiry and re-authentication (KIP-368).

use std::time::Duration;

use ottla_broker::testkit::requests::fetch;
use ottla_broker::testkit::sasl::{authenticate, bearer};

use super::{ALICE, Client, user};

const LIFETIME: Duration = Duration::from_secs(60);

fn logged_in() -> Client {
    let mut client = Client::new(Some(LIFETIME));
    client.handshake("PLAIN");
    assert_eq!(client.accepted(ALICE).session_lifetime_ms, 60_000);
    client
}

#[test]
fn first_request_after_session_end_closes_connection() {
    let mut client = logged_in();
    client.host.advance(LIFETIME - Duration::from_millis(1));
    assert_eq!(client.principal(), user("alice"));
    client.host.advance(Duration::from_millis(1));
    assert!(!client.is_closed(), "there is no timer");
    assert_eq!(client.principal(), None);
}

#[test]
fn handshake_renews_session_at_most_once_per_second() {
    let mut client = logged_in();
    assert_eq!(client.handshake("PLAIN"), 0);
    client.accepted(ALICE);
    assert_eq!(client.handshake("PLAIN"), 34);
    assert_eq!(client.principal(), user("alice"));

    client.host.advance(2 * LIFETIME);
    assert_eq!(client.handshake("PLAIN"), 0);
    assert_eq!(client.accepted(ALICE).session_lifetime_ms, 60_000);
    assert_eq!(client.principal(), user("alice"));
}

#[test]
fn reauthentication_cannot_change_user_or_mechanism() {
    let mut client = logged_in();
    client.handshake("PLAIN");
    assert_eq!(
        client.rejected("\0bob\0bob-secret"),
        "Cannot change principals during re-authentication from User.alice: User.bob"
    );

    let mut client = logged_in();
    assert_eq!(client.handshake("OAUTHBEARER"), 0);
    assert!(client.send(2, &authenticate(&bearer("alice.9000000000000"))).is_none() && client.is_closed());

    let mut client = logged_in();
    client.handshake("PLAIN");
    assert_eq!(client.principal(), None, "a request interrupted the login");
}

#[test]
fn session_ends_with_earlier_of_token_and_configured_lifetime() {
    let now = ottla_broker::testkit::START.wall.0;
    for (configured, expiry, lifetime_ms) in [
        (None, now + 5000, 5000),
        (Some(LIFETIME), now + 5000, 5000),
        (Some(LIFETIME), now + 90_000, 60_000),
        (None, i64::MAX, i64::MAX - now),
        (None, now - 1, 0),
        (None, i64::MIN, 0),
    ] {
        let mut client = Client::new(configured);
        client.handshake("OAUTHBEARER");
        assert_eq!(client.accepted(&bearer(&format!("alice.{expiry}"))).session_lifetime_ms, lifetime_ms);
        assert_eq!(client.principal().is_some(), lifetime_ms > 0, "{expiry}");
        client.host.advance(LIFETIME);
        assert_eq!(client.principal().is_some(), expiry == i64::MAX, "{expiry}");
    }
}

#[test]
fn waiting_fetch_ends_with_its_session() {
    let mut client = logged_in();
    let id = client.host.send(12, &fetch(0, i32::MAX, 1)).pending();
    client.host.advance(LIFETIME - Duration::from_millis(1));
    assert!(client.host.take_frame(id).is_none());
    client.host.advance(Duration::from_millis(1));
    assert!(client.host.take_frame(id).is_some());
}
