//! Faults of tiered storage, most of which have happened to Kafka, Aiven's plug-in or Redpanda.

use std::path::Path;

use ottla_broker::message::Session;
use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::metadata::{ORDERS, Topic};
use ottla_broker::testkit::requests::{self, fetch_from};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::layout::SEAL_GUARD;
use ottla_storage::remote::record::{SegmentEvent, SegmentState, metadata_partition};
use ottla_storage::remote::simulated::StoreFault;

use super::tiered::{
    METADATA, change, crash, delete_records, objects, read_from, set_config, set_config_of, starts,
    tiered_cluster, with_tiers, write_segments,
};
use super::*;

fn key_of(cluster: &Cluster, offset: i64, suffix: &str) -> String {
    let name = format!("/{offset:020}-");
    cluster.store.objects().into_keys().find(|key| key.contains(&name) && key.ends_with(suffix)).unwrap()
}

/// Aiven's issues 820, 596 and 562; KAFKA-17020; AutoMQ's issue 3177.
#[test]
fn outage_keeps_local_segments_and_copying_resumes_after_it() {
    for fault in StoreFault::ALL {
        let cluster = &mut tiered_cluster(3, &[1, 2], &[]);
        cluster.store.set_faults(&[fault], 100);
        write_segments(cluster, 1, &["a", "b", "c"]);
        assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 0); 2], "{fault:?}");
        assert_eq!(read_from(cluster, 1, 0), "abc");
        let status = cluster.replica(1).tiering.unwrap();
        assert_eq!(status.copy_lag_segment_count, 3);
        assert!(
            status.copy_failure.is_some()
                && status.copy_pending_since.unwrap() + seconds(5) < cluster.now.mono
        );
        cluster.store.set_faults(&[fault], 10);
        cluster.advance(seconds(60));
        cluster.store.set_faults(&[], 0);
        cluster.store.apply_late_writes();
        cluster.advance(seconds(5));
        assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 3); 2], "{fault:?}");
        assert_eq!((objects(cluster, ".log"), read_from(cluster, 1, 0)), (vec![0, 1, 2], "abc".to_owned()));
        let status = cluster.replica(1).tiering.unwrap();
        assert_eq!(
            (status.copy_failure, status.copy_pending_since, status.remote_segment_count),
            (None, None, 3)
        );
    }
}

/// A higher log start offset changes the leader epochs in the `.indexes` object, and so the manifest.
#[test]
fn late_write_of_a_failed_copy_does_not_corrupt_its_repetition() {
    for suffix in [".log", ".indexes", ".rsm-manifest"] {
        let cluster = &mut tiered_cluster(1, &[1], &[]);
        write_segments(cluster, 1, &["a"]);
        change(cluster, 1, &[1], &[1]);
        cluster.store.restrict_faults(suffix);
        cluster.store.set_faults(&[StoreFault::ApplyLate], 100);
        write_segments(cluster, 1, &["b"]);
        cluster.store.set_faults(&[StoreFault::Fail], 100);
        delete_records(cluster, 1);
        cluster.store.set_faults(&[], 0);
        cluster.advance(seconds(30));
        cluster.store.apply_late_writes();
        assert_eq!((starts(cluster, 1), read_from(cluster, 1, 1)), ((1, 2), "b".to_owned()), "{suffix}");
    }
}

/// KAFKA-20732.
#[test]
fn new_leader_deletes_nothing_before_it_has_loaded_the_remote_metadata() {
    with_tiers(|cluster| {
        set_config(cluster, "local.retention.ms", "-2");
        cluster.partition(2, 3);
        write_segments(cluster, 1, &["a", "b", "c"]);
        set_config(cluster, "retention.bytes", &cluster.replica(1).size.to_string());
        change(cluster, 2, &[1, 2], &[1, 2]);
        cluster.advance(seconds(60));
        cluster.heal();
        cluster.advance(seconds(60));
        assert_eq!((starts(cluster, 2), objects(cluster, ".log")), ((0, 0), vec![0, 1, 2]));
    });
}

