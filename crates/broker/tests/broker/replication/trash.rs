//! A replicated topic comes back from the trash with its records, whatever its brokers have missed
//! (docs/design/storage.md#trash).

use std::path::{Path, PathBuf};

use ottla_broker::shard::ShardInput;
use ottla_metadata::features::OTTLA_VERSION_LOG_REPORTS;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::testkit::topic;
use ottla_metadata::trash::{RESTORE_KEY, RETENTION_MS};
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::types::{TopicId, TopicPartition};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::CrashMode;

use super::*;

/// The machine of the scripted controller.
const CONTROLLER: i32 = 0;

/// Runs a scenario on three brokers that have acknowledged the records `a` and `b`. It gets the topic's id.
fn with_trash(scenario: impl Fn(&mut Cluster, TopicId)) {
    for shard_count in [1, 3] {
        let mut cluster = Cluster::new(3, shard_count, &[]);
        enable_trash(&mut cluster);

        create(&mut cluster, &[1, 2, 3], &[("min.insync.replicas", "2")]);
        acknowledged(&mut cluster, 1, &["a"]);
        acknowledged(&mut cluster, 1, &["b"]);

        let id = cluster.id(0).topic_id;
        scenario(&mut cluster, id);
    }
}

fn enable_trash(cluster: &mut Cluster) {
    cluster.ottla_version = Some(OTTLA_VERSION_LOG_REPORTS);
    for broker in 1..=3 {
        cluster.kill(broker, None);
        cluster.start_trusted(broker);
    }
    cluster.controller().store_config(&ConfigResource::cluster_default(), RETENTION_MS, Some("3600000"));
}

