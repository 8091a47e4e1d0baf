//! Describing configs, and applying config changes at once.

use std::path::Path;
use std::time::Duration;

use ottla_broker::testkit::metadata::{broker_config, topic_config};
use ottla_broker::testkit::requests::{
    TOPIC, batch, fetch, fetched, fetched_bytes, list_offsets, produce, produced,
};
use ottla_broker::testkit::{BrokerHost, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResponse;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression};
use ottla_storage::io::Disk;

use crate::data_plane::setup;

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

fn describe(kind: i8, name: &str, keys: &[&str]) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.to_owned(),
        configuration_keys: Some(keys.iter().map(|key| (*key).to_owned()).collect()),
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// Returns the value and the source of the only config in a response.
fn described(response: &DescribeConfigsResponse) -> (Option<&str>, i8) {
    assert_eq!(response.results[0].error_code, 0);
    let config = &response.results[0].configs[0];
    (config.value.as_deref(), config.config_source)
}

#[test]
fn changed_config_is_described_with_its_source() {
    let mut host = setup::broker();
    let request = describe(TOPIC_RESOURCE, TOPIC, &["retention.ms"]);
    assert_eq!(described(&host.call(&request)), (Some("604800000"), 5), "the default");
    host.publish(&[broker_config("log.retention.ms", Some("2000"))]);
    assert_eq!(described(&host.call(&request)), (Some("2000"), 3), "of the cluster");
    host.publish(&[topic_config(TOPIC, "retention.ms", Some("1000"))]);
    assert_eq!(described(&host.call(&request)), (Some("1000"), 1), "of the topic");
    host.publish(&[topic_config(TOPIC, "retention.ms", None), broker_config("log.retention.ms", None)]);
    assert_eq!(described(&host.call(&request)), (Some("604800000"), 5));
}

#[test]
fn unknown_resources_are_rejected_and_duplicates_described_once() {
    let mut host = setup::broker();
    for (kind, name, error) in [
        (TOPIC_RESOURCE, "nowhere", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (TOPIC_RESOURCE, "no such name!", ErrorCode::INVALID_TOPIC_EXCEPTION),
        (BROKER_RESOURCE, "7", ErrorCode::INVALID_REQUEST),
        (8, "7", ErrorCode::INVALID_REQUEST),
        (99, "x", ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(host.call(&describe(kind, name, &[])).results[0].error_code, error.0, "{kind} {name}");
    }
    let mut twice = describe(TOPIC_RESOURCE, TOPIC, &["retention.ms"]);
    twice.resources.push(twice.resources[0].clone());
    assert_eq!(host.call(&twice).results.len(), 1);
    let topics = host.call(&ListConfigResourcesRequest { resource_types: vec![TOPIC_RESOURCE] });
    assert_eq!(topics.config_resources.len(), 1);
}

#[test]
fn batch_size_limit_follows_topic_and_broker_configs() {
    let mut host = setup::broker();
    let large = "x".repeat(500);
    let send = |host: &mut BrokerHost| produced(&host.call(&produce(1, batch(host.now, &[&large])))).0;
    let rejected = ErrorCode::MESSAGE_TOO_LARGE.0;
    assert_eq!(send(&mut host), 0);
    host.publish(&[topic_config(TOPIC, "max.message.bytes", Some("100"))]);
    assert_eq!(send(&mut host), rejected);
    host.publish(&[
        topic_config(TOPIC, "max.message.bytes", None),
        broker_config("message.max.bytes", Some("200")),
    ]);
    assert_eq!(send(&mut host), rejected);
    host.publish(&[broker_config("message.max.bytes", None)]);
    assert_eq!(send(&mut host), 0);
}

#[test]
fn keys_are_required_once_topic_is_compacted() {
    let mut host = setup::broker();
    host.publish(&[topic_config(TOPIC, "cleanup.policy", Some("compact"))]);
    let response = host.call(&produce(1, batch(host.now, &["no key", "none either"])));
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, ErrorCode::INVALID_RECORD.0);
    let indexes: Vec<_> = partition.record_errors.iter().map(|record| record.batch_index).collect();
    assert_eq!(indexes, [0, 1]);
}

#[test]
fn record_above_decompressed_limit_is_rejected_with_that_reason() {
    let mut host = setup::broker();
    host.publish(&[topic_config(TOPIC, "max.decompressed.message.bytes", Some("10"))]);
    let mut builder =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() });
    builder.append(host.now.wall, Some(b"key"), Some(&[0; 20]), &[]).unwrap();

    let response = host.call(&produce(1, builder.build().into()));

    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, ErrorCode::INVALID_RECORD.0);
    let message = partition.error_message.as_deref().unwrap();
    assert!(message.contains("max.decompressed.message.bytes"), "{message}");
}

