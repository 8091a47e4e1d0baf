//! Transactions whose coordinator and partitions are on different brokers.

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use ottla_protocol::messages::end_txn_request::EndTxnRequest;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic,
};

use super::*;

const ID: &str = "x";

/// A transactional producer. Broker 2 is its coordinator, and broker 1 leads the partition.
pub struct Producer {
    id: i64,
    epoch: i16,
    sequence: i32,
}

pub fn begin(cluster: &mut Cluster) -> Producer {
    let log =
        with_configs(assigned("__transaction_state", &[&[2, 3]]), &[("cleanup.policy", Some("compact"))]);
    if cluster.controller().image().topics.by_name("__transaction_state").is_none() {
        cluster.controller().create_ok(log);
        cluster.publish();
        cluster.advance(seconds(1));
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let ticket = cluster.send(2, 4, &request);
    cluster.advance(millis(100));
    let response = cluster.take::<InitProducerIdRequest>(ticket).expect("a coordinator that serves");
    assert_eq!(response.error_code, 0);
    Producer { id: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
}

impl Producer {
    /// Adds the partition to the transaction, as clients before transaction version 2 do.
    pub fn add(&self, cluster: &mut Cluster, coordinator: i32) {
        let topic = AddPartitionsToTxnTopic { name: TOPIC.to_owned(), partitions: vec![0] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.to_owned(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![topic],
            ..Default::default()
        };
        let ticket = cluster.send(coordinator, 3, &request);
        cluster.advance(millis(100));
        let response = cluster.take::<AddPartitionsToTxnRequest>(ticket).unwrap();
        let partition = &response.results_by_topic_v3_and_below[0].results_by_partition[0];
        assert_eq!(partition.partition_error_code, 0);
    }

    /// Produces a batch in the transaction, and returns the error code.
    pub fn write(&mut self, cluster: &mut Cluster, value: &str) -> i16 {
        let records = transactional(cluster.now, (self.id, self.epoch), self.sequence, &[value]);
        self.sequence += 1;
        let data = PartitionProduceData { index: 0, records: Some(records) };
        let topic =
            TopicProduceData { name: TOPIC.to_owned(), partition_data: vec![data], ..Default::default() };
        let request = ProduceRequest {
            transactional_id: Some(ID.to_owned()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![topic],
        };
        let ticket = cluster.send(1, 11, &request);
        cluster.advance(millis(100));
        produced(cluster, ticket).expect("a write that is verified").0
    }

    pub fn end(&self, cluster: &mut Cluster, coordinator: i32, committed: bool) {
        let request = EndTxnRequest {
            transactional_id: ID.to_owned(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let ticket = cluster.send(coordinator, 4, &request);
        cluster.advance(millis(500));
        assert_eq!(cluster.take::<EndTxnRequest>(ticket).unwrap().error_code, 0);
    }
}

/// Returns the values and the number of aborted transactions in a `read_committed` fetch.
fn committed(cluster: &mut Cluster, from: i32) -> (Vec<String>, usize) {
    let consumer = FetchRequest { isolation_level: 1, ..Default::default() };
    let data = fetch_with(cluster, from, 0, consumer);
    (values(&data), data.aborted_transactions.map_or(0, |aborted| aborted.len()))
}

#[test]
fn transaction_markers_reach_every_replica() {
    on_three_brokers(&[], |cluster| {
        let mut producer = begin(cluster);
        producer.add(cluster, 2);
        assert_eq!(producer.write(cluster, "a"), 0);
        assert_eq!(committed(cluster, 1), (vec![], 0));
        producer.end(cluster, 2, true);
        assert_eq!(committed(cluster, 1), (vec!["a".to_owned()], 0));
        producer.add(cluster, 2);
        assert_eq!(producer.write(cluster, "b"), 0);
        producer.end(cluster, 2, false);
        assert_eq!(committed(cluster, 1), (vec!["a".to_owned(), "b".to_owned()], 1));
        cluster.advance(seconds(1));
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(committed(cluster, 3).1, 1, "a follower knows as much");
    });
}

#[test]
fn write_outside_transaction_is_rejected_by_remote_coordinator() {
    on_three_brokers(&[], |cluster| {
        let mut producer = begin(cluster);
        assert_eq!(producer.write(cluster, "a"), 120, "TRANSACTION_ABORTABLE");
    });
}

#[test]
fn offset_commits_do_not_accumulate_while_coordinator_hangs() {
    on_three_brokers(&[], |cluster| {
        cluster.controller().create_ok(assigned("__consumer_offsets", &[&[1]]));
        let producer = begin(cluster);
        cluster.pause(2);

        let topic = TxnOffsetCommitRequestTopic {
            name: TOPIC.to_owned(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.to_owned(),
            group_id: "readers".to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let tickets = [(); 3].map(|()| cluster.send(1, 4, &request));

        // The verification of the first commit fails after `request.timeout.ms`.
        cluster.advance(seconds(31));
        let errors = tickets.map(|ticket| {
            let response = cluster.take::<TxnOffsetCommitRequest>(ticket)?;
            Some(ErrorCode(response.topics[0].partitions[0].error_code))
        });
        assert_eq!(errors, [Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS); 3]);
    });
}

#[test]
fn markers_wait_for_partition_without_leader() {
    // KAFKA-20734: a partition without a leader was treated as deleted, and committed records vanished.
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[]);
        create(&mut cluster, &[1], &[]);
        let mut producer = begin(&mut cluster);
        producer.add(&mut cluster, 2);
        assert_eq!(producer.write(&mut cluster, "a"), 0);
        cluster.kill(1, None);
        cluster.fence(1);
        assert_eq!(state(&mut cluster), "-1 / ");
        producer.end(&mut cluster, 2, true);
        cluster.advance(seconds(5));
        cluster.start(1);
        cluster.advance(seconds(2));
        assert_eq!(committed(&mut cluster, 1), (vec!["a".to_owned()], 0));
    }
}

#[test]
fn markers_wait_for_unreachable_leader() {
    on_three_brokers(&[], |cluster| {
        let mut producer = begin(cluster);
        producer.add(cluster, 2);
        assert_eq!(producer.write(cluster, "a"), 0);
        cluster.partition(1, 2);
        producer.end(cluster, 2, true);
        assert_eq!(committed(cluster, 1), (vec![], 0), "the marker has not come");
        cluster.heal();
        cluster.advance(seconds(2));
        assert_eq!(committed(cluster, 1), (vec!["a".to_owned()], 0));
    });
}

#[test]
fn new_coordinator_completes_prepared_transaction() {
    on_three_brokers(&[], |cluster| {
        let mut producer = begin(cluster);
        producer.add(cluster, 2);
        assert_eq!(producer.write(cluster, "a"), 0);
        cluster.partition(1, 2);
        producer.end(cluster, 2, true);
        cluster.kill(2, None);
        cluster.fence(2);
        cluster.heal();
        cluster.advance(seconds(2));
        assert_eq!(committed(cluster, 1), (vec!["a".to_owned()], 0));
        producer.add(cluster, 3);
    });
}

#[test]
fn coordinators_use_request_timeout_and_fetchers_replica_socket_timeout() {
    let mut cluster =
        Cluster::new(3, 1, &[("request.timeout.ms", "7000"), ("replica.socket.timeout.ms", "8000")]);
    create(&mut cluster, &[1, 2, 3], &[]);
    let mut producer = begin(&mut cluster);
    producer.add(&mut cluster, 2);
    assert_eq!(producer.write(&mut cluster, "a"), 0);
    producer.end(&mut cluster, 2, true);
    let apis = [ApiKey::AddPartitionsToTxn, ApiKey::WriteTxnMarkers, ApiKey::Fetch];
    assert_eq!(apis.map(|api| cluster.timeouts[&api]), [seconds(7), seconds(7), seconds(8)]);
}
