//! Replicas of a topic for which a Kafka controller enables tiered storage.

use ottla_protocol::messages::config_record::ConfigRecord;

use super::*;

/// Sets `remote.storage.enable` without validation, as a Kafka controller would.
fn set_tiered(cluster: &mut Cluster, value: &str) {
    let record = ConfigRecord {
        resource_type: 2,
        resource_name: TOPIC.into(),
        name: "remote.storage.enable".into(),
        value: Some(value.into()),
    };
    cluster.controller().append(&[record.into()]);
    cluster.publish();
}

#[test]
fn follower_does_not_replicate_tiered_topic() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        let before = cluster.log(3, 0);
        // Broker 1 does not learn of the change, so it serves on like a Kafka leader.
        cluster.partition(0, 1);
        cluster.partition(0, 2);
        set_tiered(cluster, "true");
        produce(cluster, 1, 1, &["b"]);
        cluster.advance(seconds(2));
        assert_eq!(cluster.log(3, 0), before);
        set_tiered(cluster, "false");
        cluster.heal();
        cluster.advance(seconds(3));
        assert_eq!(read(cluster, 3), ["a", "b"]);
    });
}
