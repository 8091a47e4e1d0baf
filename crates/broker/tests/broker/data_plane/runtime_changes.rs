//! State that changes at run time: sequences, configs, timestamps, and automatically created topics.

use ottla_broker::testkit::metadata::{broker_config, topic_config};
use ottla_broker::testkit::requests::{TOPIC, batch, idempotent, list_offsets, produce, produced};
use ottla_broker::testkit::{BrokerHost, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_response::CreateTopicsResponse;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::produce_request::ProduceRequest;

use crate::data_plane::setup;

fn send(host: &mut BrokerHost, request: &ProduceRequest) -> (i16, i64) {
    match host.send(12, request) {
        Outcome::Response(response) => produced(&response),
        other => panic!("expected a response, got {other:?}"),
    }
}

#[test]
fn duplicate_batch_gets_original_offset_and_sequence_gap_is_rejected() {
    let mut host = setup::broker();
    let first = idempotent(host.now, 7, 0, 0, &["a", "b"]);
    let second = idempotent(host.now, 7, 0, 2, &["c"]);
    assert_eq!(send(&mut host, &produce(1, first.clone())), (0, 0));
    assert_eq!(send(&mut host, &produce(1, second)), (0, 2));
    assert_eq!(send(&mut host, &produce(1, first)), (0, 0), "a duplicate is no second append");
    let gap = idempotent(host.now, 7, 0, 5, &["d"]);
    assert_eq!(send(&mut host, &produce(1, gap)), (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.0, -1));
    let newer = idempotent(host.now, 7, 1, 0, &["e"]);
    assert_eq!(send(&mut host, &produce(1, newer)), (0, 3));
    let older = idempotent(host.now, 7, 0, 3, &["f"]);
    assert_eq!(send(&mut host, &produce(1, older)), (ErrorCode::INVALID_PRODUCER_EPOCH.0, -1));
}

#[test]
fn topic_and_cluster_configs_apply_at_once() {
    let mut host = setup::broker();
    let large = produce(1, batch(host.now, &[&"x".repeat(200)]));
    assert_eq!(send(&mut host, &large), (0, 0));
    host.publish(&[broker_config("message.max.bytes", Some("100"))]);
    assert_eq!(send(&mut host, &large).0, ErrorCode::MESSAGE_TOO_LARGE.0);
    host.publish(&[topic_config(TOPIC, "max.message.bytes", Some("1000"))]);
    assert_eq!(send(&mut host, &large), (0, 1), "the topic's own config wins");
    host.publish(&[topic_config(TOPIC, "max.message.bytes", None)]);
    assert_eq!(send(&mut host, &large).0, ErrorCode::MESSAGE_TOO_LARGE.0);
}

#[test]
fn timestamp_search_finds_first_record_at_or_after_it() {
    let mut host = setup::broker();
    let start = host.now.wall.0;
    for value in ["a", "b", "c"] {
        let now = host.now;
        send(&mut host, &produce(1, batch(now, &[value])));
        host.now.wall.0 += 1000;
    }
    let mut at = |timestamp| {
        let response = host.call_deferred::<ListOffsetsRequest>(&list_offsets(0, timestamp));
        let partition = &response.topics[0].partitions[0];
        (partition.error_code, partition.offset, partition.timestamp)
    };
    assert_eq!(at(start), (0, 0, start));
    assert_eq!(at(start + 1), (0, 1, start + 1000));
    assert_eq!(at(start + 2001), (0, -1, -1), "nothing is as new");
}

#[test]
fn missing_topic_has_one_creation_in_flight() {
    let mut host = setup::broker();
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some("new".to_owned()), ..Default::default() }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let request_metadata = |host: &mut BrokerHost| {
        let response = host.call::<MetadataRequest>(&request);
        assert_eq!(response.topics[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
        host.take_node_requests()
    };
    let creations = request_metadata(&mut host);
    assert_eq!(creations.len(), 1);
    assert_eq!(request_metadata(&mut host).len(), 0, "the creation is in flight");
    host.respond(&creations[0], &CreateTopicsResponse::default());
    assert_eq!(request_metadata(&mut host).len(), 1, "the creation failed and is retried");
}
