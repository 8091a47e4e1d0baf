//! Replicas of a topic for which a Kafka controller enables tiered storage.

use ottla_protocol::messages::config_record::ConfigRecord;

use super::*;

/// Sets `remote.storage.enable` without validation, as a Kafka controller would.
fn set_tiered(world: &mut World, value: &str) {
    let record = ConfigRecord {
        resource_type: 2,
        resource_name: TOPIC.into(),
        name: "remote.storage.enable".into(),
        value: Some(value.into()),
    };
    world.controller().append(&[record.into()]);
    world.publish();
}

#[test]
fn a_follower_does_not_replicate_a_tiered_topic() {
    on_three_brokers(&[], |world| {
        acknowledged(world, 1, &["a"]);
        let before = world.log(3, 0);
        // Broker 1 does not learn of the change, so it serves on like a Kafka leader.
        world.cut(0, 1);
        world.cut(0, 2);
        set_tiered(world, "true");
        produce(world, 1, 1, &["b"]);
        world.after(seconds(2));
        assert_eq!(world.log(3, 0), before);
        set_tiered(world, "false");
        world.mend();
        world.after(seconds(3));
        assert_eq!(read(world, 3), ["a", "b"]);
    });
}