#[test]
fn ack_durability_change_applies_at_once() {
    let mut host = setup::broker();
    let waits = |host: &mut BrokerHost| {
        matches!(host.send(9, &produce(-1, batch(host.now, &["a"]))), Outcome::Pending(_))
    };
    assert!(waits(&mut host));
    host.publish(&[topic_config(TOPIC, "ack.durability", Some("replicated"))]);
    assert!(!waits(&mut host), "replication provides durability");
    host.publish(&[topic_config(TOPIC, "ack.durability", None)]);
    assert!(waits(&mut host));
    host.run_jobs();
    assert_eq!(host.responses.len(), 2);
}

#[test]
fn timestamp_config_changes_apply_at_once() {
    let mut host = setup::broker();
    host.publish(&[topic_config(TOPIC, "message.timestamp.type", Some("LogAppendTime"))]);
    let records = batch(host.now, &["a"]);
    host.advance(Duration::from_secs(10));
    let response = host.call(&produce(1, records));
    assert_eq!(response.responses[0].partition_responses[0].log_append_time_ms, host.now.wall.0);
    host.publish(&[
        topic_config(TOPIC, "message.timestamp.type", None),
        topic_config(TOPIC, "message.timestamp.before.max.ms", Some("1000")),
    ]);
    let records = batch(host.now, &["a"]);
    assert_eq!(produced(&host.call(&produce(1, records.clone()))).0, 0);
    host.advance(Duration::from_secs(2));
    assert_eq!(produced(&host.call(&produce(1, records))).0, ErrorCode::INVALID_TIMESTAMP.0);
}

#[test]
fn retention_change_applies_at_next_check() {
    let mut host = setup::with_configs(&[("segment.bytes", "1048576")]);
    let text = "x".repeat(400_000);
    for _ in 0..6 {
        host.call(&produce(1, batch(host.now, &[&text])));
    }
    host.publish(&[topic_config(TOPIC, "retention.bytes", Some("500000"))]);
    host.advance(Duration::from_secs(300));
    let response = host.call(&list_offsets(0, -2));
    assert_eq!(response.topics[0].partitions[0].offset, 4, "two segments of two records each are gone");
    assert_eq!(
        fetched(&host.send(12, &fetch(3, 0, 1)).response()).error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE.0
    );
    assert!(fetched_bytes(&host.send(12, &fetch(4, 0, 1)).response()) > 0);
    let logs = |host: &BrokerHost| {
        let files = host.disk.list(Path::new("/data/orders-0")).unwrap().into_iter();
        files.map(|file| file.name).filter(|name| name.contains(".log")).collect::<Vec<_>>()
    };
    let first = "00000000000000000000.log";
    let second = "00000000000000000002.log";
    let last = "00000000000000000004.log";
    assert_eq!(logs(&host), [format!("{first}.deleted"), format!("{second}.deleted"), last.to_owned()]);
    host.run_jobs();
    host.advance(Duration::from_secs(60));
    host.run_jobs();
    assert_eq!(logs(&host), [last], "their files go a minute later");
}

#[test]
fn metadata_request_auto_creates_topics_only_if_allowed() {
    let name = |name: &str| MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
    let request = |names: &[&str], allow_auto_topic_creation| MetadataRequest {
        topics: Some(names.iter().map(|topic| name(topic)).collect()),
        allow_auto_topic_creation,
        ..Default::default()
    };
    let mut host = setup::broker();
    host.send(9, &request(&["new"], false)).response();
    assert_eq!(host.take_node_requests().len(), 0);
    let response = host.send(9, &request(&["new", "new", "bad name!", "newer"], true)).response();
    let errors: Vec<_> =
        response.topics.iter().map(|topic| (topic.name.as_deref().unwrap(), topic.error_code)).collect();
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    let invalid = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
    assert_eq!(errors, [("bad name!", invalid), ("new", unknown), ("newer", unknown)]);
    assert_eq!(host.take_node_requests().len(), 2);
    let many: Vec<String> = (0..1000).map(|index| format!("topic-{index}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    host.send(9, &request(&many, true)).response();
    assert!(host.take_node_requests().len() <= 100, "the control plane is not swamped");
    host.publish(&[broker_config("auto.create.topics.enable", Some("false"))]);
    host.send(9, &request(&["newest"], true)).response();
    assert_eq!(host.take_node_requests().len(), 0);
}
