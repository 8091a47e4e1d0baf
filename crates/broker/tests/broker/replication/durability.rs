//! A replica that lacks acknowledged records does not make the others truncate theirs
//! (docs/design/durability.md#log-check, docs/design/durability.md#power-loss).

use std::path::Path;

use ottla_broker::testkit::metadata::ORDERS_AGAIN;
use ottla_metadata::features::OTTLA_VERSION_LOG_REPORTS;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, OpenMode};
use ottla_storage::layout::{HIGH_WATERMARK_CHECKPOINT, RECOVERY_POINT_CHECKPOINT};

use super::*;

const TWO_IN_SYNC: (&str, &str) = ("min.insync.replicas", "2");
const DIRECTORY: &str = "/data/orders-0";
const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

/// Runs a scenario with replicas on brokers 1 and 2, which have acknowledged the records `a` and `b`.
fn on_two_replicas(configs: &[(&str, &str)], scenario: impl Fn(&mut Cluster)) {
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[]);
        create(&mut cluster, &[1, 2], configs);
        acknowledged(&mut cluster, 1, &["a"]);
        acknowledged(&mut cluster, 1, &["b"]);
        scenario(&mut cluster);
    }
}

/// Like [`on_two_replicas`], with brokers that report their logs to the controller.
fn on_two_reporting_replicas(configs: &[(&str, &str)], scenario: impl Fn(&mut Cluster)) {
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[]);
        cluster.ottla_version = Some(OTTLA_VERSION_LOG_REPORTS);
        for id in [1, 2] {
            cluster.stop(id);
            cluster.start_trusted(id);
        }

        create(&mut cluster, &[1, 2], configs);
        acknowledged(&mut cluster, 1, &["a"]);
        acknowledged(&mut cluster, 1, &["b"]);
        scenario(&mut cluster);
    }
}

/// Kills both replicas. Broker 1 is the last leader, and has not synced its log for the smaller ISR.
fn kill_both(cluster: &mut Cluster) {
    cluster.kill(1, None);
    take_down(cluster, 2);
    cluster.fence(1);
}

/// Stops both replicas cleanly. Broker 1 is the last leader.
fn stop_both(cluster: &mut Cluster) {
    for id in [2, 1] {
        cluster.stop(id);
        cluster.fence(id);
    }
}

fn take_down(cluster: &mut Cluster, id: i32) {
    cluster.kill(id, None);
    cluster.fence(id);
}

fn disable_elr(cluster: &mut Cluster) {
    let record = FeatureLevelRecord { name: "eligible.leader.replicas.version".into(), feature_level: 0 };
    cluster.controller().append(&[record.into()]);
    cluster.publish();
}

/// Broker 2 loses power, and becomes the last member of the ISR before the controller notices.
#[track_caller]
fn assert_survives_power_loss_of_follower(cluster: &mut Cluster, expected: &[&str]) {
    cluster.kill(2, Some(CrashMode::LoseUnsynced));
    take_down(cluster, 1);
    cluster.fence(2);
    cluster.start_trusted(1);
    cluster.start(2);
    assert_recovers(cluster, expected);
}

#[track_caller]
fn assert_recovers(cluster: &mut Cluster, expected: &[&str]) {
    cluster.advance(seconds(12));
    let state = state(cluster);
    let (leader, isr) = state.split_once(" / ").unwrap();
    assert_eq!(isr, "1,2");
    assert_eq!(read(cluster, leader.parse().unwrap()), expected);
    assert_equal_logs(cluster, &[1, 2]);
}

#[test]
fn last_isr_member_has_acknowledged_records_after_power_loss() {
    on_two_replicas(&[], |cluster| assert_survives_power_loss_of_follower(cluster, &["a", "b"]));
}

