//! A follower's truncation, which runs as a job. The hosts panic if a shard syncs.

use super::*;

/// Leaves broker 1 as a follower of broker 2, with the job held that truncates its record "lost".
fn hold_truncation(cluster: &mut Cluster) {
    acknowledged(cluster, 1, &["a"]);
    cluster.partition(1, 2);
    cluster.partition(1, 3);
    cluster.advance(seconds(1));
    produce(cluster, 1, 1, &["lost"]);
    cluster.advance(seconds(6));
    cluster.fence(1);
    cluster.hold_log_jobs(1);
    cluster.heal();
    cluster.advance(seconds(2));
    assert_eq!((state(cluster).as_str(), cluster.held_log_jobs.len()), ("2 / 2,3", 1));
}

#[test]
fn follower_fetches_again_when_its_truncation_ends() {
    on_three_brokers(&[], |cluster| {
        hold_truncation(cluster);
        acknowledged(cluster, 2, &["b"]);
        cluster.release_log_jobs(1);
        assert_equal_logs(cluster, &[2, 1]);
    });
}

#[test]
fn checkpoint_of_stopping_follower_reflects_truncation_in_flight() {
    on_three_brokers(&[("ack.durability", "synced")], |cluster| {
        hold_truncation(cluster);
        cluster.advance(seconds(6));
        assert_eq!(cluster.recovery_point(1, TOPIC).map(|offset| offset.0), Some(2));
        cluster.stop(1);
        cluster.release_log_jobs(1);
        assert_eq!(cluster.recovery_point(1, TOPIC).map(|offset| offset.0), Some(1));
    });
}
