//! Tests of the delegation token APIs.

use ottla_metadata::config::TokenSecret;
use ottla_protocol::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use ottla_protocol::messages::describe_delegation_token_request::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest,
};
use ottla_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use ottla_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;

use super::*;

const TOKENS: &str = "delegation.token.secret.key=secret\ndelegation.token.expiry.time.ms=10000\n\
                      delegation.token.max.lifetime.ms=15000\ndelegation.token.expiry.check.interval.ms=60000\n";

fn creation(owner: &str, renewer: &str) -> CreateDelegationTokenRequest {
    let (principal_type, principal_name) = renewer.split_once(':').unwrap();
    CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some(owner.into()),
        renewers: vec![CreatableRenewers {
            principal_type: principal_type.into(),
            principal_name: principal_name.into(),
        }],
        max_lifetime_ms: -1,
    }
}

/// Returns the error code, and the expiry in milliseconds after the start of the test.
fn renew(harness: &mut Harness, via: Via, principal: &Principal, hmac: &Bytes) -> (i16, i64) {
    let request = RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms: i64::MAX };
    let response = call(harness, via, principal, &request);
    (response.error_code, (response.expiry_timestamp_ms - start_time().wall.0).max(0))
}

fn expire(harness: &mut Harness, via: Via, principal: &Principal, hmac: &Bytes, period_ms: i64) -> i16 {
    let request = ExpireDelegationTokenRequest { hmac: hmac.clone(), expiry_time_period_ms: period_ms };
    call(harness, via, principal, &request).error_code
}

fn token_count(harness: &Harness) -> usize {
    harness.node.image().delegation_tokens.by_id.len()
}

#[test]
fn hmac_is_sha_512_of_token_id() {
    // RFC 4231, test case 2.
    let secret = TokenSecret::new("Jefe").unwrap();
    let hmac = crate::security::delegation_token::hmac(&secret, "what do ya want for nothing?");
    assert_eq!((hmac.len(), &hmac[..8]), (64, &[0x16, 0x4b, 0x7a, 0x7b, 0xfc, 0xf8, 0x19, 0xe2][..]));
    assert!(!format!("{secret:?}").contains("Jefe"));
}

#[test]
fn token_is_renewed_up_to_its_lifetime_and_swept_after_expiry() {
    for via in EVERY_WAY {
        let harness = &mut start(TOKENS);
        let alice = user("alice");
        let token = call(harness, via, &alice, &creation("", "User:bob"));
        let now = start_time().wall.0;
        assert_eq!(
            (token.error_code, &*token.principal_name, token.expiry_timestamp_ms, token.max_timestamp_ms),
            (0, "alice", now + 10_000, now + 15_000)
        );
        assert_eq!(token.hmac, TokenSecret::new("secret").unwrap().hmac(&token.token_id));
        harness.advance(Duration::from_secs(1));
        assert_eq!(renew(harness, via, &user("bob"), &token.hmac), (0, 11_000));
        harness.advance(Duration::from_secs(10));
        assert_eq!(renew(harness, via, &alice, &token.hmac), (0, 15_000));
        harness.advance(Duration::from_secs(44));
        assert_eq!(renew(harness, via, &alice, &token.hmac).0, 66);
        assert_eq!(expire(harness, via, &alice, &token.hmac, 1), 66);
        let later = call(harness, via, &alice, &creation("", "User:bob"));
        assert_eq!(token_count(harness), 2);
        harness.advance(Duration::from_secs(6));
        assert_eq!(renew(harness, via, &alice, &token.hmac).0, 62);
        assert_eq!(expire(harness, via, &user("bob"), &later.hmac, -1), 0);
        assert_eq!(token_count(harness), 0);
    }
}