#[test]
fn synced_records_survive_power_loss_of_all_replicas() {
    on_two_replicas(&[TWO_IN_SYNC, ("ack.durability", "synced")], |cluster| {
        [1, 2].into_iter().for_each(|id| cluster.kill(id, Some(CrashMode::LoseUnsynced)));
        [1, 2].into_iter().for_each(|id| cluster.fence(id));
        [1, 2].into_iter().for_each(|id| cluster.start(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn replicas_do_not_sync_while_elr_protects_their_records() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        cluster.advance(seconds(6));
        assert_eq!([1, 2].map(|id| cluster.recovery_point(id, TOPIC).unwrap().0), [0, 0]);
        assert_survives_power_loss_of_follower(cluster, &["a", "b"]);
    });
}

#[test]
fn replicas_sync_old_and_new_records_once_elr_is_disabled() {
    for later in [&[][..], &["c"]] {
        on_two_replicas(&[TWO_IN_SYNC], |cluster| {
            disable_elr(cluster);
            for value in later {
                acknowledged(cluster, 1, &[value]);
            }
            assert_survives_power_loss_of_follower(cluster, &[&["a", "b"], later].concat());
        });
    }
}

#[test]
fn replicas_sync_old_records_when_min_insync_replicas_is_lowered() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        let resource_name = TOPIC.into();
        let name = TWO_IN_SYNC.0.into();
        let record = ConfigRecord { resource_type: 2, resource_name, name, value: Some("1".into()) };
        cluster.controller().append(&[record.into()]);
        cluster.publish();
        assert_survives_power_loss_of_follower(cluster, &["a", "b"]);
    });
}

