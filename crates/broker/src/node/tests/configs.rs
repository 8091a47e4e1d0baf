//! Tests of configs that the node must reject, at startup and in requests.

use std::time::Duration;

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, OpData};
use ottla_protocol::messages::alter_configs_request::{self, AlterConfigsRequest};
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_storage::log::ScanDepth;

use super::authorization::{Via, call, request_of, user};
use super::*;
use crate::doctor;

const BROKER: i8 = ConfigResourceType::Broker.id();

/// Returns a request that sets one config of a broker, or the cluster default if `broker` is empty.
pub(super) fn incremental(broker: &str, key: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let configs = vec![AlterableConfig { name: key.into(), config_operation: 0, value: Some(value.into()) }];
    let resource = AlterConfigsResource { resource_type: BROKER, resource_name: broker.into(), configs };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

/// Like [`incremental`], as an AlterConfigs request.
pub(super) fn legacy(broker: &str, key: &str, value: &str) -> AlterConfigsRequest {
    let configs =
        vec![alter_configs_request::AlterableConfig { name: key.into(), value: Some(value.into()) }];
    let resource = alter_configs_request::AlterConfigsResource {
        resource_type: BROKER,
        resource_name: broker.into(),
        configs,
    };
    AlterConfigsRequest { resources: vec![resource], validate_only: false }
}

/// Commits a config without validation, as a Kafka controller would have written it.
fn store(harness: &mut Harness, kind: ConfigResourceType, name: &str, key: &str, value: &str) {
    let record = ConfigRecord {
        resource_type: kind.id(),
        resource_name: name.into(),
        name: key.into(),
        value: Some(value.into()),
    };
    harness.node.append(Outcome { records: vec![record.into()], response: (), atomic: true }).unwrap();
    harness.run();
}

/// Returns the disk of a stopped node whose topic `orders` had these values of `remote.storage.enable`, with
/// a replica in `/b`.
fn tiered_node(values: &[&str]) -> SimulatedDisk {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    harness.create_topic("orders", 1);
    for value in values {
        store(&mut harness, ConfigResourceType::Topic, "orders", "remote.storage.enable", value);
    }
    let disk = harness.stop();
    disk.create_dir_all(Path::new("/b/orders-0")).unwrap();
    disk
}

/// Returns the contents of all files in the log directories and their subdirectories.
fn files(disk: &SimulatedDisk) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let list = |dir: &PathBuf| {
        let entries = disk.list(dir).unwrap_or_default();
        entries.into_iter().map(|entry| dir.join(entry.name)).collect::<Vec<_>>()
    };
    let top: Vec<_> = ["/a".into(), "/b".into()].iter().flat_map(list).collect();
    let all = top.iter().flat_map(list).chain(top.iter().cloned());
    all.map(|path| (path.clone(), disk.contents(&path))).collect()
}

#[test]
fn tiered_replica_without_remote_storage_is_rejected_unchanged() {
    let disk = tiered_node(&["true"]);
    let before = files(&disk);
    let error = boot_error(&disk, &setup(""));
    assert!(matches!(&error, BootError::TieredReplica(path) if path == Path::new("/b/orders-0")), "{error}");
    assert_eq!(files(&disk), before);
    disk.remove_dir_all(Path::new("/b/orders-0")).unwrap();
    Harness::start(&disk, &setup(""), 2);
}

#[test]
fn replica_of_formerly_tiered_topic_is_accepted() {
    Harness::start(&tiered_node(&["true", "false"]), &setup(""), 2);
}

#[test]
fn tiered_replica_is_accepted_with_remote_storage() {
    Harness::start(&tiered_node(&["true"]), &setup("ottla.remote.storage.url=file:///bucket"), 2);
}

