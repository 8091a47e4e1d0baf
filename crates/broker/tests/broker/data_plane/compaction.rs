//! Background compaction.

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::message::NodeMessage;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::{CleanTask, Job};
use ottla_broker::testkit::metadata::{self, OFFSETS, ORDERS, ORDERS_AGAIN, topic_config};
use ottla_broker::testkit::requests::{
    fetch, fetch_from, fetched, list_offsets, produce, produce_to, produced,
};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::record::{BatchBuilder, BatchOptions, batches, records};
use ottla_protocol::types::Uuid;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};
use ottla_storage::layout::SEAL_GUARD;

use super::groups::{commit, committed};
use crate::data_plane::setup;

const BACKOFF: Duration = Duration::from_secs(15);
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("segment.ms", "1000")];

/// Returns a batch with one record for each key, all with `value`.
fn keyed(host: &BrokerHost, keys: &[&str], value: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for key in keys {
        builder.append(host.now.wall, Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[]).unwrap();
    }
    Bytes::from(builder.build())
}

/// Produces `keys` in each of `rounds` segments.
fn fill(host: &mut BrokerHost, keys: &[&str], rounds: usize) {
    for round in 0..rounds {
        let batch = keyed(host, keys, round);
        assert_eq!(produced(&host.call(&produce(1, batch))).0, 0);
        host.run_until_idle();
        host.now.wall.0 += 2000;
    }
}

/// Returns the records of `orders-0` as `offset key=value`.
fn read(host: &mut BrokerHost) -> Vec<String> {
    let mut found = Vec::new();
    let mut offset = 0;
    loop {
        let response = host.send(newest(ottla_protocol::api::ApiKey::Fetch), &fetch(offset, 0, 1)).response();
        let partition = fetched(&response);
        assert_eq!(partition.error_code, 0);
        let bytes = partition.records.clone().unwrap_or_default();
        if bytes.is_empty() {
            return found;
        }
        for batch in batches(&bytes) {
            let batch = batch.unwrap();
            let header = *batch.header();
            for record in records(batch.records_bytes(), header.record_count) {
                let record = record.unwrap();
                let text = |field: Option<&[u8]>| field.unwrap_or(b"-").escape_ascii().to_string();
                found.push(format!("{} {}={}", record.offset(&header), text(record.key), text(record.value)));
            }
            offset = header.next_offset().0;
        }
    }
}

fn segments(host: &BrokerHost, dir: &str) -> usize {
    let entries = host.disk.list(dir.as_ref()).unwrap();
    entries.iter().filter(|entry| entry.name.ends_with(".log")).count()
}

/// Returns the last cleaner checkpoint of `orders-0` that the control plane received.
fn reported(host: &BrokerHost) -> Option<i64> {
    let entries = host.to_node.iter().rev().find_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => {
            entries.iter().find(|entry| &*entry.topic == ORDERS.name && entry.partition == 0)
        }
        _ => None,
    });
    entries.and_then(|entry| entry.cleaned_up_to).map(|offset| offset.0)
}

fn is_cleaning(job: &Job) -> bool {
    matches!(job, Job::Clean { .. })
}

#[test]
fn dirty_log_is_compacted_in_background() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 5);
    assert_eq!(segments(&host, "/data/orders-0"), 5);
    let newest_ms = host.now.wall.0 - 2000;
    host.advance(BACKOFF);
    host.run_until_idle();
    let expected = ["6 a=3", "7 b=3", "8 a=4", "9 b=4"];
    assert_eq!(read(&mut host), expected);
    assert_eq!(segments(&host, "/data/orders-0"), 2);
    let response = host.call_deferred(&list_offsets(0, newest_ms));
    assert_eq!(response.topics[0].partitions[0].offset, 8, "the newest segment");
    host.advance(Duration::from_secs(5));
    assert_eq!(reported(&host), Some(8));
    let deleted = |host: &BrokerHost| {
        let entries = host.disk.list("/data/orders-0".as_ref()).unwrap();
        entries.iter().filter(|entry| entry.name.ends_with(".deleted") && entry.name != SEAL_GUARD).count()
    };
    assert!(deleted(&host) > 0, "readers may still read the old files");
    host.advance(Duration::from_secs(60));
    host.run_until_idle();
    assert_eq!(deleted(&host), 0);
    host.restart();
    assert_eq!(read(&mut host), expected);
    host.advance(Duration::from_secs(5));
    assert_eq!(reported(&host), Some(8), "the checkpoint survives the restart");
}

