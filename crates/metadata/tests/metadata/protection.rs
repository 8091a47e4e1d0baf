//! Tests of `ottla.delete.protection`.

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::controller::{AllowAll, TopicAccess, Unlimited};
use ottla_metadata::features::{MetadataVersion, OTTLA_VERSION};
use ottla_metadata::image::ConfigResource;
use ottla_metadata::testkit::{Scenario, topic, with_configs};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_configs_request as legacy;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::Feature;
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::BrokerId;

const PROTECT: &str = "ottla.delete.protection=true";
const LIFT: &str = "ottla.delete.protection=false";

/// A user who has all rights on topics, and none on the cluster.
struct TopicOwner;

impl TopicAccess for TopicOwner {
    fn is_allowed(&self, _operation: AclOperation, resource_type: ResourceType, _name: &str) -> bool {
        resource_type != ResourceType::Cluster
    }
}

/// Returns a cluster with the static configs `properties`, whose brokers run Ottla.
pub fn ottla_cluster(brokers: &[i32], properties: &str) -> Scenario {
    let mut scenario = Scenario::with_config(&[], MetadataVersion::DEFAULT, properties);
    for id in brokers {
        let mut registration = Scenario::registration(*id);
        let name = OTTLA_VERSION.into();
        registration.features.push(Feature { name, min_supported_version: 0, max_supported_version: 1 });
        assert_eq!(scenario.register_with(&registration), 0);
        scenario.heartbeat(*id, BrokerHeartbeatRequest::default());
    }
    scenario
}

/// Returns a cluster with the static configs `properties`, and the unprotected topic `orders`.
fn cluster(properties: &str) -> Scenario {
    let mut scenario = ottla_cluster(&[1, 2], properties);
    scenario.create_ok(topic("orders", 1, 1));
    scenario
}

/// Applies `changes`, which are separated by spaces: `KEY=VALUE` sets a config, and `KEY` deletes it.
pub fn alter_as(
    scenario: &mut Scenario,
    access: &dyn TopicAccess,
    resource: &ConfigResource,
    changes: &str,
) -> (ErrorCode, String) {
    let config = |change: &str| match change.split_once('=') {
        Some((name, value)) => {
            AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }
        }
        None => AlterableConfig {
            name: change.into(),
            config_operation: 1,
            value: Some(ottla_protocol::types::CONFIRMED_DELETION.into()),
        },
    };
    let resource = AlterConfigsResource {
        resource_type: resource.kind.id(),
        resource_name: resource.name.to_string(),
        configs: changes.split(' ').map(config).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };

    let mut response = scenario.run_as(access, &mut Unlimited, |controller, context| {
        controller.incremental_alter_configs(&request, context)
    });
    let result = response.responses.remove(0);
    (result.error_code.into(), result.error_message.unwrap_or_default())
}

fn alter(scenario: &mut Scenario, changes: &str) -> ErrorCode {
    alter_as(scenario, &AllowAll, &ConfigResource::topic("orders"), changes).0
}

/// Replaces all configs of `orders` with the legacy AlterConfigs.
fn replace_all(scenario: &mut Scenario, configs: &[(&str, &str)]) -> ErrorCode {
    let config = |(name, value): &(&str, &str)| legacy::AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let configs = configs.iter().map(config).collect();
    let resource = legacy::AlterConfigsResource { resource_type: 2, resource_name: "orders".into(), configs };
    let request = legacy::AlterConfigsRequest { resources: vec![resource], validate_only: false };

    let response = scenario.run(|controller, context| controller.alter_configs(&request, context));
    response.responses[0].error_code.into()
}

fn delete(scenario: &mut Scenario, request: &DeleteTopicsRequest) -> (ErrorCode, String) {
    let result =
        scenario.run(|controller, context| controller.delete_topics(request, context)).responses.remove(0);
    (result.error_code.into(), result.error_message.unwrap_or_default())
}

