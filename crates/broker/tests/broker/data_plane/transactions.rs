//! Transactions on one broker: committed records are visible and aborted ones are not, also with faults.

mod crashes;
mod describe;
mod end_txn;
mod offsets;
mod producer;
mod verification;

use std::time::Duration;

use ottla_broker::testkit::metadata::{ORDERS, feature};
use ottla_broker::testkit::requests::{produce_to, produced, transactional};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use producer::{
    Producer, TRANSACTIONAL_ID, broker, broker_with, call, committed, committed_of, end_offsets, init,
    run_briefly,
};

use crate::data_plane::setup;

#[test]
fn read_committed_returns_only_committed_records() {
    for level in [0, 1, 2] {
        let mut host = broker(level);
        let mut producer = Producer::new(&mut host, level);
        assert_eq!(producer.send(&mut host, 0, &["a", "b"]), (0, 0));
        assert_eq!(end_offsets(&mut host, 0), (2, 0), "level {level}: high watermark, last stable offset");
        assert_eq!(committed(&mut host), Vec::<String>::new());
        producer.commit(&mut host);
        assert_eq!(end_offsets(&mut host, 0), (3, 3), "level {level}: the marker has an offset of its own");
        assert_eq!(committed(&mut host), ["a", "b"]);

        producer.send(&mut host, 0, &["c"]);
        producer.send(&mut host, 1, &["d"]);
        producer.abort(&mut host);
        producer.send(&mut host, 0, &["e"]);
        producer.commit(&mut host);
        assert_eq!(committed(&mut host), ["a", "b", "e"], "level {level}");
        assert_eq!(committed_of(&mut host, 1), Vec::<String>::new());
        host.restart();
        run_briefly(&mut host);
        assert_eq!(committed(&mut host), ["a", "b", "e"], "level {level}: after a restart");
    }
}

#[test]
fn open_transaction_holds_back_only_last_stable_offset() {
    let mut host = broker(2);
    let mut first = Producer::named(&mut host, 2, "first");
    let mut second = Producer::named(&mut host, 2, "second");
    first.send(&mut host, 0, &["a"]);
    second.send(&mut host, 0, &["b"]);
    second.commit(&mut host);
    assert_eq!(end_offsets(&mut host, 0), (3, 0));
    assert_eq!(committed(&mut host), Vec::<String>::new(), "the first one is open");
    first.abort(&mut host);
    assert_eq!(end_offsets(&mut host, 0), (4, 4));
    assert_eq!(committed(&mut host), ["b"]);
}

#[test]
fn second_producer_with_same_id_fences_first() {
    for level in [0, 2] {
        let mut host = broker(level);
        let mut first = Producer::new(&mut host, level);
        first.send(&mut host, 0, &["a"]);
        let response = init(&mut host, TRANSACTIONAL_ID, 60_000);
        assert_eq!(
            response.error_code,
            ErrorCode::CONCURRENT_TRANSACTIONS.0,
            "its transaction is aborted first"
        );
        run_briefly(&mut host);
        let mut second = Producer::new(&mut host, level);
        assert!(second.producer_epoch > first.producer_epoch);
        assert_eq!(first.send(&mut host, 0, &["b"]).0, ErrorCode::INVALID_PRODUCER_EPOCH.0);
        assert_eq!(first.end(&mut host, true), ErrorCode::PRODUCER_FENCED.0);
        second.send(&mut host, 0, &["c"]);
        second.commit(&mut host);
        assert_eq!(committed(&mut host), ["c"], "level {level}");
    }
}

#[test]
fn timed_out_transaction_is_aborted() {
    for level in [0, 2] {
        let mut host = broker(level);
        let mut producer = Producer::with_timeout(&mut host, level, 30_000);
        producer.send(&mut host, 0, &["a"]);
        host.advance(Duration::from_secs(29));
        run_briefly(&mut host);
        assert_eq!(end_offsets(&mut host, 0), (1, 0), "level {level}: the timeout has not expired");
        host.advance(Duration::from_secs(12));
        run_briefly(&mut host);
        assert_eq!(end_offsets(&mut host, 0), (2, 2), "level {level}");
        assert_eq!(committed(&mut host), Vec::<String>::new());
        assert_eq!(producer.send(&mut host, 0, &["b"]).0, ErrorCode::INVALID_PRODUCER_EPOCH.0);
        assert_eq!(producer.end(&mut host, true), ErrorCode::PRODUCER_FENCED.0);
    }
}

#[test]
fn transaction_version_can_change_during_transactions() {
    let mut host = broker(0);
    let mut producer = Producer::new(&mut host, 0);
    producer.send(&mut host, 0, &["a"]);
    host.publish(&[feature("transaction.version", 2)]);
    producer.commit(&mut host);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 0, &["b"]);
    producer.commit(&mut host);
    host.publish(&[feature("transaction.version", 1)]);
    let mut producer = Producer::new(&mut host, 1);
    producer.send(&mut host, 0, &["c"]);
    producer.commit(&mut host);
    assert_eq!(committed(&mut host), ["a", "b", "c"]);
}

#[test]
fn unused_transactional_ids_expire() {
    let configs = [
        ("transactional.id.expiration.ms", "60000"),
        ("transaction.remove.expired.transaction.cleanup.interval.ms", "10000"),
    ];
    let mut host = broker_with(2, &configs);
    let first = Producer::new(&mut host, 2);
    host.advance(Duration::from_secs(50));
    run_briefly(&mut host);
    assert_eq!(describe::ids(&mut host), [TRANSACTIONAL_ID]);
    host.advance(Duration::from_secs(21));
    run_briefly(&mut host);
    assert_eq!(describe::ids(&mut host), Vec::<String>::new());
    let second = Producer::new(&mut host, 2);
    assert_eq!(
        (second.producer_epoch, second.producer_id > first.producer_id),
        (0, true),
        "a new producer id"
    );
    host.restart();
    run_briefly(&mut host);
    assert_eq!(describe::ids(&mut host), [TRANSACTIONAL_ID]);
}

#[test]
fn init_producer_id_fails_without_coordinator_topic_or_with_empty_id() {
    let mut host = setup::broker();
    let request = |id: &str| InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let response = call(&mut host, 5, &request("t"));
    assert_eq!((response.error_code, response.producer_id), (ErrorCode::NOT_COORDINATOR.0, -1));
    assert_eq!(host.call(&request("")).error_code, ErrorCode::INVALID_REQUEST.0);
}

#[test]
fn batches_of_two_producers_in_one_request_are_rejected() {
    let mut host = broker(2);
    let producer = Producer::new(&mut host, 2);
    let other = (producer.producer_id + 7, producer.producer_epoch);
    let mut request = producer.produce(&host, ORDERS, 0, &["a"]);
    let foreign = transactional(host.now, other, 0, &["b"]);
    let more = produce_to(ORDERS, 1, 1, foreign).topic_data.remove(0).partition_data;
    request.topic_data[0].partition_data.extend(more);
    let response = host.call(&request);
    let errors: Vec<_> = response.responses[0].partition_responses.iter().map(|p| p.error_code).collect();
    assert_eq!(errors, [ErrorCode::INVALID_PRODUCER_ID_MAPPING.0; 2]);
    let request = ProduceRequest { transactional_id: None, ..producer.produce(&host, ORDERS, 0, &["a"]) };
    let rejected = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.0;
    assert_eq!(produced(&host.call(&request)).0, rejected, "a transaction has an id");
}
