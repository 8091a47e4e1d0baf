//! Full disks, failed disks, damaged logs, and how a shard stops on them.

use std::path::Path;

use ottla_broker::message::NodeMessage;
use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::{self, ORDERS, PAYMENTS};
use ottla_broker::testkit::requests::{
    batch, fetch, fetch_from, fetched, fetched_bytes, produce, produce_to, produced,
};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::{Offset, TopicId, Uuid};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use crate::setup;

const STORAGE_ERROR: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;
const PAYMENTS_ELSEWHERE: metadata::Topic = metadata::Topic { log_dir: 1, ..PAYMENTS };

/// `orders` in one directory, `payments` in the other.
fn with_two_dirs() -> BrokerHost {
    let topics = vec![ORDERS, PAYMENTS_ELSEWHERE];
    setup::start(Options { topics, log_dirs: 2, ..Options::default() })
}

fn fail(client: &BrokerHost, operation: Operation) {
    client.disk.inject(Fault {
        operation: Some(operation),
        after: 0,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
}

fn failed_dirs(client: &BrokerHost) -> Vec<usize> {
    let told = client.to_node.iter().filter_map(|input| match input {
        NodeMessage::LogDirFailed { log_dir } => Some(*log_dir),
        _ => None,
    });
    told.collect()
}

#[test]
fn a_full_disk_refuses_writes_and_takes_them_again_when_there_is_room() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.disk.set_capacity(client.disk.space_used() + 10);
    for _ in 0..3 {
        assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (STORAGE_ERROR, -1));
        assert!(fetched_bytes(&client.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    }
    assert!(failed_dirs(&client).is_empty());
    client.disk.set_capacity(1 << 30);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["c"])))), (0, 1));
    client.restart();
    assert_eq!(fetched(&client.send(12, &fetch(0, 0, 1)).response()).high_watermark, 2);
}

fn with_reserve(bytes: &'static str) -> BrokerHost {
    let broker_configs = vec![("ottla.disk.reserve.bytes", bytes)];
    setup::start(Options { broker_configs, ..Options::default() })
}

#[test]
fn clients_records_leave_the_reserve_of_a_disk_alone() {
    let mut client = with_reserve("50000");
    let capacity = 1_500_000;
    client.disk.set_capacity(capacity);
    let value = "x".repeat(10_000);
    let mut count = 0;
    while produced(&client.call(&produce(1, batch(client.now, &[&value])))).0 == 0 {
        count += 1;
        assert!(count < 200, "the disk never fills up");
    }
    // What is smaller may still fit.
    while produced(&client.call(&produce(1, batch(client.now, &["small"])))).0 == 0 {
        count += 1;
        assert!(count < 1000, "the reserve is not left alone");
    }
    let free = capacity - client.disk.space_used();
    assert!((50_000..60_000).contains(&free), "{free} bytes are free");
    assert!(fetched_bytes(&client.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    client.advance(std::time::Duration::from_secs(120));
    client.run_jobs();
    assert!(failed_dirs(&client).is_empty(), "checkpoints and syncs have the reserve");
    client.disk.set_capacity(2 * capacity);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (0, count));
}

#[test]
fn a_disk_without_a_byte_left_takes_nothing_offline() {
    let mut client = with_reserve("0");
    client.call(&produce(1, batch(client.now, &["a"])));
    client.disk.set_capacity(client.disk.space_used());
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let refused = client.send(version, &produce(-1, batch(client.now, &["b"]))).response();
    assert_eq!(produced(&refused), (STORAGE_ERROR, -1));
    for _ in 0..10 {
        client.advance(std::time::Duration::from_secs(60));
        client.run_jobs();
    }
    assert!(failed_dirs(&client).is_empty());
    assert!(fetched_bytes(&client.send(12, &fetch(0, 0, 1)).response()) > 0, "reads go on");
    client.disk.set_capacity(1 << 30);
    let waiting = client.send(version, &produce(-1, batch(client.now, &["c"]))).pending();
    client.run_jobs();
    assert_eq!(produced(&client.take_response::<ProduceRequest>(waiting, version).unwrap()), (0, 1));
}

#[test]
fn a_failed_write_takes_its_directory_offline_and_no_other() {
    let mut client = with_two_dirs();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.call(&produce_to(PAYMENTS, 0, 1, batch(client.now, &["a"])));
    fail(&client, Operation::Write);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (STORAGE_ERROR, -1));
    assert_eq!(failed_dirs(&client), [0], "the control plane is told");
    assert_eq!(fetched(&client.send(12, &fetch(0, 0, 1)).response()).error_code, STORAGE_ERROR);
    let old = client.send(5, &fetch(0, 0, 1)).response();
    assert_eq!(
        fetched(&old).error_code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER.0,
        "version 5 knows no storage error"
    );
    assert_eq!(produced(&client.call(&produce_to(ORDERS, 1, 1, batch(client.now, &["b"])))).0, STORAGE_ERROR);
    assert_eq!(produced(&client.call(&produce_to(PAYMENTS, 0, 1, batch(client.now, &["b"])))), (0, 1));
    assert!(fetched_bytes(&client.send(12, &fetch_from(PAYMENTS, &[(0, 0)], 0, 1)).response()) > 0);
    let dirs = client.call(&DescribeLogDirsRequest { topics: None });
    let dirs: Vec<_> =
        dirs.results.iter().map(|dir| (&*dir.log_dir, dir.error_code, dir.topics.len())).collect();
    assert_eq!(dirs, [("/data", STORAGE_ERROR, 0), ("/more", 0, 1)]);
}