#[test]
fn doctor_reports_tiered_replica_only_without_remote_storage() {
    let disk = tiered_node(&["true"]).shared();
    let paths = ["/a".into(), "/b".into()];
    for (properties, prevents_start) in [("", true), ("ottla.remote.storage.url=file:///bucket", false)] {
        let mut found = doctor::examine(&disk, &paths, ScanDepth::Thorough, start_time(), &mut |_| {});
        let overlay = ottla_storage::io::overlay::OverlayDisk::new(Arc::clone(&disk)).shared();
        found.check_startup(&overlay, &setup(properties), Path::new("/a"), start_time());
        let names_key = found.findings.iter().any(|it| it.description.contains("ottla.remote.storage.url"));
        assert_eq!((found.prevents_start(), names_key), (prevents_start, prevents_start), "{found:?}");
    }
}

#[test]
fn stored_dynamic_config_cannot_change_authorizer() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(super::authorization::AUTHORIZER), 1);
    let resolve = |harness: &mut Harness| {
        let image = Arc::clone(harness.node.image());
        BrokerConfig::resolve(&harness.node.control().layers(&image)).unwrap().authorizer
    };
    let before = resolve(&mut harness);
    store(&mut harness, ConfigResourceType::Broker, "", "super.users", "User:alice");
    store(&mut harness, ConfigResourceType::Broker, "1", "allow.everyone.if.no.acl.found", "true");
    assert_eq!(resolve(&mut harness), before);
}

#[test]
fn custom_authorizer_fails_startup_before_anything_is_created() {
    let disk = SimulatedDisk::new(0);
    let error = boot_error(&disk, &setup("authorizer.class.name=a.Authorizer")).to_string();
    assert!(error.contains("Set it to org.apache.kafka.metadata.authorizer.StandardAuthorizer"), "{error}");
    assert_eq!(files(&disk), []);
}

#[test]
fn stored_unsupported_dynamic_config_fails_startup() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    store(&mut harness, ConfigResourceType::Broker, "1", "principal.builder.class", "a.Builder");
    let disk = harness.stop();
    let error = boot_error(&disk, &setup("")).to_string();
    assert!(error.starts_with("principal.builder.class is not supported"), "{error}");
    Harness::start(&disk, &setup("ottla.ignore.unsupported.dynamic.configs=true"), 2);
}

#[test]
fn unsupported_and_invalid_dynamic_broker_configs_are_rejected() {
    let mut harness =
        Harness::start(&SimulatedDisk::new(0), &setup("log.cleaner.max.compaction.lag.ms=9"), 1);
    for (broker, key, value, code) in [
        ("1", "principal.builder.class", "a.Builder", 40),
        ("1", "listener.name.plaintext.principal.builder.class", "a.Builder", 40),
        ("1", "listener.name.plaintext.plain.sasl.jaas.config", "secret", 40),
        ("1", "config.providers", "env", 40),
        ("1", "custom.key", "${env:A}", 40),
        ("", "log.roll.ms", "0", 42),
        ("", "log.roll.jitter.ms", "-1", 42),
        ("", "log.flush.interval.ms", "-1", 42),
        ("", "log.cleaner.min.compaction.lag.ms", "10", 42),
        ("", "log.cleaner.threads", "0", 42),
        ("", "log.cleaner.threads", "3", 42),
        ("", "log.cleaner.dedupe.buffer.size", "1000", 42),
        ("", "log.local.retention.ms", "-1", 42),
        ("1", "num.io.threads", "17", 42),
        ("", "max.connections.per.ip.overrides", "host", 42),
        ("", "group.consumer.assignment.interval.ms", "15001", 42),
        ("1", "num.io.threads", "16", 0),
        ("1", "num.io.threads", "32", 0),
        ("1", "custom.key", "a", 0),
    ] {
        let response = harness.call(&incremental(broker, key, value), 1).responses.remove(0);
        assert_eq!(response.error_code, code, "{key}={value}: {:?}", response.error_message);
    }
}

