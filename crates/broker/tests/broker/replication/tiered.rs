//! Tiered storage (KIP-405) as clients and replicas see it. Broker 3 has `__remote_log_metadata`.

use ottla_broker::testkit::requests::{idempotent, list_offsets};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::types::DirectoryId;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::remote::simulated::StoreFault;

use super::*;

pub const METADATA: &str = "__remote_log_metadata";

/// Starts three brokers that copy each record within two seconds, and then soon delete it locally.
pub fn tiered_cluster(
    shard_count: u16,
    replicas: &[i32],
    configs: &[(&'static str, &'static str)],
) -> Cluster {
    let defaults = [
        ("ottla.remote.storage.url", "file:///bucket"),
        ("ottla.remote.upload.delay.max.ms", "1000"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
        ("log.retention.check.interval.ms", "500"),
        ("log.initial.task.delay.ms", "0"),
        ("group.share.assignment.interval.ms", "0"),
    ];
    let mut cluster = Cluster::new(3, shard_count, &[&defaults, configs].concat());
    cluster.controller().create_ok(assigned(METADATA, &[&[3], &[3]]));
    create(&mut cluster, replicas, &[]);
    set_config(&mut cluster, "local.retention.ms", "2000");
    set_config(&mut cluster, "remote.storage.enable", "true");
    cluster.advance(seconds(2));
    cluster
}

/// Runs a scenario with the partition on brokers 1 and 2, first with one shard each, then with three.
pub fn with_tiers(scenario: impl Fn(&mut Cluster)) {
    [1, 3].into_iter().for_each(|shard_count| scenario(&mut tiered_cluster(shard_count, &[1, 2], &[])));
}

/// Sets a config of the topic without validation.
pub fn set_config(cluster: &mut Cluster, name: &str, value: &str) {
    set_config_of(cluster, TOPIC, name, value);
}

/// Sets a config of any topic without validation.
pub fn set_config_of(cluster: &mut Cluster, topic: &str, name: &str, value: &str) {
    let record = ConfigRecord {
        resource_type: 2,
        resource_name: topic.into(),
        name: name.into(),
        value: Some(value.into()),
    };
    cluster.controller().append(&[record.into()]);
    cluster.publish();
}

/// Writes each value to a segment of its own, and waits until the local retention has passed.
pub fn write_segments(cluster: &mut Cluster, leader: i32, values: &[&str]) {
    for value in values {
        acknowledged(cluster, leader, &[value]);
        cluster.advance(seconds(2));
    }
    cluster.advance(seconds(3));
}

/// Returns the values from `offset` up to the high watermark.
#[track_caller]
pub fn read_from(cluster: &mut Cluster, broker: i32, mut offset: i64) -> String {
    let mut all = String::new();
    loop {
        let data = fetch(cluster, broker, offset);
        assert_eq!(data.error_code, 0, "at offset {offset}");
        if offset == data.high_watermark {
            return all;
        }
        assert!(!values(&data).is_empty(), "no records at offset {offset}: {:?}", cluster.replica(broker));
        offset += values(&data).len() as i64;
        all.extend(values(&data));
    }
}

/// Returns a replica's log start offset and local log start offset.
pub fn starts(cluster: &Cluster, broker: i32) -> (i64, i64) {
    let log = cluster.replica(broker);
    (log.log_start_offset.0, log.tiering.map_or(log.log_start_offset, |it| it.local_log_start_offset).0)
}

/// Returns the start offsets in the keys of the partition's objects with this suffix.
pub fn objects(cluster: &Cluster, suffix: &str) -> Vec<i64> {
    let keys =
        cluster.store.objects().into_keys().filter(|key| key.starts_with(TOPIC) && key.ends_with(suffix));
    keys.map(|key| key.rsplit('/').next().unwrap()[..20].parse().unwrap()).collect()
}

/// Changes the partition as a controller does in a reassignment or an election.
pub fn change(cluster: &mut Cluster, leader: i32, replicas: &[i32], isr: &[i32]) {
    let change = PartitionChangeRecord {
        topic_id: cluster.id(0).topic_id.0,
        partition_id: 0,
        leader,
        replicas: Some(replicas.to_vec()),
        directories: Some(vec![DirectoryId::UNASSIGNED.0; replicas.len()]),
        isr: Some(isr.to_vec()),
        ..Default::default()
    };
    cluster.controller().append(&[change.into()]);
    cluster.publish();
}

/// Kills a broker and fences it. The others keep their sessions.
pub fn crash(cluster: &mut Cluster, id: i32, mode: Option<CrashMode>) {
    cluster.kill(id, mode);
    (1..=3).for_each(|broker| _ = cluster.controller().heartbeat(broker, Default::default()));
    cluster.fence(id);
}

fn offsets<const N: usize>(cluster: &mut Cluster, timestamps: [i64; N]) -> [i64; N] {
    timestamps.map(|timestamp| {
        let ticket = cluster.send(1, 11, &list_offsets(0, timestamp));
        let found = cluster.take::<ListOffsetsRequest>(ticket).unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!(found.error_code, 0, "for timestamp {timestamp}");
        found.offset
    })
}

pub fn delete_records(cluster: &mut Cluster, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
    let ticket = cluster.send(1, 2, &DeleteRecordsRequest { topics, timeout_ms: 5000 });
    cluster.advance(seconds(3));
    let response = cluster.take::<DeleteRecordsRequest>(ticket).unwrap();
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}

#[test]
fn copied_segments_leave_every_disk_and_stay_readable() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b", "c"]);
        acknowledged(cluster, 1, &["d"]);
        assert_eq!(objects(cluster, ".rsm-manifest"), [0, 1, 2]);
        assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 3); 2]);
        assert_eq!(read_from(cluster, 1, 0), "abcd");
        assert!(read_from(cluster, 2, 0).starts_with("abc"), "a follower serves consumers too");
        crash(cluster, 1, Some(CrashMode::LoseUnsynced));
        cluster.start(1);
        cluster.advance(seconds(5));
        change(cluster, 1, &[1, 2], &[1, 2]);
        cluster.advance(seconds(1));
        assert_eq!(read_from(cluster, 1, 0), "abcd");
    });
}

