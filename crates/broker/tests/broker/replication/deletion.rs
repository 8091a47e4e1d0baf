//! Records stay deleted after an acknowledged DeleteRecords, whichever replica leads next.

use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_storage::io::simulated::CrashMode;

use super::failover::list_offsets;
use super::*;

/// Deletes the records before `offset` on broker 1. Returns the error code.
pub fn delete_before(cluster: &mut Cluster, offset: i64) -> i16 {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let ticket = cluster.send(1, 2, &DeleteRecordsRequest { topics, timeout_ms: 2_000 });
    loop {
        if let Some(response) = cluster.take::<DeleteRecordsRequest>(ticket) {
            return response.topics[0].partitions[0].error_code;
        }
        cluster.advance(millis(10));
    }
}

#[test]
fn deletion_survives_power_loss_of_all_replicas_and_leader_change() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a", "b", "c"]);
        assert_eq!(delete_before(cluster, 2), 0);
        (1..=3).for_each(|id| cluster.kill(id, Some(CrashMode::LoseUnsynced)));
        (1..=3).for_each(|id| cluster.fence(id));
        (1..=3).for_each(|id| cluster.start(id));
        // A follower backs off if its first fetch finds that the leader is still opening the log.
        cluster.advance(millis(10));
        assert_eq!(state(cluster), "3 / 1,2,3");
        assert_eq!(list_offsets(cluster, 3, -2), (0, 2));
        cluster.advance(seconds(2));
        assert_eq!([1, 2, 3].map(|id| fetch(cluster, id, 1).error_code), [1; 3], "OFFSET_OUT_OF_RANGE");
    });
}

#[test]
fn follower_that_missed_deletion_joins_isr_only_after_it() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a", "b", "c"]);
        cluster.kill(2, None);
        cluster.fence(2);
        assert_eq!(delete_before(cluster, 2), 0);
        // The leader may hold the follower's first fetch, whose response has the new log start offset.
        cluster.start(2);
        while state(cluster) != "1 / 1,2,3" {
            cluster.advance(millis(10));
        }
        cluster.kill(1, None);
        cluster.kill(3, None);
        cluster.kill(2, Some(CrashMode::LoseUnsynced));
        [1, 3, 2].into_iter().for_each(|id| cluster.fence(id));
        cluster.start(2);
        assert_eq!(list_offsets(cluster, 2, -2), (0, 2));
    });
}

#[test]
fn deletion_is_not_acknowledged_while_eligible_replica_is_down() {
    on_three_brokers(&[("min.insync.replicas", "2")], |cluster| {
        acknowledged(cluster, 1, &["a", "b", "c"]);
        for id in [2, 3] {
            cluster.kill(id, None);
            cluster.fence(id);
        }
        assert_eq!(delete_before(cluster, 2), 7, "REQUEST_TIMED_OUT");
        cluster.start(2);
        assert_eq!(delete_before(cluster, 2), 0);
    });
}