/// An out-of-sync replica still has the deleted record. Without the tombstone, the record would reappear when
/// that replica leads.
#[test]
fn tombstones_are_retained_while_replica_is_out_of_sync() {
    let mut host = setup::with_configs(&[&COMPACTED[..], &[("delete.retention.ms", "0")]].concat());
    let set_replicas = |host: &mut BrokerHost, replicas: &[i32]| {
        host.publish(&[MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: 0,
            topic_id: ORDERS.id.0,
            replicas: Some(replicas.to_vec()),
            directories: Some(replicas.iter().map(|id| Uuid::from_u128(999 + *id as u128)).collect()),
            isr: Some(vec![1]),
            ..Default::default()
        })]);
    };
    set_replicas(&mut host, &[1, 2]);
    fill(&mut host, &["a", "b"], 1);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(host.now.wall, Some(b"a"), None, &[]).unwrap();
    assert_eq!(produced(&host.call(&produce(1, Bytes::from(builder.build())))), (0, 2));
    let compacted_after = |host: &mut BrokerHost, more: usize| {
        for _ in 0..2 {
            host.now.wall.0 += 2000;
            fill(host, &["b"], more);
            host.advance(BACKOFF);
            host.run_until_idle();
        }
        read(host).iter().any(|record| record == "2 a=-")
    };
    assert!(compacted_after(&mut host, 3));
    assert!(!read(&mut host).iter().any(|record| record == "0 a=0"), "it was compacted");
    set_replicas(&mut host, &[1]);
    assert!(!compacted_after(&mut host, 6));
}

#[test]
fn log_below_min_cleanable_ratio_is_not_compacted() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 5);
    host.advance(BACKOFF);
    host.run_until_idle();
    // One dirty and one clean segment of equal size: a dirty ratio of 0.5 does not exceed the minimum.
    fill(&mut host, &["a", "b"], 1);
    host.advance(BACKOFF);
    assert!(!host.jobs.iter().any(|(_, job)| is_cleaning(job)));
    fill(&mut host, &["a", "b"], 2);
    host.advance(BACKOFF);
    assert!(host.jobs.iter().any(|(_, job)| is_cleaning(job)));
    host.run_until_idle();
    assert_eq!(read(&mut host), ["12 a=0", "13 b=0", "14 a=1", "15 b=1"]);
}

#[test]
fn log_is_not_compacted_without_policy_or_cleaner() {
    let mut host = setup::with_configs(&COMPACTED[1..]);
    fill(&mut host, &["a"], 3);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host).len(), 3);
    host.publish(&[topic_config(ORDERS.name, "cleanup.policy", Some("compact"))]);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host), ["1 a=1", "2 a=2"]);
    let mut off = setup::start(Options {
        topic_configs: COMPACTED.to_vec(),
        broker_configs: vec![("log.cleaner.enable", "false")],
        ..Options::default()
    });
    fill(&mut off, &["a"], 3);
    off.advance(BACKOFF);
    off.run_until_idle();
    assert_eq!(read(&mut off).len(), 3);
}

#[test]
fn compact_delete_policy_also_applies_retention() {
    let mut configs = COMPACTED.to_vec();
    configs[0] = ("cleanup.policy", "compact,delete");
    configs.push(("retention.ms", "3600000"));
    let mut host = setup::with_configs(&configs);
    fill(&mut host, &["a", "b"], 3);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host).len(), 4);
    host.advance(Duration::from_secs(2 * 3600));
    host.run_until_idle();
    assert_eq!(host.call(&list_offsets(0, -2)).topics[0].partitions[0].offset, 6);
}

