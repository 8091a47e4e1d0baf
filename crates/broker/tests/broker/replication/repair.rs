//! A corrupt range is repaired from another replica, or skipped on request
//! (docs/design/recovery.md#corrupt-ranges).

use std::path::Path;

use ottla_metadata::image::ConfigResource;
use ottla_protocol::error::ErrorCode;

use super::*;

const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";
const VALUES: [&str; 4] = ["a", "b", "c", "d"];
/// The config with which recovery cannot restore a batch from the journal.
pub const UNJOURNALED: (&str, &str) = ("ack.durability", "replicated");

fn write(cluster: &mut Cluster) {
    VALUES.into_iter().for_each(|value| _ = acknowledged(cluster, 1, &[value]));
    cluster.advance(seconds(6));
}

/// Kills the brokers, flips a bit in one batch of each, and starts them again.
fn corrupt(cluster: &mut Cluster, batches: &[(i32, usize)]) {
    for (id, _) in batches {
        cluster.kill(*id, None);
        cluster.fence(*id);
    }
    for (id, index) in batches {
        cluster.disk(*id).corrupt(Path::new(SEGMENT), |bytes| {
            let size = bytes.len() / VALUES.len();
            bytes[index * size + size - 2] ^= 1;
        });
        cluster.disk(*id).evict();
        cluster.start_trusted(*id);
    }
}

#[test]
fn follower_repairs_its_log_after_a_crash() {
    on_three_brokers(&[UNJOURNALED], |cluster| {
        write(cluster);
        corrupt(cluster, &[(2, 1)]);
        cluster.advance(seconds(6));
        assert_eq!(
            (state(cluster).as_str(), read(cluster, 2)),
            ("1 / 1,2,3", VALUES.map(String::from).into())
        );
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn running_leader_repairs_what_a_read_finds_and_returns_a_retriable_error_meanwhile() {
    on_three_brokers(&[UNJOURNALED], |cluster| {
        write(cluster);
        cluster.stop(1);
        cluster.start_trusted(1);
        cluster.advance(seconds(2));
        for id in [2, 3] {
            cluster.stop(id);
            cluster.start_trusted(id);
            cluster.advance(seconds(2));
        }
        assert_eq!(state(cluster), "1 / 1,2,3");
        cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| bytes[65] ^= 1);
        cluster.disk(1).evict();
        assert_eq!(fetch(cluster, 1, 0).error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
        cluster.advance(seconds(1));
        assert_eq!(read(cluster, 1), VALUES);
        assert_eq!(acknowledged(cluster, 1, &["e"]), 4);
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn replicas_with_different_corrupt_batches_repair_each_other() {
    on_three_brokers(&[("min.insync.replicas", "2"), UNJOURNALED], |cluster| {
        write(cluster);
        corrupt(cluster, &[(3, 0), (2, 1), (1, 2)]);
        cluster.advance(seconds(20));
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 1), VALUES);
    });
}

#[test]
fn last_replica_to_stop_repairs_its_last_batch() {
    on_three_brokers(&[UNJOURNALED], |cluster| {
        write(cluster);
        [3, 2, 1].into_iter().for_each(|id| cluster.stop(id));
        cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| {
            let last = bytes.len() - bytes.len() / VALUES.len();
            bytes[last + 11] ^= 4;
        });

        for id in [1, 2, 3] {
            cluster.start_trusted(id);
        }
        cluster.advance(seconds(20));
        assert_equal_logs(cluster, &[1, 2, 3]);
        assert_eq!(read(cluster, 1), VALUES);
    });
}

#[test]
fn last_eligible_replica_leads_with_a_corrupt_range_until_another_repairs_it() {
    let mut cluster = Cluster::new(3, 1, &[]);
    create(&mut cluster, &[1, 2], &[("min.insync.replicas", "2"), UNJOURNALED]);
    write(&mut cluster);
    cluster.kill(2, None);
    cluster.fence(2);
    corrupt(&mut cluster, &[(1, 1)]);
    cluster.advance(seconds(6));
    assert_eq!(state(&mut cluster), "1 / 1");
    cluster.start_trusted(2);
    cluster.advance(seconds(12));
    assert_eq!(state(&mut cluster), "1 / 1,2");
    assert_equal_logs(&cluster, &[1, 2]);
}

#[test]
fn range_without_an_intact_copy_is_skipped_only_on_request() {
    for replicas in [&[1][..], &[1, 2]] {
        let mut cluster = Cluster::new(3, 1, &[]);
        create(&mut cluster, replicas, &[UNJOURNALED]);
        write(&mut cluster);
        replicas.iter().rev().for_each(|id| cluster.stop(*id));
        for id in replicas {
            cluster.disk(*id).corrupt(Path::new(SEGMENT), |bytes| bytes[100] ^= 1);
            cluster.start_trusted(*id);
        }
        cluster.advance(seconds(3));
        assert_ne!(fetch(&mut cluster, 1, 1).error_code, 0);
        cluster.advance(seconds(60));
        assert_eq!(fetch(&mut cluster, 1, 1).error_code, ErrorCode::CORRUPT_MESSAGE.0);
        let leader = state(&mut cluster)[..1].parse().unwrap();
        assert_eq!(acknowledged(&mut cluster, leader, &["e"]), 4);
        cluster.advance(seconds(1));
        assert_eq!(values(&fetch(&mut cluster, 1, 2)), ["c", "d", "e"]);

        let resource = ConfigResource::cluster_default();
        cluster.controller().store_config(&resource, "ottla.skip.corrupt.ranges", Some("orders-0@1"));
        cluster.publish();
        cluster.advance(seconds(10));
        assert_eq!(read(&mut cluster, 1), ["a", "c", "d", "e"]);
        assert_equal_logs(&cluster, replicas);
    }
}

#[test]
fn skip_keeps_the_batches_of_a_range_that_another_replica_has() {
    let mut cluster = Cluster::new(3, 1, &[]);
    create(&mut cluster, &[1, 2], &[UNJOURNALED]);
    write(&mut cluster);
    [2, 1].into_iter().for_each(|id| cluster.stop(id));
    for (id, batches) in [(1, 0..3), (2, 1..2)] {
        cluster.disk(id).corrupt(Path::new(SEGMENT), |bytes| {
            let size = bytes.len() / VALUES.len();
            batches.for_each(|index| bytes[index * size + size - 2] ^= 1);
        });
        cluster.start_trusted(id);
    }
    for _ in 0..3 {
        cluster.advance(seconds(3));
        [1, 2].into_iter().for_each(|id| _ = fetch(&mut cluster, id, 1));
    }
    let resource = ConfigResource::cluster_default();
    cluster.controller().store_config(&resource, "ottla.skip.corrupt.ranges", Some("orders-0@0,orders-0@1"));
    cluster.publish();
    cluster.advance(seconds(10));
    assert_eq!([1, 2].map(|id| read(&mut cluster, id)), [["a", "c", "d"]; 2]);
}