/// The expected offsets follow those of Apache Kafka in the same states.
#[test]
fn special_timestamps_follow_the_tiers() {
    const SPECIAL: [i64; 4] = [-2, -4, -5, -6];
    with_tiers(|cluster| {
        acknowledged(cluster, 1, &["a"]);
        assert_eq!(offsets(cluster, SPECIAL), [0, 0, -1, 0]);
        cluster.advance(seconds(2));
        let second = cluster.now.wall.0;
        write_segments(cluster, 1, &["b", "c"]);
        assert_eq!(offsets(cluster, SPECIAL), [0, 3, 2, 3]);
        assert_eq!(offsets(cluster, [0, second, second + 1, -3, cluster.now.wall.0]), [0, 1, 2, 2, -1]);
        acknowledged(cluster, 1, &["d"]);
        assert_eq!(offsets(cluster, [-3, cluster.now.wall.0]), [3, 3]);
        delete_records(cluster, 1);
        cluster.advance(seconds(3));
        assert_eq!(offsets(cluster, SPECIAL), [1, 4, 3, 4]);
        assert_eq!((objects(cluster, ".log"), objects(cluster, ".log-start")), (vec![1, 2, 3], vec![1]));
        assert_eq!(fetch(cluster, 1, 0).error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
        set_config(cluster, "remote.log.delete.on.disable", "true");
        set_config(cluster, "remote.storage.enable", "false");
        cluster.advance(seconds(3));
        assert_eq!(offsets(cluster, SPECIAL), [4, 4, -1, -1]);
        assert_eq!(objects(cluster, ".log"), [0; 0]);
    });
}

#[test]
fn total_retention_counts_each_offset_once_and_raises_the_log_start_on_all_replicas() {
    with_tiers(|cluster| {
        set_config(cluster, "local.retention.ms", "-2");
        write_segments(cluster, 1, &["a", "b", "c", "d"]);
        let size = cluster.replica(1).size;
        set_config(cluster, "retention.bytes", &size.to_string());
        cluster.advance(seconds(3));
        assert_eq!(starts(cluster, 1), (0, 0));
        set_config(cluster, "retention.bytes", &(size * 3 / 4).to_string());
        cluster.advance(seconds(3));
        assert_eq!((starts(cluster, 2).0, objects(cluster, ".log")), (1, vec![1, 2, 3]));
        set_config(cluster, "retention.ms", "1000");
        cluster.advance(seconds(3));
        assert_eq!((starts(cluster, 2), objects(cluster, ".log")), ((4, 4), vec![]));
    });
}

#[test]
fn disabled_copying_keeps_remote_records_readable() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a", "b"]);
        set_config(cluster, "local.retention.ms", "-2");
        set_config(cluster, "remote.log.copy.disable", "true");
        write_segments(cluster, 1, &["c"]);
        assert_eq!((objects(cluster, ".log"), read_from(cluster, 1, 0)), (vec![0, 1], "abc".to_owned()));
    });
}

