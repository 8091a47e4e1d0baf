//! The counters of topics and requests, which must not depend on the number of shards.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker::metrics::{RequestKind, TopicCounters};
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, PAYMENTS, Topic};
use ottla_broker::testkit::requests::{batch, fetch, fetch_from, list_offsets, produce, produce_to};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest};

use crate::data_plane::setup;

/// A topic with more partitions than the broker has shards.
const WIDE: Topic = Topic { partitions: 7, ..ORDERS };

fn produce_all(acks: i16, records: &Bytes) -> ProduceRequest {
    let mut request = produce_to(WIDE, 0, acks, records.clone());
    let data = (0..7).map(|index| PartitionProduceData { index, records: Some(records.clone()) });
    request.topic_data[0].partition_data = data.collect();
    request
}

fn errors(host: &BrokerHost, api: ApiKey) -> Vec<(ErrorCode, u64)> {
    let errors = host.metrics().0.requests.errors.into_iter();
    errors.filter(|((of, _), _)| *of == api).map(|((_, error), count)| (error, count)).collect()
}

#[test]
fn produce_costs_two_messages_per_other_shard_and_one_copy_of_its_small_batches() {
    let mut host = BrokerHost::start(Options { topics: vec![WIDE], shard_count: 7, ..Options::default() });
    host.connect();
    let records = batch(host.now, &["a"]);
    let before = host.metrics().0.shard_messages;
    host.send(9, &produce_all(1, &records)).response();
    let total = host.metrics().0;
    assert_eq!((total.shard_messages - before, total.shard_copied_bytes), (12, 6 * records.len() as u64));
    host.send(9, &produce_all(1, &batch(host.now, &[&"a".repeat(16_000)]))).response();
    assert_eq!(host.metrics().0.shard_copied_bytes, total.shard_copied_bytes);
}

#[test]
fn topic_counters_equal_what_was_sent_and_received() {
    let mut host = setup::start(Options { topics: vec![WIDE, PAYMENTS], ..Options::default() });
    let records = batch(host.now, &["a", "b", "c"]);
    let size = records.len() as u64;
    for (version, acks) in [(9, 1), (13, 0), (13, -1)] {
        host.send(version, &produce_all(acks, &records));
        host.run_until_idle();
    }
    host.send(9, &produce_to(PAYMENTS, 0, 1, records)).response();
    let all = [0, 1, 2, 3, 4, 5, 6].map(|index| (index, 0));
    for version in [11, 16] {
        host.send(version, &fetch_from(WIDE, &all, 0, 1)).response();
    }
    let wide = TopicCounters {
        bytes_in: 21 * size,
        messages_in: 63,
        produce_requests: 21,
        bytes_out: 42 * size,
        fetch_requests: 14,
        ..TopicCounters::default()
    };
    let payments =
        TopicCounters { bytes_in: size, messages_in: 3, produce_requests: 1, ..Default::default() };
    let (total, topics) = host.metrics();
    assert_eq!(topics, BTreeMap::from([(WIDE.id, wide), (PAYMENTS.id, payments)]));
    assert_eq!(
        total.traffic,
        TopicCounters { bytes_in: 22 * size, messages_in: 66, produce_requests: 22, ..wide }
    );
    let versions = |api| total.requests.kinds[&RequestKind::of(api)].versions.clone();
    assert_eq!(versions(ApiKey::Produce), BTreeMap::from([(9, 2), (13, 2)]));
    assert_eq!(versions(ApiKey::Fetch), BTreeMap::from([(11, 1), (16, 1)]));
    assert_eq!(errors(&host, ApiKey::Produce), [(ErrorCode::NONE, 15)], "acks=0 has no response");
    assert_eq!(errors(&host, ApiKey::Fetch), [(ErrorCode::NONE, 16)]);
    assert_eq!(total.flush_time.count(), u64::from(setup::shard_count()), "one commit per shard");
}

