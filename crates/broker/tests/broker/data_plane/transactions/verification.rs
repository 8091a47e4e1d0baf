//! Verification of transactional writes with the coordinator.

use ottla_broker::testkit::metadata::{ORDERS, TRANSACTIONS, leader};
use ottla_broker::testkit::requests::{batch, idempotent, produce, produced};
use ottla_broker::testkit::wire::{encode, newest};
use ottla_broker::testkit::{BrokerHost, Outcome};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::produce_request::ProduceRequest;

use super::producer::{Producer, broker, broker_with, call, committed, end_offsets, run_briefly};

#[test]
fn batch_for_partition_outside_transaction_is_rejected() {
    for (version, error) in [
        (3, ErrorCode::INVALID_TXN_STATE),
        (10, ErrorCode::INVALID_TXN_STATE),
        (11, ErrorCode::TRANSACTION_ABORTABLE),
    ] {
        let mut host = broker(0);
        let mut producer = Producer::new(&mut host, 0);
        assert_eq!(producer.add(&mut host, 1), 0);
        let request = producer.produce(&host, ORDERS, 0, &["a"]);
        let response = call(&mut host, version, &request);
        assert_eq!(produced(&response), (error.0, -1), "version {version}");
        assert_eq!(end_offsets(&mut host, 0), (0, 0), "nothing is written");
        assert_eq!(producer.send(&mut host, 1, &["b"]).0, 0);
        producer.commit(&mut host);
    }
}

#[test]
fn produce_version_12_adds_partition_implicitly() {
    let mut host = broker(2);
    let producer = Producer::new(&mut host, 2);
    for version in [12, newest(ApiKey::Produce)] {
        let request = producer.produce(&host, ORDERS, 0, &["a"]);
        assert_eq!(produced(&call(&mut host, version, &request)), (0, 0), "the second one is a duplicate");
    }
}

#[test]
fn old_clients_are_not_checked_with_verification_disabled() {
    let mut host = broker_with(0, &[("transaction.partition.verification.enable", "false")]);
    let producer = Producer::new(&mut host, 0);
    let request = producer.produce(&host, ORDERS, 0, &["a"]);
    assert_eq!(produced(&call(&mut host, 11, &request)), (0, 0));
}

#[test]
fn verification_without_coordinator_returns_retriable_error() {
    for version in [11, 12] {
        let mut host = broker(2);
        let producer = Producer::new(&mut host, 2);
        host.publish(&[leader(TRANSACTIONS, 0, -1)]);
        let request = producer.produce(&host, ORDERS, 0, &["a"]);
        let response = call(&mut host, version, &request);
        assert_eq!(produced(&response), (ErrorCode::NOT_ENOUGH_REPLICAS.0, -1), "version {version}");
        let message = response.responses[0].partition_responses[0].error_message.as_deref().unwrap();
        assert_eq!(
            message,
            "Unable to verify the partition has been added to the transaction. Underlying error: NOT_COORDINATOR"
        );
        host.publish(&[leader(TRANSACTIONS, 0, 1)]);
        run_briefly(&mut host);
        if version == 12 {
            assert_eq!(produced(&call(&mut host, version, &request)), (0, 0), "the same batch again");
        }
    }
}

#[test]
fn unknown_producer_or_epoch_is_rejected() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    let id = producer.producer_id;
    let epoch = producer.producer_epoch;
    for (producer_id, producer_epoch, error) in [
        (id + 1, epoch, ErrorCode::INVALID_PRODUCER_ID_MAPPING),
        (id, epoch + 1, ErrorCode::INVALID_PRODUCER_EPOCH),
    ] {
        producer.producer_id = producer_id;
        producer.producer_epoch = producer_epoch;
        assert_eq!(producer.send(&mut host, 0, &["a"]), (error.0, -1));
    }
    producer.producer_id = id;
    producer.producer_epoch = epoch;
    assert_eq!(producer.send(&mut host, 0, &["a"]), (0, 0));
}

#[test]
fn batches_pending_verification_are_appended_in_order() {
    for version in [11, 12] {
        let mut host = broker(2);
        let mut producer = Producer::new(&mut host, if version < 12 { 0 } else { 2 });
        if version < 12 {
            producer.add(&mut host, 0);
        }
        let mut ids = Vec::new();
        for value in ["a", "b", "c", "d"] {
            let request = producer.produce(&host, ORDERS, 0, &[value]);
            match host.send_in_round(&encode("test", version, &request)) {
                Outcome::Pending(id) => ids.push(id),
                other => panic!("{other:?}"),
            }
            producer.advance(0, 1);
        }
        host.drain();
        run_briefly(&mut host);
        let responses = ids.into_iter().map(|id| host.take_response::<ProduceRequest>(id, version).unwrap());
        let offsets: Vec<_> = responses.map(|response| produced(&response)).collect();
        assert_eq!(offsets, [(0, 0), (0, 1), (0, 2), (0, 3)], "version {version}");
        producer.commit(&mut host);
        assert_eq!(committed(&mut host), ["a", "b", "c", "d"]);
    }
}

