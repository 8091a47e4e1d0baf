//! Tests of the policies for topics.

use ottla_metadata::controller::AllowAll;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::testkit::{Scenario, assigned, topic, with_configs};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::types::BrokerId;

use crate::protection::{alter_as, ottla_cluster};

const VIOLATION: ErrorCode = ErrorCode::POLICY_VIOLATION;

fn set_policies(scenario: &mut Scenario, changes: &str) -> ErrorCode {
    alter_as(scenario, &AllowAll, &ConfigResource::cluster_default(), changes).0
}

fn alter(scenario: &mut Scenario, name: &str, changes: &str) -> ErrorCode {
    alter_as(scenario, &AllowAll, &ConfigResource::topic(name), changes).0
}

/// Returns the message of the violated policy, or an empty one if the topic was created.
fn create(scenario: &mut Scenario, topic: CreatableTopic) -> String {
    let (_, code, message) = scenario.create(vec![topic]).remove(0);
    assert_eq!(code, if message.is_some() { VIOLATION.0 } else { 0 }, "{message:?}");
    message.unwrap_or_default()
}

fn grow(scenario: &mut Scenario, name: &str, count: i32) -> ErrorCode {
    let topic = CreatePartitionsTopic { name: name.into(), count, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    let response = scenario.run(|controller, context| controller.create_partitions(&request, context));
    response.results[0].error_code.into()
}

fn reassign(scenario: &mut Scenario, name: &str, replicas: &[i32]) -> ErrorCode {
    let partition = ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() };
    let topic = ReassignableTopic { name: name.into(), partitions: vec![partition] };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    let response = scenario.run(|controller, _| controller.alter_partition_reassignments(&request));
    response.responses[0].partitions[0].error_code.into()
}

#[test]
fn creation_that_violates_a_policy_is_rejected_with_the_rule() {
    let mut scenario = Scenario::new(&[1, 2, 3]);
    let policies = r"ottla.policy.topic.name.pattern=shop\.[a-z]+ ottla.policy.partitions.max=4 ottla.policy.replication.factor.min=2 ottla.policy.config.bounds=retention.ms=1000..604800000";
    assert_eq!(set_policies(&mut scenario, policies), ErrorCode::NONE);

    let retaining = |millis| with_configs(topic("shop.a", 1, 2), &[("retention.ms", Some(millis))]);
    let bound = "which violates retention.ms=1000..604800000 in ottla.policy.config.bounds.";
    let too_few = "The replication factor 1 of shop.a violates ottla.policy.replication.factor.min=2.";
    for (topic, expected) in [
        (topic("shop.a1", 1, 2), r"The name shop.a1 violates ottla.policy.topic.name.pattern=shop\.[a-z]+."),
        (topic("shop.a", 5, 2), "The partition count 5 of shop.a violates ottla.policy.partitions.max=4."),
        (topic("shop.a", -1, -1), too_few),
        (assigned("shop.a", &[&[1]]), too_few),
        (retaining("999"), &format!("The value of retention.ms for shop.a is 999, {bound}")),
        (retaining("-1"), &format!("The value of retention.ms for shop.a is unlimited, {bound}")),
        (retaining("1000"), ""),
        (topic("shop.b", 4, 2), ""),
    ] {
        assert_eq!(create(&mut scenario, topic), expected);
    }
}

#[test]
fn config_that_a_topic_does_not_set_is_judged_by_its_default() {
    let mut scenario = Scenario::new(&[1]);
    set_policies(&mut scenario, "ottla.policy.config.bounds=local.retention.bytes=..5000");

    let message = create(&mut scenario, topic("a", 1, 1));
    assert!(message.starts_with("The default of local.retention.bytes for a is unlimited"), "{message}");

    assert_eq!(
        create(&mut scenario, with_configs(topic("a", 1, 1), &[("retention.bytes", Some("5000"))])),
        ""
    );
    assert_eq!(alter(&mut scenario, "a", "retention.bytes"), VIOLATION);
}

