//! Transactional offset commits.

use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, PAYMENTS, TRANSACTIONS, leader};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::types::TopicId;

use super::producer::{GROUP, Producer, broker, call, run_briefly};
use crate::data_plane::setup;

/// Returns the group's committed offset and the error code for `orders-0`.
fn fetched(host: &mut BrokerHost, require_stable: bool) -> (i64, i16) {
    let topic = OffsetFetchRequestTopics {
        name: ORDERS.name.to_owned(),
        partition_indexes: vec![0],
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
    let response = call(host, 9, &request);
    let partition = &response.groups[0].topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}

#[test]
fn offsets_become_visible_when_transaction_commits() {
    for level in [0, 1, 2] {
        let mut host = broker(level);
        let mut producer = Producer::new(&mut host, level);
        let unstable = (-1, ErrorCode::UNSTABLE_OFFSET_COMMIT.0);
        assert_eq!(producer.commit_offset(&mut host, 5), 0, "level {level}");
        assert_eq!(fetched(&mut host, false), (-1, 0), "level {level}: not yet");
        assert_eq!(fetched(&mut host, true), unstable);
        producer.commit(&mut host);
        assert_eq!(fetched(&mut host, true), (5, 0));
        assert_eq!(producer.commit_offset(&mut host, 9), 0);
        producer.abort(&mut host);
        assert_eq!(fetched(&mut host, true), (5, 0), "level {level}: the aborted offset is discarded");
        host.restart();
        run_briefly(&mut host);
        assert_eq!(fetched(&mut host, true), (5, 0));
    }
}

#[test]
fn records_and_offsets_commit_atomically() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    producer.send(&mut host, 1, &["a"]);
    producer.commit_offset(&mut host, 3);
    producer.commit_offset(&mut host, 4);
    producer.commit(&mut host);
    assert_eq!(fetched(&mut host, true), (4, 0));
    assert_eq!(super::committed_of(&mut host, 1), ["a"]);
}

#[test]
fn offsets_outside_transaction_are_rejected() {
    let mut host = broker(0);
    let producer = Producer::new(&mut host, 0);
    for (version, error) in [(3, ErrorCode::INVALID_TXN_STATE), (4, ErrorCode::TRANSACTION_ABORTABLE)] {
        let response = call(&mut host, version, &producer.offset_commit(5));
        assert_eq!(response.topics[0].partitions[0].error_code, error.0, "version {version}");
    }
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    let epoch = producer.producer_epoch;
    producer.producer_epoch += 1;
    assert_eq!(producer.commit_offset(&mut host, 5), ErrorCode::INVALID_PRODUCER_EPOCH.0);
    producer.producer_epoch = epoch;
    host.publish(&[leader(OFFSETS, 0, -1)]);
    assert_eq!(producer.commit_offset(&mut host, 5), ErrorCode::NOT_COORDINATOR.0);
}

#[test]
fn txn_offset_commit_rejects_only_unknown_partitions() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    let partition = |index| TxnOffsetCommitRequestPartition {
        partition_index: index,
        committed_offset: 7,
        ..Default::default()
    };
    let topic = |name: &str, partitions| TxnOffsetCommitRequestTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    };
    let commit = |topics| TxnOffsetCommitRequest { topics, ..producer.offset_commit(7) };
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
    let both =
        commit(vec![topic("orders", vec![partition(0), partition(9)]), topic("nowhere", vec![partition(0)])]);
    let nothing = commit(vec![topic("nowhere", vec![partition(0)])]);
    let no_group = TxnOffsetCommitRequest { group_id: String::new(), ..producer.offset_commit(7) };
    let mut errors = |request: &TxnOffsetCommitRequest| {
        let response = call(&mut host, 5, request);
        let topics = response.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter();
            (topic.name.clone(), partitions.map(|p| (p.partition_index, p.error_code)).collect::<Vec<_>>())
        });
        topics.collect::<Vec<_>>()
    };
    assert_eq!(
        errors(&both),
        [("orders".to_owned(), vec![(0, 0), (9, unknown)]), ("nowhere".to_owned(), vec![(0, unknown)])]
    );
    assert_eq!(errors(&nothing), [("nowhere".to_owned(), vec![(0, unknown)])]);
    assert_eq!(errors(&no_group), [("orders".to_owned(), vec![(0, ErrorCode::INVALID_GROUP_ID.0)])]);
    producer.commit(&mut host);
    assert_eq!(fetched(&mut host, true), (7, 0));
}

#[test]
fn newest_version_names_topics_by_id() {
    let mut host = broker(2);
    let mut producer = Producer::new(&mut host, 2);
    let topic = |id: TopicId| TxnOffsetCommitRequestTopic {
        topic_id: id.0,
        partitions: vec![TxnOffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }],
        ..Default::default()
    };
    let topics = vec![topic(ORDERS.id), topic(PAYMENTS.id)];
    let response = call(&mut host, 6, &TxnOffsetCommitRequest { topics, ..producer.offset_commit(7) });
    let errors: Vec<_> = response.topics.iter().map(|t| (t.topic_id, t.partitions[0].error_code)).collect();
    assert_eq!(errors, [(ORDERS.id.0, 0), (PAYMENTS.id.0, ErrorCode::UNKNOWN_TOPIC_ID.0)]);
    producer.commit(&mut host);
    assert_eq!(fetched(&mut host, true), (7, 0));
}

#[test]
fn add_offsets_to_txn_succeeds_before_offsets_topic_exists() {
    let topics = vec![ORDERS, TRANSACTIONS];
    let mut host = setup::start(Options { topics, ..Options::default() });
    run_briefly(&mut host);
    let mut producer = Producer::new(&mut host, 0);
    let added = AddOffsetsToTxnRequest {
        transactional_id: producer.transactional_id.clone(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        group_id: GROUP.to_owned(),
    };
    assert_eq!(call(&mut host, 3, &added).error_code, 0);
    host.publish(&metadata::create(OFFSETS));
    run_briefly(&mut host);
    assert_eq!(producer.commit_offset(&mut host, 5), 0);
    producer.commit(&mut host);
    assert_eq!(fetched(&mut host, true), (5, 0));
}
