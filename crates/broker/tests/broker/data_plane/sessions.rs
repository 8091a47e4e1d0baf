//! Incremental fetch sessions over the wire.

use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::metadata::{self, ORDERS};
use ottla_broker::testkit::requests::{batch, fetch_from, produce, produce_to};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchRequest, ForgottenTopic};
use ottla_protocol::messages::fetch_response::FetchResponse;

use crate::data_plane::setup;

/// Fetch versions that introduce sessions, diverging epochs and topic ids, and the newest one.
const VERSIONS: [i16; 4] = [7, 12, 13, 18];

/// Opens a session on both partitions, from these offsets.
fn open(host: &mut BrokerHost, version: i16, offsets: [i64; 2]) -> i32 {
    let mut request = fetch_from(ORDERS, &[(0, offsets[0]), (1, offsets[1])], 0, 1);
    request.session_epoch = 0;
    let response = host.send(version, &request).response();
    assert_eq!((response.error_code, listed(&response).len()), (0, 2), "the first response is full");
    assert_ne!(response.session_id, 0);
    response.session_id
}

/// Returns an incremental fetch that changes these partitions.
fn next(session_id: i32, session_epoch: i32, changed: &[(i32, i64)]) -> FetchRequest {
    let mut request = fetch_from(ORDERS, changed, 0, 1);
    if changed.is_empty() {
        request.topics.clear();
    }
    FetchRequest { session_id, session_epoch, ..request }
}

fn forget(request: FetchRequest, partitions: &[i32]) -> FetchRequest {
    let topic = ForgottenTopic {
        topic: ORDERS.name.to_owned(),
        topic_id: ORDERS.id.0,
        partitions: partitions.to_vec(),
    };
    FetchRequest { forgotten_topics_data: vec![topic], ..request }
}

/// Returns the index, the error code and whether there are records, for each partition in a response.
fn listed(response: &FetchResponse) -> Vec<(i32, i16, bool)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let has_records =
        |records: &Option<bytes::Bytes>| records.as_ref().is_some_and(|bytes| !bytes.is_empty());
    partitions.map(|p| (p.partition_index, p.error_code, has_records(&p.records))).collect()
}

#[test]
fn incremental_response_lists_only_changes() {
    for version in VERSIONS {
        let mut host = setup::broker();
        let id = open(&mut host, version, [0, 0]);
        let fetch_next = |host: &mut BrokerHost, epoch, changed: &[(i32, i64)]| {
            let response = host.send(version, &next(id, epoch, changed)).response();
            assert_eq!((response.error_code, response.session_id), (0, id));
            listed(&response)
        };
        assert_eq!(fetch_next(&mut host, 1, &[]), []);
        host.call(&produce_to(ORDERS, 1, 1, batch(host.now, &["a"])));
        assert_eq!(fetch_next(&mut host, 2, &[]), [(1, 0, true)]);
        assert_eq!(
            fetch_next(&mut host, 3, &[]),
            [(1, 0, true)],
            "the client has not advanced its fetch offset"
        );
        assert_eq!(fetch_next(&mut host, 4, &[(1, 1)]), []);
        host.call(&produce(1, batch(host.now, &["a"])));
        assert_eq!(fetch_next(&mut host, 5, &[(0, 9)]), [(0, ErrorCode::OFFSET_OUT_OF_RANGE.0, false)]);
        assert_eq!(fetch_next(&mut host, 6, &[(0, 1)]), [(0, 0, false)], "once more after an error");
        assert_eq!(fetch_next(&mut host, 7, &[]), []);
    }
}

#[test]
fn partitions_are_forgotten_and_empty_session_ends() {
    for version in VERSIONS {
        let mut host = setup::broker();
        host.call(&produce(1, batch(host.now, &["a"])));
        let id = open(&mut host, version, [0, 0]);
        let response = host.send(version, &forget(next(id, 1, &[]), &[0])).response();
        assert_eq!((response.session_id, listed(&response)), (id, vec![]));
        let response = host.send(version, &forget(next(id, 2, &[]), &[1])).response();
        assert_eq!((response.error_code, response.session_id, listed(&response)), (0, 0, vec![]));
        let response = host.send(version, &next(id, 3, &[])).response();
        assert_eq!(response.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0);
    }
}

#[test]
fn invalid_session_requests_are_rejected_with_specific_errors() {
    let mut host = setup::broker();
    let id = open(&mut host, 12, [0, 0]);
    for (version, request, error) in [
        (12, next(id ^ 1, 1, &[]), ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
        (12, next(id, 2, &[]), ErrorCode::INVALID_FETCH_SESSION_EPOCH),
        (13, next(id, 1, &[]), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR),
        (12, next(0, 1, &[]), ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
        (12, next(id, -5, &[]), ErrorCode::INVALID_FETCH_SESSION_EPOCH),
    ] {
        let response = host.send(version, &request).response();
        assert_eq!((response.error_code, response.responses.len(), response.session_id), (error.0, 0, 0));
    }
    assert_eq!(host.send(12, &next(id, 1, &[])).response().error_code, 0, "the session is intact");
    host.send(12, &next(id, -1, &[(0, 0)])).response();
    let gone = host.send(12, &next(id, 2, &[])).response();
    assert_eq!(gone.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0, "the final epoch has closed it");
}

#[test]
fn delayed_incremental_fetch_lists_partition_that_woke_it() {
    for version in VERSIONS {
        let mut host = setup::broker();
        let id = open(&mut host, version, [0, 0]);
        let request = FetchRequest { max_wait_ms: 500, ..next(id, 1, &[]) };
        let waiting = host.send(version, &request).pending();
        host.call(&produce_to(ORDERS, 1, 1, batch(host.now, &["a"])));
        let response = host.take_response::<FetchRequest>(waiting, version).unwrap();
        assert_eq!((response.session_id, listed(&response)), (id, vec![(1, 0, true)]));
    }
}

#[test]
fn session_reports_deleted_topic() {
    for (version, error) in [(12, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION), (13, ErrorCode::UNKNOWN_TOPIC_ID)] {
        let mut host = setup::broker();
        let id = open(&mut host, version, [0, 0]);
        host.publish(&[metadata::delete(ORDERS)]);
        for epoch in 1..3 {
            let response = host.send(version, &next(id, epoch, &[])).response();
            assert_eq!(listed(&response), [(0, error.0, false), (1, error.0, false)], "every time");
        }
    }
}

#[test]
fn full_responses_rotate_partitions() {
    let mut host = setup::broker();
    for partition in [0, 1] {
        host.call(&produce_to(ORDERS, partition, 1, batch(host.now, &["a"])));
    }
    let mut request = fetch_from(ORDERS, &[(0, 0), (1, 0)], 0, 1);
    request.session_epoch = 0;
    request.max_bytes = 1;
    let id = host.send(12, &request).response().session_id;
    let mut order = Vec::new();
    for epoch in 1..5 {
        let response = host.send(12, &FetchRequest { max_bytes: 1, ..next(id, epoch, &[]) }).response();
        order.extend(
            listed(&response).into_iter().filter(|(_, _, has_records)| *has_records).map(|(index, ..)| index),
        );
    }
    assert_eq!(order, [0, 1, 0, 1]);
}
