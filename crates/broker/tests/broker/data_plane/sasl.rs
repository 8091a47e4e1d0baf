//! SASL logins: the exchange, the mechanisms, sessions, and hostile clients.

mod exchange;
mod mechanisms;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::request::ConnectionId;
use ottla_broker::security::Principal;
use ottla_broker::security::sasl::SaslListener;
use ottla_broker::testkit::sasl::{self, FAILURE_DELAY};
use ottla_broker::testkit::{BrokerHost, Options, Outcome, wire};
use ottla_protocol::message::Request;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;

use crate::data_plane::setup;

const ALICE: &str = "\0alice\0alice-secret";
const TOKEN_SECRET: &str = "token-secret";

/// A client of a broker's SASL listener, with one current connection.
struct Client {
    host: BrokerHost,
    listener: Arc<SaslListener>,
    connection: ConnectionId,
}

impl Client {
    fn new(session_lifetime_max: Option<Duration>) -> Self {
        let broker_configs = vec![("delegation.token.secret.key", TOKEN_SECRET)];
        let mut host = setup::start(Options { broker_configs, ..Options::default() });
        host.run_until_idle();
        let listener = sasl::listener(session_lifetime_max);
        Self { connection: host.connect_with_sasl("PLAINTEXT", &listener), host, listener }
    }

    fn reconnect(&mut self) {
        self.connection = self.host.connect_with_sasl("PLAINTEXT", &self.listener);
    }

    /// Opens a connection, and sends the handshake.
    fn begin(&mut self, mechanism: &str) {
        self.reconnect();
        assert_eq!(self.handshake(mechanism), 0);
    }

    /// Returns the response frame, or `None` if there is none. Checks that a deferred close, and the response
    /// before it, wait for exactly the failure delay.
    fn send_frame(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let id = match self.host.send_frame(frame) {
            Outcome::Response(response) => return Some(response),
            Outcome::Pending(id) => id,
            Outcome::NoResponse | Outcome::Closed => {
                self.host.closed.push(self.connection);
                return None;
            }
        };
        self.host.run_jobs();
        let response = self.host.take_frame(id).or_else(|| {
            self.host.advance(FAILURE_DELAY - Duration::from_millis(1));
            assert!(self.host.take_frame(id).is_none() && !self.is_closed(), "the failure came early");
            self.host.advance(Duration::from_millis(1));
            assert!(self.is_closed());
            self.host.take_frame(id)
        });
        response.filter(|response| !response.is_empty())
    }

    fn send<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.send_frame(&wire::encode("test", version, request)).map(|it| wire::decode::<R>(&it, version))
    }

    fn handshake(&mut self, mechanism: &str) -> i16 {
        self.send(1, &sasl::handshake(mechanism)).unwrap().error_code
    }

    /// Sends a token that the broker must accept.
    #[track_caller]
    fn accepted(&mut self, token: &str) -> SaslAuthenticateResponse {
        let response = self.send(2, &sasl::authenticate(token)).unwrap();
        assert_eq!((response.error_code, self.is_closed()), (0, false), "{:?}", response.error_message);
        response
    }

    /// Like [`Self::accepted`], and returns the broker's token.
    #[track_caller]
    fn challenge(&mut self, token: &str) -> String {
        String::from_utf8(self.accepted(token).auth_bytes.into()).unwrap()
    }

    /// Sends a token that must fail the login, and returns the error message.
    #[track_caller]
    fn rejected(&mut self, token: &str) -> String {
        let response = self.send(2, &sasl::authenticate(token)).unwrap();
        assert_eq!((response.error_code, self.is_closed()), (58, true), "{token:?}");
        assert_eq!(self.principal(), None, "a request after the failure was served");
        response.error_message.unwrap()
    }

    /// Sends a request. Returns the principal with which it was served, or `None` if it was not.
    fn principal(&mut self) -> Option<Principal> {
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        let is_served = match self.host.send(12, &request) {
            Outcome::Response(response) => !response.brokers.is_empty(),
            _ => false,
        };
        is_served.then(|| self.host.connection_state().principal().clone())
    }

    fn is_closed(&self) -> bool {
        self.host.closed.contains(&self.connection)
    }
}

fn user(name: &str) -> Option<Principal> {
    Some(Principal::User(name.into()))
}

fn general_failure(mechanism: &str) -> String {
    format!(
        "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
    )
}

#[test]
fn logins_are_audit_events_that_name_only_existing_users() {
    let broker_configs = vec![("ottla.audit.enable", "true"), ("ottla.audit.events", "logins,failed-logins")];
    let mut host = setup::start(Options { broker_configs, ..Options::default() });
    host.run_until_idle();
    let listener = sasl::listener(None);
    let mut client = Client { connection: host.connect_with_sasl("PLAINTEXT", &listener), host, listener };

    client.begin("PLAIN");
    client.accepted(ALICE);
    for token in ["\0alice\0planted", "\0planted\0alice"] {
        client.begin("PLAIN");
        client.rejected(token);
    }

    let queue = &client.host.options.budgets.audit;
    queue.flush();
    let events = queue.peek(usize::MAX, ottla_protocol::time::Monotonic(0));
    let lines = events
        .iter()
        .map(|event| format!("{} by {}: {}", event.resource, event.author.principal, event.outcome.name()));
    let expected = [
        "user alice by User:alice: success",
        "user alice by User:ANONYMOUS: failure",
        "user  by User:ANONYMOUS: failure",
    ];
    assert_eq!(lines.collect::<Vec<_>>(), expected);
    assert!(!format!("{events:?}").contains("planted"));
}
