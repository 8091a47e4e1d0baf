//! ListOffsets, DeleteRecords and OffsetForLeaderEpoch.

use std::time::Duration;

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, PAYMENTS};
use ottla_broker::testkit::requests::{TOPIC, batch, fetch, fetched, list_offsets, produce};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use crate::data_plane::setup;

/// Returns the error code, the offset and the timestamp of the only partition in a response.
fn found(response: &ListOffsetsResponse) -> (i16, i64, i64) {
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.offset, partition.timestamp)
}

/// Produces three records, one second apart. Returns the first timestamp.
fn three_records(host: &mut BrokerHost) -> i64 {
    let first = host.now.wall.0;
    for value in ["a", "b", "c"] {
        host.call(&produce(1, batch(host.now, &[value])));
        host.advance(Duration::from_secs(1));
    }
    first
}

#[test]
fn timestamp_search_runs_as_job() {
    let mut host = setup::broker();
    let first = three_records(&mut host);
    for (timestamp, expected) in [
        (0, (0, 0, first)),
        (first, (0, 0, first)),
        (first + 1, (0, 1, first + 1000)),
        (first + 2000, (0, 2, first + 2000)),
        (first + 2001, (0, -1, -1)),
        (-3, (0, 2, first + 2000)),
    ] {
        let id = host.send(9, &list_offsets(0, timestamp)).pending();
        assert_eq!(host.jobs.len(), 1, "{timestamp}");
        host.run_jobs();
        let response = host.take_response::<ListOffsetsRequest>(id, 9).unwrap();
        assert_eq!(found(&response), expected, "{timestamp}");
    }
}

#[test]
fn response_waits_for_last_timestamp_search() {
    let mut host = setup::broker();
    three_records(&mut host);
    let mut request = list_offsets(0, 0);
    let other = list_offsets(1, 0).topics.remove(0).partitions.remove(0);
    request.topics[0].partitions.push(other);
    let id = host.send(9, &request).pending();
    let mut jobs = std::mem::take(&mut host.jobs);
    let last = jobs.pop();
    host.jobs = jobs;
    host.run_jobs();
    assert_eq!(host.take_response::<ListOffsetsRequest>(id, 9), None);
    host.jobs.extend(last);
    host.run_jobs();
    let response = host.take_response::<ListOffsetsRequest>(id, 9).unwrap();
    let offsets: Vec<_> =
        response.topics[0].partitions.iter().map(|p| (p.partition_index, p.offset)).collect();
    assert_eq!(offsets, [(0, 0), (1, -1)]);
}

#[test]
fn failed_or_slow_timestamp_search_returns_error() {
    let mut host = setup::broker();
    three_records(&mut host);
    host.disk.evict();
    let id = host.send(9, &list_offsets(0, 0)).pending();
    host.disk.inject(Fault {
        operation: Some(Operation::Read),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    host.run_jobs();
    let response = host.take_response::<ListOffsetsRequest>(id, 9).unwrap();
    assert_eq!(found(&response).0, ErrorCode::KAFKA_STORAGE_ERROR.0);
    let id = host.send(9, &list_offsets(0, 0)).pending();
    host.advance(Duration::from_secs(30));
    let response = host.take_response::<ListOffsetsRequest>(id, 9).unwrap();
    assert_eq!(found(&response).0, ErrorCode::REQUEST_TIMED_OUT.0);
    host.run_jobs();
    assert_eq!(host.responses.len(), 0, "no second response");
}

#[test]
fn special_timestamps_require_their_minimum_versions() {
    let mut host = setup::broker();
    three_records(&mut host);
    for version in ListOffsetsRequest::VERSIONS {
        for (timestamp, from) in [(-1, 1), (-2, 1), (-4, 8), (-5, 9), (-6, 11), (-7, 99)] {
            let response = host.send(version, &list_offsets(0, timestamp)).response();
            let error = if version >= from { 0 } else { ErrorCode::UNSUPPORTED_VERSION.0 };
            assert_eq!(found(&response).0, error, "{timestamp} in version {version}");
            // An unsupported timestamp is rejected before the partition is looked up.
            let response = host.send(version, &list_offsets(9, timestamp)).response();
            let error = if version >= from { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 } else { error };
            assert_eq!(found(&response).0, error, "{timestamp} in version {version}");
        }
    }
    let response = host.call(&list_offsets(0, -1));
    assert_eq!(response.topics[0].partitions[0].leader_epoch, 0);
}

pub fn delete(topic: &str, partitions: &[(i32, i64)]) -> DeleteRecordsRequest {
    let partitions = partitions.iter().map(|(partition_index, offset)| DeleteRecordsPartition {
        partition_index: *partition_index,
        offset: *offset,
    });
    let topic = DeleteRecordsTopic { name: topic.to_owned(), partitions: partitions.collect() };
    DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000 }
}

/// Deletes records, and returns the low watermark and the error code of each partition.
fn deleted(host: &mut BrokerHost, topic: &str, partitions: &[(i32, i64)]) -> Vec<(i64, i16)> {
    let response = match host.send(2, &delete(topic, partitions)) {
        Outcome::Pending(id) => {
            host.run_jobs();
            host.take_response::<DeleteRecordsRequest>(id, 2).expect("a response after the sync")
        }
        outcome => outcome.response(),
    };
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.low_watermark, p.error_code)).collect()
}