#[test]
fn next_transaction_waits_for_markers_of_previous_one() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    let (version, request) = producer.end_request(true);
    let end = host.send(version, &request).pending();
    // The commit is synced and acknowledged, and its markers are in flight.
    host.run_jobs_once();
    let response = host.take_response::<super::end_txn::EndTxn>(end, version).unwrap();
    producer.producer_id = response.producer_id;
    producer.producer_epoch = response.producer_epoch;
    let next = ProduceRequest { acks: -1, ..producer.produce(&host, ORDERS, 1, &["b"]) };
    let waits = host.send(12, &next).pending();
    assert_eq!(host.take_response::<ProduceRequest>(waits, 12), None);
    run_briefly(&mut host);
    assert_eq!(produced(&host.take_response::<ProduceRequest>(waits, 12).unwrap()), (0, 0));
}

#[test]
fn acks_0_verification_error_closes_connection() {
    let mut host = broker(0);
    let mut producer = Producer::new(&mut host, 0);
    let connection = host.connect();
    let request = ProduceRequest { acks: 0, ..producer.produce(&host, ORDERS, 0, &["a"]) };
    // The connection waits for the verification result, although no response is sent.
    assert!(!matches!(host.send(11, &request), Outcome::Response(_)));
    run_briefly(&mut host);
    assert_eq!(host.closed, [connection]);
    host.connect();
    producer.add(&mut host, 0);
    assert!(!matches!(host.send(11, &request), Outcome::Response(_) | Outcome::Closed));
    run_briefly(&mut host);
    assert_eq!(end_offsets(&mut host, 0).0, 1);
    assert_eq!(host.closed, [connection]);
}

#[test]
fn non_transactional_batch_in_open_transaction_is_rejected() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["a"]);
    let outside = idempotent(host.now, producer.producer_id, producer.producer_epoch, 1, &["b"]);
    let response = call(&mut host, 12, &produce(1, outside));
    assert_eq!(produced(&response), (ErrorCode::INVALID_TXN_STATE.0, -1));
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["c"])))).0, 0, "others may write");
}

#[test]
fn unknown_transactional_producer_must_start_at_sequence_zero() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.advance(0, 5);
    assert_eq!(producer.send(&mut host, 0, &["a"]).0, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.0);
}

fn transaction(
    producer: &Producer,
    topics: &[(&str, &[i32])],
    verify_only: bool,
) -> AddPartitionsToTxnTransaction {
    let topics = topics.iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
        name: (*name).to_owned(),
        partitions: partitions.to_vec(),
    });
    AddPartitionsToTxnTransaction {
        transactional_id: producer.transactional_id.clone(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        verify_only,
        topics: topics.collect(),
    }
}

fn added(
    host: &mut BrokerHost,
    version: i16,
    transactions: Vec<AddPartitionsToTxnTransaction>,
) -> Vec<Vec<(i32, i16)>> {
    let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
    let response = call(host, version, &request);
    let results = response.results_by_transaction.iter().map(|result| {
        let partitions = result.topic_results.iter().flat_map(|topic| &topic.results_by_partition);
        partitions.map(|p| (p.partition_index, p.partition_error_code)).collect()
    });
    results.collect()
}

#[test]
fn add_partitions_to_txn_handles_several_transactions() {
    for version in [4, 5] {
        let mut host = broker(2);
        let first = Producer::named(&mut host, 2, "first");
        let second = Producer::named(&mut host, 2, "second");
        let both = vec![
            transaction(&first, &[("orders", &[0])], false),
            transaction(&second, &[("orders", &[1, 9]), ("orders", &[0])], false),
        ];
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
        let not_tried = ErrorCode::OPERATION_NOT_ATTEMPTED.0;
        let expected = [vec![(0, 0)], vec![(1, not_tried), (9, unknown), (0, not_tried)]];
        assert_eq!(added(&mut host, version, both), expected, "version {version}: all of one or none");
        let both = vec![
            transaction(&first, &[("orders", &[0, 1])], true),
            transaction(&second, &[("orders", &[0])], true),
        ];
        let missing = ErrorCode::TRANSACTION_ABORTABLE.0;
        assert_eq!(added(&mut host, version, both), [vec![(0, 0), (1, missing)], vec![(0, missing)]]);
        assert_eq!(added(&mut host, version, Vec::new()), Vec::<Vec<(i32, i16)>>::new());
    }
}
