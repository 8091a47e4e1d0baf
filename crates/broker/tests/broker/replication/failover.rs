//! Leaders that fail, and return with unreplicated records.

use std::path::Path;

use ottla_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::CrashMode;

use super::*;

#[test]
fn new_leader_has_all_acknowledged_records() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        acknowledged(cluster, 1, &["b"]);
        cluster.kill(1, None);
        cluster.fence(1);
        assert_eq!(state(cluster), "2 / 2,3");
        cluster.advance(millis(100));
        assert_eq!(read(cluster, 2), ["a", "b"]);
        assert_eq!(acknowledged(cluster, 2, &["c"]), 2);
        cluster.start(1);
        cluster.advance(seconds(2));
        assert_eq!(state(cluster), "2 / 1,2,3");
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn former_leader_truncates_unreplicated_records() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        cluster.partition(1, 3);
        cluster.advance(seconds(1));
        let lost = produce(cluster, 1, -1, &["lost", "lost"]);
        cluster.kill(1, None);
        cluster.fence(1);
        acknowledged(cluster, 2, &["b"]);
        assert_eq!(produced(cluster, lost), None, "it was never acknowledged");
        cluster.heal();
        cluster.start(1);
        cluster.advance(seconds(2));
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 1), ["a", "b"]);
    });
}

#[test]
fn replaced_leader_acknowledges_nothing() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        for other in [0, 2, 3] {
            cluster.partition(1, other);
        }
        cluster.fence(1);
        assert_eq!(state(cluster), "2 / 2,3");
        let lost = produce(cluster, 1, -1, &["lost"]);
        acknowledged(cluster, 2, &["b"]);
        cluster.advance(seconds(11));
        assert_eq!(produced(cluster, lost), Some((7, -1)), "REQUEST_TIMED_OUT");
        let lost = produce(cluster, 1, -1, &["lost, too"]);
        cluster.heal();
        assert_eq!(produced(cluster, lost), Some((6, -1)), "NOT_LEADER_OR_FOLLOWER, as soon as it knows");
        cluster.advance(seconds(3));
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 2), ["a", "b"]);
    });
}

/// Sends a consumer's ListOffsets, and returns the error code and the offset.
pub fn list_offsets(cluster: &mut Cluster, from: i32, timestamp: i64) -> (i16, i64) {
    list_offsets_of(cluster, from, TOPIC, timestamp)
}

pub fn list_offsets_of(cluster: &mut Cluster, from: i32, topic: &str, timestamp: i64) -> (i16, i64) {
    let partition = ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions: vec![partition] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let ticket = cluster.send(from, 10, &request);
    let response = cluster.take::<ListOffsetsRequest>(ticket).expect("a response at once");
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.offset)
}

/// Source: Kafka `Partition.fetchOffsetForTimestamp`.
#[test]
fn new_leader_lists_only_offsets_below_its_high_watermark() {
    on_three_brokers(&[], |cluster| {
        let first = cluster.now.wall.0;
        acknowledged(cluster, 1, &["a"]);
        cluster.advance(seconds(1));
        cluster.partition(1, 3);
        cluster.partition(2, 3);
        let _ = produce(cluster, 1, 1, &["b"]);
        cluster.kill(1, None);
        cluster.fence(1);
        assert_eq!(state(cluster), "2 / 2,3");
        const OFFSET_NOT_AVAILABLE: i16 = 78;
        assert_eq!(list_offsets(cluster, 2, first), (0, 0));
        assert_eq!(list_offsets(cluster, 2, first + 1), (OFFSET_NOT_AVAILABLE, -1));
        assert_eq!(list_offsets(cluster, 2, -1), (OFFSET_NOT_AVAILABLE, -1));
    });
}

#[test]
fn two_fast_failovers_leave_logs_equal() {
    // KAFKA-6361.
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        cluster.partition(1, 3);
        cluster.advance(seconds(1));
        produce(cluster, 1, 1, &["one", "one"]);
        cluster.kill(1, None);
        cluster.fence(1);
        cluster.partition(2, 3);
        cluster.advance(seconds(1));
        produce(cluster, 2, 1, &["two"]);
        cluster.kill(2, None);
        cluster.fence(2);
        assert_eq!(state(cluster), "3 / 3");
        acknowledged(cluster, 3, &["b", "c", "d"]);
        cluster.heal();
        cluster.start(1);
        cluster.start(2);
        cluster.advance(seconds(3));
        assert_eq!(state(cluster), "3 / 1,2,3");
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 3), ["a", "b", "c", "d"]);
    });
}

#[test]
fn records_survive_power_loss_of_any_one_node() {
    // KIP-966: the replica that lost its tail must not lead before it has it again.
    for victim in [1, 2, 3] {
        on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
            for value in ["a", "b", "c"] {
                acknowledged(cluster, 1, &[value]);
            }
            cluster.kill(victim, Some(CrashMode::LoseUnsynced));
            cluster.fence(victim);
            cluster.start(victim);
            cluster.advance(seconds(2));
            let leader = if victim == 1 { 2 } else { 1 };
            assert_eq!(state(cluster), format!("{leader} / 1,2,3"));
            assert_equal_logs(cluster, &[1, 2, 3]);
            assert_eq!(read(cluster, leader), ["a", "b", "c"]);
        });
    }
}

