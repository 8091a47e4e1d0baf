//! Compacted topics, as a shard compacts them in the background.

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

use super::groups::{commit, committed};
use crate::setup;

const BACKOFF: Duration = Duration::from_secs(15);
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("segment.ms", "1000")];

/// A batch of records of these keys, whose values are a running number.
fn keyed(client: &BrokerHost, keys: &[&str], value: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for key in keys {
        builder
            .append(client.now.wall, Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[])
            .unwrap();
    }
    Bytes::from(builder.build())
}

/// Rounds of these keys, each in a segment of its own.
fn fill(client: &mut BrokerHost, keys: &[&str], rounds: usize) {
    for round in 0..rounds {
        let batch = keyed(client, keys, round);
        assert_eq!(produced(&client.call(&produce(1, batch))).0, 0);
        client.run_until_idle();
        client.now.wall.0 += 2000;
    }
}

/// What a reader of `orders-0` gets, as `offset key=value`.
fn read(client: &mut BrokerHost) -> Vec<String> {
    let mut found = Vec::new();
    let mut offset = 0;
    loop {
        let answer = client.send(newest(ottla_protocol::api::ApiKey::Fetch), &fetch(offset, 0, 1)).response();
        let partition = fetched(&answer);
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

fn segments(client: &BrokerHost, folder: &str) -> usize {
    let entries = client.disk.list(folder.as_ref()).unwrap();
    entries.iter().filter(|entry| entry.name.ends_with(".log")).count()
}

/// What the control plane was told last about how far `orders-0` is compacted.
fn reported(client: &BrokerHost) -> Option<i64> {
    let entries = client.to_node.iter().rev().find_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => {
            entries.iter().find(|entry| &*entry.topic == ORDERS.name && entry.partition == 0)
        }
        _ => None,
    });
    entries.and_then(|entry| entry.cleaned_up_to).map(|offset| offset.0)
}

fn cleaning(job: &Job) -> bool {
    matches!(job, Job::Clean { .. })
}

#[test]
fn a_dirty_log_is_compacted_in_the_background() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 5);
    assert_eq!(segments(&client, "/data/orders-0"), 5);
    let newest_ms = client.now.wall.0 - 2000;
    client.advance(BACKOFF);
    client.run_until_idle();
    let expected = ["6 a=3", "7 b=3", "8 a=4", "9 b=4"];
    assert_eq!(read(&mut client), expected);
    assert_eq!(segments(&client, "/data/orders-0"), 2);
    let answer = client.call_deferred(&list_offsets(0, newest_ms));
    assert_eq!(answer.topics[0].partitions[0].offset, 8, "the newest segment");
    client.advance(Duration::from_secs(5));
    assert_eq!(reported(&client), Some(8));
    let deleted = |client: &BrokerHost| {
        let entries = client.disk.list("/data/orders-0".as_ref()).unwrap();
        entries.iter().filter(|entry| entry.name.ends_with(".deleted")).count()
    };
    assert!(deleted(&client) > 0, "readers may still read the old files");
    client.advance(Duration::from_secs(60));
    client.run_until_idle();
    assert_eq!(deleted(&client), 0);
    client.restart();
    assert_eq!(read(&mut client), expected);
    client.advance(Duration::from_secs(5));
    assert_eq!(reported(&client), Some(8), "the next start knows");
}

/// A replica that was away still has what was deleted meanwhile: without the tombstone it would be back when that replica leads.
#[test]
fn tombstones_stay_while_a_replica_is_away() {
    let mut client = setup::with_configs(&[&COMPACTED[..], &[("delete.retention.ms", "0")]].concat());
    let place = |client: &mut BrokerHost, replicas: &[i32]| {
        client.publish(&[MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: 0,
            topic_id: ORDERS.id.0,
            replicas: Some(replicas.to_vec()),
            directories: Some(replicas.iter().map(|id| Uuid::from_u128(999 + *id as u128)).collect()),
            isr: Some(vec![1]),
            ..Default::default()
        })]);
    };
    place(&mut client, &[1, 2]);
    fill(&mut client, &["a", "b"], 1);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(client.now.wall, Some(b"a"), None, &[]).unwrap();
    assert_eq!(produced(&client.call(&produce(1, Bytes::from(builder.build())))), (0, 2));
    let compacted_after = |client: &mut BrokerHost, more: usize| {
        for _ in 0..2 {
            client.now.wall.0 += 2000;
            fill(client, &["b"], more);
            client.advance(BACKOFF);
            client.run_until_idle();
        }
        read(client).iter().any(|record| record == "2 a=-")
    };
    assert!(compacted_after(&mut client, 3));
    assert!(!read(&mut client).iter().any(|record| record == "0 a=0"), "it was compacted");
    place(&mut client, &[1]);
    assert!(!compacted_after(&mut client, 6));
}