#[test]
fn cleaner_is_throttled() {
    let mut host = setup::start(Options {
        topic_configs: COMPACTED.to_vec(),
        broker_configs: vec![("log.cleaner.io.max.bytes.per.second", "3000")],
        ..Options::default()
    });
    let large = "k".repeat(100_000);
    fill(&mut host, &[&large], 4);
    host.advance(BACKOFF);
    let mut seconds = 0;
    while read(&mut host).len() > 2 {
        host.run_jobs();
        host.advance(Duration::from_secs(1));
        seconds += 1;
        assert!(seconds < 2000, "it never ends");
    }
    // 3 dirty segments are read twice, and one is written. The shard may use the broker's whole rate.
    assert!((200..260).contains(&seconds), "{seconds} seconds");
}

#[test]
fn corrupt_log_becomes_uncleanable_without_data_loss() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    let path = "/data/orders-0/00000000000000000002.log".as_ref();
    host.disk.flip_bit(path, 8 * 70);
    host.advance(BACKOFF);
    host.run_until_idle();
    host.disk.flip_bit(path, 8 * 70);
    assert_eq!(read(&mut host).len(), 8, "all of it is there");
    host.advance(BACKOFF);
    assert!(!host.jobs.iter().any(|(_, job)| is_cleaning(job)), "it is not tried again");
    host.restart();
    host.advance(Duration::from_secs(1));
    host.run_until_idle();
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host), ["4 a=2", "5 b=2", "6 a=3", "7 b=3"], "until the next start");
}

#[test]
fn full_disk_postpones_cleaning_and_failed_sync_takes_directory_offline() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    host.disk.set_capacity(host.disk.space_used() + 20);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host).len(), 8);
    host.disk.set_capacity(u64::MAX);
    host.disk.inject(Fault {
        operation: Some(Operation::Sync),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    host.advance(BACKOFF);
    host.run_until_idle();
    assert!(host.to_node.iter().any(|input| matches!(input, NodeMessage::LogDirFailed { log_dir: 0 })));
}

#[test]
fn topic_deleted_during_cleaning_is_removed() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    host.advance(BACKOFF);
    assert!(host.jobs.iter().any(|(_, job)| is_cleaning(job)));
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    host.run_until_idle();
    host.advance(Duration::from_secs(100));
    host.run_until_idle();
    let entries = host.disk.list("/data".as_ref()).unwrap();
    let names: Vec<_> =
        entries.iter().map(|entry| entry.name.as_str()).filter(|n| !n.contains("offset")).collect();
    assert_eq!(names, ["orders-0", "orders-1"]);
    assert!(!host.jobs.iter().any(|(_, job)| is_cleaning(job)));
}

#[test]
fn stop_waits_for_cleaner_slice_and_removes_cleaned_files() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    host.advance(BACKOFF);
    let (clean, others): (Vec<_>, Vec<_>) =
        std::mem::take(&mut host.jobs).into_iter().partition(|(_, job)| is_cleaning(job));
    host.jobs = others;
    host.handle_all(|| ShardInput::Stop);
    host.run_jobs();
    assert!(!host.has_stopped(), "a cleaner job is in flight");
    host.jobs = clean;
    host.run_jobs();
    assert!(host.has_stopped());
    let entries = host.disk.list("/data/orders-0".as_ref()).unwrap();
    assert!(!entries.iter().any(|entry| entry.name.ends_with(".cleaned")), "{entries:?}");
}

#[test]
fn cleaning_restarts_after_crash() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    host.advance(BACKOFF);
    host.take_job_results();
    host.crash(CrashMode::ProcessKill);
    assert_eq!(read(&mut host).len(), 8);
    host.advance(Duration::from_secs(1));
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(read(&mut host), ["4 a=2", "5 b=2", "6 a=3", "7 b=3"]);
}