#[test]
fn copy_lag_delays_the_copy_but_not_the_roll() {
    with_tiers(|cluster| {
        set_config(cluster, "local.retention.ms", "60000");
        set_config(cluster, "remote.copy.lag.ms", "20000");
        write_segments(cluster, 1, &["a", "b"]);
        assert_eq!(objects(cluster, ".log"), [0; 0]);
        cluster.advance(seconds(17));
        assert_eq!(objects(cluster, ".log"), [0, 1]);
    });
}

#[test]
fn new_replica_copies_only_the_tail_and_knows_earlier_producers() {
    for (skips, local_start) in [("true", 7), ("false", 5)] {
        let cluster = &mut tiered_cluster(3, &[1], &[("follower.fetch.last.tiered.offset.enable", skips)]);
        let batches = [0, 1, 2, 3, 4].map(|sequence| idempotent(cluster.now, 7, 0, sequence, &["a"]));
        let send_all = |cluster: &mut Cluster, to| {
            for (offset, records) in (0..).zip(&batches) {
                let mut request = ottla_broker::testkit::requests::produce(-1, records.clone());
                request.topic_data[0].topic_id = cluster.id(0).topic_id.0;
                let ticket = cluster.send(to, PRODUCE_VERSION, &request);
                assert_eq!(produced(cluster, ticket), Some((0, offset)));
            }
        };
        send_all(cluster, 1);
        cluster.advance(seconds(5));
        set_config(cluster, "local.retention.ms", "600000");
        write_segments(cluster, 1, &["b", "c"]);
        acknowledged(cluster, 1, &["d"]);
        assert_eq!(starts(cluster, 1), (0, 5));
        change(cluster, 1, &[1, 2], &[1]);
        cluster.advance(seconds(1));
        assert_eq!((starts(cluster, 2), state(cluster)), ((0, local_start), "1 / 1,2".to_owned()));
        change(cluster, 2, &[2], &[2]);
        cluster.advance(seconds(1));
        // All five batches that a producer may have in flight are duplicates.
        send_all(cluster, 2);
        assert_eq!(read_from(cluster, 2, 0), "aaaaabcd");
    }
}

#[test]
fn moved_leader_has_the_local_retention_when_tiering_is_disabled() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    set_config(cluster, "local.retention.ms", "-2");
    write_segments(cluster, 1, &["a", "b"]);
    change(cluster, 1, &[1, 2], &[1]);
    cluster.advance(seconds(1));
    change(cluster, 2, &[1, 2], &[1, 2]);

    set_config(cluster, "remote.log.delete.on.disable", "true");
    set_config(cluster, "remote.storage.enable", "false");
    cluster.advance(seconds(3));
    assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 0); 2]);
    assert_eq!(read_from(cluster, 2, 0), "ab");
}

