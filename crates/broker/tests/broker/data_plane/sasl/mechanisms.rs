//! PLAIN, SCRAM with users and delegation tokens, and OAUTHBEARER.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_broker::security::Principal;
use ottla_broker::testkit::START;
use ottla_broker::testkit::requests::fetch;
use ottla_broker::testkit::sasl::{authenticate, bearer, scram_final, scram_user};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::delegation_token_record::DelegationTokenRecord;
use ottla_protocol::messages::remove_delegation_token_record::RemoveDelegationTokenRecord;
use ottla_protocol::messages::remove_user_scram_credential_record::RemoveUserScramCredentialRecord;
use ottla_protocol::scram::ScramMechanism::{self, Sha256, Sha512};

use super::{Client, TOKEN_SECRET, general_failure, user};

const OTHER_AUTHORIZATION_ID: &str =
    "Authentication failed: Client requested an authorization id that is different from username";

/// Starts a SCRAM login. Returns the client's final message, and the server's that must follow.
fn begin_scram(
    client: &mut Client,
    mechanism: ScramMechanism,
    first: &str,
    password: &str,
) -> (String, String) {
    client.begin(mechanism.name());
    scram_final(mechanism, password, first, &client.challenge(first), "")
}

fn scram_client() -> Client {
    let mut client = Client::new(None);
    client.host.publish(&[scram_user(Sha256, "a,b=c", "pencil"), scram_user(Sha512, "a,b=c", "pencil")]);
    client
}

#[test]
fn plain_failures_have_kafka_messages() {
    let mut client = Client::new(None);
    let invalid = "Authentication failed: Invalid username or password";
    for (token, message) in [
        ("\0alice\0bob-secret", invalid),
        ("\0carol\0alice-secret", invalid),
        ("bob\0alice\0wrong", invalid),
        ("bob\0alice\0alice-secret", OTHER_AUTHORIZATION_ID),
        ("\0\0a", "Authentication failed: username not specified"),
        ("\0alice\0", "Authentication failed: password not specified"),
        ("", "Invalid SASL/PLAIN response: expected 3 tokens, got 1"),
        ("\0alice\0alice-secret\0\0", "Invalid SASL/PLAIN response: expected 3 tokens, got 4"),
    ] {
        client.begin("PLAIN");
        assert_eq!(client.rejected(token), message);
    }
    client.begin("PLAIN");
    client.accepted("alice\0alice\0alice-secret");
    assert_eq!(client.principal(), user("alice"));
}

#[test]
fn scram_accepts_escaped_names_and_extensions() {
    let mut client = scram_client();
    for (mechanism, first) in [
        (Sha256, "n,,n=a=2Cb=3Dc,r=abc"),
        (Sha512, "n,a=a=2Cb=3Dc,n=a=2Cb=3Dc,r=abc"),
        (Sha256, "n,,n=a=2Cb=3Dc,r=abc,zebra=1,tokenauth=false,ant=2"),
    ] {
        let (last, verifier) = begin_scram(&mut client, mechanism, first, "pencil");
        assert_eq!(client.challenge(&last), verifier);
        assert_eq!(client.principal(), user("a,b=c"));
    }
}

#[test]
fn scram_rejects_invalid_first_messages() {
    let mut client = scram_client();
    for first in [
        "",
        "n,,n=,r=abc",
        "n,,n=a=2Cb=c,r=abc",
        "n,,n=a=2Cb=3Dc,r=",
        "n,,n=a=2Cb=3Dc,r=abc,",
        "y,,n=a=2Cb=3Dc,r=abc",
        "p=tls-unique,,n=a=2Cb=3Dc,r=abc",
        "n,,n=a=2Cb=3Dc,r=abc,tokenauth=true",
    ] {
        client.begin("SCRAM-SHA-256");
        assert_eq!(client.rejected(first), general_failure("SCRAM-SHA-256"));
    }
    client.begin("SCRAM-SHA-256");
    assert_eq!(client.rejected("n,a=admin,n=a=2Cb=3Dc,r=abc"), OTHER_AUTHORIZATION_ID);
}

