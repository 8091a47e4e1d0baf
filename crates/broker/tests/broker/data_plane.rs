//! Tests of the data plane as a client sees it: frames in, frames out, on a simulated disk.

mod background_flushes;
mod clocks;
mod compaction;
mod configs;
mod consumer_groups;
mod coordinator_limits;
mod cost;
mod disks;
mod expired_session;
mod fairness;
mod fan_out;
mod fetch;
pub(crate) mod groups;
mod journal;
mod large_requests;
mod lenient_input;
mod listeners;
mod log_jobs;
mod metrics;
mod moves;
mod offsets;
mod ordering;
mod placement;
mod produce;
mod quotas;
mod recreation;
mod runtime_changes;
mod sasl;
mod sessions;
pub(crate) mod setup;
mod share_groups;
mod streams_groups;
mod telemetry;
mod tiered;
mod transactions;
mod usage;

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::testkit::Outcome;
use ottla_broker::testkit::metadata::{broker_config, feature};
use ottla_broker::testkit::requests::{TOPIC, batch, fetch, fetched, produce, produced};
use ottla_broker::testkit::wire::newest;
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::image::ZOOKEEPER_ROLLBACK_ENABLE;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::api_versions_response::ApiVersionsResponse;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::wire::Reader;
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

#[test]
fn produced_records_are_fetched_in_every_version() {
    for version in ProduceRequest::VERSIONS {
        let mut host = setup::broker();
        let records = batch(host.now, &["a", "b"]);
        assert_eq!(produced(&host.send(version, &produce(1, records.clone())).response()), (0, 0));
        assert_eq!(produced(&host.send(version, &produce(1, records.clone())).response()), (0, 2));
        for version in FetchRequest::VERSIONS {
            let response = host.send(version, &fetch(2, 0, 1)).response();
            let partition = fetched(&response);
            let bytes = partition.records.as_deref().unwrap();
            assert_eq!((partition.error_code, partition.high_watermark), (0, 4), "version {version}");
            assert_eq!(bytes.len(), records.len());
            assert_eq!(bytes[..8], 2i64.to_be_bytes(), "the broker assigns the base offset");
            assert_eq!(bytes[17..], records[17..], "the rest is unchanged");
        }
    }
}

#[test]
fn unknown_api_versions_version_gets_version_0_response_with_supported_range() {
    let mut host = setup::broker();
    for version in [6i16, 9999, i16::MAX, -1] {
        let mut frame = [18i16.to_be_bytes(), version.to_be_bytes()].concat();
        frame.extend(42i32.to_be_bytes());
        frame.extend([0xff, 0xff, 0, 0]);
        let bytes = host.send_frame(&frame).response();
        let mut reader = Reader::new(&bytes[8..]);
        let response = ApiVersionsResponse::decode(&mut reader, 0).unwrap();
        assert_eq!(response.error_code, 35);
        let keys: Vec<_> = response.api_keys.iter().map(|api| (api.api_key, api.min_version)).collect();
        assert_eq!(keys, [(18, 0)]);
    }
}

#[test]
fn api_versions_reports_changed_feature_level_at_once() {
    let mut host = setup::broker();
    let request = ApiVersionsRequest {
        client_software_name: "test".to_owned(),
        client_software_version: "1".to_owned(),
        node_id: -1,
        ..ApiVersionsRequest::default()
    };
    for level in [1, 0, 1] {
        host.publish(&[feature("share.version", level)]);
        let finalized = host.call(&request).finalized_features;
        let found = finalized.iter().find(|feature| feature.name == "share.version");
        assert_eq!(found.map_or(0, |feature| feature.max_version_level), level);
    }
}

#[test]
fn produce_with_topic_ids_is_not_advertised_until_takeover_from_zookeeper_is_final() {
    let mut host = setup::broker();
    host.publish(&[feature("metadata.version", MetadataVersion::IBP_3_9_IV0.level())]);
    for (value, expected) in [(Some("true"), 12), (None, 13)] {
        host.publish(&[broker_config(ZOOKEEPER_ROLLBACK_ENABLE, value)]);
        let apis = host.send(2, &ApiVersionsRequest::default()).response().api_keys;
        let produce = apis.iter().find(|api| api.api_key == ApiKey::Produce as i16);
        assert_eq!(produce.map(|api| api.max_version), Some(expected));
    }
}

