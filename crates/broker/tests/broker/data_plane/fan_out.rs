//! Requests for partitions on several shards, which must get the response of a single broker.

use std::time::Duration;

use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{ORDERS, PAYMENTS, Topic};
use ottla_broker::testkit::requests::{batch, fetch_from, list_offsets, produce_to, produced};
use ottla_broker::testkit::wire::encode;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::fetch_request::{FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

use crate::data_plane::setup;

/// A topic with more partitions than the broker has shards.
const WIDE: Topic = Topic { partitions: 7, ..ORDERS };
const ALL: [i32; 7] = [0, 1, 2, 3, 4, 5, 6];

fn wide() -> BrokerHost {
    setup::start(Options { topics: vec![WIDE, PAYMENTS], ..Options::default() })
}

/// Returns a Produce with one batch for each of `partitions`.
fn produce_all(host: &BrokerHost, acks: i16, partitions: &[i32]) -> ProduceRequest {
    let records = batch(host.now, &["a", "b"]);
    let mut request = produce_to(WIDE, 0, acks, records.clone());
    let data =
        partitions.iter().map(|index| PartitionProduceData { index: *index, records: Some(records.clone()) });
    request.topic_data[0].partition_data = data.collect();
    request
}

fn indexes_and_sizes(response: &FetchResponse) -> Vec<(i32, usize)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.partition_index, p.records.as_ref().map_or(0, |r| r.len()))).collect()
}

#[test]
fn produce_response_keeps_request_order() {
    let mut host = wide();
    let order = [5, 0, 9, 3, 1, 6];
    let response = host.call(&produce_all(&host, 1, &order));
    let partitions = &response.responses[0].partition_responses;
    let seen: Vec<_> = partitions.iter().map(|p| (p.index, p.error_code, p.base_offset)).collect();
    let missing = (9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, -1);
    assert_eq!(seen, [(5, 0, 0), (0, 0, 0), missing, (3, 0, 0), (1, 0, 0), (6, 0, 0)]);
}

#[test]
fn acks_all_waits_for_last_partition() {
    let mut host = wide();
    let request = produce_all(&host, -1, &ALL);
    let id = host.send(12, &request).pending();
    let last = host.jobs.pop();
    host.run_jobs();
    assert_eq!(host.take_response::<ProduceRequest>(id, 12), None);
    host.jobs.extend(last);
    host.run_jobs();
    let response = host.take_response::<ProduceRequest>(id, 12).unwrap();
    assert!(
        response.responses[0].partition_responses.iter().all(|p| (p.error_code, p.base_offset) == (0, 0))
    );
}

#[test]
fn only_partitions_not_synced_in_time_time_out() {
    let mut host = wide();
    let mut request = produce_all(&host, -1, &ALL);
    // Too large for the journal, so this partition has a sync of its own.
    request.topic_data[0].partition_data[6].records = Some(batch(host.now, &[&"a".repeat(900 << 10)]));
    let id = host.send(12, &request).pending();
    let is_flush = |(_, job): &mut (_, Job)| matches!(job, Job::Flush { .. });
    let never: Vec<_> = host.jobs.extract_if(.., is_flush).collect();
    host.run_jobs();
    host.advance(Duration::from_secs(5));
    // The connection's shard allows other shards more time than it allows itself.
    host.advance(Duration::from_secs(5));
    let response = host.take_response::<ProduceRequest>(id, 12).unwrap();
    let errors: Vec<_> = response.responses[0].partition_responses.iter().map(|p| p.error_code).collect();
    let timed_out = errors.iter().filter(|error| **error == ErrorCode::REQUEST_TIMED_OUT.0).count();
    assert_eq!((timed_out, errors.iter().filter(|error| **error == 0).count()), (1, 6), "{errors:?}");
    host.jobs.extend(never);
    host.run_jobs();
    assert_eq!(host.responses.len(), 0, "no second response");
}

#[test]
fn acks_0_error_on_any_shard_closes_connection() {
    for index in ALL {
        let mut host = wide();
        host.call(&produce_to(WIDE, index, 1, batch(host.now, &["a"])));
        let mut bad = batch(host.now, &["b"]).to_vec();
        bad[17] = !bad[17];
        assert_eq!(
            host.send(9, &produce_to(WIDE, index, 0, bad.into())),
            Outcome::Closed,
            "partition {index}"
        );
    }
}

#[test]
fn writes_of_one_connection_keep_their_order() {
    let mut host = wide();
    for _ in 0..5 {
        for index in ALL {
            let frame = encode("c", 9, &produce_to(WIDE, index, 1, batch(host.now, &["a"])));
            host.send_in_round(&frame);
        }
    }
    host.drain();
    let targets = ALL.map(|index| (index, 0));
    let response = host.send(12, &fetch_from(WIDE, &targets, 0, 1)).response();
    let high_watermarks: Vec<_> = response.responses[0].partitions.iter().map(|p| p.high_watermark).collect();
    assert_eq!(high_watermarks, [5; 7]);
}