#[test]
fn token_session_anonymous_client_and_other_user_change_nothing() {
    for via in EVERY_WAY {
        let harness = &mut start(TOKENS);
        let hmac = call(harness, via, &user("alice"), &creation("", "User:bob")).hmac;
        let before = log_end(harness);
        for principal in [Principal::Token("alice".into()), Principal::Anonymous] {
            assert_eq!(call(harness, via, &principal, &creation("", "User:bob")).error_code, 64);
            assert_eq!(renew(harness, via, &principal, &hmac).0, 64);
            assert_eq!(expire(harness, via, &principal, &hmac, -1), 64);
            let response =
                call(harness, Via::Broker, &principal, &DescribeDelegationTokenRequest { owners: None });
            assert_eq!((response.error_code, response.tokens.len()), (64, 0));
        }
        // Not even a super user may renew or expire the token of another user.
        assert_eq!(renew(harness, via, &user("admin"), &hmac).0, 63);
        assert_eq!(expire(harness, via, &user("admin"), &hmac, -1), 63);
        assert_eq!(renew(harness, via, &user("alice"), &hmac.slice(1..)).0, 62);
        assert_eq!(call(harness, via, &user("alice"), &creation("", "Group:g")).error_code, 67);
        assert_eq!(call(harness, via, &user("alice"), &creation("carol", "User:bob")).error_code, 65);
        assert_eq!(
            call(harness, via, &user("admin"), &creation(&"x".repeat(32_767), "User:b")).error_code,
            42
        );
        assert_eq!(log_end(harness), before);

        grant(harness, AclOperation::CreateTokens, ResourceType::User, "User:carol");
        let token = call(harness, via, &user("alice"), &creation("carol", "User:bob"));
        assert_eq!((&*token.principal_name, &*token.token_requester_principal_name), ("carol", "alice"));
        assert_eq!(renew(harness, via, &user("alice"), &token.hmac).0, 63);
        assert_eq!(renew(harness, via, &user("carol"), &token.hmac).0, 0);
    }
}

#[test]
fn describe_shows_only_related_and_permitted_tokens() {
    let harness = &mut start(TOKENS);
    let tokens = [("a", "User:alice"), ("b", "User:x"), ("c", "User:x"), ("d", "User:x")]
        .map(|(owner, renewer)| call(harness, Via::Broker, &user(owner), &creation("", renewer)));
    let visible = |harness: &mut Harness, owners: Option<&[&str]>| {
        let owner = |name: &&str| DescribeDelegationTokenOwner {
            principal_type: "User".into(),
            principal_name: (*name).into(),
        };
        let owners = owners.map(|names| names.iter().map(owner).collect());
        let found =
            call(harness, Via::Broker, &user("alice"), &DescribeDelegationTokenRequest { owners }).tokens;
        assert!(found.iter().all(|it| tokens.iter().any(|token| token.hmac == it.hmac)));
        found
            .into_iter()
            .map(|token| token.principal_name)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect::<String>()
    };
    assert_eq!(visible(harness, None), "a");
    grant(harness, Describe, ResourceType::DelegationToken, &tokens[1].token_id);
    grant(harness, AclOperation::DescribeTokens, ResourceType::User, "User:c");
    assert_eq!(visible(harness, None), "abc");
    assert_eq!(visible(harness, Some(&["b", "d"])), "b");
    assert_eq!(visible(harness, Some(&[])), "");
}

#[test]
fn token_survives_restart_but_not_change_of_secret_key() {
    let mut harness = start(TOKENS);
    let alice = user("alice");
    let hmac = call(&mut harness, Via::Broker, &alice, &creation("", "User:bob")).hmac;
    for (configs, code) in [(TOKENS, 0), ("delegation.token.secret.key=other", 62), ("", 61)] {
        harness = Harness::start(&harness.stop(), &setup(configs), 2);
        assert_eq!(renew(&mut harness, Via::Broker, &alice, &hmac).0, code);
    }
    assert_eq!(call(&mut harness, Via::Broker, &alice, &creation("", "User:bob")).error_code, 61);
    let describe = DescribeDelegationTokenRequest { owners: None };
    assert_eq!(call(&mut harness, Via::Broker, &alice, &describe).error_code, 61);
}

#[test]
fn tokens_of_one_requester_are_limited_in_size() {
    let harness = &mut start(TOKENS);
    let large = creation("", &format!("User:{}", "x".repeat(32_000)));
    let codes: Vec<_> =
        (0..33).map(|_| call(harness, Via::Broker, &user("alice"), &large).error_code).collect();
    assert_eq!((&codes[..32], codes[32], token_count(harness)), (&[0; 32][..], 44, 32));
    assert_eq!(call(harness, Via::Broker, &user("bob"), &large).error_code, 0);
}