/// KAFKA-17062.
#[test]
fn failed_copies_do_not_count_towards_the_retention_and_are_removed() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        set_config(
            cluster,
            "retention.bytes",
            &(cluster.replica(1).tiering.unwrap().remote_size * 2).to_string(),
        );
        cluster.store.set_faults(&[StoreFault::LoseResponse], 100);
        write_segments(cluster, 1, &["b"]);
        for leader in [2, 1, 2, 1] {
            change(cluster, leader, &[1, 2], &[1, 2]);
            cluster.advance(seconds(3));
        }
        cluster.store.set_faults(&[], 0);
        cluster.advance(seconds(5));
        assert_eq!((objects(cluster, ".log"), read_from(cluster, 1, 0)), (vec![0, 1], "ab".to_owned()));
    });
}

/// Aiven's issue 649.
#[test]
fn segment_without_a_producer_snapshot_is_copied() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    cluster.store.set_faults(&[StoreFault::Fail], 100);
    write_segments(cluster, 1, &["a", "b", "c"]);
    cluster.disk(1).remove_file(Path::new("/data/orders-0/00000000000000000001.snapshot")).unwrap();
    cluster.disk(1).corrupt(Path::new("/data/orders-0/00000000000000000002.snapshot"), |bytes| bytes[3] ^= 1);
    cluster.store.set_faults(&[], 0);
    cluster.advance(seconds(10));
    assert_eq!(starts(cluster, 1), (0, 3));
}

#[test]
fn lost_leader_epoch_checkpoint_is_rebuilt_from_the_remote_segments() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    write_segments(cluster, 1, &["a"]);
    change(cluster, 1, &[1], &[1]);
    write_segments(cluster, 1, &["b"]);
    acknowledged(cluster, 1, &["c"]);
    crash(cluster, 1, None);
    cluster.disk(1).remove_file(Path::new("/data/orders-0/leader-epoch-checkpoint")).unwrap();
    cluster.start_trusted(1);
    cluster.advance(seconds(5));
    assert_eq!(read_from(cluster, 1, 0), "abc");
}

/// KIP-1266.
#[test]
fn restarted_broker_reads_the_metadata_topic_from_its_snapshot() {
    let cluster = &mut tiered_cluster(3, &[1], &[]);
    for (name, value) in [("segment.ms", "1000"), ("retention.ms", "60000")] {
        let resource_name = METADATA.into();
        let name = name.into();
        let value = Some(value.into());
        cluster.controller().append(&[ConfigRecord { resource_type: 2, resource_name, name, value }.into()]);
    }
    cluster.publish();
    write_segments(cluster, 1, &["a"; 60]);
    let first_segment = |index| format!("/data/{METADATA}-{index}/{:020}.log", 0);
    assert!((0..2).any(|index| !cluster.disk(3).exists(Path::new(&first_segment(index))).unwrap()));
    crash(cluster, 1, Some(CrashMode::LoseUnsynced));
    cluster.start_trusted(1);
    cluster.advance(seconds(5));
    assert_eq!(read_from(cluster, 1, 0).len(), 60);
}

#[test]
fn slow_read_is_not_repeated_and_delays_no_other_request() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        cluster.holds_remote_reads = true;
        let mut request = fetch_from(ORDERS, &[(0, 0)], 2000, 1);
        request.topics[0].topic_id = cluster.id(0).topic_id.0;
        let ticket = cluster.send(1, FETCH_VERSION, &request);
        acknowledged(cluster, 1, &["b"]);
        assert_eq!(values(&fetch(cluster, 1, 1)), ["b"]);
        cluster.advance(seconds(2));
        let empty = cluster.take::<FetchRequest>(ticket).unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!((empty.error_code, values(&empty).len(), cluster.held_remote_reads.len()), (0, 0, 1));
        let ticket = cluster.send(1, FETCH_VERSION, &request);
        cluster.release_remote_reads();
        cluster.store.set_faults(&[StoreFault::Fail], 100);
        cluster.advance(millis(200));
        let cached = cluster.take::<FetchRequest>(ticket).unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!(values(&cached), ["a"]);
    });
}