#[test]
fn fetch_response_keeps_request_order() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &[0, 1, 2, 4, 6]));
    let size = batch(host.now, &["a", "b"]).len();
    let targets = [(6, 0), (5, 0), (4, 2), (9, 0), (0, 0), (1, 7)];
    let response = host.send(12, &fetch_from(WIDE, &targets, 500, 1)).response();
    let partitions = &response.responses[0].partitions;
    let errors: Vec<_> = partitions.iter().map(|p| p.error_code).collect();
    assert_eq!(indexes_and_sizes(&response), [(6, size), (5, 0), (4, 0), (9, 0), (0, size), (1, 0)]);
    assert_eq!(
        errors,
        [0, 0, 0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, 0, ErrorCode::OFFSET_OUT_OF_RANGE.0]
    );
}

#[test]
fn delayed_fetch_is_woken_by_any_partition() {
    for index in ALL {
        let mut host = wide();
        let reader = host.connect();
        let id = host.send(12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, 1)).pending();
        assert_eq!(id.connection, reader);
        host.connect();
        host.call(&produce_to(WIDE, index, 1, batch(host.now, &["a"])));
        let response = host.take_response::<FetchRequest>(id, 12).expect("woken");
        let filled: Vec<_> = indexes_and_sizes(&response).into_iter().filter(|(_, size)| *size > 0).collect();
        assert_eq!(filled.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [index]);
    }
}

#[test]
fn records_appended_between_read_and_wait_are_not_missed() {
    for index in ALL {
        let mut host = wide();
        let wait = encode("c", 12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, 1));
        let write = encode("c", 9, &produce_to(WIDE, index, 1, batch(host.now, &["a"])));
        let id = host.send_in_round(&wait).pending();
        host.send_in_round(&write);
        host.drain();
        assert!(host.take_response::<FetchRequest>(id, 12).is_some(), "partition {index}");
    }
}

#[test]
fn min_bytes_counts_all_partitions_together() {
    let mut host = wide();
    let size = batch(host.now, &["a"]).len();
    let enough = i32::try_from(3 * size).unwrap();
    let id = host.send(12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, enough)).pending();
    for index in [0, 1] {
        host.call(&produce_to(WIDE, index, 1, batch(host.now, &["a"])));
        assert_eq!(host.take_response::<FetchRequest>(id, 12), None);
    }
    host.call(&produce_to(WIDE, 2, 1, batch(host.now, &["a"])));
    let response = host.take_response::<FetchRequest>(id, 12).expect("three batches are enough");
    assert_eq!(indexes_and_sizes(&response).iter().filter(|(_, read)| *read == size).count(), 3);
}

#[test]
fn max_bytes_bounds_all_partitions_except_first_batch() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &ALL));
    let size = batch(host.now, &["a", "b"]).len();
    for (max_bytes, whole) in [(1, 1), (size, 1), (2 * size, 2), (3 * size - 1, 2), (100 * size, 7)] {
        let mut request = fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, 1);
        request.max_bytes = i32::try_from(max_bytes).unwrap();
        let response = host.send(12, &request).response();
        let read: Vec<_> = indexes_and_sizes(&response).into_iter().map(|(_, size)| size).collect();
        let expected: Vec<_> = (0..7).map(|at| if at < whole { size } else { 0 }).collect();
        assert_eq!(read, expected, "max_bytes {max_bytes}");
    }
}

#[test]
fn expired_fetch_returns_available_records() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &[2, 3]));
    let size = batch(host.now, &["a", "b"]).len();
    let id = host.send(12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, 1_000_000)).pending();
    host.advance(Duration::from_millis(499));
    assert_eq!(host.take_response::<FetchRequest>(id, 12), None);
    host.advance(Duration::from_millis(1));
    let response = host.take_response::<FetchRequest>(id, 12).expect("the time is up");
    let filled: Vec<_> = indexes_and_sizes(&response).into_iter().filter(|(_, size)| *size > 0).collect();
    assert_eq!(filled, [(2, size), (3, size)]);
}

#[test]
fn fetch_keeps_topics_separate() {
    let mut host = wide();
    host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["p"])));
    let mut request = fetch_from(WIDE, &[(0, 0), (1, 0)], 500, 1);
    let payments: FetchTopic = fetch_from(PAYMENTS, &[(0, 0)], 0, 0).topics.remove(0);
    request.topics.push(payments);
    let response = host.send(12, &request).response();
    let topics: Vec<_> = response.responses.iter().map(|t| (t.topic.as_str(), t.partitions.len())).collect();
    assert_eq!(topics, [("orders", 2), ("payments", 1)]);
}

