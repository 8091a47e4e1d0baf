//! Tiered storage with many partitions, a wrong clock, dangerous defaults, and a lost metadata topic.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::remove_topic_record::RemoveTopicRecord;
use ottla_protocol::types::DirectoryId;
use ottla_storage::remote::simulated::StoreFault;

use super::tiered::{
    METADATA, change, objects, read_from, set_config, starts, tiered_cluster, with_tiers, write_segments,
};
use super::*;

/// Starts a cluster whose tiered topic has `count` partitions on broker 1, which has one shard.
fn with_partitions(count: i32, configs: &[(&'static str, &'static str)]) -> Cluster {
    with_shards(1, count, configs)
}

fn with_shards(shard_count: u16, count: i32, configs: &[(&'static str, &'static str)]) -> Cluster {
    let mut cluster = tiered_cluster(shard_count, &[1], configs);
    for partition_id in 1..count {
        let record = PartitionRecord {
            topic_id: cluster.id(0).topic_id.0,
            partition_id,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![DirectoryId::UNASSIGNED.0],
            ..Default::default()
        };
        cluster.controller().append(&[record.into()]);
    }
    cluster.publish();
    cluster
}

/// Writes one segment to each of the first `count` partitions.
fn write_to_each(cluster: &mut Cluster, count: i32) {
    for index in 0..count {
        let ticket = produce_to(cluster, 1, index, -1, &["a"]);
        assert_eq!(produced(cluster, ticket).map(|(error, _)| error), Some(0));
    }
    cluster.advance(seconds(2));
}

/// Sets a config of all brokers without validation.
fn set_default(cluster: &mut Cluster, name: &str, value: &str) {
    let resource_name = String::new();
    let name = name.into();
    let value = Some(value.into());
    cluster.controller().append(&[ConfigRecord { resource_type: 4, resource_name, name, value }.into()]);
    cluster.publish();
}

#[test]
fn full_fetch_does_not_read_its_other_partitions_one_after_another() {
    let cluster = &mut with_partitions(10, &[]);
    write_to_each(cluster, 10);
    cluster.advance(seconds(3));
    let offsets: Vec<_> = (0..10).map(|index| (index, 0)).collect();
    let orders = ottla_broker::testkit::metadata::ORDERS;
    let mut request = ottla_broker::testkit::requests::fetch_from(orders, &offsets, 500, 1);
    // The first batch leaves some bytes, but too few for a second one.
    request.topics[0].topic_id = cluster.id(0).topic_id.0;
    request.max_bytes = 100;
    let before = cluster.store.read_count();
    let ticket = cluster.send(1, FETCH_VERSION, &request);
    let partitions = cluster.take::<FetchRequest>(ticket).unwrap().responses.remove(0).partitions;
    assert_eq!(partitions.iter().flat_map(values).collect::<Vec<_>>(), ["a"]);
    assert_eq!(cluster.store.read_count() - before, 3, "the three objects of one segment");
}

#[test]
fn partitions_take_turns_under_the_copy_quota() {
    for shard_count in [1, 3] {
        let cluster =
            &mut with_shards(shard_count, 3, &[("remote.log.manager.copy.max.bytes.per.second", "5")]);
        (0..4).for_each(|_| write_to_each(cluster, 3));
        while objects(cluster, ".log").len() < 4 {
            cluster.advance(seconds(1));
        }
        let first_segments = objects(cluster, ".log").into_iter().filter(|offset| *offset == 0);
        assert_eq!(first_segments.count(), 3, "{shard_count} shards");
    }
}

#[test]
fn new_replicas_download_their_starts_a_few_at_a_time() {
    let cluster = &mut with_partitions(12, &[("remote.log.reader.threads", "4")]);
    write_to_each(cluster, 12);
    cluster.advance(seconds(3));
    cluster.holds_remote_reads = true;
    for partition_id in 0..12 {
        let change = PartitionChangeRecord {
            topic_id: cluster.id(0).topic_id.0,
            partition_id,
            replicas: Some(vec![1, 2]),
            directories: Some(vec![DirectoryId::UNASSIGNED.0; 2]),
            ..Default::default()
        };
        cluster.controller().append(&[change.into()]);
    }
    cluster.publish();
    cluster.advance(seconds(3));
    assert_eq!(cluster.held_remote_reads.len(), 2);
    cluster.release_remote_reads();
    cluster.advance(seconds(3));
    let topic_id = cluster.id(0).topic_id;
    let topic = cluster.controller().image().topics.by_id(topic_id).unwrap().clone();
    assert!(topic.partitions.values().all(|partition| partition.isr.len() == 2));
}

