//! Produce: idempotent producers, producer ids, and rejected writes.

use std::time::Duration;

use ottla_broker::message::{NodeMessage, ProducerIdBlock};
use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS};
use ottla_broker::testkit::requests::{
    TOPIC, batch, fetch, fetched, idempotent, produce, produce_to, produced,
};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::ProducerId;

use crate::data_plane::setup;

const OUT_OF_ORDER: i16 = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.0;

fn send(host: &mut BrokerHost, producer_id: i64, epoch: i16, sequence: i32, values: &[&str]) -> (i16, i64) {
    let records = idempotent(host.now, producer_id, epoch, sequence, values);
    produced(&host.call(&produce(1, records)))
}

#[test]
fn duplicate_batch_gets_original_offset() {
    let mut host = setup::broker();
    assert_eq!(send(&mut host, 7, 0, 0, &["a", "b"]), (0, 0));
    assert_eq!(send(&mut host, 7, 0, 2, &["c"]), (0, 2));
    assert_eq!(send(&mut host, 8, 0, 0, &["x"]), (0, 3), "sequences are per producer");
    assert_eq!(send(&mut host, 7, 0, 0, &["a", "b"]), (0, 0));
    assert_eq!(send(&mut host, 7, 0, 2, &["c"]), (0, 2));
    host.restart();
    assert_eq!(send(&mut host, 7, 0, 2, &["c"]), (0, 2), "a snapshot knows the last batch of each producer");
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 4);
}

#[test]
fn sequence_gaps_and_old_epochs_are_rejected() {
    let mut host = setup::broker();
    assert_eq!(send(&mut host, 8, 0, 0, &["x"]), (0, 0));
    assert_eq!(send(&mut host, 7, 3, 5, &["a"]), (0, 1), "a producer that is not known may begin anywhere");
    assert_eq!(send(&mut host, 7, 3, 7, &["b"]), (OUT_OF_ORDER, -1));
    assert_eq!(send(&mut host, 7, 3, 5, &["a", "b"]), (OUT_OF_ORDER, -1), "half of it is a duplicate");
    assert_eq!(send(&mut host, 7, 2, 6, &["b"]), (ErrorCode::INVALID_PRODUCER_EPOCH.0, -1));
    assert_eq!(send(&mut host, 7, 4, 6, &["b"]), (OUT_OF_ORDER, -1), "a new epoch begins at 0");
    assert_eq!(send(&mut host, 7, 4, 0, &["b"]), (0, 2));
    let partitions = vec![TopicRequest { name: TOPIC.to_owned(), partition_indexes: vec![0, 0] }];
    let response = host.call(&DescribeProducersRequest { topics: partitions });
    let partitions = &response.topics[0].partitions;
    let producers: Vec<_> = partitions[0]
        .active_producers
        .iter()
        .map(|p| (p.producer_id, p.producer_epoch, p.last_sequence))
        .collect();
    assert_eq!((partitions.len(), producers), (1, vec![(7, 4, 0), (8, 0, 0)]));
}

#[test]
fn sequence_wraps_around() {
    let mut host = setup::broker();
    assert_eq!(send(&mut host, 8, 0, 0, &["x"]), (0, 0));
    assert_eq!(send(&mut host, 7, 0, i32::MAX, &["a"]), (0, 1));
    assert_eq!(send(&mut host, 7, 0, 0, &["b"]), (0, 2));
}

#[test]
fn duplicate_of_unsynced_write_waits_for_sync() {
    let mut host = setup::broker();
    let records = idempotent(host.now, 7, 0, 0, &["a"]);
    let first = host.send(9, &produce(-1, records.clone())).pending();
    let again = host.send(9, &produce(-1, records)).pending();
    host.run_jobs();
    for id in [first, again] {
        assert_eq!(produced(&host.take_response::<ProduceRequest>(id, 9).unwrap()), (0, 0));
    }
}

/// Responds to the shard's request for producer ids.
fn grant(host: &mut BrokerHost, block: Result<ProducerIdBlock, ErrorCode>) {
    let request_count =
        host.to_node.iter().filter(|input| matches!(input, NodeMessage::AllocateProducerIds { .. })).count();
    assert_eq!(request_count, 1, "one allocation request");
    host.to_node.clear();
    host.handle_all(|| ShardInput::ProducerIds(block));
}

#[test]
fn producer_ids_come_in_blocks_from_control_plane() {
    let mut host = setup::broker();
    let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let waiting: Vec<_> = (0..3).map(|_| host.send(4, &init).pending()).collect();
    grant(&mut host, Ok(ProducerIdBlock { first: ProducerId(100), count: 2 }));
    let responses = waiting.into_iter().map(|id| host.take_response::<InitProducerIdRequest>(id, 4).unwrap());
    let responses: Vec<_> = responses
        .map(|response| (response.error_code, response.producer_id, response.producer_epoch))
        .collect();
    let again = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0;
    assert_eq!(responses, [(0, 100, 0), (0, 101, 0), (again, -1, -1)]);
    let id = host.send(4, &init).pending();
    grant(&mut host, Err(ErrorCode::UNKNOWN_SERVER_ERROR));
    assert_eq!(
        host.take_response::<InitProducerIdRequest>(id, 4).unwrap().error_code,
        again,
        "every allocation error is retriable"
    );
    let id = host.send(4, &init).pending();
    host.advance(Duration::from_secs(5));
    assert_eq!(host.take_response::<InitProducerIdRequest>(id, 4).unwrap().error_code, again);
    grant(&mut host, Ok(ProducerIdBlock { first: ProducerId(200), count: 1000 }));
    for expected in 200..1200 {
        assert_eq!(host.send(4, &init).response().producer_id, expected);
    }
}