#[test]
fn leader_syncs_when_isr_falls_below_minimum() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        take_down(cluster, 2);
        cluster.kill(1, Some(CrashMode::LoseUnsynced));
        cluster.fence(1);
        // Neither is trusted, so the last known leader is elected.
        [2, 1].into_iter().for_each(|id| cluster.start(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn candidate_reports_its_log_although_the_first_open_has_failed() {
    on_two_reporting_replicas(&[TWO_IN_SYNC], |cluster| {
        [1, 2].into_iter().for_each(|id| cluster.kill(id, None));
        [1, 2].into_iter().for_each(|id| cluster.fence(id));
        cluster.start(1);
        cluster.hold_log_jobs(2);
        cluster.start(2);
        cluster.disk(2).inject(Fault { operation: None, after: 0, count: 1, kind: FaultKind::TooManyFiles });
        cluster.release_log_jobs(2);

        // No request and no fetcher opens the log of a partition without a leader.
        assert_eq!(state(cluster), "-1 / ");
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn only_remaining_replica_has_synced_when_its_reassignment_completes() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        let partitions =
            vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![3]), ..Default::default() }];
        let topics = vec![ReassignableTopic { name: TOPIC.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        cluster.partition(1, 3);
        cluster.controller().run(|controller, _| controller.alter_partition_reassignments(&request));
        cluster.publish();
        cluster.heal();
        // Broker 3 catches up, and loses power before it learns that it is the only replica.
        cluster.partition(0, 3);
        cluster.advance(seconds(2));
        assert_eq!(state(cluster), "3 / 3");
        cluster.kill(3, Some(CrashMode::LoseUnsynced));
        cluster.heal();
        cluster.start(3);
        assert_eq!(read(cluster, 3), ["a", "b"]);
    });
}

/// Ways in which an operator can remove the data of a broker that is down.
const REMOVALS: [fn(&dyn Disk); 2] = [
    |disk| assert!(disk.remove_dir_all(Path::new(DIRECTORY)).unwrap()),
    |disk| {
        assert!(disk.remove_file(Path::new(SEGMENT)).unwrap());
        ottla_storage::journal::remove_files(disk, Path::new(DIRECTORY).parent().unwrap()).unwrap();
    },
];

#[test]
fn eligible_replica_leads_if_journal_restores_its_removed_segment() {
    on_two_replicas(&[], |cluster| {
        cluster.advance(seconds(6));
        [2, 1].into_iter().for_each(|id| take_down(cluster, id));
        assert!(cluster.disk(1).remove_file(Path::new(SEGMENT)).unwrap());
        [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn killed_replica_with_removed_log_loses_the_comparison() {
    // Without checkpoints, with a checkpointed high watermark, and with a checkpointed recovery point.
    for (durability, age) in [("auto", 0), ("auto", 6), ("synced", 0), ("synced", 6)] {
        for remove in REMOVALS {
            on_two_reporting_replicas(&[TWO_IN_SYNC, ("ack.durability", durability)], |cluster| {
                cluster.advance(seconds(age));
                kill_both(cluster);
                remove(cluster.disk(1));

                cluster.start(1);
                cluster.advance(seconds(1));
                assert_eq!(state(cluster), "-1 / ");
                cluster.start(2);
                assert_recovers(cluster, &["a", "b"]);
            });
        }
    }
}

#[test]
fn synced_replica_leads_without_the_other_unless_its_log_is_removed() {
    for (is_removed, expected) in [(false, "2 / 2"), (true, "-1 / ")] {
        on_two_reporting_replicas(&[TWO_IN_SYNC, ("ack.durability", "synced")], |cluster| {
            cluster.advance(seconds(6));
            kill_both(cluster);
            cluster.disk(2).crash(CrashMode::LoseUnsynced);
            if is_removed {
                REMOVALS[0](cluster.disk(2));
            }

            cluster.start(2);
            for _ in 0..12 {
                cluster.advance(seconds(1));
                cluster.controller().heartbeat(2, BrokerHeartbeatRequest::default());
                let now = cluster.now.mono;
                while cluster.controller().run(|controller, _| controller.run_periodic_tasks(now)) {}
                cluster.publish();
            }
            assert_eq!(state(cluster), expected);
        });
    }
}

#[test]
fn stopped_replica_without_its_log_and_checkpoints_joins_the_comparison() {
    on_two_reporting_replicas(&[TWO_IN_SYNC], |cluster| {
        stop_both(cluster);
        REMOVALS[0](cluster.disk(1));
        for name in [RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT] {
            cluster.disk(1).remove_file(&Path::new("/data").join(name)).unwrap();
        }

        cluster.start_trusted(1);
        cluster.advance(seconds(1));
        assert_eq!(state(cluster), "-1 / ");
        cluster.start_trusted(2);
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn shorter_log_loses_although_no_checkpoint_shows_its_loss() {
    on_two_reporting_replicas(&[TWO_IN_SYNC], |cluster| {
        kill_both(cluster);
        cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| bytes.truncate(bytes.len() / 2));
        [1, 2].into_iter().for_each(|id| cluster.start(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn longer_log_loses_if_its_uncommitted_end_is_corrupt() {
    on_two_reporting_replicas(&[TWO_IN_SYNC], |cluster| {
        cluster.advance(seconds(6));
        let committed_size = cluster.log(1, 0).len();
        cluster.kill(2, None);
        for value in ["x", "y"] {
            let ticket = produce(cluster, 1, 1, &[value]);
            assert!(produced(cluster, ticket).is_some_and(|(error, _)| error == 0));
        }
        cluster.kill(1, None);
        [2, 1].into_iter().for_each(|id| cluster.fence(id));

        // No replica could repair `x`, and no follower could get past it.
        cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| bytes[committed_size + 65] ^= 1);
        [1, 2].into_iter().for_each(|id| cluster.start(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

#[test]
fn power_loss_does_not_bring_back_a_truncated_batch_in_the_place_of_an_acknowledged_one() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        // Only broker 1 gets the record `x`, and syncs it through the journal when the ISR shrinks.
        cluster.partition(1, 2);
        cluster.advance(seconds(1));
        let ticket = produce(cluster, 1, 1, &["x"]);
        assert_eq!(produced(cluster, ticket), Some((0, 2)));
        cluster.fence(2);
        cluster.fence(1);
        cluster.heal();

        for id in [2, 1] {
            cluster.controller().heartbeat(id, BrokerHeartbeatRequest::default());
            cluster.publish();
        }
        assert_recovers(cluster, &["a", "b"]);

        // The flush that follows a truncation is still running when the next record is acknowledged.
        cluster.held_flushes = Some(Vec::new());
        let ticket = produce(cluster, 2, -1, &["c"]);
        cluster.advance(seconds(1));
        assert_eq!(produced(cluster, ticket), None, "a replay would put `x` in the place of `c`");

        cluster.release_flushes();
        cluster.advance(seconds(1));
        assert_eq!(produced(cluster, ticket), Some((0, 2)));
    });
}

/// Restarts broker 1 with a log that fails to open, while broker 2 is down.
fn restart_with_unreadable_log(cluster: &mut Cluster) {
    cluster.advance(seconds(6));
    [2, 1].into_iter().for_each(|id| take_down(cluster, id));
    let metadata = Path::new(DIRECTORY).join("partition.metadata");
    let other = ottla_storage::partition_metadata::format(ORDERS_AGAIN.id).into_bytes();
    cluster.disk(1).corrupt(&metadata, |bytes| bytes.clone_from(&other));
    cluster.start_trusted(1);
    cluster.advance(seconds(12));
}

#[test]
fn eligible_replica_with_unreadable_log_gives_way_to_intact_one() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        restart_with_unreadable_log(cluster);
        cluster.start_trusted(2);
        cluster.advance(seconds(12));
        assert_eq!(state(cluster), "2 / 2");
    });
}

#[test]
fn removal_of_unreadable_log_is_detected_by_its_checkpoints() {
    on_two_replicas(&[("ack.durability", "synced")], |cluster| {
        restart_with_unreadable_log(cluster);
        take_down(cluster, 1);
        REMOVALS[0](cluster.disk(1));
        [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
        cluster.advance(seconds(12));
        assert_eq!(state(cluster), "-1 / ", "an empty leader would make broker 2 truncate its log");
    });
}

#[test]
fn eligible_replica_with_shortened_log_gives_way_to_intact_one() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        cluster.advance(seconds(6));
        cluster.kill(1, None);
        take_down(cluster, 2);
        cluster.fence(1);
        cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| bytes.truncate(bytes.len() / 2));
        [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
        assert_recovers(cluster, &["a", "b"]);
    });
}

/// Returns the bytes in the stray directories of a broker.
fn stray_bytes(cluster: &Cluster, id: i32) -> Vec<u8> {
    let disk = cluster.disk(id);
    let root = Path::new("/data");
    let mut bytes = Vec::new();
    for stray in disk.list(root).unwrap().iter().filter(|entry| entry.name.ends_with("-stray")) {
        let dir = root.join(&stray.name);
        bytes.extend(disk.names(&dir).iter().flat_map(|name| disk.contents(&dir.join(name)).unwrap()));
    }
    bytes
}

#[test]
fn follower_keeps_what_leader_from_empty_isr_lacks_unless_its_disk_is_full() {
    for is_full in [false, true] {
        on_two_replicas(&[TWO_IN_SYNC], |cluster| {
            // No checkpoint covers the record `b`, so the log check misses its removal.
            cluster.kill(1, None);
            take_down(cluster, 2);
            cluster.fence(1);
            let mut removed = Vec::new();
            cluster.disk(1).corrupt(Path::new(SEGMENT), |bytes| removed = bytes.split_off(bytes.len() / 2));
            if is_full {
                let disk = cluster.disk(2);
                disk.open(Path::new("/filler"), OpenMode::Create).unwrap().set_len(1 << 20).unwrap();
                disk.set_capacity(disk.space_used() + (32 << 10));
            }

            [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
            assert_recovers(cluster, &["a"]);
            assert_eq!(stray_bytes(cluster, 2), if is_full { Vec::new() } else { removed });
        });
    }
}

#[test]
fn election_from_isr_makes_no_stray_copy() {
    on_two_replicas(&[TWO_IN_SYNC], |cluster| {
        // A fetch that already waits at the leader would still get the record.
        cluster.partition(1, 2);
        cluster.advance(seconds(1));

        let ticket = produce(cluster, 1, 1, &["x"]);
        assert_eq!(produced(cluster, ticket), Some((0, 2)));
        take_down(cluster, 1);
        cluster.heal();

        cluster.start_trusted(1);
        assert_recovers(cluster, &["a", "b"]);
        assert!(stray_bytes(cluster, 1).is_empty());
    });
}

#[test]
fn elected_replica_with_removed_log_serves_nothing_until_controller_knows() {
    for remove in REMOVALS {
        on_two_replicas(&[TWO_IN_SYNC], |cluster| {
            stop_both(cluster);
            remove(cluster.disk(1));
            cluster.loses_assignments = true;
            [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
            cluster.advance(seconds(3));
            assert_eq!((state(cluster).as_str(), fetch(cluster, 1, 0).error_code), ("1 / 1", 56));
            // The evidence survives another kill.
            take_down(cluster, 1);
            cluster.start_trusted(1);
            cluster.loses_assignments = false;
            assert_recovers(cluster, &["a", "b"]);
        });
    }
}

#[test]
fn only_eligible_replica_does_not_lead_without_its_synced_records() {
    for remove in REMOVALS {
        on_two_replicas(&[], |cluster| {
            cluster.advance(seconds(6));
            let intact = cluster.log(2, 0);
            [2, 1].into_iter().for_each(|id| take_down(cluster, id));
            remove(cluster.disk(1));
            [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
            cluster.advance(seconds(6));
            assert_eq!(state(cluster), "-1 / ");
            assert!(intact.starts_with(&cluster.log(2, 0)) && !cluster.log(2, 0).is_empty());
            let resource_name = TOPIC.into();
            let name = "unclean.leader.election.enable".into();
            let record = ConfigRecord { resource_type: 2, resource_name, name, value: Some("true".into()) };
            cluster.controller().append(&[record.into()]);
            take_down(cluster, 2);
            cluster.start_trusted(2);
            assert_recovers(cluster, &["a", "b"]);
        });
    }
}

#[test]
fn eligible_replica_that_was_never_written_leads() {
    let mut cluster = Cluster::new(2, 1, &[]);
    create(&mut cluster, &[1, 2], &[TWO_IN_SYNC]);
    cluster.advance(seconds(1));
    [2, 1].into_iter().for_each(|id| take_down(&mut cluster, id));
    cluster.start_trusted(1);
    cluster.advance(seconds(1));
    assert_eq!(state(&mut cluster), "1 / 1");
}

#[test]
fn partition_gets_leader_if_no_replica_has_created_its_log() {
    let mut cluster = Cluster::new(2, 1, &[]);
    [1, 2].into_iter().for_each(|id| cluster.kill(id, None));
    create(&mut cluster, &[1, 2], &[TWO_IN_SYNC]);
    [1, 2].into_iter().for_each(|id| cluster.fence(id));
    [1, 2].into_iter().for_each(|id| cluster.start_trusted(id));
    cluster.advance(seconds(12));
    assert!(state(&mut cluster).ends_with("/ 1,2"), "{}", state(&mut cluster));
}

/// Returns a cluster with `ottla.two.copies.enable`, whose `replicas` have acknowledged the record `a`.
fn with_two_copies(replicas: &[i32], configs: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new(3, 3, &[("ottla.two.copies.enable", "true")]);
    create(&mut cluster, replicas, configs);
    acknowledged(&mut cluster, 1, &["a"]);
    cluster
}

#[test]
fn last_of_three_replicas_acknowledges_nothing_but_last_of_two_does() {
    let rejected = Some((ErrorCode::NOT_ENOUGH_REPLICAS.into(), -1));
    for (replicas, expected) in [(&[1, 2, 3][..], rejected), (&[1, 2], Some((0, 1)))] {
        let mut cluster = with_two_copies(replicas, &[]);
        take_down(&mut cluster, 3);
        take_down(&mut cluster, 2);

        let ticket = produce(&mut cluster, 1, -1, &["b"]);
        assert_eq!(produced(&mut cluster, ticket), expected);
    }
}

#[test]
fn two_copies_survive_power_loss_of_all_replicas_unless_syncs_are_turned_off() {
    let both = &["a", "b"][..];
    let table = [(None, both), (Some(TWO_IN_SYNC), both), (Some(("ack.durability", "replicated")), &[])];
    for (configs, expected) in table {
        let mut cluster = with_two_copies(&[1, 2, 3], configs.as_slice());
        acknowledged(&mut cluster, 1, &["b"]);

        (1..=3).for_each(|id| cluster.kill(id, Some(CrashMode::LoseUnsynced)));
        (1..=3).for_each(|id| cluster.fence(id));
        (1..=3).for_each(|id| cluster.start(id));
        cluster.advance(seconds(12));

        let state = state(&mut cluster);
        let (leader, _) = state.split_once(" / ").unwrap();
        assert_eq!(read(&mut cluster, leader.parse().unwrap()), expected, "{configs:?}");
    }
}