#[test]
fn delayed_fetch_counts_once_and_its_wait_is_remote_time() {
    let mut host = setup::broker();
    host.request_time = Duration::from_millis(2);
    let records = batch(host.now, &["a"]);
    let waiting = host.send(16, &fetch_from(ORDERS, &[(0, 0), (1, 0)], 500, 1 << 20)).pending();
    for partition in [0, 1, 0] {
        host.send(9, &produce_to(ORDERS, partition, 1, records.clone())).response();
    }
    assert_eq!((host.metrics().0.purgatory.fetch, host.metrics().0.traffic.bytes_out), (1, 0));
    host.advance(Duration::from_millis(500));
    host.take_response::<FetchRequest>(waiting, 16).unwrap();
    let total = host.metrics().0;
    let counts = (total.purgatory.fetch, total.traffic.fetch_requests, total.traffic.bytes_out);
    assert_eq!(counts, (0, 2, 3 * records.len() as u64));
    let times = &total.requests.kinds[&RequestKind::of(ApiKey::Fetch)];
    let sums = [&times.total_time, &times.local_time, &times.remote_time].map(|it| it.sum_seconds());
    assert_eq!(sums, [0.5, 0.002, 0.498]);
}

#[test]
fn rejected_batches_count_as_in_kafka() {
    let mut host = setup::with_configs(&[("max.message.bytes", "100"), ("cleanup.policy", "compact")]);
    let keyless = batch(host.now, &["a"]);
    let large = batch(host.now, &[&"x".repeat(200)]);
    let mut corrupt = keyless.to_vec();
    corrupt[17] ^= 1;
    let bytes_rejected = large.len() as u64;
    for records in [keyless, large, corrupt.into()] {
        host.send(9, &produce(1, records)).response();
    }
    host.send(12, &fetch(5, 0, 1)).response();
    let (total, topics) = host.metrics();
    let expected = TopicCounters {
        produce_requests: 3,
        failed_produce_requests: 1,
        bytes_rejected,
        fetch_requests: 1,
        ..TopicCounters::default()
    };
    assert_eq!((topics[&ORDERS.id], total.invalid_crc_batches), (expected, 1));
    let codes = [ErrorCode::CORRUPT_MESSAGE, ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::INVALID_RECORD];
    assert_eq!(errors(&host, ApiKey::Produce), codes.map(|code| (code, 1)));
    assert_eq!(errors(&host, ApiKey::Fetch), [(ErrorCode::NONE, 1), (ErrorCode::OFFSET_OUT_OF_RANGE, 1)]);
}

#[test]
fn unknown_topics_and_versions_create_no_counters() {
    let mut host = setup::broker();
    for version in [9, 13] {
        host.send(version, &produce_to(PAYMENTS, 0, 1, batch(host.now, &["a"]))).response();
        host.send(version, &fetch_from(PAYMENTS, &[(0, 0)], 0, 1)).response();
    }
    for version in [100, 101] {
        // The header of an ApiVersions request, with a null client id and no tagged fields.
        host.send_frame(&[0, 18, 0, version, 0, 0, 0, 1, 0xff, 0xff, 0]).response();
    }
    let (total, topics) = host.metrics();
    assert_eq!((total.traffic, topics), (TopicCounters::default(), BTreeMap::new()));
    assert_eq!(
        total.requests.kinds[&RequestKind::of(ApiKey::ApiVersions)].versions,
        BTreeMap::from([(0, 2)])
    );
    assert_eq!(errors(&host, ApiKey::ApiVersions), [(ErrorCode::UNSUPPORTED_VERSION, 2)]);
}

#[test]
fn deleted_topic_loses_its_counters_and_the_total_keeps_them() {
    let mut host = setup::broker();
    host.send(9, &produce(1, batch(host.now, &["a", "b"]))).response();
    host.send(16, &fetch_from(ORDERS, &[(0, 2), (1, 0)], 500, 1)).pending();
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    host.advance(Duration::from_secs(1));
    host.send(13, &produce_to(ORDERS_AGAIN, 0, 1, batch(host.now, &["c"]))).response();
    let (total, topics) = host.metrics();
    let messages: Vec<_> = topics.iter().map(|(id, counters)| (*id, counters.messages_in)).collect();
    assert_eq!((total.traffic.messages_in, messages), (3, vec![(ORDERS_AGAIN.id, 1)]));
}

#[test]
fn error_codes_of_other_apis_are_counted_once() {
    let mut host = setup::broker();
    for partition in [0, 1, 9] {
        host.send(9, &list_offsets(partition, -1)).response();
    }
    host.send(12, &MetadataRequest { topics: None, ..Default::default() }).response();
    let expected = [(ErrorCode::NONE, 2), (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 1)];
    assert_eq!(errors(&host, ApiKey::ListOffsets), expected);
    assert_eq!(errors(&host, ApiKey::Metadata), [(ErrorCode::NONE, 3)], "one topic with two partitions");
}