#[test]
fn missing_or_corrupt_object_is_an_error_for_its_range_only() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b", "c", "d"]);
        cluster.store.set(&key_of(cluster, 1, ".log"), None);
        let key = key_of(cluster, 2, ".log");
        let mut bytes = cluster.store.objects()[&key].to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        cluster.store.set(&key, Some(bytes.into()));
        cluster.store.set_faults(&[StoreFault::Throttle], 100);
        assert_eq!(fetch(cluster, 1, 0).error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
        cluster.store.set_faults(&[], 0);
        cluster.advance(seconds(2));
        let corrupt = ErrorCode::CORRUPT_MESSAGE.0;
        assert_eq!([0, 1, 2, 3].map(|offset| fetch(cluster, 1, offset).error_code), [0, corrupt, corrupt, 0]);
    });
}

#[test]
fn missing_or_corrupt_object_is_replaced_before_its_local_segment_is_deleted() {
    let cluster = &mut tiered_cluster(1, &[1, 2], &[("ottla.remote.verify.before.delete", "true")]);
    set_config(cluster, "local.retention.ms", "-2");
    write_segments(cluster, 1, &["a", "b", "c", "d"]);
    cluster.store.set(&key_of(cluster, 1, ".indexes"), None);
    let key = key_of(cluster, 2, ".log");
    let mut bytes = cluster.store.objects()[&key].to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    cluster.store.set(&key, Some(bytes.into()));

    set_config(cluster, "local.retention.ms", "2000");
    cluster.advance(seconds(90));

    assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 4); 2]);
    assert_eq!(read_from(cluster, 1, 0), "abcd");
    assert_eq!(objects(cluster, ".log"), [0, 1, 2, 3]);
}

#[test]
fn orphaned_objects_are_deleted_and_other_files_are_kept() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        let key = key_of(cluster, 0, ".log");
        let dir = &key[..=key.rfind('/').unwrap()];
        let orphan = format!("{dir}{:020}-AAAAAAAAAAAAAAAAAAAABw.log", 0);
        let other = format!("{dir}README");
        [&orphan, &other].into_iter().for_each(|key| cluster.store.set(key, Some(Bytes::new())));
        change(cluster, 2, &[1, 2], &[1, 2]);
        cluster.advance(seconds(30));
        assert_eq!(
            [&key, &orphan, &other].map(|key| cluster.store.objects().contains_key(key)),
            [true, false, true]
        );
    });
}

/// Stores the objects of the segment at `offset` under a new id, and returns the key of its manifest.
fn duplicate_segment(cluster: &Cluster, offset: i64) -> String {
    let stem = key_of(cluster, offset, ".log").replace(".log", "");
    let old_id = &stem[stem.len() - 22..];
    let new_id = "AAAAAAAAAAAAAAAAAAAABw";
    for (key, bytes) in cluster.store.objects().into_iter().filter(|(key, _)| key.starts_with(&stem)) {
        let manifest = || String::from_utf8_lossy(&bytes).replace(old_id, new_id).into();
        let bytes = if key.ends_with(".rsm-manifest") { manifest() } else { bytes };
        cluster.store.set(&key.replace(old_id, new_id), Some(bytes));
    }
    format!("{}.rsm-manifest", stem.replace(old_id, new_id))
}

#[test]
fn unknown_segment_is_deleted_only_if_the_log_has_the_same_bytes() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b"]);
        let same = duplicate_segment(cluster, 0);
        let other = duplicate_segment(cluster, 1);
        // Another history has a valid batch with the same offset and leader epoch.
        let mut batch = cluster.store.objects()[&key_of(cluster, 0, ".log")].to_vec();
        batch[7] = 1;
        cluster.store.set(&other.replace(".rsm-manifest", ".log"), Some(batch.into()));
        change(cluster, 2, &[1, 2], &[1, 2]);
        cluster.advance(seconds(120));
        assert_eq!([&same, &other].map(|key| cluster.store.objects().contains_key(key)), [false, true]);
        assert_eq!(read_from(cluster, 2, 0), "ab");
    });
}

#[test]
fn deleted_records_do_not_return_with_a_leader_that_has_an_empty_log() {
    let cluster = &mut tiered_cluster(3, &[1], &[]);
    acknowledged(cluster, 1, &["a"]);
    write_segments(cluster, 1, &["b", "c"]);
    delete_records(cluster, 1);
    assert_eq!(objects(cluster, ".log"), [0, 2]);
    change(cluster, 2, &[2], &[2]);
    cluster.advance(seconds(3));
    assert_eq!(starts(cluster, 2), (1, 3));
}

