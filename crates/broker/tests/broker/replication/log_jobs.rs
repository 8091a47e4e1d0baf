//! A follower's truncation, which runs as a job. The hosts panic if a shard syncs.

use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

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

/// The job returns a log whose only segment begins beyond its end.
#[test]
fn disk_error_in_truncation_of_whole_log_takes_only_that_replica_offline() {
    on_three_brokers(&[("retention.ms", "60000")], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        cluster.partition(1, 3);
        cluster.advance(seconds(1));
        produce(cluster, 1, 1, &["b"]);
        cluster.advance(seconds(600));
        assert_eq!(cluster.replica(1).log_start_offset.0, 2);

        cluster.hold_log_jobs(3);
        cluster.heal();
        cluster.advance(seconds(5));
        assert_eq!(cluster.held_log_jobs.len(), 1);

        let kind = FaultKind::Io { torn: 0 };
        cluster.disk(3).inject(Fault { operation: Some(Operation::Rename), after: 0, count: 1, kind });
        cluster.release_log_jobs(3);
        assert!(cluster.brokers[&3].replica(cluster.id(0)).is_none());
        assert_eq!(acknowledged(cluster, 1, &["c"]), 2);
    });
}