#[test]
fn a_log_that_is_clean_enough_is_left_alone() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 5);
    client.advance(BACKOFF);
    client.run_until_idle();
    // One dirty segment beside a clean one of the same size: half is not more than half.
    fill(&mut client, &["a", "b"], 1);
    client.advance(BACKOFF);
    assert!(!client.jobs.iter().any(|(_, job)| cleaning(job)));
    fill(&mut client, &["a", "b"], 2);
    client.advance(BACKOFF);
    assert!(client.jobs.iter().any(|(_, job)| cleaning(job)));
    client.run_until_idle();
    assert_eq!(read(&mut client), ["12 a=0", "13 b=0", "14 a=1", "15 b=1"]);
}

#[test]
fn topics_that_are_not_compacted_are_not() {
    let mut client = setup::with_configs(&COMPACTED[1..]);
    fill(&mut client, &["a"], 3);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client).len(), 3);
    client.publish(&[topic_config(ORDERS.name, "cleanup.policy", Some("compact"))]);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client), ["1 a=1", "2 a=2"]);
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
fn compacted_topics_with_delete_are_retained_as_well() {
    let mut configs = COMPACTED.to_vec();
    configs[0] = ("cleanup.policy", "compact,delete");
    configs.push(("retention.ms", "3600000"));
    let mut client = setup::with_configs(&configs);
    fill(&mut client, &["a", "b"], 3);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client).len(), 4);
    client.advance(Duration::from_secs(2 * 3600));
    client.run_until_idle();
    assert_eq!(client.call(&list_offsets(0, -2)).topics[0].partitions[0].offset, 6);
}

#[test]
fn a_round_keeps_to_its_rate() {
    let mut client = setup::start(Options {
        topic_configs: COMPACTED.to_vec(),
        broker_configs: vec![("log.cleaner.io.max.bytes.per.second", "3000")],
        ..Options::default()
    });
    let large = "k".repeat(100_000);
    fill(&mut client, &[&large], 4);
    client.advance(BACKOFF);
    let mut seconds = 0;
    while read(&mut client).len() > 2 {
        client.run_jobs();
        client.advance(Duration::from_secs(1));
        seconds += 1;
        assert!(seconds < 2000, "it never ends");
    }
    // 3 dirty segments are read twice, and one is written. The shard may use the broker's whole rate.
    assert!((200..260).contains(&seconds), "{seconds} seconds");
}

#[test]
fn damage_makes_a_log_uncleanable_and_nothing_is_lost() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    let path = "/data/orders-0/00000000000000000002.log".as_ref();
    client.disk.flip_bit(path, 8 * 70);
    client.advance(BACKOFF);
    client.run_until_idle();
    client.disk.flip_bit(path, 8 * 70);
    assert_eq!(read(&mut client).len(), 8, "all of it is there");
    client.advance(BACKOFF);
    assert!(!client.jobs.iter().any(|(_, job)| cleaning(job)), "it is not tried again");
    client.restart();
    client.advance(Duration::from_secs(1));
    client.run_until_idle();
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client), ["4 a=2", "5 b=2", "6 a=3", "7 b=3"], "until the next start");
}

#[test]
fn a_full_disk_postpones_a_round_and_a_failed_sync_takes_the_directory_offline() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    client.disk.set_capacity(client.disk.space_used() + 20);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client).len(), 8);
    client.disk.set_capacity(u64::MAX);
    client.disk.inject(Fault {
        operation: Some(Operation::Sync),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    client.advance(BACKOFF);
    client.run_until_idle();
    assert!(client.to_node.iter().any(|input| matches!(input, NodeMessage::LogDirFailed { log_dir: 0 })));
}

#[test]
fn a_topic_that_is_deleted_in_the_middle_of_a_round_is_gone() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    client.advance(BACKOFF);
    assert!(client.jobs.iter().any(|(_, job)| cleaning(job)));
    client.publish(&[metadata::delete(ORDERS)]);
    client.publish(&metadata::create(ORDERS_AGAIN));
    client.run_until_idle();
    client.advance(Duration::from_secs(100));
    client.run_until_idle();
    let entries = client.disk.list("/data".as_ref()).unwrap();
    let names: Vec<_> =
        entries.iter().map(|entry| entry.name.as_str()).filter(|n| !n.contains("offset")).collect();
    assert_eq!(names, ["orders-0", "orders-1"]);
    assert!(!client.jobs.iter().any(|(_, job)| cleaning(job)));
}