#[test]
fn committed_offsets_survive_compaction() {
    let mut host = setup::with_groups();
    host.publish(&[
        topic_config(OFFSETS.name, "segment.bytes", Some("1048576")),
        topic_config(OFFSETS.name, "segment.ms", Some("1000")),
    ]);
    let partitions: &[i32] = &[0, 1];
    for offset in 0..20 {
        host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, partitions)], offset));
        host.run_until_idle();
        host.now.wall.0 += 2000;
    }
    let before = committed(&mut host, None);
    assert_eq!(before, [(ORDERS.id.0, 0, 19, 0), (ORDERS.id.0, 1, 19, 0)]);
    let size = |host: &mut BrokerHost| {
        let response = host.send(12, &fetch_from(OFFSETS, &[(0, 0)], 0, 1)).response();
        fetched(&response).records.as_ref().map_or(0, Bytes::len)
    };
    assert_eq!(segments(&host, "/data/__consumer_offsets-0"), 20);
    let full = size(&mut host);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(segments(&host, "/data/__consumer_offsets-0"), 2);
    assert!(size(&mut host) <= full);
    assert_eq!(committed(&mut host, None), before);
    host.restart();
    host.run_until_idle();
    assert_eq!(committed(&mut host, None), before, "loaded from what is left");
    host.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, partitions)], 99));
    host.crash(CrashMode::LoseUnsynced);
    host.run_until_idle();
    assert_eq!(committed(&mut host, None)[0].2, 99);
}

#[test]
fn slices_are_bounded() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a", "b"], 4);
    host.advance(BACKOFF);
    let slices = host.jobs.iter().filter_map(|(_, job)| match job {
        Job::Clean { task: CleanTask::Slice(bytes), .. } => Some(*bytes),
        _ => None,
    });
    assert_eq!(slices.collect::<Vec<_>>(), [2 << 20]);
}

/// Gives each partition of `topic` three closed segments with the same 100 keys.
fn fill_partitions(host: &mut BrokerHost, topic: metadata::Topic) {
    let keys: Vec<String> = (0..100).map(|key| key.to_string()).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    for round in 0..4 {
        for index in 0..topic.partitions {
            let request = produce_to(topic, index, 1, keyed(host, &keys, round));
            assert_eq!(produced(&host.call(&request)).0, 0);
        }
        host.run_until_idle();
        host.now.wall.0 += 2000;
    }
}

#[test]
fn cleaner_threads_and_key_map_are_shared_by_all_shards() {
    for (threads, setting, map_bytes) in [(1, "1", "3000"), (2, "2", "6000")] {
        let topic = metadata::Topic { partitions: 6, ..ORDERS };
        let mut host = setup::start(Options {
            topics: vec![topic],
            topic_configs: COMPACTED.to_vec(),
            // Each thread's map holds 112 keys.
            broker_configs: vec![
                ("log.cleaner.threads", setting),
                ("log.cleaner.dedupe.buffer.size", map_bytes),
            ],
            ..Options::default()
        });
        fill_partitions(&mut host, topic);
        host.advance(BACKOFF);
        let mut slices = Vec::new();
        for _ in 0..30 {
            slices.push(host.jobs.iter().filter(|(_, job)| is_cleaning(job)).count());
            host.run_jobs_once();
            host.advance(Duration::ZERO);
        }
        assert_eq!(slices.iter().max(), Some(&threads));
        assert_eq!(slices.iter().sum::<usize>(), 12, "one round of two slices for each log: {slices:?}");
        for index in 0..topic.partitions {
            assert_eq!(
                segments(&host, &format!("/data/orders-{index}")),
                2,
                "no shard waits for the backoff"
            );
        }
    }
}

