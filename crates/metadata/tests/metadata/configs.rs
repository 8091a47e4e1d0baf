//! Tests of IncrementalAlterConfigs, AlterConfigs and DescribeConfigs for each resource type.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::describe::{self, DescribeOptions};
use ottla_metadata::config::flows::{FLOW_USER, FlowUser};
use ottla_metadata::config::followed::LINK_SCOPE;
use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::config::tables;
use ottla_metadata::config::{ConfigLayers, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, StaticConfig, TopicConfig};
use ottla_metadata::controller::{TopicAccess, Unlimited};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::{ConfigResource, ConfigResourceType, ZOOKEEPER_ROLLBACK_ENABLE};
use ottla_metadata::testkit::{Scenario, assigned, topic, with_configs};
use ottla_protocol::messages::alter_configs_request::{self, AlterConfigsRequest};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::{BrokerId, CONFIRMED_DELETION};

use crate::protection::ottla_cluster;

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

type Change<'a> = (&'a str, i8, Option<&'a str>);

fn resource(resource_type: i8, name: &str, changes: &[Change<'_>]) -> AlterConfigsResource {
    let config = |(name, config_operation, value): &Change<'_>| AlterableConfig {
        name: (*name).into(),
        config_operation: *config_operation,
        value: value.map(ToString::to_string),
    };
    AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: changes.iter().map(config).collect(),
    }
}

fn alter_all(scenario: &mut Scenario, resources: Vec<AlterConfigsResource>) -> Vec<(i16, String)> {
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response =
        scenario.run(|controller, context| controller.incremental_alter_configs(&request, context));
    let shown = |(code, message): (i16, Option<String>)| (code, message.unwrap_or_default());
    response.responses.into_iter().map(|result| shown((result.error_code, result.error_message))).collect()
}

