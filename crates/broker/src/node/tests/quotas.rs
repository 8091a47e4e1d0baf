//! Tests of `controller_mutation_rate`. At one partition per second, a bucket holds 11 partitions.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::envelope_request::EnvelopeRequest;

use super::*;
use crate::node::forward::envelope;
use crate::security::Principal;

const EXCEEDED: i16 = ErrorCode::THROTTLING_QUOTA_EXCEEDED.0;

/// Starts a node on which each user may mutate one partition per second.
fn start(configs: &str) -> Harness {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(configs), 1);
    let entry = EntryData {
        entity: vec![EntityData { entity_type: "user".into(), entity_name: None }],
        ops: vec![OpData { key: "controller_mutation_rate".into(), value: 1.0, remove: false }],
    };
    let response = harness.call(&AlterClientQuotasRequest { entries: vec![entry], validate_only: false }, 1);
    assert_eq!(response.entries[0].error_code, 0);
    harness
}

/// Returns the error codes and the throttle time.
fn results(response: &CreateTopicsResponse) -> (Vec<i16>, i32) {
    (response.topics.iter().map(|topic| topic.error_code).collect(), response.throttle_time_ms)
}

fn create(harness: &mut Harness, version: i16, topics: &[(&str, i32)]) -> (Vec<i16>, i32) {
    results(&harness.call(&create_topics(topics), version))
}

#[test]
fn strict_version_admits_the_topic_that_overdraws_and_rejects_the_next() {
    let mut harness = start("");
    assert_eq!(create(&mut harness, 7, &[("a", 15)]), (vec![0], 0));
    assert_eq!(create(&mut harness, 6, &[("b", 1)]), (vec![EXCEEDED], 4000));
    harness.advance(Duration::from_secs(3));
    assert_eq!(create(&mut harness, 7, &[("b", 1)]), (vec![EXCEEDED], 1000), "a rejection is free");
    harness.advance(Duration::from_secs(1));
    assert_eq!(create(&mut harness, 7, &[("b", 2), ("c", 1)]), (vec![0, EXCEEDED], 2000));
}

#[test]
fn permissive_version_is_admitted_and_throttled() {
    let mut harness = start("controller.quota.window.num=2\ncontroller.quota.window.size.seconds=3");
    assert_eq!(create(&mut harness, 5, &[("a", 6)]), (vec![0], 0));
    assert_eq!(create(&mut harness, 5, &[("b", 2), ("c", 3)]), (vec![0, 0], 5000));
}

#[test]
fn added_and_deleted_partitions_are_charged_and_old_versions_are_permissive() {
    let mut harness = start("");
    create(&mut harness, 7, &[("a", 12)]);
    let topics = vec![CreatePartitionsTopic { name: "a".into(), count: 14, assignments: None }];
    let grow = CreatePartitionsRequest { topics, timeout_ms: 1000, validate_only: false };
    for (version, expected) in [(3, (EXCEEDED, 1000)), (2, (0, 3000))] {
        let response = harness.call(&grow, version);
        assert_eq!((response.results[0].error_code, response.throttle_time_ms), expected);
    }
    let delete =
        DeleteTopicsRequest { topic_names: vec!["a".into()], timeout_ms: 1000, ..Default::default() };
    for (version, expected) in [(5, (EXCEEDED, 3000)), (4, (0, 17_000))] {
        let response = harness.call(&delete, version);
        assert_eq!((response.responses[0].error_code, response.throttle_time_ms), expected);
    }
}

#[test]
fn forwarded_request_is_charged_to_its_client() {
    let mut harness = start("");
    let mut forward = |sequence: u64, user: &str, topic: &str| {
        let request = RequestId { connection: ConnectionId(8), sequence };
        let input = |api, version, listener, body: Vec<u8>| {
            testkit::node::request_input(ShardId(0), request, (api, version), listener, body.into())
        };
        let inner = input(ApiKey::CreateTopics, 7, "PLAINTEXT", create_topics(&[(topic, 13)]).to_vec(7));
        let NodeInput::FromShard(NodeMessage::Request(mut inner)) = inner else { panic!("not a request") };
        inner.context.principal = Principal::User(user.into());
        harness.handle(input(ApiKey::Envelope, 0, "CONTROLLER", envelope::seal(&inner).to_vec(0)));
        harness.run();
        let sealed = harness.response::<EnvelopeRequest>(request, 0).unwrap();
        let frame = envelope::open_response(&sealed.to_vec(0).into(), 0).unwrap();
        results(&testkit::wire::decode::<CreateTopicsRequest>(&frame, 7))
    };
    assert_eq!(forward(0, "alice", "a"), (vec![0], 0));
    assert_eq!(forward(1, "alice", "b"), (vec![EXCEEDED], 2000));
    assert_eq!(forward(2, "bob", "b"), (vec![0], 0));
}
