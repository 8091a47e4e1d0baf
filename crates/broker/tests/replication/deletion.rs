//! Records stay deleted after an acknowledged DeleteRecords, whichever replica leads next.

use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_storage::io::simulated::CrashMode;

use super::failing::list_offsets;
use super::*;

/// Deletes the records before `offset` on broker 1. Returns the error code.
fn delete_before(world: &mut World, offset: i64) -> i16 {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let ticket = world.send(1, 2, &DeleteRecordsRequest { topics, timeout_ms: 2_000 });
    loop {
        if let Some(response) = world.take::<DeleteRecordsRequest>(ticket) {
            return response.topics[0].partitions[0].error_code;
        }
        world.after(millis(10));
    }
}

#[test]
fn deletion_survives_power_loss_of_all_replicas_and_a_leader_change() {
    on_three_brokers(&[("min.insync.replicas", "2")], |world| {
        acknowledged(world, 1, &["a", "b", "c"]);
        assert_eq!(delete_before(world, 2), 0);
        (1..=3).for_each(|id| world.kill(id, Some(CrashMode::LoseUnsynced)));
        (1..=3).for_each(|id| world.fence(id));
        (1..=3).for_each(|id| world.start(id));
        assert_eq!(state(world), "3 / 3");
        assert_eq!(list_offsets(world, 3, -2), (0, 2));
        world.after(seconds(2));
        assert_eq!([1, 2, 3].map(|id| fetch(world, id, 1).error_code), [1; 3], "OFFSET_OUT_OF_RANGE");
    });
}

#[test]
fn follower_that_missed_a_deletion_joins_the_isr_only_after_it() {
    on_three_brokers(&[], |world| {
        acknowledged(world, 1, &["a", "b", "c"]);
        world.kill(2, None);
        world.fence(2);
        assert_eq!(delete_before(world, 2), 0);
        // The leader may hold the follower's first fetch, whose response has the new log start offset.
        world.start(2);
        while state(world) != "1 / 1,2,3" {
            world.after(millis(10));
        }
        world.kill(1, None);
        world.kill(3, None);
        world.kill(2, Some(CrashMode::LoseUnsynced));
        [1, 3, 2].into_iter().for_each(|id| world.fence(id));
        world.start(2);
        assert_eq!(list_offsets(world, 2, -2), (0, 2));
    });
}

#[test]
fn deletion_is_not_acknowledged_while_an_eligible_replica_is_down() {
    on_three_brokers(&[("min.insync.replicas", "2")], |world| {
        acknowledged(world, 1, &["a", "b", "c"]);
        for id in [2, 3] {
            world.kill(id, None);
            world.fence(id);
        }
        assert_eq!(delete_before(world, 2), 7, "REQUEST_TIMED_OUT");
        world.start(2);
        assert_eq!(delete_before(world, 2), 0);
    });
}
