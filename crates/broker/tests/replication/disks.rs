//! Leaders whose disk is full or stalled.

use super::*;

const KAFKA_STORAGE_ERROR: i16 = 56;

fn assert_rejected(world: &mut World, leader: i32) {
    let ticket = produce(world, leader, -1, &["rejected"]);
    assert_eq!(produced(world, ticket), Some((KAFKA_STORAGE_ERROR, -1)));
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_rejoins_when_there_is_space() {
    on_three_brokers(&[("min.insync.replicas", "2")], |world| {
        acknowledged(world, 1, &["a"]);
        world.set_free_space(1, 0);
        world.after(seconds(2));
        assert_rejected(world, 1);
        world.after(seconds(2));
        assert_eq!(state(world), "2 / 2,3");
        for _ in 0..10 {
            acknowledged(world, 2, &["b"]);
            world.after(seconds(10));
            assert_eq!(state(world), "2 / 2,3");
        }
        world.set_free_space(1, 1 << 30);
        world.after(seconds(5));
        assert_eq!(state(world), "2 / 1,2,3");
        assert_equal_logs(world, &[1, 2, 3]);
    });
}

#[test]
fn a_leader_with_a_stalled_disk_hands_over_and_rejoins_when_it_recovers() {
    on_three_brokers(&[], |world| {
        acknowledged(world, 1, &["a"]);
        world.set_stalled(1, true);
        world.after(seconds(100));
        assert_eq!(state(world), "2 / 2,3");
        acknowledged(world, 2, &["b"]);
        world.set_stalled(1, false);
        world.after(seconds(5));
        assert_eq!(state(world), "2 / 1,2,3");
        assert_equal_logs(world, &[1, 2, 3]);
    });
}

#[test]
fn the_last_in_sync_replica_keeps_its_leadership_on_a_full_disk() {
    on_three_brokers(&[], |world| {
        acknowledged(world, 1, &["a"]);
        (1..=3).for_each(|broker| world.set_free_space(broker, 0));
        for leader in [1, 2, 3, 3] {
            world.after(seconds(2));
            assert_rejected(world, leader);
        }
        assert_eq!(state(world), "3 / 3");
        assert_eq!(read(world, 3), ["a"]);
    });
}

#[test]
fn a_broker_opens_at_most_eight_fetch_connections_to_one_leader() {
    let mut world = World::new(2, 8, &[]);
    // A new partition gets a fetcher of its own while the others wait for records.
    for topic in 0..4 {
        world.controller().create_ok(assigned(&format!("topic{topic}"), &[&[1, 2][..]; 8]));
        world.publish();
    }
    assert_eq!(world.connections_between(2, 1), 8);
}