/// Returns a cluster in which broker 2 has "ab" on its disk, and its leader, broker 1, only in the bucket.
fn cluster_whose_leader_has_skipped_records() -> Cluster {
    let mut cluster = tiered_cluster(1, &[2], &[("follower.fetch.last.tiered.offset.enable", "true")]);
    set_config(&mut cluster, "local.retention.ms", "-2");
    write_segments(&mut cluster, 2, &["a", "b"]);
    change(&mut cluster, 2, &[1, 2], &[2]);
    cluster.advance(seconds(2));
    change(&mut cluster, 1, &[1, 2], &[1, 2]);
    assert_eq!([starts(&cluster, 1), starts(&cluster, 2)], [(0, 2), (0, 0)]);
    cluster
}

fn disable_tiering(cluster: &mut Cluster) {
    set_config(cluster, "remote.log.delete.on.disable", "true");
    set_config(cluster, "remote.storage.enable", "false");
    cluster.advance(seconds(3));
}

#[test]
fn follower_keeps_the_records_that_its_leader_gave_up_with_tiering() {
    for is_disabled_while_down in [false, true] {
        let cluster = &mut cluster_whose_leader_has_skipped_records();
        if !is_disabled_while_down {
            disable_tiering(cluster);
        }
        crash(cluster, 1, None);
        disable_tiering(cluster);
        cluster.start(1);
        cluster.advance(seconds(5));

        change(cluster, 1, &[1, 2], &[1]);
        cluster.advance(seconds(3));
        assert_eq!(state(cluster), "1 / 1,2");
        assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(2, 2), (0, 0)]);

        change(cluster, 2, &[1, 2], &[1, 2]);
        cluster.advance(seconds(1));
        assert_eq!(read_from(cluster, 2, 0), "ab");
    }
}

#[test]
fn records_that_the_leader_lacks_are_deleted_by_an_order_and_by_retention() {
    let cluster = &mut cluster_whose_leader_has_skipped_records();
    disable_tiering(cluster);

    delete_records(cluster, 1);
    assert_eq!(starts(cluster, 2), (1, 1));

    set_config(cluster, "retention.ms", "1000");
    cluster.advance(seconds(5));
    assert_eq!(starts(cluster, 2), (2, 2));
}

#[test]
fn segments_of_a_lost_lineage_are_not_served_after_an_unclean_election() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        change(cluster, 1, &[1, 2], &[1]);
        write_segments(cluster, 1, &["x", "y"]);
        // The new leader appends before it learns of the segments.
        cluster.store.set_faults(&[StoreFault::Fail], 100);
        change(cluster, 2, &[1, 2], &[2]);
        acknowledged(cluster, 2, &["b"]);
        cluster.store.set_faults(&[], 0);
        write_segments(cluster, 2, &["c", "d"]);
        assert_eq!(read_from(cluster, 2, 0), "abcd");
        cluster.heal();
        cluster.advance(seconds(5));
        change(cluster, 1, &[1, 2], &[1, 2]);
        cluster.advance(seconds(1));
        assert_eq!(read_from(cluster, 1, 0), "abcd");
    });
}

#[test]
fn unclean_leader_continues_after_the_segments_of_its_predecessor() {
    with_tiers(|cluster| {
        write_segments(cluster, 1, &["a"]);
        cluster.partition(1, 2);
        change(cluster, 1, &[1, 2], &[1]);
        write_segments(cluster, 1, &["x", "y"]);
        change(cluster, 2, &[1, 2], &[2]);
        cluster.advance(seconds(2));
        write_segments(cluster, 2, &["b"]);
        assert_eq!(read_from(cluster, 2, 0), "axyb");
    });
}

#[test]
fn leader_with_an_empty_log_continues_after_the_remote_segments() {
    let cluster = &mut tiered_cluster(3, &[1], &[]);
    write_segments(cluster, 1, &["a", "b"]);
    change(cluster, 2, &[2, 3], &[2, 3]);
    cluster.advance(seconds(3));
    assert_eq!(acknowledged(cluster, 2, &["c"]), 2);
    assert_eq!(read_from(cluster, 2, 0), "abc");
    assert_eq!(starts(cluster, 3), (0, 2));
}