#[test]
fn busy_log_that_is_always_dirtiest_does_not_starve_another() {
    let mut host = setup::with_configs(&COMPACTED);
    fill_partitions(&mut host, ORDERS);
    host.advance(BACKOFF);
    host.run_until_idle();
    fill_partitions(&mut host, ORDERS);
    assert_eq!(segments(&host, "/data/orders-1"), 6);

    // Partition 0 gets a new segment during each job. All of its records have the same key.
    let add_segment = |host: &mut BrokerHost| {
        let batch = keyed(host, &["busy"; 2_000], 0);
        assert_eq!(produced(&host.call(&produce(1, batch))).0, 0);
        host.now.wall.0 += 2000;
        host.run_jobs_once();
    };
    (0..5).for_each(|_| add_segment(&mut host));
    host.advance(BACKOFF);
    for _ in 0..30 {
        add_segment(&mut host);
        host.advance(Duration::ZERO);
    }
    assert_eq!(segments(&host, "/data/orders-1"), 2);
}

#[test]
fn round_that_hangs_in_stalled_directory_releases_its_cleaner_thread() {
    let healthy = metadata::Topic { log_dir: 1, ..metadata::PAYMENTS };
    let mut host = setup::start(Options {
        topics: vec![ORDERS, healthy],
        topic_configs: COMPACTED.to_vec(),
        log_dirs: 2,
        ..Options::default()
    });
    host.publish(&COMPACTED.map(|(name, value)| topic_config(healthy.name, name, Some(value))));
    fill_partitions(&mut host, ORDERS);
    host.advance(BACKOFF);
    let hanging = std::mem::take(&mut host.jobs);
    assert!(hanging.iter().any(|(_, job)| is_cleaning(job)));
    fill_partitions(&mut host, healthy);
    host.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    host.advance(BACKOFF);
    host.run_until_idle();
    assert_eq!(segments(&host, "/more/payments-0"), 2);
}

#[test]
fn append_rolls_segment_of_compacted_topic_after_max_compaction_lag() {
    for (policy, expected) in [("compact", 3), ("delete", 1)] {
        let mut host = setup::with_configs(&[("cleanup.policy", policy), ("max.compaction.lag.ms", "1000")]);
        fill(&mut host, &["a"], 3);
        assert_eq!(segments(&host, "/data/orders-0"), expected, "{policy}");
    }
}

#[test]
fn idle_topic_is_compacted_after_max_compaction_lag() {
    let mut host = setup::with_configs(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "60000")]);
    fill(&mut host, &["a"], 2);
    let mut read_after = |rounds| {
        for _ in 0..rounds {
            host.advance(BACKOFF);
            host.run_until_idle();
        }
        read(&mut host)
    };
    assert_eq!(read_after(3), ["0 a=0", "1 a=1"]);
    assert_eq!(read_after(2), ["1 a=1"]);
}

#[test]
fn lower_cleaner_backoff_applies_at_once() {
    let mut host = setup::with_configs(&COMPACTED);
    fill(&mut host, &["a"], 3);
    host.publish(&[metadata::broker_config("log.cleaner.backoff.ms", Some("100"))]);
    host.advance(Duration::from_millis(100));
    host.run_until_idle();
    assert_eq!(read(&mut host), ["1 a=1", "2 a=2"]);
}

#[test]
fn removing_throttle_ends_its_pause() {
    const RATE: &str = "log.cleaner.io.max.bytes.per.second";
    let mut host = setup::with_configs(&COMPACTED);
    host.publish(&[metadata::broker_config(RATE, Some("1"))]);
    fill(&mut host, &["a"], 3);
    host.advance(BACKOFF);
    host.run_until_idle();
    fill(&mut host, &["a"], 3);
    host.advance(BACKOFF);
    host.run_until_idle();
    assert!(read(&mut host).len() >= 5, "the first round has used up the rate for minutes");
    host.publish(&[metadata::broker_config(RATE, None)]);
    for _ in 0..2 {
        host.advance(BACKOFF);
        host.run_until_idle();
    }
    assert_eq!(read(&mut host).len(), 2);
}