fn delete(cluster: &mut Cluster) {
    let topics = vec![DeleteTopicState { name: Some(TOPIC.to_owned()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let response =
        cluster.controller().run(|controller, context| controller.delete_topics(&request, context));
    assert_eq!(response.responses[0].error_code, 0);
    cluster.publish();
}

fn restore(cluster: &mut Cluster, id: TopicId) {
    let id = id.to_string();
    cluster.controller().create_ok(with_configs(topic(TOPIC, -1, -1), &[(RESTORE_KEY, Some(&id))]));
    cluster.publish();
}

/// Uses the name for another topic, which has the record `x` when it goes to the trash too.
fn reuse_name(cluster: &mut Cluster, replicas: &[i32]) {
    create(cluster, replicas, &[]);
    cluster.advance(seconds(2));
    acknowledged(cluster, replicas[0], &["x"]);
    delete(cluster);
}

fn trash_dir(id: TopicId) -> PathBuf {
    ottla_storage::trash::path_of(Path::new("/data"), TopicPartition::new(TOPIC, 0), id)
}

fn leader(cluster: &mut Cluster) -> i32 {
    state(cluster).split_once(" / ").unwrap().0.parse().unwrap()
}

/// Asserts that all replicas get in sync with the records `a` and `b`, and accept another.
#[track_caller]
fn assert_restored(cluster: &mut Cluster) {
    cluster.advance(seconds(12));
    let leader = leader(cluster);
    assert_eq!(state(cluster), format!("{leader} / 1,2,3"));
    assert_eq!(read(cluster, leader), ["a", "b"]);

    assert_eq!(acknowledged(cluster, leader, &["c"]), 2);
    assert_equal_logs(cluster, &[1, 2, 3]);
}

/// Starts a broker after a kill, while it cannot fetch from another. Asserts that it has its own log.
#[track_caller]
fn start_with_own_log(cluster: &mut Cluster, id: i32) {
    (1..=3).filter(|other| *other != id).for_each(|other| cluster.partition(id, other));
    cluster.start_trusted(id);
    assert_eq!(cluster.replica(id).log_end_offset.0, 2);
    cluster.heal();
}

#[test]
fn replicas_keep_their_directories_in_trash_and_use_them_again() {
    with_trash(|cluster, id| {
        delete(cluster);
        for broker in 1..=3 {
            assert!(cluster.log(broker, 0).is_empty());
            assert!(cluster.disk(broker).exists(&trash_dir(id)).unwrap());
        }

        restore(cluster, id);
        assert_restored(cluster);
        assert!((1..=3).all(|broker| !cluster.disk(broker).exists(&trash_dir(id)).unwrap()));
    });
}

#[test]
fn broker_that_was_down_during_deletion_keeps_its_replica_for_restore() {
    for is_name_reused in [false, true] {
        with_trash(|cluster, id| {
            cluster.kill(3, None);
            delete(cluster);
            if is_name_reused {
                reuse_name(cluster, &[1, 2]);
            }
            cluster.start_trusted(3);
            assert!(cluster.disk(3).exists(&trash_dir(id)).unwrap());

            // The broker cannot have fetched the records again.
            [1, 2].into_iter().for_each(|other| cluster.partition(3, other));
            restore(cluster, id);
            assert_equal_logs(cluster, &[1, 3]);

            cluster.heal();
            assert_restored(cluster);
        });
    }
}

#[test]
fn broker_that_was_down_during_restore_takes_its_replica_from_trash() {
    with_trash(|cluster, id| {
        delete(cluster);
        cluster.kill(3, None);
        cluster.fence(3);
        restore(cluster, id);

        start_with_own_log(cluster, 3);
        assert_restored(cluster);
    });
}

#[test]
fn broker_that_was_down_during_deletion_and_restore_keeps_its_replica() {
    for is_name_reused in [false, true] {
        with_trash(|cluster, id| {
            cluster.kill(3, None);
            cluster.fence(3);
            delete(cluster);
            if is_name_reused {
                reuse_name(cluster, &[1, 2]);
            }
            restore(cluster, id);

            start_with_own_log(cluster, 3);
            assert_restored(cluster);
        });
    }
}

#[test]
fn running_broker_that_gets_deletion_and_restore_in_one_image_keeps_its_replica() {
    for lagging in [1, 3] {
        with_trash(|cluster, id| {
            cluster.partition(CONTROLLER, lagging);
            delete(cluster);
            restore(cluster, id);

            cluster.heal();
            assert_restored(cluster);
        });
    }
}

#[test]
fn running_broker_that_gets_replacement_in_one_image_swaps_its_directories() {
    with_trash(|cluster, id| {
        delete(cluster);
        create(cluster, &[1, 2, 3], &[]);
        acknowledged(cluster, 1, &["x"]);
        let successor = cluster.id(0).topic_id;

        cluster.partition(CONTROLLER, 1);
        delete(cluster);
        restore(cluster, id);
        cluster.heal();

        assert_restored(cluster);
        assert!(cluster.disk(1).exists(&trash_dir(successor)).unwrap());
    });
}

/// Seed 9006861: the job that closed the successor's log wrote its segment into the restored directory.
#[test]
fn broker_that_gets_replacement_while_it_closes_its_logs_keeps_both_topics_apart() {
    with_trash(|cluster, id| {
        delete(cluster);
        create(cluster, &[1, 2, 3], &[]);
        acknowledged(cluster, 1, &[&"x".repeat(1000)]);

        cluster.partition(CONTROLLER, 1);
        delete(cluster);
        restore(cluster, id);
        cluster.broker(1).handle_all(|| ShardInput::Stop);
        cluster.heal();

        cluster.kill(1, None);
        start_with_own_log(cluster, 1);
        assert_restored(cluster);
    });
}

#[test]
fn leader_whose_directory_was_removed_from_trash_gives_way() {
    for is_restarted in [false, true] {
        with_trash(|cluster, id| {
            delete(cluster);
            assert!(cluster.disk(1).remove_dir_all(&trash_dir(id)).unwrap());
            if is_restarted {
                cluster.kill(1, None);
                cluster.start_trusted(1);
            }

            restore(cluster, id);
            assert_restored(cluster);
        });
    }
}

#[test]
fn leader_that_lost_power_before_it_learned_of_deletion_gives_way() {
    with_trash(|cluster, id| {
        cluster.kill(1, Some(CrashMode::LoseUnsynced));
        delete(cluster);
        cluster.start(1);

        restore(cluster, id);
        assert_restored(cluster);
    });
}

#[test]
fn last_replica_with_directory_leads_after_all_others_have_given_way() {
    with_trash(|cluster, id| {
        delete(cluster);
        for broker in [1, 2] {
            assert!(cluster.disk(broker).remove_dir_all(&trash_dir(id)).unwrap());
        }

        restore(cluster, id);
        assert_restored(cluster);
    });
}

#[test]
fn replicas_in_trash_survive_power_loss_of_all_brokers() {
    with_trash(|cluster, id| {
        delete(cluster);
        (1..=3).for_each(|broker| cluster.kill(broker, Some(CrashMode::LoseUnsynced)));
        (1..=3).for_each(|broker| cluster.fence(broker));
        (1..=3).for_each(|broker| cluster.start(broker));

        restore(cluster, id);
        assert_restored(cluster);
    });
}

#[test]
fn leader_whose_directory_is_from_earlier_stay_in_trash_does_not_lead() {
    with_trash(|cluster, id| {
        delete(cluster);
        let backup = cluster.disk(1).copy(None);
        restore(cluster, id);
        assert_restored(cluster);
        delete(cluster);

        cluster.kill(1, None);
        cluster.broker(1).disk = backup;
        cluster.start(1);
        restore(cluster, id);

        cluster.advance(seconds(12));
        assert_eq!(state(cluster), "2 / 1,2,3");
        assert_eq!(read(cluster, 2), ["a", "b", "c"]);
        assert_equal_logs(cluster, &[1, 2, 3]);
    });
}

#[test]
fn empty_tiered_leader_aborts_its_old_transaction_once_it_knows_the_remote_segments() {
    let cluster = &mut tiered::tiered_cluster(1, &[1], &[]);
    enable_trash(cluster);
    cluster.advance(seconds(2));
    let mut producer = transactions::begin(cluster);
    producer.add(cluster, 2);
    producer.write(cluster, "a");
    assert_eq!(deletion::delete_before(cluster, 1), 0);
    cluster.advance(seconds(2));

    let id = cluster.id(0).topic_id;
    delete(cluster);
    restore(cluster, id);
    cluster.advance(seconds(5));
    let data = fetch(cluster, 1, 1);
    assert_eq!((data.error_code, data.last_stable_offset), (0, data.high_watermark));
    assert!(data.high_watermark > 1, "the log has an abort marker");
}