#[test]
fn malformed_request_closes_connection() {
    let mut host = setup::broker();
    for frame in
        [&b""[..], b"\0", b"\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff", b"\x7f\xff\0\0\0\0\0\0\xff\xff"]
    {
        assert_eq!(host.send_frame(frame), Outcome::Closed, "{frame:?}");
    }
    assert!(host.send(3, &ProduceRequest { acks: 1, ..ProduceRequest::default() }).is_response());
}

#[test]
fn empty_fetch_has_empty_records_instead_of_null() {
    let mut host = setup::broker();
    for version in FetchRequest::VERSIONS {
        let response = host.send(version, &fetch(0, 0, 1)).response();
        assert_eq!(fetched(&response).records, Some(Bytes::new()), "version {version}");
    }
}

#[test]
fn batch_over_max_message_bytes_is_rejected() {
    let mut host = setup::with_configs(&[("max.message.bytes", "100")]);
    let large = "x".repeat(200);
    let response = host.send(newest(ApiKey::Produce), &produce(1, batch(host.now, &[&large]))).response();
    assert_eq!(produced(&response), (ErrorCode::MESSAGE_TOO_LARGE.0, -1));
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 0);
}

#[test]
fn invalid_batches_are_rejected_with_specific_errors() {
    let mut host = setup::broker();
    let good = batch(host.now, &["a"]);
    let change = |at: usize, byte: u8| {
        let mut bad = good.to_vec();
        bad[at] = byte;
        Bytes::from(bad)
    };
    let two = Bytes::from([&good[..], &good[..]].concat());
    for (what, records, error) in [
        ("wrong crc", change(17, !good[17]), ErrorCode::CORRUPT_MESSAGE),
        ("changed payload", change(good.len() - 1, !good[good.len() - 1]), ErrorCode::CORRUPT_MESSAGE),
        ("magic 1", change(16, 1), ErrorCode::INVALID_RECORD),
        ("base offset 5", change(7, 5), ErrorCode::INVALID_RECORD),
        ("two batches", two, ErrorCode::INVALID_RECORD),
        ("nothing", Bytes::new(), ErrorCode::INVALID_RECORD),
    ] {
        let response = host.send(newest(ApiKey::Produce), &produce(1, records)).response();
        assert_eq!(produced(&response), (error.0, -1), "{what}");
    }
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 0, "nothing was appended");
}

#[test]
fn acks_0_has_no_response_and_error_closes_connection() {
    let mut host = setup::broker();
    assert_eq!(host.send(9, &produce(0, batch(host.now, &["a"]))), Outcome::NoResponse);
    assert_eq!(host.send(9, &produce(0, Bytes::new())), Outcome::Closed);
}

#[test]
fn acks_all_waits_for_shared_sync_that_starts_after_write() {
    let mut host = setup::broker();
    let version = newest(ApiKey::Produce);
    let Outcome::Pending(first) = host.send(version, &produce(-1, batch(host.now, &["a"]))) else { panic!() };
    assert_eq!(host.jobs.len(), 1, "the first write starts a sync");
    let Outcome::Pending(second) = host.send(version, &produce(-1, batch(host.now, &["b"]))) else {
        panic!()
    };
    let Outcome::Pending(third) = host.send(version, &produce(-1, batch(host.now, &["c"]))) else { panic!() };
    assert_eq!(host.jobs.len(), 1, "one sync at a time");
    host.run_jobs_once();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(first, version).unwrap()), (0, 0));
    assert_eq!(host.take_response::<ProduceRequest>(second, version), None, "written after the sync began");
    assert_eq!(host.jobs.len(), 1, "the next sync covers both");
    host.run_jobs_once();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(second, version).unwrap()), (0, 1));
    assert_eq!(produced(&host.take_response::<ProduceRequest>(third, version).unwrap()), (0, 2));
}

#[test]
fn acks_all_does_not_wait_for_sync_with_replicated_durability() {
    let mut host = setup::with_configs(&[("ack.durability", "replicated")]);
    assert!(host.send(9, &produce(-1, batch(host.now, &["a"]))).is_response());
}