fn overrides(scenario: &Scenario, name: &str) -> String {
    let configs = scenario.image().configs.get_or_empty(&ConfigResource::topic(name));
    let configs = configs.iter().filter(|(key, _)| ***key != *DELETE_PROTECTION);
    configs.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn protected_topic_is_deleted_only_after_lifting() {
    let mut scenario = cluster("");
    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::NONE);

    let topic_id = scenario.image().topics.by_name("orders").unwrap().id.0;
    let by_id =
        DeleteTopicsRequest { topics: vec![DeleteTopicState { name: None, topic_id }], ..Default::default() };
    let by_name = DeleteTopicsRequest { topic_names: vec!["orders".into()], ..Default::default() };
    let message = format!(
        "The topic orders is protected. To delete it, first run `ottla topic alter orders --set {LIFT}`."
    );
    for request in [&by_id, &by_name] {
        assert_eq!(delete(&mut scenario, request), (ErrorCode::POLICY_VIOLATION, message.clone()));
    }

    assert_eq!(alter(&mut scenario, LIFT), ErrorCode::NONE);
    assert_eq!(delete(&mut scenario, &by_name).0, ErrorCode::NONE);
}

#[test]
fn protected_topic_rejects_only_changes_that_delete_records() {
    let rejected = ErrorCode::POLICY_VIOLATION;
    let mut scenario = cluster("log.retention.ms=5000");
    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::NONE);

    for (changes, expected) in [
        ("retention.ms=4999", rejected),
        ("retention.bytes=1000000000000", rejected),
        ("cleanup.policy=compact", rejected),
        ("cleanup.policy=delete,compact", rejected),
        ("segment.ms=1000", ErrorCode::NONE),
        ("retention.bytes=-7", ErrorCode::NONE),
        ("retention.ms=6000", ErrorCode::NONE),
        ("retention.ms", rejected),
        ("retention.ms=-1", ErrorCode::NONE),
        ("retention.ms=9223372036854775807", rejected),
        ("ottla.delay.target=jobs", rejected),
    ] {
        assert_eq!(alter(&mut scenario, changes), expected, "{changes}");
    }
}

#[test]
fn protected_topic_keeps_its_remote_records() {
    let mut scenario = cluster("ottla.remote.storage.url=s3://bucket\nlog.cleanup.policy=compact,delete");
    assert_eq!(alter(&mut scenario, "remote.storage.enable=true cleanup.policy=delete"), ErrorCode::NONE);
    scenario.store_config(&ConfigResource::topic("orders"), "cleanup.policy", None);

    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::NONE);
    assert!(overrides(&scenario, "orders").starts_with("cleanup.policy=delete "));

    let disable = "remote.storage.enable=false remote.log.delete.on.disable=true";
    assert_eq!(alter(&mut scenario, disable), ErrorCode::POLICY_VIOLATION);
}

#[test]
fn lowered_default_is_accepted_and_does_not_apply_to_protected_topic() {
    let pinned = "cleanup.policy=delete retention.bytes=-1 retention.ms=7200000";
    let mut scenario = cluster("log.retention.hours=2");
    scenario.create_ok(with_configs(topic("payments", 1, 1), &[(DELETE_PROTECTION, Some("true"))]));
    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::NONE);

    let lower = "log.retention.ms=1000 log.retention.bytes=1000 log.cleanup.policy=compact";
    assert_eq!(
        alter_as(&mut scenario, &AllowAll, &ConfigResource::cluster_default(), lower).0,
        ErrorCode::NONE
    );
    assert_eq!([overrides(&scenario, "orders"), overrides(&scenario, "payments")], [pinned, pinned]);

    assert_eq!(alter(&mut scenario, "retention.ms"), ErrorCode::POLICY_VIOLATION);
    assert_eq!(replace_all(&mut scenario, &[]), ErrorCode::POLICY_VIOLATION);
}