#[test]
fn init_producer_id_with_partial_identity_is_invalid() {
    let mut host = setup::broker();
    let init = |id: Option<&str>, producer_id, producer_epoch| InitProducerIdRequest {
        transactional_id: id.map(str::to_owned),
        producer_id,
        producer_epoch,
        ..Default::default()
    };
    let invalid = ErrorCode::INVALID_REQUEST.0;
    for (request, error) in
        [(init(None, 5, -1), invalid), (init(None, -1, 5), invalid), (init(Some(""), -1, -1), invalid)]
    {
        let response = host.send(4, &request).response();
        assert_eq!((response.error_code, response.producer_id, response.producer_epoch), (error, -1, -1));
    }
}

#[test]
fn produce_errors_have_kafkas_precedence() {
    let topics = vec![ORDERS, OFFSETS];
    let mut host = setup::start(Options { topics, ..Options::default() });
    let records = batch(host.now, &["a"]);
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    let nowhere = metadata::Topic { name: "nowhere", id: metadata::PAYMENTS.id, ..ORDERS };
    for (what, request, version, error) in [
        ("acks", produce(2, records.clone()), 12, ErrorCode::INVALID_REQUIRED_ACKS.0),
        ("unknown topic before acks", produce_to(nowhere, 0, 2, records.clone()), 12, unknown),
        (
            "unknown id before acks",
            produce_to(nowhere, 0, 2, records.clone()),
            13,
            ErrorCode::UNKNOWN_TOPIC_ID.0,
        ),
        ("unknown partition", produce_to(ORDERS, 7, 1, records.clone()), 12, unknown),
        ("negative partition", produce_to(ORDERS, -1, 1, records.clone()), 12, unknown),
        (
            "internal topic",
            produce_to(OFFSETS, 0, 1, records.clone()),
            12,
            ErrorCode::INVALID_TOPIC_EXCEPTION.0,
        ),
    ] {
        assert_eq!(produced(&host.send(version, &request).response()), (error, -1), "{what}");
    }
    host.publish(&[metadata::leader(ORDERS, 0, -1)]);
    for version in ProduceRequest::VERSIONS {
        let response = host.send(version, &produce(1, records.clone())).response();
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER.0);
        let epoch = if version >= 10 { 1 } else { -1 };
        assert_eq!((partition.current_leader.leader_id, partition.current_leader.leader_epoch), (-1, epoch));
    }
}

#[test]
fn produce_appends_valid_partitions_despite_invalid_ones() {
    let mut host = setup::broker();
    let mut request = produce(1, batch(host.now, &["a"]));
    request.topic_data[0]
        .partition_data
        .extend(produce_to(ORDERS, 1, 1, "nonsense".into()).topic_data.remove(0).partition_data);
    request.topic_data[0]
        .partition_data
        .extend(produce_to(ORDERS, 9, 1, batch(host.now, &["a"])).topic_data.remove(0).partition_data);
    let response = host.call(&request);
    let results: Vec<_> = response.responses[0]
        .partition_responses
        .iter()
        .map(|p| (p.index, p.error_code, p.base_offset))
        .collect();
    let corrupt = ErrorCode::INVALID_RECORD.0;
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    assert_eq!(results, [(0, 0, 0), (1, corrupt, -1), (9, unknown, -1)]);
    request.acks = 0;
    assert_eq!(host.send(13, &request), Outcome::Closed, "with acks=0 the error closes the connection");
    assert_eq!(
        fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark,
        2,
        "the good ones are written"
    );
}

#[test]
fn acks_all_caps_min_isr_at_replica_count_and_times_out() {
    let mut host = setup::with_configs(&[("min.insync.replicas", "2")]);
    // There is one replica, so one is enough.
    let id = host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
    host.advance(Duration::from_millis(4999));
    assert_eq!(host.take_response::<ProduceRequest>(id, 9), None);
    host.advance(Duration::from_millis(1));
    let response = host.take_response::<ProduceRequest>(id, 9).unwrap();
    assert_eq!(produced(&response).0, ErrorCode::REQUEST_TIMED_OUT.0);
    host.run_jobs();
    assert_eq!(host.responses.len(), 0, "no second response");
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).high_watermark, 1, "it stays in the log");
}

#[test]
fn first_batch_of_new_partition_must_have_sequence_zero() {
    let mut host = setup::broker();
    assert_eq!(send(&mut host, 7, 0, 1, &["b"]), (OUT_OF_ORDER, -1));
    assert_eq!(send(&mut host, 7, 0, 0, &["a"]), (0, 0));
    assert_eq!(send(&mut host, 7, 0, 1, &["b"]), (0, 1));
}

#[test]
fn short_timeout_does_not_fail_produce_that_waits_only_for_sync() {
    let mut host = setup::broker();
    for (offset, timeout_ms) in (0..).zip([0, -1, 1]) {
        for partition in 0..2 {
            let request = produce_to(ORDERS, partition, -1, batch(host.now, &["a"]));
            let id = host.send(9, &ProduceRequest { timeout_ms, ..request }).pending();
            host.advance(Duration::from_secs(1));
            host.run_jobs();
            assert_eq!(produced(&host.take_response::<ProduceRequest>(id, 9).unwrap()), (0, offset));
        }
    }
}

#[test]
fn producer_continues_its_sequence_in_recreated_topic() {
    let mut host = setup::broker();
    assert_eq!(send(&mut host, 7, 0, 0, &["a"]), (0, 0));
    host.publish(&[vec![metadata::delete(ORDERS)], metadata::create(metadata::ORDERS_AGAIN)].concat());
    let request = produce_to(metadata::ORDERS_AGAIN, 0, 1, idempotent(host.now, 7, 0, 1, &["b"]));
    assert_eq!(produced(&host.call(&request)), (0, 0));
}