#[test]
fn deleted_records_stay_deleted() {
    let mut host = setup::broker();
    three_records(&mut host);
    assert_eq!(deleted(&mut host, TOPIC, &[(0, 2)]), [(2, 0)]);
    assert_eq!(deleted(&mut host, TOPIC, &[(0, 1)]), [(2, 0)], "deleting again is no error");
    let out_of_range = ErrorCode::OFFSET_OUT_OF_RANGE.0;
    assert_eq!(deleted(&mut host, TOPIC, &[(0, 4)]), [(-1, out_of_range)]);
    assert_eq!(deleted(&mut host, TOPIC, &[(0, -2)]), [(-1, out_of_range)]);
    assert_eq!(fetched(&host.send(12, &fetch(1, 0, 1)).response()).error_code, out_of_range);
    let rest = host.send(12, &fetch(2, 0, 1)).response();
    assert_eq!((fetched(&rest).log_start_offset, fetched(&rest).error_code), (2, 0));
    assert_eq!(found(&host.call(&list_offsets(0, -2))).1, 2);
    host.restart();
    assert_eq!(found(&host.call(&list_offsets(0, -2))).1, 2, "after a restart too");
    assert_eq!(deleted(&mut host, TOPIC, &[(0, -1)]), [(3, 0)], "-1 is all of it");
    assert_eq!(
        deleted(&mut host, TOPIC, &[(0, 3), (1, 0), (0, 1)]),
        [(3, 0), (0, 0)],
        "the last offset counts"
    );
}

#[test]
fn last_offset_counts_if_deletion_lists_topic_twice() {
    let mut host = setup::broker();
    three_records(&mut host);
    let mut request = delete(TOPIC, &[(0, 1)]);
    request.topics.extend(delete(TOPIC, &[(1, 0), (0, 2)]).topics);

    let response = host.call_deferred(&request);
    let results_by_topic: Vec<Vec<_>> = response
        .topics
        .iter()
        .map(|topic| {
            let partitions = topic.partitions.iter();
            partitions
                .map(|result| (result.partition_index, result.low_watermark, result.error_code))
                .collect()
        })
        .collect();
    assert_eq!(results_by_topic, [[(0, 2, 0), (1, 0, 0)]]);
}

#[test]
fn acknowledged_deletion_survives_crash_in_every_offset_query() {
    for crash_mode in [CrashMode::ProcessKill, CrashMode::LoseUnsynced] {
        let mut host = setup::broker();
        let first = three_records(&mut host);
        assert_eq!(deleted(&mut host, TOPIC, &[(0, 2)]), [(2, 0)]);
        host.crash(crash_mode);
        assert_eq!(found(&host.call(&list_offsets(0, -2))), (0, 2, -1), "{crash_mode:?}");
        for timestamp in [0, -3] {
            assert_eq!(found(&host.call_deferred(&list_offsets(0, timestamp))), (0, 2, first + 2000));
        }
        let response = host.send(12, &fetch(1, 0, 1)).response();
        assert_eq!(fetched(&response).error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
        assert_eq!(deleted(&mut host, TOPIC, &[(0, -1)]), [(3, 0)]);
        host.crash(crash_mode);
        assert_eq!([-2, -1].map(|timestamp| found(&host.call(&list_offsets(0, timestamp))).1), [3, 3]);
        assert_eq!(found(&host.call_deferred(&list_offsets(0, -3))), (0, -1, -1));
        let partition = OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch: 0 };
        let topics = vec![OffsetForLeaderTopic { topic: TOPIC.to_owned(), partitions: vec![partition] }];
        let response = host.call(&OffsetForLeaderEpochRequest { replica_id: -1, topics });
        assert_eq!(response.topics[0].partitions[0].end_offset, 3);
    }
}

