//! Leaders: acknowledgements and ISR changes.

use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;

use super::*;

#[test]
fn acknowledged_records_are_on_every_in_sync_replica() {
    on_three_brokers(&[], |cluster| {
        assert_eq!(acknowledged(cluster, 1, &["a", "b"]), 0);
        assert_eq!(acknowledged(cluster, 1, &["c"]), 2);
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 1), ["a", "b", "c"]);
    });
}

#[test]
fn unreplicated_record_is_neither_acknowledged_nor_read() {
    on_three_brokers(&[], |cluster| {
        cluster.partition(1, 3);
        cluster.advance(seconds(1));
        let ticket = produce(cluster, 1, -1, &["a"]);
        let fast = produce(cluster, 1, 1, &["b"]);
        assert_eq!(produced(cluster, fast), Some((0, 1)), "acks=1 does not wait for followers");
        cluster.advance(seconds(2));
        assert_eq!(produced(cluster, ticket), None);
        assert_eq!(read(cluster, 1), [""; 0]);
        cluster.heal();
        cluster.advance(seconds(2));
        assert_eq!(produced(cluster, ticket), Some((0, 0)));
        assert_eq!(read(cluster, 1), ["a", "b"]);
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn lagging_follower_leaves_and_rejoins_isr() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 3);
        produce(cluster, 1, 1, &["b"]);
        cluster.advance(seconds(50));
        assert_eq!(state(cluster), "1 / 1,2");
        acknowledged(cluster, 1, &["c"]);
        cluster.heal();
        cluster.advance(seconds(3));
        assert_eq!(state(cluster), "1 / 1,2,3");
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn killed_follower_delays_writes_only_briefly() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.kill(3, None);
        let ticket = produce(cluster, 1, -1, &["b"]);
        assert_eq!(produced(cluster, ticket), None);
        cluster.advance(millis(400));
        assert_eq!(
            produced(cluster, ticket),
            Some((0, 1)),
            "without waiting for the controller to find it gone"
        );
        assert_eq!(state(cluster), "1 / 1,2");
    });
}

#[test]
fn acks_all_is_rejected_below_min_insync_replicas() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        for id in [2, 3] {
            cluster.kill(id, None);
            cluster.fence(id);
        }
        assert_eq!(state(cluster), "1 / 1");
        let ticket = produce(cluster, 1, -1, &["b"]);
        assert_eq!(produced(cluster, ticket), Some((19, -1)), "NOT_ENOUGH_REPLICAS");
        let ticket = produce(cluster, 1, 1, &["c"]);
        assert_eq!(produced(cluster, ticket), Some((0, 1)));
        assert_eq!(read(cluster, 1), ["a"], "records below min.insync.replicas are not committed");
        cluster.start(2);
        cluster.advance(seconds(2));
        assert_eq!(read(cluster, 1), ["a", "c"]);
    });
}

#[test]
fn delete_records_waits_for_every_replica() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a", "b"]);
        acknowledged(cluster, 1, &["c"]);
        let delete = |cluster: &mut Cluster, offset| {
            let partition = DeleteRecordsPartition { partition_index: 0, offset };
            let topic = DeleteRecordsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
            cluster.send(1, 2, &DeleteRecordsRequest { topics: vec![topic], timeout_ms: 5_000 })
        };
        let result = |cluster: &mut Cluster, ticket| {
            let response = cluster.take::<DeleteRecordsRequest>(ticket)?;
            let partition = &response.topics[0].partitions[0];
            Some((partition.error_code, partition.low_watermark))
        };
        let ticket = delete(cluster, 2);
        cluster.advance(seconds(1));
        assert_eq!(result(cluster, ticket), Some((0, 2)));
        for broker in [1, 2, 3] {
            assert_eq!(fetch(cluster, broker, 1).error_code, 1, "OFFSET_OUT_OF_RANGE");
        }
        cluster.partition(1, 3);
        cluster.advance(seconds(1));
        let ticket = delete(cluster, 3);
        assert_eq!(result(cluster, ticket), None);
        cluster.advance(seconds(6));
        assert_eq!(result(cluster, ticket), Some((7, 2)), "REQUEST_TIMED_OUT");
    });
}

/// Requests that waited for followers then wait for the sync.
#[test]
fn delayed_requests_complete_when_followers_are_removed() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a", "b"]);
        cluster.partition(1, 2);
        cluster.partition(1, 3);
        let written = produce(cluster, 1, -1, &["c"]);
        let partition = DeleteRecordsPartition { partition_index: 0, offset: 1 };
        let topic = DeleteRecordsTopic { name: TOPIC.to_owned(), partitions: vec![partition] };
        let deleted = cluster.send(1, 2, &DeleteRecordsRequest { topics: vec![topic], timeout_ms: 5_000 });
        assert_eq!(produced(cluster, written), None);
        let id = cluster.id(0);
        let alone = PartitionChangeRecord {
            partition_id: 0,
            topic_id: id.topic_id.0,
            replicas: Some(vec![1]),
            isr: Some(vec![1]),
            ..Default::default()
        };
        cluster.controller().append(&[alone.into()]);
        cluster.publish();
        cluster.advance(millis(100));
        assert_eq!(produced(cluster, written), Some((0, 2)));
        let response = cluster.take::<DeleteRecordsRequest>(deleted).expect("no other replica remains");
        assert_eq!(response.topics[0].partitions[0].low_watermark, 1);
    });
}

#[test]
fn produce_with_timeout_zero_does_not_wait_for_followers() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        cluster.advance(seconds(1));
        let partition_data =
            vec![PartitionProduceData { index: 0, records: Some(batch(cluster.now, &["b"])) }];
        let topic =
            TopicProduceData { topic_id: cluster.id(0).topic_id.0, partition_data, ..Default::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: 0, topic_data: vec![topic], ..Default::default() };
        let ticket = cluster.send(1, PRODUCE_VERSION, &request);
        cluster.advance(millis(1));
        assert_eq!(produced(cluster, ticket), Some((7, -1)), "REQUEST_TIMED_OUT");
    });
}