#[test]
fn who_waits_for_a_directory_that_fails_is_told_at_once() {
    let mut client = setup::broker();
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let reader = client.send(12, &fetch_from(ORDERS, &[(1, 0)], 500, 1)).pending();
    let first = client.send(version, &produce(-1, batch(client.now, &["a"]))).pending();
    let second = client.send(version, &produce(-1, batch(client.now, &["b"]))).pending();
    fail(&client, Operation::Sync);
    client.run_jobs_once();
    for id in [first, second] {
        let answer = client.take_response::<ProduceRequest>(id, version).unwrap();
        assert_eq!(produced(&answer), (STORAGE_ERROR, -1));
    }
    let answer =
        client.take_response::<ottla_protocol::messages::fetch_request::FetchRequest>(reader, 12).unwrap();
    assert_eq!(fetched(&answer).error_code, STORAGE_ERROR);
    assert_eq!(failed_dirs(&client), [0]);
}

/// Half a minute of a disk that hangs (reliability.md, fault 17).
#[test]
fn a_sync_that_hangs_holds_up_nobody_but_who_waits_for_it() {
    let mut client = with_two_dirs();
    let version = newest(ottla_protocol::api::ApiKey::Produce);
    let send = |client: &mut BrokerHost, topic| {
        let request = produce_to(topic, 0, -1, batch(client.now, &["a"]));
        client.send(version, &request).pending()
    };
    send(&mut client, ORDERS);
    let hanging = std::mem::take(&mut client.jobs);
    assert!(matches!(hanging[..], [(_, Job::Flush { .. })]));
    for offset in 0..6 {
        let (waiting, served) = (send(&mut client, ORDERS), send(&mut client, PAYMENTS_ELSEWHERE));
        client.run_jobs();
        let answer = client.take_response::<ProduceRequest>(served, version).unwrap();
        assert_eq!(produced(&answer), (0, offset), "the other directory serves");
        assert!(client.take_response::<ProduceRequest>(waiting, version).is_none(), "it is not on the disk");
        client.advance(std::time::Duration::from_secs(5));
        let answer = client.take_response::<ProduceRequest>(waiting, version).unwrap();
        assert_eq!(produced(&answer).0, ErrorCode::REQUEST_TIMED_OUT.0);
    }
    for (shard, job) in hanging {
        client.handle_at(shard, ShardInput::JobDone(job.run()));
    }
    let last = send(&mut client, ORDERS);
    client.run_jobs();
    let answer = client.take_response::<ProduceRequest>(last, version).unwrap();
    assert_eq!((produced(&answer), failed_dirs(&client).len()), ((0, 7), 0));
}

