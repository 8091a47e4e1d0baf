//! Ending transactions: EndTxn, markers, fencing and faults.

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, TRANSACTIONS, feature, leader};
use ottla_broker::testkit::requests::{produce_to, produced, transactional};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
pub use ottla_protocol::messages::end_txn_request::EndTxnRequest as EndTxn;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

use super::producer::{GROUP, Producer, broker, call, committed, end_offsets, init, run_briefly};
use crate::data_plane::setup;

#[test]
fn repeated_end_txn_succeeds_and_opposite_result_is_rejected() {
    for level in [0, 2] {
        let mut host = broker(level);
        let mut producer = Producer::new(&mut host, level);
        producer.send(&mut host, 0, &["a"]);
        let (version, request) = producer.end_request(true);
        let first = call(&mut host, version, &request);
        run_briefly(&mut host);
        assert_eq!(call(&mut host, version, &request), first, "level {level}");
        let other = EndTxn { committed: false, ..request };
        assert_eq!(call(&mut host, version, &other).error_code, ErrorCode::INVALID_TXN_STATE.0);
        assert_eq!(committed(&mut host), ["a"]);
        assert_eq!(end_offsets(&mut host, 0), (2, 2), "there is one marker");
    }
}

#[test]
fn transaction_on_deleted_topic_commits() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    host.publish(&[metadata::delete(ORDERS)]);
    producer.commit(&mut host);
    host.publish(&metadata::create(metadata::ORDERS_AGAIN));
    let request = producer.produce(&host, metadata::ORDERS_AGAIN, 0, &["b"]);
    assert_eq!(produced(&call(&mut host, producer.produce_version(), &request)), (0, 0));
    producer.commit(&mut host);
}

#[test]
fn markers_wait_for_partition_leader() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    producer.send(&mut host, 1, &["b"]);
    host.publish(&[leader(ORDERS, 0, -1)]);
    producer.commit(&mut host);
    assert_eq!(super::committed_of(&mut host, 1), ["b"]);
    let busy = init(&mut host, &producer.transactional_id, 60_000).error_code;
    assert_eq!(busy, ErrorCode::CONCURRENT_TRANSACTIONS.0, "it has not ended");
    host.publish(&[leader(ORDERS, 0, 1)]);
    run_briefly(&mut host);
    assert_eq!(committed(&mut host), ["a"]);
    assert_eq!(init(&mut host, &producer.transactional_id, 60_000).error_code, 0);
}

#[test]
fn coordinator_reloads_in_new_epoch_and_fences_old_one() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    host.publish(&[leader(TRANSACTIONS, 0, 1)]);
    run_briefly(&mut host);
    producer.commit(&mut host);
    assert_eq!(committed(&mut host), ["a"]);
    let id = (producer.producer_id, producer.producer_epoch);
    let stale = write_markers(&mut host, id, 0, &[("orders", &[0])]);
    let fenced = ErrorCode::TRANSACTION_COORDINATOR_FENCED.0;
    assert_eq!(stale, [("orders".to_owned(), vec![(0, fenced)])], "the marker was one of epoch 1");
}

#[test]
fn late_requests_of_ended_transaction_do_not_affect_next_one() {
    for committed_first in [true, false] {
        let mut host = broker(2);
        let mut producer = Producer::new(&mut host, 2);
        producer.send(&mut host, 0, &["a"]);
        let (version, late_end) = producer.end_request(!committed_first);
        let late_batch = producer.produce(&host, ORDERS, 1, &["late"]);
        if committed_first {
            producer.commit(&mut host)
        } else {
            producer.abort(&mut host)
        };
        producer.send(&mut host, 0, &["b"]);
        let ends = end_offsets(&mut host, 0);
        assert_eq!(call(&mut host, version, &late_end).error_code, ErrorCode::PRODUCER_FENCED.0);
        let response = call(&mut host, producer.produce_version(), &late_batch);
        assert_eq!(produced(&response).0, ErrorCode::INVALID_PRODUCER_EPOCH.0);
        run_briefly(&mut host);
        assert_eq!(end_offsets(&mut host, 0), ends, "the transaction is open");
        assert_eq!(end_offsets(&mut host, 1), (0, 0), "nothing is written");
        producer.commit(&mut host);
        let expected: &[&str] = if committed_first { &["a", "b"] } else { &["b"] };
        assert_eq!(committed(&mut host), expected);
    }
}

/// Sends abort markers, and returns the error code of each partition.
fn write_markers(
    host: &mut BrokerHost,
    (producer_id, producer_epoch): (i64, i16),
    coordinator_epoch: i32,
    topics: &[(&str, &[i32])],
) -> Vec<(String, Vec<(i32, i16)>)> {
    let topics = topics.iter().map(|(name, partitions)| WritableTxnMarkerTopic {
        name: (*name).to_owned(),
        partition_indexes: partitions.to_vec(),
    });
    let marker = WritableTxnMarker {
        producer_id,
        producer_epoch,
        transaction_result: false,
        topics: topics.collect(),
        coordinator_epoch,
        transaction_version: 0,
    };
    let response = call(host, 1, &WriteTxnMarkersRequest { markers: vec![marker] });
    assert_eq!(response.markers.len(), 1);
    let topics = response.markers[0].topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|p| (p.partition_index, p.error_code));
        (topic.name.clone(), partitions.collect())
    });
    topics.collect()
}