#[test]
fn object_that_arrives_after_tiering_is_disabled_is_deleted() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        let key = key_of(cluster, 0, ".log");
        set_config(cluster, "remote.log.delete.on.disable", "true");
        set_config(cluster, "remote.storage.enable", "false");
        cluster.advance(seconds(5));
        assert_eq!(objects(cluster, ".log"), [0; 0]);
        cluster.store.set(&key, Some(Bytes::new()));
        change(cluster, 2, &[1, 2], &[1, 2]);
        cluster.advance(seconds(30));
        assert_eq!(objects(cluster, ".log"), [0; 0]);
    });
}

#[test]
fn objects_of_a_deleted_topic_are_deleted_even_if_its_replicas_are_down() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b"]);
        [1, 2].into_iter().for_each(|id| cluster.kill(id, None));
        let topic_id = cluster.id(0).topic_id.0;
        cluster.controller().append(&[RemoveTopicRecord { topic_id }.into()]);
        cluster.publish();
        cluster.advance(seconds(5));
        assert_eq!(objects(cluster, ""), [0; 0]);
    });
}

#[test]
fn object_that_arrives_after_the_deletion_of_its_topic_is_deleted_despite_a_restart() {
    with_tiers(|cluster| {
        // Enough records for a snapshot, which omits the deleted segments.
        write_segments(cluster, 1, &["a"; 50]);
        let (key, bytes) = cluster.store.objects().into_iter().find(|it| it.0.ends_with(".log")).unwrap();
        let topic_id = cluster.id(0).topic_id.0;
        cluster.controller().append(&[RemoveTopicRecord { topic_id }.into()]);
        cluster.publish();
        cluster.advance(seconds(5));
        assert_eq!(objects(cluster, ""), [0; 0]);
        cluster.store.set(&key, Some(bytes));
        cluster.kill(3, None);
        cluster.start_trusted(3);
        cluster.advance(seconds(70));
        assert_eq!(objects(cluster, ""), [0; 0]);
    });
}

#[test]
fn cluster_changes_nothing_below_a_prefix_that_another_has_taken_over() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        let owner = br#"{"cluster_id": "other", "metadata_topic_id": "other"}"#;
        cluster.store.set("_ottla/owner.json", Some(Bytes::from_static(owner)));
        let before = cluster.store.objects();
        write_segments(cluster, 1, &["b"]);
        set_config(cluster, "retention.ms", "2000");
        cluster.advance(seconds(120));
        assert_eq!(cluster.store.objects(), before);
        assert!(
            cluster.replica(1).tiering.unwrap().copy_failure.unwrap().contains("belongs to cluster other")
        );
        assert_eq!(read_from(cluster, 1, 1), "b");
    });
}

#[test]
fn changed_topic_is_backed_up_before_the_interval_has_passed() {
    with_tiers(|cluster| {
        cluster.advance(seconds(10));
        set_config(cluster, "retention.ms", "123456789");
        cluster.advance(seconds(6));
        let (_, newest) = cluster.store.objects().into_iter().rfind(|it| it.0.contains("/cluster/")).unwrap();
        assert!(String::from_utf8_lossy(&newest).contains("123456789"));
    });
}

/// A restore writes the segments' records before it creates their topics, which would otherwise look deleted.
#[test]
fn cluster_that_awaits_a_restore_does_not_claim_a_prefix_without_owner() {
    let cluster = &mut tiered_cluster(1, &[1], &[("ottla.remote.storage.restore.enable", "true")]);
    write_segments(cluster, 1, &["a"]);
    assert!(cluster.store.objects().is_empty());
}

#[test]
fn outdated_leader_that_still_sees_tiering_disabled_keeps_the_copies_of_its_successor() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        cluster.partition(1, 3);
        set_config(cluster, "remote.log.delete.on.disable", "true");
        set_config(cluster, "remote.storage.enable", "false");
        cluster.partition(0, 1);
        set_config(cluster, "remote.storage.enable", "true");
        change(cluster, 2, &[1, 2], &[2]);
        write_segments(cluster, 2, &["b"]);
        cluster.reconnect(1, 3);
        cluster.advance(seconds(10));
        assert_eq!((starts(cluster, 2), read_from(cluster, 2, 1)), ((1, 2), "b".to_owned()));
    });
}