#[test]
fn scram_does_not_reveal_whether_a_user_exists() {
    let mut client = scram_client();
    let mut attempt = |name: &str| {
        let first = format!("n,,n={name},r=abc");
        client.begin("SCRAM-SHA-256");
        let challenge = client.challenge(&first);
        let (last, _) = scram_final(Sha256, "wrong", &first, &challenge, "");
        assert_eq!(client.rejected(&last), general_failure("SCRAM-SHA-256"));

        let (salt, iterations) = challenge.split_once(",s=").unwrap().1.split_once(",i=").unwrap();
        assert_eq!(iterations, "4096");
        BASE64.decode(salt).unwrap()
    };

    let real = attempt("a=2Cb=3Dc");
    let decoy = attempt("carol");
    assert_eq!(decoy.len(), real.len());
    assert!(decoy.iter().all(u8::is_ascii_alphanumeric), "like the real salt");
    assert_eq!(attempt("carol"), decoy);
    assert_ne!(attempt("dave"), decoy);

    client.begin("SCRAM-SHA-256");
    assert_eq!(client.rejected("n,a=admin,n=carol,r=abc"), OTHER_AUTHORIZATION_ID);
}

#[test]
fn scram_rejects_wrong_proofs_replays_and_other_nonces() {
    let mut client = scram_client();
    let first = "n,,n=a=2Cb=3Dc,r=abc";
    let (wrong_password, _) = begin_scram(&mut client, Sha256, first, "pen");
    assert_eq!(client.rejected(&wrong_password), general_failure("SCRAM-SHA-256"));

    let (recorded, _) = begin_scram(&mut client, Sha256, first, "pencil");
    client.accepted(&recorded);
    begin_scram(&mut client, Sha256, first, "pencil");
    client.rejected(&recorded);

    client.begin("SCRAM-SHA-256");
    let (longer_nonce, _) = scram_final(Sha256, "pencil", first, &client.challenge(first), "abc");
    client.rejected(&longer_nonce);

    for size in [0, 31, 33] {
        let (last, _) = begin_scram(&mut client, Sha256, first, "pencil");
        let (without_proof, proof) = last.rsplit_once(",p=").unwrap();
        let mut proof = BASE64.decode(proof).unwrap();
        proof.resize(size, 0);
        client.rejected(&format!("{without_proof},p={}", BASE64.encode(proof)));
    }
}

/// Returns a client that has logged in with SCRAM-SHA-256 as `name`, whose password is `pencil`.
fn logged_in_as(name: &str) -> Client {
    let mut client = Client::new(None);
    client.host.publish(&[scram_user(Sha256, name, "pencil"), scram_user(Sha512, name, "pencil")]);
    let (last, _) = begin_scram(&mut client, Sha256, &format!("n,,n={name},r=abc"), "pencil");
    client.accepted(&last);
    assert_eq!(client.principal(), user(name));
    client
}

fn removal(mechanism: ScramMechanism, name: &str) -> MetadataRecord {
    RemoveUserScramCredentialRecord { name: name.into(), mechanism: mechanism.wire_id() }.into()
}

#[test]
fn removed_or_replaced_password_ends_its_connection_and_long_poll() {
    for change in [removal(Sha256, "carol"), scram_user(Sha256, "carol", "pen")] {
        let mut client = logged_in_as("carol");
        let poll = client.host.send(12, &fetch(0, i32::MAX, 1)).pending();
        client.host.publish(&[change]);
        client.host.advance(Duration::from_millis(1));
        assert!(client.host.take_frame(poll).is_some());
        assert!(client.is_closed());
        assert_eq!(client.principal(), None);
    }
}

#[test]
fn connection_survives_changes_of_other_credentials_and_that_of_the_nodes() {
    for (name, change) in [
        ("carol", removal(Sha512, "carol")),
        ("carol", scram_user(Sha256, "dave", "pen")),
        ("node", scram_user(Sha256, "node", "pen")),
    ] {
        let mut client = logged_in_as(name);
        client.host.publish(&[change]);
        assert!(!client.is_closed());
        assert_eq!(client.principal(), user(name));
    }
}

#[test]
fn password_that_is_removed_during_the_exchange_gets_no_request_served() {
    let mut client = scram_client();
    let (last, _) = begin_scram(&mut client, Sha256, "n,,n=a=2Cb=3Dc,r=abc", "pencil");
    client.host.publish(&[removal(Sha256, "a,b=c")]);
    client.accepted(&last);
    assert_eq!(client.principal(), None);
}