#[test]
fn log_dirs_tell_the_sizes_of_what_was_asked_for() {
    let mut client = with_two_dirs();
    let records = batch(client.now, &["a"]);
    client.call(&produce(1, records.clone()));
    client.restart();
    let asked = DescribableLogDirTopic { topic: ORDERS.name.to_owned(), partitions: vec![0, 7] };
    let answer = client.call(&DescribeLogDirsRequest { topics: Some(vec![asked]) });
    assert_eq!(answer.error_code, 0);
    let sizes = answer.results.iter().map(|dir| {
        let partitions = dir.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|p| (p.partition_index, p.partition_size, p.offset_lag)).collect::<Vec<_>>()
    });
    let size = i64::try_from(records.len()).unwrap();
    assert_eq!(
        sizes.collect::<Vec<_>>(),
        [vec![(0, size, 0)], vec![]],
        "even before anybody has used the log"
    );
    assert!(answer.results.iter().all(|dir| dir.total_bytes > 0 && dir.usable_bytes > 0));
}

#[test]
fn a_stop_waits_for_syncs_that_are_under_way_and_for_their_verdict() {
    let mut client = setup::broker();
    client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
    let flush = std::mem::take(&mut client.jobs);
    assert!(matches!(flush[..], [(_, Job::Flush { .. })]));
    client.handle_all(|| ShardInput::Stop);
    client.run_jobs();
    assert!(!client.has_stopped(), "the sync that was under way may still fail");
    fail(&client, Operation::Sync);
    for (shard, job) in flush {
        client.handle_at(shard, ShardInput::JobDone(job.run()));
    }
    assert!(client.has_stopped());
    assert_eq!(failed_dirs(&client), [0], "its directory gets no clean shutdown");
}

/// Seed 105 of three nodes.
#[test]
fn a_topic_that_cannot_be_deleted_takes_its_directory_offline() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    fail(&client, Operation::Rename);
    client.publish(&[metadata::delete(ORDERS)]);
    assert_eq!(failed_dirs(&client), [0], "a new topic of this name would find its folder");
}

/// Else records that were deleted are back after a clean stop.
#[test]
fn a_stop_that_takes_long_does_not_forget_where_logs_stand() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    let reports = |client: &BrokerHost| {
        client.to_node.iter().filter(|input| matches!(input, NodeMessage::Checkpoints { .. })).count()
    };
    client.handle_all(|| ShardInput::Stop);
    let last = reports(&client);
    client.advance(std::time::Duration::from_secs(60));
    assert_eq!(reports(&client), last, "nothing is said of logs that are closed");
    assert!(client.poll_deadline() > client.now.mono, "it is woken for nothing, without end");
}

#[test]
fn a_topic_that_is_deleted_during_a_stop_does_not_make_the_others_forgotten() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.handle_all(|| ShardInput::Stop);
    let brief = metadata::Topic { name: "brief", id: TopicId(Uuid::from_u128(77)), ..ORDERS };
    client.publish(&metadata::create(brief));
    client.publish(&[metadata::delete(brief)]);
    let reports = client.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { shard, entries } => Some((*shard, entries)),
        _ => None,
    });
    // The last one of each shard.
    let last: std::collections::BTreeMap<_, _> = reports.collect();
    let mut last = last.into_values().flatten();
    let entry = last.find(|entry| &*entry.topic == "orders" && entry.partition == 0).unwrap();
    assert_eq!((entry.recovery_point, entry.high_watermark), (Offset(1), Offset(1)));
}

#[test]
fn a_log_that_cannot_be_closed_makes_the_stop_unclean() {
    for operation in [Operation::Sync, Operation::SyncDir] {
        let mut client = setup::broker();
        client.call(&produce(1, batch(client.now, &["a"])));
        fail(&client, operation);
        assert!(!client.stop(), "{operation:?}");
    }
}