/// Disables tiered storage during `fault`, with two segments in both tiers, and enables it again under
/// `leader`. The local retention expires before the fault ends.
fn assert_enabling_again_keeps_local_records(fault: fn(&mut Cluster), leader: i32) {
    with_tiers(|cluster| {
        set_config(cluster, "local.retention.ms", "600000");
        set_config(cluster, "segment.ms", "1000");
        write_segments(cluster, 1, &["a", "b"]);
        assert_eq!((starts(cluster, leader), objects(cluster, ".log")), ((0, 0), vec![0, 1]));
        fault(cluster);
        set_config(cluster, "remote.log.delete.on.disable", "true");
        set_config(cluster, "remote.storage.enable", "false");
        cluster.advance(seconds(2));
        change(cluster, leader, &[1, 2], &[1, 2]);
        set_config(cluster, "remote.storage.enable", "true");
        set_config(cluster, "local.retention.ms", "2000");
        cluster.advance(seconds(3));
        set_config_of(cluster, METADATA, "max.message.bytes", "1000000");
        cluster.heal();
        cluster.advance(seconds(40));
        assert_eq!((starts(cluster, leader), objects(cluster, ".log")), ((0, 2), vec![0, 1]));
        assert_eq!(read_from(cluster, leader, 0), "ab");
    });
}

fn reject_metadata_writes(cluster: &mut Cluster) {
    set_config_of(cluster, METADATA, "max.message.bytes", "1");
}

#[test]
fn leader_does_not_rely_on_copies_whose_deletion_is_pending() {
    assert_enabling_again_keeps_local_records(reject_metadata_writes, 1);
}

#[test]
fn former_leader_does_not_retry_the_deletion_of_copies() {
    assert_enabling_again_keeps_local_records(reject_metadata_writes, 2);
}

#[test]
fn new_leader_does_not_rely_on_copies_that_its_predecessor_has_deleted() {
    let stop_metadata_reads = |cluster: &mut Cluster| {
        cluster.partition(2, 3);
        // The long poll in flight would still return the next records.
        cluster.advance(seconds(2));
    };
    assert_enabling_again_keeps_local_records(stop_metadata_reads, 2);
}

#[test]
fn follower_rebuilds_a_missing_producer_snapshot_before_it_deletes_a_segment() {
    let cluster = &mut tiered_cluster(1, &[1, 2], &[]);
    set_config(cluster, "local.retention.ms", "600000");
    set_config(cluster, "segment.ms", "1000");
    write_segments(cluster, 1, &["a", "b"]);
    let snapshot = Path::new("/data/orders-0/00000000000000000001.snapshot");
    // The recovery point must be checkpointed, because recovery would write the snapshot again.
    cluster.advance(seconds(120));
    cluster.kill(2, None);
    cluster.disk(2).remove_file(snapshot).unwrap();
    cluster.start_trusted(2);
    cluster.advance(seconds(5));
    assert!(!cluster.disk(2).exists(snapshot).unwrap());
    set_config(cluster, "local.retention.bytes", "60");
    cluster.advance(seconds(5));
    assert_eq!((starts(cluster, 2), cluster.disk(2).exists(snapshot).unwrap()), ((0, 1), true));
}

/// After an early fence, a successor may run before the session expires, and would contest the prefix.
#[test]
fn broker_without_lease_does_not_renew_its_claim_although_its_session_lasts() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    cluster.advance(seconds(10));
    let session = Session { expires_at: cluster.now.mono + seconds(60), lease_expires_at: cluster.now.mono };
    for id in 1..=3 {
        cluster.broker(id).handle_all(|| ShardInput::Session(session));
    }
    cluster.advance(seconds(1));

    let before = cluster.store.objects();
    cluster.advance(seconds(10));
    assert_eq!(cluster.store.objects(), before);
}