#[test]
fn removed_or_shortened_delegation_token_ends_its_connection() {
    let token = |lifetime_ms: i64| -> MetadataRecord {
        let expiration_timestamp = START.wall.0 + lifetime_ms;
        let owner = "User:alice".to_owned();
        DelegationTokenRecord { owner, token_id: "id".into(), expiration_timestamp, ..Default::default() }
            .into()
    };
    let removed: MetadataRecord = RemoveDelegationTokenRecord { token_id: "id".into() }.into();

    for (change, is_ended) in [(removed, true), (token(0), true), (token(900_000), false)] {
        let mut client = Client::new(None);
        client.host.publish(&[token(600_000)]);
        let password = BASE64.encode(Sha512.hmac(TOKEN_SECRET.as_bytes(), b"id"));
        let (last, _) = begin_scram(&mut client, Sha256, "n,,n=id,r=abc,tokenauth=true", &password);
        client.accepted(&last);
        client.host.publish(&[change]);
        assert_eq!(client.is_closed(), is_ended);
        assert_eq!(client.principal().is_none(), is_ended);
    }
}

#[test]
fn delegation_token_logs_in_as_owner_until_it_expires() {
    let mut client = Client::new(None);
    let expiration_timestamp = client.host.now.wall.0 + 5000;
    let owner = "User:alice".to_owned();
    let token_id = "id".to_owned();
    client.host.publish(&[DelegationTokenRecord {
        owner,
        token_id,
        expiration_timestamp,
        ..Default::default()
    }
    .into()]);
    let password = BASE64.encode(Sha512.hmac(TOKEN_SECRET.as_bytes(), b"id"));
    let first = "n,,n=id,r=abc,tokenauth=true";
    for mechanism in [Sha256, Sha512] {
        let (last, verifier) = begin_scram(&mut client, mechanism, first, &password);
        let response = client.accepted(&last);
        assert_eq!((response.auth_bytes, response.session_lifetime_ms), (verifier.into(), 5000));
        assert_eq!(client.principal(), Some(Principal::Token("alice".into())));
    }

    let (last, _) = begin_scram(&mut client, Sha256, first, "wrong");
    client.rejected(&last);
    let (as_user, _) = begin_scram(&mut client, Sha256, "n,,n=id,r=abc", &password);
    client.rejected(&as_user);

    client.host.advance(std::time::Duration::from_secs(5));
    let (last, _) = begin_scram(&mut client, Sha256, first, &password);
    assert_eq!(client.accepted(&last).session_lifetime_ms, 0);
    assert_eq!(client.principal(), None);
}

#[test]
fn invalid_bearer_token_gets_challenge_and_fails_at_next_message() {
    let mut client = Client::new(None);
    let status = r#"{"status":"invalid_token"}"#;
    for next in ["\x01".to_owned(), bearer("alice.9000000000000")] {
        client.begin("OAUTHBEARER");
        assert_eq!(client.challenge(&bearer("bad")), status);
        assert_eq!(client.rejected(&next), status);
    }
}

#[test]
fn bearer_message_is_parsed_like_kafka() {
    let mut client = Client::new(None);
    let message = |header: &str, auth: &str| format!("{header}\x01trace=a b\x01auth={auth}\x01\x01");
    client.begin("OAUTHBEARER");
    assert_eq!(client.challenge(&message("n,a=alice,", "bEARER  alice.9000000000000")), "");
    assert_eq!(client.principal(), user("alice"));

    client.begin("OAUTHBEARER");
    assert_eq!(
        client.rejected(&message("n,a=bob,", "Bearer alice.9000000000000")),
        "Authentication failed: Client requested an authorization id (bob) that is different from the token's \
         principal name (alice)"
    );
    for malformed in ["\x01", "n,,\x01\x01", &message("n,,", "Bearer "), &message("y,,", "Bearer a.1")] {
        client.begin("OAUTHBEARER");
        assert_eq!(client.rejected(malformed), general_failure("OAUTHBEARER"));
    }
    client.begin("OAUTHBEARER");
    assert!(client.send(2, &authenticate(&message("n,,", "Basic a.1"))).is_none() && client.is_closed());
}
