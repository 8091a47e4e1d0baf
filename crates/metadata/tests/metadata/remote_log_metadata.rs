//! Tests of the controller's protection of `__remote_log_metadata`.

use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::testkit::{Scenario, topic, with_configs};
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

const URL: &str = "ottla.remote.storage.url=s3://bucket";

fn cluster(properties: &str) -> Scenario {
    let mut scenario = Scenario::with_config(&[1], MetadataVersion::DEFAULT, properties);
    scenario.create_ok(with_configs(topic(REMOTE_LOG_METADATA, 2, 1), &[("retention.ms", Some("1000"))]));
    scenario
}

fn delete(scenario: &mut Scenario) -> ErrorCode {
    let request = DeleteTopicsRequest { topic_names: vec![REMOTE_LOG_METADATA.into()], ..Default::default() };
    scenario.run(|controller, context| controller.delete_topics(&request, context)).responses[0]
        .error_code
        .into()
}

fn set_config(scenario: &mut Scenario, topic: &str, name: &str, value: &str) -> ErrorCode {
    let configs = vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resource = AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response =
        scenario.run(|controller, context| controller.incremental_alter_configs(&request, context));
    response.responses[0].error_code.into()
}

#[test]
fn topic_can_be_deleted_only_without_remote_storage_and_tiered_topics() {
    assert_eq!(delete(&mut cluster(URL)), ErrorCode::INVALID_REQUEST);
    let mut scenario = cluster("");
    let orders = ConfigResource::topic("orders");
    scenario.create_ok(topic("orders", 1, 1));
    scenario.store_config(&orders, "remote.storage.enable", Some("true"));
    assert_eq!(delete(&mut scenario), ErrorCode::INVALID_REQUEST);
    scenario.store_config(&orders, "remote.storage.enable", Some("false"));
    assert_eq!(delete(&mut scenario), ErrorCode::NONE);
}

#[test]
fn partitions_cannot_be_added() {
    let topic = CreatePartitionsTopic { name: REMOTE_LOG_METADATA.into(), count: 3, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
    let response = cluster(URL).run(|controller, context| controller.create_partitions(&request, context));
    assert_eq!(response.results[0].error_code, ErrorCode::INVALID_REQUEST.0);
}

#[test]
fn no_config_change_may_delete_more_records() {
    let rejected = ErrorCode::INVALID_CONFIG;
    let mut scenario = cluster(URL);
    for (name, value, expected) in [
        ("retention.ms", "999", rejected),
        ("retention.bytes", "1000000", rejected),
        ("cleanup.policy", "compact,delete", rejected),
        ("min.insync.replicas", "1", ErrorCode::NONE),
        ("retention.ms", "2000", ErrorCode::NONE),
        ("retention.ms", "-1", ErrorCode::NONE),
        ("retention.ms", "3000", rejected),
    ] {
        assert_eq!(set_config(&mut scenario, REMOTE_LOG_METADATA, name, value), expected, "{name}={value}");
    }
}

#[test]
fn internal_topics_cannot_be_tiered() {
    let key = "remote.storage.enable";
    let mut scenario = cluster(URL);
    scenario.create_ok(topic("__share_group_state", 1, 1));
    for name in [REMOTE_LOG_METADATA, "__share_group_state"] {
        assert_eq!(set_config(&mut scenario, name, key, "true"), ErrorCode::INVALID_CONFIG, "{name}");
        // A Kafka controller may have stored the value.
        scenario.store_config(&ConfigResource::topic(name), key, Some("true"));
        assert_eq!(set_config(&mut scenario, name, "min.insync.replicas", "1"), ErrorCode::NONE, "{name}");
    }
}

#[test]
fn enabling_tiering_again_fences_the_leaders_that_delete_its_segments() {
    let mut scenario = cluster(URL);
    scenario.create_ok(with_configs(topic("orders", 1, 1), &[("remote.storage.enable", Some("true"))]));
    let epochs = [
        ("remote.log.delete.on.disable", "true"),
        ("remote.storage.enable", "false"),
        ("remote.storage.enable", "true"),
    ]
    .map(|(name, value)| {
        assert_eq!(set_config(&mut scenario, "orders", name, value), ErrorCode::NONE);
        scenario.image().topics.by_name("orders").unwrap().partition(0).unwrap().leader_epoch.0
    });
    assert_eq!(epochs, [0, 0, 1]);
}

#[test]
fn tiering_cannot_be_disabled_while_new_replicas_skip_tiered_records() {
    for (skips, expected) in [(true, ErrorCode::INVALID_CONFIG), (false, ErrorCode::NONE)] {
        let mut scenario = cluster(&format!("{URL}\nfollower.fetch.last.tiered.offset.enable={skips}"));
        let configs =
            [("remote.storage.enable", Some("true")), ("remote.log.delete.on.disable", Some("true"))];
        scenario.create_ok(with_configs(topic("orders", 1, 1), &configs));

        assert_eq!(set_config(&mut scenario, "orders", "remote.storage.enable", "false"), expected);
    }
}