#[test]
fn log_start_marker_of_a_deleted_topic_without_segments_is_purged_while_the_metadata_leader_is_down() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        delete_records(cluster, 1);
        cluster.advance(seconds(5));
        assert_eq!((objects(cluster, ".log"), objects(cluster, ".log-start")), (vec![], vec![1]));

        cluster.kill(3, None);
        let topic_id = cluster.id(0).topic_id.0;
        cluster.controller().append(&[RemoveTopicRecord { topic_id }.into()]);
        cluster.publish();
        cluster.advance(seconds(100));
        assert_eq!(objects(cluster, ""), [0; 0]);
    });
}

#[test]
fn follower_keeps_a_segment_that_its_leader_has_lost_before_the_copy() {
    let cluster = &mut tiered_cluster(1, &[1, 2], &[]);
    set_config(cluster, "local.retention.ms", "-2");
    cluster.store.set_faults(&[StoreFault::Fail], 100);
    write_segments(cluster, 1, &["a", "b"]);
    cluster.advance(seconds(120));

    // Without valid seals, the first segment leaves no hole, as if local retention had deleted it.
    cluster.kill(1, None);
    let dir = Path::new("/data/orders-0");
    for entry in cluster.disk(1).list(dir).unwrap() {
        if entry.name.starts_with("00000000000000000000.") || entry.name == SEAL_GUARD {
            cluster.disk(1).remove_file(&dir.join(&entry.name)).unwrap();
        }
    }
    cluster.start_trusted(1);
    cluster.advance(seconds(5));
    change(cluster, 1, &[1, 2], &[1, 2]);

    cluster.store.set_faults(&[], 0);
    cluster.advance(seconds(30));
    assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 1), (0, 0)]);
}

/// Announces the deletion of the first remote segment, as a late write of a former leader does.
fn announce_deletion_of_first_segment(cluster: &mut Cluster) {
    let id = cluster.controller().image().topics.by_name(METADATA).unwrap().id;
    let topic = Topic { name: METADATA, id, ..ORDERS };
    let index = metadata_partition(cluster.id(0), 2);

    let ticket = cluster.send(3, FETCH_VERSION, &fetch_from(topic, &[(index, 0)], 0, 0));
    let response = cluster.take::<FetchRequest>(ticket).unwrap();
    let stored = BatchView::first_of(requests::fetched(&response).records.as_deref().unwrap()).unwrap();
    let first = records(stored.records_bytes(), 1).next().unwrap().unwrap();
    let Ok(Some(SegmentEvent::Add(segment))) = SegmentEvent::decode(first.value.unwrap()) else {
        panic!("the first event adds no segment")
    };

    let now = cluster.now.wall;
    let value = SegmentEvent::new(&segment, SegmentState::DeleteStarted).encode(BrokerId(2), now);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(now, None, Some(&value), &[]).unwrap();
    let request = requests::produce_to(topic, index, -1, builder.build().into());
    let ticket = cluster.send(3, PRODUCE_VERSION, &request);
    assert_eq!(produced(cluster, ticket).map(|(error, _)| error), Some(0));
}

#[test]
fn retention_does_not_pass_over_a_needed_segment_whose_deletion_was_announced_late() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    write_segments(cluster, 1, &["a"]);

    // Only the second segment is older than the retention that is set below.
    let mut yesterday = cluster.now;
    yesterday.wall.0 -= 86_400_000;
    let topic = Topic { id: cluster.id(0).topic_id, ..ORDERS };
    let request = requests::produce_to(topic, 0, -1, batch(yesterday, &["b"]));
    let ticket = cluster.send(1, PRODUCE_VERSION, &request);
    assert_eq!(produced(cluster, ticket), Some((0, 1)));
    cluster.advance(seconds(5));
    assert_eq!(starts(cluster, 1), (0, 2));

    // The outage delays the rescue of the first segment.
    cluster.store.set_faults(&[StoreFault::Fail], 100);
    announce_deletion_of_first_segment(cluster);
    cluster.advance(seconds(2));
    set_config(cluster, "retention.ms", "3600000");
    cluster.advance(seconds(5));
    assert_eq!(starts(cluster, 1), (0, 2));

    cluster.store.set_faults(&[], 0);
    cluster.advance(seconds(60));
    assert_eq!(read_from(cluster, 1, 0), "ab");
}