#[test]
fn a_damaged_log_is_offline_and_a_later_stop_does_not_vouch_for_it() {
    let mut client = setup::broker();
    for _ in 0..3 {
        client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
        client.run_jobs();
    }
    client.advance(std::time::Duration::from_secs(60));
    client.crash(CrashMode::ProcessKill);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (0, 3));
    client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
    client.run_jobs();
    client.advance(std::time::Duration::from_secs(60));
    client.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[80] ^= 0xff);
    client.disk.corrupt(Path::new("/data/orders-0/partition.metadata"), Vec::clear);
    client.crash(CrashMode::ProcessKill);
    let refused = produced(&client.call(&produce(1, batch(client.now, &["c"])))).0;
    assert_eq!(refused, STORAGE_ERROR);
    assert_eq!(produced(&client.call(&produce_to(ORDERS, 1, 1, batch(client.now, &["c"])))).0, 0);
    assert!(!client.stop(), "a clean start would not look at the log again");
}

/// The natural remedy: the topic is deleted, and made again.
#[test]
fn a_topic_whose_log_is_damaged_can_be_deleted_and_created_anew() {
    let mut client = setup::broker();
    for _ in 0..2 {
        for _ in 0..2 {
            client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
            client.run_jobs();
        }
        client.advance(std::time::Duration::from_secs(60));
        client.crash(CrashMode::ProcessKill);
    }
    client.call(&produce(1, batch(client.now, &["b"])));
    client.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[80] ^= 0xff);
    client.crash(CrashMode::ProcessKill);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))).0, STORAGE_ERROR);
    client.publish(&[metadata::delete(ORDERS)]);
    let id = ottla_protocol::types::TopicId(ottla_protocol::types::Uuid::from_u128(77));
    let again = metadata::Topic { id, ..ORDERS };
    client.publish(&metadata::create(again));
    assert_eq!(produced(&client.call(&produce_to(again, 0, 1, batch(client.now, &["c"])))), (0, 0));
}

#[test]
fn files_are_open_within_a_budget_however_many_partitions_are_used() {
    let wide = metadata::Topic { partitions: 100, ..ORDERS };
    let mut client = setup::start(Options { topics: vec![wide], files_max: 8, ..Options::default() });
    client.run_until_idle();
    let budget = 8;
    for round in 0..3 {
        for index in 0..100 {
            let answer = client.call(&produce_to(wide, index, 1, batch(client.now, &["a"])));
            assert_eq!(produced(&answer), (0, round));
            client.now.mono = client.now.mono + std::time::Duration::from_millis(1);
            assert!(client.disk.open_files() <= budget, "{} files are open", client.disk.open_files());
        }
    }
    let all: Vec<_> = (0..100).map(|index| (index, 0)).collect();
    let mut request = fetch_from(wide, &all, 0, 1);
    request.max_bytes = i32::MAX;
    let answer = client.send(12, &request).response();
    assert!(
        answer.responses[0]
            .partitions
            .iter()
            .all(|p| p.high_watermark == 3 && !p.records.as_ref().unwrap().is_empty())
    );
    client.restart();
    assert!(client.disk.open_files() <= budget);
}

fn flushes(client: &BrokerHost) -> usize {
    client.jobs.iter().filter(|(_, job)| matches!(job, Job::Flush { .. })).count()
}

#[test]
fn the_write_that_reaches_flush_messages_is_acknowledged_after_its_sync() {
    for acks in [1, -1] {
        let mut client = setup::with_configs(&[("flush.messages", "3"), ("ack.durability", "replicated")]);
        client.call(&produce(acks, batch(client.now, &["a", "b"])));
        assert_eq!(flushes(&client), 0);
        client.send(9, &produce(acks, batch(client.now, &["c"]))).pending();
        assert_eq!((flushes(&client), client.responses.len()), (1, 0));
        client.run_jobs();
        assert_eq!(client.responses.len(), 1);
        client.call(&produce(acks, batch(client.now, &["d", "e"])));
        assert_eq!(flushes(&client), 0, "the sync that has ended counts");
    }
}