#[test]
fn closed_connection_cancels_fetch_on_all_shards() {
    let mut host = wide();
    let reader = host.connect();
    host.send(12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 500, 1)).pending();
    host.disconnect(reader);
    host.connect();
    host.call(&produce_all(&host, 1, &ALL));
    host.advance(Duration::from_secs(1));
    assert_eq!(host.responses.len(), 0);
}

fn offsets(response: &ListOffsetsResponse) -> Vec<(i32, i16, i64)> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|p| (p.partition_index, p.error_code, p.offset)).collect()
}

#[test]
fn list_offsets_response_keeps_request_order() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &[1, 3, 6]));
    let mut request: ListOffsetsRequest = list_offsets(0, -1);
    let requested = [
        (6, -1),
        (3, -2),
        (9, -1),
        (0, -1),
        (1, -1),
        (1, -2),
        (5, 1_600_000_000_000),
        (3, 1_600_000_000_000),
    ];
    let partitions = requested.map(|(partition_index, timestamp)| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    });
    // Partitions 1 and 3 appear twice, so they are rejected.
    request.topics[0].partitions = partitions.to_vec();
    let id = match host.send(9, &request) {
        Outcome::Response(response) => return assert_listed(&response),
        outcome => outcome.pending(),
    };
    host.run_jobs();
    assert_listed(&host.take_response::<ListOffsetsRequest>(id, 9).unwrap());
}

fn assert_listed(response: &ListOffsetsResponse) {
    let [missing, twice] = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, ErrorCode::INVALID_REQUEST.0];
    assert_eq!(
        offsets(response),
        [(6, 0, 2), (3, twice, -1), (9, missing, -1), (0, 0, 0), (1, twice, -1), (5, 0, -1)]
    );
}

#[test]
fn delete_records_response_is_sorted_by_partition() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &ALL));
    let partitions = [6, 2, 4].map(|partition_index| DeleteRecordsPartition { partition_index, offset: 1 });
    let topics = vec![
        DeleteRecordsTopic { name: "orders".to_owned(), partitions: partitions.to_vec() },
        DeleteRecordsTopic { name: "nothing".to_owned(), partitions: Vec::new() },
    ];
    let response = host.call_deferred(&DeleteRecordsRequest { topics, timeout_ms: 1000 });
    let seen: Vec<_> =
        response.topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
    assert_eq!(seen, [("orders", 3)]);
    let marks =
        response.topics[0].partitions.iter().map(|p| (p.partition_index, p.error_code, p.low_watermark));
    assert_eq!(marks.collect::<Vec<_>>(), [(2, 0, 1), (4, 0, 1), (6, 0, 1)]);
}

#[test]
fn describe_log_dirs_lists_every_partition_once_in_order() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &ALL));
    let response = host.call(&DescribeLogDirsRequest { topics: None });
    assert_eq!(response.results.len(), 1);
    let topics = response.results[0].topics.iter();
    let listed: Vec<(&str, Vec<i32>)> =
        topics.map(|t| (t.name.as_str(), t.partitions.iter().map(|p| p.partition_index).collect())).collect();
    assert_eq!(listed, [("orders", ALL.to_vec()), ("payments", vec![0])]);
    assert!(response.results[0].topics[0].partitions.iter().all(|p| p.partition_size > 0));
}

#[test]
fn directory_failure_on_one_partition_takes_all_offline() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &ALL));
    host.disk.inject(Fault {
        operation: Some(Operation::Sync),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    let id = host.send(9, &produce_to(WIDE, 4, -1, batch(host.now, &["a"]))).pending();
    host.run_jobs();
    assert!(host.take_response::<ProduceRequest>(id, 9).is_some());
    for index in ALL {
        let response = host.call(&produce_to(WIDE, index, 1, batch(host.now, &["b"])));
        assert_eq!(produced(&response), (ErrorCode::KAFKA_STORAGE_ERROR.0, -1), "partition {index}");
    }
    let reported = host.to_node.iter().filter(|input| format!("{input:?}").starts_with("LogDirFailed"));
    assert_eq!(reported.count(), 1, "the control plane is notified once");
}

#[test]
fn restart_finds_every_partition() {
    let mut host = wide();
    host.call(&produce_all(&host, 1, &ALL));
    host.restart();
    host.call(&produce_all(&host, 1, &ALL));
    let response = host.send(12, &fetch_from(WIDE, &ALL.map(|index| (index, 0)), 0, 1)).response();
    assert!(response.responses[0].partitions.iter().all(|p| p.high_watermark == 4));
}