#[test]
fn all_objects_of_a_deleted_topic_with_many_partitions_are_deleted() {
    let cluster = &mut with_partitions(120, &[]);
    (0..2).for_each(|_| write_to_each(cluster, 120));
    assert_eq!(objects(cluster, ".log").len(), 240);
    let topic_id = cluster.id(0).topic_id.0;
    cluster.controller().append(&[RemoveTopicRecord { topic_id }.into()]);
    cluster.publish();
    cluster.advance(seconds(10));
    assert_eq!(objects(cluster, ""), [0; 0]);
}

/// The operator has removed `owner.json` after the error about it, which makes the cluster the owner again.
#[test]
fn segments_that_a_new_metadata_topic_lacks_are_neither_skipped_nor_deleted() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b"]);
        let topic_id = cluster.controller().image().topics.by_name(METADATA).unwrap().id.0;
        cluster.controller().append(&[RemoveTopicRecord { topic_id }.into()]);
        cluster.publish();
        cluster.controller().create_ok(assigned(METADATA, &[&[3], &[3]]));
        cluster.publish();
        cluster.store.set("_ottla/owner.json", None);
        write_segments(cluster, 1, &["c"]);
        cluster.advance(seconds(60));
        assert_eq!((starts(cluster, 1), objects(cluster, ".log")), ((0, 3), vec![0, 1, 2]));
        assert_eq!(fetch(cluster, 1, 0).error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
        assert_eq!(read_from(cluster, 1, 2), "c");
    });
}

#[test]
fn new_leader_skips_the_segments_that_its_predecessor_has_expired() {
    // Apache Kafka writes no marker of the log start offset.
    for has_marker in [true, false] {
        let cluster = &mut tiered_cluster(3, &[1, 2], &[]);
        write_segments(cluster, 1, &["a", "b"]);
        cluster.partition(1, 2);
        // The follower's long poll must end first.
        cluster.advance(seconds(1));
        let size = cluster.replica(1).tiering.unwrap().remote_size;
        set_config(cluster, "retention.bytes", &(size / 2).to_string());
        cluster.advance(seconds(3));
        set_config(cluster, "retention.bytes", "-1");
        assert_eq!((starts(cluster, 2), objects(cluster, ".log")), ((0, 2), vec![1]));
        let keys = cluster.store.objects().into_keys().filter(|key| key.ends_with(".log-start"));
        keys.filter(|_| !has_marker).for_each(|key| cluster.store.set(&key, None));
        change(cluster, 2, &[1, 2], &[2]);
        cluster.advance(seconds(3));
        assert_eq!(starts(cluster, 2), (1, 2));
    }
}

#[test]
fn records_of_the_metadata_topic_cannot_be_deleted() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: METADATA.into(), partitions }];
    let ticket = cluster.send(3, 2, &DeleteRecordsRequest { topics, timeout_ms: 5000 });
    let response = cluster.take::<DeleteRecordsRequest>(ticket).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::INVALID_TOPIC_EXCEPTION.0);
}

#[test]
fn default_retention_does_not_apply_to_the_metadata_topic() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    set_config(cluster, "retention.ms", "-1");
    set_default(cluster, "log.retention.ms", "1000");
    write_segments(cluster, 1, &["a", "b"]);
    cluster.kill(1, None);
    cluster.start_trusted(1);
    cluster.advance(seconds(5));
    assert_eq!(read_from(cluster, 1, 0), "ab");
}

#[test]
fn compaction_by_default_does_not_discard_remote_records() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    write_segments(cluster, 1, &["a", "b"]);
    set_default(cluster, "log.cleanup.policy", "compact");
    cluster.advance(seconds(3));
    assert_eq!((starts(cluster, 1), objects(cluster, ".log")), ((0, 2), vec![0, 1]));
}

#[test]
fn remote_segments_expire_only_by_a_trusted_clock() {
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    let cluster = &mut tiered_cluster(1, &[1, 2], &[("log.retention.check.interval.ms", "20000")]);
    write_segments(cluster, 1, &["a"]);
    cluster.now.wall.0 += YEAR_MS;
    cluster.advance(seconds(1));
    change(cluster, 2, &[1, 2], &[1, 2]);
    cluster.advance(seconds(45));
    assert_eq!(objects(cluster, ".log"), [0]);

    cluster.now.wall.0 -= YEAR_MS;
    set_config(cluster, "retention.ms", "10000");
    cluster.advance(seconds(15));
    assert_eq!(objects(cluster, ".log"), [0; 0]);
}

#[test]
fn segment_with_a_future_timestamp_does_not_wait_for_the_copy_lag() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    cluster.store.set_faults(&[StoreFault::Fail], 100);
    write_segments(cluster, 1, &["a"]);
    set_config(cluster, "remote.copy.lag.ms", "2000");
    cluster.now.wall.0 -= 3_600_000;
    cluster.advance(seconds(1));
    change(cluster, 1, &[1], &[1]);
    cluster.store.set_faults(&[], 0);
    cluster.advance(seconds(5));
    assert_eq!(objects(cluster, ".log"), [0]);
}