#[test]
fn exempt_and_internal_topics_violate_nothing() {
    let mut scenario = Scenario::new(&[1]);
    set_policies(&mut scenario, "ottla.policy.topic.name.pattern=x ottla.policy.exempt.pattern=.*-changelog");
    set_policies(&mut scenario, "ottla.policy.partitions.max=1 ottla.policy.config.bounds=retention.ms=..1");

    for name in ["app-changelog", "__consumer_offsets", "__remote_log_metadata", "_schemas"] {
        assert_eq!(create(&mut scenario, topic(name, 2, 1)), "");
    }
    assert_ne!(create(&mut scenario, topic("app-changelog2", 2, 1)), "");
    assert_eq!(grow(&mut scenario, "app-changelog", 3), ErrorCode::NONE);
    assert_eq!(alter(&mut scenario, "app-changelog", "retention.ms=-1"), ErrorCode::NONE);
}

#[test]
fn existing_violation_blocks_no_unrelated_change() {
    let mut scenario = ottla_cluster(&[1, 2, 3], "");
    scenario.create_ok(assigned("old", &[&[1, 2]]));
    set_policies(&mut scenario, "ottla.policy.topic.name.pattern=x ottla.policy.replication.factor.min=3");
    set_policies(
        &mut scenario,
        "ottla.policy.partitions.max=2 ottla.policy.config.bounds=retention.ms=..1000",
    );

    assert_eq!(alter(&mut scenario, "old", "segment.ms=1"), ErrorCode::NONE);
    assert_eq!(alter(&mut scenario, "old", "retention.ms=1001"), VIOLATION);
    assert_eq!(alter(&mut scenario, "old", "ottla.delete.protection=true"), ErrorCode::NONE);

    assert_eq!(grow(&mut scenario, "old", 2), ErrorCode::NONE);
    assert_eq!(grow(&mut scenario, "old", 3), VIOLATION);

    assert_eq!(reassign(&mut scenario, "old", &[1, 3]), ErrorCode::NONE);
    assert_eq!(reassign(&mut scenario, "old", &[1]), VIOLATION);
}

#[test]
fn invalid_policy_is_rejected() {
    let node = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
                listeners=PLAINTEXT://a:9092,C://a:9093\ncontroller.quorum.voters=1@a:9093";
    let mut scenario = ottla_cluster(&[1], node);
    for policy in [
        "topic.name.pattern=(",
        "exempt.pattern=(",
        "partitions.max=0",
        "config.bounds=retention.ms",
        "config.bounds=retention.ms=..",
        "config.bounds=retention.ms=1h..",
        "config.bounds=retention.ms=2..1",
        "config.bounds=retention.ms=..-1",
        "config.bounds=cleanup.policy=1..2",
        "config.bounds=retention=1..2",
    ] {
        let code = set_policies(&mut scenario, &format!("ottla.policy.{policy}"));
        assert_eq!(code, ErrorCode::INVALID_REQUEST, "{policy}");
    }

    let one_broker = ConfigResource::broker(BrokerId(1));
    let (code, _) = alter_as(&mut scenario, &AllowAll, &one_broker, "ottla.policy.partitions.max=1");
    assert_eq!(code, ErrorCode::INVALID_REQUEST);
}

#[test]
fn stored_invalid_policy_rejects_creations_until_it_is_removed() {
    let mut scenario = Scenario::new(&[1]);
    scenario.store_config(&ConfigResource::cluster_default(), "ottla.policy.topic.name.pattern", Some("("));
    assert!(create(&mut scenario, topic("a", 1, 1)).starts_with("Invalid value ( for configuration"));

    assert_eq!(set_policies(&mut scenario, "ottla.policy.topic.name.pattern"), ErrorCode::NONE);
    assert_eq!(create(&mut scenario, topic("a", 1, 1)), "");
}

#[test]
fn default_of_the_cluster_cannot_be_changed_to_violate_a_bound() {
    let mut scenario = Scenario::new(&[1]);
    let bound = "ottla.policy.config.bounds=retention.ms=3600000..";
    assert_eq!(set_policies(&mut scenario, bound), ErrorCode::NONE);

    assert_eq!(set_policies(&mut scenario, "log.retention.ms=1000"), VIOLATION);
    assert_eq!(set_policies(&mut scenario, "log.retention.ms=7200000"), ErrorCode::NONE);
}

#[test]
fn empty_cleanup_policy_is_an_unlimited_retention() {
    let mut scenario = Scenario::new(&[1]);
    let bound = "ottla.policy.config.bounds=retention.ms=..604800000";
    assert_eq!(set_policies(&mut scenario, bound), ErrorCode::NONE);

    scenario.create_ok(topic("orders", 1, 1));
    assert_eq!(alter(&mut scenario, "orders", "cleanup.policy="), VIOLATION);
}
