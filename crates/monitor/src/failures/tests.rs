//! Scenarios of failed requests, and their findings.

use ottla_broker::metrics::failures::FailureTable;
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Tenant;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::Subject;

use super::*;

fn key(user: &str, client_id: &str, topic: &str, error: ErrorCode) -> FailureKey {
    FailureKey {
        tenant: Tenant::User(user.into()),
        user: user.into(),
        client_id: client_id.into(),
        address: [10, 0, 0, 1].into(),
        api: ApiKey::Produce,
        error,
        resource: Some(Resource::Topic(topic.into())),
    }
}

/// Adds a sample with one failed request for each of `keys`, and returns the findings after it.
fn sample(window: &mut FailureWindow, keys: Vec<FailureKey>) -> Vec<Finding> {
    let mut table = FailureTable::<u64>::default();
    for key in keys {
        *table.value_mut(key, 1000).unwrap() += 1;
    }
    window.add_sample(&[table], Timestamp(0));
    findings::of(window.symptoms(), BrokerId(1), Duration::from_secs(5))
}

/// Each character is a sample: `x` has one failure and `X` has 100. The result has the number of findings.
fn timeline(samples: &str, key_at: impl Fn(String) -> FailureKey) -> String {
    let mut window = FailureWindow::default();
    let mut result = String::new();
    for (index, character) in samples.char_indices() {
        let count = match character {
            'x' => 1,
            'X' => 100,
            _ => 0,
        };
        result += &sample(&mut window, vec![key_at(index.to_string()); count]).len().to_string();
    }
    result
}

#[test]
fn finding_starts_when_errors_persist_and_ends_when_the_next_is_overdue() {
    for (error, samples, expected) in [
        (ErrorCode::MESSAGE_TOO_LARGE, "x.x.....", "00000000"),
        (ErrorCode::MESSAGE_TOO_LARGE, "xxxx....", "00111100"),
        (ErrorCode::MESSAGE_TOO_LARGE, "X.......", "11111100"),
        (ErrorCode::MESSAGE_TOO_LARGE, "x...x...x...x...", "0000000011111111"),
        (ErrorCode::MESSAGE_TOO_LARGE, "x.....x.........", "0000001111111100"),
        (ErrorCode::MESSAGE_TOO_LARGE, "x............x............x.", "0000000000000111111111111111"),
        (ErrorCode::NOT_ENOUGH_REPLICAS, "x.....x.", "00000000"),
        (ErrorCode::NOT_ENOUGH_REPLICAS, "XX......", "00000000"),
        (ErrorCode::NOT_ENOUGH_REPLICAS, "XXXX....", "00111100"),
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, "XXXX....", "00000000"),
        (ErrorCode::NOT_LEADER_OR_FOLLOWER, "X..X..X.", "00000000"),
        (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "xxxxxxxx....", "000000111100"),
        (ErrorCode::CONCURRENT_TRANSACTIONS, "XXXXXXXX", "00000000"),
    ] {
        assert_eq!(
            timeline(samples, |_| key("alice", "shop", "orders", error)),
            expected,
            "{error} {samples}"
        );
    }
}

#[test]
fn changing_names_give_one_finding_except_for_first_lookups() {
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    assert_eq!(timeline("xxxxxxxx", |name| key("alice", &name, "orders", denied)), "00111111");
    assert_eq!(timeline("xxxxxxxx", |name| key("alice", "shop", &name, denied)), "00111111");

    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(timeline("xxxxxxxx", |name| key("alice", &name, "orders", unknown)), "00000011");
    assert_eq!(timeline("xxxxxxxx", |name| key("alice", "shop", &name, unknown)), "00000000");
}

#[test]
fn tenant_with_many_incidents_hides_no_other() {
    let error = ErrorCode::INVALID_RECORD;
    let mut keys = vec![key("zoe", "shop", "orders", error); 20];
    for name in (0..50).map(|index| index.to_string()) {
        keys.extend(vec![key("eve", &name, &name, error); 30]);
    }

    let findings = sample(&mut FailureWindow::default(), keys);
    assert_eq!(findings.len(), 20);
    assert_eq!(findings[1].subject, Subject::Client("shop".into()));
}

#[test]
fn single_failure_is_listed_for_sixty_samples_and_leader_change_never() {
    let mut window = FailureWindow::default();
    let errors = [ErrorCode::INVALID_RECORD, ErrorCode::NOT_LEADER_OR_FOLLOWER];
    sample(&mut window, errors.map(|error| key("alice", "shop", "orders", error)).to_vec());

    for _ in 0..60 {
        let listed: Vec<_> = window.recent().iter().map(|row| row.key.error).collect();
        assert_eq!(listed, [ErrorCode::INVALID_RECORD]);
        sample(&mut window, Vec::new());
    }
    assert!(window.recent().is_empty());
}

#[test]
fn remedy_of_a_denial_names_the_topic_only_if_that_is_safe_to_paste() {
    for (topic, argument) in [("orders", "orders"), ("*", "TOPIC"), ("`id`", "TOPIC"), ("--cluster", "TOPIC")]
    {
        let remedy = remedies::remedy(&key("eve", "app", topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        let command = format!("`ottla acl add eve --operation write --topic {argument}`");
        assert!(remedy.contains(&command), "{remedy}");
    }
}

#[test]
fn finding_involves_its_topic_and_omits_an_unknown_address() {
    let known = key("alice", "ottla-rest", "orders", ErrorCode::INVALID_RECORD);
    let unknown = FailureKey { address: [0, 0, 0, 0].into(), ..known };
    let mut window = FailureWindow::default();
    let findings = sample(&mut window, vec![unknown; 20]);

    assert_eq!(findings[0].related, [Subject::Topic("orders".into())]);
    let expected = r#"Client "ottla-rest" (User:alice) had 20 failed Produce requests for topic "orders"."#;
    assert_eq!(findings[0].evidence[1], expected);
    assert_eq!(report(&window.recent()[0]).host, "");
}