#[test]
fn a_stop_waits_for_the_slice_and_leaves_nothing_behind() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    client.advance(BACKOFF);
    let (clean, others): (Vec<_>, Vec<_>) =
        std::mem::take(&mut client.jobs).into_iter().partition(|(_, job)| cleaning(job));
    client.jobs = others;
    client.handle_all(|| ShardInput::Stop);
    client.run_jobs();
    assert!(!client.has_stopped(), "a slice is being done elsewhere");
    client.jobs = clean;
    client.run_jobs();
    assert!(client.has_stopped());
    let entries = client.disk.list("/data/orders-0".as_ref()).unwrap();
    assert!(!entries.iter().any(|entry| entry.name.ends_with(".cleaned")), "{entries:?}");
}

#[test]
fn a_crash_in_the_middle_of_a_round_begins_it_anew() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    client.advance(BACKOFF);
    client.take_job_results();
    client.crash(CrashMode::ProcessKill);
    assert_eq!(read(&mut client).len(), 8);
    client.advance(Duration::from_secs(1));
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(read(&mut client), ["4 a=2", "5 b=2", "6 a=3", "7 b=3"]);
}

#[test]
fn what_a_group_has_committed_survives_the_compaction_of_its_topic() {
    let mut client = setup::with_groups();
    client.publish(&[
        topic_config(OFFSETS.name, "segment.bytes", Some("1048576")),
        topic_config(OFFSETS.name, "segment.ms", Some("1000")),
    ]);
    let partitions: &[i32] = &[0, 1];
    for offset in 0..20 {
        client.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, partitions)], offset));
        client.run_until_idle();
        client.now.wall.0 += 2000;
    }
    let before = committed(&mut client, None);
    assert_eq!(before, [(ORDERS.id.0, 0, 19, 0), (ORDERS.id.0, 1, 19, 0)]);
    let size = |client: &mut BrokerHost| {
        let answer = client.send(12, &fetch_from(OFFSETS, &[(0, 0)], 0, 1)).response();
        fetched(&answer).records.as_ref().map_or(0, Bytes::len)
    };
    assert_eq!(segments(&client, "/data/__consumer_offsets-0"), 20);
    let full = size(&mut client);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(segments(&client, "/data/__consumer_offsets-0"), 2);
    assert!(size(&mut client) <= full);
    assert_eq!(committed(&mut client, None), before);
    client.restart();
    client.run_until_idle();
    assert_eq!(committed(&mut client, None), before, "loaded from what is left");
    client.call_deferred(&commit(&[(ORDERS.name, ORDERS.id, partitions)], 99));
    client.crash(CrashMode::LoseUnsynced);
    client.run_until_idle();
    assert_eq!(committed(&mut client, None)[0].2, 99);
}

#[test]
fn slices_are_bounded() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a", "b"], 4);
    client.advance(BACKOFF);
    let slices = client.jobs.iter().filter_map(|(_, job)| match job {
        Job::Clean { task: CleanTask::Slice(bytes), .. } => Some(*bytes),
        _ => None,
    });
    assert_eq!(slices.collect::<Vec<_>>(), [2 << 20]);
}

/// Gives each partition of `topic` three closed segments with the same 100 keys.
fn fill_partitions(client: &mut BrokerHost, topic: metadata::Topic) {
    let keys: Vec<String> = (0..100).map(|key| key.to_string()).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    for round in 0..4 {
        for index in 0..topic.partitions {
            let request = produce_to(topic, index, 1, keyed(client, &keys, round));
            assert_eq!(produced(&client.call(&request)).0, 0);
        }
        client.run_until_idle();
        client.now.wall.0 += 2000;
    }
}