/// Kafka ignores `flush.ms` unless `log.flush.scheduler.interval.ms` is set too.
#[test]
fn no_record_stays_unsynced_for_longer_than_flush_ms() {
    let second = std::time::Duration::from_secs(1);
    let mut client = setup::with_configs(&[("flush.ms", "5000")]);
    for _ in 0..2 {
        assert_eq!(flushes(&client), 0);
        client.call(&produce(1, batch(client.now, &["a"])));
        client.advance(second * 3);
    }
    assert_eq!(flushes(&client), 1);
    client.run_jobs();
    client.advance(second * 20);
    assert_eq!(flushes(&client), 0, "there is nothing new");
    client.call(&produce(1, batch(client.now, &["b"])));
    client.publish(&[metadata::topic_config("orders", "flush.ms", Some("0"))]);
    client.advance(std::time::Duration::ZERO);
    assert_eq!(flushes(&client), 1, "a lower value applies to records that are already written");
    assert!(client.poll_deadline() > client.now.mono, "the shard is idle while the sync runs");
}

#[test]
fn too_many_open_files_refuse_a_write_and_take_nothing_offline() {
    let mut client = setup::broker();
    let too_many =
        Fault { operation: Some(Operation::Open), after: 0, count: 1, kind: FaultKind::TooManyFiles };
    client.disk.inject(too_many);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["a"])))), (STORAGE_ERROR, -1));
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["a"])))), (0, 0));
    client.restart();
    client.disk.inject(too_many);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (STORAGE_ERROR, -1));
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (0, 1));
    client.advance(std::time::Duration::from_secs(60));
    assert!(failed_dirs(&client).is_empty());
}

#[test]
fn a_disk_that_fails_while_a_log_is_opened_takes_its_directory_offline() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.restart();
    fail(&client, Operation::Read);
    fail(&client, Operation::List);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (STORAGE_ERROR, -1));
    client.advance(std::time::Duration::from_secs(60));
    assert_eq!(failed_dirs(&client), [0]);
}

#[test]
fn a_directory_that_fails_in_the_middle_of_a_request_takes_back_what_was_written_to_it_before() {
    let mut client = setup::broker();
    let records = batch(client.now, &["a"]);
    client.call(&produce_to(ORDERS, 0, 1, records.clone()));
    client.call(&produce_to(ORDERS, 1, 1, records.clone()));
    client.run_jobs();
    let mut request = produce_to(ORDERS, 0, -1, records);
    let mut other = request.topic_data[0].partition_data[0].clone();
    other.index = 1;
    request.topic_data[0].partition_data.push(other);
    client.disk.inject(Fault {
        operation: Some(Operation::Write),
        after: 1,
        count: 1,
        kind: FaultKind::Io { torn: 0 },
    });
    let answer = match client.send(9, &request) {
        Outcome::Response(answer) => answer,
        got => {
            let id = got.pending();
            client.run_jobs();
            client.take_response::<ProduceRequest>(id, 9).unwrap()
        }
    };
    let errors: Vec<_> = answer.responses[0].partition_responses.iter().map(|p| p.error_code).collect();
    assert_eq!(errors, [STORAGE_ERROR, STORAGE_ERROR], "neither is on the disk, and neither can be read");
}

#[test]
fn a_segment_that_is_complete_is_synced_though_nobody_waits() {
    let mut client = setup::with_configs(&[("segment.bytes", "1048576")]);
    let large = "x".repeat(600_000);
    client.call(&produce(1, batch(client.now, &[&large])));
    assert_eq!(flushes(&client), 0);
    client.call(&produce(1, batch(client.now, &[&large])));
    assert_eq!(flushes(&client), 1, "the log has rolled");
    client.run_jobs();
    client.call(&produce(1, batch(client.now, &["a"])));
    assert_eq!(flushes(&client), 0);
}