#[test]
fn removal_of_unknown_configs_keeps_protection_and_retention() {
    let mut scenario = cluster("");
    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::NONE);
    let pinned = overrides(&scenario, "orders");

    let reconcile = "ottla.delete.protection cleanup.policy retention.bytes retention.ms segment.ms=1";
    assert_eq!(alter(&mut scenario, reconcile), ErrorCode::NONE);
    assert_eq!(overrides(&scenario, "orders"), format!("{pinned} segment.ms=1"));

    assert_eq!(replace_all(&mut scenario, &[("segment.ms", "2")]), ErrorCode::NONE);
    assert_eq!(overrides(&scenario, "orders"), format!("{pinned} segment.ms=2"));
    assert_eq!(alter(&mut scenario, "retention.ms=1"), ErrorCode::POLICY_VIOLATION);
}

#[test]
fn lifting_needs_its_own_request_and_rights_on_the_cluster() {
    let orders = ConfigResource::topic("orders");
    let mut scenario = cluster("");
    assert_eq!(alter_as(&mut scenario, &TopicOwner, &orders, PROTECT).0, ErrorCode::NONE);

    assert_eq!(
        alter_as(&mut scenario, &TopicOwner, &orders, LIFT).0,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    );
    assert_eq!(alter(&mut scenario, &format!("{LIFT} retention.ms=1")), ErrorCode::POLICY_VIOLATION);
    assert_eq!(replace_all(&mut scenario, &[(DELETE_PROTECTION, "false")]), ErrorCode::POLICY_VIOLATION);
    assert_eq!(alter(&mut scenario, "ottla.delete.protection=no"), ErrorCode::INVALID_CONFIG);

    assert_eq!(alter(&mut scenario, LIFT), ErrorCode::NONE);
    assert_eq!(alter(&mut scenario, "ottla.delete.protection retention.ms=1"), ErrorCode::NONE);
}

#[test]
fn dedicated_controller_does_not_guess_the_defaults_of_brokers() {
    let mut scenario = cluster("process.roles=controller");
    let incomplete = format!("{PROTECT} cleanup.policy=delete retention.bytes=-1");
    assert_eq!(alter(&mut scenario, &incomplete), ErrorCode::INVALID_CONFIG);

    scenario.store_config(&ConfigResource::cluster_default(), "log.retention.ms", Some("5000"));
    assert_eq!(alter(&mut scenario, &incomplete), ErrorCode::NONE);
    assert_eq!(overrides(&scenario, "orders"), "cleanup.policy=delete retention.bytes=-1 retention.ms=5000");
}

#[test]
fn default_that_differs_between_brokers_is_not_pinned() {
    let mut scenario = cluster("");
    scenario.store_config(&ConfigResource::broker(BrokerId(2)), "log.retention.ms", Some("-1"));

    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::INVALID_CONFIG);
    assert_eq!(alter(&mut scenario, &format!("{PROTECT} retention.ms=-1")), ErrorCode::NONE);
}

#[test]
fn protected_delay_topic_keeps_its_unlimited_retention() {
    let mut scenario = cluster("");
    assert_eq!(alter(&mut scenario, &format!("{PROTECT} ottla.delay.target=jobs")), ErrorCode::NONE);
    assert_eq!(
        overrides(&scenario, "orders"),
        "cleanup.policy=delete ottla.delay.target=jobs retention.bytes=-1 retention.ms=-1"
    );
}

#[test]
fn mirror_topic_cannot_be_protected() {
    let orders = ConfigResource::topic("orders");
    let mut scenario = cluster("");
    scenario.store_config(&orders, "ottla.mirror.name", Some("prod"));

    let (code, message) = alter_as(&mut scenario, &AllowAll, &orders, PROTECT);
    assert_eq!(code, ErrorCode::INVALID_CONFIG);
    assert!(message.ends_with("Set it after `ottla mirror promote`."), "{message}");
}

#[test]
fn topic_cannot_be_protected_while_a_broker_runs_kafka() {
    let mut scenario = cluster("");
    scenario.register(3, -1);

    assert_eq!(alter(&mut scenario, PROTECT), ErrorCode::INVALID_CONFIG);
}