#[test]
fn additions_are_rejected_while_metadata_exceeds_size_limit() {
    let setup = NodeSetup { process_memory: crate::budget::ProcessMemory(16 * 100_000), ..setup("") };
    let mut harness = Harness::start(&SimulatedDisk::new(1), &setup, 1);
    let mut alter = |group: usize, config_operation| {
        let mut request =
            incremental(&group.to_string().repeat(30_000), "consumer.session.timeout.ms", "50000");
        request.resources[0].resource_type = ConfigResourceType::Group.id();
        request.resources[0].configs[0].config_operation = config_operation;
        ErrorCode(harness.call(&request, 1).responses[0].error_code)
    };
    let set = 0;
    let delete = 1;
    assert_eq!([0, 1, 2, 3].map(|group| alter(group, set)), [ErrorCode::NONE; 4]);
    assert_eq!(alter(4, set), ErrorCode::POLICY_VIOLATION);
    assert_eq!([alter(0, delete), alter(4, set)], [ErrorCode::NONE; 2]);
}

/// The configs of one group take more than 2,000 bytes of memory, however short they are.
#[test]
fn small_items_are_rejected_before_they_exhaust_the_memory() {
    const MEMORY: usize = 1_600_000;
    let setup = NodeSetup { process_memory: crate::budget::ProcessMemory(MEMORY), ..setup("") };
    let mut harness = Harness::start(&SimulatedDisk::new(1), &setup, 1);

    let is_rejected = |group: usize| {
        let mut request = incremental(&group.to_string(), "consumer.session.timeout.ms", "50000");
        request.resources[0].resource_type = ConfigResourceType::Group.id();
        ErrorCode(harness.call(&request, 1).responses[0].error_code) == ErrorCode::POLICY_VIOLATION
    };
    assert!((0..MEMORY / 4 / 2_000).any(is_rejected));
}

#[test]
fn user_that_fills_the_metadata_leaves_room_for_other_users_and_for_quotas() {
    let setup = NodeSetup { process_memory: crate::budget::ProcessMemory(16 * 1_000_000), ..setup("") };
    let mut harness = Harness::start(&SimulatedDisk::new(1), &setup, 1);
    let mut alter = |name: &str, group: usize| {
        let mut request = incremental(&format!("{group:030000}"), "consumer.session.timeout.ms", "50000");
        request.resources[0].resource_type = ConfigResourceType::Group.id();
        let response = call(&mut harness, Via::Broker, &user(name), &request);
        ErrorCode(response.responses[0].error_code)
    };
    assert_eq!((0..100).find(|group| alter("hostile", *group) != ErrorCode::NONE), Some(33));
    assert_eq!([alter("good", 100), alter("hostile", 101)], [ErrorCode::NONE, ErrorCode::POLICY_VIOLATION]);
    // An operator pays for what it adds to an item, and not for the item. The headroom has room for six.
    for group in 0..6 {
        let mut request = incremental(&format!("{group:030000}"), "consumer.heartbeat.interval.ms", "6000");
        request.resources[0].resource_type = ConfigResourceType::Group.id();
        assert_eq!(call(&mut harness, Via::Broker, &user("operator"), &request).responses[0].error_code, 0);
    }
    let mut request = AlterClientQuotasRequest { entries: vec![Default::default()], validate_only: false };
    request.entries[0].entity.push(EntityData { entity_type: "user".into(), entity_name: None });
    request.entries[0].ops.push(OpData { key: "request_percentage".into(), value: 1.0, remove: false });
    let response = call(&mut harness, Via::Broker, &user("hostile"), &request);
    assert_eq!(response.entries[0].error_code, 0);

    // The time of one request throttles the next.
    let slow = request_of(&user("slow"), "PLAINTEXT", &request);
    let input = NodeInput::FromShard(NodeMessage::Request(slow));
    let now = harness.now;
    harness.node.handle_timed(input, now, || Duration::from_millis(105));
    harness.poll();
    assert_eq!(call(&mut harness, Via::Broker, &user("slow"), &request).throttle_time_ms, 500);
}