#[test]
fn deletion_on_only_replica_waits_for_sync_even_without_timeout() {
    let mut host = setup::broker();
    three_records(&mut host);
    let id = host.send(2, &DeleteRecordsRequest { timeout_ms: 0, ..delete(TOPIC, &[(0, 2)]) }).pending();
    host.handle_all(|| ottla_broker::shard::ShardInput::Tick);
    assert_eq!(host.take_response::<DeleteRecordsRequest>(id, 2), None);
    host.run_jobs();
    let response = host.take_response::<DeleteRecordsRequest>(id, 2).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

#[test]
fn records_of_protected_topic_are_deleted_only_after_lifting() {
    let mut host = setup::broker();
    three_records(&mut host);

    host.publish(&[metadata::topic_config(TOPIC, "ottla.delete.protection", Some("true"))]);
    assert_eq!(deleted(&mut host, TOPIC, &[(0, 2)]), [(-1, ErrorCode::POLICY_VIOLATION.0)]);
    assert_eq!(found(&host.call(&list_offsets(0, -2))).1, 0);

    host.publish(&[metadata::topic_config(TOPIC, "ottla.delete.protection", Some("false"))]);
    assert_eq!(deleted(&mut host, TOPIC, &[(0, 2)]), [(2, 0)]);
}

#[test]
fn invalid_deletions_are_rejected() {
    let topics = vec![ORDERS, PAYMENTS, OFFSETS];
    let mut host = setup::start(Options {
        topics,
        topic_configs: vec![("cleanup.policy", "compact")],
        ..Options::default()
    });
    assert_eq!(deleted(&mut host, ORDERS.name, &[(0, 0)]), [(-1, ErrorCode::POLICY_VIOLATION.0)]);
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    assert_eq!(deleted(&mut host, ORDERS.name, &[(7, 0)]), [(-1, unknown)]);
    assert_eq!(deleted(&mut host, "nowhere", &[(0, 0)]), [(-1, unknown)]);
    let internal = ErrorCode::INVALID_TOPIC_EXCEPTION.0;
    assert_eq!(deleted(&mut host, OFFSETS.name, &[(0, 0)]), [(-1, internal)]);
    host.publish(&[metadata::leader(PAYMENTS, 0, -1)]);
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
    assert_eq!(deleted(&mut host, PAYMENTS.name, &[(0, 0)]), [(-1, not_leader)]);
    assert_eq!(host.call(&delete(ORDERS.name, &[])).topics, []);
}

#[test]
fn epoch_ends_at_start_of_next_epoch() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a", "b"])));
    host.publish(&[metadata::leader(ORDERS, 0, -1)]);
    host.publish(&[metadata::leader(ORDERS, 0, 1)]);
    host.call(&produce(1, batch(host.now, &["c"])));
    let mut end_of_epoch = |partition, current_leader_epoch, leader_epoch| {
        let partition = OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch };
        let topic = OffsetForLeaderTopic { topic: TOPIC.to_owned(), partitions: vec![partition] };
        let response = host.call(&OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![topic] });
        let end = &response.topics[0].partitions[0];
        (end.error_code, end.leader_epoch, end.end_offset)
    };
    assert_eq!(end_of_epoch(0, -1, 0), (0, 0, 2));
    assert_eq!(end_of_epoch(0, -1, 1), (0, 0, 2), "nothing was written in epoch 1");
    assert_eq!(end_of_epoch(0, 2, 2), (0, 2, 3));
    assert_eq!(end_of_epoch(0, -1, 5), (0, -1, -1));
    assert_eq!(end_of_epoch(0, -1, -1), (0, -1, -1));
    assert_eq!(end_of_epoch(0, 0, 0), (ErrorCode::FENCED_LEADER_EPOCH.0, -1, -1));
    assert_eq!(end_of_epoch(0, 9, 0), (ErrorCode::UNKNOWN_LEADER_EPOCH.0, -1, -1));
    assert_eq!(end_of_epoch(9, -1, 0), (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, -1, -1));
}