#[test]
fn write_txn_markers_aborts_hanging_transaction() {
    // Without verification, a late batch opens a transaction that the coordinator does not know.
    let configs = [("transaction.partition.verification.enable", "false")];
    let mut host = super::broker_with(0, &configs);
    let producer = Producer::new(&mut host, 0);
    let id = (producer.producer_id, producer.producer_epoch);
    let late = producer.produce(&host, ORDERS, 0, &["late"]);
    assert_eq!(produced(&call(&mut host, 11, &late)), (0, 0));
    assert_eq!(end_offsets(&mut host, 0), (1, 0), "it hangs");
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    let response = write_markers(&mut host, id, -1, &[("nowhere", &[0]), ("orders", &[0, 1, 9])]);
    let expected = [
        ("nowhere".to_owned(), vec![(0, unknown)]),
        ("orders".to_owned(), vec![(0, 0), (1, 0), (9, unknown)]),
    ];
    assert_eq!(response, expected);
    assert_eq!(end_offsets(&mut host, 0), (2, 2));
    assert_eq!(committed(&mut host), Vec::<String>::new());
    for invalid in [(id.0, -1), (-1, 0)] {
        let topics: [(&str, &[i32]); 2] = [(OFFSETS.name, &[0]), ("orders", &[0])];
        let errors = write_markers(&mut host, invalid, -1, &topics);
        let failed = vec![(0, ErrorCode::UNKNOWN_SERVER_ERROR.0)];
        assert_eq!(errors, [(OFFSETS.name.to_owned(), failed.clone()), ("orders".to_owned(), failed)]);
    }
    write_markers(&mut host, id, 5, &[("orders", &[0])]);
    let stale = write_markers(&mut host, id, 4, &[("orders", &[0])]);
    assert_eq!(stale, [("orders".to_owned(), vec![(0, ErrorCode::TRANSACTION_COORDINATOR_FENCED.0)])]);
    host.publish(&[leader(ORDERS, 0, -1), leader(OFFSETS, 0, -1)]);
    let not_leader = ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
    let response = write_markers(&mut host, id, 5, &[(OFFSETS.name, &[0]), ("orders", &[0])]);
    assert_eq!(
        response,
        [(OFFSETS.name.to_owned(), vec![(0, not_leader)]), ("orders".to_owned(), vec![(0, not_leader)])]
    );
    assert_eq!(call(&mut host, 2, &WriteTxnMarkersRequest { markers: Vec::new() }).markers, []);
}

/// Starts a broker with `__transaction_state` in its own log directory.
fn with_transactions_elsewhere() -> BrokerHost {
    let elsewhere = metadata::Topic { log_dir: 1, ..TRANSACTIONS };
    let topics = vec![ORDERS, OFFSETS, elsewhere];
    let mut host = setup::start(Options { topics, log_dirs: 2, ..Options::default() });
    host.publish(&[feature("transaction.version", 2)]);
    run_briefly(&mut host);
    host
}

#[test]
fn coordinator_with_failed_disk_acknowledges_nothing() {
    for operation in [Operation::Write, Operation::Sync] {
        let mut host = with_transactions_elsewhere();
        let mut producer = Producer::new(&mut host, 2);
        producer.send(&mut host, 0, &["a"]);
        let (version, request) = producer.end_request(true);
        let fault = Fault { operation: Some(operation), after: 0, count: 1, kind: FaultKind::Io { torn: 0 } };
        host.disk.inject(fault);
        let response = call(&mut host, version, &request);
        assert_eq!(response.error_code, ErrorCode::NOT_COORDINATOR.0, "{operation:?}");
        assert_eq!(end_offsets(&mut host, 0), (1, 0), "no marker is written");
        assert_eq!(init(&mut host, GROUP, 60_000).error_code, ErrorCode::NOT_COORDINATOR.0);
        let other = transactional(host.now, (producer.producer_id, producer.producer_epoch), 1, &["b"]);
        let more = call(&mut host, 12, &produce_to(ORDERS, 0, 1, other));
        assert_eq!(produced(&more).0, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0);
        assert_eq!(producer.send(&mut host, 0, &["b"]), (0, 1), "where it is open it can be written to");
        assert_eq!(producer.send(&mut host, 1, &["c"]).0, ErrorCode::NOT_ENOUGH_REPLICAS.0);
    }
}

#[test]
fn end_txn_fails_on_full_disk_until_space_is_freed() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    host.disk.set_capacity(host.disk.space_used() + 10);
    let (version, request) = producer.end_request(true);
    assert_eq!(call(&mut host, version, &request).error_code, ErrorCode::NOT_COORDINATOR.0);
    host.disk.set_capacity(1 << 30);
    producer.commit(&mut host);
    assert_eq!(committed(&mut host), ["a"]);
}