#[test]
fn cleaner_threads_and_key_map_are_shared_by_all_shards() {
    for (threads, setting, map_bytes) in [(1, "1", "3000"), (2, "2", "6000")] {
        let topic = metadata::Topic { partitions: 6, ..ORDERS };
        let mut client = setup::start(Options {
            topics: vec![topic],
            topic_configs: COMPACTED.to_vec(),
            // Each thread's map holds 112 keys.
            broker_configs: vec![
                ("log.cleaner.threads", setting),
                ("log.cleaner.dedupe.buffer.size", map_bytes),
            ],
            ..Options::default()
        });
        fill_partitions(&mut client, topic);
        client.advance(BACKOFF);
        let mut slices = Vec::new();
        for _ in 0..30 {
            slices.push(client.jobs.iter().filter(|(_, job)| cleaning(job)).count());
            client.run_jobs_once();
            client.advance(Duration::ZERO);
        }
        assert_eq!(slices.iter().max(), Some(&threads));
        assert_eq!(slices.iter().sum::<usize>(), 12, "one round of two slices for each log: {slices:?}");
        for index in 0..topic.partitions {
            assert_eq!(
                segments(&client, &format!("/data/orders-{index}")),
                2,
                "no shard waits for the backoff"
            );
        }
    }
}

#[test]
fn a_round_that_hangs_in_a_stalled_directory_releases_its_cleaner_thread() {
    let healthy = metadata::Topic { log_dir: 1, ..metadata::PAYMENTS };
    let mut client = setup::start(Options {
        topics: vec![ORDERS, healthy],
        topic_configs: COMPACTED.to_vec(),
        log_dirs: 2,
        ..Options::default()
    });
    client.publish(&COMPACTED.map(|(name, value)| topic_config(healthy.name, name, Some(value))));
    fill_partitions(&mut client, ORDERS);
    client.advance(BACKOFF);
    let hanging = std::mem::take(&mut client.jobs);
    assert!(hanging.iter().any(|(_, job)| cleaning(job)));
    fill_partitions(&mut client, healthy);
    client.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    client.advance(BACKOFF);
    client.run_until_idle();
    assert_eq!(segments(&client, "/more/payments-0"), 2);
}

#[test]
fn an_append_rolls_the_segment_of_a_compacted_topic_after_max_compaction_lag() {
    for (policy, expected) in [("compact", 3), ("delete", 1)] {
        let mut client =
            setup::with_configs(&[("cleanup.policy", policy), ("max.compaction.lag.ms", "1000")]);
        fill(&mut client, &["a"], 3);
        assert_eq!(segments(&client, "/data/orders-0"), expected, "{policy}");
    }
}

#[test]
fn an_idle_topic_is_compacted_after_max_compaction_lag() {
    let mut client =
        setup::with_configs(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "60000")]);
    fill(&mut client, &["a"], 2);
    let mut read_after = |rounds| {
        for _ in 0..rounds {
            client.advance(BACKOFF);
            client.run_until_idle();
        }
        read(&mut client)
    };
    assert_eq!(read_after(3), ["0 a=0", "1 a=1"]);
    assert_eq!(read_after(2), ["1 a=1"]);
}

#[test]
fn a_lower_cleaner_backoff_applies_at_once() {
    let mut client = setup::with_configs(&COMPACTED);
    fill(&mut client, &["a"], 3);
    client.publish(&[metadata::broker_config("log.cleaner.backoff.ms", Some("100"))]);
    client.advance(Duration::from_millis(100));
    client.run_until_idle();
    assert_eq!(read(&mut client), ["1 a=1", "2 a=2"]);
}

#[test]
fn removing_a_throttle_ends_the_pause_that_it_began() {
    const RATE: &str = "log.cleaner.io.max.bytes.per.second";
    let mut client = setup::with_configs(&COMPACTED);
    client.publish(&[metadata::broker_config(RATE, Some("1"))]);
    fill(&mut client, &["a"], 3);
    client.advance(BACKOFF);
    client.run_until_idle();
    fill(&mut client, &["a"], 3);
    client.advance(BACKOFF);
    client.run_until_idle();
    assert!(read(&mut client).len() >= 5, "the first round has used up the rate for minutes");
    client.publish(&[metadata::broker_config(RATE, None)]);
    for _ in 0..2 {
        client.advance(BACKOFF);
        client.run_until_idle();
    }
    assert_eq!(read(&mut client).len(), 2);
}
