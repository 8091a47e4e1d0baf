//! Leaders whose disk is full or stalled.

use super::*;

const KAFKA_STORAGE_ERROR: i16 = 56;

fn assert_rejected(cluster: &mut Cluster, leader: i32) {
    let ticket = produce(cluster, leader, -1, &["rejected"]);
    assert_eq!(produced(cluster, ticket), Some((KAFKA_STORAGE_ERROR, -1)));
}

#[test]
fn leader_with_full_disk_hands_over_and_rejoins_when_there_is_space() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.set_free_space(1, 0);
        cluster.advance(seconds(2));
        assert_rejected(cluster, 1);
        cluster.advance(seconds(2));
        assert_eq!(state(cluster), "2 / 2,3");
        for _ in 0..10 {
            acknowledged(cluster, 2, &["b"]);
            cluster.advance(seconds(10));
            assert_eq!(state(cluster), "2 / 2,3");
        }
        cluster.set_free_space(1, 1 << 30);
        cluster.advance(seconds(5));
        assert_eq!(state(cluster), "2 / 1,2,3");
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn leader_with_stalled_disk_hands_over_and_rejoins_when_it_recovers() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.set_stalled(1, true);
        cluster.advance(seconds(100));
        assert_eq!(state(cluster), "2 / 2,3");
        acknowledged(cluster, 2, &["b"]);
        cluster.set_stalled(1, false);
        cluster.advance(seconds(5));
        assert_eq!(state(cluster), "2 / 1,2,3");
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn last_in_sync_replica_keeps_its_leadership_on_full_disk() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        (1..=3).for_each(|broker| cluster.set_free_space(broker, 0));
        for leader in [1, 2, 3, 3] {
            cluster.advance(seconds(2));
            assert_rejected(cluster, leader);
        }
        assert_eq!(state(cluster), "3 / 3");
        assert_eq!(read(cluster, 3), ["a"]);
    });
}

#[test]
fn broker_opens_one_fetch_connection_per_shard_to_one_leader() {
    let mut cluster = Cluster::new(2, 8, &[]);
    for topic in 0..4 {
        cluster.controller().create_ok(assigned(&format!("topic{topic}"), &[&[1, 2][..]; 8]));
        cluster.publish();
    }
    assert_eq!(cluster.connections_between(2, 1), 8);
}