/// Else a broker that is killed again and again reads more at every start, and in the end does nothing else.
#[test]
fn what_was_read_again_after_a_crash_is_soon_spared_the_next_one() {
    let mut client = setup::with_configs(&[("segment.bytes", "1048576")]);
    let large = "x".repeat(600_000);
    for _ in 0..3 {
        client.call(&produce(1, batch(client.now, &[&large])));
    }
    client.crash(CrashMode::ProcessKill);
    client.to_node.clear();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.run_jobs();
    client.advance(std::time::Duration::from_secs(1));
    let synced = client.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => entries.iter().map(|entry| entry.recovery_point.0).max(),
        _ => None,
    });
    assert_eq!(synced.max(), Some(4));
}

#[test]
fn unsent_responses_and_queued_flushes_keep_no_more_files_open_than_the_budget() {
    let wide = metadata::Topic { partitions: 100, ..ORDERS };
    let mut client = setup::start(Options { topics: vec![wide], files_max: 16, ..Options::default() });
    client.run_until_idle();
    for index in 0..100 {
        client.send(9, &produce_to(wide, index, -1, batch(client.now, &["a"]))).pending();
    }
    assert!(client.disk.open_files() <= 16, "{} files are open", client.disk.open_files());
    client.run_jobs();

    let all: Vec<_> = (0..100).map(|index| (index, 0)).collect();
    let waiting = client.send(12, &fetch_from(wide, &all, 100, i32::MAX)).pending();
    client.advance(std::time::Duration::from_millis(100));
    assert!(client.disk.open_files() <= 16, "{} files are open", client.disk.open_files());
    let response = client.take_response::<FetchRequest>(waiting, 12).unwrap();
    let expected = fetched(&client.send(12, &fetch(0, 0, 1)).response()).records.clone();
    assert!(response.responses[0].partitions.iter().all(|it| it.error_code == 0 && it.records == expected));
}

#[test]
fn a_directory_sync_that_finds_no_descriptor_takes_nothing_offline() {
    let mut client = setup::broker();
    let waiting = client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
    let kind = FaultKind::TooManyFiles;
    client.disk.inject(Fault { operation: Some(Operation::SyncDir), after: 0, count: 1, kind });
    client.run_jobs();
    assert_eq!(failed_dirs(&client), [0; 0]);
    client.advance(std::time::Duration::from_millis(100));
    client.run_jobs();
    assert_eq!(produced(&client.take_response::<ProduceRequest>(waiting, 9).unwrap()), (0, 0));
}

#[test]
fn a_stalled_directory_rejects_records_without_any_io_until_it_recovers() {
    let mut client = with_two_dirs();
    client.run_until_idle();
    client.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: true });
    let operations = client.disk.operations();
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["a"])))), (STORAGE_ERROR, -1));
    assert_eq!(client.disk.operations(), operations);
    assert_eq!(produced(&client.call(&produce_to(PAYMENTS, 0, 1, batch(client.now, &["a"])))), (0, 0));
    client.handle_all(|| ShardInput::LogDirStalled { log_dir: 0, is_stalled: false });
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["a"])))), (0, 0));
    assert!(failed_dirs(&client).is_empty());
}

#[test]
fn coordinator_syncs_that_hang_do_not_delay_those_of_another_directory() {
    let hanging = metadata::Topic { partitions: 9, ..metadata::SHARE_STATES };
    let healthy = metadata::Topic { log_dir: 1, ..metadata::OFFSETS };
    let mut client =
        setup::start(Options { topics: vec![ORDERS, hanging, healthy], log_dirs: 2, ..Options::default() });
    client.run_until_idle();
    for partition in 0..9 {
        let mut request = produce_to(hanging, partition, -1, batch(client.now, &["a"]));
        request.timeout_ms = 60_000;
        client.send_as("__admin_client", 9, &request).pending();
    }
    let hung = std::mem::take(&mut client.jobs);
    assert_eq!(hung.len(), 2 * usize::from(setup::shard_count()));
    client.call_deferred(&super::groups::commit(&[(ORDERS.name, ORDERS.id, &[0])], 1));
}