/// After a restore, the followers are in the ISR before they have downloaded their start.
#[test]
fn follower_that_is_elected_before_its_restart_continues_after_the_remote_segments() {
    let cluster = &mut tiered_cluster(3, &[1], &[]);
    write_segments(cluster, 1, &["a", "b", "c"]);
    delete_records(cluster, 1);
    cluster.store.set_faults(&[StoreFault::Fail], 100);
    change(cluster, 1, &[1, 2], &[1, 2]);
    cluster.advance(seconds(3));
    assert_eq!(starts(cluster, 2), (1, 1));
    change(cluster, 2, &[2], &[2]);
    cluster.store.set_faults(&[], 0);
    cluster.advance(seconds(5));
    assert_eq!(acknowledged(cluster, 2, &["d"]), 3);
    assert_eq!((starts(cluster, 2).0, read_from(cluster, 2, 1)), (1, "bcd".to_owned()));
}

#[test]
fn remote_records_of_a_transaction_are_aborted_by_a_later_marker() {
    with_tiers(|cluster| {
        let mut producer = transactions::begin(cluster);
        producer.add(cluster, 2);
        producer.write(cluster, "a");
        cluster.advance(seconds(5));
        assert_eq!(objects(cluster, ".log"), [0; 0], "the transaction is open");
        producer.end(cluster, 2, false);
        cluster.advance(seconds(6));
        assert_eq!((objects(cluster, ".log"), starts(cluster, 1)), (vec![0, 1], (0, 2)));
        let data = fetch_with(cluster, 1, 0, FetchRequest { isolation_level: 1, ..Default::default() });
        assert_eq!((values(&data), data.aborted_transactions.unwrap().len()), (vec!["a".to_owned()], 1));
    });
}

#[test]
fn share_group_acquires_remote_records() {
    let cluster = &mut tiered_cluster(1, &[1, 2], &[]);
    write_segments(cluster, 1, &["a", "b"]);
    share_groups::join(cluster);
    assert_eq!(share_groups::fetch(cluster, "a", 0, &[]), Some((vec![(0, 0, 1)], 0)));
    assert_eq!(share_groups::fetch(cluster, "a", 1, &[(0, 0)]), Some((vec![(1, 1, 1)], 0)));
}

#[test]
fn quotas_limit_copies_and_reads() {
    let quotas = [
        ("remote.log.manager.copy.max.bytes.per.second", "5"),
        ("remote.log.manager.fetch.max.bytes.per.second", "5"),
    ];
    let cluster = &mut tiered_cluster(1, &[1], &quotas);
    write_segments(cluster, 1, &["a", "b"]);
    assert_eq!(objects(cluster, ".log"), [0]);
    cluster.advance(seconds(15));
    assert_eq!(objects(cluster, ".log"), [0, 1]);
    assert_eq!(values(&fetch(cluster, 1, 0)), ["a"]);
    let held = fetch(cluster, 1, 1);
    assert_eq!((held.error_code, values(&held).len()), (0, 0));
    cluster.advance(seconds(15));
    assert_eq!(values(&fetch(cluster, 1, 1)), ["b"]);
}

#[test]
fn follower_without_remote_storage_does_not_replicate_tiered_topic() {
    on_three_brokers(&[], |cluster| {
        acknowledged(cluster, 1, &["a"]);
        let before = cluster.log(3, 0);
        // Broker 1 does not learn of the change, so it serves on like a Kafka leader.
        cluster.partition(0, 1);
        cluster.partition(0, 2);
        set_config(cluster, "remote.storage.enable", "true");
        produce(cluster, 1, 1, &["b"]);
        cluster.advance(seconds(2));
        assert_eq!(cluster.log(3, 0), before);
        set_config(cluster, "remote.storage.enable", "false");
        cluster.heal();
        cluster.advance(seconds(3));
        assert_eq!(read(cluster, 3), ["a", "b"]);
    });
}