#[test]
fn failed_sync_acknowledges_nothing_and_takes_directory_offline() {
    let mut host = setup::broker();
    let version = newest(ApiKey::Produce);
    let Outcome::Pending(waiting) = host.send(version, &produce(-1, batch(host.now, &["a"]))) else {
        panic!()
    };
    host.disk.inject(Fault {
        operation: Some(Operation::Sync),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    host.run_jobs_once();
    let response = host.take_response::<ProduceRequest>(waiting, version).unwrap();
    assert_eq!(produced(&response), (ErrorCode::KAFKA_STORAGE_ERROR.0, -1));
    let response = host.send(version, &produce(1, batch(host.now, &["b"]))).response();
    assert_eq!(produced(&response).0, ErrorCode::KAFKA_STORAGE_ERROR.0, "not tried again");
}

#[test]
fn delayed_fetch_completes_when_records_arrive() {
    let mut host = setup::broker();
    let Outcome::Pending(waiting) = host.send(12, &fetch(0, 500, 1)) else { panic!() };
    assert_eq!(host.take_response::<FetchRequest>(waiting, 12), None);
    host.send(9, &produce(1, batch(host.now, &["a"])));
    let response = host.take_response::<FetchRequest>(waiting, 12).unwrap();
    assert!(!fetched(&response).records.as_ref().unwrap().is_empty());
}

#[test]
fn expired_fetch_returns_available_records() {
    let mut host = setup::broker();
    host.send(9, &produce(1, batch(host.now, &["a"])));
    let Outcome::Pending(waiting) = host.send(12, &fetch(0, 500, 1_000_000)) else { panic!() };
    host.advance(Duration::from_millis(499));
    assert_eq!(host.take_response::<FetchRequest>(waiting, 12), None);
    host.advance(Duration::from_millis(1));
    let response = host.take_response::<FetchRequest>(waiting, 12).unwrap();
    assert!(!fetched(&response).records.as_ref().unwrap().is_empty());
}

#[test]
fn offsets_outside_log_are_out_of_range() {
    let mut host = setup::broker();
    host.send(9, &produce(1, batch(host.now, &["a"])));
    for (offset, error) in [(-1, 1), (0, 0), (1, 0), (2, 1)] {
        let response = host.send(12, &fetch(offset, 0, 1)).response();
        assert_eq!(fetched(&response).error_code, error, "offset {offset}");
    }
}

#[test]
fn fetch_with_future_leader_epoch_is_rejected() {
    let mut host = setup::broker();
    for (epoch, error) in [(-1, ErrorCode::NONE), (0, ErrorCode::NONE), (1, ErrorCode::UNKNOWN_LEADER_EPOCH)]
    {
        let mut request = fetch(0, 0, 1);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        assert_eq!(fetched(&host.send(12, &request).response()).error_code, error.0, "epoch {epoch}");
    }
}

#[test]
fn list_offsets_returns_earliest_and_latest_and_rejects_duplicate_partition() {
    let mut host = setup::broker();
    host.send(9, &produce(1, batch(host.now, &["a", "b"])));
    let partition =
        |index, timestamp| ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() };
    let request = |partitions| ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions }],
        ..Default::default()
    };
    let mut list = |partitions| {
        let response = host.send(9, &request(partitions)).response();
        response.topics[0].partitions.iter().map(|p| (p.error_code, p.offset)).collect::<Vec<_>>()
    };
    assert_eq!(list(vec![partition(0, -1), partition(1, -1)]), [(0, 2), (0, 0)]);
    assert_eq!(list(vec![partition(0, -2), partition(7, -2)]), [(0, 0), (3, -1)]);
    assert_eq!(
        list(vec![partition(0, -1), partition(0, -2)]),
        [(42, -1)],
        "a duplicate partition gets one error"
    );
    assert_eq!(list(vec![partition(0, -7)]), [(35, -1)]);
}

#[test]
fn metadata_lists_topic_in_every_version() {
    let mut host = setup::broker();
    for version in MetadataRequest::VERSIONS {
        let request =
            MetadataRequest { topics: if version > 0 { None } else { Some(vec![]) }, ..Default::default() };
        let response = host.send(version, &request).response();
        assert_eq!(response.brokers.len(), 1, "version {version}");
        let topic = &response.topics[0];
        assert_eq!((topic.name.as_deref(), topic.partitions.len()), (Some(TOPIC), 2));
        assert_eq!(topic.partitions[1].leader_id, 1);
    }
}