fn alter(scenario: &mut Scenario, resource_type: i8, name: &str, changes: &[Change<'_>]) -> (i16, String) {
    alter_all(scenario, vec![resource(resource_type, name, changes)]).remove(0)
}

fn values(scenario: &Scenario, kind: ConfigResourceType, name: &str) -> String {
    let configs = scenario.image().configs.get_or_empty(&ConfigResource { kind, name: name.into() });
    configs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

fn scenario() -> Scenario {
    let mut scenario = Scenario::new(&[1]);
    scenario.create_ok(topic("a", 1, 1));
    scenario
}

#[test]
fn controller_rejects_unsupported_cluster_default() {
    let mut scenario = scenario();
    let (code, message) = alter(
        &mut scenario,
        BROKER,
        "",
        &[("listener.name.a.principal.builder.class", SET, Some("a.Builder"))],
    );
    assert_eq!(code, 40, "{message}");
    assert!(!values(&scenario, ConfigResourceType::Broker, "").contains("principal.builder"));
}

#[test]
fn values_are_set_deleted_appended_and_subtracted() {
    let mut scenario = scenario();
    for (changes, after) in [
        (
            &[("retention.ms", SET, Some("5")), ("cleanup.policy", APPEND, Some("compact"))]
                as &[Change<'_>],
            {
                // Appending to an unset key starts from its default.
                "cleanup.policy=delete,compact retention.ms=5"
            },
        ),
        (
            &[("retention.ms", DELETE, None), ("cleanup.policy", APPEND, Some("compact"))],
            "cleanup.policy=delete,compact",
        ),
        (&[("cleanup.policy", SUBTRACT, Some("delete,other"))], "cleanup.policy=compact"),
        (&[("cleanup.policy", SUBTRACT, Some("compact"))], "cleanup.policy="),
        (&[("cleanup.policy", DELETE, Some("ignored"))], ""),
    ] {
        assert_eq!(alter(&mut scenario, TOPIC, "a", changes), (0, String::new()), "{changes:?}");
        assert_eq!(values(&scenario, ConfigResourceType::Topic, "a"), after, "{changes:?}");
    }
}

#[test]
fn rejected_change_leaves_resource_unchanged() {
    let long = "x".repeat(32_768);
    for (resource_type, name, changes, code, message) in [
        (TOPIC, "a", &[("nope", SET, Some("1"))] as &[Change<'_>], 40, "Unknown topic config name: nope"),
        (
            TOPIC,
            "a",
            &[("retention.ms", SET, Some("5")), ("segment.bytes", SET, Some("x"))],
            40,
            "Invalid value x for",
        ),
        (TOPIC, "a", &[("retention.ms", SET, None)], 42, "Null value not supported for : retention.ms"),
        (TOPIC, "a", &[("retention.ms", 9, Some("1"))], 42, "Unknown operations type 9"),
        (
            TOPIC,
            "a",
            &[("retention.ms", SET, Some("1")), ("retention.ms", SET, Some("2"))],
            42,
            "Error due to duplicate",
        ),
        (
            TOPIC,
            "a",
            &[("retention.ms", APPEND, Some("1"))],
            40,
            "Can't APPEND to key retention.ms because its type is not LIST.",
        ),
        (
            TOPIC,
            "a",
            &[("compression.type", SET, Some(&long))],
            40,
            "The configuration value cannot be added because",
        ),
        (TOPIC, "b", &[("retention.ms", SET, Some("1"))], 3, "The topic 'b' does not exist."),
        (TOPIC, "", &[("retention.ms", SET, Some("1"))], 42, "Default topic resources are not allowed."),
        (TOPIC, "a b", &[("retention.ms", SET, Some("1"))], 17, "Topic name is invalid"),
        (BROKER, "7", &[("log.retention.ms", SET, Some("1"))], 102, "No node with id 7 found."),
        (BROKER, "x", &[("log.retention.ms", SET, Some("1"))], 42, "Unable to parse broker name"),
        (
            BROKER,
            "1",
            &[("node.id", SET, Some("1"))],
            42,
            "Cannot update these configs dynamically: [node.id]",
        ),
        (
            BROKER,
            "",
            &[("listeners", SET, Some("A://:1"))],
            42,
            "Cannot update these configs at default cluster level",
        ),
        (8, "1", &[("root", SET, Some("INFO"))], 42, "Unknown resource type 8"),
        (3, "1", &[("root", SET, Some("INFO"))], 42, "Unknown resource type 3"),
        (16, "m", &[("interval.ms", SET, Some("5"))], 42, "Invalid value 5 for interval.ms"),
        (
            32,
            "g",
            &[("consumer.session.timeout.ms", SET, Some("5"))],
            40,
            "consumer.session.timeout.ms must be in the range",
        ),
    ] {
        let mut scenario = scenario();
        let before = scenario.image().configs.clone();
        let (got, text) = alter(&mut scenario, resource_type, name, changes);
        assert_eq!(got, code, "{name} {:?}: {text}", changes[0].0);
        assert!(text.starts_with(message), "{text}");
        assert_eq!(scenario.image().configs, before);
    }
}

#[test]
fn invalid_resource_does_not_affect_other_resources() {
    let mut scenario = scenario();
    let set = |name: &str, value: &str| resource(TOPIC, name, &[("retention.ms", SET, Some(value))]);
    let results = alter_all(&mut scenario, vec![set("a", "5"), set("b", "5")]);
    assert_eq!(results.iter().map(|(code, _)| *code).collect::<Vec<_>>(), [0, 3]);
    assert_eq!(values(&scenario, ConfigResourceType::Topic, "a"), "retention.ms=5");
    let results = alter_all(&mut scenario, vec![set("a", "6"), set("a", "7")]);
    assert_eq!(results, vec![(42, "Each resource must appear at most once.".to_string()); 2]);
}

#[test]
fn broker_has_a_limited_number_of_configs() {
    let mut scenario = scenario();
    let keys: Vec<String> = (0..2_000).map(|index| format!("unknown.{index}")).collect();
    let changes: Vec<Change<'_>> = keys.iter().map(|key| (key.as_str(), SET, Some("x"))).collect();
    assert_eq!(alter(&mut scenario, BROKER, "1", &changes).0, 0);

    let (_, message) = alter(&mut scenario, BROKER, "1", &[("one.more", SET, Some("x"))]);
    assert_eq!(message, "A broker can have at most 2000 dynamic configs.");
    assert_eq!(alter(&mut scenario, BROKER, "1", &[("unknown.0", SET, Some("y"))]).0, 0);
}

#[test]
fn broker_values_are_written_even_if_unchanged() {
    let mut scenario = scenario();
    let before = scenario.controller.next_offset();
    for _ in 0..2 {
        assert_eq!(alter(&mut scenario, BROKER, "1", &[("log.cleaner.threads", SET, Some("2"))]).0, 0);
    }
    assert_eq!(scenario.controller.next_offset(), before.plus(2));
    for _ in 0..2 {
        assert_eq!(alter(&mut scenario, TOPIC, "a", &[("retention.ms", SET, Some("2"))]).0, 0);
    }
    assert_eq!(scenario.controller.next_offset(), before.plus(3));
}

#[test]
fn elr_requires_cluster_wide_min_isr() {
    let mut scenario = scenario();
    let set = |value| [("min.insync.replicas", SET, Some(value))];
    let (code, message) = alter(&mut scenario, BROKER, "1", &set("2"));
    assert_eq!(
        (code, &*message),
        (40, "Broker-level min.insync.replicas cannot be altered while ELR is enabled.")
    );
    let (code, message) = alter(&mut scenario, BROKER, "", &[("min.insync.replicas", DELETE, None)]);
    assert_eq!(
        (code, &*message),
        (40, "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
    );
    assert_eq!(alter(&mut scenario, BROKER, "", &set("2")).0, 0);
    let mut old = Scenario::with_config(&[1], "4.0".parse().unwrap(), "");
    assert_eq!(alter(&mut old, BROKER, "1", &set("2")).0, 0);
}

#[test]
fn min_isr_change_keeps_elr_of_leaderless_partitions() {
    let mut scenario = Scenario::new(&[1, 2]);
    scenario.create_ok(assigned("a", &[&[2], &[1]]));
    scenario.heartbeat(2, BrokerHeartbeatRequest { want_fence: true, ..Default::default() });
    let before = scenario.partition("a", 0);
    assert!(before.starts_with("-1 /  / 2 /"), "{before}");
    let set = [("min.insync.replicas", SET, Some("1"))];
    assert_eq!(alter(&mut scenario, BROKER, "", &set).0, 0);
    assert!(scenario.partition("a", 0).starts_with("-1 /  / 2 /"), "{}", scenario.partition("a", 0));
    scenario.heartbeat(2, BrokerHeartbeatRequest::default());
    assert!(scenario.partition("a", 0).starts_with("2 / 2 /"), "{}", scenario.partition("a", 0));
}

#[test]
fn validate_only_writes_nothing() {
    let mut scenario = scenario();
    let before = scenario.controller.next_offset();
    let resources = vec![resource(TOPIC, "a", &[("retention.ms", SET, Some("5"))])];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: true };
    let response =
        scenario.run(|controller, context| controller.incremental_alter_configs(&request, context));
    assert_eq!(response.responses[0].error_code, 0);
    assert_eq!(scenario.controller.next_offset(), before);
}

#[test]
fn legacy_alter_configs_replaces_all_values() {
    let mut scenario = scenario();
    alter(&mut scenario, TOPIC, "a", &[("retention.ms", SET, Some("5")), ("flush.ms", SET, Some("6"))]);
    let mut replace = |configs: &[(&str, Option<&str>)]| {
        let config = |(name, value): &(&str, Option<&str>)| alter_configs_request::AlterableConfig {
            name: (*name).into(),
            value: value.map(ToString::to_string),
        };
        let resource = alter_configs_request::AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: "a".into(),
            configs: configs.iter().map(config).collect(),
        };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = scenario.run(|controller, context| controller.alter_configs(&request, context));
        (response.responses[0].error_code, values(&scenario, ConfigResourceType::Topic, "a"))
    };
    assert_eq!(
        replace(&[("segment.ms", Some("7")), ("flush.ms", Some("6"))]),
        (0, "flush.ms=6 segment.ms=7".into())
    );
    assert_eq!(replace(&[("segment.ms", None)]).0, 42);
    assert_eq!(replace(&[("segment.ms", Some("x"))]).0, 40);
    assert_eq!(replace(&[]), (0, String::new()));
}

#[test]
fn legacy_alter_configs_keeps_the_omitted_configs_of_features() {
    let cases = [
        (ConfigResource::topic("a"), "flush.ms", "ottla.iceberg.mode", "json"),
        (ConfigResource::topic("a"), "flush.ms", "ack.durability", "synced"),
        (ConfigResource::topic("a"), "flush.ms", "confluent.value.schema.validation", "true"),
        (ConfigResource::topic("a"), "flush.ms", "errors.deadletterqueue.group.enable", "true"),
        (ConfigResource::group("g"), "share.delivery.count.limit", "ottla.share.ordering", "key"),
        (ConfigResource::group("g"), "share.delivery.count.limit", "share.release.backoff.mode", "fixed"),
        (ConfigResource::cluster_default(), "max.connections", "ottla.policy.partitions.max", "9"),
    ];
    for (resource, kafka_key, key, value) in cases {
        let mut scenario = scenario();
        scenario.store_config(&resource, kafka_key, Some("5"));
        scenario.store_config(&resource, key, Some(value));

        // The cluster's minimum of in-sync replicas cannot be removed.
        let minimum = alter_configs_request::AlterableConfig {
            name: "min.insync.replicas".into(),
            value: Some("1".into()),
        };
        let is_broker = resource.kind == ConfigResourceType::Broker;
        let resources = vec![alter_configs_request::AlterConfigsResource {
            resource_type: resource.kind.id(),
            resource_name: resource.name.to_string(),
            configs: if is_broker { vec![minimum] } else { Vec::new() },
        }];
        let request = AlterConfigsRequest { resources, validate_only: false };
        let response = scenario.run(|controller, context| controller.alter_configs(&request, context));

        assert_eq!(response.responses[0].error_code, 0, "{key}: {response:?}");
        let configs = scenario.image().configs.get_or_empty(&resource);
        assert_eq!(configs.get(key).map(|text| &**text), Some(value), "{key}");
        assert!(!configs.contains_key(kafka_key), "{key}");
    }
}

#[test]
fn deletion_turns_off_a_feature_of_a_topic_only_if_it_is_confirmed() {
    let cases = [
        ("json", None, 44, "ottla.iceberg.mode=json"),
        ("json", Some("json"), 44, "ottla.iceberg.mode=json"),
        ("json", Some(CONFIRMED_DELETION), 0, ""),
        ("off", None, 0, ""),
    ];
    for (mode, value, code, remaining) in cases {
        let mut scenario = scenario();
        scenario.store_config(&ConfigResource::topic("a"), tables::MODE, Some(mode));

        assert_eq!(alter(&mut scenario, TOPIC, "a", &[(tables::MODE, DELETE, value)]).0, code);
        assert_eq!(values(&scenario, ConfigResourceType::Topic, "a"), remaining);
    }
}

/// Sends a legacy AlterConfigs, which must succeed.
fn replace_configs(scenario: &mut Scenario, resource: &ConfigResource, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| alter_configs_request::AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let resources = vec![alter_configs_request::AlterConfigsResource {
        resource_type: resource.kind.id(),
        resource_name: resource.name.to_string(),
        configs: configs.iter().map(config).collect(),
    }];
    let request = AlterConfigsRequest { resources, validate_only: false };
    let response = scenario.run(|controller, context| controller.alter_configs(&request, context));
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

#[test]
fn reconciler_removes_no_config_that_a_queue_needs() {
    let mut scenario = ottla_cluster(&[1], "");
    for name in ["jobs", "dlq.mail", "eu.sms", "sms", "due", "plain", "_schemas"] {
        scenario.create_ok(topic(name, 1, 1));
    }
    scenario.store_config(&ConfigResource::group("jobs"), DEAD_LETTER_TOPIC, Some("dlq.mail"));
    scenario.store_config(&ConfigResource::group("senders"), DEAD_LETTER_TOPIC, Some("dead-eu.sms"));
    scenario.store_config(
        &ConfigResource::topic("dlq.mail"),
        "errors.deadletterqueue.group.enable",
        Some("true"),
    );
    scenario.store_config(&ConfigResource::topic("due"), "ottla.delay.source", Some("due.later"));

    for (resource, key, value, is_needed) in [
        (ConfigResource::topic("jobs"), "retention.ms", "-1", true),
        (ConfigResource::topic("dlq.mail"), "retention.ms", "-1", true),
        (ConfigResource::topic("eu.sms"), "retention.bytes", "5000000", true),
        (ConfigResource::topic("due"), "retention.ms", "2592000000", true),
        (ConfigResource::topic("_schemas"), "unclean.leader.election.enable", "true", true),
        (ConfigResource::group("jobs"), "share.isolation.level", "read_committed", true),
        (ConfigResource::group("senders"), "share.auto.offset.reset", "earliest", true),
        (ConfigResource::topic("jobs"), "flush.ms", "5", false),
        (ConfigResource::topic("sms"), "retention.ms", "-1", false),
        (ConfigResource::topic("plain"), "retention.ms", "-1", false),
        (ConfigResource::group("plain"), "share.auto.offset.reset", "earliest", false),
    ] {
        let is_set = |scenario: &Scenario| scenario.image().configs.get_or_empty(&resource).contains_key(key);
        let delete = |scenario: &mut Scenario, value| {
            alter(scenario, resource.kind.id(), &resource.name, &[(key, DELETE, value)]).0
        };

        scenario.store_config(&resource, key, Some(value));
        replace_configs(&mut scenario, &resource, &[]);
        assert_eq!(is_set(&scenario), is_needed, "{key} of {resource:?}");

        scenario.store_config(&resource, key, Some(value));
        assert_eq!(delete(&mut scenario, None), if is_needed { 44 } else { 0 }, "{key} of {resource:?}");
        assert_eq!(delete(&mut scenario, Some(CONFIRMED_DELETION)), 0);
        assert!(!is_set(&scenario), "{key} of {resource:?}");
    }
}

#[test]
fn retention_of_a_queue_takes_a_new_value_and_is_compared_with_the_default_of_the_brokers() {
    let mut scenario = scenario();
    scenario.store_config(&ConfigResource::group("a"), DEAD_LETTER_TOPIC, Some("dlq.a"));
    scenario.store_config(&ConfigResource::topic("a"), "retention.ms", Some("-1"));
    replace_configs(
        &mut scenario,
        &ConfigResource::topic("a"),
        &[("retention.ms", "5"), ("retention.bytes", "-1")],
    );
    assert_eq!(values(&scenario, ConfigResourceType::Topic, "a"), "retention.bytes=-1 retention.ms=5");

    for (default, code) in [("1000", 44), ("-1", 0)] {
        scenario.store_config(&ConfigResource::cluster_default(), "log.retention.bytes", Some(default));
        assert_eq!(alter(&mut scenario, TOPIC, "a", &[("retention.bytes", DELETE, None)]).0, code);
    }
}

#[test]
fn state_is_described_only_on_request() {
    let cases = [
        (ConfigResource::topic("a"), tables::RESUME, "7 gap=skip"),
        (ConfigResource::topic("a"), "ottla.mirror.name", "prod"),
        (ConfigResource::group("g"), FLOW_USER, "User:bob from 10.0.0.1"),
        (ConfigResource::group("g"), LINK_SCOPE, "prod"),
        (ConfigResource::cluster_default(), "ottla.maintenance.brokers", "2"),
    ];
    for (resource, key, value) in cases {
        let mut scenario = scenario();
        scenario.store_config(&resource, key, Some(value));
        let layers =
            ConfigLayers::new(StaticConfig::default().into(), &scenario.image().configs, BrokerId(1));

        let is_listed = |configuration_keys, include_state| {
            let request = DescribeConfigsResource {
                resource_type: resource.kind.id(),
                resource_name: resource.name.to_string(),
                configuration_keys,
            };
            let options = DescribeOptions { include_state, ..DescribeOptions::default() };
            let result = describe::resource(&request, options, scenario.image(), &layers, BrokerId(1));
            result.configs.iter().any(|config| config.name == key && config.value.as_deref() == Some(value))
        };
        assert!(!is_listed(None, false), "{key}");
        assert!(is_listed(None, true), "{key}");
        assert!(is_listed(Some(vec![key.to_owned()]), false), "{key}");
    }
}

#[test]
fn rollback_marker_cannot_be_set_or_changed() {
    let mut new = Scenario::with_config(&[1], MetadataVersion::IBP_3_9_IV0, "");
    let mut taken_over = Scenario::taken_over();
    for name in ["", "1"] {
        assert_eq!(alter(&mut new, BROKER, name, &[(ZOOKEEPER_ROLLBACK_ENABLE, SET, Some("true"))]).0, 40);
        let change = (ZOOKEEPER_ROLLBACK_ENABLE, SET, Some("false"));
        assert_eq!(alter(&mut taken_over, BROKER, name, &[change]).0, 40);
    }
    assert!(!new.image().is_zookeeper_rollback_enabled());
    assert_eq!(values(&taken_over, ConfigResourceType::Broker, ""), "ottla.zookeeper.rollback.enable=true");
}

#[test]
fn rollback_marker_survives_legacy_alter_configs_and_can_be_deleted() {
    let mut scenario = Scenario::taken_over();
    let config =
        alter_configs_request::AlterableConfig { name: "max.connections".into(), value: Some("7".into()) };
    let resource = alter_configs_request::AlterConfigsResource {
        resource_type: BROKER,
        resource_name: String::new(),
        configs: vec![config],
    };
    let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = scenario.run(|controller, context| controller.alter_configs(&request, context));
    assert_eq!(response.responses[0].error_code, 0);
    assert!(scenario.image().is_zookeeper_rollback_enabled());
    assert_eq!(alter(&mut scenario, BROKER, "", &[(ZOOKEEPER_ROLLBACK_ENABLE, DELETE, None)]).0, 0);
    assert!(!scenario.image().is_zookeeper_rollback_enabled());
    assert_eq!(values(&scenario, ConfigResourceType::Broker, ""), "max.connections=7");
}

#[test]
fn segment_size_of_old_kafka_applies_and_does_not_block_other_changes() {
    let mut scenario = scenario();
    let resource = ConfigResource::topic("a");
    scenario.store_config(&resource, "segment.bytes", Some("1000"));
    scenario.store_config(&resource, "message.format.version", Some("2.8"));
    assert_eq!(alter(&mut scenario, TOPIC, "a", &[("flush.ms", SET, Some("5"))]), (0, String::new()));
    assert_eq!(alter(&mut scenario, TOPIC, "a", &[("segment.bytes", SET, Some("2000"))]).0, 40);
    assert_eq!(
        values(&scenario, ConfigResourceType::Topic, "a"),
        "flush.ms=5 message.format.version=2.8 segment.bytes=1000"
    );
    let overrides = scenario.image().configs.get_or_empty(&resource);
    assert_eq!(TopicConfig::default().with_overrides(&overrides).segment_bytes, 1000);
}

#[test]
fn describe_configs_errors_match_kafka() {
    let scenario = scenario();
    let layers = ConfigLayers::new(StaticConfig::default().into(), &scenario.image().configs, BrokerId(1));
    let describe = |resource_type: i8, name: &str, keys: Option<&[&str]>| {
        let request = DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            configuration_keys: keys.map(|keys| keys.iter().map(ToString::to_string).collect()),
        };
        let result =
            describe::resource(&request, DescribeOptions::default(), scenario.image(), &layers, BrokerId(1));
        (result.error_code, result.error_message.unwrap_or_default(), result.configs.len())
    };
    assert_eq!(describe(TOPIC, "a", Some(&["retention.ms", "nope"])), (0, String::new(), 1));
    assert_eq!(describe(TOPIC, "b", None), (3, String::new(), 0));
    assert_eq!(describe(TOPIC, "a b", None).0, 17);
    assert_eq!(describe(BROKER, "", None), (0, String::new(), 1));
    assert_eq!(describe(BROKER, "1", Some(&["node.id", "broker.id"])).2, 2);
    let message = "Unexpected broker id, expected 1 or empty string, but received 2";
    assert_eq!(describe(BROKER, "2", None), (42, message.into(), 0));
    assert_eq!(describe(BROKER, "x", None).1, "Broker id must be an integer, but it is: x");
    assert_eq!(describe(16, "", None).1, "Client metrics subscription name must not be empty");
    assert_eq!(describe(16, "unknown", None), (0, String::new(), 3));
    assert_eq!(describe(32, "unknown", None), (0, String::new(), 26));
    assert_eq!(describe(8, "1", None).0, 42);
}

#[test]
fn cordoned_dirs_require_metadata_version_and_only_shrink_unless_forwarded() {
    let mut old = Scenario::with_config(&[1], MetadataVersion::from_level(29).unwrap(), "");
    let (code, message) = alter(&mut old, BROKER, "1", &[("cordoned.log.dirs", SET, Some("/a"))]);
    assert_eq!(code, 40);
    assert!(message.ends_with("requires metadata.version >= 4.3-IV0"), "{message}");
    let mut scenario = scenario();
    assert_eq!(alter(&mut scenario, BROKER, "1", &[("cordoned.log.dirs", SET, Some("/a,/b"))]).0, 0);
    let mut direct = |value: &str| {
        let resources = vec![resource(BROKER, "1", &[("cordoned.log.dirs", SET, Some(value))])];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response = scenario.run(|controller, context| {
            context.is_forwarded = false;
            controller.incremental_alter_configs(&request, context)
        });
        response.responses[0].error_code
    };
    assert_eq!((direct("/c"), direct("/a"), direct("/b"), direct("")), (40, 0, 40, 0));
}

#[test]
fn append_is_rejected_if_value_exceeds_record_limit() {
    const CLIENT_METRICS: i8 = 16;
    let mut scenario = scenario();
    let [first, second] = ["é", "ü"].map(|letter| letter.repeat(10_000));
    assert_eq!(alter(&mut scenario, CLIENT_METRICS, "m", &[("metrics", APPEND, Some(&first))]).0, 0);
    assert_eq!(alter(&mut scenario, CLIENT_METRICS, "m", &[("metrics", APPEND, Some(&second))]).0, 40);
}

/// A user with all rights on the names that contain its own. `admin` is a super user.
struct User(&'static str);

impl TopicAccess for User {
    fn is_allowed(&self, _: AclOperation, _: ResourceType, name: &str) -> bool {
        self.is_super_user() || name.contains(self.0)
    }

    fn flow_user(&self) -> Option<FlowUser> {
        Some(FlowUser { name: self.0.into(), address: [10, 0, 0, 1].into() })
    }

    fn is_super_user(&self) -> bool {
        self.0 == "admin"
    }
}

fn stored_user(scenario: &Scenario) -> String {
    let user = FlowUser::of(&scenario.image().configs, &ConfigResource::group("g"));
    user.map(|user| user.name.to_string()).unwrap_or_default()
}

#[test]
fn dead_letter_topic_needs_write_and_stores_a_user_that_cannot_be_forged() {
    let mut scenario = Scenario::new(&[]);
    scenario.store_config(&ConfigResource::topic("dlq.eve.later"), "ottla.delay.target", Some("secret"));
    let name = |topic| (DEAD_LETTER_TOPIC, SET, Some(topic));
    let copy = |value| (DEAD_LETTER_COPY, SET, Some(value));
    let without_user = (FLOW_USER, SET, Some("none"));
    let as_bob = (FLOW_USER, SET, Some("User:bob from 10.0.0.1"));

    // The sender, its changes, their error code, and the stored user afterwards.
    let steps = [
        ("eve", vec![name("dlq.bob")], 29, ""),
        ("eve", vec![name("dlq.eve.later")], 29, ""),
        ("admin", vec![as_bob], 40, ""),
        ("bob", vec![name("dlq.bob")], 0, "bob"),
        ("eve", vec![copy("true")], 29, "bob"),
        ("eve", vec![("ottla.share.expired", SET, Some("dead-letter"))], 29, "bob"),
        ("eve", vec![name("dlq.bob"), copy("false"), as_bob], 0, "bob"),
        ("eve", vec![(FLOW_USER, SET, Some("User:eve from 10.0.0.1"))], 29, "bob"),
        ("eve", vec![name("dlq.eve"), as_bob], 0, "eve"),
        ("eve", vec![as_bob], 44, "eve"),
        ("eve", vec![without_user], 44, "eve"),
        ("admin", vec![name("dlq.bob"), without_user], 0, ""),
        ("admin", vec![name("dlq.bob")], 0, "admin"),
        ("bob", vec![as_bob], 0, "bob"),
        ("admin", vec![name("dlq.bob"), copy("true")], 0, "bob"),
        ("admin", vec![(FLOW_USER, DELETE, None)], 44, "bob"),
        ("admin", vec![(FLOW_USER, SET, Some(""))], 44, "bob"),
        ("eve", vec![(FLOW_USER, DELETE, None)], 44, "bob"),
        ("eve", vec![("share.delivery.count.limit", SET, Some("3"))], 0, "bob"),
        ("admin", vec![copy("false")], 0, "bob"),
        ("admin", vec![name("dlq.bob"), as_bob], 0, "bob"),
        ("admin", vec![(FLOW_USER, SET, Some("bob"))], 40, "bob"),
        ("admin", vec![name("dlq.bob2")], 0, "admin"),
        ("bob", vec![copy("true")], 0, "bob"),
        ("eve", vec![name("")], 0, ""),
    ];
    for (sender, changes, code, user) in steps {
        let resources = vec![resource(GROUP, "g", &changes)];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response = scenario.run_as(&User(sender), &mut Unlimited, |controller, context| {
            controller.incremental_alter_configs(&request, context)
        });
        assert_eq!(response.responses[0].error_code, code, "{sender}: {changes:?}");
        assert_eq!(stored_user(&scenario), user, "{sender}: {changes:?}");
    }
}

#[test]
fn table_needs_read_and_shares_the_stored_user_with_a_delay_topic() {
    const TOPIC_NAME: &str = "eve.bob";
    let mut scenario = ottla_cluster(&[1], "");
    scenario.create_ok(topic(TOPIC_NAME, 1, 1));
    let mode = |value| (tables::MODE, SET, Some(value));
    let interval = |value| (tables::COMMIT_INTERVAL_MS, SET, Some(value));
    let delay = (DELAY_TARGET, SET, Some("bob.jobs"));
    let no_delay = (DELAY_TARGET, DELETE, Some(CONFIRMED_DELETION));

    // The sender, its changes, their error code, and the stored user afterwards.
    let steps = [
        ("joe", vec![mode("json")], 29, ""),
        ("joe", vec![mode("off"), interval("1000")], 0, ""),
        ("eve", vec![mode("json")], 0, "eve"),
        ("joe", vec![interval("100")], 29, "eve"),
        ("joe", vec![(tables::RESUME, SET, Some("7 gap=skip"))], 29, "eve"),
        ("joe", vec![mode("bytes")], 29, "eve"),
        ("bob", vec![mode("json")], 0, "eve"),
        ("admin", vec![interval("200")], 0, "eve"),
        ("bob", vec![interval("300")], 0, "bob"),
        ("bob", vec![(tables::RESUME, SET, Some("gap"))], 40, "bob"),
        ("joe", vec![mode("off")], 0, ""),
        ("eve", vec![mode("schema")], 0, "eve"),
        ("bob", vec![delay], 40, "eve"),
        ("bob", vec![mode("off"), delay], 0, "bob"),
        ("eve", vec![mode("json")], 40, "bob"),
        ("eve", vec![mode("off")], 0, "bob"),
        ("eve", vec![mode("json"), no_delay, ("retention.ms", SET, Some("-1"))], 0, "eve"),
        ("eve", vec![(tables::MODE, DELETE, Some(CONFIRMED_DELETION))], 0, ""),
    ];
    for (sender, changes, code, user) in steps {
        let resources = vec![resource(TOPIC, TOPIC_NAME, &changes)];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response = scenario.run_as(&User(sender), &mut Unlimited, |controller, context| {
            controller.incremental_alter_configs(&request, context)
        });

        let result = &response.responses[0];
        assert_eq!(result.error_code, code, "{sender}: {changes:?}: {:?}", result.error_message);
        assert_eq!(user_of_topic(&scenario, TOPIC_NAME), user, "{sender}: {changes:?}");
    }
}

#[test]
fn topic_that_a_restore_creates_with_a_table_keeps_its_stored_user() {
    let mut scenario = ottla_cluster(&[1], "");
    let configs = [(tables::MODE, Some("json")), (FLOW_USER, Some("User:eve from 10.0.0.1"))];
    let restored = with_configs(topic("orders", 1, 1), &configs);

    let request = CreateTopicsRequest { topics: vec![restored], ..Default::default() };
    scenario.run_as(&User("admin"), &mut Unlimited, |controller, context| {
        controller.create_topics(&request, context)
    });

    assert_eq!(user_of_topic(&scenario, "orders"), "eve");
}

#[test]
fn internal_topic_cannot_have_a_table() {
    let mut scenario = ottla_cluster(&[1], "");
    for name in ["__consumer_offsets", "_schemas"] {
        scenario.create_ok(topic(name, 1, 1));

        let (code, message) = alter(&mut scenario, TOPIC, name, &[(tables::MODE, SET, Some("bytes"))]);
        assert_eq!(code, 40, "{name}");
        assert!(message.contains("cannot have a table"), "{message}");
    }
}

fn user_of_topic(scenario: &Scenario, name: &str) -> String {
    let user = FlowUser::of(&scenario.image().configs, &ConfigResource::topic(name));
    user.map(|user| user.name.to_string()).unwrap_or_default()
}

#[test]
fn legacy_alter_configs_neither_drops_nor_borrows_the_user_of_a_flow() {
    let mut scenario = scenario();
    let steps = [
        ("eve", vec![(DEAD_LETTER_TOPIC, "dlq.bob")], 29, ""),
        ("bob", vec![(DEAD_LETTER_TOPIC, "dlq.bob")], 0, "bob"),
        ("eve", vec![(DEAD_LETTER_TOPIC, "dlq.bob")], 0, "bob"),
        ("eve", vec![(DEAD_LETTER_TOPIC, "dlq.eve"), (FLOW_USER, "User:bob from 10.0.0.1")], 0, "eve"),
        ("bob", vec![], 0, "eve"),
        ("bob", vec![(DEAD_LETTER_TOPIC, "")], 0, ""),
    ];
    for (sender, values, code, user) in steps {
        let configs = values.iter().map(|&(name, value)| alter_configs_request::AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
        });
        let resource = alter_configs_request::AlterConfigsResource {
            resource_type: GROUP,
            resource_name: "g".into(),
            configs: configs.collect(),
        };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let response = scenario.run_as(&User(sender), &mut Unlimited, |controller, context| {
            controller.alter_configs(&request, context)
        });
        assert_eq!(response.responses[0].error_code, code, "{sender}: {values:?}");
        assert_eq!(stored_user(&scenario), user, "{sender}: {values:?}");
    }
}

struct MirrorService;

impl TopicAccess for MirrorService {
    fn is_mirror_service(&self) -> bool {
        true
    }
}

#[test]
fn mirror_links_only_its_copies_and_releases_its_groups_at_the_promotion() {
    const MIRROR: &str = "__ottla.mirror.prod";
    let mut scenario = Scenario::new(&[]);
    scenario.store_config(&ConfigResource::group(MIRROR), "ottla.mirror.topics", Some(".*"));
    scenario.store_config(&ConfigResource::topic("dlq.copy"), "ottla.mirror.name", Some("prod"));
    scenario.store_config(&ConfigResource::topic("dlq.other"), "ottla.mirror.name", Some("other"));
    scenario.store_config(&ConfigResource::group("own"), DEAD_LETTER_TOPIC, Some("dlq.own"));
    let link = |scenario: &mut Scenario, group: &str, topic: &str| {
        let changes = [(DEAD_LETTER_TOPIC, SET, Some(topic)), ("ottla.mirror.followed", SET, Some("prod"))];
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource(GROUP, group, &changes)],
            validate_only: false,
        };
        let response = scenario.run_as(&MirrorService, &mut Unlimited, |controller, context| {
            controller.incremental_alter_configs(&request, context)
        });
        response.responses[0].error_code
    };

    for (group, topic, code) in
        [("g", "dlq.own", 44), ("g", "dlq.other", 44), ("own", "dlq.copy", 44), ("g", "dlq.copy", 0)]
    {
        assert_eq!(link(&mut scenario, group, topic), code, "{group} -> {topic}");
    }

    scenario.store_config(&ConfigResource::topic("dlq.copy"), "ottla.mirror.state", Some("stopping"));
    assert_eq!(alter(&mut scenario, GROUP, MIRROR, &[("ottla.mirror.topics", DELETE, None)]).0, 0);
    assert_eq!(link(&mut scenario, "late", "dlq.copy"), 44);

    // The scope outlasts the promotion and a repeated restore, and ends when a user sets the link.
    let has_scope = |scenario: &Scenario| {
        values(scenario, ConfigResourceType::Group, "g").contains(&format!("{LINK_SCOPE}=prod"))
    };
    let same_link = (DEAD_LETTER_TOPIC, SET, Some("dlq.copy"));
    assert!(has_scope(&scenario));
    assert_eq!(alter(&mut scenario, GROUP, "g", &[same_link, (LINK_SCOPE, SET, Some("prod"))]).0, 0);
    assert!(has_scope(&scenario));
    assert_eq!(alter(&mut scenario, GROUP, "g", &[same_link]).0, 0);
    assert_eq!(values(&scenario, ConfigResourceType::Group, "g"), format!("{DEAD_LETTER_TOPIC}=dlq.copy"));
}

#[test]
fn synchronizer_epoch_is_granted_once_and_only_while_its_mirror_runs() {
    const MIRROR: &str = "__ottla.mirror.prod";
    let claim = |scenario: &mut Scenario, epoch: &str| {
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource(GROUP, MIRROR, &[("ottla.mirror.epoch", SET, Some(epoch))])],
            validate_only: false,
        };
        let response = scenario.run_as(&MirrorService, &mut Unlimited, |controller, context| {
            controller.incremental_alter_configs(&request, context)
        });
        response.responses[0].error_code
    };

    let mut scenario = Scenario::new(&[]);
    assert_eq!(claim(&mut scenario, "9"), 44);

    scenario.store_config(&ConfigResource::group(MIRROR), "ottla.mirror.topics", Some(".*"));
    assert_eq!(["9", "9", "8", "10"].map(|epoch| claim(&mut scenario, epoch)), [0, 44, 44, 0]);
}

#[test]
fn controller_that_has_joined_later_can_have_configs() {
    let mut scenario = scenario();
    let change = [("max.connections", SET, Some("100"))];
    assert_eq!(alter(&mut scenario, BROKER, "9", &change).0, 102);

    let request = ControllerRegistrationRequest { controller_id: 9, ..Default::default() };
    scenario.run(|controller, _| controller.register_controller(&request));
    assert_eq!(alter(&mut scenario, BROKER, "9", &change), (0, String::new()));
}