#[test]
fn replica_in_failed_directory_does_not_rejoin_isr() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.advance(seconds(3));
        cluster.fail_disk(3);
        cluster.advance(seconds(3));
        assert_eq!(state(cluster), "1 / 1,2");
        // Nothing is written meanwhile.
        cluster.advance(seconds(60));
        assert_eq!(state(cluster), "1 / 1,2");
    });
}

#[test]
fn delayed_produce_gets_new_leader_on_leader_change() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        [2, 3].into_iter().for_each(|other| cluster.partition(1, other));
        cluster.advance(seconds(1));
        let waiting = produce(cluster, 1, -1, &["b"]);
        let id = cluster.id(0);
        let leader = 2;
        let change =
            PartitionChangeRecord { partition_id: 0, topic_id: id.topic_id.0, leader, ..Default::default() };
        cluster.controller().append(&[change.into()]);
        cluster.publish();
        let response = cluster.take::<ProduceRequest>(waiting).expect("a response");
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.current_leader.leader_id), (6, leader));
        assert_eq!(response.node_endpoints[0].node_id, leader);
    });
}

/// Seeds 9006547 and 9006817: a cluster that was restored from a backup has used leader epoch 1 for the
/// offset 1. The true history has that epoch too, but only from offset 3 on.
#[test]
fn follower_diverges_if_its_last_epoch_begins_later_on_the_leader() {
    let cluster = &mut Cluster::new(2, 1, &[]);
    create(cluster, &[1, 2], &[]);
    for value in ["a", "b", "c"] {
        acknowledged(cluster, 1, &[value]);
    }
    tiered::change(cluster, 1, &[1, 2], &[1, 2]);
    acknowledged(cluster, 1, &["d"]);
    cluster.kill(2, None);

    let mut fetch_after_epoch = |last_fetched_epoch, fetch_offset| {
        let partition = FetchPartition {
            fetch_offset,
            last_fetched_epoch,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic_id = cluster.id(0).topic_id.0;
        let topics = vec![FetchTopic { topic_id, partitions: vec![partition], ..Default::default() }];
        let ticket = cluster.send(1, 13, &FetchRequest { replica_id: 2, topics, ..Default::default() });

        let data = cluster.take::<FetchRequest>(ticket).unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!(data.error_code, 0);
        (data.diverging_epoch.epoch, data.diverging_epoch.end_offset)
    };

    assert_eq!(fetch_after_epoch(1, 2), (0, 3));
    assert_eq!(fetch_after_epoch(0, 2), (-1, -1));
    assert_eq!(fetch_after_epoch(1, 3), (-1, -1), "the follower's epoch may have no record yet");
}

/// The follower would otherwise truncate and fetch the same records forever.
#[test]
fn follower_catches_up_although_the_leaders_checkpoint_has_its_epoch_begin_later() {
    let cluster = &mut Cluster::new(2, 1, &[("replica.fetch.max.bytes", "1")]);
    create(cluster, &[1, 2], &[]);
    acknowledged(cluster, 1, &["a"]);
    tiered::change(cluster, 1, &[1, 2], &[1, 2]);
    acknowledged(cluster, 1, &["b"]);
    tiered::crash(cluster, 2, None);
    for _ in 0..8 {
        acknowledged(cluster, 1, &["c"]);
    }

    cluster.stop(1);
    let checkpoint = Path::new("/data/orders-0/leader-epoch-checkpoint");
    cluster.disk(1).corrupt(checkpoint, |bytes| *bytes = b"0\n2\n0 0\n1 9\n".to_vec());
    cluster.broker(1).boot(true);

    cluster.start(2);
    cluster.advance(seconds(5));
    assert_equal_logs(cluster, &[1, 2]);
}

/// The follower would otherwise truncate forever, and make a stray copy each time.
#[test]
fn follower_stops_truncating_if_the_leaders_checkpoint_has_its_epoch_end_earlier() {
    let cluster = &mut Cluster::new(2, 1, &[("replica.fetch.max.bytes", "1")]);
    create(cluster, &[1, 2], &[]);
    acknowledged(cluster, 1, &["a"]);
    tiered::crash(cluster, 2, None);
    for _ in 0..8 {
        acknowledged(cluster, 1, &["b"]);
    }
    tiered::change(cluster, 1, &[1, 2], &[1]);
    acknowledged(cluster, 1, &["c"]);

    cluster.stop(1);
    let checkpoint = Path::new("/data/orders-0/leader-epoch-checkpoint");
    cluster.disk(1).corrupt(checkpoint, |bytes| *bytes = b"0\n2\n0 0\n1 3\n".to_vec());
    cluster.broker(1).boot(true);

    cluster.start(2);
    cluster.advance(seconds(5));
    let entries = cluster.disk(2).list(Path::new("/data")).unwrap();
    let stray_count = entries.iter().filter(|entry| entry.name.ends_with("-stray")).count();
    assert!((1..=4).contains(&stray_count), "{stray_count} stray copies");
}
